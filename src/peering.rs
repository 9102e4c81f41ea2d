//! Server for peers: keeps a reduced copy of this instance's own cluster, and streams it to the instances of other clusters.
//! [`source::peer`](crate::source::peer) is the other end, and docs/reference/peers.md has the rules.
//!
//! The own cluster is the one in which this instance runs. A reader is an instance in another cluster that receives a
//! stream. The stream consists of lines, each one JSON object, which are compressed in blocks. A ballot has the probe
//! results that an instance writes to its Lease.
//!
//! | module | content |
//! |---|---|
//! | `progress` | decision whether the own cluster is known well enough to serve it |
//! | `copy` | encoded objects, and the queues of their changes |
//! | `stream` | order of lists, changes, ballots and heartbeats for one reader |
//! | `server` | connections, their keys and their limits |

mod autoscalers;
mod copy;
mod progress;
mod server;
mod stream;

pub use self::copy::{ClusterCopy, CopyWriter};
pub use self::progress::SourceProgress;
pub use self::server::PeerServer;
pub use self::stream::{StreamEnd, Subscription};
