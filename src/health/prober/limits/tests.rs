use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;

use signpost_core::model::probe_spec::ProbeSpec;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn requester(cluster: &str) -> Requester {
    Label::parse(cluster).unwrap()
}

fn tcp(address: impl Into<IpAddr>, port: u16) -> Probe {
    Probe { address: address.into(), port: NonZeroU16::new(port).unwrap(), spec: None }
}

fn with_spec(address: impl Into<IpAddr>, spec: &str) -> Probe {
    Probe { spec: Some(Arc::new(ProbeSpec::parse(spec, &[]).unwrap())), ..tcp(address, 80) }
}

/// Result of [`simulate`] for one target.
#[derive(Debug, Clone, Copy, Default)]
struct Outcome {
    starts: u32,
    /// Longest delay of a probe.
    max_delay: Duration,
}

/// Probes each target for `duration` with its interval. All probes are successful at once.
fn simulate(targets: &[(Probe, Requester, Duration)], duration: Duration) -> Vec<Outcome> {
    let start = Instant::now();
    let mut limits = ProbeLimits::new(16_384);
    let mut outcomes = vec![Outcome::default(); targets.len()];
    // The first probes are spread over the interval.
    let first = |n: usize| start + targets[n].2 * n as u32 / targets.len() as u32;
    let mut schedule: BTreeSet<(Instant, usize)> = (0..targets.len()).map(|n| (first(n), n)).collect();
    let mut attempts: Vec<(usize, Instant)> = (0..targets.len()).map(|n| (0, first(n))).collect();
    while let Some((now, n)) = schedule.pop_first().filter(|(now, _)| *now < start + duration) {
        let (probe, requester, interval) = &targets[n];
        let (passed, due) = &mut attempts[n];
        let next = match limits.start(probe, std::slice::from_ref(requester), passed, now) {
            Ok(charged) => {
                assert_eq!(charged, *requester);
                limits.finish(probe, &charged);
                outcomes[n].starts += 1;
                outcomes[n].max_delay = outcomes[n].max_delay.max(now - *due);
                *due = now + *interval;
                *due
            }
            Err(delay) => {
                assert!(delay.until > now);
                delay.until
            }
        };
        schedule.insert((next, n));
    }
    outcomes
}

#[test]
fn probes_with_one_destination_are_delayed_and_not_omitted() {
    let v4 = |network: u32, host: u32| Ipv4Addr::from(0x6810_0000 + (network << 8) + host);
    let v6 = |host: u16| Ipv6Addr::new(0x2606, 0x4700, 0, 0x1200 + (host & 0xff), 0, 0, 0, host);
    type Target = Box<dyn Fn(u32) -> Probe>;
    let cases: [(&str, u32, Target); 6] = [
        ("ports of an address", 50, Box::new(move |n| tcp(v4(0, 1), 1000 + n as u16))),
        ("paths of an address", 50, Box::new(move |n| with_spec(v4(0, 1), &format!("http path=/{n}")))),
        ("a /24 network", 500, Box::new(move |n| tcp(v4(0, n % 256), 1000 + n as u16))),
        ("a /56 network", 500, Box::new(move |n| tcp(v6(n as u16), 80))),
        ("a host name", 50, Box::new(move |n| with_spec(v4(n, 1), "https host=shop.example.com"))),
        ("a domain", 500, Box::new(move |n| with_spec(v4(n, 1), &format!("https host=s{n}.shop.example.com")))),
    ];
    for (case, rate, target) in cases {
        // Another cluster uses a few of the same destinations.
        let foreign = (0..2000).map(|n| (target(n), requester("other"), SECOND));
        let own = (2000..2010).map(|n| (target(n), requester("own"), 5 * SECOND));
        let targets: Vec<_> = foreign.chain(own).collect();
        let seconds = 60;
        let outcomes = simulate(&targets, seconds * SECOND);
        let (foreign, own) = outcomes.split_at(2000);
        let starts: u32 = outcomes.iter().map(|outcome| outcome.starts).sum();
        let per_second = starts / seconds;
        assert!((rate * 9 / 10..=rate * 11 / 10).contains(&per_second), "{case}: {per_second} probes per second");
        let counts = || foreign.iter().map(|outcome| outcome.starts);
        let min = counts().min().unwrap();
        let max = counts().max().unwrap();
        assert!(min > 0 && max - min <= 2, "{case}: {min} to {max} probes of a target");
        for outcome in own {
            assert!(outcome.starts >= 11 && outcome.max_delay < SECOND, "{case}: {outcome:?}");
        }
    }
}

