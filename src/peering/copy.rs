//! Reduced copy of the own cluster: the objects that DNS names need, each encoded as a line of the stream.
//!
//! The driver, which is the task that applies updates to the index, writes the copy through a [`CopyWriter`]. Each stream
//! starts with all lines of the copy, and then follows its changes. A *reader* is the instance of another cluster that
//! receives a stream.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use signpost_core::control::Control;
use signpost_core::index::{Object, ObjectKey, ObjectKind, Update};
use signpost_core::model::health::Ballot;
use signpost_core::model::{ClusterId, Label};
use signpost_core::pacing::paced;
use tokio::sync::{Notify, broadcast};

use super::autoscalers::AutoscalerBatches;
use super::progress::{NO_CONTACT, NOT_LISTED, SourceProgress};
use super::stream::{Subscription, WrittenBallot};
use crate::source::convert::{ballot_annotations, is_valid_key};
use crate::source::peer::format::{ClusterFacts, KindVersions, StreamLine, pack};
use crate::source::status::{KindProgress, SourceStatus};

/// Number of blocks by which a reader may lag before its stream ends. All readers share one queue.
const MAX_QUEUED_BLOCKS: usize = 4_096;
/// Number of ballots by which a reader may lag before its stream ends.
const MAX_QUEUED_BALLOTS: usize = 64;

/// Copy of the own cluster, which the driver shares with the server for peers.
pub struct ClusterCopy {
    state: Mutex<CopyState>,
    /// Request to the driver to call [`CopyWriter::publish`], although nothing has changed.
    pub progress_requested: Notify,
    /// Request to the driver to let the source list all objects again.
    pub lists_requested: Notify,
}

/// Content of a [`ClusterCopy`]. One lock covers all fields, so a new stream neither misses nor repeats a change.
struct CopyState {
    lines: StoredLines,
    /// State that all streams share, or the reason why this replica serves none.
    served: Result<ServedCluster, &'static str>,
    /// Description of `lines` for readers that have nothing; `None` if the lines were never served, or are void.
    last_copy: Option<LastCopy>,
}

impl Default for CopyState {
    /// Returns a copy without objects, which serves no streams.
    fn default() -> CopyState {
        CopyState { lines: StoredLines::default(), served: Err(NOT_LISTED), last_copy: None }
    }
}

impl CopyState {
    /// Ends all streams, and refuses new ones for this `reason`.
    fn stop_serving(&mut self, reason: &'static str) {
        // This drops the queues, which ends the streams.
        if let Ok(ServedCluster { facts, progress, versions, status, .. }) =
            std::mem::replace(&mut self.served, Err(reason))
        {
            self.last_copy = Some(LastCopy { facts, progress, versions, status });
        }
    }
}

/// Fields of the [`ServedCluster`] at the time when this replica last stopped serving.
struct LastCopy {
    facts: ClusterFacts,
    progress: SourceProgress,
    versions: KindVersions,
    status: Arc<SourceStatus>,
}

impl Default for ClusterCopy {
    /// Returns a copy without objects, which serves no streams until a [`CopyWriter`] has filled it.
    fn default() -> ClusterCopy {
        ClusterCopy { state: Mutex::default(), progress_requested: Notify::new(), lists_requested: Notify::new() }
    }
}

