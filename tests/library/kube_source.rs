//! Tests of the Kubernetes source against a scripted API server that can return any response. Each published
//! state must have existed in the API server at some time.

mod credentials;
mod custom_resources;
mod lists;
mod routes;
mod watches;

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use signpost::source::status::ErrorReason;
use signpost_core::model::{Category, Label};
use signpost_core::settings::{self, Namespaces};
use signpost_kube::{Identities, Timing};
use signpost_testkit::scripted_api::{ApiRequest, Bookmarks, ScriptedApi, ScriptedFault, WATCH_DURATION, status_body};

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
    assert_eq!(source.status.skipped(Category::Type), 1);
    assert_eq!(source.status.conditions().invalid().count(), 1);

    // The object becomes valid and then invalid again. Its last valid state remains after an event and a list.
    api.put(SERVICE, service("bad", "192.0.2.3"));
    source.wait_until("the repaired object is published", |s| s.ip("bad").is_some()).await;
    assert_eq!(source.status.conditions().invalid().count(), 0);
    bad["metadata"]["annotations"] = json!({"changed": "yes"});
    api.put(SERVICE, bad);
    source.wait_until("the problem is counted", |s| s.status.skipped(Category::Type) >= 2).await;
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
async fn a_slow_publisher_does_not_interrupt_the_watch() {
    let (api, mut source) = start_synced().await;
    // Comparing each of the 200 updates with all earlier states can take a minute on a busy machine.
    source.check_states = false;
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

    let reads_complete_nodes = api
        .requests()
        .iter()
        .any(|(request, target)| *request == ApiRequest::Nodes && target.contains("labelSelector"));
    assert!(!reads_complete_nodes, "metadata is enough for a name with one meaning");
    api.set_nodes(&[("ap-southeast-2", "c")]);
    source.wait_until("the label is the name", |s| location(s) == at("ap-southeast-2", &["c"])).await;
    api.set_provider_id("huaweicloud://1");
    source.wait_until("the name has a prefix", |s| location(s) == at("huawei.ap-southeast-2", &["c"])).await;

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
