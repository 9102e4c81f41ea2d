//! Deliberate defects in the production code, one for each rule of the health checks. Tests enable a defect to show
//! that they would notice it.

use std::cell::Cell;

/// Deliberate defect, named after the rule that it breaks. The macro `defect!` marks the line that it
/// changes. The numbers are those of the rules in the simulator's design.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// Q1: an endpoint is removed with fewer Down votes than the quorum.
    RemovalWithoutQuorum,
    /// Q2: the probes of one cluster remove an endpoint.
    RemovalByOneCluster,
    /// Q3: an answer is empty because all endpoints are Down.
    EmptyAnswer,
    /// Q4: a cluster with more replicas has more votes.
    VotePerReplica,
    /// Q5: a report counts as the vote of another cluster.
    VoteForAnotherCluster,
    /// Q6: votes count longer than [`HEARTBEAT_TIMEOUT`](crate::health::HEARTBEAT_TIMEOUT) without a heartbeat.
    StaleVoteCounted,
    /// Q7: an older report replaces a newer one.
    OutdatedReportAccepted,
    /// Q8: verdicts depend on the offset of the local clock.
    ClockDependentVerdict,
    /// Q9: a dead endpoint stays in answers for more than 4 s.
    SlowDetection,
    /// Q10: a recovered endpoint returns late.
    SlowRecovery,
    /// Q11: a flapping endpoint changes more than six times in ten minutes.
    UnboundedFlapping,
    /// Q12: the instances still disagree after all faults have ended.
    DivergentVerdicts,
    /// Q13: half of the voters remove an endpoint.
    RemovalOnTie,
    /// Q14: the loss of an API server removes an endpoint.
    RemovalByApiLoss,
    /// Q15: endpoints of too many clusters are removed at the same time.
    MassRemoval,
    /// Q16: an instance that cannot read the votes never returns an endpoint to its answers.
    UnconfirmedRemovalKept,
    /// Q17: the same inputs lead to different verdicts.
    RandomVerdict,
    /// The circuit breaker stops the removal of a dead cluster before half of its endpoints are removed.
    PartialLossLimited,
    /// Endpoints that have been dead for long make an instance believe that it is cut off.
    DeadEndpointsIsolate,
    /// An endpoint that fails again and again, but never several times in a row, is not noticed.
    FailureRateIgnored,
    /// A single voter changes the order of answers. See [`scenarios`](crate::simulator::scenarios) for this and the
    /// next defect.
    SuspicionByOneVoter,
    /// Reports without a heartbeat prevent that the report of a running replica counts.
    JunkDisplacesReports,
    /// A directive ends when its namespace is deleted. The tests of the directives find this defect.
    DirectiveEndsWithNamespace,
    /// Endpoints that were dead before the start open the circuit breaker. The tests of the tracker find this and
    /// all following defects.
    RestartOpensBreaker,
    /// The circuit breaker counts removals for more than ten minutes.
    OldRemovalsCounted,
    /// Clusters without endpoints raise the number of clusters that may be lost.
    WitnessesRaiseTolerance,
    /// An instance that decides alone takes an unreachable cluster for dead, and then removes the next one.
    OwnVerdictConfirmsLoss,
    /// Failures of an instance's own network count for the failure rates of the endpoints.
    OwnOutagesCounted,
    /// Down votes that an isolation has caused are published when it ends.
    DownVotesOutlastIsolation,
    /// An instance without IPv6 does not vote on IPv4 endpoints.
    MissingIpv6Isolates,
    /// A suspect address only comes last in its band. See [`failover`](crate::simulator::failover) for this and all following
    /// defects.
    SuspectStaysInBand,
    /// An address leaves its band although another cluster reaches it.
    UpVotesDoNotProtect,
    /// The votes of a cluster that has disappeared keep an address in its band until they expire.
    OverdueVotesProtect,
    /// The last surviving instance does not notice that its own load balancer works again.
    OwnRecoveryIgnored,
    /// The failed probes of an instance's own cluster do not count.
    OwnFailuresIgnored,
    /// The successful probes of an instance's own cluster count.
    OwnSuccessCounts,
    /// The failure of one of two clusters counts as an isolation.
    OneOfTwoIsolates,
    /// Silence from an address that was never reached changes the answers.
    FirewallMovesClients,
    /// Refused connections to an address that was never reached do not count.
    RefusalIgnored,
    /// A restarted instance does not know which addresses it has reached.
    RestartForgetsReached,
    /// A successor does not know which votes its predecessor has counted.
    UpgradeForgetsVotes,
    /// A removed endpoint returns after five minutes without a majority, although the own probes still fail.
    DeadEndpointReturns,
    /// A removed endpoint only returns with a vote for Up.
    ReturnNeedsUpVote,
    /// The interval of probes does not depend on the number of targets.
    FewTargetsProbedRarely,
    /// A failed probe is only repeated after the interval.
    FailureNotRepeated,
    /// The probes after a failure follow each other without a pause.
    ShortOutageDecides,
    /// The vote of another cluster does not speed up the own probes.
    VotesDoNotHurry,
    /// Each probe waits for the whole timeout.
    TimeoutIgnoresRoundTrip,
    /// A probe with a short timeout makes only one connection attempt.
    LostPacketFailsProbe,
    /// A target that is Down keeps its short timeout.
    SlowStaysDown,
}

thread_local! {
    /// Deliberate defect that a test has enabled in this thread.
    static DEFECT: Cell<Option<Defect>> = const { Cell::new(None) };
}

/// Reports whether a deliberate defect is enabled in this thread.
pub fn is_enabled(defect: Defect) -> bool {
    let is_enabled = DEFECT.get() == Some(defect);
    // This defect makes the code depend on random numbers.
    is_enabled && (defect != Defect::RandomVerdict || getrandom::u64().is_ok_and(|bits| bits % 2 == 0))
}

/// Runs a test with a deliberate defect.
pub fn with_defect<T>(defect: Defect, run: impl FnOnce() -> T) -> T {
    DEFECT.set(Some(defect));
    let result = run();
    DEFECT.set(None);
    result
}
