//! Scripted Kubernetes API server for tests. It lists and watches the objects that a test stores in it, and
//! returns errors or manipulated responses to selected requests.
//!
//! It keeps a history of all states, so that a test can check that each published state existed.

mod connection;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::{Value, json};
pub use signpost_core::index::ObjectKind;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::connection::ApiConnection;
pub use self::connection::{bookmark_line, event_line, status_body};

/// Type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ApiRequest {
    Uid,
    List(ObjectKind),
    Watch(ObjectKind),
    /// Request for the current resourceVersion: a list with a field selector that matches no object.
    Version(ObjectKind),
    Nodes,
}

/// Bookmarks at the end of a watch without events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bookmarks {
    /// Bookmark with the current resourceVersion.
    Always,
    /// Bookmark with the latest version that the server knows for the kind, if it is newer than the start of
    /// the watch. This is how API servers without frequent progress notifications from etcd behave: the
    /// version advances with an event or a list of the kind.
    IfNewer,
    /// Neither bookmarks nor events.
    Never,
}

/// Response that replaces the correct one to a single request.
#[derive(Debug, Clone)]
pub enum ScriptedFault {
    /// Response with this status, header lines (each with CRLF) and body.
    Status(u16, &'static str, String),
    /// Response with status 200 and this body.
    Body(String),
    /// Correct response with a modified body.
    ModifiedBody(fn(String) -> String),
    /// First part of the correct response, with the Content-Length of the complete one. Then the connection
    /// closes.
    TruncatedLength(f64),
    /// First part of the correct response in chunked encoding, without the final chunk.
    TruncatedChunks(f64),
    /// First part of the correct response without a length: the end of the connection is the end of the body.
    TruncatedClose(f64),
    /// Correct response, sent byte by byte with this pause.
    SlowBody(Duration),
    /// Open connection without a response.
    NoResponse,
    /// Watch that delivers these lines and ends regularly.
    Watch(Vec<String>),
    /// Watch that delivers these lines and then hangs.
    WatchThenHang(Vec<String>),
    /// Watch that delivers these lines, after which the connection closes within a chunk.
    WatchThenClose(Vec<String>),
}

/// Duration of each watch. The client's `timeoutSeconds` is ignored.
pub const WATCH_DURATION: Duration = Duration::from_millis(300);

type Objects = BTreeMap<(String, String), Value>;

struct ApiState {
    uid: String,
    version: u64,
    objects: HashMap<ObjectKind, Objects>,
    /// History of each kind's states, including the current one.
    history: HashMap<ObjectKind, Vec<Objects>>,
    events: Vec<(u64, ObjectKind, &'static str, Value)>,
    /// Oldest version for watches and continue tokens. Older ones get status 410.
    compacted: u64,
    bookmarks: Bookmarks,
    /// Latest version that the server knows for each kind.
    known_versions: HashMap<ObjectKind, u64>,
    faults: HashMap<ApiRequest, VecDeque<ScriptedFault>>,
    requests: Vec<(ApiRequest, String)>,
    /// Set if cluster-wide lists are forbidden.
    namespaced_only: bool,
    /// Kinds that the server has.
    installed: HashSet<ObjectKind>,
    /// Kinds that the client may not list.
    forbidden: HashSet<ObjectKind>,
    /// Labels of each node.
    nodes: Vec<Value>,
    /// `spec.providerID` of all nodes.
    provider_id: Option<String>,
}

#[derive(Clone)]
pub struct ScriptedApi {
    pub address: SocketAddr,
    state: Arc<Mutex<ApiState>>,
    changed: Arc<watch::Sender<u64>>,
    frozen: Arc<watch::Sender<bool>>,
    running: Arc<watch::Sender<bool>>,
}

impl ScriptedApi {
    pub async fn start() -> ScriptedApi {
        // This socket never listens. It keeps other tests from getting the port while the server is stopped.
        let reservation = TcpSocket::new_v4().unwrap();
        reservation.set_reuseaddr(true).unwrap();
        reservation.bind(crate::loopback(0)).unwrap();
        let address = reservation.local_addr().unwrap();
        let listener = TcpListener::bind(address).await.unwrap();
        let empty = || ObjectKind::ALL.map(|kind| (kind, Objects::new()));
        let state = ApiState {
            uid: "uid-1".to_owned(),
            version: 1000,
            objects: HashMap::from(empty()),
            history: empty().map(|(kind, objects)| (kind, vec![objects])).into(),
            events: Vec::new(),
            compacted: 0,
            bookmarks: Bookmarks::Always,
            known_versions: HashMap::new(),
            faults: HashMap::new(),
            requests: Vec::new(),
            namespaced_only: false,
            installed: ObjectKind::CORE.into(),
            forbidden: HashSet::new(),
            nodes: Vec::new(),
            provider_id: None,
        };
        let api = ScriptedApi {
            address,
            state: Arc::new(Mutex::new(state)),
            changed: Arc::new(watch::channel(0).0),
            frozen: Arc::new(watch::channel(false).0),
            running: Arc::new(watch::channel(true).0),
        };
        // The task ends with the test's runtime.
        tokio::spawn(api.clone().serve(listener, reservation));
        api
    }

    fn state(&self) -> MutexGuard<'_, ApiState> {
        self.state.lock().unwrap()
    }

    /// Returns a kubeconfig for this server with the given token. The server only accepts the token `good`.
    pub fn kubeconfig(&self, token: &str) -> String {
        format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
             clusters: [{{name: k, cluster: {{server: 'http://{}'}}}}]\n\
             users: [{{name: u, user: {{token: '{token}'}}}}]\n\
             contexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n",
            self.address
        )
    }

