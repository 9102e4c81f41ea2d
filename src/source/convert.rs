//! Conversion of decoded Kubernetes objects ([`raw`]) into the model's objects. Each function validates one kind.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use foldhash::quality::FixedState;
use signpost_core::index::{CLUSTER_LOAD_NAME, Object, ObjectKey};
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::votes::{Heartbeat, HeartbeatContent, VoteReport};
use signpost_core::model::{
    AnnotationOverrides, ClusterAddress, Endpoint, EndpointSlice, Exposure, Label, Load, LoadReport, MAX_PORTS,
    Obstacle, Port, Protocol, Service, ServiceExport, ServiceImport, ServiceKey, is_host_name,
};
use signpost_core::settings::{ClusterConfig, ExportRule};

pub use super::problem::{FieldFault, ObjectProblem};
use super::{directive, raw, report};

/// Maximum number of a load balancer's `ingress` entries. Clouds give 1 to 3, large load balancers some dozens.
pub const MAX_INGRESS: usize = 100;
/// Maximum number of `ingress` entries with a host name but no address. Each of these names is resolved regularly.
pub const MAX_HOSTNAMES: usize = 8;
/// Maximum number of `clusterIPs`. The API server allows one per address family.
pub const MAX_CLUSTER_IPS: usize = 2;
/// Maximum number of endpoints of an EndpointSlice: the API server's limit.
pub const MAX_ENDPOINTS: usize = 1_000;
/// Maximum number of addresses of an endpoint. The API server accepts 100, but kube-proxy ignores all except the first,
/// and the EndpointSlice controller writes only one.
pub const MAX_ADDRESSES: usize = 4;
/// Unit of [`ObjectProblem::LongList`] for lists of addresses.
const ADDRESSES: &str = "addresses";
/// TTLs in seconds that an annotation may request.
const TTL_SECONDS: RangeInclusive<u32> = 5..=86_400;
/// Maximum length of an object name (RFC 1123, as Kubernetes applies it).
const MAX_SUBDOMAIN_LENGTH: usize = 253;

/// Result of converting a Kubernetes object into the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Converted {
    Object {
        object: Object,
        /// Invalid parts of the object. They are logged and counted, and the rest of the object is used.
        omitted: Vec<ObjectProblem>,
    },
    /// Object that the cluster does not export, because of the configuration or because it is being deleted.
    /// It is handled like a deletion.
    NotExported(ObjectKey, Obstacle),
    /// Object that does not concern this cluster's services, such as a slice imported from another cluster.
    /// It is handled like a deletion.
    Ignored(ObjectKey),
    /// Invalid object. Its last valid version stays in use.
    Malformed { key: Option<ObjectKey>, problem: ObjectProblem },
}

pub fn service(raw: raw::RawService, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(obstacle) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, obstacle);
    }
    let exported = match exposure(&raw, cluster) {
        // If ServiceExports decide about exports, every Service is converted: its ServiceExport may arrive
        // before or after it.
        Ok(Some((exposure, exported))) if exported || cluster.uses_service_exports() => (exposure, exported),
        Ok(Some(_)) => return Converted::NotExported(key, missing_export(cluster.export)),
        Ok(None) => return Converted::NotExported(key, Obstacle::ExternalName),
        Err(problem) => return Converted::malformed(key, problem),
    };
    let mut omitted = Vec::new();
    match build_service(raw, exported, &mut omitted) {
        Ok(service) => Converted::Object { object: Object::Service(service), omitted },
        Err(problem) => Converted::malformed(key, problem),
    }
}

pub fn slice(raw: raw::RawEndpointSlice, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(obstacle) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, obstacle);
    }
    let labels = &raw.metadata.labels;
    if labels.multicluster || is_import_controller(labels.managed_by.as_deref()) || raw.address_type == "FQDN" {
        return Converted::Ignored(key);
    }
    let Some(service) = labels.service_name.as_deref().filter(|name| !name.is_empty()) else {
        return Converted::Ignored(key);
    };
    let mut omitted = Vec::new();
    match build_slice(&raw, service, &mut omitted) {
        Ok(slice) => Converted::Object { object: Object::Slice(slice), omitted },
        Err(problem) => Converted::malformed(key, problem),
    }
}

