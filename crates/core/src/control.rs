//! State machine that turns the objects of all clusters into the record table.
//!
//! [`Control::handle`] takes the time and an [`Event`], and returns the [`Action`]s that need I/O. The server drives it
//! with real clocks and sockets. `check`, `explain --offline`, tests and benchmarks drive the same object.
//!
//! A driver performs the actions after each event, and repeats two steps:
//!
//! 1. Pass the events that have arrived, or [`Event::Timeout`] at the [next deadline](Control::next_deadline).
//! 2. Pass [`Event::Compile`], which writes changed services to the table. A service that several events have changed is
//!    compiled once. [`Control::pending_work`] reports whether services are left.
//!
//! [`Control`] passes each event to the parts that it concerns:
//!
//! | module | content |
//! |---|---|
//! | `clusters`, `unsynced` | state of whole clusters, and the time limit for their first sync |
//! | `overrides` | directives, health, waits and load, which modify services on their way to the table |
//! | `balancer_names`, `own_targets` | addresses of load balancers that only have host names |
//! | `overloads` | steps of the rule for load, and reports of overloaded clusters |
//! | `forecast` | effect that the loss of clusters would have on their names |
//! | `compilation`, `backlog` | queues of the services whose table entries are outdated |
//! | `updater` | writes to the table |
//! | `failovers`, `notes`, `limits`, `metrics` | reports for the history, the log and Prometheus |

mod backlog;
mod balancer_names;
mod clusters;
mod compilation;
mod event;
mod failovers;
mod forecast;
mod limits;
mod metrics;
mod name_waits;
mod notes;
mod overloads;
mod overrides;
mod own_targets;
mod unsynced;
mod updater;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tracing::info;

pub use self::balancer_names::{
    BalancerNameTracker, FamilyResult, Lookup, LookupError, LookupResult, MAX_RESOLVED_ADDRESSES, MIN_LOOKUP_TTL,
    ResolvedAddresses, ResolvedHostnames,
};
pub use self::clusters::{TrackedCluster, UNRESPONSIVE_AFTER};
use self::clusters::{TrackedClusters, is_in_snapshots};
pub use self::compilation::PendingWork;
use self::compilation::{Compilation, SERVICES_PER_TURN};
pub use self::event::{Action, Event, NewSettings, RestoredCluster};
use self::failovers::OpenEvent;
pub use self::forecast::{Doubt, LossVerdict, NameForecast, ReadyPods, Shortage, WorkUnit};
use self::limits::{LimitWarnings, limit_notes};
pub use self::metrics::write_metrics;
pub use self::notes::{Notes, note_sentence};
pub use self::overloads::Overload;
use self::overloads::Overloads;
use self::overrides::Overrides;
use self::unsynced::{UnsyncedSources, is_synced};
use self::updater::TableUpdater;
use crate::directives::{DirectiveChanges, DirectiveEffect, DirectiveSubject, DirectiveTracker};
use crate::dns::zonefile::ZoneData;
use crate::health::{AddressState, HealthEffects, HealthMonitor, SavedHealth, SavedWait, WaitEffects, WaitTracker};
use crate::index::{
    ClusterPolicy, Index, IndexChanges, LimitExceeded, Object, ObjectKey, ObjectKind, SlicePolicy, Store, Update,
};
use crate::latency::LatencyTracker;
use crate::load::{LoadTracker, SavedLoads};
use crate::model::health::{Ballot, ProbedAddress};
use crate::model::{ClusterBackend, ClusterId, FederatedKey, FederatedService, Label, Moment, Reason};
use crate::pacing::yield_if_due;
use crate::settings::{ClusterConfig, Config, ExportRule};
use crate::table::{GeoMap, Publisher};

/// State of all clusters, and the only writer of the record table.
pub struct Control {
    /// Monotonic time of the event that is being handled.
    now: Moment,
    /// Last reading of the wall clock, and the monotonic time at which it was read.
    wall_clock: (Timestamp, Moment),
    environment: Environment,
    index: Index,
    clusters: TrackedClusters,
    unsynced: UnsyncedSources,
    overrides: Overrides,
    latency: LatencyTracker,
    compilation: Compilation,
    /// Writer of the record table, from which queries are answered.
    publisher: Publisher,
    /// Failovers and recoveries that are not reported yet.
    open_events: Vec<OpenEvent>,
    overloads: Overloads,
    limit_warnings: LimitWarnings,
    /// Actions that the current event has caused so far.
    actions: Vec<Action>,
}

/// Inputs from the operating system. The caller supplies them, because this crate does no I/O.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    /// Secret random number. It prevents an attacker from choosing names that collide in the index.
    pub hash_seed: u64,
    /// Wall-clock time of the start, from which every [`Moment`] counts.
    pub started: Timestamp,
    /// Random number that varies the times of lookups.
    pub jitter_seed: u64,
    /// Name of this instance, which its ballots carry.
    pub instance: Arc<str>,
}

