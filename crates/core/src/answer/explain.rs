//! Explanation of a service's answers for people. Queries do not use this module.

use std::net::{IpAddr, Ipv4Addr};

use super::search::hosts::HostTree;
use super::service::{ServiceLookup, look_up_service};
use crate::dns::names::Name;
use crate::dns::wire::{Question, rtype};
use crate::ladder::Standing;
use crate::location::DistanceRank;
use crate::model::{ClusterId, FederatedKey, View};
use crate::random::Random;
use crate::routing::{
    Band, CandidateRole, CandidateRoles, ExpectedMove, Omission, Scratch, ServiceView, TieBreaker, VisibleCandidate,
};
use crate::table::entry::flag;
use crate::table::{
    ClientAddress, ClientContext, MIN_TTL, PinnedTable, Publisher, ServiceEntry, StaticMatch, Zone, ZoneNode,
};

/// One cluster that has the service (a candidate for answers), with its role in the answers to one client.
#[derive(Debug, Clone, PartialEq)]
pub struct CandidateExplanation {
    pub cluster: ClusterId,
    /// Name of the cluster. The id in `cluster` can belong to another cluster in a newer configuration.
    pub name: String,
    pub headless: bool,
    /// True if the candidate is a ServiceImport of this cluster.
    pub import: bool,
    pub ready: bool,
    /// Configured weight; 0 means that the candidate is drained.
    pub weight: u16,
    /// True if most services of the cluster became unready at once. Answers then list the cluster behind all others.
    pub mass_unready: bool,
    /// True if the cluster is in a last group of only `addresses`.
    pub is_maintenance_page: bool,
    pub distance: DistanceRank,
    pub role: CandidateRole,
    /// Addresses, weight and health for this client, or `None` if the candidate does not exist in its view.
    pub view: Option<CandidateView>,
}

/// Addresses, weight and health of a service in one cluster, as one client sees them.
#[derive(Debug, Clone, PartialEq)]
pub struct CandidateView {
    pub band: Band,
    pub standing: Standing,
    /// Position in the name's `order` and priorities. Lower groups get the traffic first.
    pub group: u16,
    /// True if `weight` is a share of the group's answers.
    pub has_share: bool,
    /// Weight among the equally preferred candidates, less the shares that load and a gradual drain move away.
    pub weight: u16,
    /// Share of answers that a gradual drain has moved away, in 255ths.
    pub drain_share: u8,
    /// Effect of the cluster's load on the answers for which it is nearest.
    pub load_move: ExpectedMove,
    /// IPv4 addresses, then IPv6 addresses, each in the order in which the record table stores them.
    pub addresses: Vec<IpAddr>,
    /// Host names that are returned as CNAME records instead of the addresses.
    pub aliases: Vec<String>,
    /// `[IPv4, IPv6]`: true if all of the cluster's addresses of that family are down. `addresses` then still lists them.
    /// If only some addresses of a family are down, `addresses` omits those.
    pub down: [bool; 2],
    /// True if the cluster has suspect addresses and none that is up. Answers then list it behind all working ones.
    pub suspect: bool,
    /// True if the cluster's API server is unresponsive. Answers then list the cluster last among equally preferred ones.
    pub unresponsive: bool,
}

impl CandidateView {
    /// Describes the candidate at `index` of `scratch`.
    fn new(entry: ServiceEntry<'_>, scratch: &Scratch, index: usize) -> CandidateView {
        let visible = &scratch.candidates[index];
        let load_move = scratch.expected_move(index);
        let kept_share = visible.undrained_share() * (1.0 - load_move.share);
        CandidateView {
            band: visible.state.band,
            standing: visible.state.standing,
            group: visible.group,
            has_share: visible.has_share,
            weight: (f64::from(visible.weight) * kept_share).ceil() as u16,
            drain_share: visible.drain_share,
            load_move,
            addresses: entry.ip_addresses(visible.addresses).collect(),
            aliases: aliases(entry, visible),
            down: [visible.state.down.ipv4, visible.state.down.ipv6],
            suspect: visible.is_suspect(),
            unresponsive: visible.unresponsive,
        }
    }
}

