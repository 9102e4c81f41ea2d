//! Decisions that involve several clusters: where an object belongs, and how many replicas and which template each cluster
//! gets. This module gives the controller's state to [`layout`](crate::layout), [`planner`](crate::planner) and
//! [`rollout`](crate::rollout).

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::cluster::MemberState;
use super::queue::Priority;
use super::step::MemberCopy;
use super::{Controller, UNREADY_TIME};
use crate::annotations::{OnClusterLoss, RECORDED_ORDER_ANNOTATION, SETTLED_WIDTHS_ANNOTATION};
use crate::federated::{FederatedObject, is_copy};
use crate::layout::{Assignment, LayoutCluster, NamespaceLayout, affects_layout, rank_in, selects, width_key};
use crate::model::{ClusterName, Kind, MemberObject, ObjectRef, in_namespace, keys_of};
use crate::planner::{ClusterReplicas, limit_decreases};
use crate::report::PropagationState;
use crate::request::Presence;
use crate::rollout::{RolloutCluster, TemplateState};
use crate::template::Share;

/// Time for which a copy outside its namespace's home is not created. The objects of an application arrive one at a time, and
/// a later one may show that the namespace can use only its home.
pub const CREATION_DELAY: Duration = Duration::from_secs(5);
/// Time after which ready replicas stay in their cluster, even if the width of their namespace shrinks.
pub const SETTLED_AFTER: Duration = Duration::from_secs(300);

/// Reason why the clusters of an object are unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unassigned {
    /// The object has an invalid annotation.
    InvalidObject,
    /// Its Namespace has an invalid annotation.
    InvalidNamespace,
    /// It is a webhook configuration, and the namespace of its Service is not federated.
    NoServer,
    /// Its Namespace has not arrived yet, or has no recorded home yet.
    NoLayout,
}

impl Controller {
    /// Returns the clusters of a federated object.
    pub(super) fn assignment<'a>(&'a self, federated: &'a FederatedObject) -> Result<Assignment<'a>, Unassigned> {
        let key = &federated.key;
        let placement = federated.placement.as_ref().map_err(|_| Unassigned::InvalidObject)?;
        if self.kinds.is_excluded(key.kind) {
            return Ok(Assignment::default());
        }

        // A webhook configuration follows the namespace of its server, unless its annotations select clusters.
        let server = webhook_namespace(federated).filter(|_| !placement.is_explicit());
        let namespace = server.unwrap_or(&key.namespace);
        if namespace.is_empty() || placement.is_local {
            return Ok(Assignment::selected_by(placement, self.layout_clusters()));
        }
        let Some(layout) = self.layouts.get(namespace).filter(|layout| layout.is_recorded()) else {
            return Err(match self.federated.get(&ObjectRef::namespace(namespace)) {
                Some(namespace) if namespace.placement.is_err() => Unassigned::InvalidNamespace,
                None if server.is_some() => Unassigned::NoServer,
                Some(_) | None => Unassigned::NoLayout,
            });
        };
        if server.is_some() {
            return Ok(Assignment::of_webhook(layout));
        }

        let mut assignment = layout.assign(federated, self.layout_clusters());
        let follows_layout = !assignment.spare.is_empty();
        // A Job or Pod stays where it is if its namespace gets another home.
        if follows_layout
            && key.kind.runs_once()
            && let Some((name, _)) = self.clusters.iter().find(|(_, cluster)| may_have_copy(cluster, federated))
        {
            assignment.clusters = std::slice::from_ref(name).into();
        }
        // An autoscaler goes only where its workload runs, because it would report a failure without pods.
        if follows_layout && let Some(target) = self.scale_target(federated) {
            let target_assignment = layout.assign(target, self.layout_clusters());
            let running: Vec<ClusterName> = target_assignment.clusters_with_pods(target).into_iter().cloned().collect();
            if !running.is_empty() {
                assignment.clusters = running.into();
            }
        }
        Ok(assignment)
    }

    /// Reports whether the member `name` needs a copy of `federated`.
    pub(super) fn is_assigned(&self, federated: &FederatedObject, name: &str) -> bool {
        self.assignment(federated).is_ok_and(|assignment| assignment.contains(name))
    }

    /// Returns the layout of the Namespace `key`, or `None` for any other object.
    pub(super) fn layout_of(&self, key: &ObjectRef) -> Option<&NamespaceLayout> {
        if key.kind == Kind::Namespace { self.layouts.get(&key.name) } else { None }
    }

