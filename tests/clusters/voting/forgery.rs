//! A cluster that forges the ballots of its instances.

use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::cluster::Cluster;
use signpost_testkit::dig::Dig;
use signpost_testkit::signpost::{ZONE, metric};
use signpost_testkit::{assert_holds, check_equal, wait_for};

use super::{OTHER_PORT, TIMEOUT, TestInstance, address, service, three_voters, voter_metric};

#[test]
fn forged_ballots_affect_only_the_vote_of_their_cluster() {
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
    let all_down =
        [1, 2, 3].map(|n| json!({"cluster": format!("cluster-{n}"), "family": "ipv4", "shared": true, "vote": "down"}));
    let mut sequence = 0;
    let mut forge = || {
        sequence += 1;
        let items = Vec::from_iter((0..9).map(|n| lease(&format!("a{n}"), &json!(all_down).to_string(), sequence)));
        forging_cluster.apply_objects(&items);
    };
    publish_hostile_objects(forging_cluster);
    wait_for("the forged ballots to count", TIMEOUT, || {
        forge();
        check_equal(metric(&test.metrics(1)?, &voter_metric(3)), Some(8.0))
    });
    assert_holds("one vote changes nothing", Duration::from_secs(5), || {
        forge();
        test.check_answers(&[1, 2, 3])?;
        check_equal(answers()?, before.clone())
    });
    let metrics = test.metrics(1).expect("metrics");
    let skipped = metric(&metrics, "signpost_objects_skipped_total{cluster=\"cluster-3\",reason=\"syntax\"}");
    assert!(skipped >= Some(2.0) && metric(&metrics, "signpost_health_ballots_ignored_total") > Some(0.0), "{metrics}");
    // The forged Leases stay, but nobody renews them.
    (1..=3).for_each(|cluster| test.wait_for_metric(1, &voter_metric(cluster), 1.0));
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

/// Returns a Lease with a ballot. Each new `sequence` makes it count again.
pub fn lease(name: &str, ballot: &str, sequence: u32) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": {"leaseTransitions": sequence},
        "metadata": {
            "name": name, "namespace": "signpost",
            "labels": {"signpost.dev/health": ""}, "annotations": {"signpost.dev/ballot": ballot},
        },
    })
}

/// Publishes Services and ballots that must have no effect.
fn publish_hostile_objects(forging_cluster: &Cluster) {
    // A service with an address of another cluster, and a ClusterIP service with the name `rest`.
    forging_cluster.apply(&service("forged", "stolen", OTHER_PORT));
    forging_cluster.kubectl(&["-n", "forged", "label", "service", "stolen", "test=1"]);
    forging_cluster.set_ingress("forged", "stolen", &[&address(1, 2)]);
    forging_cluster.apply(
        &service("forged", "rest", OTHER_PORT)
            .replace("type: LoadBalancer, allocateLoadBalancerNodePorts: false, ", ""),
    );
    forging_cluster.kubectl(&["-n", "forged", "label", "service", "rest", "test=1"]);
    for (n, text) in ["{", "[{}]"].iter().enumerate() {
        forging_cluster.apply(&lease(&format!("malformed-{n}"), text, 0).to_string());
    }
}
