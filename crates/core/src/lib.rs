//! Core of Signpost: everything that needs no I/O.

#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::disallowed_macros))]

pub mod answer;
pub mod control;
pub mod health;
pub mod index;
pub mod load;
pub mod location;
pub mod memory;
pub mod metrics;
pub mod model;
pub mod names;
pub mod pacing;
pub mod random;
pub mod routing;
pub mod settings;
pub mod table;
pub mod wire;
pub mod zonefile;

#[cfg(any(test, feature = "test-support"))]
pub mod test_support;
