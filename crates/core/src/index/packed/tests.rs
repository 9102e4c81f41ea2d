//! Tests that packing loses nothing.

use std::sync::Arc;
use std::time::Duration;

use super::super::tests::{key, moment, service, slice};
use super::*;
use crate::index::backend::SliceWait;
use crate::model::probe_spec::ProbeSpec;
use crate::model::{AnnotationOverrides, ClusterAddress, Endpoint, Moment, Port, Protocol, Service};

fn probe(text: &str) -> Option<Arc<ProbeSpec>> {
    Some(Arc::new(ProbeSpec::parse(text, &service("a port=80").ports).unwrap()))
}

/// Asserts that an entry is unchanged after encoding and decoding.
fn assert_round_trip(decoded: &DecodedEntry<'_>) {
    let entry =
        PackedEntry::write(&EntryKey::new(&key("a")), decoded, &mut vec![1, 2, 3]).expect("the entry is not empty");
    assert_eq!(entry.labels(), (&b"ns"[..], &b"a"[..]));
    assert_eq!(entry.has_service(), decoded.service.is_some());
    assert_eq!(entry.read(), *decoded);
}

#[test]
fn an_entry_is_unchanged_after_packing() {
    let services = [
        service("a"),
        service("a lb=1.1.1.1,2600::1 port=80"),
        service("a lb headless noselector"),
        service("a lb=1.1.1.1 weight=0 ttl=86400 load=0.75"),
        service("a port=80 ttl=5"),
        service("a lb=1.1.1.1 host=a.example,b.example load=0.5"),
        Service { exported: false, ..service("a port=80") },
        Service { exported: false, ..service("a load=0.5") },
        Service { sticky: true, ..service("a port=80") },
        Service { ip_mode_proxy: true, ..service("a port=80") },
        Service { probe: probe("https path=/healthz port=80"), ..service("a port=80 load=0.5") },
        Service { probe: probe("none"), sticky: true, ..service("a") },
        Service { sticky: true, exported: false, ..service("a weight=7") },
        Service { cluster_address: ClusterAddress::Virtual(vec![]), ..service("a") },
    ];
    let waits = [SliceWait::NotNeeded, SliceWait::Until(moment(7)), SliceWait::Over];
    let many = (0..1_000).map(|i| format!(" 10.1.{}.{}@h{i}", i / 256, i % 256)).collect::<String>();
    let slices = ["s a", "s a 10.1.0.1!ready 10.1.0.2,10.1.0.3!serving port=80 port=443", "s a fd00::1,fd00::2@web-0"];
    let slices = slices.iter().map(|text| slice(text)).chain([slice(&format!("long{}", &format!(" a{many}")))]);
    let slices: Vec<PackedObject> = slices.map(|slice| PackedObject::from_slice(&slice)).collect();
    for packed in services.iter().map(PackedObject::from_service) {
        for slice_wait in waits {
            for ingress_until in [None, Some(Moment(Duration::new(u64::MAX, 999_999_999)))] {
                for count in 0..=slices.len() {
                    let service = StoredService { slice_wait, ingress_until, ..packed.as_service() };
                    let slices = || slices[..count].iter().map(PackedObject::as_slice).collect();
                    assert_round_trip(&DecodedEntry { service: Some(service), slices: slices() });
                    if count > 0 {
                        assert_round_trip(&DecodedEntry { service: None, slices: slices() });
                    }
                }
            }
        }
    }
    assert!(PackedEntry::write(&EntryKey::new(&key("a")), &DecodedEntry::default(), &mut vec![]).is_none());
}

#[test]
fn an_object_is_unchanged_after_packing() {
    let ports: Vec<Port> =
        [("", Protocol::Tcp, 1), ("http", Protocol::Udp, 443), (&"x".repeat(63), Protocol::Sctp, 65_535)]
            .into_iter()
            .map(|(name, protocol, number)| Port {
                name: (!name.is_empty()).then(|| Label::from_valid(name.as_bytes())),
                protocol,
                number: number.try_into().unwrap(),
            })
            .collect();
    let object = Service { ports: ports.clone(), ..service("a lb=1.1.1.1,2600::1") };
    let packed = PackedObject::from_service(&object);
    let stored = packed.as_service();
    assert_eq!(stored.ports.iter().collect::<Vec<_>>(), ports);
    assert_eq!(stored.overrides, AnnotationOverrides::default());
    assert!(stored.hostnames.is_empty());
    let named = PackedObject::from_service(&service("a host=a.example,b.b.example"));
    assert_eq!(named.as_service().hostnames.iter().collect::<Vec<_>>(), ["a.example", "b.b.example"]);
    for text in ["a weight=7", "a ttl=300", "a load=1", "a weight=0 ttl=5 load=0"] {
        let object = service(text);
        assert_eq!(PackedObject::from_service(&object).as_service().overrides, object.overrides, "{text}");
        assert_ne!(object.overrides, AnnotationOverrides::default(), "{text}");
    }
    assert_eq!(stored.ingress.iter().collect::<Vec<_>>(), object.ingress);
    assert_eq!(ClusterAddress::Virtual(stored.cluster_addresses.iter().collect()), object.cluster_address);

    let object = slice("s a 10.1.0.1,10.1.0.2@web!ready fd00::1!serving 10.1.0.3! port=80");
    let packed = PackedObject::from_slice(&object);
    let endpoints: Vec<Endpoint> = packed
        .as_slice()
        .endpoints
        .iter()
        .map(|endpoint| Endpoint {
            addresses: endpoint.addresses.iter().collect(),
            hostname: endpoint.hostname.map(Label::from_valid),
            ready: endpoint.ready,
            serving: endpoint.serving,
        })
        .collect();
    assert_eq!(endpoints, object.endpoints);
}

#[test]
fn values_of_any_length_are_read_back() {
    for length in [0, 1, 127, 128, 129, 16_383, 16_384, 3_000_000] {
        let mut out = b"before".to_vec();
        write_sized(&mut out, |out| out.resize(out.len() + length, 7));
        out.extend_from_slice(b"after");
        let mut bytes = PackedReader(&out);
        assert_eq!(bytes.read_bytes(6), b"before");
        assert!(bytes.sized() == vec![7; length], "{length}");
        assert_eq!(bytes.0, b"after");
    }
}

#[test]
fn packed_keys_sort_like_service_keys() {
    let long = |n: u8| format!("a-namespace-that-is-long/{}", char::from(n));
    let exact = |n: usize| format!("a/{}", "x".repeat(n));
    let others = [28, 29, 30, 63].map(exact);
    let keys = ["a/b", "a/b-c", "a/bc", "a-b/a", "ab/a", "b/a", &long(b'c'), &long(b'a'), &long(b'b')];
    let keys: Vec<ServiceKey> = keys.into_iter().chain(others.iter().map(String::as_str)).map(key).collect();
    let packed = PackedObject::from_service(&service("a"));
    let entry = |key: &ServiceKey| {
        let decoded = DecodedEntry { service: Some(packed.as_service()), slices: vec![] };
        PackedEntry::write(&EntryKey::new(key), &decoded, &mut vec![]).unwrap()
    };
    let entries: Vec<PackedEntry> = keys.iter().map(entry).collect();
    let mut sorted = keys.to_vec();
    sorted.sort();
    let mut keyed: Vec<KeyedEntry<'_>> = entries.iter().map(|entry| KeyedEntry::new(0, entry)).collect();
    sort_by_key(&mut keyed);
    assert_eq!(keyed.iter().map(KeyedEntry::service_key).collect::<Vec<_>>(), sorted);
}