/// Converts a ServiceExport of the MCS API. Only its name and creation time are used.
pub fn service_export(raw: raw::RawServiceExport, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(obstacle) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, obstacle);
    }
    match service_key(&raw.metadata) {
        Ok(key) => {
            let created_at = raw.metadata.created.unwrap_or(ServiceExport::UNKNOWN_CREATION);
            Converted::Object { object: Object::Export(ServiceExport { key, created_at }), omitted: Vec::new() }
        }
        Err(problem) => Converted::malformed(key, problem),
    }
}

/// Converts a ServiceImport of the MCS API: the addresses at which the cluster's own clients reach the service.
pub fn service_import(raw: raw::RawServiceImport, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Obstacle::BeingDeleted);
    }
    let mut omitted = Vec::new();
    let import = service_key(&raw.metadata).and_then(|key| {
        let ips = first_entries("spec.ips", &raw.spec.ips, MAX_CLUSTER_IPS, ADDRESSES, &mut omitted).iter().enumerate();
        let addresses =
            ips.map(|(i, ip)| usable_address_at(|| format!("spec.ips[{i}]"), ip)).collect::<Result<_, _>>()?;
        let ports = service_ports(&raw.spec.ports, &ClusterAddress::Headless, &mut omitted)?;
        Ok(ServiceImport { key, addresses, ports })
    });
    match import {
        Ok(import) => Converted::Object { object: Object::Import(import), omitted },
        Err(problem) => Converted::malformed(key, problem),
    }
}

/// Returns the reason why the cluster exports no object with these metadata.
fn exclusion(metadata: &raw::RawMeta, cluster: &ClusterConfig) -> Option<Obstacle> {
    match () {
        () if !cluster.namespaces.allows(&metadata.namespace) => Some(Obstacle::OtherNamespace),
        () if metadata.deleting => Some(Obstacle::BeingDeleted),
        () => None,
    }
}

/// Returns what a Service lacks that the export rule does not select.
pub fn missing_export(rule: ExportRule) -> Obstacle {
    match rule {
        ExportRule::LoadBalancer => Obstacle::NotALoadBalancer,
        ExportRule::Annotated => Obstacle::NotAnnotated,
        ExportRule::ServiceExport | ExportRule::All | ExportRule::Nothing => Obstacle::NoServiceExport,
    }
}

fn service_key(meta: &raw::RawMeta) -> Result<ServiceKey, ObjectProblem> {
    let namespace = label("metadata.namespace", &meta.namespace)?;
    Ok(ServiceKey { namespace, name: label("metadata.name", &meta.name)? })
}

/// Permitted validity of a published load in seconds.
const VALIDITY_SECONDS: RangeInclusive<i64> = 5..=3_600;
/// Default validity of a published load in seconds.
const DEFAULT_VALIDITY_SECONDS: i64 = 60;

/// Converts a ServiceLoad. It applies to the service with the same namespace and name.
pub fn service_load(raw: raw::RawLoad, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(obstacle) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, obstacle);
    }
    match service_key(&raw.metadata) {
        Ok(service) => load_report(&raw, Some(service)),
        Err(problem) => Converted::malformed(key, problem),
    }
}

pub fn cluster_load(raw: raw::RawLoad, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Obstacle::BeingDeleted);
    }
    if raw.metadata.name != CLUSTER_LOAD_NAME {
        let problem = ObjectProblem::field("metadata.name", &raw.metadata.name, FieldFault::InvalidClusterLoadName);
        return Converted::Malformed { key: Some(key), problem };
    }
    load_report(&raw, None)
}

