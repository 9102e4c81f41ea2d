//! `signpost federate` with a federation API and three member clusters: real API servers, kubectl and dig.

mod applications;
mod cases;

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use signpost_testkit::cluster::{Cluster, Controllers, User};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::federate::Federate;
use signpost_testkit::shared::{FixtureGuard, SharedFixture};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE};
use signpost_testkit::{assert_holds, check_equal, wait_for};

/// Deadline for a change to show in another cluster. It allows for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(60);
/// Value of `deadAfter`, which is five minutes by default.
const DEAD_AFTER: Duration = Duration::from_secs(10);
/// Load balancer addresses of the members. They are globally routable, because special-purpose addresses
/// (RFC 6890) need `ingressCidrs`.
const INGRESS: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];

/// Aggregated API whose server does not exist.
const BROKEN_API: &str = "
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.broken.example.com}
spec:
  group: broken.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: default, name: missing}
";

/// API servers of a federation.
struct Federation {
    api: Cluster,
    members: Vec<Cluster>,
}

impl Federation {
    fn start(members: &[&'static str]) -> Federation {
        let start = |name: &'static str, controllers| thread::spawn(move || Cluster::start_with(name, controllers));
        let api = start("federation-1", Controllers::Namespaces);
        let members: Vec<_> = members.iter().map(|name| start(name, Controllers::Applications)).collect();
        let join = |started: thread::JoinHandle<Cluster>| started.join().expect("the cause is in the panic above");
        let members: Vec<Cluster> = members.into_iter().map(join).collect();
        members.iter().for_each(Cluster::schedule_pods);
        Federation { api: join(api), members }
    }

    fn start_program(&self) -> Federate {
        Federate::start(&self.api, &self.members, &format!("deadAfter: {}s\n", DEAD_AFTER.as_secs()))
    }
}

static FEDERATION: SharedFixture<Federation> =
    SharedFixture::new(|| Federation::start(&["cluster-1", "cluster-2", "cluster-3"]));

/// Returns the API servers in working order. Each test uses its own namespace.
fn federation() -> FixtureGuard<Federation> {
    let federation = FEDERATION.lock();
    federation.members.iter().for_each(Cluster::repair);
    federation.api.repair();
    federation
}

/// Returns a field of an object, or an error if the object is missing.
fn field(cluster: &Cluster, namespace: &str, object: &str, path: &str) -> Result<String, String> {
    let path = format!("jsonpath={{{path}}}");
    cluster.try_kubectl(&["-n", namespace, "get", object, "-o", &path])
}

fn wait_for_field(cluster: &Cluster, namespace: &str, object: &str, path: &str, expected: &str) {
    wait_for(&format!("{object} {path} in {}", cluster.name), DEADLINE, || {
        check_equal(field(cluster, namespace, object, path)?.as_str(), expected)
    });
}

fn exists(cluster: &Cluster, namespace: &str, object: &str) -> bool {
    !cluster.kubectl(&["-n", namespace, "get", object, "--ignore-not-found", "-o", "name"]).is_empty()
}

fn service(namespace: &str, name: &str) -> String {
    format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: {namespace}}}
spec: {{selector: {{app: {name}}}, ports: [{{port: 80}}]}}
"
    )
}

fn create_namespace(federation: &Federation, namespace: &str) {
    federation.api.kubectl(&["create", "namespace", namespace]);
}

const IMAGE: &str = ".spec.template.spec.containers[0].image";

fn kubectl(cluster: &Cluster, namespace: &str, command: &str) -> String {
    cluster.kubectl(&["-n", namespace].into_iter().chain(command.split(' ')).collect::<Vec<_>>())
}

fn wait_for_event(federation: &Federation, expected: &str) {
    wait_for(&format!("the Event {expected:?}"), DEADLINE, || {
        let path = r#"jsonpath={range .items[*]}{.reason} {.involvedObject.name}: {.message}{"\n"}{end}"#;
        let events = federation.api.try_kubectl(&["get", "events", "-A", "-o", path])?;
        if events.contains(expected) { Ok(()) } else { Err(events) }
    });
}

