//! Signed answers on the fast path: A records of services, and the A, AAAA and HTTPS answers of host names.

use super::{Owner, Signer, abandon};
use crate::answer::cookie::{CookieStanding, ResponseCookie};
use crate::answer::service::svcb::{RequestedBinding, sort_hints};
use crate::answer::{AnswerOutcome, RcodeClass, ReadStage, Responder, ResponseAction};
use crate::dns::dnssec::{SignatureRequest, SigningError};
use crate::dns::wire::response::{MessageSection, ResponseOptions};
use crate::dns::wire::{HEADER_LENGTH, MessageWriter, PlainQuery, rtype};
use crate::model::HTTPS_PORT;
use crate::routing::ServiceView;
use crate::settings::AnswerMode;
use crate::table::{PinnedTable, ServiceEntry};

impl Responder {
    /// Answers a query for a signed zone that is eligible for the fast path.
    #[inline(never)]
    pub(in crate::answer) fn answer_in_signed_zone(
        &mut self,
        index: usize,
        table: &PinnedTable<'_>,
        buffer: &mut [u8],
    ) -> ResponseAction {
        let slot = &mut self.slots[index];
        slot.stage = ReadStage::FastPath;
        if !slot.plain.edns.as_ref().is_some_and(|edns| edns.dnssec_ok) {
            return self.answer_slot(index, table, buffer);
        }
        let entry = table.service(slot.hash, table.zone_at(slot.zone), slot.plain.part(slot.service));
        let action = entry.and_then(|entry| self.sign_compact(index, table, entry, buffer));
        action.unwrap_or_else(|| self.answer_full_path(index, table, entry, buffer))
    }

    /// Writes a signed answer from a compact `entry`. Returns `None` and writes nothing if the full path has to answer.
    fn sign_compact(
        &mut self,
        index: usize,
        table: &PinnedTable<'_>,
        entry: ServiceEntry<'_>,
        buffer: &mut [u8],
    ) -> Option<ResponseAction> {
        let Responder { slots, random, signing: buffers, now, .. } = self;
        let slot = &slots[index];
        let plain = &slot.plain;
        let client = &slot.client;
        let zone = table.zone_at(slot.zone);
        let view = table.view(client.policy.view, &client.address, plain.subnet().is_some());
        let client_context = table.client_context(view, || slot.client_address());
        let limits = ServiceView::of_compact(table, entry, zone, client_context).limits;
        let is_host = entry.has_uniform_gateways();
        let addresses = if is_host { entry.gateway_address_counts().into_iter().max()? } else { entry.len() };
        // Only the full path has fixed subsets, and knows all types of a service.
        let is_cut =
            addresses > limits.max_addresses.into() || matches!(limits.mode, AnswerMode::Nearest { spare: 2.. });
        if is_cut || !is_host && plain.qtype != rtype::A {
            return None;
        }

        let cookie = slot.cookie(buffer);
        let answer = slot.fast_answer(zone);
        let (length, mut rcode) = if is_host {
            answer.answer_gateways(table, || client_context, entry, buffer, random)?
        } else {
            answer.answer(table, || client_context, Some(entry), buffer, random)?
        };

        // The answer is complete but unsigned. The writer continues after its records, and writes a new OPT record.
        let seconds = now.as_secs() as u32;
        let cookie =
            cookie.map(|cookie| ResponseCookie::new(table.cookie_secrets(), seconds, &client.address, &cookie));
        let options = ResponseOptions {
            edns: slot.response_edns(),
            server: None,
            keepalive: None,
            cookie: cookie.map(|cookie| cookie.octets),
        };
        let mut writer = MessageWriter::new(buffer, plain.end(), false, options);
        writer.resume(length);

        let keys = zone.keys.as_deref().expect("the zone is signed");
        let request = SignatureRequest { now: *now, is_tcp: false, per_second: table.signatures().1 };
        let mut signer = Signer { table, zone, keys, client_context, request, buffers, writer: &mut writer };
        let signed =
            if rcode == RcodeClass::NoData { signer.deny_type(plain, entry) } else { signer.sign_answer(plain) };
        if let Err(error) = signed {
            rcode = abandon(&mut writer, error, false);
        }

        let has_valid_cookie = cookie.is_some_and(|cookie| cookie.standing == CookieStanding::Valid);
        let view = view.into();
        let truncated = writer.is_truncated();
        let outcome = AnswerOutcome { rcode, view, truncated, fails_open: false, has_valid_cookie, is_limited: false };
        Some(ResponseAction::Send { length: writer.finish() as u16, outcome })
    }
}

impl Signer<'_, '_, '_> {
    #[inline]
    fn sign_answer(&mut self, plain: &PlainQuery) -> Result<(), SigningError> {
        self.writer.narrow_scope(self.client_context.scope());
        if plain.qtype == rtype::HTTPS {
            sort_hints(self.writer.records_mut(plain.end()));
        }
        self.sign_rrset(MessageSection::Answer, Owner { name: plain.name(), offset: HEADER_LENGTH }, plain.end())
    }

    /// Signs the NODATA answer for a host name with uniform gateways.
    fn deny_type(&mut self, plain: &PlainQuery, entry: ServiceEntry<'_>) -> Result<(), SigningError> {
        let owner = Owner { name: plain.name(), offset: HEADER_LENGTH };
        let ttl = self.zone.nodata_ttl();
        let [ipv4, ipv6] = entry.gateway_address_counts();
        let types = &mut self.buffers.types;
        let https =
            entry.uniform_ports().bindings().any(|binding| RequestedBinding::Https(HTTPS_PORT.get()).matches(&binding));
        types.clear();
        if ipv4 > 0 {
            types.push(rtype::A);
        }
        if ipv6 > 0 {
            types.push(rtype::AAAA);
        }
        if https {
            types.push(rtype::HTTPS);
        }
        if let Some(node) = self.zone.node(owner.name) {
            types.extend(node.rrsets.types());
        }

        self.sign_soa(owner, ttl)?;
        self.list_types(MessageSection::Authority, owner, false, ttl)
    }
}
