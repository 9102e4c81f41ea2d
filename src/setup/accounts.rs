//! Service accounts of Signpost in a cluster: their creation and removal, their tokens and their kubeconfigs.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::ValueEnum;
use serde_json::{Value, json};
use signpost_core::index::ObjectKind;
use signpost_core::settings::ClusterSource;
use signpost_kube::{Collection, Timing};

use super::Cluster;
use crate::files::atomic::{FileReplacement, PRIVATE, ignore_in_git};
use crate::source::access;
use crate::source::kube::collection;

pub(super) const NAMESPACE: &str = "signpost";
/// Label and value of the objects that `signpost init` has created. It deletes no others.
const OWNER_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "signpost-init");
/// Time limit for a controller of Kubernetes to issue a token or to delete a namespace.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit until all API servers of a cluster accept a new token and its roles.
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Service account of config/rbac whose token may leave the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Account {
    /// Reads a cluster
    Signpost,
    /// Also writes votes on the health of addresses
    SignpostVoter,
    /// Reads the Secrets that register clusters
    SignpostRegistration,
    /// Writes the objects of a federation
    SignpostFederate,
    /// Writes DNSEndpoints for ExternalDNS
    SignpostPublish,
}

impl Account {
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no account is hidden").get_name().to_owned()
    }
}

/// Kubernetes object, as a manifest or as an API server has returned it.
#[derive(Debug, Clone)]
pub(super) struct KubeObject {
    json: Value,
    /// Name of the kind in paths, such as `secrets`.
    resource: String,
}

impl KubeObject {
    pub fn new(json: Value) -> KubeObject {
        KubeObject { resource: json["kind"].as_str().unwrap_or_default().to_ascii_lowercase() + "s", json }
    }

    /// Returns the objects of config/rbac/rbac.yaml or config/rbac/publish, the namespace first, and last the Secret `token`
    /// for `account`.
    pub fn of_setup(account: Account, token: &str) -> Vec<KubeObject> {
        let manifests = serde_saphyr::from_multiple(match account == Account::SignpostPublish {
            true => include_str!("../../config/rbac/publish/publish.yaml"),
            false => include_str!("../../config/rbac/rbac.yaml"),
        });
        let objects =
            manifests.expect("the manifests are valid YAML").into_iter().chain([token_secret(&account.name(), token)]);
        objects.map(KubeObject::owned).collect()
    }

    /// Returns a manifest with the label of the objects that `signpost init` creates.
    pub fn owned(mut json: Value) -> KubeObject {
        json["metadata"]["labels"][OWNER_LABEL.0] = OWNER_LABEL.1.into();
        KubeObject::new(json)
    }

    pub fn kind(&self) -> &str {
        self.json["kind"].as_str().unwrap_or_default()
    }

    pub fn name(&self) -> &str {
        self.json["metadata"]["name"].as_str().unwrap_or_default()
    }

    pub fn is_created_by_init(&self) -> bool {
        self.json["metadata"]["labels"][OWNER_LABEL.0] == OWNER_LABEL.1
    }

    pub fn is_being_deleted(&self) -> bool {
        !self.json["metadata"]["deletionTimestamp"].is_null()
    }

