//! `signpost diagnose`: a working environment passes, and each problem is reported with a hint.

use std::fs;
use std::time::Duration;

use signpost_testkit::resolvers::{DnsServer, DnsServerConfig as Resolver};
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi, ScriptedFault, status_body};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE};
use tempfile::TempDir;

struct ScriptedClusters {
    /// Runs the API servers.
    _runtime: tokio::runtime::Runtime,
    apis: Vec<ScriptedApi>,
    directory: TempDir,
}

impl ScriptedClusters {
    fn new() -> ScriptedClusters {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let apis: Vec<ScriptedApi> = (0..3).map(|_| runtime.block_on(ScriptedApi::start())).collect();
        for (number, api) in (1..).zip(&apis) {
            api.set_uid(&format!("uid-{number}"));
            let kubeconfig = directory.path().join(format!("{number}.kubeconfig"));
            fs::write(kubeconfig, api.kubeconfig("good")).expect("the directory is writable");
        }
        ScriptedClusters { _runtime: runtime, apis, directory }
    }

    fn setup(&self) -> Setup {
        let source = |number| MemberSource::Kubeconfig(self.directory.path().join(format!("{number}.kubeconfig")));
        let mut setup = Setup::new([1, 2, 3].map(source).into());
        setup.sync_wait = Duration::from_secs(1);
        setup.sections = format!("state: {{directory: '{}'}}\n", self.directory.path().join("state").display());
        setup
    }
}

/// Runs `signpost diagnose`. Returns whether it succeeded, and its output.
fn diagnose(signpost: &Signpost) -> (bool, String) {
    let (status, output) = signpost.run_with_status(&["diagnose"]);
    (status.success(), output)
}

/// Returns the findings with this verdict.
fn findings<'s>(output: &'s str, verdict: &str) -> Vec<&'s str> {
    output.lines().filter(|line| line.starts_with(verdict)).collect()
}

#[test]
#[ignore = "needs other DNS servers: run `make test`"]
fn a_working_environment_passes() {
    let clusters = ScriptedClusters::new();
    // Without addresses for the name servers in the zone, only the delegation is checked.
    let setup =
        || Setup { name_servers: vec![], records: "@ NS ns1.elsewhere.example.\n".to_owned(), ..clusters.setup() };
    let other = Signpost::start(&setup());
    let resolver = DnsServer::start(&Resolver::UnboundStub { zone: ZONE, servers: &[other.ports.external] });
    let mut setup = setup();
    setup.sections += &format!("resolvers: ['{}']\n", resolver.address);
    // `diagnose` then needs a PROXY header.
    setup.proxies = "[127.0.0.0/8]".to_owned();
    setup.sections += "location: {places: [], regions: [{name: asia, latitude: 35.7, longitude: 139.7}]}\n";
    let signpost = Signpost::start(&setup);
    let (passed, output) = diagnose(&signpost);
    assert!(passed, "{output}");
    assert_eq!(findings(&output, "WARNED"), Vec::<&str>::new(), "{output}");
    assert_eq!(findings(&output, "FAILED"), Vec::<&str>::new(), "{output}");
    for part in [
        "signpost.yaml and its zone files are valid",
        "state is writable",
        "cluster cluster-1: its API server answers",
        "cluster cluster-2: its UID is uid-2",
        "cluster cluster-3: endpointslices may be listed",
        "cluster cluster-3: serviceloads are not available, which is optional",
        "server: version ",
        &format!("listener {}: answers for {ZONE}. over UDP", signpost.ports.internal),
        &format!("listener {}: answers for {ZONE}. over TCP", signpost.ports.external),
        "finds the name servers ns1.elsewhere.example.",
    ] {
        assert!(findings(&output, "passed").iter().any(|line| line.contains(part)), "{part}: {output}");
    }
    assert!(output.ends_with(" passed, 0 warned, 0 failed\n"), "{output}");

    // DNS servers of clusters: one forwards the zone to Signpost, one to a closed port, and one not at all.
    // The last does not run.
    let forwards = |zone: &str, server| DnsServer::start(&Resolver::CoreDns { zone, server });
    let good = forwards(ZONE, signpost.ports.internal);
    let misdirected = forwards(ZONE, signpost_testkit::loopback(signpost_testkit::free_port()));
    let unconfigured = forwards("elsewhere.example", signpost.ports.internal);
    let stopped = signpost_testkit::loopback(signpost_testkit::free_port());
    let stubs = [good.address, misdirected.address, unconfigured.address, stopped].map(|at| format!("--stub={at}"));
    let (status, output) =
        signpost.run_with_status(&[&["diagnose"][..], &stubs.each_ref().map(String::as_str)].concat());
    assert!(!status.success(), "{output}");
    for (verdict, server, part) in [
        ("passed", good.address, "forwards the zone: serial "),
        ("FAILED", misdirected.address, "answers SERVFAIL, so its stub does not reach Signpost"),
        ("FAILED", unconfigured.address, "answers Query Refused, so it does not forward the zone"),
        ("FAILED", stopped, "does not answer"),
    ] {
        let found = findings(&output, verdict)
            .into_iter()
            .find(|line| line.contains(&format!("stub {server}, zone {ZONE}.: ")));
        assert!(found.is_some_and(|line| line.contains(part)), "{verdict} {part}: {output}");
    }
    let error = signpost.run_command(&["diagnose", "--stub", "kube-dns"]).expect_err("a name is not an address");
    assert!(error.to_string().contains("is not an address"), "{error}");
}

