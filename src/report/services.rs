//! List of services and host names with their states, for the status page.

use std::net::IpAddr;
use std::slice;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use signpost_core::answer::CandidateExplanation;
use signpost_core::index::ObjectKey;
use signpost_core::ladder::{NameState, Step};
use signpost_core::model::{
    Category, ClusterAddress, ClusterBackend, Exposure, FederatedKey, FederatedService, Health, Label, Note, Reason,
    ServiceKey,
};
use signpost_core::routing::Omission;
use signpost_core::settings::{Config, Schema};
use signpost_core::table::IngressAddresses;
use strum::{EnumString, VariantNames};

use super::load::{NameLoad, share_percent};
use super::service_view::explain_key;
use super::{Inspector, InspectorClient, SERVICES_PER_REQUEST, notes, percent};

/// Maximum length of one page of services.
const MAX_LIMIT: usize = 500;
const DEFAULT_LIMIT: usize = 100;
/// Time limit for determining the states of services. The result then covers only a part of them.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of pod addresses in the summary of a headless backend.
const MAX_POD_ADDRESSES: usize = 16;

/// Search terms for services. Each one that is set must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceFilter {
    /// Part of `SERVICE.NAMESPACE` or of a host name.
    #[serde(default)]
    pub search: String,
    /// Name of a [`ServiceState`], or `unhealthy` for all states that are worse than healthy.
    pub state: Option<String>,
    pub name_state: Option<NameState>,
    /// Cluster that has the service.
    pub cluster: Option<String>,
    /// Number of matching services to skip.
    #[serde(default)]
    pub offset: usize,
    /// Maximum number of services to return, 1 to 500. The default is 100.
    pub limit: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceFilterError {
    #[error("state {state:?} is unknown: use unhealthy, {}", ServiceState::VARIANTS.join(", "))]
    State { state: String },
    #[error("limit {0} is out of range (1 to {MAX_LIMIT})")]
    Limit(usize),
}

/// State of a service or of its backend in one cluster, from worst to best.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, EnumString, VariantNames,
)]
#[serde(rename_all = "camelCase")]
#[strum(serialize_all = "camelCase")]
pub enum ServiceState {
    /// External addresses are all down.
    Down,
    /// Endpoints are all unready, or there is no address.
    NotReady,
    /// Some external addresses fail their health probes or are down.
    Suspect,
    /// The cluster passes clients on to clusters that have room, if there are any.
    Overloaded,
    /// An operator has drained the cluster or service, so answers omit it.
    Drained,
    /// A gradual drain has moved a part of the answers to other clusters.
    Draining,
    #[default]
    Healthy,
    /// The configuration does not allow the addresses of the load balancer to be published.
    Withheld,
    /// A route claims the host name, but the claim is not allowed or the route has no Gateway.
    Rejected,
    /// The cluster has the service but does not export it, or the host name is excluded or in no zone.
    NotExported,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StateFilter {
    Any,
    Unhealthy,
    Only(ServiceState),
}

impl StateFilter {
    fn parse(name: Option<&str>) -> Result<StateFilter, ServiceFilterError> {
        match name {
            None | Some("") => Ok(StateFilter::Any),
            Some("unhealthy") => Ok(StateFilter::Unhealthy),
            Some(name) => {
                name.parse().map(StateFilter::Only).map_err(|_| ServiceFilterError::State { state: name.to_owned() })
            }
        }
    }

