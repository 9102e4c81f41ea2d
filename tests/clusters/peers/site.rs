//! Network namespace of one cluster, with its load balancers and its replicas of Signpost.

use std::error::Error;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use serde_json::Value;
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::process::Process;
use signpost_testkit::sandbox::Sandbox;
use signpost_testkit::signpost::{http_get, metric, program};
use signpost_testkit::voting::{WEB_PORT, address};
use signpost_testkit::{check_equal, loopback};

/// Last octet of the load balancer of most Services.
pub const WEB_OCTET: u16 = 2;
/// Last octet of the gateway for host names.
pub const GATEWAY_OCTET: u16 = 3;
/// Last octet of the load balancer of the Service `fragile` in the second cluster.
pub const FRAGILE_OCTET: u16 = 4;
/// Last octet of the load balancer of the Service `hidden` in the second cluster.
pub const HIDDEN_OCTET: u16 = 5;
/// Last octet of the load balancer for peers.
pub const PEER_OCTET: u16 = 9;
/// Name of the third cluster's load balancer for peers. It refuses connections with any other server name.
pub const PEER_NAME: &str = "peer.example.net";

/// First ports of a site. Each replica adds its number.
pub const EXTERNAL_PORT: u16 = 5300;
/// The internal listeners of all sites have the view of the first cluster.
pub const INTERNAL_PORT: u16 = 5310;
pub const ADMIN_PORT: u16 = 5320;
pub const ACME_PORT: u16 = 5330;
pub const PEER_PORT: u16 = 5340;
const APPLICATION: &str = "127.0.0.1:9000";

pub struct Site {
    /// Third octet of all addresses.
    pub number: usize,
    pub replicas: Vec<Process>,
    /// Pod behind the gateway. Without it, the gateway responds with status 503.
    pub application: Option<Process>,
    haproxy: Option<Process>,
    pub sandbox: Sandbox,
}

impl Site {
    pub fn new(number: usize, sandbox: Sandbox) -> Site {
        sandbox.write("hosts", &format!("{} {PEER_NAME}\n", address(3, PEER_OCTET)));
        Site { number, replicas: Vec::new(), application: None, haproxy: None, sandbox }
    }

    pub fn start_load_balancers(&mut self) {
        let addresses =
            [WEB_OCTET, GATEWAY_OCTET, HIDDEN_OCTET, PEER_OCTET, FRAGILE_OCTET].map(|n| address(self.number, n));
        addresses.iter().for_each(|ip| self.sandbox.namespace.run(&format!("ip address add {ip}/32 dev lo")));
        let [web, gateway, hidden, peer, _] = addresses;
        let condition = if self.number == 3 { format!("if {{ req.ssl_sni {PEER_NAME} }}") } else { String::new() };
        let config = format!(
            "global
  nbthread 1
  maxconn 200
defaults
  timeout connect 10s
  timeout client 30s
  timeout server 30s
frontend peers
  bind {peer}:8057
  tcp-request inspect-delay 10s
  tcp-request content accept if {{ req.ssl_hello_type 1 }}
  use_backend replicas {condition}
backend replicas
  balance roundrobin
  option redispatch 1
  server first 127.0.0.1:{PEER_PORT}
  server second 127.0.0.1:{}
frontend gateway
  mode http
  bind {web}:{WEB_PORT},{hidden}:{WEB_PORT},{gateway}:80,{gateway}:443
  http-request return status 200 if {{ nbsrv(application) 1 }}
backend application
  server pod {APPLICATION} check inter 1s
",
            PEER_PORT + 1
        );
        self.application = Some(self.start_backend(APPLICATION));
        self.sandbox.write("haproxy.cfg", &config);
        let haproxy = self.haproxy.insert(self.sandbox.spawn("haproxy", "haproxy -db -f haproxy.cfg"));
        self.sandbox.wait_for_listener(haproxy, &format!("{gateway}:443"));
    }

    pub fn start_backend(&self, address: &str) -> Process {
        start_backend(&self.sandbox.namespace, self.sandbox.directory.path(), address, address)
    }

    /// Starts `signpost serve` or `signpost publish` with the configuration of the replica `n`.
    pub fn spawn(&self, command: &str, n: u16) -> Process {
        let script = format!("mount --bind hosts /etc/hosts && exec \"{}\" {command} --config {n}.yaml", program());
        self.sandbox.spawn(&format!("{command}-{n}"), &format!("POD_NAME=r{n} sh -c '{script}'"))
    }

