//! HTTPS probes of host names. Signpost and the gateways run in a network namespace of the test.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};
use signpost_core::model::probe_spec::RECOMMENDED_PROBE;
use signpost_testkit::dig::{Dig, third_octets};
use signpost_testkit::fixtures::hosts::{CLAIMS, HostFiles, assert_contains, listener, route, shop};
use signpost_testkit::helper_process::{bind_listener, start_helper};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::signpost::{Ports, START_TIMEOUT, Signpost, metric};
use signpost_testkit::{check_equal, wait_for};
use tokio_rustls::rustls;

const PORT: u16 = 8443;

/// HTTPS server that prints each request. If its directory has a file with the name of the host, that file has the status.
#[test]
#[ignore = "a gateway of the other tests"]
fn helper_https_gateway() {
    let setting = std::env::var("HTTPS_GATEWAY").expect("an address and a directory");
    let (address, directory) = setting.split_once('@').expect("an address and a directory");
    let certified = rcgen::generate_simple_self_signed(["gateway.example".to_owned()]).expect("a certificate");
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    let builder = rustls::ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().expect("TLS versions").with_no_client_auth();
    let config =
        Arc::new(builder.with_single_cert(vec![certified.cert.der().clone()], key.into()).expect("a valid key"));
    for socket in bind_listener(address.parse().expect("an address")).incoming().flatten() {
        let mut stream = rustls::StreamOwned::new(rustls::ServerConnection::new(config.clone()).expect("TLS"), socket);
        let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        // The default probe closes its connection without a request.
        let Some(host) = head.iter().find_map(|line| line.strip_prefix("host: ")) else { continue };
        let name = stream.conn.server_name().unwrap_or("none");
        println!("{}, Host {host}, SNI {name}", head[0]);
        let status = fs::read_to_string(Path::new(directory).join(name)).unwrap_or_else(|_| "200".to_owned());
        // The client may have closed the connection.
        let _ = write!(stream, "HTTP/1.1 {status} Status\r\nContent-Length: 0\r\n\r\n").and_then(|()| stream.flush());
    }
}

fn objects(cluster: u8) -> Vec<Value> {
    let mut objects = shop(cluster);
    objects[0]["spec"]["listeners"] = json!([listener(PORT)]);
    for route in &mut objects[3..] {
        route["metadata"]["annotations"] = json!({"signpost.dev/probe": "https path=/healthz"});
    }
    objects.push(route("shop", "plain", "plain.example.com"));
    objects
}

#[test]
fn a_failed_probe_removes_only_its_host_name_in_its_cluster() {
    let files = HostFiles::new();
    let namespace = NetworkNamespace::new();
    let mut clusters = [1, 2, 3].map(objects);
    clusters.iter_mut().for_each(|objects| objects.push(route("shop", "org", "shop.example.org")));
    let mut setup = files.setup(&clusters, CLAIMS);
    setup.zone_settings += "- {name: org.example, schema: hosts, domain: example.org, probe: https path=/healthz}\n";
    setup.sections = "health: {quorum: local, interval: 1s, timeout: 1s, fall: 2, rise: 2}\n".to_owned();
    let gateways = [1, 2, 3].map(|cluster| {
        let directory = files.path(&format!("gateway-{cluster}"));
        fs::create_dir(&directory).expect("the directory is writable");
        namespace.run(&format!("ip address add 104.16.{cluster}.1/32 dev lo"));
        let setting = format!("HTTPS_GATEWAY=104.16.{cluster}.1:{PORT}@{}", directory.display());
        start_helper("hosts::probes::helper_https_gateway", &setting, "gateway", &directory, &namespace)
    });
    let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
    let dig = Dig::in_namespace(&namespace, signpost.ports.external);
    let answered = |name: &str| dig.addresses(name, "A").map(|addresses| Vec::from_iter(third_octets(&addresses)));
    for name in ["shop.example.com", "signpost-probe.apps.example.com", "shop.example.org"] {
        wait_for(&format!("a probe of {name}"), START_TIMEOUT, || {
            let log = gateways[1].log();
            let start = format!("GET /healthz HTTP/1.1, Host {name}");
            let is_probe = |line: &str| line.starts_with(&start) && line.ends_with(&format!(", SNI {name}"));
            if log.lines().any(is_probe) { Ok(()) } else { Err(log) }
        });
    }
    assert_eq!(answered("shop.example.com"), Ok(vec![1, 2, 3]));

    let failure = files.path("gateway-2/shop.example.com");
    fs::write(&failure, "503").expect("the directory is writable");
    wait_for("a removal", START_TIMEOUT, || check_equal(answered("shop.example.com")?, vec![1, 3]));
    for name in ["x.apps.example.com", "plain.example.com"] {
        assert_eq!(answered(name), Ok(vec![1, 2, 3]), "{name}");
    }
    let metrics = signpost.http_get_in(&namespace, "/metrics").expect("metrics");
    let failing = |n| metric(&metrics, &format!("signpost_cluster_failing_addresses{{cluster=\"cluster-{n}\"}}"));
    assert_eq!([1, 2, 3].map(failing), [0.0, 1.0, 0.0].map(Some));
    let explained = signpost.http_get_in(&namespace, "/explain?name=shop.example.com").expect("an explanation");
    assert_contains(
        &explained,
        &["\"health\": \"down\"", "host=shop.example.com", "omitted: external addresses are down"],
    );

    fs::rename(failure, files.path("gateway-2/shop.example.org")).expect("the file exists");
    wait_for("a removal in a `domain`", START_TIMEOUT, || check_equal(answered("shop.org.example")?, vec![1, 3]));
    wait_for("the return", START_TIMEOUT, || check_equal(answered("shop.example.com")?, vec![1, 2, 3]));
    signpost.stop();
}

