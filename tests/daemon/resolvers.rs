//! Real resolvers in front of Signpost: inside a cluster, where they forward the zone, and on the Internet,
//! where it is delegated. The configurations come from the documentation and are used as written there.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::repository;
use signpost_testkit::resolvers::{Delegation, DnsServer, DnsServerConfig, ZONE_SERVERS, system_program};
use signpost_testkit::signpost::{MemberSource, Ports, START_TIMEOUT, Setup, Signpost, ZONE, metric};
use signpost_testkit::{assert_holds, check_equal, wait_for};
use tempfile::TempDir;

/// Longest time until a resolver answers on a loaded machine.
const ANSWERS: Duration = Duration::from_secs(30);

const CLUSTER_IP: &str = "10.0.153.185";
/// Load balancer addresses of the example, by cluster.
const INGRESS: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];

/// Creates the example as manifests, with two services. Tests that need an uncached name use the second one.
fn write_example() -> (TempDir, Setup) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let sources = INGRESS.iter().enumerate().map(|(index, ingress)| {
        let directory = folder.path().join(format!("cluster-{}", index + 1));
        fs::create_dir(&directory).expect("a writable folder");
        let cluster_ip = [CLUSTER_IP, "10.0.40.1", "10.0.40.2"][index];
        for name in ["my-service", "other-service"] {
            write_service(&directory, name, cluster_ip, ingress);
        }
        MemberSource::Manifests(directory)
    });
    let setup = Setup::new(sources.collect());
    (folder, setup)
}

fn write_service(directory: &Path, name: &str, cluster_ip: &str, ingress: &str) {
    let text = format!(
        "apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: my-namespace}}
spec:
  type: LoadBalancer
  clusterIP: {cluster_ip}
  clusterIPs: [{cluster_ip}]
  selector: {{app: {name}}}
  ports: [{{name: client, protocol: TCP, port: 2379}}, {{name: peer, protocol: TCP, port: 2380}}]
status: {{loadBalancer: {{ingress: [{{ip: {ingress}}}]}}}}
"
    );
    fs::write(directory.join(format!("{name}.yaml")), text).expect("a writable folder");
}

fn service_name(name: &str) -> String {
    format!("{name}.my-namespace.{ZONE}")
}

/// Checks the answers that every resolver must return for the zone, independent of the view.
fn assert_resolves(dig: &Dig<'_>, expected: &[&str]) {
    let name = service_name("my-service");
    wait_for("the service's addresses", ANSWERS, || {
        check_equal(dig.address_set(&name, "A")?, sorted_addresses(expected))
    });

    let services = dig.query(&service_name("_client._tcp.my-service"), "SRV").expect("a resolver that answered A");
    let mut targets: Vec<String> =
        services.data().iter().filter_map(|d| Some(d.split_once(" 2379 ")?.1.to_string())).collect();
    targets.sort_unstable();
    let all: Vec<String> = (1..=3).map(|c| format!("{}.", service_name(&format!("cluster-{c}.my-service")))).collect();
    assert_eq!(targets, all, "{services:?}");

    let nodata = dig.query(&name, "AAAA").expect("a resolver that answered A");
    assert_eq!((nodata.status.as_str(), nodata.answer.len()), ("NOERROR", 0), "{nodata:?}");
    assert!(nodata.authority.iter().any(|r| r.contains(" IN SOA ")), "{nodata:?}");
    let wrong = dig.query(&service_name("no-service"), "A").expect("a resolver that answered A");
    assert_eq!((wrong.status.as_str(), wrong.answer.len()), ("NXDOMAIN", 0), "{wrong:?}");
    // An empty non-terminal must not be NXDOMAIN, because resolvers with QNAME minimisation would stop there.
    let between = dig.query(&format!("my-namespace.{ZONE}"), "A").expect("a resolver that answered A");
    assert_eq!((between.status.as_str(), between.answer.len()), ("NOERROR", 0), "{between:?}");
}

/// Returns the addresses of `my-service` for clients inside cluster-1.
fn internal_addresses() -> [&'static str; 3] {
    [CLUSTER_IP, INGRESS[1], INGRESS[2]]
}

