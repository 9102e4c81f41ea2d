# yaml-language-server: $schema=schema.json
#
# Reference of all configuration keys. Keys with a default are shown with it. Required keys are marked, and
# their values are examples.
#
# Paths are relative to the directory of this file, and ~/ is the home directory. Durations are whole numbers
# with units: 500ms, 10s, 5m, 1h30m, 1d. TTLs are seconds or durations. `null` means the same as a missing key.
# The sections health, directives and queryLog get their defaults if nothing follows their colon. Unknown keys
# are errors.
#
# `signpost reload` or SIGHUP applies changes of this file and of all files that it names. The comments name
# the few keys whose changes need a restart.

# DNS zones that this server is authoritative for: 1 to 256. A zone with the schema mcs counts twice.
zones:
  - # Required. Name of the zone: letters, digits and hyphens. Write an internationalised name as its A-label
    # (xn--...).
    name: my-federation.my-domain.com
    # Schema, which determines the names in the zone. Default: federation.
    #   federation: <service>.<namespace>.<zone> for the federated services, and the records of the zone file.
    #   mcs: <service>.<namespace>.svc.<zone> for Services with a ServiceExport, as in the DNS specification
    #     of the Multi-Cluster Services API (zone name clusterset.local). Clients outside of all clusters are
    #     refused.
    #   hosts: the host names of HTTPRoutes, GRPCRoutes, TLSRoutes, Ingresses and annotated Services, and the
    #     records of the zone file (docs/hosts.md). These objects and all Services are then read in the
    #     `namespaces` of each cluster, whatever its `export` selects, unless that is none.
    #   static: only the records of the zone file.
    schema: federation
    # Zone file (RFC 1035 section 5) with the SOA and NS records and any other static records
    # (docs/zones.md). Required for the schema static. Default: null, which means that SOA and
    # NS records are generated from `nameServers`.
    file: ../zones/my-federation.my-domain.com.zone
    # TTL of service records and of NODATA answers. Seconds, 5 to 86400. Default: 30.
    ttl: 30
    # TTL of NXDOMAIN answers, and of services that have no address yet. Seconds, 1 to 10800. Default: 5.
    negativeTtl: 5
    # Maximum number of addresses in one answer; the nearest ones are returned. Does not apply to pods of
    # headless services. 1 to 255. Default: 8, with which any answer fits into 512 octets.
    maxAnswers: 8
    # Maximum number of pods of headless services, and of SRV records, in one answer. If there are more, each
    # answer contains a new random selection. BIND resolvers return SERVFAIL for more than 100 records.
    # 10 to 4000. Default: 100.
    maxPods: 100
    # Selection of a service's addresses for clients outside of the clusters. Default: nearest.
    #   ordered: all addresses, the best ones first.
    #   nearest: the addresses of the nearest clusters, and `spare` addresses of the next ones. Use this mode
    #     if clients do not keep the order of the addresses. They then still use the nearest clusters.
    #   single: one address.
    # SRV answers contain the whole active group in every mode, and answers for headless services contain all pods of
    # each selected cluster, up to maxPods.
    externalMode: nearest
    # Groups of clusters, of which answers have only one: the first of those that work best. A group is a name, a list
    # of names (the nearest first), or a mapping from names to shares of 0 to 1000, as in [berlin, {oregon: 90, tokyo: 10}].
    # A cluster that is not listed is never returned. At most 1024 groups. Default: all clusters without `addresses`
    # are one group.
    order: null
    # Other orders for some clients: up to 32 entries, of which the first with any match applies. Other clients get `order`.
    # Default: none. The keys of an entry are:
    #   order: required. The order for these clients.
    #   continents: codes from location.databases, as in [EU].
    #   countries: codes from location.databases, as in [CH, GB].
    #   regions: regions of clusters, whose pods match, or of clients in `location`.
    #   cidrs: addresses of clients outside of the clusters, or of their resolvers.
    # A configuration can have 32 different combinations of these lists.
    clients: null
    # Time for which a cluster must work after a failure before it gets the traffic of a name back. Seconds, 0 to 86400, or a
    # duration such as 10m. Default: 0.
    returnAfter: 0
    # Selection for clients inside a cluster. The nearest cluster is their own, then one in the same
    # availability zone, then one in the same region. Same values as for externalMode. Default: ordered.
    internalMode: ordered
    # Number of addresses of the next clusters in the mode nearest. Not possible if neither mode is nearest. 0
    # to 255. Default: 0.
    spare: 0
    # Address families (A, AAAA) that are answered. Default: common; with the schema mcs: any.
    #   common: IPv4, and IPv6 unless an available cluster has only IPv4. Most clients prefer IPv6, and would
    #     never use this cluster. An available cluster with only IPv6 overrides this exception.
    #   any: all families that a cluster has. Like common, it omits IPv6 while that fails and IPv4 works.
    families: common
    # Answer for load balancers that have a host name and no address (AWS). Default: addresses.
    #   addresses: the addresses that the host name resolves to. They are looked up in the background and
    #     returned together with those of other clusters.
    #   cname: a CNAME record with the host name. A CNAME excludes other records of the same name. Each answer
    #     therefore contains only the first selected cluster: its host name, or its addresses if it has no
    #     host name. SRV targets are the host names. Clients inside a cluster still get its own clusterIP.
    #     Only possible with the schemas federation and hosts.
    loadBalancerNames: addresses
    # Domain of the routes' host names, if other name servers have it (docs/hosts.md). With example.com, the host name
    # shop.example.com is served as shop.<zone>, and needs a CNAME record to that name. In claims and services, the
    # domain then takes the place of the zone. Only with the schema hosts. Default: none.
    domain: null
    # Rules for the host names that namespaces may claim: 1 to 1024. Only possible with the schema hosts. Only the
    # rules with the longest matching suffix decide about a name. Default: null, which means one rule with the
    # suffix $namespace.<zone>. The keys of a rule are:
    #   suffix: required. A name in the zone; the rule applies to this name and all names below it. With
    #     $namespace as the first label, each namespace gets the names at and below its own label.
    #   namespaces: a list of namespaces, or `all`. Required unless the suffix starts with $namespace.
    #   clusters: a list of cluster names. Default: all clusters.
    # Example:
    #   - {suffix: shop.example.com, namespaces: [shop], clusters: [cluster-1, cluster-2]}
    #   - {suffix: apps.example.com, namespaces: all}
    #   - {suffix: $namespace.example.com}
    claims: null
    # Classes of the Ingresses whose host names the zone publishes, as in [nginx, alb], or all. An Ingress without a
    # class matches only all. Only with the schema hosts. Default: all.
    ingressClasses: null
    # Classes of the Gateways whose routes the zone publishes, as in [traefik], or all. Only with the schema hosts.
    # Default: all.
    gatewayClasses: null
    # Probe for each host name whose route, Ingress and Gateway have no annotation signpost.dev/probe, in the syntax of
    # that annotation. Recommended: https status=200-401. It needs the section health. Only with the schema hosts.
    # Default: one TCP probe for each address of a gateway.
    probe: null
    # true: listeners with TLS and the appProtocol of Services result in HTTPS and SVCB records (RFC 9460). Not
    # possible with the schema static. Default: true.
    httpsRecords: true
    # true: if the HorizontalPodAutoscaler of a Service shows an overload, clients move to clusters whose autoscalers
    # show room. If this is false in all zones, autoscalers are not read. Default: true.
    autoscalers: true
    # Domain in which ACME clients write their DNS challenges, for example acme.example.net. For each NAME in the
    # zone, _acme-challenge.NAME is then a CNAME record for NAME.acme.example.net. Default: none.
    acmeChallenges: null
    # Signing with DNSSEC (docs/zones.md). Default: null, which means that the zone is not signed. It has one key:
    #   keys: required. Directory with the file ZONE.json, which `signpost keys generate` creates. The file is read
    #     again when it changes. All instances need the same file.
    dnssec: null
    # Services or host names with settings of their own: up to 10000. Missing keys have the zone's values. Not
    # possible with the schema static. Default: none.
    services:
      - # Name of the Service. Required, except with the schema hosts.
        name: my-service
        # Namespace of the Service. Required, except with the schema hosts.
        namespace: my-namespace
        # Host name or wildcard in the zone. With the schema hosts, it is required and replaces name and namespace.
        host: null
        # TTL of the service's records. Seconds, 5 to 86400. Default: null, which means the zone's, or a lower one
        # that a cluster requests with the annotation signpost.dev/ttl.
        ttl: null
        # The following keys have the same meaning and range as in the zone.
        maxAnswers: 8
        externalMode: nearest
        internalMode: ordered
        order: null
        clients: null
        returnAfter: 0
        spare: 0
        loadBalancerNames: addresses
        # Addresses of one load balancer in front of all clusters. They replace the external addresses of each
        # cluster. Up to 100. Default: none.
        addresses: []

  # Example of a zone without a file.
  - name: fed.my-domain.com

