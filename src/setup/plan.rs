//! Changes that one run of `signpost init --local` makes. They are all decided and shown before the first one.
//!
//! A run can end at any point. The record is therefore written first and deleted last, and the next run compares it with
//! what exists.

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use signpost_core::dns::dnssec::Algorithm;
use signpost_core::dns::names::Name;
use signpost_core::model::{HostName, Label, count_of};
use signpost_core::settings::DEFAULT_LISTENER;

use super::accounts::{self, Account, KubeObject};
use super::files::{FileChange, Paths, check_unused, read};
use super::record::{Record, RecordedCluster};
use super::survey::Survey;
use super::text::{domain, with_entry, without_entry};
use super::{Cluster, ContextChoice, ContextSelection};
use crate::config::{KeyFile, config_option};
use crate::files::atomic;

/// Changes of clusters and files. Its `Display` form is what the user confirms.
pub struct Plan {
    paths: Paths,
    /// Record as it is after the changes.
    record: Record,
    /// Files that are written before any cluster changes.
    first_files: Vec<FileChange>,
    clusters: Vec<ClusterChange>,
    last_files: Vec<FileChange>,
    /// Sentences about findings, and about what stays unchanged.
    notes: Vec<String>,
    /// Names that already have an answer, for examples; `None` for a removal.
    examples: Option<Vec<String>>,
}

struct ClusterChange {
    cluster: Cluster,
    /// Name of the Secret with this setup's token.
    token_secret: String,
    create: Vec<KubeObject>,
    delete: Vec<KubeObject>,
    /// Path of the kubeconfig, if it must be written.
    kubeconfig: Option<PathBuf>,
}

/// Planning of a new or extended setup.
impl Plan {
    /// Plans the setup whose configuration file is `config`. Without contexts in `selection`, it completes all clusters of
    /// an earlier run. `publish` is the context for the DNSEndpoint objects. Nothing is changed.
    pub async fn for_setup(
        config: &Path,
        selection: &ContextSelection,
        name_servers: &[IpAddr],
        publish: Option<&str>,
        is_signed: bool,
    ) -> Result<Plan, String> {
        let paths = Paths::beside(config);
        let earlier = paths.read_record()?;
        match &earlier {
            Some(record) if is_signed && !record.is_signed => {
                return Err(
                    "this directory is set up without DNSSEC: follow docs/zones.md to sign its zones".to_owned()
                );
            }
            Some(record) => check_same_zones(record, selection, name_servers)?,
            None => selection.check_complete().and(check_unused(&paths.config))?,
        }
        let mut surveyed = Vec::new();
        for choice in choose_clusters(earlier.as_ref(), selection)? {
            let cluster = Cluster::connect(choice).await?;
            surveyed.push((Survey::read(&cluster).await?, cluster));
        }
        let routes: BTreeSet<_> = surveyed.iter().flat_map(|(survey, _)| survey.hosts.iter().cloned()).collect();
        let is_first = earlier.is_none();
        let record = earlier.unwrap_or_else(|| Record {
            config: config.file_name().unwrap_or_default().into(),
            name_servers: name_servers.to_vec(),
            is_signed,
            ..Record::new(selection, &routes)
        });
        let service = surveyed.iter().find_map(|(survey, _)| survey.example.as_ref()).zip(record.zones.first());
        let service = service.map(|(key, zone)| format!("{}.{}.{zone}", key.name, key.namespace));
        let host = routes.iter().find(|(host, _)| record.serves(host) && host.wildcard_parent().is_none());
        let mut plan =
            Plan::new(paths, record, Some(host.map(|(host, _)| host.to_string()).into_iter().chain(service).collect()));
        if is_first {
            plan.describe_zones(&routes);
        }
        let has_public_address = surveyed.iter().any(|(survey, _)| survey.has_public_address)
            || plan.record.clusters.iter().any(|cluster| cluster.has_public_address);
        for (survey, cluster) in surveyed {
            let position = plan.record_cluster(&cluster, survey, has_public_address)?;
            plan.record.clusters[position] = plan.add_accounts(cluster, plan.record.clusters[position].clone()).await?;
        }
        if let Some(context) = publish {
            plan.add_publishing(context, selection).await?;
        }
        plan.add_files()?;
        Ok(plan)
    }

