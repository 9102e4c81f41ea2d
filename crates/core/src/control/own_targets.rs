//! Host names of load balancers that are in this server's own zones, such as the target `lb.example.com` of an Ingress.
//!
//! A DNS lookup of such a name would return to this server, and its result would depend on the resolver's location. The
//! name is therefore replaced by the addresses that the zone file or the clusters give it.

use std::collections::{BTreeMap, BTreeSet};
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
    targets: BTreeMap<FederatedKey, BTreeSet<FederatedKey>>,
}

impl TargetUsers {
    /// Replaces the services on which `user` depends.
    pub fn set(&mut self, user: &FederatedKey, targets: BTreeSet<FederatedKey>) {
        for target in self.targets.remove(user).unwrap_or_default() {
            if self.by_target.get_mut(&target).is_some_and(|users| users.remove(user) && users.is_empty()) {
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
    pub fn of(&self, changes: &IndexChanges) -> Vec<FederatedKey> {
        if self.by_target.is_empty() {
            return Vec::new();
        }
        if changes.gateways {
            return self.targets.keys().cloned().collect();
        }
        let changed =
            changes.services.iter().cloned().chain(changes.readiness.iter().map(|(key, _)| key.clone().into()));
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
        let mut pending = std::mem::take(&mut backend.hostnames);
        let mut followed = Vec::<Arc<str>>::new();
        let mut next = 0;
        while let Some(name) = pending.get(next).cloned() {
            next += 1;
            let Some(sources) = table.name_sources(&name) else {
                backend.hostnames.extend((!backend.hostnames.contains(&name)).then_some(name));
                continue;
            };
            if !followed.contains(&name) && followed.len() < MAX_FOLLOWED_NAMES {
                followed.push(name);
                pending.extend(follow(backend, sources, index, &mut targets));
            }
        }
        if let (Some(name), [], []) = (followed.first(), &backend.ingress[..], &backend.hostnames[..]) {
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
        let look_up = |key: &FederatedKey| index.service(key).map(|service| service.backends).unwrap_or_default();
        let mut found: Vec<&ClusterBackend> = targets.entry(key.clone()).or_insert_with_key(look_up).iter().collect();
        found.retain(|other| other.exported && cluster.is_none_or(|id| id == other.cluster));
        if found.is_empty() {
            continue;
        }
        found.retain(|other| other.exposure == Exposure::LoadBalancer);
        // Each cluster usually gives its own gateway the same name.
        prefer(&mut found, |other| other.cluster == backend.cluster);
        prefer(&mut found, |other| !other.is_internal);
        backend.is_internal |= found.iter().any(|other| other.is_internal);
        backend.ingress.extend(found.iter().flat_map(|other| &other.ingress));
        // Clients of a Service behind a gateway use the gateway's ports, unless that passes the Service's own port through.
        let own_port = backend.tcp_ports().next();
        if let Some((origin, gateway)) = backend.origin.as_mut().filter(|own| !own.is_behind_gateway).zip(found.first())
            && (!origin.web_ports.is_empty() || gateway.tcp_ports().all(|port| Some(port) != own_port))
        {
            origin.web_ports = gateway.web_ports();
        }
        // A Service is the gateway itself, whereas the pods behind a route's name are those of another application.
        if let Some(origin) = &mut backend.origin
            && !found.is_empty()
            && found.iter().all(|other| !other.ready && !other.is_behind_gateway())
        {
            (backend.ready, origin.has_endpoints) = (false, false);
            origin.unready.get_or_insert(Reason::UnreadyTarget { target: key.to_string() });
        }
        return found.iter().flat_map(|other| other.hostnames.iter().cloned()).collect();
    }
    Vec::new()
}
