//! Services and EndpointSlices as the index stores them, and the readiness that follows from them.
//!
//! These types are encoded with postcard. Their lists stay encoded until they are iterated, so reading a stored object
//! allocates nothing. New lists are encoded into an arena: a vector for each list would fragment the heap.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bumpalo::Bump;
use postcard::ser_flavors::Flavor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::hosts::Address;
use crate::model::probe_spec::ProbeSpec;
use crate::model::{
    AnnotationOverrides, AutoscalerAnnotation, BackendPort, ClusterAddress, Endpoint, EndpointSlice, Exposure,
    GatewayAddresses, GatewayKey, Label, Port, Protocol, Readiness, ReportedReadiness, Service, ServiceBinding,
    ServiceKey,
};

/// Service and EndpointSlices that a cluster has for one service key.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredEntry<'a> {
    /// Service object; `None` if the cluster has only EndpointSlices for the key.
    #[serde(borrow)]
    pub service: Option<StoredService<'a>>,
    /// EndpointSlices, ordered by object name.
    pub slices: PackedList<'a, StoredSlice<'a>>,
}

impl StoredEntry<'_> {
    pub fn is_headless(&self) -> bool {
        self.service.as_ref().is_some_and(StoredService::is_headless)
    }

    /// Reports whether the Service has a selector, but neither an EndpointSlice nor a reported readiness.
    pub fn lacks_slices(&self) -> bool {
        self.slices.is_empty()
            && self.service.as_ref().is_some_and(|service| service.has_selector && service.readiness.is_none())
    }

    /// Returns the number of endpoints in all slices.
    pub fn endpoint_count(&self) -> usize {
        self.slices.iter().map(|slice| slice.endpoint_count).sum()
    }

    /// Returns the best endpoint state in all slices: ready is better than unready, which is better than no endpoint.
    pub fn endpoint_state(&self) -> EndpointState {
        self.slices.iter().map(|slice| slice.state).max().unwrap_or(EndpointState::NoEndpoint)
    }

    /// Returns whether the Service is ready, given its slices. Without a Service object, the entry is not ready.
    ///
    /// An endpoint only counts for the ports of its slice, because kube-proxy forwards no others. A slice lacks
    /// a port if its pods have no container port with the name in `targetPort`. The records of headless
    /// Services contain the pods and need no port.
    ///
    /// Two slices can contain the same address while a controller moves an endpoint between them. The
    /// endpoint is then ready if one copy is both ready and serving. A wrong "ready" ends with the next
    /// event, but a wrong "not ready" would remove the cluster from answers. Conditions from two copies are
    /// not combined, because the result could be an endpoint that neither copy calls ready.
    pub fn readiness(&self, rules: ReadinessRules) -> Readiness {
        Readiness { is_below_minimum: self.is_below_minimum(), ..self.readiness_with(rules, !self.is_headless()) }
    }

    /// Reports whether the slices have fewer ready pods than the annotation `min-ready` requires.
    pub fn is_below_minimum(&self) -> bool {
        if let Some(reported) = self.service.as_ref().and_then(|service| service.readiness.as_ref()) {
            return reported.overall.is_below_minimum;
        }
        let minimum = self.service.as_ref().and_then(|service| service.overrides.min_ready);
        let Some(minimum) = minimum.filter(|_| !self.slices.is_empty()) else { return false };
        !self.pod_counts().iter().any(|pods| minimum.is_met(pods.ready, pods.total))
    }

    /// Returns the possible numbers of ready pods, which is one number unless a peer has reported it. Returns `None` if there
    /// are no slices to count them in.
    pub fn ready_pod_range(&self) -> Option<RangeInclusive<u32>> {
        if let Some(reported) = self.service.as_ref().and_then(|service| service.readiness.as_ref()) {
            return reported.ready_pod_range();
        }
        let [ipv4, ipv6] = self.pod_counts();
        let count = ipv4.ready.max(ipv6.ready) as u32;
        (!self.slices.is_empty()).then_some(count..=count)
    }

    /// Counts the pods that are not terminating, for IPv4 and for IPv6.
    fn pod_counts(&self) -> [PodCount; 2] {
        // A dual-stack pod is in one slice of each family, and a pod that moves can be in two of the same.
        let mut families = [BTreeMap::<IpAddr, bool>::new(), BTreeMap::new()];
        let endpoints = self.slices.iter().flat_map(|slice| slice.endpoints.iter());
        for endpoint in endpoints.filter(|endpoint| !endpoint.terminating) {
            let Some(&address) = endpoint.addresses.first() else { continue };
            let pods = &mut families[usize::from(address.is_ipv6())];
            *pods.entry(address).or_default() |= endpoint.ready && endpoint.serving;
        }
        families.map(|pods| PodCount { ready: pods.values().filter(|is_ready| **is_ready).count(), total: pods.len() })
    }

    /// Returns whether the Service has a ready endpoint for `port`, or for any port if that is `None`.
    pub fn port_state(&self, port: Option<&BackendPort>, rules: ReadinessRules) -> PortState {
        let Some(service) = &self.service else { return PortState::MissingService };
        if service.is_external_name {
            return PortState::Unknown;
        }
        let readiness = self.readiness_with(rules, true);
        if !readiness.ready {
            return PortState::Unready;
        }
        let Some(reference) = port else { return PortState::Ready };
        // Only manifests and headless Services can lack ports.
        if !service.ports.is_empty() && !service.ports.to_ports().any(|port| refers_to(reference, &port)) {
            return PortState::MissingPort;
        }
        if readiness.has_foreign_ports || readiness.unready_ports.iter().any(|port| refers_to(reference, port)) {
            return PortState::UnreadyPort;
        }
        PortState::Ready
    }

    /// Returns everything that follows from the slices, except the pods.
    pub fn report_readiness(&self, rules: ReadinessRules) -> ReportedReadiness {
        let as_backend = self.is_headless().then(|| self.readiness_with(rules, true));
        let min_ready_pods = self.ready_pod_range().map(|range| ReportedReadiness::round_pods(*range.start()));
        ReportedReadiness { overall: self.readiness(rules), as_backend, min_ready_pods }
    }

    /// Returns the readiness without the check of `min-ready`. If `needs_ports` is true, an endpoint counts only for
    /// the ports of its slice.
    fn readiness_with(&self, rules: ReadinessRules, needs_ports: bool) -> Readiness {
        let Some(service) = &self.service else { return Readiness::default() };
        if let Some(reported) = &service.readiness {
            return reported.as_backend.as_ref().filter(|_| needs_ports).unwrap_or(&reported.overall).clone();
        }
        if self.slices.is_empty() {
            let ready = if service.has_selector { rules.without_slices } else { rules.without_selector };
            return Readiness { ready, is_unmanaged: !service.has_selector, ..Readiness::default() };
        }
        let required = if rules.unready_endpoints { EndpointState::Unready } else { EndpointState::Ready };
        let mut incomplete = Vec::new();
        let mut is_starting = false;
        for slice in self.slices.iter() {
            if slice.state < required {
                is_starting |= slice.is_starting;
                continue;
            }
            // Kubernetes lists the ports in the order of the Service.
            if !needs_ports || slice.has_all_ports || slice.ports.names().eq(service.ports.names()) {
                return Readiness { ready: true, ..Readiness::default() };
            }
            incomplete.push(slice.ports);
        }
        if incomplete.is_empty() {
            return Readiness { is_starting, ..Readiness::default() };
        }
        service.readiness_by_port(&incomplete)
    }
}

