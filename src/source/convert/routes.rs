//! HTTPRoutes, GRPCRoutes and TLSRoutes of the Gateway API (`gateway.networking.k8s.io`).
//!
//! Fields with a default value are `Option`s or empty texts, because only an API server fills them in.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use signpost_core::index::{IndexedKind, Object};
use signpost_core::model::{
    BackendPort, Condition, GatewayAddresses, GatewayKey, GatewayKind, Label, Reason, RequestSplit, Route,
    RouteBackend, RouteBranch, RouteKey, RouteParent, RouteRule, ServiceKey,
};

use super::conversion::{Conversion, Unconverted, omit};
use super::fields::{HOST_NAMES, first_entries, label, object_name, port_number, subdomain};
use super::hosts::{
    AnnotatedKind, HostSource, MAX_HOSTS, add_backend, annotated_hosts, host_name, is_acme_solver, route_annotations,
};
use super::matches::RouteMatch;
use crate::source::raw::{RawMeta, RawObject};

/// Maximum number of a route's `parentRefs`, as in the Gateway API.
pub const MAX_PARENTS: usize = 32;
/// Maximum number of a route's `matches` that are compared with those of others, as in the Gateway API.
pub(super) const MAX_MATCHES: usize = 128;
/// Maximum number of characters of a condition's reason. Reasons are single words such as `NoMatchingParent`.
pub(super) const MAX_REASON_LENGTH: usize = 64;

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
    matches: Vec<RouteMatch>,
    filters: Vec<RouteFilter>,
    backend_refs: Vec<ObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RouteFilter {
    r#type: String,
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
    filters: Vec<RouteFilter>,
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
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawCondition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    reason: String,
    observed_generation: i64,
    /// Time in the format of RFC 3339 and in UTC, so that texts sort like times.
    last_transition_time: String,
}

