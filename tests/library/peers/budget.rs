//! Rules of `limits.memoryPerPeer`.

use signpost::source::peer::budget::{MemoryLedger, needs_new_lists, object_size, over_budget_reason};
use signpost::source::peer::format::StreamLine;
use signpost_core::control::RestoredCluster;
use signpost_core::index::ObjectKey;
use signpost_core::model::directive::{Directive, DirectiveAction};
use signpost_core::model::{Category, Label, Namespace};
use signpost_core::settings::{ClusterSource, Limits, PeerLink};

use super::*;

const BUDGET: usize = 1 << 20;
const MINUTE: Duration = Duration::from_secs(60);

/// State machine and ledger of a reader with a small budget, as the driver uses them.
struct Reader<'a> {
    feed: &'a Feed,
    decoder: StreamDecoder<'a>,
    control: Control,
    ledger: MemoryLedger,
    now: Moment,
}

fn config() -> Arc<Config> {
    let mut config = Config::clone(&LOADED.config);
    let link = PeerLink { address: "192.0.2.1:8057".to_owned(), keys: Vec::new(), identity: None };
    config.clusters[0].source = ClusterSource::Peer(Box::new(link));
    config.limits.memory_per_peer = BUDGET;
    Arc::new(config)
}

impl<'a> Reader<'a> {
    fn new(feed: &'a Feed) -> Reader<'a> {
        let control = new_control(&config(), &LOADED.zones);
        Reader { feed, decoder: StreamDecoder::new(feed), control, ledger: MemoryLedger::default(), now: START }
    }

    /// Reads the lists of a new stream from a sender with these `objects`.
    fn connect(&mut self, objects: Vec<Object>) -> (LocalSender, Subscription) {
        let (sender, mut stream) = new_sender(objects);
        self.decoder.start_stream();
        self.read(&mut stream);
        (sender, stream)
    }

    fn read(&mut self, stream: &mut Subscription) {
        for update in decode(&mut self.decoder, &read_all(stream)) {
            self.apply(update);
        }
    }

    fn apply(&mut self, update: Update) {
        self.ledger.apply(&mut self.control, OWN, update, &self.feed.status, self.now);
        assert!(self.ledger.total() <= BUDGET);
    }

    fn has(&self, object: &Object) -> bool {
        self.control.stores(OWN, object.kind(), &object.key())
    }

    fn reasons(&self) -> Vec<&str> {
        self.control.directives().directives(OWN).map(|(_, directive)| &*directive.reason).collect()
    }

    fn skipped(&self) -> u64 {
        self.feed.status.skipped(Category::Limit)
    }

    fn problem(&self) -> Option<String> {
        over_budget_reason(&self.feed.status, &self.feed.config, &self.feed.limits).map(|reason| reason.to_string())
    }
}

fn directive(number: usize, reason: &str) -> Object {
    let directive = Directive {
        service: Some("shop/none".parse().unwrap()),
        action: DirectiveAction::ForceUp,
        from: None,
        has_started: false,
        until: None,
        reason: reason.into(),
        author: "".into(),
    };
    Object::Directive(ObjectKey { namespace: "signpost".into(), name: format!("d{number:03}").into() }, directive)
}

/// Returns a directive of which the budget holds about 100.
fn large_directive(number: usize) -> Object {
    directive(number, &"a".repeat(4000))
}

fn deletion(object: &Object) -> Update {
    Update::Delete(object.kind(), object.key())
}

#[test]
fn the_largest_list_is_dropped_and_its_old_objects_stay() {
    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    reader.connect(vec![directive(0, "old")]);
    assert!(!needs_new_lists(&feed.status, MINUTE));

    // Each of the lists would fit alone.
    let applications = Vec::from_iter((0..30).flat_map(|n| objects(&format!("n{n}"), json!({}))));
    let directives = Vec::from_iter((1..=100).map(large_directive));
    reader.connect([&applications[..], &directives].concat());
    assert_eq!(reader.reasons(), ["old"]);
    for kind in [ObjectKind::Service, ObjectKind::HttpRoute, ObjectKind::Gateway, ObjectKind::Namespace] {
        assert_eq!(reader.control.index().count(OWN, kind), 30);
    }
    assert_eq!(reader.skipped(), 1);
    assert_eq!(reader.problem().unwrap(), "limits.memoryPerPeer (1Mi) is reached, directives are missing or outdated");
    assert!(!needs_new_lists(&feed.status, MINUTE / 2) && needs_new_lists(&feed.status, MINUTE));

    reader.connect([applications, vec![directive(1, "new")]].concat());
    assert_eq!((reader.reasons(), reader.problem()), (vec!["new"], None));
}

#[test]
fn a_peer_that_needs_most_of_its_budget_can_be_listed_again() {
    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    for count in [90, 91] {
        reader.connect((0..count).map(large_directive).collect());
        assert_eq!((reader.reasons().len(), reader.skipped()), (count, 0));
    }
    assert!(reader.ledger.total() > BUDGET * 3 / 4);
}

#[test]
fn a_change_without_room_is_ignored_while_other_changes_deletions_and_ballots_apply() {
    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    let (mut sender, mut stream) = reader.connect(vec![directive(0, "small")]);
    let mut send = |reader: &mut Reader<'_>, update| {
        sender.apply(START, Some(update));
        reader.read(&mut stream);
    };
    for number in 1..=150 {
        send(&mut reader, Update::Apply(large_directive(number)));
    }
    let stored = reader.reasons().len();
    assert!((90..120).contains(&stored), "{stored}");
    assert_eq!(reader.skipped(), 151 - stored as u64);

