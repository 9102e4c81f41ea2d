//! Conversion of ServiceLoads and ClusterLoads.

use std::hash::BuildHasher;
use std::ops::RangeInclusive;
use std::time::Duration;

use foldhash::quality::FixedState;
use signpost_core::index::{CLUSTER_LOAD_NAME, Object};
use signpost_core::model::{Category, Load, LoadReport, Reason, ServiceKey};
use signpost_core::settings::ClusterConfig;

use super::fields::service_key;
use super::{Converted, Fault, exclusion};
use crate::source::raw;

/// Permitted validity of a published load in seconds.
const VALIDITY_SECONDS: RangeInclusive<i64> = 5..=3_600;
/// Default validity of a published load in seconds.
const DEFAULT_VALIDITY_SECONDS: i64 = 60;

/// Converts a ServiceLoad. It applies to the service with the same namespace and name.
pub fn service_load(raw: raw::RawLoad, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(reason) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, reason);
    }
    match service_key(&raw.metadata) {
        Ok(service) => load_report(&raw, Some(service)),
        Err(problem) => Converted::malformed(key, problem),
    }
}

pub fn cluster_load(raw: raw::RawLoad, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Reason::BeingDeleted);
    }
    if raw.metadata.name != CLUSTER_LOAD_NAME {
        let text = format!("is not {CLUSTER_LOAD_NAME:?}, the only name of a ClusterLoad");
        let problem = Fault::new(Category::Name, text).at("metadata.name", &raw.metadata.name);
        return Converted::Malformed { key: Some(key), problem };
    }
    load_report(&raw, None)
}

/// Converts a published load. An invalid load counts as unknown, but still replaces the previous load.
fn load_report(raw: &raw::RawLoad, service: Option<ServiceKey>) -> Converted {
    let mut omitted = Vec::new();
    let text = raw.spec.load.as_ref().map_or("null", |amount| &amount.0);
    let mut load = Load::parse(text).ok();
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
    Converted::Object { object: Object::Load(LoadReport { service, load, valid_for, fingerprint }), omitted }
}
