//! Moves of clients away from a cluster that works: because of its [load](crate::load), or in a gradual drain.
//!
//! Resolvers shuffle addresses, so a change of the order moves no client. A cluster that an answer leaves is therefore
//! omitted, unless the answer lists all clusters anyway.

use super::{Band, Omission, Scratch, Selection, ServiceView, TieBreaker, VisibleCandidate};
use crate::load::LoadShares;
use crate::model::{AnnotationOverrides, ClusterId};
use crate::random::Random;

/// Candidate that offers answers to others because of its load, or that accepts such offers.
#[derive(Clone, Copy)]
pub(super) struct LoadedCandidate {
    /// Index in `Scratch::candidates`.
    index: usize,
    /// Shares from the load of the name's Services.
    pub of_name: LoadShares,
    /// Shares from the ClusterLoad, which is only compared with other ClusterLoads.
    of_cluster: LoadShares,
    /// Value of the annotation `signpost.dev/weight`.
    weight_percent: u8,
    /// Sum of the weights of the candidates that this one replaces, although it already has a place in the answer.
    extra_weight: u32,
}

impl LoadedCandidate {
    pub fn new(index: usize, of_name: LoadShares, of_cluster: LoadShares, weight_percent: u8) -> LoadedCandidate {
        LoadedCandidate { index, of_name, of_cluster, weight_percent, extra_weight: 0 }
    }

    /// Returns the share of its answers that the candidate offers, in 255ths.
    fn passes(&self) -> u8 {
        self.of_name.passes.max(self.of_cluster.passes)
    }
}

/// Place of a cluster in an answer whose clients move away from it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeftCluster {
    Omitted,
    /// Behind the other working clusters. Clients of such an answer follow its order or its priorities.
    Last,
}

/// Kind of answer for which clients move.
pub struct MoveScope<'f> {
    /// Rule that selects the clusters of the answer.
    pub selection: Selection,
    /// Further condition for these clusters, such as an address of the requested family.
    pub can_answer: &'f dyn Fn(&VisibleCandidate) -> bool,
    pub left_cluster: LeftCluster,
}

impl MoveScope<'_> {
    /// Reports whether the candidate is in the answer with the best rank. Clients only move between such candidates.
    fn is_among_best(&self, candidate: &VisibleCandidate) -> bool {
        self.selection.is_best(&candidate.state) && (self.can_answer)(candidate)
    }

    /// Reports whether the candidate [is among the best](Self::is_among_best), and the answer has not left it.
    fn is_staying(&self, candidate: &VisibleCandidate) -> bool {
        self.is_among_best(candidate) && !candidate.is_left
    }
}

/// Average effect of load on the answers whose nearest clusters include one candidate.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct ExpectedMove {
    /// Share of these answers in which another cluster replaces the candidate, from 0 to 1.
    pub share: f64,
    /// Clusters that accept some of them, in the order of the configuration.
    pub receivers: Vec<ClusterId>,
}

impl ServiceView<'_> {
    /// Draws the clusters that this answer leaves, and those that replace them. Returns true if load can move this client, so
    /// that the answer needs a short TTL.
    #[cold]
    pub fn move_clients(&self, scratch: &mut Scratch, scope: &MoveScope<'_>, tie_breaker: &mut TieBreaker<'_>) -> bool {
        // With session affinity, a client gets the same result as long as the shares stay the same.
        let mut random = Random::new(self.affinity(tie_breaker.client).unwrap_or_else(|| tie_breaker.random.draw()));

        // A gradual drain needs no acceptance, but a cluster that is as good.
        let has_replacement = scratch.candidates.iter().any(|candidate| scope.is_staying(candidate));
        for candidate in &mut scratch.candidates {
            candidate.is_left &= has_replacement && scope.is_among_best(candidate);
        }

        let staying = scratch.candidates.iter().filter(|candidate| scope.is_staying(candidate));
        let Some(best_band) = staying.map(|candidate| candidate.state.band).min() else { return false };
        let mut can_move = false;
        for position in 0..scratch.loaded.len() {
            let sender = scratch.loaded[position];
            let candidate = &scratch.candidates[sender.index];
            if candidate.state.band == best_band && scope.is_staying(candidate) {
                can_move |= scratch.offer(&sender, scope, &mut random);
            }
        }

        scratch.draw_extra_places(best_band, scope, &mut random);
        scratch.set_aside_left_clusters(scope);
        can_move
    }
}

impl Scratch {
    /// Offers the answer of `sender` to the others with the probability `passes`. Returns false if no answer of the sender can move.
    fn offer(&mut self, sender: &LoadedCandidate, scope: &MoveScope<'_>, random: &mut Random) -> bool {
        if sender.passes() == 0 || self.loaded.iter().all(|receiver| self.takes(receiver, sender, scope) == 0) {
            return false;
        }
        if random.below(255) >= u32::from(sender.passes()) {
            return true;
        }
        if let Some(position) = self.find_receiver(sender, scope, random) {
            self.replace(sender.index, position);
        }
        true
    }

    /// Gives the place of the candidate at `index` to the receiver at `position` in `loaded`.
    fn replace(&mut self, index: usize, position: usize) {
        let left = &mut self.candidates[index];
        left.is_left = true;
        let (band, weight) = (left.state.band, left.weight);

        let receiver = &mut self.loaded[position];
        let candidate = &mut self.candidates[receiver.index];
        if candidate.state.band == band {
            receiver.extra_weight += u32::from(weight);
        } else {
            candidate.state.band = band;
            candidate.weight = weight;
        }
    }

