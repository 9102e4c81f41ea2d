//! Size limits for the objects of a cluster.

use std::collections::BTreeSet;

use crate::index::kind::ObjectKind;
use crate::model::ServiceKey;

/// Maximum number of EndpointSlices of one service in a cluster. Kubernetes creates 200 slices for 20,000 endpoints,
/// and twice as many for two address families.
pub const MAX_SLICES: usize = 1_000;
/// Maximum number of services that are remembered for reporting, because they exceed the limit of endpoints or slices.
const MAX_CUT_SERVICES: usize = 100;

/// Size limit that a cluster has exceeded, so that an object or a part of it is ignored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum LimitExceeded {
    /// The cluster has too many objects of this kind.
    Objects(ObjectKind),
    /// This service has too many endpoints in the cluster.
    Endpoints(ServiceKey),
    /// This service has more than [`MAX_SLICES`] EndpointSlices in the cluster.
    Slices(ServiceKey),
}

/// Limit of the endpoints of each service in a cluster, and the services that exceed a limit.
#[derive(Debug)]
pub(in crate::index) struct ServiceLimits {
    /// Maximum number of endpoints per service.
    pub max_endpoints: usize,
    /// Services that exceeded the limit of endpoints or of slices since EndpointSlices were last listed.
    exceeded: BTreeSet<LimitExceeded>,
}

impl ServiceLimits {
    /// Returns the state of a cluster without a limit of endpoints.
    pub fn new() -> ServiceLimits {
        ServiceLimits { max_endpoints: usize::MAX, exceeded: BTreeSet::new() }
    }

    /// Remembers that a service has exceeded `limit`, unless [`MAX_CUT_SERVICES`] are already remembered.
    pub fn record(&mut self, limit: &LimitExceeded) {
        if self.exceeded.len() < MAX_CUT_SERVICES {
            self.exceeded.insert(limit.clone());
        }
    }

    /// Forgets the exceeded limits. A complete list of EndpointSlices records those again that still apply.
    pub fn forget_exceeded(&mut self) {
        self.exceeded.clear();
    }

    pub fn exceeded(&self) -> impl Iterator<Item = LimitExceeded> {
        self.exceeded.iter().cloned()
    }
}
