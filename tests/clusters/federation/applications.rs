//! Unmodified applications in a federation: Helm, kubectl, custom resources, and admission control in the members.

use serde_json::json;
use signpost_testkit::cluster::testbed_directory;
use signpost_testkit::gateway::{accept_route, gateway_status, set_status};
use signpost_testkit::repository;

use super::*;

/// All kinds of the chart in the directory `shop`, except for its hooks.
const KINDS: &str = "serviceaccounts,roles,rolebindings,configmaps,secrets,deployments,services,ingresses,\
    horizontalpodautoscalers,poddisruptionbudgets,networkpolicies,daemonsets,cronjobs,statefulsets,persistentvolumeclaims";

/// Runs Helm against the federation API. `CHART` in `command` stands for the chart in the directory `shop`.
fn helm(federation: &Federation, namespace: &str, command: &str) {
    let chart = repository().join("tests/clusters/federation/shop").display().to_string();
    let words = command.split(' ').map(|word| if word == "CHART" { &chart } else { word });
    let words: Vec<&str> = words.chain(["--namespace", namespace, "--timeout=120s"]).collect();
    let program = testbed_directory().join("helm").display().to_string();
    federation.api.run_script(&program, &words).unwrap_or_else(|error| panic!("helm {command}: {error}"));
}

/// Returns the members in the order of a namespace, home first.
fn in_order<'a>(federation: &'a Federation, namespace: &str) -> [&'a Cluster; 3] {
    let path = r".metadata.annotations.signpost\.dev/recorded-order";
    wait_for("the order of the clusters", DEADLINE, || {
        let order = field(&federation.api, "", &format!("namespace/{namespace}"), path)?;
        let members = order.split(',').filter_map(|name| federation.members.iter().find(|member| member.name == name));
        members.collect::<Vec<_>>().try_into().map_err(|_| order.clone())
    })
}

/// Returns the names of the copies in a member, such as `service/web`, without their API groups.
fn copies(member: &Cluster, namespace: &str) -> String {
    let template = "{range .items[*]}{.kind}/{.metadata.name},{end}";
    member.kubectl(&[
        "-n",
        namespace,
        "get",
        KINDS,
        "-l",
        "signpost.dev/federation",
        "-o",
        &format!("jsonpath={template}"),
    ])
}

fn assert_no_warnings(federation: &Federation, namespace: &str) {
    assert_eq!(
        kubectl(&federation.api, namespace, "get events --field-selector=type=Warning -o jsonpath={.items[*].message}"),
        ""
    );
}

#[test]
fn a_stateless_chart_runs_in_all_clusters_and_its_jobs_in_one() {
    let federation = federation();
    let namespace = "chart";
    let _federate = federation.start_program();
    helm(&federation, namespace, "install shop CHART --create-namespace --wait");
    let [home, second, third] = in_order(&federation, namespace);
    let everywhere = "ServiceAccount/web,Role/web,RoleBinding/web,ConfigMap/web,Secret/web,Deployment/web,Service/web,\
        Ingress/web,HorizontalPodAutoscaler/web,PodDisruptionBudget/web,NetworkPolicy/web,DaemonSet/agent,";
    for (member, more) in [(home, "CronJob/backup,"), (second, ""), (third, "")] {
        wait_for("all objects", DEADLINE, || check_equal(copies(member, namespace), format!("{everywhere}{more}")));
        assert_eq!(field(member, namespace, "deployment/web", ".status.readyReplicas").as_deref(), Ok("1"));
        assert_eq!(exists(member, namespace, "job/migrate"), !more.is_empty(), "{}", member.name);
    }
    assert_eq!(field(second, namespace, "hpa/web", ".spec.maxReplicas").as_deref(), Ok("3"), "a third of the limit");
    assert_eq!(field(&federation.api, namespace, "daemonset/agent", ".status.numberReady").as_deref(), Ok("3"));
    thread::scope(|scope| {
        scope.spawn(|| {
            wait_for_field(home, namespace, "pod/test", ".status.phase", "Running");
            set_status(home, namespace, "pod/test", &json!({"phase": "Succeeded"}));
        });
        helm(&federation, namespace, "test shop");
    });
    kubectl(&federation.api, namespace, "create job manual --from=cronjob/backup");
    kubectl(&federation.api, namespace, "wait job/manual --for=condition=Complete --timeout=60s");

    kubectl(
        second,
        namespace,
        r#"patch deployment/web --subresource=scale --field-manager=autoscaler --type=merge -p {"spec":{"replicas":4}}"#,
    );
    helm(&federation, namespace, "upgrade shop CHART --set version=2 --wait");
    let counts = "get deployment/web -o jsonpath={.status.replicas}{.status.updatedReplicas}{.status.readyReplicas}";
    wait_for("counts that Helm 4 accepts", DEADLINE, || {
        check_equal(kubectl(&federation.api, namespace, counts).as_str(), "333")
    });
    assert_eq!(kubectl(second, namespace, counts), "444");
    helm(&federation, namespace, "rollback shop --wait");
    for (workload, image) in [("deployment/web", "web"), ("daemonset/agent", "agent")] {
        assert_eq!(field(third, namespace, workload, IMAGE), Ok(format!("{image}:1")));
        let history = kubectl(&federation.api, namespace, &format!("rollout history {workload}"));
        assert_eq!(
            history.lines().filter_map(|line| line.split(' ').next()?.parse().ok()).collect::<Vec<u8>>(),
            [2, 3]
        );
        kubectl(&federation.api, namespace, &format!("rollout undo {workload}"));
        kubectl(&federation.api, namespace, &format!("rollout status {workload} --timeout=60s"));
        assert_eq!(field(third, namespace, workload, IMAGE), Ok(format!("{image}:2")));
    }

    helm(&federation, namespace, "uninstall shop --wait --cascade=foreground");
    for member in [home, second, third] {
        assert_eq!(copies(member, namespace), "");
    }
    assert_eq!(kubectl(&federation.api, namespace, "get replicasets,controllerrevisions -o name"), "");
    assert_no_warnings(&federation, namespace);
    kubectl(&federation.api, namespace, r#"patch job/migrate -p {"spec":{"ttlSecondsAfterFinished":0}}"#);
    wait_for("the Job to expire", DEADLINE, || {
        check_equal([&federation.api, home].map(|one| exists(one, namespace, "job/migrate")), [false; 2])
    });
}

const WEBHOOK: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: shop}
webhooks:
- name: shop.example.com
  clientConfig: {service: {namespace: database, name: web}}
  admissionReviewVersions: [v1]
  sideEffects: None
