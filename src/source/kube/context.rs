//! Contexts of kubeconfigs: the clusters that their names refer to.

use ::kube::config::Kubeconfig;
use signpost_core::model::Label;
use signpost_core::settings::{ClusterConfig, ClusterSource};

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
        let kubeconfig = Kubeconfig::read_from(file).ok()?;
        let name = context.clone().or(kubeconfig.current_context)?;
        let cluster = kubeconfig.contexts.into_iter().find(|named| named.name == name)?.context?.cluster;
        Some(KubeContext { name, cluster })
    }

    /// Returns another cluster whose name this context has, such as oregon for `kind-oregon`. Returns `None` if the
    /// context also has the name `own`.
    pub fn other_namesake<'c>(&self, own: &Label, clusters: &'c [ClusterConfig]) -> Option<&'c Label> {
        let namesakes = [&self.name, &self.cluster].map(|text| {
            let names = clusters.iter().map(|cluster| &cluster.name);
            names.filter(|name| ends_with_name(text, name.as_str())).max_by_key(|name| name.as_str().len())
        });
        if namesakes.contains(&Some(own)) { None } else { namesakes.into_iter().flatten().next() }
    }
}

/// Reports whether `text` is `name`, with or without a prefix such as `kind-` or `admin@`.
fn ends_with_name(text: &str, name: &str) -> bool {
    text.strip_suffix(name).is_some_and(|prefix| !prefix.ends_with(char::is_alphanumeric))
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
}