    fn collection(&self) -> Collection<'_> {
        let api_version = self.json["apiVersion"].as_str().unwrap_or_default();
        let namespace = self.json["metadata"]["namespace"].as_str();
        Collection { namespace, ..Collection::new(api_version, self.kind(), &self.resource) }
    }

    fn action(&self, verb: &str) -> String {
        format!("{verb} the {} {}", self.kind(), self.name())
    }

    /// Returns the object with the same kind and name that the cluster has.
    pub async fn find_in(&self, cluster: &Cluster) -> Result<Option<KubeObject>, String> {
        let found = cluster.api.get(self.collection(), self.name()).await;
        Ok(found.map_err(|error| cluster.failure(&self.action("read"), &error))?.map(KubeObject::new))
    }

    /// Checks that the user may `create` or `delete` the object, so that missing rights show before the first change.
    pub async fn check_permission(&self, verb: &str, cluster: &Cluster) -> Result<(), String> {
        let is_permitted = cluster.api.is_permitted(verb, self.collection()).await;
        if is_permitted.map_err(|error| cluster.failure("check your permissions", &error))? {
            return Ok(());
        }
        Err(cluster
            .error(format_args!("you may not {}: use the context of a cluster administrator", self.action(verb))))
    }

    /// Reports whether this is a binding that gives rights to the account that only reads.
    pub fn binds_reader(&self) -> bool {
        let mut subjects = self.json["subjects"].as_array().into_iter().flatten();
        subjects.any(|subject| subject["namespace"] == NAMESPACE && subject["name"] == "signpost")
    }

    pub async fn create_in(&self, cluster: &Cluster) -> Result<(), String> {
        let created = cluster.api.create(self.collection(), &self.json).await;
        created.map(drop).map_err(|error| cluster.failure(&self.action("create"), &error))
    }

    /// Deletes an object that [`find_in`](Self::find_in) has returned, unless it was replaced since. Waits until it is gone.
    pub async fn delete_in(&self, cluster: &Cluster) -> Result<(), String> {
        if !self.is_being_deleted() {
            let uid = self.json["metadata"]["uid"].as_str().unwrap_or_default();
            let deleted = cluster.api.delete_exactly(self.collection(), self.name(), uid).await;
            deleted.map_err(|error| cluster.failure(&self.action("delete"), &error))?;
        }
        let remains = || cluster.error(format_args!("the {} {} is still being deleted", self.kind(), self.name()));
        repeat(CONTROLLER_TIMEOUT, async || self.find_in(cluster).await?.is_none().then_some(()).ok_or_else(remains))
            .await
    }
}

/// Returns an object in Signpost's namespace that does not belong to the setup with the Secret `token`, such as the token of
/// another setup or the Service of an instance. The namespace and its accounts must then stay.
pub(super) async fn find_foreign_object(cluster: &Cluster, token: &str) -> Result<Option<String>, String> {
    let own = KubeObject::of_setup(Account::Signpost, token);
    // Kubernetes and OpenShift create these accounts and Secrets in every namespace.
    let is_generated = |kind, name: &str| match kind {
        "ServiceAccount" => ["default", "builder", "deployer"].contains(&name),
        _ => kind == "Secret" && name.contains("-dockercfg-"),
    };
    let core = ["Secret", "ServiceAccount", "Service", "Pod", "PersistentVolumeClaim"].map(|kind| ("v1", kind));
    let mut found = None;
    for (api_version, kind) in core.into_iter().chain([("apps/v1", "Deployment"), ("apps/v1", "StatefulSet")]) {
        let objects =
            KubeObject::new(json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": NAMESPACE}}));
        let is_own =
            |name: &str| is_generated(kind, name) || own.iter().any(|own| (own.kind(), own.name()) == (kind, name));
        let listed = cluster.api.list(objects.collection(), Some(100), |object| {
            let name = object.name().map(|metadata| metadata.name).filter(|name| !is_own(name));
            found = found.take().or(name.map(|name| format!("the {kind} {NAMESPACE}/{name}")));
            Ok(())
        });
        listed.await.map_err(|error| cluster.failure(&format!("list the {kind}s in {NAMESPACE}"), &error))?;
    }
    Ok(found)
}

/// Returns the name of a release of the chart in a cluster.
pub(super) async fn find_release(cluster: &Cluster) -> Result<Option<String>, String> {
    let deployments = ["signpost", "signpost-publish"].map(|name| ("apps/v1", "Deployment", name));
    for (version, kind, name) in deployments.into_iter().chain([("v1", "Service", "signpost")]) {
        if let Some(found) = cluster.get(version, kind, NAMESPACE, name).await? {
            return Ok(Some(found["metadata"]["labels"]["app.kubernetes.io/instance"].as_str().unwrap_or(name).into()));
        }
    }
    Ok(None)
}

/// Returns the texts in a Secret by their keys.
pub(super) fn secret_files(secret: &Value) -> BTreeMap<String, String> {
    let decode = |value: &Value| String::from_utf8(BASE64_STANDARD.decode(value.as_str()?).ok()?).ok();
    let files = secret["data"].as_object().into_iter().flatten();
    files.filter_map(|(name, value)| Some((name.clone(), decode(value)?))).collect()
}

/// Returns a new name for a Secret with a token of `account`. A name is never used again, because Kubernetes identifies a
/// permanent token by the name of its Secret, and a revoked token must stay revoked.
pub(super) fn new_secret_name(account: &str) -> Result<String, String> {
    let random = getrandom::u32().map_err(|error| format!("cannot get random numbers: {error}"))?;
    Ok(format!("{account}-token-{random:08x}"))
}

/// Returns the manifest of a Secret into which Kubernetes writes a token that does not expire.
fn token_secret(account: &str, name: &str) -> Value {
    let annotations = json!({"kubernetes.io/service-account.name": account});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "annotations": annotations});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": "kubernetes.io/service-account-token"})
}

