//! Candidates of an entry. A candidate is usually a cluster that has the service.

use std::num::NonZero;

use super::facts::StoredFacts;
use super::{
    ADDRESSES_AT, AddressSpan, AddressSpans, CANDIDATE_OCTETS, CLUSTER_AT, COUNTS_AT, DRAIN_SHARE_AT, FACTS_AT,
    FLAGS_AT, GROUP_AT, HEALTH_AT, PASSES_AT, PORTS_AT, ROUTING_FLAGS_AT, SUSPECTS_AT, TAKES_AT, WEIGHT_AT,
    WEIGHT_PERCENT_AT, u16_at, u32_at,
};
use crate::ladder::{Facts, Pods};
use crate::load::LoadShares;
use crate::location::{DistanceRank, Proximity};
use crate::model::{ClusterId, Health};

/// Decoder for the fixed-size fields of a candidate, which is usually one cluster that has the service.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CandidateEntry {
    pub(super) fields: [u8; CANDIDATE_OCTETS],
}

/// Bit flags of a candidate (one cluster that has the service). Encoded pods also use two of them: [`STATIC`](flag::STATIC)
/// and [`NAME_TOO_LONG`](flag::NAME_TOO_LONG).
pub(crate) mod flag {
    /// Flag of a candidate whose ingress (load balancer) addresses are served to other clusters and external clients.
    pub const EXPOSED: u8 = 1;
    /// Flag of a candidate whose Service is headless and has ready pods; [`HEADLESS`] is set too.
    pub const PODS: u8 = 1 << 1;
    /// Flag of a cluster or pod whose DNS name is overridden by the zone file. The file has records at that name, or a zone
    /// cut or DNAME above it. SRV answers then omit the addresses of that name.
    pub const STATIC: u8 = 1 << 2;
    /// Flag of a cluster or pod that has no DNS name, because the name would exceed the length limits of DNS.
    pub const NAME_TOO_LONG: u8 = 1 << 3;
    /// Flag of a candidate whose Service has `clusterIP: None`.
    pub const HEADLESS: u8 = 1 << 4;
    /// Flag of a candidate whose [load shares](super::CandidateEntry::load_shares) follow from an autoscaler.
    pub const AUTOSCALED: u8 = 1 << 5;
    /// Flag of a candidate that stands for a cluster's ServiceImport (Multi-Cluster Services API). Clients inside that
    /// cluster get only this candidate in their answers. All other clients never get it.
    pub const IMPORT: u8 = 1 << 6;
}

/// Flags about the ingress (load balancer) addresses of a candidate, which is one cluster that has the service.
pub(super) mod ingress_flag {
    // A cluster has two candidates if external and internal clients get different addresses.
    pub const EXTERNAL_ONLY: u8 = 1;
    pub const INTERNAL_ONLY: u8 = 1 << 1;
    /// Flag of a candidate whose load balancers have host names, which are returned as CNAME records instead
    /// of addresses.
    pub const ALIASES: u8 = 1 << 2;
    /// Flag of a candidate that has no clusterIPs, so clients in its own cluster get its load balancer addresses too.
    pub const GATEWAY: u8 = 1 << 3;
}

/// Group of a cluster that the `order` of the service does not list.
pub(crate) const UNLISTED: u16 = u16::MAX;

/// Flags for the choice among the candidates.
pub(crate) mod routing_flag {
    /// Flag of a candidate whose weight is its share of the group's answers, whatever its distance.
    pub const SHARE: u8 = 1;
    /// Flag of the first candidate if the zone file answers some queries for the name, so that the fast path must not.
    pub const OVERRIDDEN: u8 = 1 << 1;
    /// Flag of a cluster with `addresses`.
    pub const FIXED: u8 = 1 << 2;
    /// Flag of a cluster in a last group of only `addresses`. It is in reserve at best.
    pub const MAINTENANCE_PAGE: u8 = 1 << 3;
    /// Flag of the first candidate if the entry ends with client rules.
    pub const CLIENT_RULES: u8 = 1 << 4;
}

/// Fields of a candidate that follow from an order.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Place {
    pub weight: u16,
    /// Number of the cluster's group, or [`UNLISTED`].
    pub group: u16,
    /// Bits of [`routing_flag`].
    pub flags: u8,
}

impl Place {
    pub const OCTETS: usize = 5;

    pub(super) fn to_octets(self) -> [u8; Place::OCTETS] {
        let [weight_low, weight_high] = self.weight.to_le_bytes();
        let [group_low, group_high] = self.group.to_le_bytes();
        [weight_low, weight_high, group_low, group_high, self.flags]
    }
}

/// One flag per address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PerFamily {
    pub ipv4: bool,
    pub ipv6: bool,
}

impl PerFamily {
    #[inline]
    pub fn any(self) -> bool {
        self.ipv4 | self.ipv6
    }

