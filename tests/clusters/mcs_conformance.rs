//! DNS tests of the conformance suite of the Multi-Cluster Services API (`sigs.k8s.io/mcs-api/conformance`).
//!
//! The suite exports Services in one of two clusters and runs `nslookup` in a Pod of each cluster. The Pods use
//! the DNS server of their cluster. This is CoreDNS, which forwards clusterset.local to Signpost. The commands run
//! on this machine, because the Pods have no containers.

use std::collections::HashMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use std::{env, fmt};

use http::Request;
use kube::Client;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User, testbed_directory};
use signpost_testkit::process::{Process, command_in};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost};

/// Addresses of the node and of the DNS server of each cluster.
const CLUSTER_ADDRESSES: [&str; 2] = ["127.0.9.61", "127.0.9.62"];
/// DNS tests in the suite.
const DNS_TESTS: usize = 6;

#[test]
fn the_dns_tests_of_the_mcs_api_pass() {
    let clusters = Cluster::start_all(&["cluster-1", "cluster-2"]);
    let crds = testbed_directory().join("mcs-crds");
    for cluster in &clusters {
        cluster.kubectl(&["apply", "--filename", &crds.display().to_string()]);
        for kind in ["serviceexports", "serviceimports"] {
            let crd = format!("crd/{kind}.multicluster.x-k8s.io");
            cluster.kubectl(&["wait", "--for=condition=Established", &crd]);
        }
    }
    let _controllers = ImportControllers::start(&clusters);
    let sites: Vec<Site> = (0..clusters.len()).map(|own| Site::start(&clusters, own)).collect();
    let report = run_dns_tests(&clusters);
    for site in &sites {
        site.exec_server.check_running().expect("the exec server runs until the end");
    }
    assert!(report.failed.is_empty() && report.passed == DNS_TESTS, "{report}");
    sites.into_iter().for_each(|site| site.signpost.stop());
}

/// Programs of one cluster: its own instance of Signpost, its DNS server, and the server that runs the commands of
/// its Pods.
struct Site {
    // Fields are dropped in this order.
    exec_server: Process,
    _dns: DnsServer,
    signpost: Signpost,
    _programs: tempfile::TempDir,
}

impl Site {
    fn start(clusters: &[Cluster], own: usize) -> Site {
        let cluster = &clusters[own];
        let address = CLUSTER_ADDRESSES[own];
        let sources = clusters.iter().map(|cluster| MemberSource::Kubeconfig(cluster.kubeconfig()));
        let mut setup = Setup { mcs: true, ..Setup::new(sources.collect()) };
        setup.clusters.iter_mut().for_each(|member| member.network = "pods");
        // The internal listener has the view of the first cluster.
        setup.clusters.rotate_left(own);
        let signpost = Signpost::start(&setup);

        let corefile = format!(
            "cluster.local:53 {{
    bind {address}
    errors
    kubernetes cluster.local {{
        kubeconfig {}
    }}
}}
clusterset.local:53 {{
    bind {address}
    errors
    forward . {}
}}
",
            cluster.kubeconfig_for(User::Admin).display(),
            signpost.ports.internal,
        );
        let dns = DnsServer::start_at(&DnsServerConfig::Corefile { text: &corefile }, address);

        let programs = tempfile::tempdir().expect("the temporary directory is writable");
        let nslookup = programs.path().join("nslookup");
        // The first directory in PATH contains this script.
        let script = format!("#!/bin/sh\nPATH=${{PATH#*:}}\nexec nslookup \"$@\" {address}\n");
        fs::write(&nslookup, script).expect("the directory is writable");
        fs::set_permissions(&nslookup, Permissions::from_mode(0o755)).expect("the file exists");
        let exec_server = cluster.start_exec_server(address, programs.path());
        // Policies take effect in the order of their creation, so this also waits for the policy of the exec server.
        cluster.schedule_pods();
        Site { exec_server, _dns: dns, signpost, _programs: programs }
    }
}

