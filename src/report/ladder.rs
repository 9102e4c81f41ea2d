//! Names that a drain would leave without a working cluster.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use signpost_core::answer::{ServiceExplanation, explain_service};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::Question;
use signpost_core::location::Selectors;
use signpost_core::model::{ClusterId, FederatedKey, View, sorted_unique};
use signpost_core::table::{ClientAddress, ClientContext, PinnedTable};

use super::directives::{DirectivesRequest, hosts_with_only_backend};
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
        && explain_key(state, key, 0).iter().any(|service| is_answered_from(service, id))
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

/// Returns a service or host name in each zone that has it, as an external client gets it that `selectors` match. In a zone
/// that is only for clients inside clusters, the client is in one of them.
pub(super) fn explain_key(state: &Inspector<'_>, key: &FederatedKey, selectors: Selectors) -> Vec<ServiceExplanation> {
    let publisher = state.control.publisher();
    publisher.reader().with(|table| {
        let services = publisher.names_of(key).into_iter().filter_map(|name| explain_name(table, &name, selectors));
        // A wildcard can match the name too.
        services.filter(|service| service.key == *key).collect()
    })
}

/// Returns the service at one name, for the client that [`explain_key`] describes.
fn explain_name(table: &PinnedTable<'_>, name: &Name, selectors: Selectors) -> Option<ServiceExplanation> {
    let mut question = Question::new();
    question.read_name(name.as_wire(), 0)?;
    let zone = table.zone_at(table.find_zone(&question)?);
    let mut context = context_without_location(table, View::External, selectors);
    if table.refuses(zone, context) {
        let (cluster, _) = table.clusters_with_view().next()?;
        context = context_without_location(table, View::Internal(cluster), selectors);
    }
    explain_service(table, &question, zone, context)
}

fn context_without_location<'a>(table: &'a PinnedTable<'_>, view: View, selectors: Selectors) -> ClientContext<'a> {
    let anywhere = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    table.client_context(view, || ClientAddress::new(&anywhere, false)).matched_by(selectors)
}
