//! Load balancers that nobody reaches from outside, although the probes of their own cluster succeed.
//!
//! kube-proxy sends a pod's connections straight to the Services of its cluster, so an instance in a pod cannot see that its
//! own load balancer is dead. With only one other living voter, the address never gets the votes for a removal. The voters
//! therefore list such addresses in their ballots, and the instance puts its cluster in reserve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use super::ballot::BallotBox;
use crate::defects::defect;
use crate::model::health::{Ballot, ProbedAddress, Vote};
use crate::model::{Label, Moment, sorted_unique};

/// Addresses in other clusters that this instance has reached before, and whose shared TCP probe now fails.
#[derive(Debug, Default)]
pub struct Outages {
    /// Time at which each failure was found, by cluster and address.
    starts: BTreeMap<Label, BTreeMap<SocketAddr, Moment>>,
}

impl Outages {
    /// Records whether an address has an outage. Host names and the services' own probes are ignored.
    pub fn set(&mut self, address: &ProbedAddress, has_outage: bool, now: Moment) {
        if !has_outage {
            self.remove(address);
        } else if let Some(socket) = address.shared_socket() {
            self.starts.entry(address.cluster.clone()).or_default().entry(socket).or_insert(now);
        }
    }

    pub fn remove(&mut self, address: &ProbedAddress) {
        let Some(socket) = address.shared_socket() else { return };
        let Some(starts) = self.starts.get_mut(&address.cluster) else { return };
        starts.remove(&socket);
        if starts.is_empty() {
            self.starts.remove(&address.cluster);
        }
    }

    /// Returns the addresses for the field [`Ballot::lost`], and the number of those that exceed [`Ballot::MAX_LOST`].
    ///
    /// An address needs a valid ballot of its cluster that has arrived during the outage. That ballot shows that the fault is
    /// in the load balancer, and not in the network between the clusters.
    pub fn for_ballot(&self, ballots: &BallotBox) -> (Arc<[SocketAddr]>, usize) {
        let mut numbered = Vec::new();
        for (cluster, starts) in &self.starts {
            let Some(arrival) = ballots.last_arrival(cluster) else { continue };
            let confirmed = starts.iter().filter(|(_, start)| **start < arrival || defect!(OldBallotProvesLink));
            numbered.extend(confirmed.map(|(socket, _)| *socket).enumerate());
        }
        // The clusters take turns, so that the addresses of one cannot displace those of the others.
        numbered.sort();
        let omitted = numbered.len().saturating_sub(Ballot::MAX_LOST);
        let listed = numbered.into_iter().take(Ballot::MAX_LOST).map(|(_, socket)| socket);
        (sorted_unique(listed).into(), omitted)
    }
}

/// Returns the lost addresses of the cluster `own`: other voters have valid ballots, and each of them lists the address and
/// votes down. One ballot is enough for a voter's listing, because a new replica has never reached the address.
pub fn find_lost(ballots: &BallotBox, own: &Label) -> BTreeSet<ProbedAddress> {
    let others: Vec<Label> = ballots
        .voters()
        .filter(|voter| voter.ballots > 0 && voter.cluster != *own)
        .map(|voter| voter.cluster)
        .collect();
    let Some(first) = others.first() else { return BTreeSet::new() };
    let needed = if defect!(OneOfManyVotersMovesClients) { &others[..1] } else { &others[..] };

    let mut lost = BTreeSet::new();
    for socket in ballots.listed_as_lost(first) {
        let Some(address) = ProbedAddress::shared(own.clone(), socket) else { continue };
        let is_confirmed = needed.iter().all(|voter| {
            ballots.listed_as_lost(voter).any(|listed| listed == socket)
                && ballots.vote_of(voter, &address) == Vote::Down
        });
        if is_confirmed && !defect!(OwnDeadBalancerStays) {
            lost.insert(address);
        }
    }
    lost
}
