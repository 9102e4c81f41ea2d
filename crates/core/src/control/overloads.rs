//! Effects of [load](crate::load) on the table, and the overloads that operators see in reports, metrics and the history.

use std::collections::BTreeMap;

use tracing::{info, warn};

use super::{Action, Control};
use crate::answer::expected_moves;
use crate::history::{EventObject, MAX_EXAMPLES, OverloadFigures, TrafficEvent};
use crate::index::{LimitExceeded, Update};
use crate::load::Measurement;
use crate::model::{ClusterId, FederatedKey, Label, ServiceKey};
use crate::pacing::{paced, sorted_unique_paced};
use crate::routing::ExpectedMove;

/// Value of `passes` from which an overload enters the history. Most autoscalers exceed the threshold briefly when they scale up.
const REPORTED_PASSES: f64 = 0.1;
/// Maximum number of a Service's names whose answers are examined for an [`Overload`].
const MAX_EXAMINED_NAMES: usize = 8;
/// Number of steps after which any load has had its full effect.
const STEPS_TO_SETTLE: u32 = 80;

/// Service or whole cluster that offers a share of its answers to other clusters.
#[derive(Debug, Clone, PartialEq)]
pub struct Overload {
    pub cluster: Label,
    /// Overloaded Service; `None`: the whole cluster, according to its ClusterLoad.
    pub service: Option<ServiceKey>,
    /// Load at the last step; `None`: it is no longer known, and the clients are returning.
    pub measurement: Option<Measurement>,
    /// Share of its answers that the cluster offers, from 0 to 1.
    pub passes: f64,
    /// Share of its answers that other clusters take, from 0 to `passes`. If the Service has several names, or a name has
    /// several orders, this is the lowest share.
    pub moved: f64,
    /// Clusters that take answers. Empty: the clients stay, because no cluster that they may use shows room.
    pub receivers: Vec<Label>,
}

impl Overload {
    /// Reports whether the overload is large enough for the history, and no cluster takes its clients.
    pub fn is_stuck(&self) -> bool {
        self.passes >= REPORTED_PASSES && self.receivers.is_empty()
    }
}

/// Overloads as of the last step of the rule.
#[derive(Default)]
pub(super) struct Overloads {
    current: Vec<Overload>,
    /// True if the shares or the clusters have changed since `current` was computed.
    is_outdated: bool,
    /// Worst stage that the history has for each overload that still lasts.
    reported: BTreeMap<(Label, Option<ServiceKey>), Stage>,
}

impl Overloads {
    pub fn mark_outdated(&mut self) {
        self.is_outdated = true;
    }
}

/// Stage of an overload, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Over,
    Moving,
    /// No cluster takes the clients.
    Stuck,
}

impl Stage {
    fn cause(self) -> &'static str {
        match self {
            Stage::Over => "no longer overloaded",
            Stage::Moving => "overloaded",
            Stage::Stuck => "overloaded, and no other cluster takes its clients",
        }
    }
}

/// Changes of the table.
impl Control {
    /// Stores an update of autoscalers, ServiceLoads or ClusterLoads.
    pub(super) fn apply_load(&mut self, cluster: ClusterId, update: Update) {
        let kind = update.kind();
        let is_list = matches!(update, Update::Reset { .. });
        let limit = self.config().limits.objects_per_cluster as usize;
        let has_exceeded_limit = self.overrides.loads.apply(cluster, update, limit, self.now);
        if has_exceeded_limit {
            self.warn_of_limit(cluster, LimitExceeded::Objects(kind));
        }
        // After a restart, the shares from a snapshot need the room of the other clusters at once.
        if is_list && self.overrides.loads.is_passing() {
            self.publish_loads(self.names_that_pass());
        }
    }

    /// Takes a step of the rule if one is due.
    pub(super) fn tick_loads(&mut self) {
        if self.overrides.loads.next_deadline().is_some_and(|due| due <= self.now) {
            self.step_loads(1);
        }
    }

