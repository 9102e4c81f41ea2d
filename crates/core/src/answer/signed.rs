//! RRSIG and NSEC records of signed answers (RFC 4035 section 3.1). Both paths write an answer as usual, and then call a
//! [`Signer`].
//!
//! Every name that has an answer is signed as it was asked, also if a wildcard has matched. Denials state only what was
//! asked, because instances and views can differ in all other names.

mod compact;
mod existence;

use self::existence::classify;
pub(super) use self::existence::{closest_encloser, collect_types};
use super::RcodeClass;
use crate::dns::dnssec::{
    CanonicalRrset, NameClass, RRSIG_HEADER, SIGNATURE_LENGTH, SignatureRequest, SigningError, Span, ZoneKeys,
    push_next_child, push_next_sibling,
};
use crate::dns::names::copy_short;
use crate::dns::wire::record::{RR_HEADER, push_type_bitmap, rr_header};
use crate::dns::wire::response::MessageSection;
use crate::dns::wire::{MessageWriter, Question, Rcode, pointer_to, rtype};
use crate::table::{ClientContext, PinnedTable, Zone};

/// Buffers that a responder reuses for signed answers.
pub(super) struct SigningBuffers {
    rrset: CanonicalRrset,
    /// Types that the next NSEC record lists, besides RRSIG and NSEC.
    pub types: Vec<u16>,
    /// Owner and RDATA of an NSEC record.
    owner: Vec<u8>,
    rdata: Vec<u8>,
}

impl SigningBuffers {
    pub fn new() -> SigningBuffers {
        SigningBuffers {
            rrset: CanonicalRrset::new(),
            types: Vec::with_capacity(32),
            owner: Vec::with_capacity(512),
            rdata: Vec::with_capacity(512),
        }
    }
}

/// Name in a response.
#[derive(Clone, Copy)]
pub(super) struct Owner<'a> {
    /// Name in wire form and lower case.
    pub name: &'a [u8],
    /// Offset of the name in the message.
    pub offset: usize,
}

impl<'a> Owner<'a> {
    /// Returns the last `labels` labels of the name in `query`, which is at `offset`.
    #[inline]
    pub fn suffix(query: &'a Question, offset: usize, labels: usize) -> Owner<'a> {
        Owner { name: query.suffix(labels), offset: offset + query.suffix_at(labels) }
    }
}

/// Writer of the DNSSEC records of one zone into one response.
pub(super) struct Signer<'a, 't, 'm> {
    pub table: &'a PinnedTable<'t>,
    pub zone: &'a Zone,
    pub keys: &'a ZoneKeys,
    pub client_context: ClientContext<'a>,
    pub request: SignatureRequest,
    pub buffers: &'a mut SigningBuffers,
    pub writer: &'a mut MessageWriter<'m>,
}

