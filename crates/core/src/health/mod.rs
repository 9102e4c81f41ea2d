//! Health of external addresses: probe results become votes, and votes become verdicts.
//!
//! Only a quorum of voting clusters removes an address from answers. Without a quorum, an address that this instance
//! cannot reach, or that two clusters report as down, comes behind all working addresses. While another voter reaches
//! it, it only comes last in its band. Addresses without a verdict are served.
//!
//! The state machines of this module do no I/O and use neither clocks nor random numbers. The daemon and the
//! simulator therefore run the same code.

/// Enables a deliberate defect in tests, which the simulator must detect. Outside of tests, the macro is
/// always false.
#[cfg(test)]
macro_rules! defect {
    ($name:ident) => {
        $crate::health::defects::is_enabled($crate::health::defects::Defect::$name)
    };
}
#[cfg(not(test))]
macro_rules! defect {
    ($name:ident) => {
        false
    };
}
pub(crate) use defect;

mod circuit_breaker;
#[cfg(test)]
pub(crate) mod defects;
mod history;
mod isolation;
mod own_report;
mod report_limits;
mod tracker;
mod verdict;
mod vote_counter;
mod witnesses;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;
use std::sync::Arc;

pub use circuit_breaker::EndpointLosses;
pub use history::{
    Connection, DEFAULT_PROBE_TIMEOUT, MAX_DEFAULT_INTERVAL, ProbeHistory, ProbeResult, ProbeRules, ProbeState,
    ProbeThresholds, ProbeTimeouts, default_probe_interval,
};
pub use isolation::AddressFamily;
pub use own_report::OwnReport;
pub use report_limits::ReportLimits;
pub use tracker::{
    Effects, EndpointStatus, HealthMemory, HealthTracker, KeptReason, OwnVoter, ProbeTargets, StatusCounts,
};
pub use verdict::{EndpointState, HealthVerdict, OwnResult, Quorum, VoteTally};
pub use vote_counter::{
    HEARTBEAT_TIMEOUT, IgnoreReason, MAX_KNOWN_REPLICAS, VoteChanges, VoteCounter, VoterStatus, electorate_hash,
};
pub use witnesses::{Voters, WitnessAdvice, WitnessBenefit};

use serde::{Deserialize, Serialize};

use crate::model::probe_spec::ProbeSpec;

/// Effect of an address's health on answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Health {
    /// Served normally: the clusters' votes say that the address is up, or have not decided yet.
    #[default]
    Fine,
    /// Probes have never reached the address. A firewall may block only the probes, so the address is served normally. It
    /// counts as suspect only if the service's other addresses in its cluster are all suspect or down.
    Unreached,
    /// Some clusters reach the address, but this instance or at least two clusters do not. Answers list it after the
    /// working addresses that are equally preferred.
    Disputed,
    /// No cluster reaches the address, but it is not Down yet, for example because votes are missing. Answers list it after
    /// all working addresses. The answer modes `nearest` and `single` omit it if another address works.
    Suspect,
    /// Omitted from answers, unless all addresses of the service are down.
    Down,
}

/// Target of periodic probes. Endpoints with the same target share its results.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Probe {
    pub address: IpAddr,
    /// TCP port to connect to.
    pub port: NonZeroU16,
    /// Request to send after connecting; `None`: an open connection is enough.
    pub spec: Option<Arc<ProbeSpec>>,
}

/// Opinion of one cluster, based on its probes, on whether a load balancer endpoint works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub enum Vote {
    Up,
    Down,
    #[default]
    Abstain,
}

/// Returns how many of `clusters` can plausibly fail at the same time: fewer than half, but one if there are two. If more
/// seem to fail, the observer itself is probably cut off.
pub fn max_tolerated_losses(clusters: usize) -> usize {
    if clusters == 2 && !defect!(OneOfTwoIsolates) { 1 } else { clusters.saturating_sub(1) / 2 }
}

/// Reports whether an address may be probed. Services could otherwise make Signpost connect to itself, to
/// hosts on its links or to the metadata service of a cloud.
pub fn may_be_probed(address: IpAddr) -> bool {
    /// Metadata services outside the link-local range: Alibaba Cloud, Oracle Cloud and AWS (IPv6).
    const METADATA: [IpAddr; 3] = [
        IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
        IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
        IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    ];
    let v4 = |a: Ipv4Addr| {
        !(a.is_loopback() || a.is_link_local() || a.is_multicast() || a.octets()[0] == 0 || a.octets()[0] >= 240)
    };
    let address = address.to_canonical();
    let allowed = match address {
        IpAddr::V4(a) => v4(a),
        // No host has an address in ::/8, and 64:ff9b::/96 contains the IPv4 address that it is translated to.
        IpAddr::V6(a) => {
            let embedded = a.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0];
            let last = a.octets();
            let inner = Ipv4Addr::new(last[12], last[13], last[14], last[15]);
            !a.is_multicast()
                && !a.is_unicast_link_local()
                && (if embedded { v4(inner) && !METADATA.contains(&inner.into()) } else { a.octets()[0] != 0 })
        }
    };
    allowed && !METADATA.contains(&address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_link_local_and_metadata_addresses_are_never_probed() {
        for address in [
            "127.0.0.1",
            "0.0.0.0",
            "0.1.2.3",
            "169.254.169.254",
            "169.254.1.1",
            "224.0.0.1",
            "255.255.255.255",
            "240.0.0.1",
            "100.100.100.200",
            "192.0.0.192",
            "::",
            "::1",
            "fe80::1",
            "ff02::1",
            "fd00:ec2::254",
            "::ffff:127.0.0.1",
            "::ffff:169.254.169.254",
            "64:ff9b::7f00:1",
            "64:ff9b::6464:64c8",
            "::7f00:1",
        ] {
            assert!(!may_be_probed(address.parse().unwrap()), "{address}");
        }
        for address in ["192.0.2.1", "10.0.0.1", "100.64.0.1", "8.8.8.8", "2001:db8::1", "fd00::1", "64:ff9b::808:808"]
        {
            assert!(may_be_probed(address.parse().unwrap()), "{address}");
        }
    }

    #[test]
    fn fewer_than_half_of_the_clusters_or_one_of_two_may_fail_at_once() {
        assert_eq!([0, 1, 2, 3, 4, 5, 7].map(max_tolerated_losses), [0, 0, 1, 1, 1, 2, 3]);
    }
}
