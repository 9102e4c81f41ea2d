//! Compilation of a federated service into its entry of the table. This is the only place where cluster data,
//! configuration, health and load are combined.

use std::net::IpAddr;

use super::entry::{
    CandidateParts, ClientGroup, Encoder, HostParts, MAX_CANDIDATE_ADDRESSES, Place, ServiceSettings, UNLISTED, flag,
    routing_flag,
};
use super::judged::{JudgedAddresses, ProbeLookup};
use super::map::NameKey;
use super::name_checker::NameChecker;
use super::ready_ports::ReadyPorts;
use super::views::{backends_in_view, source_of};
use super::{AnswerLimits, IngressAddresses, MIN_TTL, ServicePolicy, Zone};
use crate::dns::names::Name;
use crate::ladder::{Facts, Probes};
use crate::load::{LoadMoves, LoadShares};
use crate::model::{
    AnnotationOverrides, ClusterAddress, ClusterBackend, ClusterId, Exposure, FederatedService, NameProfile, Note,
    Port, Reason, sorted_unique,
};
use crate::settings::{
    self, ClientRule, ClientSelector, ClusterConfig, Config, OrderEntry, TrafficOrder, Visibility, ZoneConfig,
};

/// Load and health of a service: the inputs for its answers that do not come from Kubernetes objects.
pub struct RuntimeOverrides<'a> {
    /// Shares with which load moves clients between the clusters.
    pub moves: &'a LoadMoves,
    /// Results of the probes of each external address of a backend.
    pub probes: &'a ProbeLookup<'a>,
    /// True for a cluster that waits to return after a failure (`returnAfter`).
    pub is_waiting: &'a dyn Fn(ClusterId) -> bool,
    /// Profile of a host name that includes these overrides; `None`: the name shares no entry.
    pub profile: Option<&'a NameProfile>,
}

impl RuntimeOverrides<'_> {
    /// Overrides without load, with all addresses up.
    pub const NONE: RuntimeOverrides<'static> = RuntimeOverrides {
        moves: LoadMoves::NONE,
        probes: &|_, _| Probes::default(),
        is_waiting: &|_| false,
        profile: None,
    };
}

/// Record table entry of a service in one zone, with the reasons why it omits addresses or names.
pub(super) struct CompiledService<'a> {
    /// Encoded service as it is stored in the answer table; `entry.rs` describes the layout.
    pub entry: &'a [u8],
    pub notes: Vec<Note>,
}

/// Compiler from services to table entries. It reuses its buffers, because a large federation needs a million
/// compilations.
#[derive(Default)]
pub(super) struct Compiler {
    /// Result of [`Config::client_selectors`].
    selectors: Vec<ClientSelector>,
    encoder: Encoder,
    ingress: IngressAddresses,
    cluster_ips: Vec<IpAddr>,
    /// Load balancer and pod addresses of the service being compiled. They are collected to detect duplicates.
    visible_addresses: Vec<IpAddr>,
    /// ClusterIPs and ServiceImport addresses of the service being compiled. Only clients in the same cluster get them.
    local_addresses: Vec<IpAddr>,
}

/// Inputs that are the same for all backends of a service in one zone.
struct BackendRules<'a> {
    clusters: &'a [ClusterConfig],
    load_balancer_names: settings::BalancerNameMode,
    /// Addresses of a global load balancer, which replace the ingress addresses of all clusters.
    replacement: &'a [IpAddr],
    order: Option<&'a TrafficOrder>,
    client_rules: &'a [ClientRule],
    overrides: &'a RuntimeOverrides<'a>,
    /// Part of the moves in `overrides` that applies in this zone.
    moves: &'a LoadMoves,
    /// Backends of the service before those of one cluster are merged. Probes belong to these.
    backends: &'a [ClusterBackend],
}

