//! Parts that all objects with host names share: lists of names, backends and addresses, and annotations.

use std::net::IpAddr;
use std::sync::Arc;

use jiff::SignedDuration;
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{
    AnnotationOverrides, Category, GatewayAddresses, HostName, Label, Reason, Route, RouteAnnotations, RouteKey,
    RouteKind, RouteRule, ServiceExport, ServiceKey,
};

use super::Fault;
use super::fields::{ADDRESSES, first_entries, is_unusable, label, subdomain};
use super::services::{MAX_HOSTNAMES, MAX_INGRESS, TTL_SECONDS, hostname, set_override};
use crate::source::raw::{self, ANNOTATION_PREFIX};

/// Maximum number of host names of one object.
pub const MAX_HOSTS: usize = 256;
/// Maximum number of different backend Services of one host name in one object.
pub const MAX_BACKENDS: usize = 64;
/// Maximum number of invalid parts that are reported for one object. The lists of these kinds are nested, so their own
/// limits allow too many.
const MAX_OMITTED: usize = 32;

/// Unit of [`Reason::long_list`] for lists of host names.
pub(super) const HOST_NAMES: &str = "host names";

/// Records an invalid part of an object.
pub(super) fn omit(omitted: &mut Vec<Reason>, problem: Reason) {
    if omitted.len() < MAX_OMITTED && !omitted.contains(&problem) {
        omitted.push(problem);
    }
}

/// Returns the namespace and name of an object whose name is a DNS subdomain.
pub(super) fn object_name(meta: &raw::RawMeta) -> Result<(Label, Arc<str>), Reason> {
    let namespace = label("metadata.namespace", &meta.namespace)?;
    subdomain("metadata.name", &meta.name)?;
    Ok((namespace, meta.name.as_str().into()))
}

pub(super) fn created_at(meta: &raw::RawMeta) -> u64 {
    meta.created.unwrap_or(ServiceExport::UNKNOWN_CREATION)
}

pub(super) fn host_name(path: impl FnOnce() -> String, text: &str, omitted: &mut Vec<Reason>) -> Option<HostName> {
    HostName::parse(text)
        .map_err(|error| omit(omitted, Fault::new(Category::Name, format!("{error}; entry ignored")).at(path(), text)))
        .ok()
}

/// Adds a backend to a list without duplicates. `path` is the list from which all backends come.
pub(super) fn add_backend(services: &mut Vec<ServiceKey>, key: ServiceKey, path: &str, omitted: &mut Vec<Reason>) {
    if services.contains(&key) {
        return;
    }
    if services.len() < MAX_BACKENDS {
        services.push(key);
    } else {
        omit(omitted, Reason::long_list(path, MAX_BACKENDS, "backend Services"));
    }
}

fn annotation_path(prefix: &str, name: &str) -> String {
    format!("metadata.annotations[{prefix}{name}]")
}

/// Returns the valid names in `signpost.dev/hostname` and in the annotation of ExternalDNS, without duplicates.
pub(super) fn annotated_hosts(annotations: &raw::RawAnnotations, omitted: &mut Vec<Reason>) -> Vec<HostName> {
    let mut hosts = Vec::new();
    let own = annotations.settings.get("hostname").map(String::as_str);
    let external = (annotations.external_dns_prefix("hostname"), annotations.external_dns("hostname"));
    for (prefix, list) in [(ANNOTATION_PREFIX, own), external] {
        let path = || annotation_path(prefix, "hostname");
        for text in list.into_iter().flat_map(entries) {
            let Some(host) = host_name(path, text, omitted).filter(|host| !hosts.contains(host)) else { continue };
            if hosts.len() == MAX_HOSTS {
                omit(omitted, Reason::long_list(path(), MAX_HOSTS, HOST_NAMES));
                break;
            }
            hosts.push(host);
        }
    }
    hosts
}

/// Returns the entries of a comma-separated list.
fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Returns the claim of a Service on the host names in its annotations, if it has any.
///
/// The annotations of Signpost are part of the Service. Those of ExternalDNS only apply to the host names.
pub(super) fn service_route(meta: &raw::RawMeta, key: &ServiceKey, omitted: &mut Vec<Reason>) -> Option<Route> {
    let hosts = annotated_hosts(&meta.annotations, omitted);
    if hosts.is_empty() {
        return None;
    }
    let overrides = AnnotationOverrides { ttl: external_ttl(&meta.annotations, omitted), ..Default::default() };
    Some(Route {
        key: RouteKey { kind: RouteKind::Service, namespace: key.namespace.clone(), name: key.name.as_str().into() },
        created_at: created_at(meta),
        rules: vec![RouteRule { hosts, services: vec![key.clone()], ..RouteRule::default() }],
        parents: Vec::new(),
        addresses: external_target(&meta.annotations, omitted).unwrap_or_default(),
        annotations: RouteAnnotations { overrides, probe: None },
    })
}

