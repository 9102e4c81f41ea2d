//! Knowledge about endpoints that one process passes to the next.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::endpoint::ReceivedVotes;
use crate::health::{Health, HealthVerdict, Vote};
use crate::model::Label;

/// State of the health checks that a new process continues with.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HealthMemory {
    /// Endpoints by cluster and by [`to_text`](crate::model::votes::ProbedEndpoint::to_text).
    pub(super) endpoints: BTreeMap<Label, BTreeMap<String, EndpointMemory>>,
    /// Remaining time for which the circuit breaker stops removals.
    pub(super) frozen_for: Option<Duration>,
}

/// State of one endpoint. The fields are those of [`TrackedEndpoint`](super::endpoint::TrackedEndpoint).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct EndpointMemory {
    pub(super) was_ever_reached: bool,
    pub(super) verdict: HealthVerdict,
    pub(super) health: Health,
    pub(super) is_known_loss: bool,
    /// Vote that followed from the probes of the earlier process alone.
    pub(super) probed: Vote,
    pub(super) votes: Option<ReceivedVotes>,
}

impl HealthMemory {
    /// Returns a memory that only says which endpoints of a cluster were reached, in the form of
    /// [`to_text`](crate::model::votes::ProbedEndpoint::to_text). Unlike a verdict, this fact is still true after a long stop.
    pub fn of_reached(cluster: Label, endpoints: Vec<String>) -> HealthMemory {
        let reached = EndpointMemory { was_ever_reached: !defect!(RestartForgetsReached), ..EndpointMemory::default() };
        let endpoints = endpoints.into_iter().map(|endpoint| (endpoint, reached)).collect();
        HealthMemory { endpoints: BTreeMap::from([(cluster, endpoints)]), frozen_for: None }
    }
}
