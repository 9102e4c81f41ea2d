apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: signpost
resources:
  - deployment.yaml
  - disruption.yaml
  - network.yaml
  - service.yaml
labels:
  - pairs:
      app.kubernetes.io/name: signpost
      app.kubernetes.io/component: stub
    includeSelectors: true
    includeTemplates: true
secretGenerator:
  - name: signpost-config
    files:
      - signpost.yaml
      - my-federation.my-domain.com.zone
# Prometheus may reach the admin port from the namespace monitoring. For another namespace, such as prometheus:
# patches:
#   - target: {kind: NetworkPolicy}
#     patch: |
#       - op: replace
#         path: /spec/ingress/1/from/0/namespaceSelector/matchLabels/kubernetes.io~1metadata.name
#         value: prometheus
