//! The controller, shared by the watches, the workers and the leader election.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::clock::Clock;
use super::metrics::{EventResult, FederateMetrics};
use crate::controller::{Controller, FederationStatus, Observation, Settings};
use crate::model::{Balancer, ClusterLabels, ClusterName, Kind, ObjectRef};
use crate::request::{ApiCall, Failure, Response, Target, UserEvent};

/// Name under which [`SharedController::unsynced`] lists the watch of the controller's own ConfigMaps.
const RECORDS: &str = "records";
/// Name under which `unsynced` lists the watch of the controller's own Namespace. An operator annotates that Namespace to
/// confirm that the federation API was restored from a backup.
const CONFIRMATION: &str = "confirmation of a restore";

/// Time between two checks whether the controller has paused its writes to member clusters, so that this can be logged.
const PAUSE_INTERVAL: Duration = Duration::from_secs(5);

/// Number of federated objects whose status is computed per lock of the controller's mutex. This takes under 1 ms.
const OBJECTS_PER_LOCK: usize = 100;
/// Sleep between two batches of a status report, so that other threads get the controller's mutex, which is unfair.
const STATUS_PAUSE: Duration = Duration::from_micros(100);

/// Federation controller that all tasks share through a mutex. Calls take microseconds, except to apply a LIST result.
pub struct SharedController {
    clock: Clock,
    state: Mutex<State>,
    /// Names of the federation API's watches that have not delivered their full list yet. The set changes only while
    /// `state` is locked. It has its own mutex, because health checks must not wait long for `state`.
    unsynced: Mutex<BTreeSet<&'static str>>,
    /// Notifies the workers that the controller may have new requests for them to send.
    changes: watch::Sender<()>,
    /// Notifies the watches of the federation API that they must list all objects again.
    federation_restart: watch::Sender<()>,
    /// Copy of [`Controller::watched_kinds`].
    watched_kinds: watch::Sender<BTreeSet<Kind>>,
    user_events: mpsc::Sender<UserEvent>,
    metrics: Arc<FederateMetrics>,
}

struct State {
    controller: Controller,
    /// End of the leadership unless the Lease is renewed. `None`: another instance leads.
    leader_until: Option<Instant>,
}

/// Next step for the worker that sends the controller's requests to one API server.
pub enum Work {
    Request(ObjectRef, ApiCall),
    /// No request was found yet, but the controller has more objects to examine. The worker should ask again at once.
    Continue,
    /// There is no request to send. The worker waits for a change of the controller, but at most for this time, if any.
    Wait(Option<Duration>),
}

impl SharedController {
    /// Creates the controller. It queues Kubernetes Events in `user_events`, and drops them while that channel is full.
    pub fn new(
        settings: Settings,
        user_events: mpsc::Sender<UserEvent>,
        metrics: Arc<FederateMetrics>,
    ) -> SharedController {
        let state = State { controller: Controller::new(settings), leader_until: None };
        SharedController {
            clock: Clock::start(),
            watched_kinds: watch::Sender::new(state.controller.watched_kinds().clone()),
            state: Mutex::new(state),
            unsynced: Mutex::new(all_lists()),
            changes: watch::Sender::new(()),
            federation_restart: watch::Sender::new(()),
            user_events,
            metrics,
        }
    }

    /// Returns a receiver that changes when workers may have new work.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Returns a receiver that changes when the federation API must be listed again.
    pub fn federation_restart(&self) -> watch::Receiver<()> {
        self.federation_restart.subscribe()
    }

    /// Returns a receiver with the kinds to watch in the members.
    pub fn watched_kinds(&self) -> watch::Receiver<BTreeSet<Kind>> {
        self.watched_kinds.subscribe()
    }

    /// Lists all objects of the federation API again, because it may have been restored from a backup. Until then,
    /// no requests are sent.
    pub fn restart_federation(&self) {
        let state = self.lock();
        *self.lock_unsynced() = all_lists();
        drop(state);
        self.federation_restart.send_replace(());
    }

    pub fn set_clusters(&self, clusters: Vec<(ClusterName, ClusterLabels)>) {
        self.change(|state| state.controller.set_clusters(self.clock.now(), clusters));
    }

    pub fn handle(&self, event: Observation) {
        self.change(|state| {
            let list = completed_list(&event);
            state.controller.handle(self.clock.now(), event);
            if let Some(list) = list {
                self.lock_unsynced().remove(list);
            }
        });
    }

    pub fn finish(&self, target: &Target, key: &ObjectRef, result: Result<Response, Failure>) {
        self.change(|state| state.controller.finish(self.clock.now(), target, key, result));
    }

    /// Returns the next request to `target`. There is none after the end of the leadership, even if the leader
    /// election is delayed, and none until the lists of the federation API are complete.
    pub fn next_work(&self, target: &Target) -> Work {
        let mut state = self.lock();
        if state.leader_until.is_some_and(|end| end <= Instant::now()) {
            state.leader_until = None;
            state.controller.set_leader(false);
        }
        if state.leader_until.is_none() || !self.lock_unsynced().is_empty() {
            return Work::Wait(None);
        }
        let work = match state.controller.next_request(self.clock.now(), target) {
            Some((key, request)) => Work::Request(key, request),
            None => match state.controller.next_deadline(target) {
                Some(deadline) if deadline == Timestamp::MIN => Work::Continue,
                deadline => Work::Wait(deadline.map(|deadline| self.clock.until(deadline))),
            },
        };
        self.send_user_events(&mut state);
        work
    }

