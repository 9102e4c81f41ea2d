//! Limits for probes. The Services of the clusters determine the targets, so the limits protect third parties and other
//! clusters from a cluster that names too many or foreign ones. A limit delays probes and omits none.
//!
//! Clusters share each limit: if one asks for too much, mainly its own probes wait.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use signpost_core::health::Probe;
use signpost_core::model::Label;
use signpost_core::model::probe_spec::{ProbeMethod, ProbeRequest};

use crate::metrics::label_set;
use crate::net::network_of;

/// Maximum number of probes per second to all targets.
pub const MAX_PROBES_PER_SECOND: u32 = 20_000;
/// Maximum number of probes per second that one cluster asks for. At the default interval, this is enough for 50,000
/// addresses.
const MAX_PROBES_PER_CLUSTER: u32 = 10_000;
/// Maximum number of probes per second to one IP address, and also to one host name. At the default interval, this is
/// enough for 250 Services with probe annotations.
const MAX_PROBES_PER_HOST: u32 = 50;
/// Maximum number of probes per second to one /24 (IPv4) or /56 (IPv6) network, and also to the host names of one domain.
const MAX_PROBES_PER_NETWORK: u32 = 500;
/// Maximum number of running probes that send a request. Each may hold about 60 KiB of received data and TLS
/// state.
const MAX_RUNNING_REQUESTS: usize = 1_024;
/// Maximum number of running probes of one /24 network (IPv4) or /56 network (IPv6).
const MAX_RUNNING_PER_NETWORK: usize = 512;
/// Delay of a probe that is due while too many others are running.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Burst size of the rate limits: as many probes as a rate permits in this time may start at once.
const BURST: Duration = Duration::from_secs(1);
/// Minimum number of destinations that the rate limiter tracks before it removes those without recent probes.
const MIN_CLEANUP_SIZE: usize = 1_024;

/// Limit that can delay a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeLimit {
    Address,
    Network,
    /// Rate of probes with the same host name in their requests. A content delivery network forwards them all to the same
    /// servers, whichever address receives them.
    HostName,
    Domain,
    Total,
    /// Number of probes that run at the same time.
    Running,
}

label_set!(ProbeLimit {
    Address = "address",
    Network = "network",
    HostName = "host_name",
    Domain = "domain",
    Total = "total",
    Running = "running",
});

impl ProbeLimit {
    /// All limits, in the order in which a probe passes them.
    pub const ALL: [ProbeLimit; 6] = [
        ProbeLimit::Address,
        ProbeLimit::Network,
        ProbeLimit::HostName,
        ProbeLimit::Domain,
        ProbeLimit::Total,
        ProbeLimit::Running,
    ];

    /// Returns the destination whose probes this limit counts, such as the network of `probe`, and its allowed probes per
    /// second. Returns `None` for `Running`, and for the limits on names if the probe has no host name.
    fn rate(self, probe: &Probe) -> Option<(Destination, u32)> {
        match self {
            ProbeLimit::Address => Some((Destination::Address(probe.address), MAX_PROBES_PER_HOST)),
            ProbeLimit::Network => Some((Destination::Network(network_of(probe.address)), MAX_PROBES_PER_NETWORK)),
            ProbeLimit::HostName => Some((Destination::HostName(host_name(probe)?.clone()), MAX_PROBES_PER_HOST)),
            ProbeLimit::Domain => Some((Destination::Domain(domain(host_name(probe)?).into()), MAX_PROBES_PER_NETWORK)),
            ProbeLimit::Total => Some((Destination::All, MAX_PROBES_PER_SECOND)),
            ProbeLimit::Running => None,
        }
    }
}

/// Destination whose rate of probes is limited.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Destination {
    All,
    Address(IpAddr),
    Network(IpNet),
    HostName(Arc<str>),
    Domain(Arc<str>),
}

/// Returns the host name in the request of a probe, if it has one.
fn host_name(probe: &Probe) -> Option<&Arc<str>> {
    match &probe.spec.as_ref()?.method {
        ProbeMethod::Request(ProbeRequest { host, .. }) => host.as_ref(),
        ProbeMethod::Connect | ProbeMethod::Disabled => None,
    }
}

/// Returns the last two labels of a host name, such as `example.com`. Names below this domain may share their servers.
fn domain(host: &str) -> &str {
    host.rmatch_indices('.').nth(1).map_or(host, |(dot, _)| &host[dot + 1..])
}

/// Cluster whose address a probe checks, and whose share of the limits it uses.
pub type Requester = Label;

/// Postponement of a probe: the limit that it has hit, and the time of the next attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delay {
    pub limit: ProbeLimit,
    /// Time of the next attempt.
    pub until: Instant,
}

/// State of all limits.
pub struct ProbeLimits {
    rates: ProbeRateLimiter,
    max_running: usize,
    running: RunningProbes,
    running_requests: RunningProbes,
    running_by_network: HashMap<IpNet, RunningProbes>,
}

impl ProbeLimits {
    pub fn new(max_running: usize) -> ProbeLimits {
        ProbeLimits {
            rates: ProbeRateLimiter::default(),
            max_running,
            running: RunningProbes::default(),
            running_requests: RunningProbes::default(),
            running_by_network: HashMap::new(),
        }
    }

