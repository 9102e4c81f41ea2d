//! `signpost federate`: runs the federation control plane ([`signpost_federation`]) for the clusters of its
//! configuration.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use signpost_core::model::Label;
use signpost_core::settings::{ClusterSource, KubeconfigDigests, MAX_CLUSTERS, Registration};
use signpost_federation::controller::Settings;
use signpost_federation::runtime::{self, FederationPlan, Member, ProcessSettings, RunError, connect};
use signpost_kube::{AccessError, ApiError, ClusterIdentity, Identities, kill_plugins};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::config::{ConfigErrors, FederateConfig, SECRET_NAMESPACE};
use crate::source::access::{self, digest_kubeconfigs};
use crate::source::secrets::{self, Registrations};

/// Stand-in for a cluster name in errors about the federation's API server. They then read "cluster of the federation API".
const API_NAME: &str = "of the federation API";
/// Time limit for the control plane to stop. Kubernetes kills the process 30 s after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Reason why the command cannot start or has to stop.
#[derive(Debug, thiserror::Error)]
pub enum FederateError {
    #[error("{0}")]
    Config(ConfigErrors),
    #[error("{0}")]
    Source(#[from] AccessError),
    #[error("cannot list the Secrets of clusterSecrets: {0}")]
    Secrets(ApiError),
    #[error("cannot start the runtime: {0}")]
    Runtime(io::Error),
    #[error("cannot receive signals: {0}")]
    Signals(io::Error),
    #[error("{0}")]
    ControlPlane(RunError),
    #[error("{0} ended unexpectedly; the process stops so that its supervisor can restart it")]
    TaskEnded(&'static str),
}

/// Runs the control plane until SIGTERM or SIGINT. SIGHUP reloads the list of clusters.
pub fn run(path: &Path) -> Result<(), FederateError> {
    block_on(async {
        // Installed first, so that no signal during the start is lost.
        let mut terminate = signal(SignalKind::terminate()).map_err(FederateError::Signals)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(FederateError::Signals)?;
        let mut hangup = signal(SignalKind::hangup()).map_err(FederateError::Signals)?;
        let stop = CancellationToken::new();
        let mut process = tokio::select! {
            process = Process::start(path, &stop) => process?,
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
        };
        loop {
            tokio::select! {
                ended = &mut process.control_plane => return control_plane_result(ended),
                () = task_ended(&mut process.secrets_watcher) => {
                    return Err(FederateError::TaskEnded("the watcher of the Secrets in clusterSecrets"));
                }
                _ = hangup.recv() => process.reload().await,
                () = process.registrations.changed.notified() => process.update_members().await,
                _ = terminate.recv() => break,
                _ = interrupt.recv() => break,
            }
        }

        info!("stopping");
        stop.cancel();
        match tokio::time::timeout(STOP_TIMEOUT, &mut process.control_plane).await {
            Ok(ended) => control_plane_result(ended),
            Err(_) => {
                warn!("stopping without waiting any longer for the control plane");
                Ok(())
            }
        }
    })
}

/// Returns the changes that the control plane would make now, without making them.
pub fn plan(path: &Path) -> Result<FederationPlan, FederateError> {
    block_on(async {
        let config = FederateConfig::load(path).map_err(FederateError::Config)?;
        let api = connect(API_NAME, access::locate(API_NAME, &config.api)?, None).await?;
        let mut registered = BTreeMap::new();
        if let Some(secrets) = &config.cluster_secrets {
            for (secret, result) in secrets::list_once(secrets).await.map_err(FederateError::Secrets)? {
                match result {
                    Ok((name, registration)) => {
                        registered.insert(name, registration);
                    }
                    Err(error) => warn!(secret, error = error.to_string(), "invalid Secret, no cluster registered"),
                }
            }
        }
        let members = Members::default().update(&config, registered).await?;
        runtime::plan(&settings(&config), api, members).await.map_err(FederateError::ControlPlane)
    })
}

/// Runs a command on a new runtime, and ends all of its tasks and credential plugins afterwards.
fn block_on<T>(command: impl Future<Output = Result<T, FederateError>>) -> Result<T, FederateError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(FederateError::Runtime)?;
    let result = runtime.block_on(command);
    // The wait for blocking tasks has a time limit, because a credential plugin can hang.
    runtime.shutdown_timeout(Duration::from_secs(1));
    kill_plugins();
    result
}

fn settings(config: &FederateConfig) -> Settings {
    Settings {
        federation: config.name.clone(),
        zone: config.zone.to_string().trim_end_matches('.').to_owned(),
        namespace: config.namespace.to_string(),
        secret_namespace: config
            .cluster_secrets
            .as_ref()
            .map_or(SECRET_NAMESPACE.to_owned(), |secrets| secrets.namespace.to_string()),
        dead_after: config.dead_after,
    }
}

fn control_plane_result(ended: Result<Result<(), RunError>, tokio::task::JoinError>) -> Result<(), FederateError> {
    ended.map_err(|_| FederateError::TaskEnded("the control plane"))?.map_err(FederateError::ControlPlane)
}

/// Waits until `task` ends. Without a task, it waits forever.
async fn task_ended(task: &mut Option<JoinHandle<()>>) {
    match task {
        Some(task) => drop(task.await),
        None => std::future::pending().await,
    }
}

/// Running control plane.
struct Process {
    config: FederateConfig,
    registrations: Arc<Registrations>,
    members: Members,
    member_list: watch::Sender<Vec<Member>>,
    control_plane: JoinHandle<Result<(), RunError>>,
    /// Task that watches the Secrets that register clusters; `None` if the configuration has no `clusterSecrets`.
    secrets_watcher: Option<JoinHandle<()>>,
}

impl Process {
    async fn start(path: &Path, stop: &CancellationToken) -> Result<Process, FederateError> {
        let config = FederateConfig::load(path).map_err(FederateError::Config)?;
        let api = connect(API_NAME, access::locate(API_NAME, &config.api)?, None).await?;
        let registrations = Arc::new(Registrations::new(Instant::now()));
        let mut secrets_watcher = None;
        if let Some(cluster_secrets) = &config.cluster_secrets {
            registrations.restore(BTreeMap::new());
            let source = secrets::prepare(cluster_secrets).await?;
            secrets_watcher = Some(tokio::spawn(secrets::run(source, registrations.clone(), stop.clone())));
        }

        // With only a part of the clusters, the control plane would move replicas to them.
        let registered = loop {
            match registrations.registered() {
                Some(registered) => break registered,
                None => registrations.changed.notified().await,
            }
        };
        let mut members = Members::default();
        let list = members.update(&config, registered).await?;
        info!(federation = config.name, clusters = list.len(), "starting the control plane");

        let (member_list, receiver) = watch::channel(list);
        let identity = match &config.identity {
            Some(identity) => identity.clone(),
            None => default_identity()?,
        };
        let settings = ProcessSettings {
            federation: settings(&config),
            identity,
            admin: config.admin,
            admin_hosts: config.admin_hosts.clone(),
        };
        let control_plane = tokio::spawn(runtime::run(settings, api, receiver, stop.clone()));
        Ok(Process { config, registrations, members, member_list, control_plane, secrets_watcher })
    }

