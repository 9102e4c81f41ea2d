//! Plans for pods in all clusters, which are peers. See docs/production.md.
//!
//! Each run compares the configuration file with the clusters, so it needs no record of earlier runs. The chart is installed
//! in the clusters of `chart.clusters`. Such a cluster is new until it also has an entry in `clusters`, which needs the
//! addresses of its load balancers. From then on, its key for peers proves that a context leads to it.

mod corefile;
mod differences;
mod file;
mod first_file;
mod forwarding;
mod helm;
mod load_balancers;
mod locations;
mod monitoring;
mod new_peers;
mod release;
mod revisions;
mod rollout;
mod secret;
mod shared_keys;
mod site;

use std::path::Path;

use self::file::ProductionFile;
pub(super) use self::forwarding::Forwarding;
use self::helm::Helm;
pub(super) use self::helm::write_chart;
pub(super) use self::load_balancers::warn_of_unlisted_addresses;
use self::load_balancers::{LoadBalancers, PUBLIC_SERVICE, read_addresses};
use self::new_peers::NewPeer;
pub(super) use self::new_peers::{NewPeers, Preparation};
pub(super) use self::release::ReleaseUpgrade;
use self::site::Site;
use super::accounts::NAMESPACE;
use super::claims::UsedHosts;
use super::cluster::Cluster;
use super::error::{Error, SkippedCluster, UsageError};
use super::files::{self, FileChange, Paths};
use super::options::{ContextChoice, ContextSelection, HelmOptions, InitOptions};
use super::plan::{Conclusion, Plan};
use super::step::{ClusterStep, Step};
use super::survey::Survey;
use super::yaml_list::YamlList;
use super::zone_keys::ZoneKey;
use crate::config::check_for_pods;

/// Plan in the making, with the facts on which it is based.
struct Planner {
    paths: Paths,
    /// Configuration file with the edits that are planned so far.
    file: ProductionFile,
    helm: Helm,
    /// Contexts of all clusters in `chart.clusters`, including the skipped ones.
    contexts: Vec<ContextChoice>,
    plan: Plan,
}

/// Reports whether the file `config` has the section `chart`, even if the file is invalid.
pub(super) fn has_chart_section(config: &Path) -> bool {
    let Ok(Some(text)) = files::read(config) else { return false };
    text.lines().any(|line| line.starts_with("chart:"))
}

/// Returns the NS, address and DS records that the parents of the zones in the file `config` need.
pub(super) fn parent_records(config: &Path) -> Result<String, Error> {
    ProductionFile::read(config)?.parent_records()
}

/// Plans the installation in new clusters. The existing clusters are updated, so that they learn the new peers.
pub(super) async fn plan_init(paths: Paths, options: &InitOptions) -> Result<Plan, Error> {
    let is_first_run = !paths.config.exists();
    let file = if is_first_run {
        first_file::create(&paths.config, options, "")?
    } else {
        let file = ProductionFile::read(&paths.config)?;
        first_file::check_agrees(&file, options)?;
        file
    };
    let mut planner = Planner::new(paths, file, &options.helm)?;
    let named = planner.select(&options.contexts)?;
    // With --context, this run may complete an interrupted one whose clusters are no longer new.
    if named.is_empty() && planner.contexts.iter().all(|choice| planner.file.has_peer(&choice.name)) {
        return Err(UsageError::NothingToAdd { config: planner.paths.config }.into());
    }

    let contexts = planner.without_left_out(planner.contexts.clone(), &named)?;
    let sites = planner.read_sites(contexts, &named).await?;
    let mut peers = Vec::new();
    if sites.iter().any(|site| site.is_new) {
        let surveys = survey_all(&sites).await?;
        if is_first_run {
            // Other DNS servers, and other blocks of CoreDNS, may shuffle the addresses.
            if planner.forwards_in_all(&sites)? {
                planner.file = first_file::create(&planner.paths.config, options, first_file::ORDERED_MODE)?;
            }
            let hosts: UsedHosts = surveys.iter().flat_map(|survey| survey.hosts.iter().cloned()).collect();
            first_file::add_host_zones(&mut planner.file, options, &hosts, &mut planner.plan.notes)?;
        }
        peers = planner.describe_new_sites(&sites, &surveys).await?;
    } else {
        planner
            .plan
            .notes
            .push("No cluster is new. For a changed file or an upgrade, use `signpost apply`.".to_owned());
    }

    let keys = planner.begin(&sites, &[])?;
    let needs_load_balancers = planner.add_peers(peers).await;
    if needs_load_balancers && planner.helm.only_prints {
        // This plan lacks the step `AddPeers`, whose line otherwise announces the change of the file.
        let config = planner.paths.config.display();
        planner.plan.notes.push(format!("The new clusters are written to `chart.clusters` in {config}."));
        planner.plan.conclusion = Some(Conclusion::CreateLoadBalancers);
    } else {
        planner.roll_out(&sites, &[], &keys)?;
    }
    Ok(planner.plan)
}

