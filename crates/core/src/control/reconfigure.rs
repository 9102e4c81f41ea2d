//! Change of the configuration. Clusters keep their state by name, because their IDs can change.

use std::sync::Arc;

use super::{Action, Change, ChangeKind, Control, NewSettings, TrackedCluster};
use crate::index::{ClusterPolicy, Index, ObjectKind, SlicePolicy};
use crate::model::{ClusterId, Label};
use crate::settings::{ClusterConfig, ClusterScope, Config, ExportRule};
use crate::table::{GeoMap, Publisher};
use crate::zonefile::ZoneData;

impl Control {
    pub(super) fn reconfigure(&mut self, settings: NewSettings) {
        let NewSettings { config, zones, geo_map, replica } = settings;
        // Pending work and actions refer to clusters by their old IDs. The snapshots of all clusters are written again,
        // because the rules of a cluster may have changed.
        self.compile_all();
        self.actions.retain(|action| !matches!(action, Action::SaveSnapshot(_)));
        self.compilation.dirty_clusters.clear();
        self.actions.extend(config.clusters_with_ids().map(|(id, _)| Action::SaveSnapshot(id)));
        self.limit_warnings.clear();

        let (old, now) = (self.config().clone(), self.now);
        let was_synced = |name: &Label| old.find_cluster(name).is_some_and(|(id, _)| self.index.is_synced(id));
        self.unsynced.reconfigure(&config, was_synced, now);
        let mut index = new_index(&config).with_hash_seed(self.hash_seed);
        self.clusters = config.clusters_with_ids().map(|(id, _)| self.move_cluster(&config, id, &mut index)).collect();
        self.index = index;
        self.overrides.reconfigure(&old, &config, replica, now);
        if old.health.is_some() && config.health.is_none() {
            self.actions.extend([Action::StopProber, Action::StopReporter]);
        }
        self.replace_table(config, &zones, geo_map);
        self.update_health(|health| health.remove_unused(now));
        self.update_breaker_release();
        self.compile_all();
        self.forget_hostnames();
        let text = "a new configuration is in use".to_owned();
        self.actions.push(Action::Notify(Change {
            kind: ChangeKind::Configuration,
            cluster: None,
            service: None,
            text,
        }));
    }

    /// Returns the state of a cluster of the new configuration. Its objects move to `index` if the new configuration allows
    /// all of them.
    fn move_cluster(&mut self, config: &Config, id: ClusterId, index: &mut Index) -> TrackedCluster {
        let (old, cluster) = (self.publisher.config(), config.cluster(id));
        let mut state = TrackedCluster::default();
        if let Some((old_id, old_cluster)) = old.find_cluster(&cluster.name) {
            state = std::mem::take(&mut self.clusters[old_id.index()]);
            // The source may have changed, for example the address of the API server. Its first list corrects the
            // differences.
            if ClusterScope::new(old_cluster).is_within(&ClusterScope::new(cluster)) {
                index.adopt(id, &mut self.index, old_id);
                if config.limits.endpoints_per_service < old.limits.endpoints_per_service {
                    index.remove_excess_endpoints(id, self.now);
                }
            } else {
                state.last_relists.clear();
            }
        } else {
            // Clusters of the first list of Secrets are not late: an earlier process may have answered for them.
            state.is_late_registration = old.cluster_secrets.as_ref().is_some_and(|secrets| secrets.listed);
        }
        state.is_late_registration &= cluster.is_registered();
        state.is_synced = index.is_synced(id);
        state.is_mass_unready = index.held_readiness(id) > 0;
        let kinds = cluster.kinds();
        state.restored_kinds.retain(|kind| state.is_synced && kinds.contains(kind));
        state
    }

    /// Compiles all services into a new table. Queries use the old one until the new one is complete.
    fn replace_table(&mut self, config: Arc<Config>, zones: &[ZoneData], geo_map: GeoMap) {
        let services = self.index.all_services();
        let logged = std::mem::take(&mut self.compilation.notes);
        let fill = |table: &mut Publisher| {
            table.set_geo_map(geo_map);
            self.unsynced.apply_to(table);
            table.reserve(services.count());
            for (cluster, state) in (0..).map(ClusterId).zip(&self.clusters) {
                state.apply_to(cluster, table);
                table.set_cluster_shedding(cluster, self.overrides.cluster_shedding(cluster));
            }
            services.for_each(|service| {
                let notes = self.overrides.publish(table, &service.key, Some(service), self.now);
                if !notes.is_empty() && logged.get(&service.key) != notes {
                    self.compilation.note_log.write(table.config(), service, &notes, self.now);
                }
                self.compilation.notes.set(&service.key, notes);
            });
        };
        let is_synced =
            |id: ClusterId| self.clusters[id.index()].is_synced || self.clusters[id.index()].is_late_registration;
        self.actions.push(Action::Release(self.publisher.replace(config, zones, fill, is_synced)));
    }
}

/// Returns an empty index with the rules and limits of a configuration.
pub fn new_index(config: &Config) -> Index {
    Index::new(config.clusters.iter().map(index_policy).collect())
        .with_host_rules(config)
        .with_max_objects(config.limits.objects_per_cluster)
        .with_max_endpoints(config.limits.endpoints_per_service)
}

/// Returns the rules by which the index interprets the objects of a cluster.
fn index_policy(cluster: &ClusterConfig) -> ClusterPolicy {
    let kinds = cluster.kinds();
    ClusterPolicy {
        // Manifests may omit EndpointSlices.
        slices: if cluster.source.is_api_server() { SlicePolicy::Expected } else { SlicePolicy::Optional },
        has_services: cluster.export != ExportRule::Nothing,
        honor_service_exports: cluster.export == ExportRule::ServiceExport,
        needs_exports: kinds.contains(&ObjectKind::ServiceExport),
        needs_imports: kinds.contains(&ObjectKind::ServiceImport),
        needs_hosts: kinds.contains(&ObjectKind::HttpRoute),
    }
}
