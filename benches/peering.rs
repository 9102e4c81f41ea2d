//! Cost of reading a cluster from its peer, beside reading its API server: octets, delay, and CPU time of many idle links.
//!
//! Run `cargo bench --bench peering`. It needs the programs of `make testbed`.

#[path = "../tests/library/peers/sender.rs"]
mod sender;

use std::error::Error;
use std::net::{SocketAddr, UdpSocket};
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use signpost::config::ActiveConfig;
use signpost::daemon::LoadedConfig;
use signpost::peering::PeerServer;
use signpost::source::peer::PeerClient;
use signpost::source::{access, convert, kube::collection, raw};
use signpost_core::control::{Control, Environment};
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::model::health::{Ballot, BallotPart, HostFamily, Vote};
use signpost_core::model::latency::{LatencyReport, RoundTrip};
use signpost_core::settings::{ClusterSource, Config};
use signpost_core::table::Publisher;
use signpost_kube::{ApiClient, Timing};
use signpost_testkit::bench::{options, usage};
use signpost_testkit::cluster::{self, Cluster, Controllers, User};
use signpost_testkit::peers::PeerKeys;
use signpost_testkit::proxy::PausableProxy;
use signpost_testkit::signpost::{MemberCluster, MemberSource, Setup, Signpost, ZONE, http_get};
use signpost_testkit::{application, bulk, check_equal, free_port, loopback, wait_for};
use tokio::runtime::Runtime;

use self::sender::LocalSender;

const HELP: &str = "--quick   20 changes instead of 200, and 5 idle peers instead of 50";
const SERVICES: u32 = 300;
const PODS: u32 = 100;
const NAMES_PER_PEER: u32 = 1_000;
const REPLICAS: usize = 2;
const DEADLINE: Duration = Duration::from_secs(120);

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    options::run("peering", HELP, || {
        let is_quick = std::env::args().any(|word| word == "--quick");
        if !cluster::can_start("peering", is_quick)? {
            return Ok(());
        }
        println!("{}\n", usage::machine());
        let cluster = Cluster::start_with("cluster-1", Controllers::None);
        let runtime = Runtime::new()?;
        bulk::create_services(&cluster, SERVICES)?;
        compare(&cluster, &runtime, if is_quick { 20 } else { 200 })?;
        measure_idle(&cluster, &runtime, if is_quick { 5 } else { 50 })
    })
}

/// Runs one reader of the API server and one of the peer at the same time, each through a proxy that counts octets.
fn compare(cluster: &Cluster, runtime: &Runtime, changes: u32) -> Outcome {
    let keys = PeerKeys::default();
    let address = loopback(free_port());
    let _sender = Signpost::start(&keys.setup(address, Some(&cluster.kubeconfig())));
    let proxies = [cluster.address, address].map(PausableProxy::start);
    let direct = Setup::new(vec![MemberSource::Kubeconfig(cluster.kubeconfig_through(proxies[0].address))]);
    let readers = [direct, keys.setup(proxies[1].address, None)].map(|setup| Signpost::start(&setup));
    let source = ClusterSource::Kubeconfig { file: Some(cluster.kubeconfig_for(User::Admin)), context: None };
    let api = runtime.block_on(access::open("cluster-1", &source, Timing::default()))?;

    println!("{:40} {:>11} {:>11}", "", "kubeconfig", "peer");
    let mut before = [0; 2];
    let mut print_octets = |title: String| {
        sleep(Duration::from_secs(1));
        let now = proxies.each_ref().map(PausableProxy::octets);
        let [direct, peer] = [0, 1].map(|n| now[n] - std::mem::replace(&mut before[n], now[n]));
        println!("{title:40} {direct:11} {peer:11}   1/{}", direct / peer.max(1));
    };
    print_octets(format!("octets for the start, {SERVICES} Services"));
    runtime.block_on(roll_out(&api))?;
    print_octets(format!("octets for a rollout of {PODS} pods"));

    let mut delays = [Vec::new(), Vec::new(), Vec::new()];
    let namespace = bulk::namespace(1);
    for address in (0..changes).map(|change| bulk::address(105, change)) {
        let services = collection(ObjectKind::Service).in_namespace(&namespace);
        let start = Instant::now();
        let patch = json!({"metadata": {"annotations": {"signpost.dev/address": address}}});
        let [direct, peer] = std::thread::scope(|scope| {
            let servers = readers.each_ref().map(|reader| reader.ports.external);
            let waits = servers.map(|server| scope.spawn(move || wait_for_address(server, address.octets()) - start));
            let written = runtime.block_on(api.patch(services, &bulk::name(1), &patch));
            written.map(|()| waits.map(|wait| wait.join().expect("the answer changes")))
        })?;
        delays.iter_mut().zip([direct, peer, peer.saturating_sub(direct)]).for_each(|(all, one)| all.push(one));
    }
    delays.iter_mut().for_each(|all| all.sort());
    for (title, share) in [("median", 0.5), ("99th percentile", 0.99), ("maximum", 1.0)] {
        let [direct, peer, later] = delays.each_ref().map(|all| usage::percentile(all, share));
        println!("{:40} {direct:11.1} {peer:11.1}   {later:.1} later", format!("ms from write to answer, {title}"));
    }
    Ok(())
}

