//! Tests of the Helm chart: a real API server accepts it, its roles match config/rbac, and invalid values
//! are rejected with a reason. A linter checks the rendered objects.

mod linter;
mod peers;
mod publish;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User, search_path, testbed_directory};
use signpost_testkit::repository;

/// Deadline for Kubernetes' controllers to process an object. It allows for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(90);
/// Values without and with the Service for the Internet.
pub const VARIANTS: [&str; 2] = [INTERNAL, PUBLIC];
pub const INTERNAL: &str = "chart.publicService.create=false";
pub const PUBLIC: &str = "chart.publicService.create=true";
/// Labels that only the chart adds.
const CHART_LABELS: [&str; 4] =
    ["helm.sh/chart", "app.kubernetes.io/managed-by", "app.kubernetes.io/instance", "app.kubernetes.io/version"];

fn project_path(path: &str) -> PathBuf {
    repository().join(path)
}

/// Runs a program of the test bed. Returns its output, or the error messages.
fn run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let program = testbed_directory().join(program);
    let mut child = Command::new(&program)
        .args(arguments)
        .current_dir(project_path(""))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{}: {error}; run `make testbed`", program.display()));
    let mut stdin = child.stdin.take().expect("stdin is piped");
    // A program that does not read all of its input fails and explains why.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output().expect("the program is running");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stdout) + &text(&output.stderr)) }
}

/// Renders the chart with the example's values and further arguments.
pub fn try_chart(variant: &str, more: &[&str]) -> Result<String, String> {
    let fixed =
        ["template", "a-release", "config/helm/signpost", "--values", "config/helm/example.yaml", "--set", variant];
    run("helm", &[&fixed, more].concat(), "")
}

pub fn chart(variant: &str) -> String {
    let more = ["--namespace", "signpost", "--set", "chart.namespace.create=true"];
    try_chart(variant, &more).unwrap_or_else(|output| panic!("helm template, {variant}: {output}"))
}

pub fn documents(text: &str) -> Vec<Value> {
    let all: Vec<Value> = serde_saphyr::from_multiple(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    all.into_iter().filter(|document| !document.is_null()).collect()
}

/// Returns a value of a Secret.
pub fn decoded(secret: &Value, key: &str) -> String {
    let encoded = secret["data"][key].as_str().unwrap_or_else(|| panic!("the Secret has no {key}"));
    String::from_utf8(BASE64_STANDARD.decode(encoded).expect("Base64")).expect("UTF-8")
}

/// Returns the objects by kind and name, without the chart's labels.
fn comparable(text: &str) -> BTreeMap<(String, String), Value> {
    let mut objects = documents(text);
    for object in &mut objects {
        let metadata = object["metadata"].as_object_mut().expect("every object has metadata");
        if let Some(labels) = metadata.get_mut("labels").and_then(Value::as_object_mut) {
            labels.retain(|name, _| !CHART_LABELS.contains(&name.as_str()));
            if labels.is_empty() {
                metadata.remove("labels");
            }
        }
    }
    let named = objects.into_iter().map(|object| {
        let word = |value: &Value| value.as_str().expect("a word").to_owned();
        ((word(&object["kind"]), word(&object["metadata"]["name"])), object)
    });
    named.collect()
}

/// `signpost init` creates the objects of config/rbac.
#[test]
fn the_chart_has_the_accounts_and_roles_of_config_rbac() {
    let shipped = comparable(include_str!("../../config/rbac/rbac.yaml"));
    for variant in VARIANTS {
        let mut chart = comparable(&chart(variant));
        chart.retain(|(kind, _), _| kind.contains("Role") || kind == "ServiceAccount" || kind == "Namespace");
        assert_eq!(chart, shipped, "{variant}");
    }
}

/// Returns the sources that an object's network policy admits to a port.
fn admitted(object: &Value, port: &str) -> Vec<Value> {
    let rules = object["spec"]["ingress"].as_array().cloned().unwrap_or_default();
    let has_port =
        |rule: &&Value| rule["ports"].as_array().is_some_and(|ports| ports.iter().any(|p| p["port"] == port));
    rules.iter().filter(has_port).map(|rule| rule["from"].clone()).collect()
}

#[test]
fn only_the_monitoring_namespace_and_the_own_pods_may_reach_the_admin_port() {
    let from = |names: &[&str]| -> Value {
        let selector = |name| json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}});
        names.iter().map(selector).collect()
    };
    let policy = |text: &str, name: &str| {
        let is_wanted = |object: &Value| object["kind"] == "NetworkPolicy" && object["metadata"]["name"] == name;
        documents(text).into_iter().find(is_wanted).unwrap_or_else(|| panic!("no policy {name}"))
    };
    let text = chart(INTERNAL);
    let own_pods = json!([{"podSelector": policy(&text, "signpost")["spec"]["podSelector"]}]);
    assert_eq!(admitted(&policy(&text, "signpost"), "admin"), [own_pods.clone(), from(&["monitoring"])]);
    assert_eq!(admitted(&policy(&text, "signpost"), "dns-udp"), [Value::Null], "queries come from everywhere");
    let configured = |namespace: &str| {
        let value = format!("chart.monitoring.namespace={namespace}");
        let text = try_chart(INTERNAL, &["--set", &value]).unwrap_or_else(|output| panic!("{output}"));
        admitted(&policy(&text, "signpost"), "admin")
    };
    assert_eq!(configured("prometheus"), [own_pods.clone(), from(&["prometheus"])]);
    assert_eq!(configured(""), [own_pods]);
    for service in documents(&chart(PUBLIC)).iter().filter(|object| object["kind"] == "Service") {
        let has_admin_port = service["spec"]["ports"].as_array().expect("ports").iter().any(|p| p["port"] == 8055);
        assert_eq!(has_admin_port, service["spec"]["type"] == "ClusterIP", "{service}");
    }
    for text in [federation_base(), federation_chart()] {
        assert_eq!(admitted(&policy(&text, "signpost-federate"), "admin"), [from(&["monitoring", "signpost"])]);
        assert_eq!(admitted(&policy(&text, "etcd"), "metrics"), [from(&["monitoring"])]);
    }
}

