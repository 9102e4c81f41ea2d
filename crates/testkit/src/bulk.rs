//! Creates many Services and EndpointSlices in a real cluster. An API server accepts about 250 objects per
//! second, so this module writes them directly into etcd.
//!
//! Services change often and are written as Protocol Buffers, like those of the API server. The other objects
//! are written as JSON, which the API server also reads.

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use h2::client::SendRequest;
use jiff::Timestamp;
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::protobuf::{message, number_field, text_field};

/// Services in each namespace.
const SERVICES_PER_NAMESPACE: u32 = 100;
/// Number of transactions at the same time. Each writes one object, because objects of one transaction share
/// a revision. If a watch ends between them, the API server misses the rest and repairs it for minutes, which
/// would disturb the measurements.
const PARALLEL_TRANSACTIONS: usize = 64;
/// Services in one manifest file.
const SERVICES_PER_FILE: u32 = 500;
/// Largest number of services. Each needs its own addresses in the ranges below.
pub const MAX_SERVICES: u32 = 1 << 19;
/// Endpoints in each EndpointSlice.
const ENDPOINTS: u8 = 3;
/// Time by which the creation time of IPAddress objects is in the future, see [`address_entry`].
const ADDRESS_LEAD_TIME: Duration = Duration::from_secs(3_600);
/// Time without new objects after which the API server's controller has processed all of them.
const IDLE_TIME: Duration = Duration::from_secs(4);
/// Creation time of the other objects.
const CREATED: &str = "2026-01-01T00:00:00Z";
/// [`CREATED`] as a Unix time.
const CREATED_SECONDS: u64 = 1_767_225_600;

/// Key and value in etcd.
pub type Entry = (String, Vec<u8>);

/// Returns the name of a service. All names have the same length.
pub fn name(number: u32) -> String {
    format!("svc-{number:06}")
}

pub fn namespace(number: u32) -> String {
    format!("ns-{:04}", number / SERVICES_PER_NAMESPACE)
}

pub fn slice_name(number: u32) -> String {
    format!("{}-x7k2p", name(number))
}

/// Returns the initial address of the service's load balancer. It is globally routable and unique.
pub fn ingress(number: u32) -> Ipv4Addr {
    address(50, number)
}

/// Returns the address of the service's load balancer in the cluster of [`write_manifests`].
pub fn other_ingress(number: u32) -> Ipv4Addr {
    address(52, number)
}

/// Returns the address with this first octet and the number in the others.
pub fn address(first: u8, number: u32) -> Ipv4Addr {
    let [_, a, b, c] = number.to_be_bytes();
    Ipv4Addr::new(first, a, b, c)
}

/// Returns the cluster IP of a service. It is in 10.96.0.0/12, after the addresses of the API server's own
/// Services.
pub fn cluster_ip(number: u32) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 96, 1, 0)) + number)
}

/// Appends a query for the A records of a service.
pub fn write_query(id: u16, number: u32, zone: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in [name(number).as_str(), &namespace(number)].into_iter().chain(zone.split('.')) {
        out.push(label.len() as u8);
        out.extend_from_slice(label.as_bytes());
    }
    out.extend_from_slice(&[0, 0, 1, 0, 1]);
}

/// Creates the services with EndpointSlices.
pub fn create_services(cluster: &Cluster, services: u32) -> Result<(), Box<dyn Error>> {
    create_from(cluster, services, &namespace_entry, &|number| service_entry(number, ingress(number)))?;
    let numbers: Vec<u32> = (0..services).collect();
    put(cluster, &numbers, &|number| slice_entry(number, true))
}

/// Writes the entry for each of `numbers` into etcd.
pub fn put(cluster: &Cluster, numbers: &[u32], entry: &dyn Fn(u32) -> Entry) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(put_all(cluster, numbers, entry))
}

