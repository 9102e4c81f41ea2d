//! Entries of `matches` in the rules of HTTPRoutes and GRPCRoutes.

use ring::digest::{SHA256, digest};
use serde::Deserialize;
use signpost_core::model::probe_spec::{is_grpc_route, is_path};
use signpost_core::model::{RouteBranch, sorted_unique};

/// Conditions that a request must all meet.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RouteMatch {
    pub path: ValueMatch,
    headers: Vec<ValueMatch>,
    query_params: Vec<ValueMatch>,
    method: Option<MethodMatch>,
}

/// Condition on the path, a header or a query parameter.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ValueMatch {
    r#type: Option<String>,
    name: String,
    pub value: String,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum MethodMatch {
    Http(String),
    Grpc { r#type: Option<String>, service: Option<String>, method: Option<String> },
}

impl RouteMatch {
    /// Returns a hash that is equal for equal conditions, whatever their order and whether defaults are written.
    pub fn fingerprint(&self) -> u32 {
        let path = match self.path.r#type.as_deref() {
            None | Some("PathPrefix") => (None, self.path.value.trim_end_matches('/')),
            other => (other, self.path.value.as_str()),
        };
        if path == (None, "") && self.headers.is_empty() && self.query_params.is_empty() && self.method.is_none() {
            return RouteBranch::MATCH_ALL;
        }

        let headers = self
            .headers
            .iter()
            .map(|header| (is_exact(&header.r#type), header.name.to_ascii_lowercase(), &header.value));
        let parameters =
            self.query_params.iter().map(|parameter| (is_exact(&parameter.r#type), &parameter.name, &parameter.value));
        let method = self.method.as_ref().map(|method| match method {
            MethodMatch::Http(method) => (true, None, Some(method)),
            MethodMatch::Grpc { r#type, service, method } => (is_exact(r#type), service.as_ref(), method.as_ref()),
        });

        // Snapshots and peers carry the hash, so it must not depend on the build.
        let text = serde_json::json!((path, sorted_unique(headers), sorted_unique(parameters), method)).to_string();
        let hash = *digest(&SHA256, text.as_bytes()).as_ref().first_chunk().expect("a digest has 32 octets");
        // The hash must differ from `MATCH_ALL`, and leaves one bit for `OPT_IN`.
        let hash = (u32::from_be_bytes(hash) & !RouteBranch::OPT_IN).max(RouteBranch::MATCH_ALL + 1);
        if self.headers.is_empty() && self.query_params.is_empty() { hash } else { hash | RouteBranch::OPT_IN }
    }

    /// Returns a path or a gRPC service with which a probe meets the conditions.
    pub fn probe_target(&self) -> Option<&str> {
        if !self.headers.is_empty() || !self.query_params.is_empty() {
            return None;
        }
        match &self.method {
            Some(MethodMatch::Grpc { r#type, service, method }) => {
                service.as_deref().filter(|service| is_exact(r#type) && method.is_none() && is_grpc_route(service))
            }
            Some(MethodMatch::Http(method)) if method != "GET" => None,
            Some(MethodMatch::Http(_)) | None => {
                let is_literal = self.path.r#type.as_deref() != Some("RegularExpression");
                (is_literal && is_path(&self.path.value)).then_some(self.path.value.as_str())
            }
        }
    }
}

fn is_exact(match_type: &Option<String>) -> bool {
    match_type.as_deref().is_none_or(|match_type| match_type == "Exact")
}