/// unbound sends no cookies to name servers. Above the limit, it repeats dropped queries, and truncated ones over TCP.
#[test]
fn unbound_gets_its_answers_above_the_rate_limit() {
    // Only globally routable clients have a limit. In the namespace, unbound sends from the address that it queries.
    let external = SocketAddr::from(([104, 9, 9, 9], 53));
    let namespace = NetworkNamespace::new();
    namespace.run(&format!("ip address add {}/32 dev lo", external.ip()));
    let (_folder, mut setup) = write_example();
    setup.sections = "rateLimit: {responsesPerSecond: 1}\n".to_owned();
    let signpost = Signpost::spawn(&setup, Ports { external, ..Ports::fixed() }, Some(&namespace));
    let direct = Dig::in_namespace(&namespace, signpost.ports.internal);
    wait_for("all clusters", START_TIMEOUT, || {
        signpost.check_running().unwrap_or_else(|ended| panic!("{ended}"));
        check_equal(direct.address_set(&service_name("my-service"), "A")?, sorted_addresses(&internal_addresses()))
    });
    let config = DnsServerConfig::UnboundStub { zone: ZONE, servers: &[external] };
    let resolver = DnsServer::start_in(&namespace, &config, "127.0.0.2");
    let dig = Dig::in_namespace(&namespace, resolver.address);

    // Each name is new to the cache, but all NXDOMAIN responses of a zone share one limit.
    let mut names = (0..).map(|n| service_name(&format!("missing-{n}")));
    wait_for("dropped and truncated responses", START_TIMEOUT, || {
        for name in names.by_ref().take(10) {
            assert_eq!(dig.query(&name, "A").expect("unbound answers every query").status, "NXDOMAIN", "{name}");
        }
        let metrics = signpost.http_get_in(&namespace, "/metrics")?;
        let limited = |action| metric(&metrics, &format!("signpost_responses_limited_total{{action=\"{action}\"}}"));
        check_equal(["dropped", "slipped"].map(|action| limited(action) >= Some(3.0)), [true; 2])
    });
    assert_resolves(&dig, &INGRESS);
    drop(resolver);
    signpost.stop();
}

#[test]
fn unbound_with_a_stub_zone() {
    let (_folder, setup) = write_example();
    let signpost = Signpost::start(&setup);
    let resolver = DnsServer::start(&DnsServerConfig::UnboundStub { zone: ZONE, servers: &[signpost.ports.internal] });
    assert_resolves(&Dig::at(resolver.address), &internal_addresses());
    signpost.stop();
}

#[test]
fn coredns_with_a_forwarded_zone() {
    let (_folder, setup) = write_example();
    let signpost = Signpost::start(&setup);
    let resolver = DnsServer::start(&DnsServerConfig::CoreDns { zone: ZONE, server: signpost.ports.internal });
    let dig = Dig::at(resolver.address);
    assert_resolves(&dig, &internal_addresses());
    // `forward` keeps the order, so the own cluster is always first.
    let expected: Vec<std::net::IpAddr> = internal_addresses().map(|a| a.parse().unwrap()).to_vec();
    assert_holds("own clusterIP first, then by distance", Duration::from_secs(1), || {
        check_equal(dig.addresses(&service_name("my-service"), "A")?, expected.clone())
    });
    signpost.stop();
}

#[test]
fn a_delegated_zone_with_two_instances() {
    let (_folder, mut setup) = write_example();
    let names = ["ns1", "ns2"].into_iter().zip(ZONE_SERVERS);
    setup.name_servers = names.map(|(name, address)| (name.to_string(), address.to_string())).collect();
    let namespace = NetworkNamespace::new();
    let [first, second] = ZONE_SERVERS.map(|address| {
        let at = |port| SocketAddr::new(address.parse().unwrap(), port);
        let ports = Ports { external: at(53), internal: at(8054), admin: at(8055) };
        Signpost::spawn(&setup, ports, Some(&namespace))
    });
    for instance in [&first, &second] {
        let dig = Dig::in_namespace(&namespace, instance.ports.external);
        wait_for("an authoritative answer", START_TIMEOUT, || {
            instance.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let reply = dig.query(ZONE, "SOA")?;
            check_equal((reply.status.as_str(), reply.flags.contains(&"aa".to_string())), ("NOERROR", true))
        });
    }
    let delegation = Delegation::start(&namespace);
    let resolver = Dig::in_namespace(&namespace, delegation.resolver.address);
    assert_resolves(&resolver, &INGRESS);

    // The second instance alone is enough. This name is in no cache yet.
    first.stop();
    wait_for("answers from the other instance", ANSWERS, || {
        check_equal(resolver.address_set(&service_name("other-service"), "A")?, sorted_addresses(&INGRESS))
    });
    second.stop();
}

