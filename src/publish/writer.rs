//! Leader election, and the requests that make the stored objects equal to the desired ones.
//!
//! Each change has the UID or the resourceVersion of the watched object as a precondition. So it cannot hit an object of
//! somebody else, and a former leader cannot undo a change of the next one. A conflict is resolved by the next watch event.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::iter::from_fn;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{self, StreamExt};
use serde_json::json;
use signpost_core::metrics::Scrape;
use signpost_core::model::{HostName, Moment};
use signpost_core::settings::PublishConfig;
use signpost_core::table::{ChangedServices, TableReader};
use signpost_kube::{ApiClient, ApiError, Candidate, DataGaps, ErrorReason, KnownVersion, Reflector, Standing, Timing};
use strum::VariantNames;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::clusters::{CatchUp, Knowledge};
use super::objects::{Content, DNS_ENDPOINTS, ObjectStore, StoredObject, describe_error, object_name};
use super::records::{self, Desired, Hold};
use super::{Inputs, all_names, names_of};
use crate::report::Inspector;
use crate::source::access;
use crate::source::status::SourceStatus;

const LEASE: &str = "signpost-publish";
/// Stand-in for a cluster name in errors about the API server of the objects, which then read "cluster of publish".
pub const CLIENT_NAME: &str = "of publish";
/// Time between two checks whether this instance may write, and between two attempts for a name that has to wait.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of names that are computed together and then written. The last one is written with data of that age.
const BATCH_SIZE: usize = 128;
const MAX_OPEN_WRITES: usize = 16;
/// Time limit of a write. It is shorter than the pause between two leaderships.
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);

/// Takes part in the election and writes the objects, until `stop`. `identity` names this instance in the Lease.
pub async fn run(
    inputs: Inputs,
    settings: PublishConfig,
    identity: String,
    stop: CancellationToken,
) -> Result<(), String> {
    // `request_timeout` applies to creations and deletions.
    let timing = Timing { write_timeout: WRITE_TIMEOUT, request_timeout: WRITE_TIMEOUT, ..Timing::default() };
    let api = access::open(CLIENT_NAME, &settings.source, timing).await.map_err(|error| error.to_string())?;
    let access = access::locate(CLIENT_NAME, &settings.source).map_err(|error| error.to_string())?;
    let client = signpost_kube::connect(CLIENT_NAME, access, None, Timing::default())
        .await
        .map_err(|error| error.to_string())?;

    let source = Arc::new(SourceStatus::new(std::time::Instant::now()));
    let connection = source.observe(api);
    let status = Arc::<Mutex<Status>>::default();
    let scraped_status = status.clone();
    let scraped_source = source.clone();
    inputs.server.metrics.add_source(move |scrape| lock(&scraped_status).write_metrics(&scraped_source, scrape));

    let store = ObjectStore::new(&identity);
    let scopes = [(Some(settings.namespace.as_str()), KnownVersion::default())];
    let reflector = Reflector::new(&connection, &store, DNS_ENDPOINTS, &[], scopes, timing.page_size);
    let (is_eligible, mut eligibility) = watch::channel(false);
    let writer = Writer {
        inputs,
        settings: &settings,
        api: &connection.api,
        store: &store,
        source: &source,
        status: &status,
        catch_up: Arc::default(),
        gaps: watch::Sender::default(),
    };

    // An instance that must not write leaves the Lease to another one.
    let elect = async {
        while stop.run_until_cancelled(eligibility.wait_for(|is_eligible| *is_eligible)).await.is_some() {
            let namespace = settings.namespace.as_str();
            let resign = stop.child_token();
            let gaps = Some(writer.gaps.subscribe());
            let candidate =
                Candidate { client: client.kube.clone(), namespace, lease: LEASE, identity: &identity, gaps };
            let resign_when_ineligible = async {
                resign.run_until_cancelled(eligibility.wait_for(|is_eligible| !*is_eligible)).await;
                resign.cancel();
            };
            tokio::join!(
                candidate.run(resign.clone(), |standing| writer.set_standing(standing)),
                resign_when_ineligible
            );
        }
    };
    let work =
        async { tokio::join!(reflector.run(), writer.run(is_eligible), source.follow_expiries(&connection.api)) };
    tokio::join!(elect, stop.run_until_cancelled(work));
    Ok(())
}

/// State that the writer shares with the election and the metrics.
#[derive(Default)]
struct Status {
    standing: Standing,
    /// Reasons why this instance must not write.
    pauses: Vec<String>,
    /// Names that the leader tries again in each [`CHECK_INTERVAL`].
    waiting: BTreeMap<String, Wait>,
    /// Number of Signpost's objects in the API server.
    objects: usize,
    writes: u64,
    /// True if the last write of an object's status has failed.
    has_status_error: bool,
}

