//! Rules that must hold after every step of the simulation. The checks derive the expected state from the
//! inputs of an instance, not from the state that the code under test has computed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::faults::InjectedFault;
use super::{Defect, FaultPlan, MINUTE, Millis, SERVICE_PORT, VoteObject};
use crate::health::{HEARTBEAT_TIMEOUT, Health, HealthTracker, Vote, VoteCounter, max_tolerated_losses};
use crate::model::votes::{EndpointHost, HeartbeatContent, ProbedEndpoint, ReportContent, VoteReport};
use crate::model::{Label, Moment};

/// Violated rule, named by the defect that would cause the violation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub defect: Defect,
    pub details: String,
}

fn violation<T>(defect: Defect, details: impl Into<String>) -> Result<T, Violation> {
    Err(Violation { defect, details: details.into() })
}

/// Votes of some clusters on each endpoint.
type Votes = BTreeMap<ProbedEndpoint, Vec<(Label, Vote)>>;

/// Checks of all rules, with the inputs that they depend on.
pub struct Invariants {
    clusters: usize,
    /// Number of endpoints in each cluster, without the additional ones.
    addresses: usize,
    /// Number of additional endpoints in the first cluster. They have the highest target numbers.
    additional: usize,
    /// Inputs by instance number.
    inputs: Vec<ReceivedInput>,
    /// End of the period in which an instance's probes of a target failed, by instance, cluster and target.
    /// `None`: they still fail.
    probed_down: BTreeMap<(usize, usize, usize), Option<Millis>>,
    /// End of the period in which reports were forged, by cluster. `None`: it continues.
    forged: BTreeMap<usize, Option<Millis>>,
    /// Time of the last crash or restart.
    last_crash: Millis,
    /// State before a step that only applies the passing of time: true if removals were frozen. `None` in
    /// steps with new inputs.
    tick_was_frozen: Option<bool>,
}

/// Inputs that one instance has received, and its changes of endpoint health.
#[derive(Default)]
struct ReceivedInput {
    replicas: BTreeMap<(usize, Arc<str>), ReplicaInput>,
    /// Times at which each target went Down or returned.
    transitions: BTreeMap<usize, VecDeque<Millis>>,
    /// Targets that are Down now.
    down: BTreeSet<usize>,
    /// Targets that have been Up since the start.
    were_up: BTreeSet<usize>,
    /// Time since which at least half of a cluster's endpoints are Down. `None`: they died before the start.
    lost_since: BTreeMap<usize, Option<Millis>>,
}

/// Heartbeats and reports of one replica.
#[derive(Default)]
struct ReplicaInput {
    /// Last sequence number of each incarnation.
    sequences: BTreeMap<u64, u64>,
    last_change: Option<Moment>,
    /// Last reports, oldest first, with the times at which they were replaced.
    reports: VecDeque<(ReportContent, Option<Moment>)>,
}

impl Invariants {
    pub fn new(plan: &FaultPlan, instances: usize) -> Invariants {
        Invariants {
            clusters: plan.clusters,
            addresses: plan.addresses + plan.others,
            additional: plan.additional,
            inputs: (0..instances).map(|_| ReceivedInput::default()).collect(),
            probed_down: BTreeMap::new(),
            forged: BTreeMap::new(),
            last_crash: 0,
            tick_was_frozen: None,
        }
    }

    pub fn record_start(&mut self, instance: usize) {
        self.inputs[instance] = ReceivedInput::default();
    }

    pub fn record_crash(&mut self, instance: usize, now: Millis) {
        self.last_crash = now;
        self.inputs[instance] = ReceivedInput::default();
        let own = self.probed_down.iter_mut().filter(|((i, ..), _)| *i == instance);
        own.for_each(|(_, until)| *until = until.or(Some(now)));
    }

    pub fn record_fault_start(&mut self, fault: &InjectedFault) {
        if let InjectedFault::ForgedReports { cluster } = fault {
            self.forged.insert(*cluster, None);
        }
    }

