//! The ten safety rules of the federation, checked for every write to a member. The checks use the state of the API
//! servers and their history, not the state of the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::api_server::{ApiServer, StoredObject};
use super::{Fault, Flight, MINUTE, Millis, NAMESPACE, SECOND, Simulation};
use crate::annotations::{OnClusterLoss, OnDelete};
use crate::federated::FederatedObject;
use crate::model::{Kind, ObjectRef, Revision};
use crate::request::{ApiCall, MemberRequest};

/// Time in which the controller may not know yet that replicas or foreign objects have changed.
pub const NOTICE_TIME: Millis = 2 * MINUTE;
/// Maximum number of times that an instance may overwrite a field that somebody in a member restores.
const MAX_REVERTS: u32 = 4;

/// Rules in the order of the design, and the final state of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// 1: a missing object never causes a deletion, and an emptied or restored federation API causes no writes.
    MissingIsNotDeleted,
    /// 2: losing a cluster only adds replicas elsewhere, after the majority has considered it dead.
    LossOnlyAdds,
    /// 3: a decrease waits for ready replicas elsewhere.
    ReadyBeforeDecrease,
    /// 4: foreign objects are not changed, and adopted ones are not deleted.
    ForeignIsKept,
    /// 5: fields that the federation API has allocated do not reach the members.
    AllocatedStays,
    /// 6: replicas of autoscalers are overwritten only by a new federated number, or when the workload leaves the cluster.
    AutoscalerDecides,
    /// 7: deletions complete without a dead cluster, and spare newer objects.
    DeletionCompletes,
    /// 8: no writes without a reason, and few writes against others.
    SteadyIsSilent,
    /// 9: a slow cluster delays only itself.
    SlowDelaysItself,
    /// 10: newer content is not overwritten.
    NewerIsKept,
    /// Nothing runs more often than its author asked for, and volumes stay in the home of their namespace.
    RunsOnce,
    /// No contents are lost without a user's deletion, and no state starts empty again without a user's confirmation.
    DataIsKept,
    /// State with a single instance is not started while another member runs it.
    StateRunsOnce,
    /// No workload goes to a cluster in which a Service can have no endpoints. If some are missing, the user is warned.
    PartsStayTogether,
    /// Replicas that have been ready for five minutes stay if another object limits the width.
    SettledStays,
    /// `maxUnavailable` holds for the sum of all members.
    RolloutKeepsBudget,
    /// Objects that must stay in the federation API are not copied.
    LocalStays,
    /// A member's admission control causes no conflict.
    AdmissionIsAccepted,
    /// The members have what the users want after all faults have ended.
    Converges,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub rule: Rule,
    pub details: String,
}

pub fn violation<T>(rule: Rule, details: impl Into<String>) -> Result<T, Violation> {
    Err(Violation { rule, details: details.into() })
}

/// History of the API servers as far as the rules need it.
pub struct Rules {
    /// True while nothing may be written.
    pub is_silent: bool,
    /// Federated objects by UID and revision.
    versions: BTreeMap<(Arc<str>, Revision), FederatedObject>,
    /// Deleted federated objects by UID.
    deleted: BTreeMap<Arc<str>, Deletion>,
    /// UIDs of member objects that were adopted.
    adopted: BTreeSet<String>,
    /// Number and last time of changes by somebody in a member, by server and object.
    local_changes: BTreeMap<(usize, ObjectRef), (u32, Millis)>,
    /// Number of writes to a field that somebody restores, by instance, member object and template.
    reverts: BTreeMap<(u64, String, Arc<str>), u32>,
    /// True while the federation API has lost data and nobody has confirmed it.
    pub is_restored: bool,
    /// Time of the last confirmation by an operator.
    confirmed: Option<Millis>,
}

#[derive(Debug)]
struct Deletion {
    key: ObjectRef,
    is_orphaned: bool,
    /// True if the federation API has lost the deletion in a restore.
    is_lost: bool,
}

impl Rules {
    pub fn new() -> Rules {
        Rules {
            is_silent: false,
            versions: BTreeMap::new(),
            deleted: BTreeMap::new(),
            adopted: BTreeSet::new(),
            local_changes: BTreeMap::new(),
            reverts: BTreeMap::new(),
            is_restored: false,
            confirmed: None,
        }
    }

