//! Errors that end the process.

use std::net::SocketAddr;

use tokio::task::JoinError;

/// Reason why the process cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("{name} is {value:?}: expected {expected}")]
    InvalidSetting { name: &'static str, value: String, expected: &'static str },
    #[error(
        "the federation API has Nodes, such as {0}, so the Pods of federated workloads would run there: \
         use an API server without nodes, or delete the Nodes"
    )]
    HasNodes(String),
    #[error("cannot listen on {address}: {error}")]
    Listen { address: SocketAddr, error: std::io::Error },
    #[error("cannot read the federation API: {0}")]
    Unreadable(String),
    #[error("internal error: {0}")]
    Panic(JoinError),
}
