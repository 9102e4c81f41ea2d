//! Overloads from autoscalers and from published loads, as answers and reports show them.
//!
//! The first step of the rule follows an overload at once. So each test starts without one, and needs no second step.

use std::fs;

use serde_json::{Value, json};
use signpost_testkit::demo::{
    BUSY_MANIFEST, BUSY_SERVICE, DEADLINE, Demo, DemoServer, INTERNAL, SERVICE, run, service_load,
};
use signpost_testkit::fixtures::hosts::assert_contains;
use signpost_testkit::{check_equal, wait_for};

/// Number of queries for one check. If 7.5 % of the answers move, the probability of seeing none is below one in a billion.
const QUERIES: usize = 300;
const BUSY: &str = "my-namespace/busy-service";

/// Reports whether some answers inside cluster-1 list another cluster first.
fn passes_clients_on(server: &DemoServer) -> bool {
    (0..QUERIES).any(|_| server.internal().addresses(SERVICE, "A").expect("an answer")[0].to_string() != INTERNAL[0])
}

fn edit_busy_service(demo: &Demo, cluster: usize, from: &str, to: &str) {
    let path = demo.manifest(cluster, BUSY_MANIFEST);
    let text = fs::read_to_string(&path).expect("the demo has this file");
    assert!(text.contains(from), "{from} is not in {text}");
    fs::write(path, text.replacen(from, to, 1)).expect("the test directory is writable");
}

/// Starts the demo, and then raises the load of the busy Service in cluster-1 from 0.2 to 2.
fn start_and_overload(demo: Demo) -> DemoServer {
    edit_busy_service(&demo, 1, "averageUtilization: 80}", "averageUtilization: 10}");
    let server = DemoServer::start(demo, &[]);
    assert_eq!(get_json(&server, "/status")["overloads"], json!([]));
    edit_busy_service(&server.demo, 1, "averageUtilization: 10}", "averageUtilization: 100}");
    wait_for_overload(&server, BUSY);
    server
}

fn wait_for_overload(server: &DemoServer, name: &str) {
    wait_for("an overload", DEADLINE, || check_equal(share(server, "offered", name) > 0.0, true));
}

/// Returns the share of cluster-1's answers that is `offered` or `taken`.
fn share(server: &DemoServer, kind: &str, name: &str) -> f64 {
    server.metric(&format!("signpost_overload_{kind}_ratio{{cluster=\"cluster-1\",name=\"{name}\"}}"))
}

fn get_json(server: &DemoServer, path: &str) -> Value {
    serde_json::from_str(&server.admin(path).expect("the admin server answers").1).expect("JSON")
}

