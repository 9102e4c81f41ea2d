//! Attachment of routes to the listeners of Gateways and ListenerSets, and the host names that result from it.
//!
//! The status of a route only says that some listener of a parent accepts it. These functions find the listeners by the
//! rules of the Gateway API, as far as Signpost knows the objects.

use std::collections::{BTreeMap, BTreeSet};

use super::Address;
use crate::model::{
    Condition, Gateway, GatewayKey, GatewayListener, HostName, Label, ListenerProtocol, Namespace, NamespaceSelector,
    Reason, Route, RouteParent,
};

/// Gateways and ListenerSets of a cluster, and the Namespaces among which they select.
#[derive(Debug, Default)]
pub(super) struct Gateways {
    pub by_key: BTreeMap<GatewayKey, Gateway>,
    pub namespaces: BTreeMap<Label, Namespace>,
    /// Gateways and ListenerSets by the [suffix](HostName::suffix) of each host name of their listeners.
    by_listener: BTreeMap<Box<str>, BTreeSet<GatewayKey>>,
}

impl Gateways {
    /// Adds, replaces or removes a Gateway or ListenerSet.
    pub fn set(&mut self, key: &GatewayKey, gateway: Option<Gateway>) {
        for host in self.by_key.remove(key).iter().flat_map(listener_names) {
            if self.by_listener.get_mut(host.suffix()).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.by_listener.remove(host.suffix());
            }
        }
        for host in gateway.iter().flat_map(listener_names) {
            self.by_listener.entry(host.suffix().into()).or_default().insert(key.clone());
        }
        self.by_key.extend(gateway.map(|gateway| (key.clone(), gateway)));
    }

    /// Returns a reason if a more specific listener takes the requests for `host` from `listener`, which belongs to
    /// `gateway` or to one of its ListenerSets. The other listener needs neither a route nor a certificate for that.
    ///
    /// Gateways with the same address compete only for TLS connections, whose server name must select one listener.
    pub fn find_rival(&self, gateway: &Gateway, listener: &GatewayListener, host: &HostName) -> Option<Reason> {
        let has_tls = |listener: &GatewayListener| listener.protocol != ListenerProtocol::Http;
        let competes = |other: &Gateway| other.key == gateway.key || has_tls(listener) && share_address(gateway, other);
        let own = listener.host.as_ref().map(HostName::suffix);
        host.suffixes().take_while(|suffix| Some(*suffix) != own).find_map(|suffix| {
            let owners = self.by_listener.get(suffix)?.iter().map(|key| &self.by_key[key]);
            owners.filter(|owner| self.gateway_of(owner).is_some_and(competes)).find_map(|owner| {
                let rival = owner.listeners.iter().find(|other| {
                    (other.port, has_tls(other)) == (listener.port, has_tls(listener))
                        && other.host.as_ref().is_some_and(|name| name.suffix() == suffix)
                })?;
                Some(Reason::OtherListener {
                    gateway: owner.key.clone(),
                    listener: rival.name.to_string(),
                    port: rival.port,
                })
            })
        })
    }

    /// Returns the Gateway that has the listeners of `owner`; `None` for a ListenerSet that is not attached.
    fn gateway_of<'a>(&'a self, owner: &'a Gateway) -> Option<&'a Gateway> {
        let Some(parent) = &owner.parent else { return Some(owner) };
        let is_attached = match &owner.accepted {
            Condition::True => true,
            Condition::False(reason) => **reason == *"ListenersNotValid",
            Condition::Missing => owner.programmed == Condition::True,
        };
        self.by_key.get(parent).filter(|own| is_attached && self.admits(&own.listener_namespaces, &owner.key.namespace))
    }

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

pub(super) fn listener_names(gateway: &Gateway) -> impl Iterator<Item = &HostName> {
    gateway.listeners.iter().filter_map(|listener| listener.host.as_ref())
}

/// Reports whether two Gateways have a common address in their statuses.
pub(super) fn share_address(one: &Gateway, other: &Gateway) -> bool {
    Address::all([&one.addresses]).any(|own| Address::all([&other.addresses]).any(|address| address == own))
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
