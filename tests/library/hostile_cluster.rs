//! Tests with a hostile cluster. Its objects must not change any answer for names that it is not allowed to
//! export. For its own names, it must not be able to publish unusable or undeclared private addresses. The other
//! clusters keep their share of the answers and their TTL for names that they share with it. Large objects must not
//! delay the updates of other clusters.

mod host_names;
mod objects;
mod shared_names;

use std::net::IpAddr;
use std::time::Instant;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record, RecordType};
use proptest::prelude::*;
use proptest::test_runner::Config as Cases;
use serde_json::{Value, json};
use signpost::source::convert::{self, Converted};
use signpost::source::raw;
use signpost_core::control::new_index;
use signpost_core::index::{Index, ObjectKind, Update};
use signpost_core::model::{Category, ClusterId, Moment, Reason, View};
use signpost_core::settings::{ClusterConfig, Config, ExportRule, IngressRanges, Namespaces};
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::{self, *};

use self::objects::{ADDRESSES, KINDS, NAMES, NAMESPACES, hostile_object};

/// Namespace that the hostile cluster is allowed to export. It must not export any other.
const OWN_NAMESPACE: &str = "hostile";
const HOSTILE: ClusterId = ClusterId(2);
/// Limit for the number of objects of a kind.
const MAX_OBJECTS: u32 = 500;

const STATIC_RECORDS: &str = "www A 192.0.2.80\n_dmarc TXT policy\nstatic.shop A 192.0.2.81\n*.wild A 192.0.2.82\n";

/// `namespaces` are those that the hostile cluster may export.
fn config(namespaces: Namespaces) -> Config {
    let exporting_cluster = |name: &str, region: &str, namespaces: Namespaces| ClusterConfig {
        namespaces,
        export: ExportRule::All,
        ingress: IngressRanges { everywhere: vec!["10.77.0.0/16".parse().unwrap()], ..IngressRanges::default() },
        ..cluster(name, region)
    };
    let clusters = vec![
        exporting_cluster("good-1", "r1", Namespaces::All),
        exporting_cluster("good-2", "r2", Namespaces::All),
        exporting_cluster("hostile", "r1", namespaces),
    ];
    let mut config = test_support::config(clusters);
    config.limits.objects_per_cluster = MAX_OBJECTS;
    config
}

