//! Notes, which explain why something is missing from answers.
//!
//! The code that decides to omit something records a note. The log, the metrics and all reports only filter and print
//! notes, so they cannot disagree with the answers.

use std::fmt;
use std::net::IpAddr;
use std::num::NonZeroU16;

use strum::{IntoStaticStr, VariantArray};

use super::{BackendPort, ClusterId, Condition, GatewayKey, Label, MAX_PORTS, ServiceKey};
use crate::text::clip;

/// Maximum number of Services that one message to operators lists by name.
const MAX_NAMED_SERVICES: usize = 3;
/// Maximum number of bytes of a parser's message. It prevents large objects from filling the log.
const MAX_MESSAGE_LENGTH: usize = 300;

/// Explanation for operators why a part of a service or host name, such as a cluster's address, is missing from answers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// Cluster whose contribution to the service is missing from answers. `None`: the note concerns all clusters.
    pub cluster: Option<ClusterId>,
    /// Routes or Gateways that the reason refers to, such as `HTTPRoute shop/cart`. `None`: the service itself.
    pub subject: Option<String>,
    pub reason: Reason,
}

impl Note {
    /// Returns a note about the part of a service that one cluster contributes.
    pub fn in_cluster(cluster: ClusterId, reason: Reason) -> Note {
        Note { cluster: Some(cluster), subject: None, reason }
    }

    pub fn category(&self) -> Category {
        self.reason.category()
    }
}

impl From<Reason> for Note {
    fn from(reason: Reason) -> Note {
        Note { cluster: None, subject: None, reason }
    }
}

/// Writes the subject and the reason. Callers add the names of the service and the cluster where they are needed.
impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(subject) = &self.subject {
            write!(f, "{subject}: ")?;
        }
        self.reason.fmt(f)
    }
}

