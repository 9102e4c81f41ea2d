//! Concurrent readers and one writer: each answer corresponds to one published state, never to a mixture of
//! two.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "needs real threads and a deadline")]

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::dns::zonefile;
use signpost_core::model::{ClusterBackend, ClusterId, FederatedService, View, ViewRule};
use signpost_core::table::{Publisher, TableReader};
use signpost_core::test_support::small_federation::parse_query;
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

/// Minimum number of rounds for the writer and for each reader, even on a slow machine. The rounds of a reader count
/// after it has received all states.
const MIN_ROUNDS: u64 = 2000;
/// Number of names for other services that the writer adds and removes.
const OTHER_NAMES: u16 = 1000;

/// Returns one of the three states of the observed service. They differ in the number of clusters and in all
/// numbers.
fn state(n: u16) -> Vec<ClusterBackend> {
    (0..=n)
        .map(|c| ClusterBackend {
            ports: vec![port("client", 1000 + n)],
            ..load_balancer(c, &format!("10.{c}.{n}.1"), &[&format!("104.{n}.{c}.1"), &format!("104.{n}.{c}.2")])
        })
        .collect()
}

fn federated_service(name: &str, backends: Vec<ClusterBackend>) -> FederatedService {
    FederatedService::new(key("ns", name), backends)
}

/// Reader of the table and its responder.
struct ObservingReader {
    reader: TableReader,
    responder: Responder,
    buffer: Vec<u8>,
}

