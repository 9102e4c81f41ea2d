//! Reasons why clusters with a service have no address in its answers, for `signpost explain` and the status page.

use std::sync::MutexGuard;

use signpost_core::index::ObjectKey;
use signpost_core::location::is_special_purpose;
use signpost_core::model::{ClusterBackend, ClusterId, Exposure, FederatedKey, Label, Obstacle, ServiceKey};
use signpost_core::settings::{BalancerNameMode, ClusterConfig, Schema};
use signpost_core::table::{IngressAddresses, OmissionKind};

use super::Inspector;
use super::hosts::obstacle_text;
use crate::explain::ClusterObstacle;
use crate::overview::{BackendSummary, ServiceState};
use crate::source::conditions::Conditions;
use crate::source::convert::missing_export;

/// Conditions of all clusters, by their ids. Their sources cannot report others meanwhile.
pub type ClusterConditions<'a> = Vec<MutexGuard<'a, Conditions>>;

fn object_key(service: &ServiceKey) -> ObjectKey {
    ObjectKey { namespace: service.namespace.as_str().into(), name: service.name.as_str().into() }
}

impl Inspector<'_> {
    pub(super) fn conditions(&self) -> ClusterConditions<'_> {
        self.handles.iter().map(|handle| handle.status.conditions()).collect()
    }

    /// Returns the Services that are not in the index, because their clusters do not export them.
    pub(super) fn unexported_keys(&self) -> Vec<ServiceKey> {
        let key = |key: &ObjectKey| {
            Some(ServiceKey { namespace: Label::parse(&key.namespace).ok()?, name: Label::parse(&key.name).ok()? })
        };
        let mut keys = Vec::new();
        for conditions in self.conditions() {
            keys.extend(conditions.unexported_services().filter_map(key));
        }
        keys
    }

    /// Returns the reason why a backend is not exported or has no external address. Its `ingress` includes the
    /// addresses of resolved host names. `schema`: only exports to zones with this schema count.
    pub(super) fn obstacle(
        &self,
        key: &FederatedKey,
        backend: &ClusterBackend,
        schema: Option<Schema>,
    ) -> Option<Obstacle> {
        let config = self.control.config();
        let cluster = config.cluster(backend.cluster);
        let has_export = backend.export_created_at.is_some();
        match schema {
            // Export rules do not apply to host names.
            _ if backend.origin.is_some() => {}
            Some(Schema::Mcs) if !has_export => return Some(Obstacle::NoServiceExport),
            Some(Schema::Federation | Schema::Static) if !backend.exported => {
                return Some(missing_export(cluster.export));
            }
            None if !backend.exported && !has_export => return Some(missing_export(cluster.export)),
            Some(_) | None => {}
        }
        // The configuration can replace the addresses of all load balancers.
        let is_replaced =
            config.zones.iter().any(|zone| zone.services.get(key).is_some_and(|s| !s.addresses.is_empty()));
        if backend.exposure != Exposure::LoadBalancer || is_replaced {
            return None;
        }
        let IngressAddresses { external, internal, undeclared } = IngressAddresses::new(backend, cluster);
        let zones = config.zones.iter().filter(|zone| (zone.schema == Schema::Hosts) == key.as_host().is_some());
        let mut hostname_modes =
            zones.map(|zone| zone.services.get(key).map_or(zone.hostnames, |service| service.hostnames));
        match (external.first(), internal.first(), undeclared.first()) {
            (Some(_), ..) => None,
            (None, Some(address), _) => Some(Obstacle::OnlyInsideClusters(*address)),
            (None, None, Some(address)) if is_special_purpose(*address) => Some(Obstacle::UndeclaredPrivate(*address)),
            (None, None, Some(address)) => Some(Obstacle::UndeclaredGlobal(*address)),
            (None, None, None) if backend.hostnames.is_empty() => Some(Obstacle::PendingLoadBalancer),
            (None, None, None) if hostname_modes.any(|mode| mode == BalancerNameMode::Cname) => None,
            (None, None, None) => Some(Obstacle::UnresolvedHostnames(backend.hostnames.clone())),
        }
    }

    /// Returns the obstacles of a service by cluster, as far as there are any.
    pub(super) fn obstacles(
        &self,
        key: &FederatedKey,
        backends: &[ClusterBackend],
        schema: Schema,
    ) -> Vec<ClusterObstacle> {
        let obstacle = |(id, cluster): (ClusterId, &ClusterConfig)| {
            let backend = backends.iter().find(|backend| backend.cluster == id);
            let obstacle = match backend {
                Some(backend) => self.obstacle(key, backend, Some(schema)),
                // It is unknown whether the cluster has the Service. This matters only if no other cluster does.
                None if !cluster.namespaces.allows(key.as_service()?.namespace.as_str()) => {
                    backends.is_empty().then_some(Obstacle::OtherNamespace)
                }
                None => self.handles[id.index()].status.conditions().obstacle(&object_key(key.as_service()?)),
            }?;
            Some(ClusterObstacle {
                cluster: cluster.name.to_string(),
                reason: obstacle_text(&obstacle, backend.and_then(|backend| backend.origin.as_deref())),
                prevents_export: obstacle.prevents_export(),
            })
        };
        self.control.config().clusters_with_ids().filter_map(obstacle).collect()
    }

    /// Returns a sentence for each part of the service that is missing from answers. Obstacles explain
    /// undeclared addresses.
    pub(super) fn explained_omissions(&self, key: &FederatedKey) -> Vec<String> {
        let config = self.control.config();
        let omissions = self.control.omissions().get(key).into_iter().flatten();
        let omissions = omissions.filter(|omission| omission.kind() != OmissionKind::UndeclaredAddress);
        let mut sentences: Vec<String> = omissions.map(|omission| self.omission_sentence(key, omission)).collect();
        let Some(key) = key.as_service() else { return sentences };
        let object = object_key(key);
        for ((id, cluster), conditions) in config.clusters_with_ids().zip(self.conditions()) {
            let is_in_use =
                || self.control.index().service_objects(id, key).is_some_and(|objects| objects.service.is_some());
            if let Some(problem) = conditions.invalid_service(&object).filter(|_| is_in_use()) {
                let name = &cluster.name;
                sentences
                    .push(format!("{name} {key}: the last valid version is used, because this one is not: {problem}"));
            }
        }
        sentences
    }

    /// Returns the clusters that have the service but do not export it. `backends` are those in the index.
    pub(super) fn unexported_backends(
        &self,
        key: &ServiceKey,
        backends: &[ClusterBackend],
        conditions: &ClusterConditions<'_>,
    ) -> Vec<BackendSummary> {
        let object = object_key(key);
        let clusters = self.control.config().clusters_with_ids().zip(conditions);
        let others = clusters.filter(|((id, _), _)| !backends.iter().any(|backend| backend.cluster == *id));
        let summary = |((_, cluster), conditions): ((ClusterId, &ClusterConfig), &MutexGuard<'_, Conditions>)| {
            let reason = conditions.obstacle(&object)?.to_string();
            Some(BackendSummary::without_backend(&cluster.name, ServiceState::NotExported, reason))
        };
        others.filter_map(summary).collect()
    }
}
