//! Reasons for the band of each candidate of a service, or for its omission.

use std::net::IpAddr;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record};
use signpost_core::answer::{CandidateExplanation, ServiceExplanation};
use signpost_core::location::Tier;
use signpost_core::model::FederatedKey;
use signpost_core::routing::Band;
use signpost_core::settings::Config;

use super::bindings::{binding, hints};
use super::{ExplainRequest, ExplainedCandidate, ExplainedService, OmissionReason};

/// Reason why a service is not ready. Host names have more exact reasons, which replace this text.
pub(super) const NO_READY_ENDPOINT: &str = "no ready endpoint";

/// Starting point of distances.
#[derive(Clone, Copy)]
pub(super) struct ClientOrigin<'a> {
    pub region: Option<&'a str>,
    /// The client has the same tier to all clusters.
    pub is_equidistant: bool,
}

/// Explains the place of each candidate in `message`, the answer to `request`.
pub(super) fn explain_service(
    config: &Config,
    mut service: ServiceExplanation,
    origin: ClientOrigin<'_>,
    request: &ExplainRequest,
    message: &Message,
) -> ExplainedService {
    // Order within a band.
    service.candidates.sort_by_key(|candidate| {
        let view = candidate.view.as_ref();
        (view.is_some_and(|v| v.unresponsive), view.is_some_and(|v| v.failing), candidate.name.clone())
    });
    let included = IncludedCandidates::new(&service);
    let answer = AnswerTargets::new(&service, request, message);
    let explain = |candidate| explain_candidate(config, candidate, origin, &included, &answer);
    let mut candidates: Vec<ExplainedCandidate> = service.candidates.iter().map(explain).collect();
    candidates.sort_by_key(|candidate| (candidate.band.is_none(), candidate.band));
    let families = ["IPv4", "IPv6"].iter().zip(service.families).filter(|(_, has)| *has);
    let families = families.map(|(name, _)| (*name).to_owned()).collect();
    ExplainedService {
        health: Vec::new(),
        directives: Vec::new(),
        loads: Vec::new(),
        contacts: Vec::new(),
        host: service.key.as_host().cloned(),
        name: service.name,
        ttl: service.ttl,
        families,
        withholds_ipv6: service.withholds_ipv6,
        candidates,
    }
}

fn explain_candidate(
    config: &Config,
    candidate: &CandidateExplanation,
    origin: ClientOrigin<'_>,
    included: &IncludedCandidates,
    answer: &AnswerTargets,
) -> ExplainedCandidate {
    let cluster = config.clusters.iter().find(|cluster| cluster.name.as_str() == candidate.name);
    let region = cluster.and_then(|cluster| cluster.region.as_ref()).map(|region| &*region.0);
    let tier = match tier_name(candidate.tier) {
        None if origin.is_equidistant => "equal distance",
        None if origin.region.is_some() && origin.region == region => "same region",
        None => "another region",
        Some(tier) => tier,
    };
    let addresses = candidate.view.as_ref().map(|view| view.addresses.clone()).unwrap_or_default();
    let returned: Vec<IpAddr> = answer.addresses.iter().copied().filter(|a| addresses.contains(a)).collect();
    let aliases = candidate.view.as_ref().map(|view| view.aliases.clone()).unwrap_or_default();
    let returned_aliases: Vec<String> =
        aliases.iter().filter(|name| answer.hostnames.contains(name)).cloned().collect();

    let band = included.band_number(candidate);
    let mut reason = match band {
        Ok(band) => band_reason(candidate, band, tier),
        Err(omission) => omission.to_string(),
    };
    if band.is_ok() && !aliases.is_empty() {
        reason += "; hostname of its load balancer instead of addresses";
    }
    if band.is_ok()
        && returned.is_empty()
        && returned_aliases.is_empty()
        && let Some(wants_ipv4) = answer.wants_ipv4
    {
        if answer.one_cluster_per_answer {
            reason += "; not returned: a CNAME allows one cluster per answer";
        } else if addresses.iter().any(|address| address.is_ipv4() == wants_ipv4) {
            reason += "; not returned: limited by the answer mode or maxAnswers";
        }
    }
    ExplainedCandidate {
        cluster: candidate.name.clone(),
        band: band.ok(),
        omission: band.err(),
        reason,
        origin: None,
        tier: tier.to_owned(),
        distance_km: origin.region.zip(region).and_then(|(from, to)| distance_km(config, from, to)),
        ready: candidate.ready,
        weight: match (candidate.weight, &candidate.view) {
            // An included drained candidate counts with weight 1. Show the configured 0 instead.
            (0, _) | (_, None) => candidate.weight,
            (_, Some(view)) => view.weight,
        },
        shed_percent: percent(candidate.shedding.fraction),
        overloaded: candidate.shedding.overloaded,
        addresses,
        returned,
        aliases,
        returned_aliases,
    }
}

