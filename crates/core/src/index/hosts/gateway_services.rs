//! The Service of a gateway or ingress controller. Its endpoints, address and type are better evidence than a status,
//! which a controller may have failed to update.

use std::num::NonZeroU16;

use super::paths::GatewayPort;
use super::{Address, HostObjects, MAX_GATEWAY_SERVICES, StoredKey, keys_at};
use crate::index::cluster::ClusterObjects;
use crate::index::packed::EntryKey;
use crate::index::stored::StoredService;
use crate::model::{
    Condition, Exposure, Gateway, GatewayAddresses, GatewayKey, Protocol, Readiness, Reason, ServiceKey,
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
    fn read(key: &'a ServiceKey, objects: &'a ClusterObjects) -> Option<GatewayService<'a>> {
        let entry = objects.entries.read(&EntryKey::new(key));
        let readiness = Some(entry.readiness(objects.readiness_rules(key))).filter(|own| !own.is_unmanaged);
        Some(GatewayService {
            key,
            stored: entry.service?,
            has_lost_addresses: objects.has_lost_addresses(key),
            readiness,
        })
    }

    /// Returns whether the TCP port may have a ready endpoint, or `None` if the Service lacks the port.
    pub fn serves(&self, port: NonZeroU16) -> Option<bool> {
        let port = self.stored.ports.to_ports().find(|own| own.number == port && own.protocol == Protocol::Tcp)?;
        Some(self.readiness.as_ref().is_none_or(|own| own.ready && !own.unready_ports.contains(&port)))
    }

    pub fn has_ready_pods(&self) -> bool {
        self.readiness.as_ref().is_some_and(|own| own.ready)
    }

    /// Reports whether the load balancer still has one of `addresses`.
    pub fn has_address(&self, addresses: &GatewayAddresses) -> bool {
        !self.has_lost_addresses && Address::all([addresses]).any(|address| self.is_assigned(address))
    }

    /// Reports whether the Service asks for a load balancer, but has none.
    pub fn is_pending(&self) -> bool {
        self.stored.exposure == Exposure::LoadBalancer && (self.has_lost_addresses || !self.stored.has_ingress())
    }

    pub fn is_internal(&self) -> bool {
        self.stored.replaced_status.as_ref().map_or(self.stored.is_internal, |own| own.is_internal == Some(true))
    }

    fn is_assigned(&self, address: Address<'_>) -> bool {
        self.stored.assigned_addresses().any(|own| own == address)
    }

    /// Reports whether `address` is a clusterIP of the Service, or its name in the cluster's DNS.
    fn has_cluster_address(&self, address: Address<'_>) -> bool {
        match address {
            Address::Ip(ip) => self.stored.cluster_addresses.iter().flat_map(|all| all.iter()).any(|own| own == ip),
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
    pub ports: &'p [GatewayPort],
}

impl<'a> ServiceSearch<'a, '_> {
    /// Returns the Services from the most reliable source that has any. `published` are the addresses in answers, which
    /// differ from those in the `status` if an annotation gives them.
    pub fn find(&self, published: &GatewayAddresses, status: &GatewayAddresses) -> Vec<GatewayService<'a>> {
        let declared = |is_trusted| {
            self.likeliest(
                self.gateway.into_iter().flat_map(|gateway| declared_services(gateway, is_trusted, self.objects)),
            )
        };
        let sources: [&dyn Fn() -> Vec<GatewayService<'a>>; 4] =
            [&|| declared(true), &|| self.at(published), &|| self.at(status), &|| declared(false)];
        sources.into_iter().map(|source| source()).find(|found| !found.is_empty()).unwrap_or_default()
    }

    /// Returns the gateway's Services among those whose load balancers have one of `addresses`.
    pub fn at(&self, addresses: &GatewayAddresses) -> Vec<GatewayService<'a>> {
        self.likeliest(load_balancers(addresses, self.objects))
    }

    /// Selects Services by their ports. On k3s and with MetalLB, unrelated Services have the same address and other ports.
    fn likeliest(&self, services: impl IntoIterator<Item = GatewayService<'a>>) -> Vec<GatewayService<'a>> {
        let likeness = |service: &GatewayService<'_>| {
            let has = |port| service.serves(port).is_some();
            let exact = self.ports.iter().any(|(port, _)| has(*port));
            let is_beside = self.gateway.is_some_and(|gateway| gateway.key.namespace == service.key.namespace);
            (exact || self.ports.iter().any(|(_, protocol)| has(protocol.default_port()))).then_some((is_beside, exact))
        };
        let mut services = Vec::from_iter(services);
        let best = services.iter().filter_map(likeness).max();
        services.retain(|service| best.is_some() && likeness(service) == best);
        services
    }
}

