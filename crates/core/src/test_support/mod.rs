//! Test server without sockets: a configuration, the backends of its clusters, and the answer function of the
//! real server.

pub mod measuring;
pub mod small_federation;
pub mod test_query;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};

use crate::answer::{AnswerOutcome, Client, Responder, ResponseAction, Transport};
use crate::dns::zonefile;
use crate::load::{LoadMoves, LoadShares};
use crate::model::{
    ClusterAddress, ClusterBackend, ClusterId, Exposure, FederatedKey, FederatedService, Label, Port, Protocol, Region,
    ServiceKey, View, ViewRule,
};
use crate::settings::{AnswerMode, ClusterConfig, ClusterSource, Config, Limits, Listener, ServerIdentity, ZoneConfig};
use crate::table::{Publisher, TableReader};

pub const ZONE: &str = "example.com";

pub const ZONE_FILE: &str = "\
$TTL 3600
@ SOA ns1 hostmaster 1 7200 900 1209600 300
@ NS ns1
@ NS ns2
ns1 A 192.0.2.1
ns2 AAAA 2001:db8::2
";

pub fn label(text: &str) -> Label {
    Label::parse(text).unwrap()
}

pub fn key(namespace: &str, name: &str) -> FederatedKey {
    ServiceKey { namespace: label(namespace), name: label(name) }.into()
}

pub fn port(name: &str, number: u16) -> Port {
    let name = (!name.is_empty()).then(|| label(name));
    Port { name, protocol: Protocol::Tcp, number: number.try_into().unwrap() }
}

pub fn addresses(list: &[&str]) -> Vec<IpAddr> {
    list.iter().map(|a| a.parse().unwrap()).collect()
}

/// Returns a ready backend of type LoadBalancer with the ports `client` and `peer`.
pub fn load_balancer(cluster: u16, cluster_ip: &str, ingress: &[&str]) -> ClusterBackend {
    ClusterBackend {
        exposure: Exposure::LoadBalancer,
        cluster_address: ClusterAddress::Virtual(addresses(&[cluster_ip])),
        ingress: addresses(ingress),
        ports: vec![port("client", 2379), port("peer", 2380)],
        ready: true,
        ..ClusterBackend::empty(ClusterId(cluster))
    }
}

/// Returns the shares with which the first of three clusters offers half of its answers, and the others accept them all.
pub fn half_of_first_cluster() -> LoadMoves {
    let shares = [LoadShares::passing(0.5, true), LoadShares::taking(1.0, true), LoadShares::taking(1.0, true)];
    LoadMoves::new((0..).map(ClusterId).zip(shares).collect())
}

pub fn cluster(name: &str, region: &str) -> ClusterConfig {
    let source = ClusterSource::Manifests { directory: PathBuf::new() };
    ClusterConfig { source, region: Some(Region(region.into())), ..ClusterConfig::named(name) }
}

/// Returns a zone whose external answers contain the nearest clusters.
pub fn zone(name: &str) -> ZoneConfig {
    ZoneConfig { max_answers: 8, external_mode: AnswerMode::Nearest { spare: 0 }, ..ZoneConfig::named(name) }
}

/// Returns a configuration with one external listener and one internal listener per cluster.
pub fn config(clusters: Vec<ClusterConfig>) -> Config {
    let views = std::iter::once(View::External).chain((0..clusters.len()).map(|i| View::Internal(ClusterId(i as u16))));
    let listener = |view| Listener::new("127.0.0.1:0".parse().unwrap(), ViewRule::Fixed(view));
    let minimal = Config::with_clusters(clusters);
    Config {
        zones: vec![zone(ZONE)],
        listeners: views.map(listener).collect(),
        identity: ServerIdentity { version: Some("v".into()), server: Some("s1".into()) },
        limits: Limits {
            tcp_idle: Duration::from_secs(1),
            sync_wait: Duration::from_secs(1),
            objects_per_cluster: 1000,
            endpoints_per_service: 100_000,
            ..minimal.limits
        },
        ..minimal
    }
}

