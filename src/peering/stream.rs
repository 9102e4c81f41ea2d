//! Stream for one reader: the lists, and then the changes. Ballots overtake both.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::broadcast::{Receiver, Sender, error::RecvError};
use tokio::time::{Instant, sleep_until};

use crate::source::peer::format::{HEARTBEAT_INTERVAL, MAX_KNOWN_BALLOTS, StreamLine, pack};
use crate::source::status::SourceStatus;

/// Source of the compressed blocks that make up the stream of one reader.
pub struct Subscription {
    /// Unsent blocks with all objects that the cluster had when the stream started.
    initial_lists: Box<dyn Iterator<Item = Bytes> + Send>,
    /// Blocks with the changes since then.
    changes: Receiver<Bytes>,
    ballots: Receiver<Arc<WrittenBallot>>,
    /// Last ballot that was sent for each instance, the oldest first. The reader remembers the same ones.
    known_ballots: VecDeque<Arc<WrittenBallot>>,
    /// True once the first block, which names the cluster, has been returned.
    has_started: bool,
    /// Time of the next heartbeat; `None` until the first call of `next_block` schedules one.
    next_heartbeat: Option<Instant>,
    /// Status of the source that reads the own cluster. Heartbeats report its last contact with the API server.
    status: Arc<SourceStatus>,
}

/// Ballot (probe results) that an instance has just written to its Lease: the name of the Lease, and its annotations.
pub(super) struct WrittenBallot {
    pub instance: String,
    pub annotations: BTreeMap<String, String>,
}

/// Reason why a stream has no further block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamEnd {
    /// This replica no longer serves its cluster.
    Unavailable,
    /// The reader has not kept up with the changes.
    SlowReader,
}

impl From<RecvError> for StreamEnd {
    /// Explains why a queue of changes or ballots has failed: its sender was dropped, or it has overwritten unread entries.
    fn from(error: RecvError) -> StreamEnd {
        match error {
            RecvError::Closed => StreamEnd::Unavailable,
            RecvError::Lagged(_) => StreamEnd::SlowReader,
        }
    }
}

impl Subscription {
    /// Creates a stream that sends `initial_lines`, and then the blocks from `changes`. Ballots and heartbeats are inserted.
    pub(super) fn new(
        initial_lines: Vec<Bytes>,
        changes: Receiver<Bytes>,
        ballots: Receiver<Arc<WrittenBallot>>,
        status: Arc<SourceStatus>,
    ) -> Subscription {
        let initial_lists = Box::new(pack(initial_lines));
        Subscription {
            initial_lists,
            changes,
            ballots,
            known_ballots: VecDeque::new(),
            has_started: false,
            next_heartbeat: None,
            status,
        }
    }

    /// Creates a stream that sends `lines`, and then ends with [`StreamEnd::Unavailable`].
    pub(super) fn without_changes(lines: Vec<Bytes>, status: Arc<SourceStatus>) -> Subscription {
        // Both queues are closed, because their senders are dropped at once.
        Subscription::new(lines, Sender::new(1).subscribe(), Sender::new(1).subscribe(), status)
    }

    /// Waits for the next block to send to the reader. No block is lost if the call is cancelled.
    ///
    /// If several are ready, the order is: ballots (probe results), the initial lists, a heartbeat, changes.
    pub async fn next_block(&mut self) -> Result<Bytes, StreamEnd> {
        // The first heartbeat is due as soon as the initial lists are sent.
        let next_heartbeat = *self.next_heartbeat.get_or_insert_with(Instant::now);

        // Ballots expire within seconds, so they overtake other data. Only the first block precedes them, because it names
        // the cluster.
        if self.has_started && !self.ballots.is_empty() {
            let ballot = self.ballots.recv().await?;
            return Ok(pack_line(&self.remember_and_diff_ballot(ballot)));
        }
        self.has_started = true;
        if let Some(block) = self.initial_lists.next() {
            return Ok(block);
        }

        // `biased` checks the branches from top to bottom.
        let line = tokio::select! {
            biased;
            ballot = self.ballots.recv() => self.remember_and_diff_ballot(ballot?),
            () = sleep_until(next_heartbeat) => {
                self.next_heartbeat = Some(Instant::now() + HEARTBEAT_INTERVAL);
                // Streams only start after a contact with the own API server, so the default is not used.
                let last_api_contact = self.status.last_contact().unwrap_or_default();
                let contact_age = self.status.now() - last_api_contact;
                StreamLine::Heartbeat { contact_age_ms: contact_age.as_millis() as u64, autoscaler_status_age_ms: self.status.autoscaler_status_age().map(|age| age.as_millis() as u64) }
            }
            block = self.changes.recv() => return Ok(block?),
        };
        Ok(pack_line(&line))
    }

    /// Remembers `ballot` as the last one of its instance, and returns its line for the reader.
    ///
    /// The line has only the annotations that differ from the instance's previous ballot in this stream. It has all of them
    /// if there was none, or if that ballot has been forgotten.
    fn remember_and_diff_ballot(&mut self, ballot: Arc<WrittenBallot>) -> StreamLine {
        let position = self.known_ballots.iter().position(|known| known.instance == ballot.instance);
        let previous = position.and_then(|position| self.known_ballots.remove(position));
        self.known_ballots.push_back(ballot.clone());
        // The reader forgets ballots by the same rule.
        if self.known_ballots.len() > MAX_KNOWN_BALLOTS {
            self.known_ballots.pop_front();
        }

        let mut changes = ballot.annotations.clone();
        if let Some(previous) = previous {
            changes.retain(|key, value| previous.annotations.get(key) != Some(value));
        }
        StreamLine::Ballot { instance: ballot.instance.clone(), changes }
    }
}

/// Compresses `line` into a block of its own.
fn pack_line(line: &StreamLine) -> Bytes {
    pack(vec![line.encode()]).next().expect("one line makes one block")
}
