//! ServiceLoads and ClusterLoads of `signpost.dev/v1alpha1`.

use std::hash::BuildHasher;
use std::ops::RangeInclusive;
use std::time::Duration;

use foldhash::quality::FixedState;
use serde::Deserialize;
use signpost_core::index::{CLUSTER_LOAD_NAME, Object};
use signpost_core::model::{Category, LoadReport, Reason, ServiceKey, Utilization};

use super::conversion::{Conversion, Unconverted};
use super::fields::service_key;
use crate::source::problem::Fault;
use crate::source::raw::RawObject;

/// Permitted values of `validForSeconds`, the time for which a reported load stays valid.
pub(super) const VALIDITY_SECONDS: RangeInclusive<i64> = 5..=3_600;
/// Default of `validForSeconds`, the time for which a reported load stays valid.
const DEFAULT_VALIDITY_SECONDS: i64 = 60;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct LoadSpec {
    load: Option<NumberOrText>,
    valid_for_seconds: Option<i64>,
    /// Time of the measurement as text. A changed text marks a new report. It is never parsed, because clocks differ.
    measured_at: String,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a number")]
enum NumberOrText {
    Number(f64),
    Text(String),
}

/// Converts a ServiceLoad. It applies to the service with the same namespace and name.
pub(super) fn service_load(raw: &RawObject<LoadSpec>, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    Ok(load_report(raw, Some(service_key(&raw.metadata)?), &mut conversion.omitted))
}

pub(super) fn cluster_load(raw: &RawObject<LoadSpec>, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    if raw.metadata.name != CLUSTER_LOAD_NAME {
        let text = format!("is not {CLUSTER_LOAD_NAME:?}, the only name of a ClusterLoad");
        return Err(Fault::new(Category::Name, text).at("metadata.name", &raw.metadata.name).into());
    }
    Ok(load_report(raw, None, &mut conversion.omitted))
}

/// Converts a ServiceLoad, or a ClusterLoad if `service` is `None`. An invalid value makes the load unknown.
fn load_report(raw: &RawObject<LoadSpec>, service: Option<ServiceKey>, omitted: &mut Vec<Reason>) -> Object {
    let text = match &raw.spec.load {
        Some(NumberOrText::Number(number)) => &number.to_string(),
        Some(NumberOrText::Text(text)) => text.as_str(),
        None => "null",
    };
    let mut load = Utilization::parse(text).ok();
    if load.is_none() {
        omitted.push(Fault::INVALID_LOAD.at("spec.load", text));
    }
    let seconds = raw.spec.valid_for_seconds.unwrap_or(DEFAULT_VALIDITY_SECONDS);
    if !VALIDITY_SECONDS.contains(&seconds) {
        omitted.push(Fault::INVALID_VALIDITY.at("spec.validForSeconds", seconds));
        load = None;
    }
    let valid_for =
        Duration::from_secs(seconds.clamp(*VALIDITY_SECONDS.start(), *VALIDITY_SECONDS.end()).unsigned_abs());
    // The generation counts changes of the spec. An object from a file has none, so its contents are compared, too.
    let version = (&raw.metadata.uid, raw.metadata.generation, text, seconds, &raw.spec.measured_at);
    let fingerprint = FixedState::default().hash_one(version);
    Object::Load(LoadReport { service, load, valid_for, fingerprint })
}
