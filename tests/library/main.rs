//! Tests that call the library: the configuration, the sources, and their effect on answers.

mod abuse;
mod annotations;
#[path = "../case_runner/mod.rs"]
mod case_runner;
mod cases;
mod config;
mod credential_plugins;
mod hostile_cluster;
mod kube_source;
mod peers;
mod test_source;
mod tidy;
