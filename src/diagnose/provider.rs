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
use super::lookup::{answers, find_name_servers};
use super::{Finding, FindingSink};
use crate::publish::{
    CLIENT_NAME, Content, DNS_ENDPOINTS, RecordSet, StoredObject, WILDCARD_REPLACEMENT, describe_error,
};
use crate::source::access;

/// Number of names that are compared at the same time. Each needs up to four queries.
const PARALLEL_NAMES: usize = 8;
/// `--txt-owner-id` in docs/providers.md.
const DEFAULT_OWNER: &str = "signpost";
/// Maximum number of names of one zone that are reported because ExternalDNS has not updated them.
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
        let in_zone = Vec::from_iter(
            objects
                .iter()
                .filter(|(name, _)| HostName::parse(name).is_ok_and(|host| config.zone_of(&host) == Some(zone))),
        );
        if in_zone.is_empty() {
            continue;
        }
        let findings = check_zone(resolver, &zone.name, publish, &in_zone).unwrap_or_else(|error| {
            vec![Finding::failed(format!("the provider's name servers cannot be asked: {error}"))]
        });
        for finding in findings {
            report(&format!("zone {}", zone.name), &finding);
        }
    }
}

/// Checks the permissions, and returns the objects of Signpost by domain name.
async fn read_objects(publish: &PublishConfig) -> Result<BTreeMap<String, Content>, String> {
    let api = access::open(CLIENT_NAME, &publish.source, Timing::default()).await;
    let api = api.map_err(|error| describe_failure(&error))?;
    let namespace = publish.namespace.as_str();
    let leases = Collection::new("coordination.k8s.io/v1", "Lease", "leases");
    let verbs = ["list", "watch", "create", "patch", "delete"].map(|verb| (verb, DNS_ENDPOINTS));
    for (verb, kind) in verbs.into_iter().chain([("create", leases)]) {
        if !api.is_permitted(verb, kind.in_namespace(namespace)).await.map_err(|error| describe_failure(&error))? {
            return Err(format!("no permission to {verb} {} in {namespace}: apply config/rbac/publish", kind.resource));
        }
    }

    let mut objects = BTreeMap::new();
    let listed = api.list(DNS_ENDPOINTS.in_namespace(namespace), Some(api.timing().page_size), |encoded| {
        let (name, object) = StoredObject::decode(&encoded)?;
        if let Some(content) = object.content {
            objects.insert(name, content);
        }
        Ok(())
    });
    listed.await.map_err(|error| describe_error(&error))?;
    Ok(objects)
}

/// Compares the objects with the answers of the provider's name servers, which are asked in turn.
fn check_zone(
    resolver: Option<SocketAddr>,
    zone: &Name,
    publish: &PublishConfig,
    objects: &[(&String, &Content)],
) -> Result<Vec<Finding>, String> {
    let resolver = resolver.ok_or("the system has no resolver")?;
    // The provider's zone may contain this one, but the servers of a top-level domain are not those of a provider.
    let names = successors(Some(zone.clone()), Name::parent).filter(|name| name == zone || name.label_count() > 1);
    let servers =
        find_name_servers(resolver, names).map_err(|error| error + "; for a private zone, set `resolvers`")?;
    let names = read_in_parallel(&servers, objects)?;
    let owner = find_owner(&names, publish.namespace.as_str());

    let mut findings = Vec::new();
    let mut unowned = 0;
    let mut differences = Vec::new();
    for (found, (_, content)) in names.iter().zip(objects) {
        if let Some(obstacle) = found.obstacle(owner) {
            let name = &found.name;
            let change = found.takeover(content, owner).join("\n    ");
            unowned += 1;
            findings.push(Finding::failed(format!(
                "ExternalDNS will never change {name}: {obstacle}. Stop its old writer, and then make this change in one \
                 step (docs/providers.md):\n    {change}"
            )));
        } else if let Some(difference) = found.difference(content) {
            differences.push(difference);
        }
    }

    let different = differences.len();
    findings.extend(differences.into_iter().take(MAX_DIFFERENCES).map(Finding::failed));
    let all = count_of(objects.len(), "name");
    let text = format!("compared {all} with the provider, not owned: {unowned}, different: {different}");
    findings.push(if unowned + different == 0 { Finding::passed(text) } else { Finding::warned(text) });
    Ok(findings)
}

/// Reads the records at the name of each object, in the order of `objects`.
fn read_in_parallel(servers: &[SocketAddr], objects: &[(&String, &Content)]) -> Result<Vec<ProviderName>, String> {
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for chunk in objects.chunks(objects.len().div_ceil(PARALLEL_NAMES)) {
            threads.push(scope.spawn(move || read_in_turn(servers, chunk)));
        }
        let mut names = Vec::new();
        for thread in threads {
            names.extend(thread.join().expect("queries do not panic")?);
        }
        Ok(names)
    })
}

/// Reads the records at the name of each object, each from the next one of `servers`.
fn read_in_turn(servers: &[SocketAddr], objects: &[(&String, &Content)]) -> Result<Vec<ProviderName>, String> {
    objects.iter().zip(servers.iter().cycle()).map(|((name, _), server)| ProviderName::read(*server, name)).collect()
}

/// Returns the data of the records with one type at `name`, as text. Returns `None` for an alias, because the other records
/// of that answer belong to its target.
fn read_records(server: SocketAddr, name: &str, rtype: RecordType) -> Result<Option<BTreeSet<String>>, String> {
    let records = answers(server, name, rtype)?;
    if records.iter().any(|record| record.record_type() == RecordType::CNAME) {
        return Ok(None);
    }
    let of_type = records.iter().filter(|record| record.record_type() == rtype);
    Ok(Some(of_type.map(|record| record.data.to_string()).collect()))
}

