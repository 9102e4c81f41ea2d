//! Selection of the module that implements a [`ClusterSource`]. The server and the commands use sources through it.
//!
//! A source is a future that sends updates into its [`Feed`] until `feed.stop` is cancelled. It must not end earlier.
//! `manifests/follow.rs` is a short example of its duties:
//!
//! * Call `feed.status.start_source()`, and send an `Update::Reset` for each of [`ClusterConfig::kinds`]. The cluster is
//!   not synced without these lists.
//! * Notice changes and send them. Nothing else asks a source to read again, except that `feed.relist` requests new
//!   lists to confirm a mass deletion.
//! * After an error, send nothing and retry. The last objects stay in use.
//! * Stay within `feed.limits`. Report contacts, lists, errors, skipped objects and conditions to `feed.status`.
//!
//! [`convert::from_json`](super::convert::from_json) validates objects of every kind.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use signpost_core::index::{Object, ObjectKind};
use signpost_core::model::Label;
use signpost_core::settings::{ClusterConfig, ClusterSource, Limits};
use signpost_kube::{AccessError, ApiClient, Identities};

use super::conditions::Conditions;
use super::manifests::{self, DirectoryContents, LocatedProblem};
use super::{Feed, kube, peer};

/// Data source of a cluster (API server or manifests), ready to start. A reload prepares all before it stops old ones.
pub enum PreparedSource {
    Manifests(PathBuf),
    Kube(Box<ApiClient>),
    Peer(Box<peer::PeerClient>),
    /// Cluster without objects, or registered cluster whose Secret has not been read yet.
    Idle,
}

impl PreparedSource {
    /// Loads and checks everything that the cluster's source needs, such as credentials. No request is sent.
    pub async fn new(cluster: &ClusterConfig) -> Result<PreparedSource, AccessError> {
        Ok(match &cluster.source {
            ClusterSource::Manifests { directory } => PreparedSource::Manifests(directory.clone()),
            ClusterSource::Peer(_) if !cluster.is_watched() => PreparedSource::Idle,
            ClusterSource::Peer(link) => PreparedSource::Peer(Box::new(peer::PeerClient::new(&cluster.name, link)?)),
            ClusterSource::Addresses { .. } | ClusterSource::Reader | ClusterSource::Registered(None) => {
                PreparedSource::Idle
            }
            ClusterSource::Kubeconfig { .. } | ClusterSource::InCluster | ClusterSource::Registered(Some(_)) => {
                PreparedSource::Kube(Box::new(kube::prepare(cluster).await?))
            }
        })
    }

    /// Reports whether the source should run on a single-threaded runtime, where it receives large API responses faster.
    pub fn prefers_single_thread(&self) -> bool {
        match self {
            PreparedSource::Kube(_) | PreparedSource::Peer(_) => true,
            PreparedSource::Manifests(_) | PreparedSource::Idle => false,
        }
    }

    /// Returns the future that runs the source until `feed.stop` is cancelled.
    pub fn run(self, feed: Feed, retained: &mut RetainedState) -> BoxFuture<'static, ()> {
        match self {
            PreparedSource::Manifests(directory) => {
                let last_good = retained.last_good_objects(&feed.config);
                Box::pin(manifests::run(directory, feed, last_good))
            }
            PreparedSource::Kube(source) => Box::pin(kube::run(*source, feed, retained.identities.clone())),
            PreparedSource::Peer(client) => Box::pin(peer::run(*client, feed)),
            PreparedSource::Idle => Box::pin(feed.stop.cancelled_owned()),
        }
    }
}

/// State of the clusters' data sources that is kept when a reload restarts them.
#[derive(Default)]
pub struct RetainedState {
    identities: Arc<Identities>,
    /// Last valid objects of manifests, by the name and the source of their cluster.
    last_good_objects: HashMap<(Label, ClusterSource), manifests::LastGoodObjects>,
}

impl RetainedState {
    /// Returns the last valid objects of a cluster's manifests. There are none for other sources.
    fn last_good_objects(&mut self, cluster: &ClusterConfig) -> manifests::LastGoodObjects {
        self.last_good_objects.entry((cluster.name.clone(), cluster.source.clone())).or_default().clone()
    }

    /// Drops the state of sources that none of these clusters has.
    pub fn retain(&mut self, clusters: &[ClusterConfig]) {
        self.last_good_objects.retain(|(name, source), _| {
            clusters.iter().any(|cluster| cluster.name == *name && cluster.source == *source)
        });
    }
}

/// Reads a cluster's manifests once, for commands that run without the daemon; `None` if its source is an API server.
pub fn read_once(cluster: &ClusterConfig, limits: &Limits) -> Option<SourceContents> {
    match &cluster.source {
        ClusterSource::Manifests { directory } => {
            let DirectoryContents { objects, conditions, problems, more_problems, .. } =
                manifests::read(directory, cluster, limits);
            let origin = directory.display().to_string();
            let problems = problems.into_iter().map(SourceProblem::from).collect();
            Some(SourceContents { origin, objects, conditions, problems, more_problems })
        }
        ClusterSource::Addresses { .. } | ClusterSource::Reader => Some(SourceContents::default()),
        ClusterSource::Kubeconfig { .. }
        | ClusterSource::InCluster
        | ClusterSource::Registered(_)
        | ClusterSource::Peer(_) => None,
    }
}

/// Result of [`read_once`].
#[derive(Debug, Default)]
pub struct SourceContents {
    /// Description of where the objects were read from, for messages.
    pub origin: String,
    pub objects: BTreeMap<ObjectKind, Vec<Object>>,
    /// Findings about the objects that `signpost explain` shows: their problems, and the Services that are not exported.
    pub conditions: Conditions,
    pub problems: Vec<SourceProblem>,
    /// Number of further problems that did not fit into `problems`.
    pub more_problems: u64,
}

impl SourceContents {
    pub fn of_kind(&self, kind: ObjectKind) -> &[Object] {
        self.objects.get(&kind).map_or(&[], Vec::as_slice)
    }
}

/// Problem that a source found in its data.
#[derive(Debug)]
pub struct SourceProblem {
    /// Description that starts with the location, such as `FILE:LINE`.
    pub message: String,
    /// True if the problem only deserves a warning.
    pub is_harmless: bool,
}

impl From<LocatedProblem> for SourceProblem {
    fn from(located: LocatedProblem) -> SourceProblem {
        SourceProblem { message: located.to_string(), is_harmless: located.problem.category().is_harmless() }
    }
}
