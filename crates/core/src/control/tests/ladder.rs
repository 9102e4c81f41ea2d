//! Agreement of the answers, the states of names and the history, with maintenance pages, fences, both families and waits.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU8;

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;

use super::failovers::sentences;
use super::*;
use crate::health::{ProbeState, ProbeUpdate};
use crate::ladder::NameState;
use crate::model::directive::{Directive, DirectiveAction};
use crate::model::{Health, Label};
use crate::random::Random;
use crate::settings::{ClientRule, ClientSelector, HealthConfig, OrderEntry, ProbeThresholds, QuorumConfig};
use crate::table::Trouble;
use crate::test_support::encode_query;

const CLUSTERS: [&str; 4] = ["berlin", "dublin", "oregon", "sorry"];
const BERLIN: u8 = 0;
const DUBLIN: u8 = 1;
const OREGON: u8 = 2;
const PAGE: u8 = 3;

/// Address of a client, and the clusters of its order with their groups.
struct Clients {
    address: [u8; 4],
    order: &'static [(u8, u16)],
}

const WORLD: Clients = Clients { address: [127, 0, 0, 1], order: &[(BERLIN, 0), (DUBLIN, 1), (OREGON, 1), (PAGE, 2)] };
const FENCED: Clients = Clients { address: [192, 0, 2, 1], order: &[(DUBLIN, 0), (BERLIN, 1)] };

/// Returns the address of a cluster's load balancer. It ends with the number of the cluster.
fn address(cluster: u8, v4: bool) -> IpAddr {
    if v4 { [104, 16, 1, cluster].into() } else { [0x2606, 0x4700, 0, 0, 0, 0, 0, cluster.into()].into() }
}

fn cluster_of(ip: IpAddr) -> u8 {
    (0..=PAGE).find(|cluster| address(*cluster, ip.is_ipv4()) == ip).unwrap()
}

fn name(number: usize) -> FederatedKey {
    format!("ns/s{number}").parse().unwrap()
}

/// Three clusters with dual-stack load balancers, and a maintenance page.
struct Federation {
    control: Control,
    /// Whether each cluster has ready pods for `ns/s0`; `None`: it does not have the Service.
    pods: [Option<bool>; 3],
}

impl Federation {
    /// Starts without the lists of the clusters.
    fn unsynced(return_after: u64) -> Federation {
        let mut config = Config::clone(control_with_zone(Schema::Federation).0.config());
        config.clusters = CLUSTERS.map(ClusterConfig::named).into();
        config.clusters[3].source = ClusterSource::Addresses { ips: vec![address(PAGE, true)], hostnames: Vec::new() };
        let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
        config.health = Some(HealthConfig { interval: None, timeout: None, thresholds, quorum: QuorumConfig::Local });
        let entry = |&(cluster, group): &(u8, u16)| {
            (Label::parse(CLUSTERS[usize::from(cluster)]).unwrap(), OrderEntry { group, share: None })
        };
        let clients = ClientSelector { cidrs: vec!["192.0.2.0/24".parse().unwrap()], ..ClientSelector::default() };
        let zone = &mut config.zones[0];
        zone.order = Some(WORLD.order.iter().map(entry).collect());
        zone.clients = vec![ClientRule { clients, order: FENCED.order.iter().map(entry).collect() }];
        zone.return_after = Duration::from_secs(return_after);
        let zones = [ZoneData::minimal(&zone.name)];
        let control = Control::new(Publisher::new(Arc::new(config), &zones, 1).0, Environment::default());
        Federation { control, pods: [None; 3] }
    }

    /// Starts with the working Service `ns/s0` in all clusters.
    fn start(return_after: u64) -> Federation {
        let mut federation = Federation::unsynced(return_after);
        for cluster in 0..=PAGE {
            let objects = if cluster == PAGE { Vec::new() } else { objects(cluster, 0, true).into() };
            federation.control.set_objects(ClusterId(cluster.into()), objects);
        }
        federation.pods = [Some(true); 3];
        federation.control.settle();
        for cluster in 0..=PAGE {
            federation.probe(cluster, true, ProbeState::Up);
            federation.probe(cluster, false, ProbeState::Up);
        }
        federation.events();
        federation
    }

