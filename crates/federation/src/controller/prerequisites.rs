//! Conditions that a member must meet before it starts pods: their configuration has arrived, the operators of the namespace
//! run, and a StatefulSet has stopped in its previous cluster.

use std::time::Duration;

use jiff::Timestamp;

use super::Controller;
use super::cluster::MemberState;
use super::queue::Priority;
use super::step::{MemberCopy, Step};
use crate::federated::FederatedObject;
use crate::model::{Kind, ObjectRef, in_namespace, keys_of};
use crate::report::{PropagationState, has_current_template};

/// Time in which an operator must give the copy of a custom resource its first status.
const OPERATOR_TIME: Duration = Duration::from_secs(60);
const NO_OPERATOR: &str = "NoOperator";

impl Controller {
    /// Returns the step of `copy` while it must not start its first pods.
    pub(super) fn start_step(&self, copy: &MemberCopy) -> Option<Step> {
        let step = self.dependency_step(copy);
        if step.is_some() || !copy.federated.key.kind.has_replicas() {
            return step;
        }
        self.move_step(copy).or_else(|| self.previous_cluster_step(copy))
    }

    /// Returns the step of `copy` while the member lacks the current version of a ConfigMap or Secret of its pods, or a claim.
    pub(super) fn dependency_step(&self, copy: &MemberCopy) -> Option<Step> {
        let federated = copy.federated;
        // Objects without pods, such as autoscalers, do not wait for their dependencies.
        federated.key.kind.pod_template_path()?;
        let mut dependencies = federated.dependencies.iter().chain(&federated.optional_dependencies);
        dependencies.find_map(|key| self.await_dependency(copy.name, key))
    }

    /// Returns the step of a workload whose pods need the object `key` in the member `name`, or `None` if they need not wait.
    fn await_dependency(&self, name: &str, key: &ObjectRef) -> Option<Step> {
        let needed = self.federated.get(key).filter(|needed| !needed.is_deleted && !self.is_local(needed))?;
        let Ok(assignment) = self.assignment(needed) else {
            return Some(dependency_problem(key, "has an invalid annotation"));
        };
        if needed.is_stateful && !assignment.contains(name) {
            return Some(dependency_problem(key, "is in another cluster"));
        }
        if !assignment.maintains(name) {
            // The member may have a ConfigMap or Secret of its own.
            return None;
        }

        let cluster = &self.clusters[name];
        match cluster.copy_of(needed) {
            Some(copy) if needed.is_stateful || has_current_template(needed, copy) => return None,
            None if !assignment.contains(name) => return Some(dependency_problem(key, "is in another cluster")),
            Some(_) | None => {}
        }
        Some(match cluster.progress.get(key).and_then(|progress| progress.state.as_ref()) {
            Some(PropagationState::Problem { reason, .. }) => {
                dependency_problem(key, &format!("has the problem {reason}"))
            }
            Some(_) | None => Step::Blocked(PropagationState::Pending),
        })
    }

    /// Returns the step of a workload that moves to a member in which a custom resource of its namespace has no status yet.
    fn move_step(&self, copy: &MemberCopy) -> Option<Step> {
        let MemberCopy { name, federated, assignment, .. } = *copy;
        let mut unassigned = self.clusters.iter().filter(|(cluster_name, _)| !assignment.contains(cluster_name));
        let is_move = assignment.is_replacement(name) || unassigned.any(|(_, cluster)| has_pods(cluster, federated));
        if !is_move {
            return None;
        }
        let resource = self.awaited_resource(name, federated)?;
        let progress = self.clusters[name].progress.get(resource);
        Some(match progress.and_then(|progress| progress.state.as_ref()) {
            Some(PropagationState::Problem { reason, .. }) => Step::blocked(
                NO_OPERATOR,
                format!("the move waits for a status of {resource}, which has the problem {reason}"),
            ),
            Some(_) | None => Step::Blocked(PropagationState::Pending),
        })
    }

    /// Returns a custom resource that must get a status in the member `name` before `workload` moves there.
    pub(super) fn awaited_resource<'a>(&'a self, name: &str, workload: &'a FederatedObject) -> Option<&'a ObjectRef> {
        let cluster = self.clusters.get(name)?;
        let resource = self.served_resources(&workload.key.namespace).find(|resource| {
            self.is_assigned(resource, name) && cluster.copy_of(resource).is_none_or(|copy| !copy.has_operator)
        })?;
        // A workload with rights in the whole cluster may be the operator itself.
        let kinds = self.kinds.discovered().filter(|kind| kind.is_cluster_role_binding());
        let mut subjects =
            kinds.flat_map(|kind| keys_of(&self.federated, kind)).flat_map(|key| &self.federated[key].accounts);
        let may_be_operator = subjects.any(|account| workload.accounts.contains(account));
        (!may_be_operator).then_some(&resource.key)
    }

