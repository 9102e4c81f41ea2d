use super::*;
use crate::annotations::{AnnotationError, Placement};
use crate::kind::Resource;
use crate::model::{IntoJson, Mark, MemberObject, MemberStatus, ObjectRef};
use crate::read::read_member;
use crate::rollout::Budget;
use crate::template::Template;

const ZONE: &str = "prod.example.com";

fn federated(kind: Kind, status: Value) -> FederatedObject {
    FederatedObject {
        key: ObjectRef::new(kind, "shop", "cart"),
        uid: "uid-1".into(),
        revision: 7,
        generation: (!matches!(kind, Kind::Namespace | Kind::Service)).then_some(2),
        is_deleted: false,
        is_orphaned: false,
        finalizers: Vec::new(),
        placement: Ok(Placement::default()),
        template: Template::new(kind, &json!({"metadata": {"name": "cart", "namespace": "shop"}, "spec": {}})),
        replicas: kind.has_replicas().then_some(6),
        pod_selector: None,
        pod_labels: Default::default(),
        dependencies: Vec::new(),
        optional_dependencies: Vec::new(),
        accounts: Vec::new(),
        min_replicas: None,
        is_stateful: false,
        has_operator: false,
        data: None,
        is_data_stored: false,
        omission: None,
        budget: None,
        is_load_balancer: kind == Kind::Service,
        status,
    }
}

/// Returns the object of a member that has the template of `federated`.
fn member(federated: &FederatedObject, status: MemberStatus) -> MemberObject {
    MemberObject {
        key: federated.key.clone(),
        uid: "uid-2".into(),
        revision: 1,
        is_deleted: false,
        is_federated: true,
        mark: Some(Mark {
            source_uid: federated.uid.clone(),
            source_revision: federated.revision,
            template_hash: federated.template.hash.clone(),
            source_replicas: federated.replicas,
            is_adopted: false,
        }),
        content: "{}".into(),
        replicas: Some(status.replicas),
        is_autoscaled: false,
        has_data: false,
        deletes_claims: false,
        has_operator: false,
        status,
    }
}

/// Returns the status of a member whose replicas are all updated and of which `available` are available.
fn running(replicas: u32, available: u32) -> MemberStatus {
    MemberStatus {
        is_current: true,
        replicas,
        updated_replicas: replicas,
        ready_replicas: available,
        available_replicas: available,
        ..MemberStatus::default()
    }
}

fn in_cluster<'a>(cluster: &'a str, state: PropagationState, object: Option<&'a MemberObject>) -> CopyReport<'a> {
    CopyReport {
        cluster,
        is_reachable: state != PropagationState::Unreachable,
        state,
        object,
        planned: 0,
        min_replicas: None,
    }
}

fn problem(reason: &str) -> PropagationState {
    PropagationState::Problem { reason: reason.to_string(), message: "details".to_string() }
}

fn time(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Applies the patch to the status like the API server. Checks that no second patch follows.
fn update(federated: &mut FederatedObject, clusters: &[CopyReport], now: i64) -> bool {
    let Some(patch) = status_patch(federated, clusters, None, ZONE, time(now)) else { return false };
    merge(&mut federated.status, &patch);
    let number = |name: &str| federated.status[name].as_u64().unwrap_or(0);
    assert!(number("updatedReplicas") <= number("replicas"));
    assert!(number("availableReplicas") <= number("readyReplicas") && number("readyReplicas") <= number("replicas"));
    let reversed: Vec<CopyReport> = clusters.iter().rev().cloned().collect();
    assert_eq!(status_patch(federated, &reversed, None, ZONE, time(now + 1000)), None, "steady state");
    true
}

/// Applies a merge patch (RFC 7396). Like the API server, omits zeros and empty lists.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in fields {
        merge(&mut target[name.as_str()], value);
    }
    let is_omitted = |value: &Value| value.is_null() || *value == 0 || *value == json!([]);
    target.as_object_mut().unwrap().retain(|_, value| !is_omitted(value));
}

/// Returns a condition in the form `status reason: message`.
fn condition(federated: &FederatedObject, name: &str) -> String {
    let conditions = federated.status["conditions"].as_array().cloned().unwrap_or_default();
    let Some(condition) = conditions.iter().find(|condition| condition["type"] == name) else { return String::new() };
    let text = |field: &str| condition[field].as_str().unwrap().to_string();
    format!("{} {}: {}", text("status"), text("reason"), text("message"))
}

