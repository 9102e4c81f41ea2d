//! Answers to DNS queries (RFC 1034 section 4.3.2, RFC 2308, RFC 8020), for all transports.
//!
//! `S.N.Z` is the name of the service S in the namespace N and the zone Z.

mod cookie;
mod fast_path;

use std::hint::cold_path;
use std::net::{IpAddr, Ipv4Addr};

use cookie::{CookieStanding, ResponseCookie};
use fast_path::FastAnswer;

use crate::model::{ListenerPolicy, Protocol, View, ViewRule, is_label};
use crate::names::{MAX_NAME_LENGTH, NameLabels};
use crate::table::{
    AdditionalRecords, ClientAddress, ClientContext, EXPLAIN_LABEL, LookupProgress, NameHash, PinnedTable,
    PreparedRrset, PreparedRrsets, Random, Scratch, ServiceEntry, ServiceLookup, ServiceRrset, StaticMatch, TieBreaker,
    Zone, ZoneIndex, ZoneNode, affinity_key,
};
use crate::wire::response::{MessageSection, ResponseOptions, cookie_option};
use crate::wire::{
    self, COOKIE_LENGTH, ExtendedError, FormatError, HEADER_LENGTH, MessageWriter, NamePart, PlainQuery, QueryCookie,
    Question, RequestHeader, class, pointer_to, rtype,
};

const _: () = assert!(wire::MAX_TCP_MESSAGE <= u16::MAX as usize && size_of::<ResponseAction>() <= size_of::<u64>());
// The slot's address is computed with one shift.
const _: () = assert!(size_of::<QuerySlot>() == 256);

/// Maximum number of CNAME and DNAME records that are followed for one answer. Longer chains are usually
/// loops.
const MAX_ALIASES: usize = 8;

/// Sender of a query, and properties of its connection.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    pub address: IpAddr,
    /// View and client-subnet policy of the listener that received the query.
    pub policy: ListenerPolicy,
    pub transport: Transport,
    /// Idle timeout of the connection in units of 100 ms (RFC 7828). Only used for TCP.
    pub keepalive: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Transport {
    Udp,
    Tcp,
}

/// Action that the transport takes after a query was processed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseAction {
    /// Send the first `length` octets of the buffer.
    // The size of the type lets it be returned in one register. In memory, its fields would be written and
    // read in different widths, which delays the read.
    Send {
        length: u16,
        outcome: AnswerOutcome,
    },
    Drop(DropReason),
}

impl ResponseAction {
    /// Returns the action for a complete UDP answer, which has at most [`wire::MAX_UDP_PAYLOAD`] octets.
    #[inline(always)]
    fn send(length: usize, rcode: RcodeClass, view: View, has_valid_cookie: bool) -> ResponseAction {
        let outcome = AnswerOutcome {
            rcode,
            view: view.into(),
            truncated: false,
            fails_open: false,
            has_valid_cookie,
            is_limited: false,
        };
        ResponseAction::Send { length: length as u16, outcome }
    }
}

pub use crate::wire::DropReason;

/// Properties of an answer that metrics count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnswerOutcome {
    pub rcode: RcodeClass,
    pub view: ViewClass,
    pub truncated: bool,
    /// True if the answer includes addresses that are down, because no others are available.
    pub fails_open: bool,
    /// True if the query has a valid server cookie (RFC 7873), so that its source address is not forged.
    pub has_valid_cookie: bool,
    /// True if the client's network has exceeded the limit for responses.
    pub is_limited: bool,
}

/// Responses that the response rate limit counts together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ResponseClass<'a> {
    /// Positive and NODATA answers for this name, which is in wire format and lower case.
    Name(&'a [u8]),
    /// NXDOMAIN answers of this zone. Attackers can invent any number of names.
    NxDomain(ZoneIndex),
    Error,
}

/// Response code for metrics. NOERROR without an answer counts as NODATA (RFC 2308 section 2.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RcodeClass {
    /// NOERROR with an answer or a referral.
    NoError,
    NoData,
    NxDomain,
    Refused,
    FormErr,
    NotImp,
    ServFail,
    BadVers,
    YxDomain,
    BadCookie,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ViewClass {
    External,
    Internal,
}

/// Generator of answers with its buffers. Each worker thread has its own generator.
pub struct Responder {
    slots: Box<[QuerySlot]>,
    /// Parsed question of a query that the fast path cannot answer.
    query: Question,
    request: RequestHeader,
    scratch: Scratch,
    random: Random,
    /// Unix time in seconds, see [`Responder::set_time`].
    now: u32,
}

