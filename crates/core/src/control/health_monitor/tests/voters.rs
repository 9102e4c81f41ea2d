//! Simulated instances that send vote reports to a health monitor.

use super::*;
use crate::health::{IgnoreReason, electorate_hash};
use crate::index::Object;
use crate::model::votes::{EndpointVote, Heartbeat, HeartbeatContent, ReportContent, VoteReport};
use crate::settings::MajorityConfig;

/// Simulated instance in another process. The monitor only knows the objects that this instance writes.
pub(super) struct SimulatedReplica {
    pub cluster: u16,
    pub replica: &'static str,
    pub content: HeartbeatContent,
    pub electorate: u64,
    pub votes: Vec<EndpointVote>,
}

impl SimulatedReplica {
    pub(super) fn heartbeat(&self) -> Object {
        Object::Heartbeat(Heartbeat {
            replica: self.replica.into(),
            content: Some(self.content.clone()),
            latency: None,
        })
    }

    pub(super) fn report(&self) -> Object {
        let HeartbeatContent { incarnation, ref generations, .. } = self.content;
        let content = ReportContent {
            incarnation,
            generation: generations[0],
            electorate: self.electorate,
            votes: self.votes.clone().into(),
        };
        Object::Report(VoteReport { replica: self.replica.into(), shard: 0, content: Some(content) })
    }
}

/// Health monitor that receives the reports of several voters.
pub(super) struct TestVoting {
    pub monitor: TestMonitor,
    /// Replicas of the voting clusters. Replica `n` belongs to cluster `n`; a test can append further
    /// replicas.
    pub replicas: Vec<SimulatedReplica>,
    /// Names of the services that have changed since a test cleared the set.
    pub changed: BTreeSet<String>,
}

pub(super) fn name(cluster: u16) -> Label {
    Label::parse(&char::from(b'a' + cluster as u8).to_string()).unwrap()
}

pub(super) fn endpoint(cluster: u16, host_port: &str) -> ProbedEndpoint {
    ProbedEndpoint::parse(name(cluster), host_port).unwrap()
}

impl TestVoting {
    /// Creates a monitor of `members` clusters, of which the first `voters` vote with one replica each. Each
    /// cluster has one address of the service `web` and four others. `own` is the cluster of the monitor, if
    /// it votes itself.
    pub(super) fn new(members: u16, voters: u16, own: Option<u16>, allow_single_voter: bool) -> TestVoting {
        let cluster = |n: u16| ClusterConfig {
            vote_namespace: (n < voters).then(|| Label::parse("signpost").unwrap()),
            ..ClusterConfig::named(name(n).as_str())
        };
        let config = Config::with_clusters((0..members).map(cluster).collect());
        let majority = MajorityConfig {
            own_cluster: own.map(ClusterId),
            namespace: Label::parse("signpost").unwrap(),
            replica: Some("r".to_owned()),
            allow_single_voter,
        };
        let electorate = electorate_hash(&config.voters());
        let health = HealthConfig { quorum: QuorumConfig::Majority(majority), ..CONFIG };
        let mut monitor = TestMonitor::new(config, &health);
        for cluster in 0..members {
            let others: Vec<String> = (2..6).map(|n| format!("104.16.{cluster}.{n}")).collect();
            let others = backend(cluster, &others.iter().map(String::as_str).collect::<Vec<_>>());
            monitor.update_service(&format!("other-{cluster}"), &[others]);
        }
        let web: Vec<ClusterBackend> =
            (0..members).map(|cluster| backend(cluster, &[&format!("104.16.{cluster}.1")])).collect();
        monitor.update_service("web", &web);
        let replica = |cluster| SimulatedReplica {
            cluster,
            replica: "r",
            content: HeartbeatContent { incarnation: 1, sequence: 0, generations: vec![1] },
            electorate,
            votes: Vec::new(),
        };
        let replicas = (0..voters).map(replica).collect();
        let mut voting = TestVoting { monitor, replicas, changed: BTreeSet::new() };
        voting.send_all_heartbeats(0);
        voting.send_all_heartbeats(0);
        voting
    }

