//! Notifications that an operator gets from a real Prometheus and Alertmanager, with the shipped rules at their real speed.
//!
//! Two instances serve three clusters. A preview without pods is down all the time, and must hide no other alert.

mod monitoring;

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use signpost_testkit::client::DnsClient;
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, command_in, run_to_end};
use signpost_testkit::signpost::{MemberSource, Ports, START_TIMEOUT, Setup, Signpost, ZONE, metric, program};
use signpost_testkit::{check_equal, loopback, wait_for};
use tempfile::TempDir;

use self::monitoring::{INTERVAL, Monitoring};

const CLUSTERS: [&str; 3] = ["berlin", "dublin", "oregon"];
const SERVICES: [&str; 6] = ["pay", "records", "cards", "loans", "rates", "shares"];
const FENCED_NETWORK: &str = "192.0.2.0/24";

const PREVIEW_ALERT: &str = "SignpostNameDown bank/preview";
const OUTAGE_ALERTS: [&str; 3] =
    ["SignpostClusterFailing berlin", "SignpostNameDown bank/pay", "SignpostNameDown bank/records"];

/// Longest time from a failure to its notification.
const NOTIFICATION_TIME: Duration = Duration::from_secs(120);
/// Longest time after the end of its cause in which an alert may begin.
const LATEST_BEGIN: Duration = Duration::from_secs(90);
/// Time limit for the steps whose duration is no promise.
const DEADLINE: Duration = Duration::from_secs(240);
const QUERY_INTERVAL: Duration = Duration::from_secs(1);

#[test]
fn outages_notify_within_two_minutes_and_maintenance_does_not() {
    let mut bank = Bank::start();

    // The primary dies, and `pay` loses all pods. `records` is left with oregon, which is outside of the fence.
    let failure = Instant::now();
    bank.balancers[0].kill();
    bank.write_manifests("dublin", &["pay", "records"]);
    bank.write_manifests("oregon", &["pay"]);
    bank.run_until("all notifications", |bank| bank.monitoring.firing().len() > OUTAGE_ALERTS.len());
    for alert in OUTAGE_ALERTS {
        let delay = bank.monitoring.begin_of(alert) - failure;
        println!("{alert}: notified after {delay:.0?}");
        assert!(delay <= NOTIFICATION_TIME, "{alert} took {delay:?}");
    }

    let recovery = Instant::now();
    bank.balancers[0] = start_balancer(&bank.namespace, bank.directory.path(), "berlin");
    bank.write_manifests("dublin", &[]);
    bank.write_manifests("oregon", &[]);
    bank.drain("berlin");
    bank.replace_instances();
    let restart = Instant::now();
    bank.run_until("the end of the outage's alerts", |bank| {
        restart.elapsed() > LATEST_BEGIN + INTERVAL && bank.monitoring.firing() == [PREVIEW_ALERT]
    });

    // Each alert has begun once. No other one can begin later, because none is pending.
    let mut expected = Vec::from_iter(OUTAGE_ALERTS.into_iter().chain([PREVIEW_ALERT]));
    expected.sort_unstable();
    assert_eq!(bank.monitoring.begun(), expected);
    assert_eq!(bank.monitoring.pending_since(&bank.namespace, restart + LATEST_BEGIN), [""; 0]);
    // Only the stopped instances are a cause that outlasts the recovery.
    let pending = bank.monitoring.pending_since(&bank.namespace, recovery + LATEST_BEGIN);
    assert!(pending.iter().all(|alert| alert.starts_with("SignpostDown ")), "{pending:?}");
}

#[test]
#[ignore = "takes an hour"]
fn manual_a_quiet_hour_raises_no_alert() {
    let bank = Bank::start();
    let start = Instant::now();
    bank.run_for(Duration::from_secs(3600));
    assert_eq!(bank.monitoring.begun(), [PREVIEW_ALERT]);
    assert_eq!(bank.monitoring.firing(), [PREVIEW_ALERT]);
    assert_eq!(bank.monitoring.pending_since(&bank.namespace, start), [""; 0]);
}

/// Federation with its monitoring, in a network namespace.
struct Bank {
    instances: Vec<Signpost>,
    /// Load balancer of each cluster, which all its Services share.
    balancers: [Process; 3],
    monitoring: Monitoring,
    namespace: NetworkNamespace,
    directory: TempDir,
}

impl Bank {
    /// Starts all programs, and waits for the notification about the preview.
    fn start() -> Bank {
        let namespace = NetworkNamespace::new();
        let directory = tempfile::tempdir().expect("a temporary directory");
        namespace.run("ip address add 104.16.0.0/16 dev lo");
        let balancers = CLUSTERS.map(|cluster| start_balancer(&namespace, directory.path(), cluster));
        let monitoring = Monitoring::start(&namespace);
        let mut bank = Bank { instances: Vec::new(), balancers, monitoring, namespace, directory };
        for cluster in CLUSTERS {
            bank.write_manifests(cluster, &[]);
        }
        bank.instances = vec![bank.start_instance(0), bank.start_instance(1)];
        bank.monitoring.set_targets(&bank.instances);
        bank.run_until("a notification", |bank| !bank.monitoring.firing().is_empty());
        assert_eq!(bank.monitoring.firing(), [PREVIEW_ALERT]);
        bank
    }

