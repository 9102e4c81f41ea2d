//! Settings of zones, and of the services that have their own settings.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::ingress::published_address;
use super::values::{earlier_use, is_not, is_topology, quoted, zone_name};
use super::{ClaimRule, ClientRule, ClientSelector, ClusterNames, Key, PathKind, TrafficOrder};
use crate::dns::dnssec::ZoneKeys;
use crate::dns::names::{Name, NameError};
use crate::model::probe_spec::ProbeSpec;
use crate::model::{FederatedKey, HostName, HostNameError, Label, ServiceKey};

const MAX_ZONES: usize = 256;
/// Range of the TTLs of services in seconds.
const TTLS: RangeInclusive<u64> = 5..=86_400;
/// Range of `returnAfter` in seconds.
const RETURN_TIMES: RangeInclusive<u64> = 0..=86_400;
/// Longest fixed label below the apex of a Multi-Cluster Services zone. The zone's name must leave room for it.
const LONGEST_MCS_LABEL: &[u8] = b"dns-version";
/// Label that replaces `*` in the target of a CNAME record. The underscore keeps routes from claiming this name.
const WILDCARD_TARGET: &str = "any_name";

/// DNS zone that this server is authoritative for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneConfig {
    pub name: Name,
    pub schema: Schema,
    /// Domain of the routes' host names, if it is not the zone itself. `shop.DOMAIN` is then served as `shop.ZONE`, to which
    /// a CNAME record on other name servers leads.
    pub domain: Option<Name>,
    /// Path of the zone file, which contains SOA, NS and other records that do not come from clusters. `None`: SOA and NS
    /// records are [generated](super::Config::generated_zone_file).
    pub file: Option<PathBuf>,
    /// TTL in seconds of service records and of NODATA answers.
    pub ttl: u32,
    /// TTL in seconds of NXDOMAIN answers, and of negative answers for services that have no address yet.
    pub negative_ttl: u32,
    /// Maximum number of addresses in one answer, except for pods of headless services.
    pub max_answers: u8,
    /// Maximum number of pods of headless services, and of SRV records, in one answer.
    pub max_pods: u16,
    /// Selection of addresses (all, the nearest, or one) in answers to clients outside of clusters.
    pub external_mode: AnswerMode,
    /// Selection of addresses (all, the nearest, or one) in answers to clients inside a cluster.
    pub internal_mode: AnswerMode,
    pub families: FamilyRule,
    pub load_balancer_names: BalancerNameMode,
    /// Groups of clusters to which traffic goes; `None`: all clusters are one group.
    pub order: Option<TrafficOrder>,
    /// Other orders for some clients. The first entry that matches applies.
    pub clients: Vec<ClientRule>,
    /// Time for which a cluster must work after a failure before it gets its traffic back.
    pub return_after: Duration,
    /// Services or host names that have their own settings.
    pub services: HashMap<FederatedKey, ServiceConfig>,
    /// Rules that permit Ingresses and routes to use host names in this zone; empty unless the zone serves such names.
    pub claims: Vec<ClaimRule>,
    /// Classes of the Ingresses that publish host names in this zone; `None`: all Ingresses, even those without a class.
    pub ingress_classes: Option<Vec<Arc<str>>>,
    /// Classes of the Gateways that publish host names in this zone; `None`: all.
    pub gateway_classes: Option<Vec<Arc<str>>>,
    /// Probe for each host name whose routes, Ingresses and Gateways set none; `None`: one TCP probe per gateway address.
    pub probe: Option<ProbeSpec>,
    /// True if HTTPS and SVCB records are generated from Gateway listeners with TLS and from `appProtocol` of Services.
    pub https_records: bool,
    /// True if the loads of HorizontalPodAutoscalers move the clients of this zone's names.
    pub autoscalers: bool,
    /// Domain to which ACME challenges are delegated: `_acme-challenge.NAME` is an alias of `NAME.DOMAIN`.
    pub acme_challenges: Option<Name>,
    /// True if a key of the section `acme` may store challenges in this zone. `Config::read` sets it.
    pub accepts_updates: bool,
    /// Keys that sign the answers; `None`: the zone is not signed.
    pub dnssec: Option<DnssecConfig>,
}

/// Keys of a signed zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnssecConfig {
    /// Directory with the zone's key file, which is read again when it changes.
    pub directory: PathBuf,
    pub keys: Arc<ZoneKeys>,
}

