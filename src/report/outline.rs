//! Part of a server's configuration that commands need if the server runs in a pod.

use serde_json::{Value, json};
use signpost_core::settings::{ClusterConfig, Config, ExportRule, Namespaces, ZoneConfig};

use super::status::schema_word;
use super::strings;

/// Returns the zones and clusters to which directives can apply, in the format of the configuration file. It refers to no
/// other file: each cluster has the user's context of the same name.
pub fn outline(config: &Config) -> Value {
    let zones = config.zones.iter().filter(|zone| zone.schema.has_services());
    let clusters = config.clusters.iter().filter(|cluster| cluster.source.is_api_server());
    json!({
        "zones": Vec::from_iter(zones.map(zone_outline)),
        "clusters": Vec::from_iter(clusters.map(cluster_outline)),
        "namespace": config.namespace.as_str(),
        "directives": config.clusters.iter().any(|cluster| cluster.directive_namespace.is_some()),
    })
}

fn zone_outline(zone: &ZoneConfig) -> Value {
    let domain = zone.domain.as_ref().map(ToString::to_string);
    json!({"name": zone.name.to_string(), "schema": schema_word(zone.schema), "domain": domain})
}

fn cluster_outline(cluster: &ClusterConfig) -> Value {
    let export = match cluster.export {
        ExportRule::LoadBalancer => "loadBalancer",
        ExportRule::Annotated => "annotated",
        ExportRule::ServiceExport => "serviceExport",
        ExportRule::All => "all",
        ExportRule::Nothing => "none",
    };
    let namespaces = match &cluster.namespaces {
        Namespaces::All => None,
        Namespaces::Only(names) => Some(strings(names)),
    };
    let name = cluster.name.as_str();
    json!({"name": name, "kubeconfig": {"context": name}, "export": export, "namespaces": namespaces})
}
