//! Selection of the notes on a service or a cluster, and their sentences.

use std::collections::BTreeMap;

use signpost_core::control::note_sentence;
use signpost_core::dns::names::Name;
use signpost_core::index::{ObjectKey, Requirement};
use signpost_core::model::{Category, ClusterBackend, ClusterId, FederatedKey, HostName, Note, Reason, ServiceKey};
use signpost_core::settings::{ClusterConfig, Config, Schema, ZoneConfig};
use signpost_core::table::{is_exported_to, missing_export};

use super::Inspector;
use crate::source::peer::budget::over_budget_reason;

/// Maximum number of host names without a zone that the status lists for one cluster.
const MAX_LISTED_HOSTS: usize = 5;

/// Returns the reasons why answers omit parts of the service or host name `key`. `backends` has its data per cluster. A
/// cluster that does not export it to zones of the type `schema` (with `None`: to any zone) yields such a reason.
pub(super) fn of_service(
    state: &Inspector<'_>,
    key: &FederatedKey,
    backends: &[ClusterBackend],
    schema: Option<Schema>,
) -> Vec<Note> {
    // Notes on exports come first: the other notes of a cluster do not matter if it does not export the Service.
    let mut notes = Vec::new();
    if let FederatedKey::Service(key) = key {
        for (id, cluster) in state.control.config().clusters_with_ids() {
            for reason in of_source(state, id, cluster, key, backends, schema) {
                notes.push(Note::in_cluster(id, reason));
            }
        }
    }
    notes.extend_from_slice(state.control.notes().get(key));
    for backend in backends {
        if let Some(reason) = backend.origin.as_ref().and_then(|origin| origin.unready.as_ref()) {
            notes.push(Note::in_cluster(backend.cluster, reason.clone()));
        }
    }
    notes
}

/// Returns the reasons why `cluster` does not export the Service `key`, or why an older version of it is still served.
fn of_source(
    state: &Inspector<'_>,
    id: ClusterId,
    cluster: &ClusterConfig,
    key: &ServiceKey,
    backends: &[ClusterBackend],
    schema: Option<Schema>,
) -> impl Iterator<Item = Reason> {
    let backend = backends.iter().find(|backend| backend.cluster == id);
    let not_exported = match (backend, schema) {
        (Some(backend), Some(schema)) if is_exported_to(backend, schema) => None,
        (Some(backend), None) if backend.is_exported_anywhere() => None,
        (Some(_), Some(Schema::Mcs)) => Some(Reason::NoServiceExport),
        (Some(_), _) => Some(missing_export(cluster.export)),
        // It is unknown whether the cluster has the Service. This matters only if no other cluster does.
        (None, Some(_)) if backends.is_empty() && !cluster.namespaces.allows(key.namespace.as_str()) => {
            Some(Reason::OtherNamespace)
        }
        (None, _) => {
            let service = state.control.index().service_objects(id, key).and_then(|objects| objects.service);
            service.filter(|service| service.is_external_name).map(|_| Reason::ExternalName)
        }
    };
    let object = ObjectKey { namespace: key.namespace.as_str().into(), name: key.name.as_str().into() };
    not_exported.into_iter().chain(state.source(id).conditions().service_note(&object, backend.is_some()))
}

/// Returns the reasons why annotations or other parts of the objects behind `key` have no effect in `zone`.
pub(super) fn of_annotations(state: &Inspector<'_>, key: &FederatedKey, zone: &ZoneConfig) -> Vec<Note> {
    let mut notes = Vec::new();
    if zone.services.get(key).is_some_and(|service| !service.addresses.is_empty()) {
        notes.push(Reason::AddressInConfig.into());
    }
    for (id, _) in state.control.config().clusters_with_ids() {
        let sources = state.control.index().annotation_sources(id, key);
        for (kind, object) in &sources.objects {
            let reason = match state.source(id).conditions().problem(*kind, object) {
                Some(Reason::PartlyIgnored(reason)) => Reason::clone(reason),
                // `of_source` reports an invalid Service under its own name.
                Some(Reason::Invalid(reason)) if key.as_host().is_some() => Reason::LastValidVersion(reason.clone()),
                Some(_) | None => continue,
            };
            notes.push(Note { cluster: Some(id), subject: Some(format!("{} {object}", kind.name())), reason });
        }
        notes.extend(sources.notes);
    }
    notes
}

