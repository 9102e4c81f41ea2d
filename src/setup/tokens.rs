//! Tokens of service accounts, and the kubeconfigs that hold them.
//!
//! By default, the tokens do not expire. A token that may renew itself would be no safer if it were stolen, and would lock
//! out an instance that was stopped for longer than its lifetime.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use signpost_core::index::ObjectKind;
use signpost_core::settings::ClusterSource;
use signpost_kube::{ApiClient, Collection, Timing};

use super::accounts::{Account, NAMESPACE};
use super::cluster::{CONTROLLER_TIMEOUT, Cluster, retry};
use super::error::{ClusterProblem, Error, FileError, UsageError};
use super::object::KubeObject;
use crate::files::atomic::{FileReplacement, PRIVATE, ignore_in_git};
use crate::source::access;
use crate::source::kube::collection;

/// Name of the user in the kubeconfigs that this module writes.
const USER: &str = "signpost-service-account";
/// Time limit until all API servers of a cluster accept a new token and its roles.
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_secs(15);
/// Shortest lifetime that the TokenRequest API accepts.
const MIN_LIFETIME: Duration = Duration::from_secs(600);

struct IssuedToken {
    token: String,
    /// End of the sentence "The token is valid until".
    valid_until: String,
}

/// Writes a kubeconfig for an existing account, with a token that expires after `lifetime` or never. Returns a sentence
/// that says how long it is valid.
pub async fn write_kubeconfig(
    cluster: &Cluster,
    account: Account,
    lifetime: Option<Duration>,
    file: &Path,
) -> Result<String, Error> {
    if file.exists() && read_json(file)["users"][0]["name"] != USER {
        return Err(FileError::ForeignKubeconfig { path: file.to_owned() }.into());
    }
    if cluster.get("v1", "ServiceAccount", &account.name()).await?.is_none() {
        return Err(cluster.error(ClusterProblem::NoAccount { account, kubectl: cluster.choice.kubectl() }));
    }
    let issued = match lifetime {
        Some(lifetime) => issue_expiring_token(cluster, account, lifetime).await?,
        None => issue_permanent_token(cluster, account).await?,
    };
    store_token(cluster, account, &issued.token, file).await?;
    Ok(format!("{} is valid until {}\n", file.display(), issued.valid_until))
}

async fn issue_expiring_token(cluster: &Cluster, account: Account, lifetime: Duration) -> Result<IssuedToken, Error> {
    if lifetime < MIN_LIFETIME {
        return Err(UsageError::DurationTooShort.into());
    }
    let path = format!("serviceaccounts/{}/token", account.name());
    let spec = json!({"expirationSeconds": lifetime.as_secs()});
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
    let requests = Collection::new("v1", "TokenRequest", &path).in_namespace(NAMESPACE);
    let response = cluster.api.create(requests, &request).await;
    let response = response.map_err(|error| cluster.request_error("create a token", error))?;
    Ok(IssuedToken {
        token: response["status"]["token"].as_str().unwrap_or_default().to_owned(),
        valid_until: response["status"]["expirationTimestamp"].as_str().unwrap_or_default().to_owned(),
    })
}

async fn issue_permanent_token(cluster: &Cluster, account: Account) -> Result<IssuedToken, Error> {
    let secret = account.token_secret(&account.new_secret_name()?);
    secret.create_in(cluster).await?;
    let token = wait_for_token(cluster, secret.name()).await?;
    Ok(IssuedToken { token, valid_until: format!("you delete {secret}") })
}

/// Waits until Kubernetes has written a token into the Secret `secret`, and returns the token.
pub(super) async fn wait_for_token(cluster: &Cluster, secret: &str) -> Result<String, Error> {
    retry(CONTROLLER_TIMEOUT, async || read_token(cluster, secret).await).await
}

async fn read_token(cluster: &Cluster, secret: &str) -> Result<String, Error> {
    let found = cluster.get("v1", "Secret", secret).await?;
    let token = found.and_then(|found| found.secret_files().remove("token"));
    token.ok_or_else(|| cluster.error(ClusterProblem::NoToken { secret: secret.to_owned() }))
}

