//! resourceVersions, and the detection of an etcd that was restored from a backup.
//!
//! A restore sets the resourceVersion of a cluster back. The API server still accepts a watch that continues at a
//! version from before the restore, but reports no changes until it has reached this version again. Clients must
//! therefore notice the lower version, and list all objects again.

use crate::error::ApiError;

/// Number of consecutive lists with an older resourceVersion after which the cluster counts as restored from a backup.
const RESTORE_CONFIRMATIONS: u32 = 3;

/// Latest resourceVersion that was received from an API server. It is empty before the first response.
#[derive(Debug, Clone, Default)]
pub struct KnownVersion {
    latest: String,
    /// Number of consecutive lists that were older than `latest`.
    older_lists: u32,
}

impl KnownVersion {
    pub fn new(latest: String) -> KnownVersion {
        KnownVersion { latest, older_lists: 0 }
    }

    pub fn as_str(&self) -> &str {
        &self.latest
    }

    /// Returns an error if the resourceVersion `got` is older than the known one. A value that is not a number never counts
    /// as older; Kubernetes guarantees numbers only since version 1.35.
    pub fn check(&self, got: &str) -> Result<(), ApiError> {
        match (got.parse::<u64>(), self.latest.parse::<u64>()) {
            (Ok(number), Ok(latest)) if number < latest => {
                Err(ApiError::OlderVersion { known: self.latest.clone(), got: got.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Compares a list's resourceVersion `got` with the known one. Returns `Ok(false)` if the list is not older. An older
    /// list is an error, because one of several API servers may lag. After several older lists in a row, returns
    /// `Ok(true)`: the cluster was restored from a backup.
    pub fn check_list(&mut self, got: &str) -> Result<bool, ApiError> {
        let result = self.check(got);
        self.older_lists = if result.is_ok() { 0 } else { self.older_lists.saturating_add(1) };
        if self.older_lists >= RESTORE_CONFIRMATIONS { Ok(true) } else { result.map(|()| false) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_third_older_list_is_accepted() {
        let mut known = KnownVersion::new("9".to_owned());
        let older = Err(ApiError::OlderVersion { known: "9".to_owned(), got: "8".to_owned() });
        assert_eq!(known.check("8"), older.clone().map(drop));
        let results = ["8", "8", "9", "8", "8", "8"].map(|version| known.check_list(version));
        assert_eq!(results, [older.clone(), older.clone(), Ok(false), older.clone(), older, Ok(true)]);
        assert_eq!(["10", "abc"].map(|version| known.check(version)), [Ok(()), Ok(())]);
    }
}
