//! Reasons why a command of the setup fails. Each message ends with the remedy.

use std::io;
use std::path::PathBuf;

use signpost_core::dns::names::Name;
use signpost_core::model::{Label, LabelError};
use signpost_kube::{AccessError, ApiError, ErrorReason};

use super::accounts::{Account, NAMESPACE};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Usage(#[from] UsageError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("context {context}: {problem}")]
    Cluster { context: String, problem: Box<ClusterProblem> },
    #[error("{0}{advice}", advice = access_advice(.0))]
    Kubeconfig(Box<AccessError>),
    /// Report of the parser of the configuration, with one problem on each line.
    #[error("{0}")]
    InvalidConfig(String),
    /// Report on a DNSSEC key file that cannot be read or created.
    #[error("{0}")]
    KeyFile(String),
    #[error("cannot get random numbers: {0}")]
    Random(getrandom::Error),
    #[error("cannot run helm ({0}): install it, or use --print")]
    HelmNotStarted(io::Error),
    #[error("cannot stop helm, although a pod cannot start: {0}")]
    HelmNotStopped(io::Error),
    #[error(
        "{cause}\nthe upgrade of {cluster} has failed again; if the cause is in that cluster and not in the file, update \
         the others with `signpost apply --skip {cluster}`"
    )]
    FailedAgain { cause: Box<Error>, cluster: Label },
    #[error("cannot print the Helm command: {0}")]
    Output(io::Error),
    #[error(
        "{cause}\nif {cluster} or its key is lost, delete its entries in `clusters`, `nameServers` and `chart.clusters` \
         of {config}"
    )]
    LostRelease { cause: Box<Error>, cluster: Label, config: PathBuf },
    #[error("{cause}\nif the cluster no longer exists, delete {kubeconfig} and run this command again")]
    TokenNotRevoked { cause: Box<Error>, kubeconfig: PathBuf },
    /// Clusters that have failed, while the work in the other ones is done.
    #[error("{}", Vec::from_iter(.0.iter().map(SkippedCluster::to_string)).join("\n"))]
    Skipped(Vec<SkippedCluster>),
}

/// Cluster whose failure must not keep a change, such as `weight: 0`, from the other clusters.
#[derive(Debug, thiserror::Error)]
#[error("{name} is not updated: {cause}")]
pub struct SkippedCluster {
    pub name: Label,
    pub cause: Error,
}

/// Command or options that do not fit each other, or the setup in this directory.
#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error(
        "a zone and at least one context of your kubeconfig are needed, as in: --zone fed.example.com --context berlin \
         --context oregon"
    )]
    NoZoneOrContext,
    #[error("--zone is needed: name the zone that you will delegate")]
    NoServiceZone,
    #[error(
        "--image is needed, because no image is published yet (docs/production.md). For a server outside of the \
         clusters, add --local instead"
    )]
    NoImage,
    #[error("--image: latest can change at any time; use a version")]
    LatestImage,
    #[error("--zone and --hosts are both {zone}: use a zone such as fed.{zone} for --zone")]
    ZoneTwice { zone: Name },
    #[error("the context {context} is given twice: remove one --context")]
    ContextTwice { context: String },
    #[error(
        "the contexts {first} and {second} both give the cluster name {name}: choose another name with --context \
         NAME={second}"
    )]
    NameTwice { first: String, second: String, name: Label },
    #[error(
        "the contexts {first} and {second} lead to the same cluster: omit {second}, or use it instead of {first} with \
         --context {name}={second}"
    )]
    ClusterTwice { first: String, second: String, name: Label },
    #[error("--duration: Kubernetes issues no token for less than 10m")]
    DurationTooShort,
    #[error("{config} does not exist: create it with `signpost init`, or name another file with --config")]
    NoSetup { config: PathBuf },
    #[error(
        "{config} is set up already: run `signpost apply` for a changed file, an upgrade or an unfinished \
         installation, or name a new cluster with --context"
    )]
    NothingToAdd { config: PathBuf },
    #[error("the cluster {name} is not installed: add it with `signpost init --context {name}={context}`")]
    NotInstalled { name: Label, context: String },
    #[error("the setup has no cluster with the context {context}: correct --context")]
    UnknownContext { context: String },
    #[error("--skip: `chart.clusters` has no cluster {name}")]
    UnknownSkipped { name: Label },
    #[error("--skip: {name} is a cluster that this command adds, removes or selects with --context")]
    SkippedButNeeded { name: Label },
    #[error("--skip: no cluster is left to update")]
    AllSkipped,
    #[error("{option} differs from {config}: edit the file, and run `signpost apply`")]
    DiffersFromFile { option: &'static str, config: PathBuf },
    #[error("this directory is set up with --local, and uses no Helm: omit the option, or run `signpost remove` first")]
    HelmOptionInLocalSetup,
    #[error("this directory is set up without DNSSEC: follow docs/zones.md to sign its zones")]
    SetUpWithoutDnssec,
    #[error(
        "this directory is set up for {}: to change zones or name servers, edit {config}, or run `signpost remove` first",
        .zones.join(", ")
    )]
    SetUpForOtherZones { zones: Vec<String>, config: PathBuf },
    #[error("this directory is set up for {config}: name that file with --config, or use another directory")]
    SetUpForOtherFile { config: PathBuf },
}

