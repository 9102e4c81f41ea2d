//! Place in which the directives of a cluster are stored: a directory of manifests, or an API server whose identity
//! is verified.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use signpost_core::index::{DIRECTIVE_LABEL, ObjectKind};
use signpost_core::model::{Label, ServiceKey};
use signpost_core::settings::ClusterConfig;
use signpost_kube::{ApiClient, ApiError, Collection};
use tokio::runtime::Runtime;

use super::confirmation::Confirmation;
use super::failure::DirectiveFailure;
use super::identity::{ClusterAccess, verify};
use crate::diagnose::known_uids::KnownUids;
use crate::files::atomic;
use crate::source::directive::{self, DirectiveData};
use crate::source::kube::collection;

/// Place where the directives (overrides such as drains) of one cluster are written: API server or manifest directory.
pub enum DirectiveStore {
    Manifests(PathBuf),
    ApiServer { runtime: Runtime, api: Box<ApiClient>, namespace: Label },
}

impl DirectiveStore {
    /// Opens the place where the cluster keeps directives (overrides such as drains): a directory or an API server. Fails if
    /// the API server that `access` selects belongs to another cluster.
    pub fn open(
        target: &Confirmation<'_>,
        access: &ClusterAccess,
        known: &KnownUids,
    ) -> Result<DirectiveStore, DirectiveFailure> {
        let cluster = target.cluster;
        if let Some(directory) = cluster.source.manifest_directory() {
            if access.is_given() {
                let directory = directory.display();
                let message =
                    format!("the cluster is read from manifests in {directory}: omit --kubeconfig and --context");
                return Err(message.into());
            }
            return Ok(DirectiveStore::Manifests(directory.to_owned()));
        }
        let namespace = namespace(cluster)?.clone();
        let runtime = crate::source::access::runtime()?;
        let api = Box::new(runtime.block_on(verify(target, access, known))?);
        Ok(DirectiveStore::ApiServer { runtime, api, namespace })
    }

    /// Returns the name of the user who writes. An unknown name is no error, because it must not prevent a drain.
    pub fn author(&self) -> Option<String> {
        match self {
            DirectiveStore::Manifests(_) => ["SUDO_USER", "USER"].into_iter().find_map(|name| std::env::var(name).ok()),
            DirectiveStore::ApiServer { runtime, api, .. } => runtime.block_on(api.user_name()).ok().flatten(),
        }
    }

    /// Creates or replaces a directive.
    pub fn write(&self, name: &str, data: &DirectiveData) -> Result<(), DirectiveFailure> {
        match self {
            DirectiveStore::Manifests(directory) => {
                let file = file(directory, name);
                let text = directive::config_map(None, name, data).to_string() + "\n";
                // Instances can run as another user, who must be able to read the file.
                atomic::replace(&file, 0o666, text.as_bytes())
                    .map_err(|error| format!("{}: cannot be written: {error}", file.display()).into())
            }
            DirectiveStore::ApiServer { runtime, api, namespace } => {
                runtime.block_on(write_directive(api, namespace, name, data)).map_err(describe_failure)
            }
        }
    }

    /// Returns the action of a directive, such as `drain`. Returns `None` if there is no directive, or if it cannot be read.
    pub fn read_action(&self, name: &str) -> Option<String> {
        let config_map: Value = match self {
            DirectiveStore::Manifests(directory) => {
                serde_json::from_slice(&fs::read(file(directory, name)).ok()?).ok()?
            }
            DirectiveStore::ApiServer { runtime, api, namespace } => {
                let found = runtime.block_on(api.find(config_maps(namespace), name)).ok()??;
                serde_json::from_slice(found.bytes()).ok()?
            }
        };
        config_map["data"]["action"].as_str().map(str::to_owned)
    }

    /// Deletes a directive. Returns whether there was one.
    pub fn remove(&self, name: &str) -> Result<bool, DirectiveFailure> {
        match self {
            DirectiveStore::Manifests(directory) => {
                let file = file(directory, name);
                match fs::remove_file(&file) {
                    Ok(()) => Ok(true),
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
                    Err(error) => Err(format!("{}: cannot be deleted: {error}", file.display()).into()),
                }
            }
            DirectiveStore::ApiServer { runtime, api, namespace } => {
                match runtime.block_on(api.delete(config_maps(namespace), name)) {
                    Ok(()) => Ok(true),
                    Err(error) if error.code() == Some(404) => Ok(false),
                    Err(error) if error.code() == Some(403) => {
                        runtime.block_on(clear_directive(api, namespace, name)).map_err(describe_failure)
                    }
                    Err(error) => Err(describe_failure(error)),
                }
            }
        }
    }

    /// Reports whether this Service can be read from the API server. False may also mean a missing permission.
    pub fn shows_service(&self, service: &ServiceKey) -> bool {
        match self {
            DirectiveStore::Manifests(_) => false,
            DirectiveStore::ApiServer { runtime, api, .. } => {
                let services = collection(ObjectKind::Service).in_namespace(service.namespace.as_str());
                matches!(runtime.block_on(api.find(services, service.name.as_str())), Ok(Some(_)))
            }
        }
    }
}

/// Returns the namespace of the directives in the cluster's API server.
pub fn namespace(cluster: &ClusterConfig) -> Result<&Label, String> {
    let missing = "directives are off: set `directives: true` in the configuration";
    cluster.directive_namespace.as_ref().ok_or_else(|| missing.to_owned())
}

fn file(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("signpost.{name}.json"))
}

/// Creates or replaces a directive in an API server.
async fn write_directive(api: &ApiClient, namespace: &Label, name: &str, data: &DirectiveData) -> Result<(), ApiError> {
    let new = directive::config_map(Some(namespace), name, data);
    // A merge patch does not remove missing fields, so the fields of an earlier directive are removed
    // explicitly.
    let mut merge = new.clone();
    for key in directive::KEYS.iter().filter(|key| !data.contains_key(**key)) {
        merge["data"][*key] = Value::Null;
    }
    api.create_or_patch(config_maps(namespace), name, &merge, &new).await
}

/// Ends a directive without the right to delete, which the pods lack. Returns whether there was one.
///
/// Instances watch only ConfigMaps with the label, so they see its removal as a deletion.
async fn clear_directive(api: &ApiClient, namespace: &Label, name: &str) -> Result<bool, ApiError> {
    let stored = api.find(config_maps(namespace), name).await?;
    let stored: Value = stored.and_then(|stored| serde_json::from_slice(stored.bytes()).ok()).unwrap_or_default();
    if stored["metadata"]["labels"][DIRECTIVE_LABEL].is_null() {
        return Ok(false);
    }
    let empty = json!({"metadata": {"labels": {DIRECTIVE_LABEL: null}}, "data": null});
    api.patch(config_maps(namespace), name, &empty).await.map(|()| true)
}

pub(super) fn config_maps(namespace: &Label) -> Collection<'_> {
    collection(ObjectKind::Directive).in_namespace(namespace.as_str())
}

/// Describes a failed write, with the remedy.
fn describe_failure(failure: ApiError) -> DirectiveFailure {
    let hint = match failure.code() {
        Some(403) => {
            "; use --context or --kubeconfig with an account that has the role signpost-operator of config/rbac/rbac.yaml"
        }
        Some(404) => "; create the namespace first, for example with config/rbac/rbac.yaml",
        _ => "",
    };
    DirectiveFailure::of_request(&failure, format!("{failure}{hint}"))
}