/// Returns what `kubectl rollout status` reports (kubectl, pkg/polymorphichelpers/rollout_status.go).
fn rollout_status(federated: &FederatedObject) -> String {
    let number = |name: &str| federated.status[name].as_i64().unwrap_or(0);
    let desired = i64::from(federated.replicas.unwrap());
    let updated = number("updatedReplicas");
    if number("observedGeneration") < federated.generation.unwrap() {
        "not observed".to_string()
    } else if condition(federated, "Progressing").contains("ProgressDeadlineExceeded") {
        "timed out".to_string()
    } else if updated < desired {
        format!("{updated} of {desired} updated")
    } else if number("replicas") > updated {
        format!("{} old", number("replicas") - updated)
    } else if number("availableReplicas") < updated {
        format!("{} of {updated} available", number("availableReplicas"))
    } else {
        "complete".to_string()
    }
}

#[test]
fn kubectl_rollout_status_waits_for_all_clusters() {
    use PropagationState::{Pending, Synced, Unreachable};
    let outdated = MemberStatus { is_current: false, ..running(3, 3) };
    let timed_out =
        MemberStatus { failure: Some("ReplicaSet \"cart-1\" has timed out progressing.".into()), ..running(3, 2) };
    let no_quota = MemberStatus { failure: Some("exceeded quota".into()), ..running(2, 2) };
    let surge = MemberStatus { updated_replicas: 3, ..running(4, 4) };
    // State, status and whether the second cluster has the current template; result.
    let cases = [
        (Synced, Some(running(3, 3)), true, "complete"),
        (Synced, Some(running(3, 1)), true, "4 of 6 available"),
        (Synced, Some(running(2, 2)), true, "5 of 6 updated"),
        (Synced, Some(surge), true, "1 old"),
        (Synced, Some(outdated.clone()), true, "not observed"),
        (Synced, Some(timed_out.clone()), true, "timed out"),
        (Synced, Some(no_quota), true, "5 of 6 updated"),
        (Pending, Some(running(3, 3)), false, "not observed"),
        (Pending, None, false, "not observed"),
        (Unreachable, Some(running(3, 3)), true, "3 of 6 available"),
        (PropagationState::Waiting, Some(running(3, 3)), false, "3 of 6 updated"),
        (Unreachable, Some(running(3, 3)), false, "3 of 6 updated"),
        (Unreachable, Some(outdated), true, "3 of 6 updated"),
        (Unreachable, Some(timed_out), false, "3 of 6 updated"),
        (Unreachable, None, false, "3 of 6 updated"),
        (problem("Invalid"), Some(running(3, 3)), false, "3 of 6 updated"),
    ];
    for (state, status, has_template, expected) in cases {
        let name = format!("{state:?} {status:?} {has_template}");
        // The previous template was completely rolled out.
        let previous = json!({"observedGeneration": 1, "replicas": 6, "updatedReplicas": 6});
        let mut federated = federated(Kind::Deployment, previous);
        let first = member(&federated, running(3, 3));
        let second = status.map(|status| {
            let mut second = MemberObject { replicas: Some(3), ..member(&federated, status) };
            if !has_template {
                second.mark.as_mut().unwrap().template_hash = "old".into();
            }
            second
        });
        let clusters = [in_cluster("a", Synced, Some(&first)), in_cluster("b", state, second.as_ref())];
        assert!(update(&mut federated, &clusters, 0), "{name}");
        assert_eq!(rollout_status(&federated), expected, "{name}");
    }
}

#[test]
fn a_deployment_without_replicas_is_complete() {
    let mut federated = federated(Kind::Deployment, Value::Null);
    federated.replicas = Some(0);
    let object = member(&federated, running(0, 0));
    update(&mut federated, &[in_cluster("a", PropagationState::Synced, Some(&object))], 0);
    assert_eq!(rollout_status(&federated), "complete");
    assert_eq!(
        condition(&federated, "Available"),
        "True MinimumReplicasAvailable: Deployment has minimum availability."
    );
    assert_eq!(condition(&federated, "Progressing"), "True NewReplicaSetAvailable: All replicas have been updated.");
}

