//! Tests with three real clusters: changes must show in the answers, and failures must not.

mod directives;
mod load;

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use signpost_testkit::cluster::{Cluster, testbed_directory, workload};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::proxy::PausableProxy;
use signpost_testkit::shared::{FixtureGuard, SharedFixture};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get, metric};
use signpost_testkit::{assert_holds, check_equal, try_wait_for, wait_for};

/// Deadline for a change in a healthy cluster to show in the answers. Kubernetes may need most of it for pods
/// and slices.
const DEADLINE: Duration = Duration::from_secs(30);
/// Deadline for changes during an outage to show after the cluster's return.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(60);
/// Duration of an outage. It exceeds both the 35 s after which an idle watch is restarted, and the 60 s after
/// which a cluster is unresponsive.
const UNRESPONSIVE_TIME: Duration = Duration::from_secs(65);

/// Load balancer addresses of the clusters. They are globally routable, because special-purpose addresses
/// (RFC 6890) need `ingressCidrs`.
const INGRESS: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];

static FEDERATION: SharedFixture<Vec<Cluster>> =
    SharedFixture::new(|| Cluster::start_all(&["cluster-1", "cluster-2", "cluster-3"]));

/// Deadline for objects of a kind to show after the kind was installed.
const NEW_KIND_DEADLINE: Duration = Duration::from_secs(90);

/// Returns the clusters after repairing them. Each test uses its own namespace. Custom resource definitions have
/// none, so those of earlier tests are deleted.
fn federation() -> FixtureGuard<Vec<Cluster>> {
    let clusters = FEDERATION.lock();
    for cluster in clusters.iter() {
        cluster.repair();
        cluster.kubectl(&["delete", "customresourcedefinitions", "--all"]);
    }
    clusters
}

fn direct(cluster: &Cluster) -> MemberSource {
    MemberSource::Kubeconfig(cluster.kubeconfig())
}

/// Creates a service with one ready pod and a load balancer address.
fn publish(cluster: &Cluster, namespace: &str, service: &str, ingress: &str) {
    cluster.apply(&workload(namespace, service, 1));
    cluster.set_ingress(namespace, service, &[ingress]);
    // The endpoint depends on the controllers of Kubernetes, which sometimes need a restart.
    let ready = || check_equal(cluster.ready_endpoints(namespace, service)?.len(), 1);
    if try_wait_for(DEADLINE, ready).is_err() {
        cluster.start_controllers();
        wait_for("a ready endpoint", 3 * DEADLINE, ready);
    }
}

/// Waits until the answer contains exactly these addresses.
fn wait_for_answer(dig: &Dig<'_>, name: &str, expected: &[&str], deadline: Duration) {
    wait_for(name, deadline, || check_answer(dig, name, expected));
}

/// Checks that the answer contains exactly these addresses, in any order. The error contains the answer.
fn check_answer(dig: &Dig<'_>, name: &str, expected: &[&str]) -> Result<(), String> {
    let reply = dig.query(name, "A")?;
    let mut actual = reply.addresses();
    actual.sort_unstable();
    if reply.status == "NOERROR" && actual == sorted_addresses(expected) {
        Ok(())
    } else {
        Err(format!("expected {expected:?}, got {reply:?}"))
    }
}

fn status(dig: &Dig<'_>, name: &str) -> Result<(String, Vec<u16>), String> {
    dig.query(name, "A").map(|reply| (reply.status, reply.extended_errors))
}

fn code(status: &str, extended_errors: &[u16]) -> (String, Vec<u16>) {
    (status.to_string(), extended_errors.to_vec())
}

