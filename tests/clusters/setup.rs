//! `signpost init`, `apply`, `remove` and credentials with real API servers. `tests/documented` follows the steps that succeed.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User, search_path, workload};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get, metric, program};
use signpost_testkit::{check_equal, free_port, loopback, repository, wait_for};
use tempfile::TempDir;

use crate::publish::{CRD_URL, documented_commands, install_crd, start_publish};

const DEADLINE: Duration = Duration::from_secs(90);
const INIT: &str = "init --local --yes --zone fed.example.com --context";

/// User with a kubeconfig and an empty working directory.
struct Newcomer {
    home: TempDir,
}

impl Newcomer {
    /// Writes one kubeconfig for each context, with the text of a kubeconfig whose context is `x`.
    fn new(contexts: &[(&str, String)]) -> Newcomer {
        let user = Newcomer { home: tempfile::tempdir().expect("a temporary directory") };
        fs::create_dir(user.home.path().join("work")).expect("a writable directory");
        contexts.iter().for_each(|(name, text)| user.set_context(name, text));
        user
    }

    fn set_context(&self, name: &str, text: &str) {
        let renamed = ["\"x\"", "\"c\"", "\"u\""]
            .iter()
            .fold(text.to_owned(), |text, old| text.replace(old, &format!("{name:?}")));
        fs::write(self.home.path().join(format!("{name}.kubeconfig")), renamed).expect("a writable directory");
    }

    fn command(&self, program: &str) -> Command {
        let entries = fs::read_dir(self.home.path()).expect("a readable directory").flatten().map(|entry| entry.path());
        // As for kubectl, a missing file in the list is no error.
        let files = entries.filter(|path| path.is_file()).chain([self.home.path().join("missing")]);
        let mut command = Command::new(program);
        command.env("KUBECONFIG", std::env::join_paths(files).expect("paths without a colon"));
        command.env("HOME", self.home.path()).current_dir(self.home.path().join("work"));
        command
    }

