//! Objects that claim host names or receive their traffic, reduced to the fields that answers need.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::probe_spec::ProbeSpec;
use super::{AnnotationOverrides, HTTPS_PORT, HostName, Label, Reason, ServiceKey, text};

pub const HTTP_PORT: NonZeroU16 = NonZeroU16::new(80).expect("the port is not 0");

/// Object that claims host names: a route of the Gateway API, an Ingress, or a Service with a host name annotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    pub key: RouteKey,
    /// Creation time of the Kubernetes object in UTC, as a number with the digits `yyyymmddhhmmss`.
    pub created_at: u64,
    /// Host names with their backends. An Ingress has one rule for each host name.
    pub rules: Vec<RouteRule>,
    /// Gateways and ListenerSets in `spec.parentRefs`; empty for an Ingress or Service.
    pub parents: Vec<RouteParent>,
    /// Addresses in the status of an Ingress; empty for other kinds.
    pub addresses: GatewayAddresses,
    /// Class of an Ingress; `None` if it names none, and for other kinds.
    #[serde(with = "text::optional")]
    pub class: Option<Arc<str>>,
    /// Ports on which the controller of an Ingress is expected to listen; empty for other kinds.
    pub ports: Vec<(NonZeroU16, ListenerProtocol)>,
    pub annotations: Box<RouteAnnotations>,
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
    /// Backend Services that receive traffic. For host names from a Service's annotation, this is that Service.
    pub backends: Vec<RouteBackend>,
    /// True if a backend of another kind receives traffic, such as a ServiceImport. Signpost cannot see its endpoints.
    pub has_unknown_backend: bool,
    /// Division of the requests among the backends. `None` for most routes, which send all requests to one backend, and
    /// for Ingresses and Services.
    pub split: Option<Box<RequestSplit>>,
    /// True if the route has backends, but all of them have the weight 0. Its gateway then forwards nothing.
    pub is_switched_off: bool,
    /// True if `spec.tls` of an Ingress covers the host name.
    pub tls: bool,
}

/// Matches and weights by which a route of the Gateway API divides its requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RequestSplit {
    pub branches: Vec<RouteBranch>,
    /// True if the route has a backend with the weight 0, and no mirror that could explain an unresolved reference instead.
    pub has_idle_backend: bool,
    /// Shortest path or gRPC service that a probe can request; `None` if there is none, or if the route matches all requests.
    #[serde(with = "text::optional")]
    pub probe_target: Option<Arc<str>>,
}

/// Entry of a route's `spec.rules`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteBranch {
    /// Hashes of its `matches`. Signpost only needs to know which matches are equal.
    pub matches: Vec<u32>,
    /// Weights above 0, each with its position in [`RouteRule::backends`]; `None`: a backend of another kind.
    pub weights: Vec<(Option<usize>, u32)>,
}

impl RouteBranch {
    /// Hash of the match that all requests meet.
    pub const MATCH_ALL: u32 = 0;
    /// Bit that is set in the hash of a match with headers or query parameters, which most clients do not send.
    pub const OPT_IN: u32 = 1 << 31;
}

/// Service to which a route forwards requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteBackend {
    pub service: ServiceKey,
    /// Port of the Service; `None`: any port.
    pub port: Option<BackendPort>,
}

/// Reference to a TCP port of a Service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BackendPort {
    Number(NonZeroU16),
    Name(Label),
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
    /// `spec.gatewayClassName`; `None` for a ListenerSet.
    #[serde(with = "text::optional")]
    pub class: Option<Arc<str>>,
    /// Listeners with the protocols HTTP, HTTPS and TLS. Others have no host names.
    pub listeners: Vec<GatewayListener>,
    /// Namespaces whose ListenerSets can attach to this Gateway, from `spec.allowedListeners`.
    pub listener_namespaces: NamespaceSelector,
    /// `status.addresses`; empty for a ListenerSet.
    pub addresses: GatewayAddresses,
    /// Services that `spec.addresses` names, as in `ingress.infra.svc.cluster.local`.
    pub services: Vec<ServiceKey>,
    /// True if `spec.addresses` has an IP address, which may reach the gateway without a load balancer.
    pub has_fixed_address: bool,
    pub accepted: Condition,
    pub programmed: Condition,
    /// Settings from the Gateway's annotations. They are the defaults for the routes that attach to it.
    pub annotations: Box<RouteAnnotations>,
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
    /// Namespaces whose routes can attach to this listener.
    pub route_namespaces: NamespaceSelector,
    /// Condition `Programmed` in `status.listeners`. Controllers need not report it.
    pub programmed: Condition,
}

/// Namespace with its labels, by which listeners select routes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    pub name: Label,
    pub labels: BTreeMap<String, String>,
}

/// Label selector for namespaces. A namespace must meet all requirements, so the default selects all namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NamespaceSelector(pub Vec<LabelRequirement>);

/// Term of a label selector, with the operator `In`, `NotIn`, `Exists` or `DoesNotExist`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LabelRequirement {
    pub key: String,
    /// Values of which the label must have one; `None`: the label only has to exist.
    pub values: Option<Vec<String>>,
    /// True for the operators `NotIn` and `DoesNotExist`.
    pub is_negated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ListenerProtocol {
    Http,
    Https,
    Tls,
}

