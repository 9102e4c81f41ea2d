//! Rules for placement, rollouts and arbitrary kinds. Like the safety rules, they use only the state of the API servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::api_server::{Change, StoredObject};
use super::rules::NOTICE_TIME;
use super::{Fault, MINUTE, Millis, Rule, SECOND, Simulation, Violation, WIDGET, violation};
use crate::annotations::{OnClusterLoss, Placement};
use crate::federated::FederatedObject;
use crate::layout::{Assignment, LayoutCluster, NamespaceLayout, width_key};
use crate::model::{ClusterLabels, Kind, ObjectRef};
use crate::report::placed_condition;
use crate::request::Target;

/// History of the API servers as far as these rules need it.
#[derive(Default)]
pub struct History {
    /// Time of the last change of a federated object other than its status, including its removal.
    changed: BTreeMap<ObjectRef, Millis>,
    /// Time at which the federation API first showed the end of a Job, by UID.
    finished: BTreeMap<Arc<str>, Millis>,
    /// Time since which a copy has ready replicas, by server and object.
    ready_since: BTreeMap<(usize, ObjectRef), Millis>,
    /// UIDs of member objects whose pods were all ready when they got a broken image.
    broken: BTreeSet<String>,
}

impl History {
    /// Reports whether the namespace and its objects are unchanged since `since`.
    pub fn is_unchanged(&self, namespace: &str, since: Millis) -> bool {
        let is_inside = |key: &ObjectRef| *key.namespace == *namespace || *key == ObjectRef::namespace(namespace);
        self.changed.iter().all(|(key, at)| *at < since || !is_inside(key))
    }

    fn is_older(&self, key: &ObjectRef, time: Millis) -> bool {
        self.changed.get(key).is_none_or(|at| *at < time)
    }
}

impl Simulation {
    /// Records the change at `index` of an API server.
    pub(super) fn record_for_placement(&mut self, server: usize, index: usize) {
        let Change { key, before, after } = &self.servers[server].changes[index];
        let [old, new] = [before, after].map(|stored| stored.as_ref().and_then(|stored| stored.federated.as_ref()));
        if server == 0 && !old.zip(new).is_some_and(|(old, new)| old.has_same_intent(new)) {
            self.history.changed.insert(key.clone(), self.now);
        }
        if let Some(job) = new.filter(|new| new.has_finished()) {
            self.history.finished.entry(job.uid.clone()).or_insert(self.now);
        }
        match after.as_ref().is_some_and(|after| after.ready() > 0) {
            true => _ = self.history.ready_since.entry((server, key.clone())).or_insert(self.now),
            false => _ = self.history.ready_since.remove(&(server, key.clone())),
        }
    }

    /// Returns the federated objects in a namespace that are meant for the members.
    pub(super) fn objects_in<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a FederatedObject> {
        let all = self.servers[0].objects.values().filter_map(|stored| stored.federated.as_ref());
        all.filter(move |one| *one.key.namespace == *namespace && one.placement.as_ref().is_ok_and(|p| !p.is_local))
    }

    pub(super) fn namespace_placement(&self, name: &str) -> Option<&Placement> {
        self.servers[0].get(&ObjectRef::namespace(name))?.federated.as_ref()?.placement.as_ref().ok()
    }

    /// Returns the replicas that a member should have while all members work, or `None` if it needs no copy.
    pub(super) fn planned_replicas(&self, server: usize, federated: &FederatedObject) -> Option<u32> {
        let namespace = &federated.key.namespace;
        let labels = ClusterLabels::new();
        let names =
            self.targets.iter().filter_map(|target| if let Target::Member(name) = target { Some(name) } else { None });
        let clusters: Vec<LayoutCluster> =
            names.map(|name| LayoutCluster { name, labels: &labels, is_lost: false, unserved: None }).collect();
        let name = clusters[server - 1].name;
        if namespace.is_empty() {
            return Assignment::selected_by(federated.placement.as_ref().ok()?, clusters.into_iter())
                .contains(name)
                .then_some(0);
        }
        let objects: Vec<&FederatedObject> = self.objects_in(namespace).collect();
        let layout = NamespaceLayout::new(
            self.servers[0].get(&ObjectRef::namespace(namespace))?.federated.as_ref()?,
            &objects,
            |_| true,
            &clusters,
        );
        let assignment = layout.assign(federated, clusters.iter().copied());
        assignment
            .divide(federated, |_| Some(u32::MAX))
            .into_iter()
            .find(|(one, _)| *one == name)
            .map(|(_, count)| count)
    }

