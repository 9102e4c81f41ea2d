//! Kinds with host names. A cluster need not have their definitions or the permissions to read them.

use std::sync::Arc;

use serde_json::{Value, json};
use signpost::diagnose::{Finding, FindingLevel, diagnose_cluster};
use signpost::source::status::ErrorReason;
use signpost_core::index::Requirement;
use signpost_core::settings::ClusterConfig;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi, ScriptedFault, status_body};

use crate::test_source::*;

fn host_kinds() -> impl Iterator<Item = ObjectKind> {
    ObjectKind::ALL.into_iter().filter(|kind| kind.spec().requirement == Requirement::Hosts)
}

/// Returns an object that is valid as any of the kinds.
fn object(name: &str) -> Value {
    let spec = json!({"parentRef": {"name": "g"}, "parentRefs": [{"name": "g"}], "rules": [{"host": "a.example.com"}]});
    json!({"metadata": {"name": name, "namespace": "ns"}, "spec": spec})
}

async fn start_source(api: &ScriptedApi) -> TestSource {
    TestSource::start_with(api, timing(), Arc::default(), |cluster| cluster.hosts = true).await
}

fn assert_no_errors(source: &TestSource) {
    assert!(ErrorReason::ALL.iter().all(|&reason| source.status.errors(reason) == 0));
    assert_eq!(source.status.conditions().errors().count(), 0);
}

/// The scripted API server has each kind in one version only: v1, v1beta1 or v1alpha2.
#[tokio::test]
async fn kinds_are_listed_once_they_are_installed() {
    let api = start_api().await;
    let mut source = start_source(&api).await;
    for kind in host_kinds() {
        source.wait_until("an empty list is published", |s| s.lists.get(&kind) == Some(&1)).await;
        assert!(source.status.is_missing(kind) && !source.status.is_forbidden(kind), "{kind:?}");
    }
    for kind in host_kinds() {
        api.put(kind, object("one"));
        api.set_installed(kind, true);
        source.wait_until("the object is listed", |s| s.objects[&kind].len() == 1 && !s.status.is_missing(kind)).await;
        api.put(kind, object("two"));
        source.wait_until("a new object is published", |s| s.objects[&kind].len() == 2).await;
        api.delete(kind, "ns", "one");
        source.wait_until("the deletion is published", |s| s.objects[&kind].len() == 1).await;
    }
    let watch = ApiRequest::Watch(ObjectKind::HttpRoute);
    assert!(api.requests().iter().any(|(request, target)| *request == watch && target.contains("/v1beta1/")));
    assert_no_errors(&source);
    source.stop().await;
}

#[tokio::test]
async fn a_missing_permission_is_distinguished_from_a_missing_definition() {
    const KIND: ObjectKind = ObjectKind::HttpRoute;
    let api = start_api().await;
    api.put(KIND, object("one"));
    api.set_forbidden(KIND, true);
    let mut source = start_source(&api).await;
    source.wait_until("an empty list is published", |s| s.objects.contains_key(&KIND)).await;
    assert!(source.status.is_missing(KIND) && source.status.is_forbidden(KIND));
    api.set_forbidden(KIND, false);
    source.wait_until("only the definition is missing", |s| !s.status.is_forbidden(KIND)).await;
    assert!(source.status.is_missing(KIND));
    api.set_installed(KIND, true);
    source.wait_until("the object is listed", |s| s.objects[&KIND].len() == 1 && !s.status.is_missing(KIND)).await;
    assert_eq!(source.lists[&KIND], 2, "the empty list is published once");
    assert_no_errors(&source);

    // The objects stay in use if the permission is lost later.
    api.set_forbidden(KIND, true);
    source.relist.notify_one();
    source.wait_until("the error is counted", |s| s.status.errors(ErrorReason::Forbidden) > 1).await;
    assert_eq!((source.objects[&KIND].len(), source.status.is_missing(KIND)), (1, false));
    source.stop().await;
}

#[tokio::test]
async fn only_a_lasting_status_404_for_one_kind_removes_its_objects() {
    const KIND: ObjectKind = ObjectKind::Ingress;
    let not_found = || ScriptedFault::Status(404, "", status_body(404, "not found"));
    let api = start_api().await;
    api.put(KIND, object("one"));
    api.set_installed(KIND, true);
    let mut source = start_source(&api).await;
    source.wait_until("the first list", |s| s.lists.contains_key(&KIND)).await;
    // The first fault is short. The second one affects all kinds, like a proxy without a backend.
    for (request, count) in [(ApiRequest::List(KIND), 1), (ApiRequest::Uid, 100)] {
        let lists = source.lists[&KIND];
        (0..count).for_each(|_| api.add_fault(request, not_found()));
        source.relist.notify_one();
        source.wait_until("the next list", |s| s.lists[&KIND] > lists).await;
        assert_eq!(source.objects[&KIND].len(), 1, "{request:?}");
    }
    api.set_installed(KIND, false);
    source.relist.notify_one();
    source.wait_until("the kind is removed", |s| s.objects[&KIND].is_empty() && s.status.is_missing(KIND)).await;
    let lists = source.lists[&KIND];
    source.relist.notify_one();
    source.wait_until("a list that confirms held deletions", |s| s.lists[&KIND] > lists).await;
    api.set_installed(KIND, true);
    source.wait_until("the kind is back", |s| s.objects[&KIND].len() == 1).await;
    source.stop().await;
}

#[tokio::test]
async fn diagnose_only_warns_about_missing_permissions() {
    let api = start_api().await;
    api.set_installed(ObjectKind::Gateway, true);
    api.set_forbidden(ObjectKind::Ingress, true);
    let file = kubeconfig(&api.kubeconfig("good"));
    let findings = diagnose_cluster(&ClusterConfig { hosts: true, ..cluster("c1", &file) }, &[], Finding::passed).await;
    for (level, start) in [
        (FindingLevel::Passed, "gateways may be listed"),
        (FindingLevel::Passed, "httproutes are not installed"),
        (FindingLevel::Warned, "no permission to list ingresses"),
    ] {
        assert!(findings.iter().any(|found| found.level == level && found.text.starts_with(start)), "{findings:#?}");
    }
}
