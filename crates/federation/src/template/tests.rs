use serde_json::{Value, json};

use super::*;
use crate::defects::{Defect, with_defect};
use crate::model::{FIELD_MANAGER, FINALIZER};
use crate::read::{read_federated, read_member};

mod ownership;
mod read;

const UID: &str = "0b7e0c8e-6bd4-4bd0-8a9c-4a2f4a3a7d10";

/// Returns `base` after a JSON merge patch (RFC 7396).
fn patched(mut base: Value, patch: Value) -> Value {
    let Value::Object(patch) = patch else { return patch };
    if !base.is_object() {
        base = json!({});
    }
    for (name, value) in patch {
        let old = base.get_mut(&name).map_or_else(|| json!({}), Value::take);
        base[name] = patched(old, value);
    }
    remove_nulls(&mut base);
    base
}

fn service(patch: Value) -> Value {
    let base = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "cart", "namespace": "shop", "uid": UID, "resourceVersion": "12"},
        "spec": {
            "clusterIP": "10.0.0.1",
            "clusterIPs": ["10.0.0.1"],
            "healthCheckNodePort": 2000,
            "ipFamilies": ["IPv4"],
            "ipFamilyPolicy": "SingleStack",
            "ports": [
                {"name": "http", "port": 80, "protocol": "TCP", "targetPort": "web", "nodePort": 30080},
                {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53, "nodePort": 30053},
            ],
            "selector": {"app": "cart"},
            "type": "LoadBalancer",
        },
    });
    patched(base, patch)
}

fn deployment(patch: Value) -> Value {
    let container = json!({
        "name": "server",
        "image": "cart:1",
        "args": ["--port", "80"],
        "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}],
        "ports": [{"containerPort": 80, "protocol": "TCP"}],
        "resources": {},
    });
    let base = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "cart", "namespace": "shop", "uid": UID, "resourceVersion": "12", "generation": 3},
        "spec": {
            "replicas": 5,
            "selector": {"matchLabels": {"app": "cart"}},
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}},
            "template": {
                "metadata": {"labels": {"app": "cart"}},
                "spec": {"containers": [container], "nodeSelector": {"disk": "ssd"}},
            },
        },
    });
    patched(base, patch)
}

/// Returns the kind for a text such as `apps/v1 Deployment`. It is namespaced unless its name starts with `Cluster`.
fn other_kind(text: &str) -> Kind {
    let (api_version, name) = text.split_once(' ').unwrap();
    let is_namespaced = !name.starts_with("Cluster");
    Kind::of(crate::kind::Resource { api_version, name, plural: "others", is_namespaced, has_status: true }).unwrap()
}

fn content(kind: Kind, object: &Value) -> Value {
    serde_json::from_str(&Template::new(kind, object).content).unwrap()
}

fn member(kind: Kind, object: &Value) -> MemberObject {
    read_member(kind, object).unwrap()
}

fn mark(template: &Template) -> Mark {
    Mark {
        source_uid: UID.into(),
        source_revision: 12,
        template_hash: template.hash.clone(),
        source_replicas: None,
        is_adopted: false,
    }
}

/// Returns the objects of testdata/round_trip.jsonl: each was read from a federation API, rendered, applied to a
/// member and read back. Both were Kubernetes 1.37.2.
fn round_trips() -> impl Iterator<Item = (Kind, Value, Value)> {
    include_str!("testdata/round_trip.jsonl").lines().map(|line| {
        let mut pair: Value = serde_json::from_str(line).unwrap();
        let federated = pair["federated"].take();
        let member = pair["member"].take();
        let kind = Kind::KNOWN.into_iter().find(|kind| kind.name() == federated["kind"]).unwrap();
        (kind, federated, member)
    })
}

#[test]
fn an_applied_object_has_no_differences() {
    let mut kinds = HashSet::new();
    for (kind, federated, stored) in round_trips() {
        kinds.insert(kind);
        let stored = member(kind, &stored);
        let federated = read_federated(kind, &federated, &["signpost"]).unwrap();
        assert_eq!(federated.template.differences(&stored, &Variant::default()), [], "{}", stored.key);
        assert!(federated.template.hash.starts_with(&*stored.mark.unwrap().template_hash), "{}", stored.key);
    }
    assert_eq!(kinds.len(), Kind::ALWAYS_WATCHED.len());
}

