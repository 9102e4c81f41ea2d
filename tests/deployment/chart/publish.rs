//! The chart's mode `publish`.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::signpost::program;
use signpost_testkit::{check_equal, wait_for};

use super::{DEADLINE, comparable, decoded, documents, project_path, run, try_chart};

fn render(namespace: &str, set: &str) -> Vec<Value> {
    let words =
        ["template", "config/helm/signpost", "--values=config/helm/publish.yaml", "-n", namespace, "--set", set];
    documents(&run("helm", &words, "").unwrap_or_else(|output| panic!("{output}")))
}

#[test]
fn the_mode_publish_has_no_dns_ports_and_only_its_own_permissions() {
    let (objects, rights): (Vec<Value>, Vec<Value>) =
        render("signpost", "chart.namespace.create=true").into_iter().partition(|object| {
            ["Deployment", "NetworkPolicy", "PodDisruptionBudget", "Secret"].iter().any(|kind| object["kind"] == *kind)
        });
    let rights = Vec::from_iter(rights.iter().map(Value::to_string)).join("\n---\n");
    let shipped = run("kubectl", &["kustomize", "config/rbac/publish"], "").expect("valid manifests");
    assert_eq!(comparable(&rights), comparable(&shipped));
    assert!(!Value::from(objects.clone()).to_string().contains("dns-"), "{objects:?}");
    let deployment = objects.iter().find(|object| object["kind"] == "Deployment").expect("a Deployment");
    let pod = &deployment["spec"]["template"]["spec"];
    assert_eq!([&pod["serviceAccountName"], &pod["containers"][0]["args"][0]], ["signpost-publish", "publish"]);
    let error = try_chart("chart.mode=publish,publish.cluster=cluster-1", &[])
        .expect_err("the example has a cluster with inCluster");
    assert!(error.contains("the Pods may not read their own cluster; give \"cluster-1\" a kubeconfig"), "{error}");
}

#[test]
fn the_configuration_is_valid_and_publishes_to_the_namespace_of_the_release() {
    let config = |set: &str| -> Value {
        let secret = render("dns", set).into_iter().find(|object| object["kind"] == "Secret").expect("a Secret");
        serde_saphyr::from_str(&decoded(&secret, "signpost.yaml")).expect("YAML")
    };
    let default = config("chart.replicas=1");
    assert_eq!(default["namespace"], "dns");
    // In the file of `signpost init --publish`, the hub has a kubeconfig.
    let given = config("cluster=signpost-publish,clusters[2].inCluster=false,clusters[2].kubeconfig=a,namespace=b");
    assert_eq!([&given["namespace"], &given["clusters"]], [&json!("b"), &default["clusters"]]);

    let directory = tempfile::tempdir().expect("a temporary directory");
    let kubeconfig = "{clusters: [{name: a, cluster: {server: 'http://192.0.2.1'}}], users: [{name: a, user: {}}], \
                      contexts: [{name: a, context: {cluster: a, user: a}}], current-context: a}";
    for cluster in ["berlin", "oregon", "hub"] {
        fs::write(directory.path().join(format!("{cluster}.kubeconfig")), kubeconfig).expect("a writable directory");
    }
    let text = default.to_string().replace("/etc/signpost-kubeconfigs/", "");
    // The test does not run in a Pod.
    let text = text.replace(r#""inCluster":true"#, r#""kubeconfig":"hub.kubeconfig""#);
    fs::write(directory.path().join("signpost.yaml"), text).expect("a writable directory");
    let output =
        Command::new(program()).arg("check").current_dir(directory.path()).output().expect("the program starts");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn the_documented_installation_creates_pods() {
    let cluster = Cluster::start("hub");
    let page = fs::read_to_string(project_path("docs/providers.md")).expect("the file exists");
    let command = page.lines().find_map(|line| line.strip_prefix("helm ")).expect("the page has the command");
    let kubeconfig = format!("--kubeconfig={}", cluster.kubeconfig_for(User::Admin).display());
    run("helm", &Vec::from_iter(command.split(' ').chain([&*kubeconfig])), "")
        .unwrap_or_else(|output| panic!("{output}"));
    let pods = || cluster.kubectl(&["-n", "signpost", "get", "pods", "-o", "name"]).lines().count();
    wait_for("the Pods", DEADLINE, || check_equal(pods(), 2));
}
