//! Dynamic updates (RFC 2136) with which ACME clients store their DNS challenges. docs/hosts.md has the rules.
//!
//! Updates arrive on an address of their own (`server`). The handler verifies an update (`message`), writes the
//! signed message to a ConfigMap of this instance's cluster (`storage`), and only then replies. All instances read these
//! ConfigMaps and verify the messages again, so write access to a cluster does not suffice to obtain a certificate. The
//! records follow from all updates that have not expired (`log`).

mod log;
mod message;
mod server;
mod storage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::RecordType;
use hickory_proto::rr::rdata::tsig::TsigError;
use jiff::Timestamp;
use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::dns::wire::MAX_UDP_PAYLOAD;
use signpost_core::index::ObjectKey;
use signpost_core::model::{ClusterId, Label, View, ViewRule};
use signpost_core::table::{ChallengePublisher, TableReader};
use signpost_kube::shorten;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::{info, warn};

use self::log::{LoggedUpdate, UpdateLog};
use self::message::{ClientMessage, Rejection, UpdateResult};
pub use self::server::AcmeSockets;
use self::storage::ChallengeStorage;
use crate::config::{ActiveConfig, SharedConfig};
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

/// Function that returns the status of the source that watches a cluster.
type SourceLookup = Box<dyn Fn(&Label) -> Option<Arc<SourceStatus>> + Send + Sync>;

/// Receiver of dynamic updates, and publisher of their challenges.
pub struct Acme {
    config: SharedConfig,
    reader: TableReader,
    source: SourceLookup,
    log: Mutex<UpdateLog>,
    /// Writer to the cluster. Its lock also keeps two updates from passing the checks for replays and limits together.
    storage: tokio::sync::Mutex<ChallengeStorage>,
    /// Permits to wait for `storage`.
    queue: Semaphore,
    results: Arc<Counters<UpdateResult>>,
    /// Unix time in seconds of the last log line for each result. Anybody can send updates, and must not flood the log.
    logged_at: [AtomicI64; UpdateResult::LABELS.len()],
}

impl Acme {
    pub fn new(
        config: SharedConfig,
        reader: TableReader,
        publisher: ChallengePublisher,
        source: SourceLookup,
        metrics: &Metrics,
    ) -> Acme {
        let results = Arc::<Counters<UpdateResult>>::default();
        let scraped = results.clone();
        let scraped_config = config.clone();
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
        let log = Mutex::new(UpdateLog::new(config.load_full(), publisher));
        let queue = Semaphore::new(MAX_QUEUED);
        Acme { config, reader, source, log, storage: Default::default(), queue, results, logged_at: Default::default() }
    }

    /// Publishes the updates that arrive at `sockets`, and those that the clusters have `stored`. Ends if a socket fails.
    pub async fn run(self, sockets: Option<AcmeSockets>, stored: Arc<StoredUpdates>) {
        let acme = Arc::new(self);
        let Some(sockets) = sockets else { return acme.follow(&stored).await };
        tokio::select! {
            () = acme.follow(&stored) => {}
            () = sockets.serve(acme.clone()) => {}
        }
    }

    /// Returns the unsigned response to `request`, which was decoded from `octets`, and the error for its TSIG record.
    async fn respond(
        &self,
        request: &ClientMessage,
        signature: Result<(), Rejection>,
        octets: &[u8],
    ) -> (Message, Option<TsigError>) {
        let is_query = request.message.metadata.op_code == OpCode::Query;
        let result = match signature.and_then(|()| request.check_time(Timestamp::now())) {
            // nsupdate signs its queries, and certbot does not.
            Ok(()) | Err(Rejection { result: UpdateResult::Unsigned, .. }) if is_query => {
                return (self.answer_query(request), None);
            }
            Ok(()) => self.store(request, octets).await,
            Err(rejection) => Err(rejection),
        };
        let Err(rejection) = result else { return request.respond(UpdateResult::Stored) };
        self.report(request, &rejection);
        request.respond(rejection.result)
    }

