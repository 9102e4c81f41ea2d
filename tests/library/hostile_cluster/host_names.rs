//! Attempts of the hostile cluster to claim the host names of others.

use signpost_core::settings::{ClaimRule, Schema};

use super::*;

const HOST_KINDS: [ObjectKind; 7] = [
    ObjectKind::Gateway,
    ObjectKind::ListenerSet,
    ObjectKind::HttpRoute,
    ObjectKind::GrpcRoute,
    ObjectKind::TlsRoute,
    ObjectKind::Ingress,
    ObjectKind::Service,
];

/// Returns a federation whose zone has host names and the default claims. The correct clusters serve `web.shop`.
fn federation() -> HostileFederation {
    let mut config = config(Namespaces::Only(vec![label(OWN_NAMESPACE)]));
    config.clusters.iter_mut().for_each(|cluster| cluster.hosts = true);
    let zone = &mut config.zones[0];
    (zone.schema, zone.claims) = (Schema::Hosts, vec![ClaimRule::default_for(&zone.name)]);
    let mut federation = HostileFederation::with_config(config);
    for cluster in 0..2 {
        let ingress = json!({
            "metadata": {"name": "web", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"rules": [{"host": format!("web.shop.{ZONE}")}], "defaultBackend": {"service": {"name": "web"}}},
            "status": {"loadBalancer": {"ingress": [{"ip": format!("104.1.{cluster}.1")}]}},
        });
        assert!(federation.process(ClusterId(cluster), ObjectKind::Ingress, ingress.to_string().as_bytes()));
    }
    federation
}

#[test]
fn host_names_of_others_cannot_be_claimed() {
    let mut untouched = federation();
    let mut attacked = federation();
    for kind in HOST_KINDS {
        for namespace in NAMESPACES {
            for (i, name) in NAMES.iter().enumerate() {
                // The valid object is the last one, so that it stays.
                for variant in [3, 4, 5, 7, 0] {
                    let address = ADDRESSES[(3 * i + variant) % ADDRESSES.len()];
                    let object = hostile_object(kind, namespace, name, address, variant).to_string();
                    attacked.process(HOSTILE, kind, object.as_bytes());
                }
            }
        }
        let valid = hostile_object(kind, OWN_NAMESPACE, "web", "8.8.8.8", 0).to_string();
        assert!(attacked.process(HOSTILE, kind, valid.as_bytes()), "{valid}");
    }
    compare_answers(&mut untouched, &mut attacked).unwrap_or_else(|difference| panic!("{difference}"));
    check_own_answers(&mut attacked, &NAMES.map(str::to_owned)).unwrap_or_else(|error| panic!("{error}"));
    // The comparison is meaningful: both the correct and the hostile objects result in answers.
    for name in ["web.shop".to_owned(), format!("web.{OWN_NAMESPACE}")] {
        let message = attacked.server.query(View::External, &format!("{name}.{ZONE}"), RecordType::A);
        assert!(!message.answers.is_empty(), "{name}");
    }
}