#[test]
fn changes_in_a_cluster_show_in_the_answers() {
    let clusters = federation();
    let signpost = Signpost::start(&Setup::new(clusters.iter().map(direct).collect()));
    let external = Dig::at(signpost.ports.external);
    let internal = Dig::at(signpost.ports.internal);
    let name = format!("cart.changes.{ZONE}");
    assert_eq!(status(&external, &name), Ok(code("NXDOMAIN", &[])));

    clusters[0].apply(&workload("changes", "cart", 1));
    wait_for("an empty answer while the load balancer has no address", DEADLINE, || {
        check_equal(status(&external, &name)?, code("NOERROR", &[]))
    });
    clusters[0].set_ingress("changes", "cart", &[INGRESS[0]]);
    wait_for_answer(&external, &name, &INGRESS[..1], DEADLINE);
    publish(&clusters[1], "changes", "cart", INGRESS[1]);
    wait_for_answer(&external, &name, &INGRESS[..2], DEADLINE);
    publish(&clusters[2], "changes", "cart", INGRESS[2]);
    wait_for_answer(&external, &name, &INGRESS, DEADLINE);

    let own = clusters[0].kubectl(&["-n", "changes", "get", "service", "cart", "-o", "jsonpath={.spec.clusterIP}"]);
    let ordered: Vec<IpAddr> = [&own, INGRESS[1], INGRESS[2]].map(|a| a.parse().unwrap()).to_vec();
    wait_for("the own clusterIP first, then by distance", DEADLINE, || {
        check_equal(internal.addresses(&name, "A")?, ordered.clone())
    });

    clusters[1].scale("changes", "cart", 0);
    wait_for_answer(&external, &name, &[INGRESS[0], INGRESS[2]], DEADLINE);
    clusters[0].scale("changes", "cart", 0);
    wait_for_answer(&external, &name, &[INGRESS[2]], DEADLINE);
    wait_for_answer(&internal, &name, &[INGRESS[2]], DEADLINE);
    clusters[1].scale("changes", "cart", 2);
    wait_for_answer(&external, &name, &INGRESS[1..], DEADLINE);
    clusters[0].scale("changes", "cart", 1);
    wait_for_answer(&external, &name, &INGRESS, DEADLINE);
    wait_for("the original order", DEADLINE, || check_equal(internal.addresses(&name, "A")?, ordered.clone()));

    clusters[2].set_ingress("changes", "cart", &["104.197.38.158"]);
    wait_for_answer(&external, &name, &[INGRESS[0], INGRESS[1], "104.197.38.158"], DEADLINE);
    clusters[2].kubectl(&["-n", "changes", "delete", "service", "cart"]);
    wait_for_answer(&external, &name, &INGRESS[..2], DEADLINE);
    for cluster in &clusters[..2] {
        cluster.kubectl(&["-n", "changes", "delete", "service", "cart"]);
    }
    wait_for("the end of the deleted service", DEADLINE, || {
        check_equal(status(&external, &name)?, code("NXDOMAIN", &[]))
    });
    signpost.stop();
}

