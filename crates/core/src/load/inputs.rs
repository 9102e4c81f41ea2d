//! Autoscalers, ServiceLoads and ClusterLoads of one cluster.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use foldhash::quality::FixedState;

use super::{LoadSource, Measurement, NoLoad};
use crate::index::{Object, ObjectKey, ObjectKind, Update, Workload};
use crate::model::{Autoscaler, AutoscalerAnnotation, Label, Load, LoadReport, Moment, ServiceKey, Utilization};
use crate::pacing::paced;
use crate::settings::ClusterConfig;

/// Time for which the autoscalers of a cluster count after the status of one of them has changed. A status has no timestamp,
/// and it outlives its controller.
pub const STATUS_LIFETIME: Duration = Duration::from_secs(180);
/// Suffix of the Deployment to which Flagger moves the pods of a Service.
const PRIMARY_SUFFIX: &str = "-primary";

/// Objects from which the loads of one cluster follow.
#[derive(Debug, Default)]
pub(super) struct LoadInputs {
    autoscalers: HashMap<ObjectKey, Autoscaler, FixedState>,
    /// Namespace and name of the target of each autoscaler, with the autoscaler's name.
    targets: BTreeSet<(ServiceKey, Arc<str>)>,
    /// Time until which the autoscalers count; `None`: no status was seen to change.
    current_until: Option<Moment>,
    /// True for manifests. They state what is true now, and no controller changes them.
    is_always_current: bool,
    service_reports: HashMap<ServiceKey, StoredReport, FixedState>,
    cluster_report: Option<StoredReport>,
}

/// ServiceLoad or ClusterLoad. It stays stored after it has expired, so that a new list does not renew it.
#[derive(Debug)]
struct StoredReport {
    utilization: Option<Utilization>,
    /// Time of expiry. It counts from the first receipt, because the clock of the report's author may be wrong.
    until: Moment,
    fingerprint: u64,
}

/// Result of [`LoadInputs::apply`].
#[derive(Default)]
pub(super) struct Outcome {
    /// True if a stored object has a load above the threshold.
    pub has_high_load: bool,
    pub has_exceeded_limit: bool,
}

impl StoredReport {
    /// Returns the stored form of `report`, or `None` if `old` is the same report.
    fn unless_known(report: &LoadReport, old: Option<&StoredReport>, now: Moment) -> Option<StoredReport> {
        let &LoadReport { load, valid_for, fingerprint, .. } = report;
        let is_new = old.is_none_or(|old| old.fingerprint != fingerprint);
        is_new.then_some(StoredReport { utilization: load, until: now + valid_for, fingerprint })
    }

    fn measurement(&self, now: Moment) -> Option<Measurement> {
        let utilization = self.utilization.filter(|_| now < self.until)?;
        Some(Measurement { load: utilization.into(), source: LoadSource::Published { utilization, until: self.until } })
    }
}

/// Updates.
impl LoadInputs {
    pub fn new(cluster: &ClusterConfig) -> LoadInputs {
        let mut inputs = LoadInputs::default();
        inputs.configure(cluster);
        inputs
    }

    pub fn configure(&mut self, cluster: &ClusterConfig) {
        self.is_always_current = cluster.source.manifest_directory().is_some();
        // No later list would remove the objects of a kind that is not read any more.
        if !ObjectKind::Autoscaler.is_read_from(cluster) {
            self.autoscalers.clear();
            self.targets.clear();
        }
    }

    /// Applies an update. `limit` is the maximum number of objects of one kind.
    pub fn apply(&mut self, update: Update, limit: usize, now: Moment) -> Outcome {
        let mut outcome = Outcome::default();
        match update {
            Update::Apply(object) => self.store(object, limit, now, &mut outcome),
            Update::Delete(kind, key) => self.delete(kind, &key),
            Update::Reset { kind, objects, keep } => {
                self.delete_unlisted(kind, &objects, keep);
                for object in paced(objects) {
                    self.store(object, limit, now, &mut outcome);
                }
            }
        }
        outcome
    }

    /// Records that the status of an autoscaler changed `age` ago, unless a later change is known.
    pub fn set_last_status_change(&mut self, age: Duration, now: Moment) {
        let until = STATUS_LIFETIME.checked_sub(age).map(|rest| now + rest);
        self.current_until = self.current_until.max(until);
    }