    /// Returns the workload that an autoscaler scales, or `None` for any other object.
    fn scale_target(&self, federated: &FederatedObject) -> Option<&FederatedObject> {
        if !federated.key.kind.is_autoscaler() {
            return None;
        }
        self.federated.get(federated.dependencies.first()?)
    }

    /// Returns the part of an autoscaler's limits for `copy`, or `None` if each cluster gets the whole.
    pub(super) fn autoscaler_share(&self, copy: &MemberCopy) -> Option<Share> {
        let target = self.scale_target(copy.federated)?;
        let assignment = self.assignment(target).ok()?;
        if assignment.is_complete && assignment.contains(copy.name) {
            return None;
        }
        let running = assignment.clusters_with_pods(target);
        let index = running.iter().position(|name| ***name == *copy.name);
        // With `autoscaled`, each cluster must be able to take over the whole load. So must one that the workload is leaving.
        let divides_maximum = index.is_some() && assignment.on_cluster_loss != OnClusterLoss::Autoscaled;
        let count = running.len() as u64;
        let index = index.map_or(count, |index| index as u64);
        (count > 0).then_some(Share { index, count, divides_maximum })
    }

    /// Queues the objects of matching kinds that have a matching [dependency](FederatedObject::dependencies).
    pub(super) fn push_dependents(&mut self, is_dependency: impl Fn(&ObjectRef) -> bool, is_kind: fn(Kind) -> bool) {
        let candidates =
            self.kinds.watched().iter().filter(|kind| is_kind(**kind)).flat_map(|kind| keys_of(&self.federated, *kind));
        let dependents = candidates.filter(|key| self.federated[*key].dependencies.iter().any(&is_dependency));
        let keys: Vec<ObjectRef> = dependents.cloned().collect();
        for key in &keys {
            self.push_everywhere(key, Priority::Resync);
        }
    }

    /// Reports whether the object is meant to stay in the federation API.
    pub(super) fn is_local(&self, federated: &FederatedObject) -> bool {
        let is_local = federated.has_local_placement() && !defect!(LocalObjectCopied);
        is_local || self.kinds.is_excluded(federated.key.kind)
    }

    /// Reports whether the copy of `key` in the member `name` would cost something, and the next objects of the application
    /// may still show that the namespace cannot use this cluster.
    pub(super) fn is_tentative(&self, name: &str, key: &ObjectRef) -> bool {
        let Some(federated) = self.federated.get(key) else { return false };
        let is_free = matches!(key.kind, Kind::ConfigMap | Kind::Secret | Kind::Service) && !federated.is_load_balancer;
        if is_free || federated.is_stateful {
            return false;
        }
        let layout = self.layouts.get(webhook_namespace(federated).unwrap_or(&key.namespace));
        let home = layout.and_then(|layout| layout.usable.first());
        if home.is_none_or(|home| **home == *name) {
            return false;
        }
        // Only the clusters of an object that follows the layout can still change.
        key.kind.is_webhook() || self.assignment(federated).is_ok_and(|assignment| !assignment.spare.is_empty())
    }

