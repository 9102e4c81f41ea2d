//! Names that a drain would leave without a working cluster.

use serde::{Deserialize, Serialize};
use signpost_core::answer::ServiceExplanation;
use signpost_core::model::{ClusterId, FederatedKey, sorted_unique};

use super::directives::{DirectivesRequest, hosts_with_only_backend};
use super::service_view::explain_key;
use super::services::{ServiceScope, service_keys};
use super::{Inspector, InspectorClient, SERVICES_PER_REQUEST};

/// Maximum number of names that a [`DrainImpact`] lists.
const MAX_LISTED_NAMES: usize = 10;

/// Names for which the target of a drain is the last working cluster, for all clients or for those of a fence.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainImpact {
    pub count: usize,
    /// First of these names, as `NAMESPACE/SERVICE` or host name.
    pub names: Vec<String>,
}

impl DrainImpact {
    /// Finds the names that a drain of the cluster, or of the service in it, would leave without a working cluster.
    pub async fn find(request: DirectivesRequest, client: &InspectorClient) -> DrainImpact {
        let cluster = request.cluster.clone();
        let keys = client.inspect(move |state| drained_keys(state, &request)).await.unwrap_or_default();
        let mut impact = DrainImpact::default();
        for keys in keys.chunks(SERVICES_PER_REQUEST) {
            let keys = keys.to_vec();
            let cluster = cluster.clone();
            let found = client
                .inspect(move |state| Vec::from_iter(keys.into_iter().filter(|key| depends_on(state, key, &cluster))));
            let found = found.await.unwrap_or_default();
            impact.count += found.len();
            impact.names.extend(found.iter().take(MAX_LISTED_NAMES - impact.names.len()).map(ToString::to_string));
        }
        impact
    }
}

/// Reports whether `cluster` is the last working cluster of `key` for some clients.
fn depends_on(state: &Inspector<'_>, key: &FederatedKey, cluster: &str) -> bool {
    let mut clusters = state.control.config().clusters_with_ids();
    let Some((id, _)) = clusters.find(|(_, config)| config.name.as_str() == cluster) else { return false };
    state.control.publisher().standings(key).any(|name| name.depends_on(id))
        && explain_key(state, key).iter().any(|service| is_answered_from(service, id))
}

/// Reports whether clients outside of `cluster` can get it for a name. The zone file can replace a name, and a Service without
/// a load balancer has no clients that a drain could move.
fn is_answered_from(service: &ServiceExplanation, cluster: ClusterId) -> bool {
    !service.is_static
        && service.candidates.iter().any(|candidate| candidate.cluster == cluster && candidate.view.is_some())
}

/// Returns the services and host names to which a drain applies.
fn drained_keys(state: &Inspector<'_>, request: &DirectivesRequest) -> Vec<FederatedKey> {
    let Some(service) = &request.service else { return service_keys(state, ServiceScope::Exported) };
    let config = state.control.config();
    let cluster = config.clusters_with_ids().find(|(_, cluster)| cluster.name.as_str() == request.cluster);
    let Some((id, _)) = cluster else { return Vec::new() };
    let Ok(key) = service.parse::<FederatedKey>() else { return Vec::new() };
    let Some(service) = key.as_service() else { return vec![key] };
    sorted_unique(hosts_with_only_backend(state, id, service).chain([key.clone()]))
}
