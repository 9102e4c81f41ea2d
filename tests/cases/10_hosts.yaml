# docs/hosts.md and docs/reference/answers.md, "Host names". All Gateways are in the namespace `infra`.
federations:
  - federation: one host name in three clusters
    schema: hosts
    clusters:
      - name: a
        config: "region: eu-west-1"
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: shop, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: shop}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: own, namespace: shop}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['own.shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: ttl, namespace: shop, annotations: {signpost.dev/ttl: '10'}}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['ttl.shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: drained, namespace: shop, annotations: {signpost.dev/weight: '0'}}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['drained.shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: busy, namespace: shop}, spec: {clusterIP: 10.0.0.1, selector: {app: busy}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: busy, namespace: shop}, spec: {load: 1, validForSeconds: 600}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: busy-1, namespace: shop, labels: {kubernetes.io/service-name: busy}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: busy, namespace: shop}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['busy.shop.example.com'], rules: [{backendRefs: [{name: busy, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
      - name: b
        config: "region: eu-west-1"
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.2.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: shop, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: shop}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.com', 'drained.shop.example.com', 'busy.shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: signpost.dev/v1alpha1, kind: ServiceLoad, metadata: {name: web, namespace: shop}, spec: {load: 0.1, validForSeconds: 600}}
      - name: c
        config: "region: us-east-1"
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.3.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: shop, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: shop}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: login, namespace: other}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['login.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: foreign, namespace: shop}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.org'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
    cases:
      - {case: external clients get the Gateways of all clusters, query: shop A, answer: "shop 30 A 104.16.1.1\nshop 30 A 104.16.2.1\nshop 30 A 104.16.3.1"}
      - {case: internal clients get the Gateway of their cluster first, query: shop A, view: b, answer: "shop 30 A 104.16.2.1\n--\nshop 30 A 104.16.1.1\n--\nshop 30 A 104.16.3.1"}
      - {case: a host name can be below another one, query: own.shop A, answer: "own.shop 30 A 104.16.1.1"}
      - {case: an annotation of a route lowers the TTL, query: ttl.shop A, answer: "ttl.shop 10 A 104.16.1.1"}
      - {case: an annotation of a route drains its cluster, query: drained.shop A, answer: "drained.shop 30 A 104.16.2.1"}
      - {case: the load of a backend Service applies to the host name, query: busy.shop A, answer: "busy.shop 5 A 104.16.2.1"}
      - {case: a host name has no SRV records, query: shop SRV, authority: &nodata "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: a host name has no names for clusters, query: a.shop A, rcode: NXDOMAIN, authority: &nx "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: backend Services have no names in the zone, query: web.shop A, rcode: NXDOMAIN, authority: *nx}
      - {case: by default a namespace only gets the names below its own label, query: login A, rcode: NXDOMAIN, authority: *nx}
      - {case: names outside the zone are not served, query: shop.example.org. A, rcode: REFUSED, notAuthoritative: true, error: 20}
  - federation: readiness of applications and gateways
    schema: hosts
    zone: "claims: [{suffix: example.com, namespaces: all}]"
    clusters:
      - name: a
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: broken, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.2'}], conditions: [{type: Programmed, status: 'False', reason: Invalid}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: certless, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.3'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}], listeners: [{name: https, conditions: [{type: Programmed, status: 'False', reason: Invalid}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: pending, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: idle, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: idle}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: idle-1, namespace: n, labels: {kubernetes.io/service-name: idle}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: false}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: unprogrammed, namespace: n}, spec: {parentRefs: [{name: broken, namespace: infra}], hostnames: ['unprogrammed.example.com', 'two.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: broken, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: two, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['two.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: rejected, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['rejected.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'False', reason: Invalid}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: unresolved, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['unresolved.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}, {type: ResolvedRefs, status: 'False', reason: Invalid}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: idle, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['idle.example.com', 'redirected.example.com', 'nowhere.example.com'], rules: [{backendRefs: [{name: idle, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: missing, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['missing.example.com'], rules: [{backendRefs: [{name: none, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: redirect, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['redirected.example.com', 'plain.example.com'], rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: weightless, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['weightless.example.com'], rules: [{backendRefs: [{name: idle, port: 80}, {name: web, port: 80, weight: 0}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: split, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['split.example.com'], rules: [{backendRefs: [{name: idle, port: 80}, {name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: certless, namespace: n}, spec: {parentRefs: [{name: certless, namespace: infra}], hostnames: ['certless.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: certless, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: off, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['off.example.com'], rules: [{backendRefs: [{name: web, port: 80, weight: 0}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: plain, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra, sectionName: http}], hostnames: ['cleartext.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra, sectionName: http}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: secure, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra, sectionName: https}], hostnames: ['cleartext.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra, sectionName: https}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'False', reason: Invalid}]}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: old, namespace: n, annotations: {signpost.dev/hostname: 'moving.example.com, moved.example.com'}}, spec: {type: LoadBalancer, clusterIP: 10.0.0.2, selector: {app: old}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.7}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: old-1, namespace: n, labels: {kubernetes.io/service-name: old}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: moving, namespace: n}, spec: {parentRefs: [{name: pending, namespace: infra}], hostnames: ['moving.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: pending, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: moved, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['moved.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: pending, namespace: n}, spec: {parentRefs: [{name: pending, namespace: infra}], hostnames: ['pending.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: pending, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: orphan, namespace: n}, spec: {parentRefs: [{name: none, namespace: infra}], hostnames: ['orphan.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: none, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
      - name: b
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.2.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: idle, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: idle}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: idle-1, namespace: n, labels: {kubernetes.io/service-name: idle}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: false}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: all, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['off.example.com', 'unprogrammed.example.com', 'rejected.example.com', 'unresolved.example.com', 'idle.example.com', 'missing.example.com', 'redirected.example.com', 'weightless.example.com', 'split.example.com', 'certless.example.com', 'plain.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: nowhere, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['nowhere.example.com'], rules: [{backendRefs: [{name: idle, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
    cases:
      - {case: a Gateway that is not programmed removes its cluster, query: unprogrammed A, answer: "unprogrammed 30 A 104.16.2.1"}
      - {case: a route that is not accepted removes its cluster, query: rejected A, answer: "rejected 30 A 104.16.2.1"}
      - {case: unresolved references remove the cluster, query: unresolved A, answer: "unresolved 30 A 104.16.2.1"}
      - {case: an application without ready pods removes its cluster, query: idle A, answer: "idle 30 A 104.16.2.1"}
      - {case: the same applies to the clients in this cluster, query: idle A, view: a, answer: "idle 30 A 104.16.2.1"}
      - {case: a missing backend Service is not ready, query: missing A, answer: "missing 30 A 104.16.2.1"}
      - {case: a redirect does not hide an application without ready pods, query: redirected A, answer: "redirected 30 A 104.16.2.1"}
      - {case: a redirect does not count beside a route with backends, query: plain A, answer: "plain 30 A 104.16.2.1"}
      - {case: backends with the weight 0 do not count, query: weightless A, answer: "weightless 30 A 104.16.2.1"}
      - {case: a route whose backends all have the weight 0 is not ready, query: off A, answer: "off 30 A 104.16.2.1"}
      - {case: a route that is not accepted adds no HTTPS record, query: cleartext HTTPS, authority: *nodata}
      - {case: a Service keeps its name until a route is ready, query: moving A, answer: "moving 30 A 104.16.1.7"}
      - {case: a ready route replaces the Service, query: moved A, answer: "moved 30 A 104.16.1.1"}
      - {case: one ready backend is sufficient, query: split A, answer: "split 30 A 104.16.1.1\nsplit 30 A 104.16.2.1"}
      - {case: a listener that is not programmed removes its cluster, query: certless A, answer: "certless 30 A 104.16.2.1"}
      - {case: only the working one of two Gateways is returned, query: two A, answer: "two 30 A 104.16.1.1"}
      - {case: all clusters are returned if none is ready, query: nowhere A, answer: "nowhere 30 A 104.16.1.1\nnowhere 30 A 104.16.2.1"}
      - {case: a name whose Gateway has no address yet has the short TTL, query: pending A, authority: *nx}
      - {case: a route without its Gateway has no name, query: orphan A, rcode: NXDOMAIN, authority: *nx}
  - federation: listeners and kinds of routes
    schema: hosts
    zone: "claims: [{suffix: example.com, namespaces: all}]"
    clusters:
      - name: a
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: apps, protocol: HTTP, port: 80, hostname: '*.apps.example.com', allowedRoutes: {namespaces: {from: All}}}, {name: exact, protocol: HTTP, port: 80, hostname: 'exact.example.com', allowedRoutes: {namespaces: {from: All}}}, {name: private, protocol: HTTP, port: 80, hostname: 'private.example.com'}, {name: grpc, protocol: HTTPS, port: 443, hostname: 'grpc.example.com', allowedRoutes: {namespaces: {from: All}}}, {name: tls, protocol: TLS, port: 8443, hostname: '*.db.example.com', allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.1'}, {type: IPAddress, value: '2606:4700::1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: ListenerSet, metadata: {name: set, namespace: n}, spec: {parentRef: {name: gw, namespace: infra}, listeners: [{name: set, protocol: HTTPS, port: 443, hostname: 'set.example.com'}]}, status: {conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: one, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['one.apps.example.com', 'other.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: unnamed, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra, sectionName: exact}], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra, sectionName: exact}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: private, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['private.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, metadata: {name: grpc, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['grpc.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: TLSRoute, metadata: {name: tls, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['pg.db.example.com', 'two.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: set, namespace: n}, spec: {parentRefs: [{kind: ListenerSet, name: set}], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {kind: ListenerSet, name: set}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: wide, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra, port: 443}], hostnames: ['*.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra, port: 443}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: ingress, namespace: n}, spec: {tls: [{hosts: [blog.example.com]}], rules: [{host: blog.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}, {host: wiki.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.9}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: mqtt, namespace: n, annotations: {external-dns.alpha.kubernetes.io/hostname: 'mqtt.example.com., broker.example.com'}}, spec: {type: LoadBalancer, clusterIP: 10.0.0.2, selector: {app: mqtt}, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.7}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: mqtt-1, namespace: n, labels: {kubernetes.io/service-name: mqtt}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: inside, namespace: n, annotations: {signpost.dev/hostname: db.inside.example.com}}, spec: {clusterIP: 10.0.0.3, selector: {app: inside}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: inside-1, namespace: n, labels: {kubernetes.io/service-name: inside}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
      - name: b
    cases:
      - {case: a listener with a wildcard serves the names of a route, query: one.apps A, answer: "one.apps 30 A 104.16.1.1"}
      - {case: a Gateway can have both families, query: one.apps AAAA, answer: "one.apps 30 AAAA 2606:4700::1"}
      - {case: the wildcard of a listener is not published without a route for it, query: three.apps A, rcode: NXDOMAIN, authority: *nx}
      - {case: a name that no listener serves does not exist, query: other A, rcode: NXDOMAIN, authority: *nx}
      - {case: a route without host names has that of its listener, query: exact A, answer: "exact 30 A 104.16.1.1"}
      - {case: by default a listener only allows routes of its namespace, query: private A, rcode: NXDOMAIN, authority: *nx}
      - {case: a GRPCRoute, query: grpc A, answer: "grpc 30 A 104.16.1.1"}
      - {case: a TLSRoute, query: pg.db A, answer: "pg.db 30 A 104.16.1.1"}
      - {case: a TLSRoute does not attach to an HTTP listener, query: two.apps A, rcode: NXDOMAIN, authority: *nx}
      - {case: a ListenerSet has the addresses of its Gateway, query: set A, answer: "set 30 A 104.16.1.1"}
      - {case: the wildcard of a route is narrowed to the names of its listeners, query: anything A, rcode: NXDOMAIN, authority: *nx}
      - {case: an Ingress, query: wiki A, answer: "wiki 30 A 104.16.1.9"}
      - {case: the annotation of a Service can have several names, query: broker A, answer: "broker 30 A 104.16.1.7"}
      - {case: clients in the cluster get the clusterIP of an annotated Service, query: mqtt A, view: a, answer: "mqtt 30 A 10.0.0.2"}
      - {case: a Service of type ClusterIP has its name inside its cluster, query: db.inside A, view: a, answer: "db.inside 30 A 10.0.0.3"}
      - {case: the name above it exists in this view, query: inside A, view: a, authority: *nodata}
      - {case: other views do not have the name, query: db.inside A, view: b, rcode: NXDOMAIN, authority: *nx}
      - {case: nor the name above it, query: inside A, rcode: NXDOMAIN, authority: *nx}
      - {case: an HTTPS listener announces HTTP/2, query: grpc HTTPS, answer: "grpc 30 HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1 ipv6hint=2606:4700::1"}
      - {case: an HTTP listener has no HTTPS record, query: one.apps HTTPS, authority: *nodata}
      - {case: an Ingress with TLS has an HTTPS record, query: blog HTTPS, answer: "blog 30 HTTPS 1 . ipv4hint=104.16.1.9"}
      - {case: an Ingress without TLS for the name has none, query: wiki HTTPS, authority: *nodata}
      - {case: another port than 443 has its own name, query: _8443._https.pg.db HTTPS, answer: "_8443._https.pg.db 30 HTTPS 1 pg.db ipv4hint=104.16.1.1 ipv6hint=2606:4700::1"}
      - {case: the host name has no record for this port, query: pg.db HTTPS, authority: *nodata}
      - {case: the name between both exists, query: _https.pg.db A, authority: *nodata}
      - {case: other ports have no name, query: _9443._https.pg.db HTTPS, rcode: NXDOMAIN, authority: *nx}
      - {case: a port has only one spelling, query: _08443._https.pg.db HTTPS, rcode: NXDOMAIN, authority: *nx}
  - federation: claims of clusters and namespaces
    schema: hosts
    zone: "claims: [{suffix: apps.example.com, namespaces: all}, {suffix: pay.apps.example.com, namespaces: [auth]}, {suffix: login.example.com, namespaces: [auth], clusters: [a]}]"
    clusters:
      - name: a
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: new}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: new, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: new, creationTimestamp: '2026-01-02T00:00:00Z'}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['contested.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: login, namespace: new}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['login.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: wild, namespace: new}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['*.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: old}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: old, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: old, creationTimestamp: '2026-01-03T00:00:00Z'}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['contested.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: auth}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: auth, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: auth}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['login.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
      - name: b
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.2.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: old}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: old, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: false}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: old, creationTimestamp: '2026-01-01T00:00:00Z'}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['contested.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: auth}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: auth, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: auth}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['login.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: pay, namespace: auth, creationTimestamp: '2026-01-02T00:00:00Z'}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['pay.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: pay, namespace: old, creationTimestamp: '2026-01-01T00:00:00Z'}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['pay.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
      - name: c
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.3.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: new}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: new, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: new, creationTimestamp: '2026-01-02T00:00:00Z'}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['contested.apps.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
    cases:
      - {case: the namespace of the oldest route owns a name in all clusters, query: contested.apps A, answer: "contested.apps 30 A 104.16.1.1"}
      - {case: a rule can name clusters, query: login A, answer: "login 30 A 104.16.1.1"}
      - {case: an older route that the rules do not allow has no effect, query: pay.apps A, answer: "pay.apps 30 A 104.16.2.1"}
      - {case: a wildcard must not cover a reserved name, query: any.apps A, rcode: NXDOMAIN, authority: *nx}
  - federation: wildcards and the zone file
    schema: hosts
    zone: "claims: [{suffix: example.com, namespaces: all}], acmeChallenges: acme.example.net"
    records: |
      status.apps A 192.0.2.10
      *.fixed A 192.0.2.11
      *.mail MX 10 ns1
      *.static A 192.0.2.12
      www A 192.0.2.13
      caa CAA 0 issue "ca.example.net"
      own HTTPS 1 . alpn=h3
      alias CNAME x.apps
      child NS ns.example.org.
      _acme-challenge.www TXT "token"
    clusters:
      - name: a
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: second, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.2'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: wild, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['*.apps.example.com', '*.fixed.example.com', '*.mail.example.com', 'example.com', 'www.example.com', 'caa.example.com', 'own.example.com', 'x.child.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: exact, namespace: n}, spec: {parentRefs: [{name: second, namespace: infra}], hostnames: ['a.b.apps.example.com', 'c.static.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: second, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
    cases:
      - {case: a wildcard matches one label, query: x.apps A, answer: "x.apps 30 A 104.16.1.1"}
      - {case: a wildcard matches several labels, query: x.y.z.apps A, answer: "x.y.z.apps 30 A 104.16.1.1"}
      - {case: the parent of a wildcard is an empty non-terminal, query: apps A, authority: *nodata}
      - {case: an exact name takes precedence, query: a.b.apps A, answer: "a.b.apps 30 A 104.16.1.2"}
      - {case: an empty non-terminal is not matched, query: b.apps A, authority: *nodata}
      - {case: names below it are not matched, query: c.b.apps A, rcode: NXDOMAIN, authority: *nx}
      - {case: a static name is not matched, query: status.apps A, answer: "status.apps 3600 A 192.0.2.10"}
      - {case: names below a static name are not matched, query: x.status.apps A, rcode: NXDOMAIN, authority: *nx}
      - {case: a wildcard has HTTPS records, query: x.apps HTTPS, answer: "x.apps 30 HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1"}
      - {case: they do not apply to other ports, query: _8443._https.x.apps HTTPS, authority: *nodata}
      - {case: a static wildcard with addresses replaces that of a route, query: x.fixed A, answer: "x.fixed 3600 A 192.0.2.11"}
      - {case: a static wildcard of another type is served beside it, query: x.mail MX, answer: "x.mail 3600 MX 10 ns1"}
      - {case: the addresses of this wildcard remain, query: x.mail A, answer: "x.mail 30 A 104.16.1.1"}
      - {case: a host name takes precedence over a static wildcard, query: c.static A, answer: "c.static 30 A 104.16.1.2"}
      - {case: the static wildcard matches other names, query: d.static A, answer: "d.static 3600 A 192.0.2.12"}
      - {case: the apex can be a host name, query: "@ A", answer: "@ 30 A 104.16.1.1"}
      - {case: static addresses replace a host name, query: www A, answer: "www 3600 A 192.0.2.13"}
      - {case: they replace all its types, query: www HTTPS, authority: *nodata}
      - {case: a CAA record does not remove addresses, query: caa A, answer: "caa 30 A 104.16.1.1"}
      - {case: a static HTTPS record does not remove addresses, query: own A, answer: "own 30 A 104.16.1.1"}
      - {case: it replaces the generated records, query: own HTTPS, answer: "own 3600 HTTPS 1 . alpn=h3"}
      - {case: a static alias leads to a host name, query: alias A, answer: "alias 3600 CNAME x.apps\n--\nx.apps 30 A 104.16.1.1"}
      - {case: a delegation hides a host name, query: x.child A, notAuthoritative: true, authority: child 3600 NS ns.example.org.}
      - {case: the ACME challenge of a host name is an alias, query: _acme-challenge.caa TXT, answer: "_acme-challenge.caa 30 CNAME caa.example.com.acme.example.net."}
      - {case: the same applies to the parent of a wildcard, query: _acme-challenge.apps TXT, answer: "_acme-challenge.apps 30 CNAME apps.example.com.acme.example.net."}
      - {case: the same applies to the apex, query: _acme-challenge CNAME, answer: "_acme-challenge 30 CNAME example.com.acme.example.net."}
      - {case: the same applies to a name that a wildcard matches, query: _acme-challenge.x.apps TXT, answer: "_acme-challenge.x.apps 30 CNAME x.apps.example.com.acme.example.net."}
      - {case: a name that does not exist has no challenge, query: _acme-challenge.none TXT, rcode: NXDOMAIN, authority: *nx}
      - {case: a static challenge takes precedence, query: _acme-challenge.www TXT, answer: "_acme-challenge.www 3600 TXT \"token\""}
  - federation: HTTPS records of several clusters
    schema: hosts
    zone: "claims: [{suffix: example.com, namespaces: all}]"
    down: [104.16.2.2]
    clusters:
      - name: a
        config: "region: eu-west-1"
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.com', 'mixed.example.com', 'idle.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
      - name: b
        config: "region: eu-west-1"
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.2.1'}, {type: IPAddress, value: '104.16.2.2'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
      - name: c
        config: "region: us-east-1"
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, hostname: shop.example.com, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.3.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: mixed, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra, sectionName: http}], hostnames: ['mixed.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra, sectionName: http}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: idle, namespace: n}, spec: {parentRefs: [{name: gw, namespace: infra, sectionName: http}], hostnames: ['idle.example.com'], rules: [{backendRefs: [{name: none, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra, sectionName: http}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
    cases:
      - {case: each band has one record without the addresses that are down, query: shop HTTPS, view: c, answer: "shop 30 HTTPS 1 . alpn=h2 ipv4hint=104.16.3.1\n--\nshop 30 HTTPS 2 . alpn=h2 ipv4hint=104.16.1.1,104.16.2.1"}
      - {case: one band has all clusters if the location is unknown, query: shop HTTPS, answer: "shop 30 HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1,104.16.2.1,104.16.3.1"}
      - {case: health also applies to the Gateway of the own cluster, query: shop A, view: b, answer: "shop 30 A 104.16.2.1\n--\nshop 30 A 104.16.1.1\n--\nshop 30 A 104.16.3.1"}
      - {case: there is no record while a returned cluster has only HTTP, query: mixed HTTPS, authority: *nodata}
      - {case: an omitted cluster has no effect, query: idle HTTPS, answer: "idle 30 HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1"}
  - federation: host names while a cluster is not synced
    schema: hosts
    zone: "httpsRecords: false"
    clusters:
      - name: a
        manifests: |
          {apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: gw, namespace: infra}, spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80, allowedRoutes: {namespaces: {from: All}}}, {name: https, protocol: HTTPS, port: 443, allowedRoutes: {namespaces: {from: All}}}]}, status: {addresses: [{type: IPAddress, value: '104.16.1.1'}], conditions: [{type: Programmed, status: 'True', reason: Programmed}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: shop, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web, namespace: shop}, spec: {parentRefs: [{name: gw, namespace: infra}], hostnames: ['shop.example.com'], rules: [{backendRefs: [{name: web, port: 80}]}]}, status: {parents: [{parentRef: {name: gw, namespace: infra}, controllerName: example.com/test, conditions: [{type: Accepted, status: 'True', reason: Accepted}]}]}}
      - name: b
        unsynced: true
    cases:
      - {case: known names are answered, query: shop A, answer: "shop 30 A 104.16.1.1"}
      - {case: the cluster may have other names, query: blog A, rcode: SERVFAIL, notAuthoritative: true, error: 14}
      - {case: it may have addresses for the apex, query: "@ A", authority: *nx}
      - {case: it cannot have names that are no host names, query: _dmarc TXT, rcode: NXDOMAIN, authority: *nx}
      - {case: httpsRecords switches the records off, query: shop HTTPS, authority: *nodata}
  - federation: appProtocol of Services
    schema: federation
    zone: "acmeChallenges: acme.example.net"
    clusters:
      - name: a
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: https, port: 443, appProtocol: h2}, {name: quic, port: 443, protocol: UDP, appProtocol: h3}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: https, port: 443}, {name: quic, port: 443, protocol: UDP}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: plain, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.0.0.2, selector: {app: plain}, ports: [{name: http, port: 80, appProtocol: http}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.2}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: plain-1, namespace: n, labels: {kubernetes.io/service-name: plain}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: http, port: 80}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: db, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.0.0.3, selector: {app: db}, ports: [{name: sql, port: 5432, appProtocol: postgresql}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.3}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: db-1, namespace: n, labels: {kubernetes.io/service-name: db}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: sql, port: 5432}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: quic, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.0.0.4, selector: {app: quic}, ports: [{name: quic, port: 443, protocol: UDP, appProtocol: h3}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.4}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: quic-1, namespace: n, labels: {kubernetes.io/service-name: quic}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: quic, port: 443, protocol: UDP}]}
      - name: b
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: https, port: 443, appProtocol: h2}]}, status: {loadBalancer: {ingress: [{ip: 104.16.2.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: https, port: 443}]}
    cases:
      - {case: the record has the protocols of all clusters, query: web.n HTTPS, answer: "web.n 30 HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1,104.16.2.1"}
      - {case: clients in a cluster get its clusterIP first, query: web.n HTTPS, view: a, answer: "web.n 30 HTTPS 1 . alpn=h2 ipv4hint=10.0.0.1\n--\nweb.n 30 HTTPS 2 . alpn=h2 ipv4hint=104.16.2.1"}
      - {case: a Service with only HTTP/3 excludes the default protocol, query: quic.n HTTPS, answer: "quic.n 30 HTTPS 1 . alpn=h3 no-default-alpn ipv4hint=104.16.1.4"}
      - {case: HTTP without TLS has no HTTPS record, query: plain.n HTTPS, authority: *nodata}
      - {case: it has no SVCB record either, query: _http.plain.n SVCB, rcode: NXDOMAIN, authority: *nx}
      - {case: other protocols have SVCB records, query: _postgresql.db.n SVCB, answer: "_postgresql.db.n 30 SVCB 1 db.n port=5432 ipv4hint=104.16.1.3"}
      - {case: they have no HTTPS records, query: _postgresql.db.n HTTPS, authority: *nodata}
      - {case: a namespace has an ACME challenge for wildcard certificates, query: _acme-challenge.n TXT, answer: "_acme-challenge.n 30 CNAME n.example.com.acme.example.net."}
      - {case: a service has an ACME challenge, query: _acme-challenge.web.n TXT, answer: "_acme-challenge.web.n 30 CNAME web.n.example.com.acme.example.net."}
  - federation: static records beside a service
    schema: federation
    records: |
      web.n CAA 0 issue "ca.example.net"
      web.n HTTPS 1 . alpn=h3
      a.web.n TXT "note"
    clusters:
      - name: a
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.0.0.1, selector: {app: web}, ports: [{name: https, port: 443, appProtocol: https}]}, status: {loadBalancer: {ingress: [{ip: 104.16.1.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, namespace: n, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [10.100.0.1], conditions: {ready: true}}], ports: [{name: https, port: 443}]}
    cases:
      - {case: CAA and HTTPS records do not remove its addresses, query: web.n A, answer: "web.n 30 A 104.16.1.1"}
      - {case: the static HTTPS record replaces the generated one, query: web.n HTTPS, answer: "web.n 3600 HTTPS 1 . alpn=h3"}
      - {case: the same applies to the name of a cluster, query: a.web.n A, answer: "a.web.n 30 A 104.16.1.1"}
      - {case: other types are NODATA, query: web.n MX, authority: *nodata}
  - federation: address families of gateways for clients inside a cluster
    schema: hosts
    clusters:
      - name: own
        config: "region: r1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: six, namespace: n}, spec: {rules: [{host: six.n.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: '2600:1::1'}]}}}
          ---
          {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: dual, namespace: n}, spec: {rules: [{host: dual.n.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: '104.16.1.1'}, {ip: '2600:1::1'}]}}}
      - name: other
        config: "region: r2"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: n}, spec: {clusterIP: 10.0.0.1, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: six, namespace: n}, spec: {rules: [{host: six.n.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}]}}}
          ---
          {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: dual, namespace: n}, spec: {rules: [{host: dual.n.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}, status: {loadBalancer: {ingress: [{ip: '104.16.2.1'}, {ip: '2600:2::1'}]}}}
    cases:
      - {case: pods keep the family that their own gateway lacks, query: six.n A, view: own, answer: six.n 30 A 104.16.2.1}
      - {case: AAAA has only the own gateway if that has both families, query: dual.n AAAA, view: own, answer: "dual.n 30 AAAA 2600:1::1"}
