//! Valid and invalid configurations: the cases in `config_cases.txt`, the files in `config/`, and limits.

mod digest;
mod hosts;
mod shipped;

use std::fmt::Write as _;
use std::fs;
use std::time::Duration;

use signpost_core::location::Coordinates;
use signpost_core::model::{AvailabilityZone, ClusterId, FederatedKey, Label, Region, View, ViewRule};
use signpost_core::settings::{
    AnswerMode, BalancerNameMode, ClusterSecrets, ClusterSource, Config, Database, ExportRule, FamilyRule,
    IngressRanges, LatencyConfig, Limits, LocationConfig, Namespaces, PlaceList, Schema, ServerIdentity, ServiceConfig,
};

use self::shipped::config_path;

/// Temporary directory with the files that the cases refer to: a zone file, manifests and a kubeconfig.
struct ConfigDirectory(tempfile::TempDir);

impl ConfigDirectory {
    fn new() -> ConfigDirectory {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for name in ["m1", "m2", "m3"] {
            fs::create_dir(dir.path().join(name)).expect("a new directory");
        }
        for name in ["z.zone", "kubeconfig", "x.places", "x.mmdb"] {
            fs::write(dir.path().join(name), "").expect("a new file");
        }
        let secret = "00112233445566778899aabbccddeeff\n";
        for (name, text) in [
            ("one.secret", secret.to_owned()),
            ("two.secrets", format!("# active\n{secret}\n{secret}")),
            ("three.secrets", secret.repeat(3)),
            ("bad.secret", format!("{secret}not a secret\n")),
            ("large.secret", " ".repeat(5000)),
        ] {
            fs::write(dir.path().join(name), text).expect("a new file");
        }
        ConfigDirectory(dir)
    }

    /// Returns `ok`, or the problems with `DIR` in place of the directory.
    fn load(&self, bytes: &[u8]) -> String {
        let path = self.0.path().join("c.yaml");
        fs::write(&path, bytes).expect("a new file");
        match signpost::config::load(&path) {
            Ok(_) => "ok".to_owned(),
            Err(errors) => {
                let path = self.0.path().to_str().expect("a UTF-8 path");
                let shown = errors.to_string();
                shown.replace(&format!("{path}/c.yaml:"), "").replace(path, "DIR")
            }
        }
    }

    fn config(&self, text: &str) -> Config {
        let path = self.0.path().join("c.yaml");
        fs::write(&path, text).expect("a new file");
        signpost::config::load(&path).unwrap_or_else(|errors| panic!("{errors}"))
    }
}

const ZONES: &str = "zones: [{name: a.example, file: z.zone}]";
const CLUSTERS: &str = "clusters: [{name: c1, manifests: m1}, {name: c2, manifests: m2}]";
const HUB: &str = "clusters: [{name: c1, manifests: m1}, {name: the-hub, inCluster: true}]";
const LISTENERS: &str = "listeners: [{addresses: [\"127.0.0.1:53\"]}]";

fn expand(text: &str) -> String {
    text.replace("@zones", ZONES).replace("@clusters", CLUSTERS).replace("@hub", HUB).replace("@listeners", LISTENERS)
}

/// Runs all cases and prints the failed ones with their actual result, in the format of the file.
#[test]
fn each_configuration_has_the_expected_result() {
    let directory = ConfigDirectory::new();
    let text = include_str!("../config_cases.txt");
    let (_, cases) = text.split_once("=== ").expect("cases");
    let mut failures = String::new();
    let mut count = 0;
    for case in cases.split("\n=== ") {
        let (name, rest) = case.split_once('\n').expect("a name");
        let (yaml, expected) = rest.split_once("=>\n").expect("an expectation");
        let actual = directory.load(expand(yaml).as_bytes());
        let is_expected = match expected.trim_end().strip_suffix("...") {
            Some(start) => actual.starts_with(start) && !actual.contains('\n'),
            None => actual == expected.trim_end(),
        };
        if !is_expected {
            write!(failures, "\n=== {name}\n{yaml}=>\n{actual}\n").expect("writing to a String");
        }
        count += 1;
    }
    assert!(failures.is_empty(), "{failures}");
    assert!(count > 60, "only {count} cases were found");
}

