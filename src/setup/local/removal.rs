//! Plans that undo `signpost init --local`.

use std::path::PathBuf;
use std::rc::Rc;

use super::record::{Record, RecordedCluster};
use crate::files::snapshot;
use crate::history::HISTORY_FILES;
use crate::setup::accounts::{self, Account};
use crate::setup::cluster::Cluster;
use crate::setup::error::{ClusterProblem, Error, UsageError};
use crate::setup::files::{self, FileChange, Paths};
use crate::setup::object::KubeObject;
use crate::setup::options::{ContextChoice, ContextSelection};
use crate::setup::plan::{Conclusion, Plan};
use crate::setup::step::{ClusterStep, Step};
use crate::setup::tokens;
use crate::setup::yaml_list::YamlList;

/// Plan in the making that revokes tokens.
struct Removal<'a> {
    paths: &'a Paths,
    plan: Plan,
    /// Files to delete after the steps in all clusters. Until then, a kubeconfig shows that its token may still be valid.
    obsolete_files: Vec<PathBuf>,
}

/// Plans the removal of the clusters in `contexts`, or without any of the whole setup.
pub(in crate::setup) async fn plan_removal(paths: Paths, contexts: &ContextSelection) -> Result<Plan, Error> {
    let Some(record) = Record::read(&paths)? else {
        return plan_removal_of_leftovers(&paths, contexts).await;
    };
    let mut removal = Removal::new(&paths);
    let mut leaving = Vec::new();
    for choice in contexts.choose(&record.contexts())? {
        let Some(recorded) = record.cluster(&choice.name) else {
            return Err(UsageError::UnknownContext { context: choice.context }.into());
        };
        removal.remove_cluster(choice, recorded).await?;
        leaving.push(recorded);
    }
    check_tokens_unused(&paths, &record, &leaving).await?;

    if record.clusters.iter().all(|recorded| leaving.contains(&recorded)) {
        removal.end_setup(&record).await
    } else {
        removal.shrink_setup(&record, &leaving)
    }
}

/// Plans the deletion of the accounts that an earlier removal has kept, because they were still in use.
pub(in crate::setup) async fn plan_removal_of_leftovers(
    paths: &Paths,
    contexts: &ContextSelection,
) -> Result<Plan, Error> {
    let mut removal = Removal::new(paths);
    for choice in contexts.choose(&[])? {
        let cluster = Rc::new(Cluster::connect(choice).await?);
        removal.remove_reader(&cluster, None).await?;
    }
    removal.plan.conclusion = Some(Conclusion::TokensRemoved);
    Ok(removal.plan)
}

