//! Response rate limit of the running program, and its reports.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::time::Instant;

use signpost_core::test_support::test_query::TestQuery;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::signpost::{MemberSource, Ports, START_TIMEOUT, Setup, Signpost, ZONE};
use signpost_testkit::{check_equal, wait_for};

/// Default of `rateLimit.responsesPerSecond`.
const LIMIT: usize = 200;

/// Sends pairs of queries from these sockets in turn. Returns the number of pairs whose first response is complete.
///
/// A worker never drops two responses in a row, so no pair waits for a time-out.
fn count_answers(server: SocketAddr, sockets: &[UdpSocket], pairs: u16) -> usize {
    let mut query = TestQuery::new(&format!("ns1.{ZONE}"), 1).to_vec();
    let is_complete = |(id, socket): &(u16, &UdpSocket)| {
        let mut response = [0; 512];
        query[..2].copy_from_slice(&id.to_be_bytes());
        socket.set_read_timeout(Some(START_TIMEOUT)).expect("a timeout");
        for _ in 0..2 {
            socket.send_to(&query, server).expect("the query is sent");
        }
        while response[..2] != query[..2] {
            socket.recv(&mut response).expect("a response");
        }
        response[7] == 1
    };
    (1..=pairs).zip(sockets.iter().cycle()).filter(is_complete).count()
}

#[test]
fn the_limit_applies_to_one_socket_and_to_many_and_is_reported() {
    let namespace = NetworkNamespace::new();
    let manifests = tempfile::tempdir().expect("a temporary directory");
    namespace.run("ip route add local 104.16.0.0/16 dev lo");
    let setup = Setup::new(vec![MemberSource::Manifests(manifests.path().to_owned())]);
    let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
    wait_for("readiness", START_TIMEOUT, || check_equal(&*signpost.http_get_in(&namespace, "/readyz")?, "ok\n"));
    let config = fs::read_to_string(signpost.config()).expect("the configuration exists");
    fs::write(signpost.config(), config.replace("limits: {", "limits: {udpWorkers: 32, "))
        .expect("a writable directory");
    signpost.reload();
    let status = || signpost.http_get_in(&namespace, "/status").expect("the status");
    let sockets = |address, count| -> Vec<UdpSocket> {
        namespace.enter(|| (0..count).map(|_| UdpSocket::bind((address, 0)).expect("a socket")).collect())
    };
    assert_eq!(count_answers(signpost.ports.external, &sockets("104.16.1.1", 1), LIMIT as u16 / 2), LIMIT / 2);
    assert!(!status().contains("rate limit"), "{}", status());

    let many = sockets("104.16.2.1", 128);
    let start = Instant::now();
    let answers = count_answers(signpost.ports.external, &many, 5_000);
    // The workers count only a sample of the responses until each of them has noticed the flood.
    let permitted = LIMIT as f64 * (3.0 + start.elapsed().as_secs_f64());
    assert!(answers as f64 <= permitted, "{answers} answers in {:?}", start.elapsed());
    wait_for("the warning", START_TIMEOUT, || match signpost.log() {
        log if log.contains("UDP responses exceeded") && log.contains("last_network=104.16.2.0/24") => Ok(()),
        log => Err(log),
    });
    assert!(status().contains("UDP responses to 104.16.2.0/24 exceeded the rate limit"), "{}", status());
}
