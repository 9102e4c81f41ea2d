//! Index of the Kubernetes objects of all clusters. It determines which federated services change when a
//! cluster's objects change.

use std::mem;

use cluster::{ClusterChanges, ClusterObjects, ClusterRef};
use fixed::FixedClusters;
use hosts::HostRules;
use packed::PackedEntry;

pub use self::kind::{
    ACME_LABEL, ApiGroup, DIRECTIVE_LABEL, IndexedKind, KindSelector, KindSpec, ObjectKind, Requirement, Store,
    VOTE_LABEL,
};
pub use self::object::{CLUSTER_LOAD_NAME, LIST_FACTOR, Object, ObjectKey, Update};
use crate::model::{
    ClusterId, FederatedKey, FederatedService, HostName, Moment, Reason, ServiceExport, ServiceImport, ServiceKey,
};
use crate::pacing::sorted_unique_paced;
use crate::settings::Config;

mod backend;
mod cluster;
mod fixed;
mod grace;
mod hosts;
mod journal;
mod kind;
mod losses;
mod mcs_objects;
mod object;
mod packed;
mod readiness_losses;
mod services;
mod stored;
#[cfg(test)]
pub(crate) mod tests;

pub use cluster::{ClusterPolicy, LimitExceeded, MAX_SLICES, ServiceObjects, SlicePolicy, Workload};
pub use hosts::AnnotationSources;
pub use losses::LossGuard;
pub use services::AllServices;

/// Kubernetes objects of all clusters. They are stored per cluster and joined to federated services on
/// request.
///
/// A cluster is *synced* when every stored kind of its objects has been listed once. Until then, its objects
/// are stored but not visible, because Services without their EndpointSlices would lead to wrong answers.
pub struct Index {
    /// Seed of the hash tables in which each cluster's objects are stored.
    seed: u64,
    /// Clusters by [`ClusterId`]. The ids must come from the configuration for which this index was made.
    clusters: Vec<ClusterObjects>,
    /// Maximum number of objects of one kind in one cluster.
    max_objects: usize,
    host_rules: HostRules,
    fixed: FixedClusters,
}

/// Postponed mass deletion of objects of one kind in one cluster. The objects stay in the index until a later list from the
/// API server confirms that they are gone. See [`losses`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldDeletions {
    pub cluster: ClusterId,
    pub kind: ObjectKind,
    /// Number of objects that stay in the index despite their deletion.
    pub count: usize,
    /// Time at which to list the objects again. Usually, that list can confirm all these deletions.
    pub relist_at: Moment,
}

impl Index {
    /// Returns an empty index. `policies` contains one policy per cluster in the order of their ids.
    pub fn new<P: Into<ClusterPolicy>>(policies: Vec<P>) -> Index {
        let clusters = policies.into_iter().map(|policy| ClusterObjects::new(policy.into(), 0)).collect();
        Index {
            seed: 0,
            clusters,
            max_objects: usize::MAX,
            host_rules: HostRules::default(),
            fixed: FixedClusters::default(),
        }
    }

    /// Returns an empty index with this seed for its hashes. A random seed prevents attackers from choosing
    /// service names whose hashes collide.
    pub fn with_hash_seed(self, seed: u64) -> Index {
        let mut clusters = Vec::with_capacity(self.clusters.len());
        for cluster in &self.clusters {
            let mut renewed = ClusterObjects::new(cluster.policy, seed);
            renewed.services.limits.max_endpoints = cluster.services.limits.max_endpoints;
            clusters.push(renewed);
        }
        Index { seed, clusters, ..self }
    }

    /// Sets the rules that decide which host names an Ingress or route may publish, and in which zones. They come from
    /// `config`. Call this if any cluster's policy has [`needs_hosts`](ClusterPolicy::needs_hosts).
    pub fn with_host_rules(self, config: &Config) -> Index {
        Index { host_rules: HostRules::new(config), ..self }
    }

    /// Adds the clusters with `addresses` in `config` to the names whose orders list them.
    pub fn with_fixed_clusters(self, config: &Config) -> Index {
        Index { fixed: FixedClusters::new(config), ..self }
    }

    /// Limits the objects of one kind in one cluster. Further ones are ignored.
    pub fn with_max_objects(self, limit: u32) -> Index {
        Index { max_objects: limit as usize, ..self }
    }

    /// Limits the number of endpoints of one service in one cluster.
    pub fn with_max_endpoints(mut self, limit: u32) -> Index {
        for cluster in &mut self.clusters {
            cluster.services.limits.max_endpoints = limit as usize;
        }
        self
    }