impl Control {
    /// Creates the state machine, with the configuration that `publisher` holds. The first call of `handle` also returns
    /// the actions that are due at the start.
    pub fn new(publisher: Publisher, environment: Environment) -> Control {
        let Environment { hash_seed, started, jitter_seed, instance } = environment.clone();
        let config = publisher.config().clone();
        let mut control = Control {
            now: Moment::default(),
            wall_clock: (started, Moment::default()),
            environment,
            index: new_index(&config).with_hash_seed(hash_seed),
            clusters: TrackedClusters::new(&config),
            unsynced: UnsyncedSources::at_start(&config),
            overrides: Overrides::new(&config, &instance, jitter_seed),
            latency: LatencyTracker::new(config.clone()),
            compilation: Compilation::default(),
            publisher,
            open_events: Vec::new(),
            overloads: Overloads::default(),
            limit_warnings: LimitWarnings::default(),
            actions: Vec::new(),
        };
        // A cluster that exports nothing and only votes is synced from the start.
        for (id, _) in config.clusters_with_ids() {
            control.clusters.publish_sync_state(id, &control.index, &mut control.publisher);
        }
        // Clusters with `addresses` serve some names without any object.
        control.queue_services(control.index.keys(), None);
        control
    }

    /// Applies an event. `now` must not decrease. The actions have to be performed in their order.
    pub fn handle(&mut self, now: Moment, event: Event) -> Vec<Action> {
        self.now = now;
        match event {
            Event::ClusterUpdate(cluster, update) => self.apply_update(cluster, update),
            Event::Contact(cluster, last) => {
                let has_changed =
                    self.clusters.check_responsiveness(cluster, last, now, &self.index, &mut self.publisher);
                if has_changed {
                    self.actions.push(Action::SaveSnapshot(cluster));
                }
            }
            Event::HeldReadiness(cluster, count) => {
                self.clusters.set_held_by_peer(cluster, count);
                self.check_held_readiness(cluster);
            }
            Event::AutoscalerStatusAge(cluster, age) => self.overrides.loads.set_last_status_change(cluster, age, now),
            Event::Restored(cluster, snapshot) => self.restore(cluster, snapshot),
            Event::ProbeResults(updates) => self.update_health(|health| {
                for update in &updates {
                    health.apply_probe_update(update, now);
                }
            }),
            Event::ProbeTimes(times) => self.apply_probe_times(times),
            Event::BalancerNameResolved(lookup, result) => {
                let services = self.overrides.hostnames.finish_lookup(&lookup, result, now);
                self.queue_services(services, None);
            }
            Event::SettingsChanged(settings) => self.reconfigure(*settings),
            Event::WallClock(time) => self.wall_clock = (time, now),
            Event::Timeout => {
                self.tick_index();
                self.tick_directives();
                self.tick_latency();
                self.start_due_work();
            }
            Event::Compile => {
                self.compile_turn();
                self.start_due_work();
            }
            Event::Stop => self.close_events(|_| true),
        }
        self.apply_health_effects();
        self.apply_wait_effects();
        self.record_failovers();
        self.record_overloads();
        if let Some(changes) = self.publisher.take_changes() {
            self.actions.push(Action::Publish(changes));
        }
        std::mem::take(&mut self.actions)
    }

    /// Restores the health of a cluster's addresses from its snapshot, before its services are known.
    pub(crate) fn restore_health(&mut self, cluster: ClusterId, saved: Vec<SavedHealth>) {
        let name = self.cluster_name(cluster).clone();
        self.update_health(|health| health.restore(&name, saved));
    }

    /// Returns the objects whose copies for peers may be outdated, see [`Index::take_changed_objects`].
    pub fn take_changed_objects(&mut self, cluster: ClusterId) -> Option<Vec<(ObjectKind, ObjectKey)>> {
        self.index.take_changed_objects(cluster)
    }