    /// Applies the clusters of the configuration file. An invalid file changes nothing.
    async fn reload(&mut self) {
        let new = match FederateConfig::load(&self.config.path) {
            Ok(new) => new,
            // Unquoted, because configuration errors can have several lines.
            Err(errors) => return error!(%errors, "configuration not reloaded, keeping the previous one"),
        };
        let clusters = new.clusters.clone();
        if new != (FederateConfig { clusters: clusters.clone(), ..self.config.clone() }) {
            warn!("only changes of the key `clusters` were applied, the others take effect at the next start");
        }
        self.config.clusters = clusters;
        self.update_members().await;
    }

    async fn update_members(&mut self) {
        let registered = self.registrations.registered().unwrap_or_default();
        match self.members.update(&self.config, registered).await {
            Ok(list) => {
                info!(clusters = list.len(), "list of clusters updated");
                self.member_list.send_replace(list);
            }
            Err(error) => error!(error = error.to_string(), "list of clusters not updated, keeping the previous one"),
        }
    }
}

/// Member clusters with their API clients. A reload keeps a client if its API server and credentials are unchanged.
#[derive(Default)]
struct Members {
    known: BTreeMap<Label, KnownMember>,
    digests: KubeconfigDigests,
    /// Record of which member has which cluster UID (the UID of its `kube-system` namespace). It detects a cluster that is
    /// listed under two names. The federation API is left out, because a new API server with another UID may replace it.
    identities: Arc<Identities>,
    /// Number of API clients created so far. Each new client gets the next number as its version.
    generation: u64,
}

struct KnownMember {
    source: ClusterSource,
    member: Member,
}

impl Members {
    /// Returns the configured and registered clusters, ordered by name. After an error, the known members are
    /// unchanged.
    async fn update(
        &mut self,
        config: &FederateConfig,
        registered: BTreeMap<Label, Registration>,
    ) -> Result<Vec<Member>, AccessError> {
        let mut wanted = BTreeMap::new();
        for cluster in &config.clusters {
            wanted.insert(cluster.name.clone(), (cluster.source.clone(), cluster.labels.clone()));
        }
        for (name, Registration { credentials, labels, region: _ }) in registered {
            if wanted.contains_key(&name) {
                warn!(secret = %name, "cluster not registered, because the configuration has one with this name");
            } else if wanted.len() == MAX_CLUSTERS {
                warn!(secret = %name, limit = MAX_CLUSTERS, "cluster not registered, because there are too many");
            } else {
                wanted.insert(name, (ClusterSource::Registered(credentials), labels));
            }
        }

        let digests = digest_kubeconfigs(wanted.values().map(|(source, _)| source));
        let mut known = BTreeMap::new();
        for (name, (source, labels)) in wanted {
            let has_same_kubeconfig = self.digests.get(&source) == digests.get(&source);
            let member = match self.known.get(&name) {
                Some(old) if old.source == source && has_same_kubeconfig => Member { labels, ..old.member.clone() },
                Some(_) | None => self.connect_member(&name, &source, labels).await?,
            };
            known.insert(name, KnownMember { source, member });
        }
        self.known = known;
        self.digests = digests;
        Ok(self.known.values().map(|known| known.member.clone()).collect())
    }

