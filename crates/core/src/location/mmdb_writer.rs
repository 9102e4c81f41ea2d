//! Writer for MaxMind DB files (format 2.0) with the features that tests need.

use ipnet::IpNet;

/// Value in the data section.
#[derive(Clone)]
pub enum Value {
    Text(&'static str),
    Double(f64),
    Float(f32),
    Number(u32),
    Map(Vec<(&'static str, Value)>),
}

/// Returns the data of a city database for a location.
pub fn city(latitude: f64, longitude: f64, country: &'static str, continent: &'static str) -> Value {
    let code = |key, code| Value::Map(vec![(key, Value::Text(code))]);
    let location = vec![("latitude", Value::Double(latitude)), ("longitude", Value::Double(longitude))];
    Value::Map(vec![
        ("continent", code("code", continent)),
        ("country", code("iso_code", country)),
        ("location", Value::Map(location)),
    ])
}

/// Content of one side of a tree node: nothing, another node, or an offset in the data section.
#[derive(Clone, Copy)]
enum TreeRecord {
    Empty,
    Node(u32),
    Data(u32),
}

/// Choices that the format leaves to a writer.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    /// Size of one side of a tree node: 24, 28 or 32.
    pub record_bits: u8,
    /// True if the prefixes of IPv4-mapped addresses and of 6to4 lead to the IPv4 networks.
    pub has_aliases: bool,
    /// True if the entries of maps are pointers to keys and values that are stored before.
    pub has_pointers: bool,
}

/// Returns a file for IPv4 and IPv6. Each network has the index of its value, and longer prefixes take
/// precedence.
pub fn write(values: &[Value], networks: &[(IpNet, usize)]) -> Vec<u8> {
    write_as(Layout { record_bits: 32, has_aliases: false, has_pointers: false }, values, networks)
}

/// Returns a file like [`write`], with another layout.
pub fn write_as(layout: Layout, values: &[Value], networks: &[(IpNet, usize)]) -> Vec<u8> {
    let mut data = Vec::new();
    let offsets = Vec::from_iter(values.iter().map(|value| store(value, layout.has_pointers, &mut data)));
    let mut nodes = vec![[TreeRecord::Empty; 2]];
    let mut sorted = networks.to_vec();
    sorted.sort_by_key(|(net, _)| net.prefix_len());
    for (net, value) in sorted {
        let (bits, length) = match net {
            IpNet::V4(net) => (u128::from(net.network().to_bits()), 96 + u32::from(net.prefix_len())),
            IpNet::V6(net) => (net.network().to_bits(), u32::from(net.prefix_len())),
        };
        *record_of(&mut nodes, bits, length) = TreeRecord::Data(offsets[value]);
    }
    if layout.has_aliases {
        let ipv4 = *record_of(&mut nodes, 0, 96);
        *record_of(&mut nodes, 0xFFFF << 32, 96) = ipv4;
        *record_of(&mut nodes, 0x2002 << 112, 16) = ipv4;
    }

    let count = nodes.len() as u32;
    let mut file = Vec::new();
    for node in nodes {
        let [left, right] = node.map(|record| match record {
            TreeRecord::Empty => count.to_be_bytes(),
            TreeRecord::Node(node) => node.to_be_bytes(),
            TreeRecord::Data(offset) => (count + 16 + offset).to_be_bytes(),
        });
        file.extend(match layout.record_bits {
            24 => [&left[1..], &right[1..]].concat(),
            28 => [&left[1..], &[left[0] << 4 | right[0]], &right[1..]].concat(),
            _ => [left, right].concat(),
        });
    }
    file.extend_from_slice(&[0; 16]);
    file.extend_from_slice(&data);
    file.extend_from_slice(b"\xAB\xCD\xEFMaxMind.com");
    file.extend_from_slice(&metadata(count, layout.record_bits));
    file
}

/// Returns the record for the first `length` of the `bits`, and adds the nodes that lead to it.
fn record_of(nodes: &mut Vec<[TreeRecord; 2]>, bits: u128, length: u32) -> &mut TreeRecord {
    let mut node = 0;
    for depth in 0..length - 1 {
        let side = (bits >> (127 - depth) & 1) as usize;
        node = match nodes[node][side] {
            TreeRecord::Node(next) => next as usize,
            leaf => {
                nodes.push([leaf; 2]);
                nodes[node][side] = TreeRecord::Node(nodes.len() as u32 - 1);
                nodes.len() - 1
            }
        };
    }
    &mut nodes[node][(bits >> (128 - length) & 1) as usize]
}

/// Appends a value to the data section, and returns its offset.
fn store(value: &Value, has_pointers: bool, data: &mut Vec<u8>) -> u32 {
    let mut encoded = Vec::new();
    match value {
        Value::Map(entries) if has_pointers => {
            encoded.push(7 << 5 | entries.len() as u8);
            for (key, value) in entries {
                put_pointer(store(&Value::Text(key), true, data), &mut encoded);
                put_pointer(store(value, true, data), &mut encoded);
            }
        }
        _ => put(value, &mut encoded),
    }
    data.extend_from_slice(&encoded);
    (data.len() - encoded.len()) as u32
}

fn put_pointer(offset: u32, out: &mut Vec<u8>) {
    let (size, number) = match offset {
        ..2_048 => (1, offset),
        2_048..526_336 => (2, offset - 2_048),
        _ => (3, offset - 526_336),
    };
    let octets = &number.to_be_bytes()[3 - size..];
    out.push(1 << 5 | (size as u8 - 1) << 3 | octets[0]);
    out.extend_from_slice(&octets[1..]);
}

fn put(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Text(text) => put_text(text, out),
        Value::Double(number) => {
            out.push(3 << 5 | 8);
            out.extend_from_slice(&number.to_be_bytes());
        }
        Value::Float(number) => {
            // An extended type.
            out.extend_from_slice(&[4, 8]);
            out.extend_from_slice(&number.to_be_bytes());
        }
        Value::Number(number) => put_number(6, *number, out),
        Value::Map(entries) => {
            out.push(7 << 5 | entries.len() as u8);
            for (key, value) in entries {
                put_text(key, out);
                put(value, out);
            }
        }
    }
}

/// Writes a text of up to 28 bytes.
fn put_text(text: &str, out: &mut Vec<u8>) {
    assert!(text.len() < 29, "{text}");
    out.push(2 << 5 | text.len() as u8);
    out.extend_from_slice(text.as_bytes());
}

fn put_number(kind: u8, number: u32, out: &mut Vec<u8>) {
    let octets = number.to_be_bytes();
    let octets = &octets[(number.leading_zeros() / 8) as usize..];
    out.push(kind << 5 | octets.len() as u8);
    out.extend_from_slice(octets);
}

fn metadata(nodes: u32, record_bits: u8) -> Vec<u8> {
    const U16: u8 = 5;
    const U32: u8 = 6;
    let mut out = vec![7 << 5 | 9];
    for (key, kind, number) in [
        ("binary_format_major_version", U16, 2),
        ("binary_format_minor_version", U16, 0),
        ("ip_version", U16, 6),
        ("record_size", U16, record_bits.into()),
        ("node_count", U32, nodes),
    ] {
        put_text(key, &mut out);
        put_number(kind, number, &mut out);
    }
    put_text("build_epoch", &mut out);
    // A 64-bit number, which is an extended type.
    out.extend_from_slice(&[4, 2, 0x60, 0, 0, 0]);
    put_text("database_type", &mut out);
    put_text("Test", &mut out);
    put_text("description", &mut out);
    out.push(7 << 5);
    put_text("languages", &mut out);
    // An empty array, which is an extended type.
    out.extend_from_slice(&[0, 4]);
    out
}
