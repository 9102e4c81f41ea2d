//! Names that the loss or the drain of clusters would leave without a working cluster, or without enough room.

use std::fmt;

use serde::{Deserialize, Serialize};
use signpost_core::control::{Doubt, LossVerdict, NameForecast};
use signpost_core::model::{ClusterId, FederatedKey, FederatedKeyError, count_of, sorted_unique};

use super::directives::hosts_with_only_backend;
use super::load::root_cause;
use super::services::{ServiceScope, service_keys};
use super::{Inspector, InspectorClient, SERVICES_PER_REQUEST, columns, strings};

/// Maximum number of names in a [`NameList`].
const MAX_LISTED_NAMES: usize = 10;

/// Query parameters of a request for a [`Forecast`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ForecastRequest {
    /// Names of the lost clusters, separated by commas.
    pub without: String,
    /// `NAMESPACE/SERVICE` or host name that a drain applies to. `None`: all names.
    pub service: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum ForecastError {
    #[error("the running server has no cluster {name:?}, only {}", known.join(", "))]
    UnknownCluster { name: String, known: Vec<String> },
    #[error("{0} is not synced, so the names that it serves are not known")]
    NotSynced(String),
    #[error(transparent)]
    InvalidName(#[from] FederatedKeyError),
}

/// Verdicts for the names that the lost clusters serve. Each name counts once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Forecast {
    /// Lost clusters.
    pub without: Vec<String>,
    /// Other clusters that are not synced. Their room does not count.
    pub unsynced: Vec<String>,
    /// Names without a working cluster, for all clients or for those of a fence.
    pub no_cluster: NameList,
    pub too_little_room: NameList,
    /// Names whose room is unknown, and that would move to fewer ready pods than they lose.
    pub fewer_pods: NameList,
    /// Other names whose room is unknown.
    pub unknown: NameList,
    /// Number of the names with enough room.
    pub surviving: usize,
}

/// Names with the same verdict.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameList {
    pub count: usize,
    /// First of these names.
    pub names: Vec<ListedName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedName {
    /// `NAMESPACE/SERVICE` or host name.
    pub name: String,
    /// Clusters that would get clients of the lost ones.
    pub receivers: Vec<String>,
    /// Sentence with the figures, or with the reason why there are none.
    pub reason: String,
}

impl Forecast {
    /// Judges the names in parts, so that updates run in between.
    pub async fn find(request: ForecastRequest, client: &InspectorClient) -> Result<Forecast, ForecastError> {
        let start = client.inspect(move |state| Forecast::start(state, &request)).await;
        let (mut forecast, keys) = start.transpose()?.unwrap_or_default();
        for keys in keys.chunks(SERVICES_PER_REQUEST) {
            let keys = keys.to_vec();
            let extended = client.inspect(move |state| forecast.extended(state, &keys)).await;
            forecast = extended.transpose()?.unwrap_or_default();
        }
        Ok(forecast)
    }

    /// Returns a forecast without names, and the names to judge.
    fn start(state: &Inspector<'_>, request: &ForecastRequest) -> Result<(Forecast, Vec<FederatedKey>), ForecastError> {
        let without = sorted_unique(request.without.split(',').map(str::to_owned));
        let lost = find_clusters(state, &without)?;
        let keys = match &request.service {
            Some(service) => drained_keys(state, &lost, service.parse()?),
            None => service_keys(state, ServiceScope::Exported),
        };
        let clusters = state.control.config().clusters_with_ids();
        let unsynced = clusters.filter(|(id, _)| !state.control.cluster(*id).is_synced);
        let unsynced = strings(unsynced.map(|(_, cluster)| &cluster.name));
        Ok((Forecast { without, unsynced, ..Forecast::default() }, keys))
    }

    fn extended(mut self, state: &Inspector<'_>, keys: &[FederatedKey]) -> Result<Forecast, ForecastError> {
        // A reload between two parts can change the IDs of the clusters.
        let lost = find_clusters(state, &self.without)?;
        for name in state.control.forecast_loss(&lost, keys, state.now) {
            self.add(state, name);
        }
        Ok(self)
    }

