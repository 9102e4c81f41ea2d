//! Peers with scripted API servers: keys, replicas and broken links. tests/clusters/peers.rs has real clusters.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::client::DnsClient;
use signpost_testkit::peers::PeerKeys;
use signpost_testkit::proxy::PausableProxy;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi, ScriptedFault};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, ZONE, http_get, metric};
use signpost_testkit::{application, assert_holds, check_equal, free_port, loopback, wait_for};

const DEADLINE: Duration = Duration::from_secs(90);
const LINK_UP: &str = "signpost_peer_link_up{cluster=\"cluster-1\"}";
const HOSTS_ZONE: &str =
    "- {name: example.com, schema: hosts, claims: [{suffix: shop.example.com, namespaces: [shop]}]}\n";

/// `cluster-1` with its API server and its load balancer, and the keys of this cluster and of its reader.
struct Pair {
    api: ScriptedApi,
    balancer: PausableProxy,
    keys: PeerKeys,
    runtime: tokio::runtime::Runtime,
}

impl Pair {
    /// Starts an API server with the Service `shop/web` at 104.16.1.1.
    fn new() -> Pair {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let api = runtime.block_on(ScriptedApi::start());
        put_service(&api, "shop", 1, true);
        Pair { api, balancer: PausableProxy::start(loopback(1)), keys: PeerKeys::default(), runtime }
    }

    fn kubeconfig(&self, api: &ScriptedApi) -> std::path::PathBuf {
        let file = self.keys.path(&api.address.to_string());
        fs::write(&file, api.kubeconfig("good")).unwrap();
        file
    }

    /// Starts a replica that reads `api`, and gives it the new connections of the load balancer.
    fn replica_of(&self, api: &ScriptedApi, configure: impl FnOnce(&mut Setup)) -> (Signpost, SocketAddr) {
        let address = loopback(free_port());
        let mut setup = self.keys.setup(address, Some(&self.kubeconfig(api)));
        configure(&mut setup);
        let replica = Signpost::start(&setup);
        self.balancer.redirect(address);
        (replica, address)
    }

    fn replica(&self, configure: impl FnOnce(&mut Setup)) -> Signpost {
        self.replica_of(&self.api, configure).0
    }

    fn reader(&self, configure: impl FnOnce(&mut Setup)) -> Signpost {
        let mut setup = Setup { sync_wait: Duration::ZERO, ..self.keys.setup(self.balancer.address, None) };
        configure(&mut setup);
        Signpost::start(&setup)
    }

    /// Starts a replica and a reader with the same settings, and waits for the first answer of the reader.
    fn both(&self, configure: impl Fn(&mut Setup)) -> (Signpost, Signpost) {
        let replica = self.replica(&configure);
        let reader = self.reader(&configure);
        expect_address(&reader, 1);
        (replica, reader)
    }

    fn with_state(&self, name: &str) -> impl Fn(&mut Setup) + use<> {
        let section = format!("state: {{directory: {:?}}}\n", self.keys.path(name));
        move |setup| setup.sections += &section
    }
}

/// Stores the objects of an application. A key of `changes` adds or changes an object.
fn put(api: &ScriptedApi, name: &str, address: &str, changes: Value) {
    for object in application::objects(name, address, changes.as_object().unwrap()) {
        let kind = ObjectKind::ALL.into_iter().find(|kind| object["kind"] == kind.name()).unwrap();
        api.put(kind, object);
    }
}

fn put_service(api: &ScriptedApi, namespace: &str, octet: u8, is_ready: bool) {
    let slice = json!({"endpoints": {"conditions": {"ready": is_ready}}});
    let changes = json!({"gateway": null, "route": null, "service": null, "loadBalancer": {}, "slice": slice});
    put(api, namespace, &format!("104.16.1.{octet}"), changes);
}

/// Returns the RCODE and the records of the answer for a name, or for the Service `web` in a namespace.
fn answer(signpost: &Signpost, name: &str) -> Result<String, String> {
    let name = if name.contains('.') { name.to_owned() } else { format!("web.{name}.{ZONE}") };
    let reply = DnsClient::at(signpost.ports.external).query(&name, "A")?;
    Ok(format!("{} {};", reply.status, reply.answer.join(";")))
}

fn contains(text: String, part: &str) -> Result<(), String> {
    if text.contains(part) { Ok(()) } else { Err(text) }
}

