//! Decisions of `signpost init --local`, which later runs read again, and the configuration that follows from them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use signpost_core::dns::names::Name;
use signpost_core::model::probe_spec::RECOMMENDED_PROBE;
use signpost_core::model::{HostName, Label};
use signpost_core::settings::NameServer;

use super::accounts::NAMESPACE;
use super::text::{domain, list, scalar};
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
    pub has_public_address: bool,
    /// Further lines of the entry in `clusters`, such as the region.
    pub settings: String,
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
            zones.iter().map(|zone| (domain(zone), BTreeMap::new())).collect();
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
                enclosing.max_by_key(|zone| zone.label_count()).and_then(|zone| hosts.get_mut(&domain(zone)))
            {
                claims.entry(domain(&name)).or_default().insert(namespace.clone());
            }
        }
        Record { zones: selection.zones.iter().map(domain).collect(), hosts, ..Record::default() }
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

    pub fn file_text(&self) -> String {
        let clusters: String = self.clusters.iter().chain(&self.publish).map(RecordedCluster::entry).collect();
        let clusters: String = clusters.lines().map(|line| format!("  {line}\n")).collect();
        let zones = self.zone_section();
        let name_servers = self.name_server_section();
        let publish = self.publish_section();
        format!(
            "# Written by `signpost init`. config/reference.yaml explains all keys. After an edit, run `signpost reload`.\n\
             {zones}{name_servers}\
             # The tokens in these kubeconfigs do not expire. Those of exporting clusters may only read.\n\
             clusters:\n{clusters}\
             # The server listens on 127.0.0.1:8053. Real clients need `listeners` with port 53 (docs/setup.md).\n\
             # Probes: a load balancer that stops accepting connections is omitted from the answers.\n\
             health: {{quorum: local}}\n\
             # `signpost drain` stores its orders in the namespace {NAMESPACE} of the cluster.\n\
             directives: true\n\
             # Snapshots, from which Signpost answers after a restart while an API server is down.\n\
             state: {{directory: {STATE}}}\n{publish}"
        )
    }

    /// Reports whether the user has not edited the file with this `text`. The order of the clusters may differ.
    pub fn has_written(&self, text: &str) -> bool {
        let own = self.file_text();
        let [own, found] = [&own, text].map(|text| {
            let mut lines = Vec::from_iter(text.lines());
            lines.sort_unstable();
            lines
        });
        own == found
    }

    /// Returns the section `publish` of the configuration, or nothing.
    pub fn publish_section(&self) -> String {
        let comment = "# Cluster to which `signpost publish` writes the names for ExternalDNS.";
        let section = |hub: &RecordedCluster| format!("{comment}\npublish: {{cluster: {}}}\n", hub.choice.name);
        self.publish.as_ref().map(section).unwrap_or_default()
    }

    fn zone_section(&self) -> String {
        let dnssec = if self.is_signed { format!("    dnssec: {{keys: {CREDENTIALS}/keys}}\n") } else { String::new() };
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
            format!("  - {{name: {}, addresses: {}}}\n", domain(name), list(addresses))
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
        let choice = cluster.choice.clone();
        let uid = cluster.uid.clone();
        Self { choice, token_secret, uid, has_public_address: false, settings: String::new() }
    }

    /// Returns the name of the cluster's kubeconfig in the directory [`CREDENTIALS`].
    pub fn kubeconfig(&self) -> String {
        format!("{}.kubeconfig", self.choice.name)
    }

    /// Returns the cluster's lines in the list `clusters`.
    pub fn entry(&self) -> String {
        let name = scalar(&self.choice.name);
        let file = self.kubeconfig();
        format!("- name: {name}\n  kubeconfig: {CREDENTIALS}/{file}\n{}", self.settings)
    }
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
            has_public_address: false,
            settings: String::new(),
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
        let with_example = record.file_text().replace("# nameServers:\n# ", "nameServers:\n");
        record.name_servers = vec!["2001:db8::1".parse().unwrap()];
        for text in [with_example, record.file_text()] {
            std::fs::write(&path, &text).unwrap();
            let config = crate::config::load(&path).unwrap_or_else(|errors| panic!("{errors}\n{text}"));
            assert_eq!(config.name_servers[0].name.to_string(), "ns1.fed.example.com.");
            assert!(config.zones[1].probe.is_some() && config.health.is_some());
        }
    }
}