#[test]
fn only_acme_clients_in_the_cluster_may_reach_the_port_for_updates() {
    assert!(!chart(PUBLIC).contains("acme"));
    let objects = comparable(
        &try_chart(
            PUBLIC,
            &[
                "--set",
                "acme.listen=127.0.0.1:1,acme.keys[0].name=a,acme.keys[0].secretFile=/a,acme.keys[0].suffixes={a}",
            ],
        )
        .expect("valid values"),
    );
    let object = |kind: &str, name: &str| &objects[&(kind.to_owned(), name.to_owned())];
    assert!(decoded(object("Secret", "signpost-config"), "signpost.yaml").contains("listen: 0.0.0.0:8054"));
    assert!(!object("Service", "signpost-public").to_string().contains("acme"));
    let service = &object("Service", "signpost-acme")["spec"];
    assert_eq!(service["type"], "ClusterIP");
    let ports = &object("Deployment", "signpost")["spec"]["template"]["spec"]["containers"][0]["ports"];
    let clients = [json!([{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "cert-manager"}}}])];
    for (n, protocol) in ["UDP", "TCP"].into_iter().enumerate() {
        let name = service["ports"][n]["targetPort"].as_str().expect("a name");
        let port = json!({"name": name, "containerPort": 8054, "protocol": protocol});
        assert!(ports.as_array().expect("ports").contains(&port), "{ports}");
        assert_eq!(admitted(object("NetworkPolicy", "signpost"), name), clients);
    }
}

/// The load balancers exist before the first pod, so their probes would fail in all clusters.
#[test]
fn signpost_does_not_probe_its_own_load_balancers() {
    let values =
        "chart.servicesOnly=true,chart.publicService.annotations.cloud=a,chart.peer.service.annotations.cloud=a";
    let mut objects = documents(&try_chart(PUBLIC, &["--set", values]).expect("valid values"));
    objects.retain(|object| object["spec"]["type"] == "LoadBalancer");
    assert_eq!(objects.len(), 2);
    for object in objects {
        assert_eq!(object["metadata"]["annotations"], json!({"cloud": "a", "signpost.dev/probe": "none"}));
    }
}

/// The accounts for votes and directives may write ConfigMaps, whose names RBAC cannot limit.
#[test]
fn no_shipped_account_may_change_the_configuration() {
    for (variant, text) in VARIANTS.map(|variant| (variant, chart(variant))) {
        let objects = documents(&text);
        assert!(objects.iter().all(|object| object["kind"] != "ConfigMap"), "{variant}: {text}");
        let deployment = objects.iter().find(|object| object["kind"] == "Deployment").expect("a Deployment");
        let volumes = deployment["spec"]["template"]["spec"]["volumes"].as_array().expect("volumes");
        assert!(volumes.iter().all(|volume| volume["configMap"].is_null()), "{variant}: {volumes:?}");
        let mut rules = 0;
        for rule in objects.iter().filter_map(|object| object["rules"].as_array()).flatten() {
            let resources = rule["resources"].as_array().expect("resources");
            assert!(!resources.iter().any(|name| name == "secrets" || name == "*"), "{variant}: {rule}");
            rules += 1;
        }
        assert!(rules > 5, "{variant}: {rules} rules");
    }
}

