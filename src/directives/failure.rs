//! Failure of a directive command, and the way to drain a cluster that cannot store a directive.

use std::path::Path;

use signpost_kube::{ApiError, ErrorReason};

use crate::config::config_option;

/// Reason why a directive was not written, deleted or confirmed.
#[derive(Debug)]
pub struct DirectiveFailure {
    pub message: String,
    /// True if the cluster's API server seems to be unreachable or broken.
    pub is_api_down: bool,
}

impl DirectiveFailure {
    /// Returns the failure of a request to the cluster's API server. `message` describes `error`.
    pub(super) fn of_request(error: &ApiError, message: String) -> DirectiveFailure {
        let is_api_down = matches!(error.reason(), ErrorReason::Connect | ErrorReason::Timeout | ErrorReason::Server);
        DirectiveFailure { message, is_api_down }
    }
}

impl From<String> for DirectiveFailure {
    fn from(message: String) -> DirectiveFailure {
        DirectiveFailure { message, is_api_down: false }
    }
}

/// Returns the edit of the configuration `file` that drains `cluster`, and the command that applies it.
pub fn describe_drain_by_weight(cluster: &str, file: &Path, is_for_pods: bool) -> String {
    format!(
        "if the API server of {cluster} is down, drain the whole cluster: add `weight: 0` to the entry `name: {cluster}` of \
         `clusters` in {}\nthen run {}",
        file.display(),
        describe_rollout(file, is_for_pods)
    )
}

/// Returns the command that gives a changed configuration `file` to the instances, as the object of a sentence.
pub(super) fn describe_rollout(file: &Path, is_for_pods: bool) -> String {
    let option = config_option(file);
    if is_for_pods {
        format!("`signpost apply{option}`, or `helm upgrade` in the other clusters if you manage the chart yourself")
    } else {
        format!("`signpost reload{option}` for each instance")
    }
}
