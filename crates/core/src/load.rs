//! Load: an overloaded cluster passes clients on to the nearest clusters that show room.
//!
//! An autoscaler's target is not a capacity, and a load far above it can be harmless. So clients move only to a cluster that
//! shows room, and otherwise they stay. Each Service has one number in each cluster, which depends only on that cluster:
//!
//! ```text
//! every 15 s:  passes = clamp(passes + (load - 1.15) / 4, 0, limit)
//!              takes  = clamp(8 * (1.15 - load) * size / size of the largest passing cluster, 0, 1)
//! ```
//!
//! `passes` is the share of answers that a cluster offers to the others, and `takes` the share of such offers that it accepts.
//!
//! | module | content |
//! |---|---|
//! | `inputs` | autoscalers, ServiceLoads and ClusterLoads of one cluster |
//! | `measurement` | load and size that follow from them, and the formulas |
//! | `moves` | `passes` and `takes` of all clusters for one name, as the table stores them |
//!
//! `routing/moves.rs` applies the result to an answer. docs/reference/answers.md has the same rules for users.

mod inputs;
mod measurement;
mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use self::inputs::LoadInputs;
pub use self::inputs::STATUS_LIFETIME;
pub(crate) use self::measurement::KEPT_SHARE;
pub use self::measurement::{LoadSource, Measurement, NoLoad, Scale};
pub use self::moves::{LoadMoves, LoadShares};
use crate::index::{Index, ObjectKey, ObjectKind, Update};
use crate::model::{
    Autoscaler, AutoscalerAnnotation, ClusterBackend, ClusterId, FederatedKey, Load, Moment, ServiceKey,
};
use crate::pacing::paced;
use crate::settings::Config;

/// Time between two steps of the rule. Autoscalers measure at the same interval.
pub const STEP_INTERVAL: Duration = Duration::from_secs(15);

/// Loads of all clusters, and the shares of answers that overloaded ones offer to the others.
#[derive(Debug, Default)]
pub struct LoadTracker {
    /// State by [`ClusterId`].
    clusters: Vec<ClusterLoads>,
    /// Services whose annotation names an autoscaler in some cluster. The name of an autoscaler does not lead to them.
    annotated: BTreeSet<ServiceKey>,
    /// Time of the next step; `None` while no load can be too high.
    next_step: Option<Moment>,
}

#[derive(Debug, Default)]
struct ClusterLoads {
    inputs: LoadInputs,
    /// Services that offer answers to other clusters.
    passing: BTreeMap<ServiceKey, Passing>,
    /// Offer of the whole cluster, which follows from its ClusterLoad.
    whole_cluster: Option<Passing>,
}

/// Offer of an overloaded Service or cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Passing {
    /// Share of the answers in ten-thousandths, above 0.
    passes: u16,
    /// True if the last load that raised the share came from an autoscaler.
    is_autoscaled: bool,
}

/// Part of a cluster's snapshot with which a new process continues to pass clients on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SavedLoads {
    services: Vec<(ServiceKey, Passing)>,
    whole_cluster: Option<Passing>,
    /// Time at which the status of an autoscaler was last seen to change.
    last_status_change: Option<Timestamp>,
}

impl SavedLoads {
    pub fn is_empty(&self) -> bool {
        *self == SavedLoads::default()
    }
}

impl Passing {
    const ALL_ANSWERS: f64 = 10_000.0;

    /// Returns the offer after one step of the rule; `None` if its share has reached 0.
    fn next(old: Option<Passing>, measurement: Option<&Measurement>) -> Option<Passing> {
        let share = measurement::next_passes(old.map_or(0.0, Passing::share), measurement);
        let passes = (share * Passing::ALL_ANSWERS).round() as u16;
        let is_autoscaled = match measurement.filter(|measurement| measurement.load > Load::THRESHOLD) {
            Some(measurement) => measurement.is_autoscaled(),
            None => old?.is_autoscaled,
        };
        (passes > 0).then_some(Passing { passes, is_autoscaled })
    }

