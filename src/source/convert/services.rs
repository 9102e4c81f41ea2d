//! Services of `v1`.

use std::sync::Arc;

use prost::Message;
use serde::{Deserialize, Deserializer};
use signpost_core::index::Object;
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{
    AnnotationOverrides, AutoscalerAnnotation, ClusterAddress, Exposure, GatewayAddresses, MAX_PORTS, MinReady, Port,
    Reason, Service, ServiceBinding,
};
use signpost_core::table::missing_export;

use super::conversion::{Conversion, Unconverted};
use super::fields::{
    ADDRESSES, PortNames, first_entries, port_name, port_number, protocol, service_key, set_override, subdomain,
    usable_address,
};
use super::gateways::labelled_gateway;
use super::hosts::{parse_targets, service_route};
use super::load_balancers::{RawStatus, declared_internal, mark_internal};
use crate::source::problem::Fault;
use crate::source::raw::{self, RawKind, RawMeta};

/// Maximum number of `clusterIPs`. The API server allows one per address family.
pub const MAX_CLUSTER_IPS: usize = 2;

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct RawService {
    #[prost(message, required, tag = 1)]
    metadata: RawMeta,
    #[prost(message, required, tag = 2)]
    spec: ServiceSpec,
    #[prost(message, required, tag = 3)]
    status: RawStatus,
}

