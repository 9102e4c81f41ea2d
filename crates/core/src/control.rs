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
mod directive_effects;
mod directives;
mod event;
mod handover;
mod health_monitor;
mod load_reports;
mod metrics;
mod notes;
mod overrides;
mod reconfigure;
mod static_input;
mod unsynced;
mod updates;
mod vote_exchange;

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;

pub use self::balancer_names::{
    BalancerNameTracker, FamilyResult, Lookup, LookupError, LookupResult, MAX_RESOLVED_ADDRESSES, MIN_LOOKUP_TTL,
    ResolvedAddresses,
};
pub use self::clusters::TrackedCluster;
use self::compilation::Compilation;
pub use self::compilation::PendingWork;
pub use self::directives::{DirectiveTracker, TrackedDirective};
pub use self::event::{
    Action, Change, ChangeKind, Event, NewSettings, ProbeUpdate, ProberCommand, RestoredCluster, VoteUpdate,
};
pub use self::handover::ControlMemory;
pub use self::health_monitor::HealthMonitor;
pub use self::notes::{Notes, note_sentence};
use self::overrides::Overrides;
pub use self::overrides::backend_shedding;
pub use self::reconfigure::new_index;
use self::unsynced::UnsyncedSources;
pub use self::vote_exchange::{ReplicaIdentity, ReporterSettings};
use crate::health::HealthMemory;
use crate::index::{Index, LimitExceeded, MAX_SLICES};
use crate::load::LoadTracker;
use crate::model::{ClusterId, FederatedKey, FederatedService, Label, Moment, Reason, ServiceKey};
use crate::settings::Config;
use crate::table::Publisher;

/// State of all clusters, and the only writer of the record table.
pub struct Control {
    /// Time of the current event.
    now: Moment,
    /// Last reading of the wall clock, with the time of the reading.
    wall_clock: (Timestamp, Moment),
    hash_seed: u64,
    index: Index,
    /// State of each configured cluster, by [`ClusterId`].
    clusters: Vec<TrackedCluster>,
    unsynced: UnsyncedSources,
    overrides: Overrides,
    compilation: Compilation,
    publisher: Publisher,
    /// Exceeded limits that were logged.
    limit_warnings: BTreeSet<(ClusterId, LimitExceeded)>,
    /// Actions that the current event has caused so far.
    actions: Vec<Action>,
}

/// Facts about the process, which the core cannot find out itself.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    /// Secret random number. It prevents an attacker from choosing names that collide in the index.
    pub hash_seed: u64,
    /// Wall-clock time of the start, from which every [`Moment`] counts.
    pub started: Timestamp,
    pub replica: ReplicaIdentity,
}

impl Control {
    /// Creates the state for the configuration of `publisher`. The first event also returns the actions of the start.
    pub fn new(publisher: Publisher, environment: Environment) -> Control {
        let Environment { hash_seed, started, replica } = environment;
        let config = publisher.config().clone();
        let mut control = Control {
            now: Moment::default(),
            wall_clock: (started, Moment::default()),
            hash_seed,
            index: new_index(&config).with_hash_seed(hash_seed),
            clusters: config.clusters.iter().map(|_| TrackedCluster::default()).collect(),
            unsynced: UnsyncedSources::at_start(&config),
            overrides: Overrides::new(&config, replica),
            compilation: Compilation::default(),
            publisher,
            limit_warnings: BTreeSet::new(),
            actions: Vec::new(),
        };
        // A cluster that exports nothing and only votes is synced from the start.
        config.clusters_with_ids().for_each(|(id, _)| control.publish_sync_state(id));
        control
    }

    /// Applies an event. `now` must not decrease. The actions have to be performed in their order.
    pub fn handle(&mut self, now: Moment, event: Event) -> Vec<Action> {
        self.now = now;
        match event {
            Event::ClusterUpdate(cluster, update) => self.apply_update(cluster, update),
            Event::Contact(cluster, last) => self.check_responsiveness(cluster, last),
            Event::DirectiveNamespace(cluster, namespace) => {
                self.overrides.directives.set_namespace(cluster, namespace)
            }
            Event::Restored(cluster, snapshot) => self.restore(cluster, snapshot),
            Event::HandedOver(memory) => self.take_over(*memory),
            Event::InheritedDirectives(cluster, directives, namespaces) => {
                self.inherit_directives(cluster, directives, namespaces)
            }
            Event::ProbeResults(updates) => self.update_health(|health| {
                let changed = updates.into_iter().flat_map(|update| health.apply_probe_update(update, now));
                BTreeSet::from_iter(changed).into_iter().collect()
            }),
            Event::BalancerNameResolved(lookup, result) => {
                let services = self.overrides.hostnames.finish_lookup(&lookup, result, now);
                self.queue_services(services, None);
            }
            Event::SettingsChanged(settings) => self.reconfigure(*settings),
            Event::WallClock(time) => self.wall_clock = (time, now),
            Event::Timeout => {
                self.update_health(|health| health.tick(now));
                self.tick_index();
                self.tick_loads();
                self.tick_directives();
                self.start_due_work();
            }
            Event::Compile => {
                self.compile_turn();
                self.start_due_work();
            }
        }
        self.actions.extend(self.overrides.health.iter_mut().flat_map(HealthMonitor::take_actions));
        std::mem::take(&mut self.actions)
    }

