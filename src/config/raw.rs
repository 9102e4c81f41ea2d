//! Configuration as written, without defaults and checks. Optional keys are `Option`s, and `null` means the
//! same as a missing key. Values know their position in the file.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Unexpected, Visitor};

pub(super) use self::yaml::{parse, position};

mod yaml;

pub(super) use serde_saphyr::Spanned;

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawConfig {
    pub zones: Option<Spanned<Vec<RawZone>>>,
    pub clusters: Option<Spanned<Vec<Spanned<RawCluster>>>>,
    pub listeners: Option<Spanned<Vec<RawListener>>>,
    pub admin: Option<RawAdmin>,
    pub identity: Option<RawIdentity>,
    pub limits: Option<RawLimits>,
    pub location: Option<RawLocation>,
    pub resolvers: Option<Spanned<Vec<Spanned<String>>>>,
    pub explain_to: Option<Spanned<Vec<Spanned<String>>>>,
    pub health: Option<RawHealth>,
    pub directives: Option<RawDirectives>,
    pub state: Option<RawState>,
    pub query_log: Option<RawQueryLog>,
    pub cookies: Option<RawCookies>,
    pub rate_limit: Option<RawRateLimit>,
    pub cluster_secrets: Option<Spanned<RawClusterSecrets>>,
    pub federate: Option<RawFederate>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawFederate {
    pub address: Option<Spanned<String>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawQueryLog {
    pub one_in: Option<Spanned<u64>>,
    pub per_second: Option<Spanned<u64>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawCookies {
    pub secret_file: Option<Spanned<String>>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawRateLimit {
    pub mode: Option<RawRateLimitMode>,
    pub responses_per_second: Option<Spanned<u64>>,
    pub slip: Option<Spanned<u64>>,
    pub exempt_cidrs: Option<Spanned<Vec<Spanned<String>>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RawRateLimitMode {
    On,
    LogOnly,
    Off,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawState {
    pub directory: Option<Spanned<String>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawClusterSecrets {
    pub namespace: Spanned<String>,
    pub kubeconfig: Option<Spanned<RawKubeconfig>>,
    pub in_cluster: Option<Spanned<bool>>,
    pub local_servers: Option<Spanned<bool>>,
    pub ingress_cidrs: Option<Spanned<Vec<Spanned<String>>>>,
    pub inside_ingress_cidrs: Option<Spanned<Vec<Spanned<String>>>>,
    pub global_ingress_cidrs: Option<Spanned<RawListOrAll>>,
    pub export: Option<Spanned<RawExport>>,
    pub namespaces: Option<Spanned<RawListOrAll>>,
    pub weight: Option<Spanned<u64>>,
}

/// Selection that must be explicit: `all` or a list.
#[derive(Debug)]
pub(super) enum RawListOrAll {
    All,
    List(Vec<Spanned<String>>),
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawDirectives {
    pub namespace: Spanned<String>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawHealth {
    pub quorum: Spanned<RawQuorum>,
    pub cluster: Option<Spanned<String>>,
    pub namespace: Option<Spanned<String>>,
    pub replica: Option<Spanned<String>>,
    pub allow_single_voter: Option<Spanned<bool>>,
    pub interval: Option<Spanned<String>>,
    pub timeout: Option<Spanned<String>>,
    pub fall: Option<Spanned<u64>>,
    pub rise: Option<Spanned<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RawQuorum {
    Local,
    Majority,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawLocation {
    pub regions: Option<Spanned<Vec<RawRegion>>>,
    pub distances: Option<Spanned<Vec<RawDistance>>>,
    pub places: Option<Spanned<Vec<RawPlace>>>,
    pub databases: Option<Spanned<Vec<RawDatabase>>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawRegion {
    pub name: Spanned<String>,
    pub latitude: Spanned<f64>,
    pub longitude: Spanned<f64>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawDistance {
    pub between: Spanned<Vec<Spanned<String>>>,
    pub kilometers: Spanned<u64>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawPlace {
    pub region: Option<Spanned<String>>,
    pub availability_zone: Option<Spanned<String>>,
    pub cidrs: Option<Spanned<Vec<Spanned<String>>>>,
    pub file: Option<Spanned<String>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawDatabase {
    pub file: Spanned<String>,
    pub countries: Option<BTreeMap<String, Spanned<String>>>,
    pub continents: Option<BTreeMap<String, Spanned<String>>>,
    pub autonomous_systems: Option<BTreeMap<u32, Spanned<String>>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawZone {
    pub name: Spanned<String>,
    pub schema: Option<RawSchema>,
    pub file: Spanned<String>,
    pub ttl: Option<Spanned<u64>>,
    pub negative_ttl: Option<Spanned<u64>>,
    pub max_answers: Option<Spanned<u64>>,
    pub max_pods: Option<Spanned<u64>>,
    pub external_mode: Option<RawMode>,
    pub internal_mode: Option<RawMode>,
    pub spare: Option<Spanned<u64>>,
    pub families: Option<RawFamilies>,
    pub hostnames: Option<Spanned<RawHostnames>>,
    pub services: Option<Spanned<Vec<Spanned<RawServiceConfig>>>>,
    pub claims: Option<Spanned<Vec<RawClaim>>>,
    pub https_records: Option<Spanned<bool>>,
    pub acme_challenges: Option<Spanned<String>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawClaim {
    pub suffix: Spanned<String>,
    pub namespaces: Option<Spanned<RawListOrAll>>,
    pub clusters: Option<Spanned<Vec<Spanned<String>>>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawServiceConfig {
    pub name: Option<Spanned<String>>,
    pub namespace: Option<Spanned<String>>,
    pub host: Option<Spanned<String>>,
    pub ttl: Option<Spanned<u64>>,
    pub max_answers: Option<Spanned<u64>>,
    pub external_mode: Option<RawMode>,
    pub internal_mode: Option<RawMode>,
    pub spare: Option<Spanned<u64>>,
    pub hostnames: Option<Spanned<RawHostnames>>,
    pub addresses: Option<Spanned<Vec<Spanned<String>>>>,
}

#[derive(Debug, Clone, Copy, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RawSchema {
    Federation,
    Mcs,
    Hosts,
    Static,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RawMode {
    Ordered,
    Nearest,
    Single,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RawHostnames {
    Addresses,
    Cname,
}

#[derive(Debug, Clone, Copy, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RawFamilies {
    Common,
    Any,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawCluster {
    pub name: Spanned<String>,
    pub manifests: Option<Spanned<String>>,
    pub kubeconfig: Option<Spanned<RawKubeconfig>>,
    pub in_cluster: Option<Spanned<bool>>,
    pub region: Option<Spanned<String>>,
    pub availability_zones: Option<Spanned<Vec<Spanned<String>>>>,
    pub network: Option<Spanned<String>>,
    pub client_cidrs: Option<Spanned<Vec<Spanned<String>>>>,
    pub ingress_cidrs: Option<Spanned<Vec<Spanned<String>>>>,
    pub inside_ingress_cidrs: Option<Spanned<Vec<Spanned<String>>>>,
    pub global_ingress_cidrs: Option<Spanned<Vec<Spanned<String>>>>,
    pub export: Option<Spanned<RawExport>>,
    pub namespaces: Option<Spanned<Vec<Spanned<String>>>>,
    pub weight: Option<Spanned<u64>>,
    pub voter: Option<Spanned<bool>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawKubeconfig {
    pub file: Spanned<String>,
    pub context: Option<Spanned<String>>,
}

#[derive(Debug, Clone, Copy, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum RawExport {
    LoadBalancer,
    ServiceExport,
    Annotated,
    All,
    None,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawListener {
    pub addresses: Spanned<Vec<Spanned<String>>>,
    pub view: Option<Spanned<RawView>>,
    pub client_subnet: Option<Spanned<bool>>,
    pub proxy_protocol: Option<Spanned<Vec<Spanned<String>>>>,
    pub protected: Option<bool>,
    pub xdp: Option<Spanned<RawXdp>>,
}

/// Use of XDP: the name of an interface, or `{interface: NAME}` with options.
#[derive(Debug, serde::Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub(super) struct RawXdp {
    pub interface: String,
    pub copy: Option<bool>,
    pub cache: Option<bool>,
}

/// View of a listener: `external`, `bySource` or `{internal: CLUSTER}`.
#[derive(Debug)]
pub(super) enum RawView {
    External,
    BySource,
    Internal(Spanned<String>),
}

/// Admin interface: `off` or `{address: ADDRESS}`.
#[derive(Debug)]
pub(super) enum RawAdmin {
    Off,
    Server(RawAdminServer),
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawAdminServer {
    pub address: Option<Spanned<String>>,
    pub hosts: Option<Spanned<Vec<Spanned<String>>>>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawIdentity {
    pub version: Option<Spanned<String>>,
    pub server: Option<Spanned<String>>,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawLimits {
    pub udp_workers: Option<Spanned<RawWorkers>>,
    pub udp_receive_buffer: Option<Spanned<u64>>,
    pub tcp_connections: Option<Spanned<u64>>,
    pub tcp_connections_per_client: Option<Spanned<u64>>,
    pub tcp_idle: Option<Spanned<String>>,
    pub sync_wait: Option<Spanned<String>>,
    pub lame_duck: Option<Spanned<String>>,
    pub objects_per_cluster: Option<Spanned<u64>>,
    pub endpoints_per_service: Option<Spanned<u64>>,
}

/// Number of UDP workers: `auto` or a number.
#[derive(Debug, Clone, Copy)]
pub(super) enum RawWorkers {
    Auto,
    Number(u64),
}

impl<'de> Deserialize<'de> for RawView {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawView, D::Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        struct InternalView {
            internal: Spanned<String>,
        }
        struct ViewVisitor;
        impl<'de> Visitor<'de> for ViewVisitor {
            type Value = RawView;
            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("`external`, `bySource` or `{internal: CLUSTER}`")
            }
            fn visit_str<E: serde::de::Error>(self, word: &str) -> Result<RawView, E> {
                match word {
                    "external" => Ok(RawView::External),
                    "bySource" => Ok(RawView::BySource),
                    "internal" => Err(E::invalid_value(Unexpected::Str(word), &"`{internal: CLUSTER}`")),
                    _ => Err(E::unknown_variant(word, &["external", "bySource", "{internal: CLUSTER}"])),
                }
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RawView, A::Error> {
                InternalView::deserialize(MapAccessDeserializer::new(map)).map(|view| RawView::Internal(view.internal))
            }
        }
        deserializer.deserialize_any(ViewVisitor)
    }
}

impl<'de> Deserialize<'de> for RawAdmin {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawAdmin, D::Error> {
        struct AdminVisitor;
        impl<'de> Visitor<'de> for AdminVisitor {
            type Value = RawAdmin;
            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("`off` or `{address: ADDRESS}`")
            }
            fn visit_str<E: serde::de::Error>(self, word: &str) -> Result<RawAdmin, E> {
                match word {
                    "off" => Ok(RawAdmin::Off),
                    _ => Err(E::unknown_variant(word, &["off", "{address: ADDRESS}"])),
                }
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RawAdmin, A::Error> {
                RawAdminServer::deserialize(MapAccessDeserializer::new(map)).map(RawAdmin::Server)
            }
        }
        deserializer.deserialize_any(AdminVisitor)
    }
}

impl<'de> Deserialize<'de> for RawXdp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawXdp, D::Error> {
        struct XdpVisitor;
        impl<'de> Visitor<'de> for XdpVisitor {
            type Value = RawXdp;
            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("the name of a network interface, or `{interface: NAME}`")
            }
            fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<RawXdp, E> {
                Ok(RawXdp { interface: name.to_owned(), copy: None, cache: None })
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<RawXdp, A::Error> {
                RawXdp::deserialize(MapAccessDeserializer::new(map))
            }
        }
        deserializer.deserialize_any(XdpVisitor)
    }
}

impl<'de> Deserialize<'de> for RawListOrAll {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawListOrAll, D::Error> {
        struct ListVisitor;
        impl<'de> Visitor<'de> for ListVisitor {
            type Value = RawListOrAll;
            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("`all` or a list")
            }
            fn visit_str<E: serde::de::Error>(self, word: &str) -> Result<RawListOrAll, E> {
                match word {
                    "all" => Ok(RawListOrAll::All),
                    _ => Err(E::unknown_variant(word, &["all", "[...]"])),
                }
            }
            fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<RawListOrAll, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(list)).map(RawListOrAll::List)
            }
        }
        deserializer.deserialize_any(ListVisitor)
    }
}

impl<'de> Deserialize<'de> for RawWorkers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RawWorkers, D::Error> {
        struct WorkersVisitor;
        impl Visitor<'_> for WorkersVisitor {
            type Value = RawWorkers;
            fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
                f.write_str("`auto` or a whole number")
            }
            fn visit_str<E: serde::de::Error>(self, word: &str) -> Result<RawWorkers, E> {
                match word {
                    "auto" => Ok(RawWorkers::Auto),
                    _ => Err(E::unknown_variant(word, &["auto", "NUMBER"])),
                }
            }
            fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<RawWorkers, E> {
                Ok(RawWorkers::Number(number))
            }
            fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<RawWorkers, E> {
                u64::try_from(number).map(RawWorkers::Number).map_err(|_| {
                    let expected = "`auto` or a whole number";
                    E::invalid_value(Unexpected::Signed(number), &expected)
                })
            }
        }
        deserializer.deserialize_any(WorkersVisitor)
    }
}
