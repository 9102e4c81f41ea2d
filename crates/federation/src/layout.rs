//! Placement of an application: the clusters that get each object of a namespace.
//!
//! Pods reach a Service only in their own cluster, and clusters share no volumes. The namespace is therefore placed as a
//! whole, so that it behaves as in one cluster: nothing runs more often than its author asked for, and no part loses another.
//!
//! * A namespace has an ordered list of clusters. The first one is its *home*.
//! * Its *width* is the number of clusters in which every Service can have an endpoint.
//! * Workloads are divided among the first *width* clusters. Objects that must exist only once are at home. All other objects
//!   are in each cluster that the namespace uses.
//! * State stays in the cluster that has its data, until the user confirms an empty start elsewhere. The home follows the state.
//! * While a cluster is lost, the next one in the list takes its place, unless the namespace has an [`Obstacle`].

mod survival;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

pub use survival::{Obstacle, Survival, Survives};

use crate::annotations::{ClusterSelector, ClusterSpread, OnClusterLoss, Placement, Spread};
use crate::federated::FederatedObject;
use crate::model::{ClusterLabels, ClusterName, Kind, ObjectRef};
use crate::planner::{PlannedCluster, distribute, distribute_in_order};

/// Member cluster as far as a layout depends on it.
#[derive(Debug, Clone, Copy)]
pub struct LayoutCluster<'a> {
    pub name: &'a ClusterName,
    pub labels: &'a ClusterLabels,
    /// True if the cluster is dead, so that its pods may be replaced.
    pub is_lost: bool,
    /// Custom resource of the namespace whose operator does not run in this cluster.
    pub unserved: Option<&'a ObjectRef>,
}

/// Clusters of one namespace.
#[derive(Debug, Clone, PartialEq)]
pub struct NamespaceLayout {
    /// Annotations of the Namespace.
    defaults: Placement,
    /// True if the Namespace adopts, and the members have not been searched for its application yet.
    awaits_search: bool,
    /// Selected clusters, home first. The controller records this list on the Namespace.
    pub order: Vec<ClusterName>,
    /// `order` without the lost clusters from which the namespace has moved, and those to which it cannot move.
    pub usable: Vec<ClusterName>,
    /// Number of clusters among which workloads are divided. They are the first ones of `usable`, which may have fewer.
    pub width: usize,
    /// Greater widths that workloads keep, because their replicas have been ready there for a long time. By [`width_key`].
    pub settled_widths: BTreeMap<String, usize>,
    /// Clusters that run pods of the namespace.
    pub used: Vec<ClusterName>,
    /// Object that prevents a greater width, and the reason.
    pub limit: Option<(ObjectRef, Limit)>,
    /// Services that have no endpoints in clusters that run pods of the namespace, with these clusters.
    pub gaps: Vec<(ObjectRef, Vec<ClusterName>)>,
    /// Stateful objects that the annotations would move, each with a cluster in which it would start empty.
    pub unconfirmed: Vec<(ObjectRef, ClusterName)>,
    /// Object that keeps the namespace in a lost cluster, and the reason.
    obstacle: Option<(ObjectRef, Obstacle)>,
    /// Workloads that a federated autoscaler targets.
    autoscaled: BTreeMap<ObjectRef, Autoscaled>,
    /// Effect that the loss of a cluster would have; `None` if the namespace runs nothing.
    pub survival: Option<Survival>,
}

/// Replicas of a workload with an autoscaler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Autoscaled {
    minimum: u32,
    /// Number that is divided among the clusters, in place of `spec.replicas`.
    replicas: u32,
}

/// Reason why an object limits the width of its namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// The object is [stateful](Kind::is_stateful).
    Data,
    /// A Service selects the object's pods, so each cluster needs one of them.
    Replicas,
    /// The pods need this object, which the federation API does not have. A Job may create it, but only at home.
    Dependency(ObjectRef),
}

/// Greatest width that one object allows. The order of the fields makes the strictest limit the smallest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct WidthLimit<'a> {
    width: usize,
    reason: Limit,
    object: &'a ObjectRef,
}

