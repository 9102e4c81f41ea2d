//! Tests of the program with the demo configuration: answers, changes while it runs, signals and start
//! errors.

#[path = "../common/mod.rs"]
mod common;
use signpost_core::location::mmdb_writer as mmdb;

mod check;
mod demo;
mod explain;
mod hostnames;
mod invalid_manifests;
mod load;
mod location_files;
mod mcs;
mod metrics;
mod not_ready;
mod server;
mod signals;
mod startup;
mod system_calls;
mod views;
