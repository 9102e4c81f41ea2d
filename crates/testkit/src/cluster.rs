//! Kubernetes clusters without containers: etcd, kube-apiserver, kube-controller-manager, and kwok, which
//! simulates nodes and Pods.

mod credentials;
mod kubelet;
mod manifests;
mod programs;

use std::env;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

pub use self::credentials::User;
use self::credentials::{kubeconfig_path, token, write_credentials, write_kubeconfig};
pub use self::kubelet::{Kubelet, PodProcess};
pub use self::manifests::workload;
use self::manifests::{EXEC_WITHOUT_TERMINAL, PERMISSIONS, node_manifest, scheduling_policy};
use self::programs::{Programs, start_api, start_controllers, start_etcd};
pub use self::programs::{can_start, search_path, testbed_directory};
use crate::kubectl::Kubectl;
use crate::process::{Process, ProcessOptions, command_in, run_to_end};
use crate::{check_equal, free_port, loopback, try_wait_for, wait_for};

/// Longest start of an API server. It takes 4 s on an idle machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest wait until other clusters have started.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(600);
/// Attempts to start, each with other ports.
const ATTEMPTS: usize = 5;
/// Port of a node's kubelet if the node's status contains none.
const KUBELET_PORT: u16 = 10250;
/// Name of the only node. Pod templates must contain it, because there is no scheduler.
pub const NODE: &str = "node-0";

/// Controllers that run next to etcd and the API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Controllers {
    /// Absence of controllers: only the test changes objects.
    None,
    /// Arguments and controllers of a federation API, and no node.
    Namespaces,
    /// Controllers for Deployments, StatefulSets, ReplicationControllers, EndpointSlices, namespaces, garbage
    /// collection and service account tokens. Pods become ready.
    All,
    /// Like `All`, with Jobs, DaemonSets and volumes. A Pod is refused until its ServiceAccount exists.
    Applications,
}

/// Environment variables of etcd and the API server in the form `NAME=value`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Environment {
    pub etcd: &'static [&'static str],
    pub api: &'static [&'static str],
}

/// Running cluster. Dropping it stops the processes in the order of the fields.
pub struct Cluster {
    pub name: String,
    controllers: Mutex<Vec<Process>>,
    api: Mutex<Process>,
    etcd: Mutex<Process>,
    controller_types: Controllers,
    programs: Programs,
    pub address: SocketAddr,
    etcd_port: u16,
    /// Set if the API server was paused or killed since the controllers started.
    api_interrupted: AtomicBool,
    directory: TempDir,
}

impl Cluster {
    pub fn start(name: &str) -> Cluster {
        Cluster::start_with(name, Controllers::All)
    }

    pub fn start_with(name: &str, controllers: Controllers) -> Cluster {
        Cluster::start_with_environment(name, controllers, Environment::default())
    }