/// Returns the first code block after the text `after` in a section of a document.
fn documented_block(document: &str, heading: &str, after: &str) -> String {
    let text = fs::read_to_string(repository().join(document)).expect("a readable document");
    let section =
        text.split_once(&format!("\n## {heading}\n")).unwrap_or_else(|| panic!("{document} has no {heading}")).1;
    let section = section.split("\n## ").next().expect("there is a first part");
    let (_, rest) = section.split_once(after).unwrap_or_else(|| panic!("{document}, {heading}: no {after}"));
    let (_, fenced) = rest.split_once("\n```").unwrap_or_else(|| panic!("{document}, {heading}: no block"));
    let (_, block) = fenced.split_once('\n').expect("the fence is a line");
    block.split("```").next().expect("there is a first part").to_owned()
}

const FORWARDING_SECTION: &str = "Use it from your clusters";
/// Address of Signpost in the documented configurations.
const DOCUMENTED_ADDRESS: &str = "10.20.0.53";

/// Signpost at the documented address, and a node of the cluster with its own network that can reach it.
struct ClusterNode {
    // Fields are dropped in this order.
    signpost: Signpost,
    node: NetworkNamespace,
    hub: NetworkNamespace,
    _folder: TempDir,
}

impl ClusterNode {
    fn start() -> ClusterNode {
        ClusterNode::with_zone_settings("")
    }

    /// Starts Signpost with further keys of the zone. The clients get the clusterIP first.
    fn with_zone_settings(zone_settings: &str) -> ClusterNode {
        let (folder, mut setup) = write_example();
        setup.zone_settings = zone_settings.to_string();
        setup.name_servers = vec![("ns1".to_string(), DOCUMENTED_ADDRESS.to_string())];
        let hub = NetworkNamespace::new();
        hub.run(&format!("ip address add {DOCUMENTED_ADDRESS}/32 dev lo"));
        let node = hub.create_peer(7);
        let at = |address: &str, port| SocketAddr::new(address.parse().unwrap(), port);
        let ports = Ports {
            external: at("127.0.9.11", 53),
            internal: at(DOCUMENTED_ADDRESS, 53),
            admin: at("127.0.9.11", 8055),
        };
        let signpost = Signpost::spawn(&setup, ports, Some(&hub));
        let dig = Dig::in_namespace(&node, ports.internal);
        wait_for("an answer on the node", START_TIMEOUT, || {
            signpost.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let first = dig.addresses(&service_name("my-service"), "A")?.first().map(ToString::to_string);
            check_equal(first.as_deref(), Some(CLUSTER_IP))
        });
        ClusterNode { signpost, node, hub, _folder: folder }
    }

    /// Starts a resolver at this address of the node, and checks the answers that clients on the node get.
    fn resolves(self, kind: &DnsServerConfig<'_>, address: &str) {
        let resolver = DnsServer::start_in(&self.node, kind, address);
        assert_resolves(&Dig::in_namespace(&self.node, resolver.address), &internal_addresses());
        resolver.check_running().expect("a running resolver");
        drop(resolver);
        self.signpost.stop();
    }
}

#[test]
fn coredns_as_in_the_readme() {
    let text = documented_block("README.md", FORWARDING_SECTION, "ConfigMap `coredns`");
    ClusterNode::start().resolves(&DnsServerConfig::Corefile { text: &text }, "127.0.0.1");
}

#[test]
fn unbound_as_in_the_documentation() {
    let text = documented_block("docs/cluster-dns.md", "unbound", "");
    ClusterNode::start().resolves(&DnsServerConfig::Unbound { text: &text }, "127.0.0.1");
}

#[test]
fn node_local_dns_cache_as_in_the_documentation() {
    let site = ClusterNode::start();
    // node-cache creates an interface with these addresses.
    let local = ["169.254.20.10", "10.96.0.10"];
    for address in local {
        site.node.run(&format!("ip address add {address}/32 dev lo"));
    }
    // The add-on has another block with the same addresses for all other names. Its upstream is missing here.
    let rest = format!(".:53 {{\n    errors\n    bind {}\n    forward . 127.0.9.99\n}}\n", local.join(" "));
    let text = documented_block("docs/cluster-dns.md", "NodeLocal DNSCache", "") + &rest;
    let over_tcp = || {
        let metrics = site.signpost.http_get_in(&site.hub, "/metrics")?;
        let line = |line: &&str| line.starts_with("signpost_queries_total") && line.contains("transport=\"tcp\"");
        let counts = metrics.lines().filter(line).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        Ok::<f64, String>(counts.sum())
    };
    let resolver = DnsServer::start_in(&site.node, &DnsServerConfig::Corefile { text: &text }, local[0]);
    for address in local {
        assert_resolves(
            &Dig::in_namespace(&site.node, SocketAddr::new(address.parse().unwrap(), 53)),
            &internal_addresses(),
        );
    }
    resolver.check_running().expect("a running resolver");
    assert!(over_tcp().expect("metrics") > 0.0, "force_tcp");
    drop(resolver);
    site.signpost.stop();
}

