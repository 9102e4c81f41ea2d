//! Hostnames of load balancers that have no addresses in their status: they are resolved in the background,
//! and answers contain the resolved addresses.
//!
//! The last IPv4 and IPv6 addresses are kept separately, each until a lookup returns others. A resolver failure
//! or a name that is missing for a moment removes nothing from answers.
//!
//! Clusters do not affect each other: each has its own limit of hostnames, and the cluster with the fewest running
//! lookups starts the next one. A hostname of several clusters counts for each of them, but is resolved only once.

mod cluster;
mod lookup;

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Added, ClusterBalancerNames, MAX_HOSTNAMES_PER_CLUSTER};
use tracing::{info, warn};

pub use self::lookup::{FamilyResult, Lookup, LookupError, LookupResult, ResolvedAddresses, ResolvedHostnames};
use crate::model::{ClusterBackend, FederatedKey, Label, Moment};
use crate::random::Random;
use crate::settings::Config;

/// Maximum number of simultaneous lookups. A cluster without a running lookup may always start one.
const MAX_CONCURRENT_LOOKUPS: usize = 32;
/// Maximum number of addresses of one hostname and family. Some resolvers refuse longer answers.
pub const MAX_RESOLVED_ADDRESSES: usize = 100;
/// Maximum number of unresolved hostnames of one cluster that are logged. The metrics count all of them.
const MAX_LOGGED_HOSTNAMES: usize = 100;
/// Names of the address families in the log, in the order of [`LookupResult`].
const FAMILIES: [&str; 2] = ["ipv4", "ipv6"];
/// Minimum and maximum time in seconds until a hostname is looked up again, whatever its TTL.
pub const MIN_LOOKUP_TTL: u32 = 5;
const MAX_LOOKUP_TTL: u32 = 3_600;
/// Time until the next lookup after a failure. It doubles with each further failure, up to the maximum.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(5);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Resolver state for the load balancer hostnames of all services: their addresses and next lookup times.
pub struct BalancerNameTracker {
    /// Names of the clusters in the order of the configuration.
    cluster_names: Vec<Label>,
    hostnames: HashMap<Arc<str>, BalancerNameState>,
    /// Load balancer hostnames of each service that has any, as pairs of cluster name and hostname.
    services: HashMap<FederatedKey, Vec<(Label, Arc<str>)>>,
    /// Load balancer hostnames and their lookups, by cluster name. Clusters without hostnames have no entry.
    clusters: HashMap<Label, ClusterBalancerNames>,
    /// Number of running lookups.
    running: usize,
    /// Number of hostnames whose last lookup failed for at least one family.
    unresolved: usize,
    /// Number of failed DNS lookups for IPv4 and for IPv6 since the process started.
    failed_lookups: [u64; 2],
    /// Random generator that picks the addresses to keep if a hostname has more than [`MAX_RESOLVED_ADDRESSES`].
    random: Random,
    /// False if the TTL of a lookup does not limit that of records. It counts down in the resolver's cache, so
    /// `signpost publish` would write a new TTL after each lookup.
    limits_ttl: bool,
}

#[derive(Default)]
struct BalancerNameState {
    /// IPv4 and IPv6 addresses.
    families: [FamilyState; 2],
    /// Clusters that have this hostname.
    clusters: BTreeSet<Label>,
    /// Time of the next DNS lookup. `None` while a lookup runs.
    due: Option<Moment>,
    /// True if some services that use this hostname have not received its addresses yet, because their cluster had too many
    /// hostnames. The next lookup then updates the services even if the addresses are unchanged.
    has_late_services: bool,
    /// [`MAX_RESOLVED_ADDRESSES`] was exceeded and this was logged.
    limit_logged: bool,
}

#[derive(Default)]
struct FamilyState {
    /// Last addresses that a lookup returned.
    resolved: ResolvedAddresses,
    /// Number of failed lookups since the last success.
    failures: u32,
}

impl BalancerNameState {
    fn is_unresolved(&self) -> bool {
        self.families.iter().any(|family| family.failures > 0)
    }

    fn has_addresses(&self) -> bool {
        self.resolved().next().is_some()
    }

    /// Returns the hostname's resolved IPv4 addresses and IPv6 addresses as one item each, omitting an empty family.
    fn resolved(&self) -> impl Iterator<Item = &ResolvedAddresses> {
        self.families.iter().map(|family| &family.resolved).filter(|resolved| !resolved.addresses.is_empty())
    }
}