    fn set_pods(&mut self, cluster: u8, pods: Option<bool>) {
        let is_new = std::mem::replace(&mut self.pods[usize::from(cluster)], pods).is_none();
        self.set_pods_of(0, cluster, pods);
        // An address that no probe has reached yet would take the blame for the other family.
        if is_new {
            self.probe(cluster, true, ProbeState::Up);
            self.probe(cluster, false, ProbeState::Up);
        }
    }

    fn set_pods_of(&mut self, number: usize, cluster: u8, pods: Option<bool>) {
        for object in objects(cluster, number, pods == Some(true)) {
            let update =
                if pods.is_some() { Update::Apply(object) } else { Update::Delete(object.kind(), object.key()) };
            self.control.send(Event::ClusterUpdate(ClusterId(cluster.into()), update));
        }
        self.control.settle();
    }

    fn probe(&mut self, cluster: u8, v4: bool, state: ProbeState) {
        let probes = self.control.health().unwrap().addresses().flat_map(|(_, probed)| probed.probes.clone());
        let probes = probes.filter(|probe| probe.address == address(cluster, v4));
        let updates = probes.map(|probe| ProbeUpdate { probe, state, failure: None }).collect();
        self.control.send(Event::ProbeResults(updates));
        self.control.settle();
    }

    fn drain(&mut self, cluster: u8, is_drained: bool) {
        let key = ObjectKey { namespace: "ns".into(), name: "drain".into() };
        let directive = Directive {
            service: None,
            action: DirectiveAction::Drain { duration: Duration::ZERO },
            from: None,
            until: (!is_drained).then_some(Timestamp::MIN),
            reason: "".into(),
            author: "".into(),
            has_started: false,
        };
        self.control.apply_all(cluster.into(), Update::Apply(Object::Directive(key, directive)));
    }

    /// Returns the events since the last call.
    fn events(&mut self) -> Vec<String> {
        self.control.send(Event::Compile);
        sentences(self.control.wait(1))
    }

    fn query(&self, clients: &Clients, record_type: RecordType) -> Message {
        let mut buffer = encode_query("s0.ns.z.example", record_type, false);
        let length = buffer.len();
        buffer.resize(1232, 0);
        let policy = ViewRule::Fixed(View::External).into();
        let client = Client { address: clients.address.into(), policy, transport: Transport::Udp, keepalive: 0 };
        self.control.publisher.reader().with(|table| Responder::new(1).answer(table, client, &mut buffer, length));
        Message::from_vec(&buffer).unwrap()
    }

    fn answer(&self, clients: &Clients, record_type: RecordType) -> BTreeSet<IpAddr> {
        self.query(clients, record_type).answers.iter().filter_map(|record| record.data.ip_addr()).collect()
    }

    fn has_service(&self, cluster: u8) -> bool {
        cluster != PAGE && self.pods[usize::from(cluster)].is_some()
    }

    /// Reports whether requests to an address reach the application.
    fn works(&self, ip: IpAddr) -> bool {
        let mut probed = self.control.health().unwrap().addresses().map(|(_, probed)| probed);
        let is_dead = probed.any(|probed| probed.probes[0].address == ip && probed.health() != Health::Up);
        self.pods.get(usize::from(cluster_of(ip))) == Some(&Some(true)) && !is_dead
    }

