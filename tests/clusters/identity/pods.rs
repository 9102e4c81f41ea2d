//! Commands find an instance in a pod, with real kubectl and with kwok as the kubelet.

use signpost_testkit::cluster::{Kubelet, PodProcess, search_path};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::peers::PeerKeys;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::repository;
use signpost_testkit::signpost::{Ports, ZONE};

use super::*;

const USING: &str = "using the pod signpost/signpost-1 in the context cluster-1\n";

/// User with a kubeconfig and a current directory.
struct Operator<'t> {
    test: &'t TestClusters,
    kubeconfig: String,
}

impl Operator<'_> {
    /// Returns the arguments with which `env` runs a command of Signpost.
    fn words(&self, line: &str) -> Vec<String> {
        let start = [
            format!("PATH={}", search_path()),
            format!("HOME={}", self.test.directory.path().display()),
            format!("KUBECONFIG={}", self.kubeconfig),
            program().to_owned(),
        ];
        start.into_iter().chain(line.split(' ').skip(1).map(str::to_owned)).collect()
    }

    /// Runs a command, and checks its result and parts of its output. Returns the standard output.
    #[track_caller]
    fn expect(&self, line: &str, succeeds: bool, parts: &[&str]) -> String {
        let output =
            Command::new("env").args(self.words(line)).current_dir(self.test.directory.path()).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let has_parts = parts.iter().all(|part| stdout.contains(part) || stderr.contains(part));
        assert!(output.status.success() == succeeds && has_parts, "{line}: expected {parts:?} in: {stderr}{stdout}");
        stdout
    }

    /// Writes a file like that for the chart. The first cluster has no pods, and only pods would have the keys.
    fn write_config(&self, zone: &str) {
        let keys = PeerKeys::default();
        let peer = |n| json!({"name": format!("cluster-{n}"), "peer": {"address": "192.0.2.1:8057", "keys": [keys.public(n)]}});
        let config =
            json!({"zones": [{"name": zone, "dnssec": {"keys": "/nonexistent"}}], "clusters": [peer(2), peer(1)]});
        fs::write(self.test.directory.path().join("signpost.yaml"), config.to_string()).unwrap();
    }
}

fn pod<'a>(name: &'a str, signpost: &Signpost) -> PodProcess<'a> {
    let command =
        vec!["env".to_owned(), format!("SIGNPOST_CONFIG={}", signpost.config().display()), program().to_owned()];
    PodProcess { name, component: "serve", admin: signpost.ports.admin, namespace: None, command }
}

#[test]
fn commands_find_a_pod_through_the_kubeconfig() {
    let test = TestClusters::new();
    let mut setup = test.setup([0, 1], User::Reader, &format!("{DIRECTIVES}resolvers: ['127.0.0.1:1']\n"));
    setup.sync_wait = DEADLINE;
    let first = Signpost::start(&setup);
    // Only the kubelet can reach the second instance.
    let namespace = NetworkNamespace::new();
    let empty = tempfile::tempdir().unwrap();
    let setup = Setup::new(vec![MemberSource::Manifests(empty.path().to_owned())]);
    let second = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
    let pods = [pod("signpost-1", &first), PodProcess { namespace: Some(&namespace), ..pod("signpost-2", &second) }];
    let _kubelet = Kubelet::start(&test.clusters[0], &pods);
    let admin = Operator { test: &test, kubeconfig: test.kubeconfig(["cluster-1", "cluster-2"], User::Admin) };
    the_role_for_operators_is_enough_without_a_file(&test);
    a_file_selects_the_contexts(&admin, &first);
    a_watch_moves_to_the_next_pod(&admin, first);
}

