//! Names and record types of services.
//!
//! To add a record type, add it to [`ServiceRecordType`] and its list `ALL`. The compiler then asks for the type's
//! properties, its lookup in `find_rrset`, and its encoder, which belongs into a submodule. ANY queries, the fast path
//! and `signpost dump` follow the properties.
//!
//! Comments write names as `H.C.S.N.Z`: hostname of a pod, cluster, service, namespace, zone.

mod addresses;
pub(super) mod explanation;
pub(super) mod srv;
pub(super) mod svcb;

use self::svcb::RequestedBinding;
use crate::dns::names::NameLabels;
use crate::dns::wire::{MessageWriter, rtype};
use crate::model::{HTTPS_PORT, HTTPS_SCHEME, Protocol};
use crate::random::Random;
use crate::routing::{
    AddressSource, LeftCluster, MoveScope, RequestedPorts, Scratch, Selection, ServiceView, Targets, TieBreaker,
    VisibleCandidate,
};
use crate::settings::AnswerMode;
use crate::table::MIN_TTL;
use crate::table::entry::{BindingEntry, PortEntry, flag};

/// Record type that is generated for services. CNAME is not listed, because it answers queries of every type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceRecordType {
    A,
    Aaaa,
    Srv,
    Https,
    Svcb,
}

/// Kind of name at or below a service that can own records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceName {
    /// Name of the whole service: `SERVICE.NAMESPACE.ZONE`.
    Service,
    /// Name of a port: `_port._proto.SERVICE.NAMESPACE.ZONE`.
    Port,
    /// Name of the service in one cluster, or of a pod in it: `CLUSTER.SERVICE.NAMESPACE.ZONE` or
    /// `POD.CLUSTER.SERVICE.NAMESPACE.ZONE`.
    Backend,
    /// Host name of an Ingress, a route or an annotated Service, such as `shop.example.com`.
    Host,
    /// Name for SVCB and HTTPS records (RFC 9460): `_PORT._https` or `_SCHEME` before the name of a service or host.
    Binding,
}

/// Properties of a [`ServiceRecordType`].
struct TypeProperties {
    number: u16,
    mnemonic: &'static str,
    /// Names that can have records of the type.
    names: &'static [ServiceName],
    /// True if a uniform service (all clusters ready and equally weighted) can have records of this type. The fast path for
    /// such services answers NODATA for the other types. The exception is HTTPS, for which it checks the service's ports
    /// first.
    in_uniform_services: bool,
}

impl ServiceRecordType {
    /// All types. An ANY query is answered with the first one that exists at the name (RFC 8482).
    const ALL: &[ServiceRecordType] = &[Self::A, Self::Aaaa, Self::Srv, Self::Https, Self::Svcb];

    #[inline(always)]
    fn properties(self) -> TypeProperties {
        use ServiceName::{Backend, Binding, Host, Port, Service};
        let (number, mnemonic, names, in_uniform_services): (_, _, &[_], _) = match self {
            Self::A => (rtype::A, "A", &[Service, Backend, Host], true),
            Self::Aaaa => (rtype::AAAA, "AAAA", &[Service, Backend, Host], false),
            Self::Srv => (rtype::SRV, "SRV", &[Service, Port], true),
            Self::Https => (rtype::HTTPS, "HTTPS", &[Service, Host, Binding], false),
            Self::Svcb => (rtype::SVCB, "SVCB", &[Binding], false),
        };
        TypeProperties { number, mnemonic, names, in_uniform_services }
    }

    /// Returns the types that a name of this kind can have.
    #[inline]
    pub fn at(name: ServiceName) -> impl Iterator<Item = ServiceRecordType> {
        Self::ALL.iter().copied().filter(move |record_type| record_type.properties().names.contains(&name))
    }

    pub(super) fn numbers() -> impl Iterator<Item = u16> {
        Self::ALL.iter().map(|record_type| record_type.properties().number)
    }

    /// Returns the name of the type in zone files.
    pub fn mnemonic(self) -> &'static str {
        self.properties().mnemonic
    }

    /// Reports whether services whose clusters are all ready and equally weighted can have records of type `qtype`.
    #[inline(always)]
    pub(super) fn is_in_uniform_services(qtype: u16) -> bool {
        let mut types = Self::ALL.iter().map(|record_type| record_type.properties());
        types.any(|properties| properties.number == qtype && properties.in_uniform_services)
    }
}

