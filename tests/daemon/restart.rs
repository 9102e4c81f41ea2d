//! Restarts with snapshots, and notifications for the supervisor. tests/system/restart.rs uses socket activation.

use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use signpost_testkit::client::DnsClient;
use signpost_testkit::demo::{DEADLINE, start_resolver};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get};
use signpost_testkit::{check_equal, loopback, wait_for};

const ADDRESS: &str = "104.16.1.1";

/// Returns a configuration with the Service `n/web`. `ingress` is the entry of its load balancer in YAML.
fn setup(directory: &Path, ingress: &str) -> Setup {
    let manifest = format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: web, namespace: n}}, status: {{loadBalancer: {{ingress: \
         [{{{ingress}}}]}}}}, spec: {{type: LoadBalancer, clusterIP: 10.0.0.1, ports: [{{name: p, port: 80}}]}}}}"
    );
    let manifests = directory.join("cluster");
    fs::create_dir(&manifests).expect("a writable directory");
    fs::write(manifests.join("web.yaml"), manifest).expect("a writable directory");
    Setup::new(vec![MemberSource::Manifests(manifests)])
}

/// Checks that the Service has only [`ADDRESS`].
fn check_address(signpost: &Signpost) -> Result<(), String> {
    let addresses = DnsClient::at(signpost.ports.external).address_set(&format!("web.n.{ZONE}"), "A")?;
    check_equal(addresses, sorted_addresses(&[ADDRESS]))
}

#[test]
fn the_first_answer_has_the_addresses_of_hostnames_without_a_resolver() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let resolver = start_resolver(&format!("lb A {ADDRESS}\n"));
    let mut setup = setup(directory.path(), "hostname: lb.elb.test");
    let state = directory.path().join("state");
    let resolver_address = loopback(resolver.ports.external);
    setup.sections = format!("state: {{directory: '{}'}}\nresolvers: ['{resolver_address}']\n", state.display());
    let signpost = Signpost::start(&setup);
    wait_for("the resolved address", DEADLINE, || check_address(&signpost));
    drop(resolver);
    signpost.stop();
    let signpost = Signpost::start(&setup);
    assert_eq!(check_address(&signpost), Ok(()));
}

/// Checks the notifications for the supervisor, and answers during the lame-duck period after SIGTERM.
#[test]
fn the_supervisor_is_notified_of_each_state() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(DEADLINE)).expect("a timeout");
    let notification = || {
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).expect("a notification");
        String::from_utf8_lossy(&buffer[..length]).trim().to_owned()
    };
    let mut setup = setup(directory.path(), &format!("ip: {ADDRESS}"));
    setup.lame_duck = Duration::from_secs(3);
    setup.command_prefix = vec!["env".to_owned(), format!("NOTIFY_SOCKET={}", path.display())];
    let signpost = Signpost::start(&setup);
    assert_eq!(notification(), "READY=1");
    signpost.request_reload();
    let reloading = notification();
    assert!(reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="), "{reloading}");
    assert_eq!(notification(), "READY=1");
    kill_process(Pid::from_raw(signpost.id().cast_signed()).expect("a process ID"), Signal::TERM).expect("it runs");
    wait_for("the status 503 of /readyz", DEADLINE, || {
        let ready = http_get(signpost.ports.admin, "/readyz").map_err(|error| error.to_string())?;
        if ready.starts_with("HTTP/1.1 503 ") { Ok(()) } else { Err(ready) }
    });
    let for_pods = http_get(signpost.ports.admin, "/readyz?whileStopping").expect("a response");
    assert!(for_pods.starts_with("HTTP/1.1 200 "), "{for_pods}");
    assert_eq!(check_address(&signpost), Ok(()));
    assert_eq!(notification(), "STOPPING=1");
}
