# signpost.yaml for `signpost publish` in a cluster (docs/providers.md). Copy this file and edit it.
zones:
  - name: fed.example.com
# The Secret signpost-kubeconfigs contains the kubeconfigs of all clusters.
clusters:
  - name: berlin
    kubeconfig: berlin.kubeconfig
  - name: oregon
    kubeconfig: oregon.kubeconfig
  # Cluster in which the pods and ExternalDNS run.
  - {name: signpost-publish, inCluster: true, export: none, voter: false}
health: {quorum: local}
directives: true
publish:
  cluster: signpost-publish
  routing: plain
chart:
  mode: publish
