//! Validated settings, without undecided values. The program creates a [`Config`] from the configuration file.

mod alternatives;
mod claims;
#[cfg(any(test, feature = "test-support"))]
mod examples;
mod exposed_listener;
mod ingress;
mod listener;
mod location;
mod location_warning;
mod registered;
mod scope;
mod source;

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::alternatives::Alternatives;
pub use self::claims::{ClaimRule, Claimant, MAX_CLAIM_RULES, check_claim};
pub use self::exposed_listener::{ExposedListener, Leak};
pub use self::ingress::{IngressRanges, Visibility};
pub use self::listener::{Listener, MAX_XDP_ADDRESSES, XdpSettings};
pub use self::location::{Database, LocationConfig, PlaceList};
pub use self::location_warning::LocationWarning;
pub use self::registered::{ClusterSecrets, Credentials, Registration, RegistrationConflict};
pub use self::scope::ClusterScope;
pub use self::source::{ApiAccess, ClusterSource};
use crate::health::{DEFAULT_PROBE_TIMEOUT, MAX_DEFAULT_INTERVAL, Probe, ProbeRules, ProbeThresholds};
use crate::model::{
    AvailabilityZone, ClusterId, CookieSecrets, FederatedKey, HostName, Label, Network, Region, View, ViewRule,
};
use crate::names::Name;

pub const MAX_ZONES: usize = 256;
/// Maximum number of clusters, configured and registered ones together. A [`ClusterId`] has 16 bits, and each
/// cluster needs its own connections.
pub const MAX_CLUSTERS: usize = 1024;
/// Maximum number of listening addresses of all listeners. Each address has its own sockets and UDP workers.
pub const MAX_LISTENER_ADDRESSES: usize = 512;
/// Maximum number of views (perspectives of clients) in use, including the external one. Answers are compiled
/// for each view, and a view's number has 8 bits.
pub const MAX_VIEWS: usize = 255;
/// Maximum number of entries in a list of CIDRs.
pub const MAX_CIDRS: usize = 256;
/// Maximum number of availability zones per cluster.
pub const MAX_AVAILABILITY_ZONES: usize = 64;
/// Maximum number of entries in a list of namespaces.
pub const MAX_NAMESPACES: usize = 1024;
/// Maximum number of regions with configured coordinates. All public clouds together have fewer regions.
pub const MAX_REGIONS: usize = 4096;
/// Maximum number of configured distances: enough for each pair of a hundred regions.
pub const MAX_DISTANCES: usize = 10_000;
/// Maximum number of entries in `location.places`.
pub const MAX_PLACE_LISTS: usize = 1024;
/// Maximum number of CIDRs in an entry of `location.places`. Place files may contain more.
pub const MAX_PLACE_CIDRS: usize = 4096;
pub const MAX_DATABASES: usize = 16;
pub const MAX_RESOLVERS: usize = 8;
/// Maximum number of names for the admin interface.
pub const MAX_ADMIN_HOSTS: usize = 64;
/// Maximum number of services per zone that have their own settings.
pub const MAX_SERVICE_OVERRIDES: usize = 10_000;
/// Maximum number of configured addresses per service.
pub const MAX_ADDRESSES_PER_SERVICE: usize = 100;

/// Weight of a cluster without a configured weight. Only the ratio between weights matters.
pub const DEFAULT_WEIGHT: u16 = 100;

