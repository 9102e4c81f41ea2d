//! Signed zones in the running program: real validators during changes and a rollover.

mod moves;
mod nested;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use signpost_testkit::dig::Dig;
use signpost_testkit::fixtures::signed_zone::{ds_record, keys, signed_setup, write_service};
use signpost_testkit::sandbox::DEADLINE;
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, ZONE, program};
use signpost_testkit::validators::{ROOT, Validators};
use signpost_testkit::{check_equal, loopback, wait_for};

/// Addresses of the zone's name servers. Resolvers avoid loopback addresses.
const SERVERS: [&str; 2] = ["192.0.2.1", "192.0.2.2"];
/// TTL of the keys and of the DS record in seconds.
const KEY_TTL: u32 = 3;

/// Returns the records of the root zone that delegate the zone.
fn delegation(ds: &str) -> String {
    let server = |(number, address)| format!("{ZONE}. NS ns{number}.{ZONE}.\nns{number}.{ZONE}. A {address}\n");
    (1..).zip(SERVERS).map(server).collect::<String>() + &ds.replacen(" DS ", &format!(" {KEY_TTL} DS "), 1) + "\n"
}

/// Starts the instance for one of [`SERVERS`], with the files in `directory`. The second one cannot reach its second cluster.
fn start_instance(validators: &Validators, directory: &Path, index: u16) -> Signpost {
    let mut setup = signed_setup(directory);
    let root = validators.sandbox.directory.path();
    let second = match index {
        0 => MemberSource::Manifests(root.join("second")),
        _ => MemberSource::Kubeconfig(root.join("unreachable")),
    };
    setup.clusters = Setup::new(vec![MemberSource::Manifests(root.join("cluster")), second]).clusters;
    setup.clusters[1].namespaces = vec!["shop".to_owned()];
    setup.sync_wait = Duration::from_secs(1);
    setup.zone_settings += "  negativeTtl: 2\n";
    setup.name_servers =
        (1..).zip(SERVERS).map(|(number, address)| (format!("ns{number}"), address.to_owned())).collect();
    setup.records = "*.any TXT wild\nold DNAME shop\nwww CNAME cart.shop\n".to_owned();
    let external = SocketAddr::new(SERVERS[usize::from(index)].parse().expect("an address"), 53);
    let ports = Ports { external, internal: loopback(5300 + index), admin: loopback(5400 + index) };
    let signpost = Signpost::spawn(&setup, ports, Some(&validators.sandbox.namespace));
    let dig = Dig::in_namespace(&validators.sandbox.namespace, external).with("+time=1");
    wait_for("an answer", DEADLINE, || signpost.check_running().and(dig.addresses(&format!("cart.shop.{ZONE}"), "A")));
    signpost
}

/// Checks that all resolvers validate the answer for a name in the zone, and that it has this response code.
fn check_valid(validators: &Validators, name: &str, rtype: RecordType, rcode: ResponseCode) -> Result<(), String> {
    let is_valid = |response: &Message| response.metadata.authentic_data && response.metadata.response_code == rcode;
    let invalid =
        validators.ask(&format!("{name}.{ZONE}."), rtype).into_iter().find(|(_, response)| !is_valid(response));
    invalid.map_or(Ok(()), |(resolver, response)| Err(format!("{resolver}:\n{response}")))
}

/// Changes a Service, and checks that all resolvers validate it and two names with the label `unique`.
fn validate_changes(validators: &Validators, round: u32, unique: &str) -> Result<(), String> {
    write_service(&validators.sandbox.path("cluster"), "cart", &format!("104.16.1.{}", round % 200 + 1));
    check_valid(validators, "www", RecordType::A, ResponseCode::NoError)?;
    check_valid(validators, &format!("{unique}.any"), RecordType::TXT, ResponseCode::NoError)?;
    check_valid(validators, &format!("x.{unique}"), RecordType::A, ResponseCode::NXDomain)
}

/// Waits until records with the TTL [`KEY_TTL`] have left all caches. Resolvers round it up by a second.
fn wait_for_caches() {
    thread::sleep(Duration::from_secs((KEY_TTL + 1).into()));
}

