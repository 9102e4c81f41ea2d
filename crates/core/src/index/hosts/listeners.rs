//! Attachment of routes to the listeners of Gateways and ListenerSets, and the host names that result from it.
//!
//! The status of a route only says that some listener of a parent accepts it. These functions find the listeners by the
//! rules of the Gateway API, as far as Signpost knows the objects.

use std::collections::{BTreeMap, BTreeSet};

use super::Address;
use crate::model::{
    Condition, Gateway, GatewayKey, GatewayKind, GatewayListener, HostName, Label, ListenerProtocol, Namespace,
    NamespaceSelector, Reason, Route, RouteParent,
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
    /// Adds or replaces the Gateway or ListenerSet `key`, or removes it if `gateway` is `None`.
    pub fn set(&mut self, key: &GatewayKey, gateway: Option<Gateway>) {
        if let Some(old) = self.by_key.remove(key) {
            for host in listener_names(&old) {
                let Some(keys) = self.by_listener.get_mut(host.suffix()) else { continue };
                keys.remove(key);
                if keys.is_empty() {
                    self.by_listener.remove(host.suffix());
                }
            }
        }
        if let Some(gateway) = gateway {
            for host in listener_names(&gateway) {
                self.by_listener.entry(host.suffix().into()).or_default().insert(key.clone());
            }
            self.by_key.insert(key.clone(), gateway);
        }
    }

    /// Adds or replaces the Namespace `name`, or removes it if `namespace` is `None`.
    pub fn set_namespace(&mut self, name: &Label, namespace: Option<Namespace>) {
        match namespace {
            Some(namespace) => self.namespaces.insert(name.clone(), namespace),
            None => self.namespaces.remove(name),
        };
    }

    /// Returns the ListenerSets that name the Gateway `key` as their parent, whether it admits them or not.
    pub fn listener_sets_of<'a>(&'a self, key: &'a GatewayKey) -> impl Iterator<Item = &'a Gateway> {
        let candidates = (key.kind == GatewayKind::Gateway).then(|| self.listener_sets());
        candidates.into_iter().flatten().filter(move |object| object.parent.as_ref() == Some(key))
    }

    /// Returns the ListenerSets in a namespace.
    pub fn listener_sets_in<'a>(&'a self, namespace: &'a Label) -> impl Iterator<Item = &'a Gateway> {
        self.listener_sets().filter(move |object| object.key.namespace == *namespace)
    }

    /// Returns the ListenerSets without reading the Gateways, whose keys sort before theirs.
    fn listener_sets(&self) -> impl Iterator<Item = &Gateway> {
        self.by_key.values().rev().take_while(|object| object.key.kind == GatewayKind::ListenerSet)
    }

    /// Returns a reason if a listener with a more specific host name (a rival) takes the requests for `host` from
    /// `listener`. For example, `a.example.com` takes them from `*.example.com`. The rival needs neither a route nor a
    /// certificate for that.
    ///
    /// `listener` belongs to `gateway` or to one of its ListenerSets.
    pub fn find_rival(&self, gateway: &Gateway, listener: &GatewayListener, host: &HostName) -> Option<Reason> {
        // The suffixes come longest first, so those before the listener's own one are more specific.
        let listener_suffix = listener.host.as_ref().map(HostName::suffix);
        for suffix in host.suffixes().take_while(|suffix| Some(*suffix) != listener_suffix) {
            for key in self.by_listener.get(suffix).into_iter().flatten() {
                let rival_owner = &self.by_key[key];
                let Some(rival_gateway) = self.gateway_of(rival_owner) else { continue };
                // Gateways with the same address compete only for TLS connections, whose server name selects one
                // listener.
                let competes = rival_gateway.key == gateway.key
                    || (has_tls(listener.protocol) && share_address(gateway, rival_gateway));
                if !competes {
                    continue;
                }
                let rival = rival_owner.listeners.iter().find(|candidate| {
                    candidate.port == listener.port
                        && has_tls(candidate.protocol) == has_tls(listener.protocol)
                        && candidate.host.as_ref().is_some_and(|name| name.suffix() == suffix)
                });
                if let Some(rival) = rival {
                    return Some(Reason::OtherListener {
                        gateway: rival_owner.key.clone(),
                        listener: rival.name.to_string(),
                        port: rival.port,
                    });
                }
            }
        }
        None
    }

    /// Returns the Gateway that runs the listeners of `listener_owner`: a Gateway itself, or the parent of a
    /// ListenerSet. Returns `None` for a ListenerSet that its controller has not accepted, or whose parent is missing
    /// or does not admit it.
    fn gateway_of<'a>(&'a self, listener_owner: &'a Gateway) -> Option<&'a Gateway> {
        let Some(parent_key) = &listener_owner.parent else { return Some(listener_owner) };
        let is_attached = match &listener_owner.accepted {
            Condition::True => true,
            // This reason concerns single listeners, not the attachment of the ListenerSet.
            Condition::False(reason) => **reason == *"ListenersNotValid",
            Condition::Missing => listener_owner.programmed == Condition::True,
        };
        let parent = self.by_key.get(parent_key)?;
        let is_in_effect = is_attached && self.admits(&parent.listener_namespaces, &listener_owner.key.namespace);
        is_in_effect.then_some(parent)
    }

    /// Reports whether `selector` admits the objects of `namespace`. If the Namespace is not stored, its labels are
    /// unknown, and only requirements on its name can exclude it.
    fn admits(&self, selector: &NamespaceSelector, namespace: &Label) -> bool {
        selector.may_match(namespace, self.namespaces.get(namespace))
    }

    /// Returns the listeners to which `route` attaches through `parent`, an entry of its `parentRefs`. `listener_owner`
    /// is the Gateway or ListenerSet that this entry names.
    ///
    /// A listener must match the entry's `sectionName` and port, and must allow the kind and the namespace of the
    /// route.
    fn attached_listeners<'a>(
        &self,
        route: &Route,
        parent: &RouteParent,
        listener_owner: &'a Gateway,
    ) -> impl Iterator<Item = &'a GatewayListener> {
        // No route attaches to a ListenerSet whose Gateway does not admit it.
        let gateway_of_set = listener_owner.parent.as_ref().and_then(|key| self.by_key.get(key));
        let is_admitted = gateway_of_set
            .is_none_or(|gateway| self.admits(&gateway.listener_namespaces, &listener_owner.key.namespace));
        listener_owner.listeners.iter().filter(move |listener| {
            is_admitted
                && parent.listener.as_ref().is_none_or(|name| *name == listener.name)
                && parent.port.is_none_or(|port| port == listener.port)
                && listener.route_kinds.contains(&route.key.kind)
                && self.admits(&listener.route_namespaces, &route.key.namespace)
        })
    }

    /// Returns the listeners through which `route` serves `host`, among those to which it attaches through `parent`.
    /// `listener_owner` is the Gateway or ListenerSet that `parent` names.
    pub fn serving_listeners<'a>(
        &self,
        route: &Route,
        parent: &RouteParent,
        listener_owner: &'a Gateway,
        host: &HostName,
    ) -> Vec<&'a GatewayListener> {
        let route_covers_host = route.rules.iter().flat_map(|rule| &rule.hosts).any(|name| name.covers(host));
        let mut serving = Vec::new();
        for listener in self.attached_listeners(route, parent, listener_owner) {
            // The listeners for `a.example.com` and `*.example.com` both serve `a.example.com` for the route
            // `*.example.com`.
            let both_cover_host = route_covers_host && listener_covers(listener, host);
            let is_inherited = inherits_names(route) && listener.host.as_ref() == Some(host);
            if both_cover_host || is_inherited {
                serving.push(listener);
            }
        }
        serving
    }
}

