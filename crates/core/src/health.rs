//! Health of external addresses: probes give votes, ballots carry them to the other instances, and votes give verdicts.
//!
//! docs/reference/health.md has the rules. The server and the simulator run the same code, because it does no I/O.

mod ballot;
mod failure_log;
mod lost;
mod monitor;
mod probe;
mod quota;
mod targets;
mod verdict;
mod waits;
mod witnesses;

pub(crate) use self::targets::BalancerNameLookup;
pub use self::targets::{probe_spec, probed_ports};
pub use ballot::{AppliedDirectives, BALLOT_INTERVAL, BALLOT_LIFETIME, VoterStatus, summarize_votes};
pub use monitor::{AddressState, HealthEffects, HealthMonitor, SavedHealth};
pub use probe::{
    Handshake, Probe, ProbeHistory, ProbeResult, ProbeRules, ProbeState, ProbeTimeouts, ProbeUpdate, ProberCommand,
    default_probe_interval, may_be_probed,
};
pub use verdict::VoteTally;
pub use waits::{SavedWait, WaitEffects, WaitState, WaitTracker};
pub use witnesses::{Voters, WitnessAdvice, WitnessBenefit};
