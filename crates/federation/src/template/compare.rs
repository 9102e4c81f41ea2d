//! Comparison of the desired content with that of a member.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json_borrow::ObjectAsVec;

use crate::model::{Json, Kind};

/// Top-level fields of an object that are not its content.
const OTHER_FIELDS: [&str; 4] = ["apiVersion", "kind", "metadata", "status"];

/// Field of a member object whose value differs from the template.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    /// JSON pointer (RFC 6901) into the template, such as `/spec/ports/0/targetPort`. The member may have the list
    /// element at another index.
    pub path: String,
    pub desired: Value,
    /// Value in the member; `null` if the field is missing.
    pub actual: Value,
}

/// Lists whose elements are separate fields for server-side apply, and the keys that identify an element. Any other
/// list is one field. Source: `x-kubernetes-list-map-keys` in the OpenAPI document of Kubernetes 1.37.
const KEYED_LISTS: [(&str, &[&str]); 14] = [
    ("claims", &["name"]),
    ("containers", &["name"]),
    ("env", &["name"]),
    ("evictionResponders", &["name"]),
    ("hostAliases", &["ip"]),
    ("imagePullSecrets", &["name"]),
    ("initContainers", &["name"]),
    // Ports of a container have `containerPort`, those of a Service have `port`.
    ("ports", &["containerPort", "port", "protocol"]),
    ("resourceClaims", &["name"]),
    ("schedulingGates", &["name"]),
    ("topologySpreadConstraints", &["topologyKey", "whenUnsatisfiable"]),
    ("volumeDevices", &["devicePath"]),
    ("volumeMounts", &["mountPath"]),
    ("volumes", &["name"]),
];
/// Names of label selector fields. They must match exactly, because an additional entry changes what they select.
const SELECTORS: [&str; 5] = ["selector", "nodeSelector", "labelSelector", "namespaceSelector", "podSelector"];
/// Names of fields for which an empty object (`{}`) means something else than a missing field.
const MEANINGFUL_IF_EMPTY: [&str; 4] = ["emptyDir", "labelSelector", "namespaceSelector", "podSelector"];
/// Names of fields that count as an empty object if the member cluster's copy lacks them. For example, missing `labels` are
/// then reported as one difference per label.
const SECTIONS: [&str; 5] = ["labels", "annotations", "spec", "data", "binaryData"];

/// Largest JSON object whose fields are found by a linear search.
const MAX_SEARCHED_FIELDS: usize = 32;

/// Returns the fields of `desired` that are missing or have another value in `actual`.
pub fn differences(kind: Kind, desired: &Json<'_>, actual: &Json<'_>) -> Vec<Difference> {
    let mut comparison =
        FieldComparison { has_keyed_lists: !matches!(kind, Kind::Other(_)), ..FieldComparison::default() };
    comparison.enter("metadata", |comparison| {
        let desired = desired.get("metadata");
        let actual = actual.get("metadata");
        comparison.compare_section("labels", desired, actual);
        comparison.compare_section("annotations", desired, actual);
    });
    for (section, _) in content_fields(kind, desired) {
        comparison.compare_section(section, desired, actual);
    }
    comparison.differences
}

/// Reports whether `actual` has all fields of `desired`. It may have more, such as defaults of a newer API server.
fn contains(actual: &Json<'_>, desired: &Json<'_>) -> bool {
    let mut comparison = FieldComparison::default();
    comparison.compare("", desired, actual);
    comparison.differences.is_empty()
}

#[derive(Default)]
struct FieldComparison {
    /// True if [`KEYED_LISTS`] applies to the kind. In any other kind, each list is compared as a whole.
    has_keyed_lists: bool,
    /// JSON pointer of the current field.
    path: String,
    differences: Vec<Difference>,
}

impl FieldComparison {
    fn compare_section(&mut self, name: &str, desired: &Json<'_>, actual: &Json<'_>) {
        let desired = desired.as_object().and_then(|fields| fields.get(name)).unwrap_or(&Json::Null);
        let actual = actual.as_object().and_then(|fields| fields.get(name)).unwrap_or(&Json::Null);
        self.enter(name, |comparison| comparison.compare(name, desired, actual));
    }

