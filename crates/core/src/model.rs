//! Types that all modules share. Their constructors check the values, so that later code can rely on them.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::ops::{Add, Sub};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::binding::{Alpn, HTTPS_PORT, HTTPS_SCHEME, ServiceBinding};
pub use self::cookie_secrets::{CookieSecret, CookieSecrets};
pub use self::health::Health;
pub use self::host_name::{FederatedKey, FederatedKeyError, HostName, HostNameError};
pub use self::label::{
    ALLOCATION_OVERHEAD, Label, LabelError, ServiceKey, ServiceKeyError, are_labels, is_host_name, is_label,
};
pub use self::load::{Autoscaler, AutoscalerAnnotation, Load, LoadReport, Utilization, UtilizationError};
pub use self::note::{Category, Note, Reason};
pub use self::objects::{
    AnnotationOverrides, Endpoint, EndpointSlice, MinReady, Readiness, ReportedReadiness, Service, ServiceExport,
    ServiceImport,
};
use self::probe_spec::ProbeSpec;
pub use self::routes::{
    BackendPort, Condition, Gateway, GatewayAddresses, GatewayKey, GatewayKind, GatewayListener, HTTP_PORT, HostOrigin,
    LabelRequirement, ListenerProtocol, Namespace, NamespaceSelector, RequestSplit, Route, RouteAnnotations,
    RouteBackend, RouteBranch, RouteKey, RouteKind, RouteParent, RouteRule,
};

mod binding;
mod cookie_secrets;
pub mod directive;
pub mod health;
mod host_name;
mod label;
pub mod latency;
mod load;
mod note;
mod objects;
pub mod probe_spec;
mod routes;
pub mod text;

/// Monotonic time since the start of the process. Most modules receive it as an argument and read no clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Moment(pub Duration);

impl Add<Duration> for Moment {
    type Output = Moment;
    fn add(self, rhs: Duration) -> Moment {
        Moment(self.0.saturating_add(rhs))
    }
}

impl Sub for Moment {
    type Output = Duration;
    fn sub(self, rhs: Moment) -> Duration {
        self.0.saturating_sub(rhs.0)
    }
}

/// Member cluster, identified by its position in `Config::clusters`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u16);

impl ClusterId {
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// Parses a duration of whole numbers with units, such as `500ms`, `10s`, `5m`, `1d` or `1h30m`.
pub fn parse_duration(mut text: &str) -> Option<Duration> {
    const UNITS: [(&str, u64); 5] = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let mut milliseconds: u64 = 0;
    loop {
        let unit_start = text.find(|character: char| !character.is_ascii_digit())?;
        let (digits, rest) = text.split_at(unit_start);
        let (rest, factor) = UNITS.iter().find_map(|(unit, factor)| Some((rest.strip_prefix(unit)?, factor)))?;
        let number: u64 = digits.parse().ok()?;
        milliseconds = milliseconds.checked_add(number.checked_mul(*factor)?)?;
        if rest.is_empty() {
            return Some(Duration::from_millis(milliseconds));
        }
        text = rest;
    }
}

/// Parses a whole number of seconds, without a unit or as a duration such as `5m`.
pub fn parse_seconds(text: &str) -> Option<u64> {
    if let Ok(seconds) = text.parse() {
        return Some(seconds);
    }
    let time = parse_duration(text)?;
    (time.subsec_nanos() == 0).then_some(time.as_secs())
}

/// Returns a number with its noun, such as `1 service` or `2 services`. The plural of `noun` must end in `s` or `es`.
pub fn count_of(count: impl TryInto<u64>, noun: &str) -> String {
    match count.try_into().unwrap_or(u64::MAX) {
        1 => format!("1 {noun}"),
        count if noun.ends_with('s') => format!("{count} {noun}es"),
        count => format!("{count} {noun}s"),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// Protocols in the order of their discriminants, so that `ALL[protocol as usize]` is `protocol`.
    pub const ALL: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

    /// Returns the protocol label of SRV names with its underscore (RFC 2782).
    pub fn label(self) -> &'static str {
        match self {
            Protocol::Tcp => "_tcp",
            Protocol::Udp => "_udp",
            Protocol::Sctp => "_sctp",
        }
    }

    /// Parses a lower-case protocol label of an SRV name.
    pub fn from_label(label: &[u8]) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|protocol| protocol.label().as_bytes() == label)
    }
}

