//! Recipes of docs/traffic.md, each under the failure that it is meant for. The settings come from the page.

use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use signpost_core::location::mmdb_writer::{self, Value};
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::helper_process::start_backend;
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::Process;
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, ZONE, metric, program};
use signpost_testkit::{check_equal, wait_for};
use tempfile::TempDir;

const PAGE: &str = include_str!("../../docs/traffic.md");
const DEADLINE: Duration = Duration::from_secs(60);
const BERLIN: &str = "104.16.1.1";
const OREGON: &str = "104.16.2.1";
const SORRY: &str = "198.51.100.9";

/// Returns the entries of `clusters` and the zone's settings from the first example below a heading.
fn recipe(heading: &str) -> (String, String) {
    let section = PAGE.split_once(&format!("\n## {heading}\n")).expect("the page has the heading").1;
    let example = section.split("```").nth(1).expect("the section has an example");
    let (clusters, zone) = example.split_once("zones:").expect("the example has a zone");
    let outdent = |line: &str| format!("{}\n", &line[2..]);
    let settings = zone.lines().skip_while(|line| !line.contains("file:")).skip(1);
    (clusters.lines().filter(|line| line.starts_with("  - ")).map(outdent).collect(), settings.map(outdent).collect())
}

/// Signpost with the Service shop/cart in berlin and oregon, and shop/lab in oregon. All load balancers can be stopped.
struct TrafficTestBed {
    signpost: Signpost,
    setup: Setup,
    backends: Vec<(&'static str, Process)>,
    namespace: NetworkNamespace,
    directory: TempDir,
}

impl TrafficTestBed {
    fn start((clusters, zone_settings): (String, String)) -> TrafficTestBed {
        let namespace = NetworkNamespace::new();
        let directory = tempfile::tempdir().expect("a temporary folder");
        let source = |(cluster, address, names): (&str, &str, &[&str])| {
            let service = |name: &&str| {
                format!(
                    "---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: shop}}, spec: {{type: LoadBalancer, \
                     clusterIP: 10.0.0.1, ports: [{{port: 80}}]}}, status: {{loadBalancer: {{ingress: [{{ip: {address}}}]}}}}}}\n"
                )
            };
            let manifests = directory.path().join(cluster);
            fs::create_dir(&manifests).expect("a new folder");
            fs::write(manifests.join("all.yaml"), names.iter().map(service).collect::<String>()).expect("a new file");
            MemberSource::Manifests(manifests)
        };
        let mut setup =
            Setup::new([("berlin", BERLIN, &["cart"][..]), ("oregon", OREGON, &["cart", "lab"])].map(source).into());
        for (cluster, (name, region)) in
            setup.clusters.iter_mut().zip([("berlin", "europe-west3"), ("oregon", "us-west1")])
        {
            (cluster.name, cluster.region) = (name.to_owned(), region.to_owned());
        }
        // The database has no coordinates, as the free country databases. Half of the second network is in Europe.
        let codes = |country, continent| {
            Value::Map(vec![("country_code", Value::Text(country)), ("continent_code", Value::Text(continent))])
        };
        let networks = [("80.0.0.0/24", 0), ("80.0.1.0/25", 1), ("80.0.1.128/25", 0), ("80.0.2.0/24", 1)];
        let networks = networks.map(|(net, value)| (net.parse().expect("a prefix"), value));
        let database = directory.path().join("countries.mmdb");
        let state = directory.path().join("state");
        fs::write(&database, mmdb_writer::write(&[codes("DE", "EU"), codes("US", "NA")], &networks))
            .expect("a new file");
        setup.zone_settings = zone_settings;
        setup.sections = format!(
            "{clusters}health: {{}}\nstate: {{directory: '{}'}}\nlocation: {{databases: [{{file: '{}'}}]}}\n",
            state.display(),
            database.display()
        );
        let backends = [BERLIN, OREGON, SORRY].map(|address| {
            namespace.run(&format!("ip address add {address}/32 dev lo"));
            (address, start_backend(&namespace, directory.path(), address, &format!("{address}:80")))
        });
        let signpost = Signpost::spawn(&setup, Ports::fixed(), Some(&namespace));
        let test = TrafficTestBed { signpost, setup, backends: backends.into(), namespace, directory };
        // An address that no probe has ever reached would stay in the answers.
        let addresses = if clusters.is_empty() { 2.0 } else { 3.0 };
        wait_for("successful probes", DEADLINE, || {
            let metrics = test.signpost.http_get_in(&test.namespace, "/metrics")?;
            check_equal(metric(&metrics, "signpost_health_own_votes{vote=\"up\"}"), Some(addresses))
        });
        test
    }

    fn stop_backend(&mut self, address: &str) {
        self.backends.retain(|(other, _)| *other != address);
    }

    fn start_backend(&mut self, address: &'static str) {
        let process = start_backend(&self.namespace, self.directory.path(), address, &format!("{address}:80"));
        self.backends.push((address, process));
    }

    fn restart(self) -> TrafficTestBed {
        self.signpost.stop();
        TrafficTestBed { signpost: Signpost::spawn(&self.setup, Ports::fixed(), Some(&self.namespace)), ..self }
    }