    fn add(&mut self, state: &Inspector<'_>, forecast: NameForecast) {
        let NameForecast { name, verdict, receivers, ready_pods } = forecast;
        let receivers = Vec::from_iter(receivers.into_iter().map(|cluster| state.cluster_name(cluster)));
        let places = receivers.join(", ");
        let (list, reason) = match verdict {
            LossVerdict::NoCluster if receivers.is_empty() => (&mut self.no_cluster, "for all clients".to_owned()),
            LossVerdict::NoCluster => (&mut self.no_cluster, format!("for some clients; others go to {places}")),
            LossVerdict::TooLittleRoom(shortage) if name.as_host().is_some() => {
                (&mut self.too_little_room, format!("{} {shortage} in {places}", shortage.service))
            }
            LossVerdict::TooLittleRoom(shortage) => (&mut self.too_little_room, format!("{shortage} in {places}")),
            LossVerdict::Unknown(mut doubt) => {
                if let Doubt::NoLoad(cluster, reason) = &mut doubt
                    && let Some((id, _)) = state.control.config().find_cluster(cluster)
                {
                    *reason = root_cause(state, id, reason.clone());
                }
                match ready_pods.filter(|pods| pods.are_few()) {
                    Some(pods) => (&mut self.fewer_pods, format!("moves {pods} in {places} ({doubt})")),
                    None => (&mut self.unknown, doubt.to_string()),
                }
            }
            LossVerdict::Survives => {
                self.surviving += 1;
                return;
            }
        };
        list.count += 1;
        if list.names.len() < MAX_LISTED_NAMES {
            list.names.push(ListedName { name: name.to_string(), receivers, reason });
        }
    }

    /// Reports whether a name is known to lose its last cluster or to lack room.
    pub fn has_failures(&self) -> bool {
        self.no_cluster.count + self.too_little_room.count > 0
    }

    /// Returns the lines that `drain` prints; empty if there is no reason to warn.
    pub fn warnings(&self) -> String {
        let clusters = self.without.join(", ");
        let mut text = String::new();
        let NameList { count, names } = &self.no_cluster;
        if *count > 0 {
            let more = if *count > names.len() { format!(" and {} more", count - names.len()) } else { String::new() };
            let names = strings(names.iter().map(|listed| &listed.name)).join(", ");
            let count = count_of(*count, "name");
            text += &format!("warning: {clusters} is the last working cluster of {count}: {names}{more}\n");
        }
        if self.too_little_room.count > 0 {
            text += &format!("warning: without {clusters}, too little room for {}", self.too_little_room);
        }
        if self.fewer_pods.count > 0 {
            text += &format!("note: without {clusters}, unknown room and fewer pods for {}", self.fewer_pods);
        }
        text
    }
}

impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lists = [
            ("No working cluster", &self.no_cluster),
            ("Too little room", &self.too_little_room),
            ("Unknown room and fewer pods", &self.fewer_pods),
            ("Unknown room", &self.unknown),
        ];
        let total = self.surviving + lists.iter().map(|(_, list)| list.count).sum::<usize>();
        writeln!(f, "The loss of {} would affect {}.", self.without.join(", "), count_of(total, "name"))?;
        if !self.unsynced.is_empty() {
            writeln!(f, "Not synced, and therefore not counted: {}.", self.unsynced.join(", "))?;
        }
        for (title, list) in lists.into_iter().filter(|(_, list)| list.count > 0) {
            write!(f, "\n{title} for {list}")?;
        }
        if self.surviving > 0 {
            let names = count_of(self.surviving, "name");
            writeln!(f, "\nEnough room for {names}, if the nodes can hold the autoscalers' maxima.")?;
        }
        Ok(())
    }
}

/// Writes the number of the names, and then one line for each.
impl fmt::Display for NameList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}:", count_of(self.count, "name"))?;
        let rows = Vec::from_iter(self.names.iter().map(|listed| [listed.name.clone(), listed.reason.clone()]));
        columns(f, "  ", &rows)?;
        if self.count > rows.len() {
            writeln!(f, "  and {} more", self.count - rows.len())?;
        }
        Ok(())
    }
}

/// Returns the IDs of the lost clusters. One that is not synced is an error, because it would seem to serve no name.
fn find_clusters(state: &Inspector<'_>, names: &[String]) -> Result<Vec<ClusterId>, ForecastError> {
    let config = state.control.config();
    let mut clusters = Vec::new();
    for name in names {
        let Some((id, _)) = config.clusters_with_ids().find(|(_, cluster)| cluster.name.as_str() == name) else {
            return Err(ForecastError::UnknownCluster { name: name.clone(), known: strings(config.cluster_names()) });
        };
        if !state.control.cluster(id).is_synced {
            return Err(ForecastError::NotSynced(name.clone()));
        }
        clusters.push(id);
    }
    Ok(clusters)
}

/// Returns the services and host names to which a drain of `key` in these clusters applies.
fn drained_keys(state: &Inspector<'_>, clusters: &[ClusterId], key: FederatedKey) -> Vec<FederatedKey> {
    let Some(service) = key.as_service() else { return vec![key] };
    let hosts = clusters.iter().flat_map(|cluster| hosts_with_only_backend(state, *cluster, service));
    sorted_unique(hosts.chain([key.clone()]))
}
