//! Candidates with the addresses that one client can reach.

use std::num::NonZero;

use super::Band;
use super::order::AddressOrder;
use super::selection::CandidateState;
use crate::load::Shedding;
use crate::location::{Proximity, Tier};
use crate::model::ClusterId;
use crate::table::ServiceEntry;
use crate::table::entry::{AddressSpans, CandidateEntry, IngressHealth, PerFamily, flag};

/// Candidate (usually a cluster that has the service) that exists in the client's view.
#[derive(Clone, Copy)]
pub struct VisibleCandidate {
    pub state: CandidateState,
    pub cluster: ClusterId,
    pub weight: u16,
    pub shedding: Shedding,
    pub flags: u8,
    /// Offset of the candidate's list of ports in the service's table entry.
    pub ports: u32,
    /// Offset of the candidate's pods in the table entry, if clients in this view reach pods directly. The addresses
    /// are then those of the pods.
    pub pods: Option<NonZero<u32>>,
    pub addresses: AddressSpans,
    /// Number of failing IPv4 and IPv6 addresses. They follow the other addresses of their family.
    pub failing: [u8; 2],
    /// Families whose failing addresses come behind the working addresses of all bands, not only of their own band.
    pub suspect: PerFamily,
    /// True if the cluster's API server is unresponsive.
    pub unresponsive: bool,
    /// Offset in the table entry at which the host names of the load balancers end. If there are any, answers have them
    /// instead of the addresses.
    pub aliases: Option<NonZero<u32>>,
}

// Bits of a penalty. Within a band, candidates are ordered by penalty.
pub(super) const FAILING_PENALTY: u8 = 1;
pub(super) const UNRESPONSIVE_PENALTY: u8 = 2;

impl VisibleCandidate {
    /// Returns the candidate as a client with this proximity to its cluster sees it. `shedding` and `unresponsive`
    /// include the state of the whole cluster.
    #[inline(always)]
    pub(super) fn new(
        entry: ServiceEntry<'_>,
        candidate: CandidateEntry,
        proximity: Proximity,
        shedding: Shedding,
        unresponsive: bool,
    ) -> VisibleCandidate {
        let pods = proximity.reaches_pods && candidate.has(flag::PODS);
        let pods = if pods { NonZero::new(candidate.pods_at()) } else { None };
        // Health and aliases only concern ingress addresses.
        let (mut health, mut aliases) = (IngressHealth::default(), None);
        let addresses = if let Some(at) = pods {
            entry.pods(at.get()).addresses()
        } else if proximity.reaches_pods && candidate.has(flag::HEADLESS) {
            AddressSpans::default()
        } else if proximity.tier == Tier::OWN_CLUSTER && !candidate.is_behind_gateway() {
            candidate.cluster_ips()
        } else {
            if candidate.has_ingress_details() {
                (health, aliases) = (candidate.health(), candidate.aliases_at());
            }
            candidate.ingress()
        };
        let state = CandidateState {
            band: Band::new(proximity.tier, false),
            ready: pods.is_some() || candidate.has(flag::READY),
            drained: candidate.weight() == 0,
            // Clients resolve an alias for both families.
            ipv4: addresses.v4.count > 0 || aliases.is_some(),
            ipv6: addresses.v6.count > 0 || aliases.is_some(),
            down: health.down,
        };
        VisibleCandidate {
            state,
            cluster: candidate.cluster(),
            // Drained candidates (weight 0) are only returned if all are drained, and then weigh the same.
            weight: candidate.weight().max(1),
            shedding,
            flags: candidate.flags(),
            ports: candidate.ports_at(),
            pods,
            addresses,
            failing: health.failing,
            suspect: health.suspect,
            unresponsive,
            aliases,
        }
    }

    pub fn failing_count(&self, v4: bool) -> u32 {
        u32::from(self.failing[usize::from(!v4)])
    }

    /// Returns the number of failing addresses that come behind the working addresses of all bands.
    pub fn suspect_count(&self, v4: bool) -> u32 {
        if self.suspect.has(v4) { self.failing_count(v4) } else { 0 }
    }

    /// Returns the number of addresses that are not failing. They are the first of their family.
    pub fn healthy_count(&self, v4: bool) -> u32 {
        self.addresses.family(v4).count - self.failing_count(v4)
    }

    /// Returns the offsets of the candidate's addresses in the table entry. They are arranged by `order`, but failing
    /// ones come last.
    pub fn ordered_addresses(&self, v4: bool, order: AddressOrder) -> impl Iterator<Item = u32> {
        let (span, healthy, failing) = (self.addresses.family(v4), self.healthy_count(v4), self.failing_count(v4));
        let healthy_part = (0..healthy).map(move |n| order.index(n, healthy));
        let failing_part = (0..failing).map(move |n| healthy + order.index(n, failing));
        healthy_part.chain(failing_part).map(move |n| span.offset(n, v4))
    }

    /// Reports whether all addresses of this family are down, while the candidate has addresses of the other family
    /// that are not.
    pub fn has_better_family(&self, v4: bool) -> bool {
        let CandidateState { ipv4, ipv6, down, .. } = self.state;
        if v4 { down.ipv4 && ipv6 && !down.ipv6 } else { down.ipv6 && ipv4 && !down.ipv4 }
    }

    /// Reports whether the candidate has failing addresses and no working ones.
    #[inline]
    pub fn is_failing(&self) -> bool {
        self.failing != [0; 2] && self.has_no_working_address()
    }

    // Kept out of line, so that the loops over SRV targets stay short.
    #[cold]
    #[inline(never)]
    fn has_no_working_address(&self) -> bool {
        [true, false].into_iter().all(|v4| self.healthy_count(v4) == 0 || self.state.down.has(v4))
    }

    /// Reports whether the candidate has addresses of this family, and all of them are suspect.
    pub fn is_suspect_in(&self, v4: bool) -> bool {
        self.suspect.has(v4) && self.healthy_count(v4) == 0
    }

    /// Reports whether the candidate has suspect addresses and no others that could work. An address is suspect if it
    /// fails and no other cluster reaches it either.
    pub fn is_suspect(&self) -> bool {
        self.is_failing() && [true, false].into_iter().all(|v4| self.failing_count(v4) == self.suspect_count(v4))
    }

    /// Returns the candidate's rank within its band; lower comes first. Healthy candidates have 0. Failing candidates
    /// follow, then those whose API server is unresponsive, then those with both problems.
    pub fn penalty(&self) -> u8 {
        (u8::from(self.is_failing()) * FAILING_PENALTY) | (u8::from(self.unresponsive) * UNRESPONSIVE_PENALTY)
    }

    pub fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

impl AsRef<CandidateState> for VisibleCandidate {
    fn as_ref(&self) -> &CandidateState {
        &self.state
    }
}
