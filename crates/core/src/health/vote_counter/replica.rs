//! Stores the heartbeat and the report of each replica, and decides whether its votes count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::health::report_limits::FreeSpace;
use crate::model::Moment;
use crate::model::votes::{EndpointVote, HeartbeatContent, ReportContent};

/// Maximum time between two changes of a replica's heartbeat. After that, the replica's report is ignored.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of voting Signpost replicas tracked per cluster. Leases and votes of removed replicas may still exist.
pub const MAX_KNOWN_REPLICAS: usize = 32;
/// Time for which a replica's Up votes still count after its heartbeat or report has become unusable. When an API server
/// fails, the heartbeats of that cluster's replicas expire one after the other. Without this delay, the Down vote of the
/// last remaining replica would decide for the whole cluster.
const UP_VOTE_RETENTION: Duration = HEARTBEAT_TIMEOUT;
/// Maximum time for which a replica's previous votes still count while its heartbeat and its vote report do not match. They
/// are separate Kubernetes objects, so their updates arrive at different times.
const MISMATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after a replica's restart during which heartbeats and votes of its previous run (incarnation) are ignored. An API
/// server that lags behind may still return these old objects.
const REPLACED_INCARNATION_TIMEOUT: Duration = HEARTBEAT_TIMEOUT;
/// Maximum number of earlier runs (incarnations) of one replica that are remembered.
const MAX_REPLACED_INCARNATIONS: usize = 8;
/// Maximum number of tracked replicas with votes but no heartbeat Lease. A new replica writes its votes first.
const MAX_SILENT_REPLICAS: usize = 8;

/// Reason why the health votes of a Signpost replica are not counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IgnoreReason {
    /// The replica's heartbeat Lease is missing or malformed, or has not been seen to change yet.
    New,
    /// The heartbeat has not changed for [`HEARTBEAT_TIMEOUT`].
    Stale,
    /// The replica's configuration has another set of voters.
    OtherElectorate,
    /// Heartbeat and report do not belong together, because they stem from different writes or runs of the replica. A
    /// malformed report also has this reason.
    Mismatch,
    /// The cluster already has the maximum number of replicas whose votes are counted.
    Surplus,
    /// The votes exceed the [`ReportLimits`].
    Oversized,
}

impl IgnoreReason {
    pub const ALL: [IgnoreReason; 6] = [
        IgnoreReason::New,
        IgnoreReason::Stale,
        IgnoreReason::OtherElectorate,
        IgnoreReason::Mismatch,
        IgnoreReason::Surplus,
        IgnoreReason::Oversized,
    ];

    /// Returns the value of the metric label `reason`.
    pub fn label(self) -> &'static str {
        match self {
            IgnoreReason::New => "new",
            IgnoreReason::Stale => "stale",
            IgnoreReason::OtherElectorate => "electorate",
            IgnoreReason::Mismatch => "mismatch",
            IgnoreReason::Surplus => "surplus",
            IgnoreReason::Oversized => "size",
        }
    }
}

/// Latest heartbeat Lease and health votes that were read from one Signpost replica.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaState {
    pub heartbeat: Option<HeartbeatContent>,
    /// Identifiers of the replica's earlier runs (incarnations) and the times at which a restart replaced them, oldest
    /// first.
    replaced: Vec<(u64, Moment)>,
    /// Time at which a changed heartbeat was last read.
    last_heartbeat: Option<Moment>,
    /// Time of the last change that proves that the replica is running. The first heartbeat after a gap
    /// proves nothing, because it may have been written long ago.
    pub last_live_heartbeat: Option<Moment>,
    /// Latest content of each ConfigMap (shard) with this replica's health votes, by shard number.
    pub shards: Vec<Option<ReportContent>>,
    /// Size of the votes in `shards`, in bytes.
    pub size: usize,
    /// True while the report does not count because of its size.
    is_oversized: bool,
    /// Time at which this instance last asked to read the replica's missing vote report again.
    pub requested_at: Option<Moment>,
    /// This replica's votes that are currently counted in [`super::VoteCounter::votes`], by ConfigMap (shard) number.
    pub counted_votes: Vec<Arc<[EndpointVote]>>,
    /// Start of the period in which the replica's heartbeat and report do not match.
    mismatch_since: Option<Moment>,
    /// Reason for which the report does not count; `None` if it counts.
    pub ignored: Option<IgnoreReason>,
    /// Time until which this replica's earlier Up votes still count, although its heartbeat or report is now unusable.
    up_votes_until: Option<Moment>,
}

