use std::num::{NonZeroU8, NonZeroU16};
use std::time::Duration;

use super::ProbeState::{Declined, Rejected, Silent, Up};
use super::*;
use crate::model::probe_spec::ProbeSpec;
use crate::model::{ClusterAddress, ClusterId, HostOrigin, Port, Protocol};
use crate::settings::{ClusterConfig, ClusterSource, IngressRanges, ProbeThresholds};
use crate::test_support::label;

/// Monitor of an instance `own` in the first cluster. The test plays the prober and the other instances.
struct TestMonitor {
    inner: HealthMonitor,
    services: BTreeMap<&'static str, Vec<ClusterBackend>>,
    /// Probes that were started and not stopped, as `IP`, `IP:PORT` or `IP SETTINGS`, with the clusters that asked for them.
    running: BTreeMap<String, (Probe, Vec<Label>)>,
    now: Moment,
}

fn config(clusters: &[&str], quorum: QuorumConfig) -> (Arc<Config>, HealthConfig) {
    let ingress = IngressRanges { everywhere: vec!["10.0.0.0/8".parse().unwrap()], ..IngressRanges::default() };
    let cluster = |name: &&str| ClusterConfig {
        ingress: ingress.clone(),
        vote_namespace: Some(label("signpost")),
        ..ClusterConfig::named(name)
    };
    let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
    let health = HealthConfig { interval: None, timeout: None, thresholds, quorum };
    let clusters = Config::with_clusters(clusters.iter().map(cluster).collect());
    (Arc::new(Config { health: Some(health.clone()), own_cluster: Some(ClusterId(0)), ..clusters }), health)
}

fn key(name: &str) -> FederatedKey {
    crate::test_support::key("ns", name)
}

fn backend(cluster: u16, ips: &[&str]) -> ClusterBackend {
    let port = |protocol, number| Port { name: None, protocol, number: NonZeroU16::new(number).unwrap() };
    ClusterBackend {
        exposure: Exposure::LoadBalancer,
        cluster_address: ClusterAddress::Virtual(vec![]),
        ingress: ips.iter().map(|ip| ip.parse().unwrap()).collect(),
        ports: vec![port(Protocol::Udp, 53), port(Protocol::Tcp, 80), port(Protocol::Tcp, 443)],
        ready: true,
        ..ClusterBackend::empty(ClusterId(cluster))
    }
}

fn with_probe(text: &str, backend: ClusterBackend) -> ClusterBackend {
    ClusterBackend { probe: Some(Arc::new(ProbeSpec::parse(text, &backend.ports).unwrap())), ..backend }
}

fn hostname(backend: &ClusterBackend, _: IpAddr) -> Option<Arc<str>> {
    backend.hostnames.first().cloned()
}

fn address_in_b(ip: &str) -> ProbedAddress {
    ProbedAddress::parse(label("b"), &format!("{ip}:80")).unwrap()
}

const IP: &str = "104.16.1.1";
const OWN_IP: &str = "104.16.0.1";
const HTTP: &str = "104.16.1.1 http path=/ status=200-299";

impl TestMonitor {
    /// Creates the monitor of the clusters `a`, `b` and `c`. The service `web` has [`IP`] in `b`.
    fn new(quorum: QuorumConfig) -> TestMonitor {
        let (config, health) = config(&["a", "b", "c"], quorum);
        let (services, running, now) = Default::default();
        let mut monitor =
            TestMonitor { inner: HealthMonitor::new(config, &health, "own".into()), services, running, now };
        monitor.set_service("web", &[backend(1, &[IP])]);
        monitor
    }

    fn effects(&mut self) -> HealthEffects {
        let effects = self.inner.take_effects();
        let text = |probe: &Probe| match &probe.spec {
            Some(spec) => format!("{} {spec}", probe.address),
            None if probe.port.get() == 80 => probe.address.to_string(),
            None => format!("{}:{}", probe.address, probe.port),
        };
        for command in &effects.commands {
            match command {
                ProberCommand::Start(probe, cluster) => {
                    self.running.entry(text(probe)).or_insert((probe.clone(), Vec::new())).1.push(cluster.clone());
                }
                ProberCommand::Stop(probe) => assert!(self.running.remove(&text(probe)).is_some()),
                ProberCommand::Hurry(_) | ProberCommand::Configure(_) => {}
            }
        }
        effects
    }

