//! Candidate sets: incidents compile one name, and sharing changes no answer.

use std::num::NonZeroU8;

use super::failovers::sentences;
use super::*;
use crate::answer::{ServiceExplanation, explain_service};
use crate::dns::names::Name;
use crate::dns::wire::Question;
use crate::health::{Probe, ProbeState, ProbeUpdate, summarize_votes};
use crate::index::tests::hosts::{gateway, gateway_key, route};
use crate::ladder::NameState;
use crate::model::directive::{Directive, DirectiveAction};
use crate::model::health::{Ballot, Vote};
use crate::model::probe_spec::ProbeSpec;
use crate::model::{
    Condition, GatewayKind, GatewayListener, HTTP_PORT, HTTPS_PORT, ListenerProtocol, RequestSplit, Route, RouteBranch,
};
use crate::random::Random;
use crate::settings::{ClaimRule, HealthConfig, Namespaces, ProbeThresholds, QuorumConfig};
use crate::table::ClientAddress;

/// More names than one turn compiles.
const NAMES: usize = SERVICES_PER_TURN + 20;

/// Two clusters with one gateway each. Its Service is `ns/s0`, and the routes lead to `ns/s1` or `ns/s2`.
pub(super) struct Gateways {
    pub control: Control,
    /// False if each name has a profile of its own.
    shares: bool,
}

pub(super) fn name(number: usize) -> FederatedKey {
    format!("n{number}.z.example").parse().unwrap()
}

impl Gateways {
    pub fn new(names: usize, shares: bool, probe: Option<&str>, return_after: u64) -> Gateways {
        let mut config = Config::clone(control_with_zone(Schema::Hosts).0.config());
        config.clusters.iter_mut().for_each(|cluster| cluster.hosts = true);
        let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
        config.health = Some(HealthConfig { interval: None, timeout: None, thresholds, quorum: QuorumConfig::Local });
        let zone = &mut config.zones[0];
        let suffix = zone.name.clone();
        zone.claims = vec![ClaimRule { suffix, per_namespace: false, namespaces: Namespaces::All, clusters: None }];
        zone.probe = probe.map(|text| ProbeSpec::parse_for_route(text).unwrap());
        zone.return_after = Duration::from_secs(return_after);
        let zones = [ZoneData::minimal(&zone.name)];
        let control = Control::new(Publisher::new(Arc::new(config), &zones, 1).0, Environment::default());
        let mut all = Gateways { control, shares };
        for cluster in 0..2 {
            let routes = (0..names).map(|n| Object::Route(all.route(n))).collect();
            all.control.set_objects(ClusterId(cluster), routes);
            (0..3).for_each(|service| all.set_pods(cluster, service, true));
            all.set_address(cluster, [104, cluster as u8, 0, 1]);
        }
        all.control.settle();
        (0..2).for_each(|cluster| all.probe(cluster, None, ProbeState::Up));
        all.finish();
        all
    }

    pub fn route(&self, number: usize) -> Route {
        let mut route = route(&format!("r{number}"), 1, &[], GatewayKind::Gateway);
        route.rules[0].hosts.extend(name(number).as_host().cloned());
        route.rules[0].backends[0].service = format!("ns/s{}", 1 + number % 2).parse().unwrap();
        route.annotations.excluded_hosts.extend(name(number + 100_000).as_host().filter(|_| !self.shares).cloned());
        route
    }

    pub fn put(&mut self, cluster: u16, object: Object) {
        self.control.send(Event::ClusterUpdate(ClusterId(cluster), Update::Apply(object)));
    }

    pub fn set_pods(&mut self, cluster: u16, number: usize, ready: bool) {
        let Update::Reset { mut objects, .. } = slices(3, ready) else { panic!("the update is a list") };
        self.put(cluster, objects.remove(number));
        if let (1.., Object::Service(service)) = (number, service(&format!("s{number}"))) {
            self.put(cluster, Object::Service(Service { has_selector: true, exported: false, ..service }));
        }
    }

