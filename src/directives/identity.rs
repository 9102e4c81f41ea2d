//! Choice of the API server that receives a directive, and the check that it belongs to the directive's cluster.
//!
//! A directive does not name its cluster. A drain that reaches another API server would drain that cluster.

use std::path::PathBuf;

use clap::Args;
use signpost_core::settings::{ClusterConfig, ClusterSource, Config};
use signpost_kube::{ApiClient, ApiError, ErrorReason, Timing};

use super::confirmation::Confirmation;
use super::failure::DirectiveFailure;
use super::store;
use crate::config::{config_option, parse_path, shell_word};
use crate::diagnose::known_uids::{KnownUid, KnownUids};
use crate::setup::own_credentials;
use crate::source::access::{KubeContext, open};

// Options that select the API server of the cluster. clap would show a documentation comment in the help.
#[derive(Debug, Args)]
pub struct ClusterAccess {
    /// Kubeconfig with the right to write directives. Default: the cluster's credentials in the configuration. If those may
    /// only read, or with --context: your own kubeconfig, as for kubectl.
    #[arg(long, value_name = "FILE", value_parser = parse_path)]
    pub kubeconfig: Option<PathBuf>,
    /// Context in the kubeconfig. Default: the context with the cluster's name, else the one that the configuration
    /// names, else the current one of --kubeconfig. Nothing is written unless the context leads to the cluster. If
    /// Signpost runs in pods, this option replaces the configuration file.
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// UID of the cluster's namespace kube-system. Needed only if neither the running server, a snapshot, nor the
    /// credentials in the configuration can provide it.
    #[arg(long, value_name = "UID")]
    cluster_uid: Option<String>,
}

impl ClusterAccess {
    /// Reports whether the options select other credentials than those in the configuration.
    pub fn is_given(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some()
    }

    /// Returns the options as they are written in a command, each after a space.
    pub fn options(&self) -> String {
        let kubeconfig = self.kubeconfig.as_ref().map(|file| file.display().to_string());
        let options = [("kubeconfig", &kubeconfig), ("context", &self.context), ("cluster-uid", &self.cluster_uid)];
        options.iter().filter_map(|(name, value)| Some(format!(" --{name} {}", shell_word(value.as_ref()?)))).collect()
    }

    /// Returns the kubeconfig and context with which the command writes to the API server of the target's cluster.
    async fn source(&self, target: &Confirmation<'_>) -> Result<ClusterSource, String> {
        let Confirmation { config, server, cluster, .. } = *target;
        let name = &cluster.name;
        if self.context.is_some() {
            return Ok(self.kubeconfig_source(self.context.clone()));
        }
        let named = self.find_named_context(config, cluster);
        let current = self.kubeconfig_source(None);

        if let Some(file) = &self.kubeconfig {
            return match named {
                Some(source) => Ok(source),
                None if has_context(&current) => Ok(current),
                None => Err(format!(
                    "{} cannot be read, or has neither a context \"{name}\" nor a current context: check the path, or use \
                     --context",
                    file.display()
                )),
            };
        }
        // The configuration of a pod comes without credentials.
        if server.pod().is_some() {
            return Ok(named.unwrap_or(current));
        }
        if cluster.source.peer().is_some() {
            let remedy = "select the cluster with --context";
            return named
                .ok_or_else(|| format!("peers cannot write, and your kubeconfig has no context \"{name}\": {remedy}"));
        }
        match named {
            Some(source) if is_read_only(cluster).await => Ok(source),
            Some(_) | None => Ok(cluster.source.clone()),
        }
    }

    /// Returns the first of the user's contexts that exists: the one that installed the cluster (unless `--kubeconfig` is
    /// given), the one with the cluster's name, or the one that the configuration names.
    fn find_named_context(&self, config: &Config, cluster: &ClusterConfig) -> Option<ClusterSource> {
        let mut candidates = Vec::new();
        if self.kubeconfig.is_none()
            && let Some(source) = own_credentials(&config.path, &cluster.name)
        {
            candidates.push(source);
        }
        candidates.push(self.kubeconfig_source(Some(cluster.name.to_string())));
        if let Some(configured) = KubeContext::read(&cluster.source) {
            candidates.push(self.kubeconfig_source(Some(configured.name)));
        }
        candidates.into_iter().find(has_context)
    }

    /// Returns a context in the file of `--kubeconfig`, or in the user's kubeconfig. `None` selects the current context.
    fn kubeconfig_source(&self, context: Option<String>) -> ClusterSource {
        ClusterSource::Kubeconfig { file: self.kubeconfig.clone(), context }
    }
}

