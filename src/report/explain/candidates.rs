//! Reasons for the band of each candidate of a service, or for its omission.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record};
use serde::{Deserialize, Serialize};
use signpost_core::answer::{CandidateExplanation, ServiceExplanation};
use signpost_core::location::{DistanceRank, GeoLocation};
use signpost_core::model::{Category, ClusterBackend, FederatedKey, Grade, HostOrigin, Label, Note, Region};
use signpost_core::routing::Band;
use signpost_core::settings::Config;

use crate::report::client::ExplainRequest;
use crate::report::message::{binding, hints};
use crate::report::{notes, percent, strings};

/// One cluster's backend of a service, with its rank in answers to the given client and the reason for that rank.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedCandidate {
    pub cluster: String,
    /// Number of the band (group of equally near clusters), from 1. `None`: the candidate is omitted.
    pub band: Option<usize>,
    pub distance: String,
    /// Distance from the client's region in kilometres. `None`: one of the regions is unknown.
    pub distance_km: Option<u32>,
    /// Measured round-trip time from the client's network in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_milliseconds: Option<f64>,
    pub ready: bool,
    pub weight: u16,
    /// Percentage of answers in which less preferred clusters come before this one, because of its load or a gradual drain.
    pub shed_percent: u8,
    pub overloaded: bool,
    pub addresses: Vec<IpAddr>,
    /// Addresses that this answer contains, as records or as hints of HTTPS and SVCB records.
    pub returned: Vec<IpAddr>,
    /// Load balancer hostnames that are answered instead of addresses, as CNAME and SRV targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Hostnames that this answer contains.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returned_aliases: Vec<String>,
    /// Sentence that explains the candidate's rank in answers, or why it is omitted.
    pub reason: String,
    /// Routes, Gateways and Services from which this backend is made, if the query is for a host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<CandidateOrigin>,
}

impl ExplainedCandidate {
    /// Returns the hostnames, or else the addresses, each with whether this answer contains it.
    pub fn targets(&self) -> Vec<(String, bool)> {
        if self.aliases.is_empty() {
            return self.addresses.iter().map(|a| (a.to_string(), self.returned.contains(a))).collect();
        }
        self.aliases.iter().map(|name| (name.clone(), self.returned_aliases.contains(name))).collect()
    }
}

/// Kubernetes objects (routes, Gateways, Services) through which one cluster serves a host name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidateOrigin {
    /// Routes, Ingresses or the annotated Service, each as `KIND NAMESPACE/NAME`.
    pub routes: Vec<String>,
    /// Gateways whose addresses the candidate has, each as `KIND NAMESPACE/NAME`.
    pub gateways: Vec<String>,
    /// Backend Services, each as `NAMESPACE/SERVICE`.
    pub services: Vec<String>,
    /// Reason why the candidate is not ready. `None`: it is ready.
    pub unready: Option<String>,
}

impl From<&HostOrigin> for CandidateOrigin {
    fn from(origin: &HostOrigin) -> CandidateOrigin {
        let (routes, gateways, services) =
            (strings(&origin.routes), strings(&origin.gateways), strings(&origin.services));
        CandidateOrigin { routes, gateways, services, unready: origin.unready.as_ref().map(ToString::to_string) }
    }
}

/// Place of the client, from which distances are measured.
#[derive(Clone)]
pub(super) struct ClientOrigin {
    /// Cluster whose order the client gets.
    pub cluster: Option<Label>,
    pub region: Option<String>,
    /// Measured round-trip times by cluster name.
    pub milliseconds: BTreeMap<String, f64>,
    /// True if all clusters are equally near to the client.
    pub is_equidistant: bool,
}

/// A service's backends, and diagnostic notes on the parts that are not served. They explain why an answer omits a cluster.
pub(super) struct ClusterNotes<'a> {
    /// Configuration that the backends' cluster IDs refer to. During a reload, the answer table may use another one.
    pub config: &'a Config,
    pub backends: Vec<ClusterBackend>,
    pub notes: Vec<Note>,
}

impl ClusterNotes<'_> {
    fn backend(&self, cluster: &str) -> Option<&ClusterBackend> {
        self.backends.iter().find(|backend| self.config.cluster(backend.cluster).name.as_str() == cluster)
    }
}

/// Explains the rank of each candidate (backend of the service) in `message`, the answer to `request`. Candidates that the
/// answer omits come last.
pub(super) fn explain_candidates(
    config: &Config,
    service: &ServiceExplanation,
    origin: &ClientOrigin,
    request: &ExplainRequest,
    message: &Message,
    known: Option<&ClusterNotes<'_>>,
) -> Vec<ExplainedCandidate> {
    let included = IncludedCandidates::new(service);
    let answer = AnswerTargets::new(service, request, message);
    let mut candidates: Vec<&CandidateExplanation> = service.candidates.iter().collect();
    candidates.sort_by_key(|candidate| {
        let (band, view) = (included.band_number(candidate), candidate.view.as_ref());
        (band.is_none(), band, view.is_some_and(|v| v.unresponsive), &candidate.name)
    });
    candidates.iter().map(|candidate| explain_candidate(config, candidate, origin, &included, &answer, known)).collect()
}

