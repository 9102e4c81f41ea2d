{{- include "signpost.prepare" . -}}
{{- if and (include "signpost.servesPeers" .) .Values.chart.peer.service.create -}}
# Address for the instances of other clusters. It has its own load balancer, because ballots and drains must arrive while
# the gateway is dead.
apiVersion: v1
kind: Service
metadata:
  name: signpost-peer
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
  {{- with .Values.chart.peer.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: LoadBalancer
  # A Pod becomes ready when it has read its peers. After a restart of all Pods, they would wait for each other.
  publishNotReadyAddresses: true
  {{- include "signpost.serviceFields" .Values.chart.peer.service }}
  selector:
    {{- include "signpost.selector" . | nindent 4 }}
  ports:
    - name: peer
      port: 8057
      targetPort: peer
      protocol: TCP
{{- end }}
