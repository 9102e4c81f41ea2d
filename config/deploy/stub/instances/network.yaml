# Accepts queries from everywhere, and requests to the admin port from the namespace monitoring, because the status
# page shows all names and addresses. The probes of the kubelet and `kubectl port-forward` are always possible. Egress
# is not restricted, because Signpost connects to API servers and load balancers with arbitrary addresses.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: signpost
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: signpost
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: dns-udp
          protocol: UDP
        - port: dns-tcp
          protocol: TCP
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: admin
          protocol: TCP
