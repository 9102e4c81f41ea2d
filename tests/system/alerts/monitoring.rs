//! Prometheus, Alertmanager and a webhook that records the notifications.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use signpost_testkit::loopback;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::signpost::Signpost;
use tempfile::TempDir;

/// Time between two scrapes. The rules set the same time between their evaluations.
pub const INTERVAL: Duration = Duration::from_secs(15);

const RULES: &str = include_str!("../../../config/helm/signpost/monitoring/alerts.yaml");
const PAGE: &str = include_str!("../../../docs/operations.md");
const PROMETHEUS: &str = "127.0.0.1:9090";
const ALERTMANAGER: &str = "127.0.0.1:9093";
const WEBHOOK_PORT: u16 = 9099;

pub struct Monitoring {
    alerts: Arc<Mutex<Vec<NotifiedAlert>>>,
    programs: [Process; 2],
    directory: TempDir,
}

/// Alert that the webhook has received. An alert that fires again after its end is another one.
struct NotifiedAlert {
    title: String,
    /// Start according to Prometheus.
    starts_at: Value,
    first_received: Instant,
    is_firing: bool,
}

impl Monitoring {
    pub fn start(namespace: &NetworkNamespace) -> Monitoring {
        let alerts = Arc::<Mutex<Vec<NotifiedAlert>>>::default();
        let listener = namespace.enter(|| TcpListener::bind(loopback(WEBHOOK_PORT))).expect("a free port");
        let received = alerts.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let notification = receive_notification(&stream);
                record(&notification, &mut received.lock().expect("no thread has panicked"));
            }
        });

        let directory = tempfile::tempdir().expect("a temporary directory");
        let files =
            [("rules.yaml", RULES), ("prometheus.yaml", &prometheus_config()), ("routes.yaml", &alertmanager_config())];
        for (name, text) in files {
            fs::write(directory.path().join(name), text).expect("the directory is writable");
        }
        let commands = [
            format!(
                "prometheus --config.file=prometheus.yaml --storage.tsdb.path=series --web.listen-address={PROMETHEUS}"
            ),
            format!(
                "prometheus-alertmanager --config.file=routes.yaml --storage.path=silences --cluster.listen-address= \
                 --web.listen-address={ALERTMANAGER}"
            ),
        ];
        let programs = commands.map(|command| {
            let (name, arguments) = command.split_once(' ').expect("the command has arguments");
            let arguments = arguments.split(' ').map(str::to_owned).collect();
            let directory = directory.path();
            Process::start(ProcessOptions {
                name,
                program: Path::new(name),
                arguments,
                directory,
                namespace: Some(namespace),
            })
        });
        Monitoring { alerts, programs, directory }
    }

    /// Lets Prometheus discover these instances, and forget all others.
    pub fn set_targets(&self, instances: &[Signpost]) {
        let targets = Vec::from_iter(instances.iter().map(|instance| instance.ports.admin.to_string()));
        let draft = self.directory.path().join("draft");
        fs::write(&draft, json!([{"targets": targets}]).to_string()).expect("the directory is writable");
        fs::rename(draft, self.directory.path().join("targets.json")).expect("the directory is writable");
    }

    /// Returns the sorted titles of all alerts that have begun. A title appears once for each beginning.
    pub fn begun(&self) -> Vec<String> {
        self.alerts().iter().map(|alert| alert.title.clone()).collect()
    }

    /// Returns the sorted titles of the alerts whose end was not notified yet.
    pub fn firing(&self) -> Vec<String> {
        self.alerts().iter().filter(|alert| alert.is_firing).map(|alert| alert.title.clone()).collect()
    }

    /// Returns the time of the first notification about an alert.
    pub fn begin_of(&self, title: &str) -> Instant {
        let begin = self.alerts().iter().find(|alert| alert.title == title).map(|alert| alert.first_received);
        begin.unwrap_or_else(|| panic!("{title} is not among {:?}", self.begun()))
    }

    /// Returns the titles of the alerts that Prometheus has had as pending at any time since `start`.
    pub fn pending_since(&self, namespace: &NetworkNamespace, start: Instant) -> Vec<String> {
        let expression = format!("last_over_time(ALERTS{{alertstate='pending'}}[{}s])", start.elapsed().as_secs());
        self.query(namespace, &expression).iter().map(|series| title(&series["metric"])).collect()
    }

    /// Returns the series of an expression, which must not contain spaces.
    pub fn query(&self, namespace: &NetworkNamespace, expression: &str) -> Vec<Value> {
        let text = namespace.output(&format!("curl --silent --data query={expression} {PROMETHEUS}/api/v1/query"));
        let response: Value = serde_json::from_str(&text).unwrap_or_default();
        response["data"]["result"].as_array().unwrap_or_else(|| panic!("{expression}: {text}")).clone()
    }

    fn alerts(&self) -> MutexGuard<'_, Vec<NotifiedAlert>> {
        for program in &self.programs {
            program.check_running().unwrap_or_else(|error| panic!("{error}"));
        }
        self.alerts.lock().expect("no thread has panicked")
    }
}

fn prometheus_config() -> String {
    let config = json!({
        "global": {"scrape_interval": format!("{}s", INTERVAL.as_secs())},
        "rule_files": ["rules.yaml"],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [ALERTMANAGER]}]}]},
        "scrape_configs": [{"job_name": "signpost", "file_sd_configs": [{"files": ["targets.json"]}]}],
    });
    config.to_string()
}

/// Returns the route of the documentation, with the webhook as its receiver.
fn alertmanager_config() -> String {
    let section = PAGE.split_once("\n## Alerts\n").expect("the page has the heading").1;
    let example = section.split("```").nth(1).and_then(|block| block.strip_prefix("yaml"));
    let route = example.expect("the section has an example");
    format!("{route}receivers: [{{name: operators, webhook_configs: [{{url: 'http://127.0.0.1:{WEBHOOK_PORT}/'}}]}}]\n")
}

/// Reads an HTTP request, confirms it, and returns its body.
fn receive_notification(mut stream: &TcpStream) -> Value {
    let mut reader = BufReader::new(stream);
    let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let body = serde_json::from_reader(reader.take(length.expect("a length"))).expect("a body in JSON");
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").expect("Alertmanager waits");
    body
}

/// Updates `known`. A notification repeats all alerts of its group.
fn record(notification: &Value, known: &mut Vec<NotifiedAlert>) {
    for alert in notification["alerts"].as_array().expect("a list of alerts") {
        println!("{} since {}: {}", alert["status"], alert["startsAt"], alert["annotations"]["summary"]);
        let title = title(&alert["labels"]);
        let starts_at = alert["startsAt"].clone();
        let is_firing = alert["status"] == "firing";
        match known.iter_mut().find(|known| known.title == title && known.starts_at == starts_at) {
            Some(known) => known.is_firing = is_firing,
            None => known.push(NotifiedAlert { title, starts_at, first_received: Instant::now(), is_firing }),
        }
    }
    known.sort_by_key(|alert| alert.title.clone());
}

/// Returns the name of an alert with its subject, such as `SignpostNameDown bank/pay`.
fn title(labels: &Value) -> String {
    let words = ["alertname", "name", "cluster", "instance"].into_iter().filter_map(|label| labels[label].as_str());
    Vec::from_iter(words).join(" ")
}
