//! Loads and overloads, as `explain`, `status` and the list of services show them.

use std::collections::BTreeSet;
use std::{fmt, slice};

use serde::{Deserialize, Serialize};
use signpost_core::control::Overload;
use signpost_core::index::ObjectKind;
use signpost_core::load::{LoadSource, Measurement, NoLoad, services_behind};
use signpost_core::model::{ClusterBackend, ClusterId, FederatedKey, ServiceKey, count_of};

use super::{Inspector, age, strings};

/// Subject of a ClusterLoad in a sentence.
const WHOLE_CLUSTER: &str = "the whole cluster";

/// Load of a Service or of a whole cluster with its source, or the reason why there is none.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedLoad {
    pub cluster: String,
    /// Service as `NAMESPACE/SERVICE`. `None`: the load is that of the whole cluster.
    pub service: Option<String>,
    /// Load from 0 to 2, where 1 is the target of an autoscaler. `None`: there is none, so the cluster takes no clients.
    pub load: Option<f64>,
    /// Source of the load, such as "2 of 3 pods ready, from the autoscaler cart", or the reason why there is none.
    pub basis: String,
    /// Time until a published load expires if it is not updated.
    pub expires_seconds: Option<f64>,
}

impl ExplainedLoad {
    /// Returns the loads that count for a name in `clusters`. Returns nothing if no autoscaler or published load concerns the
    /// name in any of them.
    pub(super) fn of_name(
        state: &Inspector<'_>,
        name: &FederatedKey,
        backends: &[ClusterBackend],
        clusters: &[ClusterId],
    ) -> Vec<ExplainedLoad> {
        let mut found = Vec::new();
        for &cluster in clusters {
            for service in services_in(cluster, name, backends) {
                match measure(state, cluster, service) {
                    // A ClusterLoad has an entry of its own.
                    Err(NoLoad::NoService | NoLoad::ClusterLoad) => {}
                    result => found.push((cluster, Some(service), result)),
                }
            }
            if let Some(measurement) = state.control.loads().measure_cluster(cluster, state.now) {
                found.push((cluster, None, Ok(measurement)));
            }
        }
        if found.iter().all(|(_, _, result)| matches!(result, Err(NoLoad::NoAutoscaler | NoLoad::NotRead))) {
            return Vec::new();
        }
        found.iter().map(|(cluster, service, result)| ExplainedLoad::new(state, *cluster, *service, result)).collect()
    }

    fn new(
        state: &Inspector<'_>,
        cluster: ClusterId,
        service: Option<&ServiceKey>,
        result: &Result<Measurement, NoLoad>,
    ) -> ExplainedLoad {
        let mut expires_seconds = None;
        let basis = match result.as_ref().map(|measurement| &measurement.source) {
            Ok(LoadSource::Autoscaler { name, scale }) => {
                format!("{} of {} pods ready, from the autoscaler {name}", scale.ready_pods, scale.replicas)
            }
            Ok(LoadSource::Published { utilization, until }) => {
                expires_seconds = Some((*until - state.now).as_secs_f64());
                let kind = if service.is_some() { "ServiceLoad" } else { "ClusterLoad" };
                format!("published as {} by a {kind}", utilization.fraction())
            }
            Err(reason) => reason.to_string(),
        };
        ExplainedLoad {
            cluster: state.cluster_name(cluster),
            service: service.map(ToString::to_string),
            load: result.as_ref().ok().map(|measurement| measurement.load.ratio()),
            basis,
            expires_seconds,
        }
    }
}

impl fmt::Display for ExplainedLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExplainedLoad { cluster, service, load, basis, expires_seconds } = self;
        let subject = service.as_deref().unwrap_or(WHOLE_CLUSTER);
        match load {
            Some(load) => write!(f, "{cluster}: {load:.2} for {subject}, {basis}")?,
            None => write!(f, "{cluster}: none for {subject}: {basis}")?,
        }
        if let Some(seconds) = expires_seconds {
            write!(f, ", expires in {}", age(*seconds))?;
        }
        Ok(())
    }
}

/// Summary of the loads that count for a name in one cluster.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NameLoad {
    /// Highest load of the name's Services and of the whole cluster.
    pub highest: Option<f64>,
    /// True if one of the Services, or the whole cluster, offers answers to other clusters.
    pub is_overloaded: bool,
    /// True if such an offer follows from a published load, which counts even where autoscalers do not.
    pub has_published_overload: bool,
}

impl NameLoad {
    pub fn new(
        state: &Inspector<'_>,
        cluster: ClusterId,
        name: &FederatedKey,
        backends: &[ClusterBackend],
    ) -> NameLoad {
        let loads = state.control.loads();
        let is_overloaded = loads.passes(cluster, None) > 0.0;
        let mut highest = loads.measure_cluster(cluster, state.now).map(|measurement| measurement.load);
        let mut summary = NameLoad { highest: None, is_overloaded, has_published_overload: is_overloaded };
        for service in services_in(cluster, name, backends) {
            let measurement = measure(state, cluster, service).ok();
            highest = highest.max(measurement.as_ref().map(|measurement| measurement.load));
            if loads.passes(cluster, Some(service)) > 0.0 {
                summary.is_overloaded = true;
                summary.has_published_overload |= measurement.is_some_and(|measurement| !measurement.is_autoscaled());
            }
        }
        NameLoad { highest: highest.map(|load| load.ratio()), ..summary }
    }
}

