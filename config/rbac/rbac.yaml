# Permissions that Signpost needs in each cluster of the federation. There are three accounts:
#
#   signpost         only reads.
#   signpost-voter   also writes votes to the namespace signpost. With `quorum: majority`, use it for the
#                    instances that vote for this cluster but run outside of it.
#   signpost-pod     is like signpost-voter and also writes Events, for the instances in Pods of this cluster. With
#                    config/rbac/registration, it also reads credentials, so do not create tokens for it.
#
# RBAC cannot limit the creation of objects by name. Voters and operators may therefore write all ConfigMaps of the
# namespace signpost, so do not store others there. The configuration of Signpost is a Secret, which they can neither
# read nor write. Kubernetes itself restores kube-root-ca.crt.
#
# `signpost init` and the Helm chart create these objects too, and `signpost kubeconfig` creates further tokens.
apiVersion: v1
kind: Namespace
metadata:
  name: signpost
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost
  namespace: signpost
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-voter
  namespace: signpost
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-pod
  namespace: signpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # Needed for `export: serviceExport` and for zones with the schema mcs.
  - apiGroups: [multicluster.x-k8s.io]
    resources: [serviceexports, serviceimports]
    verbs: [list, watch]
  # Needed for zones with the schema hosts.
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gateways, listenersets, httproutes, grpcroutes, tlsroutes]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, watch]
  # The listeners of Gateways select routes by the labels of their namespaces.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [list, watch]
  # The status of an autoscaler shows whether its Service is overloaded, or has room.
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list, watch]
  - apiGroups: [signpost.dev]
    resources: [serviceloads, clusterloads]
    verbs: [list, watch]
  # Node labels provide the region and availability zones if the configuration has neither.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  # The UID of kube-system identifies the cluster.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: signpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: signpost
subjects:
  - kind: ServiceAccount
    name: signpost
    namespace: signpost
  - kind: ServiceAccount
    name: signpost-voter
    namespace: signpost
  - kind: ServiceAccount
    name: signpost-pod
    namespace: signpost
---
# Read access to the votes on addresses, and to directives.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost
  namespace: signpost
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: signpost
  namespace: signpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost
subjects:
  - kind: ServiceAccount
    name: signpost
    namespace: signpost
  - kind: ServiceAccount
    name: signpost-voter
    namespace: signpost
  - kind: ServiceAccount
    name: signpost-pod
    namespace: signpost
---
# Write access to votes and the history, for this cluster's own instances. It also permits directives for this cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost-voter
  namespace: signpost
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: signpost-voter
  namespace: signpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost-voter
subjects:
  - kind: ServiceAccount
    name: signpost-voter
    namespace: signpost
  - kind: ServiceAccount
    name: signpost-pod
    namespace: signpost
---
# Optional: Events about failovers, which `kubectl describe` shows. They lie in the namespaces of the applications.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-events
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: signpost-events
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: signpost-events
subjects:
  - kind: ServiceAccount
    name: signpost-pod
    namespace: signpost
---
# Permission with which `signpost drain` and the other commands identify the cluster. Bind this role to the operators.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-operator
rules:
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
---
# Permissions for `signpost status`, `drain` and the other commands. Bind this role to the operators, too.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost-operator
  namespace: signpost
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, patch, delete]
  # The commands reach the admin port of a Pod. `signpost diagnose` also needs pods/exec, which could reveal the Pod's keys.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [pods/portforward]
    verbs: [get, create]