/// Result of looking up a name and a record type in one service.
pub(super) enum ServiceLookup<'a> {
    Rrset(ServiceRrset<'a>),
    /// NODATA: the name exists, but not with this type. `pending`: records may be needed soon, because the service has
    /// no address yet, or because a family is omitted only while it fails, or while the client's own cluster works.
    NoData {
        pending: bool,
    },
    /// NXDOMAIN: neither the name nor a name below it exists.
    NotFound,
    /// SERVFAIL: only clusters that the name's `order` does not list have addresses.
    Unlisted,
}

/// RRset of a service, as found by a lookup. [`RrsetEncoder::write`] writes it to the answer.
pub(super) struct ServiceRrset<'a> {
    data: RrsetData<'a>,
    /// Rule that selects the clusters for the answer, or `None` if the query names one cluster or pod.
    selection: Option<Selection>,
    /// True if load can move the client to another cluster with its next query.
    can_move: bool,
}

/// Input for the encoder of a record type.
enum RrsetData<'a> {
    Addresses {
        v4: bool,
        source: AddressSource,
    },
    Srv(Targets<'a>),
    Bindings(BindingEntry<'a>, Selection),
    /// CNAME record to a load balancer's host name. The value is its cluster's index in `Scratch::candidates`.
    Alias(u16),
}

impl<'a> ServiceRrset<'a> {
    #[inline]
    fn new(data: RrsetData<'a>, selection: Option<Selection>) -> ServiceRrset<'a> {
        ServiceRrset { data, selection, can_move: false }
    }

    /// [Moves clients](ServiceView::move_clients) between the clusters of this RRset. Returns true if load can move them.
    #[cold]
    fn move_clients(
        &mut self,
        view: &ServiceView<'_>,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> bool {
        let Some(selection) = self.selection else { return false };
        match &mut self.data {
            &mut RrsetData::Addresses { v4, .. } => {
                let is_ordered = view.limits.mode == AnswerMode::Ordered;
                let left_cluster = if is_ordered { LeftCluster::Last } else { LeftCluster::Omitted };
                let scope =
                    MoveScope { selection, can_answer: &|candidate| candidate.state.has_family(v4), left_cluster };
                view.move_clients(scratch, &scope, tie_breaker)
            }
            RrsetData::Srv(targets) => view.move_targets(targets, scratch, tie_breaker),
            RrsetData::Bindings(..) => {
                let scope = MoveScope { selection, can_answer: &|_| true, left_cluster: LeftCluster::Last };
                view.move_clients(scratch, &scope, tie_breaker)
            }
            RrsetData::Alias(_) => false,
        }
    }

    /// Reports whether the answer fails open: it includes down clusters, because all clusters are drained or down.
    pub fn fails_open(&self) -> bool {
        self.selection.is_some_and(Selection::fails_open)
    }

    pub fn is_alias(&self) -> bool {
        matches!(self.data, RrsetData::Alias(_))
    }

    /// Reports whether content or order depends on the client's location.
    pub fn depends_on_location(&self) -> bool {
        self.selection.is_some()
    }

    /// Returns the TTL in seconds.
    pub fn ttl(&self, view: &ServiceView<'_>) -> u32 {
        let ttl = self.selection.map_or(view.ttl, |selection| view.answer_ttl(selection));
        if self.can_move { ttl.min(MIN_TTL) } else { ttl }
    }
}

/// Part of a service that a queried name refers to.
#[derive(Clone, Copy)]
enum ServicePart<'a> {
    /// Addresses of the whole service, of one cluster or of one pod.
    Backends(AddressSource),
    Port(RequestedPorts<'a>),
    Binding(RequestedBinding<'a>),
}

/// Name at or below a service that exists in the client's view.
enum ServiceNode<'a> {
    Records(ServicePart<'a>),
    /// Name with a CNAME record to a load balancer's host name. `candidate` indexes `Scratch::candidates`.
    Alias {
        candidate: u16,
        selection: Option<Selection>,
    },
    EmptyNonTerminal,
}

impl<'a> ServiceNode<'a> {
    #[inline]
    fn backends(source: AddressSource) -> ServiceNode<'a> {
        ServiceNode::Records(ServicePart::Backends(source))
    }

    fn binding(requested: RequestedBinding<'a>) -> ServiceNode<'a> {
        ServiceNode::Records(ServicePart::Binding(requested))
    }
}

/// Looks up `PREFIX.SERVICE.NAMESPACE.ZONE` in one service; `prefix` may be empty. Returns `None` if the service does not
/// exist in the client's view.
///
/// `tie_breaker` chooses among equally good clusters if the answer can name only one. The service's clusters are left in
/// `scratch` for [`RrsetEncoder`].
pub(super) fn look_up_service<'a>(
    view: &ServiceView<'a>,
    prefix: &[u8],
    qtype: u16,
    scratch: &mut Scratch,
    tie_breaker: &mut TieBreaker<'_>,
) -> Option<ServiceLookup<'a>> {
    let exists = view.gather(scratch, || draw_drain_ticket(view, tie_breaker));
    if !exists {
        return None;
    }
    // The choice of a single cluster for the service's own name must follow the moves. Other answers have moves for their type.
    let has_one_cluster = prefix.is_empty() && scratch.has_aliases;
    let mut can_move = scratch.has_moves && has_one_cluster && move_to_alias(view, qtype, scratch, tie_breaker);
    let mut lookup = match find_node(view, prefix, scratch, tie_breaker) {
        Some(ServiceNode::Records(part)) => {
            if qtype == rtype::SRV {
                view.list_starting_last(scratch);
            }
            match_type(view, part, qtype, scratch)
        }
        Some(ServiceNode::Alias { candidate, selection }) => {
            ServiceLookup::Rrset(ServiceRrset::new(RrsetData::Alias(candidate), selection))
        }
        Some(ServiceNode::EmptyNonTerminal) => ServiceLookup::NoData { pending: false },
        None => ServiceLookup::NotFound,
    };
    if scratch.has_moves
        && let ServiceLookup::Rrset(rrset) = &mut lookup
    {
        can_move |= !has_one_cluster && rrset.move_clients(view, scratch, tie_breaker);
        rrset.can_move = can_move;
    }
    Some(lookup)
}

/// [Moves clients](ServiceView::move_clients) for a name that stands for one cluster, because some have aliases.
#[cold]
fn move_to_alias(view: &ServiceView<'_>, qtype: u16, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> bool {
    let can_answer = |candidate: &VisibleCandidate| match qtype {
        rtype::A | rtype::AAAA => candidate.aliases.is_some() || candidate.state.has_family(qtype == rtype::A),
        _ => true,
    };
    let scope =
        MoveScope { selection: scratch.alias_selection(), can_answer: &can_answer, left_cluster: LeftCluster::Last };
    view.move_clients(scratch, &scope, tie_breaker)
}

/// Returns the number below 255 that decides whether a gradual drain moves this answer away.
#[inline]
fn draw_drain_ticket(view: &ServiceView<'_>, tie_breaker: &mut TieBreaker<'_>) -> u8 {
    // With session affinity, a client moves only once while the drain advances.
    match view.affinity(tie_breaker.client) {
        Some(affinity) => (affinity % 255) as u8,
        None => tie_breaker.random.below(255) as u8,
    }
}

/// Returns the RRset that answers the query type, or NODATA.
fn match_type<'a>(view: &ServiceView<'a>, part: ServicePart<'a>, qtype: u16, scratch: &Scratch) -> ServiceLookup<'a> {
    let name = match part {
        ServicePart::Backends(_) if view.is_host => ServiceName::Host,
        ServicePart::Backends(source) if source.is_service() => ServiceName::Service,
        ServicePart::Backends(_) => ServiceName::Backend,
        ServicePart::Port(_) => ServiceName::Port,
        ServicePart::Binding(_) => ServiceName::Binding,
    };
    for record_type in ServiceRecordType::at(name) {
        let is_asked = qtype == record_type.properties().number || qtype == rtype::ANY;
        if is_asked && scratch.has_only_unlisted && name != ServiceName::Backend {
            return ServiceLookup::Unlisted;
        }
        if is_asked && let Some(rrset) = find_rrset(view, part, record_type, scratch) {
            return ServiceLookup::Rrset(rrset);
        }
    }
    let pending = match part {
        // The hidden family is needed as soon as it recovers, or the client's own cluster fails.
        ServicePart::Backends(AddressSource::Service) if scratch.summary.hides_family(view.families) => true,
        ServicePart::Backends(AddressSource::Selected(index))
            if scratch.candidates[usize::from(index)].withholds_ipv6() =>
        {
            true
        }
        ServicePart::Backends(source) => ![true, false].into_iter().any(|v4| view.has_addresses(v4, source, scratch)),
        ServicePart::Port(ports) => view.find_targets(ports, scratch).is_none(),
        ServicePart::Binding(_) => false,
    };
    ServiceLookup::NoData { pending }
}

/// Returns the RRset of a type that the name [can have](ServiceRecordType::at), or `None` if it has no such records.
fn find_rrset<'a>(
    view: &ServiceView<'a>,
    part: ServicePart<'a>,
    record_type: ServiceRecordType,
    scratch: &Scratch,
) -> Option<ServiceRrset<'a>> {
    match record_type {
        ServiceRecordType::A | ServiceRecordType::Aaaa => {
            let ServicePart::Backends(source) = part else { return None };
            let v4 = record_type == ServiceRecordType::A;
            let selection = source.is_service().then(|| scratch.summary.selection(v4));
            view.has_addresses(v4, source, scratch)
                .then(|| ServiceRrset::new(RrsetData::Addresses { v4, source }, selection))
        }
        ServiceRecordType::Srv => {
            let ports = match part {
                ServicePart::Port(ports) => ports,
                // In MCS zones, unnamed ports have no SRV records.
                ServicePart::Backends(_) => RequestedPorts::All { only_named: view.mcs },
                ServicePart::Binding(_) => return None,
            };
            let targets = view.find_targets(ports, scratch)?;
            let selection = targets.selection;
            Some(ServiceRrset::new(RrsetData::Srv(targets), Some(selection)))
        }
        ServiceRecordType::Https | ServiceRecordType::Svcb => {
            let requested = match (part, record_type == ServiceRecordType::Https) {
                (ServicePart::Backends(_), true) => RequestedBinding::Https(HTTPS_PORT.get()),
                (ServicePart::Binding(requested @ RequestedBinding::Https(_)), true)
                | (ServicePart::Binding(requested @ RequestedBinding::Scheme(_)), false) => requested,
                (ServicePart::Backends(_) | ServicePart::Port(_) | ServicePart::Binding(_), _) => return None,
            };
            let (binding, selection) = view.common_binding(|binding| requested.matches(binding), scratch)?;
            Some(ServiceRrset::new(RrsetData::Bindings(binding, selection), Some(selection)))
        }
    }
}