/// Plans the update of the installed clusters with the file and with this program's chart.
pub(super) async fn plan_apply(paths: Paths, contexts: &ContextSelection, helm: &HelmOptions) -> Result<Plan, Error> {
    let file = ProductionFile::read(&paths.config)?;
    let mut planner = Planner::new(paths, file, helm)?;
    let named = planner.select(contexts)?;
    let sites = planner.read_installed_sites(planner.contexts.clone(), &named).await?;
    let keys = planner.begin(&sites, &[])?;
    planner.roll_out(&sites, &[], &keys)?;
    Ok(planner.plan)
}

/// Plans the removal of the clusters in `contexts`, or without any of all clusters.
///
/// Resolvers keep asking a cluster until the TTL of its NS record has ended, so a removal takes two runs. The first one ends
/// the forwarding and deletes the NS record. The user later uninstalls the release, and the second run deletes the rest.
pub(super) async fn plan_removal(paths: Paths, contexts: &ContextSelection, helm: &HelmOptions) -> Result<Plan, Error> {
    let file = ProductionFile::read(&paths.config)?;
    let mut planner = Planner::new(paths, file, helm)?;
    let leaving = planner.read_leaving_sites(contexts).await?;
    let mut remaining = planner.contexts.clone();
    remaining.retain(|choice| leaving.iter().all(|site| *site.name() != choice.name));
    let staying = planner.read_installed_sites(remaining, &[]).await?;

    let keys = planner.begin(&staying, &leaving)?;
    let mut uninstall_commands = Vec::new();
    for site in &leaving {
        planner.withdraw(site).await?;
        if let Some(release) = &site.release {
            planner.plan.notes.push(format!("The release {release} in {} and its keys stay.", site.name()));
            let helm = site.cluster.choice.helm();
            uninstall_commands.push(format!("{helm} uninstall {release} --namespace {NAMESPACE}"));
        } else {
            planner.forget(site)?;
        }
    }

    if !staying.is_empty() {
        planner.roll_out(&staying, &leaving, &keys)?;
    } else if !leaving.is_empty() {
        planner.plan.conclusion = Some(Conclusion::ReleasesRemoved { config: planner.paths.config.clone() });
    }
    let awaits_helm = matches!(planner.plan.conclusion, Some(Conclusion::StartPods));
    if !uninstall_commands.is_empty() && !awaits_helm {
        planner.plan.conclusion = Some(Conclusion::Uninstall { commands: uninstall_commands });
    }
    Ok(planner.plan)
}

/// Reading of the clusters.
impl Planner {
    fn new(paths: Paths, file: ProductionFile, options: &HelmOptions) -> Result<Planner, Error> {
        let helm = Helm::new(paths.state.join("chart"), options)?;
        let contexts = file.contexts(&paths.read_contexts()?)?;
        if let Some(name) = options.skip.iter().find(|name| contexts.iter().all(|choice| choice.name != **name)) {
            return Err(UsageError::UnknownSkipped { name: name.clone() }.into());
        }
        Ok(Planner { paths, file, helm, contexts, plan: Plan { left_out: options.skip.clone(), ..Plan::default() } })
    }

