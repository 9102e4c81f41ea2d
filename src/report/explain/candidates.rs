//! Reasons for the band of each candidate of a service, or for its omission.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use hickory_proto::op::Message;
use hickory_proto::rr::RData;
use serde::{Deserialize, Serialize};
use signpost_core::answer::{CandidateExplanation, ServiceExplanation};
use signpost_core::ladder::{Cause, Family, Step};
use signpost_core::location::{DistanceRank, GeoLocation};
use signpost_core::model::{Category, ClusterBackend, ClusterId, FederatedKey, HostOrigin, Label, Note, Region};
use signpost_core::routing::Omission;
use signpost_core::settings::Config;

use crate::report::client::ExplainRequest;
use crate::report::load::{NameLoad, describe_passing, share_percent};
use crate::report::message::{binding, hints};
use crate::report::{age, notes, percent, strings};

/// One cluster's backend of a service, with its rank in answers to the given client and the reason for that rank.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExplainedCandidate {
    pub cluster: String,
    /// Number of the band (group of equally near clusters), from 1. `None`: the candidate is omitted.
    pub band: Option<usize>,
    /// Step on the ladder, for the address family of the query. `None`: the client cannot use the candidate.
    pub step: Option<Step>,
    pub distance: String,
    /// Distance from the client's region in kilometres. `None`: one of the regions is unknown.
    pub distance_km: Option<u32>,
    /// Measured round-trip time from the client's network in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_milliseconds: Option<f64>,
    pub ready: bool,
    pub weight: u16,
    /// True if the cluster offers answers to other clusters because of its load.
    pub overloaded: bool,
    /// Percentage of the cluster's answers that `receivers` take because of its load.
    pub passes_percent: u8,
    /// Clusters that take answers of this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub receivers: Vec<String>,
    /// Percentage of the cluster's answers that a gradual drain has moved away.
    pub draining_percent: u8,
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
            return self
                .addresses
                .iter()
                .map(|address| (address.to_string(), self.returned.contains(address)))
                .collect();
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
        let routes = strings(&origin.routes);
        let gateways = strings(&origin.gateways);
        let services = strings(&origin.services);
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

impl ClientOrigin {
    /// Describes how near a candidate is, whose cluster is in `region`.
    fn describe_distance(&self, candidate: &CandidateExplanation, region: Option<&str>) -> &'static str {
        if let Some(name) = distance_name(candidate.distance) {
            name
        } else if self.cluster.as_ref().is_some_and(|cluster| cluster.as_str() == candidate.name) {
            "cluster of this instance"
        } else if self.milliseconds.contains_key(&candidate.name) {
            "measured"
        } else if !self.milliseconds.is_empty() {
            "not measured"
        } else if self.is_equidistant {
            "equal distance"
        } else if region.is_some() && self.region.as_deref() == region {
            "same region"
        } else {
            "another region"
        }
    }
}

/// A service's backends, and diagnostic notes on the parts that are not served. They explain why an answer omits a cluster.
pub(super) struct ClusterNotes<'a> {
    /// Configuration that the backends' cluster IDs refer to. During a reload, the answer table may use another one.
    pub config: &'a Config,
    pub backends: Vec<ClusterBackend>,
    pub notes: Vec<Note>,
    /// Remaining time of each cluster that waits to return.
    pub waits: BTreeMap<ClusterId, Duration>,
    pub loads: BTreeMap<ClusterId, NameLoad>,
    /// Value of the zone's key `autoscalers`.
    pub zone_uses_autoscalers: bool,
}