    /// Reports whether something other than the federation's users and faults decides on the replicas of a workload.
    pub(super) fn is_disturbed(&self, federated: &FederatedObject) -> bool {
        let key = &federated.key;
        let mut policies =
            [federated.placement.as_ref().ok(), self.namespace_placement(&key.namespace)].into_iter().flatten();
        policies.any(|placement| placement.on_cluster_loss == Some(OnClusterLoss::Autoscaled))
            || (1..self.servers.len()).any(|server| {
                self.rules.local_changes(server, key) > 0
                    || Some(self.plan.capacity(server)) < federated.replicas
                    || self.servers[server].get(key).is_some_and(|copy| copy.has_broken_image())
            })
    }

    /// Checks a write that has created or changed a copy.
    pub(super) fn check_placement(
        &mut self,
        server: usize,
        key: &ObjectRef,
        before: Option<&StoredObject>,
        after: &StoredObject,
    ) -> Result<(), Violation> {
        if let Some(before) = before {
            self.check_budget(server, key, before, after)?;
            if before.ready() > 0 && after.replicas() == 0 {
                self.check_callers(server, key)?;
            }
        }
        // The controller has noticed all earlier changes.
        let known = self.now.saturating_sub(NOTICE_TIME);
        let Some(source) = self.rules.source(after).filter(|_| !self.rules.is_paused(known)) else { return Ok(()) };
        let Ok(own) = &source.placement else { return Ok(()) };
        if before.is_none() && own.is_local {
            return violation(Rule::LocalStays, format!("{key}: is copied"));
        }
        if before.is_none()
            && self.history.finished.get(&source.uid).is_some_and(|at| *at < known)
            && source.has_finished()
        {
            return violation(Rule::RunsOnce, format!("{key}: runs again"));
        }
        let namespace = self.namespace_placement(&key.namespace);
        let Some(namespace) = namespace.filter(|_| self.history.is_older(&ObjectRef::namespace(&key.namespace), known))
        else {
            return Ok(());
        };
        // The home follows the data, or the user's choice, a moment before the Namespace shows it.
        let cluster = format!("c{server}");
        if self
            .objects_in(&key.namespace)
            .filter_map(|one| one.data.as_ref())
            .any(|one| one.copies.keys().eq([&cluster]))
            || namespace.order.first() == Some(&cluster)
        {
            return Ok(());
        }
        let position = namespace
            .recorded_order
            .iter()
            .position(|name| self.targets[server] == Target::Member(name.as_str().into()));
        let is_each = namespace.spread.as_ref().is_some_and(|spread| spread.is_each);
        let Some(position) = position.filter(|position| *position > 0 && !own.is_explicit() && !is_each) else {
            return Ok(());
        };
        let may_move =
            own.on_cluster_loss.or(namespace.on_cluster_loss) == Some(OnClusterLoss::Replace) && self.is_any_dead();
        let is_pinned = source.is_stateful || key.kind == Kind::CronJob && !may_move;
        if before.is_none() && is_pinned {
            return violation(Rule::RunsOnce, format!("{key}: is created outside its home"));
        }
        let is_settled = namespace.settled_widths.contains_key(&width_key(key));
        let is_new =
            before.is_none_or(|before| before.replicas() == 0 && !self.is_disturbed(source)) && after.replicas() > 0;
        match self.limiting_object(&key.namespace, position, known) {
            Some(limit) if is_new && !is_settled && !self.is_any_dead() => {
                violation(Rule::PartsStayTogether, format!("{key}: starts in a cluster without {limit}"))
            }
            Some(_) | None => self.check_settled(server, source, after),
        }
    }

