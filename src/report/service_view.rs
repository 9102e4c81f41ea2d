//! Candidates of a name for reports that have no particular client.

use std::net::{IpAddr, Ipv4Addr};

use signpost_core::answer::{ServiceExplanation, explain_service};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::Question;
use signpost_core::model::{FederatedKey, View};
use signpost_core::table::{ClientAddress, ClientContext, PinnedTable};

use super::Inspector;

/// Returns a service or host name in each zone that has it, as an external client of unknown location gets it. In a zone
/// that is only for clients inside clusters, the client is in one of them.
pub(super) fn explain_key(state: &Inspector<'_>, key: &FederatedKey) -> Vec<ServiceExplanation> {
    let publisher = state.control.publisher();
    publisher.reader().with(|table| {
        let services = publisher.names_of(key).into_iter().filter_map(|name| explain_name(table, &name));
        // A wildcard can match the name too.
        services.filter(|service| service.key == *key).collect()
    })
}

/// Returns the service at one name, for the client that [`explain_key`] describes.
fn explain_name(table: &PinnedTable<'_>, name: &Name) -> Option<ServiceExplanation> {
    let mut question = Question::new();
    question.read_name(name.as_wire(), 0)?;
    let zone = table.zone_at(table.find_zone(&question)?);
    let mut context = context_without_location(table, View::External);
    if table.refuses(zone, context) {
        let (cluster, _) = table.clusters_with_view().next()?;
        context = context_without_location(table, View::Internal(cluster));
    }
    explain_service(table, &question, zone, context)
}

fn context_without_location<'a>(table: &'a PinnedTable<'_>, view: View) -> ClientContext<'a> {
    let anywhere = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    // No entry of `clients` applies.
    table.client_context(view, || ClientAddress::new(&anywhere, false)).matched_by(0)
}
