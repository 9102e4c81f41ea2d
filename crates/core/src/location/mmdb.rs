//! MaxMind DB files. They are converted to prefixes once, so that no query reads them.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use maxminddb::{MaxMindDbError, Reader, WithinOptions};
use serde::de::{Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{Coordinates, GeoLocation};

/// Maximum number of networks in a database. The largest commercial databases have a few million networks. A
/// damaged search tree can appear to have any number.
pub const MAX_NETWORKS: usize = 20_000_000;
/// Maximum number of networks whose keys [`sample_records`] collects. Records of one database have nearly the
/// same keys.
const MAX_SAMPLED_NETWORKS: usize = 1000;

/// Data about a network, reduced to the fields that Signpost uses.
#[derive(Debug, Clone, PartialEq)]
pub struct NetworkInfo<'a> {
    pub coordinates: Option<Coordinates>,
    /// ISO 3166-1 code.
    pub country: Option<&'a str>,
    /// Code of the continent: AF, AN, AS, EU, NA, OC or SA.
    pub continent: Option<&'a str>,
    pub autonomous_system: Option<u32>,
}

#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error("this is not a MaxMind DB, or it is damaged: {0}")]
    Broken(MaxMindDbError),
    #[error("the database has more than {MAX_NETWORKS} networks, or its search tree is damaged")]
    TooMany,
}

/// Fields of a record that Signpost uses. Vendors use different layouts:
///
/// | layout | vendors |
/// |---|---|
/// | `country: {iso_code}`, `continent: {code}`, `location: {latitude, longitude}` | MaxMind, DB-IP |
/// | `country_code`, `continent_code`, `latitude`, `longitude`, `asn: AS64500` | IPinfo, ip-location-db |
/// | `country` and `continent` with codes, `lat`, `lng` | older databases of IPinfo |
///
/// Some write numbers as texts.
#[derive(Debug, Default)]
struct DatabaseRecord<'a> {
    latitude: Option<f64>,
    longitude: Option<f64>,
    country: Option<&'a str>,
    /// Country in which the network is registered, used if `country` is missing.
    registered_country: Option<&'a str>,
    continent: Option<&'a str>,
    autonomous_system: Option<u32>,
}

impl<'a> DatabaseRecord<'a> {
    /// Stores the value of a known field and ignores others. `parent` is the key of the map that contains the
    /// field, or empty. The first valid value counts.
    fn set(&mut self, parent: &str, key: &str, value: Scalar<'a>) {
        match (parent, key) {
            ("" | "location", "latitude" | "lat") => self.latitude = self.latitude.or(value.number()),
            ("" | "location", "longitude" | "lng" | "lon") => self.longitude = self.longitude.or(value.number()),
            // `country` and `continent` contain codes in some databases, and names in others.
            ("", "country" | "country_code") | ("country", "iso_code") => self.country = self.country.or(value.code()),
            ("registered_country", "iso_code") => {
                self.registered_country = self.registered_country.or(value.code());
            }
            ("", "continent" | "continent_code") | ("continent", "code") => {
                self.continent = self.continent.or(value.code());
            }
            ("" | "traits", "autonomous_system_number" | "as_number" | "asn") => {
                self.autonomous_system = self.autonomous_system.or(value.autonomous_system());
            }
            _ => {}
        }
    }
}

/// Value of one field in a record of a MaxMind DB file: a number or a string.
#[derive(Debug, Clone, Copy)]
enum Scalar<'a> {
    Number(f64),
    Text(&'a str),
}

impl<'a> Scalar<'a> {
    fn number(self) -> Option<f64> {
        match self {
            Scalar::Number(number) => Some(number),
            Scalar::Text(text) => text.trim().parse().ok(),
        }
    }

    /// Returns the value as the code of a country or continent, if it is one.
    fn code(self) -> Option<&'a str> {
        match self {
            Scalar::Text(text) if text.len() == 2 && text.bytes().all(|b| b.is_ascii_uppercase()) => Some(text),
            Scalar::Text(_) | Scalar::Number(_) => None,
        }
    }

    fn autonomous_system(self) -> Option<u32> {
        let number = match self {
            // A floating-point number of 64 bits represents each number of 32 bits exactly.
            Scalar::Number(number) => Some(number as u32),
            Scalar::Text(text) => text.strip_prefix("AS").unwrap_or(text).parse().ok(),
        };
        // Autonomous system 0 is reserved (RFC 7607).
        number.filter(|number| *number != 0)
    }
}

