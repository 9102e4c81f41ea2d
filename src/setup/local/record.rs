//! Decisions of `signpost init --local`, which later runs read again, and the configuration that follows from them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use signpost_core::model::probe_spec::RECOMMENDED_PROBE;
use signpost_core::model::{HostName, Label};

use crate::setup::accounts::{Account, NAMESPACE};
use crate::setup::claims::{Claims, UsedHosts, claims_by_zone, propose_host_zones};
use crate::setup::cluster::Cluster;
use crate::setup::error::{ClusterProblem, Error, FileError, UsageError};
use crate::setup::files::{self, CREDENTIALS, Paths, STATE};
use crate::setup::options::{ContextChoice, InitOptions, ZoneSelection};
use crate::setup::text::{domain, flow_list, indent, scalar};

/// Everything that `signpost init --local` has decided in one directory. Names of zones have no final dot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// Name of the configuration file, without its directory.
    config: PathBuf,
    /// Zones for Services.
    pub zones: Vec<String>,
    /// Zones for host names, each with its claims.
    pub hosts: BTreeMap<String, Claims>,
    /// Public addresses of the instances.
    name_servers: Vec<IpAddr>,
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
pub struct RecordedCluster {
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
    /// Returns the record of a new setup with the configuration file `config`. It has no clusters yet.
    pub fn new(config: &Path, options: &InitOptions, hosts: &UsedHosts) -> Record {
        Record {
            config: config.file_name().unwrap_or_default().into(),
            name_servers: options.name_servers.clone(),
            is_signed: options.dnssec,
            ..Record::with_zones(&options.zones, hosts)
        }
    }

    /// Returns a record that has only zones and claims. Without `--hosts`, the zones for host names follow from `hosts`.
    fn with_zones(zones: &ZoneSelection, hosts: &UsedHosts) -> Record {
        let host_zones =
            if zones.hosts.is_empty() { propose_host_zones(&zones.services, hosts) } else { zones.hosts.clone() };
        Record {
            zones: zones.services.iter().map(domain).collect(),
            hosts: claims_by_zone(&host_zones, &zones.services, hosts),
            ..Record::default()
        }
    }

    /// Returns the record of an earlier run, if there was one. A record of another configuration file is an error.
    pub fn read(paths: &Paths) -> Result<Option<Record>, Error> {
        let path = paths.record();
        let Some(text) = files::read(&path)? else { return Ok(None) };
        let record: Record = serde_json::from_str(&text).map_err(|cause| FileError::DamagedRecord { path, cause })?;
        if paths.config.file_name() != Some(record.config.as_os_str()) {
            return Err(UsageError::SetUpForOtherFile { config: record.config }.into());
        }
        Ok(Some(record))
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("the keys of the record are strings") + "\n"
    }

    /// Checks that the options of a later run ask for nothing else than the recorded zones and name servers.
    pub fn check_agrees_with(&self, options: &InitOptions) -> Result<(), UsageError> {
        if options.dnssec && !self.is_signed {
            return Err(UsageError::SetUpWithoutDnssec);
        }
        let agrees = options.zones.services.iter().all(|zone| self.zones.contains(&domain(zone)))
            && options.zones.hosts.iter().all(|zone| self.hosts.contains_key(&domain(zone)))
            && (options.name_servers.is_empty() || options.name_servers == self.name_servers);
        if !agrees {
            let zones = self.all_zones().map(str::to_owned).collect();
            return Err(UsageError::SetUpForOtherZones { zones, config: self.config.clone() });
        }
        Ok(())
    }

    /// Checks that `cluster` is not already recorded under another name.
    pub fn check_no_second_name(&self, cluster: &Cluster) -> Result<(), UsageError> {
        for recorded in &self.clusters {
            if recorded.uid == cluster.uid && recorded.name() != cluster.name() {
                return Err(UsageError::ClusterTwice {
                    first: recorded.choice.context.clone(),
                    second: cluster.choice.context.clone(),
                    name: recorded.name().clone(),
                });
            }
        }
        Ok(())
    }

    pub fn contexts(&self) -> Vec<ContextChoice> {
        self.clusters.iter().map(|recorded| recorded.choice.clone()).collect()
    }

    pub fn cluster(&self, name: &Label) -> Option<&RecordedCluster> {
        self.clusters.iter().find(|recorded| recorded.name() == name)
    }

    /// Adds a cluster, or replaces the one with the same name.
    pub fn store(&mut self, cluster: RecordedCluster) {
        match self.clusters.iter_mut().find(|recorded| recorded.name() == cluster.name()) {
            Some(recorded) => *recorded = cluster,
            None => self.clusters.push(cluster),
        }
    }

    /// Returns the names of all zones, those for Services first.
    pub fn all_zones(&self) -> impl Iterator<Item = &str> {
        self.zones.iter().chain(self.hosts.keys()).map(String::as_str)
    }

    /// Reports whether a zone for host names has a claim for `host`.
    pub fn serves(&self, host: &HostName) -> bool {
        let suffix = host.wildcard_parent().unwrap_or(host.as_str());
        self.hosts.values().any(|claims| claims.contains_key(suffix))
    }

