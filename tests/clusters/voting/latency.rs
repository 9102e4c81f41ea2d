//! Order by measured round-trip times, with real delays and API servers. No cluster has a region.

use std::net::{IpAddr, SocketAddr};

use signpost_testkit::cluster::User;
use signpost_testkit::delays::DelayedNetwork;
use signpost_testkit::dig::Dig;
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::signpost::{MemberSource, Setup};
use signpost_testkit::signpost::{Ports, Signpost};
use signpost_testkit::tunnel::Tunnel;

use super::*;

/// Site of the resolver. The sites 0 to 2 have the clusters.
const RESOLVER: usize = 3;
/// Time limit for a new order, which needs three samples that are 5 s apart.
const DEADLINE: Duration = Duration::from_secs(120);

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
    setup.sections = format!(
        "cluster: cluster-{0}\nhealth: {{quorum: majority}}\nlocation: {{latency: {{resolvers: true}}}}\n\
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

/// Waits until a server returns the clusters in `expected` order, several times in a row. Other addresses are ignored.
fn wait_for_order(what: &str, dig: &Dig<'_>, expected: &[usize], state: impl Fn() -> String) {
    let check = || {
        let addresses = dig.addresses(&web(), "A")?;
        let site = |address: &IpAddr| (0..3).find(|site| name_server(*site).ip() == *address);
        check_equal(&addresses.iter().filter_map(site).collect::<Vec<_>>()[..], expected)
    };
    if let Err(why) = signpost_testkit::try_wait_for(DEADLINE, || (0..12).try_for_each(|_| check())) {
        panic!("{what}: {why}\n{}", state());
    }
}

#[test]
fn clients_get_the_fastest_cluster_first_and_follow_a_changed_delay() {
    let clusters = start_clusters();
    let directory = tempfile::tempdir().unwrap();
    let (network, sites) = DelayedNetwork::start(4);
    let set_times = |from, times: [u64; 3]| (0..3).for_each(|to| network.set_milliseconds(from, to, times[to]));
    [(0, [0, 110, 60]), (1, [110, 0, 80])].into_iter().for_each(|(from, times)| set_times(from, times));
    let start = |own: usize| {
        clusters[own].apply(&service("latency", "web", WEB_PORT));
        clusters[own].set_ingress("latency", "web", &[&DelayedNetwork::address(own).to_string()]);
        start_backend(&sites[own], directory.path(), &format!("web-{own}"), &format!("0.0.0.0:{WEB_PORT}"))
    };
    let _backends = [0, 1, 2].map(start);
    let instances = [0, 1, 2].map(|own| start_instance(&clusters, own, &sites[own]));
    let get = |own: usize, path: &str| instances[own].0.http_get_in(&sites[own], path).unwrap();
    let lines = |own| {
        get(own, "/metrics").lines().filter(|line| line.starts_with("signpost_latency")).collect::<Vec<_>>().join("\n")
    };
    let state = || [0, 1, 2].map(|own| format!("{}\n{}", lines(own), instances[own].0.log())).join("\n\n");
    // The last instance knows the times from the first cluster only from its reports.
    let [inside, elsewhere] = [0, 2].map(|own| Dig::in_namespace(&sites[own], Ports::fixed().internal));
    let resolver = |own| Dig::in_namespace(&sites[RESOLVER], name_server(own));
    [&inside, &elsewhere].into_iter().for_each(|dig| wait_for_order("inside a cluster", dig, &[2, 1], state));
    wait_for_order("a resolver at the first instance", &resolver(0), &[0, 2, 1], state);
    wait_for_order("a resolver at the second instance", &resolver(1), &[1, 2, 0], state);

    set_times(0, [0, 30, 60]);
    [&inside, &elsewhere].into_iter().for_each(|dig| wait_for_order("inside, after the change", dig, &[1, 2], state));
    wait_for_order("a resolver, after the change", &resolver(0), &[0, 1, 2], state);
    for (client, source) in [("client=104.16.3.1", "cluster-2"), ("cluster=cluster-1", "cluster-1")] {
        let text = get(1, &format!("/explain?name={}&{client}", web()));
        let source = format!("measured by the probes from {source}");
        assert!(text.contains(&source) && text.contains("roundTripMilliseconds"), "{text}");
    }
    assert!(get(1, "/status").contains("roundTripMilliseconds"), "{}", get(1, "/status"));
}
