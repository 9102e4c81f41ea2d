//! SRV records and the addresses of their targets (RFC 2782). The fast path has its own version for uniform
//! services (`uniform.rs`).
//!
//! Functions that write one target are always inlined. Without this, answers with many targets take 1 % more
//! instructions.

use std::cmp::Ordering;

use super::super::entry::{Host, PortEntry, address_size, flag};
use super::super::rrsets::rr_header;
use super::super::{MAX_ADDITIONAL_ADDRESSES, MAX_RRSET_OCTETS, RR_HEADER};
use super::{Random, RrsetKind, Scratch, ServiceLookup, ServiceRrset, ServiceView, VisibleCandidate, in_band};
use crate::model::Protocol;
use crate::names::copy_short;
use crate::routing::{RequestedRecords, Selection};
use crate::wire::response::MessageSection;
use crate::wire::{MessageWriter, pointer_to, rtype};

/// Ports whose SRV records were requested, given as offsets in the service's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortSelector {
    /// Complete list of ports, for queries for the service's own name. With `only_named`, it has no unnamed ports.
    All { only_named: bool },
    /// Ports with the name and protocol of the port at offset `port`. `list` is the offset of its port list if
    /// names in the list are distinct; candidates with this list then need no search.
    Named { port: u32, list: Option<u32> },
}

/// [`PortSelector`] with the decoded port.
#[derive(Clone, Copy)]
pub(super) enum RequestedPorts<'a> {
    All { only_named: bool },
    Named { port: PortEntry<'a>, list: Option<u32> },
}

impl RequestedPorts<'_> {
    fn matches(&self, port: &PortEntry<'_>) -> bool {
        match self {
            RequestedPorts::All { only_named } => !port.repeats_number() && (port.has_label() || !only_named),
            RequestedPorts::Named { port: requested, .. } => port.is_named_like(requested) && !port.repeats(),
        }
    }

    fn selector(&self) -> PortSelector {
        match self {
            RequestedPorts::All { only_named } => PortSelector::All { only_named: *only_named },
            RequestedPorts::Named { port, list } => PortSelector::Named { port: port.offset as u32, list: *list },
        }
    }
}

/// Length of an SRV record before its target in octets.
pub(super) const SRV_HEADER: usize = RR_HEADER + 6;

/// Target, priority, weight and port of an SRV record.
struct SrvTarget<'a, 's> {
    candidate: &'s VisibleCandidate,
    name: TargetName<'a>,
    numbers: SrvNumbers,
}

/// Priority, weight and port of an SRV record.
pub(super) type SrvNumbers = [u16; 3];

/// Returns the factor that raises the highest weight of an answer to the upper end of the 16-bit range. Some
/// clients, such as HAProxy, only use the upper 8 bits.
#[inline]
pub(super) fn weight_scale(weights: impl Iterator<Item = u16>) -> u16 {
    u16::MAX / weights.fold(1, u16::max)
}

/// Maximum number of SRV records from which the records of an answer are drawn. It limits the work for one query.
const MAX_SAMPLED_TARGETS: usize = 4_000;

/// Random part of the SRV records of a service, for an answer that cannot contain all. Records with better
/// priorities come first.
#[derive(Debug, Clone)]
pub(super) struct TargetSample {
    /// Priority of the records of which the answer contains a part. It contains all records with better priorities.
    priority: u16,
    /// Number of records with this priority that have not been visited yet.
    remaining: u32,
    /// Number of them that the answer will contain.
    wanted: u32,
    random: Random,
}

impl TargetSample {
    /// Reports whether the answer contains neither the next record, which has this priority, nor a later one.
    fn is_complete(&self, priority: u16) -> bool {
        priority > self.priority || priority == self.priority && self.wanted == 0
    }

    /// Decides whether the answer contains the next record. Each visit of all records repeats the decisions if it
    /// starts with a clone of the same sample.
    fn includes_next(&mut self, priority: u16) -> bool {
        match priority.cmp(&self.priority) {
            Ordering::Less => true,
            Ordering::Greater => false,
            Ordering::Equal => {
                let included = self.random.below(self.remaining) < self.wanted;
                self.remaining -= 1;
                self.wanted -= u32::from(included);
                included
            }
        }
    }
}

