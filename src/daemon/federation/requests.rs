//! Requests to the federation task from the admin interface, `explain`, zone dumps and the snapshot writer.

use signpost_core::control::directives::TrackedDirective;
use signpost_core::health::Health;
use signpost_core::load::{LoadSource, LoadSubject};
use signpost_core::model::{
    ClusterAddress, ClusterBackend, ClusterId, Exposure, FederatedService, Moment, Obstacle, ServiceKey,
};
use signpost_core::routing::IngressAddresses;
use signpost_core::settings::{ClusterConfig, Listener, Schema, ZoneConfig};
use tokio::sync::{mpsc, oneshot};

use super::Federation;
use super::health_monitor::HealthMonitor;
use super::obstacles::ClusterConditions;
use crate::daemon::describe_view;
use crate::daemon::snapshot_writer::SnapshotStart;
use crate::dump::ServiceCatalog;
use crate::explain::{ClusterContact, DetailsLookup, DirectiveStatus, PublishedLoad, ServiceDetails, percent};
use crate::metrics::{HealthSample, VoterSample};
use crate::overview::{self, KeyList, Overview, ServiceScope};
use crate::status::{self, ClusterDirectives, DirectivesRequest, ServerStatus};

/// Maximum number of pod addresses in the summary of a headless backend.
const MAX_POD_ADDRESSES: usize = 16;

/// Request with the channel for its reply.
pub enum FederationRequest {
    /// Directives of one cluster.
    Directives {
        request: DirectivesRequest,
        reply: oneshot::Sender<ClusterDirectives>,
    },
    /// Health, directives, loads and cluster contacts of a service.
    ServiceDetails {
        service: ServiceKey,
        /// Schema of the zone that determines which services are exported.
        schema: Schema,
        reply: oneshot::Sender<ServiceDetails>,
    },
    ServiceKeys {
        scope: ServiceScope,
        reply: oneshot::Sender<Vec<ServiceKey>>,
    },
    Status(oneshot::Sender<ServerStatus>),
    /// State of these services in all clusters.
    ServiceSummaries {
        keys: Vec<ServiceKey>,
        reply: oneshot::Sender<Vec<overview::ServiceSummary>>,
    },
    Services {
        keys: Vec<ServiceKey>,
        reply: oneshot::Sender<Vec<FederatedService>>,
    },
    /// First part of a cluster's snapshot; `None` if the cluster is not synced.
    SnapshotStart {
        cluster: ClusterId,
        reply: oneshot::Sender<Option<SnapshotStart>>,
    },
    /// Lines of these services in the cluster's snapshot.
    SnapshotLines {
        cluster: ClusterId,
        keys: Vec<ServiceKey>,
        reply: oneshot::Sender<Vec<u8>>,
    },
}

impl Federation {
    pub(super) fn answer(&self, request: FederationRequest) {
        // A reply fails if the requester has stopped waiting.
        match request {
            FederationRequest::Directives { request, reply } => drop(reply.send(self.cluster_directives(&request))),
            FederationRequest::ServiceDetails { service, schema, reply } => {
                drop(reply.send(self.service_details(&service, schema)));
            }
            FederationRequest::Status(reply) => drop(reply.send(self.server_status())),
            FederationRequest::ServiceKeys { scope, reply } => {
                let mut keys = self.index.keys();
                if scope == ServiceScope::All {
                    keys.extend(self.unexported_keys());
                    keys.sort();
                    keys.dedup();
                }
                drop(reply.send(keys));
            }
            FederationRequest::ServiceSummaries { keys, reply } => {
                let (mut summaries, now) = (Vec::with_capacity(keys.len()), self.now());
                let conditions = self.conditions();
                self.index.services(&keys, |key, service| {
                    let backends = service.map_or(&[][..], |service| &service.backends);
                    let summary = self.summarize(key, backends, &conditions, now);
                    summaries.extend(Some(summary).filter(|summary| !summary.clusters.is_empty()));
                });
                drop(reply.send(summaries));
            }
            FederationRequest::Services { keys, reply } => {
                let mut services = Vec::with_capacity(keys.len());
                self.index.services(&keys, |_, service| services.extend(service.cloned()));
                drop(reply.send(services));
            }
            FederationRequest::SnapshotStart { cluster, reply } => drop(reply.send(self.snapshot_start(cluster))),
            FederationRequest::SnapshotLines { cluster, keys, reply } => {
                drop(reply.send(self.snapshot_lines(cluster, &keys)));
            }
        }
    }

