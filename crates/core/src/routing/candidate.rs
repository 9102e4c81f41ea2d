//! Candidates with the addresses that one client can reach.

use std::num::NonZero;

use super::order::AddressOrder;
use super::selection::CandidateState;
use super::{Band, Selection};
use crate::ladder::{Family, Standing, withholds_failing_ipv6};
use crate::location::{DistanceRank, Proximity};
use crate::model::{ClusterId, Health};
use crate::table::ServiceEntry;
use crate::table::entry::{AddressSpans, CandidateEntry, PerFamily, flag, routing_flag};

/// One cluster's addresses and state for a service, as far as they are visible to the querying client.
#[derive(Clone, Copy)]
pub struct VisibleCandidate {
    pub state: CandidateState,
    pub cluster: ClusterId,
    pub weight: u16,
    /// Number of the cluster's group. Lower numbers get the traffic first.
    pub group: u16,
    /// True if `weight` is a share of the group's answers.
    pub has_share: bool,
    /// Share of answers that a gradual drain has moved away, in 255ths.
    pub drain_share: u8,
    /// True if this answer moves the client away from the cluster, because of a gradual drain or its load.
    pub is_left: bool,
    pub flags: u8,
    /// Offset of this cluster's list of ports in the service's encoded data.
    pub ports: u32,
    /// Offset of this cluster's pod list in the encoded service. It is only set if the client's network can reach the pods
    /// and the service stores them. The field `addresses` then refers to pod addresses.
    pub pods: Option<NonZero<u32>>,
    pub addresses: AddressSpans,
    /// Numbers of suspect IPv4 and IPv6 addresses. They are stored last in their family.
    pub suspect: [u8; 2],
    /// True if the cluster's API server is unresponsive.
    pub unresponsive: bool,
    /// Set if this cluster's load balancers have host names, which answers then contain instead of addresses. The value is
    /// the offset in the encoded service at which the list of these names ends.
    pub aliases: Option<NonZero<u32>>,
}

// Bits of a penalty. Within a band, candidates are ordered by penalty.
pub(super) const SUSPECT_PENALTY: u8 = 1;
pub(super) const UNRESPONSIVE_PENALTY: u8 = 2;

impl VisibleCandidate {
    /// Decodes what a client can reach in one cluster (`candidate`) of the service `entry`. The client's `proximity` to the
    /// cluster selects pod, clusterIP or load balancer addresses. `is_held` is true if most services of the cluster became
    /// unready at once.
    #[inline(always)]
    pub(super) fn new(
        entry: ServiceEntry<'_>,
        candidate: CandidateEntry,
        proximity: Proximity,
        unresponsive: bool,
        is_held: bool,
    ) -> VisibleCandidate {
        let pods = proximity.reaches_pods && candidate.has(flag::PODS);
        let pods = if pods { NonZero::new(candidate.pods_at()) } else { None };
        // Probes and aliases only concern ingress addresses.
        let mut is_ingress = false;
        let mut suspect = [0; 2];
        let mut aliases = None;
        let addresses = if let Some(at) = pods {
            entry.pods(at.get()).addresses()
        } else if proximity.reaches_pods && candidate.has(flag::HEADLESS) {
            AddressSpans::default()
        } else if proximity.distance == DistanceRank::OWN_CLUSTER && !candidate.is_behind_gateway() {
            candidate.cluster_ips()
        } else {
            is_ingress = true;
            if candidate.has_ingress_details() {
                suspect = candidate.suspect_counts();
                aliases = candidate.aliases_at();
            }
            candidate.ingress()
        };

        let state = CandidateState {
            band: Band::new(proximity.distance),
            standing: Standing::WORKING,
            ready: true,
            drained: false,
            // Clients resolve an alias for both families.
            ipv4: addresses.v4.count > 0 || aliases.is_some(),
            ipv6: addresses.v6.count > 0 || aliases.is_some(),
            down: PerFamily::default(),
            omitted: None,
        };
        let mut visible = VisibleCandidate {
            state,
            group: candidate.group(),
            has_share: candidate.has_routing_flag(routing_flag::SHARE),
            drain_share: candidate.drain_share(),
            cluster: candidate.cluster(),
            // Drained candidates (weight 0) are only returned without others, and then weigh the same.
            weight: candidate.weight().max(1),
            is_left: false,
            flags: candidate.flags(),
            ports: candidate.ports_at(),
            pods,
            addresses,
            suspect,
            unresponsive,
            aliases,
        };
        if !candidate.has_no_fault() || is_held || !state.has_address() {
            visible.set_standing(candidate, is_ingress, is_held);
        }
        visible
    }

    /// Places a candidate that is not simply working on the ladder. `is_ingress` is true if the client gets the load balancer.
    #[cold]
    fn set_standing(&mut self, candidate: CandidateEntry, is_ingress: bool, is_held: bool) {
        let mut facts = if is_ingress { candidate.facts() } else { candidate.facts_inside() };
        facts.is_held = is_held;
        if !self.state.has_address() {
            facts.ipv4 = None;
            facts.ipv6 = None;
        }
        let [ipv4, ipv6] =
            [facts.ipv4, facts.ipv6].map(|probes| probes.is_some_and(|probes| probes.health == Health::Down));
        self.state.standing = facts.standing();
        self.state.ready = facts.is_ready();
        self.state.drained = facts.is_drained;
        self.state.down = PerFamily { ipv4, ipv6 };
    }

