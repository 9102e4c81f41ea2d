//! Data, load generators and measurements that several benchmarks use.

pub mod addresses;
pub mod baseline;
pub mod browsers;
pub mod client_networks;
pub mod large_federation;
pub mod options;
pub mod queries;
pub mod query_load;
pub mod server_data;
pub mod udp_burst;
pub mod usage;
