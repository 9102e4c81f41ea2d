//! Test of the status page in a real browser, with 5,000 services in three clusters. `tests/page/drive.mjs`
//! drives the browser. Server and browser run in a network namespace of the test.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use signpost_testkit::browser::modules;
use signpost_testkit::demo::service_load;
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::command_in;
use signpost_testkit::signpost::{MemberSource, Ports, START_TIMEOUT, Setup, Signpost, program};
use signpost_testkit::{repository, try_wait_for, wait_for};

/// Services named `service-N`. Each is in all clusters.
const PLAIN: usize = 5_000;
/// Name and region of each cluster, and whether its load balancer answers.
const CLUSTERS: [(&str, &str, bool); 3] =
    [("virginia", "us-east-1", true), ("ireland", "eu-west-1", true), ("tokyo", "ap-northeast-1", false)];
const PORT: u16 = 8080;
const SECTIONS: &str = "\
health: {quorum: local, interval: 1s, timeout: 1s, fall: 2, rise: 2}
location:
  regions: [{name: new-york, latitude: 40.71, longitude: -74.01}]
  places: [{region: new-york, cidrs: [192.0.2.0/24]}]
";
/// Time limit for the browser. It needs 5 minutes on two busy cores.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(1_200);
const NAMESPACES: [&str; 6] = ["billing", "checkout", "search", "shop", "support", "warehouse"];

/// Returns a Service of cluster number `cluster`, from 1. The annotations are in YAML flow style.
fn service(cluster: usize, namespace: &str, name: &str, inside: &str, outside: &str, annotations: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: {namespace}, annotations: {{{annotations}}}}}, spec: \
         {{type: LoadBalancer, clusterIP: 10.{cluster}.{inside}, ports: [{{name: http, port: {PORT}}}]}}, status: {{loadBalancer: \
         {{ingress: [{{ip: 104.{outside}}}]}}}}}}\n"
    )
}

/// Returns all objects of a cluster. Only the service `cart` is probed.
fn manifests(cluster: usize) -> String {
    const UNPROBED: &str = "signpost.dev/probe: none";
    let mut text = String::new();
    for n in 0..PLAIN {
        let namespace = NAMESPACES[n % NAMESPACES.len()];
        let name = format!("service-{n}");
        let last = n % 250 + 1;
        let inside = format!("{}.{last}", n / 250 + 1);
        let outside = format!("{}.{}.{last}", 16 + cluster, n / 250);
        text += &service(cluster, namespace, &name, &inside, &outside, UNPROBED);
    }
    text += &service(cluster, "shop", "cart", "0.1", &format!("16.{cluster}.1"), "");
    text += &service_load("cart", "shop", 0.5);
    text += &service(cluster, "shop", "loaded", "0.2", &format!("16.{cluster}.2"), UNPROBED);
    text += &service_load("loaded", "shop", if cluster == 2 { 1.0 } else { 0.5 });
    text += &service(cluster, "shop", "unready", "0.3", &format!("16.{cluster}.3"), UNPROBED);
    writeln!(
        text,
        "---\n{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {{name: unready-1, namespace: shop, labels: \
         {{kubernetes.io/service-name: unready}}}}, addressType: IPv4, endpoints: [{{addresses: [10.{cluster}.200.1], conditions: \
         {{ready: false}}}}], ports: [{{name: http, port: {PORT}}}]}}"
    )
    .expect("writing to a String cannot fail");
    if cluster == 1 {
        text += &service(cluster, "shop", "only-here", "0.4", "16.1.4", UNPROBED);
    }
    text
}

#[test]
fn the_status_page_works_in_a_browser() {
    let modules = modules();
    let namespace = NetworkNamespace::new();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| directory.path().join(name);
    let mut backends = Vec::new();
    let mut sources = Vec::new();
    for (number, (name, _, answers)) in (1..).zip(CLUSTERS) {
        fs::create_dir(path(name)).expect("the directory is writable");
        fs::write(path(name).join("all.yaml"), manifests(number)).expect("the directory is writable");
        sources.push(MemberSource::Manifests(path(name)));
        let address = format!("104.16.{number}.1");
        namespace.run(&format!("ip address add {address}/32 dev lo"));
        if answers {
            let name = format!("backend-{number}");
            backends.push(start_backend(&namespace, directory.path(), &name, &format!("{address}:{PORT}")));
        }
    }
    let mut setup = Setup::new(sources);
    for (member, (name, region, _)) in setup.clusters.iter_mut().zip(CLUSTERS) {
        (member.name, member.region, member.availability_zone) =
            (name.to_owned(), region.to_owned(), format!("{region}a"));
    }
    setup.sections = SECTIONS.to_owned();
    let ports = Ports::fixed();
    let signpost = Signpost::spawn(&setup, ports, Some(&namespace));
    wait_for("a ready server", START_TIMEOUT, || match signpost.http_get_in(&namespace, "/readyz")? {
        ready if ready == "ok\n" => Ok(()),
        reasons => Err(reasons),
    });

    let options = serde_json::json!({
        "url": format!("http://{}/", ports.admin),
        "modules": modules,
        "chromium": "/usr/bin/chromium",
        "signpost": program(),
        "config": signpost.config(),
        "server": signpost.id(),
        "manifests": path("virginia"),
        "plain": PLAIN,
        "pictures": std::env::var("PAGE_PICTURES").ok(),
    });
    let script = repository().join("tests/page/drive.mjs");
    let arguments = [script.display().to_string(), options.to_string()];
    let mut node = command_in(Some(&namespace), Path::new("node"), &arguments);
    // The browser writes to its home directory.
    node.env("HOME", directory.path());
    // The output goes through a file, so that the test prints it with its own.
    let output = path("output");
    let file = File::create(&output).expect("the directory is writable");
    node.stdout(file.try_clone().expect("the file is open")).stderr(file);
    let mut child = node.spawn().expect("node runs (package nodejs)");
    let mut ended = || child.try_wait().expect("the child can be waited for").ok_or_else(|| "it still runs".to_owned());
    let status = try_wait_for(BROWSER_TIMEOUT, &mut ended);
    println!("{}", fs::read_to_string(&output).unwrap_or_else(|error| error.to_string()));
    let status = status.unwrap_or_else(|_| panic!("tests/page/drive.mjs still runs after {BROWSER_TIMEOUT:?}"));
    assert!(status.success(), "tests/page/drive.mjs: {status}; its output is above");
}
