{{- include "signpost.prepare" . -}}
{{- if .Values.chart.namespace.create }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ .Release.Namespace }}
  labels:
    pod-security.kubernetes.io/enforce: restricted
    {{- include "signpost.chartLabels" . | nindent 4 }}
{{- end }}