    fn new(paths: Paths, record: Record, examples: Option<Vec<String>>) -> Plan {
        let (first_files, clusters, last_files, notes) = Default::default();
        Plan { paths, record, first_files, clusters, last_files, notes, examples }
    }

    /// Adds notes on the names that will be served, and on the host names of `routes` that will not.
    fn describe_zones(&mut self, routes: &BTreeSet<(HostName, Label)>) {
        self.notes
            .extend(self.record.zones.iter().map(|zone| format!("Services get the names SERVICE.NAMESPACE.{zone}.")));
        for (suffix, namespaces) in self.record.hosts.values().flatten() {
            let namespaces: Vec<&str> = namespaces.iter().map(Label::as_str).collect();
            self.notes.push(format!("Routes in the namespace {} may use {suffix}.", namespaces.join(" or ")));
        }
        let unserved: BTreeSet<_> =
            routes.iter().map(|(host, _)| host).filter(|host| !self.record.serves(host)).collect();
        self.notes.extend(unserved.first().map(|first| {
            let count = count_of(unserved.len(), "host name");
            format!(
                "No zone is planned for {count}, such as {first}. To serve a whole domain, answer no and add --hosts."
            )
        }));
    }

    /// Adds a new cluster to the record, or checks the identity of a known one. Returns its position in the record.
    fn record_cluster(&mut self, cluster: &Cluster, survey: Survey, has_public_address: bool) -> Result<usize, String> {
        let ContextChoice { name, context, .. } = &cluster.choice;
        let known = &mut self.record.clusters;
        if let Some(other) = known.iter().find(|other| other.uid == cluster.uid && other.choice.name != *name) {
            let ContextChoice { name: other, context: first, .. } = &other.choice;
            return Err(format!(
                "the contexts {first} and {context} lead to the same cluster: omit {context}, or use it instead of {first} \
                 with --context {other}={context}"
            ));
        }
        if let Some(position) = known.iter().position(|known| known.choice.name == *name) {
            check_identity(&known[position], cluster)?;
            known[position].choice = cluster.choice.clone();
            return Ok(position);
        }
        let new = RecordedCluster {
            has_public_address: survey.has_public_address,
            settings: survey.settings(name, has_public_address, &mut self.notes),
            ..RecordedCluster::new(cluster, accounts::new_secret_name("signpost")?)
        };
        check_unused(&self.paths.kubeconfig(&new))?;
        known.push(new);
        Ok(known.len() - 1)
    }

    /// Plans the account with which `signpost publish` writes to the cluster of `context`.
    async fn add_publishing(&mut self, context: &str, selection: &ContextSelection) -> Result<(), String> {
        let account = Account::SignpostPublish;
        let name = Account::SignpostPublish.name();
        let kubeconfig = selection.kubeconfig.as_ref().and_then(|file| std::path::absolute(file).ok());
        let choice = ContextChoice { context: context.into(), kubeconfig, ..ContextChoice::named_after(&name) };
        let cluster = Cluster { account, ..Cluster::connect(choice).await? };
        let settings = "  export: none\n  voter: false\n".to_owned();
        let new = RecordedCluster { settings, ..RecordedCluster::new(&cluster, accounts::new_secret_name(&name)?) };
        let known = self.record.publish.clone().unwrap_or(new);
        if known.uid != cluster.uid {
            return Err(cluster.error("this directory publishes to another cluster: use --remove first"));
        }
        self.record.publish = Some(self.add_accounts(cluster, known).await?);
        Ok(())
    }

