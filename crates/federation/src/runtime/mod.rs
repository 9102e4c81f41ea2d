//! Watches API servers, sends the requests of the controller, and elects the leader.
//!
//! | module | purpose |
//! |---|---|
//! | `error` | errors that end the process |
//! | `client` | clients for the API servers |
//! | `settings` | checks the settings and the federation API before the start |
//! | `shared` | the controller behind a mutex |
//! | `observe` | passes the objects of all API servers to the controller |
//! | `discovery` | finds the kinds of an API server |
//! | `selection` | runs a reflector for one kind |
//! | `contact` | detects unreachable and restored API servers |
//! | `balancers` | probes the load balancers of the members |
//! | `worker` | sends the controller's requests to one API server |
//! | `api` | translates a request into HTTP |
//! | `votes` | agrees with the other instances on dead clusters |
//! | `user_events` | writes Events |
//! | `plan` | reads everything once and shows the next changes |
//! | `admin`, `metrics` | HTTP server for operators |

mod admin;
pub mod api;
mod balancers;
mod client;
mod clock;
mod contact;
mod discovery;
mod error;
mod metrics;
mod observe;
mod plan;
mod selection;
mod settings;
mod shared;
mod user_events;
mod votes;
mod worker;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use signpost_admin::{AllowedHosts, Liveness};
use signpost_kube::{Candidate, CheckedClient, Standing};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use self::admin::FederateAdmin;
use self::api::ApiServer;
pub use self::client::{Member, connect};
use self::contact::Contacts;
pub use self::discovery::discover;
pub use self::error::RunError;
use self::metrics::FederateMetrics;
pub use self::plan::{FederationPlan, UnreadableMember, plan};
pub use self::settings::ProcessSettings;
use self::shared::SharedController;
use crate::model::ClusterName;
use crate::request::{Target, UserEvent};

/// Maximum time that a shutdown waits for unfinished requests to API servers.
const WORKER_STOP_TIME: Duration = Duration::from_secs(10);
/// Maximum time that a shutdown waits for the release of the Leases and for unfinished requests to the admin server.
const SERVICE_STOP_TIME: Duration = Duration::from_secs(5);

/// Runs the federation control plane until `stop` is cancelled. `members` delivers the current list of member clusters.
/// `federation` is the client for the federation API, from [`connect`].
pub async fn run(
    settings: ProcessSettings,
    federation: CheckedClient,
    mut members: watch::Receiver<Vec<Member>>,
    stop: CancellationToken,
) -> Result<(), RunError> {
    settings.check()?;
    let metrics = FederateMetrics::new();
    let (user_events, event_queue) = mpsc::channel(user_events::MAX_QUEUED);
    let controller = Arc::new(SharedController::new(settings.federation.clone(), user_events, Arc::clone(&metrics)));
    let mut runtime = Runtime {
        settings: Arc::new(settings),
        controller,
        metrics,
        contacts: Arc::default(),
        members: BTreeMap::new(),
        workers: JoinSet::new(),
        services: JoinSet::new(),
        stop: stop.clone(),
        stop_services: CancellationToken::new(),
    };
    runtime.start_admin()?;
    tokio::select! {
        result = settings::check_federation(&federation.kube) => result?,
        () = stop.cancelled() => return Ok(()),
    }
    runtime.start_services(&federation.kube, event_queue);
    runtime.start_server(Target::Federation, federation, stop.child_token());
    loop {
        runtime.set_members(members.borrow_and_update().clone());
        // Waits for the next change of the members.
        loop {
            tokio::select! {
                Ok(()) = members.changed() => break,
                Some(result) = runtime.workers.join_next() => result.map_err(RunError::Panic)?,
                Some(result) = runtime.services.join_next() => result.map_err(RunError::Panic)?,
                () = stop.cancelled() => return runtime.stop().await,
            }
        }
    }
}

/// Running tasks of the federation control plane, with the state that they share.
struct Runtime {
    settings: Arc<ProcessSettings>,
    controller: Arc<SharedController>,
    metrics: Arc<FederateMetrics>,
    contacts: Arc<Contacts>,
    /// For each running member cluster: its `Member::client_version`, and the token that stops its tasks.
    members: BTreeMap<ClusterName, (u64, CancellationToken)>,
    workers: JoinSet<()>,
    /// Auxiliary tasks, such as the leader election and the admin server. `workers` send the controller's API requests.
    services: JoinSet<()>,
    stop: CancellationToken,
    /// Stops the tasks in `services`. It is cancelled only after all `workers` have ended.
    stop_services: CancellationToken,
}

