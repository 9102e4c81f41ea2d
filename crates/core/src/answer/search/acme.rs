//! Aliases that delegate the DNS challenges of ACME (RFC 8555 section 8.4) to a zone that ACME clients can write.

use super::{SearchResult, ZoneSearch, first_label};
use crate::dns::names::{MAX_NAME_LENGTH, Name};
use crate::dns::wire::{Question, rtype};
use crate::routing::{Scratch, TieBreaker};
use crate::table::{CHALLENGE_LABEL, StaticMatch};

impl<'a> ZoneSearch<'a, '_, '_> {
    /// Answers a query for `_acme-challenge.NAME` with a CNAME to a name below `domain`, which delegates ACME validation.
    /// Returns `None` for other queries, if NAME does not exist, or if the zone file has records at the queried name.
    #[cold]
    pub(super) fn search_challenge(
        self,
        domain: &'a Name,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> Option<SearchResult<'a>> {
        let ZoneSearch { zone, query, .. } = self;
        let labels = query.label_count();
        if labels == zone.label_count() || first_label(query, labels) != CHALLENGE_LABEL {
            return None;
        }
        let is_free = match zone.search_static(query, false) {
            StaticMatch::Exact(node) => !node.has_rrsets(),
            StaticMatch::ClosestEncloser { .. } => true,
            StaticMatch::ZoneCut { .. } | StaticMatch::Dname { .. } => false,
        };
        if !is_free || query.part(labels - 1, 0).len() + domain.as_wire().len() > MAX_NAME_LENGTH {
            return None;
        }
        // No name may exist below one that does not (RFC 8020).
        let mut parent = Question::new();
        parent.read_name(query.suffix(labels - 1), 0)?;
        let search = ZoneSearch { query: &parent, qtype: rtype::A, hash: None, entry: None, ..self };
        match search.search_zone(scratch, tie_breaker) {
            SearchResult::NxDomain => None,
            SearchResult::NotReady => Some(SearchResult::NotReady),
            _ => Some(SearchResult::ChallengeAlias { domain }),
        }
    }
}