";

#[test]
fn a_chart_with_a_database_stays_in_one_cluster() {
    let federation = federation();
    let namespace = "database";
    let federate = federation.start_program();
    create_namespace(&federation, namespace);
    let [home, second, third] = in_order(&federation, namespace);
    let volume =
        json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/data"}});
    home.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "data"}, "spec": volume})
            .to_string(),
    );
    helm(&federation, namespace, "install shop CHART --set database=true --wait");
    helm(&federation, namespace, "upgrade shop CHART --set database=true --set version=2 --wait");
    kubectl(&federation.api, namespace, "rollout undo statefulset/database");
    kubectl(&federation.api, namespace, "rollout status statefulset/database --timeout=60s");
    assert_eq!(field(home, namespace, "statefulset/database", IMAGE).as_deref(), Ok("database:1"));
    for (service, endpoints) in [("web", 3), ("database", 2)] {
        wait_for("the endpoints", DEADLINE, || check_equal(home.ready_endpoints(namespace, service)?.len(), endpoints));
    }
    for member in [second, third] {
        assert_eq!(
            kubectl(member, namespace, "get pods,persistentvolumeclaims,cronjobs -o name"),
            "",
            "{}",
            member.name
        );
    }
    let limit = "PersistentVolumeClaim data limits it to one cluster";
    wait_for_event(
        &federation,
        &format!("WidthLimited database: The namespace uses {0}; its home is {0}. {limit}", home.name),
    );

    // In a cluster without its server, a webhook would make the requests of all users fail.
    let kinds = "signpost.dev/cluster-kinds=validatingwebhookconfigurations.admissionregistration.k8s.io";
    federation.api.kubectl(&["annotate", "--overwrite", "namespace", "signpost", kinds]);
    federation.api.apply(WEBHOOK);
    wait_for_field(home, "", "validatingwebhookconfiguration/shop", ".webhooks[0].name", "shop.example.com");
    let status = federate.status();
    let webhook = status["objects"].as_array().into_iter().flatten().find(|object| object["name"] == "shop");
    assert_eq!(webhook.and_then(|object| object["clusters"].as_array()).map(Vec::len), Some(1), "{status}");
    federation.api.kubectl(&["delete", "validatingwebhookconfiguration", "shop"]);

    helm(&federation, namespace, "uninstall shop --wait");
    assert_eq!(copies(home, namespace), "");
    assert_no_warnings(&federation, namespace);
}

