//! Search for a name and type among the static data, the services and the wildcards of a zone.

mod acme;
pub(super) mod hosts;

use std::net::IpAddr;

use super::service::explanation::EXPLAIN_LABEL;
use super::service::{ServiceLookup, ServiceRrset, look_up_service};
use crate::dns::names::{Name, NameLabels};
use crate::dns::wire::{Question, rtype};
use crate::model::{Protocol, is_label};
use crate::routing::{Scratch, ServiceView, TieBreaker};
use crate::table::{
    ClientContext, NameHash, PinnedTable, PreparedRrset, PreparedRrsets, ServiceEntry, StaticMatch, Zone, ZoneNode,
};

/// Search for a name and type in one zone, for one client.
#[derive(Clone, Copy)]
pub(super) struct ZoneSearch<'a, 't, 'q> {
    pub(super) table: &'a PinnedTable<'t>,
    pub(super) zone: &'a Zone,
    pub(super) client_context: ClientContext<'a>,
    /// Address of the client.
    pub(super) address: IpAddr,
    pub(super) query: &'q Question,
    pub(super) qtype: u16,
    /// Lookup hash of `SERVICE.NAMESPACE` in the queried name, if the caller has already computed it.
    pub(super) hash: Option<NameHash>,
    /// Table entry of the service in the question, if it was already looked up.
    pub(super) entry: Option<ServiceEntry<'a>>,
}

/// Result of searching a zone for a name and type.
pub(super) enum SearchResult<'a> {
    /// RRset of the zone file.
    Static {
        rrsets: &'a PreparedRrsets,
        rrset: &'a PreparedRrset,
        /// Upper limit of the TTL in seconds.
        max_ttl: Option<u32>,
    },
    /// RRset of a service. `labels` is the number of labels of `SERVICE.NAMESPACE.ZONE` or of the host name.
    Service {
        entry: ServiceEntry<'a>,
        rrset: ServiceRrset<'a>,
        labels: usize,
    },
    /// TXT records that explain how the service's answers are chosen.
    Explanation {
        entry: ServiceEntry<'a>,
    },
    /// The name exists, but has no records of this type. With `pending`, such records may appear soon, for example when
    /// a service gets its first address. The answer then has the short TTL of NXDOMAIN.
    NoData {
        pending: bool,
    },
    NxDomain,
    /// The queried name is at or below a delegation (zone cut). `labels` is the label count of the delegated name.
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
    /// The queried name is `_acme-challenge.NAME`. The answer is a CNAME to `NAME.DOMAIN`, where `DOMAIN` is `domain`.
    ChallengeAlias {
        domain: &'a Name,
    },
    /// TXT records that ACME clients have stored. The search itself does not look for them.
    Challenges,
    /// The name is unknown, but a cluster whose objects are not loaded yet could have it.
    NotReady,
    /// Only clusters that the name's `order` does not list have addresses.
    Unlisted,
}

impl SearchResult<'_> {
    /// Limits the TTL of an answer from a zone file's wildcard to the TTL of NXDOMAIN, if `may_be_unsynced` is true. In
    /// that case, a cluster that is still loading may have a service with this name, which would soon replace the answer.
    fn with_short_ttl(self, may_be_unsynced: bool, zone: &Zone) -> Self {
        match self {
            SearchResult::NoData { .. } => SearchResult::NoData { pending: may_be_unsynced },
            SearchResult::Static { rrsets, rrset, .. } if may_be_unsynced => {
                SearchResult::Static { rrsets, rrset, max_ttl: Some(zone.nxdomain_ttl()) }
            }
            found => found,
        }
    }
}

impl<'a> ZoneSearch<'a, '_, '_> {
    #[inline]
    pub(super) fn run(self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> SearchResult<'a> {
        if let Some(domain) = self.zone.acme_challenges()
            && let Some(result) = self.search_challenge(domain, scratch, tie_breaker)
        {
            return result;
        }
        self.search_zone(scratch, tie_breaker)
    }

