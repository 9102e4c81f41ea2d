//! Types that all modules share. Their constructors check the values, so that later code can rely on them.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::ops::{Add, Sub};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

mod cookie_secrets;
pub mod directive;
mod obstacle;
pub mod probe_spec;
pub mod text;
pub mod votes;

pub use cookie_secrets::{CookieSecret, CookieSecrets};
pub use obstacle::Obstacle;
use probe_spec::ProbeSpec;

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

/// Lower-case LDH label of 1 to 63 octets (RFC 9499). Kubernetes calls it an RFC 1123 label.
#[derive(Clone)]
pub struct Label(LabelRepr);

/// Approximate number of bytes that an `Arc<str>` allocates in addition to its text.
pub const ALLOCATION_OVERHEAD: usize = 32;

/// Storage of a [`Label`]. A list of a million Services has millions of labels, so short ones need no allocation.
#[derive(Clone)]
enum LabelRepr {
    Short { length: u8, octets: [u8; Label::SHORT] },
    Long(Arc<str>),
}

/// Error for a text that is not a [`Label`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a DNS label (1 to 63 lower-case letters, digits and inner hyphens)")]
pub struct LabelError {
    pub text: String,
}

impl Label {
    pub fn parse(text: &str) -> Result<Label, LabelError> {
        if !is_label(text.as_bytes()) {
            // Limits the log line that a hostile object can cause; 80 characters show the mistake in any label.
            return Err(LabelError { text: text.chars().take(80).collect() });
        }
        Ok(Label::from_valid(text.as_bytes()))
    }

    /// Makes a label from octets that are known to be valid. Only debug builds check them.
    pub fn from_valid(label: &[u8]) -> Label {
        debug_assert!(is_label(label));
        if label.len() > Label::SHORT {
            return Label(LabelRepr::Long(std::str::from_utf8(label).expect("a label is ASCII").into()));
        }
        let mut octets = [0; Label::SHORT];
        octets[..label.len()].copy_from_slice(label);
        Label(LabelRepr::Short { length: label.len() as u8, octets })
    }

    /// Longest label that is stored without an allocation, in octets.
    const SHORT: usize = 22;

    /// Returns the approximate size of the label's allocation in bytes. A short label has none.
    pub fn allocated_size(&self) -> usize {
        match &self.0 {
            LabelRepr::Short { .. } => 0,
            LabelRepr::Long(text) => text.len() + ALLOCATION_OVERHEAD,
        }
    }

    pub fn as_str(&self) -> &str {
        match &self.0 {
            LabelRepr::Short { .. } => std::str::from_utf8(self.as_bytes()).expect("a label is ASCII"),
            LabelRepr::Long(text) => text,
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            LabelRepr::Short { length, octets } => &octets[..usize::from(*length)],
            LabelRepr::Long(text) => text.as_bytes(),
        }
    }
}

