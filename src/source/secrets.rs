//! Clusters that are registered by Secrets. The Secrets are listed and watched in one namespace, by their label.
//!
//! Registered clusters stay registered while the API server cannot be reached. Log and error messages never
//! contain data from a Secret.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use signpost_core::index::LossGuard;
use signpost_core::model::{Label, Moment};
use signpost_core::pacing::yield_if_due;
use signpost_core::settings::{ClusterSecrets, ClusterSource, MAX_CLUSTERS, Registration};
use signpost_kube::{
    AccessError, ApiClient, ApiError, Collection, EncodedObject, KnownVersion, Reflector, ReflectorStore, Timing,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

pub use self::registrations::Registrations;
pub use self::validation::{LABEL, SecretError};
use super::access;

mod registrations;
mod validation;

const SECRETS: Collection<'_> = Collection { label: Some(LABEL), ..Collection::new("v1", "Secret", "secrets") };
/// Stand-in for a cluster name in errors about the API server that stores the Secrets that register clusters. These errors
/// say "cluster NAME", which then reads "cluster of clusterSecrets".
const CLIENT_NAME: &str = "of clusterSecrets";
/// Maximum number of Secrets that are stored. It exceeds the number of clusters, because some Secrets may be
/// invalid.
const MAX_SECRETS: usize = 2 * MAX_CLUSTERS;

/// Name and settings of the cluster that a Secret registers, or the reason why the Secret is rejected.
pub type SecretResult = Result<(Label, Registration), SecretError>;
/// Result of parsing each listed Secret that registers a cluster, by the name of the Secret.
pub type SecretList = BTreeMap<String, SecretResult>;

/// Reader of the Secrets that register clusters. Its credentials are loaded, but no request has been sent yet.
pub struct SecretSource {
    api: ApiClient,
    config: ClusterSecrets,
}

/// Loads the credentials and builds the client. An error requires action by the operator.
pub async fn prepare(config: &ClusterSecrets) -> Result<SecretSource, AccessError> {
    let api = access::client(CLIENT_NAME, &config.source, Timing::default()).await?;
    Ok(SecretSource { api, config: config.clone() })
}

/// Lists the Secrets that register clusters once, without a watch, for one-shot commands.
pub async fn list_once(config: &ClusterSecrets) -> Result<SecretList, ApiError> {
    let api = access::open(CLIENT_NAME, &config.source, Timing::default()).await?;
    let registrations = Registrations::new(std::time::Instant::now());
    let store = SecretStore::new(config, &registrations);
    let mut list = SecretList::new();
    api.list(SECRETS.in_namespace(config.namespace.as_str()), None, |secret| store.collect(&mut list, &secret)).await?;
    store.complete(&mut list).await?;
    Ok(list)
}

/// Lists and watches the Secrets until `stop` is cancelled.
pub async fn run(
    SecretSource { api, config }: SecretSource,
    registrations: Arc<Registrations>,
    stop: CancellationToken,
) {
    registrations.enable();
    let page_size = api.timing().page_size;
    let connection = registrations.status.observe(api);
    let store = SecretStore::new(&config, &registrations);
    let scopes = [(Some(config.namespace.as_str()), KnownVersion::default())];
    let reflector = Reflector::new(&connection, &store, SECRETS, &[], scopes, page_size);
    stop.run_until_cancelled(connection.api.fetch_first_credential()).await;
    let expiries = registrations.status.follow_expiries(&connection.api);
    stop.run_until_cancelled(futures::future::join(reflector.run(), expiries)).await;
    registrations.status.expiries().clear();
}

/// Store for the listed and watched Secrets that register clusters. It publishes these clusters in [`Registrations`].
struct SecretStore<'a> {
    config: &'a ClusterSecrets,
    registrations: &'a Registrations,
    known: Mutex<KnownSecrets>,
    /// Signals that many Secrets were deleted at once. Their clusters stay registered until a new list confirms the loss.
    deletions_held: Notify,
    /// Creation time of this store. The times at which Secrets were deleted are recorded relative to it.
    started: Instant,
}

struct KnownSecrets {
    by_name: BTreeMap<String, SecretState>,
    losses: LossGuard<String>,
}

/// State of one Secret.
#[derive(Default)]
struct SecretState {
    /// Cluster name and settings from the Secret's last valid version. They stay in use while the Secret is invalid.
    registration: Option<(Label, Registration)>,
    problem: Option<SecretError>,
}

