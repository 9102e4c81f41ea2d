//! Decoder that turns the lines of a peer's stream into updates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::json;
use signpost_core::index::{ObjectKey, ObjectKind, Requirement, Update};
use signpost_core::model::health::Ballot;
use signpost_core::model::{AvailabilityZone, ClusterPlace, Moment, Region};
use signpost_core::pacing::yield_if_due;
use signpost_core::settings::MAX_AVAILABILITY_ZONES;
use signpost_core::settings::values::topology;
use signpost_kube::{ErrorReason, shorten};
use tracing::warn;

use super::LinkError;
use super::budget::OpenLists;
use super::format::{ClusterFacts, KindState, KindVersions, MAX_KNOWN_BALLOTS, StreamLine};
use crate::source::Feed;
use crate::source::convert::{self, Converted};
use crate::source::lists::{KindList, ProblemLog};
use crate::source::raw::JsonObject;

/// Maximum size of the annotations of one ballot in octets. It is the limit of an API server.
const MAX_ANNOTATIONS_SIZE: usize = 8 * Ballot::MAX_SIZE;

/// State of reading the streams of one cluster. It records contacts, versions and problems in the feed's status.
pub struct StreamDecoder<'a> {
    feed: &'a Feed,
    /// Kinds of which the index may have objects. Only a complete list replaces them.
    filled_kinds: BTreeSet<ObjectKind>,
    problems: ProblemLog,
    stream: StreamState,
}

#[derive(Default)]
struct StreamState {
    is_identified: bool,
    is_listed: bool,
    /// Kinds whose objects stay although the sender lacks them.
    kept_kinds: BTreeSet<ObjectKind>,
    /// Kinds whose problem was logged.
    logged_kinds: BTreeSet<ObjectKind>,
    /// Lists that have not ended. If the stream ends first, they change nothing.
    lists: BTreeMap<ObjectKind, (KindState, KindList)>,
    list_sizes: OpenLists,
    /// Last ballots, the oldest first.
    ballots: VecDeque<KnownBallot>,
}

#[derive(Default)]
struct KnownBallot {
    instance: String,
    annotations: BTreeMap<String, String>,
    /// Result of the annotations; `None` if they are invalid.
    update: Option<Update>,
}