#[test]
fn files_must_be_utf8_and_limited_in_size() {
    let directory = ConfigDirectory::new();
    assert_eq!(directory.load(b"zones: []\nadmin: \xc3\xa9\xff\n"), "2:9: this is not UTF-8");
    let mut large = expand("@zones\n@clusters\n@listeners\n").into_bytes();
    large.resize(1 << 20, b'#');
    assert_eq!(directory.load(&large), "ok");
    large.push(b'#');
    assert_eq!(directory.load(&large), " is larger than the limit of 1048576 bytes");
}

#[test]
fn the_key_decides_whether_a_value_is_a_text_or_a_number() {
    let keys = "identity: {version: &v 1.10, server: off}\nlimits: {tcpConnections: 0x10, objectsPerCluster: '7'}";
    let clusters = "clusters: [{name: 007, manifests: m1, region: *v}]";
    let config =
        ConfigDirectory::new().config(&expand(&format!("\u{feff}# Zürich\n@zones\n@listeners\n{keys}\n{clusters}")));
    assert_eq!(config.identity, ServerIdentity { version: Some("1.10".to_owned()), server: Some("off".to_owned()) });
    assert_eq!((config.clusters[0].name.as_str(), &config.clusters[0].region), ("007", &Some(Region("1.10".into()))));
    assert_eq!((config.limits.tcp_connections, config.limits.objects_per_cluster), (16, 7));
}

#[test]
fn a_section_without_a_value_has_its_defaults() {
    let load =
        |value| ConfigDirectory::new().config(&expand(&format!("@zones\nhealth:{value}\n@clusters\nqueryLog:{value}")));
    for (value, is_on) in [("", true), (" # comment", true), (" {}", true), (" null", false), (" ~", false)] {
        let config = load(value);
        let sections = [config.health.is_some(), config.query_log.is_some()];
        assert_eq!(sections, [is_on; 2], "{value:?}");
    }
}

#[test]
fn a_hub_without_a_vote_is_not_read_and_does_not_raise_the_majority() {
    for (voter, voters, is_read) in [("null", 2, true), ("false", 1, false)] {
        let config = ConfigDirectory::new().config(&expand(&format!(
            "@zones\nhealth: {{quorum: majority}}\nnamespace: dns\npublish: {{cluster: hub}}\n\
             clusters: [{{name: a, inCluster: true}}, {{name: hub, kubeconfig: kubeconfig, export: none, voter: {voter}}}]"
        )));
        let hub = &config.clusters[1];
        let publish = config.publish.as_ref().unwrap();
        assert_eq!((config.voters().len(), hub.is_watched()), (voters, is_read));
        assert_eq!((&publish.source, publish.namespace.as_str()), (&hub.source, "dns"));
    }
}

#[test]
fn short_forms_mean_the_same_as_long_ones() {
    let text = "zones: [{name: a.example, ttl: 1m30s, negativeTtl: 10s}]\nstate: {directory: ~/signpost-test-state}\n\
                clusters: [{name: a, kubeconfig: kubeconfig}, {name: b, kubeconfig: {context: b}}]";
    let directory = ConfigDirectory::new();
    let config = directory.config(text);
    assert_eq!((config.zones[0].ttl, config.zones[0].negative_ttl), (90, 10));
    assert_eq!(config.state_directory, std::env::home_dir().map(|home| home.join("signpost-test-state")));
    let file = Some(directory.0.path().join("kubeconfig"));
    assert_eq!(config.clusters[0].source, ClusterSource::Kubeconfig { file, context: None });
    assert_eq!(config.clusters[1].source, ClusterSource::Kubeconfig { file: None, context: Some("b".to_owned()) });
}

