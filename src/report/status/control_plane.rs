//! Status of the federation control plane, as `signpost federate` reports it.

use std::cmp::Reverse;
use std::fmt;

use serde::{Deserialize, Serialize};
use signpost_core::text::clip;
use signpost_federation::controller::{FederationStatus, MemberSummary, ObjectStatus};

use crate::report::columns;

/// Maximum number of federated objects, and of namespaces, that the status shows.
const MAX_OBJECTS: usize = 50;
/// Maximum number of bytes shown of the text that describes a federated object's state in one member cluster.
const MAX_STATE: usize = 300;

/// Status that the federation controller (`signpost federate`) has reported, or the reason why it is unavailable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum ControlPlaneStatus {
    Unavailable(String),
    Reported {
        /// Status of the control plane, with its objects sorted by the severity of their state, worst first.
        status: FederationStatus,
        /// Number of objects left out of `status` because it shows at most `MAX_OBJECTS`.
        more_objects: usize,
        /// Number of namespaces left out in the same way. Those that would not survive the loss of a cluster come first.
        more_namespaces: usize,
    },
}

/// Severity of a federated object's propagation state in a member cluster, ordered from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum NoticeSeverity {
    Synced,
    Pending,
    Unreachable,
    Problem,
}

impl NoticeSeverity {
    fn of(state: &str) -> NoticeSeverity {
        match state {
            "synced" => NoticeSeverity::Synced,
            "pending" => NoticeSeverity::Pending,
            "unreachable" => NoticeSeverity::Unreachable,
            _ => NoticeSeverity::Problem,
        }
    }

    /// Returns the worst state of an object.
    fn of_object(object: &ObjectStatus) -> NoticeSeverity {
        object.clusters.iter().map(|(_, state)| NoticeSeverity::of(state)).max().unwrap_or(NoticeSeverity::Synced)
    }
}

impl ControlPlaneStatus {
    /// Parses the JSON status that the federation controller (`signpost federate`) serves.
    pub fn parse(json: &[u8]) -> Result<ControlPlaneStatus, serde_json::Error> {
        let mut status: FederationStatus = serde_json::from_slice(json)?;
        if !status.is_leader {
            // Only the leader knows the state of objects in the members.
            status.objects.clear();
        }

        status.objects.sort_by_key(|object| Reverse(NoticeSeverity::of_object(object)));
        let more_objects = status.objects.len().saturating_sub(MAX_OBJECTS);
        status.objects.truncate(MAX_OBJECTS);

        status.namespaces.sort_by_key(|namespace| namespace.survives);
        let more_namespaces = status.namespaces.len().saturating_sub(MAX_OBJECTS);
        status.namespaces.truncate(MAX_OBJECTS);

        let states = status.objects.iter_mut().flat_map(|object| &mut object.clusters).map(|(_, state)| state);
        for state in states.chain(status.namespaces.iter_mut().map(|namespace| &mut namespace.reason)) {
            // The message of an API server could contain escape sequences for terminals.
            *state = clip(&state.replace(char::is_control, ""), MAX_STATE);
        }
        Ok(ControlPlaneStatus::Reported { status, more_objects, more_namespaces })
    }
}

impl fmt::Display for ControlPlaneStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (status, more_objects, more_namespaces) = match self {
            ControlPlaneStatus::Unavailable(reason) => return writeln!(f, "federation status unavailable: {reason}"),
            ControlPlaneStatus::Reported { status, more_objects, more_namespaces } => {
                (status, *more_objects, *more_namespaces)
            }
        };
        if !status.is_leader {
            writeln!(
                f,
                "this instance of `signpost federate` does not lead, so it does not know the state of objects"
            )?;
        }
        if let Some(reason) = &status.paused {
            writeln!(f, "federation paused: {reason}")?;
        }

        let mut rows = vec![["FEDERATION MEMBER", "STATE", "OBJECTS", "WAITING", "ORPHANS"].map(str::to_owned)];
        rows.extend(status.clusters.iter().map(member_row));
        columns(f, "", &rows)?;

        let namespaces = status
            .namespaces
            .iter()
            .map(|namespace| [&namespace.name, namespace.survives.as_str(), &namespace.reason].map(str::to_owned));
        table(f, ["NAMESPACE", "SURVIVES A CLUSTER LOSS", "REASON"], namespaces, more_namespaces)?;
        let objects = status.objects.iter().map(|object| [object_name(object), describe_clusters(object)]);
        table(f, ["FEDERATED OBJECT", "CLUSTERS"], objects, more_objects)
    }
}

