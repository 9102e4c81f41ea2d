//! Behaviour of the federation API, with the arguments of the manifests and with initial-objects.yaml.

use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, Controllers};
use signpost_testkit::{check_equal, wait_for};

use super::pod::{Pod, new_address};
use super::{DEADLINE, Terminal, documented_commands};

/// Template of a chart whose objects work in a cluster. The classes, the account and the servers do not exist here.
const CHART: &str = "
apiVersion: v1
kind: Pod
metadata: {name: agent}
spec:
  serviceAccountName: agent
  priorityClassName: high
  runtimeClassName: sandbox
  containers: [{name: agent, image: none, securityContext: {privileged: true}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: fast, resources: {requests: {storage: 1Gi}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec: {parentRefs: [{name: gateway}]}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.metrics.example.com, labels: {revision: '{{ .Release.Revision }}'}}
spec:
  group: metrics.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: chart, name: metrics}
{{- range list \"Mutating\" \"Validating\" }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: {{ . }}WebhookConfiguration
metadata: {name: all-writes}
webhooks:
- name: all.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  failurePolicy: Fail
  clientConfig: {service: {namespace: chart, name: webhook}}
  rules: [{apiGroups: ['*'], apiVersions: ['*'], operations: ['*'], resources: ['*']}]
{{- end }}
";

#[test]
#[ignore = "slow: run `make release-check`"]
fn the_federation_api_accepts_what_a_cluster_accepts() {
    let clusters = [Cluster::start_with("cluster-1", Controllers::None)];
    let terminal = Terminal::new(&clusters);
    let commands = documented_commands("Install in one cluster");
    let addresses = [new_address(), new_address(), new_address()];
    for address in addresses {
        // The addresses replace the names of the Pods, so the certificate of etcd must contain them.
        terminal.run(&commands[0].replace(".sh ", &format!(".sh --peer {address} ")));
    }
    terminal.run(&commands[1]);
    let start = |workload: &str, ordinal: usize| Pod::start(&clusters[0], workload, &addresses, ordinal);
    let _etcd = [0, 1, 2].map(|ordinal| start("statefulset/etcd", ordinal));
    let api = start("deployment/kube-apiserver", 0);
    api.wait_for_probe("readinessProbe");
    api.wait_for_probe("livenessProbe");
    let _controllers = start("deployment/kube-controller-manager", 0);
    terminal.connect_to(&api);
    for command in documented_commands("Prepare the API") {
        terminal.run(&command);
    }

    check_warnings(&terminal);
    check_roles_of_users(&terminal);
    check_rights_of_signpost(&terminal);
    check_expired_job(&terminal);
    check_token_secret(&terminal);
    check_chart(&terminal);
}

fn object(api_version: &str, kind: &str, metadata: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": metadata})
}

/// Waits until the creation of an object causes a warning that contains `expected`, or no warning if that is empty.
fn expect_warning(terminal: &Terminal, options: &str, object: &Value, expected: &str) {
    terminal.write("object.json", &object.to_string());
    wait_for(&format!("the warning {expected:?} for {object} {options}"), DEADLINE, || {
        let output = terminal.try_federation(&format!("create --dry-run=server -f object.json {options}"))?;
        let is_expected = output.contains(expected) && output.contains("Warning") != expected.is_empty();
        if is_expected { Ok(()) } else { Err(output) }
    });
}

fn check_warnings(terminal: &Terminal) {
    let rbac = "rbac.authorization.k8s.io/v1";
    let kept = json!({"name": "a", "annotations": {"signpost.dev/propagate": "false"}});
    let owned = json!({"name": "a", "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "b", "uid": "1"}]});
    let plain = |api_version: &str, kind: &str| object(api_version, kind, json!({"name": "a"}));
    let lease = plain("coordination.k8s.io/v1", "Lease");
    let settings = plain("v1", "ConfigMap");
    let binding = |metadata: Value| {
        let mut binding = object(rbac, "ClusterRoleBinding", metadata);
        binding["roleRef"] = json!({"kind": "ClusterRole", "name": "view"});
        binding
    };
    let mut event = plain("v1", "Event");
    event["involvedObject"] = json!({"namespace": "kube-system"});
    let mut exempt = plain("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding");
    exempt["spec"] = json!({"policyName": "a", "validationActions": ["Warn"]});
    let mut set = plain("apps/v1", "StatefulSet");
    set["spec"] = json!({
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "a", "image": "a"}]}},
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
    });
    terminal.federation("create namespace kept");
    terminal.federation("annotate namespace kept signpost.dev/propagate=false");
    let unlisted = "no member gets the ClusterRoleBinding a, because it is cluster-scoped: create it in each member, or \
                    ask the operator to add clusterrolebindings.rbac.authorization.k8s.io to the annotation";
    for (options, object, expected) in [
        ("", &binding(json!({"name": "a"})), unlisted),
        ("", &plain("v1", "Node"), "to add nodes to"),
        ("-n kube-system", &settings, "each member has its own namespace kube-system"),
        ("-n kube-public", &settings, "each member has its own namespace kube-public"),
        ("-n kube-node-lease", &settings, "each member has its own namespace kube-node-lease"),
        ("", &lease, "Leases are not copied"),
        ("", &object("v1", "ConfigMap", owned), "because it has an owner"),
        ("", &object("coordination.k8s.io/v1", "Lease", json!({"generateName": "a-"})), "Leases are not copied"),
        ("", &set, "no member gets whenScaled: Delete"),
        ("", &settings, ""),
        ("", &plain("v1", "Namespace"), ""),
        // The documented annotation lists this kind.
        ("", &plain(rbac, "ClusterRole"), ""),
        ("", &binding(kept.clone()), ""),
        ("-n kube-system", &object("v1", "ConfigMap", kept), ""),
        ("-n kube-system", &event, ""),
        ("", &exempt, ""),
        ("-n kept", &lease, ""),
        ("-n signpost", &lease, ""),
        ("-n signpost-clusters", &lease, ""),
        ("--as=signpost-federate --as-group=system:masters", &lease, ""),
        ("--as=system:kube-controller-manager -n kube-system", &lease, ""),
    ] {
        expect_warning(terminal, options, object, expected);
    }
    assert_eq!(terminal.federation("auth can-i get pods"), "yes\n", "a review causes no warning");

    let kinds = "signpost.dev/cluster-kinds=nodes , clusterrolebindings.rbac.authorization.k8s.io";
    terminal.federation(&format!("annotate namespace signpost --overwrite '{kinds}'"));
    // An upgrade applies this file again, and must keep the list.
    terminal.federation("apply -f config/federation/initial-objects.yaml");
    expect_warning(terminal, "", &plain(rbac, "ClusterRole"), "because it is cluster-scoped");
    expect_warning(terminal, "", &plain("v1", "Node"), "");
    expect_warning(terminal, "", &binding(json!({"name": "a"})), "");
    terminal.federation("annotate namespace signpost signpost.dev/cluster-kinds-");
    expect_warning(terminal, "", &plain("v1", "Node"), "because it is cluster-scoped");
}

fn check_roles_of_users(terminal: &Terminal) {
    let questions = ["list deployments", "list httproutes", "create deployments", "create httproutes", "create roles"];
    for (role, allowed) in [("admin", 5), ("edit", 4), ("view", 2)] {
        terminal.federation(&format!("create rolebinding {role} --clusterrole={role} --user={role}"));
        for (index, question) in questions.iter().enumerate() {
            let command = format!("auth can-i {question} --as={role}");
            wait_for(&command, DEADLINE, || check_equal(terminal.try_federation(&command).is_ok(), index < allowed));
        }
    }
}

/// Sends the requests of `argocd cluster add`, and has the API server review the token.
fn check_token_secret(terminal: &Terminal) {
    terminal.federation("-n kube-system create serviceaccount argocd-manager");
    let annotations = json!({"kubernetes.io/service-account.name": "argocd-manager"});
    let mut secret = object("v1", "Secret", json!({"name": "token", "annotations": annotations}));
    secret["type"] = json!("kubernetes.io/service-account-token");
    terminal.write("object.json", &secret.to_string());
    terminal.federation("-n kube-system create -f object.json");
    let mut review = object("authentication.k8s.io/v1", "TokenReview", json!({}));
    review["spec"]["token"] = json!(wait_for("the token", DEADLINE, || {
        terminal.try_federation("-n kube-system get secret token --template='{{base64decode .data.token}}'")
    }));
    terminal.write("object.json", &review.to_string());
    let user = terminal.federation("create -f object.json -o jsonpath={.status.user.username}");
    assert_eq!(user, "system:serviceaccount:kube-system:argocd-manager");
}

fn check_rights_of_signpost(terminal: &Terminal) {
    terminal.federation("create role strong --verb=update --resource=pods");
    terminal.federation("create rolebinding strong --role=strong --user=a");
    terminal.federation("create clusterrolebinding strong --clusterrole=cluster-admin --user=a");
    terminal.federation("create clusterrole strong --verb=update --resource=pods");
    terminal.federation("create clusterrole aggregated --aggregation-rule=a=b");
    let signpost = |arguments: &str| terminal.federation(&format!("--as=signpost-federate {arguments}"));
    let objects = "role/strong rolebinding/strong clusterrole/strong clusterrole/aggregated clusterrolebinding/strong";
    for metadata in [
        json!({"finalizers": ["signpost.dev/federation"], "annotations": {"signpost.dev/on-delete": "delete"}}),
        json!({"finalizers": null}),
    ] {
        signpost(&format!("patch {objects} --type=merge --patch='{}'", json!({"metadata": metadata})));
    }
    for question in [
        "watch httproutes",
        "watch customresourcedefinitions",
        "patch httproutes --subresource=status",
        "patch replicasets --subresource=status",
        "create replicasets",
        "deletecollection controllerrevisions",
    ] {
        signpost(&format!("auth can-i {question} --all-namespaces"));
    }
}

fn check_expired_job(terminal: &Terminal) {
    terminal.federation("create job once --image=none");
    terminal.federation(r#"patch job once --patch='{"spec": {"ttlSecondsAfterFinished": 0}}'"#);
    let time = "2020-01-01T00:00:00Z";
    let conditions = ["SuccessCriteriaMet", "Complete"]
        .map(|name| json!({"type": name, "status": "True", "lastTransitionTime": time}));
    let status =
        json!({"status": {"startTime": time, "completionTime": time, "succeeded": 1, "conditions": conditions}});
    terminal.federation(&format!("patch job once --subresource=status --patch='{status}'"));
    // `signpost federate` would remove the finalizer that completes the deletion.
    terminal.federation("wait job/once --for=jsonpath={.metadata.deletionTimestamp} --timeout=120s");
}

fn check_chart(terminal: &Terminal) {
    terminal.run("mkdir -p chart/templates");
    terminal.write("chart/Chart.yaml", "{apiVersion: v2, name: chart, version: 1.0.0}");
    terminal.write("chart/templates/all.yaml", CHART);
    let helm =
        |arguments: &str| terminal.run(&format!("helm --kubeconfig federation-1.kubeconfig -n chart {arguments} 2>&1"));
    let output = helm("install release ./chart --create-namespace --wait=false");
    for warning in ["no member gets the APIService v1.metrics.example.com, and", "the ValidatingWebhookConfiguration"] {
        assert!(output.contains(warning), "{warning}: {output}");
    }
    helm("upgrade release ./chart");
    let stored = terminal.federation("get apiservice v1.metrics.example.com --output=json");
    let stored: Value = serde_json::from_str(&stored).expect("JSON");
    assert_eq!(stored["spec"]["service"], Value::Null);
    assert_eq!(stored["metadata"]["annotations"]["signpost.dev/removed-service"], "chart/metrics");
    assert_eq!(stored["metadata"]["annotations"]["signpost.dev/propagate"], "false");
    // Helm 4 and GitOps tools use server-side apply, and the object can lack annotations.
    let mut plain = object("apiregistration.k8s.io/v1", "APIService", json!({"name": "v2.metrics.example.com"}));
    plain["spec"] = stored["spec"].clone();
    plain["spec"]["version"] = json!("v2");
    plain["spec"]["service"] = json!({"namespace": "chart", "name": "metrics"});
    terminal.write("object.json", &plain.to_string());
    for _ in ["create", "update"] {
        terminal.federation("apply --server-side -f object.json");
    }

    // A claim can grow, and a quota that the members have used up limits nothing.
    terminal.federation(r#"-n chart patch pvc data --subresource=status --patch='{"status": {"phase": "Bound"}}'"#);
    terminal
        .federation(r#"-n chart patch pvc data --patch='{"spec": {"resources": {"requests": {"storage": "2Gi"}}}}'"#);
    terminal.federation("-n chart create quota full --hard=configmaps=1");
    let status = json!({"status": {"hard": {"configmaps": "1"}, "used": {"configmaps": "1"}}});
    terminal.federation(&format!("-n chart patch quota full --subresource=status --patch='{status}'"));
    // Neither the webhooks nor the APIService disturb writes, discovery or the deletion of a namespace.
    terminal.federation("-n chart create configmap settings");
    let resources = terminal.federation("api-resources --output=name");
    assert!(!resources.contains("metrics.example.com"), "{resources}");
    terminal.federation("delete namespace chart --timeout=120s");
}
