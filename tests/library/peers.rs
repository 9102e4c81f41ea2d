//! Streams between a sender and a reader, without sockets and with simulated time.

mod autoscalers;
mod budget;
mod sender;

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::FutureExt;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::{Value, json};
use signpost::daemon::LoadedConfig;
use signpost::peering::{SourceProgress, StreamEnd, Subscription};
use signpost::source::peer::StreamDecoder;
use signpost::source::peer::format::{pack, unpack};
use signpost::source::status::{ErrorReason, KindProgress, SourceStatus};
use signpost::source::{Feed, SharedClusterId, convert, raw};
use signpost_core::control::{Control, Environment, Event};
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::model::health::Ballot;
use signpost_core::model::{ClusterId, FederatedService, Moment};
use signpost_core::settings::Config;
use signpost_core::table::Publisher;
use signpost_testkit::application;

use self::sender::LocalSender;

const OWN: ClusterId = ClusterId(0);
const START: Moment = Moment(Duration::ZERO);

static LOADED: LazyLock<LoadedConfig> = LazyLock::new(|| load("export: annotated"));

/// Versions of the objects of an application, in the syntax of [`application::Changes`].
const VERSIONS: &str = "
- {namespace: {}, gateway: {}, route: {}, ingress: {}, service: {}, slice: {}, loadBalancer/lb: {}, slice/lb: {}, service/b: {}, slice/b: {}}
- service: {metadata: {annotations: {signpost.dev/export: 'true', signpost.dev/min-ready: '2'}}, spec: {clusterIP: 10.0.0.1}}
  loadBalancer/lb: {metadata: {annotations: {signpost.dev/export: 'true', signpost.dev/ttl: '9', signpost.dev/probe: http}}}
  slice: {endpoints: [{addresses: [10.1.0.1]}, {addresses: [10.1.0.2], hostname: two}]}
  route: {spec: {rules: {backendRefs: [{name: web, port: 80}, {name: b, port: 80, weight: 9}]}}}
- service: {metadata: {annotations: {signpost.dev/export: 'true'}}, spec: {clusterIP: None}}
  loadBalancer/lb: {metadata: {annotations: {signpost.dev/hostname: lb.$HOST}}, spec: {ports: {appProtocol: https}}}
  slice: {endpoints: {conditions: {ready: false}}}
  route: {spec: {rules: {backendRefs: {name: b}}}}
- {service: {spec: {clusterIP: None}}, slice: {ports: {name: other}}, loadBalancer/lb: {status: null}, gateway: {status: {addresses: []}}}
- {service: {spec: {selector: null}}, slice: {endpoints: {conditions: {serving: false}}}, loadBalancer/lb: {spec: {selector: null}}}
- {service: {spec: {ports: [{name: http, port: 80}, {name: other, port: 81}]}}, slice/lb: {endpoints: []}, ingress: {status: null}}
- service/b: {metadata: {annotations: {signpost.dev/hostname: b.$HOST}}, spec: {clusterIP: None}}
  slice/b: {metadata: {labels: {kubernetes.io/service-name: web}}}
  gateway: {spec: {addresses: [{type: Hostname, value: b}]}}
- service/b: {metadata: {labels: {gateway.networking.k8s.io/gateway-name: web}}}
  gateway: {spec: {listeners: {allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {a: b}}}}}}}
  namespace: {metadata: {labels: {a: b}}}
- {other: {kind: ServiceExport}, other/b: {kind: ServiceImport, spec: {ips: [10.9.0.1], ports: [{port: 80}]}}}
- other:
    kind: HorizontalPodAutoscaler
    spec: {scaleTargetRef: {name: web}, maxReplicas: 9}
    status: {currentReplicas: 2, currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageUtilization: 40}}}]}
- other: {kind: ServiceLoad, spec: {load: 0.9}}
  other/b: {kind: ConfigMap, metadata: {namespace: signpost}, data: {action: drain, service: shop/b, from: '2026-01-01T00:00:00Z', over: 1m}}
";

/// All versions of the objects of the application `shop`.
static POOL: LazyLock<Vec<Object>> = LazyLock::new(|| {
    let mut pool = Vec::new();
    for changes in serde_saphyr::from_str::<Vec<application::Changes>>(VERSIONS).unwrap() {
        let new = objects("shop", changes.into()).into_iter().filter(|object| !pool.contains(object));
        pool.extend(Vec::from_iter(new));
    }
    pool
});

