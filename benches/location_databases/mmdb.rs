//! Conversion of the MaxMind DB files of ip-location-db (<https://maxmind.github.io/MaxMind-DB/>). They have flat records and
//! one address family each, but gdnsd reads only one file, in the layout of GeoIP2 City.
//!
//! This code shares nothing with the reader that is measured. It panics if a file is damaged.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::Result;

const METADATA_MARKER: &[u8] = b"\xab\xcd\xefMaxMind.com";
/// Number of zeros between the search tree and the data section.
const SEPARATOR: usize = 16;
/// Depth of ::/96, which contains the IPv4 addresses.
const IPV4_DEPTH: u32 = 96;
/// Bits of a link in the written file, as in DB-IP's own files.
const RECORD_SIZE: u64 = 28;

const POINTER: u8 = 1;
const TEXT: u8 = 2;
const DOUBLE: u8 = 3;
const UINT16: u8 = 5;
const UINT32: u8 = 6;
const MAP: u8 = 7;
const UINT64: u8 = 9;
const ARRAY: u8 = 11;
const FLOAT: u8 = 15;

pub struct Database {
    bytes: Vec<u8>,
    pub ip_version: u64,
    build_epoch: u64,
    node_count: u32,
    /// Octets of a node.
    node_size: usize,
}

/// Half of a node of the search tree.
#[derive(Clone, Copy)]
pub enum Link {
    Empty,
    Node(u32),
    /// Offset in the data section.
    Record(u32),
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum Value<'a> {
    Text(&'a str),
    /// Bits of an `f64`.
    Double(u64),
    /// Type and value of an integer.
    Unsigned(u8, u64),
    Map(Vec<(&'a str, Value<'a>)>),
    Array(Vec<Value<'a>>),
}

/// Returns the path of a file with the networks of both files. Writes it into their directory, unless it exists.
pub fn join(ipv4_file: &Path, ipv6_file: &Path) -> Result<PathBuf> {
    let ipv4 = Database::read(ipv4_file)?;
    let ipv6 = Database::read(ipv6_file)?;
    if ipv4.ip_version != 4 || ipv6.ip_version != 6 {
        return Err("the first database must be for IPv4, and the second for IPv6".into());
    }
    let path = ipv4_file.with_file_name(format!("joined-{}-{}.mmdb", ipv4.build_epoch, ipv6.build_epoch));
    if !path.exists() {
        let mut writer = Writer::default();
        writer.copy_above_ipv4(&ipv4, &ipv6, Link::Node(0), 0);
        let draft = path.with_extension("draft");
        fs::write(&draft, writer.finish(ipv4.build_epoch))?;
        fs::rename(draft, &path)?;
    }
    Ok(path)
}

impl Database {
    pub fn read(path: &Path) -> Result<Database> {
        let bytes = fs::read(path)?;
        let marker = bytes.windows(METADATA_MARKER.len()).rposition(|window| window == METADATA_MARKER);
        let marker = marker.ok_or_else(|| format!("{} is not a MaxMind DB", path.display()))?;
        let metadata = Decoder { section: &bytes[marker + METADATA_MARKER.len()..], position: 0 }.value();
        Ok(Database {
            ip_version: metadata.integer("ip_version")?,
            build_epoch: metadata.integer("build_epoch")?,
            node_count: metadata.integer("node_count")?.try_into()?,
            node_size: metadata.integer("record_size")? as usize / 4,
            bytes,
        })
    }

    pub fn children(&self, node: u32) -> [Link; 2] {
        let octets = &self.bytes[node as usize * self.node_size..][..self.node_size];
        let half = self.node_size / 2;
        let mut left = big_endian(&octets[..half]) as u32;
        let mut right = big_endian(&octets[self.node_size - half..]) as u32;
        // With links of 28 bits, the middle octet has the highest bits of both.
        if self.node_size == 7 {
            left |= u32::from(octets[half] >> 4) << 24;
            right |= u32::from(octets[half] & 0xf) << 24;
        }
        [left, right].map(|number| match number.checked_sub(self.node_count) {
            None => Link::Node(number),
            Some(0) => Link::Empty,
            Some(offset) => Link::Record(offset - SEPARATOR as u32),
        })
    }

    fn record(&self, offset: u32) -> Value<'_> {
        let section = &self.bytes[self.node_count as usize * self.node_size + SEPARATOR..];
        Decoder { section, position: offset as usize }.value()
    }
}

fn big_endian(octets: &[u8]) -> u64 {
    octets.iter().fold(0, |number, octet| (number << 8) | u64::from(*octet))
}

impl<'a> Value<'a> {
    /// Returns the value of a key in a map. An empty text counts as missing.
    fn get(&self, key: &str) -> Option<Value<'a>> {
        let Value::Map(entries) = self else { return None };
        let (_, value) = entries.iter().find(|(name, _)| *name == key)?;
        (*value != Value::Text("")).then(|| value.clone())
    }

