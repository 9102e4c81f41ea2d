//! Record sets of a name: the addresses of the external view, in the form that the provider's routing needs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use signpost_core::answer::{CandidateExplanation, CandidateView, ServiceExplanation, explain_service};
use signpost_core::dns::names::Name;
use signpost_core::dns::wire::Question;
use signpost_core::ladder::{Family, Step};
use signpost_core::location::aws_regions;
use signpost_core::model::health::Vote;
use signpost_core::model::{FederatedKey, Health, Label, View};
use signpost_core::routing::Omission;
use signpost_core::settings::{ClusterConfig, Config, ProviderRouting};
use signpost_core::table::{ClientAddress, TableReader};

use super::clusters::Knowledge;
use super::merge::{self, KnownCluster};
use super::names_of;
use super::objects::{ClusterPart, ClusterParts, Content, Property, RecordSet};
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
    /// `awaits_verdict` is true if an address is listed as failing only because the stored object lists it. `hold` says
    /// why a part of the stored object stays.
    Present { content: Content, awaits_verdict: bool, hold: Option<Hold> },
    /// The name has no address in the data of this instance.
    Absent,
    /// The object must stay as it is.
    Held(Hold),
}

/// Reason why the object of a name is not written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum Hold {
    #[error("this instance has no current data of the cluster {0}; if that cluster is down, set its weight to 0")]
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
    // A wildcard can match the name too, but has an object of its own.
    let service =
        look_up(reader, name).filter(|service| names_of(&service.key, config).iter().any(|owned| owned == name));
    let local = match &service {
        Some(service) if service.is_static => return Desired::Absent,
        Some(service) => LocalData::new(state, service, &stored.failing),
        None => LocalData::default(),
    };
    if service.as_ref().is_some_and(|service| keeps_standby(service, &local.unconfirmed, stored)) {
        return Desired::Present { content: stored.clone(), awaits_verdict: true, hold: None };
    }

    // If a cluster with outdated data matters for this name, its part comes from the stored object.
    let outdated_cluster = knowledge.unsynced.iter().find(|cluster| {
        local.selected.contains_key(cluster.as_str()) || stored.clusters.contains_key(cluster.as_str())
    });
    let mut clusters = local.selected.clone();
    let mut ttl = local.ttl;
    let mut hold = None;
    if let Some(cluster) = outdated_cluster {
        clusters = merge::merge(&local.clusters, &local.selected, &stored.clusters, |name| knowledge.is_unsynced(name));
        if clusters.is_empty() {
            return Desired::Held(Hold::Unsynced(cluster.clone()));
        }
        // An annotation in the cluster may have set the TTL.
        ttl = stored.sets.first().map_or(ttl, |set| set.ttl);
        if clusters != local.selected || ttl != local.ttl {
            hold = Some(Hold::Unsynced(cluster.clone()));
        }
    }
    // Failing endpoints that this instance does not probe may belong to an outdated cluster, so they stay listed.
    let mut failing = local.failing;
    if !knowledge.unsynced.is_empty() {
        failing.extend(stored.failing.difference(&local.probed).cloned());
    }

    let mut content = Content { sets: Vec::new(), clusters, failing };
    for (v4, record_type) in [(true, "A"), (false, "AAAA")] {
        let empty =
            RecordSet { dns_name: name.to_owned(), record_type: record_type.to_owned(), ttl, ..RecordSet::default() };
        match record_sets(&empty, &content.clusters, v4, config) {
            Ok(sets) => content.sets.extend(sets),
            Err(hold) => return Desired::Held(hold),
        }
    }

    let unresolved = service.as_ref().and_then(|service| {
        let hostnames = state.control.hostnames().without_addresses(state.control.shared_key(&service.key));
        // A lookup that is still running takes precedence over one that has failed.
        hostnames.min_by_key(|(_, has_failed)| *has_failed)
    });
    match unresolved {
        Some((_, false)) => Desired::Held(Hold::Resolving),
        Some((hostname, true)) if content.sets.is_empty() => Desired::Held(Hold::Unresolved(hostname.to_owned())),
        _ if content.sets.is_empty() => Desired::Absent,
        _ if name.replace('*', WILDCARD_REPLACEMENT).len() > MAX_NAME_LENGTH => Desired::Held(Hold::TooLong),
        _ => Desired::Present { content, awaits_verdict: !local.unconfirmed.is_empty(), hold },
    }
}