    fn running(&self) -> Vec<&str> {
        self.running.keys().map(String::as_str).collect()
    }

    fn set_service(&mut self, name: &'static str, backends: &[ClusterBackend]) {
        self.inner.update_service(&key(name), backends, &hostname, self.now);
        self.services.insert(name, backends.to_vec());
        self.effects();
    }

    /// Reports the result of a running probe, and returns the services that need new answers.
    fn report(&mut self, probe: &str, state: ProbeState) -> Vec<String> {
        let failure = (state != Up).then(|| format!("{state:?}").into());
        self.inner.apply_probe_update(&ProbeUpdate { probe: self.running[probe].0.clone(), state, failure }, self.now);
        self.effects().services.iter().map(ToString::to_string).collect()
    }

    /// Reports a result, updates the service `web` if the monitor asks for that, and returns the health of its backends.
    fn health_after(&mut self, probe: &str, state: ProbeState) -> Vec<Health> {
        let backends = self.services["web"].clone();
        if !self.report(probe, state).is_empty() {
            self.set_service("web", &backends);
        }
        backends.iter().map(|own| self.inner.health_of(&key("web"), own, own.ingress[0], &hostname)).collect()
    }

    /// Applies a ballot with a vote on [`IP`].
    fn receive(&mut self, cluster: &str, instance: &str, vote: Vote) {
        let (parts, _) = summarize_votes([(&address_in_b(IP), vote)].into_iter());
        let ballot = Ballot { instance: instance.into(), parts, ..Ballot::default() };
        self.inner.apply_ballot(&label(cluster), ballot, self.now);
    }

    /// Applies a ballot with a vote on [`OWN_IP`], which it may list as lost. Returns the services that need new answers.
    fn receive_on_own(&mut self, cluster: &str, instance: &str, vote: Vote, is_listed: bool) -> Vec<String> {
        let address = ProbedAddress::parse(label("a"), &format!("{OWN_IP}:80")).unwrap();
        let (parts, _) = summarize_votes([(&address, vote)].into_iter());
        let lost = address.shared_socket().filter(|_| is_listed).into_iter().collect();
        let ballot = Ballot { instance: instance.into(), parts, lost, ..Ballot::default() };
        self.inner.apply_ballot(&label(cluster), ballot, self.now);
        self.effects().services.iter().map(ToString::to_string).collect()
    }

    fn is_lost(&self, name: &str) -> bool {
        let backend = &self.services[name][0];
        self.inner.is_lost(&key(name), backend, backend.ingress[0], &hostname)
    }

    /// Returns the lost addresses in a ballot that must be sent within this time.
    fn listed_after(&mut self, millis: u64) -> Vec<String> {
        self.wait(millis).ballot.expect("a ballot is due").lost.iter().map(ToString::to_string).collect()
    }

    fn wait(&mut self, millis: u64) -> HealthEffects {
        self.now = self.now + Duration::from_millis(millis);
        if self.inner.next_deadline().is_some_and(|at| at <= self.now) {
            self.inner.tick(self.now);
        }
        self.effects()
    }

    /// Returns the health of each IP address of a service's first backend.
    fn health(&self, name: &str) -> Vec<Health> {
        let backend = &self.services[name][0];
        backend.ingress.iter().map(|ip| self.inner.health_of(&key(name), backend, *ip, &hostname)).collect()
    }

    fn own_vote(&self, name: &str) -> Vote {
        self.inner.addresses_of(&key(name)).last().unwrap().1.vote
    }
}

