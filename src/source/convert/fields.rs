//! Validation of fields that several kinds have: names, ports, addresses, annotations and lists.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::ops::RangeInclusive;
use std::sync::Arc;

use signpost_core::model::{AnnotationOverrides, Label, Protocol, Reason, ServiceKey, parse_seconds};

use crate::source::problem::Fault;
use crate::source::raw::RawMeta;

/// Noun that the error message of [`Reason::long_list`] uses when a list has too many addresses.
pub(super) const ADDRESSES: &str = "addresses";
/// Noun that the error message of [`Reason::long_list`] uses when a list has too many host names.
pub(super) const HOST_NAMES: &str = "host names";

/// TTLs in seconds that an annotation may request.
pub(super) const TTL_SECONDS: RangeInclusive<u32> = 5..=86_400;

/// Maximum length of an object name (RFC 1123, as Kubernetes applies it).
const MAX_SUBDOMAIN_LENGTH: usize = 253;

/// Returns the namespace and name of an object whose name is a DNS label.
pub(super) fn service_key(meta: &RawMeta) -> Result<ServiceKey, Reason> {
    let namespace = label("metadata.namespace", &meta.namespace)?;
    Ok(ServiceKey { namespace, name: label("metadata.name", &meta.name)? })
}

/// Returns the namespace and name of an object whose name is a DNS subdomain.
pub(super) fn object_name(meta: &RawMeta) -> Result<(Label, Arc<str>), Reason> {
    let namespace = label("metadata.namespace", &meta.namespace)?;
    subdomain("metadata.name", &meta.name)?;
    Ok((namespace, meta.name.as_str().into()))
}

/// Returns the name of an IngressClass or GatewayClass, or `None` if `text` is empty or too long to be one.
pub(super) fn class_name(text: &str) -> Option<Arc<str>> {
    (1..=MAX_SUBDOMAIN_LENGTH).contains(&text.len()).then(|| text.into())
}

/// Port names of one object, which must be unique.
#[derive(Default)]
pub(super) struct PortNames<'a>(BTreeSet<&'a str>);

impl<'a> PortNames<'a> {
    pub(super) fn insert(&mut self, path: impl FnOnce() -> String, name: &'a str) -> Result<(), Reason> {
        if self.0.insert(name) { Ok(()) } else { Err(Fault::DUPLICATE_PORT_NAME.at(path(), name)) }
    }
}

pub(super) fn port_number(path: impl FnOnce() -> String, number: i64) -> Result<NonZeroU16, Reason> {
    u16::try_from(number).ok().and_then(NonZeroU16::new).ok_or_else(|| Fault::NOT_A_PORT.at(path(), number))
}

pub(super) fn port_name(path: impl FnOnce() -> String, text: &str) -> Result<Option<Label>, Reason> {
    if text.is_empty() { Ok(None) } else { label_at(path, text).map(Some) }
}

pub(super) fn protocol(path: impl FnOnce() -> String, text: &str) -> Result<Protocol, Reason> {
    match text {
        "" | "TCP" => Ok(Protocol::Tcp),
        "UDP" => Ok(Protocol::Udp),
        "SCTP" => Ok(Protocol::Sctp),
        other => Err(Fault::NOT_A_PROTOCOL.at(path(), other)),
    }
}

pub(super) fn label(path: &str, text: &str) -> Result<Label, Reason> {
    label_at(|| path.to_owned(), text)
}

pub(super) fn label_at(path: impl FnOnce() -> String, text: &str) -> Result<Label, Reason> {
    Label::parse(text).map_err(|_| Fault::NOT_A_LABEL.at(path(), text))
}

/// Checks a DNS subdomain name like the API server: RFC 1123 without the limit for each label.
pub(super) fn subdomain(path: &str, text: &str) -> Result<(), Reason> {
    if text.len() <= MAX_SUBDOMAIN_LENGTH && text.split('.').all(is_subdomain_part) {
        Ok(())
    } else {
        Err(Fault::NOT_A_SUBDOMAIN.at(path, text))
    }
}

/// Reports whether `part` consists of lower-case letters, digits and inner hyphens.
fn is_subdomain_part(part: &str) -> bool {
    let has_valid_characters = part.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    has_valid_characters && !part.is_empty() && !part.starts_with('-') && !part.ends_with('-')
}

/// Parses an address. As in Kubernetes, an IPv4-mapped IPv6 address is the IPv4 address.
pub(super) fn address(path: impl FnOnce() -> String, text: &str) -> Result<IpAddr, Reason> {
    match text.parse::<IpAddr>() {
        Ok(address) => Ok(address.to_canonical()),
        Err(_) => Err(Fault::NOT_AN_ADDRESS.at(path(), text)),
    }
}

pub(super) fn usable_address(path: impl Fn() -> String, text: &str) -> Result<IpAddr, Reason> {
    let address = address(&path, text)?;
    if is_unusable(address) { Err(Fault::UNUSABLE_ADDRESS.at(path(), text)) } else { Ok(address) }
}

/// Reports whether the address has a different meaning on each machine, so that no answer may contain it. The
/// API server refuses such addresses for endpoints, too. The module `routing` decides about special-purpose
/// addresses (RFC 6890).
pub(super) fn is_unusable(address: IpAddr) -> bool {
    let common = address.is_unspecified() || address.is_loopback() || address.is_multicast();
    common
        || match address {
            IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
            IpAddr::V6(v6) => v6.is_unicast_link_local(),
        }
}

/// Stores the annotation `weight`, `priority`, `ttl` or `load` in `overrides`. Returns a fault for an invalid value or other name.
pub(super) fn set_override(overrides: &mut AnnotationOverrides, name: &str, value: &str) -> Option<Fault> {
    match name {
        "weight" => {
            let weight = value.parse().ok().filter(|weight| *weight <= AnnotationOverrides::MAX_WEIGHT);
            set_or_fault(&mut overrides.weight, weight, Fault::INVALID_WEIGHT)
        }
        "priority" => {
            let priority = value.parse().ok().filter(|priority| *priority <= AnnotationOverrides::MAX_PRIORITY);
            set_or_fault(&mut overrides.priority, priority, Fault::INVALID_PRIORITY)
        }
        "ttl" => {
            let ttl = parse_seconds(value).and_then(|ttl| ttl.try_into().ok()).filter(|ttl| TTL_SECONDS.contains(ttl));
            set_or_fault(&mut overrides.ttl, ttl, Fault::INVALID_TTL)
        }
        "autoscaler" | "min-ready" => Some(Fault::ANNOTATION_OF_OTHER_KIND),
        _ => Some(Fault::UNKNOWN_ANNOTATION),
    }
}

fn set_or_fault<T>(place: &mut Option<T>, value: Option<T>, fault: Fault) -> Option<Fault> {
    *place = value;
    if place.is_none() { Some(fault) } else { None }
}

/// Returns the first `limit` entries of a list. If there are more, the problem is added to `omitted` once. A
/// list that grows beyond its limit must not make the whole object invalid, because its old state would stay in
/// use.
pub(super) fn first_entries<'a, T>(
    path: &str,
    list: &'a [T],
    limit: usize,
    unit: &'static str,
    omitted: &mut Vec<Reason>,
) -> &'a [T] {
    if list.len() <= limit {
        return list;
    }
    let problem = Reason::long_list(path, limit, unit);
    if !omitted.contains(&problem) {
        omitted.push(problem);
    }
    &list[..limit]
}
