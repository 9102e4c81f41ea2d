//! A million mutated queries get the same responses from the sockets and the AF_XDP workers.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::thread;

use signpost_core::random::Random;
use signpost_core::test_support::test_query::TestQuery;
use signpost_testkit::veth::{SERVER, VethPair};

use super::server::{Files, PORTS, QUEUES, XdpServer, connect, query};

/// Number of queries that are sent before the responses are read. Both paths together fit into a veth ring.
const BATCH: usize = 50;
/// Batches for each address family.
const BATCHES: usize = 10_000;
const HEADER: usize = 12;
const COOKIE_OPTION: u16 = 10;

fn simple_queries() -> Vec<Vec<u8>> {
    let questions = ["one.n A", "three.n A", "one.n AAAA", "odd TXT", "even TXT", "ns1 A", "no.n A", "x.any A"];
    questions.iter().flat_map(|question| [query(question).to_vec(), query(question).edns(1232).to_vec()]).collect()
}

fn other_queries() -> Vec<Vec<u8>> {
    let queries = [
        query("one.n A").edns(1232).option(COOKIE_OPTION, b"12345678"),
        query("three.n A").edns(512).option(8, &[0, 1, 24, 0, 192, 0, 2]),
        query("_http._tcp.one.n SRV").edns(4096),
        query("www.child A"),
        query("www A"),
        query("mail ANY"),
        query(&format!("{0}.{0}.any A", "x".repeat(53))),
        TestQuery::new("example.com", 15),
        TestQuery::new("example.net", 1),
    ];
    queries.iter().map(TestQuery::to_vec).collect()
}

/// Applies one to three random changes.
fn mutate(query: &mut Vec<u8>, random: &mut Random) {
    for _ in 0..=random.below(3) {
        let at = random.below(query.len() as u32) as usize;
        let octet = random.draw() as u8;
        match random.below(10) {
            0..=2 => query[at] ^= 1 << (octet % 8),
            // This bit distinguishes upper and lower case, but only in letters.
            3..=5 => query[at] ^= 0x20,
            6 => query[at] = octet,
            7 => query.insert(at, octet),
            8 => query.truncate(at.max(2)),
            _ => query.resize(query.len() + usize::from(octet % 8) + 1, octet),
        }
    }
}

/// Returns false for the packets that Signpost drops: incomplete headers, and responses.
fn gets_response(query: &[u8]) -> bool {
    query.len() >= HEADER && query[2] & 0x80 == 0
}

/// Returns a response with sorted answers, and without the part of a server cookie that depends on the time.
fn normalized(response: &[u8]) -> Vec<u8> {
    let number = |at: usize| usize::from(u16::from_be_bytes([response[at], response[at + 1]]));
    let end_of_name = |mut at: usize| loop {
        match response[at] {
            0 => break at + 1,
            0xc0.. => break at + 2,
            length => at += usize::from(length) + 1,
        }
    };
    let start = if number(4) == 0 { HEADER } else { end_of_name(HEADER) + 4 };
    let mut answers = Vec::new();
    let mut end = start;
    for _ in 0..number(6) {
        let data = end_of_name(end) + 10;
        answers.push(&response[end..data + number(data - 2)]);
        end = data + number(data - 2);
    }
    answers.sort_unstable();
    let mut rest = response[end..].to_vec();
    // The option has a client cookie of 8 octets, 4 constant octets, the time and the hash (RFC 9018).
    if let Some(option) = rest.windows(28).position(|option| option[..4] == [0, COOKIE_OPTION as u8, 0, 24]) {
        rest[option + 16..option + 28].fill(0);
    }
    [&response[..start], &answers.concat(), &rest].concat()
}

fn send(socket: &UdpSocket, batch: &[Vec<u8>]) {
    for query in batch {
        socket.send(query).expect("the query is sent");
    }
}

/// Returns the response to each query of a batch, or an empty one if none is expected.
fn receive(socket: &UdpSocket, batch: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut responses = vec![Vec::new(); batch.len()];
    let mut buffer = [0; 2048];
    for _ in batch.iter().filter(|query| gets_response(query)) {
        let Ok(length) = socket.recv(&mut buffer) else {
            let missing = batch.iter().zip(&responses).find(|(query, got)| gets_response(query) && got.is_empty());
            panic!("{socket:?} to {:?}: no response to {missing:02x?}", socket.peer_addr());
        };
        let response = &buffer[..length];
        let index = usize::from(buffer[1]);
        let is_expected = batch.get(index).is_some_and(|query| query[0] == response[0] && gets_response(query));
        assert!(is_expected && responses[index].is_empty(), "{:?}: unexpected {response:02x?}", socket.peer_addr());
        responses[index] = response.to_vec();
    }
    responses
}

fn assert_same(batch: &[Vec<u8>], expected: &[Vec<u8>], actual: &[Vec<u8>]) {
    for ((query, expected), actual) in batch.iter().zip(expected).zip(actual) {
        let is_same = expected == actual || normalized(expected) == normalized(actual);
        assert!(is_same, "query: {query:02x?}\nsockets: {expected:02x?}\nAF_XDP: {actual:02x?}");
    }
}

/// Compares the two paths of one address.
fn compare_paths(pair: &VethPair, address: IpAddr) {
    let originals = [simple_queries(), other_queries()].concat();
    let sockets = PORTS.map(|port| connect(pair, SocketAddr::new(address, port)));
    let mut random = Random::new(u64::from(address.is_ipv6()));
    for number in 0..BATCHES {
        let mutated = |index: usize| {
            let mut query = originals[random.below(originals.len() as u32) as usize].clone();
            mutate(&mut query, &mut random);
            query[..2].copy_from_slice(&[number as u8, index as u8]);
            query
        };
        let batch: Vec<Vec<u8>> = (0..BATCH).map(mutated).collect();
        sockets.iter().for_each(|socket| send(socket, &batch));
        let [expected, of_worker] = sockets.each_ref().map(|socket| receive(socket, &batch));
        assert_same(&batch, &expected, &of_worker);
    }
}

#[test]
fn a_million_mutated_queries_get_the_same_responses_on_all_paths() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    thread::scope(|scope| {
        for address in SERVER.addresses() {
            let pair = &pair;
            scope.spawn(move || compare_paths(pair, address));
        }
    });
    assert_eq!(server.packets(), (2 * BATCHES * BATCH) as u64);
}
