# Permissions of `signpost federate` in a member. Apply ../rbac.yaml first, which creates the namespace.
#
# An account that can create workloads in every namespace can use every service account, and can read every Secret
# that a Pod can mount. Protect the token of this account like that of an administrator. `signpost kubeconfig` creates
# one.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-federate
  namespace: signpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-federate
rules:
  - apiGroups: [""]
    resources: [namespaces, services, replicationcontrollers, configmaps]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, list, watch, create, patch, delete]
  # Pods that cannot be scheduled show that the cluster is full.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: signpost-federate
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: signpost-federate
subjects:
  - kind: ServiceAccount
    name: signpost-federate
    namespace: signpost
---
# All permissions that include Secrets. ../federation-without-secrets omits this role.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-federate-secrets
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, patch, delete]
  # Before Signpost deletes a namespace, it lists all kinds to find objects that it did not create. RBAC cannot exclude
  # Secrets from this rule.
  - apiGroups: ["*"]
    resources: ["*"]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: signpost-federate-secrets
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: signpost-federate-secrets
subjects:
  - kind: ServiceAccount
    name: signpost-federate
    namespace: signpost