impl<'a> StreamDecoder<'a> {
    pub fn new(feed: &'a Feed) -> StreamDecoder<'a> {
        let filled_kinds = ObjectKind::ALL.into_iter().filter(|kind| feed.status.is_inherited(*kind)).collect();
        StreamDecoder { feed, filled_kinds, problems: ProblemLog::default(), stream: StreamState::default() }
    }

    /// Forgets the previous stream. Returns the versions for the next request.
    pub fn start_stream(&mut self) -> KindVersions {
        self.stream = StreamState::default();
        let mut versions = KindVersions::new();
        for ((kind, namespace), text) in self.feed.status.sync_point().resource_versions {
            if namespace.is_none()
                && let Ok(version) = text.parse()
            {
                versions.insert(kind.label().to_owned(), version);
            }
        }
        versions
    }

    /// Reports whether the first lists of the current stream are complete.
    pub fn is_listed(&self) -> bool {
        self.stream.is_listed
    }

    /// Appends the updates in the lines of one block. After an error, the stream must end; earlier updates are still valid.
    pub fn decode(&mut self, block: &[u8], updates: &mut Vec<Update>) -> Result<(), LinkError> {
        for line in block.split_inclusive(|octet| *octet == b'\n') {
            if let Some(line) = StreamLine::decode(line).map_err(LinkError::invalid)? {
                self.apply(line, updates)?;
            }
            yield_if_due();
        }
        Ok(())
    }

    fn apply(&mut self, line: StreamLine, updates: &mut Vec<Update>) -> Result<(), LinkError> {
        let Feed { config, status, .. } = self.feed;
        match line {
            StreamLine::Cluster(facts) => self.identify(facts)?,
            _ if !self.stream.is_identified => {
                return Err(LinkError::invalid("the first line does not name the cluster"));
            }
            StreamLine::Versions(versions) => {
                for (label, version) in versions {
                    if let Some(kind) = self.wanted_kind(&label) {
                        status.set_resource_version(kind, None, &version.to_string());
                    }
                }
            }
            StreamLine::Lists(states) => self.start_lists(&states),
            StreamLine::Listed {} => self.finish_lists(updates)?,
            StreamLine::Put { kind, key, object } => {
                if let Some(kind) = self.wanted_kind(&kind) {
                    let line = object.as_ref().map(|json| json.get());
                    let converted = convert::from_reduced(kind, checked(key)?, line, config);
                    updates.extend(self.receive(kind, converted));
                }
            }
            StreamLine::Delete { kind, key } => {
                if let Some(kind) = self.wanted_kind(&kind) {
                    updates.extend(self.receive(kind, Converted::Ignored(checked(key)?)));
                }
            }
            StreamLine::Ballot { .. } if !ObjectKind::Lease.is_read_from(config) => {}
            StreamLine::Ballot { instance, changes } => updates.extend(self.receive_ballot(instance, changes)?),
            StreamLine::Heartbeat { .. } if !self.stream.is_listed => {}
            StreamLine::Heartbeat { contact_age_ms, autoscaler_status_age_ms } => {
                status.set_autoscaler_status_age(autoscaler_status_age_ms.map(Duration::from_millis));
                status.record_contact(Moment(status.now().0.saturating_sub(Duration::from_millis(contact_age_ms))));
            }
        }
        Ok(())
    }

    /// Returns the kind with this `label`, unless it is unknown or the configuration does not need it.
    fn wanted_kind(&self, label: &str) -> Option<ObjectKind> {
        ObjectKind::from_label(label).filter(|kind| kind.is_read_from(&self.feed.config))
    }

    /// Opens an empty list for each needed kind in `states`, which has the results of the sender's lists.
    fn start_lists(&mut self, states: &BTreeMap<String, KindState>) {
        self.stream.lists.clear();
        self.stream.list_sizes = OpenLists::default();
        for kind in self.feed.config.kinds() {
            let state = match states.get(kind.label()) {
                Some(state) => *state,
                // Later lists only have the kinds whose state has changed.
                None if self.stream.is_listed => continue,
                // An older version of Signpost does not know all kinds.
                None => KindState::NotRead,
            };
            // Each cluster may do without autoscalers. Their last figures must not stay, because they would never be renewed.
            let lacks_autoscalers = kind == ObjectKind::Autoscaler && state == KindState::NotRead;
            let state = if lacks_autoscalers { KindState::NotInstalled } else { state };
            self.stream.lists.insert(kind, (state, KindList::default()));
        }
    }

    /// Checks the name and the UID of the cluster, and applies its other facts.
    ///
    /// The UID is not compared with those of other clusters. Each peer knows them all, and could lock out their owners.
    fn identify(&mut self, facts: ClusterFacts) -> Result<(), LinkError> {
        let Feed { config, status, discovered, .. } = self.feed;
        if facts.name != config.name {
            let text = format!("it sends the cluster {}, but its key belongs to {}", facts.name, config.name);
            return Err(LinkError::new(ErrorReason::Identity, text));
        }
        if let Some(uid) = facts.uid.as_deref().map(shorten) {
            if let Some(known) = status.cluster_uid().filter(|known| *known != uid) {
                let text = format!(
                    "it runs in another cluster (UID {uid}, expected {known}); to accept that, change the cluster's address \
                     and reload, or discard its snapshot (docs/operations.md)"
                );
                return Err(LinkError::new(ErrorReason::Identity, text));
            }
            status.set_cluster_uid(&uid);
        }

        let zones = facts.availability_zones.iter().take(MAX_AVAILABILITY_ZONES).filter_map(|zone| topology(zone).ok());
        let availability_zones = Vec::from_iter(zones.map(AvailabilityZone));
        let region = facts.region.and_then(|region| topology(&region).ok()).map(Region);
        // A replica that has just started may not know its location yet.
        if config.location_from_nodes && (region.is_some() || !availability_zones.is_empty()) {
            discovered.set(&config.name, ClusterPlace { region, availability_zones });
        }
        status.held_by_peer.store(facts.held_readiness, Relaxed);
        self.stream.is_identified = true;
        Ok(())
    }

    /// Adds an object to the open list of its kind, or else returns its update.
    fn receive(&mut self, kind: ObjectKind, converted: Converted) -> Option<Update> {
        self.problems.report(kind, &converted, self.feed);
        match self.stream.lists.get_mut(&kind) {
            Some((_, list)) if list.is_full(kind, &self.feed.limits) => {}
            Some(_) if self.stream.list_sizes.is_dropped(kind) => {}
            Some((_, list)) => {
                let dropped_kind = self.stream.list_sizes.add(kind, &converted, self.feed);
                list.add(kind, converted);
                if let Some((_, dropped)) = dropped_kind.and_then(|kind| self.stream.lists.get_mut(&kind)) {
                    *dropped = KindList::default();
                }
            }
            None => {
                self.feed.status.conditions().update(kind, &converted);
                if matches!(converted, Converted::Object { .. }) {
                    self.filled_kinds.insert(kind);
                }
                return converted.into_update(kind);
            }
        }
        None
    }

    /// Appends the updates for the open lists.
    ///
    /// If the sender could not list a kind, the index keeps its objects of that kind. If it has none, the kind counts as
    /// empty, so that the cluster can sync, unless its state is [`KindState::Failed`].
    fn finish_lists(&mut self, updates: &mut Vec<Update>) -> Result<(), LinkError> {
        let kept_services_before = self.keeps_services();
        let mut usable_lists = Vec::new();
        for (kind, (state, list)) in std::mem::take(&mut self.stream.lists) {
            self.report_state(kind, state);
            let state = if self.stream.list_sizes.is_dropped(kind) { KindState::Failed } else { state };
            if !state.is_complete() && self.filled_kinds.contains(&kind) {
                self.stream.kept_kinds.insert(kind);
                continue;
            }
            self.stream.kept_kinds.remove(&kind);
            if state != KindState::Failed {
                usable_lists.push((kind, list));
            }
        }

        for (kind, KindList { objects, keep, mut conditions }) in usable_lists {
            self.feed.status.count_list();
            self.feed.status.conditions().replace(kind, &mut conditions);
            let is_empty = objects.is_empty() && keep.is_empty();
            if ObjectKind::CORE.contains(&kind) && self.keeps_services() {
                // The list may lack Services that kept objects need, so it deletes nothing.
                updates.extend(objects.into_iter().map(Update::Apply));
            } else {
                self.filled_kinds.remove(&kind);
                updates.push(Update::Reset { kind, objects, keep });
            }
            if !is_empty {
                self.filled_kinds.insert(kind);
            }
        }
        self.stream.is_listed = true;

        // Some of the kept Services may be gone. Only the lists of a new stream can show which.
        if kept_services_before && !self.keeps_services() {
            return Err(LinkError::new(ErrorReason::Gone, "requesting the complete list of Services"));
        }
        Ok(())
    }

    /// Reports whether the sender's list may lack Services, because it does not know the objects that need them.
    fn keeps_services(&self) -> bool {
        let mut kept_kinds = self.stream.kept_kinds.iter();
        kept_kinds.any(|kind| kind.spec().requirement == Requirement::Hosts || *kind == ObjectKind::ServiceExport)
    }

    /// Records the result of the sender's list of `kind` in the status, and logs a problem once per stream.
    fn report_state(&mut self, kind: ObjectKind, state: KindState) {
        let Feed { config, status, .. } = self.feed;
        let problem = match state {
            KindState::Listed | KindState::NotInstalled | KindState::NotFound => None,
            KindState::NotRead => Some("its peer does not read them; give both the same configuration"),
            KindState::Refused | KindState::Failed => Some("its peer cannot list them; the status there shows why"),
        };
        // The cluster of another team has no TSIG secrets, and therefore no updates. Refused autoscalers have a report of
        // their own, see `SourceStatus::missing_kinds`.
        let is_optional = kind.spec().requirement == Requirement::Optional
            || matches!(kind, ObjectKind::AcmeUpdates | ObjectKind::Autoscaler);
        let matters = !is_optional || state == KindState::Failed || self.filled_kinds.contains(&kind);
        let shown = problem.filter(|_| matters);
        if let Some(error) = shown
            && self.stream.logged_kinds.insert(kind)
        {
            warn!(cluster = %config.name, kind = kind.plural(), error, "list not available, keeping the last objects");
        }
        status.conditions().set_error(kind.plural(), shown.map(str::to_owned));
        if problem.is_some() {
            status.set_forbidden(kind)
        } else {
            status.set_missing(kind, state != KindState::Listed)
        }
    }

    /// Applies `changes` to the annotations of the last ballot of `instance`. Returns the update, unless the result is invalid.
    fn receive_ballot(
        &mut self,
        instance: String,
        changes: BTreeMap<String, String>,
    ) -> Result<Option<Update>, LinkError> {
        checked(ObjectKey { namespace: "".into(), name: instance.as_str().into() })?;
        let ballots = &mut self.stream.ballots;
        let position = ballots.iter().position(|known| known.instance == instance);
        let known = position.and_then(|position| ballots.remove(position));
        let mut ballot = known.unwrap_or(KnownBallot { instance, ..KnownBallot::default() });
        if !changes.is_empty() {
            ballot.annotations.extend(changes);
            let size: usize = ballot.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
            if size > MAX_ANNOTATIONS_SIZE {
                return Err(LinkError::invalid(format_args!(
                    "a ballot exceeds the limit of {MAX_ANNOTATIONS_SIZE} octets"
                )));
            }
            // The ballot passes the same checks as a Lease from an API server.
            let namespace = &self.feed.config.vote_namespace;
            let lease = json!({"metadata": {"name": ballot.instance, "namespace": namespace, "annotations": ballot.annotations}});
            let converted = convert::from_json(ObjectKind::Lease, JsonObject::Parsed(&lease), &self.feed.config);
            self.problems.report(ObjectKind::Lease, &converted, self.feed);
            ballot.update = converted.into_update(ObjectKind::Lease);
        }

        let update = ballot.update.clone();
        ballots.push_back(ballot);
        // The sender forgets ballots by the same rule.
        if ballots.len() > MAX_KNOWN_BALLOTS {
            ballots.pop_front();
        }
        Ok(update)
    }
}

fn checked(key: ObjectKey) -> Result<ObjectKey, LinkError> {
    if convert::is_valid_key(&key) {
        Ok(key)
    } else {
        Err(LinkError::invalid(format_args!("{key} is no name of an object")))
    }
}
