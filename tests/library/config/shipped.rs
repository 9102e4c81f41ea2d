//! The configurations and zone files in `config/` and `zones/`.

use std::fs;
use std::path::{Path, PathBuf};

use signpost_core::model::{ClusterId, View, ViewRule};
use signpost_core::settings::{BalancerNameMode, ClusterSource, Config, LocationConfig, ServiceConfig, ZoneConfig};
use signpost_testkit::repository;

use super::ConfigDirectory;

pub(super) fn config_path(name: &str) -> PathBuf {
    repository().join("config").join(name)
}

fn load(path: &Path) -> Config {
    signpost::config::load(path).unwrap_or_else(|errors| panic!("{errors}"))
}

#[test]
fn reference_yaml_shows_the_defaults() {
    let reference = load(&config_path("reference.yaml"));
    // A configuration with the required keys only. Its directory is another one, so its paths are absolute.
    let config = concat!(env!("CARGO_MANIFEST_DIR"), "/config");
    let minimal = |health: &str| {
        ConfigDirectory::new().config(&format!(
            "
{health}
zones: [{{name: my-federation.my-domain.com, file: \"{config}/../zones/my-federation.my-domain.com.zone\"}}, {{name: fed.my-domain.com}}]
clusters:
  - {{name: cluster-1, manifests: \"{config}/demo/cluster-1\"}}
  - {{name: cluster-2, kubeconfig: {{file: \"{config}/example.kubeconfig\"}}}}
listeners: [{{addresses: [\"127.0.0.1:8053\", \"[::1]:8053\"]}}]
"
        ))
    };
    let key =
        format!("{{name: cert-manager, secretFile: \"{config}/example.tsig\", suffixes: [shop.fed.my-domain.com]}}");
    let sections = format!(
        "health: {{quorum: majority}}\nqueryLog: {{}}\ncluster: cluster-2\nacme: {{listen: '127.0.0.1:8054', keys: [{key}]}}"
    );
    let probing = minimal(&sections);
    let unprobed = minimal("");
    assert_eq!(unprobed.query_log, None);
    let registering = minimal(
        "health: {quorum: majority}\nclusterSecrets: {namespace: signpost-clusters, namespaces: [my-namespace], \
         allowedPublicCidrs: [104.196.0.0/14], cluster: cluster-2}",
    );
    assert_eq!((unprobed.health.as_ref(), &reference.health), (None, &probing.health));
    assert_eq!(unprobed.voters(), []);
    let minimal = probing;
    // The locations in reference.yaml are examples; the default is empty.
    let Config { path, location, zones, health, cluster_secrets, name_servers, publish, .. } = reference.clone();
    assert_eq!(unprobed.location, LocationConfig::default());
    let [(key, service)] = &zones[0].services.iter().collect::<Vec<_>>()[..] else { panic!("one service") };
    assert_eq!(key.to_string(), "my-namespace/my-service");
    let ZoneConfig { max_answers, external_mode, internal_mode, .. } = minimal.zones[0];
    let expected_default = ServiceConfig {
        order: None,
        clients: None,
        return_after: std::time::Duration::ZERO,
        ttl: None,
        max_answers,
        external_mode,
        internal_mode,
        load_balancer_names: BalancerNameMode::Addresses,
        addresses: vec![],
    };
    assert_eq!(**service, expected_default);
    let mut reference = reference;
    reference.zones[0].services.clear();
    assert_eq!((minimal.cluster_secrets.as_ref(), &registering.cluster_secrets), (None, &cluster_secrets));
    assert_eq!(reference, Config { path, location, health, cluster_secrets, name_servers, publish, ..minimal });
}

#[test]
fn the_examples_cause_no_location_warning() {
    for file in ["demo.yaml", "three-regions.yaml", "clusterset.yaml", "hosts.yaml"] {
        assert_eq!(load(&config_path(file)).location_warnings(), [], "{file}");
    }
}

#[test]
fn the_demo_configuration_is_valid() {
    let demo = load(&config_path("demo.yaml"));
    assert_eq!(demo.zones.len(), 1);
    assert_eq!((demo.zones[0].name.to_string().as_str(), demo.zones[0].ttl), ("my-federation.my-domain.com.", 180));
    let listeners: Vec<_> = demo.listeners.iter().map(|l| (l.address.to_string(), l.policy.view)).collect();
    let external = View::External;
    let internal = View::Internal(ClusterId(0));
    let expected = [
        ("127.0.0.1:8053", external),
        ("[::1]:8053", external),
        ("127.0.0.1:8054", internal),
        ("[::1]:8054", internal),
    ];
    assert_eq!(listeners, expected.map(|(address, view)| (address.to_owned(), ViewRule::Fixed(view))));
    assert_eq!(demo.views(), [external, internal]);
    assert_eq!(demo.admin, Some("127.0.0.1:8055".parse().unwrap()));

    let text = fs::read_to_string(demo.zones[0].file.as_ref().unwrap()).expect("the zone file");
    let origin = hickory_proto::rr::Name::from_ascii("my-federation.my-domain.com.").unwrap();
    let parser = hickory_proto::serialize::txt::Parser::new(text, None, Some(origin.clone()));
    let (parsed_origin, sets) = parser.parse().expect("a zone file");
    assert_eq!(parsed_origin, origin);
    let sets: Vec<_> = sets.values().map(|set| (set.name().to_string(), set.record_type().to_string())).collect();
    for (name, kind) in
        [("", "SOA"), ("", "NS"), ("", "TXT"), ("ns1.", "A"), ("ns1.", "AAAA"), ("ns2.", "A"), ("ns2.", "AAAA")]
    {
        assert!(sets.contains(&(format!("{name}{origin}"), kind.to_owned())), "{name} {kind}: {sets:?}");
    }

    let [c1, c2, c3] = &demo.clusters[..] else { panic!("three clusters") };
    assert!(c1.region == c2.region && c1.availability_zones != c2.availability_zones && c1.region != c3.region);
    for (cluster, addresses) in
        [(c1, &["10.0.153.185", "104.197.117.10"][..]), (c2, &["104.197.74.77"]), (c3, &["104.197.38.157"])]
    {
        let ClusterSource::Manifests { directory } = &cluster.source else { panic!("manifests") };
        let service = fs::read_to_string(directory.join("my-service.yaml")).expect("the Service");
        for address in addresses {
            assert!(service.contains(&format!(" {address}\n")), "{}: {address}", cluster.name);
        }
    }
}

#[test]
fn the_shipped_zone_files_fit_a_zone_of_any_name() {
    const DEMO_ZONE_FILE: &str = "my-federation.my-domain.com.zone";
    let apex = signpost_core::dns::names::Name::parse("fed.example.net").expect("a name");
    let shipped = ["clusterset.local.zone", "example.com.zone", DEMO_ZONE_FILE].map(|file| format!("zones/{file}"));
    for file in &shipped {
        let path = repository().join(file);
        let zone = signpost::config::load_zone(&path, &apex).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(zone.warnings, [], "{file}");
    }
}
