//! Kubeconfigs and credentials that are invalid or expire.

use std::sync::Arc;

use signpost::source::kube;
use signpost::source::status::ErrorReason;
use signpost_core::settings::ClusterSource;

use crate::test_source::*;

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
        config.source =
            ClusterSource::Kubeconfig { file: Some(file.path().to_owned()), context: context.map(str::to_owned) };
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
    config.source = ClusterSource::Kubeconfig { file: Some("/nowhere/kubeconfig".into()), context: None };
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
