//! `signpost init`, `apply` and `remove`. Each command reads the clusters and returns a [`Plan`], which the user confirms
//! before it is carried out.
//!
//! | module | content |
//! |---|---|
//! | `options` | zones, contexts and other options of the commands |
//! | `production` | plans for pods in the clusters, which is the default |
//! | `local` | plans for a server outside of the clusters, which reads them with tokens (`init --local`) |
//! | `plan`, `step` | list of changes, its text and its execution |
//! | `survey`, `claims` | regions, addresses and host names that the clusters have, and the settings that follow from them |
//! | `cluster`, `object` | requests to an API server with the user's own credentials |
//! | `accounts`, `tokens` | service accounts, their tokens and kubeconfigs (also `signpost kubeconfig`) |
//! | `files`, `zone_keys` | paths of a setup, and changes of its files |
//! | `text`, `yaml_list` | values and edits of the configuration file |
//! | `trial` | configuration of `signpost serve --zone`, which needs no setup |
//! | `rollover` | replacement of a DNSSEC key (`signpost keys rollover`) |

mod accounts;
mod claims;
mod cluster;
mod error;
mod files;
mod local;
mod object;
mod options;
mod plan;
mod production;
pub mod rollover;
mod step;
mod survey;
mod text;
mod tokens;
mod trial;
mod yaml_list;
mod zone_keys;

use std::path::Path;

use signpost_core::model::Label;
use signpost_core::settings::ClusterSource;

pub use self::accounts::Account;
pub use self::cluster::Cluster;
pub use self::error::Error;
use self::error::UsageError;
use self::files::Paths;
use self::local::Record;
pub use self::options::{ContextChoice, ContextSelection, HelmOptions, InitOptions, ZoneSelection};
pub use self::plan::Plan;
pub use self::tokens::write_kubeconfig;
pub use self::trial::trial_config;

/// Plans a new setup with the configuration file `config`, or adds clusters to an existing one.
pub async fn plan_init(config: &Path, options: &InitOptions) -> Result<Plan, Error> {
    let paths = Paths::beside(config);
    if !options.local && options.publish.is_none() && !paths.has_local_setup() {
        return production::plan_init(paths, options).await;
    }
    if options.image.is_some() || options.locations.is_some() || !options.helm.is_empty() {
        return Err(UsageError::HelmOptionInLocalSetup.into());
    }
    local::plan_init(paths, options).await
}

/// Plans the changes that make the clusters of an existing setup match the file `config` and this program.
pub async fn plan_apply(config: &Path, contexts: &ContextSelection, helm: &HelmOptions) -> Result<Plan, Error> {
    let paths = Paths::beside(config);
    if !paths.has_local_setup() {
        return production::plan_apply(paths, contexts, helm).await;
    }
    if !helm.is_empty() {
        return Err(UsageError::HelmOptionInLocalSetup.into());
    }
    local::plan_apply(paths, contexts).await
}

/// Plans the removal of the clusters in `contexts`. Without any, all clusters are removed.
pub async fn plan_removal(config: &Path, contexts: &ContextSelection, helm: &HelmOptions) -> Result<Plan, Error> {
    let paths = Paths::beside(config);
    if paths.has_local_setup() {
        if !helm.is_empty() {
            return Err(UsageError::HelmOptionInLocalSetup.into());
        }
        local::plan_removal(paths, contexts).await
    } else if production::has_chart_section(config) {
        production::plan_removal(paths, contexts, helm).await
    } else if !helm.is_empty() {
        Err(UsageError::NoSetup { config: paths.config }.into())
    } else {
        local::plan_removal_of_leftovers(&paths, contexts).await
    }
}

/// Returns the user's own kubeconfig and context with which `signpost init` has set up a cluster of the file `config`.
pub fn own_credentials(config: &Path, cluster: &Label) -> Option<ClusterSource> {
    let paths = Paths::beside(config);
    let mut contexts = Record::read(&paths).ok()?.map(|record| record.contexts()).unwrap_or_default();
    contexts.extend(paths.read_contexts().ok()?);
    contexts.iter().find(|choice| choice.name == *cluster).map(ContextChoice::source)
}
