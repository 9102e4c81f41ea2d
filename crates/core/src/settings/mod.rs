//! Validated settings, without undecided values. Each type reads itself from the keys of the configuration file, with
//! the methods of [`Key`].

mod acme;
mod claims;
mod clients;
mod cluster;
mod digest;
pub mod document;
#[cfg(any(test, feature = "test-support"))]
mod examples;
mod exposed_listener;
mod health;
mod ingress;
mod listener;
mod location;
mod location_warning;
mod name_servers;
mod order;
mod order_warning;
mod peering;
mod publish;
mod registered;
mod scope;
mod source;
mod tls;
pub mod values;
mod zone;

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;

pub use self::acme::{AcmeConfig, AcmeKey, AcmeStorage, MAX_ACME_KEYS, TsigSecret};
pub use self::claims::{ClaimRule, Claimant, check_claim};
pub use self::clients::{ClientRule, ClientSelector};
use self::cluster::ClusterNames;
pub use self::cluster::{ClusterConfig, DistinctClusters, ExportRule, Namespaces};
use self::document::{Key, PathKind};
pub use self::exposed_listener::{ExposedListener, Leak};
pub use self::health::{HealthConfig, MAX_DEFAULT_INTERVAL, ProbeThresholds, QuorumConfig};
pub use self::ingress::{IngressRanges, Visibility};
pub use self::listener::{DEFAULT_ADMIN_PORT, DEFAULT_LISTENER, Listener, Listeners, XdpSettings};
pub use self::location::{Database, LatencyConfig, LocationConfig, PlaceList};
pub use self::location_warning::LocationWarning;
pub use self::name_servers::NameServer;
pub use self::order::{OrderEntry, TrafficOrder};
use self::peering::Peers;
pub use self::peering::{PeerIdentity, PeerKey, PeerLink, PeeringConfig};
pub use self::publish::{ProviderRouting, PublishConfig};
pub use self::registered::{ClusterSecrets, Credentials, Registration, RegistrationConflict};
pub use self::scope::ClusterScope;
pub use self::source::ClusterSource;
pub use self::tls::{Protocol, TlsSettings};
use self::values::{cidr, default_label, host_and_port, is_not, memory_size, socket_address};
pub use self::zone::{AnswerMode, BalancerNameMode, DnssecConfig, FamilyRule, Schema, ServiceConfig, ZoneConfig};
use crate::dns::names::Name;
use crate::model::{ClusterId, CookieSecret, CookieSecrets, FederatedKey, HostName, Label, View, ViewRule};

/// Maximum number of clusters, configured and registered ones together. A [`ClusterId`] has 16 bits, and each
/// cluster needs its own connections.
pub const MAX_CLUSTERS: usize = 1024;
/// Maximum number of views: the external view, plus one for each cluster whose clients get internal answers. A view's
/// number has 8 bits.
const MAX_VIEWS: usize = 255;
/// Maximum number of entries in a list of CIDRs.
const MAX_CIDRS: usize = 256;
/// Maximum number of availability zones per cluster.
pub const MAX_AVAILABILITY_ZONES: usize = 64;
/// Maximum number of resolvers for the host names of load balancers.
pub const MAX_RESOLVERS: usize = 8;

/// Weight of a cluster without a configured weight. Only the ratio between weights matters.
pub const DEFAULT_WEIGHT: u16 = 100;

/// Checked configuration: all defaults are filled in, and references to clusters are replaced by their ids.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Configuration file. Relative paths in it are relative to its directory.
    pub path: PathBuf,
    pub zones: Vec<ZoneConfig>,
    /// Name servers of the zones that have no zone file; empty: a default that only suits a trial.
    pub name_servers: Vec<NameServer>,
    /// Configured clusters, then registered ones. The index is the [`ClusterId`].
    pub clusters: Vec<ClusterConfig>,
    pub listeners: Vec<Listener>,
    /// Listeners that answer with cluster-internal addresses but may be reachable from outside. Each causes a warning.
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
    /// Cluster in which this instance runs.
    pub own_cluster: Option<ClusterId>,
    /// Settings for serving the own cluster to peers; `None`: it is not served.
    pub peering: Option<PeeringConfig>,
    /// Namespace of Signpost's own objects in all clusters.
    pub namespace: Label,
    /// Directory of the clusters' snapshots, which the next process reads at its start; `None`: no snapshots.
    pub state_directory: Option<PathBuf>,
    /// Admin address (`HOST:PORT`) of the instances from which a start without snapshots copies them; `None`: no copy.
    pub copy_state_from: Option<String>,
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
    /// Dynamic updates of ACME clients; `None`: disabled.
    pub acme: Option<AcmeConfig>,
    /// Destination of `signpost publish`. `signpost serve` ignores it.
    pub publish: Option<PublishConfig>,
    /// True in the process of `signpost publish`, see [`Config::for_publishing`].
    pub is_publishing: bool,
    /// Hashes of the kubeconfigs at the last reload, to detect changed credentials. Empty until the server fills them in.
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

