//! Query mixes of the benchmarks: writes the queries and checks the answers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use hickory_proto::op::Message;
use hickory_proto::rr::RData;
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use signpost_core::dns::wire::{COOKIE_LENGTH, MAX_UDP_PAYLOAD};
use signpost_core::random::Random;

use super::browsers::{self, Gateways};
use super::client_networks::nearest_cluster;

pub const ZONE: &str = "my-federation.my-domain.com";
/// Services in each cluster.
pub const SERVICES: u32 = 10_000;
pub const CLUSTERS: u32 = 3;
/// Port in the SRV records of `_client._tcp`.
pub const PORT: u16 = 2379;
/// First octet of every client subnet. The next two octets are random.
pub const SUBNET_FIRST_OCTET: u32 = 198;
/// Services in each namespace.
const PER_NAMESPACE: u32 = 100;
/// Suffix of every second service name. It has the length of `_client._tcp.`, so that queries for A and SRV
/// records are equally long and fit into one burst.
const LONG_SUFFIX: &str = "-backend-pool";

/// Bits of the message ID that the sender chooses. The two highest bits contain the [`Kind`].
pub const TAG_MASK: u16 = 0x1FFF;
/// Bit of the message ID that marks queries with an OPT record.
const WITH_EDNS: u16 = TAG_MASK + 1;

/// Interval of the answers that are decoded completely. Only the header of the others is checked.
const DECODE_INTERVAL: u64 = 64;

/// Longest wait for the answer with a server cookie.
const COOKIE_TIMEOUT: Duration = Duration::from_secs(3);

/// Client cookie and server cookie (RFC 9018).
pub type Cookie = [u8; COOKIE_LENGTH];

/// Kinds of queries that one measurement sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mix {
    A,
    /// A record of a name that does not exist. Each name is new.
    NxDomain,
    Srv,
    /// 80 % A, 10 % SRV, 10 % NXDOMAIN.
    Mixed,
    /// A record, with an OPT record without options.
    Edns,
    /// A record, with an OPT record and a client cookie, as in the first query of BIND and dig.
    Cookie,
    /// A record, with a valid server cookie, as in later queries. The sender adds it with [`set_cookie`].
    ServerCookie,
    /// A record, with a client subnet, as public resolvers send it (RFC 7871).
    Subnet,
    /// Queries of [`Mixed`](Mix::Mixed), each with a client subnet.
    MixedSubnet,
    /// A record, with random upper and lower case in the name, as some resolvers send it.
    Case,
    /// A, AAAA and HTTPS records of host names. This mix needs a server with the data of [`browsers`].
    Browser(Gateways),
    /// Queries like those of [`Browser`](Mix::Browser), but each for a new name that does not exist.
    MissingHost,
}

/// Addresses that a correct answer contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedAddresses {
    /// Addresses of all clusters in any order.
    All,
    /// Addresses of all clusters, that of the nearest one first.
    NearestFirst,
    /// Address of the nearest cluster only.
    Nearest,
    /// Addresses of the nearest gateway, for [`Mix::Browser`].
    NearestGateway(Gateways),
    /// Any records with a signature, for [`Mix::Browser`] and [`Mix::MissingHost`].
    Signed,
}

/// Kind of one query. The message ID contains it, so that an answer can be checked without its query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    A = 0,
    NxDomain = 1,
    Srv = 2,
}

impl Mix {
    pub const ALL: [Mix; 12] = [
        Mix::A,
        Mix::NxDomain,
        Mix::Srv,
        Mix::Mixed,
        Mix::Edns,
        Mix::Cookie,
        Mix::ServerCookie,
        Mix::Subnet,
        Mix::MixedSubnet,
        Mix::Case,
        Mix::Browser(Gateways::DualStack),
        Mix::Browser(Gateways::Ipv4),
    ];

    pub fn name(self) -> &'static str {
        match self {
            Mix::A => "A",
            Mix::NxDomain => "NXDOMAIN",
            Mix::Srv => "SRV",
            Mix::Mixed => "mix",
            Mix::Edns => "EDNS",
            Mix::Cookie => "cookie",
            Mix::ServerCookie => "server-cookie",
            Mix::Subnet => "subnet",
            Mix::MixedSubnet => "mix+subnet",
            Mix::Case => "case",
            Mix::Browser(Gateways::DualStack) => "browser",
            Mix::Browser(Gateways::Ipv4) => "browser-ipv4",
            Mix::MissingHost => "missing-host",
        }
    }

    fn kind(self, random: &mut Random) -> Kind {
        match self {
            Mix::A | Mix::Edns | Mix::Cookie | Mix::ServerCookie | Mix::Subnet | Mix::Case | Mix::Browser(_) => Kind::A,
            Mix::NxDomain | Mix::MissingHost => Kind::NxDomain,
            Mix::Srv => Kind::Srv,
            Mix::Mixed | Mix::MixedSubnet => match random.below(10) {
                0 => Kind::Srv,
                1 => Kind::NxDomain,
                _ => Kind::A,
            },
        }
    }

    fn has_edns(self) -> bool {
        matches!(self, Mix::Edns | Mix::Cookie | Mix::ServerCookie | Mix::Subnet | Mix::MixedSubnet)
    }
}

