# docs/reference/answers.md, "Load": the answers after the load has been constant for a long time.
# The tests of crates/core cover the gradual change and the share of answers.
federations:
  - federation: three clusters, one of them overloaded
    clusters:
      - name: full
        config: "region: r1, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: annotated, namespace: n, annotations: {signpost.dev/load: '1'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: object, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.2}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: object, namespace: n}, spec: {load: 0.97, validForSeconds: 600, measuredAt: '2026-01-01T00:00:00Z'}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: calm, namespace: n, annotations: {signpost.dev/load: '1'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.3}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: calm, namespace: n}, spec: {load: 0.1, validForSeconds: 600}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: expired, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.4}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: expired, namespace: n}, spec: {load: 1, validForSeconds: 10}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: everywhere, namespace: n, annotations: {signpost.dev/load: '1'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.5, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.5}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: alone, namespace: n, annotations: {signpost.dev/load: '1'}}, spec: {clusterIP: 10.1.0.6, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: nobody, namespace: n}, spec: {load: 1}}
      - name: near
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: annotated, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: object, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: calm, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.3}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: expired, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.4}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: everywhere, namespace: n, annotations: {signpost.dev/load: '0.99'}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.5, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.5}]}}}
      - name: far
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: annotated, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.3.1}]}}}
    cases:
      - {case: an overloaded cluster is last for its own clients, query: annotated.n A, view: full, answer: "annotated.n 30 A 104.16.2.1\n--\nannotated.n 30 A 104.16.3.1\n--\nannotated.n 30 A 10.1.0.1"}
      - {case: an overloaded cluster is last for clients in other clusters, query: annotated.n A, view: near, answer: "annotated.n 30 A 10.2.0.1\n--\nannotated.n 30 A 104.16.3.1\n--\nannotated.n 30 A 104.16.1.1"}
      - {case: an overloaded cluster is omitted for external clients, query: annotated.n A, answer: "annotated.n 30 A 104.16.2.1\nannotated.n 30 A 104.16.3.1"}
      - case: SRV contains an overloaded cluster last and with the lowest weight
        query: _http._tcp.annotated.n SRV
        view: full
        answer: |
          _http._tcp.annotated.n 30 SRV 0 25600 80 near.annotated.n
          --
          _http._tcp.annotated.n 30 SRV 10 25600 80 far.annotated.n
          --
          _http._tcp.annotated.n 30 SRV 20 256 80 full.annotated.n
        additional: |
          near.annotated.n 30 A 104.16.2.1
          far.annotated.n 30 A 104.16.3.1
          full.annotated.n 30 A 10.1.0.1
      - {case: the name of a single backend ignores load, query: full.annotated.n A, view: full, answer: full.annotated.n 30 A 10.1.0.1}
      - {case: a ServiceLoad object reports load, query: object.n A, view: full, answer: "object.n 30 A 104.16.2.2\n--\nobject.n 30 A 10.1.0.2"}
      - {case: a ServiceLoad object takes precedence over the annotation, query: calm.n A, view: full, answer: "calm.n 30 A 10.1.0.3\n--\ncalm.n 30 A 104.16.2.3"}
      - {case: an expired report is ignored, query: expired.n A, view: full, answer: "expired.n 30 A 10.1.0.4\n--\nexpired.n 30 A 104.16.2.4"}
      - {case: load is ignored if all clusters are overloaded, query: everywhere.n A, view: full, answer: "everywhere.n 30 A 10.1.0.5\n--\neverywhere.n 30 A 104.16.2.5"}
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
    cases:
      - {case: services of an overloaded cluster are last for its own clients, query: web.n A, view: full, answer: "web.n 30 A 104.16.2.1\n--\nweb.n 30 A 10.1.0.1"}
      - {case: services of an overloaded cluster are omitted for external clients, query: web.n A, answer: web.n 30 A 104.16.2.1}
