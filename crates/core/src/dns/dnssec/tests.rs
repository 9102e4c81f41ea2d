//! Signed answers over time, and the number of different sets. tests/library/cases/signed.rs validates the signatures.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use super::{Algorithm, SIGNATURE_LENGTH, SigningKey, ZoneKeys};
use crate::answer::{AnswerOutcome, RcodeClass, Transport};
use crate::model::View;
use crate::settings::DnssecConfig;
use crate::table::Challenges;
use crate::test_support::small_federation::parse_query;
use crate::test_support::{TestServer, ZONE_FILE, cluster, config, key, load_balancer};

const START: u32 = 1_800_000_000;
const DAY: u32 = 86_400;

/// Returns a server with a budget of 100 signatures per second, and its number of signatures. Its service has 40 addresses.
fn signed_server() -> (TestServer, Arc<AtomicU32>) {
    let mut config = config(vec![cluster("a", "r"), cluster("b", "r")]);
    let count = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&count);
    let sign = move |_: &[u8]| Some([counter.fetch_add(1, Relaxed) as u8; SIGNATURE_LENGTH]);
    let keys = ZoneKeys { active: SigningKey::new(Algorithm::Ed25519, &[1; 32], Box::new(sign)), other: None, ttl: 60 };
    config.zones[0].dnssec = Some(DnssecConfig { directory: "keys".into(), keys: Arc::new(keys) });
    config.zones[0].accepts_updates = true;
    config.limits.signatures_per_second = 100;
    let mut server = TestServer::new(config, &format!("{ZONE_FILE}*.app CNAME example.net.\n")).synced();
    let backend = |cluster| {
        let addresses = Vec::from_iter((1..=20).map(|number| format!("104.16.{cluster}.{number}")));
        load_balancer(cluster, "10.0.0.1", &Vec::from_iter(addresses.iter().map(String::as_str)))
    };
    server.publish(key("ns", "web"), vec![backend(0), backend(1)]);
    (server, count)
}

fn ask(server: &mut TestServer, now: u32, question: &str, transport: Transport) -> (Vec<u8>, AnswerOutcome) {
    let mut query = parse_query(question).edns(1232);
    query.opt.as_mut().expect("the query has EDNS").dnssec_ok = true;
    server.responder.set_time(Duration::from_secs(now.into()));
    server.full_path_responder.set_time(Duration::from_secs(now.into()));
    server.exchange(View::External, transport, &query.to_vec()).expect("an answer")
}

/// Returns the inception and the expiration of the last signature in a response that ends with an empty OPT record.
fn validity(response: &[u8]) -> [u32; 2] {
    let end = response.len() - 11 - SIGNATURE_LENGTH - b"\x07example\x03com\0".len() - 2;
    [end - 4, end - 8].map(|at| u32::from_be_bytes(*response[at..].first_chunk().expect("a signature")))
}

#[test]
fn signatures_are_renewed_days_before_they_expire() {
    let (mut server, count) = signed_server();
    // At the end, the clock is set back.
    for now in (START..START + 30 * DAY).step_by(1_700).chain([START]) {
        let [inception, expiration] = validity(&ask(&mut server, now, "@ SOA", Transport::Udp).0);
        assert!(inception + 3_600 <= now && now + 2 * DAY < expiration, "{inception} to {expiration} at {now}");
    }
    assert!((15..=33).contains(&count.load(Relaxed)), "{count:?} signatures in 30 days");
}

#[test]
fn an_answer_above_the_budget_has_no_records() {
    let (mut server, count) = signed_server();
    let outcomes = Vec::from_iter((0..50).map(|n| ask(&mut server, START, &format!("x{n} A"), Transport::Udp)));
    assert!(outcomes[1..].iter().all(|(response, outcome)| outcome.truncated && response[6..10] == [0; 4]));
    let over_tcp = Vec::from_iter((0..20).map(|n| ask(&mut server, START, &format!("y{n} A"), Transport::Tcp).1.rcode));
    assert_eq!([over_tcp[0], over_tcp[19]], [RcodeClass::NxDomain, RcodeClass::ServFail]);
    assert_eq!(ask(&mut server, START, "web.ns A", Transport::Udp).1.rcode, RcodeClass::NoError);
    assert!(count.load(Relaxed) <= 13, "{count:?} signatures");
}

#[test]
fn a_cut_answer_has_few_different_sets_with_all_addresses() {
    let (mut server, count) = signed_server();
    let mut first_addresses = BTreeSet::new();
    for now in START..START + 2_000 {
        let response =
            hickory_proto::op::Message::from_vec(&ask(&mut server, now, "web.ns A", Transport::Udp).0).unwrap();
        assert!(response.answers.len() < 40);
        first_addresses.extend(response.answers[0].data.ip_addr());
    }
    assert_eq!(first_addresses.len(), 40);
    assert!(count.load(Relaxed) <= 100, "{count:?} signatures");
}

/// Returns the types below 48 in the last NSEC record of a response.
fn listed_types(response: &[u8]) -> Vec<u16> {
    let bitmap = response.windows(7).rposition(|octets| octets == b"\x03com\0\0\x06").expect("an NSEC record") + 7;
    (0..48).filter(|rtype| response[bitmap + usize::from(rtype / 8)] & 0x80 >> (rtype % 8) != 0).collect()
}

#[test]
fn only_the_nsec_record_of_an_alias_lists_cname() {
    let (mut server, _) = signed_server();
    let challenge = crate::dns::names::Name::parse("_acme-challenge.x.app.example.com").unwrap();
    let mut challenges = Challenges::default();
    challenges.insert(&challenge, b"token".to_vec());
    server.publisher.challenge_publisher().publish(challenges);
    assert_eq!(listed_types(&ask(&mut server, START, "_acme-challenge.x.app SOA", Transport::Udp).0), [16, 46, 47]);
    assert_eq!(listed_types(&ask(&mut server, START + 1, "x.app NSEC", Transport::Udp).0), [5, 46, 47]);
}

#[test]
fn no_random_name_gets_the_budget_of_stored_names() {
    for pattern in ["R", "R.ns", "R.web.ns", "_R._tcp.web.ns", "R.a.web.ns", "R.R.web.ns", "R.app", "R.R.app"] {
        let (mut server, _) = signed_server();
        for number in 0..200 {
            ask(&mut server, START, &(pattern.replace('R', &format!("r{number}")) + " A"), Transport::Tcp);
        }
        for question in ["web.ns A", "a.web.ns A", "web.ns SRV"] {
            let outcome = ask(&mut server, START, question, Transport::Udp).1;
            assert!(outcome.rcode == RcodeClass::NoError && !outcome.truncated, "{question} after {pattern}");
        }
    }
}

#[test]
fn records_that_cannot_be_signed_are_refused() {
    let check = |records: &str| {
        let text = format!("{ZONE_FILE}{records}\n");
        let apex = crate::dns::names::Name::parse("example.com").unwrap();
        super::check_zone_data(&crate::dns::zonefile::parse(&text, &apex, "test.zone".as_ref()).unwrap())
    };
    assert_eq!(check("a MX 1 Mail"), Ok(()));
    assert!(
        check("a MB \\# 3 014100")
            .is_err_and(|error| error.ends_with("a.example.com. has a record of the obsolete type 7"))
    );
    assert!(check("a\\255 A 192.0.2.1").is_err_and(|error| error.ends_with("has the octet 0 or 255")));
}
