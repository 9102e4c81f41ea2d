//! Choice of a name's addresses while the data of some clusters may be older than the stored object.
//!
//! The record table has ranked the clusters with that data, so its choice does not count. This module repeats the ladder:
//! with the object's facts for the outdated clusters, the table's facts for the others, and the own probes for all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use signpost_core::routing::Step;

use super::objects::{ClusterPart, ClusterParts};

const WORKING: u8 = Step::Working as u8;
const RESERVE: u8 = Step::Reserve as u8;
const DEGRADED: u8 = Step::Degraded as u8;

/// Cluster of a name according to this instance.
pub struct KnownCluster {
    /// Addresses and exact step, also if the cluster is not selected.
    pub part: ClusterPart,
    /// Addresses that fail their probes.
    pub dead: BTreeSet<IpAddr>,
    pub is_drained: bool,
}

/// Cluster that has addresses for a name, with its position on the ladder.
struct RankedCluster<'a> {
    name: &'a str,
    part: ClusterPart,
    /// Preference among the clusters on the same step. The lower place wins.
    place: u8,
}

impl RankedCluster<'_> {
    /// Returns the key by which clusters are compared. The lowest one is the best.
    fn rank(&self) -> (u8, u8) {
        (self.part.step, self.place)
    }
}

/// Adds `addresses` of a cluster to `parts`, with the other facts of `part`.
pub fn add(parts: &mut ClusterParts, cluster: &str, part: &ClusterPart, addresses: impl IntoIterator<Item = IpAddr>) {
    let entry = parts.entry(cluster.to_owned()).or_insert_with(|| ClusterPart {
        addresses: BTreeSet::new(),
        step: part.step.min(DEGRADED),
        ..part.clone()
    });
    entry.addresses.extend(addresses);
}

/// Returns the parts that an object should have. `selected` is the choice of the record table among the `known` clusters.
/// The result is empty if only outdated data has the name, because another instance may have deleted it.
pub fn merge(
    known: &BTreeMap<String, KnownCluster>,
    selected: &ClusterParts,
    stored: &ClusterParts,
    is_outdated: impl Fn(&str) -> bool,
) -> ClusterParts {
    let names = BTreeSet::from_iter(known.keys().chain(stored.keys()).map(String::as_str));
    if names.iter().all(|name| !is_outdated(name) || selected.get(*name) == stored.get(*name)) {
        return selected.clone();
    }

    let mut ranked = Vec::new();
    for name in names {
        let current = known.get(name);
        let (part, place) = match (current, stored.get(name)) {
            (_, Some(stored)) if is_outdated(name) => (inherit(stored, current), 0),
            // The cluster may be a standby, or may have been removed. It only replaces clusters that fail.
            (Some(current), None) if is_outdated(name) => {
                (ClusterPart { step: current.part.step.max(RESERVE), ..current.part.clone() }, 2)
            }
            (Some(current), _) => {
                let is_chosen = selected.contains_key(name) || (stored.contains_key(name) && !current.is_drained);
                let place = if current.part.step > WORKING && !is_chosen { 1 } else { 0 };
                (current.part.clone(), place)
            }
            (None, _) => continue,
        };
        let part = apply_probes(part, current);
        if !part.addresses.is_empty() {
            ranked.push(RankedCluster { name, part, place });
        }
    }
    if ranked.iter().all(|cluster| is_outdated(cluster.name) && !stored.contains_key(cluster.name)) {
        return ClusterParts::new();
    }

    let mut parts = choose_best(ranked);
    // An outdated cluster may be dead without a probe that shows it. So it displaces no cluster that still works.
    if parts.keys().all(|name| is_outdated(name)) {
        for (name, part) in selected.iter().filter(|(name, _)| !is_outdated(name) && stored.contains_key(*name)) {
            if part.step <= RESERVE && !known[name].is_drained {
                parts.insert(name.clone(), part.clone());
            }
        }
    }
    parts
}

/// Returns the addresses that get the traffic. The best cluster decides which group of the name's order is active. Within
/// that group, each address family uses its own best clusters.
fn choose_best(mut ranked: Vec<RankedCluster<'_>>) -> ClusterParts {
    let active_group = ranked.iter().map(|cluster| (cluster.rank(), cluster.part.group)).min().map(|(_, group)| group);
    ranked.retain(|cluster| Some(cluster.part.group) == active_group);

    let mut parts = ClusterParts::new();
    for v4 in [true, false] {
        let with_family = ranked.iter().filter(|cluster| cluster.part.family(v4).next().is_some());
        let best_rank = with_family.clone().map(RankedCluster::rank).min();
        for cluster in with_family.filter(|cluster| Some(cluster.rank()) == best_rank) {
            add(&mut parts, cluster.name, &cluster.part, cluster.part.family(v4));
        }
    }
    parts
}

