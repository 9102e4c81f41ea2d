//! Comparison with a real gateway: Signpost must return a cluster exactly if a request through its gateway succeeds.
//!
//! Traefik runs beside a real API server and writes the statuses. `traefik/situations.yaml` has one application for each
//! situation. A second cluster from manifests has all names too, because a single cluster is returned even if it fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustix::process::Signal;
use serde::Deserialize;
use serde_json::{Value, json};
use signpost_testkit::application::{self, Changes, POD, POD_PORT};
use signpost_testkit::cluster::{Cluster, Controllers, User, testbed_directory};
use signpost_testkit::gateway::set_status;
use signpost_testkit::helper_process::{bind_listener, start_helper};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost};
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::{assert_holds, check_equal, loopback, repository, wait_for};

/// Address of Traefik's load balancer.
const GATEWAY: &str = "104.16.1.1";
/// Deadline for all situations to settle. One of them waits for the 30 s in which a Service may lack EndpointSlices.
const DEADLINE: Duration = Duration::from_secs(180);
/// Time for which the results must then stay the same. A probe fails twice within it.
const OBSERVATION: Duration = Duration::from_secs(6);

/// Kinds that Traefik must be able to list before it serves IngressRoutes.
const TRAEFIK_KINDS: &str = "IngressRoute IngressRouteTCP IngressRouteUDP Middleware MiddlewareTCP ServersTransport \
                             ServersTransportTCP TLSOption TLSStore TraefikService";

const INSTALLATION: &str = "
---
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: traefik}, spec: {controllerName: traefik.io/gateway-controller}}
---
{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: traefik}, spec: {controller: traefik.io/ingress-controller}}
";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Situation {
    /// True if a request through Traefik succeeds.
    works: bool,
    /// True if clients use HTTPS.
    #[serde(default)]
    https: bool,
    /// Words in the table of docs/hosts.md that describe why Signpost disagrees with Traefik. An HTTP probe must still find
    /// each failure.
    differs: Option<String>,
    #[serde(default)]
    objects: Changes,
    /// Harmless edit: changes that replace those in `objects`. The cluster must be returned all the time.
    edit: Option<Changes>,
}

/// Traefik and two instances of Signpost in one network namespace.
struct Comparison {
    situations: BTreeMap<String, Situation>,
    without_probes: Signpost,
    with_probes: Signpost,
    traefik: Process,
    namespace: NetworkNamespace,
}