/// Returns an admission policy for one namespace. `body` contains its `mutations` or `validations`.
fn policy(kind: &str, namespace: &str, resource: &str, body: &str) -> String {
    let action = if kind == "Validating" { ", validationActions: [Deny]" } else { "" };
    format!(
        "apiVersion: admissionregistration.k8s.io/v1
kind: {kind}AdmissionPolicy
metadata: {{name: {namespace}}}
spec:
  matchConstraints:
    namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {namespace}}}}}
    resourceRules: [{{apiGroups: ['*'], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [{resource}]}}]
{body}
---
apiVersion: admissionregistration.k8s.io/v1
kind: {kind}AdmissionPolicyBinding
metadata: {{name: {namespace}}}
spec: {{policyName: {namespace}{action}}}
"
    )
}

const WIDGETS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  names: {kind: Widget, listKind: WidgetCollection, plural: widgets}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

/// The example of the 2015 design "Cross-cluster Load Balancing and Service Discovery".
#[test]
fn the_walk_through_of_the_design_works() {
    let federation = federation();
    let _federate = federation.start_program();
    let sources = federation.members.iter().map(|member| MemberSource::Kubeconfig(member.kubeconfig()));
    let signpost = Signpost::start(&Setup::new(sources.collect()));
    let example = |file: &str| format!("{}/config/federation/example/{file}", env!("CARGO_MANIFEST_DIR"));
    let context = "--context=federation-1";
    create_namespace(&federation, "my-namespace");
    federation.api.kubectl(&["create", "-f", &example("my-service.yaml"), context]);
    federation.api.kubectl(&["create", "-f", &example("my-replication-controller.yaml"), context]);
    for (member, ingress) in federation.members.iter().zip(INGRESS) {
        wait_for_field(member, "my-namespace", "service/my-service", ".spec.type", "LoadBalancer");
        member.set_ingress("my-namespace", "my-service", &[ingress]);
        wait_for_field(member, "my-namespace", "replicationcontrollers", ".items[0].status.readyReplicas", "2");
    }
    let name = format!("my-service.my-namespace.{ZONE}");
    wait_for("the name of the service", DEADLINE, || {
        let printed = federation.api.try_kubectl(&["-n", "my-namespace", "get", "service", "my-service", context])?;
        if printed.contains(&name) { Ok(()) } else { Err(printed) }
    });
    wait_for("three addresses", DEADLINE, || {
        check_equal(Dig::at(signpost.ports.external).address_set(&name, "A")?, sorted_addresses(&INGRESS))
    });
    wait_for_field(&federation.api, "my-namespace", "replicationcontrollers", ".items[0].status.readyReplicas", "6");
}

#[test]
fn a_deployment_rolls_out_and_moves() {
    let federation = federation();
    let _federate = federation.start_program();
    create_namespace(&federation, "moves");
    let api = &federation.api;
    api.apply(
        "apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: moves}
spec:
  replicas: 5
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: none}]}}
",
    );
    api.kubectl(&["-n", "moves", "rollout", "status", "deployment/web", "--timeout=60s"]);
    api.kubectl(&["-n", "moves", "wait", "--for=condition=Available", "deployment/web", "--timeout=60s"]);
    let replicas = || -> Vec<u32> {
        let read =
            |member| field(member, "moves", "deployment/web", ".spec.replicas").map_or(0, |n| n.parse().unwrap_or(0));
        federation.members.iter().map(read).collect()
    };
    assert_eq!(replicas().iter().sum::<u32>(), 5);
    assert!(replicas().iter().all(|&n| n == 1 || n == 2), "{:?}", replicas());
    api.kubectl(&["-n", "moves", "annotate", "deployment/web", "signpost.dev/clusters=cluster-1,cluster-2"]);
    wait_for("no replicas in cluster-3", DEADLINE, || check_equal(replicas()[2], 0));
    assert_eq!(replicas().iter().sum::<u32>(), 5);
    assert!(exists(&federation.members[2], "moves", "deployment/web"), "the controller deletes nothing");
    api.kubectl(&["-n", "moves", "delete", "deployment/web", "--timeout=60s"]);
    for member in &federation.members {
        assert!(!exists(member, "moves", "deployment/web"), "{}", member.name);
    }
}

