use serde_json::{Value, json};

use super::*;
use crate::kind::Resource;
use crate::read::read_federated;

/// Parses a text such as `Deployment web 3 spread=each`: kind, name, replicas and annotations. The pods of an object have its
/// name as their label, and a Service selects that label. The word `tls` makes the pods need a Secret with that name.
/// `mounts` makes them need the claim `data`, and `@a` records data in the cluster a. An autoscaler targets the Deployment
/// with its name, and its number is its minimum.
fn object(text: &str) -> FederatedObject {
    let words: Vec<&str> = text.split(' ').collect();
    let api_version = match words[0] {
        "Certificate" => "cert-manager.io/v1",
        "HorizontalPodAutoscaler" => "autoscaling/v2",
        "ScaledObject" => "keda.sh/v1alpha1",
        _ => "example.com/v1",
    };
    let custom = Resource {
        api_version,
        name: words[0],
        plural: &format!("{}s", words[0].to_lowercase()),
        is_namespaced: true,
        has_status: true,
    };
    let kind = Kind::KNOWN.into_iter().find(|kind| kind.name() == words[0]).or(Kind::of(custom)).unwrap();
    let annotations = words.iter().filter_map(|word| word.split_once('='));
    let mut annotations: Value = annotations.map(|(name, value)| (format!("signpost.dev/{name}"), value)).collect();
    let copies: Value = words.iter().filter_map(|word| Some((word.strip_prefix('@')?, "copy"))).collect();
    if copies != json!({}) {
        annotations["signpost.dev/recorded-data"] = json!(json!({"uid": "u", "copies": copies}).to_string());
    }
    let claim = json!({"persistentVolumeClaim": {"claimName": words.contains(&"mounts").then_some("data")}});
    let labels = json!({"app": words[1]});
    let replicas = words.get(2).and_then(|word| word.parse::<u32>().ok());
    let pod = json!({"volumes": [{"secret": {"secretName": "tls", "optional": !words.contains(&"tls")}}, claim]});
    let object = json!({
        "metadata": {"name": words[1], "uid": "u", "resourceVersion": "1", "annotations": annotations, "labels": labels},
        "spec": {
            "replicas": replicas, "selector": labels, "template": {"metadata": {"labels": labels}, "spec": pod},
            "minReplicas": replicas, "scaleTargetRef": {"name": words[1]},
            "restartPolicy": if words.contains(&"test") { "Never" } else { "Always" },
        },
    });
    read_federated(kind, &object, &[]).unwrap()
}

/// Places `objects` on the clusters a, b and c. `faults` names the dead clusters, and in capitals those that lack the operator
/// of the last object. Returns the clusters of each object except Services, with the replicas of workloads, then the gaps and
/// the moves that wait.
fn place(annotations: &str, objects: &str, faults: &str) -> String {
    lay_out(annotations, objects, faults).1
}

fn lay_out(annotations: &str, objects: &str, faults: &str) -> (NamespaceLayout, String) {
    let namespace = object(&format!("Namespace shop recorded-order=a,b,c {annotations}"));
    let objects: Vec<FederatedObject> = objects.split("; ").map(object).collect();
    let names = ["c", "b", "a"].map(ClusterName::from);
    let labels = ClusterLabels::new();
    let clusters = names.each_ref().map(|name| LayoutCluster {
        name,
        labels: &labels,
        is_lost: faults.contains(&**name),
        unserved: objects.last().map(|last| &last.key).filter(|_| faults.contains(&name.to_uppercase())),
    });
    let exists = |key: &ObjectRef| objects.iter().any(|object| object.key == *key);
    let layout = NamespaceLayout::new(&namespace, &objects.iter().collect::<Vec<_>>(), exists, &clusters);
    let describe = |object: &FederatedObject| {
        let assignment = layout.assign(object, clusters.into_iter());
        let mut shares = assignment.divide(object, |_| Some(u32::MAX));
        shares.sort();
        let count = |replicas: u32| object.replicas.map(|_| replicas.to_string()).unwrap_or_default();
        shares.into_iter().map(|(name, replicas)| format!("{name}{}", count(replicas))).collect::<String>()
    };
    let placed = objects.iter().filter(|object| object.key.kind != Kind::Service).map(describe);
    let gaps = layout.gaps.iter().map(|(service, lacking)| format!("no {} in {}", service.name, lacking.join("")));
    let waiting = layout.unconfirmed.iter().map(|(key, target)| format!("{} waits for {target}", key.name));
    let text = placed.chain(gaps).chain(waiting).collect::<Vec<_>>().join("; ");
    (layout, text)
}