#[test]
fn signpost_returns_a_cluster_if_traefik_serves_the_name() {
    let file =
        fs::read_to_string(repository().join("tests/clusters/traefik/situations.yaml")).expect("a readable file");
    let situations: BTreeMap<String, Situation> = serde_saphyr::from_str(&file).expect("valid situations");
    assert!(situations.len() >= 40);
    let page = fs::read_to_string(repository().join("docs/hosts.md")).expect("a readable file");
    for words in situations.values().filter_map(|situation| situation.differs.as_ref()) {
        assert!(page.contains(words), "docs/hosts.md does not list the difference {words:?}");
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let namespace = NetworkNamespace::new();
    let directory = directory.path();
    let cluster = Cluster::start_with("traefik", Controllers::None);
    let apply = applier(&cluster, directory);
    install_traefik_crds(&cluster);
    cluster.install_gateway_crds();
    cluster.apply(INSTALLATION);
    apply(proxy_objects(true));
    cluster.set_ingress("traefik", "web", &[GATEWAY]);
    apply(
        situations
            .iter()
            .flat_map(|(name, situation)| application::objects(name, GATEWAY, &situation.objects))
            .collect(),
    );
    write_former_statuses(&cluster, &situations);

    for address in [GATEWAY, POD] {
        namespace.run(&format!("ip address add {address}/32 dev lo"));
    }
    let _pod = start_helper("traefik::helper_pod", "UNUSED=", "pod", directory, &namespace);
    let tunnel = Tunnel::start(&namespace, cluster.address, 7000);
    let traefik = start_traefik(&cluster.kubeconfig_through_as(tunnel.address, User::Admin), directory, &namespace);
    let [without_probes, with_probes] = [false, true].map(|has_probes| {
        let setup = setup(&cluster.kubeconfig_through(tunnel.address), &situations, directory, has_probes);
        let [external, internal, admin] = [1, 2, 3].map(|n| loopback(5300 + 10 * u16::from(has_probes) + n));
        Signpost::spawn(&setup, Ports { external, internal, admin }, Some(&namespace))
    });
    let comparison = Comparison { situations, without_probes, with_probes, traefik, namespace };
    comparison.expect_agreement();
    comparison.test_harmless_edits(&apply);

    // A gateway that has crashed leaves all statuses as they are.
    comparison.traefik.kill();
    apply(proxy_objects(false));
    wait_for("answers without the crashed gateway", DEADLINE, || {
        check_equal(comparison.returned(&comparison.without_probes), BTreeSet::new())
    });
}

impl Comparison {
    fn expect_agreement(&self) {
        wait_for("the expected results in all situations", DEADLINE, || self.compare());
        assert_holds("the same results", OBSERVATION, || self.compare());
    }

    /// Applies the edits while Traefik is paused, so that the statuses lag behind. Then lets Traefik catch up.
    fn test_harmless_edits(&self, apply: &dyn Fn(Vec<Value>)) {
        let edits: Vec<_> = self.situations.iter().filter_map(|(name, own)| Some((name, own.edit.as_ref()?))).collect();
        let is_returned = || {
            let returned = self.returned(&self.without_probes);
            check_equal(
                edits.iter().map(|(name, _)| name).filter(|name| !returned.contains(**name)).collect(),
                Vec::<&&String>::new(),
            )
        };
        self.traefik.signal(Signal::STOP);
        apply(edits.iter().flat_map(|(name, edit)| application::objects(name, GATEWAY, edit)).collect());
        assert_holds("no dropped name while the statuses lag", Duration::from_secs(2), is_returned);
        self.traefik.signal(Signal::CONT);
        assert_holds("no dropped name while Traefik writes the statuses", OBSERVATION, is_returned);
        self.expect_agreement();
    }

    /// Returns an error that lists the situations with unexpected results.
    fn compare(&self) -> Result<(), String> {
        self.traefik.check_running()?;
        let statuses = self.request_all();
        let returned = [&self.without_probes, &self.with_probes].map(|own| self.returned(own));
        let mut errors = String::new();
        for (name, situation) in &self.situations {
            let status = statuses.get(name).copied().unwrap_or_default();
            let actual = [(200..400).contains(&status), returned[0].contains(name), returned[1].contains(name)];
            let is_returned = situation.works != situation.differs.is_some();
            if actual != [situation.works, is_returned, is_returned && situation.works] {
                errors += &format!("\n{name}: status {status}, returned {}, with probes {}", actual[1], actual[2]);
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }

    /// Sends a request for each situation through Traefik. Returns the status codes; 0 stands for a failed connection.
    fn request_all(&self) -> BTreeMap<String, u16> {
        let options = format!("--silent --insecure --noproxy * --max-time 5 --connect-to ::{GATEWAY}: --write-out");
        let mut arguments: Vec<String> =
            options.split(' ').chain(["%{url} %{http_code}\n"]).map(String::from).collect();
        for (name, situation) in &self.situations {
            let scheme = if situation.https { "https" } else { "http" };
            arguments.extend(["--output".into(), "/dev/null".into(), format!("{scheme}://{name}.example.com/")]);
        }
        let parse = |line: &str| {
            let (name, status) = line.split_once("://")?.1.split_once(".example.com/ ")?;
            Some((name.to_owned(), status.parse().ok()?))
        };
        self.output("curl", &arguments).lines().filter_map(parse).collect()
    }

    /// Returns the situations for which `signpost` answers with the address of Traefik.
    fn returned(&self, signpost: &Signpost) -> BTreeSet<String> {
        let options = format!("+noall +answer +tries=2 +time=2 -p {} @127.0.0.1", signpost.ports.external.port());
        let names = self.situations.keys().map(|name| format!("{name}.example.com"));
        let output = self.output("dig", &options.split(' ').map(String::from).chain(names).collect::<Vec<_>>());
        let records = output.lines().filter(|line| line.ends_with(GATEWAY));
        records.filter_map(|line| Some(line.split_once('.')?.0.to_owned())).collect()
    }

    fn output(&self, program: &str, arguments: &[String]) -> String {
        let output =
            command_in(Some(&self.namespace), Path::new(program), arguments).output().expect("the program starts");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

/// Returns a function that applies objects without their status, and fills in a certificate for their Secrets.
fn applier<'a>(cluster: &'a Cluster, directory: &Path) -> impl Fn(Vec<Value>) + use<'a> {
    let options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=example.com \
                   -addext subjectAltName=DNS:*.example.com -keyout key.pem -out certificate.pem";
    let mut openssl = command_in(None, Path::new("openssl"), &options.split(' ').collect::<Vec<_>>());
    assert!(openssl.current_dir(directory).output().expect("openssl is installed").status.success());
    let [certificate, key] = ["certificate.pem", "key.pem"]
        .map(|file| BASE64_STANDARD.encode(fs::read(directory.join(file)).expect("openssl has written the file")));
    move |mut objects| {
        objects.iter_mut().filter_map(Value::as_object_mut).for_each(|object| drop(object.remove("status")));
        cluster.apply(&application::manifests(objects).replace("$CERTIFICATE", &certificate).replace("$KEY", &key));
    }
}

/// Defines the [`TRAEFIK_KINDS`] without schemas.
fn install_traefik_crds(cluster: &Cluster) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    cluster.apply(&application::manifests(TRAEFIK_KINDS.split(' ').map(|kind| {
        let plural = format!("{}s", kind.to_lowercase());
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.traefik.io")},
            "spec": {
                "group": "traefik.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema}],
            },
        })
    })));
    wait_for("the kind IngressRoute", DEADLINE, || cluster.try_kubectl(&["get", "ingressroutes.traefik.io"]));
}

