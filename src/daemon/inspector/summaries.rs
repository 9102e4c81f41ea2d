//! List of services with their states, for the status page.

use signpost_core::health::Health;
use signpost_core::health::StatusCounts;
use signpost_core::load::LoadSubject;
use signpost_core::model::{ClusterAddress, ClusterBackend, Exposure, Obstacle, ServiceKey};
use signpost_core::table::IngressAddresses;

use super::Inspector;
use super::obstacles::ClusterConditions;
use crate::explain::percent;
use crate::overview::{self, ServiceScope};

/// Maximum number of pod addresses in the summary of a headless backend.
const MAX_POD_ADDRESSES: usize = 16;

impl Inspector<'_> {
    pub(super) fn service_keys(&self, scope: ServiceScope) -> Vec<ServiceKey> {
        let mut keys = self.control.index().keys();
        if scope == ServiceScope::All {
            keys.extend(self.unexported_keys());
            keys.sort();
            keys.dedup();
        }
        keys
    }

    pub(super) fn summaries(&self, keys: &[ServiceKey]) -> Vec<overview::ServiceSummary> {
        let mut summaries = Vec::with_capacity(keys.len());
        let conditions = self.conditions();
        self.control.index().services(keys, |key, service| {
            let backends = service.map_or(&[][..], |service| &service.backends);
            let summary = self.summarize(key, backends, &conditions);
            summaries.extend(Some(summary).filter(|summary| !summary.clusters.is_empty()));
        });
        summaries
    }

    /// Returns the state of a service and of its backend in each cluster.
    fn summarize(
        &self,
        key: &ServiceKey,
        backends: &[ClusterBackend],
        conditions: &ClusterConditions<'_>,
    ) -> overview::ServiceSummary {
        let health =
            self.control.health().map(|health_monitor| health_monitor.status_counts_of(key)).unwrap_or_default();
        let mut backends = backends.to_vec();
        self.control.hostnames().add_addresses(&mut backends);
        let summary = |backend: &ClusterBackend| {
            let sums = health.get(&self.control.config().cluster(backend.cluster).name);
            self.summarize_backend(key, backend, sums.copied().unwrap_or_default())
        };
        let mut clusters: Vec<overview::BackendSummary> = backends.iter().map(summary).collect();
        clusters.extend(self.unexported_backends(key, &backends, conditions));
        overview::ServiceSummary {
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            state: clusters.iter().map(|backend| backend.state).min().unwrap_or(overview::ServiceState::NotReady),
            clusters,
        }
    }

    fn summarize_backend(
        &self,
        key: &ServiceKey,
        backend: &ClusterBackend,
        sums: StatusCounts,
    ) -> overview::BackendSummary {
        let (config, loads, now) = (self.control.config(), self.control.loads(), self.now);
        let cluster = config.cluster(backend.cluster);
        let own = LoadSubject::Service(backend.cluster, key.clone());
        let whole = LoadSubject::Cluster(backend.cluster);
        let effect = self.control.directives().service_effect(backend.cluster, key);
        let by_load = loads.shedding(&own).combine(loads.shedding(&whole));
        let shed = by_load.combine(effect.shedding()).combine(self.control.directives().effect(&whole).shedding());
        let addresses = match backend.exposure {
            Exposure::LoadBalancer => IngressAddresses::new(backend, cluster).internal,
            Exposure::ClusterOnly => Vec::new(),
        };
        let (pods, inside) = match &backend.cluster_address {
            ClusterAddress::Virtual(addresses) => (None, addresses.clone()),
            ClusterAddress::Headless => {
                let addresses = backend.pods.iter().flat_map(|pod| pod.addresses.iter().copied());
                (Some(backend.pods.len()), addresses.take(MAX_POD_ADDRESSES).collect())
            }
        };
        let not_down = sums.up + sums.unknown + sums.suspect;
        // An address that only clients inside clusters get is no problem.
        let obstacle = self.obstacle(key, backend, None);
        let obstacle = obstacle.filter(|obstacle| !matches!(obstacle, Obstacle::OnlyInsideClusters(_)));
        let has_no_address = addresses.is_empty() && (obstacle.is_some() || inside.is_empty());
        let state = match effect.forced_health {
            _ if obstacle.as_ref().is_some_and(Obstacle::prevents_export) => overview::ServiceState::NotExported,
            Some(Health::Down) => overview::ServiceState::Down,
            None if sums.down > 0 && not_down == 0 => overview::ServiceState::Down,
            _ if !backend.ready => overview::ServiceState::NotReady,
            _ if matches!(obstacle, Some(Obstacle::UndeclaredPrivate(_) | Obstacle::UndeclaredGlobal(_))) => {
                overview::ServiceState::Withheld
            }
            _ if has_no_address => overview::ServiceState::NotReady,
            None if sums.down + sums.suspect > 0 => overview::ServiceState::Suspect,
            _ if self.control.cluster(backend.cluster).is_mass_unready => overview::ServiceState::Suspect,
            _ if shed.overloaded => overview::ServiceState::Overloaded,
            _ if effect.drained => overview::ServiceState::Drained,
            _ if shed.fraction > 0 => overview::ServiceState::Shedding,
            _ => overview::ServiceState::Healthy,
        };
        overview::BackendSummary {
            cluster: cluster.name.to_string(),
            state,
            reason: obstacle.map(|obstacle| obstacle.to_string()),
            exposure: match backend.exposure {
                Exposure::LoadBalancer => "loadBalancer",
                Exposure::ClusterOnly => "clusterOnly",
            }
            .to_owned(),
            pods,
            ready: backend.ready,
            addresses,
            inside,
            up: sums.up,
            suspect: sums.suspect,
            down: sums.down,
            unknown: sums.unknown,
            load: loads.load(&own, now).or_else(|| loads.load(&whole, now)).map(|load| load.fraction()),
            shed_percent: percent(shed.fraction),
        }
    }
}