#[test]
fn kube_dns_as_in_the_documentation() {
    let map: Value = serde_saphyr::from_str(&documented_block("docs/cluster-dns.md", "kube-dns", "")).expect("YAML");
    assert_eq!((&map["kind"], &map["metadata"]["name"]), (&"ConfigMap".into(), &"kube-dns".into()));
    let domains = map["data"]["stubDomains"].as_str().expect("stubDomains");
    let domains: Value = serde_json::from_str(domains).expect("kube-dns reads it as JSON");
    // Arguments of dnsmasq in the Deployment of kube-dns, with the domain cluster.local.
    let mut arguments = [
        "-k",
        "--cache-size=1000",
        "--no-negcache",
        "--dns-loop-detect",
        "--log-facility=-",
        "--server=/cluster.local/127.0.0.1#10053",
        "--server=/in-addr.arpa/127.0.0.1#10053",
        "--server=/ip6.arpa/127.0.0.1#10053",
    ]
    .map(String::from)
    .to_vec();
    // Arguments that dnsmasq-nanny adds.
    for (domain, servers) in domains.as_object().expect("domains") {
        for server in servers.as_array().expect("servers") {
            let server = server.as_str().expect("an address").replace(':', "#");
            arguments.extend(["--server".to_owned(), format!("/{domain}/{server}")]);
        }
    }
    assert!(arguments.contains(&format!("/{ZONE}/{DOCUMENTED_ADDRESS}")), "{arguments:?}");
    // Replaces the container's environment: no configuration file, one user, and no upstream for other names.
    arguments
        .extend(["--conf-file=/dev/null", "--pid-file=", "--user=root", "--group=", "--no-resolv"].map(String::from));
    ClusterNode::start().resolves(&DnsServerConfig::Dnsmasq { arguments: &arguments }, "127.0.0.1");
}

#[test]
fn coredns_with_several_instances_as_in_the_documentation() {
    let site = ClusterNode::start();
    // The second instance fails for every name, because it does not have the zone.
    site.hub.run("ip address add 10.20.0.54/32 dev lo");
    let text = "$TTL 60\n@ SOA ns host 1 3600 600 86400 60\n@ NS ns\nns A 10.20.0.54\n";
    let failing = DnsServer::start_in(&site.hub, &DnsServerConfig::Nsd { zone: "other.example", text }, "10.20.0.54");
    let corefile = documented_block("docs/clients.md", "CoreDNS with several instances", "");
    let resolver = DnsServer::start_in(&site.node, &DnsServerConfig::Corefile { text: &corefile }, "127.0.0.1");
    let dig = Dig::in_namespace(&site.node, resolver.address);
    assert_resolves(&dig, &internal_addresses());
    // CoreDNS has none of these names in its cache, and selects the first server at random.
    for n in 0..30 {
        let reply = dig.query(&service_name(&format!("service-{n}")), "A").expect("a resolver that answered before");
        assert_eq!(reply.status, "NXDOMAIN", "{reply:?}");
    }
    drop((resolver, failing));
    site.signpost.stop();
}

/// Address of the server for the parent zone my-domain.com, on the node.
const PARENT: &str = "127.0.9.2";

/// Starts a server for the signed parent zone, which does not delegate the federation zone. Returns it with the
/// data of the parent zone's DNSKEY record.
fn start_signed_parent(node: &NetworkNamespace) -> (DnsServer, String) {
    let text = format!("$TTL 3600\n@ SOA ns host 1 3600 600 86400 60\n@ NS ns\nns A {PARENT}\n");
    let server = DnsServer::start_in(node, &DnsServerConfig::SignedKnot { zone: "my-domain.com", text: &text }, PARENT);
    let dig = Dig::in_namespace(node, server.address);
    let key = wait_for("the key of the parent zone", ANSWERS, || {
        let reply = dig.query("my-domain.com", "DNSKEY")?;
        // The key-signing key has the flags 257.
        reply.data().into_iter().find(|data| data.starts_with("257 ")).ok_or_else(|| format!("{reply:?}"))
    });
    (server, key)
}