    /// Returns the time at which the next [`Event::Timeout`] is due.
    pub fn next_deadline(&self) -> Option<Moment> {
        let deadlines = [
            self.index.next_deadline(),
            self.overrides.next_deadline(),
            self.unsynced.next_deadline(),
            self.clusters.next_relist(&self.index),
            self.latency.next_deadline(),
            self.open_events.iter().map(|open| open.closes).min(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Handles the deadlines of health checks, waits, loads, lookups, first syncs and repeated lists.
    fn start_due_work(&mut self) {
        // Ballots must also be sent and expire while constant updates leave the driver no time for timeouts.
        let now = self.now;
        self.update_health(|health| health.tick(now));
        self.overrides.waits.tick(now);
        self.tick_loads();
        self.actions.extend(self.overrides.hostnames.tick(self.now).into_iter().map(Action::Resolve));
        self.unsynced.check(self.now, &self.index, &mut self.publisher);
        self.clusters.request_relists(now, &self.index, self.publisher.config(), &mut self.actions);
    }

    /// Calls `update` with the health monitor, unless health checks are off.
    fn update_health(&mut self, update: impl FnOnce(&mut HealthMonitor)) {
        if let Some(health) = &mut self.overrides.health {
            update(health);
        }
    }

    /// Turns the work that the health monitor has left into actions and rebuilds of table entries.
    fn apply_health_effects(&mut self) {
        let Some(health) = &mut self.overrides.health else { return };
        let HealthEffects { commands, ballot, has_other_ballots, services, unsaved_clusters } = health.take_effects();
        let waits = &mut self.overrides.waits;
        if has_other_ballots && waits.is_enabled() {
            waits.set_ballots(health.waits_of_others(), self.now);
        }

        self.actions.extend(commands.into_iter().map(Action::Probe));
        if let Some(ballot) = ballot {
            let ballot = self.complete_ballot(ballot);
            self.actions.push(Action::WriteBallot(ballot));
        }
        self.save_snapshots(&unsaved_clusters);
        self.queue_services(services.into_iter().collect(), None);
    }

    /// Adds the waits for `returnAfter` and the state of the directives to a ballot of the health monitor.
    fn complete_ballot(&self, mut ballot: Ballot) -> Ballot {
        ballot.waits = self.overrides.waits.for_ballot(self.now).map(Into::into);
        if !self.has_applied_directives(self.now) {
            return ballot;
        }
        let digests = self.config().clusters_with_ids().filter_map(|(id, cluster)| {
            let digest = self.overrides.directives.digest(id)?;
            Some((cluster.name.clone(), digest))
        });
        let digests = BTreeMap::from_iter(digests);
        // The same directives have another effect in an instance whose clock is wrong.
        ballot.clock = (!digests.is_empty()).then(|| self.clock());
        ballot.directives = Some(digests);
        ballot
    }

    /// Requests new snapshots of the clusters with these names.
    fn save_snapshots<'a>(&mut self, clusters: impl IntoIterator<Item = &'a Label>) {
        for name in clusters {
            if let Some((id, _)) = self.publisher.config().find_cluster(name) {
                self.actions.push(Action::SaveSnapshot(id));
            }
        }
    }

    /// Turns the work that the waits for `returnAfter` have left into ballots, snapshots and rebuilds of table entries.
    fn apply_wait_effects(&mut self) {
        let WaitEffects { names, clusters } = self.overrides.waits.take_effects();
        if !clusters.is_empty() {
            self.update_health(HealthMonitor::hurry_ballot);
        }
        self.save_snapshots(&clusters);
        // One `None` among the names stands for all names.
        let names: Option<Vec<FederatedKey>> = names.into_iter().collect();
        let names = names.unwrap_or_else(|| self.index.keys());
        self.queue_services(names, None);
    }

    /// Returns the time of day of the event that is being handled.
    fn clock(&self) -> Timestamp {
        self.clock_at(self.now)
    }

    /// Returns the time of day at `now`, according to the last [`Event::WallClock`].
    pub fn clock_at(&self, now: Moment) -> Timestamp {
        let (reading, read_at) = self.wall_clock;
        reading.checked_add(now - read_at).unwrap_or(Timestamp::MAX)
    }

    fn cluster_name(&self, cluster: ClusterId) -> &Label {
        &self.config().cluster(cluster).name
    }
}

/// Handling of updates from clusters. By its kind, an object changes the index, load reports, health votes or directives.
impl Control {
    fn apply_update(&mut self, cluster: ClusterId, update: Update) {
        let kind = update.kind();
        if is_in_snapshots(kind) {
            self.compilation.dirty_clusters.insert(cluster);
        }
        if let Update::Reset { objects, .. } = &update {
            self.compilation.trim_memory |= objects.len() > SERVICES_PER_TURN;
            let has_replaced_snapshot = self.clusters.set_listed(cluster, kind, &mut self.publisher);
            if has_replaced_snapshot {
                self.actions.push(Action::ReportSynced);
            }
        }
        match kind.spec().store {
            Store::Index(_) => self.apply_to_index(cluster, update),
            Store::Loads => self.apply_load(cluster, update),
            Store::Votes => self.apply_ballot(cluster, update),
            Store::Directives => self.apply_directive(cluster, update),
            Store::Acme => self.actions.push(Action::ReadAcmeUpdates(cluster, update)),
        }
        yield_if_due();
    }

    /// Applies a cluster's update to the object index. Readiness changes and mass deletions affect answers at once.
    fn apply_to_index(&mut self, cluster: ClusterId, update: Update) {
        let changes = self.index.apply(cluster, update, self.now);
        self.check_held_readiness(cluster);
        self.updater().set_surviving_services(cluster, &changes);
        let changes = self.updater().set_ready(cluster, changes);
        self.queue_changes(changes);
    }

    /// Ends the grace periods that have expired. During them, services keep their last readiness or addresses.
    fn tick_index(&mut self) {
        let changes = self.index.tick(self.now);
        let config = self.config().clone();
        for (cluster, _) in config.clusters_with_ids() {
            self.check_held_readiness(cluster);
        }
        self.queue_changes(changes);
    }

    /// Schedules a rebuild of the table entries that `changes` affects, and warns of an exceeded limit.
    fn queue_changes(&mut self, changes: IndexChanges) {
        if changes.gateways {
            self.compilation.queue_all_sets(&self.publisher);
        }
        self.queue_services(self.overrides.target_users.affected_by(&changes), None);
        self.queue_services(changes.services, changes.synced);
        if let Some((cluster, exceeded)) = changes.limit_exceeded {
            self.warn_of_limit(cluster, exceeded);
        }
    }

    /// Counts a ballot that was just written. Lists are ignored, because they do not show the age of a ballot.
    /// Deletions are ignored, because ballots expire.
    fn apply_ballot(&mut self, cluster: ClusterId, update: Update) {
        if let (Some(health), Update::Apply(Object::Ballot(ballot))) = (&mut self.overrides.health, update) {
            self.latency.apply_report(cluster, &ballot.latency, self.now);
            health.apply_ballot(&self.publisher.config().cluster(cluster).name, ballot, self.now);
        }
    }

    /// Counts that a cluster or one of its services exceeds a size limit, and logs a warning unless it was logged
    /// before.
    fn warn_of_limit(&mut self, cluster: ClusterId, exceeded: LimitExceeded) {
        self.actions.push(Action::CountExceededLimit(cluster));
        // A list can exceed several limits, but its changes name only one.
        for exceeded in self.index.exceeded_limits(cluster).chain([exceeded]) {
            self.limit_warnings.warn_once(cluster, exceeded, self.publisher.config());
        }
    }
}

/// Measurement of round-trip times, and its effect on the order of the clusters.
impl Control {
    /// Passes the connection times of probes to the latency tracker. Addresses that several clusters share are skipped.
    fn apply_probe_times(&mut self, times: Vec<(IpAddr, Duration)>) {
        let Some(health) = &self.overrides.health else { return };
        let config = self.publisher.config();
        let cluster_times = times.into_iter().filter_map(|(address, time)| {
            let (cluster, _) = config.find_cluster(health.only_cluster_at(address)?)?;
            Some((cluster, time))
        });
        self.latency.apply_probes(cluster_times, self.now);
    }

    fn tick_latency(&mut self) {
        if let Some(report) = self.latency.tick(self.now) {
            self.update_health(|health| health.set_latency(report));
        }
        if let Some(times) = self.latency.take_cluster_times() {
            let old = self.publisher.geo_map_publisher().order_clusters(self.publisher.config(), times);
            if let Some(old) = old {
                self.actions.push(Action::Release(old));
            }
        }
    }
}

/// Applies all measured times to a table that answers no queries yet.
fn apply_latency(latency: &LatencyTracker, table: &Publisher) {
    // The table has no readers, so the replaced order can be freed at once.
    drop(table.geo_map_publisher().order_clusters(table.config(), latency.between_clusters()));
}

/// Effects of directives, which are operators' instructions such as a drain, on the table and the health checks.
impl Control {
    fn apply_directive(&mut self, cluster: ClusterId, update: Update) {
        let wall_clock = self.clock();
        let changes = self.overrides.directives.apply(cluster, update, self.now, wall_clock);
        if changes.has_other_directives {
            self.update_health(HealthMonitor::hurry_ballot);
        }
        if changes.exceeded_limit {
            self.warn_of_limit(cluster, LimitExceeded::Objects(ObjectKind::Directive));
        }
        self.apply_directive_changes(changes);
    }

    fn tick_directives(&mut self) {
        let changes = self.overrides.directives.tick(self.now);
        self.apply_directive_changes(changes);
    }

    /// Applies changed operator directives, such as drains, to the table, and schedules rebuilds of affected services.
    fn apply_directive_changes(&mut self, changes: DirectiveChanges) {
        let DirectiveChanges { changed_subjects, shifted_clusters, has_forced_cluster, .. } = changes;
        for cluster in shifted_clusters {
            self.overrides.publish_cluster(&mut self.publisher, cluster);
        }
        let mut changed_services = BTreeSet::new();
        for subject in changed_subjects {
            // A gradual drain has many steps, which are not logged.
            if self.overrides.directives.effect(&subject).shifted_share == 0 {
                self.log_directive_effect(&subject);
            }
            match subject {
                DirectiveSubject::Service(cluster, key) => {
                    // A directive for a Service also applies to the host names that route to it.
                    if let Some(service) = key.as_service() {
                        changed_services.extend(self.index.hosts_of_service(cluster, service).map(FederatedKey::Host));
                    }
                    changed_services.insert(key);
                }
                DirectiveSubject::Cluster(cluster) => {
                    self.overrides.publish_cluster(&mut self.publisher, cluster);
                    self.compilation.queue_all_sets(&self.publisher);
                }
            }
        }
        let services = if has_forced_cluster { self.index.keys() } else { Vec::from_iter(changed_services) };
        self.queue_services(services, None);
    }

    fn log_directive_effect(&self, subject: &DirectiveSubject) {
        let (cluster, service) = match subject {
            DirectiveSubject::Cluster(cluster) => (*cluster, None),
            DirectiveSubject::Service(cluster, key) => (*cluster, Some(key)),
        };
        let DirectiveEffect { drained, forced_up, short_ttl, .. } = self.overrides.directives.effect(subject);
        let effect = match (forced_up, drained, short_ttl) {
            (true, ..) => "is forced up",
            (false, true, _) => "is drained",
            (false, false, true) => "will soon be drained: answers use the shortest TTL",
            (false, false, false) => "has no active directive",
        };
        let service = service.map_or_else(|| "all".to_owned(), ToString::to_string);
        info!(cluster = %self.cluster_name(cluster), %service, effect, "directive effect changed");
    }
}

/// Changes of a whole cluster that also affect its services.
impl Control {
    /// Loads a cluster's snapshot, and writes its services to the table. The cluster then counts as synced.
    fn restore(&mut self, cluster: ClusterId, snapshot: RestoredCluster) {
        let RestoredCluster { written, was_unresponsive, hostnames, mut objects, overdue, health, waits, loads } =
            snapshot;
        self.restore_health(cluster, health);
        let name = self.cluster_name(cluster).clone();
        let clock = self.clock();
        self.overrides.waits.restore(&name, waits, self.now, clock);
        // A cluster with fixed addresses has no objects.
        if self.config().cluster(cluster).source.has_addresses() {
            return;
        }

        let mut kinds = self.config().cluster(cluster).kinds();
        kinds.retain(|kind| is_in_snapshots(*kind));
        let directives = objects.extract_if(.., |object| object.kind() == ObjectKind::Directive).collect();
        let autoscalers = objects.extract_if(.., |object| object.kind() == ObjectKind::Autoscaler).collect();
        // Directives are only used if the source will update them.
        let directives = if kinds.contains(&ObjectKind::Directive) { directives } else { Vec::new() };
        self.clusters.set_restored(cluster, kinds, written, was_unresponsive, &mut self.publisher);
        self.apply_directive(
            cluster,
            Update::Reset { kind: ObjectKind::Directive, objects: directives, keep: Vec::new() },
        );
        for changes in self.index.restore(cluster, objects, &overdue, self.now) {
            self.queue_changes(IndexChanges { synced: None, ..changes });
        }
        self.overrides.loads.restore(cluster, loads, written, self.now, clock);
        if ObjectKind::Autoscaler.is_read_from(self.config().cluster(cluster)) {
            let kind = ObjectKind::Autoscaler;
            self.apply_load(cluster, Update::Reset { kind, objects: autoscalers, keep: Vec::new() });
        }
        self.compile_all();

        // Only compiled services have registered their hostnames.
        let services = self.overrides.hostnames.restore(hostnames);
        self.queue_services(services, None);
        self.compile_all();
        self.clusters.publish_sync_state(cluster, &self.index, &mut self.publisher);
        self.actions.push(Action::ReportSynced);
        let (services, slices) = self.index.counts(cluster);
        info!(cluster = %self.cluster_name(cluster), services, slices, %written, "restored from snapshot");
    }

    /// Updates the flag that ranks a cluster last in answers because most of its services became unready at once.
    fn check_held_readiness(&mut self, cluster: ClusterId) {
        let has_changed = self.clusters.check_held_readiness(cluster, &self.index, &mut self.publisher);
        // With `returnAfter`, this state counts as a failure of each name. Only their compilation records that.
        if has_changed && self.overrides.waits.is_enabled() {
            self.queue_services(self.index.keys(), None);
        }
    }
}

/// Turns in which the record table entries of changed services are rebuilt (compiled), and the work that follows them.
impl Control {
    /// Returns how urgently changed services need their table entries rebuilt, or `None` if the table is up to date.
    pub fn pending_work(&self) -> Option<PendingWork> {
        self.compilation.pending_work()
    }

    /// Returns the number of large changes whose services are not all compiled yet.
    pub fn backlog_length(&self) -> usize {
        self.compilation.backlog.len()
    }

    /// Schedules a rebuild of the services' table entries. After that, the cluster `synced` is marked as synced.
    fn queue_services(&mut self, services: Vec<FederatedKey>, synced: Option<ClusterId>) {
        self.compilation.queue_services(services, synced, &mut self.publisher);
    }

    /// Returns the writer of the record table for the current event.
    fn updater(&mut self) -> TableUpdater<'_> {
        let Control { compilation, index, overrides, publisher, now, .. } = self;
        TableUpdater { compilation, index, overrides, publisher, now: *now }
    }

    fn compile_all(&mut self) {
        while self.pending_work().is_some() {
            self.compile_turn();
        }
    }

    /// Rebuilds the table entries of a limited number of changed services. Small updates go before large ones.
    fn compile_turn(&mut self) {
        let dirty_clusters = std::mem::take(&mut self.compilation.dirty_clusters);
        self.actions.extend(dirty_clusters.into_iter().map(Action::SaveSnapshot));
        self.updater().compile_batch();
        if !self.compilation.batch.is_empty() || !self.compilation.sets.is_empty() {
            return;
        }

        let synced = self.updater().compile_backlog();
        if !synced.is_empty() {
            for cluster in synced {
                self.finish_sync(cluster);
            }
            self.actions.push(Action::ReportSynced);
            self.forget_hostnames();
        }
        if self.compilation.backlog.is_empty() {
            for cluster in std::mem::take(&mut self.compilation.shrunken_clusters) {
                self.publisher.set_surviving_services(cluster, None);
            }
            if std::mem::take(&mut self.compilation.trim_memory) {
                self.actions.push(Action::TrimMemory);
            }
        }
    }

    /// Stops resolving the load balancer hostnames of services that no cluster has any more, as after a cluster's removal.
    fn forget_hostnames(&mut self) {
        // The services of an unsynced cluster may return, and the addresses of their hostnames are still useful.
        if !self.clusters.are_all_synced() {
            return;
        }
        let services: Vec<FederatedKey> =
            self.overrides.hostnames.services().filter(|key| self.publisher.set(key).is_none()).cloned().collect();
        let mut gone = Vec::new();
        self.index.services(&services, |key, service| {
            if service.is_none() {
                gone.push(key);
            }
        });
        for key in gone {
            self.overrides.hostnames.set_hostnames(key, &[], Moment::default());
        }
    }

    /// Marks a cluster as synced after its services were compiled, and reports that.
    fn finish_sync(&mut self, cluster: ClusterId) {
        self.clusters.publish_sync_state(cluster, &self.index, &mut self.publisher);
        let (services, slices) = self.index.counts(cluster);
        info!(cluster = %self.cluster_name(cluster), services, slices, "synced");
    }
}

/// Change of the configuration. Clusters keep their state by name, because their IDs can change.
impl Control {
    fn reconfigure(&mut self, settings: NewSettings) {
        let NewSettings { config, zones, geo_map } = settings;
        // Pending work and actions refer to clusters by their old IDs. The snapshots of all clusters are written again,
        // because the rules of a cluster may have changed.
        self.compile_all();
        self.record_failovers();
        self.close_events(|_| true);
        let served_names = self.served_names();
        self.actions.retain(|action| !matches!(action, Action::SaveSnapshot(_)));
        self.compilation.dirty_clusters.clear();
        self.actions.extend(config.clusters_with_ids().map(|(id, _)| Action::SaveSnapshot(id)));
        self.limit_warnings = LimitWarnings::default();

        let old = self.config().clone();
        let now = self.now;
        self.unsynced.reconfigure(&config, |name| is_synced(&old, &self.index, name), now);
        let mut index = new_index(&config).with_hash_seed(self.environment.hash_seed);
        self.clusters.reconfigure(&old, &config, &mut self.index, &mut index, now);
        self.index = index;
        self.overrides.reconfigure(&old, &config, &self.environment.instance, now);
        self.latency.reconfigure(config.clone());
        // The ballots would otherwise repeat the last times forever.
        if old.location.latency != config.location.latency || old.own_cluster != config.own_cluster {
            self.update_health(|health| health.set_latency(Default::default()));
        }
        if old.health.is_some() && config.health.is_none() {
            self.actions.push(Action::StopProber);
        }

        self.replace_table(config, &zones, geo_map);
        self.update_health(|health| health.remove_unused(now));
        self.apply_health_effects();
        self.compile_all();
        self.forget_hostnames();
        self.overloads.mark_outdated();
        self.record_reconfiguration(&served_names);
    }

