# "Kubernetes DNS-Based Multicluster Service Discovery" (KEP-1645, specification.md). Each case starts with
# the number of its section. Cases with "DESIGN" test rules of docs/mcs.md and docs/reference/answers.md.
# PTR records (2.3.3 and 2.4.3) are optional here, because each address has one in its own cluster.
federations:
  - federation: the MCS DNS specification
    schema: mcs
    zone: "ttl: 30, negativeTtl: 5"
    clusters:
      - name: cluster-a
        config: "region: r1, network: flat, export: annotated"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: myservice, namespace: test}, spec: {clusterIP: 10.42.42.42, clusterIPs: [10.42.42.42, '2001:db8::1'], selector: {a: b}, ports: [{name: https, port: 443}, {name: dns, port: 53, protocol: UDP}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: myservice-1, namespace: test, labels: {kubernetes.io/service-name: myservice}}, addressType: IPv4, endpoints: [{addresses: [10.3.9.9]}], ports: [{name: https, port: 443}, {name: dns, port: 53, protocol: UDP}]}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: myservice, namespace: test, creationTimestamp: '2026-01-01T00:00:00Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: local, namespace: test, annotations: {signpost.dev/export: 'true'}}, spec: {clusterIP: 10.42.42.43, ports: [{name: https, port: 443}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: going, namespace: test}, spec: {clusterIP: 10.42.42.44, ports: [{name: https, port: 443}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: going, namespace: test, deletionTimestamp: '2026-01-01T00:00:00Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: unnamed, namespace: test}, spec: {clusterIP: 10.42.42.45, ports: [{port: 80}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport, metadata: {name: unnamed, namespace: test}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: headless, namespace: test}, spec: {clusterIP: None, selector: {a: b}, ports: [{name: https, port: 443}, {port: 80, name: plain}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: headless, namespace: test}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: headless-4, namespace: test, labels: {kubernetes.io/service-name: headless}}, addressType: IPv4, endpoints: [{addresses: [10.3.0.100], hostname: my-pet-1}, {addresses: [10.3.0.101], hostname: my-pet-2}, {addresses: [10.3.0.103]}, {addresses: [10.3.0.102], hostname: my-pet-3, conditions: {ready: false}}], ports: [{name: https, port: 8443}]}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: headless-6, namespace: test, labels: {kubernetes.io/service-name: headless}}, addressType: IPv6, endpoints: [{addresses: ['2001:db8::101'], hostname: my-pet-1}, {addresses: ['2001:db8::102'], hostname: my-pet-2}], ports: [{name: https, port: 8443}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: empty, namespace: test}, spec: {clusterIP: None, selector: {a: b}, ports: [{name: https, port: 443}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: empty, namespace: test}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: empty-1, namespace: test, labels: {kubernetes.io/service-name: empty}}, addressType: IPv4, endpoints: [{addresses: [10.3.0.110], hostname: e-0, conditions: {ready: false}}], ports: [{name: https, port: 443}]}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: without-a-service, namespace: test}}
      - name: cluster-b
        config: "region: r2, network: flat"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: myservice, namespace: test}, spec: {type: LoadBalancer, clusterIP: 10.99.0.1, ports: [{name: https, port: 443}, {name: dns, port: 53, protocol: UDP}]}, status: {loadBalancer: {ingress: [{ip: 104.16.0.2}]}}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: myservice, namespace: test, creationTimestamp: '2026-01-02T00:00:00Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: headless, namespace: test}, spec: {clusterIP: None, ports: [{name: https, port: 443}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: headless, namespace: test}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: headless-1, namespace: test, labels: {kubernetes.io/service-name: headless}}, addressType: IPv4, endpoints: [{addresses: [10.4.0.100], hostname: my-pet-1}], ports: [{name: https, port: 8443}]}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceImport, metadata: {name: headless, namespace: test}, spec: {type: Headless, ports: [{name: https, port: 443}]}}
      - name: cluster-c
        config: "region: r3"
        manifests: |
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceImport, metadata: {name: myservice, namespace: test}, spec: {type: ClusterSetIP, ips: [10.60.0.1], ports: [{name: https, port: 443}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceImport, metadata: {name: elsewhere, namespace: test}, spec: {type: ClusterSetIP, ips: ['fd00:60::1', 10.60.0.2], ports: [{name: https, port: 8443, protocol: TCP}]}}
    cases:
      - {case: 2.2 version of the schema, query: dns-version TXT, view: cluster-a, answer: 'dns-version 28800 TXT "1.0.0"'}
      - {case: 2.3.1 A of a ClusterSetIP service, query: myservice.test.svc A, view: cluster-a, answer: "myservice.test.svc 30 A 10.42.42.42\n--\nmyservice.test.svc 30 A 104.16.0.2"}
      - {case: 2.3.1 AAAA of a dual-stack service, query: elsewhere.test.svc AAAA, view: cluster-c, answer: "elsewhere.test.svc 30 AAAA fd00:60::1"}
      - {case: 2.3.1 A of a dual-stack service, query: elsewhere.test.svc A, view: cluster-c, answer: "elsewhere.test.svc 30 A 10.60.0.2"}
      - {case: 2.3.1 clients in a cluster with a ServiceImport get only its address, query: myservice.test.svc A, view: cluster-c, answer: "myservice.test.svc 30 A 10.60.0.1"}
      - {case: 2.3.1 clients in other clusters do not get the address of a ServiceImport, query: elsewhere.test.svc A, view: cluster-a, rcode: NXDOMAIN, authority: &nx "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: 2.3.1 clients in a cluster without a ServiceImport get the backends, query: myservice.test.svc A, view: cluster-b, answer: "myservice.test.svc 30 A 10.99.0.1"}
      - {case: 2.3.1 a service without a ServiceExport does not exist, query: local.test.svc A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: 2.3.1 a service whose ServiceExport is being deleted does not exist, query: going.test.svc A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: 2.3.1 a ServiceExport without a Service does not exist, query: without-a-service.test.svc A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: 2.3.2 SRV of a named port, query: _https._tcp.myservice.test.svc SRV, view: cluster-a, answer: "_https._tcp.myservice.test.svc 30 SRV 0 256 443 myservice.test.svc"}
      - case: SRV at the service name has all named ports, as with CoreDNS and in the conformance suite
        query: myservice.test.svc SRV
        view: cluster-a
        answer: |
          myservice.test.svc 30 SRV 0 256 443 myservice.test.svc
          myservice.test.svc 30 SRV 0 256 53 myservice.test.svc
      - {case: 2.3.2 SRV of a UDP port, query: _dns._udp.myservice.test.svc SRV, view: cluster-a, answer: "_dns._udp.myservice.test.svc 30 SRV 0 256 53 myservice.test.svc"}
      - {case: 2.3.2 SRV of a ServiceImport, query: _https._tcp.elsewhere.test.svc SRV, view: cluster-c, answer: "_https._tcp.elsewhere.test.svc 30 SRV 0 256 8443 elsewhere.test.svc"}
      - {case: 2.3.2 an unknown port does not exist, query: _http._tcp.myservice.test.svc SRV, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: 2.3.2 a protocol with a port is an empty non-terminal, query: _tcp.myservice.test.svc SRV, view: cluster-a, authority: &no "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: 2.3.2 an unnamed port has no SRV record, query: unnamed.test.svc SRV, view: cluster-a, authority: *no}
      - {case: 2.3.4 a service has no name for the backend in one cluster, query: cluster-a.myservice.test.svc A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: 2.3.4 a service has no name for the backend in another cluster, query: cluster-b.myservice.test.svc A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - case: 2.4.1 A of the ready endpoints in all reachable clusters
        query: headless.test.svc A
        view: cluster-a
        answer: |
          headless.test.svc 30 A 10.3.0.100
          headless.test.svc 30 A 10.3.0.101
          headless.test.svc 30 A 10.3.0.103
          --
          headless.test.svc 30 A 10.4.0.100
      - {case: 2.4.1 AAAA of a headless service, query: headless.test.svc AAAA, view: cluster-b, answer: "headless.test.svc 30 AAAA 2001:db8::101\nheadless.test.svc 30 AAAA 2001:db8::102"}
      - {case: 2.4.1 A of a hostname, query: my-pet-1.cluster-a.headless.test.svc A, view: cluster-a, answer: my-pet-1.cluster-a.headless.test.svc 30 A 10.3.0.100}
      - {case: 2.4.1 A of the same hostname in another cluster, query: my-pet-1.cluster-b.headless.test.svc A, view: cluster-a, answer: my-pet-1.cluster-b.headless.test.svc 30 A 10.4.0.100}
      - {case: 2.4.1 AAAA of a hostname, query: my-pet-2.cluster-a.headless.test.svc AAAA, view: cluster-a, answer: "my-pet-2.cluster-a.headless.test.svc 30 AAAA 2001:db8::102"}
      - {case: 2.4.1 an endpoint without a hostname has the name of its address, query: 10-3-0-103.cluster-a.headless.test.svc A, view: cluster-a, answer: 10-3-0-103.cluster-a.headless.test.svc 30 A 10.3.0.103}
      - {case: 2.4.1 an unready endpoint does not exist, query: my-pet-3.cluster-a.headless.test.svc A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: DESIGN a headless service without ready endpoints is NODATA, query: empty.test.svc A, view: cluster-a, authority: *nx}
      - case: 2.4.2 SRV of each ready endpoint and port in all clusters
        query: _https._tcp.headless.test.svc SRV
        view: cluster-b
        answer: |
          _https._tcp.headless.test.svc 30 SRV 0 256 8443 my-pet-1.cluster-b.headless.test.svc
          _https._tcp.headless.test.svc 30 SRV 10 256 8443 10-3-0-103.cluster-a.headless.test.svc
          _https._tcp.headless.test.svc 30 SRV 10 256 8443 my-pet-1.cluster-a.headless.test.svc
          _https._tcp.headless.test.svc 30 SRV 10 256 8443 my-pet-2.cluster-a.headless.test.svc
        additional: |
          my-pet-1.cluster-b.headless.test.svc 30 A 10.4.0.100
          10-3-0-103.cluster-a.headless.test.svc 30 A 10.3.0.103
          my-pet-1.cluster-a.headless.test.svc 30 A 10.3.0.100
          my-pet-1.cluster-a.headless.test.svc 30 AAAA 2001:db8::101
          my-pet-2.cluster-a.headless.test.svc 30 A 10.3.0.101
          my-pet-2.cluster-a.headless.test.svc 30 AAAA 2001:db8::102
      - {case: 2.4.4 the name of a cluster with endpoints is an empty non-terminal, query: cluster-a.headless.test.svc A, view: cluster-a, authority: *no}
      - {case: DESIGN a headless service without reachable endpoints does not exist, query: headless.test.svc A, view: cluster-c, rcode: NXDOMAIN, authority: *nx}
      - {case: DESIGN an external client is refused, query: myservice.test.svc A, rcode: REFUSED, notAuthoritative: true, error: 18}
      - {case: DESIGN an external client is refused at the zone apex, query: "@ SOA", rcode: REFUSED, notAuthoritative: true, error: 18}
      - {case: DESIGN the name above all namespaces is an empty non-terminal, query: svc A, view: cluster-a, authority: *no}
      - {case: DESIGN a namespace is an empty non-terminal, query: test.svc A, view: cluster-a, authority: *no}
      - {case: DESIGN an unknown namespace does not exist, query: other.svc A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: DESIGN a service does not exist without the label svc, query: myservice.test A, view: cluster-a, rcode: NXDOMAIN, authority: *nx}
      - {case: DESIGN DS at the name above all namespaces is NODATA, query: svc DS, view: cluster-a, authority: *no}
      - {case: DESIGN static data is returned, query: ns1 A, view: cluster-a, answer: ns1 3600 A 192.0.2.1}
  - federation: conflicting exports
    schema: mcs
    records: "dns-version 60 TXT \"2.0.0\"\n"
    clusters:
      - name: older
        config: "region: r1, network: flat, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: ports, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}, {name: admin, port: 9000}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: ports, namespace: n, creationTimestamp: '2025-12-31T23:59:59Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: names, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.9, ports: [{port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.9}]}}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: names, namespace: n, creationTimestamp: '2025-12-31T23:59:59Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: type, namespace: n}, spec: {clusterIP: None, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: type-1, namespace: n, labels: {kubernetes.io/service-name: type}}, addressType: IPv4, endpoints: [{addresses: [10.3.0.1], hostname: t-0}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: type, namespace: n, creationTimestamp: '2026-05-01T00:00:00Z'}}
      - name: newer
        config: "region: r1, network: flat, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: ports, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 8080}, {name: more, port: 81}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: ports, namespace: n, creationTimestamp: '2026-01-01T00:00:00Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: names, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.9, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.9}]}}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: names, namespace: n, creationTimestamp: '2026-01-01T00:00:00Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: type, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.2}]}}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: type, namespace: n, creationTimestamp: '2026-05-01T00:00:01Z'}}
    cases:
      - {case: the oldest export decides about a port of the same name, query: _http._tcp.ports.n.svc SRV, view: newer, answer: "_http._tcp.ports.n.svc 30 SRV 0 256 80 ports.n.svc"}
      - {case: a named port has an SRV record at the service name although an older export has its number without a name, query: names.n.svc SRV, view: older, answer: "names.n.svc 30 SRV 0 256 80 names.n.svc"}
      - {case: the service has the ports of all clusters, query: _more._tcp.ports.n.svc SRV, view: older, answer: "_more._tcp.ports.n.svc 30 SRV 0 256 81 ports.n.svc"}
      - {case: the service has the ports of the older export in the newer cluster, query: _admin._tcp.ports.n.svc SRV, view: newer, answer: "_admin._tcp.ports.n.svc 30 SRV 0 256 9000 ports.n.svc"}
      - {case: clients of each cluster get its own backend first, query: ports.n.svc A, view: newer, answer: "ports.n.svc 30 A 10.2.0.1\n--\nports.n.svc 30 A 104.16.1.1"}
      - {case: the oldest export decides whether the service is headless, query: type.n.svc A, view: newer, answer: "type.n.svc 30 A 10.3.0.1"}
      - {case: static data replaces the version of the schema, query: dns-version TXT, view: older, answer: 'dns-version 60 TXT "2.0.0"'}
  - federation: ServiceExports in a zone with the schema federation
    clusters:
      - name: c1
        config: "region: r1, export: serviceExport"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: web, namespace: n}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: lb, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: inner, namespace: n}, spec: {clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1alpha1, kind: ServiceExport, metadata: {name: inner, namespace: n}}
      - name: c2
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: lb, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.2}]}}}
    cases:
      - {case: a service with a ServiceExport is exported, query: web.n A, answer: web.n 30 A 104.16.1.1}
      - {case: a ClusterIP service with a ServiceExport exists inside its cluster, query: inner.n A, view: c1, answer: inner.n 30 A 10.1.0.3}
      - {case: a service without a ServiceExport is omitted in its cluster, query: lb.n A, view: c1, answer: lb.n 30 A 104.16.2.2}
