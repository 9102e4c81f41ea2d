//! HTTP connection of the scripted API server: parses requests and sends responses, events and faults.

use std::collections::VecDeque;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{ApiRequest, Bookmarks, ObjectKind, ScriptedApi, ScriptedFault, WATCH_DURATION};

/// Returns the only version in which a kind exists. For some kinds, it is an old one, so the client must fall back to it.
fn served_version(kind: ObjectKind) -> &'static str {
    match kind {
        ObjectKind::ServiceExport | ObjectKind::ServiceImport => "multicluster.x-k8s.io/v1alpha1",
        ObjectKind::Gateway | ObjectKind::HttpRoute => "gateway.networking.k8s.io/v1beta1",
        ObjectKind::TlsRoute => "gateway.networking.k8s.io/v1alpha2",
        _ => kind.spec().group.versions[0],
    }
}

pub(super) struct ApiConnection {
    pub(super) api: ScriptedApi,
    pub(super) stream: TcpStream,
}

impl ApiConnection {
    pub(super) async fn serve(mut self) -> std::io::Result<()> {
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
            // A request for the nodes of one region gets complete objects. Other requests get only their metadata.
            ApiRequest::Nodes if target.contains("labelSelector=") => {
                let selector = parameter(target, "labelSelector").unwrap();
                let region = selector.strip_prefix("topology.kubernetes.io%2Fregion%3D").unwrap();
                let selected = state.nodes.iter().filter(|labels| labels["topology.kubernetes.io/region"] == region);
                let items: Vec<Value> = selected
                    .map(|labels| json!({"metadata": {"labels": labels}, "spec": {"providerID": state.provider_id}}))
                    .collect();
                let metadata = json!({"resourceVersion": "1"});
                let list = json!({"kind": "NodeList", "apiVersion": "v1", "metadata": metadata, "items": items});
                return Ok(list.to_string());
            }
            ApiRequest::Nodes => {
                let items: Vec<Value> =
                    state.nodes.iter().map(|labels| json!({"metadata": {"labels": labels}})).collect();
                let from: usize = parameter(target, "continue").map_or(0, |token| token.parse().unwrap());
                let mut metadata = json!({"resourceVersion": "1"});
                // One node per page, to test paging.
                if from + 1 < items.len() {
                    metadata["continue"] = json!((from + 1).to_string());
                }
                let kind = "PartialObjectMetadataList";
                let group = "meta.k8s.io/v1";
                let items = items.get(from..(from + 1).min(items.len()));
                return Ok(json!({"kind": kind, "apiVersion": group, "metadata": metadata, "items": items}).to_string());
            }
            ApiRequest::List(kind) | ApiRequest::Version(kind) | ApiRequest::Watch(kind) => kind,
        };
        if state.namespaced_only && namespace.is_none() {
            return Err(403);
        }
        if state.forbidden.contains(&kind) {
            return Err(403);
        }
        let group = served_version(kind);
        if !state.installed.contains(&kind) || !target.contains(&format!("/{group}/")) {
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
        let name = format!("{}List", kind.name());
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
        if self.api.state().forbidden.contains(&kind) {
            self.send_response(403, "", &status_body(403, "as scripted")).await?;
            return Ok(true);
        }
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
    let kind = match plural {
        "configmaps" if parameter(target, "labelSelector").as_deref() == Some("signpost.dev%2Fdirective") => {
            ObjectKind::Directive
        }
        other => ObjectKind::ALL
            .into_iter()
            .find(|kind| kind.spec().resource == other)
            .unwrap_or_else(|| panic!("unexpected request for {other}: {target}")),
    };
    let (root, rest) = group.split_at(group.find("/namespaces/").unwrap_or(group.len()));
    let path_of = |version: &str| format!("/{}/{version}", if version == "v1" { "api" } else { "apis" });
    assert!(kind.spec().group.versions.iter().any(|version| root == path_of(version)), "{target}");
    if kind.is_vote() {
        assert_eq!(parameter(target, "labelSelector").as_deref(), Some("signpost.dev%2Fhealth"));
    }
    let is_version_request = target.ends_with("fieldSelector=metadata.name%3Dno-such-object");
    if kind == ObjectKind::EndpointSlice && !is_version_request {
        assert_eq!(parameter(target, "labelSelector").as_deref(), Some("kubernetes.io%2Fservice-name"));
    }
    let namespace = rest.strip_prefix("/namespaces/").map(str::to_owned);
    let watches = parameter(target, "watch").as_deref() == Some("true");
    let request = match (watches, is_version_request) {
        (true, _) => ApiRequest::Watch(kind),
        (false, true) => ApiRequest::Version(kind),
        (false, false) => ApiRequest::List(kind),
    };
    (request, namespace)
}
