//! Tests of probes and health votes. Signpost runs in its own network namespace, with real backends that stop and
//! restart.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use signpost_testkit::dig::{Dig, third_octets};
use signpost_testkit::helper_process::{self, start_backend};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::Process;
use signpost_testkit::signpost::{MemberSource, Ports, START_TIMEOUT, Setup, Signpost, ZONE, metric};
use signpost_testkit::{assert_holds, check_equal, wait_for};

/// Port of the service `web`.
const PORT: u16 = 8080;
/// Ports of services whose backends always run.
const HEALTHY_PORTS: [u16; 2] = [9090, 9091];
/// Time in which a stopped backend must disappear from answers, with probes every second and `fall: 2`.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// Time in which a restarted backend must return to answers.
const RETURN_TIMEOUT: Duration = Duration::from_secs(30);

fn address(cluster: usize) -> String {
    format!("104.16.{cluster}.1")
}

/// HTTP backend, which the tests start as a separate process. It returns the status in the file with the name
/// of the requested host.
#[test]
#[ignore = "a backend of the other tests"]
fn helper_http_backend() {
    let setting = std::env::var("HTTP_BACKEND").expect("an address and a folder");
    let (address, directory) = setting.split_once('@').expect("an address and a folder");
    for stream in helper_process::bind_listener(address.parse().expect("an address")).incoming().flatten() {
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        let host = lines.find_map(|line| line.strip_prefix("host: ").map(str::to_owned)).unwrap_or_default();
        let name = host.split(':').next().unwrap_or_default();
        let status = fs::read_to_string(Path::new(directory).join(name)).unwrap_or_else(|_| "404 Not Found".to_owned());
        // The client may have closed the connection.
        let _ = (&stream).write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes());
    }
}

fn service(name: &str, cluster: usize, port: u16) -> String {
    service_with(name, cluster, port, "")
}

/// Returns the manifest of a Service with the value `probe` in its probe annotation.
fn service_with(name: &str, cluster: usize, port: u16, probe: &str) -> String {
    let annotations = if probe.is_empty() { String::new() } else { format!("signpost.dev/probe: {probe}") };
    format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: n, annotations: {{{annotations}}}}}, spec: {{type: LoadBalancer, clusterIP: \
         10.{cluster}.0.1, ports: [{{name: udp, protocol: UDP, port: 53}}, {{name: http, port: {port}}}]}}, status: \
         {{loadBalancer: {{ingress: [{{ip: {}}}]}}}}}}\n",
        address(cluster)
    )
}

/// Signpost with three clusters whose backends can be stopped and started.
struct HealthTestBed {
    namespace: NetworkNamespace,
    directory: tempfile::TempDir,
    signpost: Signpost,
    backends: [Option<Process>; 3],
    /// Backends that always run.
    _healthy_backends: Vec<Process>,
}

impl HealthTestBed {
    /// Starts three clusters with the service `web` and its backends. `healthy_ports` are the ports of
    /// further services in each cluster whose backends always run.
    fn new(sections: &str, healthy_ports: &[u16]) -> HealthTestBed {
        HealthTestBed::with_prefix(sections, healthy_ports, &[])
    }

    /// Starts Signpost through the command `prefix`.
    fn with_prefix(sections: &str, healthy_ports: &[u16], prefix: &[&str]) -> HealthTestBed {
        let namespace = NetworkNamespace::new();
        let directory = tempfile::tempdir().expect("a temporary folder");
        let source = |cluster: usize| {
            let manifests = directory.path().join(format!("cluster-{cluster}"));
            fs::create_dir(&manifests).expect("the folder is ours");
            let mut text = service("web", cluster, PORT);
            healthy_ports
                .iter()
                .for_each(|port| text += &format!("---\n{}", service(&format!("on-{port}"), cluster, *port)));
            fs::write(manifests.join("all.yaml"), text).expect("the folder is ours");
            MemberSource::Manifests(manifests)
        };
        let mut setup = Setup::new([1, 2, 3].map(source).into());
        setup.sections = sections.to_owned();
        setup.command_prefix = prefix.iter().map(ToString::to_string).collect();
        for cluster in 1..=3 {
            namespace.run(&format!("ip address add {}/32 dev lo", address(cluster)));
        }
        let listen = |port: &u16| {
            start_backend(&namespace, directory.path(), &format!("other-{port}"), &format!("0.0.0.0:{port}"))
        };
        let _healthy_backends = healthy_ports.iter().map(listen).collect();
        let ports = Ports::fixed();
        let signpost = Signpost::spawn(&setup, ports, Some(&namespace));
        let mut test_bed =
            HealthTestBed { namespace, directory, signpost, backends: [None, None, None], _healthy_backends };
        (1..=3).for_each(|cluster| test_bed.start(cluster));
        test_bed
    }