impl BalancerNameTracker {
    pub fn new(config: &Config, seed: u64) -> BalancerNameTracker {
        BalancerNameTracker {
            cluster_names: config.cluster_names(),
            hostnames: HashMap::new(),
            services: HashMap::new(),
            clusters: HashMap::new(),
            running: 0,
            unresolved: 0,
            failed_lookups: [0; 2],
            random: Random::new(seed),
            limits_ttl: !config.is_publishing,
        }
    }

    /// Applies a new configuration and keeps all resolved addresses.
    pub fn reconfigure(&mut self, config: &Config) {
        self.cluster_names = config.cluster_names();
    }

    /// Looks up all hostnames again, because other resolvers may lead to other results.
    pub fn look_up_all(&mut self, now: Moment) {
        for hostname in self.hostnames.keys().cloned().collect::<Vec<_>>() {
            self.set_due(&hostname, Some(now));
        }
    }

    /// Moves the next DNS lookup of `hostname` to `due` (`None`: no lookup) in the queue of each cluster that uses it.
    fn set_due(&mut self, hostname: &Arc<str>, due: Option<Moment>) {
        let Some(state) = self.hostnames.get_mut(hostname) else { return };
        let before = std::mem::replace(&mut state.due, due);
        for cluster in &state.clusters {
            let Some(cluster) = self.clusters.get_mut(cluster) else { continue };
            if let Some(at) = before {
                cluster.due.remove(&(at, hostname.clone()));
            }
            if let Some(at) = due {
                cluster.due.insert((at, hostname.clone()));
            }
        }
    }

    /// Adds to each backend the addresses to which its load balancer hostnames resolve. The TTL of the lookup limits the
    /// TTL of the answers.
    pub fn add_addresses(&self, backends: &mut [ClusterBackend]) {
        for backend in backends {
            for hostname in &backend.hostnames {
                for resolved in self.resolved(&self.cluster_names[backend.cluster.index()], hostname) {
                    backend.ingress.extend(&resolved.addresses);
                    if self.limits_ttl {
                        backend.max_ttl = Some(backend.max_ttl.map_or(resolved.ttl, |ttl| ttl.min(resolved.ttl)));
                    }
                }
            }
        }
    }

    /// Returns the resolved addresses of a load balancer hostname, one item per address family. There are none if the
    /// hostname exceeds the limit of hostnames of `cluster`.
    fn resolved(&self, cluster: &Label, hostname: &str) -> impl Iterator<Item = &ResolvedAddresses> {
        let state = self.hostnames.get(hostname).filter(|state| state.clusters.contains(cluster));
        state.into_iter().flat_map(BalancerNameState::resolved)
    }

    /// Returns the hostnames of a service that have no address yet. The flag is true if a lookup has failed, and false
    /// before the first result.
    pub fn without_addresses(&self, key: &FederatedKey) -> impl Iterator<Item = (&str, bool)> {
        self.services.get(key).into_iter().flatten().filter_map(|(_, hostname)| {
            let state = self.hostnames.get(hostname).filter(|state| !state.has_addresses())?;
            Some((&**hostname, state.is_unresolved()))
        })
    }

    /// Returns the hostname of the backend that resolves to `address`.
    pub fn hostname_of(&self, backend: &ClusterBackend, address: IpAddr) -> Option<Arc<str>> {
        let cluster = &self.cluster_names[backend.cluster.index()];
        for hostname in &backend.hostnames {
            if self.resolved(cluster, hostname).any(|resolved| resolved.addresses.binary_search(&address).is_ok()) {
                return Some(hostname.clone());
            }
        }
        None
    }

    /// Returns the addresses of a cluster's hostnames, for its snapshot.
    pub fn resolved_in(&self, cluster: &Label) -> ResolvedHostnames {
        let mut saved = ResolvedHostnames::new();
        for (hostname, state) in self.hostnames.iter().filter(|(_, state)| state.clusters.contains(cluster)) {
            saved.insert(hostname.to_string(), state.families.each_ref().map(|family| family.resolved.clone()));
        }
        saved
    }

