//! Objects that `signpost init` creates for the Prometheus Operator.

use serde_json::{Value, json};
use signpost_testkit::nodes::Node;
use signpost_testkit::sandbox::Sandbox;
use signpost_testkit::wait_for;

use super::DEADLINE;

/// Prometheus with selectors like those of kube-prometheus-stack.
const PROMETHEUS: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: metrics}
---
apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata: {name: a, namespace: metrics}
spec: {serviceMonitorSelector: {matchLabels: {release: stack}}, ruleSelector: {}}
";

/// Creates the kinds of the Prometheus Operator, and [`PROMETHEUS`].
pub fn install_prometheus(node: &Node) {
    let kinds =
        [("ServiceMonitor", "servicemonitors"), ("PrometheusRule", "prometheusrules"), ("Prometheus", "prometheuses")];
    for (kind, plural) in kinds {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let definition = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.monitoring.coreos.com")},
            "spec": {
                "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        });
        node.apply(&definition.to_string());
    }
    wait_for("the kind Prometheus", DEADLINE, || node.try_apply(PROMETHEUS));
}

/// Follows the selectors from Prometheus to the metrics, which show the votes of the other cluster.
pub fn check(node: &Node, sandbox: &Sandbox) {
    let objects = list(node, "metrics", "servicemonitors,prometheusrules,configmaps", "release=stack");
    let [monitor, rules, dashboard] = &objects[..] else { panic!("{objects:?}") };
    sandbox.write("rules.json", &rules["spec"].to_string());
    assert!(!sandbox.shell("promtool check rules rules.json").expect("valid rules").contains(" 0 rules"));
    assert!(dashboard["data"]["signpost.json"].as_str().is_some_and(|text| text.contains("signpost_queries_total")));

    let monitor = &monitor["spec"];
    let selector = monitor["selector"]["matchLabels"].to_string().replace(['{', '}', '"'], "").replace(':', "=");
    let selected = list(node, "signpost", "services,networkpolicies", &selector);
    assert!(selected.last().expect("a policy").to_string().contains(r#"metadata.name":"metrics""#));
    let port = &monitor["endpoints"][0]["port"];
    let service = selected.iter().find(|service| service["spec"]["ports"][0]["name"] == *port);
    let service = &service.expect("a Service with the port")["metadata"];
    assert_eq!(service["labels"][text(&monitor["jobLabel"])], "signpost");

    let path = format!("/api/v1/namespaces/signpost/services/{}:{}/proxy/metrics", text(&service["name"]), text(port));
    let votes = r#"signpost_health_voter_replicas{cluster="oregon"} "#;
    wait_for(votes, DEADLINE, || {
        let metrics = node.try_kubectl(&["get", "--raw", &path])?;
        let replicas = metrics.lines().find_map(|line| line.strip_prefix(votes));
        if replicas.is_some_and(|count| count != "0") { Ok(()) } else { Err(format!("got {replicas:?}")) }
    });
}

fn list(node: &Node, namespace: &str, kinds: &str, labels: &str) -> Vec<Value> {
    let output = node.kubectl(&["-n", namespace, "get", kinds, "-l", labels, "-o", "json"]);
    let list: Value = serde_json::from_str(&output).expect("kubectl prints JSON");
    list["items"].as_array().expect("a list").clone()
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}