    fn share(self) -> f64 {
        f64::from(self.passes) / Passing::ALL_ANSWERS
    }

    fn to_shares(self) -> LoadShares {
        LoadShares::passing(self.share(), self.is_autoscaled)
    }
}

/// Inputs.
impl LoadTracker {
    pub fn new(config: &Config) -> LoadTracker {
        let mut tracker = LoadTracker::default();
        for cluster in &config.clusters {
            tracker.clusters.push(ClusterLoads { inputs: LoadInputs::new(cluster), ..ClusterLoads::default() });
        }
        tracker
    }

    /// Changes from the configuration `old` to `config`. Clusters keep their state by name, because their IDs can change.
    pub fn reconfigure(&mut self, old: &Config, config: &Config) {
        let mut old_clusters = std::mem::take(&mut self.clusters);
        for cluster in &config.clusters {
            let mut state = match old.find_cluster(&cluster.name) {
                Some((old_id, _)) => std::mem::take(&mut old_clusters[old_id.index()]),
                None => ClusterLoads::default(),
            };
            state.inputs.configure(cluster);
            self.clusters.push(state);
        }
    }

    /// Stores an update of autoscalers, ServiceLoads or ClusterLoads. It only affects answers from the next step on.
    ///
    /// Returns true if objects were ignored, because the cluster has `limit` others of their kind.
    pub fn apply(&mut self, cluster: ClusterId, update: Update, limit: usize, now: Moment) -> bool {
        let outcome = self.clusters[cluster.index()].inputs.apply(update, limit, now);
        if outcome.has_high_load {
            self.next_step.get_or_insert(now);
        }
        outcome.has_exceeded_limit
    }

    /// Records when the peer of a cluster last saw the status of an autoscaler change.
    pub fn set_last_status_change(&mut self, cluster: ClusterId, age: Duration, now: Moment) {
        self.clusters[cluster.index()].inputs.set_last_status_change(age, now);
    }

    /// Records whether the annotation of a Service names an autoscaler in one of the clusters that have it.
    pub fn note_annotations(&mut self, service: &ServiceKey, backends: &[ClusterBackend], now: Moment) {
        if backends.iter().any(|backend| backend.names_autoscaler) {
            self.annotated.insert(service.clone());
            self.next_step.get_or_insert(now);
        } else {
            self.annotated.remove(service);
        }
    }

    /// Returns the state of a cluster for its snapshot. `clock` is the time of day at `now`.
    pub fn save(&self, cluster: ClusterId, now: Moment, clock: Timestamp) -> SavedLoads {
        let state = &self.clusters[cluster.index()];
        SavedLoads {
            services: state.passing.iter().map(|(service, passing)| (service.clone(), *passing)).collect(),
            whole_cluster: state.whole_cluster,
            last_status_change: self.status_age(cluster, now).and_then(|age| clock.checked_sub(age).ok()),
        }
    }

    /// Restores the state from a snapshot that was `written` at this time, unless that is too long ago.
    pub fn restore(
        &mut self,
        cluster: ClusterId,
        saved: SavedLoads,
        written: Timestamp,
        now: Moment,
        clock: Timestamp,
    ) {
        if age_of(written, clock) > STATUS_LIFETIME {
            return;
        }
        let state = &mut self.clusters[cluster.index()];
        if let Some(time) = saved.last_status_change {
            state.inputs.set_last_status_change(age_of(time, clock), now);
        }
        state.passing.extend(saved.services);
        state.whole_cluster = state.whole_cluster.or(saved.whole_cluster);
        if self.is_passing() {
            self.next_step.get_or_insert(now + STEP_INTERVAL);
        }
    }
}

/// Returns how long ago `time` was, or 0 if it is in the future.
fn age_of(time: Timestamp, clock: Timestamp) -> Duration {
    clock.duration_since(time).max(SignedDuration::ZERO).unsigned_abs()
}

