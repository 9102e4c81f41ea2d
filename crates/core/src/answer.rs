//! Answers to DNS queries (RFC 1034 section 4.3.2, RFC 2308, RFC 8020), for all transports.
//!
//! [`Responder`] tries `fast_path.rs` first. All other queries take `full_path.rs`: `search.rs` finds the data at the
//! name, and `service.rs` or `static_records.rs` encodes it. `routing` selects and orders the backends for both paths.
//! In a signed zone, `signed.rs` then adds the DNSSEC records.
//!
//! `S.N.Z` is the name of the service S in the namespace N and the zone Z.

mod cookie;
mod explain;
mod fast_path;
mod full_path;
mod outcome;
mod search;
mod service;
mod signed;
mod static_records;

use std::hint::cold_path;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use cookie::{CookieStanding, ResponseCookie};
pub(crate) use explain::expected_moves;
pub use explain::{CandidateExplanation, CandidateView, ServiceExplanation, explain_service, has_service_name};
use fast_path::FastAnswer;
pub use outcome::{AnswerOutcome, RcodeClass, ResponseAction, ResponseClass, ViewClass};
pub use service::{ServiceName, ServiceRecordType};
use signed::SigningBuffers;

pub use crate::dns::wire::DropReason;
use crate::dns::wire::response::{ResponseOptions, cookie_option};
use crate::dns::wire::{
    self, COOKIE_LENGTH, HEADER_LENGTH, MessageWriter, NamePart, PlainQuery, QueryCookie, Question, RequestHeader,
    rtype,
};
use crate::location::LookupProgress;
use crate::model::{ListenerPolicy, View, ViewRule};
use crate::random::Random;
use crate::routing::Scratch;
use crate::table::{ClientAddress, NameHash, PinnedTable, ServiceEntry, Zone, ZoneIndex};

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

/// Generator of DNS responses, with the buffers that it reuses between queries. Each worker thread has its own.
pub struct Responder {
    slots: Box<[QuerySlot]>,
    /// Parsed question of a query that the fast path cannot answer.
    query: Question,
    request: RequestHeader,
    scratch: Scratch,
    random: Random,
    signing: SigningBuffers,
    /// Time since 1970, see [`Responder::set_time`].
    now: Duration,
}

/// Query of a batch that has been read but not answered yet.
#[repr(C, align(64))]
pub struct QuerySlot {
    plain: PlainQuery,
    /// Length of the message in octets.
    length: u16,
    stage: ReadStage,
    /// Index under which the metrics count the query's zone, see [`Responder::zone_label`].
    zone_label: u8,
    /// True if the fast path is disabled, see [`Responder::full_path_only`].
    full_path_only: bool,
    /// Position of the labels `SERVICE.NAMESPACE` in the name, or of a host name's labels before the zone.
    service: NamePart,
    /// Closest enclosing zone of the name.
    zone: ZoneIndex,
    /// Hash of the service's name, which is the key for the lookup in the record table.
    hash: NameHash,
    /// Progress of looking up the client's location, which is done in steps so that memory can be prefetched.
    lookup_progress: Option<LookupProgress>,
    /// First address of the client subnet, if the listener uses it. It then determines the location instead
    /// of the client's address.
    subnet: Option<IpAddr>,
    client: Client,
}

// The slot's address is computed with one shift.
const _: () = assert!(size_of::<QuerySlot>() == 256);

/// Extent to which a query was parsed when it was read into its slot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadStage {
    /// Only the message's length and its client are known. The full path has to parse the message.
    Received,
    /// Zone, service name and EDNS data are known, but the fast path cannot answer the query.
    Parsed,
    /// Zone, service name and EDNS data are known, and the fast path can answer the query.
    FastPath,
    /// The same as `FastPath`, but the zone is signed.
    SignedFastPath,
}

impl Responder {
    /// Creates a responder for one query at a time. `seed` initialises the random order of equally good addresses.
    pub fn new(seed: u64) -> Responder {
        Responder::with_slots(seed, 1)
    }

    /// Creates a responder for batches of up to `slots` queries.
    pub fn with_slots(seed: u64, slots: usize) -> Responder {
        Responder {
            slots: (0..slots).map(|_| QuerySlot::new()).collect(),
            query: Question::new(),
            request: RequestHeader::default(),
            scratch: Scratch::new(),
            random: Random::new(seed),
            signing: SigningBuffers::new(),
            now: Duration::ZERO,
        }
    }

    /// Sets the time since 1970 for cookies and signatures. Call it before each batch; it may be some milliseconds late.
    #[inline(always)]
    pub fn set_time(&mut self, now: Duration) {
        self.now = now;
    }

    /// Disables the fast path, so that tests can compare its answers with those of the full path.
    #[doc(hidden)]
    pub fn full_path_only(mut self) -> Responder {
        for slot in &mut self.slots {
            slot.full_path_only = true;
        }
        self
    }

    /// Answers the query in `buffer[..length]` and writes the answer over it. This function uses no
    /// allocation, lock or system call, except to create a signature.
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

