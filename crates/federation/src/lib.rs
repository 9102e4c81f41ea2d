//! The federation control plane: copies ordinary Kubernetes objects to all clusters of a federation.
//!
//! Users create objects of any kind in the federation API, which is a stock API server without nodes. The controller
//! creates equivalent objects in the member clusters, distributes replicas, and writes the combined status back.
//!
//! The modules, in the order in which data flows from the federation API to the members and back:
//!
//! | module | purpose |
//! |---|---|
//! | [`kind`] | kinds of objects, and the few that need special treatment |
//! | [`model`] | types that all modules share |
//! | [`annotations`] | parses the annotations of users |
//! | [`template`] | computes the object for the members from a federated object, and compares it with theirs |
//! | [`federated`] | objects of the federation API, with their annotations and templates |
//! | [`read`] | reads federated objects and their copies from JSON |
//! | [`planner`] | distributes replicas over clusters |
//! | [`layout`] | selects the clusters for the objects of a namespace |
//! | [`rollout`] | selects the clusters that may get a workload's new template |
//! | [`controller`] | decides which requests to send, as a state machine without I/O |
//! | [`report`] | combines the states of all clusters into the status of the federated object |
//! | [`request`] | requests to API servers and their results |
//! | [`runtime`] | watches API servers, sends the requests, elects the leader |

/// Evaluates to true if a test has enabled this deliberate defect, which the simulation must detect. Otherwise false.
#[cfg(test)]
macro_rules! defect {
    ($name:ident) => {
        $crate::defects::is_enabled($crate::defects::Defect::$name)
    };
}
#[cfg(not(test))]
macro_rules! defect {
    ($name:ident) => {
        false
    };
}

pub mod annotations;
pub mod controller;
#[cfg(test)]
mod defects;
pub mod federated;
pub mod kind;
pub mod layout;
pub mod model;
pub mod planner;
pub mod read;
pub mod report;
pub mod request;
pub mod rollout;
pub mod runtime;
#[cfg(test)]
mod simulation;
pub mod template;
