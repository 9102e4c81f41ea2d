//! Directives of one cluster, and the data that shows whether a new one would have an effect. The commands that
//! write directives use both to check their target, and to wait until the answers have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use signpost_core::directives::TrackedDirective;
use signpost_core::health::AppliedDirectives;
use signpost_core::index::ObjectKind;
use signpost_core::model::{ClusterBackend, ClusterId, FederatedKey, HostName, Label, ServiceKey};
use signpost_core::text::clip;

use super::services::{ServiceScope, lists_services, service_keys};
use super::{Inspector, strings};
use crate::source;

/// Maximum number of names that are returned as alternatives to an unknown service.
const MAX_ALTERNATIVES: usize = 10_000;

/// Query parameters of a request for [`ClusterDirectives`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectivesRequest {
    /// Name of the cluster.
    pub cluster: String,
    /// `NAMESPACE/SERVICE` or a host name. `None`: the whole cluster.
    pub service: Option<String>,
}

/// Directives (operator instructions, such as a drain) of one cluster, as the running server sees them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterDirectives {
    /// Names of all clusters of the running server, including those registered by Secrets. If the requested cluster is not
    /// among them, only this field and `uids` are filled in.
    pub clusters: Vec<String>,
    /// UIDs of the namespaces `kube-system` that the server knows, by the name of their cluster.
    #[serde(default)]
    pub uids: BTreeMap<String, String>,
    /// False if the server does not read directives of this cluster.
    pub is_read: bool,
    /// Namespace from which the cluster's directives are read. `None`: they are read from manifest files.
    pub namespace: Option<String>,
    /// True if the API server denies access to the directives.
    pub is_denied: bool,
    /// Service that the request names. `None`: it names none, or the cluster's services are not known yet.
    pub service: Option<ServiceTarget>,
    /// Directives in the order of their names, including those that have ended.
    pub directives: Vec<NamedDirective>,
    /// True if DNS answers already reflect all of these directives.
    pub is_applied: bool,
    /// Time of day by which the server starts and ends directives.
    #[serde(default)]
    pub clock: Option<Timestamp>,
    /// Time of day in each instance whose ballot states one. The keys have the form `CLUSTER/INSTANCE`.
    #[serde(default)]
    pub voter_clocks: BTreeMap<String, Timestamp>,
    /// Voters that may not have applied these directives: `CLUSTER/INSTANCE` for a ballot that shows other directives, and
    /// `CLUSTER` for a voter without any ballot.
    #[serde(default)]
    pub lagging_voters: Vec<String>,
}

/// Service or host name that a directive concerns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceTarget {
    /// Clusters in which a directive for this target would affect answers. For a Service, they export it or route a host
    /// name only to it. For a host name, they serve that name.
    pub exported_by: Vec<String>,
    /// Names to suggest if no cluster exports the requested service: the exported services of its namespace, or else all
    /// namespaces with exported services. If a host name was requested: the other host names.
    pub alternatives: Vec<String>,
    /// Routes of the cluster that ask for the host name but are ignored, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignored_claims: Vec<String>,
    /// True if directives drain the service in all ready clusters. Answers then still contain these clusters.
    pub fails_open: bool,
}

/// Directive (operator instruction, such as a drain) with the name of the ConfigMap that contains it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NamedDirective {
    pub name: String,
    #[serde(flatten)]
    pub status: DirectiveStatus,
}

/// Operator's instruction for a cluster or for one of its services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectiveStatus {
    pub cluster: String,
    /// `NAMESPACE/SERVICE` or a host name. `None`: all services of the cluster.
    pub service: Option<String>,
    /// `drain` or `force-up`.
    pub action: String,
    /// Progress: `scheduled` (not begun), `shifting` (traffic moves gradually), `active` or `over` (ended).
    pub phase: String,
    /// Time at which the directive takes effect (RFC 3339).
    pub from: Option<String>,
    pub until: Option<String>,
    pub reason: String,
    /// User who wrote the directive; empty if unknown.
    pub author: String,
}

