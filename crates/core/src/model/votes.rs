//! Endpoint health reports, which Signpost instances exchange through objects in their own clusters.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;
use std::sync::Arc;

use super::latency::LatencyReport;
use super::{ALLOCATION_OVERHEAD, FederatedKey, Label, is_host_name};

/// Host of a load balancer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EndpointHost {
    Address(IpAddr),
    /// Host name of a load balancer without a fixed address: lower case, no final dot. Instances may resolve
    /// it to different addresses.
    Name(Arc<str>),
}

/// Load balancer endpoint that is probed and voted on. All services behind it share its health state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbedEndpoint {
    /// Cluster that contains the services behind the endpoint.
    pub cluster: Label,
    pub host: EndpointHost,
    /// TCP port of the load balancer.
    pub port: NonZeroU16,
    /// Service for which the endpoint is probed separately, because it has its own probe settings. `None`: the TCP probe
    /// that all other services behind the endpoint share.
    pub service: Option<FederatedKey>,
}

/// Error for a text that is not a [`ProbedEndpoint`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not HOST:PORT, optionally followed by a space and NAMESPACE/SERVICE or a host name")]
pub struct EndpointError;

impl ProbedEndpoint {
    /// Formats the endpoint without its cluster: `192.0.2.1:80`, or `192.0.2.1:80 NAMESPACE/NAME` if only
    /// this service uses the results of its probes.
    pub fn to_text(&self) -> String {
        match &self.service {
            None => self.host_port().to_string(),
            Some(service) => format!("{} {service}", self.host_port()),
        }
    }

    /// Returns the approximate size of a vote on this endpoint in memory, in bytes.
    pub fn vote_size(&self) -> usize {
        let host = match &self.host {
            EndpointHost::Address(_) => 0,
            EndpointHost::Name(name) => name.len() + ALLOCATION_OVERHEAD,
        };
        size_of::<EndpointVote>() + host + self.service.as_ref().map_or(0, FederatedKey::allocated_size)
    }

    pub fn host_port(&self) -> HostPort {
        HostPort { host: self.host.clone(), port: self.port }
    }

    /// Parses the format of [`to_text`](ProbedEndpoint::to_text).
    pub fn parse(cluster: Label, text: &str) -> Result<ProbedEndpoint, EndpointError> {
        let (host_port, service) = match text.split_once(' ') {
            None => (text, None),
            Some((host_port, service)) => (host_port, Some(service.parse().map_err(|_| EndpointError)?)),
        };
        let HostPort { host, port } = host_port.parse().map_err(|_| EndpointError)?;
        Ok(ProbedEndpoint { cluster, host, port, service })
    }
}

/// Host and port, such as `192.0.2.1:80`, `[2001:db8::1]:80` or `lb.example.com:80`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    pub host: EndpointHost,
    pub port: NonZeroU16,
}

/// Error for a text that is not a [`HostPort`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not HOST:PORT with an IP address or a host name")]
pub struct HostPortError;

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            EndpointHost::Address(address) => SocketAddr::new(*address, self.port.get()).fmt(f),
            EndpointHost::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

impl FromStr for HostPort {
    type Err = HostPortError;

    fn from_str(text: &str) -> Result<HostPort, HostPortError> {
        let (host, port) = text.rsplit_once(':').ok_or(HostPortError)?;
        let port = port.parse().map_err(|_| HostPortError)?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let v6 = rest.strip_suffix(']').ok_or(HostPortError)?;
                EndpointHost::Address(IpAddr::V6(v6.parse().map_err(|_| HostPortError)?))
            }
            None if is_host_name(host) => EndpointHost::Name(host.into()),
            None => EndpointHost::Address(IpAddr::V4(host.parse().map_err(|_| HostPortError)?)),
        };
        Ok(HostPort { host, port })
    }
}

/// Lease that a Signpost replica renews to show that it is running, so that its votes on endpoint health count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// Name of the Lease, which is the replica's name.
    pub replica: Arc<str>,
    /// Content of the Lease; `None`: it is malformed.
    pub content: Option<HeartbeatContent>,
    /// Round-trip times from the replica's cluster; `None`: the Lease has none, or invalid ones.
    pub latency: Option<Arc<LatencyReport>>,
}

/// Content of a [`Heartbeat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatContent {
    /// Random number that the replica chooses at each start.
    pub incarnation: u64,
    /// Counter that the replica increases with each write of its Lease. It restarts with the replica's process.
    pub sequence: u64,
    /// Current `generation` of each shard (ConfigMap) of the replica's vote report. Other instances count the votes only if
    /// the shards that they have read are of these generations.
    pub generations: Vec<u64>,
}

/// ConfigMap with one part (shard) of a replica's votes on endpoint health. Its name has the replica and the shard number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoteReport {
    pub replica: Arc<str>,
    pub shard: u8,
    /// Content of the ConfigMap; `None`: it is malformed.
    pub content: Option<ReportContent>,
}

/// Content of a [`VoteReport`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReportContent {
    pub incarnation: u64,
    /// Version of this ConfigMap's votes. It increases with each write, and starts anew when the replica restarts.
    pub generation: u64,
    /// Hash of the voting clusters in the writer's configuration. Instances with a different hash ignore these votes.
    pub electorate: u64,
    /// Votes in ascending order, at most one per endpoint. The replica abstains on all other endpoints.
    pub votes: Arc<[EndpointVote]>,
}

impl ReportContent {
    /// Returns the approximate size of the votes in memory, in bytes.
    pub fn size(&self) -> usize {
        self.votes.iter().map(|vote| vote.endpoint.vote_size()).sum()
    }
}

/// Vote of a replica on one endpoint.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EndpointVote {
    pub endpoint: ProbedEndpoint,
    pub up: bool,
}

impl VoteReport {
    /// Maximum number of shards (ConfigMaps) of one replica's vote report.
    pub const MAX_SHARDS: usize = 32;

    /// Returns the name of the ConfigMap for a replica and shard.
    pub fn name(replica: &str, shard: u8) -> String {
        format!("{replica}.{shard}")
    }

    /// Splits the name of a ConfigMap into replica and shard. Returns `None` if the name is not one that
    /// [`name`](VoteReport::name) produces.
    pub fn parse_name(name: &str) -> Option<(&str, u8)> {
        let (replica, shard) = name.rsplit_once('.')?;
        let number: u8 = shard.parse().ok()?;
        let is_canonical = number.to_string() == shard && usize::from(number) < VoteReport::MAX_SHARDS;
        (is_canonical && !replica.is_empty()).then_some((replica, number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_and_port_is_parsed_and_written_in_one_form() {
        for text in ["192.0.2.1:80", "[2001:db8::1]:443", "lb-1.example.com:65535", "localhost:1"] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "192.0.2.1",
            "192.0.2.1:0",
            "192.0.2.1:65536",
            "192.0.2:80",
            "2001:db8::1:80",
            "[192.0.2.1]:80",
            "[2001:db8::1:80",
            "LB.example.com:80",
            "lb..example.com:80",
            ".:80",
            ":80",
            "a b:80",
            &format!("{}:80", "a.".repeat(127) + "a"),
        ] {
            assert!(text.parse::<HostPort>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_report_name_is_split_into_replica_and_shard() {
        assert_eq!(VoteReport::parse_name(&VoteReport::name("signpost-0.x", 31)), Some(("signpost-0.x", 31)));
        for name in ["a", "a.", ".0", "a.32", "a.256", "a.01", "a.+1", "a.-1"] {
            assert_eq!(VoteReport::parse_name(name), None, "{name}");
        }
    }
}
