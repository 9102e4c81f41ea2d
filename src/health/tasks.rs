//! Tasks that perform the I/O of health checks: the prober, and the writer of this instance's votes.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use signpost_core::control::Event;
use signpost_core::health::{ProbeUpdate, ProberCommand};
use signpost_core::metrics::Scrape;
use signpost_core::model::health::Ballot;
use signpost_core::settings::{ClusterConfig, HealthConfig};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::ballot_writer::{BallotWriter, BallotWrites};
use super::prober::{self, ProbeCounters, ProbeTimes, Prober};
use crate::source::status::SourceStatus;

/// Handles of the prober and of the writer of health votes. A task only ends if its handle is dropped, or if it panics.
#[derive(Default)]
pub struct HealthTasks {
    prober: Option<ProberHandle>,
    writer: Option<BallotWriterHandle>,
    writes: Arc<BallotWrites>,
}

struct ProberHandle {
    commands: mpsc::UnboundedSender<ProberCommand>,
    updates: mpsc::UnboundedReceiver<ProbeUpdate>,
    times: Arc<ProbeTimes>,
    counters: Arc<ProbeCounters>,
    task: Option<JoinHandle<()>>,
}

struct BallotWriterHandle {
    ballots: watch::Sender<Ballot>,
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

    /// Passes a ballot to the writer, which starts with the first one. `source` is the status of the watch on `cluster`.
    pub fn write_ballot(&mut self, ballot: Ballot, cluster: &ClusterConfig, source: &Arc<SourceStatus>) {
        if let Some(writer) = &self.writer {
            writer.ballots.send_replace(ballot);
        } else {
            let (ballots, received) = watch::channel(ballot);
            let writer = BallotWriter { cluster: cluster.clone(), source: source.clone(), writes: self.writes.clone() };
            self.writer = Some(BallotWriterHandle { ballots, task: Some(tokio::spawn(writer.run(received))) });
        }
    }

    /// Ends the writer, so that the next ballot is written with the current configuration.
    pub fn stop_writer(&mut self) {
        self.writer = None;
    }

    /// Waits for the next results of the prober, up to `most`. Cancelling the future loses no result.
    ///
    /// A panic of either task continues here. Otherwise, this instance would keep its last verdicts and votes forever.
    pub async fn next_results(&mut self, most: usize) -> Event {
        let Some(prober) = &mut self.prober else { return std::future::pending().await };
        let mut no_task = None;
        let writer = self.writer.as_mut().map_or(&mut no_task, |writer| &mut writer.task);
        let mut updates = Vec::new();
        tokio::select! {
            1.. = prober.updates.recv_many(&mut updates, most) => Event::ProbeResults(updates),
            times = prober.times.take() => Event::ProbeTimes(times),
            never = propagate_panic(&mut prober.task) => never,
            never = propagate_panic(writer) => never,
        }
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        if let Some(prober) = &self.prober {
            prober.counters.write_metrics(scrape);
        }
        if self.writer.is_some() {
            for (result, count) in [("written", &self.writes.written), ("failed", &self.writes.failed)] {
                let help = "Writes of this instance's ballot to its own cluster, by result.";
                scrape.counter("signpost_health_ballot_writes_total", help, &[("result", result)], count.load(Relaxed));
            }
        }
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

/// Returns a number that differs with each call. It need not be secret.
pub fn random_number() -> u64 {
    getrandom::u64().unwrap_or_else(|_| jiff::Timestamp::now().as_nanosecond() as u64)
}
