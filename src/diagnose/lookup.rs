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
    let address = |host: &Record| {
        let first = |rtype| ask(resolver, &host.data.to_string(), rtype).ok()?.first()?.data.ip_addr();
        let address = first(RecordType::A).or_else(|| first(RecordType::AAAA));
        address.map(|address| SocketAddr::new(address, DNS_PORT)).ok_or(format!("{} has no address", host.data))
    };
    for name in names {
        let hosts = ask(resolver, &name.to_string(), RecordType::NS)?;
        if !hosts.is_empty() {
            return hosts.iter().map(address).collect();
        }
    }
    Err(format!("the resolver {} finds no name servers", resolver.ip()))
}

/// Returns the records of one type in the answer to a query.
pub fn ask(server: SocketAddr, name: &str, rtype: RecordType) -> Result<Vec<Record>, String> {
    Ok(answers(server, name, rtype)?.into_iter().filter(|record| record.record_type() == rtype).collect())
}

/// Returns the answer section for a query.
pub fn answers(server: SocketAddr, name: &str, rtype: RecordType) -> Result<Vec<Record>, String> {
    let answer = query_udp(server, &[], name, rtype)
        .and_then(|answer| if answer.metadata.truncation { query_tcp(server, &[], name, rtype) } else { Ok(answer) })
        .map_err(|error| format!("{} does not answer ({error})", server.ip()))?;
    match answer.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(answer.answers),
        code => Err(format!("{} answers {code} for {name} {rtype}", server.ip())),
    }
}