fn has_address(signpost: &Signpost, octet: u8) -> Result<(), String> {
    contains(answer(signpost, "shop")?, &format!("104.16.1.{octet};"))
}

fn expect_address(signpost: &Signpost, octet: u8) {
    wait_for("the address", DEADLINE, || has_address(signpost, octet));
}

fn expect_answer(signpost: &Signpost, name: &str, part: &str) {
    wait_for(part, DEADLINE, || contains(answer(signpost, name)?, part));
}

fn expect_output(signpost: &Signpost, command: &[&str], part: &str) {
    wait_for(part, DEADLINE, || contains(signpost.run_with_status(command).1, part));
}

fn expect_status(signpost: &Signpost, part: &str) {
    expect_output(signpost, &["status"], part);
}

fn expect_log(signpost: &Signpost, part: &str) {
    wait_for(part, DEADLINE, || contains(fs::read_to_string(signpost.log_file()).unwrap(), part));
}

fn expect_metric(signpost: &Signpost, name: &str, value: f64) {
    let metrics = || http_get(signpost.ports.admin, "/metrics").unwrap_or_default();
    wait_for(name, DEADLINE, || check_equal(metric(&metrics(), name), Some(value)));
}

fn edit(signpost: &Signpost, from: &str, to: &str) {
    let text = fs::read_to_string(signpost.config()).unwrap();
    assert!(text.contains(from), "{from} is not in\n{text}");
    fs::write(signpost.config(), text.replace(from, to)).unwrap();
}

fn reconfigure(signpost: &Signpost, from: &str, to: &str) {
    edit(signpost, from, to);
    signpost.reload();
}

#[test]
fn a_reload_changes_the_budget_of_a_peer() {
    let pair = Pair::new();
    for number in 0..600 {
        put_service(&pair.api, &format!("n{number}"), 2, true);
    }
    let (_replica, reader) = pair.both(|_| {});
    reconfigure(&reader, "limits: {", "limits: {memoryPerPeer: 1Mi, ");
    expect_status(&reader, "limits.memoryPerPeer (1Mi) is reached, Services are missing");

    // The objects from before the reload still fill the budget. A change that needs no further memory applies.
    put_service(&pair.api, "late", 3, true);
    wait_for("the dropped list and the ignored Service", DEADLINE, || {
        let metrics = http_get(reader.ports.admin, "/metrics").map_err(|error| error.to_string())?;
        let skipped = metric(&metrics, "signpost_objects_skipped_total{cluster=\"cluster-1\",reason=\"limit\"}");
        check_equal(skipped >= Some(2.0), true)
    });
    put_service(&pair.api, "shop", 4, true);
    expect_address(&reader, 4);
    assert!(answer(&reader, "late").unwrap().starts_with("NXDOMAIN"));

    reconfigure(&reader, "memoryPerPeer: 1Mi", "memoryPerPeer: 4Mi");
    expect_answer(&reader, "late", "104.16.1.3;");
    assert!(!reader.run_with_status(&["status"]).1.contains("memoryPerPeer"));
}

#[test]
fn keys_can_be_rotated_and_a_removed_or_unknown_one_gets_nothing() {
    let pair = Pair::new();
    let (replica, reader) = pair.both(|_| {});
    let [first, second, third] = [1, 2, 3].map(|n| pair.keys.public(n));
    expect_output(&reader, &["diagnose"], "answers, with data from");

    reconfigure(&replica, &second, "");
    put_service(&pair.api, "shop", 2, true);
    expect_log(&replica, "the stream to cluster-2 ends, because its key was removed");
    expect_log(&replica, &format!("no cluster has the key {second}"));
    let rejected = format!(
        "the peer rejects this instance's key {second}; add it to `peer.keys` of cluster-2 in the peer's configuration"
    );
    for command in [&["status"][..], &["diagnose"], &["explain", &format!("web.shop.{ZONE}")]] {
        expect_output(&reader, command, &rejected);
    }
    expect_metric(&reader, LINK_UP, 0.0);
    has_address(&reader, 1).unwrap();
    reconfigure(&replica, "keys: []", &format!("keys: [{second}]"));
    expect_address(&reader, 2);
    expect_metric(&reader, LINK_UP, 1.0);

    reconfigure(&reader, &first, &third);
    put_service(&pair.api, "shop", 3, true);
    expect_status(&reader, &format!("its key {first} is not in `peer.keys` of cluster-1"));
    expect_log(&replica, &format!("the reader rejects this instance's key {first}"));
    has_address(&reader, 2).unwrap();
    edit(&replica, &first, &format!("{first}, {third}"));
    reconfigure(&replica, "1.key", "3.key");
    expect_address(&reader, 3);
}