/// Checks that a validating resolver with this configuration resolves the zone, and that it does not without the
/// line with `exception`.
fn assert_needs_exception(
    site: ClusterNode,
    config: &str,
    exception: &str,
    start: impl Fn(&NetworkNamespace, &str) -> DnsServer,
) {
    let others: Vec<&str> = config.lines().filter(|line| !line.contains(exception)).collect();
    assert_eq!(others.len() + 1, config.lines().count(), "{config}");
    let resolver = start(&site.node, &others.join("\n"));
    let reply = Dig::in_namespace(&site.node, resolver.address).query(&service_name("my-service"), "A");
    assert_eq!(reply.expect("a resolver that has started").status, "SERVFAIL");
    drop(resolver);
    let resolver = start(&site.node, config);
    assert_resolves(&Dig::in_namespace(&site.node, resolver.address), &internal_addresses());
    drop(resolver);
    site.signpost.stop();
}

#[test]
fn unbound_with_validation_as_in_the_documentation() {
    let site = ClusterNode::start();
    let (_parent, key) = start_signed_parent(&site.node);
    let stub = documented_block("docs/cluster-dns.md", "unbound", "");
    let exception = documented_block("docs/clients.md", "Zones without a delegation", "unbound, ");
    let config = format!(
        "server:\n  module-config: \"validator iterator\"\n  trust-anchor: \"my-domain.com. DNSKEY {key}\"\n\
         stub-zone:\n  name: my-domain.com\n  stub-addr: {PARENT}\n{stub}{exception}"
    );
    assert_needs_exception(site, &config, "domain-insecure", |node, text| {
        DnsServer::start_in(node, &DnsServerConfig::Unbound { text }, "127.0.0.1")
    });
}

#[test]
fn bind_with_validation_as_in_the_documentation() {
    let site = ClusterNode::start();
    let (_parent, key) = start_signed_parent(&site.node);
    let documented = documented_block("docs/clients.md", "Zones without a delegation", "BIND, ");
    let (numbers, key) = key.match_indices(' ').nth(2).map(|(at, _)| key.split_at(at)).expect("four fields");
    let config = format!(
        "{documented}trust-anchors {{ my-domain.com static-key {numbers} \"{key}\"; }};\n\
         zone \"my-domain.com\" {{ type static-stub; server-addresses {{ {PARENT}; }}; }};\n"
    );
    assert_needs_exception(site, &config, "validate-except", |node, text| {
        DnsServer::start_in(node, &DnsServerConfig::Bind { text }, "127.0.0.1")
    });
}

#[test]
fn dnsmasq_with_rebind_protection_as_in_the_documentation() {
    let documented = documented_block("docs/clients.md", "dnsmasq with rebind protection", "");
    let settings = "stop-dns-rebind\nconf-file=/dev/null\npid-file=\nuser=root\ngroup=\nno-resolv\nno-daemon\n";
    let arguments: Vec<String> = settings.lines().chain(documented.lines()).map(|line| format!("--{line}")).collect();
    ClusterNode::start().resolves(&DnsServerConfig::Dnsmasq { arguments: &arguments }, "127.0.0.1");
}

#[test]
fn haproxy_as_in_the_documentation() {
    let site = ClusterNode::with_zone_settings("  internalMode: nearest\n");
    let directory = tempfile::tempdir().expect("a temporary folder");
    let socket = directory.path().join("socket");
    let documented = documented_block("docs/clients.md", "HAProxy", "");
    let config = format!(
        "global\n    stats socket {}\ndefaults\n    timeout connect 1s\n    timeout client 1s\n    timeout server 1s\n\
         {documented}frontend clients\n    bind 127.0.0.1:2379\n    default_backend my-service\n",
        socket.display()
    );
    fs::write(directory.path().join("haproxy.cfg"), config).expect("a writable folder");
    let haproxy = Process::start(ProcessOptions {
        name: "haproxy",
        program: &system_program("haproxy"),
        arguments: ["-db", "-f", "haproxy.cfg"].map(String::from).to_vec(),
        directory: directory.path(),
        namespace: Some(&site.node),
    });
    // The fifth field of each line is the address of a server, or `-` or 0.0.0.0 if it has none.
    let addresses = || -> Result<Vec<String>, std::io::Error> {
        let mut stream = UnixStream::connect(&socket)?;
        stream.write_all(b"show servers state my-service\n")?;
        let mut state = String::new();
        stream.read_to_string(&mut state)?;
        let fields =
            state.lines().filter(|line| line.contains(" my-service ")).filter_map(|line| line.split(' ').nth(4));
        Ok(fields.filter(|address| !["-", "0.0.0.0"].contains(address)).map(str::to_owned).collect())
    };
    wait_for("the address of the nearest cluster", ANSWERS, || {
        haproxy.check_running()?;
        check_equal(addresses().map_err(|error| error.to_string())?, vec![CLUSTER_IP.to_owned()])
    });
    drop(haproxy);
    site.signpost.stop();
}

