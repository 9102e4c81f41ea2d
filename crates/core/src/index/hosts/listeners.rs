//! Attachment of routes to the listeners of Gateways and ListenerSets, and the host names that result from it.
//!
//! The status of a route only says that some listener of a parent accepts it. These functions find the listeners by the
//! rules of the Gateway API, as far as Signpost knows the objects.

use std::collections::BTreeMap;

use crate::model::{Gateway, GatewayKey, GatewayListener, HostName, Route, RouteParent};

/// Gateways and ListenerSets of a cluster.
pub(super) type Gateways = BTreeMap<GatewayKey, Gateway>;

/// Returns the host names that a route claims (asks to have published), sorted and without duplicates.
///
/// Names that no Gateway listener serves are included, so that their problems are reported. This also lets the route keep
/// the ownership of a name while its Gateway is missing.
pub(super) fn claimed_names(route: &Route, gateways: &Gateways) -> Vec<HostName> {
    let own: Vec<&HostName> = route.rules.iter().flat_map(|rule| &rule.hosts).collect();
    let mut names: Vec<HostName> = Vec::new();
    let mut is_served = vec![false; own.len()];
    for parent in &route.parents {
        let Some(gateway) = gateways.get(&parent.gateway) else {
            names.extend(own.is_empty().then(HostName::unnamed));
            continue;
        };
        for listener in attached_listeners(route, parent, gateway) {
            names.extend(listener.host.clone().filter(|_| own.is_empty()));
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

/// Returns the listeners of a route's parent (Gateway or ListenerSet) through which the route serves `host`.
pub(super) fn serving_listeners<'a>(
    route: &Route,
    parent: &RouteParent,
    gateway: &'a Gateway,
    host: &HostName,
) -> Vec<&'a GatewayListener> {
    let own = || route.rules.iter().flat_map(|rule| &rule.hosts);
    let serves = |listener: &&GatewayListener| match own().next() {
        None => listener.host.as_ref() == Some(host),
        // The listeners for `a.example.com` and `*.example.com` both serve `a.example.com` for the route `*.example.com`.
        Some(_) => own().any(|own| own.covers(host)) && listener.host.as_ref().is_none_or(|name| name.covers(host)),
    };
    attached_listeners(route, parent, gateway).filter(serves).collect()
}

fn intersection<'a>(host: &'a HostName, listener: &'a GatewayListener) -> Option<&'a HostName> {
    listener.host.as_ref().map_or(Some(host), |name| name.intersection(host))
}

/// Returns the listeners of `gateway` that `route` attaches to: they match its `parentRefs` entry `parent` and allow it.
fn attached_listeners<'a>(
    route: &Route,
    parent: &RouteParent,
    gateway: &'a Gateway,
) -> impl Iterator<Item = &'a GatewayListener> {
    gateway.listeners.iter().filter(move |listener| {
        parent.listener.as_ref().is_none_or(|name| *name == listener.name)
            && parent.port.is_none_or(|port| port == listener.port)
            && listener.route_kinds.contains(&route.key.kind)
            && listener.route_namespaces.as_ref().is_none_or(|list| list.contains(&route.key.namespace))
    })
}
