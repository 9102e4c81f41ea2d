//! Load shedding: converts the load that clusters publish into the fraction of answers that list other
//! clusters first.
//!
//! The target fraction rises from 0 at [`SHED_FROM`] of the capacity to all answers at [`SHED_ALL`]. In each
//! TTL, the actual fraction moves by an eighth of the remaining distance, but by at most a tenth of all
//! answers. Clients keep an answer for one TTL, so the effect of a step is visible only after that time. If
//! all clients left a loaded region at the same time, they would all return as soon as it is empty.
//!
//! A candidate that is still at [`SHED_ALL`] although all its answers are shed is *overloaded*. It stays in
//! the answers, but behind all candidates that are not overloaded. This ends when the shed fraction
//! decreases, or immediately when the load falls to [`RECOVERED_AT`].
//!
//! `crates/core/tests/answer/load_simulation.rs` simulates the resulting behaviour.
//!
//! This module reads no clock: all functions receive the time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use foldhash::quality::FixedState;

use crate::model::{ClusterId, FederatedKey, Load, Moment};
use crate::pacing::yield_if_due;

/// Load at which a backend starts to give clients away to other clusters (to *shed* answers), in ten-thousandths of the
/// capacity.
const SHED_FROM: u16 = 7_000;
/// Load at which all answers list other clusters first, in ten-thousandths of the capacity.
const SHED_ALL: u16 = 9_500;
/// Load at which an overloaded cluster or backend stops being sorted last, in ten-thousandths of the capacity.
const RECOVERED_AT: u16 = 8_500;
/// Value of a fraction that stands for all answers. Fractions are counted in ten-thousandths.
const ALL_ANSWERS: u16 = 10_000;
/// Maximum number of clusters and backends whose shedding one call of [`tick`](LoadTracker::tick) updates.
const MAX_STATES_PER_TICK: usize = 256;
/// Largest change per TTL of the fraction of answers that list other clusters first, in ten-thousandths.
const MAX_STEP: u16 = 1_000;
/// Smallest change per TTL of the fraction of answers that list other clusters first, in ten-thousandths.
const MIN_STEP: u16 = 100;
/// Divisor that slows down changes of the share of answers that prefer other clusters. In each TTL, the share moves an
/// eighth of the way to its target, limited by [`MIN_STEP`] and [`MAX_STEP`].
const STEP_DIVISOR: u16 = 8;

/// Effect of the load of a candidate (a cluster that has the service) on its order in answers. The default has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Shedding {
    /// Fraction of the answers that list other candidates first, in 255ths.
    pub fraction: u8,
    /// True if the candidate is sorted behind all candidates that are not overloaded.
    pub overloaded: bool,
}

impl Shedding {
    /// Bit for `overloaded` in the result of [`to_bits`](Shedding::to_bits). The lower eight bits contain the
    /// fraction.
    pub const OVERLOADED: u16 = 1 << 8;

    /// Packs `fraction` into the lower eight bits of a number, and `overloaded` into the next bit.
    #[inline]
    pub fn to_bits(self) -> u16 {
        u16::from(self.fraction) | if self.overloaded { Shedding::OVERLOADED } else { 0 }
    }

    /// Decodes the result of [`to_bits`](Shedding::to_bits). Other bits are ignored.
    #[inline]
    pub fn from_bits(bits: u16) -> Shedding {
        Shedding { fraction: bits as u8, overloaded: bits & Shedding::OVERLOADED != 0 }
    }

    /// Reduces a weight by the fraction of answers that list other candidates first.
    pub fn scale_weight(self, weight: u32) -> u32 {
        weight * u32::from(u8::MAX - self.fraction) / u32::from(u8::MAX)
    }

    /// Combines the effects of a service's load and its cluster's load: the stronger one counts.
    pub fn combine(self, other: Shedding) -> Shedding {
        Shedding { fraction: self.fraction.max(other.fraction), overloaded: self.overloaded || other.overloaded }
    }
}

/// Cluster, or service in a cluster, whose utilisation (load) is reported to Signpost.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum LoadSubject {
    /// Load of a whole cluster.
    Cluster(ClusterId),
    /// Load of one service's backend in a cluster.
    Service(ClusterId, FederatedKey),
}

/// Place in which a cluster reports a load (the used part of its capacity).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadSource {
    /// Annotation of the Service object. It is valid until the annotation changes.
    Annotation,
    /// ServiceLoad or ClusterLoad object. It takes precedence over the annotation until this time.
    Object { until: Moment },
}

