//! Counts the votes of all clusters on external endpoints.
//!
//! A voter is a cluster, and its replicas share one vote. The cluster is identified by the API server that a
//! report was read from, never by the report's content. No cluster can therefore vote for another one.
//!
//! A replica's report counts while its heartbeat changes, according to the local clock, and while the report
//! has the generations that the heartbeat names.

mod replica;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

pub use replica::{HEARTBEAT_TIMEOUT, IgnoreReason, MAX_KNOWN_REPLICAS};
use replica::{ReplicaState, limit_waiting_reports, make_room};

use super::report_limits::FreeSpace;
use super::{Quorum, ReportLimits, Vote, VoteTally};
use crate::model::votes::{EndpointVote, Heartbeat, ProbedEndpoint, VoteReport};
use crate::model::{Label, Moment};

/// Time after a cluster's last heartbeat (written every 5 s) at which the cluster may be gone. An address that fails for
/// other clusters then moves to the end of answers, even if this cluster last voted Up. The cluster still counts in the
/// majority vote that removes an address.
const OVERDUE_AFTER: Duration = Duration::from_secs(7);
/// Minimum time between two requests to read the missing vote report of one replica again.
const REQUEST_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between two requests to list the vote reports of one cluster again.
const CLUSTER_REQUEST_INTERVAL: Duration = Duration::from_secs(5);

/// Tally of health votes. Clusters probe external endpoints and report them as Up or Down; this stores and counts the
/// reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoteCounter {
    quorum: Quorum,
    /// Hash of the configured voters. Reports with another hash are ignored.
    electorate: u64,
    limits: ReportLimits,
    /// Voters in the order of their names, which is the same in all instances.
    voters: Vec<VotingCluster>,
    /// Counted votes on each endpoint, one entry per voter.
    votes: HashMap<ProbedEndpoint, Box<[ReplicaVotes]>>,
}

/// Cluster that votes, and its replicas by name.
#[derive(Debug, Clone, PartialEq, Eq)]
struct VotingCluster {
    cluster: Label,
    replicas: BTreeMap<Arc<str>, ReplicaState>,
    /// Time at which the next heartbeat is overdue. `None`: it is overdue already, or there was none.
    overdue_at: Option<Moment>,
    /// Time at which this process last asked to list the cluster's vote reports again, because one was missing.
    requested_at: Option<Moment>,
}

/// Numbers of a cluster's Signpost replicas that vote Up and Down on the health of one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct ReplicaVotes {
    up: u8,
    down: u8,
}

impl ReplicaVotes {
    /// Returns the vote of the cluster. Down needs more than half of the replicas that do not abstain.
    fn vote(self) -> Vote {
        match self {
            ReplicaVotes { up, down } if down > up => Vote::Down,
            ReplicaVotes { up: 0, .. } => Vote::Abstain,
            ReplicaVotes { .. } => Vote::Up,
        }
    }

    fn count_mut(&mut self, up: bool) -> &mut u8 {
        if up { &mut self.up } else { &mut self.down }
    }
}

/// Endpoints to evaluate again after a change of the votes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VoteChanges {
    pub endpoints: BTreeSet<ProbedEndpoint>,
    /// True if a voter was gained or lost, or its heartbeat became overdue or arrived late. This affects all endpoints.
    pub all: bool,
    /// True if the heartbeat or vote report was ignored, because its cluster is not a voter or has too many replicas.
    pub rejected: bool,
}

/// Status of one voter as shown to operators and in metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterStatus {
    pub cluster: Label,
    /// Number of the cluster's Signpost replicas whose votes are counted.
    pub counted: usize,
    /// Time at which a heartbeat Lease of one of the cluster's Signpost replicas was last seen to change.
    pub last_heartbeat: Option<Moment>,
    /// Number of ignored replicas by reason, in the order of [`IgnoreReason::ALL`].
    pub ignored: [usize; IgnoreReason::ALL.len()],
}