/// Converts a published load. An invalid load counts as unknown, but still replaces the previous load.
fn load_report(raw: &raw::RawLoad, service: Option<ServiceKey>) -> Converted {
    let mut omitted = Vec::new();
    let text = raw.spec.load.as_ref().map_or("null", |amount| &amount.0);
    let mut load = Load::parse(text).ok();
    if load.is_none() {
        omitted.push(ObjectProblem::field("spec.load", text, FieldFault::InvalidLoad));
    }
    let seconds = raw.spec.valid_for_seconds.unwrap_or(DEFAULT_VALIDITY_SECONDS);
    if !VALIDITY_SECONDS.contains(&seconds) {
        omitted.push(ObjectProblem::field("spec.validForSeconds", seconds, FieldFault::InvalidValidity));
        load = None;
    }
    let valid_for =
        Duration::from_secs(seconds.clamp(*VALIDITY_SECONDS.start(), *VALIDITY_SECONDS.end()).unsigned_abs());
    // The generation counts changes of the spec. An object from a file has none, so its contents are compared, too.
    let version = (&raw.metadata.uid, raw.metadata.generation, text, seconds, &raw.spec.measured_at);
    let fingerprint = FixedState::default().hash_one(version);
    Converted::Object { object: Object::Load(LoadReport { service, load, valid_for, fingerprint }), omitted }
}

/// Converts the heartbeat Lease of a Signpost replica that votes on endpoint health. If the Lease is invalid,
/// the replica abstains.
pub fn heartbeat(raw: raw::RawLease, _: &ClusterConfig) -> Converted {
    if raw.metadata.deleting {
        return Converted::NotExported(raw.metadata.key(), Obstacle::BeingDeleted);
    }
    let (content, omitted) = split_problem(parse_heartbeat(&raw.metadata.annotations));
    let replica = raw.metadata.name.as_str().into();
    Converted::Object { object: Object::Heartbeat(Heartbeat { replica, content }), omitted }
}

/// Splits the result of parsing a vote into the content, if valid, and the list of problems.
fn split_problem<T>(read: Result<T, ObjectProblem>) -> (Option<T>, Vec<ObjectProblem>) {
    match read {
        Ok(content) => (Some(content), Vec::new()),
        Err(problem) => (None, vec![problem]),
    }
}

fn parse_heartbeat(annotations: &raw::RawAnnotations) -> Result<HeartbeatContent, ObjectProblem> {
    let text = |name: &str| annotations.settings.get(name).map_or("", String::as_str);
    let path = |name: &str| format!("metadata.annotations[signpost.dev/{name}]");
    let incarnation = report::parse_hex(&path("incarnation"), text("incarnation"))?;
    let sequence = report::parse_hex(&path("beat"), text("beat"))?;
    let list = text("generations");
    let invalid = || ObjectProblem::field(path("generations"), list, FieldFault::InvalidGenerations);
    let generations: Result<Vec<u64>, _> = list.split(',').map(str::parse).collect();
    let generations = generations.ok().filter(|list| list.len() <= VoteReport::MAX_SHARDS).ok_or_else(invalid)?;
    Ok(HeartbeatContent { incarnation, sequence, generations })
}

/// Converts a ConfigMap with a Signpost replica's votes on endpoint health. If it is invalid, the replica
/// abstains.
pub fn health_report(raw: raw::RawConfigMap, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Obstacle::BeingDeleted);
    }
    let Some((replica, shard)) = VoteReport::parse_name(&raw.metadata.name) else {
        let problem = ObjectProblem::field("metadata.name", &raw.metadata.name, FieldFault::NotAReportName);
        return Converted::Malformed { key: Some(key), problem };
    };
    let read = report::read(&raw.data.report);
    let (content, omitted) = split_problem(read.map_err(|problem| problem.within(&format!("data[{}]", report::KEY))));
    Converted::Object { object: Object::Report(VoteReport { replica: replica.into(), shard, content }), omitted }
}

/// Converts a directive (an operator's instruction, such as a drain). An invalid directive is rejected as a
/// whole, and its last valid version stays in force.
pub fn directive(raw: raw::RawDirective, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Obstacle::BeingDeleted);
    }
    match directive::read(&raw.data) {
        Ok(directive) => Converted::Object { object: Object::Directive(key, directive), omitted: Vec::new() },
        Err(problem) => Converted::malformed(key, problem),
    }
}

/// Converts an object that could not be decoded. Problems in namespaces that are not exported are not reported.
pub fn undecodable(error: raw::Undecodable, cluster: &ClusterConfig) -> Converted {
    match error.key {
        Some(key) if !cluster.namespaces.allows(&key.namespace) => {
            Converted::NotExported(key, Obstacle::OtherNamespace)
        }
        key => Converted::Malformed { key, problem: error.problem },
    }
}

