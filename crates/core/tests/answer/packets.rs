//! Arbitrary packets: the responder never panics, never answers a response, and respects size limits and
//! processing time.

use std::net::IpAddr;
use std::time::Duration;

use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::model::{ClusterId, View, ViewRule};
use signpost_core::test_support::test_query::{TCP, TestQuery};
use signpost_core::test_support::*;

const PACKET_COUNT: usize = 1_000_000;
/// Size of the buffer for a UDP message in `net`.
const UDP_BUFFER_SIZE: usize = 2048;

/// xorshift64* generator (Vigna 2016). The seed alone reproduces every packet.
struct PacketRandom(u64);

impl PacketRandom {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 16
    }

    fn below(&mut self, n: usize) -> usize {
        (self.next() % n as u64) as usize
    }
}

const STATIC_DATA: &str = "\
www CNAME svc.ns
loop CNAME loop2
loop2 CNAME loop
old DNAME ns
*.wild TXT \"wild\"
sub NS ns.sub
ns.sub A 192.0.2.7
sub DS 1 8 2 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff
deep.er.name MX 10 svc.ns
";

/// Creates a server with all kinds of static data, services, and an unsynced cluster.
fn test_server() -> TestServer {
    let mut config = config(vec![cluster("c0", "r0"), cluster("c1", "r0"), cluster("c2", "r1")]);
    config.clusters[2].namespaces = signpost_core::settings::Namespaces::Only(vec![label("late")]);
    let mut server = TestServer::new(config, &format!("{ZONE_FILE}{STATIC_DATA}"));
    server.publisher.set_synced(ClusterId(0));
    server.publisher.set_synced(ClusterId(1));
    for (n, name) in ["svc", "other"].into_iter().enumerate() {
        let backend = |c: u16| load_balancer(c, &format!("10.{c}.{n}.1"), &[&format!("104.{c}.{n}.1"), "2600::1"]);
        server.publish(key("ns", name), vec![backend(0), backend(1)]);
    }
    let mut pods = load_balancer(0, "10.0.0.9", &[]);
    pods.cluster_address = signpost_core::model::ClusterAddress::Headless;
    pods.pods = (0..200)
        .map(|i| signpost_core::model::Pod {
            hostname: label(&format!("pod-{i}")),
            addresses: addresses(&[&format!("10.9.0.{i}")]),
            ports: [port("client", 2379)].into(),
        })
        .collect();
    server.publish(key("ns", "pods"), vec![pods]);
    server
}

/// Returns meaningful messages, whose mutations reach every branch.
fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> = [
        TestQuery::new("svc.ns.example.com", 1),
        TestQuery::new("svc.ns.example.com", 28).edns(1232),
        TestQuery::new("_client._tcp.svc.ns.example.com", 33).edns(4096),
        TestQuery::new("c0.svc.ns.example.com", 1).mixed_case(0x5555_5555),
        TestQuery::new("pod-7.c0.pods.ns.example.com", 255),
        TestQuery::new("pods.ns.example.com", 33).edns(512),
        TestQuery::new("pods.ns.example.com", 1),
        TestQuery::new("www.example.com", 1).edns(1232).option(3, &[]),
        TestQuery::new("loop.example.com", 16),
        TestQuery::new("svc.old.example.com", 1),
        TestQuery::new("a.wild.example.com", 16),
        TestQuery::new("x.sub.example.com", 1).edns(700),
        TestQuery::new("sub.example.com", 43),
        TestQuery::new("x.late.example.com", 1).edns(1232),
        TestQuery::new("nothing.at.all.example.com", 1),
        TestQuery::new("example.com", 6).edns(1232).option(8, &[0, 1, 24, 0, 192, 0, 2]).option(11, &[]),
        TestQuery::new("example.net", 1).edns(1232).option(10, &[1, 2, 3, 4, 5, 6, 7, 8]),
        TestQuery::new("example.com", 252),
        TestQuery { qclass: 3, ..TestQuery::new("version.bind", 16) },
        TestQuery { opcode: 5, ..TestQuery::new("example.com", 6) },
        TestQuery { opcode: 4, ..TestQuery::new("example.com", 6) },
        TestQuery::new("", 2),
    ]
    .iter()
    .map(TestQuery::to_vec)
    .collect();
    let mut two_questions = seeds[0].clone();
    two_questions[5] = 2;
    two_questions.extend_from_slice(&[0xC0, 12, 0, 28, 0, 1]);
    let mut compressed_owner = seeds[0].clone();
    compressed_owner[11] = 2;
    compressed_owner.extend_from_slice(&[0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 1, 2, 3, 4]);
    compressed_owner.extend_from_slice(&[0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0]);
    let mut pointer_question = seeds[0][..12].to_vec();
    pointer_question.extend_from_slice(&[0xC0, 12, 0, 1, 0, 1]);
    let mut longest = seeds[0][..12].to_vec();
    longest.extend((0..127).flat_map(|_| [1, b'a']));
    longest.extend_from_slice(&[0, 0, 1, 0, 1]);
    seeds.extend([two_questions, compressed_owner, pointer_question, longest]);
    seeds
}