/// Returns a part of 255 as a percentage, rounded down.
pub fn percent(part: u8) -> u8 {
    (u32::from(part) * 100 / 255) as u8
}

/// Properties of the candidates that the answer can contain. They tell why others are omitted.
struct IncludedCandidates {
    /// Records of the zone file replace all candidates.
    is_static: bool,
    /// Bands with included candidates, best first.
    bands: Vec<Band>,
    any_ready: bool,
    any_undrained: bool,
    /// A ServiceImport is visible from the client's view.
    any_import: bool,
    /// A candidate has an address family that is not down.
    any_up: bool,
}

impl IncludedCandidates {
    fn new(service: &ServiceExplanation) -> IncludedCandidates {
        let included = || service.candidates.iter().filter(|c| !service.is_static && is_selected(c));
        let views = || included().filter_map(|c| c.view.as_ref());
        let mut bands: Vec<Band> = views().map(|view| view.band).collect();
        bands.sort();
        bands.dedup();
        IncludedCandidates {
            is_static: service.is_static,
            bands,
            any_ready: included().any(|c| c.ready),
            any_undrained: included().any(|c| c.weight > 0),
            any_import: service.candidates.iter().any(|c| c.import && c.view.is_some()),
            any_up: views().any(|view| view.down.contains(&false)),
        }
    }

    /// Returns the number of the candidate's band, from 1, or the reason why no answer contains the candidate.
    fn band_number(&self, candidate: &CandidateExplanation) -> Result<usize, OmissionReason> {
        match &candidate.view {
            _ if self.is_static => Err(OmissionReason::ReplacedByStatic),
            Some(view) if is_selected(candidate) => Ok(self.bands.partition_point(|other| *other < view.band) + 1),
            Some(_) | None => Err(omission(candidate, self)),
        }
    }
}

/// Reports whether routing selects the candidate for at least one address family.
fn is_selected(candidate: &CandidateExplanation) -> bool {
    candidate.view.as_ref().is_some_and(|view| view.returned.contains(&true))
}

/// Addresses and hostnames in the explained answer, and the limits that apply to them.
struct AnswerTargets {
    addresses: Vec<IpAddr>,
    hostnames: Vec<String>,
    /// Requested address family. `None`: the query is not one for the addresses of the service's own name.
    wants_ipv4: Option<bool>,
    /// A candidate needs a CNAME, which excludes all other records at the name (RFC 1034 section 3.6.2).
    one_cluster_per_answer: bool,
}

impl AnswerTargets {
    fn new(service: &ServiceExplanation, request: &ExplainRequest, message: &Message) -> AnswerTargets {
        let hostname = |record: &Record| match &record.data {
            RData::CNAME(name) => Some(name.to_string()),
            RData::SRV(srv) => Some(srv.target.to_string()),
            data => binding(data).map(|binding| binding.target_name.to_string()),
        };
        let records = || message.answers.iter().map(|record| &record.data);
        // Answer mode and maxAnswers apply only to the service's own name, not to single clusters and ports.
        let is_own_name = match service.key {
            FederatedKey::Service(_) => request.name.to_ascii_lowercase().starts_with(&format!("{}.", service.name)),
            FederatedKey::Host(_) => !request.name.starts_with('_'),
        };
        let is_own_name = is_own_name && !message.answers.is_empty();
        let mut views = service.candidates.iter().filter_map(|c| c.view.as_ref());
        AnswerTargets {
            addresses: records()
                .filter_map(RData::ip_addr)
                .chain(records().filter_map(binding).flat_map(hints))
                .collect(),
            hostnames: message.answers.iter().filter_map(hostname).collect(),
            wants_ipv4: match request.rtype.to_ascii_uppercase().as_str() {
                "A" if is_own_name => Some(true),
                "AAAA" if is_own_name => Some(false),
                _ => None,
            },
            one_cluster_per_answer: views.any(|view| !view.aliases.is_empty()),
        }
    }
}