fn explain_candidate(
    config: &Config,
    candidate: &CandidateExplanation,
    origin: &ClientOrigin,
    included: &IncludedCandidates,
    answer: &AnswerTargets,
    known: Option<&ClusterNotes<'_>>,
) -> ExplainedCandidate {
    let cluster = config.clusters.iter().find(|cluster| cluster.name.as_str() == candidate.name);
    let region = cluster.and_then(|cluster| cluster.region.as_ref()).map(|region| &*region.0);
    let round_trip_milliseconds = origin.milliseconds.get(&candidate.name).copied();
    let distance = match distance_name(candidate.distance) {
        None if origin.cluster.as_ref().is_some_and(|own| own.as_str() == candidate.name) => "cluster of this instance",
        None if round_trip_milliseconds.is_some() => "measured",
        None if !origin.milliseconds.is_empty() => "not measured",
        None if origin.is_equidistant => "equal distance",
        None if origin.region.is_some() && origin.region.as_deref() == region => "same region",
        None => "another region",
        Some(distance) => distance,
    };
    let addresses = candidate.view.as_ref().map(|view| view.addresses.clone()).unwrap_or_default();
    let returned: Vec<IpAddr> = answer.addresses.iter().copied().filter(|a| addresses.contains(a)).collect();
    let aliases = candidate.view.as_ref().map(|view| view.aliases.clone()).unwrap_or_default();
    let returned_aliases: Vec<String> =
        aliases.iter().filter(|name| answer.hostnames.contains(name)).cloned().collect();

    let backend = known.and_then(|known| known.backend(&candidate.name));
    let note = |categories: &[Category]| Some(notes::find(&known?.notes, backend?.cluster, categories)?.to_string());
    let unready = note(&[Category::NotReady]).unwrap_or_else(|| match backend {
        Some(backend) if backend.is_starting => "no serving endpoint; SRV answers list the cluster last".to_owned(),
        Some(_) | None => "no ready endpoint".to_owned(),
    });
    // If no cluster is ready for a host name, the table marks those with endpoints as ready.
    let ready = candidate.ready && backend.is_none_or(|backend| backend.grade() != Grade::Doubtful);
    let no_address = note(&[Category::NoAddress, Category::NotReady]).unwrap_or_else(|| "no address".to_owned());
    let band = included.band_number(candidate);
    let mut reason = match band {
        Some(band) => band_reason(candidate, band, distance, (!ready).then_some(&unready)),
        None => format!("omitted: {}", omission(candidate, included, &no_address, &unready)),
    };
    if band.is_some() && !aliases.is_empty() {
        reason += "; hostname of its load balancer instead of addresses";
    }
    if band.is_some()
        && returned.is_empty()
        && returned_aliases.is_empty()
        && let Some(wants_ipv4) = answer.wants_ipv4
    {
        if answer.one_cluster_per_answer {
            reason += "; not returned: a CNAME allows one cluster per answer";
        } else if addresses.iter().any(|address| address.is_ipv4() == wants_ipv4) {
            reason += match answer.is_only_own_cluster && candidate.distance != DistanceRank::OWN_CLUSTER {
                true => "; not returned: the client might prefer it to its own cluster (RFC 6724)",
                false => "; not returned: limited by the answer mode or maxAnswers",
            };
        }
    }
    ExplainedCandidate {
        cluster: candidate.name.clone(),
        band,
        reason,
        origin: backend.and_then(|backend| Some(backend.origin.as_deref()?.into())),
        distance: distance.to_owned(),
        distance_km: origin.region.as_deref().zip(region).and_then(|(from, to)| distance_km(config, from, to)),
        round_trip_milliseconds,
        ready,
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

/// Summary of the candidates (backends) that the answer can contain, used to explain why the others are omitted.
struct IncludedCandidates {
    /// True if records of the zone file are answered instead of any backend.
    is_static: bool,
    /// Bands (groups of equally preferred clusters) that have backends in answers, best first.
    bands: Vec<Band>,
    any_ready: bool,
    any_undrained: bool,
    /// True if the client's own cluster has a ServiceImport for the service, which then replaces all other backends.
    any_import: bool,
    /// True if at least one of these backends has an address family that is not down.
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

    /// Returns the rank, from 1, of the candidate's group of equally preferred clusters, or `None` if it is omitted.
    fn band_number(&self, candidate: &CandidateExplanation) -> Option<usize> {
        let view = candidate.view.as_ref().filter(|_| !self.is_static && is_selected(candidate))?;
        Some(self.bands.partition_point(|other| *other < view.band) + 1)
    }
}

/// Reports whether routing selects the candidate for at least one address family.
fn is_selected(candidate: &CandidateExplanation) -> bool {
    candidate.view.as_ref().is_some_and(|view| view.returned.contains(&true))
}

/// Addresses and hostnames in the answer that is being explained, and the facts that restrict what it can contain.
struct AnswerTargets {
    addresses: Vec<IpAddr>,
    hostnames: Vec<String>,
    /// True for an A query, false for AAAA. `None`: another type, or not the service's own name (a port's, for example).
    wants_ipv4: Option<bool>,
    /// True if some cluster is answered with a CNAME. A CNAME must stand alone (RFC 1034 section 3.6.2), so each answer
    /// then contains only one cluster.
    one_cluster_per_answer: bool,
    /// True if the answer omits all other clusters, so that the client stays in its own.
    is_only_own_cluster: bool,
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
        let is_ipv4 = request.rtype.eq_ignore_ascii_case("A");
        let is_only_own_cluster =
            service.keeps_client && if is_ipv4 { !service.families[0] } else { !service.withholds_ipv6 };
        let is_own_name = is_own_name && (!message.answers.is_empty() || is_only_own_cluster);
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
            is_only_own_cluster,
        }
    }
}

