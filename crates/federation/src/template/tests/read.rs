use serde_json::json;

use super::*;
use crate::model::MemberStatus;

#[test]
fn system_objects_are_not_propagated() {
    let metadata = |fields: Value| json!({"metadata": fields});
    let managed = |manager: &str| metadata(json!({"managedFields": [{"manager": manager}]}));
    let cases = [
        ("v1 Namespace", "/shop", json!({}), true),
        // The controller never creates it, but records its layout.
        ("v1 Namespace", "/default", managed("kube-apiserver"), true),
        ("v1 Namespace", "/kube-system", json!({}), false),
        ("v1 Namespace", "/kube-public", json!({}), false),
        ("v1 Namespace", "/kube-node-lease", json!({}), false),
        ("v1 Namespace", "/kube-monitoring", json!({}), true),
        ("v1 Namespace", "/signpost", json!({}), false),
        ("v1 Service", "default/web", json!({}), true),
        ("v1 Service", "default/kubernetes", json!({}), false),
        ("v1 Endpoints", "default/kubernetes", json!({}), false),
        ("v1 Service", "shop/kubernetes", json!({}), true),
        ("apps/v1 Deployment", "kube-system/web", json!({}), false),
        ("apps/v1 Deployment", "signpost/web", json!({}), false),
        ("apps/v1 ReplicaSet", "shop/web", metadata(json!({"ownerReferences": [{}]})), false),
        ("v1 ConfigMap", "shop/web", json!({}), true),
        ("v1 ConfigMap", "shop/kube-root-ca.crt", json!({}), false),
        ("v1 Secret", "shop/web", json!({}), true),
        ("v1 Secret", "shop/release", json!({"type": "helm.sh/release.v1"}), false),
        ("v1 Secret", "signpost-clusters/east", json!({}), false),
        ("v1 Secret", "shop/east", metadata(json!({"labels": {"signpost.dev/cluster": ""}})), false),
        ("coordination.k8s.io/v1 Lease", "shop/web", json!({}), false),
        ("rbac.authorization.k8s.io/v1 ClusterRole", "/admin", managed("kube-apiserver"), false),
        ("rbac.authorization.k8s.io/v1 ClusterRole", "/web", managed("helm"), true),
    ];
    for (kind, key, fields, expected) in cases {
        let (namespace, name) = key.split_once('/').unwrap();
        let identity = metadata(json!({"name": name, "namespace": namespace, "uid": "u", "resourceVersion": "1"}));
        let mut object = patched(fields, identity);
        let read = |object: &Value| read_federated(other_kind(kind), object, &["signpost", "signpost-clusters"]);
        assert_eq!(read(&object).is_some(), expected, "{kind} {key}");

        // Without this, the object could never be deleted.
        object["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        for finalizer in [FINALIZER, "orphan", "foregroundDeletion"] {
            object["metadata"]["finalizers"] = json!([finalizer]);
            assert_eq!(read(&object).unwrap().placement.unwrap().is_local, !expected, "{kind} {key}");
        }
    }
}

#[test]
fn dependencies_are_the_objects_that_must_be_in_the_same_cluster() {
    let pod = json!({
        "volumes": [
            {"secret": {"secretName": "tls"}},
            {"configMap": {"name": "extra", "optional": true}},
            {"projected": {"sources": [{"configMap": {"name": "kube-root-ca.crt"}}, {"configMap": {"name": "files"}}]}},
        ],
        "containers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "db"}}}], "envFrom": [{"configMapRef": {"name": "env"}}]}],
    });
    let webhooks =
        json!([{"clientConfig": {"url": "x"}}, {"clientConfig": {"service": {"namespace": "a", "name": "b"}}}]);
    for (kind, fields, expected) in [
        (
            "apps/v1 Deployment",
            json!({"spec": {"template": {"spec": pod}}}),
            "ConfigMap shop/env, ConfigMap shop/files, Secret shop/db, Secret shop/tls",
        ),
        (
            "autoscaling/v2 HorizontalPodAutoscaler",
            json!({"spec": {"scaleTargetRef": {"kind": "Deployment", "name": "web"}}}),
            "Deployment shop/web",
        ),
        ("admissionregistration.k8s.io/v1 MutatingWebhookConfiguration", json!({"webhooks": webhooks}), "Service a/b"),
    ] {
        let mut found = read_federated(other_kind(kind), &deployment(fields), &[]).unwrap().dependencies;
        found.sort();
        assert_eq!(found.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "), expected);
    }
}

#[test]
fn an_inherited_label_does_not_make_an_object_a_copy() {
    for (kind, owners, manager, is_copy) in [
        ("discovery.k8s.io/v1 EndpointSlice", json!([{}]), "kube-controller-manager", false),
        ("v1 Endpoints", json!(null), "kube-controller-manager", false),
        ("v1 Endpoints", json!(null), FIELD_MANAGER, true),
        // An operator in the member has made itself the owner of a copy.
        ("v1 Secret", json!([{}]), FIELD_MANAGER, true),
    ] {
        let object = service(json!({"metadata": {"ownerReferences": owners, "managedFields": [{"manager": manager}]}}));
        assert_eq!(read_member(other_kind(kind), &object).is_some(), is_copy, "{kind} {manager}");
    }
}

#[test]
fn federated_objects_are_read_completely() {
    let status = json!({"replicas": 4});
    let metadata = json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [FINALIZER, "orphan"]});
    let object = deployment(json!({"metadata": metadata, "status": status}));
    let read = read_federated(Kind::Deployment, &object, &["signpost"]).unwrap();
    assert_eq!((&*read.uid, read.revision, read.generation), (UID, 12, Some(3)));
    assert_eq!((read.is_deleted, read.replicas, read.is_load_balancer), (true, Some(5), false));
    assert_eq!((read.finalizers, read.status), (vec![FINALIZER.to_owned(), "orphan".to_owned()], status));

    let read = read_federated(Kind::Service, &service(json!({})), &["signpost"]).unwrap();
    assert_eq!((read.is_deleted, read.replicas, read.is_load_balancer, read.generation), (false, None, true, None));
}

