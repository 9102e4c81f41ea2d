//! Tests of the rules of the index: readiness, grace periods, lists and sync state.

use super::*;

#[test]
fn a_service_without_expected_slices_becomes_unready_after_a_grace_period() {
    let cases: &[(&str, &[ScenarioStep])] = &[
        (
            "an endpoint must be ready and serving",
            &[
                (0, "slice s a 10.1.0.1", "", "", None),
                (1, "service a", "a", "a ready", None),
                (2, "slice s a 10.1.0.1!ready", "a", "a unready", None),
                (3, "slice s a 10.1.0.1!serving", "a", "a unready", None),
                (4, "slice s a 10.1.0.1!serving 10.1.0.2", "a", "a ready", None),
                (5, "slice s a 10.1.0.2", "", "a ready", None),
                (6, "slice s a", "a", "a unready", None),
            ],
        ),
        (
            "one ready slice is enough, and conditions of two copies of an address are not combined",
            &[
                (0, "slice s a 10.1.0.1!ready", "", "", None),
                (0, "slice t a 10.1.0.1!serving", "", "", None),
                (1, "service a", "a", "a unready", None),
                (2, "slice t a 10.1.0.1", "a", "a ready", None),
                (3, "no slice s", "", "a ready", None),
                (4, "no slice t", "", "a ready", Some(34)),
                (5, "slice t a", "a", "a unready", None),
            ],
        ),
        (
            "a service without selector is not ready without slices, and has no grace period",
            &[
                (0, "service a noselector", "a", "a unready", None),
                (99, "tick", "", "a unready", None),
                (100, "slice s a 10.1.0.1", "a", "a ready", None),
                (101, "no slice s", "a", "a unready", None),
                (102, "slices: s a 10.1.0.1", "a", "a ready", None),
                (103, "slices:", "a", "a unready", None),
            ],
        ),
        (
            "a new service with a selector but no slice stays ready for 30 s, even if it changes",
            &[
                (5, "service a", "a", "a ready", Some(35)),
                (15, "service a port=80", "a", "a ready :80", Some(35)),
                (34, "tick", "", "a ready :80", Some(35)),
                (35, "tick", "a", "a unready :80", None),
                (36, "service a port=81", "a", "a unready :81", None),
                (37, "slice s a 10.1.0.1 port=8080", "a", "a ready :81", None),
            ],
        ),
        (
            "a slice ends the grace period",
            &[
                (5, "service a", "a", "a ready", Some(35)),
                (6, "slice s a 10.1.0.1", "", "a ready", None),
                (35, "tick", "", "a ready", None),
            ],
        ),
        (
            "a ready service stays ready for 30 s after its last slice",
            &[
                (0, "slice s a 10.1.0.1", "", "", None),
                (0, "service a", "a", "a ready", None),
                (10, "no slice s", "", "a ready", Some(40)),
                (40, "tick", "a", "a unready", None),
            ],
        ),
        (
            "an unready service stays unready after its last slice",
            &[
                (0, "slice s a 10.1.0.1!", "", "", None),
                (0, "service a", "a", "a unready", None),
                (10, "no slice s", "", "a unready", None),
            ],
        ),
        (
            "services that were ready before an empty list of slices stay ready for 30 s",
            &[
                (0, "slices: s a 10.1.0.1; t a 10.1.0.2!; s2 b 10.1.0.2!; t2 b 10.1.0.1", "", "", None),
                (0, "services: a; b", "a b", "a ready | b ready", None),
                (10, "slices:", "", "a ready | b ready", Some(40)),
                (40, "tick", "a b", "a unready | b unready", None),
            ],
        ),
        (
            "neither adding nor removing a selector makes a service without slices ready",
            &[
                (0, "service a noselector", "a", "a unready", None),
                (10, "service a", "a", "a unready", None),
                (20, "service b", "b", "a unready | b ready", Some(50)),
                (21, "service b noselector", "b", "a unready | b unready", None),
                (22, "service b", "b", "a unready | b unready", None),
            ],
        ),
        (
            "a deletion ends the grace period, and a new service starts another one",
            &[
                (0, "service a", "a", "a ready", Some(30)),
                (9, "no service a", "a", "", None),
                (10, "service a", "a", "a ready", Some(40)),
            ],
        ),
        (
            "a slice can move to another service",
            &[
                (0, "slice s a 10.1.0.1", "", "", None),
                (0, "service a", "a", "a ready", None),
                (0, "service b", "b", "a ready | b ready", Some(30)),
                (1, "slice s b 10.1.0.1!", "b", "a ready | b unready", Some(31)),
                (2, "no slice s", "", "a ready | b unready", Some(31)),
                (31, "tick", "a", "a unready | b unready", None),
            ],
        ),
        (
            "a slice belongs to the service of its own namespace",
            &[
                (0, "slice s other/a 10.1.0.1!", "", "", None),
                (0, "slice s a 10.1.0.1", "", "", None),
                (0, "service a", "a", "a ready", None),
                (0, "service other/a", "a", "a ready | other/a unready", None),
            ],
        ),
    ];
    for (name, steps) in cases {
        run_scenario(name, SlicePolicy::Expected, steps);
    }
}