impl QueryLogConfig {
    fn read(at: &Key<'_>) -> QueryLogConfig {
        QueryLogConfig {
            one_in: at.key("oneIn").number(1..=1_000_000_000, "queries").unwrap_or(1_000),
            per_second: at.key("perSecond").number(1..=10_000, "queries").unwrap_or(100),
        }
    }
}

/// Limit for the UDP responses to each client network, so that forged queries cannot flood a victim with responses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateLimitConfig {
    /// Maximum number of responses per second to one network (IPv4 /24, IPv6 /56) for one name.
    pub responses_per_second: u32,
    /// True if responses above the limit are only counted, and still sent normally.
    pub log_only: bool,
    /// Clients without a limit.
    pub exempt: Vec<IpNet>,
}

impl RateLimitConfig {
    /// Reads the section `rateLimit`. Returns `None` if response rate limiting is off.
    fn read(at: &Key<'_>) -> Option<RateLimitConfig> {
        let log_only = at.key("mode").word(&[("on", Some(false)), ("logOnly", Some(true)), ("off", None)]);
        // The default is that of NSD. docs/reference/wire.md explains why resolvers do not reach it.
        let responses_per_second =
            at.key("responsesPerSecond").number(1..=100_000, "responses per second").unwrap_or(200);
        let exempt = at.key("exemptCidrs").values(MAX_CIDRS, "CIDRs", cidr);
        // The default is `on`. With `off`, the other keys were still read, so that they are checked and not unknown.
        let log_only = log_only.unwrap_or(Some(false))?;
        Some(RateLimitConfig { responses_per_second, log_only, exempt })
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

impl ServerIdentity {
    fn read(at: &Key<'_>) -> ServerIdentity {
        ServerIdentity {
            version: at.key("version").parse(identity_text),
            server: at.key("server").parse(identity_text),
        }
    }
}

/// Parses a text of the server's identity. It must fit into one character-string of a TXT record (RFC 1035 section 3.3).
fn identity_text(text: &str) -> Result<String, String> {
    if !(1..=255).contains(&text.len()) || text.contains(char::is_control) {
        return Err(is_not(text, "1 to 255 octets of printable text"));
    }
    Ok(text.to_owned())
}

/// Limits for resources and time-outs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Number of UDP worker threads per listening address.
    pub udp_workers: u16,
    /// Size of each UDP socket's receive buffer in bytes.
    pub udp_receive_buffer: u32,
    /// Maximum number of open TCP connections.
    pub tcp_connections: u32,
    /// Maximum number of open TCP connections per external client, which is a /24 or /56 network. An address inside a
    /// cluster may use half of `tcp_connections` if that is more.
    /// `None`: the limit depends on the number of free connections.
    pub tcp_connections_per_client: Option<u32>,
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
    /// Maximum estimated memory for the objects of one peer, in bytes.
    pub memory_per_peer: usize,
    /// Maximum rate of new DNSSEC signatures in this process.
    pub signatures_per_second: u32,
}

impl Limits {
    fn read(at: &Key<'_>) -> Limits {
        let workers = at.key("udpWorkers");
        let is_number = workers.word(&[("auto", false), ("NUMBER", true)]) == Some(true);
        let udp_workers = if is_number { workers.number(1..=256, "threads, or `auto`") } else { None };
        let tcp_connections = at.key("tcpConnections").number(1..=65_536, "connections").unwrap_or(1024);
        let udp_workers = udp_workers.unwrap_or(at.document.machine.cores().clamp(1, 256) as u16);
        Limits {
            udp_workers,
            // A signature takes 30 to 65 µs, so the default is about a fifth of the workers' time.
            signatures_per_second: at
                .key("signaturesPerSecond")
                .number(10..=10_000_000, "signatures")
                .unwrap_or(4_000 * u32::from(udp_workers)),
            // The buffer holds the queries that arrive while a worker is not running. The kernel doubles its size.
            udp_receive_buffer: at.key("udpReceiveBuffer").number(65_536..=268_435_456, "octets").unwrap_or(4 << 20),
            tcp_connections,
            tcp_connections_per_client: at
                .key("tcpConnectionsPerClient")
                .number(1..=u64::from(tcp_connections), "connections (as many as `tcpConnections`)"),
            // A shorter time would not allow a second query, and a longer one would fill the server with unused connections.
            tcp_idle: at.key("tcpIdle").duration(1..=3600).unwrap_or(Duration::from_secs(10)),
            sync_wait: at.key("syncWait").duration(0..=600).unwrap_or(Duration::from_secs(30)),
            // Kubernetes kills a pod 30 s after SIGTERM, unless `terminationGracePeriodSeconds` is longer.
            lame_duck: at.key("lameDuck").duration(0..=300).unwrap_or(Duration::ZERO),
            // The default is twice the largest number that was measured in a cluster.
            objects_per_cluster: at.key("objectsPerCluster").number(1..=10_000_000, "objects").unwrap_or(200_000),
            endpoints_per_service: at.key("endpointsPerService").number(1..=1_000_000, "endpoints").unwrap_or(20_000),
            memory_per_peer: at.key("memoryPerPeer").parse(memory_size).unwrap_or(128 << 20),
        }
    }
}

/// Reads `copyFrom` of the section `state`.
fn read_copy_source(state: &Key<'_>) -> Option<String> {
    let at = state.key("copyFrom");
    let address =
        at.parse(|text| if text == "none" { Ok(None) } else { host_and_port(text, DEFAULT_ADMIN_PORT).map(Some) })??;
    at.report_if(!state.key("directory").is_set(), "the copies need `state.directory`");
    Some(address)
}

/// Reads the secrets for DNS cookies. After an error it returns zeros, which are never used: the configuration is rejected.
fn read_cookie_secrets(at: &Key<'_>) -> CookieSecrets {
    let file = at.key("secretFile");
    let secrets = file.check(at.document.machine.cookie_secrets(file.relative_path().as_deref()));
    secrets.unwrap_or(CookieSecrets { active: CookieSecret([0; 16]), other: None })
}

impl Config {
    /// Reads the configuration of `signpost serve`. A section is read before the sections that refer to it.
    pub fn read(at: &Key<'_>) -> Config {
        let namespace = at.key("namespace").parse(Label::parse).unwrap_or_else(default_label);
        let health = at.section("health").map(|at| HealthConfig::read(&at));
        let has_voting = health.as_ref().is_some_and(|health| health.quorum == QuorumConfig::Majority);

        let entries = at.key("clusters").list(MAX_CLUSTERS, "clusters");
        let peers = Peers::read(&at.key("peering"), &entries);
        let mut clusters = ClusterConfig::read_all(&entries, has_voting.then_some(&namespace), &peers);
        let names = ClusterNames::new(&entries, at.key("clusterSecrets").is_set());
        let mut cluster_secrets =
            at.key("clusterSecrets").if_set().map(|at| ClusterSecrets::read(&at, &clusters, &names));

        // The key `cluster` names the cluster of this instance. The default is the one with `inCluster: true`.
        let pod_position = clusters.iter().position(|cluster| cluster.source == ClusterSource::InCluster);
        let pod_cluster = pod_position.map(|position| ClusterId(position as u16));
        let named_cluster = at.key("cluster").parse(|name| names.find(name)).or(pod_cluster);
        let own_cluster = peers.own_cluster(&at.key("cluster"), named_cluster, &clusters);
        at.key("health").key("quorum").report_if(
            has_voting && clusters.iter().all(|cluster| cluster.vote_namespace.is_none()),
            "`majority` needs at least one voter: a cluster with an API server and without `voter: false`",
        );
        let latency = LatencyConfig::read(&at.key("location").key("latency"), own_cluster);

        let mut zones = ZoneConfig::read_all(&at.key("zones"), &names);
        Peers::check_addresses(&entries, &zones);
        let publish = at.key("publish").if_set();
        let publish = publish.map(|at| PublishConfig::read(&at, &clusters, &names, &namespace, &zones));
        let acme = at.key("acme").if_set().map(|at| AcmeConfig::read(&at, &zones, &clusters, own_cluster));
        for zone in &mut zones {
            zone.accepts_updates = acme.as_ref().is_some_and(|acme| acme.covers(&zone.name));
        }

        // These settings determine which kinds of objects are read from each cluster.
        let has_directives = at.key("directives").flag().unwrap_or(has_voting);
        let directive_namespace = has_directives.then(|| namespace.clone());
        let has_mcs = zones.iter().any(|zone| zone.schema == Schema::Mcs);
        let has_hosts = zones.iter().any(|zone| zone.schema == Schema::Hosts);
        let has_autoscalers = zones.iter().any(|zone| zone.autoscalers && zone.schema.has_services());
        for cluster in &mut clusters {
            cluster.directive_namespace = directive_namespace.clone();
            cluster.mcs = has_mcs;
            cluster.hosts = has_hosts;
            cluster.autoscalers = has_autoscalers;
            cluster.is_shared = peers.serving.as_ref().is_some_and(|serving| serving.identity.cluster == cluster.name);
            if let Some(acme) = &acme
                && cluster.can_store_challenges()
            {
                let names = acme.keys.iter().map(AcmeKey::config_map_name).collect();
                cluster.acme = Some(AcmeStorage { namespace: namespace.clone(), names });
            }
        }
        if let Some(secrets) = &mut cluster_secrets {
            secrets.directive_namespace = directive_namespace;
            secrets.mcs = has_mcs;
            secrets.hosts = has_hosts;
            secrets.autoscalers = has_autoscalers;
        }

        let listeners = Listeners::read(&at.key("listeners"), &names, pod_cluster.is_some());
        let (admin, admin_hosts) = listeners.read_admin(&at.key("admin"), DEFAULT_ADMIN_PORT);
        if let Some(acme) = &acme {
            listeners.check_unused(acme.listen, &at.key("acme").key("listen"));
        }
        if let Some(peering) = &peers.serving {
            listeners.check_unused(peering.address, &at.key("peering").key("address"));
        }

        // Only the Helm chart uses and checks this section. Reading it here keeps it from being an unknown key.
        at.key("chart").entries();
        let state = at.key("state");
        let config = Config {
            path: at.document.path.to_owned(),
            name_servers: NameServer::read_all(&at.key("nameServers"), &zones),
            zones,
            listeners: listeners.all,
            exposed_listeners: listeners.exposed,
            admin,
            admin_hosts,
            identity: ServerIdentity::read(&at.key("identity")),
            limits: Limits::read(&at.key("limits")),
            location: LocationConfig::read(&at.key("location"), &clusters, latency),
            clusters,
            resolvers: at.key("resolvers").values(MAX_RESOLVERS, "resolvers", socket_address),
            explain_to: at.key("explainTo").values(MAX_CIDRS, "CIDRs", cidr),
            health,
            own_cluster,
            peering: peers.serving,
            namespace,
            state_directory: state.key("directory").checked_path(PathKind::OptionalDirectory, "the state directory"),
            copy_state_from: read_copy_source(&state),
            query_log: at.section("queryLog").map(|at| QueryLogConfig::read(&at)),
            cookie_secrets: read_cookie_secrets(&at.key("cookies")),
            rate_limit: RateLimitConfig::read(&at.key("rateLimit")),
            cluster_secrets,
            control_plane: at.key("federate").key("address").parse(socket_address),
            acme,
            publish,
            is_publishing: false,
            kubeconfig_digests: KubeconfigDigests::new(),
        };
        at.key("listeners").check_count(config.views().len(), MAX_VIEWS, "views in use");
        config
    }

