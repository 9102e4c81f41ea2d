//! Encoding of Protocol Buffers for tests and benchmarks. The program only decodes them.

fn put_varint(mut number: u64, bytes: &mut Vec<u8>) {
    while number > 0x7f {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// Encodes a field whose value is a message, a string or bytes.
pub fn message(number: u64, value: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_varint(number << 3 | 2, &mut bytes);
    put_varint(value.len() as u64, &mut bytes);
    bytes.extend_from_slice(value);
    bytes
}

pub fn text_field(number: u64, value: &str) -> Vec<u8> {
    message(number, value.as_bytes())
}

pub fn number_field(number: u64, value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_varint(number << 3, &mut bytes);
    put_varint(value, &mut bytes);
    bytes
}