    /// Plans the objects that the cluster lacks, and its kubeconfig. Existing objects stay. Returns the updated `known`.
    async fn add_accounts(&mut self, cluster: Cluster, mut known: RecordedCluster) -> Result<RecordedCluster, String> {
        let account = cluster.account;
        let secret = KubeObject::of_setup(account, &known.token_secret).pop().expect("the Secret is the last object");
        let has_token = secret.find_in(&cluster).await?.is_some();
        if !has_token {
            known.token_secret = accounts::new_secret_name(&account.name())?;
        }
        let mut create = Vec::new();
        let mut foreign = 0;
        for object in KubeObject::of_setup(account, &known.token_secret) {
            let subject = format!("the {} {}", object.kind(), object.name());
            match object.find_in(&cluster).await? {
                Some(found) if found.is_being_deleted() => {
                    return Err(
                        cluster.error(format_args!("{subject} is being deleted: wait, then run this command again"))
                    );
                }
                Some(found) if object.binds_reader() && !found.binds_reader() => {
                    let advice = "uninstall that Signpost, or follow docs/setup.md with its accounts";
                    return Err(cluster.error(format_args!("{subject} belongs to another installation: {advice}")));
                }
                Some(found) => foreign += usize::from(!found.is_created_by_init()),
                // The change for the other account in this cluster creates it.
                None if object.kind() == "Namespace"
                    && self.clusters.iter().any(|other| other.cluster.uid == cluster.uid) => {}
                None => {
                    object.check_permission("create", &cluster).await?;
                    create.push(object);
                }
            }
        }
        if foreign > 0 && !create.is_empty() {
            let name = &known.choice.name;
            let objects = count_of(foreign, "object");
            self.notes.push(format!("{name} already has {objects} of config/rbac, which will not be changed."));
        }
        let file = self.paths.kubeconfig(&known);
        let is_current = has_token && accounts::has_server(&file, &accounts::verified_server(&cluster).await?);
        let token_secret = known.token_secret.clone();
        let kubeconfig = (!is_current).then_some(file);
        self.clusters.push(ClusterChange { cluster, token_secret, create, delete: Vec::new(), kubeconfig });
        Ok(known)
    }

    fn add_files(&mut self) -> Result<(), String> {
        self.first_files.extend(FileChange::new(self.paths.record(), Some(self.record_text()))?);
        let is_chosen =
            |known: &RecordedCluster| self.clusters.iter().any(|change| change.cluster.choice == known.choice);
        let chosen: Vec<RecordedCluster> =
            self.record.clusters.iter().filter(|known| is_chosen(known)).cloned().collect();
        // A cluster whose setup has failed stays in the record only so that its token can be removed.
        self.record.clusters.retain(|known| is_chosen(known) || self.paths.kubeconfig(known).exists());
        let mut text = match read(&self.paths.config)? {
            Some(text) => self.edit_clusters(text, &chosen, true),
            None => self.record.file_text(),
        };
        if !text.lines().any(|line| line.starts_with("publish:")) {
            let hub = self.record.publish.clone();
            text = self.edit_clusters(text, hub.as_slice(), true) + &self.record.publish_section();
        }
        self.last_files.extend(FileChange::new(self.paths.config.clone(), Some(text))?);
        Ok(())
    }

    /// Returns the signed zones that have no key yet. Once the configuration exists, a missing key is an error instead,
    /// because a new one would not match the parent's DS record.
    fn zones_without_key(&self) -> Vec<Name> {
        let is_new = self.record.is_signed && self.examples.is_some() && !self.paths.config.exists();
        let zones = self.record.all_zones().filter_map(|zone| Name::parse(zone).ok());
        zones.filter(|zone| is_new && !KeyFile::path(&self.paths.keys, zone).exists()).collect()
    }

    fn record_text(&self) -> String {
        serde_json::to_string_pretty(&self.record).expect("the keys of the record are strings") + "\n"
    }

    /// Returns the `text` of a file with or without these clusters. A note asks the user for each edit that is not possible.
    fn edit_clusters(&mut self, text: String, clusters: &[RecordedCluster], is_wanted: bool) -> String {
        clusters.iter().fold(text, |text, cluster| {
            let edited = match is_wanted {
                true => with_entry(&text, "/clusters", &cluster.entry()),
                false => without_entry(&text, "/clusters", cluster.choice.name.as_str()),
            };
            edited.unwrap_or_else(|| {
                let path = &self.paths.config;
                self.notes.push(match is_wanted {
                    true => {
                        format!("Add this entry to `clusters` in {} yourself:\n{}", path.display(), cluster.entry())
                    }
                    false => format!("Remove {} from `clusters` in {} yourself.", cluster.choice.name, path.display()),
                });
                text
            })
        })
    }
}

