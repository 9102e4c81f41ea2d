# config/reference.yaml explains all keys.
zones:
  - name: my-federation.my-domain.com
    file: my-federation.my-domain.com.zone
    # Answers contain only this cluster's addresses if it has the Service. CoreDNS and many clients do not
    # keep the order of addresses (docs/clients.md).
    internalMode: nearest

clusters:
  # Cluster in which the instances run.
  - name: cluster-1
    inCluster: true
  # Further clusters. Create their kubeconfigs with `signpost kubeconfig` and store them in a Secret:
  #   kubectl -n signpost create secret generic signpost-kubeconfigs \
  #     --from-file=cluster-2=cluster-2.kubeconfig
  # - name: cluster-2
  #   kubeconfig: /etc/signpost-kubeconfigs/cluster-2

listeners:
  - addresses: ["0.0.0.0:8053"]
    view: {internal: cluster-1}

admin:
  address: "0.0.0.0:8055"
  # Names of a Service in front of this port, if you create one.
  hosts: [signpost, signpost.signpost, signpost.signpost.svc, signpost.signpost.svc.cluster.local]

# An external address is down if more than half of the voting clusters cannot reach it, and at least two.
health: {quorum: majority}

state: {directory: /var/lib/signpost/state}

limits:
  # Time for kube-proxy on all nodes to stop sending queries to a terminating Pod.
  lameDuck: 5s
