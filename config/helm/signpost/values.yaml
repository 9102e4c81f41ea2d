# Only `config` is required. config/helm/example.yaml is a complete example, and
# values.schema.json contains the valid values. The names of the objects depend only on the mode, so
# a namespace can contain only one release of each mode.

# Clients of the instances:
#   stub: the DNS server of this cluster, which forwards the zones to Signpost. The instances have the
#     internal view of the cluster, the answer mode `nearest`, and a Service of type ClusterIP.
#   public: the Internet. The instances have the external view, and a Service of type LoadBalancer with
#     externalTrafficPolicy: Local.
#   publish: none. The instances write DNSEndpoint objects for ExternalDNS to the namespace of the release, and have no
#     Service. They read all clusters with kubeconfigs or from peers. config/helm/publish.yaml is an example.
mode: stub

# Name of the cluster in config.clusters in which this release runs. The instances read it with their own service
# account instead of a kubeconfig, so the same values suit all clusters. Default: "", which means the cluster with
# `inCluster: true`. In the mode publish, the cluster must have `peer`.
cluster: ""

# Content of signpost.yaml, see config/reference.yaml. A change replaces the Pods. These keys have defaults
# that match the Pods:
#   listeners: port 8053. The view is external for the mode public, else that of the cluster with inCluster.
#   acme.listen: port 8054, behind port 53 of the Service signpost-acme or signpost-public-acme.
#   admin: port 8055, and the names of a Service with the name of the Deployment.
#   limits.lameDuck: 5s for the mode stub, 15s for public.
#   internalMode of each zone: nearest for the mode stub.
#   health.quorum: local for the mode publish, else majority.
#   namespace: the namespace of the release. Use the same one in all clusters.
#   peering: always set by the chart if the cluster of this release has `peer`. The port is 8057.
#   publish.cluster: for the mode publish, an added entry signpost-publish of `clusters` with the account of the Pods.
config:
  # At least one zone and one cluster are required.
  zones: []
  clusters: []
  # With the quorum majority, an external address is down if more than half of the voting clusters cannot reach it,
  # and at least two. null: no probes.
  health: {}
  # Directory for snapshots. They survive a restart of the container, but not of the Pod.
  state:
    directory: /var/lib/signpost/state

# Files in the directory of signpost.yaml, by name: zone files and all other files to which `config` refers.
files: {}

# Optional Secret with the kubeconfigs of the other clusters, one key for each. They are mounted in
# /etc/signpost-kubeconfigs.
kubeconfigsSecret: signpost-kubeconfigs

# Settings that apply if the cluster of this release has `peer` in config.clusters (docs/peers.md).
peer:
  # Secret with the file of `signpost keys peer` under the key peer.key. Another name replaces the Pods.
  secret: signpost-peer
  # Service signpost-peer of type LoadBalancer. A cluster without `peer.address` and the mode publish have none.
  service:
    # Set it to false for the second release in a namespace.
    create: true
    annotations:
      # Signpost would probe this load balancer like that of an application.
      signpost.dev/probe: none
    # Default: "", which means the cluster's default.
    loadBalancerClass: ""
    # Networks from which the peers connect. Default: all.
    loadBalancerSourceRanges: []

# Secret with the files of `signpost keys`. If a zone has the key `dnssec`, it is mounted in /etc/signpost-keys.
keysSecret: signpost-keys

# Encrypted listeners in addition to config.listeners (docs/transports.md).
tls:
  # Any of tls and quic (port 853 of the Service), and https (port 443).
  transports: []
  # Secret with tls.crt and tls.key. It is mounted in /etc/signpost-tls. A change needs no new Pods.
  secret: signpost-tls
  # true: clients need a certificate from the authority in the Secret's ca.crt, and it selects their cluster.
  # false: the view is that of the first listener.
  byCertificate: false

image:
  repository: signpost
  # Default: "", which means the chart's appVersion. `latest` is refused.
  tag: ""
  # Always, IfNotPresent or Never. Default: "", which means IfNotPresent for a version tag.
  pullPolicy: ""
imagePullSecrets: []

# Service accounts and roles.
rbac:
  # Set it to false for the second release in a namespace. The mode publish has only its own account, as in
  # config/rbac/publish.
  create: true
  # Creates Secrets with tokens that do not expire, for instances that run outside of this cluster. A token from
  # `kubectl create token` is safer.
  tokens: false
  # Lets the Pods create Events about failovers in all namespaces. `signpost history` works without them.
  events: true

# Renders the namespace, which enforces the Pod Security Standard `restricted`. Use it only with
# `helm template`, because a release cannot create the namespace in which Helm stores it.
namespace:
  create: false

service:
  annotations: {}
  # Fixed address for the mode stub, because the configurations of CoreDNS and kube-dns contain it. Default:
  # "", which means that Kubernetes selects one.
  clusterIP: ""
  # Class of the load balancer for the mode public. Default: "", which means the cluster's default.
  loadBalancerClass: ""
  # SingleStack, PreferDualStack or RequireDualStack. Default: "", which means the cluster's default.
  ipFamilyPolicy: ""

replicas: 2
podDisruptionBudget:
  maxUnavailable: 1
networkPolicy:
  create: true
  # Namespace of Prometheus, which may reach the admin port. "" admits none.
  monitoringNamespace: monitoring
  # Namespaces of the ACME clients, which may reach the port for updates if `config` has the section acme.
  acmeNamespaces: [cert-manager]

# benches/RESULTS.md contains measurements of CPU and memory. A CPU limit would throttle bursts of queries.
resources:
  requests:
    cpu: 250m
    memory: 128Mi
    ephemeral-storage: 64Mi
  limits:
    memory: 512Mi
    ephemeral-storage: 2Gi
# Maximum size of the snapshots. Together with the logs, it must be below the limit of ephemeral-storage.
stateSize: 1Gi

# Seconds. At least 15 more than limits.lameDuck.
terminationGracePeriodSeconds: 30
# Further arguments of `signpost serve` or `signpost publish`.
extraArgs: []
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