impl<'a> SecretStore<'a> {
    fn new(config: &'a ClusterSecrets, registrations: &'a Registrations) -> SecretStore<'a> {
        let known = Mutex::new(KnownSecrets { by_name: BTreeMap::new(), losses: LossGuard::new() });
        SecretStore { config, registrations, known, deletions_held: Notify::new(), started: Instant::now() }
    }

    fn known(&self) -> MutexGuard<'_, KnownSecrets> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self, secret: &EncodedObject) -> Result<(String, SecretResult), ApiError> {
        yield_if_due();
        let name = name_of(secret)?;
        let result = validation::read(&name, secret.bytes(), self.config.local_servers);
        Ok((name, result))
    }

    /// Records the `result` of parsing the Secret `name`, and logs a new problem. An invalid Secret keeps its last registration.
    fn insert(&self, known: &mut KnownSecrets, name: String, result: SecretResult) {
        if !known.by_name.contains_key(&name) && known.by_name.len() >= MAX_SECRETS {
            return;
        }
        known.losses.mark_present(&name);
        let secret = known.by_name.entry(name.clone()).or_default();
        match result {
            Ok(registration) => *secret = SecretState { registration: Some(registration), problem: None },
            Err(problem) if secret.problem.as_ref() == Some(&problem) => {}
            Err(problem) => {
                let message = match secret.registration {
                    Some(_) => "invalid Secret, its last valid registration stays in use",
                    None => "invalid Secret, no cluster registered",
                };
                let reason = problem.reason();
                let error = problem.to_string();
                warn!(namespace = %self.config.namespace, secret = %name, reason, error, "{message}");
                secret.problem = Some(problem);
            }
        }
    }

    /// Warns if many Secrets that register clusters were deleted at once. These clusters stay in use until a new list,
    /// which this function schedules, confirms the deletions.
    fn report_held_deletions(&self, known: &KnownSecrets) {
        let Some((held, _)) = known.losses.held() else { return };
        self.deletions_held.notify_one();
        warn!(
            namespace = %self.config.namespace,
            held,
            "more than half of the Secrets deleted within 60 s, their clusters stay until a list confirms it"
        );
    }

    fn publish(&self, KnownSecrets { by_name, losses }: &KnownSecrets) {
        let registered = by_name.values().filter_map(|secret| secret.registration.clone()).collect();
        let problems = by_name.iter().filter_map(|(name, secret)| Some((name.clone(), secret.problem.clone()?)));
        self.registrations.set_all(registered, problems.collect(), losses.held().map_or(0, |(count, _)| count));
    }
}

impl ReflectorStore for SecretStore<'_> {
    type List = SecretList;

    fn collect(&self, list: &mut SecretList, secret: &EncodedObject) -> Result<(), String> {
        // One Secret more than the limit lets `complete` notice that there are too many.
        if list.len() <= MAX_SECRETS {
            let (name, result) = self.read(secret).map_err(|error| error.to_string())?;
            list.insert(name, result);
        }
        Ok(())
    }

    async fn complete(&self, list: &mut SecretList) -> Result<(), ApiError> {
        if list.len() > MAX_SECRETS {
            return Err(ApiError::TooManyObjects { limit: MAX_SECRETS });
        }
        for result in list.values_mut() {
            check_credentials(result).await;
        }
        Ok(())
    }

    async fn replace(&self, list: SecretList, _versions: &[String], _is_resync: bool) {
        let known = &mut *self.known();
        let missing = known.by_name.keys().filter(|name| !list.contains_key(*name)).cloned().collect();
        for name in known.losses.allow_missing(missing, known.by_name.len(), Moment(self.started.elapsed())) {
            known.by_name.remove(&name);
        }
        self.report_held_deletions(known);
        for (name, result) in list {
            self.insert(known, name, result);
        }
        self.publish(known);
    }

    async fn store(&self, secret: &EncodedObject) -> Result<(), ApiError> {
        let (name, mut result) = self.read(secret)?;
        check_credentials(&mut result).await;
        let known = &mut *self.known();
        self.insert(known, name, result);
        self.publish(known);
        Ok(())
    }

    async fn delete(&self, secret: &EncodedObject) -> Result<(), ApiError> {
        let name = name_of(secret)?;
        let known = &mut *self.known();
        if known.by_name.contains_key(&name) {
            let is_allowed = known.losses.allow_deletion(&name, known.by_name.len(), Moment(self.started.elapsed()));
            if is_allowed {
                known.by_name.remove(&name);
            } else {
                self.report_held_deletions(known);
            }
        }
        self.publish(known);
        Ok(())
    }

    async fn wait_for_list_request(&self) {
        loop {
            self.deletions_held.notified().await;
            let held = self.known().losses.held();
            if let Some((_, confirm_at)) = held {
                return sleep_until(self.started + confirm_at.0).await;
            }
        }
    }

    fn report_error(&self, error: &ApiError, is_repeated: bool) {
        if !is_repeated {
            let namespace = &self.config.namespace;
            let reason = error.reason().label();
            let error = error.to_string();
            warn!(%namespace, reason, error, "list or watch of cluster Secrets failed, retrying");
        }
    }

    fn report_recovery(&self) {
        info!(namespace = %self.config.namespace, "list and watch of cluster Secrets work again");
    }
}

