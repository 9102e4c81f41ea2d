{{- include "signpost.prepare" . -}}
{{- if and (not .Values.chart.servicesOnly) .Values.chart.networkPolicy.create }}
# Accepts queries from everywhere, and requests to the admin port from one namespace and from Signpost's own Pods, because
# that port shows all names and addresses. The probes of the kubelet and `kubectl port-forward` are always possible. Egress
# is not restricted, because Signpost connects to API servers and load balancers with arbitrary addresses.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "signpost.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "signpost.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- if ne .Values.chart.mode "publish" }}
    - ports:
        - port: dns-udp
          protocol: UDP
        {{- range .Values.chart.tls.transports }}
        - port: dns-{{ . }}
          protocol: {{ ternary "UDP" "TCP" (eq . "quic") }}
        {{- end }}
        - port: dns-tcp
          protocol: TCP
        {{- if include "signpost.isPublic" . }}
        - port: public-udp
          protocol: UDP
        - port: public-tcp
          protocol: TCP
        {{- end }}
    # New Pods copy the snapshots of running ones.
    - from:
        - podSelector:
            matchLabels:
              {{- include "signpost.selector" . | nindent 14 }}
      ports:
        - port: admin
          protocol: TCP
    {{- if and .Values.acme .Values.chart.networkPolicy.acmeNamespaces }}
    - from:
        {{- range .Values.chart.networkPolicy.acmeNamespaces }}
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ . | quote }}
        {{- end }}
      ports:
        - port: acme-udp
          protocol: UDP
        - port: acme-tcp
          protocol: TCP
    {{- end }}
    {{- end }}
    {{- if include "signpost.servesPeers" . }}
    # Peers prove their keys. Their addresses are not visible behind the load balancer.
    - ports:
        - port: peer
          protocol: TCP
    {{- end }}
    {{- with .Values.chart.monitoring.namespace }}
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ . }}
      ports:
        - port: admin
          protocol: TCP
    {{- end }}
{{- end }}
