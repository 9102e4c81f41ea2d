//! Files with the DNSSEC keys of zones on this machine.

use std::io;
use std::path::{Path, PathBuf};

use signpost_core::dns::dnssec::Algorithm;
use signpost_core::dns::names::Name;

use super::error::{Error, FileError};
use crate::config::KeyFile;
use crate::files::atomic::{self, PRIVATE};

/// Key file of one signed zone.
#[derive(Clone)]
pub(super) struct ZoneKey {
    pub zone: Name,
    pub directory: PathBuf,
    /// Content that was found on this machine or in a cluster; `None` if a new key will be created.
    pub text: Option<String>,
}

impl ZoneKey {
    pub fn path(&self) -> PathBuf {
        KeyFile::path(&self.directory, &self.zone)
    }

    /// Returns the name of the file, which is also its key in a Secret.
    pub fn file_name(&self) -> String {
        KeyFile::path(Path::new(""), &self.zone).display().to_string()
    }

    /// Writes the copy from a cluster, or creates a new key. An existing file is never replaced.
    pub fn write(&self) -> Result<(), Error> {
        let path = self.path();
        match &self.text {
            Some(_) if path.exists() => {}
            Some(text) => self.write_copy(text).map_err(|cause| FileError::Write { path, cause })?,
            None => {
                KeyFile::create(&self.directory, &self.zone, Algorithm::EcdsaP256Sha256, KeyFile::DEFAULT_TTL)
                    .map_err(Error::KeyFile)?;
            }
        }
        Ok(())
    }

    fn write_copy(&self, text: &str) -> io::Result<()> {
        atomic::create_private_directory(&self.directory)?;
        atomic::ignore_in_git(&self.path())?;
        atomic::replace(&self.path(), PRIVATE, text.as_bytes())
    }

    /// Returns the content that the planning has checked, or else the new key that [`write`](Self::write) has created.
    pub fn content(&self) -> Result<String, FileError> {
        if let Some(text) = &self.text {
            return Ok(text.clone());
        }
        let path = self.path();
        std::fs::read_to_string(&path).map_err(|cause| FileError::Read { path, cause })
    }
}

/// Returns the lines for the plan: one for the new keys, and one for the copies from the clusters.
pub(super) fn describe(keys: &[ZoneKey]) -> Vec<String> {
    let (new, copied): (Vec<&ZoneKey>, Vec<&ZoneKey>) = keys.iter().partition(|key| key.text.is_none());
    let mut lines = Vec::new();
    for (group, content) in [(new, "new keys"), (copied, "the clusters' keys")] {
        let paths: Vec<String> = group.iter().map(|key| key.path().display().to_string()).collect();
        if !paths.is_empty() {
            lines.push(format!("Write {content} to {}.", paths.join(", ")));
        }
    }
    lines
}