# Instances of Signpost: up to 13. Zones without a file get their SOA record, their NS records and the addresses
# of the name servers from this list. Default: none, which means the name server `localhost`. That suffices for a
# trial and for a cluster's DNS that forwards the zone, but not for a delegation.
nameServers:
  - # Required. Host name of the instance. The first one also appears in the SOA record.
    name: ns1.fed.my-domain.com
    # Public IPv4 and IPv6 addresses of the instance: up to 8. Required if the name is in a zone without a file.
    addresses: [192.0.2.1]

# Entry of `clusters` in or beside which this instance runs. The instance measures round-trip times from there, and
# writes votes, ACME challenges and the history there, which needs the role signpost-voter in config/rbac/rbac.yaml.
# Default: null, which means the cluster with `inCluster: true` or with the key of `peering`.
# An instance without a voting cluster only counts votes.
cluster: cluster-2

# Identity of this instance among the clusters with `peer`. Default: null.
#   key: Required. File from `signpost keys peer`. The cluster that lists its public key is this instance's own.
#   address: IP address and port on which peers are served. Default: 0.0.0.0:8057.
#   kubeconfig: API server of the own cluster, as in `clusters`. Default: the service account of the pod.
peering: null

# Namespace of Signpost's own objects, the same in all clusters: votes, directives, ACME challenges, and the
# DNSEndpoints and the Lease of `signpost publish`. Default: signpost.
namespace: signpost