    pub fn add_fault(&self, request: ApiRequest, fault: ScriptedFault) {
        self.state().faults.entry(request).or_default().push_back(fault);
    }

    /// Creates or replaces an object. Returns its resourceVersion.
    pub fn put(&self, kind: ObjectKind, mut object: Value) -> u64 {
        let mut state = self.state();
        state.version += 1;
        let version = state.version;
        object["metadata"]["resourceVersion"] = json!(version.to_string());
        let before = state.objects.get_mut(&kind).unwrap().insert(key(&object), object.clone());
        let event = if before.is_some() { "MODIFIED" } else { "ADDED" };
        self.changed(state, kind, event, object)
    }

    pub fn delete(&self, kind: ObjectKind, namespace: &str, name: &str) -> u64 {
        let mut state = self.state();
        state.version += 1;
        let version = state.version;
        let key = (namespace.to_owned(), name.to_owned());
        let mut object = state.objects.get_mut(&kind).unwrap().remove(&key).unwrap();
        object["metadata"]["resourceVersion"] = json!(version.to_string());
        self.changed(state, kind, "DELETED", object)
    }

    fn changed(
        &self,
        mut state: MutexGuard<'_, ApiState>,
        kind: ObjectKind,
        event: &'static str,
        object: Value,
    ) -> u64 {
        let version = state.version;
        state.known_versions.insert(kind, version);
        state.events.push((version, kind, event, object));
        let now = state.objects[&kind].clone();
        state.history.get_mut(&kind).unwrap().push(now);
        drop(state);
        self.changed.send_replace(version);
        version
    }

    pub fn set_bookmarks(&self, bookmarks: Bookmarks) {
        self.state().bookmarks = bookmarks;
    }

    /// Expires all versions up to now, like a compaction of etcd.
    pub fn compact(&self) {
        let mut state = self.state();
        state.version += 1;
        state.compacted = state.version;
    }

    /// Replaces the version and all objects of a kind, like the restore of a backup.
    pub fn restore(&self, version: u64, kind: ObjectKind, objects: Vec<Value>) {
        let mut state = self.state();
        let objects: Objects = objects.into_iter().map(|object| (key(&object), object)).collect();
        state.version = version;
        state.events.clear();
        state.history.get_mut(&kind).unwrap().push(objects.clone());
        state.objects.insert(kind, objects);
    }

    pub fn set_uid(&self, uid: &str) {
        self.state().uid = uid.to_owned();
    }

    pub fn forbid_cluster_scope(&self) {
        self.state().namespaced_only = true;
    }

    /// Adds or removes a kind, like a CustomResourceDefinition. Requests for missing kinds get status 404.
    pub fn set_installed(&self, kind: ObjectKind, installed: bool) {
        let kinds = &mut self.state().installed;
        let _ = if installed { kinds.insert(kind) } else { kinds.remove(&kind) };
    }

    /// Denies or permits lists and watches of a kind. As with RBAC, status 403 does not depend on whether the kind is installed.
    pub fn set_forbidden(&self, kind: ObjectKind, forbidden: bool) {
        let kinds = &mut self.state().forbidden;
        let _ = if forbidden { kinds.insert(kind) } else { kinds.remove(&kind) };
    }

    /// Replaces the nodes by one for each pair of region and availability zone.
    pub fn set_nodes(&self, places: &[(&str, &str)]) {
        let labels = |(region, zone): &(&str, &str)| json!({"topology.kubernetes.io/region": region, "topology.kubernetes.io/zone": zone});
        self.state().nodes = places.iter().map(labels).collect();
    }

    /// Sets `spec.providerID` of all nodes.
    pub fn set_provider_id(&self, id: &str) {
        self.state().provider_id = Some(id.to_owned());
    }

    /// Stops or continues all responses, like SIGSTOP and SIGCONT. The kernel still accepts connections.
    pub fn set_frozen(&self, frozen: bool) {
        self.frozen.send_replace(frozen);
    }

    /// Stops or restarts the server on the same port. A stop closes all connections.
    pub fn set_running(&self, running: bool) {
        self.running.send_replace(running);
    }

    pub fn history(&self, kind: ObjectKind) -> Vec<BTreeMap<(String, String), Value>> {
        self.state().history[&kind].clone()
    }

    pub fn objects(&self, kind: ObjectKind) -> BTreeMap<(String, String), Value> {
        self.state().objects[&kind].clone()
    }

    pub fn requests(&self) -> Vec<(ApiRequest, String)> {
        self.state().requests.clone()
    }

    pub fn request_count(&self, request: ApiRequest) -> usize {
        self.state().requests.iter().filter(|(received, _)| *received == request).count()
    }

    async fn serve(self, first: TcpListener, _reservation: TcpSocket) {
        let mut listener = Some(first);
        let mut connections = JoinSet::new();
        let mut running = self.running.subscribe();
        loop {
            if !*running.borrow_and_update() {
                listener = None;
                connections.abort_all();
                running.changed().await.unwrap();
                continue;
            }
            let current = match &listener {
                Some(listener) => listener,
                None => listener.insert(TcpListener::bind(self.address).await.unwrap()),
            };
            tokio::select! {
                _ = running.changed() => {}
                accepted = current.accept() => {
                    let (stream, _) = accepted.unwrap();
                    // An error only means that the client has closed the connection.
                    connections.spawn(ApiConnection { api: self.clone(), stream }.serve());
                }
            }
            while connections.try_join_next().is_some() {}
        }
    }
}

fn key(object: &Value) -> (String, String) {
    let text = |name: &str| object["metadata"][name].as_str().unwrap_or_default().to_owned();
    (text("namespace"), text("name"))
}
