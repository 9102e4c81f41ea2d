{{- include "signpost.prepare" . -}}
{{- if and (not .Values.chart.servicesOnly) .Values.chart.rbac.create (eq .Values.chart.mode "publish") }}
# These objects match config/rbac/publish/publish.yaml, which explains them. `tests/deployment/chart.rs` compares them.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-publish
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost-publish
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
rules:
  - apiGroups: [externaldns.k8s.io]
    resources: [dnsendpoints]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [externaldns.k8s.io]
    resources: [dnsendpoints/status]
    verbs: [patch]
  # The Lease elects the writer. RBAC cannot limit a creation to one name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [signpost-publish]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: signpost-publish
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost-publish
subjects:
  - kind: ServiceAccount
    name: signpost-publish
    namespace: {{ .Release.Namespace }}
{{- if eq (include "signpost.peerRole" .) "member" }}
{{- $roles := list (list "ClusterRole" "signpost" "reader") (list "Role" "signpost" "reader") }}
{{- if eq (toString (.Values.health).quorum) "majority" }}
{{- $roles = append $roles (list "Role" "signpost-voter" "voter") }}
{{- end }}
{{- range $roles }}
---
# With peers, the Pods read their own cluster. The role belongs to the release that serves this cluster to its peers.
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ first . }}Binding
metadata:
  name: signpost-publish-{{ last . }}
  {{- if eq (first .) "Role" }}
  namespace: {{ $.Release.Namespace }}
  {{- end }}
  labels:
    {{- include "signpost.chartLabels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ first . }}
  name: {{ index . 1 }}
subjects:
  - kind: ServiceAccount
    name: signpost-publish
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
{{- end }}
