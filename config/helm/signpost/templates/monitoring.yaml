{{- include "signpost.prepare" . -}}
{{- if and (not .Values.chart.servicesOnly) .Values.chart.monitoring.create }}
{{- $name := include "signpost.name" . }}
{{- $namespace := required "chart.monitoring.namespace: name the namespace of Prometheus" .Values.chart.monitoring.namespace }}
{{- $labels := merge dict .Values.chart.monitoring.labels (include "signpost.labels" . | fromYaml) }}
# Leads Prometheus to all Pods, including those that are not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "signpost.selector" . | nindent 4 }}
  ports:
    - name: metrics
      port: 8055
      targetPort: admin
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  # The alerts expect the job signpost.
  jobLabel: app.kubernetes.io/name
  namespaceSelector:
    matchNames: [{{ .Release.Namespace | quote }}]
  selector:
    matchLabels:
      {{- include "signpost.selector" . | nindent 6 }}
  endpoints:
    - port: metrics
      # The alerts use rates over one minute.
      interval: 15s
      # Prometheus would rename the labels of Signpost that it also gives to its targets.
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels:
    {{- toYaml $labels | nindent 4 }}
spec:
  {{- .Files.Get "monitoring/alerts.yaml" | nindent 2 }}
---
# The sidecar of Grafana's chart loads ConfigMaps with the label grafana_dashboard.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ $namespace }}
  labels:
    {{- merge dict $labels (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  signpost.json: {{ .Files.Get "monitoring/dashboard.json" | fromJson | toJson | quote }}
{{- end }}