/// Clusters of one object.
#[derive(Debug, Clone, Default)]
pub struct Assignment<'a> {
    /// Clusters that need a copy.
    pub clusters: Cow<'a, [ClusterName]>,
    /// Clusters that the namespace may use later, or has used before. An existing copy there is kept up to date, but runs
    /// no pods unless the cluster is also in `clusters`. The list is empty unless the object follows a layout.
    pub spare: &'a [ClusterName],
    /// True if each cluster gets all replicas.
    pub is_complete: bool,
    spread: Option<&'a Spread>,
    /// Number of clusters at the start of `spare` that a workload has while no cluster is lost.
    width: usize,
    pub on_cluster_loss: OnClusterLoss,
    autoscaled: Option<Autoscaled>,
    /// Cluster that the annotations select for a stateful object, but in which it would start empty.
    unconfirmed: Option<ClusterName>,
}

impl NamespaceLayout {
    /// Computes the layout of a Namespace with valid annotations. `objects` are its objects of the kinds
    /// that [affect a layout](affects_layout). `exists` reports whether the federation API has an object. `clusters` are all
    /// members, in the order that a new namespace gets.
    pub fn new(
        namespace: &FederatedObject,
        objects: &[&FederatedObject],
        exists: impl Fn(&ObjectRef) -> bool,
        clusters: &[LayoutCluster],
    ) -> NamespaceLayout {
        let defaults = placement(namespace);
        let objects: Vec<&FederatedObject> =
            objects.iter().copied().filter(|object| !placement(object).is_local && !defaults.is_local).collect();
        // The followers are the objects that the layout places, because their annotations select no clusters.
        let is_each = defaults.spread.as_ref().is_some_and(|spread| spread.is_each);
        let followers: Vec<&FederatedObject> =
            objects.iter().copied().filter(|object| !is_each && !placement(object).is_explicit()).collect();
        let (order, unconfirmed) = order(namespace, &followers, clusters);
        let services = Services::new(&objects);
        let autoscaled = autoscaled(&objects);

        let limits: Vec<WidthLimit> = followers
            .iter()
            .filter_map(|object| width_limit(object, replicas_of(object, &autoscaled), &services, &exists))
            .collect();
        let limit = limits.iter().min().filter(|limit| limit.width < order.len() && !defect!(WidthIgnored));

        let mut layout = NamespaceLayout {
            defaults: defaults.clone(),
            awaits_search: defaults.adopt == Some(true) && namespace.data.is_none(),
            usable: order.clone(),
            width: limit.map_or(order.len(), |limit| limit.width),
            settled_widths: settled_widths(defaults, &followers, &autoscaled, order.len()),
            used: Vec::new(),
            limit: limit.map(|limit| (limit.object.clone(), limit.reason.clone())),
            gaps: Vec::new(),
            obstacle: survival::obstacle(&namespace.key, defaults, &objects, &limits),
            survival: None,
            order,
            unconfirmed,
            autoscaled,
        };

        // The remaining fields depend on the assignments, which need the fields above.
        if layout.obstacle.is_none() {
            layout.remove_unusable_clusters(clusters);
        }
        for object in objects.iter().filter(|object| object.is_stateful) {
            if let Some(target) = layout.assign(object, clusters.iter().copied()).unconfirmed {
                layout.unconfirmed.push((object.key.clone(), target));
            }
        }
        layout.used = layout.used_clusters(&objects, clusters);
        layout.gaps = layout.find_gaps(&objects, &services, clusters);
        layout.survival = layout.find_survival(&objects, clusters);
        layout
    }

