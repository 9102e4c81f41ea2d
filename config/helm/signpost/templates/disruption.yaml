{{- include "signpost.prepare" . -}}
{{- if not .Values.chart.servicesOnly -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "signpost.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.chart.podDisruptionBudget.maxUnavailable }}
  selector:
    matchLabels:
      {{- include "signpost.selector" . | nindent 6 }}
{{- end }}
