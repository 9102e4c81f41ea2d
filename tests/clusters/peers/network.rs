//! Sites of three clusters and of one reader, and the network between them.

use std::net::Ipv4Addr;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::delays::DelayedNetwork;
use signpost_testkit::process::Process;
use signpost_testkit::sandbox::Sandbox;
use signpost_testkit::signpost::program;
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::voting::{WEB_PORT, address, start_clusters};
use signpost_testkit::{assert_holds, loopback, wait_for};

use super::objects;
use super::site::{
    ACME_PORT, ADMIN_PORT, EXTERNAL_PORT, FRAGILE_OCTET, HIDDEN_OCTET, INTERNAL_PORT, PEER_NAME, PEER_OCTET, PEER_PORT,
    ReplicaClient, Site,
};

/// Deadline that includes the 60 s after which a cluster is unresponsive.
pub const DEADLINE: Duration = Duration::from_secs(150);
/// Time in which probes and votes would remove a failed address.
const DETECTION_TIME: Duration = Duration::from_secs(5);
/// Site of the instance without an address and without an API server. The other sites have the numbers of their clusters.
pub const READER: usize = 0;
pub const ALL_SITES: &[usize] = &[READER, 1, 2, 3];
/// Number of the configuration that each site has for `signpost publish`, after those of its replicas.
pub const PUBLISHER: u16 = 2;

pub struct PeerNetwork {
    /// Load balancer of the Service `fragile` in the second cluster.
    pub fragile: Option<Process>,
    _tunnels: Vec<Tunnel>,
    pub sites: Vec<Site>,
    pub wan: DelayedNetwork,
    clusters: Vec<Cluster>,
}

impl PeerNetwork {
    /// Starts everything. A firewall keeps the first cluster from the Service `hidden` in the second.
    pub fn start() -> PeerNetwork {
        let clusters = start_clusters();
        thread::scope(|scope| {
            for (n, cluster) in (1..).zip(&clusters) {
                scope.spawn(move || objects::create(cluster, n));
            }
        });
        let (wan, namespaces) = DelayedNetwork::start(ALL_SITES.len());
        wan.set_milliseconds(1, 2, 80);
        wan.drop_packets(|from, to| from == 1 && locate(to) == (2, HIDDEN_OCTET));
        let mut sites =
            Vec::from_iter((0..).zip(namespaces).map(|(n, own)| Site::new(n, Sandbox::with_namespace(own))));
        sites[1..].iter_mut().for_each(Site::start_load_balancers);
        let tunnel =
            |(site, own): (&Site, &Cluster)| Tunnel::start(&site.sandbox.namespace, own.address, own.address.port());
        let _tunnels = sites[1..].iter().zip(&clusters).map(tunnel).collect();
        let mut network = PeerNetwork { fragile: None, _tunnels, sites, wan, clusters };
        network.start_fragile();
        network.write_configurations();
        ALL_SITES.iter().for_each(|site| network.start_replicas(*site));
        network
    }

    fn write_configurations(&self) {
        let entries = Vec::from_iter(self.sites.iter().map(create_entry));
        let tsig_key = self.sites[READER].sandbox.shell("tsig-keygen acme").expect("a key");
        for Site { number, sandbox, .. } in &self.sites {
            sandbox.write("acme.key", &tsig_key);
            for n in 0..=PUBLISHER {
                let mut config = configuration(&entries, n);
                // The reader has no snapshots either, so that it knows nothing after a restart.
                if *number != READER {
                    config["peering"]["kubeconfig"] = json!(self.cluster(*number).kubeconfig_for(User::Voter));
                    config["state"] = json!({"directory": format!("state-{n}")});
                }
                sandbox.write(&format!("{n}.yaml"), &format!("{config:#}"));
            }
        }
    }

    pub fn cluster(&self, n: usize) -> &Cluster {
        &self.clusters[n - 1]
    }

    pub fn start_fragile(&mut self) {
        self.fragile = Some(self.sites[2].start_backend(&format!("{}:{WEB_PORT}", address(2, FRAGILE_OCTET))));
    }