#[test]
fn only_external_addresses_of_exported_services_are_probed() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let unprobed = [
        ClusterBackend { exported: false, ..backend(0, &["104.16.0.9"]) },
        ClusterBackend { exposure: Exposure::ClusterOnly, ..backend(0, &["104.16.0.8"]) },
        ClusterBackend { ports: backend(0, &[]).ports[..1].to_vec(), ..backend(0, &["104.16.0.7"]) },
        with_probe("none", backend(0, &["104.16.0.6"])),
    ];
    monitor.set_service("unprobed", &unprobed);
    monitor.set_service("more", &[backend(0, &[IP, "127.0.0.1", "169.254.169.254", "192.168.0.1", "10.0.0.1"])]);
    assert_eq!(monitor.running(), ["10.0.0.1", IP], "private addresses need a range in the configuration");
    assert_eq!(monitor.running[IP].1, ["b", "a"].map(label));
    monitor.set_service("more", &[]);
    assert_eq!(monitor.running(), [IP], "the other cluster still uses it");
    monitor.set_service("web", &[]);
    assert_eq!((monitor.running.len(), monitor.inner.counts()), (0, [0; 3]));
}

#[test]
fn an_address_in_the_range_of_another_cluster_is_not_probed() {
    let ranges =
        |cidr: &str| IngressRanges { allowed_public: Some(vec![cidr.parse().unwrap()]), ..IngressRanges::default() };
    let registered = ClusterSource::Registered(None);
    let clusters = vec![
        ClusterConfig::named("a"),
        ClusterConfig { ingress: ranges("104.16.0.0/13"), ..ClusterConfig::named("b") },
        ClusterConfig { ingress: ranges("0.0.0.0/0"), source: registered, ..ClusterConfig::named("c") },
    ];
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    monitor.inner.config = Arc::new(Config::with_clusters(clusters));
    monitor.set_service("web", &[backend(0, &["104.16.0.2", "8.8.8.8"]), backend(1, &["104.16.0.3"])]);
    assert_eq!(monitor.running(), ["104.16.0.3", "8.8.8.8"], "registered clusters own no range");
}

#[test]
fn the_own_vote_depends_on_the_address_and_on_earlier_results() {
    use Vote::{Abstain, Down};
    // Cluster, IP address, results, and the votes with `quorum: majority` and `quorum: local`.
    let cases: [(u16, &str, &[ProbeState], [Vote; 2]); 11] = [
        (2, "104.16.2.1", &[], [Abstain, Abstain]),
        (2, "104.16.2.1", &[Up], [Vote::Up, Vote::Up]),
        (2, "104.16.2.1", &[Rejected], [Down, Down]),
        (2, "104.16.2.1", &[Silent], [Down, Abstain]),
        (2, "10.0.0.1", &[Silent], [Abstain, Abstain]),
        (2, "10.0.0.1", &[Up, Silent], [Down, Down]),
        (2, "2606:4700::2", &[Silent], [Abstain, Abstain]),
        (0, "104.16.0.1", &[Up], [Abstain, Vote::Up]),
        (0, "104.16.0.1", &[Silent], [Abstain, Abstain]),
        (0, "104.16.0.1", &[Rejected], [Down, Down]),
        (0, "104.16.0.1", &[Up, Silent], [Down, Down]),
    ];
    for (cluster, ip, results, expected) in cases {
        let votes = [QuorumConfig::Majority, QuorumConfig::Local].map(|quorum| {
            let mut monitor = TestMonitor::new(quorum);
            monitor.set_service("case", &[backend(cluster, &[ip])]);
            results.iter().for_each(|result| _ = monitor.report(ip, *result));
            // IPv4 works. A success inside the own cluster does not prove that for IPv6.
            monitor.set_service("inside", &[backend(0, &["2606:4700::1"])]);
            [IP, "2606:4700::1"].into_iter().for_each(|working| _ = monitor.report(working, Up));
            monitor.own_vote("case")
        });
        assert_eq!(votes, expected, "{ip} after {results:?}");
    }
}