    fn start(&mut self, cluster: usize) {
        let name = format!("backend-{cluster}");
        let address = format!("{}:{PORT}", address(cluster));
        self.backends[cluster - 1] = Some(start_backend(&self.namespace, self.directory.path(), &name, &address));
    }

    fn kill(&mut self, cluster: usize) {
        self.backends[cluster - 1].take().expect("it runs").kill();
    }

    fn dig(&self, server: SocketAddr, name: &str) -> Result<Vec<IpAddr>, String> {
        Dig::in_namespace(&self.namespace, server).addresses(&format!("{name}.{ZONE}"), "A")
    }

    /// Returns the clusters in the answer to an external client.
    fn answered_clusters(&self) -> Result<BTreeSet<u8>, String> {
        Ok(third_octets(&self.dig(self.signpost.ports.external, "web.n")?))
    }

    /// Waits until the status, the explanation of a service and the log all contain `text`.
    fn expect_reported(&self, service: &str, text: &str) {
        wait_for(text, REMOVAL_TIMEOUT, || {
            let get = |path: &str| self.signpost.http_get_in(&self.namespace, path);
            let reports = [get("/status")?, get(&format!("/explain?name={service}.{ZONE}"))?, self.signpost.log()];
            reports.into_iter().find(|report| !report.contains(text)).map_or(Ok(()), Err)
        });
    }

    fn expect_clusters(&self, description: &str, deadline: Duration, clusters: &[u8]) {
        let expected: BTreeSet<u8> = clusters.iter().copied().collect();
        wait_for(description, deadline, || {
            self.answered_clusters().and_then(|answered| check_equal(answered, expected.clone()))
        });
    }
}

#[test]
fn an_unreachable_backend_is_omitted_until_it_returns() {
    let mut test_bed =
        HealthTestBed::new("health: {quorum: local, interval: 1s, timeout: 1s, fall: 2, rise: 2}\n", &[]);
    test_bed.expect_clusters("all clusters", START_TIMEOUT, &[1, 2, 3]);
    // Long enough for several votes.
    assert_holds("all clusters remain", Duration::from_secs(4), || {
        check_equal(test_bed.answered_clusters()?, BTreeSet::from([1, 2, 3]))
    });
    test_bed.kill(2);
    test_bed.expect_clusters("the second cluster is omitted", REMOVAL_TIMEOUT, &[1, 3]);
    let internal = test_bed.signpost.ports.internal;
    let own: Vec<IpAddr> = ["10.1.0.1", &address(3)].map(|a| a.parse().expect("an address")).into();
    assert_eq!(test_bed.dig(internal, "web.n"), Ok(own), "the client's own clusterIP is not probed");
    let second: IpAddr = address(2).parse().expect("an address");
    assert_eq!(test_bed.dig(internal, "cluster-2.web.n"), Ok(vec![second]), "a cluster's own name always returns it");

    // Verdicts survive a configuration reload.
    test_bed.signpost.reload();
    assert_holds("the second cluster remains omitted", Duration::from_secs(3), || {
        check_equal(test_bed.answered_clusters()?, BTreeSet::from([1, 3]))
    });

    test_bed.kill(3);
    test_bed.expect_clusters("only the working cluster", REMOVAL_TIMEOUT, &[1]);
    test_bed.start(3);
    test_bed.start(2);
    test_bed.expect_clusters("all clusters return", RETURN_TIMEOUT, &[1, 2, 3]);
}

