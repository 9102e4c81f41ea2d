//! Conversion of Services.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use signpost_core::index::Object;
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{
    AnnotationOverrides, ClusterAddress, Exposure, Load, MAX_PORTS, Port, Reason, Service, ServiceBinding, is_host_name,
};
use signpost_core::settings::{ClusterConfig, ExportRule};
use signpost_core::table::missing_export;

use super::fields::{
    ADDRESSES, PortNames, address, first_entries, is_unusable, port_name, port_number, protocol, service_key,
    usable_address, usable_address_at,
};
use super::hosts::service_route;
use super::{Converted, Fault, exclusion};
use crate::source::raw;

/// Maximum number of a load balancer's `ingress` entries. Clouds give 1 to 3, large load balancers some dozens.
pub const MAX_INGRESS: usize = 100;
/// Maximum number of `ingress` entries with a host name but no address. Each of these names is resolved regularly.
pub const MAX_HOSTNAMES: usize = 8;
/// Maximum number of `clusterIPs`. The API server allows one per address family.
pub const MAX_CLUSTER_IPS: usize = 2;

/// TTLs in seconds that an annotation may request.
pub(super) const TTL_SECONDS: RangeInclusive<u32> = 5..=86_400;

pub fn service(raw: raw::RawService, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(reason) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, reason);
    }
    let exported = match exposure(&raw, cluster) {
        // If ServiceExports decide about exports, every Service is converted: its ServiceExport may arrive
        // before or after it. In the same way, a route may name any Service as its backend.
        Ok(Some((exposure, exported))) if exported || cluster.uses_service_exports() || cluster.hosts => {
            (exposure, exported)
        }
        Ok(Some(_)) => return Converted::NotExported(key, missing_export(cluster.export)),
        Ok(None) => return Converted::NotExported(key, Reason::ExternalName),
        Err(problem) => return Converted::malformed(key, problem),
    };
    let mut omitted = Vec::new();
    match build_service(raw, exported, cluster, &mut omitted) {
        Ok(service) => Converted::Object { object: Object::Service(service), omitted },
        Err(problem) => Converted::malformed(key, problem),
    }
}

/// Returns the Service's reachability from other clusters, and whether the cluster's export rule includes it.
/// `None`: a Service of type ExternalName, which is never exported.
fn exposure(raw: &raw::RawService, cluster: &ClusterConfig) -> Result<Option<(Exposure, bool)>, Reason> {
    let exposure = match raw.spec.kind.as_str() {
        "LoadBalancer" => Exposure::LoadBalancer,
        "" | "ClusterIP" | "NodePort" => Exposure::ClusterOnly,
        "ExternalName" => return Ok(None),
        other => return Err(Fault::NOT_A_SERVICE_TYPE.at("spec.type", other)),
    };
    let exported = match cluster.export {
        ExportRule::LoadBalancer => exposure == Exposure::LoadBalancer,
        ExportRule::Annotated => raw.metadata.annotations.export.as_deref() == Some("true"),
        ExportRule::ServiceExport | ExportRule::Nothing => false,
        ExportRule::All => true,
    };
    Ok(Some((exposure, exported)))
}

fn build_service(
    raw: raw::RawService,
    (exposure, exported): (Exposure, bool),
    cluster: &ClusterConfig,
    omitted: &mut Vec<Reason>,
) -> Result<Service, Reason> {
    let key = service_key(&raw.metadata)?;
    let cluster_address = cluster_address(&raw.spec, omitted)?;
    let ports = service_ports(&raw.spec.ports, &cluster_address, omitted)?;
    let AnnotationValues { overrides, addresses, probe } =
        parse_annotations(&raw.metadata.annotations, exposure, &ports, omitted);
    // A Service that is no longer of type LoadBalancer may still have the old address in its status.
    let LoadBalancerAddresses { ingress, hostnames, ip_mode_proxy } = match exposure {
        Exposure::LoadBalancer if !addresses.is_empty() => {
            LoadBalancerAddresses { ingress: addresses, ..LoadBalancerAddresses::default() }
        }
        Exposure::LoadBalancer => load_balancer_addresses(&raw.status.load_balancer.ingress, omitted)?,
        Exposure::ClusterOnly => LoadBalancerAddresses::default(),
    };
    let (has_selector, sticky) = (raw.spec.has_selector, raw.spec.session_affinity == "ClientIP");
    let bindings = bindings(&raw.spec.ports, &ports);
    let route = if cluster.hosts { service_route(&raw.metadata, &key, omitted).map(Box::new) } else { None };
    Ok(Service {
        key,
        exposure,
        cluster_address,
        ingress,
        hostnames,
        ports,
        has_selector,
        exported,
        sticky,
        ip_mode_proxy,
        overrides,
        probe: probe.map(Arc::new),
        bindings,
        route,
    })
}

