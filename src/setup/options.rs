//! Options of `signpost init`, `apply`, `remove` and `serve`.
//!
//! The types have plain comments, because clap would show a documentation comment in the help.

use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use signpost_core::dns::names::Name;
use signpost_core::model::{Label, LabelError};
use signpost_core::settings::ClusterSource;
use signpost_core::settings::values::zone_name;

use super::error::UsageError;
use crate::config::{parse_path, shell_word};

#[derive(Debug, clap::Args)]
pub struct InitOptions {
    #[command(flatten)]
    pub(super) zones: ZoneSelection,
    #[command(flatten)]
    pub(super) contexts: ContextSelection,
    /// Sign the zones with DNSSEC, and create their keys.
    #[arg(long)]
    pub(super) dnssec: bool,
    /// Image of Signpost in a registry that the clusters reach. The first run needs it.
    #[arg(long, value_name = "REPOSITORY[:TAG]")]
    pub(super) image: Option<String>,
    /// URL of the database with the locations of clients. Default: DB-IP City Lite.
    #[arg(long, value_name = "URL")]
    pub(super) locations: Option<String>,
    #[command(flatten)]
    pub(super) helm: HelmOptions,
    /// Install no pods. Prepare a server on this machine, which reads each cluster with a token that does not expire.
    #[arg(long, conflicts_with_all = ["image", "locations", "print", "skip"])]
    pub(super) local: bool,
    /// Public address of such a server, for the NS records. Repeat it for each server.
    #[arg(long = "name-server", value_name = "ADDRESS", requires = "local")]
    pub(super) name_servers: Vec<IpAddr>,
    /// Publish the names at a DNS provider instead of delegating the zones. CONTEXT is the cluster in which ExternalDNS runs.
    /// Implies --local.
    #[arg(long, value_name = "CONTEXT", conflicts_with_all = ["image", "locations", "print", "skip", "name_servers", "dnssec"])]
    pub(super) publish: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct HelmOptions {
    /// Print the Helm commands instead of running them.
    #[arg(long)]
    pub(super) print: bool,
    /// Leave this cluster as it is, for example if its upgrade keeps failing. Can be repeated.
    #[arg(long, value_name = "CLUSTER", value_parser = Label::parse)]
    pub(super) skip: Vec<Label>,
}

#[derive(Debug, Default, clap::Args)]
pub struct ZoneSelection {
    /// Zone for the Services of type LoadBalancer, which get the names SERVICE.NAMESPACE.ZONE.
    #[arg(long = "zone", value_name = "ZONE", value_parser = zone_name)]
    pub(super) services: Vec<Name>,
    /// Domain of the host names of Ingresses and routes, such as example.com. Can be repeated.
    #[arg(long, value_name = "DOMAIN", value_parser = zone_name)]
    pub(super) hosts: Vec<Name>,
}

#[derive(Debug, clap::Args)]
pub struct ContextSelection {
    /// Context of your kubeconfig. Repeat it for each cluster. NAME is the cluster's name in Signpost; by default it
    /// follows from the context.
    #[arg(long = "context", value_name = "[NAME=]CONTEXT", value_parser = ContextChoice::parse)]
    pub(super) named: Vec<ContextChoice>,
    /// Your kubeconfig. Default: as for kubectl.
    #[arg(long, value_name = "FILE", value_parser = parse_path)]
    pub(super) kubeconfig: Option<PathBuf>,
}

/// Context of the user's kubeconfig, and the name that its cluster gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContextChoice {
    pub name: Label,
    pub context: String,
    /// Kubeconfig with the context; `None`: the one that kubectl uses.
    pub kubeconfig: Option<PathBuf>,
}

/// Checks that the options suffice for a new configuration.
pub(super) fn check_complete(zones: &ZoneSelection, contexts: &ContextSelection) -> Result<(), UsageError> {
    if zones.is_empty() || contexts.named.is_empty() {
        return Err(UsageError::NoZoneOrContext);
    }
    if let Some(zone) = zones.hosts.iter().find(|zone| zones.services.contains(zone)) {
        return Err(UsageError::ZoneTwice { zone: zone.clone() });
    }
    contexts.check_distinct()
}

impl HelmOptions {
    pub(super) fn is_empty(&self) -> bool {
        !self.print && self.skip.is_empty()
    }
}

impl ZoneSelection {
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.hosts.is_empty()
    }
}

impl ContextSelection {
    pub fn is_empty(&self) -> bool {
        self.named.is_empty() && self.kubeconfig.is_none()
    }