    /// Records a version of a federated object. Returns true if it is the first one with a deletion that the members
    /// must follow.
    pub fn record_federated(&mut self, object: &FederatedObject) -> bool {
        self.versions.insert((object.uid.clone(), object.revision), object.clone());
        if !object.is_deleted || !object.has_finalizer() {
            return false;
        }
        let keeps = object.placement.as_ref().is_ok_and(|placement| placement.on_delete == OnDelete::Orphan);
        let is_orphaned = keeps || object.finalizers.iter().any(|finalizer| finalizer == "orphan");
        self.deleted
            .insert(object.uid.clone(), Deletion { key: object.key.clone(), is_orphaned, is_lost: false })
            .is_none()
    }

    pub fn record_local_change(&mut self, server: usize, key: &ObjectRef, now: Millis) {
        let (count, last) = self.local_changes.entry((server, key.clone())).or_default();
        *count += 1;
        *last = now;
    }

    /// Returns the number of times that somebody in a member has changed the object.
    pub fn local_changes(&self, server: usize, key: &ObjectRef) -> u32 {
        self.local_changes.get(&(server, key.clone())).map_or(0, |(count, _)| *count)
    }

    /// Reports whether somebody in a member has changed the object since `since`.
    pub fn has_local_change(&self, server: usize, key: &ObjectRef, since: Millis) -> bool {
        self.local_changes.get(&(server, key.clone())).is_some_and(|(_, last)| *last >= since)
    }

    /// Returns true if the member object must disappear, because its federated object was deleted.
    pub fn is_obsolete(&self, source_uid: &str) -> bool {
        self.deleted.get(source_uid).is_some_and(|deletion| !deletion.is_orphaned && !deletion.is_lost)
    }

    /// Reports whether a user has ever deleted the federated object.
    pub fn was_deleted(&self, uid: &str) -> bool {
        self.deleted.contains_key(uid)
    }

    /// Records that the federation API has lost data.
    pub fn record_restore(&mut self, servers: &[ApiServer]) {
        self.is_restored = true;
        self.deleted.values_mut().for_each(|deletion| deletion.is_lost = true);
        // The federation API uses the same revisions again.
        self.versions.retain(|(_, revision), _| *revision <= servers[0].revision);
        let restored = servers[0].objects.values().filter_map(|stored| stored.federated.as_ref());
        self.versions.extend(restored.map(|object| ((object.uid.clone(), object.revision), object.clone())));
    }

    pub fn record_confirmation(&mut self, now: Millis) {
        self.is_restored = false;
        self.confirmed = Some(now);
    }

    /// Reports whether the controller had to wait for an operator at some time since `since`.
    pub fn is_paused(&self, since: Millis) -> bool {
        self.is_restored || self.confirmed >= Some(since)
    }

    /// Returns the version of the federated object from which a member object was made.
    pub fn source(&self, stored: &StoredObject) -> Option<&FederatedObject> {
        let mark = stored.member.as_ref()?.mark.as_ref()?;
        let versions =
            self.versions.range((mark.source_uid.clone(), 0)..=(mark.source_uid.clone(), mark.source_revision));
        versions.last().map(|(_, version)| version)
    }

    fn check_deletion(&self, key: &ObjectRef, before: &StoredObject) -> Result<(), Violation> {
        let mark = before.member.as_ref().and_then(|member| member.mark.as_ref());
        let Some(mark) = mark.filter(|_| before.is_marked()) else {
            return violation(Rule::ForeignIsKept, format!("{key}: deletes a foreign object"));
        };
        if mark.is_adopted || self.adopted.contains(before.uid()) {
            return violation(Rule::ForeignIsKept, format!("{key}: deletes an adopted object"));
        }
        match self.deleted.get(&mark.source_uid) {
            Some(deletion) if deletion.is_orphaned => {
                violation(Rule::MissingIsNotDeleted, format!("{key}: deletes an object that the user wants to keep"))
            }
            Some(_) => Ok(()),
            None if self.deleted.values().any(|deletion| deletion.key == *key) => {
                violation(Rule::DeletionCompletes, format!("{key}: deletes the successor of a deleted object"))
            }
            None => violation(Rule::MissingIsNotDeleted, format!("{key}: UID {} was not deleted", mark.source_uid)),
        }
    }

