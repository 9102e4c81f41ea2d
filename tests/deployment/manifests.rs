//! Tests of the shipped manifests: a real API server accepts them, and permissions and hardening are minimal.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::cluster::Cluster;
use signpost_testkit::dig::Dig;
use signpost_testkit::repository;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get};
use signpost_testkit::{check_equal, wait_for};

use crate::chart::{INTERNAL, PUBLIC, VARIANTS, chart, decoded, documents, try_chart};

/// Deadline for Kubernetes' controllers to process an object. It allows for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(90);

fn root() -> &'static Path {
    repository()
}

fn of_kind<'o>(objects: &'o [Value], kind: &str) -> &'o Value {
    let mut found = objects.iter().filter(|object| object["kind"] == kind);
    let first = found.next().unwrap_or_else(|| panic!("no {kind}"));
    assert!(found.next().is_none(), "more than one {kind}");
    first
}

#[test]
fn a_real_api_server_accepts_the_chart_and_creates_pods() {
    let cluster = Cluster::start("deployed");
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("objects").display().to_string();
    let context = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
    let own = json!({
        "name": "cluster-1", "replicas": 3, "podLabels": {"team": "dns"}, "publicService": {"loadBalancerIP": "192.0.2.1"},
        "extraVolumes": [{"name": "more", "emptyDir": {}}], "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
        "extraEnv": [{"name": "MORE"}], "initContainers": [{"name": "first", "image": "a", "securityContext": context}],
    });
    let values = format!("--set-json=chart.clusters=[{own}]");
    let text =
        try_chart(PUBLIC, &["-n", "signpost", "--set=cluster=cluster-1,chart.namespace.create=true", &values]).unwrap();
    fs::write(&file, &text).expect("the directory is writable");
    // The API server validates each field and rejects unknown ones.
    cluster.kubectl(&["apply", "--server-side", "--validate=strict", "--force-conflicts", "-f", &file]);
    // The namespace enforces the profile `restricted`, so that the API server rejects less hardened Pods.
    let label = "jsonpath={.metadata.labels.pod-security\\.kubernetes\\.io/enforce}";
    assert_eq!(cluster.kubectl(&["get", "namespace", "signpost", "-o", label]), "restricted");
    wait_for("Pods with all additions", DEADLINE, || {
        let pods = cluster.kubectl(&["-n", "signpost", "get", "pods", "-l", "team=dns", "-o", "jsonpath={..spec}"]);
        check_equal(["/more", "MORE", "\"first\""].map(|addition| pods.matches(addition).count()), [3; 3])
    });
    let unhardened = "apiVersion: v1\nkind: Pod\nmetadata: {name: unhardened, namespace: signpost}\nspec: {containers: [{name: a, image: a}]}\n";
    let refused = cluster.try_apply(unhardened).expect_err("the Pod violates the profile");
    assert!(refused.contains("violates PodSecurity \"restricted:latest\""), "{refused}");
    // `kubectl diff` fails if applying the manifests again would change anything.
    assert_eq!(cluster.kubectl(&["diff", "--server-side", "-f", &file]), "");
    let selectors = ["/spec/selector/matchLabels", "/spec/podSelector/matchLabels", "/spec/selector"];
    let selector = |object: &Value| selectors.iter().find_map(|path| object.pointer(path)).cloned();
    let selectors = Vec::from_iter(documents(&text).iter().filter_map(selector));
    assert_eq!(selectors, vec![selectors[0].clone(); 5], "all objects select the same Pods");
    let service = cluster.kubectl(&["-n", "signpost", "get", "service", "signpost-public", "-o", "json"]);
    let service: Value = serde_json::from_str(&service).expect("JSON");
    assert_eq!(service["spec"]["loadBalancerIP"], "192.0.2.1");
    assert_eq!(service["spec"]["externalTrafficPolicy"], "Local");
    assert_eq!(service["spec"]["ports"].as_array().map(Vec::len), Some(2), "UDP and TCP");
}

/// Returns the account's permissions without those of every account: resources or paths, names, verbs.
fn rights(cluster: &Cluster, account: &str, namespace: &str) -> BTreeSet<String> {
    let all = |account: &str| -> BTreeSet<String> {
        let account = format!("--as=system:serviceaccount:signpost:{account}");
        let list = cluster.kubectl(&["auth", "can-i", "--list", "--no-headers", "-n", namespace, &account]);
        list.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    };
    &all(account) - &all("an-account-without-roles")
}