/// Checked configuration: all defaults are filled in, and references to clusters are replaced by their ids.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Configuration file. Relative paths in it are relative to its directory.
    pub path: PathBuf,
    pub zones: Vec<ZoneConfig>,
    /// Configured clusters, then registered ones. The index is the [`ClusterId`].
    pub clusters: Vec<ClusterConfig>,
    pub listeners: Vec<Listener>,
    /// Listeners whose internal addresses clients outside of the clusters may see. Each causes a warning.
    pub exposed_listeners: Vec<ExposedListener>,
    /// Address of the admin interface (`/metrics`, `/livez`, `/readyz`); `None`: disabled.
    pub admin: Option<SocketAddr>,
    /// Names under which clients may reach the admin interface, besides `localhost`: in lower case and without a final
    /// dot.
    pub admin_hosts: Vec<String>,
    pub identity: ServerIdentity,
    pub limits: Limits,
    pub location: LocationConfig,
    /// Resolvers for the host names of load balancers; empty: those of the operating system.
    pub resolvers: Vec<SocketAddr>,
    /// Clients that may query `TXT _explain.<service>.<namespace>.<zone>`.
    pub explain_to: Vec<IpNet>,
    /// Probing of external addresses; `None`: no probes, and only pod readiness counts.
    pub health: Option<HealthConfig>,
    /// Directory of the clusters' snapshots, which the next process reads at its start; `None`: no snapshots.
    pub state_directory: Option<PathBuf>,
    /// Settings of the query log; `None`: disabled.
    pub query_log: Option<QueryLogConfig>,
    /// Secrets for DNS cookies.
    pub cookie_secrets: CookieSecrets,
    /// Response rate limiting; `None`: disabled.
    pub rate_limit: Option<RateLimitConfig>,
    /// Rules for clusters that are registered at run time; `None`: registration is disabled.
    pub cluster_secrets: Option<ClusterSecrets>,
    /// Admin address of `signpost federate`, whose status this server shows; `None`: not shown.
    pub control_plane: Option<SocketAddr>,
    /// Digests of the kubeconfigs at the time of the last reload. They are empty until the server adds them.
    pub kubeconfig_digests: KubeconfigDigests,
}

/// Digest of the content of each source's kubeconfig.
pub type KubeconfigDigests = HashMap<ClusterSource, u64>;

/// Sampling of the query log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueryLogConfig {
    /// Ratio of all queries to logged ones, which are chosen at random. 1: every query is logged.
    pub one_in: u32,
    /// Maximum number of logged queries per second.
    pub per_second: u32,
}

/// Limit for the UDP responses to each client network. It prevents that forged queries direct many responses to a victim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateLimitConfig {
    /// Maximum number of responses per second to one network (IPv4 /24, IPv6 /56) for one name.
    pub responses_per_second: u32,
    /// One in this many responses above the limit is sent in a short form; the others are dropped.
    pub slip: u32,
    /// True if responses above the limit are counted and sent.
    pub log_only: bool,
    /// Clients without a limit.
    pub exempt: Vec<IpNet>,
}

/// Settings for probes of external addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthConfig {
    /// Time between two probes of an address; it varies by a tenth. `None`: see [`default_probe_interval`](crate::health::default_probe_interval).
    pub interval: Option<Duration>,
    /// Time after which a probe without an answer has failed; at most `interval`. `None`: it depends on the round-trip time.
    pub timeout: Option<Duration>,
    pub thresholds: ProbeThresholds,
    pub quorum: QuorumConfig,
}

impl HealthConfig {
    /// Returns the rules for a target, whose own specification takes precedence. `default_interval` comes from
    /// [`default_probe_interval`](crate::health::default_probe_interval).
    pub fn probe_rules(&self, probe: &Probe, default_interval: Duration) -> ProbeRules {
        let spec = probe.spec.as_deref();
        let interval = spec.and_then(|spec| spec.interval).or(self.interval);
        let timeout = spec.and_then(|spec| spec.timeout).or(self.timeout);
        ProbeRules {
            interval: interval.unwrap_or(default_interval),
            timeout: timeout.unwrap_or(DEFAULT_PROBE_TIMEOUT).min(interval.unwrap_or(MAX_DEFAULT_INTERVAL)),
            adapts_timeout: timeout.is_none(),
            thresholds: ProbeThresholds {
                fall: spec.and_then(|spec| spec.fall).unwrap_or(self.thresholds.fall),
                rise: spec.and_then(|spec| spec.rise).unwrap_or(self.thresholds.rise),
            },
        }
    }
}

/// Instances that decide whether an address is down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumConfig {
    /// Decision by each instance for itself.
    Local,
    Majority(MajorityConfig),
}