/// Target of an SRV record: labels before `S.N.Z`, or an alias.
#[derive(Clone, Copy)]
pub(super) struct TargetName<'a> {
    host: Option<Host<'a>>,
    /// Cluster's label in wire form. If empty, the target is the service's own name.
    cluster: &'a [u8],
    /// Host name of the load balancer in wire form, which is the whole target.
    alias: Option<&'a [u8]>,
}

impl<'a> TargetName<'a> {
    /// `label` is in wire form.
    #[inline(always)]
    pub(super) fn for_cluster(label: &'a [u8]) -> TargetName<'a> {
        TargetName { host: None, cluster: label, alias: None }
    }

    /// Returns the length of the labels in octets.
    #[inline(always)]
    pub(super) fn len(&self) -> usize {
        self.host.map_or(0, |host| 1 + host.label().len()) + self.cluster.len()
    }

    /// Writes the labels and returns the rest of `out`.
    #[inline(always)]
    pub(super) fn write<'o>(&self, out: &'o mut [u8]) -> &'o mut [u8] {
        let out = match self.host {
            Some(host) => write_label(out, host.label()),
            None => out,
        };
        let (target, rest) = out.split_at_mut(self.cluster.len());
        copy_short(self.cluster, target);
        rest
    }

    /// Writes an address record with this name as owner and returns the rest of `out`. `header` begins with a
    /// pointer to `S.N.Z`.
    #[inline(always)]
    pub(super) fn write_address<'o>(
        &self,
        out: &'o mut [u8],
        header: &[u8; RR_HEADER],
        address: &[u8],
    ) -> &'o mut [u8] {
        let (block, rest) = self.write(out).split_at_mut(RR_HEADER + address.len());
        block[..RR_HEADER].copy_from_slice(header);
        block[RR_HEADER..].copy_from_slice(address);
        rest
    }
}

/// Writes the part of an SRV record before its target. Returns the space for the target. The data length in
/// `header` is ignored.
#[inline(always)]
pub(super) fn write_srv_header<'o>(
    record: &'o mut [u8],
    header: &[u8; RR_HEADER],
    numbers: SrvNumbers,
) -> &'o mut [u8] {
    let (head, target) = record.split_at_mut(SRV_HEADER);
    head[..10].copy_from_slice(&header[..10]);
    let [priority, weight, port] = numbers;
    let numbers = [(6 + target.len()) as u16, priority, weight, port];
    head[10..].copy_from_slice(numbers.map(u16::to_be_bytes).as_flattened());
    target
}

#[inline(always)]
fn write_label<'o>(out: &'o mut [u8], label: &[u8]) -> &'o mut [u8] {
    let (length, rest) = out.split_first_mut().expect("the caller reserved space for the labels");
    *length = label.len() as u8;
    let (target, rest) = rest.split_at_mut(label.len());
    target.copy_from_slice(label);
    rest
}

impl<'a> ServiceView<'a> {
    /// Finds the SRV records at the name `_port._proto.S.N.Z`.
    pub(super) fn find_named_port(
        &self,
        label: &[u8],
        protocol: Protocol,
        qtype: u16,
        any: bool,
        scratch: &Scratch,
    ) -> ServiceLookup {
        let Some(name) = label.strip_prefix(b"_").filter(|name| !name.is_empty()) else {
            return ServiceLookup::NotFound;
        };
        let named = |port: &PortEntry<'_>| port.name == name && port.protocol() == protocol;
        let Some((list, port)) = self.find_port(named, scratch) else { return ServiceLookup::NotFound };
        let list = list.has_distinct_names().then(|| list.offset());
        match self.find_targets(RequestedPorts::Named { port, list }, scratch) {
            Some(rrset) if qtype == rtype::SRV || any => ServiceLookup::Rrset(rrset),
            targets => ServiceLookup::NoData { pending: targets.is_none() },
        }
    }

    /// Returns the SRV records of the requested ports, or `None` if there are none.
    pub(super) fn find_targets(&self, requested: RequestedPorts<'_>, scratch: &Scratch) -> Option<ServiceRrset> {
        let has = |candidate: &VisibleCandidate| match requested {
            RequestedPorts::Named { list: Some(list), .. } if candidate.pods.is_none() && candidate.ports == list => {
                true
            }
            _ => self.port_lists(candidate).any(|(_, list)| list.into_iter().any(|port| requested.matches(&port))),
        };
        let selection = Selection::among(&scratch.candidates, RequestedRecords::Targets, has);
        let mut any = false;
        self.for_each_target(requested, selection, scratch, |_| {
            any = true;
            false
        });
        any.then(|| ServiceRrset(RrsetKind::Targets { ports: requested.selector(), selection }))
    }

