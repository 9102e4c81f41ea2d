//! Forwarding of zones by the CoreDNS of a cluster. Only the block that this module has written is changed.
//!
//! kube-dns is left to the user: on GKE, Cloud DNS may read the same ConfigMap, and cannot reach a clusterIP.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::corefile::{self, ServerBlock};
use super::file::ProductionFile;
use super::release::read_deployed_config;
use super::site::Site;
use crate::setup::cluster::Cluster;
use crate::setup::error::Error;
use crate::setup::object::KubeObject;
use crate::setup::plan::Progress;
use crate::setup::yaml_list::YamlList;

/// Names of the ConfigMaps in kube-system. AKS and k3s restore the Corefile after a change, and take additions from the
/// second one.
const COREDNS: &str = "coredns";
const CUSTOM: &str = "coredns-custom";

/// Step that makes a cluster's DNS server forward exactly these zones to Signpost.
pub struct Forwarding {
    zones: Zones,
    /// Path of the configuration file.
    config: PathBuf,
    /// Change as it looked at the time of planning.
    expected: Result<Option<CorefileChange>, Obstacle>,
    /// Zones that should no longer be forwarded, but for which the user has a block.
    kept: Vec<String>,
}

/// Zones that decide the blocks of one cluster. The names have no final dots.
#[derive(Clone)]
struct Zones {
    /// Zones to forward. An empty list ends the forwarding.
    forwarded: Vec<String>,
    /// Zones that the Internet resolves too, so that pods can fall back to that answer.
    public: Vec<String>,
    /// Zones in `forwardedZones`, of the file or of the installed release.
    managed: Vec<String>,
}

/// DNS server of a cluster, and the address to which it would forward.
pub struct ClusterDns {
    /// Content of the ConfigMap [`COREDNS`], or null.
    coredns: Value,
    /// Content of the ConfigMap [`CUSTOM`], or null.
    custom: Value,
    /// ClusterIP of the Service signpost, if that exists.
    signpost_address: Option<String>,
}

/// JSON merge patch for one of the two ConfigMaps.
#[derive(Debug, PartialEq)]
struct CorefileChange {
    config_map: &'static str,
    patch: Value,
}

/// Reason why the forwarding is left to the user.
#[derive(Debug, PartialEq, thiserror::Error)]
enum Obstacle {
    #[error("kube-system has no ConfigMap {COREDNS}")]
    NoCoreDns,
    /// CoreDNS does not start if two blocks have the same zone.
    #[error("the configuration of CoreDNS already names {0}")]
    ZoneInUse(String),
}

impl Forwarding {
    pub(super) fn new(site: &Site, file: &ProductionFile, forwarded: Vec<String>) -> Forwarding {
        let zones = Zones { forwarded, public: file.public_zones(), managed: site.managed_zones(file) };
        Forwarding::planned(&site.dns, zones, file.path.clone())
    }

    fn planned(dns: &ClusterDns, zones: Zones, config: PathBuf) -> Forwarding {
        let user_text = dns.user_text(&zones);
        let mut kept = zones.managed.clone();
        kept.retain(|zone| !zones.forwarded.contains(zone) && corefile::names_zone(&user_text, zone));
        Forwarding { expected: dns.change_for(&zones), zones, config, kept }
    }

    /// Reports whether the step leaves the forwarding to the user.
    pub(super) fn is_left_to_user(&self) -> bool {
        self.expected.is_err()
    }

    /// Returns the lines for the plan, or none if the forwarding is already right.
    pub fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        match &self.expected {
            Ok(None) => {}
            Ok(Some(change)) if self.zones.forwarded.is_empty() => {
                lines.push(format!("end the forwarding in the ConfigMap kube-system/{}", change.config_map));
            }
            Ok(Some(change)) => lines.push(format!(
                "forward all of {} to Signpost in the ConfigMap kube-system/{}",
                self.zones.forwarded.join(", "),
                change.config_map
            )),
            Err(obstacle) => lines.push(format!("leave the forwarding to you (docs/clients.md), because {obstacle}")),
        }
        for zone in &self.kept {
            lines.push(format!(
                "KEEP your own configuration of CoreDNS for {zone}: if it forwards to Signpost, delete it"
            ));
        }
        lines
    }

    /// Changes the ConfigMap of CoreDNS. Zones are only forwarded once Signpost's release in this cluster serves them.
    pub async fn carry_out(&self, cluster: &Cluster, progress: &mut Progress) -> Result<(), Error> {
        // The cluster is read again, because earlier steps may have created Signpost's Service.
        let dns = ClusterDns::read(cluster).await?;
        let mut zones = self.zones.clone();
        if !zones.forwarded.is_empty() {
            let config = read_deployed_config(cluster).await?;
            if dns.signpost_address.is_none() || !zones.forwarded.iter().all(|zone| has_zone(&config, zone)) {
                progress.awaits_helm = true;
                return Ok(());
            }
            // Earlier steps may also have added the first name servers.
            zones.public = ProductionFile::read(&self.config)?.public_zones();
        }
        match dns.change_for(&zones) {
            Ok(Some(change)) => dns.write(cluster, change).await,
            Ok(None) => Ok(()),
            // The plan has already told the user.
            Err(_) if self.is_left_to_user() => Ok(()),
            Err(obstacle) => {
                let name = cluster.name();
                eprintln!("warning: the forwarding in {name} is left to you (docs/clients.md), because {obstacle}");
                Ok(())
            }
        }
    }
}