/// Pods of a Service that have an address of one family.
struct PodCount {
    ready: usize,
    total: usize,
}

/// Reports whether a route's `reference` to a port, by number or by name, means this `port` of a Service.
fn refers_to(reference: &BackendPort, port: &Port) -> bool {
    match reference {
        BackendPort::Number(number) => port.number == *number && port.protocol == Protocol::Tcp,
        BackendPort::Name(name) => port.name.as_ref() == Some(name),
    }
}

/// State of the Service and port to which a route forwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortState {
    Ready,
    /// The Service has the type ExternalName, so its endpoints are unknown.
    Unknown,
    /// The Service has ready endpoints, but does not have the port.
    MissingPort,
    /// The Service has ready endpoints only for other ports.
    UnreadyPort,
    /// The Service has no ready endpoint.
    Unready,
    MissingService,
}

/// Rules for the readiness of Services whose EndpointSlices are missing. They follow from the
/// cluster's [`SlicePolicy`](super::SlicePolicy), its other objects and its grace periods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadinessRules {
    /// True if a Service that has a selector counts as ready while it has no EndpointSlices.
    pub without_slices: bool,
    /// True if a Service without a selector counts as ready while it has no EndpointSlices. Unlike Services with a
    /// selector, it gets no grace period after losing its last slice, because no controller recreates the slice. For
    /// example, Patroni's slice disappears while it has no leader.
    pub without_selector: bool,
    /// True if unready endpoints count as ready, because [most services became unready at once](super::readiness_losses).
    pub unready_endpoints: bool,
}