    pub(super) fn apply_object(&mut self, cluster: u16, object: Object, second: u64) {
        self.apply_update(cluster, Update::Apply(object), second);
    }

    pub(super) fn apply_update(&mut self, cluster: u16, update: Update, second: u64) {
        let changed = self.monitor.inner.apply_vote_objects(ClusterId(cluster), update, at(second));
        self.changed.extend(changed.iter().map(|key| key.as_service().unwrap().name.to_string()));
    }

    /// Sends the report and a new heartbeat of a replica.
    pub(super) fn send_heartbeat(&mut self, replica: usize, second: u64) {
        let replica = &mut self.replicas[replica];
        replica.content.sequence += 1;
        let (cluster, report, heartbeat) = (replica.cluster, replica.report(), replica.heartbeat());
        self.apply_object(cluster, report, second);
        self.apply_object(cluster, heartbeat, second);
    }

    pub(super) fn send_all_heartbeats(&mut self, second: u64) {
        (0..self.replicas.len()).for_each(|replica| self.send_heartbeat(replica, second));
    }

    /// Changes a replica's vote on an endpoint, or removes it with `None`.
    pub(super) fn set_vote(&mut self, replica: usize, endpoint: &ProbedEndpoint, up: Option<bool>, second: u64) {
        let SimulatedReplica { votes, content, .. } = &mut self.replicas[replica];
        votes.retain(|vote| vote.endpoint != *endpoint);
        votes.extend(up.map(|up| EndpointVote { endpoint: endpoint.clone(), up }));
        votes.sort();
        content.generations[0] += 1;
        self.send_heartbeat(replica, second);
    }

    /// Sets the same vote of several replicas on the address of `web` in a cluster.
    pub(super) fn set_votes(&mut self, replicas: &[usize], cluster: u16, up: bool, second: u64) {
        let endpoint = endpoint(cluster, &format!("104.16.{cluster}.1:80"));
        replicas.iter().for_each(|replica| self.set_vote(*replica, &endpoint, Some(up), second));
    }

    pub(super) fn web_health(&self, cluster: u16) -> Health {
        self.monitor.health(cluster, &format!("104.16.{cluster}.1"))
    }

    pub(super) fn tick(&mut self, second: u64) {
        let changed = self.monitor.inner.tick(at(second));
        self.changed.extend(changed.iter().map(|key| key.as_service().unwrap().name.to_string()));
    }

    /// Advances the time in steps of one second. The given replicas send heartbeats.
    pub(super) fn advance(&mut self, seconds: std::ops::Range<u64>, replicas: &[usize]) {
        for second in seconds {
            if second % 5 == 0 {
                replicas.iter().for_each(|replica| self.send_heartbeat(*replica, second));
            }
            self.tick(second);
        }
    }

    /// Returns the votes that the monitor has published since the last call.
    pub(super) fn published_votes(&mut self) -> Vec<(ProbedEndpoint, Option<bool>)> {
        let updates = self.monitor.take_vote_updates().into_iter();
        let vote = |update| match update {
            VoteUpdate::Vote(endpoint, up) => Some((endpoint, up)),
            VoteUpdate::Republish | VoteUpdate::Latency(_) => None,
        };
        updates.filter_map(vote).collect()
    }

    pub(super) fn ignore_reasons(&self, cluster: usize) -> Vec<IgnoreReason> {
        let ignored = IgnoreReason::ALL.into_iter().zip(self.monitor.inner.voters()[cluster].ignored);
        ignored.filter(|(_, count)| *count > 0).map(|(reason, _)| reason).collect()
    }

    pub(super) fn counted_replicas(&self, cluster: usize) -> usize {
        self.monitor.inner.voters()[cluster].counted
    }
}
