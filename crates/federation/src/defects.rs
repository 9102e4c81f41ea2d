//! Deliberate defects in the production code, at least one for each rule. The simulation must find every defect, and
//! no violation without one. Programs are built without them.

/// Bug that a test enables to prove that the simulation detects it. The macro `defect!` marks the code that it changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Breaks rule 1: copies in the member clusters are deleted merely because their federated object is missing.
    MissingObjectDeletes,
    /// Breaks safety rule 2: replicas move away from a cluster although no majority of instances has declared it dead.
    LossWithoutMajority,
    /// Breaks rule 3: a cluster is scaled down before the replicas are ready elsewhere.
    EarlyDecrease,
    /// Breaks rule 4: existing objects are overwritten without `signpost.dev/adopt`.
    ForeignObjectTaken,
    /// Breaks rule 5: the clusterIP that the federation API allocated for a Service is copied to the member clusters.
    AllocatedFieldsCopied,
    /// Breaks rule 6: the number of replicas that an autoscaler has set is overwritten.
    AutoscalerOverwritten,
    /// Breaks rule 7: a tombstone (record of a missed deletion) deletes a newer object with the same name.
    TombstoneDeletesNewObject,
    /// Breaks rule 8: the controller rewrites a field forever, although a user of the member cluster keeps reverting it.
    EndlessReverts,
    /// Breaks safety rule 9: a request to a slow member cluster delays the requests to other clusters.
    SharedQueue,
    /// Breaks safety rule 10: updates lack the UID and `resourceVersion` that prevent overwriting concurrent changes.
    NoPrecondition,
    /// Breaks the placement: workloads use all clusters, although a Service then lacks endpoints in some of them.
    WidthIgnored,
    /// Breaks the placement: Jobs, StatefulSets and claims are copied to each cluster that their namespace uses.
    HomeIgnored,
    /// Breaks the placement: a Job that has already run is created again.
    JobRepeated,
    /// Breaks the placement: a new object takes away replicas that have been ready for a long time.
    SettledWidthIgnored,
    /// Breaks the placement: `replace` moves a namespace that has claims.
    ClaimsMoved,
    /// Breaks the placement: a Service loses its last endpoint in a cluster that other workloads cannot leave yet.
    BackendLeavesFirst,
    /// Breaks rollouts: all clusters get a new template at once, so `maxUnavailable` holds only in each of them.
    BudgetPerCluster,
    /// Copies objects that must stay in the federation API.
    LocalObjectCopied,
    /// Takes a field that a member's admission control rewrites for a change by somebody in that member.
    AdmissionIsConflict,
    /// Copies `whenScaled: Delete`, so that a StatefulSet loses its claims in a cluster that it leaves.
    ScalingDeletesClaims,
    /// Creates state in the home of its namespace, although another member already runs it.
    DataNotSearched,
    /// Starts state empty without a confirmation, after a move or after the loss of its copy.
    ConfirmationSkipped,
}

thread_local! {
    /// Defect that a test has enabled in this thread.
    static ENABLED: std::cell::Cell<Option<Defect>> = const { std::cell::Cell::new(None) };
}

/// Runs `test` with a deliberate defect in this thread.
pub fn with_defect<T>(defect: Defect, test: impl FnOnce() -> T) -> T {
    ENABLED.set(Some(defect));
    let result = test();
    ENABLED.set(None);
    result
}

/// Reports whether a deliberate defect is enabled in this thread.
pub fn is_enabled(defect: Defect) -> bool {
    ENABLED.get() == Some(defect)
}
