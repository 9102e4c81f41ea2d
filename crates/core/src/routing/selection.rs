//! Bands, and the rules that select the candidates for an answer. All functions are pure.

use super::ladder::{Rank, Step};
use crate::location::DistanceRank;
use crate::settings::FamilyRule;
use crate::table::entry::PerFamily;

/// Group of equally preferred clusters, which have the same SRV priority. Bands with lower values come first
/// in answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Band(u8);

impl Band {
    pub const COUNT: u8 = 2 * DistanceRank::COUNT;
    /// Band of the client's own cluster, unless that is overloaded or suspect.
    pub const OWN_CLUSTER: Band = Band(0);

    /// Returns the preference group of clusters in a distance rank. Overloaded clusters come after all others.
    #[inline]
    pub fn new(distance: DistanceRank, overloaded: bool) -> Band {
        Band(distance.number() | if overloaded { DistanceRank::COUNT } else { 0 })
    }

    /// Returns the preference group with the same distance as this one, for overloaded clusters or for normal ones.
    pub fn overloaded(self, overloaded: bool) -> Band {
        Band::new(DistanceRank::new(self.0 % DistanceRank::COUNT), overloaded)
    }

    /// Returns the preference group that is `steps` places less preferred than this one, or the last possible group.
    pub fn later_by(self, steps: u8) -> Band {
        Band(self.0.saturating_add(steps).min(Band::COUNT - 1))
    }

    pub fn is_overloaded(self) -> bool {
        self.0 >= DistanceRank::COUNT
    }

    #[inline]
    pub fn number(self) -> u8 {
        self.0
    }
}

/// Properties of a candidate (usually a cluster that has the service) that affect its selection and order in
/// the answers to one view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CandidateState {
    pub band: Band,
    /// True if the cluster has a ready endpoint of the service. It is always true if the client gets the pod addresses of a
    /// headless Service, because those include only ready pods.
    pub ready: bool,
    /// True if the cluster's weight for this service is 0, so that it should get no traffic.
    pub drained: bool,
    /// True if the cluster is below `min-ready`, waits to return, or is in a last group of only `addresses`.
    pub reserve: bool,
    pub ipv4: bool,
    pub ipv6: bool,
    /// Address families (IPv4, IPv6) in which all addresses of this cluster are down.
    pub down: PerFamily,
    /// Ranks for IPv4, for IPv6, and the better one of both. A family without addresses has the rank of the other one.
    pub(super) ranks: [Rank; 3],
    /// Worst rank behind which answers still list the candidate, in the same order as `ranks`.
    pub(super) follows: [Rank; 3],
    /// Reason why the candidate takes no part in the answers. `ipv4` and `ipv6` are then false.
    pub(super) omitted: Option<Omission>,
}

impl CandidateState {
    /// Returns the rank of the better address family.
    #[inline]
    pub fn rank(&self) -> Rank {
        self.ranks[RequestedRecords::Targets as usize]
    }

    pub(super) fn omit(&mut self, reason: Omission) {
        self.ipv4 = false;
        self.ipv6 = false;
        self.omitted = Some(reason);
    }

    /// Returns the reason why other candidates rank better.
    pub(super) fn fault(&self) -> Omission {
        self.fault_for(RequestedRecords::Targets)
    }

    fn fault_for(&self, requested: RequestedRecords) -> Omission {
        match self.ranks[requested as usize].step() {
            _ if !self.ready => Omission::NotReady,
            _ if self.is_down(requested) => Omission::Down,
            _ if self.drained => Omission::Drained,
            Step::Working | Step::Reserve if self.reserve => Omission::Reserve,
            Step::Working | Step::Reserve => Omission::MassUnready,
            Step::Degraded | Step::Suspect | Step::Failing => Omission::Suspect,
        }
    }

    #[inline]
    pub fn has_address(&self) -> bool {
        self.ipv4 || self.ipv6
    }

