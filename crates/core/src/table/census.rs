//! Numbers of names by the [standings](NameStandings) of their clusters, and the changes of these. Few combinations occur, so
//! a question about all names costs the same for any number of names.

use std::collections::BTreeMap;

use super::ServiceEntry;
use super::entry::{CandidateEntry, UNLISTED, flag};
use super::troubles::TroubleLog;
use crate::ladder::{Cause, Family, Member, NameStandings, NameState, Rank};
use crate::model::{ClusterId, FederatedKey, sorted_unique};

/// Number of names for each combination of facts. A Service counts once for each of its zones.
#[derive(Debug)]
pub struct Census {
    counts: BTreeMap<StoredName, usize>,
    clusters: Vec<WholeCluster>,
    /// Changes since the last call of `Publisher::take_serving_changes`; `None`: they are not recorded.
    pub(super) changes: Option<Vec<ServingChange>>,
    pub(super) troubles: TroubleLog,
    /// Buffers for the old and the new entry of a name.
    stored: [StoredName; 2],
    standings: [NameStandings; 2],
}

/// State that a cluster has for all its names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct WholeCluster {
    /// False during the cluster's first list, whose names are no changes.
    pub is_synced: bool,
    pub is_drained: bool,
    pub is_mass_unready: bool,
}

/// Clusters of one name as its entry has them, without the states of whole clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct StoredName {
    /// Number of the name's orders; 0: the name has no entry.
    order_count: usize,
    members: Vec<Member>,
}

/// Entry that changes: that of a name, or that of a candidate set.
pub(super) struct ChangedEntry<'a> {
    /// Hash of the entry's key in the name map.
    pub hash: u64,
    /// Number of the names that use the entry.
    pub names: usize,
    /// Content before the change; `None`: the entry is new.
    pub old: Option<ServiceEntry<'a>>,
    /// Content after the change; `None`: the entry is removed.
    pub new: Option<ServiceEntry<'a>>,
}

/// Change in which a cluster stops or starts serving some names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServingChange {
    pub cluster: ClusterId,
    pub is_recovery: bool,
    /// Fault that begins, or that a recovery ends. `None`: only the order has changed.
    pub cause: Option<Cause>,
    /// True if the fault remains, and only a probe's result has changed what it means.
    pub is_same_cause: bool,
    /// Name or candidate set; `None`: the state of the whole cluster has changed.
    pub key: Option<FederatedKey>,
    pub names: usize,
    /// True if the cluster gets no traffic before and after the change.
    pub is_standby: bool,
    /// True if the names are down afterwards.
    pub is_down: bool,
    /// Clusters that serve the names afterwards, in the orders that the change concerns. One can appear several times.
    pub destinations: Vec<ClusterId>,
    /// Maintenance page that replaces the clusters of such an order.
    pub maintenance_page: Option<ClusterId>,
}

/// Numbers of a cluster's names that another cluster can serve. Names for which the cluster is drained do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplaceableNames {
    pub total: usize,
    /// Those for which the cluster is degraded or worse.
    pub failing: usize,
}

impl Census {
    pub(super) fn new(clusters: usize) -> Census {
        Census {
            counts: BTreeMap::new(),
            clusters: vec![WholeCluster::default(); clusters],
            changes: None,
            troubles: TroubleLog::default(),
            stored: Default::default(),
            standings: Default::default(),
        }
    }

    /// Reports whether most services of a cluster became unready at once, according to the index or the cluster's peer.
    pub fn is_held(&self, cluster: ClusterId) -> bool {
        self.clusters[cluster.index()].is_mass_unready
    }

    /// Returns the number of names whose clusters meet a condition.
    pub fn count(&self, condition: impl Fn(&NameStandings) -> bool) -> usize {
        let mut standings = NameStandings::default();
        let mut total = 0;
        for (name, count) in &self.counts {
            name.rank(&self.clusters, &mut standings);
            if condition(&standings) {
                total += count;
            }
        }
        total
    }

    pub fn replaceable_names(&self, cluster: ClusterId) -> ReplaceableNames {
        ReplaceableNames {
            total: self.count(|name| is_replaceable(name, cluster)),
            failing: self.count(|name| is_replaceable(name, cluster) && !name.standing(cluster).step().can_serve()),
        }
    }

    pub(crate) fn standings(&self, entry: ServiceEntry<'_>) -> NameStandings {
        let mut name = StoredName::default();
        let mut standings = NameStandings::default();
        name.read(Some(entry));
        name.rank(&self.clusters, &mut standings);
        standings
    }

    /// Records the change of an entry. `key` returns its name or candidate set.
    pub(super) fn record(&mut self, entry: ChangedEntry<'_>, key: impl Fn() -> Option<FederatedKey>) {
        let Census { counts, clusters, changes, troubles, stored: [old, new], standings: [before, after] } = self;
        let names = entry.names;
        old.read(entry.old);
        new.read(entry.new);
        if old == new {
            return;
        }
        new.rank(clusters, after);
        if names == 0 {
            // The members of a new candidate set bring their own places in the log.
            return troubles.record_as_oldest(entry.hash, after);
        }
        troubles.record(entry.hash, after);

        match counts.get_mut(old) {
            Some(count) if *count > names => *count -= names,
            Some(_) | None => {
                counts.remove(old);
            }
        }
        if let Some(count) = counts.get_mut(new) {
            *count += names;
        } else if entry.new.is_some() {
            counts.insert(new.clone(), names);
        }

        let Some(changes) = changes else { return };
        old.rank(clusters, before);
        for change in changes_between(before, after, clusters, names) {
            changes.push(ServingChange { key: key(), ..change });
        }
    }