/// Service as it exists in the client's view.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceExplanation {
    /// Key of the service. If a wildcard has matched the queried name, this is the wildcard.
    pub key: FederatedKey,
    /// Name of the service in the form `SERVICE.NAMESPACE`, or the host name.
    pub name: String,
    /// TTL in seconds.
    pub ttl: u32,
    /// For IPv4 and for IPv6: true if the service's name itself has address records of that family.
    pub families: [bool; 2],
    /// True if the service's own name has no AAAA records, because an available cluster has only IPv4.
    pub withholds_ipv6: bool,
    /// True if the zone file hides the service: it has addresses at this name, or a delegation or DNAME at or above it.
    pub is_static: bool,
    /// True if the service has session affinity.
    pub is_sticky: bool,
    /// Position of the entry of `clients` whose order applies to the client.
    pub clients_entry: Option<usize>,
    /// Scope prefix length for a client subnet (RFC 7871), without the effect of session affinity.
    pub scope: u8,
    /// Clusters that have the service, ordered by cluster ID.
    pub candidates: Vec<CandidateExplanation>,
}

/// Reports whether the queried name exists for this client because of Kubernetes objects. Such names are namespaces,
/// services with their ports, clusters and pods, and host names with their ancestors. The zone file is not considered.
pub fn has_service_name(
    table: &PinnedTable<'_>,
    query: &Question,
    zone: &Zone,
    client_context: ClientContext<'_>,
) -> bool {
    let apex_labels = zone.label_count();
    let (labels, has_names_below) = if zone.has_hosts() {
        let labels = HostTree { table, zone, client_context, query }.host_labels();
        (labels, table.has_names_below(zone, query.name(), client_context))
    } else {
        (apex_labels + 2, table.has_namespace(zone, query.prefix(apex_labels), client_context))
    };
    if has_names_below || query.label_count() < labels {
        return has_names_below;
    }
    let name = query.part(labels, apex_labels);
    let Some(entry) = table.service(table.hash_name(zone, name), zone, name).map(ServiceEntry::complete) else {
        return false;
    };
    let client = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    let mut tie_breaker = TieBreaker { random: &mut Random::new(0), client };
    let prefix = query.prefix(labels);
    let service_view = ServiceView::new(table, entry, zone, client_context);
    let found = look_up_service(&service_view, prefix, rtype::A, &mut Scratch::new(), &mut tie_breaker);
    !matches!(found, None | Some(ServiceLookup::NotFound))
}

/// Returns the service at or above the queried name with all its candidates, or `None` if there is none.
pub fn explain_service(
    table: &PinnedTable<'_>,
    query: &Question,
    zone: &Zone,
    client_context: ClientContext<'_>,
) -> Option<ServiceExplanation> {
    let (key, entry, is_replaced) = find_entry(table, query, zone, client_context)?;
    let service_view = ServiceView::new(table, entry, zone, client_context);
    let mut scratch = Scratch::new();
    let mut gathered = Vec::new();
    service_view.gather_with(&mut scratch, || u8::MAX, |candidate, index| gathered.push((candidate, index)));
    let roles = CandidateRoles::new(&service_view, &scratch);
    let is_static = match zone.search_static(query, false) {
        StaticMatch::Exact(node) => node.replaces_service(),
        StaticMatch::ZoneCut { .. } | StaticMatch::Dname { .. } => true,
        StaticMatch::ClosestEncloser { .. } => is_replaced,
    };

    let mut candidates = Vec::new();
    for (candidate, index) in gathered {
        let cluster = candidate.cluster();
        let cluster_state = &table.cluster_states()[cluster.index()];
        let visible = index.map(|index| &scratch.candidates[index]);
        let role = match visible {
            _ if is_static => CandidateRole::omitted(Omission::ZoneFile),
            Ok(visible) => roles.of(visible),
            Err(reason) => CandidateRole::omitted(reason),
        };
        candidates.push(CandidateExplanation {
            cluster,
            name: cluster_state.name.to_string(),
            headless: candidate.has(flag::HEADLESS),
            import: candidate.has(flag::IMPORT),
            role,
            ready: candidate.is_ready(),
            weight: candidate.weight(),
            mass_unready: cluster_state.is_mass_unready(),
            is_maintenance_page: candidate.is_maintenance_page(),
            distance: client_context.proximities()[cluster.index()].distance,
            view: index.ok().map(|index| CandidateView::new(entry, &scratch, index)),
        });
    }

    let nearest = candidates.iter().filter(|candidate| candidate.role.band == Ok(1));
    let can_move = nearest.filter_map(|candidate| candidate.view.as_ref()).any(|view| view.load_move.share > 0.0);
    let (has_ipv4, has_ipv6) = scratch.summary.families(zone.policy.families);
    Some(ServiceExplanation {
        is_static,
        is_sticky: entry.settings().is_some_and(|settings| settings.sticky),
        name: key.as_service().map_or_else(|| key.to_string(), |key| format!("{}.{}", key.name, key.namespace)),
        key,
        ttl: if can_move { service_view.ttl.min(MIN_TTL) } else { service_view.ttl },
        families: [has_ipv4, has_ipv6],
        withholds_ipv6: scratch.summary.withholds_ipv6(zone.policy.families),
        clients_entry: entry.client_rule(client_context.selectors()).map(|(position, _)| position),
        scope: client_context.scope_for(entry),
        candidates,
    })
}