    // A stored object can still grow, because new ones leave a reserve.
    send(&mut reader, Update::Apply(large_directive(0)));
    assert_eq!(reader.reasons()[0].len(), 4000);
    send(&mut reader, ballot("r1"));
    assert_eq!(reader.control.health().unwrap().voters()[0].ballots, 1);

    for number in [0, 1, 2] {
        send(&mut reader, deletion(&large_directive(number)));
    }
    send(&mut reader, Update::Apply(large_directive(200)));
    assert!(!reader.has(&large_directive(1)) && reader.has(&large_directive(200)));
    // Only a list can bring the ignored objects.
    assert!(reader.problem().is_some());
    reader.connect(vec![large_directive(150)]);
    assert_eq!((reader.ledger.total(), reader.problem()), (object_size(&large_directive(150)), None));
}

/// Returns a Namespace of which the budget holds about 25.
fn large_namespace(number: usize) -> Object {
    let labels = (0..128).map(|label| (format!("label-{label}"), "a".repeat(50))).collect();
    Object::Namespace(Namespace { name: Label::parse(&format!("n{number:03}")).unwrap(), labels })
}

#[test]
fn objects_of_a_mass_deletion_need_room_until_it_is_confirmed() {
    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    let size = object_size(&large_namespace(0));
    reader.connect((0..20).map(large_namespace).collect());
    for number in 0..20 {
        reader.apply(deletion(&large_namespace(number)));
    }
    assert_eq!(reader.ledger.total(), 10 * size);

    // The first list confirms the deletions, and so makes room for the second one.
    reader.now = START + MINUTE;
    reader.connect((100..120).map(large_namespace).collect());
    assert!(reader.control.index().count(OWN, ObjectKind::Namespace) < 20 && reader.problem().is_some());
    reader.connect((100..120).map(large_namespace).collect());
    assert_eq!((reader.ledger.total(), reader.problem()), (20 * size, None));
}

#[test]
fn lost_addresses_still_count() {
    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    let mut gateway =
        objects("shop", json!({})).into_iter().find(|object| object.kind() == ObjectKind::Gateway).unwrap();
    reader.apply(Update::Apply(gateway.clone()));
    if let Object::Gateway(gateway) = &mut gateway {
        gateway.addresses.ips.clear();
    }
    reader.apply(Update::Apply(gateway.clone()));
    assert!(reader.ledger.total() > object_size(&gateway));
}

