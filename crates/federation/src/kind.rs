//! Kinds of objects. The federation copies every kind in the same way, except for those that have a variant in [`Kind`].

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// Maximum number of discovered kinds in the life of a process. Their descriptions are never freed.
const MAX_KINDS: usize = 10_000;

/// Kind of objects in one version of its API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    Namespace,
    ConfigMap,
    Secret,
    Service,
    PersistentVolumeClaim,
    ReplicationController,
    ReplicaSet,
    Deployment,
    StatefulSet,
    DaemonSet,
    CronJob,
    Job,
    Pod,
    /// Any further kind that API discovery has found, such as a custom resource.
    Other(&'static Resource<'static>),
}

/// Description of a kind, as API discovery returns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Resource<'a> {
    /// Group and version, such as `apps/v1`.
    pub api_version: &'a str,
    /// Value of the field `kind`.
    pub name: &'a str,
    /// Name in URLs, such as `deployments`.
    pub plural: &'a str,
    pub is_namespaced: bool,
    /// True if the kind has the subresource `status`.
    pub has_status: bool,
    /// True if the kind has the subresource `scale`, which shows that its objects run pods.
    pub has_scale: bool,
}

impl Kind {
    /// All variants except `Other`. The controller writes nothing until it has listed them in the federation API.
    pub const KNOWN: [Kind; 13] = [
        Kind::Namespace,
        Kind::ConfigMap,
        Kind::Secret,
        Kind::Service,
        Kind::PersistentVolumeClaim,
        Kind::ReplicationController,
        Kind::ReplicaSet,
        Kind::Deployment,
        Kind::StatefulSet,
        Kind::DaemonSet,
        Kind::CronJob,
        Kind::Job,
        Kind::Pod,
    ];
    /// Kinds that are watched in the members even if the federation API has no such object. Their copies reveal an
    /// emptied federation API. Any other kind is watched from its first federated object on.
    pub const ALWAYS_WATCHED: [Kind; 6] =
        [Kind::Namespace, Kind::ConfigMap, Kind::Secret, Kind::Service, Kind::ReplicationController, Kind::Deployment];

