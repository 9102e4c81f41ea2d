//! Real resolvers in front of Signpost: inside a cluster, where they forward the zone, and on the Internet,
//! where it is delegated.

mod cookies;
mod documented;
mod shares;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::resolvers::{Delegation, DnsServer, DnsServerConfig, ZONE_SERVERS};
use signpost_testkit::signpost::{MemberSource, Ports, START_TIMEOUT, Setup, Signpost, ZONE, metric};
use signpost_testkit::{assert_holds, check_equal, wait_for};
use tempfile::TempDir;

/// Longest time until a resolver answers on a loaded machine.
const ANSWERS: Duration = Duration::from_secs(30);

const CLUSTER_IP: &str = "10.0.153.185";
/// Load balancer addresses of the example, by cluster.
const INGRESS: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];

/// Creates the example as manifests, with two services. Tests that need an uncached name use the second one.
fn write_example() -> (TempDir, Setup) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let sources = INGRESS.iter().enumerate().map(|(index, ingress)| {
        let directory = folder.path().join(format!("cluster-{}", index + 1));
        fs::create_dir(&directory).expect("a writable folder");
        let cluster_ip = [CLUSTER_IP, "10.0.40.1", "10.0.40.2"][index];
        for name in ["my-service", "other-service"] {
            write_service(&directory, name, cluster_ip, ingress);
        }
        MemberSource::Manifests(directory)
    });
    let setup = Setup::new(sources.collect());
    (folder, setup)
}

fn write_service(directory: &Path, name: &str, cluster_ip: &str, ingress: &str) {
    let text = format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: my-namespace}}
spec:
  type: LoadBalancer
  clusterIP: {cluster_ip}
  clusterIPs: [{cluster_ip}]
  selector: {{app: {name}}}
  ports: [{{name: client, protocol: TCP, port: 2379}}, {{name: peer, protocol: TCP, port: 2380}}]
status: {{loadBalancer: {{ingress: [{{ip: {ingress}}}]}}}}
"
    );
    fs::write(directory.join(format!("{name}.yaml")), text).expect("a writable folder");
}

fn service_name(name: &str) -> String {
    format!("{name}.my-namespace.{ZONE}")
}

/// Checks the answers that every resolver must return for the zone, independent of the view.
fn assert_resolves(dig: &Dig<'_>, expected: &[&str]) {
    let name = service_name("my-service");
    wait_for("the service's addresses", ANSWERS, || {
        check_equal(dig.address_set(&name, "A")?, sorted_addresses(expected))
    });

    let services = dig.query(&service_name("_client._tcp.my-service"), "SRV").expect("a resolver that answered A");
    let mut targets: Vec<String> =
        services.data().iter().filter_map(|d| Some(d.split_once(" 2379 ")?.1.to_string())).collect();
    targets.sort_unstable();
    let all: Vec<String> = (1..=3).map(|c| format!("{}.", service_name(&format!("cluster-{c}.my-service")))).collect();
    assert_eq!(targets, all, "{services:?}");

    let nodata = dig.query(&name, "AAAA").expect("a resolver that answered A");
    assert_eq!((nodata.status.as_str(), nodata.answer.len()), ("NOERROR", 0), "{nodata:?}");
    assert!(nodata.authority.iter().any(|r| r.contains(" IN SOA ")), "{nodata:?}");
    let wrong = dig.query(&service_name("no-service"), "A").expect("a resolver that answered A");
    assert_eq!((wrong.status.as_str(), wrong.answer.len()), ("NXDOMAIN", 0), "{wrong:?}");
    // An empty non-terminal must not be NXDOMAIN, because resolvers with QNAME minimisation would stop there.
    let between = dig.query(&format!("my-namespace.{ZONE}"), "A").expect("a resolver that answered A");
    assert_eq!((between.status.as_str(), between.answer.len()), ("NOERROR", 0), "{between:?}");
}

/// Returns the addresses of `my-service` for clients inside cluster-1.
fn internal_addresses() -> [&'static str; 3] {
    [CLUSTER_IP, INGRESS[1], INGRESS[2]]
}