    /// Runs a command with the configuration of the first replica.
    pub fn run(&self, command: &str) -> Result<String, String> {
        self.sandbox.shell(&format!("'{}' {command} --config 0.yaml", program()))
    }

    /// Calls `check` for each replica, in the site's network.
    pub fn check(&self, check: impl Fn(ReplicaClient) -> Result<(), String> + Sync) -> Result<(), String> {
        assert!(!self.replicas.is_empty(), "site {} has no replica to check", self.number);
        (0..).zip(&self.replicas).try_for_each(|(n, process)| {
            process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let result = self.sandbox.namespace.enter(|| check(ReplicaClient { site: self.number, n }));
            result.map_err(|error| format!("site {}, replica {n}: {error}", self.number))
        })
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for (n, replica) in self.replicas.iter().enumerate().filter(|_| std::thread::panicking()) {
            eprintln!("end of the log of site {}, replica {n}:\n{}", self.number, replica.log());
        }
    }
}

/// Client of one replica. It starts no programs, because thousands of calls of dig and curl would need too much CPU time.
#[derive(Clone, Copy)]
pub struct ReplicaClient {
    pub site: usize,
    n: u16,
}

impl ReplicaClient {
    /// Returns the data of the records that the listener with this first port answers.
    pub fn query(self, port: u16, name: &str, rtype: RecordType) -> Result<Vec<String>, String> {
        let response = exchange(loopback(port + self.n), name, rtype).map_err(|error| error.to_string())?;
        check_equal(response.metadata.response_code, ResponseCode::NoError)?;
        Ok(response.answers.iter().map(|record| record.data.to_string()).collect())
    }

    /// Returns the clusters of the load balancers in an answer, in its order.
    pub fn clusters(self, port: u16, name: &str) -> Result<Vec<u8>, String> {
        let cluster = |text: &String| match text.parse() {
            Ok(IpAddr::V4(address)) if !address.is_private() => Some(address.octets()[2]),
            _ => None,
        };
        Ok(self.query(port, name, RecordType::A)?.iter().filter_map(cluster).collect())
    }

    /// Checks that external clients get exactly these clusters, in any order.
    pub fn check_answer(self, name: &str, expected: &[u8]) -> Result<(), String> {
        let mut clusters = self.clusters(EXTERNAL_PORT, name)?;
        clusters.sort_unstable();
        check_equal(&clusters[..], expected).map_err(|error| format!("{name}: {error}"))
    }

    fn get(self, path: &str) -> Result<String, String> {
        let response = http_get(loopback(ADMIN_PORT + self.n), path).map_err(|error| error.to_string())?;
        Ok(response.split_once("\r\n\r\n").ok_or("the response has no body")?.1.to_owned())
    }

    pub fn metric(self, name: &str) -> Result<f64, String> {
        metric(&self.get("/metrics")?, name).ok_or_else(|| format!("no metric {name}"))
    }

    /// Checks a metric with the label `cluster` for those of `clusters` that this replica reads from peers.
    pub fn check_peers(self, name: &str, clusters: &[usize], expected: f64) -> Result<(), String> {
        let metrics = self.get("/metrics")?;
        clusters.iter().filter(|n| **n != self.site).try_for_each(|n| {
            let name = format!("{name}{{cluster=\"cluster-{n}\"}}");
            check_equal(metric(&metrics, &name), Some(expected)).map_err(|error| format!("{name}: {error}"))
        })
    }

    /// Returns the verdict and the votes on the address of a Service in a cluster.
    pub fn health(self, name: &str, cluster: usize) -> Result<Value, String> {
        let text = self.get(&format!("/explain?name={name}"))?;
        let explained: Value = serde_json::from_str(&text).map_err(|error| format!("{error}: {text}"))?;
        let mut all = explained["service"]["health"].as_array().into_iter().flatten();
        all.find(|health| health["cluster"] == format!("cluster-{cluster}").as_str()).cloned().ok_or(text)
    }
}

fn exchange(server: SocketAddr, name: &str, rtype: RecordType) -> Result<Message, Box<dyn Error>> {
    let mut query = Message::new(1, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name)?, rtype));
    let socket = UdpSocket::bind(loopback(0))?;
    let mut response = [0; 512];
    socket.set_read_timeout(Some(Duration::from_secs(20)))?;
    socket.connect(server)?;
    socket.send(&query.to_vec()?)?;
    let length = socket.recv(&mut response)?;
    Ok(Message::from_vec(&response[..length])?)
}