impl BackendRules<'_> {
    /// Reports whether external and internal clients get different addresses of the backend.
    fn is_split(&self, backend: &ClusterBackend) -> bool {
        if backend.exposure != Exposure::LoadBalancer || !self.replacement.is_empty() {
            return false;
        }
        if backend.is_internal {
            return true;
        }
        let ranges = &self.clusters[backend.cluster.index()].ingress;
        !ranges.inside_clusters.is_empty()
            && backend.ingress.iter().any(|address| ranges.visibility(*address) == Visibility::InsideClusters)
    }

    /// Returns the backends of a host name with the clients that get them, if these must be chosen for each view. Returns
    /// `None` in the usual case, in which each backend is used as it is.
    fn select_by_view(&self) -> Option<Vec<(ClientGroup, ClusterBackend)>> {
        let has_several = self.backends.windows(2).any(|pair| pair[0].cluster == pair[1].cluster);
        if !has_several {
            return None;
        }
        let external = backends_in_view(self.backends, self.clusters, false, self.overrides.probes);
        let internal = backends_in_view(self.backends, self.clusters, true, self.overrides.probes);
        let mut selected = Vec::new();
        for (external, internal) in external.into_iter().zip(internal) {
            if external == internal {
                selected.push((ClientGroup::All, external));
            } else {
                selected.push((ClientGroup::External, external));
                selected.push((ClientGroup::Internal, internal));
            }
        }
        Some(selected)
    }

    /// Appends the candidates of a backend. `parts` describe it for internal clients; others get the addresses `external`.
    fn push_for_clients(
        &self,
        encoder: &mut Encoder,
        backend: &ClusterBackend,
        parts: CandidateParts<'_>,
        external: &[IpAddr],
    ) {
        if !self.is_split(backend) || parts.clients == ClientGroup::Internal {
            encoder.push(&parts);
            return;
        }
        let judged = self.judge(backend, external, parts.aliases);
        encoder.push(&CandidateParts {
            clients: ClientGroup::External,
            ingress: &judged.addresses,
            facts: judged.facts,
            suspect_counts: judged.suspect_counts,
            // External clients only get the host name if an address is published. They use no clusterIPs and pods.
            aliases: if external.is_empty() { &[] } else { parts.aliases },
            cluster_ips: &[],
            hosts: &[],
            pod_addresses: &[],
            ..parts
        });
        if parts.clients == ClientGroup::All {
            encoder.push(&CandidateParts { clients: ClientGroup::Internal, ..parts });
        }
    }

    /// Returns those of a backend's `addresses` that answers may contain, with the facts for the clients that get them.
    fn judge<'i>(&self, backend: &ClusterBackend, addresses: &'i [IpAddr], aliases: &[Name]) -> JudgedAddresses<'i> {
        let RuntimeOverrides { probes, is_waiting, .. } = self.overrides;
        let facts = Facts { is_waiting: is_waiting(backend.cluster), ..Facts::of(backend) };
        let mut judged = JudgedAddresses::new(facts, addresses, |address| {
            probes(source_of(self.backends, backend, address), address)
        });
        if !aliases.is_empty() {
            // Clients resolve an alias for both families, so the best address of either counts.
            let best = judged.facts.ipv4.into_iter().chain(judged.facts.ipv6).min_by_key(Probes::preference);
            judged.facts.ipv4 = best;
            judged.facts.ipv6 = best;
        }
        judged
    }
}

