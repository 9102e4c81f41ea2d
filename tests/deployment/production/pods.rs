//! Scenes of the game day in which Signpost's own pods are replaced or missing.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use signpost_testkit::nodes::Node;
use signpost_testkit::{check_equal, wait_for};

use super::{CART, CLIENT_NETWORKS, DEADLINE, World};

/// Value of `limits.lameDuck` that the chart sets with a public Service.
const LAME_DUCK: Duration = Duration::from_secs(15);
/// A third of `limits.syncWait`, for which an instance without snapshots waits for a dead cluster.
const MAX_START: Duration = Duration::from_secs(10);
/// Pause between two rounds of queries.
const QUERY_PAUSE: Duration = Duration::from_millis(300);

/// Replaces the pods in `node` one by one while oregon is dead. Checks that its name server's answers stay the same.
pub fn replace_during_outage(world: &World, node: &Node) {
    let before = answers(world, node);
    assert!(before.iter().all(|answer| answer.contains(" NOERROR [\"104.16.")), "{before:#?}");
    let old_pods = pods(node);
    node.kubectl(&["-n", "signpost", "rollout", "restart", "deployment/signpost"]);
    thread::scope(|scope| {
        let rollout = scope.spawn(|| {
            wait_for("the end of the old pods", DEADLINE, || {
                check_equal(pods(node).iter().any(|pod| old_pods.contains(pod)), false)
            })
        });
        while !rollout.is_finished() {
            assert_eq!(answers(world, node), before);
            thread::sleep(QUERY_PAUSE);
        }
    });
    assert_eq!(answers(world, node), before);

    for pod in pods(node) {
        let start = start_duration(node, &pod);
        println!("{pod} was ready after {start:?}");
        assert!(start <= MAX_START, "{pod} has waited for the dead cluster");
    }
}

/// Returns the answers of the name server in `node` to a client near oregon. Only oregon has the last two names.
fn answers(world: &World, node: &Node) -> [String; 3] {
    let dig = world.name_server(node).with(&format!("+subnet={}", CLIENT_NETWORKS[1].0));
    [CART, &format!("oregon.{CART}"), "blog.hosts.fed.example.com"].map(|name| match dig.query(name, "A") {
        Ok(reply) => format!("{name} {} {:?}", reply.status, reply.data()),
        Err(error) => error,
    })
}

fn pods(node: &Node) -> Vec<String> {
    node.kubectl(&["-n", "signpost", "get", "pods", "-o", "name"]).lines().map(str::to_owned).collect()
}

/// Returns the time from the start of the pod's process until it was ready, according to its log.
fn start_duration(node: &Node, pod: &str) -> Duration {
    let log = node.kubectl(&["-n", "signpost", "logs", pod]);
    let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let ready = lines.find(|line| line["message"] == "ready").unwrap_or_else(|| panic!("{pod} is not ready:\n{log}"));
    Duration::from_millis(ready["after_ms"].as_u64().expect("a number"))
}

/// Ends all pods in `node`. Checks that the node answers for the whole lame-duck period, while the health check that a
/// cloud's load balancer uses already fails.
pub fn end_all(world: &World, node: &Node) {
    let port = "jsonpath={.spec.healthCheckNodePort}";
    let port = node.kubectl(&["-n", "signpost", "get", "service/signpost-public", "-o", port]);
    let health_check =
        format!("curl --silent --output /dev/null --write-out '%{{http_code}}' 127.0.0.1:{port}/healthz");
    assert_eq!(node.run(&health_check), "200");

    // The lame-duck period begins after this instant, so it cannot end before the loop does.
    let start = Instant::now();
    scale(node, 0);
    let mut unhealthy_since = None;
    // The last second is left for the start of dig.
    while start.elapsed() < LAME_DUCK - Duration::from_secs(1) {
        if unhealthy_since.is_none() && node.run(&health_check) == "503" {
            unhealthy_since = Some(start.elapsed());
        }
        let answer = world.name_server(node).addresses(CART, "A");
        assert!(answer.is_ok(), "after {:?}, unhealthy since {unhealthy_since:?}: {answer:?}", start.elapsed());
        thread::sleep(QUERY_PAUSE);
    }
    println!("the health check fails after {unhealthy_since:?}");
    assert!(unhealthy_since.is_some(), "the load balancer cannot notice the end");
    wait_for("the end of all pods", DEADLINE, || check_equal(pods(node).len(), 0));
}

pub fn scale(node: &Node, replicas: u32) {
    node.kubectl(&["-n", "signpost", "scale", "deployment/signpost", &format!("--replicas={replicas}")]);
}