    /// Uses the addresses from a snapshot for the hostnames that have none yet. Returns the services that change.
    pub fn restore(&mut self, saved: ResolvedHostnames) -> Vec<FederatedKey> {
        let mut services = BTreeSet::new();
        for (hostname, resolved) in saved {
            let state = self.hostnames.get_mut(hostname.as_str()).filter(|state| !state.has_addresses());
            let Some(state) = state else { continue };
            for (family, resolved) in state.families.iter_mut().zip(resolved) {
                family.resolved = resolved;
            }
            let clusters = state.clusters.iter().filter_map(|name| self.clusters.get(name));
            services.extend(clusters.flat_map(|cluster| cluster.services(&hostname)).cloned());
        }
        services.into_iter().collect()
    }

    /// Returns the services whose load balancers have hostnames that need DNS lookups.
    pub fn services(&self) -> impl Iterator<Item = &FederatedKey> {
        self.services.keys()
    }

    /// Replaces the hostnames of a service with those of `backends`.
    pub fn set_hostnames(&mut self, key: &FederatedKey, backends: &[ClusterBackend], now: Moment) {
        // Answers do not contain backends that are not exported.
        let exported = backends.iter().filter(|backend| backend.exported || backend.export_created_at.is_some());
        let mut needed: Vec<(Label, Arc<str>)> = Vec::new();
        for backend in exported {
            for hostname in &backend.hostnames {
                needed.push((self.cluster_names[backend.cluster.index()].clone(), hostname.clone()));
            }
        }
        if needed.is_empty() && !self.services.contains_key(key) {
            return;
        }
        needed.sort();
        needed.dedup();

        let before = if needed.is_empty() {
            self.services.remove(key)
        } else {
            self.services.insert(key.clone(), needed.clone())
        };
        let before = before.unwrap_or_default();
        let removed: Vec<_> = before.iter().filter(|old| needed.binary_search(old).is_err()).collect();
        for (cluster, hostname) in &removed {
            self.remove_service(cluster, hostname, key);
        }
        for (cluster, hostname) in needed.iter().filter(|new| before.binary_search(new).is_err()) {
            self.add_service(cluster, hostname, key, now);
        }
        // The service's own new hostnames come first, because clients use them already.
        for (cluster, _) in &removed {
            self.include_omitted(cluster, now);
        }
    }

    /// Records that the service `key` uses `hostname` in the cluster `name`.
    fn add_service(&mut self, name: &Label, hostname: &Arc<str>, key: &FederatedKey, now: Moment) {
        let cluster = self.clusters.entry(name.clone()).or_default();
        match cluster.add(hostname, key) {
            Added::Known => {}
            Added::Omitted => {
                if !cluster.limit_logged {
                    cluster.limit_logged = true;
                    let limit = MAX_HOSTNAMES_PER_CLUSTER;
                    warn!(
                        cluster = %name, service = %key, %hostname, limit,
                        "too many load balancer hostnames in this cluster, not resolving further ones"
                    );
                }
            }
            Added::New => self.add_cluster(name, hostname, now),
        }
    }