/// Query of a batch that has been read but not answered yet.
#[repr(C, align(64))]
pub struct QuerySlot {
    plain: PlainQuery,
    /// Length of the message in octets.
    length: u16,
    stage: ReadStage,
    /// Number of the query's zone in metrics, see [`Responder::zone_label`].
    zone_label: u8,
    /// True if the fast path is disabled, see [`Responder::full_path_only`].
    full_path_only: bool,
    /// Position of the labels `S.N` in the name.
    service: NamePart,
    /// Closest enclosing zone of the name.
    zone: ZoneIndex,
    /// Hash of the service's name.
    hash: NameHash,
    /// Progress of the lookup of the client's location.
    lookup_progress: Option<LookupProgress>,
    /// First address of the client subnet, if the listener uses it. It then determines the location instead
    /// of the client's address.
    subnet: Option<IpAddr>,
    client: Client,
}

const _: () = assert!(size_of::<QuerySlot>() == 256);

/// Information that is available about a query after reading it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadStage {
    /// Only the message's length and its client are known. The full path has to parse the message.
    Received,
    /// Zone, service name and EDNS data are known.
    Parsed,
    /// Zone, service name and EDNS data are known, and the fast path can answer the query.
    FastPath,
}

impl Responder {
    /// Creates a responder for single queries. `seed` initialises the random order of equally good addresses.
    pub fn new(seed: u64) -> Responder {
        Responder::with_slots(seed, 1)
    }

    /// Creates a responder for batches of up to `slots` queries.
    pub fn with_slots(seed: u64, slots: usize) -> Responder {
        let placeholder = Client {
            address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            policy: ViewRule::Fixed(View::External).into(),
            transport: Transport::Udp,
            keepalive: 0,
        };
        let new_slot = || QuerySlot {
            plain: PlainQuery::new(),
            length: 0,
            stage: ReadStage::Received,
            zone_label: 0,
            full_path_only: false,
            zone: ZoneIndex::default(),
            hash: NameHash::default(),
            service: NamePart::default(),
            lookup_progress: None,
            subnet: None,
            client: placeholder,
        };
        Responder {
            slots: (0..slots).map(|_| new_slot()).collect(),
            query: Question::new(),
            request: RequestHeader::default(),
            scratch: Scratch::new(),
            random: Random::new(seed),
            now: 0,
        }
    }

    /// Sets the Unix time in seconds for cookies. Call it before each batch; a difference of some seconds has no effect.
    #[inline(always)]
    pub fn set_time(&mut self, now: u32) {
        self.now = now;
    }

    /// Disables the fast path, so that tests can compare its answers with those of the full path.
    #[doc(hidden)]
    pub fn full_path_only(mut self) -> Responder {
        self.slots.iter_mut().for_each(|slot| slot.full_path_only = true);
        self
    }

    /// Answers the query in `buffer[..length]` and writes the answer over it. This function uses no
    /// allocation, lock or system call.
    ///
    /// The buffer has at least [`wire::MAX_UDP_PAYLOAD`] octets, or [`wire::MAX_TCP_MESSAGE`] for TCP. An
    /// answer that does not fit is truncated.
    // Kept out of line, because the two functions that it calls are inlined.
    #[inline(never)]
    pub fn answer(
        &mut self,
        table: &PinnedTable<'_>,
        client: Client,
        buffer: &mut [u8],
        length: usize,
    ) -> ResponseAction {
        self.read(0, table, client, buffer, length);
        self.answer_slot(0, table, buffer)
    }

    /// Reads a query into a slot. This is the first step for each query of a batch. It prefetches the memory
    /// for the next step while the following queries are read.
    #[inline(always)]
    pub fn read(&mut self, index: usize, table: &PinnedTable<'_>, client: Client, buffer: &[u8], length: usize) {
        let slot = self.slot(index);
        slot.set_client(client);
        slot.read(table, buffer, length);
    }

    /// Returns the slot at `index`, for [reading](QuerySlot::read) a query.
    #[inline(always)]
    pub fn slot(&mut self, index: usize) -> &mut QuerySlot {
        &mut self.slots[index]
    }

    /// Returns the number of the zone in metrics that the query in this slot belongs to, or 0 for none.
    #[inline]
    pub fn zone_label(&self, index: usize) -> u8 {
        self.slots[index].zone_label
    }

    /// Prefetches memory for answering. This is the second step, after all queries of the batch were read,
    /// with the same table.
    #[inline(always)]
    pub fn prefetch(&mut self, index: usize, table: &PinnedTable<'_>) {
        let slot = &mut self.slots[index];
        if slot.stage != ReadStage::Received {
            table.prefetch_entry(slot.hash, slot.plain.qtype == rtype::SRV);
            if slot.lookup_progress.is_some() {
                slot.lookup_progress = table.prefetch_ordering(slot.client_address());
            }
        }
    }

