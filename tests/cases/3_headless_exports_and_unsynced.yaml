# docs/reference/answers.md, "Names", "Views" and "TTL".
# docs/reference/wire.md, "Size" and "Before all clusters are known".
federations:
  - federation: headless services
    zone: "ttl: 60"
    clusters:
      - name: c1
        config: "region: us, network: flat, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: db, namespace: n}, spec: {clusterIP: None, clusterIPs: [None], selector: {a: b}, ports: [{name: sql, port: 5432}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: db-1, namespace: n, labels: {kubernetes.io/service-name: db}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.1], hostname: db-0, conditions: {ready: true}}, {addresses: [10.101.0.2], conditions: {ready: true}}, {addresses: [10.101.0.3], hostname: db-2, conditions: {ready: false, serving: true}}], ports: [{name: sql, port: 15432, protocol: TCP}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: lone, namespace: n}, spec: {clusterIP: None, selector: {a: b}, ports: [{name: sql, port: 5432}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: lone-1, namespace: n, labels: {kubernetes.io/service-name: lone}}, addressType: IPv6, endpoints: [{addresses: ['fd00:1::5']}], ports: [{name: sql, port: 5432, protocol: TCP}]}
      - name: c2
        config: "region: us, network: flat"
      - name: c3
        config: "region: us"
    cases:
      - {case: all ready pods, query: db.n A, view: c1, answer: "db.n 60 A 10.101.0.1\ndb.n 60 A 10.101.0.2"}
      - {case: a pod has the name of its hostname, query: db-0.c1.db.n A, view: c1, answer: db-0.c1.db.n 60 A 10.101.0.1}
      - {case: a pod without a hostname has the name of its address, query: 10-101-0-2.c1.db.n A, view: c1, answer: 10-101-0-2.c1.db.n 60 A 10.101.0.2}
      - {case: a pod with a hostname has no name of its address, query: 10-101-0-1.c1.db.n A, view: c1, rcode: NXDOMAIN, authority: &nx "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 60"}
      - {case: an unready pod does not exist, query: db-2.c1.db.n A, view: c1, rcode: NXDOMAIN, authority: *nx}
      - {case: a pod without IPv6 is NODATA for AAAA, query: db-0.c1.db.n AAAA, view: c1, authority: "@ 60 SOA ns1 hostmaster 1 7200 900 1209600 60"}
      - case: SRV contains one record per ready pod, with the port of the EndpointSlice
        query: _sql._tcp.db.n SRV
        view: c1
        answer: |
          _sql._tcp.db.n 60 SRV 0 256 15432 db-0.c1.db.n
          _sql._tcp.db.n 60 SRV 0 256 15432 10-101-0-2.c1.db.n
        additional: |
          db-0.c1.db.n 60 A 10.101.0.1
          10-101-0-2.c1.db.n 60 A 10.101.0.2
      - {case: clusters in the same network get the pods, query: db.n A, view: c2, answer: "db.n 60 A 10.101.0.1\ndb.n 60 A 10.101.0.2"}
      - {case: clusters in another network do not get the pods, query: db.n A, view: c3, rcode: NXDOMAIN, authority: *nx}
      - {case: external clients do not get the pods, query: db.n A, rcode: NXDOMAIN, authority: *nx}
      - {case: an IPv6 pod has the name of its address, query: fd00-1--5.c1.lone.n AAAA, view: c1, answer: "fd00-1--5.c1.lone.n 60 AAAA fd00:1::5"}
  - federation: export settings and namespaces
    clusters:
      - name: all
        config: "export: all, namespaces: [open]"
        manifests: &exports |
          {apiVersion: v1, kind: Service, metadata: {name: plain, namespace: open}, spec: {clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: lb, namespace: open}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: marked, namespace: open, annotations: {signpost.dev/export: "true"}}, spec: {clusterIP: 10.1.0.3, type: NodePort, ports: [{name: http, port: 80, nodePort: 30080}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: lb, namespace: closed}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.4}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: unmarked, namespace: open, annotations: {signpost.dev/export: "false"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.5, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.5}]}}}
      - name: lb
        config: "export: loadBalancer, namespaces: [open]"
        manifests: *exports
      - name: marked
        config: "export: annotated, namespaces: [open]"
        manifests: *exports
    cases:
      - {case: export all includes a ClusterIP service, query: plain.open A, view: all, answer: plain.open 30 A 10.1.0.1}
      - {case: export loadBalancer excludes a ClusterIP service, query: plain.open A, view: lb, rcode: NXDOMAIN, authority: &nx30 "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: export annotated excludes a service without the annotation, query: plain.open A, view: marked, rcode: NXDOMAIN, authority: *nx30}
      - {case: export annotated includes a service with the annotation, query: marked.open A, view: marked, answer: marked.open 30 A 10.1.0.3}
      - {case: a NodePort service exists only inside its cluster, query: marked.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: export annotated excludes a load balancer without the annotation, query: marked.lb.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: export annotated excludes a service with the annotation "false", query: marked.unmarked.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: export loadBalancer ignores the annotation, query: lb.unmarked.open A, answer: lb.unmarked.open 30 A 8.8.1.5}
      - {case: a service in an excluded namespace does not exist, query: lb.closed A, rcode: NXDOMAIN, authority: *nx30}
      - {case: an excluded namespace does not exist, query: closed A, view: all, rcode: NXDOMAIN, authority: *nx30}
  - federation: a cluster that is not synced
    records: |
      *.wild TXT "any"
      static TXT "here"
      *.covered TXT "any"
    clusters:
      - name: c1
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: open}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
      - {name: c2, config: "namespaces: [open, quiet, covered]", unsynced: true}
    cases:
      - {case: a service of a synced cluster is returned, query: s.open A, answer: s.open 30 A 8.8.1.1}
      - {case: a service that only the unsynced cluster may have is SERVFAIL, query: t.open A, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: a name below such a service is SERVFAIL, query: _http._tcp.t.open SRV, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: a static wildcard covers services that the unsynced cluster may have, query: x.covered TXT, answer: 'x.covered 5 TXT "any"'}
      - {case: a covered name without the type is NODATA with the negative TTL, query: x.covered A, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: the name of the unsynced cluster's backend is SERVFAIL, query: c2.s.open A, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: a namespace that the unsynced cluster may export is NODATA, query: quiet A, authority: "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: a service that the unsynced cluster may not export does not exist, query: t.third A, rcode: NXDOMAIN, authority: *nx30}
      - {case: a namespace that the unsynced cluster may not export does not exist, query: third A, rcode: NXDOMAIN, authority: *nx30}
      - {case: static data is returned, query: static TXT, answer: 'static 3600 TXT "here"'}
      - {case: a static wildcard outside these namespaces applies, query: x.wild TXT, answer: 'x.wild 3600 TXT "any"'}
      - {case: the zone apex is NODATA, query: '@ TXT', authority: "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
  - federation: names that an unsynced cluster cannot have
    clusters:
      - name: c1
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: open}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
      - {name: c2, unsynced: true}
      - {name: c3, config: "namespaces: [closed]", unsynced: true}
    cases:
      - {case: a service that no synced cluster has is SERVFAIL, query: t.open A, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: a port of such a service is SERVFAIL, query: _http._tcp.t.open SRV, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: a protocol of such a service is SERVFAIL, query: _tcp.t.open SRV, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: a pod in the unsynced cluster is SERVFAIL, query: db-0.c2.t.open A, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: the backend in the unsynced cluster is SERVFAIL, query: c2.s.open A, rcode: SERVFAIL, error: 14, notAuthoritative: true}
      - {case: the backend in a synced cluster does not exist, query: c1.t.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: a pod in a synced cluster does not exist, query: db-0.c1.t.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: the backend in a cluster that may not export the namespace does not exist, query: c3.t.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: the backend in an unknown cluster does not exist, query: www.t.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: a port without an underscore does not exist, query: http._tcp.t.open SRV, rcode: NXDOMAIN, authority: *nx30}
      - {case: a name with too many labels does not exist, query: a._http._tcp.t.open A, rcode: NXDOMAIN, authority: *nx30}
      - {case: another port of a known service does not exist, query: _grpclb._tcp.s.open SRV, rcode: NXDOMAIN, authority: *nx30}
      - {case: a name of gRPC below a known service does not exist, query: _grpc_config.s.open TXT, rcode: NXDOMAIN, authority: *nx30}
      - {case: a service name that is no DNS label does not exist, query: _dmarc.open TXT, rcode: NXDOMAIN, authority: *nx30}
  - federation: negative TTL
    zone: "ttl: 300, negativeTtl: 20"
    clusters:
      - name: c1
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: p, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}}
    cases:
      - {case: NODATA has the TTL of the zone, query: s.n AAAA, authority: "@ 300 SOA ns1 hostmaster 1 7200 900 1209600 300"}
      - {case: NXDOMAIN has the negative TTL, query: x.n A, rcode: NXDOMAIN, authority: "@ 20 SOA ns1 hostmaster 1 7200 900 1209600 300"}
      - {case: a service without an address yet has the negative TTL, query: p.n A, authority: "@ 20 SOA ns1 hostmaster 1 7200 900 1209600 300"}
      - {case: records of services have the TTL of the zone, query: s.n A, answer: s.n 300 A 8.8.1.1}
  - federation: a negative TTL above the TTL of the zone
    zone: "ttl: 10, negativeTtl: 40"
    clusters: [{name: c1}]
    cases:
      - {case: the SOA minimum is the larger of ttl and negativeTtl, query: x.n A, rcode: NXDOMAIN, authority: "@ 40 SOA ns1 hostmaster 1 7200 900 1209600 40"}
  - federation: a headless service that exceeds the UDP limit
    clusters:
      - name: c1
        config: "export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: many, namespace: n}, spec: {clusterIP: None, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: many-1, namespace: n, labels: {kubernetes.io/service-name: many}}, addressType: IPv4, endpoints: [{addresses: [10.101.1.1]}, {addresses: [10.101.1.2]}, {addresses: [10.101.1.3]}, {addresses: [10.101.1.4]}, {addresses: [10.101.1.5]}, {addresses: [10.101.1.6]}, {addresses: [10.101.1.7]}, {addresses: [10.101.1.8]}, {addresses: [10.101.1.9]}, {addresses: [10.101.1.10]}, {addresses: [10.101.1.11]}, {addresses: [10.101.1.12]}, {addresses: [10.101.1.13]}, {addresses: [10.101.1.14]}, {addresses: [10.101.1.15]}, {addresses: [10.101.1.16]}, {addresses: [10.101.1.17]}, {addresses: [10.101.1.18]}, {addresses: [10.101.1.19]}, {addresses: [10.101.1.20]}, {addresses: [10.101.1.21]}, {addresses: [10.101.1.22]}, {addresses: [10.101.1.23]}, {addresses: [10.101.1.24]}, {addresses: [10.101.1.25]}, {addresses: [10.101.1.26]}, {addresses: [10.101.1.27]}, {addresses: [10.101.1.28]}, {addresses: [10.101.1.29]}, {addresses: [10.101.1.30]}, {addresses: [10.101.1.31]}, {addresses: [10.101.1.32]}, {addresses: [10.101.1.33]}, {addresses: [10.101.1.34]}, {addresses: [10.101.1.35]}, {addresses: [10.101.1.36]}, {addresses: [10.101.1.37]}, {addresses: [10.101.1.38]}, {addresses: [10.101.1.39]}, {addresses: [10.101.1.40]}, {addresses: [10.101.1.41]}, {addresses: [10.101.1.42]}, {addresses: [10.101.1.43]}, {addresses: [10.101.1.44]}, {addresses: [10.101.1.45]}, {addresses: [10.101.1.46]}, {addresses: [10.101.1.47]}, {addresses: [10.101.1.48]}, {addresses: [10.101.1.49]}, {addresses: [10.101.1.50]}, {addresses: [10.101.1.51]}, {addresses: [10.101.1.52]}, {addresses: [10.101.1.53]}, {addresses: [10.101.1.54]}, {addresses: [10.101.1.55]}, {addresses: [10.101.1.56]}, {addresses: [10.101.1.57]}, {addresses: [10.101.1.58]}, {addresses: [10.101.1.59]}, {addresses: [10.101.1.60]}, {addresses: [10.101.1.61]}, {addresses: [10.101.1.62]}, {addresses: [10.101.1.63]}, {addresses: [10.101.1.64]}, {addresses: [10.101.1.65]}, {addresses: [10.101.1.66]}, {addresses: [10.101.1.67]}, {addresses: [10.101.1.68]}, {addresses: [10.101.1.69]}, {addresses: [10.101.1.70]}, {addresses: [10.101.1.71]}, {addresses: [10.101.1.72]}, {addresses: [10.101.1.73]}, {addresses: [10.101.1.74]}, {addresses: [10.101.1.75]}, {addresses: [10.101.1.76]}, {addresses: [10.101.1.77]}, {addresses: [10.101.1.78]}, {addresses: [10.101.1.79]}, {addresses: [10.101.1.80]}, {addresses: [10.101.1.81]}, {addresses: [10.101.1.82]}, {addresses: [10.101.1.83]}, {addresses: [10.101.1.84]}, {addresses: [10.101.1.85]}, {addresses: [10.101.1.86]}, {addresses: [10.101.1.87]}, {addresses: [10.101.1.88]}, {addresses: [10.101.1.89]}, {addresses: [10.101.1.90]}], ports: [{name: http, port: 80}]}
    cases:
      - case: the pods are complete over TCP, and the UDP answer is truncated
        query: many.n A
        view: c1
        truncated: 74
        answer: |
          many.n 30 A 10.101.1.1
          many.n 30 A 10.101.1.2
          many.n 30 A 10.101.1.3
          many.n 30 A 10.101.1.4
          many.n 30 A 10.101.1.5
          many.n 30 A 10.101.1.6
          many.n 30 A 10.101.1.7
          many.n 30 A 10.101.1.8
          many.n 30 A 10.101.1.9
          many.n 30 A 10.101.1.10
          many.n 30 A 10.101.1.11
          many.n 30 A 10.101.1.12
          many.n 30 A 10.101.1.13
          many.n 30 A 10.101.1.14
          many.n 30 A 10.101.1.15
          many.n 30 A 10.101.1.16
          many.n 30 A 10.101.1.17
          many.n 30 A 10.101.1.18
          many.n 30 A 10.101.1.19
          many.n 30 A 10.101.1.20
          many.n 30 A 10.101.1.21
          many.n 30 A 10.101.1.22
          many.n 30 A 10.101.1.23
          many.n 30 A 10.101.1.24
          many.n 30 A 10.101.1.25
          many.n 30 A 10.101.1.26
          many.n 30 A 10.101.1.27
          many.n 30 A 10.101.1.28
          many.n 30 A 10.101.1.29
          many.n 30 A 10.101.1.30
          many.n 30 A 10.101.1.31
          many.n 30 A 10.101.1.32
          many.n 30 A 10.101.1.33
          many.n 30 A 10.101.1.34
          many.n 30 A 10.101.1.35
          many.n 30 A 10.101.1.36
          many.n 30 A 10.101.1.37
          many.n 30 A 10.101.1.38
          many.n 30 A 10.101.1.39
          many.n 30 A 10.101.1.40
          many.n 30 A 10.101.1.41
          many.n 30 A 10.101.1.42
          many.n 30 A 10.101.1.43
          many.n 30 A 10.101.1.44
          many.n 30 A 10.101.1.45
          many.n 30 A 10.101.1.46
          many.n 30 A 10.101.1.47
          many.n 30 A 10.101.1.48
          many.n 30 A 10.101.1.49
          many.n 30 A 10.101.1.50
          many.n 30 A 10.101.1.51
          many.n 30 A 10.101.1.52
          many.n 30 A 10.101.1.53
          many.n 30 A 10.101.1.54
          many.n 30 A 10.101.1.55
          many.n 30 A 10.101.1.56
          many.n 30 A 10.101.1.57
          many.n 30 A 10.101.1.58
          many.n 30 A 10.101.1.59
          many.n 30 A 10.101.1.60
          many.n 30 A 10.101.1.61
          many.n 30 A 10.101.1.62
          many.n 30 A 10.101.1.63
          many.n 30 A 10.101.1.64
          many.n 30 A 10.101.1.65
          many.n 30 A 10.101.1.66
          many.n 30 A 10.101.1.67
          many.n 30 A 10.101.1.68
          many.n 30 A 10.101.1.69
          many.n 30 A 10.101.1.70
          many.n 30 A 10.101.1.71
          many.n 30 A 10.101.1.72
          many.n 30 A 10.101.1.73
          many.n 30 A 10.101.1.74
          many.n 30 A 10.101.1.75
          many.n 30 A 10.101.1.76
          many.n 30 A 10.101.1.77
          many.n 30 A 10.101.1.78
          many.n 30 A 10.101.1.79
          many.n 30 A 10.101.1.80
          many.n 30 A 10.101.1.81
          many.n 30 A 10.101.1.82
          many.n 30 A 10.101.1.83
          many.n 30 A 10.101.1.84
          many.n 30 A 10.101.1.85
          many.n 30 A 10.101.1.86
          many.n 30 A 10.101.1.87
          many.n 30 A 10.101.1.88
          many.n 30 A 10.101.1.89
          many.n 30 A 10.101.1.90
