//! Rules that decide which namespaces of which clusters may claim the host names of a zone.

use super::values::{is_not, quoted};
use super::{ClusterNames, Key, MAX_CLUSTERS, Namespaces};
use crate::dns::names::Name;
use crate::model::{Label, Reason, are_labels};

/// Maximum number of rules in a zone's `claims`. Each rule permits some namespaces to publish some host names.
const MAX_CLAIM_RULES: usize = 1024;

/// Rule that permits routes of certain namespaces and clusters to publish (claim) a host name and all names below it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimRule {
    /// Domain that the rule covers, together with all names below it. It is at or below the zone's apex or `domain`.
    pub suffix: Name,
    /// True if the rule is written `$namespace.SUFFIX`: the namespace `shop` then only gets `shop.SUFFIX` and names below.
    pub per_namespace: bool,
    pub namespaces: Namespaces,
    /// Names of the clusters whose routes the rule permits; `None`: all clusters.
    pub clusters: Option<Vec<Label>>,
}

/// Cluster and namespace of a route that asks to publish (claims) a host name.
#[derive(Debug, Clone, Copy)]
pub struct Claimant<'a> {
    pub cluster: &'a Label,
    pub namespace: &'a Label,
}

impl ClaimRule {
    /// Parses a zone's `claims`, the rules that permit namespaces to publish host names. `has_hosts` is true if the zone
    /// serves host names of Ingresses and routes. Other zones have no rules.
    pub(super) fn read_all(at: &Key<'_>, zone: &Name, has_hosts: bool, known: &ClusterNames<'_>) -> Vec<ClaimRule> {
        let entries = at.list(MAX_CLAIM_RULES, "rules");
        if !has_hosts {
            at.report_if(at.is_set(), "`claims` needs the schema `hosts`");
            return Vec::new();
        }
        if !at.is_set() {
            return vec![ClaimRule::default_for(zone)];
        }
        at.report_if(
            entries.is_empty(),
            "an empty list would allow no host name; leave the key out to give each namespace NAMESPACE.ZONE",
        );
        entries.iter().filter_map(|at| ClaimRule::read(at, zone, known)).collect()
    }

    fn read(at: &Key<'_>, zone: &Name, known: &ClusterNames<'_>) -> Option<ClaimRule> {
        let suffix = at.required("suffix").parse(|text| parse_suffix(text, zone));
        let namespaces =
            Namespaces::read(&at.key("namespaces"), "allow no namespace; write `all` to allow all namespaces");
        let list = at.key("clusters");
        list.report_if(
            list.is_empty_list(),
            "an empty list would allow no cluster; leave the key out to allow all clusters",
        );
        let clusters = list.values(MAX_CLUSTERS, "clusters", |name| {
            // A Secret can register a cluster with any name.
            if !known.has_secrets {
                known.find(name)?;
            }
            Label::parse(name).map_err(|error| error.to_string())
        });
        let (suffix, per_namespace) = suffix?;
        // A forgotten key must not give the names to everybody.
        at.shown_at(&at.key("suffix")).report_if(
            !per_namespace && !at.key("namespaces").is_set(),
            "the key `namespaces` is missing: list the namespaces that may claim these names, as in `[shop]`, or write `all`",
        );
        Some(ClaimRule { suffix, per_namespace, namespaces, clusters: list.is_set().then_some(clusters) })
    }

    /// Returns the rule of a zone without `claims`: the namespace `shop` may claim `shop.ZONE` and the names below it.
    pub fn default_for(zone: &Name) -> ClaimRule {
        ClaimRule { suffix: zone.clone(), per_namespace: true, namespaces: Namespaces::All, clusters: None }
    }

    /// Returns how specific the rule is for a name, or `None` if it does not apply. Among suffixes of equal length, a
    /// literal one is more specific than one with `$namespace`.
    fn specificity(&self, name: &Name, namespace: &Label) -> Option<(usize, bool)> {
        if !name.is_at_or_below(&self.suffix) {
            return None;
        }
        if !self.per_namespace {
            return Some((self.suffix.label_count(), true));
        }
        let namespace_domain = self.suffix.child(namespace.as_bytes()).ok()?;
        name.is_at_or_below(&namespace_domain).then_some((self.suffix.label_count() + 1, false))
    }

    fn includes(&self, claimant: Claimant<'_>) -> bool {
        self.namespaces.allows(claimant.namespace.as_str())
            && self.clusters.as_ref().is_none_or(|clusters| clusters.contains(claimant.cluster))
    }
}

/// Parses the suffix of a rule. Returns the domain in the zone, and whether `$namespace.` precedes it.
fn parse_suffix(text: &str, zone: &Name) -> Result<(Name, bool), String> {
    if text.contains('*') {
        let advice = "leave it out, a suffix includes all names and wildcards below it";
        return Err(format!("{} contains `*`: {advice}", quoted(text)));
    }
    let below_namespace = text.strip_prefix("$namespace.");
    let domain = below_namespace.unwrap_or(text);
    let domain = domain.strip_suffix('.').unwrap_or(domain).to_ascii_lowercase();
    match Name::parse(&domain).ok().filter(|_| are_labels(&domain)) {
        Some(name) if name.is_at_or_below(zone) => Ok((name, below_namespace.is_some())),
        Some(name) => Err(format!("{name} is outside the zone {zone}")),
        None => Err(is_not(
            text,
            "a suffix: a domain name whose first label may be $namespace, as in $namespace.example.com",
        )),
    }
}