impl DirectiveStatus {
    pub(super) fn new(state: &Inspector<'_>, tracked: &TrackedDirective<'_>) -> DirectiveStatus {
        let directive = tracked.directive;
        DirectiveStatus {
            cluster: state.cluster_name(tracked.cluster),
            service: directive.service.as_ref().map(ToString::to_string),
            action: directive.action.as_str().to_owned(),
            phase: tracked.phase.label().to_owned(),
            from: directive.from.as_ref().map(ToString::to_string),
            until: directive.until.as_ref().map(ToString::to_string),
            reason: directive.reason.to_string(),
            author: directive.author.to_string(),
        }
    }
}

impl fmt::Display for DirectiveStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DirectiveStatus { cluster, service, action, phase, from, until, reason, author } = self;
        write!(f, "{action} {cluster}")?;
        if let Some(service) = service {
            write!(f, "/{service}")?;
        }
        write!(f, ": {phase}")?;
        for (word, time) in [("from", from), ("until", until)] {
            if let Some(time) = time {
                write!(f, " {word} {time}")?;
            }
        }
        let author = short_line(author);
        if !author.is_empty() {
            write!(f, " by {author}")?;
        }
        let reason = short_line(reason);
        if !reason.is_empty() {
            write!(f, " ({reason})")?;
        }
        Ok(())
    }
}

/// Shortens free text from an operator, and puts it on one line.
fn short_line(text: &str) -> String {
    clip(&text.replace(char::is_control, " "), 200)
}

impl ClusterDirectives {
    pub fn new(state: &Inspector<'_>, request: &DirectivesRequest) -> ClusterDirectives {
        let config = state.control.config();
        let now = state.now;
        let clusters = strings(config.cluster_names());
        let mut uids = BTreeMap::new();
        for (cluster, source) in config.clusters.iter().zip(&state.sources) {
            if let Some(uid) = source.cluster_uid() {
                uids.insert(cluster.name.to_string(), uid);
            }
        }

        let name = Label::parse(&request.cluster).ok();
        let Some((id, cluster)) = name.and_then(|name| config.find_cluster(&name)) else {
            return ClusterDirectives { clusters, uids, ..ClusterDirectives::default() };
        };

        let service = request.service.as_ref().and_then(|service| service.parse().ok());
        let directives = state.control.directives().tracked(now).into_iter().filter(|tracked| tracked.cluster == id);
        let directives = directives.map(|tracked| NamedDirective {
            name: tracked.key.name.to_string(),
            status: DirectiveStatus::new(state, &tracked),
        });
        ClusterDirectives {
            clusters,
            uids,
            is_read: cluster.kinds().contains(&ObjectKind::Directive),
            namespace: source::directive_namespace(cluster).map(ToString::to_string),
            is_denied: state.source(id).is_missing(ObjectKind::Directive),
            service: service
                .filter(|_| state.control.index().is_synced(id))
                .map(|service| service_target(state, id, &service)),
            directives: directives.collect(),
            lagging_voters: lagging_voters(state, id),
            is_applied: state.control.has_applied_directives(now),
            clock: Some(state.control.clock_at(now)),
            voter_clocks: voter_clocks(state),
        }
    }
}

/// Returns the voters that may not have applied the directives of `cluster`.
fn lagging_voters(state: &Inspector<'_>, cluster: ClusterId) -> Vec<String> {
    let config = state.control.config();
    let digest = state.control.directives().digest(cluster);
    let Some(health) = state.control.health() else { return Vec::new() };
    let mut lagging = Vec::new();
    for applied in health.applied_directives(state.now) {
        if !applied.has_digest(&config.cluster(cluster).name, digest) {
            lagging.push(describe_instance(&applied));
        }
    }
    // Without peers, the instances of a silent voter still read the API server that has stored the directive. With
    // `weight: 0`, the operator has declared the voter dead.
    for voter in health.voters().into_iter().filter(|voter| voter.ballots == 0 && config.has_peers()) {
        if config.find_cluster(&voter.cluster).is_some_and(|(_, settings)| settings.weight > 0) {
            lagging.push(voter.cluster.to_string());
        }
    }
    lagging
}