/// Results of the suite.
struct Report {
    passed: usize,
    /// Descriptions of the failed tests, with the reasons.
    failed: Vec<String>,
    output: String,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} of {DNS_TESTS} tests passed", self.passed)?;
        self.failed.iter().try_for_each(|test| writeln!(f, "failed: {test}"))?;
        write!(f, "output of the suite:\n{}", self.output)
    }
}

/// Runs the tests with the label `DNS`.
fn run_dns_tests(clusters: &[Cluster]) -> Report {
    let program = testbed_directory().join("mcs-conformance");
    assert!(program.is_file(), "target/testbed does not contain mcs-conformance: run `make testbed`");
    let names: Vec<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    let contexts = format!("-contexts={}", names.join(","));
    let arguments = [&contexts, "-ginkgo.label-filter=DNS", "-ginkgo.silence-skips", "-ginkgo.no-color"];
    let kubeconfigs = clusters.iter().map(|cluster| cluster.kubeconfig_for(User::Admin));
    let directory = tempfile::tempdir().expect("the temporary directory is writable");
    let output = command_in(None, &program, &arguments)
        .current_dir(directory.path())
        .env("KUBECONFIG", env::join_paths(kubeconfigs).expect("the paths contain no colon"))
        .output()
        .expect("the program starts");
    let output = String::from_utf8_lossy(&output.stdout).into_owned();
    let Ok(text) = fs::read_to_string(directory.path().join("report.yaml")) else {
        panic!("the suite wrote no report; its output:\n{output}");
    };
    let report: Value = serde_saphyr::from_str(&text).expect("the report is valid YAML");
    let mut passed = 0;
    let mut failed = Vec::new();
    for test in items(&report["groups"]).flat_map(|group| items(&group["tests"])) {
        if test["passed"] == true {
            passed += 1;
        } else if test["skipped"] == false {
            let text = |key: &str| test[key].as_str().unwrap_or_default();
            failed.push(format!("{}{}", text("desc"), text("message")));
        }
    }
    Report { passed, failed, output }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Stand-in for the controllers of an MCS implementation, which Signpost does not contain. For each ServiceExport,
/// they create a ServiceImport and copies of the EndpointSlices in all clusters. They ignore conflicts and the end
/// of exports, because the DNS tests have none.
struct ImportControllers {
    /// Stops the controllers when it is dropped.
    _runtime: tokio::runtime::Runtime,
}

/// Interval between two checks for new exports and endpoints.
const IMPORT_INTERVAL: Duration = Duration::from_millis(200);
const MCS_VERSION: &str = "multicluster.x-k8s.io/v1beta1";

impl ImportControllers {
    fn start(clusters: &[Cluster]) -> ImportControllers {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("threads are available");
        let members: Vec<Member> = clusters.iter().map(|cluster| runtime.block_on(Member::connect(cluster))).collect();
        runtime.spawn(async move {
            let mut applied = HashMap::new();
            loop {
                for source in &members {
                    for export in source.list(&format!("/apis/{MCS_VERSION}/serviceexports")).await.unwrap_or_default()
                    {
                        // Requests fail while a namespace is being deleted. Other failed requests are repeated.
                        let _ = import(&members, source, &export["metadata"], &mut applied).await;
                    }
                }
                tokio::time::sleep(IMPORT_INTERVAL).await;
            }
        });
        ImportControllers { _runtime: runtime }
    }
}

/// Creates or updates the objects of one export in all clusters. `applied` contains the objects in their last
/// state, by cluster and path.
async fn import(
    members: &[Member],
    source: &Member,
    export: &Value,
    applied: &mut HashMap<String, Value>,
) -> Result<(), kube::Error> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let namespace = text(&export["namespace"]);
    let name = text(&export["name"]);
    let service = source.get(&format!("/api/v1/namespaces/{namespace}/services/{name}")).await?;
    let slices_path = format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices");
    let slices = source.list(&format!("{slices_path}?labelSelector=kubernetes.io/service-name={name}")).await?;
    for (number, target) in members.iter().enumerate() {
        let import = service_import(&name, &service["spec"], number);
        let path = format!("/apis/{MCS_VERSION}/namespaces/{namespace}/serviceimports/{name}");
        target.apply(&path, import, applied).await?;
        target.apply(&format!("{path}/status"), import_status(&name, &source.name), applied).await?;
        for slice in &slices {
            let copy = imported_slice(slice, &name, &source.name);
            let path = format!("{slices_path}/{}", text(&copy["metadata"]["name"]));
            target.apply(&path, copy, applied).await?;
        }
    }
    Ok(())
}

