//! Tests of the path from published services to answers, without sockets.

mod basics;
mod concurrency;
mod federations;
mod hosts;
mod load;
mod location;
mod packets;
mod properties;
mod service_records;
mod session_affinity;
mod static_data;
mod traffic_order;
mod unhealthy_addresses;

/// Returns the number of random cases of a property test: `full` with `--release`, and an eighth in `cargo test`.
fn cases(full: u32) -> u32 {
    if cfg!(debug_assertions) { full.div_ceil(8) } else { full }
}
