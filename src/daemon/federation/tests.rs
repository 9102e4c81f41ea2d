//! Tests of the published status, of notifications, and of answers while long lists are compiled.

use std::net::Ipv4Addr;
use std::pin::pin;

use signpost_core::answer::{Client, RcodeClass, Responder, ResponseAction, Transport};
use signpost_core::index::{Object, ObjectKey, Update};
use signpost_core::model::{ClusterAddress, Endpoint, EndpointSlice, Exposure, Label, ServiceExport, View, ViewRule};
use signpost_core::settings::{AnswerMode, ClusterSecrets, IngressRanges, Listener, Namespaces, Schema, ZoneConfig};
use signpost_core::table::TableReader;

use super::*;
use crate::source::convert::{self, Converted};
use crate::source::raw;

fn config(clusters: &[&str]) -> Arc<Config> {
    Arc::new(Config::with_clusters(clusters.iter().map(|name| ClusterConfig::named(name)).collect()))
}

fn federation(clusters: &[&str]) -> (Federation, Arc<FederationStatus>) {
    let (started, status) = (Instant::now(), Arc::new(FederationStatus::default()));
    let (publisher, _) = Publisher::new(config(clusters), &[], 0);
    let handles = (0..).zip(clusters).map(|(id, _)| ClusterHandle::new(ClusterId(id), started)).collect();
    (Federation::new(started, publisher, handles, status.clone(), no_resolver(), 1), status)
}

fn service(name: &str) -> Object {
    let text = format!(
        r#"{{"metadata": {{"name": "{name}", "namespace": "ns"}},
            "spec": {{"type": "ClusterIP", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"],
                      "ports": [{{"port": 80, "protocol": "TCP"}}]}}}}"#
    );
    match convert::service(raw::from_json(text.as_bytes()).unwrap(), &ClusterConfig::named("any")) {
        Converted::Object { object, .. } => object,
        _ => panic!("{text}"),
    }
}

fn list(kind: ObjectKind, names: impl Iterator<Item = String>) -> Update {
    Update::Reset { kind, objects: names.map(|name| service(&name)).collect(), keep: Vec::new() }
}

impl Federation {
    /// Applies an update and compiles one turn, like `run`.
    async fn apply_batch(&mut self, cluster: u16, update: Update) {
        let now = self.now();
        let changes = self.apply_to_index(ClusterId(cluster), update, now);
        self.compile_changes(vec![changes]).await;
        self.request_relists();
    }

    /// Applies an update and compiles until the backlog is empty.
    async fn apply_all(&mut self, cluster: u16, update: Update) {
        self.apply_batch(cluster, update).await;
        while !self.backlog.is_empty() {
            self.compile_changes(Vec::new()).await;
        }
    }
}

fn held_deletions(status: &FederationStatus) -> Vec<Vec<(&'static str, u64)>> {
    status.lock().clusters.iter().map(|cluster| cluster.held_deletions.clone()).collect()
}

fn names(n: usize) -> impl Iterator<Item = String> {
    (0..n).map(|i| format!("s{i}"))
}

#[tokio::test]
async fn only_a_newly_synced_cluster_notifies_waiters() {
    let (mut federation, status) = federation(&["a", "b"]);
    assert_eq!(status.unsynced_clusters(), ["a", "b"]);
    let lists = [list(ObjectKind::Service, names(30)), Update::Apply(service("late"))];
    let mut synced = pin!(status.synced.notified());
    synced.as_mut().enable();
    for update in lists.clone() {
        federation.apply_all(0, update).await;
        assert!(!synced.as_mut().enable(), "nothing has synced");
    }
    federation.apply_all(0, list(ObjectKind::EndpointSlice, names(0))).await;
    assert!(synced.as_mut().enable(), "a has synced");
    assert_eq!(status.unsynced_clusters(), ["b"]);

    let mut synced = pin!(status.synced.notified());
    synced.as_mut().enable();
    // Cluster a is synced and gets a further list. Cluster b gets the first of the two lists that it needs.
    federation.apply_all(0, lists[0].clone()).await;
    federation.apply_all(1, lists[0].clone()).await;
    assert!(!synced.as_mut().enable(), "b has not synced yet");
    federation.apply_all(1, list(ObjectKind::EndpointSlice, names(0))).await;
    assert!(synced.as_mut().enable(), "b has synced");
    assert!(status.unsynced_clusters().is_empty());
}