/// Kind of object whose annotations are parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AnnotatedKind {
    Route,
    Gateway,
    ListenerSet,
    Ingress,
}

impl AnnotatedKind {
    fn has_addresses(self) -> bool {
        matches!(self, AnnotatedKind::Gateway | AnnotatedKind::Ingress)
    }
}

/// Parses the annotations other than host names. Returns the settings, and the addresses that replace those in the
/// object's status. The annotations of Signpost take precedence over those of ExternalDNS.
pub(super) fn route_annotations(
    annotations: &raw::RawAnnotations,
    kind: AnnotatedKind,
    omitted: &mut Vec<Reason>,
) -> (RouteAnnotations, Option<GatewayAddresses>) {
    let (mut settings, mut addresses) = (RouteAnnotations::default(), None);
    for (name, value) in &annotations.settings {
        let path = || annotation_path(ANNOTATION_PREFIX, name);
        let fault = match name.as_str() {
            "address" if kind.has_addresses() => {
                addresses = parse_targets(&path(), value, omitted);
                None
            }
            "hostname" if kind == AnnotatedKind::Ingress => None,
            "address" | "hostname" => Some(Fault::ANNOTATION_OF_OTHER_KIND),
            "weight" | "ttl" | "load" | "probe" if kind == AnnotatedKind::ListenerSet => {
                Some(Fault::ANNOTATION_OF_OTHER_KIND)
            }
            "probe" => {
                // The parsed form is stored, because the text can have any amount of white space.
                let probe = ProbeSpec::parse_for_route(value);
                settings.probe = probe.as_ref().ok().map(|probe| probe.to_string().into());
                probe.err().map(Fault::invalid_probe)
            }
            _ => set_override(&mut settings.overrides, name, value),
        };
        if let Some(fault) = fault {
            omit(omitted, fault.at(path(), value));
        }
    }
    if kind != AnnotatedKind::ListenerSet {
        settings.overrides.ttl = settings.overrides.ttl.or_else(|| external_ttl(annotations, omitted));
    }
    if kind.has_addresses() {
        addresses = addresses.or_else(|| external_target(annotations, omitted));
    }
    (settings, addresses)
}

/// Parses the TTL of ExternalDNS: seconds, or a duration such as `1m30s`.
fn external_ttl(annotations: &raw::RawAnnotations, omitted: &mut Vec<Reason>) -> Option<u32> {
    let text = annotations.external_dns("ttl")?;
    let duration = || u32::try_from(text.parse::<SignedDuration>().ok()?.as_secs()).ok();
    let ttl = text.parse().ok().or_else(duration).filter(|ttl| TTL_SECONDS.contains(ttl));
    if ttl.is_none() {
        let path = annotation_path(annotations.external_dns_prefix("ttl"), "ttl");
        omit(omitted, Fault::INVALID_TTL_DURATION.at(path, text));
    }
    ttl
}

fn external_target(annotations: &raw::RawAnnotations, omitted: &mut Vec<Reason>) -> Option<GatewayAddresses> {
    // As in ExternalDNS, an empty value is the same as none.
    let text = annotations.external_dns("target").filter(|text| !text.is_empty())?;
    parse_targets(&annotation_path(annotations.external_dns_prefix("target"), "target"), text, omitted)
}

/// Parses a comma-separated list of addresses and host names. One invalid entry makes the whole list invalid.
fn parse_targets(path: &str, text: &str, omitted: &mut Vec<Reason>) -> Option<GatewayAddresses> {
    let list: Vec<&str> = entries(text).take(MAX_INGRESS + 1).collect();
    let mut addresses = GatewayAddresses::default();
    let is_valid =
        first_entries(path, &list, MAX_INGRESS, ADDRESSES, omitted).iter().all(|entry| match entry.parse::<IpAddr>() {
            Ok(address) => add_ip(&mut addresses, address),
            Err(_) => add_hostname(&mut addresses, entry, path, omitted),
        });
    if !is_valid || addresses.is_empty() {
        omit(omitted, Fault::INVALID_TARGET_LIST.at(path, text));
        return None;
    }
    Some(addresses)
}

/// Adds an address, unless it is a duplicate. Returns false if no client can reach it.
pub(super) fn add_ip(addresses: &mut GatewayAddresses, address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_usable = !is_unusable(address);
    if is_usable && !addresses.ips.contains(&address) {
        addresses.ips.push(address);
    }
    is_usable
}

/// Adds the name of a load balancer, unless it is a duplicate. Returns false if the name is invalid.
pub(super) fn add_hostname(
    addresses: &mut GatewayAddresses,
    text: &str,
    path: &str,
    omitted: &mut Vec<Reason>,
) -> bool {
    let Some(name) = hostname(text) else { return false };
    let names = &mut addresses.hostnames;
    if !names.contains(&name) {
        names.push(name);
        names.truncate(first_entries(path, names, MAX_HOSTNAMES, HOST_NAMES, omitted).len());
    }
    true
}