impl ReplicaState {
    pub fn new() -> ReplicaState {
        ReplicaState { ignored: Some(IgnoreReason::New), ..ReplicaState::default() }
    }

    /// Stores a heartbeat unless it is outdated. `None`: the heartbeat is malformed.
    pub fn apply_heartbeat(&mut self, content: Option<HeartbeatContent>, now: Moment) {
        match (&self.heartbeat, content) {
            (Some(old), Some(new)) if *old == new => {}
            // An outdated API server returned it.
            (Some(old), Some(new)) if old.incarnation == new.incarnation && is_outdated(new.sequence, old.sequence) => {
            }
            (_, Some(new)) if self.is_replaced(new.incarnation, now) => {}
            (old, Some(new)) => {
                let before = old.as_ref().map(|old| old.incarnation);
                // Only a second change in time proves that the replica is running.
                let last_heartbeat = self.last_heartbeat.replace(now);
                let is_in_time = last_heartbeat.is_some_and(|last| now - last < HEARTBEAT_TIMEOUT);
                self.last_live_heartbeat = match before == Some(new.incarnation) {
                    true if is_in_time => Some(now),
                    true => self.last_live_heartbeat,
                    false => None,
                };
                if let Some(before) = before.filter(|before| *before != new.incarnation) {
                    self.replaced.retain(|(incarnation, _)| *incarnation != before);
                    self.replaced.push((before, now));
                    let surplus = self.replaced.len().saturating_sub(MAX_REPLACED_INCARNATIONS);
                    self.replaced.drain(..surplus);
                }
                self.heartbeat = Some(new);
            }
            (_, None) => (self.heartbeat, self.last_live_heartbeat) = (None, None),
        }
    }

    /// Stores the votes of the replica's ConfigMap number `shard`, unless they are outdated. `None`: it is malformed.
    pub fn apply_shard(&mut self, shard: usize, content: Option<ReportContent>, now: Moment) {
        if content.as_ref().is_some_and(|new| self.is_replaced(new.incarnation, now)) {
            return;
        }
        if self.shards.len() <= shard {
            self.shards.resize(shard + 1, None);
        }
        let old = &self.shards[shard];
        let is_old = |old: &ReportContent, new: &ReportContent| {
            old.incarnation == new.incarnation && is_outdated(new.generation, old.generation)
        };
        if !matches!((old, &content), (Some(old), Some(new)) if is_old(old, new)) {
            self.set_shard(shard, content);
        }
    }

