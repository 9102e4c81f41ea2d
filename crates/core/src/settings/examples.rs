//! Minimal settings, from which tests derive their own. They start from the defaults, so a new key needs no change here.

use std::path::Path;
use std::sync::LazyLock;

use super::document::{Document, Machine, Node, Value};
use super::*;

/// Machine with one core on which every path exists.
struct AnyMachine;

impl Machine for AnyMachine {
    fn check_path(&self, _: &Path, _: PathKind) -> Result<(), String> {
        Ok(())
    }

    fn cookie_secrets(&self, _: Option<&Path>) -> Result<CookieSecrets, String> {
        Ok(CookieSecrets { active: CookieSecret([1; 16]), other: None })
    }

    fn tsig_secret(&self, _: &Path) -> Result<TsigSecret, String> {
        Ok(TsigSecret::default())
    }

    fn zone_keys(&self, _: &Path, _: &Name) -> Result<crate::dns::dnssec::ZoneKeys, String> {
        Err("no keys".to_owned())
    }

    fn peer_key(&self, _: &Path) -> Result<super::PeerKey, String> {
        Err("this machine has no files".to_owned())
    }

    fn cores(&self) -> usize {
        1
    }

    fn home(&self) -> Option<PathBuf> {
        None
    }
}

/// Returns what `read` makes of a mapping without keys: the defaults, and substitutes for the required keys.
fn defaults<T>(read: fn(&Key<'_>) -> T) -> T {
    read(&Document::new(Path::new(""), &AnyMachine).key(&Node { position: None, value: Value::Map(Vec::new()) }))
}

impl Default for Limits {
    fn default() -> Limits {
        defaults(Limits::read)
    }
}

impl Config {
    /// Returns a configuration with these clusters and nothing else.
    pub fn with_clusters(clusters: Vec<ClusterConfig>) -> Config {
        static DEFAULTS: LazyLock<Config> = LazyLock::new(|| defaults(Config::read));
        let limits = Limits {
            udp_receive_buffer: 0,
            tcp_connections: 1,
            tcp_connections_per_client: Some(1),
            tcp_idle: Duration::ZERO,
            sync_wait: Duration::ZERO,
            objects_per_cluster: 10_000,
            endpoints_per_service: 1000,
            ..DEFAULTS.limits.clone()
        };
        Config { clusters, listeners: Vec::new(), admin: None, rate_limit: None, limits, ..DEFAULTS.clone() }
    }
}

impl ClusterSecrets {
    /// Returns Secrets in the own cluster that were not listed yet. Their clusters export all Services.
    pub fn in_namespace(namespace: &str) -> ClusterSecrets {
        ClusterSecrets {
            source: ClusterSource::InCluster,
            namespace: Label::parse(namespace).unwrap(),
            local_servers: false,
            export: ExportRule::All,
            namespaces: Namespaces::All,
            ingress: IngressRanges::default(),
            weight: 1,
            directive_namespace: None,
            mcs: false,
            hosts: false,
            autoscalers: true,
            listed: false,
        }
    }
}

impl ZoneConfig {
    /// Returns a zone whose answers contain all addresses of a service.
    pub fn named(name: &str) -> ZoneConfig {
        static DEFAULTS: LazyLock<ZoneConfig> =
            LazyLock::new(|| defaults(|at| ZoneConfig::read(at, &ClusterNames::default())));
        let name = Name::parse(name).unwrap();
        ZoneConfig { name, max_answers: 255, external_mode: AnswerMode::Ordered, ..DEFAULTS.clone() }
    }
}

impl ClusterConfig {
    /// Returns a cluster that exports all its Services and has no location.
    pub fn named(name: &str) -> ClusterConfig {
        static DEFAULTS: LazyLock<ClusterConfig> = LazyLock::new(|| {
            defaults(|at| ClusterConfig::read_all(std::slice::from_ref(at), None, &Default::default()).remove(0))
        });
        let name = Label::parse(name).unwrap();
        ClusterConfig { name, location_from_nodes: false, export: ExportRule::All, ..DEFAULTS.clone() }
    }
}
