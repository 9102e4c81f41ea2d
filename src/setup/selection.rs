//! Zones and contexts that the user selects with options.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use signpost_core::dns::names::Name;
use signpost_core::model::Label;
use signpost_core::settings::ClusterSource;
use signpost_core::settings::values::zone_name;

use crate::config::{ConfigOrigin, parse_path, shell_word};

/// Ranges in which load balancers of test clusters have their addresses (RFC 1918, RFC 6598, RFC 4193).
const PRIVATE_RANGES: [&str; 5] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"];

// Options of `signpost init` and `signpost serve`. clap would show a documentation comment in the help.
#[derive(Debug, Default, clap::Args)]
pub struct ContextSelection {
    /// Zone for the Services of type LoadBalancer, which get the names SERVICE.NAMESPACE.ZONE.
    #[arg(long = "zone", value_name = "ZONE", value_parser = zone_name)]
    pub(super) zones: Vec<Name>,
    /// Domain of the host names of Ingresses and routes, such as example.com. Can be repeated.
    #[arg(long, value_name = "DOMAIN", value_parser = zone_name)]
    pub(super) hosts: Vec<Name>,
    /// Context of your kubeconfig. Repeat it for each cluster. NAME is the cluster's name in Signpost; by default it
    /// follows from the context.
    #[arg(long = "context", value_name = "[NAME=]CONTEXT", value_parser = ContextChoice::parse)]
    pub(super) contexts: Vec<ContextChoice>,
    /// Your kubeconfig. Default: as for kubectl.
    #[arg(long, value_name = "FILE", value_parser = parse_path)]
    pub(super) kubeconfig: Option<PathBuf>,
}

impl ContextSelection {
    pub fn is_empty(&self) -> bool {
        self.zones.is_empty() && self.hosts.is_empty() && self.contexts.is_empty() && self.kubeconfig.is_none()
    }

    /// Checks that the options suffice for a new configuration.
    pub(super) fn check_complete(&self) -> Result<(), String> {
        if self.contexts.is_empty() || self.zones.is_empty() && self.hosts.is_empty() {
            let example = "--zone fed.example.com --context berlin --context oregon";
            return Err(format!("a zone and at least one context of your kubeconfig are needed, as in: {example}"));
        }
        match self.hosts.iter().find(|zone| self.zones.contains(zone)) {
            Some(zone) => Err(format!("--zone and --hosts are both {zone}: use a zone such as fed.{zone} for --zone")),
            None => self.check_distinct(),
        }
    }

