//! Federation of two peers with different versions. SIGNPOST_OTHER_PROGRAM has the path of the other version's program.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use signpost_testkit::client::DnsClient;
use signpost_testkit::cluster::{Cluster, Controllers, User};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::peers::PeerKeys;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get, metric, program};
use signpost_testkit::voting::{TIMEOUT, WEB_PORT, address, service, voter_metric};
use signpost_testkit::{check_equal, loopback, wait_for};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_util::task::AbortOnDropHandle;

/// Metric with the number of addresses that are down.
const DOWN: &str = r#"signpost_health_addresses{health="down"}"#;
/// Number of the cluster whose instances only read.
const READER: usize = 3;

/// Two clusters and a reader. The first cluster runs this version, and the second one the other version.
struct MixedFederation {
    programs: [String; 2],
    clusters: [Cluster; 2],
    keys: PeerKeys,
}

impl MixedFederation {
    /// Starts `program` with the key of the cluster `own`, which counts from 1.
    fn start_instance(&self, own: usize, program: &str) -> Signpost {
        let source = |n| MemberSource::Peer((n != READER).then(|| peer_address(n)), self.keys.public(n));
        let sources = (1..=READER).map(source).collect();
        let kubeconfig = self.clusters.get(own - 1).map(|cluster| cluster.kubeconfig_for(User::Voter));
        let peering = self.keys.section(own, kubeconfig.as_deref().map(|file| (peer_address(own), file)));
        let sections = peering + "health: {quorum: majority}\n";
        Signpost::start(&Setup {
            sections,
            sync_wait: Duration::ZERO,
            program: program.to_owned(),
            ..Setup::new(sources)
        })
    }

    /// Runs `drain` or `undrain` for the cluster `own`, with the version and the configuration of its `instance`. The command
    /// succeeds only if the ballots of both versions confirm it.
    fn direct(&self, verb: &str, own: usize, instance: &Signpost) {
        let mut command = Command::new(&self.programs[own - 1]);
        command.args([verb, &format!("cluster-{own}"), "--timeout", "1m", "--config"]).arg(instance.config());
        let output =
            command.arg("--kubeconfig").arg(self.clusters[own - 1].kubeconfig_for(User::Admin)).output().unwrap();
        assert!(output.status.success(), "{verb} of cluster-{own}: {output:?}");
    }
}

fn peer_address(cluster: usize) -> SocketAddr {
    loopback(8_000 + cluster as u16)
}

fn expect_clusters(instances: &[Signpost], clusters: &[usize]) {
    let addresses = Vec::from_iter(clusters.iter().map(|cluster| address(*cluster, 1)));
    let expected = sorted_addresses(&Vec::from_iter(addresses.iter().map(String::as_str)));
    for instance in instances {
        let client = DnsClient::at(instance.ports.external);
        wait_for("the addresses", TIMEOUT, || {
            check_equal(client.address_set(&format!("web.shop.{ZONE}"), "A")?, expected.clone())
        });
    }
}

fn metrics(instance: &Signpost) -> String {
    http_get(instance.ports.admin, "/metrics").unwrap_or_default()
}

#[test]
#[ignore = "slow: run `make release-check`"]
fn both_versions_exchange_objects_drains_and_votes() {
    let other = std::env::var("SIGNPOST_OTHER_PROGRAM").expect("SIGNPOST_OTHER_PROGRAM names the other version");
    let clusters = ["cluster-1", "cluster-2"].map(|name| Cluster::start_with(name, Controllers::None));
    check(&MixedFederation { programs: [program().to_owned(), other], clusters, keys: PeerKeys::default() });
}

/// Accepts connections at the load balancer address of `cluster`, until the handle is dropped.
fn start_balancer(runtime: &Runtime, cluster: usize) -> AbortOnDropHandle<()> {
    let ip = address(cluster, 1);
    let added = Command::new("ip").args(["address", "replace", &ip, "dev", "outside"]).status().unwrap();
    assert!(added.success(), "this test needs the network namespace of tests/isolated.sh");
    let listener = runtime.block_on(TcpListener::bind((ip, WEB_PORT))).unwrap();
    AbortOnDropHandle::new(runtime.spawn(async move { while listener.accept().await.is_ok() {} }))
}

fn check(federation: &MixedFederation) {
    let runtime = Runtime::new().unwrap();
    let mut balancers = [1, 2].map(|n| Some(start_balancer(&runtime, n)));
    for (n, cluster) in (1..).zip(&federation.clusters) {
        cluster.apply(&service("shop", "web", WEB_PORT));
        cluster.set_ingress("shop", "web", &[&address(n, 1)]);
    }
    let instances = [1, 2].map(|own| federation.start_instance(own, &federation.programs[own - 1]));
    expect_clusters(&instances, &[1, 2]);
    for instance in &instances {
        for name in [voter_metric(1), voter_metric(2), r#"signpost_health_own_votes{vote="up"}"#.to_owned()] {
            wait_for(&name, TIMEOUT, || check_equal(metric(&metrics(instance), &name), Some(1.0)));
        }
    }

    for (own, other) in [(1, 2), (2, 1)] {
        federation.direct("drain", own, &instances[own - 1]);
        expect_clusters(&instances, &[other]);
        federation.direct("undrain", own, &instances[own - 1]);
        expect_clusters(&instances, &[1, 2]);
    }
    // An address is only down with the votes of both clusters.
    for (own, other) in [(1, 2), (2, 1)] {
        balancers[own - 1] = None;
        for instance in &instances {
            wait_for("the verdict", TIMEOUT, || check_equal(metric(&metrics(instance), DOWN), Some(1.0)));
        }
        expect_clusters(&instances, &[other]);
        balancers[own - 1] = Some(start_balancer(&runtime, own));
        expect_clusters(&instances, &[1, 2]);
    }
    for metrics in instances.iter().map(metrics) {
        let mut skipped = metrics.lines().filter(|line| line.starts_with("signpost_objects_skipped_total"));
        assert_eq!(skipped.find(|line| !line.ends_with(" 0")), None);
    }

    // Without its API server, each version refuses the other one in the end, whether that asks for a last copy or not.
    federation.clusters.iter().for_each(Cluster::kill);
    for (own, other) in [(1, 2), (2, 1)] {
        let reader = federation.start_instance(READER, &federation.programs[other - 1]);
        let refusal = format!("{}: status 503: this replica cannot read its API server", peer_address(own));
        wait_for("the refusal", TIMEOUT, || {
            let mut status = Command::new(&federation.programs[other - 1]);
            let output = status.args(["status", "--config"]).arg(reader.config()).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if text.contains(&refusal) { Ok(()) } else { Err(text) }
        });
    }
}
