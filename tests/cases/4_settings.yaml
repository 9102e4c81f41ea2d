# docs/reference/answers.md, "Order", "TTL", "Annotations and configuration" and "CNAME records".
federations:
  - federation: annotations of Services
    zone: "ttl: 60"
    clusters:
      - name: c1
        config: "region: us, ingressCidrs: [10.20.0.0/16]"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: heavy, namespace: n, annotations: {signpost.dev/weight: "50", signpost.dev/ttl: "20"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n, annotations: {signpost.dev/weight: "0"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all-drained, namespace: n, annotations: {signpost.dev/weight: "0"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.3}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: moved, namespace: n, annotations: {signpost.dev/address: "8.8.9.1, 10.20.0.9,2600:9::1,10.99.0.1"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.4}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: early, namespace: n, annotations: {signpost.dev/address: 8.8.9.5}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.5, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: greedy, namespace: n, annotations: {signpost.dev/weight: "100", signpost.dev/ttl: "86400"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.6, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.6}]}}}
      - name: c2
        config: "region: us"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: heavy, namespace: n, annotations: {signpost.dev/ttl: "90"}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: greedy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.6, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.6}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all-drained, namespace: n, annotations: {signpost.dev/weight: "0"}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.3}]}}}
    cases:
      - {case: the lowest TTL of all clusters applies, query: heavy.n A, answer: "heavy.n 20 A 8.8.1.1\nheavy.n 20 A 8.8.2.1"}
      - {case: the lowest TTL applies to SRV and additional records, query: _http._tcp.heavy.n SRV, answer: "_http._tcp.heavy.n 20 SRV 0 256 80 c1.heavy.n\n_http._tcp.heavy.n 20 SRV 0 512 80 c2.heavy.n", additional: "c1.heavy.n 20 A 8.8.1.1\nc2.heavy.n 20 A 8.8.2.1"}
      - {case: an annotation does not raise the TTL, query: _http._tcp.greedy.n SRV, answer: "_http._tcp.greedy.n 60 SRV 0 256 80 c1.greedy.n\n_http._tcp.greedy.n 60 SRV 0 256 80 c2.greedy.n", additional: "c1.greedy.n 60 A 8.8.1.6\nc2.greedy.n 60 A 8.8.2.6"}
      - {case: the lowest TTL applies to the name of a single backend, query: c2.heavy.n A, answer: c2.heavy.n 20 A 8.8.2.1}
      - {case: NODATA has the TTL of the zone, query: heavy.n AAAA, authority: &nodata "@ 60 SOA ns1 hostmaster 1 7200 900 1209600 60"}
      - {case: a drained cluster is omitted, query: drained.n A, answer: drained.n 60 A 8.8.2.2}
      - {case: a drained cluster is omitted from SRV, query: _http._tcp.drained.n SRV, answer: _http._tcp.drained.n 60 SRV 0 256 80 c2.drained.n, additional: c2.drained.n 60 A 8.8.2.2}
      - {case: a drained cluster is omitted for its own clients, query: drained.n A, view: c1, answer: drained.n 60 A 8.8.2.2}
      - {case: the name of a single backend ignores a drain, query: c1.drained.n A, answer: c1.drained.n 60 A 8.8.1.2}
      - {case: all clusters are returned if all are drained, query: all-drained.n A, answer: "all-drained.n 60 A 8.8.1.3\nall-drained.n 60 A 8.8.2.3"}
      - {case: drained clusters have equal weights in SRV if all are drained, query: _http._tcp.all-drained.n SRV, answer: "_http._tcp.all-drained.n 60 SRV 0 256 80 c1.all-drained.n\n_http._tcp.all-drained.n 60 SRV 0 256 80 c2.all-drained.n", additional: "c1.all-drained.n 60 A 8.8.1.3\nc2.all-drained.n 60 A 8.8.2.3"}
      - {case: annotated addresses replace the load balancer's and need the same permission, query: moved.n A, answer: "moved.n 60 A 8.8.9.1\nmoved.n 60 A 10.20.0.9"}
      - {case: annotated addresses of both families, query: moved.n AAAA, answer: "moved.n 60 AAAA 2600:9::1"}
      - {case: clients inside the cluster get the clusterIP, query: moved.n A, view: c1, answer: moved.n 60 A 10.1.0.4}
      - {case: an annotated address applies before the load balancer has one, query: early.n A, answer: early.n 60 A 8.8.9.5}

  - federation: load balancers with host names, returned as CNAME records
    zone: "loadBalancerNames: cname, externalMode: ordered, services: [{name: flat, namespace: n, loadBalancerNames: addresses}]"
    clusters:
      - name: c1
        config: "region: us, insideIngressCidrs: [10.20.0.0/16]"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: alias, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: LB1.cloud.test.}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.8, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: lb8.cloud.test}, {hostname: lb9.cloud.test}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: mixed, namespace: n, annotations: {signpost.dev/ttl: "20"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: lb2.cloud.test}, {ip: 8.8.1.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n, annotations: {signpost.dev/weight: "0"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: lb3.cloud.test}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: flat, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: lb4.cloud.test}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: own, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.5, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: alias.n.example.com}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: inside, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.7, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: lb7.cloud.test}, {ip: 10.20.0.7}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: static, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.6, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{hostname: lb6.cloud.test}]}}}
      - name: c2
        config: "region: asia"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: mixed, namespace: n, annotations: {signpost.dev/weight: "0"}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, ports: [{port: 53, protocol: UDP}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.3}, {ip: 8.8.2.4}]}}}
    records: "static.n TXT it-is-mine"
    cases:
      - {case: A returns the CNAME record, query: alias.n A, answer: &alias "alias.n 30 CNAME lb1.cloud.test."}
      - {case: AAAA returns the CNAME record, query: alias.n AAAA, answer: *alias}
      - {case: SRV at the service name returns the CNAME record, query: alias.n SRV, answer: *alias}
      - {case: CNAME returns the CNAME record, query: alias.n CNAME, answer: *alias}
      - {case: ANY returns the CNAME record, query: alias.n ANY, answer: *alias}
      - {case: the name of a single backend is a CNAME record, query: c1.alias.n A, answer: c1.alias.n 30 CNAME lb1.cloud.test.}
      - {case: SRV has the host name as its target, query: _http._tcp.alias.n SRV, answer: _http._tcp.alias.n 30 SRV 0 256 80 lb1.cloud.test.}
      - {case: the host names of a cluster share its weight, query: _http._tcp.two.n SRV, answer: "_http._tcp.two.n 30 SRV 0 256 80 lb8.cloud.test.\n_http._tcp.two.n 30 SRV 0 256 80 lb9.cloud.test."}
      - {case: clients in other clusters get the CNAME record, query: alias.n A, view: c2, answer: *alias}
      - {case: clients inside the cluster get the clusterIP, query: alias.n A, view: c1, answer: alias.n 30 A 10.1.0.1}
      - {case: clients inside the cluster get no CNAME record for other types, query: alias.n AAAA, view: c1, authority: &nodata30 "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: the CNAME record of the cluster that is not drained, query: mixed.n A, answer: &mixed "mixed.n 20 CNAME lb2.cloud.test."}
      - {case: clients in the drained cluster get the CNAME record, query: mixed.n A, view: c2, answer: *mixed}
      - {case: the addresses of the cluster that is not drained, query: drained.n A, answer: "drained.n 30 A 8.8.2.3\ndrained.n 30 A 8.8.2.4"}
      - {case: the answer has only the address families of that cluster, query: drained.n AAAA, authority: *nodata30}
      - {case: the answer has the ports of that cluster, query: drained.n SRV, answer: drained.n 30 SRV 0 256 53 c2.drained.n, additional: "c2.drained.n 30 A 8.8.2.3\nc2.drained.n 30 A 8.8.2.4"}
      - {case: the name of a single backend ignores a drain, query: c1.drained.n A, answer: c1.drained.n 30 CNAME lb3.cloud.test.}
      - {case: a service with hostnames addresses has no address before the host name is resolved, query: flat.n A, authority: &pending "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: a host name inside the zone is replaced by the one that it stands for, query: own.n A, answer: own.n 30 CNAME lb1.cloud.test.}
      - {case: a host name with an address for clients inside is returned to other clusters, query: inside.n A, view: c2, answer: "inside.n 30 CNAME lb7.cloud.test."}
      - {case: a host name with an address for clients inside is hidden from external clients, query: inside.n A, authority: *pending}
      - {case: a name with static data has no CNAME record, query: static.n A, authority: *pending}
  - federation: settings of services in the configuration
    zone: "ttl: 60, externalMode: ordered, maxAnswers: 3, services: [
      {name: global, namespace: n, addresses: [107.194.17.44]},
      {name: near, namespace: n, internalMode: nearest, spare: 1, ttl: 7},
      {name: one, namespace: n, externalMode: single},
      {name: many, namespace: n, maxAnswers: 4},
      {name: nobody, namespace: n, addresses: [107.194.17.45]}]"
    clusters:
      - name: c1
        config: "region: us, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: global, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: near, namespace: n, annotations: {signpost.dev/ttl: "20"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: one, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.3}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: many, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.4}, {ip: 8.8.1.5}, {ip: 8.8.1.6}, {ip: 8.8.1.7}]}}}
      - name: c2
        config: "region: us, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: global, namespace: n}, spec: {type: NodePort, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: near, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.2}]}}}
      - name: c3
        config: "region: asia"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: near, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.3.2}]}}}
    cases:
      - {case: a global address replaces the addresses of the load balancers, query: global.n A, answer: global.n 60 A 107.194.17.44}
      - {case: clients inside a cluster get its clusterIP before the global address, query: global.n A, view: c1, answer: "global.n 60 A 10.1.0.1\n--\nglobal.n 60 A 107.194.17.44"}
      - {case: a cluster without a load balancer has the global address, query: global.n A, view: c2, answer: "global.n 60 A 10.2.0.1\n--\nglobal.n 60 A 107.194.17.44"}
      - {case: clients in a cluster without the service get the global address, query: global.n A, view: c3, answer: global.n 60 A 107.194.17.44}
      - {case: SRV targets of all clusters have the global address, query: _http._tcp.global.n SRV, answer: "_http._tcp.global.n 60 SRV 0 256 80 c1.global.n\n_http._tcp.global.n 60 SRV 0 256 80 c2.global.n", additional: "c1.global.n 60 A 107.194.17.44\nc2.global.n 60 A 107.194.17.44"}
      - {case: a configured service that no cluster exports does not exist, query: nobody.n A, rcode: NXDOMAIN, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 60"}
      - {case: 'mode nearest with a spare address, and a configured TTL instead of the annotation', query: near.n A, view: c1, answer: "near.n 7 A 10.1.0.2\n--\nnear.n 7 A 8.8.2.2"}
      - {case: the mode that is not configured is that of the zone, query: near.n A, answer: "near.n 7 A 8.8.1.2\nnear.n 7 A 8.8.2.2\nnear.n 7 A 8.8.3.2"}
      - {case: SRV contains all bands in every mode, query: _http._tcp.near.n SRV, view: c1, answer: "_http._tcp.near.n 7 SRV 0 256 80 c1.near.n\n--\n_http._tcp.near.n 7 SRV 10 256 80 c2.near.n\n--\n_http._tcp.near.n 7 SRV 20 256 80 c3.near.n", additional: "c1.near.n 7 A 10.1.0.2\nc2.near.n 7 A 8.8.2.2\nc3.near.n 7 A 8.8.3.2"}
      - {case: mode single, query: one.n A, answer: one.n 60 A 8.8.1.3}
      - {case: a higher maxAnswers than the zone's, query: many.n A, answer: "many.n 60 A 8.8.1.4\nmany.n 60 A 8.8.1.5\nmany.n 60 A 8.8.1.6\nmany.n 60 A 8.8.1.7"}

  - federation: weights of clusters
    clusters:
      - name: c1
        config: "weight: 0"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: part, namespace: n, annotations: {signpost.dev/weight: "100"}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.2}]}}}
      - name: c2
        config: "weight: 7"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: part, namespace: n, annotations: {signpost.dev/weight: "50"}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.2}]}}}
      - name: c3
        config: "weight: 200"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: part, namespace: n, annotations: {signpost.dev/weight: "1"}}, spec: {type: LoadBalancer, clusterIP: 10.3.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.3.2}]}}}
    cases:
      - {case: a cluster with weight 0 is drained, query: s.n SRV, answer: s.n 30 SRV 0 256 80 c2.s.n, additional: c2.s.n 30 A 8.8.2.1}
      - {case: 'the annotation is a percentage of the cluster''s weight, rounded up', query: part.n SRV, answer: "part.n 30 SRV 0 512 80 c2.part.n\npart.n 30 SRV 0 256 80 c3.part.n", additional: "c2.part.n 30 A 8.8.2.2\nc3.part.n 30 A 8.8.3.2"}