    /// Removes the lost (dead) clusters from `usable`, so that later ones in the order replace them. Also removes the
    /// replacements that lack the operator for a custom resource of the namespace, unless no cluster would remain.
    fn remove_unusable_clusters(&mut self, clusters: &[LayoutCluster]) {
        // A cluster that is no longer a member stays: it is only in the order because it has the namespace's data.
        self.usable.retain(|name| find_cluster(clusters, name).is_none_or(|cluster| !cluster.is_lost));

        // While no cluster is lost, the namespace uses as many clusters as its widest workload. The rest are replacements.
        let regular_count = self.settled_widths.values().copied().fold(self.width, usize::max);
        let regular_clusters = &self.order[..regular_count];
        let mut suitable = self.usable.clone();
        suitable.retain(|name| {
            let lacks_operator = find_cluster(clusters, name).is_some_and(|cluster| cluster.unserved.is_some());
            regular_clusters.contains(name) || !lacks_operator
        });
        if !suitable.is_empty() {
            self.usable = suitable;
        }
    }

    /// Reports whether the home is recorded on the Namespace. Until then, another instance could choose another home. A
    /// Namespace that adopts must also have been searched, because its application may already run in a member.
    pub fn is_recorded(&self) -> bool {
        let Some(home) = self.order.first() else { return true };
        !self.awaits_search && self.defaults.recorded_order.iter().any(|name| **name == **home)
    }

    /// Returns the clusters for an object of this namespace. `clusters` returns all members.
    pub fn assign<'a, 'c>(
        &'a self,
        object: &'a FederatedObject,
        clusters: impl Iterator<Item = LayoutCluster<'c>>,
    ) -> Assignment<'a> {
        let annotations = placement(object);
        let kind = object.key.kind;
        if self.defaults.is_local && !defect!(LocalObjectCopied) {
            return Assignment::default();
        }
        let spread = annotations.spread.as_ref().or(self.defaults.spread.as_ref());
        let is_each = spread.is_some_and(|spread| spread.is_each);
        let width = self.width_of(&object.key);
        let policy = annotations.on_cluster_loss.or(self.defaults.on_cluster_loss);

        let (clusters, spare) = if annotations.clusters.is_some() || annotations.is_local {
            (Assignment::selected_by(annotations, clusters).clusters, &[][..])
        } else if annotations.is_explicit() || is_each {
            (Cow::from(&self.order), &[][..])
        } else if kind == Kind::CronJob && policy != Some(OnClusterLoss::Replace) {
            // A lost home may only be cut off, and then both copies would run.
            (Cow::from(self.order.get(..1).unwrap_or_default()), &self.order[..])
        } else if (object.is_stateful || kind.runs_once() || kind == Kind::CronJob) && !defect!(HomeIgnored) {
            (self.first_usable(1), &self.order[..])
        } else if kind.is_divisible() {
            (self.first_usable(width), &self.order[..])
        } else {
            (Cow::from(&self.used), &self.order[..])
        };

