//! DNS answers of a simulated instance, computed by the production index, table and responder.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name as QueryName, RecordType};

use crate::answer::{Client, Responder, ResponseAction, Transport};
use crate::health::HealthTracker;
use crate::index::{Index, Object, ObjectKind, SlicePolicy, Update};
use crate::model::votes::{EndpointHost, ProbedEndpoint};
use crate::model::{
    AnnotationOverrides, ClusterAddress, ClusterBackend, ClusterId, Exposure, Label, Moment, Port, Protocol, Service,
    ServiceKey, View, ViewRule,
};
use crate::settings::{ClusterConfig, Config, ZoneConfig};
use crate::table::{Publisher, RuntimeOverrides, TableReader};
use crate::zonefile::ZoneData;

const ZONE: &str = "z.example";

/// DNS server with one service that is ready in all clusters.
pub struct DnsAnswers {
    names: Vec<Label>,
    index: Index,
    publisher: Publisher,
    reader: TableReader,
    responder: Responder,
    /// Query for the addresses of the service.
    question: Vec<u8>,
    key: ServiceKey,
}

fn label(text: &str) -> Label {
    Label::parse(text).expect("the name is valid")
}

impl DnsAnswers {
    /// Creates a server whose service has `addresses` load balancer addresses in each cluster.
    pub fn new(names: &[Label], addresses: usize) -> DnsAnswers {
        let mut config = Config::with_clusters(names.iter().map(|name| ClusterConfig::named(name.as_str())).collect());
        config.zones.push(ZoneConfig::named(ZONE));
        let zone = ZoneData::minimal(&config.zones[0].name);
        let (mut publisher, reader) = Publisher::new(Arc::new(config), &[zone], 1);
        let mut index = Index::new(vec![SlicePolicy::Optional; names.len()]);
        let key = ServiceKey { namespace: label("n"), name: label("web") };
        for cluster in 0..names.len() {
            let service = Service {
                key: key.clone(),
                exposure: Exposure::LoadBalancer,
                cluster_address: ClusterAddress::Virtual(vec![]),
                ingress: (0..addresses).map(|n| Ipv4Addr::new(104, 16, cluster as u8, n as u8).into()).collect(),
                hostnames: vec![],
                ports: vec![Port {
                    name: None,
                    protocol: Protocol::Tcp,
                    number: 80.try_into().expect("the port is not 0"),
                }],
                has_selector: false,
                exported: true,
                sticky: false,
                ip_mode_proxy: false,
                overrides: AnnotationOverrides::default(),
                probe: None,
            };
            let id = ClusterId(cluster as u16);
            for (kind, objects) in
                [(ObjectKind::Service, vec![Object::Service(service)]), (ObjectKind::EndpointSlice, Vec::new())]
            {
                index.apply(id, Update::Reset { kind, objects, keep: vec![] }, Moment::default());
            }
            publisher.set_synced(id);
        }
        let mut message = Message::new(1, MessageType::Query, OpCode::Query);
        let question = QueryName::from_ascii(format!("web.n.{ZONE}.")).expect("the name is valid");
        message.add_query(Query::query(question, RecordType::A));
        let question = message.to_vec().expect("the query can be encoded");
        DnsAnswers { names: names.to_vec(), index, publisher, reader, responder: Responder::new(1), question, key }
    }

    /// Returns the addresses in the answer to a client outside the clusters.
    pub fn answer(&mut self, tracker: &HealthTracker) -> BTreeSet<IpAddr> {
        let endpoint = |backend: &ClusterBackend, address| ProbedEndpoint {
            cluster: self.names[backend.cluster.index()].clone(),
            host: EndpointHost::Address(address),
            port: backend.ports[0].number,
            service: None,
        };
        let health = |backend: &ClusterBackend, address: IpAddr| tracker.health(&endpoint(backend, address));
        let service = self.index.service(&self.key);
        let overrides = RuntimeOverrides { health: &health, ..RuntimeOverrides::NONE };
        self.publisher.publish_with(&self.key, service.as_ref(), &overrides);
        let client = Client {
            address: Ipv4Addr::new(192, 0, 2, 9).into(),
            policy: ViewRule::Fixed(View::External).into(),
            transport: Transport::Tcp,
            keepalive: 0,
        };
        let mut buffer = vec![0; 4096];
        buffer[..self.question.len()].copy_from_slice(&self.question);
        let DnsAnswers { reader, responder, question, .. } = self;
        let response = reader.with(|table| responder.answer(table, client, &mut buffer, question.len()));
        let ResponseAction::Send { length, .. } = response else { return BTreeSet::new() };
        let message = Message::from_vec(&buffer[..usize::from(length)]).expect("the response is valid");
        message.answers.iter().filter_map(|record| record.data.ip_addr()).collect()
    }
}