    fn integer(&self, key: &str) -> Result<u64> {
        let Some(Value::Unsigned(_, number)) = self.get(key) else {
            return Err(format!("the metadata of a database lacks {key}").into());
        };
        Ok(number)
    }
}

/// Returns a flat record in the layout of GeoIP2 City. It keeps all fields, so that the file has a realistic size.
fn geoip2_record<'a>(flat: &Value<'a>) -> Option<Value<'a>> {
    let subdivisions = Vec::from_iter(["state1", "state2"].into_iter().filter_map(|key| named(flat.get(key))));
    let location =
        [("latitude", flat.get("latitude")), ("longitude", flat.get("longitude")), ("time_zone", flat.get("timezone"))];
    map([
        ("city", named(flat.get("city"))),
        ("country", map([("iso_code", flat.get("country_code"))])),
        ("location", map(location)),
        ("postal", map([("code", flat.get("postcode"))])),
        ("subdivisions", (!subdivisions.is_empty()).then_some(Value::Array(subdivisions))),
    ])
}

fn named(name: Option<Value<'_>>) -> Option<Value<'_>> {
    map([("names", map([("en", name)]))])
}

/// Returns a map of the entries that have a value, if there are any.
fn map<'a, const N: usize>(entries: [(&'a str, Option<Value<'a>>); N]) -> Option<Value<'a>> {
    let entries = Vec::from_iter(entries.into_iter().filter_map(|(key, value)| Some((key, value?))));
    (!entries.is_empty()).then_some(Value::Map(entries))
}

struct Decoder<'a> {
    section: &'a [u8],
    position: usize,
}

impl<'a> Decoder<'a> {
    fn take(&mut self, length: usize) -> &'a [u8] {
        self.position += length;
        &self.section[self.position - length..self.position]
    }

    fn number(&mut self, length: usize) -> usize {
        big_endian(self.take(length)) as usize
    }

    fn value(&mut self) -> Value<'a> {
        let control = self.number(1);
        let kind = match control >> 5 {
            0 => 7 + self.number(1) as u8,
            kind => kind as u8,
        };
        if kind == POINTER {
            let high = control & 7;
            let position = match (control >> 3) & 3 {
                0 => (high << 8) + self.number(1),
                1 => (high << 16) + self.number(2) + 2_048,
                2 => (high << 24) + self.number(3) + 526_336,
                _ => self.number(4),
            };
            return Decoder { section: self.section, position }.value();
        }
        let size = match control & 31 {
            29 => 29 + self.number(1),
            30 => 285 + self.number(2),
            31 => 65_821 + self.number(3),
            size => size,
        };
        match kind {
            TEXT => Value::Text(str::from_utf8(self.take(size)).expect("a text is UTF-8")),
            DOUBLE => Value::Double(big_endian(self.take(size))),
            // gdnsd accepts only doubles as coordinates.
            FLOAT => Value::Double(f64::from(f32::from_bits(self.number(size) as u32)).to_bits()),
            UINT16 | UINT32 | UINT64 => Value::Unsigned(kind, big_endian(self.take(size))),
            MAP => Value::Map((0..size).map(|_| (self.key(), self.value())).collect()),
            ARRAY => Value::Array((0..size).map(|_| self.value()).collect()),
            _ => panic!("a database has a value of the unsupported type {kind}"),
        }
    }

    fn key(&mut self) -> &'a str {
        let Value::Text(key) = self.value() else { panic!("a key is not a text") };
        key
    }
}

/// Data section in which a repeated value is a pointer to the first one, as in the files of the vendors.
#[derive(Default)]
struct Encoder<'a> {
    bytes: Vec<u8>,
    offsets: HashMap<Value<'a>, u32>,
}

impl<'a> Encoder<'a> {
    /// Returns the offset of a record, which is appended if it is new.
    fn add_record(&mut self, record: &Value<'a>) -> u32 {
        if !self.offsets.contains_key(record) {
            self.append(record);
        }
        self.offsets[record]
    }

    fn append(&mut self, value: &Value<'a>) {
        if let Some(&offset) = self.offsets.get(value) {
            return self.append_pointer(offset);
        }
        self.offsets.insert(value.clone(), self.bytes.len() as u32);
        match value {
            Value::Text(text) => self.append_scalar(TEXT, text.as_bytes()),
            Value::Double(bits) => self.append_scalar(DOUBLE, &bits.to_be_bytes()),
            Value::Unsigned(kind, number) => {
                self.append_scalar(*kind, &number.to_be_bytes()[number.leading_zeros() as usize / 8..]);
            }
            Value::Map(entries) => {
                self.append_header(MAP, entries.len());
                for (key, value) in entries {
                    self.append(&Value::Text(key));
                    self.append(value);
                }
            }
            Value::Array(items) => {
                self.append_header(ARRAY, items.len());
                for item in items {
                    self.append(item);
                }
            }
        }
    }