        // State stays with its data until the user confirms the move.
        let unconfirmed = unconfirmed_target(&self.defaults, object, &clusters).cloned();
        let clusters =
            if unconfirmed.is_some() { data_clusters(object).map(ClusterName::from).collect() } else { clusters };
        let default_policy = if self.obstacle.is_none() { OnClusterLoss::Replace } else { OnClusterLoss::Keep };
        Assignment {
            clusters,
            spare,
            is_complete: is_each || !kind.is_divisible(),
            spread,
            width,
            on_cluster_loss: policy.unwrap_or(default_policy),
            autoscaled: self.autoscaled.get(&object.key).copied(),
            unconfirmed,
        }
    }

    /// Returns the first `count` usable clusters, or all if there are fewer.
    fn first_usable(&self, count: usize) -> Cow<'_, [ClusterName]> {
        Cow::from(&self.usable[..count.min(self.usable.len())])
    }

    /// Returns the number of clusters among which the workload `key` is divided: the width of the namespace, or the
    /// workload's entry in `settled_widths` if that is greater.
    fn width_of(&self, key: &ObjectRef) -> usize {
        // Most namespaces have no settled widths, and `width_key` allocates.
        if self.settled_widths.is_empty() {
            return self.width;
        }
        let settled = self.settled_widths.get(&width_key(key)).copied().unwrap_or_default();
        self.width.max(settled)
    }

    /// Reports whether `signpost.dev/start-empty` of the object or its Namespace contains `value`.
    pub fn may_start_empty(&self, object: &FederatedObject, value: &str) -> bool {
        may_start_empty(&self.defaults, object, value)
    }

    /// Returns the first `width` clusters, and all others in which an object can run pods.
    fn used_clusters(&self, objects: &[&FederatedObject], clusters: &[LayoutCluster]) -> Vec<ClusterName> {
        let mut used: BTreeSet<ClusterName> = self.usable.iter().take(self.width).cloned().collect();
        for object in
            objects.iter().filter(|object| object.key.kind.pod_template_path().is_some() || object.is_stateful)
        {
            used.extend(self.assign(object, clusters.iter().copied()).clusters.iter().cloned());
        }
        self.order.iter().filter(|name| used.contains(*name)).cloned().collect()
    }

    /// Returns each Service that lacks endpoints in clusters that run pods of the namespace, with these clusters.
    fn find_gaps(
        &self,
        objects: &[&FederatedObject],
        services: &Services,
        clusters: &[LayoutCluster],
    ) -> Vec<(ObjectRef, Vec<ClusterName>)> {
        let mut with_pods: BTreeSet<ClusterName> = BTreeSet::new();
        let mut with_endpoints: BTreeMap<&ObjectRef, BTreeSet<ClusterName>> = BTreeMap::new();
        for object in objects.iter().filter(|object| object.key.kind != Kind::Service && !object.pod_labels.is_empty())
        {
            let assignment = self.assign(object, clusters.iter().copied());
            for name in assignment.clusters_with_pods(object) {
                with_pods.insert(name.clone());
                for service in services.selecting(object) {
                    with_endpoints.entry(&service.key).or_default().insert(name.clone());
                }
            }
        }
        let gaps = with_endpoints.into_iter().filter(|(_, served)| *served != with_pods);
        gaps.map(|(service, served)| (service.clone(), with_pods.difference(&served).cloned().collect())).collect()
    }
}

/// Services of a namespace by the first label of their selector, so that a workload is not compared with all of them.
struct Services<'a>(BTreeMap<(&'a str, &'a str), Vec<&'a FederatedObject>>);

