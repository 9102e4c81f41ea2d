//! Makes one change at a time. A client sends queries without a pause until the answer contains the change.

use std::error::Error;
use std::io;
use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use signpost_testkit::bench::usage::percentile;
use signpost_testkit::bulk;
use signpost_testkit::cluster::{Cluster, Controllers};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost};

use crate::resolver::Resolver;
use crate::{connect, patch};

/// Pause between two changes. It is no multiple of a second or of a timer tick, so that the changes are not
/// synchronous with periodic work.
const CHANGE_INTERVAL: Duration = Duration::from_micros(13_700);
/// Longest time until an answer contains a change.
const DEADLINE: Duration = Duration::from_secs(30);

/// Measures this number of changes and prints the percentiles.
pub fn bench(changes: u32) -> Result<(), Box<dyn Error>> {
    // This panics with instructions if the test bed is missing.
    let cluster = Cluster::start_with("cluster-1", Controllers::None);
    cluster.apply(&manifest());
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(cluster.kubeconfig())]));
    let mut resolver = Resolver::new(signpost.ports.external)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = runtime.block_on(connect(&cluster))?;

    let path = format!("/api/v1/namespaces/{}/services/{}/status", bulk::namespace(0), bulk::name(0));
    let mut times = Vec::new();
    for change in 0..changes {
        let address = bulk::address(104, change);
        let ingress = format!(r#"{{"status":{{"loadBalancer":{{"ingress":[{{"ip":"{address}"}}]}}}}}}"#);
        runtime.block_on(patch(&client, &path, ingress))?;
        let acknowledged = Instant::now();
        wait_for_address(&mut resolver, address)?;
        times.push(acknowledged.elapsed());
        thread::sleep(CHANGE_INTERVAL);
    }
    signpost.stop();

    times.sort();
    println!("{changes} changes in a real API server, from the acknowledgement to the first correct answer:");
    println!("{:>9} {:>9} {:>9} {:>9}", "p50 ms", "p90 ms", "p99 ms", "max ms");
    let [p50, p90, p99, max] = [0.5, 0.9, 0.99, 1.0].map(|share| percentile(&times, share));
    println!("{p50:9.2} {p90:9.2} {p99:9.2} {max:9.2}\n");
    Ok(())
}

fn manifest() -> String {
    format!(
        "
apiVersion: v1
kind: Namespace
metadata: {{name: {namespace}}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: {namespace}}}
spec:
  type: LoadBalancer
  allocateLoadBalancerNodePorts: false
  ports: [{{name: client, port: 2379}}]
",
        namespace = bulk::namespace(0),
        name = bulk::name(0),
    )
}

/// Sends queries until the answer is `address`.
fn wait_for_address(resolver: &mut Resolver, address: Ipv4Addr) -> io::Result<()> {
    let end = Instant::now() + DEADLINE;
    while Instant::now() < end {
        resolver.send_query(0)?;
        if resolver.receive_answer()?.is_some_and(|(_, addresses)| addresses == [address]) {
            return Ok(());
        }
    }
    Err(io::Error::new(
        io::ErrorKind::TimedOut,
        format!("expected the answer {address} within {DEADLINE:?} after the change"),
    ))
}
