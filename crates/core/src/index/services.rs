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
    // While one batch of keys is joined, the entries of the next batch are loaded into the CPU cache.
    let mut next_batches = keys.chunks(PREFETCH_BATCH);
    if let Some(batch) = next_batches.next() {
        prefetch_entries(visible, batch, &mut hashes);
    }
    for keys in keys.chunks(PREFETCH_BATCH) {
        if let Some(batch) = next_batches.next() {
            prefetch_entries(visible, batch, &mut hashes);
        }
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
            let entries =
                entries.filter_map(|(index, (_, state))| Some((index, state.services.entries.get(&entry_key)?)));
            each(key, joiner.join(service_key, entries));
        }
    }
}

/// Starts loading the entries of all `clusters` for `keys` into the CPU cache. `hashes` is a buffer that is reused.
fn prefetch_entries(clusters: &[ClusterRef<'_>], keys: &[FederatedKey], hashes: &mut Vec<u64>) {
    hashes.clear();
    for key in keys.iter().filter_map(FederatedKey::as_service).map(EntryKey::new) {
        hashes.extend(clusters.iter().map(|(_, cluster)| cluster.services.entries.hash(&key)));
    }
    // The hashes are computed first, so that the processor loads many entries at the same time in this tight loop.
    for (hash, (_, cluster)) in hashes.iter().zip(clusters.iter().cycle()) {
        cluster.services.entries.prefetch(*hash);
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
        let mut entries =
            Vec::with_capacity(clusters.iter().map(|(_, cluster)| cluster.services.service_count()).sum());
        for (index, (_, cluster)) in clusters.iter().enumerate() {
            entries.extend(cluster.services.entries_with_service().map(|entry| KeyedEntry::new(index, entry)));
        }
        sort_by_key(&mut entries);

        let imported = clusters.iter().flat_map(|(_, cluster)| cluster.imports.keys());
        let configured = fixed.names.iter().filter_map(FederatedKey::as_service);
        let without_service = imported
            .chain(configured)
            .filter(|key| !clusters.iter().any(|(_, cluster)| cluster.services.has_service(key)));
        let imported = sorted_unique_paced(without_service.cloned().collect());

        let claimed = clusters.iter().flat_map(|(_, cluster)| cluster.hosts().names());
        let configured = fixed.names.iter().filter_map(FederatedKey::as_host).cloned();
        let hosts = sorted_unique_paced(claimed.chain(configured).collect());
        AllServices { clusters, entries, imported, hosts, host_rules, fixed }
    }

    /// Returns the number of services. This takes linear time.
    pub fn count(&self) -> usize {
        group_by_key(&self.entries).count() + self.imported.len() + self.hosts.len()
    }

    /// Calls `each` with every service, in the order of their keys.
    pub fn for_each(self, mut each: impl FnMut(&FederatedService)) {
        let mut joiner = ServiceJoiner::new(&self.clusters);
        let mut next = self.entries.iter().skip(PREFETCH_DISTANCE);
        let mut later = self.entries.iter().skip(2 * PREFETCH_DISTANCE);
        each_key(&self.entries, self.imported, |key, group| {
            // Entries in key order are scattered in memory. The pointer in an entry must be in the cache before
            // the bytes behind it can be prefetched.
            for keyed in later.by_ref().take(group.len()) {
                prefetch(keyed.entry);
            }
            for keyed in next.by_ref().take(group.len()) {
                keyed.entry.prefetch();
            }

            let entries = group.iter().map(|keyed| (usize::from(keyed.cluster), keyed.entry));
            let joined = joiner.join(&key, entries);
            let extended = self.fixed.extend(&key.into(), joined);
            if let Some(service) = extended.as_ref().or(joined) {
                each(service);
            }
        });
        for host in paced(&self.hosts) {
            let joined = self.host_rules.join(host, &self.clusters);
            let extended = self.fixed.extend(&host.clone().into(), joined.as_ref());
            if let Some(service) = extended.as_ref().or(joined.as_ref()) {
                each(service);
            }
        }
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
    for group in group_by_key(entries) {
        let key = group[0].service_key();
        while let Some(before) = imported.next_if(|imported| *imported < key) {
            each(before, &[]);
        }
        each(key, group);
    }
    for key in imported {
        each(key, &[]);
    }
}

/// Splits sorted `entries` into groups with the same service key.
fn group_by_key<'s, 'a>(entries: &'s [KeyedEntry<'a>]) -> impl Iterator<Item = &'s [KeyedEntry<'a>]> {
    paced(entries.chunk_by(|a, b| a.cmp_key(b).is_eq()))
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
                build_backend(spare, id, &entry.read(), state.services.readiness_rules(key), export_created_at)
            {
                backend.exported |= state.policy.honor_service_exports && export_created_at.is_some();
                service.backends.push(backend);
            }
        }
        if *has_imports {
            service.imports.clear();
            for (id, state) in clusters.iter() {
                if let Some(import) = state.imports.get(key) {
                    service.imports.push((*id, import.clone()));
                }
            }
        }
        (!service.backends.is_empty() || !service.imports.is_empty()).then_some(service)
    }
}