/// Compact form of a [`Service`] for the index, without the fields `key` and `route`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredService<'a> {
    pub exposure: Exposure,
    /// `spec.clusterIPs`; `None` for a headless Service.
    #[serde(borrow)]
    pub cluster_addresses: Option<PackedList<'a, IpAddr>>,
    pub ingress: PackedList<'a, IpAddr>,
    pub hostnames: PackedList<'a, &'a str>,
    pub replaced_status: Option<Box<GatewayAddresses>>,
    pub is_internal: bool,
    pub is_external_name: bool,
    pub is_node_port: bool,
    pub gateway: Option<Box<GatewayKey>>,
    pub ports: PackedList<'a, StoredPort<'a>>,
    pub has_selector: bool,
    pub exported: bool,
    has_export_annotation: bool,
    readiness: Option<Box<ReportedReadiness>>,
    pub sticky: bool,
    pub overrides: AnnotationOverrides,
    pub autoscaler: Option<Box<AutoscalerAnnotation>>,
    /// Probe settings in text form; `None`: the defaults.
    probe: Option<&'a str>,
    pub bindings: PackedList<'a, ServiceBinding>,
}

impl<'a> StoredService<'a> {
    pub fn new(service: &'a Service, arena: &'a Bump) -> StoredService<'a> {
        StoredService {
            exposure: service.exposure,
            cluster_addresses: match &service.cluster_address {
                ClusterAddress::Virtual(addresses) => Some(PackedList::new(addresses, arena)),
                ClusterAddress::Headless => None,
            },
            ingress: PackedList::new(&service.ingress, arena),
            hostnames: PackedList::new(service.hostnames.iter().map(|name| &**name), arena),
            replaced_status: service.replaced_status.clone(),
            is_internal: service.is_internal,
            is_external_name: service.is_external_name,
            is_node_port: service.is_node_port,
            gateway: service.gateway.clone(),
            ports: PackedList::new(service.ports.iter().map(StoredPort::new), arena),
            has_selector: service.has_selector,
            exported: service.exported,
            has_export_annotation: service.has_export_annotation,
            readiness: service.readiness.clone(),
            sticky: service.sticky,
            overrides: service.overrides,
            autoscaler: service.autoscaler.clone(),
            probe: service.probe.as_ref().map(|probe| &*arena.alloc_str(&probe.to_string())),
            bindings: PackedList::new(&service.bindings, arena),
        }
    }

    /// Converts back to a `Service`. Its field `route` (host names from annotations) is not restored.
    pub fn to_service(&self, key: &ServiceKey) -> Service {
        Service {
            key: key.clone(),
            exposure: self.exposure,
            cluster_address: match &self.cluster_addresses {
                Some(addresses) => ClusterAddress::Virtual(addresses.iter().collect()),
                None => ClusterAddress::Headless,
            },
            ingress: self.ingress.iter().collect(),
            hostnames: self.hostnames.iter().map(Arc::from).collect(),
            replaced_status: self.replaced_status.clone(),
            is_internal: self.is_internal,
            is_external_name: self.is_external_name,
            is_node_port: self.is_node_port,
            gateway: self.gateway.clone(),
            ports: self.ports.to_ports().collect(),
            has_selector: self.has_selector,
            exported: self.exported,
            has_export_annotation: self.has_export_annotation,
            readiness: self.readiness.clone(),
            sticky: self.sticky,
            overrides: self.overrides,
            autoscaler: self.autoscaler.clone(),
            probe: self.probe(),
            bindings: self.bindings.iter().collect(),
            route: None,
        }
    }

    pub fn is_headless(&self) -> bool {
        self.cluster_addresses.is_none()
    }

    /// Reports whether the load balancer has an address or a host name.
    pub fn has_ingress(&self) -> bool {
        !self.ingress.is_empty() || !self.hostnames.is_empty()
    }

    /// Returns the addresses in the Service's status. Those in annotations prove nothing, because anybody can write them.
    pub fn assigned_addresses(&self) -> impl Iterator<Item = Address<'_>> {
        // If annotations have replaced the addresses, `ingress` and `hostnames` have the annotated ones.
        let is_annotated = self.replaced_status.is_some();
        let published = self.ingress.iter().map(Address::Ip).chain(self.hostnames.iter().map(Address::Name));
        let replaced = self.replaced_status.iter().flat_map(|status| Address::all(status));
        published.filter(move |_| !is_annotated).chain(replaced)
    }

    /// Reports whether `address` is one of the [addresses in the Service's status](StoredService::assigned_addresses).
    pub fn has_assigned_address(&self, address: Address<'_>) -> bool {
        self.assigned_addresses().any(|assigned| assigned == address)
    }

    /// Returns the probe settings; `None`: the defaults.
    pub fn probe(&self) -> Option<Arc<ProbeSpec>> {
        // The stored text has the number of its port, so parsing needs no port names.
        ProbeSpec::parse_for_route(self.probe?).ok().map(Arc::new)
    }

    /// Returns whether the Service is ready, and which of its ports have no ready endpoint. `slices` has the port list of
    /// each EndpointSlice with a ready endpoint; these lists can differ from the Service's ports.
    fn readiness_by_port(&self, slices: &[PackedList<'_, StoredPort<'_>>]) -> Readiness {
        let served: BTreeSet<(Protocol, &[u8])> = slices.iter().flat_map(|ports| ports.names()).collect();
        let ports = self.ports.to_ports().zip(self.ports.names());
        let unready_ports: Vec<Port> = ports.filter(|(_, name)| !served.contains(name)).map(|(port, _)| port).collect();
        if unready_ports.is_empty() || unready_ports.len() < self.ports.names().count() {
            return Readiness { ready: true, unready_ports, ..Readiness::default() };
        }
        // Slices without a selector can have ports of another name: Cilium writes such slices for the Services
        // of its ingress controller and forwards the traffic itself.
        let has_foreign_ports = !self.has_selector && !served.is_empty();
        Readiness { ready: has_foreign_ports, has_foreign_ports, ..Readiness::default() }
    }
}

