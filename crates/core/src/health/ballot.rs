//! Ballots: the summary of this instance's votes, and the count of the ballots from all clusters.
//!
//! A ballot counts for the cluster from which it was read, so no cluster can vote for another one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::defects::defect;
use crate::model::health::{Ballot, BallotPart, ListedWait, PartKey, ProbedAddress, Vote};
use crate::model::{Label, Moment};

/// Time between two ballots of an instance while its votes stay the same.
pub const BALLOT_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum time between two ballots of an instance.
pub const MIN_BALLOT_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which a received ballot counts. It covers two failed writes.
pub const BALLOT_LIFETIME: Duration = Duration::from_secs(7);
/// Maximum number of ballots that count for one cluster.
const MAX_BALLOTS: usize = 8;
/// Number of down votes up to which a part lists them as exceptions, even if they are its most frequent vote. A part's
/// vote also covers addresses that its writer does not know yet, such as the replacement of a dead load balancer.
const MAX_LISTED_DOWN_VOTES: usize = 32;
/// Bytes of JSON for a part without its cluster's name and its exceptions, at most.
const PART_OVERHEAD: usize = 80;
/// Bytes of JSON for an exception without its address, at most.
const EXCEPTION_OVERHEAD: usize = 13;

/// Returns the parts of a ballot with these votes, and the number of parts that do not fit into [`Ballot::MAX_SIZE`].
/// The largest parts are omitted, so that one cluster's addresses cannot displace the votes on the others.
pub fn summarize_votes<'a>(votes: impl Iterator<Item = (&'a ProbedAddress, Vote)>) -> (Arc<[BallotPart]>, usize) {
    let mut groups = BTreeMap::<PartKey<'_>, [Vec<&ProbedAddress>; 3]>::new();
    votes.for_each(|(address, vote)| groups.entry(address.part_key()).or_default()[vote as usize].push(address));
    let mut sized: Vec<_> = groups.iter().filter_map(|(key, by_vote)| summarize_part(*key, by_vote)).collect();
    sized.sort_by_key(|(_, size)| *size);
    let mut total = 0;
    sized.retain(|(_, size)| {
        total += size;
        total <= Ballot::MAX_SIZE
    });
    sized.sort_by(|(a, _), (b, _)| a.key().cmp(&b.key()));
    let omitted = groups.len() - sized.len();
    (sized.into_iter().map(|(part, _)| part).collect(), omitted)
}

/// Returns a part with its size in bytes, or `None` if it exceeds a whole ballot.
fn summarize_part(key: PartKey<'_>, by_vote: &[Vec<&ProbedAddress>; 3]) -> Option<(BallotPart, usize)> {
    let (cluster, family, shared) = key;
    let count = |vote: &Vote| by_vote[*vote as usize].len();
    let candidates = Vote::ALL.into_iter().filter(|vote| *vote != Vote::Down || count(vote) > MAX_LISTED_DOWN_VOTES);
    let vote = candidates.max_by_key(count)?;
    let mut exceptions = BTreeMap::new();
    let mut size = PART_OVERHEAD + cluster.as_str().len();
    for other in Vote::ALL.into_iter().filter(|other| *other != vote) {
        for text in by_vote[other as usize].iter().map(ToString::to_string) {
            size += text.len() + EXCEPTION_OVERHEAD;
            if size > Ballot::MAX_SIZE {
                return None;
            }
            exceptions.insert(text, other);
        }
    }
    Some((BallotPart { cluster: cluster.clone(), family, shared, vote, exceptions }, size))
}

fn find_part<'a>(parts: &'a [BallotPart], key: PartKey<'_>) -> Option<&'a BallotPart> {
    parts.binary_search_by(|part| part.key().cmp(&key)).ok().map(|at| &parts[at])
}

/// Ballots that count now.
#[derive(Debug, Default)]
pub struct BallotBox {
    /// Ballots by voting cluster and instance.
    voters: BTreeMap<Label, BTreeMap<Arc<str>, ReceivedBallot>>,
    /// Number of ballots that were ignored because their cluster had [`MAX_BALLOTS`] others.
    pub ignored: u64,
}

#[derive(Debug)]
struct ReceivedBallot {
    parts: Arc<[BallotPart]>,
    waits: Option<Arc<[ListedWait]>>,
    directives: Option<BTreeMap<Label, u32>>,
    at: Moment,
}

/// State of a voting cluster, for reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterStatus {
    pub cluster: Label,
    /// Number of its instances whose ballots count.
    pub ballots: usize,
    /// Arrival of the newest of these ballots.
    pub last_ballot: Option<Moment>,
}

/// Addresses on which a vote may have changed.
#[derive(Debug, Default)]
pub struct ChangedVotes {
    /// Fields `cluster` and `shared` of the parts whose addresses are all affected.
    pub parts: BTreeSet<(Label, bool)>,
    pub addresses: BTreeSet<ProbedAddress>,
}

impl ChangedVotes {
    fn add_differences(&mut self, old: &[BallotPart], new: &[BallotPart]) {
        for (part, others) in old.iter().map(|part| (part, new)).chain(new.iter().map(|part| (part, old))) {
            let Some(other) = find_part(others, part.key()).filter(|other| other.vote == part.vote) else {
                self.parts.insert((part.cluster.clone(), part.shared));
                continue;
            };
            let changed = part.exceptions.iter().filter(|(text, vote)| other.exceptions.get(*text) != Some(*vote));
            self.addresses.extend(changed.filter_map(|(text, _)| ProbedAddress::parse(part.cluster.clone(), text)));
        }
    }
}

