//! Decides whether this instance knows enough about the clusters to change or delete names.
//!
//! An instance of `signpost serve` with incomplete data affects only the resolvers that ask it. The records at a provider
//! affect all clients, so the rules here are stricter.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_core::health::HealthMonitor;
use signpost_core::index::{ObjectKind, Requirement};
use signpost_core::model::{ClusterId, Label, Moment};
use signpost_core::settings::{ClusterConfig, ExportRule};
use signpost_kube::DataGaps;

use super::objects::OtherWrite;
use crate::report::Inspector;

/// Time after which a cluster's snapshot, or its last objects, are used for the kinds that cannot be listed.
const MAX_WAIT_FOR_FAILING_LISTS: Duration = Duration::from_secs(60);
/// Longest time between two contacts with a working API server. An idle one responds every 25 s.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(30);
/// Time after a contact in which the changes of the other kinds arrive.
const SETTLING_TIME: Duration = Duration::from_secs(1);

/// Gaps in the data of this instance.
pub struct Knowledge {
    /// Reasons why this instance must write nothing, such as `berlin: not synced`.
    pub pauses: Vec<String>,
    /// Clusters without data, or with data that may be older than the objects. Their part of an object must not change.
    pub unsynced: Vec<Label>,
    /// Time up to which the data of all clusters is known to be complete; `None` if the data of one is incomplete. A name that
    /// disappeared before this time is therefore in no cluster.
    pub complete_until: Option<Moment>,
    /// Numbers of the clusters that this instance cannot read.
    pub gaps: DataGaps,
}

impl Knowledge {
    pub fn new(state: &Inspector<'_>) -> Knowledge {
        let control = state.control;
        let config = state.control.config();
        let mut knowledge = Knowledge {
            pauses: Vec::new(),
            unsynced: Vec::new(),
            complete_until: Some(state.now),
            gaps: DataGaps::default(),
        };
        let mut cluster_count = 0_usize;
        let mut lost_count = 0;
        for (id, cluster) in config.clusters_with_ids().filter(|(_, cluster)| cluster.export != ExportRule::Nothing) {
            let tracked = control.cluster(id);
            let knows_drains = tracked.has_listed_directives || !ObjectKind::Directive.is_read_from(cluster);
            let is_listed = tracked.is_synced && tracked.snapshot_time().is_none() && knows_drains;
            let is_lost = control.is_absent(id) || tracked.is_unresponsive;
            // A kind that stays refused keeps its restored objects. It must not stop the failover of all names.
            let is_stuck = tracked.snapshot_time().is_some()
                && state.now.0 >= MAX_WAIT_FOR_FAILING_LISTS
                && state.source(id).conditions().errors().next().is_some();

            // With weight 0, the operator has declared that the cluster's addresses are not wanted.
            match (is_listed || cluster.weight == 0, is_lost || is_stuck) {
                (false, false) => knowledge.pauses.push(format!("{}: not synced", cluster.name)),
                (false, true) if !tracked.is_synced => knowledge.unsynced.push(cluster.name.clone()),
                // A snapshot may be older than the objects, so it only counts once the API server seems to be down.
                (false, true) | (true, _) => {}
            }

            let contact = if is_listed { last_contact(state, id, cluster) } else { None };
            // `None` is less than any time, so one incomplete cluster decides.
            knowledge.complete_until = knowledge.complete_until.min(contact);
            if cluster.weight > 0 && cluster.source.is_api_server() {
                let is_silent = state.source(id).last_contact().is_none_or(|at| at + MAX_CONTACT_AGE < state.now);
                knowledge.gaps.certain += usize::from(is_lost || is_stuck);
                knowledge.gaps.possible += usize::from(is_lost || is_stuck || is_silent);
            }
            cluster_count += 1;
            if is_lost && cluster.weight > 0 {
                lost_count += 1;
            }
        }

        if config.cluster_secrets.as_ref().is_some_and(|secrets| !secrets.listed) {
            knowledge.pauses.push("clusterSecrets: not synced".to_owned());
        }
        // If half of the API servers seem to fail, or both of two, the network of this instance is the likely cause.
        let is_one_of_two = lost_count == 1 && cluster_count == 2;
        if 2 * lost_count >= cluster_count.max(1) && !is_one_of_two {
            knowledge.pauses.push("too many API servers do not respond".to_owned());
        }
        if control.health().is_some_and(HealthMonitor::has_only_failures) {
            knowledge.pauses.push("no probed address works".to_owned());
        }
        knowledge
    }

    pub fn is_unsynced(&self, cluster: &str) -> bool {
        self.unsynced.iter().any(|unsynced| unsynced.as_str() == cluster)
    }
}

/// Progress of this instance since another one last wrote an object.
///
/// Only a later contact with a cluster proves that this instance has all data that the other one had. All times are
/// local, so neither wrong clocks nor restored resourceVersions matter, and peers need no rule of their own.
#[derive(Default)]
pub struct CatchUp {
    write: Option<OtherWrite>,
    /// Clusters with a later contact, and the time at which it was noticed; `None`: their data has arrived since.
    contacts: BTreeMap<Label, Option<Moment>>,
}

impl CatchUp {
    /// Returns the clusters whose data may be older than that of the last `write` of another instance.
    pub fn outdated_clusters(&mut self, state: &Inspector<'_>, write: Option<OtherWrite>) -> Vec<Label> {
        if self.write != write {
            *self = CatchUp { write, contacts: BTreeMap::new() };
        }
        let written = match write {
            None => return Vec::new(),
            Some(OtherWrite::BeforeStart) => Moment::default(),
            Some(OtherWrite::Before(time)) => Moment(state.now.0.saturating_sub(time.elapsed())),
        };
        let control = state.control;
        let mut outdated = Vec::new();
        for (id, cluster) in control.config().clusters_with_ids() {
            if cluster.export == ExportRule::Nothing || cluster.weight == 0 || !cluster.source.is_api_server() {
                continue;
            }
            if state.source(id).last_contact() <= Some(written) {
                outdated.push(cluster.name.clone());
                continue;
            }

            // The contact concerned one kind of object. The changes of the other kinds need some time to arrive.
            let waiting_since = self.contacts.entry(cluster.name.clone()).or_insert(Some(state.now));
            let Some(noticed_at) = *waiting_since else { continue };
            let wait = if is_catching_up(state, id) { MAX_WAIT_FOR_FAILING_LISTS } else { SETTLING_TIME };
            if state.now < noticed_at + wait {
                outdated.push(cluster.name.clone());
            } else {
                *waiting_since = None;
            }
        }
        outdated
    }
}

/// Reports whether data of a cluster is known to be outstanding. After an outage, its kinds return one by one.
fn is_catching_up(state: &Inspector<'_>, id: ClusterId) -> bool {
    state.source(id).conditions().errors().next().is_some()
        || state.control.pending_work().is_some()
        || state.control.index().held_deletions().iter().any(|held| held.cluster == id)
}

/// Returns the time of the last contact with a cluster, or `None` if it has host names that this instance may not read.
fn last_contact(state: &Inspector<'_>, id: ClusterId, cluster: &ClusterConfig) -> Option<Moment> {
    if !cluster.source.is_api_server() {
        return Some(state.now);
    }
    let source = state.source(id);
    let hides_names = cluster
        .kinds()
        .into_iter()
        .any(|kind| kind.spec().requirement == Requirement::Hosts && source.is_forbidden(kind));
    if hides_names { None } else { source.last_contact() }
}
