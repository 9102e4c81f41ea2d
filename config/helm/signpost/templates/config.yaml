{{- include "signpost.prepare" . -}}
{{- if not .Values.chart.servicesOnly -}}
# A Secret, because the accounts for votes and directives may change the ConfigMaps of this namespace.
apiVersion: v1
kind: Secret
metadata:
  name: signpost-config{{ include "signpost.suffix" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
type: Opaque
data:
  {{- include "signpost.secretData" . | nindent 2 }}
{{- end }}
