//! Votes of this instance, divided into the shards in which they are written to the API server.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::quality::FixedState;

use super::ReportLimits;
use crate::model::Label;
use crate::model::votes::{EndpointVote, ProbedEndpoint, VoteReport};

/// Maximum size of a shard (part of a vote report) in bytes. A larger report is divided into more shards. A
/// written shard is slightly larger than this limit and must stay below 256 KiB.
const MAX_SHARD_BYTES: usize = 192 << 10;
/// Factor that keeps one cluster from filling the whole vote report. The votes on a cluster's endpoints may take at most
/// this many times the space that is still free. With 3, that is at most three quarters of the report.
const MAX_CLUSTER_SHARE: usize = 3;
/// Size of the quotes and the comma around each endpoint in a written report, in bytes.
const ENDPOINT_OVERHEAD: usize = 3;

/// Health votes of this instance, divided into shards (one ConfigMap each), with the write state of each shard.
#[derive(Debug, Clone)]
pub struct OwnReport {
    max_shard_bytes: usize,
    shards: Vec<Shard>,
    /// Memory in bytes that the decoded votes need in an instance that reads this report. Readers ignore a report above
    /// [`ReportLimits::replica`].
    size: usize,
    /// Share of `size` in bytes that the votes on each cluster's endpoints take.
    size_by_cluster: BTreeMap<Label, usize>,
}

#[derive(Debug, Clone, Default)]
struct Shard {
    votes: BTreeMap<ProbedEndpoint, bool>,
    /// Bytes that this shard's endpoints take in the report's JSON.
    bytes: usize,
    /// Generation of the last attempt to write the shard. Each attempt gets a new one, because a failed write
    /// may still have reached the API server.
    attempted_generation: u64,
    /// Version number (generation) of this shard's last successful write; `None` before the first one.
    written_generation: Option<u64>,
    is_dirty: bool,
}

impl Default for OwnReport {
    /// Returns an empty report that is marked as unwritten, because even a report without votes must be published.
    fn default() -> OwnReport {
        OwnReport::with_max_shard_bytes(MAX_SHARD_BYTES)
    }
}

impl OwnReport {
    fn with_max_shard_bytes(max_shard_bytes: usize) -> OwnReport {
        let shards = vec![Shard { is_dirty: true, ..Shard::default() }];
        OwnReport { max_shard_bytes, shards, size: 0, size_by_cluster: BTreeMap::new() }
    }