#[test]
fn a_stopped_member_delays_only_itself() {
    let federation = federation();
    let federate = federation.start_program();
    create_namespace(&federation, "stopped");
    let [first, second, third] = federation.members.as_slice() else { panic!("three members") };
    federation.api.apply(&service("stopped", "old"));
    for member in [first, second, third] {
        wait_for_field(member, "stopped", "service/old", ".spec.ports[0].port", "80");
    }
    third.kill();
    wait_for("cluster-3 to be unreachable", DEADLINE, || {
        check_equal(&federate.status()["clusters"][2]["isReachable"], &Value::Bool(false))
    });
    federation.api.apply(&service("stopped", "new"));
    wait_for_field(first, "stopped", "service/new", ".spec.ports[0].port", "80");
    wait_for_field(second, "stopped", "service/new", ".spec.ports[0].port", "80");
    // After `deadAfter`, the deletion ends without the member.
    federation.api.kubectl(&["-n", "stopped", "delete", "service", "old", "--timeout=60s"]);
    assert!(!exists(first, "stopped", "service/old") && !exists(second, "stopped", "service/old"));
    let records = || {
        let label = "signpost.dev/record=tombstone";
        federation.api.try_kubectl(&["-n", "signpost", "get", "configmaps", "-l", label, "-o", "name"])
    };
    assert_eq!(records().map(|names| names.lines().count()), Ok(1), "the missed deletion is recorded");
    third.restart();
    wait_for_field(third, "stopped", "service/new", ".spec.ports[0].port", "80");
    wait_for("the missed deletion", DEADLINE, || check_equal(exists(third, "stopped", "service/old"), false));
    wait_for("no record of the deletion", DEADLINE, || check_equal(records()?.as_str(), ""));
}

#[test]
fn problems_in_one_cluster_are_reported_and_others_continue() {
    let federation = federation();
    let _federate = federation.start_program();
    create_namespace(&federation, "problems");
    let [first, second, third] = federation.members.as_slice() else { panic!("three members") };
    for member in [second, third] {
        wait_for("the namespace", DEADLINE, || check_equal(exists(member, "", "namespace/problems"), true));
    }
    second.apply(&service("problems", "taken").replace("80", "8080"));
    third.apply(
        "apiVersion: v1
kind: ResourceQuota
metadata: {name: none, namespace: problems}
spec: {hard: {services: '0'}}
",
    );
    // No controller copies the limits to the status, which the API server reads.
    let status = r#"{"status":{"hard":{"services":"0"},"used":{"services":"0"}}}"#;
    third.kubectl(&[
        "-n",
        "problems",
        "patch",
        "resourcequota",
        "none",
        "--subresource=status",
        "--type=merge",
        "-p",
        status,
    ]);
    federation.api.apply(&service("problems", "taken"));
    wait_for_field(first, "problems", "service/taken", ".spec.ports[0].port", "80");
    wait_for("the condition", DEADLINE, || {
        let conditions = field(&federation.api, "problems", "service/taken", ".status.conditions")?;
        let expected = ["cluster-2: AlreadyExists", "cluster-3: QuotaExceeded"];
        if expected.iter().all(|text| conditions.contains(text)) { Ok(()) } else { Err(conditions) }
    });
    wait_for("the Events", DEADLINE, || {
        let described = federation.api.try_kubectl(&["-n", "problems", "describe", "service", "taken"])?;
        if described.contains("AlreadyExists") && described.contains("QuotaExceeded") { Ok(()) } else { Err(described) }
    });
    assert_eq!(field(second, "problems", "service/taken", ".spec.ports[0].port").as_deref(), Ok("8080"));
    federation.api.kubectl(&["-n", "problems", "annotate", "service/taken", "signpost.dev/adopt=true"]);
    wait_for_field(second, "problems", "service/taken", ".spec.ports[*].port", "80");
    federation.api.kubectl(&["-n", "problems", "delete", "service", "taken", "--timeout=60s"]);
    assert!(!exists(first, "problems", "service/taken"));
    assert!(exists(second, "problems", "service/taken"), "an adopted object is released");

    federation.api.apply(&service("problems", "misspelt"));
    wait_for_field(first, "problems", "service/misspelt", ".spec.ports[0].port", "80");
    federation.api.kubectl(&["-n", "problems", "annotate", "service/misspelt", "signpost.dev/on-delete=keep"]);
    wait_for("the condition", DEADLINE, || {
        let reasons = field(&federation.api, "problems", "service/misspelt", ".status.conditions[*].reason")?;
        check_equal(reasons.as_str(), "InvalidAnnotation")
    });
}

