//! Warnings and notes about clusters and services that exceed a size limit.

use std::collections::BTreeSet;

use tracing::warn;

use crate::index::{Index, LimitExceeded, MAX_SLICES};
use crate::model::{ClusterId, Reason, ServiceKey};
use crate::settings::Config;

/// Maximum number of different warnings about clusters or services that exceed a size limit.
const MAX_LIMIT_WARNINGS: usize = 100;

/// Size limits that clusters have exceeded and that were already logged, so that each warning appears once.
#[derive(Default)]
pub(super) struct LimitWarnings {
    logged: BTreeSet<(ClusterId, LimitExceeded)>,
}

impl LimitWarnings {
    /// Logs that a cluster exceeds a limit, unless this warning or [`MAX_LIMIT_WARNINGS`] others were logged before.
    pub fn warn_once(&mut self, cluster: ClusterId, exceeded: LimitExceeded, config: &Config) {
        if self.logged.len() >= MAX_LIMIT_WARNINGS {
            return;
        }
        let is_new = self.logged.insert((cluster, exceeded.clone()));
        if !is_new {
            return;
        }
        let name = &config.cluster(cluster).name;
        let limits = &config.limits;
        match exceeded {
            LimitExceeded::Objects(kind) => warn!(
                cluster = %name,
                kind = kind.label(),
                limit = limits.objects_per_cluster,
                "limits.objectsPerCluster reached, ignoring further objects"
            ),
            LimitExceeded::Endpoints(service) => warn!(
                cluster = %name,
                %service,
                limit = limits.endpoints_per_service,
                "limits.endpointsPerService reached, ignoring further endpoints"
            ),
            LimitExceeded::Slices(service) => warn!(
                cluster = %name,
                %service,
                limit = MAX_SLICES,
                "too many EndpointSlices of one service, ignoring further ones"
            ),
        }
    }
}

/// Returns a note for each size limit because of which objects or endpoints of a cluster are ignored.
pub(super) fn limit_notes(cluster: ClusterId, index: &Index, config: &Config) -> Vec<Reason> {
    let limits = &config.limits;
    let mut reasons = Vec::new();
    let mut services = Vec::new();
    for exceeded in index.exceeded_limits(cluster) {
        match exceeded {
            LimitExceeded::Objects(kind) => {
                reasons.push(Reason::TooManyObjects { limit: limits.objects_per_cluster, kinds: kind.plural() });
            }
            // One ready endpoint is enough for a Service that is only read as a backend of routes.
            LimitExceeded::Endpoints(service) if is_only_backend(cluster, &service, index, config) => {}
            LimitExceeded::Endpoints(service) => services.push(service),
            LimitExceeded::Slices(service) => reasons.push(Reason::TooManySlices { service, limit: MAX_SLICES }),
        }
    }
    if !services.is_empty() {
        reasons.push(Reason::TooManyEndpoints { limit: limits.endpoints_per_service, services });
    }
    reasons
}

/// Reports whether a Service is watched only because routes may point to it. Its endpoints then appear in no answer.
fn is_only_backend(cluster: ClusterId, key: &ServiceKey, index: &Index, config: &Config) -> bool {
    if !config.cluster(cluster).hosts {
        return false;
    }
    if index.service(&key.clone().into()).is_some_and(|service| service.is_exported()) {
        return false;
    }
    // A Service whose annotations claim a host name has answers of its own.
    let service = index.service_objects(cluster, key).and_then(|objects| objects.service);
    service.is_none_or(|service| service.route.is_none())
}
