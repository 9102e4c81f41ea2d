//! Takeover of a signed zone's names from another ExternalDNS, and the failover of many names.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use signpost_testkit::cluster::{Cluster, Controllers, User, testbed_directory};
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::Process;
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::sandbox::{RESOLVER, Sandbox};
use signpost_testkit::signpost::program;
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::{check_equal, wait_for};

use super::provider::{BIND_FLAGS, documented_commands, install_crd, service, slice, start_publish};

const DEADLINE: Duration = Duration::from_secs(180);
/// Number of the names n1, n2 and so on. Their records at the provider are right, but were made by hand.
const NAMES: usize = 300;
/// Load balancers of the clusters.
const BERLIN: &str = "104.16.1.1";
const OREGON: &str = "104.16.2.1";
const PARIS: &str = "104.16.3.1";
const HOSTNAME: &str = "external-dns.kubernetes.io/hostname";
const OLD_EXTERNAL_DNS: &str = "external-dns --source=service --policy=sync --events --txt-owner-id=berlin --domain-filter=example.com --provider=aws";
const APEX: &str = "$TTL 1\n@ SOA ns host 1 3600 600 86400 1\n@ 3600 NS ns\nns 3600 A 127.0.0.1\n";
/// Zone of the provider, and zone with the host name of a load balancer.
const ZONES: [&str; 2] = ["example.com", "example.net"];
/// n1 also has an AAAA record, as the twin of an alias record has. n2 has the mark of another owner.
const RECORDS: &str = "n1 AAAA 2606:4700::1\n_own-a.n2 TXT \"heritage=external-dns,external-dns/owner=other\"\n";

/// BIND with the signed [`ZONES`], and three clusters. Only berlin has an API server, which is also the hub.
struct Site {
    _bind: DnsServer,
    _tunnel: Tunnel,
    berlin: Cluster,
    sandbox: Sandbox,
}

impl Site {
    fn start() -> Site {
        let berlin = Cluster::start_with("berlin", Controllers::None);
        let sandbox = Sandbox::with_namespace(NetworkNamespace::privileged());
        install_crd(&berlin);
        sandbox.shell("ip route add local 104.16.0.0/16 dev lo; mkdir oregon paris").expect("a route and directories");
        let manifest = |name: &str, hosts: &str, address: &str| {
            let service = service(name, &format!("signpost.dev/hostname: '{hosts}'"));
            format!("{service}status: {{loadBalancer: {{ingress: [{{ip: {address}}}]}}}}\n")
        };
        let mut records = format!("{APEX}{RECORDS}");
        for (cluster, address) in [("oregon", OREGON), ("paris", PARIS)] {
            let services = (1..=NAMES).map(|n| manifest(&format!("n{n}"), &format!("n{n}.example.com"), address));
            sandbox.write(&format!("{cluster}/many.yaml"), &String::from_iter(services));
            records.extend((1..=NAMES).map(|n| format!("n{n} A {address}\n")));
        }
        sandbox
            .write("oregon/web.yaml", &manifest("web", "shop.example.com,*.apps.example.com,www.example.com", OREGON));
        sandbox.write("example.com.zone", &records);
        let config = format!(
            "zones: [{{name: example.com, schema: hosts, claims: [{{suffix: example.com, namespaces: all}}]}}]\n\
             clusters: [{{name: berlin, kubeconfig: {:?}}}, {{name: oregon, manifests: oregon}}, {{name: paris, manifests: paris}}]\n\
             publish: {{cluster: berlin}}\nhealth: {{quorum: local}}\nresolvers: ['127.0.0.1:53']\n",
            berlin.kubeconfig_for(User::Admin)
        );
        sandbox.write("signpost.yaml", &config);
        sandbox.write("example.net.zone", &format!("{APEX}lb 60 A {BERLIN}\n"));
        let mut text =
            "options { recursion no; dnssec-validation no; notify no; allow-transfer { any; }; };\n".to_owned();
        for zone in ZONES {
            let file = sandbox.path(&format!("{zone}.zone"));
            text += &format!(
                "zone {zone} {{ type primary; file {file:?}; dnssec-policy default; allow-update {{ any; }}; }};\n"
            );
        }
        let _bind = DnsServer::start_in(&sandbox.namespace, &DnsServerConfig::Bind { text: &text }, "127.0.0.1");
        for zone in ZONES {
            let verify = format!("dig @127.0.0.1 +onesoa {zone} AXFR > signed; dnssec-verify -z -o {zone} signed");
            wait_for("the signatures", DEADLINE, || sandbox.shell(&verify));
        }
        Site {
            _bind,
            _tunnel: Tunnel::start(&sandbox.namespace, berlin.address, berlin.address.port()),
            berlin,
            sandbox,
        }
    }

