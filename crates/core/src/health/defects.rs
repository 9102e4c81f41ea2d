//! Deliberate defects in the production code, one for each rule of the health checks. Tests enable a defect to show
//! that they would notice it.

use std::cell::Cell;

/// Bug that a test can switch on in the health checks, to show that the test would notice it. The macro `defect!` marks the
/// line that it changes. Q1 to Q17 are the violated rules, as numbered in the simulator's design.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// Q1: an endpoint is removed with fewer Down votes than the quorum.
    RemovalWithoutQuorum,
    /// Q2: the failed probes of a single cluster suffice to remove an endpoint from answers.
    RemovalByOneCluster,
    /// Q3: an answer is empty because all endpoints are Down.
    EmptyAnswer,
    /// Q4: a cluster gets one health vote per Signpost replica, instead of one in total.
    VotePerReplica,
    /// Q5: the health votes that one cluster reports are counted as those of another cluster.
    VoteForAnotherCluster,
    /// Q6: votes count longer than [`HEARTBEAT_TIMEOUT`](crate::health::HEARTBEAT_TIMEOUT) without a heartbeat.
    StaleVoteCounted,
    /// Q7: an older report of a replica's health votes replaces a newer one.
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
    /// Q13: a tie removes an endpoint from answers: half of the voters vote Down, which is no majority.
    RemovalOnTie,
    /// Q14: an endpoint is removed from answers only because an API server is unreachable.
    RemovalByApiLoss,
    /// Q15: endpoints of too many clusters are removed at the same time.
    MassRemoval,
    /// Q16: an instance that cannot read the votes never returns an endpoint to its answers.
    UnconfirmedRemovalKept,
    /// Q17: the same inputs lead to different verdicts.
    RandomVerdict,
    /// Injected bug: when a cluster dies, the limit on simultaneous removals keeps most of its endpoints in the answers.
    PartialLossLimited,
    /// Failed probes of endpoints that are known to be dead make an instance believe that its own network is down.
    DeadEndpointsIsolate,
    /// An endpoint that fails again and again, but never several times in a row, is not noticed.
    FailureRateIgnored,
    /// A single cluster's Down vote suffices to list an address last in answers, although that vote may be false. The
    /// simulator's `scenarios` tests detect this and the next defect.
    SuspicionByOneVoter,
    /// Vote reports of replicas that send no heartbeat displace the report of a running replica, whose votes are lost.
    JunkDisplacesReports,
    /// After a restart, endpoints that were already dead trip the circuit breaker, which stops removals from answers. The
    /// unit tests of `HealthTracker` detect this and all following defects.
    RestartOpensBreaker,
    /// Injected bug: the limit on removals from answers also counts endpoints that were removed over ten minutes ago.
    OldRemovalsCounted,
    /// Clusters that only vote and have no endpoints raise the number of cluster failures that the circuit breaker
    /// tolerates.
    WitnessesRaiseTolerance,
    /// An instance without other voters takes its own Down verdicts as proof that a cluster is dead. It then fails to
    /// notice that its own network is broken, and removes further clusters from answers.
    OwnVerdictConfirmsLoss,
    /// Outages of an instance's own network are included in the failure rates of the endpoints.
    OwnOutagesCounted,
    /// Down votes caused by an instance's own network outage are published when the outage ends.
    DownVotesOutlastIsolation,
    /// An instance without IPv6 takes its failed IPv6 probes for a total network outage, and stops voting on IPv4
    /// endpoints.
    MissingIpv6Isolates,
    /// An address that no probe reaches stays ahead of the working addresses of less preferred clusters, instead of coming
    /// last in answers. The simulator's `failover` tests detect this and all following defects.
    SuspectStaysInBand,
    /// A failing address is listed behind less preferred clusters, although another cluster reaches it.
    UpVotesDoNotProtect,
    /// A cluster's Up vote is still trusted when its heartbeat is overdue. An address that fails this instance's probes
    /// then keeps its place in answers until that vote expires.
    OverdueVotesProtect,
    /// The last surviving instance does not notice that its own load balancer works again.
    OwnRecoveryIgnored,
    /// An instance ignores failed probes of addresses in its own cluster.
    OwnFailuresIgnored,
    /// An instance trusts successful probes of its own cluster, although they may bypass the load balancer.
    OwnSuccessCounts,
    /// When one of two clusters fails, an instance concludes that its own network is cut off.
    OneOfTwoIsolates,
    /// Probe timeouts of an address that was never reached change the answers, although a firewall may be the cause.
    FirewallMovesClients,
    /// Refused connections do not count as failed probes if no probe has ever reached the address.
    RefusalIgnored,
    /// Injected bug: a restart forgets which addresses were ever reached. Dead addresses then stay in use, because
    /// addresses that were never reached count as hidden by a firewall.
    RestartForgetsReached,
    /// After an upgrade, the new process does not know the health votes that the old process had counted.
    UpgradeForgetsVotes,
    /// A removed endpoint returns to answers when too few clusters have voted for five minutes, even if local probes fail.
    DeadEndpointReturns,
    /// A removed endpoint returns to answers only if a cluster votes Up, even if this instance's own probes succeed.
    ReturnNeedsUpVote,
    /// Probes always use the longest default interval, although few targets could be probed more often.
    FewTargetsProbedRarely,
    /// A failed probe is not retried early, but only after the regular probe interval.
    FailureNotRepeated,
    /// Probes after a failure follow each other without a pause, so that a very short outage causes a Down vote.
    ShortOutageDecides,
    /// A Down vote of another cluster does not make this instance probe the address sooner.
    VotesDoNotHurry,
    /// Each probe waits for the whole configured timeout, instead of a shorter one based on the measured round trip.
    TimeoutIgnoresRoundTrip,
    /// A probe with a short timeout makes only one connection attempt.
    LostPacketFailsProbe,
    /// A target that is Down keeps its short probe timeout, so that it never returns if it has only become slow.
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