#[test]
fn a_service_with_optional_slices_is_ready_if_the_cluster_has_no_slice() {
    let cases: &[(&str, &[ScenarioStep])] = &[
        (
            "the first and the last slice of the cluster change the readiness of all services without slices",
            &[
                (0, "service a", "a", "a ready", Some(30)),
                (0, "service b", "b", "a ready | b ready", Some(30)),
                (0, "service c noselector", "c", "a ready | b ready | c ready", Some(30)),
                (30, "tick", "", "a ready | b ready | c ready", None),
                (31, "slice s a 10.1.0.1", "b", "a ready | b unready | c ready", None),
                // The pods of c become known, which matters if it is the Service of a gateway.
                (32, "slice t c 10.1.0.1", "c", "a ready | b unready | c ready", None),
                (33, "slices: s a 10.1.0.1!", "a c", "a unready | b unready | c ready", None),
                (34, "slices:", "a b", "a ready | b ready | c ready", None),
            ],
        ),
        (
            "one list can add the first slices of two services",
            &[
                (0, "service a", "a", "a ready", Some(30)),
                (0, "service b", "b", "a ready | b ready", Some(30)),
                (30, "tick", "", "a ready | b ready", None),
                (31, "slices: s a 10.1.0.1; t b 10.1.0.1!", "b", "a ready | b unready", None),
            ],
        ),
        (
            "a slice of an unknown service also counts, but a new service still has its grace period",
            &[
                (10, "service a", "a", "a ready", Some(40)),
                (11, "slice s nobody", "", "a ready", Some(40)),
                (40, "tick", "a", "a unready", None),
                (41, "no slice s", "a", "a ready", None),
            ],
        ),
    ];
    for (name, steps) in cases {
        run_scenario(name, SlicePolicy::Optional, steps);
    }
}

#[test]
fn a_service_with_optional_slices_is_ready_if_it_has_neither_selector_nor_slice() {
    let steps: &[ScenarioStep] = &[
        (0, "service a noselector", "a", "a ready", None),
        (99, "tick", "", "a ready", None),
        (100, "slice s a", "a", "a unready", None),
        (101, "slice t b", "", "a unready", None),
        (102, "no slice s", "a", "a ready", None),
        (110, "service a", "a", "a ready", Some(140)),
        (140, "tick", "a", "a unready", None),
        (141, "service a noselector", "a", "a ready", None),
    ];
    run_scenario("manifests", SlicePolicy::Optional, steps);
}

