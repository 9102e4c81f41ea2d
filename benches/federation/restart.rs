//! Restart of `signpost federate` with many Services that are already in all clusters.

use std::error::Error;
use std::thread;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use kube::Client;
use serde_json::{Value, json};
use signpost_federation::model::{FEDERATION_LABEL, Kind, SOURCE_UID_ANNOTATION, TEMPLATE_HASH_ANNOTATION};
use signpost_federation::runtime::discover;
use signpost_federation::template::Template;
use signpost_testkit::bench::usage;
use signpost_testkit::bulk::{self, Entry};
use signpost_testkit::cluster::Cluster;
use signpost_testkit::federate::Federate;
use signpost_testkit::{check_equal, wait_for};
use tokio::runtime::Runtime;

use crate::propagation::{FEDERATED, FIRST_SERVICE};
use crate::{Federation, Options};

/// Objects per response, as in the lists of `signpost federate`.
const PAGE_SIZE: u32 = 500;
/// Interval between two checks for the end of the restart, which is the resolution of the times.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time after a restart for late writes.
pub const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Longest time until all objects are processed.
const DEADLINE: Duration = Duration::from_secs(300);

/// Creates the Services and restarts `program`.
pub fn bench(
    runtime: &Runtime,
    federation: &Federation,
    program: Federate,
    options: &Options,
) -> Result<(), Box<dyn Error>> {
    wait_until_processed(&program)?;
    let patterns = Patterns::read(federation)?;
    program.stop();
    let start = Instant::now();
    patterns.create_copies(federation, options.services)?;
    println!("Created {} Services in 4 API servers in {:.1} s", options.services, start.elapsed().as_secs_f64());
    // The first list may be slow because the API servers are still processing the objects.
    runtime.block_on(list(federation))?;

    println!(
        "{:>5} {:>9} {:>9} {:>11} {:>7} {:>7} {:>7} {:>9}",
        "round", "listed MB", "list s", "restart s", "ratio", "writes", "CPU s", "peak MB"
    );
    let mut ratios = Vec::new();
    for round in 1..=options.rounds {
        let start = Instant::now();
        let bytes = runtime.block_on(list(federation))?;
        let listed = start.elapsed().as_secs_f64();
        let writes = count_writes(federation)?;
        let start = Instant::now();
        let program = Federate::spawn(&federation.api, &federation.members, "");
        let restarted = (wait_until_processed(&program)? - start).as_secs_f64();
        let cpu = usage::cpu(program.id())?.as_secs_f64();
        thread::sleep(SETTLE_TIME);
        let writes = count_writes(federation)? - writes;
        let listed_size = bytes as f64 / 1e6;
        let peak = usage::memory(program.id())?.peak as f64 / 1e6;
        program.stop();
        let ratio = restarted / listed;
        println!(
            "{round:5} {listed_size:9.1} {listed:9.2} {restarted:11.2} {ratio:7.2} {writes:7} {cpu:7.2} {peak:9.1}"
        );
        ratios.push(ratio);
    }
    ratios.sort_by(f64::total_cmp);
    println!("Restart / list: {:.2} (median; target: at most 2, without writes)", ratios[ratios.len() / 2]);
    Ok(())
}