    /// Writes an update with a valid signature to the cluster, and then publishes its challenges.
    async fn store(&self, request: &ClientMessage, octets: &[u8]) -> Result<(), Rejection> {
        let received_at = self.log().time_of_receipt(Timestamp::now().as_millisecond());
        let update = LoggedUpdate::new(request, octets, received_at, &self.config.load())?;
        let _permit =
            self.queue.try_acquire().map_err(|_| UpdateResult::Failed.because("too many updates are waiting"))?;
        let write = async {
            let mut storage = self.storage.lock().await;
            self.log().admit(&update)?;
            let active = self.config.load_full();
            let obsolete = self.log().obsolete(&update.key);
            storage
                .write(&update, &active.config, &self.source, |stored| is_obsolete(stored, &obsolete, &active))
                .await?;
            info!(key = update.key, changes = update.describe(), "dynamic update stored");
            self.results.increment(UpdateResult::Stored);
            self.log().update(self.config.load_full(), [update]);
            Ok(())
        };
        match timeout(STORE_TIMEOUT, write).await {
            Ok(result) => result,
            Err(_) => Err(UpdateResult::Failed.because("the API server did not respond in time")),
        }
    }

    /// Answers the SOA query with which a client finds the zone of a name. Other queries are refused.
    fn answer_query(&self, request: &ClientMessage) -> Message {
        if request.message.queries.iter().any(|query| query.query_type() != RecordType::SOA) {
            return request.response(ResponseCode::Refused);
        }

        // The answer comes from the same code as for public queries, which writes it over the encoded query.
        let mut unsigned = request.message.clone();
        unsigned.signature = None;
        let mut buffer = unsigned.to_vec().unwrap_or_default();
        let length = buffer.len();
        buffer.resize(length.max(MAX_UDP_PAYLOAD), 0);
        let policy = ViewRule::Fixed(View::External).into();
        let client = Client { address: [0; 4].into(), policy, transport: Transport::Udp, keepalive: 0 };
        let answer = match self.reader.with(|table| Responder::new(0).answer(table, client, &mut buffer, length)) {
            ResponseAction::Send { length, .. } => Message::from_vec(&buffer[..length.into()]).ok(),
            ResponseAction::Drop(_) => None,
        };
        answer.unwrap_or_else(|| request.response(ResponseCode::FormErr))
    }

    /// Counts a rejection, and logs it at most once per second for each result.
    fn report(&self, request: &ClientMessage, Rejection { result, reason }: &Rejection) {
        self.results.increment(*result);
        let now = Timestamp::now().as_second();
        let last_logged = self.logged_at[result.index()].swap(now, Relaxed);
        if last_logged != now {
            warn!(
                key = request.key_name(),
                result = result.label(),
                reason = shorten(reason),
                "dynamic update rejected"
            );
        }
    }

    /// Verifies and publishes the updates in the ConfigMaps of all clusters, and removes expired ones. Runs forever.
    async fn follow(&self, stored: &StoredUpdates) {
        loop {
            let objects = timeout(CHECK_INTERVAL, stored.take()).await.unwrap_or_default();
            let active = self.config.load_full();
            let mut updates = Vec::new();
            for ((cluster, object), data) in objects {
                let cluster = active.config.clusters.get(cluster.index()).map_or("", |cluster| cluster.name.as_str());
                let config_map = format!("{object} of the cluster {cluster}");
                let first_of_config_map = updates.len();
                for (received, octets) in storage::decode(&data) {
                    match LoggedUpdate::verify(&octets, received, &active) {
                        Ok(update) => updates.push(update),
                        Err((request, Rejection { reason, .. })) => {
                            let reason = format!("in the ConfigMap {config_map}: {reason}");
                            self.report(&request, &UpdateResult::InvalidCopy.because(reason));
                        }
                    }
                }
                self.log().set_stored(config_map, &updates[first_of_config_map..]);
            }
            self.log().update(active, updates);
        }
    }

    fn log(&self) -> MutexGuard<'_, UpdateLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports whether a stored message has no effect: it is no longer valid, or its MAC is one of `obsolete_macs`.
fn is_obsolete(octets: &[u8], obsolete_macs: &BTreeSet<Vec<u8>>, active: &ActiveConfig) -> bool {
    match LoggedUpdate::verify(octets, 0, active) {
        Ok(update) => obsolete_macs.contains(&update.mac),
        Err(_) => true,
    }
}