    /// Compiles all services into a new table. Queries use the old one until the new one is complete.
    fn replace_table(&mut self, config: Arc<Config>, zones: &[ZoneData], geo_map: GeoMap) {
        let services = self.index.all_services();
        let old_notes = std::mem::take(&mut self.compilation.notes);
        let retired = self.publisher.replace(
            config,
            zones,
            |table| {
                table.set_geo_map(geo_map);
                apply_latency(&self.latency, table);
                self.unsynced.apply_to(table);
                table.reserve(services.count());
                for (cluster, state) in self.clusters.iter() {
                    state.apply_to(cluster, table);
                    self.overrides.publish_cluster(table, cluster);
                }
                self.overrides.publish_cluster_loads(table, self.now);
                services.for_each(|service| {
                    let notes = self.overrides.publish(table, &self.index, &service.key, Some(service), self.now);
                    // Unchanged notes were already logged with the old configuration.
                    if !notes.is_empty() && old_notes.get(&service.key) != notes {
                        self.compilation.note_log.write(table.config(), service, &notes, self.now);
                    }
                    self.compilation.notes.set(&service.key, notes);
                });
            },
            |id| !self.clusters.get(id).is_awaited(),
        );
        self.actions.push(Action::Release(retired));
    }
}

/// Shortcuts for callers with fixed input: offline commands and tests. The resulting I/O actions are not performed.
impl Control {
    /// Replaces all objects of a cluster with `objects`, as if they had just been listed from its API server.
    pub fn set_objects(&mut self, cluster: ClusterId, mut objects: Vec<Object>) {
        let mut kinds = self.config().cluster(cluster).kinds();
        // EndpointSlices come first, because Services without them are held back.
        kinds.sort_by_key(|kind| *kind != ObjectKind::EndpointSlice);
        for kind in kinds {
            let objects = objects.extract_if(.., |object| object.kind() == kind).collect();
            self.handle(self.now, Event::ClusterUpdate(cluster, Update::Reset { kind, objects, keep: Vec::new() }));
        }
    }