    fn matches(self, service: &ServiceSummary) -> bool {
        match self {
            StateFilter::Any => true,
            StateFilter::Unhealthy => service.state < ServiceState::Healthy,
            StateFilter::Only(state) => {
                service.state == state || service.clusters.iter().any(|backend| backend.state == state)
            }
        }
    }
}

/// Page of the matching services, the worst [`NameState`] first. Within a state, services are sorted by namespace and name, and
/// host names come after them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServicePage {
    /// Services in the federation.
    pub total: usize,
    /// Services that match the filter.
    pub matching: usize,
    /// True if `matching` covers all services; false if the search reached its time limit.
    pub complete: bool,
    pub services: Vec<ServiceSummary>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSummary {
    /// Namespace of the service. `None`: `name` is a host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    /// For a host name: one sentence for each case in which the zone file replaces or occludes its records.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub omissions: Vec<String>,
    /// State of the name as a whole. `None`: no cluster publishes it.
    pub name_state: Option<NameState>,
    /// Worst state among the clusters.
    pub state: ServiceState,
    pub clusters: Vec<BackendSummary>,
}

/// Backend of a service in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendSummary {
    pub cluster: String,
    pub state: ServiceState,
    /// Explanation of why the cluster does not export the service or has no external address for it. For a host name, it
    /// may instead say why the backend is not ready, or why a route that uses the name is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// `loadBalancer`, or `clusterOnly` for a service that is visible only inside its cluster.
    pub exposure: String,
    pub ready: bool,
    /// External addresses.
    pub addresses: Vec<IpAddr>,
    /// Addresses for clients inside the cluster: clusterIPs, or those of the first ready pods of a headless
    /// service.
    pub inside: Vec<IpAddr>,
    /// Ready pods of a headless service. `None`: not headless.
    pub pods: Option<usize>,
    /// Number of probed addresses that are up. `suspect` and `down` count the others.
    pub up: usize,
    pub suspect: usize,
    pub down: usize,
    /// Highest load of the Services behind the name and of the whole cluster, from 0 to 2.
    pub load: Option<f64>,
    /// Percentage of the cluster's answers to external clients that other clusters take because of its load.
    pub passes_percent: u8,
    /// Percentage of the cluster's answers that a gradual drain has moved away.
    pub draining_percent: u8,
    /// Step on the ladder for external clients. `None`: they cannot use the cluster.
    pub step: Option<Step>,
    /// `standby` or `unlisted`, if the `order` of the name keeps the cluster out of the answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
}

fn has_host_zones(config: &Config) -> bool {
    config.zones.iter().any(|zone| zone.schema == Schema::Hosts)
}

/// Reports whether service lists include Kubernetes Services. They do not if the zones serve only host names of routes.
pub fn lists_services(config: &Config) -> bool {
    !has_host_zones(config) || config.zones.iter().any(|zone| matches!(zone.schema, Schema::Federation | Schema::Mcs))
}

/// Selection of the services that a list contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceScope {
    /// Services that a cluster exports or may export, and host names in the zones.
    Exported,
    /// All Services, including those that the clusters' export rules exclude. Most clusters have many of them.
    All,
}

impl ServicePage {
    /// Returns the page of services that `filter` asks for.
    pub async fn find(filter: &ServiceFilter, client: &InspectorClient) -> Result<ServicePage, ServiceFilterError> {
        ServicePage::search(
            filter,
            |scope| client.inspect(move |state| worst_first(state, service_keys(state, scope))),
            |keys| client.inspect(move |state| summaries(state, &keys)),
        )
        .await
    }

