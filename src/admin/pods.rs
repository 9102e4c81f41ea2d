//! Access to the instances that run in the chart's pods, through the user's kubectl.
//!
//! The chart's NetworkPolicy keeps the API server's proxy from the admin port, but never applies to port forwarding.

use std::fmt;
use std::io::{self, BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use signpost_core::model::Label;

use super::client::Server;
use crate::system;

/// Values of the label `app.kubernetes.io/component`, in the order in which their pods are tried.
const COMPONENTS: [&str; 2] = ["serve", "publish"];
/// Maximum number of pods that are tried in one cluster.
const MAX_PODS: usize = 3;
/// Time limit for kubectl to start forwarding.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// Places where a command looks for an instance.
#[derive(Debug)]
pub struct PodSearch {
    /// Contexts in the order in which they are tried.
    pub contexts: Vec<UserContext>,
    pub namespace: Label,
}

/// Context in the user's kubeconfig.
#[derive(Debug, Clone)]
pub struct UserContext {
    /// Path of the kubeconfig; `None`: kubectl's default.
    pub file: Option<PathBuf>,
    pub name: String,
    /// Zones of which an instance must have one, because a guessed context can lead to another federation. Empty: any.
    pub zones: Vec<String>,
}

/// Running pod of the chart.
#[derive(Debug, Clone)]
pub struct InstancePod {
    context: UserContext,
    namespace: Label,
    name: String,
    /// Position of the pod's component in [`COMPONENTS`].
    component: usize,
    is_ready: bool,
}

/// Process that forwards a local port to a pod's admin port. Dropping it ends the process.
pub struct PortForward {
    pub pod: InstancePod,
    pub address: SocketAddr,
    child: Child,
}

impl PodSearch {
    /// Connects to the first pod that answers. Standard error shows this pod, and why earlier places were skipped.
    pub fn connect(&self) -> Result<PortForward, String> {
        if self.contexts.is_empty() {
            return Err(
                "the kubeconfig cannot be read, or has no current context: use --kubeconfig or --context".to_owned()
            );
        }
        let forward = self
            .first_answering()
            .ok_or("no pod of Signpost answers: select a cluster with --context and --namespace")?;
        eprintln!("using {}", forward.pod);
        Ok(forward)
    }

    /// Connects to the first pod that answers. Standard error only shows why earlier places were skipped.
    pub fn first_answering(&self) -> Option<PortForward> {
        // Pods that are not ready come after all clusters, because their nodes may be dead.
        let mut unready = Vec::new();
        for context in &self.contexts {
            let pods = match self.list(context) {
                Ok(pods) => pods,
                Err(error) => {
                    eprintln!("skipping the context {}: {error}", context.name);
                    continue;
                }
            };
            for pod in pods {
                if !pod.is_ready {
                    unready.push(pod);
                } else if let Some(forward) = pod.connect_or_report() {
                    return Some(forward);
                }
            }
        }
        unready.iter().find_map(InstancePod::connect_or_report)
    }

    /// Returns the running pods in a cluster, the best one first.
    fn list(&self, context: &UserContext) -> Result<Vec<InstancePod>, String> {
        let namespace = &self.namespace;
        // With a path, kubectl omits the discovery, whose retries would multiply the wait for a dead API server.
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector=app.kubernetes.io/name%3Dsignpost");
        let output = context.kubectl(&["get", "--request-timeout=10s", "--raw", &path]).output().map_err(cannot_run)?;
        let list: Value = serde_json::from_slice(&output.stdout)
            .map_err(|_| "kubectl cannot list the pods; it needs the API server and the role signpost-operator")?;

        let mut pods =
            Vec::from_iter(items(&list["items"]).filter_map(|pod| InstancePod::read(pod, context, namespace)));
        if pods.is_empty() {
            return Err(format!("no pod of Signpost runs in the namespace {namespace}"));
        }
        pods.sort_by_key(|pod| (!pod.is_ready, pod.component));
        pods.truncate(MAX_PODS);
        Ok(pods)
    }
}

impl UserContext {
    /// Returns a call of kubectl that [ends with the calling thread](system::end_with_parent). It writes to the
    /// user's standard error, where a credential plugin may ask for a login.
    fn kubectl(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        if let Some(file) = &self.file {
            command.arg("--kubeconfig").arg(file);
        }
        command.args(["--context", &self.name]).args(arguments).stdin(Stdio::inherit()).stderr(Stdio::inherit());
        system::end_with_parent(&mut command);
        command
    }
}

impl InstancePod {
    /// Reads a Pod object. Returns `None` if the pod is not running, or is none of the [`COMPONENTS`].
    fn read(pod: &Value, context: &UserContext, namespace: &Label) -> Option<InstancePod> {
        let metadata = &pod["metadata"];
        let status = &pod["status"];
        if status["phase"] != "Running" {
            return None;
        }
        let label = &metadata["labels"]["app.kubernetes.io/component"];
        let has_ready_condition =
            items(&status["conditions"]).any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        Some(InstancePod {
            context: context.clone(),
            namespace: namespace.clone(),
            name: metadata["name"].as_str()?.to_owned(),
            component: COMPONENTS.iter().position(|known| label == known)?,
            is_ready: has_ready_condition && metadata["deletionTimestamp"].is_null(),
        })
    }

    /// Runs Signpost in the pod, and returns its standard output whatever its exit code is.
    pub fn run(&self, arguments: &[String]) -> Result<Vec<u8>, String> {
        let output = self.kubectl("exec").args(["--container=signpost", "--", "/signpost"]).args(arguments).output();
        Ok(output.map_err(cannot_run)?.stdout)
    }

    fn kubectl(&self, verb: &str) -> Command {
        self.context.kubectl(&["--namespace", self.namespace.as_str(), verb, &format!("pod/{}", self.name)])
    }

    /// Connects, or writes the reason for the failure to standard error.
    fn connect_or_report(&self) -> Option<PortForward> {
        match self.connect() {
            Ok(forward) => Some(forward),
            Err(error) => {
                eprintln!("skipping {self}: {error}");
                None
            }
        }
    }

    /// Forwards a port, and checks that an instance of the expected federation answers there.
    fn connect(&self) -> Result<PortForward, String> {
        let forward = self.forward()?;
        let outline = Server::at(Some(forward.address), None).json::<Value>("/outline", ());
        let outline = outline.map_err(|_| "its admin port does not answer")?;
        let expected = &self.context.zones;
        let has_expected_zone = items(&outline["zones"]).any(|zone| expected.iter().any(|name| zone["name"] == *name));
        if !expected.is_empty() && !has_expected_zone {
            return Err("it serves no zone of the configuration file".to_owned());
        }
        Ok(forward)
    }

    fn forward(&self) -> Result<PortForward, String> {
        let (reader, writer) = io::pipe().map_err(cannot_run)?;
        let child = self
            .kubectl("port-forward")
            .args(["--address=127.0.0.1", ":admin"])
            .stdin(Stdio::null())
            .stdout(writer.try_clone().map_err(cannot_run)?)
            .stderr(writer)
            .spawn()
            .map_err(cannot_run)?;
        // The address is not known yet. Creating the value now ends kubectl on each of the following errors.
        let mut forward = PortForward { pod: self.clone(), address: ([0; 4], 0).into(), child };

        let (sender, lines) = mpsc::channel();
        let thread = thread::Builder::new().name("kubectl".to_owned());
        thread.spawn(move || send_lines(reader, &sender)).map_err(cannot_run)?;

        let start = Instant::now();
        let mut last = format!("no response within {FORWARD_TIMEOUT:?}");
        while let Ok(line) = lines.recv_timeout(FORWARD_TIMEOUT.saturating_sub(start.elapsed())) {
            if let Some(address) = forwarded_address(&line) {
                forward.address = address;
                return Ok(forward);
            }
            last = line;
        }
        Err(format!("kubectl port-forward: {last}"))
    }
}

impl fmt::Display for InstancePod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the pod {}/{} in the context {}", self.namespace, self.name, self.context.name)
    }
}

impl Drop for PortForward {
    fn drop(&mut self) {
        // kubectl may have ended already.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Sends each line of kubectl's output, until kubectl ends. It goes on reading when the receiver has gone, because kubectl
/// prints a line for each connection and would block on a full pipe.
fn send_lines(output: io::PipeReader, sender: &mpsc::Sender<String>) {
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        let _ = sender.send(line);
    }
}

/// Returns the local address in a line such as `Forwarding from 127.0.0.1:41234 -> 8053`.
fn forwarded_address(line: &str) -> Option<SocketAddr> {
    line.strip_prefix("Forwarding from ")?.split(' ').next()?.parse().ok()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn cannot_run(error: io::Error) -> String {
    format!("cannot run kubectl ({error}): install it in a directory of PATH")
}
