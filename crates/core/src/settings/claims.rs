//! Rules that decide which namespaces of which clusters may claim the host names of a zone.

use super::Namespaces;
use crate::model::{Label, Reason};
use crate::names::Name;

/// Maximum number of rules of one zone.
pub const MAX_CLAIM_RULES: usize = 1024;

/// Permission to claim a host name and all names below it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimRule {
    /// Name at or below the zone's apex.
    pub suffix: Name,
    /// True for `$namespace.SUFFIX`: each namespace only gets the names at and below its own label.
    pub per_namespace: bool,
    pub namespaces: Namespaces,
    /// Names of clusters; `None`: all.
    pub clusters: Option<Vec<Label>>,
}

/// Namespace of a cluster that claims a name.
#[derive(Debug, Clone, Copy)]
pub struct Claimant<'a> {
    pub cluster: &'a Label,
    pub namespace: &'a Label,
}

impl ClaimRule {
    /// Returns the rule of a zone without `claims`: the namespace `shop` may claim `shop.ZONE` and the names below it.
    pub fn default_for(zone: &Name) -> ClaimRule {
        ClaimRule { suffix: zone.clone(), per_namespace: true, namespaces: Namespaces::All, clusters: None }
    }

    /// Returns how specific the rule is for a name, or `None` if it does not apply. Among suffixes of equal length, a
    /// literal one is more specific than one with `$namespace`.
    fn specificity(&self, name: &Name, namespace: &Label) -> Option<(usize, bool)> {
        let applies = name.is_at_or_below(&self.suffix)
            && (!self.per_namespace
                || self.suffix.child(namespace.as_bytes()).is_ok_and(|own| name.is_at_or_below(&own)));
        applies.then(|| (self.suffix.label_count() + usize::from(self.per_namespace), !self.per_namespace))
    }

    fn includes(&self, claimant: Claimant<'_>) -> bool {
        self.namespaces.allows(claimant.namespace.as_str())
            && self.clusters.as_ref().is_none_or(|clusters| clusters.contains(claimant.cluster))
    }
}

/// Checks a claim on `name` against the rules of its zone.
///
/// Only the most specific rules decide, so that a rule can reserve a part of another rule's names. A wildcard also
/// answers for reserved names below it, so it needs the permission for all of them. A rule with `$namespace` reserves
/// nothing, because it cannot tell which labels are namespaces.
pub fn check_claim(rules: &[ClaimRule], zone: &Name, name: &Name, claimant: Claimant<'_>) -> Result<(), Reason> {
    if !is_allowed(rules, name, claimant) {
        return Err(Reason::ClaimNotAllowed { zone: zone.to_string() });
    }
    let Some(parent) = name.parent().filter(|_| name.labels().next() == Some(b"*")) else { return Ok(()) };
    let mut below = rules.iter().filter(|rule| rule.suffix != parent && rule.suffix.is_at_or_below(&parent));
    match below.find(|rule| !rule.per_namespace && !is_allowed(rules, &rule.suffix, claimant)) {
        Some(rule) => Err(Reason::CoversReserved { suffix: rule.suffix.to_string() }),
        None => Ok(()),
    }
}

fn is_allowed(rules: &[ClaimRule], name: &Name, claimant: Claimant<'_>) -> bool {
    let verdict = |rule: &ClaimRule| Some((rule.specificity(name, claimant.namespace)?, rule.includes(claimant)));
    // Among equally specific rules, the maximum is one that includes the claimant.
    rules.iter().filter_map(verdict).max().is_some_and(|(_, is_included)| is_included)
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
        let refused = Err(Reason::ClaimNotAllowed { zone: zone.to_string() });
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
            assert_eq!(result, *expected, "{name} from {namespace} in {cluster}");
        }
    }
}