#[test]
fn deleted_namespaces_keep_what_others_created() {
    let federation = federation();
    let _federate = federation.start_program();
    create_namespace(&federation, "deleted");
    federation.api.apply(&service("deleted", "web"));
    federation.api.kubectl(&["-n", "deleted", "create", "deployment", "web", "--image=none", "--replicas=3"]);
    for member in &federation.members {
        wait_for_field(member, "deleted", "service/web", ".spec.ports[0].port", "80");
        wait_for_field(member, "deleted", "deployment/web", ".status.readyReplicas", "1");
    }
    let [first, second, third] = federation.members.as_slice() else { panic!("three members") };
    second.kubectl(&["-n", "deleted", "create", "role", "local", "--verb=get", "--resource=pods"]);
    second.kubectl(&["-n", "deleted", "create", "ingress", "local", "--default-backend=web:80"]);
    third.apply(BROKEN_API);
    wait_for("a failed discovery", DEADLINE, || {
        check_equal(third.try_kubectl(&["get", "--raw=/apis"])?.contains("broken.example.com"), true)
    });
    let deleted = federation.api.try_kubectl(&["delete", "namespace", "deleted", "--timeout=60s"]);
    third.kubectl(&["delete", "apiservice", "v1.broken.example.com"]);
    deleted.expect("members that keep the namespace do not block the deletion");
    wait_for("the end of the namespace", DEADLINE, || check_equal(exists(first, "", "namespace/deleted"), false));
    for member in [second, third] {
        assert_eq!(field(member, "", "namespace/deleted", ".status.phase").as_deref(), Ok("Active"), "{}", member.name);
        assert!(!exists(member, "deleted", "service/web"), "{}", member.name);
    }
    assert!(exists(second, "deleted", "role/local") && exists(second, "deleted", "ingress/local"));
    wait_for("the Events", DEADLINE, || {
        let events = federation.api.try_kubectl(&["get", "events", "--field-selector=reason=NamespaceKept"])?;
        let expected = [
            "cluster-2: keeps the namespace: it contains Ingress local, Role local",
            "cluster-3: keeps the namespace: it might contain objects that the federation did not create: \
             cannot discover the kinds of \
             broken.example.com/v1 (its APIService is unavailable)",
        ];
        if expected.iter().all(|text| events.contains(text)) { Ok(()) } else { Err(events) }
    });
}

#[test]
fn only_one_name_of_a_cluster_is_used() {
    let federation = federation();
    let members = &federation.members[..1];
    let file = members[0].kubeconfig_through_as(members[0].address, User::Admin);
    // The settings follow the list of clusters, so they can extend it.
    let twin = format!("- {{name: twin, kubeconfig: {{file: '{}'}}}}\n", file.display());
    let federate = Federate::start(&federation.api, members, &twin);
    wait_for("one usable member", DEADLINE, || {
        let status = federate.try_status()?;
        let mut reachable = [0, 1].map(|index| status["clusters"][index]["isReachable"].as_bool());
        reachable.sort_unstable();
        check_equal(reachable, [Some(false), Some(true)])
    });
}

/// Copies the data of etcd. Rust's library has no function for directories.
fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.is_ok_and(|status| status.success()), "cp failed");
}

