//! Result of answering a query, for the transport, the response rate limit and the metrics.

use crate::dns::wire::{self, DropReason};
use crate::model::View;
use crate::table::ZoneIndex;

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

const _: () = assert!(wire::MAX_TCP_MESSAGE <= u16::MAX as usize && size_of::<ResponseAction>() <= size_of::<u64>());

impl ResponseAction {
    /// Returns the action that sends an untruncated UDP answer of `length` octets, at most [`wire::MAX_UDP_PAYLOAD`].
    #[inline(always)]
    pub(super) fn send(length: usize, rcode: RcodeClass, view: View, has_valid_cookie: bool) -> ResponseAction {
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
    /// True if the client's network has exceeded the response rate limit.
    pub is_limited: bool,
}

/// Group of similar responses that share one counter in response rate limiting (RRL).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ResponseClass<'a> {
    /// Positive and NODATA answers for this name, which is in wire format and lower case.
    Name(&'a [u8]),
    /// All NXDOMAIN answers of this zone. They share a counter, because attackers can invent any number of names.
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

impl From<View> for ViewClass {
    #[inline(always)]
    fn from(view: View) -> ViewClass {
        match view {
            View::External => ViewClass::External,
            View::Internal(_) => ViewClass::Internal,
        }
    }
}