/// Signpost with the documented listener for proxies, and another host on which a documented proxy runs.
struct ProxySite {
    signpost: Signpost,
    proxy_host: NetworkNamespace,
    _hub: NetworkNamespace,
    _folder: TempDir,
}

/// Address at which the documented proxies listen.
const PROXY_LISTENER: &str = "192.0.2.1";
/// Address of a client of the proxy.
const PROXY_CLIENT: &str = "198.51.100.7";

impl ProxySite {
    fn start() -> ProxySite {
        let documented = documented_block("docs/proxies.md", "Listener", "");
        let documented: Value = serde_saphyr::from_str(&documented).expect("YAML");
        let listener = &documented["listeners"][0];
        assert_eq!(listener["addresses"][0], format!("{DOCUMENTED_ADDRESS}:53"));
        let (folder, mut setup) = write_example();
        setup.proxies = listener["proxyProtocol"].to_string();
        setup.sections = "queryLog: {oneIn: 1}\n".to_owned();
        let proxy =
            listener["proxyProtocol"][0].as_str().and_then(|cidr| cidr.strip_suffix("/32")).expect("an address");

        let hub = NetworkNamespace::new();
        hub.run(&format!("ip address add {DOCUMENTED_ADDRESS}/32 dev lo"));
        let proxy_host = hub.create_peer(7);
        hub.run(&format!("ip route add {proxy}/32 via 10.0.7.2"));
        proxy_host.run(&format!("ip address add {proxy}/32 dev hub"));
        proxy_host.run(&format!("ip route replace default via 10.0.7.1 src {proxy}"));
        for address in [PROXY_LISTENER, PROXY_CLIENT] {
            proxy_host.run(&format!("ip address add {address}/32 dev lo"));
        }
        let at = |address: &str, port| SocketAddr::new(address.parse().unwrap(), port);
        let ports = Ports {
            external: at(DOCUMENTED_ADDRESS, 53),
            internal: at("127.0.9.11", 53),
            admin: at("127.0.9.11", 8055),
        };
        let signpost = Signpost::spawn(&setup, ports, Some(&hub));
        // Clients that are not proxies can use the same listener without a header.
        let direct = Dig::in_namespace(&hub, ports.external);
        wait_for("a direct answer", START_TIMEOUT, || {
            signpost.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            check_equal(direct.query(ZONE, "SOA")?.status, "NOERROR".to_owned())
        });
        ProxySite { signpost, proxy_host, _hub: hub, _folder: folder }
    }

    /// Starts a proxy, queries it over these transports, and checks that Signpost logs the address of the client.
    fn passes_client_addresses(self, program: &Path, arguments: &[&str], config: &str, transports: &[&str]) {
        let directory = tempfile::tempdir().expect("a temporary folder");
        fs::write(directory.path().join("proxy.conf"), config).expect("a writable folder");
        let proxy = Process::start(ProcessOptions {
            name: "proxy",
            program,
            arguments: arguments.iter().map(ToString::to_string).collect(),
            directory: directory.path(),
            namespace: Some(&self.proxy_host),
        });
        let address = SocketAddr::new(PROXY_LISTENER.parse().unwrap(), 53);
        for transport in transports {
            let option = if *transport == "tcp" { "+tcp" } else { "+notcp" };
            let dig = Dig::in_namespace(&self.proxy_host, address).with("-b").with(PROXY_CLIENT).with(option);
            wait_for("an answer through the proxy", ANSWERS, || {
                proxy.check_running()?;
                check_equal(dig.address_set(&service_name("my-service"), "A")?, sorted_addresses(&INGRESS))
            });
            let (client, transport) = (format!("client={PROXY_CLIENT}:"), format!("transport=\"{transport}\""));
            wait_for("the client in the query log", ANSWERS, || {
                let log = fs::read_to_string(self.signpost.log_file()).map_err(|error| error.to_string())?;
                let is_logged = log.lines().any(|line| line.contains(&client) && line.contains(&transport));
                if is_logged { Ok(()) } else { Err(log) }
            });
        }
        drop(proxy);
        self.signpost.stop();
    }
}

#[test]
fn dnsdist_as_in_the_documentation() {
    let config = documented_block("docs/proxies.md", "dnsdist", "");
    let arguments = ["--supervised", "--disable-syslog", "--config", "proxy.conf"];
    ProxySite::start().passes_client_addresses(Path::new("dnsdist"), &arguments, &config, &["udp", "tcp"]);
}

