//! Responses in the notation of the cases.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use hickory_proto::rr::rdata::svcb::{SVCB, SvcParamValue};
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::BinDecodable;

use super::ZONE;

/// A complete response in the format of the cases.
#[derive(Debug, PartialEq, Eq)]
pub struct Response {
    pub rcode: String,
    pub authoritative: bool,
    pub truncated: bool,
    pub error: Option<u16>,
    /// Scope of the client subnet option, if the response has one.
    pub scope: Option<u8>,
    /// Records by band, in alphabetical order within each band.
    pub answer: Vec<Vec<String>>,
    pub authority: Vec<String>,
    pub additional: Vec<String>,
}

impl Response {
    /// Reads a message. Its records are divided into bands of the same sizes as in the expected response.
    pub fn new(message: &Message, expected: &Response) -> Response {
        let mut rest = message.answers.iter().map(format_record).collect::<Vec<_>>();
        let mut answer = Vec::new();
        for band in &expected.answer {
            let tail = rest.split_off(band.len().min(rest.len()));
            answer.push(sorted(std::mem::replace(&mut rest, tail)));
        }
        answer.push(sorted(rest));
        answer.retain(|band| !band.is_empty());
        let error = message.edns.as_ref().and_then(|opt| match opt.option(EdnsCode::Unknown(15)) {
            Some(EdnsOption::Unknown(_, data)) => Some(u16::from_be_bytes([data[0], data[1]])),
            _ => None,
        });
        let scope = message.edns.as_ref().and_then(|opt| match opt.option(EdnsCode::Subnet) {
            Some(EdnsOption::Subnet(subnet)) => Some(subnet.scope_prefix()),
            _ => None,
        });
        Response {
            rcode: rcode(message.metadata.response_code).to_owned(),
            authoritative: message.metadata.authoritative,
            truncated: message.metadata.truncation,
            error,
            scope,
            answer,
            authority: sorted(message.authorities.iter().map(format_record).collect()),
            additional: sorted(message.additionals.iter().map(format_record).collect()),
        }
    }

    /// Completes the answer with the missing records of `expected` if it is a valid part: `count` different records
    /// of `expected`, best bands first.
    pub fn complete_part(&mut self, count: usize, expected: &Response) {
        let records = self.answer.concat();
        let band = |record: &String| expected.answer.iter().position(|band| band.contains(record));
        let bands: Option<Vec<usize>> = records.iter().map(band).collect();
        let distinct = records.iter().collect::<BTreeSet<_>>().len();
        if distinct == records.len() && distinct == count && bands.is_some_and(|bands| bands.is_sorted()) {
            self.answer.clone_from(&expected.answer);
        }
    }

    pub fn lines(&self) -> Vec<String> {
        let Response { rcode, authoritative, truncated, error, scope, .. } = self;
        let mut lines = vec![format!("{rcode} aa={authoritative} tc={truncated} error={error:?} scope={scope:?}")];
        for band in &self.answer {
            lines.push("answer band:".to_owned());
            lines.extend(band.iter().cloned());
        }
        for (title, list) in [("authority:", &self.authority), ("additional:", &self.additional)] {
            lines.push(title.to_owned());
            lines.extend(list.iter().cloned());
        }
        lines
    }
}

pub fn collapse_spaces(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub fn sorted(mut list: Vec<String>) -> Vec<String> {
    list.sort();
    list
}

pub fn rcode(code: ResponseCode) -> &'static str {
    match code {
        ResponseCode::NoError => "NOERROR",
        ResponseCode::NXDomain => "NXDOMAIN",
        ResponseCode::ServFail => "SERVFAIL",
        ResponseCode::Refused => "REFUSED",
        ResponseCode::FormErr => "FORMERR",
        ResponseCode::NotImp => "NOTIMP",
        _ => "OTHER",
    }
}

/// Formats a record like the cases, with names relative to the zone.
pub fn format_record(record: &Record) -> String {
    let data = match &record.data {
        RData::TXT(text) => format!("\"{text}\""),
        RData::HTTPS(https) => format_binding(&https.0),
        RData::SVCB(binding) => format_binding(binding),
        // hickory-proto does not decode the data of DNAME records.
        RData::Unknown { code, rdata } if u16::from(*code) == 39 => {
            Name::from_bytes(&rdata.anything).expect("a domain name").to_string()
        }
        other => other.to_string(),
    };
    let words = format!("{} {} {} {data}", record.name, record.ttl, record.record_type());
    words.split(' ').map(relative_to_zone).collect::<Vec<_>>().join(" ")
}

/// Formats the data of an HTTPS or SVCB record (RFC 9460 section 2.1). Hints are sorted, because their order is random.
fn format_binding(binding: &SVCB) -> String {
    fn hints<T: ToString>(addresses: &[T]) -> String {
        sorted(addresses.iter().map(T::to_string).collect()).join(",")
    }
    let mut words = vec![binding.svc_priority.to_string(), binding.target_name.to_string()];
    words.extend(binding.svc_params.iter().map(|(key, value)| match value {
        SvcParamValue::Alpn(alpn) => format!("{key}={}", alpn.0.join(",")),
        SvcParamValue::NoDefaultAlpn => key.to_string(),
        SvcParamValue::Ipv4Hint(hint) => format!("{key}={}", hints(&hint.0)),
        SvcParamValue::Ipv6Hint(hint) => format!("{key}={}", hints(&hint.0)),
        other => format!("{key}={other}"),
    }));
    words.join(" ")
}

/// Sorts the addresses if the word is an address hint.
pub fn with_sorted_hints(word: String) -> String {
    let Some((family, list)) = word.split_once("hint=") else { return word };
    format!("{family}hint={}", sorted(list.split(',').map(str::to_owned).collect()).join(","))
}

pub fn relative_to_zone(word: &str) -> String {
    match word.strip_suffix(&format!("{ZONE}.")) {
        Some("") => "@".to_owned(),
        Some(relative) => relative.strip_suffix('.').unwrap_or(word).to_owned(),
        None => word.to_owned(),
    }
}

/// Formats both responses, and marks the lines that only one of them has.
pub fn format_difference(expected: &Response, actual: &Response) -> String {
    let expected = expected.lines();
    let actual = actual.lines();
    let mut text = String::new();
    for (title, mark, lines, others) in [("expected", '-', &expected, &actual), ("actual", '+', &actual, &expected)] {
        writeln!(text, "  {title}:").expect("writing to a String");
        for line in lines {
            let mark = if others.contains(line) { ' ' } else { mark };
            writeln!(text, "    {mark} {line}").expect("writing to a String");
        }
    }
    text
}