#[test]
fn the_shared_probe_decides_for_all_services_and_pauses_their_requests() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    monitor.set_service("shop", &[with_probe("http", backend(1, &[IP]))]);
    assert_eq!(monitor.running(), [IP]);
    monitor.report(IP, Up);
    monitor.report(HTTP, Up);
    assert_eq!(monitor.report(IP, Silent), ["ns/shop", "ns/web"]);
    assert_eq!((monitor.health("shop"), monitor.own_vote("shop")), (vec![Health::Down], Vote::Abstain));
    assert_eq!(monitor.running(), [IP]);
    monitor.report(IP, Up);
    assert_eq!(monitor.wait(10_000).services.len(), 2);
    assert_eq!(monitor.health("shop"), [Health::Up]);

    // A failing application does not return together with its gateway, nor with other settings.
    assert_eq!(monitor.report(HTTP, Rejected), ["ns/shop"]);
    [Silent, Up].into_iter().for_each(|state| _ = monitor.report(IP, state));
    monitor.set_service("shop", &[with_probe("http path=/other", backend(1, &[IP]))]);
    monitor.wait(60_000);
    assert_eq!([monitor.health("shop"), monitor.health("web")], [[Health::Down], [Health::Up]]);
    monitor.set_service("shop", &[backend(1, &[IP])]);
    assert_eq!((monitor.health("shop"), monitor.running()), (vec![Health::Up], vec![IP]));
}

#[test]
fn a_host_name_has_one_verdict_for_all_its_ip_addresses() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let named = |ips| [ClusterBackend { hostnames: vec!["lb.example.com".into()], ..backend(1, ips) }];
    let ips = ["104.16.9.1", "104.16.9.2", "104.16.9.3", "104.16.9.4"];
    monitor.set_service("web", &named(&ips[1..]));
    monitor.set_service("web", &named(&ips[..]));
    assert_eq!(monitor.running(), ips[1..]);
    assert_eq!([1, 2, 3].map(|n| monitor.report(ips[n], Rejected).len()), [0, 0, 1]);
    monitor.set_service("web", &named(&ips[..2]));
    monitor.wait(60_000);
    assert_eq!(monitor.health("web"), [Health::Down; 2], "a new IP address is no success");
    monitor.report(ips[0], Up);
    monitor.wait(10_000);
    assert_eq!(monitor.health("web"), [Health::Up; 2]);
}

#[test]
fn an_address_that_nobody_reaches_follows_the_other_addresses_of_its_backend() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    monitor.set_service("web", &[backend(1, &[IP, "104.16.1.2", "2606:4700::1"])]);
    for (ip, state, expected) in [
        ("2606:4700::1", Silent, Health::Up),
        ("104.16.1.2", Up, Health::Up),
        (IP, Rejected, Health::Up),
        ("104.16.1.2", Rejected, Health::Suspect),
    ] {
        monitor.report(ip, state);
        assert_eq!(monitor.health("web")[2], expected, "{ip} is {state:?}");
    }
    assert!(monitor.inner.has_only_failures());
    assert_eq!(monitor.report("2606:4700::1", Up), ["ns/web"]);
    assert_eq!((monitor.health("web")[2], monitor.inner.has_only_failures()), (Health::Up, false));
}

#[test]
fn a_cluster_has_one_vote_from_at_most_eight_ballots() {
    let mut monitor = TestMonitor::new(QuorumConfig::Majority);
    let votes = |monitor: &TestMonitor| monitor.inner.votes(&address_in_b(IP));
    (0..20).for_each(|n| monitor.receive("c", &format!("r{n}"), if n < 4 { Vote::Up } else { Vote::Down }));
    assert_eq!(votes(&monitor), [Vote::Abstain, Vote::Abstain, Vote::Up], "a tie is up");
    monitor.receive("c", "r0", Vote::Abstain);
    monitor.receive("no-voter", "r0", Vote::Down);
    monitor.receive("a", "own", Vote::Down);
    assert_eq!(votes(&monitor), [Vote::Abstain, Vote::Abstain, Vote::Down], "the own vote comes from the probes");
    assert_eq!((monitor.health("web"), monitor.inner.is_own_ballot_counted()), (vec![Health::Up], Some(true)));
    monitor.receive("b", "r0", Vote::Down);
    assert_eq!(monitor.health("web"), [Health::Down]);
    monitor.set_service("new", &[backend(1, &["104.16.1.2"])]);
    assert_eq!(monitor.health("new"), [Health::Up], "the voters do not know this address");
    monitor.wait(7_000);
    assert_eq!((votes(&monitor), monitor.inner.is_own_ballot_counted()), (vec![Vote::Abstain; 3], Some(false)));
}

