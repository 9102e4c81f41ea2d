//! Quick start and installation in docs/federation.md, as written.

use std::env;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use signpost_testkit::cluster::{Cluster, Controllers, User, testbed_directory};
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::repository;
use signpost_testkit::{check_equal, first_free_port, try_wait_for, wait_for};

/// Deadline for a step of the trial, on a loaded machine.
const DEADLINE: Duration = Duration::from_secs(180);
/// First port of the trial in the documentation.
const DOCUMENTED_PORT: u16 = 8440;
/// Number of consecutive ports that the trial uses.
const PORTS: u16 = 5;
/// Load balancer addresses of the members.
const INGRESS: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];

/// Returns the commands in a section of docs/federation.md. None of them has several lines.
fn documented_commands(heading: &str) -> Vec<&'static str> {
    let page = include_str!("../../docs/federation.md");
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).expect("the page has the section");
    let blocks = section.split("\n```sh\n").skip(1);
    blocks.flat_map(|block| block.split("\n```").next().unwrap_or_default().lines()).collect()
}

/// Returns a kubeconfig list for the environment variable KUBECONFIG.
fn kubeconfig_list(clusters: &[Cluster]) -> String {
    let paths = clusters.iter().map(|cluster| cluster.kubeconfig_for(User::Admin));
    env::join_paths(paths).expect("the paths contain no colon").into_string().expect("UTF-8")
}

/// Returns PATH with Signpost and the programs of the test bed, which can include kubectl.
fn search_path() -> String {
    let own = Path::new(env!("CARGO_BIN_EXE_signpost")).parent().expect("the program is in a directory");
    format!("{}:{}:{}", own.display(), testbed_directory().display(), env::var("PATH").expect("PATH is set"))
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
            format!("SIGNPOST={}", env!("CARGO_BIN_EXE_signpost")),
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
#[ignore = "needs the test bed: run `make test`"]
fn the_quick_start_works_as_documented() {
    let clusters = Cluster::start_all(&["cluster-1", "cluster-2", "cluster-3"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let commands = documented_commands("Try it");
    let trial = Trial::start(commands[0], &clusters, directory.path());
    let kubeconfig = trial.wait_until_ready();
    let (creations, queries): (Vec<&str>, Vec<&str>) =
        commands[1..].iter().copied().partition(|command| command.contains(" create "));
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

    // Ctrl-C leaves nothing behind.
    trial.process.signal(Signal::INT);
    let ended = try_wait_for(DEADLINE, || trial.process.exit_status().ok_or_else(|| trial.process.log()));
    ended.unwrap_or_else(|log| panic!("the trial still runs: {log}"));
    for cluster in &clusters {
        let left = cluster.kubectl(&["get", "namespaces,clusterroles,clusterrolebindings", "-o", "name"]);
        assert!(!left.contains("my-namespace") && !left.contains("signpost-federate"), "{}: {left}", cluster.name);
    }
    assert!(!PathBuf::from(kubeconfig).exists(), "the trial removes its directory");
}

/// An ordinary cluster stands in for the new federation API, because the Pods of the real one do not run here.
#[test]
#[ignore = "needs the test bed: run `make test`"]
fn the_installation_works_as_documented() {
    let clusters = Cluster::start_all(&["cluster-1", "cluster-2"]);
    let api = Cluster::start_with("federation-1", Controllers::None);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let directory = directory.path();
    // Commands can write files without changing the repository.
    symlink(repository().join("config"), directory.join("config")).expect("a writable directory");
    let kubeconfig = kubeconfig_list(&clusters);
    for command in documented_commands("Install it").into_iter().chain(documented_commands("Add a member")) {
        // Helm would create the same objects again.
        let is_helm = command.starts_with("helm ");
        if is_helm {
            api.kubectl(&["create", "namespace", "signpost-federation"]);
        }
        let kubeconfig =
            if is_helm { api.kubeconfig_for(User::Admin).display().to_string() } else { kubeconfig.clone() };
        // A controller creates the token in the kubeconfig of the member.
        wait_for(command, DEADLINE, || shell(command, &kubeconfig, directory));
        if command.starts_with("config/federation/make-credentials.sh ") {
            let path = directory.join("federation-1.kubeconfig");
            let written = std::fs::read_to_string(&path).expect("the script writes the kubeconfig");
            assert!(written.contains("server: \"https://federation.my-domain.com\"\n"), "{written}");
            std::fs::write(path, api.kubeconfig_text(User::Admin)).expect("a writable directory");
        }
    }

    // The namespace enforces the profile `restricted`, so that the API server rejects less hardened Pods.
    let host = &clusters[0];
    let pods = |name: &str| {
        let selector = format!("app.kubernetes.io/name={name}");
        let words = ["-n", "signpost-federation", "get", "pods", "--selector", &selector, "-o", "json"];
        let list: Value = serde_json::from_str(&host.kubectl(&words)).expect("JSON");
        list["items"].as_array().map_or(0, Vec::len)
    };
    for (name, count) in [("etcd", 3), ("kube-apiserver", 2), ("kube-controller-manager", 2), ("signpost-federate", 2)]
    {
        wait_for(name, DEADLINE, || check_equal(pods(name), count));
    }
    let manifests = repository().join("config/federation/api").display().to_string();
    // `kubectl diff` fails if anything differs.
    assert_eq!(host.kubectl(&["diff", "-k", &manifests]), "");

    let registered = ["-n", "signpost-clusters", "get", "secrets", "-l", "signpost.dev/cluster", "-o", "name"];
    let registered = api.kubectl(&registered);
    assert_eq!(registered, "secret/cluster-2\n");
    let member = directory.join("cluster-2.kubeconfig").display().to_string();
    let question = format!("kubectl --kubeconfig {member} auth can-i create deployments --all-namespaces");
    assert_eq!(shell(&question, &kubeconfig, directory), Ok("yes\n".to_owned()));

    // The policy warns, but does not refuse the object.
    let job = "kubectl --kubeconfig federation-1.kubeconfig create job a --image=a 2>&1";
    wait_for("a warning", DEADLINE, || {
        let output = shell(job, &kubeconfig, directory);
        let _ = api.try_kubectl(&["delete", "job", "a", "--ignore-not-found"]);
        let output = output?;
        if output.contains("no member gets this Job") { Ok(()) } else { Err(output) }
    });
}
