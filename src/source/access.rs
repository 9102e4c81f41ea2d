//! Access to the API servers that the configuration names: clients, and the contexts and digests of kubeconfigs.

use std::collections::HashMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use kube::config::Kubeconfig;
use serde_json::Value;
use signpost_core::model::Label;
use signpost_core::settings::{ClusterConfig, ClusterSource, KubeconfigDigests};
use signpost_kube::{Access, AccessError, ApiClient, ApiError, ErrorReason, Timing, read_kubeconfig};
use tokio::time::{Instant, sleep};

use super::status::SourceStatus;

/// Returns the location of the credentials of `source`. `name` identifies the API server in messages.
pub fn locate(name: &str, source: &ClusterSource) -> Result<Access, AccessError> {
    match source.clone() {
        ClusterSource::Kubeconfig { file, context } => Ok(Access::Kubeconfig { file, context }),
        ClusterSource::InCluster => Ok(Access::InCluster),
        ClusterSource::Registered(Some(credentials)) => Ok(Access::Registered(credentials.kubeconfig().to_owned())),
        ClusterSource::Registered(None) => Err(AccessError::SecretNotRead { cluster: name.to_owned() }),
        ClusterSource::Peer(_) => Err(AccessError::BehindPeer { cluster: name.to_owned() }),
        ClusterSource::Manifests { .. } | ClusterSource::Addresses { .. } | ClusterSource::Reader => {
            Err(AccessError::NoApi { cluster: name.to_owned() })
        }
    }
}

/// Loads the credentials of `source` and builds a client. No request is sent, and no credential plugin runs.
pub async fn client(name: &str, source: &ClusterSource, timing: Timing) -> Result<ApiClient, AccessError> {
    ApiClient::new(name, locate(name, source)?, timing).await
}

/// Builds an API client for `source` and runs its credential plugin, if any. `name` identifies it in messages.
pub async fn open(name: &str, source: &ClusterSource, timing: Timing) -> Result<ApiClient, ApiError> {
    let api = client(name, source, timing).await.map_err(|error| ApiError::Credentials(error.to_string()))?;
    api.fetch_first_credential().await;
    Ok(api)
}

/// Checks by the UID of kube-system that `api` leads to the cluster that the source with this `status` watches. Call it
/// before a write.
pub async fn verify_identity(api: &ApiClient, status: &SourceStatus) -> Result<(), ApiError> {
    const POLL_INTERVAL: Duration = Duration::from_millis(20);
    let got = match api.cluster_uid().await {
        // The permission is optional, as for the source.
        Err(error) if error.reason() == ErrorReason::Forbidden => return Ok(()),
        result => result?,
    };
    // After a start or a reload, the source reads the UID at the same time.
    let deadline = Instant::now() + api.timing().write_timeout;
    loop {
        match status.cluster_uid() {
            Some(known) if known == got => return Ok(()),
            _ if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            Some(known) => return Err(ApiError::OtherCluster { known, got }),
            None => return Err(ApiError::UnconfirmedCluster { uid: got }),
        }
    }
}

/// Context of a kubeconfig file, without its credentials.
#[derive(Debug)]
pub struct KubeContext {
    pub name: String,
    /// Name of the context's entry in the list `clusters` of the kubeconfig.
    cluster: String,
}

impl KubeContext {
    /// Reads the context that `source` selects. Returns `None` if the source is no kubeconfig file, or if the file
    /// lacks this context.
    pub fn read(source: &ClusterSource) -> Option<KubeContext> {
        let ClusterSource::Kubeconfig { file, context } = source else { return None };
        let kubeconfig = read_kubeconfig(file.as_deref()).ok()?;
        let name = context.clone().or(kubeconfig.current_context)?;
        let cluster = kubeconfig.contexts.into_iter().find(|named| named.name == name)?.context?.cluster;
        Some(KubeContext { name, cluster })
    }

    /// Detects a likely mix-up: returns the cluster that this context seems to be named after, such as oregon for
    /// `kind-oregon`. Returns `None` if the context also matches `name`, which is that of the cluster that uses it.
    pub fn other_namesake<'c>(&self, name: &Label, clusters: &'c [ClusterConfig]) -> Option<&'c Label> {
        let namesakes = [namesake(&self.name, clusters), namesake(&self.cluster, clusters)];
        if namesakes.contains(&Some(name)) { None } else { namesakes.into_iter().flatten().next() }
    }
}

/// Returns the entry of the kubeconfig's list `clusters` that `source` selects: address, proxy and certificate authority of
/// the API server. The result refers to no file, and contains no credentials of a user.
pub fn server_entry(source: &ClusterSource) -> Option<Value> {
    let ClusterSource::Kubeconfig { file, .. } = source else { return None };
    let context = KubeContext::read(source)?;
    let clusters = read_kubeconfig(file.as_deref()).ok()?.clusters;
    let mut server = clusters.into_iter().find(|named| named.name == context.cluster)?.cluster?;
    if let Some(file) = server.certificate_authority.take()
        && server.certificate_authority_data.is_none()
    {
        server.certificate_authority_data = Some(BASE64_STANDARD.encode(fs::read(file).ok()?));
    }
    server.extensions = None;
    serde_json::to_value(server).ok()
}