/// Returns the bindings of the ports that have an `appProtocol`. `ports` are the converted entries of `raw`.
fn bindings(raw: &raw::RawList<raw::ServicePort>, ports: &[Port]) -> Vec<ServiceBinding> {
    let raw::RawList::Items(raw) = raw else { return Vec::new() };
    let declared = raw.iter().zip(ports).filter(|(raw, _)| !raw.app_protocol.is_empty());
    let mut bindings =
        declared.filter_map(|(raw, port)| ServiceBinding::from_app_protocol(&raw.app_protocol, port)).collect();
    ServiceBinding::normalize(&mut bindings);
    bindings
}

/// Valid values of a Service's `signpost.dev/` annotations.
struct AnnotationValues {
    overrides: AnnotationOverrides,
    /// Addresses that replace those of the load balancer.
    addresses: Vec<IpAddr>,
    probe: Option<ProbeSpec>,
}

/// Parses the annotations. An invalid one is added to `omitted` and does not affect the others.
fn parse_annotations(
    annotations: &raw::RawAnnotations,
    exposure: Exposure,
    ports: &[Port],
    omitted: &mut Vec<Reason>,
) -> AnnotationValues {
    let mut values = AnnotationValues { overrides: AnnotationOverrides::default(), addresses: Vec::new(), probe: None };
    for (name, value) in &annotations.settings {
        let fault = match name.as_str() {
            // Host names are part of the Service's route.
            "hostname" => None,
            "address" | "probe" if exposure == Exposure::ClusterOnly => Some(Fault::NOT_A_LOAD_BALANCER),
            "address" => match parse_addresses(value) {
                Some(addresses) => {
                    let path = format!("metadata.annotations[{}{name}]", raw::ANNOTATION_PREFIX);
                    values.addresses = first_entries(&path, &addresses, MAX_INGRESS, ADDRESSES, omitted).to_vec();
                    None
                }
                None => Some(Fault::INVALID_ADDRESS_LIST),
            },
            "probe" => match ProbeSpec::parse(value, ports) {
                Ok(probe) => {
                    values.probe = Some(probe);
                    None
                }
                Err(error) => Some(Fault::invalid_probe(error)),
            },
            _ => set_override(&mut values.overrides, name, value),
        };
        let path = || format!("metadata.annotations[{}{name}]", raw::ANNOTATION_PREFIX);
        omitted.extend(fault.map(|fault| fault.at(path(), value)));
    }
    values
}

/// Applies the annotation `weight`, `ttl` or `load`. Returns the fault of an invalid value or of another name.
pub(super) fn set_override(overrides: &mut AnnotationOverrides, name: &str, value: &str) -> Option<Fault> {
    match name {
        "weight" => {
            let weight = value.parse().ok().filter(|weight| *weight <= AnnotationOverrides::MAX_WEIGHT);
            set_or_fault(&mut overrides.weight, weight, Fault::INVALID_WEIGHT)
        }
        "ttl" => {
            let ttl = value.parse().ok().filter(|ttl| TTL_SECONDS.contains(ttl));
            set_or_fault(&mut overrides.ttl, ttl, Fault::INVALID_TTL)
        }
        "load" => set_or_fault(&mut overrides.load, Load::parse(value).ok(), Fault::INVALID_LOAD_ANNOTATION),
        _ => Some(Fault::UNKNOWN_ANNOTATION),
    }
}

fn set_or_fault<T>(place: &mut Option<T>, value: Option<T>, fault: Fault) -> Option<Fault> {
    *place = value;
    if place.is_none() { Some(fault) } else { None }
}