    /// Sets the time until which this instance is the leader; `None` ends its leadership.
    pub fn set_leader_until(&self, end: Option<Instant>) {
        let mut state = self.lock();
        let was_leader = state.leader_until.is_some();
        state.leader_until = end;
        if was_leader != end.is_some() {
            state.controller.set_leader(end.is_some());
            drop(state);
            self.changes.send_replace(());
        }
    }

    /// Logs when and why the controller pauses its writes. After a restore of the federation API, an operator must act.
    pub async fn log_pauses(&self) {
        let mut previous = None;
        let mut logged = None;
        loop {
            sleep(PAUSE_INTERVAL).await;
            let reason = self.lock().controller.paused();
            // A member can report a change a moment before the federation API does.
            if reason == previous && reason != logged {
                match &reason {
                    Some(reason) => tracing::error!(reason, "nothing is written to the members"),
                    None => tracing::info!("writing to the members again"),
                }
                logged.clone_from(&reason);
            }
            previous = reason;
        }
    }

    /// Returns the load balancers of a member, each once.
    pub fn balancers(&self, cluster: &str) -> BTreeSet<Balancer> {
        let all: Vec<Balancer> = self.lock().controller.balancers(cluster).cloned().collect();
        all.into_iter().collect()
    }

    pub fn is_leader(&self) -> bool {
        self.lock().leader_until.is_some_and(|end| end > Instant::now())
    }

    /// Returns the status of the federation. It is computed in batches, so that events and API requests need not wait for
    /// the mutex until the end. The call blocks its thread.
    pub fn status(&self) -> FederationStatus {
        let (mut status, clusters) = self.lock().controller.summary();
        for cluster in clusters {
            std::thread::sleep(STATUS_PAUSE);
            let summary = self.lock().controller.cluster_status(&cluster);
            if let Some(summary) = summary {
                status.clusters.push(summary);
            }
        }
        let mut last = None;
        loop {
            std::thread::sleep(STATUS_PAUSE);
            let (objects, next) = self.lock().controller.object_statuses(last.as_ref(), OBJECTS_PER_LOCK);
            status.objects.extend(objects);
            match next {
                Some(key) => last = Some(key),
                None => return status,
            }
        }
    }

    /// Returns the names of the federation API's watches that have not delivered their full list of objects yet.
    pub fn unsynced(&self) -> Vec<&'static str> {
        self.lock_unsynced().iter().copied().collect()
    }

    /// Applies `action` to the state. Then passes on new kinds and Events, and wakes the workers.
    fn change(&self, action: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        action(&mut state);
        let kinds = state.controller.watched_kinds();
        if *self.watched_kinds.borrow() != *kinds {
            self.watched_kinds.send_replace(kinds.clone());
        }
        self.send_user_events(&mut state);
        drop(state);
        self.changes.send_replace(());
    }

    fn send_user_events(&self, state: &mut State) {
        for event in state.controller.take_events() {
            if self.user_events.try_send(event).is_err() {
                self.metrics.count_event(EventResult::Dropped);
            }
        }
    }

    fn lock_unsynced(&self) -> MutexGuard<'_, BTreeSet<&'static str>> {
        self.unsynced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `action` while holding the controller's mutex.
    #[cfg(test)]
    pub fn while_locked(&self, action: impl FnOnce()) {
        let _state = self.lock();
        action();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // After a panic, the state of the controller may be wrong, and it must not write to clusters any more.
        self.state.lock().expect("the controller does not panic")
    }
}

/// Returns the entry of [`all_lists`] whose full list `event` delivers, if there is one.
fn completed_list(event: &Observation) -> Option<&'static str> {
    match event {
        Observation::FederatedListed { kind, .. } => Kind::KNOWN.contains(kind).then(|| kind.name()),
        Observation::RecordsListed(_) => Some(RECORDS),
        Observation::RestoreConfirmed(_) => Some(CONFIRMATION),
        Observation::KindsDiscovered(_)
        | Observation::ListOverdue(_)
        | Observation::ClusterKindsListed(_)
        | Observation::ConfigurationKindsListed(_)
        | Observation::FederatedStored(_)
        | Observation::FederatedRemoved { .. }
        | Observation::MemberRefused { .. }
        | Observation::MemberListed { .. }
        | Observation::MemberStored { .. }
        | Observation::MemberRemoved { .. }
        | Observation::MemberReachable { .. }
        | Observation::MemberDead { .. } => None,
    }
}

/// Returns the names of the watches of the federation API that must deliver a full list before requests are sent. Other
/// kinds delay only their own objects, because one broken CustomResourceDefinition must not stop the federation.
fn all_lists() -> BTreeSet<&'static str> {
    Kind::KNOWN.into_iter().map(Kind::name).chain([RECORDS, CONFIRMATION]).collect()
}
