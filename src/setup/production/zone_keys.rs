//! DNSSEC keys, which this machine and all clusters share.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use serde_json::Value;
use signpost_core::dns::dnssec::Algorithm;
use signpost_core::dns::names::Name;

use super::file::ProductionFile;
use super::site::Site;
use crate::config::KeyFile;
use crate::files::atomic::{self, PRIVATE};
use crate::setup::files::read;

/// Key files of all signed zones. The `Display` form lists the files that will be written.
#[derive(Default)]
pub struct SharedKeys(Vec<SharedKey>);

struct SharedKey {
    zone: Name,
    directory: PathBuf,
    /// Content of the file on this machine, or else in a cluster; `None` until a new key is created.
    text: Option<String>,
}

impl SharedKeys {
    /// Finds the current keys. `is_complete` is false if a cluster is missing in `sites`.
    pub fn plan<'a>(
        file: &ProductionFile,
        sites: impl Iterator<Item = &'a Site>,
        is_complete: bool,
    ) -> Result<SharedKeys, String> {
        let stored = Vec::from_iter(sites.map(|site| (site.name(), site.keys_secret.files())));
        let plan = |(zone, directory): (Name, PathBuf)| {
            let path = KeyFile::path(&directory, &zone);
            let copies = stored.iter().filter_map(|(cluster, files)| Some((cluster, files.get(&file_name(&zone))?)));
            let first_conflict = |text: &str| copies.clone().find(|(_, copy)| !may_replace(copy, text));
            let newest = copies.clone().map(|(_, copy)| copy).min_by_key(|copy| first_conflict(copy).is_some());
            let text = read(&path)?.or(newest.cloned());
            let path = path.display();
            if let Some((cluster, _)) = text.as_deref().and_then(first_conflict) {
                return Err(format!(
                    "{path} has neither the keys in {cluster} nor the next stage of their rollover\nif the file is outdated, \
                     move it away; if {cluster} is outdated, delete its Secret with the DNSSEC keys"
                ));
            } else if text.is_none() && !is_complete {
                return Err(format!(
                    "{path} is missing, and a skipped cluster may have the key: restore or generate it"
                ));
            }
            Ok(SharedKey { zone, directory, text })
        };
        file.signed_zones().into_iter().map(plan).collect::<Result<_, String>>().map(SharedKeys)
    }

    pub fn are_written(&self) -> bool {
        self.0.iter().all(|key| KeyFile::path(&key.directory, &key.zone).exists())
    }

    /// Writes the files that this machine lacks.
    pub fn write_files(&mut self) -> Result<(), String> {
        for SharedKey { zone, directory, text } in &mut self.0 {
            let path = KeyFile::path(directory, zone);
            match text {
                Some(_) if path.exists() => {}
                Some(text) => atomic::create_private_directory(directory)
                    .and_then(|()| atomic::ignore_in_git(&path))
                    .and_then(|()| atomic::replace(&path, PRIVATE, text.as_bytes()))
                    .map_err(|error| format!("{}: cannot be written: {error}", path.display()))?,
                None => {
                    KeyFile::create(directory, zone, Algorithm::EcdsaP256Sha256, KeyFile::DEFAULT_TTL)?;
                    *text = read(&path)?;
                }
            }
        }
        Ok(())
    }

    pub async fn store(&self, site: &Site) -> Result<(), String> {
        let files = self.0.iter().filter_map(|key| Some((file_name(&key.zone), key.text.clone()?)));
        site.keys_secret.store(&site.cluster, BTreeMap::from_iter(files)).await
    }

    /// Returns the record for the parent of a signed zone. During a rollover, `signpost keys` says when to change it.
    pub fn ds_record(&self, zone: &Name) -> Result<Option<String>, String> {
        let Some(key) = self.0.iter().find(|key| key.zone == *zone) else { return Ok(None) };
        Ok(Some(KeyFile::read(&key.directory, zone)?.1.active.ds_record(zone)))
    }
}

impl fmt::Display for SharedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for SharedKey { zone, directory, text } in &self.0 {
            let path = KeyFile::path(directory, zone);
            let origin = text.as_ref().map_or("a new", |_| "the clusters'");
            if !path.exists() {
                writeln!(f, "Write {} with {origin} key.", path.display())?;
            }
        }
        Ok(())
    }
}

fn file_name(zone: &Name) -> String {
    KeyFile::path("".as_ref(), zone).display().to_string()
}

/// Reports whether the key file `new` has the stage of `old`, or the next one. Any other file, such as the outdated copy of
/// a colleague, could make the zone bogus.
fn may_replace(old: &str, new: &str) -> bool {
    let files = [old, new].map(|text| serde_json::from_str::<Value>(text).unwrap_or_default());
    let [old, new] = files.each_ref().map(|file| ["previous", "signing", "next"].map(|role| file.get(role)));
    new == old
        || match old {
            [None, signing, None] => new[..2] == [None, signing],
            [None, signing, next] => new == [signing, next, None],
            [Some(_), signing, _] => new == [None, signing, None],
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollover_can_neither_go_back_nor_skip_a_stage() {
        let stages =
            [r#"{"signing":1}"#, r#"{"signing":1,"next":2}"#, r#"{"signing":2,"previous":1}"#, r#"{"signing":2}"#];
        for (old, new) in (0..4).flat_map(|old| (0..4).map(move |new| (old, new))) {
            assert_eq!(may_replace(stages[old], stages[new]), new == old || new == old + 1, "{old} to {new}");
        }
    }
}
