//! Backends of a host name in one cluster: one for each gateway, with its addresses, ports and probe.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;

use super::listeners::has_tls;
use super::owners::ClusterRules;
use super::parts::{PartElsewhere, missing_part};
use super::paths::{Attachment, GatewayPort, Path, backend_fault, broken_port_reason, is_below_minimum};
use crate::index::cluster::ClusterObjects;
use crate::model::probe_spec::{GRPC_HEALTH_SERVICE, ProbeMethod, ProbeSpec, RequestKind, is_grpc_route};
use crate::model::{
    Alpn, AnnotationOverrides, BackendPort, ClusterAddress, ClusterBackend, ClusterId, Exposure, Gateway,
    GatewayAddresses, GatewayKey, Grade, HTTP_PORT, HTTPS_PORT, HostName, HostOrigin, ListenerProtocol, Note, Port,
    Protocol, Reason, Route, RouteAnnotations, RouteKind, RouteRule, ServiceBinding, ServiceKey, prefer, sorted_unique,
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
    /// Parts of the requests, such as HTTPS or one rule, that ready paths of other clusters serve, in ascending order.
    pub parts_elsewhere: Vec<PartElsewhere>,
    /// Problems of the cluster's routes that were found so far.
    pub notes: Vec<Note>,
}

impl<'a> BackendBuilder<'a> {
    /// Adds a note that tells users about a problem of `route`.
    fn report(&mut self, route: &Route, reason: Reason) {
        self.notes.push(Note { cluster: Some(self.id), subject: Some(route.key.to_string()), reason });
    }

