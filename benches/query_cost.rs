//! CPU time of Signpost per query over UDP, compared with an echo server that has the same worker loop.
//!
//! Run `cargo bench --bench query_cost`; add `-- --help` for the options. The benchmark `peers` makes the
//! same measurement with other name servers.
//!
//! The column `ratio` is the CPU time per answer divided by that of the echo server. A ratio of 1.05 means
//! that parsing and answering add 5 % to the time for receiving and sending. Compare ratios, because absolute
//! times depend on the machine.
//!
//! For the cost of DNS cookies, use `--mix EDNS,cookie,server-cookie` and divide the ratios by that of `EDNS`.

mod rig;

fn main() -> std::process::ExitCode {
    rig::main("query_cost", &["signpost"], &rig::Mix::ALL)
}
