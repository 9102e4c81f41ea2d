# docs/reference/answers.md, "Views", "Backends in an answer" and "Order".
federations:
  - federation: one service in four clusters
    clusters:
      - name: c1
        config: "region: us, availabilityZones: [us-a, us-b], clientCidrs: [10.101.0.0/16, '2001:db8:1::/48']"
        manifests: &s1 |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
      - name: c2
        config: "region: us, availabilityZones: [us-c], clientCidrs: [10.102.0.0/16]"
        manifests: &s2 |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
      - name: c3
        config: "region: us, availabilityZones: [us-b]"
        manifests: &s3 |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.3.1}]}}}
      - name: c4
        config: "region: asia, availabilityZones: [us-a]"
        manifests: &s4 |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.4.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.4.1}]}}}
      - name: c5
        manifests: ""
    cases:
      - {case: external clients get all clusters in one band, query: s.n A, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1\ns.n 30 A 8.8.4.1"}
      - case: the own cluster comes first, then its availability zone, its region and other regions
        query: s.n A
        view: c1
        answer: |
          s.n 30 A 10.1.0.1
          --
          s.n 30 A 8.8.3.1
          --
          s.n 30 A 8.8.2.1
          --
          s.n 30 A 8.8.4.1
      - {case: two clusters of the same region are one band, query: s.n A, view: c2, answer: "s.n 30 A 10.2.0.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: a client alone in its region gets all other clusters in one band, query: s.n A, view: c4, answer: "s.n 30 A 10.4.0.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1"}
      - {case: a client in a cluster without a location gets all clusters in one band, query: s.n A, view: c5, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1\ns.n 30 A 8.8.4.1"}
      - case: SRV priorities rise by 10 for each band
        query: _http._tcp.s.n SRV
        view: c2
        answer: |
          _http._tcp.s.n 30 SRV 0 256 80 c2.s.n
          --
          _http._tcp.s.n 30 SRV 10 256 80 c1.s.n
          _http._tcp.s.n 30 SRV 10 256 80 c3.s.n
          --
          _http._tcp.s.n 30 SRV 20 256 80 c4.s.n
        additional: |
          c1.s.n 30 A 8.8.1.1
          c2.s.n 30 A 10.2.0.1
          c3.s.n 30 A 8.8.3.1
          c4.s.n 30 A 8.8.4.1
      - {case: the source address selects the internal view of its cluster, query: c1.s.n A, view: 10.101.3.4, answer: c1.s.n 30 A 10.1.0.1}
      - {case: the IPv6 source address selects the internal view of its cluster, query: c1.s.n A, view: "2001:db8:1::7", answer: c1.s.n 30 A 10.1.0.1}
      - {case: a client in another cluster gets the load balancer address, query: c1.s.n A, view: 10.102.3.4, answer: c1.s.n 30 A 8.8.1.1}
      - {case: a source address outside all clusters selects the external view, query: c1.s.n A, view: 10.105.3.4, answer: c1.s.n 30 A 8.8.1.1}
      - {case: an IPv4-mapped source address counts as IPv4, query: c1.s.n A, view: "::ffff:10.101.3.4", answer: c1.s.n 30 A 10.1.0.1}
      - {case: a client subnet selects the external view on a bySource listener, query: c1.s.n A, view: 10.101.3.4, subnet: 10.101.0.0/16, answer: c1.s.n 30 A 8.8.1.1}
      - {case: a client subnet gives no access to an internal view, query: c1.s.n A, subnet: 10.101.0.0/16, answer: c1.s.n 30 A 8.8.1.1}
      - {case: a client subnet of length 0 leaves the source address in effect, query: c1.s.n A, view: 10.101.3.4, subnet: 0.0.0.0/0, answer: c1.s.n 30 A 10.1.0.1}
      - {case: a client subnet does not change a fixed internal view, query: c1.s.n A, view: c1, subnet: 192.0.2.0/24, answer: c1.s.n 30 A 10.1.0.1}

  - federation: internalMode nearest
    zone: "internalMode: nearest"
    clusters:
      - {name: c1, config: "region: us, availabilityZones: [us-a, us-b]", manifests: *s1}
      - {name: c2, config: "region: us, availabilityZones: [us-c]", manifests: *s2}
      - {name: c3, config: "region: us, availabilityZones: [us-b]", manifests: *s3}
      - {name: c4, config: "region: asia, availabilityZones: [us-a]", manifests: *s4}
      - {name: c5, config: "region: us", manifests: ""}
    cases:
      - {case: the own cluster alone, query: s.n A, view: c2, answer: s.n 30 A 10.2.0.1}
      - {case: a cluster without the service gets the whole best band, query: s.n A, view: c5, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1"}
      - {case: 'external clients get the best band, which has all clusters', query: s.n A, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1\ns.n 30 A 8.8.4.1"}
      - case: SRV contains all bands
        query: _http._tcp.s.n SRV
        view: c4
        answer: |
          _http._tcp.s.n 30 SRV 0 256 80 c4.s.n
          --
          _http._tcp.s.n 30 SRV 10 256 80 c1.s.n
          _http._tcp.s.n 30 SRV 10 256 80 c2.s.n
          _http._tcp.s.n 30 SRV 10 256 80 c3.s.n
        additional: |
          c1.s.n 30 A 8.8.1.1
          c2.s.n 30 A 8.8.2.1
          c3.s.n 30 A 8.8.3.1
          c4.s.n 30 A 10.4.0.1
      - {case: the name of a single backend is not limited to the best band, query: c4.s.n A, view: c1, answer: c4.s.n 30 A 8.8.4.1}

  - federation: internalMode nearest with one spare address
    zone: "internalMode: nearest, spare: 1"
    clusters:
      - {name: c1, config: "region: us, availabilityZones: [us-a, us-b]", manifests: *s1}
      - {name: c3, config: "region: us, availabilityZones: [us-b]", manifests: *s3}
      - {name: c4, config: "region: asia", manifests: *s4}
    cases:
      - {case: one address of the next band, query: s.n A, view: c1, answer: "s.n 30 A 10.1.0.1\n--\ns.n 30 A 8.8.3.1"}
      - {case: external clients have a single band, query: s.n A, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.3.1\ns.n 30 A 8.8.4.1"}

  - federation: internalMode single and externalMode ordered
    zone: "internalMode: single, externalMode: ordered"
    clusters:
      - {name: c1, config: "region: us", manifests: *s1}
      - {name: c2, config: "region: us", manifests: *s2}
    cases:
      - {case: one address inside, query: s.n A, view: c1, answer: s.n 30 A 10.1.0.1}
      - {case: all addresses outside, query: s.n A, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}

  - federation: readiness
    clusters:
      - name: c1
        config: "region: us"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: some, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: some-1, namespace: n, labels: {kubernetes.io/service-name: some}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.1], conditions: {ready: false, serving: true}}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: none, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.2}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: none-1, namespace: n, labels: {kubernetes.io/service-name: none}}, addressType: IPv4, endpoints: null}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: draining, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.3}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: draining-1, namespace: n, labels: {kubernetes.io/service-name: draining}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.3], conditions: {ready: true, serving: false}}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: imported, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.4}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: imported-1, namespace: n, labels: {kubernetes.io/service-name: imported, multicluster.kubernetes.io/service-name: imported}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.4]}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: split, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.5, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.5}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: split-1, namespace: n, labels: {kubernetes.io/service-name: split}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.5], conditions: {ready: false}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: split-2, namespace: n, labels: {kubernetes.io/service-name: split}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.6], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: handmade, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.6, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.6}]}}}
      - name: c2
        config: "region: us"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: some, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: none, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.2}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: none-1, namespace: n, labels: {kubernetes.io/service-name: none}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.1], conditions: {ready: false}}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: draining, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.3}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: imported, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.4}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: split, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.5, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.5}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: handmade, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.6, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.6}]}}}
    cases:
      - {case: a cluster without a ready endpoint is omitted, query: some.n A, answer: some.n 30 A 8.8.2.1}
      - {case: an unready cluster is omitted for its own clients, query: some.n A, view: c1, answer: some.n 30 A 8.8.2.1}
      - {case: the name of a single backend ignores readiness, query: c1.some.n A, answer: c1.some.n 30 A 8.8.1.1}
      - {case: the name of a single backend ignores readiness inside the cluster, query: c1.some.n A, view: c1, answer: c1.some.n 30 A 10.1.0.1}
      - {case: SRV omits the same clusters, query: _http._tcp.some.n SRV, answer: _http._tcp.some.n 30 SRV 0 256 80 c2.some.n, additional: c2.some.n 30 A 8.8.2.1}
      - {case: all clusters are returned if none is ready, query: none.n A, answer: "none.n 30 A 8.8.1.2\nnone.n 30 A 8.8.2.2"}
      - {case: the unready own cluster comes first if no cluster is ready, query: none.n A, view: c1, answer: "none.n 30 A 10.1.0.2\n--\nnone.n 30 A 8.8.2.2"}
      - {case: an endpoint that is ready but not serving does not make its cluster ready, query: draining.n A, answer: draining.n 30 A 8.8.2.3}
      - {case: EndpointSlices of the MCS API do not affect readiness, query: imported.n A, answer: imported.n 30 A 8.8.2.4}
      - {case: one ready address in any slice makes the cluster ready, query: split.n A, answer: "split.n 30 A 8.8.1.5\nsplit.n 30 A 8.8.2.5"}
      - {case: a service without a selector and without slices is ready, query: handmade.n A, answer: "handmade.n 30 A 8.8.1.6\nhandmade.n 30 A 8.8.2.6"}

  - federation: clusters without EndpointSlices
    clusters:
      - name: c1
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
      - name: c2
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, selector: {a: b}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: s-1, namespace: n, labels: {kubernetes.io/service-name: s}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.1], conditions: {ready: null}}], ports: [{name: http, port: 80}]}
    cases:
      - {case: services count as ready, query: s.n A, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}

  - federation: address families
    clusters:
      - name: c1
        manifests: &families1 |
          {apiVersion: v1, kind: Service, metadata: {name: dual, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, clusterIPs: [10.1.0.1, 'fd00:1::1'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}, {ip: '2600:1::1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: early, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, clusterIPs: [10.1.0.2, 'fd00:1::2'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.2}, {ip: '2600:1::2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: mixed, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.3}]}}}
      - name: c2
        manifests: &families2 |
          {apiVersion: v1, kind: Service, metadata: {name: dual, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '2600:2::1'}, {ip: 8.8.2.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: early, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: mixed, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '2600:2::3'}]}}}
    cases:
      - {case: IPv4 addresses of all clusters, query: dual.n A, answer: "dual.n 30 A 8.8.1.1\ndual.n 30 A 8.8.2.1"}
      - {case: IPv6 addresses of all clusters, query: dual.n AAAA, answer: "dual.n 30 AAAA 2600:1::1\ndual.n 30 AAAA 2600:2::1"}
      - {case: the clusterIP of the requested family, query: dual.n AAAA, view: c1, answer: "dual.n 30 AAAA fd00:1::1"}
      - {case: IPv6 in one cluster only is not returned, query: early.n AAAA, authority: &nodata30 "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: IPv4 is returned if it is the common family, query: early.n A, answer: "early.n 30 A 8.8.1.2\nearly.n 30 A 8.8.2.2"}
      - {case: the IPv4 addresses of clusters without a common family, query: mixed.n A, answer: mixed.n 30 A 8.8.1.3}
      - {case: the IPv6 addresses of clusters without a common family, query: mixed.n AAAA, answer: "mixed.n 30 AAAA 2600:2::3"}
      - {case: the name of a single backend has all its families, query: c1.early.n AAAA, answer: "c1.early.n 30 AAAA 2600:1::2"}
  - federation: a cluster with IPv6 only beside two clusters with both families
    clusters:
      - name: c1
        manifests: &both1 |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}, {ip: '2600:1::1'}]}}}
      - name: c2
        manifests: &both2 |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}, {ip: '2600:2::1'}]}}}
      - name: c3
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '2600:3::1'}]}}}
    cases:
      - {case: the IPv4 addresses of the other clusters are returned, query: s.n A, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: the IPv6 addresses of all clusters are returned, query: s.n AAAA, answer: "s.n 30 AAAA 2600:1::1\ns.n 30 AAAA 2600:2::1\ns.n 30 AAAA 2600:3::1"}
  - federation: a drained cluster with IPv4 only beside two clusters with both families
    clusters:
      - {name: c1, manifests: *both1}
      - {name: c2, manifests: *both2}
      - name: c3
        config: "weight: 0"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.3.1}]}}}
    cases:
      - {case: the drained cluster does not affect the families, query: s.n AAAA, answer: "s.n 30 AAAA 2600:1::1\ns.n 30 AAAA 2600:2::1"}
  - federation: families any
    zone: "families: any"
    clusters:
      - {name: c1, manifests: *families1}
      - {name: c2, manifests: *families2}
    cases:
      - {case: IPv6 in one cluster only is returned, query: early.n AAAA, answer: "early.n 30 AAAA 2600:1::2"}

  - federation: visible load balancer addresses
    clusters:
      - name: c1
        config: "ingressCidrs: [10.20.0.0/16]"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 10.20.0.1}, {ip: 10.21.0.1}, {ip: 8.8.1.1}]}}}
      - name: c2
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 10.20.0.2}, {ip: 8.8.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: private, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 192.168.0.2}, {ip: 100.64.0.1}]}}}
    cases:
      - case: special-purpose addresses need ingressCidrs, and a shared address appears once
        query: s.n A
        answer: "s.n 30 A 10.20.0.1\ns.n 30 A 8.8.1.1"
      - {case: SRV contains each cluster with a shared address, query: _http._tcp.s.n SRV, answer: "_http._tcp.s.n 30 SRV 0 256 80 c1.s.n\n_http._tcp.s.n 30 SRV 0 256 80 c2.s.n", additional: "c1.s.n 30 A 10.20.0.1\nc1.s.n 30 A 8.8.1.1\nc2.s.n 30 A 8.8.1.1"}
      - {case: a service with invisible addresses only has no address yet, query: private.n A, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: invisible addresses are hidden from other clusters, query: private.n A, view: c1, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: clients inside the cluster get the clusterIP, query: private.n A, view: c2, answer: private.n 30 A 10.2.0.2}
  - federation: addresses of insideIngressCidrs
    clusters:
      - name: c1
        config: "ingressCidrs: [10.20.0.0/16], insideIngressCidrs: [10.20.9.0/24, 192.168.0.0/16], allowedPublicCidrs: [8.8.1.0/24]"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 10.20.0.1}, {ip: 10.20.9.1}, {ip: 192.168.0.1}, {ip: 8.8.1.1}, {ip: 8.8.2.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: hidden, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 192.168.0.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: foreign, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.3}]}}}
      - name: c2
        config: "allowedPublicCidrs: []"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: hidden, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.9.2}]}}}
    cases:
      - {case: external clients get addresses in ingressCidrs and allowedPublicCidrs, query: s.n A, answer: "s.n 30 A 10.20.0.1\ns.n 30 A 8.8.1.1"}
      - {case: clients in other clusters also get addresses in insideIngressCidrs, query: s.n A, view: c2, answer: "s.n 30 A 10.20.0.1\ns.n 30 A 10.20.9.1\ns.n 30 A 192.168.0.1\ns.n 30 A 8.8.1.1"}
      - {case: clients inside the cluster get the clusterIP alone, query: s.n A, view: c1, answer: s.n 30 A 10.1.0.1}
      - {case: the name of a single backend for external clients, query: c1.s.n A, answer: "c1.s.n 30 A 10.20.0.1\nc1.s.n 30 A 8.8.1.1"}
      - {case: SRV contains one record per cluster, query: _http._tcp.s.n SRV, view: c2, answer: "_http._tcp.s.n 30 SRV 0 256 80 c1.s.n", additional: "c1.s.n 30 A 10.20.0.1\nc1.s.n 30 A 10.20.9.1\nc1.s.n 30 A 192.168.0.1\nc1.s.n 30 A 8.8.1.1"}
      - {case: a service with insideIngressCidrs addresses only has no address outside, query: hidden.n A, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: a service with insideIngressCidrs addresses only has them inside, query: hidden.n A, view: c2, answer: "hidden.n 30 A 10.2.0.2\n--\nhidden.n 30 A 192.168.0.2"}
      - {case: global addresses outside allowedPublicCidrs are hidden, query: foreign.n A, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
  - federation: maxAnswers below the number of addresses
    zone: "maxAnswers: 3"
    clusters:
      - name: c1
        config: "region: us"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}, {ip: 8.8.1.2}, {ip: 8.8.1.3}]}}}
      - name: c2
        config: "region: us"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
      - name: c3
        config: "region: asia"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.3.1}]}}}
    cases:
      - {case: external clients get one address of each cluster, query: s.n A, part: 3, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.1.2\ns.n 30 A 8.8.1.3\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1"}
      - {case: addresses of nearer bands remain, query: s.n A, view: c2, part: 3, answer: "s.n 30 A 10.2.0.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.1.2\ns.n 30 A 8.8.1.3\n--\ns.n 30 A 8.8.3.1"}
      - {case: the name of a single backend is limited, query: c1.s.n A, answer: "c1.s.n 30 A 8.8.1.1\nc1.s.n 30 A 8.8.1.2\nc1.s.n 30 A 8.8.1.3"}
  - federation: one address in two clusters
    clusters:
      - name: c1
        config: "region: us"
        manifests: ""
      - name: c2
        config: "region: us"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.0.1}]}}}
      - name: c3
        config: "region: asia"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.0.1}, {ip: 8.8.3.1}]}}}
    cases:
      - {case: the address appears once at its best position, query: s.n A, view: c1, answer: "s.n 30 A 8.8.0.1\n--\ns.n 30 A 8.8.3.1"}
      - {case: SRV contains both clusters, query: _http._tcp.s.n SRV, view: c1, answer: "_http._tcp.s.n 30 SRV 0 256 80 c2.s.n\n--\n_http._tcp.s.n 30 SRV 10 256 80 c3.s.n", additional: "c2.s.n 30 A 8.8.0.1\nc3.s.n 30 A 8.8.0.1\nc3.s.n 30 A 8.8.3.1"}
  - federation: clients that sort addresses (RFC 6724) stay in their own cluster
    clusters:
      - name: own
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: dual, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['10.1.0.1', 'fd00:1::1'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.1.1'}, {ip: '2600:1::1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: six, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['fd00:1::2'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '2600:1::1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: four, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['10.1.0.3'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.1.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n, annotations: {signpost.dev/weight: '0'}}, spec: {type: LoadBalancer, clusterIPs: ['10.1.0.1', 'fd00:1::1'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.1.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: full, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['10.1.0.1', 'fd00:1::1'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.1.1'}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: full, namespace: n}, spec: {load: 1, validForSeconds: 600}}
      - name: other
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: dual, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['10.2.0.1'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.2.1'}, {ip: '2600:2::1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: six, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['10.2.0.2'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.2.1'}, {ip: '2600:2::1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: four, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['fd00:2::3'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '2600:2::1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['10.2.0.4'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.2.1'}, {ip: '2600:2::1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: full, namespace: n}, spec: {type: LoadBalancer, clusterIPs: ['10.2.0.5'], ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '8.8.2.1'}, {ip: '2600:2::1'}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: full, namespace: n}, spec: {load: 0.1, validForSeconds: 600}}
    cases:
      - {case: AAAA has only the own cluster, query: dual.n AAAA, view: own, answer: "dual.n 30 AAAA fd00:1::1"}
      - {case: A still has all clusters, query: dual.n A, view: own, answer: "dual.n 30 A 10.1.0.1\n--\ndual.n 30 A 8.8.2.1"}
      - {case: there are no A records if the own cluster has only IPv6, query: six.n A, view: own, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: that cluster has its AAAA record, query: six.n AAAA, view: own, answer: "six.n 30 AAAA fd00:1::2"}
      - {case: there are no AAAA records if the own cluster has only IPv4, query: four.n AAAA, view: own, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: the name of another cluster keeps its addresses, query: other.four.n AAAA, view: own, answer: "other.four.n 30 AAAA 2600:2::1"}
      - {case: external clients get all clusters, query: dual.n AAAA, answer: "dual.n 30 AAAA 2600:1::1\ndual.n 30 AAAA 2600:2::1"}
      - {case: the clients of a drained cluster leave it, query: drained.n AAAA, view: own, answer: "drained.n 30 AAAA 2600:2::1"}
      - {case: the clients of an overloaded cluster leave it, query: full.n AAAA, view: own, answer: "full.n 5 AAAA 2600:2::1"}