/// Permissions that all accounts of the server have in every namespace.
const READ_RIGHTS: [&str; 16] = [
    "clusterloads.signpost.dev [] [] [list watch]",
    "endpointslices.discovery.k8s.io [] [] [list watch]",
    "gateways.gateway.networking.k8s.io [] [] [list watch]",
    "grpcroutes.gateway.networking.k8s.io [] [] [list watch]",
    "horizontalpodautoscalers.autoscaling [] [] [list watch]",
    "httproutes.gateway.networking.k8s.io [] [] [list watch]",
    "ingresses.networking.k8s.io [] [] [list watch]",
    "listenersets.gateway.networking.k8s.io [] [] [list watch]",
    "namespaces [] [] [list watch]",
    "namespaces [] [kube-system] [get]",
    "nodes [] [] [list]",
    "serviceexports.multicluster.x-k8s.io [] [] [list watch]",
    "serviceimports.multicluster.x-k8s.io [] [] [list watch]",
    "serviceloads.signpost.dev [] [] [list watch]",
    "services [] [] [list watch]",
    "tlsroutes.gateway.networking.k8s.io [] [] [list watch]",
];

#[test]
fn the_accounts_have_only_the_necessary_permissions() {
    let cluster = Cluster::start("rights");
    cluster.apply(&chart(INTERNAL));
    let reads = READ_RIGHTS;
    let own = ["configmaps [] [] [list watch]", "leases.coordination.k8s.io [] [] [list watch]"];
    let voter =
        ["configmaps [] [] [create patch list watch]", "leases.coordination.k8s.io [] [] [create patch list watch]"];
    let set = |lists: &[&[&str]]| lists.concat().into_iter().map(str::to_owned).collect::<BTreeSet<_>>();
    let events = ["events [] [] [create]"];
    for account in ["signpost", "signpost-voter"] {
        assert_eq!(rights(&cluster, account, "default"), set(&[&reads]), "{account}");
    }
    let sorted = |rights: BTreeSet<String>| {
        rights
            .into_iter()
            .map(|line| line.replace("list watch create patch", "create patch list watch"))
            .collect::<BTreeSet<_>>()
    };
    assert_eq!(sorted(rights(&cluster, "signpost", "signpost")), set(&[&reads, &own]));
    assert_eq!(sorted(rights(&cluster, "signpost-voter", "signpost")), set(&[&reads, &voter]));
    assert_eq!(sorted(rights(&cluster, "signpost-pod", "signpost")), set(&[&reads, &events, &voter]));
    // Secrets are readable only in the namespace for registrations, and only with this optional role.
    cluster.kubectl(&["apply", "-k", root().join("config/rbac/registration").to_str().expect("UTF-8")]);
    let secrets = ["secrets [] [] [list watch]"];
    assert_eq!(rights(&cluster, "signpost-pod", "signpost-clusters"), set(&[&reads, &events, &secrets]));
    assert_eq!(rights(&cluster, "signpost-pod", "default"), set(&[&reads, &events]));
    assert_eq!(rights(&cluster, "signpost-registration", "signpost-clusters"), set(&[&secrets]));
    assert_eq!(rights(&cluster, "signpost-registration", "signpost"), set(&[]));
    // Instances in other clusters use these accounts.
    assert_eq!(rights(&cluster, "signpost-voter", "signpost-clusters"), set(&[&reads]));
    assert_eq!(rights(&cluster, "signpost-voter", "default"), set(&[&reads]));
    assert_eq!(rights(&cluster, "signpost", "signpost-clusters"), set(&[&reads]));
    assert_eq!(sorted(rights(&cluster, "signpost", "signpost")), set(&[&reads, &own]));

    // These permissions must be sufficient for the shipped configuration.
    let folder = tempfile::tempdir().expect("a temporary directory");
    let kubeconfig = folder.path().join("voter.kubeconfig");
    cluster.write_account_kubeconfig(&kubeconfig, &["--account=signpost-voter"]);
    cluster.apply(
        "apiVersion: v1\nkind: Service\nmetadata: {name: cart, namespace: default}\nspec: {type: LoadBalancer, ports: [{port: 80}]}\n",
    );
    cluster.set_ingress("default", "cart", &["104.16.1.1"]);
    let mut setup = Setup::new(vec![MemberSource::Kubeconfig(kubeconfig)]);
    // Without a region in the configuration, Signpost must read the nodes.
    setup.clusters[0].region = String::new();
    setup.sections = format!(
        "cluster: cluster-1\nhealth: {{quorum: majority}}\nstate: {{directory: '{}'}}\n",
        folder.path().join("state").display()
    );
    let signpost = Signpost::start(&setup);
    let dig = Dig::at(signpost.ports.external);
    wait_for("an answer", DEADLINE, || {
        check_equal(dig.addresses(&format!("cart.default.{ZONE}"), "A")?, vec![[104, 16, 1, 1].into()])
    });
    wait_for("its own ballot, read back", DEADLINE, || {
        let metrics = http_get(signpost.ports.admin, "/metrics").map_err(|error| error.to_string())?;
        if metrics.contains("\nsignpost_health_own_ballot_counted 1\n") { Ok(()) } else { Err(metrics) }
    });
    let (status, output) = signpost.run_with_status(&["diagnose"]);
    assert!(status.success() && !output.contains("FAILED  cluster") && !output.contains("WARNED  cluster"), "{output}");
    assert!(output.contains("passed  cluster cluster-1: leases may be listed in signpost"), "{output}");
    // The test has only one voter.
    let log = signpost.log_without_failovers().replace("WARN too few clusters vote", "");
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "the role has all permissions:\n{log}");
    signpost.stop();
}

