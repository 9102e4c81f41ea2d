//! Reduced copy of the own cluster. The driver writes it, and each stream starts with its lines and then follows its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use signpost_core::control::Control;
use signpost_core::index::{Object, ObjectKey, ObjectKind, Update};
use signpost_core::model::{ClusterId, Label};
use signpost_core::pacing::paced;
use tokio::sync::{Notify, broadcast};

use super::progress::{NOT_LISTED, SourceProgress};
use super::stream::{Subscription, WrittenBallot};
use crate::source::convert::{ballot_annotations, is_valid_key};
use crate::source::peer::format::{ClusterFacts, KindVersions, StreamLine, pack};
use crate::source::status::SourceStatus;

/// Number of blocks by which a reader may lag. All readers share one queue.
const MAX_QUEUED_BLOCKS: usize = 4_096;
const MAX_QUEUED_BALLOTS: usize = 64;

/// Copy of the own cluster, which the driver shares with the server.
pub struct ClusterCopy {
    state: Mutex<CopyState>,
    /// Request to the driver to call [`CopyWriter::publish`], although nothing has changed.
    pub progress_requested: Notify,
    /// Request to the driver to let the source list all objects again.
    pub lists_requested: Notify,
}

struct CopyState {
    /// Encoded line of each object, in the order of [`ObjectKind::ALL`].
    lines: [BTreeMap<ObjectKey, Bytes>; ObjectKind::ALL.len()],
    /// State of the streams, or the reason why there are none. Dropping it ends them.
    served: Result<ServedCluster, &'static str>,
}

struct ServedCluster {
    facts: ClusterFacts,
    progress: SourceProgress,
    /// Version of each kind at its last change in the copy.
    versions: KindVersions,
    status: Arc<SourceStatus>,
    changes: broadcast::Sender<Bytes>,
    ballots: broadcast::Sender<Arc<WrittenBallot>>,
}

impl Default for ClusterCopy {
    fn default() -> ClusterCopy {
        let state = Mutex::new(CopyState { lines: Default::default(), served: Err(NOT_LISTED) });
        ClusterCopy { state, progress_requested: Notify::new(), lists_requested: Notify::new() }
    }
}

impl ClusterCopy {
    /// Starts a stream. The error says why this replica serves none.
    pub fn subscribe(&self) -> Result<Subscription, &'static str> {
        let state = self.lock();
        let served = state.served.as_ref().map_err(|reason| *reason)?;
        let head = [StreamLine::Cluster(served.facts.clone()), StreamLine::Versions(served.versions.clone())];
        let lines =
            head.iter().map(StreamLine::encode).chain(state.lists(&ObjectKind::ALL, &served.progress)).collect();
        Ok(Subscription::new(lines, served.changes.subscribe(), served.ballots.subscribe(), served.status.clone()))
    }

    pub(super) fn progress(&self) -> Result<SourceProgress, &'static str> {
        self.lock().served.as_ref().map(|served| served.progress.clone()).map_err(|reason| *reason)
    }

    fn lock(&self) -> MutexGuard<'_, CopyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CopyState {
    /// Returns the lines of the lists of `kinds`.
    fn lists(&self, kinds: &[ObjectKind], progress: &SourceProgress) -> Vec<Bytes> {
        let start =
            StreamLine::Lists(kinds.iter().map(|kind| (kind.label().to_owned(), progress.state(*kind))).collect());
        let complete = kinds.iter().filter(|kind| progress.state(**kind).is_complete());
        let objects = complete.flat_map(|kind| self.lines[*kind as usize].values().cloned());
        [start.encode()].into_iter().chain(objects).chain([StreamLine::Listed {}.encode()]).collect()
    }

    /// Stores the new lines of objects; `None` deletes one. Returns the lines that tell readers of the differences.
    fn store(&mut self, lines: Vec<(ObjectKind, ObjectKey, Option<Bytes>)>) -> Vec<(ObjectKind, Bytes)> {
        let mut changed = Vec::new();
        let mut deleted = Vec::new();
        for (kind, key, line) in lines {
            let stored = &mut self.lines[kind as usize];
            if let Some(line) = line {
                changed.extend((stored.insert(key, line.clone()).as_ref() != Some(&line)).then_some((kind, line)));
            } else if stored.remove(&key).is_some() {
                deleted.push((kind, StreamLine::Delete { kind: kind.label().to_owned(), key }.encode()));
            }
        }
        // Pods arrive before their Service, and a Service before its route. They leave in the opposite order.
        for lines in [&mut changed, &mut deleted] {
            lines.sort_by_key(|(kind, _)| (*kind != ObjectKind::EndpointSlice, *kind));
        }
        changed.into_iter().chain(deleted.into_iter().rev()).collect()
    }
}