/// Loads that clusters publish, and the resulting share of clients that each busy cluster passes to others.
#[derive(Debug)]
pub struct LoadTracker {
    rules: SheddingRules,
    states: LoadStates,
    /// Schedule of updates: the times at which a cluster's or backend's shedding changes even if no new load is reported.
    due: BTreeSet<(Moment, LoadSubject)>,
    counts: SheddingCounts,
}

/// Numbers of clusters and backends whose reported load makes answers list other clusters first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SheddingCounts {
    pub shedding: usize,
    pub overloaded: usize,
}

impl SheddingCounts {
    fn add(&mut self, shedding: Shedding) {
        self.shedding += usize::from(shedding.fraction > 0);
        self.overloaded += usize::from(shedding.overloaded);
    }

    fn remove(&mut self, shedding: Shedding) {
        self.shedding -= usize::from(shedding.fraction > 0);
        self.overloaded -= usize::from(shedding.overloaded);
    }
}

/// Parameters of the control loop that moves traffic away from loaded clusters. Simulations vary them to show
/// their effect.
#[derive(Debug, Clone, Copy)]
pub struct SheddingRules {
    /// Time for which clients keep an answer.
    pub ttl: Duration,
    /// Largest change per TTL of the fraction of answers that list other clusters first, in ten-thousandths.
    pub max_step: u16,
    /// Divisor that slows down changes of the share of answers that prefer other clusters. With 8, for example, the share
    /// moves an eighth of the way to its target in each TTL.
    pub step_divisor: u16,
    /// Load at which an overloaded cluster or backend stops being sorted last, in ten-thousandths of the capacity.
    pub recovered_at: u16,
}

impl SheddingRules {
    pub fn new(ttl: Duration) -> SheddingRules {
        SheddingRules { ttl, max_step: MAX_STEP, step_divisor: STEP_DIVISOR, recovered_at: RECOVERED_AT }
    }
}

/// Load that one cluster or backend reports, and the resulting fraction of answers that list other clusters first.
#[derive(Debug, Default)]
struct LoadState {
    /// Load that the annotation of the Service reports.
    annotation: Option<Load>,
    /// Load that a ServiceLoad or ClusterLoad object reports, and the time at which it expires.
    object: Option<(Load, Moment)>,
    /// Fraction of answers that list other clusters first, in ten-thousandths.
    fraction: u16,
    /// True once the load has reached [`SHED_ALL`] (95 %). It stays true until the load falls to `recovered_at`.
    at_capacity: bool,
    /// Earliest time of the next change of `fraction`. The effect of a change only shows once cached answers expire.
    fixed_until: Moment,
    /// Time under which this state is listed in [`LoadTracker::due`] for its next update.
    due: Option<Moment>,
}

/// Reported loads and their effect on answers, for whole clusters and for single services. A service's states are stored
/// together, so one lookup shows that no cluster reports a load for it, which is the usual case.
#[derive(Debug, Default)]
struct LoadStates {
    clusters: BTreeMap<ClusterId, LoadState>,
    /// States of each service by cluster, in no particular order.
    services: HashMap<FederatedKey, Vec<(ClusterId, LoadState)>, FixedState>,
}

impl LoadStates {
    #[cfg(test)]
    fn is_empty(&self) -> bool {
        self.clusters.is_empty() && self.services.is_empty()
    }

    fn subjects(&self) -> impl Iterator<Item = LoadSubject> {
        let clusters = self.clusters.keys().map(|id| LoadSubject::Cluster(*id));
        let services = self
            .services
            .iter()
            .flat_map(|(key, states)| states.iter().map(|(id, _)| LoadSubject::Service(*id, key.clone())));
        clusters.chain(services)
    }

    fn get_service(&self, cluster: ClusterId, key: &FederatedKey) -> Option<&LoadState> {
        self.services.get(key)?.iter().find(|(id, _)| *id == cluster).map(|(_, state)| state)
    }

    fn get(&self, subject: &LoadSubject) -> Option<&LoadState> {
        match subject {
            LoadSubject::Cluster(id) => self.clusters.get(id),
            LoadSubject::Service(id, key) => self.get_service(*id, key),
        }
    }

    fn get_mut(&mut self, subject: &LoadSubject) -> Option<&mut LoadState> {
        match subject {
            LoadSubject::Cluster(id) => self.clusters.get_mut(id),
            LoadSubject::Service(id, key) => {
                let states = self.services.get_mut(key)?;
                states.iter_mut().find(|(cluster, _)| cluster == id).map(|(_, state)| state)
            }
        }
    }