    /// Checks that the controller may write to an existing object.
    fn check_owner(&mut self, key: &ObjectRef, before: &StoredObject, after: &StoredObject) -> Result<(), Violation> {
        let mark = |stored: &StoredObject| stored.member.as_ref().and_then(|member| member.mark.clone());
        let old = mark(before).filter(|_| before.is_marked());
        let new = mark(after);
        let Some(new) = new.filter(|_| after.is_marked()) else { return Ok(()) };
        let is_own = old.as_ref().is_some_and(|old| old.source_uid == new.source_uid);
        if is_own || before.may_return() {
            return Ok(());
        }
        let namespace = ObjectRef::namespace(&key.namespace);
        let mut sources =
            self.source(after).into_iter().chain(self.versions.values().filter(|one| one.key == namespace));
        let may_adopt = sources.any(|source| source.placement.as_ref().is_ok_and(|p| p.adopt == Some(true)));
        let is_successor = old.as_ref().is_some_and(|old| self.deleted.contains_key(&old.source_uid));
        // The federation API may have lost the source while the request was under way.
        if !may_adopt && !is_successor && self.source(after).is_some() {
            return violation(Rule::ForeignIsKept, format!("{key}: takes an object with the mark {old:?}"));
        }
        if !before.is_marked() {
            self.adopted.insert(before.uid().to_owned());
        }
        Ok(())
    }

    /// Checks that newer content stays, and that disputed fields are not written forever.
    fn check_content(
        &mut self,
        flight: &Flight,
        before: &StoredObject,
        after: &StoredObject,
        is_held: bool,
    ) -> Result<(), Violation> {
        let key = &flight.key;
        let members = (before.member.as_ref(), after.member.as_ref());
        let (Some(old), Some(new)) = members else { return Ok(()) };
        let (Some(old_mark), Some(new_mark)) = (&old.mark, &new.mark) else { return Ok(()) };
        let is_older =
            old_mark.source_uid == new_mark.source_uid && old_mark.source_revision > new_mark.source_revision;
        if is_older && old_mark.template_hash != new_mark.template_hash {
            let old = old_mark.source_revision;
            let new = new_mark.source_revision;
            return violation(Rule::NewerIsKept, format!("{key}: overwrites revision {old} with {new}"));
        }
        let is_overruled = old_mark.source_replicas != new_mark.source_replicas || new.replicas == Some(0);
        if old.is_autoscaled && old.replicas != new.replicas && !is_overruled {
            return violation(Rule::AutoscalerDecides, format!("{key}: overwrites {:?} replicas", old.replicas));
        }
        if is_held && old_mark.template_hash == new_mark.template_hash && old.replicas == new.replicas {
            let counter =
                (flight.epoch * 2 + flight.instance as u64, before.uid().to_owned(), new_mark.template_hash.clone());
            let count = self.reverts.entry(counter).or_default();
            *count += 1;
            if *count > MAX_REVERTS {
                return violation(Rule::SteadyIsSilent, format!("{key}: overwrites a disputed field {count} times"));
            }
        }
        Ok(())
    }
}

impl Simulation {
    /// Checks a request when an instance sends it.
    pub(super) fn check_sent(
        &self,
        instance: usize,
        server: usize,
        key: &ObjectRef,
        request: &ApiCall,
    ) -> Result<(), Violation> {
        let ApiCall::Member(request) = request else { return Ok(()) };
        let is_read = matches!(
            request,
            MemberRequest::CountUnschedulable { .. }
                | MemberRequest::FindData { .. }
                | MemberRequest::FindForeignObjects
        );
        if !is_read && self.instances[instance].knows_federation() && self.is_loss_visible(instance) {
            return violation(Rule::MissingIsNotDeleted, format!("{key}: write after a restore: {request:?}"));
        }
        if let MemberRequest::Update { object } = request
            && (object["metadata"]["uid"].is_null() || object["metadata"]["resourceVersion"].is_null())
        {
            return violation(Rule::NewerIsKept, format!("{key}: update without UID and resourceVersion"));
        }
        if matches!(request, MemberRequest::Delete { .. })
            && instance == self.leader
            && !key.kind.runs_once()
            && self.has_successor(server, key)
        {
            return violation(Rule::DeletionCompletes, format!("{key}: deletes what a new object takes over"));
        }
        Ok(())
    }

    /// Reports whether a federated object exists for this member, and the leader has known it for a second.
    fn has_successor(&self, server: usize, key: &ObjectRef) -> bool {
        let successor = self.servers[0].get(key).and_then(|stored| stored.federated.as_ref());
        let Some(successor) = successor.filter(|one| !one.is_deleted && one.has_finalizer()) else { return false };
        let is_known = self.history.is_unchanged(&key.namespace, self.now.saturating_sub(SECOND))
            && self.changed.get(key).is_some_and(|at| at + SECOND < self.now);
        // A namespace may have moved away from a dead cluster.
        is_known && !self.is_any_dead() && self.planned_replicas(server, successor).is_some()
    }

