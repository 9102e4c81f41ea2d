//! Decisions of `signpost init`, which later runs read again, and the text of the files that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use signpost_core::dns::names::Name;
use signpost_core::model::probe_spec::RECOMMENDED_PROBE;
use signpost_core::model::{HostName, Label};
use signpost_core::settings::NameServer;

use super::accounts::{Account, NAMESPACE};
use super::{Cluster, ContextChoice, ContextSelection};

/// Directory of the kubeconfigs and the record, beside the configuration file.
pub(super) const CREDENTIALS: &str = "signpost-credentials";
/// Directory of the snapshots, beside the configuration file.
pub(super) const STATE: &str = "signpost-state";
/// Maximum number of zones that are proposed for host names. With more names, one zone for their domain is simpler.
const MAX_PROPOSED_ZONES: usize = 20;

/// Everything that `signpost init` has decided in one directory. Names of zones have no final dot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    /// Name of the configuration file, without its directory.
    pub config: PathBuf,
    /// Zones for Services.
    pub zones: Vec<String>,
    /// Zones for host names, each with its `claims`: the namespaces that may use a suffix.
    pub hosts: BTreeMap<String, BTreeMap<String, BTreeSet<Label>>>,
    /// Public addresses of the instances.
    pub name_servers: Vec<IpAddr>,
    /// True if the zones have DNSSEC.
    #[serde(default)]
    pub is_signed: bool,
    pub clusters: Vec<RecordedCluster>,
    /// Cluster that stores the DNSEndpoint objects. Its name is that of its account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish: Option<RecordedCluster>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RecordedCluster {
    #[serde(flatten)]
    pub choice: ContextChoice,
    /// Name of the Secret with the token. Each directory has its own, so that it can be revoked alone.
    pub token_secret: String,
    /// UID of the namespace kube-system.
    pub uid: String,
    pub region: Option<String>,
    pub availability_zones: Vec<String>,
    pub has_public_address: bool,
    /// Private networks whose load balancers are published.
    pub ingress_cidrs: Vec<IpNet>,
    /// clusterIP for the Service of instances in this cluster; `None` if no free IPv4 address was found.
    pub cluster_ip: Option<Ipv4Addr>,
}

/// File with a list of the clusters.
#[derive(Debug, Clone, Copy)]
pub(super) enum Format {
    Configuration,
    /// Values of the Helm chart, which have the configuration below the key `config`.
    Values,
}