    fn dig(&self) -> Dig<'_> {
        Dig::in_namespace(&self.namespace, self.signpost.ports.external)
    }

    fn answer(&self) -> Result<Vec<IpAddr>, String> {
        self.dig().address_set(&format!("cart.shop.{ZONE}"), "A")
    }

    fn expect(&self, address: &str) {
        wait_for(address, DEADLINE, || check_equal(self.answer()?, sorted_addresses(&[address])));
    }

    /// Runs a shell command beside the server with `input`, and returns all its output.
    fn shell(&self, command: &str, input: &str) -> String {
        let words =
            [self.namespace.command_prefix(), ["sh", "-c", &format!("{command} 2>&1")].map(String::from).into()]
                .concat();
        let mut child = Command::new(&words[0])
            .args(&words[1..])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("sh starts");
        child.stdin.as_mut().expect("a pipe").write_all(input.as_bytes()).expect("the input fits into the pipe");
        String::from_utf8_lossy(&child.wait_with_output().expect("sh ends").stdout).into_owned()
    }

    fn command(&self, arguments: &str) -> String {
        format!("{} {arguments} --config {}", program(), self.signpost.config().display())
    }

    /// Runs a command of Signpost once, and asserts that its output has all `parts`.
    fn assert_output(&self, arguments: &str, parts: &[&str]) {
        let output = self.shell(&self.command(arguments), "");
        assert!(parts.iter().all(|part| output.contains(part)), "{arguments}: {parts:?} in\n{output}");
    }

    fn wait_for_output(&self, arguments: &str, part: &str) {
        wait_for(part, DEADLINE, || {
            let output = self.shell(&self.command(arguments), "");
            if output.contains(part) { Ok(()) } else { Err(output) }
        });
    }

    /// Returns how many of 1,000 answers have oregon.
    fn count_oregon(&self) -> usize {
        let queries = format!("cart.shop.{ZONE}\n").repeat(1_000);
        let output =
            self.shell(&format!("dig @127.0.0.1 -p {} +short -f -", self.signpost.ports.external.port()), &queries);
        assert_eq!(output.lines().count(), 1_000, "each answer has one address: {output}");
        output.matches(OREGON).count()
    }
}

#[test]
fn the_standby_replaces_a_dead_or_drained_primary() {
    let mut test = TrafficTestBed::start(recipe("Keep a standby"));
    assert_eq!(test.count_oregon(), 0);
    test.assert_output(
        "explain cart.shop --without berlin",
        &["omitted: assumed to have failed; failing", &format!("{OREGON}*")],
    );
    test.assert_output("explain cart.shop --without paris", &["there is no cluster \"paris\""]);
    test.assert_output("undrain berlin --over 1h", &["--over needs an active drain"]);
    assert!(!test.shell(&test.command("drain berlin"), "").contains("warning"));
    assert_eq!(test.count_oregon(), 1_000);
    test.assert_output("undrain berlin --over 1h", &["(shifting); to undo: signpost drain berlin"]);
    assert!(test.count_oregon() > 950, "the traffic returns slowly");
    test.assert_output("undrain berlin", &["directive deleted"]);
    assert_eq!(test.count_oregon(), 0);
    test.stop_backend(BERLIN);
    test.expect(OREGON);
    test.start_backend(BERLIN);
    test.expect(BERLIN);
}

#[test]
fn a_primary_waits_before_it_returns_also_after_a_restart() {
    let mut test = TrafficTestBed::start(recipe("Delay the return"));
    test.expect(BERLIN);
    test.stop_backend(BERLIN);
    test.expect(OREGON);
    test.start_backend(BERLIN);
    test.wait_for_output("explain cart.shop", "omitted: waits 9 min more to return; in reserve");
    test.assert_output("status", &["berlin: in reserve for 1 name: waits up to 9 min more to return"]);
    let mut test = test.restart();
    assert_eq!(
        wait_for("an answer", DEADLINE, || test.answer().and_then(|all| all.first().copied().ok_or("none".to_owned())))
            .to_string(),
        OREGON
    );
    test.wait_for_output("explain cart.shop", "omitted: waits 9 min more to return; in reserve");
    // A waiting cluster is better than a dead one.
    test.stop_backend(OREGON);
    test.expect(BERLIN);
    test.assert_output("force-up berlin", &["(active)"]);
    test.assert_output("force-up --undo berlin", &["directive deleted"]);
    assert!(!test.shell(&test.command("status"), "").contains("berlin: in reserve"));
}