    /// Returns the kind with this description, or `None` if the process has already seen 10,000 others.
    pub fn of(resource: Resource<'_>) -> Option<Kind> {
        static DISCOVERED: Mutex<BTreeSet<&'static Resource<'static>>> = Mutex::new(BTreeSet::new());
        let is_same = |kind: &Kind| (kind.api_version(), kind.name()) == (resource.api_version, resource.name);
        if let Some(known) = Kind::KNOWN.into_iter().find(is_same) {
            return Some(known);
        }
        let mut discovered = DISCOVERED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stored) = discovered.iter().find(|stored| ***stored == resource) {
            return Some(Kind::Other(stored));
        }
        (discovered.len() < MAX_KINDS).then(|| {
            let [api_version, name, plural] =
                [resource.api_version, resource.name, resource.plural].map(|text| &*text.to_owned().leak());
            let stored = Box::leak(Box::new(Resource { api_version, name, plural, ..resource }));
            discovered.insert(stored);
            Kind::Other(stored)
        })
    }

    pub fn resource(self) -> Resource<'static> {
        let (api_version, name, plural) = match self {
            Kind::Namespace => ("v1", "Namespace", "namespaces"),
            Kind::ConfigMap => ("v1", "ConfigMap", "configmaps"),
            Kind::Secret => ("v1", "Secret", "secrets"),
            Kind::Service => ("v1", "Service", "services"),
            Kind::PersistentVolumeClaim => ("v1", "PersistentVolumeClaim", "persistentvolumeclaims"),
            Kind::ReplicationController => ("v1", "ReplicationController", "replicationcontrollers"),
            Kind::ReplicaSet => ("apps/v1", "ReplicaSet", "replicasets"),
            Kind::Deployment => ("apps/v1", "Deployment", "deployments"),
            Kind::StatefulSet => ("apps/v1", "StatefulSet", "statefulsets"),
            Kind::DaemonSet => ("apps/v1", "DaemonSet", "daemonsets"),
            Kind::CronJob => ("batch/v1", "CronJob", "cronjobs"),
            Kind::Job => ("batch/v1", "Job", "jobs"),
            Kind::Pod => ("v1", "Pod", "pods"),
            Kind::Other(resource) => return *resource,
        };
        let has_status = !matches!(self, Kind::ConfigMap | Kind::Secret);
        Resource {
            api_version,
            name,
            plural,
            is_namespaced: self != Kind::Namespace,
            has_status,
            has_scale: self.has_replicas(),
        }
    }

    pub fn name(self) -> &'static str {
        self.resource().name
    }

    /// Returns the name of the resource in URLs, such as `services`.
    pub fn plural(self) -> &'static str {
        self.resource().plural
    }

    pub fn api_version(self) -> &'static str {
        self.resource().api_version
    }

    /// Returns the API group, which is empty for the core group, and the name. They identify a kind in all versions.
    pub fn group_and_name(self) -> (&'static str, &'static str) {
        (self.api_version().split_once('/').map_or("", |(group, _)| group), self.name())
    }

    /// Returns the name that kubectl accepts, such as `ingresses.networking.k8s.io`.
    pub fn qualified_plural(self) -> String {
        match self.group_and_name() {
            ("", _) => self.plural().to_owned(),
            (group, _) => format!("{}.{group}", self.plural()),
        }
    }

    /// Reports whether the object's replicas can be divided among clusters.
    pub fn is_divisible(self) -> bool {
        matches!(self, Kind::ReplicationController | Kind::ReplicaSet | Kind::Deployment)
    }

    /// Reports whether the object has `spec.replicas`, which the controller sets for each cluster.
    pub fn has_replicas(self) -> bool {
        self.is_divisible() || self == Kind::StatefulSet
    }

    /// Reports whether the object keeps pods running, and counts them in its status.
    pub fn is_workload(self) -> bool {
        self.has_replicas() || self == Kind::DaemonSet
    }

    /// Reports whether the object may own data, which cannot follow it to another cluster. That includes custom resources
    /// for which an operator runs pods, such as databases.
    pub fn is_stateful(self) -> bool {
        matches!(self, Kind::StatefulSet | Kind::PersistentVolumeClaim | Kind::Other(Resource { has_scale: true, .. }))
    }

    /// Reports whether a second copy of the object would repeat its work.
    pub fn runs_once(self) -> bool {
        matches!(self, Kind::Job | Kind::Pod)
    }

    /// Reports whether the object exists only in the first cluster of its namespace, unless it has its own annotations.
    pub fn stays_at_home(self) -> bool {
        self.is_stateful() || self.runs_once() || self == Kind::CronJob
    }

    pub fn is_definition(self) -> bool {
        self.group_and_name() == ("apiextensions.k8s.io", "CustomResourceDefinition")
    }

    /// Reports whether the status of the object can contain the addresses of a load balancer.
    pub fn has_balancer(self) -> bool {
        matches!(
            self.group_and_name(),
            ("", "Service") | ("networking.k8s.io", "Ingress") | ("gateway.networking.k8s.io", "Gateway")
        )
    }

    pub fn is_autoscaler(self) -> bool {
        self.group_and_name() == ("autoscaling", "HorizontalPodAutoscaler")
    }

    /// Reports whether the object makes an API server call a Service for other users' requests.
    pub fn is_webhook(self) -> bool {
        matches!(self.group_and_name(), ("admissionregistration.k8s.io", name) if name.ends_with("WebhookConfiguration"))
    }

    /// Reports whether the controller computes the object's status from all members and adds its own conditions.
    pub fn has_conditions(self) -> bool {
        self.is_workload() || matches!(self, Kind::Namespace | Kind::Service)
    }

    /// Reports whether the object gets the status of one of its copies.
    pub fn has_copied_status(self) -> bool {
        // The federation API acts on the status of these kinds.
        let is_local = matches!(
            self.group_and_name(),
            ("", "ResourceQuota") | ("apiextensions.k8s.io" | "apiregistration.k8s.io", _)
        );
        self.resource().has_status && !self.has_conditions() && !is_local
    }

    /// Returns the JSON pointer to the part of the object that has the `metadata` and `spec` of its pods.
    pub fn pod_template_path(self) -> Option<&'static str> {
        match self {
            Kind::Pod => Some(""),
            Kind::CronJob => Some("/spec/jobTemplate/spec/template"),
            _ => (self.is_workload() || self == Kind::Job).then_some("/spec/template"),
        }
    }
}
