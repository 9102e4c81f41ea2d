//! Operators' directives and their effect on clusters and services: a state machine without a clock of its
//! own.
//!
//! * A drain acts like `weight: 0`. Before that, it can move the traffic gradually to other clusters.
//! * An undrain replaces a drain, and moves the traffic back gradually.
//! * `force-up` overrides the health that probes and votes determine.
//!
//! Answers have a short TTL for one normal TTL before a backend is removed. Afterwards, no client uses a
//! cached answer with this backend for long.
//!
//! A directive ends at its end time, or when its object is deleted.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use jiff::Timestamp;
use siphasher::sip::SipHasher;

use crate::index::{Object, ObjectKey, Update};
use crate::model::directive::{Directive, DirectiveAction};
use crate::model::{ClusterBackend, ClusterId, FederatedKey, FederatedService, Moment};
use crate::table::MIN_TTL;

/// Limit of directives of one cluster; further ones are ignored.
pub const MAX_DIRECTIVES_PER_CLUSTER: usize = 1_000;
/// Number of steps of a gradual drain; a short drain has fewer because of [`MIN_STEP_INTERVAL`].
const SHIFT_STEPS: u32 = 50;
const MIN_STEP_INTERVAL: Duration = Duration::from_secs(1);

/// Cluster, or service in a cluster, to which a directive applies.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DirectiveSubject {
    Cluster(ClusterId),
    Service(ClusterId, FederatedKey),
}

/// Combined effect of operators' directives (such as drains) on a cluster or on its backend of one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DirectiveEffect {
    /// Other clusters come first in all answers. The backend is still returned if the service has no others.
    pub drained: bool,
    /// Share of the answers that a gradual drain gives to other clusters, in 1/255.
    pub shifted_share: u8,
    /// The addresses count as up, whatever probes and votes say.
    pub forced_up: bool,
    /// Answers have the shortest TTL, because the backend will be removed soon.
    pub short_ttl: bool,
}

impl DirectiveEffect {
    /// Combines the effect on a cluster's backend with the effect on the whole cluster.
    fn combined_with(self, cluster: DirectiveEffect) -> DirectiveEffect {
        DirectiveEffect {
            drained: self.drained || cluster.drained,
            shifted_share: self.shifted_share.max(cluster.shifted_share),
            forced_up: self.forced_up || cluster.forced_up,
            short_ttl: self.short_ttl || cluster.short_ttl,
        }
    }
}

/// Progress of a directive, which is an operator's instruction such as a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DirectivePhase {
    /// The start time is in the future.
    Scheduled,
    /// A gradual drain or undrain is in progress. The value is the share of answers that go to other clusters, in 1/255.
    Shifting(u8),
    Active,
    Over,
}

impl DirectivePhase {
    pub fn label(self) -> &'static str {
        match self {
            DirectivePhase::Scheduled => "scheduled",
            DirectivePhase::Shifting(_) => "shifting",
            DirectivePhase::Active => "active",
            DirectivePhase::Over => "over",
        }
    }
}

/// Seconds since the start of the process; negative before it.
type ProcessSeconds = f64;

/// Directive (an operator's instruction, such as a drain) with its start and end converted to seconds since process start.
#[derive(Debug, Clone, PartialEq)]
struct ScheduledDirective {
    directive: Directive,
    from: ProcessSeconds,
    until: Option<ProcessSeconds>,
}

/// Directive with its current phase, for status reports.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TrackedDirective<'a> {
    pub cluster: ClusterId,
    /// Namespace and name of the directive's object.
    pub key: &'a ObjectKey,
    pub directive: &'a Directive,
    pub phase: DirectivePhase,
}

/// Directives of all clusters and their combined effects.
#[derive(Debug, Default)]
pub struct DirectiveTracker {
    /// Time before a directive removes a backend from answers, during which those answers already have a short TTL.
    lead_time: Duration,
    scheduled: HashMap<ClusterId, BTreeMap<ObjectKey, ScheduledDirective>>,
    effects: HashMap<DirectiveSubject, DirectiveEffect>,
    /// True if a single name is drained in at least one cluster.
    has_drains: bool,
    /// Next time at which any directive changes its phase, or a gradual drain takes its next step.
    next: Option<ProcessSeconds>,
}

