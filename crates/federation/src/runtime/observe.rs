//! Passes the objects of an API server to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join, join3, join5};
use serde_json::Value;
use signpost_kube::CheckedClient;
use tokio::sync::watch;
use tokio::time::sleep;

use super::balancers;
use super::contact::{self, Contacts};
use super::discovery::{self, for_each_kind};
use super::selection::{Listed, ObjectChange, ObjectSelection};
use super::shared::SharedController;
use crate::controller::{
    CLUSTER_KINDS_ANNOTATION, CONFIGURATION_KINDS_ANNOTATION, CONFIRMATION_ANNOTATION, Observation, Settings,
};
use crate::federated::FederatedObject;
use crate::model::{ClusterName, Json, Kind, MemberObject, ObjectRef};
use crate::read::{read_federated, read_member};
use crate::request::{Target, server_name};

/// Longest time for which other objects wait for the first list of a custom resource. The list can fail forever, for example
/// if it needs a conversion webhook.
const FIRST_LIST_TIME: Duration = Duration::from_secs(30);

/// Probes the API server and watches all kinds of objects in it.
pub async fn run(
    target: &Target,
    client: CheckedClient,
    settings: &Settings,
    controller: &SharedController,
    contacts: &Contacts,
) {
    match target {
        Target::Federation => {
            let probes =
                contact::run(target, client.kube.clone(), controller, contacts, || controller.restart_federation());
            let kinds = watch::Sender::new(BTreeSet::new());
            let discovery =
                discovery::run(&client.kube, &kinds, |kinds| controller.handle(Observation::KindsDiscovered(kinds)));
            let watches = for_each_kind(kinds.subscribe(), |kind| watch_federated(&client, kind, settings, controller));
            let records = watch_records(&client, settings, controller);
            let own_namespace = watch_own_namespace(&client, settings, controller);
            join5(probes, discovery, watches, records, own_namespace).await;
        }
        Target::Member(cluster) => {
            let restart = watch::Sender::new(());
            let probes =
                contact::run(target, client.kube.clone(), controller, contacts, || restart.send_modify(|()| ()));
            let balancers = balancers::run(cluster, controller, contacts);
            let watches = for_each_kind(controller.watched_kinds(), |kind| {
                watch_member(&client, cluster, kind, settings, controller, &restart)
            });
            join3(probes, balancers, watches).await;
        }
    }
}

async fn watch_federated(client: &CheckedClient, kind: Kind, settings: &Settings, controller: &SharedController) {
    let selection = ObjectSelection::all(client.clone(), kind);
    let watch = selection.watch(
        server_name(&Target::Federation),
        controller.federation_restart(),
        |object| read_federated(kind, object, &settings.own_namespaces()),
        |change| {
            if let Some(event) = federated_event(kind, change) {
                controller.handle(event);
            }
        },
    );
    let time_limit = async {
        sleep(FIRST_LIST_TIME).await;
        controller.handle(Observation::ListOverdue(kind));
    };
    join(watch, time_limit).await;
}

/// Converts a change in the federation API into a controller event. Returns `None` if the list of `kind` is refused.
pub fn federated_event(kind: Kind, change: ObjectChange<FederatedObject>) -> Option<Observation> {
    Some(match change {
        ObjectChange::Listed(Listed { revision, objects }) => Observation::FederatedListed { kind, revision, objects },
        ObjectChange::Stored(object) => Observation::FederatedStored(Box::new(object)),
        ObjectChange::Removed(key, uid) => Observation::FederatedRemoved { key, uid },
        ObjectChange::Refused(_) => return None,
    })
}

async fn watch_member(
    client: &CheckedClient,
    cluster: &ClusterName,
    kind: Kind,
    settings: &Settings,
    controller: &SharedController,
    restart: &watch::Sender<()>,
) {
    let selection = ObjectSelection::member(client.clone(), kind, &settings.federation);
    let watch = selection.watch(
        cluster,
        restart.subscribe(),
        |object| read_member(kind, object),
        |change| controller.handle(member_event(cluster.clone(), kind, change)),
    );
    watch.await;
}

pub fn member_event(cluster: ClusterName, kind: Kind, change: ObjectChange<MemberObject>) -> Observation {
    match change {
        ObjectChange::Listed(list) => Observation::MemberListed { cluster, kind, objects: list.objects },
        ObjectChange::Stored(object) => Observation::MemberStored { cluster, object },
        ObjectChange::Removed(key, uid) => Observation::MemberRemoved { cluster, key, uid },
        ObjectChange::Refused(refusal) => Observation::MemberRefused { cluster, kind, refusal },
    }
}

/// Watches the ConfigMaps that store the controller's state. After each change, passes all of them to the controller.
async fn watch_records(client: &CheckedClient, settings: &Settings, controller: &SharedController) {
    let mut records = BTreeMap::new();
    let selection = ObjectSelection::records(client.clone(), &settings.namespace);
    let server = server_name(&Target::Federation);
    let watch = selection.watch(server, controller.federation_restart(), read_config_map, |change| {
        match change {
            ObjectChange::Listed(list) => records = list.objects.into_iter().collect(),
            ObjectChange::Stored((key, record)) => {
                records.insert(key, record);
            }
            ObjectChange::Removed(key, _) => {
                records.remove(&key);
            }
            ObjectChange::Refused(_) => return,
        }
        controller.handle(Observation::RecordsListed(records.values().cloned().collect()));
    });
    watch.await;
}

fn read_config_map(object: Json<'_>) -> Option<(ObjectRef, Value)> {
    let key = ObjectRef::of(Kind::ConfigMap, &object)?;
    Some((key, Value::from(object)))
}

/// Returns an object unchanged, for selections that skip no object.
pub fn read_whole(object: Json<'_>) -> Option<Value> {
    Some(Value::from(object))
}

/// Watches the annotations of the controller's Namespace, with which an operator gives instructions.
async fn watch_own_namespace(client: &CheckedClient, settings: &Settings, controller: &SharedController) {
    let selection = ObjectSelection::namespace(client.clone(), &settings.namespace);
    let server = server_name(&Target::Federation);
    let watch = selection.watch(server, controller.federation_restart(), read_whole, |change| {
        let namespace = match change {
            ObjectChange::Listed(list) => list.objects.into_iter().next().unwrap_or_default(),
            ObjectChange::Stored(namespace) => namespace,
            ObjectChange::Removed(..) => Value::Null,
            ObjectChange::Refused(_) => return,
        };
        for event in own_namespace_events(&namespace) {
            controller.handle(event);
        }
    });
    watch.await;
}

/// Returns the events for the annotations of the controller's Namespace, which is `null` if it does not exist.
pub fn own_namespace_events(namespace: &Value) -> [Observation; 3] {
    let annotations = &namespace["metadata"]["annotations"];
    let confirmation = annotations[CONFIRMATION_ANNOTATION].as_str().unwrap_or_default();
    [
        Observation::ClusterKindsListed(split_list(&annotations[CLUSTER_KINDS_ANNOTATION])),
        Observation::ConfigurationKindsListed(split_list(&annotations[CONFIGURATION_KINDS_ANNOTATION])),
        Observation::RestoreConfirmed(confirmation.trim().parse().unwrap_or_default()),
    ]
}

/// Splits the value of an annotation at its commas.
fn split_list(annotation: &Value) -> Vec<String> {
    annotation.as_str().unwrap_or_default().split(',').map(|entry| entry.trim().to_owned()).collect()
}
