//! Vote reports on their way from a source to the task that counts the votes.
//!
//! Anybody who can write to the namespace of the votes can fill it with reports, and decoded reports need up to
//! 20 times as much memory. The source therefore decodes the reports of running replicas, which the counting
//! task names, and only a few others.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use signpost_core::index::{Object, Update};
use signpost_core::model::votes::ReportContent;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// Number of bytes that one permit of [`ReportFlow::space`] stands for.
const UNIT: usize = 1 << 10;
/// Maximum total size in KiB of the vote reports that are decoded but not yet applied by the task that counts votes.
const MAX_IN_FLIGHT: u32 = 32 << 10;

/// Flow control for health vote reports between the task that reads a cluster and the task that counts the votes.
#[derive(Debug)]
pub struct ReportFlow {
    /// Memory budget, one permit per KiB, for vote reports that are decoded but not yet counted.
    space: Semaphore,
    /// Names of the Signpost replicas known to be running. Their reports are decoded in preference to others.
    selected: Mutex<BTreeSet<Arc<str>>>,
    /// Signal that tells the cluster's reader to list the vote reports from the API server again.
    requested: Notify,
    /// Number of vote reports and heartbeats that were skipped to limit memory use.
    skipped: AtomicU64,
}

impl Default for ReportFlow {
    fn default() -> ReportFlow {
        ReportFlow {
            space: Semaphore::new(MAX_IN_FLIGHT as usize),
            selected: Mutex::default(),
            requested: Notify::new(),
            skipped: AtomicU64::new(0),
        }
    }
}

/// Returns the size of the votes in a report, in bytes. It is 0 for all other objects.
pub fn report_size(object: &Object) -> usize {
    match object {
        Object::Report(report) => report.content.as_ref().map_or(0, ReportContent::size),
        _ => 0,
    }
}

/// Returns the size of the vote reports in an update, in KiB, capped at `MAX_IN_FLIGHT` so that any update fits.
fn size(update: &Update) -> u32 {
    let bytes = match update {
        Update::Apply(object) => report_size(object),
        Update::Reset { objects, .. } => objects.iter().map(report_size).sum(),
        Update::Delete(..) => 0,
    };
    u32::try_from(bytes / UNIT).unwrap_or(MAX_IN_FLIGHT).min(MAX_IN_FLIGHT)
}

impl ReportFlow {
    /// Waits until the vote reports in `update` fit into the memory budget, and reserves their size. After sending the
    /// update, call `forget` on the permit. `receive` releases the reservation, so dropping the permit would do so twice.
    pub async fn reserve(&self, update: &Update) -> SemaphorePermit<'_> {
        self.space.acquire_many(size(update)).await.expect("the semaphore is never closed")
    }

    /// Applies an update of votes with `apply`, and releases the memory budget that `reserve` took for it.
    pub fn receive<T>(&self, update: Update, apply: impl FnOnce(Update) -> T) -> T {
        let size = size(&update);
        let result = apply(update);
        self.space.add_permits(size as usize);
        result
    }

    /// Sets the names of the Signpost replicas known to be running, whose vote reports are decoded in preference.
    pub fn select(&self, replicas: BTreeSet<Arc<str>>) {
        *self.selected.lock().unwrap_or_else(PoisonError::into_inner) = replicas;
    }

    pub fn is_selected(&self, replica: &str) -> bool {
        self.selected.lock().unwrap_or_else(PoisonError::into_inner).contains(replica)
    }

    /// Asks the cluster's reader to list the vote reports again, because that of a running Signpost replica is missing.
    pub fn request(&self) {
        self.requested.notify_one();
    }

    pub async fn wait_for_request(&self) {
        self.requested.notified().await;
    }

    pub fn count_skipped(&self, count: usize) {
        self.skipped.fetch_add(count as u64, Relaxed);
    }

    pub fn skipped(&self) -> u64 {
        self.skipped.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use signpost_core::index::ObjectKind;
    use signpost_core::model::Label;
    use signpost_core::model::votes::{EndpointVote, ProbedEndpoint, VoteReport};

    use super::*;

    #[tokio::test]
    async fn a_source_waits_until_large_reports_are_applied() {
        let endpoint = ProbedEndpoint::parse(Label::parse("a").unwrap(), "192.0.2.1:80").unwrap();
        let votes = vec![EndpointVote { endpoint, up: true }; (20 << 20) / size_of::<EndpointVote>()];
        let content = Some(ReportContent { votes: votes.into(), ..ReportContent::default() });
        let large = Update::Apply(Object::Report(VoteReport { replica: "r".into(), shard: 0, content }));
        let small = Update::Reset { kind: ObjectKind::HealthReport, objects: vec![], keep: vec![] };
        let flow = ReportFlow::default();
        let reserve = |update| tokio::time::timeout(Duration::from_millis(20), flow.reserve(update));
        drop(reserve(&large).await.expect("the space is free, also if the update is not sent after all"));
        reserve(&large).await.expect("the space is free").forget();
        assert!(reserve(&large).await.is_err(), "only one of the two reports fits");
        reserve(&small).await.expect("other updates need no space").forget();
        flow.receive(large.clone(), drop);
        assert!(reserve(&large).await.is_ok());
    }
}