#[tokio::test]
async fn a_cluster_is_synced_once_its_services_are_compiled() {
    let (mut federation, status) = federation(&["a", "b", "c"]);
    let long_list = list(ObjectKind::Service, names(2 * SERVICES_PER_TURN + 10));
    let no_slices = list(ObjectKind::EndpointSlice, names(0));
    for cluster in 0..3 {
        let services =
            if cluster < 2 { long_list.clone() } else { list(ObjectKind::Service, names(SERVICES_PER_TURN)) };
        federation.apply_all(cluster, services).await;
    }
    // The first turn compiles part of the first list. These services are compiled again for the second
    // cluster.
    federation.apply_batch(0, no_slices.clone()).await;
    assert_eq!(status.unsynced_clusters(), ["a", "b", "c"]);
    federation.apply_batch(1, no_slices.clone()).await;
    assert_eq!(status.unsynced_clusters(), ["a", "b", "c"]);
    // A list that is short enough for one turn does not wait for the longer lists.
    federation.apply_batch(2, no_slices).await;
    assert_eq!(status.unsynced_clusters(), ["b"], "the last services of the first list are also compiled");
    federation.compile_changes(Vec::new()).await;
    assert!(status.unsynced_clusters().is_empty());
    assert!(federation.backlog.is_empty());
}

#[tokio::test]
async fn a_cluster_without_contact_is_unresponsive_until_the_next_contact() {
    let watched = |name: &str| ClusterConfig {
        source: ClusterSource::Kubeconfig { file: "kubeconfig".into(), context: None },
        ..ClusterConfig::named(name)
    };
    let config = |names: [&str; 3]| {
        let files = ClusterSource::Manifests { directory: "files".into() };
        let cluster = |name: &str| match name {
            "files" => ClusterConfig { source: files.clone(), ..ClusterConfig::named(name) },
            _ => watched(name),
        };
        Arc::new(Config::with_clusters(names.map(cluster).into()))
    };
    let started =
        Instant::now().checked_sub(2 * unresponsive::UNRESPONSIVE_AFTER).expect("the machine is up for two minutes");
    let status = Arc::new(FederationStatus::default());
    let (publisher, _) = Publisher::new(config(["a", "files", "b"]), &[], 0);
    let handles = (0..3).map(|id| ClusterHandle::new(ClusterId(id), started)).collect();
    let mut federation = Federation::new(started, publisher, handles, status.clone(), no_resolver(), 1);
    let unresponsive = |status: &FederationStatus| {
        status.lock().clusters.iter().map(|cluster| cluster.unresponsive).collect::<Vec<_>>()
    };
    let check = |federation: &mut Federation| {
        federation.unresponsive.make_check_due();
        federation.check_responsiveness();
        unresponsive(&status)
    };
    assert_eq!(check(&mut federation), [false; 3], "no cluster is synced");
    for cluster in 0..3 {
        for kind in ObjectKind::CORE {
            federation.apply_all(cluster, list(kind, names(0))).await;
        }
    }
    let before = Moment(federation.now().0 - unresponsive::UNRESPONSIVE_AFTER);
    federation.handles[0].status.record_contact(before);
    federation.handles[2].status.record_contact(Moment(before.0 + Duration::from_secs(30)));
    assert_eq!(check(&mut federation), [true, false, false], "files are not watched");
    // The new order of the clusters applies before the next check.
    reconfigure(&mut federation, config(["b", "a", "files"]));
    assert_eq!(unresponsive(&status), [false, true, false]);
    assert_eq!(check(&mut federation), [false, true, false]);
    federation.handles[1].status.record_contact(federation.now());
    assert_eq!(check(&mut federation), [false; 3]);
}

