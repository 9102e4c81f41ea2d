//! Failing addresses of each cluster, and the reasons why they are not removed from answers.

use std::collections::BTreeMap;

use signpost_core::health::{EndpointStatus, HealthTracker, KeptReason};
use signpost_core::model::Label;
use signpost_core::model::votes::ProbedEndpoint;

/// Results of the probes of one cluster.
#[derive(Debug, Default)]
pub(super) struct ClusterFailures {
    /// True if the cluster has addresses that are removed or suspect, and none that works.
    pub has_failed: bool,
    /// Sentences about the failing addresses, one for each effect and reason.
    pub problems: Vec<String>,
    /// Sentence about the addresses that were never reached. This is normal for private networks and without IPv6.
    pub note: Option<String>,
}

impl ClusterFailures {
    pub fn new(tracker: &HealthTracker, cluster: &Label) -> ClusterFailures {
        // First endpoint and number of endpoints by reason. `None`: they are removed.
        let mut groups = BTreeMap::new();
        let mut total = 0;
        for endpoint in tracker.endpoints().filter(|endpoint| endpoint.cluster == *cluster) {
            total += 1;
            let reason = tracker.kept_reason(endpoint);
            if reason.is_some() || tracker.status(endpoint) == Some(EndpointStatus::Down) {
                groups.entry(reason).or_insert((endpoint, 0)).1 += 1;
            }
        }
        let count = |reason| groups.get(&Some(reason)).map_or(0, |(_, count)| *count);
        let failing: usize = groups.values().map(|(_, count)| count).sum();
        let has_failed = failing == total && count(KeptReason::Reached) == 0 && count(KeptReason::NeverReached) < total;
        let sentence = |(reason, (first, count)): (Option<KeptReason>, (&ProbedEndpoint, usize))| {
            let first = first.host_port();
            let subject = match count {
                1 => format!("{first} fails and is"),
                _ => format!("{count} of {total} addresses fail, such as {first}, and are"),
            };
            format!("{subject} {}", reason.map_or_else(|| "removed from answers".to_owned(), describe_kept))
        };
        let note = groups.remove_entry(&Some(KeptReason::NeverReached)).map(sentence);
        ClusterFailures { has_failed, problems: groups.into_iter().map(sentence).collect(), note }
    }
}

/// Returns the place of a failing address in answers, and the reason why it is not removed.
pub(super) fn describe_kept(reason: KeptReason) -> String {
    let because = match reason {
        KeptReason::NeverReached => {
            return "served as usual, because no probe has ever succeeded: a firewall may block the probes".to_owned();
        }
        KeptReason::Reached => {
            return "still served, after equally near addresses, because probes from other places succeed".to_owned();
        }
        KeptReason::CircuitBreaker => "too many addresses failed at once (circuit breaker)".to_owned(),
        KeptReason::Isolation => "probes fail in too many clusters at once".to_owned(),
        KeptReason::TooFewVotes { down, needed } => format!("only {down} of the {needed} required votes are for down"),
    };
    format!("behind all working addresses; not removed, because {because}")
}
