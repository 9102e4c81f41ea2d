# docs/hosts.md, "The gateway's Service" and "Which route gets the requests". The statuses and labels are those that Istio 1.31
# and Envoy Gateway 1.9 write. crates/testkit/src/application.rs explains `applications`. In the cluster b, all of them work.
federations:
  - federation: the Service of a gateway
    schema: hosts
    zone: "claims: [{suffix: example.com, namespaces: all}]"
    clusters:
      - name: a
        applications:
          appliance:
            gateway: &appliance
              metadata: &target {annotations: {signpost.dev/address: 104.16.1.9}}
              status: {addresses: null, conditions: &not-assigned {status: 'False', reason: AddressNotAssigned}}
            loadBalancer/proxy: &pending {metadata: &label {labels: {gateway.networking.k8s.io/gateway-name: web}}, status: null}
            slice/proxy: {}
          no-pod:
            gateway: *appliance
            loadBalancer/proxy: *pending
            slice/proxy: &unready {endpoints: {conditions: {ready: false}}}
          no-service:
            gateway: *appliance
          unknown-pods:
            gateway: *appliance
            loadBalancer/proxy: {<<: *pending, spec: {selector: null}}
          released:
            gateway: {status: {conditions: *not-assigned}}
            loadBalancer/proxy: *pending
            slice/proxy: {}
          released-unseen:
            loadBalancer/proxy: *pending
            slice/proxy: {}
          fixed:
            gateway: {spec: {addresses: [{value: $ADDRESS}]}}
            loadBalancer/proxy: *pending
            slice/proxy: {}
          other-reason:
            gateway: {metadata: *target, status: {conditions: {status: 'False', reason: Invalid}}}
            loadBalancer/proxy: *pending
            slice/proxy: {}
          named:
            gateway: {<<: *appliance, spec: {addresses: [{type: Hostname, value: proxy.$NAME.svc.cluster.local}]}}
            service/proxy: {}
            slice/proxy: {}
          other-port:
            gateway:
              spec: {listeners: [&http {name: http, protocol: HTTP, port: 80}, {name: db, protocol: TCP, port: 5432}]}
              status: {addresses: {value: 104.16.1.19}, conditions: &not-usable {status: 'False', reason: AddressNotUsable}}
            loadBalancer/proxy: {status: {loadBalancer: {ingress: {ip: 104.16.1.19}}}}
            slice/proxy: {}
          own-port:
            gateway:
              spec: {listeners: [*http, &https {name: https, protocol: HTTPS, port: 443}]}
              status: {addresses: {value: 104.16.1.20}, conditions: *not-usable}
            loadBalancer/proxy: {status: {loadBalancer: {ingress: {ip: 104.16.1.20}}}}
            slice/proxy: {}
          stale:
            gateway: {status: {addresses: {value: 104.16.1.21}, conditions: {status: 'False', reason: NoResources}}}
            loadBalancer/stale: {metadata: {namespace: envoy}, status: {loadBalancer: {ingress: {ip: 104.16.1.21}}}}
            slice/stale: {metadata: {namespace: envoy}}
          stale-set:
            gateway: {<<: *appliance, spec: &with-sets {allowedListeners: {namespaces: {from: All}}}}
            gateway/set: {kind: ListenerSet, spec: {parentRef: {name: web}}, status: {conditions: *not-assigned}}
            route: {spec: {parentRefs: &set {kind: ListenerSet, name: set}}, status: {parents: {parentRef: *set}}}
            loadBalancer/proxy: *pending
            slice/proxy: {}
          elsewhere:
            gateway: *appliance
            service/elsewhere:
              metadata: &owned
                namespace: envoy
                labels: {gateway.envoyproxy.io/owning-gateway-name: web, gateway.envoyproxy.io/owning-gateway-namespace: $NAME}
            slice/elsewhere: {metadata: {namespace: envoy}}
          forged:
            service/forged: {metadata: *owned}
          refused:
            gateway: {status: {addresses: null, conditions: [{type: Accepted, status: 'False', reason: InvalidParameters}]}}
          copied:
            gateway: {status: {addresses: {value: 104.16.1.26}}}
            loadBalancer/proxy: {metadata: &named {annotations: {signpost.dev/hostname: $HOST}}, status: {loadBalancer: {ingress: {ip: 104.16.1.26}}}}
            slice/proxy: {}
            slice: *unready
          older:
            ingress: {status: {loadBalancer: {ingress: {ip: 104.16.1.27}}}}
            loadBalancer/older:
              metadata: {<<: *named, namespace: nginx, creationTimestamp: &old '2020-01-01T00:00:00Z'}
              status: {loadBalancer: {ingress: {ip: 104.16.1.27}}}
            slice/older: {metadata: {namespace: nginx}}
          route-elsewhere:
            route: null
            loadBalancer/proxy: {metadata: {<<: [*named, *label]}, status: {loadBalancer: {ingress: {ip: 104.16.1.28}}}}
            slice/proxy: {}
          egress:
            gateway: {metadata: {namespace: client}, status: {addresses: {type: Hostname, value: proxy.client.svc.cluster.local}}}
            route: {metadata: {namespace: client, creationTimestamp: *old}}
            service/proxy: {metadata: {<<: *label, namespace: client}}
          egress-ip:
            gateway: {status: {addresses: {value: 10.96.0.9}}}
            service/egress: {metadata: *owned, spec: {clusterIP: 10.96.0.9}}
          new-egress:
            gateway: &no-address {status: {addresses: null}}
            route: {spec: {hostnames: [$HOST, pay.$HOST]}}
            service/proxy: {metadata: {<<: *label, annotations: {signpost.dev/probe: https}}}
          tunnel:
            gateway: *no-address
            route: {metadata: *target}
            service/proxy: {metadata: *label}
            slice/proxy: {}
          host-network:
            service/proxy: {metadata: *label}
            slice/proxy: {}
          node-port:
            gateway: *no-address
            service/proxy: {metadata: *label, spec: {type: NodePort}}
            slice/proxy: {}
      - name: b
        applications:
          appliance: {}
          no-pod: {}
          no-service: {}
          unknown-pods: {}
          released: {}
          released-unseen: {}
          fixed: {}
          other-reason: {}
          named: {}
          other-port: {}
          own-port: {}
          stale: {}
          stale-set: {}
          elsewhere: {}
          forged: {}
          refused: {}
          copied: {}
          older: {}
          route-elsewhere: {}
          egress: {}
          egress-ip: {}
          new-egress: {route: {spec: {hostnames: [$HOST, '*.$HOST']}}}
          tunnel: {}
          host-network: {}
          node-port: {}
    cases:
      - {case: ready pods overrule a pending address if an annotation gives one, query: appliance A, answer: "appliance 30 A 104.16.1.9\nappliance 30 A 104.16.2.1"}
      - {case: a Service without pods does not, query: no-pod A, answer: "no-pod 30 A 104.16.2.1", reason: AddressNotAssigned}
      - {case: nor does one that was not found, query: no-service A, answer: "no-service 30 A 104.16.2.1", reason: AddressNotAssigned}
      - {case: nor one whose pods are unknown, query: unknown-pods A, answer: "unknown-pods 30 A 104.16.2.1", reason: AddressNotAssigned}
      - {case: nor one that has lost the address, query: released A, answer: "released 30 A 104.16.2.1", reason: AddressNotAssigned}
      - {case: that loss also overrules a true condition, query: released-unseen A, answer: "released-unseen 30 A 104.16.2.1", reason: has no load balancer address}
      - {case: a fixed address needs no load balancer, query: fixed A, answer: "fixed 30 A 104.16.1.1\nfixed 30 A 104.16.2.1"}
      - {case: other reasons stay, query: other-reason A, answer: "other-reason 30 A 104.16.2.1", reason: Invalid}
      - {case: spec.addresses can name the Service, query: named A, answer: "named 30 A 104.16.1.9\nnamed 30 A 104.16.2.1"}
      - {case: the port of another listener may be missing, query: other-port A, answer: "other-port 30 A 104.16.1.19\nother-port 30 A 104.16.2.1"}
      - {case: a port of the route may not, query: own-port A, answer: "own-port 30 A 104.16.2.1", reason: AddressNotUsable}
      - {case: ready pods overrule NoResources, query: stale A, answer: "stale 30 A 104.16.1.21\nstale 30 A 104.16.2.1"}
      - {case: also on a ListenerSet, query: stale-set A, answer: "stale-set 30 A 104.16.1.9\nstale-set 30 A 104.16.2.1"}
      - {case: labels find a Service in the namespace of the controller, query: elsewhere A, answer: "elsewhere 30 A 104.16.1.9\nelsewhere 30 A 104.16.2.1"}
      - {case: such labels cannot contradict the status, query: forged A, answer: "forged 30 A 104.16.1.1\nforged 30 A 104.16.2.1"}
      - {case: the reason of a refusal is shown, query: refused A, answer: "refused 30 A 104.16.2.1", reason: InvalidParameters}
      - {case: the name on the Service of a gateway hides no outage, query: copied A, answer: "copied 30 A 104.16.2.1", reason: belongs to a gateway}
      - {case: an older Service of an ingress controller does not own the name, query: older A, answer: "older 30 A 104.16.1.27\nolder 30 A 104.16.2.1"}
      - {case: a route in another cluster is enough, query: route-elsewhere A, answer: "route-elsewhere 30 A 104.16.2.1", reason: belongs to a gateway}
      - {case: the route of an egress gateway does not own the name, query: egress A, answer: "egress 30 A 104.16.2.1", reason: of the type ClusterIP}
      - {case: its status may have the clusterIP, query: egress-ip A, answer: "egress-ip 30 A 104.16.2.1", reason: of the type ClusterIP}
      - {case: or no address, query: new-egress A, answer: "new-egress 30 A 104.16.2.1", reason: of the type ClusterIP}
      - {case: the annotation of a route publishes such a gateway, query: tunnel A, answer: "tunnel 30 A 104.16.1.9\ntunnel 30 A 104.16.2.1"}
      - {case: so does the address of a node, query: host-network A, answer: "host-network 30 A 104.16.1.1\nhost-network 30 A 104.16.2.1"}
      - {case: a NodePort is no egress gateway, query: node-port A, answer: "node-port 30 A 104.16.2.1", reason: has no address in its status}
      - {case: an egress gateway hides no wildcard, query: pay.new-egress A, answer: "pay.new-egress 30 A 104.16.2.1"}

  - federation: weights, listeners and equal routes
    schema: hosts
    zone: "claims: [{suffix: example.com, namespaces: all}], probe: https status=200-403"
    clusters:
      - name: a
        applications:
          canary:
            <<: &dead {service/dead: {}, slice/dead: *unready}
            route: {spec: {rules: {backendRefs: &mostly-dead [{name: web, port: 80, weight: 1}, {name: dead, port: 80, weight: 99}]}}}
          half:
            <<: *dead
            route: {spec: {rules: {backendRefs: [{name: web, port: 80, weight: 1}, {name: dead, port: 80, weight: 1}]}}}
          repeated:
            <<: *dead
            route: {spec: {rules: {backendRefs: [&web {name: web, port: 80}, &to-dead {name: dead, port: 80}, *to-dead]}}}
          unknown:
            <<: *dead
            route: {spec: {rules: {backendRefs: [*to-dead, {name: web, group: multicluster.x-k8s.io, kind: ServiceImport, weight: 9}]}}}
          second-route:
            <<: *dead
            route/api: {spec: {rules: {matches: &api [{path: {value: /api}}], backendRefs: *mostly-dead}}}
          header-canary:
            <<: *dead
            route: {spec: {rules: [{matches: &header [{headers: [{name: canary, value: a}]}], backendRefs: [*web]}, {backendRefs: [*to-dead]}]}}
          preview:
            <<: *dead
            route: {spec: {rules: [{matches: *header, backendRefs: [*to-dead]}, {backendRefs: [*web]}]}}
          shadowed:
            <<: *dead
            route/z: &older-dead {metadata: {creationTimestamp: *old}, spec: {rules: {backendRefs: [*to-dead]}}}
          newer:
            <<: *dead
            route: {metadata: {creationTimestamp: *old}}
            route/a: {spec: {rules: {backendRefs: *mostly-dead}}}
          same-age:
            <<: *dead
            route: {spec: {rules: {matches: *api}}}
            route/a: {spec: {rules: {matches: [{path: {type: PathPrefix, value: /api/}}], backendRefs: [*to-dead]}}}
          other-match:
            <<: *dead
            route/a: {spec: {rules: {matches: *api, backendRefs: [*to-dead]}}}
          not-accepted:
            <<: *dead
            route/z: {<<: *older-dead, status: {parents: {conditions: {status: 'False', reason: Refused}}}}
          no-secret:
            gateway:
              spec: &nested {listeners: [{<<: *https, hostname: '*.$HOST', name: below}, *https, &exact {<<: *https, name: exact, hostname: $HOST}]}
              status: {listeners: [{name: exact, conditions: [{type: Programmed, status: 'False', reason: Invalid}]}]}
          no-route:
            gateway: {spec: *nested}
            route: &only-https {spec: {parentRefs: {sectionName: https}}}
          both:
            gateway: {spec: *nested}
          longer:
            gateway: {spec: {listeners: [{<<: *https, hostname: '*.com'}, {<<: *exact, hostname: '*.example.com'}]}, status: {addresses: {value: 104.16.1.25}}}
            route: *only-https
          other-port:
            gateway: {spec: {listeners: [*https, {<<: *exact, port: 8443}]}}
            route: *only-https
          set:
            gateway: {spec: *with-sets}
            gateway/set: &exact-set {kind: ListenerSet, spec: {parentRef: {name: web}, listeners: {hostname: $HOST}}}
          refused-set:
            gateway: {spec: {allowedListeners: {namespaces: {from: None}}}}
            gateway/set: *exact-set
          merged:
            gateway: {spec: {listeners: [*https]}}
            gateway/other: {spec: {listeners: [*exact]}}
          merged-http:
            gateway/other: {spec: {listeners: {hostname: $HOST}}}
          grpc-mirror:
            route:
              kind: GRPCRoute
              spec: {rules: {filters: &mirror [{type: RequestMirror, requestMirror: {backendRef: *to-dead}}], backendRefs: [*web, {name: next, weight: 0}]}}
              status: {parents: {conditions: [{type: Accepted, status: 'True'}, {type: ResolvedRefs, status: 'False', reason: BackendNotFound}]}}
          idle-mirror:
            <<: *dead
            route: {spec: {rules: {filters: *mirror}}}
          grpc:
            gateway: {spec: {listeners: [*https]}}
            route: {kind: GRPCRoute, spec: {rules: {matches: [{method: {service: shop.Pay, method: Buy}}, {method: {service: shop.Cart}}]}}}
          grpc-port:
            service: &grpc-port {spec: {ports: {appProtocol: grpc}}}
          grpc-prefix:
            service: *grpc-port
            route: {spec: {rules: {matches: [{path: {value: /shop.Cart/}}]}}}
          passthrough:
            gateway: {spec: {listeners: [{name: tls, protocol: TLS, port: 5432}]}}
            route: {kind: TLSRoute}
          prefix:
            route: {spec: {rules: {matches: [{path: {value: /checkout}}, {path: {value: /cart}}, {path: {value: /a}, method: POST}]}}}
          asleep:
            route: {metadata: {annotations: {signpost.dev/probe: tcp}}}
      - name: b
        applications:
          canary: {}
          half: {}
          repeated: {}
          unknown: {}
          second-route: {}
          header-canary: {}
          preview: {}
          shadowed: {}
          newer: {}
          same-age: {}
          other-match: {}
          not-accepted: {}
          no-secret: {}
          no-route: {}
          both: {}
          longer: {}
          other-port: {}
          set: {}
          refused-set: {}
          merged: {}
          merged-http: {}
          grpc-mirror: {}
          idle-mirror: {}
          grpc: {}
          asleep: {}
    cases:
      - {case: a canary hides no outage, query: canary A, answer: "canary 30 A 104.16.2.1", reason: only 1 % of the weight}
      - {case: half of the weight is enough, query: half A, answer: "half 30 A 104.16.1.1\nhalf 30 A 104.16.2.1"}
      - {case: the weights of one Service add up, query: repeated A, answer: "repeated 30 A 104.16.2.1", reason: only 33 %}
      - {case: a backend of another kind may work, query: unknown A, answer: "unknown 30 A 104.16.1.1\nunknown 30 A 104.16.2.1"}
      - {case: another route does not make up for a rule, query: second-route A, answer: "second-route 30 A 104.16.2.1", reason: only 1 %}
      - {case: a canary by header hides no outage, query: header-canary A, answer: "header-canary 30 A 104.16.2.1", reason: only 0 %}
      - {case: such a canary may lack pods, query: preview A, answer: "preview 30 A 104.16.1.1\npreview 30 A 104.16.2.1"}
      - {case: the oldest of equal routes decides, query: shadowed A, answer: "shadowed 30 A 104.16.2.1", reason: shadowed/dead}
      - {case: a newer one does not, query: newer A, answer: "newer 30 A 104.16.1.1\nnewer 30 A 104.16.2.1"}
      - {case: names break a tie and defaults do not matter, query: same-age A, answer: "same-age 30 A 104.16.2.1", reason: same-age/dead}
      - {case: other matches are no tie, query: other-match A, answer: "other-match 30 A 104.16.1.1\nother-match 30 A 104.16.2.1"}
      - {case: a refused route takes nothing, query: not-accepted A, answer: "not-accepted 30 A 104.16.1.1\nnot-accepted 30 A 104.16.2.1"}
      - {case: the exact listener takes the name without a certificate, query: no-secret A, answer: "no-secret 30 A 104.16.2.1", reason: the listener exact}
      - {case: and without a route, query: no-route A, answer: "no-route 30 A 104.16.2.1", reason: more specific listener exact}
      - {case: a route may use both listeners, query: both A, answer: "both 30 A 104.16.1.1\nboth 30 A 104.16.2.1"}
      - {case: the longer wildcard wins, query: longer A, answer: "longer 30 A 104.16.2.1", reason: more specific listener exact}
      - {case: a listener on another port takes nothing, query: other-port A, answer: "other-port 30 A 104.16.1.1\nother-port 30 A 104.16.2.1"}
      - {case: a ListenerSet can take the name, query: set A, answer: "set 30 A 104.16.2.1", reason: of ListenerSet set/set}
      - {case: unless the Gateway does not allow it, query: refused-set A, answer: "refused-set 30 A 104.16.1.1\nrefused-set 30 A 104.16.2.1"}
      - {case: so can a Gateway with the same address, query: merged A, answer: "merged 30 A 104.16.2.1", reason: of Gateway merged/other}
      - {case: but only with TLS, query: merged-http A, answer: "merged-http 30 A 104.16.1.1\nmerged-http 30 A 104.16.2.1"}
      - {case: a canary with the weight 0 excuses no missing mirror, query: grpc-mirror A, answer: "grpc-mirror 30 A 104.16.2.1", reason: BackendNotFound}
      - {case: a mirror may lack pods, query: idle-mirror A, answer: "idle-mirror 30 A 104.16.1.1\nidle-mirror 30 A 104.16.2.1"}
      - {case: the probe calls a service that the GRPCRoute matches, query: grpc A, answer: "grpc 30 A 104.16.1.1\ngrpc 30 A 104.16.2.1", probe: grpcs route=shop.Cart host=grpc.example.com port=443}
      - {case: or the shortest path of an HTTPRoute, query: prefix A, answer: "prefix 30 A 104.16.1.1", probe: http path=/cart status=200-403 host=prefix.example.com port=80}
      - {case: an HTTPRoute to a gRPC port gets a call, query: grpc-port A, answer: "grpc-port 30 A 104.16.1.1", probe: grpc route=grpc.health.v1.Health host=grpc-port.example.com port=80}
      - {case: its path names the service, query: grpc-prefix A, answer: "grpc-prefix 30 A 104.16.1.1", probe: grpc route=shop.Cart host=grpc-prefix.example.com port=80}
      - {case: a TLSRoute gets a handshake, query: passthrough A, answer: "passthrough 30 A 104.16.1.1", probe: tls host=passthrough.example.com port=5432}
      - {case: a route can ask for the shared TCP probe, query: asleep A, answer: "asleep 30 A 104.16.1.1\nasleep 30 A 104.16.2.1", probe: tcp port=80}

  - federation: clusters that serve only a part of a name
    schema: hosts
    down: [104.16.2.2]
    clusters:
      - name: a
        applications:
          path: &without-api
            <<: &with-api {service/api: {}, slice/api: {}, route/api: {spec: {rules: {matches: *api, backendRefs: {name: api}}}}}
            slice/api: *unready
          nowhere: *without-api
          last: *without-api
          drained: *without-api
          preview: {<<: *without-api, route/api: &preview {spec: {rules: {matches: *header, backendRefs: {name: api}}}}}
          plain: &plain
            gateway: &two-listeners {spec: {listeners: [*http, *https]}}
            route: {spec: {parentRefs: {sectionName: http}}}
          all-plain: *plain
          two-routes: {<<: *plain, route/secure: *only-https}
          offloaded: {}
          private: *plain
      - name: b
        config: "insideIngressCidrs: [10.20.0.0/16]"
        applications:
          path: *with-api
          nowhere: *without-api
          last: {<<: *with-api, gateway: {status: {addresses: {value: 104.16.2.2}}}}
          drained: {<<: *with-api, gateway: {metadata: {annotations: {signpost.dev/weight: '0'}}}}
          preview: {<<: *with-api, route/api: *preview}
          plain: {gateway: *two-listeners}
          all-plain: *plain
          two-routes: {gateway: *two-listeners}
          offloaded: {gateway: *two-listeners}
          private:
            gateway/private: {<<: *two-listeners, status: {addresses: {value: 10.20.0.1}}}
            route/private: {spec: {parentRefs: {name: private}}, status: {parents: {parentRef: {name: private}}}}
    cases:
      - {case: a cluster without pods for a path gives way, query: path A, answer: "path 30 A 104.16.2.1", reason: only in other clusters}
      - {case: unless no cluster has such pods, query: nowhere A, answer: "nowhere 30 A 104.16.1.1\nnowhere 30 A 104.16.2.1"}
      - {case: or the complete cluster is down, query: last A, answer: "last 30 A 104.16.1.1"}
      - {case: or drained, query: drained A, answer: "drained 30 A 104.16.1.1"}
      - {case: a rule for a header may lack pods, query: preview A, answer: "preview 30 A 104.16.1.1\npreview 30 A 104.16.2.1"}
      - {case: a cluster whose route leaves the HTTPS listener gives way, query: plain A, answer: "plain 30 A 104.16.2.1", reason: does not use the HTTPS listener}
      - {case: unless all clusters do that, query: all-plain A, answer: "all-plain 30 A 104.16.1.1\nall-plain 30 A 104.16.2.1"}
      - {case: or another route uses the listener, query: two-routes A, answer: "two-routes 30 A 104.16.1.1\ntwo-routes 30 A 104.16.2.1"}
      - {case: without such a listener the load balancer may terminate TLS, query: offloaded A, answer: "offloaded 30 A 104.16.1.1\noffloaded 30 A 104.16.2.1"}
      - {case: a public gateway is not compared with a private one, query: private A, answer: "private 30 A 104.16.1.1\nprivate 30 A 104.16.2.1"}

  - federation: the recipe for other routing objects in docs/migration.md
    schema: hosts
    zone: "probe: https status=200-403"
    clusters:
      - name: a
        applications:
          lb: &lb
            <<: &no-routes {gateway: null, route: null}
            service: null
            loadBalancer: {metadata: *named, spec: {ports: [{name: status, port: 15021}, {name: http, port: 80}]}}
          shop: &shop
            <<: *no-routes
            service:
              metadata: {annotations: &recipe {signpost.dev/hostname: $HOST, external-dns.kubernetes.io/target: lb.example.com}}
              spec: {ports: {port: 8080}}
          asleep: {<<: *no-routes, service: {metadata: {annotations: {<<: *recipe, signpost.dev/probe: tcp}}}}
      - {name: no-pod, applications: {lb: *lb, shop: {<<: *shop, slice: *unready}}}
      - {name: no-gateway, applications: {lb: {<<: *lb, slice: *unready}, shop: *shop}}
    cases:
      - {case: application and gateway need pods and the port of the gateway is probed, query: shop A, answer: "shop 30 A 104.16.1.1", probe: http path=/ status=200-403 host=shop.example.com port=80}
      - {case: the status port is not probed, query: lb A, answer: "lb 30 A 104.16.1.1\nlb 30 A 104.16.2.1", probe: tcp port=80}
      - {case: the Service can set another probe, query: asleep A, answer: "asleep 30 A 104.16.1.1", probe: tcp}