    /// Brings the record table up to date with all changes. The present loads take their full effect at once.
    pub fn settle(&mut self) {
        // Compilation finds the annotations that name autoscalers.
        self.compile_all();
        self.settle_loads();
        self.compile_all();
        self.record_overloads();
    }
}

/// Read access for the status page, `explain`, dumps and snapshots.
impl Control {
    pub fn config(&self) -> &Arc<Config> {
        self.publisher.config()
    }

    /// Returns the time of the last event.
    pub fn now(&self) -> Moment {
        self.now
    }

    pub fn index(&self) -> &Index {
        &self.index
    }

    /// Reports whether an object of a cluster occupies memory. It may do so after its deletion.
    pub fn stores(&self, cluster: ClusterId, kind: ObjectKind, key: &ObjectKey) -> bool {
        match kind.spec().store {
            Store::Index(_) => self.index.contains(cluster, kind, key),
            Store::Loads => self.overrides.loads.contains(cluster, kind, key),
            Store::Directives => self.overrides.directives.contains(cluster, key),
            Store::Votes => false,
            // The owner of the state machine keeps these updates, and ignores their deletion.
            Store::Acme => true,
        }
    }

    pub fn cluster(&self, cluster: ClusterId) -> &TrackedCluster {
        self.clusters.get(cluster)
    }

