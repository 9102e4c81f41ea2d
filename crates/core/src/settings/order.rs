//! Key `order`: the groups of clusters to which the traffic of a name goes, first choice first.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::values::{earlier_use, quoted};
use super::{ClusterNames, Key, MAX_CLUSTERS};
use crate::model::Label;

/// Groups of clusters. Answers have only one of them: the first of those that work best.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrafficOrder(Arc<BTreeMap<Label, OrderEntry>>);

/// Place of one cluster in a [`TrafficOrder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OrderEntry {
    /// Position of the group, from 0 to below [`MAX_CLUSTERS`].
    pub group: u16,
    /// Share of the group's answers, at most [`TrafficOrder::MAX_SHARE`]; 0 is drained. `None`: the nearest comes first.
    pub share: Option<u16>,
}

impl TrafficOrder {
    pub const MAX_SHARE: u16 = 1_000;

    /// Returns the place of a cluster, or `None` if the order does not list it.
    pub fn entry(&self, cluster: &Label) -> Option<OrderEntry> {
        self.0.get(cluster).copied()
    }

    /// Returns the listed clusters in the order of their names.
    pub fn clusters(&self) -> impl Iterator<Item = &Label> {
        self.0.keys()
    }

    /// Returns the listed clusters with their places, in the order of their names.
    pub fn entries(&self) -> impl Iterator<Item = (&Label, &OrderEntry)> {
        self.0.iter()
    }

    /// Reports whether `group` is the last of several groups.
    pub fn ends_with(&self, group: u16) -> bool {
        group > 0 && self.0.values().all(|entry| entry.group <= group)
    }

    pub fn has_shares(&self) -> bool {
        self.0.values().any(|entry| entry.share.is_some())
    }

    /// Reads a list of groups. Returns `None` if the key is not set.
    pub(super) fn read(at: &Key<'_>, clusters: &ClusterNames<'_>) -> Option<TrafficOrder> {
        at.report_if(at.is_empty_list(), "at least one group is needed; leave the key out to use all clusters");
        let mut entries = BTreeMap::new();
        let mut paths = HashMap::new();
        for (group, at) in (0..).zip(at.list(MAX_CLUSTERS, "groups")) {
            for (name, at, share) in read_group(&at) {
                // A Secret can register a cluster with any name.
                let is_known = clusters.has_secrets || at.check(clusters.find(name)).is_some();
                if let Some(first) = earlier_use(&mut paths, name, &at.path) {
                    at.report(format!("the cluster {} is listed twice, first as {first}", quoted(name)));
                }
                if is_known && let Some(cluster) = at.check(Label::parse(name)) {
                    entries.insert(cluster, OrderEntry { group, share });
                }
            }
        }
        at.is_set().then(|| TrafficOrder(Arc::new(entries)))
    }
}

impl FromIterator<(Label, OrderEntry)> for TrafficOrder {
    fn from_iter<I: IntoIterator<Item = (Label, OrderEntry)>>(entries: I) -> TrafficOrder {
        TrafficOrder(Arc::new(entries.into_iter().collect()))
    }
}

/// Reads a name, a list of names, or a mapping from names to shares. Returns each name with its key and its share.
fn read_group<'a>(at: &Key<'a>) -> Vec<(&'a str, Key<'a>, Option<u16>)> {
    let mut members = Vec::new();
    if at.is_mapping() {
        for (name, value) in at.entries() {
            let share = value.number(0..=TrafficOrder::MAX_SHARE.into(), "(only the ratios matter)").unwrap_or(1);
            members.push((name, value, Some(share)));
        }
    } else {
        let items = if at.is_list() { at.list(MAX_CLUSTERS, "clusters") } else { vec![at.clone()] };
        for item in items {
            if let Some(name) = item.text() {
                members.push((name, item, None));
            }
        }
    }

    if members.is_empty() {
        at.report("the group is empty: list at least one cluster");
    } else if members.iter().all(|(.., share)| *share == Some(0)) {
        at.report("the shares sum to 0: give at least one cluster a share");
    }
    members
}
