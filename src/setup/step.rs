//! Steps of a plan. Each step has all its arguments, so that its text and its execution come from the same values.

use std::path::PathBuf;
use std::rc::Rc;

use super::accounts::{self, Account};
use super::cluster::Cluster;
use super::error::{ClusterProblem, Error, FileError};
use super::files::{self, FileChange};
use super::object::KubeObject;
use super::plan::Progress;
use super::production::{self, Forwarding, NewPeers, Preparation, ReleaseUpgrade};
use super::tokens;
use super::zone_keys::{self, ZoneKey};
use crate::config::check_for_pods;
use crate::files::atomic::create_private_directory;

pub(super) enum Step {
    /// Creates a directory that only the user can read, and that git ignores.
    CreateDirectory(PathBuf),
    DeleteUnusedDirectory(PathBuf),
    ChangeFile(FileChange),
    /// Changes a file so that a later run can continue after an interruption. The plan does not list this change.
    ChangeFileUnlisted(FileChange),
    WriteZoneKeys(Vec<ZoneKey>),
    /// Writes the chart that this program contains into a directory.
    WriteChart(PathBuf),
    /// Waits for the addresses of new clusters, and lists the clusters in the configuration file.
    AddPeers(Box<NewPeers>),
    /// Checks a configuration file as a server on this machine would read it.
    CheckConfig(PathBuf),
    InCluster(Rc<Cluster>, Box<ClusterStep>),
}

pub(super) enum ClusterStep {
    /// Checks that the context still leads to the cluster for which the plan was made.
    ConfirmIdentity,
    /// Checks that still nobody else uses Signpost's namespace. `token_secret` belongs to this setup.
    ConfirmNamespaceUnused {
        token_secret: Option<String>,
    },
    /// Checks that the cluster still has no release of the chart.
    ConfirmNoRelease,
    Create(Vec<KubeObject>),
    Delete(Vec<KubeObject>),
    /// Writes the token from a Secret into a kubeconfig on this machine.
    WriteKubeconfig {
        account: Account,
        token_secret: String,
        file: PathBuf,
    },
    /// Creates the key and the load balancers that a new cluster needs before it can be a peer.
    Prepare(Preparation),
    /// Checks a configuration file as the pods in this cluster would read it.
    CheckConfigForPods(PathBuf),
    UpgradeRelease(ReleaseUpgrade),
    Forward(Forwarding),
    /// Warns if a load balancer has an address that this configuration file lacks.
    CompareAddresses(PathBuf),
}

impl Step {
    /// Returns the cluster in which the step works, or `None` for a step on this machine.
    pub fn cluster(&self) -> Option<&Cluster> {
        if let Step::InCluster(cluster, _) = self { Some(cluster) } else { None }
    }

    /// Returns the lines for the plan. Checks and bookkeeping have none.
    pub fn describe(&self) -> Vec<String> {
        match self {
            Step::ChangeFile(change) => Vec::from_iter(change.describe()),
            Step::WriteZoneKeys(keys) => zone_keys::describe(keys),
            Step::AddPeers(peers) => vec![peers.describe()],
            Step::InCluster(_, step) => step.describe(),
            Step::CreateDirectory(_)
            | Step::DeleteUnusedDirectory(_)
            | Step::ChangeFileUnlisted(_)
            | Step::WriteChart(_)
            | Step::CheckConfig(_) => Vec::new(),
        }
    }

    pub async fn carry_out(self, progress: &mut Progress) -> Result<(), Error> {
        match self {
            Step::CreateDirectory(path) => {
                create_private_directory(&path).map_err(|cause| FileError::Write { path, cause })?;
            }
            Step::DeleteUnusedDirectory(path) => files::delete_unused_directory(&path),
            Step::ChangeFile(change) | Step::ChangeFileUnlisted(change) => change.carry_out()?,
            Step::WriteZoneKeys(keys) => {
                for key in keys {
                    key.write()?;
                }
            }
            Step::WriteChart(path) => {
                production::write_chart(&path).map_err(|cause| FileError::Write { path, cause })?;
            }
            Step::AddPeers(peers) => peers.add_to_file(progress).await?,
            Step::CheckConfig(path) => {
                crate::config::load(&path).map_err(|errors| Error::InvalidConfig(errors.to_string()))?;
            }
            Step::InCluster(cluster, step) => step.carry_out(&cluster, progress).await?,
        }
        Ok(())
    }
}

