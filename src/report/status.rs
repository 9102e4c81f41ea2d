//! Status of a running server, as JSON and as a table.

mod control_plane;
mod names;

use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use signpost_core::directives::DirectiveSubject;
use signpost_core::health::{AddressState, HealthMonitor, VoterStatus};
use signpost_core::index::ObjectKind;
use signpost_core::model::health::ProbedAddress;
use signpost_core::model::{ClusterId, Health, Label, Reason, count_of};
use signpost_core::settings::Schema;

pub use self::control_plane::ControlPlaneStatus;
pub use self::names::{NameExamples, NameSummary};
use super::directives::DirectiveStatus;
use super::load::{OverloadStatus, load_problems};
use super::{Inspector, age, ago, columns, describe_address, describe_view, notes, strings};
use crate::health::instance_name;

const ROUTE_KINDS: [ObjectKind; 4] =
    [ObjectKind::HttpRoute, ObjectKind::GrpcRoute, ObjectKind::TlsRoute, ObjectKind::Ingress];

/// Maximum length of [`ServerStatus::overloads`].
const MAX_OVERLOADS: usize = 10;

/// Parameters of `GET /status`.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub struct StatusRequest {
    /// True if the [`NameExamples`] may stay empty. The status page asks often, and has its own list of names.
    #[serde(default)]
    pub brief: bool,
}

