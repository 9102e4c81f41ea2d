//! Kubernetes source: lists and watches the objects of one cluster's API server.
//!
//! | module | content |
//! |---|---|
//! | [`client`] | credentials, HTTP client, error classes |
//! | [`context`] | contexts of kubeconfigs, which show the cluster that they are meant for |
//! | [`credentials`] | digests of kubeconfigs, which show whether a reload concerns a source |
//! | [`list`] | decoder for lists in JSON, which emits one object at a time |
//! | [`watch`] | decoder for watch events in JSON |
//! | [`protobuf`] | decoders for lists and watch events in Protocol Buffers |
//! | [`encoding`] | common interface to both encodings |
//! | [`resource`] | paths and queries of the requests for a kind |
//! | [`nodes`] | region and availability zones, from the labels of the nodes |
//! | [`idle_watch`] | check of watches that end without an event or a bookmark |
//! | [`reflector`] | list and watch loop of one kind, with error handling |
//! | [`vote_list`] | limits for the voters' objects in a list |
//! | [`report_writer`] | writer for this instance's vote reports and heartbeat |
//! | [`directive`] | writer for operators' directives |
//! | [`diagnose`] | connectivity and permission checks for `signpost diagnose` |
//! | [`secrets`] | clusters that are registered by Secrets |
//! | [`identity`] | cluster identity: the UID of the namespace kube-system |
//! | [`backoff`] | retry delays |
//!
//! `kube::runtime::watcher` is not used because it hides bookmarks and reconnects. Without them, an idle
//! cluster cannot be distinguished from an unresponsive one.
//!
//! The default values of [`Timing`] lead to these limits: An API server that stops responding is detected within
//! 35 s, when its watch does not end in time. After it has returned, the next attempt starts within 15 s. An
//! attempt that hangs is aborted after 10 s. All changes during an outage are therefore listed within 60 s.

use std::sync::Arc;
use std::time::Duration;

use signpost_core::index::ObjectKind;
use signpost_core::settings;
use tokio::sync::watch as watch_channel;

use self::backoff::BackoffConfig;
use self::client::ApiClient;
pub use self::client::SourceError;
pub use self::identity::Identities;
pub use self::plugin::kill_plugins;
use self::reflector::{ClusterContext, Reflector};
pub use self::report_writer::{ReporterConfig, WriteCounters, write_reports};
use super::Feed;

pub mod backoff;
pub mod client;
pub mod context;
pub mod credentials;
pub mod diagnose;
pub mod directive;
pub mod encoding;
pub mod identity;
mod idle_watch;
pub mod list;
mod nodes;
mod plugin;
mod protobuf;
mod reflector;
mod report_writer;
mod resource;
pub mod secrets;
mod vote_list;
pub mod watch;

/// Timeouts, intervals and page size of the requests to an API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Timeout for a connection with its handshake, for the headers of a watch response, and for small responses.
    pub request_timeout: Duration,
    /// Timeout for a credential plugin.
    pub plugin_timeout: Duration,
    /// Maximum pause within a list response, and maximum duration of a watch. It must exceed `watch_timeout`
    /// by at least 5 s, because the server decides when exactly a watch ends.
    pub read_timeout: Duration,
    /// Timeout for a list with all its pages. A small API server needs 15 s for 100,000 Services.
    pub list_timeout: Duration,
    /// `timeoutSeconds` in watch requests. The server usually sends a bookmark before it ends a watch.
    pub watch_timeout: Duration,
    /// Shortest time between the starts of two watches. It does not apply after a watch that delivered changes.
    pub min_watch_interval: Duration,
    /// Maximum time without data from the API server after which a watch is resumed. After a longer time, all
    /// objects of the kind are listed again.
    pub max_resume_age: Duration,
    /// Time between two complete lists of a kind while its watch works, randomised by ±10 %.
    pub relist_interval: Duration,
    /// Minimum delay before a failed list is repeated while the watch of the kind works.
    pub relist_retry_delay: Duration,
    /// Time between two attempts to list a kind that the API server does not have.
    pub missing_kind_interval: Duration,
    /// Time between two lists of the nodes.
    pub node_list_interval: Duration,
    pub backoff: BackoffConfig,
    /// Objects per page of a list. 10,000 objects are about 10 MB, which the API server holds in memory. See
    /// [`Timing::page_size_for`].
    pub page_size: u32,
}

impl Timing {
    /// Returns the page size for lists of `kind`. Services get larger pages than EndpointSlices, because both
    /// are listed at the same time. The list of Services then ends earlier and is processed first, so the two
    /// complete lists are not in memory together.
    pub fn page_size_for(&self, kind: ObjectKind) -> u32 {
        if kind == ObjectKind::Service { self.page_size.saturating_mul(2) } else { self.page_size }
    }
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            request_timeout: Duration::from_secs(10),
            plugin_timeout: Duration::from_secs(30),
            read_timeout: Duration::from_secs(35),
            list_timeout: Duration::from_secs(300),
            watch_timeout: Duration::from_secs(25),
            min_watch_interval: Duration::from_secs(1),
            max_resume_age: Duration::from_secs(60),
            relist_interval: Duration::from_secs(3600),
            relist_retry_delay: Duration::from_secs(30),
            missing_kind_interval: Duration::from_secs(30),
            node_list_interval: Duration::from_secs(600),
            backoff: BackoffConfig {
                initial: Duration::from_millis(500),
                max: Duration::from_secs(15),
                max_retry_after: Duration::from_secs(30),
            },
            page_size: 10_000,
        }
    }
}

/// Kubernetes source of one cluster with valid credentials. Its API server has not been contacted yet.
pub struct KubeSource {
    client: ApiClient,
}

/// Loads the kubeconfig or the service account of the pod and builds the client. No request is sent. An error
/// requires action by the operator. An unreachable API server or a rejected certificate is not an error here.
pub async fn prepare(cluster: &settings::ClusterConfig) -> Result<KubeSource, SourceError> {
    prepare_with(cluster, Timing::default()).await
}

/// Does the same as [`prepare`] with other timeouts and intervals, for tests.
pub async fn prepare_with(cluster: &settings::ClusterConfig, timing: Timing) -> Result<KubeSource, SourceError> {
    Ok(KubeSource { client: ApiClient::new(cluster, timing).await? })
}

/// Lists and watches all kinds until `feed.stop` is cancelled. `feed.relist.notify_one()` requests new lists
/// of all kinds.
pub async fn run(source: KubeSource, feed: Feed, identities: Arc<Identities>) {
    let stop = feed.stop.clone();
    let relist = Arc::clone(&feed.relist);
    let (relist_sender, relist_requests) = watch_channel::channel(0_u64);
    tokio::select! {
        () = stop.cancelled() => return,
        () = source.client.fetch_first_credential() => {}
    }
    // An earlier source of this cluster may have marked kinds as missing.
    ObjectKind::ALL.into_iter().for_each(|kind| feed.status.set_missing(kind, false));
    let kinds = feed.config.kinds();
    let cluster = ClusterContext::new(source.client, feed, identities);
    let reflectors = kinds.into_iter().map(|kind| Reflector::new(&cluster, kind, relist_requests.clone()).run());
    let forward_requests = async {
        loop {
            relist.notified().await;
            relist_sender.send_modify(|count| *count = count.wrapping_add(1));
        }
    };
    let refresh_place = cluster.refresh_place();
    tokio::select! {
        () = stop.cancelled() => {}
        () = refresh_place => {}
        _ = futures::future::join(futures::future::join_all(reflectors), forward_requests) => {}
    }
}