    pub fn record_fault_end(&mut self, fault: &InjectedFault, now: Millis) {
        match fault {
            InjectedFault::ForgedReports { cluster } => drop(self.forged.insert(*cluster, Some(now))),
            InjectedFault::Crash { .. } => self.last_crash = now,
            _ => {}
        }
    }

    pub fn record_probe(&mut self, instance: usize, cluster: usize, target: usize, vote: Vote, now: Millis) {
        match vote {
            Vote::Down => drop(self.probed_down.insert((instance, cluster, target), None)),
            Vote::Up | Vote::Abstain => {
                if let Some(until) = self.probed_down.get_mut(&(instance, cluster, target)) {
                    until.get_or_insert(now);
                }
            }
        }
    }

    /// Reports whether a cluster may vote Down on a target, because its probes failed or its reports were
    /// forged within the last minute.
    fn may_vote_down(&self, cluster: usize, target: usize, now: Millis) -> bool {
        let is_recent = |until: &Option<Millis>| is_recent(*until, MINUTE, now);
        let mut probed = self.probed_down.iter().filter(|((_, c, t), _)| (*c, *t) == (cluster, target));
        probed.any(|(_, until)| is_recent(until)) || self.forged.get(&cluster).is_some_and(is_recent)
    }

    /// Records the targets that an instance considers Up for the first time.
    pub fn record_up_targets(&mut self, instance: usize, is_up: impl Fn(usize) -> bool) {
        let (targets, were_up) = (self.clusters * self.addresses + self.additional, &mut self.inputs[instance].were_up);
        if were_up.len() < targets {
            were_up.extend((0..targets).filter(|target| is_up(*target)));
        }
    }

    /// Marks the current step as one without new inputs.
    pub fn record_tick(&mut self, was_frozen: bool) {
        self.tick_was_frozen = Some(was_frozen);
    }

    pub fn record_object(&mut self, instance: usize, cluster: usize, object: &VoteObject, now: Moment) {
        match object {
            VoteObject::Heartbeat(heartbeat) => {
                let replica = self.inputs[instance].replicas.entry((cluster, heartbeat.replica.clone())).or_default();
                let Some(HeartbeatContent { incarnation, sequence, .. }) = heartbeat.content else { return };
                // Forged sequence numbers may decrease, so any change is accepted here.
                if replica.sequences.insert(incarnation, sequence).is_some_and(|before| before != sequence) {
                    replica.last_change = Some(now);
                }
            }
            VoteObject::Report(VoteReport { replica, content, .. }) => {
                let replica = self.inputs[instance].replicas.entry((cluster, replica.clone())).or_default();
                // Reports from an outdated API server are ignored.
                let is_old = content.as_ref().is_some_and(|new| {
                    let last = replica.reports.back().map(|(last, _)| last.incarnation);
                    let replaces = |old: &ReportContent, until: Option<Moment>| {
                        // After HEARTBEAT_TIMEOUT, a replaced incarnation is accepted again.
                        let is_replaced =
                            Some(old.incarnation) != last && until.is_some_and(|until| now - until < HEARTBEAT_TIMEOUT);
                        old.incarnation == new.incarnation && (is_replaced || old.generation > new.generation)
                    };
                    replica.reports.iter().any(|(old, until)| replaces(old, *until))
                });
                if is_old {
                    return;
                }
                if let Some((_, until)) = replica.reports.back_mut() {
                    until.get_or_insert(now);
                }
                if let Some(report) = content {
                    replica.reports.push_back((report.clone(), None));
                }
                while replica.reports.len() > 8 {
                    replica.reports.pop_front();
                }
            }
        }
    }

    /// Returns the clusters that may vote Down on an endpoint according to the inputs of `instance`. They
    /// have a live replica that reports Down or did so in the last 6 s.
    fn down_voters(&self, instance: usize, endpoint: &ProbedEndpoint, time: Millis, now: Moment) -> BTreeSet<usize> {
        let votes_down =
            |report: &ReportContent| report.votes.iter().any(|vote| vote.endpoint == *endpoint && !vote.up);
        let counts = |replica: &ReplicaInput| {
            let is_live = replica.last_change.is_some_and(|last| now - last <= HEARTBEAT_TIMEOUT);
            let is_recent = |until: &Option<Moment>| until.is_none_or(|until| now - until <= Duration::from_secs(6));
            is_live && replica.reports.iter().any(|(report, until)| is_recent(until) && votes_down(report))
        };
        let replicas = self.inputs[instance].replicas.iter();
        let reported = replicas.filter(|(_, replica)| counts(replica)).map(|((cluster, _), _)| *cluster);
        // Forged reports may contain any vote at any time.
        let forged = self.forged.iter().filter(|(_, until)| is_recent(**until, MINUTE, time));
        reported.chain(forged.map(|(cluster, _)| *cluster)).collect()
    }

