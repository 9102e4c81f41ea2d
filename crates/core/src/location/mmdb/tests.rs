//! Tests of the reader for MaxMind DB files.

use std::io::{Cursor, SeekFrom};
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::location::mmdb_writer::{Layout, Value, city, write, write_as};
use crate::model::Region;

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn small() -> Vec<u8> {
    let values = [
        city(40.71, -74.01, "US", "NA"),
        city(35.68, 139.69, "JP", "AS"),
        Value::Map(vec![("autonomous_system_number", Value::Number(64_500))]),
        Value::Map(vec![("registered_country", Value::Map(vec![("iso_code", Value::Text("DE"))]))]),
        city(900.0, 0.0, "XX", "EU"),
    ];
    let networks = [
        ("192.0.2.0/24", 0),
        ("198.51.100.0/23", 1),
        ("198.51.101.0/24", 0),
        ("2001:db8::/32", 1),
        ("10.0.0.0/8", 2),
        ("11.0.0.0/8", 3),
        ("12.0.0.0/8", 4),
    ];
    write(&values, &networks.map(|(text, value)| (net(text), value)))
}

/// Returns a location whose region is a text with the other data of the network.
fn describe(known: NetworkInfo<'_>) -> Option<GeoLocation> {
    let text = format!("{:?} {:?} {:?}", known.country, known.continent, known.autonomous_system);
    Some(GeoLocation {
        region: Some(Region(Arc::from(text))),
        coordinates: known.coordinates,
        ..GeoLocation::default()
    })
}

fn location_at(layer: &Layer<GeoLocation>, address: IpAddr) -> Option<&GeoLocation> {
    let (family, bits) = address_bits(address);
    layer.ranges(family).take_while(|range| range.first <= bits).last()?.value
}

#[test]
fn networks_are_read_with_their_data() {
    let layer = read_database(Cursor::new(small()), describe).unwrap();
    for (address, expected) in [
        ("10.0.0.0", Some("None None Some(64500) None")),
        ("11.255.255.255", Some("Some(\"DE\") None None None")),
        ("12.0.0.1", Some("Some(\"XX\") Some(\"EU\") None None")),
        ("13.0.0.0", None),
        ("198.51.100.255", Some("Some(\"JP\") Some(\"AS\") None Some((35.68, 139.69))")),
        ("198.51.101.0", Some("Some(\"US\") Some(\"NA\") None Some((40.71, -74.01))")),
        ("2001:db8::1", Some("Some(\"JP\") Some(\"AS\") None Some((35.68, 139.69))")),
        ("::10.0.0.0", None),
    ] {
        let found = location_at(&layer, address.parse().unwrap()).map(|location| {
            let degrees = location.coordinates.map(|c| (c.latitude(), c.longitude()));
            format!("{} {degrees:?}", location.region.as_ref().unwrap().0)
        });
        assert_eq!(found.as_deref(), expected, "{address}");
    }
    assert_eq!(read_database(Cursor::new(small()), |_| None).unwrap().network_count(), 0);
}

#[test]
fn adjacent_networks_with_equal_locations_are_joined_and_each_record_is_located_once() {
    let mut calls = 0;
    let layer = read_database(Cursor::new(small()), |_| {
        calls += 1;
        Some(GeoLocation::default())
    });
    // The networks are 10.0.0.0 to 12.255.255.255, 192.0.2.0/24, 198.51.100.0/23 and 2001:db8::/32.
    assert_eq!((layer.unwrap().network_count(), calls), (4, 5));
}

