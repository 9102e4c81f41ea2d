//! Test harness: a Kubernetes source that runs against a scripted API server, and the objects that it has
//! published.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use signpost::source::convert::{self, Converted};
use signpost::source::kube;
use signpost::source::places::DiscoveredPlaces;
use signpost::source::status::{ErrorReason, SourceStatus};
use signpost::source::{Feed, SharedClusterId, SourceData, SourceMessage, raw};
use signpost_core::index::{Object, ObjectKey, Update};
use signpost_core::model::{ClusterId, Label};
use signpost_core::settings::{self, ClusterSource, ExportRule, IngressRanges, Namespaces};
use signpost_kube::{Identities, Timing};
use signpost_testkit::scripted_api::{ObjectKind, ScriptedApi};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub const SERVICE: ObjectKind = ObjectKind::Service;
pub const SLICE: ObjectKind = ObjectKind::EndpointSlice;
/// Timeout for each condition, long enough for a busy machine. Most conditions take less than a second.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns short timeouts and intervals for fast tests, in the same order as the real ones.
pub fn timing() -> Timing {
    let mut timing = Timing {
        request_timeout: Duration::from_secs(2),
        read_timeout: Duration::from_secs(3),
        watch_timeout: Duration::from_secs(1),
        min_watch_interval: Duration::from_millis(20),
        relist_retry_delay: Duration::from_millis(50),
        missing_kind_interval: Duration::from_millis(100),
        node_list_interval: Duration::from_millis(200),
        ..Timing::default()
    };
    timing.backoff.initial = Duration::from_millis(20);
    timing.backoff.max = Duration::from_millis(200);
    timing
}

pub fn cluster(name: &str, file: &tempfile::NamedTempFile) -> settings::ClusterConfig {
    settings::ClusterConfig {
        name: Label::parse(name).unwrap(),
        source: ClusterSource::Kubeconfig { file: Some(file.path().to_owned()), context: None },
        region: None,
        availability_zones: Vec::new(),
        location_from_nodes: false,
        network: None,
        client_cidrs: Vec::new(),
        ingress: IngressRanges::default(),
        export: ExportRule::LoadBalancer,
        namespaces: Namespaces::All,
        weight: settings::DEFAULT_WEIGHT,
        vote_namespace: None,
        directive_namespace: None,
        acme: None,
        mcs: false,
        hosts: false,
        autoscalers: false,
        is_shared: false,
    }
}

pub fn limits() -> settings::Limits {
    settings::Limits { objects_per_cluster: 20, ..settings::Config::with_clusters(Vec::new()).limits }
}

pub fn kubeconfig(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    file
}

/// Returns a Service of type LoadBalancer.
pub fn service(name: &str, ip: &str) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "ns"},
        "spec": {"type": "LoadBalancer", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"],
                 "selector": {"a": "b"}, "ports": [{"port": 80, "protocol": "TCP"}]},
        "status": {"loadBalancer": {"ingress": [{"ip": ip}]}}
    })
}

pub fn slice(name: &str, ip: &str) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "ns", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "endpoints": [{"addresses": [ip], "conditions": {"ready": true}}],
        "ports": [{"port": 8080, "protocol": "TCP", "name": ""}]
    })
}

pub fn with_version(mut object: Value, version: u64) -> Value {
    object["metadata"]["resourceVersion"] = json!(version.to_string());
    object
}

pub type ObjectMap = BTreeMap<ObjectKey, Object>;

/// Converts API objects like the source does. The conversion has its own tests.
pub fn convert_objects<'a>(
    config: &settings::ClusterConfig,
    kind: ObjectKind,
    objects: impl Iterator<Item = &'a Value>,
) -> ObjectMap {
    objects
        .filter_map(|object| {
            let raw = object.to_string();
            match convert::from_json(kind, raw::JsonObject::Text(raw.as_bytes()), config) {
                Converted::Object { object, .. } => Some((object.key(), object)),
                _ => None,
            }
        })
        .collect()
}

/// Running source and its published objects.
pub struct TestSource {
    pub api: ScriptedApi,
    pub config: Arc<settings::ClusterConfig>,
    pub status: Arc<SourceStatus>,
    pub relist: Arc<Notify>,
    pub discovered: Arc<DiscoveredPlaces>,
    pub stop: CancellationToken,
    pub updates: mpsc::Receiver<SourceMessage>,
    /// Published objects of each kind. A kind is missing until its first list.
    pub objects: BTreeMap<ObjectKind, ObjectMap>,
    pub lists: BTreeMap<ObjectKind, usize>,
    /// Set if each published state must have existed in the API server. Tests with invalid objects disable
    /// it, because the last valid state of such an object stays in use.
    pub check_states: bool,
    pub task: JoinHandle<()>,
    _file: tempfile::NamedTempFile,
}

impl TestSource {
    pub async fn start(api: &ScriptedApi) -> TestSource {
        TestSource::start_with(api, timing(), Arc::default(), |_| {}).await
    }

    pub async fn start_with(
        api: &ScriptedApi,
        timing: Timing,
        identities: Arc<Identities>,
        change: fn(&mut settings::ClusterConfig),
    ) -> TestSource {
        let file = kubeconfig(&api.kubeconfig("good"));
        TestSource::start_from(api, timing, identities, change, file, "c1", 0).await
    }

