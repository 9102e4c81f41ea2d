//! Forwarding of zones by the CoreDNS of a cluster. Only the block that this module has written is changed.
//!
//! kube-dns is left to the user: on GKE, Cloud DNS may read the same ConfigMap, and cannot reach a clusterIP.

use serde_json::{Value, json};

use super::release::read_deployed_config;
use super::site::Site;
use crate::setup::cluster::Cluster;
use crate::setup::error::Error;
use crate::setup::object::KubeObject;
use crate::setup::plan::Progress;
use crate::setup::yaml_list::YamlList;

/// Lines around Signpost's block in a Corefile.
const BEGIN: &str = "# begin of the block of `signpost init`\n";
const END: &str = "# end of the block of `signpost init`\n";

/// Names of the ConfigMaps in kube-system. AKS and k3s restore the Corefile after a change, and take additions from the
/// second one.
const COREDNS: &str = "coredns";
const CUSTOM: &str = "coredns-custom";

/// Step that makes a cluster's DNS server forward exactly these zones to Signpost.
pub struct Forwarding {
    /// Names without their final dots. An empty list ends the forwarding.
    zones: Vec<String>,
    /// Change as it looked at the time of planning.
    expected: Result<Option<CorefileChange>, Obstacle>,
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
    pub(super) fn new(site: &Site, zones: Vec<String>) -> Forwarding {
        Forwarding { expected: site.dns.change_for(&zones), zones }
    }

    /// Returns the line for the plan, or `None` if the forwarding is already right.
    pub fn describe(&self) -> Option<String> {
        match &self.expected {
            Ok(None) => None,
            Ok(Some(change)) if self.zones.is_empty() => {
                Some(format!("end the forwarding in the ConfigMap kube-system/{}", change.config_map))
            }
            Ok(Some(change)) => Some(format!(
                "forward all of {} to Signpost in the ConfigMap kube-system/{}",
                self.zones.join(", "),
                change.config_map
            )),
            Err(obstacle) => Some(format!("leave the forwarding to you (docs/clients.md), because {obstacle}")),
        }
    }

    /// Changes the ConfigMap of CoreDNS. Zones are only forwarded once Signpost's release in this cluster serves them.
    pub async fn carry_out(&self, cluster: &Cluster, progress: &mut Progress) -> Result<(), Error> {
        // The cluster is read again, because earlier steps may have created Signpost's Service.
        let dns = ClusterDns::read(cluster).await?;
        if !self.zones.is_empty() {
            let config = read_deployed_config(cluster).await?;
            if dns.signpost_address.is_none() || !self.zones.iter().all(|zone| has_zone(&config, zone)) {
                progress.awaits_helm = true;
                return Ok(());
            }
        }
        match dns.change_for(&self.zones) {
            Ok(Some(change)) => dns.write(cluster, change).await,
            Ok(None) => Ok(()),
            // The plan has already told the user.
            Err(_) if self.expected.is_err() => Ok(()),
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

    /// Returns the change after which exactly `zones` are forwarded, or `None` if that is already so.
    fn change_for(&self, zones: &[String]) -> Result<Option<CorefileChange>, Obstacle> {
        let Some(corefile) = self.coredns["data"]["Corefile"].as_str() else {
            return if zones.is_empty() { Ok(None) } else { Err(Obstacle::NoCoreDns) };
        };
        self.check_zones_unused(zones)?;

        let (config_map, key) =
            if corefile.contains("custom/*.server") { (CUSTOM, "signpost.server") } else { (COREDNS, "Corefile") };
        let old = self.config_map(config_map)["data"][key].as_str().unwrap_or_default();
        let mut new = without_signpost_block(old);
        if !zones.is_empty() {
            if !new.is_empty() && !new.ends_with('\n') {
                new.push('\n');
            }
            let address = self.signpost_address.as_deref().unwrap_or_default();
            new += &signpost_block(zones, listening_port(corefile), address);
        }
        if new == old {
            return Ok(None);
        }
        // In a merge patch, null deletes the key.
        let value = if new.is_empty() { Value::Null } else { new.into() };
        Ok(Some(CorefileChange { config_map, patch: json!({"data": {key: value}}) }))
    }

    fn config_map(&self, name: &str) -> &Value {
        if name == CUSTOM { &self.custom } else { &self.coredns }
    }

    /// Checks that the user's own parts of both ConfigMaps name none of `zones`.
    fn check_zones_unused(&self, zones: &[String]) -> Result<(), Obstacle> {
        let files = [&self.coredns, &self.custom].into_iter().filter_map(|content| content["data"].as_object());
        for (_, text) in files.flatten() {
            let text = without_signpost_block(text.as_str().unwrap_or_default()).to_ascii_lowercase();
            for word in text.split(|character: char| !character.is_alphanumeric() && !"-._".contains(character)) {
                if zones.iter().any(|zone| zone == word.trim_end_matches('.')) {
                    return Err(Obstacle::ZoneInUse(word.to_owned()));
                }
            }
        }
        Ok(())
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

/// Returns the port of the block for the root zone, such as 8053 in `dns://.:8053 {`. Not all distributions use port 53.
fn listening_port(corefile: &str) -> u16 {
    for word in corefile.split([' ', '\n', '{']) {
        let without_scheme = word.rsplit('/').next().unwrap_or(word);
        if let Some(port) = without_scheme.strip_prefix(".:").and_then(|port| port.parse().ok()) {
            return port;
        }
    }
    53
}

/// Returns the server block that forwards `zones` to `address`, between its two marker lines.
fn signpost_block(zones: &[String], port: u16, address: &str) -> String {
    let names: String = zones.iter().map(|zone| format!("{zone}:{port} ")).collect();
    format!("{BEGIN}{names}{{\n    errors\n    cache 30\n    forward . {address}\n}}\n{END}")
}

fn without_signpost_block(corefile: &str) -> String {
    if let Some((before, rest)) = corefile.split_once(BEGIN)
        && let Some((_, after)) = rest.split_once(END)
    {
        return format!("{before}{after}");
    }
    corefile.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zones() -> [String; 1] {
        ["fed.example.com".to_owned()]
    }

    fn dns(coredns: Value) -> ClusterDns {
        ClusterDns { coredns, custom: Value::Null, signpost_address: Some("10.0.0.1".to_owned()) }
    }

    fn with_corefile(corefile: &str) -> ClusterDns {
        dns(json!({"data": {"Corefile": corefile}}))
    }

    #[test]
    fn the_block_has_the_port_of_the_server_and_can_be_removed() {
        let before = with_corefile("dns://.:8053 {\n}\nsub.fed.example.com:8053 {\n}\n");
        let after = dns(before.change_for(&zones()).unwrap().unwrap().patch);
        assert!(after.coredns.to_string().contains("\\nfed.example.com:8053 {"), "{}", after.coredns);
        assert_eq!(after.change_for(&zones()), Ok(None));
        assert_eq!(after.change_for(&[]), Ok(Some(CorefileChange { config_map: COREDNS, patch: before.coredns })));
    }

    #[test]
    fn zones_of_the_user_stay() {
        for corefile in ["fed.example.com:53 {", "a, dns://FED.example.com. {"] {
            assert!(with_corefile(corefile).change_for(&zones()).is_err(), "{corefile}");
            assert_eq!(with_corefile(corefile).change_for(&[]), Ok(None));
        }
    }
}
