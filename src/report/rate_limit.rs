//! Reports about the response rate limit in the log and the status. The UDP workers only count, because they must not
//! allocate or lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use signpost_core::table::ClientNetwork;
use tracing::warn;

use super::age;
use crate::metrics::Metrics;

/// Time between two calls of [`LimitReports::check`].
pub const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum time between two log warnings about rate-limited responses.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which the status shows that responses were limited.
const PROBLEM_DURATION: Duration = Duration::from_secs(300);

/// Monitor that reports rate-limited responses in the log and in the server's status.
pub struct LimitReports {
    metrics: Arc<Metrics>,
    state: Mutex<ReportState>,
}

#[derive(Default)]
struct ReportState {
    /// Last check that found limited responses, with one of their client networks.
    latest: Option<(Instant, IpNet)>,
    /// Time of the last warning, and the number of all limited responses until then.
    warning: Option<(Instant, u64)>,
}

impl LimitReports {
    pub fn new(metrics: Arc<Metrics>) -> LimitReports {
        LimitReports { metrics, state: Mutex::default() }
    }

    /// Looks for responses that were limited since the last call, and logs them.
    pub fn check(&self, now: Instant) {
        let mut state = self.state();
        let (total, network) = self.metrics.limited_responses();
        if let Some(number) = network {
            state.latest = Some((now, ClientNetwork(number).into()));
        }
        let responses = total - state.warning.map_or(0, |(_, logged)| logged);
        let is_due = responses > 0 && state.warning.is_none_or(|(at, _)| now >= at + WARNING_INTERVAL);
        if is_due && let Some((_, network)) = state.latest {
            warn!(responses, last_network = %network, "UDP responses exceeded rateLimit.responsesPerSecond");
            state.warning = Some((now, total));
        }
    }

    /// Returns a sentence for the status if responses were limited recently.
    pub fn problem(&self, now: Instant) -> Option<String> {
        self.check(now);
        let (at, network) = self.state().latest.filter(|(at, _)| now < *at + PROBLEM_DURATION)?;
        Some(format!(
            "UDP responses to {network} exceeded the rate limit {} ago; if these clients are genuine, raise \
             rateLimit.responsesPerSecond or add them to rateLimit.exemptCidrs",
            age((now - at).as_secs_f64())
        ))
    }

    fn state(&self) -> MutexGuard<'_, ReportState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::LimitAction;

    #[test]
    fn warnings_are_rare_and_the_problem_ends() {
        let metrics = Metrics::new();
        let mut counters = metrics.udp_worker();
        let reports = LimitReports::new(metrics);
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        assert_eq!(reports.problem(at(0)), None);
        for (second, logged) in [(1, (at(1), 1)), (60, (at(1), 1)), (61, (at(61), 3))] {
            counters.set_limited_network(0x0026_2000_fe00_0100);
            counters.count_limited(LimitAction::Dropped);
            reports.check(at(second));
            assert_eq!(reports.state().warning, Some(logged));
        }
        let problem = reports.problem(at(360)).unwrap();
        assert!(problem.starts_with("UDP responses to 2620:fe:1::/56 exceeded the rate limit 4 min ago;"), "{problem}");
        assert_eq!((reports.problem(at(361)), reports.state().warning), (None, Some((at(61), 3))));
    }
}
