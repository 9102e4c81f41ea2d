//! Input and output of [`Control`](super::Control).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use super::{Lookup, LookupResult, ResolvedHostnames};
use crate::dns::zonefile::ZoneData;
use crate::health::{ProbeUpdate, ProberCommand, SavedHealth, SavedWait};
use crate::history::TrafficEvent;
use crate::index::{Object, Update};
use crate::load::SavedLoads;
use crate::model::health::Ballot;
use crate::model::{ClusterId, Moment, ServiceKey};
use crate::settings::Config;
use crate::table::{ChangedServices, GeoMap, Retired};

/// Input of `Control`, the state machine that turns cluster objects and probe results into DNS answers.
pub enum Event {
    /// Objects of a cluster were listed, changed or deleted.
    ClusterUpdate(ClusterId, Update),
    /// Time of the last watch event or bookmark from the cluster's API server; `None`: never. Send this event regularly,
    /// because it triggers the check whether the API server has become unresponsive.
    Contact(ClusterId, Option<Moment>),
    /// Number of Services that the cluster's peer still reports as ready, because most of them became unready at once.
    HeldReadiness(ClusterId, usize),
    /// Time since the cluster's peer last saw the status of an autoscaler change.
    AutoscalerStatusAge(ClusterId, Duration),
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
    /// No further event may follow, so failovers must not wait for related ones.
    Stop,
}

/// I/O that the state machine `Control` asks its caller to perform. A caller without a network can ignore all actions.
pub enum Action {
    /// List the cluster's objects again, to confirm a mass deletion that was postponed as a precaution.
    Relist(ClusterId),
    /// Pass a command to the task that sends probes. The first command is always [`ProberCommand::Configure`].
    Probe(ProberCommand),
    /// Stop all probes.
    StopProber,
    /// Write this ballot into the cluster for which this instance [votes](Config::own_voter).
    WriteBallot(Ballot),
    /// Look up the addresses of a load balancer, and reply with [`Event::BalancerNameResolved`].
    Resolve(Lookup),
    /// Write a new snapshot of the cluster soon.
    SaveSnapshot(ClusterId),
    /// Update the server's status, because a cluster [is synced](super::TrackedCluster::is_synced) now, or no longer
    /// uses its snapshot.
    ReportSynced,
    /// Count in the metrics that an update of this cluster exceeded a size limit, such as the number of objects.
    CountExceededLimit(ClusterId),
    /// Add a failover, an overload or a recovery to the history. It is already logged.
    Record(TrafficEvent),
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
}

/// Objects of a cluster as an earlier process has saved them, or as a peer last saw them.
#[derive(Default)]
pub struct RestoredCluster {
    pub written: Timestamp,
    /// True if the cluster was unresponsive. It stays so until its first contact.
    pub was_unresponsive: bool,
    pub hostnames: ResolvedHostnames,
    pub objects: Vec<Object>,
    /// Services that are not ready, because their EndpointSlices did not arrive in time.
    pub overdue: Vec<ServiceKey>,
    pub health: Vec<SavedHealth>,
    pub waits: Vec<SavedWait>,
    pub loads: SavedLoads,
}