# Clusters of the federation: up to 1024 together with registered ones. At least one is required, unless all
# zones have the schema static or `clusterSecrets` is set.
clusters:
  - # Required. Name of the cluster: one DNS label. It appears in names of the form
    # <cluster>.<service>.<namespace>.<zone>.
    name: cluster-1
    # Source of the cluster's objects. Exactly one of manifests, addresses, peer, kubeconfig and inCluster is required.
    #
    # manifests: directory with YAML files as `kubectl get -o yaml` prints them. Changes are detected. Up to
    # 10000 files of up to 64 MiB each are read.
    manifests: demo/cluster-1
    # IP addresses or host names outside of Kubernetes, such as a virtual machine, a CDN or a maintenance page: up to 16. The
    # cluster serves the names whose `order` lists it.
    addresses: null
    # API server of the cluster: the path of a kubeconfig, or a file and a context as for cluster-2.
    kubeconfig: null
    # true: API server of the cluster in which this process runs, with the service account of its pod.
    # Default: false.
    inCluster: false
    # Instances of Signpost in the cluster, which serve a reduced copy of it (docs/peers.md). Its API server can then stay
    # private. Beside kubeconfig or inCluster, the API server is read, and the keys are still accepted. Default: null.
    #   address: IP address or host name with a port. Without it, the cluster only reads its peers.
    #   keys: Required. Up to 8 public keys from `signpost keys peer`. An empty list locks the cluster out, but keeps its data.
    peer: null
    # Region of the cluster, with the same value as the node label topology.kubernetes.io/region. Clients are
    # sent to their own cluster first, then to one in the same availability zone, then in the same region.
    # Default: null. If both region and availabilityZones are missing, they are read from the node labels
    # every 10 minutes. Manifests contain no nodes.
    region: null
    # Availability zones of the cluster, with the same values as the node label topology.kubernetes.io/zone.
    # Up to 64. Default: none.
    availabilityZones: []
    # Network of the cluster. Clusters with the same network can reach each other's pods directly. Default:
    # null.
    network: null
    # Addresses of clients inside this cluster, for listeners with the view bySource. Up to 256 CIDRs without
    # overlaps, also between clusters. Default: none.
    clientCidrs: []
    # Special-purpose ranges (RFC 6890), such as 10.20.0.0/16, that contain addresses of this cluster's load
    # balancers. Such addresses are published only if they are declared here or in insideIngressCidrs.
    # Globally routable addresses need no declaration. Up to 256 CIDRs. Default: none.
    ingressCidrs: []
    # Special-purpose ranges whose addresses are published only to clients inside any cluster. If an address
    # is in several ranges, the longest prefix decides. Up to 256 CIDRs. Default: none.
    insideIngressCidrs: []
    # Globally routable ranges that contain addresses of this cluster's load balancers. Other globally
    # routable addresses are not published. Up to 256 CIDRs, or `all`. Default: null, which means that all
    # are published.
    allowedPublicCidrs: null
    # Services that are federated. Default: loadBalancer.
    #   loadBalancer: Services of type LoadBalancer.
    #   annotated: Services with the annotation signpost.dev/export: "true".
    #   serviceExport: Services with a ServiceExport of the same name (Multi-Cluster Services API).
    #   all: all Services.
    #   none: no Services. The cluster only votes, or is a hub for `publish` or `clusterSecrets`.
    # Zones with the schema mcs always contain the Services with a ServiceExport.
    export: loadBalancer
    # Namespaces that this cluster may export: 1 to 1024, or `all`. Default: null, which means all.
    namespaces: null
    # Weight relative to equally near clusters: how often this cluster's addresses come first. 0 to 65535.
    # Default: 100. 0 drains the cluster: its addresses are omitted unless all clusters are drained. The
    # annotation signpost.dev/weight reduces the weight for one service.
    weight: 100
    # true: this cluster has a vote if the health quorum is majority. Only possible with an API server. All
    # instances need the same value. Default: null, which means true for clusters with an API server.
    # A hub without an instance needs false, or it raises the majority without ever voting.
    voter: null

  # Example of a cluster that is read from its API server.
  - name: cluster-2
    kubeconfig:
      # Path of the kubeconfig. Default: null, which means the one that kubectl uses; `context` is then required.
      file: example.kubeconfig
      # Name of a context in the file. Default: null, which means the file's current-context.
      context: null

