//! Queries with the program `dig`, and its parsed output. Tests that need no real client use [`crate::client`].

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use crate::namespace::NetworkNamespace;
use crate::process::command_in;

/// Attempts for one query. See [`Dig::query`].
const ATTEMPTS: usize = 3;

/// Server to query, and the options of `dig`.
#[derive(Clone)]
pub struct Dig<'a> {
    server: SocketAddr,
    options: Vec<String>,
    namespace: Option<&'a NetworkNamespace>,
}

/// Response in the text form of `dig`. Records have single spaces between their fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reply {
    pub status: String,
    pub flags: Vec<String>,
    /// Codes of extended DNS errors (RFC 8914).
    pub extended_errors: Vec<u16>,
    /// Client and server cookie in hexadecimal digits, and the result of dig's check, as in `0102 (good)`.
    pub cookie: Option<String>,
    pub answer: Vec<String>,
    pub authority: Vec<String>,
    pub additional: Vec<String>,
}

/// Returns the third octets of IPv4 addresses, which identify clusters in tests. IPv6 addresses give 0.
pub fn third_octets(addresses: &[IpAddr]) -> BTreeSet<u8> {
    let third = |address: &IpAddr| match address {
        IpAddr::V4(a) => a.octets()[2],
        IpAddr::V6(_) => 0,
    };
    addresses.iter().map(third).collect()
}

impl<'a> Dig<'a> {
    pub fn at(server: SocketAddr) -> Dig<'a> {
        // A single attempt, so that tests detect lost answers. 5 s are enough on a loaded machine.
        let options = ["+tries=1", "+time=5", "+nocookie"].map(String::from).to_vec();
        Dig { server, options, namespace: None }
    }

    pub fn in_namespace(namespace: &'a NetworkNamespace, server: SocketAddr) -> Dig<'a> {
        Dig { namespace: Some(namespace), ..Dig::at(server) }
    }

    /// Adds an option of `dig`, such as `+tcp`.
    pub fn with(mut self, option: &str) -> Dig<'a> {
        self.options.push(option.to_string());
        self
    }

    /// Sends a query and returns the reply. `rtype` is a record type, such as `AAAA`.
    ///
    /// `dig` opens its socket with SO_REUSEPORT, like the servers do. On the loopback interface, it gets the
    /// server's own port in about one of 10,000 queries, and reads its own query as the answer. This function
    /// repeats such queries, which it recognizes by the missing flag `qr`.
    pub fn query(&self, name: &str, rtype: &str) -> Result<Reply, String> {
        for _ in 0..ATTEMPTS {
            let reply = self.query_once(name, rtype)?;
            if reply.flags.iter().any(|flag| flag == "qr") {
                return Ok(reply);
            }
        }
        Err(format!("{name} {rtype}: dig received its own query {ATTEMPTS} times"))
    }

    fn query_once(&self, name: &str, rtype: &str) -> Result<Reply, String> {
        let mut words = vec![format!("@{}", self.server.ip()), "-p".to_string(), self.server.port().to_string()];
        words.extend(self.options.iter().cloned());
        words.extend(["-q", name, "-t", rtype].map(String::from));
        let output = command_in(self.namespace, Path::new("dig"), &words)
            // A ~/.digrc could change the output.
            .env("HOME", "/nonexistent")
            .output()
            .map_err(|e| format!("cannot run dig (package bind9-dnsutils): {e}"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        Reply::parse(&text).ok_or_else(|| format!("dig {}: {}", words.join(" "), text.trim()))
    }

    /// Returns the addresses in the order of the answer, or an error for any RCODE but NOERROR.
    pub fn addresses(&self, name: &str, rtype: &str) -> Result<Vec<IpAddr>, String> {
        self.query(name, rtype)?.checked_addresses(name, rtype)
    }

    /// Returns the sorted addresses of the answer.
    pub fn address_set(&self, name: &str, rtype: &str) -> Result<Vec<IpAddr>, String> {
        self.addresses(name, rtype).map(sorted)
    }
}

impl Reply {
    /// Returns the TTLs of the records in the answer section.
    pub fn ttls(&self) -> Vec<String> {
        self.answer.iter().filter_map(|record| Some(record.split(' ').nth(1)?.to_owned())).collect()
    }

    /// Parses the output of `dig`. Returns `None` if `dig` received no answer.
    pub fn parse(text: &str) -> Option<Reply> {
        let mut reply = Reply::default();
        let mut section: Option<fn(&mut Reply) -> &mut Vec<String>> = None;
        for line in text.lines() {
            if let Some(header) = line.strip_prefix(";; ->>HEADER<<- ") {
                reply.status = between(header, "status: ", ",")?.to_string();
            } else if let Some(flags) = line.strip_prefix(";; flags:") {
                reply.flags = flags.split(';').next()?.split_whitespace().map(String::from).collect();
            } else if let Some(error) = line.strip_prefix("; EDE: ") {
                let digits = error.split(|c: char| !c.is_ascii_digit()).next()?;
                reply.extended_errors.push(digits.parse().ok()?);
            } else if let Some(cookie) = line.strip_prefix("; COOKIE: ") {
                reply.cookie = Some(cookie.to_owned());
            } else if let Some(title) = line.strip_prefix(";; ").and_then(|l| l.strip_suffix(" SECTION:")) {
                section = match title {
                    "ANSWER" => Some(|r| &mut r.answer),
                    "AUTHORITY" => Some(|r| &mut r.authority),
                    "ADDITIONAL" => Some(|r| &mut r.additional),
                    _ => None,
                };
            } else if line.is_empty() {
                section = None;
            } else if let (Some(records), false) = (section, line.starts_with(';')) {
                records(&mut reply).push(line.split_whitespace().collect::<Vec<_>>().join(" "));
            }
        }
        (!reply.status.is_empty()).then_some(reply)
    }

    /// Returns the addresses of the A and AAAA records in the answer section.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.answer.iter().filter_map(|r| r.rsplit(' ').next()?.parse().ok()).collect()
    }

    /// Returns the addresses of the answer, or an error with the question for any RCODE but NOERROR.
    pub(crate) fn checked_addresses(&self, name: &str, rtype: &str) -> Result<Vec<IpAddr>, String> {
        if self.status == "NOERROR" { Ok(self.addresses()) } else { Err(format!("{name} {rtype}: {self:?}")) }
    }

    /// Returns the status, the extended errors and the number of records in the authority section.
    pub fn outcome(&self) -> (&str, &[u16], usize) {
        (&self.status, &self.extended_errors, self.authority.len())
    }

    /// Returns the sorted data of the records in the answer section, without owner, TTL, class and type.
    pub fn data(&self) -> Vec<String> {
        let mut data: Vec<String> =
            self.answer.iter().filter_map(|r| Some(r.splitn(5, ' ').nth(4)?.to_string())).collect();
        data.sort_unstable();
        data
    }
}

fn between<'t>(text: &'t str, start: &str, end: &str) -> Option<&'t str> {
    text.split_once(start)?.1.split(end).next()
}

/// Parses and sorts addresses, for comparison with [`Dig::address_set`].
pub fn sorted_addresses(texts: &[&str]) -> Vec<IpAddr> {
    sorted(texts.iter().map(|t| t.parse().expect("a valid address")).collect())
}

pub(crate) fn sorted(mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    addresses.sort_unstable();
    addresses
}