impl DnssecConfig {
    fn read(at: &Key<'_>, zone: &Name) -> Option<DnssecConfig> {
        let key = at.required("keys");
        let directory = key.relative_path()?;
        let keys = key.check(at.document.machine.zone_keys(&directory, zone))?;
        Some(DnssecConfig { directory, keys: Arc::new(keys) })
    }
}

/// Settings of one service. They replace those of its zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceConfig {
    /// TTL in seconds, which takes precedence over annotations. If `None`, the zone's TTL applies, or a lower one that an
    /// annotation in one of the clusters requests.
    pub ttl: Option<u32>,
    pub max_answers: u8,
    pub external_mode: AnswerMode,
    pub internal_mode: AnswerMode,
    pub load_balancer_names: BalancerNameMode,
    /// Order that replaces that of the zone.
    pub order: Option<TrafficOrder>,
    /// Entries that replace those of the zone.
    pub clients: Option<Vec<ClientRule>>,
    pub return_after: Duration,
    /// Addresses of a load balancer in front of all clusters. They replace the external addresses of each
    /// cluster.
    pub addresses: Vec<IpAddr>,
}

/// Setting for how many of a service's addresses an answer contains. It does not drop less preferred clusters from SRV
/// answers, because SRV priorities already tell the client which clusters to try first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerMode {
    /// Answers contain all addresses, the best ones first.
    Ordered,
    /// Answers contain the addresses of the best band (group of equally preferred clusters), and `spare` further ones.
    Nearest { spare: u8 },
    /// Answers contain one address.
    Single,
}

/// Form of the names in a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schema {
    /// Names of the form `<service>.<namespace>.<zone>`.
    Federation,
    /// Names of the form `<service>.<namespace>.svc.<zone>` (MCS DNS specification); only for clients inside
    /// clusters.
    Mcs,
    /// Host names of routes, Ingresses and annotated Services.
    Hosts,
    /// Only the names in the zone file; no services.
    Static,
}

/// Rule for the address families (A, AAAA) that a service is answered with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FamilyRule {
    /// Answers omit AAAA records while an available cluster has only IPv4. Clients that prefer IPv6 would otherwise never
    /// use that cluster. Exception: the AAAA records stay if another available cluster has only IPv6.
    Common,
    /// Answers contain every address family that any exporting cluster has.
    Any,
}

/// Answer for a load balancer that has a host name instead of addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BalancerNameMode {
    /// Addresses that the host name resolves to, together with the addresses of the other clusters.
    Addresses,
    /// A CNAME record with the host name. Answers then contain only one cluster at a time.
    Cname,
}

impl Schema {
    /// Reports whether the zone contains names from clusters: those of services, or host names.
    pub fn has_services(self) -> bool {
        match self {
            Schema::Federation | Schema::Mcs | Schema::Hosts => true,
            Schema::Static => false,
        }
    }
}

impl ZoneConfig {
    /// Returns the position of the zone that publishes a route's host name. That is the closest enclosing zone, or without
    /// one, the zone with the closest `domain`.
    pub(crate) fn position_for(zones: &[ZoneConfig], host: &HostName) -> Option<usize> {
        let name = Name::parse(host.as_str()).ok()?;
        match closest_enclosing(zones, &name, |zone| &zone.name) {
            Some(position) => {
                let zone = &zones[position];
                (zone.schema == Schema::Hosts && zone.domain.is_none()).then_some(position)
            }
            None => closest_enclosing(zones, &name, ZoneConfig::host_domain),
        }
    }

    /// Returns the domain that contains the host names of this zone's routes.
    pub fn host_domain(&self) -> &Name {
        self.domain.as_ref().unwrap_or(&self.name)
    }

    /// Returns the name in this zone that has the records of a route's host name.
    pub fn owner_of(&self, host: &HostName) -> Option<Name> {
        Name::parse(host.as_str()).ok()?.replace_suffix(self.host_domain(), &self.name)
    }

    /// Returns the CNAME record that leads from a host name to this zone. Returns `None` if the name needs none, or if it is
    /// the domain itself, which usually cannot have one.
    pub fn alias_record(&self, host: &HostName) -> Option<String> {
        let owner = self.owner_of(host).filter(|owner| self.domain.is_some() && *owner != self.name)?;
        Some(format!("{host}. CNAME {}", owner.to_string().replace('*', WILDCARD_TARGET)))
    }