fn random_networks() -> impl Strategy<Value = Vec<(IpNet, usize)>> {
    let v4 = (any::<u32>(), 1u8..=32).prop_map(|(bits, length)| IpNet::new(IpAddr::V4(bits.into()), length));
    // These addresses are outside of the prefixes for IPv4.
    let v6 = (0x2400u128 << 112.., 8u8..=128).prop_map(|(bits, length)| IpNet::new(IpAddr::V6(bits.into()), length));
    prop::collection::vec((prop_oneof![v4, v6].prop_map(|net| net.unwrap().trunc()), 0..300usize), 0..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn all_layouts_are_read_as_by_the_reference_reader(
        networks in random_networks(),
        record_bits in prop::sample::select(&[24, 28, 32][..]),
        has_aliases in any::<bool>(),
    ) {
        let cities = Vec::from_iter((1..=300).map(|number| city(1.0, f64::from(number) / 2.0, "DE", "EU")));
        let file = write_as(Layout { record_bits, has_aliases, has_pointers: true }, &cities, &networks);
        let reference = maxminddb::Reader::from_source(&file).unwrap();
        let layer = read_database(Cursor::new(&file), describe).unwrap();
        for address in networks.iter().flat_map(|(net, _)| [net.network(), net.broadcast()]) {
            let found = reference.lookup(address).unwrap();
            let expected: Option<f64> = found.decode_path(&maxminddb::path!["location", "longitude"]).unwrap();
            let (network, location) = find_in_database(Cursor::new(&file), address, describe).unwrap().unwrap();
            prop_assert_eq!(network.to_string(), found.network().unwrap().to_string());
            prop_assert_eq!(location.coordinates.map(Coordinates::longitude), expected);
            prop_assert_eq!(location_at(&layer, address), Some(&location));
        }
        // The aliases of IPv4 must not multiply the networks.
        let mut ipv6 = layer.ranges(Family::Ipv6).take_while(|range| range.first < 0x2400 << 112);
        prop_assert!(ipv6.all(|range| range.value.is_none()));
    }
}

/// File that loses its content after a number of reads.
struct Shrinking {
    content: Cursor<Vec<u8>>,
    reads_left: usize,
}

impl Read for Shrinking {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.reads_left.checked_sub(1) {
            Some(left) => self.reads_left = left,
            None => self.content.get_mut().clear(),
        }
        self.content.read(buffer)
    }
}

impl Seek for Shrinking {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.content.seek(position)
    }
}

#[test]
fn a_file_that_is_truncated_during_the_read_is_an_error() {
    // The metadata, the data section and the tree need one read each.
    for reads_left in 0..3 {
        let result = read_database(Shrinking { content: Cursor::new(small()), reads_left }, describe);
        assert!(matches!(result, Err(DatabaseError::Unreadable(_))), "{reads_left}: {result:?}");
    }
}

