//! Knowledge about endpoints that one process passes to the next.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::own_votes::ReceivedVotes;
use super::{Effects, HealthTracker, TrackedEndpoint};
use crate::health::{EndpointState, Health, HealthVerdict, Vote};
use crate::model::votes::ProbedEndpoint;
use crate::model::{Label, Moment};

/// Maximum time for which the votes that the previous process had counted replace missing ones. It includes two
/// heartbeats of each voter.
const INHERITED_VOTES_TIMEOUT: Duration = Duration::from_secs(12);

/// State of the health checks that a new process continues with.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HealthMemory {
    /// Endpoints by cluster and by [`ProbedEndpoint::to_text`].
    endpoints: BTreeMap<Label, BTreeMap<String, EndpointMemory>>,
    /// Remaining time for which the circuit breaker stops removals.
    frozen_for: Option<Duration>,
}

/// State of one endpoint. The fields are those of [`TrackedEndpoint`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EndpointMemory {
    was_ever_reached: bool,
    verdict: HealthVerdict,
    health: Health,
    is_known_loss: bool,
    /// Vote by the thresholds of the own probes.
    probed: Vote,
    votes: Option<ReceivedVotes>,
}

impl HealthMemory {
    /// Returns a memory that only says which endpoints of a cluster were reached, in the form of
    /// [`ProbedEndpoint::to_text`]. Unlike a verdict, this fact is still true after a long stop.
    pub fn of_reached(cluster: Label, endpoints: Vec<String>) -> HealthMemory {
        let reached = EndpointMemory { was_ever_reached: !defect!(RestartForgetsReached), ..EndpointMemory::default() };
        let endpoints = endpoints.into_iter().map(|endpoint| (endpoint, reached)).collect();
        HealthMemory { endpoints: BTreeMap::from([(cluster, endpoints)]), frozen_for: None }
    }
}

impl HealthTracker {
    /// Returns the state for a successor of this process.
    pub fn memory(&self, now: Moment) -> HealthMemory {
        let mut endpoints = BTreeMap::<Label, BTreeMap<_, _>>::new();
        for (endpoint, tracked) in &self.endpoints {
            let memory = EndpointMemory {
                was_ever_reached: tracked.was_ever_reached,
                verdict: tracked.state.verdict(),
                health: tracked.health,
                is_known_loss: tracked.is_known_loss,
                probed: self.probe_vote(&tracked.targets.probes),
                votes: self.received_votes(endpoint, tracked),
            };
            endpoints.entry(endpoint.cluster.clone()).or_default().insert(endpoint.to_text(), memory);
        }
        let frozen_until = self.breaker.frozen_until().filter(|until| now < *until);
        HealthMemory { endpoints, frozen_for: frozen_until.map(|until| until - now) }
    }

    /// Continues with the state of an earlier process. The state of an endpoint that is not tracked yet applies as soon
    /// as it is. Newer probe results of this process take precedence.
    pub fn restore(&mut self, memory: HealthMemory, now: Moment) -> Effects {
        let mut effects = Effects::default();
        if let Some(duration) = memory.frozen_for {
            self.breaker.freeze_until(now + duration);
        }
        for (cluster, endpoints) in memory.endpoints {
            for (text, memory) in endpoints {
                let Ok(endpoint) = ProbedEndpoint::parse(cluster.clone(), &text) else { continue };
                self.remembered.insert(endpoint.clone(), (memory, now));
                self.apply_memory(&endpoint, &mut effects);
            }
        }
        effects
    }

    /// Applies the remembered state of an endpoint if it is tracked. The next tick evaluates the endpoint.
    pub(super) fn apply_memory(&mut self, endpoint: &ProbedEndpoint, effects: &mut Effects) {
        if !self.endpoints.contains_key(endpoint) {
            return;
        }
        let Some((memory, at)) = self.remembered.remove(endpoint) else { return };
        let Some(mut tracked) = self.remove(endpoint) else { return };
        for probe in &tracked.targets.probes {
            let Some(status) = self.probes.get_mut(probe) else { continue };
            status.reached |= memory.was_ever_reached;
            if status.vote == Vote::Abstain && memory.probed != Vote::Abstain {
                (status.vote, status.failing) = (memory.probed, status.failing || memory.probed == Vote::Down);
                // The failures were credible if they have changed the answers.
                status.is_rejected |= memory.health > Health::Unreached;
            }
        }
        tracked.was_ever_reached |= memory.was_ever_reached;
        if memory.health > tracked.health {
            effects.changed.insert(endpoint.clone());
            tracked.health = memory.health;
        }
        if memory.verdict > tracked.state.verdict() {
            tracked.state = EndpointState::with_verdict(memory.verdict);
            tracked.is_known_loss = memory.is_known_loss;
        }
        let inherited_votes = memory
            .votes
            .filter(|_| !defect!(UpgradeForgetsVotes))
            .map(|votes| Box::new((votes, at + INHERITED_VOTES_TIMEOUT)));
        self.insert(endpoint.clone(), TrackedEndpoint { inherited_votes, deadline: Some(at), ..tracked }, effects);
    }
}