    /// Answers the query in a slot. This is the last step. `buffer` and `table` are the same as in
    /// [`read`](Responder::read).
    #[inline(always)]
    pub fn answer_slot(&mut self, index: usize, table: &PinnedTable<'_>, buffer: &mut [u8]) -> ResponseAction {
        let slot = &self.slots[index];
        let mut entry = None;
        if slot.stage == ReadStage::FastPath {
            let cookie = slot.cookie(buffer);
            let Client { address, policy, .. } = &slot.client;
            let zone = table.zone_at(slot.zone);
            entry = table.service(slot.hash, zone, slot.plain.part(slot.service));
            let fast_answer = slot.fast_answer(zone);
            if let Some(entry) = entry
                && policy.view == ViewRule::Fixed(View::External)
                && let Some(length) = fast_answer.answer_equal_candidates(table, entry, buffer, &mut self.random)
            {
                let has_valid_cookie = self.finish_cookie(index, table, cookie, buffer, length);
                return ResponseAction::send(length, RcodeClass::NoError, View::External, has_valid_cookie);
            }
            let view = table.view(policy.view, address, slot.plain.subnet().is_some());
            let client_context = || table.client_context(view, || slot.client_address());
            if let Some((length, rcode)) = fast_answer.answer(table, client_context, entry, buffer, &mut self.random) {
                let has_valid_cookie = self.finish_cookie(index, table, cookie, buffer, length);
                return ResponseAction::send(length, rcode, view, has_valid_cookie);
            }
        }
        cold_path();
        if let Some(entry) = entry
            && let Some(action) = self.answer_among_ready(index, table, entry, buffer)
        {
            return action;
        }
        self.answer_full_path(index, table, entry, buffer)
    }

    /// Answers a query on the fast path if the clusters in which the service is ready are uniform. They then
    /// have the same weight and ports. A separate function keeps the code for most queries short.
    #[inline(never)]
    fn answer_among_ready(
        &mut self,
        index: usize,
        table: &PinnedTable<'_>,
        entry: ServiceEntry<'_>,
        buffer: &mut [u8],
    ) -> Option<ResponseAction> {
        if !entry.is_uniform_among_ready() {
            return None;
        }
        let slot = &self.slots[index];
        let cookie = slot.cookie(buffer);
        let Client { address, policy, .. } = &slot.client;
        let view = table.view(policy.view, address, slot.plain.subnet().is_some());
        let client_context = || table.client_context(view, || slot.client_address());
        let (length, rcode) = slot.fast_answer(table.zone_at(slot.zone)).answer_uniform::<true>(
            table,
            client_context,
            entry,
            buffer,
            &mut self.random,
        )?;
        let has_valid_cookie = self.finish_cookie(index, table, cookie, buffer, length);
        Some(ResponseAction::send(length, rcode, view, has_valid_cookie))
    }

    /// Writes the cookies into an answer of the fast path, which has space for them at its end. `cookie` has those of
    /// the query. Returns true if the query's server cookie is valid.
    #[inline(always)]
    fn finish_cookie(
        &self,
        index: usize,
        table: &PinnedTable<'_>,
        cookie: Option<QueryCookie>,
        buffer: &mut [u8],
        length: usize,
    ) -> bool {
        let Some(cookie) = cookie else { return false };
        let response =
            ResponseCookie::new(table.cookie_secrets(), self.now, &self.slots[index].client.address, &cookie);
        let option = cookie_option(&response.octets);
        buffer[length - option.len()..length].copy_from_slice(&option);
        response.standing == CookieStanding::Valid
    }

    /// Returns the address of the client whose query is in this slot.
    #[inline(always)]
    pub fn client_address(&self, index: usize) -> &IpAddr {
        &self.slots[index].client.address
    }

