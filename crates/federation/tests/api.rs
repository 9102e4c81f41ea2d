//! Requests to a real API server, and the failures that it reports.

use std::net::TcpListener;
use std::time::Duration;

use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::{Value, json};
use signpost_federation::model::{FEDERATION_LABEL, FINALIZER, Kind, ObjectRef};
use signpost_federation::request::{
    ApiCall, Failure, FailureReason, FederationRequest, MemberRequest, NamespaceContent, Precondition, Response,
};
use signpost_federation::runtime::api::ApiServer;
use signpost_testkit::cluster::{Cluster, Controllers, User};
use signpost_testkit::shared::{FixtureGuard, SharedFixture};
use signpost_testkit::{check_equal, wait_for};

/// API server without controllers: deleted namespaces keep terminating, and only the tests change objects.
static CLUSTER: SharedFixture<Cluster> = SharedFixture::new(|| Cluster::start_with("member", Controllers::None));

/// Deadline for the API server to apply a change, long enough for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(60);
const FEDERATION: &str = "shop";
const OTHER_UID: &str = "00000000-0000-0000-0000-000000000000";

/// API server with a new namespace for one test.
struct TestApi {
    cluster: FixtureGuard<Cluster>,
    api: ApiServer,
    namespace: &'static str,
}

impl TestApi {
    async fn start(namespace: &'static str) -> TestApi {
        let cluster = CLUSTER.lock();
        cluster.kubectl(&["create", "namespace", namespace]);
        let api = ApiServer::new(client(&cluster.kubeconfig_text(User::Admin)).await, FEDERATION);
        TestApi { cluster, api, namespace }
    }

    fn key(&self, kind: Kind, name: &str) -> ObjectRef {
        ObjectRef::new(kind, self.namespace, name)
    }

    fn namespace_key(&self) -> ObjectRef {
        ObjectRef::new(Kind::Namespace, "", self.namespace)
    }

    async fn member(&self, key: &ObjectRef, request: MemberRequest) -> Result<Response, Failure> {
        self.api.execute(key, &ApiCall::Member(request)).await
    }

    async fn federation(&self, key: &ObjectRef, request: FederationRequest) -> Result<Response, Failure> {
        self.api.execute(key, &ApiCall::Federation(request)).await
    }

    async fn create(&self, key: &ObjectRef, content: Value) -> Result<Response, Failure> {
        self.member(key, MemberRequest::Create { object: new_object(key, content) }).await
    }

    /// Runs kubectl in the namespace of the test.
    fn kubectl(&self, arguments: &[&str]) -> String {
        self.cluster.kubectl(&[&["--namespace", self.namespace], arguments].concat())
    }

    fn read(&self, key: &ObjectRef) -> Value {
        let printed = self.kubectl(&["get", key.kind.plural(), &key.name, "--output=json", "--show-managed-fields"]);
        serde_json::from_str(&printed).expect("kubectl prints JSON")
    }
}

async fn client(kubeconfig: &str) -> Client {
    let kubeconfig = Kubeconfig::from_yaml(kubeconfig).expect("the kubeconfig is valid");
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    client_with(config.expect("the kubeconfig is valid"))
}

fn client_with(mut config: Config) -> Client {
    config.default_retry = false;
    Client::try_from(config).expect("the configuration is valid")
}

/// Returns an object that can only be created, like `Template::render`.
fn new_object(key: &ObjectRef, content: Value) -> Value {
    let mut object = json!({
        "apiVersion": key.kind.api_version(),
        "kind": key.kind.name(),
        "metadata": {
            "name": *key.name,
            "namespace": *key.namespace,
            "resourceVersion": "1",
            "labels": {FEDERATION_LABEL: FEDERATION},
        },
    });
    object.as_object_mut().unwrap().extend(content.as_object().unwrap().clone());
    object
}

fn service(ports: Value) -> Value {
    json!({"spec": {"type": "NodePort", "selector": {"app": "web"}, "ports": ports}})
}