/// Returns the first of `notes` (reasons why answers omit something) that concerns `cluster` and is in `categories`.
pub(super) fn find<'n>(notes: &'n [Note], cluster: ClusterId, categories: &[Category]) -> Option<&'n Note> {
    notes.iter().find(|note| note.cluster == Some(cluster) && categories.contains(&note.category()))
}

/// Formats a reason why answers omit a part of `key` as a sentence. If `key` is a host name, the sentence names its route.
pub fn sentence(state: &Inspector<'_>, key: &FederatedKey, note: &Note) -> String {
    let sentence = note_sentence(state.control.config(), key, note);
    if key.as_host().is_none() || note.subject.is_some() {
        return sentence;
    }
    let backends = state.control.index().service(key).map(|service| service.backends).unwrap_or_default();
    for backend in backends.iter().filter(|backend| note.cluster.is_none_or(|id| id == backend.cluster)) {
        if let Some(route) = backend.origin.as_ref().and_then(|origin| origin.routes.first()) {
            return format!("{sentence} ({route} in {})", state.cluster_name(backend.cluster));
        }
    }
    sentence
}

/// Returns a sentence for each current problem with reading a cluster or with its objects. `missing` explains which needed
/// kinds of objects its API server lacks or forbids.
pub(super) fn cluster_problems(state: &Inspector<'_>, id: ClusterId, missing: Vec<Reason>) -> Vec<String> {
    let conditions = state.source(id).conditions();
    let mut problems = super::strings(conditions.read_failures());
    let config = state.control.config();
    problems.extend(super::strings(over_budget_reason(state.source(id), config.cluster(id), &config.limits)));
    let mut invalid = conditions.invalid();
    if let Some((kind, key, reason)) = invalid.next() {
        problems.push(and_more(format!("{} {key} {reason}", kind.name()), invalid.count()));
    }
    problems.extend(super::strings(missing.into_iter().chain(state.control.cluster_notes(id))));
    problems
}

/// Returns for each cluster, indexed by ID, a sentence about its routes whose host names are ignored, if it has any.
pub(super) fn claim_problems(state: &Inspector<'_>) -> Vec<Option<String>> {
    // For each cluster: its first problem, and the number of further ones.
    let mut clusters: Vec<Option<(String, usize)>> = vec![None; state.sources.len()];
    for (key, note) in state.control.notes().select(Category::is_claim_problem) {
        match note.cluster.and_then(|cluster| clusters.get_mut(cluster.index())) {
            Some(Some((_, more))) => *more += 1,
            Some(first) => *first = Some((format!("{key}: {note}"), 0)),
            None => {}
        }
    }
    clusters.into_iter().map(|cluster| cluster.map(|(first, more)| and_more(first, more))).collect()
}

/// Returns a sentence for each cluster whose routes have host names that no zone serves. A name that several clusters have
/// counts only for the first.
pub(super) fn unserved_hosts(state: &Inspector<'_>) -> Vec<(ClusterId, String)> {
    let notes = state.control.notes().select(|category| category == Category::OutsideZones);
    let mut clusters = BTreeMap::<ClusterId, Vec<&HostName>>::new();
    let mut previous = None;
    for (host, cluster) in notes.filter_map(|(key, note)| key.as_host().zip(note.cluster)) {
        // The notes of one host name follow each other.
        if previous != Some(host) {
            clusters.entry(cluster).or_default().push(host);
        }
        previous = Some(host);
    }
    clusters.into_iter().map(|(id, hosts)| (id, describe_unserved(state.control.config(), &hosts))).collect()
}

