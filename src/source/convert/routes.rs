//! HTTPRoutes, GRPCRoutes and TLSRoutes of the Gateway API (`gateway.networking.k8s.io`).
//!
//! Fields with a default value are `Option`s or empty texts, because only an API server fills them in.

use std::sync::Arc;

use serde::Deserialize;
use signpost_core::index::{IndexedKind, Object};
use signpost_core::model::{
    Condition, GatewayAddresses, GatewayKey, GatewayKind, Label, Reason, Route, RouteKey, RouteParent, RouteRule,
    ServiceKey,
};

use super::fields::{HOST_NAMES, first_entries, label, object_name, port_number, subdomain};
use super::hosts::{AnnotatedKind, MAX_HOSTS, add_backend, host_name, omit, route_annotations};
use super::{Conversion, Rejection};
use crate::source::raw::{RawMeta, RawObject};

/// Maximum number of a route's `parentRefs`, as in the Gateway API.
pub const MAX_PARENTS: usize = 32;
/// Maximum number of characters of a condition's reason. Reasons are single words such as `NoMatchingParent`.
const MAX_REASON_LENGTH: usize = 64;

/// API group that applies if a `parentRefs` entry or a route kind in `allowedRoutes` has no `group`.
pub(super) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// Decoded HTTPRoute, GRPCRoute or TLSRoute. The fields that Signpost uses are the same in all three.
type RawRoute = RawObject<RouteSpec, RouteStatus>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RouteSpec {
    parent_refs: Vec<ObjectReference>,
    hostnames: Vec<String>,
    rules: Vec<RawRouteRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RawRouteRule {
    backend_refs: Vec<ObjectReference>,
}

/// Entry of `parentRefs`, `backendRefs` or `allowedRoutes.kinds` in the Gateway API. Each uses some of the fields.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ObjectReference {
    /// API group; the empty text is the core group.
    pub group: Option<String>,
    pub kind: Option<String>,
    namespace: Option<String>,
    name: String,
    section_name: Option<String>,
    port: Option<i64>,
    weight: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RouteStatus {
    parents: Vec<ParentStatus>,
}

/// Status that one controller reports for one parent of a route.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ParentStatus {
    parent_ref: ObjectReference,
    conditions: Vec<RawCondition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RawCondition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    reason: String,
}

pub(super) fn route(raw: &RawRoute, conversion: &mut Conversion<'_>) -> Result<Object, Rejection> {
    let Some(IndexedKind::Route(kind)) = conversion.kind.indexed() else { unreachable!("only routes are passed") };
    // The parents of a service mesh's routes are Services.
    if raw.spec.parent_refs.iter().all(|reference| gateway_kind(reference).is_none()) {
        return Err(Rejection::Ignored);
    }
    let omitted = &mut conversion.omitted;
    let (namespace, name) = object_name(&raw.metadata)?;
    let mut hosts = Vec::new();
    for (i, text) in
        first_entries("spec.hostnames", &raw.spec.hostnames, MAX_HOSTS, HOST_NAMES, omitted).iter().enumerate()
    {
        hosts.extend(host_name(|| format!("spec.hostnames[{i}]"), text, omitted).filter(|host| !hosts.contains(host)));
    }
    // A route without names has those of its listeners. A route that only has invalid names must not get them.
    let has_only_invalid_names = hosts.is_empty() && !raw.spec.hostnames.is_empty();
    let parents = if has_only_invalid_names { Vec::new() } else { parents(raw, omitted) };
    let services = backends(&raw.spec.rules, &namespace, omitted);
    let mut weights =
        raw.spec.rules.iter().flat_map(|rule| &rule.backend_refs).map(|backend| backend.weight).peekable();
    let is_switched_off = weights.peek().is_some() && weights.all(|weight| weight == Some(0));
    Ok(Object::Route(Route {
        key: RouteKey { kind, namespace, name },
        created_at: raw.metadata.created_at(),
        rules: vec![RouteRule { hosts, services, is_switched_off, tls: false }],
        parents,
        addresses: GatewayAddresses::default(),
        annotations: route_annotations(&raw.metadata, AnnotatedKind::Route, omitted).0,
    }))
}

/// Returns the Gateways and ListenerSets among the parents, with their conditions.
fn parents(raw: &RawRoute, omitted: &mut Vec<Reason>) -> Vec<RouteParent> {
    let references = first_entries("spec.parentRefs", &raw.spec.parent_refs, MAX_PARENTS, "parents", omitted);
    let mut parents = Vec::with_capacity(references.len());
    for (i, reference) in references.iter().enumerate() {
        let Some(kind) = gateway_kind(reference) else { continue };
        match parent(kind, reference, raw) {
            Ok(parent) => parents.push(parent),
            Err(problem) => omit(omitted, problem.within(&format!("spec.parentRefs[{i}]"))),
        }
    }
    parents
}