    /// Applies `filter` to the services that `list_keys` returns. `summarize` determines the states of some of them.
    async fn search<K: Future<Output = Option<Vec<FederatedKey>>>, S: Future<Output = Option<Vec<ServiceSummary>>>>(
        filter: &ServiceFilter,
        list_keys: impl Fn(ServiceScope) -> K,
        summarize: impl Fn(Vec<FederatedKey>) -> S,
    ) -> Result<ServicePage, ServiceFilterError> {
        let state = StateFilter::parse(filter.state.as_deref())?;
        let limit = filter.limit.unwrap_or(DEFAULT_LIMIT);
        if !(1..=MAX_LIMIT).contains(&limit) {
            return Err(ServiceFilterError::Limit(limit));
        }

        let start = Instant::now();
        let search = filter.search.trim().to_ascii_lowercase();
        // A search by name includes services that are not exported, so that the list shows why they are missing.
        let scope = match state {
            StateFilter::Only(ServiceState::NotExported) => ServiceScope::All,
            _ if !search.is_empty() => ServiceScope::All,
            StateFilter::Any | StateFilter::Unhealthy | StateFilter::Only(_) => ServiceScope::Exported,
        };
        let keys = list_keys(scope).await.unwrap_or_default();
        let total = keys.len();
        let found: Vec<FederatedKey> =
            keys.into_iter().filter(|key| search.is_empty() || contains(key, &search)).collect();

        let cluster = filter.cluster.as_deref().filter(|name| !name.is_empty());
        if state == StateFilter::Any && cluster.is_none() && filter.name_state.is_none() {
            // Without these filters, only the services of this page need a summary.
            let matching = found.len();
            let page = found.into_iter().skip(filter.offset).take(limit).collect();
            return Ok(ServicePage {
                total,
                matching,
                complete: true,
                services: summarize(page).await.unwrap_or_default(),
            });
        }

        let mut page = ServicePage { total, matching: 0, complete: true, services: Vec::new() };
        for keys in found.chunks(SERVICES_PER_REQUEST) {
            if start.elapsed() > SEARCH_TIMEOUT {
                page.complete = false;
                break;
            }
            for service in summarize(keys.to_vec()).await.unwrap_or_default() {
                let is_in_cluster =
                    cluster.is_none_or(|name| service.clusters.iter().any(|backend| backend.cluster == name));
                let has_name_state = filter.name_state.is_none() || filter.name_state == service.name_state;
                if !state.matches(&service) || !has_name_state || !is_in_cluster {
                    continue;
                }
                if page.matching >= filter.offset && page.services.len() < limit {
                    page.services.push(service);
                }
                page.matching += 1;
            }
        }
        Ok(page)
    }
}

fn worst_first(state: &Inspector<'_>, mut keys: Vec<FederatedKey>) -> Vec<FederatedKey> {
    keys.sort_by_cached_key(|key| state.control.publisher().name_state(key).unwrap_or(NameState::Serving));
    keys
}

/// Reports whether `SERVICE.NAMESPACE` or the host name contains `part`, which is in lower case.
fn contains(key: &FederatedKey, part: &str) -> bool {
    let (name, namespace) = match key {
        FederatedKey::Service(key) => (key.name.as_str(), key.namespace.as_str()),
        FederatedKey::Host(host) => return host.as_str().contains(part),
    };
    name.contains(part)
        || namespace.contains(part)
        || (part.contains('.') && format!("{name}.{namespace}").contains(part))
}

/// Returns the sorted keys of the services and host names.
pub(super) fn service_keys(state: &Inspector<'_>, scope: ServiceScope) -> Vec<FederatedKey> {
    let config = state.control.config();
    let index = state.control.index();
    let mut keys = index.keys();
    if !lists_services(config) {
        keys.retain(|key| key.as_host().is_some());
    }
    match scope {
        ServiceScope::All if lists_services(config) => {
            for source in &state.sources {
                keys.extend(source.conditions().unexported_services().filter_map(service_key));
            }
            keys.sort();
            keys.dedup();
        }
        // The index also has the Services that routes may lead to, and host names outside of the zones.
        ServiceScope::Exported if has_host_zones(config) => {
            // The keys are sorted, so the host names follow the services.
            let hosts = keys.split_off(keys.partition_point(|key| key.as_service().is_some()));
            let services = std::mem::take(&mut keys);
            index.services(&services, |key, service| {
                if service.is_some_and(FederatedService::is_exported) {
                    keys.push(key.clone());
                }
            });
            keys.extend(hosts.into_iter().filter(|host| !is_outside_zones(state, host)));
        }
        ServiceScope::All | ServiceScope::Exported => {}
    }
    keys
}