    fn set_address(&mut self, cluster: u16, address: [u8; 4]) {
        let Object::Service(mut own) = service("s0") else { panic!("not a Service") };
        (own.exposure, own.ingress, own.ports[0].number) = (Exposure::LoadBalancer, vec![address.into()], HTTPS_PORT);
        self.put(cluster, Object::Service(Service { has_selector: true, exported: false, ..own }));
        self.put(cluster, gateway(GatewayKind::Gateway, None, Some(&Ipv4Addr::from(address).to_string())));
    }

    /// Reports a result of the shared probe of a cluster, or of the own probe of `name`.
    pub fn probe(&mut self, cluster: u16, name: Option<FederatedKey>, state: ProbeState) {
        let cluster = self.control.cluster_name(ClusterId(cluster));
        let addresses = self.control.health().unwrap().addresses();
        let addresses = addresses.filter(|(address, _)| address.cluster == *cluster && address.service == name);
        let updates =
            addresses.flat_map(|(_, own)| own.probes.clone()).map(|probe| ProbeUpdate { probe, state, failure: None });
        self.control.send(Event::ProbeResults(updates.collect()));
    }

    pub fn drain(&mut self, cluster: u16, service: Option<FederatedKey>, is_drained: bool) {
        let key = ObjectKey { namespace: "ns".into(), name: format!("{service:?}").into() };
        let action = DirectiveAction::Drain { duration: Duration::ZERO };
        let until = (!is_drained).then_some(Timestamp::MIN);
        self.put(
            cluster,
            Object::Directive(
                key,
                Directive {
                    service,
                    action,
                    from: None,
                    until,
                    reason: "new\nrack".into(),
                    author: "alice".into(),
                    has_started: false,
                },
            ),
        );
    }

    pub fn finish(&mut self) {
        while self.control.next_deadline().is_some_and(|at| at <= self.control.now) {
            self.control.wait(0);
        }
        self.control.send(Event::Compile);
        while self.control.pending_work().is_some() {
            self.control.send(Event::Compile);
        }
    }

    /// Compiles one turn, and checks that all names then have these addresses.
    #[track_caller]
    fn expect_at_once(&mut self, expected: &[[u8; 4]]) {
        self.control.send(Event::Compile);
        for number in 0..self.control.publisher.name_count() {
            let addresses = query_addresses(self.control.publisher.reader(), View::External, &format!("n{number}"));
            assert_eq!(addresses, expected, "name {number}");
        }
    }

    pub fn change(&mut self, random: &mut Random) {
        let cluster = random.below(2) as u16;
        let number = random.below(4) as usize;
        let on = random.below(2) == 0;
        let state = if on { ProbeState::Up } else { ProbeState::Rejected };
        let mut route = self.route(number);
        match random.below(17) {
            0 | 1 => self.set_pods(cluster, number % 3, on),
            2 => self.set_address(cluster, [if number == 0 { 10 } else { 104 }, cluster as u8, 0, number as u8]),
            3 | 4 => self.probe(cluster, None, state),
            5 => self.probe(cluster, Some(name(number)), state),
            6 => self.drain(cluster, [None, None, Some(name(0)), "ns/s1".parse().ok()][number].clone(), on),
            7 => drop(self.control.wait(11)),
            8 => drop(self.control.reload(self.control.config().clone())),
            9..=11 => self.change_gateway(cluster, number, random),
            _ => {
                match random.below(9) {
                    0 => route.annotations.overrides.priority = Some(1),
                    1 => route.parents[0].accepted = Condition::Missing,
                    2 => route.annotations.probe = Some(if on { "tcp fall=5" } else { "http" }.into()),
                    3 => route.annotations.target.ips.push([104, 7, cluster as u8, 7].into()),
                    4 => route.parents.clear(),
                    5 | 6 => {
                        route.rules[0].backends.extend(self.route(number + 1).rules.remove(0).backends);
                        let weights = vec![(Some(0), 10), (Some(1), if on { 1 } else { 99 })];
                        let branches = vec![RouteBranch { matches: vec![random.below(2)], weights }];
                        route.rules[0].split = Some(Box::new(RequestSplit { branches, ..Default::default() }));
                    }
                    7 => {
                        (route.key.name, route.created_at) = (format!("equal{number}").into(), 2 * u64::from(on));
                        route.rules[0].backends = self.route(number + 1).rules.remove(0).backends;
                    }
                    _ => {}
                }
                self.put(cluster, Object::Route(route));
            }
        }
        self.finish();
    }