#[test]
fn an_endpoint_counts_only_for_the_ports_of_its_slice() {
    let cases: &[(&str, &[ScenarioStep])] = &[
        (
            "one of two ports",
            &[
                (0, "slice s a 10.1.0.1 ports=http,metrics", "", "", None),
                (1, "service a ports=http,metrics", "a", "a ready :1 :2", None),
                (2, "slice s a 10.1.0.1 ports=http", "a", "a ready :1 :2 !metrics", None),
                (3, "slice t a 10.1.0.2 ports=metrics", "a", "a ready :1 :2", None),
                (4, "slice t a 10.1.0.2! ports=metrics", "a", "a ready :1 :2 !metrics", None),
                (5, "slice s a 10.1.0.1! ports=http", "a", "a unready :1 :2", None),
                (6, "slice s a 10.1.0.1 ports=metrics,http", "a", "a ready :1 :2", None),
            ],
        ),
        (
            "no port, because no pod has a port with the name in `targetPort`",
            &[
                (0, "slice s a 10.1.0.1", "", "", None),
                (1, "service a port=80", "a", "a unready :80", None),
                (2, "slice s a 10.1.0.1 port=8080", "a", "a ready :80", None),
                (3, "slice s a 10.1.0.1 ports=http", "a", "a unready :80", None),
            ],
        ),
        (
            "slices without a selector can have ports of another name",
            &[
                (0, "slice s a 192.192.192.192 port=9999", "", "", None),
                (1, "service a noselector ports=http,https", "a", "a ready :1 :2", None),
                (2, "slice s a 192.192.192.192", "a", "a unready :1 :2", None),
            ],
        ),
        (
            "pods of a headless service need no port",
            &[
                (0, "slice s a 10.1.0.1@web-0", "", "", None),
                (1, "service a headless port=80", "a", "a ready :80 web-0=[10.1.0.1]", None),
            ],
        ),
    ];
    for (name, steps) in cases {
        run_scenario(name, SlicePolicy::Expected, steps);
    }
    let steps: &[ScenarioStep] = &[
        (0, "slice s a 10.1.0.1 allports", "", "", None),
        (1, "service a ports=http,metrics", "a", "a ready :1 :2", None),
        (2, "slice s a 10.1.0.1 ports=http", "a", "a ready :1 :2 !metrics", None),
        (3, "slice s a 10.1.0.1", "a", "a unready :1 :2", None),
    ];
    run_scenario("manifests may omit the ports of slices", SlicePolicy::Optional, steps);
}

#[test]
fn lost_ingress_addresses_stay_for_a_grace_period() {
    let cases: &[(&str, &[ScenarioStep])] = &[
        (
            "the last addresses stay for 5 minutes after the ingress became empty",
            &[
                (0, "service a lb noselector", "a", "a ready", None),
                (1, "service a lb=1.1.1.1,2.2.2.2 noselector", "a", "a ready 1.1.1.1 2.2.2.2", None),
                (10, "service a lb noselector", "a", "a ready 1.1.1.1 2.2.2.2", Some(310)),
                (20, "service a lb noselector", "", "a ready 1.1.1.1 2.2.2.2", Some(310)),
                (30, "service a lb noselector port=80", "a", "a ready 1.1.1.1 2.2.2.2 :80", Some(310)),
                (40, "services: a lb noselector port=80", "", "a ready 1.1.1.1 2.2.2.2 :80", Some(310)),
                (310, "tick", "a", "a ready :80", None),
            ],
        ),
        (
            "new addresses replace the last ones immediately",
            &[
                (0, "service a lb=1.1.1.1 noselector", "a", "a ready 1.1.1.1", None),
                (10, "service a lb noselector", "a", "a ready 1.1.1.1", Some(310)),
                (20, "service a lb=1.1.1.1 noselector", "a", "a ready 1.1.1.1", None),
                (30, "service a lb noselector", "a", "a ready 1.1.1.1", Some(330)),
                (40, "service a lb=3.3.3.3 noselector", "a", "a ready 3.3.3.3", None),
                (330, "tick", "", "a ready 3.3.3.3", None),
            ],
        ),
        (
            "a change of the type removes the last addresses permanently",
            &[
                (0, "service a lb=1.1.1.1 noselector", "a", "a ready 1.1.1.1", None),
                (10, "service a lb noselector", "a", "a ready 1.1.1.1", Some(310)),
                (20, "service a noselector", "a", "a ready", None),
                (30, "service a lb noselector", "a", "a ready", None),
            ],
        ),
        (
            "a deletion removes the last addresses immediately",
            &[
                (0, "service a lb=1.1.1.1 noselector", "a", "a ready 1.1.1.1", None),
                (10, "service a lb noselector", "a", "a ready 1.1.1.1", Some(310)),
                (20, "no service a", "a", "", None),
                (30, "service a lb noselector", "a", "a ready", None),
            ],
        ),
    ];
    for (name, steps) in cases {
        run_scenario(name, SlicePolicy::Optional, steps);
    }
}

