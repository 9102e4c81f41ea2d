//! Helm's records of the release `signpost`. They are read without Helm, which `--print` does not need.

use std::io::Read;

use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::read::GzDecoder;
use serde_json::Value;

use crate::setup::cluster::Cluster;
use crate::setup::error::Error;
use crate::setup::object::KubeObject;

/// Labels of the Secrets with the revisions that still have an effect.
const SELECTOR: &str = "owner=helm,name=signpost,status notin (superseded,uninstalled)";

/// Limit for the decompressed record of one revision. The Secret itself has at most 1 MiB.
const MAX_RECORD_BYTES: u64 = 64 << 20;

/// Last successful revision of the release and the unsuccessful ones, the oldest first. The list is empty if Helm keeps no
/// records in Secrets.
pub struct Revisions(Vec<Revision>);

struct Revision {
    number: u64,
    /// False if the upgrade has failed, or has not ended.
    is_deployed: bool,
    /// Configuration file, with the values that the options of Helm have added.
    values: Option<Value>,
}

impl Revisions {
    pub async fn read(cluster: &Cluster) -> Result<Revisions, Error> {
        Ok(Revisions::new(&cluster.list("Secret", SELECTOR).await?))
    }

    fn new(secrets: &[KubeObject]) -> Revisions {
        let mut revisions = Vec::new();
        for secret in secrets {
            revisions.push(Revision {
                number: secret.label("version").and_then(|number| number.parse().ok()).unwrap_or(0),
                is_deployed: secret.label("status") == Some("deployed"),
                values: decode_values(secret),
            });
        }
        revisions.sort_by_key(|revision| revision.number);
        // Helm does not mark a failed revision as superseded.
        let last_deployed = revisions.iter().rposition(|revision| revision.is_deployed).unwrap_or(0);
        Revisions(revisions.split_off(last_deployed))
    }

    pub fn has_last_upgrade_failed(&self) -> bool {
        self.0.last().is_some_and(|revision| !revision.is_deployed)
    }

    /// Returns the values of the last revision. Helm applies the objects before it waits, so they count even after a failure.
    pub fn installed_values(&self) -> Option<&Value> {
        self.0.last()?.values.as_ref()
    }

    pub fn all_values(&self) -> impl Iterator<Item = &Value> {
        self.0.iter().filter_map(|revision| revision.values.as_ref())
    }
}

/// Returns the values in a record, which Helm stores as JSON in gzip in base64.
fn decode_values(secret: &KubeObject) -> Option<Value> {
    let compressed = BASE64_STANDARD.decode(secret.secret_files().get("release")?).ok()?;
    let mut json = Vec::new();
    GzDecoder::new(&compressed[..]).take(MAX_RECORD_BYTES).read_to_end(&mut json).ok()?;
    let mut record: Value = serde_json::from_slice(&json).ok()?;
    record.get_mut("config").map(Value::take)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use serde_json::json;

    use super::*;

    fn secret(number: u64, status: &str) -> KubeObject {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(json!({"config": number}).to_string().as_bytes()).unwrap();
        let record = BASE64_STANDARD.encode(encoder.finish().unwrap());
        let labels = json!({"version": number.to_string(), "status": status});
        KubeObject::new(json!({"metadata": {"labels": labels}, "data": {"release": BASE64_STANDARD.encode(record)}}))
    }

    #[test]
    fn only_failures_after_the_last_success_count() {
        // The API server sorts the Secrets by their names.
        let repaired = Revisions::new(&[secret(10, "deployed"), secret(9, "failed")]);
        assert!(!repaired.has_last_upgrade_failed());
        assert_eq!(Vec::from_iter(repaired.all_values()), [&json!(10)]);

        for status in ["failed", "pending-upgrade"] {
            let broken = Revisions::new(&[secret(10, status), secret(9, "deployed")]);
            assert!(broken.has_last_upgrade_failed());
            assert_eq!(broken.installed_values(), Some(&json!(10)));
            assert_eq!(broken.all_values().count(), 2);
        }
        assert!(!Revisions::new(&[]).has_last_upgrade_failed());
    }
}