#[test]
fn services_behind_one_address_can_have_their_own_probes() {
    const HTTP: u16 = 8081;
    let test_bed = HealthTestBed::new("health: {quorum: local, interval: 1s, timeout: 1s, fall: 2, rise: 2}\n", &[]);
    let status = |cluster: usize, name: &str| test_bed.directory.path().join(format!("{name}-{cluster}.example.com"));
    let set = |cluster, name: &str, text: &str| fs::write(status(cluster, name), text).expect("the folder is ours");
    let mut backends = Vec::new();
    for cluster in 1..=3 {
        let setting = format!("HTTP_BACKEND={}:{HTTP}@{}", address(cluster), test_bed.directory.path().display());
        let name = format!("http-{cluster}");
        backends.push(helper_process::start_helper(
            "health::helper_http_backend",
            &setting,
            &name,
            test_bed.directory.path(),
            &test_bed.namespace,
        ));
        let add_service = |name: &str| {
            set(cluster, name, "200 OK");
            service_with(name, cluster, HTTP, &format!("http path=/live host={name}-{cluster}.example.com"))
        };
        let text = format!("{}---\n{}", add_service("shop"), add_service("cart"));
        let manifests = test_bed.directory.path().join(format!("cluster-{cluster}"));
        fs::write(manifests.join("more.yaml"), text).expect("the folder is ours");
    }
    let answered = |name: &str| test_bed.dig(test_bed.signpost.ports.external, name).map(|all| third_octets(&all));
    let expect = |description: &str, deadline, name: &'static str, clusters: &[u8]| {
        let expected: BTreeSet<u8> = clusters.iter().copied().collect();
        wait_for(description, deadline, || answered(name).and_then(|answered| check_equal(answered, expected.clone())));
    };
    expect("all clusters", START_TIMEOUT, "shop.n", &[1, 2, 3]);
    let voted = || {
        let explained = test_bed.signpost.http_get_in(&test_bed.namespace, &format!("/explain?name=shop.n.{ZONE}"))?;
        let up = explained.matches("\"vote\": \"up\"").count();
        if up == 6 { Ok(explained) } else { Err(explained) }
    };
    let explained = wait_for("votes from the TCP and HTTP probes of each cluster", REMOVAL_TIMEOUT, voted);
    assert!(explained.contains("http path=/live status=200-299 host=shop-2.example.com"), "{explained}");
    set(2, "shop", "503 Service Unavailable");
    expect("the second cluster is omitted", REMOVAL_TIMEOUT, "shop.n", &[1, 3]);
    assert_holds("the other service is unchanged", Duration::from_secs(3), || {
        check_equal(answered("cart.n")?, BTreeSet::from([1, 2, 3]))
    });
    let metrics = test_bed.signpost.http_get_in(&test_bed.namespace, "/metrics").expect("metrics");
    assert!(metric(&metrics, "signpost_probes_total{result=\"status\"}").is_some_and(|n| n >= 2.0), "{metrics}");
    test_bed.expect_reported("shop.n", "HTTP status 503");
    set(2, "shop", "502 Bad Gateway");
    test_bed.expect_reported("shop.n", "HTTP status 502");
    set(2, "shop", "200 OK");
    let typo = service_with("typo", 1, HTTP, "http host=typo.example.com");
    fs::write(test_bed.directory.path().join("cluster-1/typo.yaml"), typo).expect("the folder is ours");
    ["misconfigured", "HTTP status 404"].into_iter().for_each(|text| test_bed.expect_reported("typo.n", text));
    expect("the second cluster returns", RETURN_TIMEOUT, "shop.n", &[1, 2, 3]);
}

#[test]
fn without_health_settings_no_backend_is_omitted() {
    let mut test_bed = HealthTestBed::new("", &[]);
    test_bed.expect_clusters("all clusters", START_TIMEOUT, &[1, 2, 3]);
    (1..=3).for_each(|cluster| test_bed.kill(cluster));
    assert_holds("only readiness matters", Duration::from_secs(5), || {
        check_equal(test_bed.answered_clusters()?, BTreeSet::from([1, 2, 3]))
    });
}

