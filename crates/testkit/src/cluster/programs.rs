//! Programs of the test bed and their command lines.

use std::env;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::credentials::{User, kubeconfig_path};
use super::{Controllers, Environment};
use crate::loopback;
use crate::process::{Process, ProcessOptions, run_to_end};

const BASIC_CONTROLLERS: &str = "endpointslice-controller,deployment-controller,replicaset-controller,\
    statefulset-controller,replicationcontroller-controller,namespace-controller,garbage-collector-controller,\
    serviceaccount-token-controller";
const APPLICATION_CONTROLLERS: &str = "serviceaccount-controller,job-controller,daemonset-controller,\
    persistentvolume-binder-controller,persistentvolumeclaim-protection-controller";

/// Minor versions of Kubernetes in which MutatingAdmissionPolicy is in beta, and off by default.
const BETA_POLICIES: RangeInclusive<u32> = 34..=35;

pub(super) fn start_etcd(programs: &Programs, directory: &Path, port: u16) -> Process {
    let url = format!("http://{}", loopback(port));
    let arguments = vec![
        "--data-dir=etcd".to_string(),
        format!("--listen-client-urls={url}"),
        format!("--advertise-client-urls={url}"),
        // Port 0 selects any free port. No peer needs the address.
        "--listen-peer-urls=http://127.0.0.1:0".to_string(),
        // The data need not survive a crash of the machine.
        "--unsafe-no-fsync".to_string(),
        "--log-level=warn".to_string(),
    ];
    start_go("etcd", &programs.etcd, programs.environment.etcd, arguments, directory)
}

pub(super) fn start_api(
    programs: &Programs,
    directory: &Path,
    etcd_port: u16,
    port: u16,
    controllers: Controllers,
) -> Process {
    let mut arguments = vec![
        format!("--etcd-servers=http://{}", loopback(etcd_port)),
        format!("--secure-port={port}"),
        "--bind-address=127.0.0.1".to_string(),
        "--cert-dir=certificates".to_string(),
        "--service-account-issuer=https://kubernetes.default.svc".to_string(),
        "--service-account-key-file=service-accounts.pem".to_string(),
        "--service-account-signing-key-file=service-accounts.pem".to_string(),
        "--token-auth-file=tokens.csv".to_string(),
        "--authorization-mode=RBAC".to_string(),
        "--service-cluster-ip-range=10.96.0.0/12".to_string(),
        "--shutdown-delay-duration=0".to_string(),
    ];
    if BETA_POLICIES.contains(&programs.minor_version) {
        arguments.push("--feature-gates=MutatingAdmissionPolicy=true".to_string());
        arguments.push("--runtime-config=admissionregistration.k8s.io/v1beta1=true".to_string());
    }
    match controllers {
        Controllers::Namespaces => {
            let names = ["--service-node-port-range", "--allow-privileged", "--disable-admission-plugins"];
            arguments.extend(names.map(|name| federation_argument("kube-apiserver", name)));
        }
        // This plugin would refuse all Pods, because no controller creates the default service accounts.
        Controllers::None | Controllers::All => {
            arguments.push("--disable-admission-plugins=ServiceAccount".to_string())
        }
        Controllers::Applications => {}
    }
    start_go("kube-apiserver", &programs.api, programs.environment.api, arguments, directory)
}

/// Returns the argument `name` with its value, as the manifests of the federation API pass it to `program`.
fn federation_argument(program: &str, name: &str) -> String {
    let path = crate::repository().join(format!("config/federation/api/{program}.yaml"));
    let manifest = fs::read_to_string(path).expect("the manifest is readable");
    let mut items = manifest.lines().filter_map(|line| line.trim().strip_prefix("- "));
    items.find(|item| item.starts_with(name)).expect("the manifest has the argument").to_owned()
}

fn start_go(name: &str, program: &Path, environment: &[&str], arguments: Vec<String>, directory: &Path) -> Process {
    let mut words: Vec<String> = environment.iter().map(|&setting| setting.to_owned()).collect();
    words.push(program.display().to_string());
    words.extend(arguments);
    Process::start(ProcessOptions { name, program: Path::new("env"), arguments: words, directory, namespace: None })
}