impl Record {
    /// Decides on zones and claims. `routes` has the host names of all clusters, each with a namespace that uses it.
    ///
    /// Without `--hosts`, each name beside the zone of `--zone` becomes a zone of its own, such as shop.example.com beside
    /// fed.example.com. It can then be delegated without the other records of its domain.
    pub fn new<'h>(selection: &ContextSelection, routes: &'h BTreeSet<(HostName, Label)>) -> Record {
        let mut names: Vec<(Name, &Label)> = Vec::new();
        for (host, namespace) in routes {
            names.extend(
                Name::parse(host.wildcard_parent().unwrap_or(host.as_str())).ok().map(|name| (name, namespace)),
            );
        }
        let mut zones: BTreeSet<Name> = selection.hosts.iter().cloned().collect();
        if let Some(domain) = selection.zones.first().and_then(Name::parent).filter(|_| zones.is_empty()) {
            let beside = |name: &Name| {
                successors(Some(name.clone()), Name::parent).find(|n| n.parent().as_ref() == Some(&domain))
            };
            zones = names
                .iter()
                .filter_map(|(name, _)| beside(name))
                .filter(|zone| !selection.zones.contains(zone))
                .collect();
            // A top-level domain also contains the names of strangers.
            if zones.len() > MAX_PROPOSED_ZONES || domain.label_count() < 2 {
                zones.clear();
            }
        }
        let mut hosts: BTreeMap<_, BTreeMap<_, BTreeSet<Label>>> =
            zones.iter().map(|zone| (text(zone), BTreeMap::new())).collect();
        // A wildcard also answers for the names below it, so its namespace needs the permission for them.
        let covered = |(wildcard, namespace): &'h (HostName, Label)| {
            let parent = Name::parse(wildcard.wildcard_parent()?).ok()?;
            let below = names.iter().filter(|(name, _)| name.is_at_or_below(&parent));
            Some(below.map(|(name, _)| (name.clone(), namespace)).collect::<Vec<_>>())
        };
        let covered: Vec<_> = routes.iter().filter_map(covered).flatten().collect();
        for (name, namespace) in names.into_iter().chain(covered) {
            let enclosing = zones.iter().chain(&selection.zones).filter(|zone| name.is_at_or_below(zone));
            if let Some(claims) =
                enclosing.max_by_key(|zone| zone.label_count()).and_then(|zone| hosts.get_mut(&text(zone)))
            {
                claims.entry(text(&name)).or_default().insert(namespace.clone());
            }
        }
        Record { zones: selection.zones.iter().map(text).collect(), hosts, ..Record::default() }
    }

    /// Returns the names of all zones, those for Services first.
    pub fn all_zones(&self) -> impl Iterator<Item = &str> {
        self.zones.iter().chain(self.hosts.keys()).map(String::as_str)
    }

    /// Reports whether a zone for host names contains `host`.
    pub fn serves(&self, host: &HostName) -> bool {
        let suffix = host.wildcard_parent().unwrap_or(host.as_str());
        self.hosts.values().any(|claims| claims.contains_key(suffix))
    }

    /// Returns the name servers ns1, ns2 and so on in the first zone, one for each of `addresses`.
    pub fn name_servers(&self, addresses: &[IpAddr]) -> Vec<NameServer> {
        let zone = self.all_zones().next().unwrap_or_default();
        let server = |(number, address): (u32, &IpAddr)| {
            Some(NameServer { name: Name::parse(&format!("ns{number}.{zone}")).ok()?, addresses: vec![*address] })
        };
        (1..).zip(addresses).filter_map(server).collect()
    }

    pub fn file_text(&self, format: Format) -> String {
        let clusters: String =
            self.hub(format).into_iter().chain(&self.clusters).map(|cluster| cluster.entry(format)).collect();
        let [zones, name_servers] =
            [self.zone_section(format), self.name_server_section()].map(|text| format.indent(&text));
        match format {
            Format::Configuration => format!(
                "# Written by `signpost init`. config/reference.yaml explains all keys. After an edit, run `signpost reload`.\n\
                 {zones}{name_servers}\
                 # The tokens in these kubeconfigs do not expire. Those of exporting clusters may only read.\n\
                 clusters:\n{clusters}\
                 # Real clients need port 53. Pods need a second listener with `view: {{internal: CLUSTER}}`.\n\
                 listeners:\n  - addresses: [\"127.0.0.1:8053\"]\n\
                 # Probes: a load balancer that stops accepting connections is omitted from the answers.\n\
                 health: {{quorum: local}}\n\
                 # `signpost drain` stores its orders in the namespace {NAMESPACE} of the cluster.\n\
                 directives: true\n\
                 # Snapshots, from which Signpost answers after a restart while an API server is down.\n\
                 state: {{directory: {STATE}}}\n{}",
                self.publish_section()
            ),
            Format::Values => format!(
                "# Values of the Helm chart config/helm/signpost. `signpost init` prints the commands that install it.\n\
                 # The accounts exist already.\n\
                 rbac: {{create: false}}\n\
                 config:\n{zones}{name_servers}  clusters:\n{clusters}  \
                 health: {{quorum: local}}\n  directives: true\n"
            ),
        }
    }

    /// Returns the entry of `clusters` that `publish` names. The chart adds its own, with the account of its Pods.
    fn hub(&self, format: Format) -> Option<&RecordedCluster> {
        self.publish.as_ref().filter(|_| matches!(format, Format::Configuration))
    }

    /// Returns the section `publish` of the configuration, or nothing.
    pub fn publish_section(&self) -> String {
        let comment = "# Cluster to which `signpost publish` writes the names for ExternalDNS.";
        let section = |hub: &RecordedCluster| format!("{comment}\npublish: {{cluster: {}}}\n", hub.choice.name);
        self.publish.as_ref().map(section).unwrap_or_default()
    }

    fn zone_section(&self, format: Format) -> String {
        let dnssec = match format {
            _ if !self.is_signed => String::new(),
            Format::Configuration => format!("    dnssec: {{keys: {CREDENTIALS}/keys}}\n"),
            Format::Values => "    dnssec: {keys: /etc/signpost-keys}\n".to_owned(),
        };
        let mut section = "zones:\n".to_owned();
        for zone in &self.zones {
            section += &format!(
                "  # Services of type LoadBalancer, as SERVICE.NAMESPACE.{zone}\n  - name: {}\n{dnssec}",
                scalar(zone)
            );
        }
        if !self.hosts.is_empty() {
            section += "  # Host names of Ingresses and routes. `claims` lets namespaces use a name and all names below it.\n  \
                 # `probe` requests / of each name. Annotate routes that scale to zero with `signpost.dev/probe: tcp`.\n";
        }
        for (zone, claims) in &self.hosts {
            section += &format!(
                "  - name: {}\n    schema: hosts\n    probe: {RECOMMENDED_PROBE}\n{dnssec}    claims:\n",
                scalar(zone)
            );
            if !claims.contains_key(zone) {
                section += &format!("      - {{suffix: $namespace.{zone}}}\n");
            }
            for (suffix, namespaces) in claims {
                section += &format!("      - {{suffix: {}, namespaces: {}}}\n", scalar(suffix), list(namespaces));
            }
        }
        section
    }

    fn name_server_section(&self) -> String {
        let entry = |NameServer { name, addresses }: &NameServer| {
            format!("  - {{name: {}, addresses: {}}}\n", text(name), list(addresses))
        };
        let entries: String = self.name_servers(&self.name_servers).iter().map(entry).collect();
        if !entries.is_empty() {
            return format!("nameServers:\n{entries}");
        }
        let example = self.name_servers(&[[192, 0, 2, 1].into()]).iter().map(entry).collect::<String>();
        format!(
            "# Before you delegate a zone, list the instances with their public addresses:\n# nameServers:\n# {example}"
        )
    }
}