#[test]
fn the_account_of_the_federation_has_the_documented_permissions() {
    let cluster = Cluster::start("member");
    let apply = |path: &str| cluster.kubectl(&["apply", "-k", root().join(path).to_str().expect("UTF-8")]);
    apply("config/rbac");
    apply("config/rbac/federation");
    let write = "[get list watch create patch delete]";
    let expected = BTreeSet::from([
        format!("*.* [] [] {write}"),
        "clusterroles.rbac.authorization.k8s.io [] [] [escalate bind]".to_owned(),
        "roles.rbac.authorization.k8s.io [] [] [escalate bind]".to_owned(),
    ]);
    wait_for("all rights", DEADLINE, || check_equal(&rights(&cluster, "signpost-federate", "default"), &expected));
    // The account can copy roles with permissions that it lacks itself.
    let account = "--as=system:serviceaccount:signpost:signpost-federate";
    cluster.kubectl(&[account, "create", "role", "updater", "--verb=update", "--resource=pods"]);
    cluster.kubectl(&[account, "create", "rolebinding", "updater", "--role=updater", "--user=a"]);
    cluster.kubectl(&[account, "create", "clusterrolebinding", "a", "--clusterrole=cluster-admin", "--user=a"]);

    // The restricted variant takes the other rights away.
    apply("config/rbac/federation-restricted");
    let kinds = [
        ("", "namespaces services configmaps serviceaccounts persistentvolumeclaims limitranges resourcequotas"),
        ("", "pods replicationcontrollers"),
        (".apps", "deployments replicasets statefulsets daemonsets"),
        (".batch", "jobs cronjobs"),
        (".autoscaling", "horizontalpodautoscalers"),
        (".policy", "poddisruptionbudgets"),
        (".networking.k8s.io", "ingresses networkpolicies"),
        (".gateway.networking.k8s.io", "httproutes grpcroutes tlsroutes tcproutes udproutes"),
    ];
    let expected: BTreeSet<String> = kinds
        .into_iter()
        .flat_map(|(group, plurals)| plurals.split(' ').map(move |plural| format!("{plural}{group} [] [] {write}")))
        .collect();
    wait_for("fewer rights", DEADLINE, || check_equal(&rights(&cluster, "signpost-federate", "default"), &expected));
}

/// The ports, paths and versions of the federation must match each other. `tests/deployment/federation_install.rs` installs it.
#[test]
fn the_manifests_of_the_federation_are_consistent() {
    let read = |path: &str| fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
    let config: Value = serde_saphyr::from_str(&read("config/federation/api/federate.yaml")).expect("YAML");
    let reference: Value = serde_saphyr::from_str(&read("config/federate-reference.yaml")).expect("YAML");
    for key in config.as_object().expect("keys").keys() {
        assert!(reference.get(key).is_some(), "config/federate-reference.yaml does not contain {key}");
    }
    let signpost = read("config/federation/api/signpost.yaml");
    let port = config["admin"]["address"].as_str().and_then(|address| address.strip_prefix("0.0.0.0:"));
    let port = port.expect("the address contains a port");
    assert!(signpost.contains(&format!("containerPort: {port}\n")), "{port}");
    assert!(signpost.contains(&format!("prometheus.io/port: \"{port}\"\n")), "{port}");

    // `make release-check` tests the installation with the same version of Kubernetes.
    let modules = read("tests/testbed/go.mod");
    let version = modules.lines().find_map(|line| line.trim().strip_prefix("k8s.io/kubernetes v"));
    let version = version.and_then(|rest| rest.split(' ').next()).expect("the test bed contains Kubernetes");
    for name in ["kube-apiserver", "kube-controller-manager"] {
        let image = format!("image: registry.k8s.io/{name}:v{version}\n");
        for file in [format!("config/federation/api/{name}.yaml"), "config/helm/federation/values.yaml".to_owned()] {
            assert!(read(&file).contains(&image), "{file}: {image}");
        }
    }
}