/// Permanent tokens are created on request only, and other clusters' instances cannot read registrations.
#[test]
fn the_manifests_contain_no_tokens_and_the_account_for_registrations_is_separate() {
    let is_token = |object: &Value| object["type"] == "kubernetes.io/service-account-token";
    for path in ["config/rbac", "config/rbac/registration", "config/rbac/federation", "config/rbac/publish"] {
        let text = run("kubectl", &["kustomize", path], "").unwrap_or_else(|output| panic!("{output}"));
        assert!(!documents(&text).iter().any(is_token), "{path}");
    }
    assert!(!documents(&chart(INTERNAL)).iter().any(is_token));
    let requested = try_chart(INTERNAL, &["--set", "chart.rbac.tokens=true"]).expect("valid values");
    assert_eq!(documents(&requested).iter().filter(|object| is_token(object)).count(), 2);

    let text = run("kubectl", &["kustomize", "config/rbac/registration"], "").expect("valid manifests");
    let objects = documents(&text);
    let binding = objects.iter().find(|object| object["kind"] == "RoleBinding").expect("a RoleBinding");
    let subjects = binding["subjects"].as_array().expect("subjects").iter().map(|subject| &subject["name"]);
    assert_eq!(subjects.collect::<Vec<_>>(), ["signpost-registration", "signpost-pod"]);
    let installed = documents(&requested);
    let deployment = installed.iter().find(|object| object["kind"] == "Deployment").expect("a Deployment");
    assert_eq!(deployment["spec"]["template"]["spec"]["serviceAccountName"], "signpost-pod");
    let tokens = installed.iter().filter(|object| is_token(object));
    for account in tokens.map(|token| &token["metadata"]["annotations"]["kubernetes.io/service-account.name"]) {
        assert!(account == "signpost" || account == "signpost-voter", "{account}");
    }
}

fn federation_chart() -> String {
    let zone = "config.zone=my-federation.my-domain.com";
    let words =
        ["template", "a-release", "config/helm/federation", "--namespace", "signpost-federation", "--set", zone];
    run("helm", &words, "").unwrap_or_else(|output| panic!("helm template: {output}"))
}

fn federation_base() -> String {
    run("kubectl", &["kustomize", "config/federation/api"], "").unwrap_or_else(|output| panic!("{output}"))
}

/// Returns the objects of the federation by kind and name, without the chart's labels and the hashes by which a changed
/// configuration replaces the Pods.
fn comparable_federation(text: &str) -> BTreeMap<(String, String), Value> {
    let objects = documents(text);
    let mut json = Value::from(objects.clone()).to_string();
    for object in objects.iter().filter(|object| object["kind"] == "ConfigMap") {
        let name = object["metadata"]["name"].as_str().expect("every object has a name");
        if let Some((front, _)) = name.rsplit_once('-').filter(|(_, hash)| hash.len() == 10 && *hash != "kubeconfig") {
            json = json.replace(name, front);
        }
    }
    let objects: Vec<Value> = serde_json::from_str(&json).expect("JSON");
    let named = objects.into_iter().map(|mut object| {
        let metadata = object["metadata"].as_object_mut().expect("every object has metadata");
        if let Some(labels) = metadata.get_mut("labels").and_then(Value::as_object_mut) {
            labels.retain(|name, _| !CHART_LABELS.contains(&name.as_str()));
            if labels.is_empty() {
                metadata.remove("labels");
            }
        }
        if let Some(annotations) = object.pointer_mut("/spec/template/metadata/annotations") {
            annotations.as_object_mut().expect("annotations").remove("checksum/config");
        }
        // The files differ in comments and in the order of keys.
        let data = object.pointer_mut("/data").and_then(Value::as_object_mut);
        for file in data.into_iter().flat_map(|data| data.values_mut()) {
            *file = serde_saphyr::from_str(file.as_str().expect("text")).expect("YAML");
        }
        let word = |value: &Value| value.as_str().expect("a word").to_owned();
        ((word(&object["kind"]), word(&object["metadata"]["name"])), object)
    });
    named.collect()
}

