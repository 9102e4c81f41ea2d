//! Backend of a service in one cluster: the Service object joined with the EndpointSlices.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;

use super::packed::{
    PackedAddresses, PackedBalancerNames, PackedBindings, PackedEndpoints, PackedEntry, PackedPorts, StoredEndpoint,
    text,
};
use super::readiness_losses::EndpointState;
use crate::model::probe_spec::ProbeSpec;
use crate::model::{
    AnnotationOverrides, ClusterAddress, ClusterBackend, ClusterId, Endpoint, EndpointSlice, Exposure, Label, Moment,
    Pod, Port, Protocol, Service, ServiceKey,
};

/// Service and EndpointSlices that a cluster has for one service key, decoded from their packed form.
#[derive(Debug, PartialEq, Eq, Default)]
pub(super) struct DecodedEntry<'a> {
    /// Service object; `None` if the cluster has only EndpointSlices for the key.
    pub service: Option<StoredService<'a>>,
    /// EndpointSlices, ordered by object name.
    pub slices: Vec<StoredSlice<'a>>,
}

/// Service object without its namespace and name.
#[derive(Debug, PartialEq, Eq, Clone)]
pub(super) struct StoredService<'a> {
    pub exposure: Exposure,
    pub is_headless: bool,
    /// `spec.clusterIPs`; empty for a headless Service.
    pub cluster_addresses: PackedAddresses<'a>,
    pub ingress: PackedAddresses<'a>,
    pub hostnames: PackedBalancerNames<'a>,
    /// Time at which `ingress` and `hostnames` are removed. The Service has lost them, but they stay for a
    /// grace period.
    pub ingress_until: Option<Moment>,
    pub ports: PackedPorts<'a>,
    pub has_selector: bool,
    pub slice_wait: SliceWait,
    pub exported: bool,
    pub sticky: bool,
    pub ip_mode_proxy: bool,
    pub overrides: AnnotationOverrides,
    /// Probe settings in text form; empty: none.
    pub probe: &'a str,
    pub bindings: PackedBindings<'a>,
}

/// Readiness of a Service in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Readiness {
    pub ready: bool,
    /// Ports without a ready endpoint, if the Service is ready because of its other ports.
    pub unready_ports: Vec<Port>,
}

/// Rules for the readiness of Services whose EndpointSlices or slice ports are missing. They follow from the
/// cluster's [`SlicePolicy`](super::SlicePolicy) and its other objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadinessRules {
    /// True if a Service with a selector is ready without slices.
    pub without_slices: bool,
    /// True if a Service without a selector is ready without slices. No controller creates them, so there is no
    /// grace period: a deleted last slice means that the endpoints are gone. Patroni, for example, empties
    /// its Endpoints while it has no leader, and Kubernetes then deletes their slice.
    pub without_selector: bool,
    /// True if a Service is ready although no slice has any of its ports.
    pub without_ports: bool,
    /// True if unready endpoints count as ready, see [`readiness_losses`](super::readiness_losses).
    pub unready_endpoints: bool,
}

/// Grace period of a Service whose EndpointSlices are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SliceWait {
    /// State without a grace period: the Service has slices or no selector, or the cluster's slices are not listed yet.
    /// Next state when the slices of a Service with a selector are missing: `Until` if it was ready,
    /// otherwise `Over`.
    NotNeeded,
    /// The Service still counts as ready, because its controller may not have created the slices yet.
    /// Next state: `NotNeeded` when a slice arrives or the selector is removed, `Over` at this time.
    Until(Moment),
    /// The Service is not ready. Next state: `NotNeeded` when a slice arrives or the selector is removed.
    Over,
}

/// EndpointSlice object without its namespace and service.
#[derive(Debug, PartialEq, Eq, Clone)]
pub(super) struct StoredSlice<'a> {
    pub name: &'a [u8],
    pub endpoints: PackedEndpoints<'a>,
    pub ports: PackedPorts<'a>,
}