/// Returns the host names of the listeners of a Gateway or ListenerSet. Listeners without a host name are skipped.
pub(super) fn listener_names(gateway: &Gateway) -> impl Iterator<Item = &HostName> {
    gateway.listeners.iter().filter_map(|listener| listener.host.as_ref())
}

/// Reports whether a listener accepts requests for `host`. A listener without a host name accepts all.
pub(super) fn listener_covers(listener: &GatewayListener, host: &HostName) -> bool {
    listener.host.as_ref().is_none_or(|name| name.covers(host))
}

/// Reports whether clients begin with a TLS handshake on a listener with this protocol: HTTPS or TLS.
pub(super) fn has_tls(protocol: ListenerProtocol) -> bool {
    protocol != ListenerProtocol::Http
}

/// Reports whether two Gateways have a common address in their statuses.
pub(super) fn share_address(first: &Gateway, second: &Gateway) -> bool {
    Address::overlap(&first.addresses, &second.addresses)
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
    let route_hosts: Vec<&HostName> = route.rules.iter().flat_map(|rule| &rule.hosts).collect();
    let mut is_served = vec![false; route_hosts.len()];
    let mut names: Vec<HostName> = Vec::new();
    for parent in &route.parents {
        let Some(listener_owner) = gateways.by_key.get(&parent.gateway) else {
            // A route without names of its own gets a placeholder, under which the missing Gateway is reported.
            if route_hosts.is_empty() {
                names.push(HostName::unnamed());
            }
            continue;
        };
        for listener in gateways.attached_listeners(route, parent, listener_owner) {
            if inherits_names(route)
                && let Some(listener_host) = &listener.host
            {
                names.push(listener_host.clone());
            }
            for (route_host, is_served) in route_hosts.iter().zip(&mut is_served) {
                if let Some(name) = intersection(route_host, listener) {
                    *is_served = true;
                    names.push(name.clone());
                }
            }
        }
    }

    for (route_host, is_served) in route_hosts.into_iter().zip(is_served) {
        if !is_served {
            names.push(route_host.clone());
        }
    }
    names.sort();
    names.dedup();
    names
}

/// Returns the name that a route with the name `route_host` serves through `listener`: the more specific one of their
/// two names. Returns `None` if neither name covers the other (Gateway API, "Hostname intersection").
fn intersection<'a>(route_host: &'a HostName, listener: &'a GatewayListener) -> Option<&'a HostName> {
    match &listener.host {
        Some(listener_host) => listener_host.intersection(route_host),
        None => Some(route_host),
    }
}
