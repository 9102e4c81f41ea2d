//! API servers through which the simulated instances exchange their votes.

use std::sync::Arc;

use super::{HEARTBEAT_INTERVAL, InjectedFault, Millis, SECOND, Simulation, SimulatorEvent, Violation};
use crate::control::Event;
use crate::health::electorate_hash;
use crate::index::{Object, Update};
use crate::model::ClusterId;
use crate::model::votes::{EndpointVote, Heartbeat, HeartbeatContent, ReportContent, VoteReport};

/// Minimum time between two writes of a report with one shard.
const MIN_WRITE_INTERVAL: Millis = 250;

/// Object with votes in the API server of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoteObject {
    Heartbeat(Heartbeat),
    Report(VoteReport),
}

impl VoteObject {
    pub fn name(&self) -> Arc<str> {
        match self {
            VoteObject::Heartbeat(heartbeat) => heartbeat.replica.clone(),
            VoteObject::Report(report) => VoteReport::name(&report.replica, report.shard).into(),
        }
    }
}

/// Version of an object in an API server.
#[derive(Debug, Clone)]
pub struct StoredVersion {
    pub version: u64,
    pub at: Millis,
    pub object: VoteObject,
}

impl Simulation {
    pub fn can_read(&self, instance: usize, cluster: usize) -> bool {
        let from = self.instances[instance].cluster;
        !self.is_active(|fault| {
            fault.blocks_api(from, cluster) || *fault == InjectedFault::StaleWatch { instance, cluster }
        })
    }

    fn can_write(&self, instance: usize) -> bool {
        let cluster = self.instances[instance].cluster;
        !self.is_active(|fault| fault.blocks_api(cluster, cluster) || *fault == InjectedFault::ReadOnlyApi { cluster })
    }

    /// Schedules the next write of an instance's report at the given time, or earlier if a write is scheduled
    /// already.
    pub fn schedule_write(&mut self, instance: usize, at: Millis) {
        let state = &mut self.instances[instance];
        let at = at.max(state.written_at + MIN_WRITE_INTERVAL);
        if state.write_at.is_none_or(|before| at < before) {
            state.write_at = Some(at);
            let epoch = state.epoch;
            self.push(at, SimulatorEvent::Write { instance, epoch });
        }
    }

    /// Writes like `ReportWriter`: first the changed shards, then the heartbeat that names them.
    pub fn write_report(&mut self, instance: usize) {
        // A heartbeat alone does not delay the next vote.
        if self.instances[instance].report.is_dirty() {
            self.instances[instance].written_at = self.now;
        }
        if !self.can_write(instance) {
            let retry = self.now + SECOND + self.below(14 * SECOND);
            return self.schedule_write(instance, retry);
        }
        let cluster = self.instances[instance].cluster;
        let loses_reports = self.is_active(|fault| *fault == InjectedFault::LostReports { cluster });
        let state = &mut self.instances[instance];
        let mut objects = Vec::new();
        for (shard, generation, votes) in state.report.begin_write() {
            let electorate = state.electorate;
            let content = ReportContent { incarnation: state.incarnation, generation, electorate, votes };
            state.report.finish_write(shard);
            let report = VoteReport { replica: state.replica.clone(), shard, content: Some(content) };
            objects.push((Arc::from(VoteReport::name(&state.replica, shard)), VoteObject::Report(report)));
        }
        state.sequence += 1;
        let content = HeartbeatContent {
            incarnation: state.incarnation,
            sequence: state.sequence,
            generations: state.report.generations(),
        };
        let heartbeat = Heartbeat { replica: state.replica.clone(), content: Some(content), latency: None };
        objects.push((state.replica.clone(), VoteObject::Heartbeat(heartbeat)));
        for (name, object) in objects {
            if !loses_reports || matches!(object, VoteObject::Heartbeat(_)) {
                self.store_object(cluster, name, object);
            }
        }
        let next = self.now + HEARTBEAT_INTERVAL;
        self.schedule_write(instance, next);
    }

