//! Real ACME clients store their challenges in two instances, each of which writes to its own cluster.

use std::thread;

use base64::prelude::{BASE64_STANDARD, Engine};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::{Name, RData, Record, RecordType, TSigner};
use signpost_testkit::cluster::{Cluster, User};
use signpost_testkit::dig::Dig;
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::sandbox::{DEADLINE, RESOLVER, Sandbox};
use signpost_testkit::shared::FixtureGuard;
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, ZONE, metric};
use signpost_testkit::tunnel::Tunnel;
use signpost_testkit::{check_equal, loopback, wait_for};

const KEYS: [&str; 2] = ["first", "second"];
/// Addresses of the instances.
const SERVERS: [&str; 2] = ["127.0.9.1", "127.0.9.2"];
const UPDATE_PORT: u16 = 8054;

/// Two clusters, and a network from which they are reachable.
struct Federation {
    tunnels: [Tunnel; 2],
    sandbox: Sandbox,
    clusters: FixtureGuard<[Cluster; 2]>,
}

impl Federation {
    fn start() -> Federation {
        let clusters = crate::shared::two_clusters();
        let sandbox = Sandbox::default();
        sandbox.shell("tsig-keygen first > first.key; openssl rand -base64 32 > second.key").expect("two keys");
        let tunnels = [0, 1].map(|n| Tunnel::start(&sandbox.namespace, clusters[n].address, 7_000 + n as u16));
        Federation { tunnels, sandbox, clusters }
    }

    /// Starts the instance of the cluster `own`, which uses that cluster as `user`.
    fn start_instance(&self, own: usize, user: User) -> Signpost {
        let kubeconfig = |n: usize| {
            self.clusters[n].kubeconfig_through_as(self.tunnels[n].address, if n == own { user } else { User::Reader })
        };
        let mut setup =
            Setup::new(vec![MemberSource::Kubeconfig(kubeconfig(0)), MemberSource::Kubeconfig(kubeconfig(1))]);
        setup.name_servers = (1..).zip(SERVERS).map(|(n, address)| (format!("ns{n}"), address.to_owned())).collect();
        let key = |name| {
            format!(
                "{{name: {name}, secretFile: '{}.key', suffixes: [shop.{ZONE}]}}",
                self.sandbox.path(name).display()
            )
        };
        let acme = format!("{{listen: '{}:{UPDATE_PORT}', keys: [{}]}}", SERVERS[own], KEYS.map(key).join(", "));
        setup.sections = format!("cluster: cluster-{}\nacme: {acme}\n", own + 1);
        let external = format!("{}:53", SERVERS[own]).parse().expect("an address");
        let ports = Ports { external, internal: loopback(5_300 + own as u16), admin: loopback(5_310 + own as u16) };
        let instance = Signpost::spawn(&setup, ports, Some(&self.sandbox.namespace));
        wait_for("readiness", DEADLINE, || {
            check_equal(&*instance.http_get_in(&self.sandbox.namespace, "/readyz")?, "ok\n")
        });
        instance
    }

    /// Runs one command of nsupdate with the first key. Without `zone`, nsupdate starts with a signed SOA query.
    fn nsupdate(&self, server: usize, options: &str, command: &str) -> Result<String, String> {
        let script = format!("server {} {UPDATE_PORT}\nupdate {command}\nsend", SERVERS[server]);
        self.sandbox.shell(&format!("echo '{script}' | nsupdate {options} -k first.key"))
    }

