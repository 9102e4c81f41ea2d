//! The rule for whether a cluster can serve a host name.
//!
//! A request follows a path: load balancer, gateway, listener, route, backend. Each link gives evidence for the path,
//! gives evidence against it, or is unknown.
//!
//! | link | for | against | unknown |
//! |---|---|---|---|
//! | load balancer | the status has an address | it has none, or the gateway's Service has none | |
//! | gateway | its Service has a ready endpoint | it has none | its Service was not found |
//! | listener | it or its Gateway is `Programmed` | one is not, both have no status, or another listener takes the name | an Ingress has no listeners |
//! | route | it is `Accepted` | it is not, or `ResolvedRefs` is false | an Ingress has no conditions |
//! | backend | a ready endpoint has the route's port | none has, or most of the weight has none | ExternalName and other kinds |
//!
//! A path is ready if there is no evidence against it. Endpoints are stronger evidence than conditions, because
//! controllers set a condition for the fault of a single rule, too. An unready path with endpoints therefore has the
//! [grade](Grade) between those of ready paths and paths without endpoints. `table::views` selects the paths of each view.

use std::num::NonZeroU16;

use super::gateway_services::{GatewayService, ServiceSearch};
use super::listeners::listener_covers;
use super::{Address, StoredKey};
use crate::index::cluster::ClusterObjects;
use crate::index::stored::PortState;
use crate::model::{
    Condition, Gateway, GatewayAddresses, GatewayKey, GatewayListener, Grade, HostName, ListenerProtocol, NameProfile,
    Reason, Route, RouteBackend, RouteParent, RouteRule, ServiceKey, prefer,
};

/// Reasons of `Programmed: False` that concern the address or the pods, for which the gateway's Service is better evidence.
const SERVICE_REASONS: [&str; 3] = ["AddressNotAssigned", "AddressNotUsable", "NoResources"];

/// Port of a load balancer, with the protocol that the gateway expects on it.
pub(super) type GatewayPort = (NonZeroU16, ListenerProtocol);

/// Way by which requests for a host name reach an application: an Ingress, or a route with one of its parents.
pub(super) struct Path<'a> {
    pub route: &'a Route,
    /// Part of the route that applies to the host name.
    pub rule: &'a RouteRule,
    /// Gateway that receives the requests; `None` for an Ingress.
    pub gateway: Option<&'a Gateway>,
    /// Addresses to publish.
    pub addresses: &'a GatewayAddresses,
    /// True if these addresses belong to an internal load balancer.
    pub is_internal: bool,
    /// Services of the gateway itself; empty if none was found.
    pub services: Vec<GatewayService<'a>>,
    /// Ports on which the gateway serves the host name. If all listeners have a fault, these are their ports.
    pub ports: Vec<GatewayPort>,
    /// Ports that should serve the host name, but whose listeners have a fault, such as a missing certificate.
    pub broken_ports: Vec<(NonZeroU16, Reason)>,
    /// True if the parent has accepted the route. It is always true for an Ingress.
    pub is_accepted: bool,
    /// First evidence against the path; `None` if it is ready.
    pub unready: Option<Reason>,
    /// Lowest grade to which any evidence has limited the path.
    pub grade: Grade,
    /// Fault of a rule that gets requests. Other routes on the same gateway cannot make up for it.
    pub failing_rule: Option<Reason>,
    /// Hashes of the matches for single URL paths or methods whose requests the route gets, and for which it has ready endpoints.
    pub served_matches: Vec<u32>,
    /// Hashes of such matches without ready endpoints.
    pub failing_matches: Vec<u32>,
    /// True if the route uses only HTTP listeners, although its parent has an HTTPS listener for the host name.
    pub skips_https: bool,
    /// Encoded properties of the route, its listeners and its backends. Host names with equal profiles share one table
    /// entry.
    pub profile: NameProfile,
}

/// Parent of a route that serves a host name.
pub(super) struct Attachment<'a> {
    /// Entry of the route's `parentRefs`, with its conditions.
    pub parent: &'a RouteParent,
    /// Gateway that receives the requests.
    pub gateway: &'a Gateway,
    /// Direct parent of the route: `gateway` or one of its ListenerSets.
    pub listener_owner: &'a Gateway,
    /// Listeners of `listener_owner` that serve the host name.
    pub listeners: Vec<&'a GatewayListener>,
}

