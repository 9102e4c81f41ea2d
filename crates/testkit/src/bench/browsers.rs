//! Traffic that browsers cause: resolvers ask for the A, AAAA and HTTPS records of host names, with EDNS, the DO bit, a
//! client subnet and mixed case. Each name is served by the gateways of three clusters in different regions.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use hickory_proto::op::Message;
use hickory_proto::rr::rdata::svcb::SvcParamValue;
use hickory_proto::rr::{RData, RecordType};
use signpost_core::dns::wire::rtype;
use signpost_core::random::Random;
use signpost_core::test_support::test_query::TestQuery;

use super::client_networks::{REGIONS, nearest_cluster};
use super::queries::{CLUSTERS, SUBNET_FIRST_OCTET, client_subnet, expect_equal, sorted};
use super::server_data::RECEIVE_BUFFER;

pub const ZONE: &str = "example.com";
const NAMES: u32 = 10_000;
const NAMES_PER_ROUTE: u32 = 10;
/// Number of client networks with a known location. Each is a /24.
const NETWORKS: u32 = 4_096;

const ZONE_FILE: &str = "\
$TTL 3600
@ SOA ns1 hostmaster 1 3600 600 86400 180
@ NS ns1
@ MX 10 mail
@ CAA 0 issue \"letsencrypt.org\"
@ TXT \"v=spf1 mx -all\"
ns1 A 192.0.2.1
mail A 192.0.2.2
_dmarc TXT \"v=DMARC1; p=reject\"
office NS ns.example.net.
";

/// Families of the two addresses that each gateway has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gateways {
    /// One IPv4 address and one IPv6 address.
    DualStack,
    /// Two IPv4 addresses, so that AAAA queries get NODATA.
    Ipv4,
}

impl Gateways {
    /// Returns the addresses of the gateway in `cluster`, sorted.
    pub fn addresses(self, cluster: u32) -> [IpAddr; 2] {
        let ipv4 = |last| Ipv4Addr::new(104, 197 + cluster as u8, 0, last).into();
        match self {
            Gateways::DualStack => [ipv4(1), Ipv6Addr::new(0x2600, 0x1900, cluster as u16, 0, 0, 0, 0, 1).into()],
            Gateways::Ipv4 => [ipv4(1), ipv4(2)],
        }
    }
}

/// Returns a host name with one, two or three labels before the zone. All names are equally long, so that their queries
/// fit into one burst.
fn host_name(number: u32) -> String {
    match number % 5 {
        0 | 1 => format!("shop-{number:05}-web.{ZONE}"),
        2 | 3 => format!("api.shop-{number:05}.{ZONE}"),
        _ => format!("v2.api.s-{number:05}.{ZONE}"),
    }
}

fn network(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(SUBNET_FIRST_OCTET << 24 | number << 8)
}

/// Returns a query for a random name from a random network. A, AAAA and HTTPS are equally likely.
pub fn query(random: &mut Random) -> Vec<u8> {
    query_for(random, |random| host_name(random.below(NAMES)))
}

/// Returns such a query for a new name that does not exist.
pub fn missing(random: &mut Random) -> Vec<u8> {
    query_for(random, |random| format!("{:016x}.{ZONE}", random.draw()))
}

fn query_for(random: &mut Random, name: fn(&mut Random) -> String) -> Vec<u8> {
    let qtype = [rtype::A, rtype::AAAA, rtype::HTTPS][random.below(3) as usize];
    let [a, b, c, _] = network(random.below(NETWORKS)).octets();
    let query = TestQuery::new(&name(random), qtype).mixed_case(random.draw());
    let mut query = query.edns(1232).option(8, &[0, 1, 24, 0, a, b, c]);
    query.opt.as_mut().expect("the query has EDNS").dnssec_ok = true;
    query.to_vec()
}

/// Checks that an answer has the addresses of the nearest gateway. An HTTPS answer must have one record for each gateway,
/// with these addresses as the hints of the first.
pub fn check_addresses(answer: &[u8], gateways: Gateways) -> Result<(), String> {
    let message = Message::from_vec(answer).map_err(|error| error.to_string())?;
    let question = message.queries.first().ok_or("the answer has no question")?;
    let name = question.to_string();
    let qtype = question.query_type();
    if (qtype, gateways) == (RecordType::AAAA, Gateways::Ipv4) {
        return expect_equal(&name, &(message.answers.len(), message.authorities.len()), &(0, 1));
    }
    let mut actual: Vec<IpAddr> = Vec::new();
    for record in &message.answers {
        match &record.data {
            RData::HTTPS(https) if https.svc_priority == 1 => {
                expect_equal(&name, &message.answers.len(), &(CLUSTERS as usize))?;
                actual.extend(https.svc_params.iter().flat_map(|(_, value)| hints(value)));
            }
            data => actual.extend(data.ip_addr()),
        }
    }
    let nearest = gateways.addresses(nearest_cluster(client_subnet(&message)?));
    let is_requested = |address: &IpAddr| qtype == RecordType::HTTPS || address.is_ipv4() == (qtype == RecordType::A);
    expect_equal(&name, &sorted(actual.into_iter()), &nearest.into_iter().filter(is_requested).collect())
}

