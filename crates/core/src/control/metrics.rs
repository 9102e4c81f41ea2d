//! Metrics of clusters, loads, hostnames, directives and health.

use strum::VariantArray;

use super::{Control, HealthMonitor};
use crate::directives::TrackedDirective;
use crate::health::{IgnoreReason, StatusCounts};
use crate::load::SheddingCounts;
use crate::metrics::Scrape;
use crate::model::{Category, Moment};

/// Adds the current metrics of `control`, the server's central state, to a Prometheus scrape.
pub fn write_metrics(control: &Control, now: Moment, scrape: &mut Scrape) {
    let help = "Number of DNS names that are served for services and namespaces.";
    scrape.gauge("signpost_table_names", help, &[], control.publisher.name_count());
    for &category in Category::VARIANTS.iter().filter(|category| category.is_omission()) {
        let help = "Names and addresses of services omitted from answers, by reason.";
        scrape.gauge("signpost_names_omitted", help, &[("reason", category.label())], control.notes().count(category));
    }
    let SheddingCounts { shedding, overloaded } = control.loads().counts();
    let help = "Pairs of service and cluster whose load is so high that some clients are sent to other clusters.";
    scrape.gauge("signpost_backends_shedding", help, &[], shedding);
    let help = "Overloaded services, counted once per cluster. Answers list such a cluster last.";
    scrape.gauge("signpost_backends_overloaded", help, &[], overloaded);
    let help = "Load balancer hostnames whose last lookup failed for IPv4, IPv6 or both.";
    scrape.gauge("signpost_hostnames_unresolved", help, &[], control.hostnames().unresolved_count());
    for (family, count) in ["ipv4", "ipv6"].into_iter().zip(control.hostnames().failed_lookups()) {
        let help = "Failed lookups of load balancer hostnames, by address family.";
        scrape.counter("signpost_hostname_lookup_failures_total", help, &[("family", family)], count);
    }
    for TrackedDirective { cluster, directive, phase, .. } in control.directives().tracked(now) {
        let (cluster, action, phase) =
            (control.cluster_name(cluster).as_str(), directive.action.as_str(), phase.label());
        let help = "Directives (orders of operators, such as a drain) by cluster, action and phase.";
        scrape.gauge("signpost_directives", help, &[("cluster", cluster), ("action", action), ("phase", phase)], 1_u64);
    }
    control.publisher.signatures().into_iter().for_each(|signatures| signatures.write_metrics(scrape));
    for (zone, dnssec) in
        control.config().zones.iter().filter_map(|zone| Some((zone.name.to_string(), zone.dnssec.as_ref()?)))
    {
        for (key, role) in dnssec.keys.all().zip(["signing", "published"]) {
            let labels = &[("zone", &*zone), ("tag", &key.tag.to_string()), ("role", role)];
            scrape.gauge("signpost_dnssec_key", "DNSSEC keys in use. A zone has two during a rollover.", labels, 1_u64);
        }
    }
    write_cluster_metrics(control, scrape);
    control.latency.write_metrics(scrape);
    if let Some(health) = control.health() {
        health.write_metrics(now, scrape);
    }
}

