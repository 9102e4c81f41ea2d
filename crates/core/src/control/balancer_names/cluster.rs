//! Hostnames of one cluster. Each cluster has its own limit and its own queue of lookups, so that none of them delays
//! or displaces the hostnames of others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::model::{FederatedKey, Moment};

/// Maximum number of different load balancer hostnames per cluster that are resolved to addresses.
pub const MAX_HOSTNAMES_PER_CLUSTER: usize = 5_000;

type BalancerNameServices = BTreeMap<Arc<str>, BTreeSet<FederatedKey>>;

/// Load balancer hostnames of one cluster, with the services that use them and the state of their DNS lookups.
#[derive(Default)]
pub struct ClusterBalancerNames {
    resolved: BalancerNameServices,
    /// Hostnames beyond [`MAX_HOSTNAMES_PER_CLUSTER`]. They are resolved when others disappear.
    omitted: BalancerNameServices,
    /// Time of the next DNS lookup of each load balancer hostname.
    pub due: BTreeSet<(Moment, Arc<str>)>,
    /// Number of running lookups.
    pub running: usize,
    /// Number of hostnames whose last lookup failed for at least one family.
    pub unresolved: usize,
    /// True once it was logged that the cluster exceeds [`MAX_HOSTNAMES_PER_CLUSTER`].
    pub limit_logged: bool,
}

/// Effect of [`ClusterBalancerNames::add`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Added {
    /// The hostname is new in this cluster. The caller must register the cluster as one of the hostname's users.
    New,
    /// Another service of the cluster has the same hostname.
    Known,
    /// The hostname is not resolved, because the cluster has reached its limit of hostnames.
    Omitted,
}

impl ClusterBalancerNames {
    /// Records that `service` uses `hostname`.
    pub fn add(&mut self, hostname: &Arc<str>, service: &FederatedKey) -> Added {
        let is_known = self.resolved.contains_key(hostname);
        if !is_known && self.resolved.len() >= MAX_HOSTNAMES_PER_CLUSTER {
            self.omitted.entry(hostname.clone()).or_default().insert(service.clone());
            return Added::Omitted;
        }
        let services = self.resolved.entry(hostname.clone()).or_default();
        services.insert(service.clone());
        // Other services may have asked for the hostname while there was no room for it.
        if let Some(waiting) = self.omitted.remove(hostname) {
            services.extend(waiting);
        }
        if is_known { Added::Known } else { Added::New }
    }

    /// Records that `service` no longer uses `hostname`. Returns true if it was the last user of a resolved hostname.
    pub fn remove(&mut self, hostname: &str, service: &FederatedKey) -> bool {
        remove_from(&mut self.omitted, hostname, service);
        remove_from(&mut self.resolved, hostname, service)
    }

    /// Moves one hostname that was over the cluster's limit to those that are resolved, if there is room, and returns it.
    pub fn include_omitted(&mut self) -> Option<Arc<str>> {
        if self.resolved.len() >= MAX_HOSTNAMES_PER_CLUSTER {
            return None;
        }
        let (hostname, services) = self.omitted.pop_first()?;
        self.resolved.insert(hostname.clone(), services);
        Some(hostname)
    }

    /// Returns the services that use `hostname`; none if the hostname exceeds the cluster's limit and is not resolved.
    pub fn services(&self, hostname: &str) -> impl Iterator<Item = &FederatedKey> {
        self.resolved.get(hostname).into_iter().flatten()
    }

    pub fn omitted_count(&self) -> usize {
        self.omitted.len()
    }

    pub fn is_unused(&self) -> bool {
        self.resolved.is_empty() && self.omitted.is_empty() && self.running == 0
    }
}

/// Removes `service` from the users of `hostname`. Returns true if it was the last one, which removes the hostname.
fn remove_from(list: &mut BalancerNameServices, hostname: &str, service: &FederatedKey) -> bool {
    let Some(services) = list.get_mut(hostname) else { return false };
    services.remove(service);
    let was_last = services.is_empty();
    if was_last {
        list.remove(hostname);
    }
    was_last
}