/// The shipped configurations must be valid, and their paths and ports must match those of the Pods.
#[test]
fn the_shipped_configurations_match_the_pods() {
    for variant in VARIANTS {
        let objects = documents(&chart(variant));
        let folder = tempfile::tempdir().expect("a temporary directory");
        let secret = of_kind(&objects, "Secret");
        for file in secret["data"].as_object().expect("files").keys() {
            fs::write(folder.path().join(file), decoded(secret, file)).expect("the directory is writable");
        }
        let config = folder.path().join("signpost.yaml");
        let checked = Command::new(signpost_testkit::signpost::program())
            .args(["check", "--config"])
            .arg(&config)
            .output()
            .expect("the program can be run");
        // Outside of a Pod, the in-cluster credentials are missing. No other problem is allowed.
        let output = String::from_utf8_lossy(&checked.stdout).into_owned() + &String::from_utf8_lossy(&checked.stderr);
        let problems: Vec<&str> = output.lines().filter(|line| line.starts_with("problem: ")).collect();
        assert!(problems.len() == 1 && problems[0].contains("cluster-1: not in a pod"), "{variant}: {output}");
        // The example has no name servers for the Internet.
        assert_eq!(output.matches("warning: ").count(), usize::from(variant == PUBLIC), "{variant}: {output}");
        let config: Value =
            serde_saphyr::from_str(&fs::read_to_string(&config).expect("the file exists")).expect("YAML");
        let pod = &of_kind(&objects, "Deployment")["spec"]["template"]["spec"];
        let container = &pod["containers"][0];
        let ports: BTreeMap<&str, u64> = container["ports"]
            .as_array()
            .expect("ports")
            .iter()
            .map(|port| (port["name"].as_str().expect("a name"), port["containerPort"].as_u64().expect("a number")))
            .collect();
        let listens = format!("0.0.0.0:{}", ports["dns-udp"]);
        assert_eq!(config["listeners"][0]["addresses"][0], listens.as_str());
        assert_eq!(ports["dns-udp"], ports["dns-tcp"]);
        assert_eq!(config["admin"]["address"], format!("0.0.0.0:{}", ports["admin"]).as_str());
        let mounts: Vec<&str> = container["volumeMounts"]
            .as_array()
            .expect("mounts")
            .iter()
            .filter_map(|mount| mount["mountPath"].as_str())
            .collect();
        let state = config["state"]["directory"].as_str().expect("a path");
        assert!(mounts.iter().any(|mount| state.starts_with(mount)), "{state} is in {mounts:?}");
        let grace = pod["terminationGracePeriodSeconds"].as_u64();
        let lame_duck = config["limits"]["lameDuck"].as_str();
        let lame_duck: u64 =
            lame_duck.and_then(|text| text.strip_suffix('s')).and_then(|text| text.parse().ok()).expect("seconds");
        assert!(grace.is_some_and(|grace| grace >= lame_duck + 15), "the grace period is too short: {grace:?}");
    }
}

/// `systemd-analyze security` rates the unit from 0 (best) to 100 (worst).
#[test]
fn the_systemd_unit_is_hardened_and_valid() {
    let unit = root().join("config/systemd/signpost.service");
    let judged = Command::new("systemd-analyze")
        .args(["security", "--offline=yes", "--no-pager", "--threshold=20"])
        .arg(&unit)
        .output()
        .expect("systemd-analyze can be run");
    assert!(judged.status.success(), "{}", String::from_utf8_lossy(&judged.stdout));
    // `verify` also reports unknown settings.
    let verified = Command::new("systemd-analyze")
        .arg("verify")
        .args([unit.with_extension("socket"), unit])
        .output()
        .expect("the program can be run");
    let output = String::from_utf8_lossy(&verified.stderr);
    let problems: Vec<&str> =
        output.lines().filter(|line| !line.contains("/usr/local/bin/signpost is not executable")).collect();
    assert!(problems.is_empty(), "{problems:?}");
}
