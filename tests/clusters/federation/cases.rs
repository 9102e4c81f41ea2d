//! Situations from real setups and public bug reports. Each has its own namespace, so those of one test run at the same time.

mod data;
mod failover;
mod releases;

use serde_json::json;
use signpost_testkit::gateway::set_status;

use super::*;

const REPLICAS: &str = ".spec.replicas";
const READY: &str = ".status.readyReplicas";
const UID: &str = ".metadata.uid";

/// One namespace in one API server.
#[derive(Clone, Copy)]
struct Place<'a> {
    cluster: &'a Cluster,
    namespace: &'a str,
}

/// One namespace in the federation API and in the first two members. `first` is the default home.
#[derive(Clone, Copy)]
struct Case<'a> {
    federation: &'a Federation,
    api: Place<'a>,
    first: Place<'a>,
    second: Place<'a>,
}

impl<'a> Case<'a> {
    fn new(federation: &'a Federation, namespace: &'a str) -> Case<'a> {
        let [api, first, second] = [&federation.api, &federation.members[0], &federation.members[1]]
            .map(|cluster| Place { cluster, namespace });
        Case { federation, api, first, second }
    }

    /// Creates the federated Namespace with annotations such as `adopt=true`, and then the objects.
    fn install(self, annotations: &str, objects: &[Value]) -> Case<'a> {
        self.api.install(&format!("clusters=cluster-1,cluster-2 {annotations}"), objects);
        self
    }

    fn annotate(self, annotation: &str) {
        self.api.run(&format!("annotate --overwrite namespace {} signpost.dev/{annotation}", self.api.namespace));
    }

    /// Waits until the conditions of the federated Namespace contain `text`.
    fn wait_for_condition(self, text: &str) {
        self.api.wait_for_condition(&format!("namespace/{}", self.api.namespace), text);
    }
}

impl Place<'_> {
    fn install(self, annotations: &str, objects: &[Value]) {
        let pairs = annotations.split(' ').filter_map(|pair| pair.split_once('='));
        let annotations: Value = pairs.map(|(name, value)| (format!("signpost.dev/{name}"), value)).collect();
        let metadata = json!({"name": self.namespace, "annotations": annotations});
        self.apply(&[&[json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})], objects].concat());
    }

    fn apply(self, objects: &[Value]) {
        let items: Vec<_> =
            objects.iter().map(|one| with(one.clone(), "metadata namespace", json!(self.namespace))).collect();
        self.cluster.apply_objects(&items);
    }

    fn run(self, command: &str) -> String {
        kubectl(self.cluster, self.namespace, command)
    }

    fn has(self, object: &str) -> bool {
        exists(self.cluster, self.namespace, object)
    }

    /// Waits until a field has an acceptable value, and returns it.
    fn wait_until(self, object: &str, path: &str, is_accepted: impl Fn(&str) -> bool) -> String {
        // The longest delay of the controller is two minutes, after the return of a member.
        wait_for(&format!("{object} {path} in {}/{}", self.cluster.name, self.namespace), 3 * DEADLINE, || {
            let value = field(self.cluster, self.namespace, object, path);
            let result = value.and_then(|value| if is_accepted(&value) { Ok(value) } else { Err(value) });
            // Many cases poll at the same time, and each call of kubectl is a process.
            result.inspect_err(|_| thread::sleep(Duration::from_secs(1)))
        })
    }

    fn get(self, object: &str, path: &str) -> String {
        self.wait_until(object, path, |_| true)
    }

    fn wait(self, object: &str, path: &str, expected: &str) {
        self.wait_until(object, path, |value| value == expected);
    }

    fn wait_for_condition(self, object: &str, text: &str) {
        self.wait_until(object, ".status.conditions", |conditions| conditions.contains(text));
    }

    /// Writes the status of a copy, as its controller would.
    fn set_status(self, object: &str, status: Value) {
        self.get(object, UID);
        set_status(self.cluster, self.namespace, object, &status);
    }

    /// Sets the replicas of the Deployment `web`, as an autoscaler does.
    fn autoscale(self, replicas: u32) {
        let patch = json!({"spec": {"replicas": replicas}});
        self.run(&format!(
            "patch deployment/web --subresource=scale --field-manager=autoscaler --type=merge -p {patch}"
        ));
    }
}

/// Name of a namespace, and the case that uses it.
type NamedCase = (&'static str, fn(Case));

fn run_cases(federation: &Federation, cases: &[NamedCase]) {
    thread::scope(|scope| {
        for (name, case) in cases {
            let builder = thread::Builder::new().name((*name).to_owned());
            builder.spawn_scoped(scope, || case(Case::new(federation, name))).expect("the thread starts");
        }
    });
}

/// Installs a CustomResourceDefinition with a status in the federation API and the first two members.
fn define(federation: &Federation, kind: &str, group: &str) {
    let plural = format!("{}s", kind.to_lowercase());
    for cluster in [&federation.api, &federation.members[0], &federation.members[1]] {
        cluster.apply(&WIDGETS.replace("Widget", kind).replace("widgets", &plural).replace("example.com", group));
        cluster.wait_for_watch_cache(&format!("{group}/v1/{plural}"));
    }
}

/// Returns `object` with another value at a path such as `spec replicas`.
fn with(mut object: Value, path: &str, value: Value) -> Value {
    *path.split(' ').fold(&mut object, |parent, name| &mut parent[name]) = value;
    object
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn with_image(object: Value, image: &str) -> Value {
    with(object, "spec template spec containers", json!([{"name": "main", "image": image}]))
}

fn with_volume(object: Value, volume: Value) -> Value {
    with(object, "spec template spec volumes", json!([with(volume, "name", json!("files"))]))
}

fn deployment(name: &str, replicas: u32) -> Value {
    let labels = json!({"app": name});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}});
    with_image(object("apps/v1", "Deployment", name, spec), "v1")
}

fn service_for(name: &str) -> Value {
    object("v1", "Service", name, json!({"selector": {"app": name}, "ports": [{"port": 80}]}))
}

fn claim(size: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": size}}});
    object("v1", "PersistentVolumeClaim", "data", spec)
}

/// Returns the StatefulSet `db`, whose claims Kubernetes deletes at the first opportunity.
fn database(replicas: u32, size: &str) -> Value {
    let set = with(deployment("db", replicas), "kind", json!("StatefulSet"));
    let set = with(set, "spec volumeClaimTemplates", json!([claim(size)]));
    with(set, "spec persistentVolumeClaimRetentionPolicy", json!({"whenScaled": "Delete", "whenDeleted": "Delete"}))
}

fn job(image: &str) -> Value {
    with_image(object("batch/v1", "Job", "migrate", json!({"template": {"spec": {"restartPolicy": "Never"}}})), image)
}

fn autoscaler(minimum: u32) -> Value {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec = json!({"minReplicas": minimum, "maxReplicas": 10, "scaleTargetRef": target});
    object("autoscaling/v2", "HorizontalPodAutoscaler", "web", spec)
}