impl<'a> Removal<'a> {
    fn new(paths: &'a Paths) -> Removal<'a> {
        Removal { paths, plan: Plan::default(), obsolete_files: Vec::new() }
    }

    /// Plans the deletion of a cluster's token, accounts and files. `choice` must lead to the `recorded` cluster.
    async fn remove_cluster(&mut self, choice: ContextChoice, recorded: &RecordedCluster) -> Result<(), Error> {
        let name = recorded.name();
        let kubeconfig = self.paths.kubeconfig(name);
        match connect_to_recorded(choice, recorded).await {
            Ok(cluster) => self.remove_reader(&cluster, Some(&recorded.token_secret)).await?,
            Err(cause) if kubeconfig.exists() => {
                return Err(Error::TokenNotRevoked { cause: Box::new(cause), kubeconfig });
            }
            // By deleting the kubeconfig, the user has confirmed that the cluster no longer exists.
            Err(_) => self.plan.notes.push(format!("{name} is not reachable, and is not changed.")),
        }
        self.obsolete_files.push(snapshot::path(&self.paths.state, name));
        self.obsolete_files.push(kubeconfig);
        Ok(())
    }

    /// Plans the deletion of the Secret `token_secret`. The accounts and the namespace go too, if nobody else uses them.
    async fn remove_reader(&mut self, cluster: &Rc<Cluster>, token_secret: Option<&str>) -> Result<(), Error> {
        let mut manifests = accounts::manifests(Account::Signpost, token_secret.unwrap_or_default());
        if token_secret.is_none() {
            manifests.retain(|manifest| manifest.kind() != "Secret");
        }
        if let Some(foreign) = accounts::find_foreign_object(cluster, token_secret).await? {
            let name = cluster.name();
            self.plan.notes.push(format!("The accounts in {name} stay, because {foreign} may need them."));
            manifests.retain(|manifest| manifest.kind() == "Secret");
        }
        let objects = find_deletable(cluster, &manifests).await?;

        self.plan.add_in(cluster, ClusterStep::ConfirmIdentity);
        if objects.iter().any(|object| object.kind() != "Secret") {
            let token_secret = token_secret.map(str::to_owned);
            self.plan.add_in(cluster, ClusterStep::ConfirmNamespaceUnused { token_secret });
        }
        self.plan.add_in(cluster, ClusterStep::Delete(objects));
        Ok(())
    }

    /// Plans the deletion of the token for publishing. The namespace stays: if it were deleted with its DNSEndpoints,
    /// ExternalDNS would delete all names.
    async fn remove_publisher(&mut self, hub: &RecordedCluster) -> Result<(), Error> {
        let kubeconfig = self.paths.kubeconfig(hub.name());
        // By deleting the kubeconfig, the user has confirmed that the cluster no longer exists.
        if !kubeconfig.exists() {
            return Ok(());
        }
        let cluster = match connect_to_recorded(hub.choice.clone(), hub).await {
            Ok(cluster) => cluster,
            Err(cause) => return Err(Error::TokenNotRevoked { cause: Box::new(cause), kubeconfig }),
        };
        let secret = Account::SignpostPublish.token_secret(&hub.token_secret);
        let objects = find_deletable(&cluster, &[secret]).await?;

        self.plan.add_in(&cluster, ClusterStep::ConfirmIdentity);
        self.plan.add_in(&cluster, ClusterStep::Delete(objects));
        self.plan
            .notes
            .push(format!("The accounts in {} stay, because the published names may need them.", hub.name()));
        self.obsolete_files.push(kubeconfig);
        Ok(())
    }

    /// Completes a plan after which some clusters remain. The configuration file and the record lose the `leaving` ones.
    fn shrink_setup(mut self, record: &Record, leaving: &[&RecordedCluster]) -> Result<Plan, Error> {
        self.discard_obsolete_files();

        let config = self.paths.config.clone();
        if let Some(old) = files::read(&config)? {
            let mut text = old.clone();
            for name in leaving.iter().map(|recorded| recorded.name()) {
                match YamlList::CLUSTERS.remove(&text, name.as_str()) {
                    Some(edited) => text = edited,
                    None => {
                        self.plan.notes.push(format!("Remove {name} from `clusters` in {} yourself.", config.display()))
                    }
                }
            }
            self.plan.add(Step::ChangeFile(FileChange::Edit { path: config.clone(), old: Some(old), new: Some(text) }));
        }

        let mut remaining = record.clone();
        remaining.clusters.retain(|recorded| !leaving.contains(&recorded));
        self.plan.add(Step::ChangeFile(FileChange::to_content(self.paths.record(), Some(remaining.to_json()))?));
        self.plan.conclusion = Some(Conclusion::Reload { config });
        Ok(self.plan)
    }

    /// Completes a plan after which no cluster remains. Only DNSSEC keys and an edited configuration file stay.
    async fn end_setup(mut self, record: &Record) -> Result<Plan, Error> {
        if let Some(hub) = &record.publish {
            self.remove_publisher(hub).await?;
        }
        self.obsolete_files.extend(HISTORY_FILES.map(|name| self.paths.state.join(name)));
        self.discard_obsolete_files();
        if record.is_signed {
            let keys = self.paths.keys.display();
            self.plan.notes.push(format!("{keys} stays, because DS records may depend on its keys."));
        }

        let config = self.paths.config.clone();
        match files::read(&config)? {
            Some(text) if !record.has_written(&text) => {
                self.plan.notes.push(format!("{} stays, because you have edited it.", config.display()));
            }
            old => self.plan.add(Step::ChangeFile(FileChange::Edit { path: config, old, new: None })),
        }

        self.plan.add(Step::ChangeFile(FileChange::to_content(self.paths.record(), None)?));
        self.plan.add(Step::DeleteUnusedDirectory(self.paths.credentials.clone()));
        self.plan.add(Step::DeleteUnusedDirectory(self.paths.state.clone()));
        self.plan.conclusion = Some(Conclusion::TokensRemoved);
        Ok(self.plan)
    }

    fn discard_obsolete_files(&mut self) {
        for path in self.obsolete_files.drain(..).filter(|path| path.exists()) {
            self.plan.add(Step::ChangeFile(FileChange::Discard(path)));
        }
    }
}

/// Connects with `choice`, and checks that it leads to the `recorded` cluster.
async fn connect_to_recorded(choice: ContextChoice, recorded: &RecordedCluster) -> Result<Rc<Cluster>, Error> {
    let cluster = Cluster::connect(choice).await?;
    recorded.check_identity(&cluster)?;
    Ok(Rc::new(cluster))
}

/// Returns the objects that `signpost init` has created from `manifests`, in the reverse order. Fails if the user may not
/// delete one of them.
async fn find_deletable(cluster: &Cluster, manifests: &[KubeObject]) -> Result<Vec<KubeObject>, Error> {
    let mut objects = Vec::new();
    for manifest in manifests.iter().rev() {
        if let Some(found) = manifest.find_in(cluster).await?
            && found.is_created_by_init()
        {
            found.check_permission("delete", cluster).await?;
            objects.push(found);
        }
    }
    Ok(objects)
}

/// Checks that no release of the chart, in any cluster of the record, has the token of a `leaving` cluster.
async fn check_tokens_unused(paths: &Paths, record: &Record, leaving: &[&RecordedCluster]) -> Result<(), Error> {
    for recorded in record.clusters.iter().chain(&record.publish) {
        // A dead cluster must not prevent the revocation of other tokens.
        let Ok(cluster) = Cluster::connect(recorded.choice.clone()).await else { continue };
        let Some(release) = cluster.find_release().await? else { continue };
        let Some(secret) = cluster.get("v1", "Secret", "signpost-kubeconfigs").await? else { continue };
        let mounted_kubeconfigs = secret.secret_files();

        for name in leaving.iter().map(|leaving| leaving.name()) {
            if let Some(token) = tokens::stored_token(&paths.kubeconfig(name))?
                && mounted_kubeconfigs.values().any(|text| text.contains(&token))
            {
                return Err(cluster.error(ClusterProblem::TokenInUse { release, cluster: name.clone() }));
            }
        }
    }
    Ok(())
}
