//! The Service of a gateway or ingress controller. Its endpoints, address and type are better evidence than a status,
//! which a controller may have failed to update.

use std::num::NonZeroU16;

use super::paths::GatewayPort;
use super::{Address, MAX_GATEWAY_SERVICES, StoredKey};
use crate::index::cluster::ClusterObjects;
use crate::index::stored::StoredService;
use crate::model::{
    Condition, Exposure, Gateway, GatewayAddresses, GatewayKey, Port, Protocol, Readiness, Reason, ServiceKey,
};
use crate::pacing::paced;

/// Maximum number of refused Gateways that the status of a cluster names.
const MAX_NAMED_GATEWAYS: usize = 3;

/// Service whose endpoints may be the pods of a gateway.
pub(super) struct GatewayService<'a> {
    pub key: &'a ServiceKey,
    stored: StoredService<'a>,
    /// True if the addresses in `stored` are only kept for a grace period.
    has_lost_addresses: bool,
    /// Readiness; `None` if the Service only reserves the address. Those of Cilium have no selector and no slices.
    readiness: Option<Readiness>,
}

impl<'a> GatewayService<'a> {
    /// Reads the Service `key` and its readiness from the cluster's objects; `None` if the cluster has no such Service.
    fn read(key: &'a ServiceKey, objects: &'a ClusterObjects) -> Option<GatewayService<'a>> {
        let entry = objects.services.read(key);
        let readiness = entry.readiness(objects.services.readiness_rules(key));
        Some(GatewayService {
            key,
            stored: entry.service?,
            has_lost_addresses: objects.services.has_lost_addresses(key),
            readiness: if readiness.is_unmanaged { None } else { Some(readiness) },
        })
    }

    /// Returns the Service's TCP port with this number.
    fn tcp_port(&self, number: NonZeroU16) -> Option<Port> {
        self.stored.ports.to_ports().find(|port| port.number == number && port.protocol == Protocol::Tcp)
    }

    /// Reports whether the Service has a TCP port with this number, with or without ready endpoints.
    pub fn has_port(&self, number: NonZeroU16) -> bool {
        self.tcp_port(number).is_some()
    }

    /// Reports whether the Service has a TCP port with this number, and that port has a ready endpoint. A Service whose
    /// pods are unknown is assumed to serve all its ports.
    pub fn may_serve(&self, number: NonZeroU16) -> bool {
        let Some(port) = self.tcp_port(number) else { return false };
        self.readiness.as_ref().is_none_or(|readiness| readiness.ready && !readiness.unready_ports.contains(&port))
    }

    /// Reports whether the Service is known to have a ready endpoint. It is false if its pods are unknown.
    pub fn has_ready_pods(&self) -> bool {
        self.readiness.as_ref().is_some_and(|readiness| readiness.ready)
    }

    /// Reports whether the Service's load balancer has one of `addresses`. Lost ones that a grace period keeps do not
    /// count.
    pub fn has_address(&self, addresses: &GatewayAddresses) -> bool {
        !self.has_lost_addresses && Address::all(addresses).any(|address| self.stored.has_assigned_address(address))
    }

    /// Reports whether the Service asks for a load balancer, but has none.
    pub fn is_pending(&self) -> bool {
        self.stored.exposure == Exposure::LoadBalancer && (self.has_lost_addresses || !self.stored.has_ingress())
    }

    /// Reports whether the load balancer in the Service's status is internal, so that only its own network reaches it.
    pub fn is_internal(&self) -> bool {
        match &self.stored.replaced_status {
            // Annotations have replaced the addresses, so `stored.is_internal` describes the annotated ones.
            Some(status) => status.is_internal == Some(true),
            None => self.stored.is_internal,
        }
    }

    /// Reports whether the Service has the type ClusterIP, and not LoadBalancer, NodePort or ExternalName.
    fn is_cluster_ip(&self) -> bool {
        self.stored.exposure == Exposure::ClusterOnly && !self.stored.is_node_port && !self.stored.is_external_name
    }

    /// Reports whether `address` is a clusterIP of the Service, or its name in the cluster's DNS
    /// (`NAME.NAMESPACE.svc...`).
    fn has_cluster_address(&self, address: Address<'_>) -> bool {
        match address {
            Address::Ip(ip) => {
                let mut cluster_ips = self.stored.cluster_addresses.iter().flat_map(|list| list.iter());
                cluster_ips.any(|cluster_ip| cluster_ip == ip)
            }
            Address::Name(name) => {
                name.split('.').take(3).eq([self.key.name.as_str(), self.key.namespace.as_str(), "svc"])
            }
        }
    }
}

