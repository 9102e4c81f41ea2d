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

mod backlog;
mod balancer_names;
mod clusters;
mod compilation;
mod event;
mod failovers;
mod load_reports;
mod metrics;
mod notes;
mod overrides;
mod own_targets;
mod unsynced;

use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tracing::{info, warn};

pub use self::balancer_names::{
    BalancerNameTracker, FamilyResult, Lookup, LookupError, LookupResult, MAX_RESOLVED_ADDRESSES, MIN_LOOKUP_TTL,
    ResolvedAddresses, ResolvedHostnames,
};
pub use self::clusters::TrackedCluster;
use self::clusters::{UNRESPONSIVE_AFTER, is_in_snapshots};
pub use self::compilation::PendingWork;
use self::compilation::{Compilation, SERVICES_PER_TURN};
pub use self::event::{Action, Change, ChangeKind, Event, NewSettings, RestoredCluster};
use self::failovers::OpenEvent;
use self::load_reports::LoadReportChanges;
pub use self::metrics::write_metrics;
pub use self::notes::{Notes, note_sentence};
pub use self::overrides::backend_shedding;
use self::overrides::{Overrides, service_shedding};
use self::unsynced::{UnsyncedSources, is_synced};
use crate::directives::{DirectiveChanges, DirectiveEffect, DirectiveTracker};
use crate::dns::zonefile::ZoneData;
use crate::health::{AddressState, HealthEffects, HealthMonitor, SavedHealth, SavedWait, WaitEffects, WaitTracker};
use crate::index::{
    ClusterPolicy, Index, IndexChanges, LimitExceeded, MAX_SLICES, Object, ObjectKey, ObjectKind, Requirement,
    SlicePolicy, Store, Update,
};
use crate::latency::LatencyTracker;
use crate::load::{LoadSubject, LoadTracker};
use crate::model::health::{Ballot, ProbedAddress};
use crate::model::{
    Category, ClusterBackend, ClusterId, FederatedKey, FederatedService, Health, Label, Moment, Reason, ServiceKey,
    count_of,
};
use crate::pacing::{dedup_paced, paced, sort_paced, sorted_unique_paced, yield_if_due};
use crate::settings::{ClusterConfig, ClusterScope, Config, ExportRule};
use crate::table::{GeoMap, MAX_SURVIVING_SERVICES, Publisher};

/// Maximum number of different warnings about clusters or services that exceed a size limit.
const MAX_LIMIT_WARNINGS: usize = 100;
/// Maximum number of addresses that one event names in the recent changes. The rest is only counted.
const MAX_NAMED_ADDRESSES: usize = 10;