/// Returns the reason why no answer to this client contains the candidate. `no_address` and `unready` are the sentences
/// for a candidate without an address and for one that is not ready.
fn omission<'a>(
    candidate: &CandidateExplanation,
    included: &IncludedCandidates,
    no_address: &'a str,
    unready: &'a str,
) -> &'a str {
    let has_no_target =
        candidate.view.as_ref().is_some_and(|view| view.addresses.is_empty() && view.aliases.is_empty());
    match &candidate.view {
        _ if included.is_static => "the zone file has records at this name",
        None if candidate.import => "its ServiceImport is only for clients in its cluster",
        None if included.any_import => "clients in this cluster get the ServiceImport",
        None => "not of type LoadBalancer, so only for clients in its cluster",
        Some(_) if has_no_target && candidate.headless => "no ready pod",
        Some(_) if has_no_target => no_address,
        Some(_) if !candidate.ready && included.any_ready => unready,
        Some(view) if view.down.contains(&true) && included.any_up => "external addresses are down",
        Some(_) if candidate.weight == 0 && included.any_undrained => "drained",
        Some(_) => "no address of the requested family",
    }
}

/// Returns the sentence that explains why the candidate is in `band`, its group of equally preferred clusters. `distance`
/// describes its proximity to the client, and `unready` says why the candidate is not ready, if it is not.
fn band_reason(candidate: &CandidateExplanation, band: usize, distance: &str, unready: Option<&String>) -> String {
    let view = candidate.view.as_ref().expect("only visible candidates have a band");
    let mut reasons = vec![format!("band {band}: {distance}")];
    if candidate.import {
        reasons.push("addresses of the ServiceImport".to_owned());
    }
    // The band of a suspect candidate does not depend on its load.
    let is_overloaded = view.band.is_overloaded() && (candidate.shedding.overloaded || !view.suspect);
    if candidate.mass_unready {
        let rank = if is_overloaded { "after all other clusters" } else { "but no other cluster is healthier" };
        reasons.push(format!("most services of the cluster became unready at once, {rank}"));
    } else if is_overloaded {
        reasons.push("overloaded, after all other clusters".to_owned());
    } else if candidate.shedding.overloaded {
        reasons.push("all clusters are overloaded, load is ignored".to_owned());
    } else if candidate.shedding.fraction > 0 {
        reasons.push(format!("sheds {} %", percent(candidate.shedding.fraction)));
    }
    if let Some(unready) = unready {
        reasons.push(format!("{unready}, failing open"));
    }
    if candidate.weight == 0 {
        reasons.push("drained, failing open".to_owned());
    }
    for (family, _) in ["IPv4", "IPv6"].iter().zip(view.down).filter(|(_, down)| *down) {
        reasons.push(format!("{family} addresses are down, returned only if no other cluster has any"));
    }
    if view.suspect {
        reasons.push("suspect, after all working clusters".to_owned());
    }
    if view.unresponsive {
        reasons.push("cluster unresponsive, listed after equally near clusters".to_owned());
    }
    reasons.join("; ")
}

/// Returns the name of a rank, or `None` for ranks by distance.
fn distance_name(distance: DistanceRank) -> Option<&'static str> {
    match distance {
        DistanceRank::OWN_CLUSTER => Some("own cluster"),
        DistanceRank::SAME_AVAILABILITY_ZONE => Some("same availability zone"),
        DistanceRank::SAME_REGION => Some("same region"),
        _ => None,
    }
}

/// Returns the distance between two regions in kilometres.
fn distance_km(config: &Config, from: &str, to: &str) -> Option<u32> {
    let here = GeoLocation { region: Some(Region(from.into())), ..GeoLocation::default() };
    config.location.region_distances().distance(&here, &Region(to.into()))
}