impl StoredService<'_> {
    /// Decodes the Service object without its route.
    pub fn to_service(&self, key: &ServiceKey) -> Service {
        let ports: Vec<Port> = self.ports.iter().collect();
        Service {
            key: key.clone(),
            exposure: self.exposure,
            cluster_address: match self.is_headless {
                true => ClusterAddress::Headless,
                false => ClusterAddress::Virtual(self.cluster_addresses.iter().collect()),
            },
            ingress: self.ingress.iter().collect(),
            hostnames: self.hostnames.iter().map(Arc::from).collect(),
            has_selector: self.has_selector,
            exported: self.exported,
            sticky: self.sticky,
            ip_mode_proxy: self.ip_mode_proxy,
            overrides: self.overrides,
            probe: parse_probe(self.probe, &ports),
            bindings: self.bindings.to_vec(),
            route: None,
            ports,
        }
    }

    /// Returns whether the Service is ready, given its slices.
    ///
    /// An endpoint only counts for the ports of its slice, because kube-proxy forwards no others. A slice lacks
    /// a port if its pods have no container port with the name in `targetPort`. The records of headless
    /// Services contain the pods and need no port.
    ///
    /// Two slices can contain the same address while a controller moves an endpoint between them. The
    /// endpoint is then ready if one copy is both ready and serving. A wrong "ready" ends with the next
    /// event, but a wrong "not ready" would remove the cluster from answers. Conditions from two copies are
    /// not combined, because the result could be an endpoint that neither copy calls ready.
    pub fn readiness<'a>(&self, slices: impl Iterator<Item = StoredSlice<'a>>, rules: ReadinessRules) -> Readiness {
        let mut slices = slices.peekable();
        if slices.peek().is_none() {
            return Readiness { ready: self.is_ready_without_slices(rules), unready_ports: Vec::new() };
        }
        let mut incomplete = Vec::new();
        let is_ready = |endpoint: StoredEndpoint<'_>| rules.unready_endpoints || endpoint.is_ready();
        for slice in slices.filter(|slice| slice.endpoints.iter().any(is_ready)) {
            // Kubernetes lists the ports in the order of the Service.
            if self.is_headless || slice.ports.names().eq(self.ports.names()) {
                return Readiness { ready: true, unready_ports: Vec::new() };
            }
            incomplete.push(slice.ports);
        }
        if incomplete.is_empty() { Readiness::default() } else { self.readiness_by_port(&incomplete, rules) }
    }

    /// Returns the readiness by the ports of the slices with a ready endpoint, which can differ from those of the
    /// Service.
    fn readiness_by_port(&self, slices: &[PackedPorts<'_>], rules: ReadinessRules) -> Readiness {
        let served: BTreeSet<(Protocol, &[u8])> = slices.iter().flat_map(|ports| ports.names()).collect();
        let ports = self.ports.iter().zip(self.ports.names());
        let unready_ports: Vec<Port> = ports.filter(|(_, name)| !served.contains(name)).map(|(port, _)| port).collect();
        if unready_ports.is_empty() || unready_ports.len() < self.ports.names().count() {
            return Readiness { ready: true, unready_ports };
        }
        // Slices without a selector can have ports of another name: Cilium writes such slices for the Services
        // of its ingress controller and forwards the traffic itself.
        let has_own_ports = !self.has_selector && !served.is_empty();
        Readiness { ready: rules.without_ports || has_own_ports, unready_ports: Vec::new() }
    }

    fn is_ready_without_slices(&self, rules: ReadinessRules) -> bool {
        let within_grace = match self.slice_wait {
            SliceWait::NotNeeded | SliceWait::Until(_) => true,
            SliceWait::Over => false,
        };
        if self.has_selector { rules.without_slices || within_grace } else { rules.without_selector }
    }

    /// Reports whether `object`, as just received, equals the stored object.
    pub fn equals(&self, object: &StoredService<'_>) -> bool {
        let ingress_same = match self.ingress_until {
            Some(_) => object.ingress.is_empty() && object.hostnames.is_empty(),
            None => object.ingress == self.ingress && object.hostnames == self.hostnames,
        };
        ingress_same
            && self.exposure == object.exposure
            && self.is_headless == object.is_headless
            && self.cluster_addresses == object.cluster_addresses
            && self.ports == object.ports
            && self.has_selector == object.has_selector
            && self.exported == object.exported
            && self.sticky == object.sticky
            && self.ip_mode_proxy == object.ip_mode_proxy
            && self.overrides == object.overrides
            && self.probe == object.probe
            && self.bindings == object.bindings
    }
}