/// Runs `change` while `check` must pass again and again. It gets the round, and a label that no resolver has cached.
fn while_validating(check: impl Fn(u32, &str) -> Result<(), String> + Sync, change: impl FnOnce()) {
    let is_done = AtomicBool::new(false);
    let validate = || {
        for round in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let unique = format!("r{round}-{}", jiff::Timestamp::now().as_millisecond());
            check(round, &unique).unwrap_or_else(|error| panic!("round {round}: {error}"));
            thread::sleep(Duration::from_millis(100));
        }
    };
    thread::scope(|scope| {
        scope.spawn(validate);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(change));
        is_done.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// Checks that delv and DNSViz find no error.
fn check_with_tools(validators: &Validators) {
    let names = ["cart.shop", "_web._tcp.cart.shop", "x.any", "cart.old", "www", "missing"]
        .map(|name| format!("{name}.{ZONE}"));
    for name in &names {
        let output = validators.sandbox.shell(&format!("delv -a anchor.conf @127.0.9.53 {name} A 2>&1")).unwrap();
        assert!(output.contains("fully validated"), "{output}");
    }
    let script = format!(
        "dnsviz probe -4 -A -a . -x .:root-ns={ROOT} -R A,SRV,TXT,TYPE65 -o probe.json {} 2>probe.log; \
         dnsviz print -t root.key -r probe.json",
        names.join(" ")
    );
    let output = validators.sandbox.shell(&script).unwrap();
    let has_error = output.lines().any(|line| line.contains(" E:") || line.contains("[!"));
    assert!(!has_error && output.contains("NXDOMAIN"), "{output}");
}

#[test]
fn resolvers_validate_during_changes_and_a_rollover() {
    let directories = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
    let [own, other] = directories.each_ref().map(|directory| directory.path());
    let first = keys(own, &format!("generate --zone {ZONE} --ttl {KEY_TTL}")).unwrap();
    let validators = Validators::start(&SERVERS, &delegation(ds_record(&first)));
    let sandbox = &validators.sandbox;
    let distribute = || sandbox.shell(&format!("cp -r {}/keys {}", own.display(), other.display())).unwrap();
    distribute();
    write_service(&sandbox.path("cluster"), "cart", "104.16.1.1");
    (0..10).for_each(|number| write_service(&sandbox.path("second"), &format!("late-{number}"), "104.16.2.1"));
    let cluster = "{name: a, cluster: {server: 'http://127.0.0.1:1'}}";
    sandbox.write(
        "unreachable",
        &format!("{{clusters: [{cluster}], contexts: [{{name: a, context: {{cluster: a}}}}], current-context: a}}"),
    );
    let instances = [start_instance(&validators, own, 0), start_instance(&validators, other, 1)];

    // The second instance cannot know these names, and the denials of their neighbours must not cover them.
    let expect = |name: &str, rcode| check_valid(&validators, name, RecordType::A, rcode);
    for number in 0..10 {
        expect(&format!("late-{number}x.shop"), ResponseCode::NXDomain).unwrap();
        expect(&format!("late-{number}.shop"), ResponseCode::NoError).unwrap();
    }
    expect("new.shop", ResponseCode::NXDomain).unwrap();
    write_service(&sandbox.path("cluster"), "new", "104.16.1.2");
    for instance in &instances {
        let dig = Dig::in_namespace(&sandbox.namespace, instance.ports.external);
        wait_for("the new Service", DEADLINE, || dig.addresses(&format!("new.shop.{ZONE}"), "A"));
    }
    // This is `negativeTtl`, and the second by which resolvers round it.
    thread::sleep(Duration::from_secs(3));
    expect("new.shop", ResponseCode::NoError).unwrap();

    let signpost = |words: String| sandbox.run_client("command", &format!("{} {words}", program()));
    let diagnose =
        || signpost(format!("diagnose --config {}", instances[0].config().display())).unwrap_or_else(|log| log);
    let rollover = || {
        sandbox.write("command.log", "");
        signpost(format!("keys rollover --zone {ZONE} --directory {}/keys --algorithm ed25519", own.display()))
    };
    let roll_until = |expected: &str| {
        let check = |output: String| if output.contains(expected) { Ok(output) } else { Err(output) };
        wait_for(expected, DEADLINE, || check(rollover().unwrap_or_else(|error| error)))
    };
    let check = |round: u32, unique: &str| validate_changes(&validators, round, unique);
    while_validating(check, || {
        assert!(rollover().unwrap().contains("Stage 1 of 3"));
        roll_until("the name server 192.0.2.2 has other keys");
        assert!(diagnose().contains(&format!("FAILED  zone {ZONE}.: the name server 192.0.2.2 has other keys")));
        distribute();
        let second = roll_until("Stage 2 of 3");
        distribute();
        roll_until("must have only this DS record");
        assert!(diagnose().contains(&format!("replace it by {}", ds_record(&second))));
        validators.set_records(&delegation(ds_record(&second)));
        roll_until("Stage 3 of 3");
        distribute();
        wait_for("the end of the rollover", DEADLINE, || {
            check_equal(diagnose().matches("has the keys of this").count() >= 2, true)
        });
        thread::sleep(Duration::from_secs((2 * KEY_TTL).into()));
    });
    assert!(diagnose().contains(&format!("passed  zone {ZONE}.: the parent's name server {ROOT} has the DS")));
    // DNSViz reports name servers that disagree.
    let config = fs::read_to_string(instances[1].config()).unwrap();
    let unreachable = format!("kubeconfig: {{file: '{}'}}", sandbox.path("unreachable").display());
    fs::write(
        instances[1].config(),
        config.replace(&unreachable, &format!("manifests: {}", sandbox.path("second").display())),
    )
    .unwrap();
    instances[1].reload();
    // The records have a longer TTL than the keys, so caches still have signatures of the old key.
    validators.flush();
    check_with_tools(&validators);
}