    pub fn loads(&self) -> &LoadTracker {
        &self.overrides.loads
    }

    pub fn latency(&self) -> &LatencyTracker {
        &self.latency
    }

    pub fn directives(&self) -> &DirectiveTracker {
        &self.overrides.directives
    }

    /// Reports whether the answers follow the directives. One for a whole cluster can change more services than are compiled
    /// at once.
    pub fn has_applied_directives(&self, now: Moment) -> bool {
        self.pending_work().is_none() && !self.overrides.directives.is_due(now)
    }

    pub fn waits(&self) -> &WaitTracker {
        &self.overrides.waits
    }

    /// Returns the waits of a cluster for its snapshot.
    pub fn saved_waits(&self, cluster: ClusterId) -> Vec<SavedWait> {
        self.overrides.waits.save(self.cluster_name(cluster), self.now, self.clock())
    }

    /// Returns the shares that a cluster passes on, for its snapshot.
    pub fn saved_loads(&self, cluster: ClusterId, now: Moment) -> SavedLoads {
        self.overrides.loads.save(cluster, now, self.clock_at(now))
    }

    pub fn hostnames(&self) -> &BalancerNameTracker {
        &self.overrides.hostnames
    }

    /// Returns the health monitor, or `None` if health checks are off.
    pub fn health(&self) -> Option<&HealthMonitor> {
        self.overrides.health.as_ref()
    }

