//! Settings for probes of external addresses, and for votes on their health.

use std::num::NonZeroU8;
use std::time::Duration;

use super::Key;
use crate::model::probe_spec::PROBE_INTERVALS;

/// Longest interval of probes unless one is configured.
pub const MAX_DEFAULT_INTERVAL: Duration = Duration::from_secs(5);

/// Settings for probes of external addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthConfig {
    /// Time between two probes of an address; it varies by a tenth. `None`: the default interval applies.
    pub interval: Option<Duration>,
    /// Time after which a probe without an answer has failed; at most `interval`. `None`: 2 s.
    pub timeout: Option<Duration>,
    pub thresholds: ProbeThresholds,
    pub quorum: QuorumConfig,
}

impl HealthConfig {
    /// Reads the section `health`.
    pub(super) fn read(at: &Key<'_>) -> HealthConfig {
        let quorum = at.key("quorum").word(&[("local", QuorumConfig::Local), ("majority", QuorumConfig::Majority)]);
        let interval = at.key("interval").duration(PROBE_INTERVALS.start().as_secs()..=PROBE_INTERVALS.end().as_secs());
        HealthConfig {
            interval,
            // An address has only one probe at a time, so the timeout cannot exceed the interval.
            timeout: at.key("timeout").duration(1..=interval.unwrap_or(MAX_DEFAULT_INTERVAL).as_secs()),
            thresholds: ProbeThresholds {
                fall: read_threshold(&at.key("fall"), 3),
                rise: read_threshold(&at.key("rise"), 2),
            },
            quorum: quorum.unwrap_or(QuorumConfig::Local),
        }
    }
}

fn read_threshold(at: &Key<'_>, default: u8) -> NonZeroU8 {
    let probes = at.number(1..=100, "probes").unwrap_or(default);
    NonZeroU8::new(probes).expect("the range starts at 1")
}

/// Numbers of consecutive probe results that change a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeThresholds {
    /// Failures until the vote is down.
    pub fall: NonZeroU8,
    /// Successes until the vote is up.
    pub rise: NonZeroU8,
}

/// Setting for who decides that an address is down: each instance alone, or a majority of the clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumConfig {
    Local,
    Majority,
}
