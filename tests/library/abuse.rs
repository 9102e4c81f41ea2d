//! Protection against forged source addresses: DNS cookies, and the limit for responses to each client network.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use signpost::metrics::{Metrics, UdpCounters};
use signpost::net::rate_limit::RateLimiter;
use signpost_core::answer::{AnswerOutcome, Client, RcodeClass, ResponseAction, Transport};
use signpost_core::model::{View, ViewRule};
use signpost_core::settings::{Config, RateLimitConfig};
use signpost_core::test_support::small_federation::{C0, EXTERNAL, headless, parse_query, three_clusters};
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

const CLIENT_COOKIE: [u8; 8] = [1, 2, 3, 4, 5, 6, 7, 8];
const COOKIE_OPTION: u16 = 10;
/// Client whose address the attacker forges.
const VICTIM: &str = "104.9.9.9";
/// Time between two queries of a flood: 20,000 queries per second.
const FLOOD_INTERVAL: Duration = Duration::from_micros(50);
const FLOOD_QUERIES: u32 = 40_000;

fn test_server(rate_limit: Option<RateLimitConfig>) -> TestServer {
    let mut config = Config { rate_limit, ..three_clusters() };
    config.limits.udp_workers = 32;
    config.clusters[1].client_cidrs = vec!["104.20.0.0/16".parse().expect("a CIDR")];
    let mut server =
        TestServer::new(config, &format!("{ZONE_FILE}www CNAME s0.ns\nsub NS ns.sub\nns.sub A 192.0.2.7\n")).synced();
    for n in 0..100 {
        let backend = |c: u16| load_balancer(c, "10.0.0.1", &[&format!("104.0.{c}.{n}")]);
        server.publish(key("ns", &format!("s{n}")), (0..3).map(backend).collect());
    }
    let pods: Vec<(String, String)> = (0..90).map(|n| (format!("pod-{n}"), format!("10.9.0.{n}"))).collect();
    let lists: Vec<[&str; 1]> = pods.iter().map(|(_, address)| [address.as_str()]).collect();
    let pods: Vec<(&str, &[&str])> =
        pods.iter().zip(&lists).map(|((name, _), list)| (name.as_str(), &list[..])).collect();
    server.publish(key("ns", "pods"), vec![headless(0, &pods)]);
    server
}

/// Returns the cookie at the end of a response, if the response has a COOKIE option.
fn response_cookie(response: &[u8]) -> Option<[u8; 24]> {
    let (rest, cookie) = response.split_last_chunk()?;
    rest.ends_with(&[0, COOKIE_OPTION as u8, 0, 24]).then_some(*cookie)
}

#[test]
fn every_response_to_a_cookie_has_a_cookie() {
    let mut server = test_server(None);
    let names = [
        "s1.ns A",
        "s1.ns AAAA",
        "s1.ns ANY",
        "_client._tcp.s1.ns SRV",
        "s1.ns SRV",
        "pods.ns A",
        "pods.ns SRV",
        "www A",
        "x.sub A",
        "@ SOA",
        "no.ns A",
        "a.b.c.d.e A",
        "www.example.net. A",
        "s1.ns NXNAME",
        "s1.ns MAILA",
        "s1.ns AXFR",
    ];
    let mut queries: Vec<TestQuery> = names.iter().map(|text| parse_query(text)).collect();
    queries.push(TestQuery { opcode: 5, ..parse_query("@ SOA") });
    queries.push(TestQuery { qclass: 3, ..TestQuery::new("version.bind", 16) });
    let mut truncated = 0;
    let mut count = 0;
    for address in ["198.51.100.7", "2001:db8::7"] {
        let address: IpAddr = address.parse().expect("an address");
        for (query, view) in queries.iter().flat_map(|query| [(query, EXTERNAL), (query, C0)]) {
            for payload in [512, 1232] {
                let variants = [
                    query.clone().edns(payload),
                    query.clone().edns(payload).option(8, &[0, 1, 24, 0, 198, 51, 100]),
                    query.clone().edns(payload).option(3, &[]),
                    query.clone().edns(payload).tcp(),
                ];
                for query in variants {
                    let mut exchange = |query: &TestQuery| {
                        let response = server.exchange_from(address, view, query.transport, &query.to_vec());
                        let (response, outcome) = response.unwrap_or_else(|| panic!("no response to {query:?}"));
                        assert!(response.len() <= query.limit(), "{} octets: {query:?}", response.len());
                        hickory_proto::op::Message::from_vec(&response).unwrap_or_else(|e| panic!("{e}: {query:?}"));
                        (response_cookie(&response), outcome)
                    };
                    assert_eq!(exchange(&query).0, None, "{query:?}");
                    let (cookie, outcome) = exchange(&query.clone().option(COOKIE_OPTION, &CLIENT_COOKIE));
                    let cookie = cookie.unwrap_or_else(|| panic!("no cookie: {query:?}"));
                    assert!(cookie.starts_with(&CLIENT_COOKIE) && !outcome.has_valid_cookie, "{query:?}");
                    truncated += u32::from(outcome.truncated);

                    let (second, outcome) = exchange(&query.clone().option(COOKIE_OPTION, &cookie));
                    assert_eq!((second, outcome.has_valid_cookie), (Some(cookie), true), "{query:?}");
                    // A wrong server cookie has no effect on the answer.
                    let mut wrong = cookie;
                    wrong[23] ^= 1;
                    let (fresh, wrong_outcome) = exchange(&query.clone().option(COOKIE_OPTION, &wrong));
                    assert_eq!(fresh, Some(cookie), "{query:?}");
                    assert_eq!(wrong_outcome, AnswerOutcome { has_valid_cookie: false, ..outcome }, "{query:?}");
                    count += 1;
                }
            }
        }
    }
    assert!(truncated > 10 && count > 500, "{truncated} of {count}");
}

