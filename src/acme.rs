//! Dynamic updates (RFC 2136) with which ACME clients store their DNS challenges. docs/certificates.md has the rules.
//!
//! The thread that receives an update verifies it (`message`), and rejects it at once or queues it. A task then writes the
//! signed message to a ConfigMap of this instance's cluster (`storage`), and only then replies. All instances read these
//! ConfigMaps and verify the messages again, so write access to a cluster does not suffice to obtain a certificate. The
//! records follow from all updates that have not expired (`log`).

mod log;
mod message;
mod storage;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hickory_proto::op::{Message, OpCode, ResponseCode};
use jiff::Timestamp;
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::index::ObjectKey;
use signpost_core::model::{ClusterId, Label, View, ViewRule};
use signpost_core::table::{ChallengePublisher, TableReader};
use signpost_core::wire::MAX_UDP_PAYLOAD;
use signpost_kube::shorten;
use tokio::sync::mpsc;
use tokio::time::timeout_at;
use tracing::{info, warn};

use self::log::{LoggedUpdate, UpdateLog};
use self::message::{Rejection, Request, UpdateResult};
use self::storage::Storage;
use crate::config::SharedConfig;
use crate::mailbox::Mailbox;
use crate::metrics::{Counters, LabelSet, Metrics};
use crate::source::status::SourceStatus;

/// Maximum number of verified updates that wait for their write.
const MAX_QUEUED: usize = 64;
/// Time in which an update must be stored. The shortest time-out of the known clients is 10 s.
const STORE_TIMEOUT: Duration = Duration::from_secs(8);
/// Time between two checks for expired updates and for a new configuration.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Data of the ConfigMaps with updates that have changed, by cluster and name.
pub type StoredUpdates = Mailbox<BTreeMap<(ClusterId, ObjectKey), BTreeMap<String, String>>>;

/// Receiver of dynamic updates, which all listeners share.
pub struct Acme {
    config: SharedConfig,
    reader: TableReader,
    queue: mpsc::Sender<QueuedUpdate>,
    results: Arc<Counters<UpdateResult>>,
    /// Unix time in seconds of the last log line for each result. Anybody can send updates, and must not flood the log.
    logged_at: [AtomicI64; UpdateResult::LABELS.len()],
}

/// Verified update that waits for its write.
struct QueuedUpdate {
    request: Request,
    update: LoggedUpdate,
    deadline: tokio::time::Instant,
    reply: Box<dyn FnOnce(Vec<u8>) + Send>,
}

/// Task that stores the updates and publishes the challenges.
pub struct AcmeTask {
    acme: Arc<Acme>,
    queue: mpsc::Receiver<QueuedUpdate>,
}

impl Acme {
    pub fn new(config: SharedConfig, reader: TableReader, metrics: &Metrics) -> (Arc<Acme>, AcmeTask) {
        let ((queue, receiver), results) = (mpsc::channel(MAX_QUEUED), Arc::<Counters<UpdateResult>>::default());
        let (scraped, scraped_config) = (results.clone(), config.clone());
        metrics.add_source(move |scrape| {
            if scraped_config.load().config.acme.is_some() {
                scraped.write(
                    scrape,
                    "signpost_acme_updates_total",
                    "result",
                    "Dynamic updates of ACME clients, by result.",
                );
            }
        });
        let acme = Arc::new(Acme { config, reader, queue, results, logged_at: Default::default() });
        (acme.clone(), AcmeTask { acme, queue: receiver })
    }

    /// Handles a message for which the responder has returned [`ResponseAction::Update`]. Returns the response, or `None` if
    /// `reply` gets it later. This function does not wait.
    pub fn receive(&self, octets: &[u8], reply: impl FnOnce(Vec<u8>) + Send + 'static) -> Option<Vec<u8>> {
        let (active, now) = (self.config.load(), Timestamp::now());
        let (request, signature) = Request::verify(octets, &active.config);
        let update = match signature.and_then(|()| request.check_time(now)) {
            Ok(()) if request.message.metadata.op_code == OpCode::Query => return Some(self.answer_query(&request)),
            Ok(()) => LoggedUpdate::new(&request, octets, now.as_millisecond(), &active),
            Err(rejection) => Err(rejection),
        };
        let queued = update.and_then(|update| match self.queue.try_reserve() {
            Ok(permit) => Ok((permit, update)),
            Err(_) => Err(UpdateResult::Failed.because("too many updates are waiting")),
        });
        match queued {
            Ok((permit, update)) => {
                let deadline = tokio::time::Instant::now() + STORE_TIMEOUT;
                permit.send(QueuedUpdate { request, update, deadline, reply: Box::new(reply) });
                None
            }
            Err(rejection) => Some(self.reject(&request, &rejection)),
        }
    }

