//! Order by measured round-trip times, with real delays, API servers and unbound. No cluster has a region.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use signpost_core::test_support::encode_query;
use signpost_testkit::delays::DelayedNetwork;
use signpost_testkit::dig::Dig;
use signpost_testkit::loopback;
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{Ports, Signpost};

use super::*;

/// Site of the resolver. The sites 0 to 2 have the clusters.
const UNBOUND: usize = 3;
/// A longer time needs eight samples, each about 12 s after the previous one.
const DEADLINE: Duration = Duration::from_secs(400);
/// Time between two queries of a resolver's client.
const QUERY_INTERVAL: Duration = Duration::from_millis(2);

fn name_server(site: usize) -> SocketAddr {
    (DelayedNetwork::address(site), 53).into()
}

/// Starts the instance of a cluster. Its internal listener serves the clients of the first cluster.
fn start_instance(clusters: &[Cluster], own: usize, site: &NetworkNamespace) -> (Signpost, Vec<Tunnel>) {
    let tunnel = |(n, cluster): (u16, &Cluster)| Tunnel::start(site, cluster.address, 7_100 + 10 * own as u16 + n);
    let tunnels: Vec<Tunnel> = (0..).zip(clusters).map(tunnel).collect();
    let source = |n: usize| {
        let user = if n == own { User::Voter } else { User::Reader };
        MemberSource::Kubeconfig(clusters[n].kubeconfig_through_as(tunnels[n].address, user))
    };
    let mut setup = Setup::new((0..3).map(source).collect());
    setup.clusters.iter_mut().for_each(|cluster| cluster.region.clear());
    setup.zone_settings = "  externalMode: ordered\n".to_owned();
    setup.name_servers = (0..3).map(|n| (format!("ns{}", n + 1), DelayedNetwork::address(n).to_string())).collect();
    setup.sections = format!(
        "health: {{quorum: majority, cluster: cluster-{0}, replica: r{0}}}\nlocation: {{latency: {{resolvers: true}}}}\n\
         rateLimit: {{mode: 'off'}}\n",
        own + 1
    );
    let signpost = Signpost::spawn(&setup, Ports { external: name_server(own), ..Ports::fixed() }, Some(site));
    wait_for("the first answer", TIMEOUT, || Dig::in_namespace(site, name_server(own)).addresses(&web(), "A"));
    (signpost, tunnels)
}

fn web() -> String {
    format!("web.latency.{ZONE}")
}

/// Starts a resolver that keeps the order of the addresses, and caches them for a second.
fn start_resolver(site: &NetworkNamespace) -> DnsServer {
    let servers: String = (0..3).map(|site| format!("  stub-addr: {}\n", name_server(site).ip())).collect();
    let text = format!("  rrset-roundrobin: no\n  cache-max-ttl: 1\nstub-zone:\n  name: {ZONE}\n{servers}");
    DnsServer::start_in(site, &DnsServerConfig::Unbound { text: &text }, "127.0.0.1")
}

/// Sends queries for names that a resolver has not cached, until `stop`. Returns their number and that of correct responses.
fn send_queries(site: &NetworkNamespace, stop: &AtomicBool) -> (u32, u32) {
    let socket = site.enter(|| UdpSocket::bind(loopback(0))).unwrap();
    socket.connect(loopback(53)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, 1 << 22).unwrap();
    thread::scope(|scope| {
        let receiver = scope.spawn(|| {
            let mut buffer = [0; 512];
            let responses =
                std::iter::from_fn(|| socket.recv(&mut buffer).ok().map(|length| Message::from_vec(&buffer[..length])));
            responses.flatten().filter(|response| response.metadata.response_code == ResponseCode::NXDomain).count()
                as u32
        });
        let mut sent = 0;
        while !stop.load(Relaxed) {
            let mut query = encode_query(&format!("name-{sent}.{ZONE}"), RecordType::A, false);
            // The ID, and the flag RD.
            query[..3].copy_from_slice(&[(sent >> 8) as u8, sent as u8, 1]);
            socket.send(&query).unwrap();
            sent += 1;
            thread::sleep(QUERY_INTERVAL);
        }
        (sent, receiver.join().unwrap())
    })
}