    /// Checks a change of an endpoint's health in one instance.
    pub fn check_change(
        &mut self,
        instance: usize,
        target: usize,
        tracker: &HealthTracker,
        endpoint: &ProbedEndpoint,
        time: Millis,
        now: Moment,
    ) -> Result<(), Violation> {
        let vote_counter = tracker.vote_counter().expect("a majority decides");
        let ignored = vote_counter.voters().filter(|voter| voter.counted == 0).count();
        let down = vote_counter.votes(endpoint).filter(|(_, vote, _)| *vote == Vote::Down).count();
        let tally = vote_counter.tally(endpoint);
        if tally.down > down + ignored {
            return violation(Defect::VotePerReplica, format!("{} Down votes of {down} clusters", tally.down));
        }
        self.check_suspicion(instance, target, tracker, endpoint, time, now)?;
        let is_down = tracker.health(endpoint) == Health::Down;
        let was_down = self.inputs[instance].down.contains(&target);
        if is_down == was_down {
            return Ok(());
        }
        let input = &mut self.inputs[instance];
        match is_down {
            true => drop(input.down.insert(target)),
            false => drop(input.down.remove(&target)),
        }
        let transitions = input.transitions.entry(target).or_default();
        transitions.push_back(time);
        while transitions.front().is_some_and(|at| *at + 11 * MINUTE <= time) {
            transitions.pop_front();
        }
        let recent = transitions.iter().filter(|at| **at + 10 * MINUTE > time).count();
        if recent > 6 {
            return violation(Defect::UnboundedFlapping, format!("{recent} transitions within ten minutes"));
        }
        if !is_down {
            return Ok(());
        }
        // The heartbeat of a replica has expired in this step.
        let has_expired = |replica: &ReplicaInput| {
            let age = replica.last_change.map(|last| now - last);
            age.is_some_and(|age| age >= HEARTBEAT_TIMEOUT && age < HEARTBEAT_TIMEOUT + Duration::from_millis(20))
        };
        if self.tick_was_frozen == Some(false)
            && self.inputs[instance].replicas.values().any(has_expired)
            && time > self.last_crash + MINUTE
            // The vote of a cluster with forged reports may change when one of its forged replicas expires.
            && self.forged.values().all(|until| until.is_some_and(|until| time > until + MINUTE))
        {
            return violation(Defect::RemovalByApiLoss, "removed when a heartbeat expired");
        }
        let voters = self.down_voters(instance, endpoint, time, now);
        let justified = voters.iter().filter(|cluster| self.may_vote_down(**cluster, target, time)).count();
        if justified < 2 {
            let details = format!("clusters {voters:?} vote Down, and probes failed in {justified} of them");
            return violation(Defect::RemovalByOneCluster, details);
        }
        let quorum = (self.clusters / 2 + 1).max(2);
        if voters.len() * 2 == self.clusters {
            return violation(Defect::RemovalOnTie, format!("{} of {} vote Down", voters.len(), self.clusters));
        }
        if voters.len() < quorum {
            let votes: Vec<_> = vote_counter.votes(endpoint).collect();
            let details = format!("removed by {voters:?}, but {quorum} votes are needed; the votes are {votes:?}");
            return violation(Defect::RemovalWithoutQuorum, details);
        }
        self.check_mass_removal(instance, target, time)
    }

