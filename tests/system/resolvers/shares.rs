//! Shares of an `order`, as the clients of real resolvers in three regions get them.

use std::fs;
use std::process::Command;

use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, program};

/// A resolver keeps one draw for a TTL. With this number of names, 2 points are four standard deviations.
const NAMES: usize = 10_000;
const SHARES: [usize; 3] = [45, 45, 10];
const REGIONS: [&str; 3] = ["eu-central-1", "us-west-2", "ap-northeast-1"];

/// Returns the number of names for which a resolver returns each cluster.
fn count_clusters(resolver: &DnsServer, queries: &std::path::Path) -> [usize; 3] {
    let server = format!("@{}", resolver.address.ip());
    let port = resolver.address.port().to_string();
    let output = Command::new("dig").args([&server, "-p", &port, "+short", "-f"]).arg(queries).output();
    let output = String::from_utf8(output.expect("dig starts").stdout).expect("text");
    [1, 2, 3].map(|n| output.lines().filter(|line| *line == format!("104.16.{n}.1")).count())
}

#[test]
#[ignore = "takes minutes: cargo test --test system -- --ignored --nocapture manual_shares"]
fn manual_shares_arrive_through_unbound_and_bind_in_every_region() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let queries = folder.path().join("queries");
    let keys = folder.path().join("keys");
    fs::write(&queries, (0..NAMES).map(|n| format!("s{n}.n.{ZONE}\n")).collect::<String>()).expect("a new file");
    let generated =
        Command::new(program()).args(["keys", "generate", "--zone", ZONE, "--directory"]).arg(&keys).output();
    assert!(generated.expect("the program starts").status.success());
    let source = |cluster: usize| {
        let service = |n| {
            format!(
                "---\n{{apiVersion: v1, kind: Service, metadata: {{name: s{n}, namespace: n}}, spec: {{type: LoadBalancer, \
                 clusterIP: 10.0.0.1, ports: [{{port: 80}}]}}, status: {{loadBalancer: {{ingress: [{{ip: 104.16.{cluster}.1}}]}}}}}}\n"
            )
        };
        let directory = folder.path().join(cluster.to_string());
        fs::create_dir(&directory).expect("a new folder");
        for (file, names) in Vec::from_iter(0..NAMES).chunks(500).enumerate() {
            let text: String = names.iter().map(service).collect();
            fs::write(directory.join(format!("{file}.yaml")), text).expect("a new file");
        }
        MemberSource::Manifests(directory)
    };
    let mut setup = Setup::new((1..=3).map(source).collect());
    setup.clusters.iter_mut().zip(REGIONS).for_each(|(cluster, region)| cluster.region = region.to_owned());
    let places = (1..).zip(REGIONS).map(|(n, region)| format!("{{region: {region}, cidrs: [127.0.{n}.0/24]}}"));
    setup.sections += &format!("location: {{places: [{}]}}\n", Vec::from_iter(places).join(", "));
    // Both resolvers ask for signatures, so the keys decide whether answers are signed.
    for dnssec in ["null".to_owned(), format!("{{keys: '{}'}}", keys.display())] {
        setup.zone_settings =
            format!("  order: [{{cluster-1: 45, cluster-2: 45, cluster-3: 10}}]\n  dnssec: {dnssec}\n");
        let signpost = Signpost::start(&setup);
        let ip = signpost.ports.external.ip();
        let port = signpost.ports.external.port();
        for (n, region) in (1..).zip(REGIONS) {
            let unbound =
                format!("  outgoing-interface: 127.0.{n}.1\nstub-zone:\n  name: {ZONE}\n  stub-addr: {ip}@{port}\n");
            let bind = format!(
                "options {{ query-source 127.0.{n}.1; dnssec-validation no; forward only; forwarders {{ {ip} port {port}; }}; }};\n"
            );
            for (name, config) in [
                ("unbound", DnsServerConfig::Unbound { text: &unbound }),
                ("BIND", DnsServerConfig::Bind { text: &bind }),
            ] {
                let counts = count_clusters(&DnsServer::start(&config), &queries);
                println!("{name} in {region}, signed: {}: {counts:?}", dnssec != "null");
                assert!(
                    counts.iter().zip(SHARES).all(|(count, share)| (100 * count).abs_diff(share * NAMES) <= 2 * NAMES)
                );
            }
        }
    }
}
