//! Comparison of the members with the federation API: soon after a change, and after all faults have ended.

use super::api_server::StoredObject;
use super::{Fault, MINUTE, MIRROR, Millis, PROGRESS_TIME, Rule, Simulation, Violation, WIDGET, violation};
use crate::federated::FederatedObject;
use crate::model::{Kind, MemberObject, ObjectRef};
use crate::request::Target;
use crate::template::Variant;

/// Number of changes by somebody in a member after which the controller may leave the object as it is.
const MAX_LOCAL_CHANGES: u32 = 3;

impl Simulation {
    /// Checks that a change by a user has reached all members that work.
    pub(super) fn check_progress(&self, key: &ObjectRef, since: Millis) -> Result<(), Violation> {
        let Some(federated) = self.servers[0].get(key).and_then(|stored| stored.federated.as_ref()) else {
            return Ok(());
        };
        if self.changed.get(key) != Some(&since) {
            // The user has changed the object again, which starts another check.
            return Ok(());
        }
        // The controller needs some time after a fault.
        let since = since.saturating_sub(3 * MINUTE);
        // A rollout may reach one cluster after the other, and a namespace may have moved or be moving.
        let is_delayed = federated.budget.is_some()
            || self.is_any_dead()
            || self.waits_for_all_members(federated) && self.plan.has_fault(since, self.now, |_| true)
            || !self.history.is_unchanged(&key.namespace, self.now + 5_000 - PROGRESS_TIME);
        if federated.is_deleted || is_delayed || self.has_leader_fault(since) {
            return Ok(());
        }
        for server in 1..self.servers.len() {
            let is_disturbed = self.rules.local_changes(server, key) > 0
                || self.plan.has_fault(since, self.now, |fault| match fault {
                    Fault::MemberDown { cluster }
                    | Fault::MemberCutOff { cluster, .. }
                    | Fault::MemberSlow { cluster }
                    | Fault::MemberFull { cluster } => *cluster == server,
                    _ => false,
                });
            if !is_disturbed && let Err(difference) = self.compare(server, federated) {
                let seconds = PROGRESS_TIME / 1_000;
                return violation(Rule::SlowDelaysItself, format!("{key}: {difference} {seconds} s after a change"));
            }
        }
        Ok(())
    }

    /// Reports whether the object waits for a search for data in all members.
    fn waits_for_all_members(&self, federated: &FederatedObject) -> bool {
        let adopts = federated.placement.as_ref().is_ok_and(|own| own.adopt == Some(true));
        federated.is_stateful || federated.key.kind == Kind::Namespace && adopts
    }

    /// Checks that a deletion is complete, although clusters may be dead.
    pub(super) fn check_deletion(&self, key: &ObjectRef, uid: &str, since: Millis) -> Result<(), Violation> {
        match self.servers[0].get(key) {
            Some(stored) if stored.uid() == uid && !self.has_leader_fault(since) => {
                violation(Rule::DeletionCompletes, format!("{key}: its deletion is not complete"))
            }
            _ => Ok(()),
        }
    }

    /// Reports whether the leader could not work for some time since `since`.
    fn has_leader_fault(&self, since: Millis) -> bool {
        self.rules.is_paused(since)
            || self.plan.has_fault(since, self.now, |fault| match fault {
                Fault::Crash { .. }
                | Fault::Deposed
                | Fault::FederationDown
                | Fault::FederationEmptied
                | Fault::FederationRestored => true,
                Fault::MemberDown { .. }
                | Fault::MemberCutOff { .. }
                | Fault::MemberSlow { .. }
                | Fault::MemberFull { .. } => false,
            })
    }

    /// Checks that all members have what the users want.
    pub(super) fn check_convergence(&self) -> Result<(), Violation> {
        if let Some(reason) = self.instances[self.leader].controller.paused() {
            return violation(Rule::Converges, reason);
        }
        if self.rules.is_restored {
            // Nobody has noticed the loss, so some members may have newer content.
            return Ok(());
        }
        for federated in self.servers[0].objects.values().filter_map(|stored| stored.federated.as_ref()) {
            let key = &federated.key;
            if federated.is_deleted {
                return violation(Rule::DeletionCompletes, format!("{key}: its deletion is not complete"));
            }
            for server in 1..self.servers.len() {
                if let Err(difference) = self.compare(server, federated) {
                    return violation(Rule::Converges, format!("{key}: {difference}"));
                }
            }
            self.check_sum(federated)?;
            self.check_status(federated)?;
        }
        for server in &self.servers[1..] {
            for (key, stored) in server.objects.iter().filter(|(_, stored)| stored.is_marked()) {
                if source_uid(stored).is_some_and(|uid| self.rules.is_obsolete(uid)) {
                    let details = format!("{key}: remains in server {} after its deletion", server.number);
                    return violation(Rule::DeletionCompletes, details);
                }
            }
        }
        Ok(())
    }