/// Status of the server and its clusters, verdicts on probed addresses, and directives.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerStatus {
    pub version: String,
    /// Name of the pod or of the machine.
    pub instance: String,
    pub uptime_seconds: u64,
    /// Reasons why the server is not ready. Empty: it is ready.
    pub not_ready: Vec<String>,
    /// Parts of the configuration that are valid but probably not intended.
    #[serde(default)]
    pub warnings: Vec<String>,
    pub zones: Vec<ZoneStatus>,
    pub listeners: Vec<ListenerStatus>,
    /// Current problems that concern no single cluster.
    #[serde(default)]
    pub problems: Vec<String>,
    /// Services, namespaces and host names with records in the table, summed over all zones.
    pub names: u64,
    #[serde(flatten)]
    pub name_summary: NameSummary,
    pub clusters: Vec<ClusterStatus>,
    /// Summary of the health probes. `None`: probes are off.
    pub health: Option<HealthSummary>,
    pub directives: Vec<DirectiveStatus>,
    /// Worst overloads, first those whose clients no cluster takes.
    #[serde(default)]
    pub overloads: Vec<OverloadStatus>,
    /// Number of further overloads.
    #[serde(default)]
    pub overloads_omitted: usize,
    /// Status of `signpost federate`. `None`: the configuration has no address for it.
    #[serde(default)]
    pub federation: Option<ControlPlaneStatus>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ZoneStatus {
    /// Absolute name, with the final dot.
    pub name: String,
    /// Schema of the zone in the configuration: `federation`, `mcs`, `hosts` or `static`.
    pub schema: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ListenerStatus {
    /// Address, with a scheme if the transport is encrypted: `tls://0.0.0.0:853`.
    pub address: String,
    /// `external`, `internal to CLUSTER`, `by source address` or `by certificate`.
    pub view: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub name: String,
    pub state: SyncState,
    /// Address of the peer from which the cluster is read. `problems` says why a link is down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// Write time (RFC 3339) of the disk snapshot that the data comes from. `None`: the data is from the API server.
    pub snapshot_time: Option<String>,
    /// Time since the last watch event or bookmark. `None`: no contact since this process started.
    pub contact_age_seconds: Option<f64>,
    pub region: Option<String>,
    pub availability_zones: Vec<String>,
    /// Coordinates of the region in degrees north and east, if known.
    pub latitude: Option<f64>,
    pub longitude: Option<f64>,
    /// A directive drains the whole cluster.
    pub drained: bool,
    /// True if all probed addresses of the cluster fail. Answers may still contain them; `problems` then gives the reason.
    #[serde(default)]
    pub failed: bool,
    /// Number of probed addresses that are suspect or down.
    pub failing_addresses: usize,
    /// True if the cluster missed the deadline for its first sync. Until that deadline, unknown names get SERVFAIL, because
    /// the cluster might have them. Afterwards they get NXDOMAIN.
    #[serde(default)]
    pub absent: bool,
    /// True if the API server has sent nothing for 60 s. The cluster then comes last among equally preferred ones.
    #[serde(default)]
    pub unresponsive: bool,
    /// Number of Services read from the cluster, including those kept only for ServiceExports or routes to refer to.
    pub services: u64,
    pub endpoint_slices: u64,
    /// Number of Gateway API routes and Ingresses. `None`: no zone is configured to serve their host names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<u64>,
    /// Current problems, each in one sentence. A problem disappears with its cause.
    pub problems: Vec<String>,
    /// Facts that need no action but can explain missing names, each in one sentence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Signpost instances that vote on health for this cluster. `None`: the cluster does not vote.
    pub voter: Option<VoterReplicas>,
    /// Round-trip times that were measured from this cluster, by the name of the other cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub round_trip_milliseconds: BTreeMap<String, f64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SyncState {
    Synced,
    /// Restored from the snapshot on disk and not yet confirmed by the API server.
    FromSnapshot,
    /// Cluster without data. A name that only this cluster could have is answered with SERVFAIL, or with NXDOMAIN
    /// if the cluster is [absent](ClusterStatus::absent).
    NotSynced,
}

impl SyncState {
    /// Returns the state of a cluster. `snapshot_time` is set while some of its objects come from a snapshot.
    pub fn new(snapshot_time: Option<Timestamp>, is_synced: bool) -> SyncState {
        match (snapshot_time, is_synced) {
            (Some(_), _) => SyncState::FromSnapshot,
            (None, true) => SyncState::Synced,
            (None, false) => SyncState::NotSynced,
        }
    }
}

/// Instances of a cluster whose ballots count. A ballot holds all health votes of one instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VoterReplicas {
    pub counted: u64,
    /// Age of the newest of these ballots.
    pub ballot_age_seconds: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HealthSummary {
    /// Rule for deciding that an address is down: `local` (this instance alone) or `majority` (of voting clusters).
    pub quorum: String,
    /// Number of probed addresses with the verdict up. `suspect` and `down` count the others.
    pub up: u64,
    pub suspect: u64,
    pub down: u64,
    /// True if this instance's ballot, which holds all its health votes, comes back from the API server, so that other
    /// instances can read it too. `None`: it decides alone, without voting.
    pub own_ballot_counted: Option<bool>,
}

impl ServerStatus {
    /// Builds the status from `state`. The caller fills in `not_ready` and `federation`, which `state` does not have.
    pub fn new(state: &Inspector<'_>) -> ServerStatus {
        let config = state.control.config();
        let now = state.now;
        let voters = state.control.health().map(HealthMonitor::voters).unwrap_or_default();
        let zones = config
            .zones
            .iter()
            .map(|zone| ZoneStatus { name: zone.name.to_string(), schema: schema_word(zone.schema).to_owned() });
        let listeners = config.listeners.iter().map(|listener| ListenerStatus {
            address: describe_address(listener),
            view: describe_view(listener.policy.view, config),
        });

        let mut clusters = Vec::new();
        for ((id, _), claim_problem) in config.clusters_with_ids().zip(notes::claim_problems(state)) {
            clusters.push(ClusterStatus::new(state, id, &voters, claim_problem));
        }
        for (id, note) in notes::unserved_hosts(state) {
            clusters[id.index()].notes.push(note);
        }

        let mut problems = Vec::new();
        match state.control.hostnames().unresolved_count() {
            0 => {}
            1 => problems.push("a load balancer's host name cannot be resolved".to_owned()),
            count => problems.push(format!("{count} host names of load balancers cannot be resolved")),
        }
        if let Some(problem) = state.control.health().and_then(misconfigured_probes) {
            problems.push(problem);
        }

        let directives = state.control.directives().tracked(now);
        ServerStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            instance: instance_name(),
            uptime_seconds: now.0.as_secs(),
            not_ready: Vec::new(),
            warnings: if config.is_publishing { Vec::new() } else { strings(config.location_warnings()) },
            zones: zones.collect(),
            listeners: listeners.collect(),
            problems,
            names: state.control.publisher().name_count() as u64,
            name_summary: NameSummary::new(state.control.publisher()),
            clusters,
            health: state.control.health().map(HealthSummary::new),
            directives: directives.iter().map(|tracked| DirectiveStatus::new(state, tracked)).collect(),
            overloads: state.control.worst_overloads(MAX_OVERLOADS).into_iter().map(OverloadStatus::from).collect(),
            overloads_omitted: state.control.overloads().len().saturating_sub(MAX_OVERLOADS),
            federation: None,
        }
    }

    /// Builds the status like [`new`](Self::new), with examples of names unless the request is brief.
    pub fn for_request(state: &Inspector<'_>, request: StatusRequest) -> ServerStatus {
        let mut status = ServerStatus::new(state);
        if !request.brief {
            status.name_summary.find_examples(state.control.publisher());
        }
        status
    }

    /// Reports whether the server answers queries although it has no data from any cluster yet. `/readyz` waits for data
    /// only until `limits.syncWait` has passed.
    pub fn has_no_data(&self) -> bool {
        !self.clusters.is_empty() && self.clusters.iter().all(|cluster| cluster.state == SyncState::NotSynced)
    }
}