    /// Returns the class of the response in a slot. Call it directly after [`answer_slot`](Responder::answer_slot).
    pub fn response_class(&self, index: usize, rcode: RcodeClass) -> ResponseClass<'_> {
        let slot = &self.slots[index];
        match rcode {
            RcodeClass::NoError | RcodeClass::NoData if slot.stage != ReadStage::Received => {
                ResponseClass::Name(slot.plain.name())
            }
            // Without a question, the name is undefined.
            RcodeClass::NoError | RcodeClass::NoData if self.query.end > HEADER_LENGTH => {
                ResponseClass::Name(self.query.name())
            }
            RcodeClass::NxDomain => ResponseClass::NxDomain(slot.zone),
            RcodeClass::NoError
            | RcodeClass::NoData
            | RcodeClass::Refused
            | RcodeClass::FormErr
            | RcodeClass::NotImp
            | RcodeClass::ServFail
            | RcodeClass::BadVers
            | RcodeClass::YxDomain
            | RcodeClass::BadCookie => ResponseClass::Error,
        }
    }

    /// Replaces the response in a slot by a short one, after which a client with a genuine address repeats its query:
    /// BADCOOKIE with a valid cookie if the query has a cookie, otherwise a truncated response. Call it directly after
    /// [`answer_slot`](Responder::answer_slot). `length` is the length of the replaced response.
    #[cold]
    pub fn shorten(&mut self, index: usize, buffer: &mut [u8], length: u16) -> (u16, RcodeClass) {
        let slot = &self.slots[index];
        let question_end = if slot.stage == ReadStage::Received { self.query.end } else { slot.plain.end() };
        let edns = slot.response_edns();
        // The cookie is always at the end of the response.
        let has_cookie = edns.is_some_and(|edns| edns.cookie.is_some());
        let cookie = buffer[..usize::from(length)].last_chunk::<COOKIE_LENGTH>().copied().filter(|_| has_cookie);
        // The identity (NSID) would make the response longer than the query.
        let options = ResponseOptions { edns, server: None, keepalive: None, cookie };
        let mut writer = MessageWriter::new(buffer, question_end, false, options);
        let rcode = if has_cookie {
            writer.set_rcode(wire::Rcode::BadCookie);
            RcodeClass::BadCookie
        } else {
            writer.set_truncated();
            RcodeClass::NoData
        };
        // Without records, the response is far below the limit for UDP.
        (writer.finish() as u16, rcode)
    }

    /// Answers a query on the full path. `entry` is the service's entry if the fast path already found it.
    // Kept out of line, so that the fast path needs fewer registers and a smaller stack frame.
    #[inline(never)]
    fn answer_full_path(
        &mut self,
        index: usize,
        table: &PinnedTable<'_>,
        entry: Option<ServiceEntry<'_>>,
        buffer: &mut [u8],
    ) -> ResponseAction {
        let Responder { slots, query, request, scratch, random, now } = self;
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
            (Some(slot.zone), Some(slot.hash))
        };
        let client = &slot.client;
        let view = table.view(client.policy.view, &client.address, slot.plain.subnet().is_some());
        let client_context = table.client_context(view, || slot.client_address());
        let effective_address = slot.client_address().address();
        let (is_tcp, keepalive) = match client.transport {
            Transport::Udp => (false, None),
            Transport::Tcp => (true, Some(client.keepalive)),
        };
        let cookie = slot.cookie(buffer);
        let cookie = cookie.map(|cookie| ResponseCookie::new(table.cookie_secrets(), *now, &client.address, &cookie));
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
            entry: entry.filter(|_| !table.has_unsynced_clusters()),
            is_tcp,
            cookie_standing,
            fails_open: false,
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

impl QuerySlot {
    /// Sets the client of the next query.
    // Separate from `read`: a client that is passed as an argument would first be built in memory and then copied.
    #[inline(always)]
    pub fn set_client(&mut self, client: Client) {
        self.client = client;
    }

    #[inline(always)]
    fn fast_answer<'a>(&'a self, zone: &'a Zone) -> FastAnswer<'a> {
        let use_subnet = self.client.policy.client_subnet;
        FastAnswer { plain: &self.plain, service: self.service, use_subnet, zone }
    }

    /// Reads a query, see [`Responder::read`].
    #[inline(always)]
    pub fn read(&mut self, table: &PinnedTable<'_>, buffer: &[u8], length: usize) {
        // Messages have at most 65,535 octets on every transport.
        (self.length, self.stage, self.lookup_progress) = (length as u16, ReadStage::Received, None);
        if self.full_path_only {
            return;
        }
        let Some((front, (index, zone))) = self.plain.read(buffer, length, |name| table.find_service_zone(name)) else {
            cold_path();
            return;
        };
        self.service = front.last_two;
        self.hash = table.hash_name(zone, self.plain.part(front.last_two));
        (self.zone, self.zone_label) = (index, zone.label());
        self.stage = ReadStage::Parsed;
        let needs_full_path = table.needs_full_path() || self.client.transport != Transport::Udp;
        if !needs_full_path && fast_path::is_eligible(&self.plain, front.labels, zone) {
            self.stage = ReadStage::FastPath;
        }
        self.set_subnet();
        if let Some(lookup_progress) = table.prefetch_location(|| self.client_address()) {
            self.lookup_progress = Some(lookup_progress);
        }
        table.prefetch_slot(self.hash);
    }

    /// Returns the cookies of the query in `buffer`, which an answer overwrites.
    #[inline(always)]
    fn cookie(&self, buffer: &[u8]) -> Option<QueryCookie> {
        self.plain.edns.as_ref()?.cookie.map(|position| position.read(buffer))
    }

    /// Returns the EDNS data for the response. It has a client subnet only if the listener uses it.
    fn response_edns(&self) -> Option<wire::Edns> {
        let mut edns = self.plain.edns;
        if !self.client.policy.client_subnet {
            edns.iter_mut().for_each(|edns| edns.subnet = None);
        }
        edns
    }

