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
use super::observe::{federated_event, member_event, own_namespace_events};
use super::selection::{ObjectChange, ObjectSelection, refusal};
use crate::controller::{Controller, Observation, PlannedChange, Settings};
use crate::model::{ClusterName, Json, Kind};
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
    for event in
        within(READ_TIMEOUT, read_federation(&federation, &kinds, settings)).await.map_err(RunError::Unreadable)?
    {
        controller.handle(now, event);
    }
    let members =
        join_all(members.iter().map(|member| read_events(member, controller.watched_kinds(), settings))).await;
    let mut unreadable = Vec::new();
    for (cluster, result) in members {
        let is_reachable = result.is_ok();
        match result {
            Ok(events) => events.into_iter().for_each(|event| controller.handle(now, event)),
            Err(error) => unreadable.push(UnreadableMember { cluster: cluster.to_string(), error }),
        }
        controller.handle(now, Observation::MemberReachable { cluster, is_reachable });
    }
    controller.set_leader(true);
    Ok(FederationPlan { changes: controller.plan(now), unreadable })
}

async fn read_federation(
    client: &CheckedClient,
    kinds: &BTreeSet<Kind>,
    settings: &Settings,
) -> Result<Vec<Observation>, ApiError> {
    let read = async |kind: &Kind| {
        let read = |object: Json<'_>| read_federated(*kind, object, &settings.own_namespaces());
        let list = ObjectSelection::all(client.clone(), *kind).list(read).await?;
        Ok(federated_event(*kind, ObjectChange::Listed(list)).expect("a list is an event"))
    };
    let objects = try_join_all(kinds.iter().map(read)).await?;
    let whole = |object: Json<'_>| Some(Value::from(object));
    let records = ObjectSelection::records(client.clone(), &settings.namespace).list(whole).await?;
    let namespace = ObjectSelection::namespace(client.clone(), &settings.namespace).list(whole).await?;
    let annotations = own_namespace_events(namespace.objects.first().unwrap_or(&Value::Null));
    Ok(annotations.into_iter().chain(objects).chain([Observation::RecordsListed(records.objects)]).collect())
}

async fn read_events(
    member: &Member,
    kinds: &BTreeSet<Kind>,
    settings: &Settings,
) -> (ClusterName, Result<Vec<Observation>, String>) {
    let read = async |kind: Kind| {
        let source = ObjectSelection::member(member.client.clone(), kind, &settings.federation);
        let change = match source.list(|object: Json<'_>| read_member(kind, object)).await {
            Ok(list) => ObjectChange::Listed(list),
            Err(error) => ObjectChange::Refused(refusal(kind, &error).ok_or(error)?),
        };
        Ok::<_, ApiError>(member_event(member.name.clone(), kind, change))
    };
    (member.name.clone(), within(READ_TIMEOUT, try_join_all(kinds.iter().copied().map(read))).await)
}
