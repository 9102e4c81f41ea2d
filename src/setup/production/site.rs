//! One cluster with its release, its Secrets and its load balancers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};
use signpost_core::model::Label;
use signpost_kube::Collection;

use super::file::ProductionFile;
use super::forwarding::ClusterDns;
use crate::config::peer_key;
use crate::setup::Cluster;
use crate::setup::accounts::{KubeObject, NAMESPACE, find_release, repeat, secret_files};
use crate::setup::text::{items, scalar};

/// Time limit for a cloud to assign the addresses of load balancers.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(300);

/// Name of the file in the Secret with the key for peers.
const PEER_KEY: &str = "peer.key";

/// Cluster whose identity is verified. Its `Display` form lists the planned changes.
pub struct Site {
    pub cluster: Cluster,
    /// True if `clusters` has no entry for it.
    pub is_new: bool,
    /// True if all pods were ready at the time of planning.
    pub is_healthy: bool,
    /// Further lines for a new entry, such as the region.
    pub settings: String,
    /// Name of a release of the chart.
    pub release: Option<String>,
    peer_secret: Secret,
    pub keys_secret: Secret,
    changes: Vec<String>,
}

/// IP addresses or host names of the load balancers.
pub struct SiteAddresses {
    pub peer: String,
    /// Empty if the cluster does not serve the Internet.
    pub public: Vec<String>,
}

/// Secret in Signpost's namespace, as it was at the time of planning.
pub struct Secret {
    name: String,
    found: Option<Value>,
}

impl Site {
    /// Reads a cluster, and checks that it is the one that `file` describes. `leaves` is true if it is to be removed.
    pub async fn read(cluster: Cluster, file: &ProductionFile, leaves: bool) -> Result<Site, String> {
        let name = &cluster.choice.name.clone();
        let secret = async |pointer: &str, default: &str| {
            let name = file.chart_value(name, pointer).as_str().unwrap_or(default).to_owned();
            cluster.get("v1", "Secret", NAMESPACE, &name).await.map(|found| Secret { name, found })
        };
        let peer_secret = secret("/peer/secret", "signpost-peer").await?;
        let keys_secret = secret("/keysSecret", "signpost-keys").await?;
        let release = find_release(&cluster).await?;
        let is_new = file.entry(name).is_none();
        let deployment = cluster.get("apps/v1", "Deployment", NAMESPACE, "signpost").await?.unwrap_or_default();
        // The status omits numbers that are 0.
        let status = &deployment["status"];
        let is_healthy = status["readyReplicas"].is_number() && status["readyReplicas"] == status["replicas"];
        let (settings, changes) = Default::default();
        let mut site = Site { cluster, is_new, is_healthy, settings, release, peer_secret, keys_secret, changes };
        site.check_identity(file, deployment.is_object()).await?;
        site.changes.push(match (leaves, &site.release) {
            (true, Some(release)) => {
                format!("delete its entry in `nameServers`; the release {release} and its keys stay")
            }
            (true, None) => "delete the Secrets with keys that this command has created".to_owned(),
            (false, _) if is_new => format!("create keys, pods and load balancers in the namespace {NAMESPACE}"),
            (false, _) => "update the Helm release and its keys".to_owned(),
        });
        // The file may be older than a colleague's last change.
        let deployed = site.deployed_config().await?;
        for list in ["zones", "clusters"] {
            let lost = file.lacks(&deployed, list).into_iter();
            site.changes.extend(lost.map(|name| format!("STOP SERVING {name}, which the file lacks in `{list}`")));
        }
        let zones = if leaves { Vec::new() } else { file.forwarded_zones(name)? };
        let address = site.cluster_ip().await?.unwrap_or_default();
        site.changes.extend(ClusterDns::read(&site.cluster).await?.describe(&zones, &address));
        Ok(site)
    }

    pub fn name(&self) -> &Label {
        &self.cluster.choice.name
    }

    fn public_key(&self) -> Option<String> {
        Some(peer_key::parse(self.peer_secret.files().get(PEER_KEY)?)?.public)
    }

