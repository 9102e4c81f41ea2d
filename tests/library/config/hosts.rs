//! Settings of zones with the schema `hosts`.

use signpost_core::dns::names::Name;
use signpost_core::model::{FederatedKey, Label};
use signpost_core::settings::{ClaimRule, Config, Namespaces};

use super::{ConfigDirectory, expand};

fn load(directory: &ConfigDirectory, zone_keys: &str) -> Config {
    let secrets = "clusterSecrets: {namespace: n, cluster: the-hub, namespaces: all, allowedPublicCidrs: all}";
    let zones = format!("zones: [{{name: a.example, file: z.zone, {zone_keys}}}]");
    directory.config(&expand(&format!("{zones}\n@hub\n@listeners\n{secrets}")))
}

#[test]
fn the_keys_of_a_hosts_zone_are_resolved() {
    let directory = ConfigDirectory::new();
    let name = |text| Name::parse(text).unwrap();
    let labels = |text| vec![Label::parse(text).unwrap()];
    let zone = load(&directory, "schema: hosts").zones.remove(0);
    assert_eq!(zone.claims, [ClaimRule::default_for(&zone.name)]);
    assert_eq!((zone.https_records, zone.acme_challenges), (true, None));

    let keys = "schema: hosts, httpsRecords: false, acmeChallenges: _ACME.example.net, services: [{host: '*.A.example', ttl: 9}], \
                claims: [{suffix: Shop.a.example., namespaces: [shop], clusters: [registered]}, {suffix: $namespace.apps.a.example}]";
    let zone = load(&directory, keys).zones.remove(0);
    let expected = [
        ClaimRule {
            suffix: name("shop.a.example"),
            per_namespace: false,
            namespaces: Namespaces::Only(labels("shop")),
            clusters: Some(labels("registered")),
        },
        ClaimRule::default_for(&name("apps.a.example")),
    ];
    assert_eq!(zone.claims, expected);
    assert_eq!((zone.https_records, zone.acme_challenges), (false, Some(name("_acme.example.net"))));
    assert_eq!(zone.services[&"*.a.example".parse::<FederatedKey>().unwrap()].ttl, Some(9));
}

/// A reload restarts a source only if the settings of its cluster change.
#[test]
fn the_settings_of_clusters_depend_on_the_schema_but_not_on_claims() {
    let directory = ConfigDirectory::new();
    let [federation, hosts, claims] =
        ["", "schema: hosts", "schema: hosts, claims: [{suffix: a.example, namespaces: all}]"]
            .map(|keys| load(&directory, keys));
    for (config, expected) in [(&federation, false), (&hosts, true)] {
        assert!(config.clusters.iter().all(|cluster| cluster.hosts == expected));
        assert_eq!(config.cluster_secrets.as_ref().unwrap().hosts, expected);
    }
    assert_eq!((hosts.clusters, hosts.cluster_secrets), (claims.clusters, claims.cluster_secrets));
}

#[test]
fn autoscalers_are_only_read_if_a_zone_uses_them() {
    let directory = ConfigDirectory::new();
    for (config, expected) in [
        (load(&directory, ""), true),
        (load(&directory, "autoscalers: false"), false),
        (load(&directory, "").for_publishing(), false),
    ] {
        assert!(config.clusters.iter().all(|cluster| cluster.autoscalers == expected));
        assert_eq!(config.cluster_secrets.unwrap().autoscalers, expected);
    }
}