    /// Returns the order that applies to a service or host name; `None`: all clusters are one group.
    pub fn order_of(&self, key: &FederatedKey) -> Option<&TrafficOrder> {
        self.services.get(key).and_then(|service| service.order.as_ref()).or(self.order.as_ref())
    }

    /// Returns the entries of `clients` that apply to a service or host name.
    pub fn clients_of(&self, key: &FederatedKey) -> &[ClientRule] {
        self.services.get(key).and_then(|service| service.clients.as_deref()).unwrap_or(&self.clients)
    }

    /// Reports whether an order of a service or host name lists `cluster` for any client.
    pub fn lists(&self, key: &FederatedKey, cluster: &Label) -> bool {
        let mut orders = self.order_of(key).into_iter().chain(self.clients_of(key).iter().map(|rule| &rule.order));
        orders.any(|order| order.entry(cluster).is_some())
    }

    pub fn return_after_of(&self, key: &FederatedKey) -> Duration {
        self.services.get(key).map_or(self.return_after, |service| service.return_after)
    }

    /// Returns the longest `returnAfter` of the zone and its services.
    pub fn longest_return_after(&self) -> Duration {
        self.services.values().map(|service| service.return_after).fold(self.return_after, Duration::max)
    }

    /// Returns the entries of `clients` of the zone and of its services.
    pub(super) fn client_rules(&self) -> impl Iterator<Item = &ClientRule> {
        self.clients.iter().chain(self.services.values().flat_map(|service| service.clients.iter().flatten()))
    }

    /// Returns all orders of the zone and of its services.
    pub(super) fn orders(&self) -> impl Iterator<Item = &TrafficOrder> {
        let of_services = self.services.values().filter_map(|service| service.order.as_ref());
        self.order.iter().chain(of_services).chain(self.client_rules().map(|rule| &rule.order))
    }

    /// Reads the section `zones`.
    pub(super) fn read_all(at: &Key<'_>, clusters: &ClusterNames<'_>) -> Vec<ZoneConfig> {
        let mut zones = Vec::new();
        let mut names = HashMap::new();
        let entries = at.list(MAX_ZONES, "zones");
        for at in &entries {
            let zone = ZoneConfig::read(at, clusters);
            if let Some(first) = earlier_use(&mut names, zone.name.clone(), &at.path) {
                // The root stands in for an invalid name, which already has an error.
                let is_valid = zone.name.label_count() > 0;
                at.key("name").report_if(is_valid, format!("the zone {} is listed twice, first as {first}", zone.name));
            }
            zones.push(zone);
        }
        check_domains(&entries, &zones);
        at.report_if(zones.is_empty(), "at least one zone is needed");
        // The schema `mcs` takes two places in the table of zones.
        let count = zones.len() + zones.iter().filter(|zone| zone.schema == Schema::Mcs).count();
        at.check_count(count, MAX_ZONES, "zones (each with the schema `mcs` counts as two)");
        let selectors = distinct_selectors(&zones).len();
        at.check_count(selectors, ClientSelector::MAX_DISTINCT, "different selections of clients in `clients`");
        zones
    }