fn mutate(packet: &mut Vec<u8>, seeds: &[Vec<u8>], random: &mut PacketRandom) {
    packet.clear();
    packet.extend_from_slice(&seeds[random.below(seeds.len())]);
    for _ in 0..random.below(5) {
        let at = random.below(packet.len().max(1));
        match random.below(9) {
            0 if !packet.is_empty() => packet[at] ^= 1 << random.below(8),
            1 if !packet.is_empty() => packet[at] = random.next() as u8,
            // Values at limits of the message format.
            2 if !packet.is_empty() => packet[at] = [0, 1, 63, 64, 127, 128, 0xC0, 255][random.below(8)],
            3 => packet.truncate(at),
            4 => packet.insert(at.min(packet.len()), random.next() as u8),
            5 if !packet.is_empty() => drop(packet.remove(at)),
            // The end of another message.
            6 => {
                let other = &seeds[random.below(seeds.len())];
                packet.truncate(at);
                packet.extend_from_slice(&other[random.below(other.len())..]);
            }
            7 => packet.extend((0..random.below(40)).map(|_| random.next() as u8)),
            // Counts and flags of the header.
            _ if packet.len() > 12 => {
                let at = 2 + random.below(10);
                packet[at] = random.next() as u8;
            }
            _ => {}
        }
    }
    packet.truncate(UDP_BUFFER_SIZE);
}

/// Returns the maximum length of the answer (RFC 6891): the largest payload size that any OPT record in the
/// packet could have.
fn allowed_udp(packet: &[u8]) -> usize {
    // The packet is not parsed, because this would repeat the code under test. Any octets that look like an
    // OPT record count.
    let opts = packet.windows(5).filter(|w| w[..3] == [0, 0, 41]);
    opts.map(|w| usize::from(u16::from_be_bytes([w[3], w[4]])).clamp(512, 1232)).max().unwrap_or(512)
}

