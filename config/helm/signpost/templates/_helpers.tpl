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

{{/* Role of this release's cluster among peers: "member" with `peer.address`, "reader" without, and "" without `peer`. */}}
{{- define "signpost.peerRole" -}}
{{- range .Values.config.clusters -}}
  {{- if and .peer (or .inCluster (eq (toString .name) (toString $.Values.cluster))) -}}
    {{- ternary "reader" "member" (empty .peer.address) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/* Text that is not empty if the Pods have a port for peers. */}}
{{- define "signpost.servesPeers" -}}
{{ if and (eq (include "signpost.peerRole" .) "member") (ne .Values.mode "publish") }}true{{ end }}
{{- end }}

{{/* Content of signpost.yaml: the value `config`, with defaults that match the Pods. */}}
{{- define "signpost.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- $own := "" -}}
{{- $role := include "signpost.peerRole" . -}}
{{- $onlyReads := false -}}
{{- range $config.clusters -}}
  {{- if eq (toString .name) (toString $.Values.cluster) -}}
    {{- $onlyReads = and (eq $role "reader") (not .kubeconfig) (not .inCluster) -}}
    {{- if $onlyReads -}}
      {{- $own = .name -}}
      {{- $_ := set $config "cluster" .name -}}
    {{- else -}}
      {{- $_ := set (unset . "kubeconfig") "inCluster" true -}}
    {{- end -}}
  {{- end -}}
  {{- if and (not $role) (.peer).address (not .kubeconfig) -}}
    {{- fail (printf "cluster: to read the peer %q, set this value to the entry of config.clusters that has this release's key in `peer.keys`" (toString .name)) -}}
  {{- end -}}
  {{- if .inCluster -}}{{- $own = .name -}}{{- end -}}
{{- end -}}
{{- if and .Values.cluster (ne (toString $own) (toString .Values.cluster)) -}}
  {{- fail (printf "cluster: %q is not in config.clusters, or another cluster has `inCluster: true`" (toString .Values.cluster)) -}}
{{- end -}}
{{- if $role -}}
  {{- $_ := set $config "peering" (dict "key" "/etc/signpost-peer/peer.key" "address" "0.0.0.0:8057") -}}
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
  {{- $publish := default dict $config.publish -}}
  {{- if eq $role "member" -}}
    {{- /* With a default, the same values would start a writer with its own Lease in each cluster. */ -}}
    {{- if ne (toString $publish.cluster) (toString $own) -}}
      {{- fail (printf "config.publish.cluster: with peers, it must name the cluster of this release, %q" (toString $own)) -}}
    {{- end -}}
  {{- else if and $own (not $onlyReads) -}}
    {{- fail (printf "config.clusters: in the mode publish, the Pods may not read their own cluster; give %q a kubeconfig" (toString $own)) -}}
  {{- end -}}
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
