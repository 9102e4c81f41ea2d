//! Moves of a signed zone between Signpost, Knot and BIND, as docs/zones.md describes them.

use rustix::process::Signal;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::Process;
use signpost_testkit::sandbox::{RESOLVER, Sandbox};

use super::*;

/// Name server with the name `ns-NUMBER.`, the address 192.0.2.NUMBER, and its files in the directory NUMBER.
struct Operator<'a> {
    sandbox: &'a Sandbox,
    number: u8,
    process: Option<Process>,
    serial: u32,
    /// Number of the name server in the NS record.
    name_server: u8,
    /// DNSKEY records in the zone file.
    foreign_keys: String,
}

impl<'a> Operator<'a> {
    fn new(sandbox: &'a Sandbox, number: u8) -> Operator<'a> {
        sandbox.shell(&format!("mkdir {number}; ip address add 192.0.2.{number}/32 dev lo")).unwrap();
        Operator { sandbox, number, process: None, serial: 0, name_server: number, foreign_keys: String::new() }
    }

    fn try_run(&self, script: &str) -> Result<String, String> {
        let programs = format!("signpost() {{ {} \"$@\"; }}; keymgr() {{ command keymgr -D keys \"$@\"; }}", program());
        self.sandbox.shell(&format!("cd {}; {programs}; {script}", self.number))
    }

    fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    fn write(&self, file: &str, text: &str) {
        self.sandbox.write(&format!("{}/{file}", self.number), text);
    }

    /// Returns the sorted records of a type at the apex, without their TTL.
    fn records(&self, rtype: &str) -> String {
        self.run(&format!("dig @192.0.2.{} +noall +answer +nosplit +nottlid {ZONE} {rtype} | sort", self.number))
    }

    /// Writes the zone file, starts `command` or reloads the running server, and waits for the new, signed data.
    fn load(&mut self, command: Option<&str>) {
        self.serial += 100;
        let Operator { number, serial, name_server, .. } = *self;
        let zone = format!(
            "$TTL {KEY_TTL}\n@ SOA ns-1. host {serial} 1h 1h 1w {KEY_TTL}\n@ NS ns-{name_server}.\n@ TXT version-{serial}\n\
             www A 104.16.2.1\nserver A 104.16.1.{number}\n*.any TXT wild\n{}\n",
            self.foreign_keys
        );
        self.write("zone", &zone);
        match command {
            Some(command) => {
                self.process = Some(self.sandbox.spawn(&format!("server-{number}"), &format!("-C {number} {command}")))
            }
            None => self.process.as_ref().unwrap().signal(Signal::HUP),
        }
        let query = format!("dig @192.0.2.{number} +short +dnssec {ZONE} TXT | grep -A1 version-{serial} | grep ^TXT");
        wait_for("the zone", DEADLINE, || self.try_run(&query).map_err(|_| self.process.as_ref().unwrap().log()));
    }

    fn start_knot(&mut self, policy: &str) {
        let number = self.number;
        let directory = self.run("pwd");
        let config = format!(
            "server:\n  rundir: {directory}\n  listen: 192.0.2.{number}\n  udp-workers: 1\n  tcp-workers: 1\n  background-workers: 1\n\
             log:\n- target: stderr\n  any: info\ndatabase:\n  storage: {directory}\n\
             policy:\n- id: own\n  cds-cdnskey-publish: none\n  {policy}\n\
             zone:\n- domain: {ZONE}\n  file: {directory}/zone\n  dnssec-signing: on\n  dnssec-policy: own\n  zonefile-sync: -1\n  \
             journal-content: none\n"
        );
        self.write("knot.conf", &config);
        self.load(Some("knotd -c knot.conf"));
    }

    /// Starts BIND with the keys in `exported`. Without any, it creates those of the policy.
    fn start_bind(&mut self, policy: &str) {
        let config = format!(
            "options {{ pid-file none; session-keyfile none; listen-on {{ 192.0.2.{}; }}; recursion no; notify no; \
             dnssec-validation no; }};\ncontrols {{ }};\n\
             dnssec-policy split {{ keys {{ ksk lifetime unlimited algorithm 15; zsk lifetime unlimited algorithm 15; }}; }};\n\
             zone {ZONE} {{ type primary; file \"zone\"; key-directory \"exported\"; inline-signing yes; dnssec-policy {policy}; }};\n",
            self.number
        );
        self.write("named.conf", &config);
        self.run("mkdir -p exported");
        self.load(Some("named -4 -g -n 1 -c named.conf"));
    }

    fn start_signpost(&mut self) {
        let number = self.number;
        let config = format!(
            "zones: [{{name: {ZONE}, schema: static, file: zone, dnssec: {{keys: keys}}}}]\nresolvers: ['{RESOLVER}:53']\n\
             listeners: [{{addresses: ['192.0.2.{number}:53']}}]\nadmin: {{address: '127.0.0.{number}:8055'}}\n"
        );
        self.write("signpost.yaml", &config);
        self.load(Some(&format!("{} serve", program())));
    }

    /// Returns the DS record that BIND's tool computes for the served key-signing key.
    fn ds(&self) -> String {
        self.write("served", &format!("$TTL 1\n{}\n", self.records("DNSKEY")));
        self.run(&format!("dnssec-dsfromkey -2 -f served {ZONE}")).replace(" IN DS ", " DS ")
    }

    /// Exports Signpost's key from `directory`, and starts Knot with it.
    fn take_over_with_knot(&mut self, directory: &str) {
        let output = self
            .run(&documented("signpost keys export").replace("--directory keys", &format!("--directory {directory}")));
        self.run(&documented("keymgr fed.example.com import-bind"));
        self.run(
            &documented("keymgr fed.example.com set").replace("TAG", ds_record(&output).split(' ').nth(2).unwrap()),
        );
        self.start_knot("manual: on");
    }

    fn wait_for_diagnosis(&self, expected: &str) {
        wait_for(expected, DEADLINE, || {
            let output = self.run("signpost diagnose || true");
            output.contains(expected).then_some(()).ok_or(output)
        });
    }
}

/// Returns the command of the documentation that begins with `start`.
fn documented(start: &str) -> String {
    let mut lines = include_str!("../../../docs/zones.md").lines().map(str::trim);
    lines.find(|line| line.starts_with(start)).expect("the page has the command").replace("fed.example.com", ZONE)
}

/// Returns the DNSKEY records that an import asks for.
fn printed_keys(output: &str) -> String {
    Vec::from_iter(output.lines().filter(|line| line.contains(" IN DNSKEY "))).join("\n")
}

fn delegate(validators: &Validators, Operator { number, .. }: &Operator<'_>, ds: &str) {
    let addresses = [1, 2, 3, 4].map(|number| format!("ns-{number}. A 192.0.2.{number}\n")).concat();
    validators.set_records(&format!("{addresses}$TTL {KEY_TTL}\n{ZONE}. NS ns-{number}.\n{ds}\n"));
}

/// Changes the NS records, and stops the old server when no cache has its records.
fn hand_over(validators: &Validators, mut old: Operator<'_>, new: &Operator<'_>, ds: &str) {
    // Resolvers combine the keys of one server with the answers of the other, but not in each run.
    assert_eq!(old.records("DNSKEY"), new.records("DNSKEY"));
    delegate(validators, new, ds);
    old.name_server = new.number;
    old.load(None);
    wait_for("answers of the new server", DEADLINE, || {
        // The continuous queries use other names: Knot Resolver 5.6 can mix up the steps of two equal lookups.
        let responses = validators.ask(&format!("server.{ZONE}."), RecordType::A);
        let addresses = responses.map(|(_, response)| response.answers.iter().find_map(|record| record.data.ip_addr()));
        check_equal(addresses, [Some([104, 16, 1, new.number].into()); 4])
    });
    wait_for_caches();
}

#[test]
fn a_signed_zone_moves_in_and_out_without_a_failed_answer() {
    let validators = &Validators::start(&[], "");
    let [mut knot, mut signpost, mut second_knot, mut second_signpost] =
        [1, 2, 3, 4].map(|number| Operator::new(&validators.sandbox, number));
    knot.start_knot("nsec3: on");
    let ds = knot.ds();
    delegate(validators, &knot, &ds);
    validators.flush();
    let check = |_: u32, unique: &str| {
        check_valid(validators, "www", RecordType::A, ResponseCode::NoError)?;
        check_valid(validators, &format!("{unique}.any"), RecordType::TXT, ResponseCode::NoError)?;
        check_valid(validators, unique, RecordType::A, ResponseCode::NXDomain)
    };
    while_validating(check, || {
        println!("move in with Knot's key");
        let import = documented("signpost keys import").replace("/var/lib/knot", "../1");
        let import = format!("{import} --resolver {RESOLVER} --ttl {KEY_TTL}");
        let output = wait_for("the import", DEADLINE, || signpost.try_run(&import));
        assert!(output.contains("The parent already has the DS record"), "{output}");
        signpost.start_signpost();
        signpost.wait_for_diagnosis("192.0.2.1 has other keys (it also has");
        signpost.foreign_keys = printed_keys(&output);
        signpost.load(None);
        signpost.wait_for_diagnosis("192.0.2.1 has the keys of this instance");
        hand_over(validators, knot, &signpost, &ds);
        signpost.foreign_keys.clear();
        signpost.load(None);

        println!("move out with the same key");
        second_knot.take_over_with_knot("../2/keys");
        hand_over(validators, signpost, &second_knot, &ds);

        println!("move in with a new key");
        let mut knot = second_knot;
        let signpost = &mut second_signpost;
        let output = signpost.run(&format!("signpost keys generate --zone {ZONE} --ttl {KEY_TTL}"));
        signpost.foreign_keys = knot.records("DNSKEY");
        signpost.start_signpost();
        assert_eq!(signpost.records("CDS") + &signpost.records("CDNSKEY"), "");
        signpost.wait_for_diagnosis("has only the DS record of the other signer");
        signpost.run(&(documented("signpost keys export") + "; cp exported/*.key ../3/signpost.key"));
        knot.run(&format!("keymgr {ZONE} import-pub signpost.key"));
        knot.load(None);
        let both = format!("{ds}\n{}", ds_record(&output));
        delegate(validators, &knot, &both);
        wait_for_caches();
        hand_over(validators, knot, signpost, &both);
        delegate(validators, signpost, ds_record(&output));
        signpost.foreign_keys.clear();
        signpost.load(None);
        assert_eq!(signpost.records("CDS").lines().count(), 1);
        wait_for_caches();
    });
    check(0, "last").unwrap();
}

#[test]
fn the_usual_keys_of_bind_and_knot_are_imported() {
    let sandbox = Sandbox::with_namespace(NetworkNamespace::privileged());
    let import = |old: &Operator<'_>, source: &str| {
        old.try_run(&format!(
            "signpost keys import --zone {ZONE} --directory imported --resolver 192.0.2.{} {source}",
            old.number
        ))
    };
    for (number, is_bind, policy, other_keys) in [
        (1, false, "single-type-signing: on", 0),
        (2, false, "algorithm: ed25519", 1),
        (3, true, "default", 0),
        (4, true, "split", 1),
    ] {
        let mut old = Operator::new(&sandbox, number);
        old.run("keymgr other.example generate algorithm=13 ksk=yes; dnssec-keygen -a 13 -f KSK other.example");
        if is_bind {
            old.start_bind(policy)
        } else {
            old.start_knot(policy)
        }
        assert!(import(&old, ".").unwrap_err().contains(". has no private key for the key-signing key"));
        let source = if is_bind { "exported" } else { "keys/keys" };
        let output = import(&old, source).unwrap();
        assert_eq!((ds_record(&output), printed_keys(&output).lines().count()), (&*old.ds(), other_keys), "{policy}");
        assert!(import(&old, source).unwrap_err().contains("exists"));
    }
    for (number, algorithms, expected) in
        [(5, "8", "the algorithm 8 (RSA)"), (6, "13 15", "two algorithms"), (7, "13 13", "or name one file")]
    {
        let mut old = Operator::new(&sandbox, number);
        old.run(&format!("for a in {algorithms}; do keymgr {ZONE} generate algorithm=$a ksk=yes zsk=yes; done"));
        old.start_knot("manual: on");
        let error = import(&old, "keys/keys").unwrap_err();
        assert!(error.contains(expected), "{error}");
        assert_eq!(import(&old, "$(ls keys/keys/* | head -1)").is_ok(), algorithms == "13 13");
    }
}