/// Writes a kubeconfig that only its owner can read. `file` only changes if the token works.
pub(super) async fn store_token(cluster: &Cluster, account: Account, token: &str, file: &Path) -> Result<(), Error> {
    // With the same name of the context, `signpost drain` finds the user's own credentials for the cluster.
    let context = &cluster.choice.context;
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": context, "cluster": server_entry(cluster).await?}],
        "users": [{"name": USER, "user": {"token": token}}],
        "contexts": [{"name": context, "context": {"cluster": context, "user": USER}}],
        "current-context": context,
    });
    let replacement = write_draft(file, &kubeconfig).map_err(|cause| FileError::Write { path: file.into(), cause })?;

    let draft = ClusterSource::Kubeconfig { file: Some(replacement.draft().to_owned()), context: None };
    let opened = access::open(cluster.name().as_str(), &draft, Timing::default()).await;
    let api = opened.map_err(|cause| cluster.error(ClusterProblem::TokenRefused { cause }))?;
    retry(ACCEPTANCE_TIMEOUT, async || check_token(cluster, account, &api).await).await?;

    replacement.finish().map_err(|cause| FileError::Write { path: file.into(), cause }.into())
}

/// Writes a kubeconfig to a temporary file beside `file`.
fn write_draft(file: &Path, kubeconfig: &Value) -> io::Result<FileReplacement> {
    ignore_in_git(file)?;
    let mut replacement = FileReplacement::begin(file, PRIVATE)?;
    writeln!(replacement, "{kubeconfig:#}")?;
    Ok(replacement)
}

/// Checks that the API server accepts the new token, which `api` uses. The account that reads must also have its rights.
async fn check_token(cluster: &Cluster, account: Account, api: &ApiClient) -> Result<(), Error> {
    match api.is_permitted("list", collection(ObjectKind::Service)).await {
        Err(cause) => Err(cluster.error(ClusterProblem::TokenRefused { cause })),
        Ok(false) if account == Account::Signpost => Err(cluster.error(ClusterProblem::ReaderWithoutRights)),
        Ok(_) => Ok(()),
    }
}

/// Returns the token in a kubeconfig that [`store_token`] has written.
pub(super) fn stored_token(file: &Path) -> Result<Option<String>, FileError> {
    let text = super::files::read(file)?.unwrap_or_default();
    let kubeconfig: Value = serde_json::from_str(&text).unwrap_or_default();
    Ok(kubeconfig["users"][0]["user"]["token"].as_str().map(str::to_owned))
}

/// Reports whether a kubeconfig that [`store_token`] has written has the present address and authority of the API server.
pub(super) async fn has_current_server(file: &Path, cluster: &Cluster) -> Result<bool, Error> {
    let current = server_entry(cluster).await?;
    Ok(read_json(file)["clusters"][0]["cluster"] == current)
}

/// Returns the content of a file, or null if the file is unreadable or is not JSON.
fn read_json(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).unwrap_or_default()).unwrap_or_default()
}

/// Returns the address and certificate authority of the API server, as an entry for a kubeconfig.
async fn server_entry(cluster: &Cluster) -> Result<Value, Error> {
    let Some(mut server) = access::server_entry(&cluster.choice.source()) else {
        return Err(cluster.error(ClusterProblem::UnreadableAuthority));
    };
    // A permanent token must only go to a verified server, even if the user's own context skips the verification.
    if server["insecure-skip-tls-verify"] == true {
        let config_map = KubeObject::named("v1", "ConfigMap", "kube-system", "kube-root-ca.crt");
        let found = config_map.find_in(cluster).await?;
        let Some(authority) = found.as_ref().and_then(|found| found.json["data"]["ca.crt"].as_str()) else {
            return Err(cluster.error(ClusterProblem::UnknownAuthority));
        };
        server["certificate-authority-data"] = BASE64_STANDARD.encode(authority).into();
        // Every API server has this name in its certificate.
        server["tls-server-name"] = "kubernetes.default.svc".into();
        server["insecure-skip-tls-verify"] = false.into();
    }
    Ok(server)
}
