//! Peer source: reads the reduced copy of a cluster that the instances in this cluster serve. The module `peering` is the
//! other end.

mod addresses;
pub mod budget;
mod client;
mod decoder;
pub mod format;
pub mod tls;

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use signpost_core::control::{RestoredCluster, UNRESPONSIVE_AFTER};
use signpost_core::index::Update;
use signpost_kube::{ErrorReason, shorten};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

pub use self::client::{PeerClient, PeerStream};
pub use self::decoder::StreamDecoder;
use super::status::SourceStatus;
use super::{Feed, SourceData};

/// Subject of the [condition](super::conditions::Conditions::set_error) that says why the link is down.
const LINK_CONDITION: &str = "its peer";
/// First pause before a new connection. It is short, because the load balancer may have a replica that works.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Reason why a link is down.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct LinkError {
    pub reason: ErrorReason,
    text: String,
}

impl LinkError {
    fn new(reason: ErrorReason, text: impl Into<String>) -> LinkError {
        LinkError { reason, text: text.into() }
    }

    fn invalid(error: impl ToString) -> LinkError {
        LinkError::new(ErrorReason::Protocol, format!("its stream is invalid: {}", shorten(&error.to_string())))
    }
}

/// Returns why the link of the source with this `status` is down; `None` if it is up, or if the source is no peer.
pub fn link_problem(status: &SourceStatus) -> Option<String> {
    status.conditions().errors().find(|(subject, _)| *subject == LINK_CONDITION).map(|(_, text)| text.to_owned())
}

/// Reads the peer until `feed.stop` is cancelled. `feed.relist.notify_one()` causes a new request.
pub async fn run(client: PeerClient, feed: Feed) {
    feed.stop.run_until_cancelled(follow(&client, &feed)).await;
}

/// Reads one stream after the other, with a growing pause after failures. It never returns.
async fn follow(client: &PeerClient, feed: &Feed) {
    let cluster = &feed.config.name;
    let address = &client.link.address;
    let status = &feed.status;
    status.start_source();
    status.conditions().set_error(LINK_CONDITION, Some(format!("{address}: not connected yet")));

    let mut decoder = StreamDecoder::new(feed);
    let mut pause = MIN_PAUSE;
    let mut logged_reasons = BTreeSet::new();
    loop {
        let start = Instant::now();
        let Err(error) = read_stream(client, feed, &mut decoder).await else {
            status.count_relist();
            client.repeat_address().await;
            continue;
        };
        // After a stream that has worked for a while, a failure counts as the first one.
        if decoder.is_listed() && start.elapsed() > MAX_PAUSE {
            pause = MIN_PAUSE;
            logged_reasons.clear();
        }
        status.count_error(error.reason);
        status.conditions().set_error(LINK_CONDITION, Some(format!("{address}: {error}")));
        // Each restart of a replica ends a stream. If no other replica answers, the next error is logged.
        let is_new = logged_reasons.insert(error.reason);
        if is_new && error.reason != ErrorReason::Gone {
            warn!(%cluster, %address, reason = error.reason.label(), error = error.text, "cannot read the peer, retrying");
        }
        sleep(pause).await;
        pause = (2 * pause).min(MAX_PAUSE);
    }
}

/// Reads one stream until it fails, or until `feed.relist` asks for all objects again, which needs a new stream.
async fn read_stream(client: &PeerClient, feed: &Feed, decoder: &mut StreamDecoder<'_>) -> Result<(), LinkError> {
    let versions = decoder.start_stream();
    let mut stream = if feed.status.has_cluster_data() {
        client.open(versions).await?
    } else {
        client.open_or_get_last_copy(versions).await?
    };
    if let Some(age) = stream.last_copy_age {
        read_last_copy(stream, age, feed, decoder).await?;
        return Err(LinkError::new(ErrorReason::Server, "it cannot read its API server, and has sent its last copy"));
    }
    let opened = Instant::now();
    loop {
        // A stream starts with lists of all objects. A request for new lists waits until these are complete.
        let had_all_objects = decoder.is_listed();
        let block = tokio::select! {
            block = stream.next_block() => block?,
            () = feed.relist.notified(), if had_all_objects => return Ok(()),
        };
        for piece in budget::pieces(&block) {
            let mut updates = Vec::new();
            let result = decoder.decode(piece, &mut updates);
            deliver(updates, feed).await;
            // The updates before an invalid line still count.
            result?;
        }
        if decoder.is_listed() {
            feed.status.set_has_cluster_data(true);
        }
        if decoder.is_listed() && !had_all_objects {
            // The link works, so its error is cleared.
            feed.status.conditions().set_error(LINK_CONDITION, None);
            info!(cluster = %feed.config.name, address = %client.link.address, "reading the peer");
        }
        if decoder.is_listed() && budget::needs_new_lists(&feed.status, opened.elapsed()) {
            return Ok(());
        }
        // While blocks are buffered, the loop may never suspend. This yields to the other clusters on the thread.
        tokio::task::coop::consume_budget().await;
    }
}

/// Reads the lists in the last copy of a peer that has had no contact with its API server for the time `age`. The server
/// restores them like a snapshot of that time, so they count as stale until a stream replaces them.
async fn read_last_copy(
    mut stream: PeerStream,
    age: Duration,
    feed: &Feed,
    decoder: &mut StreamDecoder<'_>,
) -> Result<(), LinkError> {
    let written = Timestamp::now().checked_sub(age).map_err(LinkError::invalid)?;
    let mut updates = Vec::new();
    while !decoder.is_listed() {
        let block = stream.next_block().await?;
        for piece in budget::pieces(&block) {
            // The lists become updates at their end. A copy has no updates before or after that, so none may pile up.
            if !decoder.is_listed() {
                updates.clear();
                decoder.decode(piece, &mut updates)?;
                tokio::task::yield_now().await;
            }
        }
    }

    // Another copy would be no better, so no further one is requested.
    feed.status.set_has_cluster_data(true);
    if feed.status.kinds_over_budget().next().is_some() {
        return Err(LinkError::new(ErrorReason::Server, "its last copy exceeds limits.memoryPerPeer"));
    }

    let mut objects = Vec::new();
    for update in updates {
        match update {
            Update::Reset { objects: listed, .. } => objects.extend(listed),
            Update::Apply(object) => objects.push(object),
            Update::Delete(..) => {}
        }
    }
    let was_unresponsive = age >= UNRESPONSIVE_AFTER;
    let copy = RestoredCluster { written, was_unresponsive, objects, ..RestoredCluster::default() };
    // The queue is only closed while the process ends.
    let _ = feed.updates.send((feed.cluster.clone(), SourceData::LastCopy(copy))).await;
    Ok(())
}

/// Sends `updates` to the driver, and waits until it has applied them. A peer thus cannot fill the queue of all clusters.
async fn deliver(updates: Vec<Update>, feed: &Feed) {
    let count = u32::try_from(updates.len()).expect("the size of a block limits its updates");
    for update in updates {
        // The queue is only closed while the process ends.
        let _ = feed.updates.send((feed.cluster.clone(), update.into())).await;
    }
    feed.status.applied_updates.acquire_many(count).await.expect("nobody closes the semaphore").forget();
    // The lines of an open list cause no updates, but the other clusters on the thread must not wait for them either.
    tokio::task::yield_now().await;
}