#[test]
fn a_list_changes_only_what_differs() {
    let all = "a ready | b ready 1.1.1.1 | c ready";
    let cases: &[(&str, &[ScenarioStep])] = &[
        (
            "equal objects are no change, missing ones are deleted, and malformed ones stay",
            &[
                (0, "services: a noselector; b noselector lb=1.1.1.1; c noselector", "a b c", all, None),
                (1, "services: c noselector; b noselector lb=1.1.1.1; a noselector", "", all, None),
                (
                    2,
                    "services: a noselector; keep b; c noselector port=80",
                    "c",
                    "a ready | b ready 1.1.1.1 | c ready :80",
                    None,
                ),
                (3, "services: keep a; keep x; keep No_Label", "b c", "a ready", None),
                (4, "services:", "a", "", None),
            ],
        ),
        (
            "the same applies to slices",
            &[
                (0, "service a", "a", "a ready", Some(30)),
                (1, "slices: s a 10.1.0.1!; t a 10.1.0.2", "", "a ready", None),
                (2, "slices: t a 10.1.0.2; s a 10.1.0.1!", "", "a ready", None),
                (3, "slices: s a 10.1.0.1!; keep t", "", "a ready", None),
                (4, "slices: s a 10.1.0.1!", "a", "a unready", None),
                (5, "slices: s a 10.1.0.1", "a", "a ready", None),
            ],
        ),
        (
            "the last state of an object that is listed twice counts",
            &[
                (0, "services: a noselector port=1; a noselector port=2", "a", "a ready :2", None),
                (1, "services: a noselector port=1; a noselector port=2", "", "a ready :2", None),
            ],
        ),
        (
            "the deletion of an unknown or invalid key is no change",
            &[
                (0, "service a noselector", "a", "a ready", None),
                (1, "no service b", "", "a ready", None),
                (1, "no service A_", "", "a ready", None),
                (1, "no service A_/a", "", "a ready", None),
                (1, "no slice a", "", "a ready", None),
            ],
        ),
    ];
    for (name, steps) in cases {
        run_scenario(name, SlicePolicy::Optional, steps);
    }
}

#[test]
fn a_headless_service_changes_with_its_pods() {
    let steps: &[ScenarioStep] = &[
        (0, "slice s a 10.1.0.1@web-0 10.1.0.2!ready 10.1.0.3!serving", "", "", None),
        (1, "service a headless", "a", "a ready 10-1-0-3=[10.1.0.3] web-0=[10.1.0.1]", None),
        (2, "slice t a fd00::1@web-0", "a", "a ready 10-1-0-3=[10.1.0.3] web-0=[10.1.0.1, fd00::1]", None),
        (3, "slice t a fd00::1@web-0", "", "a ready 10-1-0-3=[10.1.0.3] web-0=[10.1.0.1, fd00::1]", None),
        (4, "no slice s", "a", "a ready web-0=[fd00::1]", None),
        (5, "service a", "a", "a ready", None),
    ];
    run_scenario("headless service", SlicePolicy::Expected, steps);
}

