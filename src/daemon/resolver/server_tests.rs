//! Tests of lookups at real name servers, together with the rules that keep or remove addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Mutex;

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, NS};
use hickory_proto::rr::{Name as DnsName, RData, Record, RecordType};
use signpost_core::control::{BalancerNameTracker, MAX_RESOLVED_ADDRESSES};
use signpost_core::model::ClusterId;
use signpost_core::model::{ClusterBackend, Moment};
use signpost_core::settings::ClusterConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

/// Response of a [`TestResolver`].
#[derive(Clone)]
enum Reply {
    Addresses(Vec<IpAddr>),
    NoData,
    Referral,
    Error(ResponseCode),
    /// The resolver ignores the query.
    Nothing,
}

const SERVFAIL: Reply = Reply::Error(ResponseCode::ServFail);
const REFUSED: Reply = Reply::Error(ResponseCode::Refused);
const NXDOMAIN: Reply = Reply::Error(ResponseCode::NXDomain);

fn addresses(list: &[&str]) -> Reply {
    Reply::Addresses(list.iter().map(|address| address.parse().unwrap()).collect())
}

/// Resolver on a loopback address. It gives the same replies for all names.
struct TestResolver {
    address: SocketAddr,
    /// Replies to queries for A and AAAA.
    replies: Arc<Mutex<[Reply; 2]>>,
}

impl TestResolver {
    async fn start(ipv4: Reply, ipv6: Reply) -> TestResolver {
        let (tcp, udp) = loop {
            let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
            // Another program may use the UDP port with this number.
            if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
                break (tcp, udp);
            }
        };
        let resolver = TestResolver { address: tcp.local_addr().unwrap(), replies: Arc::new(Mutex::new([ipv4, ipv6])) };
        let replies = resolver.replies.clone();
        tokio::spawn(async move {
            let mut buffer = [0; 4096];
            loop {
                let (length, client) = udp.recv_from(&mut buffer).await.unwrap();
                let Some(mut response) = respond(&buffer[..length], &replies) else { continue };
                if response.to_vec().unwrap().len() > 1232 {
                    response.metadata.truncation = true;
                    response.answers.clear();
                }
                udp.send_to(&response.to_vec().unwrap(), client).await.unwrap();
            }
        });
        let replies = resolver.replies.clone();
        tokio::spawn(async move {
            loop {
                let (mut stream, _) = tcp.accept().await.unwrap();
                let replies = replies.clone();
                tokio::spawn(async move {
                    while let Ok(length) = stream.read_u16().await {
                        let mut query = vec![0; length.into()];
                        stream.read_exact(&mut query).await.unwrap();
                        let Some(response) = respond(&query, &replies) else { continue };
                        let response = response.to_vec().unwrap();
                        stream.write_u16(response.len() as u16).await.unwrap();
                        stream.write_all(&response).await.unwrap();
                    }
                });
            }
        });
        resolver
    }

    fn set(&self, ipv4: Reply, ipv6: Reply) {
        *self.replies.lock().unwrap() = [ipv4, ipv6];
    }
}

fn respond(query: &[u8], replies: &Mutex<[Reply; 2]>) -> Option<Message> {
    let query = Message::from_vec(query).unwrap();
    let question = query.queries[0].clone();
    let name = question.name().clone();
    let mut response = Message::response(query.metadata.id, OpCode::Query);
    let reply = replies.lock().unwrap()[usize::from(question.query_type() == RecordType::AAAA)].clone();
    response.add_query(question);
    match reply {
        Reply::Addresses(list) => response.add_answers(list.into_iter().map(|address| {
            let data = match address {
                IpAddr::V4(address) => RData::A(A(address)),
                IpAddr::V6(address) => RData::AAAA(AAAA(address)),
            };
            Record::from_rdata(name.clone(), 60, data)
        })),
        Reply::NoData => &mut response,
        Reply::Referral => {
            let server = DnsName::from_ascii("ns.example.").unwrap();
            response.add_authority(Record::from_rdata(name.base_name(), 60, RData::NS(NS(server))))
        }
        Reply::Error(code) => {
            response.metadata.response_code = code;
            &mut response
        }
        Reply::Nothing => return None,
    };
    Some(response)
}

struct TestTracker {
    tracker: BalancerNameTracker,
    resolver: BalancerNameResolver,
}

fn backend() -> ClusterBackend {
    ClusterBackend { hostnames: vec!["lb.example".into()], ..ClusterBackend::empty(ClusterId(0)) }
}

/// Returns a tracker that has to resolve `lb.example` with these resolvers.
fn tracker_with(resolvers: &[&TestResolver]) -> TestTracker {
    let resolvers = resolvers.iter().map(|resolver| resolver.address).collect();
    let config = Config { resolvers, ..Config::with_clusters(vec![ClusterConfig::named("c")]) };
    let mut tracker = BalancerNameTracker::new(&config, 1);
    tracker.set_hostnames(&"ns/a".parse().unwrap(), &[backend()], Moment::default());
    TestTracker { tracker, resolver: hostname_resolver(&config) }
}

/// Looks up `lb.example` once. Returns its addresses, and the number of unresolved hostnames.
async fn refresh(TestTracker { tracker, resolver }: &mut TestTracker) -> (Vec<String>, usize) {
    let now = tracker.next_deadline().unwrap();
    let lookup = tracker.tick(now).remove(0);
    tracker.finish_lookup(&lookup, resolver(lookup.hostname.clone()).await, now);
    let mut backends = [backend()];
    tracker.add_addresses(&mut backends);
    (backends[0].ingress.iter().map(ToString::to_string).collect(), tracker.unresolved_count())
}