/// Returns a hash of the voters that does not depend on their order (FNV-1a, 64 bits). It detects instances
/// with different configurations and does not protect against forgery.
pub fn electorate_hash(voters: &[Label]) -> u64 {
    let mut names: Vec<&Label> = voters.iter().collect();
    names.sort();
    let octets = names.iter().flat_map(|name| name.as_bytes().iter().chain(b"\n"));
    octets.fold(0xcbf2_9ce4_8422_2325, |hash, octet| (hash ^ u64::from(*octet)).wrapping_mul(0x100_0000_01b3))
}

impl VoteCounter {
    pub fn new(voters: &[Label], allow_single_voter: bool) -> VoteCounter {
        let mut names = voters.to_vec();
        names.sort();
        VoteCounter {
            quorum: Quorum::new(names.len(), allow_single_voter),
            electorate: electorate_hash(&names),
            limits: ReportLimits::DEFAULT,
            voters: names
                .into_iter()
                .map(|cluster| VotingCluster {
                    cluster,
                    replicas: BTreeMap::new(),
                    overdue_at: None,
                    requested_at: None,
                })
                .collect(),
            votes: HashMap::new(),
        }
    }

    /// Replaces the limits for the reports of each cluster.
    #[cfg(test)]
    pub fn with_limits(self, limits: ReportLimits) -> VoteCounter {
        VoteCounter { limits, ..self }
    }

    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// Returns the hash of the names of the voting clusters. Vote reports only count if they carry this hash.
    pub fn electorate(&self) -> u64 {
        self.electorate
    }

    /// Applies another list of voters. The reports of voters in both lists stay stored.
    pub fn reconfigured(mut self, voters: &[Label], allow_single_voter: bool, now: Moment) -> VoteCounter {
        let mut counter = VoteCounter { limits: self.limits, ..VoteCounter::new(voters, allow_single_voter) };
        for voter in &mut counter.voters {
            if let Some(old) = self.voters.iter_mut().find(|old| old.cluster == voter.cluster) {
                voter.replicas = std::mem::take(&mut old.replicas);
                // The new counter has no votes yet. A replica whose heartbeat and report do not match must
                // therefore not keep counting.
                voter.replicas.values_mut().for_each(|replica| {
                    replica.counted_votes.clear();
                    replica.ignored = Some(IgnoreReason::New);
                });
            }
        }
        for voter in 0..counter.voters.len() {
            counter.update_counted_replicas(voter, now, &mut VoteChanges::default());
        }
        counter
    }

    /// Applies a heartbeat that was read from the API server of `cluster`.
    pub fn apply_heartbeat(&mut self, cluster: &Label, heartbeat: Heartbeat, now: Moment) -> VoteChanges {
        self.update_replica(cluster, &heartbeat.replica, true, now, |replica| {
            replica.apply_heartbeat(heartbeat.content, now)
        })
    }

    /// Applies one shard (ConfigMap) of a replica's report of health votes, read from the API server of `cluster`.
    pub fn apply_report(&mut self, cluster: &Label, report: VoteReport, now: Moment) -> VoteChanges {
        let VoteReport { replica, shard, content } = report;
        let shard = usize::from(shard);
        if shard >= VoteReport::MAX_SHARDS {
            return VoteChanges { rejected: true, ..VoteChanges::default() };
        }
        self.update_replica(cluster, &replica, false, now, |replica| replica.apply_shard(shard, content, now))
    }

    /// Removes a heartbeat that was deleted from the API server.
    pub fn remove_heartbeat(&mut self, cluster: &Label, replica: &str, now: Moment) -> VoteChanges {
        self.update_known_replica(cluster, replica, now, |replica| {
            (replica.heartbeat, replica.last_live_heartbeat) = (None, None)
        })
    }

    /// Removes one shard of a replica's report of health votes, after its ConfigMap was deleted from the API server.
    pub fn remove_report(&mut self, cluster: &Label, replica: &str, shard: u8, now: Moment) -> VoteChanges {
        self.update_known_replica(cluster, replica, now, |replica| {
            if usize::from(shard) < replica.shards.len() {
                replica.set_shard(shard.into(), None);
            }
        })
    }