    /// Returns the paths of a route's traffic: one for an Ingress, or one for each parent that serves the host name.
    /// Adds notes on missing Gateways and listeners.
    pub fn paths(&mut self, route: &'a Route) -> Vec<Path<'a>> {
        if route.key.kind == RouteKind::Ingress {
            return vec![Path::of_ingress(route, self.host, self.objects)];
        }
        // The paths first get the addresses of their gateways, which show whether each gateway is public.
        let attachments = self.attachments(route);
        let mut paths = Vec::with_capacity(attachments.len());
        for attachment in &attachments {
            paths.push(Path::of_route(route, self.host, attachment, false, self.objects));
        }

        // The route's annotation `target` replaces the addresses of the public gateways. Private gateways keep theirs,
        // unless the route has no public one.
        if !route.annotations.target.is_empty() {
            let has_public_gateway = paths.iter().any(|path| self.may_be_public(path));
            for (path, attachment) in paths.iter_mut().zip(&attachments) {
                if !has_public_gateway || self.may_be_public(path) {
                    *path = Path::of_route(route, self.host, attachment, true, self.objects);
                }
            }
        }
        paths
    }

    /// Returns the parents of `route` that have a listener for the host name. Adds a note for each missing Gateway or
    /// ListenerSet, and one if no parent has such a listener.
    fn attachments(&mut self, route: &'a Route) -> Vec<Attachment<'a>> {
        let mut attachments = Vec::new();
        let mut parent_without_listener = None;
        for parent in &route.parents {
            let Some(listener_owner) = self.find_parent_or_report(route, &parent.gateway) else { continue };
            // The route refers either to a ListenerSet, whose own `parent` is the Gateway, or to the Gateway itself.
            let gateway = match &listener_owner.parent {
                Some(gateway_key) => self.find_parent_or_report(route, gateway_key),
                None => Some(listener_owner),
            };
            let Some(gateway) = gateway else { continue };
            let listeners = self.objects.hosts().gateways.serving_listeners(route, parent, listener_owner, self.host);
            if listeners.is_empty() {
                parent_without_listener = Some(&parent.gateway);
            } else {
                attachments.push(Attachment { parent, gateway, listener_owner, listeners });
            }
        }
        // A route without host names gets this placeholder only so that its missing Gateway can be reported.
        let is_placeholder = *self.host == HostName::unnamed();
        // The parents of a route can serve different ones of its host names, so one parent with a listener is enough.
        if let Some(key) = parent_without_listener
            && attachments.is_empty()
            && !is_placeholder
        {
            self.report(route, Reason::NoListener(key.clone()));
        }
        attachments
    }

    /// Reports whether external clients may get an address of the path's gateway.
    pub fn may_be_public(&self, path: &Path<'_>) -> bool {
        // The addresses behind a load balancer's host name are not known here.
        if path.addresses.ips.is_empty() {
            return !path.is_internal;
        }
        let mut addresses = path.addresses.ips.iter();
        addresses
            .any(|address| self.cluster.ingress.visibility_of(*address, path.is_internal) == Visibility::Everywhere)
    }

    /// Returns the Gateway or ListenerSet `key`, to which `route` refers. If it is not stored, a note says whether it
    /// is missing or is in a namespace that Signpost does not read.
    fn find_parent_or_report(&mut self, route: &Route, key: &GatewayKey) -> Option<&'a Gateway> {
        let gateway = self.objects.hosts().gateways.by_key.get(key);
        if gateway.is_none() {
            let is_read = self.cluster.namespaces.allows(key.namespace.as_str());
            let reason = if is_read { Reason::MissingGateway(key.clone()) } else { Reason::UnreadGateway(key.clone()) };
            self.report(route, reason);
        }
        gateway
    }

    /// Returns the cluster's backends for the host name, best first: one for each gateway that the `paths` use, and one
    /// for each annotated Service among the `routes`. Both lists must be sorted oldest first.
    pub fn build(&mut self, routes: &[&'a Route], paths: &[Path<'a>]) -> Vec<ClusterBackend> {
        let route_backends = paths.iter().flat_map(|path| &path.rule.backends);
        let services = sorted_unique(route_backends.map(|backend| backend.service.clone()));

        let mut backends = Vec::new();
        for group in group_by_gateway(paths) {
            if let Some(backend) = self.gateway_backend(group, &services) {
                backends.push(backend);
            }
        }
        let annotated = routes.iter().filter(|route| route.key.kind == RouteKind::Service);
        backends.extend(annotated.filter_map(|route| self.service_backend(route)));
        if backends.is_empty()
            && let Some(path) = paths.first()
        {
            self.report(path.route, Reason::WithoutBackend);
        }

        // The sort is stable, so the oldest route decides among equal grades.
        backends.sort_by_key(|backend| Reverse(backend.grade()));
        backends.truncate(MAX_BACKENDS);
        backends
    }

    /// Merges the `paths` through one gateway into one backend, or returns `None` if none of them leads to the
    /// application. `services` are the backend Services of the host name in this cluster.
    ///
    /// The paths with the best grade decide about readiness, addresses and annotations. Others can only add ports and
    /// faults.
    fn gateway_backend(&mut self, paths: Vec<&Path<'a>>, services: &[ServiceKey]) -> Option<ClusterBackend> {
        // A redirect is always ready, so it would hide the failure of the application. It counts only if there is none.
        let mut best_paths = paths.clone();
        best_paths.retain(|path| path.rule.has_backends() || !self.has_application);
        let grade = best_paths.iter().map(|path| path.grade).max()?;
        best_paths.retain(|path| path.grade == grade);
        let first = best_paths[0];

        // Even with a ready path, the gateway fails for clients of a broken port or of a failing rule.
        // If all listeners have a fault, that is a false condition, which a probe can refute.
        let has_sound_port = paths.iter().any(|path| path.served_ports().next().is_some());
        let broken_port = if has_sound_port { broken_port_reason(&paths, &self.ports_elsewhere) } else { None };
        let failing_part = broken_port.or_else(|| paths.iter().find_map(|path| path.failing_rule.clone()));
        let has_endpoints = grade > Grade::WithoutEndpoints;
        let has_failing_part = has_endpoints && failing_part.is_some();
        let unready = first.unready.clone().or(failing_part);
        let routes = sorted_unique(paths.iter().map(|path| path.route.key.clone()));

        let mut accepted_paths = paths;
        prefer(&mut accepted_paths, |path| path.is_accepted);
        let mut incomplete = None;
        if has_endpoints && !has_failing_part {
            incomplete = missing_part(&accepted_paths, |part| {
                let wanted = PartElsewhere { part, may_be_public: self.may_be_public(first) };
                self.parts_elsewhere.binary_search(&wanted).is_ok()
            });
        }

        let mut serving_paths = accepted_paths;
        prefer(&mut serving_paths, |path| path.served_ports().next().is_some());
        let ports = client_ports(&serving_paths);
        let bindings = https_bindings(&serving_paths);
        let mut probe = self.gateway_probe(&best_paths, &serving_paths, &ports);
        let mut port_numbers: Vec<NonZeroU16> = ports.iter().map(|(number, _)| *number).collect();
        // A plain TCP probe is shared with the other names behind the Gateway. It uses the backend's first port, so the
        // backend gets the probe's port instead of a probe of its own.
        let plain_probe = probe.take_if(|probe| probe.is_default());
        if let Some(port) = plain_probe.and_then(|probe| probe.port) {
            port_numbers = vec![port];
        }

        // For each setting, the oldest route that has it decides. The Gateway gives the defaults.
        let of_routes = best_paths.iter().map(|path| path.route.annotations.overrides);
        let of_gateway = first.gateway.map(|gateway| gateway.annotations.overrides);
        let overrides = of_routes.chain(of_gateway).fold(AnnotationOverrides::default(), AnnotationOverrides::or);
        Some(ClusterBackend {
            exposure: Exposure::LoadBalancer,
            cluster_address: ClusterAddress::Virtual(Vec::new()),
            ingress: sorted_unique(first.addresses.ips.iter().copied()),
            hostnames: sorted_unique(first.addresses.hostnames.iter().cloned()),
            is_internal: first.is_internal,
            ports: port_numbers
                .into_iter()
                .map(|number| Port { name: None, protocol: Protocol::Tcp, number })
                .collect(),
            ready: unready.is_none(),
            is_below_minimum: incomplete.is_some() || is_below_minimum(&best_paths, self.objects),
            overrides,
            probe,
            bindings,
            origin: Some(Box::new(HostOrigin {
                routes,
                gateways: first.gateway_key().into_iter().cloned().collect(),
                services: services.to_vec(),
                is_behind_gateway: true,
                unready,
                incomplete,
                has_endpoints,
                has_false_condition: grade == Grade::Doubtful,
                has_failing_part,
                ..HostOrigin::default()
            })),
            ..ClusterBackend::empty(self.id)
        })
    }

    /// Returns the health probe for the host name on one gateway: that of a route, or else that of the Gateway or the
    /// zone. `None` means the default TCP probe.
    ///
    /// `best_paths` are the paths with the best grade, oldest first. `serving_paths` are those that give the gateway
    /// its `ports` for the name, including unready ones.
    fn gateway_probe(
        &mut self,
        best_paths: &[&Path<'a>],
        serving_paths: &[&Path<'a>],
        ports: &[GatewayPort],
    ) -> Option<Arc<ProbeSpec>> {
        let mut probe = match self.route_probe(best_paths, ports) {
            Some(probe) => probe,
            None => self.inherited_probe(best_paths[0], serving_paths, ports)?,
        };
        if let ProbeMethod::Request(request) = &probe.method
            && probe.port.is_none()
        {
            let default_port = if request.tls { HTTPS_PORT } else { HTTP_PORT };
            probe.port = Some(first_port(ports, request.tls).unwrap_or(default_port));
        }
        Some(self.with_host(probe))
    }

    /// Returns the probe in the annotations of the first route among `paths` that has a permitted one. Each route whose
    /// probe names a forbidden port gets a note.
    ///
    /// The Gateway can belong to another team, so a route may only probe ports that clients can use: 80, 443, and the
    /// gateway's `ports` for the name.
    fn route_probe(&mut self, paths: &[&Path<'a>], ports: &[GatewayPort]) -> Option<ProbeSpec> {
        for path in paths {
            let Some(probe) = annotated_probe(&path.route.annotations) else { continue };
            let Some(port) = probe.port else { return Some(probe) };
            if port == HTTP_PORT || port == HTTPS_PORT || ports.iter().any(|(number, _)| *number == port) {
                return Some(probe);
            }
            self.report(path.route, Reason::ProbePort(port));
        }
        None
    }

    /// Returns the probe of the Gateway of `best_path`, or else that of the zone. Such a probe applies to many names,
    /// so its request is adapted to the routes (`serving_paths`) and the `ports` of this name. Returns `None` if there
    /// is no such probe, or if its request cannot succeed.
    fn inherited_probe(
        &self,
        best_path: &Path<'a>,
        serving_paths: &[&Path<'a>],
        ports: &[GatewayPort],
    ) -> Option<ProbeSpec> {
        let of_gateway = best_path.gateway.and_then(|gateway| annotated_probe(&gateway.annotations));
        let mut probe = of_gateway.or_else(|| self.zone_probe.cloned())?;
        let ProbeMethod::Request(request) = &mut probe.method else { return Some(probe) };
        // Requests to an application without endpoints would fail. After its recovery, the failed probe would then keep it
        // out of answers for the hold time.
        if best_path.grade == Grade::WithoutEndpoints {
            return None;
        }

        let kind = fit_request(&request.kind, serving_paths, self.objects)?;
        if kind == RequestKind::Handshake && request.kind != kind {
            // A handshake replaces an HTTP request, whose port belongs to another listener.
            request.tls = true;
            probe.port = None;
        }
        request.kind = kind;

        // A name can have only HTTP or only HTTPS. The probe then uses that protocol, unless it names a port.
        if probe.port.is_none() && first_port(ports, request.tls).is_none() {
            request.tls = !request.tls;
        }
        Some(probe)
    }

    /// Returns the backend for a host name that a Service claims with the annotation `hostname`; `route` stands for
    /// that annotation. The backend has the Service's addresses, ports and readiness. Returns `None` if the Service has
    /// no addresses of its own.
    fn service_backend(&self, route: &Route) -> Option<ClusterBackend> {
        let rule = route.rules.first()?;
        let service = &rule.backends.first()?.service;
        let mut backend = self.objects.services.backend(self.id, service)?;
        // The annotation `target` replaces the addresses of the Service's own load balancer.
        if !route.annotations.target.is_empty() {
            let GatewayAddresses { ips, hostnames, is_internal } = route.annotations.target.clone();
            backend.exposure = Exposure::LoadBalancer;
            backend.ingress = ips;
            backend.hostnames = hostnames;
            backend.is_internal = is_internal == Some(true);
        }

        // The annotation is the consent to the export.
        backend.exported = true;
        backend.overrides = backend.overrides.or(route.annotations.overrides);
        backend.probe = backend.probe.map(|probe| self.with_host(ProbeSpec::clone(&probe)));

        // A target that is a host name is usually a gateway or proxy. Only a request shows that it reaches this
        // Service.
        let is_behind_proxy = !route.annotations.target.hostnames.is_empty();
        let web_probe = self
            .zone_probe
            .filter(|probe| is_behind_proxy && backend.ready && matches!(probe.method, ProbeMethod::Request(_)));
        let fault = if backend.ready { None } else { backend_fault(route, rule, self.objects) };
        backend.origin = Some(Box::new(HostOrigin {
            routes: vec![route.key.clone()],
            services: vec![service.clone()],
            unready: fault.map(|(_, reason)| reason),
            has_endpoints: backend.ready,
            web_ports: backend.web_ports(),
            web_probe: web_probe.map(|probe| self.with_host(probe.clone())),
            ..HostOrigin::default()
        }));
        Some(backend)
    }

    /// Returns the probe with this host name as its HTTP host and TLS server name, unless it already names a host.
    fn with_host(&self, mut probe: ProbeSpec) -> Arc<ProbeSpec> {
        if let ProbeMethod::Request(request) = &mut probe.method
            && request.host.is_none()
        {
            request.host = Some(self.host.as_str().replacen('*', PROBE_LABEL, 1).into());
        }
        Arc::new(probe)
    }
}

/// Groups `paths` by their Gateway and their published addresses. Each group becomes one backend. The groups, and the
/// paths in each group, keep the order of `paths`.
fn group_by_gateway<'p, 'a>(paths: &'p [Path<'a>]) -> Vec<Vec<&'p Path<'a>>> {
    let mut groups: Vec<Vec<&Path<'a>>> = Vec::new();
    let mut positions = BTreeMap::new();
    for path in paths {
        let position = *positions.entry((path.gateway_key(), path.addresses)).or_insert(groups.len());
        if position == groups.len() {
            groups.push(Vec::new());
        }
        groups[position].push(path);
    }
    groups
}

/// Returns the ports of all `paths` without duplicates. The default probe uses the first port, so the one that most
/// clients use comes first: ports with TLS precede those without, and 443 precedes the others.
fn client_ports(paths: &[&Path<'_>]) -> Vec<GatewayPort> {
    let mut ports = sorted_unique(paths.iter().flat_map(|path| path.ports.iter().copied()));
    ports.sort_by_key(|(number, protocol)| (!has_tls(*protocol), *number != HTTPS_PORT));
    ports
}

/// Returns the first of `ports` that has TLS if `tls` is true, or else the first one with plain HTTP.
fn first_port(ports: &[GatewayPort], tls: bool) -> Option<NonZeroU16> {
    ports.iter().find(|(_, protocol)| has_tls(*protocol) == tls).map(|(number, _)| *number)
}

/// Returns the probe in the annotations of a route or Gateway; `None` if they have none.
fn annotated_probe(annotations: &RouteAnnotations) -> Option<ProbeSpec> {
    ProbeSpec::parse_for_route(annotations.probe.as_deref()?).ok()
}

/// Adapts the probe `request` of a zone or Gateway so that a route among `paths` matches it. Otherwise, the gateway
/// itself would answer with an error. Returns `None` if no request fits.
///
/// An HTTP request stays one for HTTPRoutes and Ingresses. It becomes a gRPC call for GRPCRoutes, and a TLS handshake
/// for TLSRoutes.
fn fit_request(request: &RequestKind, paths: &[&Path<'_>], objects: &ClusterObjects) -> Option<RequestKind> {
    let has_tls_port = paths.iter().flat_map(|path| &path.ports).any(|(_, protocol)| has_tls(*protocol));
    let handshake = has_tls_port.then_some(RequestKind::Handshake);
    let (url_path, status) = match request {
        RequestKind::Http { path, status } => (path, *status),
        RequestKind::Grpc { .. } | RequestKind::GrpcRoute { .. } => return Some(request.clone()),
        RequestKind::Handshake => return handshake,
    };
    let mut paths = paths.to_vec();
    prefer(&mut paths, |path| path.rule.has_backends());

    if let Some(rule) = rule_with_shortest_target(&paths, &[RouteKind::Http, RouteKind::Ingress]) {
        // Only the default URL path is adapted. Any other one was chosen on purpose.
        if **url_path != *"/" {
            return Some(request.clone());
        }
        // Some gRPC servers reset a GET request. The gateway then answers as if they were dead.
        let prefix = rule.probe_target();
        let service = prefix.map_or(GRPC_HEALTH_SERVICE, |prefix| prefix.trim_matches('/'));
        if paths.iter().all(|path| leads_to_grpc(path, objects)) && is_grpc_route(service) {
            return Some(RequestKind::GrpcRoute { service: service.into() });
        }
        return Some(RequestKind::Http { path: prefix.unwrap_or(url_path).clone(), status });
    }
    if let Some(rule) = rule_with_shortest_target(&paths, &[RouteKind::Grpc]) {
        let service = rule.probe_target().cloned().unwrap_or_else(|| GRPC_HEALTH_SERVICE.into());
        return Some(RequestKind::GrpcRoute { service });
    }
    handshake
}

/// Returns the rule that a probe should request, among the routes of these `kinds` in `paths`; `None` if there is no
/// such route. It is a rule that matches all requests, or else the one that matches the shortest URL path or gRPC
/// service.
fn rule_with_shortest_target<'a>(paths: &[&Path<'a>], kinds: &[RouteKind]) -> Option<&'a RouteRule> {
    let rules = paths.iter().filter(|path| kinds.contains(&path.route.key.kind)).map(|path| path.rule);
    // A rule that matches all requests has no target, and `None` sorts first.
    rules.min_by_key(|&rule| rule.probe_target().map(|target| (target.len(), target)))
}

/// Reports whether `path` belongs to a route of the Gateway API whose backends are all ports with `appProtocol: grpc`.
fn leads_to_grpc(path: &Path<'_>, objects: &ClusterObjects) -> bool {
    if path.gateway.is_none() || path.rule.backends.is_empty() {
        return false;
    }
    path.rule.backends.iter().all(|backend| match backend.port {
        Some(BackendPort::Number(port)) => objects.services.is_grpc_port(&backend.service, port),
        Some(BackendPort::Name(_)) | None => false,
    })
}

/// Returns the data for the HTTPS records of the host name: one binding for each port with TLS in `paths`.
fn https_bindings(paths: &[&Path<'_>]) -> Vec<ServiceBinding> {
    let mut bindings = Vec::new();
    // Browsers insist on TLS if there is an HTTPS record, so an Ingress counts only if it has a certificate for the
    // name.
    for path in paths.iter().filter(|path| path.gateway.is_some() || path.rule.tls) {
        for &(port, protocol) in &path.ports {
            match protocol {
                ListenerProtocol::Http => {}
                // Over TCP, the TLS handshake still negotiates the version (RFC 9460 section 7.1.2).
                ListenerProtocol::Https => bindings.push(ServiceBinding::https(port, Alpn::HTTP1.union(Alpn::H2))),
                ListenerProtocol::Tls => bindings.push(ServiceBinding::https(port, Alpn::HTTP1)),
            }
        }
    }
    ServiceBinding::normalize(&mut bindings);
    bindings
}
