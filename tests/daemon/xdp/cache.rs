//! Answers from inside the XDP program: their content, their order and their age.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use signpost_core::random::Random;
use signpost_core::test_support::test_query::TestQuery;
use signpost_testkit::frames::{FrameClient, encode};
use signpost_testkit::veth::VethPair;
use signpost_testkit::wait_for;

use super::server::{
    ANSWERS_UNTIL_STORED, CACHE, Files, PathCounts, QUEUES, SOCKETS, SOURCES, WORKER, XdpServer, answer_data, query,
    server_address, service,
};
use crate::server::DEADLINE;

const STORES: &str = "signpost_xdp_cache_stores_total";

/// The questions and their responses have odd and even lengths. `XdpServer::ask` verifies the checksums.
#[test]
#[ignore = "needs root and BPF: run `make test`"]
fn responses_have_the_id_the_flags_and_the_letter_case_of_the_query() {
    const ROUNDS: u64 = 20;
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let client = FrameClient::open(&pair);
    let questions = ["one.n A", "one.n AAAA", "odd TXT", "even TXT", "www.child A", "mail AAAA", "no.n A", "not.n A"];
    let queries: Vec<_> = questions.iter().flat_map(|question| [query(question), query(question).edns(1232)]).collect();
    // Each query has four variants: with and without the flags RD and CD.
    let with_flags = |query: &TestQuery, variant: u8| {
        let mut wire = query.to_vec();
        wire[2..4].copy_from_slice(&[variant & 1, (variant & 2) << 3]);
        wire
    };
    let variants = queries.iter().flat_map(|query| (0..4).map(|variant| with_flags(query, variant)));
    server.store(&client, &SOURCES, &variants.collect::<Vec<_>>());
    let mut random = Random::new(1);
    let counts = server.count_paths(|| {
        for (query, source) in queries.iter().flat_map(|query| SOURCES.map(|source| (query, source))) {
            for _ in 0..ROUNDS {
                let [high, low, variant, ..] = random.draw().to_le_bytes();
                let mut wire = with_flags(&query.clone().mixed_case(random.draw()), variant);
                wire[..2].copy_from_slice(&[high, low]);
                let expected = server.ask(&client, source, SOCKETS, &wire);
                assert_eq!(server.ask(&client, source, WORKER, &wire), expected, "worker: {wire:02x?}");
                assert_eq!(server.ask(&client, source, CACHE, &wire), expected, "cache: {wire:02x?}");
            }
        }
    });
    let each = ROUNDS * (queries.len() * SOURCES.len()) as u64;
    assert_eq!(counts, PathCounts { worker: each, cache: each });
    // Answers from the cache count as queries, too.
    let total = server.settled_counts();
    server.wait_for_metric("signpost_queries_total", "", total.worker + total.cache + each);
}

#[test]
#[ignore = "needs root and BPF: run `make test`"]
fn all_orders_of_the_addresses_are_equally_frequent() {
    const QUERIES: usize = 4800;
    /// Limit of the chi-squared statistic. With up to 23 degrees of freedom, a uniform shuffle exceeds it less than
    /// once in ten million runs.
    const LIMIT: f64 = 80.0;
    let addresses = ["8.8.4.1", "8.8.4.2", "8.8.4.3", "8.8.4.4"];
    let files = Files::new();
    files.add_service("four", &addresses);
    files.add_service("two-of-four", &addresses);
    files.edit_config("ttl: 30", "services: [{name: two-of-four, namespace: n, maxAnswers: 2}]");
    files.write("east/pairs.yaml", &service("pairs", &addresses[..2]));
    files.write("west/pairs.yaml", &service("pairs", &addresses[2..]));
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, files);
    let client = FrameClient::open(&pair);
    let count_orders = |wire: &[u8], port| {
        let mut orders: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
        for _ in 0..QUERIES {
            *orders.entry(server.ask(&client, SOURCES[0], port, wire)).or_default() += 1;
        }
        orders
    };
    for (question, possible) in [("four.n A", 24), ("two-of-four.n A", 12)] {
        let wire = query(question).to_vec();
        server.store(&client, &SOURCES[..1], std::slice::from_ref(&wire));
        let counts = server.count_paths(|| {
            let orders = count_orders(&wire, CACHE);
            assert_eq!(orders.len(), possible, "{question}");
            let expected = (QUERIES / possible) as f64;
            let deviation = |count: &usize| (*count as f64 - expected).powi(2) / expected;
            assert!(orders.values().map(deviation).sum::<f64>() < LIMIT, "{question}: {:?}", orders.values());
            assert!(orders.keys().eq(count_orders(&wire, SOCKETS).keys()), "{question}: the sockets differ");
        });
        assert_eq!(counts.worker, 0, "{question}");
    }
    // These answers have one address of each cluster before any second one, so only some orders are possible.
    let wire = query("pairs.n A").to_vec();
    assert!(count_orders(&wire, CACHE).keys().eq(count_orders(&wire, SOCKETS).keys()));
}

