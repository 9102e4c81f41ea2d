//! State that explains the answers of one service, for `signpost explain`.

use signpost_core::control::HealthMonitor;
use signpost_core::control::TrackedDirective;
use signpost_core::health::Vote;
use signpost_core::load::{LoadSource, LoadSubject};
use signpost_core::model::votes::ProbedEndpoint;
use signpost_core::model::{ClusterId, Moment, ServiceKey};
use signpost_core::settings::Schema;

use super::Inspector;
use crate::explain::{ClusterContact, PublishedLoad, ServiceDetails};
use crate::explain::{EndpointHealth, VoteStatus};

impl Inspector<'_> {
    /// Returns the health, directives, loads and cluster contacts of a service, which explain its answers.
    pub fn service_details(&self, service: &ServiceKey, schema: Schema) -> ServiceDetails {
        let now = self.now;
        let health = self.control.health().map(|health| endpoint_health(health, service, now)).unwrap_or_default();
        let concerns =
            |tracked: &TrackedDirective<'_>| tracked.directive.service.as_ref().is_none_or(|key| key == service);
        let directives = self.control.directives().tracked(now).into_iter().filter(concerns);
        let directives = directives.map(|tracked| self.directive_status(&tracked)).collect();
        let config = self.control.config();
        let watched = config.clusters_with_ids().filter(|(_, cluster)| cluster.is_watched());
        let backends = self.control.index().service(service).map(|service| service.backends).unwrap_or_default();
        let unready_ports = |id: ClusterId| {
            let backend = backends.iter().find(|backend| backend.cluster == id);
            backend.into_iter().flat_map(|backend| &backend.unready_ports)
        };
        let contacts = watched.map(|(id, cluster)| ClusterContact {
            cluster: cluster.name.to_string(),
            contact_age_seconds: self.contact_age_seconds(id, now),
            unresponsive: self.control.cluster(id).is_unresponsive,
            snapshot_time: self.control.cluster(id).snapshot_time().map(|written| written.to_string()),
            // Only named ports can be unready on their own, because an unnamed port is the only one.
            unready_ports: unready_ports(id).flat_map(|port| &port.name).map(ToString::to_string).collect(),
        });
        let loads = config.clusters_with_ids().flat_map(|(id, _)| self.published_loads(id, service, now));
        let (obstacles, omissions) = (self.obstacles(service, schema), self.explained_omissions(service));
        ServiceDetails {
            obstacles,
            omissions,
            health,
            directives,
            loads: loads.collect(),
            contacts: contacts.collect(),
        }
    }

    /// Returns the current loads that a cluster has published for its backend of the service and for the
    /// whole cluster.
    fn published_loads(
        &self,
        cluster: ClusterId,
        service: &ServiceKey,
        now: Moment,
    ) -> impl Iterator<Item = PublishedLoad> {
        let published = |subject: LoadSubject| {
            let (load, origin) = self.control.loads().published(&subject, now)?;
            Some(PublishedLoad {
                cluster: self.control.config().cluster(cluster).name.to_string(),
                load: load.fraction(),
                source: match (subject, origin) {
                    (LoadSubject::Service(_, key), LoadSource::Annotation) => format!("annotation of {key}"),
                    (LoadSubject::Service(_, key), LoadSource::Object { .. }) => format!("ServiceLoad {key}"),
                    (LoadSubject::Cluster(_), _) => "ClusterLoad".to_owned(),
                },
                expires_seconds: match origin {
                    LoadSource::Annotation => None,
                    LoadSource::Object { until } => Some(until.0.saturating_sub(now.0).as_secs_f64()),
                },
            })
        };
        [published(LoadSubject::Service(cluster, service.clone())), published(LoadSubject::Cluster(cluster))]
            .into_iter()
            .flatten()
    }
}

/// Returns the endpoints of a service with their status and votes, as `signpost explain` shows them.
fn endpoint_health(health: &HealthMonitor, service: &ServiceKey, now: Moment) -> Vec<EndpointHealth> {
    let label = |vote| match vote {
        Vote::Up => "up",
        Vote::Down => "down",
        Vote::Abstain => "abstains",
    };
    let endpoint_health = |endpoint: &ProbedEndpoint| {
        let votes = match health.tracker().vote_counter() {
            Some(vote_counter) => vote_counter
                .votes(endpoint)
                .map(|(cluster, vote, last_heartbeat)| VoteStatus {
                    cluster: Some(cluster.to_string()),
                    vote: label(vote).to_owned(),
                    heartbeat_age_seconds: last_heartbeat.map(|at| (now - at).as_secs_f64()),
                })
                .collect(),
            None => {
                let vote = label(health.tracker().own_vote(endpoint)).to_owned();
                vec![VoteStatus { cluster: None, vote, heartbeat_age_seconds: None }]
            }
        };
        Some(EndpointHealth {
            cluster: endpoint.cluster.to_string(),
            endpoint: endpoint.host_port().to_string(),
            probe: health.tracker().probe_description(endpoint),
            health: health.tracker().status(endpoint)?.label().to_owned(),
            votes,
        })
    };
    health.endpoints_of(service).iter().filter_map(endpoint_health).collect()
}