#[test]
fn malformed_cookies_are_format_errors() {
    let mut server = test_server(None);
    for length in 0..50 {
        let query = parse_query("s1.ns A").edns(1232).option(COOKIE_OPTION, &vec![7; length]).to_vec();
        let (response, outcome) = server.exchange(EXTERNAL, Transport::Udp, &query).expect("a response");
        let is_valid = length == 8 || (16..=40).contains(&length);
        let expected = if is_valid { RcodeClass::NoError } else { RcodeClass::FormErr };
        assert_eq!((outcome.rcode, response_cookie(&response).is_some()), (expected, is_valid), "{length}");
    }
}

#[test]
fn a_query_without_a_question_gets_a_cookie() {
    let mut server = test_server(None);
    let mut exchange = |cookie: &[u8]| {
        let mut query = vec![1, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 41, 4, 0xD0, 0, 0, 0, 0, 0];
        query.extend([cookie.len() as u8 + 4, 0, COOKIE_OPTION as u8, 0, cookie.len() as u8]);
        query.extend(cookie);
        let (response, _) = server.exchange(EXTERNAL, Transport::Udp, &query).expect("a response");
        assert_eq!(response[4..12], [0, 0, 0, 0, 0, 0, 0, 1], "only an OPT record");
        // Lower bits of the response code in the header, upper bits in the OPT record.
        (u16::from(response[17]) << 4 | u16::from(response[3] & 0xF), response_cookie(&response).expect("a cookie"))
    };
    let (rcode, cookie) = exchange(&CLIENT_COOKIE);
    assert_eq!(rcode, 0);
    assert_eq!(exchange(&cookie), (0, cookie));
    assert_eq!(exchange(&[&CLIENT_COOKIE[..], &[9; 16]].concat()), (23, cookie), "BADCOOKIE with a valid cookie");
}

/// UDP worker without sockets, at a simulated time.
struct UdpServer {
    server: TestServer,
    limiter: RateLimiter,
    metrics: std::sync::Arc<Metrics>,
    counters: UdpCounters,
    now: Duration,
}

impl UdpServer {
    fn new(rate_limit: Option<RateLimitConfig>) -> UdpServer {
        let metrics = Metrics::new();
        let counters = metrics.udp_worker();
        let server = test_server(rate_limit);
        let limiter = RateLimiter::new(0x1234_5678_9ABC_DEF1);
        UdpServer { server, limiter, metrics, counters, now: Duration::from_secs(1_800_000_000) }
    }

    /// Returns the response to a UDP query from `address`, or `None` if it is dropped.
    fn exchange(&mut self, address: IpAddr, query: &[u8]) -> Option<(Vec<u8>, AnswerOutcome)> {
        self.exchange_over(Transport::Udp, address, query)
    }

    /// Answers a query like the workers of `net`, which limit only responses over UDP.
    fn exchange_over(
        &mut self,
        transport: Transport,
        address: IpAddr,
        query: &[u8],
    ) -> Option<(Vec<u8>, AnswerOutcome)> {
        let UdpServer { server: TestServer { reader, responder, .. }, limiter, counters, now, .. } = self;
        let mut buffer = vec![0; 2048];
        buffer[..query.len()].copy_from_slice(query);
        let policy = ViewRule::Fixed(View::External).into();
        let client = Client { address, policy, transport, keepalive: 0 };
        responder.set_time(*now);
        let action = reader.with(|table| {
            limiter.start_batch(table, *now);
            let action = responder.answer(table, client, &mut buffer, query.len());
            match transport {
                Transport::Udp => limiter.apply(action, responder, 0, table, &mut buffer, counters),
                Transport::Tcp => action,
            }
        });
        match action {
            ResponseAction::Send { length, outcome } => {
                buffer.truncate(usize::from(length));
                Some((buffer, outcome))
            }
            ResponseAction::Drop(_) => None,
        }
    }