impl ClusterNotes<'_> {
    fn backend(&self, cluster: &str) -> Option<&ClusterBackend> {
        self.backends.iter().find(|backend| self.config.cluster(backend.cluster).name.as_str() == cluster)
    }

    /// Returns the reason why the backend of a working cluster is in reserve, if it has one.
    fn reserve_reason(&self, cluster: &str) -> Option<String> {
        let backend = self.backend(cluster)?;
        let wait =
            self.waits.get(&backend.cluster).map(|time| format!("waits {} more to return", age(time.as_secs_f64())));
        backend.shortfall().or(wait)
    }

    /// Returns the reason why the clients of an overloaded cluster stay, given that no cluster takes them. Returns `None` if
    /// the cluster is not overloaded.
    fn why_clients_stay(&self, service: &ServiceExplanation, candidate: &CandidateExplanation) -> Option<&'static str> {
        const NO_ROOM: &str = "no other cluster that this client may use shows room";
        let load = self.loads.get(&self.backend(&candidate.name)?.cluster).filter(|load| load.is_overloaded)?;
        Some(if load.has_published_overload {
            NO_ROOM
        } else if self.config.is_publishing {
            "autoscalers do not count for `signpost publish`"
        } else if !self.zone_uses_autoscalers {
            "the zone has `autoscalers: false`"
        } else if service.is_sticky {
            "autoscalers do not count with session affinity"
        } else if candidate.view.as_ref().is_some_and(|view| view.has_share) {
            "autoscalers do not count in a group with shares"
        } else {
            NO_ROOM
        })
    }

    /// Returns the text of the first note on `cluster` that is in `categories`, if the cluster has a backend.
    fn note(&self, cluster: &str, categories: &[Category]) -> Option<String> {
        let backend = self.backend(cluster)?;
        notes::find(&self.notes, backend.cluster, categories).map(ToString::to_string)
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
    let answer = AnswerTargets::new(service, request, message);
    let mut candidates: Vec<&CandidateExplanation> = service.candidates.iter().collect();
    candidates.sort_by_key(|candidate| {
        let band = candidate.role.band.ok();
        let is_unresponsive = candidate.view.as_ref().is_some_and(|view| view.unresponsive);
        (band.is_none(), band, is_unresponsive, &candidate.name)
    });
    candidates
        .iter()
        .map(|candidate| explain_candidate(config, service, candidate, origin, request, &answer, known))
        .collect()
}

fn explain_candidate(
    config: &Config,
    service: &ServiceExplanation,
    candidate: &CandidateExplanation,
    origin: &ClientOrigin,
    request: &ExplainRequest,
    answer: &AnswerTargets,
    known: Option<&ClusterNotes<'_>>,
) -> ExplainedCandidate {
    let cluster = config.clusters.iter().find(|cluster| cluster.name.as_str() == candidate.name);
    let region = cluster.and_then(|cluster| cluster.region.as_ref()).map(|region| &*region.0);
    let distance = origin.describe_distance(candidate, region);

    let addresses = candidate.view.as_ref().map(|view| view.addresses.clone()).unwrap_or_default();
    let returned: Vec<IpAddr> =
        answer.addresses.iter().copied().filter(|address| addresses.contains(address)).collect();
    let aliases = candidate.view.as_ref().map(|view| view.aliases.clone()).unwrap_or_default();
    let returned_aliases: Vec<String> =
        aliases.iter().filter(|name| answer.hostnames.contains(name)).cloned().collect();

    let texts = OmissionTexts::new(candidate, request, known);
    let family = answer.wants_ipv4.map_or(Family::Better, Family::new);
    let standing = candidate.view.as_ref().map(|view| view.standing);
    let step = standing.map(|standing| standing.rank(family).step());
    let band = candidate.role.band.ok();
    let mut reason = match candidate.role.band {
        Ok(band) => band_reason(candidate, band, distance, &texts),
        Err(omission) => format!("omitted: {}", texts.of(omission)),
    };
    if band.is_some() && !aliases.is_empty() {
        reason += "; hostname of its load balancer instead of addresses";
    }
    if !candidate.ready && standing.is_some_and(|standing| standing.cause(family) == Some(Cause::FailedProbe)) {
        reason += "; its probe fails too";
    }
    if let Some(step) = step
        && step != Step::Working
    {
        reason += &format!("; {}", step.label());
    }

    let load_move = candidate.view.as_ref().map(|view| view.load_move.clone()).unwrap_or_default();
    let passes_percent = share_percent(load_move.share);
    let takers = service.candidates.iter().filter(|other| load_move.receivers.contains(&other.cluster));
    let receivers = strings(takers.map(|other| &other.name));
    let why_clients_stay = known.and_then(|known| known.why_clients_stay(service, candidate));
    if !receivers.is_empty() {
        reason += &format!("; overloaded, {}", describe_passing(passes_percent, &receivers));
    } else if let Some(cause) = why_clients_stay.filter(|_| band.is_some()) {
        reason += &format!("; overloaded, but nobody takes its clients: {cause}");
    }
    let draining_percent = candidate.view.as_ref().map_or(0, |view| percent(view.drain_share));
    if band.is_some() && draining_percent > 0 {
        reason += &format!("; draining, {draining_percent} % of its answers have moved");
    }

    let is_missing = band.is_some() && returned.is_empty() && returned_aliases.is_empty();
    if is_missing && let Some(cause) = answer.why_missing(candidate, &texts) {
        reason += &format!("; not returned: {cause}");
    }

    let backend = known.and_then(|known| known.backend(&candidate.name));
    ExplainedCandidate {
        cluster: candidate.name.clone(),
        band: band.map(usize::from),
        step,
        reason,
        origin: backend.and_then(|backend| Some(backend.origin.as_deref()?.into())),
        distance: distance.to_owned(),
        distance_km: origin.region.as_deref().zip(region).and_then(|(from, to)| distance_km(config, from, to)),
        round_trip_milliseconds: origin.milliseconds.get(&candidate.name).copied(),
        ready: candidate.ready,
        weight: match (candidate.weight, &candidate.view) {
            // An included drained candidate counts with weight 1. Show the configured 0 instead.
            (0, _) | (_, None) => candidate.weight,
            (_, Some(view)) => view.weight,
        },
        overloaded: !receivers.is_empty() || why_clients_stay.is_some(),
        passes_percent,
        receivers,
        draining_percent,
        addresses,
        returned,
        aliases,
        returned_aliases,
    }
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
}