    #[inline]
    pub fn has_family(&self, v4: bool) -> bool {
        if v4 { self.ipv4 } else { self.ipv6 }
    }

    #[inline]
    fn is_down(&self, requested: RequestedRecords) -> bool {
        let down = self.down;
        match requested {
            RequestedRecords::Ipv4 => down.ipv4,
            RequestedRecords::Ipv6 => down.ipv6,
            RequestedRecords::Targets => down.any() & (down.ipv4 | !self.ipv4) & (down.ipv6 | !self.ipv6),
        }
    }
}

/// Kind of records that a query requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestedRecords {
    Ipv4,
    Ipv6,
    /// Targets of SRV records, with the addresses of both families.
    Targets,
}

impl RequestedRecords {
    #[inline]
    pub fn family(v4: bool) -> RequestedRecords {
        if v4 { RequestedRecords::Ipv4 } else { RequestedRecords::Ipv6 }
    }
}

/// Reason why an answer omits a candidate. If several apply, explanations show the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Omission {
    /// The zone file answers for the name, so the query does not reach routing.
    ZoneFile,
    /// The candidate is the ServiceImport of another cluster than the client's.
    ForeignImport,
    /// The ServiceImport of the client's cluster replaces all other candidates.
    ReplacedByImport,
    /// The Service is only for clients in its own cluster.
    NotExposed,
    /// The `order` of the name does not list the cluster.
    Unlisted,
    NotReady,
    Down,
    Drained,
    Suspect,
    /// Most services of the cluster became unready at once.
    MassUnready,
    /// The cluster is below `min-ready`, waits to return, or is in a last group of only `addresses`.
    Reserve,
    /// Another group of the `order` is active.
    Standby,
    /// The group has shares, and this answer goes to another cluster.
    NotDrawn,
    /// The candidate has no address of the requested family.
    NoAddress,
    /// The name has no AAAA records, because an available cluster has only IPv4.
    Ipv6Withheld,
    /// The client could prefer the address to that of its own cluster (RFC 6724).
    OwnClusterPreferred,
}

/// Rule that selects the candidates (clusters that have the service) for an answer.
///
/// The candidates with the best [rank](Rank) are selected. Some others [follow](CandidateState::follows) in later bands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Selection {
    requested: RequestedRecords,
    best: Rank,
    /// True if the addresses of a selected candidate are down.
    has_down: bool,
}

impl Selection {
    /// Returns the rule that picks an answer's clusters from those `candidates` that have an address and satisfy `has`.
    pub fn among<T: AsRef<CandidateState>>(
        candidates: &[T],
        requested: RequestedRecords,
        has: impl Fn(&T) -> bool,
    ) -> Selection {
        let mut ranks = RankSet::default();
        for candidate in candidates.iter().filter(|candidate| candidate.as_ref().has_address() && has(candidate)) {
            ranks.add(candidate.as_ref(), requested);
        }
        ranks.selection(requested)
    }

    #[inline(always)]
    pub fn includes(self, candidate: &CandidateState) -> bool {
        let at = self.requested as usize;
        candidate.has_address() && (candidate.ranks[at] <= self.best || self.best <= candidate.follows[at])
    }

    /// Returns the reason why the answer omits a candidate, or `None` if it is selected.
    pub fn omission(self, candidate: &CandidateState) -> Option<Omission> {
        if !candidate.has_address() {
            return candidate.omitted.or(Some(Omission::NoAddress));
        }
        (!self.includes(candidate)).then(|| candidate.fault_for(self.requested))
    }

    /// Reports whether the answer includes down candidates, because there are no better ones.
    #[inline]
    pub fn fails_open(self) -> bool {
        self.has_down
    }
}

/// Ranks that occur among a service's clusters, as [bits](Rank::bit).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct RankSet {
    all: u16,
    /// Ranks of the clusters whose addresses are down.
    down: u16,
}

