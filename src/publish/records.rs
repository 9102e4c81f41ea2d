//! Record sets of a name: the addresses of the external view, in the form that the provider's routing needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use signpost_core::answer::{CandidateExplanation, ServiceExplanation, explain_service};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::Question;
use signpost_core::location::aws_regions;
use signpost_core::model::health::Vote;
use signpost_core::model::{FederatedKey, Health, Label, View};
use signpost_core::routing::Omission;
use signpost_core::settings::{ClusterConfig, Config, ProviderRouting};
use signpost_core::table::{ClientAddress, TableReader};

use super::clusters::Knowledge;
use super::names_of;
use super::objects::{Content, Property, RecordSet};
use crate::report::Inspector;

/// Maximum length of a name. ExternalDNS marks it as its own with a TXT record at `_own-aaaa.NAME`, which must fit into 253
/// characters.
const MAX_NAME_LENGTH: usize = 243;
/// Label that replaces `*` in the names of these TXT records (`--txt-wildcard-replacement`).
pub const WILDCARD_REPLACEMENT: &str = "_wildcard";
/// Maximum number of addresses in a record set, and of sets of one type. BIND and Route 53 refuse more.
const MAX_RECORDS: usize = 100;
/// Highest weight that Route 53 accepts.
const MAX_WEIGHT: u32 = 255;

/// State that the object of a name should have.
pub enum Desired {
    /// `awaits_verdict` is true if an address is listed as failing only because the stored object lists it.
    Present { content: Content, awaits_verdict: bool },
    /// The name has no address in the data of this instance.
    Absent,
    /// The object must stay as it is.
    Held(Hold),
}

/// Reason why the object of a name is not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum Hold {
    #[error("it has addresses of the cluster {0}, which is not synced; if that cluster is down, set its weight to 0")]
    Unsynced(Label),
    #[error("the host name of a load balancer is being resolved")]
    Resolving,
    #[error("the host name {0} of its load balancer cannot be resolved")]
    Unresolved(String),
    #[error(
        "the cluster {0} has no region with known coordinates; set its `region`, and add that to `location.regions`"
    )]
    NoRegion(Label),
    #[error("it is too long for the TXT record with which ExternalDNS marks its names")]
    TooLong,
    #[error("a DNSEndpoint with its name exists that Signpost did not write; delete or rename that object")]
    Foreign,
}

/// Returns the state that the object of `name` should have. `stored` is its current content.
pub fn desired(
    state: &Inspector<'_>,
    reader: &TableReader,
    knowledge: &Knowledge,
    name: &str,
    stored: &Content,
) -> Desired {
    let config = state.control.config();
    if let Some(cluster) = knowledge.unsynced.iter().find(|cluster| stored.clusters.contains(cluster.as_str())) {
        return Desired::Held(Hold::Unsynced(cluster.clone()));
    }
    // A wildcard can match the name too.
    let is_own = |service: &ServiceExplanation| names_of(&service.key, config).iter().any(|own| own == name);
    let Some(service) = look_up(reader, name).filter(|service| is_own(service) && !service.is_static) else {
        return Desired::Absent;
    };
    let unresolved = state
        .control
        .hostnames()
        .without_addresses(state.control.shared_key(&service.key))
        .min_by_key(|(_, has_failed)| *has_failed);
    let (failing, unconfirmed) = failing_addresses(state, &service.key, &stored.failing);
    // The primary may be dead, which only the stored object knows. Until a probe decides, the standby stays.
    let is_unconfirmed = |candidate: &CandidateExplanation| {
        candidate.view.iter().flat_map(|view| &view.addresses).all(|address| unconfirmed.contains(address))
    };
    let is_stored_standby = |candidate: &CandidateExplanation| {
        candidate.role.band == Err(Omission::Standby) && stored.clusters.contains(&candidate.name)
    };
    let mut active = service.candidates.iter().filter(|candidate| candidate.role.band.is_ok());
    if active.all(is_unconfirmed) && service.candidates.iter().any(is_stored_standby) {
        return Desired::Present { content: stored.clone(), awaits_verdict: true };
    }
    let mut content = Content { failing, ..Content::default() };
    for (v4, _) in [true, false].into_iter().zip(service.families).filter(|(_, exists)| *exists) {
        let selected = select(&service, v4, &unconfirmed);
        content.clusters.extend(selected.iter().map(|(candidate, _)| candidate.name.clone()));
        let (dns_name, record_type) = (name.to_owned(), if v4 { "A" } else { "AAAA" }.to_owned());
        let empty = RecordSet { dns_name, record_type, ttl: service.ttl, ..RecordSet::default() };
        match record_sets(&empty, &selected, config) {
            Ok(sets) => content.sets.extend(sets),
            Err(hold) => return Desired::Held(hold),
        }
    }
    match unresolved {
        Some((_, false)) => Desired::Held(Hold::Resolving),
        Some((hostname, true)) if content.sets.is_empty() => Desired::Held(Hold::Unresolved(hostname.to_owned())),
        _ if content.sets.is_empty() => Desired::Absent,
        _ if name.replace('*', WILDCARD_REPLACEMENT).len() > MAX_NAME_LENGTH => Desired::Held(Hold::TooLong),
        _ => Desired::Present { content, awaits_verdict: !unconfirmed.is_empty() },
    }
}

