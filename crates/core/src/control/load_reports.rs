//! Load reports from ServiceLoad and ClusterLoad objects, and their expiry.
//!
//! The validity of a report starts when this instance first receives it. The time in the object is not used,
//! because the clock of its author may be wrong. A list that contains the same report again does not extend
//! its validity.

use std::collections::{HashMap, HashSet};

use foldhash::quality::FixedState;

use crate::index::{Object, ObjectKey, ObjectKind, Update};
use crate::load::{LoadSource, LoadSubject, LoadTracker};
use crate::model::{ClusterId, LoadReport, Moment};
use crate::pacing::yield_if_due;

/// Current load reports (ServiceLoad and ClusterLoad objects) of each cluster, by object key. Only ServiceLoads have a
/// namespace, so keys of the two kinds cannot collide.
#[derive(Debug, Default)]
pub struct LoadReports(HashMap<ClusterId, ClusterReports>);

type ClusterReports = HashMap<ObjectKey, StoredReport, FixedState>;

/// Record of a load report that was already applied. `subject` is the cluster, or service in a cluster, that it describes.
/// A report that arrives again with the same `fingerprint` is ignored.
#[derive(Debug)]
struct StoredReport {
    subject: LoadSubject,
    fingerprint: u64,
}

/// Result of applying an update of a cluster's load reports (ServiceLoad and ClusterLoad objects).
#[derive(Debug, PartialEq, Eq)]
pub struct LoadReportChanges {
    /// Clusters and backends whose load shedding changed.
    pub changed_subjects: Vec<LoadSubject>,
    /// The cluster has more reports than the limit.
    pub exceeded_limit: bool,
}

impl LoadReports {
    /// Applies an update of ServiceLoads or ClusterLoads. `limit` is the maximum number of reports of a
    /// cluster.
    pub fn apply(
        &mut self,
        cluster: ClusterId,
        update: Update,
        loads: &mut LoadTracker,
        limit: usize,
        now: Moment,
    ) -> LoadReportChanges {
        let reports = self.0.entry(cluster).or_default();
        let changes = LoadReportChanges { changed_subjects: Vec::new(), exceeded_limit: false };
        let mut writer = ReportWriter { cluster, reports, loads, limit, now, changes };
        match update {
            Update::Apply(object) => writer.store(object),
            Update::Delete(_, key) => writer.delete(&key),
            Update::Reset { kind, objects, keep } => writer.reset(kind, objects, keep),
        }
        writer.changes
    }

    pub fn contains(&self, cluster: ClusterId, key: &ObjectKey) -> bool {
        self.0.get(&cluster).is_some_and(|reports| reports.contains_key(key))
    }

    /// Converts the state to the cluster IDs of a new configuration. `new_id` returns `None` for a removed cluster.
    pub fn renumbered(self, new_id: impl Fn(ClusterId) -> Option<ClusterId>) -> LoadReports {
        let mut renumbered = LoadReports::default();
        for (old_id, mut reports) in self.0 {
            let Some(id) = new_id(old_id) else { continue };
            for report in reports.values_mut() {
                let (LoadSubject::Cluster(cluster) | LoadSubject::Service(cluster, _)) = &mut report.subject;
                *cluster = id;
            }
            renumbered.0.insert(id, reports);
        }
        renumbered
    }
}

impl StoredReport {
    /// Returns the kind of the object that contained the report.
    fn kind(&self) -> ObjectKind {
        match self.subject {
            LoadSubject::Service(..) => ObjectKind::ServiceLoad,
            LoadSubject::Cluster(_) => ObjectKind::ClusterLoad,
        }
    }
}

/// Writer that applies one update to the reports of a cluster and to the load tracker.
struct ReportWriter<'a> {
    cluster: ClusterId,
    reports: &'a mut ClusterReports,
    loads: &'a mut LoadTracker,
    /// Maximum number of reports of the cluster.
    limit: usize,
    now: Moment,
    changes: LoadReportChanges,
}