    /// Reports whether the members show that the federation API has lost data. Nobody notices the loss of changes that
    /// did not reach any member.
    fn is_loss_visible(&self, instance: usize) -> bool {
        if !self.rules.is_restored {
            return false;
        }
        let latest = self.confirmed_revision() + self.servers[0].revision;
        let objects = self.servers[1..].iter().flat_map(|server| {
            server.objects.iter().filter(|(key, _)| self.instances[instance].watches(server.number, key.kind))
        });
        let mut marks = objects.filter_map(|(_, stored)| stored.member.as_ref()?.mark.as_ref());
        let record = |server: &ApiServer| -> Revision {
            let record = server.get(&ObjectRef::new(Kind::ConfigMap, NAMESPACE, "signpost-federation"));
            record.and_then(|stored| stored.value["data"]["revision"].as_str()?.parse().ok()).unwrap_or_default()
        };
        let own_record = record(&self.servers[0]).max(self.confirmed_revision());
        marks.any(|mark| mark.source_revision > latest) || self.servers[1..].iter().any(|one| record(one) > own_record)
    }

    /// Checks that the deletion of a namespace deletes nothing else. The result matters if the namespace is deleted.
    pub(super) fn check_contained(&self, flight: &Flight) -> Result<(), Violation> {
        let Flight { server, key, request, .. } = flight;
        if key.kind != Kind::Namespace || !matches!(request, ApiCall::Member(MemberRequest::Delete { .. })) {
            return Ok(());
        }
        let server = &self.servers[*server];
        let is_recent =
            |key: &ObjectRef| self.rules.has_local_change(server.number, key, self.now.saturating_sub(NOTICE_TIME));
        let inside = server.objects.iter().filter(|(inside, _)| inside.namespace == key.name && !is_recent(inside));
        for (inside, stored) in inside {
            if !stored.is_marked() {
                return violation(Rule::ForeignIsKept, format!("{key}: its deletion deletes the foreign {inside}"));
            }
            self.rules.check_deletion(inside, stored)?;
        }
        Ok(())
    }

    /// Checks a request that has changed an object of a member.
    pub(super) fn check_effect(
        &mut self,
        flight: &Flight,
        before: Option<&StoredObject>,
        after: Option<&StoredObject>,
    ) -> Result<(), Violation> {
        let Flight { server, ref key, ref request, .. } = *flight;
        if *key.namespace == *NAMESPACE || *key.name == *NAMESPACE {
            return Ok(());
        }
        let ApiCall::Member(request) = request else { return Ok(()) };
        let object = match request {
            MemberRequest::Delete { .. } => {
                return before.map_or(Ok(()), |before| self.rules.check_deletion(key, before));
            }
            MemberRequest::Release { .. }
            | MemberRequest::CountUnschedulable { .. }
            | MemberRequest::FindData { .. }
            | MemberRequest::FindForeignObjects => return Ok(()),
            MemberRequest::Create { object } | MemberRequest::Update { object } | MemberRequest::Adopt { object } => {
                object
            }
            MemberRequest::Scale { .. } => &Value::Null,
        };
        check_allocated(key, object)?;
        let Some(after) = after else { return Ok(()) };
        if let Some(before) = before {
            self.rules.check_owner(key, before, after)?;
            let is_held = self.held.contains(&(server, key.clone()));
            self.rules.check_content(flight, before, after, is_held)?;
        }
        if key.kind.has_replicas() {
            self.check_loss(server, key, before, after)?;
            self.check_decrease(server, key, before, after)?;
        }
        self.check_placement(server, key, before, after)
    }

    /// Checks that replicas differ from the distribution without faults only for a valid reason.
    fn check_loss(
        &self,
        server: usize,
        key: &ObjectRef,
        before: Option<&StoredObject>,
        after: &StoredObject,
    ) -> Result<(), Violation> {
        let old = before.map_or(0, |before| before.replicas());
        let new = after.replicas();
        let current = self.servers[0].get(key).and_then(|stored| stored.federated.as_ref());
        let has_room =
            |one: &&FederatedObject| self.plan.capacities.iter().all(|capacity| Some(*capacity) >= one.replicas);
        let is_known = self.history.is_unchanged(&key.namespace, self.now.saturating_sub(NOTICE_TIME));
        let Some(current) = current.filter(has_room).filter(|_| is_known && !self.rules.is_restored) else {
            return Ok(());
        };
        let planned = self.planned_replicas(server, current).unwrap_or_default();
        if new < old.min(planned) {
            return violation(Rule::LossOnlyAdds, format!("{key}: decrease from {old} to {new}, planned {planned}"));
        }
        if new > old.max(planned) && !self.may_replace(current) {
            return violation(Rule::LossOnlyAdds, format!("{key}: increase from {old} to {new}, planned {planned}"));
        }
        Ok(())
    }

