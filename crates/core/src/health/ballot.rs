//! Ballots: the summary of this instance's votes, and the count of the ballots from all clusters.
//!
//! A ballot counts for the cluster from which it was read, so no cluster can vote for another one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::defects::defect;
use crate::model::health::{Ballot, BallotPart, ListedWait, PartKey, ProbedAddress, Vote};
use crate::model::{Label, Moment};

/// Time between two ballots of an instance while its votes stay the same.
pub const BALLOT_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum time between two ballots of an instance.
pub const MIN_BALLOT_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which a received ballot counts. It covers two failed writes.
pub const BALLOT_LIFETIME: Duration = Duration::from_secs(7);
/// Time for which the configurations of two instances may differ without being a problem. A rollout needs that long.
const CONFIG_ROLLOUT_TIME: Duration = Duration::from_secs(600);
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
    for (address, vote) in votes {
        let by_vote = groups.entry(address.part_key()).or_default();
        by_vote[vote as usize].push(address);
    }

    let mut sized: Vec<_> = groups.iter().filter_map(|(key, by_vote)| summarize_part(*key, by_vote)).collect();
    sized.sort_by_key(|(_, size)| *size);
    let mut parts = Vec::new();
    let mut total = 0;
    for (part, size) in sized {
        total += size;
        if total > Ballot::MAX_SIZE {
            break;
        }
        parts.push(part);
    }

    parts.sort_by(|a, b| a.key().cmp(&b.key()));
    let omitted = groups.len() - parts.len();
    (parts.into(), omitted)
}

/// Returns a part with its size in bytes, or `None` if it exceeds a whole ballot.
fn summarize_part(key: PartKey<'_>, by_vote: &[Vec<&ProbedAddress>; 3]) -> Option<(BallotPart, usize)> {
    let (cluster, family, shared) = key;
    // The most frequent vote becomes that of the part, and the others are listed as exceptions.
    let has_many_down_votes = by_vote[Vote::Down as usize].len() > MAX_LISTED_DOWN_VOTES;
    let candidates = Vote::ALL.into_iter().filter(|vote| *vote != Vote::Down || has_many_down_votes);
    let vote = candidates.max_by_key(|vote| by_vote[*vote as usize].len())?;

    let mut exceptions = BTreeMap::new();
    let mut size = PART_OVERHEAD + cluster.as_str().len();
    for exception in Vote::ALL.into_iter().filter(|exception| *exception != vote) {
        for text in by_vote[exception as usize].iter().map(ToString::to_string) {
            size += text.len() + EXCEPTION_OVERHEAD;
            if size > Ballot::MAX_SIZE {
                return None;
            }
            exceptions.insert(text, exception);
        }
    }
    Some((BallotPart { cluster: cluster.clone(), family, shared, vote, exceptions }, size))
}

fn find_part<'a>(parts: &'a [BallotPart], key: PartKey<'_>) -> Option<&'a BallotPart> {
    parts.binary_search_by(|part| part.key().cmp(&key)).ok().map(|index| &parts[index])
}

/// Ballots that count now.
#[derive(Debug, Default)]
pub struct BallotBox {
    /// Ballots by voting cluster and instance.
    voters: BTreeMap<Label, BTreeMap<Arc<str>, ReceivedBallot>>,
    /// Hash of this instance's configuration.
    own_config: u32,
    /// Voting clusters that have a ballot with another hash, each with the time since which it has had one.
    config_differs_since: BTreeMap<Label, Moment>,
    /// Number of ballots that were ignored because their cluster had [`MAX_BALLOTS`] others.
    pub ignored: u64,
}

#[derive(Debug)]
struct ReceivedBallot {
    parts: Arc<[BallotPart]>,
    lost: Arc<[SocketAddr]>,
    waits: Option<Arc<[ListedWait]>>,
    directives: Option<BTreeMap<Label, u32>>,
    clock: Option<Timestamp>,
    config: Option<u32>,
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
    /// Time since which the configuration of one of its instances differs from that of this instance.
    pub config_differs_since: Option<Moment>,
}