    fn start(&self, line: &str) -> Child {
        let mut command = self.command(program());
        command.args(line.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().expect("the program starts")
    }

    /// Runs a command of Signpost. Returns its standard output, or its standard error if it fails.
    fn run(&self, line: &str) -> Result<String, String> {
        finish(self.start(line))
    }

    #[track_caller]
    fn assert_error(&self, line: &str, expected: &str) {
        let error = self.run(line).expect_err(line);
        assert!(error.contains(expected), "{line}: {error}");
    }

    fn path(&self, file: &str) -> std::path::PathBuf {
        self.home.path().join("work").join(file)
    }

    fn file_count(&self) -> usize {
        fs::read_dir(self.path("")).expect("a readable directory").count()
    }
}

fn finish(child: Child) -> Result<String, String> {
    let output = child.wait_with_output().expect("the program ends");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Returns the names of the accounts and tokens in a cluster.
fn accounts(cluster: &Cluster) -> String {
    cluster.kubectl(&["get", "serviceaccounts,secrets", "--all-namespaces", "-o", "name"])
}

#[test]
fn invalid_input_changes_nothing_and_an_interrupted_run_is_completed() {
    let clusters = Cluster::start_all(&["berlin", "oregon"]);
    let [berlin, oregon] = [0, 1].map(|n| clusters[n].kubeconfig_text(User::Admin));
    let user = Newcomer::new(&[
        ("berlin", berlin.clone()),
        ("oregon", oregon.clone()),
        ("alias", berlin.clone()),
        ("reader", clusters[1].kubeconfig_text(User::Reader)),
        ("down", berlin.replace(&clusters[0].address.to_string(), &loopback(free_port()).to_string())),
    ]);
    for (context, expected) in [
        ("tokyo", "has no context \"tokyo\""),
        ("down", "check the connection with `kubectl --context down get --raw /readyz`"),
        ("reader", "use the context of a cluster administrator"),
        ("alias", "the contexts berlin and alias lead to the same cluster"),
        ("berlin", "the context berlin is given twice"),
    ] {
        user.assert_error(&format!("{INIT} berlin --context {context}"), expected);
    }
    user.assert_error(
        "init --local --zone fed.example.com --context berlin",
        "nothing was changed: answer y, or use --yes",
    );
    user.assert_error("apply", "create it with `signpost init`");
    user.assert_error("apply --zone fed.example.com", "--zone is an option of `signpost init`");
    fs::write(user.path("signpost.yaml"), "mine").expect("a writable directory");
    user.assert_error(&format!("{INIT} berlin"), "signpost.yaml exists, and `signpost init` has not written it");
    user.assert_error("kubeconfig --context berlin signpost.yaml", "Signpost has not written it");
    assert_eq!(fs::read_to_string(user.path("signpost.yaml")).expect("the file exists"), "mine");
    fs::remove_file(user.path("signpost.yaml")).expect("a writable directory");
    assert_eq!((user.file_count(), accounts(&clusters[0]), accounts(&clusters[1])), (0, String::new(), String::new()));

    // Oregon stops after the plan, so that Ctrl-C arrives between the two clusters.
    let mut child = user.start("init --local --zone fed.example.com --context berlin --context oregon");
    let mut plan = BufReader::new(child.stdout.take().expect("a pipe"));
    plan.read_until(b'?', &mut Vec::new()).expect("the question");
    clusters[1].pause();
    child.stdin.take().expect("a pipe").write_all(b"y\n").expect("the program reads its answer");
    wait_for("the kubeconfig of berlin", DEADLINE, || {
        check_equal(user.path("signpost-credentials/berlin.kubeconfig").exists(), true)
    });
    kill_process(Pid::from_child(&child), Signal::INT).expect("the program runs");
    assert_eq!(
        finish(child),
        Err("\nsignpost: interrupted: run the same command again to complete the work\n".to_owned())
    );
    clusters[1].resume();
    let line = format!("{INIT} berlin --context oregon");
    let second = user.run(&line).expect("the work is completed");
    assert!(second.starts_with("Cluster oregon") && !second.contains("Cluster berlin"), "{second}");
    assert!(user.run(&line).expect("a third run succeeds").starts_with("Nothing to change.\n"));
    assert!(user.run("check").expect("a valid configuration").ends_with("signpost.yaml is valid\n"));
    check_that_git_takes_no_secrets(&user);

    // A context that now leads to another cluster deletes nothing there.
    user.set_context("oregon", &berlin);
    user.assert_error(
        "remove --yes --context oregon",
        "leads to another cluster than the one that was set up as oregon",
    );
    user.assert_error("init --yes --zone other.example.com", "this directory is set up for fed.example.com");
    user.set_context("oregon", &oregon);
    user.assert_error("init --yes", "run `signpost apply`");
    user.assert_error("apply --yes --context alias", "add it with `signpost init --context alias=alias`");

    // A revoked token is replaced by another one.
    let kubeconfig =
        || fs::read_to_string(user.path("signpost-credentials/oregon.kubeconfig")).expect("the file exists");
    let revoked = kubeconfig();
    let names = accounts(&clusters[1]);
    clusters[1].kubectl(&["-n", "signpost", "delete", "secrets", "--all"]);
    user.run("apply --yes").expect("the setup is repaired");
    assert!(kubeconfig() != revoked && accounts(&clusters[1]) != names);
    user.assert_error("remove --yes --config other.yaml", "this directory is set up for signpost.yaml");

    // A colleague's setup keeps its token and the accounts.
    let colleague = Newcomer::new(&[("berlin", berlin)]);
    colleague.run(&format!("{INIT} berlin")).expect("a second setup");
    let removal = user.run("remove --yes").expect("the removal succeeds");
    assert!(removal.contains("The accounts in berlin stay, because the Secret signpost/signpost-token-"), "{removal}");
    assert_eq!((user.file_count(), accounts(&clusters[1]).as_str()), (1, ""), "only .git remains");
    assert!(colleague.run("apply").expect("the other setup is complete").starts_with("Nothing to change.\n"));
    assert!(user.run("remove").expect("a removal can be repeated").starts_with("Nothing to change.\n"));
    // The test bed has created this namespace, so it is not deleted.
    clusters[1].kubectl(&["get", "namespace", "signpost"]);
}

fn check_that_git_takes_no_secrets(user: &Newcomer) {
    for line in ["keys generate --zone a.example", "keys generate --zone b.example --directory .", "keys peer a[1].key"]
    {
        user.run(line).expect(line);
    }
    let ignored = user
        .command("sh")
        .args(["-c", "git init -q . && git status --short --untracked-files=all && rm -r keys a*.key b.* .gitignore"])
        .output();
    assert_eq!(String::from_utf8_lossy(&ignored.expect("git runs").stdout), "?? .gitignore\n?? signpost.yaml\n");
}

/// kind and MetalLB give load balancers private addresses.
#[test]
fn the_printed_commands_install_the_chart_for_a_private_cluster() {
    let cluster = Cluster::start("kind");
    cluster.apply(&workload("shop", "cart", 1));
    cluster.set_ingress("shop", "cart", &["172.18.255.200"]);
    let user = Newcomer::new(&[("kind-berlin", cluster.kubeconfig_text(User::Admin))]);
    let shell = |commands: &str| {
        let output =
            user.command("sh").args(["-ec", commands]).env("PATH", search_path()).output().expect("the shell runs");
        assert!(output.status.success(), "{commands}{}", String::from_utf8_lossy(&output.stderr));
    };
    // The test bed has its own roles in this namespace.
    cluster.kubectl(&["delete", "namespace", "signpost"]);

    // The chart also takes the file of `init --local`, whose token must then stay.
    user.run(&format!("{INIT} kind-berlin --name-server 192.0.2.7 --dnssec")).expect("the setup succeeds");
    let (helm, chart) = ("helm --kube-context kind-berlin -n signpost", repository().join("config/helm/signpost"));
    shell(&format!(
        "{helm} install mine {} -f signpost.yaml --set cluster=kind-berlin,chart.rbac.create=false
         kubectl -n signpost create secret generic signpost-kubeconfigs --from-file signpost-credentials/kind-berlin.kubeconfig",
        chart.display()
    ));
    user.assert_error("remove --yes", "the release mine has the token of kind-berlin");
    let init = "init --yes --print --zone fed.example.com --context kind-berlin --image signpost:1.10";
    user.assert_error(init, "this directory is set up with --local");
    user.assert_error(&format!("{init} --config other/signpost.yaml"), "Signpost runs there with another file");
    shell(&format!("{helm} uninstall mine"));
    assert!(user.run("remove --yes").expect("no release").contains("The accounts in kind-berlin stay"));
    user.assert_error(init, "Signpost's accounts exist");
    cluster.kubectl(&["-n", "signpost", "delete", "secret/signpost-kubeconfigs"]);
    wait_for("the end of the accounts", DEADLINE, || {
        user.run("remove --yes --context kind-berlin")?;
        check_equal(accounts(&cluster), String::new())
    });

    for step in ["create the load balancers", "start the pods"] {
        let output = user.run(init).unwrap_or_else(|error| panic!("{error}"));
        assert!(output.contains(step), "{output}");
        shell(output.lines().find(|line| line.starts_with("helm ")).expect(&output));
        cluster.schedule_pods();
        cluster.set_ingress("signpost", "signpost-public", &["172.18.255.201"]);
        cluster.set_ingress("signpost", "signpost-peer", &["172.18.255.202"]);
    }
    cluster.kubectl(&["-n", "signpost", "rollout", "status", "deployment/signpost"]);
    let output = user.run(init).expect("the setup is complete");
    assert!(output.contains("leave the forwarding to you") && output.ends_with(" IN A 172.18.255.201\n"), "{output}");
    let config = signpost::config::load(&user.path("signpost.yaml")).expect("a valid configuration");
    assert_eq!(config.clusters[0].ingress.everywhere, ["172.18.255.0/24".parse().expect("a CIDR")]);
    user.assert_error("init --print --image signpost:2", "--image differs from signpost.yaml");
    user.assert_error("init --print", "run `signpost apply`");
    user.assert_error("apply --print --context tokyo", "add it with `signpost init --context tokyo=tokyo`");
    user.assert_error("apply --print --skip tokyo", "has no cluster tokyo");
    user.assert_error("apply --print --skip kind-berlin", "no cluster is left");
    user.assert_error("remove --print --skip kind-berlin", "kind-berlin is a cluster that this command");

    // Without CoreDNS, the addresses may reach the pods in any order.
    let text = fs::read_to_string(user.path("signpost.yaml")).expect("a readable file");
    assert!(!text.contains("internalMode"), "{text}");
    fs::write(user.path("signpost.yaml"), text.replace("\"1.10\"", "\"1.11\"")).expect("a writable file");
    let plan = user.run("apply --print --yes").expect("a valid file");
    let differences: Vec<&str> = plan.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    assert_eq!(differences, [r#"~ chart.image.tag: "1.10" -> "1.11""#], "{plan}");
}

/// k3s calls every context `default`, and its users keep one kubeconfig for each cluster.
#[test]
fn contexts_with_the_same_name_in_separate_files_stay_apart() {
    let clusters = Cluster::start_all(&["a", "b"]);
    let user = Newcomer::new(&[]);
    for cluster in &clusters {
        // The test bed has its own roles in this namespace.
        cluster.kubectl(&["delete", "namespace", "signpost"]);
        let name = &cluster.name;
        fs::write(user.path(name), cluster.kubeconfig_text(User::Admin)).expect("a writable directory");
        user.run(&format!("{INIT} {name}=x --kubeconfig {name}")).expect("the setup succeeds");
    }
    user.run("drain b --no-wait").expect("the drain finds the user's credentials");
    let drains = |n: usize| clusters[n].kubectl(&["-n", "signpost", "get", "configmaps", "-o", "name"]);
    assert_eq!([drains(0), drains(1)], ["", "configmap/directive\n"]);

    clusters[1].kubectl(&["-n", "signpost", "create", "serviceaccount", "somebody-else"]);
    user.run("remove --yes").expect("the removal succeeds");
    let namespace =
        |n: usize| clusters[n].kubectl(&["get", "namespace", "signpost", "--ignore-not-found", "-o", "name"]);
    assert_eq!([namespace(0), namespace(1)], ["", "namespace/signpost\n"]);
    assert!(!clusters[0].kubectl(&["get", "clusterroles,clusterrolebindings", "-o", "name"]).contains("signpost"));
}

/// Returns a token of the account `signpost` that ends with the new Secret `anchor`. Kubernetes issues no token for less
/// than ten minutes, so the test ends tokens in this way.
fn issue_token(cluster: &Cluster, anchor: &str) -> String {
    cluster.kubectl(&["-n", "signpost", "create", "secret", "generic", anchor]);
    let bound = format!("--bound-object-name={anchor}");
    cluster
        .kubectl(&["-n", "signpost", "create", "token", "signpost", "--bound-object-kind=Secret", &bound])
        .trim()
        .to_owned()
}

fn write_json(path: &Path, value: &Value) {
    fs::write(path, value.to_string()).expect("a writable directory");
}

#[test]
fn the_server_outlives_three_lifetimes_of_its_tokens_and_restarts() {
    let cluster = Cluster::start("berlin");
    cluster.apply(&format!("{}---{}", include_str!("../../config/rbac/rbac.yaml"), workload("shop", "cart", 1)));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [credential, token_file] = ["credential", "token"].map(|name| directory.path().join(name));
    let renew = |generation: usize| {
        let token = issue_token(&cluster, &format!("anchor-{generation}"));
        write_json(&credential, &json!({"kind": "ExecCredential", "status": {"token": token}}));
        fs::write(&token_file, &token).expect("a writable directory");
        token
    };
    let mut token = renew(0);
    let plugin =
        json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "cat", "args": [credential]}});
    let setups = [("plugin", plugin), ("file", json!({"tokenFile": token_file}))].map(|(name, user)| {
        let mut kubeconfig: Value = serde_json::from_str(&cluster.kubeconfig_text(User::Reader)).expect("JSON");
        kubeconfig["users"][0]["user"] = user;
        write_json(&directory.path().join(name), &kubeconfig);
        Setup::new(vec![MemberSource::Kubeconfig(directory.path().join(name))])
    });
    let mut servers = setups.each_ref().map(Signpost::start);
    for generation in 1..=3 {
        let old = format!("--token={}", std::mem::replace(&mut token, renew(generation)));
        cluster.kubectl(&["-n", "signpost", "delete", "secret", &format!("anchor-{}", generation - 1)]);
        if generation == 2 {
            servers.into_iter().for_each(Signpost::stop);
            servers = setups.each_ref().map(Signpost::start);
        } else {
            // Open watches would outlive their token.
            cluster.restart();
        }
        wait_for("the end of the old token", DEADLINE, || match cluster.try_kubectl(&[&old, "get", "--raw", "/api"]) {
            Err(error) if error.contains("logged in") => Ok(()),
            other => Err(format!("{other:?}")),
        });
        let address = format!("104.16.1.{generation}");
        cluster.set_ingress("shop", "cart", &[&address]);
        for server in &servers {
            let answer = || Dig::at(server.ports.external).address_set(&format!("cart.shop.{ZONE}"), "A");
            wait_for("the new address", DEADLINE, || check_equal(answer()?, sorted_addresses(&[&address])));
        }
    }
}

#[test]
fn a_token_that_will_expire_causes_warnings_until_it_is_replaced() {
    let cluster = Cluster::start("berlin");
    cluster.apply(include_str!("../../config/rbac/rbac.yaml"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("kubeconfig");
    let written = cluster.write_account_kubeconfig(&file, &["--duration=1d"]);
    let (_, end) = written.trim().split_once(" is valid until ").expect("the end of the token");
    let warning = format!("the token for its API server expires at {end}: replace it");
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(file.clone())]));
    let status = || signpost.run_command(&["status"]).expect("a status");
    let expiring = || {
        let metrics = http_get(signpost.ports.admin, "/metrics").expect("metrics");
        metric(&metrics, r#"signpost_credential_expiring{cluster="cluster-1",credential="token"}"#)
    };
    assert!(status().contains(&format!("problem    cluster-1: {warning}")), "{}", status());
    assert!(signpost.run_with_status(&["diagnose"]).1.contains(&format!("WARNED  cluster cluster-1: {warning}")));
    assert_eq!(expiring(), Some(1.0));

    cluster.write_account_kubeconfig(&file, &[]);
    signpost.run_command(&["reload"]).expect("the reload succeeds");
    wait_for("the end of the warning", DEADLINE, || {
        check_equal((expiring(), status().contains("expires")), (None, false))
    });
}

/// Follows docs/providers.md. The context hub leads to a cluster that also serves.
#[test]
fn init_prepares_publishing_and_its_removal_keeps_the_names() {
    let clusters = Cluster::start_all(&["berlin", "oregon"]);
    let [berlin, oregon] = [0, 1].map(|n| clusters[n].kubeconfig_text(User::Admin));
    let user = Newcomer::new(&[("berlin", berlin), ("oregon", oregon.clone()), ("hub", oregon)]);
    clusters[1].kubectl(&["delete", "namespace", "signpost"]);
    clusters[0].apply(&workload("shop", "cart", 1));
    clusters[0].set_ingress("shop", "cart", &["104.16.1.1"]);
    let [crd, init, dry_run] = &documented_commands("Set up")[..] else { panic!("the page has other commands") };
    assert_eq!(*crd, format!("kubectl --context hub apply --server-side -f {CRD_URL}"));
    install_crd(&clusters[1]);
    let init = format!("{} --yes", &init["signpost ".len()..]);
    let printed = user.run(&init).unwrap_or_else(|error| panic!("{error}"));
    assert!(printed.contains("create Role signpost-publish") && printed.ends_with("  signpost publish\n"), "{printed}");
    assert!(user.run(&init).is_ok_and(|printed| printed.starts_with("Nothing to change.")));
    user.assert_error("init --publish berlin", "this directory publishes to another cluster");
    // The token for publishing is replaced like those for reading.
    clusters[1].kubectl(&["-n", "signpost", "delete", "secrets", "--all"]);
    let repair = user.run("apply --yes").unwrap_or_else(|error| panic!("{error}"));
    assert!(repair.contains("create Secret signpost-publish-token-"), "{repair}");
    let objects = user.run(&dry_run["signpost ".len()..]).unwrap_or_else(|error| panic!("{error}"));
    assert!(objects.contains("name: cart.shop.fed.example.com"), "{objects}");

    let config = fs::read_to_string(user.path("signpost.yaml")).expect("the file was written");
    let write = |text: &str| fs::write(user.path("signpost.yaml"), text).expect("a writable directory");
    write(&format!("{config}admin: off\n"));
    let process = start_publish(&user.path(""), None);
    let names =
        || clusters[1].kubectl(&["-n", "signpost", "get", "dnsendpoints", "-o", "jsonpath={.items[*].metadata.name}"]);
    wait_for("the object", DEADLINE, || {
        check_equal(names().as_str(), "cart.shop.fed.example.com").map_err(|_| process.log())
    });
    drop(process);
    write(&config);
    user.run("remove --yes").unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(names(), "cart.shop.fed.example.com");
    assert!(!accounts(&clusters[1]).contains("-token-") && !user.path("signpost.yaml").exists());
}
