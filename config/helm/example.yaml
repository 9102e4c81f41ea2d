# Smallest signpost.yaml for the chart: the pods serve the DNS server of their own cluster. `signpost init` writes a file
# for several clusters and the Internet (docs/production.md).
zones:
  - name: my-federation.my-domain.com
clusters:
  # Cluster in which the instances run.
  - name: cluster-1
    inCluster: true
  # Further clusters. The Secret signpost-kubeconfigs contains their kubeconfigs.
  # - name: tokyo
  #   kubeconfig: /etc/signpost-kubeconfigs/tokyo
health: {quorum: local}
directives: true
chart:
  replicas: 2
