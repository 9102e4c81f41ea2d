//! Annotations `signpost.dev/...` of federated objects.

use std::collections::BTreeMap;

use selector::quote;
pub use selector::{ClusterRequirement, ClusterSelector};
use serde::{Deserialize, Serialize};
pub use spread::{ClusterSpread, Spread};

use crate::model::ClusterLabels;

mod selector;
mod spread;

/// Prefix of all annotations of Signpost.
const DOMAIN: &str = "signpost.dev/";
/// Annotation that selects an object's member clusters by names or by labels: see [`ClusterSelector`].
pub const CLUSTERS_ANNOTATION: &str = "signpost.dev/clusters";
/// Annotation with JSON weights and limits that divide a workload's replicas among clusters: see [`Spread`].
pub const SPREAD_ANNOTATION: &str = "signpost.dev/spread";
/// Reaction to the loss of a cluster: see [`OnClusterLoss`].
pub const ON_CLUSTER_LOSS_ANNOTATION: &str = "signpost.dev/on-cluster-loss";
/// Annotation that says whether deleting a federated object deletes or orphans its copies: see [`OnDelete`].
pub const ON_DELETE_ANNOTATION: &str = "signpost.dev/on-delete";
/// Annotation that allows taking over objects that already exist in member clusters: see [`Placement::adopt`].
pub const ADOPT_ANNOTATION: &str = "signpost.dev/adopt";
/// Annotation whose value `false` keeps an object in the federation API. On a Namespace, it applies to all objects in it.
pub const PROPAGATE_ANNOTATION: &str = "signpost.dev/propagate";
/// Annotation with which a user chooses the home of a Namespace: see [`Placement::order`].
pub const ORDER_ANNOTATION: &str = "signpost.dev/cluster-order";
/// Annotation with which a user accepts that state starts without its data: see [`Placement::start_empty`].
pub const START_EMPTY_ANNOTATION: &str = "signpost.dev/start-empty";
/// Annotation that the controller writes to a Namespace: see [`Placement::recorded_order`]. The copies have it too.
pub const RECORDED_ORDER_ANNOTATION: &str = "signpost.dev/recorded-order";
/// Annotation that the controller writes to stateful objects, and to Namespaces that adopt: see [`DataRecord`].
pub const RECORDED_DATA_ANNOTATION: &str = "signpost.dev/recorded-data";
/// Annotation that the controller writes to a Namespace: see [`Placement::settled_widths`].
pub const SETTLED_WIDTHS_ANNOTATION: &str = "signpost.dev/settled-widths";
/// Annotations that only the controller reads, and that are not copied to the members.
pub const PLACEMENT_ANNOTATIONS: [&str; 10] = [
    CLUSTERS_ANNOTATION,
    SPREAD_ANNOTATION,
    ON_CLUSTER_LOSS_ANNOTATION,
    ON_DELETE_ANNOTATION,
    ADOPT_ANNOTATION,
    PROPAGATE_ANNOTATION,
    ORDER_ANNOTATION,
    START_EMPTY_ANNOTATION,
    RECORDED_DATA_ANNOTATION,
    SETTLED_WIDTHS_ANNOTATION,
];

/// Where and how an object is propagated. A field that is `None` has the value of the object's Namespace.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Placement {
    /// `signpost.dev/clusters`. The default of a Namespace is all clusters.
    pub clusters: Option<ClusterSelector>,
    pub spread: Option<Spread>,
    pub on_cluster_loss: Option<OnClusterLoss>,
    pub on_delete: OnDelete,
    /// Value of `signpost.dev/adopt`: true if objects that already exist in member clusters are taken over.
    pub adopt: Option<bool>,
    /// True if the object stays in the federation API.
    pub is_local: bool,
    /// Clusters that the user prefers for a Namespace, the desired home first.
    pub order: Vec<String>,
    /// Clusters to which state may move without its data, and UIDs of lost copies that may be replaced by empty ones.
    pub start_empty: Vec<String>,
    /// All clusters of a Namespace in the order in which its objects use them. The first one is the namespace's home.
    pub recorded_order: Vec<String>,
    /// Number of clusters in which each workload of a Namespace has been ready for five minutes, by `KIND/NAME`.
    pub settled_widths: BTreeMap<String, usize>,
}

/// `signpost.dev/recorded-data`: the clusters that have the data of an object. It outlasts restarts and absent members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataRecord {
    /// UID of the federated object. A manifest that was exported from an earlier object has another one.
    pub uid: String,
    /// UID of the copy in each cluster; `None` until the copy [has data](crate::model::MemberObject::has_data).
    pub copies: BTreeMap<String, Option<String>>,
}

/// `signpost.dev/on-cluster-loss`: reaction to the loss of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnClusterLoss {
    /// Changes nothing; the remaining clusters have enough replicas.
    #[default]
    Keep,
    /// Leaves it to the autoscalers in the remaining clusters to add replicas. The controller keeps their replica counts.
    Autoscaled,
    /// Creates the lost replicas in other clusters.
    Replace,
}

/// `signpost.dev/on-delete`: what happens to member objects when the federated object is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnDelete {
    #[default]
    Delete,
    Orphan,
}

