//! Tests of the Kubernetes source against a scripted API server that can return any response. Each published
//! state must have existed in the API server at some time.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::json;
use signpost::source::kube::{self, Identities, Timing};
use signpost::source::status::{ErrorReason, SkipReason};
use signpost_core::model::Label;
use signpost_core::settings::{self, ClusterSource, Namespaces};
use signpost_testkit::scripted_api::{
    ApiRequest, Bookmarks, ObjectKind, ScriptedApi, ScriptedFault, WATCH_DURATION, bookmark_line, event_line,
    status_body,
};

use crate::test_source::*;

#[tokio::test]
async fn changes_after_the_list_are_watched() {
    let (api, mut source) = start_synced().await;
    api.put(SERVICE, service("web", "192.0.2.9"));
    api.put(SLICE, slice("web-2", "10.1.0.2"));
    source.wait_until_current().await;
    assert_eq!(source.ip("web").unwrap(), "192.0.2.9");
    api.delete(SERVICE, "ns", "web");
    api.delete(SLICE, "ns", "web-1");
    source.wait_until_current().await;
    // Each watch ends with a bookmark.
    let watches = api.request_count(ApiRequest::Watch(SERVICE));
    source
        .wait_until("three more watches start", |s| s.api.request_count(ApiRequest::Watch(SERVICE)) > watches + 3)
        .await;
    api.put(SERVICE, service("late", "192.0.2.7"));
    source.wait_until_current().await;
    assert_eq!(api.request_count(ApiRequest::List(SERVICE)), 1, "bookmarks make new lists unnecessary");
    assert!(ErrorReason::ALL.iter().all(|&reason| source.status.errors(reason) == 0));
    assert!(source.status.last_contact().is_some() && source.status.watch_restarts() >= 3);
    source.stop().await;
}

/// API servers behave like this if etcd only sends progress notifications every ten minutes.
#[tokio::test]
async fn a_kind_without_changes_is_not_listed_again() {
    let api = start_api().await;
    let timing = Timing { watch_timeout: WATCH_DURATION, ..timing() };
    let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
    source.wait_until_current().await;
    api.set_bookmarks(Bookmarks::IfNewer);
    // First without any changes in the cluster, then with changes of another kind.
    for has_changes in [false, true] {
        let before = api.request_count(ApiRequest::Version(SERVICE));
        for number in 1..=6 {
            if has_changes {
                api.put(SLICE, slice("web-1", &format!("10.1.0.{number}")));
            }
            let watches = api.request_count(ApiRequest::Watch(SERVICE));
            source
                .wait_until("another watch starts", |s| s.api.request_count(ApiRequest::Watch(SERVICE)) > watches)
                .await;
        }
        assert!(api.request_count(ApiRequest::Version(SERVICE)) >= before + 2, "{:?}", api.requests());
        assert_eq!(api.request_count(ApiRequest::List(SERVICE)), 1, "{:?}", api.requests());
    }
    assert!(ErrorReason::ALL.iter().all(|&reason| source.status.errors(reason) == 0));
    api.put(SERVICE, service("web", "192.0.2.9"));
    source.wait_until_current().await;
    assert_eq!(source.lists[&SERVICE], 1);

    // A server that withholds events is detected.
    api.set_bookmarks(Bookmarks::Never);
    api.put(SERVICE, service("web", "192.0.2.10"));
    source.wait_until("another list is published", |s| s.lists[&SERVICE] >= 2).await;
    source.wait_until_current().await;
    assert!(source.status.errors(ErrorReason::Silent) >= 1);
    source.stop().await;

    // A list also follows if the current version cannot be read, or is older.
    api.set_bookmarks(Bookmarks::IfNewer);
    for (fault, reason) in [
        (ScriptedFault::Status(403, "", status_body(403, "no")), ErrorReason::Silent),
        (ScriptedFault::Body("{}".to_owned()), ErrorReason::Silent),
        (
            ScriptedFault::ModifiedBody(|body| body.replace("resourceVersion\":\"1", "resourceVersion\":\"")),
            ErrorReason::TimeTravel,
        ),
    ] {
        api.add_fault(ApiRequest::Version(SERVICE), fault.clone());
        let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
        source.wait_until("another list is published", |s| s.lists.get(&SERVICE) >= Some(&2)).await;
        assert!(source.status.errors(reason) >= 1, "{fault:?}");
        source.stop().await;
    }
}

#[tokio::test]
async fn a_service_that_is_no_longer_exported_is_removed() {
    let (api, mut source) = start_synced().await;
    let mut internal = service("web", "192.0.2.1");
    internal["spec"]["type"] = json!("ClusterIP");
    api.put(SERVICE, internal);
    source.wait_until("web is removed", |s| s.ip("web").is_none()).await;
    let unexported = |source: &TestSource| -> Vec<String> {
        source.status.conditions().unexported_services().map(ToString::to_string).collect()
    };
    assert_eq!(unexported(&source), ["ns/web"]);
    source.relist.notify_one();
    source.wait_until("a list is published", |s| s.lists[&SERVICE] >= 2).await;
    assert_eq!(unexported(&source), ["ns/web"]);
    api.put(SERVICE, service("web", "192.0.2.1"));
    source.wait_until("web is published again", |s| s.ip("web").is_some()).await;
    assert_eq!(unexported(&source), Vec::<String>::new());
}

