//! Lists that fail, are empty or have several pages.

use std::sync::Arc;
use std::time::Duration;

use signpost::source::status::ErrorReason;
use signpost_kube::Timing;
use signpost_testkit::scripted_api::{ApiRequest, ScriptedApi, ScriptedFault, status_body};

use crate::test_source::*;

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
