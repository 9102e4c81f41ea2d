//! Instance of Signpost: the real state machine, which follows the simulated clusters, and the real responder.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::rr::RecordType;
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::control::{Control, Environment, Event};
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::index::{Object, Update};
use signpost_core::location::GeoLocation;
use signpost_core::model::{
    Autoscaler, ClusterAddress, ClusterId, Endpoint, EndpointSlice, Exposure, Load, Moment, Region, Service, View,
    ViewRule,
};
use signpost_core::settings::{ClientRule, ClientSelector, ClusterConfig, ClusterSource, Config, OrderEntry};
use signpost_core::table::{GeoMap, Publisher};
use signpost_core::test_support::{ZONE, cluster, config, encode_query, label, port};

use crate::CLUSTERS;
use crate::cluster::Cluster;
use crate::scenarios::{Conditions, Layout};

const NAMES: [&str; CLUSTERS] = ["virginia", "ireland", "tokyo"];
/// Length of an A record with a compressed owner name.
const RECORD_LENGTH: usize = 16;

pub struct Instance {
    pub control: Control,
    responder: Responder,
    query: Vec<u8>,
    /// Second at which the instance has started.
    started: u32,
    /// State of each cluster that the instance has received.
    known: [ClusterState; CLUSTERS],
}

/// Values on which the objects of a cluster depend.
#[derive(Clone, Copy)]
struct ClusterState {
    is_drained: bool,
    ready_pods: u32,
    status_written: u32,
}

impl ClusterState {
    fn new(index: usize, cluster: &Cluster, conditions: &Conditions) -> ClusterState {
        let is_drained = conditions.is_drained[index];
        ClusterState { is_drained, ready_pods: cluster.ready_pods, status_written: cluster.status.written }
    }
}

impl Instance {
    /// Starts an instance at `second`, and gives it the lists of all clusters.
    pub fn start(
        conditions: &Conditions,
        clusters: &[Cluster; CLUSTERS],
        uses_autoscalers: bool,
        second: u32,
        seed: u64,
    ) -> Instance {
        let config = Arc::new(configuration(conditions.layout, uses_autoscalers));
        let (mut publisher, _) = Publisher::new(config.clone(), &[ZoneData::minimal(&config.zones[0].name)], seed);
        let places = config.clusters.iter().enumerate().map(|(index, cluster)| {
            (client_address(index).into(), GeoLocation { region: cluster.region.clone(), ..GeoLocation::default() })
        });
        publisher.set_geo_map(GeoMap::new(&config, places.collect(), Vec::new()));

        let mut control = Control::new(publisher, Environment::default());
        for (index, cluster) in clusters.iter().enumerate() {
            let mut objects = vec![service(index, conditions), slice(cluster)];
            objects.extend(conditions.has_autoscaler[index].then(|| autoscaler(index, cluster, conditions)));
            control.set_objects(ClusterId(index as u16), objects);
        }
        let mut instance = Instance {
            control,
            responder: Responder::new(seed),
            query: encode_query(&format!("cart.shop.{ZONE}"), RecordType::A, false),
            started: second,
            known: std::array::from_fn(|index| ClusterState::new(index, &clusters[index], conditions)),
        };
        instance.follow(conditions, clusters, second);
        instance
    }

