//! Runtime state that modifies services on their way from the index to the table.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::BalancerNameTracker;
use super::name_waits::NameWaits;
use super::own_targets::{TargetUsers, replace_own_targets};
use crate::directives::{DirectiveEffect, DirectiveSubject, DirectiveTracker};
use crate::health::{BalancerNameLookup, HealthMonitor, WaitTracker};
use crate::index::{Index, ObjectKind};
use crate::ladder::{Facts, Probes};
use crate::load::{LoadMoves, LoadShares, LoadTracker};
use crate::model::{ClusterBackend, ClusterId, FederatedKey, FederatedService, Health, Moment, NameProfile, Note};
use crate::settings::Config;
use crate::table::{Publisher, RuntimeOverrides, backends_in_view};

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
    /// [Hash](Overrides::hash_own_state) for the member of each candidate set that was compiled last.
    own_states: BTreeMap<FederatedKey, u64>,
    /// Sets whose hash has changed, so that their other members may have outdated probes, notes or waits.
    pub outdated_sets: BTreeSet<FederatedKey>,
}

impl Overrides {
    pub fn new(config: &Arc<Config>, instance: &Arc<str>, seed: u64) -> Overrides {
        Overrides {
            waits: WaitTracker::new(config.clone()),
            hostnames: BalancerNameTracker::new(config, seed),
            target_users: TargetUsers::default(),
            directives: DirectiveTracker::new(longest_ttl(config)),
            health: config.health.as_ref().map(|health| HealthMonitor::new(config.clone(), health, instance.clone())),
            #[cfg(any(test, feature = "test-support"))]
            assumed_health: Default::default(),
            loads: LoadTracker::new(config),
            own_states: BTreeMap::new(),
            outdated_sets: BTreeSet::new(),
        }
    }