#[test]
fn unreachable_and_unresponsive_clusters_stay_in_the_answers() {
    let clusters = federation();
    let [dead, frozen, hidden] = [0, 1, 2].map(|i| &clusters[i]);
    let proxy = PausableProxy::start(hidden.address);
    let through = MemberSource::Kubeconfig(hidden.kubeconfig_through(proxy.address));
    for (cluster, ingress) in clusters.iter().zip(INGRESS) {
        publish(cluster, "faults", "cart", ingress);
    }
    let signpost = Signpost::start(&Setup::new(vec![direct(dead), direct(frozen), through]));
    let dig = Dig::at(signpost.ports.external);
    let named = |service: &str| format!("{service}.faults.{ZONE}");
    let cart = named("cart");
    wait_for_answer(&dig, &cart, &INGRESS, DEADLINE);

    // Changes in the remaining clusters still show while more and more clusters fail.
    dead.kill();
    publish(frozen, "faults", "after-one", INGRESS[1]);
    wait_for_answer(&dig, &named("after-one"), &[INGRESS[1]], DEADLINE);
    frozen.pause();
    publish(hidden, "faults", "after-two", INGRESS[2]);
    wait_for_answer(&dig, &named("after-two"), &[INGRESS[2]], DEADLINE);
    proxy.pause();
    publish(hidden, "faults", "meanwhile", INGRESS[2]);
    hidden.set_ingress("faults", "cart", &["104.197.38.158"]);

    assert_holds("the last known answer", UNRESPONSIVE_TIME, || check_answer(&dig, &cart, &INGRESS));
    assert_eq!(status(&dig, &named("meanwhile")), Ok(code("NXDOMAIN", &[])), "the paused proxy forwards no changes");
    // Warnings name the cluster, and there is one for each kind and outage, not one for each attempt.
    let log = signpost.log_without_failovers();
    let warnings = || log.lines().filter(|line| line.contains("cluster-1") && line.contains("WARN"));
    let (unresponsive, others): (Vec<&str>, Vec<&str>) =
        warnings().partition(|line| line.contains("API server unresponsive"));
    assert_eq!(unresponsive.len(), 1, "{log}");
    let others = others.len();
    assert!(
        (1..=3).contains(&others) && !log.contains("client error"),
        "{others} other warnings about cluster-1:\n{log}"
    );

    let wait_for_unresponsive = |expected: [f64; 3]| {
        wait_for("the expected unresponsive clusters", RECOVERY_DEADLINE, || {
            let metrics = http_get(signpost.ports.admin, "/metrics").map_err(|error| error.to_string())?;
            let value =
                |n: usize| metric(&metrics, &format!("signpost_cluster_unresponsive{{cluster=\"cluster-{}\"}}", n + 1));
            check_equal([0, 1, 2].map(value), expected.map(Some))
        });
    };
    wait_for_unresponsive([1.0; 3]);
    proxy.resume();
    wait_for_answer(&dig, &named("meanwhile"), &[INGRESS[2]], RECOVERY_DEADLINE);
    wait_for_answer(&dig, &cart, &[INGRESS[0], INGRESS[1], "104.197.38.158"], RECOVERY_DEADLINE);
    // Responsive clusters come first, and the others remain in the answer.
    wait_for_unresponsive([1.0, 1.0, 0.0]);
    for _ in 0..10 {
        let first = dig.query(&cart, "A").map(|reply| reply.addresses().first().copied());
        assert_eq!(first, Ok(Some(sorted_addresses(&["104.197.38.158"])[0])));
    }
    let explained = signpost.run_command(&["explain", &cart]).expect("an explanation");
    assert!(explained.contains("ago; unresponsive"), "{explained}");
    assert!(explained.contains("cluster unresponsive, listed after equally near clusters"), "{explained}");
    let shown = signpost.run_command(&["status"]).expect("a status");
    let line = shown.lines().find(|line| line.starts_with("cluster-2 ")).expect("a line");
    assert!(line.contains("synced, unresponsive"), "{shown}");
    frozen.resume();
    wait_for_unresponsive([1.0, 0.0, 0.0]);
    frozen.set_ingress("faults", "cart", &["104.197.74.78"]);
    wait_for_answer(&dig, &cart, &[INGRESS[0], "104.197.74.78", "104.197.38.158"], RECOVERY_DEADLINE);
    dead.restart();
    dead.set_ingress("faults", "cart", &["104.197.117.11"]);
    wait_for_answer(&dig, &cart, &["104.197.117.11", "104.197.74.78", "104.197.38.158"], RECOVERY_DEADLINE);
    signpost.stop();
}

#[test]
fn after_a_start_without_one_cluster_only_names_that_it_may_have_fail() {
    let clusters = federation();
    for (cluster, ingress) in clusters.iter().zip(INGRESS) {
        publish(cluster, "partial", "everywhere", ingress);
    }
    publish(&clusters[0], "elsewhere", "safe", INGRESS[0]);
    publish(&clusters[2], "partial", "only-missing", INGRESS[2]);
    clusters[2].kill();

    let mut setup = Setup::new(clusters.iter().map(direct).collect());
    setup.sync_wait = Duration::from_secs(3);
    setup.clusters[2].namespaces = vec!["partial".to_string()];
    let signpost = Signpost::start(&setup);
    let dig = Dig::at(signpost.ports.external);
    let query = |name: &str| status(&dig, &format!("{name}{ZONE}")).expect("a ready instance answers");

    wait_for_answer(&dig, &format!("everywhere.partial.{ZONE}"), &INGRESS[..2], DEADLINE);
    wait_for_answer(&dig, &format!("safe.elsewhere.{ZONE}"), &INGRESS[..1], DEADLINE);
    for possible in ["only-missing.partial.", "no-service.partial.", "_client._tcp.no-service.partial."] {
        assert_eq!(query(possible), code("SERVFAIL", &[14]), "{possible}");
    }
    for (impossible, expected) in [
        ("no-service.elsewhere.", "NXDOMAIN"),
        ("no-service.no-namespace.", "NXDOMAIN"),
        ("partial.", "NOERROR"),
        ("ns1.", "NOERROR"),
        ("", "NOERROR"),
    ] {
        assert_eq!(query(impossible), code(expected, &[]), "{impossible:?}");
    }

    clusters[2].restart();
    wait_for_answer(&dig, &format!("only-missing.partial.{ZONE}"), &INGRESS[2..], RECOVERY_DEADLINE);
    wait_for_answer(&dig, &format!("everywhere.partial.{ZONE}"), &INGRESS, RECOVERY_DEADLINE);
    assert_eq!(query("no-service.partial."), code("NXDOMAIN", &[]));
    signpost.stop();
}

