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
            join5(probes, discovery, watches, records, watch_own_namespace(&client, settings, controller)).await;
        }
        Target::Member(cluster) => {
            let restart = watch::Sender::new(());
            let probes =
                contact::run(target, client.kube.clone(), controller, contacts, || restart.send_modify(|()| ()));
            let watch = |kind| watch_member(&client, cluster, kind, settings, controller, &restart);
            let balancers = balancers::run(cluster, controller, contacts);
            join3(probes, balancers, for_each_kind(controller.watched_kinds(), watch)).await;
        }
    }
}

async fn watch_federated(client: &CheckedClient, kind: Kind, settings: &Settings, controller: &SharedController) {
    let read = |object: Json<'_>| read_federated(kind, object, &settings.own_namespaces());
    let emit = |change| federated_event(kind, change).into_iter().for_each(|event| controller.handle(event));
    let source = ObjectSelection::all(client.clone(), kind);
    let watch = source.watch(server_name(&Target::Federation), controller.federation_restart(), read, emit);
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
    let read = |object: Json<'_>| read_member(kind, object);
    let emit = |change| controller.handle(member_event(cluster.clone(), kind, change));
    ObjectSelection::member(client.clone(), kind, &settings.federation)
        .watch(cluster, restart.subscribe(), read, emit)
        .await;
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
    let read = |object: Json<'_>| Some((ObjectRef::of(Kind::ConfigMap, &object)?, Value::from(object)));
    let emit = |change| {
        match change {
            ObjectChange::Listed(list) => records = list.objects.into_iter().collect(),
            ObjectChange::Stored((key, record)) => _ = records.insert(key, record),
            ObjectChange::Removed(key, _) => _ = records.remove(&key),
            ObjectChange::Refused(_) => return,
        }
        controller.handle(Observation::RecordsListed(records.values().cloned().collect()));
    };
    ObjectSelection::records(client.clone(), &settings.namespace)
        .watch(server_name(&Target::Federation), controller.federation_restart(), read, emit)
        .await;
}

/// Watches the annotations of the controller's Namespace, with which an operator gives instructions.
async fn watch_own_namespace(client: &CheckedClient, settings: &Settings, controller: &SharedController) {
    let emit = |change| {
        let namespace = match change {
            ObjectChange::Listed(list) => list.objects.into_iter().next().unwrap_or_default(),
            ObjectChange::Stored(namespace) => namespace,
            ObjectChange::Removed(..) => Value::Null,
            ObjectChange::Refused(_) => return,
        };
        own_namespace_events(&namespace).into_iter().for_each(|event| controller.handle(event));
    };
    let read = |namespace: Json<'_>| Some(Value::from(namespace));
    ObjectSelection::namespace(client.clone(), &settings.namespace)
        .watch(server_name(&Target::Federation), controller.federation_restart(), read, emit)
        .await;
}

/// Returns the events for the annotations of the controller's Namespace, which is `null` if it does not exist.
pub fn own_namespace_events(namespace: &Value) -> [Observation; 3] {
    let annotation = |name: &str| namespace["metadata"]["annotations"][name].as_str().unwrap_or_default();
    let list = |name| annotation(name).split(',').map(|entry| entry.trim().to_owned()).collect();
    [
        Observation::ClusterKindsListed(list(CLUSTER_KINDS_ANNOTATION)),
        Observation::ConfigurationKindsListed(list(CONFIGURATION_KINDS_ANNOTATION)),
        Observation::RestoreConfirmed(annotation(CONFIRMATION_ANNOTATION).trim().parse().unwrap_or_default()),
    ]
}