/// Returns the reason why no answer contains the candidate.
fn omission(candidate: &CandidateExplanation, included: &IncludedCandidates) -> OmissionReason {
    let Some(view) = &candidate.view else {
        return match () {
            () if candidate.import => OmissionReason::ImportOfOtherCluster,
            () if included.any_import => OmissionReason::ReplacedByImport,
            () => OmissionReason::OnlyInsideCluster,
        };
    };
    let has_no_target = view.addresses.is_empty() && view.aliases.is_empty();
    match () {
        () if has_no_target && candidate.headless => OmissionReason::NoReadyPod,
        () if has_no_target => OmissionReason::NoAddress,
        () if !candidate.ready && included.any_ready => OmissionReason::NotReady,
        () if view.down.contains(&true) && included.any_up => OmissionReason::Down,
        () if candidate.weight == 0 && included.any_undrained => OmissionReason::Drained,
        () => OmissionReason::NoAddressOfFamily,
    }
}

/// Returns the reason for the candidate's band.
fn band_reason(candidate: &CandidateExplanation, band: usize, tier: &str) -> String {
    let view = candidate.view.as_ref().expect("only visible candidates have a band");
    let mut reasons = vec![format!("band {band}: {tier}")];
    if candidate.import {
        reasons.push("addresses of the ServiceImport".to_owned());
    }
    // The band of a suspect candidate does not depend on its load.
    let is_overloaded = view.band.is_overloaded() && (candidate.shedding.overloaded || !view.suspect);
    if candidate.mass_unready {
        let rank = if is_overloaded { "after all other clusters" } else { "ignored, because no cluster is better" };
        reasons.push(format!("most services of the cluster became unready at once, {rank}"));
    } else if is_overloaded {
        reasons.push("overloaded, after all other clusters".to_owned());
    } else if candidate.shedding.overloaded {
        reasons.push("all clusters are overloaded, load is ignored".to_owned());
    } else if candidate.shedding.fraction > 0 {
        reasons.push(format!("sheds {} %", percent(candidate.shedding.fraction)));
    }
    if !candidate.ready {
        reasons.push(format!("{NO_READY_ENDPOINT}, failing open"));
    }
    if candidate.weight == 0 {
        reasons.push("drained, failing open".to_owned());
    }
    for (family, _) in ["IPv4", "IPv6"].iter().zip(view.down).filter(|(_, down)| *down) {
        reasons.push(format!("{family} addresses are down, returned only if no other cluster has any"));
    }
    if view.suspect {
        reasons.push("suspect, after all working clusters".to_owned());
    } else if view.failing {
        reasons.push("suspect, last in its band".to_owned());
    }
    if view.unresponsive {
        reasons.push("cluster unresponsive, last in its band".to_owned());
    }
    reasons.join("; ")
}

/// Returns the name of a tier (level of proximity to the client), or `None` for tiers by distance.
fn tier_name(tier: Tier) -> Option<&'static str> {
    match tier {
        Tier::OWN_CLUSTER => Some("own cluster"),
        Tier::SAME_AVAILABILITY_ZONE => Some("same availability zone"),
        Tier::SAME_REGION => Some("same region"),
        _ => None,
    }
}

/// Returns the distance between two regions in kilometres.
fn distance_km(config: &Config, from: &str, to: &str) -> Option<u32> {
    let location = &config.location;
    let region = |name: &str| signpost_core::model::Region(name.into());
    let pair = if from < to { (region(from), region(to)) } else { (region(to), region(from)) };
    let coordinates = |name: &str| location.coordinates(&region(name));
    let configured = location.distances.get(&pair).copied();
    configured.or_else(|| Some(coordinates(from)?.kilometers_to(coordinates(to)?)))
}