#[test]
fn a_lost_or_restored_federation_api_changes_no_member() {
    let federation = federation();
    let federate = federation.start_program();
    let api = &federation.api;
    let members = &federation.members;
    create_namespace(&federation, "restored");
    let names = ["changed", "deleted", "kept"];
    names.iter().for_each(|name| api.apply(&service("restored", name)));
    for member in members {
        names.iter().for_each(|name| {
            wait_for_field(member, "restored", &format!("service/{name}"), ".spec.ports[0].port", "80")
        });
    }
    let backup = tempfile::tempdir().expect("the temporary directory is writable");
    let saved = backup.path().join("saved");
    api.replace_data(|data| copy(data, &saved));
    api.apply(&service("restored", "changed").replace("80", "8080"));
    wait_for("the deletion", DEADLINE, || {
        api.try_kubectl(&["-n", "restored", "delete", "service", "deleted", "--timeout=20s"])
    });
    for member in members {
        wait_for_field(member, "restored", "service/changed", ".spec.ports[0].port", "8080");
    }
    let versions = || -> Vec<String> {
        let read = |member: &Cluster| {
            member.kubectl(&[
                "get",
                "services,namespaces",
                "-A",
                "-o",
                "jsonpath={range .items[*]}{.metadata.name}={.metadata.resourceVersion} {end}",
            ])
        };
        members.iter().map(read).collect()
    };
    let before = versions();

    api.replace_data(|data| {
        fs::remove_dir_all(data).expect("the data of etcd");
    });
    let is_paused = || match federate.status()["paused"].as_str() {
        Some(reason) => Ok(reason.to_owned()),
        None => Err("not paused".to_owned()),
    };
    wait_for("the controller to notice the empty API", DEADLINE, is_paused);
    assert_holds("the members are unchanged", Duration::from_secs(5), || check_equal(versions(), before.clone()));

    api.replace_data(|data| {
        fs::remove_dir_all(data).expect("the data of etcd");
        copy(&saved, data);
    });
    assert!(exists(api, "restored", "service/deleted"), "the backup contains the deleted object");
    wait_for("the controller to notice the restored API", DEADLINE, is_paused);
    assert_holds("the members are unchanged", Duration::from_secs(5), || check_equal(versions(), before.clone()));
    let plan = federate.plan();
    assert!(plan.contains("create") && plan.contains("Service restored/deleted"), "{plan}");

    // The command to continue is part of the message.
    let message = is_paused().expect("a message");
    let command = message.split("kubectl ").nth(1).expect("a command").to_owned();
    api.kubectl(&command.split_whitespace().collect::<Vec<_>>());
    for member in members {
        wait_for_field(member, "restored", "service/deleted", ".spec.ports[0].port", "80");
        wait_for_field(member, "restored", "service/changed", ".spec.ports[0].port", "80");
    }
}

/// `SIGNPOST_STEADY_SECONDS` sets the duration. The safety rules demand ten minutes.
#[test]
fn nothing_is_written_without_changes() {
    let federation = federation();
    let _federate = federation.start_program();
    create_namespace(&federation, "steady");
    federation.api.apply(&service("steady", "web"));
    federation.api.kubectl(&["-n", "steady", "create", "deployment", "web", "--image=none", "--replicas=4"]);
    federation.api.kubectl(&["-n", "steady", "rollout", "status", "deployment/web", "--timeout=60s"]);
    let versions = || -> Result<Vec<String>, String> {
        let path =
            "jsonpath={range .items[*]}{.kind}/{.metadata.name}={.metadata.resourceVersion}={.source.component} {end}";
        let kinds = "namespaces,services,deployments,configmaps,events";
        let clusters = federation.members.iter().chain([&federation.api]);
        // Kubernetes repeats its Events about the unbound claims that earlier tests have left.
        let without_claims = |text: String| {
            text.split_inclusive(' ').filter(|item| !item.ends_with("=persistentvolume-controller ")).collect()
        };
        clusters.map(|cluster| cluster.try_kubectl(&["get", kinds, "-A", "-o", path]).map(without_claims)).collect()
    };
    // The status of the last replicas arrives a moment later.
    let before = wait_for("a steady state", DEADLINE, || {
        let before = versions()?;
        thread::sleep(Duration::from_secs(5));
        check_equal(versions()?, before.clone()).map(|()| before)
    });
    let seconds = std::env::var("SIGNPOST_STEADY_SECONDS").ok().and_then(|text| text.parse().ok()).unwrap_or(20);
    assert_holds("no object changes", Duration::from_secs(seconds), || {
        // Each check runs kubectl four times.
        thread::sleep(Duration::from_secs(5));
        check_equal(versions()?, before.clone())
    });
}