#[test]
fn a_returning_cluster_does_not_complete_a_rollout_with_its_outdated_status() {
    let mut federated = federated(Kind::Deployment, Value::Null);
    let first = member(&federated, running(3, 3));
    let mut second = member(&federated, running(3, 3));
    second.mark.as_mut().unwrap().template_hash = "old".into();
    let report = |cluster, state, object| in_cluster(cluster, state, Some(object));
    let first = report("a", PropagationState::Synced, &first);
    update(&mut federated, &[first.clone(), report("b", PropagationState::Unreachable, &second)], 0);
    assert_eq!(rollout_status(&federated), "3 of 6 updated");

    let outdated = member(&federated, MemberStatus { is_current: false, ..running(3, 3) });
    update(&mut federated, &[first.clone(), report("b", PropagationState::Synced, &outdated)], 0);
    assert_eq!(rollout_status(&federated), "3 of 6 updated");

    let current = member(&federated, running(3, 3));
    update(&mut federated, &[first.clone(), report("b", PropagationState::Synced, &current)], 0);
    assert_eq!(rollout_status(&federated), "complete");

    // Scaling the second cluster makes its status outdated for a moment.
    assert!(!update(&mut federated, &[first, report("b", PropagationState::Synced, &outdated)], 0));
}

#[test]
fn a_complete_rollout_remains_complete_if_a_replica_fails() {
    let mut federated = federated(Kind::Deployment, Value::Null);
    for (available, expected) in
        [(5, "True ReplicaSetUpdated"), (6, "True NewReplicaSetAvailable"), (5, "True NewReplicaSetAvailable")]
    {
        let object = member(&federated, running(6, available));
        let report = in_cluster("a", PropagationState::Synced, Some(&object));
        assert!(update(&mut federated, &[report], 0));
        let progressing = condition(&federated, "Progressing");
        assert!(progressing.starts_with(expected), "{available}: {progressing}");
    }
}

#[test]
fn a_deployment_is_available_while_a_rolling_update_keeps_its_limits() {
    // `maxUnavailable` of a Deployment with 6 replicas, missing replicas, result.
    let cases = [(json!(0), 0, "True"), (json!(0), 1, "False"), (json!(1), 1, "True"), (json!("50%"), 4, "False")];
    for (limit, missing, expected) in cases {
        let limits = json!({"maxUnavailable": limit, "maxSurge": 1});
        let spec = json!({"strategy": {"type": "RollingUpdate", "rollingUpdate": limits}});
        let budget = Budget::read(Kind::Deployment, &(&spec).into_json());
        let mut federated = FederatedObject { budget, ..federated(Kind::Deployment, Value::Null) };
        let [first, second] = [running(2, 2), running(4, 4 - missing)].map(|status| member(&federated, status));
        update(&mut federated, &synced(&[first, second]), 0);
        let available = condition(&federated, "Available");
        assert!(available.starts_with(expected), "{limit} {missing}: {available}");
        assert_eq!(federated.status["unavailableReplicas"].as_u64().unwrap_or(0), u64::from(missing));
    }
}

/// Returns reports in which the clusters a, b and c have these objects.
fn synced(objects: &[MemberObject]) -> Vec<CopyReport<'_>> {
    let report = |(object, cluster)| in_cluster(cluster, PropagationState::Synced, Some(object));
    objects.iter().zip(["a", "b", "c"]).map(report).collect()
}

#[test]
fn counts_equal_the_desired_replicas_once_all_pods_of_the_members_are_ready() {
    // Replicas and available replicas in two members, whether autoscalers own them, the minimum of the federated
    // autoscaler, and the result for 6 replicas.
    let cases = [
        ([(10, 10), (7, 7)], true, None, "complete"),
        ([(10, 10), (7, 6)], true, None, "5 of 6 available"),
        ([(1, 1), (1, 1)], true, Some(2), "complete"),
        ([(1, 1), (0, 0)], true, Some(2), "3 of 6 updated"),
        ([(1, 1), (1, 1)], true, None, "2 of 6 updated"),
        ([(0, 0), (0, 0)], true, Some(0), "complete"),
        ([(6, 6), (6, 6)], false, None, "complete"),
        ([(6, 6), (6, 0)], false, None, "3 of 6 available"),
        ([(1, 1), (1, 1)], false, Some(2), "2 of 6 updated"),
    ];
    for (members, is_autoscaled, min_replicas, expected) in cases {
        let mut federated = federated(Kind::Deployment, Value::Null);
        let objects =
            members.map(|(all, ready)| MemberObject { is_autoscaled, ..member(&federated, running(all, ready)) });
        let reports: Vec<_> = synced(&objects).into_iter().map(|one| CopyReport { min_replicas, ..one }).collect();
        update(&mut federated, &reports, 0);
        let actual = format!(": {} of {} ready", members[1].1, members[1].0);
        assert_eq!(condition(&federated, "signpost.dev/Autoscaled").ends_with(&actual), is_autoscaled);
        assert_eq!(rollout_status(&federated), expected, "{members:?}");
        assert!(federated.status["replicas"].as_u64() <= Some(6), "{}", federated.status);
    }
}