    /// Decides which votes of the replica count. Returns the previously counted votes if they were replaced.
    pub fn update_counted_votes(
        &mut self,
        electorate: u64,
        free_space: &mut FreeSpace,
        now: Moment,
    ) -> Option<Vec<Arc<[EndpointVote]>>> {
        let is_consistent = self.is_consistent(electorate);
        self.mismatch_since = if is_consistent { None } else { self.mismatch_since.or(Some(now)) };
        let mut ignored = self.ignore_reason(electorate, now);
        match ignored {
            None => ignored = free_space.take(self.size),
            // The votes were dropped because of their size.
            Some(IgnoreReason::Mismatch) if self.is_oversized => ignored = Some(IgnoreReason::Oversized),
            Some(_) => {}
        }
        self.is_oversized = ignored == Some(IgnoreReason::Oversized);
        let had_up_votes_only = self.up_votes_until.is_some();
        let is_lost = self.ignored.is_none()
            && matches!(ignored, Some(IgnoreReason::Stale | IgnoreReason::Mismatch | IgnoreReason::Oversized));
        let up_votes_until = if is_lost { Some(now + UP_VOTE_RETENTION) } else { self.up_votes_until };
        let is_gone = self.is_empty();
        self.up_votes_until = up_votes_until.filter(|until| ignored.is_some() && now < *until && !is_gone);
        let has_up_votes_only = self.up_votes_until.is_some();
        self.ignored = ignored;
        let next: Vec<Arc<[EndpointVote]>> = match (ignored, is_consistent) {
            (Some(_), _) if has_up_votes_only && had_up_votes_only => return None,
            (Some(_), _) if has_up_votes_only => {
                let up = |votes: &Arc<[EndpointVote]>| votes.iter().filter(|vote| vote.up).cloned().collect();
                self.counted_votes.iter().map(up).collect()
            }
            (Some(_), _) => Vec::new(),
            (None, true) => self.named_shards().map(|content| content.votes.clone()).collect(),
            // The previous votes stay valid for MISMATCH_TIMEOUT.
            (None, false) => return None,
        };
        Some(std::mem::replace(&mut self.counted_votes, next))
    }

    /// Returns the next time at which a timeout changes the counted votes, unless a heartbeat or report arrives.
    pub fn next_deadline(&self) -> Option<Moment> {
        match self.ignored {
            None => {
                let stale = self.last_live_heartbeat.map(|at| at + HEARTBEAT_TIMEOUT);
                let mismatch = self.mismatch_since.map(|at| at + MISMATCH_TIMEOUT);
                stale.into_iter().chain(mismatch).min()
            }
            // A surplus replica starts to count when another one is lost, which has its own deadline.
            Some(_) => self.up_votes_until,
        }
    }

    /// Reports whether the heartbeat has changed within [`HEARTBEAT_TIMEOUT`].
    pub fn is_live(&self, now: Moment) -> bool {
        let timeout = if defect!(StaleVoteCounted) { 2 * HEARTBEAT_TIMEOUT } else { HEARTBEAT_TIMEOUT };
        self.last_live_heartbeat.is_some_and(|last| now - last < timeout)
    }

    /// Reports whether `incarnation`, which identifies one run of the replica, was recently replaced by a restart.
    fn is_replaced(&self, incarnation: u64, now: Moment) -> bool {
        let is_recent = |at: Moment| now - at < REPLACED_INCARNATION_TIMEOUT;
        self.replaced.iter().any(|(replaced, at)| *replaced == incarnation && is_recent(*at))
    }

    pub fn set_shard(&mut self, shard: usize, content: Option<ReportContent>) {
        let size = |content: &Option<ReportContent>| content.as_ref().map_or(0, ReportContent::size);
        let before = std::mem::replace(&mut self.shards[shard], content);
        self.size = self.size + size(&self.shards[shard]) - size(&before);
    }

    /// Reports whether the heartbeat lists a part (shard) of the report that is not stored.
    pub fn lacks_shards(&self) -> bool {
        let named = self.heartbeat.as_ref().map_or(0, |heartbeat| heartbeat.generations.len());
        self.shards.iter().take(named).flatten().count() < named
    }

    /// Reports whether neither a heartbeat nor a part of a report is stored for the replica.
    pub fn is_empty(&self) -> bool {
        self.heartbeat.is_none() && self.shards.iter().all(Option::is_none)
    }

    /// Returns the replica's ConfigMaps (shards) with votes that its heartbeat Lease lists. An earlier run of the replica
    /// may have left more.
    fn named_shards(&self) -> impl Iterator<Item = &ReportContent> {
        let shards = self.heartbeat.as_ref().map_or(0, |heartbeat| heartbeat.generations.len());
        self.shards.iter().take(shards).flatten()
    }

