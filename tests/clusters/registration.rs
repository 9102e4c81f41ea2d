//! Clusters that Secrets register, with real API servers. The program answers queries while clusters change.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::json;
use signpost_testkit::cluster::{Cluster, Controllers, User};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get, metric};
use signpost_testkit::{assert_holds, check_equal, free_port, wait_for};

/// Deadline for a change to show in the answers. It allows for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(90);
const NAMESPACE: &str = "signpost-clusters";

/// Load balancer addresses of the clusters. They are globally routable, because special-purpose addresses
/// need `ingressCidrs`.
const CENTRAL: &str = "104.197.117.10";
const OSLO: &str = "104.197.74.77";
const ROME: &str = "104.197.38.157";

/// Creates a Service with one ready endpoint and a load balancer address. The test runs no controllers that
/// would do so.
fn publish(cluster: &Cluster, name: &str, ingress: &str) {
    cluster.apply(&format!(
        "
apiVersion: v1
kind: Namespace
metadata: {{name: shop}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: shop}}
spec: {{type: LoadBalancer, allocateLoadBalancerNodePorts: false, ports: [{{name: web, port: 80}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}-1, namespace: shop, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
endpoints: [{{addresses: [10.1.0.1], conditions: {{ready: true}}}}]
ports: [{{name: web, port: 80, protocol: TCP}}]
"
    ));
    cluster.set_ingress("shop", name, &[ingress]);
}

/// Creates the Secret that registers a cluster.
fn register(central: &Cluster, name: &str, kubeconfig: &str) {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"signpost.dev/cluster": ""}},
        "stringData": {"kubeconfig": kubeconfig},
    });
    central.apply(&secret.to_string());
}

fn unregister(central: &Cluster, name: &str) {
    central.kubectl(&["-n", NAMESPACE, "delete", "secret", name]);
}

fn named(service: &str) -> String {
    format!("{service}.shop.{ZONE}")
}

fn check_answer(signpost: &Signpost, service: &str, expected: &[&str]) -> Result<(), String> {
    let reply = Dig::at(signpost.ports.external).query(&named(service), "A")?;
    let mut actual = reply.addresses();
    actual.sort_unstable();
    let status = if expected.is_empty() { "NXDOMAIN" } else { "NOERROR" };
    match reply.status == status && actual == sorted_addresses(expected) {
        true => Ok(()),
        false => Err(format!("expected {expected:?}, got {reply:?}")),
    }
}

#[track_caller]
fn wait_for_answer(signpost: &Signpost, service: &str, expected: &[&str]) {
    wait_for(&format!("{service} at {expected:?}"), DEADLINE, || check_answer(signpost, service, expected));
}

#[track_caller]
fn wait_for_metric(signpost: &Signpost, name: &str, expected: f64) {
    wait_for(&format!("{name} {expected}"), DEADLINE, || {
        let metrics = http_get(signpost.ports.admin, "/metrics").map_err(|error| error.to_string())?;
        check_equal(metric(&metrics, name), Some(expected))
    });
}

/// Returns the complete log, not only its end.
fn log(signpost: &Signpost) -> String {
    fs::read_to_string(signpost.log_file()).expect("the log")
}

/// Returns how often all Services of a cluster were listed.
fn lists(signpost: &Signpost, cluster: &str) -> usize {
    let is_list = |line: &&str| line.contains("listed") && line.contains("services") && line.contains(cluster);
    log(signpost).lines().filter(is_list).count()
}

fn setup(central: &Cluster, state: &Path) -> Setup {
    let kubeconfig = central.kubeconfig();
    Setup {
        sync_wait: Duration::from_secs(10),
        sections: format!(
            "clusterSecrets: {{namespace: {NAMESPACE}, cluster: cluster-1, localServers: true, \
             namespaces: [shop], allowedPublicCidrs: all}}\n\
             state: {{directory: '{}'}}\n\
             directives: true\n",
            state.display()
        ),
        ..Setup::new(vec![MemberSource::Kubeconfig(kubeconfig)])
    }
}