    /// Returns for each known replica of a cluster its name, whether it has a heartbeat, and the numbers of its report
    /// shards. The caller compares them with a new list to find deleted objects.
    pub fn known_objects(&self, cluster: &Label) -> impl Iterator<Item = (&Arc<str>, bool, Vec<u8>)> {
        self.voter(cluster).into_iter().flat_map(|voter| &voter.replicas).map(|(name, replica)| {
            let shards = (0..).zip(&replica.shards).filter(|(_, content)| content.is_some()).map(|(n, _)| n);
            (name, replica.heartbeat.is_some(), shards.collect())
        })
    }

    /// Returns the names of a cluster's Signpost replicas with a live heartbeat. Only their vote reports are needed.
    pub fn running_replicas(&self, cluster: &Label, now: Moment) -> BTreeSet<Arc<str>> {
        let replicas = self.voter(cluster).into_iter().flat_map(|voter| &voter.replicas);
        replicas.filter(|(_, replica)| replica.is_live(now)).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the clusters whose vote reports must be read again from the API server, and records the time of this
    /// request. Large reports of replicas that seem stopped are discarded. They are needed again if the replica turns out
    /// to run.
    pub fn take_report_requests(&mut self, now: Moment) -> Vec<Label> {
        let is_due = |last: Option<Moment>, interval| last.is_none_or(|at| now - at >= interval);
        let mut clusters = Vec::new();
        for voter in self.voters.iter_mut().filter(|voter| is_due(voter.requested_at, CLUSTER_REQUEST_INTERVAL)) {
            let mut is_requested = false;
            for replica in voter.replicas.values_mut() {
                if replica.is_live(now) && replica.lacks_shards() && is_due(replica.requested_at, REQUEST_INTERVAL) {
                    (replica.requested_at, is_requested) = (Some(now), !defect!(JunkDisplacesReports));
                }
            }
            if is_requested {
                voter.requested_at = Some(now);
                clusters.push(voter.cluster.clone());
            }
        }
        clusters
    }

    /// Returns the size of all stored votes of a cluster, in bytes.
    pub fn report_size(&self, cluster: &Label) -> usize {
        self.voter(cluster).map_or(0, |voter| voter.replicas.values().map(|replica| replica.size).sum())
    }

    /// Recounts the votes of clusters in which a timeout, such as that of a heartbeat, has expired by `now`.
    pub fn tick(&mut self, now: Moment) -> VoteChanges {
        let mut changes = VoteChanges::default();
        for voter in 0..self.voters.len() {
            if self.voters[voter].next_deadline().is_some_and(|at| at <= now) {
                self.update_counted_replicas(voter, now, &mut changes);
            }
        }
        changes
    }

    /// Returns the time of the next call to [`tick`](VoteCounter::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        self.voters.iter().filter_map(VotingCluster::next_deadline).min()
    }

    /// Returns the counted votes on an endpoint.
    pub fn tally(&self, endpoint: &ProbedEndpoint) -> VoteTally {
        let counted = self.voters.iter().filter(|voter| voter.is_counted()).count();
        let mut tally = VoteTally { counted, ..VoteTally::default() };
        for (voter, count) in self.voters.iter().zip(self.votes.get(endpoint).into_iter().flatten()) {
            match count.vote() {
                _ if !voter.is_counted() => tally.down += usize::from(defect!(RemovalByApiLoss)),
                Vote::Down if defect!(VotePerReplica) => tally.down += usize::from(count.down),
                Vote::Down => tally.down += 1,
                Vote::Up => tally.up += 1,
                Vote::Abstain => {}
            }
        }
        tally
    }