impl<'de> Deserialize<'de> for DatabaseRecord<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut record = DatabaseRecord::default();
        FieldVisitor { record: &mut record, parent: "", key: "" }.deserialize(deserializer)?;
        Ok(record)
    }
}

/// Serde visitor that reads one value from the database into `record`. Values of an unexpected type are ignored.
struct FieldVisitor<'r, 'de> {
    record: &'r mut DatabaseRecord<'de>,
    /// Key of the map that contains the value, such as `country` for `country.iso_code`. Empty at the record's top level.
    parent: &'r str,
    key: &'r str,
}

impl<'de> FieldVisitor<'_, 'de> {
    fn store<E>(self, value: Scalar<'de>) -> Result<(), E> {
        self.record.set(self.parent, self.key, value);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for FieldVisitor<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for FieldVisitor<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<&str>()? {
            // Fields are in the record or in a map of the record, but not deeper. Translated names are the
            // largest part of many records.
            if self.parent.is_empty() && key != "names" {
                map.next_value_seed(FieldVisitor { record: &mut *self.record, parent: self.key, key })?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<(), E> {
        self.store(Scalar::Text(text))
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        self.store(Scalar::Number(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.store(Scalar::Number(number as f64))
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.store(Scalar::Number(number as f64))
    }

    fn visit_u128<E>(self, _: u128) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_bytes<E>(self, _: &[u8]) -> Result<(), E> {
        Ok(())
    }
}

/// Returns the networks of a MaxMind DB file that `locate` maps to a location. IPv4 networks appear once, as IPv4.
/// Two halves of a network with the same location are joined.
pub fn read_database(
    octets: &[u8],
    mut locate: impl FnMut(NetworkInfo<'_>) -> Option<GeoLocation>,
) -> Result<Vec<(IpNet, GeoLocation)>, DatabaseError> {
    let reader = Reader::from_source(octets).map_err(DatabaseError::Broken)?;
    let networks = reader.networks(WithinOptions::default().skip_empty_values()).map_err(DatabaseError::Broken)?;
    let mut places: Vec<(IpNet, GeoLocation)> = Vec::new();
    // Many networks share a record, so each record is decoded only once.
    let mut locations: HashMap<usize, Option<GeoLocation>> = HashMap::new();
    for (index, found) in networks.enumerate() {
        if index >= MAX_NETWORKS {
            return Err(DatabaseError::TooMany);
        }
        let found = found.map_err(DatabaseError::Broken)?;
        let Some(offset) = found.offset() else { continue };
        let location = match locations.get(&offset) {
            Some(location) => location,
            None => {
                let record: Option<DatabaseRecord<'_>> = found.decode().map_err(DatabaseError::Broken)?;
                locations.entry(offset).or_insert(record.and_then(|record| locate(record.into())))
            }
        };
        if let Some(location) = location {
            let network = found.network().map_err(DatabaseError::Broken)?;
            // A prefix is never longer than an address, so this never fails.
            let Ok(net) = IpNet::new(network.ip(), network.prefix()) else { continue };
            push_joined(&mut places, net.trunc(), location);
        }
    }
    Ok(places)
}

/// Appends a network to `places`. While the last entry is its other half with the same location, joins the two.
fn push_joined(places: &mut Vec<(IpNet, GeoLocation)>, mut net: IpNet, location: &GeoLocation) {
    while let Some(whole) = net.supernet()
        && let Some((last_net, last_location)) = places.last()
        && last_location == location
        && last_net.is_sibling(&net)
    {
        places.pop();
        net = whole;
    }
    places.push((net, location.clone()));
}

/// Summary of the first records of a database. It is used to tell the operator why the database locates no client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecordSample {
    /// Field names that occur in the first records of the database.
    pub keys: BTreeSet<String>,
    /// True if a record has a country, a continent or an autonomous system.
    pub has_codes: bool,
}

/// Reads the first records of a database.
pub fn sample_records(octets: &[u8]) -> Result<RecordSample, DatabaseError> {
    let reader = Reader::from_source(octets).map_err(DatabaseError::Broken)?;
    let networks = reader.networks(WithinOptions::default().skip_empty_values()).map_err(DatabaseError::Broken)?;
    let mut sample = RecordSample::default();
    for found in networks.take(MAX_SAMPLED_NETWORKS) {
        let found = found.map_err(DatabaseError::Broken)?;
        // Records that are not maps have no keys.
        let keys: Option<HashMap<&str, IgnoredAny>> = found.decode().unwrap_or_default();
        sample.keys.extend(keys.unwrap_or_default().into_keys().map(str::to_owned));
        let record: Option<DatabaseRecord<'_>> = found.decode().map_err(DatabaseError::Broken)?;
        if let Some(info) = record.map(NetworkInfo::from) {
            sample.has_codes |= info.country.is_some() || info.continent.is_some() || info.autonomous_system.is_some();
        }
    }
    Ok(sample)
}

/// Returns the network that contains `address` and its location, if `locate` returns one.
pub fn find_in_database(
    octets: &[u8],
    address: IpAddr,
    locate: impl Fn(NetworkInfo<'_>) -> Option<GeoLocation>,
) -> Result<Option<(IpNet, GeoLocation)>, DatabaseError> {
    let reader = Reader::from_source(octets).map_err(DatabaseError::Broken)?;
    if address.is_ipv6() && reader.metadata().ip_version == 4 {
        return Ok(None);
    }
    let found = reader.lookup(address).map_err(DatabaseError::Broken)?;
    let record: Option<DatabaseRecord<'_>> = found.decode().map_err(DatabaseError::Broken)?;
    let Some(location) = record.and_then(|record| locate(record.into())) else { return Ok(None) };
    let network = found.network().map_err(DatabaseError::Broken)?;
    Ok(IpNet::new(network.ip(), network.prefix()).ok().map(|net| (net.trunc(), location)))
}

impl<'a> From<DatabaseRecord<'a>> for NetworkInfo<'a> {
    fn from(record: DatabaseRecord<'a>) -> NetworkInfo<'a> {
        // Some databases have 0, 0 for an unknown location. Nobody lives there.
        let degrees = record.latitude.zip(record.longitude).filter(|degrees| *degrees != (0.0, 0.0));
        NetworkInfo {
            coordinates: degrees.and_then(|(latitude, longitude)| Coordinates::new(latitude, longitude).ok()),
            country: record.country.or(record.registered_country),
            continent: record.continent,
            autonomous_system: record.autonomous_system,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::location::mmdb_writer::{Value, city, write};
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

    #[test]
    fn networks_are_read_with_their_data() {
        let mut places = read_database(&small(), describe).unwrap();
        places.sort_by_key(|(net, _)| *net);
        let text = |(net, location): &(IpNet, GeoLocation)| {
            let degrees = location.coordinates.map(|c| (c.latitude(), c.longitude()));
            format!("{net} {} {degrees:?}", location.region.as_ref().unwrap().0)
        };
        assert_eq!(
            places.iter().map(text).collect::<Vec<_>>(),
            [
                "10.0.0.0/8 None None Some(64500) None",
                "11.0.0.0/8 Some(\"DE\") None None None",
                "12.0.0.0/8 Some(\"XX\") Some(\"EU\") None None",
                "192.0.2.0/24 Some(\"US\") Some(\"NA\") None Some((40.71, -74.01))",
                "198.51.100.0/24 Some(\"JP\") Some(\"AS\") None Some((35.68, 139.69))",
                "198.51.101.0/24 Some(\"US\") Some(\"NA\") None Some((40.71, -74.01))",
                "2001:db8::/32 Some(\"JP\") Some(\"AS\") None Some((35.68, 139.69))",
            ]
        );
        assert_eq!(read_database(&small(), |_| None).unwrap(), []);
    }

    #[test]
    fn only_halves_of_one_network_are_joined() {
        let places = read_database(&small(), |_| Some(GeoLocation::default())).unwrap();
        let networks = Vec::from_iter(places.iter().map(|(net, _)| net.to_string()));
        assert_eq!(networks, ["10.0.0.0/7", "12.0.0.0/8", "192.0.2.0/24", "198.51.100.0/23", "2001:db8::/32"]);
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
            read_database(&file, |known| {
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
        let sample = sample_records(&write(&records, &networks)).unwrap();
        assert_eq!(sample.keys.into_iter().collect::<Vec<_>>(), ["code", "isp", "type"]);
        assert!(!sample.has_codes);
        assert!(sample_records(&small()).unwrap().has_codes);
        assert_eq!(sample_records(&write(&[], &[])).unwrap(), RecordSample::default());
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
            assert!(read_database(text, describe).is_err());
        }
        for cut in (0..good.len()).step_by(7) {
            let _ = read_database(&good[..cut], describe);
        }
        for at in (0..good.len()).rev().take(3_000) {
            for flip in [0x01, 0x80, 0xFF] {
                let mut bad = good.clone();
                bad[at] ^= flip;
                let _ = read_database(&bad, describe);
            }
        }
    }
}