#[test]
fn bind_and_knot_sign_with_an_exported_key() {
    let sandbox = Sandbox::with_namespace(NetworkNamespace::privileged());
    let [mut bind, mut knot] = [1, 2].map(|number| Operator::new(&sandbox, number));
    let for_bind = bind.run(&format!("signpost keys generate --zone {ZONE}; {}", documented("signpost keys export")));
    assert_eq!(bind.run("stat -c %a exported/*.private"), "600");
    assert_eq!(bind.run("git init --quiet; git status --porcelain"), "");
    bind.start_bind("default");
    let for_knot = knot.run(&format!("signpost keys generate --zone {ZONE} --directory own --algorithm ed25519"));
    knot.take_over_with_knot("own");
    for (server, output) in [(&bind, for_bind), (&knot, for_knot)] {
        assert_eq!(server.records("DNSKEY").lines().count(), 1);
        let (start, digest) = ds_record(&output).rsplit_once(' ').unwrap();
        server.write("anchor", &format!("trust-anchors {{ {} \"{digest}\"; }};", start.replace(" DS ", " static-ds ")));
        let result = server.run(&format!("delv -a anchor +root={ZONE} @192.0.2.{} {ZONE} TXT 2>&1", server.number));
        assert!(result.contains("fully validated"), "{result}");
    }
    let in_rollover = format!("signpost keys rollover --zone {ZONE}; signpost keys export --zone {ZONE} other");
    assert!(bind.try_run(&in_rollover).unwrap_err().contains("complete it first"));
}