/// Checks a failing list before the first success, when nothing may be published, and after it, when the last
/// objects must stay.
async fn check_failing_list(fault: ScriptedFault, reason: ErrorReason) {
    let api = start_api().await;
    for _ in 0..2 {
        api.add_fault(ApiRequest::List(SERVICE), fault.clone());
    }
    let mut source = TestSource::start(&api).await;
    source.wait_until("both errors are counted", |s| s.status.errors(reason) >= 2).await;
    source.wait_until_current().await;
    assert_eq!(source.status.errors(reason), 2, "{fault:?}");

    api.add_fault(ApiRequest::List(SERVICE), fault.clone());
    source.relist.notify_one();
    source.wait_until("the error of the next list is counted", |s| s.status.errors(reason) >= 3).await;
    assert!(source.is_current(), "the objects stay after {fault:?}");
    // The watch continues, and another list follows.
    api.put(SERVICE, service("web", "192.0.2.8"));
    source.wait_until_current().await;
    source.wait_until("a list succeeds", |s| s.lists[&SERVICE] >= 2).await;
    assert!(source.is_current());
    source.stop().await;
}

#[tokio::test]
async fn a_list_with_an_error_status_is_repeated() {
    for (code, headers, reason) in [
        (401, "", ErrorReason::Unauthorized),
        (403, "", ErrorReason::Forbidden),
        (404, "", ErrorReason::NotFound),
        (410, "", ErrorReason::Gone),
        (429, "", ErrorReason::Throttled),
        (500, "", ErrorReason::Server),
        (503, "", ErrorReason::Server),
        (302, "Location: /elsewhere\r\n", ErrorReason::Status),
        (204, "", ErrorReason::Status),
    ] {
        let body = if code == 204 { String::new() } else { status_body(code, "no") };
        check_failing_list(ScriptedFault::Status(code, headers, body), reason).await;
    }
}

#[tokio::test]
async fn a_truncated_list_is_repeated() {
    for fraction in [0.0, 0.5, 0.99] {
        check_failing_list(ScriptedFault::TruncatedLength(fraction), ErrorReason::Connect).await;
        check_failing_list(ScriptedFault::TruncatedChunks(fraction), ErrorReason::Connect).await;
        // The response seems complete to HTTP, but the JSON text is not.
        check_failing_list(ScriptedFault::TruncatedClose(fraction), ErrorReason::Protocol).await;
    }
}

#[tokio::test]
async fn an_invalid_list_is_repeated() {
    for body in [
        "",
        "<html>It works!</html>",
        "{}",
        r#"{"kind":"Status","apiVersion":"v1","status":"Success"}"#,
        r#"{"kind":"ServiceList","apiVersion":"v1","items":[]}"#,
        r#"{"kind":"ServiceList","apiVersion":"v1","metadata":{},"items":[]}"#,
        r#"{"kind":"ServiceList","apiVersion":"v1","metadata":{"resourceVersion":"5000"},"items":[{"metadata":}]}"#,
        r#"{"kind":"PodList","apiVersion":"v1","metadata":{"resourceVersion":"5000"},"items":[]}"#,
        r#"{"kind":"ServiceList","apiVersion":"v2","metadata":{"resourceVersion":"5000"},"items":[]}"#,
    ] {
        check_failing_list(ScriptedFault::Body(body.to_owned()), ErrorReason::Protocol).await;
    }
    check_failing_list(
        ScriptedFault::ModifiedBody(|body| body.replacen("ServiceList", "EndpointSliceList", 1)),
        ErrorReason::Protocol,
    )
    .await;
}

#[tokio::test]
async fn a_list_that_takes_too_long_is_aborted() {
    let slow = Duration::from_millis(20);
    let mut timing = timing();
    timing.read_timeout = Duration::from_millis(700);
    timing.list_timeout = Duration::from_millis(900);
    for fault in [ScriptedFault::NoResponse, ScriptedFault::SlowBody(slow)] {
        let api = start_api().await;
        api.add_fault(ApiRequest::List(SERVICE), fault);
        let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
        source.wait_until("a timeout is counted", |s| s.status.errors(ErrorReason::Timeout) >= 1).await;
        source.wait_until_current().await;
    }
}

#[tokio::test]
async fn an_empty_list_removes_all_objects() {
    let (api, mut source) = start_synced().await;
    api.add_fault(ApiRequest::Watch(SERVICE), ScriptedFault::NoResponse);
    api.delete(SERVICE, "ns", "web");
    api.delete(SERVICE, "ns", "mail");
    source.relist.notify_one();
    source.wait_until("all Services are removed", |s| s.objects[&SERVICE].is_empty()).await;
    assert!(!source.objects[&SLICE].is_empty());

    let api = ScriptedApi::start().await;
    let mut source = TestSource::start(&api).await;
    source.wait_until("an empty cluster is synced", TestSource::is_synced).await;
}