    fn layout_clusters(&self) -> impl Iterator<Item = LayoutCluster<'_>> {
        self.clusters.iter().map(|(name, cluster)| LayoutCluster {
            name,
            labels: &cluster.labels,
            is_lost: self.is_lost(cluster),
            unserved: None,
        })
    }

    /// Returns the members for the layout of a namespace. They have the order of the namespace `default`, so that operators and
    /// their resources get the same home, even after further members have joined.
    fn clusters_for<'a>(&'a self, namespace: &'a str) -> Vec<LayoutCluster<'a>> {
        let mut clusters: Vec<LayoutCluster> = self.layout_clusters().collect();
        if let Some(default) = self.federated.get(&ObjectRef::namespace("default"))
            && let Ok(placement) = &default.placement
        {
            clusters.sort_by_key(|cluster| rank_in(&placement.recorded_order, cluster.name));
        }
        for cluster in &mut clusters {
            let progress = &self.clusters[cluster.name].progress;
            let mut resources = self.served_resources(namespace).map(|resource| &resource.key);
            cluster.unserved = resources.find(|key| progress.get(key).is_some_and(|progress| progress.lacks_operator));
        }
        clusters
    }

    /// Reports whether the pods of a cluster may be replaced elsewhere. They may not if more than half of the clusters are
    /// dead, because the cause is then probably the network of the instances that vote on cluster health.
    fn is_lost(&self, cluster: &MemberState) -> bool {
        let is_dead = cluster.is_dead || defect!(LossWithoutMajority) && !cluster.is_reachable;
        if !is_dead {
            return false;
        }
        let dead = self.clusters.values().filter(|cluster| cluster.is_dead).count();
        dead * 2 <= self.clusters.len()
    }

    /// Notes that the federated object `key` has changed, on which the layout of its namespace may depend.
    pub(super) fn outdate_layout(&mut self, key: &ObjectRef) {
        if key.kind == Kind::Namespace {
            self.outdated_layouts.insert(key.name.clone());
        } else if affects_layout(key.kind)
            || self.workloads_in(&key.namespace).any(|workload| workload.dependencies.contains(key))
        {
            self.outdated_layouts.insert(key.namespace.clone());
        }
    }

    pub(super) fn workloads_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a FederatedObject> {
        let kinds = Kind::KNOWN.into_iter().filter(|kind| kind.is_workload());
        kinds.flat_map(move |kind| in_namespace(&self.federated, kind, namespace))
    }

    pub(super) fn outdate_all_layouts(&mut self) {
        self.outdated_layouts.extend(keys_of(&self.federated, Kind::Namespace).map(|key| key.name.clone()));
    }

    /// Computes the outdated layouts, and queues the objects of those that have changed.
    pub(super) fn update_layouts(&mut self) {
        while let Some(name) = self.outdated_layouts.pop_first() {
            let namespace = ObjectRef::namespace(&name);
            let layout = self.compute_layout(&namespace);
            if layout.is_some() && self.layouts.get(&name) == layout.as_ref() {
                continue;
            }

            let objects = self.kinds.discovered().flat_map(|kind| in_namespace(&self.federated, kind, &name));
            let keys: Vec<ObjectRef> = objects.map(|object| object.key.clone()).collect();
            self.push_dependents(|service| service.namespace == name, Kind::is_webhook);
            match layout {
                Some(layout) => self.layouts.insert(name, layout),
                None => self.layouts.remove(&name),
            };
            self.federation_api.queue.push(&namespace, Priority::Resync);
            for key in &keys {
                self.push_everywhere(key, Priority::Resync);
            }
        }
    }

    /// Computes the layout of the Namespace `key`. Returns `None` if it does not exist or has an invalid annotation.
    fn compute_layout(&self, key: &ObjectRef) -> Option<NamespaceLayout> {
        let namespace = self.federated.get(key).filter(|namespace| namespace.placement.is_ok())?;
        let kinds = self.kinds.watched().iter().filter(|kind| affects_layout(**kind));
        let objects: Vec<_> = kinds.flat_map(|kind| in_namespace(&self.federated, *kind, &key.name)).collect();
        let clusters = self.clusters_for(&key.name);
        Some(NamespaceLayout::new(namespace, &objects, |dependency| self.federated.contains_key(dependency), &clusters))
    }

    /// Acts as if the orders of clusters and the locations of data were recorded, for a dry run. Of the members' objects, it
    /// knows only the copies.
    pub(super) fn assume_records(&mut self) {
        let objects = self.federated.values().filter(|object| object.key.kind == Kind::Namespace || object.is_stateful);
        let keys: Vec<ObjectRef> = objects.map(|object| object.key.clone()).collect();
        for key in keys {
            for cluster in self.clusters.values_mut() {
                cluster.progress.entry(key.clone()).or_default().presence = Some(Presence::default());
            }
            let annotations = self.layout_annotations(Timestamp::MIN, &self.federated[&key]);
            let data = self.new_data_record(&self.federated[&key]);
            let federated = self.federated.get_mut(&key).expect("the key is from this map");
            if data.is_some() {
                federated.data = data;
            }
            if let Ok(placement) = &mut federated.placement {
                for (name, value) in &annotations {
                    // An invalid value leaves the placement as it is.
                    _ = placement.read(name, value);
                }
            }
            self.outdate_layout(&key);
            self.update_layouts();
        }
    }

    /// Returns the annotations that must be written to a Namespace to record its layout.
    pub(super) fn layout_annotations(
        &self,
        now: Timestamp,
        namespace: &FederatedObject,
    ) -> Vec<(&'static str, String)> {
        let Some(layout) = self.layout_of(&namespace.key) else { return Vec::new() };
        let Ok(recorded) = &namespace.placement else { return Vec::new() };
        if layout.order.is_empty() {
            return Vec::new();
        }

        let mut annotations = Vec::new();
        if !layout.order.iter().map(|name| &**name).eq(&recorded.recorded_order) {
            let earlier = if recorded.recorded_order.is_empty() { self.order_in_members(&namespace.key) } else { None };
            annotations.push((RECORDED_ORDER_ANNOTATION, earlier.unwrap_or_else(|| layout.order.join(","))));
        }

        let mut widths = layout.settled_widths.clone();
        for workload in self.workloads_in(&namespace.key.name).filter(|_| !defect!(SettledWidthIgnored)) {
            let assignment = layout.assign(workload, self.layout_clusters());
            let replicas = assignment.replicas(workload).unwrap_or_default() as usize;
            let planned = layout.width.min(layout.usable.len()).min(replicas);
            let last_settled =
                layout.usable[..planned].iter().rposition(|name| self.has_settled(now, name, &workload.key));
            let width = last_settled.map_or(0, |last| last + 1);
            if width > 1 && workload.placement.is_ok() && !assignment.spare.is_empty() {
                let settled = widths.entry(width_key(&workload.key)).or_default();
                *settled = width.max(*settled);
            }
        }
        if widths != recorded.settled_widths {
            annotations.push((SETTLED_WIDTHS_ANNOTATION, json!(widths).to_string()));
        }
        annotations
    }

    /// Reports whether the workload `key` has had ready replicas in the member `name` for [`SETTLED_AFTER`].
    fn has_settled(&self, now: Timestamp, name: &str, key: &ObjectRef) -> bool {
        let progress = self.clusters.get(name).and_then(|cluster| cluster.progress.get(key));
        progress.and_then(|progress| progress.ready_since).is_some_and(|since| since + SETTLED_AFTER <= now)
    }

    /// Returns the order of clusters on a member's copy of a Namespace. If the federation API has lost its data, and the user
    /// creates the Namespace again, it must get the home that has its volumes.
    fn order_in_members(&self, namespace: &ObjectRef) -> Option<String> {
        self.clusters.values().find_map(|cluster| {
            let content: Value = serde_json::from_str(&cluster.objects.get(namespace)?.content).ok()?;
            let order = content["metadata"]["annotations"][RECORDED_ORDER_ANNOTATION].as_str()?;
            let members: Vec<&str> = order.split(',').filter(|name| self.clusters.contains_key(*name)).collect();
            (!members.is_empty()).then(|| members.join(","))
        })
    }

    /// Returns the replicas to write to `object`, which has the name of `copy`. Returns `None` if it keeps its own number.
    pub(super) fn new_replicas(&self, copy: &MemberCopy, object: &MemberObject) -> Option<u32> {
        let MemberCopy { name, federated, assignment, .. } = *copy;
        // A workload that is taken over keeps its replicas until others are ready elsewhere. A cluster that has just
        // returned keeps them until the majority notices it.
        if !is_copy(object, federated) || self.clusters[name].is_dead {
            return None;
        }
        let mark = object.mark.as_ref()?;
        let planned = self.replicas_for(copy)?;
        if object.deletes_claims && Some(planned) < object.replicas && !defect!(ScalingDeletesClaims) {
            return None;
        }

        // Kubernetes disables autoscaling at 0 replicas.
        let is_autoscaled = object.is_autoscaled
            || assignment.on_cluster_loss == OnClusterLoss::Autoscaled && object.replicas != Some(0);
        if !is_autoscaled || defect!(AutoscalerOverwritten) {
            return Some(planned);
        }

        // The autoscaler's number stays, unless the user changes the replicas or the workload leaves the cluster.
        let source = copy.source_replicas();
        let runs_here = match source {
            Some(_) => assignment.contains(name),
            None => assignment.clusters_with_pods(federated).iter().any(|cluster| ***cluster == *name),
        };
        // An autoscaler would undo a partial decrease, so the workload leaves a cluster in one step.
        let applies = if runs_here { source.is_some() && source != mark.source_replicas } else { planned == 0 };
        applies.then_some(planned)
    }

    /// Returns how many of a workload's replicas `copy` should have now; `None` if the kind has no replicas.
    pub(super) fn replicas_for(&self, copy: &MemberCopy) -> Option<u32> {
        let replicas = self.own_replicas(copy)?;
        let is_needed = replicas == 0 && !copy.federated.is_stateful && self.has_callers(copy);
        Some(if is_needed && !defect!(BackendLeavesFirst) { 1 } else { replicas })
    }

    /// Reports whether `copy` serves a Service in a cluster that its namespace is leaving, while another workload must still
    /// stay there because its replicas are not ready elsewhere.
    fn has_callers(&self, copy: &MemberCopy) -> bool {
        let namespace = &copy.federated.key.namespace;
        self.is_leaving(copy)
            && in_namespace(&self.federated, Kind::Service, namespace).any(|service| selects(service, copy.federated))
            && self.workloads_in(namespace).any(|workload| self.must_stay_beside(copy, workload))
    }

    /// Reports whether `copy` still has ready pods, although its workload now belongs in other clusters.
    fn is_leaving(&self, copy: &MemberCopy) -> bool {
        let MemberCopy { name, federated, assignment, .. } = *copy;
        self.clusters[name].has_ready_pod(federated)
            && assignment.replicas(federated) > Some(0)
            && !assignment.contains(name)
            && !assignment.clusters.is_empty()
    }

    /// Reports whether `workload` is leaving the cluster of `copy`, but must keep replicas there for now.
    fn must_stay_beside(&self, copy: &MemberCopy, workload: &FederatedObject) -> bool {
        let Ok(assignment) = &self.assignment(workload) else { return false };
        let neighbour = MemberCopy { federated: workload, assignment, ..*copy };
        self.is_leaving(&neighbour) && self.own_replicas(&neighbour) > Some(0)
    }

    /// Queues the workloads of a namespace in one member, where the last pod of one of their callers may have stopped.
    pub(super) fn push_workloads_in(&mut self, name: &str, namespace: &str) {
        let keys: Vec<ObjectRef> = self.workloads_in(namespace).map(|workload| workload.key.clone()).collect();
        if let Some(cluster) = self.clusters.get_mut(name) {
            for key in &keys {
                cluster.queue.push(key, Priority::Resync);
            }
        }
    }

    /// Returns the replicas of `copy` without regard to other workloads.
    fn own_replicas(&self, copy: &MemberCopy) -> Option<u32> {
        let MemberCopy { now, name, federated, assignment, .. } = *copy;
        let total = assignment.replicas(federated)?;
        if assignment.is_complete && assignment.contains(name) {
            return Some(total);
        }
        // A StatefulSet never runs twice, so it stops as soon as its new clusters can start it.
        if federated.is_stateful
            && !assignment.clusters.is_empty()
            && assignment.clusters.iter().all(|name| self.can_start(&MemberCopy { name, ..*copy }))
        {
            return Some(0);
        }

        let targets = assignment
            .divide(federated, |name| Some(capacity(now, self.usable_cluster(assignment, name)?, &federated.key)));
        let mut clusters = Vec::new();
        for (cluster_name, cluster) in &self.clusters {
            let target = targets.iter().find(|(name, _)| *name == cluster_name).map_or(0, |(_, replicas)| *replicas);
            clusters.push(replicas(now, cluster, federated, target));
        }
        let position = self.clusters.keys().position(|cluster| **cluster == *name)?;
        Some(limit_decreases(self.needed_replicas(copy, total), &clusters)[position])
    }

    /// Reports whether the cluster of `copy` is available, and has everything that the workload's pods need.
    fn can_start(&self, copy: &MemberCopy) -> bool {
        self.clusters.get(copy.name).is_some_and(|cluster| cluster.is_available(copy.federated.key.kind))
            && self.awaited_resource(copy.name, copy.federated).is_none()
            && self.dependency_step(copy).is_none()
    }

    /// Returns the member `name`, unless it is lost and the workload with this assignment replaces its replicas elsewhere.
    fn usable_cluster(&self, assignment: &Assignment, name: &str) -> Option<&MemberState> {
        let cluster = self.clusters.get(name)?;
        let is_replaced = assignment.on_cluster_loss == OnClusterLoss::Replace && self.is_lost(cluster);
        (!is_replaced).then_some(cluster)
    }

    /// Returns how many of a workload's `total` replicas must stay ready in all clusters together if `copy` is scaled down.
    fn needed_replicas(&self, copy: &MemberCopy, total: u32) -> u32 {
        let MemberCopy { now, federated, assignment, .. } = *copy;
        // Limits of the user can reduce the number, but a lack of capacity must not stop replicas that work.
        let shares = assignment.divide(federated, |name| self.usable_cluster(assignment, name).map(|_| u32::MAX));
        if shares.iter().all(|(_, share)| *share == 0) {
            // Without any selected cluster, the annotations probably contain a mistake.
            return total;
        }

        let is_leaving = !assignment.contains(copy.name);
        let mut needed: u32 = 0;
        for (name, share) in shares {
            // A cluster needs no more ready replicas than its autoscaler asks for.
            let demand = match self.clusters.get(name) {
                Some(cluster) if is_leaving => autoscaler_demand(now, cluster, federated).unwrap_or(share),
                Some(_) | None => share,
            };
            needed = needed.saturating_add(demand.min(share));
        }
        needed.min(total)
    }

    /// Reports whether the member `name` may get the new pod template of a workload now.
    pub(super) fn may_replace_pods(&self, federated: &FederatedObject, name: &str) -> bool {
        let Some(budget) = federated.budget else { return true };
        let mut clusters = Vec::new();
        let mut index = None;
        for (cluster_name, cluster) in self.clusters.iter().filter(|(_, cluster)| cluster.is_reachable) {
            if cluster.awaits_list(federated.key.kind) {
                // The template may already have failed there.
                return false;
            }
            if let Some(state) = rollout_state(cluster, federated) {
                if **cluster_name == *name {
                    index = Some(clusters.len());
                }
                clusters.push(state);
            }
        }
        index.is_some_and(|index| budget.allows(&clusters, index))
    }
}

