//! Steps of a name's clusters on the ladder of failures, and the names that a drain would leave without a working cluster.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use signpost_core::answer::{CandidateExplanation, ServiceExplanation, explain_service};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::Question;
use signpost_core::location::Selectors;
use signpost_core::model::{FederatedKey, View, sorted_unique};
use signpost_core::routing::{Omission, Step};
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
    // Try the clients that only one selector matches, for each selector, and then the clients that none matches.
    let selector_count = state.control.config().client_selectors().len();
    let clients = (0..selector_count).map(|bit| 1 << bit).chain([0]);
    clients.flat_map(|selectors| explain_key(state, key, selectors)).any(|service| works_only_in(&service, cluster))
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

/// Reports whether `cluster` is the only listed one that works and is not drained.
fn works_only_in(service: &ServiceExplanation, cluster: &str) -> bool {
    let mut working = service.candidates.iter().filter(|candidate| works(candidate)).peekable();
    !service.is_static && working.peek().is_some() && working.all(|candidate| candidate.name == cluster)
}

/// Reports whether a candidate can take the traffic of the name. A maintenance page (last resort) does not count.
fn works(candidate: &CandidateExplanation) -> bool {
    let Some(view) = &candidate.view else { return false };
    let has_address = !view.addresses.is_empty() || !view.aliases.is_empty();
    has_address
        && view.step <= Step::Reserve
        && candidate.weight > 0
        && !candidate.is_last_resort
        && candidate.role.band != Err(Omission::Unlisted)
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
