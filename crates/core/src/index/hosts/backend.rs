//! Backend of a host name in one cluster: the addresses, readiness and protocols that follow from its routes.

use std::num::NonZeroU16;
use std::sync::Arc;

use super::StoredKey;
use super::listeners::serving_listeners;
use crate::index::cluster::ClusterObjects;
use crate::model::probe_spec::{ProbeMethod, ProbeSpec};
use crate::model::{
    Alpn, AnnotationOverrides, ClusterAddress, ClusterBackend, ClusterId, Condition, Exposure, Gateway,
    GatewayAddresses, GatewayKey, GatewayListener, HTTPS_PORT, HostName, HostOrigin, ListenerProtocol, Note, Port,
    Protocol, Reason, Route, RouteKind, RouteParent, ServiceBinding, ServiceKey, sorted_unique,
};
use crate::settings::Namespaces;

const HTTP_PORT: NonZeroU16 = NonZeroU16::new(80).expect("the port is not 0");
/// Label that replaces `*` when a wildcard host name is sent as the HTTP host or TLS server name of a health probe.
const PROBE_LABEL: &str = "signpost-probe";

/// Builder that combines one cluster's routes and Gateways for a host name into its addresses, ports and readiness.
pub(super) struct BackendBuilder<'a> {
    pub host: &'a HostName,
    pub cluster: ClusterId,
    pub objects: &'a ClusterObjects,
    /// Namespaces of the cluster that are read.
    pub namespaces: &'a Namespaces,
    pub notes: &'a mut Vec<Note>,
}

/// Way by which traffic for the host name enters the cluster: an Ingress, or a route with one of its parents.
struct Attachment<'a> {
    route: &'a Route,
    /// Gateway whose addresses receive the traffic; `None` for an Ingress.
    gateway: Option<&'a Gateway>,
    ports: Vec<(NonZeroU16, ListenerProtocol)>,
    is_accepted: bool,
    services: Vec<ServiceKey>,
    unready: Option<Reason>,
}

impl Attachment<'_> {
    fn addresses(&self) -> &GatewayAddresses {
        self.gateway.map_or(&self.route.addresses, |gateway| &gateway.addresses)
    }

    fn gateway_key(&self) -> Option<&GatewayKey> {
        self.gateway.map(|gateway| &gateway.key)
    }
}

