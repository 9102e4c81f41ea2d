//! Limit on the log lines about failing probes. One fault can make the probes of thousands of names fail.

use std::sync::Arc;
use std::time::Duration;

use crate::model::{Label, Moment};

/// Time for which a line is not repeated.
const PERIOD: Duration = Duration::from_secs(600);
/// Maximum number of lines about one cluster in a [`PERIOD`].
const MAX_LINES: usize = 3;

/// Recent log lines.
#[derive(Debug, Default)]
pub struct FailureLog(Vec<LoggedFailure>);

#[derive(Debug)]
struct LoggedFailure {
    time: Moment,
    cluster: Option<Label>,
    reason: Arc<str>,
}

impl FailureLog {
    /// Reports whether a line may be written, and records it if so. `cluster` is `None` for a line about all clusters.
    pub fn admit(&mut self, cluster: Option<&Label>, reason: &Arc<str>, now: Moment) -> bool {
        self.0.retain(|line| now < line.time + PERIOD);
        let mut recent = self.0.iter().filter(|line| line.cluster.as_ref() == cluster);
        if recent.clone().count() >= MAX_LINES || recent.any(|line| line.reason == *reason) {
            return false;
        }
        self.0.push(LoggedFailure { time: now, cluster: cluster.cloned(), reason: reason.clone() });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::label;

    #[test]
    fn ten_thousand_failures_give_one_line_for_each_of_three_reasons() {
        let mut log = FailureLog::default();
        let mut lines = |cluster, reasons: u32, time| {
            let reasons = (0..10_000).map(|n| Arc::from((n % reasons).to_string()));
            reasons.filter(|reason| log.admit(Some(&label(cluster)), reason, Moment(time))).count()
        };
        assert_eq!([lines("a", 1, Duration::ZERO), lines("b", 500, Duration::ZERO)], [1, 3]);
        assert_eq!([lines("a", 1, PERIOD / 2), lines("a", 1, PERIOD)], [0, 1]);
    }
}
