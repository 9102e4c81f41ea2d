//! Measured round-trip times, in the form in which Signpost instances share them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Label;

/// Network of a client: IPv4 /24 or IPv6 /56. The addresses of such a network usually have one owner and one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "IpNet", into = "IpNet")]
pub struct ClientNetwork(pub u64);

impl ClientNetwork {
    /// Returns the network of `address`, which must not be IPv4-mapped.
    #[inline(always)]
    pub fn of(address: &IpAddr) -> ClientNetwork {
        ClientNetwork(match address {
            // The highest bit separates the address families.
            IpAddr::V4(address) => 1 << 63 | u64::from(address.to_bits() >> 8),
            IpAddr::V6(address) => (address.to_bits() >> 72) as u64,
        })
    }
}

impl From<ClientNetwork> for IpNet {
    fn from(ClientNetwork(number): ClientNetwork) -> IpNet {
        match number >> 63 {
            1 => IpNet::new_assert(Ipv4Addr::from_bits((number << 8) as u32).into(), 24),
            _ => IpNet::new_assert(Ipv6Addr::from_bits(u128::from(number) << 72).into(), 56),
        }
    }
}

impl TryFrom<IpNet> for ClientNetwork {
    type Error = String;

    fn try_from(prefix: IpNet) -> Result<ClientNetwork, String> {
        let network = ClientNetwork::of(&prefix.addr());
        (IpNet::from(network) == prefix)
            .then_some(network)
            .ok_or_else(|| format!("{prefix} is not a /24 or /56 network"))
    }
}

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

/// Round-trip times from one cluster, which its instances send with their heartbeats. The number after a time is the age
/// in seconds of the last sample that confirmed it.
///
/// ```json
/// {"clusters":{"tokyo":[146.2,12]},"resolvers":[["192.0.2.0/24",23.5,610]],"samples":[["192.0.2.0/24",24.1]]}
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LatencyReport {
    /// Times to the other clusters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub clusters: BTreeMap<Label, (RoundTrip, u32)>,
    /// Times to networks of resolvers: the changed ones, and a part of the others in turn.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resolvers: Vec<(ClientNetwork, RoundTrip, u32)>,
    /// Times of single TCP connections since the previous report. Only the instances of the same cluster use them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub samples: Vec<(ClientNetwork, RoundTrip)>,
}

impl LatencyReport {
    /// Maximum length of `resolvers` in a heartbeat. A table of 100,000 networks is sent once in 14 minutes.
    pub const MAX_RESOLVERS: usize = 500;
    /// Maximum length of `samples`. It is enough for the truncations of 60,000 queries per second.
    pub const MAX_SAMPLES: usize = 200;
}
