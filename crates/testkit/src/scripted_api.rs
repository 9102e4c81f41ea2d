//! Scripted Kubernetes API server for tests. It lists and watches the objects that a test stores in it, and
//! returns errors or manipulated responses to selected requests.
//!
//! It keeps a history of all states, so that a test can check that each published state existed.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::{Value, json};
pub use signpost_core::index::ObjectKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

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
    /// Labels of each node.
    nodes: Vec<Value>,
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
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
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
            nodes: Vec::new(),
        };
        let api = ScriptedApi {
            address,
            state: Arc::new(Mutex::new(state)),
            changed: Arc::new(watch::channel(0).0),
            frozen: Arc::new(watch::channel(false).0),
            running: Arc::new(watch::channel(true).0),
        };
        // The task ends with the test's runtime.
        tokio::spawn(api.clone().serve(listener));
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

    /// Replaces the nodes by one for each pair of region and availability zone.
    pub fn set_nodes(&self, places: &[(&str, &str)]) {
        let labels = |(region, zone): &(&str, &str)| json!({"topology.kubernetes.io/region": region, "topology.kubernetes.io/zone": zone});
        self.state().nodes = places.iter().map(labels).collect();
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

    async fn serve(self, first: TcpListener) {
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

struct ApiConnection {
    api: ScriptedApi,
    stream: TcpStream,
}

impl ApiConnection {
    async fn serve(mut self) -> std::io::Result<()> {
        while let Some(target) = self.read_request().await? {
            let (request, namespace) = parse_target(&target);
            let fault = {
                let mut state = self.api.state();
                state.requests.push((request, target.clone()));
                state.faults.get_mut(&request).and_then(VecDeque::pop_front)
            };
            let is_reusable = match fault {
                Some(fault) => self.send_fault(fault, request, &target, namespace.as_deref()).await?,
                None => self.respond(request, &target, namespace.as_deref()).await?,
            };
            if !is_reusable {
                break;
            }
        }
        Ok(())
    }

    /// Reads the next request and returns its target. Requests without a valid token get status 401.
    async fn read_request(&mut self) -> std::io::Result<Option<String>> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            match self.stream.read_u8().await {
                Ok(byte) => head.push(byte),
                Err(_) => return Ok(None),
            }
        }
        let head = String::from_utf8(head).unwrap();
        // All responses are in JSON, so the client must accept it.
        let accepts = |line: &str| line.starts_with("accept:") && line.contains("application/json");
        assert!(head.to_ascii_lowercase().lines().any(accepts), "{head}");
        let authorized = head.contains("Bearer good");
        let target = head.split(' ').nth(1).unwrap().to_owned();
        if !authorized {
            self.send_response(401, "", &status_body(401, "Unauthorized")).await?;
            return Box::pin(self.read_request()).await;
        }
        Ok(Some(target))
    }

    async fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        let mut frozen = self.api.frozen.subscribe();
        frozen.wait_for(|frozen| !frozen).await.unwrap();
        self.stream.write_all(bytes).await
    }

    async fn send_response(&mut self, code: u16, headers: &str, body: &str) -> std::io::Result<()> {
        let response = format!("HTTP/1.1 {code} X\r\nContent-Length: {}\r\n{headers}\r\n{body}", body.len());
        self.write(response.as_bytes()).await
    }

    /// Sends the correct response. Returns whether the connection can be used for another request.
    async fn respond(&mut self, request: ApiRequest, target: &str, namespace: Option<&str>) -> std::io::Result<bool> {
        match request {
            ApiRequest::Uid | ApiRequest::Nodes | ApiRequest::List(_) | ApiRequest::Version(_) => {
                match self.body(request, target, namespace) {
                    Ok(body) => self.send_response(200, "", &body).await?,
                    Err(code) => self.send_response(code, "", &status_body(code, "as scripted")).await?,
                }
            }
            ApiRequest::Watch(kind) => return self.watch(kind, target, namespace).await,
        }
        Ok(true)
    }

    fn body(&self, request: ApiRequest, target: &str, namespace: Option<&str>) -> Result<String, u16> {
        let mut state = self.api.state();
        let kind = match request {
            ApiRequest::Uid if state.namespaced_only => return Err(403),
            ApiRequest::Uid => return Ok(json!({"metadata": {"name": "kube-system", "uid": state.uid}}).to_string()),
            ApiRequest::Nodes => {
                let items: Vec<Value> =
                    state.nodes.iter().map(|labels| json!({"metadata": {"labels": labels}})).collect();
                let from: usize = parameter(target, "continue").map_or(0, |token| token.parse().unwrap());
                let mut metadata = json!({"resourceVersion": "1"});
                // One node per page, to test paging.
                if from + 1 < items.len() {
                    metadata["continue"] = json!((from + 1).to_string());
                }
                let (kind, group) = ("PartialObjectMetadataList", "meta.k8s.io/v1");
                let items = items.get(from..(from + 1).min(items.len()));
                return Ok(json!({"kind": kind, "apiVersion": group, "metadata": metadata, "items": items}).to_string());
            }
            ApiRequest::List(kind) | ApiRequest::Version(kind) | ApiRequest::Watch(kind) => kind,
        };
        if state.namespaced_only && namespace.is_none() {
            return Err(403);
        }
        // Only v1alpha1 of the Multi-Cluster Services API exists, so the client must fall back to it.
        if !state.installed.contains(&kind) || target.contains("/v1beta1/") {
            return Err(404);
        }
        assert_eq!(parameter(target, "resourceVersion"), None, "lists must return the current state");
        let limit = parameter(target, "limit").map_or(usize::MAX, |limit| limit.parse().unwrap());
        // A continue token consists of the list's version and the index of the next object.
        let (version, from) = match parameter(target, "continue") {
            None => (state.version, 0),
            Some(token) => {
                let (version, from) = token.split_once('-').unwrap();
                (version.parse().unwrap(), from.parse().unwrap())
            }
        };
        if version < state.compacted {
            return Err(410);
        }
        let now = state.version;
        state.known_versions.insert(kind, now);
        let objects = state.objects[&kind].values();
        let is_requested = |object: &&Value| {
            !matches!(request, ApiRequest::Version(_)) && namespace.is_none_or(|n| object["metadata"]["namespace"] == n)
        };
        let all: Vec<&Value> = objects.filter(is_requested).collect();
        let page: Vec<&Value> = all.iter().copied().skip(from).take(limit).collect();
        let mut metadata = json!({"resourceVersion": version.to_string()});
        if from + page.len() < all.len() {
            metadata["continue"] = json!(format!("{version}-{}", from + page.len()));
        }
        let (name, group) = match kind {
            ObjectKind::Service => ("ServiceList", "v1"),
            ObjectKind::EndpointSlice => ("EndpointSliceList", "discovery.k8s.io/v1"),
            ObjectKind::ServiceExport => ("ServiceExportList", "multicluster.x-k8s.io/v1alpha1"),
            ObjectKind::ServiceImport => ("ServiceImportList", "multicluster.x-k8s.io/v1alpha1"),
            ObjectKind::ServiceLoad => ("ServiceLoadList", "signpost.dev/v1alpha1"),
            ObjectKind::ClusterLoad => ("ClusterLoadList", "signpost.dev/v1alpha1"),
            ObjectKind::Lease => ("LeaseList", "coordination.k8s.io/v1"),
            ObjectKind::HealthReport | ObjectKind::Directive => ("ConfigMapList", "v1"),
        };
        Ok(format!(
            "{{\"kind\":\"{name}\",\"apiVersion\":\"{group}\",\"metadata\":{metadata},\"items\":{}}}",
            serde_json::to_string(&page).unwrap()
        ))
    }

    async fn watch(&mut self, kind: ObjectKind, target: &str, namespace: Option<&str>) -> std::io::Result<bool> {
        assert_eq!(parameter(target, "allowWatchBookmarks").as_deref(), Some("true"));
        assert!(parameter(target, "timeoutSeconds").is_some());
        let from: u64 = parameter(target, "resourceVersion").unwrap().parse().unwrap();
        let mut sent_version = from;
        let mut changed = self.api.changed.subscribe();
        let compacted = self.api.state().compacted;
        if sent_version < compacted {
            self.send_response(410, "", &status_body(410, "too old resource version")).await?;
            return Ok(true);
        }
        self.write(CHUNKED.as_bytes()).await?;
        let end = tokio::time::sleep(WATCH_DURATION);
        tokio::pin!(end);
        loop {
            let (last_version, new_events): (Option<u64>, Vec<(u64, String)>) = {
                let state = self.api.state();
                changed.borrow_and_update();
                let bookmarks = state.bookmarks;
                let events = state.events.iter().filter(|(version, event_kind, _, object)| {
                    bookmarks != Bookmarks::Never
                        && *version > sent_version
                        && *event_kind == kind
                        && namespace.is_none_or(|n| object["metadata"]["namespace"] == n)
                });
                let last_version = match bookmarks {
                    Bookmarks::Always => Some(state.version),
                    Bookmarks::IfNewer => state.known_versions.get(&kind).copied().filter(|&version| version > from),
                    Bookmarks::Never => None,
                };
                (
                    last_version,
                    events.map(|(version, _, event, object)| (*version, event_line(event, object))).collect(),
                )
            };
            for (version, line) in new_events {
                self.write(chunk(&line).as_bytes()).await?;
                sent_version = version;
            }
            let mut peek = [0];
            tokio::select! {
                _ = changed.changed() => {}
                () = &mut end => {
                    // The current version would be wrong: an event may have arrived since `last_version` was
                    // read.
                    let last = last_version.map(|version| chunk(&bookmark_line(version))).unwrap_or_default();
                    self.write(format!("{last}0\r\n\r\n").as_bytes()).await?;
                    return Ok(true);
                }
                // The client has closed the connection.
                _ = self.stream.peek(&mut peek) => return Ok(false),
            }
        }
    }

    async fn send_fault(
        &mut self,
        fault: ScriptedFault,
        request: ApiRequest,
        target: &str,
        namespace: Option<&str>,
    ) -> std::io::Result<bool> {
        let correct_body = |this: &Self| this.body(request, target, namespace).unwrap();
        let part = |body: &str, fraction: f64| body[..(body.len() as f64 * fraction) as usize].to_owned();
        let (lines, end) = match fault {
            ScriptedFault::Status(code, headers, body) => {
                self.send_response(code, headers, &body).await?;
                return Ok(true);
            }
            ScriptedFault::Body(body) => {
                self.send_response(200, "", &body).await?;
                return Ok(true);
            }
            ScriptedFault::ModifiedBody(change) => {
                let body = change(correct_body(self));
                self.send_response(200, "", &body).await?;
                return Ok(true);
            }
            ScriptedFault::TruncatedLength(fraction) => {
                let body = correct_body(self);
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
                self.write((head + &part(&body, fraction)).as_bytes()).await?;
                return Ok(false);
            }
            ScriptedFault::TruncatedChunks(fraction) => {
                let body = part(&correct_body(self), fraction);
                // An empty chunk would end the body.
                let chunks = if body.is_empty() { String::new() } else { chunk(&body) };
                self.write((CHUNKED.to_owned() + &chunks).as_bytes()).await?;
                return Ok(false);
            }
            ScriptedFault::TruncatedClose(fraction) => {
                let body = part(&correct_body(self), fraction);
                self.write(format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").as_bytes()).await?;
                return Ok(false);
            }
            ScriptedFault::SlowBody(pause) => {
                let body = correct_body(self);
                self.write(format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes()).await?;
                for byte in body.bytes() {
                    self.write(&[byte]).await?;
                    tokio::time::sleep(pause).await;
                }
                return Ok(true);
            }
            ScriptedFault::NoResponse => return self.wait_for_close().await,
            ScriptedFault::Watch(lines) => (lines, Some("0\r\n\r\n")),
            ScriptedFault::WatchThenHang(lines) => (lines, None),
            ScriptedFault::WatchThenClose(lines) => (lines, Some("ffff\r\n{\"type\"")),
        };
        let mut all = CHUNKED.to_owned();
        lines.iter().for_each(|line| all.push_str(&chunk(line)));
        all.push_str(end.unwrap_or_default());
        self.write(all.as_bytes()).await?;
        if end.is_none() { self.wait_for_close().await } else { Ok(end == Some("0\r\n\r\n")) }
    }

    async fn wait_for_close(&mut self) -> std::io::Result<bool> {
        let mut rest = Vec::new();
        self.stream.read_to_end(&mut rest).await?;
        Ok(false)
    }
}

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

