//! `signpost diagnose` passes in a working environment with unbound and CoreDNS.

use signpost_testkit::fixtures::diagnose::{diagnose, findings};
use signpost_testkit::fixtures::three_clusters::ThreeClusters;
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig as Resolver};
use signpost_testkit::signpost::{Setup, Signpost, ZONE};

#[test]
fn a_working_environment_passes() {
    let clusters = ThreeClusters::empty();
    // Without addresses for the name servers in the zone, only the delegation is checked.
    let setup =
        || Setup { name_servers: vec![], records: "@ NS ns1.elsewhere.example.\n".to_owned(), ..clusters.setup("") };
    let other = Signpost::start(&setup());
    let resolver = DnsServer::start(&Resolver::UnboundStub { zone: ZONE, servers: &[other.ports.external] });
    let mut setup = setup();
    setup.sections += &format!("resolvers: ['{}']\n", resolver.address);
    // `diagnose` then needs a PROXY header.
    setup.proxies = "[127.0.0.0/8]".to_owned();
    setup.sections += "location: {places: [], regions: [{name: asia, latitude: 35.7, longitude: 139.7}]}\n";
    let signpost = Signpost::start(&setup);
    let (passed, output) = diagnose(&signpost);
    assert!(passed, "{output}");
    assert_eq!(findings(&output, "WARNED"), Vec::<&str>::new(), "{output}");
    assert_eq!(findings(&output, "FAILED"), Vec::<&str>::new(), "{output}");
    for part in [
        "signpost.yaml and its zone files are valid",
        "state is writable",
        "cluster cluster-1: its API server answers",
        "cluster cluster-2: its UID is uid-2",
        "cluster cluster-3: endpointslices may be listed",
        "cluster cluster-3: serviceloads are not available, which is optional",
        "server: version ",
        &format!("listener {}: answers for {ZONE}. over UDP", signpost.ports.internal),
        &format!("listener {}: answers for {ZONE}. over TCP", signpost.ports.external),
        "finds the name servers ns1.elsewhere.example.",
    ] {
        assert!(findings(&output, "passed").iter().any(|line| line.contains(part)), "{part}: {output}");
    }
    assert!(output.ends_with(" passed, 0 warned, 0 failed\n"), "{output}");

    // DNS servers of clusters: one forwards the zone to Signpost, one to a closed port, and one not at all.
    // The last does not run.
    let forwards = |zone: &str, server| DnsServer::start(&Resolver::CoreDns { zone, server });
    let good = forwards(ZONE, signpost.ports.internal);
    let misdirected = forwards(ZONE, signpost_testkit::loopback(signpost_testkit::free_port()));
    let unconfigured = forwards("elsewhere.example", signpost.ports.internal);
    let stopped = signpost_testkit::loopback(signpost_testkit::free_port());
    let stubs = [good.address, misdirected.address, unconfigured.address, stopped].map(|at| format!("--stub={at}"));
    let (status, output) =
        signpost.run_with_status(&[&["diagnose"][..], &stubs.each_ref().map(String::as_str)].concat());
    assert!(!status.success(), "{output}");
    for (verdict, server, part) in [
        ("passed", good.address, "forwards the zone: serial "),
        ("FAILED", misdirected.address, "answers SERVFAIL, so its stub does not reach Signpost"),
        ("FAILED", unconfigured.address, "answers Query Refused, so it does not forward the zone"),
        ("FAILED", stopped, "does not answer"),
    ] {
        let found = findings(&output, verdict)
            .into_iter()
            .find(|line| line.contains(&format!("stub {server}, zone {ZONE}.: ")));
        assert!(found.is_some_and(|line| line.contains(part)), "{verdict} {part}: {output}");
    }
    let error = signpost.run_command(&["diagnose", "--stub", "kube-dns"]).expect_err("a name is not an address");
    assert!(error.to_string().contains("is not an address"), "{error}");
}
