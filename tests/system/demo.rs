//! The demo with the real `dig`, and the delay until a changed manifest takes effect.

use std::fs;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use signpost_testkit::client::DnsClient;
use signpost_testkit::demo::{DemoServer, EXTERNAL, INTERNAL, SERVICE, service, wait_for_addresses};
use signpost_testkit::dig::Dig;
use signpost_testkit::loopback;
use signpost_testkit::signpost::ZONE;

/// Maximum for the median time between the change of a manifest and the changed answer.
const MAX_MEDIAN_DELAY: Duration = Duration::from_secs(1);

#[test]
fn dig_prints_the_answer_of_the_readme() {
    let server = DemoServer::demo();
    let dig = Dig::at(loopback(server.ports.internal)).with("+noall").with("+answer").with("+comments");
    let printed = dig.query(SERVICE, "A").expect("an answer");
    assert_eq!(printed.answer, INTERNAL.map(|address| format!("{SERVICE}. 180 IN A {address}")));
}

/// tests/daemon/demo.rs checks the content of the replies with the client of the test kit.
#[test]
fn dig_gets_the_same_replies_as_the_client_of_the_test_kit() {
    let server = DemoServer::demo();
    let questions = [
        (SERVICE.to_owned(), "A"),
        (SERVICE.to_uppercase(), "A"),
        (SERVICE.to_owned(), "MX"),
        (format!("_client._tcp.{SERVICE}"), "SRV"),
        (format!("_explain.{SERVICE}"), "TXT"),
        (format!("other.my-namespace.{ZONE}"), "A"),
        ("www.example.net".to_owned(), "A"),
    ];
    let port = server.ports.internal;
    for address in [loopback(port), SocketAddr::from((Ipv6Addr::LOCALHOST, port))] {
        let client = DnsClient::at(address);
        for (option, client) in [("+notcp", client), ("+tcp", client.over_tcp()), ("+noedns", client.without_edns())] {
            let dig = Dig::at(address).with(option);
            for (name, rtype) in &questions {
                let expected = client.query(name, rtype).expect("an answer");
                assert_eq!(dig.query(name, rtype), Ok(expected), "{address} {option} {name} {rtype}");
            }
        }
    }
}

#[test]
fn changed_manifests_change_answers_within_a_second() {
    let server = DemoServer::demo();
    let path = server.demo.manifest(2, "my-service.yaml");
    let original = fs::read_to_string(&path).expect("the demo has this file");
    let added = server.demo.manifest(2, "other.yaml");
    let other = format!("other.my-namespace.{ZONE}");
    let mut delays = Vec::new();
    for round in 1..=5 {
        let address = format!("104.198.0.{round}");
        fs::write(&path, original.replace(EXTERNAL[1], &address)).expect("the test directory is writable");
        delays.push(measure_delay(&server, SERVICE, &[EXTERNAL[0], &address, EXTERNAL[2]]));
        fs::write(&added, service("other", "my-namespace", "104.198.1.1")).expect("the test directory is writable");
        delays.push(measure_delay(&server, &other, &["104.198.1.1"]));
        fs::remove_file(&added).expect("the test directory is writable");
        delays.push(measure_delay(&server, &other, &[]));
    }
    delays.sort();
    assert!(delays[delays.len() / 2] < MAX_MEDIAN_DELAY, "{delays:?}");
}

/// Returns the time until a service has these external addresses.
fn measure_delay(server: &DemoServer, name: &str, addresses: &[&str]) -> Duration {
    let start = Instant::now();
    wait_for_addresses(server, name, addresses);
    start.elapsed()
}