/// Maximum number of ports of a Service or an EndpointSlice. The Kubernetes API reference names it as the limit for
/// EndpointSlices, although the API server accepts more. An answer has at most 100 SRV records by default, so more
/// ports of one cluster would displace those of the others.
pub const MAX_PORTS: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Port {
    /// Name of the port; `None` is possible only if it is the Service's only port.
    pub name: Option<Label>,
    pub protocol: Protocol,
    pub number: NonZeroU16,
}

/// Reachability of a Service from other clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Exposure {
    /// `ClusterIP` and `NodePort`: reachable only inside its own cluster.
    ClusterOnly,
    /// `LoadBalancer`: reachable at the addresses in `status.loadBalancer.ingress[]`, which can still be empty.
    /// A Service of another type also has this exposure if `signpost.dev/address` names its load balancer.
    LoadBalancer,
}

/// Address of a Service inside its own cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ClusterAddress {
    /// `spec.clusterIPs`; empty until the API server assigns them.
    Virtual(Vec<IpAddr>),
    /// `clusterIP: None`: clients connect to the addresses of the ready pods.
    Headless,
}

/// Ready endpoint of a headless Service. It has a DNS name of its own: `HOSTNAME.CLUSTER.SERVICE.NAMESPACE.ZONE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    /// First label of the pod's DNS name: the endpoint's `hostname`, or else its address with dashes (`10-0-0-1`).
    pub hostname: Label,
    pub addresses: Vec<IpAddr>,
    /// Ports of this pod. The list is shared, because most pods of a Service have the same ports.
    pub ports: Arc<[Port]>,
}

/// Contribution of one cluster to a federated service: its Service object, joined with its EndpointSlices. For a host
/// name, a cluster has one backend for each gateway that its routes use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterBackend {
    pub cluster: ClusterId,
    pub exposure: Exposure,
    pub cluster_address: ClusterAddress,
    /// IP addresses of the load balancer, in the order of `status.loadBalancer.ingress`.
    pub ingress: Vec<IpAddr>,
    /// Names of load balancers that have no IP address in the Service object. DNS lookups add their addresses
    /// to `ingress`.
    pub hostnames: Vec<Arc<str>>,
    /// True if the load balancer is only for clients inside clusters, see [`Service::is_internal`].
    pub is_internal: bool,
    /// Upper limit in seconds for the TTL of answers, from the DNS lookups of `hostnames`. `None` if none was resolved.
    pub max_ttl: Option<u32>,
    pub ports: Vec<Port>,
    /// True if the backend can take traffic. Normally, this requires an endpoint with the conditions `ready` and
    /// `serving`.
    pub ready: bool,
    /// True if the backend is not ready, but Kubernetes publishes its pods because of `publishNotReadyAddresses`. SRV answers
    /// then list it last, so that members of a quorum can find each other while they start.
    pub is_starting: bool,
    /// True if the backend has fewer ready pods than its annotation `signpost.dev/min-ready` requires, or is
    /// [incomplete](HostOrigin::incomplete).
    pub is_below_minimum: bool,
    /// Ports without a ready endpoint, if the backend is ready because of its other ports.
    pub unready_ports: Vec<Port>,
    /// Ready endpoints of a headless backend, ordered by hostname; empty for other backends.
    pub pods: Vec<Pod>,
    /// True if the configuration exports the backend to the zones with Signpost's own naming (`schema: federation`).
    pub exported: bool,
    /// Creation time of its ServiceExport, as in [`ServiceExport::created_at`]; `None`: it has no ServiceExport.
    pub export_created_at: Option<u64>,
    /// True if the Service has `sessionAffinity: ClientIP`, see [`Service::sticky`].
    pub sticky: bool,
    pub overrides: AnnotationOverrides,
    /// True if the annotation `signpost.dev/autoscaler` of the Service names an autoscaler.
    pub names_autoscaler: bool,
    /// Share of the answers that a gradual drain of this service has moved away, in 255ths.
    pub drain_share: u8,
    /// Settings for probes of the external addresses; `None`: the defaults.
    pub probe: Option<Arc<ProbeSpec>>,
    /// Application protocols of the ports, for HTTPS and SVCB records; [sorted and merged](ServiceBinding::normalize).
    pub bindings: Vec<ServiceBinding>,
    /// Routes, Gateways and Services that serve the host name, if this backend is for a route's host name; else `None`.
    pub origin: Option<Box<HostOrigin>>,
}