/// Returns the namespace of a webhook configuration's Service, or `None` for any other object.
fn webhook_namespace(federated: &FederatedObject) -> Option<&Arc<str>> {
    if !federated.key.kind.is_webhook() {
        return None;
    }
    federated.dependencies.first().map(|service| &service.namespace)
}

/// Reports whether a member has a copy of `federated`, or may have one from a request without an answer.
fn may_have_copy(cluster: &MemberState, federated: &FederatedObject) -> bool {
    cluster.copy_of(federated).is_some()
        || cluster.progress.get(&federated.key).is_some_and(|progress| progress.may_exist)
}

/// Returns the replicas that an autoscaler has set for a workload, if the state of the member can be trusted.
fn autoscaler_demand(now: Timestamp, cluster: &MemberState, federated: &FederatedObject) -> Option<u32> {
    if !cluster.is_reachable || !cluster.is_settled(now) {
        return None;
    }
    cluster.copy_of(federated).filter(|object| object.is_autoscaled)?.replicas
}

/// Returns the replicas of a workload in a member that should have `target` of them.
fn replicas(now: Timestamp, cluster: &MemberState, federated: &FederatedObject, target: u32) -> ClusterReplicas {
    let object = cluster.copy_of(federated);
    let current = object.and_then(|object| object.replicas).unwrap_or_default();
    // Two clusters must not give up replicas because of the same surplus.
    let progress = cluster.progress.get(&federated.key);
    let requested = progress.and_then(|progress| progress.requested_replicas).unwrap_or(u32::MAX);
    let unready_since = progress.and_then(|progress| progress.pods.unready_since);
    ClusterReplicas {
        current: current.min(requested),
        ready: object.map_or(0, |object| object.status.ready_replicas.min(current)),
        is_confirmed: cluster.is_available(federated.key.kind) && cluster.is_settled(now),
        is_settling: unready_since.is_some_and(|since| now < since + UNREADY_TIME),
        target,
    }
}

