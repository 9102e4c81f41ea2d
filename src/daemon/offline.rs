//! State built from files only, for commands that check, explain or dump answers without a running server.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use jiff::Timestamp;
use signpost_core::control::{Control, Environment};
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::model::Moment;
use signpost_core::settings::Config;
use signpost_core::table::{Publisher, TableReader};

use super::{DaemonError, LoadedConfig};
use crate::report::Inspector;
use crate::source::dispatch::{self, SourceContents};
use crate::source::status::SourceStatus;

/// Server state built from files alone, for commands that run without a server. Only clusters that are read from manifests
/// have services. Nothing is probed, and no hostname is resolved.
pub struct Offline {
    pub config: Arc<Config>,
    pub zones: Arc<Vec<ZoneData>>,
    pub control: Control,
    pub reader: TableReader,
    sources: Vec<SourceStatus>,
}

impl Offline {
    /// Reads the configuration at `path` and all files that it names. An invalid manifest is skipped.
    pub fn read(path: &Path) -> Result<Offline, DaemonError> {
        let loaded = LoadedConfig::load(path)?;
        let config = &loaded.config;
        let contents = config.clusters.iter().map(|cluster| dispatch::read_once(cluster, &config.limits)).collect();
        Ok(Offline::new(loaded, contents))
    }

    /// Builds the state. `contents` has one entry for each cluster, which is `None` if its objects are unknown.
    pub fn new(loaded: LoadedConfig, contents: Vec<Option<SourceContents>>) -> Offline {
        let LoadedConfig { mut config, zones, locations, .. } = loaded;
        let offline_config = Arc::make_mut(&mut config);
        if let Some(secrets) = &mut offline_config.cluster_secrets {
            secrets.listed = true;
        }
        offline_config.health = None;

        let (mut publisher, reader) = Publisher::new(config.clone(), &zones, 0);
        publisher.set_geo_map(locations.geo_map());
        let mut control = Control::new(publisher, Environment { started: Timestamp::now(), ..Environment::default() });

        let mut sources = Vec::new();
        for ((id, _), contents) in config.clusters_with_ids().zip(contents) {
            let source = SourceStatus::new(Instant::now());
            let mut objects = Vec::new();
            if let Some(contents) = contents {
                *source.conditions() = contents.conditions;
                objects = contents.objects.into_values().flatten().collect();
            }
            control.set_objects(id, objects);
            sources.push(source);
        }
        control.settle();
        Offline { config, zones, control, reader, sources }
    }

    pub fn inspector(&self) -> Inspector<'_> {
        Inspector { control: &self.control, sources: self.sources.iter().collect(), now: Moment::default() }
    }
}