    /// Returns the signed answer to the SOA query with which nsupdate finds the zone of a name.
    fn answer_query(&self, request: &Request) -> Vec<u8> {
        let mut unsigned = request.message.clone();
        unsigned.signature = None;
        let mut buffer = unsigned.to_vec().unwrap_or_default();
        let length = buffer.len();
        buffer.resize(length.max(MAX_UDP_PAYLOAD), 0);
        let policy = ViewRule::Fixed(View::External).into();
        let client = Client { address: [0; 4].into(), policy, transport: Transport::Udp, keepalive: 0 };
        let answer = match self.reader.with(|table| Responder::new(0).answer(table, client, &mut buffer, length)) {
            ResponseAction::Send { length, .. } => Message::from_vec(&buffer[..length.into()]).ok(),
            ResponseAction::Drop(_) | ResponseAction::Update => None,
        };
        request.sign(answer.unwrap_or_else(|| request.response(ResponseCode::FormErr)), None)
    }

    /// Counts and logs a rejection, and returns its response.
    fn reject(&self, request: &Request, rejection: &Rejection) -> Vec<u8> {
        self.report(request, rejection);
        request.respond(rejection.result)
    }

    fn report(&self, request: &Request, Rejection { result, reason }: &Rejection) {
        self.results.increment(*result);
        let now = Timestamp::now().as_second();
        if self.logged_at[result.index()].swap(now, Relaxed) != now {
            warn!(
                key = request.key_name(),
                result = result.label(),
                reason = shorten(reason),
                "dynamic update rejected"
            );
        }
    }
}

impl AcmeTask {
    /// Runs forever. `source` returns the status of the source that watches a cluster.
    pub async fn run(
        self,
        publisher: ChallengePublisher,
        stored: Arc<StoredUpdates>,
        source: impl Fn(&Label) -> Option<Arc<SourceStatus>>,
    ) {
        let AcmeTask { acme, mut queue } = self;
        let log = Mutex::new(UpdateLog::new(acme.config.load_full(), publisher));
        let write = async {
            let mut storage = Storage::default();
            while let Some(QueuedUpdate { request, update, deadline, reply }) = queue.recv().await {
                let (config, admitted) = (acme.config.load().config.clone(), lock(&log).admit(&update));
                let store = async {
                    admitted?;
                    storage.write(&update, &config, &source).await
                };
                let timed_out = |_| Err(UpdateResult::Failed.because("the API server did not respond in time"));
                match timeout_at(deadline, store).await.unwrap_or_else(timed_out) {
                    Ok(()) => {
                        info!(key = update.key, changes = update.describe(), "dynamic update stored");
                        acme.results.increment(UpdateResult::Stored);
                        lock(&log).update(acme.config.load_full(), [update]);
                        reply(request.respond(UpdateResult::Stored));
                    }
                    Err(rejection) => reply(acme.reject(&request, &rejection)),
                }
            }
        };
        let read = async {
            loop {
                let objects = tokio::time::timeout(CHECK_INTERVAL, stored.take()).await.unwrap_or_default();
                let (active, mut updates) = (acme.config.load_full(), Vec::new());
                for ((cluster, object), data) in objects {
                    for (received, octets) in storage::decode(&data) {
                        match LoggedUpdate::verify(&octets, received, &active) {
                            Ok(update) => updates.push(update),
                            Err((request, Rejection { reason, .. })) => {
                                let cluster = active
                                    .config
                                    .clusters
                                    .get(cluster.index())
                                    .map_or("", |cluster| cluster.name.as_str());
                                let reason = format!("in the ConfigMap {object} of the cluster {cluster}: {reason}");
                                acme.report(&request, &UpdateResult::InvalidCopy.because(reason));
                            }
                        }
                    }
                }
                lock(&log).update(active, updates);
            }
        };
        tokio::join!(write, read);
    }
}

fn lock(log: &Mutex<UpdateLog>) -> MutexGuard<'_, UpdateLog> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}
