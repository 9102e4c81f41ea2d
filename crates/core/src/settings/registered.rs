//! Clusters that are registered at run time by Secrets.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::cluster::{ClusterNames, read_weight};
use super::values::default_label;
use super::{ClusterConfig, ClusterSource, Config, ExportRule, IngressRanges, Key, MAX_CLUSTERS, Namespaces};
use crate::model::{Label, Region};

/// Location of the Secrets that register clusters, and the permissions of these clusters.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterSecrets {
    /// Access to the API server that holds the Secrets. A directory of manifests is not allowed here.
    pub source: ClusterSource,
    pub namespace: Label,
    /// True if API servers of registered clusters may have loopback, link-local and unspecified addresses.
    pub local_servers: bool,
    pub export: ExportRule,
    pub namespaces: Namespaces,
    pub ingress: IngressRanges,
    pub weight: u16,
    /// Namespace in each registered cluster with operators' directives (ConfigMaps that, for example, drain a cluster).
    pub directive_namespace: Option<Label>,
    pub mcs: bool,
    pub hosts: bool,
    pub autoscalers: bool,
    /// True if the Secrets were listed since this process started. Before that, unknown clusters may exist.
    pub listed: bool,
}

/// Content of a Secret that registers a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Registration {
    /// Credentials; `None`: an earlier process knew the cluster, and its Secret has not been read again yet.
    pub credentials: Option<Credentials>,
    pub region: Option<Region>,
    /// Labels of the Secret, by which `signpost federate` selects clusters. DNS does not use them.
    pub labels: BTreeMap<String, String>,
}

/// Kubeconfig with one server and its credentials. It is never logged or written to disk.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Credentials(Arc<str>);

impl Credentials {
    pub fn new(kubeconfig: &str) -> Credentials {
        Credentials(kubeconfig.into())
    }

    pub fn kubeconfig(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

/// Reason why a registered cluster is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegistrationConflict {
    /// A configured cluster has the same name.
    NameTaken,
    /// The limit [`MAX_CLUSTERS`] is reached.
    TooManyClusters,
}

impl ClusterSecrets {
    /// Reads the section `clusterSecrets`.
    pub(super) fn read(at: &Key<'_>, clusters: &[ClusterConfig], names: &ClusterNames<'_>) -> ClusterSecrets {
        let secrets = ClusterSecrets {
            namespace: at.required("namespace").parse(Label::parse).unwrap_or_else(default_label),
            source: names.read_api(&at.required("cluster"), clusters),
            local_servers: at.key("localServers").flag().unwrap_or(false),
            ingress: IngressRanges::read(at),
            export: ExportRule::read(&at.key("export")),
            namespaces: Namespaces::read(&at.key("namespaces"), "export nothing; write `all` to export all namespaces"),
            weight: read_weight(&at.key("weight")),
            // These depend on other sections, and `Config::read` sets them.
            directive_namespace: None,
            mcs: false,
            hosts: false,
            autoscalers: true,
            listed: false,
        };
        at.key("cluster")
            .report_if(secrets.source.peer().is_some(), "peers do not serve Secrets; the cluster needs a `kubeconfig`");
        at.key("export").report_if(
            secrets.export == ExportRule::Nothing,
            "`none` is for clusters that only vote, and registered clusters cannot vote",
        );
        // Everybody who can write the Secrets can add clusters to the federation. The operator therefore decides
        // explicitly which names and addresses these clusters may publish.
        let required_lists = [
            ("namespaces", "the namespaces that registered clusters may export, as in `[shop]`"),
            (
                "allowedPublicCidrs",
                "the globally routable ranges of the registered clusters' load balancers, as in `[104.16.0.0/13]`",
            ),
        ];
        for (name, content) in required_lists {
            if !at.key(name).is_set() {
                at.report(format!("the key `{name}` is missing: list {content}, or write `all`"));
            }
        }
        secrets
    }

    /// Reports whether `self` and `other` read the same Secrets and validate them by the same rules.
    pub fn has_same_source(&self, other: &ClusterSecrets) -> bool {
        self.source == other.source && self.namespace == other.namespace && self.local_servers == other.local_servers
    }