#[test]
fn host_names_count_with_the_addresses_of_their_gateway_whichever_arrives_first() {
    let find = |kind| objects("shop", json!({})).into_iter().find(|object| object.kind() == kind).unwrap();
    let (Object::Gateway(mut gateway), Object::Route(route)) = (find(ObjectKind::Gateway), find(ObjectKind::HttpRoute))
    else {
        panic!("the kinds have these variants");
    };
    let narrow = Object::Gateway(gateway.clone());
    gateway.addresses.ips = (1..=100).map(|last| [104, 16, 1, last].into()).collect();
    let wide = Object::Gateway(gateway);
    let routes = Vec::from_iter((0..100).map(|number| {
        let mut route = route.clone();
        route.key.name = format!("r{number}").into();
        Object::Route(route)
    }));

    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    for object in [&narrow].into_iter().chain(&routes) {
        reader.apply(Update::Apply(object.clone()));
    }
    let total = reader.ledger.total();
    assert_eq!(reader.skipped(), 0);
    reader.apply(Update::Apply(wide.clone()));
    assert_eq!((reader.skipped(), reader.ledger.total()), (1, total));

    let mut reader = Reader::new(&feed);
    for object in [&wide].into_iter().chain(&routes) {
        reader.apply(Update::Apply(object.clone()));
    }
    let stored = reader.control.index().count(OWN, ObjectKind::HttpRoute);
    assert!((10..40).contains(&stored), "{stored}");
    reader.apply(Update::Apply(narrow));
    assert!(reader.ledger.total() < total / 2);
}

#[test]
fn restored_objects_count_and_cannot_exceed_the_budget() {
    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    let mut objects = Vec::from_iter((0..50).map(large_namespace));
    let ignored = reader.ledger.admit_all(&mut objects, &config(), OWN, &feed.status);
    reader.control.handle(START, Event::Restored(OWN, RestoredCluster { objects, ..RestoredCluster::default() }));
    reader.ledger.reconcile(&reader.control, OWN, &feed.status);
    let stored = reader.control.index().count(OWN, ObjectKind::Namespace);
    assert_eq!((stored + ignored.len(), reader.ledger.total()), (50, stored * object_size(&large_namespace(0))));
    assert!(reader.problem().unwrap().contains("Namespaces"));

    reader.apply(Update::Apply(large_namespace(50)));
    assert!(reader.has(&large_namespace(0)) && !reader.has(&large_namespace(50)));
}

#[test]
fn a_line_that_is_too_expensive_to_decode_ends_the_stream_and_no_sender_writes_it() {
    let feed = new_feed(&config(), OWN);
    let mut reader = Reader::new(&feed);
    reader.connect(Vec::new());
    let key = directive(0, "").key();
    let line = json!({"put": {"kind": "directive", "key": key, "object": vec![json!({"a": 1}); 30_000]}});
    let error = reader.decoder.decode(line.to_string().as_bytes(), &mut Vec::new()).unwrap_err();
    assert_eq!(error.to_string(), "its stream is invalid: a line has too many values");
    let line = StreamLine::put(ObjectKind::Directive, key, Some(directive(0, &"{".repeat(30_000))));
    assert!(matches!(line, StreamLine::Put { object: None, .. }));
}

#[test]
fn the_default_budget_holds_the_documented_numbers_of_objects() {
    let annotations = json!({"signpost.dev/export": "true"});
    let application = objects("shop", json!({"loadBalancer": {"metadata": {"annotations": annotations}}}));
    let received = pass_through(new_control(&LOADED.config, &LOADED.zones), OWN, application, START);
    for (kind, count) in [(ObjectKind::Service, 35_000), (ObjectKind::HttpRoute, 30_000)] {
        let size = received.iter().filter(|object| object.kind() == kind).map(object_size).max().unwrap();
        assert!(count * size <= Limits::default().memory_per_peer / 16 * 15, "{kind:?} needs {size}");
    }
}