impl ClusterBackend {
    /// Returns an exported backend that has no addresses, ports or endpoints yet.
    pub fn empty(cluster: ClusterId) -> ClusterBackend {
        ClusterBackend {
            cluster,
            exposure: Exposure::ClusterOnly,
            cluster_address: ClusterAddress::Headless,
            ingress: Vec::new(),
            hostnames: Vec::new(),
            is_internal: false,
            max_ttl: None,
            ports: Vec::new(),
            ready: false,
            is_starting: false,
            is_below_minimum: false,
            unready_ports: Vec::new(),
            pods: Vec::new(),
            exported: true,
            export_created_at: None,
            sticky: false,
            overrides: AnnotationOverrides::default(),
            names_autoscaler: false,
            drain_share: 0,
            probe: None,
            bindings: Vec::new(),
            origin: None,
        }
    }

    /// Reports whether this backend serves a route's host name through a gateway, which even clients inside the cluster
    /// must use.
    pub fn is_behind_gateway(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.is_behind_gateway)
    }

    pub fn tcp_ports(&self) -> impl Iterator<Item = NonZeroU16> {
        self.ports.iter().filter(|port| port.protocol == Protocol::Tcp).map(|port| port.number)
    }

    /// Returns those of the TCP ports 80 and 443 that the backend has.
    pub fn web_ports(&self) -> Vec<NonZeroU16> {
        sorted_unique(self.tcp_ports().filter(|port| [HTTP_PORT, HTTPS_PORT].contains(port)))
    }

    /// Returns how well the backend can take traffic, judged by its Kubernetes objects.
    pub fn grade(&self) -> Grade {
        match &self.origin {
            _ if self.ready => Grade::Ready,
            Some(origin) if origin.has_endpoints => Grade::Doubtful,
            Some(_) | None => Grade::WithoutEndpoints,
        }
    }

    /// Describes why the backend [is below its minimum](ClusterBackend::is_below_minimum), if it is.
    pub fn shortfall(&self) -> Option<String> {
        if !self.is_below_minimum {
            return None;
        }
        match self.origin.as_ref().and_then(|origin| origin.incomplete.as_ref()) {
            Some(reason) => Some(reason.to_string()),
            None => Some("fewer ready pods than min-ready".to_owned()),
        }
    }

    /// Reports whether the backend is exported by the configuration or by a ServiceExport, so that some zone can have it.
    pub fn is_exported_anywhere(&self) -> bool {
        self.exported || self.export_created_at.is_some()
    }

    /// Returns the Services to which the routes forward, if this backend is for a route's host name; otherwise none.
    pub fn routed_services(&self) -> &[ServiceKey] {
        self.origin.as_ref().map_or(&[], |origin| &origin.services)
    }
}

/// Ability of a backend to take traffic, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grade {
    /// The application or its gateway has no ready endpoint.
    WithoutEndpoints,
    /// There are ready endpoints, but a route or Gateway has a fault. Some requests may still succeed.
    Doubtful,
    Ready,
}

/// Services with the same namespace and name in several clusters, or routes with the same host name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FederatedService {
    pub key: FederatedKey,
    /// Backends of all clusters that have the service, ordered by cluster.
    pub backends: Vec<ClusterBackend>,
    /// ServiceImports, ordered by cluster. In zones that follow the Multi-Cluster Services DNS specification, clients
    /// inside a cluster receive the addresses of that cluster's ServiceImport.
    pub imports: Vec<(ClusterId, Arc<ServiceImport>)>,
    /// Sorted explanations why routes for this host name are ignored. A host name can have notes and no backends.
    pub notes: Vec<Note>,
    /// Profile from the name's routes; `None` unless this is a host name behind a gateway.
    pub profile: Option<NameProfile>,
}

impl FederatedService {
    /// Returns a service that has only these backends, without ServiceImports and diagnostic notes.
    pub fn new(key: impl Into<FederatedKey>, backends: Vec<ClusterBackend>) -> FederatedService {
        FederatedService { key: key.into(), backends, imports: Vec::new(), notes: Vec::new(), profile: None }
    }

