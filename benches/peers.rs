//! CPU time per query over UDP of Signpost and of other authoritative name servers. All servers have the same
//! data, the same queries and one core, and take turns every 0.1 s. `--tcp` measures TCP, TLS and HTTPS instead.
//!
//! Run `cargo bench --bench peers`; add `-- --help` for the options. Servers that are not installed are
//! skipped, with a note that names the package.
//!
//! The column `ratio` is the CPU time per answer divided by that of an echo server, which only needs the
//! kernel and Signpost's worker loop. Compare ratios, because absolute times depend on the machine.

mod rig;

use rig::Mix;
use signpost_testkit::bench::browsers::Gateways;

fn main() -> std::process::ExitCode {
    let servers = ["signpost", "gdnsd", "nsd", "knot", "bind", "pdns", "coredns"];
    let browser = Mix::Browser(Gateways::DualStack);
    rig::main("peers", &servers, &[Mix::Mixed, Mix::A, Mix::NxDomain, Mix::Edns, Mix::Cookie, Mix::Case, browser])
}
