//! Choice among the backends that one cluster has for a host name, one for each of its gateways.
//!
//! A private gateway beside a public one is common. Each view therefore judges the cluster only by the gateways that have
//! an address for its clients. This happens after the host names of load balancers are resolved, because only their
//! addresses show whether they are private.

use std::net::IpAddr;

use super::IngressAddresses;
use super::judged::{JudgedAddresses, ProbeLookup};
use crate::ladder::{Facts, Pods};
use crate::model::{
    AnnotationOverrides, ClusterBackend, Exposure, Health, HostOrigin, ServiceBinding, prefer, sorted_unique,
};
use crate::settings::ClusterConfig;

/// Returns one backend per cluster for the clients inside clusters (`internal`) or outside. `backends` must be ordered by
/// cluster.
pub fn backends_in_view(
    backends: &[ClusterBackend],
    clusters: &[ClusterConfig],
    internal: bool,
    probes: &ProbeLookup<'_>,
) -> Vec<ClusterBackend> {
    let by_cluster = backends.chunk_by(|left, right| left.cluster == right.cluster);
    by_cluster.map(|backends| choose(backends, &clusters[backends[0].cluster.index()], internal, probes)).collect()
}

/// Returns the facts from the objects and probes of one cluster's `backends`, for the view in which they are worse.
pub fn cluster_facts(backends: &[ClusterBackend], clusters: &[ClusterConfig], probes: &ProbeLookup<'_>) -> Facts {
    let cluster = &clusters[backends[0].cluster.index()];
    let [outside, inside] = [false, true].map(|internal| {
        let chosen = choose(backends, cluster, internal, probes);
        let facts = Facts::of(&chosen);
        if chosen.exposure == Exposure::ClusterOnly {
            return if internal { facts.without_load_balancer() } else { facts };
        }
        let addresses = IngressAddresses::new(&chosen, cluster);
        let addresses = if internal { addresses.internal } else { addresses.external };
        JudgedAddresses::new(facts, &addresses, |address| probes(source_of(backends, &chosen, address), address)).facts
    });
    outside.of_both_views(inside)
}

/// Returns the one of a name's `backends` from which `chosen` has an address. `chosen` can be merged from several gateways,
/// which have their own probes.
pub(super) fn source_of<'b>(
    backends: &'b [ClusterBackend],
    chosen: &'b ClusterBackend,
    address: IpAddr,
) -> &'b ClusterBackend {
    // Only the backends of host names have an origin, and only these are merged.
    if chosen.origin.is_none() {
        return chosen;
    }
    let mut in_cluster = backends.iter().filter(|source| source.cluster == chosen.cluster);
    in_cluster.find(|source| source.ingress.contains(&address)).unwrap_or(chosen)
}

/// Chooses the best of one cluster's `backends` for a view. Equally good gateways are merged.
fn choose(
    backends: &[ClusterBackend],
    cluster: &ClusterConfig,
    internal: bool,
    probes: &ProbeLookup<'_>,
) -> ClusterBackend {
    let mut chosen: Vec<&ClusterBackend> = backends.iter().collect();
    prefer(&mut chosen, |backend| is_in_view(backend, cluster, internal));
    let grade = chosen.iter().map(|backend| backend.grade()).max();
    chosen.retain(|backend| Some(backend.grade()) == grade);
    prefer(&mut chosen, |backend| Facts::of(backend).pods == Pods::Ready);
    prefer(&mut chosen, |backend| !backend.is_below_minimum);

    // A name can move from a Service to a gateway without a gap.
    prefer(&mut chosen, |backend| backend.is_behind_gateway());
    if !chosen[0].is_behind_gateway() {
        prefer(&mut chosen, |backend| !backend.ingress.is_empty() || !backend.hostnames.is_empty());
        chosen.truncate(1);
    }

    if internal {
        // Clients inside clusters use private gateways while these work.
        prefer(&mut chosen, |backend| !is_in_view(backend, cluster, false) && !is_failing(backend, probes));
    } else {
        // An internal load balancer can have an address for external clients too, but its others must stay hidden.
        prefer(&mut chosen, |backend| !backend.is_internal);
    }
    chosen[1..].iter().fold(chosen[0].clone(), |merged, other| merge(merged, other))
}

/// Reports whether a backend has addresses, and none of them is up.
fn is_failing(backend: &ClusterBackend, probes: &ProbeLookup<'_>) -> bool {
    let best = backend.ingress.iter().map(|address| probes(backend, *address).health).min();
    best > Some(Health::Up)
}

/// Reports whether a backend has an address for the clients inside clusters (`internal`) or outside.
fn is_in_view(backend: &ClusterBackend, cluster: &ClusterConfig, internal: bool) -> bool {
    let addresses = IngressAddresses::new(backend, cluster);
    let is_unresolved = backend.ingress.is_empty() && !backend.hostnames.is_empty();
    if internal {
        !addresses.internal.is_empty() || is_unresolved || !backend.is_behind_gateway()
    } else if backend.exposure == Exposure::ClusterOnly {
        false
    } else {
        !addresses.external.is_empty() || is_unresolved && !backend.is_internal
    }
}

/// Adds the addresses of `other` to `merged`. Both are gateways of the same cluster with the same grade.
fn merge(mut merged: ClusterBackend, other: &ClusterBackend) -> ClusterBackend {
    merged.ingress = sorted_unique(merged.ingress.iter().chain(&other.ingress).copied());
    merged.hostnames = sorted_unique(merged.hostnames.iter().chain(&other.hostnames).cloned());
    merged.is_internal |= other.is_internal;
    merged.overrides = AnnotationOverrides::or(merged.overrides, other.overrides);
    // Clients may use the address of either gateway, so only the protocols of both count.
    merged.bindings = merged.bindings.iter().filter_map(|binding| common_binding(binding, &other.bindings)).collect();
    if let Some((origin, HostOrigin { routes, gateways, .. })) = merged.origin.as_mut().zip(other.origin.as_deref()) {
        origin.routes = sorted_unique(origin.routes.iter().chain(routes).cloned());
        origin.gateways = sorted_unique(origin.gateways.iter().chain(gateways).cloned());
    }
    merged
}

/// Returns `binding` with the protocols that it shares with the one of `others` that has the same scheme and port.
fn common_binding(binding: &ServiceBinding, others: &[ServiceBinding]) -> Option<ServiceBinding> {
    let same = others.iter().find(|other| other.scheme == binding.scheme && other.port == binding.port)?;
    Some(ServiceBinding { alpn: binding.alpn.intersection(same.alpn), ..binding.clone() })
}
