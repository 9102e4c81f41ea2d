//! Entries for the status page's list of recent changes.

use serde::{Deserialize, Serialize};

use crate::index::{Index, Object, ObjectKind, Requirement, Update};
use crate::model::health::ProbedAddress;
use crate::model::{ClusterId, FederatedKey, Health, Label, count_of};

/// Maximum number of addresses that one event names in the recent changes. The rest is only counted.
const MAX_NAMED_ADDRESSES: usize = 10;

/// Entry in the status page's list of recent changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    /// Affected cluster; `None` if the change concerns this instance.
    pub cluster: Option<Label>,
    pub service: Option<FederatedKey>,
    pub text: String,
}

/// Category of an entry in the status page's list of recent changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ChangeKind {
    /// Connection to the cluster's API server.
    Cluster,
    Service,
    Health,
    Directive,
    Configuration,
}

impl Change {
    /// Returns an entry about the state of a whole cluster.
    pub(super) fn of_cluster(name: &Label, text: impl Into<String>) -> Change {
        Change { kind: ChangeKind::Cluster, cluster: Some(name.clone()), service: None, text: text.into() }
    }

    /// Returns an entry if `update` changes a Service, route or Gateway of a synced cluster, which has this `id` and
    /// `name`. Call it before the update is applied to `index`.
    pub(super) fn of_update(update: &Update, id: ClusterId, name: &Label, index: &Index) -> Option<Change> {
        if !index.is_synced(id) {
            return None;
        }
        let (service, text) = match update {
            Update::Apply(Object::Service(service)) => {
                (Some(FederatedKey::Service(service.key.clone())), "was added or changed".to_owned())
            }
            Update::Delete(ObjectKind::Service, key) => {
                (key.to_service_key().map(FederatedKey::Service), "was deleted".to_owned())
            }
            Update::Apply(object) if object.kind().spec().requirement == Requirement::Hosts => {
                let kind = object.kind();
                let key = object.key();
                // Controllers often write parts of the status that Signpost does not use.
                if index.host_object(id, kind, &key).as_ref() == Some(object) {
                    return None;
                }
                (None, format!("{} {key} was added or changed", kind.name()))
            }
            Update::Delete(kind, key) if index.host_object(id, *kind, key).is_some() => {
                (None, format!("{} {key} was deleted", kind.name()))
            }
            Update::Apply(_) | Update::Delete(..) | Update::Reset { .. } => return None,
        };
        Some(Change { kind: ChangeKind::Service, cluster: Some(name.clone()), service, text })
    }

    /// Returns an entry for each of the first addresses with a new health verdict, and one that counts the others.
    pub(super) fn of_verdicts(verdicts: Vec<(ProbedAddress, Health)>) -> Vec<Change> {
        let kind = ChangeKind::Health;
        let more = verdicts.len().saturating_sub(MAX_NAMED_ADDRESSES);
        let mut changes = Vec::new();
        for (address, health) in verdicts.into_iter().take(MAX_NAMED_ADDRESSES) {
            let text = format!("{} is {}", address.host_port(), health.label());
            changes.push(Change { kind, cluster: Some(address.cluster), service: address.service, text });
        }
        if more > 0 {
            let text = format!("the health of {} has also changed", count_of(more, "more address"));
            changes.push(Change { kind, cluster: None, service: None, text });
        }
        changes
    }
}
