//! Configuration files: [`load`] reads that of `signpost serve`, and [`FederateConfig::load`] that of `signpost federate`.
//!
//! `yaml` parses a file, and the types of [`signpost_core::settings`] read their keys from the result. Errors
//! ([`ConfigErrors`]) state file, line, column, key and what was expected. A syntax error, an unknown or missing key, or a
//! value of the wrong type is reported alone. All other problems are reported together.
//!
//! Tests check that `config/reference.yaml` shows every key, and generate `config/schema.json` from the keys that the
//! settings read.

mod federate;
mod key_encoding;
mod keys;
mod machine;
pub mod peer_key;
mod pod_hints;
#[cfg(test)]
mod schema_tests;
pub mod signing;
mod yaml;
mod zone_file;

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::model::count_of;
use signpost_core::settings::document::{ConfigProblem, Document, Key, Node, Position, Value};
pub use signpost_core::settings::values::is_topology;
use signpost_core::settings::{Config, DEFAULT_ADMIN_PORT, Listeners};

pub use self::federate::{FederateConfig, MemberConfig, SECRET_NAMESPACE};
pub use self::keys::{KeyFile, PrivateKey, transfer};
use self::machine::ThisMachine;
pub use self::pod_hints::PodHints;
pub use self::zone_file::{load_zone, load_zones, zone_data};

/// Configuration file that commands use if no option names another one.
pub const DEFAULT_FILE: &str = "signpost.yaml";
/// Maximum number of problems that an error lists. Further problems are only counted.
const MAX_SHOWN: usize = 100;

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

/// Place from which `signpost serve` or `signpost publish` takes its configuration, at the start and at each reload.
#[derive(Debug, Clone)]
pub enum ConfigOrigin {
    File(PathBuf),
    /// Text in the format of the file, made from options such as `--zone`.
    Options(String),
    /// File of `signpost publish`.
    Publish(PathBuf),
    /// File of `signpost publish --dry-run`. The settings that would write anything or open a port are switched off.
    DryRun(PathBuf),
}

impl ConfigOrigin {
    pub fn file(&self) -> Option<&Path> {
        match self {
            ConfigOrigin::File(path) | ConfigOrigin::Publish(path) | ConfigOrigin::DryRun(path) => Some(path),
            ConfigOrigin::Options(_) => None,
        }
    }

    pub fn load(&self) -> Result<Config, ConfigErrors> {
        match self {
            ConfigOrigin::File(path) => load(path),
            ConfigOrigin::Publish(path) => load_with(path, read_for_publishing),
            ConfigOrigin::DryRun(path) => {
                Ok(Config { admin: None, health: None, state_directory: None, ..load(path)?.for_publishing() })
            }
            ConfigOrigin::Options(text) => {
                read_with(Path::new("options"), yaml::parse(text), Config::read).map_err(|mut errors| {
                    // The user never sees the text, so positions in it would mislead.
                    for problem in &mut errors.problems {
                        problem.position = None;
                    }
                    errors
                })
            }
        }
    }
}

/// Reads the configuration of `signpost publish`, which needs the section `publish` and direct access to its cluster.
fn read_for_publishing(at: &Key<'_>) -> Config {
    let message = "`signpost publish` needs this section, with the cluster for the DNSEndpoint objects";
    at.key("publish").report_if(!at.key("publish").is_set(), message);
    let config = Config::read(at).for_publishing();
    at.key("publish").key("cluster").report_if(
        config.publish.as_ref().is_some_and(|publish| publish.source.peer().is_some()),
        "this instance reaches only the peer of that cluster; run `signpost publish` there",
    );
    config
}

/// Returns the admin address in the file at `path`; `None` if it is off. The other keys are not checked, so that a command
/// reaches the server although the file has an error, or names credentials that the user may not read.
pub fn admin_address(path: &Path) -> Result<Option<SocketAddr>, ConfigErrors> {
    load_with(path, |at| {
        // This marks all keys as read, so that none is reported as unknown.
        at.entries();
        Listeners::default().read_admin(&at.key("admin"), DEFAULT_ADMIN_PORT).0
    })
}

/// Returns ` --config PATH` for a command that a message suggests, or nothing if the command finds the file by itself.
pub fn config_option(path: &Path) -> String {
    let is_found = std::env::var_os("SIGNPOST_CONFIG").unwrap_or(DEFAULT_FILE.into()) == path;
    if is_found { String::new() } else { format!(" --config {}", shell_word(path.display())) }
}

/// Parses the path in an option. Shells leave `~/` unexpanded after `=` and in variables.
pub fn parse_path(text: &str) -> Result<PathBuf, std::convert::Infallible> {
    let in_home = text.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    Ok(in_home.unwrap_or_else(|| text.into()))
}