impl PartialEq for Label {
    fn eq(&self, other: &Label) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Label {}

impl PartialOrd for Label {
    fn partial_cmp(&self, other: &Label) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Label {
    fn cmp(&self, other: &Label) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl Hash for Label {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Label").field(&self.as_str()).finish()
    }
}

/// Reports whether `octets` are a valid [`Label`].
pub fn is_label(octets: &[u8]) -> bool {
    let inner = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
    let edges = octets.first() != Some(&b'-') && octets.last() != Some(&b'-');
    (1..=63).contains(&octets.len()) && edges && octets.iter().all(inner)
}

/// Reports whether `text` consists of valid labels, separated by dots.
pub fn are_labels(text: &str) -> bool {
    text.split('.').all(|label| is_label(label.as_bytes()))
}

/// Reports whether `text` is a host name without the final dot. Its last label is not a number (RFC 1123
/// section 2.1), and it has at most 253 octets (RFC 1035 section 2.3.4).
pub fn is_host_name(text: &str) -> bool {
    const MAX_LENGTH: usize = 253;
    let ends_in_number = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    text.len() <= MAX_LENGTH && !ends_in_number && are_labels(text)
}

/// Parses a duration such as `500ms`, `10s`, `5m`, `1h` or `1d`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let number: u64 = digits.parse().ok()?;
    match unit {
        "ms" => Some(Duration::from_millis(number)),
        "s" => Some(Duration::from_secs(number)),
        "m" => number.checked_mul(60).map(Duration::from_secs),
        "h" => number.checked_mul(3600).map(Duration::from_secs),
        "d" => number.checked_mul(24 * 3600).map(Duration::from_secs),
        _ => None,
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Label {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Label {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Label, D::Error> {
        let text = <std::borrow::Cow<'_, str>>::deserialize(deserializer)?;
        Label::parse(&text).map_err(de::Error::custom)
    }
}

/// Namespace and name of a federated service. Services with the same key in several clusters are one service
/// ("namespace sameness").
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceKey {
    pub namespace: Label,
    pub name: Label,
}

/// Error for a text that is not a [`ServiceKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not NAMESPACE/SERVICE")]
pub struct ServiceKeyError;

impl FromStr for ServiceKey {
    type Err = ServiceKeyError;

    fn from_str(text: &str) -> Result<ServiceKey, ServiceKeyError> {
        let label = |text| Label::parse(text).map_err(|_| ServiceKeyError);
        let (namespace, name) = text.split_once('/').ok_or(ServiceKeyError)?;
        Ok(ServiceKey { namespace: label(namespace)?, name: label(name)? })
    }
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Serialize for ServiceKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ServiceKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ServiceKey, D::Error> {
        let text = <std::borrow::Cow<'_, str>>::deserialize(deserializer)?;
        text.parse().map_err(|error| de::Error::custom(format_args!("{text:?} {error}")))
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

/// Used part of a capacity in ten-thousandths, from 0 to 10,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(from = "u16", into = "u16")]
pub struct Load(u16);

/// Error for a text or number that is not a [`Load`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("load is not a number from 0 to 1")]
pub struct LoadError;

impl Load {
    pub const FULL: Load = Load(10_000);

    /// Makes a load from the used fraction of a capacity, from 0 to 1.
    pub fn new(fraction: f64) -> Result<Load, LoadError> {
        // The range does not contain NaN.
        if (0.0..=1.0).contains(&fraction) { Ok(Load((fraction * 10_000.0).round() as u16)) } else { Err(LoadError) }
    }

    pub fn parse(text: &str) -> Result<Load, LoadError> {
        text.trim().parse().map_err(|_| LoadError).and_then(Load::new)
    }

    /// Returns the used fraction of the capacity, from 0 to 1.
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / 10_000.0
    }

    /// Returns the used part of the capacity in ten-thousandths, from 0 to 10,000.
    pub fn ten_thousandths(self) -> u16 {
        self.0
    }

    /// Makes a load from ten-thousandths. Values above 10,000 count as 10,000.
    pub fn from_ten_thousandths(ten_thousandths: u16) -> Load {
        Load(ten_thousandths.min(Load::FULL.0))
    }
}

impl From<u16> for Load {
    fn from(ten_thousandths: u16) -> Load {
        Load::from_ten_thousandths(ten_thousandths)
    }
}

impl From<Load> for u16 {
    fn from(load: Load) -> u16 {
        load.ten_thousandths()
    }
}

/// ServiceExport of one cluster (MCS API). It exports the Service with the same namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceExport {
    pub key: ServiceKey,
    /// Creation time in UTC as a number with the digits `yyyymmddhhmmss`.
    #[serde(rename = "since")]
    pub created_at: u64,
}

impl ServiceExport {
    /// Creation time of an object that does not state one. It sorts last, because the oldest export wins conflicts.
    pub const UNKNOWN_CREATION: u64 = u64::MAX;
}

/// ServiceImport of one cluster (MCS API), reduced to the fields that answers need. Its addresses lead clients
/// inside the cluster to a service of the whole cluster set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceImport {
    pub key: ServiceKey,
    /// `spec.ips`; empty for a headless service.
    pub addresses: Vec<IpAddr>,
    pub ports: Vec<Port>,
}

/// Load of one service or of a whole cluster, as a ServiceLoad or ClusterLoad publishes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadReport {
    /// Service with this load; `None`: the whole cluster.
    pub service: Option<ServiceKey>,
    /// Published load; `None`: the object's value is invalid.
    pub load: Option<Load>,
    /// Time for which the load is valid, counted from the first receipt of this report.
    pub valid_for: Duration,
    /// Hash of the published values. Two reports with the same hash are one report that was received twice.
    pub fingerprint: u64,
}

/// Settings for one backend in the annotations of its Service object.
///
/// Several clusters can have the Service, and each of them writes its own annotations. An annotation can therefore
/// reduce the cluster's share of the answers and their TTL, but never raise them above the configured values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AnnotationOverrides {
    /// Percentage of the cluster's weight, at most [`MAX_WEIGHT`](AnnotationOverrides::MAX_WEIGHT); 0 drains the
    /// backend.
    pub weight: Option<u16>,
    /// TTL of the answers in seconds, if it is lower than that of the zone.
    pub ttl: Option<u32>,
    pub load: Option<Load>,
}

impl AnnotationOverrides {
    /// Highest percentage of the cluster's weight, and the default.
    pub const MAX_WEIGHT: u16 = 100;

