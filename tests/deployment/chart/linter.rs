//! Findings of kube-score in the charts and in the Kustomize base of the federation.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{PUBLIC, VARIANTS, chart, documents, federation_base, federation_chart, run};

/// Accepted findings of the linter by kind, check and text. The comments state the reasons.
const EXCEPTIONS: [(&str, &str, &str); 3] = [
    // A CPU limit would throttle bursts of queries and increase latency. A CPU request is set.
    ("Deployment", "container-resources", "CPU limit is not set"),
    // A version tag always means the same image, and a name server must start even if the registry is down.
    ("Deployment", "container-image-pull-policy", "ImagePullPolicy is not set to Always"),
    // Signpost connects to API servers and load balancers, whose addresses are not known in advance.
    ("Deployment", "pod-networkpolicy", "The pod does not have a matching egress NetworkPolicy"),
];

/// Returns the findings of kube-score by kind, check and text.
fn findings(manifests: &str) -> BTreeSet<(String, String, String)> {
    let words = [
        "score",
        "--output-format=json",
        "--kubernetes-version=v1.33",
        "--enable-optional-test=container-seccomp-profile",
    ];
    let printed = match run("kube-score", &[&words[..], &["-"]].concat(), manifests) {
        // With findings, kube-score fails but prints the same report.
        Ok(printed) | Err(printed) => printed,
    };
    let report: Value = serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{error}: {printed}"));
    let mut found = BTreeSet::new();
    let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let objects = report.as_array().expect("a list of objects");
    assert!(!objects.is_empty(), "kube-score checked no objects");
    for object in objects {
        for check in object["checks"].as_array().expect("a list of checks") {
            // Grade 10 is the best. Skipped checks do not apply to the object.
            if check["skipped"] == true || check["grade"] == 10 {
                continue;
            }
            let comments = check["comments"].as_array().cloned().unwrap_or_default();
            for comment in comments {
                found.insert((
                    word(&object["type_meta"]["kind"]),
                    word(&check["check"]["id"]),
                    word(&comment["summary"]),
                ));
            }
        }
    }
    found
}

#[test]
fn the_linter_finds_only_the_accepted_exceptions() {
    let exceptions: BTreeSet<_> =
        EXCEPTIONS.iter().map(|&(kind, check, text)| (kind.to_owned(), check.to_owned(), text.to_owned())).collect();
    for variant in VARIANTS {
        // Equality also detects exceptions that are not needed.
        assert_eq!(findings(&chart(variant)), exceptions, "config/helm/signpost, {variant}");
    }
    // The same exceptions apply to all Deployments and to the StatefulSet of etcd.
    let mut federation = exceptions.clone();
    federation.extend(exceptions.into_iter().map(|(_, check, text)| ("StatefulSet".to_owned(), check, text)));
    assert_eq!(findings(&federation_base()), federation, "config/federation/api");
    assert_eq!(findings(&federation_chart()), federation, "config/helm/federation");
}

/// Proves that the linter notices weaker settings.
#[test]
fn the_linter_detects_weakened_settings() {
    let whole = documents(&chart(PUBLIC));
    let plain = findings(&chart(PUBLIC));
    let pod = "/spec/template/spec";
    let container = &*format!("{pod}/containers/0");
    let of_pod = &*format!("{pod}/securityContext");
    let of_container = &*format!("{container}/securityContext");
    // Null removes the setting.
    for (kind, parent, key, weakened) in [
        ("Deployment", of_container, "readOnlyRootFilesystem", Value::Null),
        ("Deployment", of_container, "privileged", json!(true)),
        ("Deployment", of_pod, "seccompProfile", Value::Null),
        ("Deployment", of_pod, "runAsUser", Value::Null),
        ("Deployment", of_pod, "runAsGroup", json!(0)),
        ("Deployment", container, "resources", Value::Null),
        ("Deployment", container, "readinessProbe", Value::Null),
        ("Deployment", container, "image", json!("signpost:latest")),
        ("Deployment", pod, "affinity", Value::Null),
        ("Deployment", "/spec", "replicas", json!(1)),
        ("PodDisruptionBudget", "/spec", "maxUnavailable", Value::Null),
        ("PodDisruptionBudget", "/spec", "selector", Value::Null),
        ("Service", "/spec", "type", json!("NodePort")),
    ] {
        let mut objects = whole.clone();
        let object = objects.iter_mut().find(|object| object["kind"] == kind).expect("the chart has this kind");
        let parent_object = object.pointer_mut(parent).and_then(Value::as_object_mut).expect(parent);
        let before = parent_object.insert(key.to_owned(), weakened.clone());
        assert_ne!(before.unwrap_or_default(), weakened, "{kind} has {parent}/{key}");
        // JSON documents are valid YAML.
        let text: Vec<String> = objects.iter().map(Value::to_string).collect();
        let found = findings(&text.join("\n---\n"));
        assert!(!found.is_subset(&plain), "{kind}, {parent}/{key} {weakened}: {found:?}");
    }
}
