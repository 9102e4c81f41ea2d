//! Plans for a server outside of the clusters, which reads each cluster with a token. See docs/setup.md.
//!
//! A run can end at any point. The [`Record`] is therefore written first and deleted last, and the next run compares it with
//! the objects and files that exist.

mod record;
mod removal;

use std::collections::BTreeSet;
use std::rc::Rc;

use signpost_core::dns::names::Name;
use signpost_core::model::{HostName, Label, count_of};

pub(super) use self::record::Record;
use self::record::RecordedCluster;
pub(super) use self::removal::{plan_removal, plan_removal_of_leftovers};
use super::accounts::{self, Account};
use super::claims::UsedHosts;
use super::cluster::Cluster;
use super::error::{ClusterProblem, Error, UsageError};
use super::files::{self, FileChange, Paths, check_unused};
use super::object::KubeObject;
use super::options::{ContextChoice, ContextSelection, InitOptions, check_complete};
use super::plan::{Conclusion, Plan};
use super::step::{ClusterStep, Step};
use super::survey::Survey;
use super::tokens;
use super::yaml_list::YamlList;
use super::zone_keys::ZoneKey;

/// Plan in the making that gives clusters their accounts and tokens.
struct Planner {
    paths: Paths,
    /// Record as it is after the plan.
    record: Record,
    plan: Plan,
    /// Clusters of the record that this run concerns, without the one for publishing.
    chosen: Vec<Rc<Cluster>>,
    /// Names that already have an answer.
    examples: Vec<String>,
}

/// Plans a new setup, or adds clusters or publishing to an existing one.
pub(super) async fn plan_init(paths: Paths, options: &InitOptions) -> Result<Plan, Error> {
    let earlier = Record::read(&paths)?;
    if let Some(record) = &earlier {
        record.check_agrees_with(options)?;
        if options.contexts.named.is_empty() && options.publish.is_none() {
            return Err(UsageError::NothingToAdd { config: paths.config }.into());
        }
    } else {
        check_complete(&options.zones, &options.contexts)?;
        check_unused(&paths.config)?;
    }
    let known = earlier.as_ref().map(Record::contexts).unwrap_or_default();
    let surveyed = survey_all(options.contexts.choose(&known)?).await?;

    let mut plan = Plan::default();
    let record = match earlier {
        Some(record) => record,
        None => {
            let hosts = used_hosts(&surveyed);
            let record = Record::new(&paths.config, options, &hosts);
            plan.notes = describe_zones(&record, &hosts);
            record
        }
    };
    let mut planner = Planner { paths, record, plan, chosen: Vec::new(), examples: Vec::new() };
    planner.add_clusters(surveyed).await?;
    if let Some(context) = &options.publish {
        let name = ContextChoice::named_after(&Account::SignpostPublish.name()).name;
        let kubeconfig = options.contexts.absolute_kubeconfig();
        planner.add_publishing(ContextChoice { name, context: context.clone(), kubeconfig }).await?;
    }
    planner.finish()
}

/// Plans the repair of an existing setup: missing accounts, revoked tokens and outdated kubeconfigs are created again.
pub(super) async fn plan_apply(paths: Paths, contexts: &ContextSelection) -> Result<Plan, Error> {
    let Some(record) = Record::read(&paths)? else {
        return Err(UsageError::NoSetup { config: paths.config }.into());
    };
    let chosen = contexts.choose(&record.contexts())?;
    if let Some(new) = chosen.iter().find(|choice| record.cluster(&choice.name).is_none()) {
        return Err(UsageError::NotInstalled { name: new.name.clone(), context: new.context.clone() }.into());
    }
    let mut planner = Planner { paths, record, plan: Plan::default(), chosen: Vec::new(), examples: Vec::new() };
    planner.add_clusters(survey_all(chosen).await?).await?;
    if contexts.named.is_empty()
        && let Some(hub) = &planner.record.publish
    {
        let kubeconfig = contexts.absolute_kubeconfig().or_else(|| hub.choice.kubeconfig.clone());
        planner.add_publishing(ContextChoice { kubeconfig, ..hub.choice.clone() }).await?;
    }
    planner.finish()
}

impl Planner {
    /// Records the clusters, and plans the account that reads each of them.
    async fn add_clusters(&mut self, surveyed: Vec<(Rc<Cluster>, Survey)>) -> Result<(), Error> {
        self.examples = example_names(&self.record, &surveyed);
        let any_is_public = surveyed.iter().any(|(_, survey)| survey.has_public_address)
            || self.record.clusters.iter().any(|recorded| recorded.has_public_address);

        for (cluster, survey) in surveyed {
            self.record.check_no_second_name(&cluster)?;
            let mut recorded = match self.record.cluster(cluster.name()) {
                Some(recorded) => {
                    recorded.check_identity(&cluster)?;
                    RecordedCluster { choice: cluster.choice.clone(), ..recorded.clone() }
                }
                None => {
                    check_unused(&self.paths.kubeconfig(cluster.name()))?;
                    let settings = survey.settings(cluster.name(), any_is_public, &mut self.plan.notes);
                    let new = RecordedCluster::new(&cluster, Account::Signpost, settings)?;
                    RecordedCluster { has_public_address: survey.has_public_address, ..new }
                }
            };
            self.add_account(&cluster, Account::Signpost, &mut recorded).await?;
            self.record.store(recorded);
            self.chosen.push(cluster);
        }
        Ok(())
    }

