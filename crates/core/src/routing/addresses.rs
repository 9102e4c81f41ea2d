//! Addresses of an answer, and their order.

use super::candidate::{SUSPECT_PENALTY, UNRESPONSIVE_PENALTY};
use super::order::{WeightedAddress, shuffle_addresses};
use super::view::in_band;
use super::{Scratch, ServiceView, VisibleCandidate};
use crate::dns::wire::record::max_rrset_addresses;
use crate::random::Random;
use crate::settings::AnswerMode;
use crate::table::AnswerLimits;

/// Part of a service whose addresses an answer contains: all selected clusters, one cluster, or one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressSource {
    /// All clusters that are selected for the answer, for the name `SERVICE.NAMESPACE.ZONE`.
    Service,
    /// The one cluster (index in `Scratch::candidates`) chosen to answer for `SERVICE.NAMESPACE.ZONE`. Used if any cluster
    /// needs a CNAME to its load balancer: a CNAME excludes other records, so an answer cannot combine clusters.
    Selected(u16),
    /// One cluster, at this index in `Scratch::candidates`, for the name `CLUSTER.SERVICE.NAMESPACE.ZONE`.
    Cluster(u16),
    /// One pod, at this offset in the service's encoded data, for the name `POD.CLUSTER.SERVICE.NAMESPACE.ZONE`.
    Host(u32),
}

impl AddressSource {
    /// Reports whether the addresses are those of the name `SERVICE.NAMESPACE.ZONE`.
    pub fn is_service(self) -> bool {
        matches!(self, AddressSource::Service | AddressSource::Selected(_))
    }
}

impl<'a> ServiceView<'a> {
    /// Reports whether `source` has addresses of this family for answers.
    #[inline]
    pub fn has_addresses(&self, v4: bool, source: AddressSource, scratch: &Scratch) -> bool {
        match source {
            AddressSource::Service => scratch.summary.family_omission(v4, self.families).is_none(),
            AddressSource::Selected(index) if !v4 && scratch.candidates[usize::from(index)].withholds_ipv6() => false,
            AddressSource::Cluster(index) | AddressSource::Selected(index) => {
                scratch.candidates[usize::from(index)].addresses.family(v4).count > 0
            }
            AddressSource::Host(offset) => self.entry.host(offset as usize).addresses().family(v4).count > 0,
        }
    }

    /// Collects the addresses of `source` in `scratch`, most preferred first. Returns how many an untruncated answer has.
    pub fn rank_addresses(
        &self,
        v4: bool,
        source: AddressSource,
        scratch: &mut Scratch,
        random: &mut Random,
        affinity: Option<u64>,
    ) -> usize {
        if source == AddressSource::Service && scratch.has_shares {
            let selection = scratch.summary.selection(v4);
            // A suspect cluster only gets its share if all are suspect.
            let has_choice = scratch.candidates.iter().any(|candidate| candidate.is_first_choice(selection, v4));
            self.draw_share(
                scratch,
                |candidate| {
                    if has_choice {
                        candidate.is_first_choice(selection, v4)
                    } else {
                        candidate.is_selected(selection, v4)
                    }
                },
                random,
                affinity,
            );
        }

        scratch.draw_address_order(random, affinity);
        let mut limit = self.collect_addresses(v4, source, scratch);
        if source == AddressSource::Service && scratch.summary.has_only_own_cluster(v4) {
            // Load may have replaced the client's own cluster.
            let first_band = scratch.summary.bands().next();
            let mut in_first_band =
                scratch.candidates.iter().filter(|candidate| Some(candidate.state.band) == first_band);
            if let Some(own_cluster) = in_first_band.find(|candidate| candidate.keeps_client()) {
                limit = limit.min(own_cluster.addresses.v6.count as usize);
            }
        }
        if let Some(affinity) = affinity {
            self.order_by_affinity(v4, source, scratch, affinity);
        }
        scratch.addresses.len().min(limit)
    }

