//! Step that installs or updates the Helm release of one cluster.

use std::collections::BTreeMap;

use serde_json::Value;

use super::file::ProductionFile;
use super::helm::HelmCommand;
use super::secret::Secret;
use super::site::{Site, Turn};
use crate::setup::cluster::Cluster;
use crate::setup::error::Error;
use crate::setup::plan::Progress;
use crate::setup::yaml_list::YamlList;
use crate::setup::zone_keys::ZoneKey;

pub struct ReleaseUpgrade {
    is_new: bool,
    turn: Turn,
    /// Lines that say how the file differs from the installed configuration.
    differences: Vec<String>,
    /// Zones and clusters that the pods will stop serving.
    dropped: Vec<(YamlList, String)>,
    keys: Vec<ZoneKey>,
    keys_secret: Secret,
    command: HelmCommand,
}

impl ReleaseUpgrade {
    pub(super) fn new(site: &Site, file: &ProductionFile, keys: &[ZoneKey], command: HelmCommand) -> ReleaseUpgrade {
        ReleaseUpgrade {
            is_new: site.is_new,
            turn: site.turn(),
            differences: site.differences_to(file),
            dropped: site.dropped.clone(),
            keys: keys.to_vec(),
            keys_secret: site.keys_secret.clone(),
            command,
        }
    }

    pub fn describe(&self) -> Vec<String> {
        let verb = if self.is_new { "install" } else { "update" };
        let keys = if self.keys.is_empty() { "" } else { " and its DNSSEC keys" };
        let order = if self.turn == Turn::Retry {
            " again; its last upgrade has failed (--skip leaves a cluster out)"
        } else {
            ""
        };
        let mut lines = vec![format!("{verb} the Helm release{keys}{order}")];
        lines.extend(self.differences.iter().map(|line| format!("  {line}")));
        for (list, name) in &self.dropped {
            lines.push(format!("STOP SERVING {name}, which the file lacks in `{}`", list.key()));
        }
        lines
    }

    /// Upgrades the release. A failure stops the plan, so that a bad change cannot reach the next cluster.
    pub async fn carry_out(&self, cluster: &Cluster, progress: &mut Progress) -> Result<(), Error> {
        let Err(cause) = self.store_keys_and_run_helm(cluster).await else { return Ok(()) };
        match self.turn {
            Turn::Retry => Err(Error::FailedAgain { cause: Box::new(cause), cluster: cluster.name().clone() }),
            // The pods were failing before this run, so the failure says nothing about the file.
            Turn::Unhealthy if !self.is_new => {
                progress.skip(cluster, cause);
                Ok(())
            }
            Turn::Healthy | Turn::Unhealthy => Err(cause),
        }
    }

    async fn store_keys_and_run_helm(&self, cluster: &Cluster) -> Result<(), Error> {
        let mut files = BTreeMap::new();
        for key in &self.keys {
            files.insert(key.file_name(), key.content()?);
        }
        self.keys_secret.store(cluster, &files).await?;
        self.command.run_or_print(cluster).await
    }
}

/// Returns the configuration file that the cluster's release has, or null.
pub(super) async fn read_deployed_config(cluster: &Cluster) -> Result<Value, Error> {
    let secret = Secret::read(cluster, "signpost-config").await?;
    let Some(text) = secret.files().remove("signpost.yaml") else { return Ok(Value::Null) };
    Ok(serde_saphyr::from_str(&text).unwrap_or_default())
}
