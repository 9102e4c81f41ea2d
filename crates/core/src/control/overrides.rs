//! Runtime state that modifies services on their way from the index to the table.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::BalancerNameTracker;
use super::load_reports::LoadReports;
use super::own_targets::{TargetUsers, replace_own_targets};
use crate::directives::{DirectiveEffect, DirectiveTracker};
use crate::health::{HealthMonitor, WaitTracker};
use crate::index::{Index, ObjectKind};
use crate::load::{LoadSource, LoadSubject, LoadTracker, Shedding, SheddingRules};
use crate::model::{
    ClusterBackend, ClusterId, Exposure, FederatedKey, FederatedService, Health, Moment, NameProfile, Note, ServiceKey,
};
use crate::settings::Config;
use crate::table::{IngressAddresses, Publisher, RuntimeOverrides, backends_in_view};

/// Runtime state that modifies services before they are served: resolved hostnames, directives, health and load.
pub(super) struct Overrides {
    pub hostnames: BalancerNameTracker,
    pub target_users: TargetUsers,
    pub directives: DirectiveTracker,
    /// Monitor for the health of addresses; `None` if health checks are off.
    pub health: Option<HealthMonitor>,
    /// Verdicts that a test has set.
    #[cfg(any(test, feature = "test-support"))]
    pub assumed_health: BTreeMap<IpAddr, Health>,
    pub waits: WaitTracker,
    pub loads: LoadTracker,
    pub load_reports: LoadReports,
    /// Services that now shed a different share of traffic because their load annotation changed. The answers for host
    /// names that route to these Services must be rebuilt.
    pub changed_annotations: Vec<(ClusterId, ServiceKey)>,
    /// [Hash](Overrides::hash_own_state) for the member of each candidate set that was compiled last.
    own_states: BTreeMap<FederatedKey, u64>,
    /// Sets whose hash has changed, so that their other members may have outdated probes, notes or waits.
    pub outdated_sets: BTreeSet<FederatedKey>,
}

/// Clusters that fail for a name with `returnAfter`, and those that work but have to wait.
#[derive(Default)]
struct NameWaits {
    failing: Vec<ClusterId>,
    waiting: Vec<ClusterId>,
}

impl Overrides {
    pub fn new(config: &Arc<Config>, instance: &Arc<str>, seed: u64) -> Overrides {
        let rules = shedding_rules(config);
        let mut waits = WaitTracker::default();
        waits.configure(config);
        Overrides {
            waits,
            hostnames: BalancerNameTracker::new(config, seed),
            target_users: TargetUsers::default(),
            directives: DirectiveTracker::new(rules.ttl),
            health: config.health.as_ref().map(|health| HealthMonitor::new(config.clone(), health, instance.clone())),
            #[cfg(any(test, feature = "test-support"))]
            assumed_health: Default::default(),
            loads: LoadTracker::new(rules),
            load_reports: LoadReports::default(),
            changed_annotations: Vec::new(),
            own_states: BTreeMap::new(),
            outdated_sets: BTreeSet::new(),
        }
    }

    /// Changes from the configuration `old` to `config`. All services have to be published again afterwards.
    pub fn reconfigure(&mut self, old: &Config, config: &Arc<Config>, instance: &Arc<str>, now: Moment) {
        let rules = shedding_rules(config);
        let new_id = |old_id: ClusterId| config.find_cluster(&old.cluster(old_id).name).map(|(id, _)| id);
        self.loads = std::mem::replace(&mut self.loads, LoadTracker::new(rules)).renumbered(rules, new_id);
        self.load_reports = std::mem::take(&mut self.load_reports).renumbered(new_id);
        // No later list would remove the directives of a cluster whose source reads none any more.
        let reader = |old_id| new_id(old_id).filter(|id| config.cluster(*id).kinds().contains(&ObjectKind::Directive));
        self.directives = std::mem::take(&mut self.directives).renumbered(rules.ttl, reader, now);
        // The new table has other candidate sets.
        (self.target_users, self.own_states, self.outdated_sets) = Default::default();
        self.hostnames.reconfigure(config);
        self.waits.configure(config);
        if old.resolvers != config.resolvers {
            self.hostnames.look_up_all(now);
        }
        match (&mut self.health, &config.health) {
            (Some(monitor), Some(health)) => monitor.reconfigure(config.clone(), health),
            (_, health) => {
                self.health = health.as_ref().map(|health| HealthMonitor::new(config.clone(), health, instance.clone()))
            }
        }
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        let health = self.health.as_ref().and_then(HealthMonitor::next_deadline);
        let deadlines =
            [self.hostnames.next_deadline(), self.directives.next_deadline(), health, self.loads.next_deadline()];
        deadlines.into_iter().flatten().chain(self.waits.next_deadline()).min()
    }