/// Returns a list of load balancers with these numbers. Each address contains the number of the cluster.
fn load_balancers(cluster: u8, numbers: std::ops::Range<usize>) -> Update {
    let object = |n: usize| {
        let Object::Service(mut service) = service(&format!("s{n}")) else { panic!("not a Service") };
        service.exposure = Exposure::LoadBalancer;
        service.ingress = vec![Ipv4Addr::new(104, cluster, (n >> 8) as u8, n as u8).into()];
        Object::Service(service)
    };
    Update::Reset { kind: ObjectKind::Service, objects: numbers.map(object).collect(), keep: Vec::new() }
}

/// Returns a federation of two clusters with one zone of this schema, and a reader of its table.
fn federation_with_zone(schema: Schema) -> (Federation, TableReader) {
    let cluster = |name| ClusterConfig { mcs: schema == Schema::Mcs, ..ClusterConfig::named(name) };
    let mut config = Config::with_clusters(vec![cluster("a"), cluster("b")]);
    let listener = |view| Listener::new(([127, 0, 0, 1], 0).into(), ViewRule::Fixed(view));
    config.listeners = [View::External, View::Internal(ClusterId(1))].map(listener).into();
    let external_mode = AnswerMode::Nearest { spare: 0 };
    config.zones.push(ZoneConfig { schema, external_mode, ..ZoneConfig::named("z.example") });
    let file = ZoneData::minimal(&config.zones[0].name);
    let started = Instant::now();
    let (publisher, reader) = Publisher::new(Arc::new(config), &[file], 1);
    let handles = (0..2).map(|id| ClusterHandle::new(ClusterId(id), started)).collect();
    (Federation::new(started, publisher, handles, Arc::default(), no_resolver(), 1), reader)
}

/// Returns the sorted addresses in the answer for `name` in the zone.
fn query_addresses(reader: &TableReader, view: View, name: &str) -> Vec<[u8; 4]> {
    let (_, mut addresses) = query(reader, view, name);
    addresses.sort();
    addresses
}