#[test]
fn the_recommended_probe_selects_the_clusters_with_the_best_responses() {
    let cases = [
        ("api.example.com", ["404", "503", "404"]),
        ("denied.example.com", ["200", "403", "401"]),
        ("private.example.com", ["403", "502", "403"]),
    ];
    let files = HostFiles::new();
    let namespace = NetworkNamespace::new();
    let routes = cases.map(|(host, _)| route("shop", host, host));
    let clusters = [1, 2, 3].map(|cluster| shop(cluster).into_iter().chain(routes.clone()).collect());
    let mut setup = files.setup(&clusters, &format!("{CLAIMS}, probe: '{RECOMMENDED_PROBE}'"));
    setup.sections = "health: {quorum: local, interval: 1s}\n".to_owned();
    let _gateways = [1, 2, 3].map(|cluster| {
        let directory = files.path(&format!("gateway-{cluster}"));
        fs::create_dir(&directory).expect("the directory is writable");
        for (host, statuses) in cases {
            fs::write(directory.join(host), statuses[cluster - 1]).expect("the directory is writable");
        }
        namespace.run(&format!("ip address add 104.16.{cluster}.1/32 dev lo"));
        let setting = format!("HTTPS_GATEWAY=104.16.{cluster}.1:443@{}", directory.display());
        start_helper("hosts::probes::helper_https_gateway", &setting, "gateway", &directory, &namespace)
    });
    let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
    let dig = Dig::in_namespace(&namespace, signpost.ports.external);
    for (host, _) in cases {
        wait_for(host, START_TIMEOUT, || {
            check_equal(Vec::from_iter(third_octets(&dig.addresses(host, "A")?)), vec![1, 3])
        });
    }
}

/// The limit of 50 probes per second and address would need a minute for three failed requests to each name.
#[test]
fn a_dead_gateway_leaves_a_thousand_names_without_waiting_for_their_probes() {
    let files = HostFiles::new();
    let namespace = NetworkNamespace::new();
    let routes = (0..1_000).map(|n| route("shop", &format!("r{n}"), &format!("h{n}.example.com")));
    let clusters = [1, 2].map(|cluster| shop(cluster).into_iter().chain(routes.clone()).collect());
    let mut setup = files.setup(&clusters, &format!("{CLAIMS}, probe: '{RECOMMENDED_PROBE}'"));
    setup.sections = "health: {quorum: local}\n".to_owned();
    let [first, _second] = [1, 2].map(|cluster| {
        namespace.run(&format!("ip address add 104.16.{cluster}.1/32 dev lo"));
        let setting = format!("HTTPS_GATEWAY=104.16.{cluster}.1:443@{}", &files.path("").display());
        let name = format!("gateway-{cluster}");
        start_helper("hosts::probes::helper_https_gateway", &setting, &name, &files.path(""), &namespace)
    });
    let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
    let probes = |result: &str| {
        let metrics = signpost.http_get_in(&namespace, "/metrics")?;
        metric(&metrics, &format!("signpost_probes_total{{result=\"{result}\"}}")).ok_or(metrics)
    };
    let dig = Dig::in_namespace(&namespace, signpost.ports.external);
    let check_names = |clusters: &[u8]| {
        (0..1_000).step_by(111).try_for_each(|n| {
            check_equal(
                Vec::from_iter(third_octets(&dig.addresses(&format!("h{n}.example.com"), "A")?)),
                clusters.to_vec(),
            )
        })
    };
    wait_for("a queue of requests", START_TIMEOUT, || check_equal(probes("good")? > 600.0, true));
    assert_eq!(check_names(&[1, 2]), Ok(()));
    drop(first);
    wait_for("the removal", START_TIMEOUT, || check_names(&[2]));
    let failed = probes("unreachable").expect("metrics");
    assert!(failed < 500.0, "the removal needed {failed} failed probes");
}