    pub async fn start_from(
        api: &ScriptedApi,
        timing: Timing,
        identities: Arc<Identities>,
        change: fn(&mut settings::ClusterConfig),
        file: tempfile::NamedTempFile,
        name: &str,
        id: u16,
    ) -> TestSource {
        let mut config = cluster(name, &file);
        change(&mut config);
        let config = Arc::new(config);
        let prepared = signpost::source::access::client(config.name.as_str(), &config.source, timing).await.unwrap();
        // A short queue, so that the source sometimes waits for the publisher.
        let (sender, updates) = mpsc::channel(2);
        let status = Arc::new(SourceStatus::new(Instant::now()));
        let relist = Arc::new(Notify::new());
        let stop = CancellationToken::new();
        let discovered = Arc::<DiscoveredPlaces>::default();
        let feed = Feed {
            cluster: SharedClusterId::new(ClusterId(id)),
            config: Arc::clone(&config),
            updates: sender,
            status: Arc::clone(&status),
            relist: Arc::clone(&relist),
            discovered: Arc::clone(&discovered),
            stop: stop.clone(),
            limits: Arc::new(limits()),
        };
        TestSource {
            api: api.clone(),
            config,
            status,
            relist,
            discovered,
            stop,
            updates,
            objects: BTreeMap::new(),
            lists: BTreeMap::new(),
            check_states: true,
            task: tokio::spawn(kube::run(prepared, feed, identities)),
            _file: file,
        }
    }

    /// Processes updates until `condition` is true. Panics after [`TIMEOUT`], or if the source publishes a
    /// state that never existed.
    pub async fn wait_until(&mut self, state: &str, condition: impl Fn(&TestSource) -> bool) {
        let end = tokio::time::Instant::now() + TIMEOUT;
        while !condition(self) {
            tokio::select! {
                message = self.updates.recv() => {
                    let (_, data) = message.unwrap_or_else(|| panic!("the source ended while waiting for {state}"));
                    let SourceData::Update(update) = data else { panic!("only peers send copies") };
                    self.apply(update);
                }
                // The source runs on this thread. An interval would leave it no time if the condition is slow.
                () = tokio::time::sleep(Duration::from_millis(5)) => {}
                () = tokio::time::sleep_until(end) => {
                    let errors: Vec<_> = ErrorReason::ALL.iter().map(|&r| (r, self.status.errors(r))).filter(|e| e.1 > 0).collect();
                    panic!("timeout after {TIMEOUT:?}: {state}\nobjects {:#?}\nerrors {errors:?}\nrequests {:#?}", self.objects, self.api.requests())
                }
            }
        }
    }

    pub fn apply(&mut self, update: Update) {
        let kind = match update {
            Update::Apply(object) => {
                let kind = object.kind();
                self.objects.get_mut(&kind).expect("the first update of a kind is a list").insert(object.key(), object);
                kind
            }
            Update::Delete(kind, key) => {
                self.objects.get_mut(&kind).expect("the first update of a kind is a list").remove(&key);
                kind
            }
            Update::Reset { kind, objects, keep } => {
                let mut before = self.objects.remove(&kind).unwrap_or_default();
                before.retain(|key, _| keep.contains(key));
                before.extend(objects.into_iter().map(|object| (object.key(), object)));
                self.objects.insert(kind, before);
                *self.lists.entry(kind).or_default() += 1;
                kind
            }
        };
        if self.check_states {
            let states = self.api.history(kind);
            let states: Vec<ObjectMap> =
                states.iter().map(|state| convert_objects(&self.config, kind, state.values())).collect();
            // Separately watched namespaces have no common order, so each one is checked alone.
            let namespaces = match &self.config.namespaces {
                Namespaces::All => vec![None],
                Namespaces::Only(list) => list.iter().map(Some).collect(),
            };
            for namespace in namespaces {
                let select = |objects: &ObjectMap| -> ObjectMap {
                    let inside =
                        objects.iter().filter(|(key, _)| namespace.is_none_or(|n| n.as_str() == &*key.namespace));
                    inside.map(|(key, object)| (key.clone(), object.clone())).collect()
                };
                let published = select(&self.objects[&kind]);
                assert!(
                    states.iter().any(|state| select(state) == published),
                    "this state of {kind:?} never existed: {published:#?}"
                );
            }
        }
    }

    pub async fn wait_until_current(&mut self) {
        self.wait_until("the API server's objects", TestSource::is_current).await;
    }

    pub fn is_current(&self) -> bool {
        ObjectKind::CORE.iter().all(|kind| {
            let state = self.api.objects(*kind);
            self.objects.get(kind) == Some(&convert_objects(&self.config, *kind, state.values()))
        })
    }

    pub fn is_synced(&self) -> bool {
        ObjectKind::CORE.iter().all(|kind| self.objects.contains_key(kind))
    }

    /// Returns the load balancer address of a Service.
    pub fn ip(&self, name: &str) -> Option<String> {
        self.objects.get(&SERVICE)?.values().find_map(|object| match object {
            Object::Service(s) if s.key.name.as_str() == name => Some(s.ingress[0].to_string()),
            _ => None,
        })
    }

    pub async fn stop(self) {
        self.stop.cancel();
        drop(self.updates);
        tokio::time::timeout(TIMEOUT, self.task).await.expect("the source stops after cancellation").unwrap();
    }
}

/// Starts an API server with two Services and an EndpointSlice.
pub async fn start_api() -> ScriptedApi {
    let api = ScriptedApi::start().await;
    api.put(SERVICE, service("web", "192.0.2.1"));
    api.put(SERVICE, service("mail", "192.0.2.2"));
    api.put(SLICE, slice("web-1", "10.1.0.1"));
    api
}

pub async fn start_synced() -> (ScriptedApi, TestSource) {
    let api = start_api().await;
    let mut source = TestSource::start(&api).await;
    source.wait_until_current().await;
    (api, source)
}
