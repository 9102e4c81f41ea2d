//! Four validating resolvers below a signed root zone, in a network namespace. They need root.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use rustix::process::Signal;

use crate::namespace::NetworkNamespace;
use crate::process::Process;
use crate::sandbox::{DEADLINE, RESOLVER, Sandbox};
use crate::{check_equal, wait_for};

/// Address of the root zone's name server.
pub const ROOT: &str = "104.17.0.1";
/// Address of unbound for clients in other network namespaces.
pub const PUBLIC_RESOLVER: &str = "104.17.0.53";
/// Names and addresses of the resolvers. The first one is the system resolver of the sandbox.
pub const VALIDATORS: [(&str, &str); 4] = [
    ("unbound", RESOLVER),
    ("BIND", "127.0.9.54"),
    ("Knot Resolver", "127.0.9.55"),
    ("PowerDNS Recursor", "127.0.9.56"),
];

pub struct Validators {
    /// Its directory has the trust anchor in `root.key` for DNSViz, and in `anchor.conf` for delv.
    pub sandbox: Sandbox,
    root: Process,
    _resolvers: Vec<Process>,
}

impl Validators {
    /// Starts the servers. `addresses` are added to the loopback interface, and `records` to the root zone.
    pub fn start(addresses: &[&str], records: &str) -> Validators {
        let sandbox = Sandbox::with_namespace(NetworkNamespace::privileged());
        // BIND listens only on addresses that an interface has.
        for address in addresses.iter().chain(&[ROOT, PUBLIC_RESOLVER, VALIDATORS[1].1]) {
            sandbox.namespace.run(&format!("ip address add {address}/32 dev lo"));
        }
        let directory = sandbox.directory.path().display();
        sandbox.write("root.zone", &root_zone(1, records));
        sandbox.write(
            "knot.conf",
            &format!(
                "server:\n  rundir: {directory}\n  listen: {ROOT}@53\n  udp-workers: 1\n  tcp-workers: 1\n  background-workers: 1\n\
                 log:\n- target: stderr\n  any: info\ndatabase:\n  storage: {directory}\nzone:\n- domain: .\n  \
                 storage: {directory}\n  file: root.zone\n  dnssec-signing: on\n  zonefile-sync: -1\n  journal-content: none\n"
            ),
        );
        let root = sandbox.spawn("root", "knotd -c knot.conf");
        let query = format!("dig @{ROOT} +time=1 +short +nosplit . DNSKEY | grep '^257 '");
        let key = wait_for("the key of the root zone", DEADLINE, || sandbox.shell(&query));
        let (parameters, public_key) = key.rsplit_once(' ').expect("a DNSKEY record");
        sandbox.write("root.key", &format!(". 3600 IN DNSKEY {key}\n"));
        sandbox.write("anchor.conf", &format!("trust-anchors {{ . static-key {parameters} \"{public_key}\"; }};\n"));
        sandbox.write("root.hints", &format!(". 3600 IN NS root-ns.\nroot-ns. 3600 IN A {ROOT}\n"));
        Validators { _resolvers: start_resolvers(&sandbox), sandbox, root }
    }

    /// Replaces the records of the root zone.
    pub fn set_records(&self, records: &str) {
        let query = format!("dig @{ROOT} +short . SOA | cut -d ' ' -f 3");
        let serial = || self.sandbox.shell(&query)?.parse::<u32>().map_err(|error| error.to_string());
        let next = serial().expect("the root zone has a serial") + 1;
        self.sandbox.write("root.zone", &root_zone(next, records));
        self.root.signal(Signal::HUP);
        wait_for("the new root zone", DEADLINE, || check_equal(serial()? >= next, true));
    }

    /// Empties the caches of all resolvers.
    pub fn flush(&self) {
        let unbound = "unbound-control -c unbound.conf";
        let script = format!(
            "{unbound} flush_zone . ; {unbound} flush_infra all; rndc -s 127.0.0.1 -k rndc.key flush; \
             rec_control --config-dir=. wipe-cache '.$'"
        );
        self.sandbox.shell(&script).expect("the resolvers run");
        let mut knot = UnixStream::connect(self.sandbox.path("kresd.socket")).expect("Knot Resolver runs");
        knot.write_all(b"cache.clear()\n").and_then(|()| knot.shutdown(Shutdown::Write)).expect("a command");
        knot.read_to_end(&mut Vec::new()).expect("a reply");
    }

