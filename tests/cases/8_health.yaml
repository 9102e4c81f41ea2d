# docs/reference/answers.md, "Backends in an answer" and "Order"; docs/reference/health.md, "Verdicts".
# crates/core/src/health/ tests how verdicts change.
federations:
  - federation: addresses that are down
    down: ['104.16.1.1', '104.16.1.2', '104.16.1.5', '104.16.2.5', '104.16.1.6', '2001:db8::1']
    clusters:
      - name: a
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.2'}, {ip: '104.16.1.3'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.5'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.6'}]}}}
      - name: b
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.5'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n, annotations: {signpost.dev/weight: '0'}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.6'}]}}}
      - name: c
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.3.1'}]}}}
    cases:
      - {case: a down address is omitted for external clients, query: web.n A, answer: "web.n 30 A 104.16.2.1\nweb.n 30 A 104.16.3.1"}
      - {case: a down address is omitted for clients in other clusters, query: web.n A, view: b, answer: "web.n 30 A 10.2.0.1\n--\nweb.n 30 A 104.16.3.1"}
      - {case: health does not affect the clusterIP, query: web.n A, view: a, answer: "web.n 30 A 10.1.0.1\n--\nweb.n 30 A 104.16.2.1\n--\nweb.n 30 A 104.16.3.1"}
      - {case: the name of a single backend ignores health, query: a.web.n A, answer: a.web.n 30 A 104.16.1.1}
      - {case: a cluster whose addresses are down is omitted from SRV, query: _http._tcp.web.n SRV, view: c, answer: "_http._tcp.web.n 30 SRV 0 256 80 c.web.n\n--\n_http._tcp.web.n 30 SRV 10 256 80 b.web.n", additional: "c.web.n 30 A 10.3.0.1\nb.web.n 30 A 104.16.2.1"}
      - {case: another address of the same cluster is returned, query: two.n A, answer: "two.n 30 A 104.16.1.3\ntwo.n 30 A 104.16.2.2"}
      - {case: all addresses are returned for at most 5 s if all are down, query: all.n A, answer: "all.n 5 A 104.16.1.5\nall.n 5 A 104.16.2.5"}
      - {case: SRV contains all clusters for at most 5 s if all are down, query: _http._tcp.all.n SRV, view: c, answer: "_http._tcp.all.n 5 SRV 0 256 80 a.all.n\n_http._tcp.all.n 5 SRV 0 256 80 b.all.n", additional: "a.all.n 5 A 104.16.1.5\nb.all.n 5 A 104.16.2.5"}
      - {case: a drained cluster that works replaces a down one, query: drained.n A, answer: drained.n 30 A 104.16.2.6}
  - federation: only a cluster that is still down has pods again
    down: ['104.16.1.1', '104.16.2.1']
    clusters:
      - name: a
        applications:
          shop:
            <<: &service {namespace: null, gateway: null, route: null, service: null, loadBalancer: {spec: {clusterIP: 10.1.0.1}}}
            slice: {endpoints: {conditions: {ready: false}}}
      - {name: b, applications: {shop: *service}}
    cases:
      - {case: a ready cluster that is down replaces a clusterIP without pods, query: web.shop A, view: a, answer: web.shop 5 A 104.16.2.1}
  - federation: addresses that nobody reaches
    suspect: ['104.16.1.1', '104.16.1.2', '104.16.1.4', '104.16.2.4', '104.16.1.5']
    clusters:
      - name: a
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.2'}, {ip: '104.16.1.3'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.4'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.5'}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: busy, namespace: n}, spec: {load: 0.1, validForSeconds: 600}}
      - name: b
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.4'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.5'}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: busy, namespace: n}, spec: {load: 1, validForSeconds: 600}}
      - name: d
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: other, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.4.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.4.1'}]}}}
    cases:
      - {case: a suspect address comes after all bands, query: web.n A, view: d, answer: "web.n 30 A 104.16.2.1\n--\nweb.n 30 A 104.16.1.1"}
      - {case: a suspect address comes last although its cluster has another one, query: two.n A, view: d, answer: "two.n 30 A 104.16.1.3\n--\ntwo.n 30 A 104.16.2.2\n--\ntwo.n 30 A 104.16.1.2"}
      - {case: suspect addresses keep the order of their bands, query: all.n A, view: d, answer: "all.n 30 A 104.16.1.4\n--\nall.n 30 A 104.16.2.4"}
      - {case: a suspect target has the last SRV priority, query: _http._tcp.web.n SRV, view: d, answer: "_http._tcp.web.n 30 SRV 0 256 443 b.web.n\n--\n_http._tcp.web.n 30 SRV 11 256 443 a.web.n", additional: "b.web.n 30 A 104.16.2.1\na.web.n 30 A 104.16.1.1"}
      - {case: load does not move clients to a suspect address, query: busy.n A, view: d, answer: "busy.n 30 A 104.16.2.5\n--\nbusy.n 30 A 104.16.1.5"}
  - federation: internalMode nearest with addresses that nobody reaches
    zone: "internalMode: nearest"
    suspect: ['104.16.1.1', '104.16.1.2', '104.16.1.4', '104.16.2.4', '104.16.1.5']
    clusters:
      - name: a
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.2'}, {ip: '104.16.1.3'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.4'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.5'}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: busy, namespace: n}, spec: {load: 0.1, validForSeconds: 600}}
      - name: b
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: two, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: all, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.4'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.5'}]}}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: busy, namespace: n}, spec: {load: 1, validForSeconds: 600}}
      - name: d
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: other, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.4.0.1, ports: [{name: http, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: '104.16.4.1'}]}}}
    cases:
      - {case: nearest takes the next band instead of a suspect address, query: web.n A, view: d, answer: web.n 30 A 104.16.2.1}
      - {case: nearest omits a suspect address beside a working one, query: two.n A, view: d, answer: two.n 30 A 104.16.1.3}
      - {case: the name of a cluster omits a suspect address beside a working one, query: a.two.n A, view: d, answer: a.two.n 30 A 104.16.1.3}
      - {case: nearest returns the best band if all addresses are suspect, query: all.n A, view: d, answer: all.n 30 A 104.16.1.4}
  - federation: an unresponsive cluster
    clusters:
      - name: a
        config: "region: r1"
        apiServer: true
        unresponsive: true
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: only, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.4'}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, ports: [{name: http, port: 80}], endpoints: [{addresses: [10.1.1.1]}]}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: only-1, namespace: n, labels: {kubernetes.io/service-name: only}}, addressType: IPv4, ports: [{name: http, port: 80}], endpoints: [{addresses: [10.1.1.1]}]}
      - name: b
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}]}}}
      - name: c
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.3.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: only, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.3.4'}]}}}
    cases:
      - {case: an unresponsive cluster is last for external clients, query: web.n A, answer: "web.n 30 A 104.16.2.1\nweb.n 30 A 104.16.3.1\n--\nweb.n 30 A 104.16.1.1"}
      - {case: an unresponsive cluster stays in its band, query: web.n A, view: c, answer: "web.n 30 A 10.3.0.1\n--\nweb.n 30 A 104.16.2.1\n--\nweb.n 30 A 104.16.1.1"}
      - {case: an unresponsive cluster comes first for its own clients, query: web.n A, view: a, answer: "web.n 30 A 10.1.0.1\n--\nweb.n 30 A 104.16.2.1\n--\nweb.n 30 A 104.16.3.1"}
      - {case: an unresponsive cluster comes before the next band, query: only.n A, view: b, answer: "only.n 30 A 104.16.1.4\n--\nonly.n 30 A 104.16.3.4"}
      - {case: the SRV priority of an unresponsive cluster is 2 higher, query: _http._tcp.web.n SRV, view: c, answer: "_http._tcp.web.n 30 SRV 0 256 80 c.web.n\n--\n_http._tcp.web.n 30 SRV 10 256 80 b.web.n\n--\n_http._tcp.web.n 30 SRV 12 256 80 a.web.n", additional: "c.web.n 30 A 10.3.0.1\nb.web.n 30 A 104.16.2.1\na.web.n 30 A 104.16.1.1"}
      - {case: the name of a single backend ignores missing events of the API server, query: a.web.n A, answer: a.web.n 30 A 104.16.1.1}