/// Reason why a name is tried again although nothing has changed.
#[derive(Clone, PartialEq, Eq)]
enum Wait {
    Held(Hold),
    /// The name has had no address since this time. It is deleted once all clusters have been heard from.
    Absent(Moment),
    Failed(ErrorReason),
    /// A write had a conflict, or an endpoint waits for its first verdict, which changes no answer if it is Up.
    Recheck,
}

impl Wait {
    /// Returns the label `reason` of the metric of held names; `None` if the name does not count as held.
    fn metric_label(&self) -> Option<&'static str> {
        match self {
            Wait::Held(hold) => Some(hold.into()),
            Wait::Absent(_) => Some("unconfirmed_deletion"),
            Wait::Failed(_) => Some("failed"),
            Wait::Recheck => None,
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Status {
    fn may_write(&self) -> bool {
        self.pauses.is_empty() && self.standing.leader_until.is_some_and(|end| end > Instant::now())
    }

    fn write_metrics(&self, source: &SourceStatus, scrape: &mut Scrape) {
        let help = "1 while this instance holds the Lease and writes DNSEndpoints.";
        scrape.gauge("signpost_publish_leader", help, &[], self.may_write());
        let help = "1 while this instance must not write, for example because it is not synced or reaches no address.";
        scrape.gauge("signpost_publish_paused", help, &[], !self.pauses.is_empty());
        scrape.gauge("signpost_publish_names", "DNSEndpoints of Signpost in the API server.", &[], self.objects);
        let help = "DNSEndpoints that this instance has created, changed or deleted.";
        scrape.counter("signpost_publish_writes_total", help, &[], self.writes);
        for &reason in ErrorReason::ALL {
            let help = "Failed lists, watches and writes of DNSEndpoints.";
            scrape.counter("signpost_publish_errors_total", help, &[("reason", reason.label())], source.errors(reason));
        }
        // The scrape adds up the values with equal labels. The zeros make each reason appear.
        let zeros = Hold::VARIANTS.iter().chain(&["unconfirmed_deletion", "failed"]).map(|reason| (*reason, 0_u64));
        let held_names = self.waiting.values().filter_map(Wait::metric_label).map(|reason| (reason, 1));
        for (reason, count) in zeros.chain(held_names) {
            let help = "Names whose DNSEndpoint the leader does not bring up to date, by reason.";
            scrape.gauge("signpost_publish_names_held", help, &[("reason", reason)], count);
        }
        source.write_expiry_metrics(CLIENT_NAME, scrape);
    }
}

struct Writer<'a> {
    inputs: Inputs,
    settings: &'a PublishConfig,
    api: &'a ApiClient,
    store: &'a ObjectStore,
    /// Counters of the errors of requests.
    source: &'a SourceStatus,
    status: &'a Mutex<Status>,
    catch_up: Arc<Mutex<CatchUp>>,
    gaps: watch::Sender<DataGaps>,
}

/// Name with its stored and its desired state.
struct Comparison {
    name: String,
    stored: Option<Arc<StoredObject>>,
    desired: Desired,
    /// Time of the comparison.
    now: Moment,
    /// See [`Knowledge::complete_until`].
    complete_until: Option<Moment>,
}

impl Comparison {
    /// Computes the desired state of `name`, whose object in the API server is `stored`.
    fn new(
        name: String,
        stored: Option<Arc<StoredObject>>,
        state: &Inspector<'_>,
        reader: &TableReader,
        knowledge: &Knowledge,
    ) -> Comparison {
        // Objects of zones that the configuration does not have are left alone, like those of others.
        let is_in_zone = HostName::parse(&name).is_ok_and(|host| state.control.config().zone_of(&host).is_some());
        let stored = stored.filter(|_| is_in_zone);
        let empty = Content::default();
        let content = stored.as_ref().and_then(|stored| stored.content.as_ref()).unwrap_or(&empty);
        let desired = records::desired(state, reader, knowledge, &name, content);
        Comparison { name, stored, desired, now: state.now, complete_until: knowledge.complete_until }
    }
}

impl Writer<'_> {
    /// Writes the names that change, while this instance leads. Reports to `is_eligible` whether it may lead.
    async fn run(&self, is_eligible: watch::Sender<bool>) {
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // False if changes were skipped, so that all names have to be compared.
        let mut is_following = false;
        // Names that are compared one batch at a time, so that a changed verdict does not wait for all of them.
        let mut backlog = BTreeSet::new();
        loop {
            let mut changed = ChangedServices::default();
            let mut names = BTreeSet::new();
            tokio::select! {
                services = self.inputs.changes.take() => changed = services,
                objects = self.store.changed.take() => backlog.extend(objects),
                () = ready(()), if !backlog.is_empty() => names.extend(from_fn(|| backlog.pop_first()).take(BATCH_SIZE)),
                _ = checks.tick() => {
                    // Without names, this only updates the reasons for a pause.
                    self.compare(Vec::new()).await;
                    let objects = self.count_published_objects();
                    let mut status = lock(self.status);
                    status.objects = objects;
                    // Otherwise, repeated failures of the first names would keep the others waiting.
                    if backlog.is_empty() {
                        backlog.extend(status.waiting.keys().cloned());
                    }
                    is_eligible.send_replace(status.pauses.is_empty());
                }
            }
            if !lock(self.status).may_write() {
                lock(self.status).waiting.clear();
                is_following = false;
                backlog.clear();
                continue;
            }
            if changed.all || !is_following {
                backlog.extend(self.inputs.server.reports.inspector.inspect(all_names).await.unwrap_or_default());
                backlog.extend(self.store.objects().iter().flat_map(|objects| objects.keys().cloned()));
            }
            let config = self.inputs.server.config.load().config.clone();
            names.extend(changed.keys.iter().flat_map(|key| names_of(key, &config)));
            is_following = self.write_all(Vec::from_iter(names)).await;
        }
    }