fn the_role_for_operators_is_enough_without_a_file(test: &TestClusters) {
    let user = Operator { test, kubeconfig: test.kubeconfig(["berlin", "oregon"], User::Unprivileged) };
    user.expect("signpost status --context berlin", false, &["Forbidden", "the role signpost-operator"]);
    let cluster = &test.clusters[0];
    let rbac = fs::read_to_string(repository().join("config/rbac/rbac.yaml")).unwrap();
    cluster.apply(
        &Vec::from_iter(rbac.split("---\n").filter(|one| one.contains("name: signpost-operator"))).join("---\n"),
    );
    for kind in ["role", "clusterrole"] {
        let binding = format!("{kind}binding");
        let role = format!("--{kind}=signpost-operator");
        cluster.kubectl(&["-n", "signpost", "create", &binding, "operators", &role, "--user=unprivileged"]);
    }
    wait_for("the roles", DEADLINE, || cluster.kubectl_as(User::Unprivileged, &["get", "namespace", "kube-system"]));
    user.expect("signpost status --context berlin", true, &["signpost-1 in the context berlin", "cluster-2  synced"]);
    user.expect("signpost diagnose --context berlin", false, &["the permission to create pods/exec"]);
    user.expect("signpost status --context berlin -n other", false, &["in the namespace \"other\""]);
    user.expect("signpost drain cluster-2 --context berlin", false, &["nothing was written", "leads to cluster-1"]);
    let output = user.expect("signpost drain cluster-1 --context berlin", true, &["(active)"]);
    assert_eq!(test.have("configmap/directive"), [true, false]);
    user.expect(output.split_once("to undo: ").unwrap().1.trim(), true, &["deleted (confirmed)"]);
    cluster.kubectl(&["-n", "signpost", "delete", "rolebinding,clusterrolebinding", "operators"]);
}

fn a_file_selects_the_contexts(admin: &Operator<'_>, signpost: &Signpost) {
    let test = admin.test;
    admin.write_config("staging.example");
    admin.expect("signpost drain cluster-1", false, &["it serves no zone of the configuration file"]);
    admin.write_config(ZONE);
    admin.expect("signpost drain cluster-2", true, &["context cluster-2: no pod of Signpost runs", USING, "(active)"]);
    assert_eq!(test.have("configmap/directive"), [false, true]);
    admin.expect("signpost force-up cluster-2 --context cluster-2", true, &[USING, "(active)"]);
    admin.expect("signpost explain shop/cart --cluster cluster-1", true, &[USING, &format!("cart.shop.{ZONE} A")]);
    admin.expect(&format!("signpost dump {ZONE}"), true, &[USING, " IN SOA "]);
    let valid = format!("passed  configuration: {} and", signpost.config().display());
    admin.expect("signpost diagnose --stub 127.0.0.1:1", false, &[USING, &valid, "FAILED  stub 127.0.0.1:1"]);
    admin.expect("signpost diagnose --local", false, &["FAILED  configuration: signpost.yaml"]);

    let text = fs::read_to_string(&admin.kubeconfig).unwrap();
    fs::write(&admin.kubeconfig, text.replace(&test.clusters[1].address.to_string(), "127.0.0.1:1")).unwrap();
    let output = admin.expect("signpost history -o json", true, &["context cluster-2: kubectl cannot list", USING]);
    assert!(serde_json::from_str::<Value>(&output).unwrap()["events"].is_array());
}

fn a_watch_moves_to_the_next_pod(admin: &Operator<'_>, first: Signpost) {
    let arguments = admin.words("signpost status --watch");
    let directory = admin.test.directory.path();
    let watch = Process::start(ProcessOptions {
        name: "watch",
        program: Path::new("env"),
        arguments,
        directory,
        namespace: None,
    });
    let expect = |pod: &str| {
        wait_for(pod, 2 * DEADLINE, || {
            let log = fs::read_to_string(watch.log_file()).unwrap();
            if log.split_once(pod).is_some_and(|(_, rest)| rest.contains("synced")) { Ok(()) } else { Err(log) }
        })
    };
    expect(USING);
    first.kill();
    expect("using the pod signpost/signpost-2 ");

    // kubectl must end with the command. The signal reaches only the command, and not its process group.
    let pid = rustix::process::Pid::from_raw(watch.id().cast_signed()).unwrap();
    let is_kubectl = |stat: &str| stat.contains("(kubectl") && !stat.contains(") Z ");
    let has_kubectl = || {
        let mut all =
            fs::read_dir("/proc").unwrap().filter_map(|entry| fs::read_to_string(entry.ok()?.path().join("stat")).ok());
        all.any(|stat| is_kubectl(&stat) && stat.split(' ').nth(4) == Some(&watch.id().to_string()))
    };
    wait_for("kubectl", DEADLINE, || check_equal(has_kubectl(), true));
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
    wait_for("the end of kubectl", DEADLINE, || check_equal(has_kubectl(), false));
}
