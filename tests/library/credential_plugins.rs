//! Tests of credential plugins (`exec` in a kubeconfig): when they run, what a plugin that hangs affects, and that
//! none of its processes survives Signpost.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use signpost::source::kube;
use signpost::source::status::ErrorReason;
use signpost_kube::{Identities, Timing};
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::scripted_api::{ApiRequest, ScriptedApi};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, program};
use signpost_testkit::{free_port, loopback, wait_for};

use crate::test_source::*;

/// Credential plugin that records its runs. It hangs while the file `hold` exists. The file is deleted with the
/// directory at the end of the test, so that no plugin remains.
struct TestPlugin {
    directory: tempfile::TempDir,
}

impl TestPlugin {
    /// Creates a plugin that prints an ExecCredential with this `status`.
    fn new(status: &str) -> TestPlugin {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().display();
        let script = format!(
            "echo $$ >>{path}/runs
while [ -e {path}/hold ]; do sleep 0.02; done
echo '{{\"apiVersion\":\"client.authentication.k8s.io/v1\",\"kind\":\"ExecCredential\",\"status\":{status}}}'
"
        );
        std::fs::write(directory.path().join("plugin"), script).unwrap();
        TestPlugin { directory }
    }

    fn kubeconfig(&self, api: &ScriptedApi) -> tempfile::NamedTempFile {
        let exec = format!(
            "exec: {{apiVersion: client.authentication.k8s.io/v1, command: /bin/sh, args: ['{}'], interactiveMode: Never}}",
            self.path("plugin").display()
        );
        kubeconfig(&api.kubeconfig("good").replace("token: 'good'", &exec))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn set_hanging(&self, hangs: bool) {
        if hangs {
            std::fs::write(self.path("hold"), "").unwrap()
        } else {
            std::fs::remove_file(self.path("hold")).unwrap()
        }
    }

    /// Returns the process IDs of all runs.
    fn runs(&self) -> Vec<u32> {
        let text = std::fs::read_to_string(self.path("runs")).unwrap_or_default();
        text.lines().map(|pid| pid.parse().unwrap()).collect()
    }

    /// Returns the number of runs that have not ended.
    fn running(&self) -> usize {
        let script = self.path("plugin").display().to_string();
        // A zombie process has no command line.
        let is_ours =
            |pid: &u32| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|c| c.contains(&script));
        self.runs().iter().filter(|pid| is_ours(pid)).count()
    }
}

const GOOD: &str = r#"{"token":"good"}"#;

/// Returns short timeouts. A plugin that does not hang must still end within them on a loaded machine.
fn short_timeouts() -> Timing {
    Timing { plugin_timeout: Duration::from_secs(3), ..timing() }
}

#[tokio::test]
async fn a_plugin_runs_with_the_source_and_not_before() {
    let api = start_api().await;
    let plugin = TestPlugin::new(GOOD);
    let file = plugin.kubeconfig(&api);
    // `signpost check` and the start of the server must not wait for a plugin.
    plugin.set_hanging(true);
    let config = cluster("c1", &file);
    tokio::time::timeout(TIMEOUT, kube::prepare(&config))
        .await
        .expect("preparation does not wait for the plugin")
        .unwrap();
    assert_eq!((plugin.runs(), api.requests()), (vec![], vec![]));
    plugin.set_hanging(false);

    let mut source = TestSource::start_from(&api, timing(), Arc::default(), |_| {}, file, "c1", 0).await;
    source.wait_until_current().await;
    assert_eq!(plugin.runs().len(), 1, "all requests share one credential");
    let watches = api.request_count(ApiRequest::Watch(SERVICE));
    source
        .wait_until("three more watches start", |s| s.api.request_count(ApiRequest::Watch(SERVICE)) > watches + 3)
        .await;
    assert_eq!(plugin.runs().len(), 1, "a token without an expiry is used until it is rejected");
    assert!(ErrorReason::ALL.iter().all(|&reason| source.status.errors(reason) == 0));
    source.stop().await;
}

/// Two sources: one with a plugin that can hang, and one without a plugin.
struct SourcePair {
    /// The plugin's directory is dropped before the source, so that a plugin that hangs ends.
    plugin: TestPlugin,
    apis: [ScriptedApi; 2],
    hanging: TestSource,
    other: TestSource,
}

impl SourcePair {
    async fn start(plugin: TestPlugin) -> SourcePair {
        let apis = [start_api().await, start_api().await];
        apis[1].set_uid("uid-2");
        let identities = Arc::new(Identities::default());
        let file = plugin.kubeconfig(&apis[0]);
        let hanging =
            TestSource::start_from(&apis[0], short_timeouts(), identities.clone(), |_| {}, file, "c1", 0).await;
        let file = kubeconfig(&apis[1].kubeconfig("good"));
        // This source must have no errors, also on a loaded machine.
        let long_timeouts = Timing { request_timeout: TIMEOUT, read_timeout: TIMEOUT, ..timing() };
        let other = TestSource::start_from(&apis[1], long_timeouts, identities, |_| {}, file, "c2", 1).await;
        SourcePair { plugin, apis, hanging, other }
    }

    /// Checks that the other source publishes changes while `errors` attempts of the hanging source fail.
    async fn check_only_one_hangs(&mut self, errors: u64) {
        let count_errors = |s: &TestSource| ErrorReason::ALL.iter().map(|&reason| s.status.errors(reason)).sum::<u64>();
        let before = count_errors(&self.hanging);
        let end = Instant::now() + TIMEOUT;
        let mut n = 0_u8;
        while count_errors(&self.hanging) < before + errors {
            self.apis[1].put(SERVICE, service("web", &format!("192.0.2.{n}")));
            n = n.wrapping_add(1);
            self.other.wait_until_current().await;
            assert!(self.plugin.running() <= 1, "{} plugins at once", self.plugin.running());
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert!(Instant::now() < end, "{} of {errors} errors", count_errors(&self.hanging) - before);
        }
        assert_eq!(count_errors(&self.other), 0);
    }