/// Returns the effect of load on the answers of `cluster` for a name: one for each zone and each order in which the cluster
/// gets traffic. If the load `is_autoscaled`, zones with `autoscalers: false` do not count.
pub(crate) fn expected_moves(
    publisher: &Publisher,
    key: &FederatedKey,
    cluster: ClusterId,
    is_autoscaled: bool,
) -> Vec<ExpectedMove> {
    let config = publisher.config();
    let mut entries = publisher.entries(key);
    entries.retain(|(zone, _)| !is_autoscaled || config.zones[zone.config_index].autoscalers);
    let all_selectors = (0..config.client_selectors().len()).map(|bit| 1 << bit);

    let mut moves = Vec::new();
    let mut scratch = Scratch::new();
    publisher.reader().with(|table| {
        for (zone, entry) in entries {
            let selectors = all_selectors.clone().filter(|selectors| entry.client_rule(*selectors).is_some());
            for selectors in selectors.chain([0]) {
                // A Service without a load balancer only has the clients inside its cluster.
                let found = [View::External, View::Internal(cluster)].into_iter().find_map(|view| {
                    let address = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
                    let client =
                        table.client_context(view, || ClientAddress::new(&address, false)).matched_by(selectors);
                    expected_move(&ServiceView::new(table, entry, zone, client), cluster, &mut scratch)
                });
                moves.extend(found);
            }
        }
    });
    moves
}

/// Returns the effect of load on the answers of `cluster` in one view; `None` if the cluster gets no traffic in it.
fn expected_move(view: &ServiceView<'_>, cluster: ClusterId, scratch: &mut Scratch) -> Option<ExpectedMove> {
    view.gather(scratch, || u8::MAX);
    let selection = scratch.alias_selection();
    let mut candidates = scratch.candidates.iter();
    let index = candidates.position(|candidate| candidate.cluster == cluster && selection.is_best(&candidate.state))?;
    Some(scratch.expected_move(index))
}

/// Returns the key and the table entry of the service or host name that matches the query. The flag is true if it is a
/// wildcard, and the zone file overrides it with a wildcard of its own.
fn find_entry<'a>(
    table: &'a PinnedTable<'_>,
    query: &Question,
    zone: &'a Zone,
    client_context: ClientContext<'a>,
) -> Option<(FederatedKey, ServiceEntry<'a>, bool)> {
    let labels = if zone.has_hosts() {
        let tree = HostTree { table, zone, client_context, query };
        if let Some(found) = find_visible_host(tree) {
            return Some(found);
        }
        // An entry that only other views have explains why the name does not exist.
        tree.host_labels()
    } else {
        let labels = zone.label_count() + 2;
        if !zone.has_services() || table.refuses(zone, client_context) || query.label_count() < labels {
            return None;
        }
        labels
    };
    let name = query.part(labels, zone.label_count());
    let entry = table.service(table.hash_name(zone, name), zone, name)?.complete();
    Some((zone.service_key(name)?, entry, false))
}

/// Returns the same as [`find_entry`] for a host name or wildcard that exists in the client's view.
fn find_visible_host<'a>(tree: HostTree<'a, '_, '_>) -> Option<(FederatedKey, ServiceEntry<'a>, bool)> {
    let HostTree { zone, query, .. } = tree;
    let node = tree.find(tree.host_labels())?;
    let entry = node.entry?;
    let prefix = if node.is_wildcard { &b"\x01*"[..] } else { &[] };
    let key = zone.service_key(&[prefix, query.part(node.labels, zone.label_count())].concat())?;
    Some((key, entry, node.static_node.is_some_and(ZoneNode::replaces_service)))
}

/// Returns the host names of a candidate's load balancers, as text with a final dot.
fn aliases(entry: ServiceEntry<'_>, visible: &VisibleCandidate) -> Vec<String> {
    let names = visible.aliases.into_iter().flat_map(|end| entry.aliases(end));
    names.filter_map(|name| Some(Name::from_wire(name).ok()?.to_string())).collect()
}