    /// Compares the current field, whose name is `name`.
    fn compare(&mut self, name: &str, desired: &Json<'_>, actual: &Json<'_>) {
        // API servers omit some empty values and add others.
        if is_empty(desired) && !MEANINGFUL_IF_EMPTY.contains(&name) {
            return;
        }
        let empty = Json::Object(ObjectAsVec::default());
        let is_section = desired.is_object() && SECTIONS.contains(&name);
        let actual = if actual.is_null() && is_section { &empty } else { actual };
        let is_equal = match (desired, actual) {
            (Json::Object(_), Json::Object(_)) if SELECTORS.contains(&name) => {
                contains(actual, desired) && contains(desired, actual)
            }
            (Json::Object(fields), Json::Object(actual_fields)) => return self.compare_fields(fields, actual_fields),
            (Json::Array(elements), Json::Array(actual_elements)) => {
                if let Some((_, keys)) = KEYED_LISTS.iter().find(|(list, _)| self.has_keyed_lists && *list == name) {
                    return self.compare_keyed_list(elements, actual_elements, keys);
                }
                elements.len() == actual_elements.len()
                    && elements.iter().zip(actual_elements).all(|(desired, actual)| contains(actual, desired))
            }
            _ => desired == actual,
        };
        if !is_equal {
            let path = self.path.clone();
            self.differences.push(Difference { path, desired: desired.into(), actual: actual.into() });
        }
    }

    /// Compares each field of the object `desired` with the field of the same name in `actual`.
    fn compare_fields(&mut self, desired: &ObjectAsVec<'_>, actual: &ObjectAsVec<'_>) {
        // `ObjectAsVec::get` is a linear search, and a ConfigMap can have tens of thousands of entries.
        let index = (actual.len() > MAX_SEARCHED_FIELDS).then(|| actual.iter().collect::<BTreeMap<_, _>>());
        for (name, value) in desired.iter() {
            let found = match &index {
                Some(index) => index.get(name).copied(),
                None => actual.get(name),
            };
            self.enter(name, |comparison| comparison.compare(name, value, found.unwrap_or(&Json::Null)));
        }
    }

    /// Compares each element of the list `desired` with the element of `actual` that has the same values in `keys`.
    fn compare_keyed_list(&mut self, desired: &[Json<'_>], actual: &[Json<'_>], keys: &[&'static str]) {
        for (index, element) in desired.iter().enumerate() {
            let found = find_element(actual, index, element, keys).unwrap_or(&Json::Null);
            self.enter(&index.to_string(), |comparison| comparison.compare("", element, found));
        }
    }

    /// Appends `name` (a field name or list index) to the current JSON pointer, runs `compare`, and removes it again.
    fn enter(&mut self, name: &str, compare: impl FnOnce(&mut FieldComparison)) {
        let length = self.path.len();
        self.path.push('/');
        if name.contains(['~', '/']) {
            self.path.push_str(&name.replace('~', "~0").replace('/', "~1"));
        } else {
            self.path.push_str(name);
        }
        compare(self);
        self.path.truncate(length);
    }
}

/// Returns the element of `list` that equals `desired` in the fields `keys`. The position `index` is tried first.
fn find_element<'a>(
    list: &'a [Json<'a>],
    index: usize,
    desired: &Json<'_>,
    keys: &[&'static str],
) -> Option<&'a Json<'a>> {
    let mut candidates = list.get(index).into_iter().chain(list);
    candidates.find(|element| keys.iter().all(|key| element.get(*key) == desired.get(*key)))
}

/// Reports whether a value contains nothing but empty objects and lists.
fn is_empty(value: &Json<'_>) -> bool {
    match value {
        Json::Null => true,
        Json::Object(fields) => fields.values().all(is_empty),
        Json::Array(elements) => elements.iter().all(is_empty),
        Json::Bool(_) | Json::Number(_) | Json::Str(_) => false,
    }
}

/// Returns the top-level fields that are copied, such as `spec` or `data`.
pub fn content_fields<'a>(kind: Kind, object: &'a Json<'a>) -> impl Iterator<Item = (&'a str, &'a Json<'a>)> {
    // The `spec` of a Namespace holds only the finalizers of its own cluster.
    let fields = object.as_object().filter(|_| kind != Kind::Namespace).into_iter().flat_map(ObjectAsVec::iter);
    fields.filter(|(name, value)| !OTHER_FIELDS.contains(name) && !value.is_null())
}