    /// Passes the changes of the clusters and the time to the state machine.
    pub fn follow(&mut self, conditions: &Conditions, clusters: &[Cluster; CLUSTERS], second: u32) {
        let now = self.moment(second);
        for (index, cluster) in clusters.iter().enumerate() {
            let new = ClusterState::new(index, cluster, conditions);
            let old = std::mem::replace(&mut self.known[index], new);
            let changes = [
                (old.is_drained != new.is_drained).then(|| service(index, conditions)),
                (old.ready_pods != new.ready_pods).then(|| slice(cluster)),
                (old.status_written != new.status_written).then(|| autoscaler(index, cluster, conditions)),
            ];
            for object in changes.into_iter().flatten() {
                self.control.handle(now, Event::ClusterUpdate(ClusterId(index as u16), Update::Apply(object)));
            }
        }
        if self.control.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.control.handle(now, Event::Timeout);
        }
        while self.control.pending_work().is_some() {
            self.control.handle(now, Event::Compile);
        }
    }

    pub fn moment(&self, second: u32) -> Moment {
        Moment(Duration::from_secs((second - self.started).into()))
    }

    /// Answers a resolver in a region. Returns the share of each cluster in the addresses, and the TTL.
    pub fn query(&mut self, region: usize) -> ([f64; CLUSTERS], u32) {
        let policy = ViewRule::Fixed(View::External).into();
        let client = Client { address: client_address(region), policy, transport: Transport::Udp, keepalive: 0 };
        let mut buffer = [0; 1_232];
        let query_length = self.query.len();
        buffer[..query_length].copy_from_slice(&self.query);
        let reader = self.control.publisher().reader();
        let action = reader.with(|table| self.responder.answer(table, client, &mut buffer, query_length));
        let ResponseAction::Send { length, .. } = action else { panic!("the query is not answered") };

        // Resolvers shuffle the addresses, so their order does not matter.
        let (records, rest) = buffer[query_length..usize::from(length)].as_chunks::<RECORD_LENGTH>();
        assert!(!records.is_empty() && rest.is_empty(), "the answer must consist of A records");
        let mut shares = [0.0; CLUSTERS];
        for [.., cluster] in records {
            shares[usize::from(*cluster)] += 1.0 / records.len() as f64;
        }
        let ttl = records[0][6..10].try_into().unwrap();
        (shares, u32::from_be_bytes(ttl))
    }
}

fn client_address(region: usize) -> IpAddr {
    IpAddr::from([198, 51, region as u8, 1])
}

fn configuration(layout: Layout, uses_autoscalers: bool) -> Config {
    let regions = ["us-east-1", if layout == Layout::Pair { "us-east-1" } else { "eu-west-1" }, "ap-northeast-1"];
    let clusters = NAMES.into_iter().zip(regions);
    let clusters =
        clusters.map(|(name, region)| ClusterConfig { source: ClusterSource::InCluster, ..cluster(name, region) });
    let mut config = config(clusters.collect());
    let zone = &mut config.zones[0];
    zone.autoscalers = uses_autoscalers;
    if layout == Layout::Fence {
        zone.clients = vec![fence(&regions[..2], &NAMES[..2]), fence(&regions[2..], &NAMES[2..])];
    }
    config
}

/// Returns the rule that keeps the clients of `regions` in `clusters`.
fn fence(regions: &[&str], clusters: &[&str]) -> ClientRule {
    let regions = regions.iter().map(|name| Region((*name).into())).collect();
    let order = clusters.iter().map(|name| (label(name), OrderEntry::default())).collect();
    ClientRule { clients: ClientSelector { regions, ..ClientSelector::default() }, order }
}

/// Returns the Service of a cluster. The last octet of its load balancer's address is the cluster's index.
fn service(index: usize, conditions: &Conditions) -> Object {
    let mut service = Service {
        exposure: Exposure::LoadBalancer,
        cluster_address: ClusterAddress::Virtual(vec![[10, 96, 0, 1].into()]),
        ingress: vec![[104, 16, 1, index as u8].into()],
        ports: vec![port("http", 80)],
        ..Service::example("shop/cart".parse().unwrap())
    };
    service.overrides.weight = conditions.is_drained[index].then_some(0);
    Object::Service(service)
}

fn slice(cluster: &Cluster) -> Object {
    let endpoints = (0..cluster.ready_pods).map(|number| Endpoint {
        addresses: vec![[10, 1, 0, number as u8].into()],
        hostname: None,
        ready: true,
        serving: true,
        terminating: false,
    });
    Object::Slice(EndpointSlice {
        namespace: label("shop"),
        name: "cart-1".into(),
        service: label("cart"),
        endpoints: endpoints.collect(),
        ports: vec![port("http", 80)],
        has_all_ports: false,
    })
}

fn autoscaler(index: usize, cluster: &Cluster, conditions: &Conditions) -> Object {
    let status = cluster.status;
    Object::Autoscaler(Autoscaler {
        replicas: status.replicas,
        max_replicas: conditions.max_replicas[index],
        pod_millicores: Some((1_000.0 * conditions.pod_size[index] * conditions.target[index]) as u32),
        load_per_replica: Some(Load::new(status.external)),
        status_hash: Some(status.written.into()),
        ..Autoscaler::example("shop/cart", status.cpu)
    })
}
