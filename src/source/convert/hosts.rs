//! Parts that all objects with host names share: lists of names and backends, and annotations.

use std::net::IpAddr;

use jiff::SignedDuration;
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{
    AnnotationOverrides, Category, GatewayAddresses, HostName, Reason, Route, RouteAnnotations, RouteBackend, RouteKey,
    RouteKind, RouteRule, ServiceKey,
};

use super::conversion::omit;
use super::fields::{ADDRESSES, HOST_NAMES, TTL_SECONDS, first_entries, set_override};
use super::load_balancers::{MAX_INGRESS, add_hostname, add_ip, declared_internal};
use crate::source::problem::Fault;
use crate::source::raw::{Annotation, RawMeta};

/// Maximum number of host names of one object.
pub const MAX_HOSTS: usize = 256;
/// Maximum number of different backend Services of one host name in one object.
pub const MAX_BACKENDS: usize = 64;

/// Parses the host name in the field at `path`. An invalid one is reported in `omitted`.
pub(super) fn host_name(path: impl FnOnce() -> String, text: &str, omitted: &mut Vec<Reason>) -> Option<HostName> {
    match HostName::parse(text) {
        Ok(host) => Some(host),
        Err(error) => {
            omit(omitted, Fault::new(Category::Name, format!("{error}; entry ignored")).at(path(), text));
            None
        }
    }
}

/// Adds `backend` to `backends` unless it is a duplicate. A full list is reported in `omitted` under the field `path`.
pub(super) fn add_backend(
    backends: &mut Vec<RouteBackend>,
    backend: RouteBackend,
    path: &str,
    omitted: &mut Vec<Reason>,
) {
    if backends.contains(&backend) {
        return;
    }
    if backends.len() < MAX_BACKENDS {
        backends.push(backend);
    } else {
        omit(omitted, Reason::long_list(path, MAX_BACKENDS, "backend Services"));
    }
}

/// Reports whether the part of a route that matches the URL path `path` only answers ACME challenges (RFC 8555 section 8.3).
/// cert-manager creates such routes, or adds such a path to an Ingress, while it requests a certificate.
pub(super) fn is_acme_solver(meta: &RawMeta, path: &str) -> bool {
    path.starts_with("/.well-known/acme-challenge") || meta.labels.contains_key("acme.cert-manager.io/http01-solver")
}

/// Source of an object's host names, which ExternalDNS lets users select by an annotation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HostSource {
    Both,
    OnlySpec,
    OnlyAnnotations,
}

impl HostSource {
    /// Reads the annotation of ExternalDNS with this name, such as `ingress-hostname-source`.
    pub fn read(meta: &RawMeta, name: &str) -> HostSource {
        match meta.external_dns(name).map(|annotation| annotation.value.to_ascii_lowercase()).as_deref() {
            Some("defined-hosts-only") => HostSource::OnlySpec,
            Some("annotation-only") => HostSource::OnlyAnnotations,
            Some(_) | None => HostSource::Both,
        }
    }
}