/// Returns a configuration with one cluster, which has these further keys.
fn load(keys: &str) -> LoadedConfig {
    let zones = "[{name: example.com, schema: hosts, claims: [{suffix: example.com, namespaces: all}]}, \
                 {name: example.net}, {name: clusterset.local, schema: mcs}]";
    let file = tempfile::NamedTempFile::new().unwrap();
    let text =
        format!("zones: {zones}\nhealth: {{quorum: majority}}\nclusters: [{{name: a, inCluster: true, {keys}}}]");
    std::fs::write(&file, text).unwrap();
    LoadedConfig::load(file.path()).unwrap_or_else(|error| panic!("{error}"))
}

fn objects(name: &str, changes: Value) -> Vec<Object> {
    let convert = |object: Value| {
        let kind = ObjectKind::ALL.into_iter().find(|kind| object["kind"] == kind.name()).unwrap();
        match convert::from_json(kind, raw::JsonObject::Parsed(&object), LOADED.config.cluster(OWN)) {
            convert::Converted::Object { object, omitted } if omitted.is_empty() => object,
            other => panic!("{object}: {other:?}"),
        }
    };
    application::objects(name, "104.16.1.1", changes.as_object().unwrap()).into_iter().map(convert).collect()
}

pub fn new_control(config: &Arc<Config>, zones: &[ZoneData]) -> Control {
    Control::new(Publisher::new(config.clone(), zones, 1).0, Environment::default())
}

fn new_sender(objects: Vec<Object>) -> (LocalSender, Subscription) {
    let sender = LocalSender::new(new_control(&LOADED.config, &LOADED.zones), OWN, objects);
    let stream = sender.copy.subscribe().unwrap();
    (sender, stream)
}

/// Returns a feed whose queue is not used.
fn new_feed(config: &Config, id: ClusterId) -> Feed {
    Feed {
        cluster: SharedClusterId::new(id),
        config: Arc::new(config.cluster(id).clone()),
        updates: tokio::sync::mpsc::channel(1).0,
        status: Arc::new(SourceStatus::new(Instant::now())),
        relist: Arc::default(),
        discovered: Arc::default(),
        stop: Default::default(),
        limits: Arc::new(config.limits.clone()),
    }
}

/// Returns the lines of the next block; `None` if none is ready. Heartbeats are skipped.
fn next_block(stream: &mut Subscription) -> Option<Result<String, StreamEnd>> {
    static RUNTIME: LazyLock<tokio::runtime::Runtime> =
        LazyLock::new(|| tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap());
    let _timers = RUNTIME.enter();
    let block = stream.next_block().now_or_never()?;
    match block.map(|block| String::from_utf8(unpack(&mut block.into()).unwrap().unwrap()).unwrap()) {
        Ok(text) if text.starts_with(r#"{"heartbeat""#) => next_block(stream),
        result => Some(result),
    }
}

fn read_all(stream: &mut Subscription) -> String {
    std::iter::from_fn(|| next_block(stream)).map(Result::unwrap).collect()
}

fn decode(decoder: &mut StreamDecoder<'_>, lines: &str) -> Vec<Update> {
    let mut updates = Vec::new();
    decoder.decode(lines.as_bytes(), &mut updates).unwrap();
    updates
}

fn listed_objects(updates: Vec<Update>) -> Vec<Object> {
    let objects = |update| if let Update::Reset { objects, .. } = update { objects } else { panic!("{update:?}") };
    updates.into_iter().flat_map(objects).collect()
}

/// Returns the objects that a reader gets at the time `now` from a sender with these `objects`.
pub fn pass_through(sender: Control, id: ClusterId, objects: Vec<Object>, now: Moment) -> Vec<Object> {
    let feed = new_feed(sender.config(), id);
    let mut sender = LocalSender::new(sender, id, objects);
    sender.apply(now, None);
    let updates = decode(&mut StreamDecoder::new(&feed), &read_all(&mut sender.copy.subscribe().unwrap()));
    assert_eq!(feed.status.conditions().invalid().next(), None);
    listed_objects(updates)
}

/// Returns everything from which the answers are compiled.
fn names(control: &Control) -> impl PartialEq + std::fmt::Debug + use<> {
    let mut services: Vec<FederatedService> = control.services();
    services.iter_mut().for_each(|service| service.backends.retain(|backend| backend.is_exported_anywhere()));
    services.retain(|own| own.key.as_host().is_some() || !own.backends.is_empty() || !own.imports.is_empty());
    (services, control.directives().digest(OWN))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(48) })]

    #[test]
    fn a_reader_has_the_names_of_the_sender_after_each_change(steps in vec((0..20, any::<Index>()), 60)) {
        check_changes(steps);
    }

    #[test]
    fn no_values_in_a_stream_break_the_reader(mutations in vec(any::<[Index; 3]>(), 40)) {
        check_mutations(mutations);
    }

    #[test]
    fn no_damaged_block_breaks_the_reader(damage in vec(any::<(Index, u8)>(), 1..4)) {
        let mut octets = Vec::from_iter(pack(vec![ALL_LINES.clone().into()]).flatten());
        damage.into_iter().for_each(|(at, octet)| *at.get_mut(&mut octets) = octet);
        if let Ok(Some(lines)) = unpack(&mut octets[..].into()) {
            let _ = StreamDecoder::new(&new_feed(&LOADED.config, OWN)).decode(&lines, &mut Vec::new());
        }
    }
}

