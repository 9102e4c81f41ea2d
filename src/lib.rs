//! Signpost: an authoritative DNS server for federations of Kubernetes clusters.
//!
//! The modules, in the order in which data flows from a cluster to a client:
//!
//! | module | purpose |
//! |---|---|
//! | [`config`] | parses and validates the configuration |
//! | [`source`] | reads clusters from Kubernetes API servers or manifests, and sends [`index::Update`]s |
//! | [`snapshot`] | saves cluster data on disk, for a start while an API server is down |
//! | [`index`] | stores the objects of all clusters, and finds the services that an update changes |
//! | [`load`] | computes from published load how much traffic each cluster sheds |
//! | [`health`] | decides from probes and votes which endpoints are up, suspect or down |
//! | [`location`] | finds the cluster that contains a client, or else the client's distance to each cluster |
//! | [`routing`] | sorts the candidates of a service into bands, nearest first |
//! | [`zonefile`] | parses zone files |
//! | [`table`] | stores a compact record of each service, and the records of zone files in wire format |
//! | [`wire`] | parses queries and writes responses |
//! | [`answer`] | composes the response to a query from the table (RFC 1034 section 4.3.2) |
//! | [`net`] | receives queries and sends responses over UDP and TCP |
//! | [`query_log`] | logs a sample of the queries |
//! | [`metrics`] | exports Prometheus metrics |
//! | [`explain`] | explains an answer: view, candidates and reasons |
//! | [`dump`] | exports a zone as a zone file |
//! | [`status`] | reports the status of clusters, health and directives |
//! | [`overview`] | lists services with their states, and recent changes |
//! | [`admin`] | serves the status page, metrics, health checks, explanations and zone exports over HTTP |
//! | [`daemon`] | starts, connects, reloads and stops the modules above |
//! | [`federate`] | runs the federation control plane (`signpost federate`), separately from the server |
//! | [`cli`] | implements the commands |
//!
//! All modules share the types in [`model`] and the domain names in [`names`]. [`memory`] has hints for the
//! kernel, the processor and the allocator. [`pacing`] makes long-running work yield its core to queries.
//! [`atomic_file`] replaces files atomically.
//!
//! Start reading at [`answer::Responder::answer`] for the path of a query, or at [`daemon`] for the life of the
//! process.
//!
//! # Invariants
//!
//! `tests/library/tidy.rs` enforces them as far as the sources show them.
//!
//! 1. Only `source` uses `kube` and `k8s_openapi`, and only `metrics` uses `prometheus`.
//! 2. `model`, `names`, `wire`, `index`, `load`, `health`, `location`, `routing`, `table` and `answer` are
//!    synchronous and pure: they use no clock, socket, file, environment or random source. Time, randomness
//!    and addresses are arguments. One exception: `index` and `load` call `pacing`, which reads the clock to
//!    yield in time, but does not change results.
//! 3. The table has one writer: `table::Publisher` is not `Clone`. Readers never wait, and never see a partly
//!    updated service.
//! 4. Each task is awaited by the code that starts it. If a permanent task ends unexpectedly, `daemon` stops the
//!    process with an error that names the task or its parent. A connection's task can fail alone.
//! 5. Every queue and cache that clients or clusters can fill has a named limit. The channels of the prober
//!    and of the vote reporter have none, because they carry only changes between tasks of this process.
//! 6. Only `net/udp/sys.rs`, `table/map.rs`, `table/arena.rs` and `memory.rs` contain `unsafe`.

pub mod admin;
pub mod atomic_file;
pub mod cli;
pub mod config;
pub mod daemon;
pub mod dump;
pub mod explain;
pub mod federate;
pub mod metrics;
pub mod net;
pub mod overview;
pub mod pacing;
pub mod query_log;
pub mod snapshot;
pub mod source;
pub mod status;
