//! Changes that one command makes. They are all decided and shown before the first one is carried out.

use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;

use signpost_core::model::Label;
use signpost_core::settings::DEFAULT_LISTENER;

use super::cluster::Cluster;
use super::error::{Error, SkippedCluster};
use super::production;
use super::step::{ClusterStep, Step};
use crate::config::config_option;

/// Steps in the order of their execution. The `Display` form, which the user confirms, groups them by cluster.
#[derive(Default)]
pub struct Plan {
    pub(super) steps: Vec<Step>,
    /// Sentences about findings, and about things that stay unchanged.
    pub(super) notes: Vec<String>,
    /// Clusters that have no steps, because they have failed during the planning.
    pub(super) skipped: Vec<SkippedCluster>,
    /// Clusters that have no steps because of `--skip`. They do not make the command fail.
    pub(super) left_out: Vec<Label>,
    pub(super) conclusion: Option<Conclusion>,
}

/// Results of the steps so far that affect later steps or the conclusion.
pub(super) struct Progress {
    /// Clusters whose remaining steps are omitted.
    pub skipped: Vec<SkippedCluster>,
    /// True if a zone cannot be forwarded until the user has run the printed Helm commands.
    pub awaits_helm: bool,
}

/// Last lines of a successful command, which tell the user what to do next. `config` is the configuration file.
pub(super) enum Conclusion {
    /// With `--print`, the user must run the Helm commands that create the load balancers.
    CreateLoadBalancers,
    /// With `--print`, the user must run the Helm commands that start the pods.
    StartPods,
    /// The pods run, and the parent zone needs their records.
    Delegate { config: PathBuf },
    /// Clusters have left the NS records. These Helm commands end their releases.
    Uninstall { commands: Vec<String> },
    /// The last cluster with pods is removed.
    ReleasesRemoved { config: PathBuf },
    /// A server on this machine can start. `examples` are names that have an answer.
    Serve { config: PathBuf, examples: Vec<String> },
    /// `signpost publish` can start on this machine.
    Publish { config: PathBuf },
    /// Some clusters of a server on this machine are removed.
    Reload { config: PathBuf },
    /// All tokens of a server on this machine are revoked.
    TokensRemoved,
}

impl Plan {
    pub(super) fn add(&mut self, step: Step) {
        self.steps.push(step);
    }

    pub(super) fn add_in(&mut self, cluster: &Rc<Cluster>, step: ClusterStep) {
        self.steps.push(Step::InCluster(Rc::clone(cluster), Box::new(step)));
    }

    /// Reports whether the plan has no change that the user must confirm.
    pub fn is_empty(&self) -> bool {
        self.steps.iter().all(|step| step.describe().is_empty())
    }

    /// Carries out the steps. Returns the text that tells the user what to do next.
    pub async fn carry_out(self) -> Result<String, Error> {
        let mut progress = Progress { skipped: self.skipped, awaits_helm: false };
        for step in self.steps {
            if !step.cluster().is_some_and(|cluster| progress.has_skipped(cluster.name())) {
                step.carry_out(&mut progress).await?;
            }
        }
        if !progress.skipped.is_empty() {
            return Err(Error::Skipped(progress.skipped));
        }
        for cluster in &self.left_out {
            eprintln!("warning: {cluster} still has the old file (--skip): run `signpost apply` as soon as you can");
        }
        if progress.awaits_helm {
            return Conclusion::StartPods.text();
        }
        self.conclusion.map_or(Ok(String::new()), Conclusion::text)
    }

    /// Returns the clusters that the plan changes, in the order of their first change.
    fn changed_clusters(&self) -> Vec<&Cluster> {
        let changes = self.steps.iter().filter(|step| !step.describe().is_empty());
        let mut clusters: Vec<&Cluster> = Vec::new();
        for cluster in changes.filter_map(Step::cluster) {
            if clusters.iter().all(|listed| listed.name() != cluster.name()) {
                clusters.push(cluster);
            }
        }
        clusters
    }

    /// Returns the lines for the steps in one cluster, or with `None` for the steps on this machine.
    fn describe_steps_in(&self, cluster: Option<&Label>) -> Vec<String> {
        let steps = self.steps.iter().filter(|step| step.cluster().map(Cluster::name) == cluster);
        let mut lines: Vec<String> = steps.flat_map(Step::describe).collect();
        // A removal updates the configuration file several times.
        lines.dedup();
        lines
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            if !self.skipped.is_empty() {
                // The error of the command lists the skipped clusters.
                return Ok(());
            }
            writeln!(f, "Nothing to change.")?;
        }
        for cluster in self.changed_clusters() {
            writeln!(f, "Cluster {} (context {}):", cluster.name(), cluster.choice.context)?;
            for line in self.describe_steps_in(Some(cluster.name())) {
                writeln!(f, "  {line}")?;
            }
        }
        for line in self.describe_steps_in(None).iter().chain(&self.notes) {
            writeln!(f, "{line}")?;
        }
        for skipped in &self.skipped {
            writeln!(f, "{skipped}")?;
        }
        Ok(())
    }
}

impl Progress {
    /// Omits the remaining steps of a cluster. The command goes on with the other clusters, and fails at its end.
    pub fn skip(&mut self, cluster: &Cluster, cause: Error) {
        self.skipped.push(SkippedCluster { name: cluster.name().clone(), cause });
    }

    fn has_skipped(&self, name: &Label) -> bool {
        self.skipped.iter().any(|skipped| skipped.name == *name)
    }
}

impl Conclusion {
    fn text(self) -> Result<String, Error> {
        let text = match self {
            Conclusion::CreateLoadBalancers => {
                "Next, create the load balancers with these commands, and then repeat this one.".to_owned()
            }
            Conclusion::StartPods => "Next, start the pods with these commands, and then repeat this one.".to_owned(),
            Conclusion::Delegate { config } => format!(
                "Done. Next, give the parent zone these records. `signpost diagnose{}` checks them.\n{}",
                config_option(&config),
                production::parent_records(&config)?.trim_end()
            ),
            Conclusion::Uninstall { commands } => format!(
                "Next, delete the records of these clusters in the parent zone. After their TTL and at least an hour,\n\
                 uninstall the releases, and then repeat this command:\n  {}",
                commands.join("\n  ")
            ),
            Conclusion::ReleasesRemoved { config } => {
                format!("Removed. {}, DNSSEC keys and the namespaces stay.", config.display())
            }
            Conclusion::Serve { config, examples } => {
                let option = config_option(&config);
                let mut text = format!(
                    "Done. The tokens do not expire; `signpost remove{option}` revokes them.\n\
                     Next, start or reload the server, and query it:\n  signpost serve{option}"
                );
                for name in examples {
                    text += &format!(
                        "\n  dig +noall +answer -p {} @{} {name}",
                        DEFAULT_LISTENER.port(),
                        DEFAULT_LISTENER.ip()
                    );
                }
                text
            }
            Conclusion::Publish { config } => format!(
                "Done. The tokens do not expire; `signpost remove{option}` revokes them.\n\
                 Next, install ExternalDNS as in docs/providers.md. Then review the names and publish them:\n  \
                 signpost publish --dry-run{option}\n  signpost publish{option}",
                option = config_option(&config)
            ),
            Conclusion::Reload { config } => {
                format!(
                    "Removed. If the server runs, apply the change with:\n  signpost reload{}",
                    config_option(&config)
                )
            }
            Conclusion::TokensRemoved => "Removed.".to_owned(),
        };
        Ok(format!("\n{text}\n"))
    }
}