/// Each step changes or deletes an object, lets time pass, or cuts or restores the link.
fn check_changes(steps: Vec<(i32, Index)>) {
    let (mut sender, stream) = new_sender(objects("shop", json!({})));
    let feed = new_feed(&LOADED.config, OWN);
    let mut reader = new_control(&LOADED.config, &LOADED.zones);
    let mut decoder = StreamDecoder::new(&feed);
    let mut stream = Some(stream);
    let mut now = START;
    reader.set_objects(OWN, listed_objects(decode(&mut decoder, &read_all(stream.as_mut().unwrap()))));
    for (step, pick) in steps {
        let object = pick.get(&POOL);
        // The grace period for lost addresses depends on what each instance has seen, also with a kubeconfig.
        let has_addresses =
            matches!(object.kind(), ObjectKind::Gateway | ObjectKind::Ingress) || &*object.key().name == "lb";
        match (step, &stream) {
            (0, Some(_)) => stream = None,
            (0..=3, None) => {
                decoder.start_stream();
                stream = Some(sender.copy.subscribe().unwrap());
            }
            (1..=3, Some(_)) => {
                now = now + Duration::from_secs(if step == 1 { 301 } else { 20 });
                sender.apply(now, None);
            }
            (_, None) if has_addresses => {}
            (4..=6, _) => sender.apply(now, Some(Update::Delete(object.kind(), object.key()))),
            _ => sender.apply(now, Some(Update::Apply(object.clone()))),
        }
        let Some(stream) = &mut stream else { continue };
        for update in decode(&mut decoder, &read_all(stream)) {
            reader.handle(now, Event::ClusterUpdate(OWN, update));
        }
        reader.handle(now, Event::Timeout);
        assert_eq!(names(&reader), names(&sender.control), "after the step {step:?} with {object:?}");
    }
}

fn ballot(instance: &str) -> Update {
    Update::Apply(Object::Ballot(Ballot { instance: instance.into(), ..Ballot::default() }))
}

/// Stream with each version of each object, a deletion and a ballot.
static ALL_LINES: LazyLock<String> = LazyLock::new(|| {
    let (mut sender, mut stream) = new_sender(Vec::new());
    let last = [Update::Delete(POOL[0].kind(), POOL[0].key()), ballot("r1")];
    POOL.iter().cloned().map(Update::Apply).chain(last).for_each(|update| sender.apply(START, Some(update)));
    // Autoscalers follow in the next batch.
    sender.apply(START + signpost_core::load::STEP_INTERVAL, None);
    read_all(&mut stream) + "{\"heartbeat\":{\"contactAgeMs\":1}}\n"
});

/// Returns the JSON pointer and the value of everything in `value`.
fn parts(pointer: String, value: &Value) -> Vec<(String, Value)> {
    let fields = value.as_object().into_iter().flatten().map(|(key, value)| (key.replace('/', "~1"), value));
    let items = value.as_array().into_iter().flatten().enumerate().map(|(n, value)| (n.to_string(), value));
    let children = fields.chain(items).flat_map(|(key, value)| parts(format!("{pointer}/{key}"), value));
    children.chain([(pointer.clone(), value.clone())]).collect()
}

