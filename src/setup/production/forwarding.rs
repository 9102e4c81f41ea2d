//! Forwarding of zones by the CoreDNS of a cluster. Only the block that this module has written is changed.
//!
//! kube-dns is left to the user: on GKE, Cloud DNS may read the same ConfigMap, and cannot reach a clusterIP.

use serde_json::{Value, json};

use crate::setup::Cluster;
use crate::setup::accounts::KubeObject;

/// Lines around the own block in a Corefile.
const BEGIN: &str = "# begin of the block of `signpost init`\n";
const END: &str = "# end of the block of `signpost init`\n";

/// ConfigMaps in kube-system. Those that do not exist are null.
#[derive(Default)]
pub struct ClusterDns {
    coredns: Value,
    /// Additions for CoreDNS on AKS and k3s, which restore the Corefile after a change.
    custom: Value,
}

/// Name of a ConfigMap, and a JSON merge patch for it.
type Patch = (&'static str, Value);

impl ClusterDns {
    pub async fn read(cluster: &Cluster) -> Result<ClusterDns, String> {
        let read =
            async |name| cluster.get("v1", "ConfigMap", "kube-system", name).await.map(Option::unwrap_or_default);
        Ok(ClusterDns { coredns: read("coredns").await?, custom: read("coredns-custom").await? })
    }

    /// Returns the line for the plan, unless exactly `zones` are already forwarded to `address`.
    pub fn describe(&self, zones: &[String], address: &str) -> Option<String> {
        Some(match self.patch(zones, address).transpose()? {
            Ok((name, _)) if zones.is_empty() => format!("end the forwarding in the ConfigMap kube-system/{name}"),
            Ok((name, _)) => {
                format!("forward all of {} to Signpost in the ConfigMap kube-system/{name}", zones.join(", "))
            }
            Err(reason) => format!("leave the forwarding to you (docs/clients.md), because {reason}"),
        })
    }

    /// Makes the change that [`describe`](Self::describe) announces.
    pub async fn forward(&self, cluster: &Cluster, zones: &[String], address: &str) -> Result<(), String> {
        let Ok(Some((name, patch))) = self.patch(zones, address) else { return Ok(()) };
        match [&self.coredns, &self.custom].into_iter().find(|map| map["metadata"]["name"] == name) {
            Some(found) => cluster.patch(found, patch).await,
            None => {
                let metadata = json!({"name": name, "namespace": "kube-system"});
                let new = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": patch["data"]});
                KubeObject::new(new).create_in(cluster).await
            }
        }
    }

    /// Returns the change, `None` if none is needed, or the reason why it is not safe.
    fn patch(&self, zones: &[String], address: &str) -> Result<Option<Patch>, String> {
        let (name, map, key) = match self.coredns["data"]["Corefile"].as_str() {
            Some(corefile) if corefile.contains("custom/*.server") => {
                ("coredns-custom", &self.custom, "signpost.server")
            }
            Some(_) => ("coredns", &self.coredns, "Corefile"),
            None if zones.is_empty() => return Ok(None),
            None => return Err("kube-system has no ConfigMap coredns".to_owned()),
        };
        // CoreDNS does not start if two blocks have the same zone.
        for (_, text) in [&self.coredns, &self.custom].iter().filter_map(|map| map["data"].as_object()).flatten() {
            let text = without_own_block(text.as_str().unwrap_or_default()).to_ascii_lowercase();
            let mut words = text.split(|c: char| !c.is_alphanumeric() && !"-._".contains(c));
            if let Some(zone) = words.find(|word| zones.iter().any(|zone| zone == word.trim_end_matches('.'))) {
                return Err(format!("the configuration of CoreDNS already names {zone}"));
            }
        }
        let old = map["data"][key].as_str().unwrap_or_default();
        let mut new = without_own_block(old);
        if !zones.is_empty() {
            let separator = if new.is_empty() || new.ends_with('\n') { "" } else { "\n" };
            // Some distributions let CoreDNS listen on another port.
            let mut root = self.coredns["data"]["Corefile"].as_str().unwrap_or_default().split([' ', '\n', '{']);
            let port: u16 =
                root.find_map(|word| word.rsplit('/').next()?.strip_prefix(".:")?.parse().ok()).unwrap_or(53);
            let names: String = zones.iter().map(|zone| format!("{zone}:{port} ")).collect();
            new +=
                &format!("{separator}{BEGIN}{names}{{\n    errors\n    cache 30\n    forward . {address}\n}}\n{END}");
        }
        Ok((new != old).then(|| (name, json!({"data": {key: Some(new).filter(|text| !text.is_empty())}}))))
    }
}

fn without_own_block(corefile: &str) -> String {
    let parts = corefile.split_once(BEGIN).and_then(|(before, rest)| Some([before, rest.split_once(END)?.1]));
    parts.map_or_else(|| corefile.to_owned(), |parts| parts.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zones() -> [String; 1] {
        ["fed.example.com".to_owned()]
    }

    fn coredns(corefile: &str) -> ClusterDns {
        ClusterDns { coredns: json!({"data": {"Corefile": corefile}}), ..ClusterDns::default() }
    }

    #[test]
    fn the_block_has_the_port_of_the_server_and_can_be_removed() {
        let before = coredns("dns://.:8053 {\n}\nsub.fed.example.com:8053 {\n}\n");
        let after =
            ClusterDns { coredns: before.patch(&zones(), "10.0.0.1").unwrap().unwrap().1, ..ClusterDns::default() };
        assert!(after.coredns.to_string().contains("\\nfed.example.com:8053 {"), "{}", after.coredns);
        assert_eq!(after.patch(&zones(), "10.0.0.1"), Ok(None));
        assert_eq!(after.patch(&[], ""), Ok(Some(("coredns", before.coredns))));
    }

    #[test]
    fn zones_of_the_user_stay() {
        for corefile in ["fed.example.com:53 {", "a, dns://FED.example.com. {"] {
            assert!(coredns(corefile).patch(&zones(), "10.0.0.1").is_err(), "{corefile}");
            assert_eq!(coredns(corefile).patch(&[], ""), Ok(None));
        }
    }
}
