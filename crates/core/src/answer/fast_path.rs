//! Fast path for most queries over UDP: those for a service's own name, SRV queries for its named ports, and A, AAAA and
//! HTTPS queries for host names.
//!
//! The answer must depend only on the name's entry in the table. For services, the zone file must therefore have no
//! records at or above such names. A host name that the zone file overrides has no compact entry, which the fast path
//! requires. The answers equal those of the full path octet for octet, which tests check.
//! The full path answers all queries that the fast path cannot answer.
//!
//! Most functions for A queries are marked `inline(always)`. Otherwise, unrelated changes alter the
//! compiler's decisions, which costs 38 to 88 instructions per query.

mod gateways;

use std::mem;

use super::service::srv::{SRV_HEADER, write_srv_header, write_target_address, write_target_labels};
use super::static_records::write_soa;
use super::{RcodeClass, ServiceRecordType};
use crate::dns::names::{NameLabels, copy_short};
use crate::dns::wire::record::{A_RECORD, ARecordHeader, rr_header};
use crate::dns::wire::{
    self, COOKIE_LENGTH, ClientSubnet, Edns, HEADER_LENGTH, MAX_UDP_PAYLOAD, MIN_UDP_PAYLOAD, NamePart, OPT_LENGTH,
    PlainQuery, QUESTION_POINTER, pointer_to, rtype,
};
use crate::random::Random;
use crate::routing::{EqualCandidates, RankedAddress, ServiceView, UniformTargets};
use crate::table::entry::MAX_UNIFORM_CANDIDATES;
use crate::table::{ClientContext, PinnedTable, ServiceEntry, Zone};

/// Number of labels in `SERVICE.NAMESPACE`, the part of a service's name before the zone.
const SERVICE_LABELS: usize = 2;
const PORT_LABELS: usize = 2;

/// Maximum length in octets of the A records for a service whose clusters have equal weights and one address each.
const MAX_UNIFORM_ANSWER: usize = MAX_UNIFORM_CANDIDATES * A_RECORD;

/// Reports whether the fast path can answer a query. `labels` is the number of labels before the zone's name.
#[inline(always)]
pub(super) fn is_eligible(plain: &PlainQuery, labels: usize, zone: &Zone) -> bool {
    // The answer's OPT record may only need a client subnet and a cookie.
    if plain.edns.as_ref().is_some_and(|edns| edns.version != 0 || edns.nsid) {
        return false;
    }
    if !zone.allows_fast_path() {
        // The zone file can have records of other types at a host name, such as MX and CAA.
        return zone.has_hosts() && matches!(plain.qtype, rtype::A | rtype::AAAA | rtype::HTTPS);
    }
    match plain.qtype {
        // A and AAAA are in this range, so they need only one comparison.
        ..rtype::SRV => labels == SERVICE_LABELS,
        rtype::SRV => labels == PORT_LABELS + SERVICE_LABELS,
        // Types that are not data (RFC 6895 section 3.1), and DS, which belongs to the parent zone.
        rtype::OPT | rtype::DS | rtype::NXNAME.. => false,
        _ => labels == SERVICE_LABELS,
    }
}

/// Reports whether a compact entry certainly has the active group. The states of whole clusters can make another one active.
#[inline(always)]
fn has_active_group(table: &PinnedTable<'_>, entry: ServiceEntry<'_>) -> bool {
    table.is_unimpaired() || entry.is_sufficient_with(table.cluster_states())
}

/// Query that the fast path answers, with its zone and the position of the service's name.
#[derive(Clone, Copy)]
pub(super) struct FastAnswer<'a> {
    pub plain: &'a PlainQuery,
    /// Position of the labels `SERVICE.NAMESPACE` in the name, or of a host name's labels before the zone.
    pub service: NamePart,
    /// True if the listener uses client subnets.
    pub use_subnet: bool,
    pub zone: &'a Zone,
}