/// Reason why an object, a name or an address is missing from answers. Each has one sentence for operators and one
/// [`Category`]. Fields named `route`, `owner` and `object` have the form `KIND NAMESPACE/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Reason {
    // An object or a manifest file is invalid. The report puts its name in front of the sentence.
    /// Invalid value of a field. `path` has the form `spec.ports[0].port`.
    #[error("{path}: {message}")]
    Field { path: String, message: String, category: Category },
    #[error("cannot be parsed: {message}")]
    Syntax { message: String },
    #[error("kind {kind:?} of {api_version:?} is not used by Signpost")]
    UnknownKind { api_version: String, kind: String },
    #[error("is already defined in {first}; this definition is ignored")]
    Duplicate { first: String },
    #[error("cannot be read: {message}")]
    Unreadable { message: String },
    /// Exceeded limit. `unit` also names the setting that changes the limit, if there is one.
    #[error("exceeds the limit of {limit} {unit}")]
    Limit { limit: u64, unit: &'static str },
    /// The whole object is ignored because of the inner reason. Its last valid version stays in use.
    #[error("is invalid: {0}")]
    Invalid(Box<Reason>),
    /// A part of the object is ignored because of the inner reason.
    #[error("is partly ignored: {0}")]
    PartlyIgnored(Box<Reason>),
    #[error("the last valid version is used, because this one is not: {0}")]
    LastValidVersion(Box<Reason>),

    // A cluster has the Service but does not export it.
    #[error("the Service is not of type LoadBalancer, which `export: loadBalancer` requires")]
    NotALoadBalancer,
    #[error("the Service lacks the annotation signpost.dev/export: \"true\", which `export: annotated` requires")]
    NotAnnotated,
    #[error("the Service has no ServiceExport")]
    NoServiceExport,
    #[error("the Service is of type ExternalName and has no address")]
    ExternalName,
    #[error("the Service is being deleted")]
    BeingDeleted,
    #[error("this namespace is not listed in the cluster's key `namespaces`")]
    OtherNamespace,
    #[error("the Service is invalid: {0}")]
    InvalidService(Box<Reason>),

    // A cluster has no address of the service for external clients.
    #[error("the load balancer has no address yet")]
    PendingLoadBalancer,
    #[error("{object} has no address in its status")]
    NoAddress { object: String },
    #[error("the load balancer's host name {names} is not resolved")]
    UnresolvedLoadBalancer { names: String },
    #[error("the host name {names} of {object} is not resolved")]
    UnresolvedGateway { names: String, object: String },
    #[error("{address} is only for clients inside clusters, because it is in the cluster's `insideIngressCidrs`")]
    OnlyInsideClusters { address: IpAddr },
    #[error("the load balancer is internal, so it is only for clients inside clusters (see signpost.dev/internal)")]
    InternalLoadBalancer,
    #[error("{name} is in a zone of this server, and has no address there")]
    EmptyTarget { name: String },
    /// The load balancer is omitted, because none of its addresses is in the configured ranges. `address` is the first.
    #[error("{address} is withheld, because {}", missing_range(*is_special_purpose))]
    Withheld { address: IpAddr, is_special_purpose: bool },

    // A cluster cannot take the traffic of a host name.
    #[error("{route} is not accepted by {gateway} ({condition})")]
    NotAccepted { route: String, gateway: GatewayKey, condition: Condition },
    #[error("{route} has unresolved references ({condition})")]
    UnresolvedRefs { route: String, condition: Condition },
    #[error("{gateway} is not programmed ({condition})")]
    NotProgrammed { gateway: GatewayKey, condition: Condition },
    #[error("{gateway} is not accepted by its controller ({condition})")]
    RefusedGateway { gateway: GatewayKey, condition: Condition },
    #[error("the more specific listener {listener} of {gateway} takes the requests on port {port}")]
    OtherListener { gateway: GatewayKey, listener: String, port: NonZeroU16 },
    #[error("the Services with ready endpoints have only {percent} % of the weight in a rule of {route}")]
    LowReadyWeight { route: String, percent: u64 },
    #[error("a rule of {route} has ready endpoints only in other clusters")]
    RuleServedElsewhere { route: String },
    #[error("{route} does not use the HTTPS listener, but another cluster serves the name with HTTPS")]
    HttpsServedElsewhere { route: String },
    #[error("the gateway's Service {0} has no load balancer address")]
    GatewayWithoutLoadBalancer(ServiceKey),
    #[error("the listener {listener} of {gateway} is not programmed ({condition})")]
    ListenerNotProgrammed { gateway: GatewayKey, listener: String, condition: Condition },
    #[error("all backends of {route} have the weight 0")]
    SwitchedOff { route: String },
    #[error("{route} has no ready endpoint in the Service {}", first_services(services, |_| " and others".into()))]
    NoReadyEndpoint { route: String, services: Vec<ServiceKey> },
    #[error("{route} forwards to port {port} of the Service {service}, which has no such port")]
    MissingPort { route: String, service: ServiceKey, port: BackendPort },
    #[error("{route} forwards to port {port} of the Service {service}, which has ready endpoints only for other ports")]
    UnreadyPort { route: String, service: ServiceKey, port: BackendPort },
    #[error("the gateway is down: its Service {service} has no ready endpoint for port {port}")]
    GatewayWithoutEndpoints { service: ServiceKey, port: NonZeroU16 },
    #[error("the gateway is down: the Service of its target {target} has no ready endpoint")]
    UnreadyTarget { target: String },

    // The claim of a route on a host name is ignored. The route is the subject of the note.
    /// A route's host name is in no zone that publishes routes. This is normal if another DNS provider serves the name.
    #[error("the name is in no zone with the schema `hosts`")]
    OutsideZones,
    /// `object` is the route itself, or its Gateway or ListenerSet.
    #[error("the annotation signpost.dev/exclude of {object} excludes the name")]
    Excluded { object: String },
    /// `key` is the zone's setting `ingressClasses` or `gatewayClasses`.
    #[error("the class of {object} is not in the zone's `{key}`")]
    OtherClass { object: String, key: &'static str },
    #[error("the route has no backend, and other clusters have routes that lead to the application")]
    WithoutBackend,
    #[error("{0} has a Service of the type ClusterIP, and no annotation gives it an address")]
    UnexposedGateway(GatewayKey),
    #[error("the Service belongs to a gateway, so the routes and Ingresses with this name decide")]
    ServiceOfGateway,
    #[error(
        "this namespace of this cluster may not claim the name; add a rule to `claims` of the zone {zone} (`{rule}`)"
    )]
    ClaimNotAllowed { zone: String, rule: String },
    #[error("the wildcard covers {suffix}, which `claims` reserves for other namespaces or clusters")]
    CoversReserved { suffix: String },
    #[error("the name belongs to the older {owner} in {cluster}, which is in another namespace")]
    ClaimConflict { cluster: Label, owner: String },
    #[error("{0} does not exist")]
    MissingGateway(GatewayKey),
    #[error("{0} is in an unwatched namespace; add {namespace} to the cluster's `namespaces`", namespace = .0.namespace)]
    UnreadGateway(GatewayKey),
    #[error("no listener of {0} accepts this name from this kind of route and this namespace")]
    NoListener(GatewayKey),
    /// A route's probe annotation names a port on which no Gateway listener serves its host name. The default probe
    /// applies.
    #[error("signpost.dev/probe is ignored, because no listener serves the name on port {0}")]
    ProbePort(NonZeroU16),

    // A valid annotation `signpost.dev/address` has no effect on a name. Only `signpost explain` derives these notes.
    #[error(
        "`addresses` in the zone's `services` replaces the addresses of all clusters, also in signpost.dev/address"
    )]
    AddressInConfig,
    #[error("its annotated address is ignored, because that of {route} takes precedence")]
    AddressOfRoute { route: String },
    #[error("its annotated address is ignored for the private {0}, because the route also has a public Gateway")]
    AddressOfPrivateGateway(GatewayKey),
    #[error("signpost.dev/address does not apply to the names of {route}; annotate that object or its Gateway")]
    AddressOfService { route: String },

    // Some names or records of a service are missing.
    #[error("no name for {name} in {zone}, because it would exceed the DNS limits (63 octets per label, 255 per name)")]
    LongName { zone: String, name: String },
    #[error("the zone file's records at {name} replace those of the service")]
    ReplacedByStatic { name: String },
    #[error("{name} is occluded by a delegation or DNAME in the zone file")]
    Occluded { name: String },
    #[error("load balancer address {address} is not published: {}", missing_range(*is_special_purpose))]
    UndeclaredAddress { address: IpAddr, is_special_purpose: bool },
    #[error("{omitted} addresses ignored, because the limit is {limit} per cluster")]
    TooManyAddresses { omitted: usize, limit: usize },
    #[error(
        "{omitted} ports of the ServiceExport ignored, because the limit is {MAX_PORTS} for the exports of all clusters together"
    )]
    TooManyPorts { omitted: usize },
    #[error("{records} records; each answer contains {limit} of them, chosen at random (maxPods)")]
    Sampled { records: usize, limit: u16 },
    #[error("ServiceExport ignored, because it conflicts with an older one in another cluster: only one is headless")]
    HeadlessConflict,
    /// ServiceExports of two clusters give a port different numbers. `port` is its name, empty if it has none.
    #[error("number of port {port:?} ignored, because an older ServiceExport in another cluster has a different one")]
    PortConflict { port: String },
    /// A route has a wildcard host name, but the zone file defines `name` and `more` other names below it. The wildcard
    /// does not apply to these names (RFC 4592 section 2.2.1).
    #[error("the wildcard does not apply to names of the zone file: {name}{}", and_more(*more))]
    StaticBelowWildcard { name: String, more: usize },

    // A whole cluster needs attention. The report puts its name in front of the sentence. `kinds` is the plural name
    // of one or more kinds of objects.
    #[error("cannot read {kinds}: {message}")]
    ReadFailed { kinds: String, message: String },
    #[error("exports nothing, because ServiceExports are not available: install the CRDs of the MCS API")]
    NoMcsApi,
    #[error("the Gateway API CRDs for {kinds} are not installed")]
    NoGatewayApi { kinds: String },
    #[error(
        "found no Service of {gateway}{}, so its pods are not checked; if one exists, add its namespace to `namespaces`",
        and_more(*more)
    )]
    NoGatewayService { gateway: GatewayKey, more: usize },
    #[error("does not vote, because its votes cannot be read: grant the permissions in config/rbac")]
    VotesForbidden,
    #[error("{kinds} have no effect, because they cannot be read: grant the permissions in config/rbac")]
    FeatureForbidden { kinds: String },
    #[error("host names may be missing, because {kinds} cannot be read: grant the permissions in config/rbac")]
    RoutesForbidden { kinds: String },
    #[error("limits.objectsPerCluster ({limit}) is reached, further {kinds} are ignored")]
    TooManyObjects { limit: u32, kinds: &'static str },
    #[error("limits.memoryPerPeer ({limit_mib}Mi) is reached, {kinds} are missing or outdated")]
    PeerOverBudget { limit_mib: usize, kinds: String },
    #[error("limits.memoryPerPeer permits no further probes, {0} names have addresses without health checks")]
    TooManyProbes(usize),
    #[error("{service} has more than {limit} EndpointSlices, further ones are ignored")]
    TooManySlices { service: ServiceKey, limit: usize },
    #[error(
        "limits.endpointsPerService ({limit}) is reached, further endpoints are ignored: {}",
        first_services(services, and_more)
    )]
    TooManyEndpoints { limit: u32, services: Vec<ServiceKey> },
    #[error("has too many host names of load balancers, {0} are not resolved")]
    TooManyLoadBalancerNames(usize),
    #[error("{count} deleted {kinds} stay in use until a new list from the API server confirms their deletion")]
    HeldDeletions { count: usize, kinds: &'static str },
    #[error("{0} services became unready at once, so answers list the cluster last: check its nodes")]
    MassUnready(usize),
}