#[test]
fn each_problem_is_reported() {
    let clusters = ScriptedClusters::new();
    let forbidden = || ScriptedFault::Status(403, "", status_body(403, "Forbidden"));
    // Enough for the attempts of the server and of `diagnose`.
    for _ in 0..200 {
        clusters.apis[1].add_fault(ApiRequest::List(ObjectKind::Service), forbidden());
    }
    clusters.apis[2].set_running(false);
    let mut setup = clusters.setup();
    setup.sections = "state: {directory: /proc/signpost}\nresolvers: ['127.0.0.1:1']\n".to_owned();
    let signpost = Signpost::start(&setup);
    let (passed, output) = diagnose(&signpost);
    assert!(!passed, "{output}");
    for (verdict, part) in [
        ("FAILED", "state: /proc/signpost is not writable"),
        ("passed", "cluster cluster-1: services may be listed"),
        ("FAILED", "cluster cluster-2: no permission to list services (status 403"),
        ("passed", "cluster cluster-2: endpointslices may be listed"),
        ("FAILED", "cluster cluster-3: its API server does not answer"),
        ("FAILED", "server: cluster-2 is not synced"),
        ("FAILED", "server: cluster-3 is not synced"),
        ("passed", "over TCP"),
        ("WARNED", "ns1.my-federation.my-domain.com. at 127.0.0.1 does not answer"),
        ("WARNED", "the resolver 127.0.0.1:1 does not answer"),
        ("WARNED", "location: clients outside of the clusters do not get the nearest one first"),
        ("WARNED", "location: the distance to cluster-3 is unknown, because the region \"asia\" has no coordinates"),
    ] {
        let count = findings(&output, verdict).iter().filter(|line| line.contains(part)).count();
        assert!(count > 0, "{verdict} {part}: {output}");
        assert!(count == 1 || !part.starts_with("location: "), "the server has the same warnings: {output}");
    }
    let status = signpost.run_command(&["status"]).expect("a status");
    let log = fs::read_to_string(signpost.log_file()).expect("the log is readable");
    for text in [status, log] {
        let found = text.matches("the distance to cluster-3 is unknown").count();
        assert_eq!(found, 1, "{text}");
    }
    // No server answers at the admin address of the configuration.
    let config = signpost.config();
    let text = fs::read_to_string(&config).expect("the configuration is readable");
    let port = signpost.ports.admin.port();
    let text = text.replace(&format!("'127.0.0.1:{port}'}}"), "'127.0.0.1:1'}");
    fs::write(&config, text).expect("the configuration is writable");
    let (_, output) = diagnose(&signpost);
    assert!(findings(&output, "WARNED").iter().any(|line| line.contains("server: not running: ")), "{output}");
    // The configuration is invalid.
    fs::write(&config, "zones: 7\n").expect("the configuration is writable");
    let (passed, output) = diagnose(&signpost);
    assert!(!passed && findings(&output, "FAILED").len() == 1 && output.contains("zones: expected"), "{output}");
}

#[test]
fn failures_of_credentials_have_their_own_advice() {
    let clusters = ScriptedClusters::new();
    let kubeconfig = |number: usize| clusters.directory.path().join(format!("{number}.kubeconfig"));
    let plugin = "exec: {apiVersion: client.authentication.k8s.io/v1, command: sh, args: [-c, 'echo \"session $NAME expired\" >&2; exit 7'], \
                  env: [{name: NAME, value: prod}], interactiveMode: Never}";
    let with_plugin = clusters.apis[0].kubeconfig("good").replace("token: 'good'", plugin);
    fs::write(kubeconfig(1), with_plugin).expect("the directory is writable");
    fs::write(kubeconfig(2), clusters.apis[1].kubeconfig("old")).expect("the directory is writable");
    let signpost = Signpost::start(&clusters.setup());
    let (_, output) = diagnose(&signpost);
    for part in [
        "cluster cluster-1: credentials: sh ended with exit status: 7: session prod expired; to test the plugin, run",
        ": NAME=... KUBERNETES_EXEC_INFO='{\"apiVersion\":\"client.authentication.k8s.io/v1\",",
        "}' sh -c 'echo \"session $NAME expired\" >&2; exit 7'",
        "cluster cluster-2: its API server rejects the credentials (status 401): renew",
    ] {
        assert!(findings(&output, "FAILED").iter().any(|line| line.contains(part)), "{part}: {output}");
    }
    let log = signpost.log();
    assert!(log.contains("session prod expired; to test the plugin"), "{log}");
}