impl Attachment<'_> {
    /// Reports whether the route attaches only to HTTP listeners, although its parent has an HTTPS listener for `host`.
    fn skips_https(&self, host: &HostName) -> bool {
        let uses_only_http = self.listeners.iter().all(|listener| listener.protocol == ListenerProtocol::Http);
        let mut offered = self.listener_owner.listeners.iter();
        uses_only_http
            && offered.any(|listener| listener.protocol == ListenerProtocol::Https && listener_covers(listener, host))
    }
}

/// Listener to which a route attaches, with the reason why it does not serve the host name.
struct CheckedListener<'a> {
    listener: &'a GatewayListener,
    fault: Option<Reason>,
}

/// Result of checking the listeners of a path.
struct ListenerEvidence {
    /// True if a listener that the path uses has the condition `Programmed: True`.
    is_programmed: bool,
    /// Fault of the first listener, if all of them have one.
    fault: Option<Reason>,
}

impl<'a> Path<'a> {
    /// Returns the path by which requests for `host` pass an Ingress, with all evidence against it.
    pub fn of_ingress(route: &'a Route, host: &HostName, objects: &'a ClusterObjects) -> Path<'a> {
        let mut path = Path::new(route, host, None, true);
        path.ports.clone_from(&route.ports);
        path.find_services(objects);
        path.check_gateway(&[], objects);
        path.check_backends(objects);
        path
    }

    /// Returns the path by which requests for `host` pass one parent of a route (`attachment`), with all evidence
    /// against it. If `uses_route_target` is false, the addresses in the route's annotation `target` are ignored.
    pub fn of_route(
        route: &'a Route,
        host: &HostName,
        attachment: &Attachment<'a>,
        uses_route_target: bool,
        objects: &'a ClusterObjects,
    ) -> Path<'a> {
        let Attachment { parent, gateway, listener_owner, ref listeners } = *attachment;
        let mut path = Path::new(route, host, Some(gateway), uses_route_target);
        let evidence = path.select_listeners(attachment, host, objects);
        path.find_services(objects);
        path.skips_https = attachment.skips_https(host);

        let listener_set_condition = listener_owner.parent.is_some().then_some(&listener_owner.programmed);
        path.profile.add((listener_set_condition, listeners.len(), path.skips_https));
        for listener in listeners {
            path.profile.add((listener.port, listener.protocol, &listener.programmed));
        }

        // The order matters, because the first evidence against the path is the reason that users see.
        path.check_programmed(gateway, evidence.is_programmed);
        path.check_programmed(listener_owner, evidence.is_programmed);
        if let Some(reason) = evidence.fault {
            path.count_against(Grade::Doubtful, reason);
        }
        path.check_route_conditions(parent, objects);
        path.check_gateway(listeners, objects);
        path.check_backends(objects);
        path
    }

    /// Returns a path without ports and without evidence against it. `gateway` is `None` for an Ingress.
    ///
    /// The addresses come from the first of these that has any: the route's annotation `target` (only if
    /// `uses_route_target`), the same annotation of the Gateway, or the status of the Gateway or Ingress.
    fn new(route: &'a Route, host: &HostName, gateway: Option<&'a Gateway>, uses_route_target: bool) -> Path<'a> {
        let addresses = match gateway {
            _ if uses_route_target && !route.annotations.target.is_empty() => &route.annotations.target,
            Some(gateway) if !gateway.annotations.target.is_empty() => &gateway.annotations.target,
            Some(gateway) => &gateway.addresses,
            None => &route.addresses,
        };
        let rule = rule_for(route, host);
        let mut profile = NameProfile::default();
        profile.add((gateway.map(|gateway| &gateway.key), route.key.kind, &route.addresses, &route.ports));
        profile.add((&route.annotations, rule.has_backends(), rule.has_unknown_backend, rule.tls));
        Path {
            route,
            rule,
            profile,
            gateway,
            addresses,
            is_internal: false,
            services: Vec::new(),
            ports: Vec::new(),
            broken_ports: Vec::new(),
            is_accepted: true,
            unready: None,
            grade: Grade::Ready,
            failing_rule: None,
            served_matches: Vec::new(),
            failing_matches: Vec::new(),
            skips_https: false,
        }
    }

    /// Returns the key of the Gateway that receives the requests; `None` for an Ingress.
    pub fn gateway_key(&self) -> Option<&'a GatewayKey> {
        self.gateway.map(|gateway| &gateway.key)
    }

    /// Records evidence against the path. Its grade drops to at most `grade`, and `reason` is kept if it is the first
    /// one.
    pub fn count_against(&mut self, grade: Grade, reason: Reason) {
        self.grade = self.grade.min(grade);
        self.unready.get_or_insert(reason);
    }

    /// Returns the ports that the path [serves](Path::serves).
    pub fn served_ports(&self) -> impl Iterator<Item = NonZeroU16> {
        self.ports.iter().map(|(port, _)| *port).filter(|port| self.serves(*port))
    }

    /// Reports whether this path has a listener without a fault on `port`. Evidence against other links is not
    /// considered.
    pub fn serves(&self, port: NonZeroU16) -> bool {
        let has_port = self.ports.iter().any(|(number, _)| *number == port);
        let is_broken = self.broken_ports.iter().any(|(number, _)| *number == port);
        has_port && !is_broken
    }

    /// Returns the addresses in the status of the Gateway or Ingress.
    fn status_addresses(&self) -> &'a GatewayAddresses {
        self.gateway.map_or(&self.route.addresses, |gateway| &gateway.addresses)
    }

    /// Reports whether the published addresses come from an annotation `target` instead of the status.
    fn has_annotated_addresses(&self) -> bool {
        // `addresses` refers either to the status itself or to an annotation, so the references are compared.
        !std::ptr::eq(self.status_addresses(), self.addresses)
    }

    /// Checks the listeners of `attachment`, and sets `ports` and `broken_ports` from them.
    ///
    /// A listener has a fault if a more specific one takes the requests for `host`, or if it has `Programmed: False`.
    /// The path uses the listeners without a fault, or all of them if each has one.
    fn select_listeners(
        &mut self,
        attachment: &Attachment<'_>,
        host: &HostName,
        objects: &ClusterObjects,
    ) -> ListenerEvidence {
        let mut listeners = Vec::with_capacity(attachment.listeners.len());
        for &listener in &attachment.listeners {
            let fault = objects.hosts().gateways.find_rival(attachment.gateway, listener, host);
            listeners.push(CheckedListener { listener, fault });
        }
        let is_overridden: Vec<bool> = listeners.iter().map(|checked| checked.fault.is_some()).collect();
        self.profile.add(is_overridden);

        // The fault of the listener that gets the requests explains most, so those that a more specific one overrides come last.
        listeners.sort_by_key(|checked| checked.fault.is_some());
        for CheckedListener { listener, fault } in &mut listeners {
            if fault.is_none() && matches!(listener.programmed, Condition::False(_)) {
                *fault = Some(Reason::ListenerNotProgrammed {
                    gateway: attachment.listener_owner.key.clone(),
                    listener: listener.name.to_string(),
                    condition: listener.programmed.clone(),
                });
            }
        }

        // A port is broken only if all its listeners have a fault.
        for CheckedListener { listener, fault } in &listeners {
            let Some(fault) = fault else { continue };
            let port = listener.port;
            let works = listeners.iter().any(|checked| checked.listener.port == port && checked.fault.is_none());
            if !works {
                self.broken_ports.push((port, fault.clone()));
            }
        }

        prefer(&mut listeners, |checked| checked.fault.is_none());
        let fault = listeners.first().and_then(|checked| checked.fault.clone());
        // If the status confirms only some listeners, the others are new and may not work yet.
        prefer(&mut listeners, |checked| checked.listener.programmed == Condition::True);
        self.ports = listeners.iter().map(|checked| (checked.listener.port, checked.listener.protocol)).collect();
        let is_programmed = listeners.iter().any(|checked| checked.listener.programmed == Condition::True);
        ListenerEvidence { is_programmed, fault }
    }

    /// Finds the Services whose pods are the gateway, and decides whether the published addresses are those of an
    /// internal load balancer. Sets `services` and `is_internal`; `ports` must already be set.
    fn find_services(&mut self, objects: &'a ClusterObjects) {
        let search = ServiceSearch { objects, gateway: self.gateway, ports: &self.ports };
        self.services = search.find(self.addresses, self.status_addresses());
        // Without a declaration, the Services that have a published address decide whether it is internal.
        self.is_internal = if let Some(is_internal) = self.declared_is_internal() {
            is_internal
        } else if self.services.iter().all(|service| service.has_address(self.addresses)) {
            self.services.iter().any(GatewayService::is_internal)
        } else {
            search.find_by_address(self.addresses).iter().any(GatewayService::is_internal)
        };
    }

    /// Returns `true` if the route or Gateway declares the published addresses internal, and `false` if it declares them
    /// public. Returns `None` without a declaration.
    fn declared_is_internal(&self) -> Option<bool> {
        let of_gateway = self.gateway.and_then(|gateway| gateway.annotations.target.is_internal);
        if let Some(is_internal) = self.addresses.is_internal.or(of_gateway) {
            return Some(is_internal);
        }
        // A declaration for the status also applies to annotated addresses that repeat one of the status.
        let status = self.status_addresses();
        status.is_internal.filter(|_| Address::overlap(self.addresses, status))
    }

    /// Counts against the path if `gateway`, a Gateway or ListenerSet, is not programmed. `has_programmed_listener` is
    /// true if a listener of the path has `Programmed: True`.
    fn check_programmed(&mut self, gateway: &Gateway, has_programmed_listener: bool) {
        let is_programmed = match &gateway.programmed {
            Condition::True => true,
            // Traefik omits the condition of the Gateway while any of its listeners has a fault.
            Condition::Missing => has_programmed_listener,
            // A status can be outdated. If it blames the address or the pods, a working Service overrules it.
            Condition::False(reason) => {
                SERVICE_REASONS.contains(&&**reason)
                    && self.ports.iter().all(|(port, _)| self.has_working_service(*port))
            }
        };
        if is_programmed {
            return;
        }
        let key = gateway.key.clone();
        let reason = match &gateway.accepted {
            Condition::False(_) => Reason::RefusedGateway { gateway: key, condition: gateway.accepted.clone() },
            Condition::True | Condition::Missing => {
                Reason::NotProgrammed { gateway: key, condition: gateway.programmed.clone() }
            }
        };
        self.count_against(Grade::Doubtful, reason);
    }

    /// Reports whether one of the gateway's Services has ready pods for `port`, and has a published address. Annotated
    /// addresses need not be those of the Service.
    fn has_working_service(&self, port: NonZeroU16) -> bool {
        self.services.iter().any(|service| {
            service.has_ready_pods()
                && service.may_serve(port)
                && (self.has_annotated_addresses() || service.has_address(self.addresses))
        })
    }

    /// Counts against the path if the route's status for `parent` lacks `Accepted: True`, or has `ResolvedRefs: False`.
    fn check_route_conditions(&mut self, parent: &RouteParent, objects: &ClusterObjects) {
        self.is_accepted = parent.accepted == Condition::True;
        let is_unresolved = match &parent.resolved_refs {
            Condition::False(reason) => !self.blames_idle_backend(reason, objects),
            Condition::True | Condition::Missing => false,
        };
        self.profile.add((self.is_accepted, is_unresolved));
        if !self.is_accepted {
            let reason = Reason::NotAccepted {
                route: self.route.key.to_string(),
                gateway: parent.gateway.clone(),
                condition: parent.accepted.clone(),
            };
            self.count_against(Grade::Doubtful, reason);
        } else if is_unresolved {
            let reason =
                Reason::UnresolvedRefs { route: self.route.key.to_string(), condition: parent.resolved_refs.clone() };
            self.count_against(Grade::Doubtful, reason);
        }
    }

    /// Reports whether `ResolvedRefs: False` with this `reason` can only concern a backend that gets no requests, such as
    /// a canary with the weight 0 whose Service does not exist yet. The condition is then no evidence against the path.
    fn blames_idle_backend(&self, reason: &str, objects: &ClusterObjects) -> bool {
        let has_idle_backend = self.rule.split.as_ref().is_some_and(|split| split.has_idle_backend);
        // A backend that is no Service cannot be checked, so it may be the cause.
        if !has_idle_backend || self.rule.has_unknown_backend {
            return false;
        }
        // `rule.backends` has only the backends that get requests.
        let may_blame_active_backend = self.rule.backends.iter().any(|backend| match reason {
            "BackendNotFound" => {
                let state = objects.services.port_state(&backend.service, backend.port.as_ref());
                matches!(state, PortState::MissingService | PortState::MissingPort)
            }
            // Only a reference to another namespace needs a ReferenceGrant.
            "RefNotPermitted" => backend.service.namespace != self.route.key.namespace,
            // Any other reason can concern any backend.
            _ => true,
        });
        !may_blame_active_backend
    }

    /// Counts against the path if the gateway has no load balancer, or no ready pod for one of its ports. A gateway
    /// that has crashed cannot update its own status, so its Services are examined too.
    ///
    /// It also replaces the ports of the `listeners` by those of the load balancer. An Ingress has no listeners.
    fn check_gateway(&mut self, listeners: &[&GatewayListener], objects: &ClusterObjects) {
        self.check_load_balancer(objects);
        if let Some(gateway) = self.gateway {
            for (port, _) in &mut self.ports {
                *port = load_balancer_port(*port, listeners, gateway, &self.services);
            }
            for (port, _) in &mut self.broken_ports {
                *port = load_balancer_port(*port, listeners, gateway, &self.services);
            }
        }
        if let Some(reason) = self.port_without_endpoints() {
            self.count_against(Grade::WithoutEndpoints, reason);
        }
    }

    /// Counts against the path if the status of the Gateway or Ingress has no address, or if all the gateway's Services
    /// still wait for a load balancer. Neither matters if an annotation gives the addresses.
    fn check_load_balancer(&mut self, objects: &ClusterObjects) {
        let key = match self.gateway {
            Some(gateway) => StoredKey::Gateway(gateway.key.clone()),
            None => StoredKey::Route(self.route.key.clone()),
        };
        let has_lost_addresses = objects.hosts().lost_addresses.contains_key(&key);
        // The status of an Ingress is a property of the name. That of a Gateway is shared, so profiles omit it.
        self.profile.add(self.gateway.is_none() && has_lost_addresses);
        if self.has_annotated_addresses() {
            return;
        }

        if self.addresses.is_empty() || has_lost_addresses {
            let object = match self.gateway {
                Some(gateway) => gateway.key.to_string(),
                None => self.route.key.to_string(),
            };
            self.count_against(Grade::Doubtful, Reason::NoAddress { object });
        }
        let needs_load_balancer = self.gateway.is_some_and(|gateway| !gateway.has_fixed_address);
        if let Some(first) = self.services.first()
            && needs_load_balancer
            && self.services.iter().all(GatewayService::is_pending)
        {
            self.count_against(Grade::Doubtful, Reason::GatewayWithoutLoadBalancer(first.key.clone()));
        }
    }

    /// Returns a reason for the first port of the path that the gateway's Services have, but without a ready endpoint.
    /// A port that none of the Services has is no evidence.
    fn port_without_endpoints(&self) -> Option<Reason> {
        for &(port, _) in &self.ports {
            if self.services.iter().any(|service| service.may_serve(port)) {
                continue;
            }
            if let Some(service) = self.services.iter().find(|service| service.has_port(port)) {
                return Some(Reason::GatewayWithoutEndpoints { service: service.key.clone(), port });
            }
        }
        None
    }

    /// Counts against the path if none of the route's backend Services works. The profile also records whether they
    /// have fewer ready pods than their annotation `min-ready` requires.
    fn check_backends(&mut self, objects: &ClusterObjects) {
        let fault = backend_fault(self.route, self.rule, objects);
        let any_below_minimum =
            self.rule.backends.iter().any(|backend| objects.services.is_below_minimum(&backend.service));
        let all_below_minimum = any_below_minimum && is_below_minimum(&[self], objects);
        self.profile.add((fault.as_ref().map(|(grade, _)| *grade as u8), any_below_minimum, all_below_minimum));
        if let Some((grade, reason)) = fault {
            self.count_against(grade, reason);
        }
    }
}