impl ClusterCopy {
    /// Starts a stream for one reader. It begins with the cluster's name and location, its resourceVersions and all objects,
    /// and continues with later changes and ballots. The error says why this replica serves no streams at present.
    pub fn subscribe(&self) -> Result<Subscription, &'static str> {
        let state = self.lock();
        let served = state.served.as_ref().map_err(|reason| *reason)?;
        let lines = state.lines.start_of_stream(&served.facts, &served.versions, &served.progress);
        Ok(Subscription::new(lines, served.changes.subscribe(), served.ballots.subscribe(), served.status.clone()))
    }

    /// Returns a stream that ends after the lists, and the time since the last contact with the API server. Returns `None`
    /// unless this replica has served its cluster, and now cannot read its API server.
    pub fn last_copy(&self) -> Option<(Subscription, Duration)> {
        let state = self.lock();
        if !matches!(state.served, Err(NO_CONTACT)) {
            return None;
        }
        let LastCopy { facts, progress, versions, status } = state.last_copy.as_ref()?;
        let last_contact = status.last_contact()?;
        let lines = state.lines.start_of_stream(facts, versions, progress);
        Some((Subscription::without_changes(lines, status.clone()), status.now() - last_contact))
    }

    /// Returns how far the source had read the API server when the copy was last brought up to date. The error says why
    /// this replica serves no streams at present.
    pub(super) fn progress(&self) -> Result<SourceProgress, &'static str> {
        match &self.lock().served {
            Ok(served) => Ok(served.progress.clone()),
            Err(reason) => Err(reason),
        }
    }

    /// Locks the content of the copy, even if a thread has panicked while it held the lock.
    fn lock(&self) -> MutexGuard<'_, CopyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Encoded `put` line of each object in the copy. The maps are in the order of [`ObjectKind::ALL`].
#[derive(Default)]
struct StoredLines {
    by_kind: [BTreeMap<ObjectKey, Bytes>; ObjectKind::ALL.len()],
}

/// Current state of an object that may differ from its line in the copy.
struct ObjectLine {
    kind: ObjectKind,
    key: ObjectKey,
    /// Encoded `put` line; `None` if the object does not exist, or if readers must not have it.
    line: Option<Bytes>,
}

/// Encoded `put` or `delete` line that tells readers about a change of one object.
struct ChangeLine {
    kind: ObjectKind,
    line: Bytes,
}

impl StoredLines {
    /// Returns the keys of all stored objects of `kind`.
    fn object_keys(&self, kind: ObjectKind) -> Vec<ObjectKey> {
        self.by_kind[kind as usize].keys().cloned().collect()
    }

    /// Returns the first lines of a stream: the cluster's `facts`, its `versions`, and the lists of all kinds.
    fn start_of_stream(&self, facts: &ClusterFacts, versions: &KindVersions, progress: &SourceProgress) -> Vec<Bytes> {
        let mut lines =
            vec![StreamLine::Cluster(facts.clone()).encode(), StreamLine::Versions(versions.clone()).encode()];
        lines.extend(self.list(&ObjectKind::ALL, progress));
        lines
    }

    /// Returns the lines with which a reader replaces all its objects of `kinds`: a start line that says whether each kind
    /// could be listed, one line for each object, and an end line.
    fn list(&self, kinds: &[ObjectKind], progress: &SourceProgress) -> Vec<Bytes> {
        let states = kinds.iter().map(|kind| (kind.label().to_owned(), progress.state(*kind))).collect();
        let mut lines = vec![StreamLine::Lists(states).encode()];
        for &kind in kinds {
            // The objects of a kind that cannot be listed may be outdated. The reader keeps those that it has.
            if progress.state(kind).is_complete() {
                lines.extend(self.by_kind[kind as usize].values().cloned());
            }
        }
        lines.push(StreamLine::Listed {}.encode());
        lines
    }

    /// Stores the lines of `objects`, and deletes the objects that have none. Returns a line for each actual change, in the
    /// order in which readers must apply them.
    fn store(&mut self, objects: Vec<ObjectLine>) -> Vec<ChangeLine> {
        let mut puts = Vec::new();
        let mut deletions = Vec::new();
        for ObjectLine { kind, key, line } in objects {
            let stored = &mut self.by_kind[kind as usize];
            if let Some(line) = line {
                let previous = stored.insert(key, line.clone());
                if previous.as_ref() != Some(&line) {
                    puts.push(ChangeLine { kind, line });
                }
            } else if stored.remove(&key).is_some() {
                let line = StreamLine::Delete { kind: kind.label().to_owned(), key }.encode();
                deletions.push(ChangeLine { kind, line });
            }
        }

        // An object arrives before those that depend on it, and is deleted after them.
        puts.sort_by_key(ChangeLine::dependency_order);
        deletions.sort_by_key(ChangeLine::dependency_order);
        puts.into_iter().chain(deletions.into_iter().rev()).collect()
    }
}

