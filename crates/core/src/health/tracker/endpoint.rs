//! State that the tracker stores for each endpoint and each probe target.

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};

use crate::health::circuit_breaker::LOSS_WINDOW;
use crate::health::isolation::Reachability;
use crate::health::{AddressFamily, EndpointState, Health, HealthVerdict, Probe, Vote, VoteTally};
use crate::location::is_special_purpose;
use crate::model::Moment;
use crate::model::votes::ProbedEndpoint;

/// Probes of one endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProbeTargets {
    /// Probed addresses in order. A host name may resolve to several addresses, and to other ones in each cluster.
    pub probes: Vec<Probe>,
    /// True if connections from inside the owning cluster also pass through the load balancer (`ipMode:
    /// Proxy`).
    pub is_proxied: bool,
}

/// Status of an endpoint as shown to operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointStatus {
    Up,
    Unknown,
    Suspect,
    Down,
}

impl EndpointStatus {
    pub fn label(self) -> &'static str {
        match self {
            EndpointStatus::Up => "up",
            EndpointStatus::Unknown => "unknown",
            EndpointStatus::Suspect => "suspect",
            EndpointStatus::Down => "down",
        }
    }
}

/// Counted votes on one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReceivedVotes {
    pub tally: VoteTally,
    /// Number of votes for Down without that of this instance's cluster.
    pub others_down: usize,
    /// True if another cluster votes Up, and its heartbeat is not overdue.
    pub is_reached_by_others: bool,
}

/// Probe results and verdict of one endpoint.
#[derive(Debug, Clone, Default)]
pub struct TrackedEndpoint {
    /// Position of the owning cluster in [`super::HealthTracker::clusters`].
    pub cluster: usize,
    pub targets: ProbeTargets,
    pub state: EndpointState,
    pub health: Health,
    pub deadline: Option<Moment>,
    /// True if the latest probe of every target failed.
    pub failing: bool,
    /// True if a probe has succeeded since the start. A long isolation of this instance resets it for failing
    /// endpoints.
    pub was_reached: bool,
    /// True if the probes of this instance or of an earlier process have ever voted Up. This proves that no firewall
    /// blocks them.
    pub was_ever_reached: bool,
    /// True if the verdict or the result of the own probes has been Up at any time.
    pub was_up: bool,
    /// Time of the removal, if the endpoint is Down and the circuit breaker has counted that.
    pub removed_at: Option<Moment>,
    /// Time since which the endpoint is Down, or would be without the circuit breaker.
    pub lost_since: Option<Moment>,
    /// True if the endpoint has been lost for [`LOSS_WINDOW`]. See [`TrackedEndpoint::reachability`].
    pub is_known_loss: bool,
    /// Contribution of this endpoint to the counts in [`super::HealthTracker::reachable`], which detect an isolation.
    pub reachability: Option<Reachability>,
    /// Published vote of this instance.
    pub own_vote: Vote,
    /// True if the endpoint is Down, and the own probes have failed since its removal.
    pub has_failed_while_down: bool,
    /// Number of other clusters that voted Down at the last evaluation.
    pub others_down: usize,
    /// Votes that the previous process had counted, and the time until which they are used. They bridge an upgrade,
    /// because a new process counts a voter only after its next heartbeat.
    pub inherited_votes: Option<Box<(ReceivedVotes, Moment)>>,
}

impl TrackedEndpoint {
    pub fn new(cluster: usize, targets: ProbeTargets) -> TrackedEndpoint {
        TrackedEndpoint { cluster, targets, ..TrackedEndpoint::default() }
    }

    /// Returns the address family over which the endpoint is probed: IPv6 if it has only IPv6 addresses, otherwise
    /// IPv4.
    pub fn family(&self) -> AddressFamily {
        let is_ipv6 = |probe: &Probe| AddressFamily::of(probe.address) == AddressFamily::Ipv6;
        if self.targets.probes.iter().all(is_ipv6) { AddressFamily::Ipv6 } else { AddressFamily::Ipv4 }
    }

    pub fn is_up(&self) -> bool {
        self.state.verdict() == HealthVerdict::Up
    }

    pub fn status(&self) -> EndpointStatus {
        match (self.health, self.state.verdict()) {
            (Health::Fine | Health::Unreached, HealthVerdict::Up | HealthVerdict::Down) => EndpointStatus::Up,
            (Health::Fine | Health::Unreached, HealthVerdict::Unknown) => EndpointStatus::Unknown,
            (Health::Disputed | Health::Suspect, _) => EndpointStatus::Suspect,
            (Health::Down, _) => EndpointStatus::Down,
        }
    }

    /// Returns the contribution of this endpoint to the detection of an isolation. Returns `None` if its failure is
    /// expected, because it is known to be dead or may have no route.
    ///
    /// If the instance `decides_alone`, no other voter has confirmed the loss, which may be the first step of a network
    /// failure. The endpoint then counts as never reached, so it is only ignored while others of its cluster work.
    pub fn reachability(&self, probes: &HashMap<Probe, ProbeStatus>, decides_alone: bool) -> Option<Reachability> {
        let is_known_loss = self.is_known_loss && self.failing && !defect!(DeadEndpointsIsolate);
        let may_be_unrouted = |probe| probes.get(probe).is_some_and(|status| status.may_be_unrouted(probe));
        let is_unrouted = self.failing && self.targets.probes.iter().all(may_be_unrouted);
        let is_confirmed_loss = is_known_loss && (!decides_alone || defect!(OwnVerdictConfirmsLoss));
        let was_reached = self.was_reached && !is_known_loss;
        let reachability = Reachability { family: self.family(), was_reached, is_failing: self.failing };
        (!is_confirmed_loss && !is_unrouted).then_some(reachability)
    }

    /// Returns the time of the next evaluation if no votes change.
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let known_loss = self.lost_since.filter(|_| self.failing).map(|since| since + LOSS_WINDOW);
        let inherited = self.inherited_votes.as_deref().map(|(_, until)| *until);
        self.state.next_deadline().into_iter().chain(known_loss.filter(|at| *at > now)).chain(inherited).min()
    }
}

/// Last reported result of one probe target.
#[derive(Debug, Clone, Default)]
pub struct ProbeStatus {
    pub vote: Vote,
    pub failing: bool,
    /// See [`ProbeState::is_rejected`](crate::health::ProbeState::is_rejected).
    pub is_rejected: bool,
    /// True after the first successful probe. Before that, failures of special-purpose addresses do not count,
    /// because such an address may not be routed from here.
    pub reached: bool,
    /// Endpoints that are probed through this target. Boxed, because most sets have one element, and a node of a B-tree
    /// has room for eleven.
    pub endpoints: BTreeSet<Box<ProbedEndpoint>>,
}

impl ProbeStatus {
    pub fn may_be_unrouted(&self, probe: &Probe) -> bool {
        !self.reached && is_special_purpose(probe.address)
    }

    pub fn vote(&self, probe: &Probe) -> Vote {
        if self.may_be_unrouted(probe) { Vote::Abstain } else { self.vote }
    }
}
