//! Host names in three real API servers with the definitions of the Gateway API and the permissions of `config/rbac`.
//!
//! The test takes the role of the gateway controllers and writes their status. All steps share the clusters, because
//! their start takes most of the time.

mod demos;

use std::fs;
use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::json;
use signpost_testkit::cluster::Cluster;
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::gateway::{
    LISTENER_SET, add_route, application, install_shop, programmed, public_gateway, set_status,
};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost};
use signpost_testkit::{check_equal, repository, wait_for};

/// Deadline for a change to show in the answers. It includes the time in which Signpost discovers a new kind.
const DEADLINE: Duration = Duration::from_secs(120);

/// Addresses of the Gateways.
const VIRGINIA: &str = "104.16.1.1";
const IRELAND: &str = "104.16.2.1";
const TOKYO: &str = "104.16.3.1";

/// Networks of clients.
const NEW_YORK: &str = "192.0.2.0/24";
const PARIS: &str = "198.51.100.0/24";
const OSAKA: &str = "203.0.113.0/24";

#[test]
fn host_names_follow_the_objects_of_three_clusters() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let clusters = Cluster::start_all(&["virginia", "ireland", "tokyo"]);
    let [virginia, ireland, tokyo] = &clusters[..] else { panic!("three clusters") };
    thread::scope(|scope| {
        scope.spawn(|| install_shop(virginia, VIRGINIA));
        scope.spawn(|| install_shop(ireland, IRELAND));
    });
    let setup = setup(&clusters, directory.path());
    let signpost = Signpost::start(&setup);

    // Tokyo does not know the Gateway API yet.
    expect(&signpost, OSAKA, "shop", &[IRELAND]);
    assert_eq!(warnings_about(&signpost, "tokyo"), [""; 0]);
    install_shop(tokyo, TOKYO);

    // These steps use the time until Signpost discovers the new kinds.
    test_other_kinds(virginia, &signpost);
    demos::test_demo_applications(virginia, &signpost);
    test_load([virginia, ireland], &signpost);

    expect_nearest_clusters(&signpost);
    test_readiness(virginia, ireland, &signpost);
    test_start_from_snapshots(&clusters, signpost, setup);
}

/// Installs `config/rbac` and returns a configuration that uses its account.
fn setup(clusters: &[Cluster], directory: &Path) -> Setup {
    let source = |cluster: &Cluster| {
        cluster.kubectl(&["apply", "-k", &repository().join("config/rbac").display().to_string()]);
        let file = directory.join(format!("{}.kubeconfig", cluster.name));
        cluster.write_account_kubeconfig(&file, &[]);
        MemberSource::Kubeconfig(file)
    };
    let mut setup = Setup::new(clusters.iter().map(source).collect());
    let regions = ["us-east-1", "eu-west-1", "ap-northeast-1"];
    for ((member, cluster), region) in setup.clusters.iter_mut().zip(clusters).zip(regions) {
        member.name.clone_from(&cluster.name);
        (member.region, member.availability_zone) = (region.to_owned(), format!("{region}a"));
    }
    // The zone follows the federation zone in the list of zones. Load moves once per TTL.
    setup.zone_settings = format!(
        "- name: example.com
  schema: hosts
  file: '{}'
  ttl: 180
  claims: [{{suffix: example.com, namespaces: [shop, default]}}]
  services: [{{host: sale.example.com, ttl: 5}}]
",
        repository().join("zones/example.com.zone").display()
    );
    setup.sections = format!(
        "state: {{directory: '{}'}}
location:
  places:
  - {{region: us-east-1, cidrs: [{NEW_YORK}]}}
  - {{region: eu-west-1, cidrs: [{PARIS}]}}
  - {{region: ap-northeast-1, cidrs: [{OSAKA}]}}
",
        directory.join("state").display()
    );
    setup
}

fn client(signpost: &Signpost, network: &str) -> Dig<'static> {
    Dig::at(signpost.ports.external).with(&format!("+subnet={network}"))
}

/// Waits until clients in `network` get exactly these addresses for NAME.example.com.
fn expect(signpost: &Signpost, network: &str, name: &str, addresses: &[&str]) {
    wait_for(&format!("{name} at {addresses:?} for {network}"), DEADLINE, || {
        let found = client(signpost, network).address_set(&format!("{name}.example.com"), "A")?;
        check_equal(found, sorted_addresses(addresses))
    });
}

/// Returns the records of NAME.example.com for clients in New York.
fn records(signpost: &Signpost, name: &str, rtype: &str) -> Result<Vec<String>, String> {
    client(signpost, NEW_YORK).query(&format!("{name}.example.com"), rtype).map(|reply| reply.answer)
}

fn wait_for_records(signpost: &Signpost, name: &str, rtype: &str, expected: &[&str]) {
    let expected: Vec<String> = expected.iter().map(ToString::to_string).collect();
    wait_for(&format!("{name} {rtype}"), DEADLINE, || check_equal(&records(signpost, name, rtype)?, &expected));
}

/// Waits until NAME.example.com has a ready cluster. Its answers do not show this, because they fail open.
fn wait_for_readiness(signpost: &Signpost, name: &str) {
    wait_for(&format!("a ready cluster for {name}"), DEADLINE, || {
        let explanation = signpost.run_command(&["explain", &format!("{name}.example.com")])?;
        if explanation.contains("failing open") { Err(explanation) } else { Ok(()) }
    });
}

fn expect_nearest_clusters(signpost: &Signpost) {
    for (network, address) in [(NEW_YORK, VIRGINIA), (PARIS, IRELAND), (OSAKA, TOKYO)] {
        expect(signpost, network, "shop", &[address]);
    }
}