/// Encoder for one RRset of a service. The submodules implement the record types.
pub(super) struct RrsetEncoder<'a, 'm> {
    pub view: &'a ServiceView<'a>,
    /// Clusters of the service that the lookup has collected, and buffers for ordering their addresses.
    pub scratch: &'a mut Scratch,
    pub random: &'a mut Random,
    /// Key that determines this client's order of addresses if the service has session affinity; `None`: the order is
    /// random.
    pub affinity: Option<u64>,
    pub writer: &'a mut MessageWriter<'m>,
    /// Offset of the owner name in the message.
    pub owner: usize,
    /// Offset of the owner name's part `SERVICE.NAMESPACE.ZONE` in the message.
    pub service: usize,
    /// Apex of the zone in wire form.
    pub apex: &'a [u8],
    /// TTL in seconds.
    pub ttl: u32,
}

impl RrsetEncoder<'_, '_> {
    /// Writes an RRset to the answer section. If it does not fit, writes a part of it and returns false; the caller
    /// then marks the message as [truncated](MessageWriter::set_truncated).
    #[must_use]
    #[inline]
    pub fn write(self, rrset: ServiceRrset<'_>) -> bool {
        match rrset.data {
            RrsetData::Addresses { v4: true, source } => self.write_addresses::<true>(source),
            RrsetData::Addresses { v4: false, source } => self.write_addresses::<false>(source),
            RrsetData::Srv(targets) => self.write_srv(targets),
            RrsetData::Bindings(binding, selection) => self.write_bindings(binding, selection),
            RrsetData::Alias(candidate) => self.write_alias(candidate),
        }
    }
}

