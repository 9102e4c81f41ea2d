//! Hostnames of one cluster. Each cluster has its own limit and its own queue of lookups, so that none of them delays
//! or displaces the hostnames of others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::model::{FederatedKey, Moment};

/// Maximum number of different hostnames of one cluster that are resolved.
pub const MAX_HOSTNAMES_PER_CLUSTER: usize = 5_000;

type BalancerNameServices = BTreeMap<Arc<str>, BTreeSet<FederatedKey>>;

/// Hostnames of one cluster with the services that have them, and their lookups.
#[derive(Default)]
pub struct ClusterBalancerNames {
    resolved: BalancerNameServices,
    /// Hostnames beyond [`MAX_HOSTNAMES_PER_CLUSTER`]. They are resolved when others disappear.
    omitted: BalancerNameServices,
    /// Times of the next lookups.
    pub due: BTreeSet<(Moment, Arc<str>)>,
    /// Number of running lookups.
    pub running: usize,
    /// Number of hostnames whose last lookup failed for at least one family.
    pub unresolved: usize,
    /// [`MAX_HOSTNAMES_PER_CLUSTER`] was exceeded and this was logged.
    pub limit_logged: bool,
}

/// Effect of [`ClusterBalancerNames::add`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Added {
    /// The cluster has this hostname now, and must be added to its users.
    New,
    /// Another service of the cluster has the same hostname.
    Known,
    /// The limit is reached.
    Omitted,
}

impl ClusterBalancerNames {
    pub fn add(&mut self, hostname: &Arc<str>, service: &FederatedKey) -> Added {
        let (list, added) = match self.resolved.contains_key(hostname) {
            true => (&mut self.resolved, Added::Known),
            false if self.resolved.len() < MAX_HOSTNAMES_PER_CLUSTER => (&mut self.resolved, Added::New),
            false => (&mut self.omitted, Added::Omitted),
        };
        list.entry(hostname.clone()).or_default().insert(service.clone());
        if added != Added::Omitted
            && let Some(services) = self.omitted.remove(hostname)
        {
            self.resolved.entry(hostname.clone()).or_default().extend(services);
        }
        added
    }

    /// Removes the hostname of a service. Returns true if it was resolved, and no other service of the cluster has it.
    pub fn remove(&mut self, hostname: &str, service: &FederatedKey) -> bool {
        remove_from(&mut self.omitted, hostname, service);
        remove_from(&mut self.resolved, hostname, service)
    }

    /// Moves a hostname that was omitted to the resolved ones, if the limit allows this. Returns the hostname.
    pub fn include_omitted(&mut self) -> Option<Arc<str>> {
        if self.resolved.len() >= MAX_HOSTNAMES_PER_CLUSTER {
            return None;
        }
        let (hostname, services) = self.omitted.pop_first()?;
        self.resolved.insert(hostname.clone(), services);
        Some(hostname)
    }

    /// Returns the services with a hostname, except if it is omitted.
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

/// Returns true if the list no longer contains the hostname because of this call.
fn remove_from(list: &mut BalancerNameServices, hostname: &str, service: &FederatedKey) -> bool {
    let Some(services) = list.get_mut(hostname) else { return false };
    services.remove(service);
    services.is_empty() && list.remove(hostname).is_some()
}