    /// Gives the Gateway a stale condition or a Service of the type ClusterIP, or adds a listener that competes with it.
    fn change_gateway(&mut self, cluster: u16, number: usize, random: &mut Random) {
        let change = random.below(4);
        let address = format!("104.{cluster}.0.{}", 1 + random.below(2));
        let kind = if change == 3 { GatewayKind::ListenerSet } else { GatewayKind::Gateway };
        let Object::Gateway(mut own) = gateway(kind, None, change.is_multiple_of(2).then_some(&*address)) else {
            panic!("not a Gateway")
        };
        match change {
            0 => own.programmed = Condition::False("NoResources".into()),
            1 => {
                let Object::Service(mut labelled) = service("s0") else { panic!("not a Service") };
                (labelled.exposure, labelled.ingress) = (Exposure::ClusterOnly, Vec::new());
                labelled.gateway = Some(gateway_key(kind).into());
                self.put(cluster, Object::Service(labelled));
                own.addresses.hostnames.push("s0.ns.svc.cluster.local".into());
            }
            _ => {
                let host = if number == 0 { "*.z.example".parse().unwrap() } else { name(number) };
                (own.key.name, own.listeners[0].host) = ("rival".into(), host.as_host().cloned());
            }
        }
        self.put(cluster, Object::Gateway(own));
    }

    /// Returns the candidates, the probes and the notes of a name.
    fn state(&self, number: usize) -> (Option<ServiceExplanation>, Vec<&Probe>, &[crate::model::Note]) {
        let key = name(number);
        let mut query = Question::new();
        let client = Ipv4Addr::LOCALHOST.into();
        query.read_name(Name::parse(&key.to_string()).unwrap().as_wire(), 0).unwrap();
        let explanation = self.control.publisher.reader().with(|table| {
            let context = table.full_client_context(View::External, ClientAddress::new(&client, false));
            explain_service(table, &query, table.zone_at(table.find_zone(&query).unwrap()), context)
        });
        let probes = self.control.probed_addresses(&key).into_iter().flat_map(|(_, state)| &state.probes);
        (explanation, probes.collect(), self.control.notes().get(&key))
    }
}

#[test]
fn each_incident_of_a_gateway_reaches_all_names_in_one_turn() {
    let a = [104, 0, 0, 1];
    let b = [104, 1, 0, 1];
    for probe in [None, Some("https")] {
        let mut all = Gateways::new(5 * SERVICES_PER_TURN, true, probe, 0);
        assert_eq!(all.control.publisher.sets().count(), 1);
        let expect = |all: &mut Gateways, expected: &[[u8; 4]]| {
            all.expect_at_once(expected);
            assert!(probe.is_some() || all.control.pending_work().is_none());
            all.finish();
        };
        all.probe(0, None, ProbeState::Rejected);
        expect(&mut all, &[b]);
        all.probe(0, None, ProbeState::Up);
        all.control.wait(10);
        expect(&mut all, &[a, b]);
        for (fails, expected) in [(true, &[a][..]), (false, &[a, b])] {
            all.drain(1, None, fails);
            expect(&mut all, expected);
        }
        for (fails, expected) in [(true, &[a][..]), (false, &[a, b])] {
            all.set_pods(1, 0, !fails);
            expect(&mut all, expected);
        }
        all.set_address(1, [104, 1, 0, 2]);
        expect(&mut all, &[a, [104, 1, 0, 2]]);
    }
}

#[test]
fn the_probes_of_all_names_start_after_that_of_their_gateway() {
    let mut all = Gateways::new(5 * SERVICES_PER_TURN, true, Some("https"), 0);
    // This probe is the last in the order of the host names.
    all.probe(1, Some(name(999)), ProbeState::Up);
    all.probe(0, Some(name(999)), ProbeState::Rejected);
    all.finish();
    let count = |name| query_addresses(all.control.publisher.reader(), View::External, name).len();
    assert_eq!((count("n999"), count("n998")), (1, 2));
}

