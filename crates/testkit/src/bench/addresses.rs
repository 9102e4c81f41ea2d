//! Fast parser for answers that contain only A records.

use std::net::Ipv4Addr;

/// Returns the addresses of an answer whose owner names are compressed. Returns `None` if the message
/// contains other records, is an error, or does not belong to the query.
pub fn from_answer<'a>(query: &[u8], answer: &'a [u8]) -> Option<impl Iterator<Item = Ipv4Addr> + 'a> {
    const RECORD: usize = 16;
    let records = answer.get(query.len()..)?;
    let is_ours = answer[..2] == query[..2] && answer[12..query.len()] == query[12..];
    let no_error = answer[2] & 0x80 != 0 && answer[3] & 0x0F == 0;
    let count = usize::from(u16::from_be_bytes([answer[6], answer[7]]));
    let only_addresses = records.len() == count * RECORD;
    (is_ours && no_error && only_addresses).then(|| {
        records.chunks_exact(RECORD).map(|record| Ipv4Addr::new(record[12], record[13], record[14], record[15]))
    })
}
