//! Numbers of names by the states of their clusters, and the changes of these states. Few combinations occur, so a question
//! about all names costs the same for any number of names.

use std::collections::BTreeMap;

use super::ServiceEntry;
use super::entry::{CandidateEntry, UNLISTED, flag, routing_flag};
use crate::history::NameState;
use crate::model::{ClusterId, FederatedKey};

/// Number of names for each combination of states. A Service counts once for each of its zones.
#[derive(Debug)]
pub struct Census {
    /// Combinations as the entries have them, without the states of whole clusters.
    counts: BTreeMap<Standings, usize>,
    clusters: Vec<WholeCluster>,
    /// Changes since the last call of `Publisher::take_serving_changes`; `None`: they are not recorded.
    pub(super) changes: Option<Vec<ServingChange>>,
    /// Buffers for the old and the new entry of a name.
    buffers: [Standings; 2],
}

/// State that a cluster has for all its names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct WholeCluster {
    /// False during the cluster's first list, whose names are no changes.
    pub is_synced: bool,
    pub is_drained: bool,
    pub is_mass_unready: bool,
}

/// States of the clusters of one name, sorted by cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Standings(Vec<Standing>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Standing {
    cluster: ClusterId,
    fitness: Fitness,
    group: u16,
}

/// State of one cluster for one name, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    Working,
    /// Below `min-ready`, or waiting to return.
    Reserve,
    /// Most services of the cluster became unready at once.
    MassUnready,
    /// The weight is 0. This is the last state in which the cluster could serve.
    Drained,
    /// All addresses are suspect or down.
    Failing,
    Unready,
    WithoutAddress,
    /// The cluster does not have the name.
    Absent,
}

/// Change in which a cluster stops or starts serving some names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServingChange {
    pub cluster: ClusterId,
    pub is_recovery: bool,
    /// State that begins, or that a recovery ends. `Working`: only the order has changed.
    pub fault: Fitness,
    /// Name or candidate set; `None`: the state of the whole cluster has changed.
    pub key: Option<FederatedKey>,
    pub names: usize,
    /// True if the cluster gets no traffic before and after the change.
    pub is_standby: bool,
    /// True if the names are down afterwards.
    pub is_down: bool,
}

impl Census {
    pub(super) fn new(clusters: usize) -> Census {
        let clusters = vec![WholeCluster::default(); clusters];
        Census { counts: BTreeMap::new(), clusters, changes: None, buffers: Default::default() }
    }

    /// Returns the number of names whose clusters meet a condition.
    pub fn count(&self, condition: impl Fn(&Standings) -> bool) -> usize {
        let matching = self.counts.iter().filter(|(standings, _)| condition(&standings.within(&self.clusters)));
        matching.map(|(_, names)| names).sum()
    }

    pub(super) fn standings(&self, entry: ServiceEntry<'_>) -> Standings {
        let mut standings = Standings::default();
        standings.read(Some(entry));
        standings.within(&self.clusters)
    }

    /// Records that a number of `names` change from the first entry to the second. `None`: they have no entry.
    pub(super) fn record(
        &mut self,
        entries: [Option<ServiceEntry<'_>>; 2],
        names: usize,
        key: impl Fn() -> Option<FederatedKey>,
    ) {
        let Census { counts, clusters, changes, buffers: [old, new] } = self;
        old.read(entries[0]);
        new.read(entries[1]);
        if old == new || names == 0 {
            return;
        }

        match counts.get_mut(old) {
            Some(count) if *count > names => *count -= names,
            Some(_) | None => {
                counts.remove(old);
            }
        }
        if let Some(count) = counts.get_mut(new) {
            *count += names;
        } else if !new.0.is_empty() {
            counts.insert(new.clone(), names);
        }

        let Some(changes) = changes else { return };
        old.apply(clusters);
        new.apply(clusters);
        for change in old.changes_to(new, names) {
            if clusters[change.cluster.index()].is_synced {
                changes.push(ServingChange { key: key(), ..change });
            }
        }
    }

    /// Changes the state of a whole cluster.
    pub(super) fn update_cluster(&mut self, cluster: ClusterId, update: impl FnOnce(&mut WholeCluster)) {
        let before = self.clusters.clone();
        update(&mut self.clusters[cluster.index()]);
        if !before[cluster.index()].is_synced || before == self.clusters {
            return;
        }
        let Some(changes) = &mut self.changes else { return };
        for (standings, names) in &self.counts {
            changes.extend(standings.within(&before).changes_to(&standings.within(&self.clusters), *names));
        }
    }
}

impl Standings {
    /// Returns the state of the name, or `None` if no cluster has it.
    pub fn state(&self) -> Option<NameState> {
        let (best, group) = self.active()?;
        if !best.can_serve() {
            return Some(NameState::Down);
        }
        let has_moved = self.0.iter().any(|standing| standing.group <= group && standing.fitness > best);
        Some(if has_moved { NameState::FailedOver } else { NameState::Serving })
    }

    /// Reports whether only one of several clusters could serve the name.
    pub fn is_on_last_cluster(&self) -> bool {
        self.0.len() > 1 && self.0.iter().filter(|standing| standing.fitness.can_serve()).count() == 1
    }

    /// Reports whether a cluster gets traffic and can serve it.
    pub fn is_served_by(&self, cluster: ClusterId) -> bool {
        let Some(standing) = self.get(cluster) else { return false };
        standing.fitness.can_serve() && self.active() == Some((standing.fitness, standing.group))
    }

