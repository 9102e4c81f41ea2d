//! Snapshots of clusters: their content, and how the federation is restored from them.

use jiff::Timestamp;
use signpost_core::index::{ObjectKind, Update};
use signpost_core::model::{ClusterId, ServiceKey};
use signpost_core::settings::ClusterScope;
use signpost_core::settings::ExportRule;
use tracing::info;

use super::Federation;
use crate::daemon::snapshot_writer::SnapshotStart;
use crate::snapshot::{self, ClusterSnapshot, SnapshotHeader};

impl Federation {
    /// Returns the snapshot lines of these services.
    pub(super) fn snapshot_lines(&self, cluster: ClusterId, keys: &[ServiceKey]) -> Vec<u8> {
        let mut lines = Vec::new();
        let services = keys.iter().filter_map(|key| self.index.service_objects(cluster, key));
        services.for_each(|service| snapshot::write_service(&mut lines, service));
        lines
    }

    /// Returns the first part of a cluster's snapshot, or `None` if the cluster is unknown or not synced.
    pub(super) fn snapshot_start(&self, cluster: ClusterId) -> Option<SnapshotStart> {
        let config = self.publisher.config();
        if !config.has_cluster(cluster) || !self.index.is_synced(cluster) {
            return None;
        }
        let sync_point = self.handles[cluster.index()].status.sync_point();
        let head = SnapshotHeader::new(config.cluster(cluster), Timestamp::now(), sync_point);
        let mut lines = Vec::new();
        self.index.exports(cluster).for_each(|export| snapshot::write_export(&mut lines, export));
        self.index.imports(cluster).for_each(|import| snapshot::write_import(&mut lines, import));
        for (key, directive, namespace_uid) in self.directives.directives(cluster) {
            snapshot::write_directive(&mut lines, key.clone(), directive.clone(), namespace_uid.map(|uid| &**uid));
        }
        Some(SnapshotStart { head, lines, services: self.index.stored_keys(cluster) })
    }

    /// Restores a cluster from the snapshot of an earlier process. Returns false without using the snapshot
    /// if the current configuration does not allow all of its content.
    pub fn restore(&mut self, cluster: ClusterId, snapshot: ClusterSnapshot) -> bool {
        let ClusterSnapshot { header, objects, overdue, directive_namespaces } = snapshot;
        let config = self.publisher.config().clone();
        let cluster_config = config.cluster(cluster);
        if !header.scope.is_within(&ClusterScope::new(cluster_config)) || cluster_config.export == ExportRule::Nothing {
            return false;
        }
        self.handles[cluster.index()].status.restore_sync_point(header.sync_point());
        self.dirty_clusters.set_last_written(&header);
        let kinds = cluster_config.kinds().into_iter();
        let unlisted: Vec<ObjectKind> = kinds.filter(|kind| !kind.is_load() && !kind.is_vote()).collect();
        // Directives are only used if the source will update them.
        let reads_directives = unlisted.contains(&ObjectKind::Directive);
        self.from_snapshot.insert(cluster, (unlisted, header.written));
        self.publisher.set_from_snapshot(cluster, true);
        let (directives, objects) = objects.into_iter().partition(|object| object.kind() == ObjectKind::Directive);
        let directives = if reads_directives { directives } else { Vec::new() };
        let now = self.now();
        let update = Update::Reset { kind: ObjectKind::Directive, objects: directives, keep: Vec::new() };
        let directives = self.apply_directive(cluster, update, now);
        self.directives.restore_namespaces(cluster, directive_namespaces);
        let restored = self.index.restore(cluster, objects, &overdue, now);
        for change in restored.into_iter().chain([directives]) {
            self.publisher.reserve(change.services.len());
            self.compile(&change.services);
            if let Some((cluster, exceeded)) = change.limit_exceeded {
                self.warn_of_limit(cluster, exceeded);
            }
        }
        if self.index.is_synced(cluster) {
            self.publisher.set_synced(cluster);
        }
        let (services, slices) = self.index.counts(cluster);
        info!(cluster = %cluster_config.name, services, slices, written = %header.written, "restored from snapshot");
        self.publish_clusters();
        true
    }

    /// Records that the cluster's source has listed a kind. The list of the last kind ends the state `from
    /// snapshot`.
    pub(super) fn set_listed(&mut self, cluster: ClusterId, kind: ObjectKind) {
        let Some((unlisted, _)) = self.from_snapshot.get_mut(&cluster) else { return };
        unlisted.retain(|other| *other != kind);
        if unlisted.is_empty() {
            self.from_snapshot.remove(&cluster);
            self.publisher.set_from_snapshot(cluster, false);
            self.status.lock().clusters[cluster.index()].from_snapshot = false;
            info!(cluster = %self.publisher.config().cluster(cluster).name, "all objects listed, data from the snapshot no longer used");
        }
    }
}