fn chunk(text: &str) -> String {
    format!("{:x}\r\n{text}\r\n", text.len())
}

/// Formats a watch event as a line.
pub fn event_line(event: &str, object: &Value) -> String {
    format!("{}\n", json!({"type": event, "object": object}))
}

pub fn bookmark_line(version: u64) -> String {
    event_line("BOOKMARK", &json!({"kind": "Service", "metadata": {"resourceVersion": version.to_string()}}))
}

/// Returns the body of an error response.
pub fn status_body(code: u16, message: &str) -> String {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": message, "code": code}).to_string()
}

fn parameter(target: &str, name: &str) -> Option<String> {
    let query = target.split_once('?')?.1;
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map(str::to_owned)
}

fn parse_target(target: &str) -> (ApiRequest, Option<String>) {
    let path = target.split('?').next().unwrap();
    if path == "/api/v1/namespaces/kube-system" {
        return (ApiRequest::Uid, None);
    }
    if path == "/api/v1/nodes" {
        return (ApiRequest::Nodes, None);
    }
    let (group, plural) = path.rsplit_once('/').unwrap();
    let v1beta1 = "/apis/multicluster.x-k8s.io/v1beta1";
    let mcs = if group.starts_with(v1beta1) { v1beta1 } else { "/apis/multicluster.x-k8s.io/v1alpha1" };
    let (kind, root) = match plural {
        "services" => (ObjectKind::Service, "/api/v1"),
        "endpointslices" => (ObjectKind::EndpointSlice, "/apis/discovery.k8s.io/v1"),
        "serviceexports" => (ObjectKind::ServiceExport, mcs),
        "serviceimports" => (ObjectKind::ServiceImport, mcs),
        "serviceloads" => (ObjectKind::ServiceLoad, "/apis/signpost.dev/v1alpha1"),
        "clusterloads" => (ObjectKind::ClusterLoad, "/apis/signpost.dev/v1alpha1"),
        "leases" => (ObjectKind::Lease, "/apis/coordination.k8s.io/v1"),
        "configmaps" if parameter(target, "labelSelector").as_deref() == Some("signpost.dev%2Fdirective") => {
            (ObjectKind::Directive, "/api/v1")
        }
        // This ConfigMap does not exist here, as in a cluster without controllers.
        "configmaps" if target.ends_with("?fieldSelector=metadata.name%3Dkube-root-ca.crt") => {
            return (ApiRequest::Version(ObjectKind::Directive), None);
        }
        "configmaps" => (ObjectKind::HealthReport, "/api/v1"),
        other => panic!("unexpected request for {other}: {target}"),
    };
    if kind.is_vote() {
        assert_eq!(parameter(target, "labelSelector").as_deref(), Some("signpost.dev%2Fhealth"));
    }
    let is_version_request = target.ends_with("?fieldSelector=metadata.name%3Dno-such-object");
    if kind == ObjectKind::EndpointSlice && !is_version_request {
        assert_eq!(parameter(target, "labelSelector").as_deref(), Some("kubernetes.io%2Fservice-name"));
    }
    let namespace = match group.strip_prefix(root).unwrap() {
        "" => None,
        rest => Some(rest.strip_prefix("/namespaces/").unwrap().to_owned()),
    };
    let watches = parameter(target, "watch").as_deref() == Some("true");
    let request = match (watches, is_version_request) {
        (true, _) => ApiRequest::Watch(kind),
        (false, true) => ApiRequest::Version(kind),
        (false, false) => ApiRequest::List(kind),
    };
    (request, namespace)
}