    pub fn fitness(&self, cluster: ClusterId) -> Fitness {
        self.get(cluster).map_or(Fitness::Absent, |standing| standing.fitness)
    }

    fn get(&self, cluster: ClusterId) -> Option<&Standing> {
        self.0.binary_search_by_key(&cluster, |standing| standing.cluster).ok().map(|index| &self.0[index])
    }

    /// Returns the state and the group of the clusters that get the traffic.
    fn active(&self) -> Option<(Fitness, u16)> {
        self.0.iter().map(|standing| (standing.fitness, standing.group)).min()
    }

    fn fitness_by_cluster(&self) -> impl Iterator<Item = (ClusterId, Fitness)> {
        self.0.iter().map(|standing| (standing.cluster, standing.fitness))
    }

    /// Returns the changes without their key. A cluster that takes over from a failed one gets no change of its own.
    fn changes_to<'a>(&'a self, new: &'a Standings, names: usize) -> impl Iterator<Item = ServingChange> {
        let added = new.0.iter().filter(|standing| self.get(standing.cluster).is_none());
        // If no cluster has another state, only their groups can differ.
        let is_reordered = self.fitness_by_cluster().eq(new.fitness_by_cluster());
        self.0.iter().chain(added).filter_map(move |&Standing { cluster, .. }| {
            let before = self.fitness(cluster);
            let after = new.fitness(cluster);
            if before == after && !is_reordered {
                return None;
            }
            let served = self.is_served_by(cluster);
            let serves = new.is_served_by(cluster);
            let starts_or_stops_working = before != after && before.min(after) == Fitness::Working;
            if served == serves && !starts_or_stops_working {
                return None;
            }
            Some(ServingChange {
                cluster,
                is_recovery: if is_reordered { serves } else { after < before },
                fault: if is_reordered { Fitness::Working } else { before.max(after) },
                key: None,
                names,
                is_standby: !served && !serves,
                is_down: new.state() == Some(NameState::Down),
            })
        })
    }

    /// Replaces the content by the clusters of `entry`. Those without a load balancer count only if no cluster has one, and a
    /// maintenance page only if it is alone.
    fn read(&mut self, entry: Option<ServiceEntry<'_>>) {
        self.0.clear();
        let Some(entry) = entry.map(ServiceEntry::complete) else { return };
        let mut best_class = (true, true);
        for candidate in entry.candidates() {
            let is_listed = candidate.group() != UNLISTED || entry.has_client_rules();
            if candidate.has(flag::IMPORT) || !is_listed {
                continue;
            }

            // Only the candidates of the lowest class count.
            let class = (candidate.has_routing_flag(routing_flag::LAST_RESORT), !candidate.has(flag::EXPOSED));
            if class > best_class {
                continue;
            }
            if class < best_class {
                best_class = class;
                self.0.clear();
            }

            let standing =
                Standing { cluster: candidate.cluster(), fitness: fitness(candidate), group: candidate.group() };
            // A cluster has two candidates if clients inside and outside get different addresses. The worse one counts,
            // unless it has no address.
            match self.0.last_mut().filter(|last| last.cluster == standing.cluster) {
                None => self.0.push(standing),
                Some(last) if last.fitness.max(standing.fitness) == Fitness::WithoutAddress => {
                    *last = standing.min(*last);
                }
                Some(last) => *last = standing.max(*last),
            }
        }
    }

    /// Returns a copy that includes the states of whole `clusters`.
    fn within(&self, clusters: &[WholeCluster]) -> Standings {
        let mut standings = self.clone();
        standings.apply(clusters);
        standings
    }

    /// Lowers the state of each cluster to the one that it has for all its names.
    fn apply(&mut self, clusters: &[WholeCluster]) {
        for standing in &mut self.0 {
            let whole_cluster = match clusters[standing.cluster.index()] {
                WholeCluster { is_drained: true, .. } => Fitness::Drained,
                WholeCluster { is_mass_unready: true, .. } => Fitness::MassUnready,
                WholeCluster { .. } => Fitness::Working,
            };
            standing.fitness = standing.fitness.max(whole_cluster);
        }
    }
}

impl Fitness {
    fn can_serve(self) -> bool {
        self <= Fitness::Drained
    }
}

fn fitness(candidate: CandidateEntry) -> Fitness {
    let addresses = candidate.ingress();
    let has_address = addresses.v4.count + addresses.v6.count > 0;
    if candidate.has(flag::EXPOSED) && !has_address && candidate.aliases_at().is_none() {
        Fitness::WithoutAddress
    } else if !candidate.has(flag::READY | flag::PODS) {
        Fitness::Unready
    } else if has_address && candidate.has_ingress_details() && all_addresses_fail(candidate) {
        Fitness::Failing
    } else if candidate.weight() == 0 {
        Fitness::Drained
    } else if candidate.has_routing_flag(routing_flag::RESERVE) {
        Fitness::Reserve
    } else {
        Fitness::Working
    }
}

/// Reports whether the candidate has no ingress address that is neither suspect nor down.
fn all_addresses_fail(candidate: CandidateEntry) -> bool {
    let health = candidate.health();
    let addresses = candidate.ingress();
    let ipv4_fails = health.down.ipv4 || u32::from(health.suspect[0]) == addresses.v4.count;
    let ipv6_fails = health.down.ipv6 || u32::from(health.suspect[1]) == addresses.v6.count;
    ipv4_fails && ipv6_fails
}
