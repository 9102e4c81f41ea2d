//! Tests of metrics, of actions, and of answers while long lists are compiled.

mod actions;
mod failovers;
mod forecast;
mod ladder;
mod latency;
mod loads;
mod metrics;
mod sets;
mod traffic;
mod waits;

use std::net::Ipv4Addr;
use std::time::Duration;

use super::clusters::UNRESPONSIVE_AFTER;
use super::*;
use crate::answer::{Client, RcodeClass, Responder, ResponseAction, Transport};
use crate::dns::zonefile::ZoneData;
use crate::index::ObjectKind;
use crate::index::{Object, ObjectKey, Update};
use crate::metrics::Scrape;
use crate::model::{ClusterAddress, Endpoint, EndpointSlice, Exposure, ServiceExport, View, ViewRule};
use crate::model::{Port, Protocol, Service};
use crate::settings::{AnswerMode, ClusterSecrets, Listener, Schema, ZoneConfig};
use crate::settings::{ClusterConfig, ClusterSource};
use crate::table::GeoMap;
use crate::table::TableReader;

fn config(clusters: &[&str]) -> Arc<Config> {
    Arc::new(Config::with_clusters(clusters.iter().map(|name| ClusterConfig::named(name)).collect()))
}

fn control(clusters: &[&str]) -> Control {
    Control::new(Publisher::new(config(clusters), &[], 0).0, Environment::default())
}

fn service(name: &str) -> Object {
    Object::Service(Service {
        cluster_address: ClusterAddress::Virtual(vec![[10, 0, 0, 1].into()]),
        ports: vec![Port { name: None, protocol: Protocol::Tcp, number: 80.try_into().unwrap() }],
        has_selector: false,
        ..Service::example(format!("ns/{name}").parse().unwrap())
    })
}

fn list(kind: ObjectKind, names: impl Iterator<Item = String>) -> Update {
    Update::Reset { kind, objects: names.map(|name| service(&name)).collect(), keep: Vec::new() }
}

impl Control {
    fn send(&mut self, event: Event) -> Vec<Action> {
        self.handle(self.now, event)
    }

    /// Applies an update and compiles one turn, like the server.
    fn apply_batch(&mut self, cluster: u16, update: Update) -> Vec<Action> {
        let events = [Event::ClusterUpdate(ClusterId(cluster), update), Event::Compile];
        events.into_iter().flat_map(|event| self.send(event)).collect()
    }

    /// Applies an update and compiles until the backlog is empty.
    fn apply_all(&mut self, cluster: u16, update: Update) -> Vec<Action> {
        let mut actions = self.apply_batch(cluster, update);
        while self.pending_work().is_some() {
            actions.extend(self.send(Event::Compile));
        }
        actions
    }

    fn wait(&mut self, seconds: u64) -> Vec<Action> {
        self.handle(self.now + Duration::from_secs(seconds), Event::Timeout)
    }

    fn reload(&mut self, config: Arc<Config>) -> Vec<Action> {
        let zones = Arc::new(config.zones.iter().map(|zone| ZoneData::minimal(&zone.name)).collect());
        let geo_map = GeoMap::new(&config, Vec::new(), Vec::new());
        self.send(Event::SettingsChanged(Box::new(NewSettings { config, zones, geo_map })))
    }

