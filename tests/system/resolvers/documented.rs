//! Resolvers and proxies with the configurations of the documentation, as written there.

use std::fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::Value;
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::resolvers::{Delegation, DnsServer, DnsServerConfig, system_program};
use signpost_testkit::signpost::{Ports, START_TIMEOUT, Signpost, ZONE};
use signpost_testkit::{check_equal, repository, wait_for};
use tempfile::TempDir;

use super::{ANSWERS, CLUSTER_IP, INGRESS, assert_resolves, internal_addresses, service_name, write_example};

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
    let text = documented_block("docs/setup.md", FORWARDING_SECTION, "ConfigMap `coredns`");
    ClusterNode::start().resolves(&DnsServerConfig::Corefile { text: &text }, "127.0.0.1");
}

#[test]
fn unbound_as_in_the_documentation() {
    let text = documented_block("docs/clients.md", "unbound", "");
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
    let text = documented_block("docs/clients.md", "NodeLocal DNSCache", "") + &rest;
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
    let map: Value = serde_saphyr::from_str(&documented_block("docs/clients.md", "kube-dns", "")).expect("YAML");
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

#[test]
fn coredns_with_a_fallback_as_in_the_documentation() {
    let site = ClusterNode::start();
    // The listener for the Internet stands for the node's resolvers. Without a cache, each query shows the current upstream.
    let corefile = documented_block("docs/clients.md", "CoreDNS with a fallback", "")
        .replace("/etc/resolv.conf", &site.signpost.ports.external.to_string())
        .replace("cache 30", "bind 127.0.0.1");
    let resolver = DnsServer::start_in(&site.hub, &DnsServerConfig::Corefile { text: &corefile }, "127.0.0.1");
    let dig = Dig::in_namespace(&site.hub, resolver.address);
    let name = service_name("my-service");
    let internal = sorted_addresses(&internal_addresses());
    let iptables = system_program("iptables");
    let filter = format!("{} --append INPUT --destination {DOCUMENTED_ADDRESS} --protocol udp", iptables.display());

    site.hub.run(&format!("{filter} --match statistic --mode nth --every 1000 --packet 0 --jump DROP"));
    assert_eq!(dig.address_set(&name, "A").as_ref(), Ok(&internal), "one lost packet causes no fallback");

    // kube-proxy has such a rule for a Service without pods.
    site.hub.run(&format!("{filter} --jump REJECT"));
    for _ in 0..5 {
        assert_eq!(dig.address_set(&name, "A"), Ok(sorted_addresses(&INGRESS)));
    }

    site.hub.run(&format!("{} --flush", iptables.display()));
    wait_for("the internal answer", ANSWERS, || check_equal(dig.address_set(&name, "A")?, internal.clone()));
    drop(resolver);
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
    let stub = documented_block("docs/clients.md", "unbound", "");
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
        let documented = documented_block("docs/transports.md", "Behind a proxy", "");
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
            let client = format!("client={PROXY_CLIENT}:");
            let transport = format!("transport=\"{transport}\"");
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
    let config = documented_block("docs/transports.md", "Behind dnsdist", "");
    let arguments = ["--supervised", "--disable-syslog", "--config", "proxy.conf"];
    ProxySite::start().passes_client_addresses(Path::new("dnsdist"), &arguments, &config, &["udp", "tcp"]);
}

#[test]
fn haproxy_in_front_of_signpost_as_in_the_documentation() {
    let config = documented_block("docs/transports.md", "Behind HAProxy", "");
    let arguments = ["-db", "-f", "proxy.conf"];
    ProxySite::start().passes_client_addresses(&system_program("haproxy"), &arguments, &config, &["tcp"]);
}

#[test]
fn a_delegation_as_in_the_readme() {
    let records = documented_block("docs/setup.md", "Delegate a zone", "");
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