#[tokio::test]
async fn all_pages_of_a_list_are_published_together() {
    let api = ScriptedApi::start().await;
    for i in 0..11 {
        api.put(SERVICE, service(&format!("s{i}"), "192.0.2.1"));
    }
    // Lists of Services have pages of twice this size.
    let timing = Timing { page_size: 2, ..timing() };
    let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
    source.wait_until_current().await;
    assert_eq!((api.request_count(ApiRequest::List(SERVICE)), source.lists[&SERVICE]), (3, 1));
    source.stop().await;

    // An expired continue token leads to a new list without pages.
    api.add_fault(
        ApiRequest::List(SERVICE),
        ScriptedFault::ModifiedBody(|body| body.replacen("\"continue\":\"1", "\"continue\":\"0", 1)),
    );
    api.compact();
    let before = api.request_count(ApiRequest::List(SERVICE));
    let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
    source.wait_until_current().await;
    assert_eq!(source.status.errors(ErrorReason::Gone), 1);
    assert_eq!(source.lists[&SERVICE], 1);
    let new_requests: Vec<_> =
        api.requests().into_iter().filter(|r| r.0 == ApiRequest::List(SERVICE)).skip(before).collect();
    assert_eq!(new_requests.len(), 3, "{new_requests:?}");
    assert!(!new_requests[2].1.contains("limit"), "{new_requests:?}");
    source.stop().await;

    // Pages with different versions are not a consistent list.
    api.add_fault(
        ApiRequest::List(SERVICE),
        ScriptedFault::ModifiedBody(|body| body.replacen("\"resourceVersion\":\"", "\"resourceVersion\":\"9", 1)),
    );
    let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
    source.wait_until_current().await;
    assert_eq!(source.status.errors(ErrorReason::Protocol), 1);
}

#[tokio::test]
async fn a_watch_is_resumed_after_a_temporary_error() {
    let new = || event_line("ADDED", &with_version(service("new", "192.0.2.50"), 1010));
    for (fault, reason) in [
        (ScriptedFault::Status(401, "", status_body(401, "no")), ErrorReason::Unauthorized),
        (ScriptedFault::Status(403, "", status_body(403, "no")), ErrorReason::Forbidden),
        (ScriptedFault::Status(429, "", status_body(429, "no")), ErrorReason::Throttled),
        (ScriptedFault::Status(500, "", status_body(500, "no")), ErrorReason::Server),
        (ScriptedFault::Status(503, "", "<html>".to_owned()), ErrorReason::Server),
        (ScriptedFault::NoResponse, ErrorReason::Timeout),
        (ScriptedFault::WatchThenClose(vec![bookmark_line(1003)]), ErrorReason::Connect),
        (ScriptedFault::WatchThenHang(vec![bookmark_line(1003)]), ErrorReason::Timeout),
    ] {
        let (api, mut source) = start_synced().await;
        api.add_fault(ApiRequest::Watch(SERVICE), fault.clone());
        source.wait_until("the error is counted", |s| s.status.errors(reason) >= 1).await;
        api.put(SERVICE, service("web", "192.0.2.44"));
        source.wait_until_current().await;
        assert_eq!(source.lists[&SERVICE], 1, "resumed without a list after {fault:?}");
        source.stop().await;
    }
    // Events before the end of the connection are processed once.
    let (api, mut source) = start_synced().await;
    api.add_fault(ApiRequest::Watch(SERVICE), ScriptedFault::WatchThenClose(vec![new()]));
    source.check_states = false;
    source.wait_until("the event is published", |s| s.ip("new").is_some()).await;
    source
        .wait_until("the next watch starts after the event", |s| {
            s.api.requests().iter().any(|r| r.1.contains("resourceVersion=1010"))
        })
        .await;
}

#[tokio::test]
async fn a_watch_that_cannot_be_resumed_leads_to_a_list() {
    let expired = || event_line("ERROR", &serde_json::from_str(&status_body(410, "too old")).unwrap());
    let server_error = || event_line("ERROR", &serde_json::from_str(&status_body(500, "etcd")).unwrap());
    for (fault, reason) in [
        (ScriptedFault::Status(410, "", status_body(410, "too old")), ErrorReason::Gone),
        (ScriptedFault::Status(404, "", status_body(404, "no such thing")), ErrorReason::NotFound),
        (ScriptedFault::Status(400, "", status_body(400, "bad version")), ErrorReason::Status),
        (ScriptedFault::Watch(vec![expired()]), ErrorReason::Gone),
        (ScriptedFault::Watch(vec![bookmark_line(1003), expired()]), ErrorReason::Gone),
        (ScriptedFault::Watch(vec![server_error()]), ErrorReason::Server),
        (ScriptedFault::Watch(vec![]), ErrorReason::Silent),
        (ScriptedFault::WatchThenClose(vec![]), ErrorReason::Connect),
        (ScriptedFault::WatchThenHang(vec![]), ErrorReason::Timeout),
        (ScriptedFault::Watch(vec!["junk\n".to_owned()]), ErrorReason::Protocol),
        (ScriptedFault::Watch(vec![event_line("ADDED", &service("unversioned", "192.0.2.3"))]), ErrorReason::Protocol),
        (
            ScriptedFault::Watch(vec![event_line("DELETED", &json!({"metadata": {"resourceVersion": "1005"}}))]),
            ErrorReason::Protocol,
        ),
        (
            ScriptedFault::Watch(vec![event_line("ADDED", &with_version(service("old", "192.0.2.3"), 5))]),
            ErrorReason::TimeTravel,
        ),
        (ScriptedFault::Watch(vec![bookmark_line(7)]), ErrorReason::TimeTravel),
    ] {
        let (api, mut source) = start_synced().await;
        api.add_fault(ApiRequest::Watch(SERVICE), fault.clone());
        source.wait_until("the error is counted", |s| s.status.errors(reason) >= 1).await;
        source.wait_until("another list is published", |s| s.lists[&SERVICE] == 2).await;
        assert_eq!(source.lists[&SLICE], 1, "the other kind is not listed again after {fault:?}");
        api.put(SERVICE, service("web", "192.0.2.44"));
        source.wait_until_current().await;
        source.stop().await;
    }
}