    /// Writes a service to the table from which queries are answered. It first applies the addresses of load balancer host
    /// names, directives, health and load. Returns notes that explain what is missing from the service's answers.
    pub fn publish(
        &mut self,
        publisher: &mut Publisher,
        index: &Index,
        key: &FederatedKey,
        service: Option<&FederatedService>,
        now: Moment,
    ) -> Vec<Note> {
        let has_hostnames =
            |service: &&FederatedService| service.backends.iter().any(|backend| !backend.hostnames.is_empty());
        let mut resolved = service.filter(has_hostnames).cloned();
        let targets = resolved.as_mut().map(|service| replace_own_targets(service, index, publisher));
        let Overrides { directives, hostnames, health: health_monitor, .. } = self;
        hostnames.set_hostnames(key, resolved.as_ref().map_or(&[], |service| &service.backends), now);
        resolved.iter_mut().for_each(|service| hostnames.add_addresses(&mut service.backends));
        let service = resolved.as_ref().or(service);
        let overridden = service.and_then(|service| directives.overridden(service));
        let service = overridden.as_ref().or(service);
        let backends = service.map_or(&[][..], |service| &service.backends);
        let hostname_of = |backend: &ClusterBackend, address| hostnames.hostname_of(backend, address);
        if let Some(health_monitor) = health_monitor {
            health_monitor.update_service(key, backends, &hostname_of, now);
        }
        let waits = self.update_waits(publisher.config(), index, key, backends, now);
        let may_shed = self.record_loads(publisher.config(), key, backends, now)
            || overridden.is_some()
            || key.as_host().is_some();
        let shedding = |cluster| match backends.iter().find(|backend| may_shed && backend.cluster == cluster) {
            Some(backend) => backend_shedding(&self.loads, &self.directives, key, backend),
            None => Shedding::default(),
        };
        let profile = service.and_then(|service| self.profile(service, &waits));
        let overrides = RuntimeOverrides {
            shedding: &shedding,
            health: &|backend, address| self.health_of(key, backend, address),
            is_port_up: &|backend, address| self.is_port_up(key, backend, address),
            is_waiting: &|cluster| waits.waiting.contains(&cluster),
            profile: profile.as_ref(),
        };
        let old_set = publisher.set_of(key).map(|set| set.key.clone());
        let notes = publisher.publish_with(key, service, &overrides);
        let set = publisher.set_of(key).map(|set| &set.key);
        self.target_users.set(set.unwrap_or(key), targets.unwrap_or_default());
        if let Some(set) = set {
            self.pass_to_set(key, set, backends, now);
            let hash = self.hash_own_state(key, backends, &notes, &waits);
            if self.own_states.insert(set.clone(), hash).is_some_and(|old| old != hash) {
                self.outdated_sets.insert(set.clone());
            }
        }
        if let Some(old_set) = old_set.filter(|old| publisher.set(old).is_none()) {
            self.forget_set(&old_set, now);
        }
        notes
    }

    /// Records the loads in the annotations of a service. Returns false if the service has no load from any source.
    fn record_loads(&mut self, config: &Config, key: &FederatedKey, backends: &[ClusterBackend], now: Moment) -> bool {
        if self.loads.has_no_load(key) && backends.iter().all(|backend| backend.overrides.load.is_none()) {
            return false;
        }
        for (cluster, _) in config.clusters_with_ids() {
            let backend = backends.iter().find(|backend| backend.cluster == cluster);
            let load = backend.and_then(|backend| backend.overrides.load);
            if self.loads.record(&LoadSubject::Service(cluster, key.clone()), load, LoadSource::Annotation, now) {
                self.changed_annotations.extend(key.as_service().map(|key| (cluster, key.clone())));
            }
        }
        true
    }

