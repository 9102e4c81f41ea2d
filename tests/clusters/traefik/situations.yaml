# Situations for traefik.rs. `objects` changes a working application, as crates/testkit/src/application.rs describes.

# Applications that work.
route: {works: true}
ingress: {works: true, objects: {ingress: {}}}
route-https:
  works: true
  https: true
  objects:
    secret: {}
    gateway: {spec: {listeners: [&https {name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: web}]}}]}}
ingress-https: {works: true, https: true, objects: {secret: {}, ingress: {spec: {tls: [{hosts: [$HOST], secretName: web}]}}}}
ingress-tls-annotation:
  works: true
  https: true
  objects: {ingress: {metadata: {annotations: {traefik.ingress.kubernetes.io/router.tls: 'true'}}}}
ingress-named-port: {works: true, objects: {ingress: {spec: {rules: {http: {paths: {backend: {service: {port: {number: null, name: http}}}}}}}}}}
listener-name: {works: true, objects: {gateway: {spec: {listeners: {hostname: $HOST}}}, route: {spec: {hostnames: null}}}}
listener-wildcard: {works: true, objects: {gateway: {spec: {listeners: {hostname: '*.example.com'}}}}}
section-name: {works: true, objects: {route: {spec: {parentRefs: {sectionName: http}}}}}
headless: {works: true, objects: {service: {spec: {clusterIP: None}}}}
no-selector: {works: true, objects: {service: {spec: {selector: null}}}}
one-of-two-pods:
  works: true
  objects: {slice: {endpoints: [{addresses: [10.244.0.6], conditions: {ready: false}}, {addresses: [10.244.0.5], conditions: {ready: true}}]}}
other-port-unready: {works: true, objects: {service: &two-ports {spec: {ports: [{name: http, port: 80}, {name: metrics, port: 9090}]}}}}
selector-admits:
  works: true
  objects:
    namespace: {metadata: {labels: {team: shop}}}
    gateway: &by-team {spec: {listeners: {allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: shop}}}}}}}
reference-grant:
  works: true
  objects: &other-namespace
    namespace/backend: {metadata: {name: $NAME-backend}}
    route: {spec: {rules: {backendRefs: {namespace: $NAME-backend}}}}
    service: {metadata: {namespace: $NAME-backend}}
    slice: {metadata: {namespace: $NAME-backend}}
    other/grant:
      apiVersion: gateway.networking.k8s.io/v1beta1
      kind: ReferenceGrant
      metadata: {namespace: $NAME-backend}
      spec: {from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: $NAME}], to: [{group: '', kind: Service}]}
second-gateway-missing: {works: true, objects: {route: {spec: {parentRefs: [{name: none}, {name: web}]}}}}

# Harmless edits.
add-listener-for-other-name:
  works: true
  edit:
    gateway:
      spec:
        listeners:
          - &http {name: http, protocol: HTTP, port: 80}
          - {<<: *https, hostname: new.example.org}
add-listener-for-same-name: {works: true, edit: {gateway: &both-listeners {spec: {listeners: [*http, *https]}}}}
add-canary: {works: true, edit: {route: {spec: {rules: {backendRefs: [{name: web, port: 80}, {name: canary, port: 80, weight: 0}]}}}}}
add-filter:
  works: true
  edit: {route: {spec: {rules: {filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: b}]}}]}}}}
add-section-name: {works: true, edit: {route: {spec: {parentRefs: {sectionName: http}}}}}
remove-section-name: {works: true, objects: {route: {spec: {parentRefs: {sectionName: http}}}}, edit: {}}
add-port: {works: true, edit: {route: {spec: {parentRefs: {port: 80}}}}}
add-host-name: {works: true, edit: {route: {spec: {hostnames: [$HOST, www.$HOST]}}}}
add-service-port: {works: true, edit: {service: *two-ports}}

# Applications without endpoints.
no-ready-pod: {works: false, objects: {slice: &unready {endpoints: {conditions: {ready: false, serving: false}}}}}
ingress-no-ready-pod: {works: false, objects: {ingress: {}, slice: *unready}}
terminating-pod: {works: false, objects: {ingress: {}, slice: {endpoints: {conditions: {ready: false, serving: true, terminating: true}}}}}
no-pod: {works: false, objects: {slice: {endpoints: [], ports: null}}}
no-slice: {works: false, objects: {slice: null}}
no-service: {works: false, objects: {service: null, slice: null}}
ingress-no-service: {works: false, objects: {ingress: {}, service: null, slice: null}}
wrong-port: {works: false, objects: {route: {spec: {rules: {backendRefs: {port: 81}}}}}}
ingress-target-port: {works: false, objects: {ingress: {spec: {rules: {http: {paths: {backend: {service: {port: {number: 8080}}}}}}}}}}
ingress-wrong-port-name: {works: false, objects: {ingress: {spec: {rules: {http: {paths: {backend: {service: {port: {number: null, name: www}}}}}}}}}}
port-without-endpoint: {works: false, objects: {service: *two-ports, slice: &only-metrics {ports: {name: metrics}}}}
ingress-port-without-endpoint: {works: false, objects: {ingress: {}, service: *two-ports, slice: *only-metrics}}
headless-port-without-endpoint: {works: false, objects: {service: {spec: {clusterIP: None}}, slice: *only-metrics}}
renamed-slice-port: {works: false, objects: {service: {spec: {selector: null}}, slice: *only-metrics}}
weight-zero: {works: false, objects: {route: {spec: {rules: {backendRefs: {weight: 0}}}}}}
only-canary-ready:
  works: false
  objects:
    route: {spec: {rules: {backendRefs: [{name: web, port: 80}, {name: canary, port: 80, weight: 0}]}}}
    slice: *unready
    service/canary: {}
    slice/canary: {}
