//! A service in the view of one client: the visible candidates and their bands.

use std::hint::cold_path;

use super::candidate::{SUSPECT_PENALTY, UNRESPONSIVE_PENALTY};
use super::group::keep_active_group;
use super::moves::LoadedCandidate;
use super::order::{AddressOrder, WeightedAddress};
use super::selection::CandidateSummary;
use super::{Band, Omission, Selection, VisibleCandidate};
use crate::defects::defect;
use crate::dns::wire::record::max_rrset_addresses;
use crate::load::LoadShares;
use crate::location::{DistanceRank, Proximity, Selectors};
use crate::model::ClusterId;
use crate::random::Random;
use crate::settings::{FamilyRule, MAX_CLUSTERS};
use crate::table::entry::{CandidateEntry, Host, PortList, ServiceSettings, flag};
use crate::table::{AnswerLimits, ClientContext, ClusterState, MIN_TTL, PinnedTable, ServiceEntry, Zone};

/// Service as one client sees it, from outside or from inside a cluster. The clusters that the client can use are collected
/// in the [`Scratch`], which has room for only one `ServiceView` at a time.
pub struct ServiceView<'a> {
    pub entry: ServiceEntry<'a>,
    /// Distance and reachability of each cluster from this client, indexed by `ClusterId`.
    pub proximities: &'a [Proximity],
    /// Selectors of the key `clients` that match this client.
    selectors: Selectors,
    table: &'a PinnedTable<'a>,
    /// State of each cluster, indexed by `ClusterId`.
    pub cluster_states: &'a [ClusterState],
    /// True if no cluster moves clients by a ClusterLoad, is drained or unresponsive, or lost most of its services.
    pub unimpaired: bool,
    pub families: FamilyRule,
    /// TTL of the service's records in seconds.
    pub ttl: u32,
    pub limits: AnswerLimits,
    /// Maximum number of pods, and of SRV records, in an answer.
    pub max_pods: u16,
    /// True if the client is inside a cluster.
    pub internal: bool,
    /// True if the zone's names follow the DNS specification of Kubernetes Multi-Cluster Services (MCS).
    pub mcs: bool,
    /// True if this is the host name of a route. Unlike a Service, it has no subdomains for ports, clusters and pods.
    pub is_host: bool,
}