impl StoredSlice<'_> {
    /// Decodes the EndpointSlice object.
    pub fn to_slice(&self, key: &ServiceKey) -> EndpointSlice {
        let endpoint = |stored: StoredEndpoint<'_>| Endpoint {
            addresses: stored.addresses.iter().collect(),
            hostname: stored.hostname.map(Label::from_valid),
            ready: stored.ready,
            serving: stored.serving,
        };
        EndpointSlice {
            namespace: key.namespace.clone(),
            name: text(self.name).into(),
            service: key.name.clone(),
            endpoints: self.endpoints.iter().map(endpoint).collect(),
            ports: self.ports.iter().collect(),
        }
    }
}

/// Parses the text form of probe settings that were valid for these ports.
fn parse_probe(text: &str, ports: &[Port]) -> Option<Arc<ProbeSpec>> {
    let probe = Some(text).filter(|text| !text.is_empty())?;
    ProbeSpec::parse(probe, ports).ok().map(Arc::new)
}

impl DecodedEntry<'_> {
    /// Returns the readiness of the Service, see [`StoredService::readiness`]. Without a Service object, it is not
    /// ready.
    pub fn readiness(&self, rules: ReadinessRules) -> Readiness {
        let service = self.service.as_ref();
        service.map(|service| service.readiness(self.slices.iter().cloned(), rules)).unwrap_or_default()
    }

    pub fn endpoint_state(&self) -> EndpointState {
        EndpointState::new(self.slices.iter().map(|slice| slice.endpoints))
    }

    pub fn is_headless(&self) -> bool {
        self.service.as_ref().is_some_and(|service| service.is_headless)
    }

    /// Reports whether the Service has a selector but no EndpointSlice.
    pub fn lacks_slices(&self) -> bool {
        self.slices.is_empty() && self.service.as_ref().is_some_and(|service| service.has_selector)
    }

    /// Returns the position of the slice with this name, or the position at which to insert it.
    pub fn position(&self, slice: &[u8]) -> Result<usize, usize> {
        self.slices.binary_search_by(|known| known.name.cmp(slice))
    }

    pub fn is_empty(&self) -> bool {
        self.service.is_none() && self.slices.is_empty()
    }
}

/// Returns the backend that results from a cluster's decoded objects; `None` if they include no Service.
/// `spare` contains unused backends whose buffers are reused.
pub(super) fn build_backend(
    spare: &mut Vec<ClusterBackend>,
    cluster: ClusterId,
    entry: &PackedEntry,
    rules: ReadinessRules,
    export_created_at: Option<u64>,
) -> Option<ClusterBackend> {
    let service = entry.service()?;
    let mut backend = spare.pop().unwrap_or_else(|| ClusterBackend::empty(cluster));
    backend.cluster = cluster;
    backend.exposure = service.exposure;
    backend.cluster_address = match mem::replace(&mut backend.cluster_address, ClusterAddress::Headless) {
        _ if service.is_headless => ClusterAddress::Headless,
        ClusterAddress::Virtual(mut addresses) => {
            addresses.clear();
            addresses.extend(service.cluster_addresses.iter());
            ClusterAddress::Virtual(addresses)
        }
        ClusterAddress::Headless => ClusterAddress::Virtual(service.cluster_addresses.iter().collect()),
    };
    backend.ingress.clear();
    backend.ingress.extend(service.ingress.iter());
    backend.hostnames.clear();
    backend.hostnames.extend(service.hostnames.iter().map(Arc::from));
    backend.ports.clear();
    backend.ports.extend(service.ports.iter());
    let Readiness { ready, unready_ports } = service.readiness(entry.slices(), rules);
    (backend.ready, backend.unready_ports) = (ready, unready_ports);
    backend.exported = service.exported;
    backend.export_created_at = export_created_at;
    backend.sticky = service.sticky;
    backend.ip_mode_proxy = service.ip_mode_proxy;
    backend.overrides = service.overrides;
    backend.probe = parse_probe(service.probe, &backend.ports);
    backend.bindings = service.bindings.to_vec();
    backend.pods.clear();
    if service.is_headless {
        backend.pods = pods(&entry.slices().collect::<Vec<_>>(), rules.unready_endpoints);
    }
    Some(backend)
}