    /// Sets the client subnet from EDNS, if the listener uses it.
    #[inline(always)]
    fn set_subnet(&mut self) {
        self.subnet = if self.client.policy.client_subnet { self.plain.subnet() } else { None };
    }

    /// Returns the address that determines the client's location.
    #[inline]
    fn client_address(&self) -> ClientAddress<'_> {
        let address = self.subnet.as_ref().unwrap_or(&self.client.address);
        ClientAddress::new(address, self.subnet.is_some()).with_progress(self.lookup_progress)
    }
}

impl From<View> for ViewClass {
    #[inline(always)]
    fn from(view: View) -> ViewClass {
        match view {
            View::External => ViewClass::External,
            View::Internal(_) => ViewClass::Internal,
        }
    }
}

/// State of one answer on the full path.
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
    /// Hash of the service's name in the question. It does not apply to the targets of aliases.
    hash: Option<NameHash>,
    /// Entry of this service, if it was already looked up.
    entry: Option<ServiceEntry<'a>>,
    is_tcp: bool,
    cookie_standing: CookieStanding,
    /// True if the answer includes addresses that are down, see [`AnswerOutcome::fails_open`].
    fails_open: bool,
}

/// Result of searching a zone for a name and type.
enum SearchResult<'a> {
    /// RRset of the zone file.
    Static {
        rrsets: &'a PreparedRrsets,
        rrset: &'a PreparedRrset,
        /// Upper limit of the TTL in seconds.
        max_ttl: Option<u32>,
    },
    /// RRset of a service. `labels` is the number of labels of `S.N.Z`.
    Service {
        entry: ServiceEntry<'a>,
        rrset: ServiceRrset,
        labels: usize,
    },
    /// Explanation of the service's answers.
    Explanation {
        entry: ServiceEntry<'a>,
    },
    /// The name exists without this type. `pending`: a service has no address yet, so the short TTL of NXDOMAIN
    /// applies.
    NoData {
        pending: bool,
    },
    NxDomain,
    /// A zone cut is at or above the name. `labels` is the number of its labels.
    Referral {
        node: &'a ZoneNode,
        labels: usize,
        mandatory_glue: bool,
    },
    /// A DNAME record is above the name. `labels` is the number of its owner's labels.
    Dname {
        node: &'a ZoneNode,
        labels: usize,
    },
    /// An unsynced cluster could have the name.
    NotReady,
}

