{{- include "signpost.prepare" . -}}
{{- if and .Values.acme (ne .Values.chart.mode "publish") -}}
# Address for the updates of ACME clients. It is a Service of its own, so that no load balancer exposes it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "signpost.name" . }}-acme
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector:
    {{- include "signpost.selector" . | nindent 4 }}
  ports:
    - name: acme-udp
      port: 53
      targetPort: acme-udp
      protocol: UDP
    - name: acme-tcp
      port: 53
      targetPort: acme-tcp
      protocol: TCP
{{- end }}
