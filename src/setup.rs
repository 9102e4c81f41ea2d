//! First configuration from the user's kubeconfig: `signpost init`, `signpost kubeconfig`, and `signpost serve --zone`.
//!
//! | module | content |
//! |---|---|
//! | `selection` | zones and contexts in the options, and the configuration of a trial without a file |
//! | `cluster` | API server that the user's own credentials reach |
//! | `accounts` | service accounts, their tokens and kubeconfigs, and their removal |
//! | `survey` | region, addresses and host names that a cluster has |
//! | `record` | decisions of earlier runs, and the text of the files that follow from them |
//! | `files` | paths of a setup, and changes of its files |
//! | `next_steps` | commands and records that `signpost init` prints at its end |
//! | `plan` | changes that a run makes |
//!
//! The tokens of `signpost init` do not expire. A token that may renew itself would be no safer if it were stolen, and
//! would lock out an instance that was stopped for longer than its lifetime.
//!
//! Errors are complete sentences for the user, with the next step.

mod accounts;
mod cluster;
mod files;
mod next_steps;
mod plan;
mod record;
pub mod rollover;
mod selection;
mod survey;

pub use self::accounts::{Account, write_kubeconfig};
pub use self::cluster::Cluster;
pub use self::files::own_credentials;
pub use self::plan::Plan;
pub use self::selection::{ContextChoice, ContextSelection};