    #[inline]
    pub fn has(self, v4: bool) -> bool {
        if v4 { self.ipv4 } else { self.ipv6 }
    }
}

impl CandidateEntry {
    #[inline]
    pub fn cluster(self) -> ClusterId {
        ClusterId(u16_at(&self.fields, CLUSTER_AT))
    }

    #[inline]
    pub fn weight(self) -> u16 {
        u16_at(&self.fields, WEIGHT_AT)
    }

    /// Reports whether a client's answers may contain this candidate. `proximity`: how near its cluster is to the client.
    #[inline]
    pub fn is_visible_from(self, proximity: Proximity) -> bool {
        proximity.distance == DistanceRank::OWN_CLUSTER
            || proximity.reaches_pods && self.has(flag::HEADLESS)
            || self.has(flag::EXPOSED)
    }

    /// Reports whether the candidate is served to clients inside clusters (`internal` is true) or outside (false).
    #[inline]
    pub fn is_for(self, internal: bool) -> bool {
        self.fields[HEALTH_AT] & (if internal { ingress_flag::EXTERNAL_ONLY } else { ingress_flag::INTERNAL_ONLY }) == 0
    }

    /// Reports whether clients in the candidate's own cluster also get its ingress addresses, see
    /// [`ingress_flag::GATEWAY`].
    #[inline]
    pub fn is_behind_gateway(self) -> bool {
        self.fields[HEALTH_AT] & ingress_flag::GATEWAY != 0
    }

    #[inline]
    pub fn has(self, flag: u8) -> bool {
        self.flags() & flag != 0
    }

    #[inline]
    pub fn flags(self) -> u8 {
        self.fields[FLAGS_AT]
    }

    /// Returns the shares with which the load of the name's Services moves clients.
    #[inline]
    pub fn load_shares(self) -> LoadShares {
        let passes = self.fields[PASSES_AT];
        let takes = self.fields[TAKES_AT];
        LoadShares { passes, takes, is_autoscaled: self.has(flag::AUTOSCALED) }
    }

    /// Returns the value of the annotation `signpost.dev/weight`, from 0 to 100.
    #[inline]
    pub fn weight_percent(self) -> u8 {
        self.fields[WEIGHT_PERCENT_AT]
    }

    /// Reports whether the candidate's load balancer needs special handling, for example because addresses are
    /// suspect or it has host names. If not, the three bytes at [`HEALTH_AT`] are 0 and need no decoding.
    #[inline]
    pub fn has_ingress_details(self) -> bool {
        self.fields[HEALTH_AT..GROUP_AT] != [0; 3]
    }

    /// Returns the numbers of suspect IPv4 and IPv6 ingress addresses. They are stored last in their family.
    #[inline]
    pub fn suspect_counts(self) -> [u8; 2] {
        [self.fields[SUSPECTS_AT], self.fields[SUSPECTS_AT + 1]]
    }

    /// Returns the facts for clients that get the load balancer. They lack the state of the whole cluster.
    #[inline]
    pub fn facts(self) -> Facts {
        // Clients resolve an alias for both families.
        let has_aliases = self.aliases_at().is_some();
        let families = if has_aliases { PerFamily { ipv4: true, ipv6: true } } else { self.ingress_families() };
        Facts {
            is_drained: self.weight() == 0,
            is_maintenance_page: self.is_maintenance_page(),
            ..self.stored_facts().decode(families)
        }
    }

    /// Returns the facts for clients that get the clusterIP or the pods.
    #[inline]
    pub fn facts_inside(self) -> Facts {
        let mut facts = self.facts().without_load_balancer();
        // The entry lists only the pods that Kubernetes publishes.
        if self.has(flag::PODS) {
            facts.pods = Pods::Ready;
        }
        facts
    }

    #[inline]
    pub(super) fn stored_facts(self) -> StoredFacts {
        StoredFacts(u16_at(&self.fields, FACTS_AT))
    }

    /// Reports whether all [facts](CandidateEntry::facts) have their defaults, so that the ladder need not be asked.
    #[inline]
    pub fn has_no_fault(self) -> bool {
        self.stored_facts() == StoredFacts::NO_FAULT && self.weight() > 0 && !self.is_maintenance_page()
    }

    /// Returns the same as [`Facts::is_ready`].
    #[inline]
    pub fn is_ready(self) -> bool {
        self.stored_facts().is_ready()
    }

    #[inline]
    pub fn is_maintenance_page(self) -> bool {
        self.has_routing_flag(routing_flag::MAINTENANCE_PAGE)
    }

    /// Returns the number of the candidate's group, or [`UNLISTED`]. Lower numbers get the traffic first.
    #[inline]
    pub fn group(self) -> u16 {
        u16_at(&self.fields, GROUP_AT)
    }