impl RawKind for RawService {
    fn metadata(&self) -> &RawMeta {
        &self.metadata
    }
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServiceSpec {
    #[prost(message, repeated, tag = 1)]
    ports: Vec<ServicePort>,
    /// One item for each label of the selector. Only their number matters.
    #[prost(message, repeated, tag = 2)]
    #[serde(deserialize_with = "count_labels")]
    selector: Vec<()>,
    #[prost(string, tag = 3)]
    #[serde(rename = "clusterIP")]
    cluster_ip: String,
    #[prost(string, tag = 4)]
    r#type: String,
    #[prost(string, tag = 7)]
    session_affinity: String,
    #[prost(string, repeated, tag = 18)]
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
}

fn count_labels<'de, D: Deserializer<'de>>(selector: D) -> Result<Vec<()>, D::Error> {
    raw::labels(selector).map(|labels| vec![(); labels.len()])
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ServicePort {
    #[prost(string, tag = 1)]
    name: String,
    #[prost(string, tag = 2)]
    protocol: String,
    /// Port number. The type is wider than needed, so that errors can quote values such as 70000 and -1.
    #[prost(int64, tag = 3)]
    port: i64,
    #[prost(string, tag = 6)]
    app_protocol: String,
}

pub(super) fn service(raw: &RawService, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    let RawService { metadata, spec, status } = raw;
    let Conversion { cluster, json, omitted, .. } = conversion;
    let exposure = exposure_of_type(&spec.r#type, cluster.hosts)?;
    let is_external_name = spec.r#type == "ExternalName";
    let has_export_annotation = metadata.annotation("export").is_some_and(|export| export.value == "true");
    let exported = cluster.export.selects(exposure == Exposure::LoadBalancer, has_export_annotation);
    // If ServiceExports decide about exports, every Service is converted: its ServiceExport may arrive before or after
    // it. In the same way, a route may name any Service as its backend.
    if !exported && !cluster.uses_service_exports() && !cluster.hosts {
        return Err(Unconverted::NotExported(missing_export(cluster.export)));
    }

    let key = service_key(metadata)?;
    let cluster_address = cluster_address(spec, omitted)?;
    // The API server refuses a Service without ports unless it is headless. A manifest without `ports` is accepted and
    // yields addresses only. `ports: null` is rejected: most likely a template lost its list, and accepting it would
    // silently remove the SRV records.
    let lacks_ports = spec.ports.is_empty() && cluster_address != ClusterAddress::Headless;
    if lacks_ports
        && !is_external_name
        && json.and_then(|json| json.field("/spec/ports")).is_some_and(|ports| ports.is_null())
    {
        return Err(Fault::NULL_LIST.at("spec.ports", "null").into());
    }
    let ports = service_ports(&spec.ports, omitted)?;

    let has_cluster_ip = !is_external_name && cluster_address != ClusterAddress::Headless;
    let annotated = annotated_addresses(metadata, has_cluster_ip || exposure == Exposure::LoadBalancer, omitted);
    let is_annotated = annotated.is_some();
    // A Service that is no longer of type LoadBalancer may still have the old address in its status.
    let mut balancer = GatewayAddresses::default();
    if exposure == Exposure::LoadBalancer {
        balancer = status.addresses(omitted)?;
        mark_internal(&mut balancer, metadata, omitted);
    }
    // The annotation takes the place of the load balancer in the status.
    let mut replaced_status = None;
    if let Some(annotated) = annotated {
        replaced_status = Some(Box::new(balancer));
        balancer = annotated;
    }
    let exposure = if is_annotated { Exposure::LoadBalancer } else { exposure };

    let route =
        if cluster.hosts && !is_external_name { service_route(metadata, &key, is_annotated, omitted) } else { None };
    let gateway = if cluster.hosts { labelled_gateway(metadata) } else { None };
    let has_address =
        exposure == Exposure::LoadBalancer || route.as_ref().is_some_and(|route| !route.annotations.target.is_empty());
    let is_only_gateway = gateway.is_some() && route.is_none();
    let AnnotationValues { overrides, probe, autoscaler } =
        parse_annotations(metadata, has_address, &ports, is_only_gateway, omitted);

    Ok(Object::Service(Service {
        route: route.map(Box::new),
        bindings: bindings(&spec.ports, &ports),
        key,
        exposure,
        cluster_address,
        ingress: balancer.ips,
        hostnames: balancer.hostnames,
        replaced_status,
        is_internal: balancer.is_internal == Some(true),
        is_external_name,
        autoscaler: autoscaler.map(Box::new),
        is_node_port: spec.r#type == "NodePort",
        gateway: gateway.map(Box::new),
        ports,
        has_selector: !spec.selector.is_empty(),
        exported,
        has_export_annotation,
        readiness: None,
        sticky: spec.session_affinity == "ClientIP",
        overrides,
        probe: probe.map(Arc::new),
    }))
}

/// Returns the exposure that follows from `spec.type`. `has_hosts` is true if a zone serves host names.
fn exposure_of_type(service_type: &str, has_hosts: bool) -> Result<Exposure, Unconverted> {
    match service_type {
        "LoadBalancer" => Ok(Exposure::LoadBalancer),
        "" | "ClusterIP" | "NodePort" => Ok(Exposure::ClusterOnly),
        // A route may forward to such a Service.
        "ExternalName" if has_hosts => Ok(Exposure::ClusterOnly),
        "ExternalName" => Err(Unconverted::NotExported(Reason::ExternalName)),
        other => Err(Fault::NOT_A_SERVICE_TYPE.at("spec.type", other).into()),
    }
}

/// Returns the HTTPS and SVCB data of ports with an `appProtocol`. `ports` are the converted entries of `raw`.
fn bindings(raw: &[ServicePort], ports: &[Port]) -> Vec<ServiceBinding> {
    let declared = raw.iter().zip(ports).filter(|(raw, _)| !raw.app_protocol.is_empty());
    let mut bindings =
        declared.filter_map(|(raw, port)| ServiceBinding::from_app_protocol(&raw.app_protocol, port)).collect();
    ServiceBinding::normalize(&mut bindings);
    bindings
}

/// Valid values of a Service's `signpost.dev/` annotations.
struct AnnotationValues {
    overrides: AnnotationOverrides,
    probe: Option<ProbeSpec>,
    autoscaler: Option<AutoscalerAnnotation>,
}

/// Parses the annotations. An invalid one is added to `omitted` and does not affect the others. `is_only_gateway` is true
/// for the Service of a Gateway, unless it has host names of its own.
fn parse_annotations(
    metadata: &RawMeta,
    has_address: bool,
    ports: &[Port],
    is_only_gateway: bool,
    omitted: &mut Vec<Reason>,
) -> AnnotationValues {
    let mut values = AnnotationValues { overrides: AnnotationOverrides::default(), probe: None, autoscaler: None };
    for annotation in metadata.settings() {
        let name = annotation.name;
        let value = &*annotation.value;
        let fault = match name {
            // These are parsed with the Service's route and its load balancer.
            "hostname" | "exclude" | "internal" | "address" => None,
            // Controllers copy the annotations of a Gateway to its Service, but this one is meant for the names of its routes.
            "probe" if is_only_gateway && (value != "none" || !has_address) => None,
            "probe" if !has_address => Some(Fault::NOT_A_LOAD_BALANCER),
            "probe" => match ProbeSpec::parse(value, ports) {
                Ok(probe) => {
                    values.probe = Some(probe);
                    None
                }
                Err(error) => Some(Fault::invalid_probe(error)),
            },
            "autoscaler" => {
                let is_valid = subdomain("", value).is_ok();
                values.autoscaler = Some(if is_valid && value != "none" {
                    AutoscalerAnnotation::Named(value.into())
                } else {
                    AutoscalerAnnotation::None
                });
                (!is_valid).then_some(Fault::INVALID_AUTOSCALER_NAME)
            }
            "min-ready" => {
                values.overrides.min_ready = MinReady::parse(value);
                values.overrides.min_ready.is_none().then_some(Fault::INVALID_MIN_READY)
            }
            _ => set_override(&mut values.overrides, name, value),
        };
        if let Some(fault) = fault {
            omitted.push(fault.at(annotation.path(), value));
        }
    }
    values
}

/// Returns the load balancer that `signpost.dev/address` names. `is_permitted` is false if the Service cannot have one.
fn annotated_addresses(metadata: &RawMeta, is_permitted: bool, omitted: &mut Vec<Reason>) -> Option<GatewayAddresses> {
    let annotation = metadata.annotation("address")?;
    if !is_permitted {
        omitted.push(Fault::ADDRESS_WITHOUT_CLUSTER_IP.at(annotation.path(), &annotation.value));
        return None;
    }
    let addresses = parse_targets(&annotation, omitted)?;
    Some(GatewayAddresses { is_internal: declared_internal(metadata, omitted).or(addresses.is_internal), ..addresses })
}

fn cluster_address(spec: &ServiceSpec, omitted: &mut Vec<Reason>) -> Result<ClusterAddress, Reason> {
    if spec.cluster_ip == "None" || spec.cluster_ips.first().is_some_and(|ip| ip == "None") {
        return Ok(ClusterAddress::Headless);
    }
    let cluster_ips = first_entries("spec.clusterIPs", &spec.cluster_ips, MAX_CLUSTER_IPS, ADDRESSES, omitted);
    let mut addresses = Vec::with_capacity(cluster_ips.len());
    if cluster_ips.is_empty() && !spec.cluster_ip.is_empty() {
        addresses.push(usable_address(|| "spec.clusterIP".to_owned(), &spec.cluster_ip)?);
    }
    for (i, ip) in cluster_ips.iter().enumerate() {
        addresses.push(usable_address(|| format!("spec.clusterIPs[{i}]"), ip)?);
    }
    Ok(ClusterAddress::Virtual(addresses))
}

/// Converts `spec.ports` of a Service or a ServiceImport.
pub(super) fn service_ports(raw: &[ServicePort], omitted: &mut Vec<Reason>) -> Result<Vec<Port>, Reason> {
    let raw = first_entries("spec.ports", raw, MAX_PORTS, "ports", omitted);
    let mut seen = PortNames::default();
    let mut ports = Vec::with_capacity(raw.len());
    for (i, port) in raw.iter().enumerate() {
        let number = port_number(|| format!("spec.ports[{i}].port"), port.port)?;
        let protocol = protocol(|| format!("spec.ports[{i}].protocol"), &port.protocol)?;
        let name = port_name(|| format!("spec.ports[{i}].name"), &port.name)?;
        if name.is_none() && raw.len() > 1 {
            return Err(Fault::UNNAMED_PORT.at(format!("spec.ports[{i}].name"), &port.name));
        }
        seen.insert(|| format!("spec.ports[{i}].name"), &port.name)?;
        ports.push(Port { name, protocol, number });
    }
    Ok(ports)
}
