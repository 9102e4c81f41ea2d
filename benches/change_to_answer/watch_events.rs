//! Times at which the API server sends changes. A second watch, equal to that of Signpost, only reads the
//! events. It shows the part of the delay that Signpost cannot influence.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use signpost::source::convert::{Converted, from_protobuf};
use signpost_core::index::{Object, ObjectKind};
use signpost_core::settings::{ClusterConfig, ExportRule};
use signpost_kube::{ACCEPT_JSON, ACCEPT_PROTOBUF, EncodedObject, ResponseBody, next_event};
use signpost_testkit::cluster::Cluster;

use crate::connect;

/// Time without events after which the watch ends, once all changes are made.
const IDLE_TIME: Duration = Duration::from_millis(300);

/// Time limit for a watch, longer than any run of the benchmark.
const WATCH_TIME: Duration = Duration::from_secs(24 * 3600);

/// Text before the resource version in a list.
const VERSION_KEY: &str = r#""resourceVersion":""#;

/// Number of the service, new address of its load balancer (unspecified for EndpointSlices), and readiness.
pub type Change = (u32, Ipv4Addr, bool);

/// Watches the objects at `path` and returns the time of each event. Changes with several events are omitted.
///
/// Sends a message to `ready` when the watch has started. Ends when `done` is set and no more events arrive.
pub fn watch(
    cluster: &Cluster,
    path: &str,
    ready: &mpsc::Sender<()>,
    done: &AtomicBool,
) -> Result<HashMap<Change, Instant>, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())?;
    runtime.block_on(async {
        let client = connect(cluster).await.map_err(|error| error.to_string())?;
        let mut version = current_version(&client, path).await?;
        let mut body = start_watch(&client, path, &version).await?;
        // The receiver is only dropped after an error, which it reports.
        let _ = ready.send(());
        let mut event_times = HashMap::new();
        loop {
            let Ok(event) = tokio::time::timeout(IDLE_TIME, next_event(&mut body)).await else {
                if done.load(Ordering::Relaxed) {
                    break;
                }
                continue;
            };
            let now = Instant::now();
            let Some((_, object)) = event.map_err(|error| error.to_string())? else {
                // The API server ends a watch whose client reads too slowly.
                body = start_watch(&client, path, &version).await?;
                continue;
            };
            version = object.resource_version().unwrap_or(version);
            if let Some(change) = change_in(&object, path) {
                event_times.entry(change).and_modify(|at| *at = None).or_insert(Some(now));
            }
        }
        Ok(event_times.into_iter().filter_map(|(change, at)| Some((change, at?))).collect())
    })
}

/// Returns the current resource version of a list.
async fn current_version(client: &Client, path: &str) -> Result<String, String> {
    let list = get(client, format!("{path}?limit=1"), ACCEPT_JSON)
        .await?
        .into_body()
        .collect()
        .await
        .map_err(|error| error.to_string())?;
    let list = String::from_utf8_lossy(&list.to_bytes()).into_owned();
    text_after(&list, VERSION_KEY)
        .map(str::to_owned)
        .ok_or_else(|| format!("expected a list with a resource version, received {list}"))
}

async fn start_watch(client: &Client, path: &str, version: &str) -> Result<ResponseBody, String> {
    let response = get(client, format!("{path}?watch=true&resourceVersion={version}"), ACCEPT_PROTOBUF).await?;
    Ok(ResponseBody::new(response, "a watch", WATCH_TIME))
}

async fn get(client: &Client, target: String, accept: &str) -> Result<http::Response<Body>, String> {
    let request = http::Request::get(&target).header(http::header::ACCEPT, accept).body(Body::empty());
    let request = request.map_err(|error| error.to_string())?;
    let response = client.send(request).await.map_err(|error| error.to_string())?;
    if response.status() == http::StatusCode::OK {
        Ok(response)
    } else {
        Err(format!("{target}: {}", response.status()))
    }
}

/// Returns the change that a watch event contains.
fn change_in(object: &EncodedObject, path: &str) -> Option<Change> {
    let EncodedObject::Protobuf(object) = object else { return None };
    let number = |name: &str| name.strip_prefix("svc-")?.get(..6)?.parse().ok();
    let kind = if path.ends_with("endpointslices") { ObjectKind::EndpointSlice } else { ObjectKind::Service };
    match from_protobuf(kind, object, &ClusterConfig { export: ExportRule::All, ..ClusterConfig::named("any") }) {
        Converted::Object { object: Object::Slice(slice), .. } => {
            Some((number(&slice.name)?, Ipv4Addr::UNSPECIFIED, slice.endpoints.iter().any(|endpoint| endpoint.ready)))
        }
        Converted::Object { object: Object::Service(service), .. } => {
            let IpAddr::V4(address) = *service.ingress.first()? else { return None };
            Some((number(service.key.name.as_str())?, address, true))
        }
        _ => None,
    }
}

/// Returns the text between `before` and the next quotation mark.
fn text_after<'a>(text: &'a str, before: &str) -> Option<&'a str> {
    text.split_once(before)?.1.split('"').next()
}
