//! Responses that depend only on the query, so that a cache can give them to all clients of a listener.

use std::net::{IpAddr, Ipv4Addr};

use super::search::{SearchResult, ZoneSearch};
use super::service::explanation::EXPLAIN_LABEL;
use super::{AnswerOutcome, Client, Responder, ResponseAction, Transport};
use crate::model::{ListenerPolicy, View, ViewRule};
use crate::names::NameLabels;
use crate::routing::{ServiceView, TieBreaker};
use crate::table::{ClientAddress, PinnedTable};
use crate::wire::{self, HEADER_LENGTH, OPT_LENGTH, rtype};

/// Maximum number of addresses in [`SharedResponse::addresses`].
pub const MAX_SHARED_ADDRESSES: usize = 8;

/// Placeholder client address for computing responses that are valid for all clients. Its value has no effect.
const ANY_CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Response that is valid for all clients of a listener until the record table changes. It can be reused for a query with
/// another ID or letter case, if the ID and the name are copied from that query.
#[derive(Debug, Clone, Copy)]
pub struct SharedResponse {
    /// Length of the message in octets.
    pub length: usize,
    /// Offset of the end of the question, in both the query and the response.
    pub question_end: usize,
    pub outcome: AnswerOutcome,
    /// Index under which the metrics count the zone of the query.
    pub zone_label: u8,
    addresses: EqualAddresses,
}

/// IPv4 addresses from which a cached response picks its A records at random, each with the same probability.
#[derive(Debug, Clone, Copy, Default)]
struct EqualAddresses {
    list: [[u8; 4]; MAX_SHARED_ADDRESSES],
    count: usize,
}

impl SharedResponse {
    /// Returns the IPv4 addresses from which each response must draw its A records anew, in random order. These records
    /// have compressed names and form the whole answer section. The list is empty if the response is constant.
    pub fn addresses(&self) -> &[[u8; 4]] {
        &self.addresses.list[..self.addresses.count]
    }
}

impl Responder {
    /// Answers a UDP query like [`answer`](Responder::answer), but only if the response can be cached for all clients.
    /// Returns `None` if the response can depend on the client, the time or chance; `buffer` is then undefined. A random
    /// choice and order of A records is allowed, because the cache can repeat it.
    pub fn answer_for_all(
        &mut self,
        table: &PinnedTable<'_>,
        policy: ListenerPolicy,
        buffer: &mut [u8],
        length: usize,
    ) -> Option<SharedResponse> {
        let ViewRule::Fixed(view) = policy.view else { return None };
        wire::parse(&buffer[..length], &mut self.query, &mut self.request).ok()?;
        let question_end = self.query.end;
        // Options such as cookies and client subnets are specific to a client.
        let length_without_options = question_end + self.request.edns.map_or(0, |_| OPT_LENGTH);
        let is_plain_question = question_end == HEADER_LENGTH + self.query.name().len() + 4;
        if self.request.format_error.is_some() || !is_plain_question || length != length_without_options {
            return None;
        }
        let mut addresses = self.search_for_all(table, view)?;
        let random = self.random.clone();
        let client = Client { address: ANY_CLIENT, policy, transport: Transport::Udp, keepalive: 0 };
        let ResponseAction::Send { length, outcome } = self.answer(table, client, buffer, length) else { return None };
        let answers = usize::from(u16::from_be_bytes([buffer[6], buffer[7]]));
        if self.random == random {
            addresses.count = 0;
        } else if !(1..=addresses.count).contains(&answers) {
            return None;
        }
        Some(SharedResponse { length: length.into(), question_end, outcome, zone_label: self.zone_label(0), addresses })
    }

    /// Looks up the parsed query to check that all clients can share its response, and returns `None` if they cannot. The
    /// result has the addresses from which the A records are picked at random. It is empty for a constant response.
    fn search_for_all(&mut self, table: &PinnedTable<'_>, view: View) -> Option<EqualAddresses> {
        let Responder { query, scratch, random, .. } = self;
        let qtype = query.qtype;
        // Only some clients may query `_explain` names. DS and meta types are not searched in the usual way.
        let is_explain = NameLabels::new(query.name()).any(|label| label == &EXPLAIN_LABEL[1..]);
        if is_explain || qtype == rtype::DS || (rtype::NXNAME..=rtype::ANY).contains(&qtype) {
            return None;
        }
        let zone = table.zone_at(table.find_zone(query)?);
        // Signatures expire, and depend on the drawn addresses.
        if zone.keys.is_some() && self.request.edns.is_some_and(|edns| edns.dnssec_ok) {
            return None;
        }
        let client_context = table.client_context(view, || ClientAddress::new(&ANY_CLIENT, false));
        let (address, hash, entry) = (ANY_CLIENT, None, None);
        scratch.has_aliases = false;
        let result = ZoneSearch { table, zone, client_context, address, query, qtype, hash, entry }
            .run(scratch, &mut TieBreaker { random, client: ANY_CLIENT });
        let mut addresses = EqualAddresses::default();
        match result {
            // The client's place or chance decides whether such a name has a CNAME record.
            _ if scratch.has_aliases => return None,
            SearchResult::Service { entry, rrset, .. } => {
                let service = ServiceView::new(table, entry, zone, client_context);
                let is_ranked_by_place = view == View::External
                    && table.depends_on_location()
                    && rrset.depends_on_location()
                    && scratch.candidates.len() > 1;
                if is_ranked_by_place || service.affinity(ANY_CLIENT).is_some() {
                    return None;
                }
                if rrset.is_ipv4_of_service()
                    && let Some(best) = service.equally_likely_ipv4(scratch)
                    && best.len() <= MAX_SHARED_ADDRESSES
                {
                    addresses.count = best.len();
                    addresses.list.iter_mut().zip(best).for_each(|(slot, address)| slot.copy_from_slice(address));
                }
            }
            // The target of an alias would need these checks, too.
            SearchResult::Static { rrset, .. } if rrset.rtype() == rtype::CNAME => return None,
            SearchResult::Dname { .. } | SearchResult::ChallengeAlias { .. } | SearchResult::Challenges => return None,
            SearchResult::Explanation { .. } | SearchResult::NotReady => return None,
            SearchResult::Static { .. }
            | SearchResult::Referral { .. }
            | SearchResult::NoData { .. }
            | SearchResult::NxDomain => {}
        }
        Some(addresses)
    }
}
