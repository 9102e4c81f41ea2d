//! Hash by which instances compare their configurations.

use std::collections::BTreeSet;

use signpost_core::model::Label;
use signpost_core::settings::Registration;

use super::ConfigDirectory;

const FILE: &str = "
zones:
  - name: a.example
    order: [c1, {c2: 9, c3: 1}]
    returnAfter: 10m
    clients: [{countries: [DE, FR], cidrs: [192.0.2.0/24], order: [c2]}]
    services: [{namespace: shop, name: cart, order: [c2, c1]}, {namespace: shop, name: db, returnAfter: 1h}]
clusters: [{name: c1, manifests: m1}, {name: c2, manifests: m2, weight: 50}, {name: c3, manifests: m3}]
";

/// Returns the hash of [`FILE`] after replacing `old` by `new`.
fn digest_with(old: &str, new: &str) -> u32 {
    assert!(FILE.contains(old), "{old}");
    ConfigDirectory::new().config(&FILE.replacen(old, new, 1)).traffic_digest()
}

/// Another value would raise an alert while two versions run side by side.
#[test]
fn the_hash_is_the_same_in_every_build() {
    assert_eq!(digest_with("", ""), 2_589_638_661);
}

#[test]
fn each_setting_for_the_traffic_changes_the_hash() {
    let mut digests = BTreeSet::from([digest_with("", "")]);
    for (old, new) in [
        ("[c1, {c2: 9, c3: 1}]", "[{c2: 9, c3: 1}, c1]"),
        ("c2: 9", "c2: 8"),
        ("10m", "11m"),
        ("DE, FR", "DE"),
        ("countries: [DE, FR]", "countries: [DE, FR], continents: [EU]"),
        ("countries: [DE, FR]", "countries: [DE, FR], regions: [eu-west-1]"),
        ("0/24", "0/25"),
        ("order: [c2]", "order: [c3]"),
        ("[c2, c1]", "[c2, c3]"),
        ("name: cart", "name: pay"),
        ("name: cart", "name: cart, clients: []"),
        ("1h", "0"),
        ("weight: 50", "weight: 0"),
        ("clusters: [", "clusters: [{name: c4, inCluster: true}, "),
    ] {
        assert!(digests.insert(digest_with(old, new)), "{new}");
    }
}

#[test]
fn other_keys_and_other_spellings_do_not_change_the_hash() {
    for (old, new) in [
        ("10m", "600"),
        ("DE, FR", "FR, DE"),
        ("c2: 9, c3: 1", "c3: 1, c2: 9"),
        (
            "{name: c1, manifests: m1}, {name: c2, manifests: m2, weight: 50}",
            "{name: c2, manifests: m2, weight: 50}, {name: c1, manifests: m1}",
        ),
        ("services: [", "services: [{namespace: shop, name: web, ttl: 5}, "),
        ("zones:", "zones:\n  - {name: b.example, schema: static, file: z.zone}"),
        ("clusters: [", "clusters: [{name: hub, inCluster: true, export: none, voter: false}, "),
        // The chart makes changes like these for each cluster.
        ("manifests: m1", "inCluster: true"),
        ("zones:", "cluster: c2\nlimits: {lameDuck: 15s}\nzones:"),
        ("returnAfter: 10m", "returnAfter: 10m\n    internalMode: nearest"),
    ] {
        assert_eq!(digest_with(old, new), digest_with("", ""), "{new}");
    }
}

#[test]
fn a_registered_cluster_does_not_change_the_hash() {
    let mut config = ConfigDirectory::new().config(FILE);
    config.cluster_secrets = Some(signpost_core::settings::ClusterSecrets::in_namespace("clusters"));
    config.set_registered(&[(Label::parse("edge").expect("a label"), Registration::default())].into());
    assert_eq!(config.clusters.len(), 4);
    assert_eq!(config.traffic_digest(), digest_with("", ""));
}
