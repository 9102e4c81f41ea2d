//! `signpost status --without`, and the same warnings of `drain`.

use std::fs;

use serde_json::{Value, json};
use signpost_testkit::fixtures::directives::{DirectiveTestBed, EFFECT_TIMEOUT};
use signpost_testkit::{check_equal, wait_for};

/// Returns an EndpointSlice with this number of ready pods.
fn slice(service: &str, pods: u8) -> Value {
    let endpoints =
        (1..=pods).map(|pod| json!({"addresses": [format!("10.9.0.{pod}")], "conditions": {"ready": true}}));
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": service, "namespace": "n", "labels": {"kubernetes.io/service-name": service}},
        "ports": [{"name": "http", "port": 80}], "endpoints": Vec::from_iter(endpoints),
    })
}

/// Returns an autoscaler of `n/web` whose pods are at their target of 500 millicores.
fn autoscaler(pods: u8, maximum: u8) -> Value {
    json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web", "namespace": "n"},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "maxReplicas": maximum,
            "metrics": [{
                "type": "Resource",
                "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}},
            }],
        },
        "status": {
            "currentReplicas": pods, "desiredReplicas": pods,
            "conditions": [{"type": "ScalingActive", "status": "True"}],
            "currentMetrics": [{
                "type": "Resource",
                "resource": {"name": "cpu", "current": {"averageUtilization": 50, "averageValue": "500m"}},
            }],
        },
    })
}

/// Starts with 30 pods of each Service in cluster-1, and one in each other cluster. Only `n/web` has autoscalers.
fn start() -> DirectiveTestBed {
    let test_bed = DirectiveTestBed::new();
    for (cluster, pods, maximum) in [(1, 30, 40), (2, 1, 2), (3, 1, 2)] {
        let objects = [slice("web", pods), slice("shop", pods), autoscaler(pods, maximum)];
        let text = objects.map(|object| format!("---\n{object}\n")).concat();
        fs::write(test_bed.directory.path().join(format!("cluster-{cluster}/pods.yaml")), text)
            .expect("the directory is writable");
    }
    let expected = "\
The loss of cluster-1 would affect 2 names.

Too little room for 1 name:
  n/web  needs 15.00 cores, room for 1.00 in cluster-2, cluster-3

Unknown room and fewer pods for 1 name:
  n/shop  moves from 30 ready pods to 2 in cluster-2, cluster-3 (cluster-1: no autoscaler has a target with the Service's name)
";
    wait_for("the forecast with all pods and autoscalers", EFFECT_TIMEOUT, || {
        let (status, text) = test_bed.signpost.run_with_status(&["status", "--without", "cluster-1"]);
        check_equal((status.code(), text), (Some(1), expected.to_owned()))
    });
    test_bed
}

/// Returns the exit status and the JSON of `signpost status` with these options.
fn forecast(test_bed: &DirectiveTestBed, options: &[&str]) -> (Option<i32>, Value) {
    let (status, text) = test_bed.signpost.run_with_status(&[&["status", "-o", "json"], options].concat());
    (status.code(), serde_json::from_str(&text).expect("the output is JSON"))
}

#[test]
fn only_a_known_failure_ends_the_forecast_with_status_1() {
    let test_bed = start();
    let (code, report) = forecast(&test_bed, &["--without", "cluster-1"]);
    assert_eq!(code, Some(1));
    assert_eq!(report["tooLittleRoom"]["names"][0]["receivers"], json!(["cluster-2", "cluster-3"]));

    let (code, report) = forecast(&test_bed, &["--without", "cluster-2", "--without", "cluster-3"]);
    assert_eq!((code, &report["surviving"]), (Some(0), &json!(1)), "{report}");
    assert_eq!(report["unknown"]["names"][0]["name"], "n/shop");

    let (code, report) = forecast(&test_bed, &["--without", "cluster-1,cluster-2,cluster-3"]);
    assert_eq!((code, &report["noCluster"]["count"]), (Some(1), &json!(2)), "{report}");

    let error = test_bed.signpost.run_command(&["status", "--without", "cluster-9"]).expect_err("an unknown cluster");
    assert!(error.contains("no cluster \"cluster-9\", only cluster-1, cluster-2, cluster-3"), "{error}");
}

#[test]
fn a_drain_warns_of_too_little_room_and_goes_on() {
    let test_bed = start();
    let warnings = |target| {
        let output = test_bed.signpost.output(&["drain", target]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).expect("the output is text")
    };
    let room = "warning: without cluster-1, too little room for 1 name:\n  n/web  needs 15.00 cores, room for 1.00";
    let pods =
        "note: without cluster-1, unknown room and fewer pods for 1 name:\n  n/shop  moves from 30 ready pods to 2";

    let of_service = warnings("cluster-1/n/web");
    assert!(of_service.contains(room) && !of_service.contains("n/shop"), "{of_service}");
    test_bed.run_command(&["undrain", "cluster-1/n/web"]);
    let of_cluster = warnings("cluster-1");
    assert!(of_cluster.contains(room) && of_cluster.contains(pods), "{of_cluster}");
    test_bed.expect_clusters("web", &[2, 3]);
}