impl Signer<'_, '_, '_> {
    /// Signs the RRset that starts at the offset `start` of the message.
    pub fn sign_rrset(&mut self, section: MessageSection, owner: Owner<'_>, start: usize) -> Result<(), SigningError> {
        let ttl = self.read_rrset(owner.name, start);
        self.write_signatures(section, owner.offset, ttl, None)
    }

    /// Reads the RRset at the offset `start` into `buffers.rrset`, and returns its TTL.
    #[inline]
    fn read_rrset(&mut self, owner: &[u8], start: usize) -> u32 {
        self.buffers.rrset.read(
            owner,
            self.zone.name().as_wire(),
            &self.writer.message()[start..],
            self.zone.policy.ttl,
        )
    }

    /// Signs the SOA record of a negative answer, which has this TTL. `name` is the queried name.
    pub fn sign_soa(&mut self, name: Owner<'_>, ttl: u32) -> Result<(), SigningError> {
        let apex = self.zone.name().as_wire();
        self.buffers.rrset.read(apex, apex, &self.zone.soa().uncompressed, ttl);
        self.write_signatures(
            MessageSection::Authority,
            name.offset + name.name.len() - apex.len(),
            ttl,
            Some(NameClass::Stored),
        )
    }

    /// Writes the NSEC record that lists `buffers.types` for an existing name. Below a zone cut, this zone has no names.
    pub fn list_types(
        &mut self,
        section: MessageSection,
        owner: Owner<'_>,
        is_zone_cut: bool,
        ttl: u32,
    ) -> Result<(), SigningError> {
        let name = owner.name;
        let next = &mut self.buffers.rdata;
        next.clear();
        let has_next = if is_zone_cut {
            let span = Span { label: &name[1..=name[0].into()], parent: &name[1 + usize::from(name[0])..] };
            push_next_sibling(next, &span)
        } else {
            push_next_child(next, name)
        };
        has_next.ok_or(SigningError::Impossible)?;
        let start = self.write_nsec(section, &[], owner.offset, ttl)?;
        self.sign_rrset(section, owner, start)
    }

    /// Proves that neither `label` nor a wildcard exists below `encloser`.
    pub fn deny_name(&mut self, label: &[u8], encloser: Owner<'_>, ttl: u32) -> Result<(), SigningError> {
        // A query for the wildcard itself needs only one record.
        let labels: &[&[u8]] = if label == b"*" { &[label] } else { &[label, b"*"] };
        for label in labels {
            // The buffer is moved out, so that `self` can be borrowed beside it. It is put back after an error too.
            let mut owner = std::mem::take(&mut self.buffers.owner);
            let result = self.deny_label(label, encloser, ttl, &mut owner);
            self.buffers.owner = owner;
            result?;
        }
        Ok(())
    }

    /// Writes and signs the NSEC record that covers `label` below `encloser`. `owner` is a buffer for the record's owner.
    #[inline]
    fn deny_label(
        &mut self,
        label: &[u8],
        encloser: Owner<'_>,
        ttl: u32,
        owner: &mut Vec<u8>,
    ) -> Result<(), SigningError> {
        owner.clear();
        self.buffers.rdata.clear();
        self.buffers.types.clear();
        let span = Span { label, parent: encloser.name };
        span.push_owner(owner).ok_or(SigningError::Impossible)?;
        push_next_sibling(&mut self.buffers.rdata, &span).ok_or(SigningError::Impossible)?;

        let offset = self.writer.position();
        let start = self.write_nsec(MessageSection::Authority, owner, encloser.offset, ttl)?;
        owner.extend_from_slice(encloser.name);
        self.read_rrset(owner, start);
        let class = (label != b"*").then_some(NameClass::Invented);
        self.write_signatures(MessageSection::Authority, offset, ttl, class)
    }

    /// Writes an NSEC record with the next name in `buffers.rdata`. Its owner is `labels`, followed by a pointer to the
    /// offset `suffix`. Returns the offset of that pointer.
    #[inline]
    fn write_nsec(
        &mut self,
        section: MessageSection,
        labels: &[u8],
        suffix: usize,
        ttl: u32,
    ) -> Result<usize, SigningError> {
        let SigningBuffers { types, rdata, .. } = self.buffers;
        types.extend([rtype::RRSIG, rtype::NSEC]);
        push_type_bitmap(rdata, types);
        let start = self.writer.position() + labels.len();
        let record = self.writer.reserve_records(section, labels.len() + RR_HEADER + rdata.len(), 1);
        let (front, record) = record.ok_or(SigningError::NoSpace)?.split_at_mut(labels.len());
        front.copy_from_slice(labels);
        record[..RR_HEADER].copy_from_slice(&rr_header(pointer_to(suffix), rtype::NSEC, ttl, rdata.len() as u16));
        copy_short(rdata, &mut record[RR_HEADER..]);
        Ok(start)
    }

    /// Writes the RRSIG records for `buffers.rrset`, whose owner is at the offset `owner`. Without `class`, it is looked up.
    fn write_signatures(
        &mut self,
        section: MessageSection,
        owner: usize,
        ttl: u32,
        class: Option<NameClass>,
    ) -> Result<(), SigningError> {
        let Signer { table, zone, client_context, .. } = *self;
        let rrset = &mut self.buffers.rrset;
        let signer = zone.name().as_wire();
        let length = RRSIG_HEADER + signer.len() + SIGNATURE_LENGTH;
        for key in self.keys.signers(rrset.rtype()) {
            let record = self.writer.reserve_records(section, RR_HEADER + length, 1).ok_or(SigningError::NoSpace)?;
            let (signatures, _) = table.signatures();
            let signature = signatures.get(rrset, key, &self.request, |name| {
                class.unwrap_or_else(|| classify(table, zone, client_context, name))
            })?;
            let (head, rest) = record.split_at_mut(RR_HEADER + RRSIG_HEADER);
            head[..RR_HEADER].copy_from_slice(&rr_header(pointer_to(owner), rtype::RRSIG, ttl, length as u16));
            head[RR_HEADER..].copy_from_slice(&rrset.rrsig_header(key, signature.inception));
            let (name, octets) = rest.split_at_mut(signer.len());
            copy_short(signer, name);
            octets.copy_from_slice(&signature.octets);
        }
        Ok(())
    }
}

/// Removes the records of an answer that cannot be signed, because validators would take them for an attack. A client
/// with UDP is told to use TCP, which proves its address and has more space and budget.
#[cold]
pub(super) fn abandon(writer: &mut MessageWriter<'_>, error: SigningError, is_tcp: bool) -> RcodeClass {
    let may_retry = !is_tcp && error != SigningError::Impossible;
    if may_retry {
        writer.abandon(Rcode::NoError, true);
        RcodeClass::NoData
    } else {
        writer.abandon(Rcode::ServFail, false);
        RcodeClass::ServFail
    }
}
