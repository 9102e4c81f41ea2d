use signpost_core::model::{Autoscaler, AutoscalerAnnotation, Load};

use super::*;

/// Autoscaler as Kubernetes 1.34 writes it for pods that request one core.
const AUTOSCALER: &str = "
metadata: {name: web.v2, namespace: shop}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 10
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}]
status:
  currentReplicas: 5
  desiredReplicas: 5
  currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageValue: 900m, averageUtilization: 90}}}]
  conditions: [{type: ScalingLimited, status: 'False'}, {type: ScalingActive, status: 'True'}]
";

fn convert_autoscaler(patch: &str) -> (Autoscaler, Vec<Reason>) {
    let json = patched(AUTOSCALER, patch).to_string();
    match from_json(ObjectKind::Autoscaler, JsonObject::Text(json.as_bytes()), &cluster(ExportRule::All, &[])) {
        Converted::Object { object: Object::Autoscaler(autoscaler), omitted } => (autoscaler, omitted),
        other => panic!("{patch}: {other:?}"),
    }
}

/// Returns a patch with these metrics. Each is given as its type, its identity, its target and its current value.
fn with_metrics(metrics: &[[&str; 4]]) -> String {
    let mut specified = Vec::new();
    let mut measured = vec!["{type: ''}".to_owned()];
    for [kind, identity, target, current] in metrics {
        let field = kind[..1].to_lowercase() + &kind[1..];
        specified.push(format!("{{type: {kind}, {field}: {{{identity}, target: {{{target}}}}}}}"));
        // Positions in the two lists need not correspond.
        measured.insert(0, format!("{{type: {kind}, {field}: {{{identity}, current: {{{current}}}}}}}"));
    }
    format!("{{spec: {{metrics: [{}]}}, status: {{currentMetrics: [{}]}}}}", specified.join(", "), measured.join(", "))
}

#[test]
fn an_autoscaler_is_reduced_to_its_figures() {
    let (autoscaler, omitted) = convert_autoscaler("{}");
    let expected = Autoscaler {
        namespace: Label::parse("shop").unwrap(),
        name: "web.v2".into(),
        target: Label::parse("web").ok(),
        is_active: true,
        replicas: 5,
        max_replicas: 10,
        cpu_load: Some(Load::new(1.5)),
        pod_millicores: Some(600),
        other_load: None,
        load_per_replica: None,
        ready_pods: None,
        status_hash: autoscaler.status_hash,
    };
    assert_eq!((autoscaler, omitted), (expected, Vec::new()));
}

#[test]
fn each_type_of_metric_gives_its_load() {
    let cpu = |target, current| ["Resource", "name: cpu", target, current];
    let container = |identity, current| ["ContainerResource", identity, "averageValue: 500m", current];
    let queue = |identity, current| ["External", identity, "type: AverageValue, averageValue: 1Ki", current];
    let hits = |identity, current| ["Object", identity, "type: Value, value: 2k", current];
    // The figures are the loads of CPU, of other metrics and of metrics per replica in percent, and the CPU of one pod.
    for (metrics, loads, millicores) in [
        (vec![cpu("averageUtilization: 60", "averageUtilization: 0, averageValue: '0'")], [Some(0), None, None], None),
        // The pods request 1000m, so their size is 600m.
        (
            vec![cpu("averageUtilization: 60", "averageUtilization: 1, averageValue: 19m")],
            [Some(0), None, None],
            Some(570),
        ),
        (vec![cpu("averageUtilization: 60", "averageUtilization: 600")], [Some(200), None, None], None),
        (vec![cpu("averageUtilization: 60", "averageValue: 1")], [None; 3], None),
        (vec![cpu("averageValue: 0.25", "averageValue: 300000000n")], [Some(120), None, None], Some(250)),
        (vec![["Resource", "name: memory", "averageValue: 1Gi", "averageValue: 2Gi"]], [None; 3], None),
        (
            vec![
                container("name: cpu, container: proxy", "averageValue: 100m"),
                container("name: cpu, container: app", "averageValue: 400m"),
                container("name: memory, container: app", "averageValue: 1"),
            ],
            [Some(80), None, None],
            Some(500),
        ),
        (
            vec![["Pods", "metric: {name: a}", "averageValue: '1e2'", "averageValue: '130'"]],
            [None, Some(130), None],
            None,
        ),
        (
            vec![
                hits("metric: {name: a}, describedObject: {name: x}", "value: '1000'"),
                hits("metric: {name: a}, describedObject: {name: z}", "value: '500'"),
                queue("metric: {name: a, selector: {matchLabels: {q: a}}}", "averageValue: '1536'"),
                queue("metric: {name: a, selector: {matchLabels: {q: b}}}", "averageValue: '0'"),
            ],
            [None, Some(50), Some(150)],
            None,
        ),
    ] {
        let (got, omitted) = convert_autoscaler(&with_metrics(&metrics));
        assert_eq!(
            [got.cpu_load, got.other_load, got.load_per_replica],
            loads.map(|load| load.map(Load::from)),
            "{metrics:?}"
        );
        assert_eq!((got.pod_millicores, got.is_active, omitted), (millicores, true, Vec::new()), "{metrics:?}");
    }
}