#[test]
fn zones_without_a_file_get_generated_records() {
    let zones =
        "zones: [{name: example.com, schema: hosts}, {name: fed.example.com}, {name: example.org}]\n@clusters\n";
    let servers =
        "nameServers: [{name: ns1.fed.example.com, addresses: [192.0.2.1, '2001:db8::1']}, {name: ns.example.net}]\n";
    let public = "listeners: [{addresses: ['0.0.0.0:53', '[::]:53']}]\n";
    let load = |parts: &[&str]| {
        let directory = ConfigDirectory::new();
        directory.config(&expand(&parts.concat()));
        // This also checks the delegation of fed.example.com.
        let loaded = signpost::daemon::LoadedConfig::load(&directory.0.path().join("c.yaml")).unwrap();
        assert!(loaded.zones.iter().all(|zone| zone.warnings.is_empty()), "{:?}", loaded.zones);
        loaded.config
    };
    let config = load(&[zones, servers, public]);
    let expected = "\
@ 3600 IN SOA ns1.fed.example.com. hostmaster 1 86400 7200 3600000 30
fed.example.com. 3600 IN NS ns1.fed.example.com.
fed.example.com. 3600 IN NS ns.example.net.
example.com. 3600 IN NS ns1.fed.example.com.
example.com. 3600 IN NS ns.example.net.
ns1.fed.example.com. 3600 IN A 192.0.2.1
ns1.fed.example.com. 3600 IN AAAA 2001:db8::1
";
    assert_eq!(config.generated_zone_file(&config.zones[0].name), expected);
    let warnings =
        [&[zones, servers, public][..], &[zones], &[zones, public]].map(|parts| load(parts).listener_warnings().len());
    assert_eq!(warnings, [0, 0, 1]);
}

proptest::proptest! {
    /// Checks that a damaged configuration either loads or causes printable problems, one per line.
    #[test]
    fn damaged_files_do_not_panic(at in 0.0..1.0f64, cut in 0usize..40, put in "[-:,&*!|>'\"\\[\\]{}#%@ \t\n~a0ä\u{0}]{0,6}") {
        let directory = ConfigDirectory::new();
        let text = fs::read_to_string(config_path("demo.yaml")).expect("config/demo.yaml");
        let mut bytes = text.into_bytes();
        let start = (bytes.len() as f64 * at) as usize;
        let end = (start + cut).min(bytes.len());
        bytes.splice(start..end, put.into_bytes());
        let shown = directory.load(&bytes);
        proptest::prop_assert!(!shown.is_empty() && !shown.contains(|c: char| c.is_control() && c != '\n'), "{}", shown);
        proptest::prop_assert!(shown.lines().all(|line| line == "ok" || line.contains(' ')), "{}", shown);
    }
}

#[test]
fn unreadable_files_are_errors() {
    let directory = ConfigDirectory::new();
    for (path, expected) in [("none.yaml", "No such file or directory"), ("m1", "Is a directory")] {
        let path = directory.0.path().join(path);
        let errors = signpost::config::load(&path).expect_err("there is no such file").to_string();
        assert!(errors.starts_with(&format!("{}: cannot be read: {expected}", path.display())), "{errors}");
    }
}

#[test]
fn list_lengths_are_limited() {
    let directory = ConfigDirectory::new();
    let list = |n: usize, item: &dyn Fn(usize) -> String| (0..n).map(item).collect::<Vec<_>>().join(", ");
    let zones =
        |n| format!("zones: [{}]\n@clusters\n@listeners\n", list(n, &|i| format!("{{name: z{i}, file: z.zone}}")));
    assert_eq!(directory.load(expand(&zones(256)).as_bytes()), "ok");
    assert_eq!(directory.load(expand(&zones(257)).as_bytes()), "1:8: zones: 257 zones are too many: the limit is 256");

    // Each cluster has its own source, and each listener has another internal view.
    let clusters = |n: usize, views: usize| {
        let clusters = list(n, &|i| format!("{{name: c{i}, kubeconfig: {{file: kubeconfig, context: x{i}}}}}"));
        let listeners =
            list(views, &|i| format!("{{addresses: [\"127.0.0.1:{}\"], view: {{internal: c{i}}}}}", 1000 + i));
        expand(&format!("@zones\nclusters: [{clusters}]\nlisteners: [{listeners}]\n"))
    };
    assert_eq!(directory.config(&clusters(1024, 254)).views().len(), 255);
    let many = directory.load(clusters(1024, 255).as_bytes());
    assert_eq!(many, "3:12: listeners: 256 views in use are too many: the limit is 255");
    let many = directory.load(clusters(1025, 1).as_bytes());
    assert_eq!(many, "2:11: clusters: 1025 clusters are too many: the limit is 1024");
    let many = directory.load(clusters(600, 513).as_bytes());
    assert!(many.contains("listeners: 513 addresses of listeners are too many: the limit is 512"), "{many}");

    let cidrs = |n| {
        let cidrs = list(n, &|i| format!("10.0.{i}.0/24").replace("0.256.", "1.0."));
        expand(&format!("@zones\nclusters: [{{name: c1, manifests: m1, clientCidrs: [{cidrs}]}}]\n@listeners\n"))
    };
    assert_eq!(directory.load(cidrs(256).as_bytes()), "ok");
    let many = directory.load(cidrs(257).as_bytes());
    assert_eq!(many, "2:51: clusters[0].clientCidrs: 257 CIDRs are too many: the limit is 256");
}