const WEB: &str = "Service web; Deployment web 6";

#[test]
fn a_namespace_behaves_as_in_one_cluster() {
    for (others, expected) in [
        ("ConfigMap a; DaemonSet agent", "a2b2c2; abc; abc"),
        ("Job migrate; CronJob backup; Pod debug", "a2b2c2; a; a; a"),
        // A workload without a Service needs no replica beside its callers.
        ("Deployment worker 1", "a2b2c2; a1b0c0"),
        ("Service db; Deployment db 1; ConfigMap a; DaemonSet agent", "a6; a1; a; a"),
        ("Service cache; ReplicationController cache 2", "a3b3; a1b1"),
        ("Service db; Deployment db 0", "a2b2c2; a0b0c0"),
        ("StatefulSet db 3", "a6; a3"),
        ("PersistentVolumeClaim data", "a6; a"),
        ("Certificate web", "a2b2c2; abc"),
        ("Database db", "a6; a"),
        ("Service db; Pod db", "a6; a"),
        ("Deployment proxy 3 tls", "a6; a3"),
        ("Deployment proxy 3 tls; Secret tls", "a2b2c2; a1b1c1; abc"),
        ("Deployment proxy 3 tls; Secret tls propagate=false", "a2b2c2; a1b1c1; "),
        ("Pod web test", "a2b2c2; a"),
        ("StatefulSet db 1 propagate=false", "a2b2c2; "),
        ("Service db; StatefulSet db 2 spread=each", "a2b2c2; a2b2c2"),
        ("Service db; Deployment db 1 clusters=b", "a2b2c2; b1; no db in ac"),
        // Its configuration follows a workload into further clusters.
        ("PersistentVolumeClaim data; Deployment report 1 clusters=c; Secret a", "a6; a; c1; ac; no web in c"),
    ] {
        assert_eq!(place("", &format!("{WEB}; {others}"), ""), expected, "{others}");
    }
}