    /// Changes the state of a whole cluster.
    pub(super) fn update_cluster(&mut self, cluster: ClusterId, update: impl FnOnce(&mut WholeCluster)) {
        let old_clusters = self.clusters.clone();
        update(&mut self.clusters[cluster.index()]);
        if !old_clusters[cluster.index()].is_synced || old_clusters == self.clusters {
            return;
        }
        let Some(changes) = &mut self.changes else { return };
        let [before, after] = &mut self.standings;
        for (name, names) in &self.counts {
            name.rank(&old_clusters, before);
            name.rank(&self.clusters, after);
            changes.extend(changes_between(before, after, &self.clusters, *names));
        }
    }
}

fn is_replaceable(name: &NameStandings, cluster: ClusterId) -> bool {
    name.is_expected_from(cluster) && name.has_alternative_to(cluster)
}

impl StoredName {
    /// Replaces the content by the clusters of `entry`. Those without a load balancer count only if no cluster has one.
    fn read(&mut self, entry: Option<ServiceEntry<'_>>) {
        self.members.clear();
        self.order_count = 0;
        let Some(entry) = entry.map(ServiceEntry::complete) else { return };
        self.order_count = entry.order_count();
        for order in 0..self.order_count {
            let listed = entry.candidates_in_order(order).filter(is_listed_backend);
            let has_load_balancer =
                listed.clone().any(|candidate| candidate.has(flag::EXPOSED) && !candidate.is_maintenance_page());
            for candidate in listed.filter(|candidate| candidate.has(flag::EXPOSED) || !has_load_balancer) {
                let facts = if candidate.has(flag::EXPOSED) { candidate.facts() } else { candidate.facts_inside() };
                self.add(Member { order: order as u8, cluster: candidate.cluster(), group: candidate.group(), facts });
            }
        }
    }

    fn add(&mut self, member: Member) {
        match self.members.last_mut() {
            // A cluster has two candidates if clients inside and outside of clusters get different addresses.
            Some(last) if (last.order, last.cluster) == (member.order, member.cluster) => {
                last.facts = last.facts.of_both_views(member.facts);
            }
            Some(_) | None => self.members.push(member),
        }
    }

    /// Adds the states of the whole `clusters`, and writes the result to `standings`.
    fn rank(&self, clusters: &[WholeCluster], standings: &mut NameStandings) {
        let members = self.members.iter().copied().map(|mut member| {
            let whole_cluster = clusters[member.cluster.index()];
            member.facts.is_drained |= whole_cluster.is_drained;
            member.facts.is_held = whole_cluster.is_mass_unready;
            member
        });
        standings.set(members, self.order_count);
    }
}

fn is_listed_backend(candidate: &CandidateEntry) -> bool {
    candidate.group() != UNLISTED && !candidate.has(flag::IMPORT)
}

/// Returns the changes of a number of `names`, without their key. A cluster that takes over from a failed one gets no change
/// of its own, and neither does a maintenance page.
fn changes_between(
    before: &NameStandings,
    after: &NameStandings,
    clusters: &[WholeCluster],
    names: usize,
) -> Vec<ServingChange> {
    let all = before.clusters().chain(after.clusters()).map(|member| member.cluster);
    let mut changed = sorted_unique(all.filter(|cluster| severity(before, *cluster) != severity(after, *cluster)));
    // A cluster with `addresses` gets its names from the first lists of the others.
    let is_first_list = changed.iter().any(|cluster| !clusters[cluster.index()].is_synced);
    // If no cluster has another standing, only their groups can differ.
    let is_reordered = changed.is_empty();
    if is_reordered {
        changed = sorted_unique(after.clusters().map(|member| member.cluster));
    }

    let mut changes = Vec::new();
    for cluster in changed.into_iter().filter(|cluster| clusters[cluster.index()].is_synced) {
        let (old_rank, old_cause) = severity(before, cluster);
        let (new_rank, new_cause) = severity(after, cluster);
        let served = before.served_orders(cluster);
        let serves = after.served_orders(cluster);
        let starts_or_stops_working = old_cause.is_none() != new_cause.is_none();
        if (served == serves && !starts_or_stops_working) || (is_first_list && old_cause == Some(Cause::Absent)) {
            continue;
        }
        let is_recovery = if is_reordered { serves > served } else { (new_rank, new_cause) < (old_rank, old_cause) };
        let cause = if is_recovery { old_cause } else { new_cause };
        let mut change = ServingChange {
            cluster,
            is_recovery,
            cause: if is_reordered { None } else { cause },
            is_same_cause: old_cause == new_cause,
            key: None,
            names,
            is_standby: served == 0 && serves == 0,
            is_down: after.state() == Some(NameState::Down),
            destinations: Vec::new(),
            maintenance_page: None,
        };
        change.find_destinations(before, after);
        changes.push(change);
    }
    changes
}

/// Returns the rank and the cause by which the history judges a cluster. Lower values are better.
fn severity(name: &NameStandings, cluster: ClusterId) -> (Rank, Option<Cause>) {
    let standing = name.standing(cluster);
    (standing.rank(Family::Ipv4), standing.cause(Family::Ipv4))
}

impl ServingChange {
    /// Records where the cluster's clients go `after` the change.
    fn find_destinations(&mut self, before: &NameStandings, after: &NameStandings) {
        for destination in after.destinations() {
            // `None`: the order does not list the cluster. A standby serves none of those that do.
            let serves = before
                .serves_order(self.cluster, destination.order)
                .max(after.serves_order(self.cluster, destination.order));
            if serves != Some(!self.is_standby) {
                continue;
            }
            if destination.facts.is_maintenance_page {
                self.maintenance_page = Some(destination.cluster);
            } else {
                self.destinations.push(destination.cluster);
            }
        }
    }
}