/// Returns the port on which clients reach the listener that has `port`, one of the `listeners` of `gateway`.
///
/// Usually, this is `port` itself. But in Traefik's chart, the listeners have the ports of the container, 8000 and
/// 8443, and the Service has 80 and 443. If the gateway's `services` lack `port`, the default port of the listener's
/// protocol therefore replaces it, provided that they have this default port and no listener of the Gateway uses it.
fn load_balancer_port(
    port: NonZeroU16,
    listeners: &[&GatewayListener],
    gateway: &Gateway,
    services: &[GatewayService<'_>],
) -> NonZeroU16 {
    let Some(listener) = listeners.iter().find(|listener| listener.port == port) else { return port };
    if services.iter().any(|service| service.has_port(port)) {
        return port;
    }
    let default_port = listener.protocol.default_port();
    let is_exposed = services.iter().any(|service| service.has_port(default_port));
    let is_taken = gateway.listeners.iter().any(|listener| listener.port == default_port);
    if is_exposed && !is_taken { default_port } else { port }
}

/// Returns why a gateway is unready for a host name because of a broken port, if it is. `paths` are the name's routes
/// through this gateway, and `ports_elsewhere` are the ports on which other clusters serve the name.
///
/// A port counts if its listener has a fault, no other of the `paths` serves it, and another cluster does. Clients can
/// then rely on the port, and would fail here. A port that is broken in all clusters is no reason to prefer another one,
/// for example while its listener waits for the first certificate.
pub(super) fn broken_port_reason(paths: &[&Path<'_>], ports_elsewhere: &[NonZeroU16]) -> Option<Reason> {
    for (port, reason) in paths.iter().flat_map(|path| &path.broken_ports) {
        if ports_elsewhere.contains(port) && !paths.iter().any(|path| path.serves(*port)) {
            return Some(reason.clone());
        }
    }
    None
}

/// Returns the rule of `route` that lists `host`, or else its first rule. The first rule fits a name that comes from a
/// listener, because all rules of a route of the Gateway API have the same backends.
pub(super) fn rule_for<'a>(route: &'a Route, host: &HostName) -> &'a RouteRule {
    let listing = route.rules.iter().find(|rule| rule.hosts.contains(host));
    listing.or(route.rules.first()).expect("a route that claims a host name has a rule")
}