# Listening addresses for queries: 1 to 512 in total. Default: 127.0.0.1:8053.
listeners:
  - # Required. IP addresses with a port from 1 to 65535. Addresses with brackets need quotes.
    addresses: ["127.0.0.1:8053", "[::1]:8053"]
    # View from which queries are answered. Up to 255 different views are possible in total. Default:
    # external.
    #   external: public addresses.
    #   {internal: CLUSTER}: addresses for clients inside that cluster, including its clusterIPs.
    #   bySource: depends on the client's address. It is the internal view of the cluster whose clientCidrs
    #     contain the address, else external.
    #   byCertificate: the internal view of the cluster whose name is a DNS name in the client's certificate. It needs
    #     tls.clientCa, and uses one view for each entry of `clusters`. Other clients are disconnected.
    view: external
    # Transport of the queries (docs/transports.md). Default: plain.
    #   plain: UDP and TCP without encryption.
    #   tls: DNS over TLS, usually on port 853.
    #   https: DNS over HTTPS with HTTP/2, at the path /dns-query.
    #   quic: DNS over QUIC, usually on port 853. It can have the same address as a listener with tls or https.
    transport: plain
    # Files in PEM format, which all transports except plain need. Changed files are used after at most 2 s, without a
    # reload. Default: null.
    #   certificate: the certificate of the server, followed by those of intermediate authorities. Required.
    #   key: its private key, without a password. Required.
    #   clientCa: the authorities of which one must have signed the certificate of each client. Default: null, which
    #     means that clients need no certificate.
    tls: null
    # Use of the client subnet option (RFC 7871) in queries for the external view. If true, the client's
    # location is that of the subnet, else that of the query's source address. Default: true; with an internal
    # view: false.
    clientSubnet: true
    # Proxies and load balancers that pass on the address of their client with the PROXY protocol, version 2
    # (docs/transports.md). All queries from these addresses must have a PROXY header, over UDP in each datagram.
    # Queries from other addresses must not. List only the proxies: they can choose the client's address, and
    # with it the view and the location. Not possible with quic. Up to 256 CIDRs. Default: none.
    proxyProtocol: []
    # true: a firewall admits only clients inside the clusters, and for bySource no forged source addresses. This
    # suppresses the warning about an internal view or bySource on an address that may be reachable from outside:
    # a globally routable one, or 0.0.0.0 and [::] if the process does not run in a pod (`inCluster: true`).
    # Listeners with tls.clientCa cause no warning. Default: false.
    protected: false
    # Network interface whose UDP queries are taken directly from its driver (docs/xdp.md), which needs about a third
    # of the CPU time. The addresses must not be 0.0.0.0 or [::], and an interface can have up to 8. If XDP cannot be
    # used, the sockets answer. Only for the transport plain. Default: null, which means only sockets.
    #   NAME: the interface, for example eth0.
    #   {interface: NAME, copy: false}: the same with an option.
    #     copy: true copies the frames even if the driver supports zero copy. All listeners of an interface must agree.
    xdp: null