fn parent(kind: GatewayKind, reference: &ObjectReference, route: &RawRoute) -> Result<RouteParent, Reason> {
    let listener = reference.section_name.as_deref().filter(|name| !name.is_empty());
    listener.map_or(Ok(()), |name| subdomain("sectionName", name))?;
    let statuses =
        route.status.parents.iter().filter(|status| is_same_parent(&status.parent_ref, reference, &route.metadata));
    // Several controllers can report a status for one parent. True is the smallest condition, so acceptance wins.
    let (accepted, resolved_refs) = statuses
        .map(|status| (condition(&status.conditions, "Accepted"), condition(&status.conditions, "ResolvedRefs")))
        .min()
        .unwrap_or((Condition::Missing, Condition::Missing));
    Ok(RouteParent {
        gateway: gateway_key(kind, reference, &route.metadata)?,
        listener: listener.map(Arc::from),
        port: reference.port.map(|port| port_number(|| "port".to_owned(), port)).transpose()?,
        accepted,
        resolved_refs,
    })
}

/// Returns the kind of a parent, or `None` if it is neither a Gateway nor a ListenerSet.
pub(super) fn gateway_kind(reference: &ObjectReference) -> Option<GatewayKind> {
    match (reference.group.as_deref().unwrap_or(GATEWAY_GROUP), reference.kind.as_deref()) {
        (GATEWAY_GROUP, None | Some("Gateway")) => Some(GatewayKind::Gateway),
        (GATEWAY_GROUP, Some("ListenerSet")) => Some(GatewayKind::ListenerSet),
        _ => None,
    }
}

/// Returns the key of the Gateway or ListenerSet that `reference` names. Its namespace defaults to that of `child`.
pub(super) fn gateway_key(
    kind: GatewayKind,
    reference: &ObjectReference,
    child: &RawMeta,
) -> Result<GatewayKey, Reason> {
    let namespace = label("namespace", namespace_of(reference, &child.namespace))?;
    subdomain("name", &reference.name)?;
    Ok(GatewayKey { kind, namespace, name: reference.name.as_str().into() })
}

/// Returns the namespace of a referenced object. `own` is the namespace of the object that contains the reference.
fn namespace_of<'a>(reference: &'a ObjectReference, own: &'a str) -> &'a str {
    reference.namespace.as_deref().filter(|namespace| !namespace.is_empty()).unwrap_or(own)
}

/// Reports whether two `parentRefs` of `route` name the same parent. Omitted fields equal their default values.
fn is_same_parent(one: &ObjectReference, other: &ObjectReference, route: &RawMeta) -> bool {
    (&one.name, &one.section_name, one.port) == (&other.name, &other.section_name, other.port)
        && gateway_kind(one) == gateway_kind(other)
        && namespace_of(one, &route.namespace) == namespace_of(other, &route.namespace)
}

/// Returns the status condition whose `type` is `kind`. `observedGeneration` is ignored: a gateway keeps serving an object
/// while its controller has not yet seen a change.
pub(super) fn condition(conditions: &[RawCondition], kind: &str) -> Condition {
    match conditions.iter().find(|condition| condition.kind == kind) {
        None => Condition::Missing,
        Some(condition) if condition.status == "True" => Condition::True,
        Some(RawCondition { status, reason, .. }) => {
            // The reason appears in logs and TXT records.
            let reason = if reason.is_empty() { status } else { reason };
            let printable = reason.chars().filter(char::is_ascii_graphic).take(MAX_REASON_LENGTH);
            Condition::False(printable.collect::<String>().into())
        }
    }
}

/// Returns the backend Services that receive traffic.
fn backends(rules: &[RawRouteRule], namespace: &Label, omitted: &mut Vec<Reason>) -> Vec<ServiceKey> {
    let mut services = Vec::new();
    for (i, rule) in rules.iter().enumerate() {
        for (j, backend) in rule.backend_refs.iter().enumerate() {
            let is_service = backend.group.as_deref().is_none_or(str::is_empty)
                && backend.kind.as_deref().is_none_or(|kind| kind == "Service");
            if !is_service || backend.weight == Some(0) {
                continue;
            }
            let key = label("namespace", namespace_of(backend, namespace.as_str()))
                .and_then(|namespace| Ok(ServiceKey { namespace, name: label("name", &backend.name)? }));
            match key {
                Ok(key) => add_backend(&mut services, key, "spec.rules", omitted),
                Err(problem) => omit(omitted, problem.within(&format!("spec.rules[{i}].backendRefs[{j}]"))),
            }
        }
    }
    services
}
