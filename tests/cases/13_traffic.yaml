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
  - federation: a primary with min-ready
    zone: "order: [a, b]"
    clusters:
      - name: a
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: few, namespace: n, annotations: {signpost.dev/min-ready: '2'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: few-1, namespace: n, labels: {kubernetes.io/service-name: few}}, ports: [{name: http, port: 80}], endpoints: [{addresses: ['10.9.0.1']}, {addresses: ['10.9.0.2'], conditions: {ready: false}}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: enough, namespace: n, annotations: {signpost.dev/min-ready: '2'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.2'}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: enough-1, namespace: n, labels: {kubernetes.io/service-name: enough}}, ports: [{name: http, port: 80}], endpoints: [{addresses: ['10.9.0.1']}, {addresses: ['10.9.0.2']}, {addresses: ['10.9.0.3'], conditions: {ready: false}}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: dual, namespace: n, annotations: {signpost.dev/min-ready: '2'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.3'}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: dual-1, namespace: n, labels: {kubernetes.io/service-name: dual}}, ports: [{name: http, port: 80}], endpoints: [{addresses: ['10.9.0.1']}]}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv6, metadata: {name: dual-2, namespace: n, labels: {kubernetes.io/service-name: dual}}, ports: [{name: http, port: 80}], endpoints: [{addresses: ['fd00::1']}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: rollout, namespace: n, annotations: {signpost.dev/min-ready: '50%'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.4'}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: rollout-1, namespace: n, labels: {kubernetes.io/service-name: rollout}}, ports: [{name: http, port: 80}], endpoints: [{addresses: ['10.9.0.1']}, {addresses: ['10.9.0.2'], conditions: {ready: false}}, {addresses: ['10.9.0.3'], conditions: {ready: false, terminating: true}}, {addresses: ['10.9.0.4'], conditions: {ready: false, terminating: true}}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: third, namespace: n, annotations: {signpost.dev/min-ready: '50%'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.5'}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: third-1, namespace: n, labels: {kubernetes.io/service-name: third}}, ports: [{name: http, port: 80}], endpoints: [{addresses: ['10.9.0.1']}, {addresses: ['10.9.0.2'], conditions: {ready: false}}, {addresses: ['10.9.0.3'], conditions: {ready: false}}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: alone, namespace: n, annotations: {signpost.dev/min-ready: '2'}}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.6'}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: alone-1, namespace: n, labels: {kubernetes.io/service-name: alone}}, ports: [{name: http, port: 80}], endpoints: [{addresses: ['10.9.0.1']}]}
      - name: b
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: few, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: enough, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.2'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: dual, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.3'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: rollout, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.4'}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: third, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.5'}]}}}
    cases:
      - {case: the standby replaces a primary with too few pods, query: few.n A, answer: few.n 30 A 104.16.2.1}
      - {case: pods leave their own cluster too, query: few.n A, view: a, answer: few.n 30 A 104.16.2.1}
      - {case: the minimum is enough, query: enough.n A, answer: enough.n 30 A 104.16.1.2}
      - {case: a dual-stack pod counts once, query: dual.n A, answer: dual.n 30 A 104.16.2.3}
      - {case: terminating pods do not lower the percentage, query: rollout.n A, answer: rollout.n 30 A 104.16.1.4}
      - {case: unready pods lower the percentage, query: third.n A, answer: third.n 30 A 104.16.2.5}
      - {case: too few pods are better than none, query: alone.n A, answer: alone.n 30 A 104.16.1.6}