/// Invalid annotations. The message names each annotation, its problem and the valid values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AnnotationError(pub String);

impl Placement {
    /// Parses the names and values of an object's annotations.
    pub fn parse<'a>(annotations: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Placement, AnnotationError> {
        /// Maximum number of problems in the error message, which becomes part of a status condition.
        const MAX_PROBLEMS: usize = 10;
        let mut placement = Placement::default();
        let mut problems = Vec::new();
        for (name, value) in annotations {
            if let Err(problem) = placement.read(name, value) {
                problems.push(format!("{name}: {problem}"));
            }
        }
        problems.truncate(MAX_PROBLEMS);
        if problems.is_empty() { Ok(placement) } else { Err(AnnotationError(problems.join(". "))) }
    }

    /// Reads one annotation. Those of other programs are ignored.
    pub fn read(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            CLUSTERS_ANNOTATION => self.clusters = Some(ClusterSelector::parse(value)?),
            SPREAD_ANNOTATION => self.spread = Some(Spread::parse(value)?),
            ON_CLUSTER_LOSS_ANNOTATION => {
                let words = [
                    ("keep", OnClusterLoss::Keep),
                    ("autoscaled", OnClusterLoss::Autoscaled),
                    ("replace", OnClusterLoss::Replace),
                ];
                self.on_cluster_loss = Some(parse_word(value, &words)?);
            }
            ON_DELETE_ANNOTATION => {
                self.on_delete = parse_word(value, &[("delete", OnDelete::Delete), ("orphan", OnDelete::Orphan)])?;
            }
            ADOPT_ANNOTATION => self.adopt = Some(parse_word(value, &[("true", true), ("false", false)])?),
            PROPAGATE_ANNOTATION => self.is_local = parse_word(value, &[("true", false), ("false", true)])?,
            ORDER_ANNOTATION => self.order = parse_names(value)?,
            START_EMPTY_ANNOTATION => self.start_empty = parse_names(value)?,
            RECORDED_ORDER_ANNOTATION => self.recorded_order = parse_names(value)?,
            // It is read separately, because it must count even if another annotation is invalid.
            RECORDED_DATA_ANNOTATION => {}
            SETTLED_WIDTHS_ANNOTATION => {
                self.settled_widths = serde_json::from_str(value)
                    .map_err(|error| format!(r#"{error}; expected JSON such as {{"Deployment/web": 2}}"#))?;
            }
            _ => {
                if let Some(intended) = intended_annotation(name) {
                    return Err(format!("unknown annotation, did you mean {intended}?"));
                }
            }
        }
        Ok(())
    }

    /// Reports whether the object's own annotation `signpost.dev/clusters` allows this cluster.
    pub fn selects(&self, cluster: &str, labels: &ClusterLabels) -> bool {
        self.clusters.as_ref().is_none_or(|clusters| clusters.selects(cluster, labels))
    }

    /// Reports whether the object's own annotations select its clusters, instead of the layout of its namespace.
    pub fn is_explicit(&self) -> bool {
        self.clusters.is_some() || self.spread.is_some()
    }

    /// Returns the cluster names in `signpost.dev/clusters` and `signpost.dev/spread` that are not in `known`.
    pub fn unknown_clusters(&self, known: impl Fn(&str) -> bool) -> Vec<&str> {
        let selected = self.clusters.iter().flat_map(ClusterSelector::names);
        let mut unknown: Vec<&str> =
            selected.chain(self.spread.iter().flat_map(Spread::names)).filter(|name| !known(name)).collect();
        unknown.sort_unstable();
        unknown.dedup();
        unknown
    }
}

fn parse_names(value: &str) -> Result<Vec<String>, String> {
    match ClusterSelector::parse(value) {
        Ok(ClusterSelector::Names(names)) => Ok(names),
        Ok(_) | Err(_) => Err(format!("{} is invalid; expected names such as `a,b`", quote(value))),
    }
}

fn parse_word<T: Copy>(value: &str, words: &[(&str, T)]) -> Result<T, String> {
    if let Some((_, meaning)) = words.iter().find(|(word, _)| *word == value) {
        return Ok(*meaning);
    }
    let valid: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
    Err(format!("{} is invalid; valid values: {}", quote(value), valid.join(", ")))
}

/// Returns the placement annotation of which `unknown` is probably a misspelling. The DNS server's annotations also start
/// with `signpost.dev/`, but differ too much to match.
fn intended_annotation(unknown: &str) -> Option<&'static str> {
    let written = simplify(unknown.strip_prefix(DOMAIN)?);
    let candidates = PLACEMENT_ANNOTATIONS.into_iter().filter_map(|annotation| {
        let name = simplify(annotation.strip_prefix(DOMAIN)?);
        let distance = strsim::osa_distance(&written, &name);
        // A name with up to a third of its letters wrong counts as a typing error.
        (distance <= name.len() / 3).then_some((distance, annotation))
    });
    candidates.min().map(|(_, annotation)| annotation)
}

/// Returns a name in lower case and without separators, so that `onDelete` equals `on-delete`.
fn simplify(name: &str) -> String {
    name.to_ascii_lowercase().replace(['-', '_'], "")
}

#[cfg(test)]
mod tests;