    /// Stores a new version of an object, and sends it to all instances that can read the API server.
    pub fn store_object(&mut self, cluster: usize, name: Arc<str>, object: VoteObject) {
        /// Maximum number of stored versions per object. An outdated API server may return any of them.
        const MAX_VERSIONS: usize = 24;
        self.version += 1;
        let (version, at) = (self.version, self.now);
        let versions = self.api_servers[cluster].entry(name.clone()).or_default();
        versions.push_back(StoredVersion { version, at, object });
        if versions.len() > MAX_VERSIONS {
            versions.pop_front();
        }
        for instance in self.running().collect::<Vec<_>>() {
            if !self.can_read(instance, cluster) {
                continue;
            }
            let from = self.instances[instance].cluster;
            let is_slow = self.is_active(|fault| *fault == InjectedFault::SlowWatch { from, to: cluster });
            let delay = 10 + if is_slow { self.below(3 * SECOND) } else { self.below(150) };
            let at = (self.now + delay).max(self.instances[instance].next_arrival[cluster]);
            self.instances[instance].next_arrival[cluster] = at;
            let epoch = self.instances[instance].epoch;
            self.push(at, SimulatorEvent::ReadObject { instance, cluster, name: name.clone(), version, epoch });
        }
    }

    /// Applies an object. A forged one must not change the votes of other clusters.
    pub fn read_object(&mut self, instance: usize, cluster: usize, stored: StoredVersion) -> Result<(), Violation> {
        if !self.is_active(|fault| *fault == InjectedFault::ForgedReports { cluster }) {
            return self.apply_object(instance, cluster, stored);
        }
        let before = self.invariants.votes_of_others(self.instances[instance].tracker(), &self.names[cluster]);
        self.apply_object(instance, cluster, stored)?;
        let after = self.invariants.votes_of_others(self.instances[instance].tracker(), &self.names[cluster]);
        self.invariants.check_votes_of_others(&before, &after)
    }

    /// Applies an object without checking the votes of other clusters.
    pub fn apply_object(&mut self, instance: usize, cluster: usize, stored: StoredVersion) -> Result<(), Violation> {
        let now = self.moment(instance);
        let known = self.instances[instance].known.entry((cluster, stored.object.name())).or_default();
        *known = (*known).max(stored.version);
        self.invariants.record_object(instance, cluster, &stored.object, now);
        let object = match stored.object {
            VoteObject::Heartbeat(heartbeat) => Object::Heartbeat(heartbeat),
            VoteObject::Report(report) => Object::Report(report),
        };
        self.handle(instance, Event::ClusterUpdate(ClusterId(cluster as u16), Update::Apply(object)))
    }

    /// Writes random reports and heartbeats into a cluster, some of them in the name of its real replicas.
    pub fn forge_report(&mut self, incident: usize) -> Result<(), Violation> {
        let InjectedFault::ForgedReports { cluster } = self.plan.incidents[incident].fault else { return Ok(()) };
        if !self.active.contains(&incident) {
            return Ok(());
        }
        let replica: Arc<str> = match self.below(14) {
            n @ 0..3 => format!("r{n}").into(),
            n => format!("forged{n}").into(),
        };
        let mut votes = Vec::new();
        for (_, endpoint, _) in &self.targets {
            let random = self.random.draw();
            if !random.is_multiple_of(4) {
                votes.push(EndpointVote { endpoint: endpoint.clone(), up: random % 8 == 1 });
            }
        }
        votes.sort();
        let incarnation = if self.below(3) == 0 { self.below(5) } else { 7 };
        let generation = self.below(4);
        let electorate = if self.below(8) == 0 { 1 } else { electorate_hash(&self.names) };
        let content = ReportContent { incarnation, generation, electorate, votes: votes.into() };
        let content = (self.below(10) > 0).then_some(content);
        let report = VoteReport { replica: replica.clone(), shard: 0, content };
        self.store_object(cluster, VoteReport::name(&replica, 0).into(), VoteObject::Report(report));
        for _ in 0..2 {
            let content = HeartbeatContent { incarnation, sequence: self.random.draw(), generations: vec![generation] };
            let content = (self.below(10) > 0).then_some(content);
            self.store_object(
                cluster,
                replica.clone(),
                VoteObject::Heartbeat(Heartbeat { replica: replica.clone(), content, latency: None }),
            );
        }
        let at = self.now + 200 + self.below(2 * SECOND);
        self.push(at, SimulatorEvent::ForgeReport { incident });
        Ok(())
    }
}
