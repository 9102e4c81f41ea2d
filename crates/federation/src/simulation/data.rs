//! Volumes with contents, and the two rules that protect them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::api_server::{ApiServer, StoredObject};
use super::rules::NOTICE_TIME;
use super::{DATABASE, Fault, Flight, Millis, Rule, Simulation, Violation, violation};
use crate::federated::FederatedObject;
use crate::model::{Kind, ObjectRef, Revision};
use crate::request::{ApiCall, MemberRequest, Presence};

/// Contents of the volumes of each object in a member, as the revision at which each volume was first written.
pub type Volumes = BTreeMap<ObjectRef, Vec<Revision>>;

/// History of the stateful objects in the federation API, by UID.
#[derive(Default)]
pub struct DataHistory(BTreeMap<Arc<str>, StateHistory>);

#[derive(Default)]
struct StateHistory {
    created: Millis,
    /// Server and UID of the copy that last had contents, and the time when it got them.
    contents: Option<(usize, String, Millis)>,
    /// All values that `signpost.dev/start-empty` has had on the Namespace.
    confirmed: BTreeSet<String>,
    /// True if a user has ever asked for a copy in several clusters.
    has_several_instances: bool,
}

impl ApiServer {
    /// Creates and deletes the volumes of an object as Kubernetes does. `object` is `None` after its deletion.
    pub fn update_volumes(&mut self, key: &ObjectRef, object: Option<&Value>) {
        let count = self.volumes.get(key).map_or(0, Vec::len);
        let count = match (key.kind, object) {
            (Kind::Namespace, None) => return self.volumes.retain(|inside, _| inside.namespace != key.name),
            (Kind::StatefulSet, Some(object)) => {
                let replicas = object["spec"]["replicas"].as_u64().unwrap_or_default() as usize;
                let deletes = object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete";
                if deletes { replicas } else { count.max(replicas) }
            }
            (Kind::PersistentVolumeClaim | DATABASE, _) => {
                usize::from(object.is_some_and(|one| !one["status"].is_null()))
            }
            _ => return,
        };
        self.volumes.entry(key.clone()).or_default().resize(count, self.revision);
        self.volumes.retain(|_, contents| !contents.is_empty());
    }

    pub fn find_data(&self, key: &ObjectRef) -> Presence {
        let is_running = |stored: &Arc<StoredObject>| stored.value["spec"]["replicas"] != 0;
        match key.kind {
            Kind::Namespace => Presence {
                has_data: self.volumes.keys().any(|inside| inside.namespace == key.name),
                is_running: self
                    .objects
                    .iter()
                    .any(|(inside, stored)| inside.namespace == key.name && stored.ready() > 0),
            },
            _ => Presence {
                has_data: self.get(key).is_some() || self.volumes.contains_key(key),
                is_running: self.get(key).is_some_and(is_running),
            },
        }
    }
}

impl Simulation {
    /// Records a change of the object `key` in an API server.
    pub(super) fn record_for_data(&mut self, server: usize, key: &ObjectRef) {
        if !key.kind.is_stateful(&[]) && key.kind != Kind::Namespace {
            return;
        }
        let all = self.servers[0].objects.values().filter_map(|stored| stored.federated.as_ref());
        for federated in all.filter(|one| one.is_stateful) {
            let namespace = self.namespace_placement(&federated.key.namespace).cloned().unwrap_or_default();
            let new = || StateHistory { created: self.now, ..StateHistory::default() };
            let history = self.data.0.entry(federated.uid.clone()).or_insert_with(new);
            history.confirmed.extend(namespace.start_empty);
            history.has_several_instances |= namespace.spread.is_some_and(|spread| spread.is_each)
                || federated.placement.as_ref().is_ok_and(|own| own.is_explicit());
            let member = &self.servers[server];
            if let Some(copy) =
                member.get(key).filter(|copy| copy.is_copy_of(federated) && member.volumes.contains_key(key))
                && member.find_data(key).is_running
                && history.contents.as_ref().is_none_or(|(_, uid, _)| uid != copy.uid())
            {
                history.contents = Some((server, copy.uid().to_owned(), self.now));
            }
        }
    }

    /// Checks a request that has changed a member. `volumes` and `before` are from before the request.
    pub(super) fn check_data(
        &self,
        flight: &Flight,
        volumes: &Volumes,
        before: Option<&StoredObject>,
    ) -> Result<(), Violation> {
        let key = &flight.key;
        let member = &self.servers[flight.server];
        // Another rule checks that a user has asked for the deletion.
        let is_deletion = matches!(flight.request, ApiCall::Member(MemberRequest::Delete { .. }));
        for (owner, contents) in volumes.iter().filter(|(owner, _)| !is_deletion || *owner != key) {
            // A local user may create a volume just before the deletion of its namespace.
            let is_new = is_deletion
                && self.rules.has_local_change(flight.server, owner, flight.sent.saturating_sub(NOTICE_TIME));
            if !member.volumes.get(owner).is_some_and(|now| now.starts_with(contents)) && !is_new {
                return violation(Rule::DataIsKept, format!("{key}: the write deletes volumes of {owner}"));
            }
        }
        let starts = member.find_data(key).is_running && before.is_none_or(|old| old.value["spec"]["replicas"] == 0);
        let Some(source) = member.get(key).and_then(|after| self.rules.source(after)).filter(|_| starts) else {
            return Ok(());
        };
        // A restored federation API has forgotten where the data is.
        let history =
            self.data.0.get(&source.uid).filter(|one| !one.has_several_instances && !self.rules.is_paused(one.created));
        let Some(history) = history else { return Ok(()) };
        let is_moved = history.confirmed.contains(&format!("c{}", flight.server));
        if let Some((server, uid, since)) =
            history.contents.as_ref().filter(|_| before.is_none() && !volumes.contains_key(key))
        {
            let is_known = !self.plan.has_fault(*since, since + NOTICE_TIME, |_| true);
            if is_known && !history.confirmed.contains(uid) && !(is_moved && *server != flight.server) {
                return violation(
                    Rule::DataIsKept,
                    format!("{key}: starts empty, but had contents in server {server}"),
                );
            }
        }
        let mut others = (1..self.servers.len()).filter(|other| *other != flight.server);
        match others.find(|other| self.is_second_instance(*other, source, history) && (before.is_none() || is_moved)) {
            Some(other) => violation(Rule::StateRunsOnce, format!("{key}: starts, although it runs in server {other}")),
            None => Ok(()),
        }
    }

    /// Reports whether `server` runs the state of `source`, and the controller can know this.
    fn is_second_instance(&self, server: usize, source: &FederatedObject, history: &StateHistory) -> bool {
        let key = &source.key;
        let member = &self.servers[server];
        let is_copy = member.get(key).is_some_and(|stored| stored.is_copy_of(source));
        let is_hidden = self.plan.has_fault(history.created.saturating_sub(NOTICE_TIME), self.now, |fault| {
            matches!(fault, Fault::MemberDown { cluster } | Fault::MemberCutOff { cluster, .. } | Fault::MemberSlow { cluster } if *cluster == server)
        });
        // The users' selections always include the first two members.
        let is_searched = is_copy || server <= 2;
        // After a confirmed move, the controller can stop only its own StatefulSets.
        let can_stop = is_copy && key.kind == Kind::StatefulSet;
        let is_accepted = !history.confirmed.is_empty() && !can_stop;
        let is_local = (1..self.servers.len()).any(|any| self.rules.has_local_change(any, key, history.created.max(1)));
        member.find_data(key).is_running && is_searched && !is_accepted && !is_hidden && !is_local
    }
}
