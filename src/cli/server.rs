//! Options that select the running server: one at an admin address, or a pod.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use signpost_core::model::Label;
use signpost_core::settings::{ClusterSource, DEFAULT_ADMIN_PORT};

use super::ConfigFile;
use crate::admin::client::Server;
use crate::admin::pods::{PodSearch, UserContext};
use crate::config::{PodHints, admin_address, parse_path};
use crate::setup::own_credentials;
use crate::source::access::KubeContext;

// Options that select the running server. clap would show a documentation comment in the help.
#[derive(Debug, clap::Args)]
pub struct ServerArgs {
    #[command(flatten)]
    pub local: AdminArgs,
    #[command(flatten)]
    pods: PodArgs,
}

// Options that select an admin address.
#[derive(Debug, clap::Args)]
pub struct AdminArgs {
    #[command(flatten)]
    pub config: ConfigFile,
    /// Admin address of the running server. Default: the one in the configuration file, or without a file 127.0.0.1:8055.
    #[arg(long, value_name = "ADDRESS:PORT")]
    admin: Option<SocketAddr>,
}

// Options that select a pod.
#[derive(Debug, clap::Args)]
pub struct PodArgs {
    /// Context of a cluster with Signpost's pods. Needs kubectl, but no configuration file. Default: the contexts of the
    /// file's clusters, then the current one.
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Kubeconfig with the contexts. Default: your own, as for kubectl.
    #[arg(long, value_name = "FILE", value_parser = parse_path)]
    pub kubeconfig: Option<PathBuf>,
    /// Namespace of Signpost's pods. Default: the one in the configuration file, or signpost.
    #[arg(long, short, value_name = "NAME", value_parser = Label::parse)]
    pub namespace: Option<Label>,
}

impl ServerArgs {
    /// Finds the server. `view` is the cluster whose internal view the command needs.
    pub fn server(&self, view: Option<&str>) -> Result<Server, String> {
        let path = self.local.config.path().ok();
        if self.local.admin.is_some() && self.pods.is_given() {
            return Err("--admin cannot be used with --context, --kubeconfig or --namespace".to_owned());
        }
        if self.local.admin.is_some() || !self.pods.selects_pods(path.as_deref()) {
            return self.local.server();
        }
        Server::in_pod(self.pods.search(path.as_deref(), view))
    }
}

impl AdminArgs {
    pub fn server(&self) -> Result<Server, String> {
        let path = self.config.path().ok();
        match self.admin {
            Some(address) => Ok(Server::at(Some(address), path.as_deref())),
            None => local_server(path.as_deref()),
        }
    }
}

/// Returns the server at the admin address of the configuration file at `path`.
fn local_server(path: Option<&Path>) -> Result<Server, String> {
    let address = match path {
        Some(path) => admin_address(path).map_err(|errors| errors.to_string())?,
        None => Some((Ipv4Addr::LOCALHOST, DEFAULT_ADMIN_PORT).into()),
    };
    Ok(Server::at(address, path))
}

impl PodArgs {
    pub fn is_given(&self) -> bool {
        self.context.is_some() || self.kubeconfig.is_some() || self.namespace.is_some()
    }

    /// Reports whether a command with the configuration file at `path` asks a pod.
    pub fn selects_pods(&self, path: Option<&Path>) -> bool {
        if self.is_given() {
            return true;
        }
        let has_no_local_server = match path {
            Some(_) => read_hints(path).is_for_pods,
            None => !local_server(None).is_ok_and(|server| server.is_listening()),
        };
        // A command inside a pod has no context.
        has_no_local_server && !self.guess_contexts(path, None).is_empty()
    }

    /// Returns the places where the pods may be. The context of the cluster `preferred` comes first.
    pub fn search(&self, path: Option<&Path>, preferred: Option<&str>) -> PodSearch {
        let namespace = self.namespace.clone().or_else(|| read_hints(path).namespace);
        let contexts = match &self.context {
            Some(name) => vec![UserContext { file: self.kubeconfig.clone(), name: name.clone(), zones: Vec::new() }],
            None => self.guess_contexts(path, preferred),
        };
        PodSearch { contexts, namespace: namespace.unwrap_or_else(|| Label::parse("signpost").expect("a valid label")) }
    }

    /// Returns the contexts of `preferred` and of the file's clusters, and then the current one, as far as they exist.
    pub fn guess_contexts(&self, path: Option<&Path>, preferred: Option<&str>) -> Vec<UserContext> {
        let PodHints { clusters, zones, .. } = read_hints(path);
        let preferred = preferred.and_then(|name| Label::parse(name).ok());
        let of_clusters = preferred.into_iter().chain(clusters).filter_map(|name| self.find_context_of(&name, path));
        let current = find_context(ClusterSource::Kubeconfig { file: self.kubeconfig.clone(), context: None });

        let mut contexts: Vec<UserContext> = Vec::new();
        for context in of_clusters.chain(current) {
            if !contexts.iter().any(|known| known.file == context.file && known.name == context.name) {
                contexts.push(UserContext { zones: zones.clone(), ..context });
            }
        }
        contexts
    }

    /// Returns the context with which `signpost init` has set up `cluster`, or else the one with the cluster's name.
    fn find_context_of(&self, cluster: &Label, config: Option<&Path>) -> Option<UserContext> {
        if self.kubeconfig.is_none()
            && let Some(config) = config
            && let Some(context) = own_credentials(config, cluster).and_then(find_context)
        {
            return Some(context);
        }
        find_context(ClusterSource::Kubeconfig { file: self.kubeconfig.clone(), context: Some(cluster.to_string()) })
    }
}

/// Returns the context that `source` selects, if its kubeconfig has it. The result has no zones.
fn find_context(source: ClusterSource) -> Option<UserContext> {
    let name = KubeContext::read(&source)?.name;
    let ClusterSource::Kubeconfig { file, .. } = source else { return None };
    Some(UserContext { file, name, zones: Vec::new() })
}

/// Returns the hints in the file at `path`. An invalid file has none: it must not keep `--context` from working.
pub fn read_hints(path: Option<&Path>) -> PodHints {
    path.and_then(|path| PodHints::load(path).ok()).unwrap_or_default()
}