    /// Adds or replaces an object. A new one is ignored if the cluster has `limit` others of its kind.
    fn store(&mut self, object: Object, limit: usize, now: Moment, outcome: &mut Outcome) {
        let kind = object.kind();
        let count = if kind == ObjectKind::Autoscaler { self.autoscalers.len() } else { self.service_reports.len() };
        if count >= limit && kind != ObjectKind::ClusterLoad && !self.contains(kind, &object.key()) {
            outcome.has_exceeded_limit = true;
            return;
        }
        match object {
            Object::Autoscaler(autoscaler) => {
                outcome.has_high_load |= is_high(autoscaler.cpu_load);
                self.store_autoscaler(autoscaler, now);
            }
            Object::Load(report) => {
                outcome.has_high_load |= is_high(report.load.map(Load::from));
                self.store_report(&report, now);
            }
            _ => debug_assert!(false, "{kind:?} has no load"),
        }
    }

    fn store_autoscaler(&mut self, autoscaler: Autoscaler, now: Moment) {
        let key = ObjectKey::new(&autoscaler.namespace, &autoscaler.name);
        let old_hash = self.remove_autoscaler(&key).and_then(|old| old.status_hash);
        if old_hash.zip(autoscaler.status_hash).is_some_and(|(old, new)| old != new) {
            self.set_last_status_change(Duration::ZERO, now);
        }
        self.targets.extend(target_entry(&autoscaler));
        self.autoscalers.insert(key, autoscaler);
    }

    fn remove_autoscaler(&mut self, key: &ObjectKey) -> Option<Autoscaler> {
        let autoscaler = self.autoscalers.remove(key)?;
        if let Some(entry) = target_entry(&autoscaler) {
            self.targets.remove(&entry);
        }
        Some(autoscaler)
    }

    fn store_report(&mut self, report: &LoadReport, now: Moment) {
        match &report.service {
            Some(service) => {
                if let Some(new) = StoredReport::unless_known(report, self.service_reports.get(service), now) {
                    self.service_reports.insert(service.clone(), new);
                }
            }
            None => {
                if let Some(new) = StoredReport::unless_known(report, self.cluster_report.as_ref(), now) {
                    self.cluster_report = Some(new);
                }
            }
        }
    }

    fn delete(&mut self, kind: ObjectKind, key: &ObjectKey) {
        if kind == ObjectKind::Autoscaler {
            self.remove_autoscaler(key);
        } else if kind == ObjectKind::ClusterLoad && *key == ObjectKey::of_cluster_load() {
            self.cluster_report = None;
        } else if let Some(service) = key.to_service_key() {
            self.service_reports.remove(&service);
        }
    }

    /// Deletes the objects of a kind that a complete list lacks, see [`Update::Reset`].
    fn delete_unlisted(&mut self, kind: ObjectKind, objects: &[Object], keep: Vec<ObjectKey>) {
        let stored: Vec<ObjectKey> = match kind {
            ObjectKind::Autoscaler => paced(self.autoscalers.keys()).cloned().collect(),
            ObjectKind::ServiceLoad => paced(self.service_reports.keys()).map(ObjectKey::from).collect(),
            _ => vec![ObjectKey::of_cluster_load()],
        };
        let listed: HashSet<ObjectKey, FixedState> = paced(objects).map(Object::key).chain(keep).collect();
        for key in paced(stored).filter(|key| !listed.contains(key)) {
            self.delete(kind, &key);
        }
        // Freeing all keys in one step would delay queries for too long.
        paced(listed).for_each(drop);
    }
}

/// Loads.
impl LoadInputs {
    /// Returns the load of a Service, or the reason why it has none. Published loads take precedence over autoscalers.
    pub fn measure(&self, service: &ServiceKey, workload: &Workload, now: Moment) -> Result<Measurement, NoLoad> {
        if let Some(published) = self.service_reports.get(service).and_then(|report| report.measurement(now)) {
            return Ok(published);
        }
        if self.measure_cluster(now).is_some() {
            return Err(NoLoad::ClusterLoad);
        }
        let autoscaler = self.autoscaler_of(service, workload.autoscaler.as_ref())?;
        let measurement = Measurement::of_autoscaler(autoscaler, workload)?;
        let is_current = self.is_always_current || self.status_age(now).is_some();
        if is_current { Ok(measurement) } else { Err(NoLoad::Stale) }
    }

