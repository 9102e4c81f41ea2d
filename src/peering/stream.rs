//! Stream for one reader: the lists, and then the changes. Ballots overtake both.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::time::{Instant, sleep_until};

use crate::source::peer::format::{HEARTBEAT_INTERVAL, MAX_KNOWN_BALLOTS, StreamLine, pack};
use crate::source::status::SourceStatus;

/// Source of the blocks for one reader.
pub struct Subscription {
    lists: Box<dyn Iterator<Item = Bytes> + Send>,
    changes: Receiver<Bytes>,
    ballots: Receiver<Arc<WrittenBallot>>,
    /// Ballots that the reader remembers, the oldest first.
    known_ballots: VecDeque<Arc<WrittenBallot>>,
    /// Time of the next heartbeat; `None` before the first block, which must name the cluster.
    next_heartbeat: Option<Instant>,
    status: Arc<SourceStatus>,
}

/// Name and annotations of a Lease that was just written.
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
    fn from(error: RecvError) -> StreamEnd {
        match error {
            RecvError::Closed => StreamEnd::Unavailable,
            RecvError::Lagged(_) => StreamEnd::SlowReader,
        }
    }
}

impl Subscription {
    pub(super) fn new(
        lists: Vec<Bytes>,
        changes: Receiver<Bytes>,
        ballots: Receiver<Arc<WrittenBallot>>,
        status: Arc<SourceStatus>,
    ) -> Subscription {
        let lists = Box::new(pack(lists));
        Subscription { lists, changes, ballots, known_ballots: VecDeque::new(), next_heartbeat: None, status }
    }

    /// Waits for the next block. Cancel safe.
    pub async fn next_block(&mut self) -> Result<Bytes, StreamEnd> {
        let may_continue_lists = self.next_heartbeat.is_none() || self.ballots.is_empty();
        let next_heartbeat = *self.next_heartbeat.get_or_insert_with(Instant::now);
        if let Some(block) = may_continue_lists.then(|| self.lists.next()).flatten() {
            return Ok(block);
        }
        let line = tokio::select! {
            biased;
            ballot = self.ballots.recv() => self.ballot_line(ballot?),
            () = sleep_until(next_heartbeat), if may_continue_lists => {
                self.next_heartbeat = Some(Instant::now() + HEARTBEAT_INTERVAL);
                let age = self.status.now() - self.status.last_contact().unwrap_or_default();
                StreamLine::Heartbeat { contact_age_ms: age.as_millis() as u64 }
            }
            block = self.changes.recv(), if may_continue_lists => return Ok(block?),
        };
        Ok(pack(vec![line.encode()]).next().expect("one line makes one block"))
    }

    fn ballot_line(&mut self, ballot: Arc<WrittenBallot>) -> StreamLine {
        let known = &mut self.known_ballots;
        let last = known.iter().position(|last| last.instance == ballot.instance).and_then(|at| known.remove(at));
        known.push_back(ballot.clone());
        if known.len() > MAX_KNOWN_BALLOTS {
            known.pop_front();
        }
        let mut changes = ballot.annotations.clone();
        changes.retain(|key, value| last.as_ref().and_then(|last| last.annotations.get(key)) != Some(value));
        StreamLine::Ballot { instance: ballot.instance.clone(), changes }
    }
}
