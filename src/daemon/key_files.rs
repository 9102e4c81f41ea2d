//! Reload of DNSSEC keys without a signal, because Kubernetes replaces the files of a mounted Secret silently.

use std::sync::Arc;

use signpost_core::settings::{Config, DnssecConfig, ZoneConfig};
use tracing::{info, warn};

use crate::config::KeyFile;
use crate::metrics::{Metrics, ReloadResult};

/// Reader of the key files. It remembers the errors of the last read, to log each only once.
#[derive(Default)]
pub struct KeyFiles {
    errors: Vec<String>,
}

impl KeyFiles {
    /// Returns the index and the new keys of each zone whose keys have changed. A zone with an invalid file keeps its keys.
    pub fn changed(&mut self, config: &Config, metrics: &Metrics) -> Vec<(usize, DnssecConfig)> {
        let logged = std::mem::take(&mut self.errors);
        let read = |(index, zone): (usize, &ZoneConfig)| {
            let DnssecConfig { directory, keys: old } = zone.dnssec.as_ref()?;
            match KeyFile::read(directory, &zone.name) {
                Ok((_, keys)) => (keys != **old)
                    .then(|| (index, DnssecConfig { directory: directory.clone(), keys: Arc::new(keys) })),
                Err(error) => {
                    metrics.key_reloads.increment(ReloadResult::Rejected);
                    if !logged.contains(&error) {
                        warn!(zone = %zone.name, error, "DNSSEC keys not reloaded, keeping the previous ones");
                    }
                    self.errors.push(error);
                    None
                }
            }
        };
        config.zones.iter().enumerate().filter_map(read).collect()
    }

    /// Puts the changed keys into `config`.
    pub fn apply_to(&mut self, config: &mut Config, metrics: &Metrics) {
        for (index, dnssec) in self.changed(config, metrics) {
            let (signing, published) = (dnssec.keys.active.tag, dnssec.keys.other.as_ref().map(|key| key.tag));
            info!(zone = %config.zones[index].name, signing, published, "DNSSEC keys reloaded");
            metrics.key_reloads.increment(ReloadResult::Applied);
            config.zones[index].dnssec = Some(dnssec);
        }
    }
}
