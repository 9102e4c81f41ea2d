//! Kinds of sources and their properties.
//!
//! Only this file and `source::dispatch` in the program list all kinds of sources. Other code asks for a property.

use std::path::{Path, PathBuf};

use super::Credentials;

/// Origin of a cluster's objects.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ClusterSource {
    Manifests {
        directory: PathBuf,
    },
    Kubeconfig {
        file: PathBuf,
        context: Option<String>,
    },
    /// Service account of the pod that this process runs in.
    InCluster,
    /// Credentials from a Secret. `None`: the cluster is known only from the snapshot of an earlier process.
    Registered(Option<Credentials>),
}

/// Location of the address and the credentials of an API server. See the variants of [`ClusterSource`].
#[derive(Debug, Clone, Copy)]
pub enum ApiAccess<'a> {
    Kubeconfig { file: &'a Path, context: Option<&'a str> },
    InCluster,
    Registered(Option<&'a Credentials>),
}

impl ClusterSource {
    /// Returns the access to the cluster's API server, or `None` if the source has none.
    pub fn api_access(&self) -> Option<ApiAccess<'_>> {
        match self {
            ClusterSource::Manifests { .. } => None,
            ClusterSource::Kubeconfig { file, context } => {
                Some(ApiAccess::Kubeconfig { file, context: context.as_deref() })
            }
            ClusterSource::InCluster => Some(ApiAccess::InCluster),
            ClusterSource::Registered(credentials) => Some(ApiAccess::Registered(credentials.as_ref())),
        }
    }

    /// Reports whether the objects come from an API server. Only such a cluster sends regular events, has nodes, can
    /// hold votes, and has a controller that creates EndpointSlices.
    pub fn is_api_server(&self) -> bool {
        self.api_access().is_some()
    }

    /// Returns the directory whose manifests the source reads. Commands write directives into it.
    pub fn manifest_directory(&self) -> Option<&Path> {
        match self {
            ClusterSource::Manifests { directory } => Some(directory),
            ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(_) => None,
        }
    }
}
