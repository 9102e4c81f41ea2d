//! The *record*: a ConfigMap with the revision of the latest deletion, which reveals a [restore](super::restore_guard).
//!
//! The controller writes it first to the federation API, and then to each member. A deletion completes only after that.

use serde_json::{Value, json};

use super::cluster::MemberState;
use super::restore_guard::RestoreGuard;
use super::step::Step;
use crate::model::{FEDERATION_LABEL, Kind, MemberObject, ObjectRef, RECORD_LABEL, Revision};
use crate::request::{FederationRequest, MemberRequest};

/// Key of the record, and the content that it needs.
#[derive(Debug)]
pub struct DeletionRecord {
    /// Key of the ConfigMap, which is the same in the federation API and in the members.
    pub key: ObjectRef,
    /// [Stamp](RestoreGuard::stamp) of the latest deletion of a federated object.
    pub needed: Revision,
}

impl DeletionRecord {
    pub fn new(namespace: &str) -> DeletionRecord {
        DeletionRecord { key: ObjectRef::new(Kind::ConfigMap, namespace, "signpost-federation"), needed: 0 }
    }

    /// Returns the request that writes the record to the federation API, or `None` if it is up to date there.
    pub fn federation_step(&self, guard: &RestoreGuard) -> Option<FederationRequest> {
        if guard.own_record() >= self.needed {
            return None;
        }
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": &*self.key.name, "namespace": &*self.key.namespace, "labels": {RECORD_LABEL: "revision"}},
            // All instances have seen this revision.
            "data": {"revision": self.needed.to_string()},
        });
        Some(FederationRequest::Store { object })
    }

    /// Returns the step that copies the record to a member, once the federation API has it. `federation` is the value of
    /// the label [`FEDERATION_LABEL`].
    pub fn member_step(&self, guard: &RestoreGuard, cluster: &MemberState, federation: &str) -> Step {
        let recorded = guard.own_record();
        if !cluster.is_available(Kind::ConfigMap) || self.needed <= cluster.recorded || recorded < self.needed {
            return Step::Settled;
        }
        let mut metadata = json!({
            "name": &*self.key.name,
            "namespace": &*self.key.namespace,
            "labels": {FEDERATION_LABEL: federation},
        });
        let object = cluster.objects.get(&self.key);
        match object {
            Some(object) => {
                metadata["uid"] = json!(&*object.uid);
                metadata["resourceVersion"] = json!(object.revision.to_string());
            }
            None => metadata["resourceVersion"] = json!("1"),
        }
        let data = json!({"revision": recorded.to_string()});
        let record = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        Step::send(if object.is_some() {
            MemberRequest::Update { object: record }
        } else {
            MemberRequest::Create { object: record }
        })
    }

    /// Reports whether the deletion with this `stamp` must wait until a member has stored it.
    pub fn is_awaited_in(&self, cluster: &MemberState, stamp: Revision) -> bool {
        // A member that refuses the record must not block deletions.
        let is_refused = cluster.progress.get(&self.key).is_some_and(|progress| progress.failure.is_some());
        cluster.is_available(Kind::ConfigMap) && !is_refused && cluster.recorded < stamp
    }
}

/// Parses the ConfigMap that stores the resourceVersion of the latest deletion of any federated object; else `None`.
pub fn read_record(record: &Value) -> Option<Revision> {
    if record["metadata"]["labels"][RECORD_LABEL] != "revision" {
        return None;
    }
    record["data"]["revision"].as_str()?.parse().ok()
}

/// Returns the federation API's resourceVersion that the controller stored in this member cluster's object; 0 if absent.
pub fn recorded_revision(object: &MemberObject) -> Revision {
    if let Some(mark) = &object.mark {
        return mark.source_revision;
    }
    let content: Value = serde_json::from_str(&object.content).unwrap_or_default();
    content["data"]["revision"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}