    fn server_status(&self) -> ServerStatus {
        let (config, now) = (self.publisher.config(), self.now());
        let votes = self.health_monitor.as_ref().and_then(HealthMonitor::voter_samples);
        let voter = |name: &str| {
            let (voters, _) = votes.as_ref()?;
            let voter = voters.iter().find(|voter| voter.cluster == name)?;
            let VoterSample { counted_replicas, last_heartbeat, ignored_replicas, .. } = voter;
            Some(status::VoterReplicas {
                counted: *counted_replicas,
                ignored: ignored_replicas.iter().map(|(_, count)| count).sum(),
                heartbeat_age_seconds: last_heartbeat.map(|at| (now - Moment(at)).as_secs_f64()),
            })
        };
        let cluster = |(id, cluster): (ClusterId, &ClusterConfig)| {
            let (services, slices) = self.index.counts(id);
            let from_snapshot = self.from_snapshot.get(&id);
            let coordinates = cluster.region.as_ref().and_then(|region| config.location.coordinates(region));
            status::ClusterStatus {
                name: cluster.name.to_string(),
                state: match (from_snapshot, self.index.is_synced(id)) {
                    (Some(_), _) => status::SyncState::FromSnapshot,
                    (None, true) => status::SyncState::Synced,
                    (None, false) => status::SyncState::NotSynced,
                },
                snapshot_time: from_snapshot.map(|(_, written)| written.to_string()),
                contact_age_seconds: self.contact_age_seconds(id, now),
                absent: self.is_absent(id),
                unresponsive: self.unresponsive.is_unresponsive(id),
                region: cluster.region.as_ref().map(|region| region.0.to_string()),
                availability_zones: cluster.availability_zones.iter().map(|zone| zone.0.to_string()).collect(),
                latitude: coordinates.map(|coordinates| coordinates.latitude()),
                longitude: coordinates.map(|coordinates| coordinates.longitude()),
                drained: self.directives.effect(&LoadSubject::Cluster(id)).drained,
                services: services as u64,
                endpoint_slices: slices as u64,
                problems: self.cluster_problems(id, cluster),
                voter: voter(cluster.name.as_str()),
            }
        };
        let health = self.health_monitor.as_ref().map(|health_monitor| {
            let HealthSample { up, unknown, suspect, down, isolated, frozen, .. } = health_monitor.sample();
            let quorum = if votes.is_some() { "majority" } else { "local" }.to_owned();
            let own_report_counted = votes.as_ref().map(|(_, own_report)| own_report.is_counted);
            status::HealthSummary { quorum, up, unknown, suspect, down, isolated, frozen, own_report_counted }
        });
        let schema = |schema| match schema {
            Schema::Federation => "federation",
            Schema::Mcs => "mcs",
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
        ServerStatus {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_seconds: now.0.as_secs(),
            not_ready: Vec::new(),
            warnings: config.location_warnings().iter().map(ToString::to_string).collect(),
            zones: config.zones.iter().map(zone).collect(),
            listeners: config.listeners.iter().map(listener).collect(),
            problems: self.hostname_problem().into_iter().collect(),
            names: self.publisher.name_count() as u64,
            clusters: config.clusters_with_ids().map(cluster).collect(),
            health,
            directives: self.directives.tracked(now).iter().map(|tracked| self.directive_status(tracked)).collect(),
            federation: None,
        }
    }

    /// Returns the state of a service and of its backend in each cluster.
    fn summarize(
        &self,
        key: &ServiceKey,
        backends: &[ClusterBackend],
        conditions: &ClusterConditions<'_>,
        now: Moment,
    ) -> overview::ServiceSummary {
        let health =
            self.health_monitor.as_ref().map(|health_monitor| health_monitor.status_counts_of(key)).unwrap_or_default();
        let mut backends = backends.to_vec();
        self.hostnames.add_addresses(&mut backends);
        let summary = |backend: &ClusterBackend| {
            let config = self.publisher.config();
            let cluster = config.cluster(backend.cluster);
            let own = LoadSubject::Service(backend.cluster, key.clone());
            let whole = LoadSubject::Cluster(backend.cluster);
            let effect = self.directives.service_effect(backend.cluster, key);
            let by_load = self.loads.shedding(&own).combine(self.loads.shedding(&whole));
            let shed = by_load.combine(effect.shedding()).combine(self.directives.effect(&whole).shedding());
            let sums = health.get(&cluster.name).copied().unwrap_or_default();
            let addresses = match backend.exposure {
                Exposure::LoadBalancer => IngressAddresses::new(backend, cluster).internal,
                Exposure::ClusterOnly => Vec::new(),
            };
            let (pods, inside) = match &backend.cluster_address {
                ClusterAddress::Virtual(addresses) => (None, addresses.clone()),
                ClusterAddress::Headless => {
                    let addresses = backend.pods.iter().flat_map(|pod| pod.addresses.iter().copied());
                    (Some(backend.pods.len()), addresses.take(MAX_POD_ADDRESSES).collect())
                }
            };
            let not_down = sums.up + sums.unknown + sums.suspect;
            // An address that only clients inside clusters get is no problem.
            let obstacle = self.obstacle(key, backend, None);
            let obstacle = obstacle.filter(|obstacle| !matches!(obstacle, Obstacle::OnlyInsideClusters(_)));
            let has_no_address = addresses.is_empty() && (obstacle.is_some() || inside.is_empty());
            let state = match effect.forced_health {
                _ if obstacle.as_ref().is_some_and(Obstacle::prevents_export) => overview::ServiceState::NotExported,
                Some(Health::Down) => overview::ServiceState::Down,
                None if sums.down > 0 && not_down == 0 => overview::ServiceState::Down,
                _ if !backend.ready => overview::ServiceState::NotReady,
                _ if matches!(obstacle, Some(Obstacle::UndeclaredPrivate(_) | Obstacle::UndeclaredGlobal(_))) => {
                    overview::ServiceState::Withheld
                }
                _ if has_no_address => overview::ServiceState::NotReady,
                None if sums.down + sums.suspect > 0 => overview::ServiceState::Suspect,
                _ if self.unready_clusters.contains(backend.cluster) => overview::ServiceState::Suspect,
                _ if shed.overloaded => overview::ServiceState::Overloaded,
                _ if effect.drained => overview::ServiceState::Drained,
                _ if shed.fraction > 0 => overview::ServiceState::Shedding,
                _ => overview::ServiceState::Healthy,
            };
            overview::BackendSummary {
                cluster: cluster.name.to_string(),
                state,
                reason: obstacle.map(|obstacle| obstacle.to_string()),
                exposure: match backend.exposure {
                    Exposure::LoadBalancer => "loadBalancer",
                    Exposure::ClusterOnly => "clusterOnly",
                }
                .to_owned(),
                pods,
                ready: backend.ready,
                addresses,
                inside,
                up: sums.up,
                suspect: sums.suspect,
                down: sums.down,
                unknown: sums.unknown,
                load: self.loads.load(&own, now).or_else(|| self.loads.load(&whole, now)).map(|load| load.fraction()),
                shed_percent: percent(shed.fraction),
            }
        };
        let mut clusters: Vec<overview::BackendSummary> = backends.iter().map(summary).collect();
        clusters.extend(self.unexported_backends(key, &backends, conditions));
        overview::ServiceSummary {
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            state: clusters.iter().map(|backend| backend.state).min().unwrap_or(overview::ServiceState::NotReady),
            clusters,
        }
    }

    /// Returns the health, directives, loads and cluster contacts of a service, which explain its answers.
    pub fn service_details(&self, service: &ServiceKey, schema: Schema) -> ServiceDetails {
        let now = self.now();
        let health = self
            .health_monitor
            .as_ref()
            .map(|health_monitor| health_monitor.endpoint_health(service, now))
            .unwrap_or_default();
        let concerns =
            |tracked: &TrackedDirective<'_>| tracked.directive.service.as_ref().is_none_or(|key| key == service);
        let directives = self.directives.tracked(now).into_iter().filter(concerns);
        let directives = directives.map(|tracked| self.directive_status(&tracked)).collect();
        let config = self.publisher.config();
        let watched = config.clusters_with_ids().filter(|(_, cluster)| cluster.is_watched());
        let backends = self.index.service(service).map(|service| service.backends).unwrap_or_default();
        let unready_ports = |id: ClusterId| {
            let backend = backends.iter().find(|backend| backend.cluster == id);
            backend.into_iter().flat_map(|backend| &backend.unready_ports)
        };
        let contacts = watched.map(|(id, cluster)| ClusterContact {
            cluster: cluster.name.to_string(),
            contact_age_seconds: self.contact_age_seconds(id, now),
            unresponsive: self.unresponsive.is_unresponsive(id),
            snapshot_time: self.from_snapshot.get(&id).map(|(_, written)| written.to_string()),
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
            let (load, origin) = self.loads.published(&subject, now)?;
            Some(PublishedLoad {
                cluster: self.publisher.config().cluster(cluster).name.to_string(),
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

    fn contact_age_seconds(&self, cluster: ClusterId, now: Moment) -> Option<f64> {
        let last_contact = self.handles[cluster.index()].status.last_contact()?;
        Some(now.0.saturating_sub(last_contact.0).as_secs_f64())
    }

    /// Converts a directive for the admin interface.
    pub(super) fn directive_status(&self, tracked: &TrackedDirective<'_>) -> DirectiveStatus {
        let directive = tracked.directive;
        DirectiveStatus {
            cluster: self.publisher.config().cluster(tracked.cluster).name.to_string(),
            service: directive.service.as_ref().map(ToString::to_string),
            action: directive.action.as_str().to_owned(),
            phase: tracked.phase.label().to_owned(),
            from: directive.from.as_ref().map(ToString::to_string),
            until: directive.until.as_ref().map(ToString::to_string),
            reason: directive.reason.to_string(),
            lost: tracked.is_lost,
        }
    }
}

/// Returns the function through which [`crate::explain`] gets the details of a service.
pub fn details_lookup(requests: mpsc::Sender<FederationRequest>) -> DetailsLookup {
    Box::new(move |service, schema| {
        let requests = requests.clone();
        Box::pin(async move {
            let request = |reply| FederationRequest::ServiceDetails { service, schema, reply };
            send_request(&requests, request).await.unwrap_or_default()
        })
    })
}

/// Returns the function through which [`crate::admin`] gets the status of the server.
pub fn status_lookup(requests: mpsc::Sender<FederationRequest>) -> status::StatusLookup {
    Box::new(move || {
        let requests = requests.clone();
        Box::pin(async move { send_request(&requests, FederationRequest::Status).await.unwrap_or_default() })
    })
}

fn list_keys(requests: &mpsc::Sender<FederationRequest>, scope: ServiceScope) -> KeyList {
    let requests = requests.clone();
    Box::pin(async move {
        send_request(&requests, |reply| FederationRequest::ServiceKeys { scope, reply }).await.unwrap_or_default()
    })
}

/// Returns the functions that [`crate::overview`] needs.
pub fn overview(requests: mpsc::Sender<FederationRequest>) -> Overview {
    let of_list = requests.clone();
    Overview {
        list_keys: Box::new(move |scope| list_keys(&of_list, scope)),
        summarize: Box::new(move |keys| {
            let requests = requests.clone();
            Box::pin(async move {
                let summaries =
                    send_request(&requests, |reply| FederationRequest::ServiceSummaries { keys, reply }).await;
                summaries.unwrap_or_default()
            })
        }),
    }
}

/// Returns the functions that [`crate::dump`] needs.
pub fn service_catalog(requests: mpsc::Sender<FederationRequest>) -> ServiceCatalog {
    let of_list = requests.clone();
    ServiceCatalog {
        list_keys: Box::new(move || list_keys(&of_list, ServiceScope::Exported)),
        fetch: Box::new(move |keys| {
            let requests = requests.clone();
            Box::pin(async move {
                let services = send_request(&requests, |reply| FederationRequest::Services { keys, reply }).await;
                services.unwrap_or_default()
            })
        }),
    }
}

/// Sends a request and waits for the reply. Returns `None` if the federation task has ended, which happens
/// only shortly before the end of the process.
pub async fn send_request<T>(
    requests: &mpsc::Sender<FederationRequest>,
    request: impl FnOnce(oneshot::Sender<T>) -> FederationRequest,
) -> Option<T> {
    let (reply, answer) = oneshot::channel();
    requests.send(request(reply)).await.ok()?;
    answer.await.ok()
}
