//! A cluster whose API server cannot be reached: names that only this cluster may have are SERVFAIL for a limited
//! time, all others are answered.

use std::fs;
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use signpost_testkit::dig::{Reply, sorted_addresses};
use signpost_testkit::{check_equal, free_port, loopback, wait_for};

use super::server::{self, DEADLINE, Demo, DemoServer, EXTERNAL, SERVICE, ZONE, send_query_within};
use super::signals::{APPLIED, reload};

/// Default of `limits.syncWait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// Timeout that is sufficient for an answer on loopback, and short enough to notice the first answer quickly.
const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

/// Returns the demo with a fourth cluster whose API server does not exist.
fn demo(settings: &str, sync_wait: &str) -> Demo {
    let demo = demo_with_default_wait(settings);
    let limits = format!("{}\nlimits: {{syncWait: {sync_wait}}}\n", demo.read_config());
    demo.write_config(&limits);
    demo
}

fn demo_with_default_wait(settings: &str) -> Demo {
    let demo = Demo::new();
    add_unreachable_cluster(&demo, settings);
    demo
}

fn add_unreachable_cluster(demo: &Demo, settings: &str) {
    let kubeconfig = demo.path().join("config/cluster-4.kubeconfig");
    let text = format!(
        "apiVersion: v1
kind: Config
clusters: [{{name: c, cluster: {{server: 'http://127.0.0.1:{}'}}}}]
users: [{{name: u, user: {{token: t}}}}]
contexts: [{{name: x, context: {{cluster: c, user: u}}}}]
current-context: x
",
        free_port()
    );
    fs::write(&kubeconfig, text).expect("the test directory is writable");
    let member = format!("  - name: cluster-4\n    kubeconfig: {{file: cluster-4.kubeconfig}}\n{settings}\nlisteners:");
    demo.edit_config("\nlisteners:", &member);
}

fn look_up(server: &DemoServer, name: &str) -> Reply {
    server.external().query(name, "A").unwrap_or_else(|error| panic!("{error}"))
}

fn outcome(reply: &Reply) -> (&str, &[u16], usize) {
    (reply.status.as_str(), &reply.extended_errors, reply.authority.len())
}

