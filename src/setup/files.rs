//! Paths of one setup, and changes of its files.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use signpost_core::model::Label;

use super::error::FileError;
use super::options::ContextChoice;
use crate::files::atomic::FileReplacement;

/// Directory of the secrets and of the user's contexts, beside the configuration file.
pub(super) const CREDENTIALS: &str = "signpost-credentials";
/// Directory of the snapshots and of the chart, beside the configuration file.
pub(super) const STATE: &str = "signpost-state";

/// Files and directories of one setup. All are in the directory of its configuration file.
pub(super) struct Paths {
    pub config: PathBuf,
    pub credentials: PathBuf,
    /// Directory of the DNSSEC keys. It is below `credentials`, which git ignores.
    pub keys: PathBuf,
    pub state: PathBuf,
}

impl Paths {
    pub fn beside(config: &Path) -> Paths {
        let credentials = config.with_file_name(CREDENTIALS);
        let keys = credentials.join("keys");
        Paths { config: config.to_owned(), credentials, keys, state: config.with_file_name(STATE) }
    }

    /// Returns the file in which `signpost init --local` records its decisions.
    pub fn record(&self) -> PathBuf {
        self.credentials.join("init.json")
    }

    pub fn has_local_setup(&self) -> bool {
        self.record().exists()
    }

    /// Returns the kubeconfig that `signpost init --local` writes for a cluster.
    pub fn kubeconfig(&self, cluster: &Label) -> PathBuf {
        self.credentials.join(format!("{cluster}.kubeconfig"))
    }

    /// Returns the file with the user's contexts for the clusters that run the chart.
    pub fn contexts(&self) -> PathBuf {
        self.credentials.join(self.config.file_name().unwrap_or_default()).with_added_extension("contexts")
    }

    pub fn read_contexts(&self) -> Result<Vec<ContextChoice>, FileError> {
        let path = self.contexts();
        let Some(text) = read(&path)? else { return Ok(Vec::new()) };
        serde_json::from_str(&text).map_err(|cause| FileError::DamagedContexts { path, cause })
    }
}

/// Planned creation, replacement or deletion of a file.
pub(super) enum FileChange {
    /// Change from the content `old` to `new`, where `None` stands for a missing file. It fails if somebody else has changed
    /// the file since the planning.
    Edit { path: PathBuf, old: Option<String>, new: Option<String> },
    /// Deletion of a file that only Signpost writes, whatever it contains.
    Discard(PathBuf),
}

impl FileChange {
    /// Plans the change from the present content of a file to `new`.
    pub fn to_content(path: PathBuf, new: Option<String>) -> Result<FileChange, FileError> {
        Ok(FileChange::Edit { old: read(&path)?, path, new })
    }

    /// Returns the line for the plan, or `None` if the file stays as it is.
    pub fn describe(&self) -> Option<String> {
        let (verb, path) = match self {
            FileChange::Edit { old, new, .. } if old == new => return None,
            FileChange::Edit { path, old: None, .. } => ("Write", path),
            FileChange::Edit { path, new: Some(_), .. } => ("Update", path),
            FileChange::Edit { path, new: None, .. } | FileChange::Discard(path) => ("Delete", path),
        };
        Some(format!("{verb} {}.", path.display()))
    }

    pub fn carry_out(&self) -> Result<(), FileError> {
        match self {
            FileChange::Discard(path) => delete(path),
            FileChange::Edit { path, old, new } => {
                if read(path)? != *old {
                    return Err(FileError::Changed { path: path.clone() });
                }
                if new == old {
                    return Ok(());
                }
                match new {
                    Some(text) => replace(path, text).map_err(|cause| FileError::Write { path: path.clone(), cause }),
                    None => delete(path),
                }
            }
        }
    }
}

/// Returns the content of a file, or `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<String>, FileError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(FileError::Read { path: path.to_owned(), cause }),
    }
}

/// Writes a file atomically. An existing file keeps its permissions, and a symbolic link to it stays a link.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let mut replacement = FileReplacement::begin(&target, 0o666)?;
    if let Ok(metadata) = fs::metadata(path) {
        fs::set_permissions(replacement.draft(), metadata.permissions())?;
    }
    replacement.write_all(text.as_bytes())?;
    replacement.finish()
}

/// Deletes a file if it exists.
fn delete(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(FileError::Delete { path: path.into(), cause }),
        _ => Ok(()),
    }
}

/// Deletes a directory that contains only its `.gitignore`. With other files it stays, and git keeps ignoring them.
pub(super) fn delete_unused_directory(directory: &Path) {
    let has_one_entry = fs::read_dir(directory).is_ok_and(|entries| entries.count() == 1);
    if has_one_entry && fs::remove_file(directory.join(".gitignore")).is_ok() {
        // An empty directory that remains does no harm.
        let _ = fs::remove_dir(directory);
    }
}

/// Checks that a file which a setup would create does not exist.
pub(super) fn check_unused(path: &Path) -> Result<(), FileError> {
    if path.symlink_metadata().is_ok() {
        return Err(FileError::Occupied { path: path.to_owned() });
    }
    Ok(())
}