/// Steps of the rule.
impl LoadTracker {
    /// Returns the time at which the next [step](LoadTracker::step) is due.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.next_step
    }

    /// Takes one step of the rule for each Service that passes clients on, or whose load may be too high.
    pub fn step(&mut self, index: &Index, now: Moment) {
        let mut is_needed = !self.annotated.is_empty();
        for (cluster, state) in (0..).map(ClusterId).zip(&mut self.clusters) {
            let mut services = state.inputs.busy_services(now);
            services.extend(state.passing.keys().chain(&self.annotated).cloned());
            is_needed |= !services.is_empty();
            for service in paced(services) {
                let old = state.passing.remove(&service);
                let Some(workload) = index.workload(cluster, &service) else { continue };
                let measurement = state.inputs.measure(&service, &workload, now).ok();
                if let Some(passing) = Passing::next(old, measurement.as_ref()) {
                    state.passing.insert(service, passing);
                }
            }

            let measurement = state.inputs.measure_cluster(now);
            is_needed |= state.whole_cluster.is_some();
            state.whole_cluster = Passing::next(state.whole_cluster, measurement.as_ref());
            is_needed |= state.whole_cluster.is_some();
        }
        self.next_step = is_needed.then_some(now + STEP_INTERVAL);
    }

    /// Reports whether a Service or a whole cluster offers answers to other clusters.
    pub fn is_passing(&self) -> bool {
        self.clusters.iter().any(|state| !state.passing.is_empty() || state.whole_cluster.is_some())
    }

    /// Returns the Services of a cluster that offer answers to other clusters, in ascending order.
    pub fn passing_services(&self, cluster: ClusterId) -> impl Iterator<Item = &ServiceKey> {
        self.clusters[cluster.index()].passing.keys()
    }

    /// Returns the share of answers, from 0 to 1, that a cluster offers for a Service, or as a whole if that is `None`.
    pub fn passes(&self, cluster: ClusterId, service: Option<&ServiceKey>) -> f64 {
        let state = &self.clusters[cluster.index()];
        let passing = match service {
            Some(service) => state.passing.get(service).copied(),
            None => state.whole_cluster,
        };
        passing.map_or(0.0, Passing::share)
    }

    /// Reports whether a cluster offers answers for a Service because of its autoscaler, and not because of a published load.
    pub fn is_autoscaled(&self, cluster: ClusterId, service: &ServiceKey) -> bool {
        self.clusters[cluster.index()].passing.get(service).is_some_and(|passing| passing.is_autoscaled)
    }

    /// Returns the shares of the clusters for a service or host name. A host name has the highest `passes` and the lowest
    /// `takes` of its backend Services.
    pub fn moves_of(&self, name: &FederatedKey, backends: &[ClusterBackend], index: &Index, now: Moment) -> LoadMoves {
        // A cluster has one backend of a host name for each gateway.
        let clusters = backends.chunk_by(|a, b| a.cluster == b.cluster);
        let mut senders = Vec::new();
        let mut shares = Vec::new();
        for backends in clusters.clone() {
            let cluster = backends[0].cluster;
            let passing = &self.clusters[cluster.index()].passing;
            let offers = services_behind(name, backends).filter_map(|service| passing.get_key_value(service));
            if let Some((service, highest)) = offers.max_by_key(|(_, passing)| passing.passes) {
                senders.push((cluster, service));
                shares.push((cluster, highest.to_shares()));
            }
        }
        if senders.is_empty() {
            return LoadMoves::default();
        }

        for backends in clusters {
            let cluster = backends[0].cluster;
            if senders.iter().all(|(sender, _)| *sender != cluster) {
                let all =
                    services_behind(name, backends).map(|service| self.takes(cluster, service, &senders, index, now));
                shares.push((cluster, all.reduce(LoadShares::lowest_takes).unwrap_or_default()));
            }
        }
        LoadMoves::new(shares)
    }

    /// Returns the share of offers that a Service in `cluster` accepts. `senders` are the clusters that offer, each with its
    /// busiest Service.
    fn takes(
        &self,
        cluster: ClusterId,
        service: &ServiceKey,
        senders: &[(ClusterId, &ServiceKey)],
        index: &Index,
        now: Moment,
    ) -> LoadShares {
        let Ok(measurement) = self.measure(cluster, service, index, now) else { return LoadShares::default() };
        let mut takes = 1.0_f64;
        for &(sender, busiest) in senders {
            // The routes of a host name can lead to Services with other names in each cluster.
            let counterpart = self.measure(sender, service, index, now);
            let counterpart = counterpart.or_else(|_| self.measure(sender, busiest, index, now));
            takes = takes.min(measurement.takes_from(counterpart.ok().as_ref()));
        }
        LoadShares::taking(takes, measurement.is_autoscaled())
    }

    /// Returns the shares that follow from ClusterLoads. They apply to all names.
    pub fn moves_of_clusters(&self, now: Moment) -> LoadMoves {
        let mut shares = Vec::new();
        for (cluster, state) in (0..).map(ClusterId).zip(&self.clusters) {
            if let Some(passing) = state.whole_cluster {
                shares.push((cluster, passing.to_shares()));
            } else if let Some(measurement) = state.inputs.measure_cluster(now) {
                shares.push((cluster, LoadShares::taking(measurement.takes_from(None), false)));
            }
        }
        LoadMoves::new(shares)
    }
}