    /// Returns the number of objects in the API server that Signpost has written; 0 if they are unknown.
    fn count_published_objects(&self) -> usize {
        match &*self.store.objects() {
            Ok(objects) => objects.values().filter(|object| object.content.is_some()).count(),
            Err(_) => 0,
        }
    }

    /// Brings the objects of `names` up to date. Returns false if this instance has lost the right to write.
    async fn write_all(&self, names: Vec<String>) -> bool {
        for batch in names.chunks(BATCH_SIZE) {
            let writes = stream::iter(self.compare(batch.to_vec()).await).map(|comparison| self.write(comparison));
            let failures =
                writes.buffer_unordered(MAX_OPEN_WRITES).fold(0, async |sum, failed| sum + usize::from(failed)).await;
            if !lock(self.status).may_write() {
                return false;
            }
            // So many failures indicate an outage, which further requests would only prolong.
            if failures >= MAX_OPEN_WRITES {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
        true
    }

    /// Returns the stored and desired states of `names`, and updates the reasons for a pause from the same data.
    async fn compare(&self, names: Vec<String>) -> Vec<Comparison> {
        let mut stored = Vec::new();
        let mut list_problem = None;
        match &*self.store.objects() {
            Ok(objects) => {
                for name in names {
                    let object = objects.get(&name).cloned();
                    stored.push((name, object));
                }
            }
            Err(error) => list_problem = Some(format!("DNSEndpoints: {error}")),
        }
        // This is read after the objects, so that it covers each write that they show.
        let other_write = *self.store.other_write();

        let reader = self.inputs.reader.clone();
        let catch_up = self.catch_up.clone();
        let inspected = self.inputs.server.reports.inspector.inspect(move |state| {
            let mut knowledge = Knowledge::new(state);
            knowledge.unsynced.extend(lock(&catch_up).outdated_clusters(state, other_write));
            if !knowledge.unsynced.is_empty() {
                knowledge.complete_until = None;
            }
            let comparisons =
                stored.into_iter().map(|(name, object)| Comparison::new(name, object, state, &reader, &knowledge));
            (Vec::from_iter(comparisons), knowledge.pauses, knowledge.gaps)
        });
        let (comparisons, mut pauses, gaps) =
            inspected.await.unwrap_or((Vec::new(), vec!["stopping".to_owned()], DataGaps::default()));

        self.gaps.send_replace(gaps);
        pauses.extend(list_problem);
        self.set_pauses(pauses);
        comparisons
    }

    /// Records the reasons why this instance must not write, and reports them to the readiness check.
    fn set_pauses(&self, pauses: Vec<String>) {
        let mut status = lock(self.status);
        match (status.pauses.is_empty(), pauses.is_empty()) {
            (true, false) if status.standing.leader_until.is_some() => {
                warn!(reasons = pauses.join(", "), "writing paused")
            }
            (false, true) => info!("ready to write DNSEndpoints"),
            _ => {}
        }
        status.pauses = pauses;
        let lease = status.standing.error.iter().map(|error| format!("Lease {LEASE}: {error}"));
        self.inputs.server.readiness.set_pauses(status.pauses.iter().cloned().chain(lease).collect());
    }

    /// Records whether this instance leads, as the election reports it.
    fn set_standing(&self, standing: Standing) {
        self.store.is_leader.store(standing.leader_until.is_some(), Relaxed);
        let before = std::mem::replace(&mut lock(self.status).standing, standing.clone());
        if before.error.is_none()
            && let Some(error) = standing.error
        {
            warn!(lease = LEASE, namespace = %self.settings.namespace, error, "cannot read or write the Lease, retrying");
        }
        // Wakes the writer.
        self.store.changed.update(|_| {});
    }

    /// Sends the request that a name needs, if any, and records whether it has to wait. Returns true if the request failed.
    async fn write(&self, comparison: Comparison) -> bool {
        let name = comparison.name.clone();
        let before = {
            let status = lock(self.status);
            if !status.may_write() {
                return false;
            }
            status.waiting.get(&name).cloned()
        };

        let generation = self.api.generation();
        let wait = match self.send(comparison, before.as_ref()).await {
            Ok(wait) => wait,
            Err(error) if error.code() == Some(409) => Some(Wait::Recheck),
            Err(error) => {
                let failure = Wait::Failed(error.reason());
                // An outage would otherwise cause one line per name.
                let is_logged = lock(self.status).waiting.values().any(|wait| *wait == failure);
                if !is_logged {
                    warn!(name, error = error.to_string(), "cannot write DNSEndpoint, retrying");
                }
                self.source.count_error(error.reason());
                self.api.renew(generation, &error).await;
                Some(failure)
            }
        };

        // A lookup ends soon, so it deserves no warning.
        if let Some(Wait::Held(hold)) = &wait
            && *hold != Hold::Resolving
            && wait != before
        {
            warn!(name, reason = hold.to_string(), "name is held");
        }
        let has_failed = matches!(wait, Some(Wait::Failed(_)));
        let waiting = &mut lock(self.status).waiting;
        match wait {
            Some(wait) => waiting.insert(name, wait),
            None => waiting.remove(&name),
        };
        has_failed
    }

    /// Sets `status.observedGeneration` of an object that is up to date.
    ///
    /// ExternalDNS waits 5 s after a change, then sets this field in one object after the other, and only then tells the
    /// provider. Parallel writes during its wait save that time. A failure only costs the time, so it is not repeated.
    async fn write_status(&self, name: &str, stored: &StoredObject) {
        let Some(generation) = stored.unobserved_generation else { return };
        let patch = json!({"metadata": {"resourceVersion": stored.resource_version}, "status": {"observedGeneration": generation}});
        let collection = DNS_ENDPOINTS.in_namespace(self.settings.namespace.as_str());
        let result = self.api.patch(collection, &format!("{}/status", object_name(name)), &patch).await;
        let error = result.err().filter(|error| !matches!(error.code(), Some(404 | 409)));
        let had_error = std::mem::replace(&mut lock(self.status).has_status_error, error.is_some());
        let Some(error) = error else { return };
        self.source.count_error(error.reason());
        if !had_error {
            warn!(name, error = describe_error(&error), "cannot write the status, many names fail over more slowly");
        }
    }

    /// Creates, changes or deletes the object of a name. `before` and the result are the reasons why it waits.
    async fn send(&self, comparison: Comparison, before: Option<&Wait>) -> Result<Option<Wait>, ApiError> {
        let Comparison { name, stored, desired, now, complete_until } = comparison;
        let namespace = &self.settings.namespace;
        let collection = DNS_ENDPOINTS.in_namespace(namespace.as_str());
        let is_foreign = stored.as_ref().is_some_and(|stored| stored.content.is_none());
        match (desired, stored) {
            (Desired::Held(hold), _) => return Ok(Some(Wait::Held(hold))),
            (Desired::Present { .. }, _) if is_foreign => return Ok(Some(Wait::Held(Hold::Foreign))),
            (Desired::Present { content, awaits_verdict, hold }, Some(stored))
                if stored.content.as_ref() == Some(&content) =>
            {
                self.write_status(&name, &stored).await;
                return Ok(hold.map(Wait::Held).or(awaits_verdict.then_some(Wait::Recheck)));
            }
            (Desired::Present { content, .. }, Some(stored)) => {
                let patch = self.store.mark(content.to_object(&name, namespace), Some(&stored));
                self.api.patch(collection, &object_name(&name), &patch).await?;
                debug!(name, "DNSEndpoint changed");
            }
            (Desired::Present { content, .. }, None) => {
                self.api.create(collection, &self.store.mark(content.to_object(&name, namespace), None)).await?;
                debug!(name, "DNSEndpoint created");
            }
            (Desired::Absent, Some(stored)) if !is_foreign => {
                // The object is only deleted once all clusters have been heard from since the name disappeared.
                let since = if let Some(Wait::Absent(since)) = before { *since } else { now };
                if complete_until.is_none_or(|until| until <= since) {
                    return Ok(Some(Wait::Absent(since)));
                }
                self.api.delete_exactly(collection, &object_name(&name), &stored.uid).await?;
                info!(name, "DNSEndpoint deleted");
            }
            (Desired::Absent, _) => return Ok(None),
        }
        lock(self.status).writes += 1;
        Ok(None)
    }
}