    /// Checks that each cluster has a context and a name of its own.
    pub(super) fn check_distinct(&self) -> Result<(), String> {
        for (count, ContextChoice { name, context, .. }) in self.contexts.iter().enumerate() {
            match self.contexts[..count].iter().find(|other| other.name == *name || other.context == *context) {
                None => {}
                Some(other) if other.context == *context => {
                    return Err(format!("the context {context} is given twice: remove one --context"));
                }
                Some(ContextChoice { context: other, .. }) => {
                    return Err(format!(
                        "the contexts {other} and {context} both give the cluster name {name}: choose another name with \
                         --context NAME={context}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the clusters that a run concerns: those in the options, or else all that are known. A known context keeps its
    /// name and its kubeconfig, unless the options give others.
    pub(super) fn choose(&self, known: &[ContextChoice]) -> Result<Vec<ContextChoice>, String> {
        self.check_distinct()?;
        let given = self.kubeconfig.as_ref().map(|file| std::path::absolute(file).unwrap_or_else(|_| file.clone()));
        let complete = |choice: &ContextChoice| {
            let has_own_name = choice.name != ContextChoice::named_after(&choice.context).name;
            let same = known.iter().find(|known| {
                let is_same_file = given.is_none() || known.kubeconfig == given;
                known.context == choice.context && is_same_file && (!has_own_name || known.name == choice.name)
            });
            same.cloned().unwrap_or_else(|| ContextChoice { kubeconfig: given.clone(), ..choice.clone() })
        };
        Ok(match (&self.contexts[..], &given) {
            ([], None) => known.to_vec(),
            ([], Some(_)) => {
                known.iter().map(|choice| ContextChoice { kubeconfig: given.clone(), ..choice.clone() }).collect()
            }
            (contexts, _) => contexts.iter().map(complete).collect(),
        })
    }

    /// Returns the configuration of a trial. Only this machine reaches its listener, so it hides no address and no host name.
    pub fn trial(&self) -> Result<ConfigOrigin, String> {
        self.check_complete()?;
        let hosts = self.hosts.iter().map(Name::to_string);
        let hosts = hosts
            .map(|zone| json!({"name": zone, "schema": "hosts", "claims": [{"suffix": zone, "namespaces": "all"}]}));
        let zones: Vec<Value> = self.zones.iter().map(|zone| json!({"name": zone.to_string()})).chain(hosts).collect();
        let cluster = |ContextChoice { name, context, .. }: &ContextChoice| {
            let kubeconfig =
                json!({"file": self.kubeconfig.as_ref().map(|file| file.to_string_lossy()), "context": context});
            json!({"name": name.as_str(), "kubeconfig": kubeconfig, "ingressCidrs": PRIVATE_RANGES})
        };
        let clusters: Vec<Value> = self.contexts.iter().map(cluster).collect();
        Ok(ConfigOrigin::Options(json!({"zones": zones, "clusters": clusters, "location": {"places": []}}).to_string()))
    }
}

/// Context of the user's kubeconfig, and the name that its cluster gets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContextChoice {
    pub name: Label,
    pub context: String,
    /// Kubeconfig with the context; `None`: the one that kubectl uses.
    pub kubeconfig: Option<PathBuf>,
}

impl ContextChoice {
    fn parse(text: &str) -> Result<ContextChoice, String> {
        let Some((name, context)) = text.split_once('=') else { return Ok(ContextChoice::named_after(text)) };
        let name = Label::parse(name).map_err(|error| error.to_string())?;
        Ok(ContextChoice { name, ..ContextChoice::named_after(context) })
    }

    /// Derives the cluster's name, which is a DNS label, from the forms of contexts that kubeadm and the clouds write.
    pub fn named_after(context: &str) -> ContextChoice {
        let name = context.rsplit(['/', '@']).next().unwrap_or(context);
        let name = match name {
            _ if name.starts_with("gke_") => name.rsplit('_').next(),
            _ if name.ends_with(".eksctl.io") => name.split('.').next(),
            _ => Some(name),
        };
        let to_label = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
        let name: String = name.unwrap_or_default().chars().map(to_label).take(63).collect();
        let name = Label::parse(name.trim_matches('-')).unwrap_or_else(|_| Label::from_valid(b"cluster"));
        ContextChoice { name, context: context.to_owned(), kubeconfig: None }
    }

    pub(super) fn source(&self) -> ClusterSource {
        ClusterSource::Kubeconfig { file: self.kubeconfig.clone(), context: Some(self.context.clone()) }
    }

    /// Returns the options with which a printed command selects the context. `option` is the program's name for
    /// `--context`.
    pub(super) fn options(&self, option: &str) -> String {
        let file = self.kubeconfig.as_ref().map(|file| format!("--kubeconfig {} ", shell_word(file.display())));
        format!("{}{option} {}", file.unwrap_or_default(), shell_word(&self.context))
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

    #[test]
    fn a_trial_needs_a_zone_and_distinct_clusters() {
        let trial = |zone: &str, contexts: &[&str]| {
            let contexts = contexts.iter().map(|text| ContextChoice::parse(text).unwrap()).collect();
            let zones = vec![zone_name(zone).unwrap()];
            let hosts = vec![zone_name("example.com").unwrap()];
            ContextSelection { zones, hosts, contexts, kubeconfig: None }.trial()
        };
        let config = trial("fed.example.com", &["a", "x@b"]).unwrap().load().unwrap();
        assert_eq!((config.zones.len(), config.listeners[0].address.to_string().as_str()), (2, "127.0.0.1:8053"));
        for (zone, contexts, expected) in [
            ("a.example", &[][..], "at least one context"),
            ("example.com", &["a"], "use a zone such as fed.example.com."),
            ("a.example", &["a", "b=a"], "the context a is given twice"),
            ("a.example", &["x@a", "y@a"], "--context NAME=y@a"),
        ] {
            let error = trial(zone, contexts).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
