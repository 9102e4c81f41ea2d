//! Answers through AF_XDP, on veth pairs. These tests need root.
//!
//! `tests/system/cases/xdp.rs` runs the cases of `tests/cases/` on the same paths.

mod diagnose;
mod limits;
mod load;
mod mutations;
mod packets;
mod server;
mod transitions;
