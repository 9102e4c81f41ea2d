//! Names and types that exist in a client's view. The regular search decides this, so proofs cannot contradict answers.

use crate::answer::ServiceRecordType;
use crate::answer::search::{SearchResult, ZoneSearch};
use crate::dns::dnssec::NameClass;
use crate::dns::names::NameLabels;
use crate::dns::wire::{Question, rtype};
use crate::routing::{Scratch, TieBreaker};
use crate::table::{ClientContext, PinnedTable, Zone};

/// Stores the types of the name for which `search` has found no data in `types`.
///
/// Resolvers deny all other types without asking, so the list must be complete. It must not have the queried type, which
/// may have appeared since the search.
pub fn collect_types(
    search: ZoneSearch<'_, '_, '_>,
    scratch: &mut Scratch,
    tie_breaker: &mut TieBreaker<'_>,
    types: &mut Vec<u16>,
) {
    let ZoneSearch { table, zone, query, qtype, .. } = search;
    types.clear();
    types.extend(zone.node(query.name()).into_iter().flat_map(|node| node.rrsets.types()));
    let certain = types.len();
    types.extend(ServiceRecordType::numbers().chain(zone.wildcard_types.iter().copied()));
    // `_explain` and `_acme-challenge` have generated TXT records.
    types.extend((query.name().get(1) == Some(&b'_')).then_some(rtype::TXT));
    let has_challenge =
        || zone.accepts_updates && table.challenges().get(query.name()).is_some_and(|values| !values.is_empty());
    let mut index = 0;
    types.retain(|&rtype| {
        index += 1;
        let mut is_found = || match (ZoneSearch { qtype: rtype, ..search }).run(scratch, tie_breaker) {
            SearchResult::Static { rrset, .. } => rrset.rtype() == rtype,
            SearchResult::Service { .. } | SearchResult::Explanation { .. } | SearchResult::Unlisted => true,
            _ => false,
        };
        // A wildcard or another of several equal clusters can have an alias, but this answer has none.
        rtype != qtype
            && rtype != rtype::CNAME
            && (index <= certain || rtype == rtype::TXT && has_challenge() || is_found())
    });
}

/// Returns the number of labels of the longest ancestor that exists, or may exist, of a name that does not.
pub fn closest_encloser(
    search: ZoneSearch<'_, '_, '_>,
    scratch: &mut Scratch,
    tie_breaker: &mut TieBreaker<'_>,
) -> usize {
    let ZoneSearch { table, zone, query, .. } = search;
    let mut ancestor = Question::new();
    let exists = |labels: &usize| {
        ancestor.read_name(query.suffix(*labels), 0).expect("a suffix of a name is a name");
        let search = ZoneSearch { query: &ancestor, qtype: rtype::A, hash: None, entry: None, ..search };
        !matches!(search.run(scratch, tie_breaker), SearchResult::NxDomain)
            || zone.accepts_updates && table.challenges().get(ancestor.name()).is_some()
    };
    // From the apex downwards, so that the work does not depend on the length of the question.
    (zone.label_count() + 1..query.label_count()).take_while(exists).last().unwrap_or(zone.label_count())
}

/// Returns the priority of a name that exists or matches a wildcard, or of the owner that denies a wildcard.
#[cold]
pub fn classify(table: &PinnedTable<'_>, zone: &Zone, client_context: ClientContext<'_>, owner: &[u8]) -> NameClass {
    // Each encloser has one denial of its wildcard, so that record is as frequent as the encloser.
    let name = owner.strip_prefix(b"\x02)\xFF").unwrap_or(owner);
    let relative = |name: &[u8]| name.len().saturating_sub(zone.apex().as_wire().len());
    let is_service = |name: &[u8]| {
        let relative = &name[..relative(name)];
        !relative.is_empty() && table.service(table.hash_name(zone, relative), zone, relative).is_some()
    };
    // The names of ports, clusters and pods have up to two more labels than their service. Only a wildcard of the zone file
    // can make other names exist there. The wildcards of host names have no such limit.
    let ancestors = NameLabels::new(name).take(2).scan(name, |rest, label| {
        *rest = &rest[1 + label.len()..];
        Some(*rest)
    });
    let has_wildcard = |parent: &[u8]| zone.node(&[b"\x01*", parent].concat()).is_some();
    let is_below_service = !zone.has_hosts() && ancestors.take_while(|parent| !has_wildcard(parent)).any(is_service);
    let is_challenge = zone.accepts_updates && table.challenges().get(name).is_some();
    let relative = &name[..relative(name)];
    let has_names_below = || table.has_namespace(zone, if zone.has_hosts() { name } else { relative }, client_context);
    match relative.is_empty()
        || zone.node(name).is_some()
        || is_service(name)
        || is_challenge
        || is_below_service
        || has_names_below()
    {
        true => NameClass::Stored,
        false => NameClass::Invented,
    }
}