impl FastAnswer<'_> {
    /// Writes the A records of a service whose clusters are all equally good for the client. This is the most
    /// common case if the clients' locations do not matter. Returns the answer's length. Returns `None` and
    /// writes nothing in other cases.
    #[inline(always)]
    pub fn answer_equal_candidates(
        self,
        table: &PinnedTable<'_>,
        entry: ServiceEntry<'_>,
        buffer: &mut [u8],
        random: &mut Random,
    ) -> Option<usize> {
        if self.plain.qtype != rtype::A {
            return None;
        }
        let question_end = self.plain.end();
        // The assertion below ensures that the records fit.
        let records = buffer.get_mut(question_end..)?.first_chunk_mut::<MAX_UNIFORM_ANSWER>()?.as_chunks_mut().0;
        let candidates = EqualCandidates::new(table, entry, self.zone, random)?;
        let count = candidates.draw_into(records, self.zone.a_record_header, random);
        let length = count * A_RECORD;
        let counts = [count as u16, 0, 0];
        Some(finish(self.plain, self.use_subnet, RcodeClass::NoError, counts, 0, buffer, question_end + length))
    }

    /// Overwrites an [eligible](is_eligible) UDP query with its answer, and returns the length and response code. Returns
    /// `None` and writes nothing if the full path has to answer.
    ///
    /// `entry` is the service's data in the record table, if any. `client_context` is only called for services.
    #[inline(always)]
    pub fn answer<'t>(
        self,
        table: &'t PinnedTable<'_>,
        client_context: impl FnOnce() -> ClientContext<'t>,
        entry: Option<ServiceEntry<'t>>,
        buffer: &mut [u8],
        random: &mut Random,
    ) -> Option<(usize, RcodeClass)> {
        let FastAnswer { plain, zone, use_subnet, service } = self;
        let Some(entry) = entry else {
            let may_exist = table.has_unsynced_clusters() || zone.has_synthesized_names();
            if may_exist {
                return None;
            }
            let length = write_negative(plain, use_subnet, service.end(), zone, RcodeClass::NxDomain, buffer)?;
            return Some((length, RcodeClass::NxDomain));
        };
        if entry.is_uniform() && has_active_group(table, entry) {
            self.answer_uniform(table, client_context, entry, buffer, random)
        } else {
            None
        }
    }

    /// Writes the answer for a service whose clusters all have the same weight and ports, and returns its length and
    /// response code.
    // A and SRV share this function, because most of the code is common and then needs less instruction cache.
    #[inline(always)]
    fn answer_uniform<'t>(
        self,
        table: &'t PinnedTable<'_>,
        client_context: impl FnOnce() -> ClientContext<'t>,
        entry: ServiceEntry<'t>,
        buffer: &mut [u8],
        random: &mut Random,
    ) -> Option<(usize, RcodeClass)> {
        let FastAnswer { plain, zone, use_subnet, service } = self;
        let question_end = plain.end();
        let (port, space) = match plain.qtype {
            // The assertion below ensures that the records fit.
            rtype::A => (None, buffer.get_mut(question_end..question_end + MAX_UNIFORM_ANSWER)?),
            // Checked before any random number is drawn, because the full path must draw the same ones.
            rtype::SRV => (Some(find_port(plain.name(), entry)?), available_space(plain, use_subnet, buffer)?),
            // Only the full path encodes other types.
            qtype if ServiceRecordType::is_in_uniform_services(qtype) => return None,
            // Browsers ask for HTTPS records with each name, and few services have any.
            rtype::HTTPS if entry.uniform_ports().has_bindings() => return None,
            _ => {
                let length = write_negative(plain, use_subnet, service.end(), zone, RcodeClass::NoData, buffer);
                return length.map(|length| (length, RcodeClass::NoData));
            }
        };

        let client_context = client_context();
        let view = ServiceView::of_compact(table, entry, zone, client_context);
        let mut ranked = [RankedAddress::default(); MAX_UNIFORM_CANDIDATES];
        let ranking = view.rank_uniform(&mut ranked);
        let (length, counts) = match port {
            Some(port) => {
                let (length, count) =
                    write_targets(&ranking.targets(port), view.ttl, plain.name(), service.start, space)?;
                (length, [count, 0, count])
            }
            None => {
                let addresses = ranking.draw_addresses(random);
                let header = ARecordHeader::new(view.ttl);
                for (record, address) in space.as_chunks_mut().0.iter_mut().zip(addresses) {
                    header.write(record, address.bits());
                }
                (addresses.len() * A_RECORD, [addresses.len() as u16, 0, 0])
            }
        };

        let end = question_end + length;
        Some((
            finish(plain, use_subnet, RcodeClass::NoError, counts, client_context.scope(), buffer, end),
            RcodeClass::NoError,
        ))
    }
}