/// Writer of a [`ClusterCopy`].
pub struct CopyWriter {
    copy: Arc<ClusterCopy>,
    /// Objects of the kinds that the index does not store. Listed objects that are invalid have `None`, whatever their kind.
    objects: BTreeMap<(ObjectKind, ObjectKey), Option<Object>>,
    changed: BTreeSet<(ObjectKind, ObjectKey)>,
}

impl CopyWriter {
    /// Empties `copy`, and ends its streams.
    pub fn new(copy: Arc<ClusterCopy>) -> CopyWriter {
        *copy.lock() = CopyState { lines: Default::default(), served: Err(NOT_LISTED) };
        CopyWriter { copy, objects: BTreeMap::new(), changed: BTreeSet::new() }
    }

    /// Notes an update of the own `cluster`. A ballot is sent at once. `limit` is the maximum number of objects that watch
    /// events may add.
    pub fn record(&mut self, cluster: &Label, update: &Update, limit: usize) {
        let kind = update.kind();
        match update {
            Update::Apply(object @ Object::Ballot(ballot)) => {
                if let (Ok(served), true) = (&self.copy.lock().served, is_valid_key(&object.key())) {
                    let instance = ballot.instance.to_string();
                    let annotations = ballot_annotations(ballot, cluster);
                    let _ = served.ballots.send(Arc::new(WrittenBallot { instance, annotations }));
                }
            }
            Update::Apply(object) if kind.indexed().is_some() => self.remove(kind, object.key()),
            Update::Apply(object) => {
                // Tenants can create load reports, which must not displace a drain.
                if !kind.is_load() || self.objects.len() < limit || self.objects.contains_key(&(kind, object.key())) {
                    self.insert(kind, object.key(), Some(object.clone()));
                }
            }
            Update::Delete(_, key) => self.remove(kind, key.clone()),
            Update::Reset { objects, keep, .. } => {
                let mut old = BTreeMap::from_iter(self.objects.extract_if(.., |(other, _), _| *other == kind));
                for key in keep {
                    self.insert(kind, key.clone(), old.remove(&(kind, key.clone())).flatten());
                }
                for object in objects.iter().take_while(|_| kind.indexed().is_none()) {
                    self.insert(kind, object.key(), Some(object.clone()));
                }
                self.changed.extend(old.into_keys());
            }
        }
    }

    fn insert(&mut self, kind: ObjectKind, key: ObjectKey, object: Option<Object>) {
        self.objects.insert((kind, key.clone()), object);
        self.changed.insert((kind, key));
    }

    fn remove(&mut self, kind: ObjectKind, key: ObjectKey) {
        self.changed.extend(self.objects.remove_entry(&(kind, key)).map(|(id, _)| id));
    }

