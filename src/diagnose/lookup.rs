//! Queries for the records of other zones and servers.

use std::net::SocketAddr;

use hickory_proto::op::{Message, ResponseCode};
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
    Ok(response(server, name, rtype)?.answers)
}

/// Returns the response to a query, unless it reports an error.
pub fn response(server: SocketAddr, name: &str, rtype: RecordType) -> Result<Message, String> {
    let mut result = query_udp(server, &[], name, rtype);
    if result.as_ref().is_ok_and(|answer| answer.metadata.truncation) {
        result = query_tcp(server, &[], name, rtype);
    }
    let answer = result.map_err(|error| format!("{} does not answer ({error})", server.ip()))?;
    match answer.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(answer),
        code => Err(format!("{} answers {code} for {name} {rtype}", server.ip())),
    }
}

/// Checks that the `response` of `server` to a query for `zone` comes from the zone's parent, and not from a zone further up.
/// [`find_name_servers`] finds such a server while the resolver has cached that the parent does not exist.
pub fn check_is_parent(server: SocketAddr, response: &Message, zone: &Name) -> Result<(), String> {
    let is_negative = response.authorities.iter().any(|record| record.record_type() == RecordType::SOA);
    if response.metadata.authoritative || is_negative || !response.answers.is_empty() {
        return Ok(());
    }
    let Some(referral) = response.authorities.iter().find(|record| record.record_type() == RecordType::NS) else {
        return Ok(());
    };
    let referred = referral.name.to_string();
    if referred.eq_ignore_ascii_case(&zone.to_string()) {
        return Ok(());
    }
    Err(format!(
        "{} refers to the zone {referred}, which the resolver does not find: if that zone is new, wait until the \
         resolver's cached answer expires",
        server.ip()
    ))
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{MessageType, OpCode};
    use hickory_proto::rr::rdata::NS;
    use hickory_proto::rr::{self, RData};

    use super::*;

    #[test]
    fn a_server_that_refers_to_a_zone_in_between_is_not_the_parent() {
        let zone = Name::parse("hosts.fed.example.com").unwrap();
        let name = |text| rr::Name::from_ascii(text).unwrap();
        for (owner, is_authoritative, is_parent) in [
            ("Hosts.fed.example.com.", false, true),
            ("fed.example.com.", true, true),
            ("fed.example.com.", false, false),
        ] {
            let mut response = Message::new(1, MessageType::Response, OpCode::Query);
            response.metadata.authoritative = is_authoritative;
            response.authorities.push(Record::from_rdata(name(owner), 60, RData::NS(NS(name("ns.example.com.")))));
            let result = check_is_parent(SocketAddr::from(([192, 0, 2, 1], DNS_PORT)), &response, &zone);
            assert_eq!(result.is_ok(), is_parent, "{owner}: {result:?}");
        }
    }
}
