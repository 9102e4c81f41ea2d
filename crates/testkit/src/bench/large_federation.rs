//! Generated objects of large federations. They are computed from the service number and equal in every run.

use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU16;

use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::model::{
    ClusterAddress, Endpoint, EndpointSlice, Exposure, Label, Port, Protocol, Service, ServiceKey,
};
use signpost_core::random::Random;

/// Services in each namespace.
const SERVICES_PER_NAMESPACE: u32 = 100;
/// First parts of the service names.
const APPLICATIONS: [&str; 8] = ["orders", "cart", "payments", "search", "users", "billing", "catalog", "gateway"];
/// Port lists of the services: name, port of the Service, port of its pods.
const SHAPES: [&[(&str, u16, u16)]; 4] = [
    &[("http", 80, 8080)],
    &[("grpc", 9000, 9000), ("metrics", 9090, 9090)],
    &[("https", 443, 8443), ("http", 80, 8080)],
    &[("client", 2379, 2379), ("peer", 2380, 2380)],
];
/// Characters that Kubernetes uses for random suffixes.
const SUFFIX: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// Size of a federation. Each service has the type LoadBalancer and one EndpointSlice in every cluster.
#[derive(Debug, Clone, Copy)]
pub struct LargeFederation {
    pub services: u32,
    pub clusters: u16,
    /// Endpoints in each EndpointSlice.
    pub endpoints: u8,
}

impl LargeFederation {
    pub fn namespace(self, number: u32) -> String {
        format!("team-{}", number / SERVICES_PER_NAMESPACE)
    }

    pub fn name(self, number: u32) -> String {
        let application = APPLICATIONS[(number / 7) as usize % APPLICATIONS.len()];
        format!("{application}-{}", number % SERVICES_PER_NAMESPACE)
    }

    /// Returns the key of a service. Each call allocates new strings, as the sources do for each object.
    pub fn key(self, number: u32) -> ServiceKey {
        ServiceKey { namespace: parse_label(&self.namespace(number)), name: parse_label(&self.name(number)) }
    }

    /// Returns the address of the service's load balancer. It is globally routable.
    pub fn ingress(self, cluster: u16, number: u32) -> Ipv4Addr {
        let [_, a, b, c] = number.to_be_bytes();
        Ipv4Addr::new(50 + cluster as u8, a, b, c)
    }

    pub fn service(self, cluster: u16, number: u32) -> Service {
        let [_, a, b, c] = number.to_be_bytes();
        Service {
            exposure: Exposure::LoadBalancer,
            cluster_address: ClusterAddress::Virtual(vec![IpAddr::from([10, a, b, c])]),
            ingress: vec![self.ingress(cluster, number).into()],
            ports: ports(number, |(_, port, _)| port),
            ..Service::example(self.key(number))
        }
    }

    /// Returns the EndpointSlice of a service, in which all endpoints are ready or none. Another `generation`
    /// has other pods.
    pub fn slice(self, cluster: u16, number: u32, ready: bool, generation: u32) -> EndpointSlice {
        let mut random = Random::new(u64::from(number) << 16 | u64::from(cluster));
        let suffix: String = (0..5).map(|_| char::from(SUFFIX[random.below(SUFFIX.len() as u32) as usize])).collect();
        let mut random = Random::new(random.draw() ^ u64::from(generation));
        let endpoint = |_| {
            let [a, b, c, _] = (random.draw() as u32).to_be_bytes();
            Endpoint {
                addresses: vec![IpAddr::from([10, a | 128, b, c])],
                hostname: None,
                ready,
                serving: ready,
                terminating: false,
            }
        };
        let key = self.key(number);
        EndpointSlice {
            namespace: key.namespace,
            name: format!("{}-{suffix}", key.name).into(),
            service: key.name,
            endpoints: (0..self.endpoints).map(endpoint).collect(),
            ports: ports(number, |(_, _, target)| target),
            has_all_ports: false,
        }
    }

    /// Returns the update that a source sends after a list request. The objects are sorted by name, as in an
    /// API server.
    pub fn list(self, cluster: u16, kind: ObjectKind, numbers: impl Iterator<Item = u32>) -> Update {
        let object = |number| match kind {
            ObjectKind::Service => Object::Service(self.service(cluster, number)),
            ObjectKind::EndpointSlice => Object::Slice(self.slice(cluster, number, true, 0)),
            other => unreachable!("the federation has no objects of the kind {}", other.name()),
        };
        let mut numbers: Vec<u32> = numbers.collect();
        numbers.sort_by_cached_key(|number| (self.namespace(*number), self.name(*number)));
        Update::Reset { kind, objects: numbers.into_iter().map(object).collect(), keep: Vec::new() }
    }
}

fn parse_label(text: &str) -> Label {
    Label::parse(text).expect("the label contains only letters, digits and inner hyphens")
}

fn ports(number: u32, select: impl Fn((&str, u16, u16)) -> u16) -> Vec<Port> {
    let port = |&(name, port, target): &(&str, u16, u16)| Port {
        name: Some(parse_label(name)),
        protocol: Protocol::Tcp,
        number: NonZeroU16::new(select((name, port, target))).expect("no port is 0"),
    };
    SHAPES[number as usize % SHAPES.len()].iter().map(port).collect()
}