/// Quotes a text if a shell would otherwise split or expand it.
pub fn shell_word(text: impl fmt::Display) -> String {
    let text = text.to_string();
    shlex::try_quote(&text).map_or_else(|_| text.clone(), Into::into)
}

/// Reads and checks the file at `path`. It also checks that the files it refers to exist.
pub fn load(path: &Path) -> Result<Config, ConfigErrors> {
    load_with(path, Config::read)
}

/// Checks the file at `path` and its zone files as the pods in `cluster` would read them. Absolute paths lead to the
/// volumes of the pods, so these files are not checked.
pub fn check_for_pods(path: &Path, cluster: &str) -> Result<(), String> {
    let mut root = yaml::read(path).map_err(|problem| ConfigErrors::new(path, vec![problem]).to_string())?;
    set_in_cluster(&mut root, cluster);
    let result = Document::new(path, &ThisMachine).read(&root, Config::read);
    let mut problems = match result {
        Ok(config) => return load_zones(&config).map(drop),
        Err(problems) => problems,
    };
    problems.retain(|problem| !has_absolute_path(&mut root, &problem.key));
    if problems.is_empty() { Ok(()) } else { Err(ConfigErrors::new(path, problems).to_string()) }
}

/// Replaces `kubeconfig` by `inCluster: true` in the entry of `cluster`, as the chart does for the pods there.
fn set_in_cluster(root: &mut Node, cluster: &str) {
    let Some(Node { value: Value::List(entries), .. }) = child(root, "clusters") else { return };
    for entry in entries {
        let is_selected = child(entry, "name").is_some_and(|name| scalar_text(name) == cluster);
        if is_selected && let Value::Map(pairs) = &mut entry.value {
            pairs.retain(|(name, _)| scalar_text(name) != "kubeconfig");
            pairs.push((new_scalar("inCluster"), new_scalar("true")));
        }
    }
}

/// Reports whether the value at `key_path`, such as `zones[0].file`, is an absolute path.
fn has_absolute_path(root: &mut Node, key_path: &str) -> bool {
    let mut keys = key_path.split(['.', '[', ']']).filter(|key| !key.is_empty());
    keys.try_fold(root, child).is_some_and(|value| scalar_text(value).starts_with('/'))
}

/// Returns the value of `key` in a mapping, or the item of a list whose index is `key`.
fn child<'a>(node: &'a mut Node, key: &str) -> Option<&'a mut Node> {
    match &mut node.value {
        Value::List(items) => items.get_mut(key.parse::<usize>().ok()?),
        Value::Map(pairs) => pairs.iter_mut().find(|(name, _)| scalar_text(name) == key).map(|(_, value)| value),
        Value::Null { .. } | Value::Scalar(..) => None,
    }
}

/// Returns the text of a scalar, or an empty text for other nodes.
fn scalar_text(node: &Node) -> &str {
    if let Value::Scalar(text, _) = &node.value { text } else { "" }
}

fn new_scalar(text: &str) -> Node {
    Node { position: None, value: Value::Scalar(text.to_owned(), None) }
}

fn load_with<T>(path: &Path, read: fn(&Key<'_>) -> T) -> Result<T, ConfigErrors> {
    read_with(path, yaml::read(path), read)
}

fn read_with<T>(path: &Path, root: Result<Node, ConfigProblem>, read: fn(&Key<'_>) -> T) -> Result<T, ConfigErrors> {
    let root = root.map_err(|problem| ConfigErrors::new(path, vec![problem]))?;
    Document::new(path, &ThisMachine).read(&root, read).map_err(|problems| ConfigErrors::new(path, problems))
}

/// Problems of one configuration file, ordered by position; at least one.
#[derive(Debug)]
pub struct ConfigErrors {
    pub path: PathBuf,
    pub problems: Vec<ConfigProblem>,
}

impl ConfigErrors {
    fn new(path: &Path, problems: Vec<ConfigProblem>) -> ConfigErrors {
        ConfigErrors { path: path.to_owned(), problems }
    }
}

impl fmt::Display for ConfigErrors {
    /// Writes one line per problem: `config/demo.yaml:12:9: clusters[1].name: ...`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        for (i, problem) in self.problems.iter().take(MAX_SHOWN).enumerate() {
            if i > 0 {
                writeln!(f)?;
            }
            write!(f, "{path}:")?;
            if let Some(Position { line, column }) = problem.position {
                write!(f, "{line}:{column}:")?;
            }
            if !problem.key.is_empty() {
                write!(f, " {}:", printable(&problem.key))?;
            }
            write!(f, " {}", printable(&problem.message))?;
        }
        match self.problems.len().saturating_sub(MAX_SHOWN) {
            0 => Ok(()),
            more => write!(f, "\n{path}: and {}", count_of(more, "more problem")),
        }
    }
}

impl std::error::Error for ConfigErrors {}

/// Escapes control characters, so that text quoted from the configuration file cannot manipulate a terminal.
fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}