    /// Records that the cluster `name` uses a load balancer hostname. A new hostname is looked up at once.
    fn add_cluster(&mut self, name: &Label, hostname: &Arc<str>, now: Moment) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        if let Some(state) = self.hostnames.get_mut(hostname) {
            state.clusters.insert(name.clone());
            cluster.unresolved += usize::from(state.is_unresolved());
            if let Some(at) = state.due {
                cluster.due.insert((at, hostname.clone()));
            }
            return;
        }
        let state = BalancerNameState { clusters: BTreeSet::from([name.clone()]), ..BalancerNameState::default() };
        self.hostnames.insert(hostname.clone(), state);
        self.set_due(hostname, Some(now));
    }

    /// Records that the service `key` no longer uses `hostname` in the cluster `name`. A hostname without users is
    /// forgotten.
    fn remove_service(&mut self, name: &Label, hostname: &Arc<str>, key: &FederatedKey) {
        let Some(cluster) = self.clusters.get_mut(name) else { return };
        let was_last_user = cluster.remove(hostname, key);
        if was_last_user && let Some(state) = self.hostnames.get_mut(hostname) {
            state.clusters.remove(name);
            cluster.unresolved -= usize::from(state.is_unresolved());
            if let Some(at) = state.due {
                cluster.due.remove(&(at, hostname.clone()));
            }
            if state.clusters.is_empty() {
                self.unresolved -= usize::from(state.is_unresolved());
                self.hostnames.remove(hostname);
            }
        }
        self.forget_if_unused(name);
    }

    fn forget_if_unused(&mut self, name: &Label) {
        if self.clusters.get(name).is_some_and(ClusterBalancerNames::is_unused) {
            self.clusters.remove(name);
        }
    }

    /// Starts to resolve hostnames that were skipped because the cluster `name` had too many, as far as there is room now.
    fn include_omitted(&mut self, name: &Label, now: Moment) {
        while let Some(hostname) = self.clusters.get_mut(name).and_then(ClusterBalancerNames::include_omitted) {
            self.add_cluster(name, &hostname, now);
            // If another cluster has the hostname too, the next lookup may find the addresses unchanged.
            let Some(state) = self.hostnames.get_mut(&hostname) else { continue };
            let has_addresses = state.has_addresses();
            state.has_late_services = has_addresses;
            if has_addresses && state.due.is_some() {
                self.set_due(&hostname, Some(now));
            }
        }
    }

    /// Returns how many load balancer hostnames of `cluster` are not looked up, because it exceeds the limit of hostnames.
    pub fn omitted_count(&self, cluster: &Label) -> usize {
        self.clusters.get(cluster).map_or(0, ClusterBalancerNames::omitted_count)
    }

    /// Returns the number of hostnames whose last lookup failed for at least one family.
    pub fn unresolved_count(&self) -> usize {
        self.unresolved
    }

    /// Returns the number of failed DNS lookups for IPv4 and for IPv6 since the process started.
    pub fn failed_lookups(&self) -> [u64; 2] {
        self.failed_lookups
    }

    /// Returns the lookups that have to start now.
    pub fn tick(&mut self, now: Moment) -> Vec<Lookup> {
        let mut started = Vec::new();
        while let Some((name, hostname)) = self.next_lookup(now) {
            self.set_due(&hostname, None);
            if let Some(cluster) = self.clusters.get_mut(&name) {
                cluster.running += 1;
            }
            self.running += 1;
            started.push(Lookup { hostname, cluster: name });
        }
        started
    }

    /// Returns cluster and hostname of the next due lookup. The cluster with the fewest running lookups comes first.
    fn next_lookup(&self, now: Moment) -> Option<(Label, Arc<str>)> {
        let next = self.startable_clusters().filter_map(|(name, cluster)| {
            let (at, hostname) = cluster.due.first().filter(|(at, _)| *at <= now)?;
            Some((cluster.running, *at, name, hostname))
        });
        next.min().map(|(_, _, name, hostname)| (name.clone(), hostname.clone()))
    }

    /// Returns the clusters that may start a DNS lookup now. Once `MAX_CONCURRENT_LOOKUPS` are running, only clusters
    /// without a running lookup may start one.
    fn startable_clusters(&self) -> impl Iterator<Item = (&Label, &ClusterBalancerNames)> {
        let is_full = self.running >= MAX_CONCURRENT_LOOKUPS;
        self.clusters.iter().filter(move |(_, cluster)| !is_full || cluster.running == 0)
    }

    /// Returns the time at which [`tick`](BalancerNameTracker::tick) has to be called next.
    pub fn next_deadline(&self) -> Option<Moment> {
        // The other clusters wait for an answer.
        self.startable_clusters().filter_map(|(_, cluster)| cluster.due.first()).map(|(at, _)| *at).min()
    }

    /// Records the `answer` of a finished DNS lookup of a load balancer. Returns the services whose addresses change.
    pub fn finish_lookup(&mut self, lookup: &Lookup, answer: LookupResult, now: Moment) -> Vec<FederatedKey> {
        self.running -= 1;
        if let Some(cluster) = self.clusters.get_mut(&lookup.cluster) {
            cluster.running -= 1;
        }
        self.forget_if_unused(&lookup.cluster);
        self.apply_answer(&lookup.hostname, answer, now)
    }

    /// Applies the answer of a lookup. Returns the services whose addresses change.
    fn apply_answer(&mut self, hostname: &Arc<str>, answer: LookupResult, now: Moment) -> Vec<FederatedKey> {
        // The last service with this hostname may have been removed during the lookup.
        let Some(state) = self.hostnames.get_mut(hostname) else { return Vec::new() };

        // The hostname leaves the counts of unresolved hostnames here. It is counted again below, with its new state.
        self.unresolved -= usize::from(state.is_unresolved());
        let mut is_logged = false;
        for cluster in &state.clusters {
            let Some(cluster) = self.clusters.get_mut(cluster) else { continue };
            cluster.unresolved -= usize::from(state.is_unresolved());
            is_logged |= cluster.unresolved < MAX_LOGGED_HOSTNAMES;
        }

        let accepted = accept_missing_families(state, answer);
        let mut wait = Duration::from_secs(MAX_LOOKUP_TTL.into());
        let mut changed = std::mem::take(&mut state.has_late_services);
        for (index, result) in accepted.into_iter().enumerate() {
            let family = &mut state.families[index];
            let name = FAMILIES[index];
            match result {
                Ok(mut resolved) => {
                    let count = resolved.addresses.len();
                    if count > MAX_RESOLVED_ADDRESSES {
                        select_addresses(&mut resolved.addresses, &mut self.random);
                        if !state.limit_logged {
                            state.limit_logged = true;
                            let limit = MAX_RESOLVED_ADDRESSES;
                            warn!(
                                %hostname, family = name, addresses = count, limit,
                                "load balancer hostname has too many addresses, using a random selection"
                            );
                        }
                    }
                    if family.failures > 0 && is_logged {
                        info!(%hostname, family = name, "load balancer hostname resolved again");
                    }
                    family.failures = 0;
                    if count > 0 {
                        wait = wait.min(Duration::from_secs(resolved.ttl.max(MIN_LOOKUP_TTL).into()));
                    }
                    changed |= family.resolved != resolved;
                    family.resolved = resolved;
                }
                Err(error) => {
                    self.failed_lookups[index] += 1;
                    family.failures += 1;
                    if family.failures == 1 && is_logged {
                        let previous_addresses = family.resolved.addresses.len();
                        warn!(
                            %hostname, family = name, previous_addresses, %error,
                            "load balancer hostname cannot be resolved"
                        );
                    }
                    let retry = MIN_RETRY_INTERVAL * 2u32.saturating_pow(family.failures - 1);
                    wait = wait.min(retry.min(MAX_RETRY_INTERVAL));
                }
            }
        }

        self.unresolved += usize::from(state.is_unresolved());
        let mut services = BTreeSet::new();
        for cluster in &state.clusters {
            let Some(cluster) = self.clusters.get_mut(cluster) else { continue };
            cluster.unresolved += usize::from(state.is_unresolved());
            if changed {
                services.extend(cluster.services(hostname).cloned());
            }
        }
        self.set_due(hostname, Some(now + wait));
        services.into_iter().collect()
    }
}

