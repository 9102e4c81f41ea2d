//! DNS cookies and the response rate limit through AF_XDP.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use signpost_testkit::demo::DEADLINE;
use signpost_testkit::frames::{FrameClient, encode};
use signpost_testkit::veth::VethPair;
use signpost_testkit::{check_equal, wait_for};

use super::server::{Files, PORTS, QUEUES, WORKER, XdpServer, answer_data, query, server_address};

/// Responses per second to one network.
const LIMIT: usize = 20;
/// Number of queries in a flood.
const FLOOD: usize = 1000;
/// Number of queries that are sent before the responses are read.
const BATCH: usize = 100;
/// Additional responses at the start of a flood. The workers count only a sample of the responses until they notice it.
const BURST: usize = 250;
const COOKIE_OPTION: u16 = 10;
const CLIENT_COOKIE: &[u8] = b"12345678";

fn start(pair: &VethPair) -> XdpServer<'_> {
    let files = Files::new();
    files.edit_config("{mode: off}", &format!("{{responsesPerSecond: {LIMIT}, exemptCidrs: [9.9.7.7/32]}}"));
    XdpServer::start(pair, files)
}

fn source(address: &str) -> SocketAddr {
    SocketAddr::new(address.parse().expect("an address"), 40_000)
}

/// Sends a flood from many ports. Returns the number of complete answers, and the number that the limit permits in the
/// time of the flood.
fn flood(server: &XdpServer<'_>, client: &FrameClient, address: &str, port: u16, query: &[u8]) -> (usize, usize) {
    let dropped = || server.metric("signpost_responses_limited_total", r#"action="dropped""#) as usize;
    let address = source(address).ip();
    let dropped_before = dropped();
    let start = Instant::now();
    let mut replies = Vec::new();
    for sent in 1..=FLOOD {
        client.send(&encode(SocketAddr::new(address, 1024 + sent as u16), server_address(address, port), query));
        if sent.is_multiple_of(BATCH) {
            wait_for("the responses that are not dropped", DEADLINE, || {
                replies.extend(std::iter::from_fn(|| client.receive(Duration::ZERO)));
                check_equal(replies.len() + dropped() - dropped_before, sent)
            });
        }
    }
    let complete = replies.iter().filter(|reply| reply.payload[7] == 1).count();
    (complete, (LIMIT as f64 * (1.0 + start.elapsed().as_secs_f64())) as usize)
}

#[test]
fn a_flood_is_limited_for_its_network_only() {
    let pair = VethPair::new(QUEUES);
    let server = start(&pair);
    let client = FrameClient::open(&pair);
    let wire = query("one.n A").to_vec();
    let mut limited = 0;
    for (address, same_network, other_network) in
        [("9.9.2.1", "9.9.2.200", "9.9.3.1"), ("2620:fe:2::1", "2620:fe:2:ff::1", "2620:fe:2:100::1")]
    {
        // The first flood has emptied the buckets of the second one.
        for (address, burst) in [(address, BURST), (same_network, LIMIT)] {
            let (complete, permitted) = flood(&server, &client, address, WORKER, &wire);
            assert!(complete <= permitted + burst, "{complete} answers to {address}");
            limited += FLOOD - complete;
        }
        assert_eq!(answer_data(&server.ask(&client, source(other_network), WORKER, &wire)), ["8.8.1.1"]);
    }
    server.wait_for_metric("signpost_responses_limited_total", "", limited as u64);
    for exempt in ["9.9.7.7", "10.98.0.1", "fd98::1"] {
        assert_eq!(flood(&server, &client, exempt, WORKER, &wire).0, FLOOD, "{exempt}");
    }
}

#[test]
fn cookies_are_valid_on_all_paths_and_lift_the_limit() {
    let pair = VethPair::new(QUEUES);
    let server = start(&pair);
    let client = FrameClient::open(&pair);
    let with_cookie = |cookie: &[u8]| query("one.n A").edns(1232).option(COOKIE_OPTION, cookie).to_vec();
    for (network, issuer) in PORTS.into_iter().enumerate() {
        let address = format!("9.9.{}.1", 10 + network);
        let response = server.ask(&client, source(&address), issuer, &with_cookie(CLIENT_COOKIE));
        // The option is the end of the response: 8 octets of the client and 16 of the server.
        let cookie = &response[response.len() - 24..];
        assert!(cookie.starts_with(CLIENT_COOKIE), "{response:02x?}");
        for port in PORTS {
            let (complete, _) = flood(&server, &client, &address, port, &with_cookie(cookie));
            assert_eq!(complete, FLOOD, "cookie of port {issuer} on port {port}");
        }
        // The cookie is not valid for another address.
        let (complete, permitted) = flood(&server, &client, &format!("{address}0"), issuer, &with_cookie(cookie));
        assert!(complete <= permitted + BURST, "{complete} answers on port {issuer}");
    }
    assert!(server.metric("signpost_queries_total", r#"rcode="BADCOOKIE""#) > 0);
}
