//! API server that the user's own credentials reach.

use serde_json::{Value, json};
use signpost_kube::{AccessError, ApiClient, ApiError, Collection, ErrorReason, Timing};

use super::{Account, ContextChoice};
use crate::source::access;

/// Cluster whose API server has answered.
pub struct Cluster {
    pub(super) choice: ContextChoice,
    pub(super) api: ApiClient,
    /// UID of the namespace kube-system, which identifies the cluster.
    pub(super) uid: String,
    /// Account that `signpost init` creates or removes.
    pub(super) account: Account,
}

impl Cluster {
    /// Connects with a context of the user, and identifies the cluster.
    pub async fn connect(choice: ContextChoice) -> Result<Cluster, String> {
        let api = access::client(choice.name.as_str(), &choice.source(), Timing::default()).await;
        let api = api.map_err(|error| match error {
            AccessError::NoContext { .. } => {
                format!("{error}: correct --context, or name another file with --kubeconfig")
            }
            _ => error.to_string(),
        })?;
        api.fetch_first_credential().await;
        let mut cluster = Cluster { choice, api, uid: String::new(), account: Account::Signpost };
        cluster.uid = cluster.read_uid().await?;
        Ok(cluster)
    }

    async fn read_uid(&self) -> Result<String, String> {
        self.api.cluster_uid().await.map_err(|error| self.failure("read the namespace kube-system", &error))
    }

    /// Checks that the context still leads to the same cluster. The kubeconfig may change while the user reads the plan.
    pub(super) async fn confirm_identity(&self) -> Result<(), String> {
        let is_same = self.read_uid().await? == self.uid;
        is_same.then_some(()).ok_or_else(|| self.error("it now leads to another cluster"))
    }

    /// Returns an object, or `None` if it does not exist.
    pub(super) async fn get(
        &self,
        version: &str,
        kind: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Value>, String> {
        let resource = kind.to_ascii_lowercase() + "s";
        let found = self.api.get(Collection::new(version, kind, &resource).in_namespace(namespace), name).await;
        found.map_err(|error| self.failure(&format!("read the {kind} {namespace}/{name}"), &error))
    }

    /// Applies a JSON merge patch to an object that [`get`](Self::get) has returned. Fails if it has changed since.
    pub(super) async fn patch(&self, object: &Value, mut merge: Value) -> Result<(), String> {
        let [version, kind, namespace, name] = ["/apiVersion", "/kind", "/metadata/namespace", "/metadata/name"]
            .map(|field| object.pointer(field).and_then(Value::as_str).unwrap_or_default());
        merge["metadata"]["resourceVersion"] = json!(object["metadata"]["resourceVersion"]);
        let resource = kind.to_ascii_lowercase() + "s";
        let patched =
            self.api.patch(Collection::new(version, kind, &resource).in_namespace(namespace), name, &merge).await;
        patched.map_err(|error| self.failure(&format!("change the {kind} {namespace}/{name}"), &error))
    }

    /// Returns an error message that starts with the context.
    pub(super) fn error(&self, text: impl std::fmt::Display) -> String {
        format!("context {}: {text}", self.choice.context)
    }

    /// Describes why `action`, such as "list Services", has failed, and what to do next.
    pub(super) fn failure(&self, action: &str, error: &ApiError) -> String {
        let remedy = match error.reason() {
            ErrorReason::Forbidden => "use the context of a cluster administrator".to_owned(),
            ErrorReason::Unauthorized | ErrorReason::Credentials => "log in to the cluster again".to_owned(),
            _ => format!("check the connection with `kubectl {} get --raw /readyz`", self.choice.options("--context")),
        };
        self.error(format_args!("cannot {action} ({error}): {remedy}"))
    }
}
