//! Regions and availability zones of clusters, as found in the labels of their nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use signpost_core::model::{ClusterPlace, Label};
use signpost_core::settings::ClusterConfig;
use tokio::sync::Notify;

/// Regions and availability zones that the sources found, by cluster name. They apply to clusters whose
/// configuration states none.
#[derive(Debug, Default)]
pub struct DiscoveredPlaces {
    places: Mutex<BTreeMap<Label, ClusterPlace>>,
    /// Clusters whose source is about to read the nodes for the first time.
    pending: Mutex<BTreeSet<Label>>,
    /// Notification that the region or availability zones of a cluster have changed, or are no longer pending.
    pub changed: Notify,
}

impl DiscoveredPlaces {
    /// Sets the region and availability zones of a cluster. Reports whether they have changed.
    pub fn set(&self, cluster: &Label, place: ClusterPlace) -> bool {
        let mut places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
        let has_changed = places.get(cluster) != Some(&place);
        if has_changed {
            places.insert(cluster.clone(), place);
            self.changed.notify_one();
        }
        has_changed
    }

    /// Announces that the nodes of a cluster are about to be read. The start of the server waits for the result.
    pub fn begin_pending(&self, cluster: &Label) {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner).insert(cluster.clone());
    }

    /// Ends the wait for the nodes of a cluster: its place is [set](Self::set), or its API server does not list them.
    pub fn end_pending(&self, cluster: &Label) {
        if self.pending.lock().unwrap_or_else(PoisonError::into_inner).remove(cluster) {
            self.changed.notify_one();
        }
    }

    pub fn is_pending(&self, cluster: &Label) -> bool {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner).contains(cluster)
    }

    /// Copies the regions and availability zones into the configuration. Reports whether anything has
    /// changed.
    pub fn apply_to(&self, clusters: &mut [ClusterConfig]) -> bool {
        let places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changed = false;
        for cluster in clusters.iter_mut().filter(|cluster| cluster.location_from_nodes) {
            let Some(ClusterPlace { region, availability_zones }) = places.get(&cluster.name) else { continue };
            if (&cluster.region, &cluster.availability_zones) != (region, availability_zones) {
                cluster.region.clone_from(region);
                cluster.availability_zones.clone_from(availability_zones);
                changed = true;
            }
        }
        changed
    }
}