    /// Returns the state of the name as these clients experience it, and the clusters that serve them.
    fn experience(&self, clients: &Clients) -> Option<(NameState, BTreeSet<u8>)> {
        let listed = Vec::from_iter(clients.order.iter().filter(|(cluster, _)| self.has_service(*cluster)));
        if listed.is_empty() {
            return None;
        }
        let answer = self.answer(clients, RecordType::A);
        if !answer.iter().any(|ip| self.works(*ip)) {
            return Some((NameState::Down, BTreeSet::new()));
        }
        for ip in answer.iter().copied().chain(self.answer(clients, RecordType::AAAA)) {
            assert!(self.works(ip), "{ip} is returned beside working addresses");
        }
        let serving = BTreeSet::from_iter(answer.into_iter().map(cluster_of));
        let (_, active) = listed.iter().find(|(cluster, _)| serving.contains(cluster)).unwrap();
        let has_moved = listed.iter().any(|(cluster, group)| group <= active && !serving.contains(cluster));
        Some((if has_moved { NameState::FailedOver } else { NameState::Serving }, serving))
    }
}

/// Returns the Service `ns/sNUMBER` of a cluster, and its EndpointSlice.
fn objects(cluster: u8, number: usize, is_ready: bool) -> [Object; 2] {
    let Object::Service(service) = service(&format!("s{number}")) else { panic!("not a Service") };
    let ingress = vec![address(cluster, true), address(cluster, false)];
    let service = Service { exposure: Exposure::LoadBalancer, ingress, has_selector: true, ..service };
    let Update::Reset { objects: mut slices, .. } = slices(number + 1, is_ready) else { panic!("not a list") };
    [Object::Service(service), slices.remove(number)]
}

#[test]
fn the_state_of_a_name_is_what_its_clients_experience() {
    let mut federation = Federation::start(30);
    let mut random = Random::new(1);
    let mut seen = BTreeSet::new();
    for step in 0..3_000 {
        let cluster = random.below(3) as u8;
        let works = random.below(3) > 0;
        match random.below(10) {
            0..=2 => federation.set_pods(cluster, if random.below(8) == 0 { None } else { Some(works) }),
            3..=5 => {
                let state = if works { ProbeState::Up } else { ProbeState::Rejected };
                federation.probe(random.below(4) as u8, random.below(2) == 0, state);
            }
            6 => federation.drain(cluster, !works),
            _ => drop(federation.control.wait(11)),
        }
        federation.control.settle();

        let experiences = Vec::from_iter([WORLD, FENCED].iter().filter_map(|clients| federation.experience(clients)));
        let state = experiences.iter().map(|(state, _)| *state).min();
        let table = &federation.control.publisher;
        assert_eq!(table.name_state(&name(0)), state, "step {step}");
        for cluster in 0..=PAGE {
            let id = ClusterId(cluster.into());
            let expected = experiences.iter().filter(|(_, serving)| serving.contains(&cluster)).count();
            assert_eq!(table.census().count(|name| name.served_orders(id) == expected), usize::from(state.is_some()));
        }
        let is_down = state == Some(NameState::Down);
        assert_eq!(table.newest_names(Trouble::Down, 100), Vec::from_iter(is_down.then(|| name(0))), "step {step}");
        let has_empty_order = table.census().count(|name| name.has_empty_order()) > 0;
        assert_eq!(has_empty_order, experiences.len() == 1, "step {step}");

        let has_page = federation.answer(&WORLD, RecordType::A).contains(&address(PAGE, true));
        seen.insert((state, has_page));
    }
    let [down, failed_over, serving] = NameState::ALL.map(Some);
    assert!(
        seen.is_superset(&[(down, true), (down, false), (failed_over, false), (serving, false)].into()),
        "{seen:?}"
    );
}

#[test]
fn a_dead_ipv4_address_moves_the_clients_of_both_families() {
    let mut federation = Federation::start(0);
    federation.probe(BERLIN, true, ProbeState::Rejected);
    for (record_type, v4) in [(RecordType::A, true), (RecordType::AAAA, false)] {
        assert_eq!(federation.answer(&WORLD, record_type), [address(DUBLIN, v4), address(OREGON, v4)].into());
    }
    let event = "berlin stops serving ns/s0: 104.16.1.0:80 fails its probe; clients go to dublin, oregon";
    assert_eq!(federation.events(), [event]);
}