/// Changes in the effects of directives (such as drains), after an update or after time has passed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DirectiveChanges {
    /// Clusters and backends on which the effect of directives has changed by more than a cluster's shifted share.
    pub changed_subjects: Vec<DirectiveSubject>,
    /// Clusters whose gradual drain has advanced, so that a different share of answers goes to other clusters. The
    /// record table stores this share once per cluster, so no service's entry has to be rebuilt.
    pub shifted_clusters: Vec<ClusterId>,
    /// True if `force-up` has begun or ended for a whole cluster, which changes the table entries of all its names.
    pub has_forced_cluster: bool,
    /// True if an update has added, changed or removed a directive, even one without an effect.
    pub has_other_directives: bool,
    /// True if directives were ignored, because the updated cluster has more than `MAX_DIRECTIVES_PER_CLUSTER`.
    pub exceeded_limit: bool,
}

/// Converts a time of day. `clock` is the time of day at `now`.
fn process_seconds(time: Timestamp, now: ProcessSeconds, clock: Timestamp) -> ProcessSeconds {
    now + time.duration_since(clock).as_secs_f64()
}

impl ScheduledDirective {
    fn new(directive: Directive, now: Moment, clock: Timestamp) -> ScheduledDirective {
        let now = now.0.as_secs_f64();
        // Without a start time, the directive has always been active, and its drain is not gradual.
        let from = directive.from.map_or(f64::NEG_INFINITY, |time| process_seconds(time, now, clock));
        let from = if directive.has_started { from.min(now) } else { from };
        let until = directive.until.map(|time| process_seconds(time, now, clock));
        ScheduledDirective { from, until, directive }
    }

    fn subject(&self, cluster: ClusterId) -> DirectiveSubject {
        match &self.directive.service {
            None => DirectiveSubject::Cluster(cluster),
            Some(service) => DirectiveSubject::Service(cluster, service.clone()),
        }
    }

    /// Returns the phase and the time of the next change.
    fn phase(&self, now: ProcessSeconds) -> (DirectivePhase, Option<ProcessSeconds>) {
        if self.until.is_some_and(|until| until <= now) {
            return (DirectivePhase::Over, None);
        }
        if now < self.from {
            return (DirectivePhase::Scheduled, Some(self.from));
        }
        let duration = match self.directive.action {
            DirectiveAction::Drain { duration } | DirectiveAction::Undrain { duration } => duration.as_secs_f64(),
            DirectiveAction::ForceUp => 0.0,
        };
        let is_undrain = matches!(self.directive.action, DirectiveAction::Undrain { .. });
        let elapsed = now - self.from;
        if elapsed < duration {
            let step = (duration / f64::from(SHIFT_STEPS)).max(MIN_STEP_INTERVAL.as_secs_f64());
            let next = (now + step).min(self.from + duration).min(self.until.unwrap_or(f64::INFINITY));
            let progress = (elapsed / duration * 255.0) as u8;
            let shifted_share = if is_undrain { u8::MAX - progress } else { progress };
            return (DirectivePhase::Shifting(shifted_share), Some(next));
        }
        if is_undrain { (DirectivePhase::Over, None) } else { (DirectivePhase::Active, self.until) }
    }