    pub fn measure_cluster(&self, now: Moment) -> Option<Measurement> {
        self.cluster_report.as_ref()?.measurement(now)
    }

    /// Returns the autoscaler that the annotation names, or else the one whose target is `NAME-primary` or `NAME`.
    pub fn autoscaler_of(
        &self,
        service: &ServiceKey,
        annotation: Option<&AutoscalerAnnotation>,
    ) -> Result<&Autoscaler, NoLoad> {
        let namespace = &service.namespace;
        match annotation {
            Some(AutoscalerAnnotation::None) => Err(NoLoad::SwitchedOff),
            Some(AutoscalerAnnotation::Named(name)) => {
                let autoscaler = self.autoscalers.get(&ObjectKey::new(namespace, name));
                autoscaler.ok_or_else(|| NoLoad::MissingAutoscaler(name.clone()))
            }
            None => {
                let primary = Label::parse(&format!("{}{PRIMARY_SUFFIX}", service.name)).ok();
                let primary =
                    primary.and_then(|name| self.with_target(ServiceKey { namespace: namespace.clone(), name }));
                primary.or_else(|| self.with_target(service.clone())).ok_or(NoLoad::NoAutoscaler)
            }
        }
    }

    /// Returns the autoscaler with this target. Of several, it returns the first by name, and prefers active ones.
    fn with_target(&self, target: ServiceKey) -> Option<&Autoscaler> {
        let entries = self.targets.range((target.clone(), Arc::from(""))..).take_while(|(key, _)| *key == target);
        let autoscalers = entries.map(|(key, name)| &self.autoscalers[&ObjectKey::new(&key.namespace, name)]);
        autoscalers.min_by_key(|autoscaler| !autoscaler.is_active)
    }

    /// Returns the Services that may have a load above the threshold, except for those that name their autoscaler.
    pub fn busy_services(&self, now: Moment) -> BTreeSet<ServiceKey> {
        let mut services = BTreeSet::new();
        for autoscaler in paced(self.autoscalers.values()).filter(|autoscaler| is_high(autoscaler.cpu_load)) {
            services.extend(autoscaler.possible_services());
        }
        for (service, report) in paced(&self.service_reports) {
            if is_high(report.measurement(now).map(|measurement| measurement.load)) {
                services.insert(service.clone());
            }
        }
        services
    }

    /// Returns the time since the last change of a status, if that is at most [`STATUS_LIFETIME`].
    pub fn status_age(&self, now: Moment) -> Option<Duration> {
        let until = self.current_until.filter(|until| now <= *until)?;
        Some(STATUS_LIFETIME.saturating_sub(until - now))
    }

    pub fn autoscalers(&self) -> impl Iterator<Item = &Autoscaler> {
        self.autoscalers.values()
    }

    pub fn contains(&self, kind: ObjectKind, key: &ObjectKey) -> bool {
        match kind {
            ObjectKind::Autoscaler => self.autoscalers.contains_key(key),
            ObjectKind::ClusterLoad => self.cluster_report.is_some(),
            _ => key.to_service_key().is_some_and(|service| self.service_reports.contains_key(&service)),
        }
    }
}

impl Autoscaler {
    /// Returns the Services to which the autoscaler can belong without an annotation.
    pub fn possible_services(&self) -> impl Iterator<Item = ServiceKey> {
        let without_suffix = self.target.as_ref().and_then(|target| target.as_str().strip_suffix(PRIMARY_SUFFIX));
        let names = self.target.clone().into_iter().chain(without_suffix.and_then(|name| Label::parse(name).ok()));
        names.map(|name| ServiceKey { namespace: self.namespace.clone(), name })
    }
}

fn is_high(load: Option<Load>) -> bool {
    load.is_some_and(|load| load > Load::THRESHOLD)
}

/// Returns the entry of an autoscaler in [`LoadInputs::targets`].
fn target_entry(autoscaler: &Autoscaler) -> Option<(ServiceKey, Arc<str>)> {
    let target = ServiceKey { namespace: autoscaler.namespace.clone(), name: autoscaler.target.clone()? };
    Some((target, autoscaler.name.clone()))
}