    /// Sets the vote on an endpoint, or removes it with `None`. Returns false if the report has no space for further
    /// endpoints of this cluster.
    pub fn set_vote(&mut self, endpoint: ProbedEndpoint, up: Option<bool>) -> bool {
        let (size, vote_size) = (written_size(&endpoint), endpoint.vote_size());
        let at = self.shard_of(&endpoint);
        let shard = &mut self.shards[at];
        let is_new = up.is_some() && !shard.votes.contains_key(&endpoint);
        let cluster_size = self.size_by_cluster.entry(endpoint.cluster.clone()).or_default();
        let free = ReportLimits::DEFAULT.replica.saturating_sub(self.size);
        if is_new && (vote_size > free || *cluster_size + vote_size > MAX_CLUSTER_SHARE * free) {
            return false;
        }
        let before = match up {
            Some(up) => shard.votes.insert(endpoint.clone(), up),
            None => shard.votes.remove(&endpoint),
        };
        match (before, up) {
            (None, Some(_)) => {
                shard.bytes += size;
                self.size += vote_size;
                *cluster_size += vote_size;
            }
            (Some(_), None) => {
                shard.bytes -= size;
                self.size -= vote_size;
                *cluster_size -= vote_size;
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        if before == up {
            return true;
        }
        if shard.bytes > self.max_shard_bytes {
            if self.shards.len() >= VoteReport::MAX_SHARDS {
                let shard = &mut self.shards[at];
                shard.votes.remove(&endpoint);
                shard.bytes -= size;
                self.size -= vote_size;
                *cluster_size -= vote_size;
                return false;
            }
            self.add_shards();
            return true;
        }
        shard.is_dirty = true;
        true
    }

    fn shard_of(&self, endpoint: &ProbedEndpoint) -> usize {
        // A fixed hash keeps each endpoint in its shard. Readers do not depend on the distribution.
        (FixedState::default().hash_one(endpoint) % self.shards.len() as u64) as usize
    }

    /// Doubles the number of shards and distributes the votes again.
    fn add_shards(&mut self) {
        let votes: Vec<_> = self.shards.iter_mut().flat_map(|shard| std::mem::take(&mut shard.votes)).collect();
        let count = (2 * self.shards.len()).min(VoteReport::MAX_SHARDS);
        self.shards.resize_with(count, Shard::default);
        for shard in &mut self.shards {
            (shard.bytes, shard.is_dirty) = (0, true);
        }
        for (endpoint, up) in votes {
            let size = written_size(&endpoint);
            let at = self.shard_of(&endpoint);
            self.shards[at].bytes += size;
            self.shards[at].votes.insert(endpoint, up);
        }
    }

    /// Marks all shards as unwritten. Call it when the report in the API server differs from what was written.
    pub fn rewrite_all(&mut self) {
        self.shards.iter_mut().for_each(|shard| shard.is_dirty = true);
    }

    /// Reports whether some shard has to be written.
    pub fn is_dirty(&self) -> bool {
        self.shards.iter().any(|shard| shard.is_dirty)
    }

    /// Returns the report's unwritten shards (parts), each as its index, a new version number and its votes.
    pub fn begin_write(&mut self) -> Vec<(u8, u64, Arc<[EndpointVote]>)> {
        let dirty = (0u8..).zip(&mut self.shards).filter(|(_, shard)| shard.is_dirty);
        dirty
            .map(|(n, shard)| {
                shard.attempted_generation += 1;
                let vote =
                    |(endpoint, up): (&ProbedEndpoint, &bool)| EndpointVote { endpoint: endpoint.clone(), up: *up };
                (n, shard.attempted_generation, shard.votes.iter().map(vote).collect())
            })
            .collect()
    }

    /// Marks a shard as written, with the content that [`begin_write`](OwnReport::begin_write) returned last.
    pub fn finish_write(&mut self, shard: u8) {
        let shard = &mut self.shards[usize::from(shard)];
        (shard.written_generation, shard.is_dirty) = (Some(shard.attempted_generation), false);
    }

    /// Returns the version number (generation) last written for each report shard, up to the first unwritten shard.
    pub fn generations(&self) -> Vec<u64> {
        self.shards.iter().map_while(|shard| shard.written_generation).collect()
    }
}

/// Returns the number of bytes that an endpoint takes in the JSON of a vote report.
fn written_size(endpoint: &ProbedEndpoint) -> usize {
    endpoint.to_text().len() + ENDPOINT_OVERHEAD
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;
    use std::num::NonZeroU16;

    use super::*;
    use crate::model::votes::{EndpointHost, ReportContent};

    fn endpoint(n: u32) -> ProbedEndpoint {
        let host = EndpointHost::Address(Ipv4Addr::from(0x6810_0000 + n).into());
        ProbedEndpoint { cluster: Label::parse("c").unwrap(), host, port: NonZeroU16::new(80).unwrap(), service: None }
    }

    #[test]
    fn a_large_cluster_leaves_space_for_others() {
        let mut report = OwnReport::default();
        let mut of_cluster = |name: &str| {
            let cluster = Label::parse(name).unwrap();
            let endpoints = (0..).map(|n| ProbedEndpoint { cluster: cluster.clone(), ..endpoint(n) });
            endpoints.take_while(|endpoint| report.set_vote(endpoint.clone(), Some(true))).count()
        };
        let counts = ["a", "b", "c"].map(&mut of_cluster);
        assert!(counts[0] > 2 * counts[1] && counts[2] > 1_000, "{counts:?}");
        // Votes that are already in the report can always change.
        assert!(report.set_vote(ProbedEndpoint { cluster: Label::parse("a").unwrap(), ..endpoint(0) }, Some(false)));
    }

    fn write(report: &mut OwnReport) -> Vec<(u8, u64, usize)> {
        let shards: Vec<_> = report.begin_write().iter().map(|(n, g, votes)| (*n, *g, votes.len())).collect();
        shards.iter().for_each(|(n, ..)| report.finish_write(*n));
        shards
    }

    #[test]
    fn only_changed_shards_are_written() {
        let mut report = OwnReport::default();
        assert_eq!((write(&mut report), report.generations()), (vec![(0, 1, 0)], vec![1]));
        assert!(!report.is_dirty());
        report.rewrite_all();
        assert_eq!(write(&mut report), [(0, 2, 0)]);
        report.set_vote(endpoint(1), Some(true));
        report.set_vote(endpoint(2), Some(false));
        assert_eq!(write(&mut report), [(0, 3, 2)]);
        report.set_vote(endpoint(1), Some(true));
        report.set_vote(endpoint(3), None);
        assert!(!report.is_dirty(), "an unchanged report is not written again");
        report.set_vote(endpoint(1), None);
        // This write fails, but it may have reached the API server. The next one therefore gets another generation.
        report.begin_write();
        assert_eq!((report.is_dirty(), report.generations()), (true, vec![3]));
        assert_eq!((write(&mut report), report.generations()), (vec![(0, 5, 1)], vec![5]));
    }

    #[test]
    fn a_report_is_divided_into_at_most_32_shards() {
        let mut report = OwnReport::with_max_shard_bytes(1_000);
        let accepted: Vec<u32> = (0..5_000).filter(|n| report.set_vote(endpoint(*n), Some(n % 2 == 0))).collect();
        assert_eq!(report.shards.len(), VoteReport::MAX_SHARDS);
        assert!((1_000..2_000).contains(&accepted.len()), "{}", accepted.len());
        let written = report.begin_write();
        assert_eq!(written.iter().map(|(n, ..)| usize::from(*n)).collect::<Vec<_>>(), (0..32).collect::<Vec<_>>());
        let all: BTreeSet<_> = written.iter().flat_map(|(.., votes)| votes.iter().cloned()).collect();
        let expected = accepted.iter().map(|n| EndpointVote { endpoint: endpoint(*n), up: n % 2 == 0 });
        assert_eq!(all, expected.collect());
        let votes = written.iter().map(|(.., votes)| votes.len()).sum::<usize>();
        assert_eq!(all.len(), votes, "each vote is in one shard");
        for shard in &report.shards {
            let bytes: usize = shard.votes.keys().map(written_size).sum();
            assert_eq!(bytes, shard.bytes);
            assert!(bytes <= 1_000);
        }
        assert_eq!(report.size, all.iter().map(|vote| vote.endpoint.vote_size()).sum::<usize>());
        // Removing votes allows new ones.
        accepted.iter().for_each(|n| assert!(report.set_vote(endpoint(*n), None)));
        assert!(report.shards.iter().all(|shard| shard.bytes == 0 && shard.votes.is_empty()));
        assert_eq!(report.size, 0);
    }

    #[test]
    fn a_report_never_exceeds_the_limit_of_its_readers() {
        let mut report = OwnReport::default();
        let most = ReportLimits::DEFAULT.replica / endpoint(0).vote_size();
        let of_cluster =
            |n: u32| ProbedEndpoint { cluster: Label::parse(&format!("c{}", n % 9)).unwrap(), ..endpoint(n) };
        let accepted = (0..2 * most as u32).filter(|n| report.set_vote(of_cluster(*n), Some(true))).count();
        assert!(accepted > most * 9 / 10, "{accepted} of {most}");
        assert!(report.set_vote(of_cluster(0), Some(false)), "a known vote can change");
        let content = |votes| ReportContent { votes, ..ReportContent::default() }.size();
        let size: usize = report.begin_write().into_iter().map(|(.., votes)| content(votes)).sum();
        assert!(size <= ReportLimits::DEFAULT.replica);
    }
}