fn name_of(secret: &EncodedObject) -> Result<String, ApiError> {
    // The message must not quote the object, because it holds credentials.
    Ok(secret.name().ok_or_else(|| ApiError::unexpected("a name", "an object without it"))?.name)
}

/// Rejects a registration whose certificates or keys are invalid. Only building a client reveals this.
async fn check_credentials(result: &mut SecretResult) {
    let Ok((name, registration)) = result else { return };
    let source = ClusterSource::Registered(registration.credentials.clone());
    if access::client(name.as_str(), &source, Timing::default()).await.is_err() {
        *result = Err(SecretError::InvalidCredentials);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use signpost_core::settings::Credentials;

    use super::*;

    fn setup() -> (ClusterSecrets, Registrations) {
        (ClusterSecrets::in_namespace("signpost-clusters"), Registrations::new(std::time::Instant::now()))
    }

    fn valid_secret(name: &str, token: &str) -> SecretResult {
        let registration = Registration { credentials: Some(Credentials::new(token)), ..Registration::default() };
        Ok((Label::parse(name).unwrap(), registration))
    }

    fn secrets(names: impl Iterator<Item = usize>) -> SecretList {
        names.map(|number| format!("c{number}")).map(|name| (name.clone(), valid_secret(&name, "t"))).collect()
    }

    /// Returns a Secret without data.
    fn named(name: &str) -> EncodedObject {
        EncodedObject::Json(format!(r#"{{"metadata": {{"name": "{name}"}}}}"#).into())
    }

    #[tokio::test]
    async fn the_last_valid_registration_stays() {
        let (config, registrations) = setup();
        let store = SecretStore::new(&config, &registrations);
        let list = [("a".to_owned(), valid_secret("a", "1")), ("b".to_owned(), Err(SecretError::NoKubeconfig))];
        store.replace(list.into(), &[], true).await;
        let counts = || {
            let counts = registrations.counts().unwrap();
            (counts.registered, counts.rejected.iter().map(|(_, count)| count).sum::<usize>())
        };
        assert_eq!(counts(), (1, 1));
        store.store(&named("a")).await.unwrap();
        assert_eq!(counts(), (1, 2));
        store.replace([("a".to_owned(), valid_secret("a", "2"))].into(), &[], false).await;
        assert_eq!(counts(), (1, 0));
        store.delete(&named("a")).await.unwrap();
        assert_eq!(counts(), (0, 0));
        let nameless = EncodedObject::Json(r#"{"metadata": {}, "data": {"kubeconfig": "c2VjcmV0"}}"#.into());
        let error = store.delete(&nameless).await.unwrap_err();
        assert!(!error.to_string().contains("c2VjcmV0"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_mass_loss_needs_confirmation_by_a_list() {
        let (config, registrations) = setup();
        let store = SecretStore::new(&config, &registrations);
        let counts = || registrations.counts().map(|counts| (counts.registered, counts.held_deletions)).unwrap();
        store.replace(secrets(0..20), &[], true).await;
        assert_eq!(counts(), (20, 0));
        store.replace(secrets(0..5), &[], false).await;
        assert_eq!(counts(), (20, 15));
        tokio::time::timeout(Duration::from_secs(31), store.wait_for_list_request()).await.expect("a list is due");
        store.replace(secrets(0..5), &[], false).await;
        assert_eq!(counts(), (5, 0));
        // Deletions of a few Secrets are applied immediately.
        for name in ["c0", "c1", "c2", "c3"] {
            store.delete(&named(name)).await.unwrap();
        }
        assert_eq!(counts(), (1, 0));
    }
}