/// Reports whether the `stored` object must keep its standby cluster. That is the case if the object lists all IPv4 addresses of
/// the active clusters as failing, and no probe of this instance has reached one of them yet (`unconfirmed`).
fn keeps_standby(service: &ServiceExplanation, unconfirmed: &[IpAddr], stored: &Content) -> bool {
    let active = service.candidates.iter().filter(|candidate| candidate.role.band.is_ok());
    let mut active_addresses =
        active.flat_map(|candidate| &candidate.view).flat_map(|view| deciding_addresses(&view.addresses, true));
    let mut standbys = service.candidates.iter().filter(|candidate| candidate.role.band == Err(Omission::Standby));
    active_addresses.all(|address| unconfirmed.contains(address))
        && standbys.any(|standby| stored.clusters.contains_key(&standby.name))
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

/// State of a name according to the record table and the probes of this instance.
#[derive(Default)]
struct LocalData {
    /// Clusters that the name's order permits.
    clusters: BTreeMap<String, KnownCluster>,
    /// Clusters and addresses that get the traffic.
    selected: ClusterParts,
    ttl: u32,
    /// Endpoints with probes, as `HOST:PORT`.
    probed: BTreeSet<String>,
    /// Those of them that fail.
    failing: BTreeSet<String>,
    /// Addresses that only the record table takes for healthy.
    unconfirmed: Vec<IpAddr>,
}

impl LocalData {
    /// Reads the state of `service`, whose stored object lists the endpoints `failing`.
    fn new(state: &Inspector<'_>, service: &ServiceExplanation, failing: &BTreeSet<String>) -> LocalData {
        let mut local = LocalData { ttl: service.ttl, ..LocalData::default() };
        let down = local.read_probes(state, &service.key, failing);
        let backends = state.control.index().service(&service.key).map(|service| service.backends).unwrap_or_default();
        let is_weighted = routing(state.control.config()) == ProviderRouting::Route53Weighted;
        for candidate in service.candidates.iter().filter(|candidate| candidate.role.band != Err(Omission::Unlisted)) {
            let Some(view) = &candidate.view else { continue };
            let backends = backends.iter().filter(|backend| backend.cluster == candidate.cluster);
            let addresses =
                view.addresses.iter().copied().filter(|address| address.is_ipv4() || !service.withholds_ipv6);
            let steps = family_steps(view, &local.unconfirmed);
            let part = ClusterPart {
                addresses: addresses.collect(),
                hostnames: backends.flat_map(|backend| &backend.hostnames).map(ToString::to_string).collect(),
                step: steps[0].min(steps[1]),
                group: view.group,
                weight: is_weighted.then_some(view.weight),
            };
            // An address that fails its probes is not dead if a directive keeps it in service.
            let mut dead = BTreeSet::from_iter(local.unconfirmed.iter().copied());
            for address in &down {
                let is_served = steps[family_index(address)].can_serve() && view.addresses.contains(address);
                if !is_served {
                    dead.insert(*address);
                }
            }
            let is_drained = candidate.weight == 0;
            local.clusters.insert(candidate.name.clone(), KnownCluster { part, steps, dead, is_drained });
        }

        for (v4, has_family) in [true, false].into_iter().zip(service.families) {
            if !has_family {
                continue;
            }
            let can_ipv4_serve = local.selected.keys().any(|name| local.clusters[name].steps[0].can_serve());
            for (candidate, addresses) in select(service, v4, &local.unconfirmed) {
                let known = local.clusters.get(&candidate.name).expect("a selected cluster is listed and has a view");
                // The table does not know that these addresses have failed, or it would withhold them itself.
                if !v4 && can_ipv4_serve && !known.steps[1].can_serve() {
                    continue;
                }
                merge::add(&mut local.selected, &candidate.name, &known.part, addresses);
            }
        }
        local
    }

    /// Records the results of the probes, and returns the addresses whose verdicts are not up.
    ///
    /// A process serves an address that it has never reached, because a firewall may block the probes. After a restart, a
    /// dead load balancer would therefore return. So an address that the object lists as failing (`stored`) stays
    /// so until it is found up.
    fn read_probes(&mut self, state: &Inspector<'_>, key: &FederatedKey, stored: &BTreeSet<String>) -> Vec<IpAddr> {
        let control = state.control;
        let mut down = Vec::new();
        for (address, probed) in control.probed_addresses(key) {
            let text = address.to_string();
            let is_up = probed.health() == Health::Up;
            let is_unconfirmed = stored.contains(&text) && is_up && probed.tally.up == 0 && probed.vote != Vote::Up;
            let addresses = probed.probes.iter().map(|probe| probe.address);
            if !is_up {
                down.extend(addresses);
            } else if is_unconfirmed && !is_forced_up(state, &address.cluster, key) {
                self.unconfirmed.extend(addresses);
            }
            if is_unconfirmed || !is_up {
                self.failing.insert(text.clone());
            }
            self.probed.insert(text);
        }
        down
    }
}

/// Returns the steps of a cluster for IPv4 and IPv6. A family whose addresses are all `unconfirmed` is failing.
fn family_steps(view: &CandidateView, unconfirmed: &[IpAddr]) -> [Step; 2] {
    [true, false].map(|v4| {
        let is_unconfirmed = deciding_addresses(&view.addresses, v4).all(|address| unconfirmed.contains(address));
        if is_unconfirmed { Step::Failing } else { view.standing.rank(Family::new(v4)).step() }
    })
}

/// Returns the IPv4 (`v4`) or IPv6 addresses, or those of the other family if there are none.
fn deciding_addresses(addresses: &[IpAddr], v4: bool) -> impl Iterator<Item = &IpAddr> {
    let has_family = addresses.iter().any(|address| address.is_ipv4() == v4);
    addresses.iter().filter(move |address| !has_family || address.is_ipv4() == v4)
}

/// Reports whether a directive forces the service `key` up in `cluster`.
fn is_forced_up(state: &Inspector<'_>, cluster: &Label, key: &FederatedKey) -> bool {
    let found = state.control.config().find_cluster(cluster);
    found.is_some_and(|(id, _)| state.control.directives().service_effect(id, key).forced_up)
}

/// Returns the position of an address's family in arrays that have IPv4 first and IPv6 second.
fn family_index(address: &IpAddr) -> usize {
    usize::from(address.is_ipv6())
}

fn routing(config: &Config) -> ProviderRouting {
    config.publish.as_ref().map(|publish| publish.routing).unwrap_or_default()
}

/// Cluster with its published addresses of one family.
type Selected<'a> = (&'a CandidateExplanation, Vec<IpAddr>);