#[test]
fn the_documented_roles_are_sufficient_and_minimal() {
    let clusters = federation();
    let cluster = &clusters[0];
    cluster.apply(include_str!("../../config/rbac/rbac.yaml"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kubeconfig = directory.path().join("signpost.kubeconfig");
    cluster.write_account_kubeconfig(&kubeconfig, &[]);
    let mode = fs::metadata(&kubeconfig).expect("the command wrote it").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "only the owner may read a token");

    publish(cluster, "rights", "cart", INGRESS[0]);
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(kubeconfig)]));
    let dig = Dig::at(signpost.ports.external);
    let name = format!("cart.rights.{ZONE}");
    wait_for_answer(&dig, &name, &INGRESS[..1], DEADLINE);
    // These changes arrive by watches. The next list would be an hour later.
    cluster.set_ingress("rights", "cart", &[INGRESS[1]]);
    wait_for_answer(&dig, &name, &INGRESS[1..2], DEADLINE);
    publish(cluster, "rights", "basket", INGRESS[2]);
    cluster.scale("rights", "basket", 0);
    wait_for_answer(&dig, &format!("basket.rights.{ZONE}"), &INGRESS[2..], DEADLINE);
    // Installed kinds for loads, of which no object exists, cause no warning.
    cluster.apply(include_str!("../../config/crds/serviceloads.yaml"));
    cluster.apply(include_str!("../../config/crds/clusterloads.yaml"));
    let log = signpost.log_without_failovers();
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "the role has all permissions:\n{log}");
    signpost.stop();

    // The API server refuses requests for a new kind for a moment, which would cause a warning below.
    for kind in ["serviceloads", "clusterloads"] {
        cluster.wait_for_watch_cache(&format!("signpost.dev/v1alpha1/{kind}"));
    }

    // A voting instance uses another account. Of the two, only this one may write, and only in its namespace.
    let voter = directory.path().join("voter.kubeconfig");
    cluster.write_account_kubeconfig(&voter, &["--account=signpost-voter"]);
    let mut setup = Setup::new(vec![MemberSource::Kubeconfig(voter)]);
    setup.sections = "cluster: cluster-1\nhealth: {quorum: majority}\n".to_owned();
    let signpost = Signpost::start(&setup);
    wait_for("its own ballot, read back", DEADLINE, || {
        let metrics = http_get(signpost.ports.admin, "/metrics").map_err(|e| e.to_string())?;
        if metrics.contains("\nsignpost_health_own_ballot_counted 1\n") { Ok(()) } else { Err(metrics) }
    });
    // The test has only one voter.
    let log = signpost.log_without_failovers().replace("WARN too few clusters vote", "");
    assert!(!log.contains("WARN") && !log.contains("ERROR"), "the role has all permissions:\n{log}");
    signpost.stop();

    let may_as = |account: &str, verb: &str, what: &str, namespace: &str| {
        let account = format!("--as=system:serviceaccount:signpost:{account}");
        // With the answer "no", the exit code is 1.
        let output = cluster.try_kubectl(&["auth", "can-i", verb, what, "-n", namespace, &account]);
        output.is_ok_and(|output| output.trim() == "yes")
    };
    let may = |verb: &str, what: &str, namespace: &str| may_as("signpost", verb, what, namespace);
    for what in ["configmaps", "leases.coordination.k8s.io"] {
        assert!(may("list", what, "signpost") && may_as("signpost-voter", "create", what, "signpost"));
        assert!(!may("create", what, "signpost") && !may("patch", what, "signpost") && !may("list", what, "rights"));
        assert!(
            !may_as("signpost-voter", "create", what, "rights")
                && !may_as("signpost-voter", "delete", what, "signpost")
        );
    }
    assert!(may("list", "services", "rights") && may("watch", "endpointslices.discovery.k8s.io", "rights"));
    assert!(may("list", "serviceloads.signpost.dev", "rights") && may("watch", "clusterloads.signpost.dev", "rights"));
    assert!(may("list", "namespaces", "rights") && may("watch", "namespaces", "rights"));
    for (verb, what) in [("list", "secrets"), ("list", "pods"), ("get", "services"), ("get", "namespaces")] {
        assert!(!may(verb, what, "rights"), "{verb} {what}");
    }
}