    /// Returns the key under which the load balancers of a name are probed and resolved: that of its candidate set (the
    /// host names that share its table entry), or else the name itself.
    pub fn shared_key<'a>(&'a self, name: &'a FederatedKey) -> &'a FederatedKey {
        self.publisher.set_of(name).map_or(name, |set| &set.key)
    }

    /// Returns the probed addresses of a name in ascending order. An address with an HTTP or gRPC probe has two
    /// entries: first the TCP probe that all names at the address share, then that HTTP or gRPC probe.
    pub fn probed_addresses(&self, name: &FederatedKey) -> Vec<(&ProbedAddress, &AddressState)> {
        let Some(health) = self.health() else { return Vec::new() };
        // Host names that share a table entry form a candidate set, and their load balancers are probed under its key.
        let candidate_set_key = self.publisher.set_of(name).map(|set| &set.key);
        let keys = candidate_set_key.into_iter().chain([name]);
        let mut addresses: Vec<_> = keys.flat_map(|key| health.addresses_of(key)).collect();
        // The shared TCP probe has `service: None`, which sorts first.
        addresses.sort_by_key(|(address, _)| *address);
        addresses
    }

    /// Reports whether the cluster has not synced within its time limit, so that answers no longer wait for it.
    pub fn is_absent(&self, cluster: ClusterId) -> bool {
        !self.index.is_synced(cluster) && self.unsynced.is_absent(self.cluster_name(cluster))
    }