#[test]
fn a_peer_with_the_name_of_another_cluster_gets_nothing_and_changes_nothing() {
    let pair = Pair::new();
    for (renamed, message) in [
        (0, "cluster-2 asks for the cluster other, but this address and key belong to cluster-1"),
        (1, "the reader calls itself other, but cluster-1 lists its key for cluster-2"),
    ] {
        let replica = pair.replica(|_| {});
        let reader = pair.reader(|setup| setup.clusters[renamed].name = "other".into());
        expect_log(&replica, message);
        expect_status(&reader, message);
        assert!(has_address(&reader, 1).is_err());
    }
}

/// Sends a request without TLS, and returns the response if there is one.
fn plain_http_response(address: SocketAddr) -> Result<Vec<u8>, String> {
    let mut stranger = TcpStream::connect(address).unwrap();
    let mut response = Vec::new();
    let sent = stranger.write_all(b"GET /v1/cluster HTTP/1.1\r\n\r\n");
    let result = sent.and_then(|()| stranger.read_to_end(&mut response));
    if response.is_empty() { Err(format!("closed without a response: {result:?}")) } else { Ok(response) }
}

#[test]
fn strangers_get_nothing_and_displace_no_stream() {
    let pair = Pair::new();
    let (replica, address) = pair.replica_of(&pair.api, |_| {});
    let reader = pair.reader(|_| {});
    expect_address(&reader, 1);
    let connect = |address| (0..300).map(move |_| TcpStream::connect(address).unwrap());
    let _idle = Vec::from_iter(connect(address).chain(connect(replica.ports.external).take(50)));
    // A busy server may end a connection before it has read the request.
    let response = wait_for("a response to a stranger", DEADLINE, || plain_http_response(address));
    assert_eq!((response.len(), response[0]), (7, 21), "expected only a TLS alert");
    put_service(&pair.api, "shop", 2, true);
    expect_address(&reader, 2);
    assert!(!reader.log().contains("connection lost"));
    expect_address(&pair.reader(|_| {}), 2);
    expect_metric(&replica, "signpost_peer_streams{cluster=\"cluster-2\"}", 1.0);
}

#[test]
fn a_replica_serves_only_what_it_has_listed_and_gives_way_if_it_loses_its_api_server() {
    let pair = Pair::new();
    pair.replica(pair.with_state("replica")).stop();
    pair.api.set_frozen(true);
    let replica = pair.replica(pair.with_state("replica"));
    let reader = pair.reader(|_| {});
    expect_address(&replica, 1);
    expect_status(&reader, "status 503: this replica ");
    assert!(has_address(&reader, 1).is_err());
    pair.api.set_frozen(false);
    expect_address(&reader, 1);

    let reachable = pair.runtime.block_on(ScriptedApi::start());
    put_service(&reachable, "shop", 2, true);
    let _sibling = pair.replica_of(&reachable, |_| {});
    pair.api.set_frozen(true);
    expect_address(&reader, 2);
}

#[test]
fn a_replica_without_its_api_server_gives_its_last_copy_only_to_a_reader_that_has_nothing() {
    const FROM_SNAPSHOT: &str = "signpost_cluster_from_snapshot{cluster=\"cluster-1\"}";
    const REFUSAL: &str = "status 503: this replica cannot read its API server";
    let pair = Pair::new();
    let replica = pair.replica(|_| {});
    let restarted = pair.reader(pair.with_state("restarted"));
    expect_address(&restarted, 1);
    restarted.stop();
    let running = pair.reader(|_| {});
    put_service(&pair.api, "shop", 2, true);
    expect_address(&running, 2);
    pair.api.set_running(false);
    expect_status(&running, REFUSAL);
    let outage_seen = jiff::Timestamp::now();
    expect_metric(&running, FROM_SNAPSHOT, 0.0);

    let restarted = pair.reader(pair.with_state("restarted"));
    expect_status(&restarted, REFUSAL);
    has_address(&restarted, 1).unwrap();

    // Without the copy, this reader would not be ready in time.
    let new = pair.reader(|setup| setup.sync_wait = Duration::from_secs(600));
    has_address(&new, 2).unwrap();
    expect_status(&new, REFUSAL);
    expect_metric(&new, FROM_SNAPSHOT, 1.0);
    expect_metric(&new, LINK_UP, 0.0);
    let status: Value = new.run_with_status(&["status", "-o", "json"]).1.parse().unwrap();
    let time: jiff::Timestamp = status["clusters"][0]["snapshotTime"].as_str().unwrap().parse().unwrap();
    // The age is in whole seconds, and takes some time to arrive.
    assert!(time.duration_since(outage_seen).as_secs() < 5, "{time} is after {outage_seen}");
    let log = fs::read_to_string(replica.log_file()).unwrap();
    assert_eq!(log.matches("sending the last copy").count(), 1);

    put_service(&pair.api, "shop", 3, true);
    pair.api.set_running(true);
    expect_address(&new, 3);
    expect_metric(&new, FROM_SNAPSHOT, 0.0);
    expect_metric(&new, LINK_UP, 1.0);
}