    /// Reports whether the replicas of dead clusters may be created elsewhere.
    fn may_replace(&self, federated: &FederatedObject) -> bool {
        let namespace = self.servers[0].get(&ObjectRef::namespace(&federated.key.namespace));
        let mut objects = [federated].into_iter().chain(namespace.and_then(|stored| stored.federated.as_ref()));
        let is_wanted = match objects.find_map(|one| one.placement.as_ref().ok()?.on_cluster_loss) {
            Some(policy) => policy == OnClusterLoss::Replace,
            None => self.objects_in(&federated.key.namespace).all(|one| !one.is_stateful),
        };
        let dead = self.verdicts.iter().filter(|(is_dead, since)| *is_dead && since + NOTICE_TIME <= self.now).count();
        is_wanted && self.is_any_dead() && dead * 2 <= self.plan.capacities.len()
    }

    /// Reports whether an instance may consider a cluster dead. The instances learn the verdicts of the majority with a delay.
    pub(super) fn is_any_dead(&self) -> bool {
        self.verdicts.iter().any(|(is_dead, since)| *is_dead || *since > 0 && since + NOTICE_TIME > self.now)
    }

    /// Reports whether an autoscaler decides how many replicas a member needs.
    fn has_autoscaler(&self, server: usize, key: &ObjectRef) -> bool {
        self.servers[server].get(key).and_then(|stored| stored.member.as_ref()).is_some_and(|one| one.is_autoscaled)
    }

    /// Checks that a decrease leaves enough ready replicas.
    fn check_decrease(
        &self,
        server: usize,
        key: &ObjectRef,
        before: Option<&StoredObject>,
        after: &StoredObject,
    ) -> Result<(), Violation> {
        // A StatefulSet stops before it starts elsewhere.
        let is_stop = key.kind == Kind::StatefulSet && after.replicas() == 0;
        let Some(before) = before.filter(|before| before.ready() > after.ready() && !is_stop) else { return Ok(()) };
        let since = self.now.saturating_sub(NOTICE_TIME);
        let is_disturbed = |server: usize| {
            self.rules.has_local_change(server, key, since)
                || self.has_autoscaler(server, key)
                || self.plan.has_fault(since, self.now, |fault| {
                    matches!(fault, Fault::MemberDown { cluster } | Fault::MemberSlow { cluster } if *cluster == server)
                        || matches!(fault, Fault::Deposed)
                })
        };
        if (1..self.servers.len()).any(is_disturbed) {
            return Ok(());
        }
        let source = self.rules.source(after);
        let current = self.servers[0].get(key).and_then(|stored| stored.federated.as_ref()?.replicas);
        let total = source.and_then(|source| source.replicas).min(current).unwrap_or_default();
        let others = self.servers[1..].iter().filter(|other| other.number != server).filter_map(|other| other.get(key));
        let elsewhere: u32 = others.filter(|stored| stored.is_marked()).map(|stored| stored.ready()).sum();
        if elsewhere + after.ready() < total {
            let old = before.ready();
            let new = after.ready();
            let details =
                format!("{key}: decrease from {old} to {new} ready replicas, {elsewhere} elsewhere of {total}");
            return violation(Rule::ReadyBeforeDecrease, details);
        }
        Ok(())
    }
}

/// Checks that an applied object contains no values that the federation API has allocated.
fn check_allocated(key: &ObjectRef, object: &Value) -> Result<(), Violation> {
    let spec = &object["spec"];
    let ports = spec["ports"].as_array().into_iter().flatten();
    let has_port = ports.filter_map(|port| port["nodePort"].as_u64()).any(|port| port >= 30_000);
    if key.kind == Kind::Service && (has_port || !spec["clusterIP"].is_null() || !spec["clusterIPs"].is_null()) {
        return violation(Rule::AllocatedStays, format!("{key}: copies allocated fields: {spec}"));
    }
    Ok(())
}