/// Reports whether the Service of `backend` has a ready endpoint for its port, or has the type ExternalName, whose
/// endpoints are unknown.
pub(super) fn may_work(backend: &RouteBackend, objects: &ClusterObjects) -> bool {
    matches!(
        objects.services.port_state(&backend.service, backend.port.as_ref()),
        PortState::Ready | PortState::Unknown
    )
}

/// Reports whether the `paths` have too few ready pods: one backend Service has fewer than its annotation `min-ready`
/// requires, and no working backend has enough. A backend of another kind, whose pods are unknown, is assumed to have
/// enough.
pub(super) fn is_below_minimum(paths: &[&Path<'_>], objects: &ClusterObjects) -> bool {
    let mut backends = paths.iter().flat_map(|path| &path.rule.backends);
    if !backends.clone().any(|backend| objects.services.is_below_minimum(&backend.service)) {
        return false;
    }
    let has_enough =
        backends.any(|backend| !objects.services.is_below_minimum(&backend.service) && may_work(backend, objects));
    let has_unknown_backend = paths.iter().any(|path| path.rule.has_unknown_backend);
    !has_enough && !has_unknown_backend
}

/// Returns why no backend of a route's `rule` can answer requests, with the best grade that its path can then have.
/// Returns `None` if one backend works or is unknown, or if the rule needs no backend, like a redirect.
pub(super) fn backend_fault(route: &Route, rule: &RouteRule, objects: &ClusterObjects) -> Option<(Grade, Reason)> {
    if rule.is_switched_off {
        return Some((Grade::WithoutEndpoints, Reason::SwitchedOff { route: route.key.to_string() }));
    }
    if rule.has_unknown_backend || rule.backends.is_empty() {
        return None;
    }

    // A fault of a port is more exact than "no ready endpoint". A missing port replaces an unready one, because the
    // path gets the grade of its best backend.
    let mut port_fault = None;
    for RouteBackend { service, port } in &rule.backends {
        match (objects.services.port_state(service, port.as_ref()), port.clone()) {
            (PortState::Ready | PortState::Unknown, _) => return None,
            // Some controllers, such as ingress-nginx, also accept the number of the target port.
            (PortState::MissingPort, Some(port)) => {
                let route = route.key.to_string();
                let service = service.clone();
                port_fault = Some((Grade::Doubtful, Reason::MissingPort { route, service, port }));
            }
            (PortState::UnreadyPort, Some(port)) if port_fault.is_none() => {
                let route = route.key.to_string();
                let service = service.clone();
                port_fault = Some((Grade::WithoutEndpoints, Reason::UnreadyPort { route, service, port }));
            }
            (PortState::MissingPort | PortState::UnreadyPort | PortState::Unready | PortState::MissingService, _) => {}
        }
    }
    if port_fault.is_some() {
        return port_fault;
    }

    let mut services: Vec<ServiceKey> = rule.backends.iter().map(|backend| backend.service.clone()).collect();
    services.dedup();
    Some((Grade::WithoutEndpoints, Reason::NoReadyEndpoint { route: route.key.to_string(), services }))
}