/// Waits until a server returns the clusters in `expected` order, several times in a row. Other addresses are ignored.
fn wait_for_order(what: &str, dig: &Dig<'_>, expected: &[usize], state: impl Fn() -> String) {
    let check = || {
        thread::sleep(Duration::from_millis(400));
        let addresses = dig.addresses(&web(), "A")?;
        let site = |address: &IpAddr| (0..3).find(|site| name_server(*site).ip() == *address);
        check_equal(&addresses.iter().filter_map(site).collect::<Vec<_>>()[..], expected)
    };
    if let Err(why) = signpost_testkit::try_wait_for(DEADLINE, || (0..12).try_for_each(|_| check())) {
        panic!("{what}: {why}\n{}", state());
    }
}

/// Value that stops the queries when it is dropped, also by a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "needs the test bed and root: run `make test`"]
fn clients_get_the_fastest_cluster_first_and_follow_a_changed_delay() {
    let (clusters, directory) = (start_clusters(), tempfile::tempdir().unwrap());
    let (network, sites) = DelayedNetwork::start(4);
    let set_times = |from, times: [u64; 3]| (0..3).for_each(|to| network.set_milliseconds(from, to, times[to]));
    [(0, [0, 110, 60]), (1, [110, 0, 80]), (UNBOUND, [120, 30, 70])]
        .into_iter()
        .for_each(|(from, times)| set_times(from, times));
    let start = |own: usize| {
        clusters[own].apply(&service("latency", "web", WEB_PORT));
        clusters[own].set_ingress("latency", "web", &[&DelayedNetwork::address(own).to_string()]);
        start_backend(&sites[own], directory.path(), &format!("web-{own}"), &format!("0.0.0.0:{WEB_PORT}"))
    };
    let _backends = [0, 1, 2].map(start);
    let instances = [0, 1, 2].map(|own| start_instance(&clusters, own, &sites[own]));
    let _resolver = start_resolver(&sites[UNBOUND]);
    let get = |own: usize, path: &str| instances[own].0.http_get_in(&sites[own], path).unwrap();
    let lines = |own| {
        get(own, "/metrics").lines().filter(|line| line.starts_with("signpost_latency")).collect::<Vec<_>>().join("\n")
    };
    let state = || [0, 1, 2].map(|own| format!("{}\n{}", lines(own), instances[own].0.log())).join("\n\n");
    // The last instance knows the times from the first cluster only from its reports.
    let [inside, elsewhere] = [0, 2].map(|own| Dig::in_namespace(&sites[own], Ports::fixed().internal));
    let unbound = Dig::in_namespace(&sites[UNBOUND], loopback(53));
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let guard = StopOnDrop(&stop);
        let client = scope.spawn(|| send_queries(&sites[UNBOUND], &stop));
        [&inside, &elsewhere].into_iter().for_each(|dig| wait_for_order("inside a cluster", dig, &[2, 1], state));
        wait_for_order("unbound", &unbound, &[1, 2, 0], state);

        [(0, [0, 40, 130]), (UNBOUND, [25, 120, 70])].into_iter().for_each(|(from, times)| set_times(from, times));
        [&inside, &elsewhere]
            .into_iter()
            .for_each(|dig| wait_for_order("inside a cluster, after the change", dig, &[1, 2], state));
        wait_for_order("unbound, after the change", &unbound, &[0, 2, 1], state);
        drop(guard);
        let (sent, answered) = client.join().unwrap();
        assert_eq!(sent, answered, "{}", state());
    });
    for own in 0..3 {
        let metrics = get(own, "/metrics");
        let responses = metrics.lines().filter(|line| line.starts_with("signpost_queries_total"));
        let responses: f64 = responses.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum();
        let truncations = metric(&metrics, "signpost_latency_truncations_total").unwrap();
        println!("{truncations} of {responses} responses truncated\n{}", lines(own));
        assert!(truncations >= 3.0 && 1_000.0 * truncations < responses, "{truncations} of {responses}");
    }
    for (client, source) in [
        ("client=104.16.3.1", "on TCP connections from 104.16.3.0/24"),
        ("cluster=cluster-1", "by the probes from cluster-1"),
    ] {
        let text = get(1, &format!("/explain?name={}&{client}", web()));
        println!("{text}");
        assert!(text.contains(&format!("measured {source}")) && text.contains("roundTripMilliseconds"), "{text}");
    }
    assert!(get(1, "/status").contains("roundTripMilliseconds"), "{}", get(1, "/status"));
}
