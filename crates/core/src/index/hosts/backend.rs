//! Backends of a host name in one cluster: one for each gateway, with its addresses, ports and probe.

use std::cmp::Reverse;
use std::num::NonZeroU16;
use std::sync::Arc;

use super::owners::ClusterRules;
use super::parts::{Part, missing_part};
use super::paths::{Attachment, GatewayPort, Path, backend_fault, broken_port, is_below_minimum};
use crate::index::cluster::ClusterObjects;
use crate::model::probe_spec::{GRPC_HEALTH_SERVICE, ProbeMethod, ProbeSpec, RequestKind, is_grpc_route};
use crate::model::{
    Alpn, AnnotationOverrides, BackendPort, ClusterAddress, ClusterBackend, ClusterId, Exposure, Gateway,
    GatewayAddresses, GatewayKey, Grade, HTTP_PORT, HTTPS_PORT, HostName, HostOrigin, ListenerProtocol, Note, Port,
    Protocol, Reason, Route, RouteBackend, RouteKind, ServiceBinding, ServiceKey, prefer, sorted_unique,
};
use crate::settings::Visibility;

/// Label that replaces `*` when a wildcard host name is sent as the HTTP host or TLS server name of a health probe.
const PROBE_LABEL: &str = "signpost-probe";
/// Maximum number of backends of a host name in one cluster. The best ones are used.
const MAX_BACKENDS: usize = 16;

/// Builder of one cluster's backends for a host name.
pub(super) struct BackendBuilder<'a> {
    pub host: &'a HostName,
    pub id: ClusterId,
    pub cluster: &'a ClusterRules,
    pub objects: &'a ClusterObjects,
    /// Probe from the configuration of the zone.
    pub zone_probe: Option<&'a ProbeSpec>,
    /// True if a route with backends has the name in any cluster. Routes without backends then only add their ports.
    pub has_application: bool,
    /// Ports on which other clusters have a ready path for the name.
    pub ports_elsewhere: Vec<NonZeroU16>,
    /// Sorted parts that ready paths of other clusters serve, each with whether the gateway may be public.
    pub parts_elsewhere: Vec<(Part, bool)>,
    pub notes: Vec<Note>,
}

impl<'a> BackendBuilder<'a> {
    fn report(&mut self, route: &Route, reason: Reason) {
        self.notes.push(Note { cluster: Some(self.id), subject: Some(route.key.to_string()), reason });
    }

    /// Returns the paths of a route's traffic: one for an Ingress, or one for each parent that serves the host name.
    pub fn paths(&mut self, route: &'a Route) -> Vec<Path<'a>> {
        if route.key.kind == RouteKind::Ingress {
            return vec![Path::of_ingress(route, self.host, self.objects)];
        }
        let mut attachments = Vec::new();
        let mut without_listener = None;
        for parent in &route.parents {
            let Some(owner) = self.find_gateway(route, &parent.gateway) else { continue };
            let Some(gateway) = owner.parent.as_ref().map_or(Some(owner), |key| self.find_gateway(route, key)) else {
                continue;
            };
            match self.objects.hosts().gateways.serving_listeners(route, parent, owner, self.host) {
                listeners if listeners.is_empty() => without_listener = Some(&parent.gateway),
                listeners => attachments.push(Attachment { parent, gateway, owner, listeners }),
            }
        }
        // The parents of a route can serve different ones of its host names.
        if let Some(gateway) = without_listener.filter(|_| attachments.is_empty() && *self.host != HostName::unnamed())
        {
            self.report(route, Reason::NoListener(gateway.clone()));
        }
        let path =
            |attachment, has_own_target| Path::of_route(route, self.host, attachment, has_own_target, self.objects);
        let mut paths: Vec<Path<'a>> = attachments.iter().map(|attachment| path(attachment, false)).collect();
        if !route.annotations.target.is_empty() {
            // The target replaces the addresses of the public gateways. Private ones keep theirs if a public one exists.
            let mut replaced: Vec<_> = paths.iter_mut().zip(&attachments).collect();
            prefer(&mut replaced, |(path, _)| self.may_be_public(path));
            replaced.into_iter().for_each(|(replaced, attachment)| *replaced = path(attachment, true));
        }
        paths
    }

    /// Reports whether external clients may get an address of the path's gateway.
    pub fn may_be_public(&self, path: &Path<'_>) -> bool {
        let is_public =
            |address| self.cluster.ingress.visibility_of(address, path.is_internal) == Visibility::Everywhere;
        path.addresses.ips.iter().copied().any(is_public) || path.addresses.ips.is_empty() && !path.is_internal
    }

    fn find_gateway(&mut self, route: &Route, key: &GatewayKey) -> Option<&'a Gateway> {
        let gateway = self.objects.hosts().gateways.by_key.get(key);
        if gateway.is_none() {
            let is_read = self.cluster.namespaces.allows(key.namespace.as_str());
            let reason = if is_read { Reason::MissingGateway } else { Reason::UnreadGateway };
            self.report(route, reason(key.clone()));
        }
        gateway
    }