/// Replaces a negative `answer` for IPv4 or IPv6 with an empty address list, if the hostname evidently has no such
/// addresses. All other errors stay errors, for which the caller keeps the last known addresses.
fn accept_missing_families(state: &BalancerNameState, mut answer: LookupResult) -> LookupResult {
    // Both families are judged by the original answer, before either result is replaced.
    let is_missing = [is_family_missing(state, &answer, 0), is_family_missing(state, &answer, 1)];
    for (result, is_missing) in answer.iter_mut().zip(is_missing) {
        if is_missing {
            *result = Ok(ResolvedAddresses::default());
        }
    }
    answer
}

/// Reports whether the error in `answer` for a `family` (0: IPv4, 1: IPv6) only means that the hostname has no such
/// addresses.
fn is_family_missing(state: &BalancerNameState, answer: &LookupResult, family: usize) -> bool {
    let Err(error) = &answer[family] else { return false };
    let other_family = 1 - family;
    // Only addresses of the other family show that the resolver still answers for this name. Resolvers that block a
    // name return NODATA for both families.
    if *error == LookupError::NoData && answer[other_family].is_ok() {
        return true;
    }

    // Without previous addresses, nothing can be lost. Some servers return NXDOMAIN for AAAA although the name exists
    // (RFC 4074 section 4.2).
    let had_addresses = !state.families[family].resolved.addresses.is_empty();
    if !error.is_negative() || had_addresses {
        return false;
    }
    // A name without any address is an error.
    let other_had_addresses = !state.families[other_family].resolved.addresses.is_empty();
    other_had_addresses || !answer[other_family].as_ref().is_err_and(LookupError::is_negative)
}

/// Reduces the list to [`MAX_RESOLVED_ADDRESSES`] random addresses.
fn select_addresses(addresses: &mut Vec<IpAddr>, random: &mut Random) {
    // A Fisher-Yates shuffle that ends after the positions that are kept.
    for position in 0..MAX_RESOLVED_ADDRESSES {
        let rest = addresses.len() - position;
        addresses.swap(position, position + random.below(rest as u32) as usize);
    }
    addresses.truncate(MAX_RESOLVED_ADDRESSES);
    addresses.sort_unstable();
}

#[cfg(test)]
mod tests;