    /// Draws `count` of the addresses that [`rank_addresses`](ServiceView::rank_addresses) has collected, and returns
    /// them in the order of the answer.
    #[inline(always)]
    pub fn draw_addresses(
        &self,
        v4: bool,
        count: usize,
        scratch: &mut Scratch,
        random: &mut Random,
    ) -> impl Iterator<Item = &'a [u8]> {
        shuffle_addresses(&mut scratch.addresses, count, scratch.is_signed, random);
        let entry = self.entry;
        scratch.addresses[..count].iter().map(move |address| entry.address(address.offset, v4))
    }

    /// Returns the limit for the number of pod addresses in an answer, or `None` if the answer has no pod addresses.
    fn pod_limit(&self, has_pods: bool) -> Option<u16> {
        has_pods.then_some(self.max_pods)
    }

    /// Collects the addresses of `source` in `scratch`, most preferred first. Returns how many an answer may contain.
    fn collect_addresses(&self, v4: bool, source: AddressSource, scratch: &mut Scratch) -> usize {
        scratch.addresses.clear();
        let limits = self.limits;
        let (span, suspect, has_pods) = match source {
            AddressSource::Service if scratch.is_simple => return ServiceView::collect_simple(v4, limits, scratch),
            AddressSource::Service => return self.collect_bands(v4, scratch),
            AddressSource::Cluster(index) | AddressSource::Selected(index) => {
                let candidate = &scratch.candidates[usize::from(index)];
                let span = candidate.addresses.family(v4);
                (span, candidate.suspect_count(v4), candidate.pods.is_some())
            }
            AddressSource::Host(offset) => (self.entry.host(offset as usize).addresses().family(v4), 0, true),
        };

        let order = scratch.address_order;
        let healthy = span.count - suspect;
        let omitted = if healthy > 0 && limits.mode != AnswerMode::Ordered { suspect } else { 0 };
        let count = (span.count - omitted).min(max_rrset_addresses(v4) as u32);
        // The suspect addresses are stored last, and form a second group.
        scratch.addresses.extend((0..count).map(|n| {
            let index = if n < healthy { order.index(n, healthy) } else { n };
            WeightedAddress { offset: span.offset(index, v4), weight: 1, group: u16::from(n >= healthy) }
        }));
        // All addresses are in one band.
        limits.address_limit(scratch.addresses.len(), self.pod_limit(has_pods))
    }

    /// Collects the service's addresses in `scratch`, most preferred first, and returns how many an answer may contain. It
    /// is a faster `collect_bands` for the usual case: healthy clusters with at most one address per family each.
    fn collect_simple(v4: bool, limits: AnswerLimits, scratch: &mut Scratch) -> usize {
        let Scratch { candidates, summary, addresses, .. } = scratch;
        let selection = summary.selection(v4);
        let mut best_count = 0;
        for band in summary.bands() {
            for candidate in in_band(candidates, band, selection).filter(|candidate| candidate.state.has_family(v4)) {
                addresses.push(WeightedAddress {
                    offset: candidate.addresses.family(v4).offset,
                    weight: candidate.weight,
                    group: u16::from(band.number()),
                });
            }
            if best_count == 0 {
                best_count = addresses.len();
            }
        }
        limits.address_limit(best_count, None)
    }

    /// Collects the service's addresses in `scratch`, most preferred first, and returns how many an answer may contain.
    ///
    /// Addresses are sorted by band (group of equally preferred clusters), with unresponsive clusters last. Equal
    /// clusters take turns. An address that several clusters share appears once, with the sum of their weights.
    ///
    /// Suspect addresses come last. Unless the answer mode is `ordered`, they are omitted if others exist.
    fn collect_bands(&self, v4: bool, scratch: &mut Scratch) -> usize {
        let limits = self.limits;
        let Scratch { candidates, summary, addresses, max_penalty, address_order, .. } = scratch;
        let selection = summary.selection(v4);
        let max_count = max_rrset_addresses(v4);
        let has_pods =
            candidates.iter().any(|candidate| candidate.pods.is_some() && selection.includes(&candidate.state));
        let max_pods = self.pod_limit(has_pods);
        let merge = self.entry.shares_addresses();
        // Every mode returns at most this many addresses. Later ones are still needed if their weights are merged.
        let enough = if has_pods { max_count } else { usize::from(limits.max_addresses) };
        let mut group = 0;
        let mut best_count = 0;
        let lists_suspects = *max_penalty & SUSPECT_PENALTY != 0
            && (limits.mode == AnswerMode::Ordered
                || !candidates
                    .iter()
                    .any(|candidate| selection.includes(&candidate.state) && candidate.healthy_count(v4) > 0));

        for (is_suspect_pass, band) in
            passes(lists_suspects).flat_map(|pass| summary.bands().map(move |band| (pass, band)))
        {
            let members = in_band(candidates, band, selection);
            // Pods form one group: a second pod is no worse than the first.
            let one_group = members.clone().any(|candidate| candidate.pods.is_some());
            for unresponsive in passes(*max_penalty & UNRESPONSIVE_PENALTY != 0) {
                let pass = Pass { v4, suspect: is_suspect_pass, unresponsive };
                // A row has one address of each member, so that the members take turns.
                let depth = members.clone().map(|candidate| pass.addresses_of(candidate).1).max().unwrap_or(0);
                for row in 0..depth {
                    if !merge && addresses.len() >= enough {
                        break;
                    }
                    for candidate in members.clone() {
                        let (first, count) = pass.addresses_of(candidate);
                        if row >= count {
                            continue;
                        }
                        let offset = candidate.addresses.family(v4).offset(first + address_order.index(row, count), v4);
                        let weight = candidate.weight;
                        if merge && let Some(known) = self.same_address(addresses, offset, v4) {
                            known.weight = known.weight.saturating_add(weight);
                        } else if addresses.len() < max_count {
                            addresses.push(WeightedAddress { offset, weight, group });
                        }
                    }
                    group += u16::from(!one_group);
                }
                group += 1;
            }
            if best_count == 0 {
                best_count = addresses.len();
            }
            // The answer is full without the next band.
            if !merge && best_count > 0 && addresses.len() >= limits.address_limit(best_count, max_pods) {
                break;
            }
        }
        limits.address_limit(best_count, max_pods)
    }

    /// Returns the one of `addresses` that equals the address at `offset` in the entry.
    pub(super) fn same_address<'i>(
        &self,
        addresses: &'i mut [WeightedAddress],
        offset: u32,
        v4: bool,
    ) -> Option<&'i mut WeightedAddress> {
        let octets = self.entry.address(offset, v4);
        addresses.iter_mut().find(|address| self.entry.address(address.offset, v4) == octets)
    }
}

/// Kind of addresses that one pass over a band collects.
#[derive(Clone, Copy)]
struct Pass {
    v4: bool,
    /// True for the suspect addresses of each cluster, false for its healthy ones.
    suspect: bool,
    /// True for the clusters whose API server is unresponsive, false for the others.
    unresponsive: bool,
}

impl Pass {
    /// Returns the index of the candidate's first address in this pass, and the number of such addresses.
    #[inline]
    fn addresses_of(self, candidate: &VisibleCandidate) -> (u32, u32) {
        if candidate.unresponsive != self.unresponsive {
            (0, 0)
        } else if self.suspect {
            (candidate.healthy_count(self.v4), candidate.suspect_count(self.v4))
        } else {
            (0, candidate.healthy_count(self.v4))
        }
    }
}

/// Yields false for the first pass, and then true if there is a second one.
#[inline]
fn passes(has_second: bool) -> impl Iterator<Item = bool> {
    [false, true].into_iter().take(1 + usize::from(has_second))
}
