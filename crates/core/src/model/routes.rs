//! Objects that claim host names or receive their traffic, reduced to the fields that answers need.

use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{AnnotationOverrides, HostName, Label, Reason, ServiceKey, text};

/// Object that claims host names: a route of the Gateway API, an Ingress, or a Service with a host name annotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    pub key: RouteKey,
    /// Creation time of the Kubernetes object in UTC, as a number with the digits `yyyymmddhhmmss`.
    pub created_at: u64,
    /// Host names with their backends. An Ingress has one rule for each host name; other kinds have exactly one rule.
    pub rules: Vec<RouteRule>,
    /// Gateways and ListenerSets in `spec.parentRefs`; empty for an Ingress or Service.
    pub parents: Vec<RouteParent>,
    /// For an Ingress: the addresses of its load balancer. For a Service: addresses to publish instead of those of its load
    /// balancer, usually none.
    pub addresses: GatewayAddresses,
    pub annotations: RouteAnnotations,
}

/// Kind, namespace and name of a [`Route`] within its cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RouteKey {
    pub kind: RouteKind,
    pub namespace: Label,
    #[serde(with = "text")]
    pub name: Arc<str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RouteKind {
    Http,
    Grpc,
    Tls,
    Ingress,
    Service,
}

/// Group of a route's host names, with the backend Services that receive their traffic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RouteRule {
    /// Host names. If empty, this is a route of the Gateway API that inherits the host names of its Gateway's listeners.
    pub hosts: Vec<HostName>,
    /// Backend Services that receive traffic. The list is empty if the route only redirects, or has backends of other
    /// kinds. For host names from a Service's annotation, the list contains that Service.
    pub services: Vec<ServiceKey>,
    /// True if the route has backends, but all of them have the weight 0. Its gateway then forwards nothing.
    pub is_switched_off: bool,
    /// True if `spec.tls` of an Ingress covers the host name.
    pub tls: bool,
}

/// Entry of a route's `spec.parentRefs`, with the conditions that `status.parents` has for it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteParent {
    pub gateway: GatewayKey,
    /// `sectionName`: the name of one listener; `None`: all listeners.
    #[serde(with = "text::optional")]
    pub listener: Option<Arc<str>>,
    /// Port that selects the parent's listeners to which the route attaches; `None`: listeners on all ports.
    pub port: Option<NonZeroU16>,
    pub accepted: Condition,
    pub resolved_refs: Condition,
}

/// Status of a condition that a controller of the Gateway API reports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Condition {
    True,
    /// The status is `False` or `Unknown`. The text is the condition's `reason`.
    False(#[serde(with = "text")] Arc<str>),
    /// No controller has reported the condition.
    Missing,
}

/// Gateway or ListenerSet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gateway {
    pub key: GatewayKey,
    /// Gateway of a ListenerSet; `None` for a Gateway.
    pub parent: Option<GatewayKey>,
    /// Listeners with the protocols HTTP, HTTPS and TLS. Others have no host names.
    pub listeners: Vec<GatewayListener>,
    /// `status.addresses`, or the addresses of an annotation that replaces them; empty for a ListenerSet.
    pub addresses: GatewayAddresses,
    pub programmed: Condition,
    /// Settings from the Gateway's annotations. They are the defaults for the routes that attach to it.
    pub annotations: RouteAnnotations,
}

/// Kind, namespace and name of a [`Gateway`] within its cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GatewayKey {
    pub kind: GatewayKind,
    pub namespace: Label,
    #[serde(with = "text")]
    pub name: Arc<str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GatewayKind {
    Gateway,
    ListenerSet,
}

/// Listener of a Gateway or ListenerSet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayListener {
    #[serde(with = "text")]
    pub name: Arc<str>,
    /// Host name; `None`: the listener accepts all host names.
    pub host: Option<HostName>,
    pub port: NonZeroU16,
    pub protocol: ListenerProtocol,
    /// Kinds of routes that can attach, from `allowedRoutes.kinds` or else from the protocol.
    pub route_kinds: Vec<RouteKind>,
    /// Namespaces whose routes can attach to this listener. `None` if Signpost does not check the namespace: either all are
    /// allowed, or the listener has a label selector, which only the Gateway's controller evaluates.
    pub route_namespaces: Option<Vec<Label>>,
    /// Condition `Programmed` in `status.listeners`. Controllers need not report it, so its absence counts as true.
    pub programmed: Condition,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ListenerProtocol {
    Http,
    Https,
    Tls,
}

/// Addresses at which a Gateway or an ingress controller receives traffic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct GatewayAddresses {
    pub ips: Vec<IpAddr>,
    /// Names of load balancers, as in [`Service::hostnames`](super::Service::hostnames).
    #[serde(with = "text::list")]
    pub hostnames: Vec<Arc<str>>,
}

/// Settings in the annotations of a route or Gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RouteAnnotations {
    pub overrides: AnnotationOverrides,
    /// Probe settings as text that [`ProbeSpec::parse_for_route`](super::probe_spec::ProbeSpec::parse_for_route) accepts.
    #[serde(with = "text::optional")]
    pub probe: Option<Arc<str>>,
}

/// Routes, Gateways and Services that serve a host name in one cluster. All lists are sorted and have no duplicates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostOrigin {
    pub routes: Vec<RouteKey>,
    /// Gateways whose addresses are published for the host name; empty for Ingresses and Services.
    pub gateways: Vec<GatewayKey>,
    /// Backend Services of the routes. The load that they report also counts as the load of the host name.
    pub services: Vec<ServiceKey>,
    /// True if traffic for the host name passes a gateway, so that even clients inside the cluster get external addresses.
    /// False if a Service declares the host name itself: those clients then get the Service's clusterIP or pods.
    pub is_behind_gateway: bool,
    /// Reason why this cluster cannot take traffic for the host name; `None` if it can.
    pub unready: Option<Reason>,
}

impl Route {
    /// True if all backends of the route have the weight 0, see [`RouteRule::is_switched_off`].
    pub fn is_switched_off(&self) -> bool {
        self.rules.iter().any(|rule| rule.is_switched_off)
    }
}

impl GatewayAddresses {
    pub fn is_empty(&self) -> bool {
        self.ips.is_empty() && self.hostnames.is_empty()
    }
}

impl RouteKind {
    /// Returns the name of the kind in Kubernetes.
    pub fn name(self) -> &'static str {
        match self {
            RouteKind::Http => "HTTPRoute",
            RouteKind::Grpc => "GRPCRoute",
            RouteKind::Tls => "TLSRoute",
            RouteKind::Ingress => "Ingress",
            RouteKind::Service => "Service",
        }
    }
}

impl GatewayKind {
    /// Returns the name of the kind in Kubernetes.
    pub fn name(self) -> &'static str {
        match self {
            GatewayKind::Gateway => "Gateway",
            GatewayKind::ListenerSet => "ListenerSet",
        }
    }
}

/// Writes `KIND NAMESPACE/NAME`.
impl fmt::Display for RouteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind.name(), self.namespace, self.name)
    }
}

/// Writes `KIND NAMESPACE/NAME`.
impl fmt::Display for GatewayKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind.name(), self.namespace, self.name)
    }
}

/// Writes the cause of a condition that is not true.
impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Condition::True => f.write_str("true"),
            Condition::False(reason) => write!(f, "reason: {reason}"),
            Condition::Missing => f.write_str("no controller has reported a status"),
        }
    }
}