fn voter_clocks(state: &Inspector<'_>) -> BTreeMap<String, Timestamp> {
    let ballots = state.control.health().into_iter().flat_map(|health| health.applied_directives(state.now));
    ballots.filter_map(|applied| Some((describe_instance(&applied), applied.clock?))).collect()
}

fn describe_instance(applied: &AppliedDirectives<'_>) -> String {
    format!("{}/{}", applied.voter, applied.instance)
}

fn service_target(state: &Inspector<'_>, cluster: ClusterId, key: &FederatedKey) -> ServiceTarget {
    let directives = state.control.directives();
    let mut target = ServiceTarget::default();
    if let Some(service) = state.control.index().service(key) {
        let affected = service.backends.iter().filter(|backend| is_affected(state, key, backend));
        target.exported_by = affected.map(|backend| state.cluster_name(backend.cluster)).collect();
        target.fails_open = directives.service_effect(cluster, key).drained && directives.drains_all_backends(&service);
        target.ignored_claims = strings(service.notes.iter().filter(|note| note.cluster == Some(cluster)));
    }
    if target.exported_by.is_empty() {
        target.alternatives = match key {
            FederatedKey::Service(key) => other_services(state, key),
            FederatedKey::Host(host) => other_hosts(state, host),
        };
    }
    target
}

/// Reports whether a directive for `key` would change answers in the cluster of `backend`.
fn is_affected(state: &Inspector<'_>, key: &FederatedKey, backend: &ClusterBackend) -> bool {
    match key {
        FederatedKey::Service(key) => {
            let is_published = lists_services(state.control.config()) && backend.is_exported_anywhere();
            is_published || hosts_with_only_backend(state, backend.cluster, key).next().is_some()
        }
        FederatedKey::Host(_) => true,
    }
}

/// Returns the host names that lead only to the Service `key` in `cluster`. Directives for that Service also apply to them.
pub(super) fn hosts_with_only_backend(
    state: &Inspector<'_>,
    cluster: ClusterId,
    key: &ServiceKey,
) -> impl Iterator<Item = FederatedKey> {
    let index = state.control.index();
    index.hosts_of_service(cluster, key).map(FederatedKey::Host).filter(move |host| {
        let mut backends = index.service(host).into_iter().flat_map(|service| service.backends);
        backends.any(|backend| backend.cluster == cluster && backend.routed_services() == std::slice::from_ref(key))
    })
}

/// Returns names to suggest for the unknown service `key`: the exported services in the same namespace. If there are none,
/// returns the namespaces that have exported services.
fn other_services(state: &Inspector<'_>, key: &ServiceKey) -> Vec<String> {
    let mut names = BTreeSet::new();
    let mut namespaces = BTreeSet::new();
    state.control.index().all_services().for_each(|service| {
        let Some(found) = service.key.as_service() else { return };
        if !service.backends.iter().any(ClusterBackend::is_exported_anywhere) {
            return;
        }
        if found.namespace == key.namespace {
            names.insert(found.to_string());
        }
        namespaces.insert(found.namespace.to_string());
    });
    let names = if names.is_empty() { namespaces } else { names };
    names.into_iter().take(MAX_ALTERNATIVES).collect()
}

/// Returns served host names to suggest instead of `host`. Matching wildcards come first, as the list may be cut short.
fn other_hosts(state: &Inspector<'_>, host: &HostName) -> Vec<String> {
    let mut keys = service_keys(state, ServiceScope::Exported);
    keys.retain(|key| key.as_host().is_some());
    keys.sort_by_key(|key| !key.as_host().is_some_and(|served| served.covers(host)));
    keys.truncate(MAX_ALTERNATIVES);
    let served = state.services(&keys).into_iter().filter(|service| !service.backends.is_empty());
    served.map(|service| service.key.to_string()).collect()
}