/// Returns the key of a Service, or `None` if its name or namespace is not a DNS label.
fn service_key(object: &ObjectKey) -> Option<FederatedKey> {
    let namespace = Label::parse(&object.namespace).ok()?;
    let name = Label::parse(&object.name).ok()?;
    Some(ServiceKey { namespace, name }.into())
}

fn is_outside_zones(state: &Inspector<'_>, host: &FederatedKey) -> bool {
    state.control.notes().get(host).iter().any(|note| note.reason == Reason::OutsideZones)
}

/// Returns a status summary for each service in `keys`, in the same order. Services that no longer exist are skipped.
fn summaries(state: &Inspector<'_>, keys: &[FederatedKey]) -> Vec<ServiceSummary> {
    let mut summaries = Vec::with_capacity(keys.len());
    state.control.index().services(keys, |key, service| {
        if let Some(summary) = summarize(state, key, service) {
            summaries.push(summary);
        }
    });
    summaries
}

/// Returns the state of a service and of its backend in each cluster, or `None` if no cluster has it.
fn summarize(state: &Inspector<'_>, key: &FederatedKey, service: Option<&FederatedService>) -> Option<ServiceSummary> {
    let backends = service.map(|service| state.control.backends_in_view(service.clone(), false)).unwrap_or_default();
    let notes = notes::of_service(state, key, &backends, None);
    let candidates = explain_key(state, key).into_iter().next().map(|service| service.candidates).unwrap_or_default();

    let mut clusters = Vec::new();
    for backend in &backends {
        let candidate = candidates.iter().find(|candidate| candidate.cluster == backend.cluster && !candidate.import);
        clusters.push(summarize_backend(state, key, backend, candidate, &notes));
    }
    clusters.extend(notes.iter().filter_map(|note| summarize_note(state, note, &backends)));

    let overlaps = notes
        .iter()
        .filter(|note| matches!(note.category(), Category::ReplacedByStatic | Category::Occluded))
        .map(|note| notes::sentence(state, key, note));
    let (namespace, name, omissions) = match key {
        FederatedKey::Service(key) => (Some(key.namespace.to_string()), key.name.to_string(), Vec::new()),
        FederatedKey::Host(host) => (None, host.to_string(), overlaps.collect()),
    };
    Some(ServiceSummary {
        namespace,
        name,
        omissions,
        name_state: state.control.publisher().name_state(key),
        state: clusters.iter().map(|backend| backend.state).min()?,
        clusters,
    })
}

/// Returns an entry for a note on an ignored claim, or on a Service that is not in the index. Neither has a backend. Returns
/// `None` for other notes.
fn summarize_note(state: &Inspector<'_>, note: &Note, backends: &[ClusterBackend]) -> Option<BackendSummary> {
    let cluster = note.cluster?;
    let category = note.category();
    let has_backend = backends.iter().any(|backend| backend.cluster == cluster);
    let backend_state = match category {
        Category::NotExported if !has_backend => ServiceState::NotExported,
        Category::OutsideZones | Category::Excluded => ServiceState::NotExported,
        _ if category.is_claim_problem() && !matches!(note.reason, Reason::ProbePort(_)) => ServiceState::Rejected,
        _ => return None,
    };
    Some(BackendSummary {
        cluster: state.cluster_name(cluster),
        state: backend_state,
        reason: Some(note.to_string()),
        exposure: "clusterOnly".into(),
        ..BackendSummary::default()
    })
}

/// Returns the numbers of a backend's probed addresses that are up, suspect and down.
fn count_verdicts(state: &Inspector<'_>, key: &FederatedKey, backend: &ClusterBackend) -> [usize; 3] {
    let cluster = &state.control.config().cluster(backend.cluster).name;
    let mut probed = state.control.probed_addresses(key);
    probed.retain(|(address, _)| address.cluster == *cluster);

    let mut counts = [0; 3];
    // An address can have the shared probe and the service's own. It counts once, with the worse verdict.
    for probes in probed.chunk_by(|(left, _), (right, _)| left.host == right.host && left.port == right.port) {
        let worst: Health = probes.iter().map(|(_, state)| state.health()).max().unwrap_or_default();
        counts[worst as usize] += 1;
    }
    counts
}

