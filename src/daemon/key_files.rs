//! Reload of DNSSEC keys without a signal, because Kubernetes replaces the files of a mounted Secret silently.

use std::sync::Arc;

use signpost_core::settings::{Config, DnssecConfig, ZoneConfig};
use tokio::sync::Notify;
use tracing::{info, warn};

use crate::config::KeyFile;
use crate::files::{POLL_INTERVAL, watch};
use crate::metrics::{Metrics, ReloadResult};

/// Notifies `changed` while a file has other keys than `config`. Counts each read of an invalid file, and logs it once.
pub async fn follow(config: Arc<Config>, metrics: Arc<Metrics>, changed: Arc<Notify>) {
    let directories = config.zones.iter().filter_map(|zone| Some(zone.dnssec.as_ref()?.directory.as_path())).collect();
    let mut watch = watch(directories, POLL_INTERVAL).await;
    let mut errors = Vec::new();
    loop {
        watch.next().await;
        let logged = std::mem::take(&mut errors);
        for zone in &config.zones {
            match read_changed(zone) {
                Ok(None) => {}
                Ok(Some(_)) => changed.notify_one(),
                Err(error) => {
                    metrics.key_reloads.increment(ReloadResult::Rejected);
                    if !logged.contains(&error) {
                        warn!(zone = %zone.name, error, "DNSSEC keys not reloaded, keeping the previous ones");
                    }
                    errors.push(error);
                }
            }
        }
    }
}

/// Puts the changed keys into `config`. A zone with an invalid file keeps its keys, and [`follow`] reports it.
pub fn apply_to(config: &mut Config, metrics: &Metrics) {
    for zone in &mut config.zones {
        let Ok(Some(dnssec)) = read_changed(zone) else { continue };
        let signing = dnssec.keys.active.tag;
        let published = dnssec.keys.other.as_ref().map(|key| key.tag);
        info!(zone = %zone.name, signing, published, "DNSSEC keys reloaded");
        metrics.key_reloads.increment(ReloadResult::Applied);
        zone.dnssec = Some(dnssec);
    }
}

/// Returns the keys in the file of a signed zone, if they differ from those in use.
fn read_changed(zone: &ZoneConfig) -> Result<Option<DnssecConfig>, String> {
    let Some(DnssecConfig { directory, keys: old }) = &zone.dnssec else { return Ok(None) };
    let (_, keys) = KeyFile::read(directory, &zone.name)?;
    Ok((keys != **old).then(|| DnssecConfig { directory: directory.clone(), keys: Arc::new(keys) }))
}