# Admin interface, which serves /metrics, /livez, /readyz and the status page over HTTP. `admin: off` switches
# it off.
admin:
  # IP address and port, 1 to 65535. A change needs a restart. Default: 127.0.0.1:8055.
  address: 127.0.0.1:8055
  # Names in the URLs of clients, such as signpost.example.com: up to 64, without a port. IP addresses and localhost
  # are always accepted. Requests with other names are refused, because a web site could otherwise let the browser
  # of a visitor read the status page (DNS rebinding). Default: none.
  hosts: []

# Federation control plane, whose clusters and objects the status page and `signpost status` show.
federate:
  # Admin address of `signpost federate`: an IP address and a port. Default: null, which means that they are not
  # shown.
  address: null

# Resolvers for the host names of load balancers that have no address (AWS): up to 8, each an IP address with
# a port. Default: none, which means those in /etc/resolv.conf. All are asked at the same time, and the first
# answer without an error is used. Names are resolved again when their TTL ends, after at least 5 s and at
# most 1 h. If the lookup of A or AAAA records fails, the last addresses of this family remain in use.
resolvers: []

# Clients that may query TXT _explain.<service>.<namespace>.<zone>, which explains the service's answers. Up
# to 256 CIDRs, which are compared with the client's address. For other clients, the name does not exist.
# Default: none.
explainTo: []

# Log of a random sample of the queries with their answers (log target signpost::query). Default: null, which
# means off. Logging never delays answers. Queries above the limit are not logged, but counted in
# signpost_query_log_queries_total.
queryLog:
  # Sampling rate: one in this many queries is logged. 1 to 1000000000; 1 means all. Default: 1000.
  oneIn: 1000
  # Maximum number of logged queries per second. 1 to 10000. Default: 100.
  perSecond: 100

# DNS cookies (RFC 7873, RFC 9018), with which clients prove that they are at their source address. Cookies are
# always on.
cookies:
  # File with the secrets for server cookies, each on its own line with 32 hexadecimal digits, as for NSD and
  # unbound. The first one is for new cookies; cookies of both are accepted. 1 or 2 secrets. All servers with
  # the same address need the same file (docs/reference/wire.md#dns-cookies). Default: null, which means a
  # random secret that changes with each start.
  secretFile: null