/// Returns the warnings and errors of the log that contain `text`.
fn warnings_about(signpost: &Signpost, text: &str) -> Vec<String> {
    let log = fs::read_to_string(signpost.log_file()).expect("the log is readable");
    let is_warning = |line: &&str| line.contains("WARN") || line.contains("ERROR");
    log.lines().filter(is_warning).filter(|line| line.contains(text)).map(str::to_owned).collect()
}

/// Tests a GRPCRoute, a TLSRoute, and an HTTPRoute that has its host name from a ListenerSet.
fn test_other_kinds(virginia: &Cluster, signpost: &Signpost) {
    add_route(virginia, "GRPCRoute", "api", &public_gateway(), &["api.example.com"], "web");
    add_route(virginia, "TLSRoute", "vault", &public_gateway(), &["vault.example.com"], "web");
    virginia.apply(LISTENER_SET);
    set_status(virginia, "shop", "listenerset/outlet", &programmed(true));
    let parent = json!({"group": "gateway.networking.k8s.io", "kind": "ListenerSet", "name": "outlet"});
    add_route(virginia, "HTTPRoute", "outlet", &parent, &[], "web");
    for name in ["api", "vault", "outlet"] {
        expect(signpost, NEW_YORK, name, &[VIRGINIA]);
        wait_for_readiness(signpost, name);
    }
    let binding = format!("api.example.com. 180 IN HTTPS 1 . alpn=\"h2\" ipv4hint={VIRGINIA}");
    wait_for_records(signpost, "api", "HTTPS", &[&binding]);
    // A TLSRoute only attaches to the listener on port 8443.
    let binding = format!("_8443._https.vault.example.com. 180 IN HTTPS 1 vault.example.com. ipv4hint={VIRGINIA}");
    wait_for_records(signpost, "_8443._https.vault", "HTTPS", &[&binding]);
    assert_eq!(records(signpost, "vault", "HTTPS"), Ok(vec![]));
}

/// Tests that the load of a backend Service moves clients of its host name to the next cluster.
fn test_load(clusters: [&Cluster; 2], signpost: &Signpost) {
    for cluster in clusters {
        cluster.apply(&application("sale"));
        add_route(cluster, "HTTPRoute", "sale", &public_gateway(), &["sale.example.com"], "sale");
    }
    expect(signpost, PARIS, "sale", &[IRELAND]);
    expect(signpost, NEW_YORK, "sale", &[VIRGINIA]);
    // Autoscalers only count once a status has changed.
    for (cluster, percent) in [(clusters[1], 20), (clusters[1], 20), (clusters[0], 20), (clusters[0], 100)] {
        cluster.report_cpu("shop", "sale", percent);
    }
    // A fifth of the answers move at once.
    expect(signpost, NEW_YORK, "sale", &[IRELAND]);
    // The other host name behind the same Gateway stays.
    for _ in 0..30 {
        let found = client(signpost, NEW_YORK).address_set("shop.example.com", "A");
        assert_eq!(found, Ok(sorted_addresses(&[VIRGINIA])));
    }
}

/// Tests that a failure of the Gateway or of the application removes only its cluster.
fn test_readiness(virginia: &Cluster, ireland: &Cluster, signpost: &Signpost) {
    // The internal view is that of Virginia. It lists all ready clusters, nearest first.
    let expect_ready = |expected: &[&str]| {
        wait_for("the ready clusters", DEADLINE, || {
            let found = Dig::at(signpost.ports.internal).addresses("shop.example.com", "A")?;
            check_equal(found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), expected.join(" "))
        });
    };
    let explain = || signpost.run_command(&["explain", "shop.example.com"]).expect("an explanation");
    expect_ready(&[VIRGINIA, IRELAND, TOKYO]);

    set_status(ireland, "gateways", "gateway/public", &programmed(false));
    expect_ready(&[VIRGINIA, TOKYO]);
    expect(signpost, PARIS, "shop", &[VIRGINIA]);
    assert!(explain().contains("Gateway gateways/public is not programmed"), "{}", explain());
    set_status(ireland, "gateways", "gateway/public", &programmed(true));
    expect_nearest_clusters(signpost);

    virginia.scale("shop", "web", 0);
    expect_ready(&[IRELAND, TOKYO]);
    expect(signpost, NEW_YORK, "shop", &[IRELAND]);
    assert!(explain().contains("no ready endpoint in the Service shop/web"), "{}", explain());
    virginia.scale("shop", "web", 1);
    expect_nearest_clusters(signpost);
}

/// Tests that a new process gives the same answers while no API server runs.
fn test_start_from_snapshots(clusters: &[Cluster], signpost: Signpost, setup: Setup) {
    set_status(&clusters[1], "gateways", "gateway/public", &programmed(false));
    expect(&signpost, PARIS, "shop", &[VIRGINIA]);
    let answers = |signpost: &Signpost| {
        let names = ["shop", "api", "vault", "outlet", "podinfo", "www", "nginx"];
        let questions = names.into_iter().flat_map(|name| [(name, "A"), (name, "HTTPS")]);
        let data = |(name, rtype)| {
            let reply = client(signpost, PARIS).query(&format!("{name}.example.com"), rtype).expect("an answer");
            (name, reply.data(), reply.status)
        };
        questions.map(data).collect::<Vec<_>>()
    };
    let before = answers(&signpost);
    signpost.stop();
    clusters.iter().for_each(Cluster::kill);
    let signpost = Signpost::start(&Setup { sync_wait: Duration::from_secs(1), ..setup });
    assert_eq!(answers(&signpost), before);
    expect(&signpost, OSAKA, "shop", &[TOKYO]);
    signpost.stop();
}
