//! Mass-loss protection in the index. The Services have no selector, so no other timer is involved.

use super::*;

/// Update and the numbers of the objects `s0`, `s1`, ... in it.
enum LossEvent {
    /// List with these objects.
    List(Vec<u32>),
    /// List with these objects and other ones that are malformed.
    ListKeep(Vec<u32>, Vec<u32>),
    Delete(u32),
    Apply(u32),
}
use LossEvent::*;

/// Time in seconds, event, number of objects after it, number of held deletions and time of the next list.
type LossStep = (u64, LossEvent, usize, Option<(usize, u64)>);

struct LossCase {
    name: &'static str,
    events: Vec<LossStep>,
}

fn object(kind: ObjectKind, number: u32) -> Object {
    match kind {
        ObjectKind::Service => Object::Service(service(&format!("s{number} noselector"))),
        ObjectKind::EndpointSlice => Object::Slice(slice(&format!("s{number} owner"))),
        other => unreachable!("no test uses {}", other.name()),
    }
}

fn range(range: std::ops::Range<u32>) -> Vec<u32> {
    range.collect()
}

fn cases() -> Vec<LossCase> {
    vec![
        LossCase {
            name: "a list that lacks more than half of the objects is confirmed by a list 30 s later",
            events: vec![
                (0, List(range(0..20)), 20, None),
                (100, List(range(0..9)), 20, Some((11, 130))),
                (129, List(range(0..9)), 20, Some((11, 130))),
                (130, List(range(0..9)), 9, None),
            ],
        },
        LossCase {
            name: "an empty list is confirmed by a list 30 s later",
            events: vec![
                (0, List(range(0..20)), 20, None),
                (100, List(vec![]), 20, Some((20, 130))),
                (130, List(vec![]), 0, None),
            ],
        },
        LossCase {
            name: "the loss of exactly half of the objects takes effect",
            events: vec![(0, List(range(0..20)), 20, None), (100, List(range(0..10)), 10, None)],
        },
        LossCase {
            name: "the loss of 9 objects takes effect",
            events: vec![(0, List(range(0..10)), 10, None), (100, List(range(0..1)), 1, None)],
        },
        LossCase {
            name: "the loss of 10 of 10 objects is held",
            events: vec![(0, List(range(0..10)), 10, None), (100, List(vec![]), 10, Some((10, 130)))],
        },
        LossCase {
            name: "no loss is held in a cluster with fewer than 10 objects",
            events: vec![
                (0, List(range(0..9)), 9, None),
                (1, List(range(10..19)), 9, None),
                (2, List(range(20..29)), 9, None),
                (3, List(vec![]), 0, None),
            ],
        },
        LossCase {
            name: "a list adds objects immediately while its losses are held",
            events: vec![(0, List(range(0..20)), 20, None), (100, List(range(15..40)), 40, Some((15, 130)))],
        },
        LossCase {
            name: "a held object is no longer lost after it was listed, listed but malformed, or applied",
            events: vec![
                (0, List(range(0..20)), 20, None),
                (100, List(vec![]), 20, Some((20, 130))),
                (110, List(range(0..4)), 20, Some((16, 130))),
                (120, ListKeep(range(0..4), range(4..6)), 20, Some((14, 130))),
                (125, Apply(6), 20, Some((13, 130))),
                (130, List(range(0..7)), 7, None),
            ],
        },
        LossCase {
            name: "all objects reappear",
            events: vec![
                (0, List(range(0..20)), 20, None),
                (100, List(vec![]), 20, Some((20, 130))),
                (110, List(range(0..20)), 20, None),
                (140, List(range(1..20)), 19, None),
            ],
        },
        LossCase {
            name: "single deletions take effect up to half of the objects, and later ones are held",
            events: [(0, List(range(0..20)), 20, None)]
                .into_iter()
                .chain((0..10).map(|n| (100 + u64::from(n), Delete(n), 19 - n as usize, None)))
                .chain([
                    (110, Delete(10), 10, Some((1, 140))),
                    (112, Delete(11), 10, Some((2, 142))),
                    (113, Delete(11), 10, Some((2, 142))),
                    (141, List(range(13..20)), 8, Some((1, 142))),
                    (142, List(range(13..20)), 7, None),
                    (172, Delete(13), 6, None),
                ])
                .collect(),
        },
        LossCase {
            name: "a deletion counts for 60 s",
            events: [(0, List(range(0..20)), 20, None)]
                .into_iter()
                .chain((0..10).map(|n| (100, Delete(n), 19 - n as usize, None)))
                .chain([(159, Delete(10), 10, Some((1, 189))), (159, Apply(10), 10, None), (160, Delete(10), 9, None)])
                .collect(),
        },
        LossCase {
            name: "an object that flaps counts once",
            events: [(0, List(range(0..12)), 12, None)]
                .into_iter()
                .chain((0..20).flat_map(|n| [(100 + n, Delete(0), 11, None), (100 + n, Apply(0), 12, None)]))
                .collect(),
        },
        LossCase {
            name: "lists and single deletions are counted together",
            events: vec![
                (0, List(range(0..20)), 20, None),
                (100, List(range(5..20)), 15, None),
                (110, List(range(10..20)), 10, None),
                (120, Delete(10), 10, Some((1, 150))),
            ],
        },
        LossCase {
            name: "held losses count independently of their age",
            events: vec![
                (0, List(range(0..20)), 20, None),
                (100, List(range(0..5)), 20, Some((15, 130))),
                (500, Delete(0), 20, Some((16, 160))),
                (501, List(range(1..5)), 5, Some((1, 530))),
            ],
        },
        LossCase {
            name: "further objects that a confirming list lacks start a new count",
            events: vec![
                (0, List(range(0..40)), 40, None),
                (100, List(range(0..19)), 40, Some((21, 130))),
                (130, List(range(0..5)), 19, Some((14, 160))),
                (160, List(range(0..5)), 5, None),
            ],
        },
    ]
}

