//! Bands, and the rules that select the candidates for an answer. All functions are pure.

use crate::ladder::{self, Cause, Family, Rank, Ranks, Standing};
use crate::location::DistanceRank;
use crate::settings::FamilyRule;
use crate::table::entry::PerFamily;

/// Group of equally preferred clusters, which have the same SRV priority. Bands with lower values come first
/// in answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Band(u8);

impl Band {
    pub const COUNT: u8 = 2 * DistanceRank::COUNT;
    /// Band of the client's own cluster, unless that is held or suspect.
    pub const OWN_CLUSTER: Band = Band(0);

    /// Returns the preference group of clusters in a distance rank.
    #[inline]
    pub fn new(distance: DistanceRank) -> Band {
        Band(distance.number())
    }

    /// Returns the band for a cluster of this band in which most services became unready at once. It follows all distances.
    pub fn held(self) -> Band {
        Band(self.0 | DistanceRank::COUNT)
    }

    /// Returns the preference group that is `steps` places less preferred than this one, or the last possible group.
    pub fn later_by(self, steps: u8) -> Band {
        Band(self.0.saturating_add(steps).min(Band::COUNT - 1))
    }

    /// Reports whether the band follows those of all distances.
    pub fn is_behind_all_distances(self) -> bool {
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
    pub standing: Standing,
    /// True if the cluster's objects show no fault. It is always true if the client gets the pod addresses of a headless
    /// Service, because those include only ready pods.
    pub ready: bool,
    /// True if the cluster's weight for this service is 0, so that it should get no traffic.
    pub drained: bool,
    pub ipv4: bool,
    pub ipv6: bool,
    /// Address families (IPv4, IPv6) in which all addresses of this cluster are down.
    pub down: PerFamily,
    /// Reason why the candidate takes no part in the answers. `ipv4` and `ipv6` are then false.
    pub(super) omitted: Option<Omission>,
}

impl CandidateState {
    pub(super) fn omit(&mut self, reason: Omission) {
        self.ipv4 = false;
        self.ipv6 = false;
        self.omitted = Some(reason);
    }

    /// Returns the reason why other candidates rank better in a family.
    pub(super) fn fault(&self, family: Family) -> Omission {
        match self.standing.cause(family) {
            _ if !self.ready => Omission::NotReady,
            Some(Cause::MissingPods | Cause::FalseCondition) => Omission::NotReady,
            Some(Cause::FailedProbe) if self.is_down(family) => Omission::Down,
            Some(Cause::FailedProbe) => Omission::Suspect,
            Some(Cause::Drained) => Omission::Drained,
            Some(Cause::Held) => Omission::MassUnready,
            Some(Cause::Lost) => Omission::Lost,
            Some(Cause::MaintenancePage | Cause::BelowMinimum | Cause::Waiting) => Omission::Reserve,
            Some(Cause::NoAddress | Cause::Absent) => Omission::NoAddress,
            None => Omission::Standby,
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
    fn is_down(&self, family: Family) -> bool {
        let down = self.down;
        match family {
            Family::Ipv4 => down.ipv4,
            Family::Ipv6 => down.ipv6,
            Family::Better => down.any() & (down.ipv4 | !self.ipv4) & (down.ipv6 | !self.ipv6),
        }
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
    /// No other voter reaches the load balancer of this instance's own cluster.
    Lost,
    /// The cluster is below `min-ready`, waits to return, or is in a last group of only `addresses`.
    Reserve,
    /// Another group of the `order` is active.
    Standby,
    /// This answer goes to another cluster, because of the group's shares, load or a gradual drain.
    NotDrawn,
    /// The candidate has no address of the requested family.
    NoAddress,
    /// The name has no AAAA records, because an available cluster has only IPv4.
    Ipv6Withheld,
    /// The name has no AAAA records, because IPv4 works and all IPv6 addresses fail.
    Ipv6Failing,
    /// The client could prefer the address to that of its own cluster (RFC 6724).
    OwnClusterPreferred,
}

/// Rule that selects the candidates (clusters that have the service) for an answer.
///
/// The candidates with the best [rank](Rank) are selected. Some others [follow](Standing::is_listed) in later bands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Selection {
    family: Family,
    best: Rank,
    /// True if the addresses of a selected candidate are down.
    has_down: bool,
}

impl Selection {
    /// Returns the rule that picks an answer's clusters from those `candidates` that have an address and satisfy `has`.
    pub fn among<T: AsRef<CandidateState>>(candidates: &[T], family: Family, has: impl Fn(&T) -> bool) -> Selection {
        let mut ranks = RankSet::default();
        for candidate in candidates.iter().filter(|candidate| candidate.as_ref().has_address() && has(candidate)) {
            ranks.add(candidate.as_ref(), family);
        }
        ranks.selection(family)
    }

    #[inline(always)]
    pub fn includes(self, candidate: &CandidateState) -> bool {
        candidate.has_address() && candidate.standing.is_listed(self.family, self.best)
    }

    /// Reports whether the answer includes a candidate because no other one ranks better, and not only as a spare.
    pub fn is_best(self, candidate: &CandidateState) -> bool {
        candidate.has_address() && candidate.standing.rank(self.family) == self.best
    }

    /// Returns the reason why the answer omits a candidate, or `None` if it is selected.
    pub fn omission(self, candidate: &CandidateState) -> Option<Omission> {
        if !candidate.has_address() {
            return candidate.omitted.or(Some(Omission::NoAddress));
        }
        (!self.includes(candidate)).then(|| candidate.fault(self.family))
    }

    /// Reports whether the answer includes down candidates, because there are no better ones.
    #[inline]
    pub fn fails_open(self) -> bool {
        self.has_down
    }
}

/// Ranks that occur among a service's clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct RankSet {
    all: Ranks,
    /// Ranks of the clusters whose addresses are down.
    down: Ranks,
}

impl RankSet {
    #[inline]
    fn add(&mut self, candidate: &CandidateState, family: Family) {
        let rank = candidate.standing.rank(family);
        self.all.insert_if(true, rank);
        self.down.insert_if(candidate.is_down(family), rank);
    }

