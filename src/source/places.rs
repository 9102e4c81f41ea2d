//! Regions and availability zones of clusters, as found in the labels of their nodes.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use signpost_core::model::{ClusterPlace, Label};
use signpost_core::settings::ClusterConfig;
use tokio::sync::Notify;

/// Regions and availability zones that the sources found, by cluster name. They apply to clusters whose
/// configuration states none.
#[derive(Debug, Default)]
pub struct DiscoveredPlaces {
    places: Mutex<BTreeMap<Label, ClusterPlace>>,
    /// Notification that the region or availability zones of a cluster have changed.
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
