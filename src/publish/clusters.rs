//! Decides whether this instance knows enough about the clusters to change or delete names.
//!
//! An instance of `signpost serve` with incomplete data affects only the resolvers that ask it. The records at a provider
//! affect all clients, so the rules here are stricter.

use signpost_core::health::HealthMonitor;
use signpost_core::index::{ObjectKind, Requirement};
use signpost_core::model::{ClusterId, Label, Moment};
use signpost_core::settings::{ClusterConfig, ExportRule};

use crate::report::Inspector;

/// Time after the start from which a cluster's snapshot is used for the kinds that cannot be listed.
const MAX_WAIT_FOR_FAILING_LISTS: std::time::Duration = std::time::Duration::from_secs(60);

/// Gaps in the data of this instance.
pub struct Knowledge {
    /// Reasons why this instance must write nothing, such as `berlin: not synced`.
    pub pauses: Vec<String>,
    /// Clusters without data. Names that have their addresses must not change.
    pub unsynced: Vec<Label>,
    /// Time up to which the data of all clusters is known to be complete; `None` if the data of one is incomplete. A name that
    /// disappeared before this time is therefore in no cluster.
    pub complete_until: Option<Moment>,
}

impl Knowledge {
    pub fn new(state: &Inspector<'_>) -> Knowledge {
        let (control, config) = (state.control, state.control.config());
        let mut knowledge = Knowledge { pauses: Vec::new(), unsynced: Vec::new(), complete_until: Some(state.now) };
        let (mut clusters, mut lost) = (0_usize, 0);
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
            let contact = is_listed.then(|| last_contact(state, id, cluster)).flatten();
            knowledge.complete_until = knowledge.complete_until.min(contact);
            (clusters, lost) = (clusters + 1, lost + usize::from(is_lost && cluster.weight > 0));
        }
        if config.cluster_secrets.as_ref().is_some_and(|secrets| !secrets.listed) {
            knowledge.pauses.push("clusterSecrets: not synced".to_owned());
        }
        // If half of the API servers seem to fail, or both of two, the network of this instance is the likely cause.
        if 2 * lost >= clusters.max(1) && (lost, clusters) != (1, 2) {
            knowledge.pauses.push("too many API servers do not respond".to_owned());
        }
        if control.health().is_some_and(HealthMonitor::has_only_failures) {
            knowledge.pauses.push("no probed address works".to_owned());
        }
        knowledge
    }
}

/// Returns the time of the last contact with a cluster, or `None` if it has host names that this instance may not read.
fn last_contact(state: &Inspector<'_>, id: ClusterId, cluster: &ClusterConfig) -> Option<Moment> {
    let source = state.source(id);
    let hides_names = |kind: &ObjectKind| kind.spec().requirement == Requirement::Hosts && source.is_forbidden(*kind);
    match cluster.source.is_api_server() {
        true => source.last_contact().filter(|_| !cluster.kinds().iter().any(hides_names)),
        false => Some(state.now),
    }
}