    /// Checks that the workload `key`, whose last pod in a member stops, leaves no caller behind that runs only there.
    fn check_callers(&self, server: usize, key: &ObjectRef) -> Result<(), Violation> {
        let objects = || self.objects_in(&key.namespace);
        let is_leaving = |one: &&FederatedObject| {
            let mut targets = (1..self.servers.len()).filter(|other| self.planned_replicas(*other, one).is_some());
            one.replicas > Some(0)
                && !self.is_disturbed(one)
                && targets.clone().count() > 0
                && targets.all(|other| other != server)
        };
        let is_known = self.history.is_unchanged(&key.namespace, self.now - SECOND)
            && !self.plan.has_fault(self.now.saturating_sub(NOTICE_TIME), self.now, |_| true)
            && !self.rules.is_restored;
        let Some(backend) = objects().filter(is_leaving).find(|one| is_known && one.key == *key) else { return Ok(()) };
        let has_service = objects().any(|one| one.key.kind == Kind::Service && one.pod_labels == backend.pod_labels);
        let runs_only_here = |one: &&FederatedObject| {
            let is_ready = |other: usize| self.servers[other].get(&one.key).is_some_and(|copy| copy.ready() > 0);
            let source = self.servers[server].get(&one.key).and_then(|copy| self.rules.source(copy));
            source.is_some_and(|source| source.uid == one.uid)
                && (1..self.servers.len()).all(|other| is_ready(other) == (other == server))
        };
        match objects().filter(is_leaving).find(runs_only_here).filter(|_| has_service) {
            Some(caller) => {
                violation(Rule::PartsStayTogether, format!("{key}: leaves server {server} before {}", caller.key))
            }
            None => Ok(()),
        }
    }

    /// Returns an object that has existed since `known` and cannot be in the cluster at `position` of its namespace's order.
    fn limiting_object<'a>(&'a self, namespace: &'a str, position: usize, known: Millis) -> Option<&'a ObjectRef> {
        let old = || self.objects_in(namespace).filter(|object| self.history.is_older(&object.key, known));
        let has_service = |object: &FederatedObject| {
            old().any(|one| one.key.kind == Kind::Service && one.pod_labels == object.pod_labels)
        };
        let is_short =
            |object: &FederatedObject| object.replicas.is_some_and(|count| (1..=position).contains(&(count as usize)));
        let mut followers = old().filter(|object| object.placement.as_ref().is_ok_and(|own| !own.is_explicit()));
        followers.find(|one| one.is_stateful || is_short(one) && has_service(one)).map(|object| &object.key)
    }

    /// Checks that a workload does not leave a cluster in which it has long been ready, merely because of other objects.
    fn check_settled(&self, server: usize, source: &FederatedObject, after: &StoredObject) -> Result<(), Violation> {
        let key = &source.key;
        let Some(since) = self.history.ready_since.get(&(server, key.clone())).copied() else { return Ok(()) };
        let is_namespace_changed =
            self.changed.get(&ObjectRef::namespace(&key.namespace)).is_some_and(|at| *at >= since);
        let has_other_cause = is_namespace_changed
            || !self.history.is_older(key, since)
            || self.is_disturbed(source)
            || self.plan.has_fault(0, self.now, |_| true);
        if after.replicas() == 0 && since + 7 * MINUTE < self.now && !has_other_cause {
            return violation(Rule::SettledStays, format!("{key}: leaves server {server}"));
        }
        Ok(())
    }