#[test]
fn a_service_is_copied_without_allocated_fields() {
    let owned = |spec: Value| json!([{"manager": "kubectl", "operation": "Update", "fieldsV1": {"f:spec": spec}}]);
    let http = r#"k:{"port":80,"protocol":"TCP"}"#;
    let allocated =
        ["/clusterIP", "/clusterIPs", "/healthCheckNodePort", "/ipFamilies", "/ipFamilyPolicy", "/ports/0/nodePort"];
    let cases = [
        (json!({}), json!(null), &[][..]),
        (json!({"clusterIP": "None", "clusterIPs": ["None"]}), json!(null), &["/clusterIP"]),
        (json!({}), owned(json!({"f:clusterIP": {}, "f:clusterIPs": {}})), &[]),
        (json!({}), owned(json!({"f:ipFamilyPolicy": {}})), &["/ipFamilyPolicy"]),
        (json!({}), owned(json!({"f:ipFamilies": {}})), &["/ipFamilies"]),
        (json!({}), owned(json!({"f:healthCheckNodePort": {}})), &["/healthCheckNodePort"]),
        (json!({}), owned(json!({"f:ports": {http: {"f:nodePort": {}}}})), &["/ports/0/nodePort"]),
        (json!({}), owned(json!({"f:ports": {http: {"f:port": {}}}})), &[]),
        // Writes to `status` and our own writes say nothing about the user.
        (
            json!({}),
            json!([
                {"manager": "kubectl", "subresource": "status", "fieldsV1": {"f:spec": {"f:ipFamilies": {}}}},
                {"manager": FIELD_MANAGER, "fieldsV1": {"f:spec": {"f:ipFamilies": {}}}},
            ]),
            &[],
        ),
    ];
    for (spec, managed_fields, kept) in cases {
        let object = service(json!({"spec": spec, "metadata": {"managedFields": managed_fields}}));
        let copy = &content(Kind::Service, &object)["spec"];
        for path in allocated {
            let expected = object["spec"].pointer(path).filter(|_| kept.contains(&path));
            assert_eq!(copy.pointer(path), expected, "{path} of {object}");
        }
        assert_eq!(copy["ports"][1], json!({"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53}));
        assert_eq!((&copy["selector"], &copy["type"]), (&object["spec"]["selector"], &object["spec"]["type"]));
    }
    let object = service(json!({}));
    let copy = with_defect(Defect::AllocatedFieldsCopied, || content(Kind::Service, &object));
    assert_eq!(copy["spec"], object["spec"]);
}

#[test]
fn labels_and_annotations_of_users_are_copied() {
    let labels = json!({"team": "a", "kubernetes.io/metadata.name": "shop", "signpost.dev/federation": "other"});
    let annotations = json!({
        "note": "x",
        "signpost.dev/weight": "3",
        "signpost.dev/clusters": "a",
        "signpost.dev/on-delete": "orphan",
        "signpost.dev/source-uid": "x",
        "kubectl.kubernetes.io/last-applied-configuration": "{}",
        "deployment.kubernetes.io/revision": "7",
    });
    let metadata = json!({"name": "shop", "labels": labels, "annotations": annotations, "finalizers": ["x"]});
    let object = json!({"metadata": metadata, "spec": {"finalizers": ["kubernetes"]}});
    let expected = json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {
            "name": "shop",
            "labels": {"team": "a"},
            "annotations": {"note": "x", "signpost.dev/weight": "3"},
        },
    });
    assert_eq!(content(Kind::Namespace, &object), expected);
}

#[test]
fn a_workload_is_copied_without_replicas() {
    let object = deployment(json!({}));
    let mut expected = object["spec"].clone();
    expected.as_object_mut().unwrap().remove("replicas");
    assert_eq!(content(Kind::Deployment, &object)["spec"], expected);

    let mut old = object;
    old["spec"]["template"]["metadata"]["creationTimestamp"] = Value::Null;
    assert_eq!(content(Kind::Deployment, &old)["spec"], expected);
}

#[test]
fn all_fields_are_copied_except_those_that_each_cluster_sets() {
    let uid = json!({"app": "a", "controller-uid": "u", "batch.kubernetes.io/controller-uid": "u"});
    let job = |labels: &Value| json!({"selector": {"matchLabels": uid}, "template": {"metadata": {"labels": labels}}});
    let token = "kubernetes.io/service-account-token";
    // Kind, fields of the object, and the merge patch that gives the copy.
    let cases = [
        ("example.com/v1 Widget", json!({"size": 1, "spec": {"replicas": 2}, "status": {}}), json!({"status": null})),
        (
            "batch/v1 Job",
            json!({"spec": patched(job(&uid), json!({"ttlSecondsAfterFinished": 0}))}),
            json!({"spec": {"ttlSecondsAfterFinished": null, "selector": null, "template": {"metadata": {"labels": {
                "controller-uid": null, "batch.kubernetes.io/controller-uid": null,
            }}}}}),
        ),
        ("batch/v1 Job", json!({"spec": patched(job(&uid), json!({"manualSelector": true}))}), json!({})),
        ("v1 Pod", json!({"spec": {"priority": 0, "hostname": "a"}}), json!({"spec": {"priority": null}})),
        ("v1 Secret", json!({"type": token, "data": {"token": "eA=="}}), json!({"data": null})),
        ("v1 Secret", json!({"type": "Opaque", "data": {"token": "eA=="}}), json!({})),
        (
            "rbac.authorization.k8s.io/v1 ClusterRole",
            json!({"aggregationRule": {}, "rules": [{}]}),
            json!({"rules": null}),
        ),
        ("rbac.authorization.k8s.io/v1 ClusterRole", json!({"rules": null}), json!({})),
    ];
    for (kind, object, patch) in cases {
        let others = json!({"apiVersion": null, "kind": null, "metadata": null});
        assert_eq!(patched(content(other_kind(kind), &object), others), patched(object, patch), "{kind}");
    }
    let widget = Template::new(other_kind("example.com/v1 Widget"), &json!({"spec": {"limit": null}}));
    assert_eq!(widget.render("world", &mark(&widget), &Variant::default(), None)["spec"], json!({"limit": null}));
}

#[test]
fn the_limits_of_an_autoscaler_are_divided() {
    let kind = other_kind("autoscaling/v2 HorizontalPodAutoscaler");
    let template = Template::new(kind, &json!({"spec": {"minReplicas": 2, "maxReplicas": 8}}));
    let limits = [0, 1, 2, 3].map(|index| {
        let variant = Variant { share: Some(Share { index, count: 3, divides_maximum: true }), ..Variant::default() };
        let spec = template.render("world", &mark(&template), &variant, None)["spec"].take();
        format!("{} to {}", spec["minReplicas"], spec["maxReplicas"])
    });
    assert_eq!(limits, ["1 to 3", "1 to 3", "1 to 2", "1 to 1"]);
}

#[test]
fn a_webhook_without_its_server_blocks_no_request() {
    let kind = other_kind("admissionregistration.k8s.io/v1 ValidatingWebhookConfiguration");
    let template = Template::new(kind, &json!({"webhooks": [{"failurePolicy": "Fail"}]}));
    let copy = template.render("world", &mark(&template), &Variant { is_idle: true, ..Variant::default() }, None);
    assert_eq!(copy["webhooks"][0]["failurePolicy"], "Ignore");
}

#[test]
fn idle_copies_start_no_pods_until_they_are_needed_again() {
    let pods = json!({"template": {"spec": {"hostname": "a"}}});
    for (kind, spec) in [(Kind::CronJob, json!({"suspend": false})), (Kind::DaemonSet, pods)] {
        let template = Template::new(kind, &json!({"metadata": {"name": "a"}, "spec": spec}));
        let variants = [false, true].map(|is_idle| Variant { is_idle, ..Variant::default() });
        let version = Precondition { uid: "member".into(), revision: 77 };
        for (written, wanted) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let copy = member(kind, &template.render("world", &mark(&template), &variants[written], Some(&version)));
            let differences = template.differences(&copy, &variants[wanted]);
            assert_eq!(differences.len(), usize::from(written != wanted), "{kind:?} {differences:?}");
            assert!(differences.iter().all(|difference| difference.follows_placement(kind)), "{differences:?}");
        }
    }
}

