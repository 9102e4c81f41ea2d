//! Tasks that perform the I/O of health checks: the prober, and the writer of this instance's votes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use signpost_core::control::{Event, ProbeUpdate, ProberCommand, ReplicaIdentity, ReporterSettings, VoteUpdate};
use signpost_core::metrics::Scrape;
use signpost_core::settings::{Config, HealthConfig, MajorityConfig, QuorumConfig};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::daemon::prober::{self, ProbeCounters, ProbeTimes, Prober};
use crate::daemon::vote_writer::{ReporterConfig, WriteCounters, write_reports};
use crate::source::status::SourceStatus;

/// Handles of the prober and of the writer of health votes. A task only ends if its handle is dropped, or if it panics.
#[derive(Default)]
pub struct HealthTasks {
    prober: Option<ProberHandle>,
    reporter: Option<ReporterHandle>,
    writes: Arc<WriteCounters>,
}

struct ProberHandle {
    commands: mpsc::UnboundedSender<ProberCommand>,
    updates: mpsc::UnboundedReceiver<ProbeUpdate>,
    times: Arc<ProbeTimes>,
    counters: Arc<ProbeCounters>,
    task: Option<JoinHandle<()>>,
}

struct ReporterHandle {
    updates: mpsc::UnboundedSender<VoteUpdate>,
    task: Option<JoinHandle<()>>,
}

impl HealthTasks {
    /// Sends a command to the prober. If it is not running, `Configure` starts it and other commands are ignored.
    pub fn send_to_prober(&mut self, command: ProberCommand) {
        if let Some(prober) = &self.prober {
            let _ = prober.commands.send(command);
        } else if let ProberCommand::Configure(health) = command {
            self.prober = Some(ProberHandle::start(&health, random_number()));
        }
    }

    pub fn stop_prober(&mut self) {
        self.prober = None;
    }

    /// Starts the task that publishes this instance's health votes. `source` is the status of the watch on its own cluster.
    pub fn start_reporter(&mut self, settings: ReporterSettings, replica: ReplicaIdentity, source: Arc<SourceStatus>) {
        let (_, pod_uid) = replica_name(&settings.majority);
        let config = ReporterConfig {
            cluster: settings.cluster,
            source,
            namespace: settings.majority.namespace,
            replica: replica.name.to_string(),
            pod_uid,
            electorate: settings.electorate,
            incarnation: replica.incarnation,
            writes: self.writes.clone(),
        };
        let (updates, received_updates) = mpsc::unbounded_channel();
        self.reporter =
            Some(ReporterHandle { updates, task: Some(tokio::spawn(write_reports(config, received_updates))) });
    }

    pub fn send_to_reporter(&self, update: VoteUpdate) {
        if let Some(reporter) = &self.reporter {
            let _ = reporter.updates.send(update);
        }
    }

    pub fn stop_reporter(&mut self) {
        self.reporter = None;
    }

    /// Waits for the next results of the prober, up to `most`. Cancelling the future loses no result.
    ///
    /// A panic of either task continues here. Otherwise, this instance would keep its last verdicts and votes forever.
    pub async fn next_results(&mut self, most: usize) -> Event {
        let Some(prober) = &mut self.prober else { return std::future::pending().await };
        let mut no_task = None;
        let reporter = self.reporter.as_mut().map_or(&mut no_task, |reporter| &mut reporter.task);
        let mut updates = Vec::new();
        tokio::select! {
            1.. = prober.updates.recv_many(&mut updates, most) => Event::ProbeResults(updates),
            times = prober.times.take() => Event::ProbeTimes(times),
            never = propagate_panic(&mut prober.task) => never,
            never = propagate_panic(reporter) => never,
        }
    }

    pub fn write_probe_metrics(&self, scrape: &mut Scrape) {
        if let Some(prober) = &self.prober {
            prober.counters.write_metrics(scrape);
        }
    }

    pub fn write_report_metrics(&self, scrape: &mut Scrape) {
        for (object, count) in [("lease", &self.writes.leases), ("report", &self.writes.reports)] {
            let help = "Leases and health reports that this instance wrote to its own cluster.";
            scrape.counter("signpost_health_report_writes_total", help, &[("object", object)], count.load(Relaxed));
        }
        let help = "Failed writes of Leases and health reports.";
        scrape.counter("signpost_health_report_write_errors_total", help, &[], self.writes.failed.load(Relaxed));
    }
}

impl ProberHandle {
    fn start(health: &HealthConfig, seed: u64) -> ProberHandle {
        let (commands, received_commands) = mpsc::unbounded_channel();
        let (sent_updates, updates) = mpsc::unbounded_channel();
        let counters = Arc::new(ProbeCounters::default());
        let max_running = prober::max_open_connections();
        let prober = Prober::new(health.clone(), prober::network_probes(), counters.clone(), max_running, seed);
        let times = prober.times();
        let task = Some(tokio::spawn(prober.run(received_commands, sent_updates)));
        ProberHandle { commands, updates, times, counters, task }
    }
}

/// Waits for a task that only ends by itself if it panics, and continues the panic. Never returns.
async fn propagate_panic<T>(task: &mut Option<JoinHandle<()>>) -> T {
    if let Some(running) = task {
        let result = running.await;
        *task = None;
        if let Err(error) = result
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }
    std::future::pending().await
}

/// Returns the identity under which this instance publishes health votes: its name and a new random incarnation number.
pub fn new_replica(config: &Config) -> ReplicaIdentity {
    let name = match config.health.as_ref().map(|health| &health.quorum) {
        Some(QuorumConfig::Majority(majority)) => replica_name(majority).0.into(),
        Some(QuorumConfig::Local) | None => Arc::default(),
    };
    ReplicaIdentity { name, incarnation: random_number() }
}

/// Returns a number that differs with each call. It need not be secret.
fn random_number() -> u64 {
    getrandom::u64().unwrap_or_else(|_| jiff::Timestamp::now().as_nanosecond() as u64)
}

/// Returns this instance's name, under which it stores its health votes in Kubernetes objects. The second value is the UID
/// of the Pod that owns those objects. It is `None` unless the instance is named after its Pod.
fn replica_name(majority: &MajorityConfig) -> (String, Option<String>) {
    let pod = variable("POD_NAME");
    let name = majority.replica.clone().unwrap_or_else(instance_name);
    // Host names may contain characters that names of Kubernetes objects must not contain.
    let allowed = |c: char| if c.is_ascii_lowercase() || c.is_ascii_digit() || c == '.' { c } else { '-' };
    let valid: String = name.to_ascii_lowercase().chars().map(allowed).take(200).collect();
    let valid = valid.trim_matches(['-', '.']);
    let owner = variable("POD_UID").filter(|_| pod.as_ref() == Some(&name));
    (if valid.is_empty() { "signpost".to_owned() } else { valid.to_owned() }, owner)
}

/// Returns the name of this instance's pod, or else that of its machine.
pub fn instance_name() -> String {
    variable("POD_NAME").unwrap_or_else(|| rustix::system::uname().nodename().to_string_lossy().into_owned())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
