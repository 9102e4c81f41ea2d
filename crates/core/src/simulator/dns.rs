//! Services of the simulated clusters, and a client that asks an instance for the addresses of one of them.

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name as QueryName, RData, RecordType};

use super::SERVICE_PORT;
use crate::answer::{Client, Responder, ResponseAction, Transport};
use crate::health::Probe;
use crate::index::Object;
use crate::model::{
    ClusterAddress, Endpoint, EndpointSlice, Exposure, Port, Protocol, Region, Service, ServiceKey, View, ViewRule,
};
use crate::settings::{AnswerMode, Config, PlaceList, ZoneConfig};
use crate::table::TableReader;

/// Zone with the mode `ordered`.
pub const ZONE: &str = "z.example";
/// Further zones of a configuration with regions.
pub const OTHER_ZONES: [(&str, AnswerMode); 2] =
    [("nearest.example", AnswerMode::Nearest { spare: 0 }), ("single.example", AnswerMode::Single)];
const REGIONS: [&str; 5] = ["us-east-1", "eu-west-1", "ap-northeast-1", "us-west-2", "sa-east-1"];
/// Client without a location.
pub const UNKNOWN_CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);

/// Returns a client in the region of a cluster.
pub fn client_near(cluster: usize) -> Ipv4Addr {
    Ipv4Addr::new(104, 17, cluster as u8, 0)
}

/// Puts each cluster into a region of its own, and adds [`OTHER_ZONES`].
pub fn add_regions(config: &mut Config) {
    for (n, cluster) in config.clusters.iter_mut().enumerate() {
        let region = Region(REGIONS[n].into());
        cluster.region = Some(region.clone());
        let cidrs = vec![ipnet::IpNet::new_assert(client_near(n).into(), 24)];
        config.location.places.push(PlaceList::Inline { region, availability_zone: None, cidrs });
    }
    let zone = |(name, external_mode)| ZoneConfig { external_mode, ..ZoneConfig::named(name) };
    config.zones.extend(OTHER_ZONES.map(zone));
}

/// Returns the Services of a cluster with these targets, and their EndpointSlices. `web` has all targets with
/// [`SERVICE_PORT`], and every other target has its own Service.
pub fn services<'a>(targets: impl Iterator<Item = &'a Probe>) -> (Vec<Object>, Vec<Object>) {
    let (web, others): (Vec<_>, Vec<_>) = targets.partition(|probe| probe.port == SERVICE_PORT);
    let others = others.into_iter().enumerate().map(|(n, probe)| service(&format!("other-{n}"), &[probe]));
    others.chain([service("web", &web)]).unzip()
}

/// Returns a Service and its EndpointSlice, which has a ready endpoint.
fn service(name: &str, targets: &[&Probe]) -> (Object, Object) {
    let key: ServiceKey = format!("n/{name}").parse().expect("the name is valid");
    let ports = vec![Port { name: None, protocol: Protocol::Tcp, number: targets[0].port }];
    let addresses = vec![IpAddr::from([10, 0, 0, 1])];
    let slice = EndpointSlice {
        namespace: key.namespace.clone(),
        name: format!("{name}-1").into(),
        service: key.name.clone(),
        endpoints: vec![Endpoint { addresses, hostname: None, ready: true, serving: true, terminating: false }],
        ports: ports.clone(),
        has_all_ports: false,
    };
    let service = Service {
        exposure: Exposure::LoadBalancer,
        cluster_address: ClusterAddress::Virtual(vec![]),
        ingress: targets.iter().map(|probe| probe.address).collect(),
        ports,
        ..Service::example(key)
    };
    (Object::Service(service), Object::Slice(slice))
}

/// Client outside the clusters, with the responder that answers it from the table of one instance.
pub struct DnsClient {
    reader: TableReader,
    responder: Responder,
}

impl DnsClient {
    pub fn new(reader: TableReader) -> DnsClient {
        DnsClient { reader, responder: Responder::new(1) }
    }

    /// Returns the addresses of `web` in the order of the answer.
    pub fn addresses(&mut self, zone: &str, client: Ipv4Addr) -> Vec<IpAddr> {
        self.query(zone, RecordType::A, client).iter().filter_map(RData::ip_addr).collect()
    }

    /// Returns the priority and the cluster number of each SRV record of `web`.
    pub fn targets(&mut self, client: Ipv4Addr) -> Vec<(u16, usize)> {
        let target = |data: &RData| {
            let RData::SRV(srv) = data else { return None };
            Some((srv.priority, srv.target.to_string().split('.').next()?[1..].parse().ok()?))
        };
        self.query(ZONE, RecordType::SRV, client).iter().filter_map(target).collect()
    }

    fn query(&mut self, zone: &str, rtype: RecordType, client: Ipv4Addr) -> Vec<RData> {
        let mut message = Message::new(1, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(
            QueryName::from_ascii(format!("web.n.{zone}.")).expect("the name is valid"),
            rtype,
        ));
        let mut buffer = message.to_vec().expect("the query can be encoded");
        let length = buffer.len();
        buffer.resize(4096, 0);
        let policy = ViewRule::Fixed(View::External).into();
        let client = Client { address: client.into(), policy, transport: Transport::Tcp, keepalive: 0 };
        let DnsClient { reader, responder } = self;
        let response = reader.with(|table| responder.answer(table, client, &mut buffer, length));
        let ResponseAction::Send { length, .. } = response else { return Vec::new() };
        let message = Message::from_vec(&buffer[..usize::from(length)]).expect("the response is valid");
        message.answers.into_iter().map(|record| record.data).collect()
    }
}
