//! Reloads that concern API servers: each key of a cluster's source takes effect.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use signpost_testkit::client::DnsClient;
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE};
use signpost_testkit::{check_equal, wait_for};
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// Time in which a reload must take effect, even on a busy machine.
const DEADLINE: Duration = Duration::from_secs(20);

/// Signpost with two clusters behind scripted API servers. Both have the Service `n/web`.
struct ReloadTestBed {
    /// Runs the API servers.
    runtime: Runtime,
    apis: [ScriptedApi; 2],
    directory: TempDir,
    signpost: Signpost,
}

/// Starts an API server with the Service `n/web`.
fn start_api(runtime: &Runtime, uid: &str, address: &str) -> ScriptedApi {
    let api = runtime.block_on(ScriptedApi::start());
    api.set_uid(uid);
    api.set_installed(ObjectKind::Directive, true);
    let service = json!({
        "metadata": {"name": "web", "namespace": "n"},
        "spec": {"type": "LoadBalancer", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "selector": {"a": "b"},
                 "ports": [{"port": 80, "protocol": "TCP"}]},
        "status": {"loadBalancer": {"ingress": [{"ip": address}]}},
    });
    let slice = json!({
        "metadata": {"name": "web-1", "namespace": "n", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.1.0.1"], "conditions": {"ready": true}}],
        "ports": [{"port": 8080, "protocol": "TCP", "name": ""}],
    });
    api.put(ObjectKind::Service, service);
    api.put(ObjectKind::EndpointSlice, slice);
    api
}

impl ReloadTestBed {
    fn new() -> ReloadTestBed {
        let runtime = Runtime::new().expect("a runtime");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let apis = [start_api(&runtime, "uid-1", "104.16.1.1"), start_api(&runtime, "uid-2", "104.16.2.1")];
        let source = |number: usize| {
            let file = directory.path().join(format!("{number}.kubeconfig"));
            fs::write(&file, apis[number].kubeconfig("good")).expect("the directory is writable");
            MemberSource::Kubeconfig(file)
        };
        let signpost = Signpost::start(&Setup::new([0, 1].map(source).into()));
        let test_bed = ReloadTestBed { runtime, apis, directory, signpost };
        test_bed.expect_addresses(&["104.16.1.1", "104.16.2.1"]);
        test_bed
    }

    fn expect_addresses(&self, addresses: &[&str]) {
        let client = DnsClient::at(self.signpost.ports.external);
        wait_for(&format!("{addresses:?}"), DEADLINE, || {
            check_equal(client.address_set(&format!("web.n.{ZONE}"), "A")?, sorted_addresses(addresses))
        });
    }

    fn kubeconfig(&self, number: usize) -> PathBuf {
        self.directory.path().join(format!("{number}.kubeconfig"))
    }

    /// Replaces the part `old` of the configuration and reloads it.
    fn reload_with(&self, old: &str, new: &str) {
        self.edit(old, new);
        self.signpost.reload();
    }

    fn edit(&self, old: &str, new: &str) {
        let config = self.signpost.config();
        let text = fs::read_to_string(&config).expect("the configuration is readable");
        assert!(text.contains(old), "{old}: {text}");
        fs::write(&config, text.replace(old, new)).expect("the configuration is writable");
    }

    fn lists(&self, api: usize) -> usize {
        self.apis[api].request_count(ApiRequest::List(ObjectKind::Service))
    }
}

#[test]
fn directives_can_be_added_moved_and_removed() {
    let test_bed = ReloadTestBed::new();
    let drain = |namespace: &str| {
        json!({
            "metadata": {"name": "directive", "namespace": namespace, "labels": {"signpost.dev/directive": ""}},
            "data": {"action": "drain"},
        })
    };
    test_bed.apis[0].put(ObjectKind::Directive, drain("one"));
    test_bed.apis[1].put(ObjectKind::Directive, drain("two"));
    let refused = |expected: &str| {
        let error = test_bed.signpost.run_command(&["drain", "cluster-1"]).expect_err("nothing reads the directive");
        assert!(error.contains(expected), "{error}");
    };
    refused("directives are off: set `directives: true`");
    test_bed.edit("clusters:\n", "directives: true\nnamespace: one\nclusters:\n");
    refused("the running server reads no directives of cluster-1: reload its configuration");
    test_bed.signpost.reload();
    test_bed.expect_addresses(&["104.16.2.1"]);
    test_bed.edit("namespace: one", "namespace: two");
    refused("from the namespace one, but the configuration names two: reload it");
    test_bed.signpost.reload();
    test_bed.expect_addresses(&["104.16.1.1"]);
    // No list would remove the known directives any more.
    test_bed.reload_with("directives: true\n", "");
    test_bed.expect_addresses(&["104.16.1.1", "104.16.2.1"]);
}

#[test]
fn changed_credentials_restart_their_source() {
    let test_bed = ReloadTestBed::new();
    let before = [test_bed.lists(0), test_bed.lists(1)];
    // The same cluster with other content, and then another cluster behind the same file.
    let text = test_bed.apis[0].kubeconfig("good").replace("{server", "{disable-compression: true, server");
    fs::write(test_bed.kubeconfig(0), text).expect("the directory is writable");
    test_bed.signpost.reload();
    wait_for("a new list", DEADLINE, || if test_bed.lists(0) > before[0] { Ok(()) } else { Err("none".to_owned()) });
    let other = start_api(&test_bed.runtime, "uid-3", "104.16.3.1");
    fs::write(test_bed.kubeconfig(0), other.kubeconfig("good")).expect("the directory is writable");
    test_bed.signpost.reload();
    test_bed.expect_addresses(&["104.16.2.1", "104.16.3.1"]);
    assert_eq!(test_bed.lists(1), before[1], "the other source continues");
    // An unusable kubeconfig is an error of the configuration.
    fs::write(test_bed.kubeconfig(0), "clusters: 7\n").expect("the directory is writable");
    let rejected = "configuration not reloaded, keeping the previous one";
    test_bed.signpost.request_reload();
    wait_for("the rejection", DEADLINE, || match test_bed.signpost.log() {
        log if log.contains(rejected) && log.contains("0.kubeconfig: not a valid kubeconfig") => Ok(()),
        log => Err(log),
    });
    test_bed.expect_addresses(&["104.16.2.1", "104.16.3.1"]);
}

#[test]
fn a_source_that_restarts_with_the_same_kubeconfig_accepts_no_other_cluster() {
    let test_bed = ReloadTestBed::new();
    test_bed.apis[0].set_uid("uid-other");
    test_bed.reload_with("clusters:\n", "directives: true\nclusters:\n");
    wait_for("a warning about the other cluster", DEADLINE, || match test_bed.signpost.log() {
        log if log.contains("belongs to another cluster (UID uid-other") => Ok(()),
        log => Err(log),
    });
}

#[test]
fn limits_and_the_state_directory_take_effect() {
    let test_bed = ReloadTestBed::new();
    let state = test_bed.directory.path().join("state");
    test_bed.reload_with("clusters:\n", &format!("state: {{directory: '{}'}}\nclusters:\n", state.display()));
    wait_for("a snapshot", DEADLINE, || match state.join("cluster-1.snapshot").exists() {
        true => Ok(()),
        false => Err("there is none".to_owned()),
    });
    let before = test_bed.lists(0);
    test_bed.reload_with("limits: {", "limits: {endpointsPerService: 7, ");
    wait_for("a list with the new limit", DEADLINE, || match test_bed.lists(0) {
        count if count > before => Ok(()),
        _ => Err("none".to_owned()),
    });
    test_bed.expect_addresses(&["104.16.1.1", "104.16.2.1"]);
}
