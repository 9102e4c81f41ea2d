# config/reference.yaml explains all keys.
zones:
  - name: my-federation.my-domain.com
    file: my-federation.my-domain.com.zone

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
    view: external

admin:
  address: "0.0.0.0:8055"
  # Names of a Service in front of this port, if you create one.
  hosts: [signpost-public, signpost-public.signpost, signpost-public.signpost.svc, signpost-public.signpost.svc.cluster.local]

# An external address is down if more than half of the voting clusters cannot reach it, and at least two.
health: {quorum: majority}

state: {directory: /var/lib/signpost/state}

limits:
  # Time for load balancers and kube-proxy to stop sending queries to a terminating Pod.
  lameDuck: 15s