/// Returns the object of a successful response.
#[track_caller]
fn object(result: Result<Response, Failure>) -> Value {
    match result {
        Ok(Response::Object(object)) => (*object).clone(),
        other => panic!("expected an object, got {other:?}"),
    }
}

fn precondition(object: &Value) -> Precondition {
    let metadata = &object["metadata"];
    Precondition {
        uid: metadata["uid"].as_str().unwrap().into(),
        revision: metadata["resourceVersion"].as_str().unwrap().parse().unwrap(),
    }
}

#[track_caller]
fn assert_rejected(result: Result<Response, Failure>, expected: FailureReason, text: &str) {
    match result {
        Err(Failure::Rejected { reason, message }) if reason == expected => {
            assert!(message.contains(text), "{message}");
        }
        other => panic!("expected {expected:?}, got {other:?}"),
    }
}

#[track_caller]
fn assert_unreachable(result: Result<Response, Failure>, expected: &str) {
    match result {
        Err(Failure::Unreachable(message)) => assert!(message.contains(expected), "{message}"),
        other => panic!("expected {expected:?}, got {other:?}"),
    }
}

#[tokio::test]
async fn creation_never_changes_an_existing_object() {
    let test = TestApi::start("creation").await;
    let key = test.key(Kind::ConfigMap, "settings");
    let created = object(test.create(&key, json!({"data": {"color": "blue"}})).await);
    assert_eq!(created["data"]["color"], "blue");
    assert_eq!(test.create(&key, json!({"data": {"color": "blue"}})).await, Err(Failure::Exists));
    assert_eq!(test.create(&key, json!({"data": {"color": "red"}})).await, Err(Failure::Exists));

    test.kubectl(&["create", "configmap", "foreign", "--from-literal=color=blue"]);
    let foreign = test.key(Kind::ConfigMap, "foreign");
    assert_eq!(test.create(&foreign, json!({"data": {"color": "blue"}})).await, Err(Failure::Exists));
    assert_eq!(test.read(&foreign)["metadata"]["labels"], Value::Null);
}

#[tokio::test]
async fn updates_need_the_current_object() {
    let test = TestApi::start("updates").await;
    let key = test.key(Kind::Deployment, "web");
    let deployment = |image: &str| {
        let pod = json!({"containers": [{"name": "web", "image": image}]});
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod});
        json!({"spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template}})
    };
    let update = |image: &str, precondition: &Precondition| {
        let mut object = new_object(&key, deployment(image));
        object["metadata"]["uid"] = json!(*precondition.uid);
        object["metadata"]["resourceVersion"] = json!(precondition.revision.to_string());
        MemberRequest::Update { object }
    };
    let first = precondition(&object(test.create(&key, deployment("web:1")).await));
    // A user of the member takes over the image.
    test.kubectl(&["set", "image", "deployment/web", "web=web:local"]);
    assert_eq!(test.member(&key, update("web:2", &first)).await, Err(Failure::Stale));

    let updated = object(test.member(&key, update("web:2", &precondition(&test.read(&key)))).await);
    assert_eq!(updated["spec"]["template"]["spec"]["containers"][0]["image"], "web:2");

    let other = Precondition { uid: OTHER_UID.into(), ..precondition(&updated) };
    assert_eq!(test.member(&key, update("web:3", &other)).await, Err(Failure::Stale));

    test.kubectl(&["delete", "deployment", "web"]);
    assert_eq!(test.member(&key, update("web:3", &precondition(&updated))).await, Err(Failure::Stale));
}