    /// Asks the clusters with room, nearest first. Returns the position in `loaded` of the first that accepts.
    fn find_receiver(&self, sender: &LoadedCandidate, scope: &MoveScope<'_>, random: &mut Random) -> Option<usize> {
        for band in self.summary.bands() {
            let with_room = self.loaded.iter().enumerate().filter(|(_, receiver)| {
                self.candidates[receiver.index].state.band == band && self.takes(receiver, sender, scope) > 0
            });
            // Equally near clusters take turns in being asked first.
            let count = with_room.clone().count();
            let first = random.below(count.max(1) as u32) as usize;
            for (position, receiver) in with_room.cycle().skip(first).take(count) {
                if random.below(255) < self.takes(receiver, sender, scope) {
                    return Some(position);
                }
            }
        }
        None
    }

    /// Returns the share of the offers of `sender` that `receiver` accepts, in 255ths.
    fn takes(&self, receiver: &LoadedCandidate, sender: &LoadedCandidate, scope: &MoveScope<'_>) -> u32 {
        let candidate = &self.candidates[receiver.index];
        // The room of a cluster with an unresponsive API server may be long gone.
        if receiver.passes() > 0 || !scope.is_staying(candidate) || candidate.unresponsive {
            return 0;
        }
        let is_for_name = sender.of_name.passes >= sender.of_cluster.passes;
        let takes = if is_for_name { receiver.of_name.takes } else { receiver.of_cluster.takes };
        // A gradual drain needs no factor here, because its share of the answers has already left the receiver.
        u32::from(takes) * u32::from(receiver.weight_percent) / u32::from(AnnotationOverrides::MAX_WEIGHT)
    }

    /// Puts a receiver with an extra weight before all other clusters, with the probability of that weight.
    ///
    /// An answer cannot list a cluster twice, and resolvers ignore its order. Without this, the clients of a replaced cluster
    /// would spread over the whole band, including the clusters without room.
    fn draw_extra_places(&mut self, best_band: Band, scope: &MoveScope<'_>, random: &mut Random) {
        let extra_weight: u32 = self.loaded.iter().map(|receiver| receiver.extra_weight).sum();
        if extra_weight == 0 {
            return;
        }
        let in_band =
            self.candidates.iter().filter(|candidate| candidate.state.band == best_band && scope.is_staying(candidate));
        let own_weight: u32 = in_band.map(|candidate| u32::from(candidate.weight)).sum();
        let ticket = random.below(own_weight + extra_weight);

        let mut sum = 0;
        let Some(winner) = self.loaded.iter().find(|receiver| {
            sum += receiver.extra_weight;
            ticket < sum
        }) else {
            return;
        };
        for (index, candidate) in self.candidates.iter_mut().enumerate() {
            if index != winner.index && candidate.state.band >= best_band {
                candidate.state.band = candidate.state.band.later_by(1);
            }
        }
    }

    /// Omits the clusters that the answer leaves, or gives them a band of their own behind the other working clusters.
    fn set_aside_left_clusters(&mut self, scope: &MoveScope<'_>) {
        let staying = self.candidates.iter().filter(|candidate| scope.is_staying(candidate));
        let Some(last_band) = staying.map(|candidate| candidate.state.band).max() else { return };
        for candidate in &mut self.candidates {
            let state = &mut candidate.state;
            match (candidate.is_left, scope.left_cluster) {
                (true, LeftCluster::Omitted) => state.omit(Omission::NotDrawn),
                (true, LeftCluster::Last) => state.band = last_band.later_by(1),
                (false, _) if state.band > last_band => state.band = state.band.later_by(1),
                (false, _) => {}
            }
        }
        self.summary.set_bands(self.candidates.iter().map(|candidate| &candidate.state));
    }

    /// Returns the average effect of load on the candidate at `index`, for explanations. No answer must have been drawn.
    pub fn expected_move(&self, index: usize) -> ExpectedMove {
        let mut receivers = Vec::new();
        let share = self.moved_share(index, |cluster| receivers.push(cluster));
        ExpectedMove { share, receivers }
    }

    /// Returns [`ExpectedMove::share`] without allocating memory, and passes each receiver to `report`.
    pub fn moved_share(&self, index: usize, mut report: impl FnMut(ClusterId)) -> f64 {
        let scope =
            MoveScope { selection: self.alias_selection(), can_answer: &|_| true, left_cluster: LeftCluster::Last };
        let sender = self.loaded.iter().find(|loaded| loaded.index == index && loaded.passes() > 0);
        let Some(sender) = sender.filter(|_| scope.is_among_best(&self.candidates[index])) else { return 0.0 };
        let mut refused = 1.0;
        for receiver in &self.loaded {
            let candidate = &self.candidates[receiver.index];
            let takes = f64::from(self.takes(receiver, sender, &scope)) / 255.0 * candidate.undrained_share();
            if takes > 0.0 {
                refused *= 1.0 - takes;
                report(candidate.cluster);
            }
        }
        f64::from(sender.passes()) / 255.0 * (1.0 - refused)
    }
}
