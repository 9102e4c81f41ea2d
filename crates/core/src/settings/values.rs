//! Syntax of the names, addresses and CIDRs that several sections of the configuration contain. The errors are
//! complete messages, which [`Key::parse`] reports.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;

use ipnet::IpNet;

use super::Key;
use crate::dns::names::Name;
use crate::model::{Label, are_labels, is_host_name};
use crate::text::{MAX_QUOTED, clip};

/// Returns a value for an error message: in quotes, without control characters, and shortened.
pub fn quoted(text: &str) -> String {
    format!("{:?}", clip(text, MAX_QUOTED))
}

/// Returns the message for a text that does not have the `expected` syntax.
pub fn is_not(text: &str, expected: &str) -> String {
    format!("{} is not {expected}", quoted(text))
}

/// Returns the word of which `written` is probably a misspelling: at most a third of its letters are wrong.
pub fn nearest_word<'a>(written: &str, words: &[&'a str]) -> Option<&'a str> {
    let written = written.to_ascii_lowercase();
    let distances = words.iter().map(|word| (strsim::osa_distance(&written, &word.to_ascii_lowercase()), *word));
    let near = distances.filter(|(distance, word)| *distance <= word.len() / 3);
    near.min_by_key(|(distance, _)| *distance).map(|(_, word)| word)
}

/// Returns a hint for the invalid value `written`: "did you mean" with the most similar of `words`, or else a list of them.
pub fn suggestion(written: &str, words: &[&str]) -> String {
    hint(nearest_word(written, words), words)
}

/// Returns "did you mean" with `nearest`, or else a list of `words`.
pub(super) fn hint(nearest: Option<&str>, words: &[&str]) -> String {
    /// Maximum number of words that a message lists, because a federation may have a thousand clusters.
    const MAX_LISTED: usize = 20;
    match (nearest, words) {
        (Some(nearest), _) => format!("did you mean `{nearest}`?"),
        (None, []) => "none is configured".to_owned(),
        (None, [word]) => format!("expected `{word}`"),
        _ if words.len() <= MAX_LISTED => format!("expected one of `{}`", words.join("`, `")),
        _ => format!("expected one of `{}`, ...", words[..MAX_LISTED].join("`, `")),
    }
}

/// Detects duplicates in the configuration: records in `uses` that the key at `path` has `value`. Returns the path of an
/// earlier key with the same value, if there is one.
pub fn earlier_use<'a, T: Eq + Hash>(uses: &'a mut HashMap<T, String>, value: T, path: &str) -> Option<&'a str> {
    let first = uses.entry(value).or_insert_with(|| path.to_owned());
    (first != path).then_some(first)
}

/// Reads a CIDR of a list with `parse`, and reports it if `uses` already has it from an earlier key.
pub(super) fn read_unique_cidr(
    at: &Key<'_>,
    parse: fn(&str) -> Result<IpNet, String>,
    uses: &mut HashMap<IpNet, String>,
) -> Option<IpNet> {
    let cidr = at.parse(parse)?;
    if let Some(first) = earlier_use(uses, cidr, &at.path) {
        at.report(format!("{cidr} overlaps {cidr} of {first}"));
    }
    Some(cidr)
}

/// Returns `signpost`, the default namespace of Signpost's objects. It also stands in for invalid names in a configuration.
pub fn default_label() -> Label {
    Label::from_valid(b"signpost")
}

/// Parses the name of a DNS zone, with or without the final dot.
pub fn zone_name(text: &str) -> Result<Name, String> {
    let lower = text.to_ascii_lowercase();
    match Name::parse(&lower) {
        Ok(name) if are_labels(lower.strip_suffix('.').unwrap_or(&lower)) => Ok(name),
        Ok(_) => Err(is_not(
            text,
            "a zone name: each label is 1 to 63 letters, digits and inner hyphens (an internationalised name is \
             written as its A-label, xn--...)",
        )),
        Err(error) => Err(is_not(text, &format!("a zone name: {error}"))),
    }
}

