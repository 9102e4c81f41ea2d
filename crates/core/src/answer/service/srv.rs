//! SRV records and the addresses of their targets (RFC 2782).
//!
//! Functions that write one target are always inlined. Without this, answers with many targets take 1 % more
//! instructions.

use super::RrsetEncoder;
use crate::dns::names::copy_short;
use crate::dns::wire::record::{MAX_ADDITIONAL_ADDRESSES, RR_HEADER, rr_header};
use crate::dns::wire::response::MessageSection;
use crate::dns::wire::{HEADER_LENGTH, pointer_to, rtype};
use crate::routing::{SrvNumbers, TargetName, Targets};
use crate::table::entry::{address_size, flag};

/// Length in octets of the part of an SRV record that precedes the target name.
pub const SRV_HEADER: usize = RR_HEADER + 6;

impl RrsetEncoder<'_, '_> {
    /// Writes the SRV records for `targets`, and returns whether they fit into the response. Also adds the targets'
    /// addresses to the additional section, unless the query reached the service through a CNAME, or they would need
    /// signatures.
    pub(super) fn write_srv(self, mut targets: Targets<'_>) -> bool {
        let view = self.view;
        let apex = self.apex;
        let service_name = self.view.entry.name();
        // The targets only differ in the labels before `S.N.Z`.
        let base_size = SRV_HEADER + service_name.len() + apex.len();
        let space = self.writer.accepts_subset().then(|| self.writer.free_space());
        view.draw_targets(
            &mut targets,
            move |name| record_size(name, base_size),
            space,
            self.scratch,
            self.random,
            self.affinity,
        );

        let header = rr_header(pointer_to(self.owner), rtype::SRV, self.ttl, 0);
        let mut fits = true;
        view.for_each_target(&targets, self.scratch, |target| {
            match self.writer.reserve_records(MessageSection::Answer, record_size(&target.name, base_size), 1) {
                Some(record) => {
                    write_target(&target.name, service_name, apex, write_srv_header(record, &header, target.numbers))
                }
                None => fits = false,
            }
            fits
        });
        if fits && self.owner == HEADER_LENGTH && !self.scratch.is_signed {
            self.write_additional(&targets);
        }
        fits
    }

    /// Writes the addresses of the SRV targets to the additional section while there is space (RFC 2782).
    fn write_additional(self, targets: &Targets<'_>) {
        let RrsetEncoder { view, scratch, writer, service, ttl, .. } = self;
        let name = pointer_to(service);
        // Targets of one host or cluster are consecutive.
        let mut previous = None;
        view.for_each_target(targets, scratch, |target| {
            // The addresses of `S.N.Z` have their own order and limit, so clients have to query them.
            if target.name.cluster.is_empty() || target.name.alias.is_some() {
                return true;
            }
            let current = (target.candidate.cluster, target.name.host.map(|host| host.offset));
            if previous.replace(current) == Some(current) {
                return true;
            }

            let candidate = target.candidate;
            let (addresses, is_static) = match target.name.host {
                Some(host) => (host.addresses(), host.has(flag::STATIC)),
                None => (candidate.addresses, candidate.has(flag::STATIC)),
            };
            if is_static {
                return true;
            }
            for v4 in [true, false] {
                let size = address_size(v4);
                let rtype = if v4 { rtype::A } else { rtype::AAAA };
                let span = addresses.family(v4);
                let count = (span.count as usize).min(MAX_ADDITIONAL_ADDRESSES);
                if count == 0 || candidate.has_better_family(v4) {
                    continue;
                }
                let length = count * (target.name.len() + RR_HEADER + size);
                let Some(mut out) = writer.reserve_records(MessageSection::Additional, length, count as u16) else {
                    return false;
                };
                let header = rr_header(name, rtype, ttl, size as u16);
                if target.name.host.is_some() {
                    for at in span.offsets(v4).take(count) {
                        out = write_target_address(&target.name, out, &header, view.entry.address(at, v4));
                    }
                } else {
                    for at in candidate.ordered_addresses(v4, scratch.address_order).take(count) {
                        out = write_target_address(&target.name, out, &header, view.entry.address(at, v4));
                    }
                }
            }
            true
        });
    }
}

/// Returns the length of the SRV record for a target. `base_size` is that of a record whose target is the service's own name.
#[inline(always)]
fn record_size(name: &TargetName<'_>, base_size: usize) -> usize {
    match name.alias {
        None => base_size + name.len(),
        Some(alias) => SRV_HEADER + alias.len(),
    }
}

/// Writes the part of an SRV record before its target. Returns the space for the target. The data length in
/// `header` is ignored.
#[inline(always)]
pub fn write_srv_header<'o>(record: &'o mut [u8], header: &[u8; RR_HEADER], numbers: SrvNumbers) -> &'o mut [u8] {
    let (head, target) = record.split_at_mut(SRV_HEADER);
    head[..10].copy_from_slice(&header[..10]);
    let [priority, weight, port] = numbers;
    let numbers = [(6 + target.len()) as u16, priority, weight, port];
    head[10..].copy_from_slice(numbers.map(u16::to_be_bytes).as_flattened());
    target
}

/// Writes the full name of an SRV target into the buffer `target`. Targets must not be compressed (RFC 2782).
#[inline(always)]
fn write_target(name: &TargetName<'_>, service_name: &[u8], apex: &[u8], target: &mut [u8]) {
    if let Some(alias) = name.alias {
        target.copy_from_slice(alias);
        return;
    }
    let (service, zone) = write_target_labels(name, target).split_at_mut(service_name.len());
    copy_short(service_name, service);
    copy_short(apex, zone);
}

/// Writes the pod and cluster labels of an SRV target, which precede `SERVICE.NAMESPACE.ZONE`. Returns the rest of `out`.
#[inline(always)]
pub fn write_target_labels<'o>(name: &TargetName<'_>, out: &'o mut [u8]) -> &'o mut [u8] {
    let out = match name.host {
        Some(host) => write_label(out, host.label()),
        None => out,
    };
    let (target, rest) = out.split_at_mut(name.cluster.len());
    copy_short(name.cluster, target);
    rest
}

/// Writes an A or AAAA record for the SRV target `name`, and returns the rest of `out`. The owner name consists of the
/// target's pod and cluster labels and the compression pointer to `SERVICE.NAMESPACE.ZONE` at the start of `header`.
#[inline(always)]
pub fn write_target_address<'o>(
    name: &TargetName<'_>,
    out: &'o mut [u8],
    header: &[u8; RR_HEADER],
    address: &[u8],
) -> &'o mut [u8] {
    let (block, rest) = write_target_labels(name, out).split_at_mut(RR_HEADER + address.len());
    block[..RR_HEADER].copy_from_slice(header);
    block[RR_HEADER..].copy_from_slice(address);
    rest
}

#[inline(always)]
fn write_label<'o>(out: &'o mut [u8], label: &[u8]) -> &'o mut [u8] {
    let (length, rest) = out.split_first_mut().expect("the caller reserved space for the labels");
    *length = label.len() as u8;
    let (target, rest) = rest.split_at_mut(label.len());
    target.copy_from_slice(label);
    rest
}
