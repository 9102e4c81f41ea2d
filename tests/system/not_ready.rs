//! The default wait of 30 s for a cluster whose API server cannot be reached.

use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use signpost_testkit::demo::{
    DEADLINE, Demo, DemoServer, EXTERNAL, SERVICE, add_unreachable_cluster, addresses, send_query_within,
};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{loopback, wait_for};

/// Default of `limits.syncWait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(30);
/// Timeout that is sufficient for an answer on loopback, and short enough to notice the first answer quickly.
const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

/// Resolvers cache answers. Therefore, the server answers nothing until the wait is over, and correctly from
/// then on.
#[test]
fn no_query_is_answered_before_the_default_wait_has_passed() {
    let start = Instant::now();
    let demo = Demo::new();
    add_unreachable_cluster(&demo, "    namespaces: [other]");
    let server = DemoServer::spawn(demo, &[]);
    wait_for("the other clusters are synced", DEADLINE, || server.readyz_is("503", "cluster-4: not synced"));
    let missing = format!("x.other.{ZONE}");
    let external = loopback(server.ports.external);
    let internal = loopback(server.ports.internal);
    let mut unanswered = 0;
    let first = loop {
        let answer = send_query_within(external, SERVICE, RecordType::A, SHORT_TIMEOUT);
        let failure = send_query_within(internal, &missing, RecordType::A, SHORT_TIMEOUT);
        let at = start.elapsed();
        assert!(at < DEFAULT_WAIT + DEADLINE, "no answer after {at:?}: {:?}", server.log());
        if let Some(answer) = &answer {
            let mut want = EXTERNAL.map(str::to_owned).to_vec();
            want.sort();
            assert_eq!(addresses(answer), want);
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
    assert_eq!(server.external().query(&missing, "A").expect("an answer").outcome(), ("SERVFAIL", &[14][..], 0));
    let others = ["x.my-namespace", "x.third", "y.x.my-namespace"];
    for name in others.map(|name| format!("{name}.{ZONE}")) {
        assert_eq!(
            server.external().query(&name, "A").expect("an answer").outcome(),
            ("NXDOMAIN", &[][..], 1),
            "{name}"
        );
    }
    for name in [ZONE.to_owned(), format!("my-namespace.{ZONE}"), format!("other.{ZONE}")] {
        assert_eq!(
            server.external().query(&name, "A").expect("an answer").outcome(),
            ("NOERROR", &[][..], 1),
            "{name}"
        );
    }
    let log = server.log();
    let at = |word: &str| log.iter().position(|line| line.contains(word)).unwrap_or_else(|| panic!("{word}: {log:?}"));
    assert!(at("not synced in time") < at("ready"), "{log:?}");
}
