//! Proof that each result of a search needs in a signed answer (RFC 4035 section 3.1).

use std::ops::ControlFlow;

use super::AnswerBuilder;
use crate::answer::RcodeClass;
use crate::answer::search::{SearchResult, ZoneSearch};
use crate::answer::service::svcb::sort_hints;
use crate::answer::signed::{Owner, Signer, abandon, closest_encloser, collect_types};
use crate::answer::static_records::write_static;
use crate::dns::dnssec::{SignatureRequest, SigningError};
use crate::dns::names::NameLabels;
use crate::dns::wire::response::MessageSection::{Answer, Authority};
use crate::dns::wire::{read_u16, rtype};
use crate::routing::TieBreaker;
use crate::table::{Zone, ZoneNode};

/// DNSSEC records that follow the records of a result.
#[derive(Clone, Copy)]
enum Proof<'a> {
    /// Signatures of the RRset whose owner has this number of labels.
    Rrset { labels: usize, is_generated: bool },
    /// NSEC record with the types of the name, and with this TTL.
    Types(u32),
    /// NSEC record of a name with a CNAME record.
    AliasTypes,
    /// NSEC records that cover the name and the wildcard.
    NoName,
    /// DS records of the zone cut with this number of labels, or the proof that it has none.
    Delegation { node: &'a ZoneNode, labels: usize, mandatory_glue: bool },
}

impl<'a, 't> AnswerBuilder<'a, 't> {
    /// Does the same as [`write_result`](AnswerBuilder::write_result) with the result of `search`, and adds the proof.
    #[inline(never)]
    pub(super) fn write_signed(
        &mut self,
        result: SearchResult<'a>,
        search: ZoneSearch<'a, 't, '_>,
        owner: usize,
    ) -> ControlFlow<RcodeClass, usize> {
        let ZoneSearch { zone, query, qtype, .. } = search;
        let labels = query.label_count();
        let is_alias = match &result {
            SearchResult::Static { rrset, .. } => rrset.rtype() == rtype::CNAME,
            SearchResult::Service { rrset, .. } => rrset.is_alias(),
            other => matches!(other, SearchResult::ChallengeAlias { .. }),
        };
        let proof = match result {
            // An NSEC record can exist beside a CNAME record (RFC 4035 section 2.5).
            _ if is_alias && qtype == rtype::NSEC => Proof::AliasTypes,
            SearchResult::Service { .. } => Proof::Rrset { labels, is_generated: true },
            SearchResult::Static { .. }
            | SearchResult::Explanation { .. }
            | SearchResult::ChallengeAlias { .. }
            | SearchResult::Challenges => Proof::Rrset { labels, is_generated: false },
            // Validators derive the CNAME record themselves.
            SearchResult::Dname { labels, .. } => Proof::Rrset { labels, is_generated: false },
            SearchResult::NoData { pending } => {
                Proof::Types(if pending { zone.nxdomain_ttl() } else { zone.nodata_ttl() })
            }
            SearchResult::NxDomain | SearchResult::NotReady | SearchResult::Unlisted => Proof::NoName,
            SearchResult::Referral { node, labels, mandatory_glue } => {
                Proof::Delegation { node, labels, mandatory_glue }
            }
        };
        let start = self.writer.position();
        let flow = match proof {
            // The NSEC record is the answer.
            Proof::Types(_) | Proof::AliasTypes if qtype == rtype::NSEC => ControlFlow::Break(RcodeClass::NoError),
            _ => self.write_result(result, zone, query, qtype, owner),
        };
        let written = match flow {
            ControlFlow::Break(RcodeClass::ServFail) => Ok(()),
            _ if self.writer.is_truncated() => Err(SigningError::NoSpace),
            _ => self.write_proof(proof, search, owner, start),
        };
        match written {
            Ok(()) => flow,
            Err(error) => ControlFlow::Break(abandon(&mut self.writer, error, self.is_tcp)),
        }
    }

    /// Writes the proof for the name at the offset `owner`, whose records begin at the offset `start`.
    fn write_proof(
        &mut self,
        proof: Proof<'a>,
        search: ZoneSearch<'a, 't, '_>,
        owner: usize,
        start: usize,
    ) -> Result<(), SigningError> {
        let ZoneSearch { zone, query, qtype, .. } = search;
        let name = Owner { name: query.name(), offset: owner };
        let mut tie_breaker = TieBreaker { random: &mut *self.random, client: self.effective_address };
        let (buffers, _) = self.signing.as_mut().expect("the client asks for signatures");
        match proof {
            Proof::Rrset { labels, is_generated } => {
                let records = self.writer.records_mut(start);
                // An answer for a client with 512 octets can have space for no record at all.
                if records.is_empty() {
                    return Err(SigningError::NoSpace);
                }
                if is_generated && matches!(read_u16(records, 2), rtype::HTTPS | rtype::SVCB) {
                    sort_hints(records);
                }
                self.signer(zone).sign_rrset(Answer, Owner::suffix(query, owner, labels), start)
            }
            Proof::Types(ttl) => {
                let is_zone_cut = zone.node(query.name()).is_some_and(ZoneNode::is_zone_cut);
                collect_types(search, self.scratch, &mut tie_breaker, &mut buffers.types);
                // Glue belongs to the delegated zone.
                buffers.types.retain(|rtype| !is_zone_cut || *rtype == rtype::NS);
                let section = if qtype == rtype::NSEC {
                    Answer
                } else {
                    self.signer(zone).sign_soa(name, ttl)?;
                    Authority
                };
                self.signer(zone).list_types(section, name, is_zone_cut, ttl)
            }
            Proof::AliasTypes => {
                buffers.types.clear();
                buffers.types.push(rtype::CNAME);
                self.signer(zone).list_types(Answer, name, false, zone.nxdomain_ttl())
            }
            Proof::NoName => {
                let labels = closest_encloser(search, self.scratch, &mut tie_breaker);
                let next_closer = NameLabels::new(query.suffix(labels + 1)).next().expect("the apex exists");
                let mut signer = self.signer(zone);
                signer.sign_soa(name, zone.nxdomain_ttl())?;
                signer.deny_name(next_closer, Owner::suffix(query, owner, labels), zone.nxdomain_ttl())
            }
            Proof::Delegation { node, labels, mandatory_glue } => {
                let cut = Owner::suffix(query, owner, labels);
                let start = self.writer.position();
                if let Some(ds) = node.rrsets.find(rtype::DS, false) {
                    let fits = write_static(&node.rrsets, ds, &mut self.writer, Authority, cut.offset);
                    if !fits {
                        return Err(SigningError::NoSpace);
                    }
                    self.signer(zone).sign_rrset(Authority, cut, start)?;
                } else {
                    buffers.types.clear();
                    buffers.types.push(rtype::NS);
                    self.signer(zone).list_types(Authority, cut, true, zone.nodata_ttl())?;
                }
                self.write_glue(node, mandatory_glue);
                Ok(())
            }
        }
    }

    fn signer<'s>(&'s mut self, zone: &'a Zone) -> Signer<'s, 't, 'a> {
        let (buffers, now) = self.signing.as_mut().expect("the client asks for signatures");
        Signer {
            table: self.table,
            zone,
            keys: zone.keys.as_deref().expect("the zone is signed"),
            client_context: self.client_context,
            request: SignatureRequest { now: **now, is_tcp: self.is_tcp, per_second: self.table.signatures().1 },
            buffers,
            writer: &mut self.writer,
        }
    }
}
