//! Step that installs or updates the Helm release of one cluster.

use std::collections::BTreeMap;

use serde_json::Value;

use super::helm::HelmCommand;
use super::secret::Secret;
use super::site::Site;
use crate::setup::cluster::Cluster;
use crate::setup::error::Error;
use crate::setup::plan::Progress;
use crate::setup::yaml_list::YamlList;
use crate::setup::zone_keys::ZoneKey;

pub struct ReleaseUpgrade {
    is_new: bool,
    /// True if the cluster's pods were failing before this run. A failed upgrade then says nothing about the file.
    was_broken: bool,
    /// Zones and clusters that the pods will stop serving.
    dropped: Vec<(YamlList, String)>,
    keys: Vec<ZoneKey>,
    keys_secret: Secret,
    command: HelmCommand,
}

impl ReleaseUpgrade {
    pub(super) fn new(site: &Site, keys: &[ZoneKey], command: HelmCommand) -> ReleaseUpgrade {
        ReleaseUpgrade {
            is_new: site.is_new,
            was_broken: !site.is_new && !site.is_healthy,
            dropped: site.dropped.clone(),
            keys: keys.to_vec(),
            keys_secret: site.keys_secret.clone(),
            command,
        }
    }

    pub fn describe(&self) -> Vec<String> {
        let verb = if self.is_new { "install" } else { "update" };
        let keys = if self.keys.is_empty() { "" } else { " and its DNSSEC keys" };
        let mut lines = vec![format!("{verb} the Helm release{keys}")];
        for (list, name) in &self.dropped {
            lines.push(format!("STOP SERVING {name}, which the file lacks in `{}`", list.key()));
        }
        lines
    }

    /// Upgrades the release. A failure stops the plan, so that a bad change cannot reach the next cluster. Only a cluster
    /// that was already broken is skipped instead.
    pub async fn carry_out(&self, cluster: &Cluster, progress: &mut Progress) -> Result<(), Error> {
        match self.store_keys_and_run_helm(cluster).await {
            Err(error) if self.was_broken => {
                progress.skip(cluster, error);
                Ok(())
            }
            result => result,
        }
    }

    async fn store_keys_and_run_helm(&self, cluster: &Cluster) -> Result<(), Error> {
        let mut files = BTreeMap::new();
        for key in &self.keys {
            files.insert(key.file_name(), key.content()?);
        }
        self.keys_secret.store(cluster, &files).await?;
        self.command.run_or_print(cluster)
    }
}

/// Returns the configuration file that the cluster's release has, or null.
pub(super) async fn read_deployed_config(cluster: &Cluster) -> Result<Value, Error> {
    let secret = Secret::read(cluster, "signpost-config").await?;
    let Some(text) = secret.files().remove("signpost.yaml") else { return Ok(Value::Null) };
    Ok(serde_saphyr::from_str(&text).unwrap_or_default())
}
