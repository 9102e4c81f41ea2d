//! Explanations as text.

use std::fmt;

use signpost_core::location::SUBNET_BITS;

use super::details::{AddressHealth, ClusterContact, PublishedLoad, ServiceDetails, VoteStatus};
use super::{
    AnswerText, CandidateOrigin, ClientLocation, ExplainedCandidate, ExplainedService, Explanation, UnexportedBackend,
};
use crate::report::status::MISCONFIGURED;
use crate::report::{age, ago, columns};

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
        let ClientLocation { address_source, address, matched, assumed_cluster, is_equidistant, scope } = self;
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
        write!(f, ", scope /{scope}")?;
        let subnet_bits = if address.is_ipv4() { SUBNET_BITS.0 } else { SUBNET_BITS.1 };
        let is_divided = matched.as_ref().map_or(!is_equidistant, |matched| matched.prefix.prefix_len() > subnet_bits);
        if is_divided { write!(f, ", clusters ordered as for most of the /{subnet_bits}") } else { Ok(()) }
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
        let head = ["BAND", "CLUSTER", "DISTANCE", "WEIGHT", "SHED", "READY", "ADDRESSES", "REASON"];
        let mut rows = vec![head.map(str::to_owned)];
        for candidate in &self.candidates {
            let dash = || "-".to_owned();
            let mark = |(target, returned)| if returned { format!("{target}*") } else { target };
            let targets: Vec<String> = candidate.targets().into_iter().map(mark).collect();
            rows.push([
                candidate.band.map_or_else(dash, |band| band.to_string()),
                candidate.cluster.clone(),
                match candidate.round_trip_milliseconds {
                    Some(milliseconds) => format!("{milliseconds} ms"),
                    None => candidate.distance_km.map_or_else(dash, |km| format!("{km} km")),
                },
                candidate.weight.to_string(),
                format!("{} %", candidate.shed_percent),
                if candidate.ready { "yes" } else { "no" }.to_owned(),
                if targets.is_empty() { dash() } else { targets.join(" ") },
                candidate.reason.clone(),
            ]);
        }
        columns(f, "  ", &rows)?;
        if self.candidates.iter().flat_map(ExplainedCandidate::targets).any(|(_, returned)| returned) {
            writeln!(f, "  * in this answer")?;
        }
        writeln!(f)?;
        let ServiceDetails { health, directives, loads, contacts } = &self.details;
        let origins =
            self.candidates.iter().filter_map(|candidate| Some((&candidate.cluster, candidate.origin.as_ref()?)));
        let origins: Vec<_> = origins.collect();
        if origins.is_empty() && health.is_empty() && directives.is_empty() && loads.is_empty() && contacts.is_empty() {
            return Ok(());
        }
        for (cluster, origin) in origins {
            writeln!(f, "objects    {cluster}: {origin}")?;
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
        for AddressHealth { cluster, address, probe, health, failure, misconfigured, effect, votes } in health {
            let votes: Vec<String> = votes.iter().map(ToString::to_string).collect();
            writeln!(f, "health     {cluster} {address}: {health} (probe {probe}; votes: {})", votes.join(", "))?;
            failure.iter().try_for_each(|reason| writeln!(f, "           the probe fails: {reason}"))?;
            if *misconfigured {
                writeln!(f, "           the probe {MISCONFIGURED}")?;
            }
            effect.iter().try_for_each(|effect| writeln!(f, "           {effect}"))?;
        }
        writeln!(f)
    }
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
        if *unresponsive { write!(f, "; unresponsive") } else { Ok(()) }
    }
}

impl fmt::Display for PublishedLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PublishedLoad { cluster, load, source, expires_seconds } = self;
        write!(f, "{cluster}: {:.0} %, from {source}", 100.0 * load)?;
        expires_seconds.map_or(Ok(()), |seconds| write!(f, ", expires in {}", age(seconds)))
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
        let flags = [(self.authoritative, ", authoritative"), (self.truncated, ", truncated")];
        let flags: String = flags.iter().filter(|(on, _)| *on).map(|(_, word)| *word).collect();
        writeln!(f, "answer     {}{flags}", self.rcode)?;
        for (title, records) in
            [("", &self.answers), ("authority:", &self.authority), ("additional:", &self.additional)]
        {
            if !title.is_empty() && !records.is_empty() {
                writeln!(f, "  {title}")?;
            }
            records.iter().try_for_each(|record| writeln!(f, "  {record}"))?;
        }
        Ok(())
    }
}
