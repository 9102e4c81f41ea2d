//! Minimal settings, from which tests derive their own.

use super::*;

impl Config {
    /// Returns a configuration with these clusters and nothing else.
    pub fn with_clusters(clusters: Vec<ClusterConfig>) -> Config {
        use crate::model::CookieSecret;
        Config {
            path: PathBuf::new(),
            zones: Vec::new(),
            clusters,
            listeners: Vec::new(),
            exposed_listeners: Vec::new(),
            admin: None,
            admin_hosts: Vec::new(),
            identity: ServerIdentity::default(),
            location: LocationConfig::default(),
            resolvers: Vec::new(),
            explain_to: Vec::new(),
            health: None,
            state_directory: None,
            query_log: None,
            cookie_secrets: CookieSecrets { active: CookieSecret([1; 16]), other: None },
            rate_limit: None,
            cluster_secrets: None,
            control_plane: None,
            kubeconfig_digests: KubeconfigDigests::new(),
            limits: Limits {
                udp_workers: 1,
                udp_receive_buffer: 0,
                tcp_connections: 1,
                tcp_connections_per_client: 1,
                tcp_idle: Duration::ZERO,
                sync_wait: Duration::ZERO,
                lame_duck: Duration::ZERO,
                objects_per_cluster: 10_000,
                endpoints_per_service: 1000,
            },
        }
    }
}

impl ZoneConfig {
    /// Returns a zone whose answers contain all addresses of a service.
    pub fn named(name: &str) -> ZoneConfig {
        ZoneConfig {
            name: Name::parse(name).unwrap(),
            schema: Schema::Federation,
            file: PathBuf::new(),
            ttl: 30,
            negative_ttl: 5,
            max_answers: 255,
            max_pods: 100,
            external_mode: AnswerMode::Ordered,
            internal_mode: AnswerMode::Ordered,
            families: FamilyRule::Common,
            hostnames: BalancerNameMode::Addresses,
            services: HashMap::new(),
            claims: Vec::new(),
            https_records: true,
            acme_challenges: None,
        }
    }
}

impl ClusterConfig {
    /// Returns a cluster that exports all its Services and has no location.
    pub fn named(name: &str) -> ClusterConfig {
        ClusterConfig {
            name: Label::parse(name).unwrap(),
            source: ClusterSource::InCluster,
            region: None,
            availability_zones: Vec::new(),
            location_from_nodes: false,
            network: None,
            client_cidrs: Vec::new(),
            ingress: IngressRanges::default(),
            export: ExportRule::All,
            namespaces: Namespaces::All,
            weight: DEFAULT_WEIGHT,
            vote_namespace: None,
            directive_namespace: None,
            mcs: false,
            hosts: false,
        }
    }
}