impl RecordedCluster {
    /// Returns a cluster without a location or addresses.
    pub fn new(cluster: &Cluster, token_secret: String) -> Self {
        let (region, availability_zones, has_public_address, ingress_cidrs, cluster_ip) = Default::default();
        let (choice, uid) = (cluster.choice.clone(), cluster.uid.clone());
        Self { choice, token_secret, uid, region, availability_zones, has_public_address, ingress_cidrs, cluster_ip }
    }

    /// Returns the name of the cluster's kubeconfig in the directory [`CREDENTIALS`].
    pub fn kubeconfig(&self) -> String {
        format!("{}.kubeconfig", self.choice.name)
    }

    fn is_hub(&self) -> bool {
        self.choice.name.as_str() == Account::SignpostPublish.name()
    }

    /// Returns the cluster's lines in the list `clusters`.
    pub fn entry(&self, format: Format) -> String {
        let directory = match format {
            Format::Configuration => CREDENTIALS,
            Format::Values => "/etc/signpost-kubeconfigs",
        };
        let mut entry =
            format!("  - name: {}\n    kubeconfig: {directory}/{}\n", scalar(&self.choice.name), self.kubeconfig());
        entry.extend(self.is_hub().then_some("    export: none\n    voter: false\n"));
        entry.extend(self.region.iter().map(|region| format!("    region: {}\n", scalar(region))));
        if !self.availability_zones.is_empty() {
            entry += &format!("    availabilityZones: {}\n", list(&self.availability_zones));
        }
        if !self.ingress_cidrs.is_empty() {
            entry +=
                &format!("    ingressCidrs: {}  # private addresses that all clients get\n", list(&self.ingress_cidrs));
        }
        format.indent(&entry)
    }
}