impl<'a> ServiceView<'a> {
    #[inline(always)]
    pub fn new(
        table: &'a PinnedTable<'_>,
        entry: ServiceEntry<'a>,
        zone: &Zone,
        client_context: ClientContext<'a>,
    ) -> ServiceView<'a> {
        let mut view = ServiceView::of_compact(table, entry, zone, client_context);
        if let Some(ServiceSettings { ttl, external, internal, .. }) = entry.settings() {
            view.ttl = ttl;
            view.limits = if view.internal { internal } else { external };
        }
        if !view.unimpaired && drain_shortens_ttl(entry, view.cluster_states) {
            view.ttl = view.ttl.min(MIN_TTL);
        }
        view
    }

    /// Returns the view of a compact entry for the fast path, whose answers have the TTL and the limits of their zone.
    #[inline(always)]
    pub fn of_compact(
        table: &'a PinnedTable<'_>,
        entry: ServiceEntry<'a>,
        zone: &Zone,
        client_context: ClientContext<'a>,
    ) -> ServiceView<'a> {
        let policy = &zone.policy;
        let ttl = policy.ttl;
        let limits = if client_context.is_internal() { policy.internal } else { policy.external };
        ServiceView {
            entry,
            proximities: client_context.proximities(),
            selectors: client_context.selectors(),
            table,
            cluster_states: table.cluster_states(),
            unimpaired: table.is_unimpaired(),
            families: policy.families,
            ttl,
            limits,
            max_pods: policy.max_pods,
            internal: client_context.is_internal(),
            mcs: zone.is_mcs(),
            is_host: zone.has_hosts(),
        }
    }

    /// Fills `scratch` with the candidates: the service's clusters that are visible to this client. Returns false if there
    /// are none, which means that the service does not exist.
    ///
    /// `draw` returns a random number below 255. It is only called during a gradual drain.
    pub fn gather(&self, scratch: &mut Scratch, draw: impl FnOnce() -> u8) -> bool {
        self.gather_with(scratch, draw, |_, _| {})
    }

    /// Fills `scratch` like [`gather`](ServiceView::gather). Passes each candidate to `report`, with its index in
    /// `scratch.candidates` or the reason why it is not visible.
    #[inline(always)]
    pub fn gather_with(
        &self,
        scratch: &mut Scratch,
        draw: impl FnOnce() -> u8,
        mut report: impl FnMut(CandidateEntry, Result<usize, Omission>),
    ) -> bool {
        let candidates = &mut scratch.candidates;
        candidates.clear();
        scratch.loaded.clear();
        let mut summary = CandidateSummary::default();
        let mut has_pods = false;
        let mut has_several_addresses = false;
        let mut max_penalty = 0;
        let mut has_aliases = false;
        let mut has_held = false;
        let mut has_gradual_drain = false;
        let mut has_import = false;
        for mut candidate in self.entry.candidates_for(self.selectors) {
            let cluster = candidate.cluster();
            let proximity = self.proximities[cluster.index()];
            if !candidate.is_for(self.internal) {
                continue;
            }

            // Add the state of the whole cluster, which the entry does not have.
            let mut cluster_load = LoadShares::default();
            let mut unresponsive = false;
            let mut is_held = false;
            let mut drain_share = 0;
            if !self.unimpaired {
                let cluster_state = &self.cluster_states[cluster.index()];
                if cluster_state.has_lost(candidate, self.entry) {
                    continue;
                }
                if cluster_state.is_drained() && !candidate.has(flag::IMPORT) {
                    candidate = candidate.drained();
                }
                if self.table.is_assumed_failed(&cluster_state.name) {
                    candidate = candidate.failed();
                }
                cluster_load = cluster_state.load_shares();
                unresponsive = cluster_state.is_unresponsive();
                is_held = cluster_state.is_mass_unready();
                drain_share = cluster_state.drain_share();
            }

            // Imports are stored first, and a visible one hides all other candidates.
            if has_import || !candidate.is_visible_from(proximity) {
                report(candidate, Err(invisibility(candidate, has_import)));
                continue;
            }
            report(candidate, Ok(candidates.len()));

            max_penalty |= u8::from(unresponsive) * UNRESPONSIVE_PENALTY;
            let mut visible = VisibleCandidate::new(self.entry, candidate, proximity, unresponsive, is_held);
            visible.drain_share = visible.drain_share.max(drain_share);
            summary.add(&visible.state);
            has_several_addresses |= visible.has_several_addresses();
            if candidate.has(flag::PODS) || candidate.has_ingress_details() {
                cold_path();
                has_pods |= visible.pods.is_some();
                max_penalty |= u8::from(visible.suspect != [0; 2]) * SUSPECT_PENALTY;
                has_aliases |= visible.aliases.is_some();
            }
            if candidate.load_shares().has_effect() || cluster_load.has_effect() {
                cold_path();
                let index = candidates.len();
                scratch.loaded.push(LoadedCandidate::new(
                    index,
                    candidate.load_shares(),
                    cluster_load,
                    candidate.weight_percent(),
                ));
            }
            has_held |= is_held;
            has_gradual_drain |= visible.drain_share > 0;
            candidates.push(visible);
            has_import = visible.has(flag::IMPORT);
        }

        if has_gradual_drain {
            apply_gradual_drains(candidates, draw());
        }
        scratch.has_shares = false;
        scratch.has_only_unlisted = false;
        if self.entry.has_groups() {
            let has_active_group = keep_active_group(candidates);
            scratch.has_only_unlisted = !has_active_group || self.awaits_other_clusters();
            scratch.has_shares = apply_shares(candidates);
            if scratch.has_shares && !scratch.loaded.is_empty() {
                ignore_autoscalers(&mut scratch.loaded);
            }
            (summary, has_several_addresses, has_aliases) = summarize_group(candidates);
            has_aliases &= !scratch.has_only_unlisted;
        }
        if has_held {
            move_held_last(candidates, self.cluster_states, &mut summary);
        }
        if max_penalty & SUSPECT_PENALTY != 0 {
            move_suspects_last(candidates, &mut summary);
        }
        if self.internal && summary.has_ipv6() {
            self.keep_client_in_own_cluster(candidates, &mut summary);
        }

        scratch.is_simple = !self.entry.shares_addresses() && !has_pods && !has_several_addresses && max_penalty == 0;
        scratch.has_moves = has_gradual_drain || !scratch.loaded.is_empty();
        scratch.summary = summary;
        scratch.max_penalty = max_penalty;
        scratch.has_several_addresses = has_several_addresses;
        scratch.has_aliases = has_aliases;
        !scratch.candidates.is_empty()
    }

    /// Reports whether only a maintenance page has the name, while the cluster that serves it may be one that is not synced.
    fn awaits_other_clusters(&self) -> bool {
        self.table.has_unsynced_clusters()
            && self.entry.candidates_for(self.selectors).all(CandidateEntry::is_maintenance_page)
    }

    #[inline(always)]
    fn keep_client_in_own_cluster(&self, candidates: &[VisibleCandidate], summary: &mut CandidateSummary) {
        let Some(own_cluster) = candidates.iter().find(|candidate| candidate.keeps_client()) else { return };
        // The families of a gateway's load balancer say nothing about those of the pods that want to reach it.
        if !self.is_host || own_cluster.state.ipv4 && own_cluster.state.ipv6 {
            summary.keep_client_in(&own_cluster.state);
        }
    }

    pub fn cluster_name(&self, cluster: ClusterId) -> &'a [u8] {
        self.cluster_states[cluster.index()].name.as_bytes()
    }

    /// Returns the cluster's name as a label in wire form.
    pub fn cluster_label(&self, cluster: ClusterId) -> &'a [u8] {
        &self.cluster_states[cluster.index()].wire_label
    }

    /// Returns the ports that the service has in one cluster. If the client reaches the pods of a headless service
    /// directly, there is one list per pod. Otherwise the only item is the Service's own port list, with `None` as the pod.
    pub fn port_lists(
        &self,
        candidate: &VisibleCandidate,
    ) -> impl Iterator<Item = (Option<Host<'a>>, PortList<'a>)> + use<'a> {
        let entry = self.entry;
        let hosts = candidate.pods.map(|at| entry.pods(at.get()).hosts()).into_iter().flatten();
        let of_service = candidate.pods.is_none().then(|| (None, entry.ports(candidate.ports)));
        of_service.into_iter().chain(hosts.map(|host| (Some(host), host.ports())))
    }

    /// Returns the TTL. It is short if the answer fails open (includes unavailable clusters), so that clients
    /// soon repeat their queries.
    #[inline]
    pub fn answer_ttl(&self, selection: Selection) -> u32 {
        let ttl = self.ttl;
        if selection.fails_open() { ttl.min(MIN_TTL) } else { ttl }
    }
}

