{{- if ne .Values.mode "publish" -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "signpost.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if eq .Values.mode "public" }}
  # Address to which the parent zone delegates. `Local` preserves the client addresses, which Signpost needs
  # to find the nearest clusters.
  type: LoadBalancer
  externalTrafficPolicy: Local
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- else }}
  # Address to which the DNS server of this cluster forwards queries.
  type: ClusterIP
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ . | quote }}
  {{- end }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "signpost.selector" . | nindent 4 }}
  ports:
    - name: dns-udp
      port: 53
      targetPort: dns-udp
      protocol: UDP
    {{- range .Values.tls.transports }}
    - name: dns-{{ . }}
      port: {{ ternary 443 853 (eq . "https") }}
      targetPort: dns-{{ . }}
      protocol: {{ ternary "UDP" "TCP" (eq . "quic") }}
    {{- end }}
    - name: dns-tcp
      port: 53
      targetPort: dns-tcp
      protocol: TCP
{{- end }}