    /// Searches the data of the zone file, then services, then wildcards (RFC 1034 section 4.3.2 step 3).
    #[inline(always)]
    fn search_zone(self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> SearchResult<'a> {
        let ZoneSearch { table, zone, query, qtype, .. } = self;
        let relative_labels = query.label_count() - zone.label_count();
        let mut static_node = None;
        let mut encloser = None;
        // Static data at or above a service's name takes precedence.
        if relative_labels < 2 || zone.has_deep_names() || !zone.has_services() {
            if zone.has_hosts() {
                return self.search_hosts(scratch, tie_breaker);
            }
            match zone.search_static(query, qtype == rtype::DS) {
                StaticMatch::Exact(node) => match match_static(node, qtype) {
                    Some(result) => return result,
                    None => static_node = Some(node),
                },
                StaticMatch::ZoneCut { node, labels, mandatory_glue } => {
                    return SearchResult::Referral { node, labels, mandatory_glue };
                }
                StaticMatch::Dname { node, labels } => return SearchResult::Dname { node, labels },
                StaticMatch::ClosestEncloser { labels } => encloser = Some(labels),
            }
        }

        let mut may_be_unsynced = false;
        let mut service_encloser = 0;
        if zone.has_services() && relative_labels >= 1 {
            may_be_unsynced = table.has_unsynced_clusters() && self.may_be_unsynced();
            match self.search_services(static_node, scratch, tie_breaker) {
                ServiceSearch::Found(result) => return result,
                ServiceSearch::NotFound { encloser_labels } => service_encloser = encloser_labels,
            }
        }

        if zone.has_wildcards() && static_node.is_none() {
            let labels = encloser.unwrap_or_else(|| match zone.search_static(query, false) {
                StaticMatch::ClosestEncloser { labels } => labels,
                StaticMatch::Exact(_) | StaticMatch::ZoneCut { .. } | StaticMatch::Dname { .. } => zone.label_count(),
            });
            if let Some(node) = zone.wildcard(query, labels.max(service_encloser)) {
                let result = match_static(node, qtype).unwrap_or(SearchResult::NoData { pending: false });
                return result.with_short_ttl(may_be_unsynced, zone);
            }
        }

        // Nothing has matched, so the answer is negative.
        if may_be_unsynced && relative_labels == 1 {
            return SearchResult::NoData { pending: false };
        }
        if static_node.is_some_and(ZoneNode::has_rrsets) {
            return SearchResult::NoData { pending: may_be_unsynced };
        }
        if may_be_unsynced && !self.is_port_of_known_service(scratch, tie_breaker) {
            return SearchResult::NotReady;
        }
        if static_node.is_some() { SearchResult::NoData { pending: false } } else { SearchResult::NxDomain }
    }

    /// Reports whether the queried name could belong to a service in a cluster whose objects are still loading. Call it
    /// before searching for the service. Otherwise, a cluster could finish loading between the failed search and this
    /// check, and an existing name would get NXDOMAIN.
    #[cold]
    fn may_be_unsynced(self) -> bool {
        let ZoneSearch { table, zone, query, .. } = self;
        let apex_labels = zone.label_count();
        let label_count = query.label_count();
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

    /// Reports whether the query is for a port (`_port._proto.SERVICE.NAMESPACE`) of a service that is already known. If
    /// so, a missing port gets NXDOMAIN even while clusters are loading, because they usually have the same ports.
    #[cold]
    fn is_port_of_known_service(self, scratch: &mut Scratch, tie_breaker: &mut TieBreaker<'_>) -> bool {
        let ZoneSearch { table, zone, client_context, query, .. } = self;
        let apex_labels = zone.label_count();
        let labels = zone.label_count() + 2;
        if query.label_count() == labels || Protocol::from_label(first_label(query, labels + 1)).is_none() {
            return false;
        }
        let name = query.part(labels, apex_labels);
        let entry = table.service(table.hash_name(zone, name), zone, name).map(ServiceEntry::complete);
        entry.is_some_and(|entry| {
            let service_view = ServiceView::new(table, entry, zone, client_context);
            look_up_service(&service_view, &[], rtype::A, scratch, tie_breaker).is_some()
        })
    }

    /// Converts `lookup`, the records found in the service `entry`, to a search result; `None` if the name does not exist.
    /// `labels` is the label count of the service's name. `static_node` has the zone file's records for the queried name.
    #[inline(always)]
    fn service_result(
        self,
        lookup: ServiceLookup<'a>,
        entry: ServiceEntry<'a>,
        labels: usize,
        static_node: Option<&ZoneNode>,
    ) -> Option<SearchResult<'a>> {
        Some(match lookup {
            // A name with a CNAME record has no other data.
            ServiceLookup::Rrset(rrset) if rrset.is_alias() && static_node.is_some_and(ZoneNode::has_rrsets) => {
                SearchResult::NoData { pending: false }
            }
            ServiceLookup::Rrset(rrset) => SearchResult::Service { entry, rrset, labels },
            ServiceLookup::NoData { pending } => SearchResult::NoData { pending },
            ServiceLookup::Unlisted => SearchResult::Unlisted,
            ServiceLookup::NotFound
                if self.query.prefix(labels) == EXPLAIN_LABEL && self.table.allows_explain(self.address) =>
            {
                match self.qtype {
                    rtype::TXT | rtype::ANY => SearchResult::Explanation { entry },
                    _ => SearchResult::NoData { pending: false },
                }
            }
            ServiceLookup::NotFound => return None,
        })
    }