# Limit for the UDP responses to each client network (IPv4 /24, IPv6 /56) in the external view. It stops
# attackers who send queries with the address of a victim. Clients with a valid cookie, inside clusters
# (see clusters: clientCidrs) or with an address that is not globally routable have no limit
# (docs/reference/wire.md#response-rate-limit).
rateLimit:
  # Default: on.
  #   on: responses above the limit are dropped or shortened.
  #   logOnly: responses above the limit are sent and counted in signpost_responses_limited_total.
  #   off: nothing is counted.
  mode: on
  # Maximum number of responses per second to one network for one name, for names that do not exist in one
  # zone, and for errors. 1 to 100000. Default: 200.
  responsesPerSecond: 200
  # Further clients without a limit, for example a load balancer that hides the addresses of its clients. Up
  # to 256 CIDRs. Default: none.
  exemptCidrs: []

# Identity of this server, for queries of class CHAOS. 1 to 255 octets without control characters. Default:
# null, which means that such queries are refused.
identity:
  # Answer for version.bind and version.server.
  version: null
  # Answer for hostname.bind and id.server, and for NSID (RFC 5001).
  server: null

# Limits for resources and time-outs.
limits:
  # UDP worker threads for each listening address. 1 to 256. Default: auto, which means one per available
  # core.
  udpWorkers: auto
  # Receive buffer of each UDP socket. Bytes, 65536 to 268435456. Default: 4194304 (4 MiB).
  udpReceiveBuffer: 4194304
  # Maximum number of open connections over TCP, TLS, HTTPS and QUIC together. 1 to 65536. Default: 1024. At the limit,
  # the connection that has been idle longest is closed for a new one. As many connections can wait for their PROXY
  # header or client certificate in addition. A change needs a restart.
  tcpConnections: 1024
  # Maximum number of open connections per external client, which is a /24 (IPv4) or /56 (IPv6) network.
  # Each address inside a cluster may use half of tcpConnections if that is more. 1 to tcpConnections. Default:
  # null, which permits half of tcpConnections while less than 70 % of them are in use, and otherwise 32.
  # A change needs a restart.
  tcpConnectionsPerClient: null
  # Idle time after which a connection is closed. 1s to 1h. Default: 10s. On listeners with an internal view,
  # whose clients are resolvers that reuse connections, it is always 30s.
  tcpIdle: 10s
  # Longest wait for all clusters to be synced after the start. No queries are answered during this wait. For
  # the next 60 s, names that only an unsynced cluster may have are SERVFAIL, and then NXDOMAIN. 0s to 10m.
  # Default: 30s.
  syncWait: 30s
  # Lame-duck period: time between SIGTERM and the last answer. /readyz returns 503 meanwhile, so that clients
  # switch to other instances. Skipped if systemd holds the sockets of all listeners. 0s to 5m. Default: 0s.
  lameDuck: 0s
  # Objects of one kind in one cluster. 1 to 10000000. Default: 200000. Further objects are ignored.
  objectsPerCluster: 200000
  # Endpoints of one service in one cluster. 1 to 1000000. Default: 20000. Further endpoints are ignored.
  endpointsPerService: 20000
  # Estimated memory for the objects of one cluster that is read from a peer. 1Mi to 64Gi. Default: 128Mi, which holds
  # about 35000 Services or 30000 routes. Further objects are ignored. With lists and probes, a peer can use twice as much.
  memoryPerPeer: 128Mi
  # New DNSSEC signatures per second; cached ones do not count. 10 to 10000000. Default: null, which means 4000 times
  # udpWorkers. Names that exist have priority. Above the limit, UDP clients are told to use TCP.
  signaturesPerSecond: null

