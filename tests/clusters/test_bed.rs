//! Tests of the helpers in `crates/testkit`, without Signpost. They show whether a failure is in the test bed.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use signpost_testkit::cluster::{Cluster, User, workload};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::proxy::PausableProxy;
use signpost_testkit::resolvers::{Delegation, DnsServer, DnsServerConfig, ZONE_SERVERS};
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{check_equal, wait_for};

/// Timeout for each condition, long enough for a loaded machine. Most conditions take less than a second.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_cluster_survives_a_restart_of_its_api_server() {
    let cluster = Cluster::start("alpha");
    cluster.apply(&workload("shop", "cart", 2));
    let wait_for_endpoints = |expected: usize| {
        wait_for("ready endpoints", TIMEOUT, || check_equal(cluster.ready_endpoints("shop", "cart")?.len(), expected));
    };
    wait_for_endpoints(2);
    cluster.scale("shop", "cart", 0);
    wait_for_endpoints(0);
    cluster.scale("shop", "cart", 1);
    wait_for_endpoints(1);

    cluster.set_ingress("shop", "cart", &["192.0.2.1", "2001:db8::1"]);
    let ingress = ["-n", "shop", "get", "service", "cart", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}"];
    assert_eq!(cluster.kubectl(&ingress), "192.0.2.1 2001:db8::1");

    let can_read = |user| cluster.kubectl_as(user, &["get", "services", "--all-namespaces"]).is_ok();
    assert!(can_read(User::Reader));
    assert!(!can_read(User::Unprivileged));

    cluster.pause();
    cluster
        .try_kubectl(&["get", "--raw=/readyz", "--request-timeout=1s"])
        .expect_err("a paused API server does not respond");
    cluster.resume();
    wait_for("a response after SIGCONT", TIMEOUT, || cluster.try_kubectl(&["get", "--raw=/readyz"]));

    cluster.kill();
    cluster.try_kubectl(&["get", "--raw=/readyz"]).expect_err("a killed API server does not respond");
    cluster.restart();
    assert_eq!(cluster.kubectl(&ingress), "192.0.2.1 2001:db8::1");
    // The controllers have reconnected, too.
    cluster.scale("shop", "cart", 3);
    wait_for_endpoints(3);
}

#[test]
fn a_paused_proxy_delays_data_without_loss() {
    let upstream = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = PausableProxy::start(upstream.local_addr().unwrap());
    thread::spawn(move || {
        let (mut stream, _) = upstream.accept().unwrap();
        let mut byte = [0];
        while stream.read_exact(&mut byte).is_ok() {
            stream.write_all(&byte).unwrap();
        }
    });
    let mut client = TcpStream::connect(proxy.address).unwrap();
    let mut byte = [0];
    client.write_all(b"a").unwrap();
    client.read_exact(&mut byte).unwrap();

    proxy.pause();
    client.write_all(b"b").unwrap();
    client.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    client.read_exact(&mut byte).expect_err("a paused proxy forwards nothing");
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    proxy.resume();
    client.read_exact(&mut byte).unwrap();
    assert_eq!(&byte, b"b");

    drop(proxy);
    assert_eq!(client.read(&mut byte).unwrap_or(0), 0, "connections end with the proxy");
}

/// Returns the content of a zone that replaces the federation zone.
fn zone_file() -> String {
    format!(
        "$ORIGIN {ZONE}.\n$TTL 180\n@ SOA ns1 host 1 3600 600 86400 5\n@ NS ns1\n@ NS ns2\nns1 A {}\nns2 A {}\n\
         s.n A 192.0.2.1\ns.n A 192.0.2.2\nt.n A 192.0.2.3\n",
        ZONE_SERVERS[0], ZONE_SERVERS[1]
    )
}

/// Checks an existing and a missing name.
fn assert_resolves(dig: &Dig<'_>) {
    let name = format!("s.n.{ZONE}");
    wait_for("both addresses", TIMEOUT, || {
        check_equal(dig.address_set(&name, "A")?, sorted_addresses(&["192.0.2.1", "192.0.2.2"]))
    });
    assert_eq!(dig.query(&format!("x.n.{ZONE}"), "A").unwrap().status, "NXDOMAIN");
}

#[test]
fn resolvers_query_the_servers_of_a_stub_zone() {
    let text = zone_file();
    let server = DnsServer::start(&DnsServerConfig::Nsd { zone: ZONE, text: &text });
    for config in [
        DnsServerConfig::UnboundStub { zone: ZONE, servers: &[server.address] },
        DnsServerConfig::CoreDns { zone: ZONE, server: server.address },
    ] {
        assert_resolves(&Dig::at(DnsServer::start(&config).address));
    }
}

#[test]
fn a_resolver_finds_the_delegated_servers_from_the_root() {
    let text = zone_file();
    let namespace = NetworkNamespace::new();
    let start =
        |address: &str| DnsServer::start_in(&namespace, &DnsServerConfig::Knot { zone: ZONE, text: &text }, address);
    let [one, two] = ZONE_SERVERS.map(start);
    let delegation = Delegation::start(&namespace);
    let dig = Dig::in_namespace(&namespace, delegation.resolver.address);
    assert_resolves(&dig);
    drop(one);
    // This name is not cached, so the resolver must query the remaining server.
    let uncached = format!("t.n.{ZONE}");
    wait_for("an answer from the remaining server", TIMEOUT, || {
        check_equal(dig.address_set(&uncached, "A")?, sorted_addresses(&["192.0.2.3"]))
    });
    two.check_running().expect("the second server still runs");
}

#[test]
fn dropping_a_process_kills_its_children() {
    let directory = tempfile::tempdir().unwrap();
    let process = Process::start(ProcessOptions {
        name: "parent",
        program: std::path::Path::new("sh"),
        arguments: ["-c", "sleep 1000 & echo $! >child; wait"].map(String::from).to_vec(),
        directory: directory.path(),
        namespace: None,
    });
    let child = wait_for("the process ID of the child", TIMEOUT, || {
        let text = std::fs::read_to_string(directory.path().join("child")).map_err(|e| e.to_string())?;
        text.trim().parse::<u32>().map_err(|e| e.to_string())
    });
    drop(process);
    wait_for("the end of the child", TIMEOUT, || {
        let stat = std::fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
        // A process in state Z has ended, but its parent has not read its exit status.
        if stat.is_empty() || stat.contains(") Z ") { Ok(()) } else { Err(stat) }
    });
}