/// Returns the Services whose load counts for a name in the cluster of `backends`: the Service itself, or the backends of a
/// host name's routes.
pub fn services_behind<'a>(
    name: &'a FederatedKey,
    backends: &'a [ClusterBackend],
) -> impl Iterator<Item = &'a ServiceKey> {
    name.as_service().into_iter().chain(backends.iter().flat_map(ClusterBackend::routed_services))
}

/// Read access for reports, snapshots and peers.
impl LoadTracker {
    /// Returns the load of a Service in a cluster, or the reason why it has none.
    pub fn measure(
        &self,
        cluster: ClusterId,
        service: &ServiceKey,
        index: &Index,
        now: Moment,
    ) -> Result<Measurement, NoLoad> {
        let workload = index.workload(cluster, service).ok_or(NoLoad::NoService)?;
        self.clusters[cluster.index()].inputs.measure(service, &workload, now)
    }

    /// Returns the load of a cluster's ClusterLoad, if it has a valid one.
    pub fn measure_cluster(&self, cluster: ClusterId, now: Moment) -> Option<Measurement> {
        self.clusters[cluster.index()].inputs.measure_cluster(now)
    }

    /// Returns the autoscaler that belongs to a Service with this annotation, or the reason why it has none.
    pub fn autoscaler_of(
        &self,
        cluster: ClusterId,
        service: &ServiceKey,
        annotation: Option<&AutoscalerAnnotation>,
    ) -> Result<&Autoscaler, NoLoad> {
        self.clusters[cluster.index()].inputs.autoscaler_of(service, annotation)
    }

    /// Returns the autoscalers of a cluster in no particular order.
    pub fn autoscalers(&self, cluster: ClusterId) -> impl Iterator<Item = &Autoscaler> {
        self.clusters[cluster.index()].inputs.autoscalers()
    }

    /// Returns the Services whose annotation names an autoscaler in some cluster.
    pub fn annotated_services(&self) -> impl Iterator<Item = &ServiceKey> {
        self.annotated.iter()
    }

    /// Returns the time since the status of an autoscaler in the cluster was last seen to change. Returns `None` if that has
    /// not happened within [`STATUS_LIFETIME`].
    pub fn status_age(&self, cluster: ClusterId, now: Moment) -> Option<Duration> {
        self.clusters[cluster.index()].inputs.status_age(now)
    }

    pub fn contains(&self, cluster: ClusterId, kind: ObjectKind, key: &ObjectKey) -> bool {
        self.clusters[cluster.index()].inputs.contains(kind, key)
    }
}
