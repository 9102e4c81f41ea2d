//! Attachment of routes to the listeners of Gateways and ListenerSets, and the host names that result from it.
//!
//! The status of a route only says that some listener of a parent accepts it. These functions find the listeners by the
//! rules of the Gateway API, as far as Signpost knows the objects.

use std::collections::BTreeMap;

use crate::model::{
    Gateway, GatewayKey, GatewayListener, HostName, Label, Namespace, NamespaceSelector, Route, RouteParent,
};

/// Gateways and ListenerSets of a cluster, and the Namespaces among which they select.
#[derive(Debug, Default)]
pub(super) struct Gateways {
    pub by_key: BTreeMap<GatewayKey, Gateway>,
    pub namespaces: BTreeMap<Label, Namespace>,
}

impl Gateways {
    /// Reports whether `selector` may admit the objects of `namespace`.
    fn admits(&self, selector: &NamespaceSelector, namespace: &Label) -> bool {
        selector.may_match(namespace, self.namespaces.get(namespace))
    }

    /// Returns the listeners of `gateway` that `route` attaches to: they match its `parentRefs` entry `parent` and allow it.
    fn attached_listeners<'a>(
        &self,
        route: &Route,
        parent: &RouteParent,
        gateway: &'a Gateway,
    ) -> impl Iterator<Item = &'a GatewayListener> {
        let owner = gateway.parent.as_ref().and_then(|key| self.by_key.get(key));
        let is_admitted = owner.is_none_or(|owner| self.admits(&owner.listener_namespaces, &gateway.key.namespace));
        gateway.listeners.iter().filter(move |listener| {
            is_admitted
                && parent.listener.as_ref().is_none_or(|name| *name == listener.name)
                && parent.port.is_none_or(|port| port == listener.port)
                && listener.route_kinds.contains(&route.key.kind)
                && self.admits(&listener.route_namespaces, &route.key.namespace)
        })
    }

    /// Returns the listeners of a route's parent (Gateway or ListenerSet) through which the route serves `host`.
    pub fn serving_listeners<'a>(
        &self,
        route: &Route,
        parent: &RouteParent,
        gateway: &'a Gateway,
        host: &HostName,
    ) -> Vec<&'a GatewayListener> {
        let is_own = route.rules.iter().flat_map(|rule| &rule.hosts).any(|own| own.covers(host));
        // The listeners for `a.example.com` and `*.example.com` both serve `a.example.com` for the route `*.example.com`.
        let serves = |listener: &&GatewayListener| {
            is_own && listener.host.as_ref().is_none_or(|name| name.covers(host))
                || inherits_names(route) && listener.host.as_ref() == Some(host)
        };
        self.attached_listeners(route, parent, gateway).filter(serves).collect()
    }
}

/// Reports whether the route has the host names of its listeners, because it has no `spec.hostnames`.
fn inherits_names(route: &Route) -> bool {
    route.rules.iter().any(|rule| rule.hosts.is_empty())
}

/// Returns the host names that a route claims (asks to have published), sorted and without duplicates.
///
/// Names that no Gateway listener serves are included, so that their problems are reported. This also lets the route keep
/// the ownership of a name while its Gateway is missing.
pub(super) fn claimed_names(route: &Route, gateways: &Gateways) -> Vec<HostName> {
    let own: Vec<&HostName> = route.rules.iter().flat_map(|rule| &rule.hosts).collect();
    let mut names: Vec<HostName> = Vec::new();
    let mut is_served = vec![false; own.len()];
    for parent in &route.parents {
        let Some(gateway) = gateways.by_key.get(&parent.gateway) else {
            names.extend(own.is_empty().then(HostName::unnamed));
            continue;
        };
        for listener in gateways.attached_listeners(route, parent, gateway) {
            names.extend(listener.host.clone().filter(|_| inherits_names(route)));
            for (host, is_served) in own.iter().zip(&mut is_served) {
                let name = intersection(host, listener);
                *is_served |= name.is_some();
                names.extend(name.cloned());
            }
        }
    }
    names.extend(own.into_iter().zip(is_served).filter(|(_, is_served)| !is_served).map(|(host, _)| host.clone()));
    names.sort();
    names.dedup();
    names
}

fn intersection<'a>(host: &'a HostName, listener: &'a GatewayListener) -> Option<&'a HostName> {
    listener.host.as_ref().map_or(Some(host), |name| name.intersection(host))
}
