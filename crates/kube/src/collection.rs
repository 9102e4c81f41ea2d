//! Paths and selectors of the objects of one kind.

use kube::core::Request;

use crate::encoding::ACCEPT_JSON;

/// Objects of one kind in an API server, optionally limited by a namespace and selectors.
#[derive(Debug, Clone, Copy)]
pub struct Collection<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    /// Name of the kind in paths, such as `services`.
    pub resource: &'a str,
    /// True if the objects of the kind have a namespace.
    pub is_namespaced: bool,
    /// Namespace of the objects; `None`: the whole cluster.
    pub namespace: Option<&'a str>,
    /// Label that the listed and watched objects must have, as `KEY` or `KEY=VALUE`.
    pub label: Option<&'a str>,
    /// Field selector of lists and watches, such as `metadata.name=shop`.
    pub fields: Option<&'a str>,
    /// True if lists must have the kind `<kind>List`. A CustomResourceDefinition can choose another `listKind`.
    pub checks_list_kind: bool,
    /// `Accept` header of lists and watches.
    pub accept: &'static str,
}

impl<'a> Collection<'a> {
    /// Describes the collection of all objects of a namespaced kind, in all namespaces, to be requested as JSON.
    pub const fn new(api_version: &'a str, kind: &'a str, resource: &'a str) -> Collection<'a> {
        Collection {
            api_version,
            kind,
            resource,
            is_namespaced: true,
            namespace: None,
            label: None,
            fields: None,
            checks_list_kind: true,
            accept: ACCEPT_JSON,
        }
    }

    pub fn in_namespace(self, namespace: &'a str) -> Collection<'a> {
        Collection { namespace: Some(namespace), ..self }
    }

    /// Returns a builder for requests to these objects.
    pub(crate) fn requests(&self) -> Request {
        Request::new(collection_path(self.api_version, self.namespace, self.resource))
    }
}

/// Returns the path of a resource such as `services`, in one namespace or in the whole cluster.
pub fn collection_path(api_version: &str, namespace: Option<&str>, resource: &str) -> String {
    // The core group has no name, and a path of its own.
    let root = if api_version.contains('/') { "apis" } else { "api" };
    match namespace {
        None => format!("/{root}/{api_version}/{resource}"),
        Some(namespace) => format!("/{root}/{api_version}/namespaces/{namespace}/{resource}"),
    }
}