impl Kind {
    /// Returns the kind from the two highest bits of a message ID.
    fn from_id(id: u16) -> Kind {
        match id >> 14 {
            0 => Kind::A,
            1 => Kind::NxDomain,
            _ => Kind::Srv,
        }
    }
}

/// Returns the name of a service. Every second name has the [`LONG_SUFFIX`].
pub fn service_name(number: u32) -> String {
    let tail = if number % 2 == 1 { LONG_SUFFIX } else { "" };
    format!("svc-{number:05}{tail}")
}

pub fn namespace(number: u32) -> String {
    format!("ns-{:03}", number / PER_NAMESPACE)
}

/// Returns the name of a service in one cluster, relative to the zone. SRV records point to it.
pub fn srv_target(cluster: u32, number: u32) -> String {
    format!("cluster-{cluster}.{}.{}", service_name(number), namespace(number))
}

/// Returns the address of the service's load balancer in one cluster. It is globally routable and unique.
pub fn ingress(cluster: u32, number: u32) -> Ipv4Addr {
    let [.., high, low] = number.to_be_bytes();
    Ipv4Addr::new(104, 197 + cluster as u8, high, low)
}

/// Replaces the content of `burst` by `count` queries of equal length. All their IDs contain `tag`.
pub fn write_burst(mix: Mix, count: usize, tag: u16, burst: &mut Vec<u8>, random: &mut Random) {
    burst.clear();
    // Mixes with several kinds use long names only, so that all lengths are equal.
    let long = match mix {
        Mix::A | Mix::Edns | Mix::Cookie | Mix::ServerCookie | Mix::Subnet | Mix::Case => random.below(2) == 1,
        Mix::NxDomain | Mix::Srv | Mix::Mixed | Mix::MixedSubnet => true,
        Mix::Browser(_) => return (0..count).for_each(|_| write_with_tag(&browsers::query(random), tag, burst)),
        Mix::MissingHost => return (0..count).for_each(|_| write_with_tag(&browsers::missing(random), tag, burst)),
    };
    for _ in 0..count {
        let start = burst.len() + 12;
        write_query(mix, long, tag, burst, random);
        if mix == Mix::Case {
            randomize_case(&mut burst[start..], random);
        }
    }
}

/// Asks a server for a cookie for 127.0.0.1. Returns zeros, which are an invalid cookie, if the server has no cookies
/// in the format of RFC 9018. The echo server is such a server.
pub fn request_cookie(server: SocketAddr) -> io::Result<Cookie> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_read_timeout(Some(COOKIE_TIMEOUT))?;
    let mut query = Vec::new();
    let mut answer = [0; MAX_UDP_PAYLOAD];
    write_burst(Mix::Cookie, 1, 0, &mut query, &mut Random::new(1));
    socket.send_to(&query, server)?;
    let length = socket.recv(&mut answer)?;
    let edns = Message::from_vec(&answer[..length]).ok().and_then(|message| message.edns);
    Ok(match edns.as_ref().and_then(|edns| edns.option(EdnsCode::Cookie)) {
        Some(EdnsOption::Unknown(_, value)) => value[..].try_into().unwrap_or_default(),
        _ => Cookie::default(),
    })
}

/// Writes the cookie into each of the `count` queries of a burst of [`Mix::ServerCookie`].
pub fn set_cookie(burst: &mut [u8], count: usize, cookie: &Cookie) {
    let length = burst.len() / count;
    for query in burst.chunks_exact_mut(length) {
        query[length - COOKIE_LENGTH..].copy_from_slice(cookie);
    }
}

/// Changes letters of a question to upper case at random. Label lengths, type and class are never letters.
fn randomize_case(question: &mut [u8], random: &mut Random) {
    let mut bits = 0;
    for (index, octet) in question.iter_mut().enumerate() {
        if index % 64 == 0 {
            bits = random.draw();
        }
        if octet.is_ascii_lowercase() && bits >> (index % 64) & 1 == 1 {
            octet.make_ascii_uppercase();
        }
    }
}

