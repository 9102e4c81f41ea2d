//! Tests of the running program and its commands. The clusters are manifests or scripted API servers.
//!
//! These tests need no root and no other programs than a shell and coreutils. tests/system has those that do.

mod acme;
mod balancer_names;
mod check;
mod commands;
mod demo;
mod diagnose;
mod directives;
mod dnssec;
mod dump;
mod explain;
mod forecast;
mod hosts;
mod invalid_manifests;
mod load;
mod location_files;
mod mcs;
mod metrics;
mod not_ready;
mod peers;
mod publish;
mod reload;
mod restart;
mod sibling;
mod signals;
mod snapshots;
mod startup;
mod status;
mod transports;
mod views;