/// Addresses at which a Gateway or an ingress controller receives traffic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayAddresses {
    pub ips: Vec<IpAddr>,
    /// Names of load balancers, as in [`Service::hostnames`](super::Service::hostnames).
    #[serde(with = "text::list")]
    pub hostnames: Vec<Arc<str>>,
    /// True if the load balancer is [internal](super::Service::is_internal); `None`: the object does not say.
    pub is_internal: Option<bool>,
}

/// Settings in the annotations of a route or Gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RouteAnnotations {
    pub overrides: AnnotationOverrides,
    /// Probe settings as text that [`ProbeSpec::parse_for_route`](super::probe_spec::ProbeSpec::parse_for_route) accepts.
    #[serde(with = "text::optional")]
    pub probe: Option<Arc<str>>,
    /// Addresses to publish instead of those in the status; usually empty.
    pub target: GatewayAddresses,
    /// True if `signpost.dev/exclude` excludes all host names of the object.
    pub is_excluded: bool,
    /// Host names and wildcards that `signpost.dev/exclude` lists.
    pub excluded_hosts: Vec<HostName>,
}

/// Routes, Gateways and Services behind one backend of a host name. All lists are sorted and have no duplicates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostOrigin {
    pub routes: Vec<RouteKey>,
    /// Gateways whose addresses are published for the host name; empty for Ingresses and Services.
    pub gateways: Vec<GatewayKey>,
    /// Backend Services of the host name in this cluster. The load that they report also counts as the load of the host name.
    pub services: Vec<ServiceKey>,
    /// True if traffic for the host name passes a gateway, so that even clients inside the cluster get external addresses.
    /// False if a Service declares the host name itself: those clients then get the Service's clusterIP or pods.
    pub is_behind_gateway: bool,
    /// Reason why this backend is not ready; `None` if it is.
    pub unready: Option<Reason>,
    /// Reason why this backend serves only a part of what another cluster serves.
    pub incomplete: Option<Reason>,
    /// True unless the application or its gateway is known to have no ready endpoint. If no backend of the host name is
    /// ready, answers prefer those with endpoints.
    pub has_endpoints: bool,
    /// True if the backend has endpoints, but the status of a route or Gateway reports a fault.
    pub has_false_condition: bool,
    /// True if the backend has endpoints, but a port or the rule for most requests does not work.
    pub has_failing_part: bool,
    /// Ports 80 and 443, as far as the load balancer of a Service with a host name has them. Probes prefer them to the first
    /// port, which on a gateway is often for health checks.
    pub web_ports: Vec<NonZeroU16>,
    /// Probe of the zone, if the Service is behind a gateway. It applies to each web port, unless the Service has its own.
    pub web_probe: Option<Arc<ProbeSpec>>,
}

impl RouteRule {
    pub fn probe_target(&self) -> Option<&Arc<str>> {
        self.split.as_ref()?.probe_target.as_ref()
    }

    /// Reports whether the rule leads to an application. Redirects and the routes of ACME solvers do not.
    pub fn has_backends(&self) -> bool {
        !self.backends.is_empty() || self.has_unknown_backend || self.is_switched_off
    }
}

impl RouteAnnotations {
    /// Reports whether `signpost.dev/exclude` keeps the object from publishing `host`.
    pub fn excludes(&self, host: &HostName) -> bool {
        self.is_excluded || self.excluded_hosts.iter().any(|excluded| excluded.covers(host))
    }
}

impl NamespaceSelector {
    /// Label that Kubernetes gives each namespace, with its name as the value.
    const NAME_LABEL: &str = "kubernetes.io/metadata.name";

    /// Returns the selector for exactly these namespaces.
    pub fn only(names: &[&Label]) -> NamespaceSelector {
        let key = Self::NAME_LABEL.to_owned();
        let values = Some(names.iter().map(ToString::to_string).collect());
        NamespaceSelector(vec![LabelRequirement { key, values, is_negated: false }])
    }

    /// Reports whether the selector may match the namespace `name`. If the Namespace object is unknown, only requirements
    /// on its name can exclude it.
    pub fn may_match(&self, name: &Label, namespace: Option<&Namespace>) -> bool {
        self.0.iter().all(|requirement| {
            if requirement.key == Self::NAME_LABEL {
                return requirement.is_met_by(Some(name.as_str()));
            }
            let Some(namespace) = namespace else { return true };
            requirement.is_met_by(namespace.labels.get(&requirement.key).map(String::as_str))
        })
    }
}

impl LabelRequirement {
    /// Reports whether a label with this `value` meets the requirement. `None`: the label does not exist.
    fn is_met_by(&self, value: Option<&str>) -> bool {
        let is_match = match (value, &self.values) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(value), Some(values)) => values.iter().any(|listed| listed == value),
        };
        is_match != self.is_negated
    }
}

impl ListenerProtocol {
    /// Returns the port that clients use if a URL names none.
    pub fn default_port(self) -> NonZeroU16 {
        if self == ListenerProtocol::Http { HTTP_PORT } else { HTTPS_PORT }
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

impl fmt::Display for BackendPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackendPort::Number(number) => number.fmt(f),
            BackendPort::Name(name) => name.fmt(f),
        }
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