#[test]
fn a_ballot_lists_a_reached_address_that_fails_while_the_ballots_of_its_cluster_arrive() {
    let mut monitor = TestMonitor::new(QuorumConfig::Majority);
    monitor.set_service("never-reached", &[backend(1, &["104.16.1.2"])]);
    monitor.set_service("request", &[with_probe("http", backend(1, &["104.16.1.3"]))]);
    let named = ClusterBackend { hostnames: vec!["lb.example.com".into()], ..backend(1, &["104.16.1.4"]) };
    monitor.set_service("named", &[named]);
    monitor.set_service("own", &[backend(0, &[OWN_IP])]);
    monitor.receive("b", "r0", Vote::Abstain);
    monitor.wait(1_000);
    monitor.report("104.16.1.2", Rejected);
    monitor.report("104.16.1.3", Up);
    for probe in [IP, OWN_IP, "104.16.1.4", &HTTP.replace(IP, "104.16.1.3")] {
        monitor.report(probe, Up);
        monitor.report(probe, Rejected);
    }
    assert!(monitor.listed_after(200).is_empty(), "the ballot of b is older than the failure");
    monitor.receive("a", "r1", Vote::Abstain);
    monitor.receive("b", "r0", Vote::Abstain);
    assert_eq!(monitor.listed_after(200), ["104.16.1.1:80"]);
    assert_eq!(monitor.listed_after(6_500), ["104.16.1.1:80"]);
    assert!(monitor.listed_after(300).is_empty(), "the ballot of b has expired");
    monitor.receive("b", "r0", Vote::Abstain);
    assert_eq!(monitor.listed_after(200), ["104.16.1.1:80"]);
    monitor.set_service("web", &[]);
    assert!(monitor.listed_after(200).is_empty(), "the address is no longer probed");
}

#[test]
fn the_clusters_share_the_limit_of_lost_addresses() {
    let mut monitor = TestMonitor::new(QuorumConfig::Majority);
    let mut ips = Vec::from_iter((1..=150).map(|n| format!("104.16.1.{n}")));
    monitor.set_service("web", &[backend(1, &Vec::from_iter(ips.iter().map(String::as_str)))]);
    monitor.set_service("small", &[backend(2, &["104.16.2.1"])]);
    ips.push("104.16.2.1".to_owned());
    for ip in &ips {
        monitor.report(ip, Up);
        monitor.report(ip, Silent);
    }
    monitor.wait(200);
    monitor.receive("b", "r0", Vote::Abstain);
    monitor.receive("c", "r0", Vote::Abstain);
    let listed = monitor.listed_after(200);
    assert_eq!((listed.len(), monitor.inner.own_ballot.omitted_lost), (Ballot::MAX_LOST, 51));
    assert_eq!(listed.last().unwrap(), "104.16.2.1:80");
}

#[test]
fn an_own_address_is_lost_if_all_other_voters_with_ballots_list_it_and_vote_down() {
    let mut monitor = TestMonitor::new(QuorumConfig::Majority);
    monitor.set_service("own", &[backend(0, &[OWN_IP])]);
    monitor.report(OWN_IP, Up);
    let mut was_lost = false;
    for (cluster, instance, vote, is_listed, expected, why) in [
        ("a", "r1", Vote::Abstain, true, false, "the own cluster is no other voter"),
        ("b", "r0", Vote::Down, false, false, "the address is not listed"),
        ("b", "r0", Vote::Abstain, true, false, "the vote is not down"),
        ("b", "r0", Vote::Down, true, true, "the only other voter has lost it"),
        ("b", "r1", Vote::Abstain, false, true, "a new replica has no opinion"),
        ("b", "r1", Vote::Up, false, false, "a tie is up"),
        ("b", "r1", Vote::Down, false, true, "the cluster votes down again"),
        ("c", "r0", Vote::Abstain, false, false, "a third voter does not confirm it"),
    ] {
        let services = monitor.receive_on_own(cluster, instance, vote, is_listed);
        assert_eq!((monitor.is_lost("own"), monitor.is_lost("web")), (expected, false), "{why}");
        assert_eq!(services, if expected == was_lost { &[][..] } else { &["ns/own"] }, "{why}");
        was_lost = expected;
    }

    // The ballot of c expires first, and then that of b.
    monitor.wait(3_000);
    monitor.receive_on_own("b", "r0", Vote::Down, true);
    for (millis, expected) in [(4_000, true), (3_000, false)] {
        assert_eq!(Vec::from_iter(monitor.wait(millis).services), [key("own")]);
        assert_eq!((monitor.is_lost("own"), monitor.health("own")), (expected, vec![Health::Up]));
    }
}

