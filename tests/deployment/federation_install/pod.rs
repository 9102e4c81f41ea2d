//! Pods of the control plane as processes. The test clusters store workloads, but run no containers.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;
use signpost_testkit::cluster::{Cluster, testbed_directory};
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::wait_for;
use tempfile::TempDir;

use super::DEADLINE;

const NAMESPACE: &str = "signpost-federation";

/// Program of an installed workload, with the arguments, Secrets and ConfigMaps of its Pod. Only addresses and the
/// root of the paths differ. Dropping it kills the program and deletes its volumes.
pub struct Pod {
    process: Process,
    container: Value,
    address: Ipv4Addr,
    root: TempDir,
}

impl Pod {
    /// Starts Pod number `ordinal` of a workload such as `statefulset/etcd`. `addresses` contains the address for each
    /// ordinal in this cluster. Pods of different workloads share an address, because their ports differ.
    pub fn start(cluster: &Cluster, workload: &str, addresses: &[Ipv4Addr], ordinal: usize) -> Pod {
        let spec = read(cluster, workload)["spec"]["template"]["spec"].take();
        let container = spec["containers"][0].clone();
        let name = text(&container["name"]);
        let root = tempfile::tempdir().expect("a temporary directory");
        let replacements = replacements(&format!("{name}-{ordinal}"), addresses, ordinal, root.path());
        let localize =
            |text: &str| replacements.iter().fold(text.to_owned(), |text, (old, new)| text.replace(old, new));
        for mount in items(&container["volumeMounts"]) {
            let directory = PathBuf::from(localize(text(&mount["mountPath"])));
            fs::create_dir_all(&directory).expect("a writable directory");
            // The volume of a claim is not in this list, and starts empty.
            let volume = items(&spec["volumes"]).iter().find(|volume| volume["name"] == mount["name"]);
            for (file, content) in volume.map(|volume| files(cluster, volume)).unwrap_or_default() {
                fs::write(directory.join(file), if is_pem(&content) { content } else { localize(&content) })
                    .expect("a writable directory");
            }
        }
        let address = addresses[ordinal];
        let mut arguments: Vec<String> = items(&container["args"]).iter().map(|word| localize(text(word))).collect();
        if name.starts_with("kube-") {
            arguments.push(format!("--bind-address={address}"));
        }
        // Only the image of Signpost has an entry point.
        let program = match container["command"][0].as_str() {
            Some(command) if command.starts_with("kube-") => testbed_directory().join("newest").join(command),
            Some(command) => testbed_directory().join(command),
            None => PathBuf::from(signpost_testkit::signpost::program()),
        };
        let options = ProcessOptions { name, program: &program, arguments, directory: root.path(), namespace: None };
        Pod { process: Process::start(options), container, address, root }
    }

    /// Returns the URL of the container's port with this name.
    pub fn url(&self, scheme: &str, port: &str) -> String {
        let found = items(&self.container["ports"]).iter().find(|candidate| candidate["name"] == port);
        format!("{scheme}://{}:{}", self.address, found.expect("the container has the port")["containerPort"])
    }

    /// Returns the place of a file of the container on this machine.
    pub fn path(&self, path: &str) -> String {
        format!("{}{path}", self.root.path().display())
    }

    /// Runs a probe such as `readinessProbe` once, like a kubelet. Panics if the program has ended.
    pub fn probe(&self, probe: &str) -> Result<(), String> {
        self.process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
        let request = &self.container[probe]["httpGet"];
        let url = self.url(&text(&request["scheme"]).to_lowercase(), text(&request["port"])) + text(&request["path"]);
        let timeout = self.container[probe]["timeoutSeconds"].to_string();
        let response = curl(&["--insecure", "--max-time", &timeout, &url]);
        response.map(drop).map_err(|error| format!("{error}\nend of the log:\n{}", self.process.log()))
    }

    pub fn wait_for_probe(&self, probe: &str) {
        wait_for(&format!("the {probe} of {}", self.container["name"]), DEADLINE, || self.probe(probe));
    }
}

/// Returns a loopback address that no other test uses, so that the Pods can keep their ports.
pub fn new_address() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(2);
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high, low, NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Returns the body of a successful response. It uses HTTP/1.1, like the peers of etcd.
pub fn curl(arguments: &[&str]) -> Result<String, String> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail-with-body", "--http1.1", "--noproxy", "*"]).args(arguments);
    let output = curl.output().expect("curl is installed");
    let body = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(body) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned() + &body) }
}

/// Returns the changes, in order, that replace the environment, the cluster DNS and the file system of a Pod.
fn replacements(pod: &str, addresses: &[Ipv4Addr], ordinal: usize, root: &Path) -> Vec<(String, String)> {
    let api = format!("server: https://{}:6443\n      tls-server-name: kube-apiserver", addresses[0]);
    let fixed = [
        ("$(POD_NAME)", pod.to_owned()),
        ("$(POD_NAMESPACE)", NAMESPACE.to_owned()),
        ("0.0.0.0", addresses[ordinal].to_string()),
        ("server: https://kube-apiserver", api),
        ("/etc/", format!("{}/etc/", root.display())),
        ("/var/lib/", format!("{}/var/lib/", root.display())),
    ];
    let members = addresses.iter().enumerate();
    let members = members.map(|(index, address)| (format!("etcd-{index}.etcd.{NAMESPACE}.svc"), address.to_string()));
    fixed.into_iter().map(|(old, new)| (old.to_owned(), new)).chain(members).collect()
}

/// Returns the names and contents of the files in a volume with a Secret or a ConfigMap.
fn files(cluster: &Cluster, volume: &Value) -> Vec<(String, String)> {
    let secret = volume["secret"]["secretName"].as_str();
    let object = match secret {
        Some(name) => read(cluster, &format!("secret/{name}")),
        None => read(cluster, &format!("configmap/{}", text(&volume["configMap"]["name"]))),
    };
    let content = |value: &Value| match secret {
        Some(_) => String::from_utf8(BASE64_STANDARD.decode(text(value)).expect("Base64")).expect("UTF-8"),
        None => text(value).to_owned(),
    };
    object["data"].as_object().expect("files").iter().map(|(name, value)| (name.clone(), content(value))).collect()
}

/// Reports whether a file is a key or a certificate, whose Base64 can contain something that looks like a path.
fn is_pem(content: &str) -> bool {
    content.starts_with("-----BEGIN ")
}

fn read(cluster: &Cluster, object: &str) -> Value {
    serde_json::from_str(&cluster.kubectl(&["--namespace", NAMESPACE, "get", object, "--output=json"])).expect("JSON")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

fn items(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value} is not a list"))
}