/// Creates Namespaces and Services from these entries while the API server is running. With 100,000 Services at its
/// start, the API server would exceed the minute in which it must have checked their addresses.
///
/// The names are those of [`namespace`] and [`name`], and the addresses those of [`cluster_ip`]. `namespace` is called
/// with the number of the first service in each.
pub fn create_from(
    cluster: &Cluster,
    services: u32,
    namespace: &dyn Fn(u32) -> Entry,
    service: &dyn Fn(u32) -> Entry,
) -> Result<(), Box<dyn Error>> {
    assert!(services <= MAX_SERVICES, "expected at most {MAX_SERVICES} services, not {services}");
    let namespaces: Vec<u32> = (0..services).step_by(SERVICES_PER_NAMESPACE as usize).collect();
    let numbers: Vec<u32> = (0..services).collect();
    // This is the order in which Kubernetes creates the objects. The API server would repair a Service
    // without a known IPAddress object, which takes minutes and would disturb the measurements.
    put(cluster, &namespaces, namespace)?;
    put(cluster, &numbers, &address_entry)?;
    wait_for_controller(cluster, "ipaddresses", services)?;
    put(cluster, &numbers, service)?;
    wait_for_controller(cluster, "services", services)
}

/// Waits until the API server's controller has processed the objects of a kind, or receives no more.
fn wait_for_controller(cluster: &Cluster, queue: &str, objects: u32) -> Result<(), Box<dyn Error>> {
    let objects = f64::from(objects);
    let mut processed = 0.0;
    let mut since = Instant::now();
    loop {
        let metrics = cluster.try_kubectl(&["get", "--raw", "/metrics"])?;
        let sample = format!("workqueue_adds_total{{name=\"{queue}\"}} ");
        let added = metrics.lines().find_map(|line| line.strip_prefix(&sample)?.parse::<f64>().ok());
        let added = added.ok_or_else(|| format!("the API server has no metrics of its queue of {queue}"))?;
        // The metric includes about ten retries per second.
        if added - processed > 0.01 * objects {
            (processed, since) = (added, Instant::now());
        }
        if added >= 0.99 * objects || since.elapsed() > IDLE_TIME {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(500));
    }
}

async fn put_all(cluster: &Cluster, numbers: &[u32], entry: &dyn Fn(u32) -> Entry) -> Result<(), Box<dyn Error>> {
    let etcd = &Etcd::of(cluster).await?;
    let writer = |which: usize| async move {
        for number in numbers.iter().skip(which).step_by(PARALLEL_TRANSACTIONS) {
            etcd.put(&[entry(*number)]).await?;
        }
        Ok::<_, Box<dyn Error>>(())
    };
    try_join_all((0..PARALLEL_TRANSACTIONS).map(writer)).await?;
    Ok(())
}

/// Connection to the etcd of a cluster. Clones share it. It uses gRPC, because the JSON gateway needs 50 %
/// more CPU time.
#[derive(Clone)]
pub struct Etcd {
    sender: SendRequest<Bytes>,
    /// URL of the method for transactions.
    url: String,
}

impl Etcd {
    pub async fn of(cluster: &Cluster) -> Result<Etcd, Box<dyn Error>> {
        let address = cluster.etcd_address();
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = h2::client::handshake(stream).await?;
        // The task ends when the last sender is dropped.
        tokio::spawn(connection);
        Ok(Etcd { sender, url: format!("http://{address}/etcdserverpb.KV/Txn") })
    }

    /// Writes the entries in one transaction.
    pub async fn put(&self, entries: &[Entry]) -> Result<(), Box<dyn Error>> {
        let put = |(key, value): &Entry| message(2, &[text_field(1, key), message(2, value)].concat());
        self.transact(entries.iter().map(put)).await
    }

    /// Deletes the keys of the entries in one transaction.
    pub async fn delete(&self, entries: &[Entry]) -> Result<(), Box<dyn Error>> {
        self.transact(entries.iter().map(|(key, _)| message(3, &text_field(1, key)))).await
    }

    /// Executes a transaction. The field numbers here and in the callers come from etcd's `rpc.proto`.
    async fn transact(&self, operations: impl Iterator<Item = Vec<u8>>) -> Result<(), Box<dyn Error>> {
        let transaction: Vec<u8> = operations.flat_map(|operation| message(2, &operation)).collect();
        // The gRPC frame starts with a flag for uncompressed data and the length.
        let frame = [&[0][..], &(transaction.len() as u32).to_be_bytes(), &transaction].concat();
        let request =
            http::Request::post(&self.url).header("content-type", "application/grpc").header("te", "trailers");
        let (answer, mut sending) = self.sender.clone().ready().await?.send_request(request.body(())?, false)?;
        sending.send_data(frame.into(), true)?;
        let (head, mut body) = answer.await?.into_parts();
        while let Some(data) = body.data().await {
            body.flow_control().release_capacity(data?.len())?;
        }
        // A failed call may return the status in the headers instead of the trailers.
        let end = body.trailers().await?.unwrap_or(head.headers);
        match end.get("grpc-status") {
            Some(status) if status == "0" => Ok(()),
            _ => Err(format!("etcd returned {end:?}").into()),
        }
    }
}

