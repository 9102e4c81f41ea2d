//! Objects in the form of three public demo applications. They contain nothing that is specific to Signpost.

use serde_json::json;
use signpost_testkit::cluster::Cluster;
use signpost_testkit::signpost::Signpost;

use super::{records, wait_for_readiness, wait_for_records};
use signpost_testkit::gateway::{accept_route, deployment, gateway_status, set_status};

/// Form of podinfo's chart: an Ingress with a path type that the controller defines, and named target ports.
const INGRESS: &str = "
apiVersion: v1
kind: Service
metadata: {name: podinfo}
spec:
  type: ClusterIP
  selector: {app: podinfo}
  ports: [{name: http, port: 9898, targetPort: http}, {name: grpc, port: 9999, targetPort: grpc}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: podinfo}
spec:
  ingressClassName: nginx
  rules:
  - host: podinfo.example.com
    http:
      paths: [{path: /, pathType: ImplementationSpecific, backend: {service: {name: podinfo, port: {number: 9898}}}}]
";

/// Form of Envoy Gateway's quickstart: a listener without a host name or TLS, a parent in the route's namespace,
/// and a backend with an empty group.
const HTTP_ROUTE: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: eg}
spec: {gatewayClassName: eg, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: backend}
spec: {selector: {app: backend}, ports: [{name: http, port: 3000, targetPort: 3000}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: backend}
spec:
  parentRefs: [{name: eg}]
  hostnames: [www.example.com]
  rules:
  - matches: [{path: {type: PathPrefix, value: /}}]
    backendRefs: [{group: '', kind: Service, name: backend, port: 3000, weight: 1}]
";

/// Form of ExternalDNS's tutorials: a load balancer with annotations. ExternalDNS 0.22 changed their prefix.
const ANNOTATED_SERVICES: &str = "
apiVersion: v1
kind: Service
metadata:
  name: nginx
  annotations: {external-dns.alpha.kubernetes.io/hostname: nginx.example.com., external-dns.alpha.kubernetes.io/ttl: 1m}
spec: {type: LoadBalancer, selector: {app: nginx}, ports: [{port: 80, targetPort: 80}]}
---
apiVersion: v1
kind: Service
metadata:
  name: nginx-new
  annotations:
    external-dns.kubernetes.io/hostname: a.example.com,b.example.com
    external-dns.kubernetes.io/ttl: '90'
spec: {type: LoadBalancer, selector: {app: nginx}, ports: [{port: 80, targetPort: 80}]}
";

/// Installs the applications in the namespace `default` and checks their names.
pub fn test_demo_applications(cluster: &Cluster, signpost: &Signpost) {
    let ports = "image: none, ports: [{name: http, containerPort: 9898}, {name: grpc, containerPort: 9999}]";
    let pods = ["podinfo", "backend", "nginx"].map(|name| deployment("default", name).replace("image: none", ports));
    cluster.apply(&[INGRESS, HTTP_ROUTE, ANNOTATED_SERVICES, &pods.join("---")].join("---"));
    set_status(cluster, "default", "ingress/podinfo", &json!({"loadBalancer": {"ingress": [{"ip": "104.16.1.21"}]}}));
    set_status(cluster, "default", "gateway/eg", &gateway_status("104.16.1.22"));
    let parent = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "eg"});
    accept_route(cluster, "default", "httproute/backend", &parent);
    cluster.set_ingress("default", "nginx", &["104.16.1.23"]);
    cluster.set_ingress("default", "nginx-new", &["104.16.1.24"]);

    for (name, address, ttl) in [
        ("podinfo", "104.16.1.21", 180),
        ("www", "104.16.1.22", 180),
        ("nginx", "104.16.1.23", 60),
        ("a", "104.16.1.24", 90),
        ("b", "104.16.1.24", 90),
    ] {
        wait_for_records(signpost, name, "A", &[&format!("{name}.example.com. {ttl} IN A {address}")]);
        wait_for_readiness(signpost, name);
        // None of the applications has TLS, so browsers must not be told to use it.
        assert_eq!(records(signpost, name, "HTTPS"), Ok(vec![]), "{name}");
    }
}