    /// Moves the cluster `old` of the index `from` into this index as cluster `id`, for example after a configuration
    /// change. Its objects, sync state, timers and postponed deletions move, but the policy of this index applies. The
    /// caller must rebuild the cluster's services, because the id and the policy can differ.
    pub fn adopt(&mut self, id: ClusterId, from: &mut Index, old: ClusterId) {
        let policy = self.clusters[id.index()].policy;
        let source = &mut from.clusters[old.index()];
        let emptied = ClusterObjects::new(source.policy, from.seed);
        let mut adopted = mem::replace(source, emptied);
        adopted.set_policy(policy);
        adopted.services.limits.max_endpoints = self.clusters[id.index()].services.limits.max_endpoints;
        self.clusters[id.index()] = adopted;
    }

    /// Removes the endpoints that exceed the limit per service, after the limit was lowered. The caller must rebuild
    /// the cluster's services.
    pub fn remove_excess_endpoints(&mut self, cluster: ClusterId, now: Moment) {
        self.clusters[cluster.index()].remove_excess_endpoints(now);
    }

    /// Applies a change of a cluster's objects, and returns the affected services. The time needed grows with the size of
    /// the object and of its service's EndpointSlices; for a complete list, with the sum over all objects.
    pub fn apply(&mut self, cluster: ClusterId, mut update: Update, now: Moment) -> IndexChanges {
        let state = &mut self.clusters[cluster.index()];
        let object_limit = state.limit_objects(&mut update, self.max_objects).map(|limit| (cluster, limit));
        // A single object over the limit is ignored. A list was only shortened.
        if object_limit.is_some() && matches!(update, Update::Apply(_)) {
            return IndexChanges { limit_exceeded: object_limit, ..IndexChanges::default() };
        }
        let was_synced = state.is_synced();
        let ClusterChanges { services, readiness, limit_exceeded } = state.apply(update, now);
        let limit_exceeded = object_limit.or(limit_exceeded.map(|limit_exceeded| (cluster, limit_exceeded)));
        let gateways = state.take_changed_gateways();
        if !was_synced && state.is_synced() {
            // All services of the cluster become visible at once.
            let services = AllServices::new(vec![(cluster, state)], &self.host_rules, &self.fixed).keys();
            IndexChanges { services, synced: Some(cluster), limit_exceeded, ..IndexChanges::default() }
        } else {
            IndexChanges { services, readiness, gateways, synced: None, limit_exceeded }
        }
    }

    /// Ends the expired grace periods, in which services keep their readiness or addresses. Returns the affected services.
    pub fn tick(&mut self, now: Moment) -> IndexChanges {
        let services = self.clusters.iter_mut().flat_map(|cluster| cluster.tick(now)).collect();
        let mut gateways = false;
        for cluster in &mut self.clusters {
            gateways |= cluster.take_changed_gateways();
        }
        IndexChanges { services: sorted_unique_paced(services), gateways, ..IndexChanges::default() }
    }