/// Layouts as the vendors document them.
#[test]
fn the_layouts_of_several_vendors_are_read() {
    let text = |key, value| (key, Value::Text(value));
    let number = |key, value| (key, Value::Double(value));
    let map = |key, entries| (key, Value::Map(entries));
    for (vendor, record, expected) in [
        (
            "IPinfo Lite",
            vec![
                text("as_domain", "example.net"),
                text("as_name", "Example"),
                text("asn", "AS64500"),
                text("continent", "Europe"),
                text("continent_code", "EU"),
                text("country", "Belgium"),
                text("country_code", "BE"),
            ],
            "BE EU 64500 None",
        ),
        (
            "IPinfo Plus",
            vec![
                text("city", "Mons"),
                text("continent_code", "EU"),
                text("country_code", "BE"),
                text("latitude", "50.45"),
                text("longitude", "3.95"),
                text("asn", ""),
            ],
            "BE EU - 50.45 3.95",
        ),
        (
            "IPinfo Geolocation",
            vec![text("country", "JP"), text("lat", "35.5"), text("lng", "139.5"), text("region", "Tokyo")],
            "JP - - 35.5 139.5",
        ),
        (
            "IPinfo Country ASN",
            vec![text("asn", "AS64501"), text("continent", "AS"), text("country", "JP")],
            "JP AS 64501 None",
        ),
        (
            "ip-location-db city",
            vec![
                text("country_code", "US"),
                text("state1", "Iowa"),
                number("latitude", 41.5),
                ("longitude", Value::Float(-95.5)),
            ],
            "US - - 41.5 -95.5",
        ),
        (
            "DB-IP Location and ISP",
            vec![
                map("continent", vec![text("code", "NA"), map("names", vec![text("en", "NA")])]),
                map("country", vec![text("iso_code", "CA"), map("names", vec![text("en", "Canada")])]),
                map("location", vec![number("latitude", 45.5), number("longitude", -73.5)]),
                map("traits", vec![("autonomous_system_number", Value::Number(64_502)), text("isp", "Example")]),
            ],
            "CA NA 64502 45.5 -73.5",
        ),
        ("DB-IP ASN", vec![("as_number", Value::Number(64_503))], "- - 64503 None"),
        ("unknown location", vec![text("country_code", ""), number("lat", 0.0), number("lng", 0.0)], "- - - None"),
        ("other types", vec![map("latitude", vec![]), map("asn", vec![]), number("country", 1.0)], "- - - None"),
    ] {
        let file = write(&[Value::Map(record)], &[(net("192.0.2.0/24"), 0)]);
        let found = std::cell::RefCell::new(String::new());
        read_database(Cursor::new(&file), |known| {
            let degrees = known.coordinates.map(|c| format!("{} {}", c.latitude(), c.longitude()));
            *found.borrow_mut() = format!(
                "{} {} {} {}",
                known.country.unwrap_or("-"),
                known.continent.unwrap_or("-"),
                known.autonomous_system.map_or("-".to_owned(), |number| number.to_string()),
                degrees.unwrap_or("None".to_owned())
            );
            None
        })
        .unwrap();
        assert_eq!(*found.borrow(), expected, "{vendor}");
    }
}

#[test]
fn a_sample_has_the_keys_of_all_records() {
    let text = |key, value| (key, Value::Text(value));
    let records = [
        Value::Map(vec![text("code", "DE"), text("isp", "Example")]),
        Value::Map(vec![text("isp", "Example"), text("type", "mobile")]),
        Value::Text("DE"),
    ];
    let networks = ["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"];
    let networks: Vec<(IpNet, usize)> = networks.iter().enumerate().map(|(n, text)| (net(text), n)).collect();
    let sample = sample_records(Cursor::new(write(&records, &networks))).unwrap();
    assert_eq!(sample.keys.into_iter().collect::<Vec<_>>(), ["code", "isp", "type"]);
    assert!(!sample.has_codes);
    assert!(sample_records(Cursor::new(small())).unwrap().has_codes);
    assert_eq!(sample_records(Cursor::new(write(&[], &[]))).unwrap(), RecordSample::default());
}

/// Checks that `config/example.mmdb`, which `config/reference.yaml` refers to, equals the output of this
/// test.
#[test]
fn the_example_file_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../config/example.mmdb");
    let values = [
        city(40.71, -74.01, "US", "NA"),
        city(35.68, 139.69, "JP", "AS"),
        Value::Map(vec![("country", Value::Map(vec![("iso_code", Value::Text("CA"))]))]),
    ];
    let networks = [("203.0.113.0/25", 0), ("203.0.113.128/26", 1), ("2001:db8:200::/40", 2)];
    let written = write(&values, &networks.map(|(text, value)| (net(text), value)));
    assert!(std::fs::read(path).unwrap() == written, "config/example.mmdb differs from the output of this test");
}

/// Damaged files cause an error or wrong data, but no panic.
#[test]
fn damaged_files_do_not_panic() {
    let good = small();
    for text in [&b""[..], b"not a database", &good[..good.len() / 2]] {
        assert!(read_database(Cursor::new(text), describe).is_err());
    }
    for cut in (0..good.len()).step_by(7) {
        let _ = read_database(Cursor::new(&good[..cut]), describe);
    }
    for at in (0..good.len()).rev().take(3_000) {
        for flip in [0x01, 0x80, 0xFF] {
            let mut bad = good.clone();
            bad[at] ^= flip;
            let _ = read_database(Cursor::new(&bad), describe);
        }
    }
}
