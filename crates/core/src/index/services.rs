//! Federated services, joined from the objects of all synced clusters: for given keys or for all services.

use super::backend::build_backend;
use super::cluster::ClusterRef;
use super::fixed::FixedClusters;
use super::hosts::HostRules;
use super::packed::{EntryKey, KeyedEntry, PREFETCH_BATCH, PackedEntry, sort_by_key};
use crate::memory::prefetch;
use crate::model::{ClusterBackend, FederatedKey, FederatedService, HostName, ServiceKey};
use crate::pacing::{paced, sorted_unique_paced};

/// Number of services ahead of the current one whose data the iteration prefetches into the CPU cache.
const PREFETCH_DISTANCE: usize = 24;

/// Calls `each` for each of `keys` with the service merged from the `visible` clusters, or `None` if none of them has it.
pub(super) fn join_keys<'k>(
    visible: &[ClusterRef<'_>],
    host_rules: &HostRules,
    keys: &'k [FederatedKey],
    mut each: impl FnMut(&'k FederatedKey, Option<&FederatedService>),
) {
    let mut joiner = ServiceJoiner::new(visible);
    let mut hashes = Vec::new();
    let mut prefetch = |keys: &[FederatedKey]| {
        hashes.clear();
        for key in keys.iter().filter_map(FederatedKey::as_service).map(EntryKey::new) {
            hashes.extend(visible.iter().map(|(_, state)| state.entries.hash(&key)));
        }
        hashes.iter().zip(visible.iter().cycle()).for_each(|(hash, (_, state))| state.entries.prefetch(*hash));
    };
    let mut next_batches = keys.chunks(PREFETCH_BATCH);
    next_batches.next().into_iter().for_each(&mut prefetch);
    for keys in keys.chunks(PREFETCH_BATCH) {
        next_batches.next().into_iter().for_each(&mut prefetch);
        for key in keys {
            let service_key = match key {
                FederatedKey::Service(service_key) => service_key,
                FederatedKey::Host(host) => {
                    each(key, host_rules.join(host, visible).as_ref());
                    continue;
                }
            };
            let entry_key = EntryKey::new(service_key);
            let entries = visible.iter().enumerate();
            let entries = entries.filter_map(|(index, (_, state))| Some((index, state.entries.get(&entry_key)?)));
            each(key, joiner.join(service_key, entries));
        }
    }
}

/// Services of a set of clusters, ready for iteration.
pub struct AllServices<'a> {
    clusters: Vec<ClusterRef<'a>>,
    /// Stored Services of all clusters with their EndpointSlices, ordered by key and then by cluster.
    entries: Vec<KeyedEntry<'a>>,
    /// Keys of services that have a ServiceImport or fixed addresses, but no Service object in any cluster, in ascending order
    /// without duplicates.
    imported: Vec<ServiceKey>,
    /// Host names that routes claim, in ascending order without duplicates.
    hosts: Vec<HostName>,
    host_rules: &'a HostRules,
    fixed: &'a FixedClusters,
}

impl<'a> AllServices<'a> {
    pub(super) fn new(
        clusters: Vec<ClusterRef<'a>>,
        host_rules: &'a HostRules,
        fixed: &'a FixedClusters,
    ) -> AllServices<'a> {
        // Reserved at once: growing copies a million entries several times and fragments the heap.
        let mut entries = Vec::with_capacity(clusters.iter().map(|(_, cluster)| cluster.counts().0).sum());
        for (index, (_, cluster)) in clusters.iter().enumerate() {
            entries.extend(cluster.entries_with_service().map(|entry| KeyedEntry::new(index, entry)));
        }
        sort_by_key(&mut entries);
        let has_no_service = |key: &&ServiceKey| !clusters.iter().any(|(_, cluster)| cluster.has_service(key));
        let imported = clusters.iter().flat_map(|(_, cluster)| cluster.imports.keys()).filter(has_no_service);
        let configured = fixed.names.iter().filter_map(FederatedKey::as_service).filter(has_no_service);
        let imported = sorted_unique_paced(imported.chain(configured).cloned().collect());
        let hosts = clusters.iter().flat_map(|(_, cluster)| cluster.hosts().names());
        let hosts =
            sorted_unique_paced(hosts.chain(fixed.names.iter().filter_map(FederatedKey::as_host).cloned()).collect());
        AllServices { clusters, entries, imported, hosts, host_rules, fixed }
    }

    /// Returns the number of services. This takes linear time.
    pub fn count(&self) -> usize {
        paced(self.entries.chunk_by(|one, other| one.cmp_key(other).is_eq())).count()
            + self.imported.len()
            + self.hosts.len()
    }

    /// Calls `each` with every service, in the order of their keys.
    pub fn for_each(self, mut each: impl FnMut(&FederatedService)) {
        let mut joiner = ServiceJoiner::new(&self.clusters);
        let mut complete = |key: FederatedKey, service: Option<&FederatedService>| {
            self.fixed.extend(&key, service).as_ref().or(service).into_iter().for_each(&mut each);
        };
        let ahead = |count| self.entries.iter().skip(count).map(|keyed| keyed.entry);
        let mut next = ahead(PREFETCH_DISTANCE);
        let mut later = ahead(2 * PREFETCH_DISTANCE);
        each_key(&self.entries, self.imported, |key, keyed| {
            // Entries in key order are scattered in memory. The pointer in an entry must be in the cache before
            // the bytes behind it can be prefetched.
            later.by_ref().take(keyed.len()).for_each(|entry| prefetch(entry));
            next.by_ref().take(keyed.len()).for_each(PackedEntry::prefetch);
            let entries = keyed.iter().map(|keyed| (usize::from(keyed.cluster), keyed.entry));
            let service = joiner.join(&key, entries);
            complete(key.into(), service);
        });
        paced(&self.hosts)
            .for_each(|host| complete(host.clone().into(), self.host_rules.join(host, &self.clusters).as_ref()));
    }

    /// Returns the keys in ascending order without duplicates.
    pub(super) fn keys(self) -> Vec<FederatedKey> {
        let mut keys = Vec::with_capacity(self.count());
        each_key(&self.entries, self.imported, |key, _| keys.push(key.into()));
        keys.extend(self.hosts.into_iter().map(FederatedKey::Host));
        keys
    }
}