fn write_with_tag(query: &[u8], tag: u16, out: &mut Vec<u8>) {
    out.extend_from_slice(&(WITH_EDNS | tag & TAG_MASK).to_be_bytes());
    out.extend_from_slice(&query[2..]);
}

fn write_query(mix: Mix, long: bool, tag: u16, out: &mut Vec<u8>, random: &mut Random) {
    let kind = mix.kind(random);
    let edns = mix.has_edns();
    let id = (kind as u16) << 14 | if edns { WITH_EDNS } else { 0 } | tag & TAG_MASK;
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(edns)]);
    let even = random.below(SERVICES / 2) * 2;
    let number = match kind {
        Kind::A | Kind::NxDomain => even + u32::from(long),
        Kind::Srv => even,
    };
    match kind {
        Kind::A => write_label(out, service_name(number).as_bytes()),
        Kind::NxDomain => {
            // Each name is new, so that no server can answer from a cache.
            let mut name = *b"nx-xxxxxxxxxxxxxxxxxxx";
            let left = random.draw();
            let right = random.draw();
            let bits = u128::from(left) << 64 | u128::from(right);
            for (index, octet) in name[3..].iter_mut().enumerate() {
                *octet = b"abcdefghijklmnopqrstuvwxyz234567"[(bits >> (5 * index)) as usize & 31];
            }
            write_label(out, &name);
        }
        Kind::Srv => {
            write_label(out, b"_client");
            write_label(out, b"_tcp");
            write_label(out, service_name(number).as_bytes());
        }
    }
    write_label(out, namespace(number).as_bytes());
    ZONE.split('.').for_each(|part| write_label(out, part.as_bytes()));
    out.push(0);
    let qtype = if kind == Kind::Srv { 33 } else { 1 };
    out.extend_from_slice(&[0, qtype, 0, 1]);
    if edns {
        // UDP payload size of 1232.
        out.extend_from_slice(&[0, 0, 41, 0x04, 0xD0, 0, 0, 0, 0, 0]);
        write_option(mix, out, random);
    }
}

/// Writes the length of the OPT record's options and the option of the mix.
fn write_option(mix: Mix, out: &mut Vec<u8>, random: &mut Random) {
    let [a, b, ..] = random.draw().to_be_bytes();
    match mix {
        // Option 10 with 8 octets.
        Mix::Cookie => {
            out.extend_from_slice(&[12, 0, 10, 0, 8]);
            out.extend_from_slice(&random.draw().to_be_bytes());
        }
        Mix::ServerCookie => {
            out.extend_from_slice(&[4 + COOKIE_LENGTH as u8, 0, 10, 0, COOKIE_LENGTH as u8]);
            out.extend_from_slice(&Cookie::default());
        }
        // Option 8 with 7 octets: an IPv4 prefix of 24 bits.
        Mix::Subnet | Mix::MixedSubnet => {
            out.extend_from_slice(&[11, 0, 8, 0, 7, 0, 1, 24, 0, SUBNET_FIRST_OCTET as u8, a, b])
        }
        _ => out.push(0),
    }
}

fn write_label(out: &mut Vec<u8>, text: &[u8]) {
    out.push(text.len() as u8);
    out.extend_from_slice(text);
}

/// Checks an answer. `count` is the number of earlier answers; see [`DECODE_INTERVAL`].
pub fn check_answer(answer: &[u8], addresses: ExpectedAddresses, count: u64) -> Result<(), String> {
    let header: [u8; 12] =
        answer.get(..12).and_then(|h| h.try_into().ok()).ok_or("the answer is shorter than a DNS header")?;
    let field = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
    let kind = Kind::from_id(field(0));
    let edns = u16::from(field(0) & WITH_EDNS != 0);
    // QR and AA; RCODE; answers, authority, additional.
    let actual = [field(2), field(6), field(8), field(10)];
    if addresses == ExpectedAddresses::Signed {
        // QR, AA and no TC. The header cannot show more than that there is a second record.
        expect_equal("flags and records", &(field(2) & 0x8600, field(6) + field(8) > 1), &(0x8400, true))?;
        let is_signed = |message: Message| message.all_sections().any(|record| record.record_type().is_rrsig());
        let is_signed = !count.is_multiple_of(DECODE_INTERVAL) || Message::from_vec(answer).is_ok_and(is_signed);
        return expect_equal("a signature", &is_signed, &true);
    } else if let ExpectedAddresses::NearestGateway(gateways) = addresses {
        // The numbers of records depend on the type. The flag RD is copied from the query.
        expect_equal("flags", &(field(2) & !0x0100), &0x8400)?;
        return if count.is_multiple_of(DECODE_INTERVAL) {
            browsers::check_addresses(answer, gateways)
        } else {
            Ok(())
        };
    }
    let addresses_expected = if addresses == ExpectedAddresses::Nearest { 1 } else { 3 };
    let expected = match kind {
        Kind::A => [0x8400, addresses_expected, 0, edns],
        Kind::NxDomain => [0x8403, 0, 1, edns],
        Kind::Srv => [0x8400, 3, 0, 3 + edns],
    };
    // The additional section with the targets' addresses is optional (RFC 2782).
    let without_additional = kind == Kind::Srv && actual == [0x8400, 3, 0, edns];
    if actual != expected && !without_additional {
        return Err(format!("{kind:?}: expected flags and counts {expected:x?}, received {actual:x?}"));
    }
    if count.is_multiple_of(DECODE_INTERVAL) && kind != Kind::NxDomain {
        return check_addresses(answer, addresses, kind);
    }
    Ok(())
}

