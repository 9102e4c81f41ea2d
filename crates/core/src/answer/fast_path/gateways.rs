//! A, AAAA and HTTPS records of host names with [uniform gateways](ServiceEntry::has_uniform_gateways).

use super::{FastAnswer, available_space, finish, has_active_group, write_negative};
use crate::answer::RcodeClass;
use crate::answer::service::svcb::{PARAMETER_HEADER, RequestedBinding, alpn_parameters, hint_header};
use crate::dns::names::{MAX_NAME_LENGTH, copy_short};
use crate::dns::wire::record::{RR_HEADER, rr_header};
use crate::dns::wire::{QUESTION_POINTER, rtype};
use crate::model::HTTPS_PORT;
use crate::random::Random;
use crate::routing::{RankedAddress, RankedGateways, ServiceView};
use crate::table::entry::{MAX_UNIFORM_CANDIDATES, address_size};
use crate::table::{ClientContext, PinnedTable, ServiceEntry};

/// Length of an HTTPS record before its parameters: header, priority, and the root as target.
const HTTPS_HEADER: usize = RR_HEADER + 3;
/// Maximum number of labels that a wildcard matches on the fast path. Each one costs four lookups.
const MAX_MATCHED_LABELS: usize = 2;

/// Records that answer a query.
#[derive(Clone, Copy)]
enum Records {
    A,
    Aaaa,
    /// HTTPS records, with these encoded parameters for the HTTP versions.
    Https(&'static [u8]),
}

impl FastAnswer<'_> {
    /// Returns the wildcard host name below the closest encloser (RFC 4592) of a name that has no entry. Returns `None` if
    /// there is none, or if the result may depend on the zone file or the view.
    pub fn find_wildcard<'t>(self, table: &'t PinnedTable<'_>) -> Option<ServiceEntry<'t>> {
        let FastAnswer { plain, zone, service, .. } = self;
        let name = plain.name();
        let apex = service.end();
        // Names such as `_443._https.NAME` and `_acme-challenge.NAME` have rules of their own.
        if !zone.has_hosts() || table.has_unsynced_clusters() || name.get(1) == Some(&b'_') {
            return None;
        }
        let mut start = 0;
        let mut wildcard = [0; MAX_NAME_LENGTH];
        wildcard[..2].copy_from_slice(b"\x01*");
        for _ in 0..MAX_MATCHED_LABELS {
            // The apex is a node of the zone file, so the search ends there.
            let may_exist = zone.node(&name[start..]).is_some()
                || table.has_entry(zone, &name[start..])
                || start > 0 && table.has_entry(zone, &name[start..apex]);
            if may_exist {
                return None;
            }
            start += 1 + usize::from(name[start]);
            let wildcard = &mut wildcard[..2 + apex - start];
            wildcard[2..].copy_from_slice(&name[start..apex]);
            if let Some(entry) = table.service_or_reference(table.hash_name(zone, wildcard), zone, wildcard) {
                return Some(entry);
            }
        }
        None
    }

    /// Writes the answer for a host name with uniform gateways, and returns its length and response code. Returns `None`
    /// and writes nothing if the full path has to answer.
    #[inline(always)]
    pub fn answer_gateways<'t>(
        self,
        table: &'t PinnedTable<'_>,
        client_context: impl FnOnce() -> ClientContext<'t>,
        entry: ServiceEntry<'t>,
        buffer: &mut [u8],
        random: &mut Random,
    ) -> Option<(usize, RcodeClass)> {
        let FastAnswer { plain, zone, use_subnet, service } = self;
        let [ipv4, ipv6] = entry.gateway_address_counts();
        let records = match plain.qtype {
            _ if !has_active_group(table, entry) => return None,
            rtype::A => (ipv4 > 0).then_some(Records::A),
            rtype::AAAA => (ipv6 > 0).then_some(Records::Aaaa),
            rtype::HTTPS => {
                let mut bindings = entry.uniform_ports().bindings();
                let binding = bindings.find(|binding| RequestedBinding::Https(HTTPS_PORT.get()).matches(binding));
                binding.map(|binding| Records::Https(alpn_parameters(binding.alpn)))
            }
            _ => return None,
        };
        let Some(records) = records else {
            let length = write_negative(plain, use_subnet, service.end(), zone, RcodeClass::NoData, buffer)?;
            return Some((length, RcodeClass::NoData));
        };

        let client_context = client_context();
        let view = ServiceView::of_compact(table, entry, zone, client_context);
        // The space is checked before any random number is drawn, because the full path must draw the same ones.
        let max_addresses = usize::from(view.limits.max_addresses);
        let max_length = match records {
            Records::A => ipv4.min(max_addresses) * (RR_HEADER + 4),
            // Only the full path keeps the clients of a cluster with the IPv6 addresses of that cluster.
            Records::Aaaa if view.internal => return None,
            Records::Aaaa => ipv6.min(max_addresses) * (RR_HEADER + 16),
            Records::Https(alpn) => {
                entry.len() * (HTTPS_HEADER + alpn.len() + 2 * PARAMETER_HEADER) + 4 * ipv4 + 16 * ipv6
            }
        };
        let space = available_space(plain, use_subnet, buffer).filter(|space| space.len() >= max_length)?;

        let mut ranked = [RankedAddress::default(); MAX_UNIFORM_CANDIDATES];
        let ranking = view.rank_uniform(&mut ranked);
        // All gateways have the same families, so there are more addresses than gateways only if one has several.
        let gateways = RankedGateways::new(ranking, ipv4.max(ipv6) > entry.len(), random);
        let (length, count) = match records {
            Records::A => write_addresses::<true>(&gateways, view.ttl, space, random),
            Records::Aaaa => write_addresses::<false>(&gateways, view.ttl, space, random),
            Records::Https(alpn) => write_https(&gateways, view.ttl, alpn, space, random),
        };
        let rcode = RcodeClass::NoError;
        let end = plain.end() + length;
        Some((finish(plain, use_subnet, rcode, [count, 0, 0], client_context.scope(), buffer, end), rcode))
    }
}