    /// Returns the different selectors of all `clients`. The position of each is its bit in
    /// [`Selectors`](crate::location::Selectors).
    pub fn client_selectors(&self) -> Vec<&ClientSelector> {
        zone::distinct_selectors(&self.zones)
    }

    /// Returns the `returnAfter` of a service or host name. If its zones differ, the longest applies.
    pub fn return_after(&self, key: &FederatedKey) -> Duration {
        self.zones_with(key).map(|zone| zone.return_after_of(key)).max().unwrap_or_default()
    }

    /// Returns the zones that can have a service or host name. A host name is in at most one.
    pub fn zones_with<'a>(&'a self, key: &'a FederatedKey) -> impl Iterator<Item = &'a ZoneConfig> {
        let host_zone = key.as_host().and_then(|host| self.host_zone(host));
        self.zones.iter().filter(move |zone| match zone.schema {
            Schema::Federation | Schema::Mcs => key.as_service().is_some(),
            Schema::Hosts => host_zone.is_some_and(|host_zone| host_zone.name == zone.name),
            Schema::Static => false,
        })
    }

    /// Returns the views for which answers are precomputed. The external view is first. Then follows the internal view of
    /// each cluster whose clients a listener serves, ordered by cluster.
    pub fn views(&self) -> Vec<View> {
        let mut views = BTreeSet::from([View::External]);
        for listener in &self.listeners {
            match listener.policy.view {
                ViewRule::Fixed(view) => {
                    views.insert(view);
                }
                ViewRule::BySource => {
                    let served = self.clusters_with_ids().filter(|(_, cluster)| !cluster.client_cidrs.is_empty());
                    views.extend(served.map(|(id, _)| View::Internal(id)));
                }
                // Registered clusters have no internal view, so that their number cannot exceed the limit of views.
                ViewRule::ByCertificate => {
                    let served = self.clusters_with_ids().filter(|(_, cluster)| !cluster.is_registered());
                    views.extend(served.map(|(id, _)| View::Internal(id)));
                }
            }
        }
        views.into_iter().collect()
    }