#[test]
fn mutated_packets_get_valid_answers_or_none() {
    let server = test_server();
    let seeds = seeds();
    let mut random = PacketRandom(0x5157_9057);
    let mut responder = Responder::new(9);
    let address: IpAddr = "127.0.0.1".parse().unwrap();
    let views = [View::External, View::Internal(ClusterId(0)), View::Internal(ClusterId(2))];
    let mut packet = Vec::with_capacity(UDP_BUFFER_SIZE + 64);
    let mut datagram = vec![0u8; UDP_BUFFER_SIZE];
    let mut stream = vec![0u8; 65_535];
    let mut answered = 0u32;
    let mut dropped = 0u32;
    let mut rcodes = [0u32; 16];
    for n in 0..PACKET_COUNT {
        mutate(&mut packet, &seeds, &mut random);
        let view = ViewRule::Fixed(views[n % views.len()]);
        for (transport, buffer) in [(Transport::Udp, &mut datagram), (TCP, &mut stream)] {
            buffer[..packet.len()].copy_from_slice(&packet);
            let client = Client { address, policy: view.into(), transport, keepalive: 100 };
            let must_drop = packet.len() < 12 || packet[2] & 0x80 != 0;
            match server.reader.with(|table| responder.answer(table, client, buffer, packet.len())) {
                ResponseAction::Send { length, .. } => {
                    let length = usize::from(length);
                    answered += 1;
                    assert!(!must_drop, "packet {n} gets no answer: {packet:?}");
                    let max_length = if transport == Transport::Udp { allowed_udp(&packet) } else { 65_535 };
                    assert!(
                        (12..=max_length).contains(&length),
                        "packet {n}: {length} octets, allowed {max_length}: {packet:?}"
                    );
                    assert_eq!(buffer[..2], packet[..2], "packet {n}: the id");
                    assert_eq!(buffer[2] & 0x80, 0x80, "packet {n}: QR");
                    assert_eq!(buffer[2] & 0x79, packet[2] & 0x79, "packet {n}: opcode and RD");
                    assert_eq!(buffer[3] & 0xF0, 0, "packet {n}: RA, Z, AD and CD");
                    rcodes[usize::from(buffer[3] & 0x0F)] += 1;
                }
                ResponseAction::Drop(_) => {
                    dropped += 1;
                    assert!(must_drop, "packet {n} gets an answer: {packet:?}");
                }
            }
        }
    }
    assert_eq!(answered + dropped, 2 * PACKET_COUNT as u32);
    // The mutations reach all response codes. BADVERS is 0 in the header, with upper bits in OPT.
    for rcode in [0, 1, 2, 3, 4, 5] {
        assert!(rcodes[rcode] > 1000, "RCODE {rcode} came {} times: {rcodes:?}", rcodes[rcode]);
    }
    assert!(dropped > 1000);
}

/// Checks that the most expensive messages take linear time, even if the counts in their headers are wrong.
#[test]
fn processing_time_is_linear_in_the_message_length() {
    let mut server = test_server();
    let header = |counts: [u8; 6]| {
        let mut m = vec![0, 1, 0, 0, 0, 1];
        m.extend_from_slice(&counts);
        m.extend_from_slice(b"\x03svc\x02ns\x07example\x03com\x00\x00\x01\x00\x01");
        m
    };
    let full = |mut head: Vec<u8>, unit: &[u8]| {
        while head.len() + unit.len() <= 65_535 {
            head.extend_from_slice(unit);
        }
        head
    };
    let mut options = header([0, 0, 0, 0, 0, 1]);
    options.extend_from_slice(&[0, 0, 41, 4, 208, 0, 0, 0, 0]);
    let room = ((65_535 - options.len() - 2) / 4 * 4) as u16;
    options.extend_from_slice(&room.to_be_bytes());
    let labels: Vec<u8> = (0..127).flat_map(|_| [1, b'a']).chain([0, 0, 1, 0, 1, 0, 0, 0, 0, 0, 0]).collect();
    let messages = [
        ("empty records", full(header([0xFF; 6]), &[0, 0, 1, 0, 1, 0, 0, 0, 0, 0, 0])),
        ("empty options", full(options, &[0xFF, 0xF0, 0, 0])),
        ("long owners", full(header([0xFF; 6]), &labels)),
        ("counts that lie", header([0xFF; 6])),
    ];
    let mut buffer = vec![0u8; 65_535];
    let client = Client {
        address: "127.0.0.1".parse().unwrap(),
        policy: ViewRule::Fixed(View::External).into(),
        transport: TCP,
        keepalive: 100,
    };
    for (name, message) in &messages {
        let mut measure = || {
            buffer[..message.len()].copy_from_slice(message);
            let start = cpu_time();
            let action = server.reader.with(|table| server.responder.answer(table, client, &mut buffer, message.len()));
            assert!(matches!(action, ResponseAction::Send { .. }), "{name}");
            (cpu_time() - start).as_nanos() as u64
        };
        // The minimum of many measurements, because other processes can only increase the time.
        let shortest = (0..50).map(|_| measure()).min().unwrap_or_default();
        // A debug build needs about 25 ns per octet. Quadratic time would be 65,535 times as long.
        let limit = 20_000 + 1_000 * message.len() as u64;
        assert!(shortest < limit, "{name}: {shortest} ns for {} octets", message.len());
    }
}

/// Returns the CPU time of this thread. It is more reliable than the clock on a machine that also runs other
/// work.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