/// Returns the value of the key `schema`.
pub(super) fn schema_word(schema: Schema) -> &'static str {
    match schema {
        Schema::Federation => "federation",
        Schema::Mcs => "mcs",
        Schema::Hosts => "hosts",
        Schema::Static => "static",
    }
}

impl fmt::Display for ServerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ready = match self.not_ready.as_slice() {
            [] if self.has_no_data() => "answering without data: no cluster is synced".to_owned(),
            [] => "ready".to_owned(),
            reasons => format!("not ready: {}", reasons.join(", ")),
        };
        write!(f, "{}", self.name_summary)?;
        writeln!(f, "signpost {}, up {}, {ready}", self.version, age(self.uptime_seconds as f64))?;
        let zones = self.zones.iter().map(|zone| format!("{} ({})", zone.name, zone.schema));
        let hosts = if self.zones.iter().any(|zone| zone.schema == "hosts") { "hosts, " } else { "" };
        let names = count_of(self.names, "name");
        writeln!(f, "zones      {}; {names} of {hosts}services and namespaces", list_or_none(zones.collect()))?;
        let listeners = self.listeners.iter().map(|listener| format!("{} {}", listener.address, listener.view));
        writeln!(f, "listeners  {}", list_or_none(listeners.collect()))?;
        if let Some(health) = &self.health {
            writeln!(f, "health     {health}")?;
        }

        for warning in &self.warnings {
            writeln!(f, "warning    {warning}")?;
        }
        for directive in &self.directives {
            writeln!(f, "directive  {directive}")?;
        }
        for overload in &self.overloads {
            writeln!(f, "overload   {}: {}", overload.cluster, overload.text)?;
        }
        if self.overloads_omitted > 0 {
            writeln!(f, "overload   and {} more", self.overloads_omitted)?;
        }
        for problem in &self.problems {
            writeln!(f, "problem    {problem}")?;
        }
        for cluster in &self.clusters {
            for problem in &cluster.problems {
                writeln!(f, "problem    {}: {problem}", cluster.name)?;
            }
        }
        for cluster in &self.clusters {
            for note in &cluster.notes {
                writeln!(f, "note       {}: {note}", cluster.name)?;
            }
        }
        for cluster in &self.clusters {
            if let Some(text) = cluster.latency() {
                writeln!(f, "latency    {}: {text}", cluster.name)?;
            }
        }
        writeln!(f)?;

        let routes = if self.clusters.iter().any(|cluster| cluster.routes.is_some()) { "ROUTES" } else { "" };
        let head = ["CLUSTER", "STATE", "LAST CONTACT", "LOCATION", "SERVICES", "SLICES", "VOTERS", routes];
        let mut rows = vec![head.map(str::to_owned)];
        rows.extend(self.clusters.iter().map(ClusterStatus::row));
        columns(f, "", &rows)?;

        if let Some(federation) = &self.federation {
            write!(f, "\n{federation}")?;
        }
        Ok(())
    }
}

/// Returns the number of Gateway API routes and Ingresses in a cluster.
fn count_routes(state: &Inspector<'_>, cluster: ClusterId) -> u64 {
    ROUTE_KINDS.iter().map(|kind| state.control.index().count(cluster, *kind) as u64).sum()
}