#[test]
fn only_the_name_whose_rule_has_lost_its_pods_gives_way() {
    let mut all = Gateways::new(3, true, None, 0);
    // The second rule of the name 2 differs between the clusters.
    for (cluster, number, hash) in [(0, 0, 1), (1, 0, 1), (0, 2, 2), (1, 2, 3)] {
        let mut route = all.route(number);
        route.rules[0].backends.extend(all.route(1).rules.remove(0).backends);
        let branch = |hash, backend| RouteBranch { matches: vec![hash], weights: vec![(Some(backend), 1)] };
        let branches = vec![branch(RouteBranch::MATCH_ALL, 0), branch(hash, 1)];
        route.rules[0].split = Some(Box::new(RequestSplit { branches, ..Default::default() }));
        all.put(cluster, Object::Route(route));
    }
    for (has_pods, expected) in [(false, [1, 2]), (true, [2, 2])] {
        all.set_pods(0, 2, has_pods);
        all.finish();
        let count = |name| query_addresses(all.control.publisher.reader(), View::External, name).len();
        assert_eq!(["n0", "n2"].map(count), expected);
    }
    assert_eq!(all.control.publisher.sets().count(), 1);
}

/// Sets `Programmed: False` on the Gateways of both clusters, as one bad route of another team does.
fn break_conditions(all: &mut Gateways) {
    for cluster in 0..2 {
        let address = format!("104.{cluster}.0.1");
        let Object::Gateway(mut gateway) = gateway(GatewayKind::Gateway, None, Some(&address)) else {
            panic!("not a Gateway")
        };
        gateway.programmed = Condition::False("Invalid".into());
        all.put(cluster, Object::Gateway(gateway));
    }
    all.finish();
}

#[test]
fn a_request_that_succeeds_outranks_a_false_condition() {
    let a = [104, 0, 0, 1];
    let b = [104, 1, 0, 1];
    let mut all = Gateways::new(3, true, Some("https"), 0);
    for number in 0..2 {
        (0..2).for_each(|cluster| all.probe(cluster, Some(name(number)), ProbeState::Up));
    }
    break_conditions(&mut all);
    let expect = |all: &mut Gateways, number: usize, addresses: &[[u8; 4]], state| {
        all.finish();
        let table = &all.control.publisher;
        assert_eq!(query_addresses(table.reader(), View::External, &format!("n{number}")), addresses, "{number}");
        assert_eq!(table.name_state(&name(number)), Some(state), "{number}");
    };
    expect(&mut all, 0, &[a, b], NameState::Serving);
    expect(&mut all, 2, &[a, b], NameState::Down);

    // The first result counts, although no verdict changes.
    all.probe(0, Some(name(2)), ProbeState::Up);
    expect(&mut all, 2, &[a], NameState::FailedOver);
    all.probe(0, Some(name(0)), ProbeState::Rejected);
    expect(&mut all, 0, &[b], NameState::FailedOver);
    expect(&mut all, 1, &[a, b], NameState::Serving);
}

#[test]
fn a_tcp_probe_refutes_no_condition_and_the_vote_of_another_cluster_does() {
    let mut all = Gateways::new(1, true, None, 0);
    break_conditions(&mut all);
    assert_eq!(all.control.publisher.name_state(&name(0)), Some(NameState::Down));

    let mut all = Gateways::new(1, true, Some("https"), 0);
    let mut config = Config::clone(all.control.config());
    config.health.as_mut().unwrap().quorum = QuorumConfig::Majority;
    for cluster in &mut config.clusters {
        cluster.vote_namespace = Some(config.namespace.clone());
    }
    all.control.reload(Arc::new(config));
    break_conditions(&mut all);
    all.control.wait(1);
    assert_eq!(all.control.publisher.name_state(&name(0)), Some(NameState::Down));

    let addresses = all.control.health().unwrap().addresses().map(|(address, _)| address);
    let in_a = addresses.filter(|address| address.cluster.as_str() == "a");
    let (parts, _) = summarize_votes(in_a.map(|address| (address, Vote::Up)));
    all.put(1, Object::Ballot(Ballot { instance: "r0".into(), parts, ..Ballot::default() }));
    all.finish();
    all.expect_at_once(&[[104, 0, 0, 1]]);
    // Just after a start, this result is nothing new.
    assert_eq!(sentences(all.control.wait(1)), [""; 0]);
}