    /// Returns the index under which the metrics count the zone of the query in this slot; 0 if it is in no zone.
    #[inline]
    pub fn zone_label(&self, index: usize) -> u8 {
        self.slots[index].zone_label
    }

    /// Prefetches the table data that answers the query in slot `index` into the CPU cache. Call it after all queries of
    /// the batch were read, with the same `table`.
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

    /// Answers the query at position `index` of a batch, after [`read`](Responder::read) has parsed it. `buffer` and
    /// `table` must be the same as in that call.
    #[inline(always)]
    pub fn answer_slot(&mut self, index: usize, table: &PinnedTable<'_>, buffer: &mut [u8]) -> ResponseAction {
        let slot = &self.slots[index];
        let mut entry = None;
        if slot.stage == ReadStage::FastPath {
            let cookie = slot.cookie(buffer);
            let Client { address, policy, .. } = &slot.client;
            let zone = table.zone_at(slot.zone);
            entry = table.service_or_reference(slot.hash, zone, slot.plain.part(slot.service));
            if let Some(entry) = entry
                && policy.view == ViewRule::Fixed(View::External)
                && let Some(length) =
                    slot.fast_answer(zone).answer_equal_candidates(table, entry, buffer, &mut self.random)
            {
                let has_valid_cookie = self.finish_cookie(index, table, cookie, buffer, length);
                return ResponseAction::send(length, RcodeClass::NoError, View::External, has_valid_cookie);
            }

            let view = table.view(policy.view, address, slot.plain.subnet().is_some());
            if let Some((length, rcode)) = slot.fast_answer(zone).answer(
                table,
                || table.client_context(view, || slot.client_address()),
                entry,
                buffer,
                &mut self.random,
            ) {
                let has_valid_cookie = self.finish_cookie(index, table, cookie, buffer, length);
                return ResponseAction::send(length, rcode, view, has_valid_cookie);
            }
        }

        // The other cases of the fast path are functions of their own, so that the code above keeps its registers.
        cold_path();
        if let Some(entry) = entry
            && entry.is_behind_gateways()
            && let Some(action) = self.answer_host_name(index, table, entry, buffer)
        {
            return action;
        }
        if let Some(entry) = entry
            && entry.has_share_entries()
            && let Some(action) = self.answer_share(index, table, entry, buffer)
        {
            return action;
        }
        if entry.is_none()
            && self.slots[index].stage == ReadStage::FastPath
            && let Some(action) = self.answer_wildcard(index, table, buffer)
        {
            return action;
        }
        self.answer_full_path(index, table, entry, buffer)
    }

    /// Answers on the fast path for a name without an entry that a wildcard host name matches. Returns `None` if the full path
    /// has to answer.
    #[inline(never)]
    fn answer_wildcard(&mut self, index: usize, table: &PinnedTable<'_>, buffer: &mut [u8]) -> Option<ResponseAction> {
        let slot = &self.slots[index];
        let entry = slot.fast_answer(table.zone_at(slot.zone)).find_wildcard(table)?;
        self.answer_host_name(index, table, entry, buffer)
    }

    /// Answers an external client on the fast path with the one cluster that is drawn by its share. Returns `None` if the full
    /// path has to answer.
    #[inline(never)]
    fn answer_share(
        &mut self,
        index: usize,
        table: &PinnedTable<'_>,
        entry: ServiceEntry<'_>,
        buffer: &mut [u8],
    ) -> Option<ResponseAction> {
        let slot = &self.slots[index];
        let Client { address, policy, .. } = &slot.client;
        let view = table.view(policy.view, address, slot.plain.subnet().is_some());
        if view != View::External || slot.plain.qtype == rtype::SRV || !table.is_unimpaired() {
            return None;
        }

        // The full path only draws for a positive answer, and both paths must use the same random numbers.
        let mut random = self.random.clone();
        let entry = entry.draw_share_entry(&mut random);
        let cookie = slot.cookie(buffer);
        let client_context = || table.client_context(view, || slot.client_address());
        let answer = slot.fast_answer(table.zone_at(slot.zone));
        let (length, rcode) = if entry.has_uniform_gateways() {
            answer.answer_gateways(table, client_context, entry, buffer, &mut random)?
        } else if let Some(length) = answer.answer_equal_candidates(table, entry, buffer, &mut random) {
            (length, RcodeClass::NoError)
        } else {
            answer.answer(table, client_context, Some(entry), buffer, &mut random)?
        };
        if rcode == RcodeClass::NoError {
            self.random = random;
        }
        let has_valid_cookie = self.finish_cookie(index, table, cookie, buffer, length);
        Some(ResponseAction::send(length, rcode, view, has_valid_cookie))
    }