#[test]
fn a_broken_image_stops_no_more_pods_than_in_one_cluster() {
    let federation = federation();
    let namespace = "rollout";
    let _federate = federation.start_program();
    let api = &federation.api;
    create_namespace(&federation, namespace);
    kubectl(api, namespace, "create deployment web --image=web:1 --replicas=3");
    let limits =
        r#"{"spec":{"progressDeadlineSeconds":20,"strategy":{"rollingUpdate":{"maxUnavailable":1,"maxSurge":0}}}}"#;
    kubectl(api, namespace, &format!("patch deployment/web -p {limits}"));
    kubectl(api, namespace, "rollout status deployment/web --timeout=60s");
    for member in &federation.members {
        let rule = "  validations: [{expression: \"object.spec.containers[0].image != 'broken'\"}]";
        member.apply(&policy("Validating", namespace, "pods", rule));
        let pod = ["-n", namespace, "run", "any", "--image=broken", "--dry-run=server"];
        wait_for("the policy", DEADLINE, || check_equal(member.try_kubectl(&pod).is_err(), true));
    }
    kubectl(api, namespace, "set image deployment/web web=broken");
    let error =
        api.try_kubectl(&["-n", namespace, "rollout", "status", "deployment/web", "--timeout=25s"]).unwrap_err();
    assert!(error.contains("exceeded its progress deadline") || error.contains("timed out"), "{error}");
    let images = || federation.members.iter().map(|member| field(member, namespace, "deployment/web", IMAGE).unwrap());
    assert_eq!(images().filter(|image| image == "broken").count(), 1);
    wait_for_field(api, namespace, "deployment/web", ".status.availableReplicas", "2");
    kubectl(api, namespace, "set image deployment/web web=web:2");
    wait_for("the repair", DEADLINE, || check_equal(images().all(|image| image == "web:2"), true));
}

#[test]
fn admission_in_a_member_is_no_conflict() {
    let federation = federation();
    let namespace = "admission";
    let federate = federation.start_program();
    let api = &federation.api;
    create_namespace(&federation, namespace);
    let [home, ..] = in_order(&federation, namespace);
    let patch = "[JSONPatch{op: 'replace', path: '/spec/template/spec/containers/0/image', value: 'mirror/web'}]";
    let rule = format!(
        "  failurePolicy: Fail\n  reinvocationPolicy: Never\n  mutations: [{{patchType: JSONPatch, jsonPatch: {{expression: \"{patch}\"}}}}]"
    );
    home.apply_mutating_policies(&policy("Mutating", namespace, "deployments", &rule));
    let trial = format!("-n {namespace} create deployment any --image=web --dry-run=server -o jsonpath={{{IMAGE}}}");
    wait_for("the policy", DEADLINE, || {
        check_equal(home.try_kubectl(&trial.split(' ').collect::<Vec<_>>())?.as_str(), "mirror/web")
    });
    kubectl(api, namespace, "create deployment web --image=web");
    kubectl(api, namespace, "wait deployment/web --for=condition=signpost.dev/Propagated --timeout=60s");
    let version = field(home, namespace, "deployment/web", ".metadata.generation");

    federate.stop();
    let _federate = federation.start_program();
    let ports = r#"[{"op":"add","path":"/spec/template/spec/containers/0/ports","value":[{"containerPort":80},{"containerPort":80}]}]"#;
    kubectl(api, namespace, "create deployment twice --image=web");
    kubectl(api, namespace, &format!("patch deployment/twice --type=json -p {ports}"));
    wait_for_event(&federation, &format!("Invalid twice: {}: failed to create typed patch object", home.name));
    assert_eq!(field(home, namespace, "deployment/web", ".metadata.generation"), version);
    let conditions =
        field(api, namespace, "deployment/web", ".status.conditions[*].reason").expect("the Deployment exists");
    assert!(conditions.contains("AllClusters"), "{conditions}");
    api.kubectl(&["delete", "namespace", namespace, "--timeout=60s"]);
}