#[test]
fn answers_fail_open_with_a_short_ttl_if_all_backends_are_down() {
    let settings = "health: {quorum: local, interval: 1s, timeout: 1s, fall: 2, rise: 2}\n";
    let mut test_bed = HealthTestBed::new(settings, &HEALTHY_PORTS);
    test_bed.expect_clusters("all clusters", START_TIMEOUT, &[1, 2, 3]);
    let external = test_bed.signpost.ports.external;
    let ttls = |test_bed: &HealthTestBed| -> Result<Vec<String>, String> {
        Ok(Dig::in_namespace(&test_bed.namespace, external).query(&format!("web.n.{ZONE}"), "A")?.ttls())
    };
    assert_eq!(ttls(&test_bed), Ok(vec!["180".to_owned(); 3]));
    (1..=3).for_each(|cluster| test_bed.kill(cluster));
    // The clusters disappear one after the other. When the last one is down, the answer contains all of them.
    wait_for("all clusters with a TTL of 5 s", REMOVAL_TIMEOUT, || {
        check_equal(ttls(&test_bed)?, vec!["5".to_owned(); 3])
    });
    let metrics = test_bed.signpost.http_get_in(&test_bed.namespace, "/metrics").expect("metrics");
    let value = |name: &str| metric(&metrics, name);
    assert_eq!(value("signpost_health_addresses{health=\"down\"}"), Some(3.0), "{metrics}");
    let failed_open = value("signpost_answers_failed_open_total{transport=\"udp\",view=\"external\"}");
    assert!(failed_open.is_some_and(|count| count >= 1.0), "{metrics}");
    assert!(value("signpost_probes_total{result=\"unreachable\"}").is_some_and(|count| count >= 6.0), "{metrics}");
    test_bed.start(1);
    test_bed.expect_clusters("only the restarted cluster", RETURN_TIMEOUT, &[1]);
}

#[test]
fn an_instance_without_ipv6_omits_the_ipv6_address_of_a_dead_cluster() {
    let mut test_bed = HealthTestBed::new("health: {quorum: local}\n", &[]);
    let ipv6 = |cluster: &usize| format!("2606:4700::{cluster}");
    for cluster in 1..=3 {
        let both = format!("ingress: [{{ip: '{}'}}, ", ipv6(&cluster));
        let file = test_bed.directory.path().join(format!("cluster-{cluster}/dual.yaml"));
        fs::write(file, service("dual", cluster, PORT).replace("ingress: [", &both)).expect("the folder is ours");
    }
    let check = |test_bed: &HealthTestBed, clusters: &[usize]| {
        let dig = Dig::in_namespace(&test_bed.namespace, test_bed.signpost.ports.external);
        let answered = dig.addresses(&format!("dual.n.{ZONE}"), "AAAA")?;
        check_equal(BTreeSet::from_iter(answered.iter().map(ToString::to_string)), clusters.iter().map(ipv6).collect())
    };
    wait_for("failed probes over IPv6, without effect", START_TIMEOUT, || {
        let explained = test_bed.signpost.http_get_in(&test_bed.namespace, &format!("/explain?name=dual.n.{ZONE}"))?;
        check_equal(explained.matches("a firewall may block").count(), 3).and(check(&test_bed, &[1, 2, 3]))
    });
    test_bed.kill(2);
    wait_for("the second cluster is omitted", REMOVAL_TIMEOUT, || check(&test_bed, &[1, 3]));
}

#[test]
fn a_log_that_cannot_be_written_stops_neither_failover_nor_shutdown() {
    let full_pipe = "mkfifo pipe; exec 3<>pipe; dd if=/dev/zero of=pipe oflag=nonblock; exec \"$@\" 2>&3 3>&-";
    for (script, drops_lines) in [(full_pipe, false), ("exec \"$@\" 2>/dev/full", true)] {
        let prefix = ["/bin/sh", "-c", script, "sh"];
        let mut test_bed = HealthTestBed::with_prefix("health: {quorum: local}\n", &[], &prefix);
        test_bed.expect_clusters("all clusters", START_TIMEOUT, &[1, 2, 3]);
        test_bed.kill(2);
        test_bed.expect_clusters("the second cluster is omitted", REMOVAL_TIMEOUT, &[1, 3]);
        let metrics = test_bed.signpost.http_get_in(&test_bed.namespace, "/metrics").expect("metrics");
        assert_eq!(metric(&metrics, "signpost_log_lines_dropped_total").map(|lines| lines > 0.0), Some(drops_lines));
        test_bed.signpost.stop();
    }
}
