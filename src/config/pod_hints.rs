//! Keys of a configuration file with which commands find its instances in the clusters.

use std::path::Path;

use signpost_core::model::Label;
use signpost_core::settings::document::Key;
use signpost_core::settings::values::zone_name;

use super::{ConfigErrors, load_with};

/// Names in a configuration file, which may refer to files that only pods have.
#[derive(Debug, Default)]
pub struct PodHints {
    /// True if the file has `chart`, or if it works only in a pod and names no admin address.
    pub is_for_pods: bool,
    pub clusters: Vec<Label>,
    /// Names of the zones that distinguish this federation from others, with the final dot.
    pub zones: Vec<String>,
    pub namespace: Option<Label>,
}

impl PodHints {
    /// Reads the file at `path` without checking its other keys.
    pub fn load(path: &Path) -> Result<PodHints, ConfigErrors> {
        load_with(path, PodHints::read)
    }

    fn read(at: &Key<'_>) -> PodHints {
        let clusters = at.key("clusters").list(usize::MAX, "clusters");
        let zones = at.key("zones").list(usize::MAX, "zones");
        let admin = Some(at.key("admin")).filter(Key::is_mapping);
        for mapping in clusters.iter().chain(&zones).chain(&admin).chain([at]) {
            // This marks all keys as read, so that none is reported as unknown.
            mapping.entries();
        }

        let zones = zones.iter().filter(|zone| !matches!(zone.key("schema").text(), Some("mcs" | "static")));
        PodHints {
            is_for_pods: at.key("chart").is_set()
                || (clusters.iter().any(|cluster| needs_pod(cluster, at))
                    && admin.is_none_or(|admin| !admin.key("address").is_set())),
            clusters: clusters.iter().filter_map(|cluster| Label::parse(cluster.key("name").text()?).ok()).collect(),
            zones: zones.filter_map(|zone| Some(zone_name(zone.key("name").text()?).ok()?.to_string())).collect(),
            namespace: at.key("namespace").parse(Label::parse),
        }
    }
}

/// Reports whether only a pod can read `cluster`, which is an entry of `clusters` in the file `root`. That is the case with
/// `inCluster`, and for a peer if the file leaves the section `peering` to the chart.
fn needs_pod(cluster: &Key<'_>, root: &Key<'_>) -> bool {
    let is_peer = cluster.key("peer").is_set() && !cluster.key("kubeconfig").is_set();
    (is_peer && !root.key("peering").is_set()) || cluster.key("inCluster").flag() == Some(true)
}