#[test]
fn an_instance_outside_of_its_cluster_trusts_its_own_probes() {
    let mut monitor = TestMonitor::new(QuorumConfig::Majority);
    monitor.set_service("own", &[backend(0, &[OWN_IP])]);
    monitor.receive_on_own("b", "r0", Vote::Down, true);
    assert!(monitor.is_lost("own"));
    let (config, health) = config(&["a", "b", "c"], QuorumConfig::Majority);
    let mut config = Arc::unwrap_or_clone(config);
    config.clusters[0].source = ClusterSource::Kubeconfig { file: None, context: None };
    monitor.inner.reconfigure(Arc::new(config), &health);
    monitor.set_service("own", &[backend(0, &[OWN_IP])]);
    monitor.inner.remove_unused(monitor.now);
    assert!(!monitor.is_lost("own"));
    assert!(monitor.effects().services.contains(&key("own")));
}

#[test]
fn ballots_are_sent_every_two_seconds_and_at_most_five_times_a_second() {
    let mut monitor = TestMonitor::new(QuorumConfig::Majority);
    assert_eq!((0..100).filter(|_| monitor.wait(100).ballot.is_some()).count(), 5);
    let while_flapping = (0..100).filter(|n| {
        monitor.report(IP, if n % 2 == 0 { Up } else { Rejected });
        monitor.wait(10).ballot.is_some()
    });
    assert_eq!(while_flapping.count(), 5);
}

#[test]
fn verdicts_and_ballots_survive_a_change_of_the_configuration() {
    let mut monitor = TestMonitor::new(QuorumConfig::Majority);
    monitor.set_service("gone", &[backend(2, &["104.16.2.1"])]);
    monitor.report(IP, Rejected);
    monitor.receive("b", "r0", Vote::Down);
    let (config, health) = config(&["a", "d", "b"], QuorumConfig::Majority);
    monitor.inner.reconfigure(config, &health);
    monitor.set_service("web", &[backend(2, &[IP])]);
    monitor.inner.remove_unused(monitor.now);
    monitor.effects();
    assert_eq!((monitor.health("web"), monitor.running()), (vec![Health::Down], vec![IP]));
    assert_eq!(monitor.inner.votes(&address_in_b(IP)), [Vote::Down, Vote::Down, Vote::Abstain]);
}

#[test]
fn a_new_probe_of_a_service_knows_that_its_port_was_reached() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    monitor.set_service("shop", &[with_probe("http", backend(1, &[IP, "104.16.1.2"]))]);
    [(IP, Up), (IP, Silent), ("104.16.1.2", Up)].into_iter().for_each(|(ip, state)| _ = monitor.report(ip, state));
    assert_eq!(monitor.health("shop"), [Health::Down, Health::Up]);
    monitor.set_service("web", &[with_probe("tcp fall=2", backend(1, &[IP]))]);
    monitor.report("104.16.1.1 tcp fall=2", Silent);
    assert_eq!(monitor.health("web"), [Health::Down]);
}