    /// Checks that a broken image stops the pod of at most one member, if the Deployment has `maxUnavailable: 1`.
    fn check_budget(
        &mut self,
        server: usize,
        key: &ObjectRef,
        before: &StoredObject,
        after: &StoredObject,
    ) -> Result<(), Violation> {
        if !after.has_broken_image() {
            self.history.broken.remove(after.uid());
        }
        let is_healthy = !before.has_broken_image() && before.ready() > 0 && before.ready() == before.replicas();
        let has_budget = self.rules.source(after).is_some_and(|source| source.budget.is_some());
        if !is_healthy
            || !after.has_broken_image()
            || !has_budget
            || self.rules.source(before).is_none_or(|old| old.budget.is_none())
        {
            return Ok(());
        }
        let since = self.now.saturating_sub(NOTICE_TIME);
        let is_disturbed = |other: usize| {
            self.rules.local_changes(other, key) > 0
                || self.plan.has_fault(since, self.now, |fault| match fault {
                    Fault::MemberDown { cluster }
                    | Fault::MemberCutOff { cluster, .. }
                    | Fault::MemberSlow { cluster } => *cluster == other,
                    _ => matches!(fault, Fault::Deposed | Fault::FederationEmptied | Fault::FederationRestored),
                })
        };
        let has_failed = |other: &usize| {
            let copy = self.servers[*other].get(key);
            copy.is_some_and(|copy| copy.replicas() > 0 && self.history.broken.contains(copy.uid()))
                && !is_disturbed(*other)
        };
        if let Some(other) = (1..self.servers.len()).find(has_failed).filter(|_| !is_disturbed(server)) {
            return violation(
                Rule::RolloutKeepsBudget,
                format!("{key}: stops pods in the servers {other} and {server}"),
            );
        }
        self.history.broken.insert(after.uid().to_owned());
        Ok(())
    }

    /// Checks the status of a federated object after all faults have ended.
    pub(super) fn check_status(&self, federated: &FederatedObject) -> Result<(), Violation> {
        let key = &federated.key;
        let status = &federated.status;
        let servers = 1..self.servers.len();
        let is_untouched = servers.clone().all(|server| self.rules.local_changes(server, key) == 0);
        if is_untouched && status.to_string().contains("Conflict") {
            return violation(Rule::AdmissionIsAccepted, format!("{key}: {status}"));
        }
        let copy = |server: usize, object: &FederatedObject| {
            let stored = self.servers[server].get(&object.key)?;
            (stored.member.as_ref()?.mark.as_ref()?.source_uid == object.uid).then(|| stored.clone())
        };
        let wanted: Vec<usize> =
            servers.clone().filter(|server| self.planned_replicas(*server, federated).is_some()).collect();
        let is_complete = !wanted.is_empty() && wanted.iter().all(|server| copy(*server, federated).is_some());
        if key.kind == WIDGET
            && is_untouched
            && is_complete
            && status["observedGeneration"].as_i64() != federated.generation
        {
            return violation(Rule::Converges, format!("{key}: its status is {status}"));
        }
        if key.kind != Kind::Service {
            return Ok(());
        }
        let workloads: Vec<&FederatedObject> =
            self.objects_in(&key.namespace).filter(|one| one.key.kind.has_replicas()).collect();
        let runs =
            |server: usize, object: &FederatedObject| copy(server, object).is_some_and(|copy| copy.replicas() > 0);
        let serves =
            |server: usize| workloads.iter().any(|one| one.pod_labels == federated.pod_labels && runs(server, one));
        let has_gap = servers.clone().any(serves)
            && servers.clone().any(|server| !serves(server) && workloads.iter().any(|one| runs(server, one)));
        let is_placed = |one: &&FederatedObject| {
            let planned = |server| self.planned_replicas(server, one).unwrap_or_default() > 0;
            servers.clone().all(|server| planned(server) == runs(server, one))
        };
        let namespace = self.servers[0].get(&ObjectRef::namespace(&key.namespace));
        let condition = namespace.and_then(|stored| placed_condition(&stored.value["status"]));
        if has_gap
            && is_complete
            && workloads.iter().all(is_placed)
            && condition.is_none_or(|one| one["status"] != "False")
        {
            return violation(
                Rule::PartsStayTogether,
                format!("{key}: lacks endpoints without a warning: {condition:?}"),
            );
        }
        Ok(())
    }
}
