//! Candidates with the addresses that one client can reach.

use std::num::NonZero;

use super::ladder::{Rank, Step};
use super::order::AddressOrder;
use super::selection::CandidateState;
use super::{Band, Selection};
use crate::load::Shedding;
use crate::location::{DistanceRank, Proximity};
use crate::model::{ClusterId, Health};
use crate::table::ServiceEntry;
use crate::table::entry::{AddressSpans, CandidateEntry, IngressHealth, PerFamily, flag, routing_flag};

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
    pub shedding: Shedding,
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
    /// cluster selects pod, clusterIP or load balancer addresses. The caller must already have merged the cluster-wide load
    /// and responsiveness into `shedding` and `unresponsive`. `is_held` is true if most services of the cluster became
    /// unready at once.
    #[inline(always)]
    pub(super) fn new(
        entry: ServiceEntry<'_>,
        candidate: CandidateEntry,
        proximity: Proximity,
        shedding: Shedding,
        unresponsive: bool,
        is_held: bool,
    ) -> VisibleCandidate {
        let pods = proximity.reaches_pods && candidate.has(flag::PODS);
        let pods = if pods { NonZero::new(candidate.pods_at()) } else { None };
        // Health and aliases only concern ingress addresses.
        let mut health = IngressHealth::default();
        let mut aliases = None;
        let addresses = if let Some(at) = pods {
            entry.pods(at.get()).addresses()
        } else if proximity.reaches_pods && candidate.has(flag::HEADLESS) {
            AddressSpans::default()
        } else if proximity.distance == DistanceRank::OWN_CLUSTER && !candidate.is_behind_gateway() {
            candidate.cluster_ips()
        } else {
            if candidate.has_ingress_details() {
                health = candidate.health();
                aliases = candidate.aliases_at();
            }
            candidate.ingress()
        };

        let state = CandidateState {
            band: Band::new(proximity.distance, false),
            ready: pods.is_some() || candidate.has(flag::READY),
            drained: candidate.weight() == 0,
            reserve: candidate.has_routing_flag(routing_flag::RESERVE | routing_flag::LAST_RESORT),
            // Clients resolve an alias for both families.
            ipv4: addresses.v4.count > 0 || aliases.is_some(),
            ipv6: addresses.v6.count > 0 || aliases.is_some(),
            down: health.down,
            ranks: [Rank::BEST; 3],
            follows: [Rank::BEFORE_ALL; 3],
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
            shedding,
            flags: candidate.flags(),
            ports: candidate.ports_at(),
            pods,
            addresses,
            suspect: health.suspect,
            unresponsive,
            aliases,
        };
        if !state.ready || state.drained || state.reserve || is_held || health != IngressHealth::default() {
            visible.set_ranks(candidate.has_routing_flag(routing_flag::HAS_ENDPOINTS), is_held, health.port_up);
        }
        visible
    }

    /// Places a candidate that is not simply working on the ladder.
    #[cold]
    fn set_ranks(&mut self, has_endpoints: bool, is_held: bool, port_up: PerFamily) {
        // A family without addresses gets the ranks of the other one.
        let (rank_v4, follows_v4) = self.family_ranks(self.state.ipv4, has_endpoints, is_held, port_up);
        let (rank_v6, follows_v6) = self.family_ranks(!self.state.ipv6, has_endpoints, is_held, port_up);
        self.state.ranks = [rank_v4, rank_v6, rank_v4.min(rank_v6)];
        self.state.follows = [follows_v4, follows_v6, follows_v4.max(follows_v6)];
    }

    /// Returns the rank of the IPv4 (`v4`) or IPv6 addresses, and the worst rank behind which answers still list them.
    #[inline]
    fn family_ranks(&self, v4: bool, has_endpoints: bool, is_held: bool, port_up: PerFamily) -> (Rank, Rank) {
        let CandidateState { ready, drained, reserve, down, .. } = self.state;
        // Clients resolve an alias for both families.
        let is_suspect = if self.aliases.is_some() { self.is_suspect() } else { self.is_suspect_in(v4) };
        let health = if down.has(v4) {
            Health::Down
        } else if is_suspect {
            Health::Suspect
        } else {
            Health::Up
        };

        let is_degraded = (ready || has_endpoints) && (health == Health::Up || port_up.has(v4));
        let rank = match (ready, health) {
            (true, Health::Up) if drained || reserve || is_held => Rank::new(Step::Reserve, drained),
            (true, Health::Up) => Rank::new(Step::Working, drained),
            _ if is_degraded => Rank::new(Step::Degraded, drained),
            (true, Health::Suspect) => Rank::new(Step::Suspect, drained),
            (true, Health::Down) => Rank::new(Step::Failing, drained),
            (false, _) => Rank::unready(health, drained),
        };
        // Suspect and held addresses may well work, so clients that try all addresses get them last.
        let follows = ready && !drained && (health == Health::Suspect || health == Health::Up && !reserve);
        (rank, if follows { Rank::new(Step::Reserve, true) } else { Rank::BEFORE_ALL })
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

    /// Reports whether this is the client's own cluster, and it is ready, not drained, not overloaded, and has no
    /// suspect address. False for pods of headless Services, whose clients need the pods of all clusters.
    pub fn is_working_own_cluster(&self) -> bool {
        let CandidateState { band, ready, drained, reserve, down, .. } = self.state;
        let is_healthy = !down.any() && self.suspect == [0; 2];
        band == Band::OWN_CLUSTER && ready && !drained && !reserve && is_healthy && self.pods.is_none()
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