fn namespace_entry(number: u32) -> Entry {
    let namespace = namespace(number);
    let value = format!(
        r#"{{"kind":"Namespace","apiVersion":"v1","metadata":{{"name":"{namespace}","uid":"00000000-0000-4000-8002-{number:012}","creationTimestamp":"{CREATED}","labels":{{"kubernetes.io/metadata.name":"{namespace}"}}}},"spec":{{"finalizers":["kubernetes"]}},"status":{{"phase":"Active"}}}}"#
    );
    (format!("/registry/namespaces/{namespace}"), value.into_bytes())
}

/// Returns a Service with the `managedFields` of kubectl and a cloud controller. The field numbers come from
/// `generated.proto` in k8s.io/api and k8s.io/apimachinery.
pub fn service_entry(number: u32, ingress: Ipv4Addr) -> Entry {
    const APPLIED: &str = r#"{"f:metadata":{"f:labels":{"f:app":{}}},"f:spec":{"f:allocateLoadBalancerNodePorts":{},"f:ports":{"k:{\"port\":2379,\"protocol\":\"TCP\"}":{".":{},"f:name":{},"f:port":{}}},"f:selector":{},"f:type":{}}}"#;
    const UPDATED: &str = r#"{"f:status":{"f:loadBalancer":{"f:ingress":{}}}}"#;
    let name = name(number);
    let namespace = namespace(number);
    let ip = cluster_ip(number).to_string();
    let app = message(11, &[text_field(1, "app"), text_field(2, &name)].concat());
    let selector = message(2, &[text_field(1, "app"), text_field(2, &name)].concat());
    let created = number_field(1, CREATED_SECONDS);
    let managed = |manager, operation, fields, subresource| {
        let managed_fields = message(7, &text_field(1, fields));
        let manager = [text_field(1, manager), text_field(2, operation), text_field(3, "v1"), message(4, &created)];
        message(17, &[manager.concat(), text_field(6, "FieldsV1"), managed_fields, text_field(8, subresource)].concat())
    };
    let metadata = [
        text_field(1, &name),
        text_field(3, &namespace),
        text_field(5, &format!("00000000-0000-4000-8000-{number:012}")),
        message(8, &created),
        app,
        managed("kubectl", "Apply", APPLIED, ""),
        managed("cloud-controller-manager", "Update", UPDATED, "status"),
    ];
    let target = message(4, &number_field(2, 2379));
    let port = [text_field(1, "client"), text_field(2, "TCP"), number_field(3, 2379), target];
    let spec = [
        message(1, &port.concat()),
        selector,
        text_field(3, &ip),
        text_field(4, "LoadBalancer"),
        text_field(7, "None"),
        text_field(11, "Cluster"),
        text_field(17, "SingleStack"),
        text_field(18, &ip),
        text_field(19, "IPv4"),
        number_field(20, 0),
        text_field(22, "Cluster"),
    ];
    let ingress = [text_field(1, &ingress.to_string()), text_field(3, "VIP")].concat();
    let status = message(1, &message(1, &ingress));
    let service = [message(1, &metadata.concat()), message(2, &spec.concat()), message(3, &status)].concat();
    let kind = [text_field(1, "v1"), text_field(2, "Service")].concat();
    let value = [b"k8s\0", &*message(1, &kind), &message(2, &service)].concat();
    (format!("/registry/services/specs/{namespace}/{name}"), value)
}

