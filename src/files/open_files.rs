//! Limit of open files. The usual default of 1,024 is too low for the TCP connections of clients and for probes.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

use crate::system::MAX_OPEN_FILES;

/// Raises the soft limit of open files (`RLIMIT_NOFILE`) to `MAX_OPEN_FILES`, as far as the hard limit allows.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(MAX_OPEN_FILES).min(MAX_OPEN_FILES);
    if current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        warn!(error = error.to_string(), "raising the limit of open files failed, using fewer connections");
    }
}

pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(MAX_OPEN_FILES)
}
