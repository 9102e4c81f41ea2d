//! Moves, adoptions and deletions that could lose a volume or start a second database.

use super::*;

const DB: &str = "statefulset/db";

#[test]
fn data_stays_where_it_is() {
    let federation = federation();
    define(&federation, "Database", "example.org");
    let federate = federation.start_program();
    run_cases(
        &federation,
        &[
            ("moved", a_move_waits_for_a_confirmation_and_keeps_the_claims),
            ("deselected", a_deselected_cluster_keeps_its_claims),
            ("adopted", an_adoption_follows_the_data),
            ("adopted-object", an_adopted_object_moves_the_home),
            ("unknown-kind", an_unknown_kind_has_one_copy),
            ("recreated", a_stateful_set_can_be_recreated),
            ("late-claim", a_new_claim_brings_its_workload_home),
            ("lost-claim", a_deleted_claim_is_reported),
        ],
    );

    federate.stop();
    let federate = Federate::start(&federation.api, &federation.members[..1], "");
    let absent = Case::new(&federation, "adopted");
    absent.wait_for_condition("StatefulSet db would start empty there");
    let Case { api, first, .. } = Case::new(&federation, "lost-claim");
    let confirmation = wait_for("the problem after a restart", DEADLINE, || {
        let status = federate.get("/status")?;
        let end = status.split("accept an empty one with the annotation ").nth(1);
        end.and_then(|end| end.split('"').next()).map(str::to_owned).ok_or(status.clone())
    });
    assert!(!first.has("pvc/data"));
    api.run(&format!("annotate pvc/data {confirmation}"));
    api.wait("pvc/data", ".status.phase", "Pending");

    federate.stop();
    let federate = federation.start_program();
    absent.wait_for_condition("WidthLimited");
    absent.api.wait(DB, READY, "1");
    assert!(!absent.first.has(DB), "the member that has returned is still the home");
    Case::new(&federation, "unknown-kind").api.run("delete database/db");
    federate.stop();
}

/// Makes the database leave the first member with `change`, and confirms this.
fn check_move(case: Case, change: impl FnOnce()) {
    let Case { api, first, second, .. } = case.install("", &[database(1, "1Gi")]);
    api.wait(DB, READY, "1");
    change();
    case.wait_for_condition("annotate the Namespace with signpost.dev/start-empty=cluster-2");
    assert!(!second.has(DB));
    assert_eq!(first.get(DB, REPLICAS), "1");
    case.annotate("start-empty=cluster-2");
    second.get(DB, UID);
    assert!(!first.has("pod/db-0"), "the database never runs twice");
    second.wait(DB, READY, "1");
    assert_eq!(first.get("pvc/data-db-0", ".metadata.ownerReferences[*].kind"), "StatefulSet");
}

fn a_move_waits_for_a_confirmation_and_keeps_the_claims(case: Case) {
    check_move(case, || case.annotate("cluster-order=cluster-2"));
    assert_eq!(case.api.get("namespace/moved", r".metadata.annotations.signpost\.dev/cluster-order"), "cluster-2");
}

fn a_deselected_cluster_keeps_its_claims(case: Case) {
    check_move(case, || drop(case.api.run("annotate statefulset/db signpost.dev/clusters=cluster-2")));
}

/// The objects inherit `adopt`, and the manifest has fewer replicas than the member.
fn an_adoption_follows_the_data(case @ Case { first, second, .. }: Case) {
    second.install("", &[database(2, "1Gi"), service_for("db")]);
    second.wait(DB, READY, "2");
    let refusing = with(service_for("db"), "metadata annotations signpost.dev/adopt", json!("false"));
    case.install("adopt=true", &[database(1, "1Gi"), refusing]);
    second.wait(DB, ".status.replicas", "1");
    case.api.wait_for_condition("service/db", "cluster-2: AlreadyExists");
    assert_eq!(second.get("pvc/data-db-1", ".metadata.ownerReferences[*].kind"), "StatefulSet");
    assert!(!first.has(DB));
}

fn an_adopted_object_moves_the_home(case: Case) {
    let tracked = with(claim("1Gi"), "metadata annotations argocd.argoproj.io/tracking-id", json!("old:/a:b"));
    case.second.install("", std::slice::from_ref(&tracked));
    case.install("", &[]).wait_for_condition("its home is cluster-1");
    case.api.apply(&[with(tracked, "metadata annotations signpost.dev/adopt", json!("true"))]);
    let options = r".metadata.annotations.argocd\.argoproj\.io/sync-options";
    case.second.wait("pvc/data", options, "Prune=false,Delete=false");
    case.wait_for_condition("its home is cluster-2");
    assert!(!case.first.has("pvc/data"));
}

fn an_unknown_kind_has_one_copy(case: Case) {
    case.install(
        "",
        &[object("example.org/v1", "Database", "db", json!({})), service_for("web"), deployment("web", 2)],
    );
    case.first.set_status("database/db", json!({"phase": "Running"}));
    case.first.wait("deployment/web", READY, "2");
    case.wait_for_condition("Database db may have data");
    assert!(!case.second.has("database/db") && !case.second.has("deployment/web"));
}

fn a_stateful_set_can_be_recreated(case: Case) {
    let Case { api, first, .. } = case.install("", &[database(1, "1Gi")]);
    api.wait(DB, READY, "1");
    let uids = || ["pod/db-0", "pvc/data-db-0"].map(|object| first.get(object, UID));
    let before = uids();
    api.run("delete statefulset/db --cascade=orphan");
    api.apply(&[database(1, "2Gi")]);
    first.wait(DB, ".spec.volumeClaimTemplates[0].spec.resources.requests.storage", "2Gi");
    api.wait(DB, READY, "1");
    assert_eq!(uids(), before);
    assert_eq!(first.get("pvc/data-db-0", ".metadata.deletionTimestamp"), "");
}

fn a_new_claim_brings_its_workload_home(case: Case) {
    let Case { api, first, second, .. } = case.install("", &[service_for("web"), deployment("web", 2)]);
    api.wait("deployment/web", READY, "2");
    // The controller writes this after five minutes.
    case.annotate(r#"settled-widths={"Deployment/web":2}"#);
    api.apply(&[
        claim("1Gi"),
        with_volume(deployment("web", 2), json!({"persistentVolumeClaim": {"claimName": "data"}})),
    ]);
    first.wait("deployment/web", ".status.updatedReplicas", "2");
    second.wait("deployment/web", REPLICAS, "0");
    api.run("rollout status deployment/web --timeout=60s");
}

fn a_deleted_claim_is_reported(case: Case) {
    let spec = json!({
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteMany"], "storageClassName": "lost", "hostPath": {"path": "/a"},
    });
    case.first.apply(&[object("v1", "PersistentVolume", "lost", spec)]);
    case.install("", &[with(claim("1Gi"), "spec storageClassName", json!("lost"))]);
    case.api.wait("pvc/data", ".status.phase", "Bound");
    case.first.run("delete pvc/data");
    wait_for_event(case.federation, "DataLost data: cluster-1: the copy with the data is gone");
    case.api.wait("pvc/data", ".status.phase", "Lost");
    // `kubectl replace` has the same effect.
    case.api.run("annotate pvc/data signpost.dev/recorded-data-");
    case.api.wait_until("pvc/data", r".metadata.annotations.signpost\.dev/recorded-data", |record| !record.is_empty());
}
