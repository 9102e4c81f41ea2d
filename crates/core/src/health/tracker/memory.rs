//! Knowledge about endpoints that one process passes to the next.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::endpoint::ReceivedVotes;
use crate::health::{Health, HealthVerdict, Vote};
use crate::model::Label;

/// State of the health checks that a process hands over to its successor.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HealthMemory {
    /// Health state of each endpoint, by cluster name and then by the endpoint as text, such as `192.0.2.1:80`.
    pub(super) endpoints: BTreeMap<Label, BTreeMap<String, EndpointMemory>>,
    /// Time for which the tripped circuit breaker still prevents the removal of failed endpoints from answers.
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
    /// Previous process's own vote on the endpoint, based only on its probes.
    pub(super) probed: Vote,
    pub(super) votes: Option<ReceivedVotes>,
}

impl HealthMemory {
    /// Returns a state that only records that probes have reached these `endpoints` (such as `192.0.2.1:80`) of a cluster
    /// at some time. Unlike the decision whether they are up, this fact is still true after a long downtime.
    pub fn of_reached(cluster: Label, endpoints: Vec<String>) -> HealthMemory {
        let reached = EndpointMemory { was_ever_reached: !defect!(RestartForgetsReached), ..EndpointMemory::default() };
        let endpoints = endpoints.into_iter().map(|endpoint| (endpoint, reached)).collect();
        HealthMemory { endpoints: BTreeMap::from([(cluster, endpoints)]), frozen_for: None }
    }
}
