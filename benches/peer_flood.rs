//! Peak memory of a reader whose peer sends as much as it can, and the delay of another peer's changes meanwhile.
//!
//! Run `cargo bench --bench peer_flood`. `SIGNPOST_PROGRAM` selects another build of the reader.
//!
//! This program plays both peers, in a network namespace from which no probe escapes. Each flood gets a new reader with the
//! default limits. It fills the budget with changes, and then repeats the longest list that the reader accepts.

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, fs, future};

use bytes::Bytes;
use serde_json::{Value, json};
use signpost::files::snapshot::SnapshotLine;
use signpost::source::peer::budget::object_size;
use signpost::source::peer::format::pack;
use signpost::source::peer::tls::PinnedKeys;
use signpost_core::index::ObjectKind;
use signpost_core::settings::{Limits, PeerKey};
use signpost_testkit::bench::{options, usage};
use signpost_testkit::client::DnsClient;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::peers::PeerKeys;
use signpost_testkit::process::command_in;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get, metric};
use signpost_testkit::{bulk, loopback};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

const HELP: &str = "--quick   only the first flood, for 2 s";
/// Duration of a flood. It includes the next snapshot.
const DURATION: Duration = Duration::from_secs(11);
/// Number of lines of a flood that stores nothing.
const REPEATED_LINES: usize = 20_000;
const HOSTS_ZONE: &str = "- {name: example.com, schema: hosts, claims: [{suffix: example.com, namespaces: all}]}\n";

