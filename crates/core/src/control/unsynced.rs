//! Time limit for clusters that have never synced. Unknown names are SERVFAIL while such a cluster may have
//! them. After the limit, the cluster counts as absent, and these names are NXDOMAIN until it syncs.

use std::collections::BTreeMap;
use std::time::Duration;

use tracing::warn;

use crate::index::Index;
use crate::model::{Label, Moment};
use crate::settings::Config;
use crate::table::Publisher;

/// Time for which a server that has just started to answer keeps waiting for clusters that have not synced yet. Meanwhile,
/// names that such a cluster might have get SERVFAIL, so that resolvers ask another instance.
const LIMIT_AFTER_START: Duration = Duration::from_secs(60);
/// Time to wait for a cluster to sync after a reload has added the cluster or discarded its stored objects. It is short,
/// because reachable clusters sync within seconds, and few clients know names that only such a cluster has.
const LIMIT_AFTER_RELOAD: Duration = Duration::from_secs(10);

/// Cluster, or list of clusters, whose initial data has not been read yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum UnsyncedSource {
    Cluster(Label),
    /// List of the Secrets that register clusters. Until it is read, unknown clusters may exist.
    ClusterSecrets,
}

#[derive(Debug, Clone, Copy)]
struct TimeLimit {
    ends: Moment,
    /// True if the time limit ended before the source synced. Answers then no longer wait for it.
    is_absent: bool,
}

/// Clusters (and the list of cluster Secrets) that were not read yet, with deadlines that survive reloads.
#[derive(Debug, Default)]
pub struct UnsyncedSources(BTreeMap<UnsyncedSource, TimeLimit>);

impl UnsyncedSources {
    /// Returns the initial state: every cluster of `config` awaits its first sync, with the deadline for a process start.
    pub fn at_start(config: &Config) -> UnsyncedSources {
        let mut sources = UnsyncedSources::default();
        sources.replace(config, |_| false, Moment(config.limits.sync_wait + LIMIT_AFTER_START));
        sources
    }

    /// Updates the set of awaited clusters after a reload. `was_synced` reports whether a cluster was synced before it.
    pub fn reconfigure(&mut self, config: &Config, was_synced: impl Fn(&Label) -> bool, now: Moment) {
        // The clusters of the first list of Secrets take over the time limit of the wait for this list.
        let first_list = self.0.get(&UnsyncedSource::ClusterSecrets).map(|limit| limit.ends);
        let ends = now + LIMIT_AFTER_RELOAD;
        self.replace(config, was_synced, first_list.map_or(ends, |first_list| ends.max(first_list)));
    }

    /// Rebuilds the set of awaited clusters from `config`. Those that were already awaited keep the deadline for their
    /// first sync. All others get the deadline `ends`.
    fn replace(&mut self, config: &Config, was_synced: impl Fn(&Label) -> bool, ends: Moment) {
        let before = std::mem::take(&mut self.0);
        let clusters = config.clusters.iter().map(|cluster| UnsyncedSource::Cluster(cluster.name.clone()));
        let secrets = config.cluster_secrets.iter().filter(|secrets| !secrets.listed);
        for source in clusters.chain(secrets.map(|_| UnsyncedSource::ClusterSecrets)) {
            // The old deadline of a synced cluster is void. The cluster is awaited again if the reload discards its
            // objects.
            let has_ended = matches!(&source, UnsyncedSource::Cluster(name) if was_synced(name));
            let limit = match before.get(&source) {
                Some(limit) if !has_ended => *limit,
                Some(_) | None => TimeLimit { ends, is_absent: false },
            };
            self.0.insert(source, limit);
        }
    }

    /// Tells a new record table which clusters missed the deadline for their first sync, so that answers ignore them.
    pub fn apply_to(&self, table: &mut Publisher) {
        for (source, _) in self.0.iter().filter(|(_, limit)| limit.is_absent) {
            ignore(source, table);
        }
    }

    /// Stops waiting for clusters that missed the deadline for their first sync.
    pub fn check(&mut self, now: Moment, index: &Index, publisher: &mut Publisher) {
        if self.next_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        let config = publisher.config().clone();
        self.0.retain(|source, _| !matches!(source, UnsyncedSource::Cluster(name) if is_synced(&config, index, name)));
        for (source, limit) in self.0.iter_mut().filter(|(_, limit)| !limit.is_absent && limit.ends <= now) {
            limit.is_absent = true;
            ignore(source, publisher);
            let name = match source {
                UnsyncedSource::Cluster(name) => Some(name),
                UnsyncedSource::ClusterSecrets => None,
            };
            warn!(
                cluster = name.map_or("clusterSecrets", Label::as_str),
                "cluster still not synced, names not found in other clusters now get NXDOMAIN instead of SERVFAIL"
            );
        }
    }

    /// Reports whether a cluster has missed the deadline for its first sync. It has no meaning once it is synced.
    pub fn is_absent(&self, cluster: &Label) -> bool {
        self.0.get(&UnsyncedSource::Cluster(cluster.clone())).is_some_and(|limit| limit.is_absent)
    }

    /// Returns the next time at which the wait for a cluster's first sync expires.
    pub fn next_deadline(&self) -> Option<Moment> {
        self.0.values().filter(|limit| !limit.is_absent).map(|limit| limit.ends).min()
    }
}

/// Reports whether `config` has a cluster with this name, and its objects in `index` are complete.
pub fn is_synced(config: &Config, index: &Index, name: &Label) -> bool {
    config.find_cluster(name).is_some_and(|(id, _)| index.is_synced(id))
}

/// Stops waiting for a cluster's first sync. Unknown names that it might have then get NXDOMAIN instead of SERVFAIL.
fn ignore(source: &UnsyncedSource, table: &mut Publisher) {
    match source {
        UnsyncedSource::Cluster(name) => {
            let cluster = table.config().find_cluster(name).map(|(id, _)| id);
            table.set_synced(cluster.expect("the sources are those of the table's configuration"));
        }
        UnsyncedSource::ClusterSecrets => table.ignore_pending_registrations(),
    }
}