impl<'a> Services<'a> {
    fn new(objects: &[&'a FederatedObject]) -> Services<'a> {
        let mut services = Services(BTreeMap::new());
        for service in objects.iter().filter(|object| object.key.kind == Kind::Service) {
            if let Some((name, value)) = service.pod_labels.first_key_value() {
                services.0.entry((name, value)).or_default().push(service);
            }
        }
        services
    }

    /// Returns the Services that select the pods of `object`.
    fn selecting(&self, object: &'a FederatedObject) -> impl Iterator<Item = &'a FederatedObject> {
        let candidates =
            object.pod_labels.iter().filter_map(|(name, value)| self.0.get(&(name.as_str(), value.as_str())));
        candidates.flatten().copied().filter(|service| selects(service, object))
    }
}

impl<'a> Assignment<'a> {
    /// Returns the assignment of an object that only its own annotations place, such as a Namespace.
    pub fn selected_by<'c>(placement: &Placement, clusters: impl Iterator<Item = LayoutCluster<'c>>) -> Assignment<'a> {
        let is_propagated = !placement.is_local || defect!(LocalObjectCopied);
        let selected = clusters.filter(|cluster| is_propagated && placement.selects(cluster.name, cluster.labels));
        Assignment { clusters: selected.map(|cluster| cluster.name.clone()).collect(), ..Assignment::default() }
    }

    /// Returns the assignment of a webhook configuration whose Service is in the namespace with this layout. In any further
    /// cluster, the webhook would have no server, and the requests of all users would fail.
    pub fn of_webhook(layout: &'a NamespaceLayout) -> Assignment<'a> {
        Assignment { clusters: Cow::from(&layout.used), ..Assignment::default() }
    }

    /// Reports whether the cluster needs a copy.
    pub fn contains(&self, cluster: &str) -> bool {
        self.clusters.iter().any(|name| **name == *cluster)
    }

    /// Reports whether the controller keeps an existing copy in this cluster up to date.
    pub fn maintains(&self, cluster: &str) -> bool {
        self.contains(cluster) || self.spare.iter().any(|name| **name == *cluster)
    }

    /// Reports whether a workload has this cluster only in place of a lost one.
    pub fn is_replacement(&self, cluster: &str) -> bool {
        self.spare.iter().skip(self.width).any(|name| **name == *cluster)
    }

    /// Returns the number of replicas to distribute: those of `object`, or more if its autoscaler demands them.
    pub fn replicas(&self, object: &FederatedObject) -> Option<u32> {
        self.autoscaled.map(|autoscaled| autoscaled.replicas).or(object.replicas)
    }

    /// Returns the minimum of the workload's federated autoscaler, or `None` if it has none.
    pub fn min_replicas(&self) -> Option<u32> {
        self.autoscaled.map(|autoscaled| autoscaled.minimum)
    }

    /// Returns the clusters that run pods of `object`, if all of them have room.
    pub fn clusters_with_pods(&self, object: &FederatedObject) -> Vec<&ClusterName> {
        let replicas = self.divide(object, |_| Some(u32::MAX));
        replicas.into_iter().filter(|(_, count)| *count > 0).map(|(name, _)| name).collect()
    }

    /// Returns the replicas of `object` in each cluster. `capacity` returns the most that a cluster can run, or `None` for
    /// a cluster to leave out. An object without `spec.replicas` counts as one replica.
    pub fn divide(&self, object: &FederatedObject, capacity: impl Fn(&str) -> Option<u32>) -> Vec<(&ClusterName, u32)> {
        let total = self.replicas(object).unwrap_or(1);
        if self.is_complete {
            return self.clusters.iter().map(|name| (name, total)).collect();
        }
        let follows_layout = !self.spare.is_empty();
        let regular = if follows_layout { &self.spare[..self.width] } else { &self.clusters[..] };
        let mut lost = regular.iter().filter(|name| !self.contains(name));
        let mut names = Vec::new();
        let mut planned = Vec::new();
        for name in self.clusters.iter() {
            // A cluster that replaces a lost one takes its weight, so that the others lose no replica.
            let original = if regular.contains(name) { name } else { lost.next().unwrap_or(name) };
            let spread = self.spread.map_or_else(ClusterSpread::default, |spread| spread.of(original));
            let Some(capacity) = capacity(name) else { continue };
            let max = spread.max_replicas.unwrap_or(u32::MAX).min(capacity);
            // A cluster without a replica would lack the endpoints of a Service.
            let min = if follows_layout { spread.min_replicas.max(1) } else { spread.min_replicas };
            names.push(name);
            planned.push(PlannedCluster { name, weight: spread.weight, min: min.min(max), max });
        }

        // If a namespace moves, its remaining clusters advance in the order, so that they lose no replica.
        let replicas = if follows_layout {
            distribute_in_order(total, &planned)
        } else {
            distribute(total, &planned, &object.uid)
        };
        names.into_iter().zip(replicas).collect()
    }
}

/// Reports whether objects of this kind can change the layout of their namespace, other than by their mere existence.
pub fn affects_layout(kind: Kind) -> bool {
    matches!(kind, Kind::Service | Kind::PersistentVolumeClaim)
        || kind.is_custom()
        || kind.is_autoscaler()
        || kind.pod_template_path().is_some()
}

/// Returns the key of a workload in [`Placement::settled_widths`], such as `Deployment/web`.
pub fn width_key(key: &ObjectRef) -> String {
    format!("{}/{}", key.kind.name(), key.name)
}

/// Returns the annotations of an object. An object with invalid annotations still runs, so it counts like one without any.
fn placement(object: &FederatedObject) -> &Placement {
    static DEFAULT: std::sync::LazyLock<Placement> = std::sync::LazyLock::new(Placement::default);
    object.placement.as_ref().unwrap_or(&DEFAULT)
}

fn find_cluster<'a, 'c>(clusters: &'a [LayoutCluster<'c>], name: &ClusterName) -> Option<&'a LayoutCluster<'c>> {
    clusters.iter().find(|cluster| cluster.name == name)
}

/// Returns the index of `name` in `names`, or `usize::MAX` if it is missing, so that such a cluster is sorted last.
pub(crate) fn rank_in(names: &[String], name: &str) -> usize {
    names.iter().position(|listed| listed == name).unwrap_or(usize::MAX)
}

/// Returns the clusters in which a stateful object has its data.
fn data_clusters(object: &FederatedObject) -> impl Iterator<Item = &str> {
    let record = if object.is_stateful { object.data.as_ref() } else { None };
    record.into_iter().flat_map(|record| record.copies.keys()).map(String::as_str)
}

fn may_start_empty(defaults: &Placement, object: &FederatedObject, value: &str) -> bool {
    placement(object).start_empty.iter().chain(&defaults.start_empty).any(|confirmed| confirmed == value)
        || [defect!(ConfirmationSkipped), defect!(ClaimsMoved)].contains(&true)
}

/// Returns one of `targets` in which `object` would start empty without a confirmation, while it leaves data behind.
fn unconfirmed_target<'a>(
    defaults: &Placement,
    object: &FederatedObject,
    targets: &'a [ClusterName],
) -> Option<&'a ClusterName> {
    let leaves_data = data_clusters(object).any(|name| targets.iter().all(|target| **target != *name));
    if !leaves_data {
        return None;
    }
    let mut without_data = targets.iter().filter(|target| data_clusters(object).all(|name| *name != ***target));
    without_data.find(|target| !may_start_empty(defaults, object, target))
}

