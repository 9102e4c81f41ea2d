//! Watches that end, fail or expire.

use std::io;
use std::sync::{Arc, Mutex};

use serde_json::json;
use signpost::source::status::ErrorReason;
use signpost_kube::Timing;
use signpost_testkit::scripted_api::{ApiRequest, ScriptedFault, bookmark_line, event_line, status_body};

use crate::test_source::*;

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
    api.add_fault(ApiRequest::Watch(SERVICE), ScriptedFault::WatchThenHang(vec![new()]));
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
        (ScriptedFault::WatchThenClose(vec![bookmark_line(1003)]), ErrorReason::Connect),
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

/// The restored etcd has passed the known resourceVersion before the next watch, so only a list shows the difference.
#[tokio::test]
async fn a_restore_during_a_short_outage_is_noticed() {
    let status = |code| ScriptedFault::Status(code, "", status_body(code, "starting"));
    for faults in [vec![ScriptedFault::WatchThenClose(vec![bookmark_line(2000)])], vec![status(503), status(403)]] {
        let (api, mut source) = start_synced().await;
        api.restore(2000, SERVICE, vec![with_version(service("web", "192.0.2.1"), 400)]);
        faults.into_iter().for_each(|fault| api.add_fault(ApiRequest::Watch(SERVICE), fault));
        source.wait_until("the removed Service is gone", |s| s.ip("mail").is_none()).await;
        source.stop().await;
    }
}

#[tokio::test]
async fn there_is_no_contact_while_a_required_kind_is_refused() {
    for kinds in [&[SERVICE, SLICE][..], &[SERVICE], &[SLICE]] {
        let (api, mut source) = start_synced().await;
        kinds.iter().for_each(|kind| api.set_forbidden(*kind, true));
        source.wait_until("a watch is refused", |s| s.status.errors(ErrorReason::Forbidden) > 0).await;
        let contact = source.status.last_contact();
        api.put(SERVICE, service("web", "192.0.2.44"));
        api.put(SLICE, slice("web-1", "10.1.0.44"));
        source.wait_until("more requests are refused", |s| s.status.errors(ErrorReason::Forbidden) > 8).await;
        assert_eq!(source.status.last_contact(), contact, "without the rights for {kinds:?}");
        kinds.iter().for_each(|kind| api.set_forbidden(*kind, false));
        source.wait_until("a new contact", |s| s.status.last_contact() > contact && s.is_current()).await;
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
    // With only one subscriber in the process, a test without one can disable a log statement for all threads.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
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
