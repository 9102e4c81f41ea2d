//! Heartbeats and reports of the Signpost replicas that vote on endpoint health. If one of its objects is invalid, a
//! replica abstains.

use serde::Deserialize;
use signpost_core::index::Object;
use signpost_core::model::Reason;
use signpost_core::model::votes::{Heartbeat, HeartbeatContent, VoteReport};

use super::conversion::{Conversion, Unconverted};
use crate::source::problem::Fault;
use crate::source::raw::{RawConfigMap, RawMeta, RawObject};
use crate::source::report;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ReportData {
    #[serde(rename = "report.json")]
    report: String,
}

/// Converts the heartbeat Lease of a Signpost instance that votes on health. The heartbeat is in the annotations. The
/// Lease's timestamps are ignored, because they come from another machine's clock.
pub(super) fn heartbeat(raw: &RawObject, conversion: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    let content = parse_heartbeat(&raw.metadata).map_err(|problem| conversion.omitted.push(problem)).ok();
    // Invalid times do not affect the votes.
    let latency = raw.metadata.annotation("latency").and_then(|annotation| {
        let omit = |problem: Reason| conversion.omitted.push(problem.within(&annotation.path()));
        report::read_latency(&annotation.value).map_err(omit).ok().map(Into::into)
    });
    Ok(Object::Heartbeat(Heartbeat { replica: raw.metadata.name.as_str().into(), content, latency }))
}

fn parse_heartbeat(metadata: &RawMeta) -> Result<HeartbeatContent, Reason> {
    let text = |name: &str| metadata.annotation(name).map(|annotation| annotation.value).unwrap_or_default();
    let path = |name: &str| format!("metadata.annotations[signpost.dev/{name}]");
    let incarnation = report::parse_hex(&path("incarnation"), &text("incarnation"))?;
    let sequence = report::parse_hex(&path("beat"), &text("beat"))?;
    let list = text("generations");
    let invalid = || Fault::INVALID_GENERATIONS.at(path("generations"), &list);
    let generations: Result<Vec<u64>, _> = list.split(',').map(str::parse).collect();
    let generations = generations.ok().filter(|list| list.len() <= VoteReport::MAX_SHARDS).ok_or_else(invalid)?;
    Ok(HeartbeatContent { incarnation, sequence, generations })
}

/// Converts a ConfigMap with a Signpost instance's votes on endpoint health.
pub(super) fn health_report(
    raw: &RawConfigMap<ReportData>,
    conversion: &mut Conversion<'_>,
) -> Result<Object, Unconverted> {
    let name = &raw.metadata.name;
    let (replica, shard) =
        VoteReport::parse_name(name).ok_or_else(|| Fault::NOT_A_REPORT_NAME.at("metadata.name", name))?;
    let omit = |problem: Reason| conversion.omitted.push(problem.within(&format!("data[{}]", report::KEY)));
    let content = report::read(&raw.data.report).map_err(omit).ok();
    Ok(Object::Report(VoteReport { replica: replica.into(), shard, content }))
}