    /// Returns the cluster's backends, best first: those of its gateways, and those of the Services among `routes`. Both
    /// `routes` and their `paths` must be sorted oldest first.
    pub fn build(&mut self, routes: &[&'a Route], paths: &[Path<'a>]) -> Vec<ClusterBackend> {
        let backends = paths.iter().flat_map(|path| &path.rule.backends);
        let services = sorted_unique(backends.map(|backend| backend.service.clone()));
        // Routes are ranked by age, so the gateways are ordered by their first path.
        let mut numbered: Vec<(usize, &Path<'a>)> = paths.iter().enumerate().collect();
        let entrance = |(_, path): &(usize, &Path<'a>)| (path.gateway_key(), path.addresses);
        numbered.sort_by_key(entrance);
        let mut groups: Vec<_> = numbered.chunk_by(|one, other| entrance(one) == entrance(other)).collect();
        groups.sort_by_key(|group| group[0].0);
        let groups = groups.into_iter().map(|group| group.iter().map(|(_, path)| *path).collect());
        let mut backends: Vec<_> = groups.filter_map(|group| self.gateway_backend(group, &services)).collect();
        let annotated = routes.iter().filter(|route| route.key.kind == RouteKind::Service);
        backends.extend(annotated.filter_map(|route| self.service_backend(route)));
        if let ([], Some(path)) = (&backends[..], paths.first()) {
            self.report(path.route, Reason::WithoutBackend);
        }
        backends.sort_by_key(|backend| Reverse(backend.grade()));
        backends.truncate(MAX_BACKENDS);
        backends
    }

    /// Returns the backend for `all` paths through one gateway, or `None` if none of them leads to the application.
    fn gateway_backend(&mut self, mut all: Vec<&Path<'a>>, services: &[ServiceKey]) -> Option<ClusterBackend> {
        let mut used = all.clone();
        used.retain(|path| path.rule.has_backends() || !self.has_application);
        let grade = used.iter().map(|path| path.grade).max()?;
        used.retain(|path| path.grade == grade);
        let unready =
            used[0].unready.clone().or_else(|| broken_port(&all, &|port| self.ports_elsewhere.contains(&port)));
        let unready = unready.or_else(|| all.iter().find_map(|path| path.failing_rule.clone()));
        let routes = sorted_unique(all.iter().map(|path| path.route.key.clone()));
        prefer(&mut all, |path| path.is_accepted);
        let is_served_elsewhere =
            |part| self.parts_elsewhere.binary_search(&(part, self.may_be_public(used[0]))).is_ok();
        let incomplete = missing_part(&all, &is_served_elsewhere).filter(|_| unready.is_none());
        prefer(&mut all, |path| path.ports.iter().any(|(port, _)| path.serves(*port)));
        let mut ports = sorted_unique(all.iter().flat_map(|path| path.ports.iter().copied()));
        // The default probe uses the first port, which should be the one that clients use.
        ports.sort_by_key(|(number, protocol)| (*protocol == ListenerProtocol::Http, *number != HTTPS_PORT));
        // Browsers insist on TLS if there is an HTTPS record, so an Ingress must have a certificate for the name.
        let with_tls = all.iter().filter(|path| path.gateway.is_some() || path.rule.tls);
        let mut bindings = with_tls.flat_map(|path| &path.ports).filter_map(binding).collect();
        ServiceBinding::normalize(&mut bindings);
        let mut probe = self.gateway_probe(&used, &all, &ports);
        let mut numbers: Vec<NonZeroU16> = ports.iter().map(|(number, _)| *number).collect();
        // A default probe, even of another port, is shared with the other names behind the Gateway.
        if let Some(port) = probe.take_if(|probe| probe.is_default()).and_then(|probe| probe.port) {
            numbers = vec![port];
        }
        let first = used[0];
        let annotations =
            used.iter().map(|path| &path.route.annotations).chain(first.gateway.map(|own| &own.annotations));
        Some(ClusterBackend {
            exposure: Exposure::LoadBalancer,
            cluster_address: ClusterAddress::Virtual(Vec::new()),
            ingress: sorted_unique(first.addresses.ips.iter().copied()),
            hostnames: sorted_unique(first.addresses.hostnames.iter().cloned()),
            is_internal: first.is_internal,
            ports: numbers.into_iter().map(|number| Port { name: None, protocol: Protocol::Tcp, number }).collect(),
            ready: unready.is_none(),
            is_below_minimum: incomplete.is_some() || is_below_minimum(&used, self.objects),
            overrides: annotations
                .map(|annotations| annotations.overrides)
                .fold(Default::default(), AnnotationOverrides::or),
            probe,
            bindings,
            origin: Some(Box::new(HostOrigin {
                routes,
                gateways: first.gateway_key().into_iter().cloned().collect(),
                services: services.to_vec(),
                is_behind_gateway: true,
                unready,
                incomplete,
                has_endpoints: grade > Grade::WithoutEndpoints,
                ..HostOrigin::default()
            })),
            ..ClusterBackend::empty(self.id)
        })
    }

    /// Returns the health probe for the host name: that of the oldest route in `used` that has one, or else that of the
    /// Gateway or the zone. `all` includes the unready paths, and `ports` are those on which the gateway serves the name.
    fn gateway_probe(
        &mut self,
        used: &[&Path<'a>],
        all: &[&Path<'a>],
        ports: &[GatewayPort],
    ) -> Option<Arc<ProbeSpec>> {
        let parse = |text: &Option<Arc<str>>| ProbeSpec::parse_for_route(text.as_deref()?).ok();
        let of_route = used.iter().find_map(|path| {
            let probe = parse(&path.route.annotations.probe)?;
            // The Gateway can belong to another team, so a route only selects among the ports that clients can use.
            let is_permitted = |port| [HTTP_PORT, HTTPS_PORT].contains(&port) || ports.iter().any(|own| own.0 == port);
            match probe.port.filter(|port| !is_permitted(*port)) {
                Some(port) => self.report(path.route, Reason::ProbePort(port)),
                None => return Some(probe),
            }
            None
        });
        let is_inherited = of_route.is_none();
        let mut probe = of_route.or_else(|| parse(&used[0].gateway?.annotations.probe)).or(self.zone_probe.cloned())?;
        if let ProbeMethod::Request(request) = &mut probe.method {
            // Requests to an application without endpoints would only delay its return by the hold time.
            if is_inherited && used[0].grade == Grade::WithoutEndpoints {
                return None;
            }
            if is_inherited {
                let kind = fit_request(&request.kind, all, self.objects)?;
                if kind == RequestKind::Handshake && request.kind != kind {
                    // The port of an HTTP probe belongs to another listener.
                    (request.tls, probe.port) = (true, None);
                }
                request.kind = kind;
            }
            let port_for = |tls: bool| ports.iter().find(|(_, protocol)| tls == (*protocol != ListenerProtocol::Http));
            // One setting for many names must fit those that have only HTTP or only HTTPS.
            request.tls ^= is_inherited && probe.port.is_none() && port_for(request.tls).is_none();
            let default = if request.tls { HTTPS_PORT } else { HTTP_PORT };
            probe.port = probe.port.or(Some(port_for(request.tls).map_or(default, |(number, _)| *number)));
        }
        Some(self.with_host(probe))
    }

    /// Returns the cluster's addresses, ports and readiness for a host name that a Service claims by annotation.
    fn service_backend(&self, route: &Route) -> Option<ClusterBackend> {
        let rule = route.rules.first()?;
        let service = &rule.backends.first()?.service;
        let mut backend = self.objects.backend(self.id, service)?;
        if !route.annotations.target.is_empty() {
            let GatewayAddresses { ips, hostnames, is_internal } = route.annotations.target.clone();
            (backend.exposure, backend.ingress, backend.hostnames) = (Exposure::LoadBalancer, ips, hostnames);
            backend.is_internal = is_internal == Some(true);
        }
        // The annotation is the consent to the export. The load of the Service applies through `HostOrigin::services`.
        backend.exported = true;
        backend.overrides = AnnotationOverrides { load: None, ..backend.overrides.or(route.annotations.overrides) };
        backend.probe = backend.probe.map(|probe| self.with_host(ProbeSpec::clone(&probe)));
        let is_behind_proxy = !route.annotations.target.hostnames.is_empty();
        let web_probe = self
            .zone_probe
            .filter(|probe| is_behind_proxy && backend.ready && matches!(probe.method, ProbeMethod::Request(_)));
        backend.origin = Some(Box::new(HostOrigin {
            routes: vec![route.key.clone()],
            services: vec![service.clone()],
            unready: backend_fault(route, rule, self.objects).filter(|_| !backend.ready).map(|(_, reason)| reason),
            has_endpoints: backend.ready,
            web_ports: backend.web_ports(),
            web_probe: web_probe.map(|probe| self.with_host(probe.clone())),
            ..HostOrigin::default()
        }));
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

/// Adapts the request of a zone or Gateway so that one of the routes matches it. Returns `None` if that is impossible.
fn fit_request(request: &RequestKind, paths: &[&Path<'_>], objects: &ClusterObjects) -> Option<RequestKind> {
    let has_tls = paths.iter().flat_map(|own| &own.ports).any(|(_, protocol)| *protocol != ListenerProtocol::Http);
    let handshake = has_tls.then_some(RequestKind::Handshake);
    let (path, status) = match request {
        RequestKind::Http { path, status } => (path, status),
        RequestKind::Grpc { .. } | RequestKind::GrpcRoute { .. } => return Some(request.clone()),
        RequestKind::Handshake => return handshake,
    };
    let mut paths = paths.to_vec();
    prefer(&mut paths, |own| own.rule.has_backends());
    // The inner `None` stands for a route that matches all requests, and comes first.
    let shortest_target = |kinds: &[RouteKind]| {
        let targets = paths.iter().filter(|own| kinds.contains(&own.route.key.kind)).map(|own| own.rule.probe_target());
        targets.min_by_key(|target| target.map(|text| (text.len(), text)))
    };
    if let Some(target) = shortest_target(&[RouteKind::Http, RouteKind::Ingress]) {
        // Some gRPC servers reset a GET request. The gateway then answers as if they were dead.
        let service = target.map_or(GRPC_HEALTH_SERVICE, |prefix| prefix.trim_matches('/'));
        if **path == *"/" && paths.iter().all(|own| leads_to_grpc(own, objects)) && is_grpc_route(service) {
            return Some(RequestKind::GrpcRoute { service: service.into() });
        }
        return Some(RequestKind::Http {
            path: target.filter(|_| **path == *"/").unwrap_or(path).clone(),
            status: *status,
        });
    }
    let Some(service) = shortest_target(&[RouteKind::Grpc]) else { return handshake };
    Some(RequestKind::GrpcRoute { service: service.cloned().unwrap_or_else(|| GRPC_HEALTH_SERVICE.into()) })
}

/// Reports whether a route of the Gateway API leads only to ports with `appProtocol: grpc`.
fn leads_to_grpc(path: &Path<'_>, objects: &ClusterObjects) -> bool {
    let is_grpc = |backend: &RouteBackend| matches!(backend.port, Some(BackendPort::Number(port)) if objects.is_grpc_port(&backend.service, port));
    path.gateway.is_some() && !path.rule.backends.is_empty() && path.rule.backends.iter().all(is_grpc)
}

fn binding(&(port, protocol): &GatewayPort) -> Option<ServiceBinding> {
    match protocol {
        ListenerProtocol::Http => None,
        // Over TCP, the TLS handshake still negotiates the version (RFC 9460 section 7.1.2).
        ListenerProtocol::Https => Some(ServiceBinding::https(port, Alpn::HTTP1.union(Alpn::H2))),
        ListenerProtocol::Tls => Some(ServiceBinding::https(port, Alpn::HTTP1)),
    }
}
