//! Objects of the federation API.

use std::sync::Arc;

use serde_json::Value;

use crate::annotations::{AnnotationError, DataRecord, Placement};
use crate::model::{FINALIZER, MemberObject, ObjectLabels, ObjectRef, Revision, is_final};
use crate::rollout::Budget;
use crate::template::Template;

/// Object of the federation API, reduced to what the controller needs.
#[derive(Debug, Clone, PartialEq)]
pub struct FederatedObject {
    pub key: ObjectRef,
    pub uid: Arc<str>,
    pub revision: Revision,
    /// `metadata.generation`; `None` for Services and Namespaces, which have none.
    pub generation: Option<i64>,
    /// True if `metadata.deletionTimestamp` is set.
    pub is_deleted: bool,
    pub finalizers: Vec<String>,
    /// True if the copies in the members stay when this object is deleted. It is set even if `placement` is an error.
    pub is_orphaned: bool,
    /// Placement (clusters, replica weights, policies) parsed from the user's annotations, or the error in them.
    pub placement: Result<Placement, AnnotationError>,
    /// Location of the object's data; `None` until the members have been searched.
    pub data: Option<DataRecord>,
    /// False if only the controller still knows `data`, because a client has replaced the annotations.
    pub is_data_stored: bool,
    pub template: Template,
    /// `spec.replicas` of a workload.
    pub replicas: Option<u32>,
    /// Label selector of a workload's pods, in the form of the API's `labelSelector` parameter.
    pub pod_selector: Option<String>,
    /// Labels of the pods that a Service selects, or that any other object keeps running. Empty for pods that end.
    pub pod_labels: ObjectLabels,
    /// Objects that must be in the same cluster: the ConfigMaps, Secrets and claims without which pods cannot start, the
    /// target of an autoscaler, or the Service of a webhook.
    pub dependencies: Vec<ObjectRef>,
    /// ConfigMaps and Secrets that the pods read if they exist.
    pub optional_dependencies: Vec<ObjectRef>,
    /// ServiceAccounts as `NAMESPACE/NAME`: that of a workload's pods, or the subjects of a ClusterRoleBinding.
    pub accounts: Vec<String>,
    /// Lowest number of replicas that an autoscaler sets; `None` for other kinds.
    pub min_replicas: Option<u32>,
    /// True if the kind [is stateful](crate::kind::Kind::is_stateful). The controller applies `signpost.dev/configuration-kinds`.
    pub is_stateful: bool,
    /// True if this is a custom resource whose status was ever written, which shows that it needs an operator.
    pub has_operator: bool,
    /// Reason why no member can get the object, although a user has created it.
    pub omission: Option<&'static str>,
    /// Limit of a workload's rolling update; `None` if a new template starts no rolling update.
    pub budget: Option<Budget>,
    /// True for a Service of type LoadBalancer.
    pub is_load_balancer: bool,
    /// `status` as last read.
    pub status: Value,
}

impl FederatedObject {
    pub fn has_finalizer(&self) -> bool {
        self.finalizers.iter().any(|finalizer| finalizer == FINALIZER)
    }

    /// Reports whether the object has the finalizer that `kubectl delete --cascade=orphan` adds.
    pub fn has_orphan_finalizer(&self) -> bool {
        self.finalizers.iter().any(|finalizer| finalizer == "orphan")
    }

    /// Reports whether the object's own annotations are valid and keep it in the federation API.
    pub fn has_local_placement(&self) -> bool {
        self.placement.as_ref().is_ok_and(|placement| placement.is_local)
    }

    /// Reports whether the status shows that a Job or Pod has started in a member.
    pub fn has_started(&self) -> bool {
        self.key.kind.runs_once() && !self.status["startTime"].is_null() || self.has_finished()
    }

    /// Reports whether the status shows that a Job or Pod has ended.
    pub fn has_finished(&self) -> bool {
        self.key.kind.runs_once() && is_final(&self.status)
    }

    /// Reports whether `other` has the same desired state. Status and server-generated metadata may differ.
    pub fn has_same_intent(&self, other: &FederatedObject) -> bool {
        self.uid == other.uid
            && self.is_deleted == other.is_deleted
            && self.has_finalizer() == other.has_finalizer()
            && self.has_same_content(other)
    }

    /// Reports whether `other` has the same template, replicas, annotations and need for an operator.
    pub fn has_same_content(&self, other: &FederatedObject) -> bool {
        self.template.hash == other.template.hash
            && self.replicas == other.replicas
            && self.placement == other.placement
            && self.data == other.data
            && self.has_operator == other.has_operator
    }
}

/// Reports whether the controller made the member object for this federated object.
pub fn is_copy(object: &MemberObject, federated: &FederatedObject) -> bool {
    object.mark.as_ref().is_some_and(|mark| mark.source_uid == federated.uid)
}