#[test]
fn clusters_are_registered_and_removed_while_queries_are_answered() {
    let start = |name| thread::spawn(move || Cluster::start_with(name, Controllers::None));
    let [central, oslo, rome] =
        ["central", "oslo", "rome"].map(start).map(|started| started.join().expect("the reason is in the panic above"));
    for (cluster, ingress) in [(&central, CENTRAL), (&oslo, OSLO), (&rome, ROME)] {
        publish(cluster, "cart", ingress);
        publish(cluster, &format!("only-{}", cluster.name), ingress);
    }
    central.kubectl(&["apply", "-k", concat!(env!("CARGO_MANIFEST_DIR"), "/config/rbac/registration")]);
    let role = ["create", "rolebinding", "reader", "--role=signpost-registration", "--user=reader"];
    central.kubectl(&[&["-n", NAMESPACE][..], &role].concat());
    let state = tempfile::tempdir().expect("a temporary directory");
    let signpost = Signpost::start(&setup(&central, state.path()));
    wait_for_answer(&signpost, "cart", &[CENTRAL]);
    wait_for_answer(&signpost, "only-rome", &[]);

    let listed = register_clusters(&signpost, &central, &oslo, &rome, &state);

    check_invalid_secrets(&signpost, &central, &oslo);

    // Operators can drain a registered cluster with credentials of their own.
    let refused = signpost.run_command(&["drain", "oslo"]).expect_err("missing credentials");
    assert!(refused.contains("a registered cluster needs --kubeconfig"), "{refused}");
    let admin = oslo.kubeconfig_for(User::Admin).display().to_string();
    signpost.run_command(&["drain", "oslo", "--kubeconfig", &admin]).expect("a successful drain");
    wait_for_answer(&signpost, "cart", &[CENTRAL, ROME]);
    signpost.run_command(&["undrain", "oslo", "--kubeconfig", &admin]).expect("a successful undrain");
    wait_for_answer(&signpost, "cart", &[CENTRAL, OSLO, ROME]);

    rotate_credentials(&signpost, &central, &oslo);
    assert_eq!((lists(&signpost, "cluster-1"), lists(&signpost, "rome")), (1, listed), "no other source restarted");

    // A Secret that becomes invalid does not remove its cluster.
    register(&central, "oslo", "no: kubeconfig");
    wait_for_metric(&signpost, "signpost_cluster_secrets_rejected{reason=\"kubeconfig\"}", 1.0);
    wait_for_answer(&signpost, "cart", &[CENTRAL, OSLO, ROME]);
    register(&central, "oslo", &oslo.kubeconfig_text(User::Voter));
    wait_for_metric(&signpost, "signpost_cluster_secrets_rejected{reason=\"kubeconfig\"}", 0.0);

    let signpost = restart_without_central_cluster(signpost, &central, &oslo, &rome, &state);

    // A cluster is removed with the label of its Secret, or with the Secret.
    central.kubectl(&["-n", NAMESPACE, "label", "secret", "oslo", "signpost.dev/cluster-"]);
    wait_for_answer(&signpost, "cart", &[CENTRAL, ROME]);
    wait_for_answer(&signpost, "only-oslo", &[]);
    unregister(&central, "rome");
    wait_for_answer(&signpost, "cart", &[CENTRAL]);
    wait_for_answer(&signpost, "only-rome", &[]);
    wait_for_metric(&signpost, "signpost_registered_clusters", 0.0);
    wait_for("the deletion of the snapshots", DEADLINE, || {
        let left = ["oslo", "rome"].map(|name| state.path().join(format!("{name}.snapshot")).exists());
        check_equal(left, [false, false])
    });
    let logged = log(&signpost);
    for secret in ["reader-token", "voter-token", "BEGIN CERTIFICATE"] {
        assert!(!logged.contains(secret), "{secret} in the log");
    }
    signpost.stop();
}

