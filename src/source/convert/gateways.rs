//! Gateways and ListenerSets of the Gateway API (`gateway.networking.k8s.io`).

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use signpost_core::index::{IndexedKind, Object};
use signpost_core::model::{
    Condition, Gateway, GatewayAddresses, GatewayKey, GatewayKind, GatewayListener, Label, ListenerProtocol,
    NamespaceSelector, Reason, RouteKind, ServiceKey,
};

use super::controllers::{is_internal_class, requests_internal};
use super::conversion::{Conversion, Unconverted, omit};
use super::fields::{ADDRESSES, address, class_name, first_entries, object_name, port_number, subdomain};
use super::hosts::{AnnotatedKind, host_name, route_annotations};
use super::load_balancers::{MAX_INGRESS, add_hostname, add_ip, mark_internal};
use super::namespaces::AllowedNamespaces;
use super::routes::{GATEWAY_GROUP, ObjectReference, RawCondition, condition, gateway_key, gateway_kind};
use crate::source::problem::Fault;
use crate::source::raw::{RawMeta, RawObject};

/// Maximum number of listeners of a Gateway or ListenerSet, as in the Gateway API.
pub const MAX_LISTENERS: usize = 64;
/// Maximum length of `spec.addresses`, as in the Gateway API.
pub(super) const MAX_REQUESTED_ADDRESSES: usize = 16;