    /// Reports whether `selection` includes the candidate, and it has IPv4 (`v4`) or IPv6 addresses.
    #[inline]
    pub(super) fn is_selected(&self, selection: Selection, v4: bool) -> bool {
        selection.includes(&self.state) && self.state.has_family(v4)
    }

    /// Reports whether the candidate [is selected](Self::is_selected), and not all its addresses of the family are suspect.
    #[inline]
    pub(super) fn is_first_choice(&self, selection: Selection, v4: bool) -> bool {
        self.is_selected(selection, v4) && !self.is_suspect_in(v4)
    }

    /// Returns the share of answers that a gradual drain has not moved away, from 0 to 1.
    pub fn undrained_share(&self) -> f64 {
        1.0 - f64::from(self.drain_share) / 255.0
    }

    /// Reports whether the candidate has more than one address of a family.
    #[inline]
    pub(super) fn has_several_addresses(&self) -> bool {
        self.addresses.v4.count > 1 || self.addresses.v6.count > 1
    }

    pub fn suspect_count(&self, v4: bool) -> u32 {
        u32::from(self.suspect[usize::from(!v4)])
    }

    /// Returns the number of IPv4 (`v4`) or IPv6 addresses that do not fail probes. They are stored before the others.
    pub fn healthy_count(&self, v4: bool) -> u32 {
        self.addresses.family(v4).count - self.suspect_count(v4)
    }

    /// Returns the offsets of this cluster's IPv4 (`v4`) or IPv6 addresses in the service's encoded data. They are arranged
    /// by `order`, but those that fail probes come last.
    pub fn ordered_addresses(&self, v4: bool, order: AddressOrder) -> impl Iterator<Item = u32> {
        let span = self.addresses.family(v4);
        let healthy = self.healthy_count(v4);
        let suspect = self.suspect_count(v4);
        let healthy_part = (0..healthy).map(move |n| order.index(n, healthy));
        let suspect_part = (0..suspect).map(move |n| healthy + order.index(n, suspect));
        healthy_part.chain(suspect_part).map(move |n| span.offset(n, v4))
    }

    /// Reports whether this cluster is down in the requested address family (IPv4 if `v4`, else IPv6), but still has usable
    /// addresses in the other family.
    pub fn has_better_family(&self, v4: bool) -> bool {
        let CandidateState { ipv4, ipv6, down, .. } = self.state;
        if v4 { down.ipv4 && ipv6 && !down.ipv6 } else { down.ipv6 && ipv4 && !down.ipv4 }
    }

    /// Reports whether an answer with only this cluster has no AAAA records, because its IPv6 addresses fail.
    pub fn withholds_ipv6(&self) -> bool {
        withholds_failing_ipv6(self.state.standing.rank(Family::Ipv4), self.state.standing.rank(Family::Ipv6))
    }

    /// Reports whether the candidate has suspect addresses and no working ones.
    #[inline]
    pub fn is_suspect(&self) -> bool {
        self.suspect != [0; 2] && self.has_no_working_address()
    }

    // Kept out of line, so that the loops over SRV targets stay short.
    #[cold]
    #[inline(never)]
    fn has_no_working_address(&self) -> bool {
        [true, false].into_iter().all(|v4| self.healthy_count(v4) == 0 || self.state.down.has(v4))
    }

    /// Reports whether this cluster has IPv4 (`v4`) or IPv6 addresses, and all are suspect (no probe reaches them).
    pub fn is_suspect_in(&self, v4: bool) -> bool {
        self.suspect_count(v4) > 0 && self.healthy_count(v4) == 0
    }

    /// Reports whether this is the client's own cluster, and it is available, not held, and has no
    /// suspect address. False for pods of headless Services, whose clients need the pods of all clusters.
    pub fn is_working_own_cluster(&self) -> bool {
        let CandidateState { band, standing, .. } = &self.state;
        let is_available = standing.is_available(Family::Ipv4) && standing.is_available(Family::Ipv6);
        *band == Band::OWN_CLUSTER && is_available && self.suspect == [0; 2] && self.pods.is_none()
    }

    /// Reports whether this is the client's [working own cluster](Self::is_working_own_cluster), and it has an address.
    #[inline]
    pub(super) fn keeps_client(&self) -> bool {
        self.state.has_address() && self.is_working_own_cluster()
    }

    /// Returns the rank among equally preferred clusters; lower comes first. Healthy clusters have 0. Those whose addresses
    /// fail probes follow, then those whose API server is unresponsive, then those with both problems.
    pub fn penalty(&self) -> u8 {
        (u8::from(self.is_suspect()) * SUSPECT_PENALTY) | (u8::from(self.unresponsive) * UNRESPONSIVE_PENALTY)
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