# Probes of the external addresses of Services. By default, a probe connects to the first TCP port; the
# annotation signpost.dev/probe selects another probe. An address that is down is omitted from answers while
# the service has others. Without this section there are no probes, and only the readiness of the pods counts.
health:
  # Instances that decide whether an address is down. Default: local.
  #   local: each instance decides for itself.
  #   majority: more than half of the voters, and at least two. Voters are clusters (see clusters: voter).
  #     Each instance writes its results to its own cluster, and reads those of all other instances from
  #     theirs.
  quorum: majority
  # Time between two probes of an address, which varies randomly by up to a tenth. 1s to 300s. Default: null,
  # which means 1s for up to 250 probed addresses, and longer for more, up to 5s.
  interval: null
  # Time after which a probe without an answer has failed. 1s to the interval. Default: null, which means that
  # a probe may take 2s, and that the probes after a silent one wait only briefly for a connection.
  timeout: null
  # Consecutive failed probes after which an address is down. 1 to 100. Default: 3. An address is also down if
  # twice as many of the last probes failed, out of six times as many: 6 of the last 18 by default.
  fall: 3
  # Consecutive successful probes after which an address that was down is up again. 1 to 100. Default: 2.
  rise: 2

# Locations of regions and clients. Clients outside of the clusters get the nearest clusters first: those in
# their availability zone, then in their region, then in other regions by distance. Distances also order the
# clusters for clients inside. Default: none.
location:
  # Coordinates of regions: up to 4096. They take precedence over the built-in ones, which cover the regions
  # of the large clouds.
  regions:
    # Required. Name of the region.
    - name: new-york
      # Required. Degrees, -90 to 90; north is positive.
      latitude: 40.71
      # Required. Degrees, -180 to 180; east is positive.
      longitude: -74.01
  # Distances between two regions: up to 10000. They take precedence over distances that are computed from
  # coordinates.
  distances:
    # Required. Names of the two regions.
    - between: [new-york, us-east-1]
      # Required. Kilometres, 0 to 100000.
      kilometers: 350
  # Locations of client networks: up to 1024 entries. Each has either `region` and `cidrs`, or only `file`. If
  # several CIDRs contain an address, the longest prefix decides. Clients in none of them, but in a cluster's
  # clientCidrs, have the cluster's location. An explicit empty list suppresses the warning that the locations
  # of clients are unknown.
  places:
    # Region of the clients: one of `regions`, of `distances`, of a cluster, or a built-in one.
    - region: new-york
      # Availability zone of the clients. Default: null.
      availabilityZone: null
      # Addresses of the clients: up to 4096 CIDRs.
      cidrs: [192.0.2.0/24, "2001:db8::/32"]
    # File with lines of CIDR, region and optional availability zone. It is read again when it changes.
    - file: example.places
  # MaxMind DB files (*.mmdb) for all other clients: up to 16. The first one that contains an address decides.
  # They are read again when they change. The layouts of MaxMind, DB-IP, IPinfo and ip-location-db are known.
  databases:
    - # Required. Path of the file. An address gets the first location that applies: region by autonomous
      # system, region by country, coordinates in the database, region by continent.
      file: example.mmdb
      # URL from which the server downloads the file when it is missing or a week old, also with gzip. {month} stands
      # for the current month, as in 2026-01. After a failure, the last file stays in use. Default: null.
      url: null
      # Region by autonomous system number. Default: none.
      autonomousSystems:
        "64500": eu-west-1
      # Region by country (ISO 3166-1 code with two capital letters). Default: none.
      countries:
        CA: us-east-1
      # Region by continent: AF, AN, AS, EU, NA, OC or SA. Default: none.
      continents:
        EU: eu-west-1
  # Order of the clusters by measured round-trip times (docs/locations.md).
  latency:
    # File with lines of CIDR, cluster and milliseconds. Its networks take precedence over all locations. It is read
    # again when it changes. Default: null.
    file: null
    # true: if probes are on, clients inside a cluster get the other clusters in the order of the probes' round-trip
    # times. Default: true.
    betweenClusters: true
    # true: a query without client subnet and location gets this instance's own cluster first, and then the nearest
    # others. Resolvers prefer their fastest name server, so each cluster needs one. Default: false.
    resolvers: false

