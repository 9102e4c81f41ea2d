//! API object of any kind as JSON.

use std::borrow::Cow;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::api::ApiResource;
use kube::core::DynamicResourceScope;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::model::Json;

/// API object of any kind for [`kube::Api`], kept as JSON text. A `DynamicObject` would copy each part of the JSON.
#[derive(Debug, Clone)]
pub struct JsonObject {
    text: Box<RawValue>,
    /// Name, namespace, UID and `resourceVersion`.
    metadata: ObjectMeta,
}

impl JsonObject {
    /// Returns the content, or an error if the JSON is nested too deeply.
    pub fn parse(&self) -> serde_json::Result<Json<'_>> {
        serde_json::from_str(self.text.get())
    }
}

/// Part of an object's JSON that is always parsed on receipt: its metadata.
#[derive(Deserialize)]
struct Head {
    #[serde(default)]
    metadata: HeadMetadata,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HeadMetadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
}

impl<'de> Deserialize<'de> for JsonObject {
    /// Keeps the object's JSON text and parses only its metadata. Works only with the deserializer of `serde_json`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<JsonObject, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        let Head { metadata } = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
        let HeadMetadata { name, namespace, uid, resource_version } = metadata;
        Ok(JsonObject {
            text,
            metadata: ObjectMeta { name, namespace, uid, resource_version, ..ObjectMeta::default() },
        })
    }
}

impl Resource for JsonObject {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}