    /// Returns the profile of a host name with its own directives, load, waits, verdicts and notes.
    fn profile(&self, service: &FederatedService, waits: &NameWaits) -> Option<NameProfile> {
        let key = &service.key;
        let mut profile = service.profile.clone()?;
        profile.add(service.backends.len());
        for backend in &service.backends {
            let DirectiveEffect { drained, shifted_share, forced_up, short_ttl } =
                self.directives.name_effect(key, backend);
            let shedding = backend_shedding(&self.loads, &self.directives, key, backend).to_bits();
            profile.add((
                drained,
                shifted_share,
                forced_up,
                short_ttl,
                shedding,
                waits.waiting.contains(&backend.cluster),
            ));
        }
        let probed = self.health.iter().flat_map(|monitor| monitor.addresses_of(key));
        let own: Vec<_> = probed.filter(|(address, _)| address.service.is_some()).collect();
        // Whether a failure counts depends on the name's other probes.
        let has_failure = own.iter().any(|(_, state)| state.health() != Health::Up);
        let counts = |address| self.health.as_ref().is_some_and(|monitor| monitor.counts_for(key, address));
        profile.add(Vec::from_iter(own.iter().filter(|_| has_failure).map(|&(address, state)| {
            let evidence = (state.has_worked(), state.failed_request().map(|result| result as u8));
            (&address.cluster, address.host_port(), state.health(), evidence, counts(address))
        })));
        // A TCP probe with settings of its own replaces the shared one.
        profile.add(own.iter().any(|(_, state)| !state.sends_request()).then_some(key));
        profile
            .add(Vec::from_iter(service.notes.iter().map(|note| (note.cluster.map(|id| id.0), note.category() as u8))));
        Some(profile)
    }

    /// Makes verdicts and lookups of load balancers report the candidate `set` instead of its member `name`.
    fn pass_to_set(&mut self, name: &FederatedKey, set: &FederatedKey, backends: &[ClusterBackend], now: Moment) {
        self.health.iter_mut().for_each(|monitor| monitor.pass_to_set(name, set));
        self.hostnames.set_hostnames(set, backends, now);
        self.hostnames.set_hostnames(name, &[], now);
        self.target_users.set(name, BTreeSet::new());
    }

    /// Ends the probes and lookups of a candidate set that has lost its last member.
    fn forget_set(&mut self, set: &FederatedKey, now: Moment) {
        self.health.iter_mut().for_each(|monitor| monitor.update_service(set, &[], &|_, _| None, now));
        self.hostnames.set_hostnames(set, &[], now);
        self.target_users.set(set, BTreeSet::new());
        self.own_states.remove(set);
        self.outdated_sets.remove(set);
    }

    /// Returns a hash of the state that follows from the gateways, but that each member of a set stores for itself: the targets
    /// of its own probes, its notes, its loads, and its failures with `returnAfter`. It is equal for all members.
    fn hash_own_state(
        &self,
        name: &FederatedKey,
        backends: &[ClusterBackend],
        notes: &[Note],
        waits: &NameWaits,
    ) -> u64 {
        let mut hasher = DefaultHasher::new();
        let probed = self.health.iter().flat_map(|monitor| monitor.addresses_of(name));
        probed.flat_map(|(_, state)| &state.probes).for_each(|probe| (probe.address, probe.port).hash(&mut hasher));
        for backend in backends {
            backend.overrides.load.hash(&mut hasher);
            for note in notes.iter().filter(|note| note.cluster == Some(backend.cluster)) {
                (note.category() as u8, &backend.ingress, &backend.hostnames).hash(&mut hasher);
            }
        }
        waits.failing.hash(&mut hasher);
        hasher.finish()
    }

    /// Records which clusters fail for a name with `returnAfter`.
    fn update_waits(
        &mut self,
        config: &Config,
        index: &Index,
        key: &FederatedKey,
        backends: &[ClusterBackend],
        now: Moment,
    ) -> NameWaits {
        let mut waits = NameWaits::default();
        if !self.waits.is_enabled() {
            return waits;
        }
        let time = config.return_after(key);
        for (id, cluster) in config.clusters_with_ids().filter(|(id, _)| index.is_synced(*id)) {
            let own =
                &backends[backends.partition_point(|b| b.cluster < id)..backends.partition_point(|b| b.cluster <= id)];
            let Some(first) = own.first().filter(|first| first.is_exported_anywhere()) else {
                self.waits.forget_failure(&cluster.name, key);
                continue;
            };
            // An operator who forces a cluster up also ends its wait.
            let time = if self.directives.backend_effect(key, first).forced_up { Duration::ZERO } else { time };
            let fails = !time.is_zero() && self.fails(config, key, own);
            self.waits.observe(&cluster.name, key, fails || index.held_readiness(id) > 0, time, now);
            waits.failing.extend(fails.then_some(id));
            waits
                .waiting
                .extend((!time.is_zero() && !fails && self.waits.counts(&cluster.name, key, now)).then_some(id));
        }
        waits
    }

