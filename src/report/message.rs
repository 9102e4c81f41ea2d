//! Conversion of requests to DNS queries, and of DNS answers to text.

use std::fmt::{Display, Write as _};
use std::net::IpAddr;
use std::str::FromStr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query as Question};
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::rdata::svcb::{SVCB, SvcParamValue};
use hickory_proto::rr::{Name as QueryName, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinEncodable};
use signpost_core::answer::ResponseAction;
use signpost_core::dns::{wire, zonefile};

use super::client::{ExplainError, ExplainRequest};
use super::strings;

pub(super) fn encode_query(request: &ExplainRequest) -> Result<Vec<u8>, ExplainError> {
    let mut name = QueryName::from_ascii(&request.name).map_err(|error| name_error(request, error))?;
    name.set_fqdn(true);
    let rtype = parse_type(&request.rtype).ok_or_else(|| ExplainError::Type(request.rtype.clone()))?;

    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.add_query(Question::query(name, rtype));
    let mut opt = Edns::new();
    opt.set_max_payload(wire::MAX_UDP_PAYLOAD as u16);
    if let Some(subnet) = request.subnet {
        let text = subnet.trunc().to_string();
        let subnet =
            text.parse().map_err(|_| name_error(request, format!("the client subnet {text} cannot be encoded")))?;
        opt.options_mut().insert(EdnsOption::Subnet(subnet));
    }
    message.edns = Some(opt);
    message.to_vec().map_err(|error| name_error(request, error))
}

fn name_error(request: &ExplainRequest, problem: impl Display) -> ExplainError {
    // Some messages of hickory end with an empty value.
    ExplainError::Name(request.name.clone(), problem.to_string().trim_end_matches([' ', ':']).to_owned())
}

fn parse_type(text: &str) -> Option<RecordType> {
    let upper = text.to_ascii_uppercase();
    // Hickory adds the types that only queries have, such as ANY.
    zonefile::type_number(&upper).map(RecordType::from).or_else(|| RecordType::from_str(&upper).ok())
}

/// Decodes the answer that a responder has written to `buffer`.
pub(super) fn decode_answer(action: ResponseAction, buffer: &[u8]) -> Result<Message, ExplainError> {
    let ResponseAction::Send { length, .. } = action else {
        return Err(ExplainError::Answer("the query gets no answer".to_owned()));
    };
    Message::from_vec(&buffer[..usize::from(length)]).map_err(|error| ExplainError::Answer(error.to_string()))
}

/// Formats a record as in zone files.
pub(super) fn record_text(record: &Record) -> String {
    match &record.data {
        // Strings of a TXT record are joined, so their boundaries are lost.
        RData::TXT(text) => {
            format!("{} {} {} TXT \"{text}\"", record.name, record.ttl, record.dns_class)
        }
        // Hickory prints Base64, which zone files do not allow, and often omits the type.
        RData::Unknown { code, rdata } => {
            let data = match (u16::from(*code), QueryName::from_bytes(&rdata.anything)) {
                (wire::rtype::DNAME, Ok(target)) => format!("DNAME {target}"),
                (rtype, _) => generic_text(rtype, &rdata.anything),
            };
            format!("{} {} {} {data}", record.name, record.ttl, record.dns_class)
        }
        data => {
            let Some(binding) = binding(data) else { return record.to_string() };
            let rtype = record.record_type();
            let data = match binding_text(binding) {
                Some(text) => format!("{rtype} {text}"),
                None => generic_text(rtype.into(), &binding.to_bytes().unwrap_or_default()),
            };
            format!("{} {} {} {data}", record.name, record.ttl, record.dns_class)
        }
    }
}

pub(super) fn rcode(message: &Message) -> String {
    let code = message.metadata.response_code;
    match u16::from(code) {
        0 => "NOERROR".to_owned(),
        1 => "FORMERR".to_owned(),
        2 => "SERVFAIL".to_owned(),
        3 => "NXDOMAIN".to_owned(),
        5 => "REFUSED".to_owned(),
        _ => code.to_string(),
    }
}

/// Formats type and data of a record as in zone files. `rdata` is uncompressed. Returns `None` for types
/// whose format is not the same in all name servers.
pub(super) fn rdata(rtype: u16, rdata: &[u8]) -> Option<String> {
    let rtype = RecordType::from(rtype);
    let known = [
        RecordType::A,
        RecordType::AAAA,
        RecordType::NS,
        RecordType::CNAME,
        RecordType::PTR,
        RecordType::SOA,
        RecordType::MX,
        RecordType::SRV,
    ];
    if !known.contains(&rtype) {
        return None;
    }
    let length = u16::try_from(rdata.len()).ok()?;
    // Owner name: the root.
    let mut octets = vec![0];
    octets.extend(u16::from(rtype).to_be_bytes());
    // Class IN, TTL 0.
    octets.extend([0, 1, 0, 0, 0, 0]);
    octets.extend(length.to_be_bytes());
    octets.extend(rdata);
    let record = Record::from_bytes(&octets).ok()?;
    Some(format!("{rtype} {}", record.data))
}

