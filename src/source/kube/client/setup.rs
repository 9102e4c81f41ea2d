//! Construction of an HTTP client from a kubeconfig, a Secret or the service account of the pod.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ::kube::client::{AuthError, ClientBuilder};
use ::kube::config::{Config, InClusterError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use signpost_core::settings::{self, ApiAccess};
use tokio::time::timeout;

use super::ClientState;
use super::error::{ApiError, plugin_error_text, shorten};
use crate::source::kube::{Timing, plugin};

/// Error in a cluster's credentials that requires action by the operator. Each message is one sentence that
/// says where to look.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    #[error("cluster {cluster}: kubeconfig {}: {problem}", file.display())]
    Kubeconfig { cluster: String, file: PathBuf, problem: String },
    #[error("cluster {cluster}: kubeconfig {} has no context {context:?} (available: {available})", file.display())]
    NoContext { cluster: String, file: PathBuf, context: String, available: String },
    #[error(
        "cluster {cluster}: kubeconfig {} has no current-context: set `context` in the cluster's entry",
        file.display()
    )]
    NoCurrentContext { cluster: String, file: PathBuf },
    #[error("cluster {cluster}: kubeconfig {}, context {context:?}: {problem}", file.display())]
    Context { cluster: String, file: PathBuf, context: String, problem: String },
    #[error("cluster {cluster}: not in a pod with a service account: {problem}")]
    InCluster { cluster: String, problem: String },
    /// Invalid kubeconfig in a Secret. The message contains no details, because they could reveal the
    /// Secret's content.
    #[error("cluster {cluster}: the kubeconfig in its Secret is invalid")]
    RegisteredKubeconfig { cluster: String },
    #[error("cluster {cluster}: its Secret has not been read yet")]
    SecretNotRead { cluster: String },
    #[error("cluster {cluster} has no API server")]
    NoApi { cluster: String },
}

/// Loads the credentials and builds a client. An `Err` requires action by the operator. A failed plugin is
/// stored in the result instead, because it may succeed later.
pub(super) async fn build_client(
    cluster: &str,
    source: &settings::ClusterSource,
    timing: Timing,
    is_building: &Arc<AtomicBool>,
) -> Result<ClientState, SourceError> {
    let (mut config, to_error) = load_config(cluster, source).await?;
    let has_plugin = has_plugin(&config);
    let state = |client, renew_at| Ok(ClientState { generation: 0, client, has_plugin, renew_at });
    let unavailable = |text: String| state(Err(ApiError::Credentials(text)), None);
    let mut renew_at = None;
    if plugin::uses_plugin(&config.auth_info) {
        match plugin::fetch_credential(&mut config.auth_info, timing.plugin_timeout).await {
            Ok(at) => renew_at = at,
            Err(problem) => return unavailable(problem),
        }
    }
    config.connect_timeout = Some(timing.request_timeout);
    config.write_timeout = Some(timing.request_timeout);
    config.read_timeout = Some(timing.read_timeout);
    // Otherwise, the idle time of a pooled connection counts towards the read timeout.
    config.reset_reader_on_write = true;
    // Retries are controlled by the cluster's own backoff.
    config.default_retry = false;
    if is_building.swap(true, Ordering::AcqRel) {
        return unavailable("the credential plugin of an earlier attempt is still running".to_owned());
    }
    // The command of an auth-provider blocks its thread, so it runs on a separate one and with a timeout.
    let build_flag = Arc::clone(is_building);
    let built = tokio::task::spawn_blocking(move || {
        let built = ClientBuilder::try_from(config).map(ClientBuilder::build);
        build_flag.store(false, Ordering::Release);
        built
    });
    match timeout(timing.plugin_timeout, built).await {
        Err(_) => unavailable(format!("the credential plugin did not end within {:?}", timing.plugin_timeout)),
        Ok(Err(panic)) => {
            is_building.store(false, Ordering::Release);
            unavailable(shorten(&panic.to_string()))
        }
        Ok(Ok(Ok(client))) => state(Ok(client), renew_at),
        Ok(Ok(Err(::kube::Error::Auth(error)))) if is_plugin_error(&error) => unavailable(plugin_error_text(&error)),
        Ok(Ok(Err(error))) => Err(to_error(shorten(&error.to_string()))),
    }
}

/// Reports whether a plugin failed while it ran, in contrast to an invalid file.
fn is_plugin_error(error: &AuthError) -> bool {
    matches!(
        error,
        AuthError::AuthExecStart(_)
            | AuthError::AuthExecRun { .. }
            | AuthError::AuthExecParse(_)
            | AuthError::AuthExec(_)
            | AuthError::ExecPluginFailed
    )
}

/// Client configuration, and a function that adds the context to errors that are found later.
type ClientConfig = (Config, Box<dyn Fn(String) -> SourceError + Send>);

