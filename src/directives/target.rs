//! Checks of a directive's target, with errors that name what exists instead.

use signpost_core::index::{Object, ObjectKind};
use signpost_core::model::{HostName, ServiceKey};
use signpost_core::settings::{ClusterConfig, Config, ExportRule, Namespaces};

use super::store::DirectiveStore;
use crate::report::directives::{ClusterDirectives, DirectiveStatus, ServiceTarget};
use crate::report::services::lists_services;
use crate::source::dispatch;

/// Maximum number of existing names that an error about an unknown one lists.
const MAX_LISTED_NAMES: usize = 10;

/// Checks that the cluster exports the service. `found` is what the running server knows about the service.
pub fn check_service(
    config: &Config,
    cluster: &ClusterConfig,
    store: &DirectiveStore,
    service: &ServiceKey,
    found: &ServiceTarget,
) -> Result<(), String> {
    let ServiceTarget { exported_by, alternatives, .. } = found;
    if exported_by.iter().any(|name| name == cluster.name.as_str()) {
        return Ok(());
    }
    if !lists_services(config) {
        let name = &cluster.name;
        return Err(format!("no host name in {name} has {service} as its only backend Service: use {name}/HOST"));
    }

    let name = &cluster.name;
    if has_service(config, cluster, store, service) {
        return Err(format!(
            "{name} has the Service {service}, but does not export it: {}",
            export_rule(cluster, service)
        ));
    }
    if !exported_by.is_empty() {
        let others = nearest_names(name.as_str(), exported_by);
        return Err(format!("{name} exports no Service {service}, only {others}"));
    }
    let others = nearest_names(&service.to_string(), alternatives);
    Err(match alternatives.first() {
        None => "no cluster exports any Service".to_owned(),
        Some(first) if first.contains('/') => format!("no cluster exports a Service {service}, only {others}"),
        Some(_) => {
            let others = nearest_names(service.namespace.as_str(), alternatives);
            format!("no cluster exports a Service in the namespace {}, only in {others}", service.namespace)
        }
    })
}

/// Reports whether the cluster has the Service, regardless of its rules for exports.
fn has_service(config: &Config, cluster: &ClusterConfig, store: &DirectiveStore, service: &ServiceKey) -> bool {
    let unrestricted = ClusterConfig { export: ExportRule::All, namespaces: Namespaces::All, ..cluster.clone() };
    let Some(contents) = dispatch::read_once(&unrestricted, &config.limits) else {
        return store.shows_service(service);
    };
    contents
        .of_kind(ObjectKind::Service)
        .iter()
        .any(|object| matches!(object, Object::Service(found) if found.key == *service))
}

/// Checks that the cluster serves the host name. `found` is what the running server knows about the name.
pub fn check_host(
    config: &Config,
    cluster: &ClusterConfig,
    host: &HostName,
    found: &ServiceTarget,
) -> Result<(), String> {
    let ServiceTarget { exported_by, alternatives, ignored_claims, .. } = found;
    let name = &cluster.name;
    if exported_by.iter().any(|exporter| exporter == name.as_str()) {
        return Ok(());
    }
    let wildcards =
        alternatives.iter().filter(|served| HostName::parse(served).is_ok_and(|served| served.covers(host)));
    Err(if let Some(claim) = ignored_claims.first() {
        format!("{name} does not serve {host}: {claim}")
    } else if config.host_zone(host).is_none() {
        format!("{host} is in no zone with the schema `hosts`; for a service, use {name}/NAMESPACE/SERVICE")
    } else if !exported_by.is_empty() {
        format!("{name} does not serve {host}, only {}", nearest_names(name.as_str(), exported_by))
    } else if let Some(wildcard) = wildcards.max_by_key(|wildcard| wildcard.len()) {
        format!(
            "no route has the host name {host}, only the wildcard {wildcard}: use '{name}/{wildcard}' for all its names"
        )
    } else if alternatives.is_empty() {
        "no cluster serves any host name".to_owned()
    } else {
        format!("no cluster serves {host}, only {}", nearest_names(host.as_str(), alternatives))
    })
}

/// Describes the rule by which the cluster does not export an existing Service.
fn export_rule(cluster: &ClusterConfig, service: &ServiceKey) -> String {
    if !cluster.namespaces.allows(service.namespace.as_str()) {
        return format!("the key `namespaces` of the cluster excludes {}", service.namespace);
    }
    match cluster.export {
        ExportRule::LoadBalancer => "its type is not LoadBalancer, which the setting `export: loadBalancer` requires",
        ExportRule::Annotated => {
            "it lacks the annotation signpost.dev/export: \"true\", which the setting `export: annotated` requires"
        }
        ExportRule::ServiceExport => "it has no ServiceExport, which the setting `export: serviceExport` requires",
        ExportRule::All => "`signpost explain` shows the reason",
        ExportRule::Nothing => "export: none",
    }
    .to_owned()
}

/// Lists the names that resemble `written` most, or all if they are few.
pub fn nearest_names(written: &str, names: &[String]) -> String {
    let mut sorted: Vec<&str> = names.iter().map(String::as_str).collect();
    sorted.sort_by_cached_key(|name| (strsim::osa_distance(written, name), *name));
    let hidden = sorted.len().saturating_sub(MAX_LISTED_NAMES);
    sorted.truncate(MAX_LISTED_NAMES);
    let more = if hidden > 0 { format!(" and {hidden} more") } else { String::new() };
    format!("{}{more}", sorted.join(", "))
}

/// Returns the end of a "no such directive" error: a list of what the existing directives (such as drains) apply to.
pub fn other_targets(known: ClusterDirectives) -> String {
    let mut targets = Vec::new();
    for directive in known.directives {
        let DirectiveStatus { cluster, service, .. } = directive.status;
        targets.push(match service {
            Some(service) => format!("{cluster}/{service}"),
            None => cluster,
        });
    }
    if targets.is_empty() { String::new() } else { format!(", only for {}", nearest_names("", &targets)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_similar_names_come_first() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(nearest_names("crat", &names(&["blog", "cart", "cat"])), "cart, cat, blog");
        let many: Vec<String> = (0..30).map(|n| format!("s{n:02}")).collect();
        assert_eq!(nearest_names("s17", &many), "s17, s07, s10, s11, s12, s13, s14, s15, s16, s18 and 20 more");
    }
}
