//! Search in zones with the schema `hosts`. Host names have any number of labels, and can be wildcards.
//!
//! The zone file and the host names form one tree, in which RFC 4592 applies: a wildcard only matches names below
//! the closest encloser, whichever of both sources has it.

use super::{SearchResult, ZoneSearch, first_label, match_static};
use crate::answer::service::look_up_service;
use crate::dns::names::{MAX_NAME_LENGTH, NameLabels};
use crate::dns::wire::{Question, rtype};
use crate::model::is_label;
use crate::routing::{Scratch, ServiceView, TieBreaker};
use crate::table::{ClientContext, PinnedTable, ServiceEntry, StaticMatch, Zone, ZoneNode};

/// Maximum number of labels with an underscore before a host name, as in `_8443._https`.
const MAX_ATTRIBUTE_LABELS: usize = 2;

/// Lookup of names for one query, in a zone that serves the host names of Ingresses and routes. The methods take a label
/// count that selects a suffix of the queried name: for `a.example.com`, 2 means `example.com`.
#[derive(Clone, Copy)]
pub(in crate::answer) struct HostTree<'a, 't, 'q> {
    pub table: &'a PinnedTable<'t>,
    pub zone: &'a Zone,
    pub client_context: ClientContext<'a>,
    pub query: &'q Question,
}

/// Result of looking up a name that exists: its records from the zone file, and its data from Ingresses and routes. Both
/// are `None` for an empty non-terminal, which exists only because there are names below it.
#[derive(Clone, Copy)]
pub(in crate::answer) struct HostNode<'a> {
    pub static_node: Option<&'a ZoneNode>,
    pub entry: Option<ServiceEntry<'a>>,
    pub is_wildcard: bool,
    /// Number of labels that the name has in common with the query: for a wildcard, those after the `*`.
    pub labels: usize,
}

impl<'a> HostTree<'a, '_, '_> {
    /// Returns the records of the name formed by the query's last `labels` labels, or of a wildcard that matches it.
    pub fn find(self, labels: usize) -> Option<HostNode<'a>> {
        if let Some(node) = self.exact(labels) {
            return Some(node);
        }
        // From the apex downwards, so that the work does not depend on the length of the question.
        let apex_labels = self.zone.label_count();
        let encloser = (apex_labels + 1..labels).take_while(|n| self.exact(*n).is_some()).last().unwrap_or(apex_labels);
        let mut buffer = [0; MAX_NAME_LENGTH];
        let below_apex = self.query.part(encloser, apex_labels);
        // The question has at least one more label than the encloser, so the wildcard's name fits.
        let name = &mut buffer[..2 + below_apex.len()];
        name[..2].copy_from_slice(b"\x01*");
        name[2..].copy_from_slice(below_apex);
        let static_node = self.zone.wildcard(self.query, encloser);
        let entry = self.entry(name);
        (static_node.is_some() || entry.is_some()).then_some(HostNode {
            static_node,
            entry,
            is_wildcard: true,
            labels: encloser,
        })
    }

    /// Returns the number of labels of the queried name, not counting leading labels such as `_443` (RFC 8552).
    pub fn host_labels(self) -> usize {
        let below_apex = (self.zone.label_count() + 1..=self.query.label_count()).rev();
        let attributes = below_apex
            .take(MAX_ATTRIBUTE_LABELS)
            .take_while(|labels| first_label(self.query, *labels).starts_with(b"_"));
        self.query.label_count() - attributes.count()
    }

    fn exact(self, labels: usize) -> Option<HostNode<'a>> {
        let HostTree { table, zone, client_context, query } = self;
        let static_node = zone.node(query.suffix(labels));
        let entry = self.entry(query.part(labels, zone.label_count()));
        let exists = static_node.is_some()
            || entry.is_some()
            || table.has_names_below(zone, query.suffix(labels), client_context);
        exists.then_some(HostNode { static_node, entry, is_wildcard: false, labels })
    }

    /// Returns the table entry of a host name (`name` lacks the zone's suffix), if the client's view contains it.
    fn entry(self, name: &[u8]) -> Option<ServiceEntry<'a>> {
        let entry = self.table.service(self.table.hash_name(self.zone, name), self.zone, name)?.complete();
        entry.is_visible_from(self.client_context.proximities()).then_some(entry)
    }
}

impl<'a> ZoneSearch<'a, '_, '_> {
    /// Looks up the queried name in the records of the zone file and among the host names of Ingresses and routes.
    // Kept out of line, so that searches in other zones need fewer registers.
    #[inline(never)]
    pub(super) fn search_hosts(self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> SearchResult<'a> {
        let ZoneSearch { table, zone, client_context, query, qtype, .. } = self;
        match zone.search_static(query, qtype == rtype::DS) {
            StaticMatch::ZoneCut { node, labels, mandatory_glue } => {
                return SearchResult::Referral { node, labels, mandatory_glue };
            }
            StaticMatch::Dname { node, labels } => return SearchResult::Dname { node, labels },
            StaticMatch::Exact(_) | StaticMatch::ClosestEncloser { .. } => {}
        }

        let tree = HostTree { table, zone, client_context, query };
        let labels = query.label_count();
        let host_labels = tree.host_labels();
        let may_be_unsynced =
            table.has_unsynced_clusters() && NameLabels::new(query.prefix(zone.label_count())).all(is_label);
        let found = tree.find(labels);
        let exact_node = found.filter(|node| !node.is_wildcard).and_then(|node| node.static_node);
        if let Some(result) = exact_node.and_then(|node| match_static(node, qtype)) {
            return result;
        }

        // A name such as `_8443._https.HOST` can belong to the entry of its host name.
        if host_labels < labels
            && let Some(host) = tree.find(host_labels)
            && let Some(result) = self.search_host_entry(host, host_labels, scratch, tie_breaker)
        {
            return result;
        }

        let Some(node) = found else {
            return if may_be_unsynced { SearchResult::NotReady } else { SearchResult::NxDomain };
        };
        let wildcard_node = node.static_node.filter(|_| node.is_wildcard);
        if let Some(result) = wildcard_node.and_then(|node| match_static(node, qtype)) {
            return result.with_short_ttl(may_be_unsynced, zone);
        }
        // The HTTPS records of a wildcard are for port 443, so they must not answer for `_PORT._https`.
        let is_other_binding = host_labels < labels && qtype == rtype::HTTPS;
        let result = if is_other_binding { None } else { self.search_host_entry(node, labels, scratch, tie_breaker) };
        result.unwrap_or(SearchResult::NoData { pending: may_be_unsynced })
    }

    /// Looks up the queried name in the table entry of `node`, whose host name is the query's last `labels` labels. Returns
    /// `None` if the entry lacks the name, or if the zone file replaces the entry.
    #[inline]
    fn search_host_entry(
        &self,
        node: HostNode<'a>,
        labels: usize,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> Option<SearchResult<'a>> {
        let entry = node.entry?;
        if node.static_node.is_some_and(ZoneNode::replaces_service) {
            return None;
        }
        let view = ServiceView::new(self.table, entry, self.zone, self.client_context);
        let lookup = look_up_service(&view, self.query.prefix(labels), self.qtype, scratch, tie_breaker)?;
        // The zone file's records only concern the host name itself.
        let static_node = if labels == self.query.label_count() { node.static_node } else { None };
        self.service_result(lookup, entry, labels, static_node)
    }
}
