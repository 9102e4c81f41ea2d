//! Status of a running server, as JSON and as a table.

mod control_plane;
mod directives;

use std::fmt;
use std::pin::Pin;

use serde::{Deserialize, Serialize};

pub use self::control_plane::ControlPlaneStatus;
pub use self::directives::{ClusterDirectives, DirectivesLookup, DirectivesRequest, NamedDirective, ServiceTarget};
use crate::explain::{DirectiveStatus, age, columns};

/// Status of the server and its clusters, verdicts on probed endpoints, and directives.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerStatus {
    pub version: String,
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
    pub clusters: Vec<ClusterStatus>,
    /// `None`: probes are off.
    pub health: Option<HealthSummary>,
    pub directives: Vec<DirectiveStatus>,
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
    pub address: String,
    /// `external`, `internal to CLUSTER` or `by source address`.
    pub view: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub name: String,
    pub state: SyncState,
    /// Time when the snapshot in use was written (RFC 3339). `None`: the data is from the API server.
    pub snapshot_time: Option<String>,
    /// Time since the last event or bookmark. `None`: no contact since the start.
    pub contact_age_seconds: Option<f64>,
    pub region: Option<String>,
    pub availability_zones: Vec<String>,
    /// Coordinates of the region in degrees north and east, if known.
    pub latitude: Option<f64>,
    pub longitude: Option<f64>,
    /// A directive drains the whole cluster.
    pub drained: bool,
    /// No probed address of the cluster works. `problems` says whether they are removed, and why not.
    #[serde(default)]
    pub failed: bool,
    /// The cluster did not sync in time. Names that only it may have are NXDOMAIN instead of SERVFAIL.
    #[serde(default)]
    pub absent: bool,
    /// The API server has sent nothing for 60 s. The cluster comes last in its bands.
    #[serde(default)]
    pub unresponsive: bool,
    /// Services that are read, including those that only ServiceExports or routes may refer to.
    pub services: u64,
    pub endpoint_slices: u64,
    /// Routes and Ingresses. `None`: no zone has the schema `hosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<u64>,
    /// Current problems, each in one sentence. A problem disappears with its cause.
    pub problems: Vec<String>,
    /// Facts that need no action but can explain missing names, each in one sentence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// `None`: the cluster does not vote.
    pub voter: Option<VoterReplicas>,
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

/// Instances of a voting cluster, by whether their reports count.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VoterReplicas {
    pub counted: u64,
    pub ignored: u64,
    /// Time since the last change of a heartbeat. `None`: none was received.
    pub heartbeat_age_seconds: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HealthSummary {
    /// `local` or `majority`.
    pub quorum: String,
    pub up: u64,
    pub unknown: u64,
    pub suspect: u64,
    pub down: u64,
    /// The instance distrusts its probes, because too many fail, and removes nothing.
    pub isolated: bool,
    /// The circuit breaker has paused removals.
    pub frozen: bool,
    /// The reports of this instance are counted by other clusters. `None`: it decides alone.
    pub own_report_counted: Option<bool>,
}

/// Collects the status; called for each request.
pub type StatusLookup = Box<dyn Fn() -> Pin<Box<dyn Future<Output = ServerStatus> + Send>> + Send + Sync>;

impl ServerStatus {
    /// Reports whether the server answers although it has no data from any cluster. `/readyz` ends this wait
    /// after `limits.syncWait`.
    pub fn has_no_data(&self) -> bool {
        !self.clusters.is_empty() && self.clusters.iter().all(|cluster| cluster.state == SyncState::NotSynced)
    }
}