    /// Returns the custom resources of a namespace that have had an operator in some member. Autoscalers are left out, because
    /// their operator may need the workload first.
    pub(super) fn served_resources<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a FederatedObject> {
        let kinds = self.kinds.watched().iter().filter(|kind| kind.is_custom() && !kind.is_autoscaler());
        kinds
            .flat_map(move |kind| in_namespace(&self.federated, *kind, namespace))
            .filter(|resource| resource.has_operator && !resource.is_deleted)
    }

    /// Returns the step of a StatefulSet that may still run in a cluster which it has left. Only a dead one is not waited for.
    fn previous_cluster_step(&self, copy: &MemberCopy) -> Option<Step> {
        let federated = copy.federated;
        if !federated.is_stateful {
            return None;
        }
        let mut left =
            self.clusters.iter().filter(|(name, cluster)| !copy.assignment.contains(name) && !cluster.is_dead);
        // Just after the start of the controller, a member has not listed its objects yet.
        let is_starting = self.end_of_unknown_status(copy.now, &federated.key).is_some();
        let (name, cluster) = left.find(|(_, cluster)| {
            has_pods(cluster, federated) || is_starting && !cluster.is_listed(Kind::StatefulSet)
        })?;
        if cluster.is_reachable && !has_pods(cluster, federated) {
            return Some(Step::Blocked(PropagationState::Pending));
        }
        Some(Step::blocked("WaitingForStop", format!("the pods start when {name} shows that it runs none")))
    }

    /// Notes whether the member `name` lacks the operator of the object `key`. Returns the problem to report.
    pub(super) fn check_operator(&mut self, now: Timestamp, name: &str, key: &ObjectRef) -> Option<Step> {
        if !key.kind.is_custom() {
            return None;
        }
        let federated = self.federated.get(key)?;
        let is_expected = (key.kind.expects_status() || federated.has_operator) && self.is_assigned(federated, name);
        let cluster = self.clusters.get_mut(name)?;
        let has_operator = cluster.copy_of(federated).map(|copy| copy.has_operator);
        let progress = cluster.progress.entry(key.clone()).or_default();

        let is_waiting = match has_operator {
            Some(has_operator) => !has_operator,
            // Without a copy, a refused creation counts. It still does after the namespace has skipped this cluster.
            None => {
                let is_refused = progress.failure.as_ref().is_some_and(|failure| failure.problem.is_some());
                is_refused || progress.unserved_since.is_some()
            }
        };
        progress.unserved_since = if is_waiting { progress.unserved_since.or(Some(now)) } else { None };
        let due = progress.unserved_since.map(|since| since + OPERATOR_TIME);
        if let Some(due) = due.filter(|due| *due > now) {
            cluster.queue.push_at(key, due);
        }

        let lacks_operator = cluster.refused.contains_key(&key.kind) || due.is_some_and(|due| due <= now);
        if progress.lacks_operator != lacks_operator {
            progress.lacks_operator = lacks_operator;
            self.outdate_layout(key);
            self.update_layouts();
        }
        let message = "no operator has given the copy a status; to run a federated operator in all clusters, annotate its \
                       Namespace with signpost.dev/spread: each";
        (lacks_operator && is_expected).then(|| Step::problem(NO_OPERATOR, message))
    }

    /// Queues the objects that wait for a change in this namespace.
    pub(super) fn push_blocked(&mut self, namespace: &str) {
        for cluster in self.clusters.values_mut() {
            for key in cluster.blocked.remove(namespace).unwrap_or_default() {
                cluster.queue.push(&key, Priority::Resync);
            }
        }
    }
}

/// Returns the step of a workload that waits for the object `key`. `cause` completes the sentence for users.
fn dependency_problem(key: &ObjectRef, cause: &str) -> Step {
    Step::blocked("WaitingForDependency", format!("the pods need {key}, which {cause}"))
}

/// Reports whether a member has pods of a workload, or is about to start some.
fn has_pods(cluster: &MemberState, federated: &FederatedObject) -> bool {
    cluster.copy_of(federated).is_some_and(|copy| copy.replicas > Some(0) || copy.status.replicas > 0)
        || cluster.progress.get(&federated.key).is_some_and(|progress| progress.requested_replicas > Some(0))
}
