//! DNS over UDP. Worker threads receive queries, write each answer over its query, and send the answers.
//!
//! This module only moves datagrams through sockets. [`datagram`](super::datagram) answers them.

mod linux;

pub use self::linux::*;