impl Converted {
    /// Returns namespace and name of the object, if they are known.
    pub fn key(&self) -> Option<ObjectKey> {
        match self {
            Converted::Object { object, .. } => Some(object.key()),
            Converted::NotExported(key, _) | Converted::Ignored(key) => Some(key.clone()),
            Converted::Malformed { key, .. } => key.clone(),
        }
    }

    fn malformed(key: ObjectKey, problem: ObjectProblem) -> Converted {
        let named = !key.name.is_empty() && !key.namespace.is_empty();
        Converted::Malformed { key: named.then_some(key), problem }
    }
}

/// Controllers that write endpoints of other clusters into this cluster's EndpointSlices, some of them under
/// the name of a local Service. Such a slice would keep a cluster in the answers after all its pods are gone.
///
/// All other slices are used, as kube-proxy does with every slice that has the label
/// `kubernetes.io/service-name`. A list of permitted managers would be incomplete: operators and people write
/// slices as well, under names of their choice. Kubernetes suggests "staff" for slices written by hand.
///
/// Controllers that import under Service names of their own, such as GKE's `gke-mcs-*`, need no entry in this
/// list: no exported Service has these names. Slices with a label of the MCS API are ignored separately, in
/// [`slice`](fn@slice).
const IMPORT_CONTROLLERS: [&str; 4] = [
    // Cilium Cluster Mesh: global services.
    "endpointslice-mesh-controller.cilium.io",
    // Karmada: MultiClusterService.
    "endpointslice-dispatch-controller.karmada.io",
    // Liqo: reflection between virtual and real clusters.
    "endpointslice.reflection.liqo.io",
    // Submariner. Before release 0.13, its slices have no labels of the MCS API.
    "lighthouse-agent.submariner.io",
];

fn is_import_controller(manager: Option<&str>) -> bool {
    manager.is_some_and(|manager| IMPORT_CONTROLLERS.contains(&manager))
}

/// Returns the Service's reachability from other clusters, and whether the cluster's export rule includes it.
/// `None`: a Service of type ExternalName, which is never exported.
fn exposure(raw: &raw::RawService, cluster: &ClusterConfig) -> Result<Option<(Exposure, bool)>, ObjectProblem> {
    let exposure = match raw.spec.kind.as_str() {
        "LoadBalancer" => Exposure::LoadBalancer,
        "" | "ClusterIP" | "NodePort" => Exposure::ClusterOnly,
        "ExternalName" => return Ok(None),
        other => return Err(ObjectProblem::field("spec.type", other, FieldFault::NotAServiceType)),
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
    omitted: &mut Vec<ObjectProblem>,
) -> Result<Service, ObjectProblem> {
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
        Exposure::LoadBalancer => ingress(&raw.status.load_balancer.ingress, omitted)?,
        Exposure::ClusterOnly => LoadBalancerAddresses::default(),
    };
    let (has_selector, sticky) = (raw.spec.has_selector, raw.spec.session_affinity == "ClientIP");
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
    })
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
    omitted: &mut Vec<ObjectProblem>,
) -> AnnotationValues {
    let mut values = AnnotationValues { overrides: AnnotationOverrides::default(), addresses: Vec::new(), probe: None };
    for (name, value) in &annotations.settings {
        let overrides = &mut values.overrides;
        let fault = match name.as_str() {
            "weight" => {
                let weight = value.parse().ok().filter(|weight| *weight <= AnnotationOverrides::MAX_WEIGHT);
                set_or_fault(&mut overrides.weight, weight, FieldFault::InvalidWeight)
            }
            "ttl" => {
                let ttl = value.parse().ok().filter(|ttl| TTL_SECONDS.contains(ttl));
                set_or_fault(&mut overrides.ttl, ttl, FieldFault::InvalidTtl)
            }
            "load" => set_or_fault(&mut overrides.load, Load::parse(value).ok(), FieldFault::InvalidLoadAnnotation),
            "address" | "probe" if exposure == Exposure::ClusterOnly => Some(FieldFault::NotALoadBalancer),
            "address" => match parse_addresses(value) {
                Some(addresses) => {
                    let path = format!("metadata.annotations[{}{name}]", raw::ANNOTATION_PREFIX);
                    values.addresses = first_entries(&path, &addresses, MAX_INGRESS, ADDRESSES, omitted).to_vec();
                    None
                }
                None => Some(FieldFault::InvalidAddressList),
            },
            "probe" => match ProbeSpec::parse(value, ports) {
                Ok(probe) => {
                    values.probe = Some(probe);
                    None
                }
                Err(error) => Some(FieldFault::InvalidProbe(error)),
            },
            _ => Some(FieldFault::UnknownAnnotation),
        };
        let path = || format!("metadata.annotations[{}{name}]", raw::ANNOTATION_PREFIX);
        omitted.extend(fault.map(|fault| ObjectProblem::field(path(), value, fault)));
    }
    values
}