/// Returns the service that answers external queries for `name`.
fn look_up(reader: &TableReader, name: &str) -> Option<ServiceExplanation> {
    let mut question = Question::new();
    question.read_name(Name::parse(name).ok()?.as_wire(), 0)?;
    let anywhere = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    reader.with(|table| {
        let context = table.client_context(View::External, || ClientAddress::new(&anywhere, false));
        explain_service(table, &question, table.zone_at(table.find_zone(&question)?), context)
    })
}

/// Returns the addresses of a service that fail their probes, and the IP addresses that only the record table takes for healthy.
///
/// A process serves an address that it has never reached, because a firewall may block the probes. After a restart, a
/// dead load balancer would therefore return. So an address that the object lists as failing (`stored`) stays
/// so until it is found up.
fn failing_addresses(
    state: &Inspector<'_>,
    key: &FederatedKey,
    stored: &BTreeSet<String>,
) -> (BTreeSet<String>, Vec<IpAddr>) {
    let (control, mut failing, mut unconfirmed) = (state.control, BTreeSet::new(), Vec::new());
    for (address, probed) in control.probed_addresses(key) {
        let (text, is_up) = (address.to_string(), probed.health() == Health::Up);
        let is_unconfirmed = stored.contains(&text) && is_up && probed.tally.up == 0 && probed.vote != Vote::Up;
        let is_forced = |(id, _)| control.directives().service_effect(id, key).forced_up;
        if is_unconfirmed && !control.config().find_cluster(&address.cluster).is_some_and(is_forced) {
            unconfirmed.extend(probed.probes.iter().map(|probe| probe.address));
        }
        if is_unconfirmed || !is_up {
            failing.insert(text);
        }
    }
    (failing, unconfirmed)
}

/// Cluster with its published addresses of one family.
type Selected<'a> = (&'a CandidateExplanation, Vec<IpAddr>);

/// Returns the clusters of an A (`v4`) or AAAA answer. Providers do not keep the order of records, so the addresses that an
/// answer would list last are omitted, unless there are no others.
fn select<'a>(service: &'a ServiceExplanation, v4: bool, unconfirmed: &[IpAddr]) -> Vec<Selected<'a>> {
    let with = |omits_doubtful: bool| {
        let addresses = |candidate: &'a CandidateExplanation| {
            let view = candidate.view.as_ref().filter(|_| candidate.role.omission(v4).is_none())?;
            let is_doubtful = |address| view.suspect || candidate.mass_unready || unconfirmed.contains(address);
            let family = view.addresses.iter().filter(|address| address.is_ipv4() == v4);
            let addresses: Vec<IpAddr> =
                family.filter(|address| !omits_doubtful || !is_doubtful(*address)).copied().collect();
            (!addresses.is_empty()).then_some((candidate, addresses))
        };
        service.candidates.iter().filter_map(addresses).collect::<Vec<_>>()
    };
    Some(with(true)).filter(|selected| !selected.is_empty()).unwrap_or_else(|| with(false))
}

/// Distributes the addresses of one family to sorted record sets, which are copies of `empty`.
fn record_sets(empty: &RecordSet, selected: &[Selected<'_>], config: &Config) -> Result<Vec<RecordSet>, Hold> {
    let weight = |candidate: &CandidateExplanation| candidate.view.as_ref().map_or(0, |view| u32::from(view.weight));
    let highest = selected.iter().map(|(candidate, _)| weight(candidate)).fold(MAX_WEIGHT, u32::max);
    let mut sets = BTreeMap::<_, BTreeSet<IpAddr>>::new();
    for (candidate, addresses) in selected {
        let identity = match config.publish.as_ref().map(|publish| publish.routing).unwrap_or_default() {
            ProviderRouting::Plain => (String::new(), None),
            ProviderRouting::Route53Weighted => {
                let scaled = (weight(candidate) * MAX_WEIGHT).div_ceil(highest);
                (candidate.name.clone(), Some(("aws/weight", scaled.to_string())))
            }
            ProviderRouting::Route53Latency => {
                let cluster = config.cluster(candidate.cluster);
                let region = aws_region(cluster, config).ok_or_else(|| Hold::NoRegion(cluster.name.clone()))?;
                (region.to_owned(), Some(("aws/region", region.to_owned())))
            }
        };
        sets.entry(identity).or_default().extend(addresses);
    }
    let to_set = |((set_identifier, property), addresses): ((_, Option<(&str, _)>), BTreeSet<IpAddr>)| RecordSet {
        targets: addresses.iter().take(MAX_RECORDS).map(ToString::to_string).collect(),
        set_identifier,
        provider_specific: Vec::from_iter(property.map(|(name, value)| Property { name: name.to_owned(), value })),
        ..empty.clone()
    };
    Ok(sets.into_iter().take(MAX_RECORDS).map(to_set).collect())
}

/// Returns the AWS region of a cluster, or the nearest one. Route 53 refuses the whole batch of changes if one has another
/// region. The regions in China belong to a separate Route 53.
fn aws_region(cluster: &ClusterConfig, config: &Config) -> Option<&'static str> {
    let region = cluster.region.as_ref()?;
    let here = config.location.coordinates(region)?;
    let candidates = aws_regions().filter(|(name, _)| !name.starts_with("cn-") || **name == *region.0);
    candidates
        .min_by_key(|(name, there)| (**name != *region.0, here.kilometers_to(*there), *name))
        .map(|(name, _)| name)
}
