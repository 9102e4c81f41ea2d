use std::net::SocketAddr;
use std::sync::Mutex;

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, NS};
use hickory_proto::rr::{Name as DnsName, RData, Record, RecordType};
use signpost_core::model::{ClusterId, Exposure, Label};
use signpost_core::settings::{AnswerMode, ClusterConfig, FamilyRule, Schema, ZoneConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

fn at(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

fn key(name: &str) -> ServiceKey {
    ServiceKey { namespace: Label::parse("ns").unwrap(), name: Label::parse(name).unwrap() }
}

fn backend(names: &[&str]) -> ClusterBackend {
    ClusterBackend {
        exposure: Exposure::LoadBalancer,
        ingress: vec!["192.0.2.1".parse().unwrap()],
        hostnames: names.iter().map(|name| (*name).into()).collect(),
        ready: true,
        ..ClusterBackend::empty(ClusterId(0))
    }
}

/// Returns the answer for a hostname with this IPv4 address only.
fn answer(address: &str, ttl: u32) -> LookupResult {
    [Ok(ResolvedAddresses { addresses: vec![address.parse().unwrap()], ttl }), Err(LookupError::NoData)]
}

fn no_answer() -> LookupResult {
    let error = LookupError::Failed("no answer".to_owned());
    [Err(error.clone()), Err(error)]
}

fn config() -> Config {
    let mut config = Config::with_clusters(["c", "d"].map(ClusterConfig::named).into());
    config.zones.push(ZoneConfig {
        name: Name::parse("own.example").unwrap(),
        schema: Schema::Federation,
        file: std::path::PathBuf::new(),
        ttl: 30,
        negative_ttl: 5,
        max_answers: 8,
        max_pods: 100,
        external_mode: AnswerMode::Ordered,
        internal_mode: AnswerMode::Ordered,
        families: FamilyRule::Common,
        hostnames: signpost_core::settings::HostnameMode::Addresses,
        services: HashMap::new(),
    });
    config
}

/// Returns a tracker whose lookups never end.
fn hostnames() -> HostnameTracker {
    HostnameTracker::new(&config(), Arc::new(|_| Box::pin(std::future::pending())))
}

/// Returns the addresses and the TTL of a backend with these hostnames.
fn resolved_backend(hostnames: &HostnameTracker, names: &[&str]) -> (Vec<String>, Option<u32>) {
    let mut backends = [backend(names)];
    hostnames.add_addresses(&mut backends);
    (backends[0].ingress.iter().map(ToString::to_string).collect(), backends[0].max_ttl)
}

#[test]
fn hostnames_of_services_that_are_not_exported_are_not_resolved() {
    let mut hostnames = hostnames();
    let hidden = ClusterBackend { exported: false, ..backend(&["lb.example"]) };
    hostnames.set_hostnames(&key("a"), std::slice::from_ref(&hidden), at(0));
    assert_eq!(hostnames.next_deadline(), None);
    hostnames.set_hostnames(&key("a"), &[ClusterBackend { export_created_at: Some(1), ..hidden.clone() }], at(1));
    assert_eq!(hostnames.next_deadline(), Some(at(1)));
    hostnames.set_hostnames(&key("a"), &[hidden], at(2));
    assert_eq!(hostnames.next_deadline(), None);
}

#[test]
fn a_hostname_is_resolved_again_after_its_ttl_and_after_failures() {
    let mut hostnames = hostnames();
    let name: Arc<str> = "lb.example".into();
    hostnames.set_hostnames(&key("a"), &[backend(&["lb.example"])], at(0));
    hostnames.set_hostnames(&key("b"), &[backend(&["lb.example", "other.example"])], at(0));
    assert_eq!(hostnames.next_deadline(), Some(at(0)));
    hostnames.tick(at(0));
    assert_eq!((hostnames.pending.len(), hostnames.next_deadline()), (2, None));
    assert_eq!(resolved_backend(&hostnames, &["lb.example"]), (vec!["192.0.2.1".to_owned()], None));

    assert_eq!(hostnames.apply_answer(&name, answer("198.51.100.1", 60), at(1)), [key("a"), key("b")]);
    let seen = (vec!["192.0.2.1".to_owned(), "198.51.100.1".to_owned()], Some(60));
    assert_eq!(resolved_backend(&hostnames, &["lb.example"]), seen);
    assert_eq!(hostnames.next_deadline(), Some(at(61)));
    hostnames.tick(at(61));
    // An identical answer changes nothing. A failed lookup does not remove the addresses and is retried
    // soon.
    assert_eq!(hostnames.apply_answer(&name, answer("198.51.100.1", 60), at(62)), []);
    for (second, wait) in [(122, 5), (127, 10), (137, 20), (157, 40), (197, 60), (257, 60)] {
        hostnames.tick(at(second));
        assert_eq!(hostnames.apply_answer(&name, no_answer(), at(second)), []);
        assert_eq!(hostnames.next_deadline(), Some(at(second + wait)));
        assert_eq!(hostnames.unresolved_count(), 1);
    }
    assert_eq!(resolved_backend(&hostnames, &["lb.example"]), seen);
    hostnames.tick(at(317));
    assert_eq!(hostnames.apply_answer(&name, answer("198.51.100.2", 1), at(317)), [key("a"), key("b")]);
    assert_eq!(hostnames.unresolved_count(), 0);
    assert_eq!(hostnames.next_deadline(), Some(at(322)), "at most one lookup every five seconds");
}

#[test]
fn unused_hostnames_are_forgotten() {
    let mut hostnames = hostnames();
    hostnames.set_hostnames(&key("a"), &[backend(&["one.example"])], at(0));
    hostnames.set_hostnames(&key("b"), &[backend(&["one.example"])], at(0));
    hostnames.set_hostnames(&key("a"), &[backend(&["two.example"])], at(1));
    hostnames.set_hostnames(&key("b"), &[], at(1));
    assert_eq!(hostnames.hostnames.keys().map(|name| &**name).collect::<Vec<_>>(), ["two.example"]);
    hostnames.set_hostnames(&key("a"), &[backend(&[])], at(1));
    assert!(hostnames.hostnames.is_empty() && hostnames.clusters.is_empty() && hostnames.services.is_empty());
    // The answer arrives after the hostname was removed.
    assert_eq!(hostnames.apply_answer(&"one.example".into(), answer("192.0.2.9", 60), at(2)), []);
}

#[test]
fn names_in_own_zones_are_not_resolved() {
    let mut hostnames = hostnames();
    for name in ["own.example", "svc.ns.own.example"] {
        hostnames.set_hostnames(&key("a"), &[backend(&[name])], at(0));
        assert_eq!(hostnames.next_deadline(), None, "{name}");
    }
    hostnames.set_hostnames(&key("a"), &[backend(&["notown.example"])], at(0));
    assert_eq!(hostnames.next_deadline(), Some(at(0)));
}

#[test]
fn all_names_can_be_looked_up_again() {
    let mut hostnames = hostnames();
    hostnames.set_hostnames(&key("a"), &[backend(&["lb.example", "own.example"])], at(0));
    hostnames.tick(at(0));
    assert_eq!(hostnames.next_deadline(), None);
    hostnames.look_up_all(at(1));
    assert_eq!(hostnames.next_deadline(), Some(at(1)));
    hostnames.own_zones.clear();
    hostnames.look_up_all(at(2));
    assert_eq!(hostnames.clusters[&Label::parse("c").unwrap()].due.len(), 2);
}

#[test]
fn the_number_of_simultaneous_lookups_is_limited() {
    let mut hostnames = hostnames();
    let names: Vec<String> = (0..2 * MAX_CONCURRENT_LOOKUPS).map(|n| format!("n{n}.example")).collect();
    for name in &names {
        hostnames.set_hostnames(&key(name.split('.').next().unwrap()), &[backend(&[name])], at(0));
    }
    hostnames.tick(at(0));
    assert_eq!((hostnames.pending.len(), hostnames.next_deadline()), (MAX_CONCURRENT_LOOKUPS, None));
}

/// Returns a backend of the second cluster.
fn other_backend(names: &[&str]) -> ClusterBackend {
    ClusterBackend { cluster: ClusterId(1), ..backend(names) }
}

#[test]
fn one_cluster_cannot_use_up_the_hostnames_of_others() {
    let mut hostnames = hostnames();
    let many: Vec<String> = (0..MAX_HOSTNAMES_PER_CLUSTER).map(|n| format!("n{n}.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let omitted = |hostnames: &HostnameTracker| {
        ["c", "d"].map(|cluster| hostnames.omitted_count(&Label::parse(cluster).unwrap()))
    };
    hostnames.set_hostnames(&key("many"), &[backend(&many)], at(0));
    hostnames.set_hostnames(&key("more"), &[backend(&["x.example", "y.example", "n0.example"])], at(0));
    assert_eq!(omitted(&hostnames), [2, 0]);
    // The other cluster has the same hostname, and gets its addresses.
    hostnames.set_hostnames(&key("other"), &[other_backend(&["x.example"])], at(0));
    let x: Arc<str> = "x.example".into();
    assert_eq!(hostnames.apply_answer(&x, answer("198.51.100.1", 60), at(1)), [key("other")]);
    let addresses = |hostnames: &HostnameTracker, backend: ClusterBackend| {
        let mut backends = [backend];
        hostnames.add_addresses(&mut backends);
        backends[0].ingress.len()
    };
    assert_eq!(addresses(&hostnames, other_backend(&["x.example"])), 2);
    assert_eq!(addresses(&hostnames, backend(&["x.example"])), 1, "it is omitted for this cluster");
    // Only hostnames that no service of the cluster needs make room for others.
    let changed = [&many[1..], &["new.example"]].concat();
    hostnames.set_hostnames(&key("many"), &[backend(&changed)], at(2));
    assert_eq!(omitted(&hostnames), [3, 0], "another service has n0.example");
    hostnames.set_hostnames(&key("many"), &[backend(&changed[3..])], at(3));
    assert_eq!(omitted(&hostnames), [0, 0]);
    assert_eq!(addresses(&hostnames, backend(&["x.example"])), 2);
    // The service needs a new answer, although the addresses are the same as before.
    assert_eq!(hostnames.hostnames[&x].due, Some(at(3)));
    assert_eq!(hostnames.apply_answer(&x, answer("198.51.100.1", 60), at(4)), [key("more"), key("other")]);
    assert_eq!(hostnames.apply_answer(&x, answer("198.51.100.1", 60), at(5)), []);
    for service in ["many", "more", "other"] {
        hostnames.set_hostnames(&key(service), &[], at(6));
    }
    assert!(hostnames.hostnames.is_empty() && hostnames.clusters.is_empty());
}

#[tokio::test]
async fn slow_lookups_of_one_cluster_do_not_delay_others() {
    // The resolver never answers for the first cluster.
    let resolver: HostnameResolver = Arc::new(|hostname| match hostname.starts_with("slow") {
        true => Box::pin(std::future::pending()),
        false => Box::pin(std::future::ready(answer("198.51.100.1", 60))),
    });
    let mut hostnames = HostnameTracker::new(&config(), resolver);
    let slow: Vec<String> = (0..100).map(|n| format!("slow{n}.example")).collect();
    hostnames.set_hostnames(&key("slow"), &[backend(&slow.iter().map(String::as_str).collect::<Vec<_>>())], at(0));
    hostnames.tick(at(0));
    assert_eq!((hostnames.pending.len(), hostnames.next_deadline()), (MAX_CONCURRENT_LOOKUPS, None));
    let names = ["one.example", "two.example", "three.example"];
    hostnames.set_hostnames(&key("fast"), &[other_backend(&names)], at(1));
    let mut resolved = BTreeSet::new();
    for _ in names {
        assert_eq!(hostnames.next_deadline(), Some(at(1)));
        hostnames.tick(at(1));
        assert_eq!(hostnames.pending.len(), MAX_CONCURRENT_LOOKUPS + 1);
        let (name, answer) = hostnames.next_answer().await;
        assert_eq!(hostnames.apply_answer(&name, answer, at(1)), [key("fast")]);
        resolved.insert(name.to_string());
    }
    assert_eq!(resolved, names.map(str::to_owned).into());
}

#[test]
fn clusters_share_the_lookups() {
    let mut hostnames = hostnames();
    let names = |prefix: &str| (0..100).map(|n| format!("{prefix}{n}.example")).collect::<Vec<_>>();
    let (first, second) = (names("a"), names("b"));
    let list = |names: &[String]| names.iter().map(|name| name.as_str().into()).collect();
    let first = ClusterBackend { hostnames: list(&first), ..backend(&[]) };
    let second = ClusterBackend { hostnames: list(&second), ..other_backend(&[]) };
    hostnames.set_hostnames(&key("first"), &[first], at(0));
    hostnames.set_hostnames(&key("second"), &[second], at(1));
    // Both clusters have this hostname.
    hostnames.set_hostnames(&key("both"), &[backend(&["both.example"]), other_backend(&["both.example"])], at(0));
    hostnames.tick(at(1));
    let running = ["c", "d"].map(|cluster| hostnames.clusters[&Label::parse(cluster).unwrap()].running);
    assert_eq!(running, [MAX_CONCURRENT_LOOKUPS / 2; 2]);
    let waiting: usize = hostnames.clusters.values().map(|cluster| cluster.due.len()).sum();
    assert_eq!(waiting + MAX_CONCURRENT_LOOKUPS, 201, "a hostname of two clusters is resolved once");
}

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

/// Returns a tracker that has to resolve `lb.example` with these resolvers.
fn tracker_with(resolvers: &[&TestResolver]) -> HostnameTracker {
    let resolvers = resolvers.iter().map(|resolver| resolver.address).collect();
    let config = Config { resolvers, ..config() };
    let mut hostnames = HostnameTracker::new(&config, hostname_resolver(&config));
    hostnames.set_hostnames(&key("a"), &[backend(&["lb.example"])], at(0));
    hostnames
}

/// Looks up `lb.example` once. Returns its addresses, and the number of unresolved hostnames.
async fn refresh(hostnames: &mut HostnameTracker) -> (Vec<String>, usize) {
    let now = hostnames.next_deadline().unwrap();
    hostnames.tick(now);
    let (name, answer) = hostnames.next_answer().await;
    hostnames.apply_answer(&name, answer, now);
    (resolved_backend(hostnames, &["lb.example"]).0.split_off(1), hostnames.unresolved_count())
}

/// Title, replies to A and AAAA, expected addresses, and expected numbers of failures by family.
type LookupCase<'a> = (&'a str, Reply, Reply, &'a [&'a str], [u64; 2]);

#[tokio::test]
async fn only_a_good_answer_removes_addresses() {
    const OLD: [&str; 2] = ["198.51.100.1", "2001:db8::1"];
    const NEW: [&str; 2] = ["198.51.100.2", "2001:db8::2"];
    let (ipv4, ipv6) = (|| addresses(&NEW[..1]), || addresses(&NEW[1..]));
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
            assert_eq!(hostnames.failed_lookups(), failed.map(|count| count * round), "{case}");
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
    let all: BTreeSet<String> = (1..=MAX_ADDRESSES + 1).map(|n| format!("198.51.100.{n}")).collect();
    let list: Vec<&str> = all.iter().map(String::as_str).collect();
    // The answer does not fit into a datagram.
    let resolver = TestResolver::start(addresses(&list), Reply::NoData).await;
    let mut hostnames = tracker_with(&[&resolver]);
    let mut seen = BTreeSet::new();
    // One address is missing each time, so two different selections contain all of them.
    for _ in 0..50 {
        let (selected, unresolved) = refresh(&mut hostnames).await;
        let selected: BTreeSet<String> = selected.into_iter().collect();
        assert_eq!((selected.len(), unresolved), (MAX_ADDRESSES, 0));
        assert!(selected.is_subset(&all));
        seen.extend(selected);
    }
    assert_eq!(seen, all);
}