    /// Returns the value of a metric for each cluster.
    fn metric(&self, name: &str, labels: &[(&'static str, &str)]) -> Vec<Option<f64>> {
        let mut scrape = Scrape::default();
        write_metrics(self, self.now, &mut scrape);
        let value =
            |cluster: &ClusterConfig| scrape.get(name, &[&[("cluster", cluster.name.as_str())], labels].concat());
        self.config().clusters.iter().map(value).collect()
    }

    fn flags(&self, name: &str) -> Vec<bool> {
        self.metric(name, &[]).into_iter().map(|value| value.unwrap() == 1.0).collect()
    }

    fn unsynced_clusters(&self) -> Vec<&str> {
        let clusters = self.config().clusters.iter().zip(self.flags("signpost_cluster_synced"));
        clusters.filter(|(_, is_synced)| !is_synced).map(|(cluster, _)| cluster.name.as_str()).collect()
    }
}

fn held_deletions(control: &Control) -> Vec<Option<f64>> {
    control.metric("signpost_cluster_held_deletions", &[("kind", "service")])
}

fn reports_sync(actions: &[Action]) -> bool {
    actions.iter().any(|action| matches!(action, Action::ReportSynced))
}

fn names(n: usize) -> impl Iterator<Item = String> {
    (0..n).map(|i| format!("s{i}"))
}

#[test]
fn only_a_newly_synced_cluster_notifies_waiters() {
    let mut control = control(&["a", "b"]);
    assert_eq!(control.unsynced_clusters(), ["a", "b"]);
    let lists = [list(ObjectKind::Service, names(30)), Update::Apply(service("late"))];
    for update in lists.clone() {
        assert!(!reports_sync(&control.apply_all(0, update)), "nothing has synced");
    }
    assert!(reports_sync(&control.apply_all(0, list(ObjectKind::EndpointSlice, names(0)))), "a has synced");
    assert_eq!(control.unsynced_clusters(), ["b"]);

    // Cluster a is synced and gets a further list. Cluster b gets the first of the two lists that it needs.
    assert!(!reports_sync(&control.apply_all(0, lists[0].clone())));
    assert!(!reports_sync(&control.apply_all(1, lists[0].clone())), "b has not synced yet");
    assert!(reports_sync(&control.apply_all(1, list(ObjectKind::EndpointSlice, names(0)))), "b has synced");
    assert!(control.unsynced_clusters().is_empty());
}

#[test]
fn a_cluster_is_synced_once_its_services_are_compiled() {
    let mut control = control(&["a", "b", "c"]);
    let long_list = list(ObjectKind::Service, names(2 * SERVICES_PER_TURN + 10));
    let no_slices = list(ObjectKind::EndpointSlice, names(0));
    for cluster in 0..3 {
        let services =
            if cluster < 2 { long_list.clone() } else { list(ObjectKind::Service, names(SERVICES_PER_TURN)) };
        control.apply_all(cluster, services);
    }
    // The first turn compiles part of the first list. These services are compiled again for the second
    // cluster.
    control.apply_batch(0, no_slices.clone());
    assert_eq!(control.unsynced_clusters(), ["a", "b", "c"]);
    control.apply_batch(1, no_slices.clone());
    assert_eq!(control.unsynced_clusters(), ["a", "b", "c"]);
    // A list that is short enough for one turn does not wait for the longer lists.
    control.apply_batch(2, no_slices);
    assert_eq!(control.unsynced_clusters(), ["b"], "the last services of the first list are also compiled");
    control.send(Event::Compile);
    assert!(control.unsynced_clusters().is_empty());
    assert!(control.pending_work().is_none());
}

#[test]
fn a_cluster_without_contact_is_unresponsive_until_the_next_contact() {
    let watched = |name: &str| ClusterConfig {
        source: ClusterSource::Kubeconfig { file: Some("kubeconfig".into()), context: None },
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
    let (publisher, _) = Publisher::new(config(["a", "files", "b"]), &[], 0);
    let mut control = Control::new(publisher, Environment::default());
    control.wait(2 * UNRESPONSIVE_AFTER.as_secs());
    let unresponsive = |control: &Control| control.flags("signpost_cluster_unresponsive");
    let check = |control: &mut Control, contacts: [Option<Moment>; 3]| {
        for (id, contact) in (0..).map(ClusterId).zip(contacts) {
            control.send(Event::Contact(id, contact));
        }
        unresponsive(control)
    };
    assert_eq!(check(&mut control, [None; 3]), [false; 3], "no cluster is synced");
    for cluster in 0..3 {
        for kind in ObjectKind::CORE {
            control.apply_all(cluster, list(kind, names(0)));
        }
    }
    let [old, recent] = [0, 30].map(|seconds| Some(Moment(UNRESPONSIVE_AFTER + Duration::from_secs(seconds))));
    assert_eq!(check(&mut control, [old, None, recent]), [true, false, false], "files are not watched");
    // The new order of the clusters applies before the next check.
    control.reload(config(["b", "a", "files"]));
    assert_eq!(unresponsive(&control), [false, true, false]);
    assert_eq!(check(&mut control, [recent, old, None]), [false, true, false]);
    assert_eq!(check(&mut control, [recent, recent, None]), [false; 3]);
}

#[test]
fn a_cluster_that_was_unresponsive_before_a_restart_stays_so_until_its_first_contact() {
    let source = ClusterSource::Kubeconfig { file: Some("kubeconfig".into()), context: None };
    let clusters =
        ["silent", "other"].map(|name| ClusterConfig { source: source.clone(), ..ClusterConfig::named(name) });
    let (publisher, _) = Publisher::new(Arc::new(Config::with_clusters(clusters.into())), &[], 0);
    let mut control = Control::new(publisher, Environment::default());
    for (cluster, was_unresponsive) in [(ClusterId(0), true), (ClusterId(1), false)] {
        let snapshot = RestoredCluster { was_unresponsive, ..RestoredCluster::default() };
        control.send(Event::Restored(cluster, snapshot));
        control.send(Event::Contact(cluster, None));
    }
    assert_eq!(control.flags("signpost_cluster_unresponsive"), [true, false]);

    let actions = control.send(Event::Contact(ClusterId(0), Some(Moment::default())));
    assert_eq!(control.flags("signpost_cluster_unresponsive"), [false, false]);
    assert!(actions.iter().any(|action| matches!(action, Action::SaveSnapshot(ClusterId(0)))));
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

/// Returns the state machine for two clusters with one zone of this schema, and a reader of its table.
fn control_with_zone(schema: Schema) -> (Control, TableReader) {
    let cluster = |name| ClusterConfig { mcs: schema == Schema::Mcs, ..ClusterConfig::named(name) };
    let mut config = Config::with_clusters(vec![cluster("a"), cluster("b")]);
    let listener = |view| Listener::new(([127, 0, 0, 1], 0).into(), ViewRule::Fixed(view));
    config.listeners = [View::External, View::Internal(ClusterId(1))].map(listener).into();
    let external_mode = AnswerMode::Nearest { spare: 0 };
    config.zones.push(ZoneConfig { schema, external_mode, ..ZoneConfig::named("z.example") });
    let file = ZoneData::minimal(&config.zones[0].name);
    let (publisher, reader) = Publisher::new(Arc::new(config), &[file], 1);
    (Control::new(publisher, Environment::default()), reader)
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

#[test]
fn unknown_names_are_servfail_only_for_a_limited_time() {
    let (mut control, reader) = control_with_zone(Schema::Federation);
    let rcode = |name| query(&reader, View::External, name).0;
    let absent = |control: &Control| control.flags("signpost_cluster_absent");
    for kind in ObjectKind::CORE {
        control.apply_all(0, list(kind, names(0)));
    }
    control.wait(59);
    assert_eq!((rcode("s1.ns"), absent(&control)), (RcodeClass::ServFail, vec![false; 2]));
    control.wait(1);
    assert_eq!((rcode("s1.ns"), absent(&control)), (RcodeClass::NxDomain, vec![false, true]));

    // Reloads keep this state, even if they add another cluster. That one has a time limit of its own.
    let reload = |control: &mut Control, clusters: &[&str]| {
        let mut config = (**control.publisher.config()).clone();
        config.clusters = clusters.iter().map(|name| ClusterConfig::named(name)).collect();
        config.listeners = Vec::new();
        control.reload(Arc::new(config));
    };
    reload(&mut control, &["b", "a"]);
    assert_eq!((rcode("s1.ns"), absent(&control)), (RcodeClass::NxDomain, vec![true, false]));
    reload(&mut control, &["a", "c", "b"]);
    assert_eq!((rcode("s1.ns"), absent(&control)), (RcodeClass::ServFail, vec![false, false, true]));
    control.wait(9);
    reload(&mut control, &["a", "b", "c"]);
    assert_eq!(rcode("s1.ns"), RcodeClass::ServFail);
    control.wait(1);
    assert_eq!((rcode("s1.ns"), absent(&control)), (RcodeClass::NxDomain, vec![false, true, true]));

    control.apply_all(1, load_balancers(1, 0..3));
    control.apply_all(1, list(ObjectKind::EndpointSlice, names(0)));
    assert_eq!(query(&reader, View::External, "s1.ns"), (RcodeClass::NoError, vec![[104, 1, 0, 1]]));
    assert_eq!(absent(&control), [false, false, true]);
}

/// Registered clusters are unknown until the Secrets are listed, which can also take forever.
#[test]
fn the_wait_for_registration_secrets_is_limited() {
    let (mut control, reader) = control_with_zone(Schema::Federation);
    let mut config = (**control.publisher.config()).clone();
    config.clusters.clear();
    config.listeners.clear();
    config.cluster_secrets = Some(ClusterSecrets::in_namespace("clusters"));
    control.reload(Arc::new(config));
    let rcode = |name| query(&reader, View::External, name).0;
    control.wait(0);
    assert_eq!(rcode("s1.ns"), RcodeClass::ServFail);
    control.wait(10);
    assert_eq!(rcode("s1.ns"), RcodeClass::NxDomain);
}

/// Advances the time by 31 s. Another list that lacks the same objects then confirms that they were deleted.
fn wait_for_confirmation(control: &mut Control) {
    control.wait(31);
}

#[test]
fn large_losses_change_answers_before_all_services_are_compiled() {
    let (mut control, reader) = control_with_zone(Schema::Federation);
    let many = 4 * SERVICES_PER_TURN;
    for cluster in 0..2 {
        control.apply_all(cluster, load_balancers(cluster as u8, 0..many));
        control.apply_all(cluster, list(ObjectKind::EndpointSlice, names(0)));
    }
    let clusters =
        |n| query_addresses(&reader, View::External, &format!("s{n}.ns")).iter().map(|address| address[1]).collect();
    let all = || (0..many).map(clusters).collect::<Vec<Vec<u8>>>();
    let left = |count: usize| (0..many).map(|n| if n < count { vec![0, 1] } else { vec![1] }).collect::<Vec<_>>();
    assert_eq!(all(), left(many));
    // Losses in a list are only accepted if another list confirms them half a minute later.
    control.apply_batch(0, load_balancers(0, 0..3));
    assert_eq!(all(), left(many));
    wait_for_confirmation(&mut control);
    control.apply_batch(0, load_balancers(0, 0..3));
    assert!(control.pending_work().is_some(), "one turn does not compile all services");
    assert_eq!(all(), left(3));
    // A restored service does not wait until the other services are compiled.
    let Update::Reset { objects, .. } = load_balancers(0, 3..4) else { panic!("not a list") };
    control.apply_batch(0, Update::Apply(objects[0].clone()));
    assert!(control.pending_work().is_some());
    assert_eq!(all(), left(4));
    while control.pending_work().is_some() {
        assert!(reader.with(|table| table.needs_full_path()));
        control.send(Event::Compile);
    }
    assert!(!reader.with(|table| table.needs_full_path()), "the compiled records are complete");
    assert_eq!(all(), left(4));
    // After the second loss, all services return before the loss is compiled.
    control.apply_all(0, load_balancers(0, 0..many));
    control.apply_batch(0, load_balancers(0, 0..3));
    wait_for_confirmation(&mut control);
    control.apply_batch(0, load_balancers(0, 0..3));
    assert_eq!(all(), left(3));
    control.apply_batch(0, load_balancers(0, 0..many));
    assert!(control.pending_work().is_some());
    assert_eq!(all()[999], [0, 1], "the record of the last service was not compiled in between");
    while control.pending_work().is_some() {
        control.send(Event::Compile);
    }
    assert_eq!(all(), left(many));
}

/// An older export can hide the export of another cluster. When it disappears in a large loss, the other one
/// applies immediately.
#[test]
fn a_lost_export_no_longer_hides_exports_of_other_clusters() {
    let (mut control, reader) = control_with_zone(Schema::Mcs);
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
            control.apply_all(cluster.into(), Update::Reset { kind, objects, keep: Vec::new() });
        }
    }
    assert_eq!(answer(&reader), [[104, 0, 3, 231]], "the older export is headless, so the other one is omitted");
    control.apply_batch(0, load_balancers(0, 1..2));
    wait_for_confirmation(&mut control);
    control.apply_batch(0, load_balancers(0, 1..2));
    assert!(control.pending_work().is_some(), "one turn does not compile all services");
    assert_eq!(answer(&reader), [[10, 0, 0, 1]]);
}

/// Returns a list of EndpointSlices with one endpoint for each of the first `count` services.
fn slices(count: usize, ready: bool) -> Update {
    let object = |n: usize| {
        let Object::Service(service) = service(&format!("s{n}")) else { panic!("not a Service") };
        Object::Slice(EndpointSlice {
            namespace: service.key.namespace,
            name: format!("s{n}-1").into(),
            has_all_ports: false,
            service: service.key.name,
            endpoints: vec![Endpoint {
                addresses: vec![Ipv4Addr::new(10, 1, 0, 1).into()],
                hostname: None,
                ready,
                serving: ready,
                terminating: false,
            }],
            ports: service.ports,
        })
    };
    Update::Reset { kind: ObjectKind::EndpointSlice, objects: (0..count).map(object).collect(), keep: Vec::new() }
}

#[test]
fn a_cluster_whose_services_become_unready_at_once_comes_last() {
    let (mut control, reader) = control_with_zone(Schema::Federation);
    for cluster in 0..2 {
        control.apply_all(cluster, load_balancers(cluster as u8, 0..12));
        control.apply_all(cluster, slices(12, true));
    }
    let a = [104, 0, 0, 0];
    let b = [104, 1, 0, 0];
    let own = [10, 0, 0, 1];
    let external = || query_addresses(&reader, View::External, "s0.ns");
    let internal = || query_addresses(&reader, View::Internal(ClusterId(1)), "s0.ns");
    let held = |control: &Control| control.metric("signpost_cluster_held_readiness", &[])[0].unwrap() as u64;
    assert_eq!((external(), internal(), held(&control)), (vec![a, b], vec![own, a], 0));
    control.apply_all(0, slices(12, false));
    assert_eq!((external(), internal(), held(&control)), (vec![b], vec![own, a], 12));
    // The cluster keeps its rank after a reload.
    let config = control.publisher.config().clone();
    control.reload(config);
    assert_eq!((external(), internal(), held(&control)), (vec![b], vec![own, a], 12));
    control.apply_all(0, slices(12, true));
    assert_eq!((external(), internal(), held(&control)), (vec![a, b], vec![own, a], 0));
}

#[test]
fn held_deletions_are_published_for_their_cluster_until_they_end() {
    let mut control = control(&["a", "b"]);
    for cluster in [0, 1] {
        control.apply_all(cluster, list(ObjectKind::Service, names(30)));
        control.apply_all(cluster, list(ObjectKind::EndpointSlice, names(0)));
    }
    assert_eq!(held_deletions(&control), [None, None]);
    control.apply_all(1, list(ObjectKind::Service, names(5)));
    assert_eq!(held_deletions(&control), [None, Some(25.0)]);
    let deleted = ObjectKey { namespace: "ns".into(), name: "s4".into() };
    control.apply_all(1, Update::Delete(ObjectKind::Service, deleted));
    assert_eq!(held_deletions(&control), [None, Some(26.0)]);

    // A reload changes the order of the clusters.
    control.reload(config(&["b", "a"]));
    assert_eq!(held_deletions(&control), [Some(26.0), None]);
    assert!(control.unsynced_clusters().is_empty());
    control.reload(config(&["a", "b", "c"]));
    assert_eq!(held_deletions(&control), [None, Some(26.0), None]);
    assert_eq!(control.unsynced_clusters(), ["c"]);

    control.apply_all(1, list(ObjectKind::Service, names(30)));
    assert_eq!(held_deletions(&control), [None, None, None], "all services exist again");
}
