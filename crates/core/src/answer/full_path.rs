//! Full path, which answers every query: checks of the request, then RFC 1034 section 4.3.2 with aliases, referrals
//! and negative answers.

mod signed;

use std::net::IpAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use super::cookie::{CookieStanding, ResponseCookie};
use super::search::{SearchResult, ZoneSearch};
use super::service::explanation::write_explanation;
use super::service::{RrsetEncoder, ServiceRrset};
use super::signed::SigningBuffers;
use super::static_records::{AdditionalRecords, write_soa, write_static, write_static_additional};
use super::{AnswerOutcome, RcodeClass, ReadStage, Responder, ResponseAction, Transport};
use crate::dns::names::{MAX_NAME_LENGTH, NameLabels};
use crate::dns::wire::record::{RR_HEADER, rr_header};
use crate::dns::wire::response::{MessageSection, ResponseOptions};
use crate::dns::wire::{
    self, ExtendedError, FormatError, HEADER_LENGTH, MessageWriter, Question, RequestHeader, class, pointer_to, rtype,
};
use crate::location::SUBNET_BITS;
use crate::random::Random;
use crate::routing::{Scratch, ServiceView, TieBreaker};
use crate::table::{CHALLENGE_LABEL, ClientContext, NameHash, PinnedTable, ServiceEntry, Zone, ZoneIndex, ZoneNode};

/// Maximum number of CNAME and DNAME records that are followed for one answer. Longer chains are usually
/// loops.
const MAX_ALIASES: usize = 8;
/// TTL of ACME challenges in seconds. A client may replace a value as soon as it has been validated.
const CHALLENGE_TTL: u32 = 1;

impl Responder {
    /// Answers any query that the fast path for unsigned zones cannot. `entry` is the service's table entry, if already looked up.
    // Kept out of line, so that the fast path needs fewer registers and a smaller stack frame.
    #[inline(never)]
    pub(super) fn answer_full_path(
        &mut self,
        index: usize,
        table: &PinnedTable<'_>,
        entry: Option<ServiceEntry<'_>>,
        buffer: &mut [u8],
    ) -> ResponseAction {
        if self.slots[index].stage == ReadStage::SignedFastPath {
            return self.answer_in_signed_zone(index, table, buffer);
        }
        let Responder { slots, query, request, scratch, random, signing, now } = self;
        let slot = &mut slots[index];
        // The fast path writes nothing to the buffer unless it answers.
        if let Err(reason) = wire::parse(&buffer[..usize::from(slot.length)], query, request) {
            return ResponseAction::Drop(reason);
        }

        let (zone, hash) = if slot.stage == ReadStage::Received {
            slot.plain.edns = request.edns;
            slot.set_subnet();
            let zone = if request.format_error.is_some() { None } else { table.find_zone(query) };
            slot.zone_label = zone.map_or(0, |zone| table.zone_at(zone).label());
            slot.zone = zone.unwrap_or_default();
            (zone, None)
        } else {
            // The hash is only valid in this zone, and a DS query for its apex is answered from the zone above.
            (Some(slot.zone), (query.qtype != rtype::DS).then_some(slot.hash))
        };

        let client = &slot.client;
        let view = table.view(client.policy.view, &client.address, slot.plain.subnet().is_some());
        let client_context = table.full_client_context(view, slot.client_address());
        let effective_address = slot.client_address().address();
        let (is_tcp, keepalive) = match client.transport {
            Transport::Udp => (false, None),
            Transport::Tcp => (true, Some(client.keepalive)),
        };
        let cookie = slot.cookie(buffer);
        let cookie = cookie
            .map(|cookie| ResponseCookie::new(table.cookie_secrets(), now.as_secs() as u32, &client.address, &cookie));
        let cookie_standing = cookie.map_or(CookieStanding::Missing, |cookie| cookie.standing);
        let cookie = cookie.map(|cookie| cookie.octets);
        let options = ResponseOptions { edns: slot.response_edns(), server: table.server(), keepalive, cookie };

        let mut builder = AnswerBuilder {
            table,
            client_context,
            address: client.address,
            effective_address,
            writer: MessageWriter::new(buffer, query.end, is_tcp, options),
            scratch,
            random,
            zone,
            hash,
            // The check for clusters whose objects are not all loaded yet must precede the lookup. An earlier
            // lookup is therefore reused only if there are no such clusters.
            entry: entry.filter(|entry| !table.has_unsynced_clusters() && !entry.is_behind_gateways()),
            is_tcp,
            cookie_standing,
            fails_open: false,
            signing: request.edns.is_some_and(|edns| edns.dnssec_ok).then_some((signing, now)),
        };
        let rcode = builder.answer_query(request, query);
        let outcome = AnswerOutcome {
            rcode,
            view: view.into(),
            truncated: builder.writer.is_truncated(),
            fails_open: builder.fails_open,
            has_valid_cookie: cookie_standing == CookieStanding::Valid,
            is_limited: false,
        };
        // Answers have at most `MAX_TCP_MESSAGE` octets.
        ResponseAction::Send { length: builder.writer.finish() as u16, outcome }
    }
}

