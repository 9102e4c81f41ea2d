//! Targets of an answer, with their priorities, weights and ports (RFC 2782).

use std::cmp::Ordering;

use super::view::in_band;
use super::{LeftCluster, MoveScope, Scratch, Selection, ServiceView, TieBreaker, VisibleCandidate};
use crate::dns::wire::record::MAX_RRSET_OCTETS;
use crate::ladder::Family;
use crate::random::Random;
use crate::table::ServiceEntry;
use crate::table::entry::{Host, PortEntry, flag};

/// SRV records that are selected for one answer. [`ServiceView::for_each_target`] lists them.
pub struct Targets<'a> {
    requested: RequestedPorts<'a>,
    pub selection: Selection,
    scale: WeightScale,
    /// Random subset of the SRV records, if the answer cannot contain all of them; otherwise `None`.
    sample: Option<TargetSample>,
}

/// Ports of a service for which a query requests SRV records.
#[derive(Clone, Copy)]
pub enum RequestedPorts<'a> {
    /// All ports, for an SRV query without `_port._proto` labels. `only_named` leaves out the ports that have no name.
    All { only_named: bool },
    /// One port, for a query for `_port._proto.SERVICE...`. Each cluster's ports match by the name and protocol of `port`.
    /// `list` is a shortcut: a cluster whose encoded port list is at this offset has exactly `port` and needs no search.
    /// With `None`, the ports of every cluster are searched.
    Named { port: PortEntry<'a>, list: Option<u32> },
}

impl RequestedPorts<'_> {
    #[inline]
    fn matches(&self, port: &PortEntry<'_>) -> bool {
        match self {
            RequestedPorts::All { only_named } => !port.repeats_number() && (port.has_label() || !only_named),
            RequestedPorts::Named { port: requested, .. } => port.is_named_like(requested) && !port.repeats(),
        }
    }
}

/// Target, priority, weight and port of an SRV record.
pub struct SrvTarget<'a, 's> {
    pub candidate: &'s VisibleCandidate,
    pub name: TargetName<'a>,
    pub numbers: SrvNumbers,
}

/// Priority, weight and port of an SRV record.
pub type SrvNumbers = [u16; 3];

/// Target of an SRV record: the pod and cluster labels before `SERVICE.NAMESPACE.ZONE`, or a load balancer's host name.
#[derive(Clone, Copy)]
pub struct TargetName<'a> {
    pub host: Option<Host<'a>>,
    /// Cluster's label in wire form. If empty, the target is the service's own name.
    pub cluster: &'a [u8],
    /// Host name of the load balancer in wire form, which is the whole target.
    pub alias: Option<&'a [u8]>,
}

impl<'a> TargetName<'a> {
    /// Returns the target `CLUSTER.SERVICE.NAMESPACE.ZONE`. `label` is the cluster's name in wire form.
    #[inline(always)]
    pub fn for_cluster(label: &'a [u8]) -> TargetName<'a> {
        TargetName { host: None, cluster: label, alias: None }
    }

    /// Returns the length in octets of the pod and cluster labels that precede the service's name.
    #[inline(always)]
    pub fn len(&self) -> usize {
        self.host.map_or(0, |host| 1 + host.label().len()) + self.cluster.len()
    }
}

/// Step in SRV priority between groups of equally preferred clusters. Unhealthy clusters get the values in between.
pub(super) const PRIORITY_STEP: u16 = 10;

/// Factor from the weights of an answer's targets to the weights in their SRV records.
///
/// HAProxy divides SRV weights by 256, and nginx needs memory in proportion to them. So the records get the smallest
/// multiples of 256 that keep the ratios: 80:20 becomes 1024:256. If these exceed 16 bits, the highest weight is 65535.
#[derive(Clone, Copy)]
pub(super) struct WeightScale {
    numerator: u64,
    denominator: u64,
}

impl WeightScale {
    /// SRV weight of each target if all are equal.
    pub const UNIT: u32 = 256;

    /// Returns the scale for `weights`, which must be above 0.
    #[inline]
    pub fn new(weights: impl Iterator<Item = u32>) -> WeightScale {
        let mut divisor = 0;
        let mut highest = 1;
        for weight in weights {
            // Usually all weights are equal.
            if weight != divisor {
                divisor = greatest_common_divisor(weight, divisor);
                highest = highest.max(weight);
            }
        }
        let fits = u64::from(highest) < u64::from(divisor) * u64::from(WeightScale::UNIT);
        let (numerator, denominator) = if fits { (WeightScale::UNIT, divisor) } else { (u16::MAX.into(), highest) };
        WeightScale { numerator: numerator.into(), denominator: denominator.into() }
    }