/// Each mutation replaces a value in a line by another one of its type, or by an extreme one. The results are compiled.
fn check_mutations(mutations: Vec<[Index; 3]>) {
    static LINES: LazyLock<Vec<Value>> =
        LazyLock::new(|| ALL_LINES.lines().map(|line| line.parse().unwrap()).collect());
    static VALUES: LazyLock<Vec<(String, Value)>> =
        LazyLock::new(|| LINES.iter().flat_map(|line| parts(String::new(), line)).collect());
    let extremes =
        json!([null, true, false, 0, 255, 65_535, u32::MAX, u64::MAX, "", "*", "::", "a".repeat(300), [], {}]);
    let feed = new_feed(&LOADED.config, OWN);
    let mut reader = new_control(&LOADED.config, &LOADED.zones);
    let mut decoder = StreamDecoder::new(&feed);
    let mut updates = decode(&mut decoder, &ALL_LINES);
    for (seconds, [line, part, replacement]) in (0..).zip(mutations) {
        let mut line = line.get(&LINES).clone();
        let (pointer, old) = part.get(&parts(String::new(), &line)).clone();
        let related =
            VALUES.iter().filter(|(other, new)| other.rsplit('/').next() == pointer.rsplit('/').next() && *new != old);
        let doubled = old.as_array().map(|items| Value::from([&items[..], items].concat()));
        let choices =
            Vec::from_iter(related.map(|(_, new)| new).take(20).chain(extremes.as_array().unwrap()).chain(&doubled));
        *line.pointer_mut(&pointer).unwrap() = Value::clone(replacement.get::<&Value>(&choices));
        let _ = decoder.decode(format!("{line}\n{{\"listed\":{{}}}}").as_bytes(), &mut updates);
        for event in updates.drain(..).map(|update| Event::ClusterUpdate(OWN, update)).chain([Event::Timeout]) {
            reader.handle(Moment(Duration::from_secs(seconds)), event);
        }
        reader.settle();
        reader.next_deadline();
    }
}