#[test]
#[ignore = "needs dig: run `make test`"]
fn unknown_names_are_servfail() {
    let server = DemoServer::start(demo("", "1s"), &[]);
    assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
    assert_eq!(server.internal().addresses(SERVICE, "A").map(|a| a.len()), Ok(3));
    let unknown = ["x.my-namespace", "x.other", "a.cluster-4.x.other", "_http._tcp.x.my-namespace"];
    for name in unknown.map(|name| format!("{name}.{ZONE}")) {
        assert_eq!(outcome(&look_up(&server, &name)), ("SERVFAIL", &[14][..], 0), "{name}");
    }
    for name in ["other", "my-namespace"].map(|name| format!("{name}.{ZONE}")) {
        assert_eq!(outcome(&look_up(&server, &name)), ("NOERROR", &[][..], 1), "{name}");
    }
    server.find_log_line(&["WARN", "not synced in time", "cluster-4"]).expect("one warning names the cluster");
    assert_eq!(server.metric(r#"signpost_cluster_synced{cluster="cluster-4"}"#), 0.0);
    let (_, status) = server.admin("/status").expect("the admin server answers");
    assert!(status.contains("cannot read EndpointSlices, Services: "), "{status}");
    wait_for("the failure is counted", DEADLINE, || {
        match server.metric(r#"signpost_source_errors_total{cluster="cluster-4",reason="connect"}"#) {
            n if n >= 1.0 => Ok(()),
            n => Err(n.to_string()),
        }
    });
}

/// A reload adds the cluster, so there were answers before.
#[test]
#[ignore = "needs dig: run `make test`"]
fn unknown_names_are_nxdomain_if_the_cluster_does_not_sync_in_time() {
    let server = DemoServer::demo();
    let unknown = format!("x.other.{ZONE}");
    assert_eq!(outcome(&look_up(&server, &unknown)), ("NXDOMAIN", &[][..], 1));
    add_unreachable_cluster(&server.demo, "");
    reload(&server, APPLIED);
    assert_eq!(outcome(&look_up(&server, &unknown)), ("SERVFAIL", &[14][..], 0));
    // Other domains, with the zone's name as a search domain.
    assert_eq!(outcome(&look_up(&server, &format!("www.example.com.{ZONE}"))), ("NXDOMAIN", &[][..], 1));
    wait_for("NXDOMAIN", DEADLINE, || check_equal(look_up(&server, &unknown).status.as_str(), "NXDOMAIN"));
    assert_eq!(server.metric(r#"signpost_cluster_absent{cluster="cluster-4"}"#), 1.0);
    server.find_log_line(&["WARN", "still not synced", "cluster-4"]).expect("one warning names the cluster");
    let (_, status) = server.admin("/status").expect("the admin server answers");
    let status: serde_json::Value = serde_json::from_str(&status).expect("the status is JSON");
    assert_eq!(status["clusters"][3]["absent"], true, "{status}");
    reload(&server, APPLIED);
    assert_eq!(outcome(&look_up(&server, &unknown)), ("NXDOMAIN", &[][..], 1));
}

#[test]
#[ignore = "needs dig: run `make test`"]
fn names_are_servfail_only_where_the_missing_cluster_may_export() {
    let server = DemoServer::start(demo("    namespaces: [other]", "1s"), &[]);
    assert_eq!(outcome(&look_up(&server, &format!("x.other.{ZONE}"))), ("SERVFAIL", &[14][..], 0));
    assert_eq!(outcome(&look_up(&server, &format!("x.my-namespace.{ZONE}"))), ("NXDOMAIN", &[][..], 1));
    assert_eq!(outcome(&look_up(&server, &format!("x.third.{ZONE}"))), ("NXDOMAIN", &[][..], 1));
}

#[test]
fn readiness_names_the_cluster_that_is_not_synced() {
    // The wait is longer than this test.
    let server = DemoServer::spawn(demo("", "10m"), &[]);
    wait_for("the other clusters are synced", DEADLINE, || server.readyz_is("503", "cluster-4: not synced"));
    let timeout = Duration::from_millis(200);
    let answer = send_query_within(loopback(server.ports.external), SERVICE, RecordType::A, timeout);
    assert!(answer.is_none(), "no query is answered before all clusters are synced");
    assert!(server.process.terminate(DEADLINE).success());
}

/// Resolvers cache answers. Therefore, the server answers nothing until the wait is over, and correctly from
/// then on.
#[test]
#[ignore = "needs dig: run `make test`"]
fn no_query_is_answered_before_the_default_wait_has_passed() {
    let start = Instant::now();
    let server = DemoServer::spawn(demo_with_default_wait("    namespaces: [other]"), &[]);
    wait_for("the other clusters are synced", DEADLINE, || server.readyz_is("503", "cluster-4: not synced"));
    let missing = format!("x.other.{ZONE}");
    let (external, internal) = (loopback(server.ports.external), loopback(server.ports.internal));
    let mut unanswered = 0;
    let first = loop {
        let answer = send_query_within(external, SERVICE, RecordType::A, SHORT_TIMEOUT);
        let failure = send_query_within(internal, &missing, RecordType::A, SHORT_TIMEOUT);
        let at = start.elapsed();
        assert!(at < DEFAULT_WAIT + DEADLINE, "no answer after {at:?}: {:?}", server.log());
        if let Some(answer) = &answer {
            let mut want = EXTERNAL.map(str::to_owned).to_vec();
            want.sort();
            assert_eq!(server::addresses(answer), want);
        }
        if let Some(failure) = &failure {
            assert_eq!(failure.metadata.response_code, ResponseCode::ServFail);
        }
        // The sockets may be bound between the two queries, so one answer is enough.
        if answer.is_some() || failure.is_some() {
            break at;
        }
        let readiness = server.readyz_is("503", "cluster-4: not synced");
        assert!(readiness.is_ok() || start.elapsed() >= DEFAULT_WAIT, "{readiness:?}");
        unanswered += 1;
    };
    println!("the first answer after {} ms and {unanswered} queries without an answer", first.as_millis());
    assert!(first >= DEFAULT_WAIT, "answered after {first:?}");
    assert!(unanswered > 100, "only {unanswered} queries were sent before the first answer");
    wait_for("the server is ready", DEADLINE, || server.readyz_is("200", "ok"));
    server.find_log_line(&["WARN", "not synced in time", "cluster-4"]).expect("one warning names the cluster");

    assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
    assert_eq!(outcome(&look_up(&server, &missing)), ("SERVFAIL", &[14][..], 0));
    let others = ["x.my-namespace", "x.third", "y.x.my-namespace"];
    for name in others.map(|name| format!("{name}.{ZONE}")) {
        assert_eq!(outcome(&look_up(&server, &name)), ("NXDOMAIN", &[][..], 1), "{name}");
    }
    for name in [ZONE.to_owned(), format!("my-namespace.{ZONE}"), format!("other.{ZONE}")] {
        assert_eq!(outcome(&look_up(&server, &name)), ("NOERROR", &[][..], 1), "{name}");
    }
    let log = server.log();
    let at = |word: &str| log.iter().position(|line| line.contains(word)).unwrap_or_else(|| panic!("{word}: {log:?}"));
    assert!(at("not synced in time") < at("ready"), "{log:?}");
}
