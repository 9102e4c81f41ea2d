//! Configuration of `signpost federate`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use signpost_core::dns::names::Name;
use signpost_core::model::{Label, are_labels};
use signpost_core::settings::document::Key;
use signpost_core::settings::values::{default_label, is_not, is_topology, pod_name, zone_name};
use signpost_core::settings::{
    ClusterSecrets, ClusterSource, DEFAULT_WEIGHT, DistinctClusters, ExportRule, IngressRanges, Listeners,
    MAX_CLUSTERS, Namespaces,
};

use super::ConfigErrors;

/// Default namespace of the Secrets that register members.
pub const SECRET_NAMESPACE: &str = "signpost-clusters";
/// Longest prefix of a label key in octets.
const MAX_LABEL_PREFIX: usize = 253;

/// Checked configuration of `signpost federate`.
#[derive(Debug, Clone, PartialEq)]
pub struct FederateConfig {
    /// Configuration file. Relative paths in it are relative to its directory.
    pub path: PathBuf,
    /// DNS zone of the federation.
    pub zone: Name,
    /// Name of the federation. It is the value of the label `signpost.dev/federation` on the copies in member clusters.
    pub name: String,
    /// API server with the federated objects.
    pub api: ClusterSource,
    /// Namespace of the control plane's own objects.
    pub namespace: Label,
    pub clusters: Vec<MemberConfig>,
    /// Secrets in the federation API that register clusters; `None`: registration is disabled.
    pub cluster_secrets: Option<ClusterSecrets>,
    /// Address for metrics, health checks and the status; `None`: disabled.
    pub admin: Option<SocketAddr>,
    /// Host names that the admin server accepts besides `localhost`, in lower case and without a final dot.
    pub admin_hosts: Vec<String>,
    /// Name of this instance in the leader election; `None`: taken from the environment.
    pub identity: Option<String>,
    /// Time without contact after which a cluster is considered dead.
    pub dead_after: Duration,
}

/// Cluster to which objects are propagated.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberConfig {
    pub name: Label,
    pub labels: BTreeMap<String, String>,
    /// Access to the cluster's API server. Unlike for the DNS server, manifest files are not allowed as a source.
    pub source: ClusterSource,
}

impl FederateConfig {
    /// Reads and checks the file at `path`. It also checks that the files it refers to exist.
    pub fn load(path: &Path) -> Result<FederateConfig, ConfigErrors> {
        super::load_with(path, FederateConfig::read)
    }

    pub(super) fn read(at: &Key<'_>) -> FederateConfig {
        let zone = at.required("zone").parse(zone_name).unwrap_or_else(Name::root);
        let zone_text = zone.to_string().trim_end_matches('.').to_owned();
        at.key("zone").report_if(
            zone_text.len() > 63 && !at.key("name").is_set(),
            "the zone is longer than 63 characters and cannot be the default of the key `name`: set `name`",
        );

        let api = ClusterSource::read_api(&at.required("api"));
        let entries = at.key("clusters").list(MAX_CLUSTERS, "clusters");
        let secrets = at.key("clusterSecrets").if_set();
        at.key("clusters")
            .report_if(entries.is_empty() && secrets.is_none(), "at least one cluster is needed, or clusterSecrets");
        let mut distinct = DistinctClusters::default();
        let clusters = entries.iter().map(|at| MemberConfig::read(at, api.as_ref(), &mut distinct)).collect();

        let api = api.unwrap_or(ClusterSource::InCluster);
        let (admin, admin_hosts) = Listeners::default().read_admin(&at.key("admin"), 8056);
        FederateConfig {
            path: at.document.path.to_owned(),
            zone,
            name: at.key("name").parse(label_value).unwrap_or(zone_text),
            namespace: at.key("namespace").parse(Label::parse).unwrap_or_else(default_label),
            clusters,
            cluster_secrets: secrets.map(|at| read_secrets(&at, api.clone())),
            api,
            admin,
            admin_hosts,
            identity: at.key("identity").parse(pod_name),
            dead_after: at.key("deadAfter").duration(10..=86_400).unwrap_or(Duration::from_secs(300)),
        }
    }
}

impl MemberConfig {
    /// Reads one member cluster. Its API server must differ from the federation API (`api`) and those of the other members.
    fn read(at: &Key<'_>, api: Option<&ClusterSource>, distinct: &mut DistinctClusters) -> MemberConfig {
        let name = distinct.read_name(at);
        let labels = at.key("labels").entries().into_iter().filter_map(|(key, at)| read_label(key, &at)).collect();
        let source = ClusterSource::read_api(at);
        let is_federation_api = source.is_some() && source.as_ref() == api;
        at.report_if(is_federation_api, "this is the API server of the federation, which cannot be a member");
        MemberConfig { name, labels, source: distinct.check_source(source, at) }
    }
}

/// Reads the label of a member with this `key`, whose value is at `at`. As in Kubernetes, the value may be empty.
fn read_label(key: &str, at: &Key<'_>) -> Option<(String, String)> {
    let expected = "a label key: a name with an optional DNS prefix, as in tier or example.com/tier";
    at.report_if(!is_label_key(key), is_not(key, expected));
    let value = at.parse(|text| if text.is_empty() { Ok(String::new()) } else { label_value(text) })?;
    Some((key.to_owned(), value))
}

/// Reads the section `clusterSecrets`, whose Secrets are in the federation API (`source`).
fn read_secrets(at: &Key<'_>, source: ClusterSource) -> ClusterSecrets {
    ClusterSecrets {
        source,
        namespace: at.key("namespace").parse(Label::parse).unwrap_or(Label::from_valid(SECRET_NAMESPACE.as_bytes())),
        local_servers: at.key("localServers").flag().unwrap_or(false),
        // The following settings concern only DNS.
        export: ExportRule::Nothing,
        namespaces: Namespaces::All,
        ingress: IngressRanges::default(),
        weight: DEFAULT_WEIGHT,
        directive_namespace: None,
        mcs: false,
        hosts: false,
        autoscalers: false,
        listed: false,
    }
}

fn label_value(text: &str) -> Result<String, String> {
    let expected = "a label value: 1 to 63 letters, digits and inner `-`, `_`, `.`";
    if is_topology(text) { Ok(text.to_owned()) } else { Err(is_not(text, expected)) }
}

/// Reports whether the text is a valid key of a Kubernetes label, such as `example.com/tier`.
fn is_label_key(text: &str) -> bool {
    match text.split_once('/') {
        Some((prefix, name)) => prefix.len() <= MAX_LABEL_PREFIX && are_labels(prefix) && is_topology(name),
        None => is_topology(text),
    }
}

#[cfg(test)]
mod tests;
