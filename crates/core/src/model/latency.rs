//! Measured round-trip times, in the form in which Signpost instances share them.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Label;

/// Round-trip time in tenths of a millisecond, up to 6 s. It is serialised as milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
pub struct RoundTrip(pub u16);

impl RoundTrip {
    const LONGEST: u16 = 60_000;

    pub fn milliseconds(self) -> f64 {
        f64::from(self.0) / 10.0
    }
}

impl From<f64> for RoundTrip {
    /// Converts milliseconds. A number outside the range becomes the nearest limit.
    fn from(milliseconds: f64) -> RoundTrip {
        RoundTrip(((milliseconds * 10.0).round() as u16).min(RoundTrip::LONGEST))
    }
}

impl From<RoundTrip> for f64 {
    fn from(time: RoundTrip) -> f64 {
        time.milliseconds()
    }
}

impl From<Duration> for RoundTrip {
    fn from(time: Duration) -> RoundTrip {
        (time.as_secs_f64() * 1e3).into()
    }
}

impl From<RoundTrip> for Duration {
    fn from(time: RoundTrip) -> Duration {
        Duration::from_micros(u64::from(time.0) * 100)
    }
}

/// Round-trip times from one cluster, which its instances send with their ballots. The number after a time is the age
/// in seconds of the last sample that confirmed it.
///
/// ```json
/// {"clusters":{"tokyo":[146.2,12]}}
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LatencyReport {
    /// Times to the other clusters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub clusters: BTreeMap<Label, (RoundTrip, u32)>,
}
