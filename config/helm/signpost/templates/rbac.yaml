{{- include "signpost.prepare" . -}}
{{- if and (not .Values.chart.servicesOnly) .Values.chart.rbac.create (ne .Values.chart.mode "publish") }}
# These objects match config/rbac/rbac.yaml, which explains them. `tests/deployment/chart.rs` compares them.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-voter
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-pod
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
{{- if .Values.chart.rbac.tokens }}
---
# Token without expiry, for instances that run outside of this cluster.
apiVersion: v1
kind: Secret
metadata:
  name: signpost-token
  namespace: {{ .Release.Namespace }}
  annotations:
    kubernetes.io/service-account.name: signpost
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
type: kubernetes.io/service-account-token
{{- end }}
{{- if .Values.chart.rbac.tokens }}
---
# Token without expiry, for instances that vote for this cluster but do not run in a Pod.
apiVersion: v1
kind: Secret
metadata:
  name: signpost-voter-token
  namespace: {{ .Release.Namespace }}
  annotations:
    kubernetes.io/service-account.name: signpost-voter
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
type: kubernetes.io/service-account-token
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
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
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: signpost
subjects:
  - kind: ServiceAccount
    name: signpost
    namespace: {{ .Release.Namespace }}
  - kind: ServiceAccount
    name: signpost-voter
    namespace: {{ .Release.Namespace }}
  - kind: ServiceAccount
    name: signpost-pod
    namespace: {{ .Release.Namespace }}
---
# Read access to the votes on addresses, and to directives.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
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
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost
subjects:
  - kind: ServiceAccount
    name: signpost
    namespace: {{ .Release.Namespace }}
  - kind: ServiceAccount
    name: signpost-voter
    namespace: {{ .Release.Namespace }}
  - kind: ServiceAccount
    name: signpost-pod
    namespace: {{ .Release.Namespace }}
---
# Write access to votes and the history, for this cluster's own instances. It also permits directives for this cluster.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost-voter
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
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
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost-voter
subjects:
  - kind: ServiceAccount
    name: signpost-voter
    namespace: {{ .Release.Namespace }}
  - kind: ServiceAccount
    name: signpost-pod
    namespace: {{ .Release.Namespace }}
{{- if .Values.chart.rbac.events }}
---
# Optional: Events about failovers, which `kubectl describe` shows. They lie in the namespaces of the applications.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-events
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: signpost-events
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: signpost-events
subjects:
  - kind: ServiceAccount
    name: signpost-pod
    namespace: {{ .Release.Namespace }}
{{- end }}
---
# Permission with which `signpost drain` and the other commands identify the cluster. Bind this role to the operators.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-operator
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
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
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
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
{{- end }}