#[test]
fn older_data_never_replaces_newer_data_unless_a_backup_was_restored() {
    let pair = Pair::new();
    let (_replica, reader) = pair.both(|_| {});
    put_service(&pair.api, "shop", 2, true);
    expect_address(&reader, 2);

    // The same history in a second API server, but the sibling's watch misses the last change.
    let lagging = pair.runtime.block_on(ScriptedApi::start());
    put_service(&lagging, "shop", 1, true);
    lagging.add_fault(ApiRequest::Watch(ObjectKind::Service), ScriptedFault::WatchThenHang(Vec::new()));
    let (sibling, _) = pair.replica_of(&lagging, |_| {});
    put_service(&lagging, "shop", 2, true);
    pair.balancer.disconnect();
    expect_log(&sibling, "serving a peer");
    assert_holds("the newer address", Duration::from_secs(1), || has_address(&reader, 2));

    let restored = pair.runtime.block_on(ScriptedApi::start());
    put_service(&restored, "shop", 3, true);
    let _replica = pair.replica_of(&restored, |_| {});
    sibling.stop();
    expect_address(&reader, 3);
}

#[test]
fn a_new_key_does_not_let_a_replica_that_is_behind_bring_an_old_address_back() {
    let pair = Pair::new();
    let (_replica, reader) = pair.both(|_| {});
    put_service(&pair.api, "shop", 2, true);
    expect_address(&reader, 2);

    let lagging = pair.runtime.block_on(ScriptedApi::start());
    put_service(&lagging, "shop", 1, true);
    lagging.add_fault(ApiRequest::Watch(ObjectKind::Service), ScriptedFault::WatchThenHang(Vec::new()));
    let (sibling, _) = pair.replica_of(&lagging, |_| {});
    put_service(&lagging, "shop", 2, true);
    let first = pair.keys.public(1);
    reconfigure(&reader, &first, &format!("{first}, {}", pair.keys.public(3)));
    expect_log(&sibling, "serving a peer");
    assert_holds("the newer address", Duration::from_secs(1), || has_address(&reader, 2));
}

#[test]
fn a_second_cluster_with_the_key_is_refused_until_the_address_changes() {
    let pair = Pair::new();
    let _replica = pair.replica(|_| {});
    let reader = pair.reader(pair.with_state("reader"));
    expect_address(&reader, 1);
    reader.stop();
    let other = pair.runtime.block_on(ScriptedApi::start());
    other.set_uid("uid-2");
    put_service(&other, "shop", 2, true);
    let (_clone, address) = pair.replica_of(&other, |_| {});
    let reader = pair.reader(pair.with_state("reader"));
    expect_status(&reader, "it runs in another cluster (UID uid-2, expected uid-1)");
    // Each of these changes restarts the source, which clears its problems.
    let first = pair.keys.public(1);
    let two_keys = format!("{first}, {}", pair.keys.public(3));
    for (from, to) in [
        (&*first, &*two_keys),
        ("export: loadBalancer", "export: all"),
        ("limits: {", "limits: {endpointsPerService: 77, "),
    ] {
        reconfigure(&reader, from, to);
        expect_status(&reader, "it runs in another cluster (UID uid-2, expected uid-1)");
    }
    has_address(&reader, 1).unwrap();

    // A new pod can get the new address before the old pod does.
    let mut new_pod = pair.keys.setup(address, None);
    new_pod.clusters[0].export = "all";
    new_pod.sections +=
        &format!("state: {{directory: {:?}, copyFrom: '{}'}}\n", pair.keys.path("new"), reader.ports.admin);
    let new_pod = Signpost::start(&new_pod);
    assert!(new_pod.log().contains("restored from snapshot"), "{}", new_pod.log());
    expect_address(&new_pod, 2);
    reconfigure(&reader, &pair.balancer.address.to_string(), &format!("localhost:{}", address.port()));
    expect_address(&reader, 2);
}

