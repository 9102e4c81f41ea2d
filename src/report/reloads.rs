//! Results of reloads, for `signpost reload` and the status.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use signpost_core::settings::Config;

use crate::config::{ConfigOrigin, shell_word};
use crate::system::{ProcessFacts, process_facts};

/// Record of this process's reloads, which the daemon writes and the admin interface reads.
pub struct ReloadLog(Mutex<ReloadStatus>);

/// State of a server's reloads.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReloadStatus {
    /// Process of the server, to which `signpost reload` sends SIGHUP; `None` if it is unknown, as without `/proc`.
    pub process: Option<ProcessIdentity>,
    /// Absolute path of the configuration file; `None` if the server was started with options instead.
    pub file: Option<PathBuf>,
    /// Time at which the server began to read the configuration that it uses.
    pub loaded_at: Timestamp,
    /// Number of reloads that have begun.
    pub begun: u64,
    /// Number of reloads that have ended, with or without success.
    pub finished: u64,
    /// Reason why the last reload failed; `None` if it succeeded.
    pub error: Option<String>,
    /// Configuration keys that the last reload changed, but that only take effect at the next start.
    pub postponed_keys: Vec<String>,
    /// Time at which the last reload began.
    #[serde(skip)]
    begun_at: Timestamp,
}

/// Description that tells a process from those with the same ID in other containers and on other machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProcessIdentity {
    pub id: u32,
    /// Name of the program, cut to 15 or 16 bytes.
    pub name: String,
    /// Start of the process, in a format of its operating system.
    started: String,
}

impl ProcessIdentity {
    /// Describes the process with this ID. Returns `None` if this user sees no such process.
    pub fn of(id: u32) -> Option<ProcessIdentity> {
        let ProcessFacts { name, started } = process_facts(id)?;
        Some(ProcessIdentity { id, name, started })
    }
}

impl ReloadLog {
    /// Creates the record. Call it before the configuration is read for the first time.
    pub fn new(origin: &ConfigOrigin) -> ReloadLog {
        let file = origin.file().and_then(|path| std::path::absolute(path).ok());
        let process = ProcessIdentity::of(std::process::id());
        ReloadLog(Mutex::new(ReloadStatus { process, file, loaded_at: Timestamp::now(), ..ReloadStatus::default() }))
    }

    pub fn status(&self) -> MutexGuard<'_, ReloadStatus> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the server begins to read its configuration again.
    pub fn begin(&self) {
        let mut status = self.status();
        status.begun += 1;
        status.begun_at = Timestamp::now();
    }

    /// Records the end of a reload, with the changed keys that need a restart or with its error.
    pub fn finish(&self, result: Result<Vec<&str>, String>) {
        let mut status = self.status();
        status.finished = status.begun;
        match result {
            Ok(keys) => {
                status.postponed_keys = super::strings(keys);
                status.error = None;
                status.loaded_at = status.begun_at;
            }
            Err(error) => {
                status.postponed_keys = Vec::new();
                status.error = Some(error);
            }
        }
    }

    /// Returns a sentence for a failed reload, and one if the configuration file or a zone file has changed since the server
    /// read `config`.
    pub fn problems(&self, config: &Config) -> Vec<String> {
        let ReloadStatus { file, loaded_at, error, .. } = self.status().clone();
        let mut problems = Vec::new();
        if let Some(file) = &file {
            let zone_files = config.zones.iter().filter_map(|zone| zone.file.as_ref());
            let mut files = [file].into_iter().chain(zone_files);
            if let Some(newer) = files.find(|path| changed_at(path).is_some_and(|at| at > loaded_at)) {
                let newer = newer.display();
                let file = shell_word(file.display());
                problems.push(format!(
                    "{newer} is newer than the running configuration: run `signpost reload --config {file}`"
                ));
            }
        }
        if let Some(error) = error {
            problems.push(format!("the last reload failed: {}", error.lines().next().unwrap_or_default()));
        }
        problems
    }
}

/// Returns the time of a file's last status change. Unlike the time of its last modification, it also reveals that the file
/// was replaced by an older one.
fn changed_at(path: &Path) -> Option<Timestamp> {
    let metadata = fs::metadata(path).ok()?;
    Timestamp::new(metadata.ctime(), metadata.ctime_nsec().try_into().ok()?).ok()
}