impl Reason {
    /// Returns the reason for a text that is not valid YAML, JSON or Protocol Buffers.
    pub fn syntax(message: &str) -> Reason {
        Reason::Syntax { message: clip(message, MAX_MESSAGE_LENGTH) }
    }

    /// Returns the reason for a field of the wrong type. `message` comes from the decoder.
    pub fn wrong_type(path: impl Into<String>, message: &str) -> Reason {
        Reason::Field { path: path.into(), message: clip(message, MAX_MESSAGE_LENGTH), category: Category::Type }
    }

    /// Returns the reason for a list of which only the first entries are used. It does not contain the length of the
    /// list, so that it is logged once and not after each change of the length.
    pub fn long_list(path: impl Into<String>, limit: usize, unit: &str) -> Reason {
        let message = format!("has more than {limit} {unit}; the first {limit} are used");
        Reason::Field { path: path.into(), message, category: Category::Limit }
    }

    pub fn unreadable(error: &impl fmt::Display) -> Reason {
        Reason::Unreadable { message: clip(&error.to_string(), MAX_MESSAGE_LENGTH) }
    }

    /// Returns the path of the invalid field, if the reason concerns one.
    pub fn path(&self) -> Option<&str> {
        if let Reason::Field { path, .. } = self { Some(path) } else { None }
    }

