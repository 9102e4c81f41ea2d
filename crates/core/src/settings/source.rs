//! Kinds of sources and their properties.
//!
//! Only this file, `source::dispatch` and `source::access` list all kinds of sources. Other code asks for a property.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::ingress::published_address;
use super::values::is_not;
use super::{Credentials, Key, PathKind, PeerLink};
use crate::model::is_host_name;

/// Maximum number of entries in the `addresses` of a cluster.
const MAX_ADDRESSES: usize = 16;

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
    /// Instances of Signpost in the cluster, which serve a reduced copy of its objects.
    Peer(Box<PeerLink>),
    /// Entry with `peer`, but without an address. Its instances only read other clusters, so it has no objects.
    Reader,
    /// Fixed addresses outside of Kubernetes, such as those of a virtual machine or a CDN. There are no objects to read.
    Addresses {
        ips: Vec<IpAddr>,
        /// Names in lower case, without the final dot.
        hostnames: Vec<Arc<str>>,
    },
}

impl ClusterSource {
    /// Reads the source of a cluster from one of the keys `manifests`, `addresses`, `kubeconfig` and `inCluster`.
    /// `of_peer` is the source that follows from the key `peer`. It applies unless the API server is read directly.
    pub(super) fn read(at: &Key<'_>, of_peer: Option<&ClusterSource>) -> Option<ClusterSource> {
        let mut found = Vec::new();
        if let Some(directory) = at.key("manifests").checked_path(PathKind::ReadableDirectory, "the manifest directory")
        {
            found.push(("manifests", ClusterSource::Manifests { directory }));
        }
        if let Some(addresses) = at.key("addresses").if_set() {
            found.push(("addresses", ClusterSource::read_addresses(&addresses)));
        }
        let is_direct = at.key("kubeconfig").is_set() || at.key("inCluster").flag() == Some(true);
        if !is_direct && let Some(source) = of_peer {
            found.push(("peer", source.clone()));
        }
        ClusterSource::read_one(at, found, "`manifests`, `addresses`, `peer`, `kubeconfig` and `inCluster: true`")
    }

    fn read_addresses(at: &Key<'_>) -> ClusterSource {
        at.report_if(at.is_empty_list(), "at least one IP address or host name is needed");
        let mut ips = Vec::new();
        let mut hostnames = Vec::new();
        for item in at.distinct(MAX_ADDRESSES, "addresses") {
            let Some(text) = item.text() else { continue };
            let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
            // A top-level domain has a letter, so `192.0.2.300` is a wrong address and no name.
            let has_domain = name.rsplit_once('.').is_some_and(|(_, top)| top.contains(char::is_alphabetic));
            if text.parse::<IpAddr>().is_ok() {
                if let Some(ip) = item.check(published_address(text)) {
                    ips.push(ip);
                }
            } else if has_domain && is_host_name(&name) {
                hostnames.push(name.into());
            } else {
                item.report(is_not(text, "an IP address or a host name with a domain"));
            }
        }
        ClusterSource::Addresses { ips, hostnames }
    }

    /// Reads how to connect to an API server from the configuration at `at`: the key `kubeconfig` or `inCluster`.
    pub fn read_api(at: &Key<'_>) -> Option<ClusterSource> {
        ClusterSource::read_one(at, Vec::new(), "`kubeconfig` and `inCluster: true`")
    }

    /// Reads a cluster's source from the configuration section `at`, and reports an error unless exactly one is set.
    /// `found` has the sources that the caller has already read, with their keys. `expected` names the keys in the error.
    fn read_one(at: &Key<'_>, mut found: Vec<(&str, ClusterSource)>, expected: &str) -> Option<ClusterSource> {
        if let Some(kubeconfig) = at.key("kubeconfig").if_set() {
            found.push(("kubeconfig", ClusterSource::read_kubeconfig(&kubeconfig)));
        }
        if at.key("inCluster").flag() == Some(true) {
            found.push(("inCluster", ClusterSource::InCluster));
        }

        let (names, mut sources): (Vec<_>, Vec<_>) = found.into_iter().unzip();
        match names.len() {
            1 => return sources.pop(),
            0 => at.report(format!("exactly one of {expected} is needed, found none")),
            _ => at.report(format!("exactly one of {expected} is needed, found `{}`", names.join("` and `"))),
        }
        None
    }

    /// Reads the key `kubeconfig`: a path, or a mapping with a path, a context or both.
    pub(super) fn read_kubeconfig(at: &Key<'_>) -> ClusterSource {
        let path = if at.is_mapping() { at.key("file") } else { at.clone() };
        let file = path.checked_path(PathKind::ReadableFile, "the kubeconfig");
        if !at.is_mapping() {
            return ClusterSource::Kubeconfig { file, context: None };
        }
        let context = at.key("context").text().map(str::to_owned);
        // The current context of the user's kubeconfig changes too often to name a cluster.
        at.report_if(file.is_none() && context.is_none(), "`file`, `context` or both are needed");
        ClusterSource::Kubeconfig { file, context }
    }

    /// Reports whether the objects come from an API server, directly or through a peer. Only such a cluster sends regular
    /// events, has nodes, can hold votes, and has a controller that creates EndpointSlices.
    pub fn is_api_server(&self) -> bool {
        match self {
            ClusterSource::Manifests { .. } | ClusterSource::Addresses { .. } | ClusterSource::Reader => false,
            ClusterSource::Kubeconfig { .. }
            | ClusterSource::InCluster
            | ClusterSource::Registered(_)
            | ClusterSource::Peer(_) => true,
        }
    }

    /// Returns the link over which the cluster is read, if this instance does not reach its API server.
    pub fn peer(&self) -> Option<&PeerLink> {
        if let ClusterSource::Peer(link) = self { Some(link) } else { None }
    }

    /// Reports whether the cluster consists of fixed addresses.
    pub fn has_addresses(&self) -> bool {
        matches!(self, ClusterSource::Addresses { .. })
    }

    /// Returns the directory whose manifests the source reads. Commands write directives into it.
    pub fn manifest_directory(&self) -> Option<&Path> {
        match self {
            ClusterSource::Manifests { directory } => Some(directory),
            ClusterSource::Kubeconfig { .. }
            | ClusterSource::InCluster
            | ClusterSource::Registered(_)
            | ClusterSource::Addresses { .. }
            | ClusterSource::Peer(_)
            | ClusterSource::Reader => None,
        }
    }
}