#[test]
fn a_dead_ipv6_address_is_withheld_and_moves_nobody() {
    let mut federation = Federation::start(30);
    federation.probe(BERLIN, false, ProbeState::Rejected);
    let no_data = federation.query(&WORLD, RecordType::AAAA);
    assert_eq!((no_data.answers.len(), no_data.authorities[0].ttl), (0, 5));
    assert_eq!(federation.answer(&WORLD, RecordType::A), [address(BERLIN, true)].into());

    federation.probe(BERLIN, false, ProbeState::Up);
    federation.control.wait(10);
    federation.control.settle();
    assert_eq!(federation.answer(&WORLD, RecordType::AAAA), [address(BERLIN, false)].into());
    assert_eq!(federation.events(), [""; 0]);
}

#[test]
fn events_name_the_outage_of_a_fence_and_the_maintenance_page() {
    let mut federation = Federation::start(0);
    for (cluster, outcome) in [
        (BERLIN, "clients go to dublin, oregon"),
        (DUBLIN, "clients go to oregon; no working cluster is left for some clients"),
        (OREGON, "no working cluster is left, so clients get the maintenance page sorry"),
    ] {
        federation.set_pods(cluster, Some(false));
        let cluster = CLUSTERS[usize::from(cluster)];
        assert_eq!(federation.events(), [format!("{cluster} stops serving ns/s0: no ready pod; {outcome}")]);
    }
}

#[test]
fn a_start_is_no_event() {
    // Without oregon in the last group, `sorry` is a maintenance page. With it, `sorry` is a cluster like the others.
    for last_group in [&["sorry"][..], &["sorry", "oregon"]] {
        let mut control = Federation::unsynced(0).control;
        let mut config = Config::clone(control.config());
        let entry = |name: &str, group| (Label::parse(name).unwrap(), OrderEntry { group, share: None });
        config.zones[0].order =
            Some(last_group.iter().map(|name| entry(name, 1)).chain([entry("berlin", 0)]).collect());
        let mut actions = control.reload(Arc::new(config));
        for cluster in [PAGE, BERLIN, DUBLIN, OREGON] {
            for object in objects(cluster, 0, true) {
                let kind = object.kind();
                let objects = Vec::from_iter((cluster != PAGE).then_some(object));
                actions.extend(control.apply_all(cluster.into(), Update::Reset { kind, objects, keep: Vec::new() }));
            }
        }
        actions.extend(control.wait(2));
        assert_eq!(control.publisher.name_state(&name(0)), Some(NameState::Serving));
        assert_eq!(sentences(actions), [""; 0], "{last_group:?}");
    }
}

#[test]
fn the_names_that_went_down_last_are_listed_first() {
    let mut federation = Federation::start(0);
    for number in 1..=5 {
        federation.set_pods_of(number, BERLIN, Some(false));
    }
    let newest = |federation: &Federation| federation.control.publisher.newest_names(Trouble::Down, 3);
    assert_eq!(newest(&federation), [5, 4, 3].map(name));

    for cluster in [BERLIN, DUBLIN] {
        federation.set_pods(cluster, Some(false));
    }
    // Another cluster without pods does not make an old outage a new one.
    federation.set_pods_of(1, DUBLIN, Some(false));
    assert_eq!(newest(&federation), [0, 5, 4].map(name));

    federation.set_pods_of(5, BERLIN, Some(true));
    federation.set_pods_of(4, BERLIN, None);
    assert_eq!(newest(&federation), [0, 3, 2].map(name));
    federation.control.reload(federation.control.config().clone());
    assert_eq!(newest(&federation), [0, 3, 2].map(name));

    // A drain leaves a name with its maintenance page.
    federation.set_pods_of(6, OREGON, Some(true));
    federation.drain(OREGON, true);
    assert_eq!(newest(&federation), [6, 0, 3].map(name));
    federation.drain(OREGON, false);
    assert_eq!(newest(&federation), [0, 3, 2].map(name));
}