/// Returns the clusters of an A (`v4`) or AAAA answer. Providers do not keep the order of records, so the addresses that an
/// answer would list last are omitted, unless there are no others.
fn select<'a>(service: &'a ServiceExplanation, v4: bool, unconfirmed: &[IpAddr]) -> Vec<Selected<'a>> {
    let mut all = Vec::new();
    let mut trusted = Vec::new();
    for candidate in &service.candidates {
        let Some(view) = &candidate.view else { continue };
        let addresses = Vec::from_iter(view.addresses.iter().copied().filter(|address| address.is_ipv4() == v4));
        if candidate.role.omission(v4).is_some() || addresses.is_empty() {
            continue;
        }
        let confirmed = Vec::from_iter(addresses.iter().copied().filter(|address| !unconfirmed.contains(address)));
        if !view.suspect && !candidate.mass_unready && !confirmed.is_empty() {
            trusted.push((candidate, confirmed));
        }
        all.push((candidate, addresses));
    }
    if trusted.is_empty() { all } else { trusted }
}

/// Distributes the addresses of one family to sorted record sets, which are copies of `empty`.
fn record_sets(empty: &RecordSet, parts: &ClusterParts, v4: bool, config: &Config) -> Result<Vec<RecordSet>, Hold> {
    let mut selected = Vec::new();
    for cluster in &config.clusters {
        if let Some(part) = parts.get(cluster.name.as_str())
            && part.family(v4).next().is_some()
        {
            let weight = u32::from(part.weight.unwrap_or(cluster.weight));
            selected.push((cluster, part, weight));
        }
    }
    // Weights are only scaled down if one of them exceeds the limit of Route 53.
    let highest = selected.iter().map(|(_, _, weight)| *weight).fold(MAX_WEIGHT, u32::max);

    // Clusters with the same set identifier and provider-specific property share a set.
    let mut sets = BTreeMap::<_, BTreeSet<IpAddr>>::new();
    for (cluster, part, weight) in selected {
        let identity = match routing(config) {
            ProviderRouting::Plain => (String::new(), None),
            ProviderRouting::Route53Weighted => {
                let scaled = (weight * MAX_WEIGHT).div_ceil(highest);
                (cluster.name.to_string(), Some(("aws/weight", scaled.to_string())))
            }
            ProviderRouting::Route53Latency => {
                let region = aws_region(cluster, config).ok_or_else(|| Hold::NoRegion(cluster.name.clone()))?;
                (region.to_owned(), Some(("aws/region", region.to_owned())))
            }
        };
        sets.entry(identity).or_default().extend(part.family(v4));
    }

    let sets = sets.into_iter().take(MAX_RECORDS).map(|((set_identifier, property), addresses)| RecordSet {
        targets: addresses.iter().take(MAX_RECORDS).map(ToString::to_string).collect(),
        set_identifier,
        provider_specific: Vec::from_iter(property.map(|(name, value)| Property { name: name.to_owned(), value })),
        ..empty.clone()
    });
    Ok(sets.collect())
}

