//! Instances in all clusters, which are peers. See docs/production.md.
//!
//! Each run compares the configuration file with the clusters, so it needs no record of earlier runs. It installs the
//! clusters in `chart.clusters`. Such a cluster is new until it also has an entry in `clusters`, which needs the addresses of
//! its load balancers. From then on, its key for peers proves that a context leads to it.

mod file;
mod forwarding;
mod helm;
mod site;
mod zone_keys;

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use signpost_core::model::Label;

use self::file::ProductionFile;
use self::helm::Helm;
use self::site::Site;
use self::zone_keys::SharedKeys;
use super::accounts::NAMESPACE;
use super::files::{FileChange, Paths, read};
use super::{Cluster, ContextChoice, ContextSelection};
use crate::config::{check_for_pods, config_option};
use crate::files::atomic::create_private_directory;

// clap would show a documentation comment in the help.
#[derive(Debug, Default, PartialEq, clap::Args)]
pub struct ProductionOptions {
    /// Image of Signpost in a registry that the clusters reach. The first run needs it.
    #[arg(long, value_name = "REPOSITORY[:TAG]")]
    image: Option<String>,
    /// URL of the database with the locations of clients. Default: DB-IP City Lite.
    #[arg(long, value_name = "URL")]
    locations: Option<String>,
    /// Print the Helm commands instead of running them.
    #[arg(long)]
    print: bool,
}

/// Changes of one run. Its `Display` form is what the user confirms.
pub struct Production {
    paths: Paths,
    file: ProductionFile,
    helm: Helm,
    keys: SharedKeys,
    /// Contexts of all clusters, including the skipped ones.
    contexts: Vec<ContextChoice>,
    /// Clusters to install or update, the healthy ones first.
    sites: Vec<Site>,
    leaving: Vec<Site>,
    /// Errors of clusters that are skipped. A change such as `weight: 0` must still reach the others.
    skipped: Vec<String>,
    notes: Vec<String>,
}

impl Production {
    /// Reports whether the file `config` has the section `chart`.
    pub fn exists(config: &Path) -> bool {
        read(config).ok().flatten().is_some_and(|text| text.lines().any(|line| line.starts_with("chart:")))
    }

    /// Plans a run. With `remove`, the contexts in `selection` leave, or else all. Nothing is changed.
    pub async fn plan(
        config: &Path,
        selection: &ContextSelection,
        options: &ProductionOptions,
        is_signed: bool,
        remove: bool,
    ) -> Result<Production, String> {
        let paths = Paths::beside(config);
        let mut file = ProductionFile::read(config)?;
        file.apply_options(selection, options, is_signed)?;
        let helm = Helm::new(paths.state.join("chart"), options.print)?;
        let (keys, contexts, sites, leaving, skipped, notes) = Default::default();
        let known = file.contexts(&paths.read_contexts()?)?;
        let chosen = selection.choose(&known)?;
        let mut plan = Production { paths, file, helm, keys, contexts, sites, leaving, skipped, notes };
        let required = if remove || !selection.contexts.is_empty() { &chosen[..] } else { &[] };
        plan.merge_contexts(known, &chosen, remove);
        plan.connect(required, remove).await?;
        plan.describe_new_sites(selection).await?;
        plan.keys = SharedKeys::plan(&plan.file, plan.sites.iter().chain(&plan.leaving), plan.skipped.is_empty())?;
        // Otherwise, the file is checked when it has its keys and its first cluster.
        if let Some(site) = plan.sites.iter().find(|site| !site.is_new && plan.keys.are_written()) {
            check_for_pods(config, site.name().as_str())?;
        }
        Ok(plan)
    }

    /// Lists the `known` clusters and the `chosen` ones, whose contexts take precedence.
    fn merge_contexts(&mut self, known: Vec<ContextChoice>, chosen: &[ContextChoice], remove: bool) {
        self.contexts = known;
        for choice in chosen {
            match self.contexts.iter_mut().find(|known| known.name == choice.name) {
                Some(known) => *known = choice.clone(),
                None if remove => self.notes.push(format!("`chart.clusters` has no cluster {}.", choice.name)),
                None => self.contexts.push(choice.clone()),
            }
        }
    }

