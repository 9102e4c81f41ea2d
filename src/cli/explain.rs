//! `signpost explain`: gets an explanation from the running server, or computes it from the files.

use std::fmt::Write as _;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use ipnet::IpNet;
use signpost_core::settings::Config;

use crate::daemon::{Offline, location_lookup};
use crate::report::explain::{ExplainRequest, Explanation, TableAnswer, random_seed};

/// Time limit for the connection, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of an explanation. A service in 1,024 clusters needs several hundred thousand.
const MAX_EXPLANATION: u64 = 16 << 20;

/// Returns the explanation, or one sentence that describes the error.
pub fn run(path: &Path, query: ExplainRequest, offline: bool) -> Result<Explanation, String> {
    if offline {
        return explain_files(path, query);
    }
    let body = request(&load(path)?, &target(&query), MAX_EXPLANATION, OFFLINE_HINT)?;
    serde_json::from_str(&body).map_err(|error| format!("the server sent an invalid explanation: {error}"))
}

/// Alternative for commands that do not need a server.
pub(super) const OFFLINE_HINT: &str = ", or use --offline";

pub(super) fn load(path: &Path) -> Result<Config, String> {
    crate::config::load(path).map_err(|errors| errors.to_string())
}

/// Requests `target` from the admin address in the configuration. `hint` is added to errors about an
/// unreachable server.
pub(super) fn request(config: &Config, target: &str, max_bytes: u64, hint: &str) -> Result<String, String> {
    let disabled = || format!("the configuration disables the admin address: set admin.address{hint}");
    let address = config.admin.ok_or_else(disabled)?;
    let response = get(address, target, max_bytes).map_err(|error| {
        format!("no server answers at the admin address {address} ({error}): start `signpost serve`{hint}")
    })?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or(format!("the server at {address} does not speak HTTP"))?;
    match head.split(' ').nth(1) {
        Some("200") => Ok(body.to_owned()),
        _ => Err(body.trim().to_owned()),
    }
}

fn target(query: &ExplainRequest) -> String {
    let ExplainRequest { name, rtype, client, cluster, subnet } = query;
    let client = client_parameters(*client, cluster.as_ref(), *subnet);
    format!("/explain?name={}&type={}{client}", encode(name), encode(rtype))
}

/// Returns the URL parameters that describe the client, each with a leading `&`.
pub(super) fn client_parameters(client: Option<IpAddr>, cluster: Option<&String>, subnet: Option<IpNet>) -> String {
    let fields = [
        ("client", client.map(|client| client.to_string())),
        ("cluster", cluster.cloned()),
        ("subnet", subnet.map(|subnet| subnet.to_string())),
    ];
    let field = |(key, value): (&str, Option<String>)| value.map(|value| format!("&{key}={}", encode(&value)));
    fields.into_iter().filter_map(field).collect()
}

/// Percent-encodes a URL parameter (RFC 3986 section 2.1).
pub(super) fn encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => encoded.push(char::from(byte)),
            _ => write!(encoded, "%{byte:02X}").expect("writing to a String cannot fail"),
        }
    }
    encoded
}

fn get(address: SocketAddr, target: &str, max_bytes: u64) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    write!(stream, "GET {target} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut response = Vec::new();
    stream.take(max_bytes).read_to_end(&mut response)?;
    String::from_utf8(response).map_err(|_| io::ErrorKind::InvalidData.into())
}

fn explain_files(path: &Path, request: ExplainRequest) -> Result<Explanation, String> {
    let offline = Offline::read(path).map_err(|error| error.to_string())?;
    let (config, reader) = (offline.config.clone(), offline.reader.clone());
    let answer = random_seed().and_then(|seed| TableAnswer::new(config, reader, request, seed, &location_lookup()));
    Ok(answer.map_err(|error| error.to_string())?.explain(Some(&offline.inspector())))
}
