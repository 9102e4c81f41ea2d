//! Input and output of [`Control`](super::Control).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Lookup, LookupResult, ReplicaIdentity, ReporterSettings, ResolvedHostnames};
use crate::health::{AddressFamily, Probe, ProbeState};
use crate::index::{Object, Update};
use crate::model::latency::LatencyReport;
use crate::model::votes::ProbedEndpoint;
use crate::model::{ClusterId, FederatedKey, Label, Moment, ServiceKey};
use crate::settings::Config;
use crate::settings::HealthConfig;
use crate::table::{ChangedServices, GeoMap, Retired};
use crate::zonefile::ZoneData;

/// Input of `Control`, the state machine that turns cluster objects and probe results into DNS answers.
pub enum Event {
    /// Objects of a cluster were listed, changed or deleted.
    ClusterUpdate(ClusterId, Update),
    /// Time of the last watch event or bookmark from the cluster's API server; `None`: never. Send this event regularly,
    /// because it triggers the check whether the API server has become unresponsive.
    Contact(ClusterId, Option<Moment>),
    /// Objects of a cluster that an earlier process has saved. Their services are written to the record table at once.
    Restored(ClusterId, RestoredCluster),
    /// Results of the prober. Pass all available ones together, because they can change very many services.
    ProbeResults(Vec<ProbeUpdate>),
    /// Shortest time of the probes' TCP handshakes with some addresses of each cluster, during the last few seconds.
    ProbeTimes(Vec<(IpAddr, Duration)>),
    /// Result of an [`Action::Resolve`].
    BalancerNameResolved(Lookup, LookupResult),
    /// New configuration, which replaces the whole table at once. Later events must use its cluster IDs.
    SettingsChanged(Box<NewSettings>),
    /// Current wall-clock time, which can jump. It only decides when directives (such as drains) start and end.
    WallClock(Timestamp),
    /// The [next deadline](super::Control::next_deadline) has passed.
    Timeout,
    /// Request to write changed services to the record table. One such event writes a few hundred of them at most.
    Compile,
}

/// I/O that the state machine `Control` asks its caller to perform. A caller without a network can ignore all actions.
pub enum Action {
    /// List the cluster's objects again, to confirm a mass deletion that was postponed as a precaution.
    Relist(ClusterId),
    /// List the cluster's ConfigMaps with votes on endpoint health again.
    RelistReports(ClusterId),
    /// Tell the task that reads the cluster which Signpost replicas are running, so that it prefers their health votes.
    SelectReplicas(ClusterId, BTreeSet<Arc<str>>),
    /// Pass a command to the task that probes endpoints. The first command is always [`ProberCommand::Configure`].
    Probe(ProberCommand),
    /// Stop all probes.
    StopProber,
    /// Start to publish this instance's votes on endpoint health, beginning with none. This replaces earlier votes.
    StartReporter(Box<ReporterSettings>, ReplicaIdentity),
    /// Change the votes on endpoint health that this instance publishes.
    WriteReport(VoteUpdate),
    StopReporter,
    /// Look up the addresses of a load balancer, and reply with [`Event::BalancerNameResolved`].
    Resolve(Lookup),
    /// Write a new snapshot of the cluster soon.
    SaveSnapshot(ClusterId),
    /// Update the server's status, because more clusters [are synced](super::TrackedCluster::is_synced) now.
    ReportSynced,
    /// Count in the metrics that an update of this cluster exceeded a size limit, such as the number of objects.
    CountExceededLimit(ClusterId),
    /// Show a change on the status page.
    Notify(Change),
    /// Update the DNSEndpoint objects of these services. Only `signpost publish` gets this action.
    Publish(ChangedServices),
    /// Verify and apply the dynamic updates that other instances have stored in a cluster.
    ReadAcmeUpdates(ClusterId, Update),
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
    /// Identity under which this instance publishes its health votes. Only used if the change restarts the publishing.
    pub replica: ReplicaIdentity,
}

/// Objects of a cluster as an earlier process has saved them.
pub struct RestoredCluster {
    pub written: Timestamp,
    pub hostnames: ResolvedHostnames,
    pub objects: Vec<Object>,
    /// Services that are not ready, because their EndpointSlices did not arrive in time.
    pub overdue: Vec<ServiceKey>,
    /// Endpoints that have answered a health probe at least once, in the form of [`ProbedEndpoint::to_text`].
    pub reached_endpoints: Vec<String>,
}

/// Command from the health monitor to the task that probes endpoints.
#[derive(Debug)]
pub enum ProberCommand {
    Start(Probe),
    /// Records that the cluster has an endpoint at the target of this probe. If several clusters share a target, each probe
    /// counts against the rate limit of only one of them.
    AddCluster(Probe, Label),
    Stop(Probe),
    /// Probes a target sooner because another cluster votes Down, see [`hurry`](crate::health::ProbeHistory::hurry).
    Hurry(Probe),
    /// Discards past results from the [failure rate](crate::health::ProbeHistory::reset_failure_rate) of all probe targets
    /// of an address family, because this instance's own network had failed.
    ResetFailureRates(AddressFamily),
    Configure(HealthConfig),
}

/// Changed state of a probed target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeUpdate {
    pub probe: Probe,
    pub state: ProbeState,
}

/// Change of the votes or round-trip times that this instance publishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoteUpdate {
    /// New vote on an endpoint: up, down, or `None` to withdraw the vote.
    Vote(ProbedEndpoint, Option<bool>),
    /// Request to write all votes again, because the written objects were deleted or changed.
    Republish,
    /// Round-trip times to send with the heartbeat.
    Latency(LatencyReport),
}

/// Entry in the status page's list of recent changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub kind: ChangeKind,
    /// Affected cluster; `None` if the change concerns this instance.
    pub cluster: Option<Label>,
    pub service: Option<FederatedKey>,
    pub text: String,
}

/// Category of an entry in the status page's list of recent changes.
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
