# The values of this chart are the file signpost.yaml (config/reference.yaml). Helm checks all its keys. Give each release
# the name of its cluster with `--set cluster=NAME`. The pods read that cluster with their own account.
#
# A changed file applies without a restart. These keys have defaults that match the pods:
#   listeners: port 8053 for the Service signpost, and port 8153 for signpost-public.
#   acme.listen: always port 8054, behind port 53 of the Service signpost-acme.
#   admin.address: always port 8055.
#   peering: always set if the cluster of the release has `peer`. The port is 8057.
#   limits.lameDuck: 5s, or 15s with signpost-public.
#   internalMode of each zone: nearest.
#   namespace: the namespace of the release. Use the same one in all clusters.
#   state.directory and downloaded databases: a volume that lasts as long as the pod, unless the path is absolute.
#   state.copyFrom: the Service signpost, so that a new pod starts with the snapshots of a running one.
#
# Helm reads off, on and NO as booleans, so write these words in quotes.
chart:
  # serve: the pods answer queries. The Service signpost has the internal view of their cluster.
  # publish: the pods write DNSEndpoint objects for ExternalDNS instead. config/helm/publish.yaml is an example.
  # A namespace can contain one release of each mode.
  mode: serve

  # Settings that differ between the clusters. Each entry has the `name` of a cluster and any keys of this section, as in
  # {name: berlin, replicas: 3}. `signpost init` and `apply` install the chart in these clusters.
  clusters: []

  # Zones that `signpost init` and `apply` make the cluster's DNS server forward to the Service signpost.
  forwardedZones: []

  # Creates only the Services. `signpost init` uses this to learn the addresses of a new cluster.
  servicesOnly: false

  # Contents of the zone files and other text files that have relative paths in signpost.yaml. Each key is a path with
  # _ instead of /. `signpost init` and `apply` pass them with --set-file.
  files: {}

  # Optional Secret with the kubeconfigs of the other clusters, one key for each. They are mounted in
  # /etc/signpost-kubeconfigs. Of a relative path in `kubeconfig`, the name of the file is the key.
  kubeconfigsSecret: signpost-kubeconfigs

  # Settings that apply if the cluster of this release has `peer` in `clusters` (docs/peers.md).
  peer:
    # Secret with the file of `signpost keys peer` under the key peer.key. Another name replaces the Pods.
    secret: signpost-peer
    # Service signpost-peer of type LoadBalancer. A cluster without `peer.address` and the mode publish have none.
    service:
      # It has the same settings as publicService, except for externalTrafficPolicy.
      create: true
      annotations:
        # Signpost would probe this load balancer like that of an application.
        signpost.dev/probe: none

  # Secret with the files of `signpost keys`. It is mounted in /etc/signpost-keys, which replaces a relative path in
  # `dnssec.keys`.
  keysSecret: signpost-keys

  # Encrypted listeners in addition to `listeners` (docs/transports.md).
  tls:
    # Any of tls and quic (port 853 of the Service), and https (port 443). The Service is signpost-public if that
    # exists, and else signpost.
    transports: []
    # Secret with tls.crt and tls.key. It is mounted in /etc/signpost-tls. A change needs no new Pods.
    secret: signpost-tls
    # true: clients need a certificate from the authority in the Secret's ca.crt, and it selects their cluster.
    # false: the view is that of port 53 of the same Service.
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
    # Set it to false if config/rbac is installed. The mode publish has only its own account, as in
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

  # Service signpost, for the DNS server of the cluster.
  service:
    annotations: {}
    # Fixed address, for a configuration of CoreDNS that you write. Default: "", which means that Kubernetes selects one.
    clusterIP: ""
    # SingleStack, PreferDualStack or RequireDualStack. Default: "", which means the cluster's default.
    ipFamilyPolicy: ""

  # Service signpost-public of type LoadBalancer, for the Internet. It has UDP and TCP.
  publicService:
    create: false
    annotations:
      # Signpost would probe this load balancer like that of an application. Resolvers avoid a dead name server themselves.
      signpost.dev/probe: none
    # Local keeps the addresses of resolvers. With Cluster, only client subnets lead to the nearest cluster.
    externalTrafficPolicy: Local
    # Fixed address. Some clouds take it from an annotation instead.
    loadBalancerIP: ""
    # Default: "", which means the cluster's default.
    loadBalancerClass: ""
    # Networks of the clients. Default: all.
    loadBalancerSourceRanges: []
    ipFamilyPolicy: ""

  monitoring:
    # Namespace of Prometheus, which may reach the admin port. "" admits none.
    namespace: monitoring
    # Creates a ServiceMonitor, a PrometheusRule and a ConfigMap with the Grafana dashboard in that namespace.
    create: false
    # Labels by which Prometheus selects these objects, such as {release: kube-prometheus-stack}.
    labels: {}

  replicas: 2
  podDisruptionBudget:
    maxUnavailable: 1
  networkPolicy:
    create: true
    # Namespaces of the ACME clients, which may reach the port for updates if the file has the section acme.
    acmeNamespaces: [cert-manager]

  # These values include a database of cities (benches/RESULTS.md). A quiet pod uses 6 to 10 millicores.
  # docs/operations.md has the cost of queries and probes. A CPU limit would throttle bursts of queries.
  resources:
    requests:
      cpu: 50m
      memory: 256Mi
      ephemeral-storage: 256Mi
    limits:
      memory: 1Gi
      ephemeral-storage: 2Gi
  # Maximum size of snapshots and databases. With the logs, it must be below the limit of ephemeral-storage.
  stateSize: 1Gi

  # Seconds. At least 15 more than limits.lameDuck.
  terminationGracePeriodSeconds: 30
  # Further arguments of `signpost serve` or `signpost publish`.
  extraArgs: []
  # Additions to the pods, in the format of Kubernetes. Name the files of further volumes with absolute paths.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  initContainers: []
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