#[test]
fn the_federation_chart_matches_the_kustomize_base() {
    let chart = comparable_federation(&federation_chart());
    let mut base = comparable_federation(&federation_base());
    // A release cannot create its own namespace.
    base.remove(&("Namespace".to_owned(), "signpost-federation".to_owned())).expect("the base has a namespace");
    assert_eq!(chart.keys().collect::<Vec<_>>(), base.keys().collect::<Vec<_>>());
    for (name, object) in &chart {
        assert_eq!(object, &base[name], "{name:?}; left: the chart, right: config/federation/api");
    }
    let words = ["lint", "--strict", "config/helm/federation", "--set", "config.zone=a"];
    let output = run("helm", &words, "").expect("the chart has no findings");
    assert!(!output.contains("[WARNING]"), "{output}");
    let output = run("helm", &["template", "a-release", "config/helm/federation"], "").expect_err("a zone is required");
    assert!(output.contains("'/config/zone': minLength: got 0, want 1"), "{output}");
}

/// Renders the federation chart with the example for three clusters and further values.
fn try_federation_part(set: &str) -> Result<String, String> {
    let words =
        ["template", "a", "config/helm/federation", "--values=config/federation/three-clusters.yaml", "--set", set];
    run("helm", &words, "")
}

#[test]
fn a_part_of_the_control_plane_has_one_pod_of_each_kind_and_exposes_only_the_peer_port() {
    let values = "part=cluster-5,parts.cluster-4=192.0.2.4,parts.cluster-5=2001:db8::5,\
                  etcd.peerService.loadBalancerSourceRanges={192.0.2.0/24}";
    let objects = comparable_federation(&try_federation_part(values).unwrap_or_else(|output| panic!("{output}")));
    let object = |kind: &str, name: &str| &objects[&(kind.to_owned(), name.to_owned())];
    let replicas: Vec<&Value> = objects.values().filter_map(|object| object.pointer("/spec/replicas")).collect();
    assert_eq!(replicas, [1; 4]);
    let arguments = object("StatefulSet", "etcd")["spec"]["template"]["spec"]["containers"][0]["args"].to_string();
    assert!(
        arguments.contains(",cluster-4=https://192.0.2.4:2380,cluster-5=https://[2001:db8::5]:2380\""),
        "{arguments}"
    );
    assert_eq!(object("ConfigMap", "signpost-federate-config")["data"]["federate.yaml"]["identity"], "cluster-5");
    let peer = &object("Service", "etcd-peer")["spec"];
    assert_eq!(peer["ports"], json!([{"name": "peer", "port": 2380}]));
    assert_eq!(peer["loadBalancerSourceRanges"], json!(["192.0.2.0/24"]));
    assert_eq!(peer["publishNotReadyAddresses"], true);
    let rules = object("NetworkPolicy", "etcd")["spec"]["ingress"].as_array().expect("rules");
    let open: Vec<&Value> = rules.iter().filter(|rule| rule["from"].is_null()).collect();
    assert_eq!(open, [&json!({"ports": [{"port": "peer"}]})]);
}

#[test]
fn invalid_parts_are_rejected_with_a_reason() {
    for (set, reason) in [
        ("part=", "part: \"\" is not a key of `parts`; set one of cluster-1, cluster-2, cluster-3"),
        ("part=cluster-1,parts.cluster-4=a", "parts: has 4 entries; list three or five clusters"),
        ("part=cluster-1,parts.cluster-1=a,parts.cluster-2=a", "parts: two clusters have the same address"),
        ("part=cluster-1,parts.cluster-1=a:2380", "'/parts/cluster-1': 'a:2380' does not match pattern"),
    ] {
        let output = try_federation_part(set).expect_err(set);
        assert!(output.contains(reason), "{set}: {output}");
    }
}