# Data on disk that Signpost uses after a restart.
state:
  # Directory for snapshots of the clusters' data (CLUSTER.snapshot, written at most every 10 s). An instance
  # that starts while an API server is unavailable answers from its snapshot. The directory is created if it
  # does not exist, with access for its owner only. Default: null, which means that there are no snapshots.
  directory: null
  # Admin address (HOST:PORT) of instances with the same configuration. An instance that starts without snapshots copies
  # theirs, for at most 5 s. Default: null or `none`, which means no copy. The Helm chart names its Service signpost.
  copyFrom: null

# true: directives are read from the API servers, to which `signpost drain` and `force-up` write them. Directives in
# manifests are always read. Default: null, which means true if the health quorum is majority.
directives: null

# Clusters that are registered at run time by Secrets with the label signpost.dev/cluster, which may have any
# value. The Secret's name is the name of the cluster, and its key `kubeconfig` contains the server and
# credentials. The location comes from the Secret's annotation signpost.dev/region, else from the node labels.
# Registered clusters have no vote, clientCidrs or network. Without this section, clusters cannot be
# registered.
clusterSecrets:
  # Required. Namespace of the Secrets. config/rbac/registration creates one, with the permission to read its
  # Secrets.
  namespace: signpost-clusters
  # Required. Entry of `clusters` whose API server holds the Secrets, and whose credentials may read them.
  cluster: cluster-2
  # true: API servers of registered clusters may have loopback, link-local, multicast or unspecified
  # addresses. Default: false.
  localServers: false
  # The following keys apply to all registered clusters. They have the same meaning as in `clusters`.
  #
  # Required. Namespaces that registered clusters may export: 1 to 1024, or `all`.
  namespaces: [my-namespace]
  # Required. Globally routable ranges that contain addresses of their load balancers: up to 256 CIDRs, or `all`.
  allowedPublicCidrs: [104.196.0.0/14]
  # These keys have the same range and default as in `clusters`, but `export: none` is not possible.
  ingressCidrs: []
  insideIngressCidrs: []
  export: loadBalancer
  weight: 100

# Dynamic updates (RFC 2136) with which ACME clients store their DNS challenges (docs/hosts.md). Only signed
# changes of TXT records at _acme-challenge.NAME are accepted. All instances need the same keys. Each stores its
# updates in `cluster`, or in memory if all clusters are read from manifests. Default: null, which
# means that no updates are accepted.
acme:
  # Required. Address for the updates, over UDP and TCP. Use a private network, because it has no limits for connections
  # and responses. A change needs a restart.
  listen: 127.0.0.1:8054
  # Required. TSIG keys: 1 to 64. Give each client its own, because a key can delete all values that it has stored.
  keys:
    - # Required. Name of the key: letters, digits, hyphens and dots.
      name: cert-manager
      # Required. File with a secret of at least 16 octets in base64, or with the output of tsig-keygen. Clients may
      # use it with hmac-sha256, hmac-sha384 or hmac-sha512.
      secretFile: example.tsig
      # Required. Names in the zones: 1 to 256. The key can obtain certificates for them and all names below them.
      suffixes: [shop.fed.my-domain.com]

# Destination of `signpost publish`, which writes the names of all zones as DNSEndpoint objects for ExternalDNS
# (docs/providers.md). `signpost serve` ignores this section. With it, `signpost diagnose` checks the provider's name
# servers instead of the listeners and the delegation. A change of the API server or the namespace needs a restart.
publish:
  # Required. Entry of `clusters` whose API server holds the objects. Its credentials need the permissions of
  # config/rbac/publish. They need no others if the entry has `export: none` and `voter: false`.
  cluster: cluster-2
  # Rule by which the provider chooses among the clusters. Default: plain.
  #   plain: all addresses in one record set. Every provider accepts it.
  #   route53-weighted: one set per cluster, with its weight after load.
  #   route53-latency: one set per AWS region. Other clusters belong to the nearest AWS region.
  # With a provider other than Route 53, the last two delete names or block all updates.
  routing: plain

# Settings of the Helm chart, which takes this whole file as its values. config/helm/signpost/values.yaml explains
# them. The server ignores this section. Default: null.
chart: null