/// Completes the answer whose records end at offset `end`: appends the OPT record, writes the header and returns the
/// length. `counts` are the numbers of records in the answer, authority and additional sections; `scope` is the client
/// subnet's scope prefix length.
#[inline(always)]
fn finish(
    plain: &PlainQuery,
    use_subnet: bool,
    rcode: RcodeClass,
    counts: [u16; 3],
    scope: u8,
    buffer: &mut [u8],
    end: usize,
) -> usize {
    let mut end = end;
    let [answers, authority, mut additional] = counts.map(u64::from);
    if let Some(edns) = &plain.edns {
        end = write_opt(edns, use_subnet, scope, buffer, end);
        additional += 1;
    }
    let header = &mut buffer[..HEADER_LENGTH];
    // Same flags as in `MessageWriter::finish`, with AA.
    header[2] = 0x84 | header[2] & 0x79;
    header[3] = if rcode == RcodeClass::NxDomain { wire::Rcode::NxDomain as u8 } else { 0 };
    let counts = 1 << 48 | answers << 32 | authority << 16 | additional;
    header[4..].copy_from_slice(&counts.to_be_bytes());
    end
}

// The smallest UDP answer has space for the longest question, all addresses, and an OPT record with the
// longest client subnet and a cookie.
const _: () = assert!(
    HEADER_LENGTH + PlainQuery::MAX_QUESTION_LENGTH + MAX_UNIFORM_ANSWER + OPT_LENGTH + 8 + 16 + 4 + COOKIE_LENGTH
        <= MIN_UDP_PAYLOAD
);

/// Returns the client subnet of the query (RFC 7871), unless the listener ignores client subnets.
#[inline(always)]
fn active_subnet(edns: &Edns, use_subnet: bool) -> Option<&ClientSubnet> {
    edns.subnet.as_ref().filter(|_| use_subnet)
}

/// Writes the OPT record at offset `end`, after the last record, and returns the new length of the message. The last octets
/// are left for the cookie, which [`Responder`](super::Responder) writes.
#[inline(always)]
fn write_opt(edns: &Edns, use_subnet: bool, scope: u8, buffer: &mut [u8], end: usize) -> usize {
    let subnet = active_subnet(edns, use_subnet);
    let subnet_length = subnet.map_or(0, ClientSubnet::octet_count);
    let option_length = subnet_length + edns.cookie_octet_count();
    let [high, low] = (MAX_UDP_PAYLOAD as u16).to_be_bytes();
    let dnssec_ok = if edns.dnssec_ok { 0x80 } else { 0 };
    // The last element is the low octet of the options' length, which is far below 256.
    let opt: [u8; OPT_LENGTH] = [0, 0, rtype::OPT as u8, high, low, 0, 0, dnssec_ok, 0, 0, option_length as u8];
    let (record, options) = buffer[end..end + OPT_LENGTH + option_length].split_at_mut(OPT_LENGTH);
    record.copy_from_slice(&opt);
    if let Some(subnet) = subnet {
        subnet.write(&mut options[..subnet_length], scope);
    }
    end + OPT_LENGTH + option_length
}