/// Search for the Services of a Gateway or of the controller of an Ingress.
pub(super) struct ServiceSearch<'a, 'p> {
    pub objects: &'a ClusterObjects,
    /// Gateway; `None` for an Ingress.
    pub gateway: Option<&'a Gateway>,
    /// Ports on which the gateway or the controller listens.
    pub ports: &'p [GatewayPort],
}

/// Degree to which a Service looks like that of a given gateway. Greater is better, and the first field counts most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    is_in_gateway_namespace: bool,
    /// True if the Service has the port of a listener; false if it only has the default port of a listener's protocol.
    has_listener_port: bool,
}

impl<'a> ServiceSearch<'a, '_> {
    /// Returns the gateway's Services from the most reliable source that has any:
    ///
    /// 1. the Services that the Gateway names, or that are labelled for it in its namespace,
    /// 2. the load balancers with a `published` address, which is one that answers contain,
    /// 3. the load balancers with an address in the `status`, which differs if an annotation gives the published ones,
    /// 4. the Services that are labelled for the Gateway in other namespaces.
    pub fn find(&self, published: &GatewayAddresses, status: &GatewayAddresses) -> Vec<GatewayService<'a>> {
        let mut found = Vec::new();
        if let Some(gateway) = self.gateway {
            found = self.likeliest(trusted_services(gateway, self.objects));
        }
        if found.is_empty() {
            found = self.find_by_address(published);
        }
        if found.is_empty() {
            found = self.find_by_address(status);
        }
        if found.is_empty()
            && let Some(gateway) = self.gateway
        {
            found = self.likeliest(foreign_services(gateway, self.objects));
        }
        found
    }

    /// Returns the gateway's Services among those whose load balancers have one of `addresses`.
    pub fn find_by_address(&self, addresses: &GatewayAddresses) -> Vec<GatewayService<'a>> {
        self.likeliest(load_balancers(addresses, self.objects))
    }

    /// Reports whether one of the gateway's Services has ready pods, and a load balancer with one of `addresses`.
    fn has_ready_service_at(&self, addresses: &GatewayAddresses) -> bool {
        let services = self.find_by_address(addresses);
        services.iter().any(|service| service.has_ready_pods() && service.has_address(addresses))
    }

    /// Returns those `services` that look most like the gateway's own; none if no Service has a fitting port. On k3s
    /// and with MetalLB, unrelated Services have the same address as the gateway, but other ports.
    fn likeliest(&self, mut services: Vec<GatewayService<'a>>) -> Vec<GatewayService<'a>> {
        let Some(best) = services.iter().filter_map(|service| self.likeness(service)).max() else { return Vec::new() };
        services.retain(|service| self.likeness(service) == Some(best));
        services
    }

    /// Rates how much `service` looks like the gateway's own Service. Returns `None` if it has neither the port of a
    /// listener nor the default port of a listener's protocol, which is 80 or 443.
    fn likeness(&self, service: &GatewayService<'_>) -> Option<Likeness> {
        let has_listener_port = self.ports.iter().any(|(port, _)| service.has_port(*port));
        if !has_listener_port && !self.ports.iter().any(|(_, protocol)| service.has_port(protocol.default_port())) {
            return None;
        }
        let is_in_gateway_namespace =
            self.gateway.is_some_and(|gateway| gateway.key.namespace == service.key.namespace);
        Some(Likeness { is_in_gateway_namespace, has_listener_port })
    }
}

/// Returns the Services whose load balancers have one of `addresses`, each once.
fn load_balancers<'a>(addresses: &GatewayAddresses, objects: &'a ClusterObjects) -> Vec<GatewayService<'a>> {
    let mut found: Vec<GatewayService<'a>> = Vec::new();
    for address in Address::all(addresses) {
        for key in objects.hosts().services_at(address) {
            if found.iter().any(|service| service.key == key) {
                continue;
            }
            // The index has only hashes, so the address is compared.
            if let Some(service) = GatewayService::read(key, objects)
                && service.stored.has_assigned_address(address)
            {
                found.push(service);
            }
        }
    }
    found
}

/// Returns the Services that the owner of a Gateway has declared for it: those that its `spec.addresses` names. If it
/// names none, these are the Services in its own namespace whose labels name the Gateway.
fn trusted_services<'a>(gateway: &'a Gateway, objects: &'a ClusterObjects) -> Vec<GatewayService<'a>> {
    if !gateway.services.is_empty() {
        return gateway.services.iter().filter_map(|key| GatewayService::read(key, objects)).collect();
    }
    let keys = labelled_services(gateway, objects).filter(|key| key.namespace == gateway.key.namespace);
    keys.filter_map(|key| GatewayService::read(key, objects)).collect()
}

