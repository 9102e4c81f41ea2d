use serde_json::json;

use super::*;

fn entry(manager: &str, operation: &str, fields: Value) -> Value {
    json!({
        "manager": manager, "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields,
    })
}

fn owned_by(entries: Value) -> Value {
    service(json!({"metadata": {"managedFields": entries}}))
}

#[test]
fn adoption_takes_over_the_specification() {
    let labels = json!({"f:labels": {"f:app": {}}});
    let scale = json!({"manager": "hpa", "operation": "Update", "subresource": "scale",
                       "fieldsV1": {"f:spec": {"f:replicas": {}}}});
    let ours = |spec: Value| entry(FIELD_MANAGER, "Apply", json!({"f:spec": spec}));
    let cases = [
        (
            json!([
                entry("kubectl", "Update", json!({"f:metadata": labels, "f:spec": {"f:ports": {"k:1": {}}}})),
                entry(
                    "helm",
                    "Apply",
                    json!({"f:spec": {"f:ports": {"k:2": {}}, "f:clusterIP": {}, "f:replicas": {}}})
                ),
                scale,
            ]),
            Some(json!([
                entry("kubectl", "Update", json!({"f:metadata": labels})),
                scale,
                ours(json!({"f:ports": {"k:1": {}, "k:2": {}}})),
            ])),
        ),
        // An earlier adoption has failed halfway.
        (
            json!([ours(json!({"f:type": {}})), entry("kubectl", "Update", json!({"f:spec": {"f:selector": {}}}))]),
            Some(json!([ours(json!({"f:selector": {}, "f:type": {}}))])),
        ),
        (json!([ours(json!({"f:type": {}}))]), None),
        // Data that only the member has is kept.
        (json!([entry("kubectl", "Update", json!({"f:data": {"f:a": {}}}))]), Some(json!([{}]))),
        (json!(null), None),
    ];
    for (entries, expected) in cases {
        let expected = expected.map(|entries| json!({"metadata": {"managedFields": entries}}));
        assert_eq!(adoption_patch(&owned_by(entries.clone())), expected, "{entries}");
    }
}

#[test]
fn release_transfers_our_fields_to_local_users() {
    let removed = json!({
        "labels": {"signpost.dev/federation": null},
        "annotations": {
            "signpost.dev/source-uid": null,
            "signpost.dev/source-revision": null,
            "signpost.dev/template-hash": null,
            "signpost.dev/adopted": null,
            "signpost.dev/source-replicas": null,
            "signpost.dev/released-by": null,
        },
    });
    let other = entry("helm", "Apply", json!({"f:spec": {"f:type": {}}}));
    let cases = [
        (
            json!([entry(FIELD_MANAGER, "Apply", json!({"f:spec": {"f:replicas": {}, "f:selector": {}}})), other]),
            json!([other, entry("kubectl", "Apply", json!({"f:spec": {"f:selector": {}}}))]),
        ),
        (
            json!([
                entry("kubectl", "Apply", json!({"f:spec": {"f:type": {}}})),
                entry(FIELD_MANAGER, "Apply", json!({"f:spec": {"f:selector": {}}})),
            ]),
            json!([entry("kubectl", "Apply", json!({"f:spec": {"f:selector": {}, "f:type": {}}}))]),
        ),
        (json!([other]), json!(null)),
        (json!(null), json!(null)),
    ];
    for (entries, expected) in cases {
        let mut metadata = removed.clone();
        if !expected.is_null() {
            metadata["managedFields"] = expected;
        }
        assert_eq!(release_patch(&owned_by(entries.clone()), None), json!({"metadata": metadata}), "{entries}");
    }
}