    /// Gives the present loads their full effect at once.
    pub(super) fn settle_loads(&mut self) {
        self.step_loads(STEPS_TO_SETTLE);
    }

    fn step_loads(&mut self, steps: u32) {
        let was_passing = self.overrides.loads.is_passing();
        let mut names = self.names_that_pass();
        for _ in 0..steps {
            self.overrides.loads.step(&self.index, self.now);
        }
        if !was_passing && !self.overrides.loads.is_passing() {
            return;
        }
        names.extend(self.names_that_pass());
        self.publish_loads(names);
        // A new process needs the shares of the overloaded clusters, and the autoscalers of the others.
        self.actions.extend(self.publisher.config().clusters_with_ids().map(|(id, _)| Action::SaveSnapshot(id)));
    }

    /// Writes the shares of whole clusters to the table, and schedules a rebuild of `names`.
    fn publish_loads(&mut self, names: Vec<FederatedKey>) {
        self.overrides.publish_cluster_loads(&mut self.publisher, self.now);
        self.queue_services(sorted_unique_paced(names), None);
        self.overloads.mark_outdated();
    }

    /// Returns the services and host names for which a cluster offers answers. They may repeat.
    fn names_that_pass(&self) -> Vec<FederatedKey> {
        let mut names = Vec::new();
        for (cluster, _) in self.config().clusters_with_ids() {
            for service in paced(self.overrides.loads.passing_services(cluster)) {
                names.extend(self.names_of_service(cluster, service));
            }
        }
        names
    }

    /// Returns the key of a Service, and the host names that route to it in `cluster`.
    fn names_of_service(&self, cluster: ClusterId, service: &ServiceKey) -> impl Iterator<Item = FederatedKey> {
        let hosts = self.index.hosts_of_service(cluster, service).map(FederatedKey::Host);
        std::iter::once(service.clone().into()).chain(hosts)
    }
}

/// Reports.
impl Control {
    /// Returns the overloads as of the last step, ordered by cluster and Service. It omits clusters that serve no name of their
    /// Service, such as drained ones.
    pub fn overloads(&self) -> &[Overload] {
        &self.overloads.current
    }

    /// Returns at most `limit` overloads: first those that [are stuck](Overload::is_stuck), then those that offer the most.
    pub fn worst_overloads(&self, limit: usize) -> Vec<&Overload> {
        let mut worst = Vec::from_iter(self.overloads());
        worst.sort_by(|a, b| b.is_stuck().cmp(&a.is_stuck()).then(b.passes.total_cmp(&a.passes)));
        worst.truncate(limit);
        worst
    }

    /// Updates the overloads once the table has the shares of the last step, and adds their changes to the history.
    pub(super) fn record_overloads(&mut self) {
        if !self.overloads.is_outdated || self.pending_work().is_some() {
            return;
        }
        self.overloads.is_outdated = false;
        self.overloads.current = self.find_overloads();

        let mut events = BTreeMap::new();
        for overload in self.overloads.current.iter().filter(|overload| overload.passes >= REPORTED_PASSES) {
            let stage = if overload.receivers.is_empty() { Stage::Stuck } else { Stage::Moving };
            let key = (overload.cluster.clone(), overload.service.clone());
            if self.overloads.reported.get(&key).is_none_or(|reported| *reported < stage) {
                self.add_to_events(&mut events, stage, overload);
                self.overloads.reported.insert(key, stage);
            }
        }
        for (key, stage) in std::mem::take(&mut self.overloads.reported) {
            let (cluster, service) = key.clone();
            let Some((id, _)) = self.config().find_cluster(&cluster) else { continue };
            if self.overrides.loads.passes(id, service.as_ref()) > 0.0 {
                self.overloads.reported.insert(key, stage);
            } else {
                let ended =
                    Overload { cluster, service, measurement: None, passes: 0.0, moved: 0.0, receivers: Vec::new() };
                self.add_to_events(&mut events, Stage::Over, &ended);
            }
        }

        for event in events.into_values() {
            if event.is_recovery {
                info!("{event}");
            } else {
                warn!("{event}");
            }
            self.actions.push(Action::Record(event));
        }
    }

