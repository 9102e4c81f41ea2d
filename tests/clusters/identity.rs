//! Commands and voters write only to the cluster that they name, and `signpost diagnose` finds swapped kubeconfigs.

mod pods;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::shared::FixtureGuard;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, program};
use signpost_testkit::{check_equal, loopback, wait_for};
use tempfile::TempDir;

/// Deadline for each condition, long enough for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(60);
const DIRECTIVES: &str = "directives: true\n";

/// Two clusters without directives and votes, and a directory for the files of one test.
struct TestClusters {
    clusters: FixtureGuard<[Cluster; 2]>,
    directory: TempDir,
}

impl TestClusters {
    fn new() -> TestClusters {
        let clusters = crate::shared::two_clusters();
        TestClusters { clusters, directory: tempfile::tempdir().expect("a temporary directory") }
    }

    /// Writes a kubeconfig with one context for each cluster. The first one is the current context.
    fn kubeconfig(&self, names: [&str; 2], user: User) -> String {
        let mut merged = json!({"current-context": names[0]});
        let files = self.clusters.each_ref().map(|c| serde_json::from_str::<Value>(&c.kubeconfig_text(user)).unwrap());
        merged["users"] = files[0]["users"].clone();
        merged["clusters"] =
            (0..2).map(|n| json!({"name": names[n], "cluster": files[n]["clusters"][0]["cluster"]})).collect();
        merged["contexts"] =
            names.iter().map(|name| json!({"name": name, "context": {"cluster": name, "user": "u"}})).collect();
        let file = self.directory.path().join(format!("{}-{user:?}.kubeconfig", names.join("-")));
        fs::write(&file, merged.to_string()).expect("the directory is writable");
        file.display().to_string()
    }

    /// Returns a configuration in which cluster-1 and cluster-2 use the API servers with these indexes.
    fn setup(&self, indexes: [usize; 2], user: User, sections: &str) -> Setup {
        let sources = indexes.map(|index| MemberSource::Kubeconfig(self.clusters[index].kubeconfig_for(user)));
        Setup { sections: sections.to_owned(), sync_wait: Duration::from_secs(5), ..Setup::new(sources.into()) }
    }

    fn state_section(&self) -> String {
        format!("state: {{directory: '{}'}}\n", self.directory.path().join("state").display())
    }

    fn wait_for_snapshots(&self) {
        for cluster in self.clusters.iter() {
            let snapshot = self.directory.path().join(format!("state/{}.snapshot", cluster.name));
            wait_for("a snapshot", DEADLINE, || check_equal(snapshot.exists(), true));
        }
    }

    /// Writes a copy of the server's configuration in which these texts are replaced.
    fn changed_config(&self, signpost: &Signpost, replacements: &[(&str, &str)]) -> PathBuf {
        let text = fs::read_to_string(signpost.config()).expect("the configuration is readable");
        let text = replacements.iter().fold(text, |text, (old, new)| text.replace(old, new));
        let file = self.directory.path().join("changed.yaml");
        fs::write(&file, text).expect("the directory is writable");
        file
    }

    /// Reports for each cluster whether it has an object, such as `configmap/directive`.
    fn have(&self, object: &str) -> [bool; 2] {
        let arguments = ["-n", "signpost", "get", object, "--ignore-not-found", "-o", "name"];
        self.clusters.each_ref().map(|cluster| !cluster.kubectl(&arguments).is_empty())
    }

    fn uid(&self, index: usize) -> String {
        self.clusters[index].kubectl(&["get", "namespace", "kube-system", "-o", "jsonpath={.metadata.uid}"])
    }
}

