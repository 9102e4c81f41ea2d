//! Random updates. In any order, they lead to the same result as one list of the final objects, and each
//! update names all services that it changes.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::model::FederatedService;

/// Number of possible object names per cluster. Lists can therefore lose ten or more objects at once, which
/// mass-loss protection requires.
const NAMES: u8 = 16;
const CLUSTERS: u16 = 2;

/// Step of a random sequence.
#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "most steps have an update")]
enum IndexStep {
    Apply(ClusterId, Update),
    Tick,
}

fn a_service() -> impl Strategy<Value = Service> {
    let ingress = select(vec!["lb", "lb", "lb=1.1.1.1", "lb=2.2.2.2,1.1.1.1", ""]);
    let more = select(vec!["", "", "headless", "noselector", "noselector headless", "port=80", "ports=http,metrics"]);
    (0..NAMES, ingress, more).prop_map(|(name, ingress, more)| service(format!("s{name} {ingress} {more}").trim()))
}

fn a_slice() -> impl Strategy<Value = EndpointSlice> {
    let endpoint = select(vec![
        " 10.1.0.1",
        " 10.1.0.1!",
        " 10.1.0.1!ready",
        " 10.1.0.1!serving",
        " fd00::1@web",
        " 10.1.0.2@web",
        " 10.1.0.2@other",
        " port=80",
        " ports=http",
        " ports=metrics,http",
    ]);
    let words = prop::collection::vec(endpoint, 0..3);
    (0..NAMES, 0..NAMES, words).prop_map(|(name, owner, words)| slice(&format!("e{name} s{owner}{}", words.concat())))
}

fn an_object() -> impl Strategy<Value = Object> {
    prop_oneof![a_service().prop_map(Object::Service), a_slice().prop_map(Object::Slice)]
}

fn a_key(kind: ObjectKind) -> impl Strategy<Value = ObjectKey> {
    (0..NAMES).prop_map(move |name| match kind {
        ObjectKind::Service => object_key(&format!("s{name}")),
        ObjectKind::EndpointSlice => object_key(&format!("e{name}")),
        other => unreachable!("the test generates no objects of the kind {}", other.name()),
    })
}

fn an_update() -> impl Strategy<Value = Update> {
    let kind = || select(ObjectKind::CORE.to_vec());
    let list = kind().prop_flat_map(|kind| {
        let objects: BoxedStrategy<Object> = match kind {
            ObjectKind::Service => a_service().prop_map(Object::Service).boxed(),
            ObjectKind::EndpointSlice => a_slice().prop_map(Object::Slice).boxed(),
            other => unreachable!("the test generates no objects of the kind {}", other.name()),
        };
        let objects = prop::collection::vec(objects, 0..40);
        let keep = prop::collection::vec(a_key(kind), 0..3);
        (objects, keep).prop_map(move |(objects, keep)| Update::Reset { kind, objects, keep })
    });
    let delete = kind().prop_flat_map(|kind| a_key(kind).prop_map(move |key| Update::Delete(kind, key)));
    prop_oneof![6 => an_object().prop_map(Update::Apply), 4 => delete, 1 => list]
}

fn steps() -> impl Strategy<Value = Vec<(u64, IndexStep)>> {
    let cluster = (0..CLUSTERS).prop_map(ClusterId);
    let step = prop_oneof![
        5 => (cluster, an_update()).prop_map(|(cluster, update)| IndexStep::Apply(cluster, update)),
        1 => Just(IndexStep::Tick),
    ];
    prop::collection::vec((select(vec![0, 0, 1, 5, 31, 61, 301]), step), 0..120)
}

/// Objects that a cluster really has, without grace periods or held deletions, by kind.
#[derive(Default)]
struct ActualObjects([BTreeMap<ObjectKey, Object>; 2]);

impl ActualObjects {
    /// Removes unknown objects from the malformed objects of a list. Whether the index still has a valid
    /// version of such an object depends on held deletions, so the expected result is unknown.
    fn restrict(&self, update: &mut Update) {
        if let Update::Reset { kind, keep, .. } = update {
            keep.retain(|key| self.0[*kind as usize].contains_key(key));
        }
    }

    fn apply(&mut self, update: &Update) {
        match update.clone() {
            Update::Apply(object) => {
                self.0[object.kind() as usize].insert(object.key(), object);
            }
            Update::Delete(kind, key) => {
                self.0[kind as usize].remove(&key);
            }
            Update::Reset { kind, objects, keep } => {
                let before = std::mem::take(&mut self.0[kind as usize]);
                let listed = objects.into_iter().map(|object| (object.key(), object));
                let kept = before.into_iter().filter(|(key, _)| keep.contains(key));
                self.0[kind as usize] = kept.chain(listed).collect();
            }
        }
    }

    fn list(&self, kind: ObjectKind) -> Update {
        Update::Reset { kind, objects: self.0[kind as usize].values().cloned().collect(), keep: vec![] }
    }
}

fn all_services(index: &Index) -> BTreeMap<FederatedKey, FederatedService> {
    let all = (0..NAMES).map(|name| federated_key(&format!("s{name}")));
    let found: BTreeMap<_, _> = all.filter_map(|key| Some((key.clone(), index.service(&key)?))).collect();
    assert!(index.keys().iter().eq(found.keys()), "keys() and service() agree");
    let services = index.all_services();
    let mut all = Vec::new();
    assert_eq!(services.count(), found.len());
    services.for_each(|service| all.push(service.clone()));
    assert!(all.iter().eq(found.values()), "all_services() and service() agree");
    found
}

