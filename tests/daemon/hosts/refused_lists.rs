//! Restarts and reloads while the API server refuses lists.

use std::fs;

use serde_json::json;
use signpost_testkit::fixtures::hosts::{CLAIMS, HostFiles, application, expect_clusters, reconfigure, run};
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi};
use signpost_testkit::signpost::{MemberSource, START_TIMEOUT, Signpost};
use signpost_testkit::{check_equal, wait_for};

#[test]
fn a_refused_list_empties_neither_answers_nor_snapshots() {
    const HOST: &str = "shop.example.com";
    let files = HostFiles::new();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let api = runtime.block_on(ScriptedApi::start());
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let ingress = json!({
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"rules": [{"host": HOST, "http": {"paths": [{"backend": backend}]}}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "104.16.1.1"}]}}
    });
    let drain = json!({
        "metadata": {"namespace": "signpost", "name": "drain", "labels": {"signpost.dev/directive": ""}},
        "data": {"action": "drain", "service": "shop/other", "reason": "new rack"}
    });
    let refused = [ObjectKind::Ingress, ObjectKind::Directive];
    let kinds = refused.into_iter().chain([ObjectKind::Service, ObjectKind::EndpointSlice]);
    for (kind, object) in kinds.zip([ingress, drain].into_iter().chain(application("shop", true))) {
        api.set_installed(kind, true);
        api.put(kind, object);
    }
    fs::write(files.path("kubeconfig"), api.kubeconfig("good")).expect("the directory is writable");
    let mut setup = files.setup_with(vec![MemberSource::Kubeconfig(files.path("kubeconfig"))], CLAIMS);
    setup.sections = format!("directives: true\nstate: {{directory: '{}'}}\n", files.path("state").display());
    let lists = || refused.map(|kind| api.request_count(ApiRequest::List(kind)));
    let expect_objects = |signpost: &Signpost, parts: &[&str]| {
        wait_for("the status", START_TIMEOUT, || {
            let status = run(signpost, &["status"]);
            if parts.iter().all(|part| status.contains(part)) { Ok(()) } else { Err(status) }
        });
        expect_clusters(signpost, HOST, &[1]);
    };
    let expect_objects_after_refusals = |signpost: &Signpost| {
        let before = lists();
        wait_for("repeated lists", START_TIMEOUT, || {
            check_equal(lists().iter().zip(&before).all(|(a, b)| a > b), true)
        });
        expect_objects(signpost, &["new rack", "status 403"]);
    };

    let signpost = Signpost::start(&setup);
    expect_objects(&signpost, &["new rack"]);
    refused.into_iter().for_each(|kind| api.set_forbidden(kind, true));
    // This limit restarts the source.
    reconfigure(&signpost, |text| text.replace("limits: {", "limits: {objectsPerCluster: 5000, "));
    expect_objects_after_refusals(&signpost);
    signpost.stop();

    let signpost = Signpost::start(&setup);
    expect_objects_after_refusals(&signpost);
    signpost.stop();
    let snapshot = fs::read_to_string(files.path("state/cluster-1.snapshot")).expect("a snapshot");
    assert!(snapshot.contains(HOST) && snapshot.contains("new rack"), "{snapshot}");
}