impl<'t> AnswerBuilder<'_, 't> {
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
    fn resolve<'q>(&mut self, zone: &'q Zone, query: &mut Question, qtype: u16) -> RcodeClass
    where
        Self: 'q,
    {
        let table = self.table;
        let mut zone = zone;
        // Offset of the current name in the message.
        let mut owner = HEADER_LENGTH;
        let mut owners = [HEADER_LENGTH; MAX_ALIASES];
        self.writer.set_authoritative(true);
        for link in 0..MAX_ALIASES {
            owners[link] = owner;
            let record_start = self.writer.position();
            let (hash, entry) = (self.hash.take(), self.entry.take());
            let (client_context, address) = (self.client_context, self.address);
            let search = ZoneSearch { table, zone, client_context, address, query, qtype, hash, entry };
            let mut tie_breaker = TieBreaker { random: &mut *self.random, client: self.effective_address };
            match search.run(self.scratch, &mut tie_breaker) {
                SearchResult::Service { entry, rrset, labels } => {
                    let service_view = table.service_view(entry, zone, self.client_context);
                    if table.is_from_snapshot(entry) {
                        self.writer.set_extended_error(ExtendedError::StaleAnswer);
                    }
                    if rrset.depends_on_location() {
                        self.writer.narrow_scope(self.client_context.scope());
                    }
                    self.fails_open = rrset.fails_open(self.scratch);
                    let affinity = service_view.is_sticky().then(|| affinity_key(self.effective_address, entry));
                    let mut affinity_random = Random::new(affinity.unwrap_or_default());
                    let random = if affinity.is_some() { &mut affinity_random } else { &mut *self.random };
                    if !service_view.write(rrset, &mut self.writer, owner, self.scratch, random, affinity) {
                        self.writer.set_truncated();
                    } else if owner == HEADER_LENGTH {
                        service_view.write_additional(
                            rrset,
                            &mut self.writer,
                            HEADER_LENGTH + query.suffix_at(labels),
                            self.scratch,
                        );
                    }
                    return RcodeClass::NoError;
                }
                SearchResult::Explanation { entry } => {
                    let service_view = table.service_view(entry, zone, self.client_context);
                    if !service_view.write_explanation(&mut self.writer, owner, self.scratch) {
                        self.writer.set_truncated();
                    }
                    return RcodeClass::NoError;
                }
                SearchResult::Static { rrsets, rrset, max_ttl } => {
                    let is_complete = rrsets.write(rrset, &mut self.writer, MessageSection::Answer, owner);
                    if let Some(max_ttl) = max_ttl {
                        self.writer.limit_ttls(record_start, max_ttl);
                    }
                    if !is_complete {
                        self.writer.set_truncated();
                        return RcodeClass::NoError;
                    }
                    let alias = rrset.rtype() == rtype::CNAME && qtype != rtype::CNAME && qtype != rtype::ANY;
                    if !alias {
                        if owner == HEADER_LENGTH {
                            // An incomplete additional section does not make the answer truncated.
                            let _ = rrsets.write_additional(rrset, &mut self.writer);
                        }
                        return RcodeClass::NoError;
                    }
                    owner = record_start + 12;
                }
                SearchResult::Dname { node, labels } => match self.write_dname(node, labels, owner, query) {
                    Ok(_) if qtype == rtype::CNAME => return RcodeClass::NoError,
                    Ok(target) => owner = target,
                    Err(rcode) => return rcode,
                },
                SearchResult::Referral { node, labels, mandatory_glue } => {
                    return self.write_referral(node, owner + query.suffix_at(labels), owner, mandatory_glue);
                }
                SearchResult::NoData { pending } => {
                    let ttl = if pending { zone.nxdomain_ttl() } else { zone.nodata_ttl() };
                    self.write_negative(zone, query, owner, ttl);
                    return RcodeClass::NoData;
                }
                SearchResult::NxDomain => {
                    self.writer.set_rcode(wire::Rcode::NxDomain);
                    self.write_negative(zone, query, owner, zone.nxdomain_ttl());
                    return RcodeClass::NxDomain;
                }
                SearchResult::NotReady => {
                    // The failure concerns the whole answer, so aliases that led here are removed.
                    self.writer.clear();
                    self.writer.set_authoritative(false);
                    return self.fail(wire::Rcode::ServFail, Some(ExtendedError::NotReady));
                }
            }
            // An alias was written. Continue with its target if the target is in a zone of this server.
            if query.read_name(self.writer.message(), owner).is_none() {
                return RcodeClass::NoError;
            }
            // Stop at a loop: no record may occur twice in an answer (RFC 2181 section 5).
            let message = self.writer.message();
            let is_current_name = |at: &usize| {
                message.get(*at..at + query.name().len()).is_some_and(|name| name.eq_ignore_ascii_case(query.name()))
            };
            if owners[..=link].iter().any(is_current_name) {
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

    /// Writes the SOA record of a negative answer. Its TTL is the time for which resolvers cache the answer
    /// (RFC 2308).
    fn write_negative(&mut self, zone: &Zone, query: &Question, owner: usize, ttl: u32) {
        let soa = zone.soa();
        let pointer = pointer_to(owner + query.suffix_at(zone.soa_label_count()));
        match self.writer.reserve_records(MessageSection::Authority, soa.octet_count(), 1) {
            Some(target) => soa.write(target, pointer, ttl),
            None => self.writer.set_truncated(),
        }
    }

    /// Writes a referral (RFC 1034 section 4.3.2 step 3b).
    fn write_referral(&mut self, node: &ZoneNode, zone_cut: usize, owner: usize, mandatory_glue: bool) -> RcodeClass {
        if owner == HEADER_LENGTH {
            self.writer.set_authoritative(false);
        }
        let Some(rrset) = node.rrsets.find(rtype::NS, false) else { return RcodeClass::NoError };
        if !node.rrsets.write(rrset, &mut self.writer, MessageSection::Authority, zone_cut) {
            self.writer.set_truncated();
            return RcodeClass::NoError;
        }
        // RFC 9471: a referral without mandatory glue is truncated.
        if node.rrsets.write_additional(rrset, &mut self.writer) == AdditionalRecords::Incomplete && mandatory_glue {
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
        if !node.rrsets.write(rrset, &mut self.writer, MessageSection::Answer, dname_owner) {
            self.writer.set_truncated();
            return Err(RcodeClass::NoError);
        }
        let prefix = query.prefix(labels);
        let target = node.rrsets.first_rdata(rrset);
        let length = prefix.len() + target.len();
        if length > MAX_NAME_LENGTH {
            return Err(self.fail(wire::Rcode::YxDomain, None));
        }
        let start = self.writer.position();
        let Some(record) = self.writer.reserve_records(MessageSection::Answer, 12 + length, 1) else {
            self.writer.set_truncated();
            return Err(RcodeClass::NoError);
        };
        record[..2].copy_from_slice(&pointer_to(owner));
        record[2..6].copy_from_slice(&[0, rtype::CNAME as u8, 0, class::IN as u8]);
        record[6..10].copy_from_slice(&node.rrsets.first_ttl(rrset).to_be_bytes());
        record[10..12].copy_from_slice(&(length as u16).to_be_bytes());
        record[12..12 + prefix.len()].copy_from_slice(prefix);
        record[12 + prefix.len()..].copy_from_slice(target);
        Ok(start + 12)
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

/// Search for a name and type in one zone, for one client.
#[derive(Clone, Copy)]
struct ZoneSearch<'a, 't, 'q> {
    table: &'a PinnedTable<'t>,
    zone: &'a Zone,
    client_context: ClientContext<'a>,
    /// Address of the client.
    address: IpAddr,
    query: &'q Question,
    qtype: u16,
    /// Hash of the service's name, if known.
    hash: Option<NameHash>,
    /// Entry of this service, if already looked up.
    entry: Option<ServiceEntry<'a>>,
}

impl<'a> ZoneSearch<'a, '_, '_> {
    /// Searches the data of the zone file, then services, then wildcards (RFC 1034 section 4.3.2 step 3).
    fn run(self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> SearchResult<'a> {
        let ZoneSearch { table, zone, query, qtype, .. } = self;
        let relative_labels = query.label_count() - zone.label_count();
        let mut exists = false;
        let mut encloser = None;
        // Static data at or above a service's name takes precedence.
        if relative_labels < 2 || zone.has_deep_names() || !zone.has_services() {
            match zone.search_static(query, qtype == rtype::DS) {
                StaticMatch::Exact(node) if node.has_rrsets() => return match_node(node, qtype),
                StaticMatch::Exact(_) => exists = true,
                StaticMatch::ZoneCut { node, labels, mandatory_glue } => {
                    return SearchResult::Referral { node, labels, mandatory_glue };
                }
                StaticMatch::Dname { node, labels } => return SearchResult::Dname { node, labels },
                StaticMatch::ClosestEncloser { labels } => encloser = Some(labels),
            }
        }
        let (mut may_be_unsynced, mut service_encloser) = (false, 0);
        if zone.has_services() && relative_labels >= 1 {
            may_be_unsynced = table.has_unsynced_clusters() && self.may_be_unsynced();
            match self.search_services(scratch, tie_breaker) {
                ServiceSearch::Found(result) => return result,
                ServiceSearch::NotFound { encloser_labels } => service_encloser = encloser_labels,
            }
        }
        if zone.has_wildcards() && !exists {
            let labels = encloser.unwrap_or_else(|| match zone.search_static(query, false) {
                StaticMatch::ClosestEncloser { labels } => labels,
                StaticMatch::Exact(_) | StaticMatch::ZoneCut { .. } | StaticMatch::Dname { .. } => zone.label_count(),
            });
            if let Some(node) = zone.wildcard(query, labels.max(service_encloser)) {
                return match match_node(node, qtype) {
                    // An unsynced cluster could have a service with this name, so the short TTL applies.
                    SearchResult::NoData { .. } => SearchResult::NoData { pending: may_be_unsynced },
                    SearchResult::Static { rrsets, rrset, .. } if may_be_unsynced => {
                        SearchResult::Static { rrsets, rrset, max_ttl: Some(zone.nxdomain_ttl()) }
                    }
                    found => found,
                };
            }
        }
        if may_be_unsynced && relative_labels == 1 {
            return SearchResult::NoData { pending: false };
        }
        if may_be_unsynced && !self.is_port_of_known_service(scratch, tie_breaker) {
            return SearchResult::NotReady;
        }
        if exists { SearchResult::NoData { pending: false } } else { SearchResult::NxDomain }
    }

    /// Reports whether an unsynced cluster could have the name. Names that no service can have are excluded, for
    /// example those of other domains with the zone's name as a search domain. Call it before the search, see
    /// [`PinnedTable::may_miss_services`].
    #[cold]
    fn may_be_unsynced(self) -> bool {
        let ZoneSearch { table, zone, query, .. } = self;
        let (apex_labels, label_count) = (zone.label_count(), query.label_count());
        let label = |n| first_label(query, apex_labels + n);
        let cluster = match label_count - apex_labels {
            1 | 2 => None,
            // `CLUSTER.S.N`, or `HOST.CLUSTER.S.N` for a pod.
            3 | 4 if Protocol::from_label(label(3)).is_none() => Some(label(3)),
            // `_PROTOCOL.S.N`
            3 => None,
            // `_PORT._PROTOCOL.S.N`
            4 if label(4).starts_with(b"_") => None,
            _ => return false,
        };
        (label_count == apex_labels + 1 || is_label(label(2))) && table.may_miss_services(label(1), cluster)
    }

    /// Reports whether the name is one of a port, and the service exists in a synced cluster. Clusters usually export
    /// the same ports of a service, so the synced one decides.
    #[cold]
    fn is_port_of_known_service(self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> bool {
        let ZoneSearch { table, zone, client_context, query, .. } = self;
        let (apex_labels, labels) = (zone.label_count(), zone.label_count() + 2);
        if query.label_count() == labels || Protocol::from_label(first_label(query, labels + 1)).is_none() {
            return false;
        }
        let name = query.part(labels, apex_labels);
        let entry = table.service(table.hash_name(zone, name), zone, name);
        entry.is_some_and(|entry| {
            table
                .service_view(entry, zone, client_context)
                .look_up(&[], rtype::A, false, scratch, tie_breaker)
                .is_some()
        })
    }

    /// Searches the services of the zone.
    fn search_services(self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> ServiceSearch<'a> {
        let ZoneSearch { table, zone, client_context, query, qtype, hash, entry, .. } = self;
        let apex_labels = zone.label_count();
        let compute_hash = || Some(table.hash_name(zone, query.between(service_part(zone, query)?)));
        let Some(hash) = hash.or_else(compute_hash) else {
            let namespace_exists = table.has_namespace(zone, query.prefix(apex_labels), client_context);
            return if namespace_exists {
                ServiceSearch::Found(SearchResult::NoData { pending: false })
            } else {
                ServiceSearch::NotFound { encloser_labels: apex_labels }
            };
        };
        let labels = apex_labels + 2;
        let entry = entry.or_else(|| table.service(hash, zone, query.part(labels, apex_labels)));
        let service = entry.map(|entry| (entry, table.service_view(entry, zone, client_context)));
        if let Some((entry, service_view)) = service
            && let Some(result) =
                service_view.look_up(query.prefix(labels), qtype, qtype == rtype::ANY, scratch, tie_breaker)
        {
            match result {
                ServiceLookup::Rrset(rrset) => {
                    return ServiceSearch::Found(SearchResult::Service { entry, rrset, labels });
                }
                ServiceLookup::NoData { pending } => return ServiceSearch::Found(SearchResult::NoData { pending }),
                ServiceLookup::NotFound
                    if query.prefix(labels) == EXPLAIN_LABEL && table.allows_explain(self.address) =>
                {
                    return ServiceSearch::Found(match qtype {
                        rtype::TXT | rtype::ANY => SearchResult::Explanation { entry },
                        _ => SearchResult::NoData { pending: false },
                    });
                }
                ServiceLookup::NotFound => {}
            }
            // The names of protocols and clusters are below that of the service, and those of ports and pods below
            // them.
            let deepest = if zone.has_wildcards() { query.label_count().min(labels + 3) } else { 0 };
            let exists = |count: &usize| {
                let name = query.part(*count, labels);
                !matches!(
                    service_view.look_up(name, qtype, false, scratch, tie_breaker),
                    None | Some(ServiceLookup::NotFound)
                )
            };
            let encloser_labels = (labels + 1..deepest).rev().find(exists).unwrap_or(labels);
            return ServiceSearch::NotFound { encloser_labels };
        }
        // The difference only matters for wildcards.
        let namespace_exists =
            zone.has_wildcards() && table.has_namespace(zone, query.part(apex_labels + 1, apex_labels), client_context);
        ServiceSearch::NotFound { encloser_labels: apex_labels + usize::from(namespace_exists) }
    }
}

/// Returns the RRset of this type or the CNAME record of the name.
fn match_node(node: &ZoneNode, qtype: u16) -> SearchResult<'_> {
    match node.rrsets.find(qtype, qtype == rtype::ANY).or_else(|| node.rrsets.find(rtype::CNAME, false)) {
        Some(rrset) => SearchResult::Static { rrsets: &node.rrsets, rrset, max_ttl: None },
        None => SearchResult::NoData { pending: false },
    }
}

/// Result of searching a zone's services.
enum ServiceSearch<'a> {
    Found(SearchResult<'a>),
    /// The name does not exist. `encloser_labels` is the number of labels of its closest encloser among the
    /// services and namespaces that exist in the client's view. It is only exact if the zone has wildcards.
    NotFound {
        encloser_labels: usize,
    },
}

/// Returns start and end of the labels `S.N` in the name, or `None` if it is neither a service's name nor below one.
#[inline]
fn service_part(zone: &Zone, query: &Question) -> Option<[u8; 2]> {
    let apex_labels = zone.label_count();
    let is_service_name = zone.has_services() && query.label_count().saturating_sub(apex_labels) >= 2;
    // Names have at most 255 octets.
    is_service_name.then(|| [query.suffix_at(apex_labels + 2) as u8, query.suffix_at(apex_labels) as u8])
}

/// Returns the first of the name's last `count` labels.
fn first_label(query: &Question, count: usize) -> &[u8] {
    NameLabels::new(query.suffix(count)).next().unwrap_or_default()
}