#[test]
fn instances_without_snapshots_do_not_wait_for_each_other() {
    let pair = Pair::new();
    let addresses = [(); 2].map(|()| loopback(free_port()));
    let other = pair.runtime.block_on(ScriptedApi::start());
    put_service(&other, "blog", 2, true);
    let instances = [(1, &pair.api), (2, &other)].map(|(own, api)| {
        let sources = [1, 2].map(|n| MemberSource::Peer(Some(addresses[n - 1]), pair.keys.public(n)));
        let sections = pair.keys.section(own, Some((addresses[own - 1], &pair.kubeconfig(api))));
        let setup = Setup { sections, sync_wait: Duration::from_secs(600), ..Setup::new(sources.into()) };
        let [external, internal, admin] = [(); 3].map(|()| loopback(free_port()));
        Signpost::spawn(&setup, Ports { external, internal, admin }, None)
    });
    expect_answer(&instances[0], "blog", "104.16.1.2");
    expect_address(&instances[1], 1);
    edit(&instances[0], &addresses[1].to_string(), &format!("peer.{ZONE}:8057"));
    expect_output(&instances[0], &["check"], &format!("clusters[1].peer.address: the name is in the zone {ZONE}"));
}

#[test]
fn a_sender_that_cannot_list_a_kind_deletes_nothing() {
    let pair = Pair::new();
    let kinds = [ObjectKind::Ingress, ObjectKind::Directive];
    let data = json!({"action": "drain", "service": "shop/other", "reason": "new rack"});
    let drain = json!({"kind": "ConfigMap", "metadata": {"namespace": "signpost"}, "data": data});
    let backend = json!({"spec": {"defaultBackend": {"service": {"name": "b"}}, "rules": [{"host": "$HOST"}]}});
    put(
        &pair.api,
        "shop",
        "104.16.1.9",
        json!({"ingress": backend, "service": null, "service/b": {}, "slice/b": {}, "other": drain}),
    );
    kinds.into_iter().for_each(|kind| pair.api.set_installed(kind, true));
    let configure = |setup: &mut Setup| {
        setup.zone_settings += HOSTS_ZONE;
        setup.sections += "directives: true\n";
    };
    let (replica, reader) = pair.both(configure);
    let expect_objects = |problem| {
        expect_status(&reader, problem);
        expect_status(&reader, "new rack");
        expect_answer(&reader, "shop.example.com", "104.16.1.9");
        let explanation = reader.run_command(&["explain", "shop.example.com"]).unwrap();
        assert!(!explanation.contains("no ready endpoint"), "{explanation}");
    };
    expect_objects("synced, peer");
    replica.stop();
    let without_zone = pair.replica(|_| {});
    expect_objects("its peer does not read them");
    without_zone.stop();
    kinds.into_iter().for_each(|kind| pair.api.set_forbidden(kind, true));
    let _replica = pair.replica(configure);
    expect_objects("cannot read Ingresses, directives: its peer cannot list them");
    pair.api.delete(ObjectKind::Ingress, "shop", "web");
    kinds.into_iter().for_each(|kind| pair.api.set_forbidden(kind, false));
    expect_answer(&reader, "shop.example.com", "NXDOMAIN");
}

#[test]
fn a_peer_takes_no_name_range_or_ttl_beyond_its_limits() {
    let pair = Pair::new();
    put_service(&pair.api, "bank", 2, true);
    let annotations = json!({"signpost.dev/ttl": "86400", "signpost.dev/hostname": "$HOST, bank.example.com"});
    let balancer = json!({
        "metadata": {"annotations": annotations},
        "status": {"loadBalancer": {"ingress": [{"ip": "$ADDRESS"}, {"ip": "104.17.0.1"}]}},
    });
    put(&pair.api, "shop", "104.16.1.1", json!({"service": null, "loadBalancer": balancer}));
    let replica = pair.replica(|setup| setup.zone_settings += &HOSTS_ZONE.replace("suffix: shop.", "suffix: "));
    reconfigure(&replica, "ttl: 180", "ttl: 86400");
    let reader = pair.reader(|setup| {
        setup.zone_settings += HOSTS_ZONE;
        setup.clusters[0].namespaces = vec!["shop".into()];
    });
    reconfigure(&reader, "export: ", "allowedPublicCidrs: [104.16.1.0/24], export: ");
    expect_answer(&replica, "shop", "86400 IN A 104.17.0.1");
    expect_answer(&reader, "shop.example.com", "104.16.1.1");
    assert_eq!(answer(&reader, "shop"), Ok(format!("NOERROR web.shop.{ZONE}. 180 IN A 104.16.1.1;")));
    for name in ["bank", "bank.example.com"] {
        expect_answer(&replica, name, "104.16.1.");
        expect_answer(&reader, name, "NXDOMAIN");
    }
}

