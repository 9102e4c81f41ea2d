//! Shows what the controller would change.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use serde::Serialize;
use serde_json::Value;
use signpost_kube::{ApiError, CheckedClient};

use super::client::{Member, within};
use super::discovery::discover;
use super::error::RunError;
use super::observe::{federated_event, member_event, own_namespace_events, read_whole};
use super::selection::{ObjectChange, ObjectSelection, refusal};
use crate::controller::{Controller, Observation, PlannedChange, Settings};
use crate::model::Kind;
use crate::read::{read_federated, read_member};

/// Time for reading all objects of one API server.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Changes that [`run`](super::run) would make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FederationPlan {
    pub changes: Vec<PlannedChange>,
    /// Member clusters that could not be read, so that the plan lacks their changes.
    pub unreadable: Vec<UnreadableMember>,
}

/// Member that could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnreadableMember {
    pub cluster: String,
    pub error: String,
}

/// Reads the federation API and all members once, and returns the changes that [`run`](super::run) would make.
pub async fn plan(
    settings: &Settings,
    federation: CheckedClient,
    members: Vec<Member>,
) -> Result<FederationPlan, RunError> {
    let now = jiff::Timestamp::now();
    let mut controller = Controller::new(settings.clone());
    controller.set_clusters(now, members.iter().map(|member| (member.name.clone(), member.labels.clone())).collect());

    let kinds = discover(&federation.kube).await.map_err(RunError::Unreadable)?;
    controller.handle(now, Observation::KindsDiscovered(kinds.clone()));
    let events = within(READ_TIMEOUT, read_federation(&federation, &kinds, settings)).await;
    for event in events.map_err(RunError::Unreadable)? {
        controller.handle(now, event);
    }

    // The objects of the federation API have determined the kinds to read in the members.
    let results =
        join_all(members.iter().map(|member| read_events(member, controller.watched_kinds(), settings))).await;
    let mut unreadable = Vec::new();
    for (member, result) in members.iter().zip(results) {
        let cluster = member.name.clone();
        let is_reachable = result.is_ok();
        match result {
            Ok(events) => {
                for event in events {
                    controller.handle(now, event);
                }
            }
            Err(error) => unreadable.push(UnreadableMember { cluster: cluster.to_string(), error }),
        }
        controller.handle(now, Observation::MemberReachable { cluster, is_reachable });
    }
    controller.set_leader(true);
    Ok(FederationPlan { changes: controller.plan(now), unreadable })
}

/// Returns the events for everything in the federation API: the operator's annotations, the objects and the records.
async fn read_federation(
    client: &CheckedClient,
    kinds: &BTreeSet<Kind>,
    settings: &Settings,
) -> Result<Vec<Observation>, ApiError> {
    let objects = try_join_all(kinds.iter().map(|kind| list_federated(client, *kind, settings))).await?;
    let records = ObjectSelection::records(client.clone(), &settings.namespace).list(read_whole).await?;
    let namespace = ObjectSelection::namespace(client.clone(), &settings.namespace).list(read_whole).await?;

    let mut events = Vec::from(own_namespace_events(namespace.objects.first().unwrap_or(&Value::Null)));
    events.extend(objects);
    events.push(Observation::RecordsListed(records.objects));
    Ok(events)
}

async fn list_federated(client: &CheckedClient, kind: Kind, settings: &Settings) -> Result<Observation, ApiError> {
    let selection = ObjectSelection::all(client.clone(), kind);
    let list = selection.list(|object| read_federated(kind, object, &settings.own_namespaces())).await?;
    Ok(federated_event(kind, ObjectChange::Listed(list)).expect("a list is an event"))
}

/// Returns one event for each of `kinds` in a member, or the reason why the member cannot be read.
async fn read_events(member: &Member, kinds: &BTreeSet<Kind>, settings: &Settings) -> Result<Vec<Observation>, String> {
    let lists = try_join_all(kinds.iter().map(|kind| list_copies(member, *kind, settings)));
    within(READ_TIMEOUT, lists).await
}

/// Lists the copies of one kind in a member. A refusal is an event too, and no error.
async fn list_copies(member: &Member, kind: Kind, settings: &Settings) -> Result<Observation, ApiError> {
    let selection = ObjectSelection::member(member.client.clone(), kind, &settings.federation);
    let change = match selection.list(|object| read_member(kind, object)).await {
        Ok(list) => ObjectChange::Listed(list),
        Err(error) => ObjectChange::Refused(refusal(kind, &error).ok_or(error)?),
    };
    Ok(member_event(member.name.clone(), kind, change))
}
