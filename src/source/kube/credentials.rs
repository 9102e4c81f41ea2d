//! Digests of kubeconfigs. A reload compares them, and restarts everything that uses changed credentials.

use std::collections::HashMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

use ::kube::config::Kubeconfig;
use signpost_core::settings::{ClusterSource, KubeconfigDigests};

/// Returns the digest of each source with a kubeconfig. Sources whose kubeconfig is unusable are omitted.
pub fn digest_kubeconfigs<'s>(sources: impl IntoIterator<Item = &'s ClusterSource>) -> KubeconfigDigests {
    // A thousand clusters may share one large file.
    let mut files: HashMap<&Path, Option<Kubeconfig>> = HashMap::new();
    let mut digests = KubeconfigDigests::new();
    for source in sources {
        let ClusterSource::Kubeconfig { file, context } = source else { continue };
        let kubeconfig = files.entry(file).or_insert_with(|| Kubeconfig::read_from(file).ok());
        let digest = kubeconfig.as_ref().and_then(|kubeconfig| digest_context(kubeconfig, context.as_deref()));
        digests.extend(digest.map(|digest| (source.clone(), digest)));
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

#[cfg(test)]
mod tests {
    use super::*;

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
            file: file.clone(),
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
