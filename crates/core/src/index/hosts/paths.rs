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
use super::{Address, StoredKey};
use crate::index::cluster::ClusterObjects;
use crate::index::stored::PortState;
use crate::model::{
    Condition, Gateway, GatewayAddresses, GatewayKey, GatewayListener, Grade, HostName, ListenerProtocol, NameProfile,
    Reason, Route, RouteBackend, RouteParent, RouteRule, ServiceKey, prefer,
};

/// Reasons of `Programmed: False` that concern the address or the pods, about which the gateway's Service knows better.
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
    pub is_internal: bool,
    /// Services of the gateway itself; empty if none was found.
    pub services: Vec<GatewayService<'a>>,
    /// Ports on which the gateway serves the host name. If all listeners have a fault, these are their ports.
    pub ports: Vec<GatewayPort>,
    /// Ports that should serve the host name, but whose listeners have a fault, such as a missing certificate.
    pub broken_ports: Vec<(NonZeroU16, Reason)>,
    pub is_accepted: bool,
    /// First evidence against the path; `None` if it is ready.
    pub unready: Option<Reason>,
    pub grade: Grade,
    /// Fault of a rule that gets requests. Other routes on the same gateway cannot make up for it.
    pub failing_rule: Option<Reason>,
    /// Hashes of the matches for single URL paths or methods whose requests the route gets, and for which it has ready endpoints.
    pub served_matches: Vec<u32>,
    /// Hashes of such matches without ready endpoints.
    pub failing_matches: Vec<u32>,
    /// True if the route uses only HTTP listeners, although its parent has an HTTPS listener for the host name.
    pub skips_https: bool,
    /// Everything that the path takes from the route, its listeners and its backends.
    pub profile: NameProfile,
}

/// Parent of a route that serves a host name.
pub(super) struct Attachment<'a> {
    pub parent: &'a RouteParent,
    pub gateway: &'a Gateway,
    /// Direct parent of the route: `gateway` or one of its ListenerSets.
    pub owner: &'a Gateway,
    /// Listeners of `owner` that serve the host name.
    pub listeners: Vec<&'a GatewayListener>,
}

