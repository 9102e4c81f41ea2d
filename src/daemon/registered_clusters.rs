//! File with the names of the clusters that Secrets register. An instance that starts while the API server
//! with the Secrets is down continues with the snapshots of these clusters. The file contains no credentials.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use signpost_core::metrics::Scrape;
use signpost_core::model::{Label, Region};
use signpost_core::settings::{Config, MAX_CLUSTERS, Registration};
use tracing::warn;

use crate::files::atomic;
use crate::files::snapshot::REGISTERED_CLUSTERS;
use crate::source::secrets::Registrations;
use crate::source::status::ErrorReason;

const FORMAT: u32 = 1;
/// Maximum size in bytes of the state file that lists the registered clusters. It is enough for the maximum number of
/// clusters with the longest names.
const MAX_FILE_SIZE: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
struct StoredClusters {
    format: u32,
    clusters: Vec<StoredCluster>,
}

#[derive(Serialize, Deserialize)]
struct StoredCluster {
    name: Label,
    region: Option<String>,
}

fn file_path(directory: &Path) -> PathBuf {
    directory.join(REGISTERED_CLUSTERS)
}

/// Restores the clusters that an earlier process knew, until this process has listed the Secrets.
pub fn restore_registrations(config: &mut Config, registrations: &Registrations) {
    if config.cluster_secrets.is_none() {
        return;
    }
    let mut stored = BTreeMap::new();
    if let Some(directory) = &config.state_directory {
        match read(directory) {
            Ok(clusters) => stored = clusters,
            Err(error) => warn!(
                path = %file_path(directory).display(),
                error = error.to_string(),
                "the saved list of registered clusters is unusable, starting without it"
            ),
        }
    }
    registrations.restore(stored);
    registrations.apply_to(config);
}

/// Writes the clusters that Secrets have registered to the state directory, so that they are known after a restart.
pub fn store_registrations(config: &Config, registrations: &Registrations) {
    if config.cluster_secrets.is_none() {
        return;
    }
    let Some(directory) = &config.state_directory else { return };
    let Some(registered) = registrations.without_credentials() else { return };
    if let Err(error) = write(directory, registered) {
        let path = file_path(directory);
        warn!(
            path = %path.display(),
            error = error.to_string(),
            "cannot save the list of registered clusters, keeping the previous file"
        );
    }
}

fn read(directory: &Path) -> io::Result<BTreeMap<Label, Registration>> {
    let mut text = Vec::new();
    match atomic::open(&file_path(directory)) {
        Ok(file) => file.take(MAX_FILE_SIZE).read_to_end(&mut text)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(error),
    };
    let StoredClusters { format, clusters } = serde_json::from_slice(&text)?;
    if format != FORMAT {
        return Err(io::Error::other(format!("the format {format} belongs to another version of Signpost")));
    }
    let mut registered = BTreeMap::new();
    for StoredCluster { name, region } in clusters.into_iter().take(MAX_CLUSTERS) {
        let region = region.map(|region| Region(region.into()));
        registered.insert(name, Registration { region, ..Registration::default() });
    }
    Ok(registered)
}

fn write(directory: &Path, registered: BTreeMap<Label, Registration>) -> io::Result<()> {
    let clusters = registered.into_iter().map(|(name, Registration { region, .. })| {
        let region = region.map(|region| region.0.to_string());
        StoredCluster { name, region }
    });
    let text = serde_json::to_vec(&StoredClusters { format: FORMAT, clusters: clusters.collect() })?;
    atomic::create_private_directory(directory)?;
    atomic::replace(&file_path(directory), atomic::PRIVATE, &text)
}

/// Adds the metrics of the Secrets that register clusters, if the configuration uses them.
pub fn write_registration_metrics(registrations: &Registrations, scrape: &mut Scrape) {
    let Some(counts) = registrations.counts() else { return };
    let help = "Clusters registered by Secrets.";
    scrape.gauge("signpost_registered_clusters", help, &[], counts.registered);
    let help = "Deleted cluster Secrets that stay in use until a new list from the API server confirms their deletion.";
    scrape.gauge("signpost_cluster_secrets_held_deletions", help, &[], counts.held_deletions);
    for (reason, count) in counts.rejected {
        let help = "Secrets that cannot register a cluster, by reason.";
        scrape.gauge("signpost_cluster_secrets_rejected", help, &[("reason", reason)], count);
    }
    let status = &registrations.status;
    status.write_expiry_metrics("clusterSecrets", scrape);
    if let Some(at) = status.last_contact() {
        let help = "Seconds since the last event or bookmark of the watch on cluster Secrets.";
        scrape.gauge("signpost_cluster_secrets_contact_age_seconds", help, &[], status.now() - at);
    }
    for &reason in ErrorReason::ALL {
        let help = "Failed lists and watches of cluster Secrets.";
        scrape.counter(
            "signpost_cluster_secrets_errors_total",
            help,
            &[("reason", reason.label())],
            status.errors(reason),
        );
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use signpost_core::settings::Credentials;

    use super::*;

    #[test]
    fn names_are_stored_without_credentials() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read(directory.path()).unwrap(), BTreeMap::new());
        let label = |text| Label::parse(text).unwrap();
        let registration = |region: Option<&str>, credentials| Registration {
            credentials,
            region: region.map(|region| Region(region.into())),
            ..Registration::default()
        };
        let secret = || Some(Credentials::new("very secret"));
        let known =
            [(label("oslo"), registration(Some("north"), secret())), (label("rome"), registration(None, secret()))];
        write(directory.path(), known.into()).unwrap();
        let text = fs::read_to_string(file_path(directory.path())).unwrap();
        assert!(!text.contains("secret"), "{text}");
        let back = [(label("oslo"), registration(Some("north"), None)), (label("rome"), registration(None, None))];
        assert_eq!(read(directory.path()).unwrap(), back.into());
        for broken in ["", "{", r#"{"format": 2, "clusters": []}"#, r#"{"format": 1, "clusters": [{"name": "A B"}]}"#] {
            fs::write(file_path(directory.path()), broken).unwrap();
            assert!(read(directory.path()).is_err(), "{broken}");
        }
    }
}