    /// Reads all clusters. One that fails is skipped, unless it is `required`. With `remove`, the required ones leave.
    async fn connect(&mut self, required: &[ContextChoice], remove: bool) -> Result<(), String> {
        for choice in &self.contexts {
            let name = &choice.name;
            let leaves = remove && required.contains(choice);
            let site = match Cluster::connect(choice.clone()).await {
                Ok(cluster) => Site::read(cluster, &self.file, leaves).await,
                Err(error) if leaves => Err(format!("{error}\n{}", self.file.advice_for_lost(name))),
                Err(error) => Err(error),
            };
            let site = match site {
                Err(error) if !required.contains(choice) => {
                    self.skipped.push(format!("{name} is not updated: {error}"));
                    continue;
                }
                site => site?,
            };
            if let Some(other) =
                self.sites.iter().chain(&self.leaving).find(|other| other.cluster.uid == site.cluster.uid)
            {
                let first = &other.cluster.choice.context;
                let second = &choice.context;
                return Err(format!("the contexts {first} and {second} lead to the same cluster: omit one of them"));
            }

            if leaves { &mut self.leaving } else { &mut self.sites }.push(site);
        }
        self.sites.sort_by_key(|site| !site.is_healthy);
        Ok(())
    }

    /// Adds what the new clusters have to the file: their monitoring, and in a new file their host names.
    async fn describe_new_sites(&mut self, selection: &ContextSelection) -> Result<(), String> {
        if !self.sites.iter().any(|site| site.is_new) {
            return Ok(());
        }
        let mut surveys = Vec::new();
        for site in &self.sites {
            surveys.push(super::survey::Survey::read(&site.cluster).await?);
        }
        let routes: BTreeSet<_> = surveys.iter().flat_map(|survey| survey.hosts.iter().cloned()).collect();
        self.file.add_host_zones(selection, &routes, &mut self.notes)?;
        let has_public_address = surveys.iter().any(|survey| survey.has_public_address);
        for (site, survey) in self.sites.iter_mut().zip(surveys).filter(|(site, _)| site.is_new) {
            site.settings = survey.settings(site.name(), has_public_address, &mut self.notes);
            self.file.add("/chart/clusters", &site.chart_entry(&mut self.notes).await?)?;
        }
        if self.contexts.len() < 3 {
            let limit =
                "With fewer than three clusters, pods can miss the failure of a load balancer in their own cluster";
            self.notes.push(format!("{limit} (docs/voting.md#witnesses)."));
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.sites.is_empty() && self.leaving.is_empty()
    }

    /// Makes the changes. Returns the next step for the user.
    pub async fn apply(mut self) -> Result<String, String> {
        let next_step = if self.is_empty() { String::new() } else { self.change_clusters().await? };
        if self.skipped.is_empty() { Ok(next_step) } else { Err(self.skipped.join("\n")) }
    }

    async fn change_clusters(&mut self) -> Result<String, String> {
        for site in self.sites.iter().chain(&self.leaving) {
            site.cluster.confirm_identity().await?;
        }
        self.write_files()?;
        let uninstall = self.remove_sites().await?;
        if !self.sites.is_empty() {
            if !self.add_sites().await? {
                return Ok(
                    "\nNext, create the load balancers with these commands, and then repeat this one.\n".to_owned()
                );
            } else if !self.update_sites().await? {
                return Ok("\nNext, start the pods with these commands, and then repeat this one.\n".to_owned());
            }
        }
        let config = &self.paths.config;
        Ok(if !uninstall.is_empty() {
            format!(
                "\nNext, delete the records of these clusters in the parent zone. After their TTL and at least an hour,\n\
                 uninstall the releases, and then repeat this command:\n{uninstall}"
            )
        } else if self.sites.is_empty() {
            format!("\nRemoved. {}, DNSSEC keys and the namespaces stay.\n", config.display())
        } else {
            let records = self.file.delegation(&self.keys)?;
            let option = config_option(config);
            format!(
                "\nDone. Next, give the parent zone these records. `signpost diagnose{option}` checks them.\n{records}"
            )
        })
    }

    /// Gives the file and the keys to all clusters. Returns false if pods must start before the zones can be forwarded.
    async fn update_sites(&mut self) -> Result<bool, String> {
        let mut started = Vec::new();
        // A leaving cluster must also stop naming itself in NS records.
        let running = self.leaving.iter().filter(|site| site.is_healthy);
        for site in self.sites.iter().chain(running) {
            check_for_pods(&self.paths.config, site.name().as_str())?;
            match self.keys.store(site).await.and_then(|()| self.helm.upgrade(&self.file, &site.cluster, false)) {
                // A change that breaks one cluster must not reach the next.
                Err(error) if site.is_healthy || site.is_new => return Err(error),
                Err(error) => self.skipped.push(error),
                Ok(()) => started.extend((site.is_healthy || !self.helm.only_prints).then_some(site.name())),
            }
        }
        let mut are_ready = true;
        for site in &self.sites {
            are_ready &=
                started.contains(&site.name()) && site.forward(&self.file.forwarded_zones(site.name())?).await?;
            for address in site.addresses(&self.file).await.iter().flat_map(|found| self.file.unlisted(found)) {
                let advice = "if it is new, correct `peer.address` or `nameServers`";
                eprintln!(
                    "warning: the file lacks the address {address} of a load balancer in {}: {advice}",
                    site.name()
                );
            }
        }
        Ok(are_ready)
    }

    fn write_files(&mut self) -> Result<(), String> {
        for directory in [&self.paths.credentials, &self.paths.state] {
            let failed = |error| format!("{}: cannot be created: {error}", directory.display());
            create_private_directory(directory).map_err(failed)?;
        }
        let contexts = serde_json::to_string_pretty(&self.contexts).map_err(|error| error.to_string())? + "\n";
        FileChange::new(self.paths.contexts(), Some(contexts))?.iter().try_for_each(FileChange::apply)?;
        self.file.save()?;
        self.keys.write_files()?;
        self.helm.write_chart()
    }

    /// Removes the leaving clusters that have no release. Returns the commands that uninstall the other ones.
    async fn remove_sites(&mut self) -> Result<String, String> {
        let mut commands = String::new();
        for site in &self.leaving {
            site.forward(&[]).await?;
            self.file.remove_name_server(site.name())?;
            self.file.save()?;
            if let Some(release) = &site.release {
                let context = site.cluster.choice.options("--kube-context");
                commands += &format!("  helm {context} uninstall {release} --namespace {NAMESPACE}\n");
                continue;
            }
            // The entry goes before its key, or a run after an interruption would not recognise the cluster.
            self.file.remove("/clusters", site.name().as_str())?;
            self.file.save()?;
            site.delete_secrets().await?;
            self.file.remove("/chart/clusters", site.name().as_str())?;
            self.file.save()?;
        }
        Ok(commands)
    }

    /// Creates the keys and load balancers of the new clusters, and lists them in the file. Returns false if the user
    /// must run the printed commands first.
    async fn add_sites(&mut self) -> Result<bool, String> {
        let mut has_printed = false;
        let mut keys = Vec::new();
        for site in self.sites.iter().filter(|site| site.is_new) {
            keys.push((site, site.create_key().await?));
            if site.addresses(&self.file).await.is_err() {
                self.helm.upgrade(&self.file, &site.cluster, true)?;
                has_printed = self.helm.only_prints;
            }
        }
        for (site, key) in keys.into_iter().filter(|_| !has_printed) {
            match site.wait_for_addresses(&self.file).await {
                Ok(addresses) => self.file.add_peer(site.name(), &key, &addresses, &site.settings)?,
                Err(error) => self.skipped.push(error),
            }
        }
        self.sites.retain(|site| self.file.entry(site.name()).is_some());
        self.file.save().map(|()| !has_printed)
    }
}

impl fmt::Display for Production {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |sites: &mut dyn Iterator<Item = &Site>| {
            Vec::from_iter(sites.map(Site::name).map(Label::as_str)).join(", ")
        };
        for site in self.leaving.iter().chain(&self.sites) {
            write!(f, "{site}")?;
        }
        let new = names(&mut self.sites.iter().filter(|site| site.is_new));
        let removed = names(&mut self.leaving.iter().filter(|site| site.release.is_none()));
        for (word, names) in [("with", new), ("without", removed)].into_iter().filter(|(_, names)| !names.is_empty()) {
            writeln!(f, "Write {} {word} {names}.", self.paths.config.display())?;
        }
        if !self.is_empty() {
            write!(f, "{}", self.keys)?;
        } else if self.skipped.is_empty() {
            writeln!(f, "Nothing to change.")?;
        } else {
            // The error of the run lists the skipped clusters.
            return Ok(());
        }
        self.notes.iter().chain(&self.skipped).try_for_each(|note| writeln!(f, "{note}"))
    }
}