    /// Returns the time at which [`Index::tick`] has to be called next.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.clusters.iter().filter_map(ClusterObjects::next_deadline).min()
    }

    /// Returns the service with the backends of all synced clusters; `None` if no cluster has it.
    pub fn service(&self, key: &FederatedKey) -> Option<FederatedService> {
        let mut found = None;
        self.services(std::slice::from_ref(key), |_, service| found = service.cloned());
        found
    }

    /// Calls `each` with the result of [`Index::service`] for each key. This is much faster than single
    /// calls, because it reuses buffers and prefetches the next entries.
    pub fn services<'k>(
        &self,
        keys: &'k [FederatedKey],
        mut each: impl FnMut(&'k FederatedKey, Option<&FederatedService>),
    ) {
        services::join_keys(&self.visible(), &self.host_rules, keys, |key, service| {
            let extended = self.fixed.extend(key, service);
            each(key, extended.as_ref().or(service));
        });
    }

    /// Returns all federated services in one pass. This is faster than looking up each of them by its key.
    pub fn all_services(&self) -> AllServices<'_> {
        AllServices::new(self.visible(), &self.host_rules, &self.fixed)
    }

    /// Returns the keys of the services and host names in all synced clusters, in ascending order without duplicates.
    pub fn keys(&self) -> Vec<FederatedKey> {
        self.all_services().keys()
    }

    /// Returns the mass deletions that are postponed until a new list confirms them, per cluster and kind of object.
    pub fn held_deletions(&self) -> Vec<HeldDeletions> {
        let mut all = Vec::new();
        for (cluster, state) in self.numbered() {
            for kind in ObjectKind::ALL {
                if let Some((count, relist_at)) = state.held(kind) {
                    all.push(HeldDeletions { cluster, kind, count, relist_at });
                }
            }
        }
        all
    }

    /// Returns the number of a cluster's unready services that are still served as ready. It is 0 unless most of the
    /// cluster's services became unready at once, which suggests a control plane fault. See [`readiness_losses`].
    pub fn held_readiness(&self, cluster: ClusterId) -> usize {
        self.clusters[cluster.index()].services.held_readiness()
    }

    /// Returns the size limits that a cluster exceeds, so that some of its objects or endpoints are ignored. A limit is no
    /// longer returned after a complete list of the objects stays within it.
    pub fn exceeded_limits(&self, cluster: ClusterId) -> impl Iterator<Item = LimitExceeded> {
        self.clusters[cluster.index()].exceeded_limits()
    }

    /// Reports whether the cluster's objects are visible, because each needed kind has been listed.
    pub fn is_synced(&self, cluster: ClusterId) -> bool {
        self.clusters[cluster.index()].is_synced()
    }

    /// Returns all keys for which a cluster has a Service or EndpointSlices, in no particular order.
    pub fn stored_keys(&self, cluster: ClusterId) -> Vec<ServiceKey> {
        self.clusters[cluster.index()].services.entries.iter().map(PackedEntry::service_key).collect()
    }

    /// Returns the keys of a cluster's Services in no particular order.
    pub fn services_in(&self, cluster: ClusterId) -> Vec<ServiceKey> {
        self.clusters[cluster.index()].services.service_keys().collect()
    }

    /// Returns the Service and EndpointSlices that a cluster has for a service key.
    pub fn service_objects(&self, cluster: ClusterId, key: &ServiceKey) -> Option<ServiceObjects> {
        self.clusters[cluster.index()].service_objects(key)
    }

    /// Returns what the load of a cluster's Service depends on; `None` unless the Service exists and a name needs it.
    pub fn workload(&self, cluster: ClusterId, key: &ServiceKey) -> Option<Workload> {
        self.clusters[cluster.index()].workload(key)
    }

    /// Returns the objects of a cluster whose annotations concern a service or host name.
    pub fn annotation_sources(&self, cluster: ClusterId, key: &FederatedKey) -> AnnotationSources {
        match key {
            FederatedKey::Host(host) => {
                AnnotationSources::of_host(host, &self.host_rules, (cluster, &self.clusters[cluster.index()]))
            }
            FederatedKey::Service(key) => {
                let kinds = [ObjectKind::Service, ObjectKind::ServiceExport, ObjectKind::ServiceImport];
                AnnotationSources { objects: kinds.map(|kind| (kind, key.into())).into(), ..Default::default() }
            }
        }
    }

    /// Returns the ServiceExports of a cluster in no particular order.
    pub fn exports(&self, cluster: ClusterId) -> impl Iterator<Item = ServiceExport> {
        let exports = self.clusters[cluster.index()].exports.iter();
        exports.map(|(key, created_at)| ServiceExport { key: key.clone(), created_at: *created_at })
    }

    /// Returns the ServiceImports of a cluster in no particular order.
    pub fn imports(&self, cluster: ClusterId) -> impl Iterator<Item = ServiceImport> {
        self.clusters[cluster.index()].imports.iter().map(|(_, import)| (**import).clone())
    }

    /// Returns the number of a cluster's stored objects of a kind.
    pub fn count(&self, cluster: ClusterId, kind: ObjectKind) -> usize {
        self.clusters[cluster.index()].count(kind)
    }

    /// Reports whether a cluster has a stored object with this key, also one whose deletion is postponed.
    pub fn contains(&self, cluster: ClusterId, kind: ObjectKind, key: &ObjectKey) -> bool {
        self.clusters[cluster.index()].contains_key(kind, key)
    }

    /// Reports whether a cluster has objects that ask to publish host names: routes, Ingresses or annotated Services.
    pub fn has_routes(&self, cluster: ClusterId) -> bool {
        self.clusters[cluster.index()].hosts().has_routes()
    }

    /// Returns notes on the Gateways of a synced cluster that are refused, or whose Services were not found.
    pub fn gateway_notes(&self, cluster: ClusterId) -> Vec<Reason> {
        if self.is_synced(cluster) { hosts::gateway_notes(&self.clusters[cluster.index()]) } else { Vec::new() }
    }

    /// Returns the keys of a cluster's objects of `kind`, in no particular order.
    pub fn object_keys(&self, cluster: ClusterId, kind: ObjectKind) -> Vec<ObjectKey> {
        self.clusters[cluster.index()].object_keys(kind)
    }

    /// Returns an object in the form for peers; `None` if it does not exist, or if no name needs it. Services carry their
    /// readiness, so only headless ones need their EndpointSlices.
    pub fn reduced_object(&self, cluster: ClusterId, kind: ObjectKind, key: &ObjectKey) -> Option<Object> {
        self.clusters[cluster.index()].reduced_object(kind, key)
    }

    /// Returns the objects of a synced cluster whose [reduced form](Index::reduced_object) may have changed since the last
    /// call. Returns `None`, which stands for all objects, for the first call on this index.
    pub fn take_changed_objects(&mut self, cluster: ClusterId) -> Option<Vec<(ObjectKind, ObjectKey)>> {
        self.clusters[cluster.index()].take_changed_objects()
    }

    /// Returns a cluster's object with this key, if `kind` is [for host names](ObjectKind::is_for_hosts).
    pub fn host_object(&self, cluster: ClusterId, kind: ObjectKind, key: &ObjectKey) -> Option<Object> {
        self.clusters[cluster.index()].hosts().object(kind, key)
    }

    /// Returns the host names whose routes in `cluster` have `service` as a backend. The names are unsorted and may repeat.
    /// In rare cases, a hash collision adds unrelated names.
    pub fn hosts_of_service(&self, cluster: ClusterId, service: &ServiceKey) -> impl Iterator<Item = HostName> {
        self.clusters[cluster.index()].hosts().names_of_service(service)
    }

    /// Fills an empty cluster with the objects of a snapshot, and marks it as synced.
    ///
    /// A Service without EndpointSlices normally gets a grace period for them to arrive. The Services in `slices_overdue`
    /// get none, because theirs had expired before the snapshot.
    pub fn restore(
        &mut self,
        cluster: ClusterId,
        objects: Vec<Object>,
        slices_overdue: &[ServiceKey],
        now: Moment,
    ) -> Vec<IndexChanges> {
        let kinds = ObjectKind::ALL.into_iter().filter(|kind| kind.indexed().is_some());
        let mut lists: Vec<(ObjectKind, Vec<Object>)> = kinds.map(|kind| (kind, Vec::new())).collect();
        // Services and EndpointSlices come last, because the cluster becomes visible with their lists.
        lists.sort_by_key(|(kind, _)| ObjectKind::CORE.contains(kind));
        for object in objects {
            let kind = object.kind();
            if let Some((_, list)) = lists.iter_mut().find(|(listed, _)| *listed == kind)
                && list.len() < self.max_objects
            {
                list.push(object);
            }
        }
        let mut changes = Vec::new();
        for (kind, objects) in lists {
            changes.push(self.apply(cluster, Update::Reset { kind, objects, keep: Vec::new() }, now));
        }
        self.clusters[cluster.index()].end_slice_waits(slices_overdue);
        changes
    }

    /// Returns the number of stored Services and EndpointSlices of a cluster, whether it is synced or not.
    pub fn counts(&self, cluster: ClusterId) -> (usize, usize) {
        let services = &self.clusters[cluster.index()].services;
        (services.service_count(), services.slice_count())
    }

    /// Returns the clusters whose initial lists are complete. Only their objects appear in services.
    fn visible(&self) -> Vec<ClusterRef<'_>> {
        self.numbered().filter(|(_, state)| state.is_synced()).collect()
    }

    fn numbered(&self) -> impl Iterator<Item = ClusterRef<'_>> {
        // The configuration assigns a 16-bit ClusterId to each cluster, so the range is long enough.
        (0..=u16::MAX).map(ClusterId).zip(&self.clusters)
    }
}

