//! Users of the federation and of the members.

use serde_json::{Value, json};

use super::api_server::set_replicas_owner;
use super::{ACTIVE_TIME, BROKEN, DATABASE, MINUTE, PROGRESS_TIME, SECOND, Simulation, Step, WIDGET};
use crate::annotations::{ORDER_ANNOTATION, RECORDED_DATA_ANNOTATION, START_EMPTY_ANNOTATION};
use crate::model::{FEDERATION_LABEL, Kind, ObjectRef};

/// Namespaces of the users. `default` exists in all clusters.
const NAMESPACES: [&str; 3] = ["shop", "blog", "default"];
/// Range of node ports that users choose. API servers allocate others.
const FIRST_USER_PORT: u64 = 29_000;

impl Simulation {
    /// Returns a random key. There are few of them, so that objects with the same name follow each other.
    fn random_key(&mut self) -> ObjectRef {
        let namespace = self.random.choose(&NAMESPACES);
        if self.random.percent(15) && namespace != "default" {
            return ObjectRef::new(Kind::Namespace, "", namespace);
        }
        let application = [
            (Kind::Deployment, "web"),
            (Kind::Deployment, "web"),
            (Kind::Service, "web"),
            (Kind::ReplicationController, "cache"),
            (Kind::Service, "cache"),
        ];
        // A stateful object confines its namespace to one cluster, so only one namespace gets such objects.
        let others: &[Kind] = match namespace {
            "blog" => {
                &[Kind::StatefulSet, Kind::StatefulSet, Kind::PersistentVolumeClaim, DATABASE, Kind::Job, Kind::Secret]
            }
            _ => &[Kind::ConfigMap, Kind::Job, Kind::CronJob, WIDGET],
        };
        let (kind, name) = match self.random.percent(60) {
            true => self.random.choose(&application),
            false => (self.random.choose(others), "other"),
        };
        ObjectRef::new(kind, namespace, name)
    }

    /// Lets a user of the federation create, change or delete an object.
    pub(super) fn act_as_user(&mut self) {
        if self.now + 2 * MINUTE > ACTIVE_TIME {
            return;
        }
        self.push_within(SECOND, 90 * SECOND, Step::UserAction);
        if self.is_active(|fault| *fault == super::Fault::FederationDown) {
            return;
        }
        if self.random.percent(10) {
            self.backup = self.servers[0].backup();
        }
        if self.random.percent(10) {
            return self.change_home();
        }
        let key = self.random_key();
        let is_namespace = key.kind == Kind::Namespace;
        let exists = self.servers[0].get(&key).is_some();
        match self.random.below(100) {
            _ if !exists => {
                let object = self.random_object(&key);
                if self.servers[0].create(&key, object).is_err() {
                    // Only the namespace can be missing.
                    let namespace = ObjectRef::new(Kind::Namespace, "", &key.namespace);
                    drop(self.servers[0].create(&namespace, json!({})));
                }
            }
            0..20 if !is_namespace || self.random.percent(30) => self.delete_as_user(&key),
            20..35 => {
                let mut annotations = self.random_annotations(key.kind);
                if let Some(record) =
                    self.servers[0].get(&key).and_then(|stored| stored.federated.as_ref()?.data.as_ref())
                {
                    annotations[RECORDED_DATA_ANNOTATION] = json!(json!(record).to_string());
                }
                self.servers[0].change(&key, |object| object["metadata"]["annotations"] = annotations);
            }
            35..60 if key.kind.has_replicas() => {
                let replicas = self.random.below(9);
                self.servers[0].change(&key, |object| object["spec"]["replicas"] = json!(replicas));
            }
            _ => {
                let is_broken = key.kind == Kind::Deployment && self.random.percent(25);
                let text = format!("{}{}", if is_broken { BROKEN } else { "v" }, self.random.below(1_000));
                self.servers[0].change(&key, |object| set_content(key.kind, object, &text));
            }
        }
        self.changed.insert(key.clone(), self.now);
        self.push(self.now + PROGRESS_TIME, Step::CheckProgress { key, since: self.now });
    }