    /// Puts `parent`, the path of the surrounding value, in front of the path of an invalid field.
    pub fn within(mut self, parent: &str) -> Reason {
        if let Reason::Field { path, .. } = &mut self
            && !parent.is_empty()
        {
            *path = if path.is_empty() { parent.to_owned() } else { format!("{parent}.{path}") };
        }
        self
    }

    pub fn category(&self) -> Category {
        use Reason::*;
        match self {
            Field { category, .. } => *category,
            Syntax { .. } => Category::Syntax,
            UnknownKind { .. } => Category::UnknownKind,
            Duplicate { .. } => Category::Duplicate,
            Unreadable { .. } => Category::Unreadable,
            Limit { .. } => Category::Limit,
            Invalid(reason) | PartlyIgnored(reason) | LastValidVersion(reason) => reason.category(),
            NotALoadBalancer | NotAnnotated | NoServiceExport | ExternalName | BeingDeleted | OtherNamespace
            | InvalidService(_) => Category::NotExported,
            PendingLoadBalancer | NoAddress { .. } | OnlyInsideClusters { .. } | Withheld { .. } => Category::NoAddress,
            UnresolvedLoadBalancer { .. } | UnresolvedGateway { .. } | InternalLoadBalancer => Category::NoAddress,
            EmptyTarget { .. } => Category::InvalidTarget,
            NotAccepted { .. } | UnresolvedRefs { .. } | SwitchedOff { .. } => Category::NotReady,
            NotProgrammed { .. } | ListenerNotProgrammed { .. } | NoReadyEndpoint { .. } => Category::NotReady,
            MissingPort { .. } | UnreadyPort { .. } | GatewayWithoutEndpoints { .. } | UnreadyTarget { .. } => {
                Category::NotReady
            }
            RefusedGateway { .. } | OtherListener { .. } | LowReadyWeight { .. } => Category::NotReady,
            GatewayWithoutLoadBalancer(_) | RuleServedElsewhere { .. } | HttpsServedElsewhere { .. } => {
                Category::NotReady
            }
            UnexposedGateway(_) | ServiceOfGateway => Category::Excluded,
            OutsideZones => Category::OutsideZones,
            Excluded { .. } | OtherClass { .. } | WithoutBackend => Category::Excluded,
            ClaimNotAllowed { .. } | CoversReserved { .. } => Category::ClaimNotAllowed,
            ClaimConflict { .. } => Category::ClaimConflict,
            MissingGateway(_) | UnreadGateway(_) | NoListener(_) | ProbePort(_) => Category::InvalidRoute,
            AddressInConfig | AddressOfRoute { .. } | AddressOfPrivateGateway(_) | AddressOfService { .. } => {
                Category::Annotation
            }
            LongName { .. } => Category::LongName,
            ReplacedByStatic { .. } | StaticBelowWildcard { .. } => Category::ReplacedByStatic,
            Occluded { .. } => Category::Occluded,
            UndeclaredAddress { .. } => Category::UndeclaredAddress,
            TooManyAddresses { .. } | TooManyPorts { .. } | Sampled { .. } => Category::TooMany,
            HeadlessConflict | PortConflict { .. } => Category::ExportConflict,
            NoGatewayApi { .. } | RoutesForbidden { .. } => Category::RoutesUnknown,
            NoGatewayService { .. } => Category::Cluster,
            ReadFailed { .. } | NoMcsApi | VotesForbidden | FeatureForbidden { .. } => Category::Cluster,
            TooManyObjects { .. } | TooManySlices { .. } | TooManyEndpoints { .. } => Category::Cluster,
            PeerOverBudget { .. } | TooManyProbes(_) => Category::Cluster,
            TooManyLoadBalancerNames(_) | HeldDeletions { .. } | MassUnready(_) => Category::Cluster,
        }
    }
}