    /// Returns the backend's weight, given the weight of its cluster. It is 0 only if one of both is 0, because
    /// this means that the backend is drained.
    pub fn backend_weight(&self, cluster_weight: u16) -> u16 {
        let percentage = u32::from(self.weight.unwrap_or(Self::MAX_WEIGHT).min(Self::MAX_WEIGHT));
        (u32::from(cluster_weight) * percentage).div_ceil(u32::from(Self::MAX_WEIGHT)) as u16
    }
}

/// Service object of one cluster, reduced to the fields that answers need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    pub key: ServiceKey,
    pub exposure: Exposure,
    pub cluster_address: ClusterAddress,
    /// `status.loadBalancer.ingress[].ip` in the object's order, or the addresses of the annotation that
    /// replaces them.
    pub ingress: Vec<IpAddr>,
    /// `status.loadBalancer.ingress[].hostname` of the entries without an IP address: lower case, no final dot.
    #[serde(with = "text::list")]
    pub hostnames: Vec<Arc<str>>,
    pub ports: Vec<Port>,
    /// True if the Service has a selector. A controller then creates its EndpointSlices.
    pub has_selector: bool,
    /// True if the configuration exports the Service. If false, a ServiceExport can still export it.
    pub exported: bool,
    /// True for `sessionAffinity: ClientIP`: a client should stay with the backend that it received first.
    pub sticky: bool,
    /// True if all load balancer entries have `ipMode: Proxy`. Clients inside the cluster then also connect
    /// through the load balancer.
    #[serde(rename = "proxied")]
    pub ip_mode_proxy: bool,
    #[serde(rename = "wishes")]
    pub overrides: AnnotationOverrides,
    /// Settings for probes of the external addresses; `None`: the defaults. Snapshots store them as text,
    /// because parsing needs the ports.
    #[serde(skip)]
    pub probe: Option<Arc<ProbeSpec>>,
}

/// EndpointSlice object of one cluster, reduced to the fields that answers need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndpointSlice {
    pub namespace: Label,
    /// Name of the object, a DNS subdomain name.
    #[serde(with = "text")]
    pub name: Arc<str>,
    /// Value of the label `kubernetes.io/service-name`.
    pub service: Label,
    pub endpoints: Vec<Endpoint>,
    pub ports: Vec<Port>,
}

/// Endpoint of an EndpointSlice. Each condition's comment states the meaning of `null`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    pub addresses: Vec<IpAddr>,
    pub hostname: Option<Label>,
    /// `conditions.ready`; `null` means true.
    pub ready: bool,
    /// `conditions.serving`; `null` means the value of `ready`.
    pub serving: bool,
}

/// Ready endpoint of a headless Service. It has a DNS name of its own: `HOSTNAME.CLUSTER.SERVICE.NAMESPACE.ZONE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    /// Hostname of the endpoint, or its address with dashes.
    pub hostname: Label,
    pub addresses: Vec<IpAddr>,
    /// Ports, which most pods of a Service share.
    pub ports: Arc<[Port]>,
}

/// Contribution of one cluster to a federated service: its Service object, joined with its EndpointSlices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterBackend {
    pub cluster: ClusterId,
    pub exposure: Exposure,
    pub cluster_address: ClusterAddress,
    /// Addresses of the load balancer in the object's order.
    pub ingress: Vec<IpAddr>,
    /// Names of load balancers that have no IP address in the Service object. DNS lookups add their addresses
    /// to `ingress`.
    pub hostnames: Vec<Arc<str>>,
    /// Limit for the TTL of answers in seconds; `None`: `ingress` has no address from a DNS lookup.
    pub max_ttl: Option<u32>,
    pub ports: Vec<Port>,
    /// True if the backend can take traffic. Normally, this requires an endpoint that is ready and serving.
    pub ready: bool,
    /// Ports without a ready endpoint, if the backend is ready because of its other ports.
    pub unready_ports: Vec<Port>,
    /// Ready endpoints of a headless backend, ordered by hostname; empty for other backends.
    pub pods: Vec<Pod>,
    /// True if zones with the schema `federation` contain the backend.
    pub exported: bool,
    /// Creation time of its ServiceExport, as in [`ServiceExport::created_at`]; `None`: it has no ServiceExport.
    pub export_created_at: Option<u64>,
    /// See [`Service::sticky`].
    pub sticky: bool,
    /// See [`Service::ip_mode_proxy`].
    pub ip_mode_proxy: bool,
    pub overrides: AnnotationOverrides,
    /// See [`Service::probe`].
    pub probe: Option<Arc<ProbeSpec>>,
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
            max_ttl: None,
            ports: Vec::new(),
            ready: false,
            unready_ports: Vec::new(),
            pods: Vec::new(),
            exported: true,
            export_created_at: None,
            sticky: false,
            ip_mode_proxy: false,
            overrides: AnnotationOverrides::default(),
            probe: None,
        }
    }
}