impl Format {
    fn indent(self, text: &str) -> String {
        match self {
            Format::Configuration => text.to_owned(),
            Format::Values => text.lines().map(|line| format!("  {line}\n")).collect(),
        }
    }

    /// Returns the content of a file, without its list of clusters, and the names in that list.
    fn parse(self, text: &str) -> Option<(Value, Vec<String>)> {
        let mut root: Value = serde_saphyr::from_str(text).ok()?;
        let clusters = match self {
            Format::Configuration => root.pointer_mut("/clusters")?.take(),
            Format::Values => root.pointer_mut("/config/clusters")?.take(),
        };
        let names = clusters.as_array().into_iter().flatten().filter_map(|cluster| cluster["name"].as_str());
        Some((root, names.map(str::to_owned).collect()))
    }

    /// Returns the text of a file with the cluster added to its list, or removed from it. All other lines stay as they are.
    /// Returns `None` if the user's edits prevent this.
    pub fn edit(self, text: &str, cluster: &RecordedCluster, is_wanted: bool) -> Option<String> {
        let (rest, mut names) = self.parse(text)?;
        let (name, entry) = (cluster.choice.name.to_string(), cluster.entry(self));
        if names.contains(&name) == is_wanted {
            return Some(text.to_owned());
        }
        let edited = if is_wanted {
            // The order is that of `Record::file_text`, so that a removal recognises an unedited file.
            names.insert(if cluster.is_hub() { 0 } else { names.len() }, name);
            let (head, inside) = (self.indent("clusters:\n"), self.indent("  \n").replace('\n', ""));
            let mut lines: Vec<String> = text.lines().map(|line| format!("{line}\n")).collect();
            let start = lines.iter().position(|line| *line == head)?;
            let is_content = |line: &String| !line.trim().is_empty() && !line.trim().starts_with('#');
            let block = lines.iter().enumerate().skip(start + 1).filter(|(_, line)| is_content(line));
            let last = block.take_while(|(_, line)| line.starts_with(&inside)).last().map_or(start, |(at, _)| at);
            lines.insert(1 + if cluster.is_hub() { start } else { last }, entry);
            lines.concat()
        } else {
            names.retain(|other| *other != name);
            // Keys that the user has added to the entry would otherwise move to the previous cluster.
            let (before, after) = text.split_once(&entry)?;
            let next = after.lines().find(|line| !line.trim().is_empty() && !line.trim().starts_with('#'));
            let has_more_keys = next.is_some_and(|line| line.starts_with(self.indent("   \n").trim_end_matches('\n')));
            (!has_more_keys).then(|| [before, after].concat())?
        };
        (self.parse(&edited)? == (rest, names)).then_some(edited)
    }
}

/// Returns a domain name without its final dot.
pub(super) fn text(name: &Name) -> String {
    name.to_string().trim_end_matches('.').to_owned()
}

/// Returns a YAML string. It has quotes if Helm would otherwise read a number or a boolean, or if it contains a colon.
fn scalar(value: impl ToString) -> String {
    let text = value.to_string();
    let is_keyword = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"].contains(&&*text.to_lowercase());
    let is_plain = text.starts_with(char::is_alphabetic) && !text.contains(':') && !is_keyword;
    if is_plain { text } else { format!("\"{text}\"") }
}

