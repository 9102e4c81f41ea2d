//! Queries for the records of other zones and servers.

use std::net::SocketAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Record, RecordType};
use signpost_core::dns::names::Name;

use super::query::{DNS_PORT, query_tcp, query_udp};

/// Returns one address of each name server of the first of `names` that is a zone. IPv4 is preferred, because most machines
/// have a route for it.
pub fn find_name_servers(
    resolver: SocketAddr,
    names: impl IntoIterator<Item = Name>,
) -> Result<Vec<SocketAddr>, String> {
    for name in names {
        let hosts = ask(resolver, &name.to_string(), RecordType::NS)?;
        if !hosts.is_empty() {
            return hosts.iter().map(|host| find_address(resolver, &host.data.to_string())).collect();
        }
    }
    Err(format!("the resolver {} finds no name servers", resolver.ip()))
}

/// Returns the first IPv4 address of a name server, or else its first IPv6 address.
fn find_address(resolver: SocketAddr, host: &str) -> Result<SocketAddr, String> {
    for rtype in [RecordType::A, RecordType::AAAA] {
        let records = ask(resolver, host, rtype).unwrap_or_default();
        if let Some(address) = records.first().and_then(|record| record.data.ip_addr()) {
            return Ok(SocketAddr::new(address, DNS_PORT));
        }
    }
    Err(format!("{host} has no address"))
}

/// Returns the records of one type in the answer to a query.
pub fn ask(server: SocketAddr, name: &str, rtype: RecordType) -> Result<Vec<Record>, String> {
    Ok(answers(server, name, rtype)?.into_iter().filter(|record| record.record_type() == rtype).collect())
}

/// Returns the answer section for a query.
pub fn answers(server: SocketAddr, name: &str, rtype: RecordType) -> Result<Vec<Record>, String> {
    let mut result = query_udp(server, &[], name, rtype);
    if result.as_ref().is_ok_and(|answer| answer.metadata.truncation) {
        result = query_tcp(server, &[], name, rtype);
    }
    let answer = result.map_err(|error| format!("{} does not answer ({error})", server.ip()))?;
    match answer.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(answer.answers),
        code => Err(format!("{} answers {code} for {name} {rtype}", server.ip())),
    }
}