#[test]
fn a_large_cluster_is_probed_without_delay() {
    let address = |n: u32| Ipv4Addr::from(0x6800_0000 + ((n / 250) << 8) + n % 250);
    let targets: Vec<_> = (0..50_000).map(|n| (tcp(address(n), 80), requester("large"), 5 * SECOND)).collect();
    let outcomes = simulate(&targets, 10 * SECOND);
    assert!(outcomes.iter().all(|outcome| outcome.starts == 2 && outcome.max_delay.is_zero()));
}

#[test]
fn one_cluster_does_not_displace_the_probes_of_others() {
    // 60,000 addresses every second are six times as much as the limit of a cluster.
    let address = |n: u32| Ipv4Addr::from(0x6800_0000 + ((n / 250) << 8) + n % 250);
    let many = (0..60_000).map(|n| (tcp(address(n), 80), requester("many"), SECOND));
    let few = (60_000..60_100).map(|n| (tcp(address(n), 80), requester("few"), SECOND));
    let outcomes = simulate(&many.chain(few).collect::<Vec<_>>(), 3 * SECOND);
    let starts: u32 = outcomes.iter().map(|outcome| outcome.starts).sum();
    assert!((3 * MAX_PROBES_PER_CLUSTER..=4 * MAX_PROBES_PER_CLUSTER + 500).contains(&starts), "{starts}");
    assert!(outcomes[60_000..].iter().all(|outcome| outcome.starts == 3 && outcome.max_delay < SECOND / 10));
}

/// Starts probes that do not end, until a limit of running probes is reached. Returns their number.
fn start_hanging(limits: &mut ProbeLimits, cluster: &str, target: impl Fn(u32) -> Probe, now: &mut Instant) -> u32 {
    for n in 0.. {
        *now += SECOND / 40;
        let probe = target(n);
        let mut passed = 0;
        match limits.start(&probe, &[requester(cluster)], &mut passed, *now) {
            Ok(_) => {}
            Err(delay) => {
                assert_eq!(delay, Delay { limit: ProbeLimit::Running, until: *now + RETRY_DELAY });
                return n;
            }
        }
    }
    unreachable!("the limit is finite")
}

#[test]
fn hanging_probes_of_one_cluster_leave_room_for_others() {
    let v4 = |network: u32, host: u32| Ipv4Addr::from(0x6810_0000 + (network << 8) + host);
    type Target = Box<dyn Fn(u32) -> Probe>;
    let cases: [(&str, u32, Target); 3] = [
        ("all", 1_000, Box::new(move |n| tcp(v4(n, 1), 80))),
        ("of a network", MAX_RUNNING_PER_NETWORK as u32, Box::new(move |n| tcp(v4(0, n % 256), 80))),
        ("requests", MAX_RUNNING_REQUESTS as u32, Box::new(move |n| with_spec(v4(n, 1), "http"))),
    ];
    for (case, limit, target) in cases {
        let mut limits = ProbeLimits::new(if case == "all" { 1_000 } else { 16_384 });
        let mut now = Instant::now();
        assert_eq!(start_hanging(&mut limits, "a", &target, &mut now), limit / 2, "{case}");
        assert_eq!(start_hanging(&mut limits, "b", &target, &mut now), limit / 4, "{case}");
        // Both clusters may ask for a probe. It counts for the one that has room.
        now += SECOND;
        let requesters = [requester("a"), requester("c")];
        assert_eq!(limits.start(&target(0), &requesters, &mut 0, now), Ok(requester("c")), "{case}");
        for n in 0..limit / 2 {
            limits.finish(&target(n), &requester("a"));
        }
        now += SECOND;
        assert!(limits.start(&target(0), &[requester("a")], &mut 0, now).is_ok(), "{case}");
    }
}

#[test]
fn unused_destinations_are_forgotten() {
    let mut limits = ProbeLimits::new(100);
    let mut now = Instant::now();
    for n in 0..10 * MIN_CLEANUP_SIZE as u32 {
        now += SECOND / 100;
        let probe = tcp(Ipv4Addr::from(0x6800_0000 + n), 80);
        let requester = limits.start(&probe, &[requester("a")], &mut 0, now).unwrap();
        limits.finish(&probe, &requester);
    }
    assert!(limits.rates.destinations.len() <= MIN_CLEANUP_SIZE && limits.running_by_network.is_empty());
}

#[test]
fn a_shared_probe_does_not_wait_behind_the_probes_of_services() {
    let mut limits = ProbeLimits::new(10_000);
    let cluster = [Label::parse("a").unwrap()];
    let now = Instant::now();
    let shared = tcp([192, 0, 2, 1], 80);
    let request = Probe { spec: Some(Arc::new(ProbeSpec::parse("http", &[]).unwrap())), ..shared };
    let delayed = (0..1_000).filter(|_| limits.start(&request, &cluster, &mut 0, now).is_err()).count();
    assert!(delayed > 900 && limits.start(&shared, &cluster, &mut 0, now).is_ok(), "{delayed}");
}