pub(super) async fn load_config(cluster: &str, source: &settings::ClusterSource) -> Result<ClientConfig, SourceError> {
    match source.api_access() {
        Some(ApiAccess::Kubeconfig { file, context }) => load_kubeconfig(cluster, file, context).await,
        Some(ApiAccess::InCluster) => load_in_cluster(cluster),
        Some(ApiAccess::Registered(Some(credentials))) => load_registered(cluster, credentials).await,
        Some(ApiAccess::Registered(None)) => Err(SourceError::SecretNotRead { cluster: cluster.to_owned() }),
        None => Err(SourceError::NoApi { cluster: cluster.to_owned() }),
    }
}

pub(super) fn has_plugin(config: &Config) -> bool {
    config.auth_info.exec.is_some() || config.auth_info.auth_provider.is_some()
}

async fn load_kubeconfig(cluster: &str, file: &Path, context: Option<&str>) -> Result<ClientConfig, SourceError> {
    let (cluster, file) = (cluster.to_owned(), file.to_owned());
    let kubeconfig = Kubeconfig::read_from(&file).map_err(|error| {
        let problem = match &error {
            KubeconfigError::ReadConfig(io, _) => format!("cannot be read ({io}): check the path"),
            // The parser's message quotes the surrounding lines, which may contain tokens.
            KubeconfigError::Parse(yaml) => match yaml.location() {
                Some(at) => format!("not a valid kubeconfig: error at line {}, column {}", at.line(), at.column()),
                None => "not a valid kubeconfig".to_owned(),
            },
            other => shorten(&other.to_string()),
        };
        SourceError::Kubeconfig { cluster: cluster.clone(), file: file.clone(), problem }
    })?;
    let Some(context) = context.map(str::to_owned).or_else(|| kubeconfig.current_context.clone()) else {
        return Err(SourceError::NoCurrentContext { cluster, file });
    };
    let Some(selected) = kubeconfig.contexts.iter().find(|named| named.name == context) else {
        let contexts: Vec<&str> = kubeconfig.contexts.iter().map(|named| named.name.as_str()).collect();
        let available = if contexts.is_empty() { "none".to_owned() } else { shorten(&contexts.join(", ")) };
        return Err(SourceError::NoContext { cluster, file, context, available });
    };
    let selected = selected.context.clone().unwrap_or_default();
    let to_error = {
        let context = context.clone();
        move |problem: String| SourceError::Context {
            cluster: cluster.clone(),
            file: file.clone(),
            context: context.clone(),
            problem,
        }
    };
    // The kube crate would continue without credentials, and the server's 401 would not name the cause.
    if let Some(user) = selected.user.filter(|user| !user.is_empty())
        && !kubeconfig.auth_infos.iter().any(|named| named.name == user)
    {
        return Err(to_error(format!("its user {user:?} does not exist")));
    }
    let proxy = kubeconfig
        .clusters
        .iter()
        .find(|named| named.name == selected.cluster)
        .and_then(|named| named.cluster.as_ref()?.proxy_url.clone())
        .filter(|url| !url.is_empty());
    let options = KubeConfigOptions { context: Some(context), ..KubeConfigOptions::default() };
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &options)
        .await
        .map_err(|error| to_error(shorten(&error.to_string())))?;
    // Only the proxy in the kubeconfig is used. The kube crate compares NO_PROXY with the proxy's name
    // instead of the server's, so HTTPS_PROXY from the environment would also apply to excluded clusters.
    config.proxy_url = match proxy {
        None => None,
        // The message omits the URL, because it may contain a password.
        Some(url) => Some(url.parse().map_err(|_| to_error("proxy-url is not a URL".to_owned()))?),
    };
    Ok((config, Box::new(to_error)))
}

/// Loads the kubeconfig from a Secret. `registration` has already removed references to files, plugins and proxies.
async fn load_registered(cluster: &str, credentials: &settings::Credentials) -> Result<ClientConfig, SourceError> {
    let cluster = cluster.to_owned();
    let to_error = move |_: String| SourceError::RegisteredKubeconfig { cluster: cluster.clone() };
    let kubeconfig =
        Kubeconfig::from_yaml(credentials.kubeconfig()).map_err(|error| to_error(shorten(&error.to_string())))?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default())
        .await
        .map_err(|error| to_error(shorten(&error.to_string())))?;
    // The environment's proxy is not used, as in `load_kubeconfig`.
    config.proxy_url = None;
    Ok((config, Box::new(to_error)))
}

fn load_in_cluster(cluster: &str) -> Result<ClientConfig, SourceError> {
    let cluster = cluster.to_owned();
    let to_error = move |problem| SourceError::InCluster { cluster: cluster.clone(), problem };
    let config = Config::incluster().map_err(|error: InClusterError| to_error(shorten(&error.to_string())))?;
    Ok((config, Box::new(to_error)))
}