fn list_or_none(items: Vec<String>) -> String {
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

impl ClusterStatus {
    fn new(
        state: &Inspector<'_>,
        id: ClusterId,
        voters: &[VoterStatus],
        claim_problem: Option<String>,
    ) -> ClusterStatus {
        let config = state.control.config();
        let cluster = config.cluster(id);
        let (services, slices) = state.control.index().counts(id);
        let from_snapshot = state.control.cluster(id).snapshot_time();
        let coordinates = cluster.region.as_ref().and_then(|region| config.location.coordinates(region));
        let times = state.control.latency().between_clusters().from(id);
        let failures =
            state.control.health().map(|health| ClusterFailures::new(health, &cluster.name)).unwrap_or_default();

        let mut reasons = state.source(id).missing_kinds(cluster);
        reasons.extend(state.control.index().gateway_notes(id));
        // Many clusters only have Ingresses, and the gateways of clouds have no Service. Neither is a problem.
        let (harmless, missing): (Vec<_>, Vec<_>) = reasons
            .into_iter()
            .partition(|reason| matches!(reason, Reason::NoGatewayApi { .. } | Reason::NoGatewayService { .. }));

        let mut problems = failures.problems;
        problems.extend(notes::cluster_problems(state, id, missing));
        problems.extend(state.control.health().and_then(|health| lost_addresses(health, &cluster.name)));
        problems.extend(load_problems(state, id));
        if let Some(problem) = claim_problem {
            problems.push(problem);
        }
        let voter = voters.iter().find(|voter| voter.cluster == cluster.name);
        if voter.is_some_and(|voter| voter.has_lasting_config_difference(state.now)) {
            problems.push(CONFIG_DIFFERS.to_owned());
        }

        let mut notes = strings(harmless);
        if let Some(note) = failures.note {
            notes.push(note);
        }
        if let Some((count, longest)) = state.control.waits().running(&cluster.name, state.now) {
            let longest = age(longest.as_secs_f64());
            notes.push(format!("in reserve for {}: waits up to {longest} more to return", count_of(count, "name")));
        }

        for expiry in state.source(id).expiries().iter() {
            if expiry.is_near {
                problems.push(expiry.to_string());
            } else if expiry.credential != "certificate_authority" {
                // Every cluster has a certificate authority, which usually lasts ten years and is not worth a note.
                notes.push(expiry.to_string());
            }
        }

        ClusterStatus {
            name: cluster.name.to_string(),
            state: SyncState::new(from_snapshot, state.control.index().is_synced(id)),
            peer: cluster.source.peer().map(|link| link.address.clone()),
            snapshot_time: from_snapshot.map(|written| written.to_string()),
            contact_age_seconds: state.seconds_since(state.source(id).last_contact()),
            failed: failures.has_failed,
            failing_addresses: state.control.health().map_or(0, |health| health.failing_count(&cluster.name)),
            absent: state.control.is_absent(id),
            unresponsive: state.control.cluster(id).is_unresponsive,
            region: cluster.region.as_ref().map(|region| region.0.to_string()),
            availability_zones: cluster.availability_zones.iter().map(|zone| zone.0.to_string()).collect(),
            latitude: coordinates.map(|coordinates| coordinates.latitude()),
            longitude: coordinates.map(|coordinates| coordinates.longitude()),
            drained: state.control.directives().effect(&DirectiveSubject::Cluster(id)).drained,
            services: services as u64,
            endpoint_slices: slices as u64,
            routes: cluster.hosts.then(|| count_routes(state, id)),
            problems,
            notes,
            voter: voter.map(|voter| VoterReplicas {
                counted: voter.ballots as u64,
                ballot_age_seconds: state.seconds_since(voter.last_ballot),
            }),
            round_trip_milliseconds: times.map(|(to, time)| (state.cluster_name(to), time.milliseconds())).collect(),
        }
    }

    /// Describes what was measured from this cluster, if anything.
    fn latency(&self) -> Option<String> {
        if self.round_trip_milliseconds.is_empty() {
            return None;
        }
        let times = self.round_trip_milliseconds.iter().map(|(to, time)| format!("{time} ms to {to}"));
        Some(times.collect::<Vec<_>>().join(", "))
    }

    fn row(&self) -> [String; 8] {
        let mut state = match (self.state, &self.snapshot_time) {
            (SyncState::FromSnapshot, Some(time)) => format!("from snapshot of {time}"),
            (SyncState::FromSnapshot, None) => "from snapshot".to_owned(),
            (SyncState::Synced, _) => "synced".to_owned(),
            (SyncState::NotSynced, _) => "not synced".to_owned(),
        };
        let flags = [
            (self.peer.is_some(), ", peer"),
            (self.failed, ", failed"),
            (self.absent, ", its names are NXDOMAIN"),
            (self.unresponsive, ", unresponsive"),
            (self.drained, ", drained"),
        ];
        for (applies, flag) in flags {
            if applies {
                state += flag;
            }
        }

        let location = self.region.iter().chain(&self.availability_zones).cloned().collect::<Vec<_>>();
        let voters = self.voter.as_ref().map(|voter| voter.counted.to_string());
        [
            self.name.clone(),
            state,
            ago(self.contact_age_seconds),
            if location.is_empty() { "-".to_owned() } else { location.join(" ") },
            self.services.to_string(),
            self.endpoint_slices.to_string(),
            voters.unwrap_or_else(|| "-".to_owned()),
            self.routes.map(|routes| routes.to_string()).unwrap_or_default(),
        ]
    }
}

impl HealthSummary {
    fn new(health: &HealthMonitor) -> HealthSummary {
        let [up, suspect, down] = health.counts();
        HealthSummary {
            quorum: if health.voters().is_empty() { "local" } else { "majority" }.to_owned(),
            up: up as u64,
            suspect: suspect as u64,
            down: down as u64,
            own_ballot_counted: health.is_own_ballot_counted(),
        }
    }
}

impl fmt::Display for HealthSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HealthSummary { quorum: quorum_rule, up, suspect, down, .. } = self;
        write!(f, "{up} up, {suspect} suspect, {down} down (quorum: {quorum_rule})")?;
        match self.own_ballot_counted {
            Some(false) => write!(f, "; other instances do not get the votes of this one"),
            // `None`: this instance decides alone, and sends no votes.
            Some(true) | None => Ok(()),
        }
    }
}

