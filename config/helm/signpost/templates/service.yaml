{{- include "signpost.prepare" . -}}
{{- if eq .Values.chart.mode "serve" }}
{{- $last := ternary "public" "dns" .Values.chart.publicService.create }}
{{- range $port := uniq (list "dns" $last) }}
{{- $isPublic := eq $port "public" }}
{{- $settings := ternary $.Values.chart.publicService $.Values.chart.service $isPublic }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ ternary "signpost-public" "signpost" $isPublic }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "signpost.labels" $ | nindent 4 }}
  {{- with $settings.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if $isPublic }}
  # Address to which the parent zone delegates.
  type: LoadBalancer
  # With `Local`, k3s assigns no address to a Service without Pods.
  externalTrafficPolicy: {{ ternary "Cluster" $settings.externalTrafficPolicy $.Values.chart.servicesOnly }}
  {{- else }}
  # Address to which the DNS server of this cluster forwards queries.
  type: ClusterIP
  {{- end }}
  {{- include "signpost.serviceFields" $settings }}
  selector:
    {{- include "signpost.selector" $ | nindent 4 }}
  ports:
    - name: dns-udp
      port: 53
      targetPort: {{ $port }}-udp
      protocol: UDP
    {{- range ternary $.Values.chart.tls.transports list (eq $port $last) }}
    - name: dns-{{ . }}
      port: {{ ternary 443 853 (eq . "https") }}
      targetPort: dns-{{ . }}
      protocol: {{ ternary "UDP" "TCP" (eq . "quic") }}
    {{- end }}
    - name: dns-tcp
      port: 53
      targetPort: {{ $port }}-tcp
      protocol: TCP
    {{- if not $isPublic }}
    # Port from which new Pods copy the snapshots of running ones.
    - name: admin
      port: 8055
      targetPort: admin
      protocol: TCP
    {{- end }}
{{- end }}
{{- end }}