    pub(super) fn read(at: &Key<'_>, clusters: &ClusterNames<'_>) -> ZoneConfig {
        use Schema::{Federation, Hosts, Mcs, Static};
        // The root replaces an invalid name. It contains all names, so it causes no further problems.
        let name = at.required("name").parse(zone_name).unwrap_or_else(Name::root);
        let schemas = [("federation", Federation), ("mcs", Mcs), ("hosts", Hosts), ("static", Static)];
        let schema = at.key("schema").word(&schemas).unwrap_or(Federation);
        // The MCS DNS specification requires a record for each ready endpoint, whatever the families of other endpoints.
        let families = if schema == Mcs { FamilyRule::Any } else { FamilyRule::Common };
        let modes = Modes::read(at, Modes::DEFAULT);
        let domain = at.key("domain").parse(zone_name);
        let mut zone = ZoneConfig {
            schema,
            file: at.key("file").checked_path(PathKind::ReadableFile, "the zone file"),
            ttl: at.key("ttl").seconds(TTLS).unwrap_or(30),
            // RFC 2308 section 5: negative answers are cached for one to three hours at most.
            negative_ttl: at.key("negativeTtl").seconds(1..=10_800).unwrap_or(5),
            // Eight AAAA records fit into 512 octets with any name.
            max_answers: at.key("maxAnswers").number(1..=255, "addresses").unwrap_or(8),
            // The fast path returns up to eight SRV records, and more than 4000 addresses do not fit into a message.
            // BIND resolvers return SERVFAIL for more than 100 records.
            max_pods: at.key("maxPods").number(10..=4000, "pods").unwrap_or(100),
            external_mode: modes.external,
            internal_mode: modes.internal,
            families: at
                .key("families")
                .word(&[("common", FamilyRule::Common), ("any", FamilyRule::Any)])
                .unwrap_or(families),
            load_balancer_names: BalancerNameMode::read(&at.key("loadBalancerNames"), schema)
                .unwrap_or(BalancerNameMode::Addresses),
            order: TrafficOrder::read(&at.key("order"), clusters),
            clients: ClientRule::read_all(&at.key("clients"), clusters).unwrap_or_default(),
            return_after: read_return_after(at).unwrap_or_default(),
            services: HashMap::new(),
            claims: ClaimRule::read_all(&at.key("claims"), domain.as_ref().unwrap_or(&name), schema == Hosts, clusters),
            ingress_classes: read_classes(&at.key("ingressClasses")),
            gateway_classes: read_classes(&at.key("gatewayClasses")),
            probe: at.key("probe").parse(route_probe),
            autoscalers: at.key("autoscalers").flag().unwrap_or(true),
            https_records: at.key("httpsRecords").flag().unwrap_or(true) && schema.has_services(),
            acme_challenges: at.key("acmeChallenges").parse(|text| acme_domain(text, &name)),
            accepts_updates: false,
            dnssec: at.key("dnssec").if_set().and_then(|at| DnssecConfig::read(&at, &name)),
            domain,
            name,
        };
        zone.services = zone.read_services(&at.key("services"), modes, clusters);
        zone.check_schema(at, clusters);
        zone
    }

    /// Reports settings that conflict with the zone's `schema` (its naming scheme), such as `services` in a static zone.
    fn check_schema(&self, at: &Key<'_>, clusters: &ClusterNames<'_>) {
        at.key("schema").shown_at(&at.key("name")).report_if(
            self.schema.has_services() && clusters.configured.is_empty() && !clusters.has_secrets,
            "a zone whose schema is not `static` needs at least one cluster, or clusterSecrets",
        );
        at.key("schema").report_if(
            self.schema == Schema::Static && self.file.is_none(),
            "a zone with the schema `static` needs a `file` with its records",
        );
        if self.schema == Schema::Mcs && self.name.child(LONGEST_MCS_LABEL).is_err() {
            at.key("name").report(is_not(&self.name.to_string(), &format!("a zone name: {}", NameError::LongName)));
        }
        for name in ["domain", "ingressClasses", "gatewayClasses", "probe"] {
            let is_misplaced = self.schema != Schema::Hosts && at.key(name).is_set();
            at.key(name).report_if(is_misplaced, format_args!("`{name}` needs the schema `hosts`"));
        }

        if self.schema == Schema::Mcs {
            let mut listed = self.orders().flat_map(TrafficOrder::clusters);
            if let Some(name) = listed.find(|name| clusters.with_addresses.contains(&name.as_str())) {
                at.key("schema")
                    .report(format!("{name} has `addresses`, but `mcs` only serves clusters with ServiceExports"));
            }
        }

        if self.schema == Schema::Static {
            for name in ["services", "order", "clients", "returnAfter"] {
                let key = at.key(name);
                key.report_if(key.is_set(), format_args!("`{name}` is not allowed in a zone with the schema `static`"));
            }
            at.key("httpsRecords").report_if(
                at.key("httpsRecords").is_set(),
                "`httpsRecords` is not allowed in a zone with the schema `static`, which has no generated records",
            );
        }
    }