    /// Returns the directive's effect on answers at `now`, and the time at which the effect next changes. For a drain,
    /// answers already get a short TTL `lead_time` before the directive starts.
    fn effect(&self, now: ProcessSeconds, lead_time: Duration) -> (DirectiveEffect, Option<ProcessSeconds>) {
        let (phase, next) = self.phase(now);
        let removes_backend = match self.directive.action {
            DirectiveAction::Drain { .. } => true,
            DirectiveAction::Undrain { .. } | DirectiveAction::ForceUp => false,
        };
        let none = DirectiveEffect::default();
        match (phase, self.directive.action) {
            (DirectivePhase::Over, _) | (DirectivePhase::Active, DirectiveAction::Undrain { .. }) => (none, None),
            // An undrain replaces a drain, which lasts until the undrain starts.
            (DirectivePhase::Scheduled, DirectiveAction::Undrain { .. }) => {
                (DirectiveEffect { drained: true, ..none }, next)
            }
            (DirectivePhase::Scheduled, _) => {
                let short_ttl_from = self.from - lead_time.as_secs_f64();
                let short_ttl = removes_backend && now >= short_ttl_from;
                let next = if removes_backend && !short_ttl { Some(short_ttl_from) } else { next };
                (DirectiveEffect { short_ttl, ..none }, next)
            }
            (DirectivePhase::Shifting(shifted_share), _) => {
                (DirectiveEffect { shifted_share, short_ttl: true, ..none }, next)
            }
            (DirectivePhase::Active, DirectiveAction::Drain { .. }) => {
                (DirectiveEffect { drained: true, ..none }, next)
            }
            (DirectivePhase::Active, DirectiveAction::ForceUp) => (DirectiveEffect { forced_up: true, ..none }, next),
        }
    }
}

impl DirectiveTracker {
    /// Creates a tracker without directives. `lead_time` is the time for which clients cache an answer.
    pub fn new(lead_time: Duration) -> DirectiveTracker {
        DirectiveTracker { lead_time, ..DirectiveTracker::default() }
    }

    /// Converts the state to the cluster IDs of a new configuration. `new_id` returns `None` for a removed cluster.
    pub fn renumbered(
        self,
        lead_time: Duration,
        new_id: impl Fn(ClusterId) -> Option<ClusterId>,
        now: Moment,
    ) -> DirectiveTracker {
        let mut tracker = DirectiveTracker::new(lead_time);
        let scheduled = self.scheduled.into_iter();
        tracker.scheduled = scheduled.filter_map(|(id, directives)| Some((new_id(id)?, directives))).collect();
        tracker.recompute(now);
        tracker
    }

    /// Applies an update of a cluster's directives. `clock` is the current time of day.
    pub fn apply(&mut self, cluster: ClusterId, update: Update, now: Moment, clock: Timestamp) -> DirectiveChanges {
        let scheduled = self.scheduled.entry(cluster).or_default();
        let old_count = scheduled.len();
        let objects = match update {
            Update::Apply(object) => vec![object],
            Update::Delete(_, key) => {
                scheduled.remove(&key);
                Vec::new()
            }
            Update::Reset { objects, keep, .. } => {
                let listed: HashSet<ObjectKey> = objects.iter().map(Object::key).chain(keep).collect();
                scheduled.retain(|key, _| listed.contains(key));
                objects
            }
        };

        let mut has_other_directives = scheduled.len() < old_count;
        let mut exceeded_limit = false;
        for object in objects {
            let key = object.key();
            let Object::Directive(_, directive) = object else { continue };
            if scheduled.len() >= MAX_DIRECTIVES_PER_CLUSTER && !scheduled.contains_key(&key) {
                exceeded_limit = true;
                continue;
            }
            // An unchanged directive keeps its converted times, so that a change of the system clock does not
            // shift its start and end.
            let is_unchanged = scheduled.get(&key).is_some_and(|known| known.directive == directive);
            if !is_unchanged {
                scheduled.insert(key, ScheduledDirective::new(directive, now, clock));
                has_other_directives = true;
            }
        }
        // The computation reads the directives of all clusters.
        let changes = if has_other_directives { self.recompute(now) } else { DirectiveChanges::default() };
        DirectiveChanges { has_other_directives, exceeded_limit, ..changes }
    }

    /// Applies the changes that are due at `now`.
    pub fn tick(&mut self, now: Moment) -> DirectiveChanges {
        if self.is_due(now) { self.recompute(now) } else { DirectiveChanges::default() }
    }