#[test]
fn the_mark_of_a_member_object_needs_all_its_annotations() {
    let template = Template::new(Kind::Service, &service(json!({})));
    let mark = mark(&template);
    let precondition = Precondition { uid: "member".into(), revision: 77 };
    let object = template.render("world", &mark, &Variant::default(), Some(&precondition));
    let stored = member(Kind::Service, &object);
    assert_eq!((&*stored.uid, stored.revision, &stored.mark), ("member", 77, &Some(mark)));
    assert!(!stored.content.contains("signpost.dev/"), "{}", stored.content);
    for name in ["signpost.dev/source-uid", "signpost.dev/source-revision", "signpost.dev/template-hash"] {
        for damaged in [json!(null), json!("")] {
            let mut object = object.clone();
            object["metadata"]["annotations"][name] = damaged;
            assert_eq!(member(Kind::Service, &object).mark, None, "{name}");
        }
    }
}

#[test]
fn an_autoscaler_is_recognized_by_its_field_manager() {
    let entry = |manager: &str, subresource: &str, field: &str| json!({"manager": manager, "subresource": subresource, "operation": "Update", "fieldsV1": {"f:spec": {field: {}}}});
    let cases = [
        (entry("kube-controller-manager", "scale", "f:replicas"), true),
        (entry("keda", "scale", "f:replicas"), true),
        (entry("kubectl", "scale", "f:replicas"), false),
        (entry(FIELD_MANAGER, "scale", "f:replicas"), false),
        (entry("kube-controller-manager", "", "f:replicas"), false),
        (entry("kube-controller-manager", "scale", "f:other"), false),
    ];
    for (entry, expected) in cases {
        let object = deployment(json!({"metadata": {"managedFields": [entry]}}));
        assert_eq!(member(Kind::Deployment, &object).is_autoscaled, expected, "{entry}");
    }
}

#[test]
fn the_status_of_member_objects_is_read() {
    let base = MemberStatus { is_current: true, ..MemberStatus::default() };
    let counts = json!({
        "observedGeneration": 3, "replicas": 5, "updatedReplicas": 4, "readyReplicas": 3, "availableReplicas": 2,
    });
    let counted =
        MemberStatus { replicas: 5, updated_replicas: 4, ready_replicas: 3, available_replicas: 2, ..base.clone() };
    let with_condition = |condition: Value| json!({"observedGeneration": 3, "conditions": [{"type": "x"}, condition]});
    let late =
        json!({"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded", "message": "late"});
    let quota = json!({"type": "ReplicaFailure", "status": "True", "message": "quota"});
    let solved = json!({"type": "ReplicaFailure", "status": "False", "message": "quota"});
    let failed = |message: &str| MemberStatus { failure: Some(message.into()), ..base.clone() };
    let reached_at =
        |host: &str| MemberStatus { has_address: true, balancers: vec![(host.into(), 80)], ..base.clone() };
    let ingress = |address: Value| json!({"loadBalancer": {"ingress": [address]}});
    let cases = [
        (Kind::Deployment, counts.clone(), counted.clone()),
        (Kind::ReplicationController, counts, MemberStatus { updated_replicas: 5, ..counted }),
        (Kind::Deployment, json!({"observedGeneration": 2}), MemberStatus::default()),
        (Kind::Deployment, json!(null), MemberStatus::default()),
        (Kind::Deployment, with_condition(late), failed("late")),
        (Kind::Deployment, with_condition(quota), failed("quota")),
        (Kind::Deployment, with_condition(solved), base.clone()),
        (Kind::Service, ingress(json!({"ip": "192.0.2.1"})), reached_at("192.0.2.1")),
        (Kind::Service, ingress(json!({"hostname": "a.b"})), reached_at("a.b")),
        (Kind::Service, ingress(json!({})), base.clone()),
        (Kind::Service, json!({"loadBalancer": {}}), base),
    ];
    for (kind, status, expected) in cases {
        let patch = json!({"status": status});
        let object = if kind == Kind::Service { service(patch) } else { deployment(patch) };
        assert_eq!(member(kind, &object).status, expected, "{kind:?} {status}");
    }
}
