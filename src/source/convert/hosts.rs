//! Parts that all objects with host names share: lists of names and backends, and annotations.

use std::net::IpAddr;

use jiff::SignedDuration;
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{
    AnnotationOverrides, Category, GatewayAddresses, HostName, Reason, Route, RouteAnnotations, RouteKey, RouteKind,
    RouteRule, ServiceKey,
};

use super::Fault;
use super::fields::{ADDRESSES, HOST_NAMES, TTL_SECONDS, first_entries, set_override};
use super::load_balancers::{MAX_INGRESS, add_hostname, add_ip};
use crate::source::raw::{Annotation, RawMeta};

/// Maximum number of host names of one object.
pub const MAX_HOSTS: usize = 256;
/// Maximum number of different backend Services of one host name in one object.
pub const MAX_BACKENDS: usize = 64;
/// Maximum number of problems that are reported for one route, Ingress or Gateway. These objects have nested lists, so one
/// of them could otherwise cause very many reports.
const MAX_OMITTED: usize = 32;

/// Adds `problem` to `omitted`, which lists why parts of an object are ignored. Skips duplicates and respects the limit.
pub(super) fn omit(omitted: &mut Vec<Reason>, problem: Reason) {
    if omitted.len() < MAX_OMITTED && !omitted.contains(&problem) {
        omitted.push(problem);
    }
}

pub(super) fn host_name(path: impl FnOnce() -> String, text: &str, omitted: &mut Vec<Reason>) -> Option<HostName> {
    HostName::parse(text)
        .map_err(|error| omit(omitted, Fault::new(Category::Name, format!("{error}; entry ignored")).at(path(), text)))
        .ok()
}

/// Adds `key` to `services` unless it is a duplicate. A full list is reported in `omitted` under the field `path`.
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

/// Returns the valid names in `signpost.dev/hostname` and in the annotation of ExternalDNS, without duplicates.
pub(super) fn annotated_hosts(meta: &RawMeta, omitted: &mut Vec<Reason>) -> Vec<HostName> {
    let mut hosts = Vec::new();
    for annotation in meta.annotation("hostname").into_iter().chain(meta.external_dns("hostname")) {
        let path = || annotation.path();
        for text in entries(&annotation.value) {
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

/// Returns a route that maps the host names in a Service's annotations to that Service, or `None` if it has no such names.
///
/// Only the annotations of ExternalDNS (TTL, target) go into the route. Those of Signpost are stored with the Service.
pub(super) fn service_route(meta: &RawMeta, key: &ServiceKey, omitted: &mut Vec<Reason>) -> Option<Route> {
    let hosts = annotated_hosts(meta, omitted);
    if hosts.is_empty() {
        return None;
    }
    let overrides = AnnotationOverrides { ttl: external_ttl(meta, omitted), ..Default::default() };
    Some(Route {
        key: RouteKey { kind: RouteKind::Service, namespace: key.namespace.clone(), name: key.name.as_str().into() },
        created_at: meta.created_at(),
        rules: vec![RouteRule { hosts, services: vec![key.clone()], ..RouteRule::default() }],
        parents: Vec::new(),
        addresses: external_target(meta, omitted).unwrap_or_default(),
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
    meta: &RawMeta,
    kind: AnnotatedKind,
    omitted: &mut Vec<Reason>,
) -> (RouteAnnotations, Option<GatewayAddresses>) {
    let (mut settings, mut addresses) = (RouteAnnotations::default(), None);
    for annotation in meta.settings() {
        let (name, value) = (annotation.name, &*annotation.value);
        let fault = match name {
            "address" if kind.has_addresses() => {
                addresses = parse_targets(&annotation, omitted);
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
            omit(omitted, fault.at(annotation.path(), value));
        }
    }
    if kind != AnnotatedKind::ListenerSet {
        settings.overrides.ttl = settings.overrides.ttl.or_else(|| external_ttl(meta, omitted));
    }
    if kind.has_addresses() {
        addresses = addresses.or_else(|| external_target(meta, omitted));
    }
    (settings, addresses)
}

/// Parses the TTL of ExternalDNS: seconds, or a duration such as `1m30s`.
fn external_ttl(meta: &RawMeta, omitted: &mut Vec<Reason>) -> Option<u32> {
    let annotation = meta.external_dns("ttl")?;
    let text = &annotation.value;
    let duration = || u32::try_from(text.parse::<SignedDuration>().ok()?.as_secs()).ok();
    let ttl = text.parse().ok().or_else(duration).filter(|ttl| TTL_SECONDS.contains(ttl));
    if ttl.is_none() {
        omit(omitted, Fault::INVALID_TTL.at(annotation.path(), text));
    }
    ttl
}

fn external_target(meta: &RawMeta, omitted: &mut Vec<Reason>) -> Option<GatewayAddresses> {
    // As in ExternalDNS, an empty value is the same as none.
    parse_targets(&meta.external_dns("target").filter(|target| !target.value.is_empty())?, omitted)
}

/// Parses a comma-separated list of addresses and host names. One invalid entry makes the whole list invalid.
fn parse_targets(annotation: &Annotation<'_>, omitted: &mut Vec<Reason>) -> Option<GatewayAddresses> {
    let (path, text) = (&annotation.path(), &annotation.value);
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