#[test]
fn helm_lint_accepts_the_chart_and_versions_match() {
    for variant in VARIANTS {
        let words = ["lint", "--strict", "config/helm/signpost", "--values", "config/helm/example.yaml", "--set"];
        let output = run("helm", &[&words[..], &[variant]].concat(), "").expect("the chart has no findings");
        assert!(output.contains("0 chart(s) failed") && !output.contains("[WARNING]"), "{output}");
    }
    let chart: Value = serde_saphyr::from_str(
        &fs::read_to_string(project_path("config/helm/signpost/Chart.yaml")).expect("the file exists"),
    )
    .expect("YAML");
    assert_eq!(chart["appVersion"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn invalid_values_are_rejected_with_a_reason() {
    for (set, reason) in [
        ("chart.mode=both", "'/chart/mode': value must be one of 'serve', 'publish'"),
        ("chart.replica=3", "additional properties 'replica' not allowed"),
        ("chart.replicas=0", "'/chart/replicas': minimum: got 0, want 1"),
        ("chart.clusters[0].name=a,chart.clusters[0].replicas=two", "'/chart/clusters/0/replicas': got string"),
        ("chart.image.tag=a tag", "'/chart/image/tag': 'a tag' does not match pattern"),
        ("chart.image.tag=latest", "chart.image.tag: latest can change at any time; set a version"),
        ("chart.service.clusterIP=ten", "'/chart/service/clusterIP': 'ten' does not match pattern"),
        ("chart.stateSize=much", "'/chart/stateSize': 'much' does not match pattern"),
        ("chart.podDisruptionBudget.maxUnavailable=0", "'/chart/podDisruptionBudget/maxUnavailable'"),
        ("chart.files.signpost\\.yaml=a", "chart.files: pass signpost.yaml with --values instead"),
        ("zones[0].tll=5", "'/zones/0': additional properties 'tll' not allowed"),
        ("health.quorum=most", "'/health/quorum'"),
        ("clusters[0].weight=100000", "'/clusters/0/weight': maximum"),
        ("health=null", "write `health: {}`, or omit the key"),
        ("zones[0].file=a/b.zone", "add --set-file 'chart.files.a_b\\.zone=a/b.zone'"),
        ("location.databases[0].file=a", "location.databases[0]: add `url`"),
        ("location.databases[0].file=/a,location.databases[0].countries.false=a", "invalid propertyName 'false'"),
        ("listeners[0].addresses={127.0.0.1:8053}", "a Service leads to 0.0.0.0:8053"),
        ("clusters[0].inCluster=false", "--set cluster=NAME"),
        ("cluster=other", "cluster: \"other\" is not in `clusters`"),
    ] {
        let output = try_chart(INTERNAL, &["--set", set]).expect_err(set);
        assert!(output.contains(reason), "{set}: {output}");
    }
    let output = run("helm", &["template", "a-release", "config/helm/signpost"], "").expect_err("a zone is required");
    assert!(output.contains("pass signpost.yaml with --values"), "{output}");
}

/// A complete schema lets Helm reject a misspelt section before a Pod is created.
#[test]
fn the_schema_of_the_federation_contains_all_sections_of_its_configuration() {
    let schema = project_path("config/helm/federation/values.schema.json");
    let schema = fs::read_to_string(schema).expect("the file exists");
    let schema: Value = serde_json::from_str(&schema).expect("JSON");
    let known = schema.pointer("/properties/config/properties").and_then(Value::as_object).expect("sections");
    let reference = fs::read_to_string(project_path("config/federate-reference.yaml")).expect("the file exists");
    let reference: Value = serde_saphyr::from_str(&reference).expect("YAML");
    let keys = |map: &serde_json::Map<String, Value>| map.keys().cloned().collect::<BTreeSet<_>>();
    assert_eq!(keys(known), keys(reference.as_object().expect("sections")));
}

#[test]
fn values_end_up_in_the_deployed_objects() {
    let config = |variant: &str, more: &[&str]| -> Value {
        let text = try_chart(variant, more).unwrap_or_else(|output| panic!("{more:?}: {output}"));
        let all = documents(&text);
        let secret = all.iter().find(|object| object["kind"] == "Secret").expect("a Secret");
        serde_saphyr::from_str(&decoded(secret, "signpost.yaml")).expect("YAML")
    };
    // Votes are written to the release's namespace, for which the roles grant permissions.
    assert_eq!(config(INTERNAL, &["--namespace", "dns"])["namespace"], "dns");
    assert_eq!(config(INTERNAL, &["--namespace", "dns"])["state"]["copyFrom"], "signpost.dns.svc:8055");
    // Explicit values override the defaults.
    let state = config(INTERNAL, &["--set", "state.copyFrom=none,state.directory=here"])["state"].take();
    assert_eq!(state, json!({"copyFrom": "none", "directory": "/var/lib/signpost/state"}));
    let given = config(INTERNAL, &["--set", "limits.lameDuck=9s,limits.objectsPerCluster=2000000"]);
    assert_eq!(given["limits"], json!({"lameDuck": "9s", "objectsPerCluster": 2_000_000}));
    let given = config(INTERNAL, &["--set", "zones[0].internalMode=ordered,listeners[0].addresses={0.0.0.0:8053}"]);
    assert_eq!(given["zones"][0]["internalMode"], "ordered");
    assert_eq!(given["listeners"], json!([{"addresses": ["0.0.0.0:8053"]}]));
    // Encrypted listeners have the view of their Service, unless a certificate selects it.
    let listeners = config(INTERNAL, &["--set", "chart.tls.transports={https}"])["listeners"].take();
    assert_eq!((&listeners[1]["view"], &listeners[1]["transport"]), (&listeners[0]["view"], &json!("https")));
    let listeners =
        config(PUBLIC, &["--set", "chart.tls.transports={tls,quic},chart.tls.byCertificate=true"])["listeners"].take();
    assert_eq!([1, 2, 3].map(|n| &listeners[n]["view"]), ["external", "byCertificate", "byCertificate"]);
    assert_eq!(config(PUBLIC, &["--set", "chart.tls.transports={tls}"])["listeners"][2]["view"], "external");

    // Only a change that needs a restart replaces the Pods.
    let template = |more: &[&str]| -> Value {
        let all = documents(&try_chart(INTERNAL, more).unwrap_or_else(|output| panic!("{more:?}: {output}")));
        all.into_iter().find(|object| object["kind"] == "Deployment").expect("a Deployment")["spec"]["template"].take()
    };
    let plain = template(&[]);
    assert_eq!(template(&["--set", "chart.files.a=b,limits.lameDuck=9s,zones[0].dnssec.keys=a"]), plain);
    assert_ne!(template(&["--set", "limits.tcpConnections=99"]), plain);

    let kinds = |more: &[&str]| -> BTreeSet<String> {
        let all = documents(&try_chart(PUBLIC, more).unwrap_or_else(|output| panic!("{more:?}: {output}")));
        all.iter().filter_map(|object| object["kind"].as_str().map(str::to_owned)).collect()
    };
    let without = ["Deployment", "NetworkPolicy", "PodDisruptionBudget", "Secret", "Service"].map(str::to_owned);
    assert_eq!(kinds(&["--set", "chart.rbac.create=false"]), BTreeSet::from(without));
}

/// Runs the README's commands: installation, an upgrade that replaces the Pods, and complete removal.
#[test]
fn helm_installs_upgrades_and_removes_the_chart() {
    let cluster = Cluster::start("released");
    // The test bed creates a namespace with this name and roles, which Helm would refuse to take over.
    cluster.kubectl(&["delete", "namespace", "signpost"]);
    let folder = tempfile::tempdir().expect("a temporary directory");
    let shell = |script: &str| {
        let output = Command::new("sh")
            .args(["-euc", script])
            .current_dir(project_path(""))
            .env("KUBECONFIG", cluster.kubeconfig_for(User::Admin))
            .env("PATH", search_path())
            .env("HOME", folder.path())
            .output()
            .expect("sh can be run");
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}: {text}");
    };
    let page = fs::read_to_string(project_path("docs/deployment.md")).expect("the file exists");
    let install = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let install: Vec<&str> = install.filter(|block| block.contains("helm install")).collect();
    assert_eq!(install.len(), 1, "docs/deployment.md has one block with `helm install`");
    shell(install[0]);
    let example = "config/helm/signpost --namespace signpost --values config/helm/example.yaml";
    let generation = || {
        let words = ["-n", "signpost", "get", "deployment", "signpost", "-o", "jsonpath={.metadata.generation}"];
        cluster.kubectl(&words)
    };
    let first = generation();
    shell(&format!("helm upgrade signpost {example}"));
    assert_eq!(generation(), first, "an upgrade without changes must not replace the Pods");
    shell(&format!("helm upgrade signpost {example} --set limits.tcpConnections=99"));
    assert_ne!(generation(), first, "a key that needs a restart must replace the Pods");
    shell("helm uninstall --namespace signpost signpost");
    let kinds = "deployments,services,roles,rolebindings,serviceaccounts,configmaps,secrets,poddisruptionbudgets,networkpolicies";
    let left = cluster.kubectl(&["-n", "signpost", "get", kinds, "-o", "name"]);
    // Kubernetes creates this ConfigMap in every namespace.
    let left: Vec<&str> = left.lines().filter(|line| !line.ends_with("/kube-root-ca.crt")).collect();
    assert!(left.is_empty(), "{left:?}");
}