/// Answer table and responder of a server.
pub struct TestServer {
    pub config: Arc<Config>,
    pub publisher: Publisher,
    pub reader: TableReader,
    pub responder: Responder,
    /// Responder without the fast path. It must give the same answers.
    pub full_path_responder: Responder,
}

impl TestServer {
    pub fn new(config: Config, zone_file: &str) -> TestServer {
        let zones: Vec<_> = config
            .zones
            .iter()
            .map(|zone| zonefile::parse(zone_file, &zone.name, "test.zone".as_ref()).unwrap())
            .collect();
        let config = Arc::new(config);
        let (publisher, reader) = Publisher::new(config.clone(), &zones, 1);
        TestServer::with_table(config, publisher, reader)
    }

    pub fn with_table(config: Arc<Config>, publisher: Publisher, reader: TableReader) -> TestServer {
        let responder = Responder::new(1);
        let full_path_responder = Responder::new(1).full_path_only();
        TestServer { config, publisher, reader, responder, full_path_responder }
    }

    /// Marks all clusters as synced.
    pub fn synced(mut self) -> TestServer {
        for i in 0..self.config.clusters.len() {
            self.publisher.set_synced(ClusterId(i as u16));
        }
        self
    }

    pub fn publish(&mut self, key: impl Into<FederatedKey>, backends: Vec<ClusterBackend>) {
        let service = FederatedService::new(key, backends);
        self.publisher.publish(&service.key, Some(&service));
    }

    /// Returns the answer to a query in wire format; `None` if the server sends none.
    pub fn exchange(&mut self, view: View, transport: Transport, query: &[u8]) -> Option<(Vec<u8>, AnswerOutcome)> {
        self.exchange_from("127.0.0.1".parse().unwrap(), view, transport, query)
    }

    /// Returns the answer to a query from `address`. Asserts that the fast path and the full path agree.
    pub fn exchange_from(
        &mut self,
        address: IpAddr,
        view: View,
        transport: Transport,
        query: &[u8],
    ) -> Option<(Vec<u8>, AnswerOutcome)> {
        let client = Client { address, policy: ViewRule::Fixed(view).into(), transport, keepalive: 100 };
        let [answer, full_path_answer] = [&mut self.responder, &mut self.full_path_responder].map(|responder| {
            let mut buffer = vec![0; 65_535];
            buffer[..query.len()].copy_from_slice(query);
            match self.reader.with(|table| responder.answer(table, client, &mut buffer, query.len())) {
                ResponseAction::Send { length, outcome } => {
                    buffer.truncate(usize::from(length));
                    Some((buffer, outcome))
                }
                ResponseAction::Drop(_) => None,
            }
        });
        assert_eq!(answer, full_path_answer, "fast path and full path for {query:?}");
        answer
    }

    /// Sends a query over UDP and returns the answer.
    pub fn query(&mut self, view: View, name: &str, rtype: RecordType) -> Message {
        let (answer, _) = self.exchange(view, Transport::Udp, &encode_query(name, rtype, true)).expect("an answer");
        Message::from_vec(&answer).expect("the answer is a valid message")
    }
}

pub fn encode_query(name: &str, rtype: RecordType, edns: bool) -> Vec<u8> {
    let mut message = Message::new(0x1234, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(format!("{name}.")).unwrap(), rtype));
    if edns {
        let mut opt = Edns::new();
        opt.set_max_payload(1232);
        message.edns = Some(opt);
    }
    message.to_vec().unwrap()
}

/// Formats records as `dig +noall` prints them, without their class.
pub fn format_records(records: &[hickory_proto::rr::Record]) -> Vec<String> {
    records.iter().map(|r| format!("{} {} {} {}", r.name, r.ttl, r.record_type(), r.data)).collect()
}