    /// Returns the candidate with an encoded [`Place`] instead of its own.
    #[inline]
    pub fn with_place(mut self, place: [u8; Place::OCTETS]) -> CandidateEntry {
        let [weight_low, weight_high, group_low, group_high, routing_flags] = place;
        self.fields[WEIGHT_AT] = weight_low;
        self.fields[WEIGHT_AT + 1] = weight_high;
        self.fields[GROUP_AT] = group_low;
        self.fields[GROUP_AT + 1] = group_high;
        self.fields[ROUTING_FLAGS_AT] = routing_flags;
        self
    }

    /// Returns the candidate with the weight 0.
    pub fn drained(mut self) -> CandidateEntry {
        self.fields[WEIGHT_AT..FLAGS_AT].fill(0);
        self
    }

    /// Returns the candidate as it would be without a ready endpoint and with all ingress addresses down. This shows what
    /// the answers would be if its cluster failed.
    #[cold]
    pub fn failed(mut self) -> CandidateEntry {
        let mut facts = self.facts();
        facts.pods = Pods::Missing;
        facts.has_false_condition = false;
        for probes in [&mut facts.ipv4, &mut facts.ipv6].into_iter().flatten() {
            *probes = Health::Down.into();
        }
        self.fields[FACTS_AT..TAKES_AT].copy_from_slice(&StoredFacts::new(&facts).0.to_le_bytes());
        self.fields[FLAGS_AT] &= !flag::PODS;
        // All addresses are down now, so none is suspect.
        self.fields[SUSPECTS_AT..GROUP_AT].fill(0);
        self
    }

    /// Returns the share of answers that a gradual drain of the service has moved away, in 255ths.
    #[inline]
    pub fn drain_share(self) -> u8 {
        self.fields[DRAIN_SHARE_AT]
    }

    #[inline]
    pub fn has_routing_flag(self, flag: u8) -> bool {
        self.fields[ROUTING_FLAGS_AT] & flag != 0
    }

    /// Returns the offset of the candidate's addresses within the service's encoded entry.
    #[inline]
    pub fn addresses_at(self) -> u32 {
        u32_at(&self.fields, ADDRESSES_AT)
    }

    /// Returns the offset in the service's entry where the list of load balancer host names ends; `None` without a list.
    #[inline]
    pub fn aliases_at(self) -> Option<NonZero<u32>> {
        if self.fields[HEALTH_AT] & ingress_flag::ALIASES == 0 { None } else { NonZero::new(self.addresses_at()) }
    }

    /// Returns the offset of the candidate's port list within the service's encoded entry.
    #[inline]
    pub fn ports_at(self) -> u32 {
        u32_at(&self.fields, PORTS_AT)
    }

    /// Returns the candidate's address counts: `[ingress IPv4, clusterIP IPv4, ingress IPv6, clusterIP IPv6]`. The
    /// addresses are stored in this order.
    #[inline]
    pub(super) fn counts(self) -> [u32; 4] {
        let fields = self.fields;
        let ingress_v4 = fields[COUNTS_AT];
        let ingress_v6 = fields[COUNTS_AT + 1];
        let cluster_v4 = fields[COUNTS_AT + 2];
        let cluster_v6 = fields[COUNTS_AT + 3];
        [ingress_v4, cluster_v4, ingress_v6, cluster_v6].map(u32::from)
    }

    /// Returns the families in which the candidate has ingress addresses.
    #[inline]
    fn ingress_families(self) -> PerFamily {
        let [ingress_v4, _, ingress_v6, _] = self.counts();
        PerFamily { ipv4: ingress_v4 > 0, ipv6: ingress_v6 > 0 }
    }

    #[inline]
    pub fn ingress(self) -> AddressSpans {
        let [ingress_v4, cluster_v4, ingress_v6, _] = self.counts();
        let at = self.addresses_at();
        AddressSpans {
            v4: AddressSpan { offset: at, count: ingress_v4 },
            v6: AddressSpan { offset: at + 4 * (ingress_v4 + cluster_v4), count: ingress_v6 },
        }
    }

    #[inline]
    pub fn cluster_ips(self) -> AddressSpans {
        let [ingress_v4, cluster_v4, ingress_v6, cluster_v6] = self.counts();
        let at = self.addresses_at();
        AddressSpans {
            v4: AddressSpan { offset: at + 4 * ingress_v4, count: cluster_v4 },
            v6: AddressSpan { offset: at + 4 * (ingress_v4 + cluster_v4) + 16 * ingress_v6, count: cluster_v6 },
        }
    }

    /// Returns the offset of the candidate's pod list within the service's encoded entry. Valid if [`flag::PODS`] is set.
    pub fn pods_at(self) -> u32 {
        let [ingress_v4, cluster_v4, ingress_v6, cluster_v6] = self.counts();
        self.addresses_at() + 4 * (ingress_v4 + cluster_v4) + 16 * (ingress_v6 + cluster_v6)
    }
}