/// A second cluster whose name sorts first changes the ID of the first one. Its source must not restart.
/// Returns the number of lists of `rome`.
fn register_clusters(
    signpost: &Signpost,
    central: &Cluster,
    oslo: &Cluster,
    rome: &Cluster,
    state: &tempfile::TempDir,
) -> usize {
    let file = state.path().join("rome.kubeconfig");
    fs::write(&file, rome.kubeconfig_text(User::Reader)).expect("the file is writable");
    let from = format!("--from-file=kubeconfig={}", file.display());
    central.kubectl(&["-n", NAMESPACE, "create", "secret", "generic", "rome", &from]);
    central.kubectl(&["-n", NAMESPACE, "label", "secret", "rome", "signpost.dev/cluster="]);
    fs::remove_file(&file).expect("the file is writable");
    wait_for_answer(signpost, "cart", &[CENTRAL, ROME]);
    wait_for_answer(signpost, "only-rome", &[ROME]);
    let listed = lists(signpost, "rome");
    register(central, "oslo", &oslo.kubeconfig_text(User::Reader));
    wait_for_answer(signpost, "cart", &[CENTRAL, OSLO, ROME]);
    wait_for_metric(signpost, "signpost_registered_clusters", 2.0);
    wait_for_metric(signpost, "signpost_cluster_synced{cluster=\"oslo\"}", 1.0);
    publish(rome, "late", ROME);
    wait_for_answer(signpost, "late", &[ROME]);
    publish(central, "late", CENTRAL);
    wait_for_answer(signpost, "late", &[CENTRAL, ROME]);
    assert_eq!((lists(signpost, "cluster-1"), lists(signpost, "rome")), (1, listed), "no other source restarted");
    // Only the internal listener of a cluster returns that cluster's own clusterIP.
    let cluster_ip = |cluster: &Cluster| {
        cluster.kubectl(&["-n", "shop", "get", "service", "cart", "-o", "jsonpath={.spec.clusterIP}"])
    };
    let inside = Dig::at(signpost.ports.internal).query(&named("cart"), "A").expect("an answer").addresses();
    assert_eq!(inside[0], cluster_ip(central).parse::<std::net::IpAddr>().expect("an address"));
    let mut others = inside[1..].to_vec();
    others.sort_unstable();
    assert_eq!(others, sorted_addresses(&[OSLO, ROME]));
    listed
}

/// Invalid Secrets are reported and do not affect the other clusters.
fn check_invalid_secrets(signpost: &Signpost, central: &Cluster, oslo: &Cluster) {
    let good = oslo.kubeconfig_text(User::Reader);
    register(central, "exec", &good.replace(r#"{"token":"reader-token"}"#, r#"{"exec":{"command":"/bin/sh"}}"#));
    register(central, "cluster-1", &good);
    register(central, "plain", &good.replace("https://", "http://"));
    register(central, "duplicate", &good);
    let unlabelled = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "other", "namespace": NAMESPACE},
        "stringData": {"kubeconfig": good},
    });
    central.apply(&unlabelled.to_string());
    let unreachable = good.replace(&oslo.address.to_string(), &format!("127.0.0.1:{}", free_port()));
    register(central, "unreachable", &unreachable);
    for (reason, count) in [("forbidden", 1.0), ("name", 1.0), ("server", 1.0), ("object", 0.0)] {
        wait_for_metric(signpost, &format!("signpost_cluster_secrets_rejected{{reason=\"{reason}\"}}"), count);
    }
    // Registered but unusable: `unreachable` does not answer, and `duplicate` is another name of `oslo`.
    wait_for_metric(signpost, "signpost_registered_clusters", 4.0);
    wait_for_metric(signpost, "signpost_cluster_synced{cluster=\"unreachable\"}", 0.0);
    wait_for_answer(signpost, "cart", &[CENTRAL, OSLO, ROME]);
    // A registered cluster that was never listed does not turn NXDOMAIN into SERVFAIL.
    wait_for_answer(signpost, "nothing", &[]);
    let logged = log(signpost);
    for expected in [
        "secret=exec",
        "data.kubeconfig: users[0].user.exec is not allowed in a registration Secret",
        "secret=cluster-1",
    ] {
        assert!(logged.contains(expected), "{expected}: {logged}");
    }
    let (_, diagnosed) = signpost.run_with_status(&["diagnose"]);
    for expected in [
        "FAILED  Secret exec: data.kubeconfig: users[0].user.exec is not allowed in a registration Secret",
        "FAILED  Secret cluster-1: metadata.name is already the name of a cluster in the configuration",
        "passed  clusterSecrets: 7 Secrets with the label signpost.dev/cluster in signpost-clusters",
        "passed  cluster rome: its API server answers",
        "FAILED  cluster unreachable: its API server does not answer",
    ] {
        assert!(diagnosed.contains(expected), "{expected}: {diagnosed}");
    }
    for name in ["exec", "cluster-1", "plain", "duplicate", "unreachable"] {
        unregister(central, name);
    }
    wait_for_metric(signpost, "signpost_registered_clusters", 2.0);
    signpost.reload();
    check_answer(signpost, "cart", &[CENTRAL, OSLO, ROME]).expect("the answer after a reload");
}