pub fn slice_entry(number: u32, ready: bool) -> Entry {
    let name = name(number);
    let namespace = namespace(number);
    let slice = slice_name(number);
    let endpoints = endpoints(number, ready);
    let value = format!(
        r#"{{"kind":"EndpointSlice","apiVersion":"discovery.k8s.io/v1","metadata":{{"name":"{slice}","generateName":"{name}-","namespace":"{namespace}","uid":"00000000-0000-4000-8001-{number:012}","generation":1,"creationTimestamp":"{CREATED}","labels":{{"app":"{name}","endpointslice.kubernetes.io/managed-by":"endpointslice-controller.k8s.io","kubernetes.io/service-name":"{name}"}},"ownerReferences":[{{"apiVersion":"v1","kind":"Service","name":"{name}","uid":"00000000-0000-4000-8000-{number:012}","controller":true,"blockOwnerDeletion":true}}],"managedFields":[{{"manager":"kube-controller-manager","operation":"Update","apiVersion":"discovery.k8s.io/v1","time":"{CREATED}","fieldsType":"FieldsV1","fieldsV1":{{"f:addressType":{{}},"f:endpoints":{{}},"f:metadata":{{"f:generateName":{{}},"f:labels":{{".":{{}},"f:app":{{}},"f:endpointslice.kubernetes.io/managed-by":{{}},"f:kubernetes.io/service-name":{{}}}},"f:ownerReferences":{{".":{{}},"k:{{\"uid\":\"00000000-0000-4000-8000-{number:012}\"}}":{{}}}}}},"f:ports":{{}}}}}}]}},"addressType":"IPv4","endpoints":{endpoints},"ports":[{{"name":"client","protocol":"TCP","port":2379}}]}}"#
    );
    (format!("/registry/endpointslices/{namespace}/{slice}"), value.into_bytes())
}

/// Returns the endpoints of an EndpointSlice as JSON.
pub fn endpoints(number: u32, ready: bool) -> String {
    let endpoint = |index: u8| {
        let ip =
            Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 128, 0, 0)) + number * u32::from(ENDPOINTS) + u32::from(index));
        let name = name(number);
        let namespace = namespace(number);
        format!(
            r#"{{"addresses":["{ip}"],"conditions":{{"ready":{ready},"serving":{ready},"terminating":false}},"targetRef":{{"kind":"Pod","namespace":"{namespace}","name":"{name}-6d5f8c7b9-q{index}wx2","uid":"00000000-0000-4000-900{index}-{number:012}"}},"nodeName":"node-{}","zone":"zone-{index}"}}"#,
            number % 1000
        )
    };
    let all: Vec<String> = (0..ENDPOINTS).map(endpoint).collect();
    format!("[{}]", all.join(","))
}

/// Returns the IPAddress object that reserves a cluster IP. Without it, the API server would start a repair.
///
/// The API server also repairs an IPAddress object that is older than a minute if it has not yet processed
/// the Service. This happens on slow machines, so the creation time is in the future.
fn address_entry(number: u32) -> Entry {
    let name = name(number);
    let namespace = namespace(number);
    let ip = cluster_ip(number);
    let created = Timestamp::now() + ADDRESS_LEAD_TIME;
    let value = format!(
        r#"{{"kind":"IPAddress","apiVersion":"networking.k8s.io/v1","metadata":{{"name":"{ip}","uid":"00000000-0000-4000-8003-{number:012}","creationTimestamp":"{created:.0}","labels":{{"ipaddress.kubernetes.io/ip-family":"IPv4","ipaddress.kubernetes.io/managed-by":"ipallocator.k8s.io"}}}},"spec":{{"parentRef":{{"resource":"services","namespace":"{namespace}","name":"{name}"}}}}}}"#
    );
    (format!("/registry/ipaddresses/{ip}"), value.into_bytes())
}

/// Writes manifests with the same services for another cluster. They have no selector and are always ready.
pub fn write_manifests(directory: &Path, services: u32) -> std::io::Result<()> {
    for first in (0..services).step_by(SERVICES_PER_FILE as usize) {
        let mut text = String::new();
        for number in first..services.min(first + SERVICES_PER_FILE) {
            write!(
                text,
                "---
apiVersion: v1
kind: Service
metadata: {{name: {}, namespace: {}}}
spec:
  type: LoadBalancer
  clusterIP: {}
  ports: [{{name: client, port: 2379, protocol: TCP}}]
status: {{loadBalancer: {{ingress: [{{ip: {}}}]}}}}
",
                name(number),
                namespace(number),
                cluster_ip(number),
                other_ingress(number),
            )
            .expect("writing to a String cannot fail");
        }
        fs::write(directory.join(format!("services-{first:06}.yaml")), text)?;
    }
    Ok(())
}