/// Title, replies to A and AAAA, expected addresses, and expected numbers of failures by family.
type LookupCase<'a> = (&'a str, Reply, Reply, &'a [&'a str], [u64; 2]);

#[tokio::test]
async fn only_a_good_answer_removes_addresses() {
    const OLD: [&str; 2] = ["198.51.100.1", "2001:db8::1"];
    const NEW: [&str; 2] = ["198.51.100.2", "2001:db8::2"];
    let ipv4 = || addresses(&NEW[..1]);
    let ipv6 = || addresses(&NEW[1..]);
    let cases: [LookupCase<'_>; 11] = [
        ("A fails", SERVFAIL, ipv6(), &[OLD[0], NEW[1]], [1, 0]),
        ("AAAA fails", ipv4(), REFUSED, &[NEW[0], OLD[1]], [0, 1]),
        ("both fail", SERVFAIL, SERVFAIL, &OLD, [1, 1]),
        ("the name disappears", NXDOMAIN, NXDOMAIN, &OLD, [1, 1]),
        ("the name disappears for AAAA", ipv4(), NXDOMAIN, &[NEW[0], OLD[1]], [0, 1]),
        ("the server returns referrals", Reply::Referral, Reply::Referral, &OLD, [1, 1]),
        ("the records disappear", Reply::NoData, Reply::NoData, &OLD, [1, 1]),
        ("A disappears while AAAA fails", Reply::NoData, SERVFAIL, &OLD, [1, 1]),
        ("A disappears", Reply::NoData, ipv6(), &NEW[1..], [0, 0]),
        ("AAAA disappears", ipv4(), Reply::NoData, &NEW[..1], [0, 0]),
        ("both change", ipv4(), ipv6(), &NEW, [0, 0]),
    ];
    for (case, ipv4_reply, ipv6_reply, expected, failed) in cases {
        let resolver = TestResolver::start(addresses(&OLD[..1]), addresses(&OLD[1..])).await;
        let mut hostnames = tracker_with(&[&resolver]);
        assert_eq!(refresh(&mut hostnames).await, (OLD.map(str::to_owned).into(), 0), "{case}");
        resolver.set(ipv4_reply, ipv6_reply);
        let unresolved = usize::from(failed != [0, 0]);
        let expected: Vec<String> = expected.iter().map(|address| (*address).to_owned()).collect();
        for round in 1..=2 {
            assert_eq!(refresh(&mut hostnames).await, (expected.clone(), unresolved), "{case}");
            assert_eq!(hostnames.tracker.failed_lookups(), failed.map(|count| count * round), "{case}");
        }
        resolver.set(ipv4(), ipv6());
        assert_eq!(refresh(&mut hostnames).await, (NEW.map(str::to_owned).into(), 0), "{case}, then it recovers");
    }
}

#[tokio::test]
async fn a_family_that_never_had_addresses_is_no_failure() {
    let ipv4 = || addresses(&["198.51.100.1"]);
    for (other, unresolved) in [(Reply::NoData, 0), (NXDOMAIN, 0), (SERVFAIL, 1)] {
        let resolver = TestResolver::start(ipv4(), other.clone()).await;
        let mut hostnames = tracker_with(&[&resolver]);
        for _ in 0..2 {
            assert_eq!(refresh(&mut hostnames).await, (vec!["198.51.100.1".to_owned()], unresolved));
        }
        // The only address stays, whatever the resolver returns.
        for reply in [Reply::NoData, NXDOMAIN, SERVFAIL] {
            resolver.set(reply, other.clone());
            assert_eq!(refresh(&mut hostnames).await, (vec!["198.51.100.1".to_owned()], 1));
        }
    }
    for reply in [Reply::NoData, NXDOMAIN] {
        let resolver = TestResolver::start(reply.clone(), reply).await;
        let mut hostnames = tracker_with(&[&resolver]);
        assert_eq!(refresh(&mut hostnames).await, (vec![], 1), "a name without any address is unresolved");
    }
}

#[tokio::test]
async fn the_first_good_answer_of_all_resolvers_counts() {
    let good = TestResolver::start(addresses(&["198.51.100.1"]), addresses(&["2001:db8::1"])).await;
    for reply in [SERVFAIL, REFUSED, NXDOMAIN, Reply::Referral, Reply::Nothing] {
        let bad = TestResolver::start(reply.clone(), reply).await;
        for resolvers in [[&bad, &good], [&good, &bad]] {
            let expected = (vec!["198.51.100.1".to_owned(), "2001:db8::1".to_owned()], 0);
            assert_eq!(refresh(&mut tracker_with(&resolvers)).await, expected);
        }
    }
}

#[tokio::test]
async fn of_too_many_addresses_random_ones_are_used() {
    let all: BTreeSet<String> = (1..=MAX_RESOLVED_ADDRESSES + 1).map(|n| format!("198.51.100.{n}")).collect();
    let list: Vec<&str> = all.iter().map(String::as_str).collect();
    // The answer does not fit into a datagram.
    let resolver = TestResolver::start(addresses(&list), Reply::NoData).await;
    let mut hostnames = tracker_with(&[&resolver]);
    let mut seen = BTreeSet::new();
    // One address is missing each time, so two different selections contain all of them.
    for _ in 0..50 {
        let (selected, unresolved) = refresh(&mut hostnames).await;
        let selected: BTreeSet<String> = selected.into_iter().collect();
        assert_eq!((selected.len(), unresolved), (MAX_RESOLVED_ADDRESSES, 0));
        assert!(selected.is_subset(&all));
        seen.extend(selected);
    }
    assert_eq!(seen, all);
}