    /// Reports whether a cluster exports or imports the service.
    pub fn is_exported(&self) -> bool {
        !self.imports.is_empty() || self.backends.iter().any(ClusterBackend::is_exported_anywhere)
    }
}

/// Properties that are specific to a host name and affect its answers, in an opaque encoding.
///
/// It omits the state that names share: the addresses, pods and TCP verdicts of gateways, and the drains of clusters. Names
/// with equal profiles have equal answers, whatever that state is.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct NameProfile(Vec<u8>);

impl NameProfile {
    /// Appends a property. Lists of properties must begin with their length.
    pub(crate) fn add(&mut self, property: impl Serialize) {
        self.0 = postcard::to_extend(&property, std::mem::take(&mut self.0)).expect("all properties can be encoded");
    }
}

/// Perspective of a client, which determines the addresses in its answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum View {
    /// The client is outside all clusters.
    External,
    /// The client is inside this cluster.
    Internal(ClusterId),
}

/// Rule by which a listener decides whether a query comes from inside a cluster or from outside (the query's view).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ViewRule {
    Fixed(View),
    /// Selects by the client's address: internal to the cluster whose client CIDRs contain it, otherwise external.
    BySource,
    /// Selects the cluster that the client's certificate names. The transport replaces this rule by the fixed view of that
    /// cluster. If it finds none, the view is external.
    ByCertificate,
}

impl ViewRule {
    /// Reports whether the rule treats every client as inside a cluster. False for `BySource`, which admits external ones.
    pub fn is_internal(self) -> bool {
        match self {
            ViewRule::Fixed(View::Internal(_)) | ViewRule::ByCertificate => true,
            ViewRule::Fixed(View::External) | ViewRule::BySource => false,
        }
    }
}

/// Rules by which one listener determines the view (inside or outside a cluster) and the location of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ListenerPolicy {
    pub view: ViewRule,
    /// True if the client subnet of a query (RFC 7871) determines the client's location in the external view.
    pub client_subnet: bool,
}

impl From<ViewRule> for ListenerPolicy {
    /// Returns the default policy of a listener. It locates clients by their EDNS client subnet, unless the listener serves
    /// only clients inside a cluster. A forged subnet is harmless: it only changes the order of addresses that all external
    /// clients may see.
    fn from(view: ViewRule) -> ListenerPolicy {
        ListenerPolicy { view, client_subnet: !view.is_internal() }
    }
}

/// Name of a cloud region, or of another area that the operator calls a region.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Region(#[serde(with = "text")] pub Arc<str>);

/// Name of a failure domain within a region. Kubernetes calls it a zone, but here a zone is a DNS zone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AvailabilityZone(#[serde(with = "text")] pub Arc<str>);

/// Region and availability zones of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterPlace {
    pub region: Option<Region>,
    pub availability_zones: Vec<AvailabilityZone>,
}

/// Name of a network. The pods of all clusters in one network reach each other without address translation.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Network(pub Arc<str>);

/// Returns the items sorted and without duplicates.
pub fn sorted_unique<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort_unstable();
    items.dedup();
    items
}

/// Keeps only the preferred items, unless there are none.
pub(crate) fn prefer<T>(items: &mut Vec<T>, is_preferred: impl Fn(&T) -> bool) {
    if items.iter().any(&is_preferred) {
        items.retain(is_preferred);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_whole_number_with_a_unit() {
        let seconds = |n| Some(Duration::from_secs(n));
        let cases = [("500ms", Some(Duration::from_millis(500))), ("10s", seconds(10)), ("5m", seconds(300))];
        let long = [("1h", seconds(3600)), ("2d", seconds(172_800)), ("0s", seconds(0)), ("1h30m5s", seconds(5405))];
        for (text, expected) in cases.into_iter().chain(long) {
            assert_eq!(parse_duration(text), expected, "{text}");
        }
        for bad in ["", "10", "s", "-1s", "+1s", "1.5s", "1 s", "1S", "99999999999999999999s", "9999999999999999999h"] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
        assert_eq!(["1h30", "1hm", "1h 30m"].map(parse_duration), [None; 3]);
        assert_eq!(["30", "30s", "1m", "1500ms"].map(parse_seconds), [Some(30), Some(30), Some(60), None]);
    }
}