    /// Returns the configuration file as it is before any edit by the user.
    pub fn config_text(&self) -> String {
        let entries: String = self.clusters.iter().chain(&self.publish).map(RecordedCluster::entry).collect();
        let clusters = indent(&entries, 2);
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

    /// Reports whether `text` is the configuration file without any edit by the user. The order of the lines may differ,
    /// because clusters that are added later go to the end of their list.
    pub fn has_written(&self, text: &str) -> bool {
        sorted_lines(&self.config_text()) == sorted_lines(text)
    }

    /// Returns the section `publish` of the configuration, or nothing.
    pub fn publish_section(&self) -> String {
        let Some(hub) = &self.publish else { return String::new() };
        format!(
            "# Cluster to which `signpost publish` writes the names for ExternalDNS.\npublish: {{cluster: {}}}\n",
            hub.name()
        )
    }

    fn zone_section(&self) -> String {
        let dnssec = if self.is_signed { format!("    dnssec: {{keys: {CREDENTIALS}/keys}}\n") } else { String::new() };
        let mut section = "zones:\n".to_owned();
        for zone in &self.zones {
            section += &format!("  # Services of type LoadBalancer, as SERVICE.NAMESPACE.{zone}\n");
            section += &format!("  - name: {}\n{dnssec}", scalar(zone));
        }
        if !self.hosts.is_empty() {
            section += "  # Host names of Ingresses and routes. `claims` lets namespaces use a name and all names below it.\n  \
                 # `probe` requests / of each name. Annotate routes that scale to zero with `signpost.dev/probe: tcp`.\n";
        }
        for (zone, claims) in &self.hosts {
            section += &format!("  - name: {}\n", scalar(zone));
            section += &format!("    schema: hosts\n    probe: {RECOMMENDED_PROBE}\n{dnssec}    claims:\n");
            // Unless the whole zone is reserved, each namespace may use the names below its own label.
            if !claims.contains_key(zone) {
                section += &format!("      - {{suffix: $namespace.{zone}}}\n");
            }
            for (suffix, namespaces) in claims {
                section += &format!("      - {{suffix: {}, namespaces: {}}}\n", scalar(suffix), flow_list(namespaces));
            }
        }
        section
    }

    /// Returns the section `nameServers`. Without addresses, it is an example in comments.
    fn name_server_section(&self) -> String {
        if self.name_servers.is_empty() {
            let example = self.name_server_entry(1, Ipv4Addr::new(192, 0, 2, 1).into());
            return format!(
                "# Before you delegate a zone, list the instances with their public addresses:\n# nameServers:\n# {example}"
            );
        }
        let mut section = "nameServers:\n".to_owned();
        for (number, address) in (1..).zip(&self.name_servers) {
            section += &self.name_server_entry(number, *address);
        }
        section
    }

    /// Returns the line for the name server ns1, ns2 and so on in the first zone.
    fn name_server_entry(&self, number: u32, address: IpAddr) -> String {
        let zone = self.all_zones().next().unwrap_or_default();
        format!("  - {{name: ns{number}.{zone}, addresses: {}}}\n", flow_list([address]))
    }
}

impl RecordedCluster {
    /// Returns the record of a cluster that will get a new token of `account`.
    pub fn new(cluster: &Cluster, account: Account, settings: String) -> Result<RecordedCluster, Error> {
        Ok(RecordedCluster {
            choice: cluster.choice.clone(),
            token_secret: account.new_secret_name()?,
            uid: cluster.uid.clone(),
            has_public_address: false,
            settings,
        })
    }

    pub fn name(&self) -> &Label {
        &self.choice.name
    }

    /// Checks that `cluster` is the recorded one. A context can come to lead to another cluster.
    pub fn check_identity(&self, cluster: &Cluster) -> Result<(), Error> {
        if self.uid != cluster.uid {
            let context = cluster.choice.context.clone();
            return Err(cluster.error(ClusterProblem::OtherUid { name: self.name().clone(), context }));
        }
        Ok(())
    }

    /// Returns the cluster's lines in the list `clusters`.
    pub fn entry(&self) -> String {
        let name = self.name();
        format!("- name: {}\n  kubeconfig: {CREDENTIALS}/{name}.kubeconfig\n{}", scalar(name), self.settings)
    }
}

fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[cfg(test)]
mod tests {
    use signpost_core::dns::names::Name;

    use super::*;

    fn record(zone: &str, hosts: &[&str], routes: &[(&str, &str)]) -> Record {
        let name = |text: &&str| Name::parse(text).unwrap();
        let zones = ZoneSelection { services: vec![name(&zone)], hosts: hosts.iter().map(name).collect() };
        let route =
            |(host, namespace): &(&str, &str)| (HostName::parse(host).unwrap(), Label::parse(namespace).unwrap());
        Record::with_zones(&zones, &routes.iter().map(route).collect())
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
        let with_example = record.config_text().replace("# nameServers:\n# ", "nameServers:\n");
        record.name_servers = vec!["2001:db8::1".parse().unwrap()];
        for text in [with_example, record.config_text()] {
            std::fs::write(&path, &text).unwrap();
            let config = crate::config::load(&path).unwrap_or_else(|errors| panic!("{errors}\n{text}"));
            assert_eq!(config.name_servers[0].name.to_string(), "ns1.fed.example.com.");
            assert!(config.zones[1].probe.is_some() && config.health.is_some());
        }
    }
}