impl ReportWriter<'_> {
    /// Adds or replaces a report, unless it is already stored or the cluster has too many.
    fn store(&mut self, object: Object) {
        let key = object.key();
        let Object::Load(LoadReport { service, load, valid_for, fingerprint }) = object else { return };
        match self.reports.get(&key) {
            Some(stored) if stored.fingerprint == fingerprint => return,
            None if self.reports.len() >= self.limit => {
                self.changes.exceeded_limit = true;
                return;
            }
            Some(_) | None => {}
        }
        let subject = match service {
            Some(service) => LoadSubject::Service(self.cluster, service.into()),
            None => LoadSubject::Cluster(self.cluster),
        };
        let source = LoadSource::Object { until: self.now + valid_for };
        let is_shedding_changed = self.loads.record(&subject, load, source, self.now);
        if is_shedding_changed {
            self.changes.changed_subjects.push(subject.clone());
        }
        self.reports.insert(key, StoredReport { subject, fingerprint });
    }

    /// Removes a report, so that the load of its subject is unknown.
    fn delete(&mut self, key: &ObjectKey) {
        let Some(StoredReport { subject, .. }) = self.reports.remove(key) else { return };
        let is_shedding_changed = self.loads.record(&subject, None, LoadSource::Object { until: self.now }, self.now);
        if is_shedding_changed {
            self.changes.changed_subjects.push(subject);
        }
    }

    /// Replaces the reports of one kind with a complete list, see [`Update::Reset`].
    fn reset(&mut self, kind: ObjectKind, objects: Vec<Object>, keep: Vec<ObjectKey>) {
        let mut listed = HashSet::with_capacity_and_hasher(objects.len() + keep.len(), FixedState::default());
        listed.extend(keep);
        for object in &objects {
            listed.insert(object.key());
            yield_if_due();
        }
        let mut missing = Vec::new();
        for (key, stored) in self.reports.iter() {
            if stored.kind() == kind && !listed.contains(key) {
                missing.push(key.clone());
            }
            yield_if_due();
        }

        for object in objects {
            self.store(object);
            yield_if_due();
        }
        // Freeing all keys in one step would delay queries for too long.
        for key in listed {
            drop(key);
            yield_if_due();
        }
        for key in missing {
            self.delete(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::SheddingRules;
    use crate::model::{Label, Load, ServiceKey};

    const C0: ClusterId = ClusterId(0);
    const C1: ClusterId = ClusterId(1);

    fn at(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    /// Returns a report that is valid for 60 s. An empty name means the whole cluster.
    fn report(name: &str, part: f64, stamp: u64) -> Object {
        let label = |text| Label::parse(text).unwrap();
        let service = (!name.is_empty()).then(|| ServiceKey { namespace: label("ns"), name: label(name) });
        Object::Load(LoadReport {
            service,
            load: Load::new(part).ok(),
            valid_for: Duration::from_secs(60),
            fingerprint: stamp,
        })
    }

    struct TestReports {
        loads: LoadTracker,
        reports: LoadReports,
    }

    impl TestReports {
        fn new() -> TestReports {
            TestReports {
                loads: LoadTracker::new(SheddingRules::new(Duration::from_secs(1))),
                reports: LoadReports::default(),
            }
        }

        fn apply(&mut self, cluster: ClusterId, update: Update, second: u64) -> LoadReportChanges {
            self.loads.tick(at(second));
            self.reports.apply(cluster, update, &mut self.loads, 3, at(second))
        }

        fn list(
            &mut self,
            kind: ObjectKind,
            objects: Vec<Object>,
            keep: Vec<ObjectKey>,
            second: u64,
        ) -> LoadReportChanges {
            self.apply(C0, Update::Reset { kind, objects, keep }, second)
        }

        fn load(&self, cluster: ClusterId, name: &str, second: u64) -> Option<f64> {
            let subject = match report(name, 0.0, 0) {
                Object::Load(LoadReport { service: Some(key), .. }) => LoadSubject::Service(cluster, key.into()),
                _ => LoadSubject::Cluster(cluster),
            };
            self.loads.load(&subject, at(second)).map(Load::fraction)
        }
    }

    #[test]
    fn a_report_expires_after_its_first_arrival() {
        let mut test = TestReports::new();
        let changes = test.apply(C0, Update::Apply(report("a", 1.0, 1)), 10);
        assert_eq!((changes.changed_subjects.len(), changes.exceeded_limit), (1, false));
        assert_eq!(test.load(C0, "a", 69), Some(1.0));
        // A later list contains the same report.
        test.list(ObjectKind::ServiceLoad, vec![report("a", 1.0, 1)], vec![], 60);
        assert_eq!((test.load(C0, "a", 69), test.load(C0, "a", 70)), (Some(1.0), None));
        // A new measurement with the same value.
        test.apply(C0, Update::Apply(report("a", 1.0, 2)), 65);
        assert_eq!((test.load(C0, "a", 124), test.load(C0, "a", 125)), (Some(1.0), None));
        test.list(ObjectKind::ServiceLoad, vec![report("a", 1.0, 2)], vec![], 200);
        assert_eq!(test.load(C0, "a", 200), None, "an expired report stays expired");
        assert_eq!(test.load(C1, "a", 66), None, "the other cluster has no report");
    }

    #[test]
    fn a_deleted_or_invalid_load_is_unknown() {
        let mut test = TestReports::new();
        let all = || vec![report("a", 0.9, 1), report("b", 0.9, 1)];
        test.list(ObjectKind::ServiceLoad, all(), vec![], 0);
        test.list(ObjectKind::ClusterLoad, vec![report("", 0.8, 1)], vec![], 0);
        assert_eq!(["a", "b", ""].map(|name| test.load(C0, name, 0)), [Some(0.9), Some(0.9), Some(0.8)]);
        test.apply(C0, Update::Apply(report("a", f64::NAN, 2)), 1);
        assert_eq!(test.load(C0, "a", 1), None);
        test.apply(C0, Update::Apply(report("a", 0.9, 3)), 2);
        // A list of one kind does not affect the other kind. The unreadable object in `keep` keeps its last
        // value.
        test.list(ObjectKind::ServiceLoad, vec![], vec![report("a", 0.0, 0).key()], 3);
        assert_eq!(["a", "b", ""].map(|name| test.load(C0, name, 3)), [Some(0.9), None, Some(0.8)]);
        test.apply(C0, Update::Delete(ObjectKind::ClusterLoad, report("", 0.0, 0).key()), 4);
        test.list(ObjectKind::ServiceLoad, vec![], vec![], 4);
        assert_eq!(["a", "b", ""].map(|name| test.load(C0, name, 4)), [None; 3]);
    }

    #[test]
    fn the_limit_applies_and_clusters_can_be_renumbered() {
        let mut test = TestReports::new();
        for (n, name) in ["a", "b", "c", "d"].into_iter().enumerate() {
            assert_eq!(test.apply(C0, Update::Apply(report(name, 0.9, 1)), 0).exceeded_limit, n == 3, "{name}");
        }
        assert!(!test.apply(C0, Update::Apply(report("a", 0.8, 2)), 1).exceeded_limit, "the object is not new");
        test.reports = std::mem::take(&mut test.reports).renumbered(|_| Some(C1));
        test.loads = std::mem::replace(&mut test.loads, LoadTracker::new(SheddingRules::new(Duration::from_secs(1))))
            .renumbered(SheddingRules::new(Duration::from_secs(1)), |_| Some(C1));
        assert_eq!(test.load(C1, "a", 2), Some(0.8));
        test.apply(C1, Update::Apply(report("a", 0.8, 2)), 50);
        assert_eq!(test.load(C1, "a", 61), None, "the report was already known");
        test.apply(C1, Update::Delete(ObjectKind::ServiceLoad, report("b", 0.0, 0).key()), 3);
        assert_eq!((test.load(C1, "b", 3), test.load(C1, "c", 3)), (None, Some(0.9)));
    }
}
