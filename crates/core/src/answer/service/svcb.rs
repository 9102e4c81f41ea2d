//! HTTPS and SVCB records (RFC 9460): one for each band, with the band's rank as priority and its addresses as hints.

use super::RrsetEncoder;
use crate::model::{Alpn, HTTPS_PORT, HTTPS_SCHEME};
use crate::names::{MAX_NAME_LENGTH, split_first_name};
use crate::routing::{MAX_HINTS, Selection};
use crate::table::entry::{BindingEntry, address_size};
use crate::wire::record::{RR_HEADER, rr_header};
use crate::wire::response::MessageSection;
use crate::wire::{pointer_to, rtype};

/// Maximum number of SVCB or HTTPS records in an answer. Clients try only the first few.
const MAX_RECORDS: u16 = 8;
/// Maximum length of an SVCB record's RDATA in octets: priority, target, five parameters, and their values.
const MAX_DATA: usize = 2 + MAX_NAME_LENGTH + 5 * 4 + 6 + 2 + MAX_HINTS * (4 + 16);

/// Keys of parameters (RFC 9460 section 14.3.2). A record has them in ascending order.
mod key {
    pub const ALPN: u16 = 1;
    pub const NO_DEFAULT_ALPN: u16 = 2;
    pub const PORT: u16 = 3;
    pub const IPV4_HINT: u16 = 4;
    pub const IPV6_HINT: u16 = 6;
}

/// Protocol and port that the queried name asks for in SVCB or HTTPS records (RFC 9460).
#[derive(Clone, Copy)]
pub(super) enum RequestedBinding<'a> {
    /// HTTPS on this port: the service's own name for port 443, otherwise `_PORT._https`.
    Https(u16),
    /// Scheme other than HTTPS, which a query asks for with the label `_SCHEME` before the service's name.
    Scheme(&'a [u8]),
}

impl RequestedBinding<'_> {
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

    fn begin_parameter(&mut self, key: u16, length: usize) {
        self.push([key, length as u16].map(u16::to_be_bytes).as_flattened());
    }

    /// Writes the HTTP versions. HTTP/1.1 is the default, which is not listed.
    fn push_alpn(&mut self, alpn: Alpn) {
        let listed: &[u8] = match (alpn.contains(Alpn::H3), alpn.contains(Alpn::H2)) {
            (true, true) => b"\x02h3\x02h2",
            (true, false) => b"\x02h3",
            (false, true) => b"\x02h2",
            (false, false) => return,
        };
        self.begin_parameter(key::ALPN, listed.len());
        self.push(listed);
        if !alpn.contains(Alpn::HTTP1) {
            self.begin_parameter(key::NO_DEFAULT_ALPN, 0);
        }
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
            data.push_alpn(binding.alpn);
        } else {
            data.begin_parameter(key::PORT, 2);
            data.push(&binding.port.to_be_bytes());
        }
        let (rtype, common_length) = (if is_https { rtype::HTTPS } else { rtype::SVCB }, data.length);
        for (priority, band) in (1..=MAX_RECORDS).zip(view.binding_bands(selection, scratch, random, affinity)) {
            data.octets[..2].copy_from_slice(&priority.to_be_bytes());
            data.length = common_length;
            for (v4, key) in [(true, key::IPV4_HINT), (false, key::IPV6_HINT)] {
                let count = view.rank_hints(v4, band, selection, scratch, affinity);
                if count > 0 {
                    data.begin_parameter(key, count * address_size(v4));
                    view.draw_addresses(v4, count, scratch, random).for_each(|address| data.push(address));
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
