//! End of the server: replacement by a successor, lame-duck period and shutdown.

use std::os::fd::AsFd;

use futures::FutureExt;
use rustix::process::Signal;
use sd_notify::NotifyState;
use signpost_core::model::Label;
use tokio::task::block_in_place;
use tracing::{error, info, warn};

use super::signals::Signals;
use super::successor::Successor;
use super::{Daemon, STOP_TIMEOUT, notify_supervisor};
use crate::net::hand_over::SocketRole;

impl Daemon {
    /// Starts a process that takes over. If the program was replaced on disk, the new one is started.
    pub(super) fn start_successor(&mut self) {
        let started = match self.program.clone() {
            _ if self.successor.is_some() => Err("another successor is still starting".to_owned()),
            _ if self.sync_deadline.is_some() => Err("this process does not answer queries yet".to_owned()),
            _ if std::process::id() == 1 => Err("a container ends with its first process".to_owned()),
            None => Err("the path of the program is unknown".to_owned()),
            Some(program) => {
                let offer = self.offer();
                let links = block_in_place(|| self.xdp.links());
                let listeners = self.listeners.values().filter_map(|listener| listener.running.sockets()).flatten();
                let admin = self
                    .admin
                    .iter()
                    .filter_map(|admin| Some((SocketRole::Admin, admin.address, admin.socket.as_ref()?.as_fd())));
                let links = links.iter().map(|(address, link)| (SocketRole::XdpLink, *address, link.as_fd()));
                let wait = self.config.limits.sync_wait;
                Successor::start(&program, wait, offer, listeners.chain(admin).chain(links))
                    .map_err(|error| error.to_string())
            }
        };
        match started {
            Ok(successor) => {
                info!(pid = successor.id(), "successor started");
                self.successor = Some(successor);
            }
            Err(reason) => error!(reason, "successor not started, continuing"),
        }
    }

    /// Records that the successor answers queries, and passes on a reload that was requested during the upgrade.
    pub(super) fn finish_upgrade(&mut self, signals: &mut Signals) {
        let Some(successor) = &self.successor else { return };
        if signals.hangup.recv().now_or_never().is_some() {
            successor.signal(Signal::HUP);
        }
        self.replaced_by = successor.id();
    }

    /// Ends the successor, if there is one, and applies changes again.
    pub(super) fn cancel_upgrade(&mut self) {
        if let Some(successor) = self.successor.take() {
            successor.signal(Signal::TERM);
        }
        self.driver_task.resume();
    }

    /// Keeps answering queries for `limits.lameDuck` while `/readyz` fails, so that clients stop sending
    /// queries before the process ends. A second signal ends this period early.
    pub(super) async fn wait_lame_duck_period(&mut self, signals: &mut Signals) {
        if self.replaced_by.is_some() {
            return;
        }
        self.cancel_upgrade();
        let period = self.config.limits.lame_duck;
        if self.sync_deadline.is_some() || period.is_zero() {
            return;
        }
        self.admin_state.readiness.stop();
        info!(seconds = period.as_secs(), "shutting down: readiness is off, still answering");
        tokio::select! {
            () = tokio::time::sleep(period) => {}
            () = signals.shutdown.recv() => {}
        }
    }

    /// Stops all tasks: first the listeners, which still answer the queries waiting in their sockets, and
    /// then everything that they need.
    pub(super) async fn stop(mut self) {
        match self.replaced_by {
            // Readiness stays on: successor and predecessor share the admin address, and requests reach
            // either of them.
            Some(pid) => {
                self.listeners.values().for_each(|listener| listener.running.hand_over());
                notify_supervisor(&[NotifyState::MainPid(pid)]);
                info!(pid, "the new process has taken over, stopping");
            }
            None => {
                self.admin_state.readiness.stop();
                notify_supervisor(&[NotifyState::Stopping]);
                info!("stopping");
            }
        }
        // XDP stops first, because the sockets get its queries.
        block_in_place(|| self.xdp.stop());
        futures::future::join_all(self.listeners.drain().map(|(_, listener)| listener.stop())).await;
        // The successor may change its answers from now on.
        self.successor = None;
        // The writer stops after the listeners, so that it logs all queries that they have queued for the
        // log.
        if let Some(writer) = self.query_log_writer.take()
            && tokio::time::timeout(STOP_TIMEOUT, writer.stop()).await.is_err()
        {
            warn!("query log not written in time");
        }
        let all: Vec<Label> = self.sources.names().cloned().collect();
        if tokio::time::timeout(STOP_TIMEOUT, self.sources.stop(&all)).await.is_err() {
            warn!("tasks that read clusters not stopped in time");
        }
        if self.replaced_by.is_some() {
            // An unfinished snapshot is not needed, because the successor writes newer ones.
            self.snapshot_task.abort().await;
        } else if tokio::time::timeout(STOP_TIMEOUT, self.snapshot_task.finish()).await.is_err() {
            warn!("last snapshots not written in time");
        }
        if tokio::time::timeout(STOP_TIMEOUT, self.driver_task.stop()).await.is_err() {
            warn!("driver not stopped in time");
        }
        self.location_watcher.stop().await;
        if let Some(mut watcher) = self.secrets_watcher.take() {
            watcher.stop().await;
        }
        if let Some(admin) = self.admin.take() {
            admin.stop.cancel();
            if tokio::time::timeout(STOP_TIMEOUT, admin.end).await.is_err() {
                warn!("admin server not stopped in time");
            }
        }
        info!("stopped");
    }
}
