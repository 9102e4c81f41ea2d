//! A cluster that forges the reports of its instances.

use std::time::Duration;

use signpost_testkit::cluster::Cluster;
use signpost_testkit::dig::Dig;
use signpost_testkit::signpost::{ZONE, metric};
use signpost_testkit::{assert_holds, check_equal, wait_for};

use super::{OTHER_PORT, TIMEOUT, TestInstance, WEB_PORT, address, service, three_voters, voter_metric};

#[test]
#[ignore = "needs the test bed: run `make test`"]
fn forged_reports_affect_only_the_vote_of_their_cluster() {
    let test = three_voters("forged");
    let forging_cluster = &test.clusters[2];
    // A service of the other two clusters. With session affinity, the order of its addresses is constant for
    // each client, so that whole answers can be compared.
    publish_other_service(&test.clusters[..2]);
    let answers = || -> Result<Vec<String>, String> {
        let mut all = Vec::new();
        for TestInstance { namespace, signpost, .. } in &test.instances {
            for (name, kind) in [("rest", "A"), ("rest", "AAAA"), ("rest", "SRV"), ("_http._tcp.rest", "SRV")] {
                let dig = Dig::in_namespace(namespace, signpost.ports.external).with("+qid=1").with("+nocookie");
                all.push(format!("{:?}", dig.query(&format!("{name}.forged.{ZONE}"), kind)?));
            }
        }
        Ok(all)
    };
    let before = wait_for("answers with the other two clusters", TIMEOUT, || match answers()? {
        all if all.concat().matches(&address(1, 2)).count() + all.concat().matches(&address(2, 2)).count() >= 6 => {
            Ok(all)
        }
        all => Err(all.join("\n")),
    });
    // The report of the cluster's instance, with all votes changed to Down, in the name of eight replicas
    // that do not exist.
    let (lease, report, generations) = forge_report(forging_cluster);
    let labels = lease["metadata"]["labels"].clone();
    let replicas = ["a0", "a1", "a2", "a3", "a4", "a5", "a6", "a7"];
    let forged_objects = |name: &str, sequence: u64| {
        let mut lease = lease.clone();
        lease["metadata"] = serde_json::json!({
            "name": name, "namespace": "signpost", "labels": labels,
            "annotations": {
                "signpost.dev/incarnation": report["incarnation"], "signpost.dev/generations": generations,
                "signpost.dev/beat": format!("{sequence:016x}"),
            },
        });
        let map = serde_json::json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": format!("{name}.0"), "namespace": "signpost", "labels": labels},
            "data": {"report.json": report.to_string()},
        });
        [map, lease]
    };
    publish_hostile_objects(forging_cluster, &labels);
    // The eight forged replicas are the first by name. Each count lasts 20 s, so they send heartbeats until all count.
    let mut sequence = 0;
    wait_for("the forged replicas to count", TIMEOUT, || {
        sequence += 1;
        let items: Vec<serde_json::Value> = replicas.iter().flat_map(|name| forged_objects(name, sequence)).collect();
        forging_cluster.apply(&serde_json::json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
        check_equal(metric(&test.metrics(1)?, &voter_metric(3)), Some(8.0))
    });
    assert_holds("one vote changes nothing", Duration::from_secs(10), || {
        test.check_answers(&[1, 2, 3])?;
        check_equal(answers()?, before.clone())
    });
    let metrics = test.metrics(1).expect("metrics");
    let skipped = |reason: &str| {
        metric(&metrics, &format!("signpost_objects_skipped_total{{cluster=\"cluster-3\",reason=\"{reason}\"}}"))
    };
    assert!(skipped("syntax") >= Some(3.0) && skipped("version") >= Some(1.0), "{metrics}");
    assert_eq!((metric(&metrics, &voter_metric(1)), metric(&metrics, &voter_metric(2))), (Some(1.0), Some(1.0)));
    for name in replicas {
        forging_cluster.kubectl(&["-n", "signpost", "delete", "lease", name]);
        forging_cluster.kubectl(&["-n", "signpost", "delete", "configmap", &format!("{name}.0")]);
    }
    for n in 0..4 {
        forging_cluster.kubectl(&["-n", "signpost", "delete", "configmap", &format!("malformed-{n}.0")]);
    }
    test.wait_for_metric(1, &voter_metric(3), 1.0);
}

fn publish_other_service(clusters: &[Cluster]) {
    for (n, cluster) in (1..).zip(clusters) {
        cluster.apply(&service("forged", "rest", OTHER_PORT));
        cluster.kubectl(&["-n", "forged", "label", "service", "rest", "test=1"]);
        let session_affinity = "{\"spec\": {\"sessionAffinity\": \"ClientIP\"}}";
        cluster.kubectl(&["-n", "forged", "patch", "service", "rest", "--patch", session_affinity]);
        cluster.set_ingress("forged", "rest", &[&address(n, 2)]);
    }
}

/// Returns the Lease of the third instance, its report with Down votes only, and the generations in the Lease.
fn forge_report(forging_cluster: &Cluster) -> (serde_json::Value, serde_json::Value, String) {
    let lease = forging_cluster.kubectl(&["-n", "signpost", "get", "lease", "r3", "-o", "json"]);
    let report = forging_cluster.kubectl(&[
        "-n",
        "signpost",
        "get",
        "configmap",
        "r3.0",
        "-o",
        "jsonpath={.data['report\\.json']}",
    ]);
    let mut report: serde_json::Value = serde_json::from_str(&report).expect("valid JSON");
    let all: serde_json::Value = [1, 2, 3]
        .map(|n| (format!("cluster-{n}"), serde_json::json!([format!("{}:{WEB_PORT}", address(n, 1))])))
        .into_iter()
        .collect();
    (report["up"], report["down"]) = (serde_json::json!({}), all);
    let lease: serde_json::Value = serde_json::from_str(&lease).expect("valid JSON");
    let generations = lease["metadata"]["annotations"]["signpost.dev/generations"].as_str().expect("a text").to_owned();
    report["generation"] = generations.parse::<u64>().expect("the report has one shard").into();
    (lease, report, generations)
}

/// Publishes Services and reports that must have no effect. `labels` are the labels of a report.
fn publish_hostile_objects(forging_cluster: &Cluster, labels: &serde_json::Value) {
    // A service with an address of another cluster, and a ClusterIP service with the name `rest`.
    forging_cluster.apply(&service("forged", "stolen", OTHER_PORT));
    forging_cluster.kubectl(&["-n", "forged", "label", "service", "stolen", "test=1"]);
    forging_cluster.set_ingress("forged", "stolen", &[&address(1, 2)]);
    forging_cluster.apply(
        &service("forged", "rest", OTHER_PORT)
            .replace("type: LoadBalancer, allocateLoadBalancerNodePorts: false, ", ""),
    );
    forging_cluster.kubectl(&["-n", "forged", "label", "service", "rest", "test=1"]);
    // Malformed reports, each of which is counted as skipped.
    for (n, text) in ["", "{", "{\"version\":2}", "[]"].iter().enumerate() {
        let map = serde_json::json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": format!("malformed-{n}.0"), "namespace": "signpost", "labels": labels},
            "data": {"report.json": text},
        });
        forging_cluster.apply(&map.to_string());
    }
}