impl VoterStatus {
    /// Reports whether the configuration has differed for longer than a rollout takes.
    pub fn has_lasting_config_difference(&self, now: Moment) -> bool {
        self.config_differs_since.is_some_and(|since| now - since >= CONFIG_ROLLOUT_TIME)
    }
}

/// Directives that one instance has applied, according to its ballot.
#[derive(Debug, Clone, Copy)]
pub struct AppliedDirectives<'a> {
    pub voter: &'a Label,
    pub instance: &'a str,
    /// Time of day by which the instance starts and ends them. It is behind by the time that the ballot needed to arrive.
    pub clock: Option<Timestamp>,
    digests: Option<&'a BTreeMap<Label, u32>>,
}

impl AppliedDirectives<'_> {
    /// Reports whether the directives of `cluster` have this `digest`.
    pub fn has_digest(&self, cluster: &Label, digest: Option<u32>) -> bool {
        self.digests.is_some_and(|digests| digests.get(cluster).copied() == digest)
    }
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
        for part in old {
            self.add_part(part, find_part(new, part.key()));
        }
        for part in new {
            self.add_part(part, find_part(old, part.key()));
        }
    }

    /// Adds the addresses on which `part` differs from its `counterpart` in the other version of a ballot.
    fn add_part(&mut self, part: &BallotPart, counterpart: Option<&BallotPart>) {
        let Some(counterpart) = counterpart.filter(|counterpart| counterpart.vote == part.vote) else {
            self.parts.insert((part.cluster.clone(), part.shared));
            return;
        };
        for (text, vote) in &part.exceptions {
            if counterpart.exceptions.get(text) != Some(vote)
                && let Some(address) = ProbedAddress::parse(part.cluster.clone(), text)
            {
                self.addresses.insert(address);
            }
        }
    }
}

impl BallotBox {
    /// Sets the voting clusters. Those that remain keep their ballots.
    pub fn set_voters(&mut self, clusters: Vec<Label>) {
        let mut old = std::mem::take(&mut self.voters);
        for cluster in clusters {
            let ballots = old.remove(&cluster).unwrap_or_default();
            self.voters.insert(cluster, ballots);
        }
    }

    /// Sets the hash with which the next ballots are compared.
    pub fn set_own_config(&mut self, digest: u32) {
        self.own_config = digest;
    }

    /// Records whether a ballot of `cluster` has another configuration than this instance.
    fn compare_configs(&mut self, cluster: &Label, now: Moment) {
        let mut digests = self.voters[cluster].values().filter_map(|ballot| ballot.config);
        if digests.any(|digest| digest != self.own_config) {
            self.config_differs_since.entry(cluster.clone()).or_insert(now);
        } else {
            self.config_differs_since.remove(cluster);
        }
    }

