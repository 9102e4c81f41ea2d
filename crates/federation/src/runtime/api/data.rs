//! Search for data in a member. Watches show only the federation's own copies, so they cannot find it.

use kube::api::ListParams;
use serde_json::Value;

use super::{ApiServer, PAGE_SIZE, objects};
use crate::model::{Kind, ObjectRef};
use crate::request::Presence;

impl ApiServer {
    /// Executes [`MemberRequest::FindData`](crate::request::MemberRequest::FindData).
    pub(super) async fn find_data(&self, key: &ObjectRef, claims: &[String]) -> kube::Result<Presence> {
        if key.kind == Kind::Namespace {
            let is_running =
                self.has_any(Kind::Pod, &key.name).await? || self.has_any(Kind::CronJob, &key.name).await?;
            let has_data = self.has_any(Kind::PersistentVolumeClaim, &key.name).await?;
            return Ok(Presence { has_data, is_running });
        }
        match self.get(key).await {
            Ok(object) if object["metadata"]["deletionTimestamp"].is_null() => {
                return Ok(Presence { has_data: true, is_running: object["spec"]["replicas"] != 0 });
            }
            Ok(_) => {}
            // A member without the kind answers in plain text.
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(error),
        }

        // The object is gone, but the claims of a StatefulSet can outlive it.
        if claims.is_empty() {
            return Ok(Presence::default());
        }
        let has_data = self
            .has_object(Kind::PersistentVolumeClaim, &key.namespace, |metadata| is_remaining_claim(metadata, claims))
            .await?;
        Ok(Presence { has_data, is_running: false })
    }

    /// Reports whether the namespace has any object of `kind` that is not being deleted.
    async fn has_any(&self, kind: Kind, namespace: &str) -> kube::Result<bool> {
        self.has_object(kind, namespace, |_| true).await
    }

    /// Reports whether the namespace has an object of `kind` that is not being deleted, and whose metadata match.
    async fn has_object(&self, kind: Kind, namespace: &str, matches: impl Fn(&Value) -> bool) -> kube::Result<bool> {
        let collection = objects(&ObjectRef::new(kind, namespace, ""));
        let mut parameters = ListParams::default().limit(PAGE_SIZE);
        loop {
            let page = self.list(collection.list_metadata(&parameters)).await?;
            let mut all = page.items.iter().map(|object| &object["metadata"]);
            let is_found = all.any(|metadata| metadata["deletionTimestamp"].is_null() && matches(metadata));
            match page.next {
                Some(next) if !is_found => parameters = parameters.continue_token(&next),
                Some(_) | None => return Ok(is_found),
            }
        }
    }
}

/// Reports whether `metadata` belongs to a claim that a deleted StatefulSet has left behind. `prefixes` are the names of the
/// set's claims up to their ordinal.
fn is_remaining_claim(metadata: &Value, prefixes: &[String]) -> bool {
    let name = metadata["name"].as_str().unwrap_or_default();
    let without_ordinal = name.trim_end_matches(|character: char| character.is_ascii_digit());
    // A claim that still has an owner is about to be deleted.
    prefixes.iter().any(|prefix| prefix == without_ordinal) && metadata["ownerReferences"][0].is_null()
}
