//! A cluster whose API server cannot be reached: names that only this cluster may have are SERVFAIL for a limited
//! time, all others are answered.

use std::time::Duration;

use hickory_proto::rr::RecordType;
use signpost_testkit::demo::{
    APPLIED, DEADLINE, Demo, DemoServer, EXTERNAL, SERVICE, add_unreachable_cluster, reload, send_query_within,
};
use signpost_testkit::dig::{Reply, sorted_addresses};
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{check_equal, loopback, wait_for};

/// Returns the demo with a fourth cluster whose API server does not exist.
fn demo(settings: &str, sync_wait: &str) -> Demo {
    let demo = Demo::new();
    add_unreachable_cluster(&demo, settings);
    let limits = format!("{}\nlimits: {{syncWait: {sync_wait}}}\n", demo.read_config());
    demo.write_config(&limits);
    demo
}

fn look_up(server: &DemoServer, name: &str) -> Reply {
    server.external().query(name, "A").unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn unknown_names_are_servfail() {
    let server = DemoServer::start(demo("", "1s"), &[]);
    assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
    assert_eq!(server.internal().addresses(SERVICE, "A").map(|a| a.len()), Ok(3));
    let unknown = ["x.my-namespace", "x.other", "a.cluster-4.x.other", "_http._tcp.x.my-namespace"];
    for name in unknown.map(|name| format!("{name}.{ZONE}")) {
        assert_eq!(look_up(&server, &name).outcome(), ("SERVFAIL", &[14][..], 0), "{name}");
    }
    for name in ["other", "my-namespace"].map(|name| format!("{name}.{ZONE}")) {
        assert_eq!(look_up(&server, &name).outcome(), ("NOERROR", &[][..], 1), "{name}");
    }
    server.find_log_line(&["WARN", "not synced in time", "cluster-4"]).expect("one warning names the cluster");
    assert_eq!(server.metric(r#"signpost_cluster_synced{cluster="cluster-4"}"#), 0.0);
    let (_, status) = server.admin("/status").expect("the admin server answers");
    assert!(status.contains("cannot read EndpointSlices, HorizontalPodAutoscalers, Services: "), "{status}");
    wait_for("the failure is counted", DEADLINE, || {
        match server.metric(r#"signpost_source_errors_total{cluster="cluster-4",reason="connect"}"#) {
            n if n >= 1.0 => Ok(()),
            n => Err(n.to_string()),
        }
    });
}

/// A reload adds the cluster, so there were answers before.
#[test]
fn unknown_names_are_nxdomain_if_the_cluster_does_not_sync_in_time() {
    let server = DemoServer::demo();
    let unknown = format!("x.other.{ZONE}");
    assert_eq!(look_up(&server, &unknown).outcome(), ("NXDOMAIN", &[][..], 1));
    add_unreachable_cluster(&server.demo, "");
    reload(&server, APPLIED);
    assert_eq!(look_up(&server, &unknown).outcome(), ("SERVFAIL", &[14][..], 0));
    // Other domains, with the zone's name as a search domain.
    assert_eq!(look_up(&server, &format!("www.example.com.{ZONE}")).outcome(), ("NXDOMAIN", &[][..], 1));
    wait_for("NXDOMAIN", DEADLINE, || check_equal(look_up(&server, &unknown).status.as_str(), "NXDOMAIN"));
    assert_eq!(server.metric(r#"signpost_cluster_absent{cluster="cluster-4"}"#), 1.0);
    server.find_log_line(&["WARN", "still not synced", "cluster-4"]).expect("one warning names the cluster");
    let (_, status) = server.admin("/status").expect("the admin server answers");
    let status: serde_json::Value = serde_json::from_str(&status).expect("the status is JSON");
    assert_eq!(status["clusters"][3]["absent"], true, "{status}");
    reload(&server, APPLIED);
    assert_eq!(look_up(&server, &unknown).outcome(), ("NXDOMAIN", &[][..], 1));
}

#[test]
fn names_are_servfail_only_where_the_missing_cluster_may_export() {
    let server = DemoServer::start(demo("    namespaces: [other]", "1s"), &[]);
    assert_eq!(look_up(&server, &format!("x.other.{ZONE}")).outcome(), ("SERVFAIL", &[14][..], 0));
    assert_eq!(look_up(&server, &format!("x.my-namespace.{ZONE}")).outcome(), ("NXDOMAIN", &[][..], 1));
    assert_eq!(look_up(&server, &format!("x.third.{ZONE}")).outcome(), ("NXDOMAIN", &[][..], 1));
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