    #[inline]
    fn selection(self, family: Family) -> Selection {
        let best = self.all.best();
        Selection { family, best, has_down: self.down.contains(best) }
    }
}

/// Summary of a service's candidates (the clusters that could appear in an answer): address families, health, preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CandidateSummary {
    /// Address families (IPv4, IPv6) in which at least one of the service's clusters has an address.
    any: PerFamily,
    /// `ipv4` is true if some [available](Standing::is_available) cluster has only IPv4 addresses; `ipv6` likewise.
    sole: PerFamily,
    /// Address families of the client's own cluster if answers [keep the client there](Self::keep_client_in), else none.
    own_families: PerFamily,
    /// Ranks of the clusters with an IPv4 address. `ipv6` has the same for IPv6.
    ipv4: RankSet,
    ipv6: RankSet,
    /// Bands in which clusters have addresses, one bit for each.
    bands: [u64; 2],
}

impl CandidateSummary {
    #[inline]
    pub fn add(&mut self, candidate: &CandidateState) {
        if candidate.has_address() {
            self.any.ipv4 |= candidate.ipv4;
            self.any.ipv6 |= candidate.ipv6;
            self.sole.ipv4 |= candidate.standing.is_available(Family::Ipv4) & !candidate.ipv6;
            self.sole.ipv6 |= candidate.standing.is_available(Family::Ipv6) & !candidate.ipv4;
            if candidate.ipv4 {
                self.ipv4.add(candidate, Family::Ipv4);
            }
            if candidate.ipv6 {
                self.ipv6.add(candidate, Family::Ipv6);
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

    /// Reports whether the name lacks A or AAAA records only as long as a failure lasts, or the client's own cluster works.
    pub fn hides_family(self, rule: FamilyRule) -> bool {
        let mut omissions = [true, false].into_iter().filter_map(|v4| self.family_omission(v4, rule));
        omissions.any(|omission| matches!(omission, Omission::OwnClusterPreferred | Omission::Ipv6Failing))
    }

    #[inline]
    pub fn has_ipv6(self) -> bool {
        self.any.ipv6
    }

    #[inline]
    fn add_band(&mut self, band: Band) {
        self.bands[usize::from(band.0 / DistanceRank::COUNT)] |= 1 << (band.0 % DistanceRank::COUNT);
    }

    /// Returns the bands (groups of equally preferred clusters) that have an address, most preferred first.
    #[inline]
    pub fn bands(self) -> impl Iterator<Item = Band> {
        let [mut first_half, mut second_half] = self.bands;
        std::iter::from_fn(move || {
            if first_half != 0 {
                let next = first_half.trailing_zeros() as u8;
                first_half &= first_half - 1;
                Some(Band(next))
            } else if second_half != 0 {
                let next = second_half.trailing_zeros() as u8;
                second_half &= second_half - 1;
                Some(Band(DistanceRank::COUNT | next))
            } else {
                None
            }
        })
    }

    /// Returns the rule that selects the clusters for an answer with A records (`v4`) or AAAA records.
    #[inline]
    pub fn selection(self, v4: bool) -> Selection {
        let ranks = if v4 { self.ipv4 } else { self.ipv6 };
        ranks.selection(Family::new(v4))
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
        } else if !v4 && ladder::withholds_failing_ipv6(self.ipv4.all.best(), self.ipv6.all.best()) {
            Some(Omission::Ipv6Failing)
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
    use crate::ladder::{Facts, Pods, Probes};
    use crate::model::Health;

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
            let probes = |up, down| match (text.contains(up), text.contains(down)) {
                (_, true) => Some(Health::Down.into()),
                (has_address, false) => has_address.then(Probes::default),
            };
            let facts = Facts {
                pods: if ready { Pods::Ready } else { Pods::Missing },
                is_drained: drained,
                ipv4: probes('4', 'x'),
                ipv6: probes('6', 'y'),
                ..Facts::default()
            };
            CandidateState {
                band: Band::new(DistanceRank::ELSEWHERE),
                standing: facts.standing(),
                ready,
                drained,
                ipv4: facts.ipv4.is_some(),
                ipv6: facts.ipv6.is_some(),
                down: PerFamily { ipv4: text.contains('x'), ipv6: text.contains('y') },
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
            (&["rx", "4"], &["rx"], true),
            (&["rx", "rd4"], &["rd4"], false),
        ] {
            let candidates = candidates(list);
            let selection = Selection::among(&candidates, Family::Better, |_| true);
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
            // IPv4 works, and all IPv6 addresses fail.
            (&["r4y", "r4y"], (true, false), (true, false)),
            (&["rd4", "6"], (true, false), (true, false)),
            (&["r4y", "r46"], (true, true), (true, true)),
            (&["rxy"], (true, true), (true, true)),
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
        let band = |distance, is_held| {
            let band = Band::new(DistanceRank::new(distance));
            if is_held { band.held() } else { band }
        };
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
            .map(|(distance, is_held)| band(distance, is_held));
        assert_eq!(summary.bands().collect::<Vec<_>>(), expected);
    }
}