fn set_or_fault<T>(place: &mut Option<T>, value: Option<T>, fault: FieldFault) -> Option<FieldFault> {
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

fn cluster_address(spec: &raw::ServiceSpec, omitted: &mut Vec<ObjectProblem>) -> Result<ClusterAddress, ObjectProblem> {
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
struct LoadBalancerAddresses {
    ingress: Vec<IpAddr>,
    hostnames: Vec<Arc<str>>,
    /// See [`Service::ip_mode_proxy`].
    ip_mode_proxy: bool,
}

/// Returns the addresses and host names from a load balancer's status, in their order. An unusable entry is
/// added to `omitted` and does not make the Service invalid, because the other addresses still work.
fn ingress(
    entries: &[raw::LoadBalancerIngress],
    omitted: &mut Vec<ObjectProblem>,
) -> Result<LoadBalancerAddresses, ObjectProblem> {
    const PATH: &str = "status.loadBalancer.ingress";
    let entries = first_entries(PATH, entries, MAX_INGRESS, "entries", omitted);
    let mut addresses = Vec::with_capacity(entries.len());
    let mut hostnames = Vec::new();
    for (i, entry) in entries.iter().enumerate() {
        if !entry.ip.is_empty() {
            let address = address(|| format!("{PATH}[{i}].ip"), &entry.ip)?;
            if is_unusable(address) {
                omitted.push(ObjectProblem::field(
                    format!("{PATH}[{i}].ip"),
                    address,
                    FieldFault::UnusableIngressAddress,
                ));
            } else if !addresses.contains(&address) {
                addresses.push(address);
            }
        } else if !entry.hostname.is_empty() {
            let path = || format!("{PATH}[{i}].hostname");
            match hostname(&entry.hostname) {
                Some(name) if hostnames.contains(&name) => {}
                Some(name) => hostnames.push(name),
                None => omitted.push(ObjectProblem::field(path(), &entry.hostname, FieldFault::InvalidIngressHostname)),
            }
        }
    }
    hostnames.truncate(first_entries(PATH, &hostnames, MAX_HOSTNAMES, "host names", omitted).len());
    let ip_mode_proxy = !entries.is_empty() && entries.iter().all(|entry| entry.ip_mode == "Proxy");
    Ok(LoadBalancerAddresses { ingress: addresses, hostnames, ip_mode_proxy })
}

/// Returns the host name in the form in which it is resolved: lower case, without the final dot.
fn hostname(text: &str) -> Option<Arc<str>> {
    let text = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    is_host_name(&text).then(|| text.into())
}

fn service_ports(
    list: &raw::RawList<raw::ServicePort>,
    cluster_address: &ClusterAddress,
    omitted: &mut Vec<ObjectProblem>,
) -> Result<Vec<Port>, ObjectProblem> {
    let raw = match list {
        raw::RawList::Items(items) => items.as_slice(),
        // The API server refuses a Service without ports unless it is headless. A manifest without `ports` is
        // accepted and yields addresses only. `ports: null` is rejected: most likely a template lost its
        // list, and accepting it would silently remove the SRV records.
        raw::RawList::Absent => &[],
        raw::RawList::Null => match cluster_address {
            ClusterAddress::Headless => &[],
            ClusterAddress::Virtual(_) => return Err(ObjectProblem::field("spec.ports", "null", FieldFault::NullList)),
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
            return Err(ObjectProblem::field(field("name"), &port.name, FieldFault::UnnamedPort));
        }
        seen.insert(|| field("name"), &port.name)?;
        ports.push(Port { name, protocol, number });
    }
    Ok(ports)
}

fn build_slice(
    raw: &raw::RawEndpointSlice,
    service: &str,
    omitted: &mut Vec<ObjectProblem>,
) -> Result<EndpointSlice, ObjectProblem> {
    let namespace = label("metadata.namespace", &raw.metadata.namespace)?;
    subdomain("metadata.name", &raw.metadata.name)?;
    let service = label("metadata.labels[kubernetes.io/service-name]", service)?;
    let wrong_family = match raw.address_type.as_str() {
        "IPv4" => FieldFault::NotIpv4,
        "IPv6" => FieldFault::NotIpv6,
        other => return Err(ObjectProblem::field("addressType", other, FieldFault::NotAnAddressType)),
    };
    let raw_endpoints = first_entries("endpoints", &raw.endpoints, MAX_ENDPOINTS, "endpoints", omitted);
    let mut endpoints = Vec::with_capacity(raw_endpoints.len());
    for (i, endpoint) in raw_endpoints.iter().enumerate() {
        endpoints.push(self::endpoint(i, endpoint, wrong_family, omitted)?);
    }
    let ports = slice_ports(&raw.ports, omitted)?;
    Ok(EndpointSlice { namespace, name: raw.metadata.name.as_str().into(), service, endpoints, ports })
}

fn endpoint(
    i: usize,
    raw: &raw::RawEndpoint,
    wrong_family: FieldFault,
    omitted: &mut Vec<ObjectProblem>,
) -> Result<Endpoint, ObjectProblem> {
    if raw.addresses.is_empty() {
        return Err(ObjectProblem::field(format!("endpoints[{i}].addresses"), "[]", FieldFault::EmptyList));
    }
    // One path for all endpoints, because a slice needs one warning and not one for each endpoint.
    let raw_addresses = first_entries("endpoints[].addresses", &raw.addresses, MAX_ADDRESSES, ADDRESSES, omitted);
    let mut addresses = Vec::with_capacity(raw_addresses.len());
    for (j, text) in raw_addresses.iter().enumerate() {
        let path = || format!("endpoints[{i}].addresses[{j}]");
        let address = usable_address_at(path, text)?;
        if address.is_ipv4() != (wrong_family == FieldFault::NotIpv4) {
            return Err(ObjectProblem::field(path(), text, wrong_family));
        }
        addresses.push(address);
    }
    let hostname = match raw.hostname.as_str() {
        "" => None,
        text => Some(label_at(|| format!("endpoints[{i}].hostname"), text)?),
    };
    let ready = raw.conditions.ready.unwrap_or(true);
    Ok(Endpoint { addresses, hostname, ready, serving: raw.conditions.serving.unwrap_or(ready) })
}

fn slice_ports(raw: &[raw::EndpointPort], omitted: &mut Vec<ObjectProblem>) -> Result<Vec<Port>, ObjectProblem> {
    let raw = first_entries("ports", raw, MAX_PORTS, "ports", omitted);
    let mut seen = PortNames::default();
    let mut ports = Vec::with_capacity(raw.len());
    for (i, port) in raw.iter().enumerate() {
        let protocol = protocol(|| format!("ports[{i}].protocol"), &port.protocol)?;
        let name = port_name(|| format!("ports[{i}].name"), &port.name)?;
        seen.insert(|| format!("ports[{i}].name"), &port.name)?;
        // A port without a number means all ports, which an SRV record cannot express.
        if let Some(number) = port.port {
            let number = port_number(|| format!("ports[{i}].port"), number)?;
            ports.push(Port { name, protocol, number });
        }
    }
    Ok(ports)
}

/// Port names of one object, which must be unique.
#[derive(Default)]
struct PortNames<'a>(BTreeSet<&'a str>);

impl<'a> PortNames<'a> {
    fn insert(&mut self, path: impl FnOnce() -> String, name: &'a str) -> Result<(), ObjectProblem> {
        if self.0.insert(name) {
            Ok(())
        } else {
            Err(ObjectProblem::field(path(), name, FieldFault::DuplicatePortName))
        }
    }
}

fn port_number(path: impl FnOnce() -> String, number: i64) -> Result<NonZeroU16, ObjectProblem> {
    u16::try_from(number)
        .ok()
        .and_then(NonZeroU16::new)
        .ok_or_else(|| ObjectProblem::field(path(), number, FieldFault::NotAPort))
}

fn port_name(path: impl FnOnce() -> String, text: &str) -> Result<Option<Label>, ObjectProblem> {
    if text.is_empty() { Ok(None) } else { label_at(path, text).map(Some) }
}

fn protocol(path: impl FnOnce() -> String, text: &str) -> Result<Protocol, ObjectProblem> {
    match text {
        "" | "TCP" => Ok(Protocol::Tcp),
        "UDP" => Ok(Protocol::Udp),
        "SCTP" => Ok(Protocol::Sctp),
        other => Err(ObjectProblem::field(path(), other, FieldFault::NotAProtocol)),
    }
}

fn label(path: &str, text: &str) -> Result<Label, ObjectProblem> {
    label_at(|| path.to_owned(), text)
}

fn label_at(path: impl FnOnce() -> String, text: &str) -> Result<Label, ObjectProblem> {
    Label::parse(text).map_err(|_| ObjectProblem::field(path(), text, FieldFault::NotALabel))
}

/// Checks a DNS subdomain name like the API server: RFC 1123 without the limit for each label.
fn subdomain(path: &str, text: &str) -> Result<(), ObjectProblem> {
    let part = |part: &str| {
        let bytes = part.as_bytes();
        let inner = |b: &u8| b.is_ascii_lowercase() || b.is_ascii_digit() || *b == b'-';
        !bytes.is_empty() && bytes[0] != b'-' && bytes[bytes.len() - 1] != b'-' && bytes.iter().all(inner)
    };
    if text.len() <= MAX_SUBDOMAIN_LENGTH && text.split('.').all(part) {
        Ok(())
    } else {
        Err(ObjectProblem::field(path, text, FieldFault::NotASubdomain))
    }
}

/// Parses an address. As in Kubernetes, an IPv4-mapped IPv6 address is the IPv4 address.
fn address(path: impl FnOnce() -> String, text: &str) -> Result<IpAddr, ObjectProblem> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical()),
        Err(_) => Err(ObjectProblem::field(path(), text, FieldFault::NotAnAddress)),
    }
}