    /// Returns the response of each resolver, with its name.
    pub fn ask(&self, name: &str, rtype: RecordType) -> [(&'static str, Message); 4] {
        let mut query = Message::new(1, MessageType::Query, OpCode::Query);
        query.metadata.recursion_desired = true;
        query.add_query(Query::query(Name::from_ascii(name).expect("a domain name"), rtype));
        query.edns.insert(Edns::new()).set_dnssec_ok(true);
        let query = query.to_vec().expect("a valid query");
        let exchange = |address: &str| {
            let mut stream = TcpStream::connect((address, 53))?;
            let mut length = [0; 2];
            stream.set_read_timeout(Some(DEADLINE))?;
            stream.write_all(&[&(query.len() as u16).to_be_bytes(), &query[..]].concat())?;
            stream.read_exact(&mut length)?;
            let mut response = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut response)?;
            Message::from_vec(&response).map_err(std::io::Error::other)
        };
        let ask =
            |(resolver, address)| (resolver, exchange(address).unwrap_or_else(|e| panic!("{resolver}, {name}: {e}")));
        self.sandbox.namespace.enter(|| VALIDATORS.map(ask))
    }
}

fn root_zone(serial: u32, records: &str) -> String {
    format!("$TTL 3600\n. SOA root-ns. host. {serial} 3600 600 86400 1\n. NS root-ns.\nroot-ns. A {ROOT}\n{records}")
}

/// Starts the resolvers. All synthesize negative answers from cached NSEC records (RFC 8198), which is their default.
fn start_resolvers(sandbox: &Sandbox) -> Vec<Process> {
    let [unbound, bind, knot, powerdns] = VALIDATORS.map(|(_, address)| address);
    let directory = sandbox.directory.path().display();
    sandbox.shell("rndc-confgen -a -c rndc.key; mkdir kresd").expect("BIND creates a key");
    let ds = sandbox.shell("dnssec-dsfromkey -2 -f root.key . | cut -d ' ' -f 4-").expect("a DS record");
    // unbound can need some seconds to give up on a dead name server. Newer versions then drop the answers for clients that have
    // waited for 1.9 s. These clients only ask again after 5 s, so a slow request would count as a failed one.
    let can_discard = sandbox.shell("unbound-checkconf -o discard-timeout /dev/null").is_ok();
    let keep_clients = if can_discard { "  discard-timeout: 0\n" } else { "" };
    let configurations = [
        (
            "unbound.conf",
            format!(
                "server:\n  interface: {unbound}\n  interface: {PUBLIC_RESOLVER}\n  access-control: 0.0.0.0/0 allow\n  \
                 directory: {directory}\n  username: \"\"\n  chroot: \"\"\n  pidfile: \"\"\n  \
                 use-syslog: no\n  do-not-query-localhost: no\n  module-config: \"validator iterator\"\n  val-log-level: 2\n  \
                 aggressive-nsec: yes\n  root-hints: root.hints\n  trust-anchor-file: root.key\n{keep_clients}\
                 remote-control:\n  control-enable: yes\n  control-interface: {directory}/unbound.socket\n"
            ),
        ),
        (
            "named.conf",
            format!(
                "include \"anchor.conf\";\ninclude \"rndc.key\";\nzone . {{ type hint; file \"root.hints\"; }};\n\
                 options {{ pid-file none; session-keyfile none; listen-on {{ {bind}; }}; dnssec-validation yes; }};\n\
                 controls {{ inet 127.0.0.1 allow {{ any; }} keys {{ rndc-key; }}; }};\n"
            ),
        ),
        (
            "kresd.conf",
            format!(
                "net.listen('{knot}', 53)\nnet.listen('{directory}/kresd.socket', nil, {{kind = 'control'}})\nnet.ipv6 = false\n\
                 option('ALLOW_LOCAL', true)\ntrust_anchors.remove('.')\ntrust_anchors.add('. IN DS {ds}')\n\
                 modules.load('hints')\nhints.root({{['root-ns.'] = '{ROOT}'}})\ncache.size = 10 * MB\ncache.min_ttl(0)\n"
            ),
        ),
        (
            "recursor.conf",
            format!(
                "local-address={powerdns}\nsocket-dir={directory}\nhint-file=root.hints\ndnssec=validate\ndnssec-log-bogus=yes\n\
                 lua-config-file=recursor.lua\ndont-query=\ndont-throttle-netmasks=0.0.0.0/0\nsecurity-poll-suffix=\nthreads=1\n\
                 disable-syslog=yes\npacketcache-servfail-ttl=0\n"
            ),
        ),
        ("recursor.lua", format!("clearTA('.')\naddTA('.', '{ds}')\n")),
    ];
    configurations.iter().for_each(|(file, text)| sandbox.write(file, text));
    let commands = [
        "unbound -d -c unbound.conf",
        "named -4 -g -n 1 -c named.conf",
        &format!("kresd --noninteractive -c {directory}/kresd.conf kresd"),
        "pdns_recursor --config-dir=.",
    ];
    let start = |((name, address), command)| {
        let resolver = sandbox.spawn(name, command);
        sandbox.wait_for_listener(&resolver, &format!("{address}:53"));
        let query = format!("dig @{address} +time=1 . SOA | grep 'flags:.* ad'");
        wait_for("a validated answer", DEADLINE, || sandbox.shell(&query).map_err(|_| resolver.log()));
        resolver
    };
    VALIDATORS.into_iter().zip(commands).map(start).collect()
}