/// Problem with a file on this machine.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{path}: cannot be read: {cause}")]
    Read { path: PathBuf, cause: io::Error },
    #[error("{path}: cannot be written: {cause}")]
    Write { path: PathBuf, cause: io::Error },
    #[error("{path}: cannot be deleted: {cause}")]
    Delete { path: PathBuf, cause: io::Error },
    #[error("{path} has changed since the plan was shown")]
    Changed { path: PathBuf },
    #[error("{path} exists, and `signpost init` has not written it: move it, or use another directory")]
    Occupied { path: PathBuf },
    #[error("{path} exists, and Signpost has not written it: choose another file")]
    ForeignKubeconfig { path: PathBuf },
    #[error("{path} is damaged ({cause}): restore it, or use another directory")]
    DamagedRecord { path: PathBuf, cause: serde_json::Error },
    #[error("{path} is damaged ({cause}): delete it")]
    DamagedContexts { path: PathBuf, cause: serde_json::Error },
    #[error("{path}: {cause}")]
    Syntax { path: PathBuf, cause: Box<serde_saphyr::Error> },
    #[error("{path} exists, and has no `chart.clusters`: move it, or use another directory")]
    NoChartClusters { path: PathBuf },
    #[error("{path}: chart.clusters: name: {cause}")]
    InvalidClusterName { path: PathBuf, cause: LabelError },
    #[error("{path}: chart.forwardedZones: {zone} is not in `zones`")]
    UnknownForwardedZone { path: PathBuf, zone: String },
    #[error("{path}: `{key}` cannot be edited: begin each of its entries on a new line with `- `, without anchors")]
    NotEditable { path: PathBuf, key: String },
    #[error(
        "{path} has neither the keys in {cluster} nor the next stage of their rollover\nif the file is outdated, move it \
         away; if {cluster} is outdated, delete its Secret with the DNSSEC keys"
    )]
    ConflictingZoneKey { path: PathBuf, cluster: Label },
    #[error("{path} is missing, and a skipped cluster may have the key: restore or generate it")]
    MissingZoneKey { path: PathBuf },
}

