//! Directives of one cluster, for the commands that write them.

use std::collections::BTreeSet;

use signpost_core::index::ObjectKind;
use signpost_core::model::{ClusterId, Label, ServiceKey};

use super::Inspector;
use crate::source;
use crate::status::{ClusterDirectives, DirectivesRequest, NamedDirective, ServiceTarget};

/// Maximum number of names that are returned as alternatives to an unknown service.
const MAX_ALTERNATIVES: usize = 10_000;

impl Inspector<'_> {
    pub(super) fn cluster_directives(&self, request: &DirectivesRequest) -> ClusterDirectives {
        let (config, now) = (self.control.config(), self.now);
        let clusters = config.clusters.iter().map(|cluster| cluster.name.to_string()).collect();
        let name = Label::parse(&request.cluster).ok();
        let Some((id, cluster)) = name.and_then(|name| config.find_cluster(&name)) else {
            return ClusterDirectives { clusters, ..ClusterDirectives::default() };
        };
        let service = request.service.as_ref().and_then(|service| service.parse().ok());
        let directives = self.control.directives().tracked(now).into_iter().filter(|tracked| tracked.cluster == id);
        let directives = directives.map(|tracked| NamedDirective {
            name: tracked.key.name.to_string(),
            status: self.directive_status(&tracked),
        });
        ClusterDirectives {
            clusters,
            is_read: cluster.kinds().contains(&ObjectKind::Directive),
            namespace: source::directive_namespace(cluster).map(ToString::to_string),
            is_denied: self.handles[id.index()].status.is_missing(ObjectKind::Directive),
            service: service
                .filter(|_| self.control.index().is_synced(id))
                .map(|service| self.service_target(id, &service)),
            directives: directives.collect(),
            // A directive for a whole cluster can change more services than are compiled at once.
            is_applied: self.control.pending_work().is_none() && !self.control.directives().is_due(now),
        }
    }

    fn service_target(&self, cluster: ClusterId, key: &ServiceKey) -> ServiceTarget {
        let mut target = ServiceTarget::default();
        self.control.index().services(std::slice::from_ref(key), |_, service| {
            let Some(service) = service else { return };
            let exported =
                service.backends.iter().filter(|backend| backend.exported || backend.export_created_at.is_some());
            let name = |id| self.control.config().cluster(id).name.to_string();
            target.exported_by = exported.map(|backend| name(backend.cluster)).collect();
            target.fails_open = self.control.directives().service_effect(cluster, key).drained
                && self.control.directives().drains_all_backends(service);
        });
        if target.exported_by.is_empty() {
            let (mut names, mut namespaces) = (BTreeSet::new(), BTreeSet::new());
            self.control.index().all_services().for_each(|service| {
                if service.backends.iter().any(|backend| backend.exported || backend.export_created_at.is_some()) {
                    if service.key.namespace == key.namespace {
                        names.insert(service.key.to_string());
                    }
                    namespaces.insert(service.key.namespace.to_string());
                }
            });
            let names = if names.is_empty() { namespaces } else { names };
            target.alternatives = names.into_iter().take(MAX_ALTERNATIVES).collect();
        }
        target
    }
}