#[test]
fn a_probe_that_has_never_succeeded_in_any_cluster_is_misconfigured() {
    const OTHER: &str = "104.16.2.1";
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let backends = |probe| [backend(1, &[IP]), backend(2, &[OTHER])].map(|backend| with_probe(probe, backend));
    let misconfigured_after = |monitor: &mut TestMonitor, probe: &str, state| {
        monitor.report(probe, state);
        assert!(monitor.inner.addresses().all(|(_, state)| state.failure.is_some() == state.fails_here()));
        monitor.inner.addresses().filter(|(address, state)| monitor.inner.is_misconfigured(address, state)).count()
    };
    monitor.set_service("web", &backends("http"));
    monitor.set_service("private", &[backend(1, &["10.0.0.1"])]);
    let other_http = &*HTTP.replace(IP, OTHER);
    for (probe, state, expected, why) in [
        ("10.0.0.1", Silent, 0, "there may be no route"),
        (IP, Rejected, 0, "the other cluster is undecided"),
        (OTHER, Silent, 2, "the port works nowhere"),
        (IP, Up, 0, "it works in one cluster"),
        (HTTP, Rejected, 1, "the request fails wherever it can be sent"),
        (OTHER, Up, 0, "the other cluster is undecided"),
        (other_http, Up, 0, "the request works in one cluster"),
        (other_http, Rejected, 0, "it has worked, so this is an outage"),
        (other_http, Up, 0, "it works again"),
        (HTTP, Up, 0, "it works everywhere"),
    ] {
        assert_eq!(misconfigured_after(&mut monitor, probe, state), expected, "{why}");
    }
    monitor.set_service("web", &backends("http path=/typo"));
    let edited = [HTTP, other_http].map(|probe| probe.replace('/', "/typo"));
    assert_eq!(edited.map(|probe| misconfigured_after(&mut monitor, &probe, Rejected)), [0, 2]);
}

#[test]
fn a_host_name_of_a_service_is_probed_on_the_web_ports_that_have_worked() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let gateway = |mut backend: ClusterBackend| {
        backend.ports[0] = Port { name: None, protocol: Protocol::Tcp, number: NonZeroU16::new(15021).unwrap() };
        backend.origin = Some(Box::new(HostOrigin { web_ports: backend.web_ports(), ..HostOrigin::default() }));
        backend
    };
    monitor.set_service("web", &[backend(1, &[IP]), backend(2, &["104.16.2.1"])].map(gateway));
    assert_eq!(monitor.running(), [IP, "104.16.1.1:443", "104.16.2.1", "104.16.2.1:443"]);
    for (probe, state, expected, misconfigured) in [
        ("104.16.2.1", Rejected, [Health::Up, Health::Down], 0),
        (IP, Up, [Health::Up, Health::Down], 0),
        ("104.16.1.1:443", Rejected, [Health::Up, Health::Down], 0),
        ("104.16.2.1:443", Rejected, [Health::Up, Health::Down], 2),
        ("104.16.2.1:443", Up, [Health::Down, Health::Down], 0),
    ] {
        assert_eq!(monitor.health_after(probe, state), expected, "{probe} is {state:?}");
        let reported = monitor.inner.addresses().filter(|(address, own)| monitor.inner.is_misconfigured(address, own));
        assert_eq!(reported.count(), misconfigured, "{probe} is {state:?}");
    }
    let with_request = with_probe("https", gateway(backend(1, &[IP])));
    assert_eq!(Vec::from_iter(probed_ports(&with_request).map(NonZeroU16::get)), [443]);
}

#[test]
fn a_request_counts_once_it_has_worked_in_any_cluster() {
    const OTHER: &str = "104.16.2.1";
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let backends = |one, other| [with_probe(one, backend(1, &[IP])), with_probe(other, backend(2, &[OTHER]))];
    monitor.set_service("web", &backends("http", "none"));
    monitor.report(IP, Up);
    assert_eq!(monitor.health_after(HTTP, Rejected), [Health::Down, Health::Up], "it may work in the other cluster");
    monitor.set_service("web", &backends("http", "http"));
    let other_http = HTTP.replace(IP, OTHER);
    assert_eq!(monitor.health_after(OTHER, Up), [Health::Up; 2]);
    assert_eq!(monitor.health_after(&other_http, Up), [Health::Down, Health::Up]);
    assert_eq!(monitor.health_after(&other_http, Rejected), [Health::Down; 2], "this is an outage");
    monitor.set_service("web", &backends("http path=/typo", "http path=/typo"));
    assert_eq!(monitor.health_after(&other_http.replace('/', "/typo"), Rejected), [Health::Up; 2]);
    assert_eq!(monitor.health_after(OTHER, Rejected), [Health::Up, Health::Down], "the port still counts");
}