impl ClusterDns {
    pub async fn read(cluster: &Cluster) -> Result<ClusterDns, Error> {
        let service = cluster.get("v1", "Service", "signpost").await?;
        Ok(ClusterDns {
            coredns: read_config_map(cluster, COREDNS).await?,
            custom: read_config_map(cluster, CUSTOM).await?,
            signpost_address: service.and_then(|service| service.json["spec"]["clusterIP"].as_str().map(str::to_owned)),
        })
    }

    /// Returns the change after which exactly `zones.forwarded` are forwarded, or `None` if that is already so.
    fn change_for(&self, zones: &Zones) -> Result<Option<CorefileChange>, Obstacle> {
        let Some(main_file) = self.coredns["data"]["Corefile"].as_str() else {
            return if zones.forwarded.is_empty() { Ok(None) } else { Err(Obstacle::NoCoreDns) };
        };
        let user_text = self.user_text(zones);
        if let Some(zone) = zones.forwarded.iter().find(|zone| corefile::names_zone(&user_text, zone)) {
            return Err(Obstacle::ZoneInUse(zone.clone()));
        }

        let can_fall_back = corefile::uses_node_resolvers(&user_text);
        let blocks = [true, false].map(|has_fallback| {
            let mut names: Vec<&str> = zones.forwarded.iter().map(String::as_str).collect();
            names.retain(|name| has_fallback == (can_fall_back && zones.public.iter().any(|public| public == name)));
            let address = self.signpost_address.as_deref().unwrap_or_default();
            ServerBlock { zones: names, port: corefile::listening_port(main_file), address, has_fallback }
        });
        let (config_map, key) = self.place_of_blocks();
        let old = self.config_map(config_map)["data"][key].as_str().unwrap_or_default();
        let new = corefile::with_blocks(&corefile::without_blocks(old, &zones.managed), &blocks);
        if new == old {
            return Ok(None);
        }
        // In a merge patch, null deletes the key.
        let value = if new.is_empty() { Value::Null } else { new.into() };
        Ok(Some(CorefileChange { config_map, patch: json!({"data": {key: value}}) }))
    }

    /// Returns the ConfigMap and the key of the file that gets Signpost's blocks.
    fn place_of_blocks(&self) -> (&'static str, &'static str) {
        let main_file = self.coredns["data"]["Corefile"].as_str().unwrap_or_default();
        if main_file.contains("custom/*.server") { (CUSTOM, "signpost.server") } else { (COREDNS, "Corefile") }
    }

    fn config_map(&self, name: &str) -> &Value {
        if name == CUSTOM { &self.custom } else { &self.coredns }
    }

    /// Returns all text of both ConfigMaps that no change replaces. A block in another file stays, whatever it looks like.
    fn user_text(&self, zones: &Zones) -> String {
        let mut parts = Vec::new();
        for name in [COREDNS, CUSTOM] {
            for (key, text) in self.config_map(name)["data"].as_object().into_iter().flatten() {
                let text = text.as_str().unwrap_or_default();
                if (name, key.as_str()) == self.place_of_blocks() {
                    parts.push(corefile::without_blocks(text, &zones.managed));
                } else {
                    parts.push(text.to_owned());
                }
            }
        }
        parts.join("\n")
    }

    /// Patches the ConfigMap, or creates it if it does not exist.
    async fn write(&self, cluster: &Cluster, change: CorefileChange) -> Result<(), Error> {
        let existing = self.config_map(change.config_map);
        if existing.is_null() {
            let mut manifest = KubeObject::named("v1", "ConfigMap", "kube-system", change.config_map);
            manifest.json["data"] = change.patch["data"].clone();
            manifest.create_in(cluster).await
        } else {
            KubeObject::new(existing.clone()).patch_in(cluster, change.patch).await
        }
    }
}