/// Problem in one cluster. A field `kubectl` or `helm` has that command with the options that select the cluster. A field
/// `object` has a phrase such as "the Role signpost".
#[derive(Debug, thiserror::Error)]
pub enum ClusterProblem {
    #[error("cannot {action} ({cause}): {}", request_advice(.cause, .kubectl))]
    Request { action: String, cause: ApiError, kubectl: String },
    #[error("you may not {verb} {object}: use the context of a cluster administrator")]
    NotPermitted { verb: &'static str, object: String },

    // The context does not lead to the expected cluster.
    #[error("it now leads to another cluster")]
    ChangedIdentity,
    #[error(
        "it leads to another cluster than the one that was set up as {name}: select that one with --context \
         {name}=CONTEXT, or name the new one with --context NAME={context}"
    )]
    OtherUid { name: Label, context: String },
    #[error("this is the cluster {owner}: use --context {owner}={context}")]
    OtherPeerKey { owner: String, context: String },
    #[error(
        "the key of {name} is not in a Secret {NAMESPACE}/{secret}: select that cluster with --context {name}=CONTEXT"
    )]
    NoPeerKey { name: Label, secret: String },
    #[error("this directory publishes to another cluster: run `signpost remove` first")]
    OtherHub,

    // An object belongs to somebody else.
    #[error("Signpost runs there with another file: use that file, or uninstall the release")]
    ForeignRelease,
    #[error(
        "Signpost's accounts exist, and Helm cannot take them over: after `signpost init --local`, run `signpost remove` \
         in its directory"
    )]
    ForeignAccounts,
    #[error(
        "{object} belongs to another installation: uninstall that Signpost, or follow docs/setup.md with its accounts"
    )]
    ForeignBinding { object: String },
    #[error("the Secret {NAMESPACE}/{secret} has other keys, and this command has not created it: update it yourself")]
    ForeignSecret { secret: String },
    #[error("{object} has appeared since the plan was shown")]
    Appeared { object: String },
    #[error(
        "the release {release} has the token of {cluster}: uninstall it first, or remove that cluster from its \
         configuration and from the Secret signpost-kubeconfigs"
    )]
    TokenInUse { release: String, cluster: Label },
    #[error("{object} is being deleted: wait, then run this command again")]
    BeingDeleted { object: String },

    // A token cannot be issued or used.
    #[error(
        "the account {NAMESPACE}/{} does not exist: run `{kubectl} apply -k {}`",
        .account.name(),
        .account.manifest_directory()
    )]
    NoAccount { account: Account, kubectl: String },
    #[error("the Secret {NAMESPACE}/{secret} gets no token: check that kube-controller-manager runs")]
    NoToken { secret: String },
    #[error(
        "the new token does not work ({cause}): if a proxy such as Rancher or Teleport is in front of the API server, use \
         a context that reaches the API server directly"
    )]
    TokenRefused { cause: ApiError },
    #[error("the account {NAMESPACE}/signpost may not list Services: compare its roles with config/rbac/rbac.yaml")]
    ReaderWithoutRights,
    #[error("its certificate authority cannot be read")]
    UnreadableAuthority,
    #[error("the certificate authority is unknown: add it to your kubeconfig")]
    UnknownAuthority,

    // The chart cannot be installed.
    #[error("a new cluster needs `chart.peer.service`, from which it gets its first address")]
    NoPeerService,
    #[error("the Secret {NAMESPACE}/{secret} has no valid peer.key")]
    InvalidPeerKey { secret: String },
    #[error(
        "the Service {service} gets no address: see `{kubectl} --namespace {NAMESPACE} describe service {service}`, and \
         set what your cloud needs under `{key}` in {config}"
    )]
    NoAddress { service: &'static str, key: &'static str, config: PathBuf, kubectl: String },
    #[error("{failure}\nsee `{kubectl} --namespace {NAMESPACE} describe pods`, and the logs of that pod")]
    PodCannotStart { failure: String, kubectl: String },
    #[error("helm: {log}{}", helm_advice(.log, .helm, .kubectl))]
    HelmFailed { log: String, helm: String, kubectl: String },
}

fn access_advice(error: &AccessError) -> &'static str {
    if matches!(error, AccessError::NoContext { .. }) {
        ": correct --context, or name another file with --kubeconfig"
    } else {
        ""
    }
}

fn request_advice(error: &ApiError, kubectl: &str) -> String {
    match error.reason() {
        ErrorReason::Forbidden => "use the context of a cluster administrator".to_owned(),
        ErrorReason::Unauthorized | ErrorReason::Credentials => "log in to the cluster again".to_owned(),
        _ => format!("check the connection with `{kubectl} get --raw /readyz`"),
    }
}

/// Returns a further line for the known failures in Helm's `log`, or nothing.
fn helm_advice(log: &str, helm: &str, kubectl: &str) -> String {
    if log.contains("another operation") {
        format!("\nif Helm was killed, run `{helm} --namespace {NAMESPACE} rollback signpost`")
    } else if log.contains("deadline exceeded") || log.contains("timed out") {
        format!("\nsee `{kubectl} --namespace {NAMESPACE} describe pods,services`")
    } else {
        String::new()
    }
}