    fn limited(&self, action: &str) -> u64 {
        let text = self.metrics.text().expect("the metrics can be formatted");
        let name = format!("signpost_responses_limited_total{{action=\"{action}\"}} ");
        text.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).expect("the metric exists")
    }
}

fn limit(responses_per_second: u32) -> RateLimitConfig {
    RateLimitConfig { responses_per_second, log_only: false, exempt: vec!["104.30.0.0/16".parse().expect("a CIDR")] }
}

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

/// Sends a flood with forged addresses and the default limit. Meanwhile, genuine clients send queries, and each of them
/// has to get its answer.
fn check_flood(title: &str, flood: impl Fn(u32) -> (IpAddr, TestQuery)) {
    let mut server = UdpServer::new(Some(limit(200)));
    let question = parse_query("s1.ns A").edns(1232);
    let with_cookie = |cookie: &[u8]| question.clone().option(COOKIE_OPTION, cookie).to_vec();
    let is_complete = |response: Option<(Vec<u8>, AnswerOutcome)>| {
        response.is_some_and(|(_, outcome)| outcome.rcode == RcodeClass::NoError && !outcome.truncated)
    };
    let mut received = 0;
    let mut sent = 0;
    let mut cookie = CLIENT_COOKIE.to_vec();
    let mut tries_for_cookie = 0;
    for n in 0..FLOOD_QUERIES {
        server.now += FLOOD_INTERVAL;
        let (source, query) = flood(n);
        let query = query.to_vec();
        received += query.len();
        sent += server.exchange(source, &query).map_or(0, |(response, _)| response.len());
        if n % 100 != 99 {
            continue;
        }
        // A client with cookies in the network of the victim. Its first query may need several attempts.
        let own = address("104.9.9.10");
        if cookie.len() == 8 {
            tries_for_cookie += 1;
            if let Some((response, _)) = server.exchange(own, &with_cookie(&cookie)) {
                cookie = response_cookie(&response).expect("a cookie").to_vec();
            }
        } else {
            assert!(is_complete(server.exchange(own, &with_cookie(&cookie))), "{title}: cookie client at {n}");
        }
        // The clusters' own resolvers, and others that the configuration exempts: 1,000 queries per second each.
        for resolver in ["104.20.3.3", "104.30.3.3", "10.1.2.3", "127.0.0.1"] {
            for _ in 0..5 {
                let response = server.exchange(address(resolver), &question.to_vec());
                assert!(is_complete(response), "{title}: {resolver} at {n}");
            }
        }
        // A resolver without cookies in another network.
        assert!(is_complete(server.exchange(address("104.10.1.1"), &question.to_vec())), "{title}: resolver at {n}");
    }
    assert!(tries_for_cookie < 10, "{title}: {tries_for_cookie} attempts");
    assert!(sent < received, "{title}: {sent} octets sent for {received}");

    // A resolver without cookies in the network of the victim gets a truncated response within a few attempts, and then
    // its answer over TCP, which has no limit.
    let mut attempts = (0..5).filter_map(|_| server.exchange(address("104.9.9.11"), &question.to_vec()));
    let (response, outcome) = attempts.next().expect("not all responses are dropped");
    assert!(outcome.truncated && response[2] & 2 != 0 || outcome.rcode == RcodeClass::NoError, "{title}: {outcome:?}");
    let tcp = server.exchange_over(Transport::Tcp, address("104.9.9.11"), &question.to_vec());
    assert!(is_complete(tcp), "{title}");
}

#[test]
fn a_flood_for_one_name_is_not_amplified() {
    let query = parse_query("_client._tcp.s1.ns SRV").edns(1232);
    check_flood("one name", |_| (address(VICTIM), query.clone()));
}

#[test]
fn a_flood_for_many_names_is_not_amplified() {
    check_flood("many names", |n| {
        let query = match n % 4 {
            0 => format!("random-{n}.ns A"),
            1 => format!("random-{n}.example.net. A"),
            _ => format!("_client._tcp.s{}.ns SRV", n % 100),
        };
        // Other addresses of the same network count together.
        let source = Ipv4Addr::new(104, 9, 9, n as u8).into();
        let query = parse_query(&query).edns(1232);
        (source, if n % 3 == 0 { query.option(COOKIE_OPTION, &CLIENT_COOKIE) } else { query })
    });
}