    async fn stop(self) {
        self.hanging.stop().await;
        self.other.stop().await;
    }
}

#[tokio::test]
async fn a_hanging_plugin_only_delays_its_own_source() {
    let plugin = TestPlugin::new(GOOD);
    plugin.set_hanging(true);
    let mut pair = SourcePair::start(plugin).await;
    pair.check_only_one_hangs(4).await;
    assert!(pair.hanging.objects.is_empty(), "nothing is published without a credential");
    pair.plugin.set_hanging(false);
    pair.hanging.wait_until_current().await;
    pair.stop().await;
}

/// The token of this plugin has already expired when it is issued, so the plugin runs again for each renewal.
#[tokio::test]
async fn a_hanging_renewal_only_delays_its_own_source() {
    let plugin = TestPlugin::new(r#"{"token":"good","expirationTimestamp":"2000-01-01T00:00:00Z"}"#);
    let mut pair = SourcePair::start(plugin).await;
    pair.hanging.wait_until_current().await;
    pair.plugin.set_hanging(true);
    pair.check_only_one_hangs(6).await;
    assert!(pair.hanging.is_current(), "the objects stay during the renewal");
    pair.apis[0].put(SERVICE, service("web", "192.0.2.77"));
    pair.plugin.set_hanging(false);
    pair.hanging.wait_until_current().await;
    pair.stop().await;
}

/// Starts a command of the program.
fn start_command(directory: &Path, name: &str, words: &[&str], config: &Path) -> Process {
    let arguments = words.iter().copied().chain(["--config"]).map(str::to_owned);
    Process::start(ProcessOptions {
        name,
        program: Path::new(program()),
        arguments: arguments.chain([config.display().to_string()]).collect(),
        directory,
        namespace: None,
    })
}

/// Returns the process IDs of the children that the plugins of the process `id` have started.
fn plugin_children(directory: &Path, id: u32) -> Vec<String> {
    let text = std::fs::read_to_string(directory.join("children")).unwrap_or_default();
    let of_program = |line: &str| line.strip_prefix(&format!("{id} ")).map(str::to_owned);
    text.lines().filter_map(of_program).collect()
}

fn is_running(pid: &str) -> bool {
    // The state follows the name of the program, which is in parentheses. Zombie processes have ended.
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
}

#[test]
fn no_process_of_a_plugin_survives_signpost() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    // The plugin hangs together with the process that it has started.
    let script = format!("sleep 1000 & echo $PPID $! >>{}/children; wait", directory.display());
    std::fs::write(directory.join("plugin"), script).unwrap();
    let kubeconfig = directory.join("kubeconfig");
    let text = format!(
        "current-context: c\nclusters: [{{name: k, cluster: {{server: 'http://127.0.0.1:1'}}}}]\n\
         contexts: [{{name: c, context: {{cluster: k, user: u}}}}]\n\
         users: [{{name: u, user: {{exec: {{apiVersion: client.authentication.k8s.io/v1, command: /bin/sh, \
         args: ['{}/plugin'], interactiveMode: Never}}}}}}]\n",
        directory.display()
    );
    std::fs::write(&kubeconfig, &text).unwrap();
    // A member of the federation must have another API server than the federation.
    let member = directory.join("member");
    std::fs::write(&member, text.replace("127.0.0.1:1", "127.0.0.1:2")).unwrap();
    let source = |file: &Path| format!("kubeconfig: {{file: '{}'}}", file.display());
    let api = source(&kubeconfig);
    let member = source(&member);
    let federate_config = directory.join("federate.yaml");
    let text = format!("zone: a.example\nadmin: off\napi: {{{api}}}\nclusters: [{{name: c, {member}}}]\n");
    std::fs::write(&federate_config, text).unwrap();

    let wait_for_plugin = |id: u32, log: &dyn Fn() -> String| {
        wait_for("the plugin", TIMEOUT, || match plugin_children(directory, id).len() {
            0 => Err(format!("process {id} has started none: {}", log())),
            _ => Ok(()),
        });
    };
    let setup = Setup::new(vec![MemberSource::Kubeconfig(kubeconfig)]);
    let [external, internal, admin] = [(); 3].map(|()| loopback(free_port()));
    let signpost = Signpost::spawn(&setup, Ports { external, internal, admin }, None);
    let mut ids = vec![signpost.id()];
    for (words, config, signal, code) in [
        (&["diagnose"][..], signpost.config(), Signal::INT, 130),
        (&["federate", "plan"][..], federate_config.clone(), Signal::HUP, 129),
        (&["federate"][..], federate_config, Signal::TERM, 0),
    ] {
        let process = start_command(directory, &words.join("-"), words, &config);
        ids.push(process.id());
        wait_for_plugin(process.id(), &|| process.log());
        process.signal(signal);
        let status = wait_for("the end of a command", TIMEOUT, || process.exit_status().ok_or_else(|| process.log()));
        assert_eq!(status.code(), Some(code), "{words:?}: {}", process.log());
    }
    wait_for_plugin(signpost.id(), &|| signpost.log());
    signpost.stop();
    wait_for("the end of all processes", TIMEOUT, || {
        let children = ids.iter().flat_map(|id| plugin_children(directory, *id));
        let left: Vec<String> = children.filter(|pid| is_running(pid)).collect();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
}