#[tokio::test]
async fn deletions_need_the_current_object() {
    let test = TestApi::start("deletions").await;
    let delete = |precondition: &Precondition| MemberRequest::Delete { precondition: precondition.clone() };
    for (kind, content) in [(Kind::Service, service(json!([{"port": 80}]))), (Kind::ConfigMap, json!({}))] {
        let key = test.key(kind, "plain");
        let created = precondition(&object(test.create(&key, content).await));
        let other = Precondition { uid: OTHER_UID.into(), ..created.clone() };
        assert_eq!(test.member(&key, delete(&other)).await, Err(Failure::Stale));
        assert_eq!(test.member(&key, delete(&created)).await, Ok(Response::Gone));
        assert_eq!(test.member(&key, delete(&created)).await, Ok(Response::Gone));
    }

    let key = test.key(Kind::Service, "balanced");
    let first = precondition(&object(test.create(&key, service(json!([{"port": 80}]))).await));
    // Load balancer controllers protect their Services like this.
    let finalizer = r#"--patch={"metadata":{"finalizers":["example.com/cloud"]}}"#;
    test.kubectl(&["patch", "service", "balanced", "--type=merge", finalizer]);
    assert_eq!(test.member(&key, delete(&first)).await, Err(Failure::Stale));
    let marked = object(test.member(&key, delete(&precondition(&test.read(&key)))).await);
    assert!(marked["metadata"]["deletionTimestamp"].is_string(), "{marked}");
    assert_eq!(test.create(&key, service(json!([{"port": 80}]))).await, Err(Failure::Exists));
}