/// Parts of a ready address or pod of a headless Service, merged from all slices that contain it.
#[derive(Default)]
struct MergedEndpoint<'a> {
    hostname: Option<&'a [u8]>,
    addresses: Vec<IpAddr>,
    /// Indexes of the port lists.
    port_lists: Vec<usize>,
}

/// Returns the ready endpoints, or all endpoints if `with_unready` is set, grouped by hostname.
///
/// An address in two slices is one endpoint: it has the ports of both slices and the first hostname in the
/// order of slice names. Manually created slices can have one port each. A hostname with several addresses is
/// one pod: a dual-stack pod has one slice per address family.
fn pods(slices: &[StoredSlice<'_>], with_unready: bool) -> Vec<Pod> {
    // Nearly all slices of a Service have the same ports, so pods share the lists. One list per pod would take
    // (number of pods) x (number of ports) steps for each change.
    let mut port_lists: Vec<Arc<[Port]>> = Vec::new();
    let mut previous = None;
    let mut addresses: BTreeMap<IpAddr, MergedEndpoint<'_>> = BTreeMap::new();
    for slice in slices {
        if previous.replace(slice.ports) != Some(slice.ports) {
            port_lists.push(sorted_ports(slice.ports.iter().collect()));
        }
        for endpoint in slice.endpoints.iter().filter(|e| with_unready || e.ready) {
            for address in endpoint.addresses.iter() {
                let merged = addresses.entry(address).or_default();
                merged.hostname = merged.hostname.or(endpoint.hostname);
                merged.port_lists.push(port_lists.len() - 1);
            }
        }
    }
    let mut pods: BTreeMap<Label, MergedEndpoint<'_>> = BTreeMap::new();
    for (address, merged) in addresses {
        let hostname = merged.hostname.map_or_else(|| address_label(address), Label::from_valid);
        let pod = pods.entry(hostname).or_default();
        // The map yields addresses in ascending order without duplicates.
        pod.addresses.push(address);
        pod.port_lists.extend(merged.port_lists);
    }
    let finish = |(hostname, mut pod): (Label, MergedEndpoint<'_>)| {
        pod.port_lists.sort_unstable();
        pod.port_lists.dedup();
        let ports = match pod.port_lists[..] {
            [only] => port_lists[only].clone(),
            _ => sorted_ports(pod.port_lists.iter().flat_map(|list| port_lists[*list].iter().cloned()).collect()),
        };
        Pod { hostname, addresses: pod.addresses, ports }
    };
    pods.into_iter().map(finish).collect()
}

fn sorted_ports(mut ports: Vec<Port>) -> Arc<[Port]> {
    ports.sort_unstable();
    ports.dedup();
    ports.into()
}

/// Returns the address as a label: `10.0.0.1` → `10-0-0-1`, `fd00::1` → `fd00--1`. A label cannot start or
/// end with a hyphen, so `::1` becomes `0--1` and `fd00::` becomes `fd00--0`. Both are valid spellings of the
/// same address and therefore cannot collide with the label of another address.
fn address_label(address: IpAddr) -> Label {
    let mut text = address.to_string().replace(['.', ':'], "-");
    if text.starts_with('-') {
        text.insert(0, '0');
    }
    if text.ends_with('-') {
        text.push('0');
    }
    Label::parse(&text).expect("an address with hyphens is a valid label")
}

#[cfg(test)]
mod tests {
    use super::super::packed::PackedObject;
    use super::super::tests::slice;
    use super::*;

    fn format_pods(slices: &[&str]) -> Vec<String> {
        let packed: Vec<PackedObject> = slices.iter().map(|text| PackedObject::from_slice(&slice(text))).collect();
        let slices: Vec<StoredSlice<'_>> = packed.iter().map(PackedObject::as_slice).collect();
        let format = |pod: Pod| {
            let ports: Vec<u16> = pod.ports.iter().map(|port| port.number.get()).collect();
            format!("{} {:?} {ports:?}", pod.hostname, pod.addresses)
        };
        pods(&slices, false).into_iter().map(format).collect()
    }

    #[test]
    fn pods_are_merged_from_all_slices() {
        let cases: &[(&str, &[&str], &[&str])] = &[
            ("no endpoints", &["s a"], &[]),
            (
                "a pod needs to be ready, but not serving",
                &["s a 10.0.0.1!ready 10.0.0.2!serving 10.0.0.3!"],
                &["10-0-0-2 [10.0.0.2] []"],
            ),
            (
                "pods are ordered by hostname, and their addresses are sorted",
                &["s a 10.0.0.3@b 10.0.0.2@a 10.0.0.1@b port=80"],
                &["a [10.0.0.2] [80]", "b [10.0.0.1, 10.0.0.3] [80]"],
            ),
            (
                "a dual-stack pod with a hostname is one pod",
                &["s a 10.0.0.1@web-0 port=80", "t a fd00::1@web-0 port=80"],
                &["web-0 [10.0.0.1, fd00::1] [80]"],
            ),
            (
                "a dual-stack pod without a hostname is two pods",
                &["s a 10.0.0.1 port=80", "t a fd00::1 port=80"],
                &["10-0-0-1 [10.0.0.1] [80]", "fd00--1 [fd00::1] [80]"],
            ),
            (
                "several addresses without a hostname are several pods",
                &["s a 10.0.0.2,10.0.0.1"],
                &["10-0-0-1 [10.0.0.1] []", "10-0-0-2 [10.0.0.2] []"],
            ),
            (
                "an address in two slices is one endpoint with the ports of both",
                &["s a 10.0.0.1@x port=81 port=80", "t a 10.0.0.1@x port=80 port=79"],
                &["x [10.0.0.1] [79, 80, 81]"],
            ),
            (
                "an address in two slices is ready if one copy is ready",
                &["s a 10.0.0.1@x!", "t a 10.0.0.1@x"],
                &["x [10.0.0.1] []"],
            ),
            (
                "an address has its first hostname",
                &["s a 10.0.0.1", "t a 10.0.0.1@x", "u a 10.0.0.1@y"],
                &["x [10.0.0.1] []"],
            ),
        ];
        for (name, slices, expected) in cases {
            assert_eq!(format_pods(slices), *expected, "{name}");
        }
    }

    #[test]
    fn an_address_becomes_a_valid_label() {
        let cases = [
            ("10.0.0.1", "10-0-0-1"),
            ("fd00::1", "fd00--1"),
            ("::1", "0--1"),
            ("fd00::", "fd00--0"),
            ("::", "0--0"),
            ("::ffff:10.0.0.1", "0--ffff-10-0-0-1"),
            ("2001:db8:1111:2222:3333:4444:5555:6666", "2001-db8-1111-2222-3333-4444-5555-6666"),
        ];
        for (address, expected) in cases {
            assert_eq!(address_label(address.parse().unwrap()).as_str(), expected);
        }
    }
}