impl ChangeLine {
    /// Returns a sort key that puts EndpointSlices before Services, and Services before the routes that need them.
    fn dependency_order(&self) -> (bool, ObjectKind) {
        // `false` sorts first. The other kinds keep the order of their declaration.
        (self.kind != ObjectKind::EndpointSlice, self.kind)
    }
}

/// State that all streams share while this replica serves its cluster.
struct ServedCluster {
    /// Name, UID and location of the cluster, as last sent to readers.
    facts: ClusterFacts,
    /// Progress of the source when the copy was last brought up to date.
    progress: SourceProgress,
    /// resourceVersion of each kind at its last change in the copy.
    versions: KindVersions,
    status: Arc<SourceStatus>,
    /// Queue of compressed blocks with changes, of which each stream has a receiver.
    changes: broadcast::Sender<Bytes>,
    ballots: broadcast::Sender<Arc<WrittenBallot>>,
}

/// State of the own cluster, besides its objects, at one call of [`CopyWriter::publish`].
struct ClusterReading {
    facts: ClusterFacts,
    /// Progress that was read before the queued updates were applied. The copy is at least this new.
    progress: SourceProgress,
    /// Progress of each kind that was read afterwards. No object in the copy is newer than its versions.
    latest: [KindProgress; ObjectKind::ALL.len()],
}

impl ClusterReading {
    /// Returns the newest resourceVersion of each of `kinds`, for a `versions` line. A reader repeats these in its next
    /// request, so that another replica does not send it older objects.
    fn versions_of(&self, kinds: impl IntoIterator<Item = ObjectKind>) -> KindVersions {
        let mut versions = KindVersions::new();
        for kind in kinds {
            // Readers get no objects of a kind without a complete list. Ballots are never listed, so none can be outdated.
            if self.progress.state(kind).is_complete() && !kind.is_vote() {
                versions.insert(kind.label().to_owned(), self.latest[kind as usize].newest_version);
            }
        }
        versions
    }
}

impl ServedCluster {
    /// Creates the state with which this replica starts to serve its cluster. Its queues have no readers yet.
    fn new(reading: ClusterReading, status: Arc<SourceStatus>) -> ServedCluster {
        ServedCluster {
            versions: reading.versions_of(ObjectKind::ALL),
            facts: reading.facts,
            progress: reading.progress,
            status,
            changes: broadcast::Sender::new(MAX_QUEUED_BLOCKS),
            ballots: broadcast::Sender::new(MAX_QUEUED_BALLOTS),
        }
    }

    /// Queues for all readers the differences since the last call, and remembers `reading` for the next call.
    ///
    /// `changes` has the changed and deleted objects. `all_objects` is the whole copy after these changes.
    fn send_differences(&mut self, reading: ClusterReading, mut changes: Vec<ChangeLine>, all_objects: &StoredLines) {
        // A kind whose state has changed, for example from refused to listed, is sent as a whole list instead of changes.
        let progress = &reading.progress;
        let relisted_kinds = Vec::from_iter(
            ObjectKind::ALL.into_iter().filter(|kind| progress.state(*kind) != self.progress.state(*kind)),
        );
        changes.retain(|change| progress.state(change.kind).is_complete() && !relisted_kinds.contains(&change.kind));

        let mut changed_kinds = BTreeSet::from_iter(changes.iter().map(|change| change.kind));
        changed_kinds.extend(&relisted_kinds);
        // The line of a Service includes the readiness from its EndpointSlices, so it depends on their version too.
        if changed_kinds.contains(&ObjectKind::Service) {
            changed_kinds.insert(ObjectKind::EndpointSlice);
        }
        let new_versions = reading.versions_of(changed_kinds);

        let mut lines = Vec::new();
        if reading.facts != self.facts {
            lines.push(StreamLine::Cluster(reading.facts.clone()).encode());
        }
        if !new_versions.is_empty() {
            lines.push(StreamLine::Versions(new_versions.clone()).encode());
        }
        lines.extend(changes.into_iter().map(|change| change.line));
        if !relisted_kinds.is_empty() {
            lines.extend(all_objects.list(&relisted_kinds, progress));
        }
        for block in pack(lines) {
            // Sending only fails if there is no reader. The remaining blocks then need no compression.
            if self.changes.send(block).is_err() {
                break;
            }
        }

        self.versions.extend(new_versions);
        self.facts = reading.facts;
        self.progress = reading.progress;
    }
}

