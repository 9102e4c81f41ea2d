//! Turns in which the driver applies the updates of peers.
//!
//! A short line of a peer can cause much work, such as a directive that changes all names. Each peer therefore has a queue of
//! its own, and gets short turns. Its source waits until the queue is empty, so TCP slows down a peer that sends too much.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use signpost_core::control::PendingWork;
use signpost_core::index::Update;
use signpost_core::model::ClusterId;

use super::Driver;
use crate::source::peer::budget::MemoryLedger;

/// Time after which a peer's turn ends. An update that has begun is completed.
const TURN_DURATION: Duration = Duration::from_millis(10);
/// Number of a peer's updates that may add to the backlog of the compilation. Further ones wait until it is done.
const MAX_BACKLOG_UPDATES: usize = 16;

/// State of the driver for one peer.
#[derive(Default)]
pub(super) struct PeerQueue {
    pub updates: VecDeque<(ClusterId, Update)>,
    pub ledger: MemoryLedger,
    /// Number of updates that have added to the current backlog.
    backlog_updates: usize,
}

impl Driver {
    /// Returns the queue of a cluster; `None` unless the cluster is read from a peer.
    pub(super) fn peer_queue(&mut self, cluster: ClusterId) -> Option<&mut PeerQueue> {
        let config = self.control.config().cluster(cluster);
        config.source.peer()?;
        Some(self.peers.entry(config.name.clone()).or_default())
    }

    pub(super) fn waiting_peer_updates(&self) -> usize {
        self.peers.values().map(|peer| peer.updates.len()).sum()
    }

    /// Gives one turn to each peer.
    pub(super) async fn take_peer_turns(&mut self) {
        let mut peers = std::mem::take(&mut self.peers);
        for peer in peers.values_mut() {
            self.take_turn(peer).await;
        }
        self.peers = peers;
    }

    async fn take_turn(&mut self, peer: &mut PeerQueue) {
        if self.control.pending_work() != Some(PendingWork::Backlog) {
            peer.backlog_updates = 0;
        }
        let start = Instant::now();
        while peer.backlog_updates < MAX_BACKLOG_UPDATES
            && let Some((cluster, update)) = peer.updates.pop_front()
        {
            self.report_clock_for(&update);
            let status = self.source(cluster).clone();
            let backlog_length = self.control.backlog_length();
            let now = self.now();
            for action in peer.ledger.apply(&mut self.control, cluster, update, &status, now) {
                self.perform(action);
            }
            peer.backlog_updates += usize::from(self.control.backlog_length() > backlog_length);
            // Compilation is often the larger part of the work, so it belongs to the turn.
            if self.control.pending_work() == Some(PendingWork::Batch) {
                self.compile().await;
            }
            status.applied_updates.add_permits(1);
            if start.elapsed() >= TURN_DURATION {
                break;
            }
        }
    }

    /// Adapts the ledgers to the stored objects and the clusters, after a reload or the restore of a snapshot.
    pub(super) fn reconcile_peers(&mut self) {
        let Driver { peers, control, handles, .. } = self;
        peers.retain(|name, peer| {
            let found = control.config().find_cluster(name);
            let Some((id, _)) = found.filter(|(_, cluster)| cluster.source.peer().is_some()) else { return false };
            peer.ledger.reconcile(control, id, &handles[id.index()].status);
            true
        });
    }
}
