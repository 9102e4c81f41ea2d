//! Servers, clusters and files that tests/daemon and tests/system both use.

pub mod diagnose;
pub mod directives;
pub mod encrypted;
pub mod hosts;
pub mod signed_zone;
pub mod three_clusters;