    /// Summarizes the votes on an endpoint of all clusters except `own`. Returns the number of Down votes, and a flag. The
    /// flag is true if a cluster votes Up and its last heartbeat is younger than [`OVERDUE_AFTER`].
    pub fn votes_of_others(&self, endpoint: &ProbedEndpoint, own: Option<&Label>) -> (usize, bool) {
        let all = self.voters.iter().zip(self.votes.get(endpoint).into_iter().flatten());
        let others = all.filter(|(voter, _)| Some(&voter.cluster) != own && voter.is_counted());
        others.fold((0, false), |(down, is_reached), (voter, count)| match count.vote() {
            Vote::Down => (down + 1, is_reached),
            Vote::Up => (down, is_reached || voter.overdue_at.is_some() || defect!(OverdueVotesProtect)),
            Vote::Abstain => (down, is_reached),
        })
    }

    /// Returns each voter with its vote on an endpoint and the time of its last heartbeat.
    pub fn votes(&self, endpoint: &ProbedEndpoint) -> impl Iterator<Item = (&Label, Vote, Option<Moment>)> {
        let counts = self.votes.get(endpoint);
        self.voters.iter().enumerate().map(move |(n, voter)| {
            let vote = counts.filter(|_| voter.is_counted()).map_or(Vote::Abstain, |counts| counts[n].vote());
            (&voter.cluster, vote, voter.last_heartbeat())
        })
    }

    pub fn voters(&self) -> impl Iterator<Item = VoterStatus> {
        self.voters.iter().map(|voter| {
            let mut ignored = [0; IgnoreReason::ALL.len()];
            let all = voter.replicas.values();
            all.clone().filter_map(|replica| replica.ignored).for_each(|reason| ignored[reason as usize] += 1);
            let counted = all.filter(|replica| replica.ignored.is_none()).count();
            VoterStatus { cluster: voter.cluster.clone(), counted, last_heartbeat: voter.last_heartbeat(), ignored }
        })
    }

    /// Returns `Ok` if the health votes of this Signpost replica are counted, and otherwise why they are ignored.
    pub fn check_replica(&self, cluster: &Label, replica: &str) -> Result<(), IgnoreReason> {
        let ignored = self
            .voter(cluster)
            .and_then(|voter| voter.replicas.get(replica))
            .map_or(Some(IgnoreReason::New), |replica| replica.ignored);
        ignored.map_or(Ok(()), Err)
    }

    fn voter(&self, cluster: &Label) -> Option<&VotingCluster> {
        self.position(cluster).map(|at| &self.voters[at])
    }

    fn position(&self, cluster: &Label) -> Option<usize> {
        self.voters.iter().position(|voter| voter.cluster == *cluster)
    }

    /// Applies `change` to the stored state of the replica `name`, which is added if it is new, and recounts the votes.
    fn update_replica(
        &mut self,
        cluster: &Label,
        name: &Arc<str>,
        has_heartbeat: bool,
        now: Moment,
        change: impl FnOnce(&mut ReplicaState),
    ) -> VoteChanges {
        let rejected = || VoteChanges { rejected: true, ..VoteChanges::default() };
        let Some(mut voter) = self.position(cluster) else { return rejected() };
        if defect!(VoteForAnotherCluster) && name.starts_with("forged") {
            voter = 0;
        }
        let mut changes = VoteChanges::default();
        let replicas = &mut self.voters[voter].replicas;
        if !replicas.contains_key(name) && !make_room(replicas, has_heartbeat, now) {
            return rejected();
        }
        match replicas.entry(name.clone()) {
            Entry::Occupied(mut known) => change(known.get_mut()),
            Entry::Vacant(new) => change(new.insert(ReplicaState::new())),
        }
        self.update_counted_replicas(voter, now, &mut changes);
        changes
    }

    /// Changes the stored state of a known replica. A replica with neither heartbeat nor report is then forgotten.
    fn update_known_replica(
        &mut self,
        cluster: &Label,
        name: &str,
        now: Moment,
        change: impl FnOnce(&mut ReplicaState),
    ) -> VoteChanges {
        let mut changes = VoteChanges::default();
        let Some(voter) = self.position(cluster) else { return changes };
        let Some(replica) = self.voters[voter].replicas.get_mut(name) else { return changes };
        change(replica);
        self.update_counted_replicas(voter, now, &mut changes);
        changes
    }