    /// Compares a member with what the user wants there. Returns the difference.
    fn compare(&self, server: usize, federated: &FederatedObject) -> Result<(), String> {
        let Target::Member(name) = &self.targets[server] else { return Ok(()) };
        let Ok(placement) = &federated.placement else { return Ok(()) };
        let key = &federated.key;
        let namespace = ObjectRef::new(Kind::Namespace, "", &key.namespace);
        let has_namespace = self.servers[server].get(&namespace).is_some_and(|namespace| !namespace.is_deleted());
        // Someone in the cluster has changed the object so often that the controller leaves it.
        let is_left =
            self.rules.local_changes(server, key) >= MAX_LOCAL_CHANGES || self.held.contains(&(server, key.clone()));
        // State waits for a confirmation if a local user has deleted it, or if a restore has undone its deletion.
        let is_lost = federated.is_stateful
            && self.servers[server].get(key).is_none()
            && (self.rules.local_changes(server, key) > 0 || self.rules.was_deleted(&federated.uid));
        let is_withheld = is_lost
            || key.kind == WIDGET && self.plan.without_widgets == Some(server)
            || key.kind.has_replicas() && self.lacks_custom_resource(server, &key.namespace)
            || key.kind == Kind::Job && self.has_run(federated);
        let is_wanted = self.planned_replicas(server, federated).is_some() && !is_withheld;
        if !is_wanted || (key.kind != Kind::Namespace && !has_namespace) || is_left {
            return Ok(());
        }
        let Some(stored) = self.servers[server].get(key) else { return Err(format!("is missing in {name}")) };
        if stored.is_deleted() {
            return Err(format!("is being deleted in {name}"));
        }
        match stored.member.as_ref().filter(|_| stored.is_marked()) {
            Some(_) if source_uid(stored) == Some(&*federated.uid) && self.may_be_stopped(federated) => Ok(()),
            Some(member) if source_uid(stored) == Some(&*federated.uid) => compare_content(name, federated, member),
            Some(_) if source_uid(stored).is_some_and(|uid| self.rules.is_obsolete(uid)) => {
                Err(format!("{name} still has the deleted predecessor"))
            }
            Some(_) | None if placement.adopt == Some(true) => Err(format!("is not adopted in {name}")),
            // The user sees the condition `AlreadyExists`.
            Some(_) | None => Ok(()),
        }
    }

    /// Reports whether a member lacks a custom resource of the namespace, so that no workload may move there.
    fn lacks_custom_resource(&self, server: usize, namespace: &str) -> bool {
        let has_copy = |one: &FederatedObject| {
            self.servers[server].get(&one.key).is_some_and(|copy| copy.is_marked() && copy.is_copy_of(one))
        };
        self.objects_in(namespace).any(|one| one.has_operator && !has_copy(one))
    }

    /// Reports whether a Job has started in any member, even if the federation API does not show it.
    fn has_run(&self, federated: &FederatedObject) -> bool {
        let has_copy = |server: &super::ApiServer| {
            server.get(&federated.key).and_then(|stored| source_uid(stored)) == Some(&*federated.uid)
        };
        federated.has_started() || self.servers[1..].iter().any(has_copy)
    }

    /// Reports whether a rollout may have stopped, because a member lacks pods.
    fn may_be_stopped(&self, federated: &FederatedObject) -> bool {
        let mut copies = self.servers[1..].iter().filter_map(|server| server.get(&federated.key));
        federated.budget.is_some() && copies.any(|copy| copy.ready() < copy.replicas())
    }

    /// Reports whether a workload of the object's namespace may be unable to reach its clusters. Others then stay with it.
    fn has_unfinished_move(&self, federated: &FederatedObject) -> bool {
        let lacks_copy = |one: &FederatedObject, server: usize| {
            let copy = self.servers[server].get(&one.key).and_then(|stored| source_uid(stored));
            self.planned_replicas(server, one).is_some()
                && (copy != Some(&*one.uid) || self.lacks_custom_resource(server, &one.key.namespace))
        };
        let mut workloads = self.objects_in(&federated.key.namespace).filter(|one| one.key.kind.has_replicas());
        workloads.any(|one| self.is_disturbed(one) || (1..self.servers.len()).any(|server| lacks_copy(one, server)))
    }

    /// Checks the number of replicas in each cluster.
    fn check_sum(&self, federated: &FederatedObject) -> Result<(), Violation> {
        let key = &federated.key;
        let servers = 1..self.servers.len();
        let planned: Vec<Option<u32>> =
            servers.clone().map(|server| self.planned_replicas(server, federated)).collect();
        if !key.kind.has_replicas() || self.has_unfinished_move(federated) || planned.iter().all(Option::is_none) {
            return Ok(());
        }
        let copy =
            |server: usize| self.servers[server].get(key).filter(|stored| source_uid(stored) == Some(&*federated.uid));
        let actual: Vec<Option<u32>> = servers.map(|server| copy(server).map(|stored| stored.replicas())).collect();
        if planned.iter().zip(&actual).all(|(planned, actual)| planned.unwrap_or(0) == actual.unwrap_or(0)) {
            return Ok(());
        }
        violation(Rule::Converges, format!("{key}: the clusters have {actual:?} instead of {planned:?} replicas"))
    }
}

fn source_uid(stored: &StoredObject) -> Option<&str> {
    stored.member.as_ref()?.mark.as_ref().map(|mark| &*mark.source_uid)
}

fn compare_content(name: &str, federated: &FederatedObject, member: &MemberObject) -> Result<(), String> {
    let variant = Variant { replicas: member.replicas, ..Variant::default() };
    let member = MemberObject { content: member.content.replace(MIRROR, "").into(), ..member.clone() };
    match federated.template.differences(&member, &variant).first() {
        Some(difference) => Err(format!("{name} has another value: {difference:?}")),
        None => Ok(()),
    }
}