    /// Brings the copy of the cluster `own` up to date, and sends the differences. `control` and this writer must have all
    /// updates that were queued when `progress` was read.
    pub fn publish(
        &mut self,
        control: &mut Control,
        own: ClusterId,
        status: &Arc<SourceStatus>,
        progress: Result<SourceProgress, &'static str>,
    ) {
        let is_synced = control.index().is_synced(own);
        let lines = if is_synced { self.encode_changes(control, own) } else { Vec::new() };
        let facts = cluster_facts(control, own, status);
        let newest = *status.progress();
        let version = |kind: ObjectKind| (kind.label().to_owned(), newest[kind as usize].newest_version);
        let state = &mut *self.copy.lock();
        let mut changes = state.store(lines);
        let progress = progress.and_then(|progress| is_synced.then_some(progress).ok_or(NOT_LISTED));
        let (mut served, progress) = match (std::mem::replace(&mut state.served, Err(NOT_LISTED)), progress) {
            (Ok(served), Ok(progress)) => (served, progress),
            (_, progress) => {
                state.served = progress.map(|progress| ServedCluster {
                    facts,
                    versions: ObjectKind::ALL
                        .into_iter()
                        .filter(|kind| has_version(*kind, &progress))
                        .map(version)
                        .collect(),
                    progress,
                    status: status.clone(),
                    changes: broadcast::Sender::new(MAX_QUEUED_BLOCKS),
                    ballots: broadcast::Sender::new(MAX_QUEUED_BALLOTS),
                });
                return;
            }
        };
        let relisted = Vec::from_iter(
            ObjectKind::ALL.into_iter().filter(|kind| progress.state(*kind) != served.progress.state(*kind)),
        );
        changes.retain(|(kind, _)| progress.state(*kind).is_complete() && !relisted.contains(kind));
        let mut kinds = BTreeSet::from_iter(changes.iter().map(|(kind, _)| *kind).chain(relisted.iter().copied()));
        // The line of a Service has the readiness from its slices.
        kinds.extend(kinds.contains(&ObjectKind::Service).then_some(ObjectKind::EndpointSlice));
        let versions =
            KindVersions::from_iter(kinds.into_iter().filter(|kind| has_version(*kind, &progress)).map(version));

        let mut lines = Vec::from_iter((facts != served.facts).then(|| StreamLine::Cluster(facts.clone()).encode()));
        lines.extend((!versions.is_empty()).then(|| StreamLine::Versions(versions.clone()).encode()));
        lines.extend(changes.into_iter().map(|(_, line)| line));
        if !relisted.is_empty() {
            lines.extend(state.lists(&relisted, &progress));
        }
        // Sending only fails if there is no reader.
        let _ = pack(lines).try_for_each(|block| served.changes.send(block).map(drop));
        served.versions.extend(versions);
        state.served = Ok(ServedCluster { facts, progress, ..served });
    }

    /// Returns the current line of each object that may have changed; `None` if readers must not have it.
    fn encode_changes(&mut self, control: &mut Control, own: ClusterId) -> Vec<(ObjectKind, ObjectKey, Option<Bytes>)> {
        let of_index = control.take_changed_objects(own).unwrap_or_else(|| {
            let of_kind = |kind: ObjectKind| {
                let copied = Vec::from_iter(self.copy.lock().lines[kind as usize].keys().cloned());
                control.index().object_keys(own, kind).into_iter().chain(copied).map(move |key| (kind, key))
            };
            ObjectKind::ALL.into_iter().flat_map(of_kind).collect()
        });
        self.changed.extend(paced(of_index));
        let encode = |id: (ObjectKind, ObjectKey)| {
            let object =
                control.index().reduced_object(own, id.0, &id.1).map(Some).or_else(|| self.objects.get(&id).cloned());
            let line = object
                .filter(|_| is_valid_key(&id.1))
                .map(|object| StreamLine::put(id.0, id.1.clone(), object).encode());
            (id.0, id.1, line)
        };
        paced(std::mem::take(&mut self.changed)).map(encode).collect()
    }
}

/// Reports whether readers get the resourceVersion of a kind. Ballots are never listed, so they cannot be outdated.
fn has_version(kind: ObjectKind, progress: &SourceProgress) -> bool {
    !kind.is_vote() && progress.state(kind).is_complete()
}

fn cluster_facts(control: &Control, own: ClusterId, status: &SourceStatus) -> ClusterFacts {
    let cluster = control.config().cluster(own);
    ClusterFacts {
        name: cluster.name.clone(),
        uid: status.cluster_uid(),
        region: cluster.region.as_ref().map(|region| region.0.to_string()),
        availability_zones: cluster.availability_zones.iter().map(|zone| zone.0.to_string()).collect(),
        held_readiness: control.index().held_readiness(own),
    }
}
