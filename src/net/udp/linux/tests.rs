//! Tests of sockets and workers.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::thread;
use std::time::Duration;

use signpost_core::model::{ClusterId, View, ViewRule};
use signpost_core::settings::{Config, RateLimitConfig};
use signpost_core::table::Publisher;
use socket2::{Domain, Type};

use super::*;
use crate::metrics::Metrics;
use signpost_core::dns::wire::batch::BATCH;

pub(super) const DEADLINE: Duration = Duration::from_secs(30);
pub(super) const ANY_PORT: &str = "127.0.0.1:0";

pub(super) fn bind_some(workers: u16) -> (SocketAddr, Vec<Socket>) {
    bind(ANY_PORT.parse().unwrap(), workers, 1 << 20).unwrap()
}

fn has_datagram(socket: &Socket) -> bool {
    Batch::for_socket(socket).receive(socket, WaitMode::No).is_ok()
}

/// Sends until one batch contains all datagrams. Under load, the kernel may deliver them in several parts.
pub(super) fn receive_whole(
    batch: &mut Batch,
    socket: &Socket,
    to: SocketAddr,
    client: &UdpSocket,
    datagrams: &[Vec<u8>],
) {
    let deadline = Instant::now() + DEADLINE;
    while Instant::now() < deadline {
        for datagram in datagrams {
            client.send_to(datagram, to).unwrap();
        }
        batch.receive(socket, WaitMode::ForOne).unwrap();
        let mut seen = batch.received();
        if seen == datagrams.len() {
            return;
        }
        while seen < datagrams.len() {
            batch.receive(socket, WaitMode::ForOne).unwrap();
            seen += batch.received();
        }
    }
    panic!("expected {} datagrams in one batch", datagrams.len());
}

#[test]
fn all_sockets_of_a_port_receive_datagrams() {
    let (address, sockets) = bind_some(2);
    // 64 flows: the chance that one of two sockets gets none is 2^-63.
    for _ in 0..64 {
        UdpSocket::bind(ANY_PORT).unwrap().send_to(b"x", address).unwrap();
    }
    let deadline = Instant::now() + DEADLINE;
    for socket in &sockets {
        while !has_datagram(socket) {
            assert!(Instant::now() < deadline, "every socket receives datagrams");
            thread::yield_now();
        }
    }
}

#[test]
fn the_port_of_another_process_is_an_error() {
    let foreign = socket2::Socket::new(Domain::IPV4, Type::DGRAM, None).unwrap();
    foreign.set_reuse_port(true).unwrap();
    foreign.bind(&ANY_PORT.parse::<SocketAddr>().unwrap().into()).unwrap();
    let address = foreign.local_addr().unwrap().as_socket().unwrap();
    let error = bind(address, 2, 1 << 20).err().expect("a port in use cannot be bound");
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
}

/// Handles queries whose source address is replaced after they were received. The responses are not sent.
#[test]
fn responses_to_an_external_network_are_limited() {
    const BATCHES: usize = 4;
    let (address, sockets) = bind_some(1);
    let client = UdpSocket::bind(ANY_PORT).unwrap();
    let rate_limit = RateLimitConfig { responses_per_second: 1, log_only: false, exempt: vec![] };
    let config = Config { rate_limit: Some(rate_limit), ..Config::with_clusters(Vec::new()) };
    let (_publisher, reader) = Publisher::new(Arc::new(config), &[], 0);
    let query = b"\0\0\0\0\0\x01\0\0\0\0\0\0\x07nowhere\0\0\x01\0\x01".to_vec();
    let metrics = Metrics::new();
    let count_responses = |source: Ipv4Addr, view| {
        let policy = ViewRule::Fixed(view).into();
        let mut handler = AnswerHandler::new(policy, reader.clone(), 7, metrics.udp_worker());
        let mut responses = 0;
        for _ in 0..BATCHES {
            let mut batch = Batch::for_socket(&sockets[0]);
            receive_whole(&mut batch, &sockets[0], address, &client, &vec![query.clone(); BATCH]);
            for index in 0..BATCH {
                batch.replace(index, (source, 4096).into(), query.len());
            }
            handler.handle(&mut batch);
            responses += batch.queued();
        }
        responses
    };
    let victim = Ipv4Addr::new(104, 9, 9, 9);
    let limited = count_responses(victim, View::External);
    assert!((20..BATCHES * BATCH - 20).contains(&limited), "{limited}");
    assert_eq!(count_responses(Ipv4Addr::LOCALHOST, View::External), BATCHES * BATCH);
    assert_eq!(count_responses(victim, View::Internal(ClusterId(0))), BATCHES * BATCH);
    let dropped = format!("\nsignpost_queries_dropped_total{{cause=\"rate_limit\"}} {}\n", BATCHES * BATCH - limited);
    assert!(metrics.text().unwrap().contains(&dropped), "{dropped}");
}

#[test]
fn a_shut_down_socket_yields_no_datagram() {
    let (_, mut sockets) = bind_some(1);
    let metrics = Metrics::new();
    let reader = crate::net::tests::empty_table();
    let handler = AnswerHandler::new(ViewRule::BySource.into(), reader, 0, metrics.udp_worker());
    let (worker, stopper) = UdpWorker::new(sockets.remove(0), handler);
    let waiting = thread::spawn(move || {
        let mut batch = Batch::for_socket(&worker.socket);
        let received = batch.receive(&worker.socket, WaitMode::ForOne);
        (received.is_ok(), batch.received(), (0..batch.received()).all(|n| batch.datagram(n).is_none()))
    });
    stopper.stop();
    let (returned, received, nothing) = waiting.join().unwrap();
    assert!(returned && nothing, "{received}");
}

#[test]
fn threads_can_be_pinned_to_an_allowed_core() {
    let core = *allowed_cores().last().expect("at least one core is allowed");
    thread::spawn(move || {
        pin_to_core(core);
        assert_eq!(allowed_cores(), [core]);
    })
    .join()
    .unwrap();
}
