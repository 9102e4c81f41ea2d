//! Configuration. `raw` parses the file to `RawConfig`; `resolve` checks it, fills in all defaults and
//! returns a [`Config`].
//!
//! `config/reference.yaml` shows every key. [`FederateConfig`] is the configuration of `signpost federate`, which
//! `config/federate-reference.yaml` shows. Errors ([`ConfigErrors`]) state file, line, column, key and what
//! was expected. A file with a syntax or type error reports only the first one, otherwise all problems are
//! reported together.

mod error;
mod raw;
mod resolve;
mod special;
mod zone_file;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use serde::de::DeserializeOwned;
use signpost_core::settings::Config;
use signpost_core::zonefile::ZoneData;

pub use self::error::{ConfigErrors, ConfigFault, ConfigProblem, Position};
pub use self::resolve::{FederateConfig, MemberConfig, is_topology};
pub use self::special::Unpublishable;
pub use self::zone_file::load_zone;

/// Maximum size of the configuration file in bytes. A file with 1,024 clusters of 20 lines each has 600 kB.
pub const MAX_CONFIG_SIZE: u64 = 1 << 20;

/// Configuration with which the running server answers.
pub struct ActiveConfig {
    pub config: Arc<Config>,
    /// Zone files in the order of `config.zones`.
    pub zones: Arc<Vec<ZoneData>>,
}

/// Handle from which the admin interface reads the active configuration. A reload stores the new one in it.
pub type SharedConfig = Arc<ArcSwap<ActiveConfig>>;

impl ActiveConfig {
    pub fn share(self) -> SharedConfig {
        Arc::new(ArcSwap::from_pointee(self))
    }
}

/// Reads and checks the file at `path`. It also checks that the files it refers to exist.
pub fn load(path: &Path) -> Result<Config, ConfigErrors> {
    // `auto` is the only default that depends on the machine: as many UDP workers as available cores.
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get());
    let config = parse_file(path).and_then(|raw| resolve::resolve(path, raw, cores));
    config.map_err(|problems| ConfigErrors { path: path.to_owned(), problems })
}

/// Parses a configuration file of any type, or returns its first problem.
fn parse_file<T: DeserializeOwned>(path: &Path) -> Result<T, Vec<ConfigProblem>> {
    let whole = |fault| vec![ConfigProblem { position: None, key: String::new(), fault }];
    let octets = read_limited(path).map_err(|error| whole(ConfigFault::Unreadable(error)))?;
    let octets = octets.ok_or_else(|| whole(ConfigFault::TooLarge))?;
    let text = str::from_utf8(&octets).map_err(|error| {
        let position = end_of(&octets[..error.valid_up_to()]);
        vec![ConfigProblem { position: Some(position), key: String::new(), fault: ConfigFault::NotUtf8 }]
    })?;
    raw::parse(text)
}

/// Returns the file's content, or `None` if it is larger than [`MAX_CONFIG_SIZE`].
fn read_limited(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut octets = Vec::new();
    File::open(path)?.take(MAX_CONFIG_SIZE + 1).read_to_end(&mut octets)?;
    Ok((octets.len() as u64 <= MAX_CONFIG_SIZE).then_some(octets))
}

/// Returns the position after `octets`, which are valid UTF-8.
fn end_of(octets: &[u8]) -> Position {
    let text = String::from_utf8_lossy(octets);
    let line = text.matches('\n').count() as u64 + 1;
    let column = text.rsplit('\n').next().unwrap_or_default().chars().count() as u64 + 1;
    Position { line, column }
}