    /// Reverses the order of a namespace's clusters. Half of the users accept an empty start, there and after a loss.
    fn change_home(&mut self) {
        let key = ObjectRef::namespace(self.random.choose(&NAMESPACES));
        let recorded = self.namespace_placement(&key.name).into_iter().flat_map(|one| &one.recorded_order);
        let order: Vec<String> = recorded.rev().cloned().collect();
        let Some(home) = order.first() else { return };
        let copies = self
            .objects_in(&key.name)
            .filter_map(|one| one.data.as_ref())
            .flat_map(|one| one.copies.values().flatten());
        let confirmation = copies.chain([home]).cloned().collect::<Vec<_>>().join(",");
        let is_confirmed = self.random.percent(50);
        self.servers[0].change(&key, |object| {
            object["metadata"]["annotations"][ORDER_ANNOTATION] = json!(order.join(","));
            if is_confirmed {
                object["metadata"]["annotations"][START_EMPTY_ANNOTATION] = json!(confirmation);
            }
        });
        self.changed.insert(key, self.now);
    }

    /// Gives some runs a member that has a database before the federation does.
    pub(super) fn install_local_database(&mut self) {
        if self.random.percent(25) {
            let key = ObjectRef::new(self.random.choose(&[Kind::StatefulSet, DATABASE]), "blog", "other");
            for (key, object) in [(ObjectRef::namespace("blog"), json!({})), (key.clone(), self.random_object(&key))] {
                self.servers[2].create(&key, object).expect("the server is empty");
                self.rules.record_local_change(2, &key, self.now);
            }
        }
    }

    fn delete_as_user(&mut self, key: &ObjectRef) {
        if self.random.percent(15) && key.kind != Kind::Namespace {
            // kubectl delete --cascade=orphan
            self.servers[0].change(key, |object| {
                let finalizers = &mut object["metadata"]["finalizers"];
                let mut list = finalizers.as_array().cloned().unwrap_or_default();
                list.push(json!("orphan"));
                *finalizers = json!(list);
            });
        }
        self.servers[0].delete(key);
        if key.kind == Kind::Namespace {
            self.push(self.now + 5 * SECOND, Step::RemoveOrphanFinalizers { namespace: key.name.clone() });
        }
    }

    pub(super) fn remove_orphan_finalizers(&mut self, namespace: &str) {
        let inside = self.servers[0].objects.keys().filter(|key| *key.namespace == *namespace);
        for key in inside.cloned().collect::<Vec<_>>() {
            self.servers[0].change(&key, |object| {
                let is_deleted = !object["metadata"]["deletionTimestamp"].is_null();
                if let Some(finalizers) = object["metadata"]["finalizers"].as_array_mut().filter(|_| is_deleted) {
                    finalizers.retain(|finalizer| finalizer != "orphan");
                }
            });
        }
    }

