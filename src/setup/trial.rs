//! Configuration of the trial, `signpost serve --zone --hosts --context`. The trial only reads the clusters.

use serde_json::json;

use super::error::Error;
use super::options::{ContextSelection, ZoneSelection, check_complete};
use crate::config::ConfigOrigin;

/// Ranges in which load balancers of test clusters have their addresses (RFC 1918, RFC 6598, RFC 4193).
const PRIVATE_RANGES: [&str; 5] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"];

/// Returns the configuration of a trial. Only this machine reaches its listener, so it hides no address and no host name.
pub fn trial_config(zones: &ZoneSelection, contexts: &ContextSelection) -> Result<ConfigOrigin, Error> {
    check_complete(zones, contexts)?;

    let mut zone_entries = Vec::new();
    for zone in &zones.services {
        zone_entries.push(json!({"name": zone.to_string()}));
    }
    for zone in &zones.hosts {
        let claim = json!({"suffix": zone.to_string(), "namespaces": "all"});
        zone_entries.push(json!({"name": zone.to_string(), "schema": "hosts", "claims": [claim]}));
    }

    let file = contexts.kubeconfig.as_ref().map(|file| file.to_string_lossy());
    let mut cluster_entries = Vec::new();
    for choice in &contexts.named {
        cluster_entries.push(json!({
            "name": choice.name.as_str(),
            "kubeconfig": {"file": file, "context": choice.context},
            "ingressCidrs": PRIVATE_RANGES,
        }));
    }

    let config = json!({
        "zones": zone_entries,
        "clusters": cluster_entries,
        // TCP probes. With this quorum, no votes are written to the clusters.
        "health": {"quorum": "local"},
        "location": {"places": []},
    });
    Ok(ConfigOrigin::Options(config.to_string()))
}

#[cfg(test)]
mod tests {
    use signpost_core::settings::values::zone_name;

    use super::*;
    use crate::setup::ContextChoice;

    fn trial(zone: &str, contexts: &[&str]) -> Result<ConfigOrigin, Error> {
        let named = contexts.iter().map(|text| ContextChoice::parse(text).unwrap()).collect();
        let zones =
            ZoneSelection { services: vec![zone_name(zone).unwrap()], hosts: vec![zone_name("example.com").unwrap()] };
        trial_config(&zones, &ContextSelection { named, kubeconfig: None })
    }

    #[test]
    fn a_trial_probes_and_has_no_place_to_write() {
        let config = trial("fed.example.com", &["a", "x@b"]).unwrap().load().unwrap();
        assert_eq!((config.zones.len(), config.listeners[0].address.to_string().as_str()), (2, "127.0.0.1:8053"));
        assert!(config.health.is_some() && config.state_directory.is_none());
        assert!(config.clusters.iter().all(|cluster| cluster.directive_namespace.is_none()));
    }

    #[test]
    fn a_trial_needs_a_zone_and_distinct_clusters() {
        for (zone, contexts, expected) in [
            ("a.example", &[][..], "at least one context"),
            ("example.com", &["a"], "use a zone such as fed.example.com."),
            ("a.example", &["a", "b=a"], "the context a is given twice"),
            ("a.example", &["x@a", "y@a"], "--context NAME=y@a"),
        ] {
            let error = trial(zone, contexts).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