/// Last valid version of an object that exists; `None` if the [`CopyWriter`] has none. Readers then keep their own one.
type LastValidVersion = Option<Object>;

/// Writer of a [`ClusterCopy`], the encoded objects that are streamed to other clusters. It takes most objects from the
/// index, from which this instance builds its own answers, and stores the others itself.
pub struct CopyWriter {
    copy: Arc<ClusterCopy>,
    /// Objects that the index cannot provide: directives, load reports, ACME updates, and objects of any kind that were
    /// invalid in the last list.
    unindexed: BTreeMap<(ObjectKind, ObjectKey), LastValidVersion>,
    /// Objects whose lines the next call of [`CopyWriter::publish`] encodes again.
    changed: BTreeSet<(ObjectKind, ObjectKey)>,
    autoscalers: AutoscalerBatches,
}

impl CopyWriter {
    /// Creates the writer of `copy`. This empties the copy and ends its streams.
    pub fn new(copy: Arc<ClusterCopy>) -> CopyWriter {
        *copy.lock() = CopyState::default();
        CopyWriter {
            copy,
            unindexed: BTreeMap::new(),
            changed: BTreeSet::new(),
            autoscalers: AutoscalerBatches::default(),
        }
    }

    /// Takes from an update of the own `cluster` the data that the index does not store. Readers get it with the next call
    /// of [`CopyWriter::publish`]. Only a ballot is sent at once.
    ///
    /// A new load report is dropped if this writer already stores `limit` objects.
    pub fn record(&mut self, cluster: &Label, update: &Update, limit: usize) {
        let kind = update.kind();
        match update {
            // Autoscalers are taken from the state machine in batches. A list must not reach the readers without them.
            Update::Reset { kind: ObjectKind::Autoscaler, .. } => self.autoscalers.expedite(),
            _ if kind == ObjectKind::Autoscaler => {}
            Update::Apply(object @ Object::Ballot(ballot)) => {
                if is_valid_key(&object.key()) {
                    self.send_ballot(ballot, cluster);
                }
            }
            // The index has this valid version, so the object no longer needs a mark as invalid.
            Update::Apply(object) if kind.indexed().is_some() => self.remove_unindexed(kind, object.key()),
            Update::Apply(object) => {
                // Tenants can create any number of load reports. Other kinds are exempt, so that no drain directive is lost.
                let exceeds_limit = kind.is_load()
                    && self.unindexed.len() >= limit
                    && !self.unindexed.contains_key(&(kind, object.key()));
                if !exceeds_limit {
                    self.insert_unindexed(kind, object.key(), Some(object.clone()));
                }
            }
            Update::Delete(_, key) => self.remove_unindexed(kind, key.clone()),
            Update::Reset { objects, keep, .. } => self.record_list(kind, objects, keep),
        }
    }

