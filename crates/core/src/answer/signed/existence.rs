//! Names and types that exist in a client's view. The regular search decides this, so proofs cannot contradict answers.

use crate::answer::ServiceRecordType;
use crate::answer::search::{SearchResult, ZoneSearch};
use crate::dns::dnssec::NameClass;
use crate::dns::names::NameLabels;
use crate::dns::wire::{Question, rtype};
use crate::routing::{Scratch, TieBreaker};
use crate::table::{ClientContext, PinnedTable, Zone};

/// Label `)\255` in wire form. It sorts just before `*`, so it starts the owner of the record that denies a wildcard.
const LABEL_BEFORE_WILDCARD: &[u8; 3] = b"\x02)\xFF";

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
    let ZoneSearch { zone, query, qtype, .. } = search;
    types.clear();
    if let Some(node) = zone.node(query.name()) {
        types.extend(node.rrsets.types().filter(|rtype| may_be_listed(*rtype, qtype)));
    }

    // `_explain` and `_acme-challenge` have generated TXT records.
    let generated_txt = (query.name().get(1) == Some(&b'_')).then_some(rtype::TXT);
    let possible = ServiceRecordType::numbers().chain(zone.wildcard_types.iter().copied()).chain(generated_txt);
    for rtype in possible.filter(|rtype| may_be_listed(*rtype, qtype)) {
        if has_records(ZoneSearch { qtype: rtype, ..search }, scratch, tie_breaker) {
            types.push(rtype);
        }
    }
}

/// Reports whether the denial of `qtype` may list `rtype`.
fn may_be_listed(rtype: u16, qtype: u16) -> bool {
    // A wildcard or another of several equal clusters can have an alias, but this answer has none.
    rtype != qtype && rtype != rtype::CNAME
}

/// Reports whether the name of `search` has records of its type.
fn has_records(search: ZoneSearch<'_, '_, '_>, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> bool {
    let ZoneSearch { table, zone, query, qtype, .. } = search;
    let has_acme_challenge = qtype == rtype::TXT
        && zone.accepts_updates
        && table.challenges().get(query.name()).is_some_and(|values| !values.is_empty());
    if has_acme_challenge {
        return true;
    }
    match search.run(scratch, tie_breaker) {
        SearchResult::Static { rrset, .. } => rrset.rtype() == qtype,
        SearchResult::Service { .. } | SearchResult::Explanation { .. } | SearchResult::Unlisted => true,
        _ => false,
    }
}

/// Returns the number of labels of the longest ancestor that exists, or may exist, of a name that does not.
pub fn closest_encloser(
    search: ZoneSearch<'_, '_, '_>,
    scratch: &mut Scratch,
    tie_breaker: &mut TieBreaker<'_>,
) -> usize {
    let ZoneSearch { table, zone, query, .. } = search;
    let mut ancestor = Question::new();
    let mut encloser = zone.label_count();
    // From the apex downwards, so that the work does not depend on the length of the question.
    for labels in zone.label_count() + 1..query.label_count() {
        ancestor.read_name(query.suffix(labels), 0).expect("a suffix of a name is a name");
        let search = ZoneSearch { query: &ancestor, qtype: rtype::A, hash: None, entry: None, ..search };
        let exists = !matches!(search.run(scratch, tie_breaker), SearchResult::NxDomain)
            || zone.accepts_updates && table.challenges().get(ancestor.name()).is_some();
        if !exists {
            break;
        }
        encloser = labels;
    }
    encloser
}

/// Returns the priority of `owner` in the cache of signatures and in the budget for signing. Names from the zone file or
/// the clusters are [`NameClass::Stored`]. The others are [`NameClass::Invented`]: clients can make up any number of them.
///
/// `owner` exists, matches a wildcard, or owns the record that denies a wildcard.
#[cold]
pub fn classify(table: &PinnedTable<'_>, zone: &Zone, client_context: ClientContext<'_>, owner: &[u8]) -> NameClass {
    // There is only one denial of `*.NAME` for each NAME, whatever clients ask. It therefore gets the class of NAME.
    let name = owner.strip_prefix(LABEL_BEFORE_WILDCARD).unwrap_or(owner);
    let relative = without_apex(name, zone);
    // Only services have names of ports, clusters and pods below them. A zone with `schema: hosts` has none.
    let is_below_service = !zone.has_hosts() && is_below_service(table, zone, name);
    let is_acme_challenge = zone.accepts_updates && table.challenges().get(name).is_some();
    let is_stored = relative.is_empty()
        || zone.node(name).is_some()
        || is_service(table, zone, name)
        || is_acme_challenge
        || is_below_service
        || table.has_namespace(zone, if zone.has_hosts() { name } else { relative }, client_context);
    if is_stored { NameClass::Stored } else { NameClass::Invented }
}

/// Returns the labels of `name` before the apex. The result is empty for the apex and its ancestors.
fn without_apex<'n>(name: &'n [u8], zone: &Zone) -> &'n [u8] {
    &name[..name.len().saturating_sub(zone.apex().as_wire().len())]
}

/// Reports whether a service or host name has the absolute `name`, in any view.
fn is_service(table: &PinnedTable<'_>, zone: &Zone, name: &[u8]) -> bool {
    let relative = without_apex(name, zone);
    !relative.is_empty() && table.service(table.hash_name(zone, relative), zone, relative).is_some()
}

/// Reports whether an existing `name` is that of a port, cluster or pod.
///
/// These have up to two more labels than their service. Only a wildcard of the zone file can make other names exist there.
/// The wildcards of host names have no such limit, so the zone must not have host names.
fn is_below_service(table: &PinnedTable<'_>, zone: &Zone, name: &[u8]) -> bool {
    let mut ancestor = name;
    for label in NameLabels::new(name).take(2) {
        ancestor = &ancestor[1 + label.len()..];
        let has_wildcard = zone.node(&[b"\x01*", ancestor].concat()).is_some();
        if has_wildcard {
            return false;
        }
        if is_service(table, zone, ancestor) {
            return true;
        }
    }
    false
}