    /// Returns the SRV weight, at least 1, for one of the weights that [`WeightScale::new`] has received.
    #[inline]
    pub fn apply(self, weight: u32) -> u16 {
        (u64::from(weight) * self.numerator / self.denominator).max(1) as u16
    }
}

#[inline]
fn greatest_common_divisor(mut a: u32, mut b: u32) -> u32 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

/// Parts into which a cluster's weight is split among the host names of its load balancer. All numbers from 1 to 8 divide it.
const WEIGHT_PARTS: u32 = 840;

/// Maximum number of SRV records from which the records of an answer are drawn. It limits the work for one query.
const MAX_SAMPLED_TARGETS: usize = 4_000;
/// Number of different subsets in signed answers. If a tenth of the records fits, 99.9 % of them are in one of the subsets.
const SIGNED_SAMPLES: u64 = 64;

/// State for choosing a random subset of a service's SRV records when they do not all fit into the answer. Records with
/// better priorities are chosen first.
#[derive(Debug, Clone)]
struct TargetSample {
    /// SRV priority at which the answer runs out of space. The answer has all records with better priorities, and a
    /// random part of those with this one.
    priority: u16,
    /// Number of SRV records with the priority `priority` that are still to be included or skipped.
    remaining: u32,
    /// Number of SRV records with the priority `priority` that the answer still has space for.
    wanted: u32,
    random: Random,
}

impl TargetSample {
    /// Reports whether the answer has no space for more SRV records with `priority` or a worse one.
    #[inline]
    fn is_complete(&self, priority: u16) -> bool {
        priority > self.priority || priority == self.priority && self.wanted == 0
    }

    /// Decides whether the answer includes the next SRV record, which has `priority`. The choice is random if only some
    /// such records fit. A clone of `self` makes the same choices, so several passes over the records agree.
    #[inline]
    fn includes_next(&mut self, priority: u16) -> bool {
        match priority.cmp(&self.priority) {
            Ordering::Less => true,
            Ordering::Greater => false,
            Ordering::Equal => {
                let included = self.random.below(self.remaining) < self.wanted;
                self.remaining -= 1;
                self.wanted -= u32::from(included);
                included
            }
        }
    }
}

/// Parts that all SRV records of one candidate share.
struct CandidateRecords<'a, 's> {
    entry: ServiceEntry<'a>,
    candidate: &'s VisibleCandidate,
    /// Value for [`TargetName::cluster`].
    cluster: &'a [u8],
    /// Number of records for each port: one for each host name of the load balancer, or else 1.
    names: u16,
    priority: u16,
    weight: u16,
}

impl<'a> CandidateRecords<'a, '_> {
    /// Calls `visit` for each record of one port that `sample` includes. Returns false if no more records are wanted.
    #[inline(always)]
    fn visit_port(
        &self,
        host: Option<Host<'a>>,
        port: &PortEntry<'_>,
        sample: &mut Option<TargetSample>,
        visit: &mut impl FnMut(&SrvTarget<'a, '_>) -> bool,
    ) -> bool {
        let CandidateRecords { entry, candidate, cluster, names, priority, weight } = *self;
        let numbers = [priority, weight, port.number];
        // The alias itself is the target, because a target must not be an alias (RFC 2782). One loop for candidates with and
        // without aliases needs fewer instructions than two.
        let mut aliases = candidate.aliases.map(|end| entry.aliases(end));
        for _ in 0..names {
            let alias = aliases.as_mut().and_then(Iterator::next);
            if let Some(sample) = sample {
                if sample.is_complete(priority) {
                    return false;
                }
                if !sample.includes_next(priority) {
                    continue;
                }
            }
            if !visit(&SrvTarget { candidate, name: TargetName { host, cluster, alias }, numbers }) {
                return false;
            }
        }
        true
    }
}

impl<'a> ServiceView<'a> {
    /// Prepares `scratch` for an SRV answer that lists the [starting](crate::model::ClusterBackend::is_starting) clusters
    /// behind all others. Their probes are ignored, because a member of etcd only listens after it has found its own record.
    #[inline]
    pub fn list_starting_last(&self, scratch: &mut Scratch) {
        let Scratch { candidates, summary, .. } = scratch;
        if !candidates.iter().any(|candidate| self.is_starting(candidate)) {
            return;
        }
        let last = candidates
            .iter()
            .filter(|candidate| candidate.state.ready && candidate.state.has_address())
            .map(|candidate| candidate.state.band)
            .max();
        for state in
            candidates.iter_mut().filter(|candidate| self.is_starting(candidate)).map(|candidate| &mut candidate.state)
        {
            state.down = Default::default();
            // Without a ready cluster, the answer has all clusters anyway.
            if let Some(last) = last {
                state.band = last.later_by(1);
                if !state.drained {
                    state.standing.list_always();
                }
            }
        }
        summary.set_bands(candidates.iter().map(|candidate| &candidate.state));
    }