#[test]
fn at_most_100_problems_are_displayed() {
    let directory = ConfigDirectory::new();
    let addresses = vec!["x"; 150].join(", ");
    let shown =
        directory.load(expand(&format!("@zones\n@clusters\nlisteners: [{{addresses: [{addresses}]}}]\n")).as_bytes());
    assert_eq!(shown.lines().count(), 101);
    assert_eq!(shown.lines().last(), Some(" and 50 more problems"));
}

#[test]
fn all_keys_are_parsed() {
    let directory = ConfigDirectory::new();
    let config = directory.config(
        "zones:
  - {name: A.Example., schema: static, file: z.zone, ttl: 60, negativeTtl: 7, maxAnswers: 3, maxPods: 50, families: any,
    externalMode: single, internalMode: nearest, spare: 2}
  - name: b.example
    file: z.zone
    services:
      - {name: s, namespace: n, ttl: 9, maxAnswers: 2, externalMode: ordered, spare: 3, internalMode: nearest, loadBalancerNames: cname, addresses: [107.194.17.44, \"2600::1\"]}
      - {name: t, namespace: n}
clusters:
  - name: c1
    manifests: m1
    region: r1
    availabilityZones: [r1-a, r1-b]
    network: flat
    clientCidrs: [10.1.0.0/16, \"fd00:1::/32\"]
    ingressCidrs: [192.168.7.0/24]
    insideIngressCidrs: [192.168.8.0/24, \"fd00:8::/32\"]
    allowedPublicCidrs: [104.16.0.0/13]
    export: annotated
    namespaces: [shop, app]
    weight: 7
  - {name: c2, kubeconfig: {file: kubeconfig, context: two}, export: all}
  - {name: c3, inCluster: true, clientCidrs: [10.3.0.0/16]}
clusterSecrets: {namespace: regs, cluster: c2, localServers: true, export: all, namespaces: [shop, app],
  ingressCidrs: [10.9.0.0/16], insideIngressCidrs: [10.8.0.0/16], allowedPublicCidrs: [], weight: 9}
directives: true
namespace: ops
listeners:
  - {addresses: [\"0.0.0.0:53\", \"[::]:53\"], view: bySource}
  - {addresses: [\"127.0.0.1:5300\"], view: {internal: c2}}
  - {addresses: [\"127.0.0.1:5301\"], clientSubnet: false}
location:
  regions: [{name: lab, latitude: 1.5, longitude: -2}]
  distances: [{between: [r1, lab], kilometers: 7}]
  places: [{region: lab, availabilityZone: lab-a, cidrs: [192.0.2.0/24]}, {file: x.places}]
  databases: [{file: x.mmdb, autonomousSystems: {\"64500\": r1}, countries: {US: lab}, continents: {EU: r1}}]
resolvers: [\"192.0.2.53:5353\"]
explainTo: [192.0.2.0/28, \"2001:db8::/64\"]
admin: off
identity: {version: '1', server: ns1}
limits: {udpWorkers: 3, udpReceiveBuffer: 65536, tcpConnections: 20, tcpIdle: 1500ms, syncWait: 0s,
  objectsPerCluster: 9, endpointsPerService: 8, memoryPerPeer: 2Gi, signaturesPerSecond: 77}
",
    );
    let dir = directory.0.path();
    let zone = &config.zones[0];
    assert_eq!(zone.name.to_string(), "a.example.");
    assert_eq!((zone.schema, zone.families), (Schema::Static, FamilyRule::Any));
    assert_eq!((zone.ttl, zone.negative_ttl, zone.max_answers, zone.max_pods), (60, 7, 3, 50));
    assert_eq!((zone.external_mode, zone.internal_mode), (AnswerMode::Single, AnswerMode::Nearest { spare: 2 }));
    assert_eq!(zone.file, Some(dir.join("z.zone")));
    let services = &config.zones[1].services;
    let key = |name: &str| format!("n/{name}").parse::<FederatedKey>().unwrap();
    let expected = ServiceConfig {
        order: None,
        clients: None,
        return_after: std::time::Duration::ZERO,
        ttl: Some(9),
        max_answers: 2,
        external_mode: AnswerMode::Ordered,
        internal_mode: AnswerMode::Nearest { spare: 3 },
        load_balancer_names: BalancerNameMode::Cname,
        addresses: ["107.194.17.44", "2600::1"].map(|address| address.parse().unwrap()).into(),
    };
    assert_eq!(services[&key("s")], expected);
    let external_mode = AnswerMode::Nearest { spare: 0 };
    let internal_mode = AnswerMode::Ordered;
    let expected_default = ServiceConfig {
        order: None,
        clients: None,
        return_after: std::time::Duration::ZERO,
        ttl: None,
        max_answers: 8,
        external_mode,
        internal_mode,
        load_balancer_names: BalancerNameMode::Addresses,
        addresses: vec![],
    };
    assert_eq!(services[&key("t")], expected_default);
    assert_eq!(services.len(), 2);

    let [c1, c2, c3] = &config.clusters[..] else { panic!("three clusters") };
    assert_eq!(c1.source, ClusterSource::Manifests { directory: dir.join("m1") });
    assert_eq!(c1.region, Some(Region("r1".into())));
    assert_eq!(c1.availability_zones, ["r1-a", "r1-b"].map(|zone| AvailabilityZone(zone.into())));
    assert_eq!(c1.network.as_ref().map(|network| &*network.0), Some("flat"));
    assert_eq!(c1.client_cidrs, ["10.1.0.0/16", "fd00:1::/32"].map(|cidr| cidr.parse().unwrap()));
    let cidr = |text: &str| text.parse().unwrap();
    let ranges = IngressRanges {
        everywhere: vec![cidr("192.168.7.0/24")],
        inside_clusters: vec![cidr("192.168.8.0/24"), cidr("fd00:8::/32")],
        allowed_public: Some(vec![cidr("104.16.0.0/13")]),
    };
    assert_eq!(c1.ingress, ranges);
    assert_eq!(c2.ingress, IngressRanges::default());
    assert!(c1.namespaces.allows("shop") && c1.namespaces.allows("app") && !c1.namespaces.allows("kube-system"));
    assert_eq!(
        c2.source,
        ClusterSource::Kubeconfig { file: Some(dir.join("kubeconfig")), context: Some("two".to_owned()) }
    );
    assert_eq!(c3.source, ClusterSource::InCluster);
    assert_eq!([c1.export, c2.export, c3.export], [ExportRule::Annotated, ExportRule::All, ExportRule::LoadBalancer]);
    assert_eq!(c3.namespaces, Namespaces::All);
    assert_eq!([c1.weight, c2.weight], [7, 100]);

    let label = |text: &str| Label::parse(text).unwrap();
    let expected = ClusterSecrets {
        source: c2.source.clone(),
        namespace: label("regs"),
        local_servers: true,
        export: ExportRule::All,
        namespaces: Namespaces::Only(vec![label("app"), label("shop")]),
        ingress: IngressRanges {
            everywhere: vec![cidr("10.9.0.0/16")],
            inside_clusters: vec![cidr("10.8.0.0/16")],
            allowed_public: Some(vec![]),
        },
        weight: 9,
        directive_namespace: Some(label("ops")),
        mcs: false,
        hosts: false,
        autoscalers: true,
        listed: false,
    };
    assert_eq!(config.cluster_secrets, Some(expected));

    let region = |name: &str| Region(name.into());
    let expected = LocationConfig {
        latency: LatencyConfig::default(),
        regions: [(region("lab"), Coordinates::new(1.5, -2.0).unwrap())].into(),
        distances: [((region("lab"), region("r1")), 7)].into(),
        places: vec![
            PlaceList::Inline {
                region: region("lab"),
                availability_zone: Some(AvailabilityZone("lab-a".into())),
                cidrs: vec!["192.0.2.0/24".parse().unwrap()],
            },
            PlaceList::File(dir.join("x.places")),
        ],
        databases: vec![Database {
            url: None,
            file: dir.join("x.mmdb"),
            autonomous_systems: [(64_500, region("r1"))].into(),
            countries: [("US".to_owned(), region("lab"))].into(),
            continents: [("EU".to_owned(), region("r1"))].into(),
        }],
        without_places: false,
    };
    assert_eq!(config.location, expected);
    let cidrs = ["192.0.2.0/28", "2001:db8::/64"].map(|cidr| cidr.parse().unwrap());
    assert_eq!(config.explain_to, cidrs);
    assert_eq!(config.resolvers, ["192.0.2.53:5353".parse().unwrap()]);

    let subnets: Vec<bool> = config.listeners.iter().map(|l| l.policy.client_subnet).collect();
    assert_eq!(subnets, [true, true, false, false]);
    let listeners: Vec<_> = config.listeners.iter().map(|l| (l.address.to_string(), l.policy.view)).collect();
    let internal = ViewRule::Fixed(View::Internal(ClusterId(1)));
    let external = ViewRule::Fixed(View::External);
    let expected = [
        ("0.0.0.0:53", ViewRule::BySource),
        ("[::]:53", ViewRule::BySource),
        ("127.0.0.1:5300", internal),
        ("127.0.0.1:5301", external),
    ];
    assert_eq!(listeners, expected.map(|(address, view)| (address.to_owned(), view)));
    // Clusters 0 and 2 have client CIDRs for `bySource`; the view of cluster 1 is fixed.
    let views = [0, 1, 2].map(|id| View::Internal(ClusterId(id)));
    assert_eq!(config.views(), [&[View::External], &views[..]].concat());
    assert_eq!(config.admin, None);
    assert_eq!(config.identity, ServerIdentity { version: Some("1".to_owned()), server: Some("ns1".to_owned()) });
    let limits = Limits {
        udp_workers: 3,
        udp_receive_buffer: 65_536,
        tcp_connections: 20,
        tcp_idle: Duration::from_millis(1500),
        sync_wait: Duration::ZERO,
        objects_per_cluster: 9,
        endpoints_per_service: 8,
        memory_per_peer: 2 << 30,
        signatures_per_second: 77,
        ..Limits::default()
    };
    assert_eq!(config.limits, limits);
}

#[test]
fn internal_views_on_reachable_addresses_cause_warnings() {
    let warnings = |clusters: &str, listener: &str| -> Vec<String> {
        let text = format!("@zones\nclusters: [{clusters}]\nlisteners: [{{{listener}}}]\n");
        let config = ConfigDirectory::new().config(&expand(&text));
        config.exposed_listeners.iter().map(ToString::to_string).collect()
    };
    let outside = "{name: c1, manifests: m1, clientCidrs: [10.1.0.0/16]}";
    let in_pod = "{name: c1, inCluster: true, clientCidrs: [10.1.0.0/16]}";
    let advice = "and get internal addresses: listen on a private address, or set `protected: true` for the listener if a \
                  firewall prevents this";
    let every_client = "addresses: ['127.0.0.1:53', '0.0.0.0:54'], view: {internal: c1}";
    let expected = "listeners[0].addresses[1]: clients outside of the clusters may reach 0.0.0.0:54";
    assert_eq!(warnings(outside, every_client), [format!("{expected} {advice}")]);
    let by_source = "addresses: ['104.16.0.1:53'], view: bySource";
    let expected =
        "listeners[0].addresses[0]: clients with a forged or translated source address may reach 104.16.0.1:53";
    assert_eq!(warnings(in_pod, by_source), [format!("{expected} {advice}")]);
    for (clusters, listener) in [
        (in_pod, every_client.to_owned()),
        (outside, format!("{every_client}, protected: true")),
        (outside, "addresses: ['0.0.0.0:53']".to_owned()),
    ] {
        assert_eq!(warnings(clusters, &listener), [""; 0], "{clusters} {listener}");
    }
}