    /// Recounts the health votes of the cluster at index `voter`, after deciding which of its Signpost replicas count.
    fn update_counted_replicas(&mut self, voter: usize, now: Moment, changes: &mut VoteChanges) {
        let VoteCounter { electorate, limits, voters, votes, .. } = self;
        let size = voters.len();
        let was_counted = voters[voter].is_counted();
        let mut free_space = FreeSpace::new(*limits);
        for replica in voters[voter].replicas.values_mut() {
            let Some(before) = replica.update_counted_votes(*electorate, &mut free_space, now) else { continue };
            let none: Arc<[EndpointVote]> = Arc::default();
            for shard in 0..before.len().max(replica.counted_votes.len()) {
                let old = before.get(shard).unwrap_or(&none);
                let new = replica.counted_votes.get(shard).unwrap_or(&none);
                if Arc::ptr_eq(old, new) {
                    continue;
                }
                // An endpoint in two shards counts twice. That only affects the vote of the cluster that wrote it.
                diff_votes(old, new, |vote, is_new| {
                    let counts = match votes.get_mut(&vote.endpoint) {
                        Some(counts) => counts,
                        None => votes
                            .entry(vote.endpoint.clone())
                            .or_insert_with(|| vec![ReplicaVotes::default(); size].into_boxed_slice()),
                    };
                    let count = counts[voter].count_mut(vote.up);
                    *count = if is_new { count.saturating_add(1) } else { count.saturating_sub(1) };
                    changes.endpoints.insert(vote.endpoint.clone());
                });
            }
        }
        limit_waiting_reports(&mut voters[voter].replicas, limits.waiting);
        voters[voter].replicas.retain(|_, replica| !replica.is_empty());
        for endpoint in &changes.endpoints {
            if votes.get(endpoint).is_some_and(|counts| counts.iter().all(|count| *count == ReplicaVotes::default())) {
                votes.remove(endpoint);
            }
        }
        if votes.len() < votes.capacity() / 8 {
            votes.shrink_to(2 * votes.len());
        }
        let voter = &mut voters[voter];
        let overdue_at = voter.last_heartbeat().map(|at| at + OVERDUE_AFTER).filter(|at| now < *at);
        let was_overdue = std::mem::replace(&mut voter.overdue_at, overdue_at).is_none();
        changes.all |= was_counted != voter.is_counted() || was_counted && was_overdue != overdue_at.is_none();
    }
}

/// Calls `each` with every vote that only one of two sorted lists contains. The flag is true for votes in `new`.
fn diff_votes(old: &[EndpointVote], new: &[EndpointVote], mut each: impl FnMut(&EndpointVote, bool)) {
    let (mut old, mut new) = (old.iter().peekable(), new.iter().peekable());
    loop {
        match (old.peek(), new.peek()) {
            (Some(o), Some(n)) if o == n => {
                old.next();
                new.next();
            }
            (Some(o), Some(n)) if o < n => {
                each(o, false);
                old.next();
            }
            (_, Some(n)) => {
                each(n, true);
                new.next();
            }
            (Some(o), None) => {
                each(o, false);
                old.next();
            }
            (None, None) => return,
        }
    }
}

impl VotingCluster {
    /// Reports whether the votes of at least one of the cluster's replicas are counted.
    fn is_counted(&self) -> bool {
        self.replicas.values().any(|replica| replica.ignored.is_none())
    }

    /// Returns the time of the latest heartbeat that proved one of the cluster's replicas to be running.
    fn last_heartbeat(&self) -> Option<Moment> {
        self.replicas.values().filter_map(|replica| replica.last_live_heartbeat).max()
    }

    fn next_deadline(&self) -> Option<Moment> {
        self.replicas.values().filter_map(ReplicaState::next_deadline).chain(self.overdue_at).min()
    }
}
