//! Real clients of host names: a browser and an ACME client. They use `config/hosts.yaml` through unbound.

mod acme;
mod browser;

use std::fs;
use std::ops::Deref;
use std::path::Path;

use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::sandbox::{DEADLINE, RESOLVER, Sandbox};
use signpost_testkit::signpost::program;
use signpost_testkit::{loopback, repository, wait_for};

/// Address of the server with the zone acme.example.net.
const CHALLENGE_SERVER: &str = "127.0.9.2";
/// Addresses of the example's Gateways in Virginia and Ireland. The shop in Tokyo is not ready.
const READY_GATEWAYS: [&str; 2] = ["104.16.1.1", "104.16.2.1"];

/// Isolated network with Signpost and a resolver. Fields are dropped in this order.
struct Network {
    resolver: DnsServer,
    _signpost: Process,
    sandbox: Sandbox,
}

impl Network {
    /// Starts `config/hosts.yaml`, with `zone_setting` as a further line of its zone.
    fn start(zone_setting: &str) -> Network {
        let sandbox = Sandbox::default();
        let Sandbox { namespace, directory } = &sandbox;
        let examples = repository().join("config");
        let config = fs::read_to_string(examples.join("hosts.yaml"))
            .expect("the example is readable")
            .replace("file: ", &format!("{zone_setting}\n    file: {}/", examples.display()))
            .replace("manifests: ", &format!("manifests: {}/", examples.display()));
        sandbox.write("hosts.yaml", &config);
        let signpost = Process::start(ProcessOptions {
            name: "signpost",
            program: Path::new(program()),
            arguments: ["serve", "--config", "hosts.yaml"].map(String::from).to_vec(),
            directory: directory.path(),
            namespace: Some(namespace),
        });
        wait_for("an answer of Signpost", DEADLINE, || {
            signpost.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            Dig::in_namespace(namespace, loopback(8053)).addresses("shop.example.com", "A")
        });
        // With strict minimisation, unbound believes NXDOMAIN for a name above the question.
        let text = format!(
            "  qname-minimisation-strict: yes\n\
             stub-zone:\n  name: example.com\n  stub-addr: 127.0.0.1@8053\n\
             stub-zone:\n  name: acme.example.net\n  stub-addr: {CHALLENGE_SERVER}\n"
        );
        let resolver = DnsServer::start_in(namespace, &DnsServerConfig::Unbound { text: &text }, RESOLVER);
        Network { resolver, _signpost: signpost, sandbox }
    }

    /// Returns a client of the resolver.
    fn dig(&self) -> Dig<'_> {
        Dig::in_namespace(&self.namespace, self.resolver.address)
    }
}

impl Deref for Network {
    type Target = Sandbox;

    fn deref(&self) -> &Sandbox {
        &self.sandbox
    }
}

#[test]
fn the_example_answers_as_its_comments_say() {
    let network = Network::start("");
    let [virginia, ireland] = READY_GATEWAYS;
    let signpost = |port| Dig::in_namespace(&network.namespace, loopback(port));
    let ordered = |dig: Dig<'_>| -> Vec<String> {
        dig.addresses("shop.example.com", "A").expect("an answer").iter().map(ToString::to_string).collect()
    };
    assert_eq!(ordered(signpost(8053).with("+subnet=192.0.2.0/24")), [virginia, ireland]);
    assert_eq!(ordered(signpost(8053).with("+subnet=198.51.100.0/24")), [ireland, virginia]);
    assert_eq!(ordered(signpost(8053).with("+subnet=203.0.113.0/24")), [ireland, virginia]);
    assert_eq!(ordered(signpost(8054)), [ireland, virginia]);
    for (name, address) in [("blog", "104.16.2.20"), ("pr-17.preview", virginia), ("mqtt", "104.16.3.30")] {
        let addresses = network.dig().address_set(&format!("{name}.example.com"), "A");
        assert_eq!(addresses, Ok(sorted_addresses(&[address])), "{name}");
    }
    let https = signpost(8053).with("+subnet=198.51.100.0/24").query("shop.example.com", "HTTPS").expect("an answer");
    let expected = [format!("1 . alpn=\"h2\" ipv4hint={ireland}"), format!("2 . alpn=\"h2\" ipv4hint={virginia}")];
    assert_eq!(https.data(), expected);
}