/// Planning of a removal.
impl Plan {
    /// Plans the removal of the clusters in `selection`, or without any of the whole setup. Nothing is changed.
    pub async fn for_removal(config: &Path, selection: &ContextSelection) -> Result<Plan, String> {
        let paths = Paths::beside(config);
        let Some(earlier) = paths.read_record()? else {
            // An earlier removal may have left accounts that were still in use.
            let mut plan = Plan::new(paths, Record::default(), None);
            for choice in selection.choose(&[])? {
                plan.remove_accounts(Cluster::connect(choice).await?, "none").await?;
            }
            return Ok(plan);
        };
        let mut plan = Plan::new(paths, earlier.clone(), None);
        let mut removed = Vec::new();
        for choice in choose_clusters(Some(&earlier), selection)? {
            let unknown = || format!("the setup has no cluster with the context {}: correct --context", choice.context);
            let known = earlier.clusters.iter().find(|known| known.choice.name == choice.name).ok_or_else(unknown)?;
            let file = plan.paths.kubeconfig(known);
            match Cluster::connect(choice).await.and_then(|cluster| check_identity(known, &cluster).map(|()| cluster)) {
                Ok(cluster) => plan.remove_accounts(cluster, &known.token_secret).await?,
                Err(_) if !file.exists() => {
                    plan.notes.push(format!("{} is not reachable, and is not changed.", known.choice.name))
                }
                Err(error) => {
                    return Err(format!(
                        "{error}\nif the cluster no longer exists, delete {} and run this command again",
                        file.display()
                    ));
                }
            }
            let snapshot = crate::files::snapshot::path(&plan.paths.state, &known.choice.name);
            plan.last_files.extend([snapshot, file].into_iter().filter_map(FileChange::deletion));
            removed.push(known.clone());
        }
        check_tokens_unused(&plan.paths, &earlier, &removed).await?;
        plan.record.clusters.retain(|cluster| !removed.contains(cluster));
        let is_last = plan.record.clusters.is_empty();
        let history = crate::history::HISTORY_FILES.map(|name| plan.paths.state.join(name));
        plan.last_files.extend(history.into_iter().filter(|_| is_last).filter_map(FileChange::deletion));
        // Without its kubeconfig, the cluster is skipped like the others.
        if let Some(known) = earlier.publish.as_ref().filter(|known| is_last && plan.paths.kubeconfig(known).exists()) {
            let file = plan.paths.kubeconfig(known);
            let advice = |error| format!("{error}\nif the cluster no longer exists, delete {}", file.display());
            let cluster = Cluster::connect(known.choice.clone()).await.map_err(advice)?;
            check_identity(known, &cluster)?;
            plan.remove_accounts(Cluster { account: Account::SignpostPublish, ..cluster }, &known.token_secret).await?;
            plan.last_files.extend(FileChange::deletion(file));
        }
        if is_last && earlier.is_signed {
            plan.notes.push(format!("{} stays, because DS records may depend on its keys.", plan.paths.keys.display()));
        }
        let path = plan.paths.config.clone();
        if let Some(text) = read(&path)? {
            let new = if !is_last {
                Some(plan.edit_clusters(text, &removed, false))
            } else if earlier.has_written(&text) {
                None
            } else {
                plan.notes.push(format!("{} stays, because you have edited it.", path.display()));
                Some(text)
            };
            plan.last_files.extend(FileChange::new(path, new)?);
        }
        plan.last_files.extend(FileChange::new(plan.paths.record(), (!is_last).then(|| plan.record_text()))?);
        Ok(plan)
    }

    /// Plans the deletion of this setup's token, and of the accounts if nobody else uses them.
    async fn remove_accounts(&mut self, cluster: Cluster, token_secret: &str) -> Result<(), String> {
        let foreign = match cluster.account == Account::SignpostPublish {
            // If the namespace were deleted with the DNSEndpoints, ExternalDNS would delete all names.
            true => Some("the published names".to_owned()),
            false => accounts::find_foreign_object(&cluster, token_secret).await?,
        };
        let objects = KubeObject::of_setup(cluster.account, token_secret).into_iter().rev();
        let mut delete = Vec::new();
        for object in objects.filter(|object| foreign.is_none() || object.kind() == "Secret") {
            if let Some(found) = object.find_in(&cluster).await?.filter(KubeObject::is_created_by_init) {
                found.check_permission("delete", &cluster).await?;
                delete.push(found);
            }
        }
        let name = &cluster.choice.name;
        self.notes
            .extend(foreign.map(|object| format!("The accounts in {name} stay, because {object} may need them.")));
        let token_secret = token_secret.to_owned();
        self.clusters.push(ClusterChange { cluster, token_secret, create: Vec::new(), delete, kubeconfig: None });
        Ok(())
    }
}