/// Replaces each pod in three steps, as the EndpointSlice controller does: the new pod starts, becomes ready, and the old
/// one ends. It takes 30 s, so that the heartbeats count.
async fn roll_out(api: &ApiClient) -> Outcome {
    let namespace = bulk::namespace(0);
    let pod = |n: u32, is_ready: bool| {
        let target = json!({"kind": "Pod", "namespace": namespace, "name": format!("web-5d8f7c9b6d-{n:05}"), "uid": format!("{n:036}")});
        json!({"addresses": [bulk::address(10, n)], "conditions": {"ready": is_ready}, "nodeName": "node-1", "targetRef": target})
    };
    for (old, step) in (1..=PODS).flat_map(|old| [0, 1, 2].map(|step| (old, step))) {
        let pods = Vec::from_iter((old + step / 2..=old + PODS).map(|n| pod(n, n < old + PODS || step > 0)));
        let slices = collection(ObjectKind::EndpointSlice).in_namespace(&namespace);
        api.patch(slices, &bulk::slice_name(0), &json!({"endpoints": pods})).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Returns the time of the first answer with this address for the service number 1.
fn wait_for_address(server: SocketAddr, address: [u8; 4]) -> Instant {
    let socket = UdpSocket::bind(loopback(0)).expect("a free port");
    let start = Instant::now();
    let mut query = Vec::new();
    let mut answer = [0; 512];
    bulk::write_query(1, 1, ZONE, &mut query);
    socket.set_read_timeout(Some(DEADLINE)).expect("the time is not zero");
    loop {
        let length = socket.send_to(&query, server).and_then(|_| socket.recv(&mut answer)).expect("an answer");
        if answer[..length].windows(4).any(|octets| octets == address) {
            return Instant::now();
        }
        assert!(start.elapsed() < DEADLINE, "the answer does not change");
        sleep(Duration::from_micros(300));
    }
}

/// Measures one voting instance among `count` peers. These run in this process, with the server and the client of Signpost.
fn measure_idle(cluster: &Cluster, runtime: &Runtime, count: usize) -> Outcome {
    let keys = PeerKeys::default();
    let file = cluster.kubeconfig_for(User::Voter);
    let addresses = Vec::from_iter((0..=count).map(|_| loopback(free_port())));
    let member = |(n, address): (usize, &SocketAddr)| {
        let first = Setup::new(vec![MemberSource::Peer(Some(*address), keys.public(n))]).clusters.remove(0);
        // The Services of the real cluster are not annotated, so nothing is probed.
        MemberCluster { name: format!("cluster-{n}"), export: "annotated", ..first }
    };
    let section = |own| keys.section(own, Some((addresses[own], &file)));
    let clusters = addresses.iter().enumerate().map(member).collect();
    let sections = section(0) + "health: {quorum: majority}\n";
    let instance = Signpost::start(&Setup { clusters, sections, sync_wait: Duration::ZERO, ..Setup::new(Vec::new()) });
    let text = std::fs::read_to_string(instance.config())?;
    let path = keys.path("peer.yaml");
    for own in 1..=count {
        std::fs::write(&path, text.replace(&section(0), &section(own)))?;
        runtime.spawn(run_peer(LoadedConfig::load(&path)?));
    }
    let check_links = || {
        let metrics = http_get(instance.ports.admin, "/metrics").map_err(|error| error.to_string())?;
        let count_of = |(name, value)| {
            metrics.lines().filter(|line| line.starts_with(name) && line.ends_with(&format!(" {value}"))).count()
        };
        let names = [
            ("signpost_peer_link_up", 1),
            ("signpost_peer_streams", REPLICAS),
            ("signpost_health_voter_replicas", REPLICAS),
        ];
        check_equal(names.map(count_of), [count; 3])
    };
    wait_for("all links and ballots", DEADLINE, check_links);
    sleep(Duration::from_secs(10));
    let before = usage::cpu(instance.id())?;
    let time = Duration::from_secs(30);
    sleep(time);
    let percent = 100.0 * (usage::cpu(instance.id())? - before).as_secs_f64() / time.as_secs_f64();
    check_links()?;
    let memory = usage::memory(instance.id())?.now >> 20;
    println!(
        "\n{count} idle peers with {NAMES_PER_PEER} names and {REPLICAS} voters each: {percent:.1} % of a core, {memory} MiB"
    );
    Ok(())
}

/// Serves a cluster with its ballots, and reads the first cluster once for each replica.
async fn run_peer(LoadedConfig { config, zones, .. }: LoadedConfig) {
    let own = config.shared_cluster().expect("the key is listed");
    let annotations = json!({"signpost.dev/export": "true", "signpost.dev/probe": "none"});
    let changes = json!({"service": null, "gateway": null, "route": null, "loadBalancer": {"metadata": {"annotations": annotations}}});
    let objects =
        |n| application::objects(&format!("c{}-{n}", own.0), "104.16.0.1", changes.as_object().expect("a map"));
    let convert = |object: Value| {
        let kind = ObjectKind::CORE.into_iter().find(|kind| object["kind"] == kind.name())?;
        match convert::from_json(kind, raw::JsonObject::Parsed(&object), config.cluster(own)) {
            convert::Converted::Object { object, .. } => Some(object),
            other => panic!("{other:?}"),
        }
    };
    let control = Control::new(Publisher::new(config.clone(), &zones, 1).0, Environment::default());
    let mut sender =
        LocalSender::new(control, own, (0..NAMES_PER_PEER).flat_map(objects).filter_map(convert).collect());
    let server = PeerServer::new(ActiveConfig { config: config.clone(), zones }.share(), sender.copy.clone());
    let listener = tokio::net::TcpListener::bind(config.peering.as_ref().expect("it serves").address).await;
    tokio::spawn(server.run(listener.expect("the port is free"), Default::default()));
    for first in [&config.clusters[0]; REPLICAS] {
        let client = PeerClient::new(&first.name, first.source.peer().expect("a peer")).expect("a key");
        tokio::spawn(async move {
            loop {
                if let Ok(mut stream) = client.open(Default::default()).await {
                    while stream.next_block().await.is_ok() {}
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
    }
    // Each replica writes every 2 s.
    for second in 0..u32::MAX {
        sender.apply(sender.status.now(), Some(Update::Apply(Object::Ballot(ballot(&config, second)))));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Returns a ballot with a vote and a round-trip time for each cluster. As in real ones, the times age every 4 s.
fn ballot(config: &Config, second: u32) -> Ballot {
    let part = |cluster| BallotPart {
        cluster,
        family: HostFamily::Ipv4,
        shared: true,
        vote: Vote::Up,
        exceptions: Default::default(),
    };
    let times = config.cluster_names().into_iter().map(|name| (name, (RoundTrip(500), second / 4 % 5)));
    Ballot {
        instance: format!("replica-{}", second as usize % REPLICAS).into(),
        parts: config.cluster_names().into_iter().map(part).collect(),
        latency: LatencyReport { clusters: times.collect() }.into(),
        ..Ballot::default()
    }
}