    /// Updates the contexts from `--context` and `--kubeconfig`, and adds unknown ones. Returns those that `--context` names.
    fn select(&mut self, selection: &ContextSelection) -> Result<Vec<ContextChoice>, Error> {
        let chosen = selection.choose(&self.contexts)?;
        for choice in &chosen {
            match self.contexts.iter_mut().find(|known| known.name == choice.name) {
                Some(known) => *known = choice.clone(),
                None => self.contexts.push(choice.clone()),
            }
        }
        Ok(if selection.named.is_empty() { Vec::new() } else { chosen })
    }

    /// Returns `contexts` without those that `--skip` names, none of which may be `required`.
    fn without_left_out(
        &mut self,
        mut contexts: Vec<ContextChoice>,
        required: &[ContextChoice],
    ) -> Result<Vec<ContextChoice>, UsageError> {
        self.check_not_left_out(required)?;
        contexts.retain(|choice| !self.plan.left_out.contains(&choice.name));
        if contexts.is_empty() && !self.plan.left_out.is_empty() {
            return Err(UsageError::AllSkipped);
        }
        for name in &self.plan.left_out {
            self.plan.notes.push(format!("{name} is not updated (--skip)."));
        }
        Ok(contexts)
    }

    fn check_not_left_out(&self, required: &[ContextChoice]) -> Result<(), UsageError> {
        match required.iter().find(|choice| self.plan.left_out.contains(&choice.name)) {
            Some(choice) => Err(UsageError::SkippedButNeeded { name: choice.name.clone() }),
            None => Ok(()),
        }
    }

    /// Reads the clusters of `contexts`, and sorts them for the upgrades. One that fails is skipped, unless it is `required`.
    async fn read_sites(
        &mut self,
        contexts: Vec<ContextChoice>,
        required: &[ContextChoice],
    ) -> Result<Vec<Site>, Error> {
        let mut sites = Vec::new();
        for choice in contexts {
            let site = match Cluster::connect(choice.clone()).await {
                Ok(cluster) => Site::read(cluster, &self.file).await,
                Err(error) => Err(error),
            };
            match site {
                Ok(site) => sites.push(site),
                Err(cause) => self.skip_unless_required(&choice, required, cause)?,
            }
        }
        sites.sort_by_key(Site::turn);
        Ok(sites)
    }

    /// Reads clusters as [`read_sites`](Self::read_sites) does, but only those that the configuration file lists as
    /// peers. Any other one is not installed yet: it is skipped, or is an error if it is `required`.
    async fn read_installed_sites(
        &mut self,
        contexts: Vec<ContextChoice>,
        required: &[ContextChoice],
    ) -> Result<Vec<Site>, Error> {
        let mut installed = Vec::new();
        for choice in self.without_left_out(contexts, required)? {
            if self.file.has_peer(&choice.name) {
                installed.push(choice);
            } else {
                let cause = UsageError::NotInstalled { name: choice.name.clone(), context: choice.context.clone() };
                self.skip_unless_required(&choice, required, cause.into())?;
            }
        }
        self.read_sites(installed, required).await
    }

    fn skip_unless_required(
        &mut self,
        choice: &ContextChoice,
        required: &[ContextChoice],
        cause: Error,
    ) -> Result<(), Error> {
        if required.contains(choice) {
            return Err(cause);
        }
        self.plan.skipped.push(SkippedCluster { name: choice.name.clone(), cause });
        Ok(())
    }

    /// Reads the clusters that `selection` removes. All of them must be reachable.
    async fn read_leaving_sites(&mut self, selection: &ContextSelection) -> Result<Vec<Site>, Error> {
        let leaving = selection.choose(&self.contexts)?;
        self.check_not_left_out(&leaving)?;
        let mut sites = Vec::new();
        for choice in leaving {
            let name = choice.name.clone();
            let Some(known) = self.contexts.iter_mut().find(|known| known.name == name) else {
                self.plan.notes.push(format!("`chart.clusters` has no cluster {name}."));
                continue;
            };
            *known = choice.clone();
            let cluster = Cluster::connect(choice).await.map_err(|cause| self.file.suggest_lost(&name, cause))?;
            sites.push(Site::read(cluster, &self.file).await?);
        }
        Ok(sites)
    }

