//! State of one cluster at the time of planning.

use std::collections::BTreeSet;
use std::rc::Rc;

use serde_json::{Value, json};
use signpost_core::model::Label;

use super::differences;
use super::file::{ProductionFile, chart_value, parse_name};
use super::forwarding::ClusterDns;
use super::release::read_deployed_config;
use super::revisions::Revisions;
use super::secret::Secret;
use crate::config::peer_key;
use crate::setup::cluster::Cluster;
use crate::setup::error::{ClusterProblem, Error};
use crate::setup::object::KubeObject;
use crate::setup::text::{domain, items};
use crate::setup::yaml_list::YamlList;

/// Name of the file in the Secret with the key for peers.
pub const PEER_KEY: &str = "peer.key";

/// Cluster of `chart.clusters` whose identity is verified.
pub struct Site {
    pub cluster: Rc<Cluster>,
    /// True if `clusters` has no entry for it.
    pub is_new: bool,
    /// True if it has pods of Signpost, and all of them are ready.
    pub is_healthy: bool,
    /// Name of the release of the chart.
    pub release: Option<String>,
    pub peer_secret: Secret,
    /// Secret with the DNSSEC keys.
    pub keys_secret: Secret,
    /// Zones and clusters that the release serves and the file lacks. The file may be older than a colleague's last change.
    pub dropped: Vec<(YamlList, String)>,
    pub dns: ClusterDns,
    revisions: Revisions,
}

/// Place of a cluster in the order of the upgrades.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Turn {
    /// The last upgrade has failed. The same change must not reach a further cluster unless it succeeds here.
    Retry,
    /// A bad change fails in such a cluster, and that failure stops the plan.
    Healthy,
    /// The cluster has no pods yet, or they fail for another reason. It must not keep a change from the other clusters.
    Unhealthy,
}

impl Turn {
    fn new(has_last_upgrade_failed: bool, is_healthy: bool) -> Turn {
        if has_last_upgrade_failed {
            Turn::Retry
        } else if is_healthy {
            Turn::Healthy
        } else {
            Turn::Unhealthy
        }
    }
}

impl Site {
    /// Reads a cluster, and checks that it is the one that `file` describes.
    pub async fn read(cluster: Cluster, file: &ProductionFile) -> Result<Site, Error> {
        let name = cluster.name();
        let peer_secret_name = file.chart_value(name, "/peer/secret").as_str().unwrap_or("signpost-peer");
        let keys_secret_name = file.chart_value(name, "/keysSecret").as_str().unwrap_or("signpost-keys");
        let deployment = cluster.get("apps/v1", "Deployment", "signpost").await?;
        let site = Site {
            is_new: !file.has_peer(name),
            is_healthy: deployment.as_ref().is_some_and(has_only_ready_pods),
            release: cluster.find_release().await?,
            peer_secret: Secret::read(&cluster, peer_secret_name).await?,
            keys_secret: Secret::read(&cluster, keys_secret_name).await?,
            dropped: dropped_entries(&read_deployed_config(&cluster).await?, file),
            dns: ClusterDns::read(&cluster).await?,
            revisions: Revisions::read(&cluster).await?,
            cluster: Rc::new(cluster),
        };

        site.check_peer_key(file)?;
        if site.is_new {
            // The first step for a new cluster would replace such a release by one without pods.
            if deployment.is_some() {
                return Err(site.cluster.error(ClusterProblem::ForeignRelease));
            }
            site.check_installable(file).await?;
        }
        Ok(site)
    }

    pub fn name(&self) -> &Label {
        self.cluster.name()
    }

    pub fn turn(&self) -> Turn {
        Turn::new(self.revisions.has_last_upgrade_failed(), self.is_healthy)
    }