#[test]
fn haproxy_in_front_of_signpost_as_in_the_documentation() {
    let config = documented_block("docs/proxies.md", "HAProxy", "");
    let arguments = ["-db", "-f", "proxy.conf"];
    ProxySite::start().passes_client_addresses(&system_program("haproxy"), &arguments, &config, &["tcp"]);
}

#[test]
fn a_delegation_as_in_the_readme() {
    let records = documented_block("README.md", "Delegate a zone", "");
    let glue: Vec<(String, String)> = records
        .lines()
        .filter_map(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [name, "A", address] = words[..] else { return None };
            Some((name.split('.').next()?.to_owned(), address.to_owned()))
        })
        .collect();
    assert_eq!(glue.len(), 2, "{records}");
    let (_folder, mut setup) = write_example();
    setup.name_servers = glue.clone();
    let namespace = NetworkNamespace::new();
    let instances: Vec<Signpost> = glue
        .iter()
        .map(|(_, address)| {
            namespace.run(&format!("ip address add {address}/32 dev lo"));
            let at = |port| SocketAddr::new(address.parse().unwrap(), port);
            Signpost::spawn(&setup, Ports { external: at(53), internal: at(8054), admin: at(8055) }, Some(&namespace))
        })
        .collect();
    for instance in &instances {
        let dig = Dig::in_namespace(&namespace, instance.ports.external);
        wait_for("an authoritative answer", START_TIMEOUT, || {
            instance.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            check_equal(dig.query(ZONE, "SOA")?.status, "NOERROR".to_owned())
        });
    }
    let delegation = Delegation::with_records(&namespace, &records);
    assert_resolves(&Dig::in_namespace(&namespace, delegation.resolver.address), &INGRESS);
    instances.into_iter().for_each(Signpost::stop);
}

const COOKIE_SECRET: &str = "e5e973e5a6b2a43f48e7dc849e37bfcf";

/// Starts Signpost with [`COOKIE_SECRET`]. The first value is the directory with the secret and the manifests.
fn start_with_cookie_secret() -> (TempDir, Signpost) {
    let (folder, mut setup) = write_example();
    let secrets = folder.path().join("cookie-secrets");
    fs::write(&secrets, format!("{COOKIE_SECRET}\n")).expect("a writable folder");
    setup.sections = format!("cookies: {{secretFile: '{}'}}\n", secrets.display());
    let signpost = Signpost::start(&setup);
    (folder, signpost)
}

/// BIND and Signpost with the same secret accept each other's cookies, as instances behind one address must.
#[test]
fn bind_and_signpost_share_cookies() {
    const OTHER_SECRET: &str = "445536bcd2513298075a5d379663c962";
    let (folder, signpost) = start_with_cookie_secret();
    let start_bind = |secret: &str| {
        let text = format!(
            "options {{ recursion no; cookie-algorithm siphash24; cookie-secret \"{secret}\"; require-server-cookie yes; }};\n"
        );
        DnsServer::start(&DnsServerConfig::Bind { text: &text })
    };
    // `+nobadcookie`: dig does not repeat the query.
    let query = |server: SocketAddr, cookie: &str| {
        let dig = Dig::at(server).with(&format!("+cookie={cookie}")).with("+nobadcookie");
        let reply = dig.query(&service_name("my-service"), "A").expect("an answer");
        let cookie = reply.cookie.clone().unwrap_or_else(|| panic!("no cookie: {reply:?}"));
        let cookie = cookie.strip_suffix(" (good)").unwrap_or_else(|| panic!("dig rejects the cookie: {reply:?}"));
        (reply.status, cookie.to_owned())
    };
    const CLIENT_COOKIE: &str = "0102030405060708";
    let bind = start_bind(COOKIE_SECRET);
    let (status, from_signpost) = query(signpost.ports.external, CLIENT_COOKIE);
    assert_eq!((status.as_str(), from_signpost.len()), ("NOERROR", 48));
    let (status, from_bind) = query(bind.address, CLIENT_COOKIE);
    assert_eq!(status, "BADCOOKIE", "BIND requires a server cookie");
    assert_eq!(query(bind.address, &from_signpost).0, "REFUSED", "BIND accepts the cookie; it has no zone");
    // Signpost returns a valid cookie unchanged, and replaces others.
    assert_eq!(query(signpost.ports.external, &from_bind), ("NOERROR".to_owned(), from_bind));
    drop(bind);
    let stranger = start_bind(OTHER_SECRET);
    assert_eq!(query(stranger.address, &from_signpost).0, "BADCOOKIE");
    let (_, from_stranger) = query(stranger.address, CLIENT_COOKIE);
    assert_ne!(query(signpost.ports.external, &from_stranger).1, from_stranger);
    // A reload reads the secrets again.
    let secrets = format!("{OTHER_SECRET}\n{COOKIE_SECRET}\n");
    fs::write(folder.path().join("cookie-secrets"), secrets).expect("a writable folder");
    signpost.reload();
    assert_eq!(query(signpost.ports.external, &from_stranger).1, from_stranger);

    // A query for a cookie alone (RFC 7873 section 5.4).
    let dig = Dig::at(signpost.ports.external).with("+cookie").with("+header-only");
    let reply = dig.query(ZONE, "A").expect("an answer");
    assert!(reply.status == "NOERROR" && reply.cookie.is_some_and(|cookie| cookie.ends_with(" (good)")));
    drop(stranger);
    signpost.stop();
}