/// Returns [`NamespaceLayout::order`], and the objects whose data keeps the home from being the cluster that the annotations choose.
fn order(
    namespace: &FederatedObject,
    followers: &[&FederatedObject],
    clusters: &[LayoutCluster],
) -> (Vec<ClusterName>, Vec<(ObjectRef, ClusterName)>) {
    let defaults = placement(namespace);
    let named = match &defaults.clusters {
        Some(ClusterSelector::Names(names)) => &names[..],
        Some(ClusterSelector::All | ClusterSelector::Labels(_)) | None => &[],
    };
    let with_data: BTreeSet<&str> = followers.iter().flat_map(|object| data_clusters(object)).collect();
    let mut selected: Vec<&LayoutCluster> = clusters.iter().filter(|cluster| is_selected(defaults, cluster)).collect();
    selected.sort_by_cached_key(|cluster| {
        let name = &**cluster.name;
        let is_adopted = namespace.data.as_ref().is_some_and(|record| record.copies.contains_key(name));
        // The criteria, from the most important one. `false` is sorted before `true`.
        (
            rank_in(&defaults.order, name),
            !with_data.contains(name),
            !is_adopted,
            rank_in(&defaults.recorded_order, name),
            rank_in(named, name),
            cluster.is_lost,
        )
    });
    let mut order: Vec<ClusterName> = selected.into_iter().map(|cluster| cluster.name.clone()).collect();

    let desired = order.first().cloned();
    if desired.as_ref().is_some_and(|name| with_data.contains(&**name)) {
        return (order, Vec::new());
    }

    // Objects that would start empty in the desired home keep the home in a cluster with their data. That cluster need not
    // be selected: it may have left the federation or lost a label.
    let blocking_objects: Vec<&FederatedObject> = followers
        .iter()
        .copied()
        .filter(|object| desired.is_none() || unconfirmed_target(defaults, object, desired.as_slice()).is_some())
        .collect();
    let candidates = blocking_objects.iter().flat_map(|object| data_clusters(object));
    let Some(home) = candidates.min_by_key(|name| rank_in(&defaults.recorded_order, name)) else {
        return (order, Vec::new());
    };
    order.retain(|name| **name != *home);
    order.insert(0, home.into());
    let unconfirmed = match desired {
        Some(desired) => blocking_objects.iter().map(|object| (object.key.clone(), desired.clone())).collect(),
        None => Vec::new(),
    };
    (order, unconfirmed)
}