/// Tests an assumption of the reflector: after a small list, a watch of an idle kind receives a
/// bookmark with the API server's current resourceVersion.
#[test]
fn a_list_triggers_bookmarks_for_idle_watches() {
    let clusters = federation();
    let cluster = &clusters[0];
    let version = || {
        let path = "/api/v1/namespaces/kube-system/podtemplates?fieldSelector=metadata.name%3Dno-such-object";
        let list: serde_json::Value = serde_json::from_str(&cluster.kubectl(&["get", "--raw", path])).unwrap();
        list["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap()
    };
    let from = version();
    cluster.apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: something-else}\n");
    assert!(version() > from);
    let path =
        format!("/api/v1/podtemplates?watch=true&allowWatchBookmarks=true&timeoutSeconds=5&resourceVersion={from}");
    // On a loaded machine, a watch may end before the bookmark.
    wait_for("a bookmark", RECOVERY_DEADLINE, || match cluster.try_kubectl(&["get", "--raw", &path])? {
        output if output.contains("BOOKMARK") => Ok(()),
        output => Err(format!("only {output:?}")),
    });
}

/// The CRDs of sigs.k8s.io/mcs-api are installed while Signpost is running.
#[test]
fn exports_and_imports_of_the_mcs_api_are_used_after_the_installation_of_its_crds() {
    let clusters = federation();
    let crds = ["serviceexports", "serviceimports"].map(|plural| {
        let path = testbed_directory().join(format!("mcs-crds/multicluster.x-k8s.io_{plural}.yaml"));
        fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}: run `make testbed`", path.display()))
    });
    for (cluster, ingress) in clusters[..2].iter().zip(INGRESS) {
        publish(cluster, "mcs", "cart", ingress);
    }
    let setup = Setup { mcs: true, ..Setup::new(clusters[..2].iter().map(direct).collect()) };
    let signpost = Signpost::start(&setup);
    let external = Dig::at(signpost.ports.external);
    let internal = Dig::at(signpost.ports.internal);
    // The main zone does not depend on the MCS API.
    wait_for_answer(&external, &format!("cart.mcs.{ZONE}"), &INGRESS[..2], DEADLINE);
    let name = "cart.mcs.svc.clusterset.local";
    assert_eq!(status(&internal, name), Ok(code("NXDOMAIN", &[])));
    let page = || http_get(signpost.ports.admin, "/metrics").expect("the admin address answers");
    let missing = |n: u8| {
        let line = |kind| format!("signpost_cluster_kind_missing{{cluster=\"cluster-1\",kind=\"{kind}\"}} {n}");
        let page = page();
        let found = ["serviceexport", "serviceimport"].map(line).iter().all(|line| page.contains(line.as_str()));
        if found { Ok(()) } else { Err(page) }
    };
    wait_for("the metric for missing kinds", DEADLINE, || missing(1));
    let warnings = |kind: &str| signpost.log().lines().filter(|l| l.contains("WARN") && l.contains(kind)).count();
    let warned = || check_equal([warnings("serviceexports"), warnings("serviceimports")], [2, 2]);
    wait_for("a warning for each cluster and kind", DEADLINE, warned);

    for cluster in &clusters[..2] {
        crds.iter().for_each(|crd| cluster.apply(crd));
    }
    // Each cluster has both versions of the API. One export per version is created.
    for (cluster, version) in clusters.iter().zip(["v1alpha1", "v1beta1"]) {
        let export = format!(
            "apiVersion: multicluster.x-k8s.io/{version}\nkind: ServiceExport\nmetadata: {{name: cart, namespace: mcs}}\n"
        );
        wait_for("the installed kind", DEADLINE, || cluster.try_apply(&export));
    }
    let own = clusters[0].kubectl(&["-n", "mcs", "get", "service", "cart", "-o", "jsonpath={.spec.clusterIP}"]);
    let ordered: Vec<IpAddr> = [&own, INGRESS[1]].map(|a| a.parse().unwrap()).to_vec();
    wait_for("both exports", NEW_KIND_DEADLINE, || check_equal(internal.addresses(name, "A")?, ordered.clone()));
    // The answers only need the exports, so the imports may be discovered later.
    wait_for("the discovery of both kinds", NEW_KIND_DEADLINE, || missing(0));
    assert_eq!(status(&external, name), Ok(code("REFUSED", &[18])));
    let data = |name: &str, kind: &str| internal.query(name, kind).map(|reply| reply.data());
    assert_eq!(data("dns-version.clusterset.local", "TXT"), Ok(vec!["\"1.0.0\"".to_owned()]));
    assert_eq!(data(&format!("_client._tcp.{name}"), "SRV"), Ok(vec![format!("0 256 2379 {name}.")]));
    assert_eq!(status(&internal, &format!("cluster-1.{name}")), Ok(code("NXDOMAIN", &[])));

    let import = "apiVersion: multicluster.x-k8s.io/v1beta1\nkind: ServiceImport\n\
                  metadata: {name: cart, namespace: mcs}\n\
                  spec: {type: ClusterSetIP, ips: [10.200.0.7], ports: [{name: client, port: 2379, protocol: TCP}]}\n";
    clusters[0].apply(import);
    wait_for_answer(&internal, name, &["10.200.0.7"], DEADLINE);
    clusters[0].kubectl(&["-n", "mcs", "delete", "serviceimport", "cart"]);
    wait_for_answer(&internal, name, &[&own, INGRESS[1]], DEADLINE);
    for cluster in &clusters[..2] {
        cluster.kubectl(&["-n", "mcs", "delete", "serviceexport", "cart"]);
    }
    wait_for("the end of the exports", DEADLINE, || check_equal(status(&internal, name)?, code("NXDOMAIN", &[])));
    wait_for_answer(&external, &format!("cart.mcs.{ZONE}"), &INGRESS[..2], DEADLINE);
    for (cluster, kind) in clusters[..2].iter().flat_map(|c| ["serviceexports", "serviceimports"].map(|kind| (c, kind)))
    {
        // Other tests, and later runs of this one, must start without these kinds.
        cluster.kubectl(&["delete", "crd", &format!("{kind}.multicluster.x-k8s.io")]);
    }
    signpost.stop();
}

