//! Federation of three clusters, and readable forms of queries and answers.

use super::test_query::{TestQuery, type_number};
use super::{TestServer, ZONE, ZONE_FILE, addresses, cluster, config, key, label, load_balancer, port};
use crate::model::{ClusterAddress, ClusterBackend, ClusterId, Exposure, Pod, View};
use crate::settings::Config;

pub const EXTERNAL: View = View::External;
pub const C0: View = View::Internal(ClusterId(0));
pub const C1: View = View::Internal(ClusterId(1));

/// Returns the SOA record of [`ZONE_FILE`] as negative answers contain it.
pub fn soa_record(ttl: u32) -> String {
    format!("authority example.com. {ttl} SOA ns1.example.com. hostmaster.example.com. 1 7200 900 1209600 30")
}

/// Completes an expected message. `@nodata` stands for the SOA record with a TTL of 30 s, and `@negative` for
/// the one with 5 s.
pub fn expected_message(text: &str) -> String {
    let lines = text.trim().lines().map(|line| match line.trim() {
        "@nodata" => soa_record(30),
        "@negative" => soa_record(5),
        other => other.replace('@', "example.com."),
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Parses `NAME TYPE`. The name is relative to example.com unless it ends with a dot.
pub fn parse_query(text: &str) -> TestQuery {
    let (name, rtype) = text.split_once(' ').expect("a name and a type");
    let name = match name {
        "@" => ZONE.to_owned(),
        name if name.ends_with('.') => name.to_owned(),
        name => format!("{name}.{ZONE}"),
    };
    TestQuery::new(&name, type_number(rtype))
}

pub fn cluster_only(cluster: u16, address: &str) -> ClusterBackend {
    ClusterBackend { exposure: Exposure::ClusterOnly, ingress: vec![], ..load_balancer(cluster, address, &[]) }
}

pub fn headless(cluster: u16, pods: &[(&str, &[&str])]) -> ClusterBackend {
    let pods: Vec<Pod> = pods
        .iter()
        .map(|(hostname, list)| Pod {
            hostname: label(hostname),
            addresses: addresses(list),
            ports: [port("client", 2379)].into(),
        })
        .collect();
    ClusterBackend {
        exposure: Exposure::ClusterOnly,
        cluster_address: ClusterAddress::Headless,
        ports: vec![port("client", 2379)],
        ready: !pods.is_empty(),
        pods,
        ..load_balancer(cluster, "10.0.0.1", &[])
    }
}

pub fn three_clusters() -> Config {
    config(vec![cluster("c0", "r0"), cluster("c1", "r0"), cluster("c2", "r1")])
}

/// Returns a server with three services: `svc.ns` in two clusters, `own.private` in one cluster, and the
/// headless `db.ns`. `statics` is appended to the zone file.
pub fn small_server(statics: &str) -> TestServer {
    let mut server = TestServer::new(three_clusters(), &format!("{ZONE_FILE}{statics}")).synced();
    server.publish(
        key("ns", "svc"),
        vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"]), load_balancer(1, "10.1.0.1", &["104.0.1.1"])],
    );
    server.publish(key("private", "own"), vec![cluster_only(1, "10.1.0.2")]);
    server.publish(key("ns", "db"), vec![headless(0, &[("db-0", &["10.10.0.1"]), ("db-1", &["10.10.0.2"])])]);
    server
}

/// Returns a name of 255 octets in wire format.
pub fn longest_name() -> String {
    let label = "x".repeat(63);
    format!("{label}.{label}.{label}.{}.{ZONE}", "x".repeat(49))
}