/// Asserts that `changes` names every service that differs between `before` and `after`. `cluster` is the
/// updated cluster.
fn assert_changes_are_named(
    before: &BTreeMap<FederatedKey, FederatedService>,
    after: &BTreeMap<FederatedKey, FederatedService>,
    cluster: Option<ClusterId>,
    changes: &IndexChanges,
) {
    let mut expected = before.clone();
    for (key, ready) in &changes.readiness {
        let key = &key.clone().into();
        assert!(!changes.services.contains(key), "{key} must not be in both lists");
        let backends = &mut expected.get_mut(key).expect("the service existed before").backends;
        let backend =
            backends.iter_mut().find(|backend| Some(backend.cluster) == cluster).expect("the cluster has the service");
        assert_ne!(backend.ready, *ready, "the readiness of {key} differs");
        backend.ready = *ready;
    }
    for key in before.keys().chain(after.keys()) {
        if expected.get(key) != after.get(key) {
            assert!(changes.services.contains(key), "{key}: {:?} → {:?}", before.get(key), after.get(key));
        }
    }
}

fn policies() -> Vec<SlicePolicy> {
    vec![SlicePolicy::Expected, SlicePolicy::Optional]
}

/// Checks that an index that is restored from the objects of `index` has the same services.
fn check_restored_copy(index: &Index) -> Result<(), TestCaseError> {
    let mut restored = Index::new(policies());
    for id in (0..CLUSTERS).map(ClusterId).filter(|id| index.is_synced(*id)) {
        let mut objects = vec![];
        let mut all_overdue = vec![];
        for key in index.stored_keys(id) {
            let ServiceObjects { service, slices_overdue, slices } = index.service_objects(id, &key).unwrap();
            objects.extend(service.map(Object::Service));
            objects.extend(slices.into_iter().map(Object::Slice));
            all_overdue.extend(slices_overdue.then_some(key));
        }
        restored.restore(id, objects, &all_overdue, moment(7));
        prop_assert!(restored.is_synced(id));
        prop_assert_eq!(restored.counts(id), index.counts(id));
    }
    // A snapshot does not contain which services a mass loss of readiness holds.
    if (0..CLUSTERS).all(|id| index.held_readiness(ClusterId(id)) == 0) {
        prop_assert_eq!(all_services(&restored), all_services(index));
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn updates_lead_to_the_same_result_as_lists_of_the_final_objects(synced in any::<bool>(), steps in steps()) {
        let mut index = Index::new(policies());
        for id in (0..CLUSTERS).map(ClusterId).filter(|_| synced) {
            for kind in ObjectKind::CORE {
                index.apply(id, ActualObjects::default().list(kind), moment(0));
            }
        }
        let mut actual = [ActualObjects::default(), ActualObjects::default()];
        let mut now = 0;
        let mut before = all_services(&index);
        for (wait, step) in steps {
            now += wait;
            let updated = match step {
                IndexStep::Apply(cluster, _) => Some(cluster),
                IndexStep::Tick => None,
            };
            let changes = match step {
                IndexStep::Apply(cluster, mut update) => {
                    actual[cluster.index()].restrict(&mut update);
                    actual[cluster.index()].apply(&update);
                    let repeated = matches!(update, Update::Apply(_)).then(|| update.clone());
                    let changes = index.apply(cluster, update, moment(now));
                    if let Some(update) = repeated {
                        prop_assert_eq!(index.apply(cluster, update, moment(now)), IndexChanges::default());
                    }
                    changes
                }
                IndexStep::Tick => {
                    if let Some(deadline) = index.next_deadline() {
                        let just_before = Moment(deadline.0.saturating_sub(Duration::from_nanos(1)));
                        prop_assert_eq!(index.tick(just_before), IndexChanges::default());
                    }
                    let changes = index.tick(moment(now));
                    prop_assert!(index.next_deadline().is_none_or(|deadline| deadline > moment(now)));
                    changes
                }
            };
            let after = all_services(&index);
            assert_changes_are_named(&before, &after, updated, &changes);
            before = after;
        }

        check_restored_copy(&index)?;

        // Applies lists only to unsynced clusters and held deletions. Everything else must result from the
        // updates alone.
        for id in (0..CLUSTERS).map(ClusterId) {
            for kind in ObjectKind::CORE {
                let is_due = |index: &Index| {
                    !index.is_synced(id) || index.held_deletions().iter().any(|held| (held.cluster, held.kind) == (id, kind))
                };
                while is_due(&index) {
                    now += 31;
                    for kind in ObjectKind::CORE {
                        index.apply(id, actual[id.index()].list(kind), moment(now));
                    }
                }
            }
        }
        let mut fresh = Index::new(policies());
        for (id, actual) in (0..CLUSTERS).map(ClusterId).zip(&actual) {
            for kind in ObjectKind::CORE {
                fresh.apply(id, actual.list(kind), moment(now));
            }
        }
        for index in [&mut index, &mut fresh] {
            index.tick(moment(now + 10_000));
            prop_assert_eq!(index.next_deadline(), None);
        }
        prop_assert_eq!(all_services(&index), all_services(&fresh));
        for id in (0..CLUSTERS).map(ClusterId) {
            prop_assert_eq!(index.counts(id), fresh.counts(id));
        }
    }
}