    /// Returns the load state of a cluster or backend, and creates it if necessary.
    fn entry(&mut self, subject: &LoadSubject) -> &mut LoadState {
        match subject {
            LoadSubject::Cluster(id) => self.clusters.entry(*id).or_default(),
            LoadSubject::Service(id, key) => {
                let states = self.services.entry(key.clone()).or_default();
                let index = match states.iter().position(|(cluster, _)| cluster == id) {
                    Some(index) => index,
                    None => {
                        states.push((*id, LoadState::default()));
                        states.len() - 1
                    }
                };
                &mut states[index].1
            }
        }
    }

    fn remove(&mut self, subject: &LoadSubject) {
        match subject {
            LoadSubject::Cluster(id) => {
                self.clusters.remove(id);
            }
            LoadSubject::Service(id, key) => {
                let Some(states) = self.services.get_mut(key) else { return };
                states.retain(|(cluster, _)| cluster != id);
                if states.is_empty() {
                    self.services.remove(key);
                }
            }
        }
    }

    fn into_subjects(self) -> impl Iterator<Item = (LoadSubject, LoadState)> {
        let clusters = self.clusters.into_iter().map(|(id, state)| (LoadSubject::Cluster(id), state));
        let services = self.services.into_iter().flat_map(|(key, states)| {
            states.into_iter().map(move |(id, state)| (LoadSubject::Service(id, key.clone()), state))
        });
        clusters.chain(services)
    }
}

impl LoadTracker {
    pub fn new(rules: SheddingRules) -> LoadTracker {
        LoadTracker { rules, states: LoadStates::default(), due: BTreeSet::new(), counts: SheddingCounts::default() }
    }

    /// Applies new rules and cluster ids after a change of the configuration. `new` returns the new id, or
    /// `None` for a removed cluster.
    pub fn renumbered(self, rules: SheddingRules, new: impl Fn(ClusterId) -> Option<ClusterId>) -> LoadTracker {
        let mut loads = LoadTracker::new(rules);
        for (subject, state) in self.states.into_subjects() {
            let subject = match subject {
                LoadSubject::Cluster(id) => new(id).map(LoadSubject::Cluster),
                LoadSubject::Service(id, key) => new(id).map(|id| LoadSubject::Service(id, key)),
            };
            let Some(subject) = subject else { continue };
            if let Some(at) = state.due {
                loads.due.insert((at, subject.clone()));
            }
            loads.counts.add(state.shedding());
            *loads.states.entry(&subject) = state;
        }
        loads
    }

    /// Reports whether the service is free of load data: no cluster reports a load for it or still diverts its clients.
    pub fn has_no_load(&self, service: &FederatedKey) -> bool {
        !self.states.services.contains_key(service)
    }

    /// Records the load that a cluster or backend reports; `None` removes it. Returns true if its shedding changes now.
    pub fn record(&mut self, subject: &LoadSubject, load: Option<Load>, source: LoadSource, now: Moment) -> bool {
        if load.is_none() && self.states.get(subject).is_none() {
            return false;
        }
        let state = self.states.entry(subject);
        let before = state.shedding();
        match source {
            LoadSource::Annotation => state.annotation = load,
            LoadSource::Object { until } => state.object = load.map(|load| (load, until)),
        }
        self.advance(subject, now);
        before != self.shedding(subject)
    }

    /// Updates the load states that are due, and returns the clusters and backends whose shedding changed. It
    /// updates at most [`MAX_STATES_PER_TICK`] states; the others remain due.
    pub fn tick(&mut self, now: Moment) -> Vec<LoadSubject> {
        let mut changed = Vec::new();
        for _ in 0..MAX_STATES_PER_TICK {
            let Some((at, subject)) = self.due.first().filter(|(at, _)| *at <= now).cloned() else { break };
            self.due.remove(&(at, subject.clone()));
            if let Some(state) = self.states.get_mut(&subject) {
                state.due = None;
            }
            let before = self.shedding(&subject);
            self.advance(&subject, now);
            if self.shedding(&subject) != before {
                changed.push(subject);
            }
            yield_if_due();
        }
        changed
    }