/// Returns the ServiceImport for the Service `name` with this `spec`. It has a different address in each cluster.
fn service_import(name: &str, spec: &Value, cluster: usize) -> Value {
    let ports = items(&spec["ports"])
        .map(|port| json!({"name": port["name"], "port": port["port"], "protocol": port["protocol"]}))
        .collect::<Vec<Value>>();
    let mut import = json!({"type": "Headless", "ports": ports, "ipFamilies": spec["ipFamilies"]});
    if let Some(address) = spec["clusterIP"].as_str().filter(|&address| address != "None") {
        let host = address.splitn(3, '.').last().expect("splitn returns at least one part");
        import["type"] = "ClusterSetIP".into();
        import["ips"] = json!([format!("10.{}.{host}", 201 + cluster)]);
    }
    json!({"apiVersion": MCS_VERSION, "kind": "ServiceImport", "metadata": {"name": name}, "spec": import})
}

fn import_status(name: &str, source: &str) -> Value {
    let status = json!({"endpointSliceObjects": "Present", "clusters": [{"cluster": source}]});
    json!({"apiVersion": MCS_VERSION, "kind": "ServiceImport", "metadata": {"name": name}, "status": status})
}

/// Returns the copy of an EndpointSlice of the cluster `source`.
fn imported_slice(slice: &Value, service: &str, source: &str) -> Value {
    let labels = json!({
        "endpointslice.kubernetes.io/managed-by": "import-controllers",
        "multicluster.kubernetes.io/service-name": service,
        "multicluster.kubernetes.io/source-cluster": source,
    });
    let name = slice["metadata"]["name"].as_str().expect("each object has a name");
    json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": format!("{source}-{name}"), "labels": labels},
        "addressType": slice["addressType"],
        "endpoints": slice["endpoints"],
        "ports": slice["ports"],
    })
}

/// API server of one cluster.
struct Member {
    name: String,
    client: Client,
}

impl Member {
    async fn connect(cluster: &Cluster) -> Member {
        let kubeconfig = Kubeconfig::read_from(cluster.kubeconfig_for(User::Admin)).expect("a valid kubeconfig");
        let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
        let client = Client::try_from(config.expect("a valid kubeconfig")).expect("a valid configuration");
        Member { name: cluster.name.clone(), client }
    }

    async fn get(&self, path: &str) -> Result<Value, kube::Error> {
        self.client.request(Request::get(path).body(Vec::new()).expect("a valid path")).await
    }

    async fn list(&self, path: &str) -> Result<Vec<Value>, kube::Error> {
        Ok(items(&self.get(path).await?["items"]).cloned().collect())
    }

    /// Creates or updates an object, unless `applied` contains it in the same state.
    async fn apply(&self, path: &str, object: Value, applied: &mut HashMap<String, Value>) -> Result<(), kube::Error> {
        let key = format!("{}{path}", self.name);
        if applied.get(&key) == Some(&object) {
            return Ok(());
        }
        let request = Request::patch(format!("{path}?fieldManager=import-controllers&force=true"))
            .header("Content-Type", "application/apply-patch+yaml")
            .body(object.to_string().into_bytes());
        self.client.request::<Value>(request.expect("a valid path")).await?;
        applied.insert(key, object);
        Ok(())
    }
}