/// Returns the status that a federated object of generation 2 gets from copies of generation 7 with these statuses.
fn copied_status(kind: Kind, before: Value, statuses: &[Value]) -> Value {
    let mut federated = federated(kind, before);
    let copy = |status: &Value| {
        let metadata = json!({"name": "cart", "uid": "uid-2", "resourceVersion": "1", "generation": 7});
        member(&federated, read_member(kind, &json!({"metadata": metadata, "status": status})).unwrap().status)
    };
    let objects: Vec<MemberObject> = statuses.iter().map(copy).collect();
    update(&mut federated, &synced(&objects), 0);
    federated.status
}

fn other_kind(api_version: &str, name: &str) -> Kind {
    Kind::of(Resource { api_version, name, plural: "others", is_namespaced: true, has_status: true }).unwrap()
}

#[test]
fn other_kinds_get_the_status_of_the_least_ready_member() {
    let status = |ready: &str, generation: i64| {
        let conditions = json!([{"type": "Ready", "status": ready, "observedGeneration": generation}]);
        json!({"observedGeneration": generation, "conditions": conditions})
    };
    for (members, expected) in [
        ([status("True", 7), status("True", 7)], status("True", 2)),
        ([status("False", 7), status("True", 7)], status("False", 2)),
        ([status("True", 7), status("Unknown", 7)], status("Unknown", 2)),
        ([status("True", 6), status("True", 7)], status("True", 1)),
        ([Value::Null, Value::Null], json!({"earlier": 1})),
    ] {
        assert_eq!(copied_status(other_kind("example.com/v1", "Widget"), json!({"earlier": 1}), &members), expected);
    }
    let ingress = |addresses: &[&str]| json!({"loadBalancer": {"ingress": addresses.iter().map(|ip| json!({"ip": ip})).collect::<Vec<_>>()}});
    let members = [ingress(&["192.0.2.1"]), ingress(&[]), ingress(&["192.0.2.3", "192.0.2.1"])];
    let kind = other_kind("networking.k8s.io/v1", "Ingress");
    assert_eq!(copied_status(kind, Value::Null, &members), ingress(&["192.0.2.1", "192.0.2.3"]));
    assert_eq!(copied_status(other_kind("v1", "ResourceQuota"), Value::Null, &[json!({"hard": {}})]), Value::Null);
}

#[test]
fn a_merge_patch_of_a_nested_status_contains_only_the_change() {
    let nested = |leaf: Value| (0..64).fold(leaf, |inner, _| json!({"a": inner}));
    let patch = merge_patch(&nested(json!({"kept": 1, "old": 1})), &nested(json!({"kept": 1, "new": 2})));
    assert_eq!(patch, Some(nested(json!({"old": null, "new": 2}))));
}

#[test]
fn a_job_in_several_clusters_ends_with_its_last_run() {
    let ended = |name: &str, start: &str, end: Option<&str>| {
        let mut status = json!({"startTime": start, "conditions": [{"type": name, "status": "True"}]});
        end.inspect(|end| status["completionTime"] = json!(end));
        status
    };
    let early = ended("Complete", "1", Some("2"));
    let late = ended("Complete", "3", Some("4"));
    for (members, expected) in [
        ([early.clone(), json!({"startTime": "3", "active": 1})], json!({"startTime": "1"})),
        ([early.clone(), late.clone()], ended("Complete", "1", Some("4"))),
        ([ended("Failed", "0", None), late], ended("Failed", "1", None)),
    ] {
        assert_eq!(copied_status(Kind::Job, json!({"startTime": "1"}), &members), expected);
    }
    assert_eq!(copied_status(Kind::Job, early.clone(), &[json!({"active": 1})]), early, "the end is final");
}