/// Returns the AWS region of a cluster, or the nearest one. Route 53 refuses the whole batch of changes if one has another
/// region. The regions in China belong to a separate Route 53.
fn aws_region(cluster: &ClusterConfig, config: &Config) -> Option<&'static str> {
    let region = cluster.region.as_ref()?;
    let here = config.location.coordinates(region)?;
    let candidates = aws_regions().filter(|(name, _)| !name.starts_with("cn-") || **name == *region.0);
    // `false` sorts first, so the cluster's own region wins over any distance.
    candidates
        .min_by_key(|(name, there)| (**name != *region.0, here.kilometers_to(*there), *name))
        .map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use signpost_core::ladder::Standing;
    use signpost_core::routing::Band;

    use super::*;

    #[test]
    fn a_family_that_failed_before_a_restart_stays_failing_while_the_other_one_works() {
        let [ipv4, ipv6] = ["192.0.2.1", "2001:db8::1"].map(|text| text.parse::<IpAddr>().unwrap());
        let view = |addresses| CandidateView {
            drain_share: 0,
            load_move: Default::default(),
            band: Band::OWN_CLUSTER,
            standing: Standing::WORKING,
            group: 0,
            has_share: false,
            weight: 100,
            addresses,
            aliases: Vec::new(),
            down: [false; 2],
            suspect: false,
            unresponsive: false,
        };
        assert_eq!(family_steps(&view(vec![ipv4, ipv6]), &[ipv4]), [Step::Failing, Step::Working]);
        assert_eq!(family_steps(&view(vec![ipv4, ipv6]), &[ipv6]), [Step::Working, Step::Failing]);
        assert_eq!(family_steps(&view(vec![ipv4]), &[]), [Step::Working; 2]);
    }
}
