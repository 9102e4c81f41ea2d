//! Autoscalers, and the requests of GitOps tools during a release.

use super::*;

const WEB: &str = "deployment/web";

#[test]
fn releases_and_autoscalers_work_as_in_one_cluster() {
    let federation = federation();
    define(&federation, "ScaledObject", "keda.sh");
    let federate = federation.start_program();
    run_cases(
        &federation,
        &[
            ("autoscaled", an_autoscaler_decides_until_it_is_deleted),
            ("zero", the_zero_of_an_autoscaler_stays),
            ("keda", keda_pauses_in_a_cluster_that_its_workload_leaves),
            ("hook", a_hook_runs_after_an_adoption),
            ("settings", pods_wait_for_their_settings),
        ],
    );

    let api = Case::new(&federation, "kube-public").api;
    api.run("create clusterrole omitted --verb=list --resource=services");
    api.run("create configmap omitted --from-literal=a=b");
    for cause in ["clusterroles.rbac.authorization.k8s.io is not listed", "each member has its own namespace"] {
        wait_for_event(
            &federation,
            &format!("NotPropagated omitted: cluster-1: the object is not copied, because {cause}"),
        );
    }
    let mentions = || federate.get("/status").map(|status| status.matches("\"omitted\"").count());
    assert_eq!(mentions(), Ok(2));
    assert!(federate.get("/metrics").unwrap().contains(r#"signpost_federate_problems{reason="NotPropagated"}"#));
    api.run("annotate clusterrole/omitted namespace/kube-public signpost.dev/propagate=false");
    wait_for("the end of the problems", DEADLINE, || check_equal(mentions()?, 0));
    federate.stop();
}

fn an_autoscaler_decides_until_it_is_deleted(case: Case) {
    let Case { api, first, second, .. } = case.install("", &[service_for("web"), deployment("web", 1), autoscaler(4)]);
    for member in [first, second] {
        member.wait(WEB, READY, "2");
        member.wait("hpa/web", ".spec.minReplicas", "2");
        member.autoscale(3);
    }
    api.wait_for_condition(WEB, "cluster-1: 3 of 3 ready; cluster-2: 3 of 3 ready");
    api.run("delete hpa/web");
    first.wait(WEB, REPLICAS, "1");
    for share in [4, 0] {
        api.run(&format!("scale deployment/web --replicas={}", 2 * share));
        [first, second].iter().for_each(|member| member.wait(WEB, REPLICAS, &share.to_string()));
    }
}

fn the_zero_of_an_autoscaler_stays(case: Case) {
    let Case { api, first, .. } = case.install("", &[service_for("web"), deployment("web", 1)]);
    api.wait(WEB, READY, "1");
    first.autoscale(0);
    for image in ["v2", "v3"] {
        api.apply(&[with_image(deployment("web", 1), image)]);
        first.wait(WEB, IMAGE, image);
    }
    api.wait_for_condition(WEB, "cluster-1: 0 of 0 ready");
    assert_eq!([first.get(WEB, REPLICAS), api.get(WEB, READY)], ["0", ""]);
    api.run("scale deployment/web --replicas=2");
    first.wait(WEB, REPLICAS, "1");
}

fn keda_pauses_in_a_cluster_that_its_workload_leaves(case: Case) {
    let scaled = object("keda.sh/v1", "ScaledObject", "web", json!({"scaleTargetRef": {"name": "web"}}));
    let Case { api, first, second, .. } = case.install("", &[scaled, deployment("web", 0)]);
    let paused = r".metadata.annotations.autoscaling\.keda\.sh/paused";
    first.wait(WEB, READY, "1");
    first.autoscale(2);
    for (old, new) in [(first, second), (second, first)] {
        case.annotate(&format!("cluster-order={}", new.cluster.name));
        old.wait(WEB, REPLICAS, "0");
        old.wait("scaledobject/web", paused, "true");
        new.wait("scaledobject/web", paused, "false");
        new.wait(WEB, READY, "1");
    }
    api.run("delete scaledobject/web");
}

/// Argo CD keeps a finished hook until the next release. The hook is the first object, and must run beside the application.
fn a_hook_runs_after_an_adoption(case @ Case { api, second, .. }: Case) {
    second.install("", &[job("v1")]);
    second.wait("job/migrate", ".status.succeeded", "1");
    case.install("adopt=true", &[]);
    for image in ["v1", "v2"] {
        let earlier = second.get("job/migrate", UID);
        api.run("delete job/migrate --cascade=foreground --ignore-not-found");
        api.apply(&[job(image)]);
        api.wait("job/migrate", ".status.succeeded", "1");
        assert_ne!(second.get("job/migrate", UID), earlier);
    }
}

fn pods_wait_for_their_settings(case: Case) {
    let release = |version: &str| {
        let settings =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "web"}, "data": {"a": version}});
        [settings, with_image(with_volume(deployment("web", 2), json!({"configMap": {"name": "web"}})), version)]
    };
    let Case { api, first, second, .. } = case.install("", &release("v1"));
    second.wait(WEB, READY, "1");
    let rule = "  validations: [{expression: \"object.data.a != 'v2'\"}]";
    second.cluster.apply(&policy("Validating", "settings", "configmaps", rule));
    let trial = ["-n", "settings", "create", "configmap", "any", "--from-literal=a=v2", "--dry-run=server"];
    wait_for("the policy", DEADLINE, || check_equal(second.cluster.try_kubectl(&trial).is_err(), true));
    api.apply(&release("v2"));
    first.wait(WEB, IMAGE, "v2");
    api.wait_for_condition(WEB, "cluster-2: WaitingForDependency: the pods need ConfigMap settings/web");
    assert_eq!(second.get(WEB, IMAGE), "v1");
    second.run("delete validatingadmissionpolicybinding/settings");
    second.wait(WEB, IMAGE, "v2");
}
