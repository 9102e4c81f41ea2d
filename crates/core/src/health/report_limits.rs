//! Limits for the memory that the vote reports of one cluster need.

use super::IgnoreReason;

/// Maximum number of Signpost replicas per cluster whose votes are counted. The first ones by name are chosen.
const MAX_COUNTED_REPLICAS: usize = 8;

/// Memory limits in bytes for the health votes that the Signpost replicas of one cluster publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReportLimits {
    /// Maximum size of all votes of one replica.
    pub replica: usize,
    /// Maximum size of the votes of all replicas whose reports are counted.
    pub counted: usize,
    /// Maximum total size of votes that are stored but not counted yet, such as those of a replica without a heartbeat.
    /// Further votes are dropped. They are fetched again when their replica is known to be running.
    pub waiting: usize,
}

impl ReportLimits {
    /// Default limits. They let a replica vote on about 70,000 addresses, and keep the memory for one cluster's votes and
    /// their counts below about 80 MiB.
    pub const DEFAULT: ReportLimits = ReportLimits { replica: 8 << 20, counted: 16 << 20, waiting: 4 << 20 };
}

/// Remaining budget for counting one cluster's health votes: how many more replicas, and how many more bytes of votes.
pub struct FreeSpace {
    replicas: usize,
    size: usize,
    limits: ReportLimits,
}

impl FreeSpace {
    pub fn new(limits: ReportLimits) -> FreeSpace {
        FreeSpace { replicas: MAX_COUNTED_REPLICAS, size: limits.counted, limits }
    }

    /// Reserves space for a replica with `size` bytes of votes. Returns `None` on success, or else why it is ignored.
    pub fn take(&mut self, size: usize) -> Option<IgnoreReason> {
        if size > self.limits.replica {
            return Some(IgnoreReason::Oversized);
        }
        match (self.replicas.checked_sub(1), self.size.checked_sub(size)) {
            (None, _) => Some(IgnoreReason::Surplus),
            (Some(_), None) => Some(IgnoreReason::Oversized),
            (Some(replicas), Some(size)) => {
                (self.replicas, self.size) = (replicas, size);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::super::{Vote, VoteCounter, electorate_hash};
    use super::*;
    use crate::model::votes::{EndpointVote, Heartbeat, HeartbeatContent, ProbedEndpoint, ReportContent, VoteReport};
    use crate::model::{Label, Moment};

    /// Size of a report with one vote.
    const UNIT: usize = size_of::<EndpointVote>();
    const LIMITS: ReportLimits = ReportLimits { replica: 10 * UNIT, counted: 15 * UNIT, waiting: 5 * UNIT };

    fn cluster() -> Label {
        Label::parse("a").unwrap()
    }

    fn endpoint(n: usize) -> ProbedEndpoint {
        ProbedEndpoint::parse(cluster(), &format!("192.0.2.1:{}", n + 1)).unwrap()
    }

    struct TestCounter {
        votes: VoteCounter,
        sequence: u64,
    }

    impl TestCounter {
        fn new() -> TestCounter {
            TestCounter { votes: VoteCounter::new(&[cluster()], true).with_limits(LIMITS), sequence: 0 }
        }

        fn write_report(&mut self, replica: &str, votes: usize) {
            let votes: Arc<[EndpointVote]> =
                (0..votes).map(|n| EndpointVote { endpoint: endpoint(n), up: false }).collect();
            let electorate = electorate_hash(&[cluster()]);
            let content = Some(ReportContent { incarnation: 1, generation: 1, electorate, votes });
            let report = VoteReport { replica: replica.into(), shard: 0, content };
            self.votes.apply_report(&cluster(), report, Moment::default());
        }

        /// Writes two heartbeats, which show that the replica is running.
        fn write_heartbeats(&mut self, replica: &str) {
            for _ in 0..2 {
                self.sequence += 1;
                let content = HeartbeatContent { incarnation: 1, sequence: self.sequence, generations: vec![1] };
                let heartbeat = Heartbeat { replica: replica.into(), content: Some(content), latency: None };
                self.votes.apply_heartbeat(&cluster(), heartbeat, Moment::default());
            }
        }

        fn size(&self) -> usize {
            self.votes.report_size(&cluster()) / UNIT
        }

        fn check(&self, replica: &str) -> Result<(), IgnoreReason> {
            self.votes.check_replica(&cluster(), replica)
        }
    }

    #[test]
    fn reports_without_heartbeats_displace_no_running_replica() {
        let mut test = TestCounter::new();
        (0..248).for_each(|n| test.write_report(&format!("junk-{n}"), 4));
        assert_eq!(test.size(), 4, "only one of them fits");
        test.write_report("real", 6);
        test.write_heartbeats("real");
        assert_eq!((test.size(), test.check("real")), (4, Err(IgnoreReason::Mismatch)));
        // The report was dropped before its replica was known to be running, so it is listed again.
        assert_eq!(test.votes.take_report_requests(Moment::default()), [cluster()]);
        assert_eq!(test.votes.take_report_requests(Moment::default()), [], "one list is enough");
        test.write_report("real", 6);
        assert_eq!((test.size(), test.check("real")), (10, Ok(())));
        (0..248).for_each(|n| test.write_report(&format!("more-{n}"), 4));
        assert_eq!((test.size(), test.check("real")), (10, Ok(())));
        for prefix in ["junk", "more"] {
            (0..248).for_each(|n| {
                drop(test.votes.remove_report(&cluster(), &format!("{prefix}-{n}"), 0, Moment::default()))
            });
        }
        assert_eq!(test.size(), 6, "the memory is released");
        test.votes.remove_heartbeat(&cluster(), "real", Moment::default());
        test.votes.remove_report(&cluster(), "real", 0, Moment::default());
        assert_eq!((test.size(), test.votes.tally(&endpoint(0)).down), (0, 0));
    }

    #[test]
    fn running_replicas_count_up_to_the_limits() {
        let mut test = TestCounter::new();
        for (replica, votes, expected) in [
            ("a", 11, Err(IgnoreReason::Oversized)),
            ("b", 10, Ok(())),
            ("c", 6, Err(IgnoreReason::Oversized)),
            ("d", 5, Ok(())),
        ] {
            test.write_heartbeats(replica);
            test.write_report(replica, votes);
            assert_eq!(test.check(replica), expected, "{replica}");
        }
        assert_eq!(test.size(), 15, "the votes of ignored replicas are not stored");
        assert_eq!(test.votes.votes(&endpoint(0)).map(|(_, vote, _)| vote).collect::<Vec<_>>(), [Vote::Down]);
        // A smaller report counts again.
        test.write_report("a", 0);
        assert_eq!(test.check("a"), Ok(()));
        let later = Moment(Duration::from_secs(60));
        assert_eq!(test.votes.take_report_requests(later), [], "without heartbeats, nothing is requested");
    }
}