#[test]
fn ordinary_states_of_an_autoscaler_are_not_reported() {
    for (patch, is_active, load) in [
        ("spec: {metrics: ~drop}", true, Some(Load::new(90.0 / 80.0))),
        ("spec: {scaleTargetRef: {name: no.service}}", true, Some(Load::new(1.5))),
        ("status: ~drop", true, None),
        ("status: {currentMetrics: null}", true, None),
        ("status: {currentMetrics: [{type: ''}], conditions: [{type: ScalingActive, status: 'False'}]}", false, None),
    ] {
        let (got, omitted) = convert_autoscaler(patch);
        assert_eq!((got.is_active, got.cpu_load, omitted), (is_active, load, Vec::new()), "{patch}");
    }
}

#[test]
fn an_invalid_autoscaler_is_reported_and_replaces_its_last_version() {
    let cpu = |target: &str, current: &str| with_metrics(&[["Resource", "name: cpu", target, current]]);
    let mut cases = vec![
        ("spec: {scaleTargetRef: ~drop}".to_owned(), "spec.scaleTargetRef.name"),
        ("status: {currentReplicas: -1}".to_owned(), "status.currentReplicas"),
        (cpu("", "averageUtilization: 9"), "spec.metrics[0].resource.target.averageUtilization"),
        (cpu("averageValue: 0m", "averageValue: 1"), "spec.metrics[0].resource.target.averageValue"),
    ];
    for value in ["-1", "'-1m'", "'NaN'", "'inf'", "'1e999'", "'10E'", "'1x'", "'m'", "''", "[1]"] {
        let patch = cpu("averageValue: 1", &format!("averageValue: {value}"));
        cases.push((patch, "status.currentMetrics[0].resource.current.averageValue"));
    }
    for (patch, path) in cases {
        let (got, omitted) = convert_autoscaler(&patch);
        assert!(!got.is_active, "{patch}");
        assert_eq!(Vec::from_iter(omitted.iter().map(Reason::path)), [Some(path)], "{patch}");
    }
}

#[test]
fn the_hash_changes_with_the_status_only() {
    let hash = |patch| convert_autoscaler(patch).0.status_hash.unwrap();
    assert_eq!(hash("{metadata: {resourceVersion: '2'}, spec: {maxReplicas: 20}}"), hash("{}"));
    for patch in [
        "status: {desiredReplicas: 6}",
        "status: {conditions: []}",
        "status: {currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageValue: 901m, averageUtilization: 90}}}]}",
    ] {
        assert_ne!(hash(patch), hash("{}"), "{patch}");
    }
}

#[test]
fn the_annotation_names_an_autoscaler_or_none() {
    for (value, expected, problems) in [
        ("keda-hpa-web.v2", AutoscalerAnnotation::Named("keda-hpa-web.v2".into()), 0),
        ("none", AutoscalerAnnotation::None, 0),
        ("other/web", AutoscalerAnnotation::None, 1),
        ("", AutoscalerAnnotation::None, 1),
    ] {
        let json = patched(SERVICE, &format!("metadata: {{annotations: {{signpost.dev/autoscaler: '{value}'}}}}"));
        let converted = from_json(ObjectKind::Service, JsonObject::Parsed(&json), &cluster(ExportRule::All, &[]));
        let Converted::Object { object: Object::Service(service), omitted } = converted else { panic!("{value}") };
        assert_eq!((service.autoscaler, omitted.len()), (Some(Box::new(expected)), problems), "{value}");
    }
}
