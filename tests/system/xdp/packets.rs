//! Packets that the XDP program takes, passes on to the kernel, or drops.

use std::io::Read;
use std::net::{SocketAddr, UdpSocket};

use signpost_testkit::demo::DEADLINE;
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::frames::{ETHERNET_HEADER, FrameClient, UDP_HEADER, encode, encode_with_options};
use signpost_testkit::veth::{SERVER, VethPair};
use socket2::{Domain, Protocol, Socket, Type};

use super::server::{Files, QUEUES, SOCKETS, SOURCES, WORKER, XdpServer, answer_data, connect, query, server_address};

/// EDNS option that makes a query longer (RFC 7830).
const PADDING: u16 = 12;

#[test]
fn dig_gets_answers_through_af_xdp_and_over_tcp() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    assert!(pair.xdp_program().is_some(), "no program is attached in driver mode");
    let expected = Ok(sorted_addresses(&["8.8.3.1", "8.8.3.2", "8.8.3.3"]));
    for address in SERVER.addresses() {
        let dig = |port| Dig::in_namespace(&pair.client, SocketAddr::new(address, port));
        for dig in [dig(WORKER), dig(WORKER).with("+tcp"), dig(SOCKETS)] {
            assert_eq!(dig.address_set("three.n.example.com", "A"), expected);
        }
    }
    assert_eq!(server.packets(), 2);
    server.wait_for_metric("signpost_queries_total", r#"transport="udp""#, 4);
    assert_eq!(server.metric("signpost_xdp_zero_copy", ""), 0, "veth has no zero-copy mode");
    let log = server.log();
    assert!(log.contains("XDP is active on veth1") && !log.contains("WARN"), "{log}");
}

/// The kernel selects the queue by a hash of the ports. A queue without a worker would leave queries to the sockets.
#[test]
fn each_queue_has_a_worker() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let client = FrameClient::open(&pair);
    for source in SOURCES {
        for port in 1024..1124 {
            let response = server.ask(&client, SocketAddr::new(source.ip(), port), WORKER, &query("one.n A").to_vec());
            assert_eq!(answer_data(&response), ["8.8.1.1"]);
        }
    }
    assert_eq!(server.packets(), 200);
}