/// Returns the place of a backend in `order`. Its priority splits the group of the order.
fn place(backend: &ClusterBackend, order: Option<&TrafficOrder>, clusters: &[ClusterConfig]) -> Place {
    const PRIORITIES: u16 = AnnotationOverrides::MAX_PRIORITY as u16 + 1;
    /// Weight of the share 1. An annotation can reduce it, so it is as high as 16 bits allow.
    const SHARE_UNIT: u16 = u16::MAX / TrafficOrder::MAX_SHARE;
    let cluster = &clusters[backend.cluster.index()];
    let is_fixed = cluster.source.has_addresses();
    let entry = match order {
        Some(order) => order.entry(&cluster.name),
        // A cluster with `addresses` only gets traffic if an order lists it.
        None if is_fixed => None,
        None => Some(OrderEntry::default()),
    };
    let priority = backend.overrides.priority.unwrap_or(0).min(AnnotationOverrides::MAX_PRIORITY);
    let share = entry.and_then(|entry| entry.share);
    let weight = match share {
        // A cluster with the weight 0 stays drained, whatever its share.
        Some(share) if cluster.weight > 0 => share * SHARE_UNIT,
        Some(_) | None => cluster.weight,
    };

    let mut flags = 0;
    if share.is_some() {
        flags |= routing_flag::SHARE;
    }
    if is_fixed {
        flags |= routing_flag::FIXED;
        if order.zip(entry).is_some_and(|(order, entry)| is_maintenance_page(order, entry.group, clusters)) {
            flags |= routing_flag::MAINTENANCE_PAGE;
        }
    }
    Place {
        weight: backend.overrides.backend_weight(weight),
        group: entry.map_or(UNLISTED, |entry| entry.group * PRIORITIES + u16::from(priority)),
        flags,
    }
}

/// Reports whether `group` is the last of several in `order`, and has only clusters with `addresses`.
fn is_maintenance_page(order: &TrafficOrder, group: u16, clusters: &[ClusterConfig]) -> bool {
    let mut members =
        clusters.iter().filter(|cluster| order.entry(&cluster.name).is_some_and(|entry| entry.group == group));
    order.ends_with(group) && members.all(|cluster| cluster.source.has_addresses())
}

/// Adds the facts that follow from the place of a backend in `order`. Returns `None` if the order does not list it.
pub fn facts_in_order(
    facts: Facts,
    backend: &ClusterBackend,
    order: Option<&TrafficOrder>,
    clusters: &[ClusterConfig],
) -> Option<Facts> {
    let Place { weight, group, flags } = place(backend, order, clusters);
    let is_drained = facts.is_drained || weight == 0;
    (group != UNLISTED).then_some(Facts {
        is_drained,
        is_maintenance_page: flags & routing_flag::MAINTENANCE_PAGE != 0,
        ..facts
    })
}

impl Compiler {
    pub fn new(config: &Config) -> Compiler {
        Compiler { selectors: config.client_selectors().into_iter().cloned().collect(), ..Compiler::default() }
    }

