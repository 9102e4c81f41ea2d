//! API server that the user's own credentials reach.

use std::time::{Duration, Instant};

use signpost_core::model::Label;
use signpost_kube::{ApiClient, ApiError, Collection, Timing};

use super::accounts::NAMESPACE;
use super::error::{ClusterProblem, Error};
use super::object::KubeObject;
use super::options::ContextChoice;
use crate::source::access;

/// Time limit for a controller of Kubernetes to issue a token or to delete a namespace.
pub(super) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(60);

/// Cluster whose API server has answered.
pub struct Cluster {
    pub(super) choice: ContextChoice,
    pub(super) api: ApiClient,
    /// UID of the namespace kube-system, which identifies the cluster.
    pub(super) uid: String,
}

impl Cluster {
    /// Connects with a context of the user, and identifies the cluster.
    pub async fn connect(choice: ContextChoice) -> Result<Cluster, Error> {
        let client = access::client(choice.name.as_str(), &choice.source(), Timing::default()).await;
        let api = client.map_err(|error| Error::Kubeconfig(Box::new(error)))?;
        api.fetch_first_credential().await;
        let mut cluster = Cluster { choice, api, uid: String::new() };
        cluster.uid = cluster.read_uid().await?;
        Ok(cluster)
    }

    pub(super) fn name(&self) -> &Label {
        &self.choice.name
    }

    async fn read_uid(&self) -> Result<String, Error> {
        self.api.cluster_uid().await.map_err(|error| self.request_error("read the namespace kube-system", error))
    }

    /// Checks that the context still leads to the same cluster. The kubeconfig may change while the user reads the plan.
    pub(super) async fn confirm_identity(&self) -> Result<(), Error> {
        if self.read_uid().await? != self.uid {
            return Err(self.error(ClusterProblem::ChangedIdentity));
        }
        Ok(())
    }

    /// Returns an object in Signpost's namespace, or `None` if it does not exist.
    pub(super) async fn get(&self, api_version: &str, kind: &str, name: &str) -> Result<Option<KubeObject>, Error> {
        KubeObject::named(api_version, kind, NAMESPACE, name).find_in(self).await
    }

    /// Returns the objects of a kind of the core group in Signpost's namespace that match a label `selector`.
    pub(super) async fn list(&self, kind: &str, selector: &str) -> Result<Vec<KubeObject>, Error> {
        let example = KubeObject::named("v1", kind, NAMESPACE, "");
        let mut objects = Vec::new();
        let listing = self.api.list(Collection { label: Some(selector), ..example.collection() }, None, |object| {
            objects.push(KubeObject::new(serde_json::from_slice(object.bytes()).map_err(|error| error.to_string())?));
            Ok(())
        });
        listing.await.map_err(|error| self.request_error(format!("list the {kind}s in {NAMESPACE}"), error))?;
        Ok(objects)
    }

    /// Returns the name of the Helm release of Signpost's chart, if the cluster has one.
    pub(super) async fn find_release(&self) -> Result<Option<String>, Error> {
        // The chart creates one of these objects, depending on its mode and on `servicesOnly`.
        let signs = [
            ("apps/v1", "Deployment", "signpost"),
            ("apps/v1", "Deployment", "signpost-publish"),
            ("v1", "Service", "signpost"),
        ];
        for (api_version, kind, name) in signs {
            if let Some(object) = self.get(api_version, kind, name).await? {
                return Ok(Some(object.label("app.kubernetes.io/instance").unwrap_or(name).to_owned()));
            }
        }
        Ok(None)
    }

    /// Returns an error that names this cluster's context.
    pub(super) fn error(&self, problem: ClusterProblem) -> Error {
        Error::Cluster { context: self.choice.context.clone(), problem: Box::new(problem) }
    }

    /// Returns the error for a failed request. `action` is a phrase such as "list the nodes".
    pub(super) fn request_error(&self, action: impl Into<String>, cause: ApiError) -> Error {
        self.error(ClusterProblem::Request { action: action.into(), cause, kubectl: self.choice.kubectl() })
    }
}

/// Repeats `attempt` until it succeeds. Returns its last error after `timeout`.
pub(super) async fn retry<T>(timeout: Duration, attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let start = Instant::now();
    loop {
        let result = attempt().await;
        if result.is_ok() || start.elapsed() >= timeout {
            return result;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