    /// Queues for all readers a ballot that an instance has written in the own `cluster`. Without readers, the ballot is
    /// dropped: each instance writes its next one within seconds.
    fn send_ballot(&self, ballot: &Ballot, cluster: &Label) {
        if let Ok(served) = &self.copy.lock().served {
            let instance = ballot.instance.to_string();
            let annotations = ballot_annotations(ballot, cluster);
            let _ = served.ballots.send(Arc::new(WrittenBallot { instance, annotations }));
        }
    }

    /// Replaces the entries of `kind` in `unindexed` after a new list from the API server, which consists of
    /// `valid_objects` and the objects with `invalid_keys`. Adds the keys of all old and new entries to `changed`.
    fn record_list(&mut self, kind: ObjectKind, valid_objects: &[Object], invalid_keys: &[ObjectKey]) {
        let mut previous =
            BTreeMap::from_iter(self.unindexed.extract_if(.., |(stored_kind, _), _| *stored_kind == kind));
        for key in invalid_keys {
            let last_valid_version = previous.remove(&(kind, key.clone())).flatten();
            self.insert_unindexed(kind, key.clone(), last_valid_version);
        }
        // If the index stores this kind, `encode_object` reads the valid objects from there.
        if kind.indexed().is_none() {
            for object in valid_objects {
                self.insert_unindexed(kind, object.key(), Some(object.clone()));
            }
        }
        // The remaining old entries were deleted or have a valid version now.
        self.changed.extend(previous.into_keys());
    }

    /// Stores an object that the index cannot provide, and adds its key to `changed` so that readers get it.
    fn insert_unindexed(&mut self, kind: ObjectKind, key: ObjectKey, object: LastValidVersion) {
        self.unindexed.insert((kind, key.clone()), object);
        self.changed.insert((kind, key));
    }

    /// Removes the entry of an object from `unindexed`, if it has one, and then adds its key to `changed`.
    fn remove_unindexed(&mut self, kind: ObjectKind, key: ObjectKey) {
        let id = (kind, key);
        if self.unindexed.remove(&id).is_some() {
            self.changed.insert(id);
        }
    }

    /// Brings the copy up to date with the index, and sends the differences to all readers. `cluster` is the own cluster,
    /// and `status` is that of its source.
    ///
    /// If `progress` is an error or the cluster is not synced, all streams end, and new ones are refused until a later call.
    ///
    /// `control` and this writer must have all updates that were queued when `progress` was read.
    pub fn publish(
        &mut self,
        control: &mut Control,
        cluster: ClusterId,
        status: &Arc<SourceStatus>,
        progress: Result<SourceProgress, &'static str>,
    ) {
        let is_synced = control.index().is_synced(cluster);
        let encoded = if is_synced { self.encode_changed_objects(control, cluster) } else { Vec::new() };
        status.set_autoscaler_status_age(control.loads().status_age(cluster, control.now()));
        let facts = cluster_facts(control, cluster, status);
        let latest = *status.progress();
        let reading = match progress {
            Ok(progress) if is_synced => Ok(ClusterReading { facts, progress, latest }),
            Ok(_) => Err(NOT_LISTED),
            Err(reason) => Err(reason),
        };

        let state = &mut *self.copy.lock();
        let changes = state.lines.store(encoded);
        match (&mut state.served, reading) {
            (Ok(served), Ok(reading)) => served.send_differences(reading, changes, &state.lines),
            // There are no readers yet. Each new one starts with the whole copy.
            (Err(_), Ok(reading)) => state.served = Ok(ServedCluster::new(reading, status.clone())),
            (_, Err(reason)) => state.stop_serving(reason),
        }
        // A reload has discarded the objects, because the new configuration excludes some of them. The lines still have these.
        if !is_synced {
            state.last_copy = None;
        }
    }

