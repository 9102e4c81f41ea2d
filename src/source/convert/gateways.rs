//! Gateways and ListenerSets of the Gateway API (`gateway.networking.k8s.io`).

use std::collections::BTreeMap;

use serde::Deserialize;
use signpost_core::index::{IndexedKind, Object};
use signpost_core::model::{
    Condition, Gateway, GatewayAddresses, GatewayKey, GatewayKind, GatewayListener, Label, ListenerProtocol, Reason,
    RouteKind,
};

use super::fields::{ADDRESSES, address, first_entries, object_name, port_number, subdomain};
use super::hosts::{AnnotatedKind, host_name, omit, route_annotations};
use super::load_balancers::{MAX_INGRESS, add_hostname, add_ip};
use super::routes::{GATEWAY_GROUP, ObjectReference, RawCondition, condition, gateway_key, gateway_kind};
use super::{Conversion, Fault, Rejection};
use crate::source::raw::RawObject;

/// Maximum number of listeners of a Gateway or ListenerSet, as in the Gateway API.
pub const MAX_LISTENERS: usize = 64;
/// Maximum number of namespace names in one expression of a listener's selector. Signpost ignores longer expressions.
const MAX_SELECTED_NAMESPACES: usize = 256;
/// Maximum number of terms of a listener's namespace selector that Signpost evaluates. Further terms are ignored.
const MAX_SELECTOR_TERMS: usize = 8;
/// Label that Kubernetes gives each namespace, with its name as the value.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// Gateway or ListenerSet.
type RawGateway = RawObject<GatewaySpec, GatewayStatus>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct GatewaySpec {
    /// Reference to the Gateway that a ListenerSet attaches to.
    parent_ref: ObjectReference,
    listeners: Vec<RawListener>,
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
    namespaces: RouteNamespaces,
    kinds: Vec<ObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RouteNamespaces {
    from: String,
    selector: LabelSelector,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LabelSelector {
    match_labels: BTreeMap<String, String>,
    match_expressions: Vec<LabelExpression>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct LabelExpression {
    key: String,
    operator: String,
    values: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct GatewayStatus {
    addresses: Vec<GatewayAddress>,
    conditions: Vec<RawCondition>,
    listeners: Vec<ListenerStatus>,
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
struct ListenerStatus {
    name: String,
    conditions: Vec<RawCondition>,
}

pub(super) fn gateway(raw: &RawGateway, conversion: &mut Conversion<'_>) -> Result<Object, Rejection> {
    let Some(IndexedKind::Gateway(kind)) = conversion.kind.indexed() else { unreachable!("only gateways are passed") };
    if kind == GatewayKind::ListenerSet && gateway_kind(&raw.spec.parent_ref) != Some(GatewayKind::Gateway) {
        return Err(Rejection::Ignored);
    }
    let omitted = &mut conversion.omitted;
    let (namespace, name) = object_name(&raw.metadata)?;
    let mut listeners = Vec::new();
    for (i, listener) in
        first_entries("spec.listeners", &raw.spec.listeners, MAX_LISTENERS, "listeners", omitted).iter().enumerate()
    {
        let path = format!("spec.listeners[{i}]");
        listeners.extend(
            build_listener(listener, &path, raw, &namespace, omitted).map_err(|problem| problem.within(&path))?,
        );
    }
    let (parent, addresses, annotations) = match kind {
        GatewayKind::Gateway => {
            let (annotations, addresses) = route_annotations(&raw.metadata, AnnotatedKind::Gateway, omitted);
            (None, addresses.unwrap_or_else(|| status_addresses(&raw.status.addresses, omitted)), annotations)
        }
        GatewayKind::ListenerSet => {
            let parent = gateway_key(GatewayKind::Gateway, &raw.spec.parent_ref, &raw.metadata)
                .map_err(|problem| problem.within("spec.parentRef"))?;
            let (annotations, _) = route_annotations(&raw.metadata, AnnotatedKind::ListenerSet, omitted);
            (Some(parent), GatewayAddresses::default(), annotations)
        }
    };
    let programmed = condition(&raw.status.conditions, "Programmed");
    let key = GatewayKey { kind, namespace, name };
    Ok(Object::Gateway(Gateway { key, parent, listeners, addresses, programmed, annotations }))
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
    let allowed = &raw.allowed_routes.namespaces;
    let route_namespaces = match allowed.from.as_str() {
        "" | "Same" => Some(vec![namespace.clone()]),
        "All" => None,
        "Selector" => selected_namespaces(&allowed.selector),
        other => {
            return Err(Fault::NOT_A_NAMESPACE_RULE.at("allowedRoutes.namespaces.from", other));
        }
    };
    let status = gateway.status.listeners.iter().find(|status| status.name == raw.name);
    let programmed = match status.map(|status| condition(&status.conditions, "Programmed")) {
        None | Some(Condition::True | Condition::Missing) => Condition::True,
        Some(condition @ Condition::False(_)) => condition,
    };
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
    let is_listed = |kind: &RouteKind| {
        allowed.iter().any(|allowed| {
            allowed.group.as_deref().is_none_or(|group| group == GATEWAY_GROUP)
                && allowed.kind.as_deref() == Some(kind.name())
        })
    };
    kinds.iter().copied().filter(|kind| allowed.is_empty() || is_listed(kind)).collect()
}

/// Returns the namespaces that `selector` allows by name, or `None` if it does not restrict names. Conditions on other
/// labels are ignored here: the Gateway controller checks them, and Signpost relies on its condition `Accepted`.
fn selected_namespaces(selector: &LabelSelector) -> Option<Vec<Label>> {
    let expressions = selector.match_expressions.iter().filter(|term| term.key == NAME_LABEL && term.operator == "In");
    let of_label = selector.match_labels.get(NAME_LABEL).map(std::slice::from_ref);
    let mut lists = of_label
        .into_iter()
        .chain(expressions.map(|term| term.values.as_slice()))
        .filter(|names| names.len() <= MAX_SELECTED_NAMESPACES)
        .take(MAX_SELECTOR_TERMS);
    let mut names: Vec<_> = lists.next()?.iter().collect();
    lists.for_each(|list| names.retain(|name| list.contains(name)));
    Some(names.into_iter().filter_map(|name| Label::parse(name).ok()).collect())
}

/// Returns the usable addresses in a Gateway's status. Types that only their controller knows are skipped.
fn status_addresses(list: &[GatewayAddress], omitted: &mut Vec<Reason>) -> GatewayAddresses {
    const PATH: &str = "status.addresses";
    let mut addresses = GatewayAddresses::default();
    for (i, GatewayAddress { kind, value }) in
        first_entries(PATH, list, MAX_INGRESS, ADDRESSES, omitted).iter().enumerate()
    {
        let path = || format!("{PATH}[{i}].value");
        let check = |is_added: bool, fault: Fault| is_added.then_some(()).ok_or_else(|| fault.at(path(), value));
        let result = match kind.as_str() {
            "" | "IPAddress" => address(path, value)
                .and_then(|address| check(add_ip(&mut addresses, address), Fault::UNUSABLE_INGRESS_ADDRESS)),
            "Hostname" => check(add_hostname(&mut addresses, value, PATH, omitted), Fault::INVALID_INGRESS_HOSTNAME),
            _ => Ok(()),
        };
        if let Err(problem) = result {
            omit(omitted, problem);
        }
    }
    addresses
}