/// Reports whether the drain of a whole cluster gives a name the shortest TTL: the drain is near or gradual, or it leaves
/// only drained clusters that are ready.
#[cold]
fn drain_shortens_ttl(entry: ServiceEntry<'_>, cluster_states: &[ClusterState]) -> bool {
    let mut has_drained = false;
    let mut has_other = false;
    for candidate in entry.candidates().filter(|candidate| !candidate.has(flag::IMPORT)) {
        let state = &cluster_states[candidate.cluster().index()];
        if state.has_short_ttl() {
            return true;
        }
        has_drained |= candidate.is_ready() && state.is_drained();
        has_other |= candidate.is_ready() && !state.is_drained() && candidate.weight() > 0;
    }
    has_drained && !has_other
}

/// Returns the reason why a candidate does not exist for a client. `has_import` is true if the client's cluster has a
/// ServiceImport.
fn invisibility(candidate: CandidateEntry, has_import: bool) -> Omission {
    match (candidate.has(flag::IMPORT), has_import) {
        (true, _) => Omission::ForeignImport,
        (false, true) => Omission::ReplacedByImport,
        (false, false) => Omission::NotExposed,
    }
}

/// Returns the summary of the active group, and whether one of its clusters has several addresses of a family, and has aliases.
fn summarize_group(candidates: &[VisibleCandidate]) -> (CandidateSummary, bool, bool) {
    let mut summary = CandidateSummary::default();
    let mut has_several_addresses = false;
    let mut has_aliases = false;
    for candidate in candidates.iter().filter(|candidate| candidate.state.has_address()) {
        summary.add(&candidate.state);
        has_several_addresses |= candidate.has_several_addresses();
        has_aliases |= candidate.aliases.is_some();
    }
    (summary, has_several_addresses, has_aliases)
}

/// Marks the clusters whose gradual drain moves this answer away. `ticket` is a random number below 255.
#[cold]
fn apply_gradual_drains(candidates: &mut [VisibleCandidate], ticket: u8) {
    for candidate in candidates {
        candidate.is_left = candidate.drain_share > ticket;
    }
}

/// Removes the effect of autoscalers. Shares are an operator's decision, which only a published load may override.
#[cold]
fn ignore_autoscalers(loaded: &mut [LoadedCandidate]) {
    for candidate in loaded.iter_mut().filter(|candidate| candidate.of_name.is_autoscaled) {
        candidate.of_name = LoadShares::default();
    }
}

/// Makes the clusters with shares equally near, except for the client's own. Returns false if the active group has none.
fn apply_shares(candidates: &mut [VisibleCandidate]) -> bool {
    let mut has_shares = false;
    for candidate in candidates.iter_mut().filter(|candidate| candidate.state.has_address() && candidate.has_share) {
        has_shares = true;
        if candidate.state.band != Band::OWN_CLUSTER {
            candidate.state.band = Band::new(DistanceRank::ELSEWHERE);
            // A lost API server is no reason to take the whole share away.
            candidate.unresponsive = false;
        }
    }
    has_shares
}