    fn find_overloads(&self) -> Vec<Overload> {
        let loads = &self.overrides.loads;
        let mut overloads = Vec::new();
        for (id, _) in self.config().clusters_with_ids() {
            if loads.passes(id, None) > 0.0 && !self.is_drained(id) {
                overloads.push(self.overload(id, None, self.expected_move_of_cluster(id)));
            }
            for service in paced(loads.passing_services(id)) {
                let names = self.names_of_service(id, service).take(MAX_EXAMINED_NAMES);
                let is_autoscaled = loads.is_autoscaled(id, service);
                let moves = names.flat_map(|name| expected_moves(&self.publisher, &name, id, is_autoscaled));
                if let Some(lowest) = moves.min_by(|a, b| a.share.total_cmp(&b.share)) {
                    overloads.push(self.overload(id, Some(service), lowest));
                }
            }
        }
        overloads
    }

    fn overload(&self, cluster: ClusterId, service: Option<&ServiceKey>, expected: ExpectedMove) -> Overload {
        let loads = &self.overrides.loads;
        let passes = loads.passes(cluster, service);
        Overload {
            cluster: self.cluster_name(cluster).clone(),
            service: service.cloned(),
            measurement: match service {
                Some(service) => loads.measure(cluster, service, &self.index, self.now).ok(),
                None => loads.measure_cluster(cluster, self.now),
            },
            passes,
            moved: expected.share.min(passes),
            receivers: expected.receivers.iter().map(|id| self.cluster_name(*id).clone()).collect(),
        }
    }

    /// Returns the effect of a cluster's ClusterLoad on a name that all clusters serve.
    fn expected_move_of_cluster(&self, cluster: ClusterId) -> ExpectedMove {
        let moves = self.overrides.loads.moves_of_clusters(self.now);
        let mut receivers = Vec::new();
        let mut refused = 1.0;
        let can_take = |id| moves.of(id).takes > 0 && !self.is_drained(id) && !self.cluster(id).is_unresponsive;
        for (id, _) in self.config().clusters_with_ids().filter(|(id, _)| can_take(*id)) {
            receivers.push(id);
            refused *= 1.0 - f64::from(moves.of(id).takes) / 255.0;
        }
        ExpectedMove { share: self.overrides.loads.passes(cluster, None) * (1.0 - refused), receivers }
    }

    fn is_drained(&self, cluster: ClusterId) -> bool {
        self.publisher.reader().with(|table| table.cluster_states()[cluster.index()].is_drained())
    }

    /// Adds an overload to the event for its cluster and stage. The event has the figures of its first overload.
    fn add_to_events(&self, events: &mut BTreeMap<(Label, Stage), TrafficEvent>, stage: Stage, overload: &Overload) {
        let event = events.entry((overload.cluster.clone(), stage)).or_insert_with(|| TrafficEvent {
            overload: Some(OverloadFigures {
                load: overload.measurement.as_ref().map(ToString::to_string),
                moved_percent: (100.0 * overload.moved).ceil() as u8,
            }),
            destinations: overload.receivers.clone(),
            object: overload.service.as_ref().map(EventObject::of_service),
            ..TrafficEvent::new(self.clock(), overload.cluster.clone(), stage == Stage::Over, stage.cause())
        });
        match &overload.service {
            Some(service) => {
                event.names += 1;
                if event.examples.len() < MAX_EXAMPLES {
                    event.examples.push(service.clone().into());
                }
            }
            None => event.names += self.served_names().get(&overload.cluster).copied().unwrap_or_default(),
        }
    }
}
