//! Conversion of the heartbeats and reports of voters.

use signpost_core::index::Object;
use signpost_core::model::Reason;
use signpost_core::model::votes::{Heartbeat, HeartbeatContent, VoteReport};
use signpost_core::settings::ClusterConfig;

use super::{Converted, Fault};
use crate::source::{raw, report};

/// Converts the heartbeat Lease of a Signpost replica that votes on endpoint health. If the Lease is invalid,
/// the replica abstains.
pub fn heartbeat(raw: raw::RawLease, _: &ClusterConfig) -> Converted {
    if raw.metadata.deleting {
        return Converted::NotExported(raw.metadata.key(), Reason::BeingDeleted);
    }
    let (content, omitted) = split_problem(parse_heartbeat(&raw.metadata.annotations));
    let replica = raw.metadata.name.as_str().into();
    Converted::Object { object: Object::Heartbeat(Heartbeat { replica, content }), omitted }
}

/// Splits the result of parsing a vote into the content, if valid, and the list of problems.
fn split_problem<T>(read: Result<T, Reason>) -> (Option<T>, Vec<Reason>) {
    match read {
        Ok(content) => (Some(content), Vec::new()),
        Err(problem) => (None, vec![problem]),
    }
}

fn parse_heartbeat(annotations: &raw::RawAnnotations) -> Result<HeartbeatContent, Reason> {
    let text = |name: &str| annotations.settings.get(name).map_or("", String::as_str);
    let path = |name: &str| format!("metadata.annotations[signpost.dev/{name}]");
    let incarnation = report::parse_hex(&path("incarnation"), text("incarnation"))?;
    let sequence = report::parse_hex(&path("beat"), text("beat"))?;
    let list = text("generations");
    let invalid = || Fault::INVALID_GENERATIONS.at(path("generations"), list);
    let generations: Result<Vec<u64>, _> = list.split(',').map(str::parse).collect();
    let generations = generations.ok().filter(|list| list.len() <= VoteReport::MAX_SHARDS).ok_or_else(invalid)?;
    Ok(HeartbeatContent { incarnation, sequence, generations })
}

/// Converts a ConfigMap with a Signpost replica's votes on endpoint health. If it is invalid, the replica
/// abstains.
pub fn health_report(raw: raw::RawConfigMap, _: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if raw.metadata.deleting {
        return Converted::NotExported(key, Reason::BeingDeleted);
    }
    let Some((replica, shard)) = VoteReport::parse_name(&raw.metadata.name) else {
        let problem = Fault::NOT_A_REPORT_NAME.at("metadata.name", &raw.metadata.name);
        return Converted::Malformed { key: Some(key), problem };
    };
    let read = report::read(&raw.data.report);
    let (content, omitted) = split_problem(read.map_err(|problem| problem.within(&format!("data[{}]", report::KEY))));
    Converted::Object { object: Object::Report(VoteReport { replica: replica.into(), shard, content }), omitted }
}