    pub(super) fn requested_ports(&self, ports: PortSelector) -> RequestedPorts<'a> {
        match ports {
            PortSelector::All { only_named } => RequestedPorts::All { only_named },
            PortSelector::Named { port, list } => RequestedPorts::Named { port: self.entry.port(port as usize), list },
        }
    }

    /// Calls `visit` for each SRV record of the selected candidates, best first, until it returns false.
    fn for_each_target(
        &self,
        requested: RequestedPorts<'_>,
        selection: Selection,
        scratch: &Scratch,
        mut visit: impl FnMut(&SrvTarget<'a, '_>) -> bool,
    ) {
        let selected = scratch.candidates.iter().filter(|candidate| selection.includes(&candidate.state));
        let scale = weight_scale(selected.map(|candidate| candidate.weight));
        let mut sample = scratch.target_sample.clone();
        let mut priority = 0;
        let mut target_written = false;
        for band in scratch.summary.bands() {
            let mut next = priority;
            // SRV priorities of consecutive bands differ by 10, which leaves space for adding the penalty.
            for penalty in 0..=scratch.max_penalty {
                for candidate in in_band(&scratch.candidates, band, selection) {
                    if scratch.max_penalty > 0 && candidate.penalty() != penalty {
                        continue;
                    }
                    next = priority + 10;
                    // If the cluster's name is too long, the names of its hosts are too.
                    if candidate.has(flag::NAME_TOO_LONG) {
                        continue;
                    }
                    // Candidates without pods share one target in MCS zones, and their ports are the same.
                    let cluster = match (self.context.mcs, candidate.pods) {
                        (true, None) if target_written => continue,
                        (true, None) => &[],
                        _ => self.cluster_label(candidate.cluster),
                    };
                    target_written = true;
                    // The host names of a load balancer share the cluster's weight, so that more of them do not get
                    // more traffic.
                    let names = candidate.aliases.map_or(1, |end| self.entry.aliases(end).count().max(1)) as u16;
                    let weight = (candidate.weight.max(1) * scale / names).max(1);
                    let mut emit = |host, port: &PortEntry<'_>| {
                        let priority = priority + u16::from(penalty);
                        let numbers = [priority, weight, port.number];
                        let mut emit = |alias| {
                            if let Some(sample) = &mut sample {
                                if sample.is_complete(priority) {
                                    return false;
                                }
                                if !sample.includes_next(priority) {
                                    return true;
                                }
                            }
                            visit(&SrvTarget { candidate, name: TargetName { host, cluster, alias }, numbers })
                        };
                        match candidate.aliases {
                            None => emit(None),
                            // The alias itself is the target, because a target must not be an alias (RFC 2782).
                            Some(end) => self.entry.aliases(end).all(|alias| emit(Some(alias))),
                        }
                    };
                    let continues = match (candidate.pods, &requested) {
                        (None, RequestedPorts::Named { port, list: Some(list) }) if candidate.ports == *list => {
                            emit(None, port)
                        }
                        (None, _) => {
                            let ports = self.entry.ports(candidate.ports).into_iter();
                            ports.filter(|port| requested.matches(port)).all(|port| emit(None, &port))
                        }
                        (Some(at), _) => {
                            let hosts = self.entry.pods(at.get()).hosts().filter(|host| !host.has(flag::NAME_TOO_LONG));
                            let ports = |host: Host<'a>| host.ports().into_iter().map(move |port| (host, port));
                            let mut ports = hosts.flat_map(ports).filter(|(_, port)| requested.matches(port));
                            ports.all(|(host, port)| emit(Some(host), &port))
                        }
                    };
                    if !continues {
                        return;
                    }
                }
            }
            priority = next;
        }
    }

    /// Draws the records of the answer if it cannot contain all.
    fn sample_targets(
        &self,
        requested: RequestedPorts<'_>,
        selection: Selection,
        writer: &MessageWriter<'_>,
        scratch: &Scratch,
        random: &mut Random,
    ) -> Option<TargetSample> {
        let (mut count, mut longest, mut length) = (0, 0, 0);
        self.for_each_target(requested, selection, scratch, |target| {
            let size = self.target_size(&target.name);
            (count, longest, length) = (count + 1, longest.max(size), length + size);
            count < MAX_SAMPLED_TARGETS
        });
        let mut limit = usize::from(self.context.max_pods).min(MAX_RRSET_OCTETS / longest.max(1));
        if writer.accepts_subset() && length > writer.free_space() {
            limit = limit.min(writer.free_space() / longest.max(1)).max(1);
        }
        if count <= limit {
            return None;
        }
        // Number of records with the priority that is included partly, and of those before it.
        let (mut priority, mut same, mut before) = (0, 0, 0);
        self.for_each_target(requested, selection, scratch, |target| {
            if target.numbers[0] != priority {
                if before + same > limit {
                    return false;
                }
                (priority, same, before) = (target.numbers[0], 0, before + same);
            }
            same += 1;
            before + same < MAX_SAMPLED_TARGETS
        });
        let wanted = limit.saturating_sub(before) as u32;
        Some(TargetSample { priority, remaining: same as u32, wanted, random: Random::new(random.draw()) })
    }

    /// Writes the SRV records to the answer section. Returns false if not all of them fit.
    pub(super) fn write_targets(
        &self,
        requested: RequestedPorts<'_>,
        selection: Selection,
        writer: &mut MessageWriter<'_>,
        owner: usize,
        scratch: &mut Scratch,
        random: &mut Random,
    ) -> bool {
        scratch.target_sample = self.sample_targets(requested, selection, writer, scratch, random);
        let header = rr_header(pointer_to(owner), rtype::SRV, self.answer_ttl(selection), 0);
        let mut fits = true;
        // The targets only differ in the labels before `S.N.Z`.
        let base_size = self.target_size(&TargetName::for_cluster(&[]));
        self.for_each_target(requested, selection, scratch, |target| {
            let size = match target.name.alias {
                None => base_size + target.name.len(),
                Some(_) => self.target_size(&target.name),
            };
            match writer.reserve_records(MessageSection::Answer, size, 1) {
                Some(record) => self.write_target(record, &header, &target.name, target.numbers),
                None => fits = false,
            }
            fits
        });
        fits
    }

    /// Returns the length of an SRV record in octets.
    #[inline(always)]
    fn target_size(&self, name: &TargetName<'_>) -> usize {
        match name.alias {
            None => SRV_HEADER + name.len() + self.entry.name().len() + self.context.apex.len(),
            Some(alias) => SRV_HEADER + alias.len(),
        }
    }

    /// Writes an SRV record, whose length is that of `record`. The data length in `header` is ignored.
    #[inline(always)]
    fn write_target(&self, record: &mut [u8], header: &[u8; RR_HEADER], name: &TargetName<'_>, numbers: SrvNumbers) {
        let target = write_srv_header(record, header, numbers);
        // Targets must not be compressed (RFC 2782).
        if let Some(alias) = name.alias {
            return target.copy_from_slice(alias);
        }
        let service_name = self.entry.name();
        let (service, zone) = name.write(target).split_at_mut(service_name.len());
        copy_short(service_name, service);
        copy_short(self.context.apex, zone);
    }

    /// Writes the addresses of the SRV targets to the additional section while there is space (RFC 2782).
    ///
    /// `service` is the offset of `S.N.Z` in the message, which must be part of the question's name.
    pub fn write_additional(
        &self,
        rrset: ServiceRrset,
        writer: &mut MessageWriter<'_>,
        service: usize,
        scratch: &Scratch,
    ) {
        let RrsetKind::Targets { ports, selection } = rrset.0 else { return };
        let requested = self.requested_ports(ports);
        let name = pointer_to(service);
        let ttl = self.answer_ttl(selection);
        let octets = self.entry.octets();
        // Targets of one host or cluster are consecutive.
        let mut previous = None;
        self.for_each_target(requested, selection, scratch, |target| {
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
                let (size, rtype) = (address_size(v4), if v4 { rtype::A } else { rtype::AAAA });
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
                let mut write = |at: u32| {
                    let out_before = std::mem::take(&mut out);
                    out = target.name.write_address(out_before, &header, &octets[at as usize..][..size]);
                };
                match target.name.host {
                    Some(_) => span.offsets(v4).take(count).for_each(&mut write),
                    None => candidate.ordered_addresses(v4, scratch.address_order).take(count).for_each(&mut write),
                }
            }
            true
        });
    }
}