impl AnswerTargets {
    fn new(service: &ServiceExplanation, request: &ExplainRequest, message: &Message) -> AnswerTargets {
        let records = message.answers.iter().map(|record| &record.data);
        let mut addresses: Vec<IpAddr> = records.clone().filter_map(RData::ip_addr).collect();
        addresses.extend(records.clone().filter_map(binding).flat_map(hints));

        // Answer mode and maxAnswers apply only to the service's own name, not to single clusters and ports.
        let is_own_name = match service.key {
            FederatedKey::Service(_) => request.name.to_ascii_lowercase().starts_with(&format!("{}.", service.name)),
            FederatedKey::Host(_) => !request.name.starts_with('_'),
        };
        let mut views = service.candidates.iter().filter_map(|candidate| candidate.view.as_ref());
        AnswerTargets {
            addresses,
            hostnames: records.filter_map(target_name).collect(),
            wants_ipv4: match request.rtype.to_ascii_uppercase().as_str() {
                "A" if is_own_name => Some(true),
                "AAAA" if is_own_name => Some(false),
                _ => None,
            },
            one_cluster_per_answer: views.any(|view| !view.aliases.is_empty()),
        }
    }

    /// Returns the reason why this answer has no address of a candidate that has a band. Returns `None` if the query does not
    /// ask for the service's addresses, or if the candidate has none of that family.
    fn why_missing<'t>(&self, candidate: &CandidateExplanation, texts: &'t OmissionTexts) -> Option<&'t str> {
        let has_share = candidate.view.as_ref().is_some_and(|view| view.has_share);
        let can_move = candidate.view.as_ref().is_some_and(|view| view.load_move.share > 0.0 || view.drain_share > 0);
        match candidate.role.omission(self.wants_ipv4?) {
            Some(Omission::NoAddress) => None,
            Some(omission) => Some(texts.of(omission)),
            None if has_share => Some(texts.of(Omission::NotDrawn)),
            None if self.one_cluster_per_answer => Some("a CNAME allows one cluster per answer"),
            None if self.addresses.is_empty() => None,
            None if can_move => Some("this answer has moved, or is limited by the answer mode or maxAnswers"),
            None => Some("limited by the answer mode or maxAnswers"),
        }
    }
}

/// Returns the name to which a CNAME, SRV, HTTPS or SVCB record points.
fn target_name(data: &RData) -> Option<String> {
    match data {
        RData::CNAME(name) => Some(name.to_string()),
        RData::SRV(srv) => Some(srv.target.to_string()),
        _ => binding(data).map(|binding| binding.target_name.to_string()),
    }
}

/// Sentences for the omissions whose cause differs among candidates.
struct OmissionTexts {
    no_address: String,
    unready: String,
    /// Reason why the candidate is in reserve at best, if it is known.
    reserve: Option<String>,
}

