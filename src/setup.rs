//! First configuration from the user's kubeconfig: `signpost init`, `signpost kubeconfig`, and `signpost serve --zone`.
//!
//! | module | content |
//! |---|---|
//! | `selection` | zones and contexts in the options, and the configuration of a trial without a file |
//! | `cluster` | API server that the user's own credentials reach |
//! | `accounts` | service accounts, their tokens and kubeconfigs, and their removal |
//! | `survey` | region, addresses and host names that a cluster has |
//! | `text` | values and edits of the configuration file |
//! | `files` | paths of a setup, and changes of its files |
//! | `production` | instances in the clusters, which are peers: the default of `signpost init` |
//! | `record`, `plan` | server outside of the clusters, with tokens (`--local`): decisions of earlier runs, and changes |
//!
//! The tokens do not expire. A token that may renew itself would be no safer if it were stolen, and
//! would lock out an instance that was stopped for longer than its lifetime.
//!
//! Errors are complete sentences for the user, with the next step.

mod accounts;
mod cluster;
mod files;
mod plan;
mod production;
mod record;
pub mod rollover;
mod selection;
mod survey;
mod text;

pub use self::accounts::{Account, write_kubeconfig};
pub use self::cluster::Cluster;
pub use self::files::{is_local, own_credentials};
pub use self::plan::Plan;
pub use self::production::{Production, ProductionOptions};
pub use self::selection::{ContextChoice, ContextSelection};