#[tokio::test]
async fn an_adopted_object_gets_the_content_and_is_released_with_it() {
    let test = TestApi::start("adoption").await;
    let key = test.key(Kind::Service, "web");
    let object_with_port = |port: u16| new_object(&key, service(json!([{"name": "http", "port": port}])));
    let adopt = MemberRequest::Adopt { object: object_with_port(8080) };
    assert_eq!(test.member(&key, adopt.clone()).await, Err(Failure::Stale), "the object is missing");

    let mut local = object_with_port(80);
    local["metadata"] = json!({"name": "web", "namespace": "adoption", "labels": {"team": "a"}});
    test.cluster.apply(&local.to_string());
    let local = test.read(&key);
    let adopted = object(test.member(&key, adopt.clone()).await);
    assert_eq!(adopted["spec"]["ports"].as_array().unwrap().len(), 1, "{adopted}");
    assert_eq!(adopted["spec"]["ports"][0]["port"], 8080);
    assert_eq!(adopted["spec"]["clusterIP"], local["spec"]["clusterIP"]);
    assert_eq!(adopted["metadata"]["labels"], json!({"team": "a", FEDERATION_LABEL: FEDERATION}));

    let release = |object: &Value| MemberRequest::Release { precondition: precondition(object), may_return: false };
    assert_eq!(test.member(&key, release(&local)).await, Err(Failure::Stale));
    let released = object(test.member(&key, release(&adopted)).await);
    assert_eq!(released["spec"], adopted["spec"]);
    assert_eq!(released["metadata"]["labels"], json!({"team": "a"}));
    assert!(!released["metadata"]["managedFields"].to_string().contains("signpost-federate"), "{released}");

    test.kubectl(&["label", "service", "web", "signpost.dev/federation=other"]);
    assert_rejected(test.member(&key, adopt).await, FailureReason::Forbidden, r#"belongs to the federation "other""#);
}

#[tokio::test]
async fn an_object_without_owners_of_its_fields_is_released() {
    let test = TestApi::start("release").await;
    let key = test.key(Kind::ConfigMap, "settings");
    object(test.create(&key, json!({"data": {"color": "blue"}})).await);
    let no_owners = r#"--patch={"metadata":{"managedFields":[{}]}}"#;
    test.kubectl(&["patch", "configmap", "settings", "--type=merge", no_owners]);
    let current = test.read(&key);
    assert_eq!(current["metadata"]["managedFields"], Value::Null);
    let release = MemberRequest::Release { precondition: precondition(&current), may_return: false };
    let released = object(test.member(&key, release.clone()).await);
    assert_eq!((&released["metadata"]["labels"], &released["data"]["color"]), (&Value::Null, &json!("blue")));
    test.kubectl(&["delete", "configmap", "settings"]);
    assert_eq!(test.member(&key, release).await, Ok(Response::Gone));
}

#[tokio::test]
async fn missing_and_terminating_namespaces_are_reported() {
    let test = TestApi::start("terminating").await;
    let missing = ObjectRef::new(Kind::ConfigMap, "missing", "settings");
    assert_eq!(test.create(&missing, json!({})).await, Err(Failure::NoNamespace));

    let namespace = test.namespace_key();
    let current = precondition(&test.read(&namespace));
    let terminating = object(test.member(&namespace, MemberRequest::Delete { precondition: current }).await);
    assert_eq!(terminating["status"]["phase"], "Terminating");
    let key = test.key(Kind::ConfigMap, "settings");
    assert_eq!(test.create(&key, json!({})).await, Err(Failure::NamespaceTerminating));
}

#[tokio::test]
async fn rejected_objects_are_reported_with_the_reason() {
    let test = TestApi::start("limited").await;
    test.kubectl(&["create", "quota", "small", "--hard=services=0"]);
    // No controller computes the status, without which the API server rejects all Services.
    let status = r#"--patch={"status":{"hard":{"services":"0"},"used":{"services":"0"}}}"#;
    test.kubectl(&["patch", "quota", "small", "--subresource=status", "--type=merge", status]);
    let key = test.key(Kind::Service, "web");
    let content = service(json!([{"port": 80}]));
    assert_rejected(test.create(&key, content.clone()).await, FailureReason::QuotaExceeded, "exceeded quota: small");
    let invalid = service(json!([{"port": 70000}]));
    assert_rejected(test.create(&key, invalid).await, FailureReason::Invalid, "70000");
    let unknown = json!({"spec": {"futureField": 1}});
    assert_rejected(test.create(&key, unknown).await, FailureReason::UnknownField, ".spec.futureField");

    let unprivileged = client(&test.cluster.kubeconfig_text(User::Unprivileged)).await;
    let unprivileged = ApiServer::new(unprivileged, FEDERATION);
    let create = ApiCall::Member(MemberRequest::Create { object: new_object(&key, content) });
    let expected = r#"User "unprivileged" cannot patch resource "services""#;
    assert_rejected(unprivileged.execute(&key, &create).await, FailureReason::Forbidden, expected);
}

#[tokio::test]
async fn unavailable_node_ports_are_reported() {
    let test = TestApi::start("node-ports").await;
    let expect = |result, text: &str| match result {
        Err(Failure::NodePort(message)) => assert!(message.contains(text), "{message}"),
        other => panic!("expected {text:?}, got {other:?}"),
    };
    let fixed = |port: u16| service(json!([{"port": 80, "nodePort": port}]));
    object(test.create(&test.key(Kind::Service, "first"), fixed(30080)).await);
    let second = test.key(Kind::Service, "second");
    expect(test.create(&second, fixed(30080)).await, "provided port is already allocated");
    expect(test.create(&second, fixed(80)).await, "provided port is not in the valid range");
}

#[tokio::test]
async fn unschedulable_pods_are_counted() {
    let test = TestApi::start("pods").await;
    for (name, app, reason) in [
        ("pod-1", "web", "Unschedulable"),
        ("pod-2", "web", "Unschedulable"),
        ("pod-3", "web", "SchedulingGated"),
        ("pod-4", "database", "Unschedulable"),
    ] {
        test.kubectl(&["run", name, "--image=none", &format!("--labels=app={app}")]);
        let status = json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": reason}]});
        let patch = format!("--patch={}", json!({"status": status}));
        test.kubectl(&["patch", "pod", name, "--subresource=status", &patch]);
    }
    test.kubectl(&["run", "pod-5", "--image=none", "--labels=app=web"]);
    let count = MemberRequest::CountUnschedulable { selector: "app in (web)".to_string() };
    assert_eq!(test.member(&test.key(Kind::Deployment, "web"), count).await, Ok(Response::Unschedulable(2)));
}

/// Custom kind that exists only in a version that is not the preferred one of its group, and a kind with two versions.
const CUSTOM_KINDS: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: backups.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Backup, plural: backups}
  versions: [{name: v1alpha1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
  - {name: v1alpha1, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}
";

/// Searches the test's namespace with the account of `config/rbac/federation`.
async fn search_as_federation(test: &TestApi) -> NamespaceContent {
    let mut kubeconfig: Value = serde_json::from_str(&test.cluster.kubeconfig_text(User::Admin)).unwrap();
    kubeconfig["users"][0]["user"]["as"] = json!("system:serviceaccount:signpost:signpost-federate");
    let api = ApiServer::new(client(&kubeconfig.to_string()).await, FEDERATION);
    match api.execute(&test.namespace_key(), &ApiCall::Member(MemberRequest::FindForeignObjects)).await {
        Ok(Response::ForeignObjects(content)) => content,
        other => panic!("expected the result of a search, got {other:?}"),
    }
}

/// Waits until the API server has noticed whether the account of the federation may list Roles.
fn wait_for_permission(test: &TestApi, expected: bool) {
    let question = ["auth", "can-i", "list", "roles", "--as=system:serviceaccount:signpost:signpost-federate"];
    wait_for("the permission", DEADLINE, || check_equal(test.cluster.try_kubectl(&question).is_ok(), expected));
}

#[tokio::test]
async fn foreign_objects_of_all_kinds_are_found() {
    let test = TestApi::start("foreign").await;
    test.cluster.apply(include_str!("../../../config/rbac/federation/federation-member.yaml"));
    wait_for_permission(&test, true);
    object(test.create(&test.key(Kind::ConfigMap, "settings"), json!({})).await);
    // Controllers create these objects in a complete cluster.
    test.kubectl(&["create", "configmap", "kube-root-ca.crt"]);
    test.kubectl(&["create", "serviceaccount", "default"]);
    test.cluster.apply(
        "apiVersion: v1\nkind: Event\nmetadata: {name: e, namespace: foreign}\ninvolvedObject: {namespace: foreign}",
    );
    assert_eq!(search_as_federation(&test).await, NamespaceContent::default());

    test.kubectl(&["create", "secret", "generic", "password"]);
    test.kubectl(&["create", "serviceaccount", "robot"]);
    test.kubectl(&["create", "role", "reader", "--verb=get", "--resource=pods"]);
    test.kubectl(&["create", "ingress", "web", "--default-backend=web:80"]);
    test.kubectl(&["label", "ingress", "web", &format!("{FEDERATION_LABEL}={FEDERATION}")]);
    test.cluster.apply(CUSTOM_KINDS);
    for kind in ["Backup", "Database"] {
        let manifest =
            format!("apiVersion: example.com/v1alpha1\nkind: {kind}\nmetadata: {{name: orders, namespace: foreign}}");
        wait_for("the custom kind", DEADLINE, || test.cluster.try_apply(&manifest));
    }
    let mut content = search_as_federation(&test).await;
    content.foreign.sort_unstable();
    let names =
        ["Backup orders", "Database orders", "Ingress web", "Role reader", "Secret password", "ServiceAccount robot"];
    assert_eq!(content, NamespaceContent { foreign: names.map(String::from).to_vec(), gaps: Vec::new() });
}

#[tokio::test]
async fn a_forbidden_list_keeps_an_empty_namespace() {
    let test = TestApi::start("unsearchable").await;
    test.cluster.apply(include_str!("../../../config/rbac/federation/federation-member.yaml"));
    test.cluster.apply(include_str!("../../../config/rbac/federation-restricted/role.yaml"));
    wait_for_permission(&test, false);
    let reason = search_as_federation(&test).await.reason_to_keep().expect("the namespace is kept");
    assert!(reason.contains("cannot list endpoints (forbidden, see config/rbac/federation)"), "{reason}");
}

#[tokio::test]
async fn finalizers_of_deleted_objects_can_be_removed() {
    let test = TestApi::start("finalizers").await;
    let service_key = test.key(Kind::Service, "web");
    object(test.create(&service_key, service(json!([{"port": 80}]))).await);
    let set = |object: &Value, finalizers: &[&str]| FederationRequest::SetMetadata {
        precondition: precondition(object),
        finalizers: finalizers.iter().map(|finalizer| finalizer.to_string()).collect(),
        annotations: vec![("signpost.dev/on-delete", "delete".to_string())],
    };
    for key in [service_key, test.namespace_key()] {
        let first = test.read(&key);
        let protected = object(test.federation(&key, set(&first, &[FINALIZER])).await);
        assert_eq!(protected["metadata"]["finalizers"], json!([FINALIZER]));
        assert_eq!(protected["metadata"]["annotations"]["signpost.dev/on-delete"], "delete");
        assert_eq!(test.federation(&key, set(&first, &[])).await, Err(Failure::Stale));

        test.kubectl(&["delete", key.kind.plural(), &key.name, "--wait=false"]);
        let result = test.federation(&key, set(&test.read(&key), &[])).await;
        if key.kind == Kind::Namespace {
            // The namespace controller would complete the deletion.
            assert_eq!(object(result)["metadata"]["finalizers"], Value::Null);
        } else {
            assert_eq!(result, Ok(Response::Gone));
        }
    }
}

#[tokio::test]
async fn the_status_is_written_only_to_the_same_object() {
    let test = TestApi::start("status").await;
    let key = test.key(Kind::Service, "web");
    let content = json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}});
    let created = object(test.create(&key, content).await);
    let status = json!({"loadBalancer": {"ingress": [{"hostname": "web.status.example.com"}]}});
    let set = |precondition| FederationRequest::SetStatus { precondition, status: status.clone() };
    let changed = object(test.federation(&key, set(precondition(&created))).await);
    assert_eq!(changed["status"], status);
    let other = Precondition { uid: OTHER_UID.into(), ..precondition(&changed) };
    for outdated in [precondition(&created), other] {
        assert_eq!(test.federation(&key, set(outdated)).await, Err(Failure::Stale));
    }
    test.kubectl(&["delete", "service", "web"]);
    assert_eq!(test.federation(&key, set(precondition(&changed))).await, Err(Failure::Stale));
}