    fn random_annotations(&mut self, kind: Kind) -> Value {
        let mut annotations = json!({});
        if self.random.percent(15) {
            let all: Vec<String> = (1..self.servers.len()).map(|n| format!("c{n}")).collect();
            let names = if self.random.percent(60) { all } else { vec!["c1".to_owned(), "c2".to_owned()] };
            annotations["signpost.dev/clusters"] = json!(names.join(","));
        }
        if self.random.percent(40) {
            annotations["signpost.dev/on-cluster-loss"] = json!(self.random.choose(&["replace", "replace", "keep"]));
        } else if self.random.percent(20) {
            annotations["signpost.dev/on-cluster-loss"] = json!("autoscaled");
        }
        if self.random.percent(15) && !kind.refuses_weights() {
            annotations["signpost.dev/spread"] =
                json!(r#"{"*": {"weight": 1}, "c1": {"weight": 2, "minReplicas": 1}}"#);
        } else if self.random.percent(5) {
            annotations["signpost.dev/spread"] = json!("each");
        }
        if self.random.percent(4) {
            annotations["signpost.dev/propagate"] = json!("false");
        }
        if self.random.percent(10) {
            annotations["signpost.dev/on-delete"] = json!("orphan");
        }
        if self.random.percent(25) {
            annotations["signpost.dev/adopt"] = json!("true");
        }
        annotations
    }

    fn random_object(&mut self, key: &ObjectRef) -> Value {
        let mut object =
            json!({"metadata": {"labels": {"app": "web"}, "annotations": self.random_annotations(key.kind)}});
        set_content(key.kind, &mut object, &format!("v{}", self.random.below(1_000)));
        match key.kind {
            Kind::CronJob => object["spec"]["suspend"] = json!(false),
            Kind::Service => {
                object["spec"]["selector"]["app"] = json!(&*key.name);
                object["spec"]["ports"] = json!([{"name": "http", "port": 80}]);
                if self.random.percent(50) {
                    object["spec"]["type"] = json!("LoadBalancer");
                    if self.random.percent(20) {
                        object["spec"]["ports"][0]["nodePort"] = json!(FIRST_USER_PORT + self.random.below(10));
                        object["metadata"]["managedFields"] = json!([{
                            "manager": "kubectl", "operation": "Apply", "fieldsType": "FieldsV1", "fieldsV1":
                            {"f:spec": {"f:ports": {r#"k:{"port":80,"protocol":"TCP"}"#: {"f:nodePort": {}}}}},
                        }]);
                    }
                }
            }
            kind if kind.has_replicas() => {
                let labels = json!({"app": &*key.name});
                if kind == Kind::Deployment && self.random.percent(50) {
                    let limits = json!({"maxUnavailable": 1, "maxSurge": 0});
                    object["spec"]["strategy"] = json!({"type": "RollingUpdate", "rollingUpdate": limits});
                }
                if kind == Kind::StatefulSet {
                    let policy = self.random.choose(&["Delete", "Retain"]);
                    object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] = json!(policy);
                    object["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
                }
                object["spec"]["replicas"] = json!(self.random.below(9));
                object["spec"]["selector"] =
                    if key.kind == Kind::Deployment { json!({"matchLabels": labels}) } else { labels.clone() };
                object["spec"]["template"]["metadata"]["labels"] = labels;
            }
            _ => {}
        }
        object
    }

    /// Lets a user or an autoscaler of a member change something there.
    pub(super) fn act_as_local_user(&mut self) {
        if self.now + 2 * MINUTE > ACTIVE_TIME {
            // Agents in the members do not stop, but they have nothing to do if nobody else changes their objects.
            return;
        }
        self.push_within(10 * SECOND, 5 * MINUTE, Step::LocalAction);
        let server = self.random.between(1, self.servers.len() as u64) as usize;
        let key = self.random_key();
        if key.kind == WIDGET && self.plan.without_widgets == Some(server) {
            return;
        }
        let Some(stored) = self.servers[server].get(&key).cloned() else {
            // A foreign object with the name of a federated one.
            let object = self.random_object(&key);
            if self.servers[server].create(&key, object).is_ok() {
                self.trace(|_| format!("a local user creates {key} in server {server}"));
                self.rules.record_local_change(server, &key, self.now);
            }
            return;
        };
        self.rules.record_local_change(server, &key, self.now);
        let action = self.random.below(10);
        self.trace(|_| format!("a local user changes {key} in server {server}: action {action}"));
        match action {
            0..3 => self.servers[server].change(&key, |object| set_content(key.kind, object, "local")),
            3 if stored.is_marked() && key.kind != Kind::Namespace => {
                self.held.insert((server, key.clone()));
                self.restore_field(server, &key);
            }
            4 | 5 if key.kind != Kind::Namespace => {
                self.servers[server].delete(&key);
                self.held.remove(&(server, key));
            }
            6 if stored.is_marked() => self.servers[server].change(&key, |object| {
                if let Some(labels) = object["metadata"]["labels"].as_object_mut() {
                    labels.remove(FEDERATION_LABEL);
                }
            }),
            _ if key.kind.has_replicas() => {
                let replicas = self.random.below(6);
                let autoscaler = (action < 9).then_some("kube-controller-manager");
                self.servers[server].change(&key, |object| {
                    object["spec"]["replicas"] = json!(replicas);
                    set_replicas_owner(object, autoscaler);
                });
            }
            _ => {}
        }
    }

    /// Lets an agent in a member restore its value of a field.
    pub(super) fn restore_field(&mut self, server: usize, key: &ObjectRef) {
        if self.held.contains(&(server, key.clone())) {
            self.servers[server].change(key, |object| set_content(key.kind, object, "held"));
        }
    }
}

/// Sets the field that users change.
fn set_content(kind: Kind, object: &mut Value, text: &str) {
    match kind {
        Kind::ConfigMap | Kind::Secret => object["data"]["color"] = json!(text),
        Kind::Service => object["spec"]["trafficDistribution"] = json!(text),
        WIDGET => object["spec"]["color"] = json!(text),
        kind if kind.has_replicas() => {
            object["spec"]["template"]["spec"]["containers"] = json!([{"name": "web", "image": format!("web:{text}")}]);
        }
        _ => object["metadata"]["labels"]["team"] = json!(text),
    }
}