impl ClusterStep {
    /// Returns the lines for the plan. Checks have none.
    fn describe(&self) -> Vec<String> {
        match self {
            ClusterStep::Create(objects) => describe_by_kind("create", objects),
            ClusterStep::Delete(objects) => describe_by_kind("delete", objects),
            ClusterStep::WriteKubeconfig { account, file, .. } => {
                let right = if *account == Account::SignpostPublish { "writes DNSEndpoints" } else { "only reads" };
                vec![format!("write {}, for the account that {right}", file.display())]
            }
            ClusterStep::Prepare(preparation) => Vec::from_iter(preparation.describe()),
            ClusterStep::UpgradeRelease(upgrade) => upgrade.describe(),
            ClusterStep::Forward(forwarding) => forwarding.describe(),
            ClusterStep::ConfirmIdentity
            | ClusterStep::ConfirmNamespaceUnused { .. }
            | ClusterStep::ConfirmNoRelease
            | ClusterStep::CheckConfigForPods(_)
            | ClusterStep::CompareAddresses(_) => Vec::new(),
        }
    }

    async fn carry_out(&self, cluster: &Cluster, progress: &mut Progress) -> Result<(), Error> {
        match self {
            ClusterStep::ConfirmIdentity => cluster.confirm_identity().await?,
            ClusterStep::ConfirmNamespaceUnused { token_secret } => {
                if let Some(object) = accounts::find_foreign_object(cluster, token_secret.as_deref()).await? {
                    return Err(cluster.error(ClusterProblem::Appeared { object: object.to_string() }));
                }
            }
            ClusterStep::ConfirmNoRelease => {
                if let Some(release) = cluster.find_release().await? {
                    return Err(cluster.error(ClusterProblem::Appeared { object: format!("the release {release}") }));
                }
            }
            ClusterStep::Create(objects) => {
                for object in objects {
                    object.create_in(cluster).await?;
                }
            }
            ClusterStep::Delete(objects) => {
                for object in objects {
                    object.delete_in(cluster).await?;
                }
            }
            ClusterStep::WriteKubeconfig { account, token_secret, file } => {
                let token = tokens::wait_for_token(cluster, token_secret).await?;
                tokens::store_token(cluster, *account, &token, file).await?;
            }
            ClusterStep::Prepare(preparation) => preparation.carry_out(cluster).await?,
            ClusterStep::CheckConfigForPods(config) => {
                check_for_pods(config, cluster.name().as_str()).map_err(Error::InvalidConfig)?;
            }
            ClusterStep::UpgradeRelease(upgrade) => upgrade.carry_out(cluster, progress).await?,
            ClusterStep::Forward(forwarding) => forwarding.carry_out(cluster, progress).await?,
            ClusterStep::CompareAddresses(config) => production::warn_of_unlisted_addresses(cluster, config).await?,
        }
        Ok(())
    }
}

/// Returns one line for each kind of `objects`, such as "create Role signpost, signpost-voter".
fn describe_by_kind(verb: &str, objects: &[KubeObject]) -> Vec<String> {
    let mut names_by_kind: Vec<(&str, Vec<&str>)> = Vec::new();
    for object in objects {
        match names_by_kind.iter_mut().find(|(kind, _)| *kind == object.kind()) {
            Some((_, names)) => names.push(object.name()),
            None => names_by_kind.push((object.kind(), vec![object.name()])),
        }
    }
    let mut lines = Vec::new();
    for (kind, names) in names_by_kind {
        let warning = if verb == "delete" && kind == "Namespace" { " with everything in it" } else { "" };
        lines.push(format!("{verb} {kind} {}{warning}", names.join(", ")));
    }
    lines
}
