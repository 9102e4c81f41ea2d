//! Checks for `signpost publish`: the API server of the DNSEndpoint objects, and their records at the DNS provider.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::net::SocketAddr;

use hickory_proto::rr::RecordType;
use signpost_core::dns::names::Name;
use signpost_core::model::{HostName, count_of};
use signpost_core::settings::{Config, PublishConfig};
use signpost_kube::{Collection, Timing};

use super::cluster::describe_failure;
use super::lookup::{ask, find_name_servers};
use super::{Finding, FindingSink};
use crate::publish::{CLIENT_NAME, Content, DNS_ENDPOINTS, StoredObject, WILDCARD_REPLACEMENT, describe_error};
use crate::source::access;

/// Maximum number of names of one zone that are compared. Each needs up to three queries.
const MAX_NAMES: usize = 200;
/// Maximum number of different names that are reported for one zone.
const MAX_DIFFERENCES: usize = 10;

pub(super) fn check(
    config: &Config,
    publish: &PublishConfig,
    resolver: Option<SocketAddr>,
    report: &mut FindingSink<'_>,
) {
    let objects = match access::runtime().and_then(|runtime| runtime.block_on(read_objects(publish))) {
        Ok(objects) => objects,
        Err(error) => return report("publish", &Finding::failed(error)),
    };
    let count = count_of(objects.len(), "DNSEndpoint");
    report("publish", &Finding::passed(format!("{count} of Signpost in {}", publish.namespace)));
    for zone in &config.zones {
        let is_own = |name: &str| HostName::parse(name).is_ok_and(|host| config.zone_of(&host) == Some(zone));
        let objects = Vec::from_iter(objects.iter().filter(|(name, _)| is_own(name)));
        let mut print = |finding| report(&format!("zone {}", zone.name), &finding);
        if let Some(Err(error)) = (!objects.is_empty()).then(|| check_zone(resolver, &zone.name, &objects, &mut print))
        {
            print(Finding::failed(format!("the provider's name servers cannot be asked: {error}")));
        }
    }
}

/// Checks the permissions, and returns the objects of Signpost by domain name.
async fn read_objects(publish: &PublishConfig) -> Result<BTreeMap<String, Content>, String> {
    let api = access::open(CLIENT_NAME, &publish.source, Timing::default()).await;
    let (api, namespace) = (api.map_err(|error| describe_failure(&error))?, publish.namespace.as_str());
    let leases = Collection::new("coordination.k8s.io/v1", "Lease", "leases");
    let verbs = ["list", "watch", "create", "patch", "delete"].map(|verb| (verb, DNS_ENDPOINTS));
    for (verb, kind) in verbs.into_iter().chain([("create", leases)]) {
        if !api.is_permitted(verb, kind.in_namespace(namespace)).await.map_err(|error| describe_failure(&error))? {
            return Err(format!("no permission to {verb} {} in {namespace}: apply config/rbac/publish", kind.resource));
        }
    }
    let mut objects = BTreeMap::new();
    let listed = api.list(DNS_ENDPOINTS.in_namespace(namespace), Some(api.timing().page_size), |encoded| {
        StoredObject::decode(&encoded)
            .map(|(name, object)| objects.extend(object.content.map(|content| (name, content))))
    });
    listed.await.map_err(|error| describe_error(&error))?;
    Ok(objects)
}

/// Compares a sample of the objects with the answers of the provider's name servers, which are asked in turn.
fn check_zone(
    resolver: Option<SocketAddr>,
    zone: &Name,
    objects: &[(&String, &Content)],
    print: &mut impl FnMut(Finding),
) -> Result<(), String> {
    let resolver = resolver.ok_or("the system has no resolver")?;
    // The provider's zone may contain this one, but the servers of a top-level domain are not those of a provider.
    let names = successors(Some(zone.clone()), Name::parent).filter(|name| name == zone || name.label_count() > 1);
    let servers =
        find_name_servers(resolver, names).map_err(|error| error + "; for a private zone, set `resolvers`")?;
    let (sample, mut differences) = (objects.iter().step_by(objects.len().div_ceil(MAX_NAMES)), Vec::new());
    for ((name, content), server) in sample.clone().zip(servers.iter().cycle()) {
        differences.extend(compare(*server, name, content)?);
    }
    let (different, compared, all) = (differences.len(), sample.len(), objects.len());
    differences.into_iter().take(MAX_DIFFERENCES).for_each(|difference| print(Finding::failed(difference)));
    let text = format!("compared {compared} of {} with the provider, different: {different}", count_of(all, "name"));
    print(if different == 0 { Finding::passed(text) } else { Finding::warned(text) });
    Ok(())
}

/// Describes the difference between an object and the answers of `server`, if any, with its likely cause.
fn compare(server: SocketAddr, name: &str, content: &Content) -> Result<Option<String>, String> {
    for (rtype, label) in [(RecordType::A, "_own-a"), (RecordType::AAAA, "_own-aaaa")] {
        let sets = Vec::from_iter(content.sets.iter().filter(|set| set.record_type == rtype.to_string()));
        let wanted = BTreeSet::from_iter(sets.iter().flat_map(|set| set.targets.iter().cloned()));
        let found = BTreeSet::from_iter(ask(server, name, rtype)?.iter().map(|record| record.data.to_string()));
        // With weights or regions, Route 53 answers with one of the sets.
        let is_routed = sets.iter().any(|set| !set.set_identifier.is_empty());
        if found == wanted || is_routed && !found.is_empty() && found.is_subset(&wanted) {
            continue;
        }
        let owner = format!("{label}.{}", name.replace('*', WILDCARD_REPLACEMENT));
        let is_owned = !ask(server, &owner, RecordType::TXT)?.is_empty();
        let cause = match (is_owned, found.is_empty()) {
            (false, false) => {
                format!("ExternalDNS does not own it without the TXT record {owner}; delete the old records")
            }
            _ if is_routed => "if the provider is not Route 53, set `publish.routing` to plain".to_owned(),
            _ => "if this lasts for a minute, check the log and the flags of ExternalDNS".to_owned(),
        };
        return Ok(Some(format!(
            "{name} has the {rtype} records {found:?} at {server} instead of {wanted:?}: {cause}"
        )));
    }
    Ok(None)
}
