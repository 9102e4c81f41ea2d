//! List of services with their states, and log of recent changes, for the status page.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use signpost_core::control::ChangeKind;
use signpost_core::model::ServiceKey;

/// Services per request to the publisher, which answers other requests in between.
const SERVICES_PER_REQUEST: usize = 256;
/// Maximum length of one page of services.
const MAX_LIMIT: usize = 500;
const DEFAULT_LIMIT: usize = 100;
/// Time limit for determining the states of services. The result then covers only a part of them.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Changes in the log. Older ones are dropped.
const MAX_CHANGES: usize = 500;

/// Search terms for services. Each one that is set must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceFilter {
    /// Part of `SERVICE.NAMESPACE`.
    #[serde(default)]
    pub search: String,
    /// Name of a [`ServiceState`], or `unhealthy` for all states that are worse than healthy.
    pub state: Option<String>,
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
    #[error("state {state:?} is unknown: use {}", state_names())]
    State { state: String },
    #[error("limit {0} is out of range (1 to {MAX_LIMIT})")]
    Limit(usize),
}

/// State of a service or of its backend in one cluster, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ServiceState {
    /// External addresses are all down.
    Down,
    /// Endpoints are all unready, or there is no address.
    NotReady,
    /// External addresses are partly suspect or down.
    Suspect,
    /// Listed after all clusters that are not overloaded.
    Overloaded,
    /// Omitted from answers because of a directive.
    Drained,
    /// A part of the answers lists other clusters first, because of load or a gradual drain.
    Shedding,
    Healthy,
    /// The configuration does not allow the addresses of the load balancer to be published.
    Withheld,
    /// The cluster has the service but does not export it.
    NotExported,
}

impl ServiceState {
    const ALL: [ServiceState; 9] = [
        ServiceState::Down,
        ServiceState::NotReady,
        ServiceState::Suspect,
        ServiceState::Overloaded,
        ServiceState::Drained,
        ServiceState::Shedding,
        ServiceState::Healthy,
        ServiceState::Withheld,
        ServiceState::NotExported,
    ];

    pub fn name(self) -> &'static str {
        match self {
            ServiceState::Down => "down",
            ServiceState::NotReady => "notReady",
            ServiceState::Suspect => "suspect",
            ServiceState::Overloaded => "overloaded",
            ServiceState::Drained => "drained",
            ServiceState::Shedding => "shedding",
            ServiceState::Healthy => "healthy",
            ServiceState::Withheld => "withheld",
            ServiceState::NotExported => "notExported",
        }
    }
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
                let state = ServiceState::ALL.into_iter().find(|state| state.name() == name);
                state.map(StateFilter::Only).ok_or_else(|| ServiceFilterError::State { state: name.to_owned() })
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

fn state_names() -> String {
    ["unhealthy"].into_iter().chain(ServiceState::ALL.map(ServiceState::name)).collect::<Vec<_>>().join(", ")
}

/// Page of the matching services, sorted by namespace and name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServicePage {
    /// Services in the federation.
    pub total: usize,
    /// Services that match the filter.
    pub matching: usize,
    /// `matching` covers all services. False: the time limit was reached.
    pub complete: bool,
    pub services: Vec<ServiceSummary>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceSummary {
    pub namespace: String,
    pub name: String,
    /// Worst state among the clusters.
    pub state: ServiceState,
    pub clusters: Vec<BackendSummary>,
}

/// Backend of a service in one cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackendSummary {
    pub cluster: String,
    pub state: ServiceState,
    /// Reason why the cluster does not export the service, or has no external address for it.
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
    /// Number of probed external endpoints that are up. The next three fields count the other verdicts.
    pub up: usize,
    pub suspect: usize,
    pub down: usize,
    pub unknown: usize,
    /// Published load, from 0 to 1.
    pub load: Option<f64>,
    /// Percentage of the answers that list other clusters first.
    pub shed_percent: u8,
}

/// Keys of all services.
pub type KeyList = Pin<Box<dyn Future<Output = Vec<ServiceKey>> + Send>>;
/// Summaries in the order of the requested keys, without deleted services.
pub type SummaryList = Pin<Box<dyn Future<Output = Vec<ServiceSummary>> + Send>>;

/// Services that a list contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceScope {
    /// Services that a cluster exports or may export.
    Exported,
    /// All Services, including those that the clusters' export rules exclude. Most clusters have many of them.
    All,
}

/// Access to the services of the federation.
pub struct Overview {
    pub list_keys: Box<dyn Fn(ServiceScope) -> KeyList + Send + Sync>,
    pub summarize: Box<dyn Fn(Vec<ServiceKey>) -> SummaryList + Send + Sync>,
}

