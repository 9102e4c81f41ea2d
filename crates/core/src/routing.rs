//! Selection and order of a service's backends for one client. Routing reads the table and writes no DNS
//! messages; `answer` encodes its results.
//!
//! A candidate is usually a cluster that has the service. Candidates that are equally preferred form a band. The band
//! decides whether a candidate is in the answer, and its SRV priority. Within a band, the order is a weighted random
//! one.
//!
//! 1. `view.rs` finds the candidates that the client can reach, and assigns bands by distance and health.
//! 2. The [ladder](crate::ladder) ranks their failures. `group.rs` keeps the active group, and `selection.rs` selects its best
//!    candidates. While load or a gradual drain moves clients, `moves.rs` replaces some of them.
//! 3. `addresses.rs`, `targets.rs`, `bindings.rs` or `alias.rs` orders the addresses, targets, address hints or host names
//!    of the selected candidates. `limits.rs` decides how many addresses an answer has. The order comes from `order.rs`,
//!    or from `affinity.rs` with session affinity.
//!
//! Steps 1 and 2 return an [`Omission`] for each candidate that they omit. `role.rs` collects these for explanations.
//! `uniform.rs` computes the same results in fewer steps for the fast path.
//!
//! Routing runs for each answer, so that a change of a whole cluster requires no change of its services' entries. It
//! allocates no memory: each worker stores intermediate results in its `Scratch`.
//!
//! Comments write names as `H.C.S.N.Z`: hostname of a pod, cluster, service, namespace, zone.

mod addresses;
mod affinity;
mod alias;
mod bindings;
mod candidate;
mod group;
mod limits;
mod moves;
mod order;
mod role;
mod selection;
mod targets;
mod uniform;
mod view;

pub(crate) use addresses::AddressSource;
pub(crate) use alias::TieBreaker;
pub(crate) use bindings::MAX_HINTS;
pub(crate) use candidate::VisibleCandidate;
pub use moves::ExpectedMove;
pub(crate) use moves::{LeftCluster, MoveScope};
pub use role::CandidateRole;
pub(crate) use role::CandidateRoles;
pub(crate) use selection::Selection;
pub use selection::{Band, Omission};
pub(crate) use targets::{RequestedPorts, SrvNumbers, TargetName, Targets};
pub(crate) use uniform::{EqualCandidates, RankedAddress, RankedGateways, UniformTargets};
pub(crate) use view::{Scratch, ServiceView};