    /// Reports whether the plan can write the block for CoreDNS in all `sites`.
    fn forwards_in_all(&self, sites: &[Site]) -> Result<bool, Error> {
        for site in sites {
            if Forwarding::new(site, &self.file, self.file.forwarded_zones(site.name())?).is_left_to_user() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Lists the new clusters in `chart.clusters`. Returns their keys and settings for `clusters`, where they are listed once
    /// they have addresses. `surveys` has one survey for each of `sites`.
    async fn describe_new_sites(&mut self, sites: &[Site], surveys: &[Survey]) -> Result<Vec<NewPeer>, Error> {
        let any_is_public = surveys.iter().any(|survey| survey.has_public_address);
        let mut peers = Vec::new();
        for (site, survey) in sites.iter().zip(surveys).filter(|(site, _)| site.is_new) {
            let settings = survey.settings(site.name(), any_is_public, &mut self.plan.notes);
            let chart_entry = monitoring::chart_entry(&site.cluster, &mut self.plan.notes).await?;
            self.file.add(YamlList::CHART_CLUSTERS, &chart_entry)?;
            peers.push(NewPeer::new(site, settings).await?);
        }
        if self.contexts.len() < 3 {
            self.plan.notes.push(
                "With fewer than three clusters, pods can miss the failure of a load balancer in their own cluster \
                 (docs/voting.md#witnesses)."
                    .to_owned(),
            );
        }
        Ok(peers)
    }
}

/// Planning of the steps.
impl Planner {
    /// Checks all clusters and the file, and adds the first steps of every plan: they confirm the clusters' identities, and
    /// write the files that Helm needs. Returns the DNSSEC keys.
    fn begin(&mut self, staying: &[Site], leaving: &[Site]) -> Result<Vec<ZoneKey>, Error> {
        let sites: Vec<&Site> = staying.iter().chain(leaving).collect();
        check_distinct(&sites)?;
        let has_skipped = !self.plan.skipped.is_empty() || !self.plan.left_out.is_empty();
        let keys = shared_keys::find(&self.file, &sites, has_skipped)?;
        let missing_keys: Vec<ZoneKey> = keys.iter().filter(|key| !key.path().exists()).cloned().collect();
        // A file without its keys or without any cluster is not valid yet. A later step checks it in any case.
        if missing_keys.is_empty()
            && let Some(site) = staying.iter().find(|site| !site.is_new)
        {
            check_for_pods(&self.paths.config, site.name().as_str()).map_err(Error::InvalidConfig)?;
        }
        if sites.is_empty() {
            return Ok(keys);
        }

        for site in sites {
            self.plan.add_in(&site.cluster, ClusterStep::ConfirmIdentity);
        }
        self.plan.add(Step::CreateDirectory(self.paths.credentials.clone()));
        self.plan.add(Step::CreateDirectory(self.paths.state.clone()));
        let contexts = serde_json::to_string_pretty(&self.contexts).expect("the paths of options are UTF-8") + "\n";
        self.plan.add(Step::ChangeFileUnlisted(FileChange::to_content(self.paths.contexts(), Some(contexts))?));
        self.plan.add(Step::ChangeFileUnlisted(self.file.take_edits()));
        self.plan.add(Step::WriteZoneKeys(missing_keys));
        self.plan.add(Step::WriteChart(self.helm.chart.clone()));
        Ok(keys)
    }

    /// Adds the steps that give new clusters their keys and load balancers, and then list them in `clusters`. Returns whether
    /// any load balancer must be created.
    async fn add_peers(&mut self, peers: Vec<NewPeer>) -> bool {
        let mut needs_load_balancers = false;
        for peer in &peers {
            let mut preparation = Preparation { objects: peer.missing_objects.clone(), load_balancers: None };
            if LoadBalancers::read(&peer.cluster, &self.file).await.is_err() {
                preparation.load_balancers = Some(self.helm.create_services(&self.file, &peer.cluster));
                needs_load_balancers = true;
            }
            self.plan.add_in(&peer.cluster, ClusterStep::Prepare(preparation));
        }
        // Load balancers whose commands are only printed get no addresses in this run.
        let gets_addresses = !needs_load_balancers || !self.helm.only_prints;
        if !peers.is_empty() && gets_addresses {
            self.plan.add(Step::AddPeers(Box::new(NewPeers { file: self.file.clone(), peers })));
        }
        needs_load_balancers
    }

    /// Adds the steps that give the file and the `keys` to the clusters, and then forward the zones in the `staying` ones.
    fn roll_out(&mut self, staying: &[Site], leaving: &[Site], keys: &[ZoneKey]) -> Result<(), Error> {
        if staying.is_empty() {
            return Ok(());
        }
        let config = self.paths.config.clone();
        // The pods of a leaving cluster must also stop naming that cluster in NS records.
        for site in staying.iter().chain(leaving.iter().filter(|site| site.is_healthy)) {
            let upgrade = ReleaseUpgrade::new(site, &self.file, keys, self.helm.upgrade(&self.file, &site.cluster));
            self.plan.add_in(&site.cluster, ClusterStep::CheckConfigForPods(config.clone()));
            self.plan.add_in(&site.cluster, ClusterStep::UpgradeRelease(upgrade));
        }

        self.plan.conclusion = Some(Conclusion::Delegate { config: config.clone() });
        for site in staying {
            let zones = self.file.forwarded_zones(site.name())?;
            if self.helm.only_prints && !site.is_healthy {
                // Until the user has started the pods, forwarded queries would get no answer.
                self.plan.conclusion = Some(Conclusion::StartPods);
            } else {
                self.plan.add_in(&site.cluster, ClusterStep::Forward(Forwarding::new(site, &self.file, zones)));
            }
            self.plan.add_in(&site.cluster, ClusterStep::CompareAddresses(config.clone()));
        }
        Ok(())
    }

    /// Adds the steps after which neither pods nor resolvers send new queries to a cluster's Signpost.
    async fn withdraw(&mut self, site: &Site) -> Result<(), Error> {
        let name = site.name();
        self.plan.add_in(&site.cluster, ClusterStep::Forward(Forwarding::new(site, &self.file, Vec::new())));

        let public_addresses = read_addresses(&site.cluster, PUBLIC_SERVICE).await?;
        if let Some(server) = self.file.find_name_server(name, &public_addresses) {
            self.file.remove(YamlList::NAME_SERVERS, &server)?;
            self.plan.add(Step::ChangeFile(self.file.take_edits()));
            self.plan.notes.push(format!("{server} is deleted from `nameServers`."));
        } else if self.file.has_name_server_of_unknown_cluster() {
            self.plan.notes.push(format!("If `nameServers` still has an entry for {name}, delete it yourself."));
        }
        Ok(())
    }

    /// Adds the steps that delete the keys and the entries of a cluster whose release is gone.
    fn forget(&mut self, site: &Site) -> Result<(), Error> {
        // The entry goes before its key, or a run after an interruption would not recognise the cluster.
        self.file.remove(YamlList::CLUSTERS, site.name().as_str())?;
        self.plan.add(Step::ChangeFile(self.file.take_edits()));

        let secrets =
            [&site.keys_secret, &site.peer_secret].into_iter().filter_map(|secret| secret.if_created_by_init());
        self.plan.add_in(&site.cluster, ClusterStep::ConfirmNoRelease);
        self.plan.add_in(&site.cluster, ClusterStep::Delete(secrets.cloned().collect()));

        self.file.remove(YamlList::CHART_CLUSTERS, site.name().as_str())?;
        self.plan.add(Step::ChangeFile(self.file.take_edits()));
        self.plan.notes.push(format!("{} is deleted from `clusters` and `chart.clusters`.", site.name()));
        Ok(())
    }
}

/// Checks that no two contexts lead to the same cluster.
fn check_distinct(sites: &[&Site]) -> Result<(), UsageError> {
    for (position, site) in sites.iter().enumerate() {
        if let Some(earlier) = sites[..position].iter().find(|earlier| earlier.cluster.uid == site.cluster.uid) {
            return Err(UsageError::ClusterTwice {
                first: earlier.cluster.choice.context.clone(),
                second: site.cluster.choice.context.clone(),
                name: earlier.name().clone(),
            });
        }
    }
    Ok(())
}

async fn survey_all(sites: &[Site]) -> Result<Vec<Survey>, Error> {
    let mut surveys = Vec::new();
    for site in sites {
        surveys.push(Survey::read(&site.cluster).await?);
    }
    Ok(surveys)
}