impl BallotBox {
    /// Sets the voting clusters. Those that remain keep their ballots.
    pub fn set_voters(&mut self, clusters: Vec<Label>) {
        let mut old = std::mem::take(&mut self.voters);
        self.voters = clusters.into_iter().map(|name| (name.clone(), old.remove(&name).unwrap_or_default())).collect();
    }

    /// Counts a ballot that an instance has just written in `cluster`, instead of its previous one.
    pub fn insert(&mut self, cluster: &Label, ballot: Ballot, now: Moment) -> ChangedVotes {
        let mut changed = ChangedVotes::default();
        let Some(ballots) = self.voters.get_mut(cluster) else { return changed };
        if ballots.len() < MAX_BALLOTS || ballots.contains_key(&ballot.instance) {
            let old = ballots.insert(
                ballot.instance,
                ReceivedBallot {
                    parts: ballot.parts.clone(),
                    waits: ballot.waits,
                    directives: ballot.directives,
                    at: now,
                },
            );
            let old = old.map(|old| old.parts).unwrap_or_default();
            if old != ballot.parts {
                changed.add_differences(&old, &ballot.parts);
            }
        } else {
            self.ignored += 1;
        }
        changed
    }

    /// Removes the ballots whose lifetime has ended.
    pub fn expire(&mut self, now: Moment) -> ChangedVotes {
        let mut changed = ChangedVotes::default();
        for ballots in self.voters.values_mut() {
            for (_, old) in ballots.extract_if(.., |_, ballot| ballot.expiry() <= now) {
                changed.add_differences(&old.parts, &[]);
            }
        }
        changed
    }

    pub fn next_expiry(&self) -> Option<Moment> {
        self.voters.values().flat_map(BTreeMap::values).map(ReceivedBallot::expiry).min()
    }

    /// Returns the vote of each cluster in the order of [`voters`](BallotBox::voters): that of most of its instances with an
    /// opinion. A tie is up. `own` has the cluster, name and current vote of this instance, which replaces its ballot.
    pub fn votes(&self, address: &ProbedAddress, own: Option<(&Label, &str, Vote)>) -> impl Iterator<Item = Vote> {
        let text = address.to_string();
        self.voters.iter().map(move |(cluster, ballots)| {
            let own = own.filter(|(own_cluster, ..)| *own_cluster == cluster);
            let others = ballots.iter().filter(|(name, _)| own.is_none_or(|(_, own_name, _)| ***name != *own_name));
            let parts = others.filter_map(|(_, ballot)| find_part(&ballot.parts, address.part_key()));
            let votes = parts.map(|part| part.exceptions.get(&text).copied().unwrap_or(part.vote));
            let mut counts = [0; Vote::ALL.len()];
            votes.chain(own.map(|(.., vote)| vote)).for_each(|vote| counts[vote as usize] += 1);
            match counts {
                [up, down, _] if down > up || down > 0 && defect!(OneReplicaDecides) => Vote::Down,
                [0, ..] => Vote::Abstain,
                _ => Vote::Up,
            }
        })
    }

    /// Returns the voting clusters in the order of their names.
    pub fn voters(&self) -> impl ExactSizeIterator<Item = VoterStatus> {
        self.voters.iter().map(|(cluster, ballots)| VoterStatus {
            cluster: cluster.clone(),
            ballots: ballots.len(),
            last_ballot: ballots.values().map(|ballot| ballot.at).max(),
        })
    }

    /// Returns the cluster, the waits and the arrival of each ballot with an opinion on waits, except that of `own`.
    pub fn waits<'a>(
        &'a self,
        own: Option<(&'a Label, &'a str)>,
    ) -> impl Iterator<Item = (&'a Label, &'a [ListedWait], Moment)> {
        self.voters.iter().flat_map(move |(cluster, ballots)| {
            let others = ballots.iter().filter(move |(name, _)| own != Some((cluster, name)));
            others.filter_map(move |(_, ballot)| Some((cluster, ballot.waits.as_deref()?, ballot.at)))
        })
    }

    /// Reports whether `voter` has ballots, and all of them confirm this `digest` of the directives of `cluster`.
    pub fn confirms_directives(&self, voter: &Label, cluster: &Label, digest: Option<u32>) -> bool {
        let confirms =
            |ballot: &ReceivedBallot| ballot.directives.as_ref().is_some_and(|all| all.get(cluster).copied() == digest);
        self.voters.get(voter).is_some_and(|ballots| !ballots.is_empty() && ballots.values().all(confirms))
    }

    pub fn has_ballot(&self, cluster: &Label, instance: &str) -> bool {
        self.voters.get(cluster).is_some_and(|ballots| ballots.contains_key(instance))
    }
}

impl ReceivedBallot {
    fn expiry(&self) -> Moment {
        self.at + if defect!(StaleBallotCounted) { 3 * BALLOT_LIFETIME } else { BALLOT_LIFETIME }
    }
}
