//! Paths of one setup, and changes of its files.

use std::fmt;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use signpost_core::model::Label;
use signpost_core::settings::ClusterSource;

use super::ContextChoice;
use super::record::{CREDENTIALS, Record, RecordedCluster, STATE};
use crate::files::atomic::FileReplacement;

/// Files and directories of one setup. All are in the directory of its configuration file.
pub(super) struct Paths {
    pub config: PathBuf,
    pub credentials: PathBuf,
    /// DNSSEC keys. They are below `credentials`, which git ignores.
    pub keys: PathBuf,
    pub state: PathBuf,
}

impl Paths {
    pub fn beside(config: &Path) -> Paths {
        let [credentials, state] = [CREDENTIALS, STATE].map(|name| config.with_file_name(name));
        Paths { config: config.to_owned(), keys: credentials.join("keys"), credentials, state }
    }

    pub fn record(&self) -> PathBuf {
        self.credentials.join("init.json")
    }

    pub fn kubeconfig(&self, cluster: &RecordedCluster) -> PathBuf {
        self.credentials.join(cluster.kubeconfig())
    }

    /// Returns the file with the user's contexts for the clusters that run the chart.
    pub fn contexts(&self) -> PathBuf {
        self.credentials.join(self.config.file_name().unwrap_or_default()).with_added_extension("contexts")
    }

    pub fn read_contexts(&self) -> Result<Vec<ContextChoice>, String> {
        let damaged = |error| format!("{} is damaged ({error}): delete it", self.contexts().display());
        read(&self.contexts())?.map_or(Ok(Vec::new()), |text| serde_json::from_str(&text).map_err(damaged))
    }

    /// Returns the record of an earlier run, if there was one. A record of another configuration file is an error.
    pub fn read_record(&self) -> Result<Option<Record>, String> {
        let path = self.record();
        let Some(text) = read(&path)? else { return Ok(None) };
        let damaged = |error| format!("{} is damaged ({error}): restore it, or use another directory", path.display());
        let record: Record = serde_json::from_str(&text).map_err(damaged)?;
        if self.config.file_name() == Some(record.config.as_os_str()) {
            return Ok(Some(record));
        }
        Err(format!(
            "this directory is set up for {}: name that file with --config, or use another directory",
            record.config.display()
        ))
    }
}

/// Returns the user's own kubeconfig and context with which `signpost init` has set up a cluster of the file `config`.
pub fn own_credentials(config: &Path, cluster: &Label) -> Option<ClusterSource> {
    let paths = Paths::beside(config);
    let known = paths.read_record().ok()?.into_iter().flat_map(|record| record.clusters).map(|known| known.choice);
    known.chain(paths.read_contexts().ok()?).find(|choice| choice.name == *cluster).map(|choice| choice.source())
}

/// Reports whether `signpost init --local` has set up the directory of the file `config`.
pub fn is_local(config: &Path) -> bool {
    Paths::beside(config).record().exists()
}

/// Creation, replacement or deletion of a file.
pub(super) struct FileChange {
    path: PathBuf,
    /// Content at the time of planning; `None` if the file did not exist, or is deleted whatever it contains.
    old: Option<String>,
    /// New content; `None` deletes the file.
    new: Option<String>,
}

impl FileChange {
    /// Returns the change that gives the file the content `new`, unless it has this content already.
    pub fn new(path: PathBuf, new: Option<String>) -> Result<Option<FileChange>, String> {
        let old = read(&path)?;
        Ok((old != new).then_some(FileChange { path, old, new }))
    }

    /// Returns the deletion of a file that only Signpost writes, if it exists.
    pub fn deletion(path: PathBuf) -> Option<FileChange> {
        path.exists().then_some(FileChange { path, old: None, new: None })
    }

    /// Changes the file, unless somebody else has changed it since the planning.
    pub fn apply(&self) -> Result<(), String> {
        let FileChange { path, old, new } = self;
        if (old.is_some() || new.is_some()) && read(path)? != *old {
            return Err(format!("{} has changed since the plan was shown", path.display()));
        }
        let write = |text: &String| {
            let target = fs::canonicalize(path).unwrap_or_else(|_| path.clone());
            let mut file = FileReplacement::begin(&target, 0o666)?;
            if let Ok(metadata) = fs::metadata(path) {
                fs::set_permissions(file.draft(), metadata.permissions())?;
            }
            file.write_all(text.as_bytes()).and_then(|()| file.finish())
        };
        let result = new.as_ref().map_or_else(|| fs::remove_file(path), write);
        result.map_err(|error| format!("{}: cannot be changed: {error}", path.display()))
    }
}

impl fmt::Display for FileChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match (&self.old, &self.new) {
            (_, None) => "delete",
            (Some(_), Some(_)) => "update",
            (None, Some(_)) => "write",
        };
        write!(f, "{verb} {}", self.path.display())
    }
}

/// Returns the content of a file, or `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<String>, String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| format!("{}: cannot be read: {error}", path.display())),
    }
}

/// Checks that a file which a setup would create does not exist.
pub(super) fn check_unused(path: &Path) -> Result<(), String> {
    let message = "exists, and `signpost init` has not written it: move it, or use another directory";
    path.symlink_metadata().map_or(Ok(()), |_| Err(format!("{} {message}", path.display())))
}