/// Effect of an update or of the passage of time.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct IndexChanges {
    /// Services and host names whose [`FederatedService`] may have changed, in ascending
    /// order without duplicates.
    pub services: Vec<FederatedKey>,
    /// Services that only became ready or unready in the updated cluster, each with its new readiness. They are sorted,
    /// have no duplicates, and are not repeated in `services`. Most pod changes behind a clusterIP are reported here.
    pub readiness: Vec<(ServiceKey, bool)>,
    /// True if a gateway with many routes has other addresses, pods or conditions. `services` omits its host names, because
    /// names with equal [profiles](crate::model::NameProfile) change alike.
    pub gateways: bool,
    /// Cluster whose initial lists this update completed, so that its objects are now visible.
    pub synced: Option<ClusterId>,
    /// Limit because of which an object or a part of it was ignored, with its cluster. If a list exceeds several
    /// limits, [`Index::exceeded_limits`] returns them all.
    pub limit_exceeded: Option<(ClusterId, LimitExceeded)>,
}

impl IndexChanges {
    /// Moves the services in `readiness` to `services`, for callers that treat all changes alike.
    pub fn merge_readiness(mut self) -> IndexChanges {
        self.services.extend(self.readiness.drain(..).map(|(key, _)| key.into()));
        // The stable sort merges the two sorted parts in linear time.
        self.services.sort();
        self
    }
}