/// Writes the statuses that the situations give their routes, as a former controller would have left them.
fn write_former_statuses(cluster: &Cluster, situations: &BTreeMap<String, Situation>) {
    for (name, situation) in situations {
        if let Some(status) = situation.objects.get("route").and_then(|route| route.get("status")) {
            set_status(cluster, name, "httproute/web", status);
        }
    }
}

/// Returns the LoadBalancer Service `traefik/web`, whose endpoint stands for the pod of Traefik.
fn proxy_objects(is_ready: bool) -> Vec<Value> {
    let ports = json!([{"name": "web", "port": 80}, {"name": "websecure", "port": 443}]);
    let changes = json!({
        "gateway": null, "route": null, "service": null,
        "loadBalancer": {"metadata": {"annotations": {"signpost.dev/hostname": "$HOST"}}, "spec": {"ports": ports}},
        "slice": {"ports": ports, "endpoints": {"conditions": {"ready": is_ready}}},
    });
    application::objects("traefik", GATEWAY, changes.as_object().expect("a map"))
}

fn start_traefik(kubeconfig: &Path, directory: &Path, namespace: &NetworkNamespace) -> Process {
    let program = testbed_directory().join("traefik");
    assert!(program.is_file(), "{} does not exist: run `make testbed`", program.display());
    let arguments = vec![
        format!("KUBECONFIG={}", kubeconfig.display()),
        program.display().to_string(),
        "--global.checkNewVersion=false".to_owned(),
        format!("--entryPoints.web.address={GATEWAY}:80"),
        format!("--entryPoints.websecure.address={GATEWAY}:443"),
        // As in Traefik's chart.
        "--entryPoints.websecure.http.tls=true".to_owned(),
        "--providers.kubernetesIngress.ingressEndpoint.publishedService=traefik/web".to_owned(),
        "--providers.kubernetesCRD.throttleDuration=500ms".to_owned(),
        "--providers.kubernetesIngress.throttleDuration=500ms".to_owned(),
        "--providers.kubernetesGateway.statusAddress.service.namespace=traefik".to_owned(),
        "--providers.kubernetesGateway.statusAddress.service.name=web".to_owned(),
        "--providers.kubernetesGateway.throttleDuration=500ms".to_owned(),
    ];
    let namespace = Some(namespace);
    Process::start(ProcessOptions { name: "traefik", program: Path::new("env"), arguments, directory, namespace })
}

/// Returns the configuration of Signpost, and writes the manifests of the second cluster.
fn setup(kubeconfig: &Path, situations: &BTreeMap<String, Situation>, directory: &Path, has_probes: bool) -> Setup {
    let objects = situations.iter().flat_map(|(name, situation)| {
        let tls = situation.https.then(|| json!([{"hosts": ["$HOST"]}]));
        let changes =
            json!({"ingress": {"metadata": {"annotations": {"signpost.dev/probe": "none"}}, "spec": {"tls": tls}}});
        application::objects(name, "104.16.2.1", changes.as_object().expect("a map"))
    });
    let manifests = directory.join(format!("healthy-{has_probes}"));
    fs::create_dir(&manifests).expect("a writable directory");
    fs::write(manifests.join("all.yaml"), application::manifests(objects)).expect("a writable directory");
    let mut setup = Setup::new(vec![MemberSource::Kubeconfig(kubeconfig.into()), MemberSource::Manifests(manifests)]);
    let zone_file = repository().join("zones/example.com.zone");
    let probe = "https status=200-401";
    setup.zone_settings =
        format!("- {{name: example.com, schema: hosts, file: '{}', probe: {probe}}}\n", zone_file.display());
    if has_probes {
        setup.sections = "health: {quorum: local, interval: 1s, timeout: 1s, fall: 2, rise: 1}\n".to_owned();
    }
    setup
}

#[test]
#[ignore = "helper process of the other test: the pod of all applications"]
fn helper_pod() {
    for stream in bind_listener(format!("{POD}:{POD_PORT}").parse().expect("an address")).incoming().flatten() {
        thread::spawn(move || {
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).for_each(drop);
            let _ = (&stream).write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        });
    }
}