    /// Plans the account with which `signpost publish` writes DNSEndpoints to the cluster `hub`.
    async fn add_publishing(&mut self, hub: ContextChoice) -> Result<(), Error> {
        let cluster = Rc::new(Cluster::connect(hub).await?);
        let mut recorded = match self.record.publish.clone() {
            Some(recorded) if recorded.uid == cluster.uid => recorded,
            Some(_) => return Err(cluster.error(ClusterProblem::OtherHub)),
            None => {
                let settings = "  export: none\n  voter: false\n".to_owned();
                RecordedCluster::new(&cluster, Account::SignpostPublish, settings)?
            }
        };
        self.add_account(&cluster, Account::SignpostPublish, &mut recorded).await?;
        self.record.publish = Some(recorded);
        Ok(())
    }

    /// Plans the objects that an account lacks, and its kubeconfig. Deleting a token's Secret revokes the token.
    /// If the Secret is missing, `recorded` gets a new name for it, because the old name would make the old token valid again.
    async fn add_account(
        &mut self,
        cluster: &Rc<Cluster>,
        account: Account,
        recorded: &mut RecordedCluster,
    ) -> Result<(), Error> {
        let file = self.paths.kubeconfig(cluster.name());
        self.plan.add_in(cluster, ClusterStep::ConfirmIdentity);

        let has_token = cluster.get("v1", "Secret", &recorded.token_secret).await?.is_some();
        if !has_token {
            recorded.token_secret = account.new_secret_name()?;
            // After an interruption, a kubeconfig with the revoked token would look complete to the next run.
            self.plan.add(Step::ChangeFileUnlisted(FileChange::Discard(file.clone())));
        }

        let missing = self.missing_objects(cluster, accounts::manifests(account, &recorded.token_secret)).await?;
        self.plan.add_in(cluster, ClusterStep::Create(missing));

        if !has_token || !tokens::has_current_server(&file, cluster).await? {
            let token_secret = recorded.token_secret.clone();
            self.plan.add_in(cluster, ClusterStep::WriteKubeconfig { account, token_secret, file });
        }
        Ok(())
    }

    /// Returns the `manifests` that must be created in a cluster. Objects that exist already stay as they are.
    async fn missing_objects(
        &mut self,
        cluster: &Cluster,
        manifests: Vec<KubeObject>,
    ) -> Result<Vec<KubeObject>, Error> {
        // The cluster for publishing may also be one that is read. The steps for reading then create the namespace.
        let gets_namespace = self.chosen.iter().any(|chosen| chosen.uid == cluster.uid);
        let mut missing = Vec::new();
        let mut foreign_count = 0;
        for manifest in manifests {
            match manifest.find_in(cluster).await? {
                Some(found) => {
                    check_usable(cluster, &found, &manifest)?;
                    if !found.is_created_by_init() {
                        foreign_count += 1;
                    }
                }
                None if manifest.kind() == "Namespace" && gets_namespace => {}
                None => {
                    manifest.check_permission("create", cluster).await?;
                    missing.push(manifest);
                }
            }
        }
        if foreign_count > 0 && !missing.is_empty() {
            let name = cluster.name();
            let objects = count_of(foreign_count, "object");
            self.plan.notes.push(format!("{name} already has {objects} of config/rbac, which will not be changed."));
        }
        Ok(missing)
    }

    /// Completes the plan. The setup's [`Record`] and the DNSSEC keys are written before the steps in the clusters, so that a
    /// later run can continue or undo an interrupted one. The configuration file is written last.
    fn finish(mut self) -> Result<Plan, Error> {
        let first_steps = [
            Step::CreateDirectory(self.paths.credentials.clone()),
            Step::ChangeFile(FileChange::to_content(self.paths.record(), Some(self.record.to_json()))?),
            Step::WriteZoneKeys(self.new_zone_keys()),
        ];
        self.plan.steps.splice(0..0, first_steps);

        let config = self.paths.config.clone();
        let old = files::read(&config)?;
        let new = match old.clone() {
            Some(text) => self.extend_config(text),
            None => self.first_config(),
        };
        self.plan.add(Step::ChangeFile(FileChange::Edit { path: config.clone(), old, new: Some(new) }));
        self.plan.add(Step::CheckConfig(config.clone()));

        self.plan.conclusion = Some(match self.record.publish {
            Some(_) => Conclusion::Publish { config },
            None => Conclusion::Serve { config, examples: self.examples },
        });
        Ok(self.plan)
    }