    fn start_load_balancer(&self, address: &str) -> Process {
        start_backend(&self.sandbox.namespace, self.sandbox.directory.path(), address, &format!("{address}:8080"))
    }

    fn start_external_dns(&self, name: &str, command: &str) -> Process {
        let command = command.replace("--provider=aws", BIND_FLAGS);
        let kubeconfig = self.berlin.kubeconfig_for(User::Admin);
        let flags = format!("--rfc2136-min-ttl=1s --metrics-address=127.0.0.1:0 --kubeconfig={kubeconfig:?}");
        self.sandbox.spawn(name, &format!("{:?}/{command} {flags}", testbed_directory()))
    }

    /// Starts unbound. Its cache is short, so that it hides no gap.
    fn start_validator(&self) -> DnsServer {
        let mut text = "  module-config: \"validator iterator\"\n  aggressive-nsec: yes\n  cache-max-ttl: 1\n  \
                        infra-cache-min-rtt: 5000\n"
            .to_owned();
        for zone in ZONES {
            let key = self.shell(&format!("dig @127.0.0.1 +short +nosplit {zone} DNSKEY"));
            text += &format!("server:\n  trust-anchor: \"{zone}. DNSKEY {key}\"\n");
            text += &format!("stub-zone:\n  name: {zone}\n  stub-addr: 127.0.0.1\n");
        }
        DnsServer::start_in(&self.sandbox.namespace, &DnsServerConfig::Unbound { text: &text }, RESOLVER)
    }

    /// Runs a script in which `signpost` is the program under test.
    fn shell(&self, script: &str) -> String {
        let result = self.sandbox.shell(&format!("signpost() {{ {:?} \"$@\"; }}\n{script}", program()));
        result.unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    /// Waits for a report of `diagnose` that has `text`.
    fn wait_for_report(&self, text: &str) -> String {
        wait_for(text, DEADLINE, || {
            let report = self.shell("signpost diagnose || true");
            let findings = report.lines().filter(|line| !line.starts_with(' ') && !line.contains("never change n"));
            if report.contains(text) { Ok(report.clone()) } else { Err(Vec::from_iter(findings).join("\n")) }
        })
    }

    /// Makes the changes that `diagnose` prints.
    fn take_over(&self) {
        self.shell(&documented_commands("Take over existing names").join("\n"));
        self.shell("(echo server 127.0.0.1; echo zone example.com; cat takeover.txt) | nsupdate -v");
        self.wait_for_report("not owned: 0, different: 0");
    }

    /// Waits until the provider has these sorted records for a name, which `writer` has to change.
    fn wait_for_answer(&self, writer: &Process, name: &str, expected: &[&str]) {
        wait_for(name, DEADLINE, || {
            writer.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            let found = self.sandbox.shell(&format!("dig @127.0.0.1 +short {name}.example.com | sort"))?;
            check_equal(found, expected.join("\n")).map_err(|error| format!("{error}\n{}", writer.log()))
        });
    }

    /// Waits until the number of the provider's names n1, n2 and so on with oregon's address is `count`.
    fn wait_for_names_with_oregon(&self, count: usize) {
        wait_for("the address of oregon", DEADLINE, || {
            let zone = self.sandbox.shell("dig @127.0.0.1 +nocrypto example.com AXFR")?;
            let names =
                |address: &str| zone.lines().filter(|line| line.starts_with('n') && line.ends_with(address)).count();
            check_equal((names(OREGON), names(PARIS)), (count, NAMES))
        });
    }
}

/// Asks the resolver until the sender of `stop` is dropped. Returns the number of answers, all with validated addresses.
fn query_continuously(stop: Receiver<()>) -> usize {
    let names = ["shop", "x.apps", "www", "stays", "n1", "n2", "n300"].into_iter().cycle();
    let ask = |name: &&str| {
        let mut query = Message::query();
        let name = Name::from_ascii(format!("{name}.example.com.")).expect("a name");
        (query.metadata.recursion_desired, query.metadata.authentic_data) = (true, true);
        let query = query.add_query(Query::query(name, RecordType::A)).to_vec().expect("a valid query");
        let mut stream = TcpStream::connect((RESOLVER, 53)).expect("the resolver runs");
        let mut length = [0; 2];
        stream.write_all(&[&(query.len() as u16).to_be_bytes(), &query[..]].concat()).expect("the resolver runs");
        stream.set_read_timeout(Some(DEADLINE)).and_then(|()| stream.read_exact(&mut length)).expect("a response");
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut response).expect("a response");
        let response = Message::from_vec(&response).expect("a valid response");
        let has_address = response.answers.iter().any(|record| record.record_type() == RecordType::A);
        assert!(response.metadata.authentic_data && has_address, "failed answer: {response}");
    };
    names
        .take_while(|_| stop.recv_timeout(Duration::from_millis(25)) == Err(RecvTimeoutError::Timeout))
        .inspect(ask)
        .count()
}

