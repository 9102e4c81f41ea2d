//! Probed addresses, their health, and the ballots in which instances exchange their votes on them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::latency::LatencyReport;
use super::{FederatedKey, Label, is_host_name};

/// Verdict on an address, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// Served normally. An address without probes or votes is up too.
    #[default]
    Up,
    /// Listed after all working addresses. The answer modes `nearest` and `single` omit it if another address works.
    Suspect,
    /// Omitted from answers, unless the name has no better ones.
    Down,
}

impl Health {
    pub const ALL: [Health; 3] = [Health::Up, Health::Suspect, Health::Down];

    pub fn label(self) -> &'static str {
        match self {
            Health::Up => "up",
            Health::Suspect => "suspect",
            Health::Down => "down",
        }
    }
}

/// Opinion of an instance or a cluster on an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Vote {
    Up,
    Down,
    /// No opinion.
    #[default]
    Abstain,
}

impl Vote {
    pub const ALL: [Vote; 3] = [Vote::Up, Vote::Down, Vote::Abstain];

    pub fn label(self) -> &'static str {
        match self {
            Vote::Up => "up",
            Vote::Down => "down",
            Vote::Abstain => "abstain",
        }
    }
}

/// Host of a load balancer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BalancerHost {
    Ip(IpAddr),
    /// Host name in lower case, without a final dot. Instances may resolve it to different IP addresses.
    Name(Arc<str>),
}

/// Host and port of a load balancer: the subject of votes and of a verdict.
///
/// The text form omits the cluster: `192.0.2.1:80`, `[2001:db8::1]:80` or `lb.example.com:80 shop/cart`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbedAddress {
    /// Cluster behind the load balancer.
    pub cluster: Label,
    pub host: BalancerHost,
    /// TCP port.
    pub port: NonZeroU16,
    /// Service whose own probe is meant. `None`: the TCP probe that all services at the address share.
    pub service: Option<FederatedKey>,
}

impl ProbedAddress {
    /// Parses the text form. Returns `None` if it is invalid.
    pub fn parse(cluster: Label, text: &str) -> Option<ProbedAddress> {
        let (host_port, service) = match text.split_once(' ') {
            None => (text, None),
            Some((host_port, service)) => (host_port, Some(service.parse().ok()?)),
        };
        let (name, port) = host_port.rsplit_once(':')?;
        let host = match host_port.parse::<SocketAddr>() {
            Ok(socket) => BalancerHost::Ip(socket.ip()),
            Err(_) if is_host_name(name) => BalancerHost::Name(name.into()),
            Err(_) => return None,
        };
        Some(ProbedAddress { cluster, host, port: port.parse().ok()?, service })
    }

    /// Returns the address of the shared TCP probe of `socket`, or `None` for port 0.
    pub fn shared(cluster: Label, socket: SocketAddr) -> Option<ProbedAddress> {
        let port = NonZeroU16::new(socket.port())?;
        Some(ProbedAddress { cluster, host: BalancerHost::Ip(socket.ip()), port, service: None })
    }

    /// Returns the IP address and port of a shared TCP probe. Returns `None` for a host name or a service's own probe.
    pub fn shared_socket(&self) -> Option<SocketAddr> {
        match self.host {
            BalancerHost::Ip(ip) => self.service.is_none().then(|| SocketAddr::new(ip, self.port.get())),
            BalancerHost::Name(_) => None,
        }
    }

    /// Returns the text form without the service.
    pub fn host_port(&self) -> String {
        match &self.host {
            BalancerHost::Ip(ip) => SocketAddr::new(*ip, self.port.get()).to_string(),
            BalancerHost::Name(name) => format!("{name}:{}", self.port),
        }
    }

    /// Returns the key of the [`BallotPart`] that covers this address.
    pub fn part_key(&self) -> PartKey<'_> {
        let family = match self.host {
            BalancerHost::Ip(IpAddr::V4(_)) => HostFamily::Ipv4,
            BalancerHost::Ip(IpAddr::V6(_)) => HostFamily::Ipv6,
            BalancerHost::Name(_) => HostFamily::Name,
        };
        (&self.cluster, family, self.service.is_none())
    }
}

impl fmt::Display for ProbedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host_port())?;
        if let Some(service) = &self.service {
            write!(f, " {service}")?;
        }
        Ok(())
    }
}

/// Content of the Lease that one instance writes into its own cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ballot {
    /// Name of the instance and of its Lease.
    pub instance: Arc<str>,
    /// Votes in the order of [`BallotPart::key`]. A missing part means no opinion.
    pub parts: Arc<[BallotPart]>,
    /// Load balancers of other clusters that the instance no longer reaches, although the ballots of these clusters arrive.
    pub lost: Arc<[SocketAddr]>,
    /// Round-trip times from the instance's cluster.
    pub latency: Arc<LatencyReport>,
    /// Clusters that must wait before they return (`returnAfter`); `None`: the instance has no opinion.
    pub waits: Option<Arc<[ListedWait]>>,
    /// Hash of the directives that the instance has applied, for each cluster that has any; `None`: its answers are not up
    /// to date yet.
    pub directives: Option<BTreeMap<Label, u32>>,
    /// Time of day by which the instance starts and ends these directives; `None`: it has none, or does not say.
    pub clock: Option<Timestamp>,
    /// [Hash](crate::settings::Config::traffic_digest) of the settings that must be equal in all instances; `None`: unknown.
    pub config: Option<u32>,
}

/// Cluster that has failed for a name, and must not get its traffic back yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedWait {
    pub cluster: Label,
    /// Service or host name; `None`: all names of the cluster, because they do not fit into the ballot.
    pub name: Option<FederatedKey>,
    /// Time that remains if the cluster works from now on.
    pub seconds: u32,
}

impl Ballot {
    /// Maximum size of the parts as JSON, in bytes.
    pub const MAX_SIZE: usize = 32 << 10;
    /// Maximum number of addresses in [`lost`](Ballot::lost).
    pub const MAX_LOST: usize = 100;
}

/// Votes on addresses that usually fail together: those of one cluster, family and kind of probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BallotPart {
    pub cluster: Label,
    pub family: HostFamily,
    /// True for the shared TCP probes, false for the services' own probes.
    pub shared: bool,
    /// Vote on all addresses that are no exception.
    pub vote: Vote,
    /// Other votes, by the text form of the [`ProbedAddress`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exceptions: BTreeMap<String, Vote>,
}

/// Fields `cluster`, `family` and `shared` of a [`BallotPart`].
pub type PartKey<'a> = (&'a Label, HostFamily, bool);

impl BallotPart {
    pub fn key(&self) -> PartKey<'_> {
        (&self.cluster, self.family, self.shared)
    }
}

/// Form of a [`BalancerHost`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostFamily {
    Ipv4,
    Ipv6,
    Name,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_addresses_are_parsed_and_they_keep_their_text() {
        let parse = |text| ProbedAddress::parse(Label::parse("a").unwrap(), text).map(|address| address.to_string());
        for text in ["192.0.2.1:80", "[2001:db8::1]:443", "lb.example.com:80 shop/cart", "192.0.2.1:80 www.example.com"]
        {
            assert_eq!(parse(text).as_deref(), Some(text));
        }
        for text in ["", "192.0.2.1", "192.0.2.1:0", "2001:db8::1:80", "[192.0.2.1]:80", "a_b:80", "a:80 shop/cart "] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