pub(super) fn start_controllers(programs: &Programs, directory: &Path, controllers: Controllers) -> Vec<Process> {
    let kubeconfig = format!("--kubeconfig={}", kubeconfig_path(directory, User::Admin).display());
    let manager = vec![
        kubeconfig.clone(),
        "--leader-elect=false".to_string(),
        // Disables the HTTPS server.
        "--secure-port=0".to_string(),
        match controllers {
            Controllers::None | Controllers::Namespaces => {
                federation_argument("kube-controller-manager", "--controllers")
            }
            Controllers::All => format!("--controllers={BASIC_CONTROLLERS}"),
            Controllers::Applications => format!("--controllers={BASIC_CONTROLLERS},{APPLICATION_CONTROLLERS}"),
        },
        "--service-account-private-key-file=service-accounts.pem".to_string(),
        // Value of `ca.crt` in the Secrets of service account tokens.
        "--root-ca-file=certificates/apiserver.crt".to_string(),
    ];
    let mut kwok = vec![kubeconfig, "--manage-all-nodes=true".to_string()];
    kwok.extend(programs.stages().iter().map(|stage| format!("--config={}", stage.display())));
    let start = |name, program, arguments| {
        Process::start(ProcessOptions { name, program, arguments, directory, namespace: None })
    };
    let manager = start("kube-controller-manager", &programs.manager, manager);
    match controllers {
        Controllers::None | Controllers::Namespaces => vec![manager],
        Controllers::All | Controllers::Applications => vec![manager, start("kwok", &programs.kwok, kwok)],
    }
}

#[derive(Clone)]
pub(super) struct Programs {
    pub(super) etcd: PathBuf,
    pub(super) api: PathBuf,
    pub(super) manager: PathBuf,
    pub(super) kwok: PathBuf,
    /// Minor version of the API server, such as 34.
    pub(super) minor_version: u32,
    pub(super) environment: Environment,
}

impl Programs {
    /// Looks for each program in the directory `KUBEBUILDER_ASSETS`, like envtest, and then in
    /// `target/testbed`.
    pub(super) fn find() -> Result<Programs, String> {
        let assets = env::var_os("KUBEBUILDER_ASSETS").map(PathBuf::from);
        let find = |program: &str| {
            let directories = assets.iter().cloned().chain([testbed_directory()]);
            directories.map(|directory| directory.join(program)).find(|path| path.is_file())
        };
        let need = |program: &str| {
            find(program).ok_or_else(|| {
                format!(
                    "target/testbed does not contain {program}: run `make testbed`, or set KUBEBUILDER_ASSETS to its directory"
                )
            })
        };
        Ok(Programs {
            etcd: need("etcd")?,
            api: need("kube-apiserver")?,
            manager: need("kube-controller-manager")?,
            kwok: need("kwok")?,
            minor_version: read_minor_version(&need("kube-apiserver")?)?,
            environment: Environment::default(),
        })
    }

    /// Returns the API version of MutatingAdmissionPolicy, with which the tests replace the scheduler. Versions of
    /// Kubernetes before 1.34 have neither of the two.
    pub(super) fn policy_version(&self) -> &'static str {
        if BETA_POLICIES.contains(&self.minor_version) { "v1beta1" } else { "v1" }
    }

    /// Returns the files that define how kwok changes nodes and Pods.
    pub(super) fn stages(&self) -> Vec<PathBuf> {
        let directory = testbed_directory().join("kwok-stages");
        let entries = fs::read_dir(&directory).unwrap_or_else(|e| {
            panic!("cannot read {} ({e}): run `make testbed`", directory.display());
        });
        entries.map(|entry| entry.expect("the directory is readable").path()).collect()
    }
}

fn read_minor_version(api: &Path) -> Result<u32, String> {
    // The output is like "Kubernetes v1.34.3".
    let version = run_to_end(Command::new(api).arg("--version"), "")?;
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse().ok());
    minor.ok_or_else(|| format!("{} has the unknown version {version}", api.display()))
}

/// Reports whether the benchmark `name` can start clusters. Missing programs are an error, or with `quick` a
/// reason to skip the benchmark.
pub fn can_start(name: &str, quick: bool) -> Result<bool, String> {
    match Programs::find() {
        Err(missing) if quick => {
            println!("{name}: skipped: {missing}");
            Ok(false)
        }
        result => result.map(|_| true),
    }
}

/// Returns the directory with the programs from `make testbed`.
pub fn testbed_directory() -> PathBuf {
    crate::repository().join("target/testbed")
}

/// Returns a value for PATH with which programs find kubectl, Helm and the rest of the test bed.
pub fn search_path() -> String {
    format!("{}:{}", testbed_directory().display(), env::var("PATH").expect("PATH is set"))
}