    /// Counts a probe as running if all limits allow it. Otherwise, returns when to try again.
    ///
    /// `requesters` are the clusters that need the probe (at least one). The result is the one that it is counted for.
    /// `passed` is the number of limits that this probe has passed in earlier attempts. A retry skips those limits.
    pub fn start(
        &mut self,
        probe: &Probe,
        requesters: &[Requester],
        passed: &mut usize,
        now: Instant,
    ) -> Result<Requester, Delay> {
        for (position, limit) in ProbeLimit::ALL.into_iter().enumerate().skip(*passed) {
            let Some((destination, rate)) = limit.rate(probe) else { continue };
            let until = self.rates.reserve(destination, rate, requesters, probe.spec.is_none(), now);
            *passed = position + 1;
            if until > now {
                return Err(Delay { limit, until });
            }
        }

        let network = network_of(probe.address);
        let Some(requester) = requesters.iter().find(|requester| self.has_room(requester, probe, &network)) else {
            return Err(Delay { limit: ProbeLimit::Running, until: now + RETRY_DELAY });
        };
        self.running.add(requester);
        self.running_by_network.entry(network).or_default().add(requester);
        if probe.sends_request() {
            self.running_requests.add(requester);
        }
        *passed = 0;
        Ok(requester.clone())
    }

    /// Reports whether the limits on running probes allow `requester` to start `probe`, whose address is in `network`.
    fn has_room(&self, requester: &Requester, probe: &Probe, network: &IpNet) -> bool {
        let in_network = self.running_by_network.get(network);
        self.running.has_room(requester, self.max_running)
            && in_network.is_none_or(|running| running.has_room(requester, MAX_RUNNING_PER_NETWORK))
            && (!probe.sends_request() || self.running_requests.has_room(requester, MAX_RUNNING_REQUESTS))
    }

    /// Ends a probe that [`start`](ProbeLimits::start) has counted for `requester`.
    pub fn finish(&mut self, probe: &Probe, requester: &Requester) {
        self.running.remove(requester);
        let network = network_of(probe.address);
        if let Some(running) = self.running_by_network.get_mut(&network) {
            running.remove(requester);
            if running.total == 0 {
                self.running_by_network.remove(&network);
            }
        }
        if probe.sends_request() {
            self.running_requests.remove(requester);
        }
    }
}

/// Number of running probes that share a limit, by cluster.
#[derive(Default)]
struct RunningProbes {
    total: usize,
    clusters: Vec<(Requester, usize)>,
}

impl RunningProbes {
    /// Reports whether the cluster `requester` may start another probe, if at most `limit` probes may run in total. It may
    /// while it runs fewer probes than there are free places. One cluster thus gets at most half of `limit`.
    fn has_room(&self, requester: &Requester, limit: usize) -> bool {
        let running = self.clusters.iter().find(|(name, _)| name == requester).map_or(0, |(_, count)| *count);
        let free_places = limit.saturating_sub(self.total);
        running < free_places
    }

    fn add(&mut self, requester: &Requester) {
        self.total += 1;
        match self.clusters.iter_mut().find(|(name, _)| name == requester) {
            Some((_, count)) => *count += 1,
            None => self.clusters.push((requester.clone(), 1)),
        }
    }

    fn remove(&mut self, requester: &Requester) {
        self.total -= 1;
        if let Some(position) = self.clusters.iter().position(|(name, _)| name == requester) {
            self.clusters[position].1 -= 1;
            if self.clusters[position].1 == 0 {
                self.clusters.swap_remove(position);
            }
        }
    }
}

/// Cluster, and true for the queue of its shared TCP probes.
type QueueKey = (Requester, bool);

/// Rate limiter for the probes to each destination, using the generic cell rate algorithm (ITU-T I.371). The clusters that
/// probe a destination share its rate equally. A cluster that exceeds its share delays only its own probes.
///
/// A cluster has two queues, so that its shared TCP probes never wait behind the services' own probes.
#[derive(Default)]
struct ProbeRateLimiter {
    /// For each destination: its queues by cluster and kind of probe, each with the time at which it will have drained.
    destinations: HashMap<Destination, Vec<(QueueKey, Instant)>>,
    /// Size of `destinations` at which the entries without recent or waiting probes are next removed.
    cleanup_size: usize,
}

impl ProbeRateLimiter {
    /// Returns the earliest time at which a probe may start, and reserves it. `rate` is the number of probes per second.
    fn reserve(
        &mut self,
        destination: Destination,
        rate: u32,
        requesters: &[Requester],
        is_shared: bool,
        now: Instant,
    ) -> Instant {
        if self.destinations.len() >= self.cleanup_size.max(MIN_CLEANUP_SIZE) {
            self.destinations.retain(|_, queues| queues.iter().any(|(_, end)| *end > now));
            self.cleanup_size = 2 * self.destinations.len();
        }

        let queues = self.destinations.entry(destination).or_default();
        queues.retain(|(_, end)| *end > now);
        // If several clusters ask for the probe, it uses the shortest queue.
        let ends = requesters.iter().map(|requester| {
            let end = find_queue(queues, requester, is_shared).map_or(now, |position| queues[position].1);
            (end, requester)
        });
        let Some((end, requester)) = ends.min() else { return now };
        let position = match find_queue(queues, requester, is_shared) {
            Some(position) => position,
            None => {
                queues.push(((requester.clone(), is_shared), now));
                queues.len() - 1
            }
        };

        // The queues share the rate equally.
        let gap = Duration::from_secs(1) * queues.len() as u32 / rate;
        // The limit for one cluster matters only for `Destination::All`, because all other rates are lower.
        queues[position].1 = end + gap.max(Duration::from_secs(1) / MAX_PROBES_PER_CLUSTER);
        end.checked_sub(BURST).map_or(now, |start| start.max(now))
    }
}

/// Returns the position of a cluster's queue for one kind of probe.
fn find_queue(queues: &[(QueueKey, Instant)], requester: &Requester, is_shared: bool) -> Option<usize> {
    queues.iter().position(|((name, is_shared_queue), _)| name == requester && *is_shared_queue == is_shared)
}

#[cfg(test)]
mod tests;