impl<'a> BackendBuilder<'a> {
    /// Returns the cluster's addresses, ports and readiness for the host name, or `None` if none of `routes` leads to a
    /// Gateway, Ingress or Service. `routes` must be sorted oldest first.
    pub fn build(mut self, routes: &[&'a Route]) -> Option<ClusterBackend> {
        let attachments: Vec<Attachment<'a>> = routes.iter().flat_map(|route| self.attach(route)).collect();
        let of_gateways = (!attachments.is_empty()).then(|| self.gateway_backend(&attachments));
        let services = routes.iter().filter(|route| route.key.kind == RouteKind::Service);
        let backends = of_gateways.into_iter().chain(services.filter_map(|route| self.service_backend(route)));
        // The first ready one is used, so that a name can move from a Service to a gateway without a gap.
        backends.min_by_key(|backend| (!backend.ready, backend.ingress.is_empty() && backend.hostnames.is_empty()))
    }

    fn report(&mut self, route: &Route, reason: Reason) {
        self.notes.push(Note { cluster: Some(self.cluster), subject: Some(route.key.to_string()), reason });
    }

    /// Returns the entry points of a route's traffic: the Ingress itself, or the route's parent Gateways.
    fn attach(&mut self, route: &'a Route) -> Vec<Attachment<'a>> {
        if route.key.kind == RouteKind::Ingress {
            return vec![self.attach_ingress(route)];
        }
        let (mut attachments, mut without_listener) = (Vec::new(), None);
        for parent in &route.parents {
            let Some(owner) = self.find_gateway(route, &parent.gateway) else { continue };
            let Some(gateway) = owner.parent.as_ref().map_or(Some(owner), |key| self.find_gateway(route, key)) else {
                continue;
            };
            let listeners = serving_listeners(route, parent, owner, self.host);
            if listeners.is_empty() {
                without_listener = Some(&parent.gateway);
                continue;
            }
            let services: Vec<ServiceKey> = route.rules.iter().flat_map(|rule| rule.services.clone()).collect();
            let unready = status_problem(route, parent, [gateway, owner], &listeners)
                .or_else(|| self.missing_address(StoredKey::Gateway(gateway.key.clone()), &gateway.addresses))
                .or_else(|| self.missing_endpoint(route, &services));
            let ports = listeners.iter().map(|listener| (listener.port, listener.protocol)).collect();
            let is_accepted = parent.accepted == Condition::True;
            attachments.push(Attachment { route, gateway: Some(gateway), ports, is_accepted, services, unready });
        }
        // The parents of a route can serve different ones of its host names.
        if let Some(gateway) = without_listener.filter(|_| attachments.is_empty() && *self.host != HostName::unnamed())
        {
            self.report(route, Reason::NoListener(gateway.clone()));
        }
        attachments
    }

    fn attach_ingress(&self, route: &'a Route) -> Attachment<'a> {
        let rules = || route.rules.iter().filter(|rule| rule.hosts.contains(self.host));
        let services: Vec<ServiceKey> = rules().flat_map(|rule| rule.services.clone()).collect();
        let mut ports = vec![(HTTP_PORT, ListenerProtocol::Http)];
        // The HTTP versions of an ingress controller are unknown, as are those behind a TLS listener.
        ports.extend(rules().any(|rule| rule.tls).then_some((HTTPS_PORT, ListenerProtocol::Tls)));
        let unready = self
            .missing_address(StoredKey::Route(route.key.clone()), &route.addresses)
            .or_else(|| self.missing_endpoint(route, &services));
        Attachment { route, gateway: None, ports, is_accepted: true, services, unready }
    }

    fn find_gateway(&mut self, route: &Route, key: &GatewayKey) -> Option<&'a Gateway> {
        let gateway = self.objects.hosts().gateways.get(key);
        if gateway.is_none() {
            let is_read = self.namespaces.allows(key.namespace.as_str());
            let reason = if is_read { Reason::MissingGateway } else { Reason::UnreadGateway };
            self.report(route, reason(key.clone()));
        }
        gateway
    }

    fn missing_address(&self, key: StoredKey, addresses: &GatewayAddresses) -> Option<Reason> {
        let is_missing = addresses.is_empty() || self.objects.hosts().lost_addresses.contains_key(&key);
        is_missing.then(|| match key {
            StoredKey::Route(key) => Reason::NoAddress { object: key.to_string() },
            StoredKey::Gateway(key) => Reason::NoAddress { object: key.to_string() },
        })
    }

    fn missing_endpoint(&self, route: &Route, services: &[ServiceKey]) -> Option<Reason> {
        if route.is_switched_off() {
            return Some(Reason::SwitchedOff { route: route.key.to_string() });
        }
        let is_ready = services.is_empty() || services.iter().any(|service| self.objects.is_ready(service));
        (!is_ready).then(|| Reason::NoReadyEndpoint { route: route.key.to_string(), services: services.to_vec() })
    }

    /// Returns the cluster's addresses, ports and readiness for the host name, from the Gateways and Ingresses in `all`.
    fn gateway_backend(&mut self, all: &[Attachment<'a>]) -> ClusterBackend {
        // A route that only redirects to HTTPS is always ready. It must not hide that the application is not.
        let mut used: Vec<&Attachment<'a>> = all.iter().collect();
        prefer(&mut used, |attachment| !attachment.services.is_empty() || attachment.route.is_switched_off());
        prefer(&mut used, |attachment| attachment.unready.is_none());
        let gateways = sorted_unique(used.iter().map(|attachment| attachment.gateway_key()));
        let ports_of = |gateway: Option<&GatewayKey>| {
            let mut attachments = all.iter().filter(|other| other.gateway_key() == gateway).collect();
            prefer(&mut attachments, |attachment| attachment.is_accepted);
            sorted_unique(attachments.iter().flat_map(|attachment| attachment.ports.clone()))
        };
        // Clients may use the address of any Gateway, so only the ports of all of them count.
        let mut ports = ports_of(gateways[0]);
        for other in gateways[1..].iter().map(|gateway| ports_of(*gateway)) {
            ports.retain(|port| other.contains(port));
        }
        // The default probe uses the first port, which should be the one that clients use.
        ports.sort_by_key(|(number, protocol)| (*protocol == ListenerProtocol::Http, *number != HTTPS_PORT));
        let mut bindings = ports.iter().filter_map(|(number, protocol)| binding(*number, *protocol)).collect();
        ServiceBinding::normalize(&mut bindings);
        let mut probe = self.gateway_probe(&used, &ports);
        let mut numbers: Vec<NonZeroU16> = ports.iter().map(|(number, _)| *number).collect();
        // A default probe of another port can still be shared with the other names behind the Gateway.
        if let Some(port) = probe.as_deref().and_then(ProbeSpec::port_of_default) {
            (probe, numbers) = (None, vec![port]);
        }
        let of_gateways = used.iter().filter_map(|attachment| Some(&attachment.gateway?.annotations));
        let annotations = used.iter().map(|attachment| &attachment.route.annotations).chain(of_gateways);
        ClusterBackend {
            exposure: Exposure::LoadBalancer,
            cluster_address: ClusterAddress::Virtual(Vec::new()),
            ingress: sorted_unique(used.iter().flat_map(|attachment| attachment.addresses().ips.iter().copied())),
            hostnames: sorted_unique(
                used.iter().flat_map(|attachment| attachment.addresses().hostnames.iter().cloned()),
            ),
            ports: numbers.into_iter().map(|number| Port { name: None, protocol: Protocol::Tcp, number }).collect(),
            ready: used[0].unready.is_none(),
            overrides: annotations.map(|annotations| annotations.overrides).fold(Default::default(), first_overrides),
            probe,
            bindings,
            origin: Some(Box::new(HostOrigin {
                routes: sorted_unique(all.iter().map(|attachment| attachment.route.key.clone())),
                gateways: gateways.into_iter().flatten().cloned().collect(),
                services: sorted_unique(all.iter().flat_map(|attachment| attachment.services.iter().cloned())),
                is_behind_gateway: true,
                unready: used[0].unready.clone(),
            })),
            ..ClusterBackend::empty(self.cluster)
        }
    }

    /// Returns the health probe for the host name, as configured by an annotation on the routes or Gateways in `used`.
    /// Routes take precedence, the oldest first. A route's probe may only name one of the listener `ports`.
    fn gateway_probe(
        &mut self,
        used: &[&Attachment<'a>],
        ports: &[(NonZeroU16, ListenerProtocol)],
    ) -> Option<Arc<ProbeSpec>> {
        let parse = |text: &Option<Arc<str>>| ProbeSpec::parse_for_route(text.as_deref()?).ok();
        let of_route = used.iter().find_map(|attachment| {
            let probe = parse(&attachment.route.annotations.probe)?;
            // The Gateway can belong to another team, so a route only selects among the ports that serve it.
            match probe.port.filter(|port| !ports.iter().any(|(number, _)| number == port)) {
                Some(port) => self.report(attachment.route, Reason::ProbePort(port)),
                None => return Some(probe),
            }
            None
        });
        let mut probe =
            of_route.or_else(|| used.iter().find_map(|attachment| parse(&attachment.gateway?.annotations.probe)))?;
        if let ProbeMethod::Request(request) = &probe.method {
            let matching = ports.iter().find(|(_, protocol)| request.tls == (*protocol != ListenerProtocol::Http));
            probe.port = probe.port.or(matching.map(|(number, _)| *number));
        }
        Some(self.with_host(probe))
    }

    /// Returns the cluster's addresses, ports and readiness for a host name that a Service claims by annotation.
    fn service_backend(&self, route: &Route) -> Option<ClusterBackend> {
        let services = route.rules.first()?.services.clone();
        let mut backend = self.objects.backend(self.cluster, services.first()?)?;
        if !route.addresses.is_empty() {
            let GatewayAddresses { ips, hostnames } = route.addresses.clone();
            (backend.exposure, backend.ingress, backend.hostnames) = (Exposure::LoadBalancer, ips, hostnames);
        }
        // The annotation is the consent to the export. The load of the Service applies through `HostOrigin::services`.
        backend.exported = true;
        backend.overrides =
            AnnotationOverrides { load: None, ..first_overrides(backend.overrides, route.annotations.overrides) };
        backend.probe = backend.probe.map(|probe| self.with_host(ProbeSpec::clone(&probe)));
        let unready = self.missing_endpoint(route, &services);
        let routes = vec![route.key.clone()];
        backend.origin = Some(Box::new(HostOrigin { routes, services, unready, ..HostOrigin::default() }));
        Some(backend)
    }

    /// Returns the probe with this host name as its HTTP host and TLS server name, unless it already names a host.
    fn with_host(&self, mut probe: ProbeSpec) -> Arc<ProbeSpec> {
        if let ProbeMethod::Request(request) = &mut probe.method {
            request.host.get_or_insert_with(|| self.host.as_str().replacen('*', PROBE_LABEL, 1).into());
        }
        Arc::new(probe)
    }
}

/// Returns the first status condition of the route, its Gateway or its listeners that prevents traffic. `gateways` are the
/// Gateway and the route's direct parent, which can be a ListenerSet.
fn status_problem(
    route: &Route,
    parent: &RouteParent,
    gateways: [&Gateway; 2],
    listeners: &[&GatewayListener],
) -> Option<Reason> {
    if let Some(gateway) = gateways.into_iter().find(|gateway| gateway.programmed != Condition::True) {
        return Some(Reason::NotProgrammed { gateway: gateway.key.clone(), condition: gateway.programmed.clone() });
    }
    if parent.accepted != Condition::True {
        let (gateway, condition) = (parent.gateway.clone(), parent.accepted.clone());
        return Some(Reason::NotAccepted { route: route.key.to_string(), gateway, condition });
    }
    if let Condition::False(_) = parent.resolved_refs {
        return Some(Reason::UnresolvedRefs { route: route.key.to_string(), condition: parent.resolved_refs.clone() });
    }
    // Each port needs a working listener: without a certificate, a cluster serves HTTP but fails all HTTPS clients.
    let works = |listener: &&GatewayListener| !matches!(listener.programmed, Condition::False(_));
    let broken =
        listeners.iter().find(|listener| !listeners.iter().any(|other| other.port == listener.port && works(other)))?;
    let (listener, condition) = (broken.name.to_string(), broken.programmed.clone());
    Some(Reason::ListenerNotProgrammed { gateway: parent.gateway.clone(), listener, condition })
}

fn binding(port: NonZeroU16, protocol: ListenerProtocol) -> Option<ServiceBinding> {
    match protocol {
        ListenerProtocol::Http => None,
        // Over TCP, the TLS handshake still negotiates the version (RFC 9460 section 7.1.2).
        ListenerProtocol::Https => Some(ServiceBinding::https(port, Alpn::HTTP1.union(Alpn::H2))),
        ListenerProtocol::Tls => Some(ServiceBinding::https(port, Alpn::HTTP1)),
    }
}

/// Returns the values of `first`, and those of `second` that `first` lacks.
fn first_overrides(first: AnnotationOverrides, second: AnnotationOverrides) -> AnnotationOverrides {
    AnnotationOverrides {
        weight: first.weight.or(second.weight),
        ttl: first.ttl.or(second.ttl),
        load: first.load.or(second.load),
    }
}

/// Keeps only the preferred items, unless there are none.
fn prefer<T>(items: &mut Vec<T>, is_preferred: impl Fn(&T) -> bool) {
    if items.iter().any(&is_preferred) {
        items.retain(is_preferred);
    }
}