    /// Writes the Services of a cluster. Those in `unready` have no ready pod.
    fn write_manifests(&self, cluster: &str, unready: &[&str]) {
        let mut text = String::new();
        for name in SERVICES {
            let pod = format!("{{addresses: [10.1.0.1], conditions: {{ready: {}}}}}", !unready.contains(&name));
            write_service(&mut text, cluster, name, &pod);
        }
        if cluster == "dublin" {
            write_service(&mut text, cluster, "preview", "");
        }
        let directory = self.directory.path().join(cluster);
        let draft = self.directory.path().join("draft");
        fs::create_dir_all(&directory).expect("the directory is writable");
        fs::write(&draft, text).and_then(|()| fs::rename(draft, directory.join("all.yaml"))).expect("a written file");
    }

    /// Starts an instance with its own ports, and waits until its probes have reached all load balancers.
    fn start_instance(&self, number: u16) -> Signpost {
        let mut setup =
            Setup::new(CLUSTERS.map(|name| MemberSource::Manifests(self.directory.path().join(name))).into());
        for (cluster, name) in setup.clusters.iter_mut().zip(CLUSTERS) {
            cluster.name = name.to_owned();
        }
        setup.zone_settings = format!(
            "  order: [berlin, dublin, oregon]\n  clients: [{{cidrs: [{FENCED_NETWORK}], order: [[berlin, dublin]]}}]\n"
        );
        let state = self.directory.path().join(format!("state-{number}"));
        setup.sections = format!("health: {{}}\nstate: {{directory: '{}'}}\n", state.display());
        let [external, internal, admin] = [5300, 5310, 5320].map(|port| loopback(port + number));
        let instance = Signpost::spawn(&setup, Ports { external, internal, admin }, Some(&self.namespace));
        wait_for("successful probes", START_TIMEOUT, || {
            let metrics = instance.http_get_in(&self.namespace, "/metrics")?;
            check_equal(metric(&metrics, "signpost_health_own_votes{vote=\"up\"}"), Some(3.0))
        });
        instance
    }

    fn drain(&self, cluster: &str) {
        let mut command = command_in(Some(&self.namespace), Path::new(program()), &["drain", cluster, "--config"]);
        run_to_end(command.arg(self.instances[0].config()), "").expect("a drain");
    }

    /// Replaces one instance after the other, like a Deployment. Prometheus discovers the new ones late, so it evaluates
    /// the rules without any series in between.
    fn replace_instances(&mut self) {
        for number in [2, 3] {
            self.instances.push(self.start_instance(number));
            self.instances.remove(0).stop();
        }
        self.run_until("stale series", |bank| bank.monitoring.query(&bank.namespace, "signpost_name_down").is_empty());
        self.run_for(INTERVAL);
        self.monitoring.set_targets(&self.instances);
    }

    /// Sends the queries of clients until `condition` holds.
    fn run_until(&self, expected: &str, condition: impl Fn(&Bank) -> bool) {
        let start = Instant::now();
        while !condition(self) {
            assert!(start.elapsed() < DEADLINE, "timeout while waiting for {expected}: {:?}", self.monitoring.firing());
            self.run_for(QUERY_INTERVAL);
        }
    }

    /// Sends the queries of clients inside and outside the fence, because some alerts count answers.
    fn run_for(&self, duration: Duration) {
        let start = Instant::now();
        while start.elapsed() < duration {
            for instance in &self.instances {
                let server = instance.ports.external;
                self.namespace.enter(|| {
                    for client in [DnsClient::at(server), DnsClient::at(server).with_subnet(FENCED_NETWORK)] {
                        client.query(&format!("records.bank.{ZONE}"), "A").expect("an answer");
                    }
                });
            }
            thread::sleep(QUERY_INTERVAL);
        }
    }
}

fn balancer_address(cluster: &str) -> String {
    let index = CLUSTERS.iter().position(|name| *name == cluster).expect("a known cluster");
    format!("104.16.{}.1", index + 1)
}

fn start_balancer(namespace: &NetworkNamespace, directory: &Path, cluster: &str) -> Process {
    start_backend(namespace, directory, cluster, &format!("{}:443", balancer_address(cluster)))
}

/// Appends a Service and its EndpointSlice. `endpoints` is the content of a list in YAML flow style.
fn write_service(text: &mut String, cluster: &str, name: &str, endpoints: &str) {
    let address = balancer_address(cluster);
    writeln!(
        text,
        "---
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: bank}}
spec: {{type: LoadBalancer, selector: {{app: {name}}}, ports: [{{port: 443}}]}}
status: {{loadBalancer: {{ingress: [{{ip: {address}}}]}}}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}, namespace: bank, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
endpoints: [{endpoints}]"
    )
    .expect("writing to a String cannot fail");
}