#[test]
fn a_canary_gets_its_share_until_it_dies_and_a_move_follows_its_steps() {
    let mut test = TrafficTestBed::start(recipe("Send a share to a canary"));
    assert!((50..=160).contains(&test.count_oregon()));
    test.stop_backend(OREGON);
    test.wait_for_output("explain cart.shop", "omitted: external addresses are down");
    assert_eq!(test.count_oregon(), 0);
    test.start_backend(OREGON);
    test.wait_for_output("status", "2 up");

    let table = PAGE.split_once("| `order` | effect |").expect("the page has the steps").1;
    let orders = table.lines().skip(2).map_while(|row| row.split('`').nth(1));
    let mut expected = [0..=0, 50..=160, 1_000..=1_000, 1_000..=1_000].into_iter();
    let config = fs::read_to_string(test.signpost.config()).expect("the configuration");
    for order in orders {
        fs::write(test.signpost.config(), config.replace(&test.setup.zone_settings, &format!("  order: {order}\n")))
            .expect("a writable file");
        test.signpost.reload();
        assert!(expected.next().is_some_and(|range| range.contains(&test.count_oregon())), "{order}");
    }
    assert_eq!(expected.next(), None);
}

#[test]
fn the_maintenance_page_appears_only_while_no_cluster_works() {
    let mut test = TrafficTestBed::start(recipe("Show a maintenance page"));
    test.expect(BERLIN);
    test.assert_output(
        "explain cart.shop --without berlin,oregon",
        &[&format!("{SORRY}*"), "last group of fixed addresses"],
    );
    test.assert_output("drain sorry", &["set its `weight` to 0"]);
    test.assert_output("check", &["sorry: external 198.51.100.9, ready", "is valid"]);

    // `script` gives the command a terminal.
    let drain =
        |reply| test.shell(&format!("script --quiet --command '{}' /dev/null", test.command("drain oregon")), reply);
    let refused = drain("n\n");
    assert!(
        refused.contains("oregon is the last working cluster of 1 name: shop/lab")
            && refused.contains("nothing was drained"),
        "{refused}"
    );
    assert!(drain("y\n").contains("(active)"));
    test.assert_output(
        "drain berlin",
        &["warning: berlin is the last working cluster of 1 name: shop/cart", "(active)"],
    );
    assert_eq!(test.answer(), Ok(sorted_addresses(&[SORRY])));
    ["undrain berlin", "undrain oregon"].into_iter().for_each(|command| test.assert_output(command, &["deleted"]));

    test.stop_backend(BERLIN);
    test.stop_backend(OREGON);
    test.expect(SORRY);
    test.start_backend(OREGON);
    test.expect(OREGON);
    test.stop_backend(SORRY);
    test.wait_for_output("status", "sorry: 198.51.100.9:80 fails and is down");
    let test = test.restart();
    test.wait_for_output("status", "sorry: 198.51.100.9:80 fails and is down");
}

#[test]
fn a_fence_holds_through_a_resolver_that_caches_by_client_subnet() {
    let mut test = TrafficTestBed::start(recipe("Fence a region"));
    let text = format!(
        "  module-config: \"subnetcache iterator\"\n  client-subnet-always-forward: yes\n  send-client-subnet: 127.0.0.1\n\
         stub-zone:\n  name: {ZONE}\n  stub-addr: 127.0.0.1@{}\n",
        test.signpost.ports.external.port()
    );
    let berlin = Ok(sorted_addresses(&[BERLIN]));
    let oregon = Ok(sorted_addresses(&[OREGON]));
    let start_resolver = |test: &TrafficTestBed| {
        DnsServer::start_in(&test.namespace, &DnsServerConfig::Unbound { text: &text }, "127.0.0.1")
    };
    let ask = |test: &TrafficTestBed, resolver: &DnsServer, network: u8, name: &str| {
        let dig = Dig::in_namespace(&test.namespace, resolver.address).with(&format!("+subnet=80.0.{network}.0/24"));
        let reply = dig.query(&format!("{name}.shop.{ZONE}"), "A")?;
        if reply.status == "NOERROR" { Ok(reply.addresses()) } else { Err(reply.status) }
    };
    let resolver = start_resolver(&test);
    // The American client comes first, so its answer is in the cache when the Europeans ask.
    wait_for("the resolver", DEADLINE, || check_equal(ask(&test, &resolver, 2, "lab"), oregon.clone()));
    for network in [0, 1] {
        assert_eq!(ask(&test, &resolver, network, "lab"), Err("SERVFAIL".to_owned()));
        assert_eq!(ask(&test, &resolver, network, "cart"), berlin);
    }
    test.assert_output(
        "explain cart.shop --subnet 80.0.0.0/24",
        &["from clients[0]", "omitted: not listed in the order", "scope /23"],
    );
    test.assert_output("drain berlin/shop/cart", &["warning: berlin is the last working cluster of 1 name"]);
    test.assert_output("undrain berlin/shop/cart", &["deleted"]);
    test.assert_output("check", &["clients[0]: only berlin is listed"]);

    drop(resolver);
    test.stop_backend(BERLIN);
    test.expect(OREGON);
    let resolver = start_resolver(&test);
    wait_for("the resolver", DEADLINE, || check_equal(ask(&test, &resolver, 2, "cart"), oregon.clone()));
    for (network, expected) in [(0, &berlin), (1, &berlin), (3, &oregon), (0, &berlin), (2, &oregon)] {
        assert_eq!(ask(&test, &resolver, network, "cart"), *expected, "80.0.{network}.0/24");
    }
}