#[test]
fn only_changes_of_answers_are_sent_and_a_service_goes_before_its_route() {
    let (mut sender, mut stream) = new_sender(objects("shop", json!({"service/b": {}, "slice/b": {}})));
    let lists = read_all(&mut stream);
    assert!(lists.contains("shop/web") && !lists.contains("shop/b") && !lists.contains(application::POD), "{lists}");
    let mut change = |changes| {
        objects("shop", changes).into_iter().for_each(|object| sender.apply(START, Some(Update::Apply(object))));
        read_all(&mut stream)
    };
    assert_eq!(change(json!({"slice": {"endpoints": [{"addresses": ["10.1.0.1"]}, {"addresses": ["10.1.0.2"]}]}})), "");
    let lines = change(json!({"route": {"spec": {"rules": {"backendRefs": {"name": "b"}}}}}));
    let starts = Vec::from_iter(lines.lines().skip(1).filter_map(|line| line.split(',').next()));
    assert_eq!(
        starts,
        [r#"{"put":{"kind":"service""#, r#"{"put":{"kind":"httproute""#, r#"{"delete":{"kind":"service""#]
    );
}

#[test]
fn ballots_overtake_the_lists_and_repeat_no_votes() {
    let (mut sender, mut stream) = new_sender((0..100).flat_map(|n| objects(&format!("n{n}"), json!({}))).collect());
    // Nine instances are one more than both sides remember.
    let ballots = [1, 1, 2, 3, 4, 5, 6, 7, 8, 9, 2, 1].map(|n| ballot(&format!("r{n}")));
    ballots.iter().for_each(|ballot| sender.apply(START, Some(ballot.clone())));
    let lines = read_all(&mut stream);
    assert_eq!(lines.matches(r#""changes":{}"#).count(), 2);
    assert_eq!(decode(&mut StreamDecoder::new(&new_feed(&LOADED.config, OWN)), &lines)[..ballots.len()], ballots);
}

#[test]
fn a_slow_reader_loses_its_stream_and_delays_nobody() {
    let (mut sender, mut slow) = new_sender(objects("shop", json!({})));
    let mut fast = sender.copy.subscribe().unwrap();
    read_all(&mut slow);
    let namespaces = POOL.iter().filter(|object| object.kind() == ObjectKind::Namespace);
    for object in namespaces.cycle().skip(1).take(5_000) {
        sender.apply(START, Some(Update::Apply(object.clone())));
        assert_ne!(read_all(&mut fast), "");
    }
    assert_eq!(next_block(&mut slow), Some(Err(StreamEnd::SlowReader)));
}

#[test]
fn the_last_copy_has_the_lists_and_their_age_and_then_ends() {
    let (mut sender, mut stream) = new_sender(objects("shop", json!({})));
    let lists = read_all(&mut stream);
    assert!(sender.copy.last_copy().is_none(), "a working replica has a stream");

    // The last contact was at the start of a process that has run for a minute.
    let status = Arc::new(SourceStatus::new(Instant::now() - Duration::from_secs(60)));
    status.record_contact(START);
    let cluster = LOADED.config.cluster(OWN);
    let current = SourceProgress::read(cluster, &sender.status);
    let silent = SourceProgress::read(cluster, &status);
    sender.writer.publish(&mut sender.control, OWN, &status, silent.clone());
    sender.writer.publish(&mut sender.control, OWN, &status, current);
    sender.writer.publish(&mut sender.control, OWN, &status, silent.clone());

    assert!(sender.copy.subscribe().is_err());
    let (mut copy, age) = sender.copy.last_copy().unwrap();
    assert!(age >= Duration::from_secs(60), "{age:?}");
    assert_eq!(next_block(&mut copy), Some(Ok(lists)));
    assert_eq!(next_block(&mut copy), Some(Err(StreamEnd::Unavailable)));

    // A reload that excludes objects leaves an index that is not synced.
    sender.writer.publish(&mut new_control(&LOADED.config, &LOADED.zones), OWN, &status, silent);
    assert!(sender.copy.last_copy().is_none());
}

#[test]
fn an_invalid_object_keeps_its_last_valid_state() {
    let annotations = json!({"signpost.dev/hostname": "lb.$HOST", "signpost.dev/ttl": "9", "signpost.dev/weight": "7"});
    let all = objects("shop", json!({"loadBalancer/lb": {"metadata": {"annotations": annotations}}}));
    let lines = read_all(&mut new_sender(all).1);
    let many = json!(Vec::from_iter((0..101).map(|n| format!("104.16.2.{n}"))));
    for (valid, invalid, problem) in [
        (r#""ttl":9"#, r#""ttl":0"#, "ttl: "),
        (r#""weight":7"#, r#""weight":101"#, "weight: "),
        (r#""weight":7"#, r#""weight":"x""#, "service.overrides.weight: "),
        (r#""ingress":["104.16.1.1"]"#, r#""ingress":["127.0.0.1"]"#, "cannot be returned to clients"),
        (r#""ingress":["104.16.1.1"]"#, r#""ingress":["::ffff:10.0.0.1"]"#, "ingress: "),
        (r#""ingress":["104.16.1.1"]"#, &format!(r#""ingress":{many}"#), "more than 100 entries"),
        (r#""key":"shop/lb""#, r#""key":"bank/lb""#, "key: "),
        (r#""kind":"service","namespace":"shop""#, r#""kind":"service","namespace":"bank""#, "route: "),
    ] {
        let feed = new_feed(&LOADED.config, OWN);
        let updates = decode(&mut StreamDecoder::new(&feed), &lines.replace(valid, invalid));
        assert!(
            matches!(&updates[0], Update::Reset { objects, keep, .. } if (objects.len(), keep.len()) == (1, 1)),
            "{invalid}"
        );
        let note =
            feed.status.conditions().invalid().map(|(_, key, reason)| format!("{key} {reason}")).collect::<String>();
        assert!(note.starts_with("shop/lb is invalid: ") && note.contains(problem), "{note}");
    }
}

/// Returns the objects that a reader takes from the `put` line `line`, and its report about them.
fn read_put(line: &Value) -> (Vec<Update>, String) {
    let feed = new_feed(&LOADED.config, OWN);
    let cluster = ALL_LINES.lines().next().unwrap();
    let updates = decode(&mut StreamDecoder::new(&feed), &format!("{cluster}\n{line}\n"));
    let report = feed.status.conditions().invalid().map(|(_, _, reason)| reason.to_string()).collect();
    (updates, report)
}

/// Each case has a field of an object, a value that only a later version knows, and the part that changes with its new value.
/// A part without a new value leaves its list.
#[test]
fn a_value_of_a_later_version_affects_only_its_part_and_is_reported() {
    let later = json!("later");
    let null = Some(Value::Null);
    let missing = Some(json!("missing"));
    let binding = json!([{"scheme": "https", "port": 80, "alpn": 9}]);
    let unready = json!([{"name": "a", "protocol": "later", "number": 1}]);
    for (field, unknown, part, expected) in [
        ("/service/ports/0/protocol", &later, "/service/ports/0", None),
        ("/service/readiness/overall/unreadyPorts", &unready, "/service/readiness/overall/unreadyPorts/0", None),
        ("/service/clusterAddress", &json!({"later": 1}), "", Some(json!({"virtual": []}))),
        ("/service/gateway/kind", &later, "/service/gateway", null.clone()),
        ("/service/overrides/minReady", &json!({"later": 1}), "", null.clone()),
        ("/service/route/annotations/probe", &later, "", null.clone()),
        ("/service/bindings", &binding, "/service/bindings/0", None),
        ("/probe", &later, "", null.clone()),
        ("/slice/ports/0/protocol", &later, "/slice/ports/0", None),
        ("/import/ports/0/protocol", &later, "/import/ports/0", None),
        ("/route/rules/0/backends/0/port", &json!({"later": 1}), "", null.clone()),
        ("/route/ports", &json!([[1, "later"], [80, "http"]]), "/route/ports/0", None),
        ("/route/parents/0/gateway/kind", &later, "/route/parents/0", None),
        ("/route/parents/0/accepted", &later, "", missing.clone()),
        ("/route/parents/0/resolvedRefs", &later, "", missing.clone()),
        ("/route/annotations/probe", &later, "", null.clone()),
        ("/gateway/annotations/overrides/minReady", &later, "", null.clone()),
        ("/gateway/accepted", &later, "", missing.clone()),
        ("/gateway/programmed", &later, "", missing.clone()),
        ("/gateway/listeners/0/protocol", &later, "/gateway/listeners/0", None),
        ("/gateway/listeners/0/routeKinds/0", &later, "", None),
        ("/gateway/listeners/0/programmed", &later, "", missing.clone()),
    ] {
        let field = format!("/put/object{field}");
        let part = if part.is_empty() { field.clone() } else { format!("/put/object{part}") };
        let mut checked_lines = 0;
        for mut line in ALL_LINES.lines().map(|line| line.parse::<Value>().unwrap()) {
            let Some(value) = line.pointer_mut(&field) else { continue };
            *value = unknown.clone();
            let (updates, report) = read_put(&line);
            match (&expected, part.rsplit_once('/').unwrap()) {
                (Some(value), _) => *line.pointer_mut(&part).unwrap() = value.clone(),
                (None, (list, _first)) => drop(line.pointer_mut(list).unwrap().as_array_mut().unwrap().remove(0)),
            }
            // Some objects are not valid without the part, such as a Service with a binding for an omitted port.
            let (expected_updates, expected_report) = read_put(&line);
            if matches!(expected_updates[..], [Update::Apply(_)]) && expected_report.is_empty() {
                assert_eq!(updates, expected_updates, "{field}");
                assert!(report.contains("is unknown to this version of Signpost"), "{field}: {report}");
                checked_lines += 1;
            }
        }
        assert!(checked_lines > 0, "no object has {field}");
    }
}

#[test]
fn an_object_whose_nature_only_a_later_version_knows_keeps_its_last_valid_state() {
    for field in ["/put/object/service/exposure", "/put/object/directive/action"] {
        let mut lines = ALL_LINES.lines().map(|line| line.parse::<Value>().unwrap());
        let mut line = lines.find(|line| line.pointer(field).is_some()).unwrap();
        *line.pointer_mut(field).unwrap() = json!("later");
        let (updates, report) = read_put(&line);
        assert!(updates.is_empty() && report.contains("unknown variant `later`"), "{updates:?} {report}");
    }
}

#[test]
fn a_replica_without_a_valid_version_of_an_object_does_not_delete_it() {
    let (mut sender, _) = new_sender(Vec::new());
    let kind = POOL[0].kind();
    let key = POOL[0].key();
    let list = Update::Reset { kind, objects: Vec::new(), keep: vec![key.clone()] };
    sender.apply(START, Some(list.clone()));
    let feed = new_feed(&LOADED.config, OWN);
    let mut stream = sender.copy.subscribe().unwrap();
    let mut decoder = StreamDecoder::new(&feed);
    assert!(decode(&mut decoder, &read_all(&mut stream)).contains(&list));
    sender.apply(START, Some(Update::Delete(kind, key.clone())));
    assert_eq!(decode(&mut decoder, &read_all(&mut stream)), [Update::Delete(kind, key)]);
}

#[test]
fn the_reader_applies_its_own_namespaces_and_limits() {
    let lines = read_all(&mut new_sender((0..5).flat_map(|n| objects(&format!("n{n}"), json!({}))).collect()).1);
    let read = |config: &Config| listed_objects(decode(&mut StreamDecoder::new(&new_feed(config, OWN)), &lines));
    let keys = Vec::from_iter(read(&load("namespaces: [n1]").config).iter().map(|object| object.key().to_string()));
    assert_eq!(keys, ["n1/web", "n1/web", "n1/web", "n1"]);
    let mut config = Config::clone(&LOADED.config);
    config.limits.objects_per_cluster = 1;
    assert_eq!(read(&config).len(), 4 * signpost_core::index::LIST_FACTOR);
    assert!(unpack(&mut [0, 0, 0, 1, 1, 0, 0, 0][..].into()).unwrap_err().contains("exceeds the limit"));
}

#[test]
fn unknown_parts_are_ignored_and_a_foreign_or_incomplete_stream_changes_nothing() {
    let lines = read_all(&mut new_sender(objects("shop", json!({}))).1);
    let read = |lines: &str| {
        let mut updates = Vec::new();
        let result = StreamDecoder::new(&new_feed(&LOADED.config, OWN)).decode(lines.as_bytes(), &mut updates);
        (updates, result.err().map(|error| error.to_string()).unwrap_or_default())
    };
    let later = "{\"later\":1}\n{\"put\":{\"kind\":\"later\",\"key\":{\"namespace\":\"\",\"name\":\"a\"}}}\n";
    assert_eq!(read(&(lines.replace(r#""key":"#, r#""later":1,"key":"#) + later)), read(&lines));
    assert_eq!(read(&lines.replace("{\"listed\":{}}\n", "")), (Vec::new(), String::new()));
    let foreign = "it sends the cluster b, but its key belongs to a";
    assert_eq!(read(&lines.replace(r#""name":"a""#, r#""name":"b""#)), (Vec::new(), foreign.into()));
    let unnamed = "its stream is invalid: the first line does not name the cluster";
    assert_eq!(read(lines.split_once('\n').unwrap().1), (Vec::new(), unnamed.into()));
}

#[test]
fn a_failed_list_is_not_empty_for_a_new_reader() {
    let (mut sender, _) = new_sender(Vec::new());
    let kind = ObjectKind::Directive;
    sender.status.progress()[kind as usize] =
        KindProgress { error: Some(ErrorReason::Throttled), ..Default::default() };
    sender.apply(START, None);
    let updates = decode(
        &mut StreamDecoder::new(&new_feed(&LOADED.config, OWN)),
        &read_all(&mut sender.copy.subscribe().unwrap()),
    );
    assert!(!updates.is_empty() && updates.iter().all(|update| update.kind() != kind));
}

#[test]
fn a_missing_kind_is_sent_as_empty_only_after_a_second_list() {
    let (mut sender, _) = new_sender(Vec::new());
    let feed = new_feed(&LOADED.config, OWN);
    let kind = ObjectKind::ServiceImport;
    feed.status.set_inherited(kind, true);
    sender.status.set_missing(kind, true);
    let mut decoder = StreamDecoder::new(&feed);
    let mut stream = None;
    for lists in [0, 1] {
        sender.status.progress()[kind as usize].lists = lists;
        sender.apply(START, None);
        let lines = read_all(stream.get_or_insert_with(|| sender.copy.subscribe().unwrap()));
        assert_eq!(decode(&mut decoder, &lines).iter().any(|update| update.kind() == kind), lists == 1);
    }
}