pub(super) fn route(raw: &RawRoute, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    let Some(IndexedKind::Route(kind)) = conversion.kind.indexed() else { unreachable!("only routes are passed") };
    // The parents of a service mesh's routes are Services.
    if raw.spec.parent_refs.iter().all(|reference| gateway_kind(reference).is_none()) {
        return Err(Unconverted::Ignored);
    }
    let omitted = &mut conversion.omitted;
    let (namespace, name) = object_name(&raw.metadata)?;

    let texts = first_entries("spec.hostnames", &raw.spec.hostnames, MAX_HOSTS, HOST_NAMES, omitted);
    let mut hosts = Vec::new();
    for (i, text) in texts.iter().enumerate() {
        if let Some(host) = host_name(|| format!("spec.hostnames[{i}]"), text, omitted)
            && !hosts.contains(&host)
        {
            hosts.push(host);
        }
    }
    let source = HostSource::read(&raw.metadata, "gateway-hostname-source");
    let annotated = if source == HostSource::OnlySpec { Vec::new() } else { annotated_hosts(&raw.metadata, omitted) };

    // A rule without names has those of its listeners. A route that only has invalid names must not get them.
    let has_only_invalid_names = hosts.is_empty() && !raw.spec.hostnames.is_empty();
    let rule = backends(raw, &namespace, omitted);
    let mut rules = Vec::new();
    if source != HostSource::OnlyAnnotations && !has_only_invalid_names {
        rules.push(RouteRule { hosts, ..rule.clone() });
    }
    if !annotated.is_empty() {
        rules.push(RouteRule { hosts: annotated, ..rule });
    }
    Ok(Object::Route(Route {
        key: RouteKey { kind, namespace, name },
        created_at: raw.metadata.created_at(),
        parents: if rules.is_empty() { Vec::new() } else { parents(raw, omitted) },
        rules,
        addresses: GatewayAddresses::default(),
        class: None,
        ports: Vec::new(),
        annotations: route_annotations(&raw.metadata, AnnotatedKind::Route, omitted),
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
    if let Some(name) = listener {
        subdomain("sectionName", name)?;
    }
    let conditions = parent_status(reference, route).map_or(&[][..], |status| &status.conditions);
    Ok(RouteParent {
        gateway: gateway_key(kind, reference, &route.metadata)?,
        listener: listener.map(Arc::from),
        port: reference.port.map(|port| port_number(|| "port".to_owned(), port)).transpose()?,
        accepted: condition(conditions, "Accepted"),
        resolved_refs: condition(conditions, "ResolvedRefs"),
    })
}

/// Returns the entry of `status.parents` that describes the parent `reference` best.
///
/// Controllers leave the entries of their predecessors in place, so the highest `observedGeneration` decides. An entry can
/// differ from the reference in `sectionName` or `port`: some controllers add these fields, and the status lags behind edits.
fn parent_status<'a>(reference: &ObjectReference, route: &'a RawRoute) -> Option<&'a ParentStatus> {
    let usable = route.status.parents.iter().filter(|status| status.may_describe(reference, route));
    usable.max_by_key(|status| {
        let conditions = &status.conditions;
        (
            conditions.iter().map(|condition| condition.observed_generation).max(),
            status.is_exactly_for(reference, route),
            // A controller can report a refusal for a Gateway that belongs to another one.
            Reverse(condition(conditions, "Accepted")),
            conditions.iter().map(|condition| &condition.last_transition_time).max(),
            Reverse(condition(conditions, "ResolvedRefs")),
        )
    })
}

impl ParentStatus {
    /// Reports whether this entry names the same object, section and port as `reference`, which is a parent of `route`.
    fn is_exactly_for(&self, reference: &ObjectReference, route: &RawRoute) -> bool {
        self.parent_ref.section_name == reference.section_name
            && self.parent_ref.port == reference.port
            && is_same_object(&self.parent_ref, reference, &route.metadata)
    }

    /// Reports whether this entry is exactly for `reference`, or names the same object and is exactly for no other parent.
    fn may_describe(&self, reference: &ObjectReference, route: &RawRoute) -> bool {
        if self.is_exactly_for(reference, route) {
            return true;
        }
        let mut parents = route.spec.parent_refs.iter().take(MAX_PARENTS);
        is_same_object(&self.parent_ref, reference, &route.metadata)
            && !parents.any(|parent| self.is_exactly_for(parent, route))
    }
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

/// Returns the namespace of a referenced object. `default` is the namespace of the object that contains the reference.
fn namespace_of<'a>(reference: &'a ObjectReference, default: &'a str) -> &'a str {
    reference.namespace.as_deref().filter(|namespace| !namespace.is_empty()).unwrap_or(default)
}

/// Reports whether two `parentRefs` of `route` name the same object. Omitted fields equal their default values.
fn is_same_object(first: &ObjectReference, second: &ObjectReference, route: &RawMeta) -> bool {
    first.name == second.name
        && gateway_kind(first) == gateway_kind(second)
        && namespace_of(first, &route.namespace) == namespace_of(second, &route.namespace)
}

/// Returns the status condition whose `type` is `kind`. It counts even if it is older than the object, because a gateway
/// keeps serving an object while its controller has not yet seen a change.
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

/// Returns a rule without host names that has the backends of all rules of the route.
fn backends(raw: &RawRoute, namespace: &Label, omitted: &mut Vec<Reason>) -> RouteRule {
    let mut rule = RouteRule::default();
    let mut has_zero_weight = false;
    let mut has_weight = false;
    let mut split = RequestSplit::default();
    let mut has_mirror = false;
    let mut match_count = 0;
    for (i, RawRouteRule { matches, filters, backend_refs }) in raw.spec.rules.iter().enumerate() {
        if only_solves_acme(matches, &raw.metadata) {
            continue;
        }
        let mut filters = filters.iter().chain(backend_refs.iter().flat_map(|reference| &reference.filters));
        has_mirror |= filters.any(|filter| filter.r#type == "RequestMirror");

        // Sum of the weights by position in `rule.backends`. `None` stands for all backends that are not listed there.
        let mut weights = BTreeMap::<Option<usize>, u32>::new();
        for (j, reference) in backend_refs.iter().enumerate() {
            let weight = reference.weight.map_or(1, |weight| u32::try_from(weight).unwrap_or(u32::MAX));
            has_zero_weight |= weight == 0;
            has_weight |= weight > 0;
            if weight == 0 {
                continue;
            }
            match add_reference(&mut rule, reference, namespace, omitted) {
                Ok(position) => {
                    let sum = weights.entry(position).or_default();
                    *sum = sum.saturating_add(weight);
                }
                Err(problem) => omit(omitted, problem.within(&format!("spec.rules[{i}].backendRefs[{j}]"))),
            }
        }

        match_count += matches.len().max(1);
        if match_count > MAX_MATCHES {
            omit(omitted, Reason::long_list("spec.rules", MAX_MATCHES, "matches"));
            continue;
        }
        // Probes use the shortest path or gRPC service that leads to a backend.
        if !weights.is_empty() {
            for target in matches.iter().filter_map(RouteMatch::probe_target) {
                if split.probe_target.as_ref().is_none_or(|shortest| target.len() < shortest.len()) {
                    split.probe_target = Some(Arc::from(target));
                }
            }
        }
        let matches = if matches.is_empty() {
            vec![RouteBranch::MATCH_ALL]
        } else {
            matches.iter().map(RouteMatch::fingerprint).collect()
        };
        split.branches.push(RouteBranch { matches, weights: weights.into_iter().collect() });
    }

    // If one rule matches all requests, probes need no special target.
    if split.branches.iter().any(|branch| branch.matches.contains(&RouteBranch::MATCH_ALL)) {
        split.probe_target = None;
    }
    split.has_idle_backend = has_zero_weight && !has_mirror;
    let is_plain =
        matches!(&split.branches[..], [only] if only.matches == [RouteBranch::MATCH_ALL] && only.weights.len() <= 1);
    rule.split = (!is_plain || has_zero_weight).then(|| Box::new(split));
    rule.is_switched_off = has_zero_weight && !has_weight;
    rule
}

/// Reports whether a rule with these `matches` only answers ACME challenges. A rule without matches has the path `/`.
fn only_solves_acme(matches: &[RouteMatch], route: &RawMeta) -> bool {
    if matches.is_empty() {
        return is_acme_solver(route, "/");
    }
    matches.iter().all(|entry| is_acme_solver(route, &entry.path.value))
}

/// Adds an entry of `backendRefs` to `rule`. Returns its position in the rule's backends, if it is one of these Services.
fn add_reference(
    rule: &mut RouteRule,
    reference: &ObjectReference,
    namespace: &Label,
    omitted: &mut Vec<Reason>,
) -> Result<Option<usize>, Reason> {
    let is_service = reference.group.as_deref().is_none_or(str::is_empty)
        && reference.kind.as_deref().is_none_or(|kind| kind == "Service");
    if !is_service {
        rule.has_unknown_backend = true;
        return Ok(None);
    }
    let backend = service_backend(reference, namespace)?;
    add_backend(&mut rule.backends, backend.clone(), "spec.rules", omitted);
    Ok(rule.backends.iter().position(|listed| *listed == backend))
}

fn service_backend(reference: &ObjectReference, route_namespace: &Label) -> Result<RouteBackend, Reason> {
    let namespace = label("namespace", namespace_of(reference, route_namespace.as_str()))?;
    let service = ServiceKey { namespace, name: label("name", &reference.name)? };
    let port = reference.port.map(|port| port_number(|| "port".to_owned(), port)).transpose()?;
    Ok(RouteBackend { service, port: port.map(BackendPort::Number) })
}