/// [`EndpointSlice`] without its namespace and service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSlice<'a> {
    /// Object name. As bytes, it needs no check for UTF-8 when it is decoded.
    pub name: &'a [u8],
    /// `Ready` if any endpoint is ready, else `Unready` or `NoEndpoint`. Readiness checks need not decode `endpoints`.
    state: EndpointState,
    /// True if an endpoint is ready but not serving, which is how Kubernetes applies `publishNotReadyAddresses`.
    is_starting: bool,
    has_all_ports: bool,
    pub endpoint_count: usize,
    pub endpoints: PackedList<'a, Endpoint>,
    pub ports: PackedList<'a, StoredPort<'a>>,
}

impl<'a> StoredSlice<'a> {
    /// Packs a slice with its first `max_endpoints` endpoints.
    pub fn new(slice: &'a EndpointSlice, max_endpoints: usize, arena: &'a Bump) -> StoredSlice<'a> {
        let endpoints = &slice.endpoints[..slice.endpoints.len().min(max_endpoints)];
        let state = if endpoints.is_empty() {
            EndpointState::NoEndpoint
        } else if endpoints.iter().any(|endpoint| endpoint.ready && endpoint.serving) {
            EndpointState::Ready
        } else {
            EndpointState::Unready
        };
        StoredSlice {
            name: slice.name.as_bytes(),
            state,
            is_starting: endpoints.iter().any(|endpoint| endpoint.ready && !endpoint.serving),
            has_all_ports: slice.has_all_ports,
            endpoint_count: endpoints.len(),
            endpoints: PackedList::new(endpoints, arena),
            ports: PackedList::new(slice.ports.iter().map(StoredPort::new), arena),
        }
    }

    pub fn object_name(&self) -> Arc<str> {
        String::from_utf8_lossy(self.name).into()
    }

    /// Decodes the EndpointSlice object of the service `key`.
    pub fn to_slice(&self, key: &ServiceKey) -> EndpointSlice {
        EndpointSlice {
            namespace: key.namespace.clone(),
            name: self.object_name(),
            service: key.name.clone(),
            endpoints: self.endpoints.iter().collect(),
            ports: self.ports.to_ports().collect(),
            has_all_ports: self.has_all_ports,
        }
    }
}

