//! Writer for operators' directives: ConfigMaps in a namespace of the cluster.

use std::time::Duration;

use serde_json::{Value, json};
use signpost_core::model::{Label, ServiceKey};

use super::client::{ApiClient, ApiError, Verb};
use crate::source::directive::{DirectiveData, KEYS, config_map, revoked};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates or replaces a directive.
pub async fn write_directive(
    api: &ApiClient,
    namespace: &Label,
    name: &str,
    data: &DirectiveData,
) -> Result<(), ApiError> {
    let new = config_map(Some(namespace), name, data);
    // A merge patch does not remove missing fields, so the fields of an earlier directive are removed
    // explicitly.
    let mut merge = new.clone();
    for key in KEYS.iter().filter(|key| !data.contains_key(**key)) {
        merge["data"][*key] = Value::Null;
    }
    let [merge, new] = [merge, new].map(|value| value.to_string().into_bytes());
    api.create_or_patch(&collection(namespace), name, &merge, &new, REQUEST_TIMEOUT).await
}

/// Revokes a directive and deletes it. Returns false if it did not exist. An account that may only change ConfigMaps
/// leaves the revoked directive behind, which has no effect.
///
/// The instances ignore the directive as soon as it is revoked. They would take longer to find out whether a
/// deletion is intended, or a consequence of the deletion of the whole namespace.
pub async fn delete_directive(api: &ApiClient, namespace: &Label, name: &str) -> Result<bool, ApiError> {
    let path = format!("{}/{name}", collection(namespace));
    let mut merge = json!({"data": revoked(DirectiveData::new())});
    merge["data"]["over"] = Value::Null;
    match api.send(Verb::Patch, &path, merge.to_string().into_bytes(), REQUEST_TIMEOUT).await {
        Ok(()) => {}
        Err(ApiError::Status(status)) if status.code == 404 => return Ok(false),
        Err(error) => return Err(error),
    }
    match api.send(Verb::Delete, &path, Vec::new(), REQUEST_TIMEOUT).await {
        Ok(()) => Ok(true),
        Err(ApiError::Status(status)) if matches!(status.code, 403 | 404) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Reports whether the cluster has this Service, exported or not.
pub async fn has_service(api: &ApiClient, service: &ServiceKey) -> Result<bool, ApiError> {
    let collection = format!("/api/v1/namespaces/{}/services", service.namespace);
    api.has_object(&collection, service.name.as_str()).await
}

fn collection(namespace: &Label) -> String {
    format!("/api/v1/namespaces/{namespace}/configmaps")
}