#[test]
fn a_cluster_becomes_visible_when_all_kinds_are_listed() {
    let mut index = Index::new(vec![SlicePolicy::Expected; 2]);
    let apply = |index: &mut Index, cluster, second, text| index.apply(cluster, update(text).unwrap(), moment(second));
    let keys = |names: &[&str]| names.iter().map(|name| federated_key(name)).collect::<Vec<_>>();

    for text in ["service a lb=1.1.1.1", "services: a lb=2.2.2.2; b", "service c", "slice s a 10.1.0.1", "no service c"]
    {
        assert_eq!(apply(&mut index, C1, 0, text), IndexChanges::default(), "{text}");
        assert_eq!((format_index(&index).as_str(), index.is_synced(C1)), ("", false), "{text}");
    }
    assert_eq!(index.counts(C1), (2, 1));
    assert_eq!(index.next_deadline(), None, "no deadline exists before slices are listed");

    let changes = apply(&mut index, C1, 50, "slices: s a 10.1.0.1");
    assert_eq!(changes, IndexChanges { services: keys(&["a", "b"]), synced: Some(C1), ..IndexChanges::default() });
    assert_eq!(format_index(&index), "a@1 ready 2.2.2.2 | b@1 ready");
    assert_eq!(index.next_deadline(), Some(moment(80)), "the deadline is 30 s after the first list of slices");
    assert!(index.is_synced(C1) && !index.is_synced(C0));

    let changes = apply(&mut index, C1, 51, "slices: s a 10.1.0.1");
    assert_eq!(changes, IndexChanges::default(), "a cluster becomes synced only once");

    apply(&mut index, C0, 60, "slices:");
    let changes = apply(&mut index, C0, 60, "services: a noselector lb=3.3.3.3");
    assert_eq!(changes, IndexChanges { services: keys(&["a"]), synced: Some(C0), ..IndexChanges::default() });
    assert_eq!(format_index(&index), "a unready 3.3.3.3 | a@1 ready 2.2.2.2 | b@1 ready");
    assert_eq!(index.tick(moment(80)).services, keys(&["b"]));
    assert_eq!(index.service(&federated_key("c")), None);
}

#[test]
fn deadlines_of_an_unsynced_cluster_cause_no_changes() {
    let mut index = Index::new(vec![SlicePolicy::Expected]);
    for text in ["service a noselector lb=1.1.1.1", "service a noselector lb"] {
        index.apply(C0, update(text).unwrap(), moment(0));
    }
    assert_eq!(index.next_deadline(), Some(moment(300)));
    assert_eq!(index.tick(moment(300)), IndexChanges::default());
    assert_eq!(index.next_deadline(), None);
}

#[test]
fn a_cluster_keeps_its_objects_and_timers_in_another_index() {
    let mut old = Index::new(vec![SlicePolicy::Optional; 2]);
    for text in ["services: a; b noselector lb=1.1.1.1", "slices:", "service b noselector lb"] {
        old.apply(C1, update(text).unwrap(), moment(0));
    }
    let mut new = Index::new(vec![SlicePolicy::Expected; 1]);
    new.adopt(C0, &mut old, C1);

    assert_eq!((old.counts(C1), old.is_synced(C1), old.next_deadline()), ((0, 0), false, None));
    assert_eq!((new.counts(C0), new.is_synced(C0)), ((2, 0), true));
    let steps: &[ScenarioStep] = &[
        (1, "service a", "", "a ready | b unready 1.1.1.1", Some(30)),
        (30, "tick", "a", "a unready | b unready 1.1.1.1", Some(300)),
        (300, "tick", "b", "a unready | b unready", None),
    ];
    run_steps("adopted cluster", &mut new, steps);
}