#[test]
fn replicas_that_cannot_be_created_are_explained_until_they_exist() {
    let mut federated = federated(Kind::ReplicationController, Value::Null);
    let failing = member(&federated, MemberStatus { failure: Some("exceeded quota".into()), ..running(4, 3) });
    update(&mut federated, &[in_cluster("a", PropagationState::Synced, Some(&failing))], 0);
    assert_eq!(condition(&federated, "ReplicaFailure"), "True FailedCreate: a: exceeded quota");
    let mut status = federated.status.clone();
    status.as_object_mut().unwrap().remove("conditions");
    assert_eq!(
        status,
        json!({
            "replicas": 4, "fullyLabeledReplicas": 4, "readyReplicas": 3, "availableReplicas": 3,
            "observedGeneration": 2,
        })
    );

    let working = member(&federated, running(6, 6));
    update(&mut federated, &[in_cluster("a", PropagationState::Synced, Some(&working))], 0);
    assert_eq!(condition(&federated, "ReplicaFailure"), "");
}

#[test]
fn impossible_numbers_of_members_are_limited() {
    let mut federated = FederatedObject { replicas: Some(0), ..federated(Kind::Deployment, Value::Null) };
    let status = MemberStatus { updated_replicas: u32::MAX, available_replicas: 9, ..running(u32::MAX, 5) };
    let object = member(&federated, status);
    let report = |cluster| in_cluster(cluster, PropagationState::Synced, Some(&object));
    update(&mut federated, &[report("a"), report("b")], 0);
    assert_eq!(federated.status["replicas"], i32::MAX);
    assert_eq!(federated.status["availableReplicas"], 10);
}

#[test]
fn the_condition_names_each_cluster_that_lacks_the_object() {
    use PropagationState::{Pending, Synced, Unreachable};
    // States of clusters a, b and so on. All but those with problems have the object.
    let cases = [
        (vec![], "False NoClusters: no cluster is selected"),
        (vec![Synced, Synced], "True AllClusters: a, b"),
        (vec![Synced, Unreachable], "True AllClusters: a, b"),
        (vec![Synced, problem("AlreadyExists")], "False AlreadyExists: b: AlreadyExists: details"),
        (
            vec![problem("Invalid"), Synced, problem("Invalid")],
            "False Invalid: a: Invalid: details; c: Invalid: details",
        ),
        (
            vec![problem("Invalid"), problem("Forbidden")],
            "False SeveralProblems: a: Invalid: details; b: Forbidden: details",
        ),
        (vec![problem("Invalid"), Pending], ""),
    ];
    for (states, expected) in cases {
        for kind in Kind::KNOWN.into_iter().filter(|kind| kind.has_conditions()) {
            let mut federated = federated(kind, Value::Null);
            let object = member(&federated, running(3, 3));
            let clusters: Vec<CopyReport> = states
                .iter()
                .zip(["a", "b", "c"])
                .map(|(state, cluster)| {
                    let has_object = !matches!(state, PropagationState::Problem { .. });
                    in_cluster(cluster, state.clone(), has_object.then_some(&object))
                })
                .collect();
            update(&mut federated, &clusters, 0);
            assert_eq!(condition(&federated, PROPAGATED), expected, "{kind:?} {states:?}");
        }
    }
}

#[test]
fn an_unreachable_cluster_matters_if_it_lacks_the_current_template_or_delays_a_deletion() {
    let federated = federated(Kind::Service, Value::Null);
    let current = member(&federated, running(0, 0));
    let mut old = current.clone();
    old.mark.as_mut().unwrap().template_hash = "old".into();
    let unreachable = "Unknown Unreachable: a is unreachable";
    let cases = [
        (Some(&current), false, "True AllClusters: a"),
        (Some(&current), true, unreachable),
        (Some(&old), false, unreachable),
        (None, false, unreachable),
    ];
    for (object, is_deleted, expected) in cases {
        let mut federated = FederatedObject { is_deleted, ..federated.clone() };
        update(&mut federated, &[in_cluster("a", PropagationState::Unreachable, object)], 0);
        assert_eq!(condition(&federated, PROPAGATED), expected);
    }
}

#[test]
fn an_invalid_annotation_is_reported_and_changes_nothing_else() {
    let mut federated = federated(Kind::Service, Value::Null);
    federated.placement = Err(AnnotationError("signpost.dev/adopt: use true or false".to_string()));
    let object = member(&federated, MemberStatus { has_address: true, ..MemberStatus::default() });
    update(&mut federated, &[in_cluster("a", PropagationState::Pending, Some(&object))], 0);
    assert_eq!(condition(&federated, PROPAGATED), "False InvalidAnnotation: signpost.dev/adopt: use true or false");
    assert_eq!(federated.status["loadBalancer"]["ingress"][0]["hostname"], "cart.shop.prod.example.com");
}