/// Calls `each` with every service key in ascending order, and with the clusters' stored objects (entries) for that key.
/// Services that have only a ServiceImport have no entries.
fn each_key(
    entries: &[KeyedEntry<'_>],
    imported: Vec<ServiceKey>,
    mut each: impl FnMut(ServiceKey, &[KeyedEntry<'_>]),
) {
    let mut imported = imported.into_iter().peekable();
    for keyed in paced(entries.chunk_by(|one, other| one.cmp_key(other).is_eq())) {
        let key = keyed[0].service_key();
        while let Some(before) = imported.next_if(|imported| *imported < key) {
            each(before, &[]);
        }
        each(key, keyed);
    }
    imported.for_each(|key| each(key, &[]));
}

/// Builder that merges the clusters' objects into one `FederatedService` at a time, and reuses its buffers for the next.
struct ServiceJoiner<'a> {
    clusters: &'a [ClusterRef<'a>],
    /// True if any cluster has ServiceExports.
    has_exports: bool,
    /// True if any cluster has ServiceImports.
    has_imports: bool,
    /// Backends of previous services, whose buffers are reused.
    spare: Vec<ClusterBackend>,
    /// Result of the latest call of `join`: one service, merged from the objects of all clusters.
    service: Option<FederatedService>,
}

impl<'a> ServiceJoiner<'a> {
    fn new(clusters: &'a [ClusterRef<'a>]) -> ServiceJoiner<'a> {
        ServiceJoiner {
            clusters,
            has_exports: clusters.iter().any(|(_, state)| !state.exports.is_empty()),
            has_imports: clusters.iter().any(|(_, state)| !state.imports.is_empty()),
            spare: Vec::new(),
            service: None,
        }
    }

    /// Builds the federated service `key` from the clusters' stored objects (entries). Each entry comes with the index of
    /// its cluster, in ascending order. Returns `None` if no cluster has the service.
    fn join<'e>(
        &mut self,
        key: &ServiceKey,
        entries: impl Iterator<Item = (usize, &'e PackedEntry)>,
    ) -> Option<&FederatedService> {
        let ServiceJoiner { clusters, has_exports, has_imports, spare, service } = self;
        let service = service.get_or_insert_with(|| FederatedService::new(key.clone(), Vec::new()));
        service.key = key.clone().into();
        spare.append(&mut service.backends);
        for (index, entry) in entries {
            let (id, state) = clusters[index];
            let export_created_at = if *has_exports { state.exports.get(key).copied() } else { None };
            if let Some(mut backend) =
                build_backend(spare, id, &entry.read(), state.readiness_rules(key), export_created_at)
            {
                backend.exported |= state.policy.honor_service_exports && export_created_at.is_some();
                service.backends.push(backend);
            }
        }
        if *has_imports {
            let import_of = |(id, state): &ClusterRef<'_>| Some((*id, state.imports.get(key)?.clone()));
            service.imports.clear();
            service.imports.extend(clusters.iter().filter_map(import_of));
        }
        (!service.backends.is_empty() || !service.imports.is_empty()).then_some(service)
    }
}
