//! Configuration together with its zone files and location files.

use std::path::Path;
use std::sync::Arc;

use signpost_core::dns::zonefile::ZoneData;
use signpost_core::settings::Config;
use tracing::warn;

use super::{DaemonError, Locations};
use crate::config::{ConfigOrigin, load_zones, signing};
use crate::net::Certificates;
use crate::source::access::digest_kubeconfigs;

/// Configuration with the content of all files that it names.
pub struct LoadedConfig {
    pub config: Arc<Config>,
    /// Zone files in the order of `config.zones`.
    pub zones: Arc<Vec<ZoneData>>,
    /// Client locations. An unusable location file does not prevent the start.
    pub locations: Locations,
    pub certificates: Certificates,
}

impl LoadedConfig {
    pub fn load(path: &Path) -> Result<LoadedConfig, DaemonError> {
        LoadedConfig::read_files(ConfigOrigin::File(path.to_owned()).load().map_err(DaemonError::Config)?, None)
    }

    /// Reads the files that `config` names. It must already have the discovered locations and the registered clusters.
    /// `previous` are the client locations in use.
    pub(super) fn read_files(mut config: Config, previous: Option<&Locations>) -> Result<LoadedConfig, DaemonError> {
        let sources = config.clusters.iter().map(|cluster| &cluster.source);
        config.kubeconfig_digests = digest_kubeconfigs(sources);
        let zones = load_zones(&config).map_err(DaemonError::Zone)?;
        let certificates = Certificates::load(&config.listeners).map_err(DaemonError::Certificate)?;
        let locations = Locations::read(&config, previous);
        Ok(LoadedConfig { config: Arc::new(config), zones: Arc::new(zones), locations, certificates })
    }

    pub(super) fn log_warnings(&self) {
        for warning in self.zones.iter().flat_map(|zone| &zone.warnings) {
            warn!("{warning}");
        }
        for problem in signing::validation_problems(&self.config, &self.zones) {
            warn!("{problem}");
        }
        // The other warnings concern listeners and the locations of their clients.
        if self.config.is_publishing {
            return;
        }
        for warning in self.config.listener_warnings().into_iter().chain(self.certificates.warnings()) {
            warn!("{warning}");
        }
        for warning in self.config.location_warnings() {
            warn!("{warning}");
        }
        self.locations.log_errors();
    }
}
