# Permissions for `clusterSecrets` in the configuration. Apply them only in the cluster that contains the
# Secrets.
#
# Permission to list Secrets includes reading all Secrets of the namespace, and the Secrets contain the credentials
# of all registered clusters. Signpost has this permission only here, so do not store other Secrets in this namespace.
# These accounts have it:
#
#   signpost-registration  for instances that run outside of this cluster. Use it in an entry of `clusters` with
#                          `export: none` and `voter: false`.
#   signpost-pod           for instances in Pods of this cluster (`inCluster: true`).
#
# The accounts signpost and signpost-voter do not have it, because their tokens leave this cluster. Apply
# ../rbac.yaml first, which creates the other accounts and the namespace signpost.
apiVersion: v1
kind: Namespace
metadata:
  name: signpost-clusters
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-registration
  namespace: signpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost-registration
  namespace: signpost-clusters
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: signpost-registration
  namespace: signpost-clusters
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost-registration
subjects:
  - kind: ServiceAccount
    name: signpost-registration
    namespace: signpost
  - kind: ServiceAccount
    name: signpost-pod
    namespace: signpost
