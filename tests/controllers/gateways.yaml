# Situations for gateways.py. The situation NAME has the namespace NAME and the host name NAME.example.com ($HOST).
#
#   objects        changes to `application` in both clusters, with which it still works
#   edit           later changes in Berlin, while Signpost runs
#   withoutIstiod  last changes in Berlin, after istiod has stopped
#   request        scheme, port and path of the clients (default: https:443/)
#   through        shared Service that the clients use if the situation has no gateway (default: web-istio)
#
# A change names a template, or a further copy such as `service/canary`, and has a merge patch. backend.py explains the
# ports of slices. The change `fault` concerns the situation's own gateway:
#
#   pod             unready or gone
#   address         released, or unreported if the load balancer still forwards
#   refuses, drops  ports of the load balancer

templates:
  namespace: {apiVersion: v1, kind: Namespace, metadata: {name: $NAME, namespace: null}}
  secret: {apiVersion: v1, kind: Secret, type: kubernetes.io/tls, stringData: {tls.crt: '$FILE:tls.crt', tls.key: '$FILE:tls.key'}}
  service: {apiVersion: v1, kind: Service, spec: {selector: {app: $OWN}, ports: [{name: main, port: 80, appProtocol: http}]}}
  slice:
    apiVersion: discovery.k8s.io/v1
    kind: EndpointSlice
    metadata: {labels: {kubernetes.io/service-name: $OWN}}
    addressType: IPv4
    endpoints: [{addresses: [$BACKEND], conditions: {ready: true}}]
    ports: [{name: main, port: 8080}]
  gateway:
    apiVersion: &api gateway.networking.k8s.io/v1
    kind: Gateway
    spec:
      gatewayClassName: istio
      allowedListeners: &all {namespaces: {from: All}}
      listeners:
        - &https {name: https, protocol: HTTPS, port: 443, hostname: '*.example.com', tls: {certificateRefs: [{name: web}]}, allowedRoutes: *all}
        - &http {name: http, protocol: HTTP, port: 80, hostname: '*.example.com', allowedRoutes: *all}
  listenerSet:
    apiVersion: *api
    kind: ListenerSet
    spec: {parentRef: &parent {name: web, namespace: $GATEWAYS}, listeners: [&exact {<<: *https, name: exact, hostname: $HOST}]}
  route:
    apiVersion: *api
    kind: HTTPRoute
    spec: {parentRefs: [*parent], hostnames: [$HOST], rules: [{backendRefs: [{name: $OWN, port: 80}]}]}
  # A gateway as Istio's chart installs it.
  deployment:
    apiVersion: apps/v1
    kind: Deployment
    spec:
      selector: {matchLabels: &proxy {istio: $NAME}}
      template: {metadata: {labels: *proxy}, spec: {containers: [{name: istio-proxy, image: auto}]}}
  loadBalancer:
    apiVersion: v1
    kind: Service
    spec:
      type: LoadBalancer
      selector: *proxy
      ports: [&port-15021 {name: status-port, port: 15021}, &port-80 {name: http2, port: 80}, {name: https, port: 443}]
  role: {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, rules: [{apiGroups: [''], resources: [secrets], verbs: [get, list, watch]}]}
  binding:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: RoleBinding
    roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: web}
    subjects: [{kind: ServiceAccount, name: default}]
  istioGateway:
    apiVersion: networking.istio.io/v1
    kind: Gateway
    spec:
      selector: *proxy
      servers:
        - &server-80 {port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}
        - {port: {number: 443, name: https, protocol: HTTPS}, hosts: ['*'], tls: {mode: SIMPLE, credentialName: web}}
  virtualService:
    apiVersion: networking.istio.io/v1
    kind: VirtualService
    spec: {hosts: [$HOST], gateways: [web], http: [{route: [{destination: {host: web}}]}]}
  other: {}

application: {namespace: {}, secret: {}, route: {}, service: {}, slice: {}}

shared:
  <<: &chart {deployment/proxy: {}, loadBalancer/proxy: {}, role: {}, binding: {}}
  namespace: {}
  secret: {}
  gateway: {}
  istioGateway: {}
  loadBalancer/proxy: {metadata: {annotations: {signpost.dev/hostname: lb.example.com}}}