    pub fn start_with_environment(name: &str, controllers: Controllers, environment: Environment) -> Cluster {
        let programs = Programs::find().unwrap_or_else(|error| panic!("{error}"));
        let programs = Programs { environment, ..programs };
        let _slot = lock_start_slot();
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            match Cluster::try_start(name, controllers, programs.clone()) {
                Ok(cluster) => return cluster,
                Err(error) => last = error,
            }
        }
        panic!("cluster {name} did not start in {ATTEMPTS} attempts; last error: {last}");
    }

    /// Starts several clusters in parallel.
    pub fn start_all(names: &[&str]) -> Vec<Cluster> {
        thread::scope(|scope| {
            let starts: Vec<_> = names.iter().map(|name| scope.spawn(move || Cluster::start(name))).collect();
            starts.into_iter().map(|s| s.join().expect("the cause is in the panic above")).collect()
        })
    }

    fn try_start(name: &str, controllers: Controllers, programs: Programs) -> Result<Cluster, String> {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let etcd_port = free_port();
        let api_port = free_port();
        write_credentials(directory.path(), name, api_port);
        let etcd = start_etcd(&programs, directory.path(), etcd_port);
        let api = start_api(&programs, directory.path(), etcd_port, api_port, controllers);
        let cluster = Cluster {
            name: name.to_string(),
            controllers: Mutex::default(),
            api: Mutex::new(api),
            etcd: Mutex::new(etcd),
            controller_types: controllers,
            programs,
            address: loopback(api_port),
            etcd_port,
            api_interrupted: AtomicBool::new(false),
            directory,
        };
        try_wait_for(START_TIMEOUT, || cluster.check_ready())??;
        match controllers {
            Controllers::None | Controllers::Namespaces => cluster.apply(PERMISSIONS),
            Controllers::All | Controllers::Applications => {
                cluster.apply(&format!("{PERMISSIONS}---\n{}", node_manifest()))
            }
        }
        if controllers != Controllers::None {
            cluster.start_controllers();
        }
        Ok(cluster)
    }

    /// Returns an outer error while the cluster is starting. The inner error is final: a process has ended.
    fn check_ready(&self) -> Result<Result<(), String>, String> {
        if let Err(ended) = self.check_running() {
            return Ok(Err(ended));
        }
        TcpStream::connect(self.address).map_err(|e| e.to_string())?;
        // curl needs a fraction of the CPU time of kubectl.
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", "30", "--cacert"]);
        curl.arg(self.directory.path().join("certificates/apiserver.crt"));
        curl.args(["--oauth2-bearer", &token(User::Admin), &format!("https://{}/readyz", self.address)]);
        let output = curl.output().expect("curl runs (package curl)");
        check_equal(&*String::from_utf8_lossy(&[output.stdout, output.stderr].concat()), "ok").map(Ok)
    }

    fn check_running(&self) -> Result<(), String> {
        self.etcd().check_running()?;
        self.api().check_running()
    }

    /// Makes the API server assign new Pods to the only node. Waits until this takes effect, because a Pod that is
    /// created earlier never gets a node.
    pub fn schedule_pods(&self) {
        self.apply_mutating_policies(&scheduling_policy());
        // No controller removes the taint `not-ready`, which keeps DaemonSets from the node.
        self.kubectl(&["patch", "node", NODE, "--type=merge", "-p", r#"{"spec":{"taints":null}}"#]);
        wait_for("a scheduled Pod", START_TIMEOUT, || {
            let pod = ["run", "any", "--image=none", "--dry-run=server", "--output=jsonpath={.spec.nodeName}"];
            check_equal(self.try_kubectl(&pod)?.as_str(), NODE)
        });
    }

    /// Returns the address of etcd, for gRPC and JSON.
    pub fn etcd_address(&self) -> SocketAddr {
        loopback(self.etcd_port)
    }

    /// Returns the process IDs of the API server and etcd.
    pub fn process_ids(&self) -> [u32; 2] {
        [self.api().id(), self.etcd().id()]
    }

    /// Returns the path of the kubeconfig for Signpost.
    pub fn kubeconfig(&self) -> PathBuf {
        self.kubeconfig_for(User::Reader)
    }

    pub fn kubeconfig_for(&self, user: User) -> PathBuf {
        kubeconfig_path(self.directory.path(), user)
    }

    /// Returns the content of a kubeconfig that refers to no other files.
    pub fn kubeconfig_text(&self, user: User) -> String {
        let authority = fs::read(self.directory.path().join("certificates/apiserver.crt"))
            .expect("the API server has written its certificate");
        let authority = BASE64_STANDARD.encode(authority);
        let text = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "c", "cluster": {
                "server": format!("https://{}", self.address), "certificate-authority-data": authority,
            }}],
            "users": [{"name": "u", "user": {"token": token(user)}}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        });
        text.to_string()
    }

    /// Returns the path of a kubeconfig for Signpost with another address, such as that of a proxy.
    pub fn kubeconfig_through(&self, address: SocketAddr) -> PathBuf {
        self.kubeconfig_through_as(address, User::Reader)
    }

    pub fn kubeconfig_through_as(&self, address: SocketAddr, user: User) -> PathBuf {
        let path = self.directory.path().join(format!("{}-through-{}.kubeconfig", user.name(), address.port()));
        write_kubeconfig(&path, self.directory.path(), &self.name, address, user);
        path
    }

    /// Runs kubectl as administrator and returns its output.
    pub fn kubectl(&self, arguments: &[&str]) -> String {
        self.try_kubectl(arguments).unwrap_or_else(|e| panic!("cluster {}: {e}", self.name))
    }

    pub fn try_kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        self.kubectl_as(User::Admin, arguments)
    }

    pub fn kubectl_as(&self, user: User, arguments: &[&str]) -> Result<String, String> {
        self.kubectl_of(user).run(arguments, "")
    }

    /// Applies any number of YAML documents.
    pub fn apply(&self, manifests: &str) {
        self.try_apply(manifests).unwrap_or_else(|e| panic!("cluster {}: {e}\n{manifests}", self.name));
    }

    /// Applies objects as separate documents. For an object of the kind List, kubectl would make the API server build its
    /// OpenAPI v2 schema after each new CRD, which can exceed the time limit of a request on a loaded machine.
    pub fn apply_objects(&self, objects: &[serde_json::Value]) {
        self.apply(&objects.iter().map(|object| format!("---\n{object}\n")).collect::<String>());
    }

    pub fn try_apply(&self, manifests: &str) -> Result<(), String> {
        self.kubectl_of(User::Admin).apply(manifests)
    }

    fn kubectl_of(&self, user: User) -> Kubectl<'_> {
        Kubectl { kubeconfig: self.kubeconfig_for(user), directory: self.directory.path(), namespace: None }
    }

    /// Applies MutatingAdmissionPolicies of the version v1 in the version that the API server has.
    pub fn apply_mutating_policies(&self, manifests: &str) {
        let version = format!("admissionregistration.k8s.io/{}\n", self.programs.policy_version());
        self.apply(&manifests.replace("admissionregistration.k8s.io/v1\n", &version));
    }

    /// Runs a script of this repository as administrator and returns its output. This cluster is the current
    /// context.
    pub fn run_script(&self, script: &str, arguments: &[&str]) -> Result<String, String> {
        let mut command = command_in(None, &crate::repository().join(script), arguments);
        command.env("KUBECONFIG", self.kubeconfig_for(User::Admin)).env("PATH", search_path());
        run_to_end(&mut command, "").map_err(|error| format!("{script}: {error}"))
    }

    /// Runs `signpost kubeconfig` as administrator with further `options`. Returns its output.
    pub fn write_account_kubeconfig(&self, file: &Path, options: &[&str]) -> String {
        let file = file.display().to_string();
        let arguments = [&["kubeconfig", "--context", &self.name, &file], options].concat();
        self.run_script(crate::signpost::program(), &arguments).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Gives a workload an autoscaler with a CPU target of 50 %, and writes the status for one pod at `percent`. As with a
    /// controller, the status differs each time.
    pub fn report_cpu(&self, namespace: &str, workload: &str, percent: u32) {
        static REPORTS: AtomicU32 = AtomicU32::new(0);
        let cpu = |key: &str, values| json!([{"type": "Resource", "resource": {"name": "cpu", key: values}}]);
        let autoscaler = json!({
            "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": workload, "namespace": namespace},
            "spec": {
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": workload},
                "maxReplicas": 10,
                "metrics": cpu("target", json!({"type": "Utilization", "averageUtilization": 50})),
            },
        });
        self.apply(&autoscaler.to_string());

        let microcores = percent * 10_000 + REPORTS.fetch_add(1, Ordering::Relaxed);
        let current = json!({"averageUtilization": percent, "averageValue": format!("{microcores}u")});
        let status = json!({"currentReplicas": 1, "desiredReplicas": 1, "currentMetrics": cpu("current", current)});
        let patch = json!({"status": status}).to_string();
        self.kubectl(&[
            "patch",
            "hpa",
            workload,
            "-n",
            namespace,
            "--subresource=status",
            "--type=merge",
            "-p",
            &patch,
        ]);
    }

    /// Waits until the API server has filled its cache of a new kind, such as `signpost.dev/v1alpha1/serviceloads`. Until
    /// then, it answers lists but refuses watches with status 429.
    pub fn wait_for_watch_cache(&self, kind: &str) {
        let watch = format!("/apis/{kind}?watch=true&timeoutSeconds=1&resourceVersion=0");
        wait_for(&format!("a watch on {kind}"), START_TIMEOUT, || self.try_kubectl(&["get", "--raw", &watch]));
    }

    /// Sets the load balancer addresses of a Service, like a cloud provider.
    pub fn set_ingress(&self, namespace: &str, service: &str, addresses: &[&str]) {
        let ingress: Vec<String> = addresses.iter().map(|a| format!(r#"{{"ip":"{a}"}}"#)).collect();
        let patch = format!(r#"{{"status":{{"loadBalancer":{{"ingress":[{}]}}}}}}"#, ingress.join(","));
        self.kubectl(&[
            "-n",
            namespace,
            "patch",
            "service",
            service,
            "--subresource=status",
            "--type=merge",
            "-p",
            &patch,
        ]);
    }

    /// Installs the CustomResourceDefinitions of the Gateway API and waits until the API server serves them.
    pub fn install_gateway_crds(&self) {
        let directory = testbed_directory().join("gateway-crds");
        assert!(directory.is_dir(), "{} does not exist: run `make testbed`", directory.display());
        let files = format!("--filename={}", directory.display());
        // The definitions are too large for the annotation in which a client-side apply stores them.
        self.kubectl(&["apply", "--server-side", &files]);
        wait_for("the kinds of the Gateway API", START_TIMEOUT, || {
            self.try_kubectl(&["wait", "--for=condition=Established", &files])
        });
    }

    /// Restores all permissions of the test users.
    pub fn restore_permissions(&self) {
        self.apply(PERMISSIONS);
    }

    pub fn scale(&self, namespace: &str, deployment: &str, replicas: u32) {
        let replicas = format!("--replicas={replicas}");
        self.kubectl(&["-n", namespace, "scale", "deployment", deployment, &replicas]);
    }

    /// Returns the addresses of the ready endpoints in the EndpointSlices of a Service.
    pub fn ready_endpoints(&self, namespace: &str, service: &str) -> Result<Vec<String>, String> {
        let label = format!("kubernetes.io/service-name={service}");
        let printed = self.try_kubectl(&["-n", namespace, "get", "endpointslices", "-l", &label, "-o", "json"])?;
        let list: serde_json::Value = serde_json::from_str(&printed).map_err(|e| e.to_string())?;
        // A slice without endpoints has `endpoints: null`.
        let items = |value: &serde_json::Value| value.as_array().cloned().unwrap_or_default();
        let endpoints = items(&list["items"]).into_iter().flat_map(|slice| items(&slice["endpoints"]));
        let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] == true);
        Ok(ready.flat_map(|e| items(&e["addresses"])).filter_map(|a| Some(a.as_str()?.to_string())).collect())
    }

    /// Sends SIGSTOP to the API server: connections stay open, but there are no responses.
    pub fn pause(&self) {
        self.api_interrupted.store(true, Ordering::Relaxed);
        self.api().signal(Signal::STOP);
    }

    pub fn resume(&self) {
        self.api().signal(Signal::CONT);
    }

    /// Kills the API server. The objects remain in etcd.
    pub fn kill(&self) {
        self.api_interrupted.store(true, Ordering::Relaxed);
        self.api().kill();
    }

    /// Restarts the API server on the same address and waits until it is ready.
    pub fn restart(&self) {
        self.kill();
        wait_for(&format!("the restarted API server of cluster {}", self.name), 3 * START_TIMEOUT, || {
            // The start fails while another program uses the port, or if it is too slow, so it is repeated.
            if self.api().exit_status().is_some() {
                *self.api() = start_api(
                    &self.programs,
                    self.directory.path(),
                    self.etcd_port,
                    self.address.port(),
                    self.controller_types,
                );
            }
            self.check_ready().and_then(|outcome| outcome)
        });
    }

    /// Stops etcd, lets `change` replace the files in its data directory, and starts etcd and the API server again.
    pub fn replace_data(&self, change: impl FnOnce(&Path)) {
        self.kill();
        let mut etcd = self.etcd();
        etcd.signal(Signal::TERM);
        wait_for("the end of etcd", START_TIMEOUT, || etcd.exit_status().ok_or_else(|| "still running".to_string()));
        change(&self.directory.path().join("etcd"));
        *etcd = start_etcd(&self.programs, self.directory.path(), self.etcd_port);
        drop(etcd);
        self.restart();
        self.start_controllers();
    }

    /// Restores the processes after another test: continues or restarts the API server, and restarts the
    /// controllers. After an interruption, the controllers would wait up to a minute before they reconnect.
    pub fn repair(&self) {
        if self.api().exit_status().is_some() {
            self.restart();
        } else {
            self.resume();
        }
        if self.api_interrupted.swap(false, Ordering::Relaxed) {
            self.start_controllers();
        }
    }

    /// Restarts the controllers, because they can end if the API server is unavailable.
    pub fn start_controllers(&self) {
        let mut controllers = self.controllers.lock().unwrap_or_else(PoisonError::into_inner);
        // The old controllers must end first, because two of the same type would conflict.
        controllers.clear();
        *controllers = start_controllers(&self.programs, self.directory.path(), self.controller_types);
    }

    /// Starts a kubelet API that runs the commands of `kubectl exec` on this machine. They find programs in
    /// `directory` first. `address` is a loopback address that no other cluster uses.
    pub fn start_exec_server(&self, address: &str, directory: &Path) -> Process {
        let search = env::var("PATH").expect("PATH is set");
        let search = format!("{}:{search}", directory.display());
        let commands = json!({
            "apiVersion": "kwok.x-k8s.io/v1alpha1",
            "kind": "ClusterExec",
            "metadata": {"name": "commands"},
            "spec": {"execs": [{"local": {"envs": [{"name": "PATH", "value": search}]}}]},
        });
        let file = self.directory.path().join("commands.json");
        fs::write(&file, commands.to_string()).expect("the directory is writable");
        let server = SocketAddr::new(address.parse().expect("a valid address"), KUBELET_PORT);
        let mut arguments = vec![
            format!("--kubeconfig={}", self.kubeconfig_for(User::Admin).display()),
            // The other kwok process manages the nodes.
            "--manage-single-node=none".to_string(),
            format!("--server-address={server}"),
            format!("--config={}", file.display()),
        ];
        // kwok does not start without stages.
        arguments.extend(self.programs.stages().iter().map(|stage| format!("--config={}", stage.display())));
        let process = Process::start(ProcessOptions {
            name: "exec-server",
            program: &self.programs.kwok,
            arguments,
            directory: self.directory.path(),
            namespace: None,
        });
        self.apply_mutating_policies(EXEC_WITHOUT_TERMINAL);
        let status = format!(r#"{{"status":{{"addresses":[{{"type":"InternalIP","address":"{address}"}}]}}}}"#);
        self.kubectl(&["patch", "node", NODE, "--subresource=status", "--type=merge", "-p", &status]);
        wait_for("the exec server", START_TIMEOUT, || {
            process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            TcpStream::connect(server).map_err(|e| e.to_string())
        });
        process
    }

    fn etcd(&self) -> MutexGuard<'_, Process> {
        self.etcd.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn api(&self) -> MutexGuard<'_, Process> {
        self.api.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits until fewer than two clusters per core are starting, in all processes. An API server exits if its start is too
/// slow, so many starts at the same time would all fail. Closing the file frees the slot.
fn lock_start_slot() -> File {
    let slots = 2 * thread::available_parallelism().map_or(1, usize::from);
    let open = |slot| {
        let path = env::temp_dir().join(format!("signpost-cluster-start-{slot}.lock"));
        // The file can belong to another user, and a lock needs no write access.
        File::open(&path).or_else(|_| File::create(&path)).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
    };
    wait_for("the starts of other clusters", QUEUE_TIMEOUT, || {
        (0..slots)
            .map(open)
            .find(|file| file.try_lock().is_ok())
            .ok_or_else(|| format!("{slots} clusters are starting"))
    })
}