#[test]
fn names_move_from_another_external_dns_and_fail_over_without_a_failed_answer() {
    let site = Site::start();
    let services = [
        slice("web", true),
        slice("alias", true),
        service("web", &format!("{HOSTNAME}: 'shop.example.com,*.apps.example.com'")),
        service("alias", &format!("{HOSTNAME}: www.example.com, external-dns.kubernetes.io/target: lb.example.net")),
        service("stays", &format!("{HOSTNAME}: stays.example.com, signpost.dev/exclude: 'true'")),
    ];
    site.berlin.apply(&format!("apiVersion: v1\nkind: Namespace\nmetadata: {{name: shop}}\n{}", services.concat()));
    ["web", "alias", "stays"].iter().for_each(|name| site.berlin.set_ingress("shop", name, &[BERLIN]));
    let old = site.start_external_dns("old", OLD_EXTERNAL_DNS);
    ["shop", "x.apps", "stays"].iter().for_each(|name| site.wait_for_answer(&old, name, &[BERLIN]));
    site.wait_for_answer(&old, "www", &["lb.example.net."]);
    let _validator = site.start_validator();
    let namespace = &site.sandbox.namespace;
    thread::scope(|scope| {
        let (running, stop) = mpsc::channel();
        let client = scope.spawn(move || namespace.enter(move || query_continuously(stop)));
        follow_the_documentation(&site, old);
        drop(running);
        let answers = client.join().expect("no answer fails");
        println!("{answers} validated answers");
        assert!(answers > 7);
    });
}

