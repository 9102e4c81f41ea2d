//! Directives of one cluster, and the data that shows whether a new one would have an effect. The commands that
//! write directives use both to check their target, and to wait until the answers have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use signpost_core::directives::TrackedDirective;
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
    /// Voters whose ballots do not confirm these directives. It is empty without peers, because all instances then read the
    /// API server that has stored them.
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
        // Both are free text from an operator. Keep them short and on one line.
        let [author, reason] = [author, reason].map(|text| clip(&text.replace(char::is_control, " "), 200));
        if !author.is_empty() {
            write!(f, " by {author}")?;
        }
        if reason.is_empty() { Ok(()) } else { write!(f, " ({reason})") }
    }
}

impl ClusterDirectives {
    pub fn new(state: &Inspector<'_>, request: &DirectivesRequest) -> ClusterDirectives {
        let config = state.control.config();
        let now = state.now;
        let clusters = strings(config.cluster_names());
        let uids = config.clusters.iter().zip(&state.sources);
        let uids = uids.filter_map(|(cluster, source)| Some((cluster.name.to_string(), source.cluster_uid()?)));
        let uids = uids.collect();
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
            // A directive for a whole cluster can change more services than are compiled at once.
            is_applied: state.control.pending_work().is_none() && !state.control.directives().is_due(now),
        }
    }
}

/// Returns the voters that may not have applied the directives of `cluster`. With `weight: 0`, a dead one is excused.
fn lagging_voters(state: &Inspector<'_>, cluster: ClusterId) -> Vec<String> {
    let config = state.control.config();
    let digest = state.control.directives().digest(cluster);
    let Some(health) = state.control.health().filter(|_| config.has_peers()) else { return Vec::new() };
    let has_weight = |name| config.find_cluster(name).is_some_and(|(_, voter)| voter.weight > 0);
    let voters = health.voters();
    let awaited =
        voters.iter().filter(|voter| voter.ballots > 0 || has_weight(&voter.cluster)).map(|voter| &voter.cluster);
    strings(awaited.filter(|voter| !health.confirms_directives(voter, &config.cluster(cluster).name, digest)))
}

fn service_target(state: &Inspector<'_>, cluster: ClusterId, key: &FederatedKey) -> ServiceTarget {
    let config = state.control.config();
    let directives = state.control.directives();
    let mut target = ServiceTarget::default();
    if let Some(service) = state.control.index().service(key) {
        let is_affected = |backend: &&ClusterBackend| match key {
            FederatedKey::Service(key) => {
                (lists_services(config) && backend.is_exported_anywhere())
                    || is_behind_host(state, backend.cluster, key)
            }
            FederatedKey::Host(_) => true,
        };
        let affected = service.backends.iter().filter(is_affected);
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

/// Reports whether some host name routes only to the Service `key` in `cluster`. Directives for that Service then also
/// apply to the host name.
fn is_behind_host(state: &Inspector<'_>, cluster: ClusterId, key: &ServiceKey) -> bool {
    let index = state.control.index();
    let hosts = index.hosts_of_service(cluster, key).filter_map(|host| index.service(&host.into()));
    let mut backends = hosts.flat_map(|host| host.backends).filter(|backend| backend.cluster == cluster);
    backends.any(|backend| matches!(backend.routed_services(), [only] if only == key))
}

/// Returns names to suggest for the unknown service `key`: the exported services in the same namespace. If there are none,
/// returns the namespaces that have exported services.
fn other_services(state: &Inspector<'_>, key: &ServiceKey) -> Vec<String> {
    let mut names = BTreeSet::new();
    let mut namespaces = BTreeSet::new();
    state.control.index().all_services().for_each(|service| {
        if let Some(other) =
            service.key.as_service().filter(|_| service.backends.iter().any(ClusterBackend::is_exported_anywhere))
        {
            if other.namespace == key.namespace {
                names.insert(other.to_string());
            }
            namespaces.insert(other.namespace.to_string());
        }
    });
    let names = if names.is_empty() { namespaces } else { names };
    names.into_iter().take(MAX_ALTERNATIVES).collect()
}

/// Returns served host names to suggest instead of `host`. Matching wildcards come first, as the list may be cut short.
fn other_hosts(state: &Inspector<'_>, host: &HostName) -> Vec<String> {
    let mut keys = service_keys(state, ServiceScope::Exported);
    keys.retain(|key| key.as_host().is_some());
    keys.sort_by_key(|key| !key.as_host().is_some_and(|other| other.covers(host)));
    keys.truncate(MAX_ALTERNATIVES);
    let served = state.services(&keys).into_iter().filter(|service| !service.backends.is_empty());
    served.map(|service| service.key.to_string()).collect()
}