/// Waits until the program leads, has read all lists and has compared all objects. Returns the time of the request for
/// the status that shows this, because the computation of that status is not part of the restart.
pub fn wait_until_processed(program: &Federate) -> Result<Instant, Box<dyn Error>> {
    let start = Instant::now();
    let mut cpu = Duration::ZERO;
    loop {
        program.check_running()?;
        // The status of many objects needs much CPU time, so a busy program is not asked. Neither is one that is not
        // ready, because it would repeat an early status for a second.
        let previous = std::mem::replace(&mut cpu, usage::cpu(program.id())?);
        let asked = Instant::now();
        if cpu - previous < POLL_INTERVAL / 2
            && program.check_ready().is_ok()
            && let Ok(status) = program.try_status()
        {
            let clusters = status["clusters"].as_array().ok_or("the status has no clusters")?;
            if status["isLeader"] == true && clusters.iter().all(|one| one["isSynced"] == true && one["queued"] == 0) {
                return Ok(asked);
            }
        }
        if start.elapsed() > DEADLINE {
            return Err(format!("the objects were not processed within {DEADLINE:?}").into());
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Objects that `signpost federate` has processed: first those of the federation API, then those of the members.
struct Patterns {
    namespaces: Vec<Value>,
    services: Vec<Value>,
}

impl Patterns {
    fn read(federation: &Federation) -> Result<Patterns, Box<dyn Error>> {
        let service = format!("/api/v1/namespaces/{FEDERATED}/services/{FIRST_SERVICE}");
        let namespace = format!("/api/v1/namespaces/{FEDERATED}");
        let read = |path: &str| {
            wait_for("the status of the federated object", DEADLINE, || {
                let object: Value = get(&federation.api, path)?;
                check_equal(&object["status"]["conditions"][0]["status"], &json!("True"))
            });
            let clusters = [&federation.api].into_iter().chain(&federation.members);
            clusters.map(|cluster| get(cluster, path)).collect::<Result<Vec<Value>, String>>()
        };
        Ok(Patterns { namespaces: read(&namespace)?, services: read(&service)? })
    }

    /// Writes objects like these with other names to all API servers.
    fn create_copies(&self, federation: &Federation, services: u32) -> Result<(), Box<dyn Error>> {
        let clusters = [&federation.api].into_iter().chain(&federation.members);
        for (index, cluster) in clusters.enumerate() {
            let namespace = |number| entry(Kind::Namespace, &self.namespaces, index, number);
            let service = |number| entry(Kind::Service, &self.services, index, number);
            bulk::create_from(cluster, services, &namespace, &service)?;
        }
        Ok(())
    }
}

/// Returns the object with this number for one API server. Index 0 is the federation API.
fn entry(kind: Kind, patterns: &[Value], index: usize, number: u32) -> Entry {
    let federated = renamed(kind, &patterns[0], number);
    let object = if index == 0 {
        federated
    } else {
        let mut copy = renamed(kind, &patterns[index], number);
        let annotations = &mut copy["metadata"]["annotations"];
        annotations[SOURCE_UID_ANNOTATION] = federated["metadata"]["uid"].clone();
        annotations[TEMPLATE_HASH_ANNOTATION] = json!(*Template::new(kind, &federated).hash);
        copy
    };
    let namespace = bulk::namespace(number);
    let name = bulk::name(number);
    let key = match kind {
        Kind::Namespace => format!("/registry/namespaces/{namespace}"),
        _ => format!("/registry/services/specs/{namespace}/{name}"),
    };
    (key, object.to_string().into_bytes())
}

/// Returns the object with the name, UID and address of this number.
fn renamed(kind: Kind, pattern: &Value, number: u32) -> Value {
    let mut object = pattern.clone();
    object["metadata"]["uid"] =
        json!(format!("00000000-0000-4000-800{}-{number:012}", u8::from(kind == Kind::Service)));
    // etcd stores the version outside the object.
    object["metadata"]["resourceVersion"] = Value::Null;
    if kind == Kind::Namespace {
        object["metadata"]["name"] = json!(bulk::namespace(number));
        object["metadata"]["labels"]["kubernetes.io/metadata.name"] = json!(bulk::namespace(number));
    } else {
        object["metadata"]["name"] = json!(bulk::name(number));
        object["metadata"]["namespace"] = json!(bulk::namespace(number));
        object["spec"]["clusterIP"] = json!(bulk::cluster_ip(number));
        object["spec"]["clusterIPs"] = json!([bulk::cluster_ip(number)]);
    }
    object
}

fn get(cluster: &Cluster, path: &str) -> Result<Value, String> {
    serde_json::from_str(&cluster.try_kubectl(&["get", "--raw", path])?).map_err(|error| error.to_string())
}

/// Reads the same lists as `signpost federate`, discards them, and returns their size in bytes.
async fn list(federation: &Federation) -> Result<usize, Box<dyn Error>> {
    let member_objects = format!("&labelSelector={}", FEDERATION_LABEL.replace('/', "%2F"));
    let kinds = discover(&federation.api_client).await?;
    let federated = kinds.into_iter().map(|kind| (&federation.api_client, kind, ""));
    let copies = |client| Kind::ALWAYS_WATCHED.map(|kind| (client, kind, member_objects.as_str()));
    let lists = federated.chain(federation.member_clients.iter().flat_map(copies));
    let lists = lists.map(|(client, kind, selector)| list_kind(client, kind, selector));
    Ok(try_join_all(lists).await?.into_iter().sum())
}

async fn list_kind(client: &Client, kind: Kind, selector: &str) -> Result<usize, Box<dyn Error>> {
    let group = if kind.api_version().contains('/') { "apis" } else { "api" };
    let path = format!("/{group}/{}/{}?limit={PAGE_SIZE}{selector}", kind.api_version(), kind.plural());
    let mut bytes = 0;
    let mut next = String::new();
    loop {
        let page = client.request_text(http::Request::get(path.clone() + &next).body(Vec::new())?).await?;
        bytes += page.len();
        // The metadata of the list precede its objects.
        let head = page.split(r#""items":"#).next().unwrap_or_default();
        match head.split_once(r#""continue":""#).and_then(|(_, token)| token.split('"').next()) {
            None | Some("") => return Ok(bytes),
            // The token uses the URL-safe base64 alphabet, in which only `=` must be escaped.
            Some(token) => next = format!("&continue={}", token.replace('=', "%3D")),
        }
    }
}

/// Returns the number of requests that write objects of the kinds that `signpost federate` writes, since the start of
/// the API servers. The Leases of the leader election are not included.
fn count_writes(federation: &Federation) -> Result<u64, Box<dyn Error>> {
    let mut writes = 0.0;
    for cluster in [&federation.api].into_iter().chain(&federation.members) {
        let metrics = cluster.try_kubectl(&["get", "--raw", "/metrics"])?;
        let is_write = |line: &str| {
            let has = |label: &str, value: &str| line.contains(&format!(r#"{label}="{value}""#));
            line.starts_with("apiserver_request_total{")
                && ["POST", "PUT", "PATCH", "APPLY", "DELETE"].iter().any(|verb| has("verb", verb))
                && (has("resource", "events") || Kind::ALWAYS_WATCHED.iter().any(|kind| has("resource", kind.plural())))
        };
        let counts = metrics.lines().filter(|line| is_write(line));
        writes += counts.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>();
    }
    Ok(writes as u64)
}