    /// Returns the time of the next call of [`tick`](LoadTracker::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        self.due.first().map(|(at, _)| *at)
    }

    pub fn shedding(&self, subject: &LoadSubject) -> Shedding {
        self.states.get(subject).map(LoadState::shedding).unwrap_or_default()
    }

    /// Returns how the load of `service` in `cluster` affects the order of that cluster in answers.
    pub fn service_shedding(&self, cluster: ClusterId, service: &FederatedKey) -> Shedding {
        self.states.get_service(cluster, service).map(LoadState::shedding).unwrap_or_default()
    }

    pub fn counts(&self) -> SheddingCounts {
        self.counts
    }

    /// Returns the load that the cluster or backend reports; `None` if there is none or it has expired.
    pub fn load(&self, subject: &LoadSubject, now: Moment) -> Option<Load> {
        self.states.get(subject)?.load(now)
    }

    /// Returns the unexpired load that the cluster or backend reports, and whether an annotation or an object has it.
    pub fn published(&self, subject: &LoadSubject, now: Moment) -> Option<(Load, LoadSource)> {
        self.states.get(subject)?.published(now)
    }

    /// Skips the gradual adjustment: the fraction of answers that list other clusters first jumps to its target for the
    /// current load. Returns the clusters and backends for which this changes the answers.
    pub fn converge(&mut self, now: Moment) -> Vec<LoadSubject> {
        let usual = self.rules;
        self.rules = SheddingRules { max_step: ALL_ANSWERS, step_divisor: 1, ..usual };
        let mut subjects: Vec<LoadSubject> = self.states.subjects().collect();
        subjects.sort();
        let mut changed = Vec::new();
        for subject in subjects {
            let before = self.shedding(&subject);
            if let Some(state) = self.states.get_mut(&subject) {
                state.fixed_until = now;
            }
            self.advance(&subject, now);
            if self.shedding(&subject) != before {
                changed.push(subject);
            }
        }
        self.rules = usual;
        changed
    }

    fn advance(&mut self, subject: &LoadSubject, now: Moment) {
        let Some(state) = self.states.get_mut(subject) else { return };
        if let Some(at) = state.due.take() {
            self.due.remove(&(at, subject.clone()));
        }
        self.counts.remove(state.shedding());
        state.advance(&self.rules, now);
        self.counts.add(state.shedding());
        if state.is_idle() {
            self.states.remove(subject);
            return;
        }
        state.due = state.next_deadline(now);
        if let Some(at) = state.due {
            self.due.insert((at, subject.clone()));
        }
    }
}

impl LoadState {
    fn load(&self, now: Moment) -> Option<Load> {
        self.published(now).map(|(load, _)| load)
    }

    fn published(&self, now: Moment) -> Option<(Load, LoadSource)> {
        match self.object {
            Some((load, until)) if until > now => Some((load, LoadSource::Object { until })),
            Some(_) | None => self.annotation.map(|load| (load, LoadSource::Annotation)),
        }
    }

    fn shedding(&self) -> Shedding {
        let fraction = u32::from(self.fraction) * 255 / u32::from(ALL_ANSWERS);
        Shedding { fraction: fraction as u8, overloaded: self.at_capacity && self.fraction == ALL_ANSWERS }
    }

    fn advance(&mut self, rules: &SheddingRules, now: Moment) {
        if self.object.is_some_and(|(_, until)| until <= now) {
            self.object = None;
        }
        let load = self.load(now).map_or(0, Load::ten_thousandths);
        self.at_capacity = load >= SHED_ALL || (self.at_capacity && load > rules.recovered_at);
        let target = target_fraction(load);
        if self.fraction != target && self.fixed_until <= now {
            let distance = self.fraction.abs_diff(target);
            let step = (distance / rules.step_divisor).clamp(MIN_STEP.min(distance), rules.max_step.max(1));
            // The fraction moves by `step` towards the target, but not beyond it.
            self.fraction = target.clamp(self.fraction.saturating_sub(step), self.fraction.saturating_add(step));
            self.fixed_until = now + rules.ttl;
        }
    }

    fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let load = self.load(now).map_or(0, Load::ten_thousandths);
        let is_moving = self.fraction != target_fraction(load);
        let next_step = is_moving.then(|| self.fixed_until.max(now + Duration::from_millis(1)));
        let expiry = self.object.map(|(_, until)| until);
        [next_step, expiry].into_iter().flatten().min()
    }

    fn is_idle(&self) -> bool {
        self.annotation.is_none() && self.object.is_none() && self.fraction == 0 && !self.at_capacity
    }
}

/// Returns the fraction of answers that should list other clusters first at `load`: 0 up to `SHED_FROM`, all at `SHED_ALL`.
fn target_fraction(load: u16) -> u16 {
    let above = u32::from(load.clamp(SHED_FROM, SHED_ALL) - SHED_FROM);
    (above * u32::from(ALL_ANSWERS) / u32::from(SHED_ALL - SHED_FROM)) as u16
}

#[cfg(test)]
mod tests;
