//! Directives of one cluster, for the commands that write them.

use std::collections::BTreeSet;

use signpost_core::index::ObjectKind;
use signpost_core::model::{ClusterBackend, ClusterId, FederatedKey, HostName, Label, ServiceKey};

use super::Inspector;
use super::summaries::is_exported_backend;
use crate::overview::{ServiceScope, lists_services};
use crate::source;
use crate::status::{ClusterDirectives, DirectivesRequest, NamedDirective, ServiceTarget};

/// Maximum number of names that are returned as alternatives to an unknown service.
const MAX_ALTERNATIVES: usize = 10_000;

impl Inspector<'_> {
    pub(super) fn cluster_directives(&self, request: &DirectivesRequest) -> ClusterDirectives {
        let (config, now) = (self.control.config(), self.now);
        let clusters = config.clusters.iter().map(|cluster| cluster.name.to_string()).collect();
        let uids = config.clusters.iter().zip(self.handles);
        let uids = uids.filter_map(|(cluster, handle)| Some((cluster.name.to_string(), handle.status.cluster_uid()?)));
        let uids = uids.collect();
        let name = Label::parse(&request.cluster).ok();
        let Some((id, cluster)) = name.and_then(|name| config.find_cluster(&name)) else {
            return ClusterDirectives { clusters, uids, ..ClusterDirectives::default() };
        };
        let service = request.service.as_ref().and_then(|service| service.parse().ok());
        let directives = self.control.directives().tracked(now).into_iter().filter(|tracked| tracked.cluster == id);
        let directives = directives.map(|tracked| NamedDirective {
            name: tracked.key.name.to_string(),
            status: self.directive_status(&tracked),
        });
        ClusterDirectives {
            clusters,
            uids,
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

    fn service_target(&self, cluster: ClusterId, key: &FederatedKey) -> ServiceTarget {
        let (config, directives) = (self.control.config(), self.control.directives());
        let mut target = ServiceTarget::default();
        if let Some(service) = self.control.index().service(key) {
            let is_affected = |backend: &&ClusterBackend| match key {
                FederatedKey::Service(key) => {
                    (lists_services(config) && is_exported_backend(backend))
                        || self.is_behind_host(backend.cluster, key)
                }
                FederatedKey::Host(_) => true,
            };
            let affected = service.backends.iter().filter(is_affected);
            target.exported_by = affected.map(|backend| config.cluster(backend.cluster).name.to_string()).collect();
            target.fails_open =
                directives.service_effect(cluster, key).drained && directives.drains_all_backends(&service);
            let problems = service.problems.iter().filter(|problem| problem.cluster == cluster);
            target.ignored_claims = problems.map(|problem| format!("{}: {}", problem.route, problem.fault)).collect();
        }
        if target.exported_by.is_empty() {
            target.alternatives = match key {
                FederatedKey::Service(key) => self.other_services(key),
                FederatedKey::Host(host) => self.other_hosts(host),
            };
        }
        target
    }

    /// Reports whether a Service is the only backend of a host name, so that its directives apply to the name.
    fn is_behind_host(&self, cluster: ClusterId, key: &ServiceKey) -> bool {
        let index = self.control.index();
        let hosts = index.hosts_of_service(cluster, key).filter_map(|host| index.service(&host.into()));
        let mut backends = hosts.flat_map(|host| host.backends).filter(|backend| backend.cluster == cluster);
        backends.any(|backend| matches!(backend.routed_services(), [only] if only == key))
    }

    /// Returns the exported services in the namespace of `key`, or else the namespaces that have some.
    fn other_services(&self, key: &ServiceKey) -> Vec<String> {
        let (mut names, mut namespaces) = (BTreeSet::new(), BTreeSet::new());
        self.control.index().all_services().for_each(|service| {
            if let Some(other) = service.key.as_service().filter(|_| service.backends.iter().any(is_exported_backend)) {
                if other.namespace == key.namespace {
                    names.insert(other.to_string());
                }
                namespaces.insert(other.namespace.to_string());
            }
        });
        let names = if names.is_empty() { namespaces } else { names };
        names.into_iter().take(MAX_ALTERNATIVES).collect()
    }

    /// Returns the host names that are served. The wildcards that cover `host` come first, so the limit never drops them.
    fn other_hosts(&self, host: &HostName) -> Vec<String> {
        let mut keys = self.service_keys(ServiceScope::Exported);
        keys.retain(|key| key.as_host().is_some());
        keys.sort_by_key(|key| !key.as_host().is_some_and(|other| other.covers(host)));
        keys.truncate(MAX_ALTERNATIVES);
        let served = self.services(&keys).into_iter().filter(|service| !service.backends.is_empty());
        served.map(|service| service.key.to_string()).collect()
    }
}