    #[inline]
    fn is_starting(&self, candidate: &VisibleCandidate) -> bool {
        !candidate.state.ready && self.entry.ports(candidate.ports).is_starting()
    }

    /// Returns the service's SRV records for the requested ports, or `None` if there are none.
    pub fn find_targets(&self, requested: RequestedPorts<'a>, scratch: &Scratch) -> Option<Targets<'a>> {
        let selection =
            Selection::among(&scratch.candidates, Family::Better, |candidate| self.has_port(candidate, &requested));
        let scale = self.weight_scale(&requested, selection, scratch);
        let targets = Targets { requested, selection, scale, sample: None };
        let mut any = false;
        self.for_each_target(&targets, scratch, |_| {
            any = true;
            false
        });
        any.then_some(targets)
    }

    /// [Moves clients](ServiceView::move_clients) between the clusters of an SRV answer. Returns true if load can move them.
    #[cold]
    pub fn move_targets(
        &self,
        targets: &mut Targets<'_>,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> bool {
        let Targets { requested, selection, .. } = *targets;
        let scope = MoveScope {
            selection,
            can_answer: &|candidate| self.has_port(candidate, &requested) && !self.is_starting(candidate),
            left_cluster: LeftCluster::Last,
        };
        let can_move = self.move_clients(scratch, &scope, tie_breaker);
        // A cluster that replaces another one also gets its weight.
        targets.scale = self.weight_scale(&requested, selection, scratch);
        can_move
    }

    /// Returns the scale for the weights of the selected clusters that have a requested port.
    #[inline(always)]
    fn weight_scale(&self, requested: &RequestedPorts<'_>, selection: Selection, scratch: &Scratch) -> WeightScale {
        let selected = scratch.candidates.iter().filter(|candidate| selection.includes(&candidate.state));
        // A weight that is already known cannot change the scale, which saves the search for the port.
        let mut known = 0;
        WeightScale::new(selected.filter_map(|candidate| {
            let (_, weight) = self.names_and_weight(candidate);
            if weight == known || !self.has_port(candidate, requested) {
                return None;
            }
            known = weight;
            Some(weight)
        }))
    }

    /// Reports whether the candidate or one of its pods has a requested port.
    #[inline]
    fn has_port(&self, candidate: &VisibleCandidate, requested: &RequestedPorts<'_>) -> bool {
        if let RequestedPorts::Named { list: Some(list), .. } = *requested
            && candidate.pods.is_none()
            && candidate.ports == list
        {
            return true;
        }
        self.port_lists(candidate).any(|(_, list)| list.into_iter().any(|port| requested.matches(&port)))
    }

    /// Returns the number of targets that stand for a cluster's load balancer, and the weight of each one before scaling.
    /// The host names of a load balancer share the cluster's weight, so that more of them do not get more traffic.
    #[inline]
    fn names_and_weight(&self, candidate: &VisibleCandidate) -> (u16, u32) {
        let weight = u32::from(candidate.weight.max(1)) * WEIGHT_PARTS;
        let Some(end) = candidate.aliases else { return (1, weight) };
        let names = self.entry.aliases(end).count().max(1) as u16;
        (names, weight.div_ceil(names.into()))
    }

    /// Calls `visit` for each SRV record of the selected candidates, best first, until it returns false.
    pub fn for_each_target(
        &self,
        targets: &Targets<'_>,
        scratch: &Scratch,
        mut visit: impl FnMut(&SrvTarget<'a, '_>) -> bool,
    ) {
        let Targets { requested, selection, scale, .. } = *targets;
        let mut sample = targets.sample.clone();
        let mut priority = 0;
        let mut target_written = false;
        for band in scratch.summary.bands() {
            let mut next = priority;
            for penalty in 0..=scratch.max_penalty {
                for candidate in in_band(&scratch.candidates, band, selection) {
                    if scratch.max_penalty > 0 && candidate.penalty() != penalty {
                        continue;
                    }
                    next = priority + PRIORITY_STEP;
                    // If the cluster's name is too long, the names of its hosts are too.
                    if candidate.has(flag::NAME_TOO_LONG) {
                        continue;
                    }
                    // Candidates without pods share one target in MCS zones, and their ports are the same.
                    let cluster = match (self.mcs, candidate.pods) {
                        (true, None) if target_written => continue,
                        (true, None) => &[],
                        _ => self.cluster_label(candidate.cluster),
                    };
                    target_written = true;
                    let (names, weight) = self.names_and_weight(candidate);
                    let records = CandidateRecords {
                        entry: self.entry,
                        candidate,
                        cluster,
                        names,
                        priority: priority + u16::from(penalty),
                        weight: scale.apply(weight),
                    };
                    let continues = match (candidate.pods, &requested) {
                        (None, RequestedPorts::Named { port, list: Some(list) }) if candidate.ports == *list => {
                            records.visit_port(None, port, &mut sample, &mut visit)
                        }
                        (None, _) => {
                            let ports = self.entry.ports(candidate.ports).into_iter();
                            let mut ports = ports.filter(|port| requested.matches(port));
                            ports.all(|port| records.visit_port(None, &port, &mut sample, &mut visit))
                        }
                        (Some(at), _) => {
                            let hosts = self.entry.pods(at.get()).hosts().filter(|host| !host.has(flag::NAME_TOO_LONG));
                            let ports = hosts.flat_map(|host| host.ports().into_iter().map(move |port| (host, port)));
                            let mut ports = ports.filter(|(_, port)| requested.matches(port));
                            ports.all(|(host, port)| records.visit_port(Some(host), &port, &mut sample, &mut visit))
                        }
                    };
                    if !continues {
                        return;
                    }
                }
            }
            priority = next;
        }
    }

    /// Makes the random choices for an SRV answer: the order of the addresses, and which records to omit.
    ///
    /// `size` returns the octets of one target's record. `space` is the free space in the message; records that exceed it
    /// are omitted. `space` is `None` if the client should get a truncated response (TC bit) instead.
    pub fn draw_targets(
        &self,
        targets: &mut Targets<'_>,
        size: impl Fn(&TargetName<'_>) -> usize,
        space: Option<usize>,
        scratch: &mut Scratch,
        random: &mut Random,
        affinity: Option<u64>,
    ) {
        scratch.draw_address_order(random, affinity);

        let mut count = 0;
        let mut longest = 0;
        let mut length = 0;
        let mut worst_priority = 0;
        self.for_each_target(targets, scratch, |target| {
            let size = size(&target.name);
            count += 1;
            longest = longest.max(size);
            length += size;
            worst_priority = target.numbers[0];
            count < MAX_SAMPLED_TARGETS
        });

        let mut limit = usize::from(self.max_pods).min(MAX_RRSET_OCTETS / longest.max(1));
        if let Some(space) = space.filter(|space| length > *space) {
            limit = limit.min(space / longest.max(1)).max(1);
        }
        if count <= limit {
            return;
        }

        // Usually all records have the best priority, and need not be visited again.
        let (priority, same, before) =
            if worst_priority == 0 { (0, count, 0) } else { self.find_sampled_priority(targets, scratch, limit) };
        let wanted = limit.saturating_sub(before) as u32;
        let seed = if scratch.is_signed { random.draw() % SIGNED_SAMPLES } else { random.draw() };
        targets.sample = Some(TargetSample { priority, remaining: same as u32, wanted, random: Random::new(seed) });
    }

    /// Finds the SRV priority at which an answer reaches `limit` records. Returns this priority, the number of records that
    /// have it, and the number of records with better priorities.
    fn find_sampled_priority(&self, targets: &Targets<'_>, scratch: &Scratch, limit: usize) -> (u16, usize, usize) {
        let mut priority = 0;
        let mut same = 0;
        let mut before = 0;
        self.for_each_target(targets, scratch, |target| {
            if target.numbers[0] != priority {
                if before + same > limit {
                    return false;
                }
                priority = target.numbers[0];
                before += same;
                same = 0;
            }
            same += 1;
            before + same < MAX_SAMPLED_TARGETS
        });
        (priority, same, before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srv_weights_are_the_smallest_multiples_of_256_with_the_same_ratios() {
        for (weights, expected) in [
            (&[100][..], &[256][..]),
            (&[65_535, 65_535, 65_535], &[256, 256, 256]),
            (&[80, 20], &[1024, 256]),
            (&[20, 80, 20], &[256, 1024, 256]),
            (&[6, 10, 15], &[1536, 2560, 3840]),
            (&[255, 1], &[65_280, 256]),
            // These ratios need more than 16 bits.
            (&[256, 1], &[65_535, 255]),
            (&[1000, 999], &[65_535, 65_469]),
            (&[65_535 * WEIGHT_PARTS, WEIGHT_PARTS / 8], &[65_535, 1]),
        ] {
            let scale = WeightScale::new(weights.iter().copied());
            assert_eq!(weights.iter().map(|weight| scale.apply(*weight)).collect::<Vec<_>>(), expected, "{weights:?}");
        }
    }
}