    fn append_pointer(&mut self, offset: u32) {
        let (length, rest) = match offset {
            ..2_048 => (1, offset),
            2_048..526_336 => (2, offset - 2_048),
            _ => (3, offset - 526_336),
        };
        let high = (rest >> (8 * length)) as u8;
        assert!(high < 8, "the data section is too large for pointers of three octets");
        self.bytes.push((POINTER << 5) | ((length - 1) << 3) | high);
        self.bytes.extend(&rest.to_be_bytes()[4 - usize::from(length)..]);
    }

    fn append_scalar(&mut self, kind: u8, octets: &[u8]) {
        self.append_header(kind, octets.len());
        self.bytes.extend(octets);
    }

    fn append_header(&mut self, kind: u8, size: usize) {
        let short_size = size.min(29) as u8;
        if kind <= MAP {
            self.bytes.push((kind << 5) | short_size);
        } else {
            self.bytes.extend([short_size, kind - 7]);
        }
        if size >= 29 {
            self.bytes.push(u8::try_from(size - 29).expect("the name of a place has fewer than 285 octets"));
        }
    }
}

/// Joined database. Its nodes are in address order, as in the files of the vendors.
#[derive(Default)]
struct Writer<'a> {
    nodes: Vec<[Link; 2]>,
    data: Encoder<'a>,
    /// Converted records, by the IP version of their file and their offset in it.
    records: HashMap<(u64, u32), Link>,
}

impl<'a> Writer<'a> {
    /// Copies the subtree of `ipv6` for the network ::/`depth`, with the tree of `ipv4` in place of ::/96.
    fn copy_above_ipv4(&mut self, ipv4: &'a Database, ipv6: &'a Database, link: Link, depth: u32) -> Link {
        if depth == IPV4_DEPTH {
            return self.copy(ipv4, Link::Node(0));
        }
        let [left, right] = match link {
            Link::Node(node) => ipv6.children(node),
            Link::Empty | Link::Record(_) => [link; 2],
        };
        let index = self.reserve_node();
        self.nodes[index] = [self.copy_above_ipv4(ipv4, ipv6, left, depth + 1), self.copy(ipv6, right)];
        Link::Node(index as u32)
    }

    fn copy(&mut self, source: &'a Database, link: Link) -> Link {
        match link {
            Link::Empty => Link::Empty,
            Link::Node(node) => {
                let index = self.reserve_node();
                self.nodes[index] = source.children(node).map(|child| self.copy(source, child));
                Link::Node(index as u32)
            }
            Link::Record(offset) => *self.records.entry((source.ip_version, offset)).or_insert_with(|| {
                let record = geoip2_record(&source.record(offset));
                record.map_or(Link::Empty, |record| Link::Record(self.data.add_record(&record)))
            }),
        }
    }

    fn reserve_node(&mut self) -> usize {
        self.nodes.push([Link::Empty; 2]);
        self.nodes.len() - 1
    }

    fn finish(self, build_epoch: u64) -> Vec<u8> {
        let node_count = self.nodes.len() as u32;
        assert!(self.nodes.len() + SEPARATOR + self.data.bytes.len() < 1 << RECORD_SIZE, "the database is too large");
        let mut file = Vec::new();
        for node in self.nodes {
            let numbers = node.map(|link| match link {
                Link::Empty => node_count,
                Link::Node(index) => index,
                Link::Record(offset) => node_count + SEPARATOR as u32 + offset,
            });
            let [left, right] = numbers.map(u32::to_be_bytes);
            file.extend([left[1], left[2], left[3], (left[0] << 4) | right[0], right[1], right[2], right[3]]);
        }

        let mut metadata = Encoder::default();
        metadata.append(&Value::Map(vec![
            ("binary_format_major_version", Value::Unsigned(UINT16, 2)),
            ("binary_format_minor_version", Value::Unsigned(UINT16, 0)),
            ("build_epoch", Value::Unsigned(UINT64, build_epoch)),
            // gdnsd uses coordinates only if the type contains "City".
            ("database_type", Value::Text("Joined-City")),
            ("description", Value::Map(Vec::new())),
            ("ip_version", Value::Unsigned(UINT16, 6)),
            ("languages", Value::Array(vec![Value::Text("en")])),
            ("node_count", Value::Unsigned(UINT32, node_count.into())),
            ("record_size", Value::Unsigned(UINT16, RECORD_SIZE)),
        ]));
        [&file[..], &[0; SEPARATOR], &self.data.bytes, METADATA_MARKER, &metadata.bytes].concat()
    }
}
