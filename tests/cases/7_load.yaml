# docs/reference/answers.md, "Load": the answers after the load has been constant for a long time.
# The tests of crates/core cover autoscalers, the gradual change and the share of answers.
federations:
  - federation: three clusters, one of them overloaded
    clusters:
      - name: full
        config: "region: r1, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: busy, namespace: n}, spec: {load: 1, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: further, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.2}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: further, namespace: n}, spec: {load: 0.97, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: unknown, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.3}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: unknown, namespace: n}, spec: {load: 1, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: expired, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.4}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: expired, namespace: n}, spec: {load: 1, validForSeconds: 10}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: everywhere, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.5, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.5}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: everywhere, namespace: n}, spec: {load: 1, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: alone, namespace: n}, spec: {clusterIP: 10.1.0.6, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: alone, namespace: n}, spec: {load: 1, validForSeconds: 600}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: nobody, namespace: n}, spec: {load: 1, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: pair, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.7, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.7}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: pair, namespace: n}, spec: {load: 1, validForSeconds: 600}}
      - name: near
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: busy, namespace: n}, spec: {load: 0.5, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: further, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.2}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: further, namespace: n}, spec: {load: 0.8, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: unknown, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.3}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: expired, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.4}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: expired, namespace: n}, spec: {load: 0.5, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: everywhere, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.5, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.5}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: everywhere, namespace: n}, spec: {load: 0.99, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: pair, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.7, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.7}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: pair, namespace: n}, spec: {load: 0.5, validForSeconds: 600}}
      - name: far
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.3.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: further, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.3.2}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: further, namespace: n}, spec: {load: 0.5, validForSeconds: 600}}
    cases:
      - {case: an overloaded cluster is last for its own clients, query: busy.n A, view: full, answer: "busy.n 5 A 104.16.2.1\n--\nbusy.n 5 A 104.16.3.1\n--\nbusy.n 5 A 10.1.0.1"}
      - {case: load does not affect clients with a nearer cluster, query: busy.n A, view: near, answer: "busy.n 30 A 10.2.0.1\n--\nbusy.n 30 A 104.16.1.1\n--\nbusy.n 30 A 104.16.3.1"}
      - {case: an overloaded cluster is omitted for external clients, query: pair.n A, answer: "pair.n 5 A 104.16.2.7"}
      - case: SRV contains an overloaded cluster last
        query: _http._tcp.busy.n SRV
        view: full
        answer: |
          _http._tcp.busy.n 5 SRV 0 256 80 near.busy.n
          --
          _http._tcp.busy.n 5 SRV 10 256 80 far.busy.n
          --
          _http._tcp.busy.n 5 SRV 20 256 80 full.busy.n
        additional: |
          near.busy.n 5 A 104.16.2.1
          far.busy.n 5 A 104.16.3.1
          full.busy.n 5 A 10.1.0.1
      - {case: the name of a single backend ignores load, query: full.busy.n A, view: full, answer: full.busy.n 30 A 10.1.0.1}
      - {case: clients pass a neighbour without room, query: further.n A, view: full, answer: "further.n 5 A 104.16.3.2\n--\nfurther.n 5 A 104.16.2.2\n--\nfurther.n 5 A 10.1.0.2"}
      - {case: a cluster without a load takes no clients, query: unknown.n A, view: full, answer: "unknown.n 30 A 10.1.0.3\n--\nunknown.n 30 A 104.16.2.3"}
      - {case: an expired report is ignored, query: expired.n A, view: full, answer: "expired.n 30 A 10.1.0.4\n--\nexpired.n 30 A 104.16.2.4"}
      - {case: nothing moves if all clusters are overloaded, query: everywhere.n A, view: full, answer: "everywhere.n 30 A 10.1.0.5\n--\neverywhere.n 30 A 104.16.2.5"}
      - {case: an overloaded cluster is returned if no other cluster has the service, query: alone.n A, view: full, answer: alone.n 30 A 10.1.0.6}
      - {case: a ServiceLoad object without a Service creates no name, query: nobody.n A, view: full, rcode: NXDOMAIN, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
  - federation: a ClusterLoad object with an overloaded cluster
    clusters:
      - name: full
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: web, namespace: n}, spec: {load: 0.1, validForSeconds: 600}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ClusterLoad, metadata: {name: cluster}, spec: {load: 1, validForSeconds: 600}}
      - name: other
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ClusterLoad, metadata: {name: cluster}, spec: {load: 0.5, validForSeconds: 600}}
    cases:
      - {case: services of an overloaded cluster are last for its own clients, query: web.n A, view: full, answer: "web.n 5 A 104.16.2.1\n--\nweb.n 5 A 10.1.0.1"}
      - {case: services of an overloaded cluster are omitted for external clients, query: web.n A, answer: web.n 5 A 104.16.2.1}