impl RankSet {
    #[inline]
    fn add(&mut self, candidate: &CandidateState, requested: RequestedRecords) {
        let bit = candidate.ranks[requested as usize].bit();
        self.all |= bit;
        self.down |= if candidate.is_down(requested) { bit } else { 0 };
    }

    #[inline]
    fn selection(self, requested: RequestedRecords) -> Selection {
        let best = Rank::best_of(self.all);
        Selection { requested, best, has_down: self.down & best.bit() != 0 }
    }
}

/// Summary of a service's candidates (the clusters that could appear in an answer): address families, health, preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CandidateSummary {
    /// Address families (IPv4, IPv6) in which at least one of the service's clusters has an address.
    any: PerFamily,
    /// `ipv4` is true if some available cluster has only IPv4 addresses; `ipv6` likewise. A cluster is available if it is
    /// ready, not drained and not down.
    sole: PerFamily,
    /// Address families of the client's own cluster if answers [keep the client there](Self::keep_client_in), else none.
    own_families: PerFamily,
    /// Ranks of the clusters with an IPv4 address. `ipv6` has the same for IPv6.
    ipv4: RankSet,
    ipv6: RankSet,
    /// Distances from the client at which clusters have addresses, one bit per `DistanceRank`. The first word covers the clusters
    /// with normal load, the second word the overloaded clusters.
    bands: [u64; 2],
    /// True if reported load changes the order or the weights of the clusters.
    loaded: bool,
    /// Two bands (groups of equally preferred clusters) that change places in this answer, because the clusters of the
    /// better band are loaded and give away a part of their clients.
    swapped: Option<(Band, Band)>,
}

impl CandidateSummary {
    #[inline]
    pub fn add(&mut self, candidate: &CandidateState) {
        if candidate.has_address() {
            self.any.ipv4 |= candidate.ipv4;
            self.any.ipv6 |= candidate.ipv6;
            let eligible = candidate.ready & !candidate.drained & !candidate.reserve;
            self.sole.ipv4 |= eligible & !candidate.ipv6 & !candidate.down.ipv4;
            self.sole.ipv6 |= eligible & !candidate.ipv4 & !candidate.down.ipv6;
            if candidate.ipv4 {
                self.ipv4.add(candidate, RequestedRecords::Ipv4);
            }
            if candidate.ipv6 {
                self.ipv6.add(candidate, RequestedRecords::Ipv6);
            }
            self.add_band(candidate.band);
        }
    }