impl fmt::Display for ServerStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ready = match self.not_ready.as_slice() {
            [] if self.has_no_data() => "answering without data: no cluster is synced".to_owned(),
            [] => "ready".to_owned(),
            reasons => format!("not ready: {}", reasons.join(", ")),
        };
        writeln!(f, "signpost {}, up {}, {ready}", self.version, age(self.uptime_seconds as f64))?;
        let list = |items: Vec<String>| if items.is_empty() { "none".to_owned() } else { items.join(", ") };
        let zones = self.zones.iter().map(|zone| format!("{} ({})", zone.name, zone.schema));
        let hosts = if self.zones.iter().any(|zone| zone.schema == "hosts") { "hosts, " } else { "" };
        writeln!(f, "zones      {}; {} names of {hosts}services and namespaces", list(zones.collect()), self.names)?;
        let listeners = self.listeners.iter().map(|listener| format!("{} {}", listener.address, listener.view));
        writeln!(f, "listeners  {}", list(listeners.collect()))?;
        if let Some(health) = &self.health {
            writeln!(f, "health     {health}")?;
        }
        for warning in &self.warnings {
            writeln!(f, "warning    {warning}")?;
        }
        for directive in &self.directives {
            writeln!(f, "directive  {directive}")?;
        }
        for problem in &self.problems {
            writeln!(f, "problem    {problem}")?;
        }
        for cluster in &self.clusters {
            cluster.problems.iter().try_for_each(|problem| writeln!(f, "problem    {}: {problem}", cluster.name))?;
        }
        for cluster in &self.clusters {
            cluster.notes.iter().try_for_each(|note| writeln!(f, "note       {}: {note}", cluster.name))?;
        }
        writeln!(f)?;
        let head = ["CLUSTER", "STATE", "LAST CONTACT", "LOCATION", "SERVICES", "SLICES", "VOTERS", "ROUTES"];
        let mut rows = vec![head.map(str::to_owned)];
        if self.clusters.iter().all(|cluster| cluster.routes.is_none()) {
            rows[0][7].clear();
        }
        rows.extend(self.clusters.iter().map(ClusterStatus::row));
        columns(f, "", &rows)?;
        self.federation.iter().try_for_each(|federation| write!(f, "\n{federation}"))
    }
}

impl ClusterStatus {
    fn row(&self) -> [String; 8] {
        let dash = || "-".to_owned();
        let mut state = match (self.state, &self.snapshot_time) {
            (SyncState::FromSnapshot, Some(time)) => format!("from snapshot of {time}"),
            (SyncState::FromSnapshot, None) => "from snapshot".to_owned(),
            (SyncState::Synced, _) => "synced".to_owned(),
            (SyncState::NotSynced, _) => "not synced".to_owned(),
        };
        for (_, flag) in [
            (self.failed, ", failed"),
            (self.absent, ", its names are NXDOMAIN"),
            (self.unresponsive, ", unresponsive"),
            (self.drained, ", drained"),
        ]
        .iter()
        .filter(|(on, _)| *on)
        {
            state += flag;
        }
        let location = self.region.iter().chain(&self.availability_zones).cloned().collect::<Vec<_>>();
        let voters = self.voter.as_ref().map(|voter| match voter.ignored {
            0 => voter.counted.to_string(),
            ignored => format!("{} ({ignored} ignored)", voter.counted),
        });
        [
            self.name.clone(),
            state,
            self.contact_age_seconds.map_or_else(|| "never".to_owned(), |seconds| format!("{} ago", age(seconds))),
            if location.is_empty() { dash() } else { location.join(" ") },
            self.services.to_string(),
            self.endpoint_slices.to_string(),
            voters.unwrap_or_else(dash),
            self.routes.map(|routes| routes.to_string()).unwrap_or_default(),
        ]
    }
}