impl ObservingReader {
    /// Returns the header and the records of the answer in wire format, sorted because their order is random.
    fn answer(&mut self, query: &TestQuery) -> Vec<Vec<u8>> {
        let query = query.to_vec();
        self.buffer[..query.len()].copy_from_slice(&query);
        let client = Client {
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            policy: ViewRule::Fixed(View::External).into(),
            transport: Transport::Udp,
            keepalive: 0,
        };
        match self.reader.with(|table| self.responder.answer(table, client, &mut self.buffer, query.len())) {
            ResponseAction::Send { length, .. } => {
                let (head, mut rest) = self.buffer[..usize::from(length)].split_at(query.len());
                let mut parts = vec![head.to_vec()];
                while !rest.is_empty() {
                    // The owner is a compression pointer, or labels that end with one.
                    let mut at = 0;
                    while rest[at] < 0xC0 {
                        at += 1 + usize::from(rest[at]);
                    }
                    let end = at + 12 + usize::from(u16::from_be_bytes([rest[at + 10], rest[at + 11]]));
                    parts.push(rest[..end].to_vec());
                    rest = &rest[end..];
                }
                parts.sort();
                parts
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn an_answer_never_mixes_two_published_states() {
    read_while_writing(Duration::from_secs(1));
}

#[test]
#[ignore = "slow: run `make release-check`"]
fn an_answer_never_mixes_two_published_states_in_a_long_run() {
    read_while_writing(Duration::from_secs(30));
}

/// Runs two readers and the writer for at least `duration`, and checks each answer.
fn read_while_writing(duration: Duration) {
    let TestServer { config, mut publisher, reader, .. } =
        TestServer::new(config(vec![cluster("c0", "r"), cluster("c1", "r"), cluster("c2", "r")]), ZONE_FILE).synced();
    let zones = [zonefile::parse(ZONE_FILE, &config.zones[0].name, "z".as_ref()).expect("the zone file is valid")];
    let fixed = federated_service("fixed", vec![load_balancer(0, "10.0.0.1", &["104.9.9.9"])]);
    let publish =
        |publisher: &mut Publisher, service: &FederatedService| drop(publisher.publish(&service.key, Some(service)));
    publish(&mut publisher, &fixed);

    let observed =
        [parse_query("watched.ns A"), parse_query("_client._tcp.watched.ns SRV"), parse_query("watched.ns SRV")];
    let constant = [parse_query("fixed.ns A"), parse_query("ns A"), parse_query("never.ns A"), parse_query("ns1 A")];
    let mut observer = ObservingReader { reader: reader.clone(), responder: Responder::new(3), buffer: vec![0; 2048] };
    let mut allowed: Vec<BTreeSet<Vec<Vec<u8>>>> = vec![BTreeSet::new(); observed.len()];
    for n in 0..3 {
        publish(&mut publisher, &federated_service("watched", state(n)));
        for (query, set) in observed.iter().zip(&mut allowed) {
            assert!(set.insert(observer.answer(query)), "the states differ");
        }
    }
    let expected: Vec<_> = constant.iter().map(|query| observer.answer(query)).collect();

    let stop = AtomicBool::new(false);
    let writes = AtomicU64::new(0);
    let reads = [AtomicU64::new(0), AtomicU64::new(0)];
    std::thread::scope(|scope| {
        // Stops the other threads when a thread ends, also by a panic.
        struct StopReaders<'a>(&'a AtomicBool);
        impl Drop for StopReaders<'_> {
            fn drop(&mut self) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        for (n, count) in reads.iter().enumerate() {
            let reader = reader.clone();
            let stop = &stop;
            let allowed = &allowed;
            let observed = &observed;
            let constant = &constant;
            let expected = &expected;
            scope.spawn(move || {
                let _stop = StopReaders(stop);
                let mut observer =
                    ObservingReader { reader, responder: Responder::new(n as u64), buffer: vec![0; 2048] };
                let mut seen: BTreeSet<Vec<Vec<u8>>> = BTreeSet::new();
                while !stop.load(Ordering::Relaxed) {
                    for (query, allowed) in observed.iter().zip(allowed) {
                        let answer = observer.answer(query);
                        assert!(allowed.contains(&answer), "{answer:?} is not a published state of {query:?}");
                        seen.insert(answer);
                    }
                    for (query, expected) in constant.iter().zip(expected) {
                        assert_eq!(observer.answer(query), *expected, "{query:?}");
                    }
                    // Each query has three states.
                    if seen.len() == 3 * observed.len() {
                        count.fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
        let _stop = StopReaders(&stop);
        let start = Instant::now();
        let deadline = Instant::now() + Duration::from_secs(120);
        let slowest = || reads.iter().map(|count| count.load(Ordering::Relaxed)).min().expect("two readers");
        let mut n = 0u16;
        while start.elapsed() < duration || writes.load(Ordering::Relaxed) < MIN_ROUNDS || slowest() < MIN_ROUNDS {
            assert!(Instant::now() < deadline, "too slow: {writes:?} writes, {reads:?} reads");
            assert!(!stop.load(Ordering::Relaxed), "a reader has failed");
            n = (n + 1) % OTHER_NAMES;
            publish(&mut publisher, &federated_service("watched", state(n % 3)));
            let other = change_other_services(&mut publisher, n);
            if n.is_multiple_of(100) {
                let services = [federated_service("watched", state(n / 100 % 3)), fixed.clone(), other];
                let fill = |table: &mut Publisher| services.iter().for_each(|service| publish(table, service));
                drop(publisher.replace(config.clone(), &zones, fill, |_: ClusterId| true));
            }
            writes.fetch_add(1, Ordering::Relaxed);
        }
    });
}

/// Adds and removes services that the readers do not query. Returns the service of round `n`.
fn change_other_services(publisher: &mut Publisher, n: u16) -> FederatedService {
    let name = format!("churn-{n}");
    let other = FederatedService::new(
        key(if n.is_multiple_of(2) { "ns" } else { "other" }, &name),
        vec![load_balancer(n % 3, "10.0.0.1", &[&format!("104.7.{}.{}", n / 250, n % 250)])],
    );
    publisher.publish(&other.key, (!n.is_multiple_of(5)).then_some(&other));
    // Removes or empties a service of an earlier round.
    let old = FederatedService::new(key("other", &format!("churn-{}", (n + 501) % OTHER_NAMES)), vec![]);
    publisher.publish(&old.key, n.is_multiple_of(3).then_some(&old));
    other
}
