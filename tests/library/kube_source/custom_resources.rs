//! Kinds whose definitions or permissions can be missing.

use std::sync::Arc;

use serde_json::json;
use signpost::diagnose::{Finding, FindingLevel, diagnose_cluster};
use signpost::source::status::ErrorReason;
use signpost_core::model::Category;
use signpost_core::settings;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedFault, status_body};

use crate::test_source::*;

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
    assert_eq!(source.status.skipped(Category::Load), 1);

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

#[tokio::test]
async fn forbidden_autoscalers_are_reported_and_read_once_they_are_permitted() {
    const KIND: ObjectKind = ObjectKind::Autoscaler;
    let api = start_api().await;
    api.set_installed(KIND, true);
    api.set_forbidden(KIND, true);
    api.put(KIND, json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": {"scaleTargetRef": {"name": "web"}}}));
    let file = kubeconfig(&api.kubeconfig("good"));
    let config = settings::ClusterConfig { autoscalers: true, ..cluster("c1", &file) };
    let mut source = TestSource::start_with(&api, timing(), Arc::default(), |cluster| cluster.autoscalers = true).await;
    source.wait_until("the cluster is synced without the kind", |s| s.is_synced() && s.status.is_forbidden(KIND)).await;
    assert_eq!(source.status.errors(ErrorReason::Forbidden), 0);
    assert_eq!(
        Vec::from_iter(source.status.missing_kinds(&config).iter().map(ToString::to_string)),
        ["HorizontalPodAutoscalers have no effect, because they cannot be read: grant the permissions in config/rbac"]
    );
    let findings = diagnose_cluster(&config, &[], Finding::passed).await;
    let finding = findings.iter().find(|finding| finding.text.contains("horizontalpodautoscalers")).unwrap();
    assert!(finding.level == FindingLevel::Warned && finding.text.ends_with("apply config/rbac"), "{finding:?}");

    api.set_forbidden(KIND, false);
    source
        .wait_until("the autoscaler is published", |s| {
            s.objects.get(&KIND).is_some_and(|objects| objects.len() == 1) && !s.status.is_missing(KIND)
        })
        .await;
    assert_eq!(source.status.missing_kinds(&config), []);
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