impl Runtime {
    fn start_admin(&mut self) -> Result<(), RunError> {
        let Some(address) = self.settings.admin else { return Ok(()) };
        let state = FederateAdmin {
            controller: Arc::clone(&self.controller),
            metrics: Arc::clone(&self.metrics),
            liveness: Liveness::of(&Handle::current()),
            hosts: Arc::new(AllowedHosts::new(self.settings.admin_hosts.clone())),
            latest: tokio::sync::Mutex::default(),
        };
        let end = TcpListener::bind(address)
            .and_then(|listener| admin::start(listener, state, self.stop_services.clone()))
            .map_err(|error| RunError::Listen { address, error })?;
        self.services.spawn(async move {
            match end.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(%error, "the HTTP server ended"),
                Err(_) => tracing::error!("the HTTP server ended after an internal error"),
            }
        });
        Ok(())
    }

    /// Starts the leader election, the voting on unreachable member clusters, and the writer of Kubernetes Events.
    fn start_services(&mut self, federation: &Client, events: mpsc::Receiver<UserEvent>) {
        self.start_election(federation.clone());
        self.start_votes(federation.clone());
        self.start_pause_log();
        self.start_event_writer(federation.clone(), events);
    }

    fn start_election(&mut self, client: Client) {
        let settings = Arc::clone(&self.settings);
        let controller = Arc::clone(&self.controller);
        let stop = self.stop_services.clone();
        self.services.spawn(async move {
            let namespace = &*settings.federation.namespace;
            let identity = &*settings.identity;
            let candidate = Candidate { client, namespace, lease: votes::LEASE, identity, gaps: None };
            candidate.run(stop, |standing| apply_standing(&controller, &standing)).await;
        });
    }

    fn start_votes(&mut self, client: Client) {
        let settings = Arc::clone(&self.settings);
        let controller = Arc::clone(&self.controller);
        let stop = self.stop_services.clone();
        let contacts = Arc::clone(&self.contacts);
        self.services.spawn(async move {
            votes::run(client, &settings.federation, &settings.identity, &contacts, &controller, stop).await;
        });
    }

    fn start_pause_log(&mut self) {
        let controller = Arc::clone(&self.controller);
        let stop = self.stop_services.clone();
        self.services.spawn(async move {
            stop.run_until_cancelled(controller.log_pauses()).await;
        });
    }

    fn start_event_writer(&mut self, client: Client, events: mpsc::Receiver<UserEvent>) {
        let settings = Arc::clone(&self.settings);
        let metrics = Arc::clone(&self.metrics);
        let stop = self.stop_services.clone();
        self.services.spawn(async move {
            let write = user_events::run(client, &settings.identity, events, metrics);
            stop.run_until_cancelled(write).await;
        });
    }

    /// Starts the tasks of new members, stops those of removed ones, and restarts those with a new client.
    fn set_members(&mut self, members: Vec<Member>) {
        self.contacts.set_clusters(members.iter().map(|member| member.name.clone()));
        let clusters = members.iter().map(|member| (member.name.clone(), member.labels.clone())).collect();
        self.controller.set_clusters(clusters);

        let mut old = std::mem::take(&mut self.members);
        for Member { name, client, client_version, .. } in members {
            let stop = match old.remove(&name) {
                Some((version, stop)) if version == client_version => stop,
                changed => {
                    if let Some((_, stop)) = changed {
                        stop.cancel();
                    }
                    let stop = self.stop.child_token();
                    self.start_server(Target::Member(name.clone()), client, stop.clone());
                    stop
                }
            };
            self.members.insert(name, (client_version, stop));
        }
        for (_, stop) in old.into_values() {
            stop.cancel();
        }
    }

    /// Starts the tasks for one API server: its watches, and the worker that sends the controller's requests to it.
    fn start_server(&mut self, target: Target, client: CheckedClient, stop: CancellationToken) {
        let api = ApiServer::new(client.kube.clone(), &self.settings.federation.federation);
        let controller = Arc::clone(&self.controller);
        let metrics = Arc::clone(&self.metrics);
        self.workers.spawn(worker::run(target.clone(), api, controller, metrics, stop.clone()));
        let settings = Arc::clone(&self.settings);
        let controller = Arc::clone(&self.controller);
        let contacts = Arc::clone(&self.contacts);
        self.services.spawn(async move {
            let observe = observe::run(&target, client, &settings.federation, &controller, &contacts);
            stop.run_until_cancelled(observe).await;
        });
    }

    /// Waits for open requests, then releases the leadership.
    async fn stop(mut self) -> Result<(), RunError> {
        if timeout(WORKER_STOP_TIME, wait_for(&mut self.workers)).await.is_err() {
            tracing::warn!("requests are still open after {WORKER_STOP_TIME:?}, aborting them");
            self.workers.shutdown().await;
        }
        self.stop_services.cancel();
        match timeout(SERVICE_STOP_TIME, wait_for(&mut self.services)).await {
            Ok(result) => result,
            // A slow client of the HTTP server or a slow federation API does not delay the end.
            Err(_) => Ok(()),
        }
    }
}

/// Passes the result of an attempt in the leader election to the controller.
fn apply_standing(controller: &SharedController, standing: &Standing) {
    // A leadership must not start with objects from before an interruption, because the federation API may have been
    // restored from a backup.
    if standing.is_reconnected {
        controller.restart_federation();
    }
    controller.set_leader_until(standing.leader_until);
}

async fn wait_for(tasks: &mut JoinSet<()>) -> Result<(), RunError> {
    while let Some(result) = tasks.join_next().await {
        result.map_err(RunError::Panic)?;
    }
    Ok(())
}
