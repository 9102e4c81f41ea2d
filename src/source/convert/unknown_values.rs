//! Values that only a later version of Signpost knows, in the objects of peers and in ballots.
//!
//! Such a value affects only the smallest part that can do without it. docs/reference/peers.md has the same table for users.
//! An enum without a row here decides what the whole object is, so an unknown value makes the object invalid.

use serde::de::DeserializeOwned;
use serde_json::Value;
use signpost_core::model::health::{HostFamily, Vote};
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{
    Alpn, AutoscalerAnnotation, BackendPort, ClusterAddress, Condition, GatewayKind, ListenerProtocol, MinReady,
    Protocol, Reason, RouteKind,
};

use super::Fault;
use super::conversion::omit;

/// Rule for the unknown values of one field.
pub(super) struct Fallback {
    /// Path of the affected part, with dots. `*` stands for all items of a list or a map.
    part: &'static str,
    /// JSON pointer (RFC 6901) to the value within the part.
    value: &'static str,
    is_unknown: fn(&Value) -> bool,
    /// JSON that replaces the part.
    replacement: &'static str,
}

/// Replacement that unsets an optional field, and removes an item from its list.
const OMITTED: &str = "null";
const MISSING_CONDITION: &str = r#""missing""#;
const ABSTENTION: &str = r#""abstain""#;

/// Rules for a line of a snapshot, in which peers send their objects.
pub(super) const OBJECT_FALLBACKS: &[Fallback] = &[
    variant::<Protocol>("*.ports.*", "/protocol", OMITTED),
    variant::<Protocol>("service.readiness.*.unreadyPorts.*", "/protocol", OMITTED),
    variant::<ClusterAddress>("service.clusterAddress", "", r#"{"virtual":[]}"#),
    variant::<GatewayKind>("service.gateway", "/kind", OMITTED),
    variant::<AutoscalerAnnotation>("service.autoscaler", "", r#""none""#),
    variant::<MinReady>("service.overrides.minReady", "", OMITTED),
    variant::<MinReady>("service.route.annotations.overrides.minReady", "", OMITTED),
    variant::<MinReady>("*.annotations.overrides.minReady", "", OMITTED),
    variant::<BackendPort>("route.rules.*.backends.*.port", "", OMITTED),
    variant::<ListenerProtocol>("route.ports.*", "/1", OMITTED),
    variant::<GatewayKind>("route.parents.*", "/gateway/kind", OMITTED),
    variant::<Condition>("route.parents.*.accepted", "", MISSING_CONDITION),
    variant::<Condition>("route.parents.*.resolvedRefs", "", MISSING_CONDITION),
    variant::<Condition>("gateway.accepted", "", MISSING_CONDITION),
    variant::<Condition>("gateway.programmed", "", MISSING_CONDITION),
    variant::<ListenerProtocol>("gateway.listeners.*", "/protocol", OMITTED),
    variant::<RouteKind>("gateway.listeners.*.routeKinds.*", "", OMITTED),
    variant::<Condition>("gateway.listeners.*.programmed", "", MISSING_CONDITION),
    Fallback { part: "service.bindings.*", value: "/alpn", is_unknown: has_unknown_http_version, replacement: OMITTED },
    Fallback { part: "*.annotations.probe", value: "", is_unknown: is_unknown_probe, replacement: OMITTED },
    Fallback { part: "service.route.annotations.probe", value: "", is_unknown: is_unknown_probe, replacement: OMITTED },
];

/// Rules for the parts of a ballot.
pub(super) const BALLOT_FALLBACKS: &[Fallback] = &[
    variant::<HostFamily>("*", "/family", OMITTED),
    variant::<Vote>("*.vote", "", ABSTENTION),
    variant::<Vote>("*.exceptions.*", "", ABSTENTION),
];

/// Returns the rule for a field whose type is the enum `T`.
const fn variant<T: DeserializeOwned>(part: &'static str, value: &'static str, replacement: &'static str) -> Fallback {
    Fallback { part, value, is_unknown: is_unknown_variant::<T>, replacement }
}

/// Reports whether `value` names a variant that the enum `T` lacks. A value of a wrong type is invalid in every version.
fn is_unknown_variant<T: DeserializeOwned>(value: &Value) -> bool {
    T::deserialize(value).is_err_and(|error| error.to_string().starts_with("unknown variant"))
}

fn has_unknown_http_version(value: &Value) -> bool {
    value.as_u64().is_some_and(|bits| bits & !u64::from(Alpn::ALL.0) != 0)
}

fn is_unknown_probe(value: &Value) -> bool {
    value.as_str().is_some_and(|text| ProbeSpec::parse_for_route(text).is_err())
}

/// Applies `fallbacks` to `json`. Returns the result, and a report for each unknown value; `None` if `json` has none.
///
/// This is slow, so call it only after the JSON was rejected.
pub(super) fn replace_unknown_values(json: &str, fallbacks: &[Fallback]) -> Option<(Value, Vec<Reason>)> {
    let mut root: Value = serde_json::from_str(json).ok()?;
    let mut reports = Vec::new();
    for fallback in fallbacks {
        let path = Vec::from_iter(fallback.part.split('.'));
        fallback.apply(&mut root, &path, &mut reports);
    }
    (!reports.is_empty()).then_some((root, reports))
}

impl Fallback {
    /// Applies the rule to the parts that the rest of its `path` selects in `parent`.
    fn apply(&self, parent: &mut Value, path: &[&str], reports: &mut Vec<Reason>) {
        let Some((&step, rest)) = path.split_first() else { return self.replace_if_unknown(parent, reports) };
        match parent {
            Value::Object(fields) => {
                for (_, field) in fields.iter_mut().filter(|(name, _)| step == "*" || *name == step) {
                    self.apply(field, rest, reports);
                }
            }
            Value::Array(items) if step == "*" => items.retain_mut(|item| {
                let was_null = item.is_null();
                self.apply(item, rest, reports);
                was_null || !item.is_null()
            }),
            _ => {}
        }
    }

    fn replace_if_unknown(&self, part: &mut Value, reports: &mut Vec<Reason>) {
        let Some(value) = part.pointer(self.value).filter(|value| (self.is_unknown)(value)) else { return };
        let path = self.part.trim_start_matches("*.").to_owned() + &self.value.replace('/', ".");
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        omit(reports, Fault::UNKNOWN_TO_THIS_VERSION.at(path, text));
        *part = self.replacement.parse().expect("the replacements are JSON");
    }
}