    /// Recomputes which bands (groups of equally preferred clusters) exist, after load or health has moved clusters.
    pub fn set_bands<'c>(&mut self, candidates: impl Iterator<Item = &'c CandidateState>) {
        self.bands = [0; 2];
        for candidate in candidates.filter(|candidate| candidate.has_address()) {
            self.add_band(candidate.band);
        }
    }

    /// Makes answers omit the addresses that a client could prefer to those of its `own_cluster`.
    ///
    /// Resolver libraries sort addresses (RFC 6724 section 6). A pod with a global IPv6 address tries a remote global
    /// address before a unique local clusterIP, and before any IPv4 address. So AAAA records contain only the own cluster,
    /// and a family that the own cluster lacks has no records. Most libraries keep the order of IPv4 addresses.
    pub fn keep_client_in(&mut self, own_cluster: &CandidateState) {
        self.own_families = PerFamily { ipv4: own_cluster.ipv4, ipv6: own_cluster.ipv6 };
    }

    /// Reports whether answers [keep the client in its own cluster](Self::keep_client_in).
    #[inline]
    fn keeps_client(self) -> bool {
        self.own_families.any()
    }

    /// Reports whether A (`v4`) or AAAA answers end after the client's own cluster, unless load puts another one first.
    #[inline]
    pub fn has_only_own_cluster(self, v4: bool) -> bool {
        !v4 && self.keeps_client()
    }

    /// Reports whether the name lacks A or AAAA records only because the client's own cluster lacks that family.
    pub fn hides_family(self, rule: FamilyRule) -> bool {
        [true, false].into_iter().any(|v4| self.family_omission(v4, rule) == Some(Omission::OwnClusterPreferred))
    }

    #[inline]
    pub fn has_ipv6(self) -> bool {
        self.any.ipv6
    }

    pub fn set_loaded(&mut self) {
        self.loaded = true;
    }

    #[inline]
    fn add_band(&mut self, band: Band) {
        self.bands[usize::from(band.0 / DistanceRank::COUNT)] |= 1 << (band.0 % DistanceRank::COUNT);
    }

    #[inline]
    pub fn is_loaded(&self) -> bool {
        self.loaded
    }

    /// Swaps two groups of equally preferred clusters in this answer, so that `next` takes load from `best`.
    pub fn swap_bands(&mut self, best: Band, next: Band) {
        self.swapped = Some((best, next));
    }

    /// Returns the bands (groups of equally preferred clusters) that have an address, most preferred first.
    #[inline]
    pub fn bands(self) -> impl Iterator<Item = Band> {
        let [mut normal, mut overloaded] = self.bands;
        std::iter::from_fn(move || {
            let next = if normal != 0 {
                let next = normal.trailing_zeros() as u8;
                normal &= normal - 1;
                Band(next)
            } else if overloaded != 0 {
                let next = overloaded.trailing_zeros() as u8;
                overloaded &= overloaded - 1;
                Band(DistanceRank::COUNT | next)
            } else {
                return None;
            };
            Some(match self.swapped {
                None => next,
                Some((best, second)) if best == next => second,
                Some((best, second)) if second == next => best,
                Some(_) => next,
            })
        })
    }

    /// Returns the rule that selects the clusters for an answer with A records (`v4`) or AAAA records.
    #[inline]
    pub fn selection(self, v4: bool) -> Selection {
        let ranks = if v4 { self.ipv4 } else { self.ipv6 };
        ranks.selection(RequestedRecords::family(v4))
    }

    /// Returns whether the name `SERVICE.NAMESPACE.ZONE` has A records, and whether it has AAAA records.
    #[inline]
    pub fn families(self, rule: FamilyRule) -> (bool, bool) {
        (self.family_omission(true, rule).is_none(), self.family_omission(false, rule).is_none())
    }

    /// Returns the reason why the name `SERVICE.NAMESPACE.ZONE` has no A (`v4`) or AAAA records, or `None` if it has some.
    #[inline]
    pub fn family_omission(self, v4: bool, rule: FamilyRule) -> Option<Omission> {
        if !self.any.has(v4) {
            Some(Omission::NoAddress)
        } else if !v4 && self.withholds_ipv6(rule) {
            Some(Omission::Ipv6Withheld)
        } else if self.keeps_client() && !self.own_families.has(v4) {
            Some(Omission::OwnClusterPreferred)
        } else {
            None
        }
    }

    /// Reports whether answers omit the service's AAAA records although it has IPv6 addresses.
    ///
    /// Most clients prefer IPv6, so they would never use a cluster that has only IPv4. `FamilyRule::Common` therefore omits
    /// AAAA records while such a cluster is available, unless another available cluster has only IPv6.
    #[inline]
    pub fn withholds_ipv6(self, rule: FamilyRule) -> bool {
        rule == FamilyRule::Common && self.any.ipv6 && self.sole.ipv4 && !self.sole.ipv6
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NamedCandidate(&'static str, CandidateState);

    impl AsRef<CandidateState> for NamedCandidate {
        fn as_ref(&self) -> &CandidateState {
            &self.1
        }
    }

    /// Creates candidates from codes: `r` ready, `d` drained, `4` IPv4, `6` IPv6, `x` IPv4 that is down, `y`
    /// IPv6 that is down.
    fn candidates(list: &[&'static str]) -> Vec<NamedCandidate> {
        let state = |text: &'static str| {
            let ready = text.contains('r');
            let drained = text.contains('d');
            let rank = |works| {
                let step = if drained { Step::Reserve } else { Step::Working };
                Rank::new(if ready && works { step } else { Step::Failing }, drained)
            };
            let ranks = [text.contains('4'), text.contains('6'), text.contains(['4', '6'])].map(rank);
            CandidateState {
                band: Band::new(DistanceRank::ELSEWHERE, false),
                ready,
                drained,
                reserve: false,
                ipv4: text.contains(['4', 'x']),
                ipv6: text.contains(['6', 'y']),
                down: PerFamily { ipv4: text.contains('x'), ipv6: text.contains('y') },
                ranks,
                follows: [Rank::BEFORE_ALL; 3],
                omitted: None,
            }
        };
        list.iter().map(|text| NamedCandidate(text, state(text))).collect()
    }

    fn summary(candidates: &[NamedCandidate]) -> CandidateSummary {
        let mut summary = CandidateSummary::default();
        candidates.iter().for_each(|c| summary.add(&c.1));
        summary
    }

    #[test]
    fn a_target_is_down_only_if_all_its_families_are() {
        for (list, expected, fails_open) in [
            (&["r4", "rx"][..], &["r4"][..], false),
            (&["rx6", "ry4", "r4"], &["rx6", "ry4", "r4"], false),
            (&["rxy", "r4", "d4"], &["r4"], false),
            (&["rxy", "rx"], &["rxy", "rx"], true),
            (&["rx", "4"], &["rx", "4"], true),
            (&["rx", "rd4"], &["rd4"], false),
        ] {
            let candidates = candidates(list);
            let selection = Selection::among(&candidates, RequestedRecords::Targets, |_| true);
            let selected: Vec<&str> = candidates.iter().filter(|c| selection.includes(&c.1)).map(|c| c.0).collect();
            assert_eq!((&selected[..], selection.fails_open()), (expected, fails_open), "{list:?}");
        }
    }

    #[test]
    fn ipv6_is_withheld_only_while_an_available_candidate_needs_ipv4_and_none_needs_ipv6() {
        for (list, common, any) in [
            (&["r4", "4"][..], (true, false), (true, false)),
            (&["r46", "r4"], (true, false), (true, true)),
            (&["r46", "r6"], (true, true), (true, true)),
            (&["r46", "r46"], (true, true), (true, true)),
            (&["r4", "r6"], (true, true), (true, true)),
            // Not ready, drained, down, or without an address yet.
            (&["r46", "4"], (true, true), (true, true)),
            (&["r46", "rd4"], (true, true), (true, true)),
            (&["r46", "rx"], (true, true), (true, true)),
            (&["r46", "r"], (true, true), (true, true)),
            (&["r46", "r4", "ry"], (true, false), (true, true)),
            (&["r46", "r4", "6"], (true, false), (true, true)),
            (&["4", "6"], (true, true), (true, true)),
            (&["r6", "r"], (false, true), (false, true)),
            (&["r"], (false, false), (false, false)),
            (&[], (false, false), (false, false)),
        ] {
            let summary = summary(&candidates(list));
            assert_eq!(summary.families(FamilyRule::Common), common, "{list:?}");
            assert_eq!(summary.families(FamilyRule::Any), any, "{list:?}");
        }
    }

    #[test]
    fn bands_without_addresses_are_omitted() {
        let band = |distance, overloaded| Band::new(DistanceRank::new(distance), overloaded);
        let mut summary = CandidateSummary::default();
        assert_eq!(summary.bands().next(), None);
        for (band, ipv4) in [
            (band(3, false), true),
            (band(2, false), false),
            (band(0, true), true),
            (band(63, false), true),
            (band(200, true), true),
            (band(0, false), true),
        ] {
            summary.add(&CandidateState { band, ipv4, ..candidates(&[""])[0].1 });
        }
        let expected = [(0, false), (3, false), (63, false), (0, true), (63, true)]
            .map(|(distance, overloaded)| band(distance, overloaded));
        assert_eq!(summary.bands().collect::<Vec<_>>(), expected);
    }
}