    pub fn notes(&self) -> &Notes {
        &self.compilation.notes
    }

    /// Returns the current reasons why the state machine ignores or distrusts data of a whole cluster.
    pub fn cluster_notes(&self, cluster: ClusterId) -> Vec<Reason> {
        let mut reasons = limit_notes(cluster, &self.index, self.config());
        let omitted_hostnames = self.hostnames().omitted_count(self.cluster_name(cluster));
        if omitted_hostnames > 0 {
            reasons.push(Reason::TooManyLoadBalancerNames(omitted_hostnames));
        }
        let unprobed_names = self.health().map_or(0, |health| health.unprobed_names(self.cluster_name(cluster)));
        if unprobed_names > 0 {
            reasons.push(Reason::TooManyProbes(unprobed_names));
        }
        for held in self.index.held_deletions().into_iter().filter(|held| held.cluster == cluster) {
            reasons.push(Reason::HeldDeletions { count: held.count, kinds: held.kind.plural() });
        }
        let held_readiness = self.clusters.held_readiness(cluster, &self.index);
        if held_readiness > 0 {
            reasons.push(Reason::MassUnready(held_readiness));
        }
        reasons
    }

    pub fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    /// Returns the backends of a service as the clients inside clusters (`internal`) or outside get them: one per cluster,
    /// with the addresses of their host names.
    pub fn backends_in_view(&self, service: FederatedService, internal: bool) -> Vec<ClusterBackend> {
        self.overrides.backends_in_view(service, &self.publisher, &self.index, internal)
    }

    /// Returns all services of the index.
    pub fn services(&self) -> Vec<FederatedService> {
        let mut all = Vec::new();
        self.index.all_services().for_each(|service| all.push(service.clone()));
        all
    }
}

/// Returns an empty index with the rules and limits of a configuration.
pub fn new_index(config: &Config) -> Index {
    Index::new(config.clusters.iter().map(index_policy).collect())
        .with_host_rules(config)
        .with_fixed_clusters(config)
        .with_max_objects(config.limits.objects_per_cluster)
        .with_max_endpoints(config.limits.endpoints_per_service)
}

/// Returns the rules by which the index interprets the objects of a cluster.
fn index_policy(cluster: &ClusterConfig) -> ClusterPolicy {
    let kinds = cluster.kinds();
    ClusterPolicy {
        // Manifests may omit EndpointSlices.
        slices: if cluster.source.is_api_server() { SlicePolicy::Expected } else { SlicePolicy::Optional },
        has_services: cluster.export != ExportRule::Nothing,
        honor_service_exports: cluster.export == ExportRule::ServiceExport,
        needs_exports: kinds.contains(&ObjectKind::ServiceExport),
        needs_imports: kinds.contains(&ObjectKind::ServiceImport),
        needs_hosts: kinds.contains(&ObjectKind::HttpRoute),
    }
}

/// Shortcuts for test cases. They set state directly that would otherwise need a long series of events.
#[cfg(any(test, feature = "test-support"))]
impl Control {
    /// Sets the health of an address. It applies to the candidate sets, and to other entries that are built from now on.
    pub fn assume_health(&mut self, address: IpAddr, health: crate::model::Health) {
        self.overrides.assumed_health.insert(address, health);
        self.compilation.queue_all_sets(&self.publisher);
    }

    /// Lists a cluster last in answers, as if most of its services had become unready at once.
    pub fn assume_mass_unready(&mut self, cluster: ClusterId) {
        self.publisher.set_mass_unready(cluster, true);
    }
}

#[cfg(test)]
mod tests;