/// Returns the objects of a correct cluster.
fn correct_objects(cluster: usize) -> Vec<(ObjectKind, Value)> {
    let service = |name: &str, spec: Value, ingress: &str| {
        let metadata = json!({"name": name, "namespace": "shop"});
        let status = json!({"loadBalancer": {"ingress": [{"ip": ingress}]}});
        (ObjectKind::Service, json!({"metadata": metadata, "spec": spec, "status": status}))
    };
    let ports =
        json!([{"name": "http", "port": 80, "protocol": "TCP"}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
    let load_balancer = json!({"type": "LoadBalancer", "clusterIP": format!("10.{cluster}.0.1"), "ports": ports});
    let internal = json!({"type": "ClusterIP", "clusterIP": format!("10.{cluster}.0.2"), "ports": [{"port": 80}]});
    let headless = json!({"clusterIP": "None", "selector": {"app": "db"}, "ports": [{"name": "sql", "port": 5432}]});
    let slice = json!({
        "metadata": {"name": "db-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": "db"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [format!("10.{cluster}.1.1")], "hostname": "db-0", "conditions": {"ready": true}}],
        "ports": [{"name": "sql", "port": 5432, "protocol": "TCP"}],
    });
    vec![
        service("web", load_balancer, &format!("104.0.{cluster}.1")),
        service("inner", internal, "104.0.9.9"),
        service("db", headless, "104.0.9.9"),
        (ObjectKind::EndpointSlice, slice),
    ]
}

struct HostileFederation {
    server: TestServer,
    index: Index,
    config: Config,
    refused: usize,
}

impl HostileFederation {
    /// Creates a federation of two correct clusters and a hostile one, which is synced and empty.
    fn new() -> HostileFederation {
        HostileFederation::with_namespaces(Namespaces::Only(vec![label(OWN_NAMESPACE)]))
    }

    /// Creates the same federation. `namespaces` are those that the hostile cluster may export.
    fn with_namespaces(namespaces: Namespaces) -> HostileFederation {
        HostileFederation::with_config(config(namespaces))
    }

    fn with_config(config: Config) -> HostileFederation {
        let server = TestServer::new(config.clone(), &format!("{ZONE_FILE}{STATIC_RECORDS}")).synced();
        let mut federation = HostileFederation { server, index: new_index(&config), config, refused: 0 };
        for id in 0..3 {
            let kinds = federation.config.cluster(ClusterId(id)).kinds();
            for kind in kinds.into_iter().filter(|kind| kind.indexed().is_some()) {
                federation.apply(ClusterId(id), Update::Reset { kind, objects: vec![], keep: vec![] });
            }
        }
        for cluster in 0..2 {
            for (kind, object) in correct_objects(usize::from(cluster)) {
                assert!(federation.process(ClusterId(cluster), kind, object.to_string().as_bytes()), "{object}");
            }
        }
        federation
    }

    fn apply(&mut self, cluster: ClusterId, update: Update) {
        let changes = self.index.apply(cluster, update, Moment::default());
        self.refused += usize::from(changes.limit_exceeded.is_some());
        for key in changes.services {
            self.server.publisher.publish(&key, self.index.service(&key).as_ref());
        }
    }

    /// Converts an object in JSON like a source.
    fn convert(&self, id: ClusterId, kind: ObjectKind, json: &[u8]) -> Converted {
        let cluster = self.config.cluster(id);
        convert::from_json(kind, raw::JsonObject::Text(json), cluster)
    }

    /// Processes an object in JSON like a source. Returns false if it is rejected.
    fn process(&mut self, id: ClusterId, kind: ObjectKind, json: &[u8]) -> bool {
        match self.convert(id, kind, json) {
            Converted::Object { object, .. } => self.apply(id, Update::Apply(object)),
            Converted::NotExported(key, _) | Converted::Ignored(key) => self.apply(id, Update::Delete(kind, key)),
            Converted::Malformed { .. } => return false,
        }
        true
    }

    fn answer(&mut self, view: View, query: &TestQuery) -> Vec<u8> {
        self.server.exchange(view, query.transport, &query.to_vec()).expect("an answer").0
    }
}

/// Returns names of other clusters' services, of static records, and names that do not exist.
fn queried_names() -> Vec<String> {
    let mut names: Vec<String> = [
        "@",
        "shop",
        "web.shop",
        "inner.shop",
        "db.shop",
        "none.shop",
        "none.nowhere",
        "nowhere",
        "www",
        "_dmarc",
        "ns1",
        "static.shop",
        "a.wild",
        "b.a.wild",
        "wild",
        "kube-system",
        "kubernetes.default",
        "cluster-1.web.shop",
        "_http._tcp.web.shop",
        "_dns._udp.web.shop",
        "_sql._tcp.db.shop",
        "_hostile._tcp.web.shop",
        "_tcp.web.shop",
        "db-0.good-1.db.shop",
        "db-0.good-2.db.shop",
        "db-0.hostile.db.shop",
        "hostile-pod.good-1.db.shop",
    ]
    .map(str::to_owned)
    .into();
    for service in ["web.shop", "inner.shop", "db.shop"] {
        names.extend(["good-1", "good-2", "hostile"].map(|cluster| format!("{cluster}.{service}")));
    }
    names
}

fn queries() -> Vec<TestQuery> {
    let types = [1, 28, 33, 16, 2, 6, 5, 65, 255];
    let mut queries = Vec::new();
    for name in queried_names() {
        let name = if name == "@" { ZONE.to_owned() } else { format!("{name}.{ZONE}") };
        for rtype in types {
            queries.push(TestQuery::new(&name, rtype).edns(1232));
            queries.push(TestQuery::new(&name, rtype).tcp());
        }
    }
    queries
}

fn views() -> [View; 4] {
    [View::External, View::Internal(ClusterId(0)), View::Internal(ClusterId(1)), View::Internal(HOSTILE)]
}

/// Compares all answers of both federations. Both have received the same queries before, so random choices
/// are the same, too.
fn compare_answers(untouched: &mut HostileFederation, attacked: &mut HostileFederation) -> Result<(), String> {
    compare_some_answers(untouched, attacked, |_| true)
}

/// Compares the answers to the queries that `is_compared` selects.
fn compare_some_answers(
    untouched: &mut HostileFederation,
    attacked: &mut HostileFederation,
    is_compared: impl Fn(&TestQuery) -> bool,
) -> Result<(), String> {
    for query in queries().into_iter().filter(is_compared) {
        for view in views() {
            let before = untouched.answer(view, &query);
            let after = attacked.answer(view, &query);
            if before != after {
                let text = |octets: &[u8]| Message::from_vec(octets).map(|m| m.to_string()).unwrap_or_default();
                return Err(format!("{query:?} as {view:?}:\n{}\n\n{}", text(&before), text(&after)));
            }
        }
    }
    Ok(())
}

/// Checks the answers for names of the hostile cluster. They must not contain unusable addresses, and
/// special-purpose addresses only where they are declared.
fn check_own_answers(federation: &mut HostileFederation, names: &[String]) -> Result<(), String> {
    for name in names {
        for prefix in ["", "hostile.", "_http._tcp.", "pod.hostile."] {
            let wire = format!("{prefix}{name}.{OWN_NAMESPACE}.{ZONE}");
            for (view, rtype) in views().into_iter().flat_map(|view| [1, 28, 33].map(|rtype| (view, rtype))) {
                let query = TestQuery::new(&wire, rtype).tcp();
                if wire.split('.').any(|label| label.len() > 63) || wire.len() > 250 {
                    continue;
                }
                let octets = federation.answer(view, &query);
                let message = Message::from_vec(&octets).map_err(|error| format!("{wire}: {error}"))?;
                for record in message.answers.iter().chain(&message.additionals) {
                    check_record(view, record).map_err(|error| format!("{wire} as {view:?}: {error}"))?;
                }
            }
        }
    }
    Ok(())
}

fn check_record(view: View, record: &Record) -> Result<(), String> {
    let address = match &record.data {
        RData::A(a) => IpAddr::V4(a.0),
        RData::AAAA(a) => IpAddr::V6(a.0),
        _ => return Ok(()),
    };
    let is_unusable = match address {
        IpAddr::V4(a) => {
            a.is_unspecified() || a.is_loopback() || a.is_link_local() || a.is_multicast() || a.is_broadcast()
        }
        IpAddr::V6(a) => {
            let link_local = a.segments()[0] & 0xFFC0 == 0xFE80;
            a.is_unspecified() || a.is_loopback() || a.is_multicast() || link_local || a.to_ipv4_mapped().is_some()
        }
    };
    let declared = "10.77.0.0/16".parse::<ipnet::IpNet>().expect("a CIDR").contains(&address);
    let is_undeclared = signpost_core::location::is_special_purpose(address) && !declared;
    // Clients of the hostile cluster may get its internal addresses.
    if is_unusable || is_undeclared && view != View::Internal(HOSTILE) {
        Err(format!("unexpected address {address}"))
    } else {
        Ok(())
    }
}

#[test]
fn answers_for_other_names_never_change() {
    let mut untouched = HostileFederation::new();
    let mut attacked = HostileFederation::new();
    let mut count = 0;
    for kind in KINDS {
        for (i, namespace) in NAMESPACES.iter().enumerate() {
            for (j, name) in NAMES.iter().enumerate() {
                for variant in 0..8 {
                    let address = ADDRESSES[(i + 3 * j + 5 * variant) % ADDRESSES.len()];
                    let object = hostile_object(kind, namespace, name, address, variant).to_string();
                    attacked.process(HOSTILE, kind, object.as_bytes());
                    // Truncated JSON.
                    attacked.process(HOSTILE, kind, &object.as_bytes()[..object.len() / 2]);
                    count += 1;
                }
                // The valid object is the last one, so that it stays.
                attacked.process(
                    HOSTILE,
                    kind,
                    hostile_object(kind, namespace, name, "8.8.8.8", 0).to_string().as_bytes(),
                );
            }
        }
    }
    assert!(count > 3_000);
    compare_answers(&mut untouched, &mut attacked).unwrap_or_else(|difference| panic!("{difference}"));
    check_own_answers(&mut attacked, &NAMES.map(str::to_owned)).unwrap_or_else(|error| panic!("{error}"));

    // JSON that is not an object, and text that is not JSON.
    for text in ["", "null", "[]", "{}", "{\"metadata\": null}", "{\"metadata\": {\"name\": 5}}", "\u{0}", "{\"a\":"] {
        for kind in KINDS {
            attacked.process(HOSTILE, kind, text.as_bytes());
        }
    }
    compare_answers(&mut untouched, &mut attacked).unwrap_or_else(|difference| panic!("{difference}"));

    // Deletions of all names, including those of other clusters' services, and an empty list.
    for kind in KINDS {
        for (namespace, name) in NAMESPACES.iter().flat_map(|namespace| NAMES.map(|name| (*namespace, name))) {
            let key = signpost_core::index::ObjectKey { namespace: namespace.into(), name: name.into() };
            attacked.apply(HOSTILE, Update::Delete(kind, key));
        }
        attacked.apply(HOSTILE, Update::Reset { kind, objects: vec![], keep: vec![] });
    }
    compare_answers(&mut untouched, &mut attacked).unwrap_or_else(|difference| panic!("{difference}"));
}

/// Objects above the limit are refused and counted. Existing objects can still change.
#[test]
fn objects_above_the_limit_are_refused() {
    let mut untouched = HostileFederation::new();
    let mut attacked = HostileFederation::new();
    for n in 0..2 * MAX_OBJECTS {
        let name = format!("svc-{n}");
        assert!(attacked.process(
            HOSTILE,
            ObjectKind::Service,
            hostile_object(ObjectKind::Service, OWN_NAMESPACE, &name, "104.9.9.9", 0).to_string().as_bytes()
        ));
    }
    assert_eq!(attacked.refused, MAX_OBJECTS as usize);
    assert_eq!(attacked.index.counts(HOSTILE).0, MAX_OBJECTS as usize);
    let changed = hostile_object(ObjectKind::Service, OWN_NAMESPACE, "svc-1", "104.9.9.8", 0).to_string();
    assert!(attacked.process(HOSTILE, ObjectKind::Service, changed.as_bytes()));
    assert_eq!(attacked.refused, MAX_OBJECTS as usize);
    compare_answers(&mut untouched, &mut attacked).unwrap_or_else(|difference| panic!("{difference}"));
    let message = attacked.server.query(View::External, &format!("svc-1.{OWN_NAMESPACE}.{ZONE}"), RecordType::A);
    assert_eq!(message.answers.len(), 1);
}

/// Compares the time for large objects with that for ordinary ones in the same process.
#[test]
fn large_objects_do_not_delay_the_updates_of_other_clusters() {
    let mut untouched = HostileFederation::new();
    let mut attacked = HostileFederation::new();
    let ports: Vec<Value> = (1..=16_000).map(|n| json!({"name": format!("p{n}"), "port": n})).collect();
    let service = |name: &str, cluster_ip: &str| {
        json!({
            "metadata": {"name": name, "namespace": OWN_NAMESPACE},
            "spec": {"type": "LoadBalancer", "clusterIP": cluster_ip, "ports": ports},
            "status": {"loadBalancer": {"ingress": [{"ip": "104.9.9.9"}]}},
        })
    };
    let endpoints: Vec<Value> = (0..1_000)
        .map(|n| json!({"addresses": [format!("10.77.{}.{}", n / 250, n % 250 + 1)], "conditions": {"ready": true}}))
        .collect();
    let slice = json!({
        "metadata": {"name": "pods-1", "namespace": OWN_NAMESPACE, "labels": {"kubernetes.io/service-name": "pods"}},
        "addressType": "IPv4", "endpoints": endpoints, "ports": ports,
    });
    let large = [
        (ObjectKind::Service, service("ports", "10.2.0.1")),
        (ObjectKind::Service, service("pods", "None")),
        (ObjectKind::EndpointSlice, slice),
    ];
    for (kind, object) in large {
        let converted = attacked.convert(HOSTILE, kind, object.to_string().as_bytes());
        let Converted::Object { object, omitted } = converted else { panic!("{converted:?}") };
        let reports_limit = |problem: &Reason| {
            problem.category() == Category::Limit && problem.to_string().ends_with("the first 100 are used")
        };
        assert!(omitted.iter().any(reports_limit), "{omitted:?}");
        let start = Instant::now();
        attacked.apply(HOSTILE, Update::Apply(object));
        let duration = start.elapsed();

        let start = Instant::now();
        for n in 0..1_000 {
            let mut ordinary = correct_objects(0).swap_remove(0).1;
            ordinary["status"]["loadBalancer"]["ingress"][0]["ip"] = json!(format!("104.0.0.{}", n % 2 + 1));
            assert!(attacked.process(ClusterId(0), ObjectKind::Service, ordinary.to_string().as_bytes()));
        }
        let ordinary = start.elapsed();
        assert!(duration < ordinary, "one {} takes {duration:?}, 1,000 ordinary ones {ordinary:?}", kind.name());
    }
    // Both clusters have the same address again.
    for federation in [&mut untouched, &mut attacked] {
        let (kind, object) = correct_objects(0).swap_remove(0);
        assert!(federation.process(ClusterId(0), kind, object.to_string().as_bytes()));
    }
    compare_answers(&mut untouched, &mut attacked).unwrap_or_else(|difference| panic!("{difference}"));
}

/// Returns JSON values of various types for the fields of an object.
fn values() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "\\PC{0,20}".prop_map(Value::from),
        prop::sample::select(&ADDRESSES[..]).prop_map(Value::from),
        prop::sample::select(&NAMES[..]).prop_map(Value::from),
        prop::collection::vec(prop::sample::select(&ADDRESSES[..]).prop_map(Value::from), 0..4).prop_map(Value::from),
    ]
}