    /// Reads the services that have their own settings. The zone's settings and `modes` are their defaults.
    fn read_services(
        &self,
        at: &Key<'_>,
        modes: Modes,
        clusters: &ClusterNames<'_>,
    ) -> HashMap<FederatedKey, ServiceConfig> {
        let mut services = HashMap::new();
        let mut keys = HashMap::new();
        for (index, at) in at.list(10_000, "services").iter().enumerate() {
            let key = self.read_service_key(at);
            let modes = Modes::read(at, modes);
            let service = ServiceConfig {
                ttl: at.key("ttl").seconds(TTLS),
                max_answers: at.key("maxAnswers").number(1..=255, "addresses").unwrap_or(self.max_answers),
                external_mode: modes.external,
                internal_mode: modes.internal,
                load_balancer_names: BalancerNameMode::read(&at.key("loadBalancerNames"), self.schema)
                    .unwrap_or(self.load_balancer_names),
                order: TrafficOrder::read(&at.key("order"), clusters),
                clients: ClientRule::read_all(&at.key("clients"), clusters),
                return_after: read_return_after(at).unwrap_or(self.return_after),
                addresses: at.key("addresses").values(100, "addresses", published_address),
            };
            let Some(key) = key else { continue };
            if let Some(first) = keys.insert(key.clone(), index) {
                let name = at.key("host").if_set().unwrap_or(at.key("name"));
                at.shown_at(&name).report(format!("the service {key} is listed twice, first as services[{first}]"));
            }
            services.insert(key, service);
        }
        services
    }

    /// Reads the service or host name to which an entry of `services` applies.
    fn read_service_key(&self, at: &Key<'_>) -> Option<FederatedKey> {
        let name = at.key("name");
        let namespace = at.key("namespace");
        let host = at.key("host");
        if self.schema == Schema::Hosts {
            if let Some(misplaced) = name.if_set().or(namespace.if_set()) {
                let advice = "in a zone with the schema `hosts`, write `host` instead of `name` and `namespace`";
                at.shown_at(&misplaced).report(advice);
                return None;
            }
            at.report_if(!host.is_set(), "the key `host` is missing");
            return host.parse(|text| host_in_zone(text, self.host_domain())).map(FederatedKey::Host);
        }
        if host.text().is_some() {
            host.report("`host` needs the schema `hosts`");
            return None;
        }
        at.report_if(!name.is_set(), "the key `name` is missing");
        at.report_if(!namespace.is_set(), "the key `namespace` is missing");
        let name = name.parse(Label::parse);
        let namespace = namespace.parse(Label::parse);
        Some(FederatedKey::Service(ServiceKey { namespace: namespace?, name: name? }))
    }
}

/// Answer modes of a zone or service, for external and for internal clients. `spare` is the number of extra addresses in
/// the mode `nearest`. A zone stores it even if it uses other modes, because its services may use `nearest`.
#[derive(Clone, Copy)]
struct Modes {
    external: AnswerMode,
    internal: AnswerMode,
    spare: u8,
}

impl Modes {
    const DEFAULT: Modes =
        Modes { external: AnswerMode::Nearest { spare: 0 }, internal: AnswerMode::Ordered, spare: 0 };

    fn read(at: &Key<'_>, defaults: Modes) -> Modes {
        let spare = at.key("spare").number(0..=255, "addresses").unwrap_or(defaults.spare);
        let nearest = AnswerMode::Nearest { spare };
        let external = AnswerMode::read(&at.key("externalMode"), defaults.external, spare);
        let internal = AnswerMode::read(&at.key("internalMode"), defaults.internal, spare);
        at.key("spare").report_if(
            at.key("spare").is_set() && external != nearest && internal != nearest,
            "`spare` applies only to the mode `nearest`, but neither externalMode nor internalMode is set to it",
        );
        Modes { external, internal, spare }
    }
}

impl AnswerMode {
    /// Reads the keyword of a mode. The mode `nearest` gets `spare`, even if it is inherited from `default`.
    fn read(at: &Key<'_>, default: AnswerMode, spare: u8) -> AnswerMode {
        let nearest = AnswerMode::Nearest { spare };
        let default = if matches!(default, AnswerMode::Nearest { .. }) { nearest } else { default };
        let modes = [("ordered", AnswerMode::Ordered), ("nearest", nearest), ("single", AnswerMode::Single)];
        at.word(&modes).unwrap_or(default)
    }
}