fn usable_address(path: &str, text: &str) -> Result<IpAddr, ObjectProblem> {
    usable_address_at(|| path.to_owned(), text)
}

fn usable_address_at(path: impl Fn() -> String, text: &str) -> Result<IpAddr, ObjectProblem> {
    let address = address(&path, text)?;
    if is_unusable(address) {
        Err(ObjectProblem::field(path(), text, FieldFault::UnusableAddress))
    } else {
        Ok(address)
    }
}

/// Reports whether the address has a different meaning on each machine, so that no answer may contain it. The
/// API server refuses such addresses for endpoints, too. The module `routing` decides about special-purpose
/// addresses (RFC 6890).
fn is_unusable(address: IpAddr) -> bool {
    let common = address.is_unspecified() || address.is_loopback() || address.is_multicast();
    common
        || match address {
            IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
            IpAddr::V6(v6) => v6.is_unicast_link_local(),
        }
}

/// Returns the first `limit` entries of a list. If there are more, the problem is added to `omitted` once. A
/// list that grows beyond its limit must not make the whole object invalid, because its old state would stay in
/// use.
fn first_entries<'a, T>(
    path: &str,
    list: &'a [T],
    limit: usize,
    unit: &'static str,
    omitted: &mut Vec<ObjectProblem>,
) -> &'a [T] {
    let Some((first, _)) = list.split_at_checked(limit).filter(|(_, rest)| !rest.is_empty()) else { return list };
    let problem = ObjectProblem::LongList { path: path.to_owned(), limit, unit };
    if !omitted.contains(&problem) {
        omitted.push(problem);
    }
    first
}

#[cfg(test)]
mod tests;
