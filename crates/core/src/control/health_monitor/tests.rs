use std::num::NonZeroU8;

use super::*;
use crate::health::{ProbeState, ProbeThresholds};
use crate::metrics::Scrape;
use crate::model::probe_spec::ProbeSpec;
use crate::model::{ClusterAddress, Label, Port};
use crate::settings::{ClusterSource, IngressRanges};

mod losses;
mod majority;
mod reports;
mod voters;

const CONFIG: HealthConfig = HealthConfig {
    interval: None,
    timeout: None,
    thresholds: ProbeThresholds { fall: NonZeroU8::new(3).unwrap(), rise: NonZeroU8::new(2).unwrap() },
    quorum: QuorumConfig::Local,
};

fn at(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

fn key(name: &str) -> FederatedKey {
    crate::test_support::key("ns", name)
}

fn probe(address: &str) -> Probe {
    Probe { address: address.parse().unwrap(), port: NonZeroU16::new(80).unwrap(), spec: None }
}

/// Returns the state of a target whose failed probes are refused.
fn state(vote: Vote, failing: bool) -> ProbeState {
    ProbeState { vote, failing, is_rejected: true }
}

fn backend(cluster: u16, addresses: &[&str]) -> ClusterBackend {
    let port = |protocol, number| Port { name: None, protocol, number: NonZeroU16::new(number).unwrap() };
    ClusterBackend {
        exposure: Exposure::LoadBalancer,
        cluster_address: ClusterAddress::Virtual(vec![]),
        ingress: addresses.iter().map(|address| address.parse().unwrap()).collect(),
        ports: vec![port(Protocol::Udp, 53), port(Protocol::Tcp, 80), port(Protocol::Tcp, 443)],
        ready: true,
        ..ClusterBackend::empty(ClusterId(cluster))
    }
}

/// Health monitor without a prober. The test receives the commands and provides the probe results.
struct TestMonitor {
    config: Config,
    inner: HealthMonitor,
}

fn monitor(clusters: &[&str]) -> TestMonitor {
    let ingress = IngressRanges { everywhere: vec!["10.0.0.0/8".parse().unwrap()], ..IngressRanges::default() };
    let cluster = |name: &&str| ClusterConfig { ingress: ingress.clone(), ..ClusterConfig::named(name) };
    TestMonitor::new(Config::with_clusters(clusters.iter().map(cluster).collect()), &CONFIG)
}

fn replica() -> ReplicaIdentity {
    ReplicaIdentity { name: "r".into(), incarnation: 1 }
}

fn no_hostname(_: &ClusterBackend, _: IpAddr) -> Option<Arc<str>> {
    None
}

impl TestMonitor {
    fn new(config: Config, health: &HealthConfig) -> TestMonitor {
        TestMonitor { inner: HealthMonitor::new(&config, health, replica()), config }
    }

    /// Returns the commands for the prober since the last call.
    fn take_commands(&mut self) -> Vec<ProberCommand> {
        let actions = self.inner.actions.extract_if(.., |action| matches!(action, Action::Probe(_)));
        actions.filter_map(|action| if let Action::Probe(command) = action { Some(command) } else { None }).collect()
    }

    /// Returns the changes of the own report since the last call.
    fn take_vote_updates(&mut self) -> Vec<VoteUpdate> {
        let actions = self.inner.actions.extract_if(.., |action| matches!(action, Action::WriteReport(_)));
        actions
            .filter_map(|action| if let Action::WriteReport(update) = action { Some(update) } else { None })
            .collect()
    }

    fn update_service(&mut self, name: &str, backends: &[ClusterBackend]) {
        self.inner.update_service(&key(name), backends, &self.config.clusters, &no_hostname);
    }

    /// Returns the started and the stopped probes since the last call.
    fn commands(&mut self) -> [BTreeSet<Probe>; 2] {
        let mut commands = [BTreeSet::new(), BTreeSet::new()];
        for command in self.take_commands() {
            match command {
                ProberCommand::Start(probe) => commands[0].insert(probe),
                ProberCommand::Stop(probe) => commands[1].insert(probe),
                ProberCommand::AddCluster(..)
                | ProberCommand::Hurry(_)
                | ProberCommand::ResetFailureRates(_)
                | ProberCommand::Configure(_) => true,
            };
        }
        commands
    }

    /// Enters a probe result, and returns the names of the changed services.
    fn set_probe_result(&mut self, address: &str, vote: Vote, second: u64) -> Vec<String> {
        let update = ProbeUpdate { probe: probe(address), state: state(vote, vote == Vote::Down) };
        self.inner
            .apply_probe_update(update, at(second))
            .iter()
            .map(|key| key.as_service().unwrap().name.to_string())
            .collect()
    }

    /// Returns the health of an address of the service `web`.
    fn health(&self, cluster: u16, address: &str) -> Health {
        self.inner.health_of(&key("web"), &backend(cluster, &[address]), address.parse().unwrap(), &no_hostname)
    }
}

/// Returns a monitor of three clusters, each with one address of the service `web` and four others. A single
/// address can then go down without the loss of its cluster.
fn three_clusters() -> TestMonitor {
    let mut monitor = monitor(&["a", "b", "c"]);
    for cluster in 0..3 {
        let others: Vec<String> = (2..6).map(|n| format!("104.16.{cluster}.{n}")).collect();
        let others: Vec<&str> = others.iter().map(String::as_str).collect();
        monitor.update_service(&format!("other-{cluster}"), &[backend(cluster, &others)]);
    }
    let web: Vec<ClusterBackend> = (0..3).map(|cluster| backend(cluster, &[&format!("104.16.{cluster}.1")])).collect();
    monitor.update_service("web", &web);
    monitor
}

#[test]
fn a_service_with_its_own_probe_has_its_own_verdict() {
    let mut monitor = three_clusters();
    let spec = |text: &str| {
        let ports = backend(0, &[]).ports;
        Some(Arc::new(ProbeSpec::parse(text, &ports).unwrap()))
    };
    let with_spec = |text: &str| ClusterBackend { probe: spec(text), ..backend(1, &["104.16.1.1"]) };
    let target = |text: &str| {
        let spec = spec(text);
        let port = spec.as_ref().and_then(|spec| spec.port);
        Probe { spec, port: port.unwrap_or(probe("104.16.1.1").port), ..probe("104.16.1.1") }
    };
    monitor.commands();
    monitor.update_service("shop", &[with_spec("http path=/shop")]);
    monitor.update_service("cart", &[with_spec("http path=/cart port=443")]);
    let started = BTreeSet::from([target("http path=/shop"), target("http path=/cart port=443")]);
    assert_eq!(monitor.commands()[0], started);
    monitor.update_service("cart", &[with_spec("http path=/shop")]);
    assert_eq!(
        monitor.commands(),
        [BTreeSet::new(), BTreeSet::from([target("http path=/cart port=443")])],
        "both services share one target"
    );
    monitor.update_service("bread", &[with_spec("none")]);
    assert_eq!(monitor.commands(), [BTreeSet::new(), BTreeSet::new()]);
    monitor.update_service("cart", &[with_spec("http path=/cart")]);

    let health = |monitor: &TestMonitor, name: &str, backend: &ClusterBackend| {
        monitor.inner.health_of(&key(name), backend, "104.16.1.1".parse().unwrap(), &no_hostname)
    };
    let set_result = |monitor: &mut TestMonitor, probe: Probe, vote: Vote, second: u64| {
        let update = ProbeUpdate { probe, state: state(vote, vote == Vote::Down) };
        let services = monitor.inner.apply_probe_update(update, at(second));
        services.iter().map(|key| key.as_service().unwrap().name.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(set_result(&mut monitor, target("http path=/shop"), Vote::Down, 1), ["shop"]);
    assert_eq!(health(&monitor, "shop", &with_spec("http path=/shop")), Health::Down);
    for (name, backend) in
        [("cart", with_spec("http path=/cart")), ("web", backend(1, &["104.16.1.1"])), ("bread", with_spec("none"))]
    {
        assert_eq!(health(&monitor, name, &backend), Health::Fine, "{name}");
    }
    let [endpoint] = monitor.inner.endpoints_of(&key("shop")) else { panic!("one endpoint") };
    assert_eq!(endpoint.host_port().to_string(), "104.16.1.1:80");
    assert_eq!(monitor.inner.tracker.probe_description(endpoint), "http path=/shop status=200-299");
    // A changed specification does not reset the verdict before the first results.
    monitor.update_service("shop", &[with_spec("http path=/shops")]);
    assert_eq!(health(&monitor, "shop", &with_spec("http path=/shops")), Health::Down);
    // Without a specification, the service uses the common verdict again.
    monitor.update_service("shop", &[backend(1, &["104.16.1.1"])]);
    assert_eq!(health(&monitor, "shop", &backend(1, &["104.16.1.1"])), Health::Fine);
    assert_eq!(monitor.commands()[1], BTreeSet::from([target("http path=/shop"), target("http path=/shops")]));
}

#[test]
fn only_external_addresses_of_exported_services_are_probed() {
    let mut monitor = monitor(&["a", "b"]);
    let set = |list: &[&str]| list.iter().map(|address| probe(address)).collect::<BTreeSet<_>>();
    let not_exported = ClusterBackend { exported: false, ..backend(0, &["104.16.0.9"]) };
    let cluster_only = ClusterBackend { exposure: Exposure::ClusterOnly, ..backend(0, &["104.16.0.8"]) };
    let no_tcp = ClusterBackend { ports: backend(0, &[]).ports[..1].to_vec(), ..backend(0, &["104.16.0.7"]) };
    monitor
        .update_service("a", &[backend(0, &["104.16.0.1", "127.0.0.1", "169.254.169.254", "192.168.0.1", "10.0.0.1"])]);
    for (n, backend) in [not_exported, cluster_only, no_tcp].into_iter().enumerate() {
        monitor.update_service(&format!("b{n}"), &[backend]);
    }
    // Private addresses are probed only if the configuration declares them.
    assert_eq!(monitor.commands(), [set(&["104.16.0.1", "10.0.0.1"]), set(&[])]);
    monitor.update_service("c", &[backend(1, &["104.16.0.1"])]);
    monitor.update_service("d", &[backend(0, &["104.16.0.1"])]);
    assert_eq!(monitor.commands(), [set(&[]), set(&[])], "the target is probed already");
    monitor.update_service("a", &[backend(0, &["10.0.0.2"])]);
    assert_eq!(monitor.commands(), [set(&["10.0.0.2"]), set(&["10.0.0.1"])]);
    monitor.update_service("d", &[]);
    assert_eq!(monitor.commands(), [set(&[]), set(&[])], "a service of the other cluster still uses the target");
    monitor.update_service("c", &[]);
    assert_eq!(monitor.commands(), [set(&[]), set(&["104.16.0.1"])]);
    monitor.update_service("a", &[]);
    assert_eq!(monitor.inner.tracker.status_counts(), StatusCounts::default());
    assert!(monitor.inner.tracker.endpoints().next().is_none() && monitor.inner.services_by_endpoint.is_empty());
    assert!(monitor.inner.endpoints_by_service.is_empty());
    assert_eq!(monitor.set_probe_result("10.0.0.2", Vote::Down, 1), [""; 0], "late results are ignored");
}

#[test]
fn the_prober_knows_the_clusters_that_ask_for_a_probe() {
    let mut monitor = monitor(&["a", "b"]);
    let added = |monitor: &mut TestMonitor| {
        let mut added = Vec::new();
        for command in monitor.take_commands() {
            if let ProberCommand::AddCluster(probe, cluster) = command {
                added.push(format!("{cluster} {}", probe.address));
            }
        }
        added
    };
    monitor.update_service("one", &[backend(0, &["104.16.0.1"])]);
    assert_eq!(added(&mut monitor), ["a 104.16.0.1"]);
    monitor.update_service("two", &[backend(0, &["104.16.0.1"]), backend(1, &["104.16.0.1", "104.16.0.2"])]);
    assert_eq!(added(&mut monitor), ["b 104.16.0.1", "b 104.16.0.2"]);
    monitor.update_service("two", &[backend(0, &["104.16.0.1"]), backend(1, &["104.16.0.1", "104.16.0.2"])]);
    assert_eq!(added(&mut monitor), [""; 0]);
}

#[test]
fn services_with_the_same_address_share_its_verdict() {
    let mut monitor = three_clusters();
    monitor.update_service("other", &[backend(1, &["104.16.1.1"])]);
    assert_eq!(monitor.set_probe_result("104.16.1.1", Vote::Up, 0), [""; 0]);
    assert_eq!(monitor.set_probe_result("104.16.1.1", Vote::Down, 1), ["other", "web"]);
    assert_eq!((monitor.health(1, "104.16.1.1"), monitor.health(0, "104.16.0.1")), (Health::Down, Health::Fine));
    assert_eq!(monitor.inner.tracker.status_counts(), StatusCounts { up: 0, unknown: 14, suspect: 0, down: 1 });
    // The address returns to answers after a hold time of ten seconds.
    assert_eq!(monitor.set_probe_result("104.16.1.1", Vote::Up, 20), [""; 0]);
    assert_eq!(monitor.inner.next_deadline(), Some(at(30)));
    assert_eq!(monitor.inner.tick(at(30)).len(), 2);
    assert_eq!((monitor.health(1, "104.16.1.1"), monitor.inner.next_deadline()), (Health::Fine, None));
}

#[test]
fn a_private_address_can_go_down_after_one_successful_probe() {
    let mut monitor = three_clusters();
    monitor.update_service("private", &[backend(0, &["10.0.0.1"])]);
    assert_eq!(monitor.set_probe_result("10.0.0.1", Vote::Down, 0), [""; 0], "it may not be routed from here");
    assert_eq!(monitor.health(0, "10.0.0.1"), Health::Fine);
    assert_eq!(monitor.set_probe_result("10.0.0.1", Vote::Up, 10), [""; 0]);
    assert_eq!(monitor.set_probe_result("10.0.0.1", Vote::Down, 20), ["private"]);
    assert_eq!(monitor.health(0, "10.0.0.1"), Health::Down);
}

#[test]
fn an_isolated_instance_removes_nothing() {
    let mut monitor = three_clusters();
    // The isolation is detected by the first failures, before any vote is Down.
    for n in [1, 2, 3] {
        for cluster in [0, 1] {
            let probe = probe(&format!("104.16.{cluster}.{n}"));
            let update = ProbeUpdate { probe, state: state(Vote::Abstain, true) };
            assert_eq!(monitor.inner.apply_probe_update(update, at(0)), []);
        }
    }
    assert!(monitor.inner.tracker.is_isolated());
    monitor.set_probe_result("104.16.0.1", Vote::Down, 10);
    assert_eq!(monitor.health(0, "104.16.0.1"), Health::Suspect);
    // Two probe intervals after the isolation has ended, addresses that still fail are removed.
    for n in [1, 2, 3] {
        monitor.set_probe_result(&format!("104.16.1.{n}"), Vote::Up, 20);
    }
    assert_eq!(monitor.health(0, "104.16.0.1"), Health::Suspect);
    assert_eq!(monitor.inner.next_deadline(), Some(at(30)));
    monitor.inner.tick(at(30));
    assert_eq!((monitor.health(0, "104.16.0.1"), monitor.inner.tracker.is_isolated()), (Health::Down, false));
}

#[test]
fn the_circuit_breaker_also_stops_gradual_losses() {
    let mut monitor = three_clusters();
    let down = |monitor: &mut TestMonitor, cluster: u16, n: u16, second: u64| {
        // Without the flag `failing`, the instance does not count as isolated.
        let update = ProbeUpdate { probe: probe(&format!("104.16.{cluster}.{n}")), state: state(Vote::Down, false) };
        monitor.inner.apply_probe_update(update, at(second));
        monitor.health(cluster, &format!("104.16.{cluster}.{n}"))
    };
    for n in 1..=3 {
        assert_eq!(down(&mut monitor, 0, n, 0), Health::Down, "one of three clusters may be lost");
    }
    assert_eq!([1, 2].map(|n| down(&mut monitor, 1, n, 10)), [Health::Down; 2]);
    assert_eq!(down(&mut monitor, 1, 3, 20), Health::Suspect, "a second one may not be lost within a minute");
    let mut scrape = Scrape::default();
    monitor.inner.write_metrics(at(0), &mut scrape);
    assert_eq!(scrape.get("signpost_health_frozen", &[]), Some(1.0));
    for (vote, count) in [("up", 0), ("down", 6), ("abstain", 9)] {
        assert_eq!(scrape.get("signpost_health_own_votes", &[("vote", vote)]), Some(count.into()));
    }
    for (to, count) in [("fine", 0), ("suspect", 1), ("down", 5)] {
        assert_eq!(scrape.get("signpost_health_transitions_total", &[("to", to)]), Some(count.into()));
    }
    assert_eq!(down(&mut monitor, 2, 1, 100), Health::Suspect);
    let mut released = monitor.inner.tracker.clone();
    assert_eq!(released.set_released(true, at(110)).changed.len(), 2, "the directive allows both removals");
    assert!(!released.is_frozen());
    assert_eq!(released.set_released(true, at(111)), Effects::default(), "nothing changes");
    assert_eq!(released.set_released(false, at(112)).changed.len(), 0, "removed endpoints stay Down");
    assert_eq!(monitor.inner.next_deadline(), Some(at(620)));
    monitor.inner.tick(at(620));
    assert_eq!((monitor.health(1, "104.16.1.3"), monitor.health(2, "104.16.2.1")), (Health::Down, Health::Down));
    assert!(!monitor.inner.tracker.is_frozen());
}

#[test]
fn verdicts_survive_a_change_of_the_configuration() {
    let mut monitor = three_clusters();
    monitor.set_probe_result("104.16.1.1", Vote::Down, 0);
    monitor.commands();
    // The first cluster is removed, so the others get new numbers.
    let config = Config::with_clusters(monitor.config.clusters[1..].to_vec());
    monitor.inner = monitor.inner.reconfigured(&config, &CONFIG, replica(), at(0));
    monitor.config = config;
    monitor.update_service("web", &[backend(0, &["104.16.1.1"]), backend(1, &["104.16.2.1"])]);
    monitor.inner.remove_unused(at(0));
    let [started, stopped] = monitor.commands();
    assert_eq!((started.len(), stopped.len()), (0, 13), "the remaining targets are probed without a break");
    assert_eq!((monitor.health(0, "104.16.1.1"), monitor.health(1, "104.16.2.1")), (Health::Down, Health::Fine));
    assert_eq!(monitor.inner.tracker.status_counts(), StatusCounts { up: 0, unknown: 1, suspect: 0, down: 1 });
    assert_eq!(monitor.inner.tracker.down().0, [(1, 1), (1, 0)]);
}

#[test]
fn the_ranges_of_registered_clusters_belong_to_no_single_cluster() {
    let ranges = |cidr: &str| IngressRanges { global: Some(vec![cidr.parse().unwrap()]), ..IngressRanges::default() };
    let registered = ClusterSource::Registered(None);
    let clusters = [
        ClusterConfig::named("a"),
        ClusterConfig { ingress: ranges("104.16.0.0/13"), ..ClusterConfig::named("b") },
        ClusterConfig { ingress: ranges("0.0.0.0/0"), source: registered, ..ClusterConfig::named("c") },
    ];
    for (address, cluster, expected) in
        [("104.16.0.1", 0, true), ("104.16.0.1", 1, false), ("8.8.8.8", 0, false), ("8.8.8.8", 1, false)]
    {
        let belongs = belongs_to_another_cluster(address.parse().unwrap(), ClusterId(cluster), &clusters);
        assert_eq!(belongs, expected, "{address} of cluster {cluster}");
    }
}
