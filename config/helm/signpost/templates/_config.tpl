{{/* Content of signpost.yaml in the Pods: the values without `chart`, with the Pods' cluster, ports and paths. */}}
{{- define "signpost.config" -}}
{{- $chart := .Values.chart -}}
{{- $config := omit .Values "chart" "global" | toJson | fromJson -}}
{{- if not (and $config.zones $config.clusters) -}}
  {{- fail "`zones` and `clusters` are needed: pass signpost.yaml with --values" -}}
{{- end -}}
{{- range list "health" "queryLog" -}}
  {{- if and (hasKey $config .) (not (kindIs "map" (index $config .))) -}}
    {{- fail (printf "%s: Helm cannot tell an empty section from null; write `%s: {}`, or omit the key" . .) -}}
  {{- end -}}
{{- end -}}
{{- $own := "" -}}
{{- $role := include "signpost.peerRole" . -}}
{{- $readsOwn := false -}}
{{- range $config.clusters -}}
  {{- if or .inCluster (eq .name (toString $config.cluster)) -}}
    {{- if or (ne $role "reader") .kubeconfig -}}
      {{- $_ := set (unset . "kubeconfig") "inCluster" true -}}
    {{- end -}}
    {{- $readsOwn = or $readsOwn (and .inCluster (ne (toString .export) "none")) -}}
    {{- if or (not $config.cluster) (eq .name (toString $config.cluster)) -}}{{- $own = .name -}}{{- end -}}
  {{- end -}}
  {{- if and (not $role) (.peer).address (not .kubeconfig) -}}
    {{- fail (printf "cluster: to read the peer %q, name the cluster of this release with --set cluster=NAME" .name) -}}
  {{- end -}}
{{- end -}}
{{- if and $config.cluster (not $own) -}}
  {{- fail (printf "cluster: %q is not in `clusters`" $config.cluster) -}}
{{- end -}}
{{- if $role -}}
  {{- $_ := set $config "peering" (dict "key" "/etc/signpost-peer/peer.key" "address" "0.0.0.0:8057") -}}
{{- end -}}
{{- $_ := set $config "limits" (default dict $config.limits) -}}
{{- $_ := set $config "state" (default dict $config.state) -}}
{{- if eq $chart.mode "serve" -}}
  {{- include "signpost.addListeners" (list $config $chart $own) -}}
  {{- $_ := set $config.state "copyFrom" (default (printf "signpost.%s.svc:8055" .Release.Namespace) $config.state.copyFrom) -}}
{{- else if not $config.publish -}}
  {{- fail "publish: the mode publish needs this section" -}}
{{- else if eq $role "member" -}}
  {{- /* The same file must not start a writer with its own Lease in each cluster. */ -}}
  {{- if ne $config.publish.cluster $own -}}
    {{- fail (printf "publish.cluster: with peers, it must name the cluster of this release, %q" $own) -}}
  {{- end -}}
{{- else if $readsOwn -}}
  {{- fail (printf "clusters: in the mode publish, the Pods may not read their own cluster; give %q a kubeconfig" $own) -}}
{{- end -}}
{{- if kindIs "string" $config.admin -}}
  {{- fail "admin: the probes of the Pods need the admin address" -}}
{{- end -}}
{{- $name := include "signpost.name" . -}}
{{- $full := printf "%s.%s" $name .Release.Namespace -}}
{{- $hosts := list $name $full (printf "%s.svc" $full) (printf "%s.svc.cluster.local" $full) -}}
{{- $_ := set $config "admin" (dict "address" "0.0.0.0:8055" "hosts" (default $hosts ($config.admin).hosts)) -}}
{{- $_ := set $config "namespace" (default .Release.Namespace $config.namespace) -}}
{{- include "signpost.replacePaths" (list $config $chart) -}}
{{- toYaml $config -}}
{{- end }}