fn follow_the_documentation(site: &Site, old: Process) {
    let [_berlin, oregon, _paris] = [BERLIN, OREGON, PARIS].map(|address| site.start_load_balancer(address));
    let _publish = start_publish(site.sandbox.directory.path(), Some(&site.sandbox.namespace));
    let command = documented_commands("Run ExternalDNS").remove(0);
    let new = site.start_external_dns("new", &command);
    let report = site.wait_for_report(&format!("not owned: {}, different: 0", NAMES + 3));
    for obstacle in [
        "n300.example.com: its A records lack the TXT record _own-a.n300.example.com.",
        "*.apps.example.com: its A records lack the TXT record _own-a._wildcard.apps.example.com.",
        "www.example.com: it has a CNAME record.",
        "n2.example.com: the TXT record _own-a.n2.example.com is \"heritage=external-dns,external-dns/owner=other\"",
    ] {
        assert!(
            report.contains(&format!("FAILED  zone example.com.: ExternalDNS will never change {obstacle}")),
            "{obstacle}"
        );
    }

    drop(old);
    let exclusions = ["shop", "apps", "www"].map(|name| format!(" --exclude-domains={name}.example.com")).concat();
    let old = site.start_external_dns("old", &format!("{OLD_EXTERNAL_DNS}{exclusions}"));
    site.take_over();
    // The old ExternalDNS still writes its other names, and only those.
    site.berlin.set_ingress("shop", "stays", &[PARIS]);
    site.wait_for_answer(&old, "stays", &[PARIS]);
    ["shop", "x.apps", "www"].iter().for_each(|name| site.wait_for_answer(&new, name, &[BERLIN, OREGON]));
    assert_eq!(site.shell("dig @127.0.0.1 +short n1.example.com AAAA"), "");

    drop(oregon);
    site.wait_for_names_with_oregon(0);
    ["shop", "x.apps", "www"].iter().for_each(|name| site.wait_for_answer(&new, name, &[BERLIN]));
    // The time depends on the machine, but the rate limit of ExternalDNS must not add to it.
    let burst = site.shell("grep -oE 'KubeAPIBurst:[0-9]+' new.log | cut -d : -f 2");
    assert!(burst.parse().is_ok_and(|burst: usize| burst >= NAMES), "{burst}");

    // The rollback.
    drop((old, new));
    site.berlin.set_ingress("shop", "web", &[PARIS]);
    site.shell(
        "printf 'server 127.0.0.1\nzone example.com\nupdate delete www.example.com A\n\
         update add www.example.com 1 CNAME lb.example.net\nsend\n' | nsupdate -v",
    );
    let old = site.start_external_dns("old", OLD_EXTERNAL_DNS);
    ["shop", "x.apps"].iter().for_each(|name| site.wait_for_answer(&old, name, &[PARIS]));
}

/// Prints the times from the end of a load balancer until the provider has its address in no name.
#[test]
#[ignore = "measures times: run it alone"]
fn manual_a_dead_address_leaves_300_names_within_10_seconds() {
    signpost_testkit::disable_backoff();
    let site = Site::start();
    let _paris = site.start_load_balancer(PARIS);
    let documented = documented_commands("Run ExternalDNS").remove(0);
    let measure = |command: &str| {
        let oregon = site.start_load_balancer(OREGON);
        let publish = start_publish(site.sandbox.directory.path(), Some(&site.sandbox.namespace));
        let preparing = site.start_external_dns("preparing", &documented);
        site.wait_for_report(&format!("compared {} names", NAMES + 3));
        site.wait_for_names_with_oregon(NAMES);
        site.take_over();
        drop(preparing);
        site.sandbox.write("new.log", "");
        let external_dns = site.start_external_dns("new", command);
        let wait_for_log =
            |text: &str| wait_for(text, DEADLINE, || check_equal(external_dns.log().contains(text), true));
        wait_for_log("already up to date");
        // A pending run of ExternalDNS would shorten the time.
        thread::sleep(Duration::from_secs(8));
        site.sandbox.write("publish.log", "");
        let start = Instant::now();
        drop(oregon);
        wait_for("the verdict", DEADLINE, || check_equal(publish.log().contains("oregon stops serving"), true));
        let verdict = start.elapsed();
        // Zone transfers take CPU time from the measured programs, so they start late.
        wait_for_log("Removing RR");
        let first = start.elapsed();
        site.wait_for_names_with_oregon(0);
        let last = start.elapsed();
        println!("logged after {verdict:.1?}, first name after {first:.1?}, last one after {last:.1?}: {command}");
        publish.terminate(DEADLINE);
        last
    };
    let mut times = [(); 3].map(|()| measure(&documented));
    measure(&Vec::from_iter(documented.split(' ').filter(|flag| !flag.starts_with("--kube-api-"))).join(" "));
    times.sort();
    assert!(times[1] < Duration::from_secs(10), "{times:?}");
}