/// Finds what `PREFIX.SERVICE.NAMESPACE.ZONE` refers to, such as a port or a pod; `None` if the name does not exist.
fn find_node<'a>(
    view: &ServiceView<'a>,
    prefix: &[u8],
    scratch: &mut Scratch,
    tie_breaker: &mut TieBreaker<'_>,
) -> Option<ServiceNode<'a>> {
    let mut labels = NameLabels::new(prefix);
    let (child, label) = match (labels.next(), labels.next(), labels.next()) {
        (None, _, _) => {
            let selected = if scratch.has_aliases { view.select_first(scratch, tie_breaker) } else { None };
            return Some(match selected {
                Some((candidate, selection)) if scratch.candidates[usize::from(candidate)].aliases.is_some() => {
                    ServiceNode::Alias { candidate, selection: Some(selection) }
                }
                Some((candidate, _)) => ServiceNode::backends(AddressSource::Selected(candidate)),
                None => ServiceNode::backends(AddressSource::Service),
            });
        }
        (Some(label), None, _) => (None, label),
        (Some(child), Some(label), None) => (Some(child), label),
        (Some(_), Some(_), Some(_)) => return None,
    };

    if let Some(protocol) = Protocol::from_label(label).filter(|_| !view.is_host) {
        return find_port_node(view, child, protocol, scratch);
    }
    if label.starts_with(b"_") || view.is_host {
        return find_binding_node(view, child, label.strip_prefix(b"_")?, scratch);
    }

    // Any other label names a cluster, and its child a pod.
    let index = scratch
        .candidates
        .iter()
        .position(|candidate| view.cluster_name(candidate.cluster) == label && !candidate.has(flag::NAME_TOO_LONG))?;
    let candidate = &scratch.candidates[index];
    match child {
        Some(hostname) => {
            let host = view.entry.pods(candidate.pods?.get()).host(hostname)?;
            (!host.has(flag::NAME_TOO_LONG)).then(|| ServiceNode::backends(AddressSource::Host(host.offset as u32)))
        }
        // MCS DNS specification, section 2.3.4: clusters have no names of their own, but their pods
        // are below them.
        None if view.mcs => candidate.pods.map(|_| ServiceNode::EmptyNonTerminal),
        None if candidate.aliases.is_some() => Some(ServiceNode::Alias { candidate: index as u16, selection: None }),
        None => Some(ServiceNode::backends(AddressSource::Cluster(index as u16))),
    }
}

