//! Tests of batches with real sockets.

use std::net::UdpSocket;

use super::*;
use crate::metrics::Metrics;
use crate::net::udp::linux::tests::{ANY_PORT, DEADLINE, bind_some, receive_whole};

#[test]
fn the_fast_check_agrees_with_the_full_check() {
    let (address, sockets) = bind_some(1);
    let client = UdpSocket::bind(ANY_PORT).unwrap();
    let mut batch = Batch::new(false);
    receive_whole(&mut batch, &sockets[0], address, &client, &[vec![7; 40], vec![7; SLOT_SIZE + 1]]);
    assert!(batch.admit_ipv4(0).is_some(), "an address as the kernel writes it passes the fast check");
    let mut fast_count = 0;
    for source in
        ["0.0.0.0", "0.0.0.1", "127.0.0.1", "223.255.255.255", "224.0.0.0", "239.0.0.1", "240.0.0.1", "255.255.255.255"]
    {
        let source: Ipv4Addr = source.parse().unwrap();
        for (port, truncated, control) in [(0, false, false), (1, false, false), (256, true, false), (9, false, true)] {
            let index = usize::from(truncated);
            batch.replace(index, (source, port).into(), 40);
            batch.control = control;
            if let Some((address, slot, length)) = batch.admit_ipv4(index) {
                assert!(!control);
                assert_eq!((address, &slot[..length]), (source, &[7; 40][..]));
                let slot = *slot;
                assert_eq!(batch.admit_any(index), Some(Ok((source.into(), &slot, length))), "{source}:{port}");
                fast_count += 1;
            }
        }
    }
    assert_eq!(fast_count, 3);
}

#[test]
fn a_failed_answer_is_skipped_and_counted() {
    let (address, sockets) = bind_some(1);
    let client = UdpSocket::bind(ANY_PORT).unwrap();
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut batch = Batch::new(false);
    receive_whole(&mut batch, &sockets[0], address, &client, &[vec![0], vec![1], vec![2], vec![3]]);
    for index in [0, 1, 3] {
        assert_eq!(batch.datagram(index).unwrap().buffer[0] as usize, index);
        batch.reply(index, 1);
    }
    // Port 0 is EINVAL.
    batch.replace(1, (Ipv4Addr::LOCALHOST, 0).into(), 1);
    let metrics = Metrics::new();
    batch.send(&sockets[0], &mut metrics.udp_worker());
    let mut octet = [0];
    for expected in [0, 3] {
        assert_eq!(client.recv(&mut octet).unwrap(), 1);
        assert_eq!(octet[0], expected);
    }
    assert!(metrics.text().unwrap().contains("\nsignpost_udp_send_errors_total 1\n"));
}

#[test]
fn a_batch_can_be_reused() {
    let (address, sockets) = bind_some(1);
    let client = UdpSocket::bind(ANY_PORT).unwrap();
    let mut batch = Batch::new(false);
    for round in [3_usize, BATCH, 1, 2] {
        let datagrams: Vec<_> = (0..round).map(|n| vec![7; n * 100]).collect();
        receive_whole(&mut batch, &sockets[0], address, &client, &datagrams);
        for n in 0..round {
            let query = batch.datagram(n).unwrap();
            assert_eq!(query.source, client.local_addr().unwrap());
            assert_eq!((query.length, query.truncated), ((n * 100).min(SLOT_SIZE), n * 100 > SLOT_SIZE));
        }
    }
    let empty = batch.receive(&sockets[0], WaitMode::No).unwrap_err();
    assert_eq!(empty.kind(), io::ErrorKind::WouldBlock);
}