fn command(demo: &Demo, arguments: &[&str]) -> String {
    let output = run(demo.path(), &[], &[arguments, &["--config", "config/demo.yaml"]].concat());
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn explain_offline(demo: &Demo, name: &str) -> String {
    command(demo, &["explain", "--offline", "--cluster", "cluster-1", name])
}

#[test]
fn all_reports_show_who_takes_the_clients_of_an_overloaded_cluster() {
    let server = start_and_overload(Demo::with_busy_service());
    assert!(share(&server, "taken", BUSY) > 0.2);
    let status = command(&server.demo, &["status"]);
    let line = format!("overload   cluster-1: {BUSY} is overloaded (load 2.00, 2 of 2 pods ready); passes ");
    assert_contains(&status, &[&line, "% of its answers on to cluster-3\n"]);
    assert!(!status.contains("problem"), "{status}");

    let page = get_json(&server, "/services?state=overloaded");
    let backend = &page["services"][0]["clusters"][0];
    assert_eq!((&page["matching"], &backend["load"]), (&json!(1), &json!(2.0)));
    assert!(backend["passesPercent"].as_u64() > Some(20), "{backend}");

    let event = format!("cluster-1 is overloaded for {BUSY} (load 2.00, 2 of 2 pods ready); 22 % of its answers go to");
    wait_for("the event", DEADLINE, || check_equal(command(&server.demo, &["history"]).contains(&event), true));
    assert!(!passes_clients_on(&server), "the other Service is not affected");
}

#[test]
fn an_overload_is_a_problem_if_no_cluster_has_room() {
    let demo = Demo::with_busy_service();
    edit_busy_service(&demo, 3, "averageUtilization: 25}", "averageUtilization: 57}");
    let server = start_and_overload(demo);
    assert_eq!(share(&server, "taken", BUSY), 0.0);
    let problem = format!("problem    cluster-1: {BUSY} is overloaded, and no other cluster takes its clients\n");
    assert_contains(&command(&server.demo, &["status"]), &[&problem]);
    assert_contains(
        &command(&server.demo, &["explain", BUSY_SERVICE]),
        &["overloaded, but nobody takes its clients: no other cluster that this client may use shows room"],
    );
}

#[test]
fn an_annotation_that_names_a_missing_autoscaler_is_a_problem() {
    let demo = Demo::with_busy_service();
    edit_busy_service(&demo, 2, "metadata: {", "metadata: {annotations: {signpost.dev/autoscaler: gone}, ");
    let server = DemoServer::start(demo, &[]);
    let reason = "the autoscaler gone, which signpost.dev/autoscaler names, does not exist";
    wait_for("the problem", DEADLINE, || {
        let problems = get_json(&server, "/status")["clusters"][1]["problems"].clone();
        check_equal(problems, json!([format!("Service {BUSY} has no load: {reason}")]))
    });
    assert_contains(
        &explain_offline(&server.demo, BUSY_SERVICE),
        &[&format!("cluster-2: none for {BUSY}: {reason}\n")],
    );
}

#[test]
fn the_demo_passes_half_of_the_answers_on_as_the_readme_says() {
    let demo = Demo::with_busy_service();
    assert_contains(
        &explain_offline(&demo, BUSY_SERVICE),
        &[
            "band 1: own cluster; overloaded, passes 50 % of its answers on to cluster-3",
            &format!("load       cluster-1: 1.60 for {BUSY}, 2 of 2 pods ready, from the autoscaler busy-service\n"),
        ],
    );
    assert!(!explain_offline(&demo, SERVICE).contains("load"), "a name without any autoscaler has no such lines");
}

#[test]
fn explain_says_why_autoscalers_do_not_count() {
    let sticky = Demo::with_busy_service();
    for cluster in 1..=3 {
        edit_busy_service(&sticky, cluster, "spec:\n", "spec:\n  sessionAffinity: ClientIP\n");
    }
    assert_contains(&explain_offline(&sticky, BUSY_SERVICE), &["autoscalers do not count with session affinity"]);

    let shares = Demo::with_busy_service();
    shares.edit_config("    ttl: 180\n", "    order: [{cluster-1: 50, cluster-3: 50}]\n");
    assert_contains(&explain_offline(&shares, BUSY_SERVICE), &["autoscalers do not count in a group with shares"]);

    let off = Demo::with_busy_service();
    off.edit_config("zones:", "zones:\n  - {name: off.test, schema: federation, autoscalers: false}");
    assert_contains(&explain_offline(&off, "busy-service.my-namespace.off.test"), &["has `autoscalers: false`"]);
}

#[test]
fn published_loads_move_clients() {
    let of_service = |load| service_load("my-service", "my-namespace", load);
    let of_cluster = |load: f64| {
        let object = "apiVersion: signpost.dev/v1alpha1\nkind: ClusterLoad\nmetadata: {name: cluster}";
        format!("{object}\nspec: {{load: {load}, validForSeconds: 3600}}\n")
    };
    for (name, [room, invalid, full]) in
        [("my-namespace/my-service", [0.1, 7.0, 1.0].map(of_service)), ("*", [0.1, 7.0, 1.0].map(of_cluster))]
    {
        let demo = Demo::new();
        fs::write(demo.manifest(2, "load.yaml"), room).expect("the test directory is writable");
        let server = DemoServer::start(demo, &[]);
        let path = server.demo.manifest(1, "load.yaml");
        fs::write(&path, invalid).expect("the test directory is writable");
        wait_for("a warning is logged", DEADLINE, || {
            server.find_log_line(&["load.yaml:", "spec.load: \\\"7\\\" is not a number"])
        });
        assert!(!passes_clients_on(&server), "{name}");

        fs::write(&path, full).expect("the test directory is writable");
        wait_for_overload(&server, name);
        assert!(share(&server, "taken", name) > 0.07, "{name}");
        wait_for("moved answers", DEADLINE, || check_equal(passes_clients_on(&server), true));
    }
}
