//! Core of Signpost: everything between the objects of clusters and DNS answers that needs no I/O.
//!
//! Start reading at [`ladder`] for the rules, at [`control`] for the path of a change, or at
//! [`answer::Responder::answer`] for the path of a query. Each module imports only modules above it:
//!
//! | module | purpose |
//! |---|---|
//! | [`defects`] | lets the simulator break rules on purpose |
//! | [`memory`] | gives hints to the kernel, the processor and the allocator |
//! | [`pacing`] | lets long-running work yield to queries |
//! | [`random`] | generates random numbers from a seed |
//! | [`text`] | shortens texts for messages |
//! | [`metrics`] | collects the values of metrics |
//! | [`model`] | defines the types that all modules share |
//! | [`ladder`] | decides whether a cluster serves a name, and if not, why |
//! | [`history`] | defines the events in which a cluster stops or starts serving names |
//! | [`dns`] | defines domain names, messages, zone files and DNSSEC |
//! | [`location`] | finds the cluster that contains a client, or else the client's distance to each cluster |
//! | [`settings`] | defines the validated configuration |
//! | [`latency`] | measures the round-trip times between clusters |
//! | [`index`] | stores the objects of all clusters, and finds the services that an update changes |
//! | [`load`] | computes from autoscalers and published loads how many clients a cluster passes on or takes |
//! | [`table`] | stores a compact record of each service, and the records of zone files in wire format |
//! | [`directives`] | computes the effects of operators' drains and other directives over time |
//! | [`health`] | decides from probes and votes which addresses are up, suspect or down |
//! | [`routing`] | selects and orders the backends of a service for a client |
//! | [`answer`] | encodes the response to a query (RFC 1034 section 4.3.2) |
//! | [`control`] | applies events to the index, the loads and the health, and writes the table |
//!
//! # Invariants
//!
//! 1. The crate uses no clock, socket, file, thread or environment. Time, seeds and addresses are arguments.
//!    `Cargo.toml` and `clippy.toml` enforce this.
//! 2. The table has one writer, [`table::Publisher`]. Readers never wait, and never see a partly updated service.
//! 3. Every queue and cache that clients or clusters can fill has a named limit.

#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::disallowed_macros))]

pub mod answer;
pub mod control;
pub mod defects;
pub mod directives;
pub mod dns;
pub mod health;
pub mod history;
pub mod index;
pub mod ladder;
pub mod latency;
pub mod load;
pub mod location;
pub mod memory;
pub mod metrics;
pub mod model;
pub mod pacing;
pub mod random;
pub mod routing;
pub mod settings;
pub mod table;
pub mod text;

#[cfg(any(test, feature = "test-support"))]
pub mod test_support;

#[cfg(test)]
mod simulator;
