//! HTTPS and SVCB records (RFC 9460): one for each band, with the band's rank as priority and its addresses as hints.

use super::RrsetEncoder;
use crate::dns::names::{MAX_NAME_LENGTH, split_first_name};
use crate::dns::wire::record::{RR_HEADER, rr_header};
use crate::dns::wire::response::MessageSection;
use crate::dns::wire::{pointer_to, read_u16, rtype};
use crate::model::{Alpn, HTTPS_PORT, HTTPS_SCHEME};
use crate::routing::{MAX_HINTS, Selection};
use crate::table::entry::{BindingEntry, MAX_UNIFORM_CANDIDATES, address_size};

/// Maximum number of SVCB or HTTPS records in an answer. Clients try only the first few.
const MAX_RECORDS: u16 = 8;
// The fast path writes a record for every band.
const _: () = assert!(MAX_UNIFORM_CANDIDATES <= MAX_RECORDS as usize);
/// Length of a parameter's key and length fields.
pub(in crate::answer) const PARAMETER_HEADER: usize = 4;
/// Maximum length of an SVCB record's RDATA in octets: priority, target, five parameters, and their values.
const MAX_DATA: usize = 2 + MAX_NAME_LENGTH + 5 * PARAMETER_HEADER + 6 + 2 + MAX_HINTS * (4 + 16);

/// Keys of parameters (RFC 9460 section 14.3.2). A record has them in ascending order.
mod key {
    pub const PORT: u16 = 3;
    pub const IPV4_HINT: u16 = 4;
    pub const IPV6_HINT: u16 = 6;
}

/// Protocol and port that the queried name asks for in SVCB or HTTPS records (RFC 9460).
#[derive(Clone, Copy)]
pub(in crate::answer) enum RequestedBinding<'a> {
    /// HTTPS on this port: the service's own name for port 443, otherwise `_PORT._https`.
    Https(u16),
    /// Scheme other than HTTPS, which a query asks for with the label `_SCHEME` before the service's name.
    Scheme(&'a [u8]),
}

impl RequestedBinding<'_> {
    #[inline]
    pub fn matches(self, binding: &BindingEntry<'_>) -> bool {
        match self {
            RequestedBinding::Https(port) => binding.scheme == HTTPS_SCHEME.as_bytes() && binding.port == port,
            RequestedBinding::Scheme(scheme) => binding.scheme == scheme,
        }
    }
}

/// Buffer in which the RDATA of one SVCB or HTTPS record is built.
struct RecordData {
    octets: [u8; MAX_DATA],
    length: usize,
}

impl RecordData {
    fn push(&mut self, octets: &[u8]) {
        self.octets[self.length..][..octets.len()].copy_from_slice(octets);
        self.length += octets.len();
    }
}

/// Returns the start of a parameter whose value has `length` octets.
#[inline(always)]
fn parameter_header(key: u16, length: usize) -> [u8; PARAMETER_HEADER] {
    (u32::from(key) << 16 | length as u32).to_be_bytes()
}

/// Returns the start of the parameter with `count` IPv4 (`v4`) or IPv6 hints.
#[inline(always)]
pub(in crate::answer) fn hint_header(v4: bool, count: usize) -> [u8; PARAMETER_HEADER] {
    parameter_header(if v4 { key::IPV4_HINT } else { key::IPV6_HINT }, count * address_size(v4))
}

/// Returns the encoded parameters for the HTTP versions: `alpn` (key 1), then `no-default-alpn` (key 2) if HTTP/1.1 is
/// not supported. HTTP/1.1 is the default, which is not listed.
#[inline]
pub(in crate::answer) fn alpn_parameters(alpn: Alpn) -> &'static [u8] {
    let both: &[u8] = match (alpn.contains(Alpn::H3), alpn.contains(Alpn::H2)) {
        (true, true) => b"\0\x01\0\x06\x02h3\x02h2\0\x02\0\0",
        (true, false) => b"\0\x01\0\x03\x02h3\0\x02\0\0",
        (false, true) => b"\0\x01\0\x03\x02h2\0\x02\0\0",
        (false, false) => return &[],
    };
    if alpn.contains(Alpn::HTTP1) { &both[..both.len() - PARAMETER_HEADER] } else { both }
}

/// Sorts the address hints within each of these generated records. Clients choose a hint at random, and each order would
/// need its own signature.
pub(in crate::answer) fn sort_hints(mut records: &mut [u8]) {
    while !records.is_empty() {
        let (record, following) = records.split_at_mut(RR_HEADER + usize::from(read_u16(records, 10)));
        let (target, _) = split_first_name(&record[RR_HEADER + 2..]).expect("the record has a target");
        let mut at = RR_HEADER + 2 + target.len();
        while at < record.len() {
            let key = read_u16(record, at);
            let length = usize::from(read_u16(record, at + 2));
            let value = &mut record[at + PARAMETER_HEADER..][..length];
            match key {
                key::IPV4_HINT => value.as_chunks_mut().0.sort_unstable_by_key(|address| u32::from_be_bytes(*address)),
                key::IPV6_HINT => value.as_chunks_mut().0.sort_unstable_by_key(|address| u128::from_be_bytes(*address)),
                _ => {}
            }
            at += PARAMETER_HEADER + length;
        }
        records = following;
    }
}

impl RrsetEncoder<'_, '_> {
    /// Writes one SVCB or HTTPS record for each band (group of equally preferred clusters), as far as there is space.
    // Kept out of line, so that the buffer does not enlarge the stack frame of other answers.
    #[inline(never)]
    pub(super) fn write_bindings(self, binding: BindingEntry<'_>, selection: Selection) -> bool {
        let RrsetEncoder { view, scratch, random, affinity, writer, owner, service, ttl, .. } = self;
        let is_https = binding.scheme == HTTPS_SCHEME.as_bytes();
        // The first two octets are left for the priority.
        let mut data = RecordData { octets: [0; MAX_DATA], length: 2 };
        if is_https && binding.port == HTTPS_PORT.get() {
            // The root stands for the owner name, also if a wildcard has matched (RFC 9460 section 2.5.2).
            data.push(&[0]);
        } else {
            // The owner has labels in front of the name with the addresses. Targets must not be compressed.
            let (target, _) = split_first_name(&writer.message()[service..]).expect("the message contains the owner");
            data.push(target);
            data.octets[2..data.length].make_ascii_lowercase();
        }
        if is_https {
            data.push(alpn_parameters(binding.alpn));
        } else {
            data.push(&parameter_header(key::PORT, 2));
            data.push(&binding.port.to_be_bytes());
        }

        let rtype = if is_https { rtype::HTTPS } else { rtype::SVCB };
        let common_length = data.length;
        for (priority, band) in (1..=MAX_RECORDS).zip(view.binding_bands(selection, scratch, random, affinity)) {
            data.octets[..2].copy_from_slice(&priority.to_be_bytes());
            data.length = common_length;
            for v4 in [true, false] {
                let count = view.rank_hints(v4, band, selection, scratch, affinity);
                if count > 0 {
                    data.push(&hint_header(v4, count));
                    for address in view.draw_addresses(v4, count, scratch, random) {
                        data.push(address);
                    }
                }
            }
            let Some(record) = writer.reserve_records(MessageSection::Answer, RR_HEADER + data.length, 1) else {
                return priority > 1 && writer.accepts_subset();
            };
            record[..RR_HEADER].copy_from_slice(&rr_header(pointer_to(owner), rtype, ttl, data.length as u16));
            record[RR_HEADER..].copy_from_slice(&data.octets[..data.length]);
        }
        true
    }
}
