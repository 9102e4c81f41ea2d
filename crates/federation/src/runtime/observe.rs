//! Passes the objects of an API server to the controller.

use std::collections::BTreeMap;

use futures::future::{join, join_all};
use kube::Client;
use serde_json::Value;
use tokio::sync::watch;

use super::contact::{self, Contacts};
use super::server_name;
use super::shared::SharedController;
use super::watches::{Change, Listed, Source};
use crate::controller::{CONFIRMATION_ANNOTATION, Event, Settings};
use crate::model::{ClusterName, FederatedObject, Json, Kind, MemberObject, ObjectKey, Revision};
use crate::request::Target;
use crate::template::{read_federated, read_member};

/// Probes the API server and watches all kinds of objects in it.
pub async fn run(
    target: &Target,
    client: Client,
    settings: &Settings,
    controller: &SharedController,
    contacts: &Contacts,
) {
    match target {
        Target::Federation => {
            let probes = contact::run(target, client.clone(), controller, contacts, || controller.restart_federation());
            let watches = Kind::ALL.map(|kind| watch_federated(&client, kind, settings, controller));
            let records =
                join(watch_records(&client, settings, controller), watch_confirmation(&client, settings, controller));
            join(probes, join(join_all(watches), records)).await;
        }
        Target::Member(cluster) => {
            let restart = watch::Sender::new(());
            let probes = contact::run(target, client.clone(), controller, contacts, || restart.send_modify(|()| ()));
            let watches = Kind::ALL.map(|kind| watch_member(&client, cluster, kind, settings, controller, &restart));
            join(probes, join_all(watches)).await;
        }
    }
}

async fn watch_federated(client: &Client, kind: Kind, settings: &Settings, controller: &SharedController) {
    let read = |object: Json<'_>| read_federated(kind, object, &settings.namespace);
    let emit = |change| federated_event(kind, change).into_iter().for_each(|event| controller.handle(event));
    Source::federated(client.clone(), kind)
        .watch(server_name(&Target::Federation), controller.federation_restart(), read, emit)
        .await;
}

/// Converts a change in the federation API into a controller event. Returns `None` if listing `kind` is forbidden.
pub fn federated_event(kind: Kind, change: Change<FederatedObject>) -> Option<Event> {
    Some(match change {
        Change::Listed(Listed { revision, objects }) => Event::FederatedListed { kind, revision, objects },
        Change::Stored(object) => Event::FederatedStored(object),
        Change::Removed(key, uid) => Event::FederatedRemoved { key, uid },
        Change::Forbidden => return None,
    })
}

async fn watch_member(
    client: &Client,
    cluster: &ClusterName,
    kind: Kind,
    settings: &Settings,
    controller: &SharedController,
    restart: &watch::Sender<()>,
) {
    let read = |object: Json<'_>| read_member(kind, object);
    let emit = |change| controller.handle(member_event(cluster.clone(), kind, change));
    Source::member(client.clone(), kind, &settings.federation).watch(cluster, restart.subscribe(), read, emit).await;
}

pub fn member_event(cluster: ClusterName, kind: Kind, change: Change<MemberObject>) -> Event {
    match change {
        Change::Listed(list) => Event::MemberListed { cluster, kind, objects: list.objects },
        Change::Stored(object) => Event::MemberStored { cluster, object },
        Change::Removed(key, uid) => Event::MemberRemoved { cluster, key, uid },
        Change::Forbidden => Event::MemberForbidden { cluster, kind },
    }
}

/// Watches the ConfigMaps that store the controller's state. After each change, passes all of them to the controller.
async fn watch_records(client: &Client, settings: &Settings, controller: &SharedController) {
    let mut records = BTreeMap::new();
    let read = |object: Json<'_>| Some((ObjectKey::of(Kind::ConfigMap, &object)?, Value::from(object)));
    let emit = |change| {
        match change {
            Change::Listed(list) => records = list.objects.into_iter().collect(),
            Change::Stored((key, record)) => _ = records.insert(key, record),
            Change::Removed(key, _) => _ = records.remove(&key),
            Change::Forbidden => return,
        }
        controller.handle(Event::RecordsListed(records.values().cloned().collect()));
    };
    Source::records(client.clone(), &settings.namespace)
        .watch(server_name(&Target::Federation), controller.federation_restart(), read, emit)
        .await;
}

/// Watches the annotation with which an operator confirms that the federation API was restored.
async fn watch_confirmation(client: &Client, settings: &Settings, controller: &SharedController) {
    let emit = |change| {
        let confirmed = match change {
            Change::Listed(list) => list.objects.into_iter().next().unwrap_or_default(),
            Change::Stored(confirmed) => confirmed,
            Change::Removed(..) => 0,
            Change::Forbidden => return,
        };
        controller.handle(Event::RestoreConfirmed(confirmed));
    };
    Source::namespace(client.clone(), &settings.namespace)
        .watch(server_name(&Target::Federation), controller.federation_restart(), read_confirmation, emit)
        .await;
}

/// Returns the revision in the Namespace's annotation `signpost.dev/confirmed-restore`, or 0 if it is missing or invalid.
/// An operator sets it to confirm that the federation API was restored from a backup.
pub fn read_confirmation(namespace: Json<'_>) -> Option<Revision> {
    let confirmed = namespace.get("metadata").get("annotations").get(CONFIRMATION_ANNOTATION).as_str();
    Some(confirmed.and_then(|text| text.trim().parse().ok()).unwrap_or_default())
}