    /// Encodes a service as an entry of the answer table for one zone. `owner` is `SERVICE.NAMESPACE.ZONE` or the host
    /// name, in wire form, and `key` is the key of the entry.
    ///
    /// Returns an error if a delegation or DNAME in the zone file occludes this name.
    pub fn compile(
        &mut self,
        service: &FederatedService,
        owner: &[u8],
        key: NameKey<'_>,
        zone: &Zone,
        config: &Config,
        overrides: &RuntimeOverrides<'_>,
    ) -> Result<CompiledService<'_>, Reason> {
        let mut names = NameChecker { zone, owner, zones: &config.zones, notes: Vec::new() };
        if zone.has_deep_names() && zone.is_occluded(&names.name(&[])) {
            return Err(Reason::Occluded { name: names.name(&[]).to_string() });
        }
        self.encode(service, key, &mut names, &config.zones[zone.config_index], config, overrides);
        let shares_addresses = self.shares_addresses();
        Ok(CompiledService {
            entry: self.encoder.end(shares_addresses, names.is_overridden_host()),
            notes: names.notes,
        })
    }

    /// Encodes the entry of a service.
    fn encode(
        &mut self,
        service: &FederatedService,
        key: NameKey<'_>,
        names: &mut NameChecker<'_>,
        zone: &settings::ZoneConfig,
        config: &Config,
        overrides: &RuntimeOverrides<'_>,
    ) {
        let clusters = &config.clusters;
        let service_config = zone.services.get(&service.key);
        let order = zone.order_of(&service.key);
        names.check_static(&[]);
        names.check_ports(service);
        names.check_wildcard();

        let load_balancer_names = match service_config {
            // A name with a CNAME record has no other data.
            _ if names.has_static_records() => settings::BalancerNameMode::Addresses,
            Some(service_config) => service_config.load_balancer_names,
            None => names.zone.policy.load_balancer_names,
        };
        let settings = settings(service, &names.zone.policy, service_config, load_balancer_names);
        let replacement = service_config.map_or(&[][..], |service_config| &service_config.addresses);
        let client_rules = zone.clients_of(&service.key);
        let backends = &service.backends;
        let uses_autoscalers = uses_autoscalers(zone, settings, config);
        let moves = if uses_autoscalers { overrides.moves } else { &overrides.moves.without_autoscalers() };
        let rules = BackendRules {
            clusters,
            load_balancer_names,
            replacement,
            order,
            client_rules,
            overrides,
            moves,
            backends,
        };

        // The backends are either those selected for each view, or all of the service.
        let selected = rules.select_by_view();
        let unchanged = if selected.is_some() { &[] } else { &service.backends[..] };
        let backends = unchanged
            .iter()
            .map(|backend| (ClientGroup::All, backend))
            .chain(selected.iter().flatten().map(|(clients, backend)| (*clients, backend)));
        let mut candidates = service.imports.len();
        for (clients, backend) in backends.clone() {
            candidates += if clients == ClientGroup::All && rules.is_split(backend) { 2 } else { 1 };
        }
        let selector_bits = client_rules
            .iter()
            .map(|rule| self.selectors.binary_search(&rule.clients).expect("all selectors are listed") as u8);
        self.encoder.begin(key, candidates, settings, selector_bits);
        self.visible_addresses.clear();
        self.local_addresses.clear();

        // Imports come first: a view that sees one ignores all other candidates.
        for (cluster, import) in &service.imports {
            self.local_addresses.extend(&import.addresses);
            let place = Place { weight: clusters[cluster.index()].weight, group: 0, flags: 0 };
            self.encoder.push(&CandidateParts {
                cluster: *cluster,
                clients: ClientGroup::All,
                place,
                other_places: &vec![place; client_rules.len()],
                drain_share: 0,
                flags: flag::IMPORT,
                load: LoadShares::default(),
                weight_percent: AnnotationOverrides::default().weight_percent(),
                facts: Facts::default(),
                suspect_counts: [0; 2],
                aliases: &[],
                ingress: &[],
                cluster_ips: &import.addresses,
                is_behind_gateway: false,
                ports: &import.ports,
                is_starting: false,
                bindings: &[],
                hosts: &[],
                pod_addresses: &[],
            });
        }

        let mut totals = RecordTotals::default();
        let ready_ports = ReadyPorts::new(service, clusters);
        for (clients, backend) in backends {
            let cluster = &clusters[backend.cluster.index()];
            let ports = ready_ports.as_ref().map(|ready_ports| ready_ports.published(backend, cluster));
            let ports = ports.as_deref().unwrap_or(&backend.ports);
            self.encode_backend(backend, clients, ports, &rules, names, &mut totals);
        }

        // An undeclared address is worth a warning even if the cluster has another gateway.
        if selected.is_some() {
            for backend in &service.backends {
                self.ingress.set(backend, &clusters[backend.cluster.index()]);
                names.notes.extend(self.ingress.undeclared_notes(backend.cluster));
            }
        }
        let RecordTotals { omitted, most_records: records } = totals;
        if omitted > 0 {
            names.notes.push(Reason::TooManyAddresses { omitted, limit: MAX_CANDIDATE_ADDRESSES }.into());
        }
        let limit = names.zone.policy.max_pods;
        if records > usize::from(limit) {
            names.notes.push(Reason::Sampled { records, limit }.into());
        }
    }

    /// Appends a backend (the service in one cluster) for `clients` to the entry; twice if [its addresses differ among
    /// them](BackendRules::is_split).
    fn encode_backend(
        &mut self,
        backend: &ClusterBackend,
        clients: ClientGroup,
        ports: &[Port],
        rules: &BackendRules<'_>,
        names: &mut NameChecker<'_>,
        totals: &mut RecordTotals,
    ) {
        let BackendRules { clusters, load_balancer_names, .. } = *rules;
        let cluster = &clusters[backend.cluster.index()];
        // A maintenance page is not behind the global load balancer.
        let replacement = if cluster.source.has_addresses() { &[] } else { rules.replacement };
        self.ingress.set(backend, cluster);
        names.notes.extend(self.ingress.undeclared_notes(backend.cluster));
        let needs_address = backend.exposure == Exposure::LoadBalancer && replacement.is_empty();
        let lacks_address = needs_address && clients != ClientGroup::Internal && self.ingress.external.is_empty();
        if lacks_address && let Some(note) = self.ingress.no_external_address(backend, load_balancer_names) {
            names.notes.push(note);
        }

        // A global load balancer replaces the ingress addresses of all clusters, so every backend is
        // reachable through it.
        let exposed = backend.exposure == Exposure::LoadBalancer || !replacement.is_empty();
        let (external, internal) = match (replacement.is_empty(), exposed) {
            (false, _) => (replacement, replacement),
            (true, true) => (&self.ingress.external[..], &self.ingress.internal[..]),
            (true, false) => (&[][..], &[][..]),
        };
        collect_cluster_ips(backend, &mut self.cluster_ips);
        let headless = backend.cluster_address == ClusterAddress::Headless;

        let mut flags = names.name_flags(&[cluster.name.as_bytes()]);
        if exposed {
            flags |= flag::EXPOSED;
        }
        if headless {
            flags |= flag::HEADLESS;
        }

        let hosts = if headless { names.hosts(backend, cluster) } else { Vec::new() };
        let pod_addresses = sorted_unique(hosts.iter().flat_map(|host| &host.addresses).copied());
        self.visible_addresses.extend(internal.iter().chain(&pod_addresses));
        self.local_addresses.extend(&self.cluster_ips);
        totals.add(internal, &pod_addresses, &hosts, backend);

        let uses_cname = load_balancer_names == settings::BalancerNameMode::Cname && exposed && replacement.is_empty();
        // If all addresses of a load balancer are undeclared, its host name is not published either.
        let has_only_undeclared = internal.is_empty() && !self.ingress.undeclared.is_empty();
        let aliases = if uses_cname && !has_only_undeclared { names.aliases(backend) } else { Vec::new() };
        let judged = rules.judge(backend, internal, &aliases);

        let other_places: Vec<Place> =
            rules.client_rules.iter().map(|rule| place(backend, Some(&rule.order), rules.clusters)).collect();
        let parts = CandidateParts {
            cluster: backend.cluster,
            clients,
            place: place(backend, rules.order, rules.clusters),
            other_places: &other_places,
            drain_share: backend.drain_share,
            flags,
            load: rules.moves.of(backend.cluster),
            weight_percent: backend.overrides.weight_percent(),
            facts: judged.facts,
            suspect_counts: judged.suspect_counts,
            aliases: &aliases,
            ingress: &judged.addresses,
            cluster_ips: &self.cluster_ips,
            is_behind_gateway: backend.is_behind_gateway() || cluster.source.has_addresses(),
            ports: if names.zone.has_hosts() { &[] } else { ports },
            is_starting: backend.is_starting && !headless && !names.zone.has_hosts(),
            // The ports of pods can differ from those of their Service.
            bindings: if names.zone.policy.https_records && !headless { &backend.bindings } else { &[] },
            hosts: &hosts,
            pod_addresses: &pod_addresses,
        };
        rules.push_for_clients(&mut self.encoder, backend, parts, external);
    }

    /// Reports whether one client could get the same address from two backends of the service. Equal clusterIPs of two
    /// clusters do not count, because no client gets both.
    fn shares_addresses(&mut self) -> bool {
        let visible_addresses = &mut self.visible_addresses;
        let local_addresses = &self.local_addresses;
        visible_addresses.sort_unstable();
        visible_addresses.windows(2).any(|pair| pair[0] == pair[1])
            || local_addresses.iter().any(|address| visible_addresses.binary_search(address).is_ok())
    }
}