    /// Returns the configuration of a cluster that a Secret registers.
    ///
    /// Such a cluster gets no health vote, no `clientCidrs` and no `network`. Otherwise, everybody who may write these
    /// Secrets could decide which endpoints are down and which answers clients inside other clusters get.
    pub fn cluster_config(&self, name: &Label, registration: &Registration) -> ClusterConfig {
        let Registration { credentials, region, labels: _ } = registration.clone();
        ClusterConfig {
            name: name.clone(),
            source: ClusterSource::Registered(credentials),
            location_from_nodes: region.is_none(),
            region,
            availability_zones: Vec::new(),
            network: None,
            client_cidrs: Vec::new(),
            ingress: self.ingress.clone(),
            export: self.export,
            namespaces: self.namespaces.clone(),
            weight: self.weight,
            vote_namespace: None,
            directive_namespace: self.directive_namespace.clone(),
            acme: None,
            mcs: self.mcs,
            hosts: self.hosts,
            autoscalers: self.autoscalers,
            is_shared: false,
        }
    }
}

impl ClusterConfig {
    pub fn is_registered(&self) -> bool {
        matches!(self.source, ClusterSource::Registered(_))
    }
}

impl Config {
    /// Replaces the registered clusters. They follow the configured ones and are ordered by name, so that all
    /// instances have the same order. Returns the clusters that were ignored.
    pub fn set_registered(&mut self, registered: &BTreeMap<Label, Registration>) -> Vec<(Label, RegistrationConflict)> {
        self.clusters.retain(|cluster| !cluster.is_registered());
        let Some(secrets) = &self.cluster_secrets else { return Vec::new() };
        let configured = self.clusters.len();
        let mut ignored = Vec::new();
        for (name, registration) in registered {
            if self.clusters[..configured].iter().any(|cluster| cluster.name == *name) {
                ignored.push((name.clone(), RegistrationConflict::NameTaken));
            } else if self.clusters.len() == MAX_CLUSTERS {
                ignored.push((name.clone(), RegistrationConflict::TooManyClusters));
            } else {
                self.clusters.push(secrets.cluster_config(name, registration));
            }
        }
        ignored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registration(text: &str) -> Registration {
        Registration { credentials: Some(Credentials::new(text)), ..Registration::default() }
    }

    fn config(clusters: &[&str]) -> Config {
        let mut config = Config::with_clusters(clusters.iter().map(|name| ClusterConfig::named(name)).collect());
        config.cluster_secrets = Some(ClusterSecrets {
            source: ClusterSource::InCluster,
            namespace: Label::parse("clusters").unwrap(),
            local_servers: false,
            export: ExportRule::Annotated,
            namespaces: Namespaces::Only(vec![Label::parse("shop").unwrap()]),
            ingress: IngressRanges { everywhere: vec!["10.9.0.0/16".parse().unwrap()], ..IngressRanges::default() },
            weight: 7,
            directive_namespace: Some(Label::parse("signpost").unwrap()),
            mcs: true,
            hosts: false,
            autoscalers: true,
            listed: true,
        });
        config
    }

    fn names(config: &Config) -> Vec<&str> {
        config.clusters.iter().map(|cluster| cluster.name.as_str()).collect()
    }

    fn registrations(names: &[&str]) -> BTreeMap<Label, Registration> {
        names.iter().map(|name| (Label::parse(name).unwrap(), registration(name))).collect()
    }

    #[test]
    fn registered_clusters_follow_configured_ones() {
        let mut config = config(&["z", "b"]);
        let ignored = config.set_registered(&registrations(&["b", "c", "a"]));
        assert_eq!(names(&config), ["z", "b", "a", "c"]);
        assert_eq!(ignored, [(Label::parse("b").unwrap(), RegistrationConflict::NameTaken)]);
        assert!(!config.clusters[1].is_registered());
        assert_eq!(config.set_registered(&registrations(&["c"])), []);
        assert_eq!(names(&config), ["z", "b", "c"]);
        let cluster = config.clusters[2].clone();
        let secrets = config.cluster_secrets.take().unwrap();
        let expected = ClusterConfig {
            source: ClusterSource::Registered(Some(Credentials::new("c"))),
            location_from_nodes: true,
            export: ExportRule::Annotated,
            namespaces: secrets.namespaces.clone(),
            ingress: secrets.ingress.clone(),
            weight: 7,
            directive_namespace: secrets.directive_namespace.clone(),
            mcs: true,
            ..ClusterConfig::named("c")
        };
        assert_eq!(cluster, expected);
        assert_eq!(
            config.set_registered(&registrations(&["c"])),
            [],
            "no clusters are registered without clusterSecrets"
        );
        assert_eq!(names(&config), ["z", "b"]);
    }

    #[test]
    fn the_number_of_clusters_is_limited() {
        let mut config = config(&["z"]);
        let many: Vec<String> = (0..MAX_CLUSTERS + 1).map(|number| format!("c{number:05}")).collect();
        let ignored = config.set_registered(&registrations(&many.iter().map(String::as_str).collect::<Vec<_>>()));
        assert_eq!(config.clusters.len(), MAX_CLUSTERS);
        let rejected = |name: &str| (Label::parse(name).unwrap(), RegistrationConflict::TooManyClusters);
        assert_eq!(ignored, [rejected("c01023"), rejected("c01024")]);
    }

    #[test]
    fn debug_output_hides_credentials() {
        let cluster =
            config(&[]).cluster_secrets.unwrap().cluster_config(&Label::parse("a").unwrap(), &registration("secret"));
        let shown = format!("{cluster:?}");
        assert!(shown.contains("Registered(Some(Credentials))") && !shown.contains("secret"), "{shown}");
    }
}