impl OmissionTexts {
    fn new(
        candidate: &CandidateExplanation,
        request: &ExplainRequest,
        known: Option<&ClusterNotes<'_>>,
    ) -> OmissionTexts {
        let cluster = candidate.name.as_str();
        let backend = known.and_then(|known| known.backend(cluster));
        let unready = if request.failed_clusters().any(|name| name == cluster) {
            "assumed to have failed".to_owned()
        } else if let Some(note) = known.and_then(|known| known.note(cluster, &[Category::NotReady])) {
            note
        } else if backend.is_some_and(|backend| backend.is_starting) {
            "no serving endpoint; SRV answers list the cluster last".to_owned()
        } else {
            "no ready endpoint".to_owned()
        };
        let no_address = if candidate.headless {
            "no ready pod".to_owned()
        } else {
            let note = known.and_then(|known| known.note(cluster, &[Category::NoAddress, Category::NotReady]));
            note.unwrap_or_else(|| "no address".to_owned())
        };
        let reserve = if candidate.is_maintenance_page {
            Some("last group of fixed addresses".to_owned())
        } else {
            known.and_then(|known| known.reserve_reason(cluster))
        };
        OmissionTexts { no_address, unready, reserve }
    }

    fn of(&self, omission: Omission) -> &str {
        match omission {
            Omission::ZoneFile => "the zone file has records at this name",
            Omission::ForeignImport => "its ServiceImport is only for clients in its cluster",
            Omission::ReplacedByImport => "clients in this cluster get the ServiceImport",
            Omission::NotExposed => "not of type LoadBalancer, so only for clients in its cluster",
            Omission::NotReady => &self.unready,
            Omission::Down => "external addresses are down",
            Omission::Drained => "drained",
            Omission::Unlisted => "not listed in the order",
            Omission::Suspect => "external addresses are suspect",
            Omission::MassUnready => "most services of the cluster became unready at once",
            Omission::Lost => "no other cluster reaches its load balancer",
            Omission::Standby => "standby, an earlier group of the order is active",
            Omission::NotDrawn => "another cluster of the group was drawn",
            Omission::NoAddress => &self.no_address,
            Omission::Reserve => self.reserve.as_deref().unwrap_or("below min-ready, or waits to return"),
            Omission::Ipv6Withheld => "an available cluster has only IPv4",
            Omission::Ipv6Failing => "all IPv6 addresses fail, and IPv4 works",
            Omission::OwnClusterPreferred => "the client might prefer it to its own cluster (RFC 6724)",
        }
    }
}

/// Returns the sentence that explains why the candidate is in `band`, its group of equally preferred clusters. `distance`
/// describes its proximity to the client.
fn band_reason(candidate: &CandidateExplanation, band: u8, distance: &str, texts: &OmissionTexts) -> String {
    let view = candidate.view.as_ref().expect("only visible candidates have a band");
    let is_by_share = view.has_share && candidate.distance != DistanceRank::OWN_CLUSTER;
    let mut reasons = vec![format!("band {band}: {}", if is_by_share { "by share" } else { distance })];
    if candidate.import {
        reasons.push("addresses of the ServiceImport".to_owned());
    }

    if candidate.mass_unready {
        let is_last = view.band.is_behind_all_distances();
        let rank = if is_last { "after all other clusters" } else { "but no other cluster is healthier" };
        reasons.push(format!("most services of the cluster became unready at once, {rank}"));
    }

    let step = view.standing.rank(Family::Better).step();
    if !candidate.ready {
        let is_refuted = step.can_serve() && view.standing.cause(Family::Better) == Some(Cause::FalseCondition);
        let effect = if is_refuted { "but its probe succeeds" } else { "failing open" };
        reasons.push(format!("{}, {effect}", texts.unready));
    }
    if step == Step::Reserve
        && let Some(reserve) = &texts.reserve
    {
        reasons.push(format!("{reserve}, but no other cluster is better"));
    }
    if candidate.weight == 0 {
        reasons.push("drained, failing open".to_owned());
    }
    for (family, _) in ["IPv4", "IPv6"].iter().zip(view.down).filter(|(_, down)| *down) {
        reasons.push(format!("{family} addresses are down, returned only if no other cluster has better ones"));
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