/// Returns the owner ID of the ExternalDNS that reads `namespace`. The TXT records that it has written name their objects.
fn find_owner<'a>(names: &'a [ProviderName], namespace: &str) -> &'a str {
    let resource = format!("external-dns/resource=crd/{namespace}/");
    let marks = names.iter().flat_map(|name| &name.sets).flat_map(|set| &set.marks);
    marks.filter(|mark| mark.contains(&resource)).find_map(|mark| owner_in(mark)).unwrap_or(DEFAULT_OWNER)
}

/// Returns the owner ID in the text of a TXT record, if ExternalDNS accepts that record.
fn owner_in(mark: &str) -> Option<&str> {
    let labels: Vec<&str> = mark.trim_matches('"').split(',').collect();
    if !labels.contains(&"heritage=external-dns") {
        return None;
    }
    labels.into_iter().find_map(|label| label.strip_prefix("external-dns/owner="))
}

/// Returns the name of the TXT record with which ExternalDNS marks the records of one type as its own.
fn mark_name(name: &str, rtype: &str) -> String {
    format!("_own-{}.{}", rtype.to_lowercase(), name.replace('*', WILDCARD_REPLACEMENT))
}

/// Records of a name at one name server of the provider.
struct ProviderName {
    name: String,
    server: SocketAddr,
    has_cname: bool,
    /// A and AAAA records.
    sets: Vec<ProviderSet>,
}

struct ProviderSet {
    rtype: String,
    addresses: BTreeSet<String>,
    /// Texts of the TXT records at [`mark_name`]. They are only read if there are addresses.
    marks: BTreeSet<String>,
}

impl ProviderName {
    fn read(server: SocketAddr, name: &str) -> Result<ProviderName, String> {
        let mut found = ProviderName { name: name.to_owned(), server, has_cname: false, sets: Vec::new() };
        for rtype in [RecordType::A, RecordType::AAAA] {
            let addresses = read_records(server, name, rtype)?;
            found.has_cname |= addresses.is_none();
            let addresses = addresses.unwrap_or_default();
            let rtype = rtype.to_string();
            let mut marks = BTreeSet::new();
            if !addresses.is_empty() {
                marks = read_records(server, &mark_name(name, &rtype), RecordType::TXT)?.unwrap_or_default();
            }
            found.sets.push(ProviderSet { rtype, addresses, marks });
        }
        Ok(found)
    }

    /// Returns the reason why the ExternalDNS with the ID `owner` leaves the name alone, if it does.
    fn obstacle(&self, owner: &str) -> Option<String> {
        if self.has_cname {
            return Some("it has a CNAME record".to_owned());
        }
        for ProviderSet { rtype, marks, .. } in self.sets.iter().filter(|set| !set.addresses.is_empty()) {
            let name = mark_name(&self.name, rtype);
            if marks.is_empty() {
                return Some(format!("its {rtype} records lack the TXT record {name}"));
            }
            if let Some(mark) = marks.iter().find(|mark| owner_in(mark) != Some(owner)) {
                return Some(format!("the TXT record {name} is {mark:?}, which does not name the owner {owner}"));
            }
        }
        None
    }

    /// Returns the change that gives the name to `owner`, in the syntax of nsupdate.
    ///
    /// It replaces equal addresses too. They may come from an alias record, or from a wildcard, which would no longer
    /// match once the name has a TXT record below it.
    fn takeover(&self, content: &Content, owner: &str) -> Vec<String> {
        let name = &self.name;
        let mut lines = Vec::new();
        if self.has_cname {
            lines.push(format!("update delete {name}. CNAME"));
        }
        for ProviderSet { rtype, addresses, marks } in &self.sets {
            if !addresses.is_empty() {
                lines.push(format!("update delete {name}. {rtype}"));
            }
            if !marks.is_empty() {
                lines.push(format!("update delete {}. TXT", mark_name(name, rtype)));
            }
        }

        for RecordSet { record_type, ttl, targets, set_identifier, provider_specific, .. } in &content.sets {
            for property in provider_specific {
                lines.push(format!(
                    "; with the set identifier {set_identifier} and {} {}:",
                    property.name, property.value
                ));
            }
            lines.extend(targets.iter().map(|address| format!("update add {name}. {ttl} {record_type} {address}")));
            let mark = mark_name(name, record_type);
            // ExternalDNS deletes the record with this TTL, and Route 53 refuses a deletion with another one.
            lines.push(format!("update add {mark}. 300 TXT \"heritage=external-dns,external-dns/owner={owner}\""));
        }
        lines.push("send".to_owned());
        lines
    }

    /// Describes the difference from an object, if any, with its likely cause.
    fn difference(&self, content: &Content) -> Option<String> {
        let ProviderName { name, server, .. } = self;
        for ProviderSet { rtype, addresses: found, .. } in &self.sets {
            let sets = Vec::from_iter(content.sets.iter().filter(|set| set.record_type == *rtype));
            let wanted = BTreeSet::from_iter(sets.iter().flat_map(|set| set.targets.iter().cloned()));
            // With weights or regions, Route 53 answers with one of the sets.
            let is_routed = sets.iter().any(|set| !set.set_identifier.is_empty());
            let is_one_of_the_sets = is_routed && !found.is_empty() && found.is_subset(&wanted);
            if *found == wanted || is_one_of_the_sets {
                continue;
            }
            let cause = if is_routed {
                "delete old sets of the name; if the provider is not Route 53, set `publish.routing` to plain"
            } else {
                "if this lasts for a minute, check the log and the flags of ExternalDNS"
            };
            return Some(format!(
                "{name} has the {rtype} records {found:?} at {server} instead of {wanted:?}: {cause}"
            ));
        }
        None
    }
}
