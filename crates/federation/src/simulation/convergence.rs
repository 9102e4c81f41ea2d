//! Comparison of the members with the federation API: soon after a change, and after all faults have ended.

use super::api_server::StoredObject;
use super::{Fault, MINUTE, Millis, PROGRESS_TIME, Rule, Simulation, Violation, violation};
use crate::annotations::OnClusterLoss;
use crate::model::{ClusterLabels, FederatedObject, Kind, MemberObject, ObjectKey};
use crate::request::Target;
use crate::template::Variant;

/// Number of changes by somebody in a member after which the controller may leave the object as it is.
const MAX_LOCAL_CHANGES: u32 = 3;

impl Simulation {
    /// Checks that a change by a user has reached all members that work.
    pub(super) fn check_progress(&self, key: &ObjectKey, since: Millis) -> Result<(), Violation> {
        let Some(federated) = self.servers[0].get(key).and_then(|stored| stored.federated.as_ref()) else {
            return Ok(());
        };
        if self.changed.get(key) != Some(&since) {
            // The user has changed the object again, which starts another check.
            return Ok(());
        }
        // The controller needs some time after a fault.
        let since = since.saturating_sub(3 * MINUTE);
        if federated.is_deleted || self.has_leader_fault(since) {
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

    /// Checks that a deletion is complete, although clusters may be dead.
    pub(super) fn check_deletion(&self, key: &ObjectKey, uid: &str, since: Millis) -> Result<(), Violation> {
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
        let namespace = ObjectKey::new(Kind::Namespace, "", &key.namespace);
        let has_namespace = self.servers[server].get(&namespace).is_some_and(|namespace| !namespace.is_deleted());
        // Someone in the cluster has changed the object so often that the controller leaves it.
        let is_left =
            self.rules.local_changes(server, key) >= MAX_LOCAL_CHANGES || self.held.contains(&(server, key.clone()));
        if !placement.selects(name, &ClusterLabels::new()) || (key.kind != Kind::Namespace && !has_namespace) || is_left
        {
            return Ok(());
        }
        let Some(stored) = self.servers[server].get(key) else { return Err(format!("is missing in {name}")) };
        if stored.is_deleted() {
            return Err(format!("is being deleted in {name}"));
        }
        match stored.member.as_ref().filter(|_| stored.is_marked()) {
            Some(member) if source_uid(stored) == Some(&*federated.uid) => compare_content(name, federated, member),
            Some(_) if source_uid(stored).is_some_and(|uid| self.rules.is_obsolete(uid)) => {
                Err(format!("{name} still has the deleted predecessor"))
            }
            Some(_) | None if placement.adopt => Err(format!("is not adopted in {name}")),
            // The user sees the condition `AlreadyExists`.
            Some(_) | None => Ok(()),
        }
    }

    /// Checks the number of replicas in all clusters.
    fn check_sum(&self, federated: &FederatedObject) -> Result<(), Violation> {
        let (Some(total), Ok(placement)) = (federated.replicas, &federated.placement) else { return Ok(()) };
        let key = &federated.key;
        let mut sum = 0;
        for (server, target) in self.targets.iter().enumerate() {
            let Target::Member(name) = target else { continue };
            let copy = self.servers[server].get(key).filter(|stored| source_uid(stored) == Some(&*federated.uid));
            let is_disturbed = self.rules.local_changes(server, key) > 0 || self.plan.capacity(server) < total;
            if is_disturbed || (copy.is_none() && placement.selects(name, &ClusterLabels::new())) {
                return Ok(());
            }
            sum += copy.map_or(0, |stored| stored.replicas());
        }
        if sum == total || placement.on_cluster_loss == OnClusterLoss::Autoscaled {
            return Ok(());
        }
        violation(Rule::Converges, format!("{key}: the clusters have {sum} instead of {total} replicas"))
    }
}

fn source_uid(stored: &StoredObject) -> Option<&str> {
    stored.member.as_ref()?.mark.as_ref().map(|mark| &*mark.source_uid)
}

fn compare_content(name: &str, federated: &FederatedObject, member: &MemberObject) -> Result<(), String> {
    let variant = Variant { replicas: member.replicas, ..Variant::default() };
    match federated.template.differences(member, &variant).first() {
        Some(difference) => Err(format!("{name} has another value: {difference:?}")),
        None => Ok(()),
    }
}