    /// Returns the lines for the plan that say how `file` differs from the installed configuration.
    pub fn differences_to(&self, file: &ProductionFile) -> Vec<String> {
        match self.revisions.installed_values() {
            // Such a release has no pods, and therefore no configuration yet.
            Some(installed) if installed["chart"]["servicesOnly"] == true => Vec::new(),
            Some(installed) => differences::describe(installed, &file.helm_values(self.name())),
            None if self.release.is_some() => vec!["(the differences are unknown: Helm has no record)".to_owned()],
            None => Vec::new(),
        }
    }

    /// Returns the zones in `forwardedZones`, of `file` or of the installed release, without their final dots.
    pub fn managed_zones(&self, file: &ProductionFile) -> Vec<String> {
        let mut zones = BTreeSet::new();
        for values in self.revisions.all_values().chain([file.content()]) {
            let listed = items(chart_value(values, self.name(), "/forwardedZones"));
            zones.extend(listed.iter().filter_map(parse_name).map(|zone| domain(&zone)));
        }
        zones.into_iter().collect()
    }

    /// Returns the public half of the key for peers, if the cluster has a valid one.
    pub fn public_key(&self) -> Option<String> {
        let files = self.peer_secret.files();
        let key = peer_key::parse(files.get(PEER_KEY)?)?;
        Some(key.public)
    }

    /// Checks that the cluster has the key that `file` lists under its name. A new cluster must not have any listed key.
    fn check_peer_key(&self, file: &ProductionFile) -> Result<(), Error> {
        let name = self.name();
        match self.public_key().and_then(|key| file.owner_of(&key)) {
            Some(owner) if owner == name.as_str() => Ok(()),
            Some(owner) => {
                let context = self.cluster.choice.context.clone();
                Err(self.cluster.error(ClusterProblem::OtherPeerKey { owner: owner.to_owned(), context }))
            }
            None if self.is_new => Ok(()),
            None => {
                let problem = ClusterProblem::NoPeerKey { name: name.clone(), secret: self.peer_secret.name.clone() };
                Err(file.suggest_lost(name, self.cluster.error(problem)))
            }
        }
    }

    /// Finds the obstacles to a first installation of the chart, so that they show before the first change.
    async fn check_installable(&self, file: &ProductionFile) -> Result<(), Error> {
        if *file.chart_value(self.name(), "/peer/service/create") == false {
            return Err(self.cluster.error(ClusterProblem::NoPeerService));
        }
        let chart_creates_accounts = *file.chart_value(self.name(), "/rbac/create") != false;
        if chart_creates_accounts && self.cluster.get("v1", "ServiceAccount", "signpost-pod").await?.is_some() {
            return Err(self.cluster.error(ClusterProblem::ForeignAccounts));
        }
        // Of the chart's objects, this one needs the most rights.
        let binding = KubeObject::new(json!({
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": "signpost"},
        }));
        binding.check_permission("create", &self.cluster).await
    }
}

fn has_only_ready_pods(deployment: &KubeObject) -> bool {
    let status = &deployment.json["status"];
    // The status omits numbers that are 0.
    status["readyReplicas"].is_number() && status["readyReplicas"] == status["replicas"]
}

/// Returns the names of the zones and clusters that the `deployed` configuration has and `file` lacks, each with its list.
fn dropped_entries(deployed: &Value, file: &ProductionFile) -> Vec<(YamlList, String)> {
    let mut dropped = Vec::new();
    for list in [YamlList::ZONES, YamlList::CLUSTERS] {
        for name in list.entries(deployed).iter().filter_map(|entry| entry["name"].as_str()) {
            if file.entry(list, name).is_none() {
                dropped.push((list, name.to_owned()));
            }
        }
    }
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_upgrade_comes_first_and_another_failure_last() {
        // A wrong image leaves a pod that is not ready, so the cluster of a failed upgrade is rarely healthy.
        let mut clusters = [("dead", false, false), ("a", false, true), ("failed", true, false), ("b", false, true)];
        clusters.sort_by_key(|(_, has_failed, is_healthy)| Turn::new(*has_failed, *is_healthy));
        assert_eq!(clusters.map(|(name, ..)| name), ["failed", "a", "b", "dead"]);
    }
}