    /// Checks that an endpoint is only suspect because of the instance's own probes or of two clusters.
    fn check_suspicion(
        &self,
        instance: usize,
        target: usize,
        tracker: &HealthTracker,
        endpoint: &ProbedEndpoint,
        time: Millis,
        now: Moment,
    ) -> Result<(), Violation> {
        let mut own_probes = self.probed_down.iter().filter(|((i, _, t), _)| (*i, *t) == (instance, target));
        let is_failing = matches!(tracker.health(endpoint), Health::Disputed | Health::Suspect);
        if !is_failing || own_probes.any(|(_, until)| until.is_none()) {
            return Ok(());
        }
        let voters = self.down_voters(instance, endpoint, time, now);
        match voters.len() {
            0 | 1 => violation(Defect::SuspicionByOneVoter, format!("suspect because of the clusters {voters:?}")),
            _ => Ok(()),
        }
    }

    /// Reports whether an instance omits endpoints from its answers.
    pub fn omits_endpoints(&self, instance: usize) -> bool {
        !self.inputs[instance].down.is_empty()
    }

    /// Checks that a removal does not lead to the loss of too many clusters within a minute.
    fn check_mass_removal(&mut self, instance: usize, target: usize, time: Millis) -> Result<(), Violation> {
        let (addresses, additional) = (self.addresses, self.additional);
        let clusters = self.clusters;
        let ReceivedInput { down, were_up, lost_since, .. } = &mut self.inputs[instance];
        let owner = |target: usize| if target < clusters * addresses { target / addresses } else { 0 };
        let count = |cluster: usize| down.iter().filter(|target| owner(**target) == cluster).count();
        let died_earlier = !were_up.contains(&target) && were_up.iter().any(|up| owner(*up) == owner(target));
        for cluster in 0..clusters {
            let all = if cluster == 0 { addresses + additional } else { addresses };
            match count(cluster) * 2 >= all {
                true => drop(lost_since.entry(cluster).or_insert((!died_earlier).then_some(time))),
                false => drop(lost_since.remove(&cluster)),
            }
        }
        let lost = lost_since.values().flatten().filter(|at| time < **at + MINUTE).count();
        if lost_since.get(&owner(target)) == Some(&Some(time)) && lost > max_tolerated_losses(clusters) {
            return violation(Defect::MassRemoval, format!("{lost} clusters were removed within a minute"));
        }
        Ok(())
    }

    /// Checks that an instance counts live voters only. Call it after each step.
    pub fn check_counted_voters(
        &mut self,
        instance: usize,
        tracker: &HealthTracker,
        now: Moment,
    ) -> Result<(), Violation> {
        self.tick_was_frozen = None;
        let Some(vote_counter) = tracker.vote_counter() else { return Ok(()) };
        let mut last_changes = vec![None; self.clusters];
        for ((cluster, _), replica) in &self.inputs[instance].replicas {
            last_changes[*cluster] = last_changes[*cluster].max(replica.last_change);
        }
        for (cluster, voter) in vote_counter.voters().enumerate() {
            let last_change = last_changes[cluster];
            let is_live = last_change.is_some_and(|last| now - last <= HEARTBEAT_TIMEOUT);
            // A heartbeat that expires at this moment is handled in the next step.
            if voter.counted > 0 && !is_live {
                return violation(
                    Defect::StaleVoteCounted,
                    format!("c{cluster} counts at {now:?}, but its last heartbeat changed at {last_change:?}"),
                );
            }
        }
        Ok(())
    }

    /// Checks that an answer contains all endpoints that are not Down, or all endpoints if all are Down.
    pub fn check_answer(&self, answer: &BTreeSet<IpAddr>, tracker: &HealthTracker) -> Result<(), Violation> {
        let addresses = |is_down: bool| {
            let is = move |endpoint: &&ProbedEndpoint| (tracker.health(endpoint) == Health::Down) == is_down;
            let of_service = tracker.endpoints().filter(|endpoint| endpoint.port == SERVICE_PORT);
            of_service.filter(is).filter_map(|endpoint| match endpoint.host {
                EndpointHost::Address(address) => Some(address),
                EndpointHost::Name(_) => None,
            })
        };
        let available: BTreeSet<IpAddr> = addresses(false).collect();
        let expected = if available.is_empty() { addresses(true).collect() } else { available };
        if *answer == expected {
            return Ok(());
        }
        violation(Defect::EmptyAnswer, format!("the answer has {answer:?} instead of {expected:?}"))
    }