fn parse_addresses(text: &str) -> Option<Vec<IpAddr>> {
    let mut addresses = Vec::new();
    for word in text.split(',') {
        let address = word.trim().parse::<IpAddr>().ok()?.to_canonical();
        if is_unusable(address) {
            return None;
        }
        // One address more than the limit reveals a list that is too long.
        if addresses.len() <= MAX_INGRESS && !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Some(addresses)
}

fn cluster_address(spec: &raw::ServiceSpec, omitted: &mut Vec<Reason>) -> Result<ClusterAddress, Reason> {
    if spec.cluster_ip == "None" || spec.cluster_ips.first().is_some_and(|ip| ip == "None") {
        return Ok(ClusterAddress::Headless);
    }
    let cluster_ips = first_entries("spec.clusterIPs", &spec.cluster_ips, MAX_CLUSTER_IPS, ADDRESSES, omitted);
    let mut addresses = Vec::with_capacity(cluster_ips.len());
    if cluster_ips.is_empty() && !spec.cluster_ip.is_empty() {
        addresses.push(usable_address("spec.clusterIP", &spec.cluster_ip)?);
    }
    for (i, ip) in cluster_ips.iter().enumerate() {
        addresses.push(usable_address_at(|| format!("spec.clusterIPs[{i}]"), ip)?);
    }
    Ok(ClusterAddress::Virtual(addresses))
}

/// Addresses of a load balancer.
#[derive(Default)]
pub(super) struct LoadBalancerAddresses {
    pub ingress: Vec<IpAddr>,
    pub hostnames: Vec<Arc<str>>,
    /// See [`Service::ip_mode_proxy`].
    ip_mode_proxy: bool,
}

/// Returns the addresses and host names from a load balancer's status, in their order. An unusable entry is
/// added to `omitted` and does not make the Service invalid, because the other addresses still work.
pub(super) fn load_balancer_addresses(
    entries: &[raw::LoadBalancerIngress],
    omitted: &mut Vec<Reason>,
) -> Result<LoadBalancerAddresses, Reason> {
    const PATH: &str = "status.loadBalancer.ingress";
    let entries = first_entries(PATH, entries, MAX_INGRESS, "entries", omitted);
    let mut addresses = Vec::with_capacity(entries.len());
    let mut hostnames = Vec::new();
    for (i, entry) in entries.iter().enumerate() {
        if !entry.ip.is_empty() {
            let address = address(|| format!("{PATH}[{i}].ip"), &entry.ip)?;
            if is_unusable(address) {
                omitted.push(Fault::UNUSABLE_INGRESS_ADDRESS.at(format!("{PATH}[{i}].ip"), address));
            } else if !addresses.contains(&address) {
                addresses.push(address);
            }
        } else if !entry.hostname.is_empty() {
            let path = || format!("{PATH}[{i}].hostname");
            match hostname(&entry.hostname) {
                Some(name) if hostnames.contains(&name) => {}
                Some(name) => hostnames.push(name),
                None => omitted.push(Fault::INVALID_INGRESS_HOSTNAME.at(path(), &entry.hostname)),
            }
        }
    }
    hostnames.truncate(first_entries(PATH, &hostnames, MAX_HOSTNAMES, "host names", omitted).len());
    let ip_mode_proxy = !entries.is_empty() && entries.iter().all(|entry| entry.ip_mode == "Proxy");
    Ok(LoadBalancerAddresses { ingress: addresses, hostnames, ip_mode_proxy })
}

/// Returns the host name in the form in which it is resolved: lower case, without the final dot.
pub(super) fn hostname(text: &str) -> Option<Arc<str>> {
    let text = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    is_host_name(&text).then(|| text.into())
}

pub(super) fn service_ports(
    list: &raw::RawList<raw::ServicePort>,
    cluster_address: &ClusterAddress,
    omitted: &mut Vec<Reason>,
) -> Result<Vec<Port>, Reason> {
    let raw = match list {
        raw::RawList::Items(items) => items.as_slice(),
        // The API server refuses a Service without ports unless it is headless. A manifest without `ports` is
        // accepted and yields addresses only. `ports: null` is rejected: most likely a template lost its
        // list, and accepting it would silently remove the SRV records.
        raw::RawList::Absent => &[],
        raw::RawList::Null => match cluster_address {
            ClusterAddress::Headless => &[],
            ClusterAddress::Virtual(_) => return Err(Fault::NULL_LIST.at("spec.ports", "null")),
        },
    };
    let raw = first_entries("spec.ports", raw, MAX_PORTS, "ports", omitted);
    let mut seen = PortNames::default();
    let mut ports = Vec::with_capacity(raw.len());
    for (i, port) in raw.iter().enumerate() {
        let field = |name: &str| format!("spec.ports[{i}].{name}");
        let number = port_number(|| field("port"), port.port)?;
        let protocol = protocol(|| field("protocol"), &port.protocol)?;
        let name = port_name(|| field("name"), &port.name)?;
        if name.is_none() && raw.len() > 1 {
            return Err(Fault::UNNAMED_PORT.at(field("name"), &port.name));
        }
        seen.insert(|| field("name"), &port.name)?;
        ports.push(Port { name, protocol, number });
    }
    Ok(ports)
}
