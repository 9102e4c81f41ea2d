//! Kinds of sources and their properties.
//!
//! Only this file, `source::dispatch` and `source::access` list all kinds of sources. Other code asks for a property.

use std::path::{Path, PathBuf};

use super::{Credentials, Key, PathKind};

/// Origin of a cluster's objects.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ClusterSource {
    Manifests {
        directory: PathBuf,
    },
    Kubeconfig {
        /// Path of the file; `None`: the user's kubeconfig, as for kubectl.
        file: Option<PathBuf>,
        context: Option<String>,
    },
    /// Service account of the pod that this process runs in.
    InCluster,
    /// API server whose credentials come from a Secret that registers the cluster. `None`: the Secret is not read yet.
    Registered(Option<Credentials>),
}

impl ClusterSource {
    /// Reads the source of a cluster from one of the keys `manifests`, `kubeconfig` and `inCluster`.
    pub(super) fn read(at: &Key<'_>) -> Option<ClusterSource> {
        let directory = at.key("manifests").checked_path(PathKind::ReadableDirectory, "the manifest directory");
        let manifests = directory.map(|directory| ("manifests", ClusterSource::Manifests { directory }));
        ClusterSource::read_one(at, manifests, "`manifests`, `kubeconfig` and `inCluster: true`")
    }

    /// Reads how to connect to an API server from the configuration at `at`: the key `kubeconfig` or `inCluster`.
    pub fn read_api(at: &Key<'_>) -> Option<ClusterSource> {
        ClusterSource::read_one(at, None, "`kubeconfig` and `inCluster: true`")
    }

    /// Reads a cluster's source from the configuration section `at`, and reports an error unless exactly one is set.
    /// `other` is a source that the caller has already read, with its key. `expected` names the keys in the error.
    fn read_one(at: &Key<'_>, other: Option<(&str, ClusterSource)>, expected: &str) -> Option<ClusterSource> {
        let kubeconfig = at.key("kubeconfig").if_set().map(|at| ("kubeconfig", ClusterSource::read_kubeconfig(&at)));
        let in_cluster = (at.key("inCluster").flag() == Some(true)).then_some(("inCluster", ClusterSource::InCluster));
        let (names, mut sources): (Vec<_>, Vec<_>) = [other, kubeconfig, in_cluster].into_iter().flatten().unzip();
        match names.len() {
            1 => return sources.pop(),
            0 => at.report(format!("exactly one of {expected} is needed, found none")),
            _ => at.report(format!("exactly one of {expected} is needed, found `{}`", names.join("` and `"))),
        }
        None
    }

    /// Reads the key `kubeconfig`: a path, or a mapping with a path, a context or both.
    fn read_kubeconfig(at: &Key<'_>) -> ClusterSource {
        let read_path = |at: &Key<'_>| at.checked_path(PathKind::ReadableFile, "the kubeconfig");
        if !at.is_mapping() {
            return ClusterSource::Kubeconfig { file: read_path(at), context: None };
        }
        let (file, context) = (read_path(&at.key("file")), at.key("context").text().map(str::to_owned));
        // The current context of the user's kubeconfig changes too often to name a cluster.
        at.report_if(file.is_none() && context.is_none(), "`file`, `context` or both are needed");
        ClusterSource::Kubeconfig { file, context }
    }

    /// Reports whether the objects come from an API server. Only such a cluster sends regular events, has nodes, can
    /// hold votes, and has a controller that creates EndpointSlices.
    pub fn is_api_server(&self) -> bool {
        match self {
            ClusterSource::Manifests { .. } => false,
            ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(_) => true,
        }
    }

    /// Returns the directory whose manifests the source reads. Commands write directives into it.
    pub fn manifest_directory(&self) -> Option<&Path> {
        match self {
            ClusterSource::Manifests { directory } => Some(directory),
            ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(_) => None,
        }
    }
}
