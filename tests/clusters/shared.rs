//! API servers for tests that do not interrupt them, and that write only ConfigMaps and Leases in the namespace `signpost`.

use signpost_testkit::cluster::{Cluster, Controllers};
use signpost_testkit::shared::{FixtureGuard, SharedFixture};

static CLUSTERS: SharedFixture<[Cluster; 2]> =
    SharedFixture::new(|| ["cluster-1", "cluster-2"].map(|name| Cluster::start_with(name, Controllers::None)));

/// Returns two clusters without the objects of earlier tests.
pub fn two_clusters() -> FixtureGuard<[Cluster; 2]> {
    let clusters = CLUSTERS.lock();
    for cluster in clusters.iter() {
        cluster.kubectl(&["-n", "signpost", "delete", "configmaps,leases", "--all"]);
    }
    clusters
}
