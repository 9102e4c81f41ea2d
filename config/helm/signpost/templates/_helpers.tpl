{{/*
Object names do not depend on the release, because the documentation and
`signpost kubeconfig` use them.
*/}}
{{- define "signpost.name" -}}
signpost{{ include "signpost.suffix" . }}
{{- end }}

{{- define "signpost.suffix" -}}
{{ if ne .Values.mode "stub" }}-{{ .Values.mode }}{{ end }}
{{- end }}

{{- define "signpost.selector" -}}
app.kubernetes.io/name: signpost
app.kubernetes.io/component: {{ .Values.mode }}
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

{{/* Content of signpost.yaml: the value `config`, with defaults that match the Pods. */}}
{{- define "signpost.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- $own := "" -}}
{{- range $config.clusters -}}
  {{- if eq (toString .name) (toString $.Values.cluster) -}}
    {{- $_ := set (unset . "kubeconfig") "inCluster" true -}}
  {{- end -}}
  {{- if .inCluster -}}{{- $own = .name -}}{{- end -}}
{{- end -}}
{{- if and .Values.cluster (ne (toString $own) (toString .Values.cluster)) -}}
  {{- fail (printf "cluster: %q is not in config.clusters, or another cluster has `inCluster: true`" (toString .Values.cluster)) -}}
{{- end -}}
{{- range $index, $zone := $config.zones -}}
  {{- with $zone.file -}}
    {{- if and (not (contains "/" .)) (not (hasKey $.Values.files .)) -}}
      {{- fail (printf "config.zones[%d].file: %q is not a key of `files`" $index .) -}}
    {{- end -}}
  {{- end -}}
  {{- if and (eq $.Values.mode "stub") (not (hasKey $zone "internalMode")) -}}
    {{- $_ := set $zone "internalMode" "nearest" -}}
  {{- end -}}
{{- end -}}
{{- if eq .Values.mode "publish" -}}
  {{- if $own -}}
    {{- fail (printf "config.clusters: in the mode publish, the Pods may not read their own cluster; give %q a kubeconfig" (toString $own)) -}}
  {{- end -}}
  {{- $publish := default dict $config.publish -}}
  {{- if not $publish.cluster -}}
    {{- $hub := dict "name" "signpost-publish" "inCluster" true "export" "none" "voter" false -}}
    {{- $_ := set $config "clusters" (append $config.clusters $hub) -}}
    {{- $_ := set $config "publish" (set $publish "cluster" $hub.name) -}}
  {{- end -}}
{{- else if not (hasKey $config "listeners") -}}
  {{- $view := "external" -}}
  {{- if eq .Values.mode "stub" -}}
    {{- if not $own -}}
      {{- fail "config.clusters: mode stub needs one cluster with `inCluster: true`, or the value `cluster`, or config.listeners" -}}
    {{- end -}}
    {{- $view = dict "internal" $own -}}
  {{- end -}}
  {{- $_ := set $config "listeners" (list (dict "addresses" (list "0.0.0.0:8053") "view" $view)) -}}
{{- end -}}
{{- range .Values.tls.transports -}}
  {{- if not $config.listeners -}}
    {{- fail "tls.transports: this release has no listeners" -}}
  {{- end -}}
  {{- $files := dict "certificate" "/etc/signpost-tls/tls.crt" "key" "/etc/signpost-tls/tls.key" -}}
  {{- $view := (first $config.listeners).view | default "external" -}}
  {{- if $.Values.tls.byCertificate -}}
    {{- $view = "byCertificate" -}}
    {{- $_ := set $files "clientCa" "/etc/signpost-tls/ca.crt" -}}
  {{- end -}}
  {{- $addresses := list (ternary "0.0.0.0:8443" "0.0.0.0:8853" (eq . "https")) -}}
  {{- $_ := set $config "listeners" (append $config.listeners (dict "addresses" $addresses "transport" . "view" $view "tls" $files)) -}}
{{- end -}}
{{- with $config.acme -}}
  {{- $_ := set . "listen" (default "0.0.0.0:8054" .listen) -}}
{{- end -}}
{{- if not (hasKey $config "admin") -}}
  {{- $name := include "signpost.name" . -}}
  {{- $full := printf "%s.%s" $name .Release.Namespace -}}
  {{- $hosts := list $name $full (printf "%s.svc" $full) (printf "%s.svc.cluster.local" $full) -}}
  {{- $_ := set $config "admin" (dict "address" "0.0.0.0:8055" "hosts" $hosts) -}}
{{- end -}}
{{- if not (hasKey $config "limits") -}}
  {{- $_ := set $config "limits" dict -}}
{{- end -}}
{{- if and (ne .Values.mode "publish") (not (hasKey $config.limits "lameDuck")) -}}
  {{- /* Time for kube-proxy and load balancers to stop sending queries to a terminating Pod. */ -}}
  {{- $_ := set $config.limits "lameDuck" (ternary "5s" "15s" (eq .Values.mode "stub")) -}}
{{- end -}}
{{- if and (kindIs "map" $config.health) (not (hasKey $config.health "quorum")) -}}
  {{- /* Without servers in the clusters, nobody would vote. */ -}}
  {{- $_ := set $config.health "quorum" (ternary "local" "majority" (eq .Values.mode "publish")) -}}
{{- end -}}
{{- $_ := set $config "namespace" (default .Release.Namespace $config.namespace) -}}
{{- toYaml $config -}}
{{- end }}

{{/* Data of the Secret with the configuration and all files to which it refers. */}}
{{- define "signpost.secretData" -}}
{{- if hasKey .Values.files "signpost.yaml" -}}
  {{- fail "files: signpost.yaml is generated from `config`; set the value there" -}}
{{- end -}}
signpost.yaml: {{ include "signpost.config" . | b64enc }}
{{- range $name, $text := .Values.files }}
{{ $name | quote }}: {{ $text | b64enc | quote }}
{{- end }}
{{- end }}

{{- define "signpost.image" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{- if eq $tag "latest" -}}
  {{- fail "image.tag: latest can change at any time; set a version" -}}
{{- end -}}
{{ .Values.image.repository }}:{{ $tag }}
{{- end }}