// The following functions are not inlined, so that A queries need fewer registers. They do not take a
// `FastAnswer`, which would have to be stored in memory for each answer.

/// Returns the part of `buffer` for records: from the question's end to the client's size limit, less the OPT record.
#[inline]
fn available_space<'b>(plain: &PlainQuery, use_subnet: bool, buffer: &'b mut [u8]) -> Option<&'b mut [u8]> {
    let limit = match &plain.edns {
        None => MIN_UDP_PAYLOAD,
        Some(edns) => {
            let subnet_length = active_subnet(edns, use_subnet).map_or(0, ClientSubnet::octet_count);
            let option_length = subnet_length + edns.cookie_octet_count();
            usize::from(edns.payload).clamp(MIN_UDP_PAYLOAD, MAX_UDP_PAYLOAD) - OPT_LENGTH - option_length
        }
    };
    buffer.get_mut(plain.end()..limit)
}

/// Returns the port number for the labels `_port._proto` at the start of `name`.
#[inline(never)]
fn find_port(name: &[u8], entry: ServiceEntry<'_>) -> Option<u16> {
    let mut labels = NameLabels::new(name);
    entry.uniform_port(labels.next()?, labels.next()?)
}

/// Writes SRV records and then the addresses of their targets. Returns the length in octets and the number of targets.
/// Returns `None` and writes nothing if they do not fit.
///
/// `name` is the question's name in lower case, in which `SERVICE.NAMESPACE.ZONE` begins at `service_at`.
#[inline(never)]
fn write_targets(
    targets: &UniformTargets<'_>,
    ttl: u32,
    name: &[u8],
    service_at: u8,
    out: &mut [u8],
) -> Option<(usize, u16)> {
    // Every target ends in `S.N.Z`, which is the end of the question's name.
    let service_at = usize::from(service_at);
    let service = &name[service_at..];
    let count = targets.addresses().len();
    let prefixes: usize = targets.addresses().map(|(prefix, _)| prefix.len()).sum();
    let octets = 2 * prefixes + count * (SRV_HEADER + service.len() + A_RECORD);
    let mut rest = out.get_mut(..octets)?;
    let header = rr_header(QUESTION_POINTER, rtype::SRV, ttl, 0);
    targets.for_each(|prefix, numbers| {
        let (record, following) = mem::take(&mut rest).split_at_mut(SRV_HEADER + prefix.len() + service.len());
        // Targets must not be compressed (RFC 2782).
        copy_short(service, write_target_labels(&prefix, write_srv_header(record, &header, numbers)));
        rest = following;
    });
    let header = rr_header(pointer_to(HEADER_LENGTH + service_at), rtype::A, ttl, 4);
    for (prefix, address) in targets.addresses() {
        rest = write_target_address(&prefix, rest, &header, &address.bits().to_le_bytes());
    }
    Some((octets, count as u16))
}

/// Writes a negative answer (RFC 2308) and returns its length, or `None` if there is no space. `apex` is the
/// position of the zone's name within the question's name.
#[inline(never)]
fn write_negative(
    plain: &PlainQuery,
    use_subnet: bool,
    apex: usize,
    zone: &Zone,
    rcode: RcodeClass,
    buffer: &mut [u8],
) -> Option<usize> {
    let soa = zone.soa();
    let space = available_space(plain, use_subnet, buffer)?;
    let ttl = if rcode == RcodeClass::NxDomain { zone.nxdomain_ttl() } else { zone.nodata_ttl() };
    write_soa(soa, space.get_mut(..soa.octet_count())?, pointer_to(HEADER_LENGTH + apex), ttl);
    Some(finish(plain, use_subnet, rcode, [0, 1, 0], 0, buffer, plain.end() + soa.octet_count()))
}
