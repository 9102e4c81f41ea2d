//! I/O of the health checks: the prober and the writer of ballots. [`signpost_core::health`] decides what they do, and
//! the clusters' sources read the ballots.

mod ballot_writer;
mod prober;
mod tasks;

pub use self::ballot_writer::instance_name;
pub use self::tasks::{HealthTasks, random_number};