/// Checks whether the `rules` of `zone` permit a route's cluster and namespace (`claimant`) to publish the host `name`.
///
/// The most specific matching rules decide: a rule for `pay.example.com` overrides one for `example.com`. To publish
/// `*.example.com`, the claimant must then satisfy both rules, because the wildcard also answers for `pay.example.com`.
/// Rules with `$namespace` are left out of this additional check for wildcards.
pub fn check_claim(rules: &[ClaimRule], zone: &Name, name: &Name, claimant: Claimant<'_>) -> Result<(), Reason> {
    if !is_allowed(rules, name, claimant) {
        let suffix = name.to_string().trim_matches(['*', '.']).to_owned();
        let rule = format!("{{suffix: {suffix}, namespaces: [{}]}}", claimant.namespace);
        return Err(Reason::ClaimNotAllowed { zone: zone.to_string(), rule });
    }

    let is_wildcard = name.labels().next() == Some(b"*");
    if !is_wildcard {
        return Ok(());
    }
    let Some(parent) = name.parent() else { return Ok(()) };
    let mut below = rules.iter().filter(|rule| rule.suffix != parent && rule.suffix.is_at_or_below(&parent));
    match below.find(|rule| !rule.per_namespace && !is_allowed(rules, &rule.suffix, claimant)) {
        Some(rule) => Err(Reason::CoversReserved { suffix: rule.suffix.to_string() }),
        None => Ok(()),
    }
}

/// Reports whether one of the most specific rules for `name` includes the claimant.
fn is_allowed(rules: &[ClaimRule], name: &Name, claimant: Claimant<'_>) -> bool {
    let verdicts = rules.iter().filter_map(|rule| {
        let specificity = rule.specificity(name, claimant.namespace)?;
        Some((specificity, rule.includes(claimant)))
    });
    // Among equally specific rules, the maximum is one that includes the claimant.
    verdicts.max().is_some_and(|(_, is_included)| is_included)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(suffix: &str, namespaces: &[&str], clusters: &[&str]) -> ClaimRule {
        let labels = |list: &[&str]| list.iter().map(|text| Label::parse(text).unwrap()).collect::<Vec<_>>();
        ClaimRule {
            suffix: Name::parse(suffix.trim_start_matches("$namespace.")).unwrap(),
            per_namespace: suffix.starts_with('$'),
            namespaces: if namespaces.is_empty() { Namespaces::All } else { Namespaces::Only(labels(namespaces)) },
            clusters: (!clusters.is_empty()).then(|| labels(clusters)),
        }
    }

    #[test]
    fn the_most_specific_rules_decide() {
        let rules = [
            rule("$namespace.example.com", &[], &[]),
            rule("login.example.com", &["auth"], &["a"]),
            rule("login.example.com", &["sso"], &[]),
            rule("apps.example.com", &[], &[]),
            rule("pay.apps.example.com", &["pay"], &[]),
        ];
        let zone = Name::parse("example.com").unwrap();
        let refused = Err(Reason::ClaimNotAllowed { zone: zone.to_string(), rule: String::new() });
        let reserved = Err(Reason::CoversReserved { suffix: rules[4].suffix.to_string() });
        for (name, cluster, namespace, expected) in [
            ("shop.example.com", "a", "shop", &Ok(())),
            ("*.shop.example.com", "a", "shop", &Ok(())),
            ("myshop.example.com", "a", "shop", &refused),
            ("example.com", "a", "shop", &refused),
            ("*.example.com", "a", "shop", &refused),
            ("login.example.com", "a", "auth", &Ok(())),
            ("login.example.com", "b", "auth", &refused),
            ("eu.login.example.com", "b", "sso", &Ok(())),
            ("login.example.com", "a", "login", &refused),
            ("blog.apps.example.com", "a", "shop", &Ok(())),
            ("api.pay.apps.example.com", "a", "shop", &refused),
            ("*.apps.example.com", "a", "shop", &reserved),
            ("*.apps.example.com", "a", "pay", &Ok(())),
        ] {
            let [cluster, namespace] = [cluster, namespace].map(|text| Label::parse(text).unwrap());
            let claimant = Claimant { cluster: &cluster, namespace: &namespace };
            let result = check_claim(&rules, &zone, &Name::parse(name).unwrap(), claimant);
            let mut expected = expected.clone();
            if let Err(Reason::ClaimNotAllowed { rule, .. }) = &mut expected {
                *rule = format!("{{suffix: {}, namespaces: [{namespace}]}}", name.trim_start_matches("*."));
            }
            assert_eq!(result, expected, "{name} from {namespace} in {cluster}");
        }
    }
}