#[test]
#[ignore = "needs root and BPF: run `make test`"]
fn answers_that_depend_on_weights_or_on_the_client_are_not_stored() {
    const REPETITIONS: usize = 200;
    let files = Files::new();
    let places = "[{region: us-east-1, cidrs: [192.0.2.0/24]}, {region: us-west-2, cidrs: [198.51.100.0/24]}]";
    for (cluster, address) in [("east", "8.8.6.1"), ("west", "8.8.6.2")] {
        files.write(&format!("{cluster}/near.yaml"), &service("near", &[address]));
        files.write(&format!("{cluster}/weighted.yaml"), &service("weighted", &[address]));
        let sticky = service("sticky", &[address]).replace("spec: {", "spec: {sessionAffinity: ClientIP, ");
        files.write(&format!("{cluster}/sticky.yaml"), &sticky);
    }
    files.edit("west/weighted.yaml", "namespace: n", "namespace: n, annotations: {signpost.dev/weight: '25'}");
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, files);
    let client = FrameClient::open(&pair);
    let first_address = |source: &str, question: &str| {
        let source = SocketAddr::new(source.parse().expect("an address"), 40_000);
        answer_data(&server.ask(&client, source, CACHE, &query(question).to_vec())).swap_remove(0)
    };

    // The expected number is 40, and 100 without weights.
    let west = (0..REPETITIONS).filter(|_| first_address("203.0.113.1", "weighted.n A") == "8.8.6.2").count();
    assert!((10..=75).contains(&west), "the cluster with a fifth of the weight is first in {west} answers");

    let sticky: BTreeSet<String> =
        (0..REPETITIONS).map(|network| first_address(&format!("10.1.{network}.1"), "sticky.n A")).collect();
    assert_eq!(sticky.len(), 2, "networks are assigned to both clusters");

    server.files.edit_config("places: []", &format!("places: {places}"));
    server.reload();
    for (source, nearest) in [("192.0.2.7", "8.8.6.1"), ("198.51.100.7", "8.8.6.2")] {
        // Clients without a known place get both clusters.
        (0..REPETITIONS).for_each(|_| drop(first_address("203.0.113.1", "near.n A")));
        (0..REPETITIONS).for_each(|_| assert_eq!(first_address(source, "near.n A"), nearest));
    }
    assert_eq!((server.settled_counts().cache, server.metric(STORES, "")), (0, 0));
    server.store(&client, &SOURCES, &[query("ns1 A").to_vec()]);
}

/// The order of the answers proves the result, so the test needs no clock: after the sockets have returned a new
/// address, the cache never returns the old one.
#[test]
#[ignore = "needs root and BPF: run `make test`"]
fn the_cache_is_never_older_than_the_record_table() {
    const CHANGES: u64 = 60;
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let client = FrameClient::open(&pair);
    let mut stores = 0;
    for change in 1..=CHANGES {
        // A reload replaces the whole record table, and a manifest changes one name in it.
        let is_reload = change % 3 == 0;
        let wire = query(if is_reload { "ns1 A" } else { "one.n A" }).to_vec();
        let ask = |port| answer_data(&server.ask(&client, SOURCES[0], port, &wire)).concat();
        wait_for("a stored answer", DEADLINE, || {
            (0..ANSWERS_UNTIL_STORED).for_each(|_| drop(ask(CACHE)));
            if server.metric(STORES, "") > stores { Ok(()) } else { Err(format!("change {change}")) }
        });
        stores = server.metric(STORES, "");
        let (old, new) = (ask(SOCKETS), format!("8.8.7.{change}"));
        if is_reload {
            server.files.edit("example.com.zone", &format!("ns1 A {old}\n"), &format!("ns1 A {new}\n"));
            server.signal(Signal::HUP);
        } else {
            server.files.write("east/one.yaml", &service("one", &[&new]));
        }
        let start = Instant::now();
        while ask(SOCKETS) != new {
            let cached = ask(CACHE);
            assert!(cached == old || cached == new, "change {change}: {cached}");
            assert!(start.elapsed() < DEADLINE, "change {change} has no effect");
        }
        assert_eq!(ask(CACHE), new, "change {change}: the cache is older than the sockets");
    }
    let counts = server.settled_counts();
    assert!(counts.cache > counts.worker, "{counts:?}");
}

/// A process that does not run cannot invalidate its answers.
#[test]
#[ignore = "needs root and BPF: run `make test`"]
fn the_cache_of_a_stopped_process_does_not_answer() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let client = FrameClient::open(&pair);
    let wire = query("one.n A").to_vec();
    server.store(&client, &SOURCES[..1], std::slice::from_ref(&wire));
    server.signal(Signal::STOP);
    wait_for("a query without an answer", DEADLINE, || {
        client.send(&encode(SOURCES[0], server_address(SOURCES[0].ip(), CACHE), &wire));
        server.expect_packets(1);
        client.receive(Duration::from_millis(500)).map_or(Ok(()), |reply| Err(format!("{reply:02x?}")))
    });
    server.signal(Signal::CONT);
    // The query has waited in the receive ring.
    assert_eq!(answer_data(&client.receive(DEADLINE).expect("a reply").payload), ["8.8.1.1"]);
    server.store(&client, &SOURCES[..1], &[wire]);
}
