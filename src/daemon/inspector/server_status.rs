//! Status of the server and its clusters, for `signpost status` and the status page.

use signpost_core::control::HealthMonitor;
use signpost_core::health::{StatusCounts, VoterStatus};
use signpost_core::load::LoadSubject;
use signpost_core::model::ClusterId;
use signpost_core::settings::{Listener, Schema, ZoneConfig};

use super::Inspector;
use super::failures::ClusterFailures;
use crate::daemon::describe_view;
use crate::status::{self, ServerStatus};

impl Inspector<'_> {
    pub(super) fn server_status(&self) -> ServerStatus {
        let (config, now) = (self.control.config(), self.now);
        let voters = self.control.health().map(HealthMonitor::voters).unwrap_or_default();
        let schema = |schema| match schema {
            Schema::Federation => "federation",
            Schema::Mcs => "mcs",
            Schema::Hosts => "hosts",
            Schema::Static => "static",
        };
        let zone = |zone: &ZoneConfig| status::ZoneStatus {
            name: zone.name.to_string(),
            schema: schema(zone.schema).to_owned(),
        };
        let listener = |listener: &Listener| status::ListenerStatus {
            address: listener.address.to_string(),
            view: describe_view(listener.policy.view, config),
        };
        let clusters = config.clusters_with_ids().zip(self.claim_problems());
        ServerStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_seconds: now.0.as_secs(),
            not_ready: Vec::new(),
            warnings: config.location_warnings().iter().map(ToString::to_string).collect(),
            zones: config.zones.iter().map(zone).collect(),
            listeners: config.listeners.iter().map(listener).collect(),
            problems: self.hostname_problem().into_iter().collect(),
            names: self.control.publisher().name_count() as u64,
            clusters: clusters.map(|((id, _), claims)| self.cluster_status(id, &voters, claims)).collect(),
            health: self.control.health().map(health_summary),
            directives: self
                .control
                .directives()
                .tracked(now)
                .iter()
                .map(|tracked| self.directive_status(tracked))
                .collect(),
            federation: None,
        }
    }

    fn cluster_status(
        &self,
        id: ClusterId,
        voters: &[VoterStatus],
        claim_problem: Option<String>,
    ) -> status::ClusterStatus {
        let (config, now) = (self.control.config(), self.now);
        let cluster = config.cluster(id);
        let (services, slices) = self.control.index().counts(id);
        let from_snapshot = self.control.cluster(id).snapshot_time();
        let coordinates = cluster.region.as_ref().and_then(|region| config.location.coordinates(region));
        let failures = self.control.health().map(|health| ClusterFailures::new(health.tracker(), &cluster.name));
        let ClusterFailures { has_failed, problems, note } = failures.unwrap_or_default();
        status::ClusterStatus {
            name: cluster.name.to_string(),
            state: match (from_snapshot, self.control.index().is_synced(id)) {
                (Some(_), _) => status::SyncState::FromSnapshot,
                (None, true) => status::SyncState::Synced,
                (None, false) => status::SyncState::NotSynced,
            },
            snapshot_time: from_snapshot.map(|written| written.to_string()),
            contact_age_seconds: self.contact_age_seconds(id, now),
            failed: has_failed,
            absent: self.control.is_absent(id),
            unresponsive: self.control.cluster(id).is_unresponsive,
            region: cluster.region.as_ref().map(|region| region.0.to_string()),
            availability_zones: cluster.availability_zones.iter().map(|zone| zone.0.to_string()).collect(),
            latitude: coordinates.map(|coordinates| coordinates.latitude()),
            longitude: coordinates.map(|coordinates| coordinates.longitude()),
            drained: self.control.directives().effect(&LoadSubject::Cluster(id)).drained,
            services: services as u64,
            endpoint_slices: slices as u64,
            routes: cluster.hosts.then(|| self.route_count(id) as u64),
            problems: problems.into_iter().chain(self.cluster_problems(id, cluster)).chain(claim_problem).collect(),
            notes: self.missing_crds_note(id).into_iter().chain(note).collect(),
            voter: voters.iter().find(|voter| voter.cluster == cluster.name).map(|voter| status::VoterReplicas {
                counted: voter.counted as u64,
                ignored: voter.ignored.iter().sum::<usize>() as u64,
                heartbeat_age_seconds: voter.last_heartbeat.map(|at| (now - at).as_secs_f64()),
            }),
        }
    }
}

fn health_summary(health: &HealthMonitor) -> status::HealthSummary {
    let tracker = health.tracker();
    let StatusCounts { up, unknown, suspect, down } = tracker.status_counts();
    status::HealthSummary {
        quorum: if tracker.vote_counter().is_some() { "majority" } else { "local" }.to_owned(),
        up: up as u64,
        unknown: unknown as u64,
        suspect: suspect as u64,
        down: down as u64,
        isolated: tracker.is_isolated(),
        frozen: tracker.is_frozen(),
        own_report_counted: health.is_own_report_counted(),
    }
}