/// Looks up the SRV name `_port._proto` below a service. `label` is `_port`; without it, looks up the parent `_proto`.
fn find_port_node<'a>(
    view: &ServiceView<'a>,
    label: Option<&[u8]>,
    protocol: Protocol,
    scratch: &Scratch,
) -> Option<ServiceNode<'a>> {
    let name = match label {
        Some(label) => Some(label.strip_prefix(b"_").filter(|name| !name.is_empty())?),
        None => None,
    };
    let mut lists = scratch.candidates.iter().flat_map(|candidate| view.port_lists(candidate));
    let (list, port) = lists.find_map(|(_, list)| {
        let port = list.into_iter().find(|port| is_port_named(port, name, protocol))?;
        Some((list, port))
    })?;
    let list = list.has_distinct_names().then(|| list.offset());
    Some(match name {
        Some(_) => ServiceNode::Records(ServicePart::Port(RequestedPorts::Named { port, list })),
        None => ServiceNode::EmptyNonTerminal,
    })
}

/// Reports whether `port` has this protocol and name. Without `name`, any name matches that fits into a label.
#[inline]
fn is_port_named(port: &PortEntry<'_>, name: Option<&[u8]>, protocol: Protocol) -> bool {
    name.map_or(port.has_label(), |name| port.name == name) && port.protocol() == protocol
}

/// Looks up the owner name of SVCB or HTTPS records below a service (RFC 9460 section 2.3). The name starts with `_SCHEME`,
/// or with a port as in `_8443._https`. `label` is the port's label, if there is one.
#[cold]
fn find_binding_node<'a>(
    view: &ServiceView<'a>,
    label: Option<&[u8]>,
    scheme: &[u8],
    scratch: &Scratch,
) -> Option<ServiceNode<'a>> {
    let bindings = scratch.candidates.iter().flat_map(|candidate| view.bindings(candidate));
    let mut bindings = bindings.filter(|binding| binding.scheme == scheme);
    if scheme != HTTPS_SCHEME.as_bytes() {
        // Only `_https` has the names of ports below it.
        if label.is_some() {
            return None;
        }
        return bindings.next().map(|binding| ServiceNode::binding(RequestedBinding::Scheme(binding.scheme)));
    }

    let mut ports = bindings.map(|binding| binding.port).filter(|port| *port != HTTPS_PORT.get());
    let Some(label) = label else { return ports.next().map(|_| ServiceNode::EmptyNonTerminal) };
    // Each port has one name, without a sign or leading zeros.
    let digits = label.strip_prefix(b"_").filter(|digits| matches!(digits.first(), Some(b'1'..=b'9')))?;
    let requested: u16 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    ports.find(|port| *port == requested).map(|port| ServiceNode::binding(RequestedBinding::Https(port)))
}