impl fmt::Display for HealthSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HealthSummary { quorum, up, unknown, suspect, down, .. } = self;
        write!(f, "{up} up, {suspect} suspect, {down} down, {unknown} unknown (quorum: {quorum})")?;
        let notes = [
            (self.isolated, "probes fail in too many clusters at once, so this instance does not vote"),
            (self.frozen, "the circuit breaker has paused removals"),
            (self.own_report_counted == Some(false), "other clusters ignore the reports of this instance"),
        ];
        notes.iter().filter(|(on, _)| *on).try_for_each(|(_, note)| write!(f, "; {note}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::too_many_lines, reason = "one complete status and its text")]
    fn the_table_shows_clusters_and_problems() {
        assert_eq!([0.4, 59.0, 60.0, 7_199.0, 100_000.0].map(age), ["0 s", "59 s", "1 min", "1 h", "1 d"]);
        let cluster = |name: &str, state, snapshot: Option<&str>| ClusterStatus {
            name: name.to_owned(),
            state,
            snapshot_time: snapshot.map(str::to_owned),
            contact_age_seconds: (state == SyncState::Synced).then_some(2.0),
            region: Some("us-east".to_owned()),
            availability_zones: vec![],
            latitude: Some(38.9),
            longitude: Some(-77.4),
            drained: state == SyncState::FromSnapshot,
            failed: state == SyncState::Synced,
            absent: false,
            unresponsive: false,
            services: 3,
            endpoint_slices: 40,
            routes: None,
            notes: vec![],
            problems: match state {
                SyncState::FromSnapshot => vec!["cannot read Services: refused".to_owned()],
                SyncState::Synced | SyncState::NotSynced => vec![],
            },
            voter: (state == SyncState::Synced).then_some(VoterReplicas {
                counted: 2,
                ignored: 1,
                heartbeat_age_seconds: Some(1.0),
            }),
        };
        let mut status = ServerStatus {
            version: "1".to_owned(),
            uptime_seconds: 7_200,
            not_ready: vec![],
            warnings: vec!["the distance to a is unknown".to_owned()],
            zones: vec![ZoneStatus { name: "z.".to_owned(), schema: "federation".to_owned() }],
            listeners: vec![ListenerStatus { address: "127.0.0.1:53".to_owned(), view: "external".to_owned() }],
            names: 4,
            clusters: vec![
                cluster("a", SyncState::Synced, None),
                cluster("bb", SyncState::FromSnapshot, Some("2026-01-01T00:00:00Z")),
                ClusterStatus { absent: true, ..cluster("c", SyncState::NotSynced, None) },
            ],
            health: Some(HealthSummary {
                quorum: "majority".to_owned(),
                up: 1,
                unknown: 2,
                suspect: 3,
                down: 4,
                isolated: false,
                frozen: true,
                own_report_counted: Some(false),
            }),
            directives: vec![],
            federation: Some(ControlPlaneStatus::Unavailable("127.0.0.1:8056: refused".to_owned())),
            problems: vec!["a load balancer's host name cannot be resolved".to_owned()],
        };
        let expected = "\
signpost 1, up 2 h, ready
zones      z. (federation); 4 names of services and namespaces
listeners  127.0.0.1:53 external
health     1 up, 3 suspect, 4 down, 2 unknown (quorum: majority); the circuit breaker has paused removals; other clusters ignore the \
                        reports of this instance
warning    the distance to a is unknown
problem    a load balancer's host name cannot be resolved
problem    bb: cannot read Services: refused

CLUSTER  STATE                                           LAST CONTACT  LOCATION  SERVICES  SLICES  VOTERS
a        synced, failed                                  2 s ago       us-east   3         40      2 (1 ignored)
bb       from snapshot of 2026-01-01T00:00:00Z, drained  never         us-east   3         40      -
c        not synced, its names are NXDOMAIN              never         us-east   3         40      -

federation status unavailable: 127.0.0.1:8056: refused
";
        assert_eq!(status.to_string(), expected);
        let json = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<ServerStatus>(&json).unwrap(), status);
        // `/readyz` returns 200 after a while, even if no cluster has synced.
        status.clusters = vec![cluster("a", SyncState::NotSynced, None)];
        assert!(status.to_string().contains("up 2 h, answering without data: no cluster is synced\n"), "{status}");
        status.clusters.push(cluster("b", SyncState::Synced, None));
        assert!(status.to_string().contains("up 2 h, ready\n"), "{status}");
    }
}
