//! Quick start in docs/federation.md and installation in docs/federation-install.md, as written.

mod api;
mod parts;
mod pod;

use std::env;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use signpost_testkit::cluster::{self, Cluster, Controllers, User, testbed_directory};
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::repository;
use signpost_testkit::{check_equal, first_free_port, try_wait_for, wait_for};
use tempfile::TempDir;

use self::pod::Pod;

/// Deadline for a step of the trial, on a loaded machine.
const DEADLINE: Duration = Duration::from_secs(180);
/// First port of the trial in the documentation.
const DOCUMENTED_PORT: u16 = 8440;
/// Number of consecutive ports that the trial uses.
const PORTS: u16 = 5;
/// Load balancer addresses of the members.
const INGRESS: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];
/// Arguments of kubectl that use the Gateway API, and that create objects outside of the documented namespace.
const FURTHER_OBJECTS: [&str; 6] = [
    "get httproutes",
    "annotate namespace signpost signpost.dev/cluster-kinds=clusterroles.rbac.authorization.k8s.io",
    "create clusterrole my-role --verb=get --resource=pods",
    "create serviceaccount my-account",
    "create configmap my-settings",
    "annotate configmap my-settings signpost.dev/clusters=cluster-1",
];

/// Returns the commands in a section of one of the two pages, each on one line. They read the CRDs of the Gateway API
/// from the test bed.
fn documented_commands(heading: &str) -> Vec<String> {
    let pages = [include_str!("../../docs/federation.md"), include_str!("../../docs/federation-install.md")];
    let mut sections = pages.iter().flat_map(|page| page.split("\n## "));
    let section = sections.find(|section| section.starts_with(heading)).expect("a page has the section");
    let section = section.replace("\\\n", "").replace(&gateway_release(), &gateway_crds());
    let blocks = section.split("```sh\n").skip(1);
    let lines = blocks.flat_map(|block| block.split("```").next().unwrap_or_default().trim().lines());
    lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// Returns the URL of the CRDs of the Gateway API, in the version that the test bed contains.
fn gateway_release() -> String {
    let modules = include_str!("../testbed/gateway/go.mod");
    let version = modules.lines().find_map(|line| line.strip_prefix("require sigs.k8s.io/gateway-api "));
    let version = version.expect("the test bed contains the Gateway API");
    format!("https://github.com/kubernetes-sigs/gateway-api/releases/download/{version}/standard-install.yaml")
}

fn gateway_crds() -> String {
    testbed_directory().join("gateway-crds").display().to_string()
}

/// Returns a kubeconfig list for the environment variable KUBECONFIG.
fn kubeconfig_list(clusters: &[Cluster]) -> String {
    let paths = clusters.iter().map(|cluster| cluster.kubeconfig_for(User::Admin));
    env::join_paths(paths).expect("the paths contain no colon").into_string().expect("UTF-8")
}

/// Returns PATH with Signpost and the programs of the test bed.
fn search_path() -> String {
    let own = Path::new(signpost_testkit::signpost::program()).parent().expect("the program is in a directory");
    format!("{}:{}", own.display(), cluster::search_path())
}

/// Runs a shell command and returns its output. An error contains everything that the command has printed.
fn shell(command: &str, kubeconfig: &str, directory: &Path) -> Result<String, String> {
    let mut shell: Command = command_in(None, Path::new("sh"), &["-c", command]);
    shell.current_dir(directory).env("KUBECONFIG", kubeconfig).env("PATH", search_path());
    let output = shell.output().map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!("{command}: {}{}", text(&output.stdout), text(&output.stderr))),
    }
}

/// Terminal of an operator, with a context for each cluster. Commands can write files without changing the repository.
struct Terminal {
    directory: TempDir,
    kubeconfig: String,
}

impl Terminal {
    fn new(clusters: &[Cluster]) -> Terminal {
        let directory = tempfile::tempdir().expect("a temporary directory");
        symlink(repository().join("config"), directory.path().join("config")).expect("a writable directory");
        Terminal { directory, kubeconfig: kubeconfig_list(clusters) }
    }

    fn try_run(&self, command: &str) -> Result<String, String> {
        shell(command, &self.kubeconfig, self.directory.path())
    }

    fn run(&self, command: &str) -> String {
        self.try_run(command).unwrap_or_else(|error| panic!("{error}"))
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
    }

