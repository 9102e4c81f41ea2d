//! Directives: instructions of an operator for one cluster or for one service in it.
//!
//! A directive is a ConfigMap in the cluster's own API or a file among its manifests. It affects only the
//! backends of that cluster.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::FederatedKey;

/// Longest time over which a drain can shift traffic.
pub const MAX_DRAIN_DURATION: Duration = Duration::from_secs(24 * 3_600);

/// Instruction of an operator for one cluster, or for one service in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Directive {
    /// Service or host name that the directive affects; `None`: all services of the cluster.
    pub service: Option<FederatedKey>,
    pub action: DirectiveAction,
    /// Time from which the directive applies; `None`: immediately.
    pub from: Option<Timestamp>,
    /// True if `from` is the time of writing. The directive then applies at once, even if the reader's clock is behind.
    #[serde(default)]
    pub has_started: bool,
    /// Time until which the directive applies; `None`: until somebody deletes the object.
    pub until: Option<Timestamp>,
    /// Explanation for people; can be empty.
    #[serde(with = "super::text")]
    pub reason: Arc<str>,
    /// User who wrote the directive, as the directive itself states; empty if unknown.
    #[serde(default, with = "super::text")]
    pub author: Arc<str>,
}

/// Action that an operator's directive (manual override) requests for a cluster or service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DirectiveAction {
    /// Shifts traffic to other clusters, evenly over `duration`. If no other cluster can serve a name, this cluster's
    /// addresses remain in answers.
    Drain { duration: Duration },
    /// Brings the traffic of a drained cluster back, evenly over `duration`.
    Undrain { duration: Duration },
    /// Treats the endpoints as up, whatever probes and votes say.
    ForceUp,
}

impl DirectiveAction {
    /// Returns the action's name in the directive's ConfigMap.
    pub fn as_str(self) -> &'static str {
        match self {
            DirectiveAction::Drain { .. } => "drain",
            DirectiveAction::Undrain { .. } => "undrain",
            DirectiveAction::ForceUp => "force-up",
        }
    }
}