    /// Changes from the configuration `old` to `config`. All services have to be published again afterwards.
    pub fn reconfigure(&mut self, old: &Config, config: &Arc<Config>, instance: &Arc<str>, now: Moment) {
        self.loads.reconfigure(old, config);
        // No later list would remove the directives of a cluster whose source reads none any more.
        self.directives = std::mem::take(&mut self.directives).renumbered(
            longest_ttl(config),
            |id| renumber(id, old, config).filter(|id| config.cluster(*id).kinds().contains(&ObjectKind::Directive)),
            now,
        );

        // The new table has other candidate sets.
        self.target_users = TargetUsers::default();
        self.own_states.clear();
        self.outdated_sets.clear();

        self.hostnames.reconfigure(config);
        self.waits.reconfigure(config.clone(), now);
        if old.resolvers != config.resolvers {
            self.hostnames.look_up_all(now);
        }
        match (&mut self.health, &config.health) {
            (Some(monitor), Some(health)) => monitor.reconfigure(config.clone(), health),
            (None, Some(health)) => self.health = Some(HealthMonitor::new(config.clone(), health, instance.clone())),
            (_, None) => self.health = None,
        }
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        let deadlines = [
            self.hostnames.next_deadline(),
            self.directives.next_deadline(),
            self.health.as_ref().and_then(HealthMonitor::next_deadline),
            self.loads.next_deadline(),
            self.waits.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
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
        // Few services have load balancer host names or directives. Only those are copied, to be changed.
        let mut resolved = service.filter(|service| has_hostnames(service)).cloned();
        let mut targets = BTreeSet::new();
        if let Some(resolved) = &mut resolved {
            targets = replace_own_targets(resolved, index, publisher);
            self.hostnames.set_hostnames(key, &resolved.backends, now);
            self.hostnames.add_addresses(&mut resolved.backends);
        } else {
            self.hostnames.set_hostnames(key, &[], now);
        }
        let service = resolved.as_ref().or(service);
        let overridden = service.and_then(|service| self.directives.overridden(service));
        let service = overridden.as_ref().or(service);
        let backends = service.map_or(&[][..], |service| &service.backends);

        if let Some(monitor) = &mut self.health {
            monitor.update_service(
                key,
                backends,
                &|backend, address| self.hostnames.hostname_of(backend, address),
                now,
            );
        }
        let waits = self.update_waits(publisher, index, key, backends, now);
        if let Some(service) = key.as_service() {
            self.loads.note_annotations(service, backends, now);
        }
        let moves = self.loads.moves_of(key, backends, index, now);
        let profile = service.and_then(|service| self.profile(service, &waits, &moves));
        let overrides = RuntimeOverrides {
            moves: &moves,
            probes: &|backend, address| self.probes_of(key, backend, address),
            is_waiting: &|cluster| waits.waiting.contains(&cluster),
            profile: profile.as_ref(),
        };
        let old_set = publisher.set_of(key).map(|set| set.key.clone());
        let notes = publisher.publish_with(key, service, &overrides);

        // The name may have joined or left a candidate set, which has the probes and lookups of all its members.
        let set = publisher.set_of(key).map(|set| &set.key);
        self.target_users.set(set.unwrap_or(key), targets);
        if let Some(set) = set {
            self.pass_to_set(key, set, backends, now);
            let hash = self.hash_own_state(key, backends, &notes, &waits);
            let old_hash = self.own_states.insert(set.clone(), hash);
            if old_hash.is_some_and(|old_hash| old_hash != hash) {
                self.outdated_sets.insert(set.clone());
            }
        }
        if let Some(old_set) = old_set
            && publisher.set(&old_set).is_none()
        {
            self.forget_set(&old_set, now);
        }
        notes
    }

    /// Returns the profile of a host name with its own directives, load, waits, verdicts and notes.
    fn profile(&self, service: &FederatedService, waits: &NameWaits, moves: &LoadMoves) -> Option<NameProfile> {
        let key = &service.key;
        let mut profile = service.profile.clone()?;
        profile.add(service.backends.len());
        for backend in &service.backends {
            let DirectiveEffect { drained, shifted_share, forced_up, short_ttl } =
                self.directives.name_effect(key, backend);
            let LoadShares { passes, takes, is_autoscaled } = moves.of(backend.cluster);
            let is_waiting = waits.waiting.contains(&backend.cluster);
            profile.add((drained, shifted_share, forced_up, short_ttl, is_waiting, passes, takes, is_autoscaled));
        }
        self.add_own_probes(key, &mut profile);
        profile.add(self.unproven_requests(key, &service.backends));
        let notes = service.notes.iter().map(|note| (note.cluster.map(|id| id.0), note.category() as u8));
        profile.add(Vec::from_iter(notes));
        Some(profile)
    }

    /// Adds the verdicts of the probes that only the name `key` has to its `profile`. Shared TCP probes are not part of
    /// it.
    fn add_own_probes(&self, key: &FederatedKey, profile: &mut NameProfile) {
        let probed = self.health.iter().flat_map(|monitor| monitor.addresses_of(key));
        let own_probes: Vec<_> = probed.filter(|(address, _)| address.service.is_some()).collect();

        // Whether a failure counts depends on the name's other probes, so one failure adds the verdicts of all.
        let mut verdicts = Vec::new();
        if own_probes.iter().any(|(_, state)| state.health() != Health::Up) {
            for &(address, state) in &own_probes {
                let evidence = (state.has_worked(), state.failed_request().map(|result| result as u8));
                let counts = self.health.as_ref().is_some_and(|monitor| monitor.counts_for(key, address));
                verdicts.push((&address.cluster, address.host_port(), state.health(), evidence, counts));
            }
        }
        profile.add(verdicts);

        // A TCP probe with settings of its own replaces the shared one, so the name cannot share its table entry.
        let has_own_tcp_probe = own_probes.iter().any(|(_, state)| !state.sends_request());
        profile.add(has_own_tcp_probe.then_some(key));
    }

    /// Returns the addresses beside a false condition whose request is not known to succeed. The list is usually empty, so
    /// that a false condition of a Gateway changes its names without moving them to another set.
    fn unproven_requests(&self, key: &FederatedKey, backends: &[ClusterBackend]) -> Vec<(u16, IpAddr)> {
        let mut unproven = Vec::new();
        let mut probed = self.health.iter().flat_map(|monitor| monitor.addresses_of(key));
        if !probed.any(|(_, state)| state.sends_request()) {
            return unproven;
        }
        for backend in backends.iter().filter(|backend| Facts::of(backend).has_false_condition) {
            let addresses = backend.ingress.iter().filter(|ip| !self.probes_of(key, backend, **ip).request_succeeds);
            unproven.extend(addresses.map(|ip| (backend.cluster.0, *ip)));
        }
        unproven
    }

    /// Makes verdicts and lookups of load balancers report the candidate `set` instead of its member `name`.
    fn pass_to_set(&mut self, name: &FederatedKey, set: &FederatedKey, backends: &[ClusterBackend], now: Moment) {
        if let Some(monitor) = &mut self.health {
            monitor.pass_to_set(name, set);
        }
        self.hostnames.set_hostnames(set, backends, now);
        self.hostnames.set_hostnames(name, &[], now);
        self.target_users.set(name, BTreeSet::new());
    }

    /// Ends the probes and lookups of a candidate set that has lost its last member.
    fn forget_set(&mut self, set: &FederatedKey, now: Moment) {
        if let Some(monitor) = &mut self.health {
            monitor.update_service(set, &[], &|_, _| None, now);
        }
        self.hostnames.set_hostnames(set, &[], now);
        self.target_users.set(set, BTreeSet::new());
        self.own_states.remove(set);
        self.outdated_sets.remove(set);
    }

    /// Returns a hash of the state that follows from the gateways, but that each member of a set stores for itself: the targets
    /// of its own probes and whether they must refute a condition, its notes, and its failures with `returnAfter`. It is equal for all members.
    fn hash_own_state(
        &self,
        name: &FederatedKey,
        backends: &[ClusterBackend],
        notes: &[Note],
        waits: &NameWaits,
    ) -> u64 {
        let mut hasher = DefaultHasher::new();
        let probed = self.health.iter().flat_map(|monitor| monitor.addresses_of(name));
        let mut has_own_probes = false;
        for probe in probed.flat_map(|(_, state)| &state.probes) {
            (probe.address, probe.port).hash(&mut hasher);
            has_own_probes = true;
        }
        for backend in backends {
            (has_own_probes && Facts::of(backend).has_false_condition).hash(&mut hasher);
            for note in notes.iter().filter(|note| note.cluster == Some(backend.cluster)) {
                (note.category() as u8, &backend.ingress, &backend.hostnames).hash(&mut hasher);
            }
        }
        waits.failing.hash(&mut hasher);
        hasher.finish()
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
        backends_in_view(&service.backends, &table.config().clusters, internal, &|backend, address| {
            self.probes_of(&service.key, backend, address)
        })
    }

    /// Returns what the probes find at an address of the service `key`, or what a directive forces.
    pub(super) fn probes_of(&self, key: &FederatedKey, backend: &ClusterBackend, address: IpAddr) -> Probes {
        let is_forced_up = self.directives.backend_effect(key, backend).forced_up;
        #[cfg(any(test, feature = "test-support"))]
        if !is_forced_up && let Some(health) = self.assumed_health.get(&address) {
            return Probes::from(*health);
        }
        let Some(monitor) = &self.health else { return Probes::default() };
        let lookup_name: &BalancerNameLookup<'_> = &|backend, address| self.hostnames.hostname_of(backend, address);
        let health = if is_forced_up { Health::Up } else { monitor.health_of(key, backend, address, lookup_name) };
        let is_up = health == Health::Up;
        let has_false_condition = Facts::of(backend).has_false_condition;
        Probes {
            health,
            is_port_up: !is_up && monitor.is_port_up(key, backend, address, lookup_name),
            request_succeeds: is_up
                && has_false_condition
                && monitor.request_succeeds(key, backend, address, lookup_name),
            is_lost: is_up && !is_forced_up && monitor.is_lost(key, backend, address, lookup_name),
        }
    }

    /// Writes the drain of a whole cluster to the table.
    pub fn publish_cluster(&self, publisher: &mut Publisher, cluster: ClusterId) {
        let effect = self.directives.effect(&DirectiveSubject::Cluster(cluster));
        publisher.set_drained(cluster, effect.drained, effect.short_ttl);
        publisher.set_cluster_drain_share(cluster, effect.shifted_share);
    }

    /// Writes the shares that follow from ClusterLoads to the table.
    pub fn publish_cluster_loads(&self, publisher: &mut Publisher, now: Moment) {
        publisher.set_cluster_moves(&self.loads.moves_of_clusters(now));
    }
}

/// Returns the ID in the configuration `new` of the cluster that has `old_id` in `old`; `None` if the cluster was
/// removed.
fn renumber(old_id: ClusterId, old: &Config, new: &Config) -> Option<ClusterId> {
    new.find_cluster(&old.cluster(old_id).name).map(|(id, _)| id)
}

/// Reports whether a load balancer of the service has a host name instead of addresses.
fn has_hostnames(service: &FederatedService) -> bool {
    service.backends.iter().any(|backend| !backend.hostnames.is_empty())
}

/// Returns the longest time for which clients cache the answers for a service.
fn longest_ttl(config: &Config) -> Duration {
    let ttl = config.zones.iter().filter(|zone| zone.schema.has_services()).map(|zone| zone.ttl).max();
    Duration::from_secs(ttl.unwrap_or(1).into())
}