    fn write(&self, file: &str, content: &str) {
        fs::write(self.directory.path().join(file), content).unwrap_or_else(|error| panic!("{file}: {error}"));
    }

    /// Makes `federation-1.kubeconfig` reach this API server. The client still expects the documented name in its
    /// certificate.
    fn connect_to(&self, api: &Pod) {
        let mut kubeconfig: Value = serde_saphyr::from_str(&self.read("federation-1.kubeconfig")).expect("YAML");
        let cluster = &mut kubeconfig["clusters"][0]["cluster"];
        cluster["server"] = api.url("https", "https").into();
        cluster["tls-server-name"] = "federation.my-domain.com".into();
        self.write("federation-1.kubeconfig", &kubeconfig.to_string());
    }

    /// Runs kubectl as the administrator of the federation API. The output includes warnings.
    fn try_federation(&self, arguments: &str) -> Result<String, String> {
        self.try_run(&format!("kubectl --kubeconfig federation-1.kubeconfig {arguments} 2>&1"))
    }

    fn federation(&self, arguments: &str) -> String {
        self.try_federation(arguments).unwrap_or_else(|error| panic!("{error}"))
    }
}

/// Running `config/federation/try.sh`.
struct Trial {
    process: Process,
    port: u16,
}

impl Trial {
    /// Runs the documented command with other ports. The process is the first one of a PID namespace, so that the
    /// kernel ends all servers together with it.
    fn start(command: &str, clusters: &[Cluster], directory: &Path) -> Trial {
        let port = first_free_port(PORTS);
        let script = repository().join(command.split(' ').next().expect("the command has a program"));
        // A shell in the background starts its programs with SIGINT ignored, and scripts cannot change that.
        let mut arguments: Vec<String> =
            ["--pid", "--fork", "--kill-child", "--mount-proc", "env", "--default-signal=INT"]
                .map(str::to_owned)
                .to_vec();
        arguments.extend([
            format!("KUBECONFIG={}", kubeconfig_list(clusters)),
            format!("PATH={}", search_path()),
            format!("PORT={port}"),
            format!("GATEWAY_CRDS={}", gateway_crds()),
            format!("SIGNPOST={}", signpost_testkit::signpost::program()),
            script.display().to_string(),
        ]);
        arguments.extend(command.split(' ').skip(1).map(str::to_owned));
        let options =
            ProcessOptions { name: "trial", program: Path::new("unshare"), arguments, directory, namespace: None };
        Trial { process: Process::start(options), port }
    }

    /// Waits until the federation is ready, and returns the kubeconfig from the printed `export` command.
    fn wait_until_ready(&self) -> String {
        wait_for("the federation", DEADLINE, || {
            self.process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let log = self.process.log();
            let (_, rest) = log.split_once("export KUBECONFIG=").ok_or_else(|| log.clone())?;
            rest.lines().next().map(str::to_owned).filter(|_| rest.contains("Ctrl-C")).ok_or(log)
        })
    }
}

