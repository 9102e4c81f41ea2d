//! State that the tracker stores for each endpoint and each probe target.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::health::circuit_breaker::LOSS_WINDOW;
use crate::health::isolation::Reachability;
use crate::health::{AddressFamily, EndpointState, Health, HealthVerdict, Probe, Vote, VoteTally};
use crate::location::is_special_purpose;
use crate::model::Moment;
use crate::model::votes::ProbedEndpoint;

/// Addresses at which one endpoint (a load balancer's address or host name, with a port) is probed.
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

/// Summary of the clusters' Up and Down votes on the health of one endpoint (load balancer address and port).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReceivedVotes {
    pub tally: VoteTally,
    /// Number of clusters that vote Down, not counting the cluster of this instance.
    pub others_down: usize,
    /// True if another cluster votes Up, and its heartbeat is not overdue.
    pub is_reached_by_others: bool,
}

/// Health state of one load balancer endpoint: this instance's probe results, and the verdict from all votes.
#[derive(Debug, Clone, Default)]
pub struct TrackedEndpoint {
    /// Index in [`super::HealthTracker::clusters`] of the cluster whose load balancer this endpoint is.
    pub cluster: usize,
    pub targets: ProbeTargets,
    pub state: EndpointState,
    pub health: Health,
    pub deadline: Option<Moment>,
    /// True if the latest probe of every target failed.
    pub failing: bool,
    /// True if a probe has succeeded since this process started. If this instance is cut off from the network for long, the
    /// flag is reset for failing endpoints.
    pub was_reached: bool,
    /// True if the probes of this instance or of an earlier process have ever voted Up. This proves that no firewall
    /// blocks them.
    pub was_ever_reached: bool,
    /// True if the endpoint was ever found Up, either by the clusters' votes or by this instance's own probes.
    pub was_up: bool,
    /// Time at which the endpoint was removed from answers, if it is Down and the circuit breaker counted the removal.
    pub removed_at: Option<Moment>,
    /// Time since which the endpoint is Down, or would be if the circuit breaker did not block its removal from answers.
    pub lost_since: Option<Moment>,
    /// True if the endpoint has been dead for [`LOSS_WINDOW`], so that its failing probes are expected. See
    /// [`TrackedEndpoint::reachability`].
    pub is_known_loss: bool,
    /// How this endpoint currently counts in the check whether this instance is cut off from the network; `None`: ignored.
    pub reachability: Option<Reachability>,
    /// Vote on the endpoint's health that this instance publishes to the other instances.
    pub own_vote: Vote,
    /// True if the endpoint is Down and a probe of this instance has failed in that state. Without other voters, successful
    /// probes after such a failure count as a recovery.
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

    /// Returns this endpoint's input to the check whether this instance is cut off from the network. Returns `None` if
    /// failing probes are expected: the endpoint is known to be dead, or its addresses may have no route from here.
    ///
    /// `decides_alone` is true if no other instances vote. An endpoint that seems dead may then be a sign of a local
    /// network failure, so it stays in the check and counts as never reached.
    pub fn reachability(&self, probes: &BTreeMap<Probe, ProbeStatus>, decides_alone: bool) -> Option<Reachability> {
        let is_known_loss = self.is_known_loss && self.failing && !defect!(DeadEndpointsIsolate);
        let may_be_unrouted = |probe| probes.get(probe).is_some_and(|status| status.may_be_unrouted(probe));
        let is_unrouted = self.failing && self.targets.probes.iter().all(may_be_unrouted);
        let is_confirmed_loss = is_known_loss && (!decides_alone || defect!(OwnVerdictConfirmsLoss));
        let was_reached = self.was_reached && !is_known_loss;
        let reachability = Reachability { family: self.family(), was_reached, is_failing: self.failing };
        (!is_confirmed_loss && !is_unrouted).then_some(reachability)
    }

    /// Returns when the endpoint's health must be evaluated again because a timer expires, even if no vote changes.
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
    /// True if the last failed probe got a refusal or a wrong response, as opposed to no response.
    pub is_rejected: bool,
    /// True once a probe of this target has succeeded. Until then, failures do not count if the address is a
    /// special-purpose one (a private address, for example), because this instance may have no route to it.
    pub reached: bool,
    /// Endpoints whose health depends on this probe target. Boxing saves memory: a B-tree node reserves space for eleven
    /// elements, but most of these sets have only one.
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