    /// Returns a member with a new API client for `source`.
    async fn connect_member(
        &mut self,
        name: &Label,
        source: &ClusterSource,
        labels: BTreeMap<String, String>,
    ) -> Result<Member, AccessError> {
        let name = name.as_str();
        let is_registered = matches!(source, ClusterSource::Registered(_));
        let identity = ClusterIdentity::new(name, is_registered, Arc::clone(&self.identities), None);
        let client = connect(name, access::locate(name, source)?, Some(identity)).await?;
        self.generation += 1;
        Ok(Member { name: name.into(), labels, client, client_version: self.generation })
    }
}

/// Returns the name under which this instance holds Leases: `$POD_NAME`, or else the host name with a random suffix. The
/// suffix keeps two instances on one host apart.
fn default_identity() -> Result<String, FederateError> {
    if let Some(pod) = std::env::var("POD_NAME").ok().filter(|name| !name.is_empty()) {
        return Ok(pod);
    }
    let random = getrandom::u32().map_err(|error| FederateError::Runtime(io::Error::other(error.to_string())))?;
    Ok(format!("{}-{random:08x}", rustix::system::uname().nodename().to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use signpost_core::settings::Credentials;

    use super::*;

    const KUBECONFIG: &str = "{current-context: x, contexts: [{name: x, context: {cluster: c}}, {name: y, context: \
                              {cluster: c}}], clusters: [{name: c, cluster: {server: 'https://192.0.2.1'}}]}";

    fn generations(members: &[Member]) -> Vec<(&str, u64)> {
        members.iter().map(|member| (&*member.name, member.client_version)).collect()
    }

    #[tokio::test]
    async fn unchanged_members_keep_their_clients() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("federate.yaml");
        let write_kubeconfig = |text: &str| std::fs::write(directory.path().join("kubeconfig"), text).unwrap();
        let load = |clusters: &str| {
            let text = format!("zone: a.example\napi: {{inCluster: true}}\nclusters: [{clusters}]\n");
            std::fs::write(&path, text).unwrap();
            FederateConfig::load(&path).unwrap_or_else(|errors| panic!("{errors}"))
        };
        write_kubeconfig(KUBECONFIG);
        let [b, c] = ["x", "y"].map(|context| format!("kubeconfig: {{file: kubeconfig, context: {context}}}"));
        let registration = |credentials: &str| Registration {
            credentials: Some(Credentials::new(credentials)),
            labels: [("tier".to_owned(), "gold".to_owned())].into(),
            ..Registration::default()
        };
        let registered = |names: &[&str], credentials: &str| {
            names.iter().map(|name| (Label::parse(name).unwrap(), registration(credentials))).collect()
        };
        let mut members = Members::default();
        let config = load(&format!("{{name: c, {c}}}, {{name: b, {b}}}"));
        // The configured cluster `b` takes precedence.
        let list = members.update(&config, registered(&["a", "b"], KUBECONFIG)).await.unwrap();
        assert_eq!(generations(&list), [("a", 1), ("b", 2), ("c", 3)]);
        assert_eq!(list[0].labels["tier"], "gold");

        let config = load(&format!("{{name: b, {b}, labels: {{tier: new}}}}"));
        let other = KUBECONFIG.replace("192.0.2.1", "192.0.2.2");
        let list = members.update(&config, registered(&["a"], &other)).await.unwrap();
        assert_eq!(generations(&list), [("a", 4), ("b", 2)]);
        assert_eq!(list[1].labels["tier"], "new");

        write_kubeconfig(&other);
        let list = members.update(&config, BTreeMap::new()).await.unwrap();
        assert_eq!(generations(&list), [("b", 5)]);

        write_kubeconfig("{}");
        assert!(members.update(&config, BTreeMap::new()).await.is_err());
        write_kubeconfig(&other);
        let list = members.update(&config, BTreeMap::new()).await.unwrap();
        assert_eq!(generations(&list), [("b", 5)], "an error changes nothing");
    }
}