/// State for building one response on the general code path, which handles all queries that the fast path cannot.
struct AnswerBuilder<'a, 't> {
    table: &'a PinnedTable<'t>,
    client_context: ClientContext<'a>,
    /// Address of the client.
    address: IpAddr,
    /// First address of the client subnet if there is one, otherwise the client's address.
    effective_address: IpAddr,
    writer: MessageWriter<'a>,
    scratch: &'a mut Scratch,
    random: &'a mut Random,
    zone: Option<ZoneIndex>,
    /// Precomputed hash for the table lookup of the queried service. It is used once: a CNAME target needs its own hash.
    hash: Option<NameHash>,
    /// Table entry of the service in the question, if it was already looked up.
    entry: Option<ServiceEntry<'a>>,
    is_tcp: bool,
    cookie_standing: CookieStanding,
    /// True if the answer includes addresses that are down, see [`AnswerOutcome::fails_open`].
    fails_open: bool,
    /// Buffers and the time for signatures; `None` if the client does not ask for them.
    signing: Option<(&'a mut SigningBuffers, &'a Duration)>,
}

impl<'a> AnswerBuilder<'a, '_> {
    /// Checks opcode, class and type, and answers the query.
    fn answer_query(&mut self, request: &RequestHeader, query: &mut Question) -> RcodeClass {
        if request.opcode != 0 {
            return self.fail(wire::Rcode::NotImp, None);
        }
        if request.edns.is_some_and(|edns| edns.version > 0) {
            return self.fail(wire::Rcode::BadVers, None);
        }
        match request.format_error {
            Some(FormatError::Question | FormatError::Records) => return self.fail(wire::Rcode::FormErr, None),
            // RFC 7873 section 5.4: the response only has a new cookie.
            Some(FormatError::CookieOnly) if self.cookie_standing == CookieStanding::Invalid => {
                return self.fail(wire::Rcode::BadCookie, None);
            }
            Some(FormatError::CookieOnly) => return RcodeClass::NoData,
            None => {}
        }
        // RFC 7828 section 3.2.1: clients must not send a timeout. Over UDP, the option is ignored.
        if self.is_tcp && request.edns.is_some_and(|edns| edns.keepalive_value) {
            return self.fail(wire::Rcode::FormErr, None);
        }
        match query.qclass {
            class::IN | class::ANY => {}
            class::CH => return self.answer_chaos(query),
            _ => return self.fail(wire::Rcode::Refused, None),
        }

        let mut qtype = query.qtype;
        match qtype {
            rtype::NXNAME => return self.fail(wire::Rcode::FormErr, Some(ExtendedError::InvalidQueryType)),
            rtype::OPT | rtype::TSIG => return self.fail(wire::Rcode::FormErr, None),
            rtype::TKEY | rtype::MAILA | rtype::MAILB => return self.fail(wire::Rcode::NotImp, None),
            rtype::AXFR if !self.is_tcp => return self.fail(wire::Rcode::FormErr, None),
            rtype::AXFR => return self.fail(wire::Rcode::Refused, Some(ExtendedError::Prohibited)),
            rtype::IXFR if self.is_tcp => {
                return self.fail(wire::Rcode::Refused, Some(ExtendedError::Prohibited));
            }
            // RFC 1995 section 2: without IXFR over UDP, the answer is the SOA record.
            rtype::IXFR => qtype = rtype::SOA,
            _ => {}
        }

        let zone = if qtype == rtype::DS { self.table.find_ds_zone(query) } else { self.zone };
        match zone {
            Some(zone) if self.table.refuses(self.table.zone_at(zone), self.client_context) => {
                self.fail(wire::Rcode::Refused, Some(ExtendedError::Prohibited))
            }
            // Signatures exist only together with their answers.
            Some(zone) if qtype == rtype::RRSIG && self.table.zone_at(zone).keys.is_some() => {
                self.fail(wire::Rcode::Refused, Some(ExtendedError::NotSupported))
            }
            Some(zone) => self.resolve(self.table.zone_at(zone), query, qtype),
            None => self.fail(wire::Rcode::Refused, Some(ExtendedError::NotAuthoritative)),
        }
    }

    /// Sets the response code and an optional extended error.
    fn fail(&mut self, rcode: wire::Rcode, error: Option<ExtendedError>) -> RcodeClass {
        self.writer.set_rcode(rcode);
        if let Some(error) = error {
            self.writer.set_extended_error(error);
        }
        match rcode {
            wire::Rcode::NoError => RcodeClass::NoError,
            wire::Rcode::FormErr => RcodeClass::FormErr,
            wire::Rcode::ServFail => RcodeClass::ServFail,
            wire::Rcode::NxDomain => RcodeClass::NxDomain,
            wire::Rcode::NotImp => RcodeClass::NotImp,
            wire::Rcode::Refused => RcodeClass::Refused,
            wire::Rcode::YxDomain => RcodeClass::YxDomain,
            wire::Rcode::BadCookie => RcodeClass::BadCookie,
            wire::Rcode::BadVers => RcodeClass::BadVers,
        }
    }

    /// Answers the question in a zone (RFC 1034 section 4.3.2 from step 3 on) and follows aliases.
    fn resolve(&mut self, mut zone: &'a Zone, query: &mut Question, qtype: u16) -> RcodeClass {
        let table = self.table;
        // Offset of the current name in the message.
        let mut owner = HEADER_LENGTH;
        let mut owners = [HEADER_LENGTH; MAX_ALIASES];
        self.writer.set_authoritative(true);
        for link in 0..MAX_ALIASES {
            owners[link] = owner;
            let hash = self.hash.take();
            let entry = self.entry.take();
            let client_context = self.client_context;
            let address = self.address;
            let search = ZoneSearch { table, zone, client_context, address, query, qtype, hash, entry };
            let mut tie_breaker = TieBreaker { random: &mut *self.random, client: self.effective_address };
            self.scratch.is_signed = zone.keys.is_some() && self.signing.is_some();
            let mut result = search.run(self.scratch, &mut tie_breaker);
            if zone.accepts_updates {
                self.apply_challenges(&mut result, query, qtype);
            }

            let flow = if self.scratch.is_signed {
                self.write_signed(result, search, owner)
            } else {
                self.write_result(result, zone, query, qtype, owner)
            };
            match flow {
                ControlFlow::Continue(target) => owner = target,
                ControlFlow::Break(rcode) => return rcode,
            }

            // An alias was written. Continue with its target if the target is in a zone of this server.
            if query.read_name(self.writer.message(), owner).is_none() {
                return RcodeClass::NoError;
            }
            // Stop at a loop: no record may occur twice in an answer (RFC 2181 section 5).
            let message = self.writer.message();
            if owners[..=link].iter().any(|at| has_name_at(message, *at, query.name())) {
                return RcodeClass::NoError;
            }
            let next = if qtype == rtype::DS { table.find_ds_zone(query) } else { table.find_zone(query) };
            match next {
                Some(next) if !table.refuses(table.zone_at(next), self.client_context) => zone = table.zone_at(next),
                Some(_) | None => return RcodeClass::NoError,
            }
        }
        RcodeClass::NoError
    }

    /// Writes the records for `result`, the outcome of searching one name. `owner` is that name's offset in the response.
    /// Returns `Break` with the response code if the answer is complete. Returns `Continue` with the offset of a CNAME's
    /// target if that name must be searched next.
    #[inline(always)]
    fn write_result(
        &mut self,
        result: SearchResult<'a>,
        zone: &'a Zone,
        query: &Question,
        qtype: u16,
        owner: usize,
    ) -> ControlFlow<RcodeClass, usize> {
        ControlFlow::Break(match result {
            SearchResult::Service { entry, rrset, labels } => {
                self.write_service(entry, rrset, zone, owner, owner + query.suffix_at(labels));
                RcodeClass::NoError
            }
            SearchResult::Explanation { entry } => {
                let service_view = ServiceView::new(self.table, entry, zone, self.client_context);
                let fits = write_explanation(&service_view, &mut self.writer, owner, self.scratch);
                if !fits {
                    self.writer.set_truncated();
                }
                RcodeClass::NoError
            }
            SearchResult::Static { rrsets, rrset, max_ttl } => {
                let record_start = self.writer.position();
                let is_complete = write_static(rrsets, rrset, &mut self.writer, MessageSection::Answer, owner);
                if let Some(max_ttl) = max_ttl {
                    self.writer.limit_ttls(record_start, max_ttl);
                }
                if !is_complete {
                    self.writer.set_truncated();
                } else if rrset.rtype() == rtype::CNAME && qtype != rtype::CNAME && qtype != rtype::ANY {
                    return ControlFlow::Continue(record_start + RR_HEADER);
                } else if owner == HEADER_LENGTH && !self.scratch.is_signed {
                    // An incomplete additional section does not make the answer truncated.
                    let _ = write_static_additional(rrsets, rrset, &mut self.writer);
                }
                RcodeClass::NoError
            }
            SearchResult::Dname { node, labels } => match self.write_dname(node, labels, owner, query) {
                Ok(_) if qtype == rtype::CNAME => RcodeClass::NoError,
                Ok(target) => return ControlFlow::Continue(target),
                Err(rcode) => rcode,
            },
            SearchResult::ChallengeAlias { domain } => {
                let name = query.part(query.label_count() - 1, 0);
                match self.write_cname(owner, zone.policy.ttl, name, domain.as_wire()) {
                    Ok(_) if qtype == rtype::CNAME || qtype == rtype::ANY => RcodeClass::NoError,
                    Ok(target) => return ControlFlow::Continue(target),
                    Err(rcode) => rcode,
                }
            }
            SearchResult::Challenges => self.write_challenges(query, owner),
            SearchResult::Referral { node, labels, mandatory_glue } => {
                self.write_referral(node, owner + query.suffix_at(labels), owner, mandatory_glue)
            }
            SearchResult::NoData { pending } => {
                let ttl = if pending { zone.nxdomain_ttl() } else { zone.nodata_ttl() };
                self.write_negative(zone, query, owner, ttl);
                RcodeClass::NoData
            }
            SearchResult::NxDomain => {
                self.writer.set_rcode(wire::Rcode::NxDomain);
                self.write_negative(zone, query, owner, zone.nxdomain_ttl());
                RcodeClass::NxDomain
            }
            SearchResult::NotReady | SearchResult::Unlisted => {
                // The failure concerns the whole answer, so aliases that led here are removed.
                self.writer.clear();
                self.writer.set_authoritative(false);
                self.fail(
                    wire::Rcode::ServFail,
                    matches!(result, SearchResult::NotReady).then_some(ExtendedError::NotReady),
                )
            }
        })
    }

    /// Changes `result` at the names and ancestors of the challenges that ACME clients have stored. Unlike other records,
    /// challenges do not hide a wildcard from their ancestors, because a new certificate must not make its host name vanish.
    #[cold]
    fn apply_challenges(&self, result: &mut SearchResult<'a>, query: &Question, qtype: u16) {
        let challenges = self.table.challenges();
        let values = challenges.get(query.name());
        if values.is_some_and(|values| !values.is_empty()) && matches!(qtype, rtype::TXT | rtype::ANY) {
            *result = SearchResult::Challenges;
            return;
        }
        let is_empty = match result {
            SearchResult::NxDomain => values.is_some(),
            SearchResult::Static { .. } => values.is_some_and(|values| !values.is_empty()),
            // Clients look at the name before they write to it, and would follow the alias of a wildcard host.
            SearchResult::Service { .. } | SearchResult::NoData { .. } => {
                NameLabels::new(query.name()).next() == Some(CHALLENGE_LABEL)
            }
            _ => false,
        };
        if is_empty {
            *result = SearchResult::NoData { pending: true };
        }
    }

    /// Writes the TXT records of the challenges at the name.
    #[cold]
    fn write_challenges(&mut self, query: &Question, owner: usize) -> RcodeClass {
        let challenges = self.table.challenges();
        let Some(values) = challenges.get(query.name()).filter(|values| !values.is_empty()) else {
            // They were deleted since the search. The client's next attempt gets a negative answer.
            self.writer.abandon(wire::Rcode::ServFail, false);
            return RcodeClass::ServFail;
        };
        for value in values {
            let Some(record) = self.writer.reserve_records(MessageSection::Answer, RR_HEADER + 1 + value.len(), 1)
            else {
                self.writer.set_truncated();
                break;
            };
            record[..RR_HEADER].copy_from_slice(&rr_header(
                pointer_to(owner),
                rtype::TXT,
                CHALLENGE_TTL,
                value.len() as u16 + 1,
            ));
            record[RR_HEADER] = value.len() as u8;
            record[RR_HEADER + 1..].copy_from_slice(value);
        }
        RcodeClass::NoError
    }

    /// Writes an RRset of a service to the response. `owner` is the message offset of the owner name. `service` is the
    /// offset of that name's suffix `SERVICE.NAMESPACE.ZONE`, which skips leading labels such as `_http._tcp`.
    #[inline]
    fn write_service(
        &mut self,
        entry: ServiceEntry<'a>,
        rrset: ServiceRrset<'a>,
        zone: &'a Zone,
        owner: usize,
        service: usize,
    ) {
        let view = &ServiceView::new(self.table, entry, zone, self.client_context);
        if self.table.is_from_snapshot(entry) {
            self.writer.set_extended_error(ExtendedError::StaleAnswer);
        }
        let affinity = view.affinity(self.effective_address);
        if rrset.depends_on_location() {
            let network = if self.effective_address.is_ipv4() { SUBNET_BITS.0 } else { SUBNET_BITS.1 };
            self.writer.narrow_scope(if affinity.is_some() { network } else { self.client_context.scope_for(entry) });
        }
        self.fails_open = rrset.fails_open();

        // With session affinity, the client's key is the seed, so that it always gets the same answer.
        let mut affinity_random = Random::new(affinity.unwrap_or_default());
        let random = if affinity.is_some() { &mut affinity_random } else { &mut *self.random };
        let writer = &mut self.writer;
        let scratch = &mut *self.scratch;
        let apex = zone.apex().as_wire();
        let ttl = rrset.ttl(view);
        let encoder = RrsetEncoder { view, scratch, random, affinity, writer, owner, service, apex, ttl };
        if !encoder.write(rrset) {
            self.writer.set_truncated();
        }
    }

    /// Writes the SOA record of a negative answer. Its TTL is the time for which resolvers cache the answer
    /// (RFC 2308).
    fn write_negative(&mut self, zone: &Zone, query: &Question, owner: usize, ttl: u32) {
        let soa = zone.soa();
        let pointer = pointer_to(owner + query.suffix_at(zone.soa_label_count()));
        match self.writer.reserve_records(MessageSection::Authority, soa.octet_count(), 1) {
            Some(target) => write_soa(soa, target, pointer, ttl),
            None => self.writer.set_truncated(),
        }
    }

    /// Writes a referral (RFC 1034 section 4.3.2 step 3b). `zone_cut` and `owner` are the message offsets of the delegated
    /// name and of the searched name. In a signed answer, the caller adds the glue after the DNSSEC records.
    fn write_referral(&mut self, node: &ZoneNode, zone_cut: usize, owner: usize, mandatory_glue: bool) -> RcodeClass {
        if owner == HEADER_LENGTH {
            self.writer.set_authoritative(false);
        }
        let Some(rrset) = node.rrsets.find(rtype::NS, false) else { return RcodeClass::NoError };
        if !write_static(&node.rrsets, rrset, &mut self.writer, MessageSection::Authority, zone_cut) {
            self.writer.set_truncated();
            return RcodeClass::NoError;
        }
        if self.scratch.is_signed {
            return RcodeClass::NoError;
        }
        self.write_glue(node, mandatory_glue)
    }

    fn write_glue(&mut self, node: &ZoneNode, mandatory_glue: bool) -> RcodeClass {
        let Some(rrset) = node.rrsets.find(rtype::NS, false) else { return RcodeClass::NoError };
        // RFC 9471: a referral without mandatory glue is truncated.
        let glue = write_static_additional(&node.rrsets, rrset, &mut self.writer);
        if glue == AdditionalRecords::Incomplete && mandatory_glue {
            self.writer.set_truncated();
        }
        RcodeClass::NoError
    }

    /// Writes a DNAME record and the CNAME record that follows from it (RFC 6672). Returns the offset of the
    /// CNAME's target.
    fn write_dname(
        &mut self,
        node: &ZoneNode,
        labels: usize,
        owner: usize,
        query: &Question,
    ) -> Result<usize, RcodeClass> {
        let Some(rrset) = node.rrsets.find(rtype::DNAME, false) else { return Err(RcodeClass::NoError) };
        let dname_owner = owner + query.suffix_at(labels);
        if !write_static(&node.rrsets, rrset, &mut self.writer, MessageSection::Answer, dname_owner) {
            self.writer.set_truncated();
            return Err(RcodeClass::NoError);
        }
        self.write_cname(owner, node.rrsets.first_ttl(rrset), query.prefix(labels), node.rrsets.first_rdata(rrset))
    }

    /// Writes a CNAME record whose target is `prefix` followed by `target`. Returns the message offset of that target name.
    #[cold]
    fn write_cname(&mut self, owner: usize, ttl: u32, prefix: &[u8], target: &[u8]) -> Result<usize, RcodeClass> {
        let length = prefix.len() + target.len();
        if length > MAX_NAME_LENGTH {
            return Err(self.fail(wire::Rcode::YxDomain, None));
        }
        let start = self.writer.position();
        let Some(record) = self.writer.reserve_records(MessageSection::Answer, RR_HEADER + length, 1) else {
            self.writer.set_truncated();
            return Err(RcodeClass::NoError);
        };
        let header = rr_header(pointer_to(owner), rtype::CNAME, ttl, length as u16);
        record[..RR_HEADER].copy_from_slice(&header);
        record[RR_HEADER..][..prefix.len()].copy_from_slice(prefix);
        record[RR_HEADER + prefix.len()..].copy_from_slice(target);
        Ok(start + RR_HEADER)
    }

    /// Answers queries for version and identity in the class CHAOS (RFC 4892).
    fn answer_chaos(&mut self, query: &Question) -> RcodeClass {
        let text = match query.name() {
            b"\x07version\x04bind\0" | b"\x07version\x06server\0" => self.table.version(),
            b"\x02id\x06server\0" | b"\x08hostname\x04bind\0" => self.table.server(),
            _ => None,
        };
        let Some(text) = text else { return self.fail(wire::Rcode::Refused, None) };
        self.writer.set_authoritative(true);
        if query.qtype != rtype::TXT && query.qtype != rtype::ANY {
            return RcodeClass::NoData;
        }
        // Validation limits the texts to the length of a character-string.
        let length = text.len().min(255);
        match self.writer.reserve_records(MessageSection::Answer, 13 + length, 1) {
            Some(record) => {
                record[..2].copy_from_slice(&wire::QUESTION_POINTER);
                record[2..10].copy_from_slice(&[0, rtype::TXT as u8, 0, class::CH as u8, 0, 0, 0, 0]);
                record[10..12].copy_from_slice(&(length as u16 + 1).to_be_bytes());
                record[12] = length as u8;
                record[13..].copy_from_slice(&text[..length]);
            }
            None => self.writer.set_truncated(),
        }
        RcodeClass::NoError
    }
}

/// Reports whether `message` has the uncompressed `name` at the offset `at`, in upper or lower case.
fn has_name_at(message: &[u8], at: usize, name: &[u8]) -> bool {
    message.get(at..at + name.len()).is_some_and(|found| found.eq_ignore_ascii_case(name))
}