/// Replaces the contents of `cluster_ips` by the backend's clusterIPs, without duplicates.
fn collect_cluster_ips(backend: &ClusterBackend, cluster_ips: &mut Vec<IpAddr>) {
    cluster_ips.clear();
    if let ClusterAddress::Virtual(addresses) = &backend.cluster_address {
        for address in addresses {
            if !cluster_ips.contains(address) {
                cluster_ips.push(*address);
            }
        }
    }
}

/// Reports whether the loads of autoscalers move the clients of a name with these `settings`.
pub(crate) fn uses_autoscalers(zone: &ZoneConfig, settings: Option<ServiceSettings>, config: &Config) -> bool {
    // An autoscaler's load can be harmless, which is no reason to end sessions. DNS providers cannot follow it in time.
    let is_sticky = settings.is_some_and(|settings| settings.sticky);
    zone.autoscalers && !is_sticky && !config.is_publishing
}

/// Returns a service's own answer settings, such as its TTL, or `None` if they equal the defaults of its zone.
fn settings(
    service: &FederatedService,
    policy: &ServicePolicy,
    service_config: Option<&settings::ServiceConfig>,
    load_balancer_names: settings::BalancerNameMode,
) -> Option<ServiceSettings> {
    // The lowest TTL that a cluster requests applies, so that its changes become visible in time. A higher one than
    // the zone's would delay the changes of all other clusters.
    let requested_ttl = service.backends.iter().filter_map(|backend| backend.overrides.ttl).min();
    let zone_ttl = requested_ttl.map_or(policy.ttl, |requested| requested.min(policy.ttl));
    let ttl = service_config.and_then(|service_config| service_config.ttl).unwrap_or(zone_ttl);
    // Addresses of resolved host names are valid for a limited time.
    let max_ttl = match load_balancer_names {
        settings::BalancerNameMode::Addresses => service.backends.iter().filter_map(|backend| backend.max_ttl).min(),
        settings::BalancerNameMode::Cname => None,
    };
    let ttl = max_ttl.map_or(ttl, |max_ttl| ttl.min(max_ttl.max(MIN_TTL)));

    let (external, internal) = match service_config {
        Some(config) => (
            AnswerLimits { mode: config.external_mode, max_addresses: config.max_answers },
            AnswerLimits { mode: config.internal_mode, max_addresses: config.max_answers },
        ),
        None => (policy.external, policy.internal),
    };

    // A single cluster must not change the order for the clients of all others.
    let sticky_count = service.backends.iter().filter(|backend| backend.sticky).count();
    let sticky = sticky_count > 0 && 2 * sticky_count >= service.backends.len();
    let zone_settings =
        ServiceSettings { ttl: policy.ttl, external: policy.external, internal: policy.internal, sticky: false };
    let settings = ServiceSettings { ttl, external, internal, sticky };
    (settings != zone_settings).then_some(settings)
}

/// Counts of a service's records, used to report records that do not fit into answers.
#[derive(Default)]
struct RecordTotals {
    /// Number of load balancer addresses that are dropped because a cluster has more than 255 of one family.
    omitted: usize,
    /// Highest number of records of one type that a single cluster has.
    most_records: usize,
}

impl RecordTotals {
    fn add(&mut self, ingress: &[IpAddr], pods: &[IpAddr], hosts: &[HostParts<'_>], backend: &ClusterBackend) {
        for v4 in [true, false] {
            self.omitted += count_family(ingress, v4).saturating_sub(MAX_CANDIDATE_ADDRESSES);
            self.most_records = self.most_records.max(count_family(pods, v4));
        }
        let targets =
            if hosts.is_empty() { backend.ports.len() } else { hosts.iter().map(|host| host.ports.len()).sum() };
        self.most_records = self.most_records.max(targets);
    }
}

/// Returns the number of IPv4 (`v4`) or IPv6 addresses.
fn count_family(addresses: &[IpAddr], v4: bool) -> usize {
    addresses.iter().filter(|address| address.is_ipv4() == v4).count()
}