    /// Reports whether a change is due at `now` that [`tick`](DirectiveTracker::tick) has not applied yet.
    pub fn is_due(&self, now: Moment) -> bool {
        self.next.is_some_and(|at| at <= now.0.as_secs_f64())
    }

    /// Returns the time at which [`tick`](DirectiveTracker::tick) has to be called next.
    pub fn next_deadline(&self) -> Option<Moment> {
        // One millisecond more, so that rounding never yields a time before the change.
        self.next.map(|at| Moment(Duration::from_secs_f64(at.max(0.0)) + Duration::from_millis(1)))
    }

    /// Returns the combined effect of the directives for `service` in `cluster` and of those for the whole cluster. The
    /// result omits the progress of a gradual drain of the whole cluster, which is applied separately when a query is
    /// answered.
    pub fn service_effect(&self, cluster: ClusterId, service: &FederatedKey) -> DirectiveEffect {
        if self.effects.is_empty() {
            return DirectiveEffect::default();
        }
        let of_service = self.effect(&DirectiveSubject::Service(cluster, service.clone()));
        let of_cluster = self.effect(&DirectiveSubject::Cluster(cluster));
        DirectiveEffect { shifted_share: of_service.shifted_share, ..of_service.combined_with(of_cluster) }
    }

    /// Returns the effect of operators' instructions, such as a drain, on one cluster's part of a service or host name. If
    /// the routes of a host name lead to exactly one Service, the instructions for this Service apply too.
    pub fn backend_effect(&self, key: &FederatedKey, backend: &ClusterBackend) -> DirectiveEffect {
        self.name_effect(key, backend).combined_with(self.service_effect(backend.cluster, key))
    }

    /// Returns the [effect on a backend](DirectiveTracker::backend_effect) without the directives for its whole cluster.
    pub fn name_effect(&self, key: &FederatedKey, backend: &ClusterBackend) -> DirectiveEffect {
        if self.effects.is_empty() {
            return DirectiveEffect::default();
        }
        let of_name = self.effect(&DirectiveSubject::Service(backend.cluster, key.clone()));
        let [only_service] = backend.routed_services() else { return of_name };
        let of_service = self.effect(&DirectiveSubject::Service(backend.cluster, only_service.clone().into()));
        of_name.combined_with(of_service)
    }

    /// Returns the effect of the directives that name `subject` itself. For a service, cluster-wide ones are not included.
    pub fn effect(&self, subject: &DirectiveSubject) -> DirectiveEffect {
        self.effects.get(subject).copied().unwrap_or_default()
    }

    /// Returns the service with weights and TTLs changed by directives, or `None` if they change nothing. Routing applies
    /// the drains of whole clusters. Candidate sets include them too, so that a standby answers on the fast path.
    pub fn overridden(&self, service: &FederatedService) -> Option<FederatedService> {
        if self.effects.is_empty() {
            return None;
        }
        let mut effects = Vec::with_capacity(service.backends.len());
        for backend in &service.backends {
            // Only a name with a profile can be in a candidate set.
            if service.profile.is_some() {
                effects.push(self.backend_effect(&service.key, backend));
            } else {
                effects.push(self.name_effect(&service.key, backend));
            }
        }
        if effects.iter().all(|effect| *effect == DirectiveEffect::default()) {
            return None;
        }

        // Fail open: without another backend, drained ones are returned, but only for a short TTL.
        let mut ready = service.backends.iter().zip(&effects).filter(|(backend, _)| backend.ready).peekable();
        let fails_open = ready.peek().is_some() && ready.all(|(_, effect)| effect.drained);
        let mut service = service.clone();
        for (backend, effect) in service.backends.iter_mut().zip(effects) {
            backend.drain_share = effect.shifted_share;
            if effect.drained {
                backend.overrides.weight = Some(0);
            }
            if effect.short_ttl || fails_open {
                backend.max_ttl = Some(backend.max_ttl.map_or(MIN_TTL, |ttl| ttl.min(MIN_TTL)));
            }
        }
        Some(service)
    }

