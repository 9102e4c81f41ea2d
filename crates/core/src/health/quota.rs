//! Limit on the probed addresses of each peer.
//!
//! The size of a peer's objects does not bound its probes: one annotation of a Gateway adds a probe for each of its host
//! names and addresses.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{FederatedKey, Label};
use crate::settings::{ClusterConfig, Config};

/// Bytes of `limits.memoryPerPeer` that permit one probed address. It needs 1.8 KiB, so probes can add almost half as much.
const BUDGET_PER_ADDRESS: usize = 4096;
/// Maximum number of a cluster's names that one call of [`ProbeQuotas::take_retries`] returns.
const RETRIES_PER_TURN: usize = 256;

/// Use of the limit by each cluster that has probed addresses.
#[derive(Debug, Default)]
pub struct ProbeQuotas(BTreeMap<Label, ProbeQuota>);

#[derive(Debug, Default)]
struct ProbeQuota {
    addresses: usize,
    /// Names with an address that is not probed because of the limit.
    unprobed: BTreeSet<FederatedKey>,
}

impl ProbeQuotas {
    pub fn add_address(&mut self, cluster: &Label) {
        self.0.entry(cluster.clone()).or_default().addresses += 1;
    }

    pub fn remove_address(&mut self, cluster: &Label) {
        self.0.get_mut(cluster).expect("the address was added").addresses -= 1;
    }

    /// Reports whether `name` may get a further probed address in `cluster`, and remembers the name if not.
    pub fn admit(&mut self, name: &FederatedKey, cluster: &ClusterConfig, config: &Config) -> bool {
        let Some(quota) = self.0.get_mut(&cluster.name) else { return true };
        let has_room = quota.addresses < limit(cluster, config);
        if !has_room {
            quota.unprobed.insert(name.clone());
        }
        has_room
    }

    /// Forgets that `name` lacks probes, before its addresses are set again.
    pub fn forget(&mut self, name: &FederatedKey) {
        for quota in self.0.values_mut() {
            quota.unprobed.remove(name);
        }
    }

    /// Returns names that lack probes although their cluster has room again. They must be compiled again.
    pub fn take_retries(&mut self, config: &Config) -> Vec<FederatedKey> {
        let mut names = Vec::new();
        for (name, quota) in self.0.iter_mut().filter(|(_, quota)| !quota.unprobed.is_empty()) {
            let limit = config.find_cluster(name).map_or(usize::MAX, |(_, cluster)| limit(cluster, config));
            let room = limit.saturating_sub(quota.addresses).min(RETRIES_PER_TURN);
            names.extend(std::iter::from_fn(|| quota.unprobed.pop_first()).take(room));
        }
        names
    }

    /// Returns the number of names that lack probes in `cluster`.
    pub fn unprobed_names(&self, cluster: &Label) -> usize {
        self.0.get(cluster).map_or(0, |quota| quota.unprobed.len())
    }
}

fn limit(cluster: &ClusterConfig, config: &Config) -> usize {
    if cluster.source.peer().is_some() { config.limits.memory_per_peer / BUDGET_PER_ADDRESS } else { usize::MAX }
}
