# docs/hosts.md, "Readiness" and "Choose what is published". crates/testkit/src/application.rs explains `applications`.
# Each application of the cluster a has one peculiarity. In the cluster b, most of them work.
federations:
  - federation: evidence from gateways
    schema: hosts
    clusters:
      - name: a
        applications:
          crashed:
            gateway: {status: {addresses: {value: 104.16.1.2}}}
            loadBalancer/proxy: {status: {loadBalancer: {ingress: {ip: 104.16.1.2}}}}
            slice/proxy: &unready {endpoints: {conditions: {ready: false}}}
          crashed-ingress:
            ingress: {status: {loadBalancer: {ingress: {ip: 104.16.1.2}}}}
          crashed-target:
            gateway: {status: {addresses: {value: 104.16.1.2}}, metadata: {annotations: {signpost.dev/address: 104.16.1.9}}}
          other-port:
            gateway: {status: {addresses: {value: 104.16.1.3}}}
            loadBalancer/db: {spec: {ports: {port: 5432}}, status: {loadBalancer: {ingress: {ip: 104.16.1.3}}}}
            slice/db: *unready
          annotated-service:
            loadBalancer/fake: {metadata: {annotations: {signpost.dev/address: $ADDRESS}}, status: null}
            slice/fake: *unready
          container-ports:
            gateway: {spec: {listeners: {port: 8000}}, status: {addresses: {value: 104.16.1.4}}}
            loadBalancer/proxy: {status: {loadBalancer: {ingress: {ip: 104.16.1.4}}}}
            slice/proxy: {}
          shared-address:
            gateway: {spec: {listeners: {port: 8000}}, status: {addresses: {value: 104.16.1.5}}}
            loadBalancer/proxy: {status: {loadBalancer: {ingress: {ip: 104.16.1.5}}}}
            slice/proxy: {}
            loadBalancer/other:
              metadata: {namespace: tenant, annotations: {signpost.dev/internal: 'true'}}
              spec: {ports: {port: 8000}}
              status: {loadBalancer: {ingress: {ip: 104.16.1.5}}}
          behind-nat:
            ingress: {status: {loadBalancer: {ingress: {ip: 104.16.1.6}}}}
            loadBalancer/proxy: {metadata: {annotations: {signpost.dev/address: 104.16.1.9}}, status: {loadBalancer: {ingress: {ip: 104.16.1.6}}}}
            slice/proxy: *unready
          other-listener:
            gateway:
              spec:
                listeners:
                  - &http {name: http, protocol: HTTP, port: 80}
                  - {name: https, protocol: HTTPS, port: 443, hostname: new.example.org}
              status:
                conditions: [{type: Accepted, status: 'False', reason: ListenersNotValid}]
                listeners: &no-certificate
                  - {name: http, conditions: [{type: Programmed, status: 'True'}]}
                  - {name: https, conditions: [{type: Programmed, status: 'False', reason: Invalid}]}
          unknown-gateway:
            gateway: {status: {conditions: {status: Unknown, reason: Pending}, listeners: *no-certificate}}
          new-listener:
            gateway: {spec: &two-listeners {listeners: [*http, {name: https, protocol: HTTPS, port: 443}]}, status: {listeners: *no-certificate}}
          lost-certificate:
            gateway: {spec: *two-listeners, status: {listeners: *no-certificate}}
          lagging-listener:
            gateway: {spec: *two-listeners, status: {listeners: [{name: http, conditions: [{type: Programmed, status: 'True'}]}]}}
          new-section: &sections
            gateway: {spec: *two-listeners, status: {listeners: *no-certificate}}
            route: {spec: {parentRefs: [{name: web, sectionName: http}, {name: web, sectionName: https}]}}
          lost-section: *sections
          former-controller:
            route:
              status:
                parents:
                  - {parentRef: {name: web}, conditions: [{type: Accepted, status: 'True', observedGeneration: 1}]}
                  - {parentRef: {name: web}, conditions: [{type: Accepted, status: 'False', reason: Refused, observedGeneration: 2}]}
          added-section:
            route: {status: {parents: {parentRef: {sectionName: http}}}}
          added-section-refused:
            route: {status: {parents: {parentRef: {port: 80}, conditions: {status: 'False', reason: Refused}}}}
          alb:
            ingress: {metadata: {annotations: {alb.ingress.kubernetes.io/certificate-arn: arn}}}
          probed:
            ingress: {metadata: {annotations: {signpost.dev/probe: tcp port=443}}}
      - name: b
        applications:
          lost-section: {gateway: {spec: *two-listeners}}
          new-section: {}
          behind-nat: {}
          shared-address: {}
          lost-certificate: {gateway: {spec: *two-listeners}}
          crashed: {}
          crashed-ingress: {}
          crashed-target: {}
          other-port: {}
          annotated-service: {}
          container-ports: {}
          other-listener: {}
          unknown-gateway: {}
          new-listener: {}
          lagging-listener: {}
          former-controller: {}
          added-section: {}
          added-section-refused: {}
          alb: {}
          probed: {}
    cases:
      - {case: a gateway whose Service has no ready endpoint is down, query: crashed A, answer: "crashed 30 A 104.16.2.1", reason: its Service crashed/proxy has no ready endpoint for port 80}
      - {case: so is an ingress controller, query: crashed-ingress A, answer: "crashed-ingress 30 A 104.16.2.1"}
      - {case: so is a gateway behind another address, query: crashed-target A, answer: "crashed-target 30 A 104.16.2.1"}
      - {case: a Service with the same address and other ports says nothing, query: other-port A, answer: "other-port 30 A 104.16.1.3\nother-port 30 A 104.16.2.1"}
      - {case: only the status of a Service can give it the address of a gateway, query: annotated-service A, answer: "annotated-service 30 A 104.16.1.1\nannotated-service 30 A 104.16.2.1"}
      - {case: a listener on the port of the container is probed at the port of the Service, query: container-ports A, answer: "container-ports 30 A 104.16.1.4\ncontainer-ports 30 A 104.16.2.1", probe: tcp port=80}
      - {case: a programmed listener suffices if the Gateway has no condition, query: other-listener A, answer: "other-listener 30 A 104.16.1.1\nother-listener 30 A 104.16.2.1"}
      - {case: it does not if the condition is Unknown, query: unknown-gateway A, answer: "unknown-gateway 30 A 104.16.2.1", reason: is not programmed}
      - {case: a new listener without a certificate is harmless, query: new-listener A, answer: "new-listener 30 A 104.16.1.1\nnew-listener 30 A 104.16.2.1", probe: tcp port=80}
      - {case: it is not if another cluster serves the name on its port, query: lost-certificate A, answer: "lost-certificate 30 A 104.16.2.1", reason: the listener https}
      - {case: a listener that the status does not have yet is not probed, query: lagging-listener A, answer: "lagging-listener 30 A 104.16.1.1\nlagging-listener 30 A 104.16.2.1", probe: tcp port=80}
      - {case: the status of the current controller decides, query: former-controller A, answer: "former-controller 30 A 104.16.2.1", reason: Refused}
      - {case: the status may add a sectionName, query: added-section A, answer: "added-section 30 A 104.16.1.1\nadded-section 30 A 104.16.2.1"}
      - {case: such a status can also refuse the route, query: added-section-refused A, answer: "added-section-refused 30 A 104.16.2.1", reason: Refused}
      - {case: an Ingress with a certificate in an annotation is probed on port 443, query: alb A, answer: "alb 30 A 104.16.1.1\nalb 30 A 104.16.2.1", probe: tcp port=443}
      - {case: a probe may always use port 443, query: probed A, answer: "probed 30 A 104.16.1.1\nprobed 30 A 104.16.2.1", probe: tcp port=443}
      - {case: another Service with the address and the port of the listener is not the gateway, query: shared-address A, answer: "shared-address 30 A 104.16.1.5\nshared-address 30 A 104.16.2.1", probe: tcp port=80}
      - {case: the Service of a gateway may publish another address, query: behind-nat A, answer: "behind-nat 30 A 104.16.2.1"}
      - {case: a route may name the new listener, query: new-section A, answer: "new-section 30 A 104.16.1.1\nnew-section 30 A 104.16.2.1", probe: tcp port=80}
      - {case: unless another cluster serves its port, query: lost-section A, answer: "lost-section 30 A 104.16.2.1"}

  - federation: evidence from backends
    schema: hosts
    zone: "claims: [{suffix: example.com, namespaces: all}]"
    clusters:
      - name: a
        applications:
          missing-port:
            ingress: {spec: {rules: {http: {paths: {backend: {service: {port: {number: 8080}}}}}}}}
          unready-port:
            service: &two-ports {spec: {ports: [{name: http, port: 80}, {name: metrics, port: 9090}]}}
            slice: &only-metrics {ports: {name: metrics}}
          unready-named-port:
            ingress: {spec: {rules: {http: {paths: {backend: {service: {port: {number: null, name: http}}}}}}}}
            service: *two-ports
            slice: *only-metrics
          other-port-unready:
            service: *two-ports
          headless-port:
            service: {spec: {clusterIP: None}}
            slice: *only-metrics
          renamed-port:
            service: {spec: {selector: null}}
            slice: *only-metrics
          external-name:
            service: {spec: {type: ExternalName, externalName: interceptor.keda.svc.cluster.local, selector: null}}
            slice: null
          import:
            route: {spec: {rules: {backendRefs: [{name: web, port: 80}, {name: web, group: multicluster.x-k8s.io, kind: ServiceImport}]}}}
            slice: *unready
          alb-forward: &alb-forward
            ingress:
              metadata:
                annotations:
                  alb.ingress.kubernetes.io/actions.web: '{"Type": "forward", "ForwardConfig": {"TargetGroups": [{"ServiceName": "stable", "ServicePort": "80", "Weight": 100}, {"ServiceName": "web", "ServicePort": 80, "Weight": 0}]}}'
              spec: {rules: {http: {paths: {backend: {service: {port: {number: null, name: use-annotation}}}}}}}
            service/stable: {}
            slice/stable: {}
          alb-forward-unready: {<<: *alb-forward, slice/stable: *unready}
          alb-redirect:
            ingress:
              metadata: {annotations: {alb.ingress.kubernetes.io/actions.to-https: '{"type": "redirect", "redirectConfig": {"protocol": "HTTPS"}}'}}
              spec:
                rules:
                  http:
                    paths:
                      - {backend: {service: {name: to-https, port: {name: use-annotation}}}}
                      - &to-web {path: /, backend: {service: {name: web, port: {number: 80}}}}
            slice: *unready
          canary:
            route: &canary
              spec: {rules: {backendRefs: [{name: web, port: 80}, {name: canary, port: 80, weight: 0}]}}
              status: &not-found {parents: {conditions: [{type: Accepted, status: 'True'}, {type: ResolvedRefs, status: 'False', reason: BackendNotFound}]}}
          mirror:
            route: {spec: {rules: {filters: [{type: RequestMirror, requestMirror: {backendRef: {name: copy, port: 80}}}]}}, status: *not-found}
          canary-and-missing:
            route: {spec: {rules: {backendRefs: [{name: web, port: 80}, {name: new, port: 80}, {name: canary, port: 80, weight: 0}]}}, status: *not-found}
          same-fault:
            route: {status: *not-found}
          same-missing-port: &target-port
            route: {spec: {rules: {backendRefs: {port: 8080}}}}
          redirect: &redirect
            gateway: {spec: {listeners: {hostname: $HOST, allowedRoutes: {namespaces: {from: All}}}}}
            route/to-https:
              metadata: {namespace: platform, name: $NAME, creationTimestamp: '2020-01-01T00:00:00Z'}
              spec: {parentRefs: {namespace: $NAME}, hostnames: null, rules: [{filters: [{type: RequestRedirect}]}]}
              status: {parents: {parentRef: {namespace: $NAME}}}
            slice: *unready
          only-redirect: &only-redirect
            route: {spec: {rules: [{filters: [{type: RequestRedirect}]}]}}
          redirect-here: *only-redirect
          solver:
            ingress: {}
            ingress/solver:
              metadata: {labels: {acme.cert-manager.io/http01-solver: 'true'}}
              spec: {rules: {http: {paths: {backend: {service: {name: solver}}}}}}
            service/solver: {}
            slice/solver: {}
            slice: *unready
          solver-in-place:
            ingress: {spec: {rules: {http: {paths: [{path: /.well-known/acme-challenge/x, backend: {service: {name: solver}}}, *to-web]}}}}
            service/solver: {}
            slice/solver: {}
            slice: *unready
          solver-route:
            route/solver: {spec: {rules: [{matches: [{path: {type: Exact, value: /.well-known/acme-challenge/x}}], backendRefs: [{name: solver}]}]}}
            service/solver: {}
            slice/solver: {}
            slice: *unready
          master:
            ingress: {}
            ingress/master: &master {spec: {tls: [{hosts: [$HOST]}], rules: {http: null}}}
          foreign-master:
            ingress: {}
            ingress/master: {<<: *master, metadata: {namespace: platform}}
          solver-and-default:
            ingress: {spec: {defaultBackend: {service: {name: web}}, rules: {http: {paths: {path: /.well-known/acme-challenge/x, backend: {service: {name: solver}}}}}}}
          nginx-canary:
            ingress: {}
            ingress/canary: {metadata: {annotations: {nginx.ingress.kubernetes.io/canary: 'true'}}, spec: {rules: {http: {paths: {backend: {service: {name: canary}}}}}}}
            service/canary: {}
            slice/canary: {}
            slice: *unready
          bucket:
            ingress: {spec: {rules: {http: {paths: {backend: {service: null, resource: {kind: Bucket, name: web}}}}}}}
      - name: b
        applications:
          bucket: {}
          nginx-canary: {}
          solver-and-default: {}
          foreign-master: {}
          same-fault: {route: {status: *not-found}, slice: *unready}
          same-missing-port: {<<: *target-port, slice: *unready}
          redirect: {<<: *redirect, slice: {}}
          only-redirect: *only-redirect
          missing-port: {}
          unready-port: {}
          unready-named-port: {}
          other-port-unready: {}
          headless-port: {}
          renamed-port: {}
          external-name: {}
          import: {}
          alb-forward: {}
          alb-forward-unready: {}
          alb-redirect: {}
          canary: {}
          mirror: {}
          canary-and-missing: {}
          redirect-here: {}
          solver: {}
          solver-in-place: {}
          solver-route: {}
          master: {}
    cases:
      - {case: the Service must have the port of the route, query: missing-port A, answer: "missing-port 30 A 104.16.2.1", reason: which has no such port}
      - {case: only endpoints of that port count, query: unready-port A, answer: "unready-port 30 A 104.16.2.1", reason: only for other ports}
      - {case: the port can have a name, query: unready-named-port A, answer: "unready-named-port 30 A 104.16.2.1"}
      - {case: other ports need no endpoints, query: other-port-unready A, answer: "other-port-unready 30 A 104.16.1.1\nother-port-unready 30 A 104.16.2.1"}
      - {case: routes also need the port of a headless Service, query: headless-port A, answer: "headless-port 30 A 104.16.2.1"}
      - {case: and that of a Service without a selector, query: renamed-port A, answer: "renamed-port 30 A 104.16.2.1"}
      - {case: an ExternalName is unknown, query: external-name A, answer: "external-name 30 A 104.16.1.1\nexternal-name 30 A 104.16.2.1"}
      - {case: so is a ServiceImport beside an idle Service, query: import A, answer: "import 30 A 104.16.1.1\nimport 30 A 104.16.2.1"}
      - {case: the action of an ALB leads to its Service, query: alb-forward A, answer: "alb-forward 30 A 104.16.1.1\nalb-forward 30 A 104.16.2.1"}
      - {case: which must be ready, query: alb-forward-unready A, answer: "alb-forward-unready 30 A 104.16.2.1", reason: alb-forward-unready/stable}
      - {case: the redirect of an ALB hides no outage, query: alb-redirect A, answer: "alb-redirect 30 A 104.16.2.1"}
      - {case: a canary with the weight 0 may be missing, query: canary A, answer: "canary 30 A 104.16.1.1\ncanary 30 A 104.16.2.1"}
      - {case: a mirror may not, query: mirror A, answer: "mirror 30 A 104.16.2.1", reason: BackendNotFound}
      - {case: nor may a backend with a weight, query: canary-and-missing A, answer: "canary-and-missing 30 A 104.16.2.1", reason: BackendNotFound}
      - {case: the cluster with endpoints is used if all have the same fault, query: same-fault A, answer: "same-fault 30 A 104.16.1.1"}
      - {case: also if the fault is the port, query: same-missing-port A, answer: "same-missing-port 30 A 104.16.1.1"}
      - {case: an older redirect neither owns the name nor hides an outage, query: redirect A, answer: "redirect 30 A 104.16.2.1"}
      - {case: a name can consist of redirects, query: only-redirect A, answer: "only-redirect 30 A 104.16.1.1\nonly-redirect 30 A 104.16.2.1"}
      - {case: a cluster with only a redirect does not serve an application, query: redirect-here A, answer: "redirect-here 30 A 104.16.2.1", reason: the route has no backend}
      - {case: the Ingress of an ACME solver hides no outage, query: solver A, answer: "solver 30 A 104.16.2.1"}
      - {case: nor does its path in another Ingress, query: solver-in-place A, answer: "solver-in-place 30 A 104.16.2.1"}
      - {case: nor does its HTTPRoute, query: solver-route A, answer: "solver-route 30 A 104.16.2.1"}
      - {case: an Ingress without backends still adds its port, query: master A, answer: "master 30 A 104.16.1.1\nmaster 30 A 104.16.2.1", probe: tcp port=443}
      - {case: but not from another namespace, query: foreign-master A, answer: "foreign-master 30 A 104.16.1.1\nforeign-master 30 A 104.16.2.1", probe: tcp port=80}
      - {case: the path of a solver does not replace the default backend, query: solver-and-default A, answer: "solver-and-default 30 A 104.16.1.1\nsolver-and-default 30 A 104.16.2.1"}
      - {case: a canary of ingress-nginx without a weight hides no outage, query: nginx-canary A, answer: "nginx-canary 30 A 104.16.2.1"}
      - {case: a resource is an unknown backend, query: bucket A, answer: "bucket 30 A 104.16.1.1\nbucket 30 A 104.16.2.1"}

  - federation: private and public gateways
    schema: hosts
    down: [10.20.0.2, 104.16.1.2]
    clusters:
      - name: a
        config: "insideIngressCidrs: [10.20.0.0/16], ingressCidrs: [172.16.0.0/16]"
        applications:
          both: &both
            gateway: {spec: {listeners: {protocol: HTTPS, port: 443}}}
            gateway/private: {status: {addresses: {value: 10.20.0.1}}}
            route/private: &to-private {spec: {parentRefs: {name: private}}, status: {parents: {parentRef: {name: private}}}}
          public-broken: {<<: *both, gateway: &pending {status: {conditions: {status: 'False', reason: Pending}}}}
          public-broken-alone: {<<: *both, gateway: *pending}
          private-broken: {<<: *both, gateway/private: {status: {addresses: {value: 10.20.0.1}, conditions: {status: 'False'}}}}
          private-down: {<<: *both, gateway/private: {status: {addresses: {value: 10.20.0.2}}}}
          public-down: {<<: *both, gateway: {status: {addresses: {value: 104.16.1.2}}}}
          undeclared: {<<: *both, gateway/private: {status: {addresses: {value: 192.168.0.1}}}}
          with-target:
            <<: *both
            gateway: *pending
            route/private: null
            route:
              metadata: {annotations: {signpost.dev/address: 104.16.1.9}}
              spec: {parentRefs: [{name: web}, {name: private}]}
              status: {parents: [{parentRef: {name: private}, conditions: [{type: Accepted, status: 'True'}]}]}
          by-annotation:
            ingress: {metadata: {annotations: {alb.ingress.kubernetes.io/scheme: internal}}, status: {loadBalancer: {ingress: {ip: '2600::1'}}}}
          by-infrastructure:
            gateway: {spec: {infrastructure: {annotations: {service.beta.kubernetes.io/azure-load-balancer-internal: 'true'}}}}
          by-gateway:
            gateway: {metadata: {annotations: {signpost.dev/internal: 'true'}}}
            route: {metadata: {annotations: {signpost.dev/address: 104.16.1.9}}}
          repeated:
            ingress: {metadata: {annotations: {alb.ingress.kubernetes.io/scheme: internal, signpost.dev/address: $ADDRESS}}}
          by-class:
            gateway: {spec: {gatewayClassName: gke-l7-rilb}}
          by-service:
            ingress: {status: {loadBalancer: {ingress: {ip: 104.16.1.3}}}}
            loadBalancer/proxy:
              metadata: {annotations: {networking.gke.io/load-balancer-type: Internal}}
              status: {loadBalancer: {ingress: {ip: 104.16.1.3}}}
            slice/proxy: {}
          overridden:
            ingress: {metadata: {annotations: {signpost.dev/internal: 'false'}}, status: {loadBalancer: {ingress: {ip: 104.16.1.3}}}}
          declared:
            gateway: {metadata: {annotations: {signpost.dev/internal: 'true'}}, status: {addresses: {value: 172.16.0.1}}}
      - name: b
        applications:
          repeated: {}
          by-gateway: {}
          with-target: {}
          public-broken: {}
          public-down: {}
          by-infrastructure: {}
          by-class: {}
          by-service: {}
          overridden: {}
          declared: {}
    cases:
      - {case: external clients get the public gateway, query: both A, answer: "both 30 A 104.16.1.1", probe: tcp port=443}
      - {case: the private gateway does not remove the HTTPS record, query: both HTTPS, answer: "both 30 HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1"}
      - {case: clients in the cluster get the private gateway, query: both A, answer: "both 30 A 10.20.0.1", view: a, probe: tcp port=80}
      - {case: so do those in other clusters, query: both A, answer: "both 30 A 10.20.0.1", view: b}
      - {case: a private gateway does not hide the fault of the public one, query: public-broken A, answer: "public-broken 30 A 104.16.2.1", reason: Pending}
      - {case: but it still serves internal clients, query: public-broken A, answer: "public-broken 30 A 10.20.0.1\n--\npublic-broken 30 A 104.16.2.1", view: a}
      - {case: the public gateway fails open, query: public-broken-alone A, answer: "public-broken-alone 30 A 104.16.1.1"}
      - {case: internal clients get the public gateway if the private one is not ready, query: private-broken A, answer: "private-broken 30 A 104.16.1.1", view: a}
      - {case: or if it is down, query: private-down A, answer: "private-down 30 A 104.16.1.1", view: a}
      - {case: a private gateway does not hide a dead public address, query: public-down A, answer: "public-down 30 A 104.16.2.1"}
      - {case: a gateway without a published address has no effect, query: undeclared A, answer: "undeclared 30 A 104.16.1.1", view: a, probe: tcp port=443}
      - {case: the IPv6 address of an internal load balancer is hidden, query: by-annotation AAAA, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30", reason: the load balancer is internal}
      - {case: internal clients get it, query: by-annotation AAAA, answer: "by-annotation 30 AAAA 2600::1", view: b}
      - {case: the annotation can be for the infrastructure of a Gateway, query: by-infrastructure A, answer: "by-infrastructure 30 A 104.16.2.1"}
      - {case: a class can be internal, query: by-class A, answer: "by-class 30 A 104.16.2.1"}
      - {case: so can the Service of the gateway, query: by-service A, answer: "by-service 30 A 104.16.2.1"}
      - {case: signpost.dev/internal overrides that, query: overridden A, answer: "overridden 30 A 104.16.1.3\noverridden 30 A 104.16.2.1"}
      - {case: ingressCidrs still publish an internal load balancer, query: declared A, answer: "declared 30 A 172.16.0.1\ndeclared 30 A 104.16.2.1"}
      - {case: the target of a route stands for its public gateway, query: with-target A, answer: "with-target 30 A 104.16.2.1"}
      - {case: a route cannot publish an internal Gateway, query: by-gateway A, answer: "by-gateway 30 A 104.16.2.1"}
      - {case: nor can a target that repeats the status, query: repeated A, answer: "repeated 30 A 104.16.2.1"}

  - federation: targets in the own zone
    schema: hosts
    records: "fixed A 104.16.9.1\nfixed A 104.16.9.2\nold CNAME lb\n"
    clusters:
      - name: a
        applications:
          lb: {route: null, gateway: null, loadBalancer/proxy: {metadata: {annotations: {signpost.dev/hostname: $HOST}}, status: {loadBalancer: {ingress: {ip: 104.16.1.7}}}}, slice/proxy: {}}
          named: &named {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: lb.example.com}}}}
          chain: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: named.example.com}}}}
          static: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: fixed.example.com}}}}
          alias: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: old.example.com}}}}
          wild: {gateway: {status: {addresses: {value: 104.16.1.8}}}, route: {spec: {hostnames: ['*.$HOST']}}}
          below-wildcard: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: x.wild.example.com}}}}
          itself: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: $HOST}}}}
          ping: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: pong.example.com}}}}
          pong: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: ping.example.com}}}}
          dead-lb: {route: null, gateway: null, loadBalancer/proxy: {metadata: {annotations: {signpost.dev/hostname: $HOST}}, status: {loadBalancer: {ingress: {ip: 104.16.1.3}}}}, slice/proxy: *unready}
          dead-target: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: dead-lb.example.com}}}}
          nothing: {ingress: {metadata: {annotations: {external-dns.alpha.kubernetes.io/target: none.example.com}}}}
          on-route:
            gateway: {metadata: {annotations: {external-dns.kubernetes.io/target: 104.16.1.5}}}
            route: {metadata: {annotations: {external-dns.kubernetes.io/target: 104.16.1.6}}}
      - name: b
        applications:
          dead-target: {}
          lb: {route: null, gateway: null, loadBalancer/proxy: {metadata: {annotations: {signpost.dev/hostname: $HOST}}, status: {loadBalancer: {ingress: {ip: 104.16.2.7}}}}, slice/proxy: {}}
          named: *named
          chain: {}
          static: {}
          alias: {}
          below-wildcard: {}
          itself: {}
          ping: {}
          pong: {}
          nothing: {}
          on-route: {}
    cases:
      - {case: each cluster gets the addresses that the target has there, query: named A, answer: "named 30 A 104.16.1.7\nnamed 30 A 104.16.2.7"}
      - {case: a target can have a target, query: chain A, answer: "chain 30 A 104.16.1.7\nchain 30 A 104.16.2.1"}
      - {case: a target can be in the zone file, query: static A, answer: "static 30 A 104.16.9.1\nstatic 30 A 104.16.9.2\nstatic 30 A 104.16.2.1"}
      - {case: it can be a CNAME record there, query: alias A, answer: "alias 30 A 104.16.1.7\nalias 30 A 104.16.2.1"}
      - {case: a wildcard can match it, query: below-wildcard A, answer: "below-wildcard 30 A 104.16.1.8\nbelow-wildcard 30 A 104.16.2.1"}
      - {case: a name cannot be its own target, query: itself A, answer: "itself 30 A 104.16.2.1", reason: has no address there}
      - {case: a loop has no address, query: ping A, answer: "ping 30 A 104.16.2.1", reason: has no address there}
      - {case: nor has a name that does not exist, query: nothing A, answer: "nothing 30 A 104.16.2.1", reason: none.example.com is in a zone of this server}
      - {case: the target of a route takes precedence over that of its Gateway, query: on-route A, answer: "on-route 30 A 104.16.1.6\non-route 30 A 104.16.2.1"}
      - {case: a single cluster fails open, query: dead-lb A, answer: "dead-lb 30 A 104.16.1.3"}
      - {case: a target without endpoints is a gateway that is down, query: dead-target A, answer: "dead-target 30 A 104.16.2.1", reason: the Service of its target}

  - federation: choice of what is published
    schema: hosts
    zone: "ingressClasses: [traefik], gatewayClasses: [traefik], probe: https status=200-403"
    clusters:
      - name: a
        applications:
          selected:
            namespace: &labelled {metadata: {labels: {team: shop}}}
            gateway: &by-team {spec: {listeners: {allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: shop}}}}}}}
          not-selected:
            gateway: *by-team
          unknown-namespace:
            namespace: null
            gateway: *by-team
          negated:
            namespace: *labelled
            gateway: {spec: {listeners: {allowedRoutes: {namespaces: {from: Selector, selector: {matchExpressions: [{key: team, operator: DoesNotExist}]}}}}}}
          team:
            namespace: *labelled
            route: {spec: {hostnames: null}}
            gateway:
              spec:
                listeners:
                  - {name: own, protocol: HTTP, port: 80, hostname: $HOST, allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: shop}}}}}
                  - {name: blog, protocol: HTTP, port: 80, hostname: blog.$HOST, allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {team: blog}}}}}
          ingress-class:
            ingress: {spec: {ingressClassName: other}}
          no-class:
            ingress: {spec: {ingressClassName: null}}
          annotated-class:
            ingress: {metadata: {annotations: {kubernetes.io/ingress.class: traefik}}, spec: {ingressClassName: null}}
          gateway-class:
            gateway: {spec: {gatewayClassName: other}}
          excluded:
            route: {metadata: {annotations: {signpost.dev/exclude: 'true'}}}
          excluded-gateway:
            gateway: {metadata: {annotations: {signpost.dev/exclude: 'true'}}}
          excluded-name:
            route: {metadata: {annotations: {signpost.dev/exclude: '*.$HOST'}}, spec: {hostnames: [$HOST, admin.$HOST]}}
          more-names:
            route: {metadata: {annotations: {external-dns.alpha.kubernetes.io/hostname: www.$HOST}}}
          only-annotation:
            route: {metadata: {annotations: {external-dns.kubernetes.io/hostname: www.$HOST, external-dns.kubernetes.io/gateway-hostname-source: annotation-only}}}
          inherited-too:
            gateway: {spec: {listeners: {hostname: '*.$HOST'}}}
            route: {metadata: {annotations: {signpost.dev/hostname: www.$HOST}}, spec: {hostnames: null}}
          secure:
            gateway: {spec: *two-listeners}
          own-probe:
            gateway: {metadata: {annotations: {signpost.dev/probe: none}}}
          grpc:
            route: {kind: GRPCRoute}
      - name: b
        applications:
          selected: {}
          not-selected: {}
          unknown-namespace: {}
          negated: {}
          team: {}
          ingress-class: {}
          no-class: {}
          annotated-class: {}
          gateway-class: {}
          excluded: {}
          excluded-gateway: {}
          excluded-name: {}
          more-names: {}
          only-annotation: {}
          inherited-too: {}
          secure: {}
          own-probe: {}
          grpc: {}
    cases:
      - {case: a selector admits a namespace by its labels, query: selected A, answer: "selected 30 A 104.16.1.1\nselected 30 A 104.16.2.1"}
      - {case: it refuses others, query: not-selected A, answer: "not-selected 30 A 104.16.2.1", reason: no listener}
      - {case: without the Namespace the status decides, query: unknown-namespace A, answer: "unknown-namespace 30 A 104.16.1.1\nunknown-namespace 30 A 104.16.2.1"}
      - {case: a selector can be negated, query: negated A, answer: "negated 30 A 104.16.2.1"}
      - {case: a route inherits the names of the listeners that admit it, query: team A, answer: "team 30 A 104.16.1.1\nteam 30 A 104.16.2.1"}
      - {case: it inherits no others, query: blog.team A, rcode: NXDOMAIN, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: an Ingress of another class is ignored, query: ingress-class A, answer: "ingress-class 30 A 104.16.2.1", reason: ingressClasses}
      - {case: so is one without a class, query: no-class A, answer: "no-class 30 A 104.16.2.1"}
      - {case: the class can be in an annotation, query: annotated-class A, answer: "annotated-class 30 A 104.16.1.1\nannotated-class 30 A 104.16.2.1"}
      - {case: a Gateway of another class is ignored, query: gateway-class A, answer: "gateway-class 30 A 104.16.2.1", reason: gatewayClasses}
      - {case: an annotation excludes a route, query: excluded A, answer: "excluded 30 A 104.16.2.1", reason: signpost.dev/exclude of HTTPRoute}
      - {case: or a Gateway, query: excluded-gateway A, answer: "excluded-gateway 30 A 104.16.2.1", reason: signpost.dev/exclude of Gateway}
      - {case: or single names, query: admin.excluded-name A, rcode: NXDOMAIN, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: the other names stay, query: excluded-name A, answer: "excluded-name 30 A 104.16.1.1\nexcluded-name 30 A 104.16.2.1"}
      - {case: an annotation adds a name to a route, query: www.more-names A, answer: "www.more-names 30 A 104.16.1.1"}
      - {case: the names of the specification stay, query: more-names A, answer: "more-names 30 A 104.16.1.1\nmore-names 30 A 104.16.2.1"}
      - {case: unless only the annotation counts, query: only-annotation A, answer: "only-annotation 30 A 104.16.2.1"}
      - {case: the names of the listeners stay too, query: other.inherited-too A, answer: "other.inherited-too 30 A 104.16.1.1"}
      - {case: the probe of the zone sends the host name, query: secure A, answer: "secure 30 A 104.16.1.1\nsecure 30 A 104.16.2.1", probe: https path=/ status=200-403 host=secure.example.com port=443}
      - {case: it uses HTTP for a name without TLS, query: selected A, answer: "selected 30 A 104.16.1.1\nselected 30 A 104.16.2.1", probe: http path=/ status=200-403 host=selected.example.com port=80}
      - {case: an annotation takes precedence, query: own-probe A, answer: "own-probe 30 A 104.16.1.1\nown-probe 30 A 104.16.2.1", probe: none}
      - {case: a GRPCRoute gets a call instead, query: grpc A, answer: "grpc 30 A 104.16.1.1\ngrpc 30 A 104.16.2.1", probe: grpc route=grpc.health.v1.Health host=grpc.example.com port=80}

  - federation: Services
    zone: "loadBalancerNames: cname"
    clusters:
      - name: a
        applications:
          null-ports: {<<: &service {namespace: null, gateway: null, route: null, service: null, loadBalancer: {spec: {clusterIP: 10.0.0.1}}}, slice: {ports: ~null}}
          empty-ports: {<<: *service, slice: {ports: []}}
          starting: &starting {<<: *service, slice: {endpoints: {conditions: {serving: false}}}}
          unprobed: {<<: *starting, loadBalancer: {status: {loadBalancer: {ingress: {ip: 104.16.1.2}}}}}
          unready: {<<: *service, slice: *unready}
          internal:
            <<: *service
            loadBalancer:
              metadata: {annotations: {service.beta.kubernetes.io/aws-load-balancer-scheme: internal}}
              status: {loadBalancer: {ingress: [{hostname: lb.example.net}]}}
          internal-name:
            <<: *service
            loadBalancer: {status: {loadBalancer: {ingress: [{hostname: internal-a1.eu-west-1.elb.amazonaws.com}]}}}
      - name: b
        applications: {null-ports: *service, empty-ports: *service, starting: *service, unprobed: *service, unready: *service}
    down: [104.16.1.2]
    cases:
      - {case: a slice whose ports are null serves no port, query: web.null-ports A, answer: "web.null-ports 30 A 104.16.2.1"}
      - {case: nor does one with an empty list, query: web.empty-ports A, answer: "web.empty-ports 30 A 104.16.2.1"}
      - {case: a starting cluster is not in A answers, query: web.starting A, answer: "web.starting 30 A 104.16.2.1"}
      - case: SRV answers list it last, even for its own clients
        query: _http._tcp.web.starting SRV
        view: a
        answer: "_http._tcp.web.starting 30 SRV 0 256 80 b.web.starting\n--\n_http._tcp.web.starting 30 SRV 10 256 80 a.web.starting"
        additional: "b.web.starting 30 A 104.16.2.1\na.web.starting 30 A 10.0.0.1"
      - case: its probes need not succeed yet
        query: web.unprobed SRV
        answer: "web.unprobed 30 SRV 0 256 80 b.web.unprobed\n--\nweb.unprobed 30 SRV 10 256 80 a.web.unprobed"
        additional: "b.web.unprobed 30 A 104.16.2.1\na.web.unprobed 30 A 104.16.1.2"
      - case: other unready clusters are not in SRV answers
        query: web.unready SRV
        answer: "web.unready 30 SRV 0 256 80 b.web.unready"
        additional: "b.web.unready 30 A 104.16.2.1"
      - {case: the host name of an internal load balancer is hidden, query: web.internal A, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: AWS marks such names, query: web.internal-name A, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: internal clients get the name, query: web.internal A, view: b, answer: "web.internal 30 CNAME lb.example.net."}