/// Reports whether the annotations of a Namespace let its objects use `cluster`.
fn is_selected(defaults: &Placement, cluster: &LayoutCluster) -> bool {
    let has_replicas = defaults.spread.as_ref().is_none_or(|spread| spread.of(cluster.name).gets_replicas());
    has_replicas && !defaults.is_local && defaults.selects(cluster.name, cluster.labels)
}

/// Returns [`NamespaceLayout::settled_widths`]: the recorded widths, as far as they are still possible.
fn settled_widths(
    defaults: &Placement,
    followers: &[&FederatedObject],
    autoscaled: &BTreeMap<ObjectRef, Autoscaled>,
    cluster_count: usize,
) -> BTreeMap<String, usize> {
    let mut widths = BTreeMap::new();
    for workload in followers.iter().filter(|object| object.key.kind.is_divisible() && !defect!(SettledWidthIgnored)) {
        let Some(replicas) = replicas_of(workload, autoscaled) else { continue };
        let key = width_key(&workload.key);
        let Some(&recorded) = defaults.settled_widths.get(&key) else { continue };
        let width = recorded.min(replicas as usize).min(cluster_count);
        // The pods of a workload cannot start without their claim, which is only at home.
        let has_claim = followers.iter().any(|claim| claim.is_stateful && workload.dependencies.contains(&claim.key));
        if width > 1 && !has_claim {
            widths.insert(key, width);
        }
    }
    widths
}

/// Returns the number of replicas to distribute: those of `object`, or more if its autoscaler demands them.
fn replicas_of(object: &FederatedObject, autoscaled: &BTreeMap<ObjectRef, Autoscaled>) -> Option<u32> {
    autoscaled.get(&object.key).map(|autoscaled| autoscaled.replicas).or(object.replicas)
}

/// Returns the replicas of each workload that an autoscaler among `objects` targets.
fn autoscaled(objects: &[&FederatedObject]) -> BTreeMap<ObjectRef, Autoscaled> {
    let replicas: BTreeMap<&ObjectRef, u32> =
        objects.iter().filter_map(|object| Some((&object.key, object.replicas?))).collect();
    let mut targets = BTreeMap::new();
    for autoscaler in objects {
        let Some(minimum) = autoscaler.min_replicas else { continue };
        let Some(target) = autoscaler.dependencies.first() else { continue };
        let Some(&count) = replicas.get(target) else { continue };
        // 0 replicas switch a HorizontalPodAutoscaler off.
        if count > 0 || autoscaler.key.kind.is_scaled_object() {
            targets.insert(target.clone(), Autoscaled { minimum, replicas: count.max(minimum).max(1) });
        }
    }
    targets
}

/// Returns the greatest width that `object` allows and the reason, or `None` if it allows any.
fn width_limit<'a>(
    object: &'a FederatedObject,
    replicas: Option<u32>,
    services: &Services,
    exists: impl Fn(&ObjectRef) -> bool,
) -> Option<WidthLimit<'a>> {
    let key = &object.key;
    if object.is_stateful {
        return Some(WidthLimit { width: 1, reason: Limit::Data, object: key });
    }
    if key.kind.is_workload()
        && replicas != Some(0)
        && let Some(missing) = object.dependencies.iter().find(|dependency| !exists(dependency))
    {
        return Some(WidthLimit { width: 1, reason: Limit::Dependency(missing.clone()), object: key });
    }
    let replicas = if key.kind == Kind::Pod { 1 } else { replicas.filter(|replicas| *replicas > 0)? };
    let has_service = services.selecting(object).next().is_some();
    has_service.then_some(WidthLimit { width: replicas as usize, reason: Limit::Replicas, object: key })
}

/// Reports whether the pods of `object` are endpoints of `service`.
pub fn selects(service: &FederatedObject, object: &FederatedObject) -> bool {
    let selector = &service.pod_labels;
    !selector.is_empty() && selector.iter().all(|(name, value)| object.pod_labels.get(name) == Some(value))
}

#[cfg(test)]
mod tests;
