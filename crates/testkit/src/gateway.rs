//! Objects with host names, and the status that their controllers would write.

use serde_json::{Value, json};

use crate::cluster::{Cluster, NODE};

/// Gateway `gateways/public`, which accepts routes and ListenerSets of all namespaces.
pub const GATEWAY: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: gateways}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: public, namespace: gateways}
spec:
  gatewayClassName: test
  allowedListeners: {namespaces: {from: All}}
  listeners:
  - name: https
    port: 443
    protocol: HTTPS
    tls: {certificateRefs: [{name: certificate}]}
    allowedRoutes: {namespaces: {from: All}}
  - name: passthrough
    port: 8443
    protocol: TLS
    tls: {mode: Passthrough}
    allowedRoutes: {namespaces: {from: All}}
";

/// ListenerSet `shop/outlet` of [`GATEWAY`].
pub const LISTENER_SET: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: ListenerSet
metadata: {name: outlet, namespace: shop}
spec:
  parentRef: {name: public, namespace: gateways}
  listeners:
  - {name: outlet, hostname: outlet.example.com, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: outlet}]}}
";

/// Returns the reference of a route to [`GATEWAY`].
pub fn public_gateway() -> Value {
    json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "public", "namespace": "gateways"})
}

/// Installs the Gateway API, a Gateway with this address, and the application behind shop.example.com.
pub fn install_shop(cluster: &Cluster, address: &str) {
    cluster.install_gateway_crds();
    cluster.apply(&format!("{GATEWAY}---{}", application("web")));
    set_status(cluster, "gateways", "gateway/public", &gateway_status(address));
    add_route(cluster, "HTTPRoute", "shop", &public_gateway(), &["shop.example.com"], "web");
}

/// Returns a Deployment with one Pod that has the label `app: NAME`.
pub fn deployment(namespace: &str, name: &str) -> String {
    format!(
        "
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec: {{nodeName: {NODE}, containers: [{{name: server, image: none}}]}}
"
    )
}

/// Returns the namespace `shop` with a Deployment and its Service of type ClusterIP.
pub fn application(name: &str) -> String {
    format!(
        "
apiVersion: v1
kind: Namespace
metadata: {{name: shop}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: shop}}
spec: {{selector: {{app: {name}}}, ports: [{{port: 8080}}]}}
---{}",
        deployment("shop", name)
    )
}

/// Creates a route in the namespace `shop` and accepts it.
pub fn add_route(cluster: &Cluster, kind: &str, name: &str, parent: &Value, hosts: &[&str], service: &str) {
    let rule = json!({"backendRefs": [{"name": service, "port": 8080}]});
    let route = json!({
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": kind,
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {"parentRefs": [parent], "hostnames": hosts, "rules": [rule]},
    });
    cluster.apply(&route.to_string());
    accept_route(cluster, "shop", &format!("{kind}/{name}"), parent);
}

/// Writes the status of a route that `parent` accepts. `object` has the form KIND/NAME.
pub fn accept_route(cluster: &Cluster, namespace: &str, object: &str, parent: &Value) {
    let conditions = [condition("Accepted", true), condition("ResolvedRefs", true)];
    let parents = [json!({"parentRef": parent, "controllerName": "example.com/test", "conditions": conditions})];
    set_status(cluster, namespace, object, &json!({"parents": parents}));
}

/// Returns the status of a Gateway or ListenerSet, without addresses.
pub fn programmed(is_programmed: bool) -> Value {
    json!({"conditions": [condition("Accepted", true), condition("Programmed", is_programmed)]})
}

/// Returns the status of a programmed Gateway.
pub fn gateway_status(address: &str) -> Value {
    let mut status = programmed(true);
    status["addresses"] = json!([{"type": "IPAddress", "value": address}]);
    status
}

/// Replaces the fields of an object's status that `status` contains.
pub fn set_status(cluster: &Cluster, namespace: &str, object: &str, status: &Value) {
    let patch = json!({"status": status}).to_string();
    cluster.kubectl(&["-n", namespace, "patch", object, "--subresource=status", "--type=merge", "-p", &patch]);
}

fn condition(name: &str, holds: bool) -> Value {
    let (status, reason) = if holds { ("True", name) } else { ("False", "Invalid") };
    json!({
        "type": name, "status": status, "reason": reason, "message": "", "observedGeneration": 1,
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    })
}