/// Returns the Services in other namespaces whose labels name a Gateway; none if its `spec.addresses` names Services.
///
/// Anybody can label a Service in another namespace. Such a Service therefore counts only if it has every address in
/// the Gateway's status.
fn foreign_services<'a>(gateway: &'a Gateway, objects: &'a ClusterObjects) -> Vec<GatewayService<'a>> {
    if !gateway.services.is_empty() {
        return Vec::new();
    }
    let keys = labelled_services(gateway, objects).filter(|key| key.namespace != gateway.key.namespace);
    let mut services: Vec<_> = keys.filter_map(|key| GatewayService::read(key, objects)).collect();
    services.retain(|service| {
        Address::all(&gateway.addresses)
            .all(|address| service.stored.has_assigned_address(address) || service.has_cluster_address(address))
    });
    services
}

/// Returns the keys of the Services in any namespace whose labels name `gateway`, at most [`MAX_GATEWAY_SERVICES`].
fn labelled_services<'a>(gateway: &Gateway, objects: &'a ClusterObjects) -> impl Iterator<Item = &'a ServiceKey> {
    objects.hosts().services_by_gateway.keys(gateway.key.clone()).take(MAX_GATEWAY_SERVICES)
}

/// Reports whether no client outside the cluster can reach a Gateway, as is usual for an egress gateway. This holds if
/// all its Services have the type ClusterIP, its status has only their addresses, and no annotation gives another
/// address.
pub(in crate::index) fn is_unexposed(key: &GatewayKey, objects: &ClusterObjects) -> bool {
    let Some(gateway) = objects.hosts().gateways.by_key.get(key) else { return false };
    let mut services = trusted_services(gateway, objects);
    if services.is_empty() {
        services = foreign_services(gateway, objects);
    }
    if services.is_empty() || !gateway.annotations.target.is_empty() {
        return false;
    }
    // A gateway in the host's network has a ClusterIP Service too, but its status has the addresses of its nodes.
    services.iter().all(GatewayService::is_cluster_ip)
        && Address::all(&gateway.addresses)
            .all(|address| services.iter().any(|service| service.has_cluster_address(address)))
}

/// Reports whether the labels of a Service name a Gateway.
pub(super) fn has_gateway_label(key: &ServiceKey, objects: &ClusterObjects) -> bool {
    GatewayService::read(key, objects).is_some_and(|service| service.stored.gateway.is_some())
}

/// Reports whether an address that the status of a Gateway or Ingress has lost is still in use: one of the gateway's
/// Services has it, and has ready pods. During the grace period, the stored object's `addresses` are the lost ones.
pub(in crate::index) fn is_lost_address_in_use(key: &StoredKey, objects: &ClusterObjects) -> bool {
    match key {
        StoredKey::Route(key) => {
            // Ingresses are stored as routes, and are the only routes with addresses in their status.
            let Some(ingress) = objects.hosts().routes.get(key) else { return false };
            let search = ServiceSearch { objects, gateway: None, ports: &ingress.ports };
            search.has_ready_service_at(&ingress.addresses)
        }
        StoredKey::Gateway(key) => {
            let Some(gateway) = objects.hosts().gateways.by_key.get(key) else { return false };
            let search = ServiceSearch { objects, gateway: Some(gateway), ports: &listener_ports(gateway) };
            search.has_ready_service_at(&gateway.addresses)
        }
        StoredKey::Namespace(_) => false,
    }
}

/// Returns the problems of a cluster's Gateways that have routes, for the status page. There is one note for each of
/// the first Gateways that their controllers refuse, and one note for all Gateways whose Services were not found.
pub(in crate::index) fn gateway_notes(objects: &ClusterObjects) -> Vec<Reason> {
    let mut notes = Vec::new();
    let mut without_service = Vec::new();
    for gateway in paced(objects.hosts().gateways_with_routes()) {
        let is_programmed = gateway.programmed == Condition::True
            || gateway.listeners.iter().any(|listener| listener.programmed == Condition::True);
        let is_refused = matches!(gateway.accepted, Condition::False(_)) && !is_programmed;
        if is_refused && notes.len() < MAX_NAMED_GATEWAYS {
            notes.push(Reason::RefusedGateway { gateway: gateway.key.clone(), condition: gateway.accepted.clone() });
        }
        let search = ServiceSearch { objects, gateway: Some(gateway), ports: &listener_ports(gateway) };
        if search.find(&gateway.annotations.target, &gateway.addresses).is_empty() {
            without_service.push(&gateway.key);
        }
    }
    if let [first, others @ ..] = &without_service[..] {
        notes.push(Reason::NoGatewayService { gateway: (*first).clone(), more: others.len() });
    }
    notes
}

/// Returns the port and the protocol of each listener of a Gateway, without those of its ListenerSets.
fn listener_ports(gateway: &Gateway) -> Vec<GatewayPort> {
    gateway.listeners.iter().map(|listener| (listener.port, listener.protocol)).collect()
}
