# yaml-language-server: $schema=federate-schema.json
#
# Reference of all configuration keys of `signpost federate`. Keys with a default are shown with it. Required keys
# are marked, and their values are examples.
#
# Paths are relative to the directory of this file. `null` means the same as a missing key. Unknown keys are errors.
#
# A reload (SIGHUP) applies changes of `clusters` and of their kubeconfigs. Changes of the other keys need a restart.

# Required. DNS zone in which `signpost serve` publishes the services of the federation. The status of federated
# Services contains names in this zone.
zone: my-federation.my-domain.com

# Name of the federation: 1 to 63 letters, digits and inner `-`, `_`, `.`. All objects that the control plane creates
# in the clusters have it as the value of their label signpost.dev/federation. After a change, the control plane no
# longer recognises its objects. Before you change `zone`, set `name` to the old zone. Default: the zone.
name: my-federation.my-domain.com

# Required. API server of the federation, in which users create objects. It must not have nodes.
api:
  # Either kubeconfig or `inCluster: true` is required.
  kubeconfig:
    # Path of the kubeconfig. Default: null, which means the one that kubectl uses; `context` is then required.
    file: example.kubeconfig
    # Name of a context in the file. Default: null, which means the file's current-context.
    context: null
  # true: API server of the cluster in which this process runs, with the service account of its pod. Default: false.
  inCluster: false

# Namespace of the control plane's own objects, in the federation API and in the clusters. Default: signpost.
namespace: signpost

# Clusters that get the objects: up to 1024 together with registered ones. At least one is required, unless
# `clusterSecrets` is set. Use the same names as in the configuration of `signpost serve`.
clusters:
  - # Required. Name of the cluster: one DNS label.
    name: cluster-1
    # Labels by which the annotation signpost.dev/clusters can select the cluster. Default: none.
    labels: {}
    # API server of the cluster, with the same keys as in `api`. Either kubeconfig or `inCluster: true` is required.
    kubeconfig:
      file: example.kubeconfig
      context: cluster-1
    inCluster: false

# Clusters that are registered at run time by Secrets with the label signpost.dev/cluster in the federation API
# (docs/clusters.md). The labels of the Secret are the labels of the cluster. Without this section, clusters
# cannot be registered.
clusterSecrets:
  # Namespace of the Secrets. Default: signpost-clusters.
  namespace: signpost-clusters
  # true: API servers of registered clusters may have loopback, link-local, multicast or unspecified addresses.
  # Default: false.
  localServers: false

# HTTP server for metrics, health checks and the status. `admin: off` disables it.
admin:
  # Address and port. Default: 127.0.0.1:8056.
  address: 127.0.0.1:8056
  # Names in the URLs of clients, such as signpost-federate.example.com: up to 64, without a port. IP addresses and
  # localhost are always accepted. Requests with other names are refused, because a web site could otherwise let the
  # browser of a visitor read the status (DNS rebinding). Default: none.
  hosts: []

# Time without contact after which a cluster is considered dead (10s to 24h). Deletions then continue without it, and
# namespaces without state fail over. They do so after 30s if its load balancers are dead too. Default: 5m.
deadAfter: 5m

# Name of this instance in the leader election. It must be unique. Default: null, which means the environment variable
# POD_NAME, else the host name with a random suffix.
identity: null