/// Ranks the clusters in which most services became unready at once behind all others, if there are others.
#[cold]
fn move_held_last(candidates: &mut [VisibleCandidate], states: &[ClusterState], summary: &mut CandidateSummary) {
    let mut with_address = candidates.iter().filter(|candidate| candidate.state.has_address());
    if with_address.all(|candidate| states[candidate.cluster.index()].is_mass_unready()) {
        return;
    }
    for candidate in candidates.iter_mut().filter(|candidate| states[candidate.cluster.index()].is_mass_unready()) {
        candidate.state.band = candidate.state.band.held();
    }
    summary.set_bands(candidates.iter().map(|candidate| &candidate.state));
}

/// Ranks suspect clusters (no probe reaches their addresses) behind all others. They keep their relative order.
#[cold]
fn move_suspects_last(candidates: &mut [VisibleCandidate], summary: &mut CandidateSummary) {
    let others = candidates.iter().filter(|candidate| candidate.state.has_address() && !candidate.is_suspect());
    let Some(last) = others.map(|candidate| candidate.state.band).max() else { return };
    if defect!(SuspectStaysInBand) {
        return;
    }

    // Each band that has a suspect cluster gets a new band after the last one.
    let mut suspect_bands = 0_u128;
    for candidate in candidates.iter().filter(|candidate| candidate.is_suspect()) {
        suspect_bands |= 1 << candidate.state.band.number();
    }
    for candidate in candidates.iter_mut().filter(|candidate| candidate.is_suspect()) {
        let better_bands = (1 << candidate.state.band.number()) - 1;
        let better_suspect_bands = (suspect_bands & better_bands).count_ones() as u8;
        candidate.state.band = last.later_by(1 + better_suspect_bands);
    }
    summary.set_bands(candidates.iter().map(|candidate| &candidate.state));
}

/// Reusable buffers in which the clusters and addresses of one answer are selected and ordered.
pub struct Scratch {
    pub candidates: Vec<VisibleCandidate>,
    pub summary: CandidateSummary,
    /// True if load or a gradual drain may [move clients](ServiceView::move_clients).
    pub has_moves: bool,
    /// Candidates that offer answers because of their load, or that accept such offers.
    pub(super) loaded: Vec<LoadedCandidate>,
    /// True if one of the service's clusters has aliases, which are host names of load balancers.
    pub has_aliases: bool,
    /// True if the active group has shares, so that an answer has the addresses of only one cluster.
    pub(super) has_shares: bool,
    /// True if only clusters that the name's `order` does not list have addresses, or only a maintenance page while
    /// clusters are not synced. The answer is then SERVFAIL.
    pub has_only_unlisted: bool,
    /// True if the answer will be signed. Each different set of records needs a signature, so an answer that cannot have
    /// all records is then one of few fixed subsets.
    pub is_signed: bool,
    /// Order in which this answer lists the addresses within each cluster.
    pub address_order: AddressOrder,
    /// True if equally preferred clusters have equally good addresses, which allows faster code. False with pods, suspect
    /// or unresponsive clusters, addresses that clusters share, or several addresses of one family in a cluster.
    pub(super) is_simple: bool,
    /// Upper bound for the [penalty](VisibleCandidate::penalty) of any cluster. A penalty moves a cluster behind equally
    /// preferred ones; it is 0 unless the cluster fails probes or its API server is unresponsive.
    pub(super) max_penalty: u8,
    /// True if one of the service's clusters has several IPv4 or several IPv6 addresses.
    pub(super) has_several_addresses: bool,
    pub(super) addresses: Vec<WeightedAddress>,
}

impl Scratch {
    pub fn new() -> Scratch {
        Scratch {
            candidates: Vec::with_capacity(MAX_CLUSTERS),
            summary: CandidateSummary::default(),
            has_moves: false,
            loaded: Vec::with_capacity(MAX_CLUSTERS),
            is_simple: false,
            max_penalty: 0,
            has_aliases: false,
            has_shares: false,
            has_only_unlisted: false,
            is_signed: false,
            has_several_addresses: false,
            address_order: AddressOrder::UNCHANGED,
            addresses: Vec::with_capacity(max_rrset_addresses(true)),
        }
    }

    /// Chooses `address_order`, the order in which this answer lists the addresses of each cluster.
    pub fn draw_address_order(&mut self, random: &mut Random, affinity: Option<u64>) {
        // With session affinity, a client also keeps its address within the cluster, so their order must not change.
        self.address_order = match affinity {
            None if self.has_several_addresses && self.is_signed => AddressOrder::draw(random).consecutive(),
            None if self.has_several_addresses => AddressOrder::draw(random),
            _ => AddressOrder::UNCHANGED,
        };
    }
}

/// Returns the clusters that belong to `band` (a group of equally preferred clusters) and that `selection` includes.
pub(super) fn in_band(
    candidates: &[VisibleCandidate],
    band: Band,
    selection: Selection,
) -> impl Iterator<Item = &VisibleCandidate> + Clone {
    candidates.iter().filter(move |candidate| candidate.state.band == band && selection.includes(&candidate.state))
}