impl<'a> Path<'a> {
    /// Returns the path through an Ingress.
    pub fn of_ingress(route: &'a Route, host: &HostName, objects: &'a ClusterObjects) -> Path<'a> {
        let mut path = Path::new(route, host, None, true);
        path.ports.clone_from(&route.ports);
        path.find_services(objects);
        path.check_gateway(&[], objects);
        path.check_backends(objects);
        path
    }

    /// Returns the path through a route's parent. If `has_own_target` is false, the route's annotation `target` is ignored.
    pub fn of_route(
        route: &'a Route,
        host: &HostName,
        attachment: &Attachment<'a>,
        has_own_target: bool,
        objects: &'a ClusterObjects,
    ) -> Path<'a> {
        let Attachment { parent, gateway, owner, ref listeners } = *attachment;
        let mut path = Path::new(route, host, Some(gateway), has_own_target);
        let (is_confirmed, fault) = path.select_listeners(attachment, host, objects);
        path.find_services(objects);
        [gateway, owner].into_iter().for_each(|own| path.check_programmed(own, is_confirmed));
        fault.into_iter().for_each(|reason| path.count_against(Grade::Doubtful, reason));
        let mut https = owner.listeners.iter().filter(|own| own.protocol == ListenerProtocol::Https);
        path.skips_https = listeners.iter().all(|own| own.protocol == ListenerProtocol::Http)
            && https.any(|own| own.host.as_ref().is_none_or(|name| name.covers(host)));
        path.profile.add((owner.parent.as_ref().map(|_| &owner.programmed), listeners.len(), path.skips_https));
        listeners.iter().for_each(|own| path.profile.add((own.port, own.protocol, &own.programmed)));
        path.check_conditions(parent, objects);
        path.check_gateway(listeners, objects);
        path.check_backends(objects);
        path
    }

    /// Returns a path without ports and without evidence against it.
    fn new(route: &'a Route, host: &HostName, gateway: Option<&'a Gateway>, has_own_target: bool) -> Path<'a> {
        let status = gateway.map_or(&route.addresses, |gateway| &gateway.addresses);
        let mut targets =
            has_own_target.then_some(&route.annotations).into_iter().chain(gateway.map(|gateway| &gateway.annotations));
        let rule = rule_for(route, host);
        let mut profile = NameProfile::default();
        profile.add((gateway.map(|own| &own.key), route.key.kind, &route.addresses, &route.ports));
        profile.add((&route.annotations, rule.has_backends(), rule.has_unknown_backend, rule.tls));
        Path {
            route,
            rule,
            profile,
            gateway,
            addresses: targets.find(|own| !own.target.is_empty()).map_or(status, |own| &own.target),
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

    pub fn gateway_key(&self) -> Option<&'a GatewayKey> {
        self.gateway.map(|gateway| &gateway.key)
    }

    /// Records evidence against the path, which limits it to `grade`.
    pub fn count_against(&mut self, grade: Grade, reason: Reason) {
        self.grade = self.grade.min(grade);
        self.unready.get_or_insert(reason);
    }

    /// Reports whether the gateway serves the host name on `port` by this path.
    pub fn serves(&self, port: NonZeroU16) -> bool {
        self.ports.iter().any(|(own, _)| *own == port) && self.broken_ports.iter().all(|(own, _)| *own != port)
    }

    /// Returns the addresses in the status of the Gateway or Ingress.
    fn status(&self) -> &'a GatewayAddresses {
        self.gateway.map_or(&self.route.addresses, |gateway| &gateway.addresses)
    }

    /// Reports whether an annotation gives the addresses.
    fn has_target(&self) -> bool {
        !std::ptr::eq(self.status(), self.addresses)
    }

    /// Sets the working and the broken ports. Returns whether the status confirms their listeners, and a fault if none works.
    fn select_listeners(
        &mut self,
        attachment: &Attachment<'_>,
        host: &HostName,
        objects: &ClusterObjects,
    ) -> (bool, Option<Reason>) {
        let rival = |listener| objects.hosts().gateways.find_rival(attachment.gateway, listener, host);
        let mut all: Vec<_> = attachment.listeners.iter().map(|&listener| (listener, rival(listener))).collect();
        self.profile.add(Vec::from_iter(all.iter().map(|(_, rival)| rival.is_some())));
        // The fault of the listener that gets the requests explains most, so it comes first.
        all.sort_by_key(|(_, rival)| rival.is_some());
        for (listener, fault) in all.iter_mut().filter(|(own, _)| matches!(own.programmed, Condition::False(_))) {
            let gateway = attachment.owner.key.clone();
            let condition = listener.programmed.clone();
            fault.get_or_insert(Reason::ListenerNotProgrammed {
                gateway,
                listener: listener.name.to_string(),
                condition,
            });
        }
        let works = |port| all.iter().any(|(listener, fault)| listener.port == port && fault.is_none());
        let faults = all.iter().filter_map(|(listener, fault)| Some((listener.port, fault.clone()?)));
        self.broken_ports = faults.filter(|(port, _)| !works(*port)).collect();
        prefer(&mut all, |(_, fault)| fault.is_none());
        let fault = all.first().and_then(|(_, fault)| fault.clone());
        // If the status confirms only some listeners, the others are new and may not work yet.
        prefer(&mut all, |(listener, _)| listener.programmed == Condition::True);
        self.ports = all.iter().map(|(listener, _)| (listener.port, listener.protocol)).collect();
        (all.iter().any(|(listener, _)| listener.programmed == Condition::True), fault)
    }

    /// Finds the gateway's Services, and whether its load balancer is internal.
    fn find_services(&mut self, objects: &'a ClusterObjects) {
        let search = ServiceSearch { objects, gateway: self.gateway, ports: &self.ports };
        let status = self.status();
        self.services = search.find(self.addresses, status);
        let declared = self.addresses.is_internal.or(self.gateway.and_then(|own| own.annotations.target.is_internal));
        let repeats_status =
            || Address::all([self.addresses]).any(|own| Address::all([status]).any(|other| other == own));
        let declared = declared.or(status.is_internal.filter(|_| repeats_status()));
        // Only a Service with the published address says who can reach that address.
        let is_internal = |services: &[GatewayService<'_>]| services.iter().any(GatewayService::is_internal);
        self.is_internal =
            declared.unwrap_or_else(|| match self.services.iter().all(|own| own.has_address(self.addresses)) {
                true => is_internal(&self.services),
                false => is_internal(&search.at(self.addresses)),
            });
    }

    /// Checks the condition `Programmed` of a Gateway or ListenerSet. `is_confirmed` is true if the path's listener has it.
    fn check_programmed(&mut self, gateway: &Gateway, is_confirmed: bool) {
        let is_served = |&(port, _): &GatewayPort| {
            let mut ready = self.services.iter().filter(|own| own.has_ready_pods() && own.serves(port) == Some(true));
            ready.any(|service| self.has_target() || service.has_address(self.addresses))
        };
        let is_programmed = match &gateway.programmed {
            Condition::True => true,
            // Traefik omits the condition of the Gateway while any of its listeners has a fault.
            Condition::Missing => is_confirmed,
            Condition::False(reason) => SERVICE_REASONS.contains(&&**reason) && self.ports.iter().all(is_served),
        };
        if !is_programmed {
            let key = gateway.key.clone();
            let reason = match gateway.accepted.clone() {
                condition @ Condition::False(_) => Reason::RefusedGateway { gateway: key, condition },
                Condition::True | Condition::Missing => {
                    Reason::NotProgrammed { gateway: key, condition: gateway.programmed.clone() }
                }
            };
            self.count_against(Grade::Doubtful, reason);
        }
    }

    fn check_conditions(&mut self, parent: &RouteParent, objects: &ClusterObjects) {
        let route = || self.route.key.to_string();
        self.is_accepted = parent.accepted == Condition::True;
        let is_unresolved =
            matches!(&parent.resolved_refs, Condition::False(reason) if !self.blames_idle_backend(reason, objects));
        self.profile.add((self.is_accepted, is_unresolved));
        if !self.is_accepted {
            let gateway = parent.gateway.clone();
            let condition = parent.accepted.clone();
            self.count_against(Grade::Doubtful, Reason::NotAccepted { route: route(), gateway, condition });
        } else if is_unresolved {
            let condition = parent.resolved_refs.clone();
            self.count_against(Grade::Doubtful, Reason::UnresolvedRefs { route: route(), condition });
        }
    }

    /// Reports whether `ResolvedRefs: False` with this `reason` can only concern a backend that answers no client, such as
    /// a canary with the weight 0 whose Service does not exist yet.
    fn blames_idle_backend(&self, reason: &str, objects: &ClusterObjects) -> bool {
        let is_blameless = |RouteBackend { service, port }: &RouteBackend| match reason {
            "BackendNotFound" => !matches!(
                objects.port_state(service, port.as_ref()),
                PortState::MissingService | PortState::MissingPort
            ),
            "RefNotPermitted" => service.namespace == self.route.key.namespace,
            _ => false,
        };
        self.rule.split.as_ref().is_some_and(|split| split.has_idle_backend)
            && !self.rule.has_unknown_backend
            && self.rule.backends.iter().all(is_blameless)
    }

    /// Checks the load balancer and the gateway's pods. A gateway that has crashed cannot update its own status.
    fn check_gateway(&mut self, listeners: &[&GatewayListener], objects: &ClusterObjects) {
        let key = match self.gateway {
            Some(gateway) => StoredKey::Gateway(gateway.key.clone()),
            None => StoredKey::Route(self.route.key.clone()),
        };
        let has_lost_addresses = objects.hosts().lost_addresses.contains_key(&key);
        self.profile.add(self.gateway.is_none() && has_lost_addresses);
        if !self.has_target() && (self.addresses.is_empty() || has_lost_addresses) {
            let object = self.gateway_key().map_or_else(|| self.route.key.to_string(), ToString::to_string);
            self.count_against(Grade::Doubtful, Reason::NoAddress { object });
        }
        let needs_load_balancer = !self.has_target() && self.gateway.is_some_and(|own| !own.has_fixed_address);
        if let Some(first) = self.services.first()
            && needs_load_balancer
            && self.services.iter().all(GatewayService::is_pending)
        {
            self.count_against(Grade::Doubtful, Reason::GatewayWithoutLoadBalancer(first.key.clone()));
        }
        self.translate_ports(listeners);
        let services = &self.services;
        let without_endpoints = self.ports.iter().find_map(|&(port, _)| {
            let service = services.iter().find(|service| service.serves(port) == Some(false))?.key.clone();
            let has_other = services.iter().any(|service| service.serves(port) == Some(true));
            (!has_other).then_some(Reason::GatewayWithoutEndpoints { service, port })
        });
        if let Some(reason) = without_endpoints {
            self.count_against(Grade::WithoutEndpoints, reason);
        }
    }

    /// Replaces the ports of listeners by those of the load balancer. In Traefik's chart, the listeners have the ports of
    /// the container, 8000 and 8443, and the Service has 80 and 443.
    fn translate_ports(&mut self, listeners: &[&GatewayListener]) {
        let Some(gateway) = self.gateway else { return };
        let is_exposed = |port| self.services.iter().any(|service| service.serves(port).is_some());
        let translate = |port: &mut NonZeroU16| {
            let listener = listeners.iter().find(|listener| listener.port == *port);
            let Some(default) = listener.map(|listener| listener.protocol.default_port()) else { return };
            if !is_exposed(*port) && is_exposed(default) && gateway.listeners.iter().all(|other| other.port != default)
            {
                *port = default;
            }
        };
        self.ports.iter_mut().for_each(|(port, _)| translate(port));
        self.broken_ports.iter_mut().for_each(|(port, _)| translate(port));
    }

    fn check_backends(&mut self, objects: &ClusterObjects) {
        let fault = backend_fault(self.route, self.rule, objects);
        let has_too_few = self.rule.backends.iter().any(|backend| objects.is_below_minimum(&backend.service));
        let is_short = has_too_few && is_below_minimum(&[self], objects);
        self.profile.add((fault.as_ref().map(|(grade, _)| *grade as u8), has_too_few, is_short));
        if let Some((grade, reason)) = fault {
            self.count_against(grade, reason);
        }
    }
}