/// Relay between a resolver and a server that records the cookies of both.
struct CookieRelay {
    address: SocketAddr,
    cookies: Arc<Mutex<RelayedCookies>>,
    stop: Arc<AtomicBool>,
    thread: Option<thread::JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct RelayedCookies {
    queries: Vec<Vec<u8>>,
    responses: Vec<Vec<u8>>,
}

impl CookieRelay {
    fn start(server: SocketAddr) -> CookieRelay {
        let bind = || UdpSocket::bind("127.0.0.1:0").expect("127.0.0.1 has a free port");
        let (client_side, server_side) = (bind(), bind());
        server_side.connect(server).expect("a reachable server");
        for socket in [&client_side, &server_side] {
            socket.set_read_timeout(Some(Duration::from_millis(200))).expect("a valid time-out");
        }
        let address = client_side.local_addr().expect("a bound socket");
        let (cookies, stop) = (Arc::<Mutex<RelayedCookies>>::default(), Arc::<AtomicBool>::default());
        let (recorded, stopped) = (cookies.clone(), stop.clone());
        let thread = thread::spawn(move || {
            let mut buffer = [0; 4096];
            while !stopped.load(Ordering::Relaxed) {
                let Ok((length, resolver)) = client_side.recv_from(&mut buffer) else { continue };
                recorded.lock().unwrap().queries.extend(cookie(&buffer[..length]));
                server_side.send(&buffer[..length]).expect("the server listens");
                let Ok(length) = server_side.recv(&mut buffer) else { continue };
                recorded.lock().unwrap().responses.extend(cookie(&buffer[..length]));
                client_side.send_to(&buffer[..length], resolver).expect("the resolver listens");
            }
        });
        CookieRelay { address, cookies, stop, thread: Some(thread) }
    }
}

impl Drop for CookieRelay {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let ended = self.thread.take().map(thread::JoinHandle::join);
        assert!(thread::panicking() || matches!(ended, Some(Ok(()))), "the relay failed");
    }
}

/// Returns the value of the message's COOKIE option.
fn cookie(message: &[u8]) -> Option<Vec<u8>> {
    use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
    let message = hickory_proto::op::Message::from_vec(message).expect("a valid message");
    match message.edns.as_ref()?.option(EdnsCode::Cookie)? {
        EdnsOption::Unknown(_, value) => Some(value.clone()),
        other => panic!("unexpected type of a cookie: {other:?}"),
    }
}

#[test]
fn bind_returns_the_cookies_that_it_receives() {
    let (_folder, signpost) = start_with_cookie_secret();
    let relay = CookieRelay::start(signpost.ports.external);
    let text = format!(
        "options {{ recursion yes; dnssec-validation no; }};\n\
         zone \"{ZONE}\" {{ type forward; forward only; forwarders {{ {} port {}; }}; }};\n",
        relay.address.ip(),
        relay.address.port()
    );
    let resolver = DnsServer::start(&DnsServerConfig::Bind { text: &text });
    let dig = Dig::at(resolver.address);
    for name in ["my-service", "other-service"] {
        wait_for("an answer from BIND", ANSWERS, || {
            check_equal(dig.address_set(&service_name(name), "A")?, sorted_addresses(&INGRESS))
        });
    }
    let cookies = relay.cookies.lock().unwrap();
    let RelayedCookies { queries, responses } = &*cookies;
    assert!(responses.iter().all(|cookie| cookie.len() == 24), "{cookies:?}");
    assert!(queries.last().is_some_and(|cookie| responses.contains(cookie)), "{cookies:?}");
    drop(cookies);
    drop((resolver, relay));
    signpost.stop();
}
