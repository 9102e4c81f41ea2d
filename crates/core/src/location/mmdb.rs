//! MaxMind DB files (<https://maxmind.github.io/MaxMind-DB/>). They are converted to ranges once, so that no query reads them.
//!
//! The crate `maxminddb` needs the whole file in memory, which for a database of cities is more than the rest of the server.
//! The tests use it as the reference.

mod tree;
mod values;

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read, Seek};
use std::net::IpAddr;

use foldhash::fast::FixedState;
use ipnet::IpNet;

use self::values::{StoredValue, Value, visit_entries};
use super::layers::{Layer, LayerBuilder};
use super::ranges::{Family, ValueRange, address_bits};
use super::{Coordinates, GeoLocation};

/// Maximum number of networks of one address family in a database. DB-IP City Lite had about 8 million in 2026. A damaged
/// search tree can appear to have any number.
pub const MAX_NETWORKS: usize = 50_000_000;
/// Approximate number of networks whose keys [`sample_records`] collects. Records of one database have nearly the
/// same keys.
const SAMPLED_NETWORKS: usize = 1000;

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

/// Violation of the file format.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Damage(&'static str);

#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error("this is not a MaxMind DB, or it is damaged: {0}")]
    Broken(#[from] Damage),
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    #[error("the database has more than {MAX_NETWORKS} networks of one address family, or its search tree is damaged")]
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
    /// Stores the value of a known field and ignores others. `parent` is the key of the map that contains the field, or empty.
    /// The first valid value counts.
    fn read(&mut self, parent: &[u8], key: &[u8], value: StoredValue<'a, '_>) -> Result<(), Damage> {
        match (parent, key) {
            (b"" | b"location", b"latitude" | b"lat") => self.latitude = self.latitude.or(value.decode()?.number()),
            (b"" | b"location", b"longitude" | b"lng" | b"lon") => {
                self.longitude = self.longitude.or(value.decode()?.number());
            }
            // `country` and `continent` contain codes in some databases, and names or maps in others.
            (b"", b"country" | b"country_code") | (b"country", b"iso_code") => {
                self.country = self.country.or(value.decode()?.code());
            }
            (b"registered_country", b"iso_code") => {
                self.registered_country = self.registered_country.or(value.decode()?.code());
            }
            (b"", b"continent" | b"continent_code") | (b"continent", b"code") => {
                self.continent = self.continent.or(value.decode()?.code());
            }
            (b"" | b"traits", b"autonomous_system_number" | b"as_number" | b"asn") => {
                self.autonomous_system = self.autonomous_system.or(value.decode()?.autonomous_system());
            }
            _ => {}
        }
        match (parent, key) {
            (b"", b"location" | b"country" | b"registered_country" | b"continent" | b"traits") => {
                value.visit_entries(|inner_key, inner_value| self.read(key, inner_key, inner_value))
            }
            _ => Ok(()),
        }
    }
}

impl<'a> Value<'a> {
    fn text(self) -> Option<&'a str> {
        if let Value::Text(bytes) = self { str::from_utf8(bytes).ok() } else { None }
    }

    fn number(self) -> Option<f64> {
        match self {
            Value::Number(number) => Some(number),
            _ => self.text()?.trim().parse().ok(),
        }
    }

    /// Returns the value as the code of a country or continent, if it is one.
    fn code(self) -> Option<&'a str> {
        self.text().filter(|text| text.len() == 2 && text.bytes().all(|b| b.is_ascii_uppercase()))
    }

    fn autonomous_system(self) -> Option<u32> {
        let number = match self {
            // A floating-point number of 64 bits represents each number of 32 bits exactly.
            Value::Number(number) => Some(number as u32),
            _ => self.text().and_then(|text| text.strip_prefix("AS").unwrap_or(text).parse().ok()),
        };
        // Autonomous system 0 is reserved (RFC 7607).
        number.filter(|number| *number != 0)
    }
}

/// Decodes the record at `offset` in the data section.
fn network_info(data: &[u8], offset: u32) -> Result<NetworkInfo<'_>, DatabaseError> {
    let mut record = DatabaseRecord::default();
    visit_entries(data, offset as usize, |key, value| record.read(b"", key, value))?;
    Ok(record.into())
}

/// Reads a MaxMind DB file in one pass. `locate` is called once for each record, and adjacent networks for which it returns
/// equal locations are joined.
///
/// A file that changes meanwhile causes an error or wrong locations, but no panic.
pub fn read_database(
    file: impl Read + Seek,
    mut locate: impl FnMut(NetworkInfo<'_>) -> Option<GeoLocation>,
) -> Result<Layer<GeoLocation>, DatabaseError> {
    let (mut tree, data) = tree::open(file)?;
    let mut layer = LayerBuilder::new();
    // Numbers of the layer's values. Many networks share a record, and many records share a location.
    let mut by_offset = HashMap::with_hasher(FixedState::default());
    let mut by_location = HashMap::with_hasher(FixedState::default());
    let mut leaves = Vec::new();
    let mut known_numbers = Vec::new();
    for family in Family::ALL {
        let mut walk = tree.walk(family)?;
        while walk.next_leaves(&mut leaves)? {
            // In a loop without other work, the processor can wait for several cache misses at once.
            known_numbers.extend(leaves.iter().map(|leaf| by_offset.get(&leaf.offset?).copied()));
            for (leaf, known) in leaves.iter().zip(known_numbers.drain(..)) {
                // The record may have occurred earlier in this batch.
                let known = known.or_else(|| by_offset.get(&leaf.offset?).copied());
                let mut number = known.unwrap_or(0);
                if let (None, Some(offset)) = (known, leaf.offset) {
                    if let Some(location) = locate(network_info(&data, offset)?) {
                        number = *by_location.entry(location).or_insert_with_key(|new| layer.add_value(new.clone()));
                    }
                    by_offset.insert(offset, number);
                }
                layer.add_range(family, ValueRange { first: leaf.first, value: number });
            }
        }
    }
    Ok(layer.finish())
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
pub fn sample_records(file: impl Read + Seek) -> Result<RecordSample, DatabaseError> {
    let (mut tree, data) = tree::open(file)?;
    let mut offsets = Vec::new();
    let mut leaves = Vec::new();
    for family in Family::ALL {
        let mut walk = tree.walk(family)?;
        while offsets.len() < SAMPLED_NETWORKS && walk.next_leaves(&mut leaves)? {
            offsets.extend(leaves.iter().filter_map(|leaf| leaf.offset));
        }
    }

    let mut sample = RecordSample::default();
    for offset in offsets {
        visit_entries(&data, offset as usize, |key, _| {
            sample.keys.insert(String::from_utf8_lossy(key).into_owned());
            Ok(())
        })?;
        let info = network_info(&data, offset)?;
        sample.has_codes |= info.country.is_some() || info.continent.is_some() || info.autonomous_system.is_some();
    }
    Ok(sample)
}

/// Returns the network that contains `address` and its location, if `locate` returns one.
pub fn find_in_database(
    file: impl Read + Seek,
    address: IpAddr,
    locate: impl Fn(NetworkInfo<'_>) -> Option<GeoLocation>,
) -> Result<Option<(IpNet, GeoLocation)>, DatabaseError> {
    let (mut tree, data) = tree::open(file)?;
    let (family, bits) = address_bits(address);
    let (prefix_len, Some(offset)) = tree.find(family, bits)? else { return Ok(None) };
    let network = IpNet::new(address, prefix_len).expect("a leaf is not deeper than the address is long").trunc();
    Ok(locate(network_info(&data, offset)?).map(|location| (network, location)))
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
mod tests;
