//! Steps of a name's clusters on the ladder of failures, and the names that a drain would leave without a working cluster.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};
use signpost_core::answer::{CandidateExplanation, CandidateView, ServiceExplanation, explain_service};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::Question;
use signpost_core::location::Selectors;
use signpost_core::model::{FederatedKey, View, sorted_unique};
use signpost_core::routing::{Omission, Step};
use signpost_core::table::ClientAddress;

use super::directives::DirectivesRequest;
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
            let found = client.inspect(move |state| {
                // Each selector stands for the clients that only it matches.
                let count = state.control.config().client_selectors().len();
                let is_at_risk = |key: &FederatedKey| {
                    let clients = (0..count).map(|bit| 1 << bit).chain([0]);
                    clients
                        .flat_map(|selectors| explain_key(state, key, selectors))
                        .any(|own| works_only_in(&own, &cluster))
                };
                Vec::from_iter(keys.into_iter().filter(is_at_risk))
            });
            let found = found.await.unwrap_or_default();
            impact.count += found.len();
            impact.names.extend(found.iter().take(MAX_LISTED_NAMES - impact.names.len()).map(ToString::to_string));
        }
        impact
    }
}

/// Returns the services and host names to which a drain applies.
fn drained_keys(state: &Inspector<'_>, request: &DirectivesRequest) -> Vec<FederatedKey> {
    let Some(service) = &request.service else { return service_keys(state, ServiceScope::Exported) };
    let config = state.control.config();
    let index = state.control.index();
    let cluster = config.clusters_with_ids().find(|(_, cluster)| cluster.name.as_str() == request.cluster);
    let Some(((id, _), key)) = cluster.zip(service.parse::<FederatedKey>().ok()) else { return Vec::new() };
    let hosts = key.as_service().into_iter().flat_map(|key| index.hosts_of_service(id, key)).map(FederatedKey::Host);
    let has_no_other_backend = |host: &FederatedKey| {
        let mut backends = index.service(host).into_iter().flat_map(|host| host.backends);
        backends
            .any(|own| own.cluster == id && matches!(own.routed_services(), [only] if Some(only) == key.as_service()))
    };
    sorted_unique(hosts.filter(has_no_other_backend).chain([key.clone()]))
}

/// Reports whether `cluster` is the only listed one that works and is not drained. A maintenance page does not count.
fn works_only_in(service: &ServiceExplanation, cluster: &str) -> bool {
    let works = |own: &&CandidateExplanation| {
        let has_address = |view: &&CandidateView| !view.addresses.is_empty() || !view.aliases.is_empty();
        let step = own.view.as_ref().filter(has_address).map(|view| view.step);
        step.is_some_and(|step| step <= Step::Reserve)
            && own.weight > 0
            && !own.is_last_resort
            && own.role.band != Err(Omission::Unlisted)
    };
    let mut working = service.candidates.iter().filter(works).peekable();
    !service.is_static && working.peek().is_some() && working.all(|own| own.name == cluster)
}

/// Returns a service or host name in each zone that has it, as an external client gets it that `selectors` match. In a zone
/// that is only for clients inside clusters, the client is in one of them.
pub(super) fn explain_key(state: &Inspector<'_>, key: &FederatedKey, selectors: Selectors) -> Vec<ServiceExplanation> {
    let publisher = state.control.publisher();
    let anywhere = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    publisher.reader().with(|table| {
        let context = |view| table.client_context(view, || ClientAddress::new(&anywhere, false)).matched_by(selectors);
        let explain = |name: Name| {
            let mut question = Question::new();
            question.read_name(name.as_wire(), 0)?;
            let zone = table.zone_at(table.find_zone(&question)?);
            let view = match table.refuses(zone, context(View::External)) {
                true => View::Internal(table.clusters_with_view().next()?.0),
                false => View::External,
            };
            // A wildcard can match the name too.
            explain_service(table, &question, zone, context(view)).filter(|service| service.key == *key)
        };
        publisher.names_of(key).into_iter().filter_map(explain).collect()
    })
}