/// State of the endpoints of a slice or a service, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum EndpointState {
    NoEndpoint,
    Unready,
    Ready,
}

/// Stored form of a [`Port`]. Its name is kept as plain bytes, so decoding does not validate the name again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredPort<'a> {
    /// Name of the port; empty if it has none.
    name: &'a [u8],
    protocol: Protocol,
    number: NonZeroU16,
}

impl<'a> StoredPort<'a> {
    fn new(port: &'a Port) -> StoredPort<'a> {
        let name = port.name.as_ref().map(Label::as_bytes).unwrap_or_default();
        StoredPort { name, protocol: port.protocol, number: port.number }
    }
}

impl<'a> PackedList<'a, StoredPort<'a>> {
    pub fn to_ports(&self) -> impl Iterator<Item = Port> {
        self.iter().map(|StoredPort { name, protocol, number }| Port {
            name: (!name.is_empty()).then(|| Label::from_valid(name)),
            protocol,
            number,
        })
    }

    /// Returns the protocol and the name of each port. They link the ports of a slice to those of its Service.
    fn names(&self) -> impl Iterator<Item = (Protocol, &'a [u8])> {
        self.iter().map(|port| (port.protocol, port.name))
    }
}

/// List of encoded items. It borrows the bytes from which it was decoded, and can be skipped or compared as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PackedList<'a, T>(&'a [u8], PhantomData<T>);

impl<'a, T: Serialize + Deserialize<'a>> PackedList<'a, T> {
    pub fn new(items: impl IntoIterator<Item: Borrow<T>>, arena: &'a Bump) -> Self {
        PackedList(encode::<T>(items, arena), PhantomData)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = T> + use<'a, T> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let (item, remaining) = postcard::take_from_bytes(rest).expect("the list has encoded its items");
            rest = remaining;
            Some(item)
        })
    }
}

impl<T> Default for PackedList<'_, T> {
    fn default() -> Self {
        PackedList(&[], PhantomData)
    }
}

impl<T> Serialize for PackedList<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a, T> Deserialize<'de> for PackedList<'a, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(deserializer).map(|bytes| PackedList(bytes, PhantomData))
    }
}

/// Returns an arena for the encoding of one entry. Its size suffices for most entries, and glibc caches blocks of this size.
pub(super) fn new_arena() -> Bump {
    Bump::with_capacity(900)
}

/// Encodes the items one after the other.
pub(super) fn encode<T: Serialize>(items: impl IntoIterator<Item: Borrow<T>>, arena: &Bump) -> &[u8] {
    let items = items.into_iter();
    // An empty list needs no space in the arena.
    let (min_count, _) = items.size_hint();
    let capacity = if min_count == 0 { 0 } else { 64 };
    let bytes = bumpalo::collections::Vec::with_capacity_in(capacity, arena);
    let mut serializer = postcard::Serializer { output: ArenaOutput(bytes) };
    for item in items {
        item.borrow().serialize(&mut serializer).expect("stored types can be encoded");
    }
    serializer.output.0.into_bump_slice()
}

/// Output of postcard in an arena. postcard's own output for such vectors copies one byte at a time.
struct ArenaOutput<'a>(bumpalo::collections::Vec<'a, u8>);

impl Flavor for ArenaOutput<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        match bytes {
            // Most lengths and numbers have one byte, for which a call of `memcpy` would be slow.
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice_copy(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}