    /// Starts the replicas of a site, after it has stopped those that run.
    pub fn start_replicas(&mut self, site: usize) {
        let count = if site == READER { 1 } else { 2 };
        let site = &mut self.sites[site];
        site.replicas.iter().for_each(|replica| assert!(replica.terminate(DEADLINE).success()));
        site.replicas = (0..count).map(|n| site.spawn("serve", n)).collect();
    }

    pub fn set_ready(&self, cluster: usize, service: &str, is_ready: bool) {
        self.cluster(cluster).apply(&objects::slice(service, cluster, is_ready).to_string());
    }

    /// Drops all packets from and to these sites, and no others.
    pub fn isolate(&self, sites: &'static [usize]) {
        self.wan.drop_packets(|from, to| sites.contains(&from) || sites.contains(&locate(to).0));
    }

    /// Waits until `check` has succeeded for the replicas of each of these sites.
    pub fn wait(&self, what: &str, sites: &[usize], check: impl Fn(ReplicaClient) -> Result<(), String> + Sync) {
        sites.iter().for_each(|site| wait_for(what, DEADLINE, || self.sites[*site].check(&check)));
    }

    pub fn wait_for_answer(&self, name: &str, clusters: &[u8]) {
        self.wait("an answer", ALL_SITES, |replica| replica.check_answer(name, clusters));
    }

    /// Waits until all instances count both ballots of each peer.
    pub fn wait_for_ballots(&self) {
        self.wait("all ballots", ALL_SITES, |replica| {
            replica.check_peers("signpost_health_voter_replicas", &[1, 2, 3], 2.0)
        });
    }

    /// Asserts that these sites keep all clusters in the answers for a name.
    pub fn assert_unchanged(&self, sites: &[usize], name: &str) {
        assert_holds("no change", DETECTION_TIME, || {
            sites.iter().try_for_each(|site| self.sites[*site].check(|replica| replica.check_answer(name, &[1, 2, 3])))
        });
    }
}

/// Returns the site and the last octet of an address.
pub fn locate(address: Ipv4Addr) -> (usize, u16) {
    (address.octets()[2].into(), address.octets()[3].into())
}

/// Creates the key of a site, and returns its entry of `clusters`.
fn create_entry(site: &Site) -> Value {
    let key = site.sandbox.shell(&format!("'{}' keys peer peer.key", program())).expect("a key");
    let host = match site.number {
        READER => return json!({"name": "reader", "peer": {"keys": [key]}}),
        3 => PEER_NAME.to_owned(),
        n => address(n, PEER_OCTET),
    };
    let peer = json!({"address": format!("{host}:8057"), "keys": [key]});
    json!({"name": format!("cluster-{}", site.number), "peer": peer, "network": "pods"})
}

/// Returns the configuration that the replica `n` has in all sites. `ordered` answers lack only removed addresses.
fn configuration(clusters: &[Value], n: u16) -> Value {
    let standby =
        json!({"name": "standby", "namespace": "shop", "order": ["cluster-1", "cluster-2"], "returnAfter": "30m"});
    let claim = json!({"suffix": "example.com", "namespaces": ["shop"]});
    let acme_key = json!({"name": "acme", "secretFile": "acme.key", "suffixes": ["example.com"]});
    json!({
        "zones": [
            {"name": "fed.example.org", "ttl": 5, "externalMode": "ordered", "services": [standby]},
            {"name": "example.com", "schema": "hosts", "externalMode": "ordered", "claims": [claim]},
            {"name": "clusterset.local", "schema": "mcs"},
        ],
        "clusters": clusters,
        "peering": {"key": "peer.key", "address": loopback(PEER_PORT + n)},
        "listeners": [
            {"addresses": [loopback(EXTERNAL_PORT + n)], "view": "external"},
            {"addresses": [loopback(INTERNAL_PORT + n)], "view": {"internal": "cluster-1"}},
        ],
        "admin": {"address": loopback(ADMIN_PORT + n)},
        "acme": {"listen": loopback(ACME_PORT + n), "keys": [acme_key]},
        "health": {"quorum": "majority"},
        "publish": {"cluster": "cluster-1"},
        "rateLimit": {"mode": "off"},
        "limits": {"udpWorkers": 1},
    })
}
