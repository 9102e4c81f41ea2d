//! Host names of load balancers that are in this server's own zones, such as the target `lb.example.com` of an Ingress.
//!
//! A DNS lookup of such a name would return to this server, and its result would depend on the resolver's location. The
//! name is therefore replaced by the addresses that the zone file or the clusters give it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::index::{Index, IndexChanges};
use crate::model::{ClusterBackend, Exposure, FederatedKey, FederatedService, Note, Reason, prefer, sorted_unique};
use crate::pacing::paced;
use crate::table::{NameSource, Publisher};

/// Maximum number of names in the own zones that are followed for one backend. It bounds chains of targets.
const MAX_FOLLOWED_NAMES: usize = 16;

/// Services that take their addresses from other services, so that they have to be compiled when those change.
#[derive(Default)]
pub(super) struct TargetUsers {
    /// Services that depend on each service, directly or through a chain.
    by_target: BTreeMap<FederatedKey, BTreeSet<FederatedKey>>,
    /// Reverse of `by_target`: the services on which each service depends.
    targets: BTreeMap<FederatedKey, BTreeSet<FederatedKey>>,
}

impl TargetUsers {
    /// Replaces the services on which `user` depends.
    pub fn set(&mut self, user: &FederatedKey, targets: BTreeSet<FederatedKey>) {
        for target in self.targets.remove(user).unwrap_or_default() {
            let Some(users) = self.by_target.get_mut(&target) else { continue };
            users.remove(user);
            if users.is_empty() {
                self.by_target.remove(&target);
            }
        }
        for target in &targets {
            self.by_target.entry(target.clone()).or_default().insert(user.clone());
        }
        if !targets.is_empty() {
            self.targets.insert(user.clone(), targets);
        }
    }

    /// Returns the services that depend on a service that `changes` names, in ascending order.
    pub fn affected_by(&self, changes: &IndexChanges) -> Vec<FederatedKey> {
        if self.by_target.is_empty() {
            return Vec::new();
        }
        // The changes do not list the names of a gateway with many routes, so any target may have changed.
        if changes.gateways {
            return self.targets.keys().cloned().collect();
        }
        let with_new_readiness = changes.readiness.iter().map(|(key, _)| FederatedKey::Service(key.clone()));
        let changed = changes.services.iter().cloned().chain(with_new_readiness);
        sorted_unique(paced(changed).filter_map(|key| self.by_target.get(&key)).flatten().cloned())
    }
}

/// Replaces the load balancer host names of `service` that are in the own zones by their addresses, or by the foreign host
/// names that they stand for. Returns the services on which the result depends, even if they do not exist.
pub(super) fn replace_own_targets(
    service: &mut FederatedService,
    index: &Index,
    table: &Publisher,
) -> BTreeSet<FederatedKey> {
    let mut targets = BTreeMap::new();
    for backend in &mut service.backends {
        let mut pending = VecDeque::from(std::mem::take(&mut backend.hostnames));
        let mut followed = Vec::<Arc<str>>::new();
        while let Some(name) = pending.pop_front() {
            let Some(sources) = table.name_sources(&name) else {
                // Another server is responsible for the name, so it stays and is resolved with a DNS lookup.
                if !backend.hostnames.contains(&name) {
                    backend.hostnames.push(name);
                }
                continue;
            };
            if !followed.contains(&name) && followed.len() < MAX_FOLLOWED_NAMES {
                followed.push(name);
                pending.extend(follow(backend, sources, index, &mut targets));
            }
        }
        if let Some(name) = followed.first()
            && backend.ingress.is_empty()
            && backend.hostnames.is_empty()
        {
            service.notes.push(Note::in_cluster(backend.cluster, Reason::EmptyTarget { name: name.to_string() }));
        }
    }
    targets.into_keys().collect()
}

/// Adds to `backend` the addresses of the first of `sources` that exists. Returns the host names that this source has.
/// `targets` collects the services that were looked up, with their backends.
fn follow(
    backend: &mut ClusterBackend,
    sources: Vec<NameSource>,
    index: &Index,
    targets: &mut BTreeMap<FederatedKey, Vec<ClusterBackend>>,
) -> Vec<Arc<str>> {
    for source in sources {
        let (key, cluster) = match source {
            NameSource::Static { addresses, alias } => {
                backend.ingress.extend(addresses);
                return alias.into_iter().collect();
            }
            NameSource::Generated { key, cluster } => (key, cluster),
        };
        let candidates = targets
            .entry(key.clone())
            .or_insert_with(|| index.service(&key).map(|service| service.backends).unwrap_or_default());
        let mut found: Vec<&ClusterBackend> = candidates.iter().collect();
        found.retain(|target| target.exported && cluster.is_none_or(|id| id == target.cluster));
        if found.is_empty() {
            continue;
        }

        found.retain(|target| target.exposure == Exposure::LoadBalancer);
        // Each cluster usually gives its own gateway the same name.
        prefer(&mut found, |target| target.cluster == backend.cluster);
        prefer(&mut found, |target| !target.is_internal);
        inherit_from_targets(backend, &key, &found);
        return found.iter().flat_map(|target| target.hostnames.iter().cloned()).collect();
    }
    Vec::new()
}

/// Gives `backend` the addresses of `targets`, which are backends of the service `key`. The backend of a host name also
/// gets their web ports, and becomes unready if they are unready gateways.
fn inherit_from_targets(backend: &mut ClusterBackend, key: &FederatedKey, targets: &[&ClusterBackend]) {
    backend.is_internal |= targets.iter().any(|target| target.is_internal);
    backend.ingress.extend(targets.iter().flat_map(|target| &target.ingress));

    let service_port = backend.tcp_ports().next();
    let Some(origin) = &mut backend.origin else { return };
    let Some(gateway) = targets.first() else { return };
    // Clients of a Service behind a gateway use the gateway's ports, unless that passes the Service's own port through.
    let passes_port_through = origin.web_ports.is_empty() && gateway.tcp_ports().any(|port| Some(port) == service_port);
    if !origin.is_behind_gateway && !passes_port_through {
        origin.web_ports = gateway.web_ports();
    }

    // Only a target that is a Service is the gateway itself. The pods behind a route's name belong to another
    // application.
    if targets.iter().all(|target| !target.ready && !target.is_behind_gateway()) {
        backend.ready = false;
        origin.has_endpoints = false;
        origin.unready.get_or_insert(Reason::UnreadyTarget { target: key.to_string() });
    }
}