    /// Reports whether the stored votes are exactly the versions that the replica's heartbeat announces. They must also
    /// have been written for the same set of voters as this instance uses; `electorate` is the hash of that set.
    fn is_consistent(&self, electorate: u64) -> bool {
        let Some(heartbeat) = &self.heartbeat else { return false };
        let is_current = |(n, generation): (usize, &u64)| {
            let content = self.shards.get(n).and_then(Option::as_ref);
            content.is_some_and(|content| {
                content.incarnation == heartbeat.incarnation
                    && content.generation == *generation
                    && content.electorate == electorate
            })
        };
        !heartbeat.generations.is_empty() && heartbeat.generations.iter().enumerate().all(is_current)
    }

    /// Returns why this replica's votes must be ignored, if so. `electorate` is the hash of the configured voters.
    fn ignore_reason(&self, electorate: u64, now: Moment) -> Option<IgnoreReason> {
        let incarnation = self.heartbeat.as_ref().map(|heartbeat| heartbeat.incarnation);
        let has_other_voters =
            |content: &ReportContent| incarnation == Some(content.incarnation) && content.electorate != electorate;
        if self.last_live_heartbeat.is_none() {
            Some(IgnoreReason::New)
        } else if !self.is_live(now) {
            Some(IgnoreReason::Stale)
        } else if self.shards.iter().flatten().any(has_other_voters) {
            Some(IgnoreReason::OtherElectorate)
        } else {
            let is_usable = match self.mismatch_since {
                None => true,
                // Only a replica that already counts has previous votes.
                Some(since) => self.ignored.is_none() && now - since < MISMATCH_TIMEOUT,
            };
            (!is_usable).then_some(IgnoreReason::Mismatch)
        }
    }
}

/// Reports whether a newly seen replica can be added to `replicas`, whose size is limited. `has_heartbeat` is true if the
/// new replica's heartbeat Lease was read, and false if only its votes were.
///
/// If `replicas` is full and `has_heartbeat` is true, a replica that has stopped running is removed to make room.
pub fn make_room(replicas: &mut BTreeMap<Arc<str>, ReplicaState>, has_heartbeat: bool, now: Moment) -> bool {
    if !has_heartbeat {
        let silent = replicas.values().filter(|replica| replica.heartbeat.is_none()).count();
        return silent < MAX_SILENT_REPLICAS && replicas.len() < MAX_KNOWN_REPLICAS;
    }
    if replicas.len() < MAX_KNOWN_REPLICAS {
        return true;
    }
    let is_recent = |replica: &ReplicaState| replica.last_heartbeat.is_some_and(|at| now - at < HEARTBEAT_TIMEOUT);
    // The Up votes of a lost replica still count for a while.
    let has_votes = |replica: &ReplicaState| replica.ignored.is_none() || replica.up_votes_until.is_some();
    let old = replicas.iter().find(|(_, replica)| !is_recent(replica) && !has_votes(replica));
    let old = old.map(|(name, _)| name.clone());
    old.is_some_and(|old| replicas.remove(&old).is_some())
}

/// Drops stored votes of ignored replicas until the votes of all ignored replicas need at most `limit` bytes.
pub fn limit_waiting_reports(replicas: &mut BTreeMap<Arc<str>, ReplicaState>, limit: usize) {
    let mut free = limit;
    for replica in replicas.values_mut().filter(|replica| replica.ignored.is_some()) {
        match free.checked_sub(replica.size) {
            Some(left) => free = left,
            None => (replica.shards, replica.size) = (Vec::new(), 0),
        }
    }
}

/// Reports whether a sequence number or generation is older than the known one.
fn is_outdated(new: u64, old: u64) -> bool {
    new < old && !defect!(OutdatedReportAccepted)
}