impl BalancerNameMode {
    /// Reads the keyword `addresses` or `cname`. `cname` is an error in Multi-Cluster Services zones and in static zones.
    fn read(at: &Key<'_>, schema: Schema) -> Option<BalancerNameMode> {
        let mode = at.word(&[("addresses", BalancerNameMode::Addresses), ("cname", BalancerNameMode::Cname)])?;
        at.report_if(
            mode == BalancerNameMode::Cname && !matches!(schema, Schema::Federation | Schema::Hosts),
            "`cname` needs the schema `federation` or `hosts`: names of other schemas cannot be aliases",
        );
        Some(mode)
    }
}

/// Returns the position of the zone with the longest `suffix` that contains `name`.
fn closest_enclosing(zones: &[ZoneConfig], name: &Name, suffix: fn(&ZoneConfig) -> &Name) -> Option<usize> {
    let enclosing = zones.iter().enumerate().filter(|(_, zone)| name.is_at_or_below(suffix(zone)));
    let (position, _) = enclosing.max_by_key(|(_, zone)| suffix(zone).as_wire().len())?;
    Some(position)
}

/// Reports each `domain` whose host names would all belong to another zone.
fn check_domains(entries: &[Key<'_>], zones: &[ZoneConfig]) {
    let mut used = HashMap::new();
    for (at, zone) in entries.iter().zip(zones) {
        let Some(domain) = &zone.domain else { continue };
        let mut valid_names = zones.iter().map(|zone| &zone.name).filter(|name| name.label_count() > 0);
        if let Some(zone) = valid_names.find(|name| domain.is_at_or_below(name)) {
            at.key("domain").report(format!(
                "{domain} is in the zone {zone}, but `domain` is for names on other name servers; use it as the `name` of a zone"
            ));
        } else if let Some(first) = earlier_use(&mut used, domain.clone(), &at.path) {
            at.key("domain").report(format!("the domain {domain} is listed twice, first in {first}"));
        }
    }
}

/// Returns the different selectors of all `clients` in `zones`, in ascending order.
pub(super) fn distinct_selectors(zones: &[ZoneConfig]) -> Vec<&ClientSelector> {
    let all = zones.iter().flat_map(ZoneConfig::client_rules).map(|rule| &rule.clients);
    BTreeSet::from_iter(all).into_iter().collect()
}

fn read_return_after(at: &Key<'_>) -> Option<Duration> {
    at.key("returnAfter").seconds(RETURN_TIMES).map(|seconds| Duration::from_secs(seconds.into()))
}

/// Reads a list of IngressClasses or GatewayClasses. Returns `None` for the word `all`, which is the default.
fn read_classes(at: &Key<'_>) -> Option<Vec<Arc<str>>> {
    at.unless_all().map(|at| at.values(100, "classes", class_name))
}

fn class_name(text: &str) -> Result<Arc<str>, String> {
    if is_topology(text) { Ok(text.into()) } else { Err(is_not(text, "the name of a class")) }
}

fn route_probe(text: &str) -> Result<ProbeSpec, String> {
    ProbeSpec::parse_for_route(text).map_err(|error| format!("{} {error}", quoted(text)))
}

/// Parses a host name or wildcard that must be in the zone.
fn host_in_zone(text: &str, zone: &Name) -> Result<HostName, String> {
    let host = HostName::parse(text).ok();
    let name = host.as_ref().and_then(|host| Name::parse(host.as_str()).ok());
    let (host, name) = host.zip(name).ok_or_else(|| format!("{} {HostNameError}", quoted(text)))?;
    if name.is_at_or_below(zone) { Ok(host) } else { Err(format!("{name} is outside the zone {zone}")) }
}

/// Parses the domain to which the ACME challenges of `zone` are delegated.
fn acme_domain(text: &str, zone: &Name) -> Result<Name, String> {
    let domain = Name::parse(&text.to_ascii_lowercase()).ok();
    match domain.filter(|domain| domain.label_count() > 0 && domain.labels().all(is_acme_label)) {
        None => Err(is_not(text, "a domain name, as in acme.example.net")),
        Some(domain) if domain == *zone => Err(format!(
            "{domain} is this zone, which ACME clients cannot write to; use another zone, or a delegated subdomain"
        )),
        Some(domain) => Ok(domain),
    }
}

/// Reports whether a domain for ACME challenges may have this label. Underscores, as in `_acme`, are common.
fn is_acme_label(label: &[u8]) -> bool {
    label.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}