    /// Counts a ballot that an instance has just written in `cluster`, instead of its previous one.
    pub fn insert(&mut self, cluster: &Label, ballot: Ballot, now: Moment) -> ChangedVotes {
        let mut changed = ChangedVotes::default();
        let Some(ballots) = self.voters.get_mut(cluster) else { return changed };
        if ballots.len() >= MAX_BALLOTS && !ballots.contains_key(&ballot.instance) {
            self.ignored += 1;
            return changed;
        }

        let received = ReceivedBallot {
            parts: ballot.parts.clone(),
            lost: ballot.lost,
            waits: ballot.waits,
            directives: ballot.directives,
            clock: ballot.clock,
            config: ballot.config,
            at: now,
        };
        let previous = ballots.insert(ballot.instance, received);
        let previous_parts = previous.map(|previous| previous.parts).unwrap_or_default();
        if previous_parts != ballot.parts {
            changed.add_differences(&previous_parts, &ballot.parts);
        }
        self.compare_configs(cluster, now);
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
        // A cluster with other ballots is compared again when the next one arrives.
        self.config_differs_since.retain(|cluster, _| self.voters.get(cluster).is_some_and(|left| !left.is_empty()));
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
            let mut counts = [0; Vote::ALL.len()];
            let mut own_instance = None;
            if let Some((own_cluster, instance, vote)) = own
                && own_cluster == cluster
            {
                counts[vote as usize] += 1;
                own_instance = Some(instance);
            }
            for (instance, ballot) in ballots {
                if own_instance != Some(&**instance) {
                    counts[ballot.vote_on(address, &text) as usize] += 1;
                }
            }
            majority(counts[Vote::Up as usize], counts[Vote::Down as usize])
        })
    }

    /// Returns the vote of another cluster than the own one.
    pub fn vote_of(&self, voter: &Label, address: &ProbedAddress) -> Vote {
        let text = address.to_string();
        let mut counts = [0; Vote::ALL.len()];
        for ballot in self.ballots_of(voter) {
            counts[ballot.vote_on(address, &text) as usize] += 1;
        }
        majority(counts[Vote::Up as usize], counts[Vote::Down as usize])
    }

    /// Returns the addresses in the field [`Ballot::lost`] of all ballots of `voter`.
    pub fn listed_as_lost(&self, voter: &Label) -> impl Iterator<Item = SocketAddr> {
        self.ballots_of(voter).flat_map(|ballot| ballot.lost.iter().copied())
    }

    /// Returns the arrival of the newest ballot of `voter`, or `None` if none counts.
    pub fn last_arrival(&self, voter: &Label) -> Option<Moment> {
        self.ballots_of(voter).map(|ballot| ballot.at).max()
    }

    fn ballots_of(&self, voter: &Label) -> impl Iterator<Item = &ReceivedBallot> {
        self.voters.get(voter).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the voting clusters in the order of their names.
    pub fn voters(&self) -> impl ExactSizeIterator<Item = VoterStatus> {
        self.voters.iter().map(|(cluster, ballots)| VoterStatus {
            cluster: cluster.clone(),
            ballots: ballots.len(),
            last_ballot: ballots.values().map(|ballot| ballot.at).max(),
            config_differs_since: self.config_differs_since.get(cluster).copied(),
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

    /// Returns the directives of each instance whose ballot counts, with its clock at `now`.
    pub fn applied_directives(&self, now: Moment) -> impl Iterator<Item = AppliedDirectives<'_>> {
        self.voters.iter().flat_map(move |(voter, ballots)| {
            ballots.iter().map(move |(instance, ballot)| AppliedDirectives {
                voter,
                instance,
                clock: ballot.clock.map(|clock| clock.checked_add(now - ballot.at).unwrap_or(Timestamp::MAX)),
                digests: ballot.directives.as_ref(),
            })
        })
    }

    pub fn has_ballot(&self, cluster: &Label, instance: &str) -> bool {
        self.voters.get(cluster).is_some_and(|ballots| ballots.contains_key(instance))
    }
}

/// Returns the vote of a cluster from the numbers of its instances that vote up and down.
fn majority(up: usize, down: usize) -> Vote {
    if down > up || (down > 0 && defect!(OneReplicaDecides)) {
        Vote::Down
    } else if up == 0 {
        Vote::Abstain
    } else {
        Vote::Up
    }
}

impl ReceivedBallot {
    /// Returns the vote on `address`, whose text form is `text`.
    fn vote_on(&self, address: &ProbedAddress, text: &str) -> Vote {
        let Some(part) = find_part(&self.parts, address.part_key()) else { return Vote::Abstain };
        part.exceptions.get(text).copied().unwrap_or(part.vote)
    }

    fn expiry(&self) -> Moment {
        self.at + if defect!(StaleBallotCounted) { 3 * BALLOT_LIFETIME } else { BALLOT_LIFETIME }
    }
}