/// Waits until the Secret `name` has a token, and returns the token.
pub(super) async fn read_token(cluster: &Cluster, name: &str) -> Result<String, String> {
    let secret = KubeObject::new(token_secret("", name));
    let read = async || {
        let found = secret.find_in(cluster).await?.map(|found| found.json).unwrap_or_default();
        secret_files(&found).remove("token").ok_or_else(|| {
            cluster.error(format_args!(
                "the Secret {NAMESPACE}/{name} gets no token: check that kube-controller-manager runs"
            ))
        })
    };
    repeat(CONTROLLER_TIMEOUT, read).await
}

/// Writes a kubeconfig for an existing account, with a token that expires after `duration` or never. Returns a sentence
/// that says how long it is valid.
pub async fn write_kubeconfig(
    cluster: &Cluster,
    account: Account,
    duration: Option<Duration>,
    file: &Path,
) -> Result<String, String> {
    let is_ours = |text: String| serde_json::from_str(&text).is_ok_and(|json: Value| json["users"][0]["name"] == USER);
    if file.exists() && !fs::read_to_string(file).is_ok_and(is_ours) {
        return Err(format!("{} exists, and Signpost has not written it: choose another file", file.display()));
    }
    let name = account.name();
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    let service_account = KubeObject::new(json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}));
    if service_account.find_in(cluster).await?.is_none() {
        let manifests = match account {
            Account::Signpost | Account::SignpostVoter => "config/rbac",
            Account::SignpostRegistration => "config/rbac/registration",
            Account::SignpostFederate => "config/rbac/federation",
            Account::SignpostPublish => "config/rbac/publish",
        };
        let command = format!("kubectl {} apply -k {manifests}", cluster.choice.options("--context"));
        return Err(format!("the account {NAMESPACE}/{name} does not exist: run `{command}`"));
    }
    let (token, validity) = match duration {
        Some(duration) => request_token(cluster, &name, duration).await?,
        None => {
            let secret = KubeObject::new(token_secret(&name, &new_secret_name(&name)?));
            secret.create_in(cluster).await?;
            (read_token(cluster, secret.name()).await?, format!("you delete the Secret {NAMESPACE}/{}", secret.name()))
        }
    };
    store_token(cluster, account, &token, file).await?;
    Ok(format!("{} is valid until {validity}\n", file.display()))
}

/// Returns a token from the TokenRequest API, and the time at which it expires.
async fn request_token(cluster: &Cluster, account: &str, duration: Duration) -> Result<(String, String), String> {
    if duration < Duration::from_secs(600) {
        return Err("--duration: Kubernetes issues no token for less than 10m".to_owned());
    }
    let spec = json!({"expirationSeconds": duration.as_secs()});
    let path = format!("serviceaccounts/{account}/token");
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
    let created =
        cluster.api.create(Collection::new("v1", "TokenRequest", &path).in_namespace(NAMESPACE), &request).await;
    let created = created.map_err(|error| cluster.failure("create a token", &error))?;
    let field = |name| created["status"][name].as_str().unwrap_or_default().to_owned();
    Ok((field("token"), field("expirationTimestamp")))
}

