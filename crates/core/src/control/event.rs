//! Input and output of [`Control`](super::Control).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{ControlMemory, Lookup, LookupResult, ReplicaIdentity, ReporterSettings};
use crate::health::{AddressFamily, Probe, ProbeState};
use crate::index::{Object, ObjectKey, Update};
use crate::model::directive::DirectiveNamespace;
use crate::model::votes::ProbedEndpoint;
use crate::model::{ClusterId, FederatedKey, Label, Moment, ServiceKey};
use crate::settings::Config;
use crate::settings::HealthConfig;
use crate::table::{GeoMap, Retired};
use crate::zonefile::ZoneData;

/// Input of the state machine.
pub enum Event {
    /// Objects of a cluster were listed, changed or deleted.
    ClusterUpdate(ClusterId, Update),
    /// Time of the cluster's last event or bookmark, if there was any. Pass it regularly: only this event makes a synced
    /// cluster with an API server unresponsive, or responsive again.
    Contact(ClusterId, Option<Moment>),
    /// Namespace from which the cluster's next directives were read.
    DirectiveNamespace(ClusterId, DirectiveNamespace),
    /// Snapshot of an earlier process. Its services are compiled at once.
    Restored(ClusterId, RestoredCluster),
    /// State of the process that this one replaces. It follows the [`Event::Restored`] of all clusters of that process,
    /// and is compiled at once.
    HandedOver(Box<ControlMemory>),
    /// Directives of the predecessor for a cluster that this process lists itself, with the UIDs of the namespaces in which
    /// they were read.
    InheritedDirectives(ClusterId, Vec<Object>, BTreeMap<ObjectKey, Arc<str>>),
    /// Results of the prober. Pass all available ones together, because they can change very many services.
    ProbeResults(Vec<ProbeUpdate>),
    /// Result of an [`Action::Resolve`].
    BalancerNameResolved(Lookup, LookupResult),
    /// New configuration, which replaces the whole table at once. Later events must use its cluster IDs.
    SettingsChanged(Box<NewSettings>),
    /// Current time of the wall clock, which may have been set. Only the start and end times of directives refer to it.
    WallClock(Timestamp),
    /// The [next deadline](super::Control::next_deadline) has passed.
    Timeout,
    /// Request to write changed services to the table. One turn writes a few hundred of them at most.
    Compile,
}

/// I/O that the driver has to perform. A driver without a network can ignore all actions.
pub enum Action {
    /// List the cluster's objects again, to confirm held deletions.
    Relist(ClusterId),
    /// List the cluster's vote reports again.
    RelistReports(ClusterId),
    /// Prefer these running replicas when reading the cluster's vote reports.
    SelectReplicas(ClusterId, BTreeSet<Arc<str>>),
    /// Pass a command to the prober. The first one is [`ProberCommand::Configure`].
    Probe(ProberCommand),
    /// Stop all probes.
    StopProber,
    /// Start to publish a new, empty vote report of this instance. It replaces the previous one.
    StartReporter(Box<ReporterSettings>, ReplicaIdentity),
    /// Change the vote report of this instance.
    WriteReport(VoteUpdate),
    StopReporter,
    /// Look up the addresses of a load balancer, and reply with [`Event::BalancerNameResolved`].
    Resolve(Lookup),
    /// Write a new snapshot of the cluster soon.
    SaveSnapshot(ClusterId),
    /// Report that further clusters [are synced](super::TrackedCluster::is_synced).
    ReportSynced,
    /// Count an update of the cluster that has exceeded a limit.
    CountExceededLimit(ClusterId),
    /// Show a change on the status page.
    Notify(Change),
    /// Free a replaced table once no reader uses it.
    Release(Retired),
    /// Return free memory to the operating system.
    TrimMemory,
}

/// Configuration with the content of the files that it names.
pub struct NewSettings {
    pub config: Arc<Config>,
    /// Zone files in the order of `config.zones`.
    pub zones: Arc<Vec<ZoneData>>,
    pub geo_map: GeoMap,
    /// Identity to use if the configuration starts a new vote report.
    pub replica: ReplicaIdentity,
}

/// Objects of a cluster as an earlier process has saved them.
pub struct RestoredCluster {
    pub written: Timestamp,
    pub objects: Vec<Object>,
    /// Services that are not ready, because their EndpointSlices did not arrive in time.
    pub overdue: Vec<ServiceKey>,
    /// UIDs of the namespaces in which the directives were read.
    pub directive_namespaces: BTreeMap<ObjectKey, Arc<str>>,
    /// Endpoints that the probes have reached, in the form of [`ProbedEndpoint::to_text`].
    pub reached_endpoints: Vec<String>,
}

/// Command from the health monitor.
#[derive(Debug)]
pub enum ProberCommand {
    Start(Probe),
    /// Adds a cluster whose Services ask for a started probe. The probe counts for the limits of one of its clusters.
    AddCluster(Probe, Label),
    Stop(Probe),
    /// Calls [`hurry`](crate::health::ProbeHistory::hurry) for a target.
    Hurry(Probe),
    /// Calls [`reset_failure_rate`](crate::health::ProbeHistory::reset_failure_rate) for all targets of a family.
    ResetFailureRates(AddressFamily),
    Configure(HealthConfig),
}

/// Changed state of a probed target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeUpdate {
    pub probe: Probe,
    pub state: ProbeState,
}

/// Change of this instance's votes on endpoint health.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoteUpdate {
    /// New vote on an endpoint: up, down, or `None` to withdraw the vote.
    Vote(ProbedEndpoint, Option<bool>),
    /// Request to write all votes again, because the written objects were deleted or changed.
    Republish,
}

/// Entry for the list of recent changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    /// Affected cluster; `None` if the change concerns this instance.
    pub cluster: Option<Label>,
    pub service: Option<FederatedKey>,
    pub text: String,
}

/// Subject of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ChangeKind {
    /// Connection to the cluster's API server.
    Cluster,
    Service,
    Health,
    Directive,
    Configuration,
}