#[test]
fn long_messages_are_shortened() {
    let mut federated = federated(Kind::Namespace, Value::Null);
    let names: Vec<String> = (10..60).map(|number| format!("cluster-{number}")).collect();
    let state = PropagationState::Problem { reason: "Invalid".to_string(), message: "ü".repeat(5000) };
    let report = |cluster| in_cluster(cluster, state.clone(), None);
    let clusters: Vec<CopyReport> = names.iter().map(|name| report(name.as_str())).collect();
    update(&mut federated, &clusters, 0);
    let message = condition(&federated, PROPAGATED);
    assert!(message.len() < conditions::MAX_LIST_LENGTH + 50, "{}", message.len());
    assert!(message.contains("cluster-12: Invalid: ü") && message.ends_with("...; and 47 more"), "{message}");
}

#[test]
fn times_change_with_the_status_and_other_conditions_are_preserved() {
    let foreign = json!({"type": "Other", "status": "True", "lastTransitionTime": null, "extra": [1]});
    let mut federated = federated(Kind::Deployment, json!({"conditions": [foreign.clone()]}));
    let object = member(&federated, running(6, 6));
    let report = |state| [in_cluster("a", state, Some(&object))];
    let times = |federated: &FederatedObject| {
        let conditions = federated.status["conditions"].as_array().unwrap();
        assert_eq!(conditions[0], foreign);
        let condition = conditions.iter().find(|condition| condition["type"] == PROPAGATED).unwrap();
        ["lastTransitionTime", "lastUpdateTime"].map(|name| condition[name].as_str().unwrap().to_string())
    };
    let steps = [
        (PropagationState::Synced, ["1970-01-01T00:00:00Z", "1970-01-01T00:00:00Z"]),
        (problem("Invalid"), ["1970-01-01T00:00:01Z", "1970-01-01T00:00:01Z"]),
        (problem("Forbidden"), ["1970-01-01T00:00:01Z", "1970-01-01T00:00:02Z"]),
        (PropagationState::Pending, ["1970-01-01T00:00:01Z", "1970-01-01T00:00:02Z"]),
    ];
    for ((state, expected), now) in steps.into_iter().zip(0..) {
        update(&mut federated, &report(state), now);
        assert_eq!(times(&federated), expected);
    }
}

#[test]
fn a_service_keeps_its_name_until_no_cluster_can_have_it() {
    use PropagationState::{Pending, Synced, Unreachable};
    let with_address = MemberStatus { has_address: true, ..MemberStatus::default() };
    let without = MemberStatus::default();
    // Previous name, state and object of the only cluster, result.
    let cases = [
        (false, Some((Synced, Some(&without))), false),
        (false, Some((Synced, Some(&with_address))), true),
        (false, Some((Unreachable, Some(&with_address))), true),
        (true, Some((Synced, Some(&without))), true),
        (true, Some((Unreachable, None)), true),
        (true, Some((Pending, None)), true),
        (true, Some((problem("Invalid"), None)), false),
        (true, None, true),
    ];
    for (had_name, cluster, expected) in cases {
        for is_load_balancer in [true, false] {
            let ingress = json!([{"hostname": "cart.shop.prod.example.com"}]);
            let status = if had_name { json!({"loadBalancer": {"ingress": ingress}}) } else { Value::Null };
            let mut federated = FederatedObject { is_load_balancer, ..federated(Kind::Service, status) };
            let object = cluster.as_ref().and_then(|(_, status)| Some(member(&federated, (*status)?.clone())));
            let state = cluster.iter().map(|(state, _)| state.clone());
            let clusters: Vec<CopyReport> = state.map(|state| in_cluster("a", state, object.as_ref())).collect();
            update(&mut federated, &clusters, 0);
            let expected = if expected && is_load_balancer { ingress } else { Value::Null };
            assert_eq!(federated.status["loadBalancer"]["ingress"], expected, "{had_name} {cluster:?}");
        }
    }
}

#[test]
fn kinds_without_conditions_have_no_status() {
    for kind in [Kind::ConfigMap, Kind::Secret] {
        assert_eq!(status_patch(&federated(kind, Value::Null), &[], None, ZONE, time(0)), None);
    }
}