/// Reports whether the kubeconfig of `source` can be read and has the context that `source` selects.
fn has_context(source: &ClusterSource) -> bool {
    KubeContext::read(source).is_some()
}

/// Reports whether the API server denies directives to the credentials in the configuration, as after `signpost init --local`.
async fn is_read_only(cluster: &ClusterConfig) -> bool {
    let Ok(namespace) = store::namespace(cluster) else { return false };
    let Ok(api) = open(cluster.name.as_str(), &cluster.source, Timing::default()).await else { return false };
    api.is_permitted("patch", store::config_maps(namespace)).await == Ok(false)
}

/// Connects to the API server that the options in `access` select, and checks that it is the one of `target`. The check
/// compares the UID of its `kube-system` namespace with the expected one, for example from `known`.
pub async fn verify(
    target: &Confirmation<'_>,
    access: &ClusterAccess,
    known: &KnownUids,
) -> Result<ApiClient, DirectiveFailure> {
    let Confirmation { config, server, cluster, .. } = *target;
    let name = &cluster.name;
    let source = access.source(target).await?;
    let api = open(name.as_str(), &source, Timing::default()).await.map_err(|error| error.to_string())?;
    let context = KubeContext::read(&source);
    let subject = match &context {
        Some(context) => format!("the context {:?}", context.name),
        None => "the configured API server".to_owned(),
    };

    let given = access.cluster_uid.clone().map(|uid| KnownUid { uid, origin: "--cluster-uid".to_owned() });
    let mut expected: Vec<KnownUid> = known.get(name).cloned().into_iter().chain(given).collect();
    if expected.is_empty() && server.pod().is_some() {
        return Err(describe_unknown_uid(cluster, "the name of a context is no proof").into());
    }
    if expected.is_empty() && source == cluster.source {
        // Only the configuration defines the cluster, so there is no other UID to compare with.
        return match context.and_then(|context| context.other_namesake(name, &config.clusters)) {
            None => Ok(api),
            Some(other) => {
                let reason = format!("{subject} has the name of another cluster, {other}, and may lead there");
                Err(describe_unknown_uid(cluster, &reason).into())
            }
        };
    }

    // The address of a server proves nothing: behind an access proxy, the credentials select the cluster.
    let found = api.cluster_uid().await.map_err(|error| describe_unreadable_uid(&subject, &error))?;
    if expected.is_empty() {
        let uid = configured_uid(cluster)
            .await
            .map_err(|error| describe_unknown_uid(cluster, &format!("its configured credentials fail ({error})")))?;
        expected.push(KnownUid { uid, origin: "its configured credentials".to_owned() });
    }
    let Some(expected) = expected.iter().find(|expected| expected.uid != found) else { return Ok(api) };
    let message = format!(
        "nothing was written: {subject} leads to {}; select {name} with --kubeconfig and --context, or run `signpost \
         diagnose{}` if the context is right",
        known.describe_mismatch(name, &found, expected),
        config_option(&config.path)
    );
    Err(message.into())
}

/// Reads the cluster's UID with the credentials in the configuration.
async fn configured_uid(cluster: &ClusterConfig) -> Result<String, ApiError> {
    open(cluster.name.as_str(), &cluster.source, Timing::default()).await?.cluster_uid().await
}

/// Returns the error message for a cluster whose expected UID is unknown, so that its identity cannot be verified. `reason`
/// says why the configured credentials cannot supply the UID.
fn describe_unknown_uid(cluster: &ClusterConfig, reason: &str) -> String {
    let name = &cluster.name;
    format!(
        "nothing was written, because the identity of {name} cannot be verified: no running server and no snapshot has \
         its UID, and {reason}; add --cluster-uid with the UID that `kubectl get namespace kube-system -o yaml` shows in \
         {name}"
    )
}

/// Returns the failure, with a remedy, for a cluster whose UID cannot be read. `subject` names the connection.
fn describe_unreadable_uid(subject: &str, error: &ApiError) -> DirectiveFailure {
    let remedy = if error.reason() == ErrorReason::Forbidden {
        "use an account that may read the namespace kube-system, for example with the ClusterRole signpost-operator of \
         config/rbac/rbac.yaml"
    } else {
        "check the credentials and the network"
    };
    let message =
        format!("nothing was written, because the cluster behind {subject} cannot be identified ({error}): {remedy}");
    DirectiveFailure::of_request(error, message)
}