    /// Reports whether the `backends` of one cluster are at step 3 of the ladder or later, for the clients outside or
    /// inside of the clusters.
    fn fails(&self, config: &Config, key: &FederatedKey, backends: &[ClusterBackend]) -> bool {
        let health = |backend: &ClusterBackend, address| self.health_of(key, backend, address);
        let fails_in_view = |internal: bool| {
            let chosen = &backends_in_view(backends, &config.clusters, internal, &health)[0];
            let addresses = IngressAddresses::new(chosen, config.cluster(chosen.cluster));
            let addresses = if internal { addresses.internal } else { addresses.external };
            // The chosen backend can be merged from several, which have their own probes.
            let source = |address| backends.iter().find(|own| own.ingress.contains(&address)).unwrap_or(chosen);
            let best = addresses.into_iter().map(|address| health(source(address), address)).min();
            !chosen.ready || chosen.exposure == Exposure::LoadBalancer && best > Some(Health::Up)
        };
        [false, true].into_iter().any(fails_in_view)
    }

    /// Returns the backends that [`publish`](Overrides::publish) selects for the clients inside clusters (`internal`) or
    /// outside: one per cluster, with the addresses of their host names.
    pub fn backends_in_view(
        &self,
        mut service: FederatedService,
        table: &Publisher,
        index: &Index,
        internal: bool,
    ) -> Vec<ClusterBackend> {
        replace_own_targets(&mut service, index, table);
        self.hostnames.add_addresses(&mut service.backends);
        let health = |backend: &ClusterBackend, address| self.health_of(&service.key, backend, address);
        backends_in_view(&service.backends, &table.config().clusters, internal, &health)
    }

    /// Returns the health of an address of the service `key`, as a directive forces it or as the probes find it.
    fn health_of(&self, key: &FederatedKey, backend: &ClusterBackend, address: IpAddr) -> Health {
        if self.directives.backend_effect(key, backend).forced_up {
            return Health::Up;
        }
        #[cfg(any(test, feature = "test-support"))]
        if let Some(health) = self.assumed_health.get(&address) {
            return *health;
        }
        let hostname_of = |backend: &ClusterBackend, address| self.hostnames.hostname_of(backend, address);
        self.health.as_ref().map_or(Health::Up, |monitor| monitor.health_of(key, backend, address, &hostname_of))
    }

    /// Reports whether the shared TCP probe of an address is up, whatever the service's own probe finds.
    fn is_port_up(&self, key: &FederatedKey, backend: &ClusterBackend, address: IpAddr) -> bool {
        let hostname_of = |backend: &ClusterBackend, address| self.hostnames.hostname_of(backend, address);
        self.health.as_ref().is_some_and(|monitor| monitor.is_port_up(key, backend, address, &hostname_of))
    }

    /// Writes the load and the drain of a whole cluster to the table.
    pub fn publish_cluster(&self, publisher: &mut Publisher, cluster: ClusterId) {
        let subject = LoadSubject::Cluster(cluster);
        let effect = self.directives.effect(&subject);
        publisher.set_drained(cluster, effect.drained, effect.short_ttl);
        publisher.set_cluster_drain_share(cluster, effect.shifted_share);
        publisher.set_cluster_shedding(cluster, self.loads.shedding(&subject).combine(effect.shedding()));
    }
}

/// Returns the share of one service's answers that are steered away from `cluster` because of load or a gradual drain.
pub(super) fn service_shedding(
    loads: &LoadTracker,
    directives: &DirectiveTracker,
    cluster: ClusterId,
    service: &FederatedKey,
) -> Shedding {
    loads.service_shedding(cluster, service).combine(directives.service_effect(cluster, service).shedding())
}

/// Returns the share of answers for `key` that are steered away from `backend`'s cluster because of load or a gradual
/// drain. For a host name, the share is at least that of the most loaded Service to which it routes.
pub fn backend_shedding(
    loads: &LoadTracker,
    directives: &DirectiveTracker,
    key: &FederatedKey,
    backend: &ClusterBackend,
) -> Shedding {
    let own = loads.service_shedding(backend.cluster, key).combine(directives.backend_effect(key, backend).shedding());
    let services = backend.routed_services().iter();
    services
        .map(|service| loads.service_shedding(backend.cluster, &service.clone().into()))
        .fold(own, Shedding::combine)
}

/// Returns the timing of load shedding, derived from the longest TTL of all zones with services. Clients cache answers for
/// that long, so a change of answers needs this time to affect the load.
fn shedding_rules(config: &Config) -> SheddingRules {
    let ttl = config.zones.iter().filter(|zone| zone.schema.has_services()).map(|zone| zone.ttl).max();
    SheddingRules::new(Duration::from_secs(ttl.unwrap_or(1).into()))
}
