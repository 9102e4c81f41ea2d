{{/* Applies the cluster's entry of chart.clusters to the section chart. Each template begins with it. */}}
{{- define "signpost.prepare" -}}
{{- range .Values.chart.clusters -}}
  {{- if eq .name (toString $.Values.cluster) -}}
    {{- $_ := mergeOverwrite $.Values.chart (deepCopy (omit . "clusters")) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
Object names do not depend on the release, because the documentation and
`signpost kubeconfig` use them.
*/}}
{{- define "signpost.name" -}}
signpost{{ include "signpost.suffix" . }}
{{- end }}

{{- define "signpost.suffix" -}}
{{ if ne .Values.chart.mode "serve" }}-{{ .Values.chart.mode }}{{ end }}
{{- end }}

{{- define "signpost.selector" -}}
app.kubernetes.io/name: signpost
app.kubernetes.io/component: {{ .Values.chart.mode }}
{{- end }}

{{- define "signpost.chartLabels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
{{- end }}

{{- define "signpost.labels" -}}
{{ include "signpost.selector" . }}
{{ include "signpost.chartLabels" . }}
{{- end }}

{{/* Role of this release's cluster among peers: "member" with `peer.address`, "reader" without, and "" without `peer`. */}}
{{- define "signpost.peerRole" -}}
{{- range .Values.clusters -}}
  {{- if and .peer (or .inCluster (eq (toString .name) (toString $.Values.cluster))) -}}
    {{- ternary "reader" "member" (empty .peer.address) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Text that is not empty if the Pods have a port for peers. */}}
{{- define "signpost.servesPeers" -}}
{{ if and (or .Values.chart.servicesOnly (eq (include "signpost.peerRole" .) "member")) (ne .Values.chart.mode "publish") }}true{{ end }}
{{- end }}

{{- define "signpost.image" -}}
{{- $tag := .Values.chart.image.tag | default .Chart.AppVersion -}}
{{- if eq $tag "latest" -}}
  {{- fail "chart.image.tag: latest can change at any time; set a version" -}}
{{- end -}}
{{ .Values.chart.image.repository }}:{{ $tag }}
{{- end }}

{{/* Text that is not empty if the Pods have ports for the Internet. */}}
{{- define "signpost.isPublic" -}}
{{ if and .Values.chart.publicService.create (eq .Values.chart.mode "serve") }}true{{ end }}
{{- end }}

{{/* Fields of a Service's spec that its settings contain. */}}
{{- define "signpost.serviceFields" -}}
{{- range $field, $value := omit . "create" "annotations" "externalTrafficPolicy" }}
{{- if $value }}
  {{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