/// Returns the response code and the addresses of the answer for `name` in the zone.
fn query(reader: &TableReader, view: View, name: &str) -> (RcodeClass, Vec<[u8; 4]>) {
    let mut query = vec![0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    let labels = name.split('.').chain(["z", "example", ""]);
    labels.for_each(|label| query.extend([&[label.len() as u8], label.as_bytes()].concat()));
    query.extend([0, 1, 0, 1]);
    let mut buffer = vec![0; 1232];
    buffer[..query.len()].copy_from_slice(&query);
    let client = Client {
        address: Ipv4Addr::LOCALHOST.into(),
        policy: ViewRule::Fixed(view).into(),
        transport: Transport::Udp,
        keepalive: 0,
    };
    let reply = reader.with(|table| Responder::new(1).answer(table, client, &mut buffer, query.len()));
    let ResponseAction::Send { outcome, .. } = reply else { panic!("no answer") };
    // After the question, the last four octets of each record are its address.
    let records = buffer[query.len()..].chunks_exact(16).take(usize::from(buffer[7]));
    (outcome.rcode, records.map(|record| *record.last_chunk().unwrap()).collect())
}

#[tokio::test]
async fn unknown_names_are_servfail_only_for_a_limited_time() {
    let (mut federation, reader) = federation_with_zone(Schema::Federation);
    let rcode = |name| query(&reader, View::External, name).0;
    let wait = |federation: &mut Federation, seconds| {
        federation.started -= Duration::from_secs(seconds);
        federation.check_unsynced_sources();
    };
    let absent = |federation: &Federation| {
        federation.status.lock().clusters.iter().map(|cluster| cluster.absent).collect::<Vec<_>>()
    };
    for kind in ObjectKind::CORE {
        federation.apply_all(0, list(kind, names(0))).await;
    }
    wait(&mut federation, 59);
    assert_eq!((rcode("s1.ns"), absent(&federation)), (RcodeClass::ServFail, vec![false; 2]));
    wait(&mut federation, 1);
    assert_eq!((rcode("s1.ns"), absent(&federation)), (RcodeClass::NxDomain, vec![false, true]));

    // Reloads keep this state, even if they add another cluster. That one has a time limit of its own.
    let zone = ZoneData::minimal(&federation.publisher.config().zones[0].name);
    let reload = |federation: &mut Federation, clusters: &[&str]| {
        let mut config = (**federation.publisher.config()).clone();
        config.clusters = clusters.iter().map(|name| ClusterConfig::named(name)).collect();
        config.listeners = Vec::new();
        let geo_map = GeoMap::new(&config, Vec::new(), Vec::new());
        federation.reconfigure(Arc::new(config), std::slice::from_ref(&zone), geo_map, no_resolver());
    };
    reload(&mut federation, &["b", "a"]);
    assert_eq!((rcode("s1.ns"), absent(&federation)), (RcodeClass::NxDomain, vec![true, false]));
    reload(&mut federation, &["a", "c", "b"]);
    assert_eq!((rcode("s1.ns"), absent(&federation)), (RcodeClass::ServFail, vec![false, false, true]));
    wait(&mut federation, 9);
    reload(&mut federation, &["a", "b", "c"]);
    assert_eq!(rcode("s1.ns"), RcodeClass::ServFail);
    wait(&mut federation, 1);
    assert_eq!((rcode("s1.ns"), absent(&federation)), (RcodeClass::NxDomain, vec![false, true, true]));

    federation.apply_all(1, load_balancers(1, 0..3)).await;
    federation.apply_all(1, list(ObjectKind::EndpointSlice, names(0))).await;
    assert_eq!(query(&reader, View::External, "s1.ns"), (RcodeClass::NoError, vec![[104, 1, 0, 1]]));
    assert_eq!(absent(&federation), [false, false, true]);
}

/// Registered clusters are unknown until the Secrets are listed, which can also take forever.
#[tokio::test]
async fn the_wait_for_registration_secrets_is_limited() {
    let (mut federation, reader) = federation_with_zone(Schema::Federation);
    let zone = ZoneData::minimal(&federation.publisher.config().zones[0].name);
    let mut config = (**federation.publisher.config()).clone();
    config.clusters.clear();
    config.listeners.clear();
    config.cluster_secrets = Some(ClusterSecrets {
        source: ClusterSource::InCluster,
        namespace: Label::parse("clusters").unwrap(),
        local_servers: false,
        export: ExportRule::Annotated,
        namespaces: Namespaces::All,
        ingress: IngressRanges::default(),
        weight: 1,
        directive_namespace: None,
        mcs: false,
        listed: false,
    });
    let geo_map = GeoMap::new(&config, Vec::new(), Vec::new());
    federation.reconfigure(Arc::new(config), &[zone], geo_map, no_resolver());
    let rcode = |name| query(&reader, View::External, name).0;
    federation.check_unsynced_sources();
    assert_eq!(rcode("s1.ns"), RcodeClass::ServFail);
    federation.started -= Duration::from_secs(10);
    federation.check_unsynced_sources();
    assert_eq!(rcode("s1.ns"), RcodeClass::NxDomain);
}

/// Advances the time by 31 s. Another list that lacks the same objects then confirms that they were deleted.
fn wait_for_confirmation(federation: &mut Federation) {
    federation.started -= Duration::from_secs(31);
}

#[tokio::test]
async fn large_losses_change_answers_before_all_services_are_compiled() {
    let (mut federation, reader) = federation_with_zone(Schema::Federation);
    let many = 4 * SERVICES_PER_TURN;
    for cluster in 0..2 {
        federation.apply_all(cluster, load_balancers(cluster as u8, 0..many)).await;
        federation.apply_all(cluster, list(ObjectKind::EndpointSlice, names(0))).await;
    }
    let clusters =
        |n| query_addresses(&reader, View::External, &format!("s{n}.ns")).iter().map(|address| address[1]).collect();
    let all = || (0..many).map(clusters).collect::<Vec<Vec<u8>>>();
    let left = |count: usize| (0..many).map(|n| if n < count { vec![0, 1] } else { vec![1] }).collect::<Vec<_>>();
    assert_eq!(all(), left(many));
    // Losses in a list are only accepted if another list confirms them half a minute later.
    federation.apply_batch(0, load_balancers(0, 0..3)).await;
    assert_eq!(all(), left(many));
    wait_for_confirmation(&mut federation);
    federation.apply_batch(0, load_balancers(0, 0..3)).await;
    assert!(!federation.backlog.is_empty(), "one turn does not compile all services");
    assert_eq!(all(), left(3));
    // A restored service does not wait until the other services are compiled.
    let Update::Reset { objects, .. } = load_balancers(0, 3..4) else { panic!("not a list") };
    federation.apply_batch(0, Update::Apply(objects[0].clone())).await;
    assert!(!federation.backlog.is_empty());
    assert_eq!(all(), left(4));
    while !federation.backlog.is_empty() {
        assert!(reader.with(|table| table.needs_full_path()));
        federation.compile_changes(Vec::new()).await;
    }
    assert!(!reader.with(|table| table.needs_full_path()), "the compiled records are complete");
    assert_eq!(all(), left(4));
    // After the second loss, all services return before the loss is compiled.
    federation.apply_all(0, load_balancers(0, 0..many)).await;
    federation.apply_batch(0, load_balancers(0, 0..3)).await;
    wait_for_confirmation(&mut federation);
    federation.apply_batch(0, load_balancers(0, 0..3)).await;
    assert_eq!(all(), left(3));
    federation.apply_batch(0, load_balancers(0, 0..many)).await;
    assert!(!federation.backlog.is_empty());
    assert_eq!(all()[999], [0, 1], "the record of the last service was not compiled in between");
    while !federation.backlog.is_empty() {
        federation.compile_changes(Vec::new()).await;
    }
    assert_eq!(all(), left(many));
}

/// An older export can hide the export of another cluster. When it disappears in a large loss, the other one
/// applies immediately.
#[tokio::test]
async fn a_lost_export_no_longer_hides_exports_of_other_clusters() {
    let (mut federation, reader) = federation_with_zone(Schema::Mcs);
    // The last service to be compiled.
    let answer = |reader: &TableReader| query_addresses(reader, View::Internal(ClusterId(1)), "s999.ns.svc");
    for cluster in 0..2 {
        let Update::Reset { mut objects, .. } = load_balancers(cluster, 0..1000) else { panic!("not a list") };
        let Some(Object::Service(last)) = objects.last_mut() else { panic!("not a Service") };
        if cluster == 0 {
            last.cluster_address = ClusterAddress::Headless;
        }
        let export = ServiceExport { key: last.key.clone(), created_at: cluster.into() };
        for (kind, objects) in [
            (ObjectKind::ServiceExport, vec![Object::Export(export)]),
            (ObjectKind::ServiceImport, Vec::new()),
            (ObjectKind::EndpointSlice, Vec::new()),
            (ObjectKind::Service, objects),
        ] {
            federation.apply_all(cluster.into(), Update::Reset { kind, objects, keep: Vec::new() }).await;
        }
    }
    assert_eq!(answer(&reader), [[104, 0, 3, 231]], "the older export is headless, so the other one is omitted");
    federation.apply_batch(0, load_balancers(0, 1..2)).await;
    wait_for_confirmation(&mut federation);
    federation.apply_batch(0, load_balancers(0, 1..2)).await;
    assert!(!federation.backlog.is_empty(), "one turn does not compile all services");
    assert_eq!(answer(&reader), [[10, 0, 0, 1]]);
}

/// Returns a list of EndpointSlices with one endpoint for each of the first `count` services.
fn slices(count: usize, ready: bool) -> Update {
    let object = |n: usize| {
        let Object::Service(service) = service(&format!("s{n}")) else { panic!("not a Service") };
        Object::Slice(EndpointSlice {
            namespace: service.key.namespace,
            name: format!("s{n}-1").into(),
            service: service.key.name,
            endpoints: vec![Endpoint {
                addresses: vec![Ipv4Addr::new(10, 1, 0, 1).into()],
                hostname: None,
                ready,
                serving: ready,
            }],
            ports: service.ports,
        })
    };
    Update::Reset { kind: ObjectKind::EndpointSlice, objects: (0..count).map(object).collect(), keep: Vec::new() }
}

#[tokio::test]
async fn a_cluster_whose_services_become_unready_at_once_comes_last() {
    let (mut federation, reader) = federation_with_zone(Schema::Federation);
    for cluster in 0..2 {
        federation.apply_all(cluster, load_balancers(cluster as u8, 0..12)).await;
        federation.apply_all(cluster, slices(12, true)).await;
    }
    let (a, b, own) = ([104, 0, 0, 0], [104, 1, 0, 0], [10, 0, 0, 1]);
    let external = || query_addresses(&reader, View::External, "s0.ns");
    let internal = || query_addresses(&reader, View::Internal(ClusterId(1)), "s0.ns");
    let held = |federation: &Federation| federation.status.lock().clusters[0].held_readiness;
    assert_eq!((external(), internal(), held(&federation)), (vec![a, b], vec![own, a], 0));
    federation.apply_all(0, slices(12, false)).await;
    assert_eq!((external(), internal(), held(&federation)), (vec![b], vec![own, a], 12));
    // The cluster keeps its rank after a reload.
    let config = federation.publisher.config().clone();
    let file = ZoneData::minimal(&config.zones[0].name);
    federation.reconfigure(config.clone(), &[file], GeoMap::new(&config, Vec::new(), Vec::new()), no_resolver());
    assert_eq!((external(), internal(), held(&federation)), (vec![b], vec![own, a], 12));
    federation.apply_all(0, slices(12, true)).await;
    assert_eq!((external(), internal(), held(&federation)), (vec![a, b], vec![own, a], 0));
}

#[tokio::test]
async fn held_deletions_are_published_for_their_cluster_until_they_end() {
    let (mut federation, status) = federation(&["a", "b"]);
    for cluster in [0, 1] {
        federation.apply_all(cluster, list(ObjectKind::Service, names(30))).await;
        federation.apply_all(cluster, list(ObjectKind::EndpointSlice, names(0))).await;
    }
    assert_eq!(held_deletions(&status), [vec![], vec![]]);
    federation.apply_all(1, list(ObjectKind::Service, names(5))).await;
    assert_eq!(held_deletions(&status), [vec![], vec![("service", 25)]]);
    let deleted = ObjectKey { namespace: "ns".into(), name: "s4".into() };
    federation.apply_all(1, Update::Delete(ObjectKind::Service, deleted)).await;
    assert_eq!(held_deletions(&status), [vec![], vec![("service", 26)]]);

    // A reload changes the order of the clusters.
    reconfigure(&mut federation, config(&["b", "a"]));
    assert_eq!(held_deletions(&status), [vec![("service", 26)], vec![]]);
    assert!(status.unsynced_clusters().is_empty());
    reconfigure(&mut federation, config(&["a", "b", "c"]));
    assert_eq!(held_deletions(&status), [vec![], vec![("service", 26)], vec![]]);
    assert_eq!(status.unsynced_clusters(), ["c"]);

    federation.apply_all(1, list(ObjectKind::Service, names(30))).await;
    assert_eq!(held_deletions(&status), [vec![], vec![], vec![]], "all services exist again");
}

#[test]
fn omissions_are_counted_by_kind() {
    let omission = |n: u8| match n % 3 {
        0 => Omission::TooMany { omitted: n.into() },
        1 => Omission::UndeclaredAddress { cluster: ClusterId(0), address: [10, 0, 0, n].into() },
        _ => Omission::UndeclaredAddress { cluster: ClusterId(1), address: [10, 0, 1, n].into() },
    };
    let key = |n: u8| {
        let name = Label::parse(&format!("s{n}")).unwrap();
        ServiceKey { namespace: Label::parse("ns").unwrap(), name }
    };
    let (mut omissions, mut expected) = (Omissions::default(), BTreeMap::<ServiceKey, Vec<Omission>>::new());
    for step in 0..200_u8 {
        // The number and the kinds of a service's omissions change with each step.
        let mut current: Vec<Omission> =
            (0..step.wrapping_mul(7) % 4).map(|i| omission(i.wrapping_add(step / 16))).collect();
        current.sort();
        let before = expected.insert(key(step % 5), current.clone()).unwrap_or_default();
        let new: Vec<Omission> = current.iter().filter(|omission| !before.contains(omission)).cloned().collect();
        assert_eq!(omissions.set(&key(step % 5), current), new, "step {step}");
        let count =
            |kind: OmissionKind| expected.values().flatten().filter(|omission| omission.kind() == kind).count() as u64;
        assert_eq!(omissions.counts(), OmissionKind::ALL.map(|kind| (kind.label(), count(kind))), "step {step}");
    }
    assert!(omissions.counts().iter().any(|(_, n)| *n > 0));
    for n in 0..5 {
        omissions.set(&key(n), Vec::new());
    }
    assert!(omissions.counts().iter().all(|(_, n)| *n == 0));
}

fn reconfigure(federation: &mut Federation, config: Arc<Config>) {
    let geo_map = GeoMap::new(&config, Vec::new(), Vec::new());
    federation.reconfigure(config, &[], geo_map, no_resolver());
}

fn no_resolver() -> HostnameResolver {
    failing_resolver("no resolver")
}

/// The status shows what needs attention now. A missing optional kind does not.
#[tokio::test]
async fn the_status_shows_current_problems_only() {
    let limits = signpost_core::settings::Limits {
        endpoints_per_service: 1,
        objects_per_cluster: 20,
        ..config(&["a"]).limits.clone()
    };
    let config = Arc::new(Config { limits, ..(*config(&["a"])).clone() });
    let (started, published) = (Instant::now(), Arc::new(FederationStatus::default()));
    let (publisher, _) = Publisher::new(config.clone(), &[], 0);
    let handle = ClusterHandle::new(ClusterId(0), started);
    let status = handle.status.clone();
    let mut federation = Federation::new(started, publisher, vec![handle], published, no_resolver(), 1);
    let problems = |federation: &Federation| federation.cluster_problems(ClusterId(0), config.cluster(ClusterId(0)));
    for kind in [ObjectKind::ServiceExport, ObjectKind::ServiceImport, ObjectKind::ServiceLoad, ObjectKind::ClusterLoad]
    {
        status.set_missing(kind, true);
    }
    status.count_error(ErrorReason::Connect);
    status.count_skipped(SkipReason::Port);
    assert_eq!(problems(&federation), Vec::<String>::new());

    let slice = |count: usize| {
        let endpoints: Vec<String> = (1..=count).map(|n| format!(r#"{{"addresses": ["10.1.0.{n}"]}}"#)).collect();
        let text = format!(
            r#"{{"metadata": {{"name": "s0-1", "namespace": "ns", "labels": {{"kubernetes.io/service-name": "s0"}}}},
                "addressType": "IPv4", "endpoints": [{}]}}"#,
            endpoints.join(", ")
        );
        let converted = convert::slice(raw::from_json(text.as_bytes()).unwrap(), &ClusterConfig::named("any"));
        let Converted::Object { object, .. } = converted else { panic!("{text}") };
        Update::Reset { kind: ObjectKind::EndpointSlice, objects: vec![object], keep: Vec::new() }
    };
    federation.apply_all(0, list(ObjectKind::Service, names(25))).await;
    federation.apply_all(0, slice(2)).await;
    status.conditions().set_error("Services", Some("refused".to_owned()));
    status.conditions().set_error("EndpointSlices", Some("refused".to_owned()));
    assert_eq!(
        problems(&federation),
        [
            "cannot read EndpointSlices, Services: refused",
            "limits.objectsPerCluster (20) is reached, further Services are ignored",
            "limits.endpointsPerService (1) is reached, further endpoints are ignored: ns/s0",
        ]
    );
    federation.apply_all(0, list(ObjectKind::Service, names(20))).await;
    federation.apply_all(0, slice(1)).await;
    *status.conditions() = Default::default();
    assert_eq!(problems(&federation), Vec::<String>::new());
}