#[test]
fn only_the_last_of_several_variables_with_one_name_is_copied() {
    let mut object = deployment(json!({}));
    let variable = |name: &str, value: &str| json!({"name": name, "value": value});
    object["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([variable("A", "1"), variable("B", "2"), variable("A", "3")]);
    let copy = content(Kind::Deployment, &object);
    let variables = &copy["spec"]["template"]["spec"]["containers"][0]["env"];
    assert_eq!(*variables, json!([variable("B", "2"), variable("A", "3")]));
}

/// A different hash would cause a write to every object in every member after an upgrade.
#[test]
fn the_hash_depends_only_on_the_content() {
    let hash = |patch: Value| Template::new(Kind::Deployment, &deployment(patch)).hash;
    assert!(hash(json!({})).starts_with("cc317a6c95957c92-"));
    let same = json!({
        "metadata": {"resourceVersion": "99", "generation": 4, "annotations": {"signpost.dev/clusters": "a"}},
        "spec": {"replicas": 9},
        "status": {"replicas": 9},
    });
    assert_eq!(hash(same), hash(json!({})));
    for change in [json!({"metadata": {"labels": {"a": "b"}}}), json!({"spec": {"strategy": {"type": "Recreate"}}})] {
        assert_ne!(hash(change.clone()), hash(json!({})), "{change}");
    }
}

#[test]
fn the_rendered_object_carries_marks_replicas_and_a_precondition() {
    let template = Template::new(Kind::Deployment, &deployment(json!({"metadata": {"labels": {"team": "a"}}})));
    let variant = Variant { replicas: Some(2), ..Variant::default() };
    let mark = Mark { is_adopted: true, ..mark(&template) };
    let created = template.render("world", &mark, &variant, None);
    let metadata = json!({
        "name": "cart",
        "namespace": "shop",
        "resourceVersion": "1",
        "labels": {"team": "a", "signpost.dev/federation": "world"},
        "annotations": {
            "signpost.dev/source-uid": UID,
            "signpost.dev/source-revision": "12",
            "signpost.dev/template-hash": *template.hash,
            "signpost.dev/adopted": "true",
            "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
            "helm.sh/resource-policy": "keep",
            "kustomize.toolkit.fluxcd.io/prune": "disabled",
        },
    });
    assert_eq!(created["metadata"], metadata);
    assert_eq!(created["spec"]["replicas"], 2);

    let precondition = Precondition { uid: "member".into(), revision: 77 };
    let update = || template.render("world", &mark, &variant, Some(&precondition));
    let versions = |object: &Value| [object["metadata"]["uid"].clone(), object["metadata"]["resourceVersion"].clone()];
    assert_eq!(versions(&update()), ["member", "77"]);
    assert_eq!(versions(&with_defect(Defect::NoPrecondition, update)), [Value::Null, Value::Null]);
}

#[test]
fn taken_node_ports_are_omitted() {
    let ports = json!({r#"k:{"port":80,"protocol":"TCP"}"#: {"f:nodePort": {}}});
    let fields = json!([{"manager": "x", "fieldsV1": {"f:spec": {"f:ports": ports, "f:healthCheckNodePort": {}}}}]);
    let template = Template::new(Kind::Service, &service(json!({"metadata": {"managedFields": fields}})));
    let variant = Variant { omits_node_ports: true, ..Variant::default() };
    let spec = template.render("world", &mark(&template), &variant, None)["spec"].take();
    assert_eq!((spec.get("healthCheckNodePort"), spec["ports"][0].get("nodePort")), (None, None));

    let other = service(json!({"spec": {"healthCheckNodePort": 31000, "ports": [
        {"name": "http", "port": 80, "protocol": "TCP", "targetPort": "web", "nodePort": 31001},
        {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53, "nodePort": 31002},
    ]}}));
    let paths = |variant: &Variant| -> Vec<String> {
        let differences = template.differences(&member(Kind::Service, &other), variant);
        differences.into_iter().map(|difference| difference.path).collect()
    };
    assert_eq!(paths(&Variant::default()), ["/spec/healthCheckNodePort", "/spec/ports/0/nodePort"]);
    assert_eq!(paths(&variant), Vec::<String>::new());
}

/// Compares a Deployment with a member whose object was changed at one place. `@` stands for the path of the container.
#[test]
fn differences_follow_the_field_ownership_of_server_side_apply() {
    let full_path = |path: &str| path.replace('@', "/spec/template/spec/containers/0");
    let federated = deployment(json!({"metadata": {"labels": {"a/b": "c"}}}));
    let template = Template::new(Kind::Deployment, &federated);
    let cases = [
        // Entries of other managers, and empty values
        ("/metadata/labels", json!({"a/b": "c", "mine": "1"}), None),
        ("/spec/minReadySeconds", json!(5), None),
        ("/spec/template/spec/containers/1", json!({"name": "proxy"}), None),
        ("@/env", json!([{"name": "C"}, {"name": "B", "value": "2"}, {"name": "A", "value": "1"}]), None),
        ("@/resources", json!({"limits": {"cpu": "1"}}), None),
        ("@/resources", json!(null), None),
        // Changed and missing fields
        ("/metadata/labels", json!(null), Some("/metadata/labels/a~1b")),
        ("/metadata/labels", json!({"a/b": "d"}), Some("/metadata/labels/a~1b")),
        ("/spec/strategy", json!({"type": "RollingUpdate"}), Some("/spec/strategy/rollingUpdate")),
        ("@/image", json!("cart:2"), Some("@/image")),
        ("@/env", json!([{"name": "B", "value": "2"}]), Some("@/env/0")),
        ("@/env", json!([{"name": "B"}, {"name": "A", "value": "1"}]), Some("@/env/1/value")),
        ("@/ports", json!([{"containerPort": 80, "protocol": "UDP"}]), Some("@/ports/0")),
        // Lists and selectors that are one field
        ("@/args", json!(["--port", "80", "-v"]), Some("@/args")),
        ("@/args", json!(["80", "--port"]), Some("@/args")),
        (
            "/spec/template/spec/nodeSelector",
            json!({"disk": "ssd", "x": "1"}),
            Some("/spec/template/spec/nodeSelector"),
        ),
    ];
    for (path, value, expected) in cases {
        let mut object = federated.clone();
        let path = full_path(path);
        let (parent, name) = path.rsplit_once('/').unwrap();
        match object.pointer_mut(parent).unwrap() {
            Value::Array(list) => list.push(value.clone()),
            fields => fields[name] = value.clone(),
        }
        let found = template.differences(&member(Kind::Deployment, &object), &Variant::default());
        let paths: Vec<String> = found.iter().map(|difference| difference.path.clone()).collect();
        assert_eq!(paths, Vec::from_iter(expected.map(full_path)), "{path} = {value}");
        for difference in found {
            assert_eq!(federated.pointer(&difference.path), Some(&difference.desired));
        }
    }
}

#[test]
fn a_yielded_field_keeps_the_value_of_the_member() {
    let template = Template::new(Kind::Deployment, &deployment(json!({})));
    let mut object = deployment(json!({"spec": {"template": {"spec": {"nodeSelector": {"disk": "hdd"}}}}}));
    let container = &mut object["spec"]["template"]["spec"]["containers"][0];
    container["image"] = json!("cart:2");
    container["env"] = json!([{"name": "B", "value": "2"}]);
    let stored = member(Kind::Deployment, &object);

    let yielded = template.differences(&stored, &Variant::default());
    assert_eq!(yielded.len(), 3);
    let variant = Variant { yielded, ..Variant::default() };
    assert_eq!(template.differences(&stored, &variant), []);
    let mut rendered = template.render("world", &mark(&template), &variant, None);
    object["spec"].as_object_mut().unwrap().remove("replicas");
    assert_eq!(rendered["spec"].take(), object["spec"]);

    // The user of the federation has changed the image since.
    let mut newer = deployment(json!({}));
    newer["spec"]["template"]["spec"]["containers"][0]["image"] = json!("cart:3");
    let newer = Template::new(Kind::Deployment, &newer);
    let paths: Vec<String> = newer.differences(&stored, &variant).into_iter().map(|d| d.path).collect();
    assert_eq!(paths, ["/spec/template/spec/containers/0/image"]);
    let rendered = newer.render("world", &mark(&newer), &variant, None);
    assert_eq!(rendered["spec"]["template"]["spec"]["containers"][0]["image"], "cart:3");
}

/// API servers never return such objects, but a proxy or a damaged backup might.
#[test]
fn malformed_objects_cause_no_panic() {
    let values = [json!(null), json!(5), json!("x"), json!([]), json!([1]), json!({}), json!({"a": 1})];
    let paths = [
        "/metadata/labels",
        "/metadata/annotations",
        "/metadata/managedFields",
        "/metadata/managedFields/0",
        "/metadata/managedFields/0/fieldsV1",
        "/metadata/finalizers",
        "/spec",
        "/spec/ports",
        "/spec/ports/0",
        "/spec/template",
        "/spec/template/spec/containers",
        "/spec/template/spec/containers/0/env",
        "/status",
    ];
    let fields = json!({"metadata": {"managedFields": [{"fieldsV1": {"f:spec": {}}}]}, "status": {}});
    for kind in Kind::KNOWN.into_iter().chain([other_kind("example.com/v1 Widget")]) {
        for path in paths {
            for value in &values {
                let base = if kind.has_replicas() { deployment } else { service };
                let mut object = base(patched(fields.clone(), json!({"metadata": {"finalizers": [FINALIZER]}})));
                if let Some(field) = object.pointer_mut(path) {
                    field.clone_from(value);
                }
                read_federated(kind, &object, &["signpost"]);
                let stored = member(kind, &object);
                for template in [Template::new(kind, &object), Template::new(kind, &base(json!({})))] {
                    let yielded = template.differences(&stored, &Variant::default());
                    let variant =
                        Variant { replicas: Some(1), omits_node_ports: true, is_idle: true, share: None, yielded };
                    template.differences(&stored, &variant);
                    template.render("world", &mark(&template), &variant, None);
                }
                adoption_patch(&object);
                release_patch(&object, None);
            }
        }
    }
}