    /// Checks that each cluster has a context and a name of its own.
    fn check_distinct(&self) -> Result<(), UsageError> {
        for (position, choice) in self.named.iter().enumerate() {
            for earlier in &self.named[..position] {
                if earlier.context == choice.context {
                    return Err(UsageError::ContextTwice { context: choice.context.clone() });
                }
                if earlier.name == choice.name {
                    return Err(UsageError::NameTwice {
                        first: earlier.context.clone(),
                        second: choice.context.clone(),
                        name: choice.name.clone(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Returns the clusters that `--context` names. Without that option, returns all clusters that are `known` from earlier
    /// runs. `--kubeconfig` applies to all returned clusters.
    pub(super) fn choose(&self, known: &[ContextChoice]) -> Result<Vec<ContextChoice>, UsageError> {
        self.check_distinct()?;
        if !self.named.is_empty() {
            return Ok(self.named.iter().map(|choice| self.complete(choice, known)).collect());
        }
        let mut all = known.to_vec();
        if self.kubeconfig.is_some() {
            for choice in &mut all {
                choice.kubeconfig = self.absolute_kubeconfig();
            }
        }
        Ok(all)
    }

    /// Adds the kubeconfig to the value of one `--context`. A context that is `known` from an earlier run keeps its cluster
    /// name and its kubeconfig, unless the options give others.
    fn complete(&self, choice: &ContextChoice, known: &[ContextChoice]) -> ContextChoice {
        let kubeconfig = self.absolute_kubeconfig();
        let has_default_name = choice.name == ContextChoice::named_after(&choice.context).name;
        for earlier in known {
            let file_matches = kubeconfig.is_none() || earlier.kubeconfig == kubeconfig;
            let name_matches = has_default_name || earlier.name == choice.name;
            if earlier.context == choice.context && file_matches && name_matches {
                return earlier.clone();
            }
        }
        ContextChoice { kubeconfig, ..choice.clone() }
    }

    /// Returns the path in `--kubeconfig` in a form that later commands can use from any directory.
    pub(super) fn absolute_kubeconfig(&self) -> Option<PathBuf> {
        let file = self.kubeconfig.as_ref()?;
        Some(std::path::absolute(file).unwrap_or_else(|_| file.clone()))
    }
}

impl ContextChoice {
    /// Parses `CONTEXT` or `NAME=CONTEXT`.
    pub(super) fn parse(text: &str) -> Result<ContextChoice, LabelError> {
        match text.split_once('=') {
            Some((name, context)) => {
                Ok(ContextChoice { name: Label::parse(name)?, context: context.to_owned(), kubeconfig: None })
            }
            None => Ok(ContextChoice::named_after(text)),
        }
    }

    /// Selects a context in kubectl's kubeconfig, and derives the cluster's name from it.
    pub fn named_after(context: &str) -> ContextChoice {
        let name: String = cluster_in_context(context)
            .chars()
            .map(|character| if character.is_ascii_alphanumeric() { character.to_ascii_lowercase() } else { '-' })
            .take(63)
            .collect();
        let name = Label::parse(name.trim_matches('-')).unwrap_or_else(|_| Label::from_valid(b"cluster"));
        ContextChoice { name, context: context.to_owned(), kubeconfig: None }
    }

    pub(super) fn source(&self) -> ClusterSource {
        ClusterSource::Kubeconfig { file: self.kubeconfig.clone(), context: Some(self.context.clone()) }
    }

    /// Returns the start of a kubectl command for this context, quoted for a shell.
    pub(super) fn kubectl(&self) -> String {
        self.command("kubectl", "--context")
    }

    /// Returns the start of a Helm command for this context, quoted for a shell.
    pub(super) fn helm(&self) -> String {
        self.command("helm", "--kube-context")
    }

    fn command(&self, program: &str, context_option: &str) -> String {
        let context = shell_word(&self.context);
        match &self.kubeconfig {
            Some(file) => format!("{program} --kubeconfig {} {context_option} {context}", shell_word(file.display())),
            None => format!("{program} {context_option} {context}"),
        }
    }
}

/// Removes the user, project and region that kubeadm and the clouds put into the names of contexts. For example,
/// `gke_shop_europe-west10-a_berlin` and `kubernetes-admin@berlin` both give `berlin`.
fn cluster_in_context(context: &str) -> &str {
    let name = context.rsplit(['/', '@']).next().unwrap_or(context);
    if name.starts_with("gke_") {
        name.rsplit('_').next().unwrap_or(name)
    } else if name.ends_with(".eksctl.io") {
        name.split('.').next().unwrap_or(name)
    } else {
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_named_after_its_context() {
        for (text, name) in [
            ("kind-berlin", "kind-berlin"),
            ("arn:aws:eks:eu-west-1:123456789012:cluster/berlin", "berlin"),
            ("ada@berlin.eu-west-1.eksctl.io", "berlin"),
            ("gke_shop_europe-west10-a_berlin", "berlin"),
            ("kubernetes-admin@berlin", "berlin"),
            ("Berlin_Prod.", "berlin-prod"),
            ("berlin=gke_shop_europe-west10_prod", "berlin"),
            ("@", "cluster"),
        ] {
            assert_eq!(ContextChoice::parse(text).unwrap().name.as_str(), name, "{text}");
        }
    }
}
