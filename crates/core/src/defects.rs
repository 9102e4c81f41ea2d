//! Deliberate defects in the health checks. The simulator enables each one, to show that its tests would notice it.

/// Reports whether a test has enabled a [`Defect`]. Outside of tests, it is always false.
#[cfg(test)]
macro_rules! defect {
    ($name:ident) => {
        $crate::defects::ENABLED.get() == Some($crate::defects::Defect::$name)
    };
}
#[cfg(not(test))]
macro_rules! defect {
    ($name:ident) => {
        false
    };
}
pub(crate) use defect;

/// Broken rule. The macro `defect!` marks the line that it changes.
#[cfg(test)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// An answer is empty because all addresses are down.
    EmptyAnswer,
    /// A cluster votes down if one of its instances does.
    OneReplicaDecides,
    /// A ballot counts beyond its lifetime.
    StaleBallotCounted,
    /// A dead address stays in answers for more than 4 s.
    SlowDetection,
    /// A recovered address returns late.
    SlowRecovery,
    /// Half of the voters can remove an address.
    RemovalOnTie,
    /// An address that fails again and again, but never several times in a row, is not noticed.
    FailureRateIgnored,
    /// A suspect address stays ahead of the working addresses of less preferred clusters.
    SuspectStaysInBand,
    /// An address is suspect although another cluster reaches it.
    UpVotesDoNotProtect,
    /// A cluster votes up on its own addresses, although its probes may bypass the load balancer.
    OwnSuccessCounts,
    /// Silence always gives a down vote, although a firewall may be the cause.
    FirewallMovesClients,
    /// A restart forgets the verdicts, and which addresses were ever reached.
    RestartForgetsHealth,
    /// A removed address returns when the other voters disappear, although the probes still fail.
    DeadAddressReturns,
    /// An instance keeps preferring a load balancer of its cluster that no other voter reaches.
    OwnDeadBalancerStays,
    /// An address is lost because of one voter, although others have valid ballots.
    OneOfManyVotersMovesClients,
    /// A voter lists an address as lost that it has never reached.
    NeverReachedIsLost,
    /// A voter lists an address as lost although no ballot of its cluster has arrived since the probes began to fail.
    OldBallotProvesLink,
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
    /// The first probe of an outage does not wait for the whole timeout.
    LateHandshakeFails,
    /// A probe makes only one connection attempt.
    LostPacketFailsProbe,
    /// A target that is Down keeps its short probe timeout, so that it never returns if it has only become slow.
    SlowStaysDown,
    /// The expiry of a wait ends no other wait, although no cluster of the order works.
    WaitsEndAlone,
    /// A wait that has ended together with another one counts as long as the ballots of others list it.
    EndedWaitStillCounts,
    /// A starting instance copies a wait for as long as a ballot says.
    CopiedWaitUnlimited,
    /// A starting instance has no opinion on waits, so that fewer voters can cause one.
    StartingInstanceAbstains,
}

#[cfg(test)]
thread_local! {
    /// Defect that a test has enabled in this thread.
    pub static ENABLED: std::cell::Cell<Option<Defect>> = const { std::cell::Cell::new(None) };
}

/// Runs a test with a deliberate defect.
#[cfg(test)]
pub fn with_defect<T>(defect: Defect, run: impl FnOnce() -> T) -> T {
    ENABLED.set(Some(defect));
    let result = run();
    ENABLED.set(None);
    result
}
