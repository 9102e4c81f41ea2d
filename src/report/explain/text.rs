//! Explanations as text.

use std::fmt;

use signpost_core::location::SUBNET_BITS;

use super::details::{AddressHealth, ClusterContact, ServiceDetails, VoteStatus};
use super::{
    AnswerText, CandidateOrigin, ClientLocation, ExplainedCandidate, ExplainedService, Explanation, UnexportedBackend,
};
use crate::report::status::MISCONFIGURED;
use crate::report::{age, ago, columns, strings};

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Explanation {
            question,
            view,
            view_reason,
            location,
            latency,
            zone,
            service,
            unexported,
            omissions,
            notes,
            answer,
        } = self;
        writeln!(f, "question   {} {}", question.name, question.rtype)?;
        if let Some(clusters) = &question.without {
            writeln!(f, "without    {clusters}: assumed to have failed")?;
        }
        writeln!(f, "view       {view} ({view_reason})")?;
        if let Some(location) = location {
            writeln!(f, "location   {location}")?;
        }
        if let Some(latency) = latency {
            writeln!(f, "latency    {latency}")?;
        }
        writeln!(f, "zone       {}", zone.as_deref().unwrap_or("none: no zone of this server contains the name"))?;
        match (service, answer.rcode.as_str()) {
            (Some(service), _) => write!(f, "{service}")?,
            (None, "NXDOMAIN") if !unexported.is_empty() => writeln!(f, "service    none: no cluster exports it")?,
            (None, "NXDOMAIN") => writeln!(f, "service    none: the name does not exist in this view")?,
            (None, "SERVFAIL") => writeln!(f, "service    unknown: a cluster that may have it is not synced")?,
            (None, _) => {}
        }
        for UnexportedBackend { cluster, reason } in unexported {
            writeln!(f, "unexported {cluster}: {reason}")?;
        }
        for omission in omissions {
            writeln!(f, "omitted    {omission}")?;
        }
        for note in notes {
            writeln!(f, "note       {note}")?;
        }
        write!(f, "{answer}")
    }
}

impl fmt::Display for ClientLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientLocation { address_source, address, private_subnet, matched, assumed_cluster, is_equidistant, scope } =
            self;
        match matched {
            Some(matched) => {
                match (&matched.region, matched.latitude.zip(matched.longitude)) {
                    (Some(region), _) => write!(f, "{region}")?,
                    (None, Some((north, east))) => write!(f, "{north}, {east}")?,
                    (None, None) if matched.milliseconds.is_empty() => write!(f, "known")?,
                    (None, None) => write!(f, "measured")?,
                }
                write!(f, " ({address_source} {address} is in {}, from {})", matched.prefix, matched.source)?;
            }
            None => write!(f, "unknown ({address_source} {address})")?,
        }
        if let Some(cluster) = assumed_cluster {
            write!(f, ", clusters ordered as for {cluster} (latency.resolvers)")?;
        }
        let Some(scope) = scope else { return Ok(()) };
        if let Some(subnet) = private_subnet {
            return write!(f, ", in place of the private client subnet {subnet}, scope /{scope}");
        }
        write!(f, ", scope /{scope}")?;
        // All client subnets in a network of `subnet_bits` get one order, even if their locations differ.
        let subnet_bits = if address.is_ipv4() { SUBNET_BITS.0 } else { SUBNET_BITS.1 };
        let is_divided = match matched {
            Some(matched) => matched.prefix.prefix_len() > subnet_bits,
            None => !is_equidistant,
        };
        if is_divided {
            write!(f, ", clusters ordered as for most of the /{subnet_bits}")?;
        }
        Ok(())
    }
}

impl fmt::Display for ExplainedService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let families = if self.families.is_empty() { "no address".to_owned() } else { self.families.join(" and ") };
        let kind = if self.host.is_some() { "host" } else { "service" };
        writeln!(f, "{kind:11}{}, {families}, TTL {} s", self.name, self.ttl)?;
        if self.withholds_ipv6 {
            writeln!(f, "           no IPv6, because an available cluster has only IPv4 (families: common)")?;
        }
        if let Some(n) = self.clients_entry {
            writeln!(f, "order      from clients[{n}], which matches this client")?;
        }
        writeln!(f)?;

        let head = ["BAND", "CLUSTER", "DISTANCE", "WEIGHT", "PASSES", "READY", "ADDRESSES", "REASON"];
        let mut rows = vec![head.map(str::to_owned)];
        rows.extend(self.candidates.iter().map(candidate_row));
        columns(f, "  ", &rows)?;
        if self.candidates.iter().flat_map(ExplainedCandidate::targets).any(|(_, returned)| returned) {
            writeln!(f, "  * in this answer")?;
        }
        writeln!(f)?;

        let ServiceDetails { health, directives, loads, contacts } = &self.details;
        // The origin of a candidate lists the Kubernetes objects through which its cluster serves a host name.
        let objects_by_cluster =
            self.candidates.iter().filter_map(|candidate| Some((&candidate.cluster, candidate.origin.as_ref()?)));
        let objects_by_cluster: Vec<_> = objects_by_cluster.collect();
        if objects_by_cluster.is_empty()
            && health.is_empty()
            && directives.is_empty()
            && loads.is_empty()
            && contacts.is_empty()
        {
            return Ok(());
        }
        for (cluster, objects) in objects_by_cluster {
            writeln!(f, "objects    {cluster}: {objects}")?;
        }
        for contact in contacts {
            writeln!(f, "contact    {contact}")?;
        }
        for load in loads {
            writeln!(f, "load       {load}")?;
        }
        for directive in directives {
            writeln!(f, "directive  {directive}")?;
        }
        for address in health {
            write_health(f, address)?;
        }
        writeln!(f)
    }
}