/// Returns the state of a backend. `candidate` is its entry in the record table, and `notes` are those of its service.
fn summarize_backend(
    state: &Inspector<'_>,
    key: &FederatedKey,
    backend: &ClusterBackend,
    candidate: Option<&CandidateExplanation>,
    notes: &[Note],
) -> BackendSummary {
    let config = state.control.config();
    let directives = state.control.directives();
    let cluster = config.cluster(backend.cluster);

    let effect = directives.backend_effect(key, backend);
    let load = NameLoad::new(state, backend.cluster, key, slice::from_ref(backend));
    let view = candidate.and_then(|candidate| candidate.view.as_ref());

    let addresses = match backend.exposure {
        Exposure::LoadBalancer => IngressAddresses::new(backend, cluster).internal,
        Exposure::ClusterOnly => Vec::new(),
    };
    let (pods, inside) = match &backend.cluster_address {
        ClusterAddress::Virtual(addresses) => (None, addresses.clone()),
        ClusterAddress::Headless => {
            let addresses = backend.pods.iter().flat_map(|pod| pod.addresses.iter().copied());
            (Some(backend.pods.len()), addresses.take(MAX_POD_ADDRESSES).collect())
        }
    };

    let [up, suspect, down] = count_verdicts(state, key, backend);
    // An address that only clients inside clusters get is no problem.
    let missing = notes::find(notes, backend.cluster, &[Category::NotExported, Category::NoAddress])
        .filter(|note| !matches!(note.reason, Reason::OnlyInsideClusters { .. } | Reason::InternalLoadBalancer));
    let has_no_address = addresses.is_empty() && (missing.is_some() || inside.is_empty());
    // `force-up` overrides the verdicts of the probes.
    let is_down = !effect.forced_up && down > 0 && up + suspect == 0;
    let is_suspect = !effect.forced_up && down + suspect > 0;
    let backend_state = if missing.is_some_and(|note| note.category() == Category::NotExported) {
        ServiceState::NotExported
    } else if is_down {
        ServiceState::Down
    } else if !backend.ready {
        ServiceState::NotReady
    } else if missing.is_some_and(|note| matches!(note.reason, Reason::Withheld { .. })) {
        ServiceState::Withheld
    } else if has_no_address {
        ServiceState::NotReady
    } else if is_suspect || state.control.cluster(backend.cluster).is_mass_unready {
        ServiceState::Suspect
    } else if load.is_overloaded && !effect.drained {
        ServiceState::Overloaded
    } else if effect.drained {
        ServiceState::Drained
    } else if effect.shifted_share > 0 {
        ServiceState::Draining
    } else {
        ServiceState::Healthy
    };

    let omission = candidate.and_then(|candidate| candidate.role.band.err());
    let role = omission.filter(|omission| matches!(omission, Omission::Standby | Omission::Unlisted));
    BackendSummary {
        cluster: cluster.name.to_string(),
        state: backend_state,
        reason: missing.or(notes::find(notes, backend.cluster, &[Category::NotReady])).map(ToString::to_string),
        exposure: match backend.exposure {
            Exposure::LoadBalancer => "loadBalancer",
            Exposure::ClusterOnly => "clusterOnly",
        }
        .to_owned(),
        pods,
        ready: backend.ready,
        addresses,
        inside,
        up,
        suspect,
        down,
        load: load.highest,
        passes_percent: view.map_or(0, |view| share_percent(view.load_move.share)),
        draining_percent: percent(effect.shifted_share),
        step: view.map(|view| view.standing.step()),
        role: role.map(|role| <&str>::from(role).to_owned()),
    }
}

#[cfg(test)]
mod tests;
