//! Signpost: an authoritative DNS server for federations of Kubernetes clusters.
//!
//! This crate performs the I/O around [`signpost_core`]. Start reading at [`daemon`] for the life of the process.
//! Each module imports only modules above it:
//!
//! | module | purpose |
//! |---|---|
//! | [`system`] | hides the differences between Linux and other operating systems |
//! | [`files`] | watches files, replaces them atomically, and stores snapshots of the clusters |
//! | [`log_queue`] | writes the log without blocking the code that logs |
//! | [`mailbox`] | passes accumulated changes to a slower task |
//! | [`pacing`] | yields the processor core during long-running work, and waits for deadlines |
//! | [`config`] | parses and validates the configuration |
//! | [`source`] | reads clusters from Kubernetes API servers, peers or manifests, and sends updates |
//! | [`metrics`] | exports Prometheus metrics |
//! | [`query_log`] | logs a sample of the queries |
//! | [`net`] | receives queries and sends responses over UDP, TCP, TLS, HTTPS and QUIC |
//! | [`peering`] | serves a reduced copy of the own cluster to the instances of other clusters |
//! | [`health`] | sends the probes, and writes this instance's ballots |
//! | [`history`] | stores the failovers and recoveries, and writes Kubernetes Events |
//! | [`acme`] | receives, verifies and stores the dynamic updates with which ACME clients answer their challenges |
//! | [`report`] | makes reports for operators: status, list of services, explanations of answers and zone dumps |
//! | [`admin`] | serves the status page, metrics, health checks, explanations and zone exports over HTTP |
//! | [`publish`] | writes the names as DNSEndpoint objects for ExternalDNS (`signpost publish`) |
//! | [`daemon`] | starts, reloads and stops the server, and drives the state machine of the core |
//! | [`federate`] | runs the federation control plane (`signpost federate`), separately from the server |
//! | [`diagnose`] | checks the configuration, the clusters, the running server and the delegation |
//! | [`setup`] | writes the configuration, installs it in the clusters (`signpost init`, `apply`, `remove`), and replaces DNSSEC keys |
//! | [`directives`] | writes and deletes directives such as drains, and confirms their effect |
//! | [`cli`] | parses the arguments of the commands, and prints their results |
//!
//! # Invariants
//!
//! 1. Only `source` uses `kube` and `k8s_openapi` directly, and only `metrics` uses `prometheus`.
//! 2. Each task is awaited by the code that starts it. If a permanent task ends unexpectedly, `daemon` stops the
//!    process with an error that names the task or its parent. A connection's task can fail alone.
//! 3. Every queue and cache that clients or clusters can fill has a named limit. The channels of the prober
//!    have none, because they carry only changes between tasks of this process.

pub mod acme;
pub mod admin;
pub mod cli;
pub mod config;
pub mod daemon;
pub mod diagnose;
pub mod directives;
pub mod federate;
pub mod files;
pub mod health;
pub mod history;
pub mod log_queue;
pub mod mailbox;
pub mod metrics;
pub mod net;
pub mod pacing;
pub mod peering;
pub mod publish;
pub mod query_log;
pub mod report;
pub mod setup;
pub mod source;
pub mod system;
