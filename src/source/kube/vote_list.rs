//! Selection of the voters' objects in a list. A cluster can contain any number of them, but only few replicas
//! count.

use std::collections::BTreeMap;

use signpost_core::health::{MAX_KNOWN_REPLICAS, ReportLimits};
use signpost_core::index::{Object, ObjectKey};
use signpost_core::model::votes::VoteReport;

use crate::source::report_flow::{ReportFlow, report_size};

/// Maximum JSON size in bytes of a vote report that is decoded on a change although its writer may not be running.
const MAX_UNSELECTED_REPORT: usize = 64 << 10;

/// Heartbeat Leases and total size of the vote reports collected so far while a list request is in progress.
#[derive(Default)]
pub struct VoteList {
    /// Most recently written heartbeat Leases, by resourceVersion and name. Their number is limited. Running replicas renew
    /// their Leases all the time, so theirs are among those kept.
    heartbeats: BTreeMap<(u64, ObjectKey), Object>,
    /// Total size in bytes of the vote reports listed so far that come from running replicas.
    selected_size: usize,
    /// Total size in bytes of the vote reports listed so far that come from replicas not known to be running.
    other_size: usize,
}

/// Reports whether the ConfigMap `key` contains the health votes of a Signpost replica that is known to be running.
pub fn is_selected(flow: &ReportFlow, key: Option<&ObjectKey>) -> bool {
    let replica = key.and_then(|key| VoteReport::parse_name(&key.name));
    replica.is_some_and(|(replica, _)| flow.is_selected(replica))
}

/// Reports whether to decode a changed report of health votes, which has `length` bytes. A large report is decoded only if
/// the replica that wrote it is known to be running. If that becomes known later, the reports are listed again.
pub fn is_read(flow: &ReportFlow, key: Option<&ObjectKey>, length: usize) -> bool {
    length <= MAX_UNSELECTED_REPORT || is_selected(flow, key)
}

impl VoteList {
    /// Adds a heartbeat with resourceVersion `version`. Returns how many of the oldest were dropped to keep the limit.
    pub fn add_heartbeat(&mut self, version: Option<&str>, heartbeat: Object) -> usize {
        let version = version.and_then(|version| version.parse().ok()).unwrap_or_default();
        self.heartbeats.insert((version, heartbeat.key()), heartbeat);
        let surplus = self.heartbeats.len().saturating_sub(MAX_KNOWN_REPLICAS);
        (0..surplus).for_each(|_| drop(self.heartbeats.pop_first()));
        surplus
    }

    /// Reports whether there is space left for vote reports of running replicas (`is_selected`) or of the others.
    pub fn has_space(&self, is_selected: bool) -> bool {
        let ReportLimits { counted, waiting, .. } = ReportLimits::DEFAULT;
        if is_selected { self.selected_size < counted } else { self.other_size < waiting }
    }

    /// Counts the size of `report` against a memory limit, and returns false if it does not fit. Reports of running
    /// replicas (`is_selected` is true) have one limit, and all other reports have a separate limit.
    pub fn add_report(&mut self, report: &Object, is_selected: bool) -> bool {
        let ReportLimits { counted, waiting, .. } = ReportLimits::DEFAULT;
        let size = report_size(report);
        let (total, limit) =
            if is_selected { (&mut self.selected_size, counted) } else { (&mut self.other_size, waiting) };
        let fits = *total + size <= limit;
        *total += if fits { size } else { 0 };
        fits
    }

    /// Returns the latest heartbeats.
    pub fn into_heartbeats(self) -> impl Iterator<Item = Object> {
        self.heartbeats.into_values()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use signpost_core::model::Label;
    use signpost_core::model::votes::{EndpointVote, Heartbeat, ProbedEndpoint, ReportContent};

    use super::*;

    #[test]
    fn reports_without_a_running_replica_leave_space_for_the_others() {
        let endpoint = ProbedEndpoint::parse(Label::parse("a").unwrap(), "192.0.2.1:80").unwrap();
        let votes: Arc<[EndpointVote]> =
            vec![EndpointVote { endpoint, up: true }; (1 << 20) / size_of::<EndpointVote>()].into();
        let content = Some(ReportContent { votes, ..ReportContent::default() });
        let report = Object::Report(VoteReport { replica: "r".into(), shard: 0, content });
        let mut list = VoteList::default();
        let accepted = |list: &mut VoteList, is_selected| {
            (0..248).filter(|_| list.has_space(is_selected) && list.add_report(&report, is_selected)).count()
        };
        assert_eq!((accepted(&mut list, false), accepted(&mut list, true)), (4, 16));
        let flow = ReportFlow::default();
        flow.select(BTreeSet::from(["r".into()]));
        let key = |name: &str| ObjectKey { namespace: "signpost".into(), name: name.into() };
        let is_read = |name: &str, length| is_read(&flow, Some(&key(name)), length);
        assert_eq!([is_read("r.1", 1 << 18), is_read("s.1", 1 << 18), is_read("s.1", 1_000)], [true, false, true]);
    }

    #[test]
    fn the_latest_heartbeats_are_kept() {
        let heartbeat =
            |n: u64| Object::Heartbeat(Heartbeat { replica: format!("{n:04}").into(), content: None, latency: None });
        let mut list = VoteList::default();
        // The running replica comes last in the list, as its name does.
        let dropped: usize = (0..1_000).map(|n| list.add_heartbeat(Some(&(5_000 - n).to_string()), heartbeat(n))).sum();
        list.add_heartbeat(Some("9000"), heartbeat(9_999));
        let kept: Vec<Object> = list.into_heartbeats().collect();
        assert_eq!((dropped, kept.len()), (1_000 - MAX_KNOWN_REPLICAS, MAX_KNOWN_REPLICAS));
        assert_eq!(kept.last(), Some(&heartbeat(9_999)));
    }
}