/// Execution.
impl Plan {
    pub fn is_empty(&self) -> bool {
        self.first_files.is_empty() && self.last_files.is_empty() && self.clusters.iter().all(ClusterChange::is_empty)
    }

    /// Makes the changes. Returns the next steps for the user.
    pub async fn apply(self) -> Result<String, String> {
        let Paths { config, credentials, state, .. } = &self.paths;
        let created = atomic::create_private_directory(credentials);
        created.map_err(|error| format!("{}: cannot be created: {error}", credentials.display()))?;
        self.first_files.iter().try_for_each(FileChange::apply)?;
        for zone in self.zones_without_key() {
            KeyFile::create(&self.paths.keys, &zone, Algorithm::EcdsaP256Sha256, KeyFile::DEFAULT_TTL)?;
        }
        for change in &self.clusters {
            change.apply().await?;
        }
        self.last_files.iter().try_for_each(FileChange::apply)?;
        if let Some(examples) = &self.examples {
            crate::config::load(config).map_err(|errors| errors.to_string())?;
            return Ok(next_step(&self.record, config, examples));
        }
        if !self.record.clusters.is_empty() {
            return Ok(format!(
                "\nRemoved. If the server runs, apply the change with:\n  signpost reload{}\n",
                config_option(config)
            ));
        }
        // A directory with other files stays, and git keeps ignoring them.
        for directory in [credentials, state] {
            if fs::read_dir(directory).is_ok_and(|entries| entries.count() == 1) {
                let _ = fs::remove_file(directory.join(".gitignore")).and_then(|()| fs::remove_dir(directory));
            }
        }
        Ok("\nRemoved.\n".to_owned())
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clusters.iter().filter(|change| !change.is_empty()).try_for_each(|change| change.fmt(f))?;
        let mut files: String =
            self.first_files.iter().chain(&self.last_files).map(|change| format!("  {change}\n")).collect();
        for zone in self.zones_without_key() {
            files += &format!("  write {}, with a new key\n", KeyFile::path(&self.paths.keys, &zone).display());
        }
        match (self.is_empty(), files.is_empty()) {
            (true, _) => writeln!(f, "Nothing to change.")?,
            (false, true) => {}
            (false, false) => write!(f, "Files:\n{files}")?,
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

impl ClusterChange {
    fn is_empty(&self) -> bool {
        self.create.is_empty() && self.delete.is_empty() && self.kubeconfig.is_none()
    }

    async fn apply(&self) -> Result<(), String> {
        let ClusterChange { cluster, token_secret, create, delete, kubeconfig } = self;
        cluster.confirm_identity().await?;
        if delete.iter().any(|object| object.kind() != "Secret")
            && let Some(object) = accounts::find_foreign_object(cluster, token_secret).await?
        {
            return Err(cluster.error(format_args!("{object} has appeared since the plan was shown")));
        }
        // After an interruption, a kubeconfig with the revoked token would look complete to the next run.
        if create.iter().any(|object| object.kind() == "Secret") {
            kubeconfig.iter().for_each(|file| drop(fs::remove_file(file)));
        }
        for object in create {
            object.create_in(cluster).await?;
        }
        for object in delete {
            object.delete_in(cluster).await?;
        }
        let Some(file) = kubeconfig else { return Ok(()) };
        accounts::store_token(cluster, cluster.account, &accounts::read_token(cluster, token_secret).await?, file).await
    }
}

impl fmt::Display for ClusterChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ContextChoice { name, context, .. } = &self.cluster.choice;
        writeln!(f, "Cluster {name} (context {context}):")?;
        for (verb, objects) in [("create", &self.create), ("delete", &self.delete)] {
            let mut kinds = BTreeSet::new();
            for kind in objects.iter().map(KubeObject::kind).filter(|kind| kinds.insert(*kind)) {
                let names: Vec<&str> =
                    objects.iter().filter(|object| object.kind() == kind).map(KubeObject::name).collect();
                let content = if (verb, kind) == ("delete", "Namespace") { " with everything in it" } else { "" };
                writeln!(f, "  {verb} {kind} {}{content}", names.join(", "))?;
            }
        }
        let right = if self.cluster.account == Account::Signpost { "only reads" } else { "writes DNSEndpoints" };
        self.kubeconfig
            .iter()
            .try_for_each(|file| writeln!(f, "  write {}, for the account that {right}", file.display()))
    }
}

fn choose_clusters(record: Option<&Record>, selection: &ContextSelection) -> Result<Vec<ContextChoice>, String> {
    selection
        .choose(&Vec::from_iter(record.iter().flat_map(|record| &record.clusters).map(|known| known.choice.clone())))
}

/// Returns the last lines of a run. `examples` are names that have an answer.
fn next_step(record: &Record, config: &Path, examples: &[String]) -> String {
    let option = config_option(config);
    let address = DEFAULT_LISTENER.ip();
    let port = DEFAULT_LISTENER.port();
    let done = format!("\nDone. The tokens do not expire; `signpost init --remove{option}` revokes them.");
    if record.publish.is_some() {
        return format!(
            "{done}\nNext, install ExternalDNS as in docs/providers.md. Then review the names and publish them:\n  \
             signpost publish --dry-run{option}\n  signpost publish{option}\n"
        );
    }
    let queries: String =
        examples.iter().map(|name| format!("  dig +noall +answer -p {port} @{address} {name}\n")).collect();
    format!("{done}\nNext, start or reload the server, and query it:\n  signpost serve{option}\n{queries}")
}

/// Checks that no release of the chart reads a cluster with the token of one of the `removed` clusters.
async fn check_tokens_unused(paths: &Paths, record: &Record, removed: &[RecordedCluster]) -> Result<(), String> {
    for known in record.clusters.iter().chain(&record.publish) {
        // A dead cluster must not prevent the revocation of other tokens.
        let Ok(cluster) = Cluster::connect(known.choice.clone()).await else { continue };
        let Some(release) = accounts::find_release(&cluster).await? else { continue };
        let secret =
            cluster.get("v1", "Secret", accounts::NAMESPACE, "signpost-kubeconfigs").await?.unwrap_or_default();
        let mounted = accounts::secret_files(&secret);
        for removed in removed {
            let kubeconfig = read(&paths.kubeconfig(removed))?.unwrap_or_default();
            let kubeconfig: serde_json::Value = serde_json::from_str(&kubeconfig).unwrap_or_default();
            let token = kubeconfig["users"][0]["user"]["token"].as_str();
            if token.is_some_and(|token| mounted.values().any(|text| text.contains(token))) {
                return Err(cluster.error(format_args!(
                    "the release {release} has the token of {}: uninstall it first, or remove that cluster from its \
                     configuration and from the Secret signpost-kubeconfigs",
                    removed.choice.name
                )));
            }
        }
    }
    Ok(())
}

/// Checks that the options do not contradict an earlier run, whose files the user may have edited since.
fn check_same_zones(record: &Record, selection: &ContextSelection, name_servers: &[IpAddr]) -> Result<(), String> {
    let is_same = selection.zones.iter().all(|zone| record.zones.contains(&domain(zone)))
        && selection.hosts.iter().all(|zone| record.hosts.contains_key(&domain(zone)))
        && (name_servers.is_empty() || name_servers == record.name_servers);
    is_same.then_some(()).ok_or_else(|| {
        let zones = record.all_zones().collect::<Vec<_>>().join(", ");
        let config = record.config.display();
        format!("this directory is set up for {zones}: to change zones or name servers, edit {config}, or use --remove first")
    })
}

fn check_identity(known: &RecordedCluster, cluster: &Cluster) -> Result<(), String> {
    let ContextChoice { name, context, .. } = &cluster.choice;
    (known.uid == cluster.uid).then_some(()).ok_or_else(|| {
        format!(
            "the context {context} leads to another cluster than the one that was set up as {name}: select that one with \
             --context {name}=CONTEXT, or name the new one with --context NAME={context}"
        )
    })
}
