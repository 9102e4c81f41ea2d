//! Kinds of objects. The federation copies every kind in the same way, except for those that have a variant in [`Kind`].

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// Maximum number of discovered kinds in the life of a process. Their descriptions are never freed.
const MAX_KINDS: usize = 10_000;

/// Custom resources that only configure something, as [patterns](Kind::matches). Each cluster that a namespace uses gets
/// them. All other custom resources count as state. docs/federation.md shows this table.
const CONFIGURATION_KINDS: [(&str, StatusUse); 28] = [
    // Routes and gateways
    ("*.gateway.networking.k8s.io", StatusUse::Expected),
    ("*.gateway.networking.x-k8s.io", StatusUse::Optional),
    ("*.gateway.envoyproxy.io", StatusUse::Optional),
    ("*.istio.io", StatusUse::Optional),
    ("*.linkerd.io", StatusUse::Optional),
    ("*.traefik.io", StatusUse::Optional),
    ("*.projectcontour.io", StatusUse::Optional),
    ("*.configuration.konghq.com", StatusUse::Optional),
    ("*.multicluster.x-k8s.io", StatusUse::Optional),
    // Monitoring
    ("servicemonitors.monitoring.coreos.com", StatusUse::Optional),
    ("podmonitors.monitoring.coreos.com", StatusUse::Optional),
    ("probes.monitoring.coreos.com", StatusUse::Optional),
    ("prometheusrules.monitoring.coreos.com", StatusUse::Optional),
    ("alertmanagerconfigs.monitoring.coreos.com", StatusUse::Optional),
    // Certificates and secrets
    ("certificates.cert-manager.io", StatusUse::Expected),
    ("issuers.cert-manager.io", StatusUse::Expected),
    ("externalsecrets.external-secrets.io", StatusUse::Expected),
    ("secretstores.external-secrets.io", StatusUse::Expected),
    ("sealedsecrets.bitnami.com", StatusUse::Expected),
    ("secretproviderclasses.secrets-store.csi.x-k8s.io", StatusUse::Optional),
    // Policies
    ("ciliumnetworkpolicies.cilium.io", StatusUse::Optional),
    ("*.projectcalico.org", StatusUse::Optional),
    ("*.kyverno.io", StatusUse::Optional),
    // Settings of autoscalers and operators
    ("scaledobjects.keda.sh", StatusUse::Expected),
    ("triggerauthentications.keda.sh", StatusUse::Optional),
    ("analysistemplates.argoproj.io", StatusUse::Optional),
    ("operatorconfigurations.acid.zalan.do", StatusUse::Optional),
    ("*.signpost.dev", StatusUse::Optional),
];

