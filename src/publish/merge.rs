//! Choice of a name's addresses while the data of some clusters may be older than the stored object.
//!
//! The record table has ranked the clusters with that data, so its choice does not count. This module asks the ladder again:
//! with the object's facts for the outdated clusters, the table's facts for the others, and the own probes for all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use signpost_core::ladder::{ActiveGroup, Contender, Family, Standing, Step, withholds_failing_ipv6};

use super::objects::{ClusterPart, ClusterParts};

/// Cluster of a name according to this instance.
pub struct KnownCluster {
    /// Addresses and exact step, also if the cluster is not selected.
    pub part: ClusterPart,
    /// Steps for IPv4 and for IPv6.
    pub steps: [Step; 2],
    /// Addresses that fail their probes.
    pub dead: BTreeSet<IpAddr>,
    pub is_drained: bool,
}

/// Cluster that has addresses for a name, with its place on the ladder.
struct RankedCluster<'a> {
    name: &'a str,
    part: ClusterPart,
    standing: Standing,
}

impl RankedCluster<'_> {
    fn has_family(&self, v4: bool) -> bool {
        self.part.family(v4).next().is_some()
    }

    fn contender(&self) -> Contender {
        Contender { standing: self.standing, group: self.part.group, has_ipv4: self.has_family(true) }
    }
}

/// Adds `addresses` of a cluster to `parts`, with the other facts of `part`.
pub fn add(parts: &mut ClusterParts, cluster: &str, part: &ClusterPart, addresses: impl IntoIterator<Item = IpAddr>) {
    let entry = parts.entry(cluster.to_owned()).or_insert_with(|| ClusterPart {
        addresses: BTreeSet::new(),
        step: part.step.min(Step::Degraded),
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
        // Among the clusters of a step, the one with the lowest precedence wins.
        let (mut part, precedence) = match (current, stored.get(name)) {
            (_, Some(stored)) if is_outdated(name) => (inherit(stored, current), 0),
            // The cluster may be a standby, or may have been removed. It only replaces clusters that fail.
            (Some(current), None) if is_outdated(name) => {
                (ClusterPart { step: current.part.step.max(Step::Reserve), ..current.part.clone() }, 2)
            }
            (Some(current), _) => {
                let is_chosen = selected.contains_key(name) || (stored.contains_key(name) && !current.is_drained);
                let precedence = if current.part.step > Step::Working && !is_chosen { 1 } else { 0 };
                (current.part.clone(), precedence)
            }
            (None, _) => continue,
        };
        let steps = apply_probes(&mut part, current);
        if !part.addresses.is_empty() {
            ranked.push(RankedCluster { name, part, standing: Standing::of_steps(steps, precedence) });
        }
    }
    if ranked.iter().all(|cluster| is_outdated(cluster.name) && !stored.contains_key(cluster.name)) {
        return ClusterParts::new();
    }

    let mut parts = choose_best(ranked);
    // An outdated cluster may be dead without a probe that shows it. So it displaces no cluster that still works.
    if parts.keys().all(|name| is_outdated(name)) {
        for (name, part) in selected.iter().filter(|(name, _)| !is_outdated(name) && stored.contains_key(*name)) {
            if part.step.can_serve() && !known[name].is_drained {
                parts.insert(name.clone(), part.clone());
            }
        }
    }
    parts
}

/// Returns the addresses that get the traffic: in each family, those of the best clusters of the active group.
fn choose_best(mut ranked: Vec<RankedCluster<'_>>) -> ClusterParts {
    let active = ActiveGroup::among(ranked.iter().map(RankedCluster::contender));
    ranked.retain(|cluster| active.is_some_and(|active| cluster.part.group == active.group));

    let [ipv4, mut ipv6] = [true, false].map(|v4| {
        let with_family = ranked.iter().filter(|cluster| cluster.has_family(v4));
        with_family.map(|cluster| cluster.standing.rank(Family::new(v4))).min()
    });
    if ipv4.zip(ipv6).is_some_and(|(ipv4, ipv6)| withholds_failing_ipv6(ipv4, ipv6)) {
        ipv6 = None;
    }

    let mut parts = ClusterParts::new();
    for (v4, best) in [(true, ipv4), (false, ipv6)] {
        for cluster in ranked.iter().filter(|cluster| cluster.has_family(v4)) {
            if Some(cluster.standing.rank(Family::new(v4))) == best {
                add(&mut parts, cluster.name, &cluster.part, cluster.part.family(v4));
            }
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
    // The object does not distinguish the steps from `Degraded` on.
    let failing_step = known.map_or(Step::Failing, |known| known.step.max(Step::Degraded));
    let step = if stored.step < Step::Degraded { stored.step } else { failing_step };
    ClusterPart { addresses: resolved.unwrap_or(stored).addresses.clone(), step, ..stored.clone() }
}

/// Removes the dead addresses of a part, and returns its steps for IPv4 and IPv6. If a family has no other addresses, they
/// stay, and the family moves down the ladder.
fn apply_probes(part: &mut ClusterPart, known: Option<&KnownCluster>) -> [Step; 2] {
    let Some(known) = known else { return [part.step; 2] };
    let mut steps = [None; 2];
    for (index, v4) in [true, false].into_iter().enumerate() {
        if part.family(v4).any(|address| !known.dead.contains(&address)) {
            part.addresses.retain(|address| address.is_ipv4() != v4 || !known.dead.contains(address));
            steps[index] = Some(part.step);
        } else if part.family(v4).next().is_some() {
            steps[index] = Some(known.steps[index].max(Step::Degraded));
        }
    }
    // A family without addresses gets the step of the other one.
    part.step = steps.into_iter().flatten().min().unwrap_or(part.step);
    steps.map(|step| step.unwrap_or(part.step))
}

#[cfg(test)]
mod tests {
    use super::Step::{Failing, Reserve, Working};
    use super::*;

    /// Parses clusters such as `b1,standby`: a letter as the name, the last octet of the address, and states.
    fn clusters(text: &str) -> BTreeMap<String, KnownCluster> {
        let parse = |word: &str| {
            let number: u8 = word[1..2].parse().unwrap();
            let ipv4 = IpAddr::from([192, 0, 2, number]);
            let ipv6 = IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, number.into()]);
            let addresses = BTreeSet::from_iter([ipv4].into_iter().chain(word.contains("dual").then_some(ipv6)));
            let steps =
                [("dead", Failing), ("unready", Failing), ("drained", Reserve), ("weak", Reserve), ("", Working)];
            let (_, step) = steps.into_iter().find(|(state, _)| word.contains(state)).unwrap();
            let fails = ["no4", "no6"].map(|state| word.contains(state) || word.contains("dead"));
            let dead =
                [ipv4, ipv6].into_iter().zip(fails).filter_map(|(address, fails)| fails.then_some(address)).collect();
            let steps = fails.map(|fails| if fails { Failing } else { step });
            let hostnames = BTreeSet::from_iter(word.contains("named").then(|| "lb.test".to_owned()));
            let part = ClusterPart { addresses, hostnames, step, group: word.contains("standby").into(), weight: None };
            (word[..1].to_owned(), KnownCluster { part, steps, dead, is_drained: word.contains("drained") })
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
            ("o2,dual", "b1,dual,standby o2,dual,no4,unready", "b1,dual,standby"),
            ("o2,dual", "o2,dual,no6,unready", "o2"),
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