impl Overview {
    /// Returns the page of services that `filter` asks for.
    pub async fn find(&self, filter: &ServiceFilter) -> Result<ServicePage, ServiceFilterError> {
        let state = StateFilter::parse(filter.state.as_deref())?;
        let limit = filter.limit.unwrap_or(DEFAULT_LIMIT);
        if !(1..=MAX_LIMIT).contains(&limit) {
            return Err(ServiceFilterError::Limit(limit));
        }
        let start = Instant::now();
        let search = filter.search.trim().to_ascii_lowercase();
        // Somebody who searches for a service wants to know why it is not exported.
        let scope = match state {
            StateFilter::Only(ServiceState::NotExported) => ServiceScope::All,
            _ if !search.is_empty() => ServiceScope::All,
            StateFilter::Any | StateFilter::Unhealthy | StateFilter::Only(_) => ServiceScope::Exported,
        };
        let keys = (self.list_keys)(scope).await;
        let total = keys.len();
        let matches_search = |key: &ServiceKey| search.is_empty() || contains(key, &search);
        let found: Vec<ServiceKey> = keys.into_iter().filter(matches_search).collect();
        let cluster = filter.cluster.as_deref().filter(|name| !name.is_empty());
        if state == StateFilter::Any && cluster.is_none() {
            // Without these filters, only the services of this page need a summary.
            let matching = found.len();
            let page = found.into_iter().skip(filter.offset).take(limit).collect();
            return Ok(ServicePage { total, matching, complete: true, services: (self.summarize)(page).await });
        }
        let mut page = ServicePage { total, matching: 0, complete: true, services: Vec::new() };
        for keys in found.chunks(SERVICES_PER_REQUEST) {
            if start.elapsed() > SEARCH_TIMEOUT {
                page.complete = false;
                break;
            }
            for service in (self.summarize)(keys.to_vec()).await {
                let is_in = |name| service.clusters.iter().any(|backend| backend.cluster == name);
                if !state.matches(&service) || !cluster.is_none_or(is_in) {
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

/// Reports whether `SERVICE.NAMESPACE` contains `part`, which is in lower case.
fn contains(key: &ServiceKey, part: &str) -> bool {
    let (name, namespace) = (key.name.as_str(), key.namespace.as_str());
    name.contains(part)
        || namespace.contains(part)
        || (part.contains('.') && format!("{name}.{namespace}").contains(part))
}

/// Entry of the [`ChangeLog`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentChange {
    /// Sequence number, from 1 at the start of the process.
    pub number: u64,
    /// Time in UTC (RFC 3339).
    pub time: String,
    pub kind: ChangeKind,
    pub cluster: Option<String>,
    /// `NAMESPACE/SERVICE`
    pub service: Option<String>,
    pub text: String,
}

/// Recent changes, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentChanges {
    /// Number of the newest change. 0: there was none.
    pub last: u64,
    pub changes: Vec<RecentChange>,
}

/// Position in the change log from which to continue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesAfter {
    /// Number of the last change that the client knows.
    #[serde(default)]
    pub after: u64,
}

/// Log of the last 500 changes. The driver appends to it, and the admin server reads it.
#[derive(Debug, Default)]
pub struct ChangeLog(Mutex<ChangeLogState>);

#[derive(Debug, Default)]
struct ChangeLogState {
    last: u64,
    changes: VecDeque<RecentChange>,
}

impl ChangeLog {
    pub fn add(&self, kind: ChangeKind, cluster: Option<&str>, service: Option<&ServiceKey>, text: impl Into<String>) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.last += 1;
        if state.changes.len() >= MAX_CHANGES {
            state.changes.pop_front();
        }
        let number = state.last;
        state.changes.push_back(RecentChange {
            number,
            time: Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            kind,
            cluster: cluster.map(str::to_owned),
            service: service.map(ToString::to_string),
            text: text.into(),
        });
    }

    /// Returns the changes with a greater number than `since.after`.
    pub fn since(&self, since: ChangesAfter) -> RecentChanges {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = state.changes.iter().filter(|change| change.number > since.after).cloned().collect();
        RecentChanges { last: state.last, changes }
    }
}

#[cfg(test)]
mod tests {
    use signpost_core::model::Label;

    use super::*;

    fn key(n: usize) -> ServiceKey {
        let label = |text: &str| Label::parse(text).unwrap();
        ServiceKey { namespace: label(["shop", "web"][n % 2]), name: label(&format!("s{n}")) }
    }

    fn service(key: &ServiceKey) -> ServiceSummary {
        let n: usize = key.name.as_str()[1..].parse().unwrap();
        let backend = |cluster: &str, state| BackendSummary {
            cluster: cluster.to_owned(),
            state,
            reason: None,
            exposure: "loadBalancer".to_owned(),
            ready: true,
            addresses: vec![],
            inside: vec![],
            pods: None,
            up: 0,
            suspect: 0,
            down: 0,
            unknown: 0,
            load: None,
            shed_percent: 0,
        };
        let mut clusters =
            vec![backend("a", if n.is_multiple_of(10) { ServiceState::Drained } else { ServiceState::Healthy })];
        if n.is_multiple_of(100) {
            clusters.push(backend("b", ServiceState::Down));
        }
        let state = clusters.iter().map(|backend| backend.state).min().unwrap();
        ServiceSummary { namespace: key.namespace.to_string(), name: key.name.to_string(), state, clusters }
    }