/// unbound sends no cookies to name servers. Above the limit, it repeats dropped queries, and truncated ones over TCP.
#[test]
fn unbound_gets_its_answers_above_the_rate_limit() {
    // Only globally routable clients have a limit. In the namespace, unbound sends from the address that it queries.
    let external = SocketAddr::from(([104, 9, 9, 9], 53));
    let namespace = NetworkNamespace::new();
    namespace.run(&format!("ip address add {}/32 dev lo", external.ip()));
    let (_folder, mut setup) = write_example();
    setup.sections = "rateLimit: {responsesPerSecond: 1}\n".to_owned();
    let signpost = Signpost::spawn(&setup, Ports { external, ..Ports::fixed() }, Some(&namespace));
    let direct = Dig::in_namespace(&namespace, signpost.ports.internal);
    wait_for("all clusters", START_TIMEOUT, || {
        signpost.check_running().unwrap_or_else(|ended| panic!("{ended}"));
        check_equal(direct.address_set(&service_name("my-service"), "A")?, sorted_addresses(&internal_addresses()))
    });
    let config = DnsServerConfig::UnboundStub { zone: ZONE, servers: &[external] };
    let resolver = DnsServer::start_in(&namespace, &config, "127.0.0.2");
    let dig = Dig::in_namespace(&namespace, resolver.address);

    // Each name is new to the cache, but all NXDOMAIN responses of a zone share one limit.
    let mut names = (0..).map(|n| service_name(&format!("missing-{n}")));
    wait_for("dropped and truncated responses", START_TIMEOUT, || {
        // Queries one after the other would stay below the limit on a busy machine.
        std::thread::scope(|scope| {
            for name in names.by_ref().take(4) {
                let dig = &dig;
                scope.spawn(move || {
                    assert_eq!(dig.query(&name, "A").expect("unbound answers every query").status, "NXDOMAIN", "{name}")
                });
            }
        });
        let metrics = signpost.http_get_in(&namespace, "/metrics")?;
        let limited = |action| metric(&metrics, &format!("signpost_responses_limited_total{{action=\"{action}\"}}"));
        check_equal(["dropped", "slipped"].map(|action| limited(action) >= Some(3.0)), [true; 2])
    });
    assert_resolves(&dig, &INGRESS);
    drop(resolver);
    signpost.stop();
}

#[test]
fn unbound_with_a_stub_zone() {
    let (_folder, setup) = write_example();
    let signpost = Signpost::start(&setup);
    let resolver = DnsServer::start(&DnsServerConfig::UnboundStub { zone: ZONE, servers: &[signpost.ports.internal] });
    assert_resolves(&Dig::at(resolver.address), &internal_addresses());
    signpost.stop();
}

#[test]
fn coredns_with_a_forwarded_zone() {
    let (_folder, setup) = write_example();
    let signpost = Signpost::start(&setup);
    let resolver = DnsServer::start(&DnsServerConfig::CoreDns { zone: ZONE, server: signpost.ports.internal });
    let dig = Dig::at(resolver.address);
    assert_resolves(&dig, &internal_addresses());
    // `forward` keeps the order, so the own cluster is always first.
    let expected: Vec<std::net::IpAddr> = internal_addresses().map(|a| a.parse().unwrap()).to_vec();
    assert_holds("own clusterIP first, then by distance", Duration::from_secs(1), || {
        check_equal(dig.addresses(&service_name("my-service"), "A")?, expected.clone())
    });
    signpost.stop();
}

#[test]
fn a_delegated_zone_with_two_instances() {
    let (_folder, mut setup) = write_example();
    let names = ["ns1", "ns2"].into_iter().zip(ZONE_SERVERS);
    setup.name_servers = names.map(|(name, address)| (name.to_string(), address.to_string())).collect();
    let namespace = NetworkNamespace::new();
    let [first, second] = ZONE_SERVERS.map(|address| {
        let at = |port| SocketAddr::new(address.parse().unwrap(), port);
        let ports = Ports { external: at(53), internal: at(8054), admin: at(8055) };
        Signpost::spawn(&setup, ports, Some(&namespace))
    });
    for instance in [&first, &second] {
        let dig = Dig::in_namespace(&namespace, instance.ports.external);
        wait_for("an authoritative answer", START_TIMEOUT, || {
            instance.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let reply = dig.query(ZONE, "SOA")?;
            check_equal((reply.status.as_str(), reply.flags.contains(&"aa".to_string())), ("NOERROR", true))
        });
    }
    let delegation = Delegation::start(&namespace);
    let resolver = Dig::in_namespace(&namespace, delegation.resolver.address);
    assert_resolves(&resolver, &INGRESS);

    // The second instance alone is enough. This name is in no cache yet.
    first.stop();
    wait_for("answers from the other instance", ANSWERS, || {
        check_equal(resolver.address_set(&service_name("other-service"), "A")?, sorted_addresses(&INGRESS))
    });
    second.stop();
}