/// API servers end the watch of a client that lags for a moment.
#[tokio::test]
async fn a_watch_that_ends_after_changes_is_resumed_at_once() {
    let api = start_api().await;
    // The test would time out if the source waited for this interval.
    let timing = Timing { min_watch_interval: 10 * TIMEOUT, ..timing() };
    for number in 1..=5 {
        let address = format!("192.0.2.{number}");
        let event = event_line("MODIFIED", &with_version(service("web", &address), 1010 + number));
        api.add_fault(ApiRequest::Watch(SERVICE), ScriptedFault::Watch(vec![event]));
    }
    let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
    source.check_states = false;
    source.wait_until("the last event is published", |s| s.ip("web").is_some_and(|ip| ip == "192.0.2.5")).await;
    assert_eq!(source.lists[&SERVICE], 1, "no list was needed");
    source.stop().await;
}

#[tokio::test]
async fn events_can_arrive_in_small_chunks() {
    let (api, mut source) = start_synced().await;
    let text = event_line("ADDED", &with_version(service("new", "192.0.2.50"), 1010)) + &bookmark_line(1011);
    let chunks = text.as_bytes().chunks(7).map(|chunk| String::from_utf8(chunk.to_vec()).unwrap()).collect();
    source.check_states = false;
    api.add_fault(ApiRequest::Watch(SERVICE), ScriptedFault::Watch(chunks));
    source.wait_until("the event is published", |s| s.ip("new").is_some()).await;
    source
        .wait_until("the next watch starts after the bookmark", |s| {
            s.api.requests().iter().any(|r| r.1.contains("resourceVersion=1011"))
        })
        .await;
}

#[tokio::test]
async fn an_expired_version_leads_to_a_list() {
    let log = LogBuffer::default();
    let sink = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || sink.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    let (api, mut source) = start_synced().await;
    api.compact();
    api.set_running(false);
    api.put(SERVICE, service("web", "192.0.2.77"));
    api.delete(SERVICE, "ns", "mail");
    api.compact();
    api.set_running(true);
    source.wait_until_current().await;
    source.wait_until("the kind is listed again", |s| s.lists[&SERVICE] >= 2).await;
    // Expired versions are normal, so they are no warnings.
    let log = log.text();
    let expired: Vec<&str> = log.lines().filter(|line| line.contains("reason=\"gone\"")).collect();
    assert!(!expired.is_empty() && expired.iter().all(|line| line.contains(" INFO ")), "{log}");
}

/// Log output of the test's thread.
#[derive(Clone, Default)]
struct LogBuffer(Arc<Mutex<Vec<u8>>>);