#[test]
fn missing_pods_count_beside_a_false_condition() {
    // The backend without pods has a minor rule, or the rule for all other requests.
    for (probe, main_backend) in [(None, 0), (None, 1), (Some("https"), 0), (Some("https"), 1)] {
        let mut all = Gateways::new(1, true, probe, 0);
        for cluster in 0..2 {
            let mut route = all.route(0);
            route.rules[0].backends.extend(all.route(1).rules.remove(0).backends);
            let branch = |hash, backend| RouteBranch { matches: vec![hash], weights: vec![(Some(backend), 1)] };
            let branches = vec![branch(RouteBranch::MATCH_ALL, main_backend), branch(1, 1 - main_backend)];
            route.rules[0].split = Some(Box::new(RequestSplit { branches, ..Default::default() }));
            all.put(cluster, Object::Route(route));
            all.finish();
            all.probe(cluster, Some(name(0)), ProbeState::Up);
        }
        break_conditions(&mut all);
        all.expect_at_once(&[[104, 0, 0, 1], [104, 1, 0, 1]]);
        all.set_pods(0, 2, false);
        all.finish();
        all.expect_at_once(&[[104, 1, 0, 1]]);
    }
}

#[test]
fn a_broken_port_counts_beside_a_false_condition() {
    let mut all = Gateways::new(1, true, Some("https"), 0);
    for cluster in 0..2 {
        let address = format!("104.{cluster}.0.1");
        let Object::Gateway(mut gateway) = gateway(GatewayKind::Gateway, None, Some(&address)) else {
            panic!("not a Gateway")
        };
        let https = gateway.listeners[0].clone();
        gateway.listeners.push(GatewayListener {
            name: "http".into(),
            port: HTTP_PORT,
            protocol: ListenerProtocol::Http,
            ..https
        });
        gateway.programmed = Condition::False("Invalid".into());
        if cluster == 0 {
            gateway.listeners[0].programmed = Condition::False("InvalidCertificateRef".into());
        }
        let Object::Service(mut service) = service("s0") else { panic!("not a Service") };
        service.ports.push(Port { number: HTTPS_PORT, ..service.ports[0].clone() });
        let ingress = vec![address.parse().unwrap()];
        all.put(
            cluster,
            Object::Service(Service { exposure: Exposure::LoadBalancer, ingress, exported: false, ..service }),
        );
        all.put(cluster, Object::Gateway(gateway));
        all.finish();
        all.probe(cluster, None, ProbeState::Up);
        all.probe(cluster, Some(name(0)), ProbeState::Up);
    }
    all.finish();
    all.expect_at_once(&[[104, 1, 0, 1]]);
}

#[test]
fn sharing_changes_no_answer_probe_or_note() {
    for seed in 0..8 {
        let start = |shares| Gateways::new(NAMES, shares, (seed % 2 == 0).then_some("https"), seed / 2 % 2 * 30);
        let mut shared = start(true);
        let mut single = start(false);
        let mut random = Random::new(seed);
        assert_eq!(single.control.publisher.sets().count(), NAMES);
        for step in 0..60 {
            shared.change(&mut random.clone());
            single.change(&mut random);
            for number in 0..8 {
                assert_eq!(shared.state(number), single.state(number), "seed {seed}, step {step}, name {number}");
            }
            let [one, other] = [&shared.control, &single.control];
            assert_eq!(one.health().unwrap().counts(), other.health().unwrap().counts(), "seed {seed}, step {step}");
            assert_eq!(one.served_names(), other.served_names(), "seed {seed}, step {step}");
        }
    }
}