/// Parses the pod name of an instance. It may have 200 octets, so that object names derived from it fit into 253.
pub fn pod_name(text: &str) -> Result<String, String> {
    if text.len() > 200 || !are_labels(text) {
        return Err(is_not(text, "a pod name: DNS labels separated by dots, up to 200 octets"));
    }
    Ok(text.to_owned())
}

/// Reports whether the text is a valid, non-empty value of a Kubernetes label, such as the region of a node.
pub fn is_topology(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() <= 63
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

/// Parses a region, availability zone or network. The syntax is that of the node labels with which they are compared.
pub fn topology(text: &str) -> Result<Arc<str>, String> {
    let expected = "a topology name: 1 to 63 letters, digits and inner `-`, `_`, `.` (a Kubernetes label value)";
    if is_topology(text) { Ok(text.into()) } else { Err(is_not(text, expected)) }
}

/// Parses an amount of memory in the notation of Kubernetes, and returns it in bytes.
pub(super) fn memory_size(text: &str) -> Result<usize, String> {
    let mut units = [("Mi", 1 << 20), ("Gi", 1 << 30)].into_iter();
    let bytes = units.find_map(|(suffix, unit)| text.strip_suffix(suffix)?.parse::<u64>().ok()?.checked_mul(unit));
    let bytes = bytes.filter(|bytes| (1..=64 << 30).contains(bytes)).and_then(|bytes| usize::try_from(bytes).ok());
    bytes.ok_or_else(|| is_not(text, "an amount of memory from 1Mi to 64Gi, such as 128Mi"))
}

pub(super) fn ip_address(text: &str) -> Result<IpAddr, String> {
    text.parse().map_err(|_| is_not(text, "an IP address"))
}

/// Parses a unicast IP address with a port.
pub fn socket_address(text: &str) -> Result<SocketAddr, String> {
    let expected = "an address with a port, as in 127.0.0.1:53 or [::1]:53";
    let address: SocketAddr = text.parse().map_err(|_| is_not(text, expected))?;
    let ip = address.ip();
    if address.port() == 0 {
        return Err(format!("{address}: a port from 1 to 65535 is needed"));
    }
    if ip.is_multicast() || ip == Ipv4Addr::BROADCAST {
        return Err(format!("{address}: nothing can listen on a multicast or broadcast address"));
    }
    if ip != ip.to_canonical() {
        return Err(format!("{text:.80} is IPv4 written as IPv6: write it as IPv4"));
    }
    Ok(address)
}

/// Parses `HOST:PORT` with an IP address or a host name, and returns it in lower case. The error suggests `usual_port`.
pub(super) fn host_and_port(text: &str, usual_port: u16) -> Result<String, String> {
    let lower = text.to_ascii_lowercase();
    let (host, port) = lower.rsplit_once(':').unwrap_or_default();
    let is_name = is_host_name(host.strip_suffix('.').unwrap_or(host)) && host.contains(char::is_alphabetic);
    let is_ip = socket_address(text).is_ok_and(|address| !address.ip().is_unspecified());
    if is_ip || (is_name && port.parse::<NonZeroU16>().is_ok()) {
        Ok(lower)
    } else {
        Err(is_not(text, &format!("an IP address or a host name with a port, as in 192.0.2.1:{usual_port}")))
    }
}

/// Parses a CIDR without host bits.
pub fn cidr(text: &str) -> Result<IpNet, String> {
    let cidr: IpNet = text.parse().map_err(|_| is_not(text, "a CIDR, as in 10.0.0.0/8 or fd00::/8"))?;
    if cidr != cidr.trunc() {
        return Err(format!("{cidr} has host bits set; the network is {}", cidr.trunc()));
    }
    if cidr.network() != cidr.network().to_canonical() {
        return Err(format!("{text} is IPv4 written as IPv6: write it as IPv4"));
    }
    Ok(cidr)
}

/// Parses a CIDR and rejects the prefix length 0, which matches all addresses. `advice` is appended to that error message.
pub fn partial_cidr(text: &str, advice: &str) -> Result<IpNet, String> {
    let cidr = cidr(text)?;
    if cidr.prefix_len() > 0 { Ok(cidr) } else { Err(format!("{cidr} contains all clients{advice}")) }
}
