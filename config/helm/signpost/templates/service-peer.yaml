{{- if and (include "signpost.servesPeers" .) .Values.peer.service.create -}}
# Address for the instances of other clusters. It has its own load balancer, because ballots and drains must arrive while
# the gateway is dead.
apiVersion: v1
kind: Service
metadata:
  name: signpost-peer
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
  {{- with .Values.peer.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: LoadBalancer
  # A Pod becomes ready when it has read its peers. After a restart of all Pods, they would wait for each other.
  publishNotReadyAddresses: true
  {{- with .Values.peer.service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with .Values.peer.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "signpost.selector" . | nindent 4 }}
  ports:
    - name: peer
      port: 8057
      targetPort: peer
      protocol: TCP
{{- end }}