fn check_addresses(answer: &[u8], addresses: ExpectedAddresses, kind: Kind) -> Result<(), String> {
    let message = Message::from_vec(answer).map_err(|error| error.to_string())?;
    let name = message.queries.first().ok_or("the answer has no question")?.name().to_string().to_lowercase();
    let number = name.split("svc-").nth(1).and_then(|rest| rest.get(..5)).and_then(|digits| digits.parse().ok());
    let number: u32 = number.ok_or_else(|| format!("the question {name} has no service number"))?;
    if kind == Kind::Srv {
        let actual = sorted(message.answers.iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => Some((srv.port, srv.target.to_string().to_lowercase())),
            _ => None,
        }));
        let expected = (0..CLUSTERS).map(|cluster| (PORT, format!("{}.{ZONE}.", srv_target(cluster, number))));
        expect_equal(&name, &actual, &sorted(expected))?;
        if message.additionals.is_empty() {
            return Ok(());
        }
    }
    let records = if kind == Kind::Srv { &message.additionals } else { &message.answers };
    let actual: Vec<Ipv4Addr> = records
        .iter()
        .filter_map(|record| match record.data {
            RData::A(address) => Some(address.0),
            _ => None,
        })
        .collect();
    let all = sorted((0..CLUSTERS).map(|cluster| ingress(cluster, number)));
    if kind == Kind::Srv || addresses == ExpectedAddresses::All {
        return expect_equal(&name, &sorted(actual.into_iter()), &all);
    }
    let first = ingress(nearest_cluster(client_subnet(&message)?), number);
    expect_equal(&name, &actual.first(), &Some(&first))?;
    let expected = if addresses == ExpectedAddresses::Nearest { vec![first] } else { all };
    expect_equal(&name, &sorted(actual.into_iter()), &expected)
}

/// Returns the client subnet of the answer. A scope of 0 is an error: the answer must depend on the subnet.
pub(super) fn client_subnet(message: &Message) -> Result<Option<Ipv4Addr>, String> {
    let Some(EdnsOption::Subnet(subnet)) = message.edns.as_ref().and_then(|edns| edns.option(EdnsCode::Subnet)) else {
        return Ok(None);
    };
    match subnet.addr() {
        IpAddr::V4(address) if subnet.scope_prefix() > 0 => Ok(Some(address)),
        address => Err(format!(
            "expected a client subnet with a scope above 0, received {address} with scope /{}",
            subnet.scope_prefix()
        )),
    }
}

pub(super) fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort();
    items
}

pub(super) fn expect_equal<T: PartialEq + std::fmt::Debug>(name: &str, actual: &T, expected: &T) -> Result<(), String> {
    if actual == expected { Ok(()) } else { Err(format!("{name}: expected {expected:?}, received {actual:?}")) }
}

/// Returns the input of dnsperf: one line with name and type for each query.
pub fn dnsperf_input(mix: Mix, count: usize, random: &mut Random) -> String {
    let mut text = String::new();
    let mut query = Vec::new();
    for _ in 0..count {
        write_burst(mix, 1, 0, &mut query, random);
        let mut at = 12;
        while let Some(&length) = query.get(at).filter(|length| **length > 0) {
            let end = at + 1 + usize::from(length);
            text.push_str(&String::from_utf8_lossy(&query[at + 1..end]));
            text.push('.');
            at = end;
        }
        text.push_str(if query[at + 2] == 33 { " SRV\n" } else { " A\n" });
    }
    text
}
