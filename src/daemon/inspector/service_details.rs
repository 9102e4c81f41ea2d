//! State that explains the answers of one service or host name, for `signpost explain`.

use signpost_core::control::HealthMonitor;
use signpost_core::control::TrackedDirective;
use signpost_core::health::Vote;
use signpost_core::load::{LoadSource, LoadSubject};
use signpost_core::model::votes::ProbedEndpoint;
use signpost_core::model::{ClusterBackend, ClusterId, FederatedKey, Moment};
use signpost_core::settings::Schema;

use super::Inspector;
use super::failures::describe_kept;
use crate::explain::{ClusterContact, DetailsRequest, PublishedLoad, ServiceDetails};
use crate::explain::{EndpointHealth, VoteStatus};

impl Inspector<'_> {
    /// Returns the state that explains the answer for a name.
    pub fn service_details(&self, request: &DetailsRequest) -> ServiceDetails {
        let key = request.key.as_ref().zip(request.schema);
        let mut details = key.map(|(key, schema)| self.details_of(key, schema)).unwrap_or_default();
        details.omissions.extend(self.ignored_claims(request));
        details.notes = self.missing_host_notes(request);
        details
    }

    /// Returns the objects, health, directives, loads and cluster contacts of a service.
    fn details_of(&self, service: &FederatedKey, schema: Schema) -> ServiceDetails {
        let now = self.now;
        let health = self.control.health().map(|health| endpoint_health(health, service, now)).unwrap_or_default();
        let backends = self.backends(service);
        let backend_in = |id: ClusterId| backends.iter().find(|backend| backend.cluster == id);
        let concerns = |tracked: &TrackedDirective<'_>| {
            let routed = backend_in(tracked.cluster).map(ClusterBackend::routed_services);
            let is_only_backend = |key: &FederatedKey| matches!(routed, Some([only]) if key.as_service() == Some(only));
            tracked.directive.service.as_ref().is_none_or(|key| key == service || is_only_backend(key))
        };
        let directives = self.control.directives().tracked(now).into_iter().filter(concerns);
        let directives = directives.map(|tracked| self.directive_status(&tracked)).collect();
        let config = self.control.config();
        let watched = config.clusters_with_ids().filter(|(_, cluster)| cluster.is_watched());
        let unready_ports = |id: ClusterId| backend_in(id).into_iter().flat_map(|backend| &backend.unready_ports);
        let contacts = watched.map(|(id, cluster)| ClusterContact {
            cluster: cluster.name.to_string(),
            contact_age_seconds: self.contact_age_seconds(id, now),
            unresponsive: self.control.cluster(id).is_unresponsive,
            snapshot_time: self.control.cluster(id).snapshot_time().map(|written| written.to_string()),
            // Only named ports can be unready on their own, because an unnamed port is the only one.
            unready_ports: unready_ports(id).flat_map(|port| &port.name).map(ToString::to_string).collect(),
        });
        let loads = config.clusters_with_ids().flat_map(|(id, _)| self.published_loads(id, service, backend_in(id)));
        let origin = |backend: &ClusterBackend| {
            Some((config.cluster(backend.cluster).name.to_string(), backend.origin.as_deref()?.into()))
        };
        ServiceDetails {
            obstacles: self.obstacles(service, &backends, schema),
            origins: backends.iter().filter_map(origin).collect(),
            omissions: self.explained_omissions(service),
            notes: Vec::new(),
            health,
            directives,
            loads: loads.collect(),
            contacts: contacts.collect(),
        }
    }

    /// Returns the current loads that a cluster has published for its backend of the service, for the backend Services
    /// of a host name, and for the whole cluster.
    fn published_loads(
        &self,
        cluster: ClusterId,
        service: &FederatedKey,
        backend: Option<&ClusterBackend>,
    ) -> Vec<PublishedLoad> {
        let now = self.now;
        let published = |subject: LoadSubject| {
            let (load, origin) = self.control.loads().published(&subject, now)?;
            Some(PublishedLoad {
                cluster: self.control.config().cluster(cluster).name.to_string(),
                load: load.fraction(),
                source: match (subject, origin) {
                    (LoadSubject::Service(_, FederatedKey::Host(_)), _) => {
                        "annotation of a route or Gateway".to_owned()
                    }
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
        let routed = backend.into_iter().flat_map(ClusterBackend::routed_services).cloned().map(FederatedKey::from);
        let subjects = [service.clone()].into_iter().chain(routed).map(|key| LoadSubject::Service(cluster, key));
        subjects.chain([LoadSubject::Cluster(cluster)]).filter_map(published).collect()
    }
}

/// Returns the endpoints of a service with their status and votes, as `signpost explain` shows them.
fn endpoint_health(health: &HealthMonitor, service: &FederatedKey, now: Moment) -> Vec<EndpointHealth> {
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
            effect: health.tracker().kept_reason(endpoint).map(describe_kept),
            votes,
        })
    };
    health.endpoints_of(service).iter().filter_map(endpoint_health).collect()
}