#[test]
fn the_probe_of_a_zone_counts_on_each_web_port_on_which_it_has_worked() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let mut own = with_probe("https", backend(1, &[IP]));
    let web_ports = own.web_ports();
    let web_probe = own.probe.take();
    own.origin = Some(Box::new(HostOrigin { web_ports, web_probe, ..HostOrigin::default() }));
    monitor.set_service("web", &[own]);
    let (http, https) = (format!("{HTTP} port=80"), format!("{HTTP} port=443").replace("http", "https"));
    for (probe, state) in [(IP, Up), ("104.16.1.1:443", Up), (&http, Up), (&https, Rejected)] {
        assert_eq!(monitor.health_after(probe, state), [Health::Up], "{probe}");
    }
    assert_eq!(monitor.health_after(&http, Rejected), [Health::Down]);
}

#[test]
fn an_error_counts_while_a_ready_cluster_only_declines_the_request() {
    const OTHER: &str = "104.16.2.1";
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let mut backends = [backend(1, &[IP]), backend(2, &[OTHER])].map(|own| with_probe("http", own));
    monitor.set_service("web", &backends);
    let other_http = &*HTTP.replace(IP, OTHER);
    for (probe, state, expected) in [
        (IP, Up, [Health::Up; 2]),
        (OTHER, Up, [Health::Up; 2]),
        (HTTP, Rejected, [Health::Up; 2]),
        (other_http, Declined, [Health::Down, Health::Up]),
        (HTTP, Declined, [Health::Up; 2]),
        (other_http, Rejected, [Health::Up, Health::Down]),
        (HTTP, Rejected, [Health::Up; 2]),
    ] {
        assert_eq!(monitor.health_after(probe, state), expected, "{probe} is {state:?}");
    }
    backends[1].ready = false;
    monitor.set_service("web", &backends);
    assert_eq!(monitor.health_after(other_http, Declined), [Health::Up; 2], "a refused route gives 404 too");
}

#[test]
fn the_probes_of_a_peer_are_limited_and_start_when_there_is_room() {
    let mut monitor = TestMonitor::new(QuorumConfig::Local);
    let (config, health) = config(&["a", "b", "c"], QuorumConfig::Local);
    let mut config = Config::clone(&config);
    let link = crate::settings::PeerLink { address: "192.0.2.1:8057".to_owned(), keys: Vec::new(), identity: None };
    config.clusters[1].source = ClusterSource::Peer(Box::new(link));
    // This permits one address.
    config.limits.memory_per_peer = 4096;
    monitor.inner.reconfigure(Arc::new(config), &health);
    monitor.set_service("web", &[backend(1, &[IP])]);

    let backends = [backend(1, &["104.16.1.2"]), backend(2, &["104.16.2.1"])];
    monitor.set_service("late", &backends);
    monitor.set_service("local", &[backend(2, &["104.16.2.2"])]);
    monitor.inner.tick(monitor.now);
    assert!(!monitor.effects().services.contains(&key("late")));
    assert_eq!(monitor.running(), [IP, "104.16.2.1", "104.16.2.2"]);
    assert_eq!(monitor.inner.unprobed_names(&label("b")), 1);

    monitor.set_service("web", &[]);
    monitor.inner.tick(monitor.now);
    assert!(monitor.effects().services.contains(&key("late")));
    monitor.set_service("late", &backends);
    assert_eq!(monitor.running(), ["104.16.1.2", "104.16.2.1", "104.16.2.2"]);
    assert_eq!(monitor.inner.unprobed_names(&label("b")), 0);
}