#[test]
#[ignore = "slow: run `make release-check`"]
fn the_quick_start_works_as_documented() {
    let clusters = Cluster::start_all(&["cluster-1", "cluster-2", "cluster-3"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let commands = documented_commands("Try it");
    let trial = Trial::start(&commands[0], &clusters, directory.path());
    let kubeconfig = trial.wait_until_ready();
    let (creations, queries): (Vec<&str>, Vec<&str>) =
        commands[1..].iter().map(String::as_str).partition(|command| command.contains(" create "));
    for command in creations {
        shell(command, &kubeconfig, repository()).unwrap_or_else(|error| panic!("{error}"));
    }
    for (cluster, address) in clusters.iter().zip(INGRESS) {
        wait_for("the Service in each member", DEADLINE, || {
            cluster.try_kubectl(&["-n", "my-namespace", "get", "service", "my-service"])
        });
        cluster.set_ingress("my-namespace", "my-service", &[address]);
    }
    let expectations: [&[&str]; 3] =
        [&["\nmy-service   2 "], &[" my-service.my-namespace.my-federation.my-domain.com "], &INGRESS];
    assert_eq!(queries.len(), expectations.len(), "{queries:?}");
    for (command, expected) in queries.into_iter().zip(expectations) {
        let command = command.replace(&(DOCUMENTED_PORT + 2).to_string(), &(trial.port + 2).to_string());
        wait_for(&command, DEADLINE, || {
            let output = shell(&command, &kubeconfig, repository())?;
            let is_complete = expected.iter().all(|text| output.contains(text));
            if is_complete { Ok(()) } else { Err(format!("expected {expected:?} in:\n{output}")) }
        });
    }

    // Ctrl-C leaves nothing behind, whatever the kind or the namespace.
    for command in FURTHER_OBJECTS {
        let command = format!("kubectl --context=federation-1 {command}");
        shell(&command, &kubeconfig, repository()).unwrap_or_else(|error| panic!("{error}"));
    }
    wait_for("the ConfigMap", DEADLINE, || clusters[0].try_kubectl(&["get", "configmap", "my-settings"]));
    trial.process.signal(Signal::INT);
    let ended = try_wait_for(DEADLINE, || trial.process.exit_status().ok_or_else(|| trial.process.log()));
    ended.unwrap_or_else(|log| panic!("the trial still runs: {log}"));
    for cluster in &clusters {
        let kinds = "namespaces,clusterroles,clusterrolebindings,configmaps,serviceaccounts";
        let left = cluster.kubectl(&["get", kinds, "-o", "name"]);
        assert!(!left.contains("/my-") && !left.contains("signpost-federate"), "{}: {left}", cluster.name);
    }
    assert!(!PathBuf::from(kubeconfig).exists(), "the trial removes its directory");
}

/// An ordinary cluster stands in for the new federation API, because Pods do not run here. The modules `api` and
/// `parts` start the real one.
#[test]
#[ignore = "slow: run `make release-check`"]
fn the_installation_works_as_documented() {
    let clusters = Cluster::start_all(&["cluster-1", "cluster-2"]);
    let api = Cluster::start_with("federation-1", Controllers::None);
    let terminal = Terminal::new(&clusters);
    let [credentials, kustomize, helm] = &documented_commands("Install in one cluster")[..] else {
        panic!("the section has three commands");
    };
    terminal.run(credentials);
    terminal.run(kustomize);
    let written = terminal.read("federation-1.kubeconfig");
    assert!(written.contains("server: \"https://federation.my-domain.com\"\n"), "{written}");
    terminal.write("federation-1.kubeconfig", &api.kubeconfig_text(User::Admin));
    // In the same cluster, Helm would create the same objects again.
    api.kubectl(&["create", "namespace", "signpost-federation"]);
    terminal.run(&format!("{helm} --kubeconfig federation-1.kubeconfig"));
    for command in documented_commands("Prepare the API").into_iter().chain(documented_commands("Add a member")) {
        // A controller creates the token in the kubeconfig of the member.
        wait_for(&command, DEADLINE, || terminal.try_run(&command));
    }

    // The namespace enforces the profile `restricted`, so that the API server rejects less hardened Pods.
    let host = &clusters[0];
    let pods = |name: &str| {
        let selector = format!("app.kubernetes.io/name={name}");
        let words = ["-n", "signpost-federation", "get", "pods", "--selector", &selector, "-o", "json"];
        let list: Value = serde_json::from_str(&host.kubectl(&words)).expect("JSON");
        list["items"].as_array().map_or(0, Vec::len)
    };
    for (name, count) in [("etcd", 3), ("kube-apiserver", 2), ("kube-controller-manager", 2), ("signpost-federate", 3)]
    {
        wait_for(name, DEADLINE, || check_equal(pods(name), count));
    }
    let manifests = repository().join("config/federation/api").display().to_string();
    // `kubectl diff` fails if anything differs.
    assert_eq!(host.kubectl(&["diff", "-k", &manifests]), "");

    let registered = ["-n", "signpost-clusters", "get", "secrets", "-l", "signpost.dev/cluster", "-o", "name"];
    let registered = api.kubectl(&registered);
    assert_eq!(registered, "secret/cluster-2\n");
    let question = "kubectl --kubeconfig cluster-2.kubeconfig auth can-i create deployments --all-namespaces";
    assert_eq!(terminal.run(question), "yes\n");
}

#[test]
fn the_documented_gateway_api_is_that_of_the_test_bed() {
    for file in ["docs/federation-install.md", "config/federation/try.sh"] {
        let text = fs::read_to_string(repository().join(file)).expect("the file exists");
        let all = text.matches("/gateway-api/releases/").count();
        let current = text.matches(&gateway_release()).count();
        assert!(all > 0 && all == current, "{file} must use {}", gateway_release());
    }
}