/// Use of the subresource `status` by the operator of a kind.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StatusUse {
    /// An object without a status has no operator.
    Expected,
    /// Working objects can lack a status, as Istio's do by default.
    Optional,
}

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
        let known = Kind::KNOWN
            .into_iter()
            .find(|kind| kind.api_version() == resource.api_version && kind.name() == resource.name);
        if let Some(known) = known {
            return Some(known);
        }
        let mut discovered = DISCOVERED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stored) = discovered.iter().find(|stored| ***stored == resource) {
            return Some(Kind::Other(stored));
        }
        if discovered.len() >= MAX_KINDS {
            return None;
        }

        // The description is never freed, so that `Kind` can be `Copy`.
        let stored: &'static Resource<'static> = Box::leak(Box::new(Resource {
            api_version: resource.api_version.to_owned().leak(),
            name: resource.name.to_owned().leak(),
            plural: resource.plural.to_owned().leak(),
            is_namespaced: resource.is_namespaced,
            has_status: resource.has_status,
        }));
        discovered.insert(stored);
        Some(Kind::Other(stored))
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
        Resource { api_version, name, plural, is_namespaced: self != Kind::Namespace, has_status }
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

    /// Reports whether `pattern` names this kind: as `plural.group`, or as `*.group` for a group and its subdomains.
    pub fn matches(self, pattern: &str) -> bool {
        let (group, _) = self.group_and_name();
        match pattern.split_once('.') {
            Some(("*", domain)) => {
                group.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
            parts => parts == Some((self.plural(), group)),
        }
    }

    /// Reports whether this is a namespaced custom resource.
    pub fn is_custom(self) -> bool {
        let (group, _) = self.group_and_name();
        let is_built_in = !group.trim_end_matches(".k8s.io").contains('.') || group == "rbac.authorization.k8s.io";
        self.resource().is_namespaced && !is_built_in
    }

    /// Reports whether the object may own data, which cannot follow it to another cluster. `configuration_kinds` are further
    /// patterns of custom resources that own none.
    pub fn is_stateful(self, configuration_kinds: &[String]) -> bool {
        let built_in = CONFIGURATION_KINDS.iter().map(|(pattern, _)| *pattern);
        let mut patterns = built_in.chain(configuration_kinds.iter().map(String::as_str));
        matches!(self, Kind::StatefulSet | Kind::PersistentVolumeClaim)
            || self.is_custom() && !patterns.any(|pattern| self.matches(pattern))
    }

    /// Reports whether this is a custom resource to which a working operator always gives a status.
    pub fn expects_status(self) -> bool {
        let mut optional = CONFIGURATION_KINDS.iter().filter(|(_, status)| *status == StatusUse::Optional);
        self.is_custom() && self.resource().has_status && !optional.any(|(pattern, _)| self.matches(pattern))
    }

    /// Reports whether a second copy of the object would repeat its work.
    pub fn runs_once(self) -> bool {
        matches!(self, Kind::Job | Kind::Pod)
    }

    /// Reports whether `each` is the only valid `signpost.dev/spread`, because weights would be mistaken for a division.
    pub fn refuses_weights(self) -> bool {
        self.is_stateful(&[]) || self.runs_once() || self == Kind::CronJob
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
        self.group_and_name() == ("autoscaling", "HorizontalPodAutoscaler") || self.is_scaled_object()
    }

    /// Reports whether this is the autoscaler of KEDA. Unlike a HorizontalPodAutoscaler, it also acts at 0 replicas.
    pub fn is_scaled_object(self) -> bool {
        self.group_and_name() == ("keda.sh", "ScaledObject")
    }

    pub fn is_cluster_role_binding(self) -> bool {
        self.group_and_name() == ("rbac.authorization.k8s.io", "ClusterRoleBinding")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_custom_resource_is_state_unless_it_is_listed() {
        let listed = ["*.example.com".to_owned(), "flags.example.org".to_owned()];
        for (name, is_stateful, expects_status) in [
            ("postgresqls.acid.zalan.do", true, true),
            ("volumesnapshots.snapshot.storage.k8s.io", true, true),
            ("prometheuses.monitoring.coreos.com", true, true),
            ("queues.example.org", true, true),
            ("queues.notexample.com", true, true),
            ("flags.example.org", false, true),
            ("flags.team.example.com", false, true),
            ("httproutes.gateway.networking.k8s.io", false, true),
            ("virtualservices.networking.istio.io", false, false),
            ("ingresses.networking.k8s.io", false, false),
            ("roles.rbac.authorization.k8s.io", false, false),
            ("poddisruptionbudgets.policy", false, false),
        ] {
            let (plural, group) = name.split_once('.').unwrap();
            let api_version = &format!("{group}/v1");
            let kind = Kind::of(Resource { api_version, name, plural, is_namespaced: true, has_status: true }).unwrap();
            assert_eq!((kind.is_stateful(&listed), kind.expects_status()), (is_stateful, expects_status), "{name}");
        }
    }

    #[test]
    fn the_documentation_lists_all_configuration_kinds() {
        let page = std::fs::read_to_string(signpost_testkit::repository().join("docs/federation.md")).unwrap();
        for (pattern, _) in CONFIGURATION_KINDS {
            assert!(page.contains(&format!("`{pattern}`")), "{pattern}");
        }
    }
}