/// Formats a record of any type as in RFC 3597 section 5.
pub(super) fn generic_text(rtype: u16, rdata: &[u8]) -> String {
    let mut out = format!("TYPE{rtype} \\# {}", rdata.len());
    if !rdata.is_empty() {
        out.push(' ');
    }
    for octet in rdata {
        let _ = write!(out, "{octet:02x}");
    }
    out
}

/// Returns the data of an HTTPS or SVCB record.
pub(super) fn binding(data: &RData) -> Option<&SVCB> {
    match data {
        RData::HTTPS(https) => Some(&https.0),
        RData::SVCB(svcb) => Some(svcb),
        _ => None,
    }
}

/// Returns the addresses in `ipv4hint` and `ipv6hint`.
pub(super) fn hints(binding: &SVCB) -> impl Iterator<Item = IpAddr> {
    binding.svc_params.iter().flat_map(|(_, value)| match value {
        SvcParamValue::Ipv4Hint(hint) => hint.0.iter().map(|address| IpAddr::V4(address.0)).collect(),
        SvcParamValue::Ipv6Hint(hint) => hint.0.iter().map(|address| IpAddr::V6(address.0)).collect(),
        _ => Vec::new(),
    })
}

/// Formats SVCB or HTTPS data as in zone files (RFC 9460 section 2.1); Hickory's own output has invalid trailing commas.
/// Returns `None` if a parameter needs escapes or is of a kind that Signpost never generates.
fn binding_text(binding: &SVCB) -> Option<String> {
    let mut parts = vec![binding.svc_priority.to_string(), binding.target_name.to_string()];
    for (_, value) in &binding.svc_params {
        parts.push(match value {
            SvcParamValue::Alpn(alpn) if !alpn.0.iter().any(|id| needs_escapes(id)) => list("alpn", &alpn.0),
            SvcParamValue::NoDefaultAlpn => "no-default-alpn".to_owned(),
            SvcParamValue::Port(port) => format!("port={port}"),
            SvcParamValue::Ipv4Hint(hint) => list("ipv4hint", &hint.0),
            SvcParamValue::Ipv6Hint(hint) => list("ipv6hint", &hint.0),
            _ => return None,
        });
    }
    Some(parts.join(" "))
}

fn needs_escapes(protocol_id: &str) -> bool {
    !protocol_id.bytes().all(|octet| octet.is_ascii_alphanumeric() || b"-./".contains(&octet))
}

fn list(key: &str, values: &[impl Display]) -> String {
    format!("{key}={}", strings(values).join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_types_of_zone_files_can_be_requested_and_shown() {
        for (rtype, number) in [("uri", 256), ("LOC", 29), ("DNAME", 39), ("TYPE65300", 65_300), ("ANY", 255)] {
            let request = ExplainRequest {
                name: "example".to_owned(),
                rtype: rtype.to_owned(),
                client: None,
                cluster: None,
                subnet: None,
                without: None,
            };
            let query = Message::from_vec(&encode_query(&request).unwrap()).unwrap();
            assert_eq!(u16::from(query.queries[0].query_type()), number);
        }
        let uri = Record::from_bytes(&[0, 1, 0, 0, 1, 0, 0, 0, 30, 0, 5, 0, 1, 0, 2, b'/']).unwrap();
        assert_eq!(record_text(&uri), ". 30 IN TYPE256 \\# 5 000100022f");
    }

    #[test]
    fn https_records_are_shown_as_in_zone_files() {
        let text = |parameters: &[u8]| {
            let head = [0, 0, 65, 0, 1, 0, 0, 0, 30, 0, 3 + parameters.len() as u8, 0, 1, 0];
            record_text(&Record::from_bytes(&[&head, parameters].concat()).unwrap())
        };
        let known = b"\0\x01\0\x06\x02h3\x02h2\0\x04\0\x08\xC0\0\x02\x01\xC0\0\x02\x02";
        assert_eq!(text(known), ". 30 IN HTTPS 1 . alpn=h3,h2 ipv4hint=192.0.2.1,192.0.2.2");
        assert_eq!(text(b"\0\x01\0\x03\x02a,"), ". 30 IN TYPE65 \\# 10 0001000001000302612c");
    }
}