    /// Encodes each object of the own `cluster` that may have changed since the last call, in the index or in this writer.
    fn encode_changed_objects(&mut self, control: &mut Control, cluster: ClusterId) -> Vec<ObjectLine> {
        let changed_in_index = match control.take_changed_objects(cluster) {
            Some(changed) => changed,
            // The index is new, as after a reload, so any object may differ from the copy.
            None => {
                self.autoscalers.expedite();
                self.keys_in_index_or_copy(control, cluster)
            }
        };
        // `paced` regularly yields the processor to other threads.
        self.changed.extend(paced(changed_in_index));
        let changed = std::mem::take(&mut self.changed);
        let mut lines =
            Vec::from_iter(paced(changed).map(|(kind, key)| self.encode_object(control, cluster, kind, key)));
        lines.extend(self.encode_autoscalers(control, cluster));
        lines
    }

    /// Encodes all autoscalers that readers need, and marks the others in the copy as deleted, if a batch is due.
    fn encode_autoscalers(&mut self, control: &Control, cluster: ClusterId) -> Vec<ObjectLine> {
        let Some(batch) = self.autoscalers.take_due(control, cluster) else { return Vec::new() };
        let kind = ObjectKind::Autoscaler;
        let mut unneeded = self.copy.lock().lines.object_keys(kind);
        unneeded.retain(|key| !batch.contains_key(key));

        let mut lines = Vec::from_iter(unneeded.into_iter().map(|key| ObjectLine { kind, key, line: None }));
        for (key, autoscaler) in paced(batch) {
            let line = StreamLine::put(kind, key.clone(), Some(Object::Autoscaler(autoscaler))).encode();
            lines.push(ObjectLine { kind, key, line: Some(line) });
        }
        lines
    }

    /// Returns kind and key of all objects that the index has for `cluster`, and of all objects in the copy for peers.
    /// The latter reveal the objects that were deleted from the index. The result can have duplicates, and has no
    /// autoscalers.
    fn keys_in_index_or_copy(&self, control: &Control, cluster: ClusterId) -> Vec<(ObjectKind, ObjectKey)> {
        let mut keys = Vec::new();
        for kind in ObjectKind::ALL.into_iter().filter(|kind| *kind != ObjectKind::Autoscaler) {
            let in_copy = self.copy.lock().lines.object_keys(kind);
            let in_index = control.index().object_keys(cluster, kind);
            keys.extend(in_index.into_iter().chain(in_copy).map(|key| (kind, key)));
        }
        keys
    }

    /// Looks up an object of `cluster` in the index, or else in this writer, and encodes its `put` line. The result has no
    /// line if the object was deleted, if no DNS name needs it, or if its key is invalid.
    fn encode_object(&mut self, control: &Control, cluster: ClusterId, kind: ObjectKind, key: ObjectKey) -> ObjectLine {
        // A reader would end its stream at a key that no API server permits.
        if !is_valid_key(&key) {
            return ObjectLine { kind, key, line: None };
        }
        let indexed = control.index().reduced_object(cluster, kind, &key);
        if kind == ObjectKind::Service {
            self.autoscalers.note_service(&key, indexed.as_ref());
        }
        let line = if let Some(object) = indexed {
            Some(StreamLine::put(kind, key.clone(), Some(object)))
        } else {
            // An entry without a valid version also gets a line, so that readers keep their last valid one.
            let entry = self.unindexed.get(&(kind, key.clone()));
            entry.map(|valid_version| StreamLine::put(kind, key.clone(), valid_version.clone()))
        };
        ObjectLine { kind, key, line: line.as_ref().map(StreamLine::encode) }
    }
}

/// Collects the content of a stream's first line: name, UID and location of `cluster`, and the number of its Services that
/// still count as ready after a mass loss of readiness.
fn cluster_facts(control: &Control, cluster: ClusterId, status: &SourceStatus) -> ClusterFacts {
    let config = control.config().cluster(cluster);
    ClusterFacts {
        name: config.name.clone(),
        uid: status.cluster_uid(),
        region: config.region.as_ref().map(|region| region.0.to_string()),
        availability_zones: config.availability_zones.iter().map(|zone| zone.0.to_string()).collect(),
        held_readiness: control.index().held_readiness(cluster),
    }
}
