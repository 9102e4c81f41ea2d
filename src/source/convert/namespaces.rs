//! Namespaces of `v1`, and the label selectors by which Gateways admit their objects.

use std::collections::BTreeMap;

use serde::Deserialize;
use signpost_core::index::Object;
use signpost_core::model::{Label, LabelRequirement, Namespace, NamespaceSelector, Reason};

use super::conversion::{Conversion, Unconverted, omit};
use super::fields::{first_entries, label};
use crate::source::problem::Fault;
use crate::source::raw::RawObject;

/// Maximum number of labels of a Namespace. One with more labels counts as unknown, so that it may match any selector.
pub(super) const MAX_LABELS: usize = 128;
/// Maximum length of a label's key (prefix, slash and name) and of its value, as in Kubernetes.
const MAX_KEY_LENGTH: usize = 253 + 1 + 63;
const MAX_VALUE_LENGTH: usize = 63;
/// Maximum number of terms of a selector, and of values of one term. Ignoring a term can only admit more namespaces.
pub(super) const MAX_TERMS: usize = 8;
const MAX_VALUES: usize = 256;

/// `allowedRoutes.namespaces` of a listener, or `allowedListeners.namespaces` of a Gateway.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AllowedNamespaces {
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

pub(super) fn namespace(raw: &RawObject, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    let name = label("metadata.name", &raw.metadata.name)?;
    let labels = &raw.metadata.labels;
    if !conversion.cluster.namespaces.allows(name.as_str()) || labels.len() > MAX_LABELS {
        return Err(Unconverted::Ignored);
    }
    let labels = labels.iter().filter(|(key, value)| is_within_limits(key, std::slice::from_ref(value)));
    Ok(Object::Namespace(Namespace { name, labels: labels.map(|(key, value)| (key.clone(), value.clone())).collect() }))
}

pub(super) fn is_within_limits(key: &str, values: &[String]) -> bool {
    key.len() <= MAX_KEY_LENGTH
        && values.len() <= MAX_VALUES
        && values.iter().all(|value| value.len() <= MAX_VALUE_LENGTH)
}

impl AllowedNamespaces {
    /// Returns the selector, or `None` if `from` is not set. `path` is that of this field. Paths in errors are relative
    /// to the field.
    pub fn selector(
        &self,
        gateway_namespace: &Label,
        path: &str,
        omitted: &mut Vec<Reason>,
    ) -> Result<Option<NamespaceSelector>, Reason> {
        Ok(Some(match self.from.as_str() {
            "" => return Ok(None),
            "None" => NamespaceSelector::only(&[]),
            "Same" => NamespaceSelector::only(&[gateway_namespace]),
            "All" => NamespaceSelector::default(),
            "Selector" => self.selector.convert(&format!("{path}.selector"), omitted),
            other => return Err(Fault::NOT_A_NAMESPACE_RULE.at("from", other)),
        }))
    }
}

impl LabelSelector {
    fn convert(&self, path: &str, omitted: &mut Vec<Reason>) -> NamespaceSelector {
        let labels = self.match_labels.iter().map(|(key, value)| (key, "In", std::slice::from_ref(value)));
        let expressions =
            self.match_expressions.iter().map(|term| (&term.key, term.operator.as_str(), &term.values[..]));
        let terms: Vec<_> = labels.chain(expressions).take(MAX_TERMS + 1).collect();
        let mut requirements = Vec::new();
        for &(key, operator, values) in first_entries(path, &terms, MAX_TERMS, "terms", omitted) {
            let is_negated = matches!(operator, "NotIn" | "DoesNotExist");
            match operator {
                _ if !is_within_limits(key, values) => omit(omitted, Fault::LONG_SELECTOR_TERM.at(path, key)),
                "In" | "NotIn" => {
                    requirements.push(LabelRequirement { key: key.clone(), values: Some(values.into()), is_negated })
                }
                "Exists" | "DoesNotExist" => {
                    requirements.push(LabelRequirement { key: key.clone(), values: None, is_negated })
                }
                other => omit(omitted, Fault::NOT_AN_OPERATOR.at(path, other)),
            }
        }
        NamespaceSelector(requirements)
    }
}