/// Gateway or ListenerSet.
type RawGateway = RawObject<GatewaySpec, GatewayStatus>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct GatewaySpec {
    /// Reference to the Gateway that a ListenerSet attaches to.
    parent_ref: ObjectReference,
    gateway_class_name: String,
    addresses: Vec<GatewayAddress>,
    infrastructure: Infrastructure,
    allowed_listeners: AllowedListeners,
    listeners: Vec<RawListener>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Infrastructure {
    /// Annotations for the objects that the controller creates, such as its Service.
    #[serde(deserialize_with = "crate::source::raw::labels")]
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AllowedListeners {
    namespaces: AllowedNamespaces,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RawListener {
    name: String,
    hostname: String,
    port: i64,
    protocol: String,
    allowed_routes: AllowedRoutes,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AllowedRoutes {
    namespaces: AllowedNamespaces,
    kinds: Vec<ObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct GatewayStatus {
    addresses: Vec<GatewayAddress>,
    conditions: Vec<RawCondition>,
    listeners: Vec<RawListenerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct GatewayAddress {
    #[serde(rename = "type")]
    kind: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RawListenerStatus {
    name: String,
    conditions: Vec<RawCondition>,
}

pub(super) fn gateway(raw: &RawGateway, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    let Some(IndexedKind::Gateway(kind)) = conversion.kind.indexed() else { unreachable!("only gateways are passed") };
    if kind == GatewayKind::ListenerSet && gateway_kind(&raw.spec.parent_ref) != Some(GatewayKind::Gateway) {
        return Err(Unconverted::Ignored);
    }
    let omitted = &mut conversion.omitted;
    let (namespace, name) = object_name(&raw.metadata)?;

    let raw_listeners = first_entries("spec.listeners", &raw.spec.listeners, MAX_LISTENERS, "listeners", omitted);
    let mut listeners = Vec::new();
    for (i, raw_listener) in raw_listeners.iter().enumerate() {
        let path = format!("spec.listeners[{i}]");
        let listener = build_listener(raw_listener, &path, raw, &namespace, omitted);
        listeners.extend(listener.map_err(|problem| problem.within(&path))?);
    }

    let (parent, addresses, annotations) = match kind {
        GatewayKind::Gateway => {
            let annotations = route_annotations(&raw.metadata, AnnotatedKind::Gateway, omitted);
            (None, status_addresses(raw, omitted), annotations)
        }
        GatewayKind::ListenerSet => {
            let parent = gateway_key(GatewayKind::Gateway, &raw.spec.parent_ref, &raw.metadata)
                .map_err(|problem| problem.within("spec.parentRef"))?;
            let annotations = route_annotations(&raw.metadata, AnnotatedKind::ListenerSet, omitted);
            (Some(parent), GatewayAddresses::default(), annotations)
        }
    };

    const ALLOWED: &str = "spec.allowedListeners.namespaces";
    let allowed = raw.spec.allowed_listeners.namespaces.selector(&namespace, ALLOWED, omitted);
    let requested = first_entries("spec.addresses", &raw.spec.addresses, MAX_REQUESTED_ADDRESSES, ADDRESSES, omitted);
    Ok(Object::Gateway(Box::new(Gateway {
        services: requested.iter().filter_map(|address| named_service(address, &namespace)).collect(),
        has_fixed_address: requested.iter().any(|address| address.value.parse::<IpAddr>().is_ok()),
        // Older versions of the CRD lack the field. The status of each ListenerSet then decides.
        listener_namespaces: allowed.map_err(|problem| problem.within(ALLOWED))?.unwrap_or_default(),
        key: GatewayKey { kind, namespace, name },
        parent,
        class: class_name(&raw.spec.gateway_class_name),
        listeners,
        addresses,
        accepted: condition(&raw.status.conditions, "Accepted"),
        programmed: condition(&raw.status.conditions, "Programmed"),
        annotations,
    })))
}

/// Returns the Service that an entry of `spec.addresses` names, as `NAME` or `NAME.NAMESPACE.svc.CLUSTER-DOMAIN`.
fn named_service(address: &GatewayAddress, gateway_namespace: &Label) -> Option<ServiceKey> {
    let (name, namespace) = match (address.kind.as_str(), &Vec::from_iter(address.value.split('.').take(3))[..]) {
        ("Hostname", &[name]) => (name, gateway_namespace.as_str()),
        ("Hostname", &[name, namespace, "svc"]) => (name, namespace),
        _ => return None,
    };
    Some(ServiceKey { namespace: Label::parse(namespace).ok()?, name: Label::parse(name).ok()? })
}

/// Returns the Gateway that the labels of a Service name.
///
/// The label `gateway.networking.k8s.io/gateway-name` means the Service's own namespace (GEP-1762). Controllers that
/// create the Service elsewhere use a pair of labels that end with `gateway-name` and `gateway-namespace`.
pub(super) fn labelled_gateway(meta: &RawMeta) -> Option<GatewayKey> {
    let mut names = meta.labels.iter().filter(|(key, _)| key.ends_with("gateway-name"));
    // Appending `space` turns the key that ends with `gateway-name` into its partner.
    let pair = names.find_map(|(key, name)| Some((meta.labels.get(&format!("{key}space"))?, name)));
    let (namespace, name) = match pair {
        Some(pair) => pair,
        None => (&meta.namespace, meta.labels.get("gateway.networking.k8s.io/gateway-name")?),
    };
    subdomain("", name).ok()?;
    Some(GatewayKey {
        kind: GatewayKind::Gateway,
        namespace: Label::parse(namespace).ok()?,
        name: name.as_str().into(),
    })
}

/// Converts the listener at `path`. Returns `None` if its protocol has no host names, or its host name is invalid.
/// Paths in errors are relative to the listener.
fn build_listener(
    raw: &RawListener,
    path: &str,
    gateway: &RawGateway,
    namespace: &Label,
    omitted: &mut Vec<Reason>,
) -> Result<Option<GatewayListener>, Reason> {
    let protocol = match raw.protocol.as_str() {
        "HTTP" => ListenerProtocol::Http,
        "HTTPS" => ListenerProtocol::Https,
        "TLS" => ListenerProtocol::Tls,
        _ => return Ok(None),
    };
    subdomain("name", &raw.name)?;
    let port = port_number(|| "port".to_owned(), raw.port)?;
    let host = match raw.hostname.as_str() {
        "" => None,
        text => match host_name(|| format!("{path}.hostname"), text, omitted) {
            None => return Ok(None),
            host => host,
        },
    };

    const ALLOWED: &str = "allowedRoutes.namespaces";
    let allowed = raw.allowed_routes.namespaces.selector(namespace, &format!("{path}.{ALLOWED}"), omitted);
    let route_namespaces =
        allowed.map_err(|problem| problem.within(ALLOWED))?.unwrap_or_else(|| NamespaceSelector::only(&[namespace]));
    let status = gateway.status.listeners.iter().find(|status| status.name == raw.name);
    let programmed = status.map_or(Condition::Missing, |status| condition(&status.conditions, "Programmed"));
    let route_kinds = route_kinds(protocol, &raw.allowed_routes.kinds);
    Ok(Some(GatewayListener {
        name: raw.name.as_str().into(),
        host,
        port,
        protocol,
        route_kinds,
        route_namespaces,
        programmed,
    }))
}

/// Returns the kinds of routes that fit the protocol and are among `allowed`. An empty list allows all of them.
fn route_kinds(protocol: ListenerProtocol, allowed: &[ObjectReference]) -> Vec<RouteKind> {
    let kinds: &[RouteKind] = match protocol {
        ListenerProtocol::Http | ListenerProtocol::Https => &[RouteKind::Http, RouteKind::Grpc],
        ListenerProtocol::Tls => &[RouteKind::Tls],
    };
    let is_unrestricted = allowed.is_empty();
    let kinds = kinds.iter().copied();
    kinds.filter(|kind| is_unrestricted || allowed.iter().any(|entry| names_route_kind(entry, *kind))).collect()
}

/// Reports whether an entry of `allowedRoutes.kinds` names `kind`.
fn names_route_kind(entry: &ObjectReference, kind: RouteKind) -> bool {
    entry.group.as_deref().is_none_or(|group| group == GATEWAY_GROUP) && entry.kind.as_deref() == Some(kind.name())
}

/// Returns the usable addresses in a Gateway's status. Types that only their controller knows are skipped.
fn status_addresses(raw: &RawGateway, omitted: &mut Vec<Reason>) -> GatewayAddresses {
    const PATH: &str = "status.addresses";
    let mut addresses = GatewayAddresses::default();
    let entries = first_entries(PATH, &raw.status.addresses, MAX_INGRESS, ADDRESSES, omitted);
    for (i, GatewayAddress { kind, value }) in entries.iter().enumerate() {
        let path = || format!("{PATH}[{i}].value");
        match kind.as_str() {
            "" | "IPAddress" => match address(path, value) {
                Ok(address) => {
                    let is_usable = add_ip(&mut addresses, address);
                    if !is_usable {
                        omit(omitted, Fault::UNUSABLE_INGRESS_ADDRESS.at(path(), value));
                    }
                }
                Err(problem) => omit(omitted, problem),
            },
            "Hostname" => {
                let is_valid = add_hostname(&mut addresses, value, PATH, omitted);
                if !is_valid {
                    omit(omitted, Fault::INVALID_INGRESS_HOSTNAME.at(path(), value));
                }
            }
            _ => {}
        }
    }

    let annotations = raw.spec.infrastructure.annotations.iter().map(|(key, value)| (key.as_str(), value.as_bytes()));
    if is_internal_class(&raw.spec.gateway_class_name) || requests_internal(annotations) {
        addresses.is_internal = Some(true);
    }
    mark_internal(&mut addresses, &raw.metadata, omitted);
    addresses
}