/// Returns the cluster with the longest name at the end of `text`.
fn namesake<'c>(text: &str, clusters: &'c [ClusterConfig]) -> Option<&'c Label> {
    let names = clusters.iter().map(|cluster| &cluster.name);
    names.filter(|name| ends_with_name(text, name.as_str())).max_by_key(|name| name.as_str().len())
}

/// Reports whether `text` is `name`, with or without a prefix such as `kind-` or `admin@`.
fn ends_with_name(text: &str, name: &str) -> bool {
    text.strip_suffix(name).is_some_and(|prefix| !prefix.ends_with(char::is_alphanumeric))
}

/// Returns the digest of each source with a kubeconfig. Sources whose kubeconfig is unusable are omitted. A
/// reload compares the digests, and restarts everything that uses changed credentials.
pub fn digest_kubeconfigs<'s>(sources: impl IntoIterator<Item = &'s ClusterSource>) -> KubeconfigDigests {
    // A thousand clusters may share one large file.
    let mut files: HashMap<Option<&Path>, Option<Kubeconfig>> = HashMap::new();
    let mut digests = KubeconfigDigests::new();
    for source in sources {
        let ClusterSource::Kubeconfig { file, context } = source else { continue };
        let kubeconfig = files.entry(file.as_deref()).or_insert_with(|| read_kubeconfig(file.as_deref()).ok());
        if let Some(kubeconfig) = kubeconfig
            && let Some(digest) = digest_context(kubeconfig, context.as_deref())
        {
            digests.insert(source.clone(), digest);
        }
    }
    digests
}

/// Returns the digest of a context's cluster and user, and of the file with the cluster's certificate authority.
fn digest_context(kubeconfig: &Kubeconfig, context: Option<&str>) -> Option<u64> {
    let context = context.or(kubeconfig.current_context.as_deref())?;
    let context = kubeconfig.contexts.iter().find(|named| named.name == context)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster)?.cluster.as_ref()?;
    let user = kubeconfig.auth_infos.iter().find(|named| Some(&named.name) == context.user.as_ref());
    let user = user.and_then(|named| named.auth_info.as_ref());
    let mut hasher = DefaultHasher::new();
    // Objects in a `Value` are sorted, whereas the maps in a kubeconfig have a random order.
    serde_json::to_value((cluster, user)).ok()?.to_string().hash(&mut hasher);
    // Tokens and client certificates are read again when they expire. Their rotation must not look like a decision to
    // use another cluster.
    if let Some(file) = &cluster.certificate_authority {
        fs::read(file).ok().hash(&mut hasher);
    }
    Some(hasher.finish())
}

/// Creates a runtime on which a command waits for its requests.
pub fn runtime() -> Result<tokio::runtime::Runtime, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("cannot start the runtime: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_is_named_after_the_longest_matching_cluster() {
        let clusters = ["berlin", "east-berlin", "oregon"].map(ClusterConfig::named);
        for (name, cluster, expected) in [
            ("berlin", "berlin", None),
            ("default", "default", None),
            ("oregon", "c", Some("oregon")),
            ("x", "gke_shop_us-west1_oregon", Some("oregon")),
            ("kind-east-berlin", "c", Some("east-berlin")),
            ("oregon", "berlin", None),
            ("notoregon", "oregon2", None),
        ] {
            let context = KubeContext { name: name.to_owned(), cluster: cluster.to_owned() };
            let other = context.other_namesake(&clusters[0].name, &clusters);
            assert_eq!(other.map(Label::as_str), expected, "{context:?}");
        }
    }

    #[test]
    fn the_digest_covers_the_context_and_the_certificate_authority() {
        let directory = tempfile::tempdir().unwrap();
        let [file, authority] = ["kubeconfig", "ca.crt"].map(|name| directory.path().join(name));
        let text = "
current-context: x
contexts: [{name: x, context: {cluster: a, user: a}}, {name: y, context: {cluster: b, user: b}}]
clusters: [{name: a, cluster: {server: 'https://a', certificate-authority: ca.crt}}, {name: b, cluster: {server: 'https://b'}}]
users:
- {name: a, user: {tokenFile: token}}
- {name: b, user: {exec: {command: c, env: [{name: N, value: V}, {name: M, value: V}]}}}
";
        let source = |context: Option<&str>| ClusterSource::Kubeconfig {
            file: Some(file.clone()),
            context: context.map(str::to_owned),
        };
        let sources = [source(None), source(Some("y")), source(Some("z")), ClusterSource::InCluster];
        let digests = || {
            let digests = digest_kubeconfigs(&sources);
            assert_eq!(digests.len(), 2, "only two sources have an existing context");
            [digests[&sources[0]], digests[&sources[1]]]
        };
        fs::write(&file, text).unwrap();
        fs::write(&authority, "1").unwrap();
        let [x, y] = digests();
        for _ in 0..10 {
            assert_eq!(digests(), [x, y]);
        }
        fs::write(&authority, "2").unwrap();
        let [new_x, same_y] = digests();
        assert!(new_x != x && same_y == y);
        fs::write(&file, text.replace("value: V}]", "value: W}]")).unwrap();
        let [same_x, new_y] = digests();
        assert!(same_x == new_x && new_y != y);
        fs::write(&file, text.replace("current-context: x", "current-context: y")).unwrap();
        assert_eq!(digests(), [y, y]);
    }
}