#[test]
fn custom_resources_follow_their_definition_into_the_members() {
    let federation = federation();
    let namespace = "custom";
    let federate = federation.start_program();
    let api = &federation.api;
    create_namespace(&federation, namespace);
    let [home, second, third] = in_order(&federation, namespace);
    kubectl(api, "", "annotate --overwrite namespace signpost signpost.dev/configuration-kinds=widgets.example.com");
    [api, home, second].into_iter().for_each(|cluster| cluster.apply(WIDGETS));
    for (name, propagate) in [("local", "false"), ("shared", "true")] {
        let metadata =
            json!({"name": name, "namespace": namespace, "annotations": {"signpost.dev/propagate": propagate}});
        let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata, "size": 3});
        wait_for("the kind", DEADLINE, || api.try_apply(&widget.to_string()));
    }
    wait_for_event(
        &federation,
        &format!("UnknownKind shared: {}: the cluster has no kind Widget in example.com/v1", third.name),
    );
    // Another test may have installed the Gateway API.
    api.kubectl(&["annotate", "customresourcedefinitions", "--all", "--overwrite", "signpost.dev/propagate=false"]);
    api.kubectl(&["annotate", "customresourcedefinition", "widgets.example.com", "signpost.dev/propagate-"]);
    api.kubectl(&[
        "annotate",
        "--overwrite",
        "namespace",
        "signpost",
        "signpost.dev/cluster-kinds=customresourcedefinitions.apiextensions.k8s.io",
    ]);
    for (member, ready) in [(home, "True"), (second, "False"), (third, "True")] {
        wait_for_field(member, namespace, "widget/shared", ".size", "3");
        assert!(!exists(member, namespace, "widget/local"));
        set_status(
            member,
            namespace,
            "widget/shared",
            &json!({"observedGeneration": 1, "conditions": [{"type": "Ready", "status": ready}]}),
        );
    }
    wait_for_field(api, namespace, "widget/shared", ".status.conditions[0].status", "False");
    wait_for_event(&federation, &format!("AlreadyExists widgets.example.com: {}", home.name));

    kubectl(api, "", "annotate namespace signpost signpost.dev/configuration-kinds-");
    wait_for_event(&federation, "Widget shared limits it to one cluster");

    // The next discovery finds a definition that is being deleted.
    drop(federate);
    kubectl(api, "", "delete customresourcedefinition widgets.example.com --wait=false");
    wait_for("a kind without the verb patch", DEADLINE, || {
        let discovered: serde_json::Value = kubectl(api, "", "get --raw=/apis/example.com/v1").parse().expect("JSON");
        check_equal(discovered["resources"][0]["verbs"].to_string().contains("patch"), false)
    });
    let _federate = federation.start_program();
    kubectl(api, "", "delete customresourcedefinition widgets.example.com --ignore-not-found --timeout=60s");
    // A new installation takes back the definition that the federation had created.
    api.apply(&WIDGETS.replace("plural: widgets", "plural: widgets, shortNames: [again]"));
    wait_for_field(third, "", "customresourcedefinition/widgets.example.com", ".spec.names.shortNames[0]", "again");
    api.kubectl(&["delete", "customresourcedefinition", "widgets.example.com", "--timeout=60s"]);
    api.kubectl(&["annotate", "namespace", "signpost", "signpost.dev/cluster-kinds-"]);
    // The members keep the definition, because they may have objects of their own.
    for member in [home, second, third] {
        assert_eq!(kubectl(member, namespace, "get widgets -o name"), "");
    }
}

const ROUTES: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: public, namespace: routes}
spec: {gatewayClassName: any, listeners: [{name: http, port: 80, protocol: HTTP}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, namespace: routes}
spec: {parentRefs: [{name: public}], hostnames: [route.example.com], rules: [{backendRefs: [{name: web, port: 80}]}]}
";

#[test]
fn the_names_of_federated_ingresses_and_routes_resolve() {
    let federation = federation();
    let namespace = "routes";
    let api = &federation.api;
    thread::scope(|scope| {
        federation.members.iter().chain([api]).for_each(|cluster| drop(scope.spawn(|| cluster.install_gateway_crds())));
    });
    let _federate = federation.start_program();
    helm(&federation, namespace, "install shop CHART --create-namespace --no-hooks");
    api.apply(ROUTES);
    let mut setup =
        Setup::new(federation.members.iter().map(|member| MemberSource::Kubeconfig(member.kubeconfig())).collect());
    let file = repository().join("zones/example.com.zone");
    let claims = "[{suffix: example.com, namespaces: [routes]}]";
    setup.zone_settings =
        format!("- {{name: example.com, schema: hosts, file: '{}', claims: {claims}}}\n", file.display());
    let signpost = Signpost::start(&setup);
    // The test takes the role of the gateway controllers.
    for (member, address) in federation.members.iter().zip(INGRESS) {
        for object in ["ingress/web", "gateway/public", "httproute/web"] {
            wait_for_field(member, namespace, object, ".metadata.generation", "1");
        }
        set_status(member, namespace, "ingress/web", &json!({"loadBalancer": {"ingress": [{"ip": address}]}}));
        set_status(member, namespace, "gateway/public", &gateway_status(address));
        accept_route(member, namespace, "httproute/web", &json!({"name": "public"}));
    }
    wait_for_field(api, namespace, "ingress/web", ".status.loadBalancer.ingress[*].ip", &INGRESS.join(" "));
    wait_for_field(api, namespace, "gateway/public", ".status.addresses[*].value", &INGRESS.join(" "));
    wait_for_field(api, namespace, "httproute/web", ".status.parents[0].conditions[*].status", "True True");
    for name in ["routes.example.com", "route.example.com"] {
        wait_for(name, DEADLINE, || {
            check_equal(Dig::at(signpost.ports.external).address_set(name, "A")?, sorted_addresses(&INGRESS))
        });
    }
    api.kubectl(&["delete", "namespace", namespace, "--timeout=120s"]);
}
