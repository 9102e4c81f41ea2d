//! Tests of the portable worker with real sockets. The queried name is in no zone, so the answer is always REFUSED.

use std::net::{IpAddr, Ipv6Addr, UdpSocket};
use std::thread;

use signpost_core::dns::wire::LOCAL_PROXY_HEADER;
use signpost_core::model::ViewRule;

use super::*;
use crate::metrics::Metrics;
use crate::net::proxy_protocol::Proxies;
use crate::net::tests::{empty_table, query};

const DEADLINE: Duration = Duration::from_secs(30);
const REFUSED: u8 = 5;

fn bind_one(address: &str) -> (SocketAddr, Socket) {
    let (address, mut sockets) = bind(address.parse().unwrap(), 4, 4 << 20).unwrap();
    assert_eq!(sockets.len(), 1);
    (address, sockets.remove(0))
}

fn handler() -> AnswerHandler {
    AnswerHandler::new(ViewRule::BySource.into(), empty_table(), 0, Metrics::new().udp_worker())
}

fn client_at(address: &str) -> UdpSocket {
    let client = UdpSocket::bind(address).unwrap();
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    client
}

/// Runs a worker during `exchange`, and checks that it stops afterwards.
fn with_worker(socket: Socket, handler: AnswerHandler, exchange: impl FnOnce()) {
    let (worker, stopper) = UdpWorker::new(socket, handler);
    let running = thread::spawn(move || worker.run());
    exchange();
    drop(stopper);
    running.join().unwrap().unwrap();
}

#[track_caller]
fn assert_answer(client: &UdpSocket, server: SocketAddr, id: u16) {
    let mut answer = [0; SLOT_SIZE];
    let (length, source) = client.recv_from(&mut answer).unwrap();
    assert_eq!(source, server);
    assert_eq!(answer[..2], id.to_be_bytes());
    assert_eq!(answer[3] & 0x0f, REFUSED);
    assert_eq!(answer[12..length], query(id)[12..]);
}

#[test]
fn answers_come_from_the_queried_address() {
    for (listener, client, queried) in [
        ("127.0.0.1:0", "127.0.0.1:0", "127.0.0.1"),
        ("[::1]:0", "[::1]:0", "::1"),
        // The routing table would choose 127.0.0.1 as the source.
        ("0.0.0.0:0", "127.0.0.1:0", "127.0.0.2"),
        ("[::]:0", "[::1]:0", "::1"),
    ] {
        let (address, socket) = bind_one(listener);
        let server = SocketAddr::new(queried.parse().unwrap(), address.port());
        let client = client_at(client);
        with_worker(socket, handler(), || {
            for id in 1..=3 {
                client.send_to(&query(id), server).unwrap();
                assert_answer(&client, server, id);
            }
        });
    }
}

/// The loopback interface has only one IPv6 address, so the source of an answer would be right without a control message.
#[test]
fn only_wildcard_sockets_name_the_source_of_answers() {
    let loopback = Ipv6Addr::LOCALHOST;
    for (listener, is_named) in [("[::]:0", true), ("[::1]:0", false)] {
        let (address, socket) = bind_one(listener);
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        client_at("[::1]:0").send_to(b"x", (IpAddr::from(loopback), address.port())).unwrap();
        let received = sys::receive(&socket, &mut [0; SLOT_SIZE], 0).unwrap();
        assert_eq!(received.destination.is_some(), is_named, "{listener}");
        if let Some(destination) = received.destination {
            assert!(destination.as_reply_source().windows(16).any(|octets| octets == loopback.octets()));
        }
    }
}

#[test]
fn an_oversized_datagram_gets_no_answer() {
    let (server, socket) = bind_one("127.0.0.1:0");
    let client = client_at("127.0.0.1:0");
    let mut oversized = query(1);
    oversized.resize(SLOT_SIZE + 1, 0);
    with_worker(socket, handler(), || {
        client.send_to(&oversized, server).unwrap();
        client.send_to(&query(2), server).unwrap();
        assert_answer(&client, server, 2);
    });
}

#[test]
fn only_queries_with_a_header_are_answered_to_a_proxy() {
    let (server, socket) = bind_one("127.0.0.1:0");
    let proxy = client_at("127.0.0.1:0");
    let proxies = Proxies::new(&vec!["127.0.0.0/8".parse().unwrap()].into());
    with_worker(socket, handler().with_proxies(proxies), || {
        proxy.send_to(&query(1), server).unwrap();
        proxy.send_to(&[&LOCAL_PROXY_HEADER[..], &query(2)].concat(), server).unwrap();
        assert_answer(&proxy, server, 2);
    });
}

#[test]
fn a_stopped_worker_answers_a_waiting_query() {
    let (server, socket) = bind_one("127.0.0.1:0");
    let client = client_at("127.0.0.1:0");
    client.send_to(&query(1), server).unwrap();
    // Waits until the query has arrived.
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    socket.peek_sender().unwrap();

    let (worker, stopper) = UdpWorker::new(socket, handler());
    stopper.stop();
    worker.run().unwrap();
    assert_answer(&client, server, 1);
}

#[test]
fn a_port_in_use_is_an_error() {
    let (address, _socket) = bind_one("127.0.0.1:0");
    assert_eq!(bind(address, 1, 1 << 16).unwrap_err().kind(), io::ErrorKind::AddrInUse);
}
