//! State of the control plane.

pub mod directives;