/// Group of reasons why something is missing from answers. Reports filter by it, and metrics have it as the label `reason`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Category {
    // Objects and parts of objects that a source skips.
    /// Invalid YAML or JSON.
    Syntax,
    /// Field of the wrong type.
    Type,
    /// Name that is not a DNS label, a DNS subdomain or a host name.
    Name,
    Port,
    Address,
    /// `null` or empty list where entries are required.
    List,
    /// Value that is not one of those allowed for its field, such as an unknown Service type or protocol.
    Word,
    /// Exceeded limit, such as for the length of a list in an object, the number of objects, or their size.
    Limit,
    /// Item of `status.loadBalancer.ingress` with neither an address nor a valid host name.
    IngressHostname,
    /// Item of `status.loadBalancer.ingress` with an address that no client can reach.
    IngressAddress,
    /// Unknown annotation of Signpost, or one with an invalid value or without effect.
    Annotation,
    Load,
    Directive,
    UnknownKind,
    Duplicate,
    Unreadable,
    // Names and addresses of valid objects that answers omit.
    LongName,
    ReplacedByStatic,
    Occluded,
    UndeclaredAddress,
    TooMany,
    ExportConflict,
    /// Host name of a load balancer that is in one of the server's own zones, but has no address.
    InvalidTarget,
    OutsideZones,
    /// Route that is left out on purpose: by an annotation, by its class, or because it has no backend.
    Excluded,
    ClaimNotAllowed,
    ClaimConflict,
    InvalidRoute,
    // States that only reports show.
    NotExported,
    NoAddress,
    NotReady,
    /// The routes or Gateways of a cluster cannot be read.
    RoutesUnknown,
    /// Problem of a whole cluster that has no category of its own.
    Cluster,
}

impl Category {
    /// Returns the value of the label `reason`, such as `unknown_kind`.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Reports whether an object or a part of it was skipped on reading. `signpost_objects_skipped_total` counts these.
    pub fn is_skip(self) -> bool {
        self <= Category::Unreadable
    }

    /// Reports whether answers omit a name or address. These notes are logged, and `signpost_names_omitted` counts them.
    pub fn is_omission(self) -> bool {
        (Category::LongName..=Category::InvalidRoute).contains(&self)
    }

    /// Reports whether the category means that Signpost ignores all or part of a route's request for a host name.
    pub fn is_claim_problem(self) -> bool {
        (Category::ClaimNotAllowed..=Category::InvalidRoute).contains(&self)
    }

    /// Reports whether such notes are normal, so that nobody has to correct anything.
    pub fn is_harmless(self) -> bool {
        matches!(self, Category::UnknownKind | Category::IngressAddress | Category::OutsideZones | Category::Excluded)
    }
}

/// Returns the message for an address outside of the configured ranges. It names the setting that must include it.
fn missing_range(is_special_purpose: bool) -> &'static str {
    if is_special_purpose {
        "it is special-purpose (RFC 6890) and not in the cluster's ingressCidrs"
    } else {
        "it is not in the cluster's allowedPublicCidrs"
    }
}

/// Lists the first few `services` by name for a message. `others` turns the number of the rest into text: " and 5 more".
fn first_services(services: &[ServiceKey], others: fn(usize) -> String) -> String {
    let names: Vec<String> = services.iter().take(MAX_NAMED_SERVICES).map(ToString::to_string).collect();
    let mut text = names.join(", ");
    if services.len() > names.len() {
        text += &others(services.len() - names.len());
    }
    text
}

fn and_more(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" and {count} more") }
}