    /// Stores an addition with the first key in the first cluster, as an instance did `days` ago.
    fn store_old_value(&self, name: &str, value: &str, days: i64) {
        let parse = |name: &str| Name::from_ascii(format!("{name}.")).expect("a valid name");
        let secret = self.sandbox.shell("grep -o '[A-Za-z0-9+/]*=' first.key").expect("the secret");
        let secret = BASE64_STANDARD.decode(secret).expect("base64");
        let signer = TSigner::new(secret, TsigAlgorithm::HmacSha256, parse("first"), 300).expect("a known algorithm");
        let time = jiff::Timestamp::now().as_second() - days * 86_400;
        let mut message = Message::new(1, MessageType::Query, OpCode::Update);
        message.add_query(Query::query(parse(ZONE), RecordType::SOA));
        message.add_authorities([Record::from_rdata(parse(name), 60, RData::TXT(TXT::new(vec![value.to_owned()])))]);
        message.finalize(&signer, time as u64).expect("a signature");
        let text = BASE64_STANDARD.encode(message.to_vec().expect("a valid message"));
        let patch = format!(r#"{{"data": {{"{time}000.{value}": "{text}"}}}}"#);
        self.clusters[0].kubectl(&["-n", "signpost", "patch", "configmap", "acme.first", "--type=merge", "-p", &patch]);
    }

    fn wait_for_values(&self, instance: &Signpost, name: &str, expected: &[&str]) {
        let dig = Dig::in_namespace(&self.sandbox.namespace, instance.ports.external);
        let expected = Vec::from_iter(expected.iter().map(|value| format!("\"{value}\"")));
        wait_for("the challenges", DEADLINE, || check_equal(&dig.query(name, "TXT")?.data(), &expected));
    }

    fn wait_for_result(&self, instance: &Signpost, result: &str) {
        let name = format!("signpost_acme_updates_total{{result=\"{result}\"}}");
        let count = || instance.http_get_in(&self.sandbox.namespace, "/metrics").map(|text| metric(&text, &name));
        wait_for(&name, DEADLINE, || check_equal(count()? >= Some(1.0), true));
    }
}

#[test]
fn two_clients_obtain_certificates_for_the_same_name_through_different_instances() {
    let federation = Federation::start();
    let sandbox = &federation.sandbox;
    let instances = [0, 1].map(|own| federation.start_instance(own, User::Voter));
    let stub = format!(
        "  qname-minimisation-strict: yes\nstub-zone:\n  name: {ZONE}\n  stub-addr: {}\n",
        SERVERS.join("\n  stub-addr: ")
    );
    let _resolver = DnsServer::start_in(&sandbox.namespace, &DnsServerConfig::Unbound { text: &stub }, RESOLVER);
    let (authority, lego) = sandbox.start_pebble();
    let host = format!("cart.shop.{ZONE}");
    let challenge = format!("_acme-challenge.cart.shop.{ZONE}");
    // lego deletes the whole record set before it adds its value. A value of the other key must survive that.
    federation.nsupdate(1, "", &format!("add {challenge} 60 TXT pending")).expect("an accepted update");
    let obtain = |n: usize| {
        let secret = sandbox.shell(&format!("grep -o '[A-Za-z0-9+/]*=' {}.key", KEYS[n])).expect("the secret");
        let command = format!(
            "RFC2136_NAMESERVER={}:{UPDATE_PORT} \
             RFC2136_TSIG_KEY={key} RFC2136_TSIG_SECRET={secret} RFC2136_TSIG_ALGORITHM=hmac-sha256 \
             {lego} --path {key} --domains {host} --domains '*.{host}' --dns.resolvers {RESOLVER} run",
            SERVERS[n],
            key = KEYS[n]
        );
        sandbox.run_client(KEYS[n], &command).unwrap_or_else(|log| panic!("{log}\nPebble:\n{}", authority.log()));
        let names =
            sandbox.shell(&format!("openssl x509 -in {}/certificates/{host}.crt -noout -ext subjectAltName", KEYS[n]));
        assert!(names.as_ref().is_ok_and(|names| names.contains(&format!("DNS:*.{host}"))), "{names:?}");
    };
    obtain(1);
    instances.iter().for_each(|instance| federation.wait_for_values(instance, &challenge, &["pending"]));
    // New accounts have to prove their control of the name again.
    sandbox.shell("rm -r second").expect("the account's directory");
    thread::scope(|scope| {
        [0, 1].map(|n| scope.spawn(move || obtain(n))).map(|client| client.join().expect("a certificate"))
    });
    instances.iter().for_each(|instance| federation.wait_for_values(instance, &challenge, &[]));
}

#[test]
fn instances_share_only_updates_that_are_signed_and_stored() {
    let federation = Federation::start();
    let [first, second] = [0, 1].map(|own| federation.start_instance(own, User::Voter));
    let name = format!("_acme-challenge.shop.{ZONE}");
    for (options, value) in [("", "udp"), ("-v", "tcp")] {
        federation.nsupdate(0, options, &format!("add {name} 60 TXT {value}")).expect("an accepted update");
    }
    federation.wait_for_values(&second, &name, &["tcp", "udp"]);
    // The second instance cannot write to the cluster that has the value.
    federation.nsupdate(1, "", &format!("delete {name} TXT tcp")).expect("an accepted update");
    federation.wait_for_values(&first, &name, &["udp"]);

    // Write access to the ConfigMaps is not enough to add a value, because each instance verifies the signature.
    let cluster = &federation.clusters[1];
    let now = jiff::Timestamp::now().as_millisecond();
    let patch = format!(r#"{{"data": {{"{now}.x": "bm90IGFuIHVwZGF0ZQ==", "1000.expired": ""}}}}"#);
    cluster.kubectl(&["-n", "signpost", "patch", "configmap", "acme.first", "--type=merge", "-p", &patch]);
    federation.wait_for_result(&first, "invalid_copy");
    federation.nsupdate(1, "", &format!("add {name} 60 TXT more")).expect("an accepted update");
    assert!(!cluster.kubectl(&["-n", "signpost", "get", "configmap", "acme.first", "-o", "yaml"]).contains("expired"));

    // cert-manager adds a value once, and may then wait for days. Later writes remove only the values that have ended.
    let old = format!("_acme-challenge.old.shop.{ZONE}");
    for (value, days) in [("expired", 8), ("pending", 6), ("finished", 1)] {
        federation.store_old_value(&old, value, days);
    }
    federation.wait_for_values(&second, &old, &["finished", "pending"]);
    federation.nsupdate(1, "", &format!("delete {old} TXT finished")).expect("an accepted update");
    federation.wait_for_values(&first, &old, &["pending"]);
    federation.nsupdate(0, "", &format!("add {old} 60 TXT new")).expect("an accepted update");
    let stored = federation.clusters[0].kubectl(&["-n", "signpost", "get", "configmap", "acme.first", "-o", "yaml"]);
    assert_eq!([".expired", ".pending", ".finished"].map(|entry| stored.contains(entry)), [false, true, false]);

    // A restart loses nothing. An update that cannot be stored is not confirmed.
    second.stop();
    let second = federation.start_instance(1, User::Reader);
    federation.wait_for_values(&second, &name, &["more", "udp"]);
    federation.wait_for_values(&second, &old, &["new", "pending"]);
    let error = federation.nsupdate(1, "", &format!("add {name} 60 TXT lost")).expect_err("no permission");
    assert!(
        error.contains("SERVFAIL") && second.log().contains("use the account signpost-voter"),
        "{error}\n{}",
        second.log()
    );
    federation.wait_for_result(&second, "failed");
    federation.wait_for_values(&second, &name, &["more", "udp"]);
}