/// Services with the same namespace and name in several clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FederatedService {
    pub key: ServiceKey,
    /// Backends of all clusters that have the service, ordered by cluster.
    pub backends: Vec<ClusterBackend>,
    /// ServiceImports, ordered by cluster. In zones with the schema `mcs`, clients inside a cluster receive the
    /// addresses of the cluster's ServiceImport.
    pub imports: Vec<(ClusterId, Arc<ServiceImport>)>,
}

/// Perspective of a client, which determines the addresses in its answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum View {
    /// The client is outside all clusters.
    External,
    /// The client is inside this cluster.
    Internal(ClusterId),
}

/// Rule by which a listener selects the view of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ViewRule {
    Fixed(View),
    /// Selects by the client's address: internal to the cluster whose client CIDRs contain it, otherwise external.
    BySource,
}

impl ViewRule {
    /// Reports whether all clients get an internal view. With `BySource`, external clients can send queries too.
    pub fn is_internal(self) -> bool {
        match self {
            ViewRule::Fixed(View::Internal(_)) => true,
            ViewRule::Fixed(View::External) | ViewRule::BySource => false,
        }
    }
}

/// Treatment of the queries that one listener receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ListenerPolicy {
    pub view: ViewRule,
    /// True if the client subnet of a query (RFC 7871) determines the client's location in the external view.
    pub client_subnet: bool,
}

impl From<ViewRule> for ListenerPolicy {
    /// Accepts client subnets except for internal views. A forged subnet can only reorder addresses that
    /// every external client may see.
    fn from(view: ViewRule) -> ListenerPolicy {
        ListenerPolicy { view, client_subnet: !view.is_internal() }
    }
}

/// Name of a cloud region, or of another area that the operator calls a region.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Region(pub Arc<str>);

/// Name of a failure domain within a region. Kubernetes calls it a zone, but here a zone is a DNS zone.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AvailabilityZone(pub Arc<str>);

/// Region and availability zones of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterPlace {
    pub region: Option<Region>,
    pub availability_zones: Vec<AvailabilityZone>,
}

/// Name of a network. The pods of all clusters in one network reach each other without address translation.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Network(pub Arc<str>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_a_whole_number_with_a_unit() {
        let seconds = |n| Some(Duration::from_secs(n));
        let cases = [("500ms", Some(Duration::from_millis(500))), ("10s", seconds(10)), ("5m", seconds(300))];
        let long = [("1h", seconds(3600)), ("2d", seconds(172_800)), ("0s", seconds(0))];
        for (text, expected) in cases.into_iter().chain(long) {
            assert_eq!(parse_duration(text), expected, "{text}");
        }
        for bad in ["", "10", "s", "-1s", "+1s", "1.5s", "1 s", "1S", "99999999999999999999s", "9999999999999999999h"] {
            assert_eq!(parse_duration(bad), None, "{bad}");
        }
    }

    #[test]
    fn an_annotation_never_raises_the_weight_of_its_cluster() {
        let cases = [
            (None, 7, 7),
            (Some(100), 7, 7),
            (Some(50), 7, 4),
            (Some(50), 65_535, 32_768),
            // A low percentage does not drain the backend.
            (Some(1), 1, 1),
            (Some(0), 7, 0),
            (Some(100), 0, 0),
            // Snapshots of earlier versions can contain higher values.
            (Some(65_535), 7, 7),
        ];
        for (weight, cluster_weight, expected) in cases {
            let overrides = AnnotationOverrides { weight, ..AnnotationOverrides::default() };
            assert_eq!(overrides.backend_weight(cluster_weight), expected, "{weight:?} of {cluster_weight}");
        }
    }

    #[test]
    fn labels_of_any_length_compare_like_their_text() {
        let long: Vec<String> = [21, 22, 23, 63].iter().map(|length| "x".repeat(*length)).collect();
        let good = ["a", "my-service", "0", "1a"].into_iter().chain(long.iter().map(String::as_str));
        let labels: Vec<Label> = good.clone().map(|text| Label::parse(text).unwrap()).collect();
        for (label, text) in labels.iter().zip(good) {
            assert_eq!((label.as_str(), label.as_bytes()), (text, text.as_bytes()));
            assert_eq!((label.to_string(), format!("{label:?}")), (text.to_owned(), format!("Label({text:?})")));
            for other in &labels {
                assert_eq!(label.cmp(other), text.cmp(other.as_str()));
                assert_eq!(label == other, text == other.as_str());
            }
        }
        for bad in ["", "-a", "a-", "A", "a.b", "a_b", "ä", "a b", &"x".repeat(64)] {
            assert!(Label::parse(bad).is_err(), "{bad:?}");
        }
    }
}
