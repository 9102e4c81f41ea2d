# docs/traffic.md; docs/reference/answers.md, "Order".
federations:
  - federation: a primary, a standby and a cluster that is not listed
    zone: "order: [a, b], families: any"
    down: ['104.16.1.2']
    suspect: ['104.16.1.3']
    clusters:
      - name: a
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: dead, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: suspect, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.3'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n, annotations: {signpost.dev/weight: '0'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.4'}]}}}
      - name: b
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}, {ip: '2606:4700::2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: dead, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: suspect, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.3'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: drained, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.4'}]}}}
      - name: c
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.3.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: other, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.3.2'}]}}}
    cases:
      - {case: clients get only the primary, query: web.n A, answer: web.n 30 A 104.16.1.1}
      - {case: a pod in the standby gets the load balancer of the primary, query: web.n A, view: b, answer: web.n 30 A 104.16.1.1}
      - {case: SRV has only the primary, query: _http._tcp.web.n SRV, answer: _http._tcp.web.n 30 SRV 0 256 80 a.web.n, additional: a.web.n 30 A 104.16.1.1}
      - {case: a family that only the standby has is missing, query: web.n AAAA, authority: "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: the standby replaces a dead primary, query: dead.n A, answer: dead.n 30 A 104.16.2.2}
      - {case: pods stay in a primary whose load balancer is dead, query: dead.n A, view: a, answer: dead.n 30 A 10.1.0.1}
      - {case: the standby replaces a suspect primary, query: suspect.n A, answer: suspect.n 30 A 104.16.2.3}
      - {case: the standby replaces a drained primary, query: drained.n A, answer: drained.n 30 A 104.16.2.4}
      - {case: the name of a single cluster ignores the order, query: c.web.n A, answer: c.web.n 30 A 104.16.3.1}
      - {case: a name that only unlisted clusters have is SERVFAIL, query: other.n A, rcode: SERVFAIL, notAuthoritative: true}
  - federation: standbys by annotation
    clusters:
      - name: a
        massUnready: true
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}]}}}
      - name: b
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n, annotations: {signpost.dev/priority: '2'}}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}]}}}
      - name: c
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n, annotations: {signpost.dev/priority: '1'}}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.3.1'}]}}}
    cases:
      - {case: the lowest priority takes over after a mass loss of readiness, query: web.n A, answer: web.n 30 A 104.16.3.1}