canary-beside-outage:
  works: false
  objects:
    route: {spec: {rules: [{backendRefs: [{name: web, port: 80}]}, {matches: [{headers: [{name: a, value: b}]}], backendRefs: [{name: canary, port: 80}]}]}}
    slice: *unready
    service/canary: {}
    slice/canary: {}
solver-beside-outage:
  works: false
  objects:
    ingress: {}
    ingress/solver: {spec: {rules: {http: {paths: {path: /.well-known/acme-challenge/token, backend: {service: {name: solver}}}}}}}
    slice: *unready
    service/solver: {}
    slice/solver: {}
redirect-beside-outage:
  works: false
  https: true
  objects:
    secret: {}
    gateway: *both-listeners
    route: {spec: {parentRefs: {sectionName: https}}}
    route/redirect: {spec: {parentRefs: {sectionName: http}, rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]}}
    slice: *unready

# Faults of routes and Gateways.
no-gateway: {works: false, objects: {gateway: null}}
other-gateway-class: {works: false, objects: {gateway: {spec: {gatewayClassName: other}}}}
other-ingress-class: {works: false, objects: {ingress: {spec: {ingressClassName: other}}}}
no-such-section: {works: false, objects: {route: {spec: {parentRefs: {sectionName: none}}}}}
other-listener-name: {works: false, objects: {gateway: {spec: {listeners: {hostname: other.example.org}}}}}
other-route-kind: {works: false, objects: {gateway: {spec: {listeners: {allowedRoutes: {kinds: [{kind: GRPCRoute}]}}}}}}
selector-refuses: {works: false, objects: {gateway: *by-team}}
no-entry-point: {works: false, objects: {gateway: {spec: {listeners: {port: 81}}}}}
no-certificate: {works: false, https: true, objects: {gateway: {spec: {listeners: [*https]}}}}
no-certificate-beside-http: {works: false, https: true, objects: {gateway: *both-listeners}}
no-reference-grant: {works: false, objects: {<<: *other-namespace, other/grant: null}}
unknown-backend-kind: {works: false, objects: {route: {spec: {rules: {backendRefs: {group: example.org, kind: Bucket}}}}}}
former-controller:
  works: false
  objects:
    <<: *other-namespace
    other/grant: null
    route:
      spec: {rules: {backendRefs: {namespace: $NAME-backend}}}
      status:
        parents:
          - parentRef: {name: web}
            controllerName: example.org/former
            conditions:
              - &holds {type: Accepted, status: 'True', reason: Accepted, message: '', observedGeneration: 1, lastTransitionTime: '2020-01-01T00:00:00Z'}
              - {<<: *holds, type: ResolvedRefs}

# Differences that docs/hosts.md lists.
pod-refuses: {works: false, differs: The pods are ready but fail, objects: {slice: {ports: {port: 8081}}}}
missing-middleware:
  works: false
  differs: The controller refuses an Ingress
  objects: {ingress: {metadata: {annotations: {traefik.ingress.kubernetes.io/router.middlewares: none@kubernetescrd}}}}
external-name:
  works: false
  differs: A backend of type ExternalName
  objects: {ingress: {}, slice: null, service: {spec: {type: ExternalName, externalName: none.example.org, selector: null}}}
main-path-down:
  works: false
  differs: Only some paths
  objects:
    route: {spec: {rules: [{matches: [{path: {type: Exact, value: /}}], backendRefs: [{name: web, port: 80}]}, &api {matches: [{path: {value: /api}}], backendRefs: [{name: api, port: 80}]}]}}
    slice: *unready
    service/api: {}
    slice/api: {}
other-path-unresolved:
  works: true
  differs: One rule of a route
  objects: {route: {spec: {rules: [{backendRefs: [{name: web, port: 80}]}, *api]}}}
unknown-filter:
  works: false
  differs: The controller does not report a fault
  objects: {route: {spec: {rules: {filters: [{type: ExtensionRef, extensionRef: {group: example.org, kind: Filter, name: none}}]}}}}
exact-listener:
  works: true
  differs: A more specific listener has no route
  objects: {gateway: {spec: {listeners: [*http, {<<: *http, name: exact, hostname: $HOST}]}}, route: {spec: {parentRefs: {sectionName: http}}}}

# IngressRoutes, with the recipe of docs/migration.md.
recipe:
  works: true
  https: true
  objects: &recipe
    gateway: null
    route: null
    service: {metadata: {annotations: {signpost.dev/hostname: $HOST, external-dns.kubernetes.io/target: traefik.example.com}}}
    other: &ingress-route
      apiVersion: traefik.io/v1alpha1
      kind: IngressRoute
      spec: {entryPoints: [websecure], routes: &rules [{kind: Rule, match: 'Host(`$HOST`)', services: [{name: web, port: 80}]}]}
recipe-http: {works: true, objects: {<<: *recipe, other: {<<: *ingress-route, spec: {entryPoints: [web], routes: *rules}}}}
recipe-no-ready-pod: {works: false, https: true, objects: {<<: *recipe, slice: *unready}}
recipe-pod-refuses: {works: false, https: true, differs: The pods are ready but fail, objects: {<<: *recipe, slice: {ports: {port: 8081}}}}
recipe-no-ingress-route: {works: false, https: true, differs: An IngressRoute is missing, objects: {<<: *recipe, other: null}}
