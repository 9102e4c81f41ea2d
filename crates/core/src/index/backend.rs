//! Backend of a service in one cluster: the Service object joined with the EndpointSlices.

use std::collections::BTreeMap;
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;

use super::stored::{ReadinessRules, StoredEntry, StoredSlice};
use crate::model::{AutoscalerAnnotation, ClusterAddress, ClusterBackend, ClusterId, Label, Pod, Port, Readiness};

/// Returns a cluster's addresses, ports and readiness for one service, from the Service and slices in `entry`; `None` if
/// there is no Service with addresses of its own. `spare` contains unused results whose buffers are reused.
pub(super) fn build_backend(
    spare: &mut Vec<ClusterBackend>,
    cluster: ClusterId,
    entry: &StoredEntry<'_>,
    rules: ReadinessRules,
    export_created_at: Option<u64>,
) -> Option<ClusterBackend> {
    let service = entry.service.as_ref().filter(|service| !service.is_external_name)?;
    let mut backend = spare.pop().unwrap_or_else(|| ClusterBackend::empty(cluster));
    backend.cluster = cluster;
    backend.exposure = service.exposure;
    let previous = mem::replace(&mut backend.cluster_address, ClusterAddress::Headless);
    if let Some(stored) = &service.cluster_addresses {
        let mut addresses = match previous {
            ClusterAddress::Virtual(addresses) => addresses,
            ClusterAddress::Headless => Vec::new(),
        };
        addresses.clear();
        addresses.extend(stored.iter());
        backend.cluster_address = ClusterAddress::Virtual(addresses);
    }
    backend.ingress.clear();
    backend.ingress.extend(service.ingress.iter());
    backend.hostnames.clear();
    backend.hostnames.extend(service.hostnames.iter().map(Arc::from));
    backend.is_internal = service.is_internal;
    backend.ports.clear();
    backend.ports.extend(service.ports.to_ports());
    let Readiness { ready, is_starting, is_below_minimum, unready_ports, .. } = entry.readiness(rules);
    backend.ready = ready;
    backend.is_starting = is_starting;
    backend.unready_ports = unready_ports;
    backend.is_below_minimum = is_below_minimum;
    backend.exported = service.exported;
    backend.export_created_at = export_created_at;
    backend.sticky = service.sticky;
    backend.overrides = service.overrides;
    backend.names_autoscaler = matches!(service.autoscaler.as_deref(), Some(AutoscalerAnnotation::Named(_)));
    backend.probe = service.probe();
    backend.bindings = service.bindings.iter().collect();
    backend.pods.clear();
    if service.is_headless() {
        backend.pods = pods(&entry.slices.iter().collect::<Vec<_>>(), rules.unready_endpoints);
    }
    Some(backend)
}

/// Hostname, addresses and ports of one endpoint of a headless Service, merged from all EndpointSlices that contain it.
#[derive(Default)]
struct MergedEndpoint {
    hostname: Option<Label>,
    addresses: Vec<IpAddr>,
    /// Port lists of the EndpointSlices that contain this endpoint, as indexes into the service's port lists.
    port_lists: Vec<usize>,
}

impl MergedEndpoint {
    /// Returns the pod with the ports of all its slices. `port_lists` are the port lists of the service.
    fn into_pod(mut self, hostname: Label, port_lists: &[Arc<[Port]>]) -> Pod {
        self.port_lists.sort_unstable();
        self.port_lists.dedup();
        let ports = match self.port_lists[..] {
            [only] => port_lists[only].clone(),
            _ => sorted_ports(self.port_lists.iter().flat_map(|list| port_lists[*list].iter().cloned()).collect()),
        };
        Pod { hostname, addresses: self.addresses, ports }
    }
}

/// Returns the pods of a headless Service from its EndpointSlices. Unready ones are included if `with_unready` is set.
///
/// Endpoints with the same hostname form one pod; for example, a dual-stack pod is in one slice per address family. An
/// address that is in several slices gets the ports of all of them. Its hostname comes from the first slice, in the order
/// of names, that gives one.
fn pods(slices: &[StoredSlice<'_>], with_unready: bool) -> Vec<Pod> {
    // Nearly all slices of a Service have the same ports, so pods share the lists. One list per pod would take
    // (number of pods) x (number of ports) steps for each change.
    let mut port_lists: Vec<Arc<[Port]>> = Vec::new();
    let mut previous_ports = None;
    let mut addresses: BTreeMap<IpAddr, MergedEndpoint> = BTreeMap::new();
    for slice in slices {
        if previous_ports != Some(&slice.ports) {
            port_lists.push(sorted_ports(slice.ports.to_ports().collect()));
            previous_ports = Some(&slice.ports);
        }
        for endpoint in slice.endpoints.iter().filter(|endpoint| with_unready || endpoint.ready) {
            for address in endpoint.addresses {
                let merged = addresses.entry(address).or_default();
                if merged.hostname.is_none() {
                    merged.hostname.clone_from(&endpoint.hostname);
                }
                merged.port_lists.push(port_lists.len() - 1);
            }
        }
    }

    let mut pods: BTreeMap<Label, MergedEndpoint> = BTreeMap::new();
    for (address, merged) in addresses {
        let hostname = merged.hostname.unwrap_or_else(|| address_label(address));
        let pod = pods.entry(hostname).or_default();
        // The map yields addresses in ascending order without duplicates.
        pod.addresses.push(address);
        pod.port_lists.extend(merged.port_lists);
    }
    pods.into_iter().map(|(hostname, merged)| merged.into_pod(hostname, &port_lists)).collect()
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
    use super::super::tests::slice;
    use super::*;

    fn format_pods(slices: &[&str]) -> Vec<String> {
        let slices: Vec<_> = slices.iter().map(|text| slice(text)).collect();
        let arena = bumpalo::Bump::new();
        let slices: Vec<_> = slices.iter().map(|slice| StoredSlice::new(slice, usize::MAX, &arena)).collect();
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