/// Settings for deciding by a majority of the voting clusters whether an address is down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MajorityConfig {
    /// Cluster that this instance votes for, and whose API server it writes its votes to. `None`: it only
    /// counts votes.
    pub own_cluster: Option<ClusterId>,
    /// Namespace of the objects with votes, the same in each cluster.
    pub namespace: Label,
    /// Name of this instance, unique in its cluster; `None`: taken from the environment.
    pub replica: Option<String>,
    /// True if a single voter may decide alone that an address is down.
    pub allow_single_voter: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneConfig {
    pub name: Name,
    pub schema: Schema,
    /// Zone file with static data: SOA, NS and other records at fixed names.
    pub file: PathBuf,
    /// TTL in seconds of service records and of NODATA answers.
    pub ttl: u32,
    /// TTL in seconds of NXDOMAIN answers, and of services that have no address yet.
    pub negative_ttl: u32,
    /// Maximum number of addresses in one answer, except for pods of headless services.
    pub max_answers: u8,
    /// Maximum number of pods of headless services, and of SRV records, in one answer.
    pub max_pods: u16,
    /// Mode of answers to clients outside of clusters.
    pub external_mode: AnswerMode,
    /// Mode of answers to clients inside a cluster.
    pub internal_mode: AnswerMode,
    pub families: FamilyRule,
    pub hostnames: BalancerNameMode,
    /// Services or host names that have their own settings.
    pub services: HashMap<FederatedKey, ServiceConfig>,
    /// Permissions to claim host names; empty unless the schema is `hosts`.
    pub claims: Vec<ClaimRule>,
    /// True if listeners with TLS and the `appProtocol` of Services result in HTTPS and SVCB records.
    pub https_records: bool,
    /// Domain to which ACME challenges are delegated: `_acme-challenge.NAME` is an alias of `NAME.DOMAIN`.
    pub acme_challenges: Option<Name>,
}

/// Settings of one service. They replace those of its zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceConfig {
    /// TTL in seconds, which takes precedence over annotations; `None`: the zone's, or a lower one that a cluster's
    /// annotation requests.
    pub ttl: Option<u32>,
    pub max_answers: u8,
    pub external_mode: AnswerMode,
    pub internal_mode: AnswerMode,
    pub hostnames: BalancerNameMode,
    /// Addresses of a load balancer in front of all clusters. They replace the external addresses of each
    /// cluster.
    pub addresses: Vec<IpAddr>,
}

/// Selection of a service's addresses for an answer. SRV answers contain all bands in every mode, because SRV
/// priorities state the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnswerMode {
    /// Answers contain all addresses, the best ones first.
    Ordered,
    /// Answers contain the addresses of the best band, and `spare` addresses of the next bands.
    Nearest { spare: u8 },
    /// Answers contain one address.
    Single,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schema {
    /// Names of the form `<service>.<namespace>.<zone>`.
    Federation,
    /// Names of the form `<service>.<namespace>.svc.<zone>` (MCS DNS specification); only for clients inside
    /// clusters.
    Mcs,
    /// Host names of routes, Ingresses and annotated Services.
    Hosts,
    /// Names with static data only; no services.
    Static,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FamilyRule {
    /// Answers contain IPv6 addresses only if no available cluster has only IPv4, so that clients which prefer IPv6
    /// do not all use the other clusters. An available cluster with only IPv6 overrides this rule.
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

#[derive(Debug, Clone, PartialEq)]
pub struct ClusterConfig {
    pub name: Label,
    pub source: ClusterSource,
    pub region: Option<Region>,
    pub availability_zones: Vec<AvailabilityZone>,
    /// True if the location comes from the node labels, because neither region nor availability zones are
    /// configured.
    pub location_from_nodes: bool,
    pub network: Option<Network>,
    /// Addresses of this cluster's own clients, for listeners with the view `bySource`.
    pub client_cidrs: Vec<IpNet>,
    /// Address ranges of this cluster's load balancers.
    pub ingress: IngressRanges,
    pub export: ExportRule,
    pub namespaces: Namespaces,
    /// Weight of this cluster's addresses relative to equally near clusters. 0: drained; used only if all
    /// clusters are drained.
    pub weight: u16,
    /// Namespace of this cluster's votes on endpoints; `None`: the cluster does not vote.
    pub vote_namespace: Option<Label>,
    /// Namespace from which operators' directives are read. From manifests, directives of all namespaces are read.
    pub directive_namespace: Option<Label>,
    /// True if a zone has the schema `mcs`, so ServiceExports and ServiceImports of this cluster are read.
    pub mcs: bool,
    /// True if a zone has the schema `hosts`, so routes, Gateways, Ingresses and all Services of this cluster are read.
    pub hosts: bool,
}

impl ClusterConfig {
    /// Reports whether ServiceExports of this cluster have an effect.
    pub fn uses_service_exports(&self) -> bool {
        self.mcs || self.export == ExportRule::ServiceExport
    }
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

/// Rule that selects the Services of a cluster that are federated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ExportRule {
    /// Services of type LoadBalancer.
    LoadBalancer,
    /// Services with the annotation `signpost.dev/export: "true"`.
    Annotated,
    /// Services with a ServiceExport of the same name (MCS API).
    ServiceExport,
    All,
    /// Empty selection: the cluster only votes, and its Services are not read.
    Nothing,
}

/// Namespaces that a cluster may export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Namespaces {
    All,
    /// Sorted, without duplicates.
    Only(Vec<Label>),
}

impl Namespaces {
    pub fn allows(&self, namespace: &str) -> bool {
        match self {
            Namespaces::All => true,
            Namespaces::Only(list) => list.binary_search_by(|l| l.as_str().cmp(namespace)).is_ok(),
        }
    }
}

/// Server identity that queries of class CHAOS return; `None`: REFUSED.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServerIdentity {
    /// Text of `version.bind` and `version.server`.
    pub version: Option<String>,
    /// Text of `hostname.bind`, `id.server` and the NSID option (RFC 5001).
    pub server: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Number of UDP worker threads per listening address.
    pub udp_workers: u16,
    /// Size of each UDP socket's receive buffer in bytes.
    pub udp_receive_buffer: u32,
    /// Maximum number of open TCP connections.
    pub tcp_connections: u32,
    /// Maximum number of open TCP connections per client. On external listeners, a /24 or /56 network counts
    /// as one client, on internal listeners a single address.
    pub tcp_connections_per_client: u32,
    /// Idle time after which a connection is closed, on listeners with the view `external` or `bySource`.
    pub tcp_idle: Duration,
    /// Maximum time to wait after the start for the data of all clusters. Until then, queries are not
    /// answered.
    pub sync_wait: Duration,
    /// Lame-duck period: time between SIGTERM, when readiness is switched off, and the last answer.
    pub lame_duck: Duration,
    /// Maximum number of objects of one kind per cluster.
    pub objects_per_cluster: u32,
    /// Maximum number of endpoints of a service in one cluster.
    pub endpoints_per_service: u32,
}

