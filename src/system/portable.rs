//! Replacements for the features of Linux. The module `linux` describes what the items are for.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use rustix::time::ClockId;
use signpost_core::metrics::Scrape;
use signpost_core::settings::Listener;
use socket2::{SockRef, Socket};

use super::ProcessFacts;

pub const IS_LINUX: bool = false;
pub const FAST_CLOCK: ClockId = ClockId::Realtime;
/// `OPEN_MAX` of macOS. Higher limits can be refused or have no effect, although the hard limit is infinite.
pub const MAX_OPEN_FILES: u64 = 10_240;
pub const LOW_PORT_PRIVILEGE: &str = "the privilege of root";

/// Returns 0, because there is no portable way to find the core.
pub fn current_core() -> usize {
    0
}

/// Does nothing, because nice(3) would lower the priority of the whole process.
pub fn lower_thread_priority(_niceness: i32) {}

/// Fails, because macOS cannot read SO_ACCEPTCONN. Only the sockets of systemd need this check.
pub fn is_listening(_socket: &Socket) -> io::Result<bool> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Does nothing, so the system's own limit for retransmissions applies.
pub fn set_acknowledgement_timeout(_socket: SockRef<'_>, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// Does nothing, so the child outlives a signal to this process alone. Ctrl-C in a terminal ends both.
pub fn end_with_parent(_command: &mut Command) {}

/// Asks ps(1), which also sees the processes of other users. Returns `None` if there is no such process.
pub fn process_facts(id: u32) -> Option<ProcessFacts> {
    let mut ps = Command::new("/bin/ps");
    ps.args(["-o", "lstart=", "-o", "ucomm=", "-p", &id.to_string()]);
    // The server and the command that compares the time may have different settings.
    ps.env_clear().env("LC_ALL", "C").env("TZ", "UTC0");
    parse_ps_line(&String::from_utf8_lossy(&ps.output().ok()?.stdout))
}

/// Parses a line such as `Tue Mar  3 09:30:00 2026     signpost`.
fn parse_ps_line(line: &str) -> Option<ProcessFacts> {
    const WORDS_OF_TIME: usize = 5;
    let words: Vec<&str> = line.split_whitespace().collect();
    let (started, name) = words.split_at_checked(WORDS_OF_TIME)?;
    Some(ProcessFacts { name: name.join(" "), started: started.join(" ") })
}

/// Reads the name servers in `/etc/resolv.conf`. The reader of hickory for macOS fails if any name server has a scoped
/// address such as `fe80::1%en0`, which many routers announce.
pub fn read_resolver_config() -> io::Result<(ResolverConfig, ResolverOpts)> {
    let servers = parse_name_servers(&fs::read_to_string("/etc/resolv.conf")?);
    if servers.is_empty() {
        return Err(io::Error::other("/etc/resolv.conf has no usable name server"));
    }
    Ok((ResolverConfig::from_name_servers(servers), ResolverOpts::default()))
}

/// Returns the name servers in the text of a resolv.conf(5), without those that have a scope.
fn parse_name_servers(text: &str) -> Vec<NameServerConfig> {
    let mut servers = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        if words.next() == Some("nameserver")
            && let Some(Ok(address)) = words.next().map(str::parse)
        {
            servers.push(NameServerConfig::udp_and_tcp(address));
        }
    }
    servers
}

/// Service that does nothing. The daemon refuses listeners with `xdp` before they get here.
pub struct XdpService;

impl XdpService {
    pub fn start<Host>(_host: Host) -> io::Result<XdpService> {
        Ok(XdpService)
    }

    pub fn configure(&self, _listeners: &[Listener]) {}

    pub fn suspend(&self, _addresses: Vec<SocketAddr>) {}

    pub fn stop(&mut self) {}
}

/// Metrics of an interface with XDP. The type has no values, because there is no such interface.
pub enum XdpMetrics {}

impl XdpMetrics {
    pub fn write(&self, _scrape: &mut Scrape) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_ps_has_the_start_and_the_name() {
        let expected = ProcessFacts { name: "signpost 2".to_owned(), started: "Tue Mar 3 09:30:00 2026".to_owned() };
        assert_eq!(parse_ps_line("Tue Mar  3 09:30:00 2026     signpost 2      \n"), Some(expected));
        assert_eq!(parse_ps_line(""), None);
    }

    #[test]
    fn a_scoped_name_server_does_not_hide_the_others() {
        let text = "# nameserver 192.0.2.9\nsearch lan\nnameserver fe80::1%en0\nnameserver 192.0.2.1\nnameserver ::1\n";
        let addresses: Vec<String> = parse_name_servers(text).iter().map(|server| server.ip.to_string()).collect();
        assert_eq!(addresses, ["192.0.2.1", "::1"]);
    }
}