/// Problem of a cluster for which [`VoterStatus::has_lasting_config_difference`] holds.
const CONFIG_DIFFERS: &str = "an instance there has another `order`, `clients` or `returnAfter`, or other clusters or weights; \
    give all instances the same configuration";

/// First words of each of [`ServerStatus::problems`] that concerns a file with the locations of clients.
pub const LOCATION_PROBLEM: &str = "the location file";

/// Description of a probe for which [`HealthMonitor::is_misconfigured`] holds.
pub(super) const MISCONFIGURED: &str = "has never succeeded in any cluster, and is probably misconfigured";

/// Describes the first misconfigured probe, and counts the others.
fn misconfigured_probes(health: &HealthMonitor) -> Option<String> {
    let mut all = health.addresses().filter(|(address, state)| health.is_misconfigured(address, state));
    let (address, state) = all.next()?;
    let others = match all.count() {
        0 => String::new(),
        count => format!(" (like {})", count_of(count, "other probe")),
    };
    Some(format!(
        "the probe `{}` of {address} {MISCONFIGURED}{others}{}",
        state.describe_probe(),
        failure_suffix(state)
    ))
}

/// Cause and effect of [`HealthMonitor::is_address_lost`].
pub(super) const LOST: &str = "lost: no other voter reaches it, and probes from inside the cluster may bypass the load \
                               balancer; names without another address here are in reserve";

/// Describes the first lost address of a cluster, and counts the others. Addresses with a worse verdict have their own sentence.
fn lost_addresses(health: &HealthMonitor, cluster: &Label) -> Option<String> {
    let mut all =
        health.lost_addresses().filter(|(address, state)| address.cluster == *cluster && state.health() == Health::Up);
    let (address, _) = all.next()?;
    Some(match all.count() {
        0 => format!("{address} is {LOST}"),
        count => format!("{address} is {LOST} (the same for {})", count_of(count, "other probe")),
    })
}

/// Returns the end of a sentence about a failing address. It is empty if this instance knows no reason.
fn failure_suffix(state: &AddressState) -> String {
    state.failure.as_ref().map(|reason| format!("; reason: {reason}")).unwrap_or_default()
}

