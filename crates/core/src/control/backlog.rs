//! Services changed by long lists that wait for compilation.

use std::collections::VecDeque;

use crate::model::{ClusterId, FederatedKey};

/// Queue of services whose entries in the record table have to be rebuilt (compiled). Clusters that sync at the same time
/// mostly have the same services: each entry is rebuilt only once, with the state of all clusters.
#[derive(Default)]
pub struct Backlog {
    lists: VecDeque<PendingList>,
}

struct PendingList {
    /// Services whose table entries are outdated, sorted and unique. Those still pending in an earlier list are left out.
    services: Vec<FederatedKey>,
    /// Number of `services` that `next_services` has already returned, so that their table entries get rebuilt.
    taken: usize,
    /// Cluster that counts as synced as soon as the table entries of all these services are rebuilt.
    synced: Option<ClusterId>,
}

impl PendingList {
    fn rest(&self) -> &[FederatedKey] {
        &self.services[self.taken..]
    }
}

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Returns the number of queued lists of services whose table entries are not all rebuilt yet.
    pub fn len(&self) -> usize {
        self.lists.len()
    }

    /// Queues `services` (sorted and unique) for a rebuild of their entries in the record table. `synced` is a cluster that
    /// counts as synced once this rebuild is complete.
    pub fn add(&mut self, mut services: Vec<FederatedKey>, synced: Option<ClusterId>) {
        for list in &self.lists {
            // Both lists are sorted, so one pass removes the services that are still pending in the earlier list.
            let mut rest = list.rest();
            services.retain(|key| {
                let before = rest.iter().take_while(|pending| *pending < key).count();
                rest = &rest[before..];
                rest.first() != Some(key)
            });
        }
        // A repeated change leaves few of its services.
        services.shrink_to_fit();
        self.lists.push_back(PendingList { services, taken: 0, synced });
    }

    /// Returns the next services whose table entries have to be rebuilt, at most `count`. The result is empty at the end of
    /// a queued list, until [`finished`](Backlog::finished) has removed that list.
    pub fn next_services(&mut self, count: usize) -> &[FederatedKey] {
        let Some(list) = self.lists.front_mut() else { return &[] };
        let from = list.taken;
        list.taken = list.services.len().min(from + count);
        &list.services[from..list.taken]
    }

    /// Removes finished lists and returns the clusters that are now synced. Call it after rebuilding all taken services.
    pub fn finished(&mut self) -> Vec<ClusterId> {
        let mut synced = Vec::new();
        while let Some(list) = self.lists.pop_front_if(|list| list.rest().is_empty()) {
            synced.extend(list.synced);
        }
        synced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(numbers: impl IntoIterator<Item = u32>) -> Vec<FederatedKey> {
        numbers.into_iter().map(|n| format!("ns/s{n:03}").parse().unwrap()).collect()
    }

    #[test]
    fn a_service_is_compiled_once_and_its_cluster_syncs_after_its_last_service() {
        let mut backlog = Backlog::default();
        assert!(backlog.is_empty());
        backlog.add(keys(0..10), Some(ClusterId(0)));
        assert_eq!(backlog.next_services(4), keys(0..4));
        assert_eq!(backlog.finished(), []);
        // Services 1 to 3 were already compiled without the new cluster. The others are still pending.
        backlog.add(keys([1, 2, 3, 4, 9, 10]), Some(ClusterId(1)));
        backlog.add(keys(3..12), None);
        backlog.add(keys(5..8), Some(ClusterId(2)));
        assert_eq!(backlog.next_services(100), keys(4..10));
        assert_eq!(backlog.finished(), [ClusterId(0)]);
        assert_eq!(backlog.next_services(3), keys(1..4));
        assert_eq!(backlog.finished(), []);
        assert_eq!(backlog.next_services(3), keys([10]));
        assert_eq!(backlog.finished(), [ClusterId(1)]);
        // Service 10 is not pending any longer, so it is compiled again.
        backlog.add(keys(10..12), Some(ClusterId(3)));
        assert_eq!(backlog.next_services(3), keys([11]));
        // An earlier list contained all services of the third cluster.
        assert_eq!(backlog.finished(), [ClusterId(2)]);
        assert_eq!(backlog.next_services(3), keys([10]));
        assert_eq!(backlog.finished(), [ClusterId(3)]);
        assert!(backlog.is_empty());
        assert_eq!(backlog.next_services(3), []);
    }
}