/// Returns the sentence about host names that no zone serves. `hosts` must not be empty.
fn describe_unserved(config: &Config, hosts: &[&HostName]) -> String {
    let listed = super::strings(hosts.iter().take(MAX_LISTED_HOSTS));
    let names = and_more(listed.join(", "), hosts.len() - listed.len());
    let advice = zone_advice(config, hosts[0]);
    format!("no zone serves {names}, which is normal for names on other name servers; {advice}")
}

/// Returns the steps after which this server would serve a host name that no zone has.
pub(super) fn zone_advice(config: &Config, host: &HostName) -> String {
    let steps = nested_zone_steps(config, host).unwrap_or_else(|| separate_zone_steps(config, host));
    format!("to serve {host}, add the zone {steps}")
}

/// Describes a zone for the domain of `host` below a configured zone, and the CNAME record that leads there. Returns `None`
/// if a configured zone contains `host`, if none can be the parent, or if the domain of `host` is a top-level domain.
fn nested_zone_steps(config: &Config, host: &HostName) -> Option<String> {
    if config.zone_of(host).is_some() {
        return None;
    }
    let parent = config.zones.iter().find(|zone| zone.schema != Schema::Mcs)?;
    let (_, domain) = host.as_str().split_once('.').filter(|(_, domain)| domain.contains('.'))?;
    let name = parent.name.child(domain.replace('.', "-").as_bytes()).ok()?;
    let entry = zone_entry(name.to_string().trim_end_matches('.'), &format!("domain: {domain}, "), domain);
    let zone = ZoneConfig { name, domain: Name::parse(domain).ok(), ..parent.clone() };
    let record = zone.alias_record(host)?;
    Some(format!("{entry}{} and the record `{record}`", delegation_step(parent)))
}

/// Describes a zone whose apex is `host`, and its delegation.
fn separate_zone_steps(config: &Config, host: &HostName) -> String {
    let name = host.wildcard_parent().unwrap_or(host.as_str());
    let delegation = match config.zone_of(host) {
        Some(parent) => delegation_step(parent),
        None if config.is_publishing => String::new(),
        None => " and delegate it".to_owned(),
    };
    zone_entry(name, "", name) + &delegation
}

/// Returns an entry for the key `zones`. `more_keys` is empty, or ends with a comma and a space.
fn zone_entry(name: &str, more_keys: &str, suffix: &str) -> String {
    format!("`{{name: {name}, schema: hosts, {more_keys}claims: [{{suffix: {suffix}, namespaces: all}}]}}`")
}

/// Describes the delegation of a zone below `parent`. Without a zone file, the delegation is generated and needs no step.
fn delegation_step(parent: &ZoneConfig) -> String {
    parent.file.as_ref().map(|file| format!(" with NS records in {}", file.display())).unwrap_or_default()
}

/// Returns a sentence for each reason why this server may not have read all routes of the clusters.
pub(super) fn unknown_routes(state: &Inspector<'_>) -> Vec<String> {
    let mut sentences = Vec::new();
    for (id, cluster) in state.control.config().clusters_with_ids() {
        let name = &cluster.name;
        let source = state.source(id);
        for reason in source.missing_kinds(cluster) {
            if reason.category() == Category::RoutesUnknown {
                sentences.push(format!("{name}: {reason}"));
            }
        }
        let conditions = source.conditions();
        let invalid = conditions.invalid().find(|(kind, ..)| kind.spec().requirement == Requirement::Hosts);
        if let Some((kind, key, reason)) = invalid {
            sentences.push(format!("{name}: {} {key} {reason}", kind.name()));
        }
    }
    sentences
}

fn and_more(first: String, more: usize) -> String {
    if more == 0 { first } else { format!("{first} (and {more} more)") }
}