/// Name of the user in the kubeconfigs that this module writes.
const USER: &str = "signpost-service-account";

/// Writes a kubeconfig that only its owner can read. `file` only changes if the token works.
pub(super) async fn store_token(cluster: &Cluster, account: Account, token: &str, file: &Path) -> Result<(), String> {
    // With the same name of the context, `signpost drain` finds the user's own credentials for the cluster.
    let context = &cluster.choice.context;
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": context, "cluster": verified_server(cluster).await?}],
        "users": [{"name": USER, "user": {"token": token}}],
        "contexts": [{"name": context, "context": {"cluster": context, "user": USER}}],
        "current-context": context,
    });
    let failed = |error| format!("{}: cannot be written: {error}", file.display());
    ignore_in_git(file).map_err(failed)?;
    let mut replacement = FileReplacement::begin(file, PRIVATE).map_err(failed)?;
    writeln!(replacement, "{kubeconfig:#}").map_err(failed)?;
    let source = ClusterSource::Kubeconfig { file: Some(replacement.draft().to_owned()), context: None };
    let api = access::open(cluster.choice.name.as_str(), &source, Timing::default())
        .await
        .map_err(|error| error.to_string())?;
    let refused = |error| {
        format!(
            "context {context}: the new token does not work ({error}): if a proxy such as Rancher or Teleport is in front of \
             the API server, use a context that reaches the API server directly"
        )
    };
    let check = async || match api.is_permitted("list", collection(ObjectKind::Service)).await.map_err(refused)? {
        false if account == Account::Signpost => Err(format!(
            "context {context}: the account {NAMESPACE}/signpost may not list Services: compare its roles with \
             config/rbac/rbac.yaml"
        )),
        _ => Ok(()),
    };
    repeat(ACCEPTANCE_TIMEOUT, check).await?;
    replacement.finish().map_err(failed)
}

/// Reports whether the kubeconfig `file`, which [`store_token`] has written, still has the entry `server` for its API server.
pub(super) fn has_server(file: &Path, server: &Value) -> bool {
    let kubeconfig = fs::read(file).ok().and_then(|text| serde_json::from_slice::<Value>(&text).ok());
    kubeconfig.is_some_and(|kubeconfig| kubeconfig["clusters"][0]["cluster"] == *server)
}

/// Returns the address and certificate authority of the API server for a kubeconfig. If the user's own context does not
/// verify the server, the result uses the cluster's authority, and a name that every API server has in its certificate.
pub(super) async fn verified_server(cluster: &Cluster) -> Result<Value, String> {
    let context = &cluster.choice.context;
    let server = access::server_entry(&cluster.choice.source());
    let mut server = server.ok_or_else(|| format!("context {context}: its certificate authority cannot be read"))?;
    if server["insecure-skip-tls-verify"] == true {
        let config_maps = Collection::new("v1", "ConfigMap", "configmaps").in_namespace("kube-system");
        let found = cluster.api.get(config_maps, "kube-root-ca.crt").await;
        let found =
            found.map_err(|error| cluster.failure("read the certificate authority", &error))?.unwrap_or_default();
        let missing = || format!("context {context}: the certificate authority is unknown: add it to your kubeconfig");
        server["certificate-authority-data"] =
            BASE64_STANDARD.encode(found["data"]["ca.crt"].as_str().ok_or_else(missing)?).into();
        server["tls-server-name"] = "kubernetes.default.svc".into();
        server["insecure-skip-tls-verify"] = false.into();
    }
    Ok(server)
}

/// Repeats `attempt` until it succeeds. Returns its last error after `timeout`.
pub(super) async fn repeat<T>(timeout: Duration, attempt: impl AsyncFn() -> Result<T, String>) -> Result<T, String> {
    let start = Instant::now();
    loop {
        match attempt().await {
            Err(_) if start.elapsed() < timeout => tokio::time::sleep(Duration::from_millis(200)).await,
            result => return result,
        }
    }
}
