//! Time from the acknowledged write of a Service in the federation API to its event in the members' watches.

use std::convert::Infallible;
use std::error::Error;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::{join_all, try_join, try_join_all};
use k8s_openapi::api::core::v1::Service;
use kube::api::{Api, Patch, PatchParams, WatchEvent, WatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use signpost_testkit::bench::usage::percentile;
use signpost_testkit::wait_for;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{sleep, timeout};

use crate::Federation;

/// Namespace whose Services `signpost federate` copies.
pub const FEDERATED: &str = "federated";
/// Namespace whose Services the copier copies. `signpost federate` does not propagate it, because it contains its own
/// objects.
const COPIED: &str = "signpost";
/// Name of the first Service in each namespace.
pub const FIRST_SERVICE: &str = "web-0";
/// Values of `targetPort` in the two writes of each Service, which distinguish their events.
const WRITES: [(&str, u16); 2] = [("created", 8080), ("changed", 8081)];
/// Time between two writes. Meanwhile, `signpost federate` writes the status of the previous Service.
const PAUSE: Duration = Duration::from_millis(100);
/// Longest time until a member has the Service.
const DEADLINE: Duration = Duration::from_secs(30);

/// State of a Service.
#[derive(Debug, PartialEq)]
struct Version {
    namespace: String,
    name: String,
    target_port: u16,
}

/// Event of a watch: index of the member, new state of the Service, and time.
type MemberEvent = (usize, Version, Instant);

/// Lets `signpost federate` and the copier copy `services` Services each, in turn.
pub async fn bench(federation: &Federation, services: u32) -> Result<(), Box<dyn Error>> {
    federation.api.kubectl(&["create", "namespace", FEDERATED]);
    for member in &federation.members {
        wait_for("the namespace", DEADLINE, || member.try_kubectl(&["get", "namespace", FEDERATED]));
    }
    let (sender, mut events) = unbounded_channel();
    let watch_member = |(index, client): (usize, &Client)| {
        let services = Api::all(client.clone());
        let sender = sender.clone();
        async move {
            watch(&services, async |service| {
                // The receiver is only dropped with this future.
                let _ = sender.send((index, version(&service), Instant::now()));
                Ok(())
            })
            .await
        }
    };
    let watches = try_join_all(federation.member_clients.iter().enumerate().map(watch_member));
    let copier = copy_services(&federation.api_client, &federation.member_clients);
    let measurement = measure(federation, services, &mut events);
    let times = tokio::select! {
        times = measurement => times?,
        Err(error) = try_join(watches, copier) => return Err(error),
    };
    println!("{:<10} {:>12} {:>10} {:>7}", "Service", "signpost ms", "copier ms", "ratio");
    for ((write, _), times) in WRITES.iter().zip(times) {
        let [signpost, copier] = times.map(|mut times| {
            times.sort();
            percentile(&times, 0.5)
        });
        println!("{write:<10} {signpost:12.1} {copier:10.1} {:7.2}", signpost / copier);
    }
    println!("Medians over {services} Services in {} members (target: ratio at most 2)\n", federation.members.len());
    Ok(())
}

/// Returns the times for each of [`WRITES`], first of `signpost federate` and then of the copier.
async fn measure(
    federation: &Federation,
    services: u32,
    events: &mut UnboundedReceiver<MemberEvent>,
) -> Result<[[Vec<Duration>; 2]; 2], Box<dyn Error>> {
    let mut times: [[Vec<Duration>; 2]; 2] = Default::default();
    for number in 0..services {
        for (program, namespace) in [FEDERATED, COPIED].into_iter().enumerate() {
            for (write, (_, target_port)) in WRITES.into_iter().enumerate() {
                let namespace = namespace.to_owned();
                let name = format!("web-{number}");
                let version = Version { namespace, name, target_port };
                let copied = timeout(DEADLINE, propagate(federation, &version, events));
                let copied = copied.await.map_err(|_| format!("{version:?} was not copied within {DEADLINE:?}"))??;
                times[write][program].extend(copied);
                sleep(PAUSE).await;
            }
        }
    }
    Ok(times)
}

/// Writes a Service to the federation API and returns the time until each member reports it.
async fn propagate(
    federation: &Federation,
    version: &Version,
    events: &mut UnboundedReceiver<MemberEvent>,
) -> Result<Vec<Duration>, Box<dyn Error>> {
    let Version { namespace, name, target_port } = version;
    let ports = json!([{"port": 80, "targetPort": target_port}]);
    apply(&federation.api_client, namespace, name, json!({"selector": {"app": "web"}, "ports": ports})).await?;
    let acknowledged = Instant::now();
    let mut times = vec![None; federation.members.len()];
    while times.contains(&None) {
        let (member, reported, at) = events.recv().await.ok_or("the watches have ended")?;
        if reported == *version {
            times[member].get_or_insert(at.saturating_duration_since(acknowledged));
        }
    }
    Ok(times.into_iter().flatten().collect())
}

/// Copies the Services of the namespace [`COPIED`] to all members, and does nothing else.
async fn copy_services(api: &Client, members: &[Client]) -> Result<Infallible, Box<dyn Error>> {
    watch(&Api::namespaced(api.clone(), COPIED), async |service| {
        let name = service.name_any();
        let spec = service.spec.unwrap_or_default();
        let spec = json!({"selector": spec.selector, "ports": spec.ports});
        let copies = join_all(members.iter().map(|member| apply(member, COPIED, &name, spec.clone()))).await;
        copies.into_iter().collect()
    })
    .await
}

/// Creates or changes a Service with server-side apply.
async fn apply(client: &Client, namespace: &str, name: &str, spec: Value) -> kube::Result<()> {
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    services.patch(name, &PatchParams::apply("benchmark"), &Patch::Apply(service)).await.map(drop)
}

/// Passes all Services and their changes to `handle`. Ends only with an error.
async fn watch(
    services: &Api<Service>,
    mut handle: impl AsyncFnMut(Service) -> kube::Result<()>,
) -> Result<Infallible, Box<dyn Error>> {
    let mut revision = "0".to_owned();
    loop {
        // The API server ends each watch after some minutes.
        let mut events = pin!(services.watch(&WatchParams::default(), &revision).await?);
        while let Some(event) = events.next().await {
            match event? {
                WatchEvent::Added(service) | WatchEvent::Modified(service) => {
                    revision = service.resource_version().unwrap_or(revision);
                    handle(service).await?;
                }
                WatchEvent::Deleted(_) | WatchEvent::Bookmark(_) => {}
                WatchEvent::Error(status) => return Err(format!("the watch of Services failed: {status:?}").into()),
            }
        }
    }
}

fn version(service: &Service) -> Version {
    let port = service.spec.as_ref().and_then(|spec| spec.ports.as_ref()?.first()?.target_port.clone());
    let target_port = match port {
        Some(k8s_openapi::apimachinery::pkg::util::intstr::IntOrString::Int(port)) => port.try_into().unwrap_or(0),
        Some(_) | None => 0,
    };
    Version { namespace: service.namespace().unwrap_or_default(), name: service.name_any(), target_port }
}