#[test]
fn fragments_and_ip_options_reach_the_sockets() {
    /// IPv4: four times "no operation". IPv6: a header before UDP that contains only padding.
    const OPTIONS: [&[u8]; 2] = [&[1, 1, 1, 1], &[17, 0, 1, 4, 0, 0, 0, 0]];
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let client = FrameClient::open(&pair);
    for (source, options) in SOURCES.into_iter().zip(OPTIONS) {
        let destination = server_address(source.ip(), WORKER);
        client.send(&encode_with_options(source, destination, options, &query("one.n A").to_vec()));
        assert_eq!(answer_data(&client.receive(DEADLINE).expect("a reply").payload), ["8.8.1.1"]);
    }
    // Only the first query of each family fits into the MTU of 1,500 octets.
    for (address, largest) in SERVER.addresses().into_iter().zip([1472, 1452]) {
        let socket = connect(&pair, SocketAddr::new(address, WORKER));
        for length in [largest, largest + 1, 2000] {
            let padded = |octets| query("one.n A").edns(1232).option(PADDING, &vec![0; octets]).to_vec();
            socket.send(&padded(length - padded(0).len())).expect("the query is sent");
            let mut response = [0; 2048];
            let received = socket.recv(&mut response).unwrap_or_else(|error| panic!("{length} octets: {error}"));
            assert_eq!(answer_data(&response[..received]), ["8.8.1.1"]);
        }
    }
    server.wait_for_metric("signpost_queries_total", r#"transport="udp""#, 8);
    assert_eq!(server.packets(), 2);
}

#[test]
fn other_ports_other_addresses_and_ping_are_unaffected() {
    let pair = VethPair::new(QUEUES);
    pair.server.run("ip address add 10.99.0.3/24 dev veth1");
    pair.server.run("ip address add fd99::3/64 dev veth1 nodad");
    let server = XdpServer::start(&pair, Files::new());
    for address in ["10.99.0.2:5303", "[fd99::2]:5303", "10.99.0.3:5301", "[fd99::3]:5301"] {
        let other = pair.server.enter(|| UdpSocket::bind(address)).expect("the port is free");
        other.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
        let sent = query("one.n A").to_vec();
        connect(&pair, address.parse().expect("an address")).send(&sent).expect("the datagram is sent");
        let mut received = [0; 512];
        let length = other.recv(&mut received).unwrap_or_else(|error| panic!("{address}: {error}"));
        assert_eq!(received[..length], sent);
    }
    // The kernel computes the checksum of ICMPv6, and includes the header of IPv4 in received packets.
    let pings = [
        (Protocol::ICMPV4, [8, 0, 0xf7, 0xff, 0, 0, 0, 0], 20, 0),
        (Protocol::ICMPV6, [128, 0, 0, 0, 0, 0, 0, 0], 0, 129),
    ];
    for (address, (protocol, request, offset, reply_type)) in SERVER.addresses().into_iter().zip(pings) {
        let address = SocketAddr::new(address, 0);
        let open = || Socket::new(Domain::for_address(address), Type::RAW, Some(protocol));
        let mut socket = pair.client.enter(open).expect("root can open a raw socket");
        socket.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
        socket.connect(&address.into()).expect("the client has a route");
        socket.send(&request).expect("the request is sent");
        let mut reply = [0; 128];
        while socket.read(&mut reply).expect("an echo reply") != offset + request.len() || reply[offset] != reply_type {
        }
    }
    assert_eq!(server.packets(), 0);
}

#[test]
fn packets_with_wrong_checksums_are_dropped_and_counted() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let client = FrameClient::open(&pair);
    let good = query("one.n A").to_vec();
    let bad = [&[0xba, 0xad], &good[2..]].concat();
    let mut dropped = 0;
    for source in SOURCES {
        let frame = encode(source, server_address(source.ip(), WORKER), &bad);
        let udp_checksum = frame.len() - bad.len() - UDP_HEADER + 6;
        let with = |at: usize, value: [u8; 2]| [&frame[..at], &value, &frame[at + 2..]].concat();
        let with_error = |at: usize| with(at, [frame[at] ^ 0x10, frame[at + 1]]);
        client.send(&with_error(udp_checksum));
        // Only IPv4 has a header checksum, and only IPv4 permits datagrams without a checksum.
        client.send(&if source.is_ipv4() { with_error(ETHERNET_HEADER + 10) } else { with(udp_checksum, [0, 0]) });
        dropped += 2;
        assert_eq!(server.ask(&client, source, WORKER, &good)[..2], good[..2], "{source}");
        server.wait_for_metric("signpost_xdp_dropped_total", r#"reason="checksum""#, dropped);
        if source.is_ipv4() {
            client.send(&with(udp_checksum, [0, 0]));
            let reply = client.receive(DEADLINE).expect("a reply to a datagram without a checksum");
            assert!(reply.has_valid_checksums && reply.payload[..2] == bad[..2], "{reply:02x?}");
        }
    }
}

/// A computed checksum of 0 must be sent as 0xffff, because 0 means that there is none (RFC 768).
#[test]
fn replies_have_a_checksum_if_its_value_is_zero() {
    let pair = VethPair::new(QUEUES);
    let server = XdpServer::start(&pair, Files::new());
    let client = FrameClient::open(&pair);
    let mut wire = query("odd TXT").to_vec();
    for source in SOURCES {
        // With the checksum of the first response as its ID, the second one has the checksum 0.
        wire[..2].fill(0);
        let response = server.ask(&client, source, WORKER, &wire);
        let frame = encode(server_address(source.ip(), WORKER), source, &response);
        wire[..2].copy_from_slice(&frame[frame.len() - response.len() - 2..][..2]);
        server.ask(&client, source, WORKER, &wire);
    }
    assert_eq!(server.packets(), 4);
}
