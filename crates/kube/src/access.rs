//! Address and credentials of an API server, from a kubeconfig, a Secret or the service account of the pod.

use std::env;
use std::path::{Path, PathBuf};

use kube::config::{Config, KubeConfigOptions, Kubeconfig, KubeconfigError};

use crate::text::shorten;

/// Source from which an API server's address and credentials are read. It has no `Debug`, because it may contain a token.
pub enum Access {
    /// Kubeconfig file, or without `file` that of the user. Without `context`, the current context is used.
    Kubeconfig { file: Option<PathBuf>, context: Option<String> },
    /// Service account of the pod that this process runs in.
    InCluster,
    /// Text of the kubeconfig in a Secret. The caller must have removed references to files, plugins and proxies.
    Registered(String),
}

/// Error in a cluster's credentials that requires action by the operator. Each message is one sentence that
/// says where to look.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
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
    #[error("cluster {cluster} is read from its peer, so the configuration has no credentials for its API server")]
    BehindPeer { cluster: String },
    #[error("cluster {cluster} is read from its peer, so this instance needs `peering.key`")]
    NoPeerKey { cluster: String },
}

/// Configuration for an HTTP client.
pub(crate) struct LoadedAccess {
    pub config: Config,
    pub origin: Origin,
}

/// Place from which a configuration was read. Errors name it, so that the operator knows where to look.
pub(crate) enum Origin {
    Context { cluster: String, file: PathBuf, context: String },
    InCluster { cluster: String },
    Secret { cluster: String },
}

impl Origin {
    /// Returns the error for a `problem` with the configuration from this place.
    pub fn error(&self, problem: String) -> AccessError {
        match self {
            Origin::Context { cluster, file, context } => {
                AccessError::Context { cluster: cluster.clone(), file: file.clone(), context: context.clone(), problem }
            }
            Origin::InCluster { cluster } => AccessError::InCluster { cluster: cluster.clone(), problem },
            // The problem could reveal the content of the Secret.
            Origin::Secret { cluster } => AccessError::RegisteredKubeconfig { cluster: cluster.clone() },
        }
    }
}

impl Access {
    /// Reads the address and the credentials. `cluster` names the API server in errors.
    pub(crate) async fn load(&self, cluster: &str) -> Result<LoadedAccess, AccessError> {
        match self {
            Access::Kubeconfig { file, context } => load_kubeconfig(cluster, file.as_deref(), context.as_deref()).await,
            Access::InCluster => load_in_cluster(cluster),
            Access::Registered(kubeconfig) => load_registered(cluster, kubeconfig).await,
        }
    }
}

impl LoadedAccess {
    /// Reports whether a program must run to obtain the credential.
    pub fn has_plugin(&self) -> bool {
        self.config.auth_info.exec.is_some() || self.config.auth_info.auth_provider.is_some()
    }
}

/// Reads the kubeconfig `file`. Without one, it reads the same files as kubectl.
pub fn read_kubeconfig(file: Option<&Path>) -> Result<Kubeconfig, KubeconfigError> {
    if let Some(file) = file {
        return Kubeconfig::read_from(file);
    }
    // Unlike the kube crate, kubectl ignores missing files in the list.
    let list = user_kubeconfigs();
    let mut files = env::split_paths(&list).filter(|file| file.exists());
    let mut merged = Kubeconfig::read_from(files.next().unwrap_or_else(|| list.clone()))?;
    for file in files {
        merged = merged.merge(Kubeconfig::read_from(file)?)?;
    }
    Ok(merged)
}

/// Returns the list of files in the variable `KUBECONFIG`, or else `~/.kube/config`.
fn user_kubeconfigs() -> PathBuf {
    let list = env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
    list.map_or_else(|| env::home_dir().unwrap_or_default().join(".kube/config"), PathBuf::from)
}

async fn load_kubeconfig(
    cluster: &str,
    file: Option<&Path>,
    context: Option<&str>,
) -> Result<LoadedAccess, AccessError> {
    let kubeconfig = read_kubeconfig(file);
    let cluster = cluster.to_owned();
    let file = file.map_or_else(user_kubeconfigs, Path::to_owned);
    let kubeconfig = match kubeconfig {
        Ok(kubeconfig) => kubeconfig,
        Err(error) => return Err(AccessError::Kubeconfig { cluster, file, problem: describe_read_error(&error) }),
    };

    let Some(context) = context.map(str::to_owned).or_else(|| kubeconfig.current_context.clone()) else {
        return Err(AccessError::NoCurrentContext { cluster, file });
    };
    let Some(selected) = kubeconfig.contexts.iter().find(|named| named.name == context) else {
        let contexts: Vec<&str> = kubeconfig.contexts.iter().map(|named| named.name.as_str()).collect();
        let available = if contexts.is_empty() { "none".to_owned() } else { shorten(&contexts.join(", ")) };
        return Err(AccessError::NoContext { cluster, file, context, available });
    };
    let selected = selected.context.clone().unwrap_or_default();
    let origin = Origin::Context { cluster, file, context: context.clone() };

    // The kube crate would continue without credentials, and the server's 401 would not name the cause.
    if let Some(user) = selected.user.filter(|user| !user.is_empty())
        && !kubeconfig.auth_infos.iter().any(|named| named.name == user)
    {
        return Err(origin.error(format!("its user {user:?} does not exist")));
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
        .map_err(|error| origin.error(shorten(&error.to_string())))?;
    // Only the proxy in the kubeconfig is used. The kube crate compares NO_PROXY with the proxy's name
    // instead of the server's, so HTTPS_PROXY from the environment would also apply to excluded clusters.
    config.proxy_url = match proxy {
        None => None,
        // The message omits the URL, because it may contain a password.
        Some(url) => Some(url.parse().map_err(|_| origin.error("proxy-url is not a URL".to_owned()))?),
    };
    Ok(LoadedAccess { config, origin })
}

/// Describes why a kubeconfig cannot be read, without quoting its content.
fn describe_read_error(error: &KubeconfigError) -> String {
    match error {
        KubeconfigError::ReadConfig(io, _) => format!("cannot be read ({io}): check the path"),
        // The parser's message quotes the surrounding lines, which may contain tokens.
        KubeconfigError::Parse(yaml) => match yaml.location() {
            Some(at) => format!("not a valid kubeconfig: error at line {}, column {}", at.line(), at.column()),
            None => "not a valid kubeconfig".to_owned(),
        },
        _ => shorten(&error.to_string()),
    }
}

async fn load_registered(cluster: &str, kubeconfig: &str) -> Result<LoadedAccess, AccessError> {
    let error = AccessError::RegisteredKubeconfig { cluster: cluster.to_owned() };
    let kubeconfig = Kubeconfig::from_yaml(kubeconfig).map_err(|_| error.clone())?;
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    let mut config = config.map_err(|_| error.clone())?;
    // The environment's proxy is not used, as in `load_kubeconfig`.
    config.proxy_url = None;
    Ok(LoadedAccess { config, origin: Origin::Secret { cluster: cluster.to_owned() } })
}

fn load_in_cluster(cluster: &str) -> Result<LoadedAccess, AccessError> {
    let origin = Origin::InCluster { cluster: cluster.to_owned() };
    let config = Config::incluster().map_err(|error| origin.error(shorten(&error.to_string())))?;
    Ok(LoadedAccess { config, origin })
}