#[test]
fn objects_inherit_the_annotations_of_their_namespace() {
    let objects = format!("{WEB}; Job migrate; ConfigMap a");
    for (annotations, lost, expected) in [
        ("clusters=c,b", "", "b3c3; b; bc"),
        ("spread=each", "", "a6b6c6; abc; abc"),
        (r#"spread={"c":{"weight":4}}"#, "", "a1b1c4; a; abc"),
        (r#"spread={"a":{"weight":0}}"#, "", "b3c3; b; bc"),
        ("propagate=false", "", "; ; "),
        ("cluster-order=c", "", "a2b2c2; c; abc"),
        ("on-cluster-loss=keep", "a", "a2b2c2; a; abc"),
        ("", "a", "b3c3; b; bc"),
    ] {
        assert_eq!(place(annotations, &objects, lost), expected, "{annotations}");
    }
}

#[test]
fn only_a_whole_namespace_without_claims_moves() {
    let replace = "on-cluster-loss=replace";
    let weights = r#"on-cluster-loss=replace spread={"c":{"weight":9}}"#;
    for (annotations, objects, expected) in [
        (replace, "Service db; Deployment db 1; Deployment web 3", "b1; b3"),
        (replace, "Service db; Deployment db 1; PersistentVolumeClaim data", "a1; a"),
        ("", "Service db; Deployment db 1; CronJob bill", "b1; a"),
        (replace, "Service db; Deployment db 1; CronJob bill", "b1; b"),
        (replace, "Deployment web 3 tls", "a3"),
        ("", "Deployment web 3 mounts", "a3"),
        ("", "Deployment web 3; Database db", "a3; a"),
        ("", "Service db; Deployment db 1 on-cluster-loss=keep; Deployment web 3", "a1; a3"),
        (weights, "Service db; Deployment db 2; Deployment web 7", "b1c1; b4c3"),
    ] {
        assert_eq!(place(annotations, objects, "a"), expected, "{annotations} {objects}");
    }
}

#[test]
fn settled_workloads_keep_their_clusters_and_new_ones_do_not_follow() {
    let settled = r#"settled-widths={"Deployment/web":3,"Deployment/gone":3}"#;
    let objects = format!("{WEB}; Service db; StatefulSet db 1; Deployment new 2; Secret a");
    assert_eq!(place(settled, &objects, ""), "a2b2c2; a1; a2; abc; no db in bc");
    assert_eq!(place(settled, "Service web; Deployment web 1; Secret a", ""), "a1; a");
    assert_eq!(place(settled, "Deployment web 6 mounts; PersistentVolumeClaim data", ""), "a6; a");
}

#[test]
fn state_leaves_its_data_only_with_a_confirmation() {
    for (annotations, state, expected) in [
        ("", "StatefulSet db 1 @b", "b1; b1"),
        ("", "StatefulSet db 1 @b @c", "b1; b1"),
        ("cluster-order=b", "StatefulSet db 1 @a", "a1; a1; db waits for b"),
        ("cluster-order=b start-empty=c", "Database db @a", "a1; a; db waits for b"),
        ("cluster-order=b start-empty=b", "StatefulSet db 1 @a", "b1; b1"),
        ("cluster-order=b", "Database db @a start-empty=b; Database log @a", "a1; a; a; log waits for b"),
        ("cluster-order=b", "StatefulSet db 1 @a start-emtpy=b", "a1; a1; db waits for b"),
        ("clusters=b", "StatefulSet db 1 @a", "a1; a1; db waits for b"),
        ("clusters=region=eu", "StatefulSet db 1 @a", "a1; a1"),
        ("", "StatefulSet db 1 @gone", "gone1; gone1; db waits for a"),
        ("", "Database db @a; Database log @b", "a1; a; b; log waits for a"),
        ("", "Database db @b clusters=c", "a1b0c0; b; db waits for c"),
        ("", "Database db @b clusters=b,c", "a1b0c0; bc"),
        ("recorded-order=gone,b,a", "Service web", "b1"),
        ("adopt=true @c", "Service web; Job migrate", "c1; c"),
    ] {
        assert_eq!(place(annotations, &format!("Deployment web 1; {state}"), ""), expected, "{annotations} {state}");
    }
}

#[test]
fn a_namespace_skips_clusters_without_its_operator() {
    let objects = "Service web; Deployment web 1; Certificate web";
    assert_eq!(place("", objects, "aB"), "c1; c");
    assert_eq!(place("", objects, "A"), "a1; a");
}

#[test]
fn the_minimum_of_an_autoscaler_counts_as_replicas() {
    for (objects, expected) in [
        ("Deployment web 1; HorizontalPodAutoscaler web 2", "a1b1; ab"),
        ("Deployment web 6; HorizontalPodAutoscaler web 2", "a2b2c2; abc"),
        ("Deployment web 0; HorizontalPodAutoscaler web 2", "a0b0c0; abc"),
        ("Deployment web 0; ScaledObject web 0", "a1; a"),
    ] {
        assert_eq!(place("", &format!("Service web; {objects}"), ""), expected, "{objects}");
    }
}

#[test]
fn a_namespace_says_whether_it_survives_the_loss_of_a_cluster() {
    for (annotations, objects, faults, survives, reason) in [
        ("", "Deployment web 2", "", "yes", "several clusters"),
        ("spread=each", "StatefulSet web 1", "", "yes", "several clusters"),
        ("", "Deployment web 1", "", "after a move", "control plane survives"),
        ("", "Deployment web 3; Deployment worker 1", "", "after a move", ""),
        ("", "Deployment web 1; CronJob bill", "", "after a move", "run twice: CronJob bill"),
        ("", "Deployment web 1; Certificate web", "B", "after a move", ""),
        ("", "Deployment web 1; Certificate web", "BC", "no", "Certificate web has no operator"),
        ("", "Deployment web 3; PersistentVolumeClaim data", "", "no", "PersistentVolumeClaim data has data"),
        ("", "Deployment web 3 tls", "", "no", "Deployment web needs Secret tls"),
        ("", "Deployment web 1; Deployment b 1 on-cluster-loss=keep", "", "no", "Deployment b does not have"),
        ("on-cluster-loss=keep", "Deployment web 1", "", "no", "Namespace shop does not have"),
        ("clusters=a,b", "Deployment web 2", "a", "no", "no other working cluster"),
        ("", "Deployment web 2 clusters=b", "", "no", "no other working cluster"),
        ("", "Deployment web 1", "c", "no", "more than half"),
        ("", "Pod web", "", "no", "Pod web is not started"),
        ("", "CronJob bill", "", "no", "CronJob bill does not have"),
    ] {
        let survival = lay_out(annotations, &format!("Service web; {objects}"), faults).0.survival.unwrap();
        let message = crate::report::describe_survival(&survival);
        assert!(survival.survives.as_str() == survives && message.contains(reason), "{objects}: {survival:?}");
    }
}