    /// Returns a sentence for each problem that arises because clients on the Internet may reach a listener.
    pub fn listener_warnings(&self) -> Vec<String> {
        self.exposed_listeners.iter().map(ToString::to_string).chain(self.name_server_warning()).collect()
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

    /// Returns the cluster that this instance serves to its peers.
    pub fn shared_cluster(&self) -> Option<ClusterId> {
        self.own_cluster.filter(|id| self.cluster(*id).is_shared)
    }

    /// Reports whether a cluster is read from a peer.
    pub fn has_peers(&self) -> bool {
        self.clusters.iter().any(|cluster| cluster.source.peer().is_some())
    }

    /// Returns the cluster for which this instance votes on health.
    pub fn own_voter(&self) -> Option<ClusterId> {
        let has_voting = self.health.as_ref().is_some_and(|health| health.quorum == QuorumConfig::Majority);
        self.own_cluster.filter(|id| has_voting && self.cluster(*id).vote_namespace.is_some())
    }

    /// Returns the names of the clusters that vote on health, in configuration order.
    pub fn voters(&self) -> Vec<Label> {
        self.clusters
            .iter()
            .filter(|cluster| cluster.vote_namespace.is_some())
            .map(|cluster| cluster.name.clone())
            .collect()
    }

    /// Returns the configured zone with the longest name that contains `host`, even if that zone serves no host names.
    pub fn zone_of(&self, host: &HostName) -> Option<&ZoneConfig> {
        self.closest_zone(&Name::parse(host.as_str()).ok()?)
    }

    /// Returns the zone that publishes a route's host name.
    pub fn host_zone(&self, host: &HostName) -> Option<&ZoneConfig> {
        ZoneConfig::position_for(&self.zones, host).map(|position| &self.zones[position])
    }

    /// Returns the closest enclosing zone of a name.
    pub fn closest_zone(&self, name: &Name) -> Option<&ZoneConfig> {
        self.zones.iter().filter(|zone| name.is_at_or_below(&zone.name)).max_by_key(|zone| zone.name.label_count())
    }

    pub fn has_cluster(&self, id: ClusterId) -> bool {
        id.index() < self.clusters.len()
    }

    pub fn cluster(&self, id: ClusterId) -> &ClusterConfig {
        &self.clusters[id.index()]
    }
}