    /// Answers the query in slot `index` on the fast path for a host name. `entry` can be a reference to its candidate set.
    /// Returns `None` if the full path has to answer.
    // Kept out of line, so that it leaves the registers to the fast path for services.
    #[inline(never)]
    fn answer_host_name(
        &mut self,
        index: usize,
        table: &PinnedTable<'_>,
        entry: ServiceEntry<'_>,
        buffer: &mut [u8],
    ) -> Option<ResponseAction> {
        let slot = &self.slots[index];
        let zone = table.zone_at(slot.zone);
        let entry = table.follow(entry, zone)?;
        if !entry.has_uniform_gateways() {
            return if entry.has_share_entries() { self.answer_share(index, table, entry, buffer) } else { None };
        }

        let cookie = slot.cookie(buffer);
        let Client { address, policy, .. } = &slot.client;
        let view = table.view(policy.view, address, slot.plain.subnet().is_some());
        let (length, rcode) = slot.fast_answer(zone).answer_gateways(
            table,
            || table.client_context(view, || slot.client_address()),
            entry,
            buffer,
            &mut self.random,
        )?;
        let has_valid_cookie = self.finish_cookie(index, table, cookie, buffer, length);
        Some(ResponseAction::send(length, rcode, view, has_valid_cookie))
    }

    /// Writes the DNS cookie option into the space reserved at the end of a fast-path answer of `length` octets. `cookie`
    /// has the query's cookies. Returns true if the query's server cookie is valid.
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
        let response = ResponseCookie::new(
            table.cookie_secrets(),
            self.now.as_secs() as u32,
            &self.slots[index].client.address,
            &cookie,
        );
        let option = cookie_option(&response.octets);
        buffer[length - option.len()..length].copy_from_slice(&option);
        response.standing == CookieStanding::Valid
    }

    /// Returns the address of the client whose query is in this slot.
    #[inline(always)]
    pub fn client_address(&self, index: usize) -> &IpAddr {
        &self.slots[index].client.address
    }

    /// Returns how rate limiting groups the response in slot `index`: by queried name, as NXDOMAIN of its zone, or as an
    /// error. Call it directly after [`answer_slot`](Responder::answer_slot).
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

    /// Replaces a rate-limited response of `length` octets with a short one that makes a genuine client retry. The new
    /// response is BADCOOKIE if the query has a cookie, and otherwise has the TC bit. Returns its length and response code.
    /// Call it directly after [`answer_slot`](Responder::answer_slot).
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
}

impl QuerySlot {
    fn new() -> QuerySlot {
        let placeholder = Client {
            address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            policy: ViewRule::Fixed(View::External).into(),
            transport: Transport::Udp,
            keepalive: 0,
        };
        QuerySlot {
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
        }
    }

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
        self.length = length as u16;
        self.stage = ReadStage::Received;
        self.lookup_progress = None;
        if self.full_path_only {
            return;
        }

        let found = self.plain.read(
            buffer,
            length,
            #[inline(always)]
            |name, only_innermost| table.find_apex(name, only_innermost),
        );
        let Some((front, (index, zone))) = found else {
            cold_path();
            return;
        };

        self.service = match front.labels {
            2 => front.last_two,
            _ if zone.has_hosts() => front.all(),
            0 | 1 => return,
            _ => front.last_two,
        };
        self.hash = table.hash_name(zone, self.plain.part(self.service));
        self.zone = index;
        self.zone_label = zone.label();
        self.stage = ReadStage::Parsed;
        let needs_full_path = table.needs_full_path() || self.client.transport != Transport::Udp;
        if !needs_full_path && fast_path::is_eligible(&self.plain, front.labels, zone) {
            self.stage = if zone.keys.is_some() { ReadStage::SignedFastPath } else { ReadStage::FastPath };
        }

        self.set_subnet();
        if let Some(lookup_progress) = table.prefetch_location(|| self.client_address()) {
            self.lookup_progress = Some(lookup_progress);
        }
        table.prefetch_slot(self.hash);
    }

    /// Copies the query's DNS cookies out of `buffer`. Call it before the answer overwrites the query.
    #[inline(always)]
    fn cookie(&self, buffer: &[u8]) -> Option<QueryCookie> {
        self.plain.edns.as_ref()?.cookie.map(|position| position.read(buffer))
    }

    /// Returns the EDNS data for the response. It has a client subnet only if the listener uses it.
    fn response_edns(&self) -> Option<wire::Edns> {
        let mut edns = self.plain.edns;
        if !self.client.policy.client_subnet
            && let Some(edns) = &mut edns
        {
            edns.subnet = None;
        }
        edns
    }

    /// Sets the client subnet from EDNS, if the listener uses it.
    #[inline(always)]
    fn set_subnet(&mut self) {
        // Two assignments, so that no address is copied for a query without a subnet.
        self.subnet = None;
        if let Some(subnet) = self.plain.subnet()
            && self.client.policy.client_subnet
        {
            self.subnet = Some(subnet);
        }
    }

    /// Returns the address that determines the client's location.
    #[inline]
    fn client_address(&self) -> ClientAddress<'_> {
        ClientAddress::of_query(&self.client.address, self.subnet.as_ref()).with_progress(self.lookup_progress)
    }
}