fn hints(parameter: &SvcParamValue) -> Vec<IpAddr> {
    match parameter {
        SvcParamValue::Ipv4Hint(hints) => hints.0.iter().map(|address| address.0.into()).collect(),
        SvcParamValue::Ipv6Hint(hints) => hints.0.iter().map(|address| address.0.into()).collect(),
        _ => Vec::new(),
    }
}

/// Returns a zone file for other servers. Its answers have as many records as those of Signpost, but are the same everywhere.
pub fn zone_file(gateways: Gateways) -> String {
    let record = |address: IpAddr| format!("{} {address}", if address.is_ipv4() { "A" } else { "AAAA" });
    let https = |cluster| {
        let [first, second] = gateways.addresses(cluster);
        let separator = if second.is_ipv4() { "," } else { " ipv6hint=" };
        format!("HTTPS {} . alpn=h2 ipv4hint={first}{separator}{second}", cluster + 1)
    };
    let records = Vec::from_iter(gateways.addresses(0).map(record).into_iter().chain((0..CLUSTERS).map(https)));
    let host = |number| records.iter().map(move |record| format!("{}. 30 {record}\n", host_name(number)));
    [ZONE_FILE.to_owned()].into_iter().chain((0..NAMES).flat_map(host)).collect()
}

/// Writes zone, manifests and configuration for Signpost with one worker, and returns the path of the configuration.
pub fn write_signpost(
    directory: &Path,
    address: SocketAddr,
    admin: SocketAddr,
    gateways: Gateways,
) -> io::Result<PathBuf> {
    fs::write(directory.join("zone"), ZONE_FILE)?;
    let place = |network| format!("{network}/24 {}\n", REGIONS[nearest_cluster(Some(network)) as usize]);
    fs::write(directory.join("places"), (0..NETWORKS).map(network).map(place).collect::<String>())?;
    let mut config = format!(
        "zones: [{{name: {ZONE}, schema: hosts, file: zone, claims: [{{suffix: {ZONE}, namespaces: [web]}}]}}]
location: {{places: [{{file: places}}]}}
listeners: [{{addresses: ['{address}'], view: external}}]
admin: {{address: '{admin}'}}
limits: {{udpWorkers: 1, udpReceiveBuffer: {RECEIVE_BUFFER}}}
clusters:
"
    );
    for (cluster, region) in (0..).zip(REGIONS) {
        config += &format!("- {{name: cluster-{cluster}, manifests: cluster-{cluster}, region: {region}}}\n");
        let manifests = directory.join(format!("cluster-{cluster}"));
        fs::create_dir(&manifests)?;
        fs::write(manifests.join("gateway.yaml"), gateway_and_backend(gateways.addresses(cluster)))?;
        fs::write(manifests.join("routes.yaml"), (0..NAMES / NAMES_PER_ROUTE).map(route).collect::<String>())?;
    }
    let path = directory.join("signpost.yaml");
    fs::write(&path, config)?;
    Ok(path)
}

/// Returns the manifests of a Gateway and of the routes' backend. The Service has no selector and is therefore ready.
fn gateway_and_backend([first, second]: [IpAddr; 2]) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: public, namespace: web}}
spec:
  gatewayClassName: example
  listeners: [{{name: http, port: 80, protocol: HTTP}}, {{name: https, port: 443, protocol: HTTPS}}]
status: {{addresses: [{{value: '{first}'}}, {{value: '{second}'}}]}}
---
apiVersion: v1
kind: Service
metadata: {{name: backend, namespace: web}}
spec: {{clusterIP: 10.96.0.1, ports: [{{port: 8080}}]}}
"
    )
}

fn route(number: u32) -> String {
    let names: Vec<String> = (0..NAMES_PER_ROUTE).map(|n| host_name(number * NAMES_PER_ROUTE + n)).collect();
    format!(
        "---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: route-{number}, namespace: web}}
spec:
  parentRefs: [{{name: public}}]
  hostnames: [{}]
  rules: [{{backendRefs: [{{name: backend, port: 8080}}]}}]
",
        names.join(", ")
    )
}