/// Writes the A (`V4`) or AAAA records, and returns their length in octets and their number.
#[inline(always)]
fn write_addresses<const V4: bool>(
    gateways: &RankedGateways<'_>,
    ttl: u32,
    out: &mut [u8],
    random: &mut Random,
) -> (usize, u16) {
    let count = gateways.record_count(V4);
    let size = RR_HEADER + address_size(V4);
    let header = rr_header(QUESTION_POINTER, if V4 { rtype::A } else { rtype::AAAA }, ttl, address_size(V4) as u16);
    let targets = out[..count * size].chunks_exact_mut(size).map(|record| {
        record[..RR_HEADER].copy_from_slice(&header);
        &mut record[RR_HEADER..]
    });
    gateways.draw_into::<V4>(gateways.all(), targets, random);
    (count * size, count as u16)
}

/// Writes one HTTPS record for each band (group of equally preferred gateways). Returns their length and their number.
#[inline(never)]
fn write_https(
    gateways: &RankedGateways<'_>,
    ttl: u32,
    alpn: &[u8],
    out: &mut [u8],
    random: &mut Random,
) -> (usize, u16) {
    let mut end = 0;
    let mut priority = 0_u8;
    for band in gateways.bands() {
        priority += 1;
        let record = &mut out[end..];
        let mut length = HTTPS_HEADER + alpn.len();
        copy_short(alpn, &mut record[HTTPS_HEADER..length]);
        length += match *band {
            // A known length lets the compiler remove the loops over the gateways.
            [only] => write_all_hints(gateways, &[only], &mut record[length..], random),
            _ => write_all_hints(gateways, band, &mut record[length..], random),
        };
        record[..RR_HEADER].copy_from_slice(&rr_header(
            QUESTION_POINTER,
            rtype::HTTPS,
            ttl,
            (length - RR_HEADER) as u16,
        ));
        // The root as target stands for the owner name (RFC 9460 section 2.5.2).
        record[RR_HEADER..HTTPS_HEADER].copy_from_slice(&[0, priority, 0]);
        end += length;
    }
    (end, priority.into())
}

/// Writes the IPv4 and IPv6 hints of a band, and returns their length in octets.
#[inline(always)]
fn write_all_hints(
    gateways: &RankedGateways<'_>,
    band: &[RankedAddress],
    out: &mut [u8],
    random: &mut Random,
) -> usize {
    let length = write_hints::<true>(gateways, band, out, random);
    length + write_hints::<false>(gateways, band, &mut out[length..], random)
}

/// Writes the parameter with the IPv4 (`V4`) or IPv6 hints of a band, unless it has none. Returns the length in octets.
#[inline(always)]
fn write_hints<const V4: bool>(
    gateways: &RankedGateways<'_>,
    band: &[RankedAddress],
    out: &mut [u8],
    random: &mut Random,
) -> usize {
    let count = gateways.hint_count(band, V4);
    if count == 0 {
        return 0;
    }
    let length = PARAMETER_HEADER + count * address_size(V4);
    let (header, hints) = out[..length].split_at_mut(PARAMETER_HEADER);
    header.copy_from_slice(&hint_header(V4, count));
    gateways.draw_into::<V4>(band, hints.chunks_exact_mut(address_size(V4)), random);
    length
}