/// Returns the Services whose load balancers have one of `addresses`.
fn load_balancers<'a>(addresses: &GatewayAddresses, objects: &'a ClusterObjects) -> Vec<GatewayService<'a>> {
    let mut found: Vec<GatewayService<'a>> = Vec::new();
    for address in Address::all([addresses]) {
        for key in objects.hosts().services_at(address) {
            if found.iter().all(|service| service.key != key) {
                found.extend(GatewayService::read(key, objects).filter(|service| service.is_assigned(address)));
            }
        }
    }
    found
}

/// Returns the Services that `spec.addresses` of a Gateway names, or else those whose labels name the Gateway.
///
/// Anybody can label a Service in another namespace. It is therefore not trusted, and must not contradict the status.
fn declared_services<'a>(
    gateway: &'a Gateway,
    is_trusted: bool,
    objects: &'a ClusterObjects,
) -> impl Iterator<Item = GatewayService<'a>> {
    let labelled = keys_at(&objects.hosts().services_by_gateway, gateway.key.clone()).take(MAX_GATEWAY_SERVICES);
    let labelled = labelled
        .filter(move |key| gateway.services.is_empty() && is_trusted == (key.namespace == gateway.key.namespace));
    let keys = gateway.services.iter().filter(move |_| is_trusted).chain(labelled);
    keys.filter_map(|key| GatewayService::read(key, objects)).filter(move |service| {
        is_trusted
            || Address::all([&gateway.addresses])
                .all(|own| service.is_assigned(own) || service.has_cluster_address(own))
    })
}

/// Reports whether a Gateway has only Services of the type ClusterIP and only their addresses, as an egress gateway does.
/// A gateway in the host's network has such a Service too, but the addresses of its nodes.
pub(in crate::index) fn is_unexposed(key: &GatewayKey, objects: &ClusterObjects) -> bool {
    let Some(gateway) = objects.hosts().gateways.by_key.get(key) else { return false };
    let mut sources =
        [true, false].into_iter().map(|is_trusted| Vec::from_iter(declared_services(gateway, is_trusted, objects)));
    let Some(services) = sources.find(|found| !found.is_empty()) else { return false };
    let is_cluster_ip =
        |own: &StoredService<'_>| own.exposure == Exposure::ClusterOnly && !own.is_node_port && !own.is_external_name;
    gateway.annotations.target.is_empty()
        && services.iter().all(|service| is_cluster_ip(&service.stored))
        && Address::all([&gateway.addresses]).all(|own| services.iter().any(|service| service.has_cluster_address(own)))
}

/// Reports whether the labels of a Service name a Gateway.
pub(super) fn has_gateway_label(key: &ServiceKey, objects: &ClusterObjects) -> bool {
    GatewayService::read(key, objects).is_some_and(|service| service.stored.gateway.is_some())
}

/// Reports whether a Service with ready pods still has an address that the status of a Gateway or Ingress has lost.
pub(in crate::index) fn is_address_in_use(key: &StoredKey, objects: &ClusterObjects) -> bool {
    let HostObjects { routes, gateways, .. } = objects.hosts();
    let found = match key {
        StoredKey::Route(key) => routes.get(key).map(|route| (None, route.addresses, route.ports)),
        StoredKey::Gateway(key) => {
            gateways.by_key.get(key).map(|own| (Some(own), own.addresses.clone(), ports_of(own)))
        }
        StoredKey::Namespace(_) => None,
    };
    found.is_some_and(|(gateway, addresses, ports)| {
        let services = ServiceSearch { objects, gateway, ports: &ports }.at(&addresses);
        services.iter().any(|service| service.has_ready_pods() && service.has_address(&addresses))
    })
}

/// Returns notes on the Gateways that their controllers refuse, and on those whose Services were not found.
pub(in crate::index) fn gateway_notes(objects: &ClusterObjects) -> Vec<Reason> {
    let mut notes = Vec::new();
    let mut without_service = Vec::new();
    for gateway in paced(objects.hosts().gateways_with_routes()) {
        let is_programmed = gateway.programmed == Condition::True
            || gateway.listeners.iter().any(|own| own.programmed == Condition::True);
        if matches!(gateway.accepted, Condition::False(_)) && !is_programmed && notes.len() < MAX_NAMED_GATEWAYS {
            notes.push(Reason::RefusedGateway { gateway: gateway.key.clone(), condition: gateway.accepted.clone() });
        }
        let search = ServiceSearch { objects, gateway: Some(gateway), ports: &ports_of(gateway) };
        if search.find(&gateway.annotations.target, &gateway.addresses).is_empty() {
            without_service.push(&gateway.key);
        }
    }
    if let [first, others @ ..] = &without_service[..] {
        notes.push(Reason::NoGatewayService { gateway: (*first).clone(), more: others.len() });
    }
    notes
}

fn ports_of(gateway: &Gateway) -> Vec<GatewayPort> {
    gateway.listeners.iter().map(|listener| (listener.port, listener.protocol)).collect()
}