type Outcome<T = ()> = Result<T, Box<dyn Error>>;
/// Title, and a function that returns the line with a number.
type Flood = (&'static str, fn(u32) -> Value);

const FLOODS: [Flood; 14] = [
    ("Services", |n| service(&format!("s{n}"), &addresses(n, 1))),
    ("Services, 100 addresses", |n| service(&format!("s{n}"), &addresses(n, 100))),
    ("EndpointSlices, 1,000 pods", slice),
    ("Namespaces, 128 long labels", namespace),
    ("ServiceLoads", load),
    ("autoscalers", autoscaler),
    ("Gateways, 64 listeners", |n| gateway(&format!("g{n}"), &addresses(n, 1), 64)),
    ("routes", |n| route(n, "small", 1, json!({}), None)),
    ("routes, 256 names", |n| route(n, "small", 256, json!({}), None)),
    ("routes, 100 addresses, probes", |n| route(n, "large", 1, json!({}), Some("http"))),
    ("routes, 100 addresses, own TTLs", |n| route(n, "large", 1, json!({"ttl": 5 + n}), None)),
    ("1,000 long directives, repeated", |n| directive(n % 1_000, true, &"a".repeat(4096))),
    ("1,000 directives, one flips", |n| directive(n.min(999), n % 2 == 0, "")),
    ("ballots", ballot),
];

fn main() -> ExitCode {
    signpost_testkit::disable_backoff();
    options::run("peer_flood", HELP, || {
        let mut arguments = Vec::from_iter(env::args().skip(1));
        if !arguments.iter().any(|word| word == "--inside") {
            arguments.push("--inside".to_owned());
            let namespace = NetworkNamespace::new();
            let status = command_in(Some(&namespace), &env::current_exe()?, &arguments).status()?;
            return if status.success() { Ok(()) } else { Err(status.to_string().into()) };
        }
        println!("{}\n", usage::machine());
        println!("{:32} {:>10} {:>9} {:>9} {:>14}", "flood", "growth MiB", "÷ budget", "skipped", "max. delay ms");
        if arguments.iter().any(|word| word == "--quick") {
            return measure(FLOODS[0], Duration::from_secs(2));
        }
        FLOODS.into_iter().try_for_each(|flood| measure(flood, DURATION))
    })
}

fn measure((title, line): Flood, duration: Duration) -> Outcome {
    let budget = Limits::default().memory_per_peer;
    let (changes, list) = prepare(line, budget)?;
    let keys = PeerKeys::default();
    let runtime = Runtime::new()?;
    let gateways = [gateway("small", &addresses(0, 1), 1), gateway("large", &addresses(0, 100), 1)];
    let flooding = PlayedPeer::start(&runtime, &keys, 1, &gateways)?;
    let other = PlayedPeer::start(&runtime, &keys, 2, &[])?;
    let sources = [Some(flooding.address), Some(other.address), None].into_iter().zip(1..);
    let sources = sources.map(|(address, number)| MemberSource::Peer(address, keys.public(number))).collect();
    let sections = format!(
        "{}health: {{quorum: majority}}\nstate: {{directory: {:?}}}\n",
        keys.section(3, None),
        keys.path("state")
    );
    let reader = Signpost::start(&Setup { sections, zone_settings: HOSTS_ZONE.to_owned(), ..Setup::new(sources) });
    let before = usage::memory(reader.id())?.now;

    let flood = runtime.spawn(async move {
        for block in changes.iter().chain(list.iter().cycle()) {
            if flooding.blocks.send(block.clone()).await.is_err() {
                break;
            }
        }
    });
    let delay = longest_delay(&reader, &other, duration)?;
    let growth = usage::memory(reader.id())?.peak - before;
    if flood.is_finished() || fs::read_to_string(reader.log_file())?.contains("invalid object") {
        return Err(format!("the reader has refused the flood {title:?}:\n{}", reader.log()).into());
    }
    flood.abort();
    let metrics = http_get(reader.ports.admin, "/metrics")?;
    let skipped = metric(&metrics, r#"signpost_objects_skipped_total{cluster="cluster-1",reason="limit"}"#);
    println!(
        "{title:32} {:10} {:9.2} {:9} {:14}",
        growth >> 20,
        growth as f64 / budget as f64,
        skipped.unwrap_or(f64::NAN),
        delay.as_millis()
    );
    Ok(())
}

/// Returns the blocks of changes that exceed `budget`, and those of a list that almost fills it.
fn prepare(line: fn(u32) -> Value, budget: usize) -> Outcome<(Vec<Bytes>, Vec<Bytes>)> {
    // Later objects have longer names.
    let sample = line(10_000);
    let object = serde_json::from_value::<Option<SnapshotLine>>(sample["put"]["object"].clone())?;
    let count =
        object.and_then(SnapshotLine::into_object).map_or(REPEATED_LINES, |object| budget / object_size(&object));
    let lines = Vec::from_iter((0..count + count / 5).map(|n| encode(&line(n as u32))));
    let start = encode(&json!({"lists": {sample["put"]["kind"].as_str().unwrap_or("lease"): "listed"}}));
    let list = [&[start], &lines[..count - count / 20], &[encode(&json!({"listed": {}}))]].concat();
    Ok((pack(lines).collect(), pack(list).collect()))
}

/// Changes the address of a Service of `peer` again and again, and returns the longest time until the answer follows.
fn longest_delay(reader: &Signpost, peer: &PlayedPeer, duration: Duration) -> Outcome<Duration> {
    let client = DnsClient::at(reader.ports.external);
    let name = format!("other.team.{ZONE}");
    let start = Instant::now();
    let mut longest = Duration::ZERO;
    for address in (1..).map(|n| bulk::address(104, n)).take_while(|_| start.elapsed() < duration) {
        let sent = Instant::now();
        peer.send(&[service("other", &[address])])?;
        loop {
            std::thread::sleep(Duration::from_millis(10));
            peer.send(&[json!({"heartbeat": {"contactAgeMs": 0}})])?;
            if client.addresses(&name, "A").is_ok_and(|answer| answer == [IpAddr::from(address)]) {
                break;
            }
            if sent.elapsed() > 3 * DURATION {
                return Err(format!("a change does not arrive:\n{}", reader.log()).into());
            }
        }
        longest = longest.max(sent.elapsed());
    }
    Ok(longest)
}

/// Peer that serves one stream.
struct PlayedPeer {
    address: SocketAddr,
    blocks: mpsc::Sender<Bytes>,
}

impl PlayedPeer {
    /// Starts the peer of the cluster with this `number`. Its first lists have `objects`. The reader has the number 3.
    fn start(runtime: &Runtime, keys: &PeerKeys, number: usize, objects: &[Value]) -> Outcome<PlayedPeer> {
        let public = keys.public(number);
        let key =
            PeerKey { public, pkcs8: pem::parse(fs::read(keys.path(&format!("{number}.key")))?)?.into_contents() };
        let listener = runtime.block_on(TcpListener::bind(loopback(0)))?;
        let (blocks, queue) = mpsc::channel(4);
        let peer = PlayedPeer { address: listener.local_addr()?, blocks };
        runtime.spawn(serve(listener, key, keys.public(3), queue));

        let cluster =
            json!({"cluster": {"name": format!("cluster-{number}"), "availabilityZones": [], "heldReadiness": 0}});
        let states = Value::from_iter(ObjectKind::ALL.map(|kind| (kind.label(), "listed")));
        peer.send(&[&[cluster, json!({"lists": states})], objects, &[json!({"listed": {}})]].concat())?;
        Ok(peer)
    }

    fn send(&self, lines: &[Value]) -> Outcome {
        for block in pack(lines.iter().map(encode).collect()) {
            self.blocks.blocking_send(block)?;
        }
        Ok(())
    }
}

/// Sends `blocks` to the first reader as fast as it takes them. Returns `None` if the connection fails.
async fn serve(listener: TcpListener, key: PeerKey, reader: String, mut blocks: mpsc::Receiver<Bytes>) -> Option<()> {
    let (socket, _) = listener.accept().await.ok()?;
    socket.set_nodelay(true).ok()?;
    let socket = PinnedKeys::new(vec![reader]).acceptor(&key).accept(socket).await.ok()?;
    let mut connection = h2::server::handshake(socket).await.ok()?;
    let (_, mut responder) = connection.accept().await?.ok()?;
    let mut body = responder.send_response(http::Response::new(()), false).ok()?;
    tokio::spawn(async move { connection.accept().await.is_some() });
    while let Some(mut block) = blocks.recv().await {
        while !block.is_empty() {
            body.reserve_capacity(block.len());
            while body.capacity() == 0 {
                future::poll_fn(|context| body.poll_capacity(context)).await?.ok()?;
            }
            let part = block.split_to(body.capacity().min(block.len()));
            body.send_data(part, false).ok()?;
        }
    }
    Some(())
}

fn encode(line: &Value) -> Bytes {
    format!("{line}\n").into()
}

fn put(kind: &str, namespace: &str, name: &str, object: Value) -> Value {
    json!({"put": {"kind": kind, "key": {"namespace": namespace, "name": name}, "object": object}})
}

/// Returns `count` addresses that only the object with this `number` has.
fn addresses(number: u32, count: u32) -> Vec<Ipv4Addr> {
    (0..count).map(|n| bulk::address(105, number * count + n)).collect()
}

fn service(name: &str, addresses: &[Ipv4Addr]) -> Value {
    let service = json!({
        "key": format!("team/{name}"), "exposure": "loadBalancer", "clusterAddress": {"virtual": ["10.96.0.9"]},
        "ingress": addresses, "hostnames": [], "ports": [{"protocol": "tcp", "number": 80}], "hasSelector": true,
        "exported": true, "readiness": {"overall": {"ready": true}}, "sticky": false, "overrides": {},
    });
    put("service", "team", name, json!({"service": service}))
}

fn slice(number: u32) -> Value {
    let name = format!("s{number}");
    let pods = addresses(number, 1_000).into_iter().zip(0..);
    let pods =
        pods.map(|(ip, n)| json!({"addresses": [ip], "hostname": format!("p{n:060}"), "ready": true, "serving": true}));
    let slice =
        json!({"namespace": "team", "name": name, "service": name, "ports": [], "endpoints": Value::from_iter(pods)});
    put("endpointslice", "team", &name, json!({"slice": slice}))
}

fn namespace(number: u32) -> Value {
    let name = format!("n{number}");
    let labels = Value::from_iter((0..128).map(|n| (format!("{n:063}"), "a".repeat(63))));
    put("namespace", "", &name, json!({"namespace": {"name": name, "labels": labels}}))
}

fn autoscaler(number: u32) -> Value {
    let name = format!("s{number}");
    let autoscaler = json!({
        "namespace": "team", "name": name, "target": name, "isActive": true, "replicas": 1, "maxReplicas": 1, "cpuLoad": 200,
    });
    put("horizontalpodautoscaler", "team", &name, json!({"autoscaler": autoscaler}))
}

fn load(number: u32) -> Value {
    let name = format!("s{number}");
    let load =
        json!({"service": format!("team/{name}"), "load": 1, "validFor": {"secs": 60, "nanos": 0}, "fingerprint": 1});
    put("serviceload", "team", &name, json!({"load": load}))
}

fn annotations(overrides: Value, probe: Option<&str>) -> Value {
    json!({"overrides": overrides, "probe": probe, "target": {"ips": [], "hostnames": []}, "isExcluded": false, "excludedHosts": []})
}

/// Returns a Gateway whose first listener accepts all host names.
fn gateway(name: &str, addresses: &[Ipv4Addr], listeners: u32) -> Value {
    let listeners = (0..listeners).map(|n| {
        json!({
            "name": format!("l{n}"), "host": (n > 0).then(|| format!("{name}-{n}.example.com")), "port": 80, "protocol": "http",
            "routeKinds": ["http"], "routeNamespaces": [], "programmed": "true",
        })
    });
    let gateway = json!({
        "key": {"kind": "gateway", "namespace": "team", "name": name}, "class": "c", "listeners": Value::from_iter(listeners),
        "listenerNamespaces": [], "addresses": {"ips": addresses, "hostnames": []}, "services": [], "hasFixedAddress": true,
        "accepted": "true", "programmed": "true", "annotations": annotations(json!({}), None),
    });
    put("gateway", "team", name, json!({"gateway": gateway}))
}

fn route(number: u32, gateway: &str, hosts: u32, overrides: Value, probe: Option<&str>) -> Value {
    let name = format!("r{number}");
    let hosts = Value::from_iter((0..hosts).map(|n| format!("{name}-{n}.example.com")));
    let gateway = json!({"kind": "gateway", "namespace": "team", "name": gateway});
    let route = json!({
        "key": {"kind": "http", "namespace": "team", "name": name}, "createdAt": 1,
        "rules": [{"hosts": hosts, "backends": [], "has_unknown_backend": true, "is_switched_off": false, "tls": false}],
        "parents": [{"gateway": gateway, "listener": null, "accepted": "true", "resolvedRefs": "true"}],
        "addresses": {"ips": [], "hostnames": []}, "class": null, "ports": [], "annotations": annotations(overrides, probe),
    });
    put("httproute", "team", &name, json!({"route": route}))
}

/// Returns a directive that forces a Service up, or else the whole cluster.
fn directive(number: u32, has_service: bool, text: &str) -> Value {
    let name = format!("d{number}");
    let service = has_service.then(|| format!("team/s{number}"));
    let directive = json!({"service": service, "action": "forceUp", "reason": text, "author": text});
    put("directive", "signpost", &name, json!({"key": {"namespace": "signpost", "name": name}, "directive": directive}))
}

/// Returns a change of a ballot whose annotations have almost the largest size.
fn ballot(number: u32) -> Value {
    let changes = match number {
        0 => json!({"signpost.dev/ballot": "[]", "padding": "a".repeat(250_000)}),
        _ => json!({"signpost.dev/config": number.to_string()}),
    };
    json!({"ballot": {"instance": "r1", "changes": changes}})
}