fn list(values: impl IntoIterator<Item: ToString>) -> String {
    format!("[{}]", values.into_iter().map(scalar).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(zone: &str, hosts: &[&str], routes: &[(&str, &str)]) -> Record {
        let name = |text: &&str| Name::parse(text).unwrap();
        let selection = ContextSelection {
            zones: vec![name(&zone)],
            hosts: hosts.iter().map(name).collect(),
            ..ContextSelection::default()
        };
        let route =
            |(host, namespace): &(&str, &str)| (HostName::parse(host).unwrap(), Label::parse(namespace).unwrap());
        Record::new(&selection, &routes.iter().map(route).collect())
    }

    fn cluster(name: &str) -> RecordedCluster {
        RecordedCluster {
            choice: ContextChoice::named_after(name),
            token_secret: String::new(),
            uid: name.to_owned(),
            region: Some("1".to_owned()),
            availability_zones: Vec::new(),
            has_public_address: false,
            ingress_cidrs: vec!["fd00::/64".parse().unwrap()],
            cluster_ip: None,
        }
    }

    #[test]
    fn claims_follow_from_the_routes() {
        let routes = [
            ("shop.example.com", "shop"),
            ("*.apps.example.com", "a"),
            ("x.apps.example.com", "b"),
            ("shop.fed.example.com", "shop"),
            ("shop.example.org", "shop"),
        ];
        let hosts = |zone, hosts| serde_json::to_value(record(zone, hosts, &routes).hosts).unwrap();
        let apps = serde_json::json!({"apps.example.com": ["a"], "x.apps.example.com": ["a", "b"]});
        let expected =
            serde_json::json!({"apps.example.com": apps, "shop.example.com": {"shop.example.com": ["shop"]}});
        assert_eq!(hosts("fed.example.com", &[]), expected);
        assert_eq!(hosts("fed.example.com", &["example.com"])["example.com"].as_object().unwrap().len(), 3);
        assert_eq!(hosts("signpost.org", &[]), serde_json::json!({}), "example.org belongs to somebody else");
    }

    #[test]
    fn the_configuration_is_valid() {
        let directory = tempfile::tempdir().unwrap();
        let mut record = record("fed.example.com", &["example.com"], &[("www.example.com", "no")]);
        record.clusters.push(cluster("on"));
        std::fs::create_dir(directory.path().join(CREDENTIALS)).unwrap();
        std::fs::write(directory.path().join(CREDENTIALS).join("on.kubeconfig"), "").unwrap();
        let path = directory.path().join("signpost.yaml");
        let with_example = record.file_text(Format::Configuration).replace("# nameServers:\n# ", "nameServers:\n");
        record.name_servers = vec!["2001:db8::1".parse().unwrap()];
        for text in [with_example, record.file_text(Format::Configuration)] {
            std::fs::write(&path, &text).unwrap();
            let config = crate::config::load(&path).unwrap_or_else(|errors| panic!("{errors}\n{text}"));
            assert_eq!(config.name_servers[0].name.to_string(), "ns1.fed.example.com.");
            assert!(config.zones[1].probe.is_some() && config.health.is_some());
        }
    }

    #[test]
    fn a_hub_can_be_added_later() {
        let (format, hub) = (Format::Configuration, cluster("signpost-publish"));
        let before = Record { clusters: vec![cluster("a")], ..record("fed.example.com", &[], &[]) };
        let edited = format.edit(&before.file_text(format), &hub, true).unwrap();
        assert!(edited.contains("signpost-publish.kubeconfig\n    export: none\n    voter: false\n"), "{edited}");
        let after = Record { publish: Some(hub), ..before };
        assert_eq!(edited + &after.publish_section(), after.file_text(format));
    }

    #[test]
    fn adding_and_removing_a_cluster_keeps_the_edits_of_the_user() {
        let one = Record { clusters: vec![cluster("a")], ..record("fed.example.com", &[], &[]) };
        let two = Record { clusters: vec![cluster("a"), cluster("b")], ..one.clone() };
        for format in [Format::Configuration, Format::Values] {
            let [one, two] =
                [&one, &two].map(|record| record.file_text(format).replace("local", "majority") + "# mine\n");
            assert_eq!(format.edit(&one, &cluster("b"), true), Some(two.clone()));
            assert_eq!(format.edit(&two, &cluster("b"), true), Some(two.clone()));
            assert_eq!(format.edit(&two, &cluster("b"), false), Some(one));
            let entry = cluster("b").entry(format);
            let weighted = two.replace(&entry, &(entry.clone() + &format.indent("    weight: 0\n")));
            assert_eq!(format.edit(&weighted, &cluster("b"), false), None);
        }
        assert_eq!(Format::Configuration.edit("clusters: [{name: a}]\n", &cluster("b"), true), None);
    }
}