#[test]
fn mass_losses_and_the_location_reach_the_reader() {
    let pair = Pair::new();
    let namespaces = Vec::from_iter((0..12).map(|n| format!("n{n}")));
    pair.api.set_nodes(&[("eu-west-1", "eu-west-1a")]);
    pair.api.set_provider_id("eu-west-1.i-1");
    namespaces.iter().for_each(|namespace| put_service(&pair.api, namespace, 2, true));
    let (replica, reader) = pair.both(|setup| setup.clusters[0].region.clear());
    expect_status(&reader, "alibaba.eu-west-1 eu-west-1a");
    namespaces.iter().for_each(|namespace| put_service(&pair.api, namespace, 2, false));
    expect_status(&reader, "12 services became unready at once");

    // A new replica cannot know that these Services have existed.
    replica.stop();
    namespaces.iter().for_each(|namespace| _ = pair.api.delete(ObjectKind::Service, namespace, "web"));
    let _replica = pair.replica(|_| {});
    expect_status(&reader, "12 deleted Services stay in use");
    expect_answer(&reader, "n0", "104.16.1.2");
    expect_answer(&reader, "n0", "NXDOMAIN");
}

#[test]
fn answers_equal_those_from_the_api_server_after_random_changes_and_cut_links() {
    let pair = Pair::new();
    let replicas = [(); 2].map(|()| pair.replica_of(&pair.api, |_| {}));
    let direct = &replicas[0].0;
    let reader = pair.reader(|_| {});
    let mut random = signpost_core::random::Random::new(getrandom::u64().unwrap());
    for round in 0..8 {
        if round == 1 {
            pair.balancer.pause();
            expect_log(&reader, "timeout while waiting for");
            expect_status(&reader, "if this repeats, check the MTU of the path");
        }
        for _ in 0..20 {
            let namespace = format!("n{}", random.below(4));
            put_service(&pair.api, &namespace, random.below(200) as u8, random.below(3) > 0);
            match random.below(12) {
                0..=2 => _ = pair.api.delete(ObjectKind::Service, &namespace, "web"),
                3 => pair.balancer.disconnect(),
                n => pair.balancer.redirect(replicas[n as usize % 2].1),
            }
        }
        pair.balancer.resume();
        put_service(&pair.api, "shop", 10 + round, true);
        expect_address(direct, 10 + round);
        for namespace in ["shop", "n0", "n1", "n2", "n3"] {
            wait_for("equal answers", DEADLINE, || {
                check_equal(answer(&reader, namespace)?, answer(direct, namespace)?)
            });
        }
    }
}

#[test]
fn a_running_federation_moves_from_kubeconfigs_to_peers() {
    let pair = Pair::new();
    let address = loopback(free_port());
    let file = pair.kubeconfig(&pair.api);
    let [first, second] = [1, 2].map(|n| pair.keys.public(n));
    let instances = [(); 2].map(|()| Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(file.clone())])));
    for (own, instance) in (1..).zip(&instances) {
        let section = pair.keys.section(own, Some((address, &file)));
        let peers =
            format!(", peer: {{address: '{address}', keys: [{first}]}}}}\n- {{name: b, peer: {{keys: [{second}]}}}}");
        reconfigure(instance, "loadBalancer}\n", &format!("loadBalancer{peers}\n{section}"));
    }
    for instance in &instances {
        reconfigure(instance, &format!("kubeconfig: {{file: '{}'}}, ", file.display()), "");
        has_address(instance, 1).unwrap();
    }
    put_service(&pair.api, "shop", 2, true);
    expect_address(&instances[1], 2);
    expect_metric(&instances[1], LINK_UP, 1.0);
}