/// Returns the cells of a candidate in the table of candidates. A star marks the addresses that the answer contains.
fn candidate_row(candidate: &ExplainedCandidate) -> [String; 8] {
    let distance = match (candidate.round_trip_milliseconds, candidate.distance_km) {
        (Some(milliseconds), _) => format!("{milliseconds} ms"),
        (None, Some(km)) => format!("{km} km"),
        (None, None) => "-".to_owned(),
    };
    let mut targets = Vec::new();
    for (target, is_returned) in candidate.targets() {
        targets.push(if is_returned { format!("{target}*") } else { target });
    }
    [
        candidate.band.map_or("-".to_owned(), |band| band.to_string()),
        candidate.cluster.clone(),
        distance,
        candidate.weight.to_string(),
        format!("{} %", candidate.passes_percent),
        if candidate.ready { "yes" } else { "no" }.to_owned(),
        if targets.is_empty() { "-".to_owned() } else { targets.join(" ") },
        candidate.reason.clone(),
    ]
}

fn write_health(f: &mut fmt::Formatter<'_>, verdict: &AddressHealth) -> fmt::Result {
    let AddressHealth { cluster, address, probe, health, failure, misconfigured, effect, votes } = verdict;
    writeln!(f, "health     {cluster} {address}: {health} (probe {probe}; votes: {})", strings(votes).join(", "))?;
    if let Some(reason) = failure {
        writeln!(f, "           the probe fails: {reason}")?;
    }
    if *misconfigured {
        writeln!(f, "           the probe {MISCONFIGURED}")?;
    }
    if let Some(effect) = effect {
        writeln!(f, "           {effect}")?;
    }
    Ok(())
}

impl fmt::Display for CandidateOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = self.services.iter().map(|service| format!("Service {service}"));
        // An annotated Service is its own backend.
        let services = services.filter(|service| !self.routes.contains(service));
        let objects: Vec<String> = self.routes.iter().chain(&self.gateways).cloned().chain(services).collect();
        f.write_str(&objects.join(", "))
    }
}

impl fmt::Display for ClusterContact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClusterContact { cluster, contact_age_seconds, unresponsive, link_problem, snapshot_time, unready_ports } =
            self;
        write!(f, "{cluster}: {}", ago(*contact_age_seconds))?;
        if let Some(time) = snapshot_time {
            write!(f, "; data from the snapshot of {time}")?;
        }
        if let Some(problem) = link_problem {
            write!(f, "; cannot read its peer: {problem}")?;
        }
        if !unready_ports.is_empty() {
            write!(f, "; no ready endpoint for port {}", unready_ports.join(", "))?;
        }
        if *unresponsive {
            write!(f, "; unresponsive")?;
        }
        Ok(())
    }
}

impl fmt::Display for VoteStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.cluster, self.ballot_age_seconds) {
            (None, _) => write!(f, "this instance: {}", self.vote),
            (Some(cluster), Some(seconds)) => write!(f, "{cluster}: {}, {} ago", self.vote, age(seconds)),
            (Some(cluster), None) => write!(f, "{cluster}: {}, no ballot", self.vote),
        }
    }
}

impl fmt::Display for AnswerText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let authoritative = if self.authoritative { ", authoritative" } else { "" };
        let truncated = if self.truncated { ", truncated" } else { "" };
        writeln!(f, "answer     {}{authoritative}{truncated}", self.rcode)?;

        let sections = [("", &self.answers), ("authority:", &self.authority), ("additional:", &self.additional)];
        for (title, records) in sections {
            if !title.is_empty() && !records.is_empty() {
                writeln!(f, "  {title}")?;
            }
            for record in records {
                writeln!(f, "  {record}")?;
            }
        }
        Ok(())
    }
}