    /// Searches the services of the zone.
    #[inline(always)]
    fn search_services(
        self,
        static_node: Option<&ZoneNode>,
        scratch: &mut Scratch,
        tie_breaker: &mut TieBreaker<'_>,
    ) -> ServiceSearch<'a> {
        let ZoneSearch { table, zone, client_context, query, qtype, hash, entry, .. } = self;
        let apex_labels = zone.label_count();
        let hash = hash.or_else(|| Some(table.hash_name(zone, query.between(service_part(zone, query)?))));
        let Some(hash) = hash else {
            // The name has only one label before the apex, so it can only be a namespace.
            let namespace_exists = table.has_namespace(zone, query.prefix(apex_labels), client_context);
            return if namespace_exists {
                ServiceSearch::Found(SearchResult::NoData { pending: false })
            } else {
                ServiceSearch::NotFound { encloser_labels: apex_labels }
            };
        };

        let labels = apex_labels + 2;
        let entry =
            entry.or_else(|| table.service(hash, zone, query.part(labels, apex_labels))).map(ServiceEntry::complete);
        let service = entry.map(|entry| (entry, ServiceView::new(table, entry, zone, client_context)));
        if let Some((entry, service_view)) = service
            && let Some(result) = look_up_service(&service_view, query.prefix(labels), qtype, scratch, tie_breaker)
        {
            if let Some(result) = self.service_result(result, entry, labels, static_node) {
                return ServiceSearch::Found(result);
            }
            // The names of protocols and clusters are below that of the service, and those of ports and pods below
            // them.
            let deepest = if zone.has_wildcards() { query.label_count().min(labels + 3) } else { 0 };
            let existing = (labels + 1..deepest).rev().find(|count| {
                let found = look_up_service(&service_view, query.part(*count, labels), qtype, scratch, tie_breaker);
                !matches!(found, None | Some(ServiceLookup::NotFound))
            });
            let encloser_labels = existing.unwrap_or(labels);
            return ServiceSearch::NotFound { encloser_labels };
        }

        // The difference only matters for wildcards.
        let namespace_exists =
            zone.has_wildcards() && table.has_namespace(zone, query.part(apex_labels + 1, apex_labels), client_context);
        ServiceSearch::NotFound { encloser_labels: apex_labels + usize::from(namespace_exists) }
    }
}

/// Answers from the zone file's records at `node`: the RRset of `qtype`, else a CNAME. Without either, the result is NODATA
/// if the node overrides services of the same name (as A records do). Otherwise it is `None`: search the services next.
fn match_static(node: &ZoneNode, qtype: u16) -> Option<SearchResult<'_>> {
    match node.rrsets.find(qtype, qtype == rtype::ANY).or_else(|| node.rrsets.find(rtype::CNAME, false)) {
        Some(rrset) => Some(SearchResult::Static { rrsets: &node.rrsets, rrset, max_ttl: None }),
        None => node.replaces_service().then_some(SearchResult::NoData { pending: false }),
    }
}

/// Result of searching a zone's services.
enum ServiceSearch<'a> {
    Found(SearchResult<'a>),
    /// No service has the name. `encloser_labels` is the label count of the name's longest existing ancestor, such as
    /// `NAMESPACE.ZONE`. It selects the wildcard that applies (RFC 4592), so it is exact only in zones with wildcards.
    NotFound {
        encloser_labels: usize,
    },
}

/// Returns the start and end offsets of the labels `SERVICE.NAMESPACE` in the queried name, or `None` if that name is
/// neither a service's name nor below one.
#[inline]
fn service_part(zone: &Zone, query: &Question) -> Option<[u8; 2]> {
    let apex_labels = zone.label_count();
    let is_service_name = zone.has_services() && query.label_count().saturating_sub(apex_labels) >= 2;
    // Names have at most 255 octets.
    is_service_name.then(|| [query.suffix_at(apex_labels + 2) as u8, query.suffix_at(apex_labels) as u8])
}

/// Returns the label at position `count` of the queried name, counted from the right and starting at 1.
fn first_label(query: &Question, count: usize) -> &[u8] {
    NameLabels::new(query.suffix(count)).next().unwrap_or_default()
}