impl LogBuffer {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

impl io::Write for LogBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn objects_stay_during_an_outage() {
    let (api, mut source) = start_synced().await;
    api.set_running(false);
    source.wait_until("connection errors are counted", |s| s.status.errors(ErrorReason::Connect) >= 4).await;
    assert!(source.is_current(), "the objects stay");
    let has_errors = |source: &TestSource| source.status.conditions().errors().next().is_some();
    assert!(has_errors(&source), "the status shows the outage");
    api.put(SERVICE, service("web", "192.0.2.77"));
    api.delete(SERVICE, "ns", "mail");
    api.set_running(true);
    source.wait_until_current().await;
    source.wait_until("the status shows no error", |s| !has_errors(s)).await;
}

#[tokio::test]
async fn a_server_may_be_down_at_the_start() {
    let api = start_api().await;
    api.set_running(false);
    let mut source = TestSource::start(&api).await;
    source.wait_until("several attempts fail", |s| s.status.errors(ErrorReason::Connect) >= 3).await;
    assert!(source.objects.is_empty());
    api.set_running(true);
    source.wait_until_current().await;
}

#[tokio::test]
async fn an_unresponsive_server_is_detected() {
    let (api, mut source) = start_synced().await;
    api.set_frozen(true);
    let start = Instant::now();
    source.wait_until("a timeout is counted", |s| s.status.errors(ErrorReason::Timeout) >= 1).await;
    assert!(start.elapsed() < TIMEOUT / 2, "the source detects the outage before the end of a watch");
    assert!(source.is_current(), "the objects stay");
    api.put(SERVICE, service("web", "192.0.2.77"));
    api.delete(SERVICE, "ns", "mail");
    api.set_frozen(false);
    source.wait_until_current().await;
}

#[tokio::test]
async fn retry_after_is_respected() {
    let api = start_api().await;
    api.add_fault(
        ApiRequest::List(SERVICE),
        ScriptedFault::Status(429, "Retry-After: 1\r\n", status_body(429, "slow down")),
    );
    let start = Instant::now();
    let mut source = TestSource::start(&api).await;
    source.wait_until_current().await;
    assert!(start.elapsed() >= Duration::from_secs(1), "{:?}", start.elapsed());
    assert_eq!(api.request_count(ApiRequest::List(SERVICE)), 2, "no attempt before Retry-After has passed");
}

#[tokio::test]
async fn older_lists_are_ignored_until_they_repeat() {
    let (api, mut source) = start_synced().await;
    // A lagging API server returns two older lists.
    for _ in 0..2 {
        api.add_fault(
            ApiRequest::List(SERVICE),
            ScriptedFault::Body(
                r#"{"kind":"ServiceList","apiVersion":"v1","metadata":{"resourceVersion":"999"},"items":[]}"#.into(),
            ),
        );
    }
    source.relist.notify_one();
    source.wait_until("two older lists are rejected", |s| s.status.errors(ErrorReason::TimeTravel) >= 2).await;
    source.wait_until("a current list is published", |s| s.lists[&SERVICE] >= 2).await;
    assert!(source.is_current());

    // A restored backup returns older lists permanently.
    api.restore(500, SERVICE, vec![with_version(service("web", "192.0.2.33"), 400)]);
    source.relist.notify_one();
    source.wait_until_current().await;
    assert_eq!(source.ip("web").unwrap(), "192.0.2.33");
    assert!(source.status.errors(ErrorReason::TimeTravel) >= 4);
    api.put(SERVICE, service("web", "192.0.2.34"));
    source.wait_until_current().await;
}

#[tokio::test]
async fn data_of_another_cluster_is_ignored_until_a_restart() {
    let (api, mut source) = start_synced().await;
    let before = source.objects.clone();
    api.set_uid("uid-2");
    api.put(SERVICE, service("web", "203.0.113.66"));
    api.put(SERVICE, service("foreign", "203.0.113.67"));
    // The open watch belongs to the previous cluster, so the test closes it.
    api.set_running(false);
    api.set_running(true);
    source.wait_until("the other cluster is detected", |s| s.status.errors(ErrorReason::Identity) >= 3).await;
    source.check_states = false;
    source.relist.notify_one();
    let errors = source.status.errors(ErrorReason::Identity);
    source.wait_until("further attempts fail", |s| s.status.errors(ErrorReason::Identity) >= errors + 3).await;
    assert!(source.lists.values().all(|&lists| lists == 1), "no data of the other cluster is published");
    assert_eq!(source.objects[&SLICE], before[&SLICE]);
    source.stop().await;
    // A restart accepts the other cluster.
    let mut source = TestSource::start(&api).await;
    source.wait_until_current().await;
    assert!(source.ip("foreign").is_some());
}

#[tokio::test]
async fn a_second_name_for_a_cluster_is_rejected() {
    let api = start_api().await;
    let identities = Arc::<Identities>::default();
    let mut first = TestSource::start_with(&api, timing(), Arc::clone(&identities), |_| {}).await;
    first.wait_until_current().await;
    let file = kubeconfig(&api.kubeconfig("good"));
    let mut second = TestSource::start_from(&api, timing(), identities, |_| {}, file, "c2", 1).await;
    second.wait_until("the error is counted", |s| s.status.errors(ErrorReason::Identity) >= 3).await;
    assert!(second.objects.is_empty());
    first.stop().await;
    second.wait_until_current().await;
}

#[tokio::test]
async fn the_permission_to_read_the_identity_is_optional() {
    let api = start_api().await;
    for _ in 0..50 {
        api.add_fault(ApiRequest::Uid, ScriptedFault::Status(403, "", status_body(403, "no")));
    }
    let mut source = TestSource::start(&api).await;
    source.wait_until_current().await;
    assert!(source.status.errors(ErrorReason::Forbidden) >= 1);
    assert_eq!(source.lists[&SERVICE], 1);
}

#[tokio::test]
async fn a_few_namespaces_are_watched_separately() {
    let api = start_api().await;
    let mut other = service("other", "192.0.2.60");
    other["metadata"]["namespace"] = json!("two");
    api.put(SERVICE, other.clone());
    other["metadata"]["namespace"] = json!("hidden");
    api.put(SERVICE, other.clone());
    api.forbid_cluster_scope();
    let change = |config: &mut settings::ClusterConfig| {
        config.namespaces = Namespaces::Only(["ns", "two"].map(|n| Label::parse(n).unwrap()).to_vec());
    };
    // Nothing is published while one of the namespaces cannot be listed.
    api.add_fault(ApiRequest::List(SERVICE), ScriptedFault::TruncatedLength(0.0));
    let mut source = TestSource::start_with(&api, timing(), Arc::default(), change).await;
    source.wait_until_current().await;
    assert_eq!((source.objects[&SERVICE].len(), source.lists[&SERVICE]), (3, 1));
    // Both namespaces are watched.
    other["metadata"]["namespace"] = json!("two");
    other["status"]["loadBalancer"]["ingress"][0]["ip"] = json!("192.0.2.61");
    api.put(SERVICE, other);
    api.put(SERVICE, service("web", "192.0.2.62"));
    source.wait_until_current().await;
    assert_eq!(source.ip("other").unwrap(), "192.0.2.61");
}

#[tokio::test]
async fn many_namespaces_are_watched_together() {
    let api = start_api().await;
    let mut hidden = service("hidden", "192.0.2.60");
    hidden["metadata"]["namespace"] = json!("hidden");
    api.put(SERVICE, hidden);
    let change = |config: &mut settings::ClusterConfig| {
        let mut names: Vec<_> = (0..16).map(|i| Label::parse(&format!("n{i:02}")).unwrap()).collect();
        names.push(Label::parse("ns").unwrap());
        config.namespaces = Namespaces::Only(names);
    };
    let mut source = TestSource::start_with(&api, timing(), Arc::default(), change).await;
    source.wait_until_current().await;
    assert_eq!((source.objects[&SERVICE].len(), api.request_count(ApiRequest::List(SERVICE))), (2, 1));
}

#[tokio::test]
async fn an_invalid_object_does_not_affect_others() {
    let api = start_api().await;
    let mut bad = service("bad", "192.0.2.3");
    bad["spec"]["ports"] = json!("eighty");
    api.put(SERVICE, bad.clone());
    let mut source = TestSource::start(&api).await;
    source.check_states = false;
    source.wait_until("the valid objects are published", |s| s.ip("web").is_some() && s.ip("mail").is_some()).await;
    assert!(source.ip("bad").is_none());
    assert_eq!(source.status.skipped(SkipReason::Type), 1);
    assert_eq!(source.status.conditions().invalid().count(), 1);

    // The object becomes valid and then invalid again. Its last valid state remains after an event and a list.
    api.put(SERVICE, service("bad", "192.0.2.3"));
    source.wait_until("the repaired object is published", |s| s.ip("bad").is_some()).await;
    assert_eq!(source.status.conditions().invalid().count(), 0);
    bad["metadata"]["annotations"] = json!({"changed": "yes"});
    api.put(SERVICE, bad);
    source.wait_until("the problem is counted", |s| s.status.skipped(SkipReason::Type) >= 2).await;
    source.relist.notify_one();
    source.wait_until("a list succeeds", |s| s.lists[&SERVICE] >= 2).await;
    assert_eq!(source.ip("bad").unwrap(), "192.0.2.3");
    api.delete(SERVICE, "ns", "bad");
    source.wait_until("the object is removed", |s| s.ip("bad").is_none()).await;
    assert!(source.ip("web").is_some());
    assert_eq!(ErrorReason::ALL.iter().map(|&r| source.status.errors(r)).sum::<u64>(), 0);
}

#[tokio::test]
async fn a_list_above_the_object_limit_is_published_in_part() {
    let api = ScriptedApi::start().await;
    for i in 0..50 {
        api.put(SERVICE, service(&format!("s{i}"), "192.0.2.1"));
    }
    let mut source = TestSource::start(&api).await;
    source.check_states = false;
    // The index applies the limit of 20 objects. The source only prevents that a list fills the memory.
    source.wait_until("the list is published", |s| s.objects.get(&SERVICE).is_some_and(|all| all.len() == 40)).await;
    assert_eq!(ErrorReason::ALL.iter().map(|&r| source.status.errors(r)).sum::<u64>(), 0);
}

#[tokio::test]
async fn lists_are_repeated_regularly() {
    let api = start_api().await;
    let timing = Timing { relist_interval: Duration::from_millis(200), ..timing() };
    let mut source = TestSource::start_with(&api, timing, Arc::default(), |_| {}).await;
    source.wait_until("three lists are published", |s| s.lists.get(&SERVICE) >= Some(&3)).await;
    assert!(source.status.relists() >= 2 && source.is_current());
}

#[tokio::test]
async fn rejected_credentials_are_loaded_again() {
    let api = start_api().await;
    let file = kubeconfig(&api.kubeconfig("expired"));
    let path = file.path().to_owned();
    let mut source = TestSource::start_from(&api, timing(), Arc::default(), |_| {}, file, "c1", 0).await;
    source.wait_until("the error is counted", |s| s.status.errors(ErrorReason::Unauthorized) >= 2).await;
    assert!(source.objects.is_empty());
    // The file is incomplete, so the earlier credentials stay in use.
    std::fs::write(&path, "clusters: [").unwrap();
    let errors = source.status.errors(ErrorReason::Unauthorized);
    source.wait_until("further errors are counted", |s| s.status.errors(ErrorReason::Unauthorized) >= errors + 2).await;
    std::fs::write(&path, api.kubeconfig("good")).unwrap();
    source.wait_until_current().await;
}

#[tokio::test]
async fn a_slow_publisher_does_not_interrupt_the_watch() {
    let (api, mut source) = start_synced().await;
    for i in 0..200 {
        api.put(SERVICE, service("web", &format!("192.0.2.{}", i % 250 + 1)));
    }
    // No updates are processed for longer than the longest watch.
    tokio::time::sleep(timing().read_timeout + Duration::from_millis(500)).await;
    api.put(SERVICE, service("web", "192.0.2.254"));
    source.wait_until_current().await;
    assert_eq!(source.lists[&SERVICE], 1);
    source.stop().await;
}

#[tokio::test]
async fn kubeconfig_errors_name_the_file_and_the_problem() {
    let api = start_api().await;
    let good = api.kubeconfig("secret-token");
    let plugin = good.replace(
        "token: 'secret-token'",
        "exec: {apiVersion: client.authentication.k8s.io/v1, command: /bin/false, interactiveMode: Never}",
    );
    for (text, context, parts) in [
        (
            "users: [{name: u, user: {token: 'secret-token'}}]\nclusters: [",
            None,
            vec!["not a valid kubeconfig", "line 2"],
        ),
        ("just a text", None, vec!["not a valid kubeconfig"]),
        ("", None, vec!["no current-context"]),
        (&good, Some("nope"), vec!["no context \"nope\"", "available: c"]),
        (
            &good.replace("users: [{name: u", "users: [{name: v"),
            None,
            vec!["context \"c\"", "user \"u\" does not exist"],
        ),
        (&good.replace("cluster: k", "cluster: l"), None, vec!["context \"c\"", "cluster"]),
        (
            &good.replace("server:", "certificate-authority: /nowhere/ca.crt, server:"),
            None,
            vec!["context \"c\"", "/nowhere/ca.crt"],
        ),
        (
            &good.replace("server:", "certificate-authority-data: '!', server:"),
            None,
            vec!["context \"c\"", "certificate"],
        ),
        (
            &good.replace("token:", "client-certificate: /nowhere/client.crt, token:"),
            None,
            vec!["context \"c\"", "client"],
        ),
        (
            &good.replace("token: 'secret-token'", "tokenFile: /nowhere/token"),
            None,
            vec!["context \"c\"", "/nowhere/token"],
        ),
        (&good.replace("server:", "proxy-url: 'gopher://x', server:"), None, vec!["context \"c\"", "gopher"]),
    ] {
        let file = kubeconfig(text);
        let mut config = cluster("c1", &file);
        config.source = ClusterSource::Kubeconfig { file: file.path().to_owned(), context: context.map(str::to_owned) };
        let Err(error) = kube::prepare(&config).await else { panic!("{text}") };
        let error = error.to_string();
        let path = file.path().display().to_string();
        for part in parts.into_iter().chain(["cluster c1", &path]) {
            assert!(error.contains(part), "{part:?} is missing in: {error}");
        }
        assert!(!error.contains('\n') && !error.contains("secret"), "{error}");
    }

    let file = kubeconfig("");
    let mut config = cluster("c1", &file);
    config.source = ClusterSource::Kubeconfig { file: "/nowhere/kubeconfig".into(), context: None };
    let Err(error) = kube::prepare(&config).await else { panic!() };
    assert!(error.to_string().contains("/nowhere/kubeconfig: cannot be read (No such file"), "{error}");

    // A plugin runs later, so its failure is not an error here.
    assert!(kube::prepare(&cluster("c1", &kubeconfig(&plugin))).await.is_ok());
    config.source = ClusterSource::Manifests { directory: "/nowhere".into() };
    assert!(kube::prepare(&config).await.is_err());
}

#[tokio::test]
async fn a_failed_credential_plugin_runs_again() {
    let api = start_api().await;
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    let command = format!(
        "exec: {{apiVersion: client.authentication.k8s.io/v1, command: /bin/cat, args: ['{}'], interactiveMode: Never}}",
        token.display()
    );
    let file = kubeconfig(&api.kubeconfig("good").replace("token: 'good'", &command));
    let mut source = TestSource::start_from(&api, timing(), Arc::default(), |_| {}, file, "c1", 0).await;
    source.wait_until("the plugin's error is counted", |s| s.status.errors(ErrorReason::Credentials) >= 2).await;
    std::fs::write(
        &token,
        r#"{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{"token":"good"}}"#,
    )
    .unwrap();
    source.wait_until_current().await;
}

#[tokio::test]
async fn a_missing_kind_is_listed_once_it_is_installed() {
    let api = start_api().await;
    let mut source = TestSource::start(&api).await;
    source.wait_until("the cluster is synced without the kind", TestSource::is_synced).await;
    source.wait_until("the kind is reported as missing", |s| s.status.is_missing(ObjectKind::ServiceLoad)).await;
    let before = api.request_count(ApiRequest::List(ObjectKind::ServiceLoad));
    source
        .wait_until("further lists are attempted", |s| {
            s.api.request_count(ApiRequest::List(ObjectKind::ServiceLoad)) > before + 2
        })
        .await;
    assert!(
        ErrorReason::ALL.iter().all(|&reason| source.status.errors(reason) == 0),
        "a missing optional kind is no error"
    );
    assert_eq!(source.lists[&ObjectKind::ServiceLoad], 1, "the empty list is published once");

    let load = |part: f64| json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": {"load": part}});
    api.put(ObjectKind::ServiceLoad, load(0.9));
    api.set_installed(ObjectKind::ServiceLoad, true);
    let has_loads = |s: &TestSource, count: usize| {
        s.objects.get(&ObjectKind::ServiceLoad).is_some_and(|objects| objects.len() == count)
    };
    source.wait_until("the objects are published", |s| has_loads(s, 1)).await;
    assert!(!source.status.is_missing(ObjectKind::ServiceLoad) && source.status.is_missing(ObjectKind::ClusterLoad));
    api.put(ObjectKind::ServiceLoad, json!({"metadata": {"name": "other", "namespace": "ns"}, "spec": {"load": 7}}));
    source.wait_until("an invalid load is published as unknown", |s| has_loads(s, 2)).await;
    assert_eq!(source.status.skipped(SkipReason::Load), 1);

    // If a kind disappears after its first list, the API server is faulty. Its objects stay in use.
    api.set_installed(ObjectKind::ServiceLoad, false);
    source.relist.notify_one();
    source.wait_until("errors are counted", |s| s.status.errors(ErrorReason::NotFound) > 2).await;
    assert!(has_loads(&source, 2) && !source.status.is_missing(ObjectKind::ServiceLoad));
    api.set_installed(ObjectKind::ServiceLoad, true);
    api.delete(ObjectKind::ServiceLoad, "ns", "other");
    source.wait_until("the deletion is published", |s| has_loads(s, 1)).await;
    source.stop().await;
}

#[tokio::test]
async fn the_permission_to_read_loads_is_optional() {
    let api = start_api().await;
    for _ in 0..3 {
        for kind in [ObjectKind::ServiceLoad, ObjectKind::ClusterLoad] {
            api.add_fault(ApiRequest::List(kind), ScriptedFault::Status(403, "", status_body(403, "no right")));
        }
    }
    let mut source = TestSource::start(&api).await;
    source.wait_until("the cluster is synced", TestSource::is_synced).await;
    source
        .wait_until("further lists are attempted", |s| {
            s.api.request_count(ApiRequest::List(ObjectKind::ClusterLoad)) > 4
        })
        .await;
    assert!(source.status.is_missing(ObjectKind::ClusterLoad));
    assert_eq!(source.status.errors(ErrorReason::Forbidden), 0);
    source.stop().await;
}

/// Zones with the schema `mcs` and the export rule ServiceExport need these kinds.
#[tokio::test]
async fn mcs_kinds_are_listed_once_they_are_installed() {
    let api = start_api().await;
    let mut source = TestSource::start_with(&api, timing(), Arc::default(), |cluster| cluster.mcs = true).await;
    for kind in [ObjectKind::ServiceExport, ObjectKind::ServiceImport] {
        source.wait_until("an empty list is published", |s| s.lists.get(&kind) == Some(&1)).await;
        source.wait_until("the kind is reported as missing", |s| s.status.is_missing(kind)).await;
        assert!(source.objects[&kind].is_empty());
    }
    let named = |name: &str| json!({"metadata": {"name": name, "namespace": "ns"}, "spec": {"ips": ["10.1.2.3"]}});
    for kind in [ObjectKind::ServiceExport, ObjectKind::ServiceImport] {
        api.put(kind, named("web"));
        // The scripted API server only has the older group version.
        api.set_installed(kind, true);
        source.wait_until("the object is listed", |s| s.objects[&kind].len() == 1).await;
        api.put(kind, named("other"));
        source.wait_until("a new object is published", |s| s.objects[&kind].len() == 2).await;
        api.delete(kind, "ns", "web");
        source.wait_until("the deletion is published", |s| s.objects[&kind].len() == 1).await;
        assert!(!source.status.is_missing(kind));
    }
    let mut deleted = named("other");
    deleted["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    api.put(ObjectKind::ServiceExport, deleted);
    source
        .wait_until("an object with a deletionTimestamp is removed", |s| {
            s.objects[&ObjectKind::ServiceExport].is_empty()
        })
        .await;
    assert!(ErrorReason::ALL.iter().all(|&reason| source.status.errors(reason) == 0), "missing kinds are no errors");
    source.stop().await;
}

/// The configuration requires ServiceExports, so missing permissions are an error.
#[tokio::test]
async fn the_permission_to_read_exports_is_required() {
    let api = start_api().await;
    api.set_installed(ObjectKind::ServiceExport, true);
    for _ in 0..3 {
        api.add_fault(
            ApiRequest::List(ObjectKind::ServiceExport),
            ScriptedFault::Status(403, "", status_body(403, "no right")),
        );
    }
    let change = |cluster: &mut settings::ClusterConfig| cluster.export = settings::ExportRule::ServiceExport;
    let mut source = TestSource::start_with(&api, timing(), Arc::default(), change).await;
    source.wait_until("the errors are counted", |s| s.status.errors(ErrorReason::Forbidden) == 3).await;
    assert!(
        !source.objects.contains_key(&ObjectKind::ServiceExport)
            && !source.status.is_missing(ObjectKind::ServiceExport)
    );
    source
        .wait_until("the kind is listed once it is permitted", |s| s.objects.contains_key(&ObjectKind::ServiceExport))
        .await;
    assert_eq!(
        api.request_count(ApiRequest::List(ObjectKind::ServiceImport)),
        0,
        "ServiceImports are only needed for MCS zones"
    );
    source.stop().await;
}

#[tokio::test]
async fn the_cluster_location_follows_the_node_labels() {
    let api = start_api().await;
    api.add_fault(ApiRequest::Nodes, ScriptedFault::Status(403, "", status_body(403, "no right")));
    api.set_nodes(&[("r1", "a"), ("r2", "c"), ("r1", "b")]);
    let place_by_nodes = |cluster: &mut settings::ClusterConfig| cluster.location_from_nodes = true;
    let mut source = TestSource::start_with(&api, timing(), Arc::default(), place_by_nodes).await;
    let location = |source: &TestSource| {
        let mut clusters = [(*source.config).clone()];
        source.discovered.apply_to(&mut clusters);
        let [cluster] = &clusters;
        let zones = cluster.availability_zones.iter().map(|zone| zone.0.to_string()).collect::<Vec<_>>();
        (cluster.region.as_ref().map(|region| region.0.to_string()), zones)
    };
    let at = |region: &str, zones: &[&str]| (Some(region.to_owned()), zones.iter().map(ToString::to_string).collect());
    source.wait_until("the location is known after an error", |s| location(s) == at("r1", &["a", "b", "c"])).await;
    api.set_nodes(&[("r2", "c")]);
    source.wait_until("the location changes", |s| location(s) == at("r2", &["c"])).await;
    api.add_fault(ApiRequest::Nodes, ScriptedFault::Body("{}".to_owned()));
    let before = api.request_count(ApiRequest::Nodes);
    source.wait_until("the nodes are listed again", |s| s.api.request_count(ApiRequest::Nodes) > before + 2).await;
    assert_eq!(location(&source), at("r2", &["c"]), "the location stays after an error");
    source.wait_until("the cluster is synced", TestSource::is_synced).await;
    source.stop().await;
    let mut source = TestSource::start(&api).await;
    let before = api.request_count(ApiRequest::Nodes);
    source.wait_until("the cluster is synced", TestSource::is_synced).await;
    assert_eq!(
        api.request_count(ApiRequest::Nodes),
        before,
        "nodes are not listed if the configuration has the location"
    );
}
