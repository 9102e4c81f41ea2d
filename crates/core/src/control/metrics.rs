//! Metrics of names, clusters, loads, hostnames, directives and health.

use strum::VariantArray;

use super::Control;
use crate::directives::TrackedDirective;
use crate::ladder::{NameStandings, NameState};
use crate::metrics::Scrape;
use crate::model::{Category, Moment};
use crate::table::Trouble;

/// Adds the current metrics of `control`, the server's central state, to a Prometheus scrape.
pub fn write_metrics(control: &Control, now: Moment, scrape: &mut Scrape) {
    let help = "Number of DNS names that are served for services and namespaces.";
    scrape.gauge("signpost_table_names", help, &[], control.publisher.name_count());
    let census = control.publisher.census();
    for state in NameState::ALL {
        let count = census.count(|name| name.state() == Some(state));
        scrape.gauge("signpost_names", "Services and host names by state.", &[("state", state.label())], count);
    }
    let help = "Names with several clusters, of which only one works.";
    scrape.gauge("signpost_names_on_last_cluster", help, &[], census.count(NameStandings::is_on_last_cluster));
    for &category in Category::VARIANTS.iter().filter(|category| category.is_omission()) {
        let help = "Names and addresses of services omitted from answers, by reason.";
        scrape.gauge("signpost_names_omitted", help, &[("reason", category.label())], control.notes().count(category));
    }
    let help = "Load balancer hostnames whose last lookup failed for IPv4, IPv6 or both.";
    scrape.gauge("signpost_hostnames_unresolved", help, &[], control.hostnames().unresolved_count());
    for (family, count) in ["ipv4", "ipv6"].into_iter().zip(control.hostnames().failed_lookups()) {
        let help = "Failed lookups of load balancer hostnames, by address family.";
        scrape.counter("signpost_hostname_lookup_failures_total", help, &[("family", family)], count);
    }
    for TrackedDirective { cluster, directive, phase, .. } in control.directives().tracked(now) {
        let cluster = control.cluster_name(cluster).as_str();
        let action = directive.action.as_str();
        let phase = phase.label();
        let help = "Directives (orders of operators, such as a drain) by cluster, action and phase.";
        scrape.gauge("signpost_directives", help, &[("cluster", cluster), ("action", action), ("phase", phase)], 1_u64);
    }
    if let Some(signatures) = control.publisher.signatures() {
        signatures.write_metrics(scrape);
    }
    for zone in &control.config().zones {
        let Some(dnssec) = &zone.dnssec else { continue };
        let zone = zone.name.to_string();
        for (key, role) in dnssec.keys.all().zip(["signing", "published"]) {
            let labels = &[("zone", &*zone), ("tag", &key.tag.to_string()), ("role", role)];
            scrape.gauge("signpost_dnssec_key", "DNSSEC keys in use. A zone has two during a rollover.", labels, 1_u64);
        }
    }
    // A cluster that is still being listed may have the only working backend of a name.
    if !control.clusters.iter().any(|(id, cluster)| cluster.is_awaited() && !control.is_absent(id)) {
        write_troubled_names(control, scrape);
        write_replaceable_names(control, scrape);
    }
    write_overloads(control, scrape);
    write_cluster_metrics(control, scrape);
    control.latency.write_metrics(scrape);
    if let Some(health) = control.health() {
        health.write_metrics(scrape);
    }
}

/// Adds a series for each name that is down or on its last cluster. The newest ones have priority, so that idle names
/// cannot hide an outage.
fn write_troubled_names(control: &Control, scrape: &mut Scrape) {
    for trouble in Trouble::ALL {
        let (state, metric, help) = match trouble {
            Trouble::Down => ("down", "signpost_name_down", "1 for a name without a working cluster."),
            Trouble::OnLastCluster => {
                ("on_last_cluster", "signpost_name_on_last_cluster", "1 for a name with only one working cluster left.")
            }
        };
        let names = control.publisher.newest_names(trouble, Trouble::MAX_ALERTS);
        for name in &names {
            scrape.gauge(metric, help, &[("name", &name.to_string())], 1_u64);
        }

        // The census counts a Service once for each zone, so it can exceed a complete list.
        let count = control.publisher.census().count(|name| trouble.applies_to(name));
        let omitted = if names.len() < Trouble::MAX_ALERTS { 0 } else { count.saturating_sub(names.len()) };
        let help = "Names that have no series of their own, because too many are in their state.";
        scrape.gauge("signpost_name_series_omitted", help, &[("state", state)], omitted);
    }
}

/// Adds series for the worst overloads. The name `*` stands for a whole cluster.
fn write_overloads(control: &Control, scrape: &mut Scrape) {
    let worst = control.worst_overloads(Trouble::MAX_ALERTS);
    for overload in &worst {
        let name = overload.service.as_ref().map_or("*".to_owned(), ToString::to_string);
        let labels = &[("cluster", overload.cluster.as_str()), ("name", &name)];
        let help = "Share of its answers for a Service that an overloaded cluster offers to other clusters.";
        scrape.gauge("signpost_overload_offered_ratio", help, labels, overload.passes);
        let help = "Share of an overloaded cluster's answers for a Service that other clusters take.";
        scrape.gauge("signpost_overload_taken_ratio", help, labels, overload.moved);
    }
    let help = "Overloads that have no series of their own, because there are too many.";
    scrape.gauge("signpost_overload_series_omitted", help, &[], control.overloads().len() - worst.len());
}

fn write_replaceable_names(control: &Control, scrape: &mut Scrape) {
    for (id, cluster) in control.config().clusters_with_ids() {
        let names = control.publisher.census().replaceable_names(id);
        let labels = &[("cluster", cluster.name.as_str())];
        let help = "Names of a cluster that another cluster can serve, without those for which it is drained.";
        scrape.gauge("signpost_cluster_replaceable_names", help, labels, names.total);
        let help = "Names that another cluster can serve, and for which this cluster is degraded or worse.";
        scrape.gauge("signpost_cluster_replaceable_names_failing", help, labels, names.failing);
    }
}

fn write_cluster_metrics(control: &Control, scrape: &mut Scrape) {
    for (id, cluster) in control.config().clusters_with_ids() {
        let state = control.cluster(id);
        let labels = &[("cluster", cluster.name.as_str())];
        let help = "1 once all kinds of a cluster's objects were listed.";
        scrape.gauge("signpost_cluster_synced", help, labels, state.is_synced);
        let help = "1 while a cluster's data comes from its snapshot and its API server has not confirmed it.";
        scrape.gauge("signpost_cluster_from_snapshot", help, labels, state.snapshot_time().is_some());
        let help = "1 if a cluster did not sync in time. Names not found elsewhere get NXDOMAIN instead of SERVFAIL.";
        scrape.gauge("signpost_cluster_absent", help, labels, control.is_absent(id));
        let help = "1 while a cluster's API server has sent no event or bookmark for 60 s; equally near \
            clusters are preferred.";
        scrape.gauge("signpost_cluster_unresponsive", help, labels, state.is_unresponsive);
        if let Some(health) = control.health() {
            let help = "Probed addresses of a cluster that are suspect or down.";
            scrape.gauge("signpost_cluster_failing_addresses", help, labels, health.failing_count(&cluster.name));
        }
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
