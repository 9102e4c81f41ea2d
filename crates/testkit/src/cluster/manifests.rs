//! Objects that tests create in a cluster.

use super::NODE;

/// Permissions of [`User::Reader`] and [`User::Voter`].
pub(super) const PERMISSIONS: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: reader}
rules:
- {apiGroups: [''], resources: [services], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
- {apiGroups: [''], resources: [nodes], verbs: [list]}
- {apiGroups: [multicluster.x-k8s.io], resources: [serviceexports, serviceimports], verbs: [list, watch]}
- {apiGroups: [gateway.networking.k8s.io], resources: [gateways, listenersets, httproutes, grpcroutes, tlsroutes], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list, watch]}
- {apiGroups: [''], resources: [namespaces], verbs: [list, watch]}
- {apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [list, watch]}
- {apiGroups: [signpost.dev], resources: [serviceloads, clusterloads], verbs: [list, watch]}
- {apiGroups: [''], resources: [namespaces], resourceNames: [kube-system], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: reader}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: reader}
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: voter}
---
apiVersion: v1
kind: Namespace
metadata: {name: signpost}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: signpost-votes, namespace: signpost}
rules:
- {apiGroups: [''], resources: [configmaps], verbs: [list, watch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: signpost-votes, namespace: signpost}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: signpost-votes}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: reader}
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: voter}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: signpost-voter, namespace: signpost}
rules:
- {apiGroups: [''], resources: [configmaps], verbs: [create, patch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: signpost-voter, namespace: signpost}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: signpost-voter}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: voter}]
";

/// Policy that removes the terminal from commands in Pods. Without it, kwok 0.8 crashes during the MCS conformance tests.
pub(super) const EXEC_WITHOUT_TERMINAL: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: exec-without-terminal}
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CONNECT], resources: [pods/exec]}]
  mutations:
  - patchType: JSONPatch
    jsonPatch: {expression: '[JSONPatch{op: \"add\", path: \"/tty\", value: false}]'}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: exec-without-terminal}
spec: {policyName: exec-without-terminal}
";

/// Returns a policy that assigns new Pods to the only node, because the clusters have no scheduler.
pub(super) fn scheduling_policy() -> String {
    format!(
        "
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {{name: scheduler}}
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules: [{{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}}]
  mutations:
  - patchType: JSONPatch
    jsonPatch: {{expression: '[JSONPatch{{op: \"add\", path: \"/spec/nodeName\", value: \"{NODE}\"}}]'}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {{name: scheduler}}
spec: {{policyName: scheduler}}
"
    )
}

pub(super) fn node_manifest() -> String {
    format!("apiVersion: v1\nkind: Node\nmetadata: {{name: {NODE}}}\n")
}

/// Returns manifests of a namespace, a Deployment, and its Service of type LoadBalancer with the ports
/// `client` and `peer`.
pub fn workload(namespace: &str, name: &str, replicas: u32) -> String {
    format!(
        "
apiVersion: v1
kind: Namespace
metadata: {{name: {namespace}}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  type: LoadBalancer
  allocateLoadBalancerNodePorts: false
  selector: {{app: {name}}}
  ports: [{{name: client, port: 2379}}, {{name: peer, port: 2380}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      nodeName: {NODE}
      containers: [{{name: server, image: none}}]
"
    )
}
