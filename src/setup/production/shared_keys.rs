//! Choice of the DNSSEC keys that this machine and all clusters share.

use serde_json::Value;
use signpost_core::model::Label;

use super::file::ProductionFile;
use super::site::Site;
use crate::setup::error::FileError;
use crate::setup::files::read;
use crate::setup::zone_keys::ZoneKey;

/// Key file of one zone as one cluster has it.
struct StoredKey<'a> {
    cluster: &'a Label,
    text: String,
}

/// Returns the key of each signed zone: the file on this machine, or else the newest one in the clusters, or else a new one.
/// Fails if giving that key to all `sites` could break validation. `has_skipped` is true if `sites` lacks a cluster.
pub fn find(file: &ProductionFile, sites: &[&Site], has_skipped: bool) -> Result<Vec<ZoneKey>, FileError> {
    let mut keys = file.zone_keys();
    for key in &mut keys {
        let path = key.path();
        let stored = stored_keys(sites, &key.file_name());
        key.text = read(&path)?.or_else(|| newest(&stored));

        match &key.text {
            Some(text) => {
                if let Some(conflict) = stored.iter().find(|stored| !may_replace(&stored.text, text)) {
                    return Err(FileError::ConflictingZoneKey { path, cluster: conflict.cluster.clone() });
                }
            }
            None if has_skipped => return Err(FileError::MissingZoneKey { path }),
            None => {}
        }
    }
    Ok(keys)
}

/// Returns the key file `file_name` from each cluster that has it.
fn stored_keys<'a>(sites: &[&'a Site], file_name: &str) -> Vec<StoredKey<'a>> {
    let mut stored = Vec::new();
    for site in sites {
        if let Some(text) = site.keys_secret.files().remove(file_name) {
            stored.push(StoredKey { cluster: site.name(), text });
        }
    }
    stored
}

/// Returns the key file that may replace all others. If none may, returns the first one, whose conflict is then reported.
fn newest(stored: &[StoredKey<'_>]) -> Option<String> {
    let newest = stored.iter().find(|new| stored.iter().all(|old| may_replace(&old.text, &new.text)));
    newest.or(stored.first()).map(|key| key.text.clone())
}

/// Reports whether the key file `new` has the same stage of a rollover as `old`, or the next one. Any other file, such as the
/// outdated copy of a colleague, could make the zone bogus.
fn may_replace(old: &str, new: &str) -> bool {
    let old = KeyRoles::parse(old);
    let new = KeyRoles::parse(new);
    if new == old {
        true
    } else if old.previous.is_some() {
        // Stage 3 removes the old key.
        new == KeyRoles { previous: None, signing: old.signing, next: None }
    } else if old.next.is_some() {
        // Stage 2 signs with the new key.
        new == KeyRoles { previous: old.signing, signing: old.next, next: None }
    } else {
        // Stage 1 publishes any new key.
        new.previous.is_none() && new.signing == old.signing
    }
}

/// Keys in a key file, without its TTL and its waiting time.
#[derive(PartialEq)]
struct KeyRoles {
    previous: Option<Value>,
    signing: Option<Value>,
    next: Option<Value>,
}

impl KeyRoles {
    fn parse(text: &str) -> KeyRoles {
        let file: Value = serde_json::from_str(text).unwrap_or_default();
        KeyRoles {
            previous: file.get("previous").cloned(),
            signing: file.get("signing").cloned(),
            next: file.get("next").cloned(),
        }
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