/// Returns the temporary replica limit of the workload `key` in a cluster that had unschedulable pods, or else `u32::MAX`.
fn capacity(now: Timestamp, cluster: &MemberState, key: &ObjectRef) -> u32 {
    let limit = cluster.progress.get(key).and_then(|progress| progress.pods.limit);
    limit.filter(|(_, end)| *end > now).map_or(u32::MAX, |(limit, _)| limit)
}

/// Returns the state of a workload's rollout in a cluster, or `None` if the cluster has no copy.
fn rollout_state(cluster: &MemberState, federated: &FederatedObject) -> Option<RolloutCluster> {
    let object = cluster.copy_of(federated)?;
    let status = &object.status;
    let progress = cluster.progress.get(&federated.key);
    let is_applying = progress.is_some_and(|progress| progress.applying.is_some());
    let has_problem = progress.is_some_and(|progress| {
        matches!(progress.state, Some(PropagationState::Problem { .. }))
            || progress.failure.as_ref().is_some_and(|failure| failure.problem.is_some())
    });
    let is_old = federated.template.replaces_pods(object.mark.as_ref()?);
    let template = if !is_old || is_applying {
        TemplateState::New
    } else if has_problem || object.is_deleted {
        TemplateState::Refused
    } else {
        TemplateState::Old
    };
    Some(RolloutCluster {
        replicas: object.replicas.unwrap_or(status.replicas),
        available: status.available_replicas,
        is_rolling: is_old && is_applying || !status.is_current || status.updated_replicas < status.replicas,
        template,
    })
}
