//! Web applications for tests of host names, each described by its differences from one that works.
//!
//! The application NAME is in the namespace NAME and has the host name NAME.example.com. By default, it consists of the
//! objects `namespace`, `gateway`, `route`, `service` and `slice`, each with the status that a controller would write.

use serde_json::{Map, Value, json};

/// Address of the pod of all applications.
pub const POD: &str = "10.244.0.5";
/// Port on which [`POD`] listens.
pub const POD_PORT: u16 = 8080;

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const DEFAULT_OBJECTS: [&str; 5] = ["namespace", "gateway", "route", "service", "slice"];

/// Changes to the default application. A key is a template such as `ingress`, or a further copy such as `service/canary`.
///
/// Its value is a merge patch (RFC 7396); `null` removes the object. A map that patches a list changes the list's first
/// item. The text `~null` stands for a real `null`. `$NAME`, `$HOST` and `$ADDRESS` are replaced in all texts.
pub type Changes = Map<String, Value>;

/// Returns the objects of the application `name`, whose gateway has `address`. Namespaces come first.
pub fn objects(name: &str, address: &str, changes: &Changes) -> Vec<Value> {
    // An Ingress replaces the route and its Gateway, unless the changes name them too.
    let is_default = |key: &&str| !changes.contains_key("ingress") || !["gateway", "route"].contains(key);
    let mut all: Changes = DEFAULT_OBJECTS.into_iter().filter(is_default).map(|key| (key.into(), json!({}))).collect();
    all.extend(changes.clone());
    let build = |(key, patch): (String, Value)| {
        let (template_name, own_name) = key.split_once('/').unwrap_or((&key, "web"));
        let mut object = json!({"metadata": {"name": own_name, "namespace": "$NAME"}});
        merge(&mut object, template(template_name, own_name));
        merge(&mut object, patch);
        let text = object.to_string().replace("$HOST", "$NAME.example.com").replace("$NAME", name);
        serde_json::from_str(&text.replace("$ADDRESS", address).replace(r#""~null""#, "null")).expect("valid JSON")
    };
    let mut objects: Vec<Value> = all.into_iter().filter(|(_, patch)| !patch.is_null()).map(build).collect();
    objects.sort_by_key(|object| object["kind"] != "Namespace");
    objects
}

/// Returns the objects as a stream of YAML documents.
pub fn manifests(objects: impl IntoIterator<Item = Value>) -> String {
    objects.into_iter().map(|object| format!("---\n{object}\n")).collect()
}

fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(fields), Value::Object(patch)) => {
            for (key, value) in patch {
                match value {
                    Value::Null => drop(fields.remove(&key)),
                    value => merge(fields.entry(key).or_insert(Value::Null), value),
                }
            }
        }
        (Value::Array(items), patch @ Value::Object(_)) if !items.is_empty() => merge(&mut items[0], patch),
        (target, patch) => *target = patch,
    }
}

fn template(template: &str, name: &str) -> Value {
    let holds = |condition: &str| json!({"type": condition, "status": "True", "reason": condition});
    let balancer = json!({"loadBalancer": {"ingress": [{"ip": "$ADDRESS"}]}});
    match template {
        "namespace" => {
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "$NAME", "namespace": null}})
        }
        "gateway" => json!({
            "apiVersion": GATEWAY_API, "kind": "Gateway",
            "spec": {"gatewayClassName": "traefik", "listeners": [{"name": "http", "protocol": "HTTP", "port": 80}]},
            "status": {"addresses": [{"value": "$ADDRESS"}], "conditions": [holds("Programmed")]},
        }),
        "route" => json!({
            "apiVersion": GATEWAY_API, "kind": "HTTPRoute",
            "spec": {"parentRefs": [{"name": "web"}], "hostnames": ["$HOST"], "rules": [{"backendRefs": [{"name": "web", "port": 80}]}]},
            "status": {"parents": [{"parentRef": {"name": "web"}, "controllerName": "example.com/test", "conditions": [holds("Accepted")]}]},
        }),
        "ingress" => json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "spec": {"ingressClassName": "traefik", "rules": [{"host": "$HOST", "http": {"paths": [
                {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "web", "port": {"number": 80}}}},
            ]}}]},
            "status": balancer,
        }),
        "service" => json!({
            "apiVersion": "v1", "kind": "Service",
            "spec": {"selector": {"app": name}, "ports": [{"name": "http", "port": 80, "targetPort": POD_PORT}]},
        }),
        "loadBalancer" => json!({
            "apiVersion": "v1", "kind": "Service",
            "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"name": "http", "port": 80}]},
            "status": balancer,
        }),
        "slice" => json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": format!("{name}-1"), "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [POD], "conditions": {"ready": true}}],
            "ports": [{"name": "http", "port": POD_PORT}],
        }),
        "secret" => json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
            "data": {"tls.crt": "$CERTIFICATE", "tls.key": "$KEY"},
        }),
        "other" => json!({}),
        unknown => panic!("expected the name of a template, got {unknown}"),
    }
}