#[test]
fn a_mass_loss_is_held_until_a_later_list_confirms_it() {
    for kind in ObjectKind::CORE {
        for case in cases() {
            let mut index = Index::new(vec![SlicePolicy::Expected]);
            for (number, (second, event, present, held)) in case.events.into_iter().enumerate() {
                let objects = |numbers: Vec<u32>| numbers.into_iter().map(|n| object(kind, n)).collect();
                let name = |n: u32| object_key(&format!("s{n}"));
                let update = match event {
                    List(listed) => Update::Reset { kind, objects: objects(listed), keep: vec![] },
                    ListKeep(listed, kept) => {
                        let keep = kept.into_iter().map(name).collect();
                        Update::Reset { kind, objects: objects(listed), keep }
                    }
                    Delete(n) => Update::Delete(kind, name(n)),
                    Apply(n) => Update::Apply(object(kind, n)),
                };
                index.apply(C0, update, moment(second));
                let step = format!("{kind:?}, {}, event {number} at {second} s", case.name);
                let (services, slices) = index.counts(C0);
                let counted = match kind {
                    ObjectKind::Service => services,
                    ObjectKind::EndpointSlice => slices,
                    other => unreachable!("no test uses {}", other.name()),
                };
                assert_eq!(counted, present, "{step}");
                let held =
                    held.map(|(count, from)| HeldDeletions { cluster: C0, kind, count, relist_at: moment(from) });
                assert_eq!(index.held_deletions(), Vec::from_iter(held), "{step}");
            }
        }
    }
}

#[test]
fn losses_are_counted_per_kind_and_cluster() {
    let mut index = Index::new(vec![SlicePolicy::Expected; 2]);
    let list = |kind, numbers: Vec<u32>| Update::Reset {
        kind,
        objects: numbers.into_iter().map(|n| object(kind, n)).collect(),
        keep: vec![],
    };
    for cluster in [C0, C1] {
        for kind in ObjectKind::CORE {
            index.apply(cluster, list(kind, range(0..20)), moment(0));
        }
    }
    let changes = index.apply(C1, list(ObjectKind::Service, vec![]), moment(100));
    assert_eq!(changes, IndexChanges::default(), "a held deletion causes no changes");
    index.apply(C1, list(ObjectKind::EndpointSlice, range(0..15)), moment(100));
    index.apply(C0, list(ObjectKind::Service, range(0..15)), moment(100));

    assert_eq!(
        index.held_deletions(),
        [HeldDeletions { cluster: C1, kind: ObjectKind::Service, count: 20, relist_at: moment(130) }]
    );
    assert_eq!((index.counts(C0), index.counts(C1)), ((15, 20), (20, 15)));

    let mut other = Index::new(vec![SlicePolicy::Expected]);
    other.adopt(C0, &mut index, C1);
    assert_eq!(index.held_deletions(), []);
    let changes = other.apply(C0, list(ObjectKind::Service, vec![]), moment(130));
    assert_eq!(changes.services.len(), 20);
    assert_eq!((other.held_deletions(), other.counts(C0)), (vec![], (0, 15)));
}

#[test]
fn lists_are_requested_at_least_30_seconds_apart_while_deletions_continue() {
    let mut index = Index::new(vec![SlicePolicy::Expected]);
    let kind = ObjectKind::Service;
    let list = |from: u32| Update::Reset {
        kind,
        objects: range(from..1000).into_iter().map(|n| object(kind, n)).collect(),
        keep: vec![],
    };
    index.apply(C0, list(0), moment(0));
    index.apply(C0, list(600), moment(100));
    let mut lists = vec![];
    let mut gone = 600;
    for second in 101..300 {
        index.apply(C0, Update::Delete(kind, object_key(&format!("s{gone}"))), moment(second));
        gone += 1;
        if index.held_deletions().first().is_some_and(|held| held.relist_at <= moment(second)) {
            lists.push(second);
            index.apply(C0, list(gone), moment(second));
        }
    }
    assert!(lists.len() >= 2, "{lists:?}");
    assert!(lists.windows(2).all(|pair| pair[1] - pair[0] >= 30), "{lists:?}");
}