/// Writes a table after an empty line, and the number of `more` rows that were left out. Writes nothing without rows.
fn table<const N: usize>(
    f: &mut fmt::Formatter<'_>,
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    more: usize,
) -> fmt::Result {
    let rows: Vec<_> = [header.map(str::to_owned)].into_iter().chain(rows).collect();
    if rows.len() > 1 {
        writeln!(f)?;
        columns(f, "", &rows)?;
    }
    if more > 0 {
        writeln!(f, "and {more} more")?;
    }
    Ok(())
}

fn member_row(cluster: &MemberSummary) -> [String; 5] {
    [
        cluster.name.clone(),
        describe(cluster).to_owned(),
        cluster.objects.to_string(),
        cluster.queued.to_string(),
        cluster.orphans.to_string(),
    ]
}

fn describe(cluster: &MemberSummary) -> &'static str {
    match cluster {
        MemberSummary { is_dead: true, .. } => "dead",
        MemberSummary { is_reachable: false, .. } => "unreachable",
        MemberSummary { is_synced: false, .. } => "not synced",
        MemberSummary { .. } => "synced",
    }
}

fn object_name(object: &ObjectStatus) -> String {
    let ObjectStatus { kind, namespace, name, .. } = object;
    if namespace.is_empty() { format!("{kind} {name}") } else { format!("{kind} {namespace}/{name}") }
}

/// Returns a text with the object's state in each cluster where it is not synced, and the count of synced clusters.
fn describe_clusters(object: &ObjectStatus) -> String {
    let mut parts = Vec::new();
    let mut synced = 0;
    for (cluster, state) in &object.clusters {
        if NoticeSeverity::of(state) == NoticeSeverity::Synced {
            synced += 1;
        } else {
            parts.push(format!("{cluster}: {state}"));
        }
    }
    if synced > 0 {
        parts.push(format!("synced in {synced}"));
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = r#"{"isLeader": true, "paused": null, "clusters": [
        {"name": "oslo", "isSynced": true, "isReachable": true, "isDead": false, "objects": 2, "queued": 0, "orphans": 0},
        {"name": "rome", "isSynced": true, "isReachable": false, "isDead": false, "objects": 1, "queued": 1, "orphans": 3}
    ], "namespaces": [
        {"name": "blog", "survives": "afterMove", "reason": "It moves."},
        {"name": "shop", "survives": "no", "reason": "StatefulSet db has data."}
    ], "objects": [
        {"kind": "Namespace", "namespace": "", "name": "shop", "clusters": [["oslo", "synced"], ["rome", "synced"]]},
        {"kind": "Service", "namespace": "shop", "name": "cart", "clusters": [["oslo", "synced"], ["rome", "unreachable"]]},
        {"kind": "Deployment", "namespace": "shop", "name": "web", "clusters":
            [["oslo", "QuotaExceeded: \u001b[2Jno quota"], ["rome", "pending"]]}
    ]}"#;

    #[test]
    fn objects_with_problems_come_first() {
        let expected = "\
FEDERATION MEMBER  STATE        OBJECTS  WAITING  ORPHANS
oslo               synced       2        0        0
rome               unreachable  1        1        3

NAMESPACE  SURVIVES A CLUSTER LOSS  REASON
shop       no                       StatefulSet db has data.
blog       after a move             It moves.

FEDERATED OBJECT     CLUSTERS
Deployment shop/web  oslo: QuotaExceeded: [2Jno quota; rome: pending
Service shop/cart    rome: unreachable; synced in 1
Namespace shop       synced in 2
";
        let status = ControlPlaneStatus::parse(JSON.as_bytes()).unwrap();
        assert_eq!(status.to_string(), expected);
        let json = serde_json::to_string(&status).unwrap();
        assert_eq!(serde_json::from_str::<ControlPlaneStatus>(&json).unwrap(), status);
    }

    #[test]
    fn the_number_of_objects_is_limited() {
        let mut status: FederationStatus = serde_json::from_str(JSON).unwrap();
        let synced = status.objects.remove(0);
        status.objects.splice(0..0, vec![synced; 100]);
        status.paused = Some("the federation API was restored".to_owned());
        let status = ControlPlaneStatus::parse(&serde_json::to_vec(&status).unwrap()).unwrap();
        let text = status.to_string();
        assert!(text.starts_with("federation paused: the federation API was restored\n"), "{text}");
        assert!(text.contains("\nDeployment shop/web ") && text.ends_with("\nand 52 more\n"), "{text}");
    }
}
