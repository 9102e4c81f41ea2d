//! Check that the DNS inside a cluster forwards the zones to Signpost.

use std::net::{IpAddr, SocketAddr};

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use signpost_core::dns::zonefile::ZoneData;

use super::Finding;
use super::query::{DNS_PORT, query_udp, serial};

/// Parses `ADDRESS` or `ADDRESS:PORT`. An IPv6 address with a port needs brackets.
pub fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let with_port = text.parse::<SocketAddr>();
    with_port
        .or_else(|_| text.parse::<IpAddr>().map(|address| SocketAddr::new(address, DNS_PORT)))
        .map_err(|_| "is not an address such as 10.96.0.10, 10.96.0.10:53 or [fd00::a]:53".to_owned())
}

/// Queries `server` for the zone's SOA record.
pub fn check_forwarding(server: SocketAddr, zone: &ZoneData) -> Finding {
    let expected = zone.soa.serial;
    let message = match query_udp(server, &[], &zone.apex.to_string(), RecordType::SOA) {
        Ok(message) => message,
        Err(error) => {
            return Finding::failed(format!(
                "does not answer ({error}): check that it is the cluster's DNS, and reachable from here"
            ));
        }
    };
    match (message.metadata.response_code, serial(&message)) {
        (ResponseCode::NoError, Some(found)) if found == expected => {
            Finding::passed(format!("forwards the zone: serial {expected}"))
        }
        (ResponseCode::NoError, Some(found)) => Finding::warned(format!(
            "has the serial {found}, the zone file here has {expected}: a cache is old, or the zone is forwarded elsewhere"
        )),
        (ResponseCode::ServFail, _) => Finding::failed(
            "answers SERVFAIL, so its stub does not reach Signpost: check the address in the stub, and network policies"
                .to_owned(),
        ),
        (code, _) => Finding::failed(format!(
            "answers {code}, so it does not forward the zone: see docs/clients.md"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_optional() {
        for (text, expected) in [
            ("10.96.0.10", "10.96.0.10:53"),
            ("10.96.0.10:54", "10.96.0.10:54"),
            ("fd00::a", "[fd00::a]:53"),
            ("[fd00::a]:5", "[fd00::a]:5"),
        ] {
            assert_eq!(parse_address(text).map(|server| server.to_string()), Ok(expected.to_owned()));
        }
        for text in ["", "kube-dns", "10.96.0.10:", "10.96.0.10:70000", "fd00::a:53:x"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }
}