fn write_cluster_metrics(control: &Control, scrape: &mut Scrape) {
    for (id, cluster) in control.config().clusters_with_ids() {
        let (state, labels) = (control.cluster(id), &[("cluster", cluster.name.as_str())]);
        let help = "1 once all kinds of a cluster's objects were listed.";
        scrape.gauge("signpost_cluster_synced", help, labels, state.is_synced);
        let help = "1 while a cluster's data comes from its snapshot and its API server has not confirmed it.";
        scrape.gauge("signpost_cluster_from_snapshot", help, labels, state.snapshot_time().is_some());
        let help = "1 if a cluster did not sync in time. Names not found elsewhere get NXDOMAIN instead of SERVFAIL.";
        scrape.gauge("signpost_cluster_absent", help, labels, control.is_absent(id));
        let help = "1 while a cluster's API server has sent no event or bookmark for 60 s; equally near \
            clusters are preferred.";
        scrape.gauge("signpost_cluster_unresponsive", help, labels, state.is_unresponsive);
        let help = "Unready services that count as ready, because most services of the cluster became unready at once.";
        scrape.gauge("signpost_cluster_held_readiness", help, labels, control.index.held_readiness(id));
        let help = "Load balancer hostnames that are not resolved, because the cluster has too many.";
        scrape.gauge(
            "signpost_cluster_hostnames_omitted",
            help,
            labels,
            control.hostnames().omitted_count(&cluster.name),
        );
    }
    for held in control.index.held_deletions() {
        let labels = &[("cluster", control.cluster_name(held.cluster).as_str()), ("kind", held.kind.label())];
        let help = "Deleted objects that stay in use until a new list from the API server confirms their deletion.";
        scrape.gauge("signpost_cluster_held_deletions", help, labels, held.count);
    }
}

impl HealthMonitor {
    pub(super) fn write_metrics(&self, now: Moment, scrape: &mut Scrape) {
        let tracker = self.tracker();
        let StatusCounts { up, unknown, suspect, down } = tracker.status_counts();
        for (health, count) in [("up", up), ("unknown", unknown), ("suspect", suspect), ("down", down)] {
            let help = "Probed external endpoints by health.";
            scrape.gauge("signpost_health_endpoints", help, &[("health", health)], count);
        }
        for (to, count) in ["fine", "unreached", "disputed", "suspect", "down"].into_iter().zip(tracker.transitions()) {
            let help = "Changes of the health of load balancer addresses, by the new state.";
            scrape.counter("signpost_health_transitions_total", help, &[("to", to)], count);
        }
        for (vote, count) in ["up", "down", "abstain"].into_iter().zip(tracker.own_vote_counts()) {
            let help = "Load balancer addresses that this instance probes, by its own result.";
            scrape.gauge("signpost_health_own_votes", help, &[("vote", vote)], count);
        }
        let help = "1 while this instance abstains from voting, because too many of its probes fail at the same time.";
        scrape.gauge("signpost_health_isolated", help, &[], tracker.is_isolated());
        let help = "1 while no endpoint is removed from answers, because too many went down at the same time.";
        scrape.gauge("signpost_health_frozen", help, &[], tracker.is_frozen());
        let help = "Addresses excluded from probing; they are served as if they were up.";
        scrape.gauge("signpost_probe_addresses_refused", help, &[], self.refused_addresses());
        let help = "Changes of health votes for addresses that are unknown to this instance.";
        scrape.counter("signpost_health_unknown_endpoint_votes_total", help, &[], tracker.unknown_endpoint_votes());
        if let Some(is_counted) = self.is_own_report_counted() {
            let help = "1 while the health votes that this instance writes to its API server can be read back \
                        and are counted.";
            scrape.gauge("signpost_health_own_report_counted", help, &[], is_counted);
        }
        for voter in self.voters() {
            let cluster = voter.cluster.as_str();
            let help = "Number of Signpost instances in a cluster that take part in health votes.";
            scrape.gauge("signpost_health_voter_replicas", help, &[("cluster", cluster)], voter.counted);
            if let Some(at) = voter.last_heartbeat {
                let help = "Seconds since a Signpost instance in a voting cluster last renewed its Lease.";
                scrape.gauge("signpost_health_voter_heartbeat_age_seconds", help, &[("cluster", cluster)], now - at);
            }
            for (reason, count) in IgnoreReason::ALL.into_iter().zip(voter.ignored) {
                let labels = &[("cluster", cluster), ("reason", reason.label())];
                let help = "Number of Signpost instances in a cluster that are excluded from health votes, by reason.";
                scrape.gauge("signpost_health_voter_replicas_ignored", help, labels, count);
            }
        }
    }
}