proptest! {
    #![proptest_config(Cases { cases: 12, ..Cases::default() })]

    #[test]
    fn random_objects_do_not_change_other_answers(
        objects in prop::collection::vec(
            (any::<bool>(), 0..NAMESPACES.len(), 0..NAMES.len(), 0..ADDRESSES.len(), 0..8usize, 0..14usize, values()),
            1..60,
        ),
    ) {
        let mut untouched = HostileFederation::new();
        let mut attacked = HostileFederation::new();
        for (is_service, namespace, name, address, variant, field, value) in objects {
            let kind = if is_service { ObjectKind::Service } else { ObjectKind::EndpointSlice };
            let mut object = hostile_object(kind, NAMESPACES[namespace], NAMES[name], ADDRESSES[address], variant);
            const FIELDS: [&str; 14] = [
                "/metadata/name", "/metadata/namespace", "/metadata/labels", "/metadata/annotations", "/spec/type",
                "/spec/clusterIP", "/spec/clusterIPs", "/spec/ports", "/status/loadBalancer/ingress", "/addressType",
                "/endpoints", "/endpoints/0/addresses", "/endpoints/0/hostname", "/ports",
            ];
            if let Some(target) = object.pointer_mut(FIELDS[field]) {
                *target = value;
            }
            attacked.process(HOSTILE, kind, object.to_string().as_bytes());
        }
        if let Err(difference) = compare_answers(&mut untouched, &mut attacked) {
            prop_assert!(false, "{}", difference);
        }
        if let Err(error) = check_own_answers(&mut attacked, &NAMES.map(str::to_owned)) {
            prop_assert!(false, "{}", error);
        }
    }
}