situations:
  # Applications.
  works: {}
  no-ready-pod: {edit: {slice: &unready {endpoints: {conditions: {ready: false}}}}}
  no-pod: {edit: {slice: &empty {endpoints: []}}}
  no-service: {edit: {service: null, slice: null}}
  pod-refuses: {edit: {slice: &refuses {ports: {port: 1}}}}
  pod-answers-500: {edit: {slice: &broken {ports: {port: 8500}}}}
  large-page: {edit: &large {slice: {ports: {port: 8081}}}}
  large-page-fails: {objects: *large, edit: {slice: *refuses}}
  redirect: {request: &cart 'https:443/cart', edit: {slice: {ports: {port: 8302}}}}
  login: {request: *cart, edit: &login {slice: {ports: {port: 8401}}}}
  login-fails: {request: *cart, objects: *login, edit: {slice: *refuses}}
  no-start-page: {request: *cart, objects: &no-start-page {slice: {ports: {port: 8404}}}}
  no-start-page-fails: {request: *cart, objects: *no-start-page, edit: {slice: *refuses}}
  no-start-page-fails-with-path:
    request: *cart
    objects: {<<: *no-start-page, route: &probe-cart {metadata: {annotations: {signpost.dev/probe: https path=/cart}}}}
    edit: {slice: *refuses}
  no-start-page-fails-with-status:
    request: *cart
    objects: {<<: *no-start-page, route: {metadata: {annotations: {signpost.dev/probe: https status=200-404}}}}
    edit: {slice: *refuses}
  slow-start-page: {request: *cart, edit: {slice: {ports: {port: 8082}}}}
  slow-start-page-with-path: {request: *cart, objects: {route: *probe-cart}, edit: {slice: {ports: {port: 8082}}}}
  external-name-leads-nowhere: {edit: {slice: null, service: {spec: {type: ExternalName, externalName: none.invalid, selector: null}}}}
  wrong-tls-to-pod:
    edit: {other: {apiVersion: networking.istio.io/v1, kind: DestinationRule, spec: {host: web, trafficPolicy: {tls: {mode: ISTIO_MUTUAL}}}}}
  policy-denies-all:
    objects: &own {gateway: {}}
    edit: &deny {other: {apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, spec: {action: DENY, rules: [{}]}}}
  policy-denies-all-with-path: {objects: {gateway: {}, route: *probe-cart}, edit: *deny}

  # Weights and mirrors.
  canary-hides-outage:
    objects: &canary
      <<: &second {service/x: {}, slice/x: {}}
      route: {spec: {rules: &99-to-1 {backendRefs: [{<<: &web {name: web, port: 80}, weight: 99}, &x {name: x, port: 80}]}}}
    edit: {slice: *empty}
  canary-without-pods: {objects: *canary, edit: {slice/x: *empty}}
  canary-without-service: {objects: *canary, edit: {service/x: null, slice/x: null}}
  canary-hides-errors: {objects: *canary, edit: {slice: *broken}}
  three-quarters-without-pods: {objects: &quarters {<<: *second, route: {spec: {rules: {backendRefs: [{<<: *web, weight: 3}, *x]}}}}, edit: {slice: *empty}}
  three-quarters-with-errors: {objects: *quarters, edit: {slice: *broken}}
  missing-backend-with-weight-0: {edit: {route: {spec: {rules: {backendRefs: [*web, {<<: *x, weight: 0}]}}}}}
  only-weight-0: {edit: {route: {spec: {rules: {backendRefs: {weight: 0}}}}}}
  missing-mirror: {edit: &mirror {route: {spec: {rules: {filters: [{type: RequestMirror, requestMirror: {backendRef: *x}}]}}}}}
  mirror-without-pods: {edit: {<<: *mirror, service/x: {}}}

  # Routes. The route `web` is older than the route `x`.
  no-route: {edit: {route: null}}
  wrong-port: {edit: {route: {spec: {rules: {backendRefs: {port: 81}}}}}}
  no-such-section: {edit: {route: {spec: {parentRefs: {sectionName: none}}}}}
  no-reference-grant: {edit: {route: {spec: {rules: {backendRefs: {namespace: works}}}}}}
  unknown-filter: {edit: {route: {spec: {rules: {filters: [{type: ExtensionRef, extensionRef: {group: example.org, kind: Filter, name: none}}]}}}}}
  route-of-other-revision: {edit: {route: {metadata: {labels: {istio.io/rev: other}}}}}
  shadowed-route-keeps-cluster: {edit: {<<: *second, route/x: {}, slice: *empty}}
  shadowed-route-without-pods: {edit: {service/x: {}, route/x: {}}}
  header-route-hides-outage: {edit: {<<: *second, route/x: {spec: {rules: {matches: [{headers: [{name: canary, value: 'yes'}]}]}}}, slice: *empty}}
  start-path-without-pods: {objects: &paths {<<: *second, route/x: &prefix {spec: {rules: {matches: &at-cart [{path: {value: /cart}}]}}}}, edit: {slice: *empty}}
  unused-path-without-pods: {objects: *paths, edit: {slice/x: *empty}}
  used-path-without-pods: {request: *cart, objects: *paths, edit: {slice/x: *empty}}
  used-path-without-pods-with-path: {request: *cart, objects: {<<: *paths, route: *probe-cart}, edit: {slice/x: *empty}}
  unused-rule-without-service: {edit: {route: {spec: {rules: [{backendRefs: [*web]}, {matches: *at-cart, backendRefs: [*x]}]}}}}
  only-prefix: {request: *cart, objects: {route: *prefix}}
  only-prefix-fails: {request: *cart, objects: {route: *prefix}, edit: {slice: *refuses}}
  https-redirect-beside-outage:
    objects:
      route: &on-https {spec: {parentRefs: {sectionName: https}}}
      route/x: {spec: {parentRefs: {sectionName: http}, rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]}}
    edit: {slice: *refuses}
  only-http: {request: &plain 'http:80/', objects: &on-http {route: {spec: {parentRefs: {sectionName: http}}}}}
  only-http-fails: {request: *plain, objects: *on-http, edit: {slice: *refuses}}
  route-leaves-https: {edit: *on-http}
  route-leaves-https-with-port: {objects: {route: {metadata: {annotations: {signpost.dev/probe: https port=443}}}}, edit: *on-http}

  # Listeners.
  exact-listener-takes-requests: {objects: &own-https {gateway: {}, route: *on-https}, edit: &add-exact {gateway: {spec: {listeners: [*https, *exact]}}}}
  exact-listener-without-secret: {objects: *own-https, edit: {gateway: {spec: {listeners: [*https, {<<: *exact, tls: &no-secret {certificateRefs: [{name: none}]}}]}}}}
  exact-listener-with-route: {objects: *own, edit: *add-exact}
  exact-listener-in-set: {edit: {listenerSet: {}}}
  exact-listener-on-other-port: {edit: {listenerSet: {spec: {listeners: {port: 8443}}}}}
  route-on-listener-set: {objects: {listenerSet: {}, route: {spec: {parentRefs: [{kind: ListenerSet, name: web}]}}}}
  other-listener-without-secret: {objects: *own, edit: {gateway: {spec: {listeners: [*https, *http, {<<: *exact, hostname: new.example.org, tls: *no-secret}]}}}}
  listener-without-secret: {objects: *own, edit: {gateway: {spec: {listeners: {tls: *no-secret}}}}}
  version-1-certificate: {objects: *own, edit: &version-1 {secret: {stringData: {tls.crt: '$FILE:version-1.crt'}}}}
  version-1-certificate-fails: {objects: {<<: *version-1, gateway: {}}, edit: {slice: *refuses}}
  passthrough-without-pods:
    objects: &passthrough
      gateway: {spec: {listeners: [{name: tls, protocol: TLS, port: 443, tls: {mode: Passthrough}}]}}
      route: {kind: TLSRoute}
      service: {spec: {ports: {appProtocol: tls}}}
      slice: {ports: {port: 8443}}
    edit: {slice: *empty}
  passthrough-pod-refuses: {objects: *passthrough, edit: {slice: *refuses}}
  passthrough-pod-refuses-with-path: {objects: {<<: *passthrough, route: {<<: *probe-cart, kind: TLSRoute}}, edit: {slice: *refuses}}

  # The gateway's Service.
  gateway-pod-unready: {objects: *own, edit: {fault: {pod: unready}}}
  gateway-pod-gone-and-back: {objects: *own, edit: {fault: {pod: gone}}, withoutIstiod: {fault: {}}}
  gateway-pod-gone-unnoticed: {objects: *own, withoutIstiod: {fault: {pod: gone}}}
  new-pod-unnoticed: {edit: {slice: *empty}, withoutIstiod: {slice: {endpoints: [{addresses: [$BACKEND], conditions: {ready: true}}]}}}
  address-released: {objects: *own, edit: {fault: {address: released}}}
  address-only-in-annotation: {objects: *own, edit: {gateway: {metadata: {annotations: {signpost.dev/address: $ADDRESS}}}, fault: {address: unreported}}}
  balancer-refuses-443: {objects: *own, edit: {fault: {refuses: [443]}}}
  balancer-drops-all: {objects: *own, edit: {fault: {drops: [80, 443, 15021]}}}
  failing-probe-hides-dead-gateway: {request: *cart, objects: {<<: *no-start-page, gateway: {}}, edit: {fault: {refuses: [80, 443]}}}
  other-port-not-in-service:
    objects: &manual {<<: *chart, gateway: {spec: {addresses: &by-name [{type: Hostname, value: proxy.$NAME.svc.cluster.local}]}}}
    edit: {gateway: {spec: {listeners: [*https, *http, {name: new, protocol: HTTP, port: 81, hostname: new.example.org}]}}}
  own-port-not-in-service: {objects: *manual, edit: {loadBalancer/proxy: {spec: {ports: [*port-15021, *port-80]}}}}
  gateway-service-deleted: {objects: *manual, edit: {loadBalancer/proxy: null}}
  exact-listener-in-other-gateway: {objects: *manual, edit: {gateway/x: {spec: {addresses: *by-name, listeners: [*exact]}}}}
  gateway-without-parameters: {objects: *own, edit: {gateway: {spec: {infrastructure: {parametersRef: {group: '', kind: ConfigMap, name: none}}}}}}
  gateway-service-takes-name: {objects: {gateway: &named {metadata: {annotations: {signpost.dev/hostname: $HOST}}}}, edit: {slice: *empty}}
  probe-copied-to-service: {objects: {gateway: *probe-cart}}
  egress-route-takes-name:
    objects:
      namespace/egress: {metadata: {name: a-$NAME}}
      gateway/egress: {metadata: {namespace: a-$NAME, annotations: {networking.istio.io/service-type: ClusterIP}}, spec: {listeners: [*http]}}
      route:
        metadata: {namespace: a-$NAME}
        spec: {parentRefs: [{name: egress}], rules: {backendRefs: {group: networking.istio.io, kind: Hostname, name: $HOST}}}
      route/x: {spec: {rules: {backendRefs: [*web]}}}

  # gRPC.
  grpc: &grpc
    request: grpcs:443/shop.Cart/Get
    objects: &grpc-objects {route: {kind: GRPCRoute}, service: &h2 {spec: {ports: {appProtocol: grpc}}}, slice: &healthy {ports: {port: 9000}}}
  grpc-no-pod: {<<: *grpc, edit: {slice: *empty}}
  grpc-no-service: {<<: *grpc, edit: {service: null, slice: null}}
  grpc-pod-refuses: {<<: *grpc, edit: {slice: *refuses}}
  grpc-not-serving: {<<: *grpc, edit: {slice: {ports: {port: 9002}}}}
  grpc-wrong-protocol: {<<: *grpc, edit: {service: {spec: {ports: {appProtocol: http}}}}}
  grpc-missing-mirror: {<<: *grpc, edit: *mirror}
  grpc-route-of-other-revision: {<<: *grpc, edit: {route: {metadata: {labels: {istio.io/rev: other}}}}}
  grpc-exact-listener: {<<: *grpc, edit: {listenerSet: {}}}
  grpc-canary-hides-outage: {<<: *grpc, edit: {route: {spec: {rules: *99-to-1}}, slice: *empty, service/x: *h2, slice/x: *healthy}}
  grpc-no-health-service: {<<: *grpc, edit: {slice: &no-health {ports: {port: 9001}}}}
  grpc-no-health-service-fails: {<<: *grpc, objects: {<<: *grpc-objects, slice: *no-health}, edit: {slice: *refuses}}
  grpc-one-service: {<<: *grpc, edit: {route: &one-service {kind: GRPCRoute, spec: {rules: {matches: [{method: {service: shop.Cart}}]}}}}}
  grpc-one-service-fails: {<<: *grpc, objects: {<<: *grpc-objects, route: *one-service}, edit: {slice: *refuses}}
  grpc-plain: &grpc-plain
    request: grpc:80/shop.Cart/Get
    objects: {<<: *grpc-objects, route: {kind: GRPCRoute, spec: {parentRefs: {sectionName: http}}}}
  grpc-plain-fails: {<<: *grpc-plain, edit: {slice: *refuses}}
  grpc-behind-httproute-fails: {<<: *grpc, objects: {<<: *grpc-objects, route: {}}, edit: {slice: *refuses}}
  grpc-behind-httproute-fails-with-probe:
    <<: *grpc
    objects: {<<: *grpc-objects, route: {metadata: {annotations: {signpost.dev/probe: grpcs}}}}
    edit: {slice: *refuses}

  # VirtualServices, with the host name on the gateway's Service.
  status-port-refused:
    objects: &on-gateway {<<: *chart, loadBalancer/proxy: *named, route: null, istioGateway: {}, virtualService: {}}
    edit: {fault: {refuses: [15021]}}
  status-port-hides-dead-443: {objects: *on-gateway, edit: {fault: {refuses: [443]}}}
  port-443-is-not-served: {request: *plain, objects: &only-80 {<<: *on-gateway, istioGateway: {spec: {servers: [*server-80]}}}}
  port-443-is-not-served-and-80-fails: {request: *plain, objects: *only-80, edit: {fault: {refuses: [80]}}}

  # VirtualServices, with the recipe of docs/migration.md.
  recipe: &recipe
    through: proxy
    objects: &recipe-objects
      route: null
      virtualService: {spec: {gateways: [shared/web]}}
      service: {metadata: {annotations: &target {signpost.dev/hostname: $HOST, external-dns.kubernetes.io/target: lb.example.com}}}
  recipe-no-pod: {<<: *recipe, edit: {slice: *empty}}
  recipe-pod-refuses: {<<: *recipe, edit: {slice: *refuses}}
  recipe-no-virtual-service: {<<: *recipe, edit: {virtualService: null}}
  recipe-with-probe-pod-refuses:
    <<: *recipe
    objects: {<<: *recipe-objects, service: {metadata: {annotations: {<<: *target, signpost.dev/probe: https host=$HOST}}}}
    edit: {slice: *refuses}
  recipe-gateway-pod-gone:
    objects: &own-recipe
      <<: *on-gateway
      loadBalancer/proxy: {metadata: {annotations: {signpost.dev/hostname: lb.$HOST}}}
      service: &own-target {metadata: {annotations: {<<: *target, external-dns.kubernetes.io/target: lb.$HOST}}}
    edit: {fault: {pod: gone}}
  recipe-balancer-refuses-443: {objects: *own-recipe, edit: {fault: {refuses: [443]}}}
  recipe-port-8080-gateway-pod-gone: {objects: &port-8080 {<<: *own-recipe, service: {<<: *own-target, spec: {ports: {port: 8080}}}}, edit: {fault: {pod: gone}}}
  recipe-port-8080-balancer-refuses: {objects: *port-8080, edit: {fault: {refuses: [80, 443]}}}

# Situations in which Signpost's answer differs from the requests. A situation NAME-with-... tries the remedy.
differences:
  # Signpost returns a failing cluster.
  balancer-drops-all: After the restart, Signpost has never reached the address, so its silence does not count.
  # Signpost omits a serving cluster.
  unused-path-without-pods: The objects are those of used-path-without-pods, and only the clients differ.
  slow-start-page: The start page takes longer than the probe's timeout.
  canary-without-service: ResolvedRefs is false.
  missing-mirror: ResolvedRefs is false.
  unused-rule-without-service: ResolvedRefs is false.