/// Returns a ConfigMap in kube-system, or null.
async fn read_config_map(cluster: &Cluster, name: &str) -> Result<Value, Error> {
    let found = KubeObject::named("v1", "ConfigMap", "kube-system", name).find_in(cluster).await?;
    Ok(found.map_or(Value::Null, |found| found.json))
}

/// Reports whether a configuration of Signpost has `zone`, which has no final dot.
fn has_zone(config: &Value, zone: &str) -> bool {
    let mut names = YamlList::ZONES.entries(config).iter().filter_map(|entry| entry["name"].as_str());
    names.any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(zone))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONE: &str = "fed.example.com";
    const ROOT: &str = ".:53 {\n    forward . /etc/resolv.conf\n}\n";

    /// Returns the zones of a file in which only [`ZONE`] is public.
    fn zones(forwarded: &[&str]) -> Zones {
        Zones {
            forwarded: forwarded.iter().map(ToString::to_string).collect(),
            public: vec![ZONE.to_owned()],
            managed: vec!["clusterset.local".to_owned(), ZONE.to_owned()],
        }
    }

    fn with_corefile(corefile: &str) -> ClusterDns {
        let coredns = json!({"data": {"Corefile": corefile}});
        ClusterDns { coredns, custom: Value::Null, signpost_address: Some("10.0.0.1".to_owned()) }
    }

    fn changed(corefile: &str, forwarded: &[&str]) -> String {
        let change = with_corefile(corefile).change_for(&zones(forwarded)).unwrap().unwrap();
        change.patch["data"]["Corefile"].as_str().unwrap().to_owned()
    }

    fn plan(dns: &ClusterDns, forwarded: &[&str]) -> Vec<String> {
        Forwarding::planned(dns, zones(forwarded), PathBuf::new()).describe()
    }

    #[test]
    fn the_block_has_the_port_of_the_server_and_can_be_removed() {
        let before = "dns://.:8053 {\n}\nsub.fed.example.com:8053 {\n}\n";
        let after = changed(before, &[ZONE]);
        assert!(after.contains("\nfed.example.com:8053 {"), "{after}");
        assert!(plan(&with_corefile(&after), &[ZONE]).is_empty());
        assert_eq!(changed(&after, &[]), before);
    }

    #[test]
    fn only_public_zones_fall_back_and_only_to_resolvers_that_coredns_uses() {
        let both = changed(ROOT, &["clusterset.local", ZONE]);
        for expected in [
            "\nfed.example.com:53 {\n    errors\n    cache 30\n    forward . 10.0.0.1 10.0.0.1:053 /etc/resolv.conf {\n",
            "\nclusterset.local:53 {\n    errors\n    cache 30\n    forward . 10.0.0.1\n}\n",
        ] {
            assert!(both.contains(expected), "{both}");
        }
        // Signpost's own block is no evidence that the node's resolvers work.
        let other_upstream = changed(&both.replacen("/etc/resolv.conf", "192.0.2.53", 1), &[ZONE]);
        assert!(!other_upstream.contains("resolv.conf"), "{other_upstream}");
    }

    #[test]
    fn blocks_without_comments_are_replaced_and_removed() {
        let forwarded = ["clusterset.local", ZONE];
        let written = changed(ROOT, &forwarded);
        let without_comments: String = written.split_inclusive('\n').filter(|line| !line.starts_with('#')).collect();
        assert_eq!(changed(&without_comments.replace("10.0.0.1", "10.0.0.2"), &forwarded), written);
        assert_eq!(changed(&without_comments, &[]), ROOT);
    }

    #[test]
    fn zones_of_the_user_stay_and_the_plan_says_so() {
        let mut like_k3s = with_corefile("import /etc/coredns/custom/*.server\n");
        like_k3s.custom = json!({"data": {"own.server": changed("", &[ZONE])}});
        for dns in [with_corefile("fed.example.com:53 {"), with_corefile("a, dns://FED.example.com. {"), like_k3s] {
            assert_eq!(dns.change_for(&zones(&[ZONE])), Err(Obstacle::ZoneInUse(ZONE.to_owned())));
            assert_eq!(dns.change_for(&zones(&[])), Ok(None));
            let lines = plan(&dns, &[]);
            assert!(lines.len() == 1 && lines[0].starts_with("KEEP") && lines[0].contains(ZONE), "{lines:?}");
        }
    }
}