/// Returns the `stored` part of an outdated cluster, with the facts from `known` that do not depend on the cluster's data.
fn inherit(stored: &ClusterPart, known: Option<&KnownCluster>) -> ClusterPart {
    let known = known.map(|known| &known.part);
    // This instance resolves the host names of load balancers itself, so its addresses for the same names are current.
    let resolved = known.filter(|known| {
        !known.hostnames.is_empty() && known.hostnames == stored.hostnames && !known.addresses.is_empty()
    });
    // The object does not distinguish the steps from `DEGRADED` on.
    let failing_step = known.map_or(Step::Failing.number(), |known| known.step.max(DEGRADED));
    let step = if stored.step < DEGRADED { stored.step } else { failing_step };
    ClusterPart { addresses: resolved.unwrap_or(stored).addresses.clone(), step, ..stored.clone() }
}

/// Removes the dead addresses of a part. If it has no others, they stay, and the part moves down the ladder.
fn apply_probes(part: ClusterPart, known: Option<&KnownCluster>) -> ClusterPart {
    let Some(known) = known else { return part };
    if part.addresses.is_subset(&known.dead) {
        ClusterPart { step: known.part.step.max(DEGRADED), ..part }
    } else {
        ClusterPart { addresses: &part.addresses - &known.dead, ..part }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses clusters such as `b1,standby`: a letter as the name, the last octet of the address, and states.
    fn clusters(text: &str) -> BTreeMap<String, KnownCluster> {
        let parse = |word: &str| {
            let addresses = BTreeSet::from([IpAddr::from([192, 0, 2, word[1..2].parse::<u8>().unwrap()])]);
            let steps = [("dead", 5), ("unready", 5), ("drained", 2), ("weak", 2), ("", 1)];
            let (_, step) = steps.into_iter().find(|(state, _)| word.contains(state)).unwrap();
            let dead = if word.contains("dead") { addresses.clone() } else { BTreeSet::new() };
            let hostnames = BTreeSet::from_iter(word.contains("named").then(|| "lb.test".to_owned()));
            let part = ClusterPart { addresses, hostnames, step, group: word.contains("standby").into(), weight: None };
            (word[..1].to_owned(), KnownCluster { part, dead, is_drained: word.contains("drained") })
        };
        text.split_whitespace().map(parse).collect()
    }

    fn parts<'a>(clusters: impl IntoIterator<Item = (&'a String, &'a KnownCluster)>) -> ClusterParts {
        let mut parts = ClusterParts::new();
        clusters.into_iter().for_each(|(name, own)| add(&mut parts, name, &own.part, own.part.addresses.clone()));
        parts
    }

    #[test]
    fn outdated_data_replaces_nothing_and_other_changes_arrive() {
        // Stored object, data of this instance, and result. The cluster `o` is outdated.
        for (stored, own, expected) in [
            ("b1", "b1 o2", "b1"),
            ("b1", "b3 o2", "b3"),
            ("b1 o4", "b3 o2", "b3 o4"),
            ("b1 o2", "b1 o2,unready", "b1 o2"),
            ("b1 o2", "b1,dead o2,unready", "o2"),
            ("b1 o2", "b1 o2,dead", "b1"),
            ("b1 o2", "b1,drained", "o2"),
            ("b1 o2", "b1,weak", "b1,weak o2"),
            ("b1 o2", "", "o2"),
            ("o2", "b1", "b1 o2"),
            ("", "o2", ""),
            ("b1,standby", "b3,standby o2", "b3,standby"),
            ("o2", "b1,standby o2,unready", "o2"),
            ("o2,standby", "b1 o2,standby", "b1"),
            ("b1", "b1,dead o2,standby", "o2,standby,weak"),
            ("o2,weak", "b1 o2", "b1"),
            ("b1", "b1,drained o2", "b1,drained"),
            ("b1,unready o2,unready", "b1 o2", "b1"),
            ("b1 o2,named", "b1 o4,named", "b1 o4,named"),
        ] {
            let known = clusters(own);
            let place = |own: &KnownCluster| (own.part.step, own.part.group);
            let selected = parts(known.iter().filter(|(_, own)| Some(place(own)) == known.values().map(place).min()));
            let merged = |stored: &ClusterParts| merge(&known, &selected, stored, |name| name == "o");
            let expected = parts(&clusters(expected));
            assert_eq!(merged(&parts(&clusters(stored))), expected, "{stored} with {own}");
            assert_eq!(merged(&expected), expected, "second round of {stored} with {own}");
        }
    }
}
