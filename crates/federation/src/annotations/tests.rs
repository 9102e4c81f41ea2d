use super::*;

fn parse(annotation: &str, value: &str) -> Result<Placement, AnnotationError> {
    Placement::parse([(annotation, value)])
}

fn labels(pairs: &[(&str, &str)]) -> ClusterLabels {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn an_object_without_annotations_belongs_into_all_clusters() {
    for annotations in [&[][..], &[("example.com/clusters", "a b"), ("kubernetes.io/adopt", "?")]] {
        let placement = Placement::parse(annotations.iter().copied()).unwrap();
        assert_eq!(placement, Placement::default());
        assert!(placement.selects("cluster-1", &labels(&[])));
        assert!(!placement.is_explicit() && !placement.is_local);
        assert_eq!(Spread::default().of("cluster-1"), ClusterSpread { weight: 1, min_replicas: 0, max_replicas: None });
        assert_eq!((placement.on_cluster_loss, placement.on_delete), (None, OnDelete::Delete));
        assert_eq!(placement.adopt, None);
    }
}

#[test]
fn words_are_parsed() {
    let default = Placement::default;
    let cases = [
        (ON_CLUSTER_LOSS_ANNOTATION, "keep", Placement { on_cluster_loss: Some(OnClusterLoss::Keep), ..default() }),
        (
            ON_CLUSTER_LOSS_ANNOTATION,
            "autoscaled",
            Placement { on_cluster_loss: Some(OnClusterLoss::Autoscaled), ..default() },
        ),
        (
            ON_CLUSTER_LOSS_ANNOTATION,
            "replace",
            Placement { on_cluster_loss: Some(OnClusterLoss::Replace), ..default() },
        ),
        (ON_DELETE_ANNOTATION, "delete", default()),
        (ON_DELETE_ANNOTATION, "orphan", Placement { on_delete: OnDelete::Orphan, ..default() }),
        (ADOPT_ANNOTATION, "true", Placement { adopt: Some(true), ..default() }),
        (PROPAGATE_ANNOTATION, "false", Placement { is_local: true, ..default() }),
        (ORDER_ANNOTATION, "b,a", Placement { order: vec!["b".to_owned(), "a".to_owned()], ..default() }),
        (ADOPT_ANNOTATION, "false", Placement { adopt: Some(false), ..default() }),
    ];
    for (annotation, value, expected) in cases {
        assert_eq!(parse(annotation, value), Ok(expected), "{annotation}: {value}");
    }
}

#[test]
fn clusters_are_selected_by_name_or_label() {
    let clusters = [
        ("eu-1", labels(&[("region", "eu"), ("tier", "prod"), ("example.com/gpu", "")])),
        ("eu-2", labels(&[("region", "eu"), ("tier", "test")])),
        ("us-1", labels(&[("region", "us")])),
        ("region", labels(&[])),
    ];
    let cases: &[(&str, &[&str])] = &[
        ("*", &["eu-1", "eu-2", "us-1", "region"]),
        ("eu-1", &["eu-1"]),
        (" us-1 , eu-1,unknown", &["eu-1", "us-1"]),
        // A name, although some clusters have a label with this key.
        ("region", &["region"]),
        ("region=eu", &["eu-1", "eu-2"]),
        ("region == eu", &["eu-1", "eu-2"]),
        ("region=eu,tier!=test", &["eu-1"]),
        ("tier!=test", &["eu-1", "us-1", "region"]),
        ("region in (eu, us),tier notin (test)", &["eu-1", "us-1"]),
        ("region in(us)", &["us-1"]),
        ("region notin (eu,asia)", &["us-1", "region"]),
        ("!tier", &["us-1", "region"]),
        ("! tier, region=us", &["us-1"]),
        ("example.com/gpu", &["eu-1"]),
        ("example.com/gpu=", &["eu-1"]),
        ("!example.com/gpu,region=eu", &["eu-2"]),
    ];
    for (value, expected) in cases {
        let placement = parse(CLUSTERS_ANNOTATION, value).unwrap();
        let selected = clusters.iter().filter(|(name, labels)| placement.selects(name, labels));
        assert_eq!(selected.map(|(name, _)| *name).collect::<Vec<_>>(), *expected, "{value}");
    }
}

#[test]
fn unknown_cluster_names_are_found() {
    let annotations =
        [(CLUSTERS_ANNOTATION, "c1,c3,c2"), (SPREAD_ANNOTATION, r#"{"c1": {}, "c4": {}, "c3": {}, "*": {}}"#)];
    let placement = Placement::parse(annotations).unwrap();
    assert_eq!(placement.unknown_clusters(|name| name == "c1" || name == "c2"), ["c3", "c4"]);
    let placement = parse(CLUSTERS_ANNOTATION, "region=eu").unwrap();
    assert!(placement.unknown_clusters(|_| false).is_empty());
}

#[test]
fn weights_and_limits_are_parsed() {
    // Value; weight, minimum and maximum of c1 and of c2.
    type Limits = (u32, u32, Option<u32>);
    let cases: &[(&str, Limits, Limits)] = &[
        ("{}", (1, 0, None), (1, 0, None)),
        (r#"{"c1": {"weight": 2}}"#, (2, 0, None), (1, 0, None)),
        (r#"{"c1": {"minReplicas": 1, "maxReplicas": 1}}"#, (1, 1, Some(1)), (1, 0, None)),
        (r#"{"c1": {"weight": 2}, "*": {"weight": 0}}"#, (2, 0, None), (0, 0, None)),
        (r#"{"c1": {"maxReplicas": 0}, "*": {"minReplicas": 3}}"#, (1, 0, Some(0)), (1, 3, None)),
        (r#"{"*": {"weight": 2147483647}}"#, (2147483647, 0, None), (2147483647, 0, None)),
        // Federation v1
        (r#"{"rebalance": true, "clusters": {"*": {"weight": 1}}}"#, (1, 0, None), (1, 0, None)),
        (r#"{"clusters": {"c1": {"weight": 3, "minReplicas": 2}}}"#, (3, 2, None), (0, 0, None)),
        (
            r#"{"rebalance": false, "clusters": {"c1": {"minReplicas": 2, "maxReplicas": null}, "*": {"weight": 1}}}"#,
            (0, 2, None),
            (1, 0, None),
        ),
    ];
    for (value, c1, c2) in cases {
        let spread = parse(SPREAD_ANNOTATION, value).unwrap().spread.unwrap();
        let limits = |cluster| {
            let ClusterSpread { weight, min_replicas, max_replicas } = spread.of(cluster);
            (weight, min_replicas, max_replicas)
        };
        assert_eq!((limits("c1"), limits("c2")), (*c1, *c2), "{value}");
    }
}

#[test]
fn invalid_values_are_explained() {
    // Annotation, value, and parts of the message.
    let cases: &[(&str, &str, &[&str])] = &[
        (ON_CLUSTER_LOSS_ANNOTATION, "move", &["\"move\"", "keep, autoscaled, replace"]),
        (ON_DELETE_ANNOTATION, "", &["\"\"", "delete, orphan"]),
        (ADOPT_ANNOTATION, "yes", &["\"yes\"", "true, false"]),
        (CLUSTERS_ANNOTATION, "", &["empty item", "region=eu"]),
        (CLUSTERS_ANNOTATION, "c1,,c2", &["\"c1,,c2\" has an empty item"]),
        (CLUSTERS_ANNOTATION, "c1 c2", &["\"c1 c2\" is invalid"]),
        (CLUSTERS_ANNOTATION, "Cluster-1", &["\"Cluster-1\" is invalid", "cluster-1,cluster-2"]),
        (CLUSTERS_ANNOTATION, "region=eu,gpu_node", &["\"gpu_node\" is invalid"]),
        (CLUSTERS_ANNOTATION, "*,c1", &["\"*\" is invalid"]),
        (CLUSTERS_ANNOTATION, "c1,region=eu", &["cluster name c1 with label requirements", "`c1 in (a, b)`"]),
        (CLUSTERS_ANNOTATION, "region=eu=us", &["\"region=eu=us\" is invalid"]),
        (CLUSTERS_ANNOTATION, "region>eu", &["\"region>eu\" is invalid"]),
        (CLUSTERS_ANNOTATION, "region in ()", &["\"region in ()\" is invalid"]),
        (CLUSTERS_ANNOTATION, "region of (eu)", &["\"region of (eu)\" is invalid"]),
        (CLUSTERS_ANNOTATION, "region in (eu, us", &["\"region in (eu, us\" is invalid"]),
        (CLUSTERS_ANNOTATION, "eu)", &["\"eu)\" is invalid"]),
        (CLUSTERS_ANNOTATION, "!", &["\"!\" is invalid"]),
        (CLUSTERS_ANNOTATION, "=eu", &["\"=eu\" is invalid"]),
        (SPREAD_ANNOTATION, "c1=2", &["invalid JSON", "line 1 column 1", "{\"cluster-1\": {\"weight\": 2"]),
        (SPREAD_ANNOTATION, "[1]", &["a list is not an object"]),
        (SPREAD_ANNOTATION, r#"{"c1": 2}"#, &["\"c1\" is 2"]),
        (SPREAD_ANNOTATION, r#"{"c1": {"weight": "2"}}"#, &["weight of \"c1\" is \"2\"", "0 to 2147483647"]),
        (SPREAD_ANNOTATION, r#"{"c1": {"weight": -1}}"#, &["weight of \"c1\" is -1"]),
        (SPREAD_ANNOTATION, r#"{"c1": {"minReplicas": 1.5}}"#, &["minReplicas of \"c1\" is 1.5"]),
        (SPREAD_ANNOTATION, r#"{"c1": {"maxReplicas": 2147483648}}"#, &["maxReplicas of \"c1\" is 2147483648"]),
        (
            SPREAD_ANNOTATION,
            r#"{"*": {"minReplicas": 3, "maxReplicas": 2}}"#,
            &["minReplicas of \"*\" is 3", "maxReplicas 2"],
        ),
        (SPREAD_ANNOTATION, r#"{"c1": {"min": 3}}"#, &["unknown key \"min\"", "weight, minReplicas, maxReplicas"]),
        (SPREAD_ANNOTATION, r#"{"C 1": {"weight": 3}}"#, &["\"C 1\" is not a cluster name"]),
        (SPREAD_ANNOTATION, r#"{"*": {"weight": 0}}"#, &["no cluster would get replicas"]),
        (SPREAD_ANNOTATION, r#"{"clusters": {"c1": {"maxReplicas": 3}}}"#, &["no cluster would get replicas"]),
        (SPREAD_ANNOTATION, r#"{"rebalance": true}"#, &["clusters is missing"]),
        (SPREAD_ANNOTATION, r#"{"rebalance": 1, "clusters": {}}"#, &["rebalance is 1", "true, false"]),
        (SPREAD_ANNOTATION, r#"{"clusters": {}, "c1": {}}"#, &["unknown key \"c1\"", "clusters, rebalance"]),
    ];
    for (annotation, value, parts) in cases {
        let AnnotationError(message) = parse(annotation, value).expect_err(value);
        assert!(message.starts_with(&format!("{annotation}: ")), "{message}");
        for part in *parts {
            assert!(message.contains(part), "{annotation}: {value}: no {part:?} in {message:?}");
        }
    }
}

#[test]
fn all_problems_are_reported_at_once() {
    let annotations = [(ADOPT_ANNOTATION, "yes"), (ON_DELETE_ANNOTATION, "keep"), (SPREAD_ANNOTATION, "{}")];
    let expected = "signpost.dev/adopt: \"yes\" is invalid; valid values: true, false. \
                    signpost.dev/on-delete: \"keep\" is invalid; valid values: delete, orphan";
    assert_eq!(Placement::parse(annotations).unwrap_err().to_string(), expected);
}

#[test]
fn long_values_are_shortened_in_messages() {
    let message = parse(ADOPT_ANNOTATION, &"ä".repeat(100_000)).unwrap_err().to_string();
    assert!(message.len() < 300, "{message}");
}

#[test]
fn misspelled_annotations_are_errors() {
    let cases = [
        ("cluster", CLUSTERS_ANNOTATION),
        ("Clusters", CLUSTERS_ANNOTATION),
        ("spreads", SPREAD_ANNOTATION),
        ("onClusterLoss", ON_CLUSTER_LOSS_ANNOTATION),
        ("cluster-loss", ON_CLUSTER_LOSS_ANNOTATION),
        ("on_delete", ON_DELETE_ANNOTATION),
        ("on-deleted", ON_DELETE_ANNOTATION),
        ("adpot", ADOPT_ANNOTATION),
    ];
    for (written, intended) in cases {
        let message = parse(&format!("signpost.dev/{written}"), "true").expect_err(written).to_string();
        assert_eq!(message, format!("signpost.dev/{written}: unknown annotation, did you mean {intended}?"));
    }
}

#[test]
fn other_annotations_of_signpost_are_ignored() {
    let dns_server = ["address", "autoscaler", "export", "min-ready", "priority", "probe", "region", "ttl", "weight"];
    let marks = ["adopted", "federation", "source-revision", "source-uid", "template-hash"];
    for name in dns_server.into_iter().chain(marks) {
        assert_eq!(parse(&format!("signpost.dev/{name}"), "true"), Ok(Placement::default()), "{name}");
    }
}
