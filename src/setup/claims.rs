//! Zones for host names and their `claims`, as they follow from the routes that the clusters have now.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use signpost_core::dns::names::Name;
use signpost_core::model::{HostName, Label};

use super::text::domain;

/// Maximum number of zones that are proposed for host names. With more names, one zone for their domain is simpler.
const MAX_PROPOSED_ZONES: usize = 20;

/// Host names of routes, Ingresses and annotated Services, each with a namespace that uses it.
pub(super) type UsedHosts = BTreeSet<(HostName, Label)>;
/// Suffixes without their final dots, each with the namespaces that may use the names at and below it.
pub(super) type Claims = BTreeMap<String, BTreeSet<Label>>;

/// Proposes one zone for each used name beside the first zone for Services, such as shop.example.com beside
/// fed.example.com. Such a zone can be delegated without the other records of its domain.
pub(super) fn propose_host_zones(service_zones: &[Name], hosts: &UsedHosts) -> Vec<Name> {
    let Some(parent) = parent_domain(service_zones) else { return Vec::new() };
    let mut zones = BTreeSet::new();
    for name in hosts.iter().filter_map(|(host, _)| suffix_of(host)) {
        let mut ancestors = successors(Some(name), Name::parent);
        if let Some(zone) = ancestors.find(|ancestor| ancestor.parent().as_ref() == Some(&parent))
            && !service_zones.contains(&zone)
        {
            zones.insert(zone);
        }
    }
    if zones.len() > MAX_PROPOSED_ZONES { Vec::new() } else { zones.into_iter().collect() }
}

/// Returns the parent of the first zone. Returns `None` for a top-level domain, which also has the names of strangers.
pub(super) fn parent_domain(service_zones: &[Name]) -> Option<Name> {
    service_zones.first()?.parent().filter(|parent| parent.label_count() >= 2)
}

/// Returns the claims that reserve each used name for the namespaces that use it now. The result has one entry for each of
/// `host_zones`, without its final dot.
pub(super) fn claims_by_zone(
    host_zones: &[Name],
    service_zones: &[Name],
    hosts: &UsedHosts,
) -> BTreeMap<String, Claims> {
    let mut by_zone: BTreeMap<_, _> = host_zones.iter().map(|zone| (domain(zone), Claims::new())).collect();
    for (suffix, namespace) in needed_permissions(hosts) {
        // A name belongs to the innermost zone. If that is a zone for Services, the name gets no claim.
        let enclosing = host_zones.iter().chain(service_zones).filter(|zone| suffix.is_at_or_below(zone));
        let Some(zone) = enclosing.max_by_key(|zone| zone.label_count()) else { continue };
        if let Some(claims) = by_zone.get_mut(&domain(zone)) {
            claims.entry(domain(&suffix)).or_default().insert(namespace.clone());
        }
    }
    by_zone
}

/// Returns each suffix with each namespace that must be allowed to use it.
fn needed_permissions(hosts: &UsedHosts) -> Vec<(Name, &Label)> {
    let suffixes: Vec<Name> = hosts.iter().filter_map(|(host, _)| suffix_of(host)).collect();
    let mut permissions = Vec::new();
    for (host, namespace) in hosts {
        let Some(suffix) = suffix_of(host) else { continue };
        // A wildcard also answers for the names below it, so its namespace needs the permission for them.
        if host.wildcard_parent().is_some() {
            for covered in suffixes.iter().filter(|name| name.is_at_or_below(&suffix)) {
                permissions.push((covered.clone(), namespace));
            }
        }
        permissions.push((suffix, namespace));
    }
    permissions
}

/// Returns a host name without its wildcard label.
fn suffix_of(host: &HostName) -> Option<Name> {
    Name::parse(host.wildcard_parent().unwrap_or(host.as_str())).ok()
}