impl Config {
    /// Returns the views that answers are compiled for: the external one, then each internal one that a
    /// listener uses, ordered by cluster.
    pub fn views(&self) -> Vec<View> {
        let mut views = BTreeSet::from([View::External]);
        for listener in &self.listeners {
            match listener.policy.view {
                ViewRule::Fixed(view) => {
                    views.insert(view);
                }
                ViewRule::BySource => views.extend(
                    (0..)
                        .zip(&self.clusters)
                        .filter(|(_, cluster)| !cluster.client_cidrs.is_empty())
                        .map(|(id, _)| View::Internal(ClusterId(id))),
                ),
            }
        }
        views.into_iter().collect()
    }

    /// Returns the clusters with their ids.
    pub fn clusters_with_ids(&self) -> impl Iterator<Item = (ClusterId, &ClusterConfig)> {
        (0..).map(ClusterId).zip(&self.clusters)
    }

    pub fn find_cluster(&self, name: &Label) -> Option<(ClusterId, &ClusterConfig)> {
        self.clusters_with_ids().find(|(_, cluster)| cluster.name == *name)
    }

    /// Returns the names of all clusters, in configuration order.
    pub fn cluster_names(&self) -> Vec<Label> {
        self.clusters.iter().map(|cluster| cluster.name.clone()).collect()
    }

    /// Returns the names of the clusters that vote on endpoint health, in configuration order.
    pub fn voters(&self) -> Vec<Label> {
        self.clusters
            .iter()
            .filter(|cluster| cluster.vote_namespace.is_some())
            .map(|cluster| cluster.name.clone())
            .collect()
    }

    /// Returns the closest zone that encloses a host name, whatever its schema.
    pub fn zone_of(&self, host: &HostName) -> Option<&ZoneConfig> {
        let name = Name::parse(host.as_str()).ok()?;
        self.zones.iter().filter(|zone| name.is_at_or_below(&zone.name)).max_by_key(|zone| zone.name.label_count())
    }

    pub fn has_cluster(&self, id: ClusterId) -> bool {
        id.index() < self.clusters.len()
    }

    pub fn cluster(&self, id: ClusterId) -> &ClusterConfig {
        &self.clusters[id.index()]
    }
}
