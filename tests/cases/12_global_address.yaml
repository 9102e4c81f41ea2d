# docs/traffic.md, "One global address". tests/daemon/explain.rs checks the cases in which the annotation is ignored.
federations:
  - federation: Services behind a global load balancer
    zone: "loadBalancerNames: cname, services: [{name: configured, namespace: n, addresses: [9.9.9.9]}]"
    records: "vip A 8.8.9.7"
    clusters:
      - name: c1
        config: "region: us, export: annotated, allowedPublicCidrs: [8.8.0.0/16]"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: 8.8.9.1}}, spec: {clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: node, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: 8.8.9.2}}, spec: {type: NodePort, clusterIP: 10.1.0.2, ports: [{name: http, port: 80, nodePort: 30080}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: hidden, namespace: n, annotations: {signpost.dev/address: 8.8.9.3}}, spec: {clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: aws, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: a1234567890abcdef.awsglobalaccelerator.com}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: nlb1.cloud.test}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: static, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: vip.example.com}}, spec: {clusterIP: 10.1.0.5, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: chain, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: web.n.example.com}}, spec: {clusterIP: 10.1.0.6, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: loop, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: loop.n.example.com}}, spec: {clusterIP: 10.1.0.7, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: ranges, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: '9.9.9.1, 8.8.9.8'}}, spec: {clusterIP: 10.1.0.8, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: configured, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: 8.8.9.9}}, spec: {clusterIP: 10.1.0.9, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: inside, namespace: n, annotations: {signpost.dev/export: 'true', signpost.dev/address: 8.8.9.10, signpost.dev/internal: 'true'}}, spec: {clusterIP: 10.1.0.10, ports: [{name: http, port: 80}]}}
      - name: c2
        config: "region: asia, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n, annotations: {signpost.dev/address: 8.8.9.1}}, spec: {clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: aws, namespace: n, annotations: {signpost.dev/address: a1234567890abcdef.awsglobalaccelerator.com}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: nlb2.cloud.test}]}}}
    cases:
      - {case: external clients get the address once, query: web.n A, answer: web.n 30 A 8.8.9.1}
      - {case: clients in the cluster get the clusterIP first, query: web.n A, view: c1, answer: "web.n 30 A 10.1.0.1\n--\nweb.n 30 A 8.8.9.1"}
      - {case: clients in other clusters get the address, query: node.n A, view: c2, answer: node.n 30 A 8.8.9.2}
      - {case: SRV has the port of the Service and not its node port, query: _http._tcp.node.n SRV, answer: _http._tcp.node.n 30 SRV 0 256 80 c1.node.n, additional: c1.node.n 30 A 8.8.9.2}
      - {case: the annotation does not export a Service, query: hidden.n A, rcode: NXDOMAIN, authority: &soa "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: AWS Global Accelerator, query: aws.n A, answer: aws.n 30 CNAME a1234567890abcdef.awsglobalaccelerator.com.}
      - {case: a host name in the zone file, query: static.n A, answer: static.n 30 A 8.8.9.7}
      - {case: the name of another Service, query: chain.n A, answer: chain.n 30 A 8.8.9.1}
      - {case: the Service's own name has no address, query: loop.n A, authority: *soa}
      - {case: the address ranges apply, query: ranges.n A, answer: ranges.n 30 A 8.8.9.8}
      - {case: the configuration takes precedence and needs no range, query: configured.n A, answer: configured.n 30 A 9.9.9.9}
      - {case: other clusters get an internal address, query: inside.n A, view: c2, answer: inside.n 30 A 8.8.9.10}
      - {case: external clients do not get an internal address, query: inside.n A, authority: *soa}

  - federation: host names behind a global load balancer
    schema: hosts
    zone: "loadBalancerNames: cname"
    clusters:
      - name: config
        applications:
          gke:
            gateway: {spec: {gatewayClassName: gke-l7-global-external-managed-mc}}
            route: {spec: {rules: {backendRefs: {group: net.gke.io, kind: ServiceImport}}}}
            service: null
            slice: null
          aws:
            ingress: {metadata: {annotations: {signpost.dev/address: a1234567890abcdef.awsglobalaccelerator.com}}}
          service:
            route: null
            service: {metadata: {annotations: {signpost.dev/hostname: $HOST, signpost.dev/address: 104.16.9.1, external-dns.kubernetes.io/target: 104.16.9.2}}}
          backend:
            service: {metadata: {annotations: {signpost.dev/address: 104.16.9.1}}}
    cases:
      - {case: GKE multi-cluster Gateway, query: gke A, answer: gke 30 A 104.16.1.1}
      - {case: AWS Global Accelerator in front of an Ingress, query: aws A, answer: aws 30 CNAME a1234567890abcdef.awsglobalaccelerator.com.}
      - {case: the annotation replaces the target of ExternalDNS, query: service A, answer: service 30 A 104.16.9.1}
      - {case: the annotation of a backend Service does not apply, query: backend A, answer: backend 30 A 104.16.1.1}

  - federation: a global load balancer in a cluster set
    schema: mcs
    clusters:
      - name: c1
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n, annotations: {signpost.dev/address: 8.8.9.1}}, spec: {clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport, metadata: {name: web, namespace: n}}
      - name: c2
        manifests: |
          {apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceImport, metadata: {name: web, namespace: n}, spec: {type: ClusterSetIP, ips: [10.2.9.1], ports: [{name: http, port: 80}]}}
      - name: c3
    cases:
      - {case: a cluster without a ServiceImport gets the address, query: web.n.svc A, view: c3, answer: web.n.svc 30 A 8.8.9.1}
      - {case: a ServiceImport takes precedence, query: web.n.svc A, view: c2, answer: web.n.svc 30 A 10.2.9.1}