    fn thousand_services() -> Overview {
        let mut keys: Vec<ServiceKey> = (0..1_000).map(key).collect();
        keys.sort();
        Overview {
            list_keys: Box::new(move |scope| {
                let mut keys = keys.clone();
                if scope == ServiceScope::All {
                    keys.push(key(1_000));
                }
                Box::pin(async move { keys })
            }),
            summarize: Box::new(|keys| Box::pin(async move { keys.iter().map(service).collect() })),
        }
    }

    fn names(services: &[ServiceSummary]) -> Vec<String> {
        services.iter().map(|service| format!("{}.{}", service.name, service.namespace)).collect()
    }

    #[tokio::test]
    async fn services_are_found_by_name_state_and_cluster() {
        let overview = thousand_services();
        let find = async |filter: ServiceFilter| overview.find(&filter).await.unwrap();
        let filter = |search: &str, state: Option<&str>, cluster: Option<&str>, offset, limit| ServiceFilter {
            search: search.to_owned(),
            state: state.map(str::to_owned),
            cluster: cluster.map(str::to_owned),
            offset,
            limit,
        };
        let all = find(ServiceFilter::default()).await;
        assert_eq!((all.total, all.matching, all.complete, all.services.len()), (1_000, 1_000, true, 100));
        assert_eq!(all.services[0].namespace, "shop");
        // A search covers services that are not exported, too.
        let some = find(filter("S99", None, None, 0, None)).await;
        assert_eq!((some.total, some.matching), (1_001, 11));
        assert_eq!(names(&find(filter("s1000", None, None, 0, None)).await.services), ["s1000.shop"]);
        assert_eq!(find(filter("", Some("notExported"), None, 0, None)).await.total, 1_001);
        let both = find(filter("s99.w", None, None, 0, None)).await;
        assert_eq!(names(&both.services), ["s99.web"]);
        assert_eq!(find(filter("web", None, None, 0, Some(1))).await.matching, 500);
        let unhealthy = find(filter("", Some("unhealthy"), None, 0, None)).await;
        assert_eq!((unhealthy.matching, unhealthy.services.len()), (100, 100));
        // A service with one cluster down and one drained matches both states.
        assert_eq!(find(filter("", Some("drained"), None, 0, None)).await.matching, 100);
        assert_eq!(find(filter("", Some("down"), None, 0, None)).await.matching, 10);
        assert_eq!(find(filter("", None, Some("b"), 0, None)).await.matching, 10);
        assert_eq!(find(filter("", None, Some("nowhere"), 0, None)).await.matching, 0);
        let [first, second] = [0, 5].map(|offset| filter("", Some("down"), None, offset, Some(5)));
        let pages = [names(&find(first).await.services), names(&find(second).await.services)].concat();
        assert_eq!(pages, names(&find(filter("", Some("down"), None, 0, None)).await.services));
    }

    #[tokio::test]
    async fn invalid_filters_are_rejected() {
        let overview = thousand_services();
        let error = async |filter: ServiceFilter| overview.find(&filter).await.unwrap_err().to_string();
        let misspelt = ServiceFilter { state: Some("dwon".to_owned()), ..ServiceFilter::default() };
        let names = "unhealthy, down, notReady, suspect, overloaded, drained, shedding, healthy, withheld, notExported";
        assert_eq!(error(misspelt).await, format!("state \"dwon\" is unknown: use {names}"));
        let limit = ServiceFilter { limit: Some(501), ..ServiceFilter::default() };
        assert_eq!(error(limit).await, "limit 501 is out of range (1 to 500)");
        for state in ServiceState::ALL {
            assert_eq!(serde_json::to_string(&state).unwrap(), format!("\"{}\"", state.name()));
        }
    }

    #[test]
    fn old_changes_are_dropped_and_numbers_continue() {
        let log = ChangeLog::default();
        assert_eq!(log.since(ChangesAfter::default()), RecentChanges { last: 0, changes: vec![] });
        for n in 0..MAX_CHANGES + 10 {
            log.add(ChangeKind::Service, Some("a"), Some(&key(n)), format!("change {n}"));
        }
        let all = log.since(ChangesAfter::default());
        assert_eq!((all.last as usize, all.changes.len()), (MAX_CHANGES + 10, MAX_CHANGES));
        assert_eq!(all.changes[0].number, 11);
        assert_eq!(all.changes[0].service.as_deref(), Some("shop/s10"));
        let new = log.since(ChangesAfter { after: all.last - 1 });
        assert_eq!(new.changes.len(), 1);
        assert_eq!(new.changes[0].text, format!("change {}", MAX_CHANGES + 9));
        assert!(log.since(ChangesAfter { after: all.last }).changes.is_empty());
    }
}