/// Results of the probes of one cluster.
#[derive(Debug, Default)]
struct ClusterFailures {
    /// True if the cluster has addresses that are down or suspect, and none that works.
    has_failed: bool,
    /// Messages about failing addresses: one for those that are down, and one for each reason to keep serving some.
    problems: Vec<String>,
    /// Sentence about the addresses that were never reached. This is normal for private networks and without IPv6.
    note: Option<String>,
}

impl ClusterFailures {
    fn new(health: &HealthMonitor, cluster: &Label) -> ClusterFailures {
        // The key `None` stands for the addresses that are down.
        let mut groups: BTreeMap<Option<KeptReason>, FailingGroup<'_>> = BTreeMap::new();
        let mut total = 0;
        for (address, state) in health.addresses().filter(|(address, _)| address.cluster == *cluster) {
            // A service's own probe has no result while it waits for the TCP probe that all services at the address share.
            let is_paused = address.service.is_some() && state.result.is_none() && state.health() == Health::Up;
            if is_paused || health.is_ignored(address, state) {
                continue;
            }
            total += 1;
            let reason = KeptReason::of(state, health);
            if reason.is_some() || state.health() == Health::Down {
                groups.entry(reason).or_insert(FailingGroup { reason, first: address, count: 0 }).count += 1;
            }
        }

        let failing: usize = groups.values().map(|group| group.count).sum();
        let is_reached_by_others = groups.contains_key(&Some(KeptReason::Reached));
        let never_reached = groups.remove(&Some(KeptReason::NeverReached));
        // If no address was ever reached, a firewall is a more likely cause than a failure.
        let was_reached = never_reached.as_ref().map_or(0, |group| group.count) < total;
        ClusterFailures {
            has_failed: failing == total && was_reached && !is_reached_by_others,
            problems: groups.values().map(|group| group.describe(health, total)).collect(),
            note: never_reached.map(|group| group.describe(health, total)),
        }
    }
}

/// Failing addresses of one cluster that answers treat in the same way.
struct FailingGroup<'a> {
    /// Reason why the addresses stay in the answers. `None`: they are down.
    reason: Option<KeptReason>,
    first: &'a ProbedAddress,
    count: usize,
}

impl FailingGroup<'_> {
    /// Returns the sentence for the status. `total` is the number of probed addresses in the cluster.
    fn describe(&self, health: &HealthMonitor, total: usize) -> String {
        let FailingGroup { reason, first, count } = *self;
        let example = first.host_port();
        let subject = match count {
            1 => format!("{example} fails and is"),
            _ => format!("{count} of {total} addresses fail, such as {example}, and are"),
        };
        let effect = match reason {
            Some(reason) => reason.describe(),
            None => {
                let pronoun = if count == 1 { "it" } else { "them" };
                format!("down, so only names without a better cluster still get {pronoun}")
            }
        };
        // Only a service's own probe can fail while the port accepts connections.
        let is_demoted = matches!(reason, None | Some(KeptReason::TooFewVotes { .. }));
        let step = if is_demoted && first.service.is_some() { " (only degraded if its port is up)" } else { "" };
        let failure = health.state(first).map(failure_suffix).unwrap_or_default();
        format!("{subject} {effect}{step}{failure}")
    }
}

/// Reason why an address stays in the answers although the probes of this instance fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeptReason {
    NeverReached,
    Reached,
    TooFewVotes { down: usize, needed: usize },
}

impl KeptReason {
    /// Returns `None` if the address works or is down.
    pub(super) fn of(state: &AddressState, health: &HealthMonitor) -> Option<KeptReason> {
        match state.health() {
            Health::Up if !state.fails_here() => None,
            Health::Up if state.was_reached => Some(KeptReason::Reached),
            Health::Up => Some(KeptReason::NeverReached),
            Health::Suspect => Some(KeptReason::TooFewVotes { down: state.tally.down, needed: health.votes_needed() }),
            Health::Down => None,
        }
    }

    pub(super) fn describe(self) -> String {
        match self {
            KeptReason::NeverReached => {
                "served as usual, because no probe has ever succeeded: a firewall may block the probes".to_owned()
            }
            KeptReason::Reached => "served as usual, because probes from other places succeed".to_owned(),
            KeptReason::TooFewVotes { down, needed } => format!(
                "listed after all working addresses; not removed, because it has only {down} of the {needed} votes that a \
                 removal needs"
            ),
        }
    }
}

#[cfg(test)]
mod tests;