/// Service or whole cluster that offers a share of its answers to other clusters.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OverloadStatus {
    pub cluster: String,
    /// Service as `NAMESPACE/SERVICE`. `None`: the whole cluster is overloaded.
    pub service: Option<String>,
    /// Load from 0 to 2. `None`: it is no longer known, and the clients are returning.
    pub load: Option<f64>,
    /// Percentage of its answers that the cluster offers to the others.
    pub offered_percent: u8,
    /// Percentage of its answers that the receivers take.
    pub passes_percent: u8,
    /// Clusters that take answers. Empty: the clients stay.
    pub receivers: Vec<String>,
    /// Sentence with these facts, without the name of the cluster.
    pub text: String,
}

impl From<&Overload> for OverloadStatus {
    fn from(overload: &Overload) -> OverloadStatus {
        let passes_percent = share_percent(overload.moved);
        let receivers = strings(&overload.receivers);
        let load = overload.measurement.as_ref().map_or("its load is no longer known".to_owned(), ToString::to_string);
        let effect = if receivers.is_empty() {
            "no other cluster takes its clients".to_owned()
        } else {
            describe_passing(passes_percent, &receivers)
        };
        OverloadStatus {
            cluster: overload.cluster.to_string(),
            service: overload.service.as_ref().map(ToString::to_string),
            load: overload.measurement.as_ref().map(|measurement| measurement.load.ratio()),
            offered_percent: share_percent(overload.passes),
            passes_percent,
            receivers,
            text: format!("{} is overloaded ({load}); {effect}", subject(overload)),
        }
    }
}

/// Returns the problems with load in a cluster: overloads whose clients stay, and annotations that name a missing autoscaler.
pub(super) fn load_problems(state: &Inspector<'_>, id: ClusterId) -> Vec<String> {
    let cluster = state.control.config().cluster(id);
    let mut problems = Vec::new();
    let mut stuck =
        state.control.overloads().iter().filter(|overload| overload.cluster == cluster.name && overload.is_stuck());
    if let Some(first) = stuck.next() {
        let others = same_for(stuck.count());
        problems.push(format!("{} is overloaded, and no other cluster takes its clients{others}", subject(first)));
    }

    if state.control.index().is_synced(id) {
        let annotated = state.control.loads().annotated_services();
        let mut missing = annotated.filter_map(|service| match measure(state, id, service) {
            Err(reason @ NoLoad::MissingAutoscaler(_)) => Some((service, reason)),
            _ => None,
        });
        if let Some((service, reason)) = missing.next() {
            problems.push(format!("Service {service} has no load: {reason}{}", same_for(missing.count())));
        }
    }
    problems
}

/// Returns the end of a sentence that also applies to `count` other Services.
fn same_for(count: usize) -> String {
    if count == 0 { String::new() } else { format!(" (the same for {})", count_of(count, "other Service")) }
}

fn subject(overload: &Overload) -> String {
    overload.service.as_ref().map_or(WHOLE_CLUSTER.to_owned(), ToString::to_string)
}

pub(super) fn describe_passing(percent: u8, receivers: &[String]) -> String {
    format!("passes {percent} % of its answers on to {}", receivers.join(", "))
}

/// Rounds a share from 0 to 1 to a percentage. Only the share 0 gives 0.
pub(super) fn share_percent(share: f64) -> u8 {
    ((100.0 * share).round() as u8).max(u8::from(share > 0.0))
}

fn measure(state: &Inspector<'_>, cluster: ClusterId, service: &ServiceKey) -> Result<Measurement, NoLoad> {
    let result = state.control.loads().measure(cluster, service, state.control.index(), state.now);
    result.map_err(|reason| root_cause(state, cluster, reason))
}

/// Replaces a `reason` that says that an autoscaler does not exist, if the cluster's source cannot know that.
pub(super) fn root_cause(state: &Inspector<'_>, cluster: ClusterId, reason: NoLoad) -> NoLoad {
    let kind = ObjectKind::Autoscaler;
    let is_read = kind.is_read_from(state.control.config().cluster(cluster)) && !state.source(cluster).is_missing(kind);
    match reason {
        NoLoad::NoAutoscaler | NoLoad::MissingAutoscaler(_) if !is_read => NoLoad::NotRead,
        reason => reason,
    }
}

/// Returns the Services whose load counts for a name in `cluster`.
fn services_in<'a>(
    cluster: ClusterId,
    name: &'a FederatedKey,
    backends: &'a [ClusterBackend],
) -> BTreeSet<&'a ServiceKey> {
    let in_cluster = backends.iter().filter(|backend| backend.cluster == cluster);
    in_cluster.flat_map(|backend| services_behind(name, slice::from_ref(backend))).collect()
}
