//! Input and result of the decision on one object in one member cluster.

use jiff::Timestamp;

use super::cluster::Progress;
use crate::federated::FederatedObject;
use crate::layout::Assignment;
use crate::report::PropagationState;
use crate::request::MemberRequest;
use crate::template::Difference;

/// Next action for one object in one member cluster. It is only a decision; the caller carries it out.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Nothing needs to be done: the member's copy is as desired, or the object does not belong in this cluster.
    Settled,
    /// Nothing can be done until a further event arrives.
    Wait,
    /// The copy has this state until another object of its namespace changes, or a rollout in other clusters proceeds.
    Blocked(PropagationState),
    Problem {
        reason: &'static str,
        message: String,
    },
    Send {
        request: MemberRequest,
        /// Fields that somebody has changed in the member cluster, and that the request sets back to the desired values.
        reverts: Vec<Difference>,
        /// Reason why the member keeps a deleted Namespace. If set, the request only removes our label and annotations.
        reason_to_keep: Option<String>,
    },
}

impl Step {
    pub fn blocked(reason: &str, message: String) -> Step {
        Step::Blocked(PropagationState::Problem { reason: reason.to_owned(), message })
    }

    pub fn problem(reason: &'static str, message: impl Into<String>) -> Step {
        Step::Problem { reason, message: message.into() }
    }

    pub fn send(request: MemberRequest) -> Step {
        Step::Send { request, reverts: Vec::new(), reason_to_keep: None }
    }
}

/// Copy of a federated object in one member cluster, which may not exist yet, with all that its next step depends on.
pub struct MemberCopy<'a> {
    pub now: Timestamp,
    /// Name of the cluster.
    pub name: &'a str,
    pub progress: Option<&'a Progress>,
    pub federated: &'a FederatedObject,
    pub assignment: &'a Assignment<'a>,
}

impl MemberCopy<'_> {
    /// Returns the current value for [`Mark::source_replicas`](crate::model::Mark::source_replicas).
    pub fn source_replicas(&self) -> Option<u32> {
        self.federated.replicas.filter(|_| self.assignment.min_replicas().is_none())
    }
}