    /// Returns the verdicts, probe results and votes that a successor of this process needs.
    pub fn health_memory(&self, now: Moment) -> HealthMemory {
        self.health().map(|health| health.tracker().memory(now)).unwrap_or_default()
    }

    /// Continues with the [`health_memory`](Control::health_memory) of the previous process, whose services need not be
    /// known yet. The next [`Event::Compile`] changes the answers.
    pub fn restore_health(&mut self, memory: HealthMemory, now: Moment) {
        self.update_health(|health| health.restore(memory, now));
    }

    /// Returns the time at which the next [`Event::Timeout`] is due.
    pub fn next_deadline(&self) -> Option<Moment> {
        let deadlines = [
            self.index.next_deadline(),
            self.overrides.next_deadline(),
            self.unsynced.next_deadline(),
            self.next_relist(),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn start_due_work(&mut self) {
        self.actions.extend(self.overrides.hostnames.tick(self.now).into_iter().map(Action::Resolve));
        self.check_unsynced_sources();
        self.request_relists();
    }

    /// Changes the health monitor, if there is one, and queues the services that `update` returns.
    fn update_health(&mut self, update: impl FnOnce(&mut HealthMonitor) -> Vec<FederatedKey>) {
        let services = self.overrides.health.as_mut().map(update);
        self.queue_services(services.unwrap_or_default(), None);
    }

    /// Adds an entry about a cluster to the list of recent changes.
    fn notify(
        &mut self,
        kind: ChangeKind,
        cluster: ClusterId,
        service: Option<&FederatedKey>,
        text: impl Into<String>,
    ) {
        let (cluster, service) = (Some(self.cluster_name(cluster).clone()), service.cloned());
        self.actions.push(Action::Notify(Change { kind, cluster, service, text: text.into() }));
    }

    fn cluster_name(&self, cluster: ClusterId) -> &Label {
        &self.config().cluster(cluster).name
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

    pub fn directives(&self) -> &DirectiveTracker {
        &self.overrides.directives
    }

    pub fn hostnames(&self) -> &BalancerNameTracker {
        &self.overrides.hostnames
    }

    /// Returns `None` if nothing is probed.
    pub fn health(&self) -> Option<&HealthMonitor> {
        self.overrides.health.as_ref()
    }

    pub fn notes(&self) -> &Notes {
        &self.compilation.notes
    }

    /// Returns the current reasons why the state machine ignores or distrusts data of a whole cluster.
    pub fn cluster_notes(&self, cluster: ClusterId) -> Vec<Reason> {
        let limits = &self.config().limits;
        let (mut reasons, mut services) = (Vec::new(), Vec::new());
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
        let if_any = |count: usize, reason: fn(usize) -> Reason| (count > 0).then(|| reason(count));
        reasons.extend(if_any(
            self.hostnames().omitted_count(self.cluster_name(cluster)),
            Reason::TooManyLoadBalancerNames,
        ));
        reasons.extend(if_any(self.directives().lost_count(cluster), Reason::LostDirectives));
        let held = self.index.held_deletions().into_iter().filter(|held| held.cluster == cluster);
        reasons.extend(held.map(|held| Reason::HeldDeletions { count: held.count, kinds: held.kind.plural() }));
        reasons.extend(if_any(self.index.held_readiness(cluster), Reason::MassUnready));
        reasons
    }

    /// Reports whether no answer can contain the endpoints of a Service, which is only read for zones with host names.
    fn is_only_backend(&self, cluster: ClusterId, key: &ServiceKey) -> bool {
        let service = || self.index.service_objects(cluster, key).and_then(|objects| objects.service);
        self.config().cluster(cluster).hosts
            && !self.index.service(&key.clone().into()).is_some_and(|service| service.is_exported())
            && service().is_none_or(|service| service.route.is_none())
    }

    pub fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    /// Returns all services of the index.
    pub fn services(&self) -> Vec<FederatedService> {
        let mut all = Vec::new();
        self.index.all_services().for_each(|service| all.push(service.clone()));
        all
    }
}

#[cfg(test)]
mod tests;