{{/* Adds the settings for queries. The argument is a list of the configuration, `chart`, and the name of the cluster. */}}
{{- define "signpost.addListeners" -}}
{{- $config := index . 0 -}}
{{- $chart := index . 1 -}}
{{- if not $config.listeners -}}
  {{- $own := index . 2 | required "cluster: name the cluster of this release with --set cluster=NAME" -}}
  {{- $internal := dict "addresses" (list "0.0.0.0:8053") "view" (dict "internal" $own) -}}
  {{- $external := dict "addresses" (list "0.0.0.0:8153") "view" "external" -}}
  {{- $_ := set $config "listeners" (ternary (list $internal $external) (list $internal) $chart.publicService.create) -}}
{{- end -}}
{{- range ternary (list 8053 8153) (list 8053) $chart.publicService.create -}}
  {{- if not (regexMatch (printf `"(0\.0\.0\.0|\[::\]):%d"` .) (toJson $config.listeners)) -}}
    {{- fail (printf "listeners: a Service leads to 0.0.0.0:%d; add that address, or omit the key" .) -}}
  {{- end -}}
{{- end -}}
{{- range $chart.tls.transports -}}
  {{- $files := dict "certificate" "/etc/signpost-tls/tls.crt" "key" "/etc/signpost-tls/tls.key" -}}
  {{- $view := ternary "external" ((first $config.listeners).view | default "external") $chart.publicService.create -}}
  {{- if $chart.tls.byCertificate -}}
    {{- $view = "byCertificate" -}}
    {{- $_ := set $files "clientCa" "/etc/signpost-tls/ca.crt" -}}
  {{- end -}}
  {{- $addresses := list (ternary "0.0.0.0:8443" "0.0.0.0:8853" (eq . "https")) -}}
  {{- $_ := set $config "listeners" (append $config.listeners (dict "addresses" $addresses "transport" . "view" $view "tls" $files)) -}}
{{- end -}}
{{- range $config.zones -}}
  {{- if ne (toString .schema) "static" -}}
    {{- $_ := set . "internalMode" (default "nearest" .internalMode) -}}
  {{- end -}}
{{- end -}}
{{- with $config.acme -}}
  {{- $_ := set . "listen" "0.0.0.0:8054" -}}
{{- end -}}
{{- /* Time for kube-proxy and load balancers to stop sending queries to a terminating Pod. */ -}}
{{- $_ := set $config.limits "lameDuck" (default (ternary "15s" "5s" $chart.publicService.create) $config.limits.lameDuck) -}}
{{- end }}

{{/* Replaces relative paths by those in the Pods' volumes. The argument is a list of the configuration and `chart`. */}}
{{- define "signpost.replacePaths" -}}
{{- $config := index . 0 -}}
{{- $chart := index . 1 -}}
{{- $location := default dict $config.location -}}
{{- $lists := concat $config.zones (default list $location.places) (default list ($config.acme).keys) -}}
{{- range $section := concat $lists (compact (list $location.latency $config.cookies)) -}}
  {{- range $key, $path := pick $section "file" "secretFile" -}}
    {{- if and $path (not (isAbs $path)) -}}
      {{- $name := replace "/" "_" $path -}}
      {{- if not (hasKey $chart.files $name) -}}
        {{- fail (printf "%s: the Pods need this file; add --set-file 'chart.files.%s=%s'" $path (replace "." `\.` $name) $path) -}}
      {{- end -}}
      {{- $_ := set $section $key $name -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $index, $database := $location.databases -}}
  {{- if not (isAbs .file) -}}
    {{- $_ := required (printf "location.databases[%d]: add `url`, or name a file of chart.extraVolumeMounts" $index) .url -}}
    {{- $_ := set . "file" (printf "/var/lib/signpost/%s" (replace "/" "_" .file)) -}}
  {{- end -}}
{{- end -}}
{{- range $config.zones -}}
  {{- if and .dnssec (not (isAbs .dnssec.keys)) -}}{{- $_ := set .dnssec "keys" "/etc/signpost-keys" -}}{{- end -}}
{{- end -}}
{{- range $cluster := $config.clusters -}}
  {{- with .kubeconfig -}}
    {{- $settings := ternary . (dict "file" .) (kindIs "map" .) -}}
    {{- $file := required (printf "clusters: the kubeconfig of %s needs a `file`" $cluster.name) $settings.file -}}
    {{- $path := ternary $file (printf "/etc/signpost-kubeconfigs/%s" (base $file)) (isAbs $file) -}}
    {{- $_ := set $cluster "kubeconfig" (set $settings "file" $path) -}}
  {{- end -}}
{{- end -}}
{{- if not (isAbs (default "" $config.state.directory)) -}}
  {{- $_ := set $config.state "directory" "/var/lib/signpost/state" -}}
{{- end -}}
{{- end }}

{{/* Data of the Secret with the configuration and the files that it names. */}}
{{- define "signpost.secretData" -}}
{{- if hasKey .Values.chart.files "signpost.yaml" -}}
  {{- fail "chart.files: pass signpost.yaml with --values instead" -}}
{{- end -}}
signpost.yaml: {{ include "signpost.config" . | b64enc }}
{{- range $name, $text := .Values.chart.files }}
{{ $name | quote }}: {{ $text | b64enc | quote }}
{{- end }}
{{- end }}