#[tokio::test]
async fn records_are_stored_in_a_new_namespace() {
    let test = TestApi::start("records").await;
    let key = ObjectRef::new(Kind::ConfigMap, "created-for-records", "tombstones");
    for value in ["1", "2"] {
        let mut record = new_object(&key, json!({"data": {"value": value}}));
        record["metadata"].as_object_mut().unwrap().remove("resourceVersion");
        let stored = object(test.federation(&key, FederationRequest::Store { object: record }).await);
        assert_eq!(stored["data"], json!({"value": value}));
    }
    assert_eq!(test.federation(&key, FederationRequest::Forget).await, Ok(Response::Gone));
    assert_eq!(test.federation(&key, FederationRequest::Forget).await, Ok(Response::Gone));
}

#[tokio::test]
async fn connection_errors_have_clear_messages() {
    let cluster = CLUSTER.lock();
    let key = ObjectRef::new(Kind::Namespace, "", "default");
    let request = ApiCall::Member(MemberRequest::FindForeignObjects);
    let execute = async |client| ApiServer::new(client, FEDERATION).execute(&key, &request).await;

    let address = format!("https://{}", cluster.address);
    let without_authority = client_with(Config::new(address.parse().unwrap()));
    assert_unreachable(execute(without_authority).await, "invalid peer certificate: UnknownIssuer");

    let wrong_token = cluster.kubeconfig_text(User::Admin).replace("admin-token", "wrong");
    assert_unreachable(execute(client(&wrong_token).await).await, "does not accept the credentials");

    let closed = format!("http://127.0.0.1:{}", signpost_testkit::free_port());
    let refused = client_with(Config::new(closed.parse().unwrap()));
    assert_unreachable(execute(refused).await, "Connection refused");
}

/// The simulated clock advances when all tasks wait.
#[tokio::test(start_paused = true)]
async fn a_silent_server_is_unreachable_after_30_seconds() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", silent.local_addr().unwrap());
    let api = ApiServer::new(client_with(Config::new(address.parse().unwrap())), FEDERATION);
    let key = ObjectRef::new(Kind::ConfigMap, "default", "settings");
    let result = api.execute(&key, &ApiCall::Federation(FederationRequest::Forget)).await;
    assert_unreachable(result, "no response within 30s");
}