    async fn check_identity(&self, file: &ProductionFile, has_deployment: bool) -> Result<(), String> {
        let cluster = &self.cluster;
        let name = self.name();
        match self.public_key().and_then(|key| file.owner_of(&key)) {
            Some(owner) if owner == name.as_str() => return Ok(()),
            Some(owner) => {
                let context = &cluster.choice.context;
                return Err(cluster.error(format_args!("this is the cluster {owner}: use --context {owner}={context}")));
            }
            None if self.is_new => {}
            None => {
                let secret = &self.peer_secret.name;
                let advice = file.advice_for_lost(name);
                return Err(cluster.error(format_args!(
                    "the key of {name} is not in a Secret {NAMESPACE}/{secret}: select that cluster with --context \
                     {name}=CONTEXT\n{advice}"
                )));
            }
        }
        // The first step for a new cluster would replace such a release by one without pods.
        if has_deployment {
            return Err(cluster.error("Signpost runs there with another file: use that file, or uninstall the release"));
        }
        if *file.chart_value(name, "/peer/service/create") == false {
            return Err(cluster.error("a new cluster needs `chart.peer.service`, from which it gets its first address"));
        }
        let has_accounts = cluster.get("v1", "ServiceAccount", NAMESPACE, "signpost-pod").await?.is_some();
        if has_accounts && *file.chart_value(name, "/rbac/create") != false {
            return Err(cluster.error(
                "Signpost's accounts exist, and Helm cannot take them over: after a trial, run `signpost init --remove` \
                 in its directory",
            ));
        }
        let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "signpost"}});
        KubeObject::new(binding).check_permission("create", cluster).await
    }

    /// Returns the entry for `chart.clusters`. It has the namespace and the labels that the cluster's Prometheus selects.
    pub async fn chart_entry(&self, notes: &mut Vec<String>) -> Result<String, String> {
        let mut first = None::<Value>;
        let entry = format!("- name: {}\n", scalar(self.name()));
        let servers = Collection::new("monitoring.coreos.com/v1", "Prometheus", "prometheuses");
        let listed = self.cluster.api.list(servers, None, |object| {
            first = first.take().or_else(|| serde_json::from_slice(object.bytes()).ok());
            Ok(())
        });
        if let Some(error) = listed.await.err().filter(|error| error.code() != Some(404)) {
            return Err(self.cluster.failure("list the Prometheus servers", &error));
        }
        let Some(prometheus) = first else {
            notes.push(format!("{} has no Prometheus Operator, so it gets no alerts.", self.name()));
            return Ok(entry);
        };
        let selectors = ["serviceMonitorSelector", "ruleSelector"].map(|key| &prometheus["spec"][key]["matchLabels"]);
        let labels = BTreeMap::from_iter(selectors.into_iter().filter_map(Value::as_object).flatten());
        let namespace = prometheus["metadata"]["namespace"].as_str().unwrap_or_default();
        notes.push(format!("{} gets alerts and a dashboard in the namespace {namespace}.", self.name()));
        Ok(format!(
            "{entry}  monitoring: {{create: true, namespace: {}, labels: {}}}\n",
            scalar(namespace),
            json!(labels)
        ))
    }

    /// Creates the namespace and the key for peers, unless they exist. Returns the public key.
    pub async fn create_key(&self) -> Result<String, String> {
        if self.peer_secret.found.is_some() {
            let secret = &self.peer_secret.name;
            let invalid =
                || self.cluster.error(format_args!("the Secret {NAMESPACE}/{secret} has no valid {PEER_KEY}"));
            return self.public_key().ok_or_else(invalid);
        }
        let metadata = json!({"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}});
        let namespace = KubeObject::new(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
        if namespace.find_in(&self.cluster).await?.is_none() {
            namespace.create_in(&self.cluster).await?;
        }
        let text = peer_key::generate().map_err(|error| format!("cannot get random numbers: {error}"))?;
        let public = peer_key::parse(&text).expect("a new key is valid").public;
        self.peer_secret.store(&self.cluster, [(PEER_KEY.to_owned(), text)].into()).await.map(|()| public)
    }

    pub async fn delete_secrets(&self) -> Result<(), String> {
        if let Some(release) = find_release(&self.cluster).await? {
            return Err(self
                .cluster
                .error(format_args!("the release {release} has appeared since the plan was shown")));
        }
        let found = [&self.keys_secret, &self.peer_secret].into_iter().filter_map(|secret| secret.found.clone());
        for secret in found.map(KubeObject::new).filter(KubeObject::is_created_by_init) {
            secret.delete_in(&self.cluster).await?;
        }
        Ok(())
    }

    /// Returns the addresses of the load balancers, or an error if one has none yet.
    pub async fn addresses(&self, file: &ProductionFile) -> Result<SiteAddresses, String> {
        let read = async |name: &str, key: &str| {
            let service = self.cluster.get("v1", "Service", NAMESPACE, name).await?.unwrap_or_default();
            let address = |ingress: &Value| ingress["ip"].as_str().or(ingress["hostname"].as_str()).map(str::to_owned);
            let found = Vec::from_iter(items(&service["status"]["loadBalancer"]["ingress"]).iter().filter_map(address));
            Some(found).filter(|found| !found.is_empty()).ok_or_else(|| {
                format!(
                    "the Service {name} gets no address: see `kubectl {} --namespace {NAMESPACE} describe service {name}`, \
                     and set what your cloud needs under `{key}` in {}",
                    self.cluster.choice.options("--context"),
                    file.path.display()
                )
            })
        };
        let is_public = *file.chart_value(self.name(), "/publicService/create") == true;
        let public = if is_public { read("signpost-public", "chart.publicService").await? } else { Vec::new() };
        Ok(SiteAddresses { peer: read("signpost-peer", "chart.peer.service").await?.remove(0), public })
    }

    pub async fn wait_for_addresses(&self, file: &ProductionFile) -> Result<SiteAddresses, String> {
        repeat(ADDRESS_TIMEOUT, async || self.addresses(file).await).await
    }

    /// Returns the configuration of the release, or null.
    async fn deployed_config(&self) -> Result<Value, String> {
        let secret = self.cluster.get("v1", "Secret", NAMESPACE, "signpost-config").await?.unwrap_or_default();
        Ok(secret_files(&secret)
            .get("signpost.yaml")
            .and_then(|text| serde_saphyr::from_str(text).ok())
            .unwrap_or_default())
    }

    async fn cluster_ip(&self) -> Result<Option<String>, String> {
        let service = self.cluster.get("v1", "Service", NAMESPACE, "signpost").await?.unwrap_or_default();
        Ok(service["spec"]["clusterIP"].as_str().map(str::to_owned))
    }

    /// Makes the cluster's DNS server forward exactly these zones. Returns false if the release does not have them yet.
    pub async fn forward(&self, zones: &[String]) -> Result<bool, String> {
        let config = self.deployed_config().await?;
        let served = items(&config["zones"]).iter().filter_map(|zone| zone["name"].as_str());
        let is_served = |zone: &String| served.clone().any(|own| own.trim_end_matches('.').eq_ignore_ascii_case(zone));
        let address = self.cluster_ip().await?.filter(|_| zones.iter().all(is_served));
        if address.is_some() || zones.is_empty() {
            let dns = ClusterDns::read(&self.cluster).await?;
            dns.forward(&self.cluster, zones, address.as_deref().unwrap_or_default()).await?;
        }
        Ok(address.is_some())
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Cluster {} (context {}):", self.name(), self.cluster.choice.context)?;
        self.changes.iter().try_for_each(|change| writeln!(f, "  {change}"))
    }
}

impl Secret {
    pub fn files(&self) -> BTreeMap<String, String> {
        self.found.as_ref().map(secret_files).unwrap_or_default()
    }

    /// Adds or replaces `files`, and keeps the others. Fails if the Secret has changed since the planning.
    pub async fn store(&self, cluster: &Cluster, files: BTreeMap<String, String>) -> Result<(), String> {
        let old = self.files();
        let name = &self.name;
        match &self.found {
            _ if files.iter().all(|(file, text)| old.get(file) == Some(text)) => Ok(()),
            None => {
                let metadata = json!({"name": name, "namespace": NAMESPACE});
                let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": files});
                KubeObject::owned(secret).create_in(cluster).await
            }
            Some(found) if KubeObject::new(found.clone()).is_created_by_init() => {
                cluster.patch(found, json!({"stringData": files})).await
            }
            Some(_) => Err(cluster.error(format_args!(
                "the Secret {NAMESPACE}/{name} has other keys, and this command has not created it: update it yourself"
            ))),
        }
    }
}