#[test]
fn the_location_of_a_cluster_comes_from_its_nodes() {
    let clusters = federation();
    for (cluster, ingress) in clusters.iter().zip(INGRESS) {
        publish(cluster, "nodes", "cart", ingress);
    }
    let label = |cluster: &Cluster, region: &str, zone: &str| {
        let labels = [format!("topology.kubernetes.io/region={region}"), format!("topology.kubernetes.io/zone={zone}")];
        cluster.kubectl(&["label", "--overwrite", "nodes", "--all", &labels[0], &labels[1]]);
    };
    for (cluster, region) in clusters.iter().zip(["us-east-1", "ap-northeast-1", "us-east-1"]) {
        label(cluster, region, "a");
    }
    let mut setup = Setup::new(clusters.iter().map(direct).collect());
    for member in &mut setup.clusters {
        member.region = String::new();
    }
    let signpost = Signpost::start(&setup);
    let internal = Dig::at(signpost.ports.internal);
    let name = format!("cart.nodes.{ZONE}");
    let own = clusters[0].kubectl(&["-n", "nodes", "get", "service", "cart", "-o", "jsonpath={.spec.clusterIP}"]);
    let ordered: Vec<IpAddr> = [&own, INGRESS[2], INGRESS[1]].map(|a| a.parse().unwrap()).to_vec();
    // Repeated often enough to exclude a random order.
    wait_for("the same region first", DEADLINE, || {
        (0..20).try_for_each(|_| check_equal(internal.addresses(&name, "A")?, ordered.clone()))
    });
    let log = signpost.log();
    assert!(log.contains("location read from nodes") && log.contains("ap-northeast-1"), "{log}");
    let page = http_get(signpost.ports.admin, "/metrics").expect("the admin address answers");
    assert!(
        page.contains("signpost_config_reloads_total{result=\"applied\"} 0"),
        "a new location is no reload: {page}"
    );
    signpost.stop();
}
