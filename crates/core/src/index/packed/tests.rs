//! Tests that packing loses nothing.

use std::sync::Arc;

use super::super::tests::{key, service, slice};
use super::*;
use crate::index::stored::{PackedList, StoredService, StoredSlice};
use crate::model::probe_spec::ProbeSpec;
use crate::model::{ClusterAddress, EndpointSlice, Port, Protocol, Service};

fn probe(text: &str) -> Option<Arc<ProbeSpec>> {
    Some(Arc::new(ProbeSpec::parse(text, &service("a port=80").ports).unwrap()))
}

/// Asserts that the objects of an entry are unchanged after encoding and decoding.
fn assert_round_trip(service: Option<&Service>, slices: &[EndpointSlice]) {
    let arena = &Bump::new();
    let stored = StoredEntry {
        service: service.map(|service| StoredService::new(service, arena)),
        slices: PackedList::new(slices.iter().map(|slice| StoredSlice::new(slice, usize::MAX, arena)), arena),
    };
    let entry = PackedEntry::new(&EntryKey::new(&key("a")), &stored, arena).expect("the entry is not empty");
    assert_eq!(entry.labels(), (&b"ns"[..], &b"a"[..]));
    assert_eq!(entry.has_service(), service.is_some());
    let read = entry.read();
    assert_eq!(read, stored);
    assert_eq!(read.service.as_ref().map(|service| service.to_service(&key("a"))).as_ref(), service);
    assert_eq!(read.slices.iter().map(|slice| slice.to_slice(&key("a"))).collect::<Vec<_>>(), slices);
}

#[test]
fn an_entry_is_unchanged_after_packing() {
    let services = [
        service("a"),
        service("a lb=1.1.1.1,2600::1 port=80"),
        service("a lb headless noselector"),
        service("a lb=1.1.1.1 weight=0 ttl=86400 autoscaler=web.v2"),
        service("a port=80 ttl=5"),
        service("a lb=1.1.1.1 host=a.example,b.example autoscaler=web"),
        Service { exported: false, ..service("a port=80") },
        Service { exported: false, ..service("a autoscaler=web") },
        Service { sticky: true, ..service("a port=80") },
        Service { probe: probe("https path=/healthz port=80"), ..service("a port=80 autoscaler=web") },
        Service { probe: probe("none"), sticky: true, ..service("a") },
        Service { sticky: true, exported: false, ..service("a weight=7") },
        Service { cluster_address: ClusterAddress::Virtual(vec![]), ..service("a") },
    ];
    let many = (0..1_000).map(|i| format!(" 10.1.{}.{}@h{i}", i / 256, i % 256)).collect::<String>();
    let slices = ["s a", "s a 10.1.0.1!ready 10.1.0.2,10.1.0.3!serving port=80 port=443", "s a fd00::1,fd00::2@web-0"];
    let slices = slices.iter().map(|text| slice(text)).chain([slice(&format!("long{}", &format!(" a{many}")))]);
    let slices: Vec<EndpointSlice> = slices.collect();
    for count in 0..=slices.len() {
        services.iter().for_each(|service| assert_round_trip(Some(service), &slices[..count]));
        if count > 0 {
            assert_round_trip(None, &slices[..count]);
        }
    }
    assert!(PackedEntry::new(&EntryKey::new(&key("a")), &StoredEntry::default(), &Bump::new()).is_none());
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
    let slices = [slice("s a 10.1.0.1,10.1.0.2@web!ready fd00::1!serving 10.1.0.3! port=80")];
    assert_round_trip(Some(&Service { ports, ..service("a lb=1.1.1.1,2600::1") }), &slices);
    for text in [
        "a host=a.example,b.b.example",
        "a weight=7",
        "a ttl=300",
        "a autoscaler=web",
        "a weight=0 ttl=5 autoscaler=web",
    ] {
        assert_round_trip(Some(&service(text)), &[]);
    }
}

#[test]
fn packed_keys_sort_like_service_keys() {
    let long = |n: u8| format!("a-namespace-that-is-long/{}", char::from(n));
    let exact = |n: usize| format!("a/{}", "x".repeat(n));
    let others = [28, 29, 30, 63].map(exact);
    let keys = ["a/b", "a/b-c", "a/bc", "a-b/a", "ab/a", "b/a", &long(b'c'), &long(b'a'), &long(b'b')];
    let longest = format!("{0}/{0}", "x".repeat(63));
    let keys: Vec<ServiceKey> =
        keys.into_iter().chain([&*longest]).chain(others.iter().map(String::as_str)).map(key).collect();
    let service = service("a");
    let arena = &Bump::new();
    let entry = |key: &ServiceKey| {
        let decoded = StoredEntry { service: Some(StoredService::new(&service, arena)), ..StoredEntry::default() };
        PackedEntry::new(&EntryKey::new(key), &decoded, arena).unwrap()
    };
    let entries: Vec<PackedEntry> = keys.iter().map(entry).collect();
    let mut sorted = keys.to_vec();
    sorted.sort();
    let mut keyed: Vec<KeyedEntry<'_>> = entries.iter().map(|entry| KeyedEntry::new(0, entry)).collect();
    sort_by_key(&mut keyed);
    assert_eq!(keyed.iter().map(KeyedEntry::service_key).collect::<Vec<_>>(), sorted);
}
