//! Failed requests: the delay before their repetition, and what users see of them.

use std::time::Duration;

use jiff::Timestamp;

use crate::report::PropagationState;
use crate::request::Failure;

/// Number of failed requests for an object (about 50 s of retries) before the failure is shown to users.
pub const MAX_SILENT_FAILURES: u32 = 8;

/// Retry state of an object whose requests to one API server have failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failed {
    /// Reason and message for users; `None` if the request will probably succeed soon.
    pub problem: Option<(String, String)>,
    /// Last error.
    pub error: String,
    pub attempts: u32,
    pub retry_at: Timestamp,
}

impl Failed {
    /// Returns the state that users see while the request waits for its repetition.
    pub fn state(&self) -> PropagationState {
        match &self.problem {
            Some((reason, message)) => PropagationState::Problem { reason: reason.clone(), message: message.clone() },
            None if self.attempts > MAX_SILENT_FAILURES => {
                let message = format!("requests fail repeatedly: {}", self.error);
                PropagationState::Problem { reason: "RequestFailed".to_owned(), message }
            }
            None => PropagationState::Pending,
        }
    }
}

/// Returns reason and message of a failure that users can correct.
pub fn problem_of(failure: Failure) -> Option<(String, String)> {
    match failure {
        Failure::Rejected { reason, message } => Some((reason.to_string(), message)),
        Failure::NodePort(message) => Some(("NodePortTaken".to_owned(), message)),
        Failure::Exists
        | Failure::Stale
        | Failure::NoNamespace
        | Failure::NamespaceTerminating
        | Failure::Throttled
        | Failure::Unreachable(_) => None,
    }
}

/// Returns a delay that doubles with each attempt. `attempts` starts with 1.
pub fn backoff((first, longest): (Duration, Duration), attempts: u32) -> Duration {
    first.saturating_mul(1 << (attempts - 1).min(20)).min(longest)
}