/// Runs a command. Returns all its output, as an error if it fails.
fn run(config: &Path, line: &str) -> Result<String, String> {
    let output = Command::new(program()).args(line.split(' ')).arg("--config").arg(config).output();
    let output = output.expect("the program starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
fn assert_fails(config: &Path, line: &str, parts: &[&str]) {
    let error = run(config, line).expect_err(line);
    assert!(parts.iter().all(|part| error.contains(part)), "{line}: expected {parts:?} in: {error}");
}

#[test]
fn the_running_server_identifies_the_cluster_of_a_directive() {
    let test = TestClusters::new();
    let signpost =
        Signpost::start(&test.setup([0, 1], User::Reader, &format!("{DIRECTIVES}health: {{quorum: local}}\n")));
    let config = signpost.config();
    // The context with the cluster's name takes precedence over the current one.
    let named = test.kubeconfig(["cluster-1", "cluster-2"], User::Admin);
    run(&config, &format!("drain cluster-2 --kubeconfig {named}")).unwrap();
    assert_eq!(test.have("configmap/directive"), [false, true]);
    run(&config, &format!("undrain cluster-2 --kubeconfig {named}")).unwrap();
    assert_eq!(test.have("configmap/directive"), [false, false]);

    // The current context is used if it leads to the cluster.
    let unnamed = test.kubeconfig(["one", "two"], User::Admin);
    run(&config, &format!("drain cluster-1 --kubeconfig {unnamed}")).unwrap();
    let objects = || test.clusters[0].kubectl(&["-n", "signpost", "get", "configmaps", "-o", "yaml"]);
    let before = objects();
    let swapped = test.kubeconfig(["cluster-2", "cluster-1"], User::Admin);
    let uid = test.uid(0);
    for command in ["drain", "undrain", "force-up"] {
        for options in [
            format!("--kubeconfig {unnamed}"),
            format!("--kubeconfig {unnamed} --no-wait"),
            format!("--kubeconfig {named} --context cluster-1"),
            format!("--kubeconfig {swapped} --no-wait"),
            format!("--kubeconfig {unnamed} --no-wait --cluster-uid {uid}"),
        ] {
            let parts = ["nothing was written", "leads to cluster-1", "according to the running server"];
            assert_fails(&config, &format!("{command} cluster-2 {options}"), &parts);
        }
    }
    // The credentials in the configuration are verified, too.
    let reader = test.clusters[1].kubeconfig().display().to_string();
    let changed = test.changed_config(&signpost, &[(&reader, &unnamed)]);
    assert_fails(&changed, "drain cluster-2", &["leads to cluster-1"]);
    assert_eq!(objects(), before);
    assert_eq!(test.have("configmap/directive"), [true, false]);
}

#[test]
fn without_a_server_the_cluster_is_identified_by_other_means() {
    let test = TestClusters::new();
    let state = test.state_section();
    let signpost = Signpost::start(&test.setup([0, 1], User::Reader, &format!("{DIRECTIVES}{state}")));
    test.wait_for_snapshots();
    let admin = signpost.ports.admin.to_string();
    let reader = test.clusters[1].kubeconfig().display().to_string();
    let no_server = (admin.as_str(), "127.0.0.1:1");
    let no_state = (state.as_str(), "");
    let unreachable = test.clusters[1].kubeconfig_through_as(loopback(1), User::Reader).display().to_string();
    let no_credentials = (reader.as_str(), unreachable.as_str());
    let unnamed = test.kubeconfig(["one", "two"], User::Admin);
    let [wrong, right] =
        ["one", "two"].map(|name| format!("cluster-2 --no-wait --kubeconfig {unnamed} --context {name}"));
    let given = format!(" --cluster-uid {}", test.uid(1));
    for (changes, option, origin) in [
        (&[no_server, no_credentials][..], "", "according to the snapshot"),
        (&[no_server, no_state], "", "according to its configured credentials"),
        (&[no_server, no_state, no_credentials], given.as_str(), "according to --cluster-uid"),
    ] {
        let config = test.changed_config(&signpost, changes);
        assert_fails(&config, &format!("drain {wrong}{option}"), &[origin]);
        run(&config, &format!("drain {right}{option}")).unwrap();
        assert_eq!(test.have("configmap/directive"), [false, true], "{origin}");
        run(&config, &format!("undrain {right}{option}")).unwrap();
    }
    let config = test.changed_config(&signpost, &[no_server, no_state, no_credentials]);
    assert_fails(&config, &format!("drain {right}"), &["cannot be verified", "add --cluster-uid"]);
    // The configuration names a kubeconfig whose current context has changed.
    let named = test.kubeconfig(["cluster-1", "cluster-2"], User::Admin);
    let config = test.changed_config(&signpost, &[no_server, no_state, (&reader, &named)]);
    assert_fails(&config, "drain cluster-2 --no-wait", &["has the name of another cluster, cluster-1"]);
    // An account that cannot identify its API server. It does not help that the server has the configured address.
    let stranger = test.kubeconfig(["one", "two"], User::Unprivileged);
    let line = format!("drain cluster-2 --kubeconfig {stranger} --context two");
    assert_fails(&signpost.config(), &line, &["cannot be identified", "ClusterRole signpost-operator"]);
    assert_eq!(test.have("configmap/directive"), [false, false]);
}

#[test]
fn swapped_kubeconfigs_get_no_votes_and_are_diagnosed() {
    let test = TestClusters::new();
    let health = "cluster: cluster-1\nhealth: {quorum: majority}\n";
    let state = test.state_section();
    let right = Signpost::start(&test.setup([0, 1], User::Voter, &format!("{health}{state}")).with_pod_name("right"));
    test.wait_for_snapshots();
    wait_for("the ballot", DEADLINE, || check_equal(test.have("lease/right"), [true, false]));
    let (_, output) = right.run_with_status(&["diagnose"]);
    assert!(!output.contains("FAILED  cluster") && !output.contains("WARNED  cluster"), "{output}");

    let [first, second] = test.clusters.each_ref().map(|c| c.kubeconfig_for(User::Voter).display().to_string());
    let twin = test.clusters[0].kubeconfig().display().to_string();
    let admin = right.ports.admin.to_string();
    let swap = [(first.as_str(), "FIRST"), (second.as_str(), first.as_str()), ("FIRST", second.as_str())];
    let no_server = (admin.as_str(), "127.0.0.1:1");
    let no_state = (state.as_str(), "");
    let diagnose = |changes: &[(&str, &str)]| {
        run(&test.changed_config(&right, changes), "diagnose").unwrap_or_else(|output| output)
    };
    for (changes, parts) in [
        (
            swap.to_vec(),
            ["FAILED  cluster cluster-1: its credentials lead to cluster-2", "according to the running server"],
        ),
        (
            [&swap[..], &[no_server]].concat(),
            ["FAILED  cluster cluster-2: its credentials lead to cluster-1", "according to the snapshot"],
        ),
        (
            [&swap[..], &[no_server, no_state]].concat(),
            [
                "WARNED  cluster cluster-1: the context \"cluster-2\" of its kubeconfig is named after the cluster cluster-2",
                "WARNED  cluster cluster-2: the instance \"right\" writes its votes for the cluster \"cluster-1\"",
            ],
        ),
        (
            vec![(second.as_str(), twin.as_str()), no_server, no_state],
            ["passed  cluster cluster-1: its UID is", "FAILED  cluster cluster-2: it is the same cluster as cluster-1"],
        ),
    ] {
        let output = diagnose(&changes);
        assert!(parts.iter().all(|part| output.contains(part)), "{parts:?}: {output}");
    }

    right.stop();
    let swapped =
        Signpost::start(&test.setup([1, 0], User::Voter, &format!("{health}{state}")).with_pod_name("swapped"));
    wait_for("the refused write", DEADLINE, || {
        let log = fs::read_to_string(swapped.log_file()).map_err(|error| error.to_string())?;
        let is_refusal =
            |line: &str| line.contains("cannot write votes") && line.contains("belongs to another cluster");
        if log.lines().any(is_refusal) { Ok(()) } else { Err(log) }
    });
    assert_eq!(test.have("lease/swapped"), [false, false]);
}