/// Returns the fault of a port that none of the `paths` through one gateway serves, although another cluster does. Clients
/// use such a port. A listener that still waits for its certificate in all clusters is harmless.
pub(super) fn broken_port(paths: &[&Path<'_>], is_served_elsewhere: &dyn Fn(NonZeroU16) -> bool) -> Option<Reason> {
    let mut broken = paths.iter().flat_map(|path| &path.broken_ports);
    let is_needed = |port| is_served_elsewhere(port) && !paths.iter().any(|path| path.serves(port));
    broken.find(|(port, _)| is_needed(*port)).map(|(_, reason)| reason.clone())
}

/// Returns the rule of `route` that applies to `host`. All rules of a route of the Gateway API have the same backends.
pub(super) fn rule_for<'a>(route: &'a Route, host: &HostName) -> &'a RouteRule {
    let own = route.rules.iter().find(|rule| rule.hosts.contains(host));
    own.or(route.rules.first()).expect("a route that claims a host name has a rule")
}

/// Reports whether all working backends of the `paths` have fewer ready pods than their `min-ready` requires.
pub(super) fn is_below_minimum(paths: &[&Path<'_>], objects: &ClusterObjects) -> bool {
    let backends = || paths.iter().flat_map(|path| &path.rule.backends);
    let has_enough = |RouteBackend { service, port }: &RouteBackend| {
        !objects.is_below_minimum(service)
            && matches!(objects.port_state(service, port.as_ref()), PortState::Ready | PortState::Unknown)
    };
    backends().any(|backend| objects.is_below_minimum(&backend.service))
        && !backends().any(has_enough)
        && paths.iter().all(|path| !path.rule.has_unknown_backend)
}

/// Returns the evidence against the backends of a rule, with the grade that it leaves. One working backend is enough.
pub(super) fn backend_fault(route: &Route, rule: &RouteRule, objects: &ClusterObjects) -> Option<(Grade, Reason)> {
    if rule.is_switched_off {
        return Some((Grade::WithoutEndpoints, Reason::SwitchedOff { route: route.key.to_string() }));
    }
    if rule.has_unknown_backend || rule.backends.is_empty() {
        return None;
    }
    let mut of_port = None;
    for RouteBackend { service, port } in &rule.backends {
        match (objects.port_state(service, port.as_ref()), port.clone()) {
            (PortState::Ready | PortState::Unknown, _) => return None,
            // Some controllers, such as ingress-nginx, also accept the number of the target port.
            (PortState::MissingPort, Some(port)) => {
                let route = route.key.to_string();
                let service = service.clone();
                of_port = Some((Grade::Doubtful, Reason::MissingPort { route, service, port }));
            }
            (PortState::UnreadyPort, Some(port)) if of_port.is_none() => {
                let route = route.key.to_string();
                let service = service.clone();
                of_port = Some((Grade::WithoutEndpoints, Reason::UnreadyPort { route, service, port }));
            }
            (PortState::MissingPort | PortState::UnreadyPort | PortState::Unready | PortState::MissingService, _) => {}
        }
    }
    of_port.or_else(|| {
        let mut services: Vec<ServiceKey> = rule.backends.iter().map(|backend| backend.service.clone()).collect();
        services.dedup();
        Some((Grade::WithoutEndpoints, Reason::NoReadyEndpoint { route: route.key.to_string(), services }))
    })
}