#[test]
fn a_victim_is_protected_among_many_forged_addresses() {
    let query = parse_query("_client._tcp.s1.ns SRV").edns(1232);
    let mut server = UdpServer::new(Some(limit(200)));
    let mut received = 0;
    let mut sent = 0;
    for n in 0..FLOOD_QUERIES {
        server.now += FLOOD_INTERVAL;
        let noise = Ipv4Addr::from_bits(0x0101_0101_u32.wrapping_add(n.wrapping_mul(0x9E37_79B1) >> 2)).into();
        server.exchange(noise, &query.to_vec());
        received += query.to_vec().len();
        sent += server.exchange(address(VICTIM), &query.to_vec()).map_or(0, |(response, _)| response.len());
    }
    assert!(sent < received, "{sent} octets sent for {received}");
}

#[test]
fn networks_below_the_limit_get_all_answers() {
    let mut server = UdpServer::new(Some(limit(200)));
    // 190 queries per second for each of 5 names, and for names that do not exist, from one network.
    let names = ["s1.ns A", "s2.ns A", "s3.ns AAAA", "www A", "no.ns A"];
    for n in 0..5 * 190 * 5 {
        server.now += Duration::from_secs(1) / (190 * 5);
        let source = Ipv4Addr::new(104, 9, 9, n as u8).into();
        let response = server.exchange(source, &parse_query(names[n % names.len()]).to_vec());
        assert!(response.is_some_and(|(_, outcome)| !outcome.truncated && !outcome.is_limited), "query {n}");
    }
    assert_eq!(["dropped", "slipped", "sent"].map(|action| server.limited(action)), [0; 3]);
}

/// The source port selects the worker, so a client can reach one worker or all of them.
#[test]
fn the_limit_does_not_depend_on_the_workers_that_a_client_reaches() {
    const SECONDS: u32 = 10;
    let query = parse_query("s1.ns A").to_vec();
    for (workers, per_second) in [1, 2, 32].into_iter().flat_map(|workers| [(workers, 190), (workers, 2000)]) {
        let mut server = UdpServer::new(Some(limit(200)));
        let mut limiters: Vec<_> = (0..workers).map(|seed| server.limiter.for_other_worker(seed)).collect();
        let start = server.now;
        let mut complete = 0;
        for n in 0..per_second * SECONDS {
            let worker = n as usize % limiters.len();
            // Each worker reads the clock at the start of its batch, so their times differ.
            server.now = start + Duration::from_secs(1) * n / per_second - Duration::from_millis(worker as u64 % 2 * 4);
            std::mem::swap(&mut server.limiter, &mut limiters[worker]);
            let response = server.exchange(address(VICTIM), &query);
            std::mem::swap(&mut server.limiter, &mut limiters[worker]);
            complete += u32::from(response.is_some_and(|(_, outcome)| !outcome.is_limited));
        }
        // At the start, both steps of the limit have full buckets, and each worker counts only a sample.
        let expected =
            if per_second < 200 { per_second * SECONDS..=u32::MAX } else { 200 * SECONDS..=200 * (SECONDS + 4) };
        assert!(
            expected.contains(&complete),
            "{complete} answers of {workers} workers to {per_second} queries per second"
        );
    }
}

#[test]
fn limited_responses_are_dropped_or_short() {
    let mut server = UdpServer::new(Some(limit(100)));
    let query = parse_query("s1.ns A").edns(1232).option(3, &[]).option(8, &[0, 1, 24, 0, 198, 51, 100]).to_vec();
    let mut counts = [0_u64; 2];
    for _ in 0..2000 {
        match server.exchange(address(VICTIM), &query) {
            None => counts[0] += 1,
            Some((response, outcome)) if outcome.is_limited => {
                counts[1] += 1;
                assert!(response.len() <= query.len() && response[2] & 2 != 0, "{response:?}");
            }
            Some(_) => {}
        }
    }
    // The first responses use the capacity of the buckets.
    assert!(counts[0] >= 400 && counts[0].abs_diff(counts[1]) <= 1, "{counts:?}");
    assert_eq!(counts, [server.limited("dropped"), server.limited("slipped")]);
}

#[test]
fn the_limit_can_only_count_or_be_off() {
    let query = parse_query("s1.ns A").to_vec();
    for (rate_limit, counts) in [(Some(RateLimitConfig { log_only: true, ..limit(100) }), true), (None, false)] {
        let mut server = UdpServer::new(rate_limit);
        let responses: Vec<_> = (0..1000).filter_map(|_| server.exchange(address(VICTIM), &query)).collect();
        assert!(responses.len() == 1000 && responses.iter().all(|(_, outcome)| !outcome.truncated));
        let limited = responses.iter().filter(|(_, outcome)| outcome.is_limited).count() as u64;
        assert_eq!((limited > 700, server.limited("sent")), (counts, limited));
    }
}