/// State of all clusters, and the only writer of the record table.
pub struct Control {
    /// Monotonic time of the event that is being handled.
    now: Moment,
    /// Last reading of the wall clock, and the monotonic time at which it was read.
    wall_clock: (Timestamp, Moment),
    environment: Environment,
    index: Index,
    /// State of each configured cluster, by [`ClusterId`].
    clusters: Vec<TrackedCluster>,
    unsynced: UnsyncedSources,
    overrides: Overrides,
    latency: LatencyTracker,
    compilation: Compilation,
    publisher: Publisher,
    /// Failovers and recoveries that are not reported yet.
    open_events: Vec<OpenEvent>,
    /// Size limits that a cluster has exceeded and that were already logged, so that each warning appears once.
    limit_warnings: BTreeSet<(ClusterId, LimitExceeded)>,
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
            clusters: config.clusters.iter().map(|_| TrackedCluster::default()).collect(),
            unsynced: UnsyncedSources::at_start(&config),
            overrides: Overrides::new(&config, &instance, jitter_seed),
            latency: LatencyTracker::new(config.clone()),
            compilation: Compilation::default(),
            publisher,
            open_events: Vec::new(),
            limit_warnings: BTreeSet::new(),
            actions: Vec::new(),
        };
        // A cluster that exports nothing and only votes is synced from the start.
        for (id, _) in config.clusters_with_ids() {
            control.publish_sync_state(id);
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
            Event::Contact(cluster, last) => self.check_responsiveness(cluster, last),
            Event::HeldReadiness(cluster, count) => {
                self.clusters[cluster.index()].held_by_peer = count;
                self.check_held_readiness(cluster);
            }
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
                self.tick_loads();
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
            self.next_relist(),
            self.latency.next_deadline(),
            self.open_events.iter().map(|open| open.closes).min(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Handles the deadlines of health checks, waits, lookups, first syncs and repeated lists.
    fn start_due_work(&mut self) {
        // Ballots must also be sent and expire while constant updates leave the driver no time for timeouts.
        let now = self.now;
        self.update_health(|health| health.tick(now));
        self.overrides.waits.tick(now);
        self.actions.extend(self.overrides.hostnames.tick(self.now).into_iter().map(Action::Resolve));
        self.unsynced.check(self.now, &self.index, &mut self.publisher, &mut self.actions);
        self.request_relists();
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
        let HealthEffects { commands, ballot, has_other_ballots, verdicts, services, unsaved_clusters } =
            health.take_effects();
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
        self.notify_of_verdicts(verdicts);
        self.queue_services(services.into_iter().collect(), None);
    }

    /// Adds the waits for `returnAfter` and the digests of the applied directives to a ballot of the health monitor.
    fn complete_ballot(&self, mut ballot: Ballot) -> Ballot {
        ballot.waits = self.overrides.waits.for_ballot(self.now).map(Into::into);
        // A digest confirms that the answers follow the directives, so the table must be up to date.
        ballot.directives = if self.pending_work().is_some() {
            None
        } else {
            let digests = self.config().clusters_with_ids().filter_map(|(id, cluster)| {
                let digest = self.overrides.directives.digest(id)?;
                Some((cluster.name.clone(), digest))
            });
            Some(digests.collect())
        };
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

    /// Adds the addresses with new health verdicts to the list of recent changes.
    fn notify_of_verdicts(&mut self, verdicts: Vec<(ProbedAddress, Health)>) {
        let kind = ChangeKind::Health;
        let more = verdicts.len().saturating_sub(MAX_NAMED_ADDRESSES);
        for (address, health) in verdicts.into_iter().take(MAX_NAMED_ADDRESSES) {
            let text = format!("{} is {}", address.host_port(), health.label());
            let change = Change { kind, cluster: Some(address.cluster), service: address.service, text };
            self.actions.push(Action::Notify(change));
        }
        if more > 0 {
            let text = format!("the health of {} has also changed", count_of(more, "more address"));
            self.actions.push(Action::Notify(Change { kind, cluster: None, service: None, text }));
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
        let (reading, read_at) = self.wall_clock;
        reading.checked_add(self.now - read_at).unwrap_or(Timestamp::MAX)
    }

    /// Adds an entry about a cluster to the list of recent changes.
    fn notify(
        &mut self,
        kind: ChangeKind,
        cluster: ClusterId,
        service: Option<&FederatedKey>,
        text: impl Into<String>,
    ) {
        let cluster = Some(self.cluster_name(cluster).clone());
        let service = service.cloned();
        self.actions.push(Action::Notify(Change { kind, cluster, service, text: text.into() }));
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
            self.set_listed(cluster, kind);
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
        self.log_service_change(cluster, &update);
        let changes = self.index.apply(cluster, update, self.now);
        self.check_held_readiness(cluster);
        self.set_surviving_services(cluster, &changes);
        let changes = self.set_ready(cluster, changes);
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
            self.queue_all_sets();
        }
        self.queue_services(self.overrides.target_users.affected_by(&changes), None);
        self.queue_services(changes.services, changes.synced);
        if let Some((cluster, exceeded)) = changes.limit_exceeded {
            self.warn_of_limit(cluster, exceeded);
        }
    }

    /// Writes the readiness changes in `changes` directly to the record table. Returns the changes that need a rebuild of
    /// their table entries instead.
    ///
    /// A large number of readiness changes is left to the rebuild, so that other updates do not wait. The same applies
    /// during a drain, when readiness decides whether answers fall back to a drained cluster, and with
    /// `returnAfter`, when it starts a wait.
    fn set_ready(&mut self, cluster: ClusterId, mut changes: IndexChanges) -> IndexChanges {
        let Overrides { directives, waits, .. } = &self.overrides;
        if changes.readiness.len() > SERVICES_PER_TURN || directives.has_drains() || waits.is_enabled() {
            return changes.merge_readiness();
        }
        if !changes.readiness.is_empty() {
            self.queue_services(self.overrides.target_users.affected_by(&changes), None);
        }
        for (key, ready) in changes.readiness.drain(..) {
            self.publisher.set_ready(&key.into(), cluster, ready);
        }
        changes
    }

    fn apply_load(&mut self, cluster: ClusterId, update: Update) {
        let limit = self.config().limits.objects_per_cluster as usize;
        let kind = update.kind();
        let LoadReportChanges { changed_subjects, exceeded_limit } =
            self.overrides.load_reports.apply(cluster, update, &mut self.overrides.loads, limit, self.now);
        self.apply_shedding_changes(changed_subjects);
        if exceeded_limit {
            self.warn_of_limit(cluster, LimitExceeded::Objects(kind));
        }
    }

    fn tick_loads(&mut self) {
        let changed = self.overrides.loads.tick(self.now);
        self.apply_shedding_changes(changed);
    }

    /// Updates the record table after the load of `subjects` has changed how often answers prefer other clusters. A few
    /// services are updated in place. Many are queued for a rebuild instead, so that other updates do not wait.
    fn apply_shedding_changes(&mut self, subjects: Vec<LoadSubject>) {
        let Control { publisher, overrides, index, .. } = self;
        let is_long = subjects.len() > SERVICES_PER_TURN;
        let mut services = Vec::new();
        for subject in subjects {
            // The load of a Service also applies to the host names that route to it.
            if let LoadSubject::Service(cluster, FederatedKey::Service(key)) = &subject {
                services.extend(index.hosts_of_service(*cluster, key).map(FederatedKey::Host));
            }
            match subject {
                LoadSubject::Cluster(cluster) => overrides.publish_cluster(publisher, cluster),
                // The shedding of a host name also depends on its backend Services.
                LoadSubject::Service(_, key) if is_long || key.as_host().is_some() => services.push(key),
                LoadSubject::Service(_, key) => {
                    publisher.set_service_shedding(&key, |cluster| {
                        service_shedding(&overrides.loads, &overrides.directives, cluster, &key)
                    });
                    yield_if_due();
                }
            }
        }
        sort_paced(&mut services, Ord::cmp);
        dedup_paced(&mut services);
        self.queue_services(services, None);
    }

    /// Counts a ballot that was just written. Lists say nothing about the age of ballots, and deleted ones expire.
    fn apply_ballot(&mut self, cluster: ClusterId, update: Update) {
        if let (Some(health), Update::Apply(Object::Ballot(ballot))) = (&mut self.overrides.health, update) {
            self.latency.apply_report(cluster, &ballot.latency, self.now);
            health.apply_ballot(&self.publisher.config().cluster(cluster).name, ballot, self.now);
        }
    }

    /// Adds a changed Service, route or Gateway to the change log, once its cluster is synced.
    fn log_service_change(&mut self, cluster: ClusterId, update: &Update) {
        if !self.index.is_synced(cluster) {
            return;
        }
        match update {
            Update::Apply(Object::Service(service)) => {
                self.notify(ChangeKind::Service, cluster, Some(&service.key.clone().into()), "was added or changed");
            }
            Update::Delete(ObjectKind::Service, object) => {
                let key = object.to_service_key().map(FederatedKey::Service);
                self.notify(ChangeKind::Service, cluster, key.as_ref(), "was deleted");
            }
            Update::Apply(object) if object.kind().spec().requirement == Requirement::Hosts => {
                // Controllers often write parts of the status that Signpost does not use.
                let kind = object.kind();
                let key = object.key();
                if self.index.host_object(cluster, kind, &key).as_ref() != Some(object) {
                    let text = format!("{} {key} was added or changed", kind.name());
                    self.notify(ChangeKind::Service, cluster, None, text);
                }
            }
            Update::Delete(kind, key) if self.index.host_object(cluster, *kind, key).is_some() => {
                self.notify(ChangeKind::Service, cluster, None, format!("{} {key} was deleted", kind.name()));
            }
            _ => {}
        }
    }

    /// Logs a warning that a cluster or one of its services exceeds a size limit, unless it was logged before.
    fn warn_of_limit(&mut self, cluster: ClusterId, exceeded: LimitExceeded) {
        self.actions.push(Action::CountExceededLimit(cluster));
        for exceeded in self.index.exceeded_limits(cluster).chain([exceeded]) {
            if self.limit_warnings.len() >= MAX_LIMIT_WARNINGS {
                break;
            }
            let is_new = self.limit_warnings.insert((cluster, exceeded.clone()));
            if !is_new {
                continue;
            }
            let config = self.publisher.config();
            let name = &config.cluster(cluster).name;
            let limits = &config.limits;
            match exceeded {
                LimitExceeded::Objects(kind) => warn!(
                    cluster = %name,
                    kind = kind.label(),
                    limit = limits.objects_per_cluster,
                    "limits.objectsPerCluster reached, ignoring further objects"
                ),
                LimitExceeded::Endpoints(service) => warn!(
                    cluster = %name,
                    %service,
                    limit = limits.endpoints_per_service,
                    "limits.endpointsPerService reached, ignoring further endpoints"
                ),
                LimitExceeded::Slices(service) => warn!(
                    cluster = %name,
                    %service,
                    limit = MAX_SLICES,
                    "too many EndpointSlices of one service, ignoring further ones"
                ),
            }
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
        self.update_health(HealthMonitor::hurry_ballot);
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
        let DirectiveChanges { changed_subjects, shifted_clusters, has_forced_cluster, exceeded_limit: _ } = changes;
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
                LoadSubject::Service(cluster, key) => {
                    // A directive for a Service also applies to the host names that route to it.
                    if let Some(service) = key.as_service() {
                        changed_services.extend(self.index.hosts_of_service(cluster, service).map(FederatedKey::Host));
                    }
                    changed_services.insert(key);
                }
                LoadSubject::Cluster(cluster) => {
                    self.overrides.publish_cluster(&mut self.publisher, cluster);
                    self.queue_all_sets();
                }
            }
        }
        let services = if has_forced_cluster { self.index.keys() } else { Vec::from_iter(changed_services) };
        self.queue_services(services, None);
    }

    fn log_directive_effect(&mut self, subject: &LoadSubject) {
        let (cluster, service) = match subject {
            LoadSubject::Cluster(cluster) => (*cluster, None),
            LoadSubject::Service(cluster, key) => (*cluster, Some(key)),
        };
        let DirectiveEffect { drained, forced_up, short_ttl, .. } = self.overrides.directives.effect(subject);
        let effect = match (forced_up, drained, short_ttl) {
            (true, ..) => "is forced up",
            (false, true, _) => "is drained",
            (false, false, true) => "will soon be drained: answers use the shortest TTL",
            (false, false, false) => "has no active directive",
        };
        self.notify(ChangeKind::Directive, cluster, service, effect);
        let service = service.map_or_else(|| "all".to_owned(), ToString::to_string);
        info!(cluster = %self.cluster_name(cluster), %service, effect, "directive effect changed");
    }
}

/// Tracking of each cluster's state: synced, restored from a snapshot, unresponsive, or missing most of its services.
impl Control {
    /// Tells the record table that a cluster is completely loaded, provided that the index has all its objects. Unknown
    /// names can then get NXDOMAIN, so the cluster's services must already be in the table.
    fn publish_sync_state(&mut self, cluster: ClusterId) {
        if self.index.is_synced(cluster) {
            self.clusters[cluster.index()].is_synced = true;
            self.publisher.set_synced(cluster);
        }
    }

    /// Loads a cluster's snapshot, and writes its services to the table. The cluster then counts as synced.
    fn restore(&mut self, cluster: ClusterId, snapshot: RestoredCluster) {
        let RestoredCluster { written, hostnames, objects, overdue, health, waits } = snapshot;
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
        let (directives, objects) = objects.into_iter().partition(|object| object.kind() == ObjectKind::Directive);
        // Directives are only used if the source will update them.
        let directives = if kinds.contains(&ObjectKind::Directive) { directives } else { Vec::new() };
        let state = &mut self.clusters[cluster.index()];
        state.restored_kinds = kinds;
        state.snapshot_written = written;
        self.publisher.set_from_snapshot(cluster, true);
        self.apply_directive(
            cluster,
            Update::Reset { kind: ObjectKind::Directive, objects: directives, keep: Vec::new() },
        );
        for changes in self.index.restore(cluster, objects, &overdue, self.now) {
            self.queue_changes(IndexChanges { synced: None, ..changes });
        }
        self.compile_all();

        // Only compiled services have registered their hostnames.
        let services = self.overrides.hostnames.restore(hostnames);
        self.queue_services(services, None);
        self.compile_all();
        self.publish_sync_state(cluster);
        self.actions.push(Action::ReportSynced);
        let (services, slices) = self.index.counts(cluster);
        info!(cluster = %self.cluster_name(cluster), services, slices, %written, "restored from snapshot");
    }

    /// Records that all objects of a kind were listed. Once this holds for all kinds, no data from the snapshot is left.
    fn set_listed(&mut self, cluster: ClusterId, kind: ObjectKind) {
        let state = &mut self.clusters[cluster.index()];
        state.has_listed_directives |= kind == ObjectKind::Directive;
        let is_last = state.restored_kinds == [kind];
        state.restored_kinds.retain(|restored| *restored != kind);
        if is_last {
            self.publisher.set_from_snapshot(cluster, false);
            info!(cluster = %self.cluster_name(cluster), "all objects listed, data from the snapshot no longer used");
        }
    }

    /// Marks a cluster as unresponsive if its API server has sent nothing for 60 s, and clears the mark otherwise.
    fn check_responsiveness(&mut self, cluster: ClusterId, last_contact: Option<Moment>) {
        // An unsynced cluster has no state to distrust.
        let is_unresponsive = self.now >= last_contact.unwrap_or_default() + UNRESPONSIVE_AFTER
            && self.index.is_synced(cluster)
            && self.config().cluster(cluster).is_watched();
        let state = &mut self.clusters[cluster.index()];
        if state.is_unresponsive == is_unresponsive {
            return;
        }
        state.is_unresponsive = is_unresponsive;
        self.publisher.set_unresponsive(cluster, is_unresponsive);
        let name = self.cluster_name(cluster);
        let change = if is_unresponsive {
            warn!(cluster = %name, "API server unresponsive for 60 s, preferring equally near clusters");
            "is unresponsive: equally near clusters are preferred"
        } else {
            info!(cluster = %name, "API server responsive again");
            "is responsive again"
        };
        self.notify(ChangeKind::Cluster, cluster, None, change);
    }

    /// Returns the number of a cluster's unready services that count as ready, according to the index or the cluster's
    /// peer.
    fn held_readiness(&self, cluster: ClusterId) -> usize {
        self.index.held_readiness(cluster).max(self.cluster(cluster).held_by_peer)
    }

    /// Updates the flag that ranks a cluster last in answers because most of its services became unready at once.
    fn check_held_readiness(&mut self, cluster: ClusterId) {
        let held = self.held_readiness(cluster);
        let is_unready = held > 0;
        let state = &mut self.clusters[cluster.index()];
        if state.is_mass_unready == is_unready {
            return;
        }
        state.is_mass_unready = is_unready;
        self.publisher.set_mass_unready(cluster, is_unready);
        // With `returnAfter`, this state counts as a failure of each name. Only their compilation records that.
        if self.overrides.waits.is_enabled() {
            self.queue_services(self.index.keys(), None);
        }
        let name = self.cluster_name(cluster);
        let change = if is_unready {
            warn!(
                cluster = %name,
                services = held,
                "most services became unready within 60 s, keeping this cluster's addresses in the answers but \
                 listing them last"
            );
            "reports most services as unready at once: its addresses stay in the answers, but are listed last"
        } else {
            info!(
                cluster = %name,
                "cluster is no longer listed last, and its unready services are omitted from answers again"
            );
            "is no longer listed last, and its unready services are omitted from answers again"
        };
        self.notify(ChangeKind::Cluster, cluster, None, change);
    }

    fn next_relist(&self) -> Option<Moment> {
        self.index.held_deletions().iter().map(|held| self.cluster(held.cluster).next_relist(held)).min()
    }

    /// Asks clusters to list their objects again, if that is due. The list confirms or cancels postponed mass deletions.
    fn request_relists(&mut self) {
        let held_deletions = self.index.held_deletions();
        // Mass deletions that were confirmed or cancelled need no further list.
        for (id, state) in (0..).map(ClusterId).zip(&mut self.clusters) {
            state
                .last_relists
                .retain(|kind, _| held_deletions.iter().any(|held| held.cluster == id && held.kind == *kind));
        }
        for held in held_deletions {
            // A mass deletion without an entry is new, and is reported once.
            if let Entry::Vacant(new) = self.clusters[held.cluster.index()].last_relists.entry(held.kind) {
                new.insert(self.now);
                let text = format!(
                    "deleted most objects at once: {} stay in use until a new list from the API server confirms \
                     the deletion",
                    count_of(held.count, held.kind.name())
                );
                self.notify(ChangeKind::Cluster, held.cluster, None, text);
                warn!(
                    cluster = %self.cluster_name(held.cluster),
                    kind = held.kind.label(),
                    held = held.count,
                    "more than half of the objects deleted within 60 s, still using them until a new list from \
                     the API server confirms the deletions"
                );
            }
            let state = &mut self.clusters[held.cluster.index()];
            if self.now >= state.next_relist(&held) {
                state.last_relists.insert(held.kind, self.now);
                self.actions.push(Action::Relist(held.cluster));
            }
        }
    }
}

/// Methods that rebuild (compile) the record table entries of changed services.
impl Control {
    /// Returns how urgently changed services need their table entries rebuilt, or `None` if the table is up to date.
    pub fn pending_work(&self) -> Option<PendingWork> {
        self.compilation.pending_work()
    }

    /// Schedules a rebuild of the services' table entries. After that, the cluster `synced` is marked as synced.
    fn queue_services(&mut self, mut services: Vec<FederatedKey>, synced: Option<ClusterId>) {
        // Candidate sets have a queue of their own.
        self.compilation.sets.extend(services.extract_if(.., |key| key.set_number().is_some()));
        if services.len() > SERVICES_PER_TURN {
            self.publisher.reserve(services.len());
            self.compilation.backlog.add(services, synced);
        } else {
            self.compilation.batch.extend(services);
            self.compilation.synced_by_batch.extend(synced);
        }
    }

    fn queue_all_sets(&mut self) {
        self.compilation.sets.extend(self.publisher.sets().map(|set| set.key.clone()));
    }

    fn compile_all(&mut self) {
        while self.pending_work().is_some() {
            self.compile_turn();
        }
    }

    /// Rebuilds the table entries of a limited number of changed services. Small updates go before large ones.
    fn compile_turn(&mut self) {
        let Compilation { batch, dirty_clusters, .. } = &mut self.compilation;
        self.actions.extend(std::mem::take(dirty_clusters).into_iter().map(Action::SaveSnapshot));
        batch.sort();
        batch.dedup();
        let services = batch.split_off(batch.len().saturating_sub(SERVICES_PER_TURN));
        self.compile(&services);
        for _ in 0..SERVICES_PER_TURN {
            let Some(set) = self.compilation.sets.pop_first() else { break };
            self.compile_set(&set);
        }
        if !self.compilation.batch.is_empty() || !self.compilation.sets.is_empty() {
            return;
        }

        let services = self.compilation.backlog.next_services(SERVICES_PER_TURN).to_vec();
        self.compile(&services);
        let mut synced = std::mem::take(&mut self.compilation.synced_by_batch);
        synced.extend(self.compilation.backlog.finished());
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

    /// Updates the answers for all names of a candidate set by compiling one of them. The other names are queued only
    /// if the state that each name stores for itself has changed, or if the compiled name has left the set.
    fn compile_set(&mut self, set: &FederatedKey) {
        let Some(member) = self.publisher.members(set).next() else { return };
        self.compile(std::slice::from_ref(&member));
        let has_left = self.publisher.set_of(&member).is_none_or(|current| current.key != *set);
        let is_outdated = self.overrides.outdated_sets.remove(set);
        // `signpost publish` writes one object for each name.
        if is_outdated || has_left || self.config().is_publishing {
            let others = paced(self.publisher.members(set)).filter(|name| *name != member);
            self.queue_services(sorted_unique_paced(others.collect()), None);
        }
    }

    /// Writes the current state of services to the table.
    fn compile(&mut self, services: &[FederatedKey]) {
        self.index.services(services, |key, service| {
            let notes = self.overrides.publish(&mut self.publisher, &self.index, key, service, self.now);
            let new_notes = self.compilation.notes.set(key, notes);
            if let Some(service) = service {
                self.compilation.note_log.write(self.publisher.config(), service, &new_notes, self.now);
            }
            yield_if_due();
        });
        // Compiling a Service records its load annotation. Its host names may have been compiled before, so they follow
        // again.
        for (cluster, service) in self.overrides.changed_annotations.drain(..) {
            self.compilation.batch.extend(self.index.hosts_of_service(cluster, &service).map(FederatedKey::Host));
        }
    }

    /// Hides the services that a cluster has lost in a mass deletion, without waiting for their table entries to be
    /// rebuilt. It gives the table the short list of the cluster's remaining services; answers omit the cluster for all
    /// others.
    fn set_surviving_services(&mut self, cluster: ClusterId, changes: &IndexChanges) {
        let (services, _) = self.index.counts(cluster);
        // The list cannot contain host names.
        let is_too_long = services > MAX_SURVIVING_SERVICES || self.index.has_routes(cluster);
        if changes.services.len() <= SERVICES_PER_TURN || is_too_long {
            return;
        }
        // While exports conflict, a record contains only the winner. The loser may have to replace it now.
        let conflicts = self.compilation.notes.select(|category| category == Category::ExportConflict);
        let mut conflicting: Vec<FederatedKey> = conflicts.map(|(key, _)| key.clone()).collect();
        conflicting.dedup();
        if conflicting.len() <= SERVICES_PER_TURN {
            self.compile(&conflicting);
            self.publisher.set_surviving_services(cluster, Some(self.index.services_in(cluster)));
            self.compilation.shrunken_clusters.insert(cluster);
        }
    }

    /// Stops resolving the load balancer hostnames of services that no cluster has any more, as after a cluster's removal.
    fn forget_hostnames(&mut self) {
        // The services of an unsynced cluster may return, and the addresses of their hostnames are still useful.
        if !self.clusters.iter().all(|cluster| cluster.is_synced) {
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
        self.publish_sync_state(cluster);
        let (services, slices) = self.index.counts(cluster);
        let text = format!("is synced: {}, {}", count_of(services, "service"), count_of(slices, "EndpointSlice"));
        self.notify(ChangeKind::Cluster, cluster, None, text);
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
        self.limit_warnings.clear();

        let old = self.config().clone();
        let now = self.now;
        self.unsynced.reconfigure(&config, |name| is_synced(&old, &self.index, name), now);
        let mut index = new_index(&config).with_hash_seed(self.environment.hash_seed);
        self.clusters = config.clusters_with_ids().map(|(id, _)| self.move_cluster(&config, id, &mut index)).collect();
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
        self.record_reconfiguration(&served_names);
        let text = "a new configuration is in use".to_owned();
        self.actions.push(Action::Notify(Change {
            kind: ChangeKind::Configuration,
            cluster: None,
            service: None,
            text,
        }));
    }

    /// Carries a cluster's state over to the new `config`, in which it has this `id`, and returns that state. Its objects
    /// move to the new `index`, unless `config` excludes some of them; then none move.
    fn move_cluster(&mut self, config: &Config, id: ClusterId, index: &mut Index) -> TrackedCluster {
        let old = self.publisher.config();
        let cluster = config.cluster(id);
        let mut state = TrackedCluster::default();
        if let Some((old_id, old_cluster)) = old.find_cluster(&cluster.name) {
            state = std::mem::take(&mut self.clusters[old_id.index()]);
            // The source may have changed, for example the address of the API server. Its first list corrects the
            // differences.
            if ClusterScope::new(old_cluster).is_within(&ClusterScope::new(cluster)) {
                index.adopt(id, &mut self.index, old_id);
                if config.limits.endpoints_per_service < old.limits.endpoints_per_service {
                    index.remove_excess_endpoints(id, self.now);
                }
            } else {
                state.last_relists.clear();
            }
        } else {
            // Clusters of the first list of Secrets are not late: an earlier process may have answered for them.
            state.is_late_registration = old.cluster_secrets.as_ref().is_some_and(|secrets| secrets.listed);
        }
        state.is_late_registration &= cluster.is_registered();
        state.is_synced = index.is_synced(id);
        if cluster.source.peer().is_none() {
            state.held_by_peer = 0;
        }
        state.is_mass_unready = index.held_readiness(id) > 0 || state.held_by_peer > 0;
        let kinds = cluster.kinds();
        state.restored_kinds.retain(|kind| state.is_synced && kinds.contains(kind));
        state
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
                for (cluster, state) in (0..).map(ClusterId).zip(&self.clusters) {
                    state.apply_to(cluster, table);
                    self.overrides.publish_cluster(table, cluster);
                }
                services.for_each(|service| {
                    let notes = self.overrides.publish(table, &self.index, &service.key, Some(service), self.now);
                    // Unchanged notes were already logged with the old configuration.
                    if !notes.is_empty() && old_notes.get(&service.key) != notes {
                        self.compilation.note_log.write(table.config(), service, &notes, self.now);
                    }
                    self.compilation.notes.set(&service.key, notes);
                });
            },
            |id| !self.clusters[id.index()].is_awaited(),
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

    /// Brings the record table up to date with all changes. Reported loads take full effect at once, without smoothing.
    pub fn settle(&mut self) {
        // Compilation finds the loads in annotations.
        self.compile_all();
        let changed = self.overrides.loads.converge(self.now);
        self.apply_shedding_changes(changed);
        self.compile_all();
    }
}

/// Read access for the status page, `explain`, dumps and snapshots.
impl Control {
    pub fn config(&self) -> &Arc<Config> {
        self.publisher.config()
    }

    pub fn index(&self) -> &Index {
        &self.index
    }

    pub fn cluster(&self, cluster: ClusterId) -> &TrackedCluster {
        &self.clusters[cluster.index()]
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

    pub fn waits(&self) -> &WaitTracker {
        &self.overrides.waits
    }

    /// Returns the waits of a cluster for its snapshot.
    pub fn saved_waits(&self, cluster: ClusterId) -> Vec<SavedWait> {
        self.overrides.waits.save(self.cluster_name(cluster), self.now, self.clock())
    }

    pub fn hostnames(&self) -> &BalancerNameTracker {
        &self.overrides.hostnames
    }

    /// Returns the health monitor, or `None` if health checks are off.
    pub fn health(&self) -> Option<&HealthMonitor> {
        self.overrides.health.as_ref()
    }

    /// Returns the key under which the load balancers of a name are probed and resolved: that of its candidate set, if any.
    pub fn shared_key<'a>(&'a self, name: &'a FederatedKey) -> &'a FederatedKey {
        self.publisher.set_of(name).map_or(name, |set| &set.key)
    }

    /// Returns the probed addresses of a name in ascending order. One with an HTTP or gRPC probe appears twice: first for the
    /// shared TCP probe.
    pub fn probed_addresses(&self, name: &FederatedKey) -> Vec<(&ProbedAddress, &AddressState)> {
        let Some(health) = self.health() else { return Vec::new() };
        let set_key = self.publisher.set_of(name).map(|set| &set.key);
        let keys = set_key.into_iter().chain([name]);
        let mut addresses: Vec<_> = keys.flat_map(|key| health.addresses_of(key)).collect();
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
        let limits = &self.config().limits;
        let mut reasons = Vec::new();
        let mut services = Vec::new();
        for exceeded in self.index.exceeded_limits(cluster) {
            match exceeded {
                LimitExceeded::Objects(kind) => {
                    reasons.push(Reason::TooManyObjects { limit: limits.objects_per_cluster, kinds: kind.plural() });
                }
                // One ready endpoint is enough for a Service that is only read as a backend of routes.
                LimitExceeded::Endpoints(service) if self.is_only_backend(cluster, &service) => {}
                LimitExceeded::Endpoints(service) => services.push(service),
                LimitExceeded::Slices(service) => reasons.push(Reason::TooManySlices { service, limit: MAX_SLICES }),
            }
        }
        if !services.is_empty() {
            reasons.push(Reason::TooManyEndpoints { limit: limits.endpoints_per_service, services });
        }

        let omitted_hostnames = self.hostnames().omitted_count(self.cluster_name(cluster));
        if omitted_hostnames > 0 {
            reasons.push(Reason::TooManyLoadBalancerNames(omitted_hostnames));
        }
        for held in self.index.held_deletions().into_iter().filter(|held| held.cluster == cluster) {
            reasons.push(Reason::HeldDeletions { count: held.count, kinds: held.kind.plural() });
        }
        let held_readiness = self.held_readiness(cluster);
        if held_readiness > 0 {
            reasons.push(Reason::MassUnready(held_readiness));
        }
        reasons
    }

    /// Reports whether a Service is watched only because routes may point to it. Its endpoints then appear in no answer.
    fn is_only_backend(&self, cluster: ClusterId, key: &ServiceKey) -> bool {
        if !self.config().cluster(cluster).hosts {
            return false;
        }
        if self.index.service(&key.clone().into()).is_some_and(|service| service.is_exported()) {
            return false;
        }
        // A Service whose annotations claim a host name has answers of its own.
        let service = self.index.service_objects(cluster, key).and_then(|objects| objects.service);
        service.is_none_or(|service| service.route.is_none())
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
    pub fn assume_health(&mut self, address: IpAddr, health: Health) {
        self.overrides.assumed_health.insert(address, health);
        self.queue_all_sets();
    }

    /// Lists a cluster last in answers, as if most of its services had become unready at once.
    pub fn assume_mass_unready(&mut self, cluster: ClusterId) {
        self.publisher.set_mass_unready(cluster, true);
    }
}

#[cfg(test)]
mod tests;