    /// Reports whether a directive drains a single name. Callers need this when readiness changes: if only drained
    /// backends of a service remain ready, its answers must contain them again.
    pub fn has_drains(&self) -> bool {
        self.has_drains
    }

    /// Reports whether the service has ready backends and all of them are drained.
    pub fn drains_all_backends(&self, service: &FederatedService) -> bool {
        let mut ready = service.backends.iter().filter(|backend| backend.ready).peekable();
        ready.peek().is_some() && ready.all(|backend| self.backend_effect(&service.key, backend).drained)
    }

    /// Returns the directives of one cluster.
    pub fn directives(&self, cluster: ClusterId) -> impl Iterator<Item = (&ObjectKey, &Directive)> {
        self.scheduled.get(&cluster).into_iter().flatten().map(|(key, scheduled)| (key, &scheduled.directive))
    }

    pub fn contains(&self, cluster: ClusterId, key: &ObjectKey) -> bool {
        self.scheduled.get(&cluster).is_some_and(|scheduled| scheduled.contains_key(key))
    }

    /// Returns a hash of a cluster's directives that is equal in all instances; `None` if it has no directives.
    pub fn digest(&self, cluster: ClusterId) -> Option<u32> {
        let fields: Vec<_> = self
            .directives(cluster)
            .map(|(key, directive)| (key, &directive.service, directive.action, directive.from, directive.until))
            .collect();
        if fields.is_empty() {
            return None;
        }
        let encoded = postcard::to_allocvec(&fields).expect("directives can be encoded");
        Some(SipHasher::new().hash(&encoded) as u32)
    }

    /// Returns all directives with their phases, sorted by cluster and name.
    pub fn tracked(&self, now: Moment) -> Vec<TrackedDirective<'_>> {
        let now = now.0.as_secs_f64();
        let mut clusters: Vec<_> = self.scheduled.iter().collect();
        clusters.sort_by_key(|(cluster, _)| **cluster);
        let mut all = Vec::new();
        for (&cluster, directives) in clusters {
            for (key, scheduled) in directives {
                let (phase, _) = scheduled.phase(now);
                all.push(TrackedDirective { cluster, key, directive: &scheduled.directive, phase });
            }
        }
        all
    }

    /// Computes the effects of all directives at `now`, and returns the changes since the last computation.
    fn recompute(&mut self, now: Moment) -> DirectiveChanges {
        let now = now.0.as_secs_f64();
        let mut effects: HashMap<DirectiveSubject, DirectiveEffect> = HashMap::new();
        self.next = None;
        for (cluster, directives) in &self.scheduled {
            for scheduled in directives.values() {
                let (effect, next) = scheduled.effect(now, self.lead_time);
                self.next = [self.next, next].into_iter().flatten().reduce(f64::min);
                if effect != DirectiveEffect::default() {
                    let combined = effects.entry(scheduled.subject(*cluster)).or_default();
                    *combined = combined.combined_with(effect);
                }
            }
        }
        self.has_drains =
            effects.iter().any(|(subject, effect)| effect.drained && matches!(subject, DirectiveSubject::Service(..)));

        let previous = std::mem::replace(&mut self.effects, effects);
        let subjects: BTreeSet<&DirectiveSubject> = previous.keys().chain(self.effects.keys()).collect();
        let mut changes = DirectiveChanges::default();
        for subject in subjects {
            let before = previous.get(subject).copied().unwrap_or_default();
            let after = self.effect(subject);
            match subject {
                DirectiveSubject::Cluster(cluster) => {
                    changes.has_forced_cluster |= before.forced_up != after.forced_up;
                    if before.shifted_share != after.shifted_share {
                        changes.shifted_clusters.push(*cluster);
                    }
                    let after_without_shift = DirectiveEffect { shifted_share: before.shifted_share, ..after };
                    if before != after_without_shift {
                        changes.changed_subjects.push(subject.clone());
                    }
                }
                DirectiveSubject::Service(..) if before != after => changes.changed_subjects.push(subject.clone()),
                DirectiveSubject::Service(..) => {}
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests;