    /// Returns the keys that signed zones still need. Once the configuration exists, no key is created, because a new one
    /// would not match the parent's DS record.
    fn new_zone_keys(&self) -> Vec<ZoneKey> {
        if !self.record.is_signed || self.paths.config.exists() {
            return Vec::new();
        }
        let zones = self.record.all_zones().filter_map(|zone| Name::parse(zone).ok());
        let keys = zones.map(|zone| ZoneKey { zone, directory: self.paths.keys.clone(), text: None });
        keys.filter(|key| !key.path().exists()).collect()
    }

    fn is_chosen(&self, recorded: &RecordedCluster) -> bool {
        self.chosen.iter().any(|cluster| cluster.choice == recorded.choice)
    }

    /// Returns the text of a new configuration file.
    fn first_config(&self) -> String {
        // A cluster whose setup has failed has no kubeconfig. It stays in the record only so that its token can be revoked.
        let mut usable = self.record.clone();
        usable.clusters.retain(|recorded| self.is_chosen(recorded) || self.paths.kubeconfig(recorded.name()).exists());
        usable.config_text()
    }

    /// Adds the chosen clusters and the section `publish` to the `text` of an existing configuration file, if it lacks them.
    fn extend_config(&mut self, mut text: String) -> String {
        let mut wanted: Vec<&RecordedCluster> =
            self.record.clusters.iter().filter(|recorded| self.is_chosen(recorded)).collect();
        let lacks_publish_section = !text.lines().any(|line| line.starts_with("publish:"));
        if lacks_publish_section && let Some(hub) = &self.record.publish {
            wanted.push(hub);
        }
        for entry in wanted.into_iter().map(RecordedCluster::entry) {
            match YamlList::CLUSTERS.add(&text, &entry) {
                Some(edited) => text = edited,
                None => {
                    let config = self.paths.config.display();
                    self.plan.notes.push(format!("Add this entry to `clusters` in {config} yourself:\n{entry}"));
                }
            }
        }
        if lacks_publish_section {
            text += &self.record.publish_section();
        }
        text
    }
}

/// Checks that the existing object `found` can take the place of `manifest`.
fn check_usable(cluster: &Cluster, found: &KubeObject, manifest: &KubeObject) -> Result<(), Error> {
    if found.is_being_deleted() {
        return Err(cluster.error(ClusterProblem::BeingDeleted { object: found.to_string() }));
    }
    if accounts::binds_reader(manifest) && !accounts::binds_reader(found) {
        return Err(cluster.error(ClusterProblem::ForeignBinding { object: found.to_string() }));
    }
    Ok(())
}

/// Connects to each cluster, and reads its region, addresses and host names.
async fn survey_all(contexts: Vec<ContextChoice>) -> Result<Vec<(Rc<Cluster>, Survey)>, Error> {
    let mut surveyed = Vec::new();
    for choice in contexts {
        let cluster = Cluster::connect(choice).await?;
        let survey = Survey::read(&cluster).await?;
        surveyed.push((Rc::new(cluster), survey));
    }
    Ok(surveyed)
}

/// Returns the host names of all clusters.
fn used_hosts(surveyed: &[(Rc<Cluster>, Survey)]) -> UsedHosts {
    surveyed.iter().flat_map(|(_, survey)| survey.hosts.iter().cloned()).collect()
}

/// Returns up to one host name and one name of a Service that the user can query after the setup.
fn example_names(record: &Record, surveyed: &[(Rc<Cluster>, Survey)]) -> Vec<String> {
    let mut names = Vec::new();
    let mut hosts = used_hosts(surveyed).into_iter().map(|(host, _)| host);
    if let Some(host) = hosts.find(|host| record.serves(host) && host.wildcard_parent().is_none()) {
        names.push(host.to_string());
    }
    if let Some(service) = surveyed.iter().find_map(|(_, survey)| survey.example.as_ref())
        && let Some(zone) = record.zones.first()
    {
        names.push(format!("{}.{}.{zone}", service.name, service.namespace));
    }
    names
}

/// Returns sentences about the names that a new setup will serve, and about the used `hosts` that it will not serve.
fn describe_zones(record: &Record, hosts: &UsedHosts) -> Vec<String> {
    let mut notes = Vec::new();
    for zone in &record.zones {
        notes.push(format!("Services get the names SERVICE.NAMESPACE.{zone}."));
    }
    for (suffix, namespaces) in record.hosts.values().flatten() {
        let namespaces: Vec<&str> = namespaces.iter().map(Label::as_str).collect();
        notes.push(format!("Routes in the namespace {} may use {suffix}.", namespaces.join(" or ")));
    }
    let unserved: BTreeSet<&HostName> =
        hosts.iter().map(|(host, _)| host).filter(|host| !record.serves(host)).collect();
    if let Some(first) = unserved.first() {
        let count = count_of(unserved.len(), "host name");
        notes.push(format!(
            "No zone is planned for {count}, such as {first}. To serve a whole domain, answer no and add --hosts."
        ));
    }
    notes
}
