# docs/reference/answers.md, "Readiness". Clusters with `apiServer` follow the rules for API servers, whose controllers
# create EndpointSlices.
federations:
  - federation: Services of an API server without EndpointSlices
    clusters:
      - name: a
        apiServer: true
        manifests: |
          # Patroni empties the Endpoints object while it has no leader, and Kubernetes deletes the mirrored EndpointSlice.
          {apiVersion: v1, kind: Service, metadata: {name: postgres, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: postgresql, port: 5432}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: selected, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, selector: {app: web}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: nowhere, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.3}]}}}
      - name: b
        apiServer: true
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: postgres, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: postgresql, port: 5432}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: postgres-1, namespace: n, labels: {kubernetes.io/service-name: postgres}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.1], conditions: {ready: true}}], ports: [{name: postgresql, port: 5432}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: selected, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, selector: {app: web}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.2}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: selected-1, namespace: n, labels: {kubernetes.io/service-name: selected}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.2]}], ports: [{name: http, port: 8080}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: nowhere, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.3}]}}}
    cases:
      - {case: a Service without selector and EndpointSlice is not ready, query: postgres.n A, answer: postgres.n 30 A 104.16.2.1}
      - {case: the same applies to the clients of its cluster, query: postgres.n A, view: a, answer: postgres.n 30 A 104.16.2.1}
      - {case: SRV records omit the cluster, query: _postgresql._tcp.postgres.n SRV, answer: _postgresql._tcp.postgres.n 30 SRV 0 256 5432 b.postgres.n, additional: b.postgres.n 30 A 104.16.2.1}
      - {case: a Service with a selector is not ready after 30 s without EndpointSlices, query: selected.n A, answer: selected.n 30 A 104.16.2.2}
      - {case: all clusters are returned if none has an EndpointSlice, query: nowhere.n A, answer: "nowhere.n 30 A 104.16.1.3\nnowhere.n 30 A 104.16.2.3"}
  - federation: EndpointSlices without the ports of their Service
    clusters:
      - name: a
        apiServer: true
        config: "export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.1], conditions: {ready: true}}], ports: null}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, selector: {app: web}, ports: [{name: http, port: 80}, {name: metrics, port: 90}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.2}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: two-1, namespace: n, labels: {kubernetes.io/service-name: two}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.2], conditions: {ready: true}}], ports: [{name: http, port: 8080}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: neither, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, selector: {app: web}, ports: [{name: http, port: 80}, {name: metrics, port: 90}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.3}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: neither-1, namespace: n, labels: {kubernetes.io/service-name: neither}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.3], conditions: {ready: true}}], ports: [{name: http, port: 8080}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: cilium-ingress, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}, {name: https, port: 443}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.4}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: cilium-ingress-1, namespace: n, labels: {kubernetes.io/service-name: cilium-ingress}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.4], conditions: {ready: true}}], ports: [{port: 9999}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: pods, namespace: n}, spec: {clusterIP: None, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: pods-1, namespace: n, labels: {kubernetes.io/service-name: pods}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.5], conditions: {ready: true}}], ports: null}
      - name: b
        apiServer: true
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.1], conditions: {ready: true}}], ports: [{name: http, port: 8080}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.2, selector: {app: web}, ports: [{name: http, port: 80}, {name: metrics, port: 90}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.2}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: two-1, namespace: n, labels: {kubernetes.io/service-name: two}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.2], conditions: {ready: true}}], ports: [{name: http, port: 8080}, {name: metrics, port: 9090}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: neither, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.3, selector: {app: web}, ports: [{name: http, port: 80}, {name: metrics, port: 90}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.3}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: neither-1, namespace: n, labels: {kubernetes.io/service-name: neither}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.3], conditions: {ready: true}}], ports: [{name: http, port: 8080}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: cilium-ingress, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.4, ports: [{name: http, port: 80}, {name: https, port: 443}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.4}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: cilium-ingress-1, namespace: n, labels: {kubernetes.io/service-name: cilium-ingress}}, addressType: IPv4, endpoints: [{addresses: [10.102.0.4], conditions: {ready: true}}], ports: [{port: 9999}]}
      - name: c
        apiServer: true
        config: "export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: ClusterIP, clusterIP: 10.3.0.2, selector: {app: web}, ports: [{name: http, port: 80}, {name: metrics, port: 90}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: two-1, namespace: n, labels: {kubernetes.io/service-name: two}}, addressType: IPv4, endpoints: [{addresses: [10.103.0.2], conditions: {ready: true}}], ports: [{name: metrics, port: 9090}]}
    cases:
      - {case: a cluster is omitted if its endpoints have no port, query: web.n A, answer: "web.n 30 A 104.16.2.1"}
      - {case: a cluster that serves one of two ports stays in the answer, query: two.n A, answer: "two.n 30 A 104.16.1.2\ntwo.n 30 A 104.16.2.2"}
      - {case: SRV records contain all clusters with a ready endpoint for the port, query: _http._tcp.two.n SRV, answer: "_http._tcp.two.n 30 SRV 0 256 80 a.two.n\n_http._tcp.two.n 30 SRV 0 256 80 b.two.n", additional: "a.two.n 30 A 104.16.1.2\nb.two.n 30 A 104.16.2.2"}
      - {case: SRV records omit clusters without a ready endpoint for the port, query: _metrics._tcp.two.n SRV, answer: "_metrics._tcp.two.n 30 SRV 0 256 90 b.two.n", additional: "b.two.n 30 A 104.16.2.2"}
      - {case: the same applies at the name of the service, query: two.n SRV, answer: "two.n 30 SRV 0 256 80 a.two.n\ntwo.n 30 SRV 0 256 80 b.two.n\ntwo.n 30 SRV 0 256 90 b.two.n", additional: "a.two.n 30 A 104.16.1.2\nb.two.n 30 A 104.16.2.2"}
      - {case: the same applies to the own cluster of the client, query: _http._tcp.two.n SRV, view: c, answer: "_http._tcp.two.n 30 SRV 10 256 80 a.two.n\n_http._tcp.two.n 30 SRV 10 256 80 b.two.n", additional: "a.two.n 30 A 104.16.1.2\nb.two.n 30 A 104.16.2.2"}
      - {case: the own cluster of the client comes first if it has a ready endpoint for the port, query: _metrics._tcp.two.n SRV, view: c, answer: "_metrics._tcp.two.n 30 SRV 0 256 90 c.two.n\n--\n_metrics._tcp.two.n 30 SRV 10 256 90 b.two.n", additional: "c.two.n 30 A 10.3.0.2\nb.two.n 30 A 104.16.2.2"}
      - {case: all clusters are returned if none has a ready endpoint for the port, query: _metrics._tcp.neither.n SRV, answer: "_metrics._tcp.neither.n 30 SRV 0 256 90 a.neither.n\n_metrics._tcp.neither.n 30 SRV 0 256 90 b.neither.n", additional: "a.neither.n 30 A 104.16.1.3\nb.neither.n 30 A 104.16.2.3"}
      - {case: an EndpointSlice without selector can have a port of another name, query: cilium-ingress.n A, answer: "cilium-ingress.n 30 A 104.16.1.4\ncilium-ingress.n 30 A 104.16.2.4"}
      - {case: pods of a headless Service need no port, query: pods.n A, view: a, answer: "pods.n 30 A 10.101.0.5"}
  - federation: a cluster in which most services became unready at once
    clusters:
      - name: a
        config: "region: r1"
        massUnready: true
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: only, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.2}]}}}
      - name: b
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
    cases:
      - {case: the cluster comes behind farther ones, query: web.n A, view: a, answer: "web.n 30 A 104.16.2.1\n--\nweb.n 30 A 10.1.0.1"}
      - {case: external clients do not get it, query: web.n A, answer: web.n 30 A 104.16.2.1}
      - {case: SRV records contain it with the last priority, query: _http._tcp.web.n SRV, answer: "_http._tcp.web.n 30 SRV 0 256 80 b.web.n\n--\n_http._tcp.web.n 30 SRV 10 256 80 a.web.n", additional: "b.web.n 30 A 104.16.2.1\na.web.n 30 A 104.16.1.1"}
      - {case: a service that no other cluster has stays, query: only.n A, answer: only.n 30 A 104.16.1.2}