/// New credentials replace the previous ones, which become invalid. All answers must contain the cluster.
fn rotate_credentials(signpost: &Signpost, central: &Cluster, oslo: &Cluster) {
    let rotated = AtomicBool::new(false);
    thread::scope(|scope| {
        let watch = scope.spawn(|| {
            while !rotated.load(Ordering::Relaxed) {
                check_answer(signpost, "cart", &[CENTRAL, OSLO, ROME])?;
            }
            Ok::<_, String>(())
        });
        register(central, "oslo", &oslo.kubeconfig_text(User::Voter));
        wait_for("the restarted source", DEADLINE, || check_equal(lists(signpost, "oslo"), 2));
        let voters = r#"{"subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "voter"}]}"#;
        oslo.kubectl(&["patch", "clusterrolebinding", "reader", "--type=merge", "-p", voters]);
        publish(oslo, "rotated", OSLO);
        wait_for_answer(signpost, "rotated", &[OSLO]);
        rotated.store(true, Ordering::Relaxed);
        watch.join().expect("no panic").expect("complete answers during the change");
    });
}

/// Checks that an instance without snapshots gets the registered clusters from `sibling`.
fn check_new_pod(sibling: &Signpost, central: &Cluster) {
    let state = tempfile::tempdir().expect("a temporary directory");
    let mut setup = Setup { sync_wait: Duration::ZERO, ..setup(central, state.path()) };
    setup.sections = setup.sections.replace("state: {", &format!("state: {{copyFrom: '{}', ", sibling.ports.admin));
    wait_for_answer(&Signpost::start(&setup), "only-oslo", &[OSLO]);
}

/// Without the API server that holds the Secrets, the registered clusters remain in use.
fn restart_without_central_cluster(
    signpost: Signpost,
    central: &Cluster,
    oslo: &Cluster,
    rome: &Cluster,
    state: &tempfile::TempDir,
) -> Signpost {
    central.kill();
    publish(rome, "meanwhile", ROME);
    wait_for_answer(&signpost, "meanwhile", &[ROME]);
    assert_holds("the answer contains all clusters", Duration::from_secs(3), || {
        check_answer(&signpost, "cart", &[CENTRAL, OSLO, ROME])
    });
    check_new_pod(&signpost, central);
    signpost.stop();
    // After a restart, the program uses the registrations on disk, which contain no credentials.
    let signpost = Signpost::start(&setup(central, state.path()));
    wait_for_answer(&signpost, "cart", &[CENTRAL, OSLO, ROME]);
    wait_for_answer(&signpost, "only-oslo", &[OSLO]);
    let nothing = Dig::at(signpost.ports.external).query(&named("nothing"), "A").expect("an answer");
    assert_eq!(nothing.status, "SERVFAIL", "an unknown cluster may have this service");
    for entry in fs::read_dir(state.path()).expect("the file exists") {
        let entry = entry.expect("the directory is readable").path();
        let content = fs::read(&entry).expect("the directory is readable");
        let holds = |secret: &str| content.windows(secret.len()).any(|part| part == secret.as_bytes());
        assert!(!holds("-token") && !holds("certificate-authority"), "{}", entry.display());
    }
    central.restart();
    wait_for_metric(&signpost, "signpost_cluster_from_snapshot{cluster=\"oslo\"}", 0.0);
    publish(oslo, "after", OSLO);
    wait_for_answer(&signpost, "after", &[OSLO]);
    wait_for_answer(&signpost, "nothing", &[]);
    signpost
}