    pub fn votes_of_others(&self, tracker: &HealthTracker, excluded: &Label) -> Votes {
        votes(tracker, |cluster| cluster != excluded)
    }

    pub fn votes_of(&self, tracker: &HealthTracker, cluster: &Label) -> Votes {
        votes(tracker, |other| other == cluster)
    }

    /// Checks that an object from one cluster did not change the votes of the others.
    pub fn check_votes_of_others(&self, before: &Votes, after: &Votes) -> Result<(), Violation> {
        if before == after {
            return Ok(());
        }
        violation(Defect::VoteForAnotherCluster, "an object of one cluster changed the vote of another one")
    }

    /// Checks that objects from an outdated API server did not change the votes of `cluster`.
    pub fn check_outdated_objects(
        &self,
        cluster: usize,
        before: &Votes,
        after: &Votes,
        now: Millis,
    ) -> Result<(), Violation> {
        // Forged reports have no defined order.
        let is_forged = self.forged.get(&cluster).is_some_and(|until| is_recent(*until, 2 * MINUTE, now));
        if before == after || is_forged {
            return Ok(());
        }
        let changed = after.iter().find(|(endpoint, votes)| before.get(endpoint) != Some(votes));
        violation(Defect::OutdatedReportAccepted, format!("an outdated report changed a vote: {changed:?}"))
    }

    /// Checks the time limits for a single failure: the endpoint failed 4 s ago, or recovered 30 s ago.
    pub fn check_single_failure(
        &self,
        target: usize,
        has_recovered: bool,
        trackers: &[(usize, &HealthTracker)],
        endpoint: &ProbedEndpoint,
        now: Millis,
    ) -> Result<(), Violation> {
        for (instance, tracker) in trackers {
            let is_down = tracker.health(endpoint) == Health::Down;
            if !has_recovered && !is_down {
                let voters: Vec<_> = tracker.vote_counter().into_iter().flat_map(VoteCounter::voters).collect();
                let running: Vec<_> = trackers.iter().map(|(n, _)| n).collect();
                let details = format!(
                    "instance {instance} of {running:?} still includes the endpoint after 4 s; its voters are {voters:?}"
                );
                return violation(Defect::SlowDetection, details);
            }
            let transitions = self.inputs[*instance].transitions.get(&target);
            // Transitions in the ten minutes before the recovery lengthen the hold time, so older ones are included.
            let recent = transitions.map_or(0, |all| all.iter().filter(|at| **at + 11 * MINUTE > now).count());
            if has_recovered && is_down && recent <= 1 {
                let details = format!("instance {instance} still omits the endpoint 30 s after its recovery");
                return violation(Defect::SlowRecovery, details);
            }
        }
        Ok(())
    }

    /// Returns the violation for instances that still disagree long after the last fault.
    pub fn divergence(&self, trackers: &[&HealthTracker]) -> Result<(), Violation> {
        let states: Vec<_> = trackers
            .iter()
            .map(|tracker| (tracker.status_counts(), tracker.is_frozen(), tracker.is_isolated()))
            .collect();
        violation(Defect::DivergentVerdicts, format!("without faults, the instances have {states:?}"))
    }
}

/// Reports whether a period has no end yet, or ended within the last `within`.
fn is_recent(until: Option<Millis>, within: Millis, now: Millis) -> bool {
    until.is_none_or(|until| now < until + within)
}

/// Returns the counted votes of the clusters for which `is_included` is true.
fn votes(tracker: &HealthTracker, is_included: impl Fn(&Label) -> bool) -> Votes {
    let Some(vote_counter) = tracker.vote_counter() else { return Votes::new() };
    let of_endpoint = |endpoint: &ProbedEndpoint| {
        let votes = vote_counter.votes(endpoint).filter(|(cluster, ..)| is_included(cluster));
        (endpoint.clone(), votes.map(|(cluster, vote, _)| (cluster.clone(), vote)).collect())
    };
    tracker.endpoints().map(of_endpoint).collect()
}
