//! Record of failovers with clusters of manifests: log, `signpost history` and the state directory.

use std::fs;
use std::path::Path;

use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::command_in;
use signpost_testkit::signpost::{MemberSource, Ports, START_TIMEOUT, Setup, Signpost, ZONE, program};
use signpost_testkit::{check_equal, wait_for};

/// Writes the Service `n/web` of a cluster, and `n/quiet`, which never fails.
fn write_manifests(root: &Path, cluster: u8, is_ready: bool) -> MemberSource {
    let text = format!(
        "
apiVersion: v1
kind: Service
metadata: {{name: web, namespace: n}}
spec: {{type: LoadBalancer, clusterIP: 10.0.0.1, selector: {{app: web}}, ports: [{{port: 80}}]}}
status: {{loadBalancer: {{ingress: [{{ip: 104.16.{cluster}.1}}]}}}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: web, namespace: n, labels: {{kubernetes.io/service-name: web}}}}
addressType: IPv4
ports: [{{port: 80}}]
endpoints: [{{addresses: [10.1.0.1], conditions: {{ready: {is_ready}}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: quiet, namespace: n, annotations: {{signpost.dev/probe: none}}}}
spec: {{type: LoadBalancer, clusterIP: 10.0.0.2, ports: [{{port: 80}}]}}
status: {{loadBalancer: {{ingress: [{{ip: 104.16.{cluster}.2}}]}}}}
"
    );
    let directory = root.join(cluster.to_string());
    let draft = root.join("draft");
    fs::create_dir_all(&directory).expect("the directory is writable");
    fs::write(&draft, text).and_then(|()| fs::rename(draft, directory.join("all.yaml"))).expect("a written file");
    MemberSource::Manifests(directory)
}

/// Runs a command, and returns its output, or its error if it fails.
fn run(namespace: &NetworkNamespace, signpost: &Signpost, line: &str) -> Result<String, String> {
    let mut command = command_in(Some(namespace), Path::new(program()), &[""; 0]);
    command.args(line.split(' ')).arg("--config").arg(signpost.config()).env("SUDO_USER", "alice");
    let output = command.output().expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[test]
fn each_failover_leaves_one_trace_that_survives_a_restart() {
    let namespace = NetworkNamespace::new();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let root = directory.path();
    namespace.run("ip address add 104.16.0.0/16 dev lo");
    let start_balancer = |n: u8| start_backend(&namespace, root, &format!("balancer-{n}"), &format!("104.16.{n}.1:80"));
    let [balancer, _other] = [1, 2].map(start_balancer);
    let mut setup = Setup::new([1, 2].map(|cluster| write_manifests(root, cluster, true)).into());
    setup.sections = format!("health: {{interval: 1s}}\nstate: {{directory: '{}/state'}}\n", root.display());
    let start = || {
        let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
        wait_for("two working load balancers", START_TIMEOUT, || match run(&namespace, &signpost, "status")? {
            status if status.contains("2 up") => Ok(()),
            status => Err(status),
        });
        signpost
    };
    let signpost = start();
    let expect = |cause: &str| {
        wait_for(cause, START_TIMEOUT, || {
            let is_trace = |line: &&str| ["cluster-1", "n/web", cause].iter().all(|part| line.contains(part));
            let places = [signpost.log(), run(&namespace, &signpost, "history")?];
            places.into_iter().find(|text| text.lines().filter(is_trace).count() != 1).map_or(Ok(()), Err)
        });
    };
    write_manifests(root, 1, false);
    expect("no ready pod");
    write_manifests(root, 1, true);
    expect(": ready");
    drop(balancer);
    expect("104.16.1.1:80 fails its probe");
    let _balancer = start_balancer(1);
    expect("104.16.1.1:80 passes its probe");
    run(&namespace, &signpost, "drain cluster-1/n/web --reason upgrade").expect("a drain");
    expect("drained by alice: upgrade");
    let story = run(&namespace, &signpost, "history").expect("a history");
    assert_eq!(story.lines().count(), 5, "{story}");

    signpost.stop();
    let signpost = start();
    let history = |options: &str| run(&namespace, &signpost, &format!("history {options}"));
    wait_for("the same history", START_TIMEOUT, || check_equal(&history("--since 1h")?, &story));
    for options in ["n/web", &format!("Web.n.{ZONE}."), "--since 2020-01-01T00:00:00Z", "--since 99999999d"] {
        assert_eq!(history(options).as_ref(), Ok(&story), "{options}");
    }
    for options in ["n/quiet", "--since 0s"] {
        assert_eq!(history(options).as_deref(), Ok("no events\n"), "{options}");
    }
    for (options, error) in [("n/wbe", "neither the clusters"), ("web", "NAMESPACE/SERVICE"), ("--since x", "12h")] {
        assert!(history(options).is_err_and(|text| text.contains(error)), "{options}");
    }
}