/// Returns the valid names in `signpost.dev/hostname` and in the annotation of ExternalDNS, without duplicates.
pub(super) fn annotated_hosts(meta: &RawMeta, omitted: &mut Vec<Reason>) -> Vec<HostName> {
    let mut hosts = Vec::new();
    for annotation in meta.annotation("hostname").into_iter().chain(meta.external_dns("hostname")) {
        for text in entries(&annotation.value) {
            let Some(host) = host_name(|| annotation.path(), text, omitted) else { continue };
            if hosts.contains(&host) {
                continue;
            }
            if hosts.len() == MAX_HOSTS {
                omit(omitted, Reason::long_list(annotation.path(), MAX_HOSTS, HOST_NAMES));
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
/// `has_address` is true if the Service has a valid `signpost.dev/address`, which takes precedence over the target.
pub(super) fn service_route(
    meta: &RawMeta,
    key: &ServiceKey,
    has_address: bool,
    omitted: &mut Vec<Reason>,
) -> Option<Route> {
    let hosts = annotated_hosts(meta, omitted);
    if hosts.is_empty() {
        return None;
    }
    let overrides = AnnotationOverrides { ttl: external_ttl(meta, omitted), ..Default::default() };
    let mut annotations = RouteAnnotations {
        overrides,
        target: external_target(meta, omitted).filter(|_| !has_address).unwrap_or_default(),
        ..exclusions(meta, omitted)
    };
    annotations.target.is_internal = declared_internal(meta, omitted).or(annotations.target.is_internal);
    let backends = vec![RouteBackend { service: key.clone(), port: None }];
    Some(Route {
        key: RouteKey { kind: RouteKind::Service, namespace: key.namespace.clone(), name: key.name.as_str().into() },
        created_at: meta.created_at(),
        rules: vec![RouteRule { hosts, backends, ..RouteRule::default() }],
        parents: Vec::new(),
        addresses: GatewayAddresses::default(),
        class: None,
        ports: Vec::new(),
        annotations: Box::new(annotations),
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

/// Parses the annotations other than host names. Those of Signpost take precedence over those of ExternalDNS.
pub(super) fn route_annotations(
    meta: &RawMeta,
    kind: AnnotatedKind,
    omitted: &mut Vec<Reason>,
) -> Box<RouteAnnotations> {
    let mut settings = exclusions(meta, omitted);
    let mut target = None;
    let has_load_balancer = matches!(kind, AnnotatedKind::Gateway | AnnotatedKind::Ingress);
    for annotation in meta.settings() {
        let name = annotation.name;
        let value = &*annotation.value;
        let fault = match name {
            "exclude" => None,
            "hostname" if matches!(kind, AnnotatedKind::Route | AnnotatedKind::Ingress) => None,
            "internal" if has_load_balancer => None,
            "hostname" | "internal" => Some(Fault::ANNOTATION_OF_OTHER_KIND),
            "address" | "weight" | "priority" | "ttl" | "probe" if kind == AnnotatedKind::ListenerSet => {
                Some(Fault::ANNOTATION_OF_OTHER_KIND)
            }
            "address" => {
                target = parse_targets(&annotation, omitted);
                None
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
        settings.target = target.or_else(|| external_target(meta, omitted)).unwrap_or_default();
    }
    if has_load_balancer {
        settings.target.is_internal = declared_internal(meta, omitted).or(settings.target.is_internal);
    }
    Box::new(settings)
}

/// Returns the settings that `signpost.dev/exclude` makes. An invalid value excludes all names, so that a typing error
/// publishes nothing.
fn exclusions(meta: &RawMeta, omitted: &mut Vec<Reason>) -> RouteAnnotations {
    let mut settings = RouteAnnotations::default();
    let Some(annotation) = meta.annotation("exclude") else { return settings };
    // A single label is more likely a word such as `yes` than a host name.
    let hosts: Option<Vec<HostName>> = entries(&annotation.value)
        .take(MAX_HOSTS + 1)
        .map(|text| HostName::parse(text).ok().filter(|host| host.as_str().contains('.')))
        .collect();
    match (annotation.value.parse(), hosts) {
        (Ok(is_excluded), _) => settings.is_excluded = is_excluded,
        (Err(_), Some(hosts)) if (1..=MAX_HOSTS).contains(&hosts.len()) => settings.excluded_hosts = hosts,
        (Err(_), _) => {
            omit(omitted, Fault::INVALID_EXCLUSION.at(annotation.path(), &annotation.value));
            settings.is_excluded = true;
        }
    }
    settings
}

/// Parses the TTL of ExternalDNS: seconds, or a duration such as `1m30s`.
fn external_ttl(meta: &RawMeta, omitted: &mut Vec<Reason>) -> Option<u32> {
    let annotation = meta.external_dns("ttl")?;
    let text = &annotation.value;
    let seconds = match text.parse() {
        Ok(seconds) => Some(seconds),
        Err(_) => text.parse::<SignedDuration>().ok().and_then(|duration| u32::try_from(duration.as_secs()).ok()),
    };
    let ttl = seconds.filter(|ttl| TTL_SECONDS.contains(ttl));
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
pub(super) fn parse_targets(annotation: &Annotation<'_>, omitted: &mut Vec<Reason>) -> Option<GatewayAddresses> {
    let path = &annotation.path();
    let text = &annotation.value;
    let list: Vec<&str> = entries(text).take(MAX_INGRESS + 1).collect();
    let mut addresses = GatewayAddresses::default();
    let mut is_valid = true;
    for entry in first_entries(path, &list, MAX_INGRESS, ADDRESSES, omitted) {
        is_valid = match entry.parse::<IpAddr>() {
            Ok(address) => add_ip(&mut addresses, address),
            Err(_) => add_hostname(&mut addresses, entry, path, omitted),
        };
        if !is_valid {
            break;
        }
    }
    if !is_valid || addresses.is_empty() {
        omit(omitted, Fault::INVALID_TARGET_LIST.at(path, text));
        return None;
    }
    Some(addresses)
}
