//! Knot DNS with the configuration of the benchmark `peers`, with and without its XDP mode.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use signpost_testkit::bench::queries::ExpectedAddresses;
use signpost_testkit::bench::server_data;

use crate::Result;
use crate::rig::peers;
use crate::rig::servers::{Server, ServerCommand};

/// Message of a kernel that does not offer the helper with which Knot's XDP program reserves room for a VLAN tag.
const NO_METADATA: &str = "cannot use helper bpf_xdp_adjust_meta";
/// BPF instruction that calls this helper.
const CALL_HELPER: [u8; 8] = [0x85, 0, 0, 0, 54, 0, 0, 0];
/// BPF instruction `r0 = 0`.
const NO_CALL: [u8; 8] = [0xb7, 0, 0, 0, 0, 0, 0, 0];

/// Starts Knot. With an interface, it uses XDP there.
///
/// If the kernel rejects Knot's XDP program because of [`NO_METADATA`], Knot gets a temporary copy of its library
/// without that call. The program ignores the result of the call and works without the room, because some drivers
/// have none. The change can only make Knot faster. The version of the server mentions it.
pub fn start(address: SocketAddr, interface: Option<&str>, core: usize) -> Result<Server> {
    let (program, version) = peers::find("knot")?;
    let start = |version: String, change_library: bool| {
        let prepare = |directory: &Path, address: SocketAddr| {
            fs::write(directory.join("zone"), server_data::zone_file())?;
            let mut arguments = [vec![program.display().to_string()], peers::knot(directory, address)?].concat();
            if let Some(interface) = interface {
                let mut config = File::options().append(true).open(directory.join("knot.conf"))?;
                writeln!(config, "xdp:\n  listen: {interface}@{}", address.port())?;
            }
            if change_library {
                copy_library_without_call(&program, directory)?;
                arguments.insert(0, format!("LD_LIBRARY_PATH={}", directory.display()));
            }
            Ok(arguments)
        };
        let program = Path::new("env");
        let addresses = ExpectedAddresses::All;
        Server::start_at(
            ServerCommand { name: "knot", version, program, addresses, prepare: &prepare },
            address,
            &[core],
        )
    };
    Ok(match start(version.clone(), false) {
        Err(error) if error.contains(NO_METADATA) => {
            start(format!("{version}, without its call of bpf_xdp_adjust_meta, which this kernel does not offer"), true)
        }
        started => started,
    }?)
}

fn copy_library_without_call(program: &Path, directory: &Path) -> io::Result<()> {
    let libraries = String::from_utf8_lossy(&Command::new("ldd").arg(program).output()?.stdout).into_owned();
    let path = libraries.split_whitespace().find(|word| word.contains("/libknot.so")).map(PathBuf::from);
    let path = path.ok_or_else(|| io::Error::other("ldd does not list libknot"))?;
    let mut library = fs::read(&path)?;
    let calls: Vec<usize> = (0..library.len()).filter(|at| library[*at..].starts_with(&CALL_HELPER)).collect();
    let [at] = calls[..] else {
        return Err(io::Error::other(format!("expected one call of the helper in libknot, found {}", calls.len())));
    };
    library[at..at + NO_CALL.len()].copy_from_slice(&NO_CALL);
    fs::write(directory.join(path.file_name().expect("the path ends with the library's name")), library)
}
