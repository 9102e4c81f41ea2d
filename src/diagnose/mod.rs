//! Checks of the configuration (`signpost check`) and of the environment (`signpost diagnose`).

mod aliases;
pub mod check;
mod cluster;
pub mod dnssec;
mod encrypted;
mod environment;
pub mod known_uids;
mod lookup;
mod own_parent;
mod peer;
mod provider;
mod query;
mod stub;
#[cfg_attr(not(target_os = "linux"), path = "no_xdp.rs")]
mod xdp;

pub use self::cluster::diagnose_cluster;
pub use self::environment::run;
pub use self::lookup::find_name_servers;
pub use self::query::system_resolver;
pub use self::stub::parse_address as parse_stub;

/// Receiver of each finding and its subject, as soon as the check has ended.
pub type FindingSink<'a> = dyn FnMut(&str, &Finding) + 'a;

/// Outcome of a connectivity or permission check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FindingLevel {
    Passed,
    Warned,
    Failed,
}

/// Result of a check with an explanation, and the remedy if it did not pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub level: FindingLevel,
    pub text: String,
}

impl Finding {
    pub fn passed(text: impl Into<String>) -> Finding {
        Finding { level: FindingLevel::Passed, text: text.into() }
    }

    pub fn warned(text: impl Into<String>) -> Finding {
        Finding { level: FindingLevel::Warned, text: text.into() }
    }

    pub fn failed(text: impl Into<String>) -> Finding {
        Finding { level: FindingLevel::Failed, text: text.into() }
    }
}
